//! The seal routes: init, seal, unseal, rekey, root token generation and key rotation.
//!
//! | module | purpose |
//! |---|---|
//! | `unseal` | initializes a cluster, and unseals and seals a node |
//! | `rekey` | replaces the seal key and its shares |
//! | `root_token` | generates a root token from a threshold of unseal keys |
//! | `data_keys` | the data key's status and rotation |
//! | `share_holder` | access without a token for holders of unseal keys |
//! | `share` | unseal keys in requests and responses |
//! | `pgp` | the PGP keys that shares and root tokens are encrypted for |
//!
//! The crate's `status` module routes the requests that a sealed node must serve.

mod data_keys;
mod pgp;
mod rekey;
mod root_token;
mod share;
mod share_holder;
mod unseal;

pub(super) use unseal::{INIT_FIELDS, UNSEAL_FIELDS, init_status, initialize, status, unseal};

use conclave_vault::routes::RouteSpec;

pub(super) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let mut paths = unseal::routes();
    paths.extend(rekey::routes());
    paths.extend(root_token::routes());
    paths.extend(data_keys::routes());
    paths
}
