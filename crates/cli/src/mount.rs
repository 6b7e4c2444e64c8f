//! `conclave mount`: what was mounted in Vault's API and taken away.

use super::{
    Failure,
    connection::Connection,
    output::{Format, table},
};
use clap::{Args, Subcommand};
use conclave_proto::messages::RemovedMount;
use conclave_types::time::timestamp;

/// Brings back what was mounted in Vault's API and disabled.
#[derive(Args, Debug)]
pub struct Mount {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Lists the disabled mounts that can be restored, the latest first. Needs `operate`.
    Removed {
        #[command(flatten)]
        connection: Connection,
    },
    /// Puts a disabled mount back where it lay, with all that it stored. Who had logged in there has to log in again. Needs
    /// `operate`.
    Restore {
        /// Its path from the root namespace, or its accessor.
        mount: String,
        #[command(flatten)]
        connection: Connection,
    },
}

impl Mount {
    pub async fn run(self, format: Format) -> Result<(), Failure> {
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
