//! The seal by shares: people hold parts of the seal key, and some of them together open a node.
//!
//! | file       | idea                                                              |
//! |------------|--------------------------------------------------------------------|
//! | `share`    | what one person holds                                              |
//! | `sharing`  | into how many shares a key is dealt, and how many give it          |
//! | `dealing`  | the same, and for whom                                             |
//! | `scheme`   | Shamir's scheme: from a key to shares, and back                    |
//! | `dealt`    | a key that was dealt, and by what its shares are known             |
//! | `lock`     | how it opens a stored keyring, and who wraps that anew without it  |
//! | `entering` | shares that come in one after another                              |
//! | `in_hand`  | what a node has of them at a time: to open it, to prove, to rekey  |
//! | `rekeying` | another key in place of the present one, step by step              |
//! | `source`   | that no file gives such a key                                      |
//! | `error`    | why a share does not count                                         |
//!
//! A node has the seal key only for the moment in which it opens the keyring.

mod dealing;
mod dealt;
mod entering;
mod error;
mod in_hand;
mod lock;
mod rekeying;
mod scheme;
mod share;
mod sharing;
mod source;

pub use dealing::Dealing;
pub(super) use dealt::{DealtKey, sharing_of};
pub use entering::Gathering;
pub use error::ShareError;
pub(super) use in_hand::InHand;
pub use in_hand::NewRootToken;
pub(super) use lock::ShareLock;
pub(super) use rekeying::{NewKey, Next, Rekey};
pub use rekeying::{NewRekey, Rekeyed, Rekeying, Replacing, Verified};
pub use share::Share;
pub use sharing::Sharing;
pub use source::HeldByPeople;
