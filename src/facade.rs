//! The public Rust paths of released versions, which must keep compiling. New code names the crates directly.
//!
//! `tests/compatibility` imports every one of them. `New as Old` keeps the released name of a renamed item.

pub mod index {
    pub use self::{
        FolderPage as Level, FolderQuery as Section, ListingPage as Entries, Pagination as Part,
        QueryResult as Found, SearchQuery as Search, SelectionPage as Selected,
        VersionRanges as HeldVersions,
    };
    pub use conclave_catalog::index::*;
}

pub mod metadata {
    pub use self::SoftDelete as Removal;
    pub use conclave_catalog::metadata::*;
}

pub mod registry {
    pub use self::{CorruptRecordError as DamagedRecord, DraftStep as Planned, RecordLookup as Seen};
    pub use conclave_catalog::registry::*;
}

pub use conclave_config_check as config_check;

pub mod dev {
    pub use self::{
        ClusterDirectory as Folder, DevClusterInfo as Announcement, DevNodeInfo as NodeAnnouncement,
        NodeExit as Stopped, OrphanProcess as Stray, ScalewayCredentials as ScalewayAccess,
        default_directory as default_folder, find_orphans as find_strays,
        unseal_with_shares as open_with_shares, wait_until_ready as wait_until_serving,
    };
    pub use conclave_dev::*;
}

pub mod bench {
    pub use self::{
        Measurement as Measured, RandomSampler as Drawing, Workload as Kind, WorkloadClient as Caller,
    };
    pub use conclave_load::*;
}

pub mod pki {
    pub use self::{
        CaKind as AuthorityKind, CertificateAuthority as Authority, CsrError as RequestError,
        CsrPublicKey as RequestedKey, IssuedCertificate as Issued,
    };
    pub use conclave_pki::*;
}

pub mod hardening {
    pub use self::protect_memory as hide_memory;
    pub use conclave_process::hardening::*;
}

pub mod telemetry {
    pub use self::{flush_before_exit as finish, print_stderr as say};
    pub use conclave_process::telemetry::*;
}

pub mod metric_definitions {
    pub use self::set_secrets_without_path as show_without_path;
    pub use conclave_service::metric_definitions::*;
}

pub mod mounts {
    pub use self::{
        AuthCleanUpHook as Forget, LocatedMount as Mounted, MountMove as Moved, MountSettings as Config,
        PathResolution as Found, RECOVERY_PERIOD as RESTORABLE, RestorableMount as Restorable,
    };
    pub use conclave_service::mounts::*;
}

pub mod operations {
    pub use self::{
        ApiKind as Dialect, AuditMode as Recording, Authorizer as Judge, AuthzDecision as Judgement,
        AuthzError as Unjudged, AuthzPreconditions as Basis, CasCondition as Follows,
        ChangeRecordFn as ChangeRecord, ConfigureSecretFn as Configure,
        ConfigureVersionFn as ConfigureVersion, FetchedVersion as Fetched, FolderPage as Level,
        FolderQuery as Section, ImportProgress as Imported, MetadataHook as AboutSecret, NamePage as Page,
        NewValue as New, Pagination as Part, PollResult as Polled, PreconditionGranularity as By,
        SearchQuery as Search, SecretConfiguration as Configuration, SecretDetails as Seen,
        SelectionPage as Selected, SoftDelete as Removal, StreamKind as Streamed,
        UnavailableReason as Unavailable, VersionRanges as HeldVersions, VersionSelection as Versions,
        WriteResult as Written, WriteRules as Rules,
    };
    pub use conclave_service::operations::*;

    pub mod sweep {
        pub use self::{
            BATCH_PAUSE as BREATH, COMMAND_TIMEOUT as PATIENCE, RUN_INTERVAL as PAUSE,
            grace_period as patience,
        };
        pub use conclave_service::operations::sweep::*;
    }
}

pub mod operator {
    pub use self::{
        InitResult as Initialised, MemberHealth as StandingMembers, RevocationRequest as Revoking,
        RootTokenProgress as RootToken, SealReport as SealStanding,
    };
    pub use conclave_service::operator::*;
}

pub use conclave_service::proofs;

pub mod grants {
    pub use self::{
        GrantsTableError as UnusableTable, InvalidRuleError as UnusableRule, SecretCoverage as Reach,
    };
    pub use conclave_types::grants::*;
}

pub mod name {
    pub use self::{
        InvalidTagError as NoTag, InvalidUuidError as NoUuid, SecretPathError as Unsayable,
        TooManyTagsError as TooManyTags,
    };
    pub use conclave_types::name::*;
}

pub mod object {
    pub use self::decode_json_string as text_of;
    pub use conclave_types::object::*;
}

pub use conclave_types::plaintext;

pub mod api {
    pub use self::{
        ApiResponse as Answer, AppState as Edge, FailedAuthLimiter as Guesses, MetricsRenderer as Exposition,
        ReloadErrors as NotReloaded,
    };
    pub use crate::router::router;
    pub use conclave_api::*;
    pub use conclave_api_setec as setec;
    pub use conclave_server::BodyError;

    pub mod conclave {
        pub use conclave_proto::{events, messages};
    }

    pub mod vault {
        pub mod policy {
            pub use self::{AllowedRequest as Allowed, GrantedPolicy as Granted, TemplateOptions as Filling};
            pub use conclave_vault_policy::*;
        }
    }

    pub mod admission {
        pub use self::{
            CallerAdmissionError as NotAdmitted, admit_anonymous as admit_anybody,
            admit_with_shared_limits as admit_on_account, admit_without_quorum as admit_though_cut_off,
        };
        pub use conclave_api::admission::*;
    }
}

pub mod audit {
    pub use self::{
        ARCHIVED_DETAIL_PREFIX as ARCHIVED, AggregatedEntry as SharedRecord, AggregatedRead as SharedLook,
        AggregationDecision as Verdict, ArchiveProgress as Archived, AuditCapacity as AuditRoom,
        CheckpointSignatures as Cosigned, CommitmentCache as Commitments, ContinuedLog as Continued,
        EntryAggregator as SharedRecords, ForgeryEvidence as Doubt, MirrorUpdate as Mirrored,
        OwnedSubject as KeptSubject, ReadAggregator as SharedLooks, SOFT_DELETE_DETAIL as RECOVERABLY,
        action_name as action_word, continuation_fault as no_later_one, format_time_ms as written,
        outcome_name as outcome_word, parse_action as action_named, parse_outcome as outcome_named,
        parse_tile_path as tile_at, root_from_bundles as root_by_records,
    };
    pub use conclave_audit::*;
    pub use conclave_service::proofs::{Archiver, Cosigner};

    pub mod bundle {
        pub use self::{BundleHeader as Beginning, BundleTrailer as End, ConsistencyProof as Continues};
        pub use conclave_proto::bundle::*;
    }
}

pub mod command {
    pub use self::CliError as Failure;
    pub use crate::command_line::CommandLine;
    pub use conclave_cli::CliError;

    pub mod exit {
        pub use self::CliError as Failure;
        pub use conclave_cli::exit::*;
    }
}

pub mod config {
    pub use self::{
        AuditLimitAction as AtAuditLimit, InvalidRegionError as NoRegion,
        InvalidTailnetNameError as NoTailnetName, InvalidTokenError as NoToken,
    };
    pub use conclave_audit_retention::AuditLimitAction;
    pub use conclave_config::*;
    pub use conclave_config_check::{Finding, Severity, check};
}

pub mod devices {
    pub use self::{
        AuthorizedDevice as Standing, CaRotation as Rotated, DeviceAuthenticator as DeviceCallers,
        DeviceCa as DeviceAuthority, DevicePage as Page, JoinError as NotJoined, JoinOutcome as Joined,
        JoinRequest as Joining, PreviousCaTrust as Replaced,
    };
    pub use conclave_proto::Approval;
    pub use conclave_service::devices::*;
}

pub mod identity {
    pub use self::{
        ApiKind as Dialect, AuditedVaultRequest as AskedPath, AuthenticatedCaller as Recognised,
        Authenticator as Identifier, Authorizer as Judge, AuthzDecision as Judgement, AuthzError as Unjudged,
        AuthzPreconditions as Basis, CallerAuthError as Unidentified, CertRoleLookup as KnowsRoles,
        CrudConfigError as CrudFault, DecisionPointError as Undecided, DevelopmentMode as Development,
        DeviceRegistry as KnowsDevices, PolicyDecisionPoint as PolicyPoint, PreconditionGranularity as By,
        PresentedDeviceCertificate as ShownDevice, RevokedCertificate as Revoked, RoleTrustStore as Vouchers,
        check_validity_and_usage as check_use, is_ca as is_authority,
    };
    pub use conclave_identity::*;
    pub use conclave_pki::CertificateNameError;
    pub use conclave_proto::audit_entry::AuditedVaultRequest;

    pub mod jwt {
        pub use self::{
            ExpectedClaims as Expected, KeySource as Published, OidcLoginAttempt as Attempt,
            ProviderCache as Providers, ProviderClients as Calls, ProviderResponse as Answered,
            ProviderUrl as Site, ProviderUrlError as SiteError, TokenEndpointResponse as Tokens,
            VerificationKeys as Keys, as_list as each,
        };
        pub use conclave_identity::jwt::*;
    }

    pub mod policy_point {
        pub use self::{
            ActionName as Named, DecisionPointError as Undecided, EvaluationRequest as Question,
            PolicyDecisionPoint as PolicyPoint,
        };
        pub use conclave_identity::policy_point::*;
    }
}

pub mod leases {
    pub use self::{
        AuthKeyCapabilities as EnrolsMachines, DescriptionError as UnusableDescription, EntryOwner as Within,
        ExpiredKeyMarker as Reminder, GrantedLease as Granted, InvalidScopeError as NoScope,
        IssuingRole as Role, KeyEndReason as WhyPast, KeyPermissions as Allowed, LeaseContent as Kept,
        LeaseIdentifiers as Names, LeasePage as Page, LeaseSelector as By, LeaseUpdate as Amended,
        ProjectPermissions as ProjectRights, TailnetPermissions as TailnetRights,
    };
    pub use conclave_proto::{Permission, tailnet_permissions::*};
    pub use conclave_service::leases::*;
}

pub mod seal {
    pub use self::{
        DecryptError as OpenError, Delivery as Given, PgpMessage as Encrypted, PlaintextCache as KeepsOpened,
        ReencryptionProgress as ResealProgress, RekeyMode as Replacing, RekeyRequest as NewRekey,
        RekeyResult as Rekeyed, RekeyStatus as Rekeying, RootTokenRequest as NewRootToken,
        ShamirParameters as Sharing, ShamirSealSource as HeldByPeople, ShamirSealState as SharedSeal,
        ShareProgress as Gathering, SplitRequest as Dealing, VerificationResult as Verified,
    };
    pub use conclave_seal::*;
    pub use conclave_types::random::random_bytes;
}

pub mod server {
    pub use self::{
        ApiCaFiles as ApiAuthorities, ApiResponse as Answer, AppState as Edge,
        CallerAdmissionError as NotAdmitted, RequestContext as Arrival, RouteLabels as Asked,
    };
    pub use crate::node::{ConfigSource, RunError, RuntimeFile, run};
    pub use conclave_api::{ApiResponse, AppState, admission::CallerAdmissionError};
    pub use conclave_server::*;
}

pub mod stream {
    pub use self::{StreamLimitError as TooManyStreams, StreamSession as Telling, StreamStart as Beginning};
    pub use conclave_proto::events as messages;
    pub use conclave_service::stream::*;

    pub mod record {
        pub use self::AccessDecision as ToldAccess;
        pub use conclave_proto::audit_entry::{AccessDecision, AuditEntry};
    }
}
