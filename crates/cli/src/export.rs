//! `conclave export`: writes secrets as variables, for programs that read them from a file.

use super::{
    CliError,
    connection::Connection,
    location::{LocationArgs, explain_not_found, mount_hint},
    new_file::NewFile,
    omissions,
    output::{Format, is_terminal_control, write_bytes},
};
use clap::{Args, ValueEnum};
use conclave_env::{
    EnvError,
    export::Syntax,
    names::{self, Objects, Variable},
    reserved::is_reserved_variable,
};
use std::{
    collections::BTreeSet,
    io::{self, IsTerminal, Write},
    path::{Path, PathBuf},
};

/// Print secrets as a .env file, a Docker env file, shell commands or JSON
///
/// Each secret below a prefix becomes a variable, named as by `conclave run`. If the format's readers would not get
/// a value byte for byte, nothing is written and the error names the secret. Requires `info` and `get`.
#[derive(Args, Debug)]
pub struct Export {
    /// Export the secrets in this directory, such as app/dev/. Can be repeated
    #[arg(long, value_name = "PREFIX", required_unless_present = "fields_of")]
    prefix: Vec<String>,
    /// Export the fields of this secret, which must be a JSON object. Can be repeated
    #[arg(long, value_name = "NAME")]
    fields_of: Vec<String>,
    /// Make one variable per field of each JSON object below a prefix, instead of one with the whole object
    #[arg(long, requires = "prefix")]
    split_fields: bool,
    /// The format to write. Default: dotenv, or json with --json and no --output
    #[arg(long, value_name = "FORMAT")]
    format: Option<ExportFormat>,
    /// Replace this file, with mode 0600, instead of writing to standard output
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Export this variable although it controls loaders, interpreters, proxies or CAs. Can be repeated
    #[arg(long, value_name = "VARIABLE")]
    allow: Vec<String>,
    #[command(flatten)]
    location: LocationArgs,
    #[command(flatten)]
    connection: Connection,
}

#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
enum ExportFormat {
    /// For python-dotenv, Node's dotenv and `source` in bash
    Dotenv,
    /// For `docker run --env-file`
    Docker,
    /// `export` commands for POSIX shells
    Shell,
    /// One object with a string per variable
    Json,
}

impl Export {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let path = self.output.as_deref().filter(|path| *path != Path::new("-"));
        let syntax = match (self.format, format) {
            (Some(ExportFormat::Json), _) => Syntax::Json,
            (None, Format::Json) if path.is_none() => Syntax::Json,
            (Some(_), Format::Json) if path.is_none() => {
                return Err(CliError::Usage(
                    "--json prints JSON; remove it or --format, or add --output".to_owned(),
                ));
            }
            (Some(ExportFormat::Dotenv) | None, _) => Syntax::Dotenv,
            (Some(ExportFormat::Docker), _) => Syntax::Docker,
            (Some(ExportFormat::Shell), _) => Syntax::Shell,
        };
        let variables = self.fetch(format).await?;
        names::check_collisions(&variables).map_err(invalid)?;
        self.check_reserved(&variables)?;
        let text = syntax.render(&variables).map_err(invalid)?;

        let Some(path) = path else {
            if io::stdout().is_terminal() && text.contains(is_terminal_control) {
                return Err(CliError::Invalid(
                    "a value could control the terminal: use --output, or redirect to a file or a pipe"
                        .to_owned(),
                ));
            }
            return write_bytes(text.as_bytes());
        };
        let mut file = NewFile::begin(path, 0o600)?;
        let stream = file.summary_stream();
        file.write_all(text.as_bytes())?;
        file.finish()?;
        let (count, path) = (variables.len(), path.display().to_string());
        let summary = serde_json::json!({"file": path, "variables": count});
        format.print_to(stream, &summary, || {
            let noun = if count == 1 { "variable" } else { "variables" };
            format!("wrote {count} {noun} to {path}")
        })
    }

    async fn fetch(&self, format: Format) -> Result<Vec<Variable>, CliError> {
        let location = self.location.resolve(&self.connection)?;
        let client = self.connection.client()?;
        let store = client.store(&location);
        let objects = if self.split_fields {
            Objects::Split
        } else {
            Objects::Whole
        };
        let mut variables = Vec::new();
        let prefixes = self.prefix.iter().map(|prefix| names::directory(prefix));
        for prefix in prefixes.collect::<BTreeSet<_>>() {
            let read = store.read_prefix(&prefix).await?;
            // An empty export would replace a working file after a typo or a lost permission.
            if read.values.is_empty() {
                let hint = mount_hint(&client, &location, &prefix).await;
                let hint = hint
                    .as_deref()
                    .unwrap_or("for the fields of one secret, use --fields-of");
                let reason = format!(
                    "there are no secrets below {location}{prefix}, or you may not list them; {hint}"
                );
                return Err(omissions::empty_prefix_error(reason, &prefix, &read.omissions).into());
            }
            omissions::report(&read.omissions, format);
            for secret in read.values {
                variables.extend(
                    names::variables(&prefix, &secret.name, secret.bytes(), objects).map_err(invalid)?,
                );
            }
        }
        for name in self.fields_of.iter().collect::<BTreeSet<_>>() {
            let secret = match store.get(name, None).await {
                Ok(secret) => secret,
                Err(error) => return Err(explain_not_found(&client, &location, name, error).await.into()),
            };
            variables.extend(names::variables(name, name, secret.bytes(), objects).map_err(invalid)?);
        }
        Ok(variables)
    }

    /// An export ends up in an environment, so a secret's name must not choose what runs there.
    fn check_reserved(&self, variables: &[Variable]) -> Result<(), CliError> {
        let is_rejected = |name: &String| is_reserved_variable(name) && !self.allow.contains(name);
        let rejections: Vec<String> = variables
            .iter()
            .filter(|variable| is_rejected(&variable.name))
            .map(|Variable { name, source, .. }| format!("\n  {name} (from {source:?}): add --allow {name}"))
            .collect();
        if rejections.is_empty() {
            return Ok(());
        }
        Err(CliError::Invalid(format!(
            "nothing was exported, because anyone who can write these secrets would control the programs that load \
             them. If you intend that:{}",
            rejections.concat()
        )))
    }
}

fn invalid(error: EnvError) -> CliError {
    CliError::Invalid(error.to_string())
}
