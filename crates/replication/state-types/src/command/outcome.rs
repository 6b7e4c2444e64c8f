//! The outcomes of commands. A rejection (`StepRejection`) is an outcome, not a failure: it is part of the
//! replicated history, and every node computes the same one.

use crate::model::{
    Ciphertext, EndAction, LeaseId, NameHmac, NameKey, NumberRanges, SecretId, SecretSettings, ValueDigest,
    Version, VersionState,
};
use serde::{Deserialize, Serialize};

/// The outcome of a command.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Outcome {
    /// Every guard and step succeeded. One result each, guards first.
    Done(Vec<StepResult>),
    /// The step with this index (guards first) was rejected. Earlier guards stay in effect.
    Refused { step: u16, refusal: StepRejection },
}

impl Outcome {
    /// Size of the parts that can be large: ciphertexts and version metadata.
    pub fn large_bytes(&self) -> usize {
        match self {
            Self::Done(results) => results.iter().map(StepResult::large_bytes).sum(),
            Self::Refused { .. } => 0,
        }
    }
}

impl StepResult {
    /// Size of the parts that can be large: ciphertexts and version metadata.
    pub fn large_bytes(&self) -> usize {
        match self {
            Self::Disclosed(read) => {
                read.value.ciphertext.len()
                    + read.name.ciphertext.len()
                    + optional_bytes(read.metadata.as_ref())
            }
            Self::Secret(view) => {
                view.name.ciphertext.len()
                    + optional_bytes(view.metadata.as_ref())
                    + view.used.ranges().len() * RANGE_BYTES
                    + view.versions.iter().map(VersionView::large_bytes).sum::<usize>()
            }
            Self::Fetched(fetch_result) => {
                let value = fetch_result.value.as_ref();
                value.map_or(0, |value| value.sealed.ciphertext.len())
                    + fetch_result.name.ciphertext.len()
                    + optional_bytes(fetch_result.metadata.as_ref())
                    + fetch_result.version.large_bytes()
            }
            Self::Lease(view) => view.content.ciphertext.len(),
            Self::Done
            | Self::Recorded
            | Self::Version { .. }
            | Self::NotModified { .. }
            | Self::RaftId(_)
            | Self::Until { .. }
            | Self::Redeemed { .. } => 0,
        }
    }
}

/// Maximum encoded size of two 32-bit numbers.
const RANGE_BYTES: usize = 10;
/// Maximum encoded size of a [`VersionView`] without its metadata's ciphertext.
const VERSION_VIEW_BYTES: usize = 128;

fn optional_bytes(ciphertext: Option<&Ciphertext>) -> usize {
    ciphertext.map_or(0, |ciphertext| ciphertext.ciphertext.len())
}

/// The result of a successful step.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum StepResult {
    /// The step returns no data.
    Done,
    /// The step only wrote an audit entry.
    Recorded,
    /// A version was created, or one with that value already existed (`stored: false`).
    Version {
        secret: SecretId,
        version: Version,
        stored: bool,
        active: bool,
    },
    /// A value was read.
    Disclosed(Box<SecretRead>),
    /// The caller has the active version already.
    NotModified { version: Version },
    /// A secret's metadata.
    Secret(Box<SecretView>),
    /// A Raft ID was allocated.
    RaftId(u64),
    /// The metadata of a secret and a version, with the value if it is available.
    Fetched(Box<FetchResult>),
    /// A lease was granted or renewed, and expires at this state time (`None`: never).
    Until { ends_ms: Option<u64> },
    /// A lease was redeemed, and has this many uses left (`None`: unlimited).
    Redeemed { uses_left: Option<u32> },
    /// A lease was redeemed for its content. The view shows it after the use.
    Lease(Box<LeaseView>),
}

/// The result of a secret read, still encrypted.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SecretRead {
    /// The secret that it belongs to (part of the associated data).
    pub secret: SecretId,
    /// The secret's encrypted name. The API layer compares it with the requested name, so that an attacker
    /// without keys cannot point a name key to another secret's value.
    pub name: Ciphertext,
    /// The version's number.
    pub version: Version,
    /// Whether the version is active.
    pub active: bool,
    /// Creation time, in state time.
    pub made_ms: u64,
    /// Expiry, in state time.
    pub expires_ms: Option<u64>,
    /// Reads left after this one.
    pub disclosures_left: Option<u32>,
    /// The encrypted value.
    pub value: Ciphertext,
    /// The value's digest, to be checked after decryption.
    pub digest: ValueDigest,
    /// The version's encrypted metadata.
    pub metadata: Option<Ciphertext>,
    /// The secret's `sealed_revision` when the value was encrypted.
    pub sealed_revision: u64,
}

/// The result of a fetch: the metadata of a secret and of one version, and the value if it is available.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FetchResult {
    /// The secret's id.
    pub secret: SecretId,
    /// The encrypted name, to be checked like that of [`SecretRead`].
    pub name: Ciphertext,
    /// The secret's encrypted metadata.
    pub metadata: Option<Ciphertext>,
    /// The settings for the secret's versions.
    pub settings: SecretSettings,
    /// Creation time, in state time.
    pub made_ms: u64,
    /// Time of the last change, in state time.
    pub changed_ms: u64,
    /// The active version, even if it is deleted, expired or destroyed.
    pub active: Option<Version>,
    /// The highest version number that the secret ever used.
    pub highest: Option<Version>,
    /// Incremented by every change.
    pub revision: u64,
    /// Incremented by every write of a ciphertext.
    pub sealed_revision: u64,
    /// The version as it was found, except that it shows the reads left after this one.
    pub version: VersionView,
    /// The value, if it is available.
    pub value: Option<FetchedValue>,
}

/// A fetched value, still encrypted.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FetchedValue {
    /// The encrypted value.
    pub sealed: Ciphertext,
    /// The value's digest, to be checked after decryption.
    pub digest: ValueDigest,
    /// The secret's `sealed_revision` when the value was encrypted.
    pub sealed_revision: u64,
}

/// A lease, with its content.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LeaseView {
    /// The lease's ID.
    pub lease: LeaseId,
    /// The HMAC that identifies the lease's kind and scope.
    pub store: NameHmac,
    /// A secondary key, unique within `store`.
    pub handle: NameHmac,
    /// The parent lease.
    pub parent: Option<LeaseId>,
    /// Number of ancestors.
    pub depth: u8,
    /// Creation time, in state time.
    pub made_ms: u64,
    /// The API layer's applied index when it encrypted the first content.
    pub sealed_at_index: u64,
    /// Expiry, in state time; `None`: never.
    pub ends_ms: Option<u64>,
    /// The latest expiry that a renewal can set; `None`: unlimited.
    pub last_ms: Option<u64>,
    /// Uses left; `None`: unlimited.
    pub uses_left: Option<u32>,
    /// Incremented whenever the content is replaced.
    pub revision: u64,
    /// The encrypted content.
    pub content: Ciphertext,
    /// Whether the lease and all its ancestors are valid. An invalid lease stays stored for a while; treat it
    /// as absent.
    pub is_living: bool,
}

/// A secret's metadata.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SecretView {
    /// The secret's ID.
    pub secret: SecretId,
    /// The name key. `None` if the secret is soft-deleted. Also `None`, with no versions, in a repeated
    /// response for a secret that has since left its name key.
    pub place: Option<NameKey>,
    /// The encrypted name.
    pub name: Ciphertext,
    /// The encrypted metadata.
    pub metadata: Option<Ciphertext>,
    /// The settings for the secret's versions.
    pub settings: SecretSettings,
    /// Creation time, in state time.
    pub made_ms: u64,
    /// Time of the last change, in state time.
    pub changed_ms: u64,
    /// The active version.
    pub active: Option<Version>,
    /// Incremented by every change.
    pub revision: u64,
    /// Incremented by every write of a ciphertext.
    pub sealed_revision: u64,
    /// For a soft-deleted secret, the state time until which it can be restored.
    pub restorable_until_ms: Option<u64>,
    /// Every version number that the secret ever used.
    pub used: NumberRanges,
    /// The stored versions, in order. Destroyed ones may be missing.
    pub versions: Vec<VersionView>,
}

/// A version's metadata.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct VersionView {
    /// The version's number.
    pub version: Version,
    /// The state at the time of the response, including the effect of an expiry.
    pub state: VersionState,
    /// Creation time, in state time.
    pub made_ms: u64,
    /// Time of the last change, in state time.
    pub changed_ms: u64,
    /// Expiry, in state time.
    pub expires_ms: Option<u64>,
    /// Reads left; `None`: unlimited.
    pub disclosures_left: Option<u32>,
    /// What happens on expiry or after the last read.
    pub on_end: EndAction,
    /// The encrypted metadata.
    pub metadata: Option<Ciphertext>,
}

impl VersionView {
    /// Maximum encoded size.
    pub fn large_bytes(&self) -> usize {
        VERSION_VIEW_BYTES + optional_bytes(self.metadata.as_ref())
    }
}

/// Why the state machine rejected a step. It is the same on every node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
pub enum StepRejection {
    /// The secret does not exist.
    #[error("no such secret")]
    NotFound,
    /// No version matches the request.
    #[error("no such version")]
    VersionNotFound,
    /// The version exists, but is disabled, deleted, expired or used up.
    #[error("the version is not available")]
    NotAvailable { version: Version, state: VersionState },
    /// The name key is taken.
    #[error("the secret already exists")]
    AlreadyExists,
    /// The name key points to another secret; encrypt for that one and retry.
    #[error("the name refers to a different secret")]
    OtherSecret { secret: SecretId },
    /// The version number was already used under this name key.
    #[error("version {version} was already used")]
    NumberUsed { version: Version },
    /// The version numbers are exhausted.
    #[error("no version number is left")]
    NumbersExhausted,
    /// The change is not allowed on the active version.
    #[error("version {version} is active")]
    ActiveVersion { version: Version },
    /// The put did not name the latest version.
    #[error("check-and-set: the latest version is {latest}")]
    CheckAndSet { latest: u32 },
    /// The secret requires check-and-set and the put did not use it.
    #[error("check-and-set is required")]
    CheckAndSetRequired,
    /// A precondition does not hold.
    #[error("precondition {number} does not hold")]
    Precondition { number: u16 },
    /// The secret is protected.
    #[error("the secret is protected")]
    Protected,
    /// The move would make one version number refer to two values.
    #[error("the secret has version numbers that were already used under the destination name")]
    NumbersOverlap,
    /// The deletion can no longer be undone.
    #[error("the secret can no longer be restored")]
    NotRestorable,
    /// The audit log is at its size limit.
    #[error("the audit log is full")]
    AuditFull,
    /// The command cannot be decoded, is invalid or exceeds a limit.
    #[error("malformed command: {0}")]
    Malformed(String),
    /// The proposal is older than the retry window. It may have been applied before.
    #[error("the request is older than the retry window")]
    TooLate,
    /// The secret has the maximum number of versions with a value.
    #[error("the secret has the maximum of {limit} versions; destroy some, or limit how many are kept")]
    TooManyVersions { limit: u32 },
    /// The response would exceed the size limit of one command.
    #[error("the response would be too large; request less data at a time")]
    AnswerTooLarge,
    /// The lease or an ancestor is revoked, used up or expired, or does not exist. Not audited: the API layer
    /// authorizes the request again.
    #[error("lease {lease} is expired, revoked or used up")]
    LeaseEnded { lease: LeaseId },
    /// The data that the request was authorized with, or encrypted for, has changed. Not audited: the API
    /// layer reads, authorizes and encrypts again.
    #[error("the data that this request depends on has changed")]
    Changed,
    /// The proposal is a duplicate of a read that succeeded, but the same read would no longer return that
    /// version. Not audited. The read spent nothing, so the API layer sends it again, with a new audit stub:
    /// a repeated one would be flagged as forged. Since version 12.
    #[error("the secret changed before the response to a read was sent again")]
    ReadSuperseded,
}
