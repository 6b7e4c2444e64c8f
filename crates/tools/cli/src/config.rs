//! `conclave config check`, and the `--config` and `--set` options that other commands share.

mod access;

use super::{
    CliError,
    backup::StorageOptions,
    output::{Format, write_line},
};
use clap::{Args, Subcommand};
use conclave_config::{self as config, Override};
use conclave_config_check::{self as config_check, Severity};
use std::path::PathBuf;

/// Check a node's configuration
#[derive(Args, Debug)]
pub struct Config {
    #[command(subcommand)]
    action: Action,
}

/// The part of a finding by which `conclave init install` recognizes an archive that is in use.
pub(crate) const HAS_AUDIT_LOG: &str = "already has a cluster's audit log";

#[derive(Subcommand, Debug)]
enum Action {
    /// Validate a configuration and the files that it names
    ///
    /// Reports each problem with its line. Exits with 5 if the configuration is invalid, and with 1 if only
    /// files that it names are. Warnings do not fail the check.
    Check {
        #[command(flatten)]
        source: ConfigOptions,
        /// Also wrap and unwrap a test value with each seal key, and write, read and delete a small file in backup.to and
        /// audit.archive. Run it as the node's user, with the node's variables
        #[arg(long)]
        connect: bool,
        /// With --connect: also require that audit.archive has no audit log yet
        #[arg(long, requires = "connect")]
        new_cluster: bool,
    },
}

/// A node's configuration: a file, overridden by environment variables (CONCLAVE_SECTION__KEY) and flags.
#[derive(Args, Debug)]
pub struct ConfigOptions {
    /// The configuration file (TOML)
    #[arg(long = "config", value_name = "FILE", env = "CONCLAVE_CONFIG")]
    pub file: PathBuf,
    /// Override a key of the file and the environment, as in: --set api.listen=127.0.0.1:8200
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = Override::from_flag)]
    flags: Vec<Override>,
}

impl ConfigOptions {
    /// The overrides from the environment and the flags. Later ones take precedence.
    pub fn overrides(&self) -> Vec<Override> {
        overrides_with(&self.flags)
    }

    /// The same configuration, for reaching an `s3://` address.
    pub fn for_storage(&self) -> StorageOptions {
        StorageOptions::new(self.file.clone(), self.flags.clone())
    }
}

/// The overrides from the environment, followed by `flags`.
pub fn overrides_with(flags: &[Override]) -> Vec<Override> {
    let variables = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    let mut overrides = config::overrides_from_environment(variables);
    overrides.extend(flags.iter().cloned());
    overrides
}

impl Config {
    pub fn run(self, format: Format) -> Result<(), CliError> {
        let Action::Check {
            source,
            connect,
            new_cluster,
        } = self.action;
        let mut findings = config_check::check_strictly(&source.file, &source.overrides());
        if connect && findings.iter().all(|finding| finding.severity != Severity::Error) {
            let config = config::load(&source.file, &source.overrides());
            let config = config.map_err(|error| CliError::Invalid(error.to_string()))?;
            findings.extend(access::check(&source.file, &config, new_cluster)?);
        }
        for finding in &findings {
            format.print(finding, || finding.to_string())?;
        }
        let errors: Vec<_> = findings
            .iter()
            .filter(|finding| finding.severity == Severity::Error)
            .collect();
        if !errors.is_empty() {
            let message = format!("{} has {} error(s)", source.file.display(), errors.len());
            let are_in_named_files = errors.iter().all(|error| error.may_pass);
            return Err(if are_in_named_files {
                CliError::Other(message)
            } else {
                CliError::Invalid(message)
            });
        }
        match format {
            Format::Text => write_line(&format!("{} can be used", source.file.display())),
            Format::Json => Ok(()),
        }
    }
}
