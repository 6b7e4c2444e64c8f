//! The types that `conclave::client` takes and returns in 96c3294. The compiler does the checking: this file fails to
//! build if a field, variant or trait implementation is removed or changes its type, or a field or variant is added.
//!
//! Do not edit the lists to match new code. Put new data in a new type, behind a new method.

use conclave::{
    api::conclave::messages::{
        AboutSecret, AddMember, ApiKeyEntry, ApiKeyList, ApproveDevice, AuditArchived, AuditCheckpoint,
        AuditCheckpointRequest, AuditExport, AuditExportRequest, AuditKey, AuditLimit, AuditList,
        AuditListRequest, Authorities, AuthorityRotated, CertificateList, CertificateRevoked, ClusterMembers,
        CreateApiKey, CreateAuthKey, CreateScalewayKey, DeleteApiKey, DeleteDevice, DeletedApiKey,
        DeviceEntry, DeviceList, ErrorBody, ErrorCode, ErrorDetail, Health, HealthState, ImportSecret,
        ImportVersion, InBase64, Join, JoinAnswer, KeyAllows, KnownCertificate, ListDevices,
        MachineCertificate, MadeKey, MemberChanged, MemberEntry, MemberId, NodeRole, NodeVerification, OnEnd,
        OwnDevice, Rekey, RemovedMount, RemovedMounts, Renew, ResealProgress, RevokeCertificate, RootToken,
        RotateAuthority, ScalewayKey, SealStatus, SecretImported, StateThere, Status, TransferLeadership,
        Verification, VerificationProgress, VersionCreated,
    },
    audit::bundle::{Hash, Opening, Preimage, ProvenRecord},
    client::{ClientError, Followed, Received, Repetition, SecretInfo, SecretValue, Settings, SettingsError},
    config::AtAuditLimit,
    devices::Approval,
    identity::AskedPath,
    leases::{Access, EnrolsMachines, Permission, Scope, Scopes, TailnetRights},
    name::Tags,
    plaintext::Plaintext,
    stream::messages::{
        AuditEvent, ChangeEvent, ClosingEvent, ClosingReason, CloudEvent, PrunedEvent, StreamRequest,
    },
    stream::record::{AuditEntry, ToldAccess},
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use std::{collections::BTreeMap, error::Error, fmt::Debug, path::PathBuf, time::Duration};
use zeroize::Zeroizing;

macro_rules! implements {
    ($type:ty: $($bound:ident),*) => {
        const _: fn() = || {
            fn check<T: Send + Sync + 'static $(+ $bound)*>() {}
            check::<$type>();
        };
    };
}

/// Takes each struct apart without `..`, and builds it again with a full literal.
macro_rules! structs {
    ($($name:ident $(<$argument:ty>)? [$($bound:ident),*] { $($field:ident: $type:ty),* $(,)? })*) => {$(
        implements!($name $(<$argument>)?: $($bound),*);
        const _: fn($name $(<$argument>)?) -> $name $(<$argument>)? = |$name { $($field),* }| {
            $(let $field: $type = $field;)*
            $name { $($field),* }
        };
    )*};
}

/// Matches each enum without a wildcard.
macro_rules! unit_enums {
    ($($name:ident [$($bound:ident),*] { $($variant:ident),* $(,)? })*) => {$(
        implements!($name: $($bound),*);
        const _: fn($name) -> &'static str = |value| match value {
            $($name::$variant => stringify!($variant),)*
        };
    )*};
}

structs! {
    AboutSecret [Clone, Eq, Debug, Default, DeserializeOwned, Serialize] {
        description: String, tags: Vec<String>, kind: String, custom: BTreeMap<String, String>, changes: u64,
        metadata_check_and_set_required: bool, keep_versions: Option<u32>,
        keep_versions_in_force: Option<u32>, check_and_set_required: bool, lifetime_ms: Option<u64>,
        disclosures: Option<u32>, on_end: OnEnd, protected: bool,
    }
    AddMember [Clone, Eq, Debug, Serialize, DeserializeOwned] { name: String, timeout_ms: Option<u64> }
    ApiKeyEntry [Clone, Eq, Debug, Serialize, DeserializeOwned] {
        id: String, allows: KeyAllows, description: String, owner: Option<String>, created_ms: u64,
        expires_ms: Option<u64>,
    }
    ApiKeyList [Clone, Eq, Debug, Serialize, DeserializeOwned] { keys: Vec<ApiKeyEntry>, has_more: bool }
    ApproveDevice [Clone, Eq, Debug, Serialize, DeserializeOwned] { device: String, approved: bool }
    AskedPath [Clone, Eq, Debug, Serialize, DeserializeOwned] {
        namespace: Option<String>, operation: String, path: String, policies: Vec<String>,
        token: Option<String>,
    }
    AuditArchived [Copy, Eq, Debug, Serialize, DeserializeOwned] { records: u64 }
    AuditCheckpoint [Clone, Eq, Debug, Serialize, DeserializeOwned] {
        checkpoint: String, unsigned_by: Vec<String>, size: u64, place_proof: Option<Vec<Hash>>,
        consistency_proof: Option<Vec<Hash>>,
    }
    AuditCheckpointRequest [Clone, Eq, Debug, Default, Serialize, DeserializeOwned] {
        secret: Option<String>, previous_size: Option<u64>,
    }
    AuditEntry [Clone, Eq, Debug, Serialize, DeserializeOwned] {
        id: String, time_ms: u64, action: String, outcome: String, secret: Option<String>,
        store: Option<String>, version: Option<u32>, principal: Option<String>, device: Option<String>,
        remote: Option<String>, api: Option<String>, asked: Option<AskedPath>, request_id: Option<String>,
        node: Option<String>, node_id: u64, detail: Option<String>, access: ToldAccess, attempts: u32,
        error: Option<String>,
    }
    AuditEvent [Clone, Eq, Debug, Serialize, DeserializeOwned] { leaf: u64, record: AuditEntry }
    AuditExport [Clone, Eq, Debug, Serialize, DeserializeOwned] {
        records: Vec<ProvenRecord>, next: Option<String>, pruned: Option<Preimage>,
    }
    AuditExportRequest [Clone, Eq, Debug, Default, Serialize, DeserializeOwned] {
        size: u64, secret: Option<String>, since_ms: Option<u64>, until_ms: Option<u64>, first: Option<u64>,
        cursor: Option<String>,
    }
    AuditKey [Clone, Eq, Debug, Serialize, DeserializeOwned] {
        key: String, nodes: Vec<String>, former: Vec<String>, former_logs: Vec<String>,
    }
    AuditLimit [Clone, Eq, Debug, Default, Serialize, DeserializeOwned] {
        limit_bytes: Option<u64>, at_limit: Option<AtAuditLimit>, keep_days: Option<u32>,
    }
    AuditList [Clone, Eq, Debug, Serialize, DeserializeOwned] {
        records: Vec<AuditEntry>, next: Option<String>,
    }
    AuditListRequest [Clone, Eq, Debug, Default, Serialize, DeserializeOwned] {
        since_ms: Option<u64>, until_ms: Option<u64>, secret: Option<String>, store: Option<String>,
        principal: Option<String>, action: Option<String>, outcome: Option<String>, subject: Option<String>,
        purpose: Option<String>, effect: Option<String>, limit: Option<usize>, cursor: Option<String>,
        newest_first: bool,
    }
    Authorities [Clone, Eq, Debug, Serialize, DeserializeOwned] { authorities: Option<String> }
    AuthorityRotated [Clone, Eq, Debug, Serialize, DeserializeOwned] { earlier_until_ms: Option<u64> }
    CertificateList [Clone, Eq, Debug, Serialize, DeserializeOwned] { certificates: Vec<KnownCertificate> }
    CertificateRevoked [Clone, Eq, Debug, Serialize, DeserializeOwned] {
        fingerprint: String, name: Option<String>, was_revoked: bool,
    }
    ChangeEvent [Clone, Eq, Debug, Serialize, DeserializeOwned] {
        secret: String, store: Option<String>, version: Option<u32>,
    }
    ClosingEvent [Clone, Eq, Debug, Serialize, DeserializeOwned] { reason: ClosingReason }
    CloudEvent<Value> [Clone, Eq, Debug, Serialize, DeserializeOwned] {
        specversion: String, id: String, source: String, kind: String, subject: Option<String>, time: String,
        data: Value,
    }
    ClusterMembers [Clone, Eq, Debug, Serialize, DeserializeOwned] {
        cluster_id: Option<String>, leader_id: Option<u64>, term: u64, joint: bool, unconfirmed: bool,
        members: Vec<MemberEntry>,
    }
    CreateApiKey [Clone, Default, Eq, Debug, Serialize, DeserializeOwned] {
        scopes: Scopes, tags: Tags, description: String, ttl_ms: Option<u64>,
    }
    CreateAuthKey [Clone, Default, Eq, Debug, Serialize, DeserializeOwned] {
        reusable: bool, ephemeral: bool, preauthorized: bool, tags: Tags, description: String,
        ttl_ms: Option<u64>,
    }
    CreateScalewayKey [Clone, Eq, Debug, Serialize, DeserializeOwned] {
        project_id: Option<String>, permission: Permission, path: Option<String>, ttl_ms: Option<u64>,
    }
    DeleteApiKey [Clone, Eq, Debug, Serialize, DeserializeOwned] { id: String, with_devices: bool }
    DeleteDevice [Clone, Eq, Debug, Serialize, DeserializeOwned] { device: String }
    DeletedApiKey [Clone, Eq, Debug, Serialize, DeserializeOwned] { id: String, devices: usize }
    DeviceEntry [Clone, Eq, Debug, Serialize, DeserializeOwned] {
        id: String, name: String, kind: String, tags: Tags, approval: Approval, ephemeral: bool, key: String,
        owner: Option<String>, joined_ms: u64, expires_ms: Option<u64>,
    }
    DeviceList [Clone, Eq, Debug, Serialize, DeserializeOwned] { devices: Vec<DeviceEntry>, has_more: bool }
    EnrolsMachines [Clone, Default, Eq, Debug, Serialize, DeserializeOwned] {
        reusable: bool, ephemeral: bool, preauthorized: bool, tags: Tags,
    }
    ErrorBody [Clone, Eq, Debug, Serialize, DeserializeOwned] { error: ErrorDetail }
    ErrorDetail [Clone, Eq, Debug, Serialize, DeserializeOwned] { code: ErrorCode, message: String }
    Followed [] { after: u64, event: Option<Received> }
    Health [Clone, Eq, Debug, Serialize, DeserializeOwned] { state: HealthState }
    ImportSecret<InBase64> [Serialize] {
        mount: String, secret: String, source: String, active: Option<u32>, about: AboutSecret,
        versions: Vec<ImportVersion<InBase64>>, dry_run: bool,
    }
    ImportVersion<InBase64> [Serialize] {
        version: Option<u32>, written: String, state: StateThere, value: Option<InBase64>,
        description: String, expires_ms: Option<u64>, on_end: OnEnd,
    }
    Join [Serialize, DeserializeOwned] { key: Zeroizing<String>, csr: String, name: String, kind: String }
    KnownCertificate [Clone, Eq, Debug, Serialize, DeserializeOwned] {
        fingerprint: String, revoked: bool, revoked_ms: Option<u64>, name: Option<String>,
        expires_ms: Option<u64>, last_shown_ms: Option<u64>, shown_from: Option<String>,
        open_connections: usize,
    }
    ListDevices [Clone, Default, Eq, Debug, Serialize, DeserializeOwned] {
        after: Option<String>, limit: Option<usize>,
    }
    MachineCertificate [Clone, Eq, Debug, Serialize, DeserializeOwned] {
        device: String, name: String, certificate: String, expires_ms: u64, authorities: Option<String>,
    }
    MadeKey [Serialize, DeserializeOwned] { id: String, key: Zeroizing<String>, expires_ms: Option<u64> }
    MemberChanged [Clone, Eq, Debug, Serialize, DeserializeOwned] { id: u64 }
    MemberEntry [Clone, Eq, Debug, Serialize, DeserializeOwned] {
        id: u64, name: String, address: String, voter: bool, matched_index: Option<u64>,
        last_acknowledged_ms: Option<u64>, behind_bytes: Option<u64>, disk_below_reserve: Option<bool>,
        snapshot_sent_bytes: Option<u64>, snapshot_total_bytes: Option<u64>,
    }
    MemberId [Clone, Eq, Debug, Serialize, DeserializeOwned] { id: u64, timeout_ms: Option<u64> }
    NodeVerification [Clone, Eq, Debug, Serialize, DeserializeOwned] {
        id: u64, name: String, index: Option<u64>, scanned: Option<String>, running: Option<String>,
        error: Option<String>,
    }
    Opening [Clone, Eq, Debug, Serialize, DeserializeOwned] { salt: Hash, plain: String }
    OwnDevice [Clone, Eq, Debug, Serialize, DeserializeOwned] {
        device: String, name: String, tags: Vec<String>, authorities: Option<String>,
    }
    ProvenRecord [Clone, Eq, Debug, Serialize, DeserializeOwned] {
        leaf: u64, time_ms: u64, action: String, outcome: String, preimage: Vec<u8>, proof: Vec<Hash>,
        opening: Option<Opening>,
    }
    PrunedEvent [Clone, Eq, Debug, Serialize, DeserializeOwned] { first: u64, last: u64 }
    Received [] { json: String, event: CloudEvent<Value> }
    Rekey [Clone, Eq, Debug, Serialize, DeserializeOwned] { key_file: String }
    RemovedMount [Clone, Eq, Debug, Serialize, DeserializeOwned] {
        accessor: String, kind: String, path: String, removed_ms: u64, until_ms: Option<u64>,
    }
    RemovedMounts [Clone, Eq, Debug, Serialize, DeserializeOwned] { mounts: Vec<RemovedMount> }
    Renew [Clone, Eq, Debug, Serialize, DeserializeOwned] { csr: String }
    ResealProgress [Clone, Eq, Debug, Serialize, DeserializeOwned] {
        key_term: u32, secrets_seen: u64, parts_resealed: u64, finished: bool,
    }
    RevokeCertificate [Clone, Eq, Debug, Default, Serialize, DeserializeOwned] {
        certificate: Option<String>, fingerprint: Option<String>, although_in_use: bool,
    }
    RootToken [Serialize, DeserializeOwned] { token: Zeroizing<String>, accessor: String }
    RotateAuthority [Clone, Eq, Debug, Default, Serialize, DeserializeOwned] { after_leak: bool }
    ScalewayKey [Serialize, DeserializeOwned] {
        access_key: String, secret_key: Zeroizing<String>, project_id: String, expires_ms: Option<u64>,
    }
    SealStatus [Clone, Eq, Debug, Serialize, DeserializeOwned] {
        sealed: bool, reason: Option<String>, waits_for: Option<String>, seal_key_id: Option<String>,
        keyring_id: Option<String>, key_term: Option<u32>, reseal: Option<ResealProgress>,
        warning: Option<String>,
    }
    SecretImported [Clone, Eq, Debug, Default, DeserializeOwned, Serialize] {
        made: Vec<u32>, changed: bool, missing: Vec<u32>, unsure: Vec<u32>, only_numbers: Vec<u32>,
        differences: Vec<String>,
    }
    SecretInfo [Clone, Eq, Debug, DeserializeOwned] { name: String, versions: Vec<u32>, active_version: u32 }
    SecretValue [] { value: Zeroizing<Vec<u8>>, version: u32 }
    Settings [Clone, Debug] {
        addresses: Vec<String>, authority: PathBuf, identity: Option<(PathBuf, PathBuf)>, timeout: Duration,
    }
    Status [Clone, PartialEq, Debug, Serialize, DeserializeOwned] {
        cluster_id: Option<String>, cluster_name: String, node_id: Option<u64>, node_name: String,
        role: NodeRole, removed: bool, quorum_lost: bool, leader_id: Option<u64>, term: u64,
        last_log_index: Option<u64>, committed_index: Option<u64>, applied_index: Option<u64>,
        snapshot_index: Option<u64>, purged_index: Option<u64>, sealed: bool, sealed_reason: Option<String>,
        waits_for: Option<String>, seal_warning: Option<String>, state_digest: Option<String>,
        state_digest_index: Option<u64>, staleness_ms: Option<u64>, version: String, rules_version: u32,
        dev: bool, state_time_ms: u64, clock_skew_ms: Option<i64>, clock_refuses_lead: bool,
        verification: Option<VerificationProgress>, joint: bool, grants_digest: String,
        grants_error: Option<String>, grants_warning: Option<String>, reload_errors: Vec<String>,
        audit_bytes: u64, audit_limit_bytes: u64, audit_at_limit: AtAuditLimit, audit_keep_days: u32,
        audit_records: u64, audit_archived_records: u64, audit_full_in_ms: Option<u64>, free_bytes: u64,
        out_of_space: bool, halted: Option<String>,
    }
    StreamRequest [Clone, Eq, Debug, Default] {
        after: Option<u64>, since_ms: Option<u64>, until_ms: Option<u64>, secret: Option<String>,
        action: Option<String>, outcome: Option<String>, principal: Option<String>, api: Option<String>,
        subject: Option<String>, purpose: Option<String>, effect: Option<String>, format: Option<String>,
    }
    TailnetRights [Clone, Default, Eq, Debug, Serialize, DeserializeOwned] { scopes: Scopes, tags: Tags }
    ToldAccess [Clone, Eq, Debug, Default, Serialize, DeserializeOwned] {
        subject: Option<String>, purpose: Option<String>, effect: Option<String>,
        resource_ref: Option<String>, decision_id: Option<String>, decided_by: Option<String>,
        obligations: Vec<String>,
    }
    TransferLeadership [Clone, Eq, Debug, Default, Serialize, DeserializeOwned] {
        to: Option<u64>, timeout_ms: Option<u64>,
    }
    Verification [Clone, Eq, Debug, Serialize, DeserializeOwned] {
        agreed: bool, nodes: Vec<NodeVerification>,
    }
    VerificationProgress [Copy, Eq, Debug, Serialize, DeserializeOwned] {
        scanned_bytes: u64, total_bytes: u64,
    }
    VersionCreated [Clone, Eq, Debug, Serialize, DeserializeOwned] { version: u32, active: bool }
}

unit_enums! {
    Access [Copy, Ord, Debug] { Read, Write }
    AtAuditLimit [Copy, Eq, Debug, Default, DeserializeOwned, Serialize] {
        PruneOldest, RefuseDisclosures, PruneArchived,
    }
    ClosingReason [Copy, Eq, Debug, Serialize, DeserializeOwned] {
        Stopping, Sealed, Unavailable, Denied, Finished,
    }
    ErrorCode [Copy, Eq, Debug, Serialize, DeserializeOwned] {
        InvalidRequest, UnknownKey, Denied, NotFound, MethodNotAllowed, TooSlow, Conflict, TooLarge,
        UnknownHost, RateLimited, Sealed, OutcomeUnknown, Unavailable, Internal,
    }
    HealthState [Copy, Eq, Debug, Serialize, DeserializeOwned] {
        Leader, Follower, Learner, Clock, Removed, Halted, Sealed, NoQuorum, NoSpace,
    }
    NodeRole [Copy, Eq, Debug, Serialize, DeserializeOwned] { Unformed, Learner, Follower, Candidate, Leader }
    OnEnd [Copy, Eq, Debug, Default, DeserializeOwned, Serialize] { Disable, Delete, DeleteForAWeek }
    Permission [Copy, Ord, Debug, Serialize, DeserializeOwned] { Read, Write, Full }
    Repetition [Copy, Eq, Debug] { Harmless, Harmful }
    Scope [Copy, Ord, Debug] { AuthKeys, OauthKeys, Devices, ApiAccessTokens, All, Secrets }
    StateThere [Copy, Eq, Debug, Default, DeserializeOwned, Serialize] {
        Enabled, Disabled, Deleted, Recoverable, Destroyed,
    }
}

implements!(Approval: Copy, Eq, Debug, Serialize, DeserializeOwned);
implements!(ClientError: Debug, Clone, Eq, Error);
implements!(Hash: Copy, Eq, Debug, Serialize, DeserializeOwned);
implements!(InBase64: Serialize);
implements!(JoinAnswer: Clone, Eq, Debug, Serialize, DeserializeOwned);
implements!(KeyAllows: Clone, Eq, Debug, Serialize, DeserializeOwned);
implements!(Preimage: Clone, Eq, Debug, Serialize, DeserializeOwned);
implements!(Scopes: Clone, Default, Eq, Debug, Serialize, DeserializeOwned);
implements!(SettingsError: Debug, Clone, Eq, Error);

const _: fn([u8; 32]) -> Hash = Hash;
const _: fn(Plaintext) -> InBase64 = InBase64;
const _: fn(Vec<u8>) -> Preimage = Preimage;
const _: fn(String) -> SettingsError = SettingsError;

const _: fn(ClientError) -> String = |error| match error {
    ClientError::NotFound(message)
    | ClientError::Denied(message)
    | ClientError::Invalid(message)
    | ClientError::Unavailable(message)
    | ClientError::OutcomeUnknown(message)
    | ClientError::Other(message) => message,
};

const _: fn(Approval) -> Option<u64> = |approval| match approval {
    Approval::Given | Approval::Withdrawn => None,
    Approval::Awaited { until_ms } => Some(until_ms),
};

const _: fn(JoinAnswer) -> (Option<MachineCertificate>, Option<String>) = |answer| match answer {
    JoinAnswer::Joined(certificate) => (Some(certificate), None),
    JoinAnswer::Waiting { device } => (None, Some(device)),
};

const _: fn(KeyAllows) = |allows| match allows {
    KeyAllows::Scaleway {
        project_id,
        permission,
        path,
    } => drop::<(String, Permission, String)>((project_id, permission, path)),
    KeyAllows::Auth(enrols) => drop::<EnrolsMachines>(enrols),
    KeyAllows::Api(rights) | KeyAllows::Client(rights) => drop::<TailnetRights>(rights),
};

// The entry may be behind further references or pointers.
const _: fn(&conclave::audit::AuditEntry, Box<conclave::audit::AuditEntry>) -> bool =
    |entry, boxed| AuditEntry::with_access(entry, |_| None) == AuditEntry::with_access(&boxed, |_| None);
