//! `conclave export`: writes secrets as variables, for programs that read them from a file.

use crate::{
    CliError,
    options::{AccessArgs, SecretArgs},
    output::{Format, is_terminal_control, write_bytes},
    selection::{Selection, invalid},
    template::Template,
};
use clap::{Args, ValueEnum};
use conclave_cli_io::replacement::{Replacement, read_start};
use conclave_env::{export::Syntax, names::Variable};
use conclave_types::plural::counted;
use futures::{FutureExt, future::BoxFuture};
use std::{
    fs,
    io::{self, IsTerminal, Write},
    path::{Path, PathBuf},
};

/// Print secrets as a .env file, a Docker env file, shell commands or JSON
///
/// Each secret below a prefix becomes a variable, named as by `conclave run`. If the format's readers would not get
/// a value byte for byte, nothing is written and the error names the secret. Requires `info` and `get`.
#[derive(Args, Debug)]
pub struct Export {
    #[command(flatten)]
    secrets: SecretArgs,
    /// The format to write. Default: dotenv, or json with --json and no --output
    #[arg(long, value_name = "FORMAT")]
    format: Option<ExportFormat>,
    /// Render this Go template with the variables instead, as in {{ .DB_PASSWORD | json }}
    #[arg(long, value_name = "FILE", conflicts_with = "format")]
    template: Option<PathBuf>,
    /// Write to this file, with mode 0600, instead of standard output
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    #[command(flatten)]
    replacement: Replacement,
    #[command(flatten)]
    access: AccessArgs,
}

#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
enum ExportFormat {
    /// For python-dotenv, Node's dotenv and `source` in bash
    Dotenv,
    /// For `docker run --env-file`. Values are not quoted, so do not source it in a shell
    Docker,
    /// `export` commands for POSIX shells
    Shell,
    /// One object with a string per variable
    Json,
}

/// Whether a file begins with a variable in one of the formats. Its name is in upper case, or begins `new_export` too.
fn is_export(start: &[u8], new_export: &str) -> bool {
    fn first_name(export: &[u8]) -> Option<&[u8]> {
        let mut lines = export.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
        let mut line = lines.find(|line| !matches!(line, [] | [b'{'] | [b'#', ..]))?;
        for prefix in ["export ", "{", "\""] {
            line = line.strip_prefix(prefix.as_bytes()).unwrap_or(line);
        }
        let length = line.iter().position(|byte| b"=\"".contains(byte))?;
        line.get(..length).filter(|name| !name.is_empty())
    }
    first_name(start).is_some_and(|name| {
        name.iter()
            .all(|byte| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'_'))
            || first_name(new_export.as_bytes()) == Some(name)
    })
}

impl Export {
    /// The future is boxed, so that it is compiled in this crate.
    pub fn run(self, format: Format) -> BoxFuture<'static, Result<(), CliError>> {
        self.fetch_and_write(format).boxed()
    }

    async fn fetch_and_write(self, format: Format) -> Result<(), CliError> {
        let path = self.output.as_deref().filter(|path| *path != Path::new("-"));
        if self.template.is_some() && format == Format::Json && path.is_none() {
            return Err(CliError::Usage(
                "--json prints JSON; remove it or --template, or add --output".to_owned(),
            ));
        }
        if let (Some(template), Some(path)) = (&self.template, path)
            && fs::canonicalize(path).is_ok_and(|path| fs::canonicalize(template).ok() == Some(path))
        {
            return Err(CliError::Usage("--output would replace the template".to_owned()));
        }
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
        let template = self.template.as_deref().map(Template::read).transpose()?;
        let variables = self.fetch(format).await?;
        let text = match &template {
            Some(template) => {
                let variables = variables.iter();
                let values = variables.map(|variable| (variable.name.as_str(), variable.value.as_slice()));
                template.render(&Vec::from_iter(values))?
            }
            None => syntax.render(&variables).map_err(invalid)?,
        };

        let Some(path) = path else {
            if io::stdout().is_terminal() && text.contains(is_terminal_control) {
                return Err(CliError::Invalid(
                    "a value could control the terminal: use --output, or redirect to a file or a pipe"
                        .to_owned(),
                ));
            }
            return write_bytes(text.as_bytes());
        };
        let mut file = self.replacement.begin(path, 0o600, format)?;
        if read_start(path).is_ok_and(|start| is_export(&start, &text)) {
            file.supersede();
        }
        let stream = file.summary_stream();
        file.write_all(text.as_bytes())?;
        file.finish()?;
        let (count, path) = (variables.len(), path.display().to_string());
        let summary = serde_json::json!({"file": path, "variables": count});
        format.print_to(stream, &summary, || match &self.template {
            Some(template) => format!("rendered {} to {path}", template.display()),
            None => format!("wrote {} to {path}", counted(count, "variable")),
        })
    }

    async fn fetch(&self, format: Format) -> Result<Vec<Variable>, CliError> {
        let mut fetcher = self
            .secrets
            .open(Selection::default(), &self.access, format)
            .await?;
        let result = fetcher.fetch_first(format).await;
        fetcher.session.close(format).await;
        result?;
        fetcher.variables()
    }
}
