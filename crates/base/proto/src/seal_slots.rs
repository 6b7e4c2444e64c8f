//! The messages of the routes below `seal/slots`.
//!
//! | route | request | response |
//! |---|---|---|
//! | `GET seal/slots` | | [`SealSlots`] |
//! | `POST seal/slots/test` | | [`SealSlots`] |
//! | `POST seal/slots/test-keys` | [`TestUnsealKeys`] | [`UnsealKeysTest`] |
//! | `POST seal/slots/add` | [`AddSlot`] | [`SlotChange`] |
//! | `POST seal/slots/remove` | [`RemoveSlot`] | [`SlotChange`] |

use serde::{Deserialize, Serialize};
use zeroize::Zeroize;

/// The name and the kind of the slot that unseal keys open.
pub const SHARES_SLOT: &str = "shares";

/// The cluster's seal slots, and each member's latest check of them.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct SealSlots {
    /// The slots that open the keyring. Empty before the cluster is initialized.
    pub slots: Vec<SlotDescription>,
    /// Every member, in the order of their names.
    pub members: Vec<MemberSlots>,
    /// What an operator should fix, each as a sentence.
    pub warnings: Vec<String>,
    /// Whether a threshold of the current unseal keys was ever entered in this cluster. `None` if there are none, or the node
    /// cannot tell.
    pub unseal_keys_entered: Option<bool>,
}

/// One slot.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct SlotDescription {
    /// `file`, `shares`, or the name in the nodes' configuration.
    pub name: String,
    /// `file`, `shares`, `transit`, `awskms` or `command`.
    pub kind: String,
    /// Identifies the key without revealing it.
    pub key_id: String,
    /// The number of unseal keys, for the kind `shares`.
    pub shares: Option<u8>,
    /// How many of them open the slot.
    pub threshold: Option<u8>,
}

/// One member's latest check.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct MemberSlots {
    /// The node's name.
    pub name: String,
    /// The time of the check, in milliseconds since 1970. `None` if the member has not reported one, or did not respond to
    /// `seal/slots/test`.
    pub checked_ms: Option<u64>,
    /// One for each slot except `shares`, and for each key in the member's configuration that has no slot.
    pub checks: Vec<SlotCheck>,
}

/// The result of checking one slot on one member.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct SlotCheck {
    /// The slot's name.
    pub slot: String,
    pub state: SlotState,
    /// Why the key does not work.
    pub error: Option<String>,
}

/// Whether a member can open a slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum SlotState {
    /// The member opened it.
    Usable,
    /// The member has it configured, and could not open it.
    Failed,
    /// The member's configuration does not have it, as for the KMS of another region.
    NotConfigured,
    /// The member's configuration has it, but the keyring does not.
    NotAdded,
    /// A state that this build does not know.
    #[default]
    #[serde(other)]
    Unknown,
}

/// Adds a slot.
///
/// Adding `shares` takes two steps, so that a lost response cannot leave a slot whose keys no one has. A request with `shares` and
/// `threshold` returns new unseal keys and stores nothing. The slot is added once a threshold of them is sent back to the same node.
#[derive(Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct AddSlot {
    /// `file`, `shares`, or a name in the configuration of the node that receives the request.
    pub name: String,
    /// Unseal keys in hexadecimal or base64, if the cluster has any. The node collects them across requests for the same change.
    #[serde(default)]
    pub unseal_keys: Vec<String>,
    /// How many unseal keys to create.
    pub shares: Option<u8>,
    /// How many of them open the slot.
    pub threshold: Option<u8>,
    /// One public key for each new unseal key, in base64.
    #[serde(default)]
    pub pgp_keys: Vec<String>,
}

/// Removes a slot.
#[derive(Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RemoveSlot {
    pub name: String,
    /// As in [`AddSlot`].
    #[serde(default)]
    pub unseal_keys: Vec<String>,
}

/// Tests unseal keys without changing anything.
#[derive(Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct TestUnsealKeys {
    /// As in [`AddSlot`].
    #[serde(default)]
    pub unseal_keys: Vec<String>,
}

/// The result of a test in which every given unseal key is a current one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct UnsealKeysTest {
    /// Set if more unseal keys are needed. Otherwise they have decrypted the keyring.
    pub pending: Option<KeysEntered>,
}

/// The result of adding or removing a slot.
#[derive(Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct SlotChange {
    /// Set if nothing was changed yet, because more unseal keys are needed.
    pub pending: Option<KeysEntered>,
    /// The new unseal keys in base64, each encrypted if PGP keys were given.
    pub unseal_keys: Vec<String>,
    /// The slots after the request.
    pub seal: SealSlots,
}

/// How many unseal keys a change has, and how many it needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct KeysEntered {
    pub progress: u8,
    pub threshold: u8,
}

impl Drop for AddSlot {
    fn drop(&mut self) {
        self.unseal_keys.zeroize();
    }
}

impl Drop for RemoveSlot {
    fn drop(&mut self) {
        self.unseal_keys.zeroize();
    }
}

impl Drop for TestUnsealKeys {
    fn drop(&mut self) {
        self.unseal_keys.zeroize();
    }
}

impl Drop for SlotChange {
    fn drop(&mut self) {
        self.unseal_keys.zeroize();
    }
}
