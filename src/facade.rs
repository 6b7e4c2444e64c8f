//! The public Rust paths of released versions, which must keep compiling. New code names the crates directly.
//!
//! The list is closed, and `tests/compatibility` checks that. It re-exports no module and has no glob, because new
//! items would become public through them. `New as Old` keeps the released name of a renamed item.

#![allow(deprecated, reason = "deprecated items keep their released paths")]

pub mod api {
    pub use self::{
        ApiResponse as Answer, AppState as Edge, FailedAuthLimiter as Guesses, MetricsRenderer as Exposition,
        ReloadErrors as NotReloaded,
    };
    pub use crate::router::router;
    pub use conclave_api::{ApiResponse, AppState, Body, FailedAuthLimiter, MetricsRenderer, ReloadErrors};
    pub use conclave_server::BodyError;

    pub mod admission {
        pub use self::{
            CallerAdmissionError as NotAdmitted, admit_anonymous as admit_anybody,
            admit_with_shared_limits as admit_on_account, admit_without_quorum as admit_though_cut_off,
        };
        pub use conclave_api::admission::{
            CallerAdmissionError, admit, admit_anonymous, admit_as, admit_with_shared_limits,
            admit_without_quorum, resolve_mounts,
        };
    }

    pub mod api_key_auth {
        pub use conclave_api::api_key_auth::{admit, bearer, find, has_key_prefix};
    }

    pub mod base64_value {
        pub use conclave_api::base64_value::read;
    }

    pub mod body {
        pub use conclave_api::body::{Body, read};
    }

    pub mod conclave {
        pub mod events {
            pub use conclave_proto::events::{
                AuditEvent, ChangeEvent, ClosingEvent, ClosingReason, CloudEvent, PrunedEvent, QueryError,
                StreamRequest,
            };
        }

        pub mod messages {
            pub use conclave_proto::messages::{
                AboutSecret, AddMember, ApiKeyEntry, ApiKeyList, ApproveDevice, AuditArchived,
                AuditCheckpoint, AuditCheckpointRequest, AuditEntry, AuditExport, AuditExportRequest,
                AuditKey, AuditLimit, AuditList, AuditListRequest, Authorities, AuthorityRotated,
                Base64Value, CertificateList, CertificateRevoked, ClusterMembers, ClusterVersions,
                CreateApiKey, CreateAuthKey, CreateScalewayKey, CreateVersion, CreatedKey, DeleteApiKey,
                DeleteDevice, DeleteSecret, DeletedApiKey, DeviceEntry, DeviceList, ErrorBody, ErrorCode,
                ErrorDetail, ExpiryAction, Health, HealthState, ImportMetadata, ImportSecret, ImportVersion,
                InBase64, IssuedDeviceCertificate, Join, JoinAnswer, JoinResponse, KeyAllows,
                KeyCapabilities, KnownCertificate, ListDevices, MachineCertificate, MadeKey, MemberChanged,
                MemberEntry, MemberId, MemberVersion, NodeRole, NodeVerification, OnEnd, OwnDevice, Rekey,
                RemovedMount, RemovedMounts, Renew, ResealProgress, RestoreMount, RevokeCertificate,
                RootToken, RotateAuthority, ScalewayKey, SealStatus, SecretDeleted, SecretImported,
                SourceVersionState, Standby, Standbys, StateThere, Status, TransferLeadership, Verification,
                VerificationProgress, Verify, VersionCreated, access_denied_message,
            };
        }
    }

    pub mod failed_auth_limiter {
        pub use conclave_api::failed_auth_limiter::{FailedAuthLimiter, allow_lookup};
    }

    pub mod fields {
        pub use conclave_api::fields::{FieldTypeError, Fields};
    }

    pub mod middleware {
        pub use conclave_api::middleware::{
            GuardedFuture, GuardedHandler, MiddlewareSettings, RejectionRenderer, Routes,
        };
    }

    pub mod nested {
        pub use conclave_api::nested::{NestedRouter, Responder};
    }

    pub mod query {
        pub use conclave_api::query::Query;
    }

    pub mod retry {
        pub use conclave_api::retry::{AWAITING_OPERATOR, TRANSIENT_OUTAGE, for_outage, for_sealed_node};
    }

    pub mod routes {
        pub use conclave_api::routes::{
            RequestInfo, RouteError, Routes, defer_error, not_found_route, unauthenticated_get,
        };
    }

    pub mod secret_access {
        pub use conclave_api::secret_access::{
            AccessTarget, AccessVisitor, AllowedAccess, PolicyAccess, access_rows, with_condition,
        };
    }

    pub mod session_auth {
        pub use conclave_api::session_auth::{
            SESSION_ENDED, SessionCredentials, expired_cookie, find, is_presented,
        };
    }

    pub mod setec {
        pub use conclave_api_setec::router;
    }

    pub mod state_time {
        pub use conclave_api::state_time::{rfc3339_seconds, timestamp};
    }

    pub mod token_auth {
        pub use conclave_api::token_auth::{
            AdmittedToken, Credential, NameFilter, PolicyReader, SecretAccess, TokenAuthenticator,
            TokenError, TokenLeases, TokenScope, admit, is_presented,
        };
    }

    pub mod vault {
        pub mod policy {
            pub use self::{AllowedRequest as Allowed, GrantedPolicy as Granted, TemplateOptions as Filling};
            pub use conclave_vault_policy::{
                Acl, AclDifference, Alias, AllowedRequest, DEFAULT, Entity, Field, GrantedPolicy, Group,
                Identity, KeysFilter, ListMatching, Node, Number, Operation, Parameters, Policy, PolicyError,
                RESPONSE_WRAPPING, Request, RuleOutline, SyntaxError, TemplateOptions, TypedBody, Value,
                objects, parse_with,
            };

            pub mod field_types {
                pub use conclave_vault_policy::field_types::{
                    Kind, parse_duration, parse_flag, parse_integer, scalar_text,
                };
            }
        }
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
    pub use conclave_audit::{
        ARCHIVED_DETAIL_PREFIX, Access, AccessFilter, AggregatedEntry, AggregatedRead, AggregationDecision,
        AnonymousBudget, Archive, ArchiveError, ArchiveProgress, ArchiveSource, AuditCapacity, AuditEntry,
        AuditExport, AuditPage, AuditQuery, AuditedNames, BundleLine, BundleReader, BundleWriter, Checkpoint,
        CheckpointError, CheckpointKey, CheckpointSignatures, CommitmentCache, ContinuedLog, EntryAggregator,
        ExportPage, ExportedSelection, Fault, ForgeryEvidence, Log, Mirror, MirrorError, MirrorUpdate,
        NewRecord, NodeKey, NodeSignatures, OwnedSubject, PlainRecord, ReadAggregator, Report,
        SOFT_DELETE_DETAIL, SignError, SignedCheckpoint, Subject, Verifier, VerifierKeys, VerifyError,
        action_name, continuation_fault, format_time_ms, log_name, outcome_name, parse_action, parse_outcome,
        parse_tile_path, root_from_bundles, root_from_stored_bundles, verify_bundles, verify_bundles_in,
    };
    pub use conclave_service::proofs::{Archiver, Cosigner};

    pub mod bundle {
        pub use self::{BundleHeader as Beginning, BundleTrailer as End, ConsistencyProof as Continues};
        pub use conclave_proto::bundle::{
            BundleHeader, BundleScope, BundleTrailer, ConsistencyProof, ExportReceipt, FORMAT, Hash, Opening,
            Preimage, ProvenRecord, SelectionMatch,
        };
    }

    pub mod entry_id {
        pub use conclave_audit::entry_id::{format_entry_id, parse_entry_id};
    }
}

pub mod bench {
    pub use self::{
        Measurement as Measured, RandomSampler as Drawing, Workload as Kind, WorkloadClient as Caller,
    };
    pub use conclave_load::{
        Connection, Driver, Measurement, Pace, Plan, Progress, RandomSampler, Secrets, Target, Workload,
        WorkloadClient, run,
    };
}

pub mod command {
    pub use self::CliError as Failure;
    pub use crate::command_line::CommandLine;
    pub use conclave_cli::CliError;

    pub mod exit {
        pub use self::CliError as Failure;
        pub use conclave_cli::exit::CliError;
    }
}

pub mod config {
    pub use self::{
        AuditLimitAction as AtAuditLimit, InvalidRegionError as NoRegion,
        InvalidTailnetNameError as NoTailnetName, InvalidTokenError as NoToken,
    };
    pub use conclave_audit_retention::AuditLimitAction;
    pub use conclave_config::{
        ApiSection, AuditSection, AwsCredentialSource, AwsKmsSeal, AwsSection, BackupInterval, BackupSection,
        ClientCaBundle, ClusterSection, CommandSeal, Config, ConfigError, ConfigParseError, ConsoleSection,
        CrudSection, FILE_LIMIT_BYTES, GrantsSection, InvalidRegionError, InvalidTailnetNameError,
        InvalidTokenError, LimitsSection, LogFormat, LogSection, MetricsSection, NodeAddress, Override,
        Region, RejoinMode, RootToken, S3Encryption, S3Section, ScalewaySection, SealSection, TailnetName,
        TailnetSection, TailscaleSection, TlsSection, TransitAuth, TransitSeal, UsageSection,
        check_ca_separation, collect_parse_errors, create_data_dir, is_url, keep_days, keep_ms, line_at,
        load, load_without_file, overrides_from_environment, suggested_variable,
    };
    pub use conclave_config_check::{Finding, Severity, check};
}

pub mod config_check {
    pub use conclave_config_check::{Finding, Severity, check, check_strictly, check_tls};
}

pub mod dev {
    pub use self::{
        ClusterDirectory as Folder, DevClusterInfo as Announcement, DevNodeInfo as NodeAnnouncement,
        NodeExit as Stopped, OrphanProcess as Stray, ScalewayCredentials as ScalewayAccess,
        default_directory as default_folder, find_orphans as find_strays,
        unseal_with_shares as open_with_shares, wait_until_ready as wait_until_serving,
    };
    pub use conclave_dev::{
        ClusterDirectory, DEMO_PASSWORD, DEMO_SETTINGS, DEMO_USERS, DevClusterInfo, DevError, DevNodeInfo,
        Keys, Layout, LayoutOptions, NodeExit, NodeLayout, NodePorts, NodeProcess, OrphanProcess, PortChoice,
        Ports, Readiness, ScalewayCredentials, Seal, api_key_file, console_link, default_directory,
        fill_with_demo, find_leader, find_orphans, generate_seal_key, unseal_with_shares, wait_until_ready,
    };
}

pub mod devices {
    pub use self::{
        AuthorizedDevice as Standing, CaRotation as Rotated, DeviceAuthenticator as DeviceCallers,
        DeviceCa as DeviceAuthority, DevicePage as Page, JoinError as NotJoined, JoinOutcome as Joined,
        JoinRequest as Joining, PreviousCaTrust as Replaced,
    };
    pub use conclave_proto::Approval;
    pub use conclave_service::devices::sweep::sweep;
    pub use conclave_service::devices::{
        AuthorizedDevice, CaRotation, Device, DeviceAuthenticator, DeviceCa, DeviceCertificate, DevicePage,
        DeviceSettings, Devices, JoinError, JoinOutcome, JoinRequest, KnownDevice, PreviousCaTrust,
        SignedCertificate,
    };

    pub mod sweep {
        pub use conclave_service::devices::sweep::sweep;
    }
}

pub mod grants {
    pub use self::{
        GrantsTableError as UnusableTable, InvalidRuleError as UnusableRule, SecretCoverage as Reach,
    };
    pub use conclave_types::grants::{
        Action, ConfiguredGrants, Grant, GrantError, Grants, GrantsStatus, GrantsTable, GrantsTableError,
        InvalidRuleError, MountPath, Principal, PrincipalError, PrincipalKind, RuleScope, SecretCoverage,
        WrittenGrant, names_store, path_of_stored_namespace, redact_quoted,
    };
}

pub mod hardening {
    pub use self::protect_memory as hide_memory;
    pub use conclave_process::hardening::{harden, make_non_dumpable, protect_memory};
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
    pub use conclave_identity::{
        ApiKind, AuthenticatedCaller, Authenticator, Authorizer, AuthzDecision, AuthzError,
        AuthzPreconditions, CHAIN_MAX, Caller, CallerAuthError, CertRoleLookup, ClientCertificate,
        ClientVerifier, ConnectionIdentity, CrudConfigError, CrudSettings, Decision, DecisionPointError,
        DevelopmentMode, DeviceRegistry, Effect, Handshake, Identity, PolicyDecisionPoint,
        PreconditionGranularity, PresentedDeviceCertificate, Provider, Revocations, RevokeError,
        RevokedCertificate, RoleTrustStore, Tailscale, Verdict, check_validity_and_usage, is_ca, source_of,
    };
    pub use conclave_pki::CertificateNameError;
    pub use conclave_proto::audit_entry::AuditedVaultRequest;

    pub mod jwt {
        pub use self::{
            ExpectedClaims as Expected, KeySource as Published, OidcLoginAttempt as Attempt,
            ProviderCache as Providers, ProviderClients as Calls, ProviderResponse as Answered,
            ProviderUrl as Site, ProviderUrlError as SiteError, TokenEndpointResponse as Tokens,
            VerificationKeys as Keys, as_list as each,
        };
        pub use conclave_identity::jwt::{
            Algorithm, Claims, ClaimsError, Client, Comparison, DeviceLogin, Endpoints, ExpectedClaims,
            FlowError, Jwt, JwtError, KeyError, KeySource, Leeways, OidcLoginAttempt, ProviderCache,
            ProviderClients, ProviderError, ProviderResponse, ProviderUrl, ProviderUrlError, PublicKey,
            TokenEndpointResponse, UnknownAlgorithm, VerificationKeys, VerifyError, as_list,
            is_of_this_machine, matches_glob,
        };
    }

    pub mod policy_point {
        pub use self::{
            ActionName as Named, DecisionPointError as Undecided, EvaluationRequest as Question,
            PolicyDecisionPoint as PolicyPoint,
        };
        pub use conclave_identity::policy_point::{
            ActionName, DecisionPointError, Entity, EvaluationRequest, PolicyDecisionPoint, Verdict,
        };
    }
}

pub mod index {
    pub use self::{
        FolderPage as Level, FolderQuery as Section, ListingPage as Entries, Pagination as Part,
        QueryResult as Found, SearchQuery as Search, SelectionPage as Selected,
        VersionRanges as HeldVersions,
    };
    pub use conclave_catalog::index::{
        Depth, DescribedSecret, DirectoryListing, FolderPage, FolderQuery, FuzzyPage, FuzzyQuery, IndexError,
        Kind, ListedSecret, ListingPage, NameIndex, OrderBy, Pagination, QueryResult, SearchQuery,
        SearchedStore, SelectedSecret, Selection, SelectionPage, VersionRanges, VersionedPage,
    };
}

pub mod leases {
    pub use self::{
        AuthKeyCapabilities as EnrolsMachines, DescriptionError as UnusableDescription, EntryOwner as Within,
        ExpiredKeyMarker as Reminder, GrantedLease as Granted, InvalidScopeError as NoScope,
        IssuingRole as Role, KeyEndReason as WhyPast, KeyPermissions as Allowed, LeaseContent as Kept,
        LeaseIdentifiers as Names, LeasePage as Page, LeaseSelector as By, LeaseUpdate as Amended,
        ProjectPermissions as ProjectRights, TailnetPermissions as TailnetRights,
    };
    pub use conclave_proto::Permission;
    pub use conclave_proto::tailnet_permissions::{
        Access, AuthKeyCapabilities, InvalidScopeError, Scope, Scopes, TailnetPermissions,
    };
    pub use conclave_service::leases::{
        AccessToken, Anchor, ApiKey, AuthKey, BrowserSession, DescriptionError, EntryOwner, ExpiredKeyMarker,
        GrantedLease, IssuingRole, KeyEndReason, KeyHolder, KeyPermissions, KnownKey, Lease, LeaseContent,
        LeaseIdentifiers, LeasePage, LeaseSelector, LeaseUpdate, Leases, NewLease, OauthClient, PathIndexed,
        PathScan, ProjectPermissions, Quota, SessionTtls, Subgroup, TailnetPrefix, Token, random_characters,
    };

    pub mod objects {
        pub use conclave_service::leases::objects::{deserialize, serialize};
    }
}

pub mod metadata {
    pub use self::SoftDelete as Removal;
    pub use conclave_catalog::metadata::{
        MetadataError, SecretMetadata, SoftDelete, VersionAuthor, VersionMetadata,
    };
}

pub mod metric_definitions {
    pub use self::set_secrets_without_path as show_without_path;
    pub use conclave_service::metric_definitions::{
        OpenConnection, UNAVAILABLE, count_authentication_failure, count_rejected_connection, count_reload,
        count_request, follow_elections, install, outcome, set_audit_gauges, set_certificate_expiry,
        set_dropped_log_lines, set_grants_gauges, set_node_gauges, set_seal_gauges, set_seal_slot_gauges,
        set_secrets_without_path, set_stream_gauges,
    };
}

pub mod mounts {
    pub use self::{
        AuthCleanUpHook as Forget, LocatedMount as Mounted, MountMove as Moved, MountSettings as Config,
        PathResolution as Found, RECOVERY_PERIOD as RESTORABLE, RestorableMount as Restorable,
    };
    pub use conclave_service::mounts::sweep::sweep;
    pub use conclave_service::mounts::{
        AuthCleanUpHook, CleanUpHook, DeletedMount, Engine, EngineType, KvMountPath, LocatedMount, Metadata,
        Mount, MountMove, MountSettings, MountUnchanged, Mounts, Namespace, PathResolution, RECOVERY_PERIOD,
        ResolvedPath, RestorableMount, RoleCertificates, random_uuid, stored_namespaces,
    };

    pub mod sweep {
        pub use conclave_service::mounts::sweep::sweep;
    }
}

pub mod name {
    pub use self::{
        InvalidTagError as NoTag, InvalidUuidError as NoUuid, SecretPathError as Unsayable,
        TooManyTagsError as TooManyTags,
    };
    pub use conclave_types::name::{
        Folder, FullName, InvalidTagError, InvalidUuidError, NameError, NamespacePath, Pattern, SecretName,
        SecretPathError, StoreName, StorePath, Tag, Tags, TooManyTagsError, Uuid, is_format_character,
        matches_glob, misleading_character,
    };
}

pub mod object {
    pub use self::decode_json_string as text_of;
    pub use conclave_types::object::{Object, ObjectError, decode_json_string};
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
    pub use conclave_service::operations::{
        Admission, ApiKind, AuditMode, Authorizer, AuthzDecision, AuthzError, AuthzPreconditions,
        BackedUpVersion, Backup, BatchError, BatchRead, Caller, CasCondition, Change, ChangeRecordFn,
        ConfigureSecretFn, ConfigureVersionFn, Depth, ExportedSecret, FairPermit, FairSemaphore,
        FetchedVersion, FolderPage, FolderQuery, ImportProgress, ImportedSecret, ImportedState,
        ImportedVersion, ImportedVersions, Kind, ListedSecret, Listing, MetadataHook, NamePage,
        NewCheckpoint, NewValue, NewVersion, OperationError, OperationLimits, Operations, OrderBy, PageQuery,
        Pagination, Permit, PollResult, PreconditionGranularity, PruneMethod, PruneVerdict, PutVersion,
        RecoveredValue, ReportPermit, SearchQuery, SecretConfiguration, SecretDetails, SecretFacts,
        SecretInfo, SecretMetadata, SecretProofs, SecretValue, SelectedSecret, Selection, SelectionPage,
        SoftDelete, StoreSettings, StreamKind, Target, Transfer, UNDELETE, USER_DELETION, UnavailableReason,
        VersionConfiguration, VersionFacts, VersionMetadata, VersionRanges, VersionSelection, WantedVersion,
        WriteResult, WriteRules, source_marker,
    };

    pub mod sweep {
        pub use self::{
            BATCH_PAUSE as BREATH, COMMAND_TIMEOUT as PATIENCE, RUN_INTERVAL as PAUSE,
            grace_period as patience,
        };
        pub use conclave_service::operations::sweep::{
            BATCH_PAUSE, COMMAND_TIMEOUT, RUN_INTERVAL, grace_period, sweep,
        };
    }
}

pub mod operator {
    pub use self::{
        InitResult as Initialised, MemberHealth as StandingMembers, RevocationRequest as Revoking,
        RootTokenProgress as RootToken, SealReport as SealStanding,
    };
    pub use conclave_service::operator::{
        ApiKeys, InitResult, KnownCertificates, MemberHealth, Members, NewScalewayKey, NewTailnetKey,
        Operator, OperatorError, RevocationRequest, RootTokenProgress, SealReport, SharesError,
    };
}

pub mod pki {
    pub use self::{
        CaKind as AuthorityKind, CertificateAuthority as Authority, CsrError as RequestError,
        CsrPublicKey as RequestedKey, IssuedCertificate as Issued,
    };
    pub use conclave_pki::{
        CaKind, CertificateAuthority, CertificateNameError, CertificateSubject, ClientName, CsrError,
        CsrPublicKey, DeviceName, IssuedCertificate, NewKeyPair, NodeName, NodeNameError, PkiError,
        SubjectName, Validity, certificate_pem, is_valid_node_name, write_certificate, write_private_file,
        write_private_key,
    };
}

pub mod plaintext {
    pub use conclave_types::plaintext::{Plaintext, json};
}

pub mod proofs {
    pub use conclave_service::proofs::{Archiver, Cosigner};
}

pub mod registry {
    pub use self::{CorruptRecordError as DamagedRecord, DraftStep as Planned, RecordLookup as Seen};
    pub use conclave_catalog::registry::{
        ComputedCache, CorruptRecordError, Draft, DraftStep, Page, Plan, Record, RecordLookup, Records,
        Registry, RegistryError, audit_description, stored_records,
    };
}

pub mod seal {
    pub use self::{
        DecryptError as OpenError, Delivery as Given, PgpMessage as Encrypted, PlaintextCache as KeepsOpened,
        ReencryptionProgress as ResealProgress, RekeyMode as Replacing, RekeyRequest as NewRekey,
        RekeyResult as Rekeyed, RekeyStatus as Rekeying, RootTokenRequest as NewRootToken,
        ShamirParameters as Sharing, ShamirSealSource as HeldByPeople, ShamirSealState as SharedSeal,
        ShareProgress as Gathering, SplitRequest as Dealing, VerificationResult as Verified,
    };
    pub use conclave_seal::{
        Binding, CheckOutcome, ConfiguredSlot, DecryptError, Delivery, EncryptedKeyring, Key, KeyFile,
        KeyFileError, KeyFiles, Keyring, Kind, MemberChecks, NoSlotOpens, NodeSealSource, PgpKey,
        PgpKeyError, PgpMessage, PlaintextCache, ProviderError, ReencryptionProgress, RekeyMode,
        RekeyRequest, RekeyResult, RekeyStatus, RootTokenRequest, SLOTS_MAX, SYSTEM_NAMESPACE, SealError,
        SealOptions, SealProvider, SealSource, SealStatus, SealedReason, Sealer, ShamirParameters,
        ShamirSealSource, ShamirSealState, Share, ShareError, ShareProgress, Slot, SlotCheck, SlotKind,
        SlotOptions, SlotOverview, SplitRequest, VerificationResult, describe_seal_key, is_valid_slot_name,
        mac_once, seal_key_id_of, seal_slots_of,
    };
    pub use conclave_types::random::random_bytes;
}

pub mod server {
    pub use self::{
        ApiCaFiles as ApiAuthorities, ApiResponse as Answer, AppState as Edge,
        CallerAdmissionError as NotAdmitted, RequestContext as Arrival, RouteLabels as Asked,
    };
    pub use crate::node::{ConfigSource, RunError, RuntimeFile, run};
    pub use conclave_api::admission::CallerAdmissionError;
    pub use conclave_api::{ApiResponse, AppState};
    pub use conclave_server::{
        ApiCaFiles, BodyError, Listener, ListenerLimits, LoadedTls, Outage, RequestContext, RequestGuard,
        RequestGuardError, ResponseBudgetError, RouteLabels, Slots, Tls, check_api_certificates,
        request_authority,
    };
}

pub mod stream {
    pub use self::{StreamLimitError as TooManyStreams, StreamSession as Telling, StreamStart as Beginning};
    pub use conclave_service::stream::{
        EntrySelector, Filter, OpenStream, StreamLimitError, StreamSession, StreamStart, Streams, hashed,
    };

    pub mod messages {
        pub use conclave_proto::events::{
            AuditEvent, ChangeEvent, ClosingEvent, ClosingReason, CloudEvent, PrunedEvent, QueryError,
            StreamRequest,
        };
    }

    pub mod record {
        pub use self::AccessDecision as ToldAccess;
        pub use conclave_proto::audit_entry::{AccessDecision, AuditEntry};
    }
}

pub mod telemetry {
    pub use self::{flush_before_exit as finish, print_stderr as say};
    pub use conclave_process::telemetry::{
        dropped_lines, filter, flush_before_exit, in_current_span, install, print_stderr, request_span,
    };
}
