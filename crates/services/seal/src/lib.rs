//! The keyring, encryption of stored data, unsealing and key rotation.
//!
//! The seal key (a key file, Shamir shares, or any of several slots) wraps the key that encrypts the keyring.
//! The keyring is stored in the cluster and contains the data keys, the token key and the digest keys. A node
//! without the seal key is sealed: it votes and replicates, but serves no secrets.
//!
//! In function and type names, `seal` and `open` usually mean encrypt and decrypt, as in AEAD libraries.
//!
//! May depend on `conclave-cluster`, `conclave-jobs`, `conclave-pgp`, `conclave-types` and the crates below them.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod attempt;
mod cache_eviction;
mod cipher;
mod delivery;
mod error;
mod first_keyring;
#[cfg(test)]
mod fuzz;
mod key;
mod key_file;
mod key_files;
mod keyring;
mod keyring_lock;
mod loaded_keyring;
mod offline;
mod provider;
mod reason;
mod reencrypt;
mod reencrypt_leases;
mod reencrypt_pass;
mod rotation;
mod sealer;
mod shamir_operations;
mod shares;
mod slots;
mod stored_keyring;
mod unseal;
mod unseal_loop;
mod wrapping;
mod xchacha;

#[cfg(test)]
mod golden;

pub use cache_eviction::PlaintextCache;
pub use cipher::{Binding, Kind};
pub use conclave_pgp::{PgpKey, PgpKeyError, PgpMessage};
pub use delivery::Delivery;
pub use error::SealError;
pub use key::{Key, mac_once};
pub use key_file::{KeyFile, KeyFileError};
pub use key_files::KeyFiles;
pub use keyring::{DecryptError, Keyring};
pub use offline::{EncryptedKeyring, NoSlotOpens, describe_seal, describe_seal_key};
pub use provider::{ConfiguredSlot, ProviderError, SealProvider, SealSource, SlotKind};
pub use reason::SealedReason;
pub use sealer::{ReencryptionProgress, SealOptions, SealStatus, Sealer};
pub use shamir_operations::ShamirSealState;
pub use shares::{
    RekeyMode, RekeyRequest, RekeyResult, RekeyStatus, RootTokenRequest, ShamirParameters, ShamirSealSource,
    Share, ShareError, ShareProgress, SplitRequest, VerificationResult,
};
pub use slots::{
    BackupSlotCheck, CheckOutcome, MemberChecks, NodeSealSource, SLOTS_MAX, Slot, SlotCheck, SlotOptions,
    SlotOverview, is_valid_slot_name, try_configured_key,
};
pub use stored_keyring::{SYSTEM_NAMESPACE, seal_key_id_of, seal_slot_keys_of, seal_slots_of};
