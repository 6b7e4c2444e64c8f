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
use conclave_vault::routes::{At, Field, Kind, RouteOptions, field};

pub(super) fn routes() -> Vec<(&'static str, At)> {
    const MEMBER: [Field; 1] = [field(
        "server_id",
        Kind::Text,
        "The member's node name or Raft ID.",
    )];
    vec![
        (
            "/sys/storage/raft/configuration",
            At::new("The members of the cluster.")
                .read(Operate, members::list)
                .only_in_root(),
        ),
        (
            "/sys/storage/raft/remove-peer",
            At::new("Removes a member.")
                .write(Operate, members::remove)
                .fields(&MEMBER)
                .only_in_root(),
        ),
        (
            "/sys/storage/raft/promote",
            At::new("Promotes a learner to a voter.")
                .write(Operate, members::promote)
                .fields(&MEMBER)
                .only_in_root(),
        ),
        (
            "/sys/storage/raft/demote",
            At::new("Not supported: a voter cannot be demoted.")
                .write(Operate, members::refuse_to_demote)
                .fields(&MEMBER)
                .only_in_root(),
        ),
        (
            JOIN,
            At::new("Not supported: the error explains how to add a node.")
                .write(Operate, join)
                .with_options(RouteOptions::LOGIN),
        ),
        (
            "/sys/storage/raft/autopilot/state",
            At::new("The health of the members, as the leader sees it.")
                .read(Operate, autopilot::state)
                .only_in_root(),
        ),
        (
            "/sys/storage/raft/autopilot/configuration",
            At::new("The health thresholds for members. They cannot be changed.")
                .read(Operate, autopilot::configuration)
                .write(Operate, autopilot::refuse)
                .only_in_root(),
        ),
        (
            "/sys/storage/raft/snapshot",
            At::new("Downloads a backup of the whole cluster, in Vault's snapshot format.")
                .read(Operate, snapshot::save)
                .write(Operate, snapshot::refuse)
                .with_options(RouteOptions::FILE_BODY)
                .only_in_root(),
        ),
        (
            "/sys/storage/raft/snapshot-force",
            At::new("Not supported: the error explains how to restore a backup.")
                .write(Operate, snapshot::refuse)
                .with_options(RouteOptions::FILE_BODY)
                .only_in_root(),
        ),
    ]
}
