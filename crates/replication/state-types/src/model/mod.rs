//! The records that the state machine stores. Changing any type here changes the on-disk format.

mod audit_record;
mod calendar;
mod ciphertext;
mod history;
mod identifiers;
mod lease;
mod name_key_record;
mod number_ranges;
mod secret;
mod version;

pub use audit_record::{Action, AuditKey, AuditRecord, AuditStub, OutcomeKind};
pub use calendar::{Calendar, CalendarChange, TimeCorrection};
pub use ciphertext::{Ciphertext, ValueDigest};
pub use conclave_audit_retention::TIME_ERROR_MAX_MS;
pub use history::{HistoryLimits, HistoryNote, HistoryRecord, HistoryTag, SecretChange, SecretChangeKind};
pub use identifiers::{LeaseId, NameHmac, NameKey, ProposalId, SecretId, ValueId, Version};
pub use lease::{LeaseRecord, LeaseState};
pub use name_key_record::{NameKeyRecord, Tombstone};
pub use number_ranges::NumberRanges;
pub use secret::{Deletion, SecretDescription, SecretRecord, SecretSettings};
pub use version::{EndAction, VersionRecord, VersionState};

// The released names of renamed items.
#[doc(hidden)]
pub use self::{Ciphertext as Sealed, NameHmac as Token, NameKey as Place, NameKeyRecord as PlaceRecord};
