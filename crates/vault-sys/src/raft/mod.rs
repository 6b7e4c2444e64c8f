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
    const MEMBER: [Field; 1] = [field("server_id", Kind::Text, "Which one: its name, or its id.")];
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
            At::new("Lets a member vote.")
                .write(Operate, members::promote)
                .fields(&MEMBER)
                .only_in_root(),
        ),
        (
            "/sys/storage/raft/demote",
            At::new("Nothing: a member that votes goes on to.")
                .write(Operate, members::refuse_to_demote)
                .fields(&MEMBER)
                .only_in_root(),
        ),
        (
            JOIN,
            At::new("Nothing: it says how a node joins.")
                .write(Operate, join)
                .with_options(RouteOptions::LOGIN),
        ),
        (
            "/sys/storage/raft/autopilot/state",
            At::new("How the members stand, as the leader knows them.")
                .read(Operate, autopilot::state)
                .only_in_root(),
        ),
        (
            "/sys/storage/raft/autopilot/configuration",
            At::new("By what a member is told to be healthy. It cannot be changed.")
                .read(Operate, autopilot::configuration)
                .write(Operate, autopilot::refuse)
                .only_in_root(),
        ),
        (
            "/sys/storage/raft/snapshot",
            At::new("A backup of the whole cluster, in the archive that Vault's clients save.")
                .read(Operate, snapshot::save)
                .write(Operate, snapshot::refuse)
                .with_options(RouteOptions::FILE_BODY)
                .only_in_root(),
        ),
        (
            "/sys/storage/raft/snapshot-force",
            At::new("Nothing: it says how a backup is restored.")
                .write(Operate, snapshot::refuse)
                .with_options(RouteOptions::FILE_BODY)
                .only_in_root(),
        ),
    ]
}
