//! `conclave run`, which starts a program with secrets in its environment or in in-memory files; `conclave export`, which
//! writes the same variables as text; and `conclave project`, which approves the project files of both.
//!
//! May depend on `conclave-cli-connection`, `conclave-cli-io`, `conclave-cli-pki`, `conclave-env`, `conclave-platform` and
//! the crates below them.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod certificate;
mod credentials;
mod export;
mod fallback;
mod fetcher;
mod generated_files;
mod inherited;
mod launch;
mod mask;
mod memory_files;
mod named_files;
mod options;
mod process_tree;
mod project;
mod reference;
mod references_file;
mod selection;
mod session;
mod signals;
mod stores;
mod supervisor;
mod template;
mod terminal;
mod values;
mod watcher;

pub use export::Export;
pub use launch::exec_if_launcher;
pub use project::ProjectCommand;

use certificate::CertificateArgs;
use clap::{ArgGroup, Args, ValueHint};
use conclave_cli_connection::{connection, join, location};
use conclave_cli_io::{
    CliError, fields, omissions,
    output::{self, Format, print_stderr},
    units,
};
use credentials::{CredentialOption, Credentials, WatchTiming};
use fallback::FallbackArgs;
use fetcher::Fetcher;
use futures::{FutureExt, future::BoxFuture};
use generated_files::GeneratedFiles;
use launch::Program;
use memory_files::MemoryFiles;
use named_files::NamedFiles;
use options::{AccessArgs, SecretArgs};
use reference::Reference;
use rustix::process::{Signal, WaitStatus};
use selection::{Layer, Selection};
use std::{
    env,
    ffi::{OsStr, OsString},
    future,
    path::PathBuf,
    time::Duration,
};
use supervisor::{ChangeAction, catch_signals, die_of, exit_like, interruption, supervise};
use template::TemplateOption;
use values::{ValueMap, Values};
use watcher::Watcher;

/// Run a program with secrets in its environment
///
/// Reads the selected secrets, and then replaces itself with the program, so signals and the exit code are the program's.
/// Exits with 127 if the program does not exist, and with 126 if it cannot be executed. The program does not inherit
/// Conclave's credentials, and without --fallback no secret is written to disk.
///
/// If no option selects secrets, the nearest .conclave.toml does, once you have approved it. Only --env, --file, --template,
/// --certificate and --credentials override an inherited variable. A variable of a loader, interpreter, proxy or CA needs one
/// of them, or --allow.
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("any_file").multiple(true)))]
pub struct Run {
    #[command(flatten)]
    secrets: SecretArgs,
    /// Set a variable to a secret, or to one of its fields. Can be repeated
    #[arg(long, value_name = "NAME=PATH[#FIELD]", value_parser = Reference::parse)]
    env: Vec<Reference>,
    /// Read NAME=conclave://PATH#FIELD lines from this file, which holds no secret values and can be committed.
    /// Can be repeated
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// Put a secret into a private in-memory file, and set a variable to its path. Can be repeated
    #[arg(long, value_name = "NAME=PATH[#FIELD]", value_parser = Reference::parse, group = "any_file")]
    file: Vec<Reference>,
    /// Render a Go template with the variables, as in {{ .DB_PASSWORD | json }}, into a private file on tmpfs, and set a
    /// variable to its path. Can be repeated
    #[arg(long, value_name = "NAME=FILE", value_parser = TemplateOption::parse, group = "any_file")]
    template: Vec<TemplateOption>,
    /// Give the files of --file ordinary paths, as ssh and some runtimes need: in a private directory on tmpfs, which is removed
    /// when the program exits. --template and --certificate imply it. Default for DIR: XDG_RUNTIME_DIR or /dev/shm
    #[arg(long, value_name = "DIR", num_args = 0..=1, require_equals = true, requires = "any_file")]
    named_files: Option<Option<PathBuf>>,
    /// Fetch a database user or AWS credentials, such as database/creds/checkout, renew them, and revoke them when the program
    /// exits. Sets DB_USERNAME and DB_PASSWORD, or AWS's usual variables. NAME replaces DB or AWS, and with #FIELD names one
    /// variable. Needs a token. Can be repeated
    #[arg(long, value_name = "[NAME=]PATH[#FIELD]", value_parser = CredentialOption::parse, conflicts_with = "signal")]
    credentials: Vec<CredentialOption>,
    /// Let the program inherit this credential variable, such as VAULT_TOKEN. Can be repeated
    #[arg(long, value_name = "NAME")]
    keep_env: Vec<String>,
    /// Replace the secrets in the program's standard output and error with ***. The program then writes to pipes
    #[arg(long)]
    mask: bool,
    /// Supervise the program, and restart it when a secret changes or credentials must be replaced. It keeps running during an outage
    #[arg(long)]
    watch: bool,
    /// On a change, rewrite the program's files and send this signal, such as HUP, instead of restarting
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
    #[command(flatten)]
    certificate_args: CertificateArgs,
    #[command(flatten)]
    fallback: FallbackArgs,
    /// The program and its arguments. No shell is involved
    #[arg(value_name = "COMMAND", required = true, trailing_var_arg = true, value_hint = ValueHint::CommandWithArguments)]
    command: Vec<OsString>,
    #[command(flatten)]
    access: AccessArgs,
}

/// How a run with credentials ended.
enum Ending {
    Exited(WaitStatus),
    /// Before the program started.
    Interrupted(Signal),
}

impl Run {
    /// Returns only if the program was not started.
    /// The future is boxed, so that it is compiled in this crate.
    pub fn run(self, format: Format) -> BoxFuture<'static, Result<(), CliError>> {
        self.fetch_and_start(format).boxed()
    }

    async fn fetch_and_start(self, format: Format) -> Result<(), CliError> {
        self.check_platform()?;
        let (mut files, mut generated_files) = self.files()?;
        let selection = self.selection(&generated_files)?;
        let mut fetcher = self
            .secrets
            .open_with_fallback(selection, &self.access, Some(&self.fallback), format)
            .await?;
        if !self.credentials.is_empty() {
            return self
                .run_with_credentials(fetcher, files, generated_files, format)
                .await;
        }
        let program = self.program(&fetcher);
        let values = match first_values(&mut fetcher, &program, format).await {
            Ok(values) => {
                generated_files
                    .add_first(values, &mut fetcher, None, format)
                    .await
            }
            error => error,
        };
        fetcher.update_fallback(values.is_ok()).await;
        if let Ok(values) = &values {
            report_shadowed(&values.shadowed, format);
            if self.signal.is_some() && values.files.is_empty() {
                format.warn(
                    "a signal cannot change a program's variables, so it will miss every rotation; pass the secrets with \
                     --file or --template, or omit --signal to restart the program",
                );
            }
        }
        let result = match values {
            Ok(values) if self.watch => {
                let watcher = Watcher::new(&mut fetcher, None, generated_files, &program, self.interval());
                let watch = Some((watcher, self.change_action()));
                let result =
                    async { supervise(&program, values, files, watch, &mut catch_signals()?).await }.await;
                fetcher.session.close(format).await;
                result
            }
            values => {
                fetcher.session.close(format).await;
                drop(fetcher);
                let values = values?;
                if !self.has_named_files() && !self.mask {
                    files.write(&values.files)?;
                    return program.exec(&values.variables, &files, format);
                }
                // This process stays to remove the files, or to mask the output.
                supervise(&program, values, files, None, &mut catch_signals()?).await
            }
        };
        exit_like(result?)
    }

    /// This process stays, to renew the credentials and to revoke them however the program ends.
    async fn run_with_credentials(
        &self,
        mut fetcher: Fetcher<'_>,
        files: MemoryFiles,
        generated_files: GeneratedFiles,
        format: Format,
    ) -> Result<(), CliError> {
        let watch = self.interval().map(|interval| WatchTiming {
            interval,
            stop_timeout: Duration::from_secs(self.stop_timeout_s),
        });
        let mut credentials = Credentials::new(&self.credentials, fetcher.namespace(), watch, format);
        let result = self
            .start_with_credentials(&mut fetcher, &mut credentials, files, generated_files, format)
            .await;
        credentials.close().await;
        fetcher.session.close(format).await;
        match result? {
            Ending::Exited(status) => exit_like(status),
            Ending::Interrupted(signal) => die_of(signal.as_raw()),
        }
    }

    async fn start_with_credentials(
        &self,
        fetcher: &mut Fetcher<'_>,
        credentials: &mut Credentials,
        files: MemoryFiles,
        mut generated_files: GeneratedFiles,
        format: Format,
    ) -> Result<Ending, CliError> {
        fetcher.session.hold_leases(self.watch)?;
        let mut program = self.program(fetcher);
        // The secrets come first, so that a mistake in them creates no user.
        let values = first_values(fetcher, &program, format).await?;
        let mut signals = catch_signals()?;
        tokio::select! {
            biased;
            signal = interruption(&mut signals) => return Ok(Ending::Interrupted(signal)),
            result = credentials.fetch_first(&fetcher.session) => result?,
        }
        let variables = credentials.variables()?;
        let mut options = self.env.iter().chain(&self.file);
        if let Some(Reference { variable, .. }) =
            options.find(|option| variables.contains_key(&option.variable))
        {
            return Err(CliError::Usage(format!(
                "both --credentials and --env or --file set {variable}"
            )));
        }
        if let Some(name) = generated_files
            .variables()
            .iter()
            .find(|name| variables.contains_key(*name))
        {
            return Err(CliError::Usage(format!(
                "both --credentials and --template or --certificate set {name}"
            )));
        }
        for name in variables.keys() {
            program.inherited.remove(OsStr::new(name));
        }
        let values = values.with_credentials(variables);
        program.check_size(&values.variables)?;
        program.check_mask(&values)?;
        let values = tokio::select! {
            biased;
            signal = interruption(&mut signals) => return Ok(Ending::Interrupted(signal)),
            values = generated_files.add_first(values, fetcher, Some(&mut *credentials), format) => values?,
        };
        report_shadowed(&values.shadowed, format);
        let watcher = Watcher::new(
            fetcher,
            Some(credentials),
            generated_files,
            &program,
            self.interval(),
        );
        let watch = Some((watcher, self.change_action()));
        let status = supervise(&program, values, files, watch, &mut signals).await?;
        Ok(Ending::Exited(status))
    }

    fn generates_files(&self) -> bool {
        !self.template.is_empty() || self.certificate_args.is_given()
    }

    /// Generated files need ordinary paths, because they refer to each other and are replaced together.
    fn has_named_files(&self) -> bool {
        self.named_files.is_some() || self.generates_files()
    }

    /// Reads the templates, and decides where the files will be.
    fn files(&self) -> Result<(MemoryFiles, GeneratedFiles), CliError> {
        let certificate = self
            .certificate_args
            .prepare(Duration::from_secs(self.interval_s))?;
        let mut generated_files = GeneratedFiles::new(&self.template, certificate)?;
        if !self.has_named_files() {
            return Ok((MemoryFiles::new(None), generated_files));
        }
        let parent = self.named_files.as_ref().and_then(Option::as_deref);
        let named_files = NamedFiles::new(parent, self.generates_files())?;
        generated_files.locate(&named_files, self.file.iter().map(|file| file.variable.clone()));
        Ok((MemoryFiles::new(Some(named_files)), generated_files))
    }

    /// `None` without `--watch`.
    fn interval(&self) -> Option<Duration> {
        self.watch.then(|| Duration::from_secs(self.interval_s))
    }

    /// Rejects the options that this system cannot honor, before any secret is read.
    fn check_platform(&self) -> Result<(), CliError> {
        let needs_linux = |option: &str, error| CliError::Usage(format!("{option} needs Linux: {error}"));
        if !self.file.is_empty() {
            conclave_platform::check_memory_files().map_err(|error| needs_linux("--file", error))?;
        }
        if !self.template.is_empty() {
            conclave_platform::check_supervision().map_err(|error| needs_linux("--template", error))?;
        }
        if self.mask {
            conclave_platform::check_supervision().map_err(|error| needs_linux("--mask", error))?;
        }
        if self.watch {
            conclave_platform::check_supervision().map_err(|error| needs_linux("--watch", error))?;
        }
        if !self.credentials.is_empty() {
            conclave_platform::check_supervision().map_err(|error| needs_linux("--credentials", error))?;
        }
        Ok(())
    }

    /// What the options of only this command select.
    fn selection(&self, generated_files: &GeneratedFiles) -> Result<Selection, CliError> {
        let environment = inherited::without_credentials(env::vars_os().collect(), &|_, _| false, &[]);
        let read = |path: &PathBuf| references_file::read(path, &environment).map(Layer::Assignments);
        Ok(Selection {
            layers: self.env_file.iter().map(read).collect::<Result<_, _>>()?,
            explicit: self.env.clone(),
            files: self.file.clone(),
            generated: generated_files.variables(),
            has_credentials: !self.credentials.is_empty() || self.certificate_args.is_given(),
            ..Selection::default()
        })
    }

    fn program(&self, fetcher: &Fetcher<'_>) -> Program {
        let (name, arguments) = self.command.split_first().expect("clap requires a command");
        let inherited = inherited::without_credentials(
            env::vars_os().collect(),
            &|name, value| fetcher.session.is_credential_variable(name, value),
            &self.keep_env,
        );
        Program {
            name: name.clone(),
            arguments: arguments.to_vec(),
            inherited,
            is_masked: self.mask,
        }
    }

    fn change_action(&self) -> ChangeAction {
        let stop_timeout = Duration::from_secs(self.stop_timeout_s);
        self.signal
            .map_or(ChangeAction::Restart { stop_timeout }, ChangeAction::Signal)
    }
}

async fn first_values(
    fetcher: &mut Fetcher<'_>,
    program: &Program,
    format: Format,
) -> Result<Values, CliError> {
    fetcher.fetch_first(format).await?;
    let values = fetcher.values(program)?;
    // Other commands renew a device's certificate when they return.
    if !fetcher.is_offline() {
        join::run_and_renew(future::ready(Ok(())), format).await?;
    }
    Ok(values)
}

fn report_shadowed(variables: &ValueMap, format: Format) {
    if format == Format::Text && !variables.is_empty() {
        let names = variables.keys().cloned().collect::<Vec<_>>().join(", ");
        print_stderr(&format!(
            "conclave: already set, so not taken from the store: {names}; unset them, or override them with --env"
        ));
    }
}
