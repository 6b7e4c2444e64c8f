//! `conclave project`: approves project files, and lists and revokes the approvals. It sends no requests.

use super::{
    FILE_NAME, Project,
    approval::{Approval, Approvals, QUESTION},
    file,
};
use crate::{
    CliError,
    connection::Connection,
    location::LocationArgs,
    output::{Format, print_stderr, table},
};
use clap::{Args, Subcommand};
use conclave_cli_io::input::Confirmation;
use conclave_client::store::Location;
use serde_json::{Value, json};
use std::path::{self, Path, PathBuf};

/// Approve the secrets that a .conclave.toml selects for `run` and `export`
///
/// A cloned repository could name any secret that you can read. So its project file is used only after you have approved
/// the stage for that directory and cluster, and again after each change. Approvals are stored in
/// ~/.config/conclave/projects.
#[derive(Args, Debug)]
pub struct ProjectCommand {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Review and approve a stage of the working directory's project file
    Approve(Box<Approve>),
    /// List your approvals
    List,
    /// Withdraw the approvals of a directory, for all its stages and clusters
    Revoke {
        /// The directory of the project file, which need not exist any more. Default: that of the working directory's file
        #[arg(value_name = "DIR")]
        directory: Option<PathBuf>,
        /// Withdraw the approvals of every directory
        #[arg(long, conflicts_with = "directory")]
        all: bool,
    },
}

#[derive(Args, Debug)]
struct Approve {
    /// Approve this stage, for commands that name it. Default: the file's default stage
    #[arg(long, value_name = "NAME")]
    stage: Option<String>,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    location: LocationArgs,
    #[command(flatten)]
    connection: Connection,
}

impl ProjectCommand {
    pub fn run(self, format: Format) -> Result<(), CliError> {
        let approvals = Approvals::locate()?;
        match self.action {
            Action::Approve(command) => command.run(&approvals, format),
            Action::List => list(&approvals.all()?, format),
            Action::Revoke { all: true, .. } => revoke(&approvals, None, format),
            Action::Revoke { directory, .. } => {
                revoke(&approvals, Some(&project_directory(directory)?), format)
            }
        }
    }
}

impl Approve {
    fn run(&self, approvals: &Approvals, format: Format) -> Result<(), CliError> {
        let missing = || CliError::Usage(format!("there is no {FILE_NAME} in this directory or repository"));
        let project = Project::find(self.stage.as_deref())?.ok_or_else(missing)?;
        let connection = self.connection.resolve()?;
        let approval = Approval::new(
            &project,
            &project.location(&self.location, &connection),
            &connection,
        )?;
        if format == Format::Text {
            print_stderr(&approval.describe(approvals.previous(&approval).as_ref()));
        }
        self.confirmation.require(&match format {
            Format::Text => QUESTION.to_owned(),
            Format::Json => format!("{}\n{QUESTION}", approval.describe(None)),
        })?;
        approvals.store(&approval)?;
        format.print(&to_json(&approval), || {
            format!("stage {} is approved", approval.stage)
        })
    }
}

fn list(approvals: &[Approval], format: Format) -> Result<(), CliError> {
    let row = |approval: &Approval| {
        let default = if approval.is_default_stage {
            " (default)"
        } else {
            ""
        };
        [
            approval.directory.escape_debug().to_string(),
            format!("{}{default}", approval.stage),
            approval.cluster(),
            Location::new(approval.namespace.as_deref(), approval.mount.as_deref()).to_string(),
        ]
    };
    format.print(&approvals.iter().map(to_json).collect::<Vec<_>>(), || {
        let rows: Vec<[String; 4]> = approvals.iter().map(row).collect();
        table(["DIRECTORY", "STAGE", "CLUSTER", "MOUNT"], &rows)
    })
}

fn revoke(approvals: &Approvals, directory: Option<&Path>, format: Format) -> Result<(), CliError> {
    let mut revoked = approvals.all()?;
    revoked.retain(|approval| directory.is_none_or(|directory| directory == Path::new(&approval.directory)));
    for approval in &revoked {
        approvals.remove(approval)?;
    }
    format.print(&json!({"revoked": revoked.len()}), || match revoked.len() {
        0 => "nothing was revoked; `conclave project list` shows the approved directories".to_owned(),
        1 => "revoked 1 approval".to_owned(),
        count => format!("revoked {count} approvals"),
    })
}

/// The directory as approvals name it.
fn project_directory(argument: Option<PathBuf>) -> Result<PathBuf, CliError> {
    let directory = match argument {
        Some(directory) => directory,
        None => file::find()?.map_or_else(|| ".".into(), |path| path.with_file_name("")),
    };
    Ok(directory.canonicalize().or_else(|_| path::absolute(&directory))?)
}

fn to_json(approval: &Approval) -> Value {
    json!({
        "directory": approval.directory,
        "stage": approval.stage,
        "is_default_stage": approval.is_default_stage,
        "addresses": approval.addresses,
        "namespace": approval.namespace,
        "mount": approval.mount,
        "selection": approval.selection,
    })
}
