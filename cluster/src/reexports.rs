//! The items of `conclave-state-machine` that are public under this crate's paths.
//!
//! They are listed by name, so that an item that is added there does not become public here. A hidden `New as Old` keeps
//! the released name of a renamed item.

/// The limits of commands, and the state machine versions.
pub mod apply {
    pub use conclave_state_machine::apply::{
        AUDIT_LIMIT_BYTES_MIN, AUDIT_SEGMENTS, CHANGED_VERSIONS_MAX, CHECKED_RETENTION, CLUSTER_SETTINGS,
        COMMAND_RESPONSE_BYTES_MAX, DESCRIPTION_BYTES_MAX, FETCH, HISTORY_NOTE_BYTES_MAX, IDENTITIES_MAX,
        IDENTITY_INDEX, KEY_USES, NEWEST_STATE_MACHINE_VERSION, PRECONDITIONS_MAX, PruningGate,
        RECORDED_GAPS, SEAL_SLOTS, STEPS_MAX, VERSIONS_MAX, WINDOW_BYTES, WINDOW_MS, WINDOW_OUTCOMES,
        min_version_of_command, min_version_of_operation,
    };

    #[doc(hidden)]
    pub use self::{
        COMMAND_RESPONSE_BYTES_MAX as COMMAND_ANSWER_BYTES_MAX, NEWEST_STATE_MACHINE_VERSION as NEWEST_RULES,
        min_version_of_command as first_rules_of_command, min_version_of_operation as first_rules,
    };
}

/// Audit log queries and Merkle proofs.
pub mod audit {
    pub use conclave_state_machine::audit::{
        AuditFilter, AuditPage, AuditTree, HASH_BYTES, LostRange, NameKeyLeaf, NameKeyPath, NameKeyProof,
        PREIMAGE_BYTES, PrunedPreimage, SavedRoots, TILE_HASHES, TILE_HEIGHT, is_corrupt_file_error,
        leaf_hash, lost_ranges, parse_preimage, preimage,
    };

    #[doc(hidden)]
    pub use self::{
        NameKeyLeaf as PlaceLeaf, NameKeyPath as PlacePath, NameKeyProof as PlaceProof,
        PrunedPreimage as PrunedRecord, SavedRoots as KeptRoots, parse_preimage as read_preimage,
    };
}

/// The backup format, its writer and its reader.
pub mod backup {
    pub use conclave_state_machine::backup::{
        Backup, BackupError, Contents, Header, SecretRows, SecretTable, extract, extract_all, list_secrets,
        parse_header, verify,
    };

    #[doc(hidden)]
    pub use self::parse_header as begins_as;
}

/// Restore from a backup, and recovery from a surviving node.
pub mod disaster_recovery {
    pub use conclave_state_machine::disaster_recovery::{
        LeaseSelection, RecoveryNode, RestoreReport, Survivor,
    };

    #[doc(hidden)]
    pub use self::{RecoveryNode as Founder, RestoreReport as Founded};
}

/// The stored state and its read-only views.
pub mod state {
    pub use conclave_state_machine::state::{
        AuditFilter, AuditMeta, AuditPage, AuditRetentionState, DEFAULT_AUDIT_LIMIT_BYTES, DIGEST_INTERVAL,
        HistoryLane, HistoryMeta, HistoryPosition, HistoryRange, LogRename, Meta, NameKeySecrets,
        RestorePoint, SAVED_DIGESTS_MAX, StateView, Store, VersionCursor, VersionSummary, WindowMeta,
    };

    #[doc(hidden)]
    pub use self::{
        AuditRetentionState as AuditKeeping, LogRename as RenamedLog, RestorePoint as FoundedOn,
        SAVED_DIGESTS_MAX as DIGESTS_KEPT, VersionSummary as Outline,
    };
}
