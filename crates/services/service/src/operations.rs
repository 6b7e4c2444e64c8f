//! The operations on secrets and registry records, re-exported from [`conclave_operations::operations`].

pub use conclave_operations::operations::{
    Admission, ApiKind, AuditMode, Authorizer, AuthzDecision, AuthzError, AuthzPreconditions,
    BackedUpVersion, Backup, BatchError, BatchRead, Caller, CasCondition, Change, ChangeRecordFn,
    CheckedChange, ComparisonPermit, ConfigureSecretFn, ConfigureVersionFn, Depth, ErrorClass,
    ExportedSecret, FairPermit, FairSemaphore, FetchedVersion, FolderPage, FolderQuery, ImportProgress,
    ImportedSecret, ImportedState, ImportedVersion, ImportedVersions, Kind, ListedSecret, Listing,
    MetadataHook, NamePage, NewCheckpoint, NewValue, NewVersion, OperationError, OperationLimits, Operations,
    OrderBy, PageQuery, Pagination, Permit, PollResult, PreconditionGranularity, PruneMethod, PruneVerdict,
    PutVersion, RecoveredValue, ReportPermit, SearchQuery, SecretConfiguration, SecretDetails, SecretFacts,
    SecretInfo, SecretMetadata, SecretProofs, SecretValue, SelectedSecret, Selection, SelectionPage,
    SoftDelete, StoreSettings, StreamKind, Target, Transfer, UNDELETE, USER_DELETION, UnavailableReason,
    VersionConfiguration, VersionFacts, VersionMetadata, VersionRanges, VersionSelection, WantedVersion,
    WriteResult, WriteRules, source_marker, state_of,
};

/// The background job that destroys soft-deleted secrets and versions.
pub mod sweep {
    pub use conclave_operations::operations::sweep::{
        BATCH_PAUSE, COMMAND_TIMEOUT, RUN_INTERVAL, grace_period, sweep,
    };
}

/// The history of secrets and configuration.
pub mod history {
    pub use conclave_operations::operations::history::{
        ChangedObject, DecryptedEvent, HistoryCursor, HistoryKey, HistoryLookup, HistoryReader, HistoryRows,
        HistorySelection,
    };
}
