//! The Shamir seal: the seal key is split into shares (unseal keys), and a threshold of them unseals a node.
//!
//! | module | purpose |
//! |---|---|
//! | `share` | one unseal key |
//! | `parameters` | the number of shares and the threshold |
//! | `split_request` | a request to generate and split a key, with PGP recipients |
//! | `scheme` | Shamir's secret sharing: split and combine |
//! | `key_info` | a seal key's ID and share digests |
//! | `lock` | how the seal key wraps the keyring |
//! | `collector` | collects submitted shares up to the threshold |
//! | `attempts` | a node's unseal, root token, rekey and slot approval attempts |
//! | `rekeying` | the stages of a rekey |
//! | `source` | the seal source, which has no key |
//! | `error` | the error type |
//!
//! A node has the seal key only while it decrypts the keyring.

mod attempts;
mod collector;
mod error;
mod key_info;
mod lock;
mod parameters;
mod rekeying;
mod scheme;
mod share;
mod source;
mod split_request;

pub use attempts::RootTokenRequest;
pub(super) use attempts::{Approval, ShareAttempts};
pub use collector::ShareProgress;
pub use error::ShareError;
pub(super) use key_info::{ShamirKeyInfo, parameters_from_id};
pub(super) use lock::ShareLock;
pub use parameters::ShamirParameters;
pub(super) use rekeying::{NewKey, Rekey, RekeyStep};
pub use rekeying::{RekeyMode, RekeyRequest, RekeyResult, RekeyStatus, VerificationResult};
pub use share::Share;
pub use source::ShamirSealSource;
pub use split_request::SplitRequest;
