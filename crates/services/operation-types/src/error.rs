//! The error type of all operations. Each API maps its classes to status codes, and names only the variants that it
//! treats differently from their class. No error contains a secret's name or value.

use conclave_catalog::{
    index::IndexError,
    metadata::MetadataError,
    registry::{CorruptRecordError, RegistryError},
};
use conclave_cluster::{command::StepRejection, model::VersionState, node::ProposeError};
use conclave_identity::AuthzError;
use conclave_seal::SealedReason;
use conclave_types::reason::Reason;
use conclave_usage::UsageError;
use std::time::Duration;

/// Why an operation failed, or why its outcome is unknown.
#[derive(Debug, Clone, thiserror::Error)]
pub enum OperationError {
    /// No such secret.
    #[error("no such secret")]
    NotFound,
    /// The secret has no such version, or no active one.
    #[error("no such version")]
    VersionNotFound,
    /// The version exists, but is disabled, deleted, expired or used up.
    #[error("the version is not available")]
    NotAvailable,
    /// The caller lacks a permission.
    #[error("access denied")]
    Denied,
    /// The request is invalid. The message says why.
    #[error("{0}")]
    Invalid(String),
    /// Like [`Self::Invalid`], with a reason that clients act on.
    #[error("{1}")]
    Rejected(Reason, String),
    /// The value has more bytes than the configured limit.
    #[error("the value has {size_bytes} bytes; at most {limit_bytes} are allowed")]
    TooLarge { size_bytes: usize, limit_bytes: usize },
    /// The active version cannot be deleted on its own.
    #[error("the active version cannot be deleted")]
    ActiveVersion,
    /// The version number has been used before.
    #[error("the version's number was already used")]
    VersionUsed,
    /// No number is left above the highest.
    #[error("no version number is left")]
    NumbersExhausted,
    /// Check-and-set failed: the active version is not the one that the caller named.
    #[error("check-and-set: another version is active")]
    CheckAndSet,
    /// The secret or its mount requires check-and-set for every write.
    #[error("check-and-set is required: the write must name the active version")]
    CheckAndSetRequired,
    /// The metadata exceeds its size limit.
    #[error("the metadata has {size_bytes} bytes; at most {limit_bytes} are allowed")]
    MetadataTooLarge { size_bytes: usize, limit_bytes: usize },
    /// Some node still runs an older version of Conclave.
    #[error("the cluster can do this once every node runs this version")]
    NeedsUpgrade,
    /// A condition that the request named does not hold.
    #[error("{0}")]
    PreconditionFailed(String),
    /// The caller's permissions kept changing, so the request could not be authorized in time.
    #[error("the caller's permissions are being changed; try again")]
    JudgedAnew,
    /// The secret is protected.
    #[error("the secret is protected")]
    Protected,
    /// The thing to create already exists.
    #[error("it already exists")]
    AlreadyExists,
    /// The destination name already had versions with some of the same numbers. A client that polls it would
    /// mistake one value for another.
    #[error("another secret already used the same version numbers under that name")]
    NumbersOverlap,
    /// The secret is soft-deleted and can be restored.
    #[error("the secret is deleted; it can still be restored")]
    Deleted,
    /// The secret to restore is not deleted.
    #[error("the secret is not deleted")]
    NotDeleted,
    /// The secret's recovery period is over.
    #[error("the secret can no longer be restored")]
    NotRestorable,
    /// A concurrent request changed the secret.
    #[error("the secret is being changed concurrently; try again")]
    Changing,
    /// Secret reads are rejected while the audit log is at its limit.
    #[error(
        "the audit log is full; `conclave audit limit` raises its limit, and `conclave status` shows the cause"
    )]
    AuditFull,
    /// This node is sealed.
    #[error("the node is sealed: {reason}; ask an unsealed node")]
    Sealed { reason: SealedReason },
    /// No leader was found in time; nothing was done.
    #[error("no majority of nodes answers; nothing was done")]
    NoMajority,
    /// No quorum responded in time. The command may or may not have been applied.
    #[error("no majority of nodes answered in time; the outcome is unknown")]
    OutcomeUnknown,
    /// The leader's disk, or those of most voters, are below their reserve.
    #[error("no space is left on the leader's disk, or on those of most voters")]
    NoSpace,
    /// Too many requests are waiting.
    #[error("too many requests are waiting")]
    Overloaded,
    /// The caller is over its rate or concurrency limit.
    #[error("too many requests from this caller; try again in {} s", retry_after.as_secs().max(1))]
    RateLimited { retry_after: Duration },
    /// The caller is over its daily limit of audit entries.
    #[error(
        "this caller is over its daily limit of audit entries on this node \
         (limits.audit_records_per_day_per_principal); try again in {} s",
        retry_after.as_secs().max(1)
    )]
    TooManyRecords { retry_after: Duration },
    /// The node is stopping.
    #[error("the node is stopping")]
    Stopping,
    /// An audit file of this node is corrupt or missing. The node repairs it or halts, and other nodes can serve.
    #[error("an audit file of this node is corrupt; try another node, or try again")]
    CorruptAuditFile,
    /// Local corruption, or data that the keyring cannot decrypt. The message names no secret.
    #[error("damaged: {0}")]
    Damaged(String),
}

/// The kinds of [`OperationError`] that call for different responses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorClass<'a> {
    /// The secret or version does not exist, or cannot be read.
    NotFound,
    /// The caller lacks a permission.
    Denied,
    /// The request is invalid, whatever the state.
    Invalid,
    /// The state does not allow the request.
    Conflict,
    /// A concurrent change or a rolling upgrade is in the way. The node is healthy, and a retry can succeed.
    Transient,
    /// This node or the cluster cannot serve the request now.
    Outage,
    /// The caller is over one of its limits.
    RateLimited { retry_after: Duration },
    /// Corrupt data or a bug. The reason is for the node's log, not for the caller.
    Internal { reason: &'a str },
}

impl OperationError {
    /// The class by which an API chooses its response.
    pub fn class(&self) -> ErrorClass<'_> {
        match self {
            Self::NotFound | Self::VersionNotFound | Self::NotAvailable => ErrorClass::NotFound,
            Self::Denied => ErrorClass::Denied,
            Self::Invalid(_) | Self::Rejected(..) | Self::TooLarge { .. } | Self::MetadataTooLarge { .. } => {
                ErrorClass::Invalid
            }
            Self::ActiveVersion
            | Self::VersionUsed
            | Self::NumbersExhausted
            | Self::CheckAndSet
            | Self::CheckAndSetRequired
            | Self::PreconditionFailed(_)
            | Self::Protected
            | Self::AlreadyExists
            | Self::NumbersOverlap
            | Self::Deleted
            | Self::NotDeleted
            | Self::NotRestorable => ErrorClass::Conflict,
            Self::JudgedAnew | Self::Changing | Self::NeedsUpgrade => ErrorClass::Transient,
            Self::Sealed { .. }
            | Self::NoMajority
            | Self::OutcomeUnknown
            | Self::NoSpace
            | Self::Overloaded
            | Self::Stopping
            | Self::AuditFull
            | Self::CorruptAuditFile => ErrorClass::Outage,
            Self::RateLimited { retry_after } | Self::TooManyRecords { retry_after } => {
                ErrorClass::RateLimited {
                    retry_after: *retry_after,
                }
            }
            Self::Damaged(reason) => ErrorClass::Internal { reason },
        }
    }
}

impl From<ProposeError> for OperationError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::OutcomeUnknown => Self::OutcomeUnknown,
            ProposeError::NoLeader => Self::NoMajority,
            ProposeError::Overloaded => Self::Overloaded,
            ProposeError::NoSpace => Self::NoSpace,
            ProposeError::TooLarge {
                size_bytes,
                limit_bytes,
            } => Self::TooLarge {
                size_bytes,
                limit_bytes,
            },
            ProposeError::Stopping => Self::Stopping,
        }
    }
}

impl From<StepRejection> for OperationError {
    fn from(rejection: StepRejection) -> Self {
        match rejection {
            // A lease that has ended is reported as missing.
            StepRejection::NotFound | StepRejection::LeaseEnded { .. } => Self::NotFound,
            StepRejection::VersionNotFound => Self::VersionNotFound,
            // A destroyed version never comes back, so it is reported as missing.
            StepRejection::NotAvailable {
                state: VersionState::Destroyed,
                ..
            } => Self::VersionNotFound,
            StepRejection::NotAvailable { .. } => Self::NotAvailable,
            StepRejection::NumberUsed { .. } => Self::VersionUsed,
            StepRejection::NumbersExhausted => Self::NumbersExhausted,
            StepRejection::ActiveVersion { .. } => Self::ActiveVersion,
            StepRejection::Protected => Self::Protected,
            StepRejection::CheckAndSet { .. } => Self::CheckAndSet,
            StepRejection::CheckAndSetRequired => Self::CheckAndSetRequired,
            StepRejection::AuditFull => Self::AuditFull,
            StepRejection::TooLate | StepRejection::ReadSuperseded => Self::OutcomeUnknown,
            StepRejection::TooManyVersions { .. } | StepRejection::AnswerTooLarge => {
                Self::Invalid(rejection.to_string())
            }
            StepRejection::Malformed(reason) => Self::Damaged(format!(
                "the state machine rejected a malformed command: {reason}"
            )),
            StepRejection::AlreadyExists => Self::AlreadyExists,
            StepRejection::NumbersOverlap => Self::NumbersOverlap,
            StepRejection::NotRestorable => Self::NotRestorable,
            StepRejection::OtherSecret { .. } | StepRejection::Precondition { .. } => {
                Self::PreconditionFailed(rejection.to_string())
            }
            StepRejection::Changed => Self::JudgedAnew,
        }
    }
}

impl From<SealedReason> for OperationError {
    fn from(reason: SealedReason) -> Self {
        Self::Sealed { reason }
    }
}

impl From<std::io::Error> for OperationError {
    fn from(error: std::io::Error) -> Self {
        if conclave_cluster::audit::is_corrupt_file_error(&error) {
            return Self::CorruptAuditFile;
        }
        Self::Damaged(error.to_string())
    }
}

impl From<IndexError> for OperationError {
    fn from(error: IndexError) -> Self {
        match error {
            IndexError::Sealed(reason) => reason.into(),
            IndexError::State(error) => error.into(),
        }
    }
}

impl From<UsageError> for OperationError {
    fn from(error: UsageError) -> Self {
        match error {
            UsageError::Sealed(reason) => reason.into(),
            UsageError::Cluster(error) => error.into(),
            UsageError::Storage(error) => error.into(),
            UsageError::Conflict => Self::Overloaded,
            UsageError::NewerFormat => Self::NeedsUpgrade,
        }
    }
}

impl From<AuthzError> for OperationError {
    fn from(error: AuthzError) -> Self {
        match error {
            AuthzError::Sealed(reason) => reason.into(),
            AuthzError::Propose(error) => error.into(),
            AuthzError::Changed => Self::JudgedAnew,
            AuthzError::Damaged(message) => Self::Damaged(message),
        }
    }
}

/// Converts an operation's error during authorization.
impl From<OperationError> for AuthzError {
    fn from(error: OperationError) -> Self {
        match error {
            OperationError::Sealed { reason } => reason.into(),
            OperationError::Damaged(message) => Self::Damaged(message),
            OperationError::JudgedAnew => Self::Changed,
            _ => ProposeError::NoLeader.into(),
        }
    }
}

impl From<RegistryError> for OperationError {
    fn from(error: RegistryError) -> Self {
        match error {
            RegistryError::Sealed(reason) => reason.into(),
            RegistryError::State(error) => error.into(),
            RegistryError::Damaged(error) => error.into(),
            RegistryError::Late => Self::Overloaded,
            RegistryError::TooMany => Self::Invalid(error.to_string()),
        }
    }
}

impl From<CorruptRecordError> for OperationError {
    fn from(error: CorruptRecordError) -> Self {
        Self::Damaged(error.to_string())
    }
}

impl From<MetadataError> for OperationError {
    fn from(error: MetadataError) -> Self {
        match error {
            MetadataError::TooLarge {
                size_bytes,
                limit_bytes,
            } => Self::MetadataTooLarge {
                size_bytes,
                limit_bytes,
            },
            MetadataError::Malformed | MetadataError::Later(_) => Self::Damaged(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A variant that changes its class changes its response in every API.
    #[test]
    fn variants_keep_their_classes() {
        let retry_after = Duration::from_secs(7);
        for (class, errors) in [
            (
                ErrorClass::NotFound,
                vec![
                    OperationError::NotFound,
                    OperationError::VersionNotFound,
                    OperationError::NotAvailable,
                ],
            ),
            (ErrorClass::Denied, vec![OperationError::Denied]),
            (
                ErrorClass::Invalid,
                vec![
                    OperationError::Invalid(String::new()),
                    OperationError::TooLarge {
                        size_bytes: 2,
                        limit_bytes: 1,
                    },
                    OperationError::MetadataTooLarge {
                        size_bytes: 2,
                        limit_bytes: 1,
                    },
                ],
            ),
            (
                ErrorClass::Conflict,
                vec![
                    OperationError::ActiveVersion,
                    OperationError::VersionUsed,
                    OperationError::NumbersExhausted,
                    OperationError::CheckAndSet,
                    OperationError::CheckAndSetRequired,
                    OperationError::PreconditionFailed(String::new()),
                    OperationError::Protected,
                    OperationError::AlreadyExists,
                    OperationError::NumbersOverlap,
                    OperationError::Deleted,
                    OperationError::NotDeleted,
                    OperationError::NotRestorable,
                ],
            ),
            (
                ErrorClass::Transient,
                vec![
                    OperationError::JudgedAnew,
                    OperationError::Changing,
                    OperationError::NeedsUpgrade,
                ],
            ),
            (
                ErrorClass::Outage,
                vec![
                    OperationError::Sealed {
                        reason: SealedReason::Starting,
                    },
                    OperationError::NoMajority,
                    OperationError::OutcomeUnknown,
                    OperationError::NoSpace,
                    OperationError::Overloaded,
                    OperationError::Stopping,
                    OperationError::AuditFull,
                    OperationError::CorruptAuditFile,
                ],
            ),
            (
                ErrorClass::RateLimited { retry_after },
                vec![
                    OperationError::RateLimited { retry_after },
                    OperationError::TooManyRecords { retry_after },
                ],
            ),
            (
                ErrorClass::Internal { reason: "why" },
                vec![OperationError::Damaged("why".to_owned())],
            ),
        ] {
            for error in errors {
                assert_eq!(error.class(), class, "{error:?}");
            }
        }
    }
}
