//! The project file, which names the secrets of each stage of an application and is committed with its code.
//!
//! Anyone can write a repository that names a user's production secrets. So a file that the command line does not name is
//! used only with the user's approval. It is read once, and exactly that content is shown, approved and used.
//!
//! | module | purpose |
//! |---|---|
//! | `file` | the file's format, and where it is found |
//! | `approval` | the stored approvals |
//! | `command` | `conclave project` |

mod approval;
mod command;
mod file;

pub use command::ProjectCommand;
pub(crate) use file::FILE_NAME;

use crate::{
    CliError,
    connection::ResolvedConnection,
    location::LocationArgs,
    output::{Format, print_stderr},
    selection::{Layer, Selection},
};
use approval::{Approval, Approvals};
use conclave_cli_io::input::confirm_on_terminal;
use conclave_client::store::Location;
use conclave_files::text;
use file::Stage;
use rustix::{process::getpgrp, termios::tcgetpgrp};
use std::{
    env,
    io::{self, IsTerminal},
    path::{Path, PathBuf},
};

/// One stage of a project file.
pub(crate) struct Project {
    path: PathBuf,
    stage: Stage,
    /// Whether the file chose the stage, and not the user.
    is_default_stage: bool,
}

impl Project {
    /// Reads a file that the user named.
    pub(crate) fn read(path: &Path, stage: Option<&str>) -> Result<Self, CliError> {
        let text = text::read(path, file::BYTES_MAX).map_err(|error| CliError::Invalid(error.to_string()))?;
        Self::parse(path.to_owned(), &text, stage)
    }

    /// Reads the file of the working directory, if there is one.
    pub(crate) fn find(stage: Option<&str>) -> Result<Option<Self>, CliError> {
        let Some(path) = file::find()? else {
            return Ok(None);
        };
        let text = file::read_untrusted(&path)?;
        Self::parse(path, &text, stage).map(Some)
    }

    /// The mount of the secrets. Options take precedence over the file, and the file over the context.
    pub(crate) fn location(&self, options: &LocationArgs, connection: &ResolvedConnection) -> Location {
        let namespace = self
            .stage
            .namespace
            .as_deref()
            .or(connection.namespace.as_deref());
        options.or_defaults(namespace, self.stage.mount.as_deref())
    }

    /// Puts the stage's layers before those of the command line.
    pub(crate) fn add_to(self, selection: &mut Selection) {
        let stage = self.stage;
        let mut layers = Layer::of(&stage.prefixes, stage.splits_fields, &stage.fields_of);
        layers.push(Layer::Assignments(stage.assignments));
        selection.layers.splice(..0, layers);
        selection.is_overriding |= stage.is_overriding;
        selection.excluded.extend(stage.excluded);
    }

    /// Fails unless the user has approved this stage for this directory and cluster, or does so now.
    pub(crate) fn require_approval(
        &self,
        location: &Location,
        connection: &ResolvedConnection,
        format: Format,
    ) -> Result<(), CliError> {
        let approval = Approval::new(self, location, connection)?;
        let approvals = Approvals::locate()?;
        if approvals.contains(&approval) {
            return Ok(());
        }
        let previous = approvals.previous(&approval);
        if format == Format::Json || !can_ask() {
            let state = match previous {
                Some(previous) if previous.mount != approval.mount => {
                    "was approved with another `mount` or --mount"
                }
                Some(_) => "has changed since you approved it",
                None => "is not approved for this cluster",
            };
            let (path, stage) = (&self.path, &self.stage.name);
            let option = if self.is_default_stage {
                String::new()
            } else {
                format!(" --stage {stage}")
            };
            return Err(CliError::Usage(format!(
                "stage {stage} of {path:?} {state}. Review it with `conclave project approve{option}`, with the same \
                 context, mount and namespace. In a script, name the file with --project"
            )));
        }
        print_stderr(&approval.describe(previous.as_ref()));
        confirm_on_terminal(approval::QUESTION)?;
        approvals.store(&approval)
    }

    fn parse(path: PathBuf, text: &str, stage: Option<&str>) -> Result<Self, CliError> {
        Ok(Self {
            stage: file::parse(&path, text, stage)?,
            is_default_stage: stage.is_none(),
            path,
        })
    }
}

/// Whether a person can answer a question. Piped input belongs to the program, a background job would be stopped, and CI
/// systems give their jobs terminals that no one watches.
fn can_ask() -> bool {
    io::stderr().is_terminal()
        && tcgetpgrp(io::stdin()) == Ok(getpgrp())
        && env::var_os("CI").is_none_or(|value| value.is_empty())
}
