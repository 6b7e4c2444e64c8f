//! `conclave mount`: lists and restores mounts that were disabled through the Vault API.

use super::{
    CliError,
    connection::Connection,
    output::{Format, table},
};
use clap::{Args, Subcommand};
use conclave_proto::messages::RemovedMount;
use conclave_types::time::timestamp;

/// List and restore disabled Vault mounts
#[derive(Args, Debug)]
pub struct Mount {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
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
            Action::Removed { connection } => {
                let removed = connection.client()?.removed_mounts().await?;
                let rows: Vec<_> = removed.mounts.iter().map(row).collect();
                format.print(&removed, || {
                    table(
                        ["PATH", "TYPE", "ACCESSOR", "DISABLED", "RESTORABLE UNTIL"],
                        &rows,
                    )
                })
            }
            Action::Restore { mount, connection } => {
                let restored = connection.client()?.restore_mount(&mount).await?;
                format.print(&restored, || format!("{} is mounted again.", restored.path))
            }
        }
    }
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
