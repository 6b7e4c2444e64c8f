//! `conclave restore`: bootstraps a new cluster from a backup.

use super::{
    CliError,
    backup::{Signers, backup_error, progress},
    backup_file,
    bootstrap::{self, CredentialOptions, CredentialRetention, KeyringAccess},
    config::ConfigOptions,
    output::Format,
};
use clap::Args;
use conclave_cluster::{
    backup::{BackupError, Contents},
    state::StateView,
};
use std::path::PathBuf;

/// Restore a backup into a new one-node cluster
///
/// Run it on the node's host while the node is stopped. Its data directory must belong to no cluster, and its
/// seal key must be the one that the backup names.
///
/// By default, tokens and keys with an expiry are revoked, and those without one are kept. Single-use and
/// counted credentials and pending logins are always revoked.
#[derive(Args, Debug)]
pub struct Restore {
    /// A file from `conclave backup` or `vault operator raft snapshot save`
    #[arg(value_name = "FILE")]
    backup: PathBuf,
    #[command(flatten)]
    signers: Signers,
    /// Also keep tokens and keys with an expiry. Those that were revoked after the backup become valid again.
    #[arg(long, conflicts_with = "revoke_credentials")]
    keep_credentials: bool,
    #[command(flatten)]
    credentials: CredentialOptions,
    #[command(flatten)]
    source: ConfigOptions,
}

impl Restore {
    pub fn run(self, format: Format) -> Result<(), CliError> {
        let backup =
            backup_file::open(&self.backup).map_err(|error| backup_error(&self.backup, error.into()))?;
        let shares = self.credentials.unseal_keys()?;
        let Some((founder, configured)) = bootstrap::prepare_bootstrap(&self.source, format)? else {
            return Ok(());
        };
        let survivors = self.credentials.retention(if self.keep_credentials {
            CredentialRetention::WithOrWithoutExpiry
        } else {
            CredentialRetention::WithoutExpiry
        });
        let accept = |contents: &Contents| self.signers.check(contents).map(drop);
        let mut reviewed = None;
        let review = |view: &StateView| {
            let seal = configured.check(view, shares)?;
            if let KeyringAccess::WrongSeal(reason) = &seal.access {
                return Err(CliError::Invalid(format!(
                    "{} needs seal key {}, but {reason}. Configure the seal key that the cluster had when the backup \
                     was taken; nothing was changed",
                    self.backup.display(),
                    seal.required_key_description()
                )));
            }
            let (selection, counts) = survivors.select(view, &seal)?;
            seal.warn(format);
            reviewed = Some((seal, counts));
            Ok(selection)
        };
        let founded = founder.restore_reviewed(backup, progress(format, "restoring"), accept, review);
        let founded = founded.map_err(|error| match error {
            // The error already names its file.
            BackupError::Io(error) => error.into(),
            unsound @ BackupError::Unsound(_) => backup_error(&self.backup, unsound),
        })??;
        let (seal, counts) = reviewed.expect("a restore is reviewed before it takes effect");
        bootstrap::report(&founded, &seal, &counts, format)
    }
}
