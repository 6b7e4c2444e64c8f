//! `sys/storage/raft`: the cluster's members, their health, and snapshots.
//!
//! | module | purpose |
//! |---|---|
//! | `members` | lists and changes the membership |
//! | `autopilot` | the members' health |
//! | `snapshot` | the routes that save and restore a snapshot |
//! | `archive` | Vault's snapshot format |

mod archive;
mod autopilot;
mod members;
mod snapshot;

pub(super) use members::{JOIN, join};

use conclave_cluster::model::Action::Operate;
use conclave_vault::routes::{Field, Kind, RouteOptions, RouteSpec, field};

pub(super) fn routes() -> Vec<(&'static str, RouteSpec)> {
    const MEMBER: [Field; 1] = [field(
        "server_id",
        Kind::Text,
        "The member's node name or Raft ID.",
    )];
    vec![
        (
            "/sys/storage/raft/configuration",
            RouteSpec::new("The members of the cluster.")
                .read(Operate, members::list)
                .only_in_root(),
        ),
        (
            "/sys/storage/raft/remove-peer",
            RouteSpec::new("Removes a member.")
                .write(Operate, members::remove)
                .fields(&MEMBER)
                .only_in_root(),
        ),
        (
            "/sys/storage/raft/promote",
            RouteSpec::new("Promotes a learner to a voter.")
                .write(Operate, members::promote)
                .fields(&MEMBER)
                .only_in_root(),
        ),
        (
            "/sys/storage/raft/demote",
            RouteSpec::new("Not supported: a voter cannot be demoted.")
                .write(Operate, members::reject_demote)
                .fields(&MEMBER)
                .only_in_root(),
        ),
        (
            JOIN,
            RouteSpec::new("Not supported: the error explains how to add a node.")
                .write(Operate, join)
                .with_options(RouteOptions::LOGIN),
        ),
        (
            "/sys/storage/raft/autopilot/state",
            RouteSpec::new("The health of the members, as the leader sees it.")
                .read(Operate, autopilot::state)
                .only_in_root(),
        ),
        (
            "/sys/storage/raft/autopilot/configuration",
            RouteSpec::new("The health thresholds for members. They cannot be changed.")
                .read(Operate, autopilot::configuration)
                .write(Operate, autopilot::reject_configuration_write)
                .only_in_root(),
        ),
        (
            "/sys/storage/raft/snapshot",
            RouteSpec::new("Downloads a backup of the whole cluster, in Vault's snapshot format.")
                .read(Operate, snapshot::save)
                .write(Operate, snapshot::reject_restore)
                .with_options(RouteOptions::FILE_BODY)
                .only_in_root(),
        ),
        (
            "/sys/storage/raft/snapshot-force",
            RouteSpec::new("Not supported: the error explains how to restore a backup.")
                .write(Operate, snapshot::reject_restore)
                .with_options(RouteOptions::FILE_BODY)
                .only_in_root(),
        ),
    ]
}
