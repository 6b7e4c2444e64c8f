//! The seal: opening and closing a node by shares of its key, and changing these and the keys behind them.
//!
//! | file         | idea                                                             |
//! |--------------|-------------------------------------------------------------------|
//! | `opening`    | a cluster's first keys; opening and closing a node               |
//! | `rekey`      | another seal key, dealt anew                                     |
//! | `root_token` | a root token for people who have enough shares                   |
//! | `data_keys`  | the keys that secrets are sealed with                            |
//! | `holder`     | who takes part: whoever has a share needs no token               |
//! | `share`      | shares as requests and answers have them                         |
//! | `pgp`        | for whom they are encrypted                                      |
//!
//! `standing`, beside this folder, answers what a sealed node is asked too.

mod data_keys;
mod holder;
mod opening;
mod pgp;
mod rekey;
mod root_token;
mod share;

pub(super) use opening::{INIT_FIELDS, UNSEAL_FIELDS, init_status, initialise, status, unseal};

use conclave_vault::routes::At;

/// Its paths.
pub(super) fn routes() -> Vec<(&'static str, At)> {
    let mut paths = opening::routes();
    paths.extend(rekey::routes());
    paths.extend(root_token::routes());
    paths.extend(data_keys::routes());
    paths
}
