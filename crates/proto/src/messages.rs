//! The messages of Conclave's own API, shared by server and client. JSON; field names as here.
//!
//! | route | request | answer | right |
//! |---|---|---|---|
//! | `GET /conclave/v1/health` | – | [`Health`] | none |
//! | `GET /conclave/v1/status` | – | [`Status`] | `operate` |
//! | `POST /conclave/v1/audit/list` | [`AuditListRequest`] | [`AuditList`] | `audit` |
//! | `POST /conclave/v1/audit/limit` | [`AuditLimit`] | [`AuditLimit`] | `operate` |
//! | `POST /conclave/v1/audit/archived` | [`AuditArchived`] | [`AuditArchived`] | `operate` |
//! | `GET /conclave/v1/audit/key` | – | [`AuditKey`] | `audit` |
//! | `POST /conclave/v1/audit/checkpoint` | [`AuditCheckpointRequest`] | [`AuditCheckpoint`] | `audit` |
//! | `GET /conclave/v1/audit/checkpoint` | – | a signed note, in plain text | `audit` |
//! | `GET /conclave/v1/audit/tile/<L>/<N>[.p/<W>]` | – | hashes, as C2SP's tlog-tiles has them | `audit` |
//! | `POST /conclave/v1/audit/export` | [`AuditExportRequest`] | [`AuditExport`] | `audit` |
//! | `GET /conclave/v1/audit/stream` | a query, [`StreamRequest`] | events ([`events`]) | `audit` |
//! | `GET /conclave/v1/events/stream` | the same | events | any; `info` for each secret |
//! | `POST /conclave/v1/secrets/create-version` | [`CreateVersion`] | [`VersionCreated`] | `create-version`, and `activate` to activate |
//! | `POST /conclave/v1/secrets/delete` | [`DeleteSecret`] | [`SecretDeleted`] | `delete` |
//! | `POST /conclave/v1/secrets/import` | [`ImportSecret`] | [`SecretImported`] | `put`, `create-version`, `activate` and `delete` |
//! | `GET /conclave/v1/cluster` | – | [`ClusterMembers`] | `operate` |
//! | `GET /conclave/v1/cluster/versions` | – | [`ClusterVersions`] | `operate` |
//! | `POST /conclave/v1/cluster/add` | [`AddMember`] | [`MemberChanged`] | `operate` |
//! | `POST /conclave/v1/cluster/promote` | [`MemberId`] | [`MemberChanged`] | `operate` |
//! | `POST /conclave/v1/cluster/remove` | [`MemberId`] | [`MemberChanged`] | `operate` |
//! | `POST /conclave/v1/cluster/replace` | [`MemberId`] (the predecessor) | [`MemberChanged`] | `operate` |
//! | `POST /conclave/v1/cluster/transfer` | [`TransferLeadership`] | [`MemberChanged`] (the new leader) | `operate` |
//! | `POST /conclave/v1/cluster/verify` | [`Verify`] | [`Verification`] | `operate` |
//! | `GET /conclave/v1/seal` | – | [`SealStatus`] | `operate` |
//! | `POST /conclave/v1/seal/retry` | – | [`SealStatus`], also of a node that stays sealed | `operate` |
//! | `POST /conclave/v1/seal/rotate` | – | [`SealStatus`] | `operate` |
//! | `POST /conclave/v1/seal/rotate-after-leak` | – | [`SealStatus`] | `operate` |
//! | `POST /conclave/v1/seal/rekey` | [`Rekey`] | [`SealStatus`] | `operate` |
//! | `GET /conclave/v1/certificates` | – | [`CertificateList`] | `operate` |
//! | `POST /conclave/v1/certificates/revoke` | [`RevokeCertificate`] | [`CertificateRevoked`] | `operate` |
//! | `POST /conclave/v1/certificates/rotate` | [`RotateAuthority`] | [`AuthorityRotated`] | `operate` |
//! | `GET /conclave/v1/mounts/removed` | – | [`RemovedMounts`] | `operate` |
//! | `POST /conclave/v1/mounts/restore` | [`RestoreMount`] | [`RemovedMount`] | `operate` |
//! | `POST /conclave/v1/vault/root-token` | – | [`RootToken`] | `operate`, and all others on all secrets |
//! | `GET /conclave/v1/keys` | – | [`ApiKeyList`] | `operate` |
//! | `POST /conclave/v1/keys/create-scaleway` | [`CreateScalewayKey`] | [`ScalewayKey`] | `operate`, and the key's permissions in its mounts |
//! | `POST /conclave/v1/keys/create` | [`CreateAuthKey`] | [`MadeKey`] | `operate` |
//! | `POST /conclave/v1/keys/create-api` | [`CreateApiKey`] | [`MadeKey`] | `operate` |
//! | `POST /conclave/v1/keys/delete` | [`DeleteApiKey`] | [`DeletedApiKey`] | `operate` |
//! | `POST /conclave/v1/devices/list` | [`ListDevices`] | [`DeviceList`] | `operate` |
//! | `POST /conclave/v1/devices/approve` | [`ApproveDevice`] | [`DeviceEntry`] | `operate` |
//! | `POST /conclave/v1/devices/delete` | [`DeleteDevice`] | [`DeviceEntry`] | `operate` |
//! | `GET /conclave/v1/join` | – | [`Authorities`] | none |
//! | `POST /conclave/v1/join` | [`Join`] | [`JoinAnswer`] | a key that enrols machines |
//! | `POST /conclave/v1/renew` | [`Renew`] | [`MachineCertificate`] | a machine's own certificate |
//! | `GET /conclave/v1/device` | – | [`OwnDevice`] | the same |
//!
//! Any other answer is an [`ErrorBody`]. Times are milliseconds since 1970-01-01T00:00:00Z; ids are
//! decimal (Raft ids) or lower-case hexadecimal (everything else).
//!
//! [`StreamRequest`]: super::events::StreamRequest
//! [`events`]: super::events

mod devices;
mod import;
mod versions;

pub use conclave_audit_retention::OnEnd;
pub use devices::{ApproveDevice, DeleteDevice, DeviceEntry, DeviceList, ListDevices};
pub use import::{AboutSecret, ImportSecret, ImportVersion, InBase64, SecretImported, StateThere};
pub use versions::{ClusterVersions, MemberVersion};

use crate::{
    Permission,
    bundle::{Hash, Preimage, ProvenRecord},
    tailnet_rights::{EnrolsMachines, Scopes, TailnetRights},
};
use conclave_audit_retention::AtAuditLimit;
use conclave_types::name::Tags;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use zeroize::Zeroizing;

pub use crate::audit_entry::AuditEntry;

/// Adds exactly this version. It holds a value, so it cannot be printed.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CreateVersion<'a> {
    /// The secret's name. One that is not there is made.
    pub secret: String,
    /// From 1 to 4,294,967,295. It must never have had a value.
    pub version: u32,
    /// Whether it becomes the active version. Else that stays which is, if any.
    pub activate: bool,
    /// A string in standard base64, as it stands in the body.
    #[serde(borrow)]
    pub value: &'a RawValue,
}

/// Destroys a secret with all its versions.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeleteSecret {
    /// The secret's name.
    pub secret: String,
}

/// The secret does not exist any more.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SecretDeleted {
    /// False if it did not exist before either.
    pub deleted: bool,
}

/// A version was added.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct VersionCreated {
    /// Its number.
    pub version: u32,
    /// Whether it is the active one.
    pub active: bool,
}

/// An answer that is no success.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ErrorBody {
    pub error: ErrorDetail,
}

/// What went wrong.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ErrorDetail {
    /// What went wrong, for programs.
    pub code: ErrorCode,
    /// What went wrong, for people.
    pub message: String,
}

/// What went wrong, for programs. Each has one HTTP status.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ErrorCode {
    /// 400: the request is not one that can be understood.
    InvalidRequest,
    /// 401: the key that was presented is not known, or lives no longer.
    UnknownKey,
    /// 403: the caller is unknown or has no right to this.
    Denied,
    /// 404: there is nothing there.
    NotFound,
    /// 405: the route takes another method.
    MethodNotAllowed,
    /// 408: the request body was sent too slowly.
    TooSlow,
    /// 409: the present state of the cluster refuses this; the message says what to do.
    Conflict,
    /// 413: too large.
    TooLarge,
    /// 421: this host is not served here.
    UnknownHost,
    /// 429: over a rate.
    RateLimited,
    /// 503: this node is sealed.
    Sealed,
    /// 503: no majority answered in time; the outcome is unknown.
    OutcomeUnknown,
    /// 503: no leader, too much waiting, or no space; nothing was done.
    Unavailable,
    /// 500: this node is damaged or has a defect.
    Internal,
}

/// Revokes one certificate, for good. Exactly one of `certificate` and `fingerprint` is given.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RevokeCertificate {
    /// The certificate by PEM; of a chain the first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<String>,
    /// Its SHA-256 fingerprint in hexadecimal, with or without colons.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<String>,
    /// Also if the caller calls by it, or a node uses it now.
    #[serde(default)]
    pub although_in_use: bool,
}

/// A certificate is revoked.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CertificateRevoked {
    /// Its SHA-256 fingerprint.
    pub fingerprint: String,
    /// Whom it names, where that is known.
    pub name: Option<String>,
    /// Whether it was revoked before.
    pub was_revoked: bool,
}

/// Has another certificate authority sign for machines that join.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RotateAuthority {
    /// Whether the earlier ones may be somebody else's: no certificate of theirs counts from then on.
    #[serde(default)]
    pub after_leak: bool,
}

/// Another authority signs for machines.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AuthorityRotated {
    /// Until when certificates of the earlier ones count. `null`: they do not.
    pub earlier_until_ms: Option<u64>,
}

/// Mounts of Vault's API that were taken away and can be brought back, the latest first.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RemovedMounts {
    pub mounts: Vec<RemovedMount>,
}

/// One of them.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RemovedMount {
    /// By which it is told from others that lay there.
    pub accessor: String,
    /// What answers there: `kv`, `approle`.
    #[serde(rename = "type")]
    pub kind: String,
    /// Its path from the root namespace, which ends in a slash.
    pub path: String,
    /// When it was taken away.
    pub removed_ms: u64,
    /// Until when it can be brought back. `None`: for ever.
    pub until_ms: Option<u64>,
}

/// Brings a mount back.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RestoreMount {
    /// Its path from the root namespace, or its accessor. Of several that lay at a path the latest is meant.
    pub mount: String,
}

/// A token that may do everything in Vault's API, until it is revoked. It cannot be printed.
#[derive(Serialize, Deserialize)]
pub struct RootToken {
    /// What its holder presents. It is kept nowhere.
    #[serde(with = "wiped_text")]
    pub token: Zeroizing<String>,
    /// By which it is found and revoked without that.
    pub accessor: String,
}

/// Makes a key for Scaleway's API.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CreateScalewayKey {
    /// The project that it is for, a UUID. `None`: the default one.
    #[serde(default)]
    pub project_id: Option<String>,
    /// What may be done: each includes the ones before it.
    pub permission: Permission,
    /// With the secrets in this folder and below it. `None`: with all of the project.
    #[serde(default)]
    pub path: Option<String>,
    /// How long it lives. `None`: until it is deleted.
    #[serde(default)]
    pub ttl_ms: Option<u64>,
}

/// A key for Scaleway's API. It cannot be printed.
#[derive(Serialize, Deserialize)]
pub struct ScalewayKey {
    /// By which it is found and deleted.
    pub access_key: String,
    /// What its holder presents. It is kept nowhere.
    #[serde(with = "wiped_text")]
    pub secret_key: Zeroizing<String>,
    /// The project that it is for.
    pub project_id: String,
    /// When it ends, if it does.
    pub expires_ms: Option<u64>,
}

/// The keys that live.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ApiKeyList {
    /// The oldest first.
    pub keys: Vec<ApiKeyEntry>,
    /// Whether there are more than are listed.
    pub has_more: bool,
}

/// A key, without what its holder presents.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ApiKeyEntry {
    /// By which it is deleted; for Scaleway's API the access key.
    pub id: String,
    /// What it allows.
    #[serde(flatten)]
    pub allows: KeyAllows,
    /// What people say of it.
    pub description: String,
    /// To whom it belongs. `None`: to nobody, as what OAuth clients make.
    pub owner: Option<String>,
    /// When it was made.
    pub created_ms: u64,
    /// When it ends, if it does.
    pub expires_ms: Option<u64>,
}

/// What a key allows, by its kind.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum KeyAllows {
    /// Something on a project's secrets, in Scaleway's API.
    Scaleway {
        /// The project that it is for.
        project_id: String,
        /// What may be done.
        permission: Permission,
        /// With the secrets in this folder and below it.
        path: String,
    },
    /// To enrol machines.
    Auth(EnrolsMachines),
    /// To call Tailscale's API, and the others with the scope `secrets`.
    Api(TailnetRights),
    /// To get tokens that do so for an hour.
    Client(TailnetRights),
}

/// Makes a key that enrols machines.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct CreateAuthKey {
    /// More than one machine.
    pub reusable: bool,
    /// Each is removed once it has been away for 30 minutes.
    pub ephemeral: bool,
    /// None waits for approval.
    pub preauthorized: bool,
    /// What they are tagged with.
    pub tags: Tags,
    /// What people say of the key.
    pub description: String,
    /// How long it lives. `None`: 90 days, which is the longest.
    pub ttl_ms: Option<u64>,
}

/// Makes a key to call APIs with.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct CreateApiKey {
    /// What it opens. One at least.
    pub scopes: Scopes,
    /// What its holder is tagged with: grants name it, and it can give no other tags away.
    pub tags: Tags,
    /// What people say of the key.
    pub description: String,
    /// How long it lives. `None`: 90 days, which is the longest.
    pub ttl_ms: Option<u64>,
}

/// A key of Tailscale's API that was made. It cannot be printed.
#[derive(Serialize, Deserialize)]
pub struct MadeKey {
    /// By which it is found and deleted.
    pub id: String,
    /// What its holder presents. It is kept nowhere.
    #[serde(with = "wiped_text")]
    pub key: Zeroizing<String>,
    /// When it ends.
    pub expires_ms: Option<u64>,
}

/// Deletes a key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeleteApiKey {
    /// [`ApiKeyEntry::id`]
    pub id: String,
    /// Whether the machines go as well that joined with it.
    #[serde(default)]
    pub with_devices: bool,
}

/// What was deleted.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DeletedApiKey {
    /// The key's id.
    pub id: String,
    /// How many machines went with it.
    pub devices: usize,
}

mod wiped_text {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use zeroize::Zeroizing;

    pub fn serialize<S: Serializer>(text: &Zeroizing<String>, serializer: S) -> Result<S::Ok, S::Error> {
        text.as_str().serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Zeroizing<String>, D::Error> {
        String::deserialize(deserializer).map(Zeroizing::new)
    }
}

/// The certificates that are revoked, and those that were shown to this node since it started.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CertificateList {
    /// In the order of their fingerprints.
    pub certificates: Vec<KnownCertificate>,
}

/// A certificate that a node knows.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KnownCertificate {
    /// Its SHA-256 fingerprint; of a revoked one only the first half, where somebody deleted the rest.
    pub fingerprint: String,
    /// Whether it is revoked.
    pub revoked: bool,
    /// When it was revoked.
    pub revoked_ms: Option<u64>,
    /// Whom it names: a client as `type:name`, a node as `conclave://CLUSTER/NODE`.
    pub name: Option<String>,
    /// When it ends.
    pub expires_ms: Option<u64>,
    /// When it was last shown to this node.
    pub last_shown_ms: Option<u64>,
    /// The address that it was last shown from; none of this node's own.
    pub shown_from: Option<String>,
    /// Connections with this node that are open by it.
    pub open_connections: usize,
}

/// How a node stands, for load balancers. The HTTP status tells the states apart.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Health {
    /// The state that the HTTP status stands for.
    pub state: HealthState,
}

/// A node's state, worst first where several hold: `halted`, `removed`, `sealed`, `no_quorum`,
/// `no_space`, `clock`, then its role. Every 2xx serves, so a load balancer that takes 200 to 299 as healthy
/// sends clients to all nodes that serve, and one that takes 200 alone to the leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HealthState {
    /// 200: leads and serves.
    Leader,
    /// 202: follows, and serves through the leader.
    Follower,
    /// 203: receives the log, does not vote yet, and serves through the leader.
    Learner,
    /// 203: serves, but may not lead because its clock is wrong.
    Clock,
    /// 410: was a member and is none any more; it takes part in nothing.
    Removed,
    /// 500: halted; the log says why.
    Halted,
    /// 503: has no seal key.
    Sealed,
    /// 504: knows of no leader that a majority follows, or has not received yet what the others store.
    NoQuorum,
    /// 507: its disk is below its reserve.
    NoSpace,
}

/// Everything about a node.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Status {
    /// The cluster's id; `None` before it is formed or joined.
    pub cluster_id: Option<String>,
    /// The configured cluster name.
    pub cluster_name: String,
    /// The Raft id of this node's data directory; `None` while it is empty.
    pub node_id: Option<u64>,
    /// The configured node name.
    pub node_name: String,
    /// This node's part.
    pub role: NodeRole,
    /// Whether it was a member and is none any more; it takes part in nothing then.
    #[serde(default)]
    pub removed: bool,
    /// Whether no majority has confirmed anything to this node of late; it serves nothing then.
    #[serde(default)]
    pub quorum_lost: bool,
    /// The Raft id of the leader, as far as this node knows.
    pub leader_id: Option<u64>,
    /// The present term.
    pub term: u64,
    /// Index of the last entry in the log.
    pub last_log_index: Option<u64>,
    /// Index of the last entry known to be committed.
    pub committed_index: Option<u64>,
    /// Index of the last applied entry.
    pub applied_index: Option<u64>,
    /// Index of the last entry in the latest snapshot.
    pub snapshot_index: Option<u64>,
    /// Index of the last entry purged from the log.
    pub purged_index: Option<u64>,
    /// Whether this node has no keys open, also while it only waits for them.
    pub sealed: bool,
    /// What is wrong with its seal key; `None` also while it only waits.
    pub sealed_reason: Option<String>,
    /// What it waits for before it can serve, though nothing is wrong with its seal key: to be let into the cluster, or for
    /// what is stored there.
    #[serde(default)]
    pub waits_for: Option<String>,
    /// Why it will start sealed, though it has its keys now.
    #[serde(default)]
    pub seal_warning: Option<String>,
    /// The state's digest at `state_digest_index`.
    pub state_digest: Option<String>,
    /// The last index at which the digest was kept.
    pub state_digest_index: Option<u64>,
    /// Age of this node's last quorum confirmation; `None`: it had none yet.
    pub staleness_ms: Option<u64>,
    /// Conclave's version.
    pub version: String,
    /// The version of apply's rules in force.
    pub rules_version: u32,
    /// Whether the cluster was made for development.
    pub dev: bool,
    /// State time.
    pub state_time_ms: u64,
    /// Distance of this node's wall clock from the voters' median, once compared.
    pub clock_skew_ms: Option<i64>,
    /// Whether its clock keeps this node from leading.
    pub clock_refuses_lead: bool,
    /// How far this node is with a verification; `None`: none runs.
    #[serde(default)]
    pub verification: Option<VerificationProgress>,
    /// Whether a change of the membership is between its two steps: old and new voters both decide.
    #[serde(default)]
    pub joint: bool,
    /// Digest of the grants in force on this node.
    pub grants_digest: String,
    /// Why the grants could not be read the last time they should have been.
    pub grants_error: Option<String>,
    /// Which rights over the cluster the grants give nobody any more, if somebody had them before a reload.
    #[serde(default)]
    pub grants_warning: Option<String>,
    /// What else the last reload (SIGHUP) left as it was, and why: certificates, lists of revoked ones, the
    /// configuration itself. Of the seal key `seal_warning` tells.
    #[serde(default)]
    pub reload_errors: Vec<String>,
    /// Bytes of audit records kept.
    pub audit_bytes: u64,
    /// The limit of those.
    pub audit_limit_bytes: u64,
    /// What happens there.
    #[serde(default)]
    pub audit_at_limit: AtAuditLimit,
    /// Days after which records are pruned; 0: none is for its age.
    #[serde(default)]
    pub audit_keep_days: u32,
    /// How many audit records were made, pruned ones included.
    #[serde(default)]
    pub audit_records: u64,
    /// So many of them, from the first on, are archived.
    #[serde(default)]
    pub audit_archived_records: u64,
    /// In how many milliseconds values are refused because the audit is full, if records go on to come as they did
    /// and none is archived any more; `None`: never.
    #[serde(default)]
    pub audit_full_in_ms: Option<u64>,
    /// Free bytes on the data directory's file system.
    pub free_bytes: u64,
    /// Whether those are below the reserve.
    pub out_of_space: bool,
    /// Why the node halted.
    pub halted: Option<String>,
}

/// A node's part in the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeRole {
    /// The data directory is empty.
    Unformed,
    Learner,
    Follower,
    Candidate,
    Leader,
}

/// How much audit is kept. In a request, what is left out stays as it is; an answer holds all.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AuditLimit {
    /// Bytes of records and their keys, at least 16 KiB.
    pub limit_bytes: Option<u64>,
    /// What happens there.
    pub at_limit: Option<AtAuditLimit>,
    /// Days after which records are pruned, at most an hour later; 0: none is for its age.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_days: Option<u32>,
}

/// How many audit records, from the first on, are archived.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AuditArchived {
    pub records: u64,
}

/// Which audit records are wanted. What is left out is left open.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AuditListRequest {
    /// From this time on.
    pub since_ms: Option<u64>,
    /// Before this time.
    pub until_ms: Option<u64>,
    /// About the secret with this name.
    pub secret: Option<String>,
    /// In this store, as [`AuditEntry::store`] names it; `None`: in setec's. Goes with `secret`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store: Option<String>,
    /// By this principal, as `uri:…`, `email:…`, `dns:…`, `cn:…`, `tailscale:…` or `dev`.
    pub principal: Option<String>,
    /// Of this action, in the words of [`AuditEntry::action`].
    pub action: Option<String>,
    /// With this outcome, in the words of [`AuditEntry::outcome`].
    pub outcome: Option<String>,
    /// By this subject, as whoever identified it says that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// For this purpose, in the words of [`AuditEntry::purpose`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub purpose: Option<String>,
    /// With this effect: `permit`, `deny` or `indeterminate`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub effect: Option<String>,
    /// Records in one page: 1 to 1000, default 100.
    pub limit: Option<usize>,
    /// Where the page starts: [`AuditList::next`] of the one before.
    pub cursor: Option<String>,
    /// Newest first. Default false.
    pub newest_first: bool,
}

/// One page of audit records.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AuditList {
    pub records: Vec<AuditEntry>,
    /// Where the next page starts; `None` at the end.
    pub next: Option<String>,
}

/// The keys that sign checkpoints: verifier keys of C2SP's signed notes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AuditKey {
    /// The log's, which every unsealed node has.
    pub key: String,
    /// Each node's own, of which a majority has to sign.
    #[serde(default)]
    pub nodes: Vec<String>,
    /// The log's former ones, the oldest first, which were replaced because they leaked: they vouch for nothing that was
    /// signed since.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former: Vec<String>,
    /// Those of the logs that this one goes on from, after a restore.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_logs: Vec<String>,
}

/// What a new checkpoint is to prove.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AuditCheckpointRequest {
    /// Which record is the last one about the secret with this name.
    pub secret: Option<String>,
    /// That the log continues one of so many records.
    pub previous_size: Option<u64>,
}

/// A signed checkpoint.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AuditCheckpoint {
    /// A signed note, in the format of C2SP's tlog-checkpoint.
    pub checkpoint: String,
    /// The nodes that have not signed it in time.
    #[serde(default)]
    pub unsigned_by: Vec<String>,
    /// How many records the log has there.
    pub size: u64,
    /// The siblings of the secret in the map of places, from the root down.
    pub place_proof: Option<Vec<Hash>>,
    /// The consistency proof of RFC 9162.
    pub consistency_proof: Option<Vec<Hash>>,
}

/// Which records are wanted with their proofs.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AuditExportRequest {
    /// Proven to be in the log when it had so many records: [`AuditCheckpoint::size`].
    pub size: u64,
    /// About the secret with this name.
    pub secret: Option<String>,
    /// From this time on.
    pub since_ms: Option<u64>,
    /// Before this time.
    pub until_ms: Option<u64>,
    /// From the record with this number on; there is none if that was pruned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first: Option<u64>,
    /// Where the page starts: [`AuditExport::next`] of the one before.
    pub cursor: Option<String>,
}

/// One page of records with their proofs.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AuditExport {
    /// In order, with the unopened neighbours of what was asked for.
    pub records: Vec<ProvenRecord>,
    /// Where the next page starts; `None` at the end.
    pub next: Option<String>,
    /// Of the records about the secret that was asked for, the last that was pruned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pruned: Option<Preimage>,
}

/// The members of the cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClusterMembers {
    pub cluster_id: Option<String>,
    pub leader_id: Option<u64>,
    pub term: u64,
    /// Whether a change of the membership is between its two steps: old and new voters both decide.
    #[serde(default)]
    pub joint: bool,
    /// Whether no majority answered within a second: then this is what the node knew before, and the newest change may
    /// be missing.
    #[serde(default)]
    pub unconfirmed: bool,
    pub members: Vec<MemberEntry>,
}

/// One member.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MemberEntry {
    /// The Raft id.
    pub id: u64,
    pub name: String,
    /// `host:port` of its cluster listener.
    pub address: String,
    pub voter: bool,
    /// Known on the leader only: the last index that is durable there.
    pub matched_index: Option<u64>,
    /// Known on the leader only: milliseconds since it last acknowledged anything.
    pub last_acknowledged_ms: Option<u64>,
    /// Known on the leader only: bytes of its log that are not durable there. What would be sent as a
    /// snapshot is not counted.
    #[serde(default)]
    pub behind_bytes: Option<u64>,
    /// Known on the leader only: whether its disk is below its reserve.
    #[serde(default)]
    pub disk_below_reserve: Option<bool>,
    /// While the node that is asked sends it a snapshot: bytes of it that arrived.
    #[serde(default)]
    pub snapshot_sent_bytes: Option<u64>,
    /// While the node that is asked sends it a snapshot: bytes that it has.
    #[serde(default)]
    pub snapshot_total_bytes: Option<u64>,
}

/// Adds a node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AddMember {
    /// The configured name of a node that waits with an empty directory.
    pub name: String,
    /// How long to wait, in milliseconds. Default 60000, at most 3600000.
    #[serde(default)]
    pub timeout_ms: Option<u64>,
}

/// Names a member.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberId {
    /// Its Raft id.
    pub id: u64,
    /// How long to wait, in milliseconds. Default 60000, at most 3600000.
    #[serde(default)]
    pub timeout_ms: Option<u64>,
}

/// Hands leadership over.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TransferLeadership {
    /// To this member; default: to the voter that is furthest.
    pub to: Option<u64>,
    /// How long to wait, in milliseconds. Default 60000, at most 3600000.
    pub timeout_ms: Option<u64>,
}

/// A change of membership or leadership was done.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MemberChanged {
    /// The member that it was about; of a replacement the successor.
    pub id: u64,
}

/// Lets every node rescan its stored state.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Verify {
    /// How long to wait, in milliseconds. Default and at most 3600000.
    pub timeout_ms: Option<u64>,
}

/// How far a node is with a verification.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct VerificationProgress {
    /// Bytes of its state read so far.
    pub scanned_bytes: u64,
    /// About how many there are.
    pub total_bytes: u64,
}

/// What a verification found.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Verification {
    /// Whether every node was scanned and all digests agree.
    pub agreed: bool,
    pub nodes: Vec<NodeVerification>,
}

/// One node's part of it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodeVerification {
    pub id: u64,
    pub name: String,
    /// The index of the state that was scanned.
    pub index: Option<u64>,
    /// The digest by scanning every stored pair.
    pub scanned: Option<String>,
    /// The digest updated with each write.
    pub running: Option<String>,
    /// Why the node could not verify.
    pub error: Option<String>,
}

/// How this node's seal stands.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SealStatus {
    /// Whether it has no keys open, as in [`Status::sealed`].
    pub sealed: bool,
    /// What is wrong with its seal key, as in [`Status::sealed_reason`].
    pub reason: Option<String>,
    /// What it waits for before it has the keyring, as in [`Status::waits_for`]. Another try of the seal key does not help.
    #[serde(default)]
    pub waits_for: Option<String>,
    /// The configured seal key's id, once read.
    pub seal_key_id: Option<String>,
    /// The keyring's id.
    pub keyring_id: Option<String>,
    /// The newest data-key term.
    pub key_term: Option<u32>,
    /// Sealing again after a rotation, as this node knows it.
    pub reseal: Option<ResealProgress>,
    /// What will keep this node from unsealing at its next start, or that the stored keyring is gone.
    pub warning: Option<String>,
}

/// Progress of sealing again.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ResealProgress {
    /// The term that everything is sealed under afterwards.
    pub key_term: u32,
    /// Secrets looked at in this pass.
    pub secrets_seen: u64,
    /// Sealed parts replaced since this node began.
    pub parts_resealed: u64,
    /// Whether a pass found nothing under an older term.
    pub finished: bool,
}

/// Wraps the keyring under another key file.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rekey {
    /// The new key file, by its path on the node that is asked.
    pub key_file: String,
}

/// By what clients know the nodes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Authorities {
    /// Certificates by PEM. `None`: the API's certificate is of another authority, which the node does not have.
    pub authorities: Option<String>,
}

/// A machine asks to be let in, or whether it is by now. It cannot be printed.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Join {
    /// The key that was made for it.
    #[serde(with = "wiped_text")]
    pub key: Zeroizing<String>,
    /// A certificate request by PEM (PKCS #10). Only its public key counts. Whoever comes again with the same one gets the
    /// same answer.
    pub csr: String,
    /// What the machine is to be called.
    pub name: String,
    /// What it is: `linux`.
    #[serde(default)]
    pub kind: String,
}

/// How it stands with a machine that joins.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum JoinAnswer {
    /// It has joined.
    Joined(MachineCertificate),
    /// 202: somebody has to approve it; it is to ask again, in the same words.
    Waiting {
        /// Its id.
        device: String,
    },
}

/// What a machine is known by from now on.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MachineCertificate {
    /// The machine's id.
    pub device: String,
    /// Its name.
    pub name: String,
    /// By PEM: its own, then those that belong to it.
    pub certificate: String,
    /// When it expires.
    pub expires_ms: u64,
    /// As in [`Authorities`]: what the machine is to know the nodes by.
    pub authorities: Option<String>,
}

/// A machine that joined asks for its next certificate.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Renew {
    /// As in [`Join`].
    pub csr: String,
}

/// A machine, as it is told itself.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OwnDevice {
    /// Its id.
    pub device: String,
    /// Its name.
    pub name: String,
    /// `tag:…`, each of which may bring it rights.
    pub tags: Vec<String>,
    /// As in [`Authorities`].
    #[serde(default)]
    pub authorities: Option<String>,
}

impl ErrorCode {
    /// Its HTTP status.
    pub fn http_status(self) -> u16 {
        match self {
            Self::InvalidRequest => 400,
            Self::UnknownKey => 401,
            Self::Denied => 403,
            Self::NotFound => 404,
            Self::MethodNotAllowed => 405,
            Self::TooSlow => 408,
            Self::Conflict => 409,
            Self::TooLarge => 413,
            Self::UnknownHost => 421,
            Self::RateLimited => 429,
            Self::Sealed | Self::OutcomeUnknown | Self::Unavailable => 503,
            Self::Internal => 500,
        }
    }
}

impl HealthState {
    /// Its HTTP status.
    pub fn http_status(self) -> u16 {
        match self {
            Self::Leader => 200,
            Self::Follower => 202,
            Self::Learner | Self::Clock => 203,
            Self::Sealed => 503,
            Self::NoQuorum => 504,
            Self::NoSpace => 507,
            Self::Removed => 410,
            Self::Halted => 500,
        }
    }

    /// Whether clients may be sent to such a node.
    pub fn serves(self) -> bool {
        (200..300).contains(&self.http_status())
    }
}
