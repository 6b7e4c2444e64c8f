//! What is presented, and ends by itself: tokens, keys of APIs, single-use ids. Of what holders present only a keyed digest
//! is kept, by which it is looked up: how long that takes says nothing of it.
//!
//! | file          | idea                                                             |
//! |---------------|-------------------------------------------------------------------|
//! | `api_key`     | what is kept of the keys of APIs                                  |
//! | `anchor`      | what others hang on, and nobody holds                             |
//! | `kept`        | what each kind of lease declares about its content                |
//! | `content`     | what is sealed of a lease, and what has to agree with it          |
//! | `find`        | which lease somebody holds, or names by its handle                |
//! | `path_index`  | the index of leases by the path that issued them                  |
//! | `path_scan`   | finding the leases below a path prefix                            |
//! | `quota`       | a quota on one part of that index                                 |
//! | `change`      | granting, renewing, redeeming and revoking                        |
//! | `tailnet_rights` | what keys of Tailscale's API allow                             |
//! | `tailnet_key` | making, changing and deleting these                               |
//! | `key_trace`   | what is shown of them, also after their end                       |
//! | `key_holder`  | who presents one                                                  |
//! | `amend`       | what changes and is nobody's                                      |
//! | `redeem`      | taking out what a lease holds                                     |
//! | `within`      | what only the holder of a lease finds                             |
//! | `opened`      | what was opened lately, for the next request of its holder        |
//! | `objects`     | how objects are written in what is kept                           |
//! | `room`        | how many keys may live at once                                    |
//! | `random_text` | what is presented                                                 |
//! | `token`       | what is kept of the tokens of Vault's API                         |
//! | `waiting`     | who presents what this node does not know                         |
//!
//! A lease lives as the cluster judges it when a command of its holder is applied
//! ([`Precondition::Living`](conclave_cluster::command::Precondition::Living)), or as this node does after a read barrier.

mod amend;
mod anchor;
mod api_key;
mod change;
mod content;
mod find;
mod kept;
mod key_holder;
mod key_trace;
pub mod objects;
mod opened;
mod path_index;
mod path_scan;
mod quota;
mod random_text;
mod redeem;
mod room;
mod tailnet_key;
mod token;
mod waiting;
mod within;

pub use amend::Amended;
pub use anchor::Anchor;
pub use api_key::{
    Allowed, ApiKey, OauthClient, ProjectRights, Reminder, TailnetPrefix, UnusableDescription,
};
pub use change::{Granted, Names, NewLease};
pub use find::{By, Page};
pub use kept::Kept;
pub use key_holder::{AuthKey, KeyHolder, WhyPast};
pub use key_trace::KnownKey;
pub use path_index::{Indexed, Subgroup};
pub use path_scan::PathScan;
pub use quota::Quota;
pub use random_text::random_characters;
pub use tailnet_key::AccessToken;
pub use token::{Role, Token};
pub use within::Within;

use crate::operations::Operations;
use conclave_cluster::{model::LeaseId, node::Cluster};
use conclave_seal::{KeepsOpened, Sealer};
use opened::Opened;
use quota::Allowances;
use room::{Room, Shares};
use std::sync::Arc;
pub(crate) use waiting::Waiting;

/// The leases of a cluster.
pub struct Leases {
    cluster: Cluster,
    sealer: Arc<Sealer>,
    operations: Arc<Operations>,
    waiting: Waiting,
    /// So many keys of APIs live at once, and so many access tokens.
    keys_max: usize,
    room_for_keys: Room,
    room_for_traces: Room,
    room_for_tokens: Room,
    shares_of_tokens: Shares,
    allowances: Allowances,
    opened: Opened,
}

/// A lease that lives, opened.
#[derive(Clone)]
pub struct Lease<T> {
    /// Its id.
    pub id: LeaseId,
    /// By which it is found without what its holder presents.
    pub handle: Arc<str>,
    /// What it hangs on.
    pub parent: Option<LeaseId>,
    /// How many it hangs on.
    pub depth: u8,
    /// State time in milliseconds when it was granted.
    pub made_ms: u64,
    /// State time in milliseconds from which it is dead.
    pub ends_ms: Option<u64>,
    /// State time in milliseconds beyond which no renewal extends it. `None`: there is no such limit.
    pub last_ms: Option<u64>,
    /// Uses left, where they are counted.
    pub uses_left: Option<u32>,
    /// State time in milliseconds when all of this was so.
    pub seen_ms: u64,
    /// What its dialect says in it.
    pub content: Arc<T>,
}

impl Leases {
    /// Those of this node's cluster, among which `keys_max` keys of APIs live at once.
    pub fn new(cluster: Cluster, sealer: Arc<Sealer>, operations: Arc<Operations>, keys_max: usize) -> Self {
        Self {
            cluster,
            sealer,
            operations,
            waiting: Waiting::default(),
            keys_max,
            room_for_keys: Room::default(),
            room_for_traces: Room::default(),
            room_for_tokens: Room::default(),
            shares_of_tokens: Shares::default(),
            allowances: Allowances::default(),
            opened: Opened::default(),
        }
    }
}

impl KeepsOpened for Leases {
    fn forget_opened(&self) {
        self.opened.forget();
    }
}
