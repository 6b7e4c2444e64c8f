//! `conclave run`: runs a program with secrets in its environment or in in-memory files.
//!
//! May depend on `conclave-cli-connection`, `conclave-cli-io`, `conclave-env` and the crates below them.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod fetcher;
mod inherited;
mod launch;
mod memory_files;
mod process_tree;
mod reference;
mod signals;
mod supervisor;
mod values;
mod watcher;

pub use launch::exec_if_launcher;

use clap::{ArgGroup, Args, ValueHint};
use conclave_cli_connection::{
    connection::{self, Connection},
    join,
    location::{self, LocationArgs},
};
use conclave_cli_io::{
    CliError, fields, omissions,
    output::{self, Format, print_stderr},
    units,
};
use conclave_env::names::{self, Objects};
use fetcher::Fetcher;
use futures::future::BoxFuture;
use launch::Program;
use memory_files::MemoryFiles;
use reference::{Reference, read_references};
use rustix::process::Signal;
use std::{collections::BTreeSet, env, ffi::OsString, future, path::PathBuf, time::Duration};
use supervisor::{ChangeAction, supervise};
use values::Selection;
use watcher::Watcher;

/// Run a program with secrets in its environment
///
/// Reads every selected secret or fails, and then replaces itself with the program, so signals and the exit code are the
/// program's. Exits with 127 if the program does not exist, and with 126 if it cannot be executed. The program does not inherit
/// Conclave's credentials, and nothing is written to disk.
///
/// Only --env and --file can override an inherited variable, or set a variable of a loader, interpreter, proxy or CA.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("secrets").required(true).multiple(true))]
pub struct Run {
    /// Set a variable for each secret in this directory, such as app/dev/. Can be repeated
    #[arg(long, value_name = "PREFIX", group = "secrets")]
    prefix: Vec<String>,
    /// Make one variable per field of each JSON object below a prefix, instead of one with the whole object
    #[arg(long, requires = "prefix")]
    split_fields: bool,
    /// Set a variable for each field of this secret, which must be a JSON object. Can be repeated
    #[arg(long, value_name = "NAME", group = "secrets")]
    fields_of: Vec<String>,
    /// Set a variable to a secret, or to one of its fields. Can be repeated
    #[arg(long, value_name = "NAME=PATH[#FIELD]", group = "secrets", value_parser = Reference::parse)]
    env: Vec<Reference>,
    /// Read NAME=PATH#FIELD lines from this file, which holds no values and can be committed. Can be repeated
    #[arg(long, value_name = "FILE", group = "secrets")]
    env_file: Vec<PathBuf>,
    /// Put a secret into a private in-memory file, and set a variable to its path. Can be repeated
    #[arg(long, value_name = "NAME=PATH[#FIELD]", group = "secrets", value_parser = Reference::parse)]
    file: Vec<Reference>,
    /// Let the program inherit this credential variable, such as VAULT_TOKEN. Can be repeated
    #[arg(long, value_name = "NAME")]
    keep_env: Vec<String>,
    /// Supervise the program, and restart it when a secret changes. It keeps running during an outage
    #[arg(long)]
    watch: bool,
    /// On a change, rewrite the files of --file and send this signal, such as HUP, instead of restarting
    #[arg(long, value_name = "SIGNAL", requires = "watch", value_parser = signals::parse_signal)]
    signal: Option<Signal>,
    /// How often to poll for changes. Every sixth poll also looks for new secrets below the prefixes
    #[arg(long = "interval", value_name = "DURATION", default_value = "5s", requires = "watch", value_parser = units::seconds(1..=86_400))]
    interval_s: u64,
    /// How long a restart waits between SIGTERM and SIGKILL
    #[arg(
        long = "stop-timeout",
        value_name = "DURATION",
        default_value = "10s",
        requires = "watch",
        conflicts_with = "signal",
        value_parser = units::seconds(1..=86_400)
    )]
    stop_timeout_s: u64,
    /// The program and its arguments. No shell is involved
    #[arg(value_name = "COMMAND", required = true, trailing_var_arg = true, value_hint = ValueHint::CommandWithArguments)]
    command: Vec<OsString>,
    #[command(flatten)]
    location: LocationArgs,
    #[command(flatten)]
    connection: Connection,
}

impl Run {
    /// Returns only if the program was not started.
    /// The future is boxed, so that it is compiled in this crate.
    pub fn run(self, format: Format) -> BoxFuture<'static, Result<(), CliError>> {
        Box::pin(self.fetch_and_start(format))
    }

    async fn fetch_and_start(self, format: Format) -> Result<(), CliError> {
        let selection = self.selection()?;
        let program = self.program()?;
        let mut fetcher = Fetcher::new(&self.connection, &self.location, selection, &program)?;
        if let Err(error) = fetcher.fetch().await {
            return Err(fetcher.explain(error).await.into());
        }
        omissions::report(&fetcher.new_omissions(), format);
        let values = fetcher.values()?;
        report_shadowed(&values.shadowed, format);
        // Other commands renew a device's certificate when they return.
        join::run_and_renew(future::ready(Ok(())), format).await?;
        if self.watch {
            let stop_timeout = Duration::from_secs(self.stop_timeout_s);
            let action = match self.signal {
                Some(signal) => ChangeAction::Signal(signal),
                None => ChangeAction::Restart { stop_timeout },
            };
            let watcher = Watcher::new(fetcher, Duration::from_secs(self.interval_s));
            return supervise(&program, values, watcher, action).await;
        }
        let mut files = MemoryFiles::default();
        files.write(&values.files)?;
        program.exec(&values.variables, &files, format)
    }

    fn selection(&self) -> Result<Selection, CliError> {
        let mut references = Vec::new();
        for path in &self.env_file {
            references.extend(read_references(path)?);
        }
        let selection = Selection {
            prefixes: self
                .prefix
                .iter()
                .map(|prefix| names::directory(prefix))
                .collect(),
            objects: if self.split_fields {
                Objects::Split
            } else {
                Objects::Whole
            },
            split_secrets: self.fields_of.clone(),
            referenced: references,
            explicit: self.env.clone(),
            files: self.file.clone(),
        };
        selection.check_options()?;
        Ok(selection)
    }

    fn program(&self) -> Result<Program, CliError> {
        let (name, arguments) = self.command.split_first().expect("clap requires a command");
        let token = self.connection.token()?;
        let token = token.as_ref().map(|token| token.as_str());
        Ok(Program {
            name: name.clone(),
            arguments: arguments.to_vec(),
            inherited: inherited::without_credentials(env::vars_os().collect(), token, &self.keep_env),
        })
    }
}

fn report_shadowed(variables: &BTreeSet<String>, format: Format) {
    if format == Format::Text && !variables.is_empty() {
        let names = variables.iter().cloned().collect::<Vec<_>>().join(", ");
        print_stderr(&format!(
            "conclave: already set, so not taken from the store: {names}; unset them, or override them with --env"
        ));
    }
}
