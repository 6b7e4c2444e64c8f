//! The records that the state machine stores. Changing any type here changes the on-disk format.

mod audit_record;
mod identifiers;
mod lease;
mod number_ranges;
mod place_record;
mod sealed;
mod secret;
mod version;

pub use audit_record::{Action, AuditKey, AuditRecord, AuditStub, OutcomeKind};
pub use identifiers::{LeaseId, Place, ProposalId, SecretId, Token, ValueId, Version};
pub use lease::{LeaseRecord, LeaseState};
pub use number_ranges::NumberRanges;
pub use place_record::{PlaceRecord, Tombstone};
pub use sealed::{Sealed, ValueDigest};
pub use secret::{Deletion, SecretDescription, SecretRecord, SecretSettings};
pub use version::{EndAction, VersionRecord, VersionState};
