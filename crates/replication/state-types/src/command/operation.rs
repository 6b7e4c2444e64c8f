//! Commands and their parts: steps, preconditions and operations (rule 2).
//!
//! A `NameKey` is a name key, and a `Ciphertext` is a ciphertext. "Since version N" refers to the state machine
//! version.

use crate::model::{
    AuditStub, Ciphertext, EndAction, LeaseId, NameHmac, NameKey, SecretId, SecretSettings, ValueDigest,
    Version,
};
use serde::{Deserialize, Serialize};

/// A request to the state machine: guards, then steps that apply atomically.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Command {
    /// Steps that take effect even if the rest is rejected; for example, a token's use is spent even if the
    /// read fails. The first rejected guard ends the command.
    pub guards: Vec<Step>,
    /// Steps that apply atomically.
    pub steps: Vec<Step>,
}

/// One operation with its preconditions and its audit entry.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Step {
    /// All must hold; otherwise the step is rejected with the first that fails.
    pub preconditions: Vec<Precondition>,
    /// The operation to execute.
    pub operation: Operation,
    /// The audit entry to write, whatever the outcome. A step without one (or with an empty ciphertext) is
    /// rejected, except for internal maintenance, re-encryption, unaudited leases, and steps on the keyring,
    /// the audit log's signatures and revoked certificates. The state machine audits the last of these
    /// itself.
    #[serde(with = "super::stub_encoding")]
    pub audit: Option<AuditStub>,
}

impl Command {
    /// Whether an audit stub has a list of identities, which needs state machine version 10.
    pub fn lists_identities(&self) -> bool {
        let steps = self.guards.iter().chain(&self.steps);
        let mut stubs = steps.filter_map(|step| step.audit.as_ref());
        stubs.any(|stub| stub.identities.is_some())
    }

    /// Removes those lists.
    pub fn remove_identities(&mut self) {
        let steps = self.guards.iter_mut().chain(&mut self.steps);
        for stub in steps.filter_map(|step| step.audit.as_mut()) {
            stub.identities = None;
        }
    }

    /// Whether this is an internal command: one maintenance step without guards, preconditions or an audit
    /// stub. Only the leader proposes these; they are rejected from other nodes.
    pub fn is_internal(&self) -> bool {
        let [step] = self.steps.as_slice() else {
            return false;
        };
        let is_internal = matches!(
            step.operation,
            Operation::AllocateRaftId
                | Operation::RaiseRules { .. }
                | Operation::SetAuditRetention(_)
                | Operation::SetAuditAge { .. }
                | Operation::Tick
                | Operation::KeepRoots
        );
        is_internal && self.guards.is_empty() && step.preconditions.is_empty() && step.audit.is_none()
    }
}

/// A condition that must hold before a step. It can refer to any record, including ones that the step does
/// not write.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Precondition {
    /// No secret has the name key.
    Absent { place: NameKey },
    /// A secret has the name key; it must be `secret`, if that is given.
    Present {
        place: NameKey,
        secret: Option<SecretId>,
    },
    /// The secret's revision is exactly this.
    AtRevision { secret: SecretId, revision: u64 },
    /// The revision of the secret's ciphertexts is exactly this.
    AtSealedRevision { secret: SecretId, sealed_revision: u64 },
    /// The version is available: enabled, unexpired and with reads left.
    Available { secret: SecretId, version: Version },
    /// The secret under the name key has this active version, even if that is deleted, expired or destroyed.
    /// `None`: there is no secret or no active version. It makes a put on that name key a check-and-set.
    /// Since version 7.
    ActiveIs {
        place: NameKey,
        version: Option<Version>,
    },
    /// The lease and all its ancestors are valid. Allowed only on a command's first guard or, without guards,
    /// its first step. Fails with [`super::StepRejection::LeaseEnded`], unaudited: the API layer authorizes the
    /// request again and audits its own denial. Since version 7, like the variants below.
    Living { lease: LeaseId },
    /// The record that the caller was authorized with still has this revision. Fails with
    /// [`super::StepRejection::Changed`], unaudited.
    Unchanged { secret: SecretId, revision: u64 },
    /// The name key still points to this secret, or to none, as it did when the API layer encrypted a later
    /// step's data. On a guard, it keeps a use from being spent in vain. Fails with
    /// [`super::StepRejection::Changed`], unaudited.
    StillThere {
        place: NameKey,
        secret: Option<SecretId>,
    },
    /// The store has no secret, and never had one with a version. Fails with [`super::StepRejection::Changed`],
    /// unaudited. Since version 15.
    StoreUnused { namespace: NameHmac, store: NameHmac },
}

/// Addresses a secret by name key or by ID.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum SecretRef {
    /// The secret that currently has the name key.
    At(NameKey),
    /// The secret with this ID, even if it is soft-deleted.
    Id(SecretId),
}

/// Selects a version of a secret.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum VersionRef {
    /// The version with this number.
    Number(Version),
    /// The active version.
    Active,
    /// The highest number that is not destroyed.
    Latest,
    /// The highest number that is available.
    LatestEnabled,
    /// The highest number that the secret ever used, with no fallback if that version is destroyed. Since
    /// version 7.
    Highest,
}

/// An operation of the state machine.
#[expect(
    clippy::large_enum_variant,
    reason = "the largest variant, a put, is also the most frequent, and is short-lived"
)]
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Operation {
    /// Creates a secret without a version. Rejected if the name key is taken.
    Create {
        place: NameKey,
        secret: SecretId,
        create: Create,
    },
    /// Adds a version.
    Put(Put),
    /// Makes an available version the active one.
    Activate { at: SecretRef, version: Version },
    /// Changes the state of versions. Idempotent unless `refuse_destroyed`.
    ChangeVersions {
        at: SecretRef,
        /// At most 4,096.
        versions: Vec<Version>,
        change: VersionChange,
        /// Reject with [`super::StepRejection::ActiveVersion`] if one of the versions is active.
        spare_active: bool,
        /// Reject with [`super::StepRejection::NotAvailable`] if one of the versions is already destroyed, even if
        /// the change is to destroy it.
        refuse_destroyed: bool,
    },
    /// Deletes a secret. `recoverable_ms: None` destroys every version and leaves only a tombstone. Otherwise
    /// the secret gives up its name key and can be restored for that long.
    Delete {
        at: SecretRef,
        recoverable_ms: Option<u64>,
    },
    /// Restores a soft-deleted secret under its former name key, which must be free.
    Restore { secret: SecretId, place: NameKey },
    /// Moves a secret to another name key and replaces its encrypted name.
    Move {
        at: SecretRef,
        to: NameKey,
        name: Ciphertext,
    },
    /// Replaces a secret's metadata and settings; `None` leaves one unchanged.
    Configure {
        at: SecretRef,
        metadata: Option<Ciphertext>,
        settings: Option<SecretSettings>,
    },
    /// Replaces a version's metadata and limits; an outer `None` leaves one unchanged.
    ConfigureVersion {
        at: SecretRef,
        version: Version,
        metadata: Option<Ciphertext>,
        lifetime_ms: Option<Option<u64>>,
        disclosures_left: Option<Option<u32>>,
        on_end: Option<EndAction>,
    },
    /// Reads a value: resolves the version, audits and counts the read, and returns the ciphertext.
    Disclose {
        at: SecretRef,
        which: VersionRef,
        /// If this version is active and available, return [`super::StepResult::NotModified`] instead, without an
        /// audit entry.
        unless_active_is: Option<Version>,
    },
    /// Audits a metadata read and returns the metadata.
    Look(MetadataRead),
    /// Audits a denial by the API layer. Changes nothing else.
    Refuse(AuditedDenial),
    /// Replaces a ciphertext with the same plaintext encrypted under another key.
    Reseal {
        secret: SecretId,
        part: CiphertextPart,
        replacement: Ciphertext,
    },
    /// Allocates the next Raft ID for a node's data directory. Must be alone in its command.
    AllocateRaftId,
    /// Raises the state machine version. The leader proposes it once every member supports it. Must be alone
    /// in its command.
    RaiseRules { version: u32 },
    /// Sets the audit log's size limit and what happens there. Always audited. Only a new cluster's leader
    /// may omit the stub, once.
    SetAuditRetention(AuditRetention),
    /// Only advances the state time, which drives expiry on an idle cluster.
    Tick,
    /// Saves the roots of the audit log's Merkle tree and map after this entry, for an audit checkpoint.
    /// Since version 3.
    KeepRoots,
    /// Sets how long audit entries are retained; `None` means until the size limit. Audited like
    /// [`Self::SetAuditRetention`]. Since version 4.
    SetAuditAge { keep_ms: Option<u64> },
    /// Marks the first `records` audit entries as archived. Since version 4.
    NoteArchived { records: u64 },
    /// Returns the metadata of a secret and of one version ([`super::StepResult::Fetched`]), and reads the value
    /// like [`Self::Disclose`] if it is available. Otherwise it is audited like a rejected read. Since
    /// version 7.
    Fetch { at: SecretRef, which: VersionRef },
    /// Sets a version's expiry, in state time. The version need not be available. After a put in the same
    /// command, [`VersionRef::Highest`] selects the new version. Since version 7.
    SetExpiry {
        at: SecretRef,
        which: VersionRef,
        expires_ms: u64,
    },
    /// Like [`Self::ChangeVersions`], but skips versions that do not exist or do not allow the change. If it
    /// skips all, it succeeds, and the audit entry shows that nothing changed. Since version 7.
    ChangeKnownVersions {
        at: SecretRef,
        /// At most 4,096.
        versions: Vec<Version>,
        change: VersionChange,
    },
    /// Replaces a value and its digest with those of the same plaintext. The digest must use a newer key.
    /// Since version 7.
    ResealValue {
        secret: SecretId,
        version: Version,
        replacement: Ciphertext,
        digest: ValueDigest,
    },
    /// Updates a portion of the outdated name keys in the Merkle map, so that [`Self::KeepRoots`] has few
    /// left. Since version 7.
    MapPlaces,
    /// Creates a lease. A lease operation's audit entry names the lease. Since version 7, like the variants
    /// below.
    Grant(Grant),
    /// Spends one use of a valid lease, if uses are limited; the last use ends it. Returns
    /// [`super::StepResult::Redeemed`], or with `disclose` [`super::StepResult::Lease`], which includes the content.
    Redeem { lease: LeaseId, disclose: bool },
    /// Sets a valid lease's TTL from the entry's time, capped by its maximum expiry. Returns
    /// [`super::StepResult::Until`].
    Renew { lease: LeaseId, lifetime_ms: u64 },
    /// Replaces a valid lease's content. Rejected with [`super::StepRejection::Changed`], unaudited, unless the
    /// content is at `at_revision`. Key rotation uses it without an audit entry.
    Refill {
        lease: LeaseId,
        content: Ciphertext,
        at_revision: u64,
    },
    /// Revokes a valid lease and its descendants. With `release`, its children become orphans instead. An
    /// invalid lease is not found.
    Revoke { lease: LeaseId, release: bool },
    /// Changes the [calendar](crate::model::Calendar), if it has had exactly `at_revision` changes. Since version 15.
    CorrectTime { at_revision: u64, change: TimeChange },
    /// Lets `prune-archived` prune once, up to the Raft entry with index `before`, and then wait for the next such step. With
    /// `None` it no longer waits. Since version 15.
    GatePruning { before: Option<u64> },
    /// Changes the [limits of history](crate::model::HistoryLimits); `None` leaves one unchanged. Since version 15.
    SetHistoryLimits {
        keep_ms: Option<u64>,
        limit_bytes: Option<u64>,
    },
}

/// A change of the cluster's time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum TimeChange {
    /// Adds a [correction](crate::model::TimeCorrection) with these fields.
    Correct { ahead_ms: i64, misdated_from_ms: u64 },
    /// Removes the last correction.
    Undo,
}

/// The target that an operation specifies, before any lookup. Its audit entry shows at least this, whatever
/// the outcome.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OperationTarget {
    /// The secret or mount.
    pub at: Option<SecretRef>,
    /// The version, if the operation names exactly one.
    pub version: Option<Version>,
    /// Number of attempts that the audit entry represents.
    pub attempts: u32,
}

impl Operation {
    /// The target that the operation specifies.
    pub fn target(&self) -> OperationTarget {
        let target_of = |secret_ref: SecretRef, version: Option<Version>| OperationTarget {
            at: Some(secret_ref),
            version,
            attempts: 1,
        };
        let no_target = OperationTarget {
            at: None,
            version: None,
            attempts: 1,
        };
        match self {
            Self::Create { place, .. } | Self::Look(MetadataRead::Store(place)) => {
                target_of(SecretRef::At(*place), None)
            }
            Self::Look(
                MetadataRead::KeyUses { place, version } | MetadataRead::RepeatedReads { place, version, .. },
            ) => target_of(SecretRef::At(*place), Some(*version)),
            Self::Put(put) => target_of(
                SecretRef::At(put.place),
                match put.number {
                    NumberChoice::Exactly(version) => Some(version),
                    NumberChoice::Next => None,
                },
            ),
            Self::Activate { at, version } | Self::ConfigureVersion { at, version, .. } => {
                target_of(*at, Some(*version))
            }
            // Only a single version is shown in plaintext; several are listed in the encrypted details.
            Self::ChangeVersions { at, versions, .. } | Self::ChangeKnownVersions { at, versions, .. } => {
                target_of(*at, versions.first().copied().filter(|_| versions.len() == 1))
            }
            Self::Delete { at, .. }
            | Self::Move { at, .. }
            | Self::Configure { at, .. }
            | Self::Look(MetadataRead::Secret(at)) => target_of(*at, None),
            Self::Restore { secret, .. } => target_of(SecretRef::Id(*secret), None),
            Self::Disclose { at, which, .. }
            | Self::Fetch { at, which }
            | Self::SetExpiry { at, which, .. } => target_of(
                *at,
                match which {
                    VersionRef::Number(version) => Some(*version),
                    VersionRef::Active
                    | VersionRef::Latest
                    | VersionRef::LatestEnabled
                    | VersionRef::Highest => None,
                },
            ),
            Self::Look(MetadataRead::Several { looks }) => OperationTarget {
                attempts: (*looks).max(1),
                ..no_target
            },
            Self::Refuse(denial) => OperationTarget {
                at: denial.place.map(SecretRef::At),
                version: denial.version,
                attempts: denial.attempts.max(1),
            },
            Self::Reseal { secret, part, .. } => target_of(
                SecretRef::Id(*secret),
                match part {
                    CiphertextPart::Value(version) | CiphertextPart::VersionMetadata(version) => {
                        Some(*version)
                    }
                    CiphertextPart::Name | CiphertextPart::Metadata => None,
                },
            ),
            Self::ResealValue { secret, version, .. } => target_of(SecretRef::Id(*secret), Some(*version)),
            Self::Look(MetadataRead::Other)
            | Self::AllocateRaftId
            | Self::RaiseRules { .. }
            | Self::SetAuditRetention(_)
            | Self::SetAuditAge { .. }
            | Self::CorrectTime { .. }
            | Self::NoteArchived { .. }
            | Self::Tick
            | Self::KeepRoots
            | Self::MapPlaces
            | Self::GatePruning { .. }
            | Self::SetHistoryLimits { .. }
            | Self::Grant(_)
            | Self::Redeem { .. }
            | Self::Renew { .. }
            | Self::Refill { .. }
            | Self::Revoke { .. } => no_target,
        }
    }

    /// The lease that the operation acts on.
    pub fn lease(&self) -> Option<LeaseId> {
        match self {
            Self::Grant(grant) => Some(grant.lease),
            Self::Redeem { lease, .. }
            | Self::Renew { lease, .. }
            | Self::Refill { lease, .. }
            | Self::Revoke { lease, .. } => Some(*lease),
            _ => None,
        }
    }

    /// Whether the operation can change the result of a poll. A read that uses up a version does not count:
    /// the staleness bound covers it, so that polls never wait for reads.
    pub fn changes_a_secret(&self) -> bool {
        match self {
            Self::Create { .. }
            | Self::Put(_)
            | Self::Activate { .. }
            | Self::ChangeVersions { .. }
            | Self::Delete { .. }
            | Self::Restore { .. }
            | Self::Move { .. }
            | Self::Configure { .. }
            | Self::ConfigureVersion { .. }
            | Self::SetExpiry { .. }
            | Self::ChangeKnownVersions { .. } => true,
            Self::Disclose { .. }
            | Self::Fetch { .. }
            | Self::Look(_)
            | Self::Refuse(_)
            | Self::Reseal { .. }
            | Self::ResealValue { .. }
            | Self::AllocateRaftId
            | Self::RaiseRules { .. }
            | Self::SetAuditRetention(_)
            | Self::Tick
            | Self::KeepRoots
            | Self::SetAuditAge { .. }
            | Self::CorrectTime { .. }
            | Self::NoteArchived { .. }
            | Self::MapPlaces
            | Self::GatePruning { .. }
            | Self::SetHistoryLimits { .. }
            | Self::Grant(_)
            | Self::Redeem { .. }
            | Self::Renew { .. }
            | Self::Refill { .. }
            | Self::Revoke { .. } => false,
        }
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `target`")]
    pub fn names(&self) -> OperationTarget {
        self.target()
    }
}

/// The initial data of a new secret.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Create {
    /// The encrypted name.
    pub name: Ciphertext,
    /// The encrypted metadata.
    pub metadata: Option<Ciphertext>,
    /// The settings for the secret's versions.
    pub settings: SecretSettings,
}

/// The arguments of [`Operation::Put`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Put {
    /// The secret's name key.
    pub place: NameKey,
    /// The secret that the value and digest are bound to. If the name key points to another, the put is
    /// rejected with [`super::StepRejection::OtherSecret`], unaudited, and the API layer re-encrypts for that
    /// secret and retries.
    pub secret: SecretId,
    /// Creates the secret if the name key is free. `None` if the API layer saw an existing secret; if that is
    /// gone, the put is rejected as not found, unaudited, and retried with this field set. To require that
    /// the secret exists, use a precondition.
    pub create: Option<Create>,
    /// How the version is numbered.
    pub number: NumberChoice,
    /// Whether the version becomes active.
    pub activation: Activation,
    /// What to do if the secret already has this value.
    pub same_value: SameValue,
    /// Reject unless this is the latest version's number (0: there is none). [`Precondition::ActiveIs`] also
    /// satisfies a secret that requires check-and-set.
    pub check_and_set: Option<u32>,
    /// The encrypted value.
    pub value: Ciphertext,
    /// The value's digest.
    pub digest: ValueDigest,
    /// The version's encrypted metadata.
    pub metadata: Option<Ciphertext>,
    /// TTL from the entry's time; `None`: the secret's default.
    pub lifetime_ms: Option<u64>,
    /// Maximum number of reads; `None`: the secret's default.
    pub disclosures: Option<u32>,
    /// What happens on expiry or after the last read; `None`: the secret's default.
    pub on_end: Option<EndAction>,
}

/// A new lease. It is valid until it expires, while it has uses left and while its parent is valid (rule 16).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Grant {
    /// The lease's ID, which must be unused.
    pub lease: LeaseId,
    /// The HMAC that identifies the lease's kind and scope.
    pub store: NameHmac,
    /// A secondary key, unique within `store`.
    pub handle: NameHmac,
    /// The parent lease, which must be valid. The depth is limited to 32.
    pub parent: Option<LeaseId>,
    /// TTL from the entry's time; `None`: it does not expire.
    pub lifetime_ms: Option<u64>,
    /// Maximum TTL from the entry's time, which caps renewals; `None`: unlimited.
    pub last_ms: Option<u64>,
    /// How often it can be redeemed (at least once); `None`: unlimited.
    pub uses: Option<u32>,
    /// The encrypted content. It repeats the plaintext fields, so that an attacker without keys cannot forge
    /// them.
    pub content: Ciphertext,
    /// The API layer's applied index when it encrypted the content. If that is before the retry window, the
    /// command is rejected with [`super::StepRejection::Changed`], unaudited and before any guard: it may be a late
    /// duplicate for a lease that was since revoked.
    pub sealed_at_index: u64,
}

/// How a put numbers its version.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum NumberChoice {
    /// One above the highest number ever used under the name key.
    Next,
    /// Exactly this number. Rejected with [`super::StepRejection::NumberUsed`] if it was ever used under the name
    /// key.
    Exactly(Version),
}

/// Whether a put activates its version.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Activation {
    /// Activate it.
    Always,
    /// Activate it only if the secret has no active version. Since version 7, a deleted, expired or used-up
    /// one counts as none.
    WhenNoneActive,
    /// Leave it staged.
    Never,
}

/// What a put does when its value is already stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum SameValue {
    /// Stores a new version anyway.
    Store,
    /// Stores nothing, and returns the active version if it has the value, otherwise the latest if that has
    /// it. Since version 7, that version is activated if a new one would be.
    KeepActiveOrLatest,
}

/// A change of versions' states.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum VersionChange {
    /// Enables a disabled or deleted version. Since version 7, an expired or used-up version first needs a
    /// new TTL or read limit, in an earlier step.
    Enable,
    /// Disables an enabled version.
    Disable,
    /// Soft-deletes a version, recoverable for this long from the entry's time (`None`: indefinitely).
    Delete { recoverable_ms: Option<u64> },
    /// Returns a deleted version to enabled or, since version 7, to disabled if it was disabled before.
    /// Treats an expired or used-up version as [`Self::Enable`] does.
    Undelete,
    /// Destroys a version in any state.
    Destroy,
    /// Like [`Self::Undelete`], but sets a new TTL from the entry's time (`None`: no expiry). So it also
    /// reverses a past expiry or replaces a future one. If the new expiry would only disable the version, it
    /// deletes it instead. Since version 7.
    UndeleteFor { lifetime_ms: Option<u64> },
}

/// The target of an audited metadata read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum MetadataRead {
    /// One secret. Returns [`super::StepResult::Secret`].
    Secret(SecretRef),
    /// A mount's listing, which the API layer builds after it has applied this entry. The name key's name is
    /// [`crate::model::NameHmac::NONE`]. Returns [`super::StepResult::Recorded`].
    Store(NameKey),
    /// Any other audited request: the audit log, the status, or an operator action.
    Other,
    /// `looks` requests (at least 1) like [`Self::Other`] that share one audit entry.
    Several { looks: u32 },
    /// Uses of a key's version that a node has served and counted. It reads nothing, so it succeeds even if the key is gone.
    /// Returns [`super::StepResult::Recorded`]. Since version 14.
    KeyUses { place: NameKey, version: Version },
    /// Like [`Self::KeyUses`], for reads of a secret's version. `secret` had this name key when it was read. Since version 14.
    RepeatedReads {
        place: NameKey,
        secret: SecretId,
        version: Version,
    },
}

/// A denial by the API layer, to be audited.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AuditedDenial {
    /// The requested name key, if known.
    pub place: Option<NameKey>,
    /// The requested version, if any.
    pub version: Option<Version>,
    /// Number of attempts that the audit entry represents (at least 1).
    pub attempts: u32,
}

/// Selects one of a secret's ciphertexts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum CiphertextPart {
    /// The secret's name.
    Name,
    /// The secret's metadata.
    Metadata,
    /// A version's value.
    Value(Version),
    /// A version's metadata.
    VersionMetadata(Version),
}

/// The audit log's size limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AuditRetention {
    /// Maximum size of all audit entries, including their keys.
    pub limit_bytes: u64,
    /// What happens at the limit.
    pub at_limit: AuditLimitAction,
}

/// What happens when the audit log reaches its size limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum AuditLimitAction {
    /// The oldest entries are pruned, and a gap entry is written.
    #[default]
    PruneOldest,
    /// Secret reads are rejected until the limit is raised.
    RefuseDisclosures,
    /// Only archived entries are pruned, whether by size or by age. Secret reads are rejected if that frees
    /// no space. Since version 4.
    PruneArchived,
}
