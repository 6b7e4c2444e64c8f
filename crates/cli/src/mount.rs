//! `conclave mount`: lists mounts, and restores those that were disabled through the Vault API.

use super::{
    CliError,
    connection::Connection,
    output::{Format, table},
    views::NamespaceArgs,
};
use clap::{Args, Subcommand};
use conclave_proto::{messages::RemovedMount, views::MountDescription};
use conclave_types::time::timestamp;

/// List mounts, and restore disabled ones
#[derive(Args, Debug)]
pub struct Mount {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// List the secrets engines and auth methods of a namespace and of those below it
    ///
    /// Without `operate` or `audit`, you see only those in which you have a permission.
    List(NamespaceArgs),
    /// List the disabled mounts that can be restored, newest first. Requires `operate`
    Removed {
        #[command(flatten)]
        connection: Connection,
    },
    /// Restore a disabled mount at its former path. Requires `operate`
    ///
    /// All its data is restored. Users of an auth method have to log in again.
    Restore {
        /// The mount's path from the root namespace, or its accessor
        mount: String,
        #[command(flatten)]
        connection: Connection,
    },
}

impl Mount {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        match self.action {
            Action::List(scope) => {
                let client = scope.connection.client()?;
                let mounts = client.mounts(scope.namespace()?.as_deref()).await?;
                let rows: Vec<_> = mounts.iter().map(mount_row).collect();
                format.print(&mounts, || {
                    table(["NAMESPACE", "PATH", "TYPE", "ACCESSOR", "DESCRIPTION"], &rows)
                })
            }
            Action::Removed { connection } => {
                let response = connection.client()?.removed_mounts().await?;
                let rows: Vec<_> = response.mounts.iter().map(row).collect();
                format.print(&response, || {
                    table(
                        ["PATH", "TYPE", "ACCESSOR", "DISABLED", "RESTORABLE UNTIL"],
                        &rows,
                    )
                })
            }
            Action::Restore { mount, connection } => {
                let response = connection.client()?.restore_mount(&mount).await?;
                format.print(&response, || format!("{} is mounted again.", response.path))
            }
        }
    }
}

fn mount_row(mount: &MountDescription) -> [String; 5] {
    let namespace = match mount.namespace.as_str() {
        "" => "root",
        path => path,
    };
    let version = mount.kv_version.map(|version| format!(" v{version}"));
    let default = if mount.is_default { " (default)" } else { "" };
    [
        namespace.to_owned(),
        mount.path.clone(),
        format!("{}{}{default}", mount.kind, version.unwrap_or_default()),
        mount.accessor.clone(),
        mount.description.replace(['\n', '\t'], " "),
    ]
}

fn row(mount: &RemovedMount) -> [String; 5] {
    let until = mount.until_ms.map_or_else(|| "for ever".to_owned(), time);
    [
        mount.path.clone(),
        mount.kind.clone(),
        mount.accessor.clone(),
        time(mount.removed_ms),
        until,
    ]
}

fn time(time_ms: u64) -> String {
    timestamp(time_ms).map_or_else(|| time_ms.to_string(), |time| format!("{time:.0}"))
}
