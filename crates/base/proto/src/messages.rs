//! The JSON requests and responses of the native API, shared by the server and the client.
//!
//! | route | request | response | permission |
//! |---|---|---|---|
//! | `GET /conclave/v1/health` | – | [`Health`] | none |
//! | `GET /conclave/v1/status` | – | [`Status`] | `operate` |
//! | `POST /conclave/v1/audit/list` | [`AuditListRequest`] | [`AuditList`] | `audit` |
//! | `POST /conclave/v1/audit/limit` | [`AuditLimit`] | [`AuditLimit`] | `operate` |
//! | `POST /conclave/v1/audit/archived` | [`AuditArchived`] | [`AuditArchived`] | `operate` |
//! | `GET /conclave/v1/audit/key` | – | [`AuditKey`] | `audit` |
//! | `POST /conclave/v1/audit/checkpoint` | [`AuditCheckpointRequest`] | [`AuditCheckpoint`] | `audit` |
//! | `GET /conclave/v1/audit/checkpoint` | – | a signed note, in plain text | `audit` |
//! | `GET /conclave/v1/audit/tile/<L>/<N>[.p/<W>]` | – | hashes, in the C2SP tlog-tiles format | `audit` |
//! | `POST /conclave/v1/audit/export` | [`AuditExportRequest`] | [`AuditExport`] | `audit` |
//! | `GET /conclave/v1/audit/stream` | a query, [`StreamRequest`] | events ([`events`]) | `audit` |
//! | `GET /conclave/v1/events/stream` | a query, [`StreamRequest`] | events | any; `info` for each secret |
//! | `POST /conclave/v1/secrets/create-version` | [`CreateVersion`] | [`VersionCreated`] | `create-version`, and `activate` to activate |
//! | `POST /conclave/v1/secrets/delete` | [`DeleteSecret`] | [`SecretDeleted`] | `delete` |
//! | `POST /conclave/v1/secrets/import` | [`ImportSecret`] | [`SecretImported`] | `put`, `create-version`, `activate` and `delete` |
//! | `GET /conclave/v1/cluster` | – | [`ClusterMembers`] | `operate` |
//! | `GET /conclave/v1/cluster/versions` | – | [`ClusterVersions`] | `operate` |
//! | `POST /conclave/v1/cluster/add` | [`AddMember`] | [`MemberChanged`] | `operate` |
//! | `POST /conclave/v1/cluster/add-standby` | [`AddMember`] | [`MemberChanged`] | `operate` |
//! | `GET /conclave/v1/cluster/standbys` | – | [`Standbys`] | `operate` |
//! | `POST /conclave/v1/cluster/promote` | [`MemberId`] | [`MemberChanged`] | `operate` |
//! | `POST /conclave/v1/cluster/remove` | [`MemberId`] | [`MemberChanged`] | `operate` |
//! | `POST /conclave/v1/cluster/replace` | [`MemberId`] (the old member) | [`MemberChanged`] | `operate` |
//! | `POST /conclave/v1/cluster/transfer` | [`TransferLeadership`] | [`MemberChanged`] (the new leader) | `operate` |
//! | `POST /conclave/v1/cluster/verify` | [`Verify`] | [`Verification`] | `operate` |
//! | `GET /conclave/v1/seal` | – | [`SealStatus`] | `operate` |
//! | `POST /conclave/v1/seal/retry` | – | [`SealStatus`], even if the node stays sealed | `operate` |
//! | `POST /conclave/v1/seal/seal` | – | `{}` | `operate` |
//! | `POST /conclave/v1/seal/rotate` | – | [`SealStatus`] | `operate` |
//! | `POST /conclave/v1/seal/rotate-after-leak` | – | [`SealStatus`] | `operate` |
//! | `POST /conclave/v1/seal/rekey` | [`Rekey`] | [`SealStatus`] | `operate` |
//! | `GET /conclave/v1/certificates` | – | [`CertificateList`] | `operate` |
//! | `POST /conclave/v1/certificates/revoke` | [`RevokeCertificate`] | [`CertificateRevoked`] | `operate` |
//! | `POST /conclave/v1/certificates/rotate` | [`RotateAuthority`] | [`AuthorityRotated`] | `operate` |
//! | `GET /conclave/v1/mounts/removed` | – | [`RemovedMounts`] | `operate` |
//! | `POST /conclave/v1/mounts/restore` | [`RestoreMount`] | [`RemovedMount`] | `operate` |
//! | `POST /conclave/v1/vault/root-token` | – | [`RootToken`] | an administrator |
//! | `POST /conclave/v1/vault/temporary-token` | – | [`RootToken`] | an administrator |
//! | `GET /conclave/v1/keys` | – | [`ApiKeyList`] | `operate` |
//! | `POST /conclave/v1/keys/create-scaleway` | [`CreateScalewayKey`] | [`ScalewayKey`] | `operate`, and the key's permissions in its mounts |
//! | `POST /conclave/v1/keys/create` | [`CreateAuthKey`] | [`CreatedKey`] | `operate` |
//! | `POST /conclave/v1/keys/create-api` | [`CreateApiKey`] | [`CreatedKey`] | `operate` |
//! | `POST /conclave/v1/keys/delete` | [`DeleteApiKey`] | [`DeletedApiKey`] | `operate` |
//! | `POST /conclave/v1/devices/list` | [`ListDevices`] | [`DeviceList`] | `operate` |
//! | `POST /conclave/v1/devices/approve` | [`ApproveDevice`] | [`DeviceEntry`] | `operate` |
//! | `POST /conclave/v1/devices/delete` | [`DeleteDevice`] | [`DeviceEntry`] | `operate` |
//! | `GET /conclave/v1/join` | – | [`Authorities`] | none |
//! | `POST /conclave/v1/join` | [`Join`] | [`JoinResponse`] | an auth key |
//! | `POST /conclave/v1/renew` | [`Renew`] | [`IssuedDeviceCertificate`] | a device certificate |
//! | `GET /conclave/v1/device` | – | [`OwnDevice`] | a device certificate |
//!
//! Any other response is an [`ErrorBody`]. Times are Unix milliseconds; IDs are
//! decimal (Raft IDs) or lower-case hexadecimal (everything else).
//!
//! [`StreamRequest`]: super::events::StreamRequest
//! [`events`]: super::events

mod devices;
mod import;
mod standbys;
mod versions;

pub use conclave_audit_retention::ExpiryAction;
pub use devices::{ApproveDevice, DeleteDevice, DeviceEntry, DeviceList, ListDevices};
pub use import::{
    Base64Value, ImportMetadata, ImportResponse, ImportSecret, ImportVersion, SecretImported,
    SourceVersionState, UNDELETING,
};
pub use standbys::{Standby, Standbys};
pub use versions::{ClusterVersions, MemberVersion};

use crate::{
    Permission,
    bundle::{Hash, Preimage, ProvenRecord},
    tailnet_permissions::{AuthKeyCapabilities, Scopes, TailnetPermissions},
};
use conclave_audit_retention::AuditLimitAction;
use conclave_types::name::Tags;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use zeroize::Zeroizing;

pub use crate::audit_entry::AuditEntry;

/// Creates exactly this version. It holds a value, so it cannot be printed.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CreateVersion<'a> {
    /// The secret's name. The secret is created if it does not exist.
    pub secret: String,
    /// From 1 to 4,294,967,295. It must never have had a value.
    pub version: u32,
    /// Whether it becomes the active version. Otherwise the active version does not change.
    pub activate: bool,
    /// A JSON string in standard base64, borrowed from the body.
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

/// The response to [`DeleteSecret`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SecretDeleted {
    /// False if the secret did not exist.
    pub deleted: bool,
}

/// The response to [`CreateVersion`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct VersionCreated {
    /// Its number.
    pub version: u32,
    /// Whether it is the active one.
    pub active: bool,
}

/// The body of an error response.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ErrorBody {
    pub error: ErrorDetail,
}

/// An error's code and message.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ErrorDetail {
    /// The machine-readable code.
    pub code: ErrorCode,
    /// The human-readable message.
    pub message: String,
}

/// A machine-readable error code. Each has one HTTP status.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ErrorCode {
    /// 400: the request is malformed.
    InvalidRequest,
    /// 401: the key is unknown, expired or deleted.
    UnknownKey,
    /// 403: the caller is not authenticated, or lacks the permission.
    Denied,
    /// 404: the object or route does not exist.
    NotFound,
    /// 405: the route does not support this method.
    MethodNotAllowed,
    /// 408: the request body was sent too slowly.
    TooSlow,
    /// 409: the request conflicts with the cluster's state. The message says what to do.
    Conflict,
    /// 413: the request is too large.
    TooLarge,
    /// 421: the `Host` header is not allowed.
    UnknownHost,
    /// 429: a rate limit was exceeded.
    RateLimited,
    /// 503: this node is sealed.
    Sealed,
    /// 503: no quorum responded in time, so the outcome is unknown.
    OutcomeUnknown,
    /// 503: there is no leader, the node is overloaded, or its disk is full. Nothing was changed.
    Unavailable,
    /// 500: data corruption or a bug on this node.
    Internal,
}

/// Revokes one certificate permanently. Set exactly one of `certificate` and `fingerprint`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RevokeCertificate {
    /// The certificate as PEM. Of a chain, the first is revoked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<String>,
    /// Its SHA-256 fingerprint in hexadecimal, with or without colons.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<String>,
    /// Revoke it even if the caller or a node is using it.
    #[serde(default)]
    pub although_in_use: bool,
}

/// The response to [`RevokeCertificate`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CertificateRevoked {
    /// Its SHA-256 fingerprint.
    pub fingerprint: String,
    /// The principal or node that it names, if known.
    pub name: Option<String>,
    /// Whether it was already revoked.
    pub was_revoked: bool,
}

/// Rotates the CA that signs device certificates.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RotateAuthority {
    /// Stop trusting the earlier CAs immediately, because their keys may have leaked.
    #[serde(default)]
    pub after_leak: bool,
}

/// The response to [`RotateAuthority`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AuthorityRotated {
    /// Until when certificates of the earlier CAs are accepted. `None` if they are not.
    pub earlier_until_ms: Option<u64>,
}

/// The disabled Vault mounts that can be restored, newest first.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RemovedMounts {
    pub mounts: Vec<RemovedMount>,
}

/// A disabled mount.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RemovedMount {
    /// Distinguishes it from other mounts that had the same path.
    pub accessor: String,
    /// The mount's type, such as `kv` or `approle`.
    #[serde(rename = "type")]
    pub kind: String,
    /// Its path from the root namespace, with a trailing slash.
    pub path: String,
    /// When it was disabled.
    pub removed_ms: u64,
    /// Until when it can be restored. `None` if there is no limit.
    pub until_ms: Option<u64>,
}

/// Restores a disabled mount.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RestoreMount {
    /// Its path from the root namespace, or its accessor. A path selects the most recently disabled mount
    /// there.
    pub mount: String,
}

/// A Vault root token. It cannot be printed.
#[derive(Serialize, Deserialize)]
pub struct RootToken {
    /// The token. The cluster does not store it.
    #[serde(with = "wiped_text")]
    pub token: Zeroizing<String>,
    /// Its accessor, for looking it up and revoking it.
    pub accessor: String,
}

/// Creates a Scaleway API key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CreateScalewayKey {
    /// The project's UUID. `None` is the default project.
    #[serde(default)]
    pub project_id: Option<String>,
    /// The key's permission level.
    pub permission: Permission,
    /// Restricts the key to this folder and below. `None` is the whole project.
    #[serde(default)]
    pub path: Option<String>,
    /// The key's TTL. `None` means that it does not expire.
    #[serde(default)]
    pub ttl_ms: Option<u64>,
}

/// A new Scaleway API key. It cannot be printed.
#[derive(Serialize, Deserialize)]
pub struct ScalewayKey {
    /// The key's public ID.
    pub access_key: String,
    /// The secret key. The cluster does not store it.
    #[serde(with = "wiped_text")]
    pub secret_key: Zeroizing<String>,
    /// The key's project.
    pub project_id: String,
    /// When it expires, if it does.
    pub expires_ms: Option<u64>,
}

/// The valid API keys and auth keys.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ApiKeyList {
    /// The keys, oldest first.
    pub keys: Vec<ApiKeyEntry>,
    /// Whether the list is truncated.
    pub has_more: bool,
}

/// A key's metadata, without its secret.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ApiKeyEntry {
    /// The key's ID. For a Scaleway key, it is the access key.
    pub id: String,
    /// The key's kind and capabilities.
    #[serde(flatten)]
    pub allows: KeyCapabilities,
    /// The key's description.
    pub description: String,
    /// The key's owner. `None` if it has none, like keys that OAuth clients create.
    pub owner: Option<String>,
    /// When it was created.
    pub created_ms: u64,
    /// When it expires, if it does.
    pub expires_ms: Option<u64>,
}

/// A key's kind and capabilities.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum KeyCapabilities {
    /// A Scaleway API key.
    Scaleway {
        /// The key's project.
        project_id: String,
        /// The key's permission level.
        permission: Permission,
        /// The folder that the key is restricted to.
        path: String,
    },
    /// An auth key, which enrolls devices.
    Auth(AuthKeyCapabilities),
    /// A Tailscale API key. With the scope `secrets`, it also works in the other APIs.
    Api(TailnetPermissions),
    /// An OAuth client, which obtains one-hour tokens with these permissions.
    Client(TailnetPermissions),
}

/// Creates an auth key, which enrolls devices.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct CreateAuthKey {
    /// Whether more than one device can join with it.
    pub reusable: bool,
    /// Whether its devices are removed after 30 minutes offline.
    pub ephemeral: bool,
    /// Whether its devices skip approval.
    pub preauthorized: bool,
    /// The tags of its devices.
    pub tags: Tags,
    /// The key's description.
    pub description: String,
    /// The key's TTL. The default and maximum is 90 days.
    pub ttl_ms: Option<u64>,
}

/// Creates a Tailscale API key.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct CreateApiKey {
    /// The key's scopes; at least one.
    pub scopes: Scopes,
    /// The key's tags. Grants can name them, and the key can assign no other tags.
    pub tags: Tags,
    /// The key's description.
    pub description: String,
    /// The key's TTL. The default and maximum is 90 days.
    pub ttl_ms: Option<u64>,
}

/// A new auth key or Tailscale API key. It cannot be printed.
#[derive(Serialize, Deserialize)]
pub struct CreatedKey {
    /// The key's public ID.
    pub id: String,
    /// The key itself. The cluster does not store it.
    #[serde(with = "wiped_text")]
    pub key: Zeroizing<String>,
    /// When it expires.
    pub expires_ms: Option<u64>,
}

/// Deletes a key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeleteApiKey {
    /// [`ApiKeyEntry::id`]
    pub id: String,
    /// Also delete the devices that joined with it.
    #[serde(default)]
    pub with_devices: bool,
}

/// The response to [`DeleteApiKey`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DeletedApiKey {
    /// The key's ID.
    pub id: String,
    /// The number of devices that were deleted with it.
    pub devices: usize,
}

mod wiped_text {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use zeroize::Zeroizing;

    pub(super) fn serialize<S: Serializer>(
        text: &Zeroizing<String>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        text.as_str().serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Zeroizing<String>, D::Error> {
        String::deserialize(deserializer).map(Zeroizing::new)
    }
}

/// The revoked certificates, and those presented to this node since it started.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CertificateList {
    /// Sorted by fingerprint.
    pub certificates: Vec<KnownCertificate>,
}

/// A certificate that is revoked, or that a node has seen.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KnownCertificate {
    /// Its SHA-256 fingerprint. For a revoked certificate whose details were deleted, only the first half.
    pub fingerprint: String,
    /// Whether it is revoked.
    pub revoked: bool,
    /// When it was revoked.
    pub revoked_ms: Option<u64>,
    /// Its subject: `type:name` for a client, `conclave://CLUSTER/NODE` for a node.
    pub name: Option<String>,
    /// When it expires.
    pub expires_ms: Option<u64>,
    /// When it was last presented to this node.
    pub last_shown_ms: Option<u64>,
    /// The address that last presented it. `None` for this node's own certificates.
    pub shown_from: Option<String>,
    /// The number of open connections to this node that use it.
    pub open_connections: usize,
}

/// A node's health, for load balancers. The HTTP status also reflects the state.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Health {
    /// The node's state.
    pub state: HealthState,
}

/// A node's state. If several apply, the first of these is reported: `halted`, `removed`, `sealed`,
/// `no_quorum`, `no_space`, `clock`, then its role.
///
/// Every node with a 2xx status is ready. A load balancer that accepts 200 to 299 uses all ready nodes, and
/// one that accepts only 200 uses the leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HealthState {
    /// 200: the leader.
    Leader,
    /// 202: a follower, which forwards to the leader.
    Follower,
    /// 203: a learner, which does not vote yet and forwards to the leader.
    Learner,
    /// 203: ready, but cannot become the leader because its clock is wrong.
    Clock,
    /// 410: removed from the cluster.
    Removed,
    /// 500: halted. The log says why.
    Halted,
    /// 503: sealed.
    Sealed,
    /// 504: has no leader with a quorum, or has not caught up with the cluster yet.
    NoQuorum,
    /// 507: free disk space is below the reserve.
    NoSpace,
}

/// A node's Raft, seal, audit log and disk status.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Status {
    /// The cluster's ID. `None` until the node has bootstrapped or joined a cluster.
    pub cluster_id: Option<String>,
    /// The configured cluster name.
    pub cluster_name: String,
    /// The Raft ID of this node's data directory. `None` while it is empty.
    pub node_id: Option<u64>,
    /// The configured node name.
    pub node_name: String,
    /// This node's Raft role.
    pub role: NodeRole,
    /// Whether this node was removed from the cluster.
    #[serde(default)]
    pub removed: bool,
    /// Whether this node has had no recent confirmation from a quorum. It then serves no requests.
    #[serde(default)]
    pub quorum_lost: bool,
    /// The leader's Raft ID, as far as this node knows.
    pub leader_id: Option<u64>,
    /// The current Raft term.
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
    /// Whether this node has no decrypted keyring, including while it waits for one.
    pub sealed: bool,
    /// What is wrong with its seal key. `None` if it is unsealed or only waiting.
    pub sealed_reason: Option<String>,
    /// What it is waiting for if its seal key is fine: to be added to the cluster, or to receive the
    /// cluster's data.
    #[serde(default)]
    pub waits_for: Option<String>,
    /// Why it will be sealed after a restart, although it is unsealed now.
    #[serde(default)]
    pub seal_warning: Option<String>,
    /// The state's digest at `state_digest_index`.
    pub state_digest: Option<String>,
    /// The last index at which the digest was saved.
    pub state_digest_index: Option<u64>,
    /// The age of this node's last quorum confirmation. `None` if it has had none.
    pub staleness_ms: Option<u64>,
    /// Conclave's version.
    pub version: String,
    /// The state machine version in effect.
    pub rules_version: u32,
    /// Whether this is a development cluster.
    pub dev: bool,
    /// State time.
    pub state_time_ms: u64,
    /// The offset of this node's clock from the median of the voters' clocks, once measured.
    pub clock_skew_ms: Option<i64>,
    /// Whether clock skew prevents this node from becoming the leader.
    pub clock_refuses_lead: bool,
    /// The progress of a running verification.
    #[serde(default)]
    pub verification: Option<VerificationProgress>,
    /// Whether the cluster is in joint consensus, where both the old and the new voters must agree.
    #[serde(default)]
    pub joint: bool,
    /// The digest of the grants in effect on this node.
    pub grants_digest: String,
    /// Why the last attempt to load the grants failed.
    pub grants_error: Option<String>,
    /// Set if a reload removed `operate` or `audit` from the last principal that had it.
    #[serde(default)]
    pub grants_warning: Option<String>,
    /// What else the last reload (SIGHUP) could not load, and why: certificates, CRLs or the configuration.
    /// Seal key problems are in `seal_warning`.
    #[serde(default)]
    pub reload_errors: Vec<String>,
    /// The size of the retained audit log.
    pub audit_bytes: u64,
    /// The audit log's size limit.
    pub audit_limit_bytes: u64,
    /// What happens at that limit.
    #[serde(default)]
    pub audit_at_limit: AuditLimitAction,
    /// The age in days at which entries are pruned. 0 means no age limit.
    #[serde(default)]
    pub audit_keep_days: u32,
    /// The number of audit entries ever written, including pruned ones.
    #[serde(default)]
    pub audit_records: u64,
    /// The number of entries, counted from the first, that are archived.
    #[serde(default)]
    pub audit_archived_records: u64,
    /// The estimated time until the audit log is full and secret reads are rejected, at the current rate and
    /// without further archiving. `None` means never.
    #[serde(default)]
    pub audit_full_in_ms: Option<u64>,
    /// Free bytes on the data directory's file system.
    pub free_bytes: u64,
    /// Whether free space is below the reserve.
    pub out_of_space: bool,
    /// Why the node halted.
    pub halted: Option<String>,
}

/// A node's Raft role.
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

/// Audit log retention. In a request, omitted fields are unchanged. A response has all fields.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AuditLimit {
    /// The size limit, including database keys; at least 16 KiB.
    pub limit_bytes: Option<u64>,
    /// What happens at the limit.
    pub at_limit: Option<AuditLimitAction>,
    /// The age in days at which entries are pruned, at most an hour late. 0 means no age limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_days: Option<u32>,
}

/// The number of audit entries, counted from the first, that are archived.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AuditArchived {
    pub records: u64,
}

/// An audit log query. An unset filter matches everything.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AuditListRequest {
    /// Only entries at or after this time.
    pub since_ms: Option<u64>,
    /// Only entries before this time.
    pub until_ms: Option<u64>,
    /// Only entries for this secret.
    pub secret: Option<String>,
    /// The mount of `secret`, as in [`AuditEntry::store`]. `None` is the default mount.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store: Option<String>,
    /// Only this principal, such as `cn:operator`.
    pub principal: Option<String>,
    /// Only this [`AuditEntry::action`].
    pub action: Option<String>,
    /// Only this [`AuditEntry::outcome`].
    pub outcome: Option<String>,
    /// Only this subject, as named by the identity provider or the certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// Only this [purpose](crate::audit_entry::ToldAccess::purpose).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub purpose: Option<String>,
    /// Only this effect: `permit`, `deny` or `indeterminate`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub effect: Option<String>,
    /// The page size: 1 to 1000, default 100.
    pub limit: Option<usize>,
    /// The [`AuditList::next`] of the previous page.
    pub cursor: Option<String>,
    /// Newest first. Default false.
    pub newest_first: bool,
}

/// One page of audit entries.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AuditList {
    pub records: Vec<AuditEntry>,
    /// The cursor of the next page. `None` on the last page.
    pub next: Option<String>,
}

/// The public keys that verify checkpoints, in the format of C2SP signed notes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AuditKey {
    /// The log's key, whose private half every unsealed node has.
    pub key: String,
    /// Each node's own key. A quorum of these must sign.
    #[serde(default)]
    pub nodes: Vec<String>,
    /// The log's earlier keys, oldest first. They were replaced after a leak, so do not trust anything that
    /// they signed later.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former: Vec<String>,
    /// After a restore, the keys of the logs that this one continues.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_logs: Vec<String>,
}

/// Requests a new checkpoint, optionally with proofs.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AuditCheckpointRequest {
    /// Also prove which entry is the last one for this secret.
    pub secret: Option<String>,
    /// Also prove that the log extends its earlier state of this size.
    pub previous_size: Option<u64>,
}

/// A signed checkpoint.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AuditCheckpoint {
    /// A signed note, in the format of C2SP's tlog-checkpoint.
    pub checkpoint: String,
    /// The nodes that did not sign in time.
    #[serde(default)]
    pub unsigned_by: Vec<String>,
    /// The number of entries at the checkpoint.
    pub size: u64,
    /// The sibling hashes of the secret in the map of name keys, from the root down.
    pub place_proof: Option<Vec<Hash>>,
    /// The consistency proof of RFC 9162.
    pub consistency_proof: Option<Vec<Hash>>,
}

/// Requests audit entries with inclusion proofs.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AuditExportRequest {
    /// The tree size that the proofs refer to: [`AuditCheckpoint::size`].
    pub size: u64,
    /// Only entries for this secret.
    pub secret: Option<String>,
    /// Only entries at or after this time.
    pub since_ms: Option<u64>,
    /// Only entries before this time.
    pub until_ms: Option<u64>,
    /// Start at this leaf index. The page is empty if that entry was pruned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first: Option<u64>,
    /// The [`AuditExport::next`] of the previous page.
    pub cursor: Option<String>,
}

/// One page of audit entries with their proofs.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AuditExport {
    /// The entries in order, plus the undecrypted neighbors of the requested range.
    pub records: Vec<ProvenRecord>,
    /// The cursor of the next page. `None` on the last page.
    pub next: Option<String>,
    /// The requested secret's last pruned entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pruned: Option<Preimage>,
}

/// The members of the cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClusterMembers {
    pub cluster_id: Option<String>,
    pub leader_id: Option<u64>,
    pub term: u64,
    /// Whether the cluster is in joint consensus, where both the old and the new voters must agree.
    #[serde(default)]
    pub joint: bool,
    /// Whether no quorum confirmed this list within a second. It may then lack the latest change.
    #[serde(default)]
    pub unconfirmed: bool,
    pub members: Vec<MemberEntry>,
}

/// One member.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MemberEntry {
    /// The Raft ID.
    pub id: u64,
    pub name: String,
    /// `host:port` of its cluster listener.
    pub address: String,
    pub voter: bool,
    /// The last index that is durable on this member. Only the leader reports it.
    pub matched_index: Option<u64>,
    /// Milliseconds since its last acknowledgement. Only the leader reports it.
    pub last_acknowledged_ms: Option<u64>,
    /// Bytes of the leader's log that are not durable on this member, excluding what a snapshot would cover.
    /// Only the leader reports it.
    #[serde(default)]
    pub behind_bytes: Option<u64>,
    /// Whether its free disk space is below the reserve. Only the leader reports it.
    #[serde(default)]
    pub disk_below_reserve: Option<bool>,
    /// While the responding node sends it a snapshot: the bytes received so far.
    #[serde(default)]
    pub snapshot_sent_bytes: Option<u64>,
    /// While the responding node sends it a snapshot: the total size.
    #[serde(default)]
    pub snapshot_total_bytes: Option<u64>,
}

/// Adds a node as a learner.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AddMember {
    /// The name of a node that is running with an empty data directory.
    pub name: String,
    /// How long to wait, in milliseconds. Default 60000, at most 3600000.
    #[serde(default)]
    pub timeout_ms: Option<u64>,
}

/// Identifies the member to promote, remove or replace.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberId {
    /// Its Raft ID.
    pub id: u64,
    /// How long to wait, in milliseconds. Default 60000, at most 3600000.
    #[serde(default)]
    pub timeout_ms: Option<u64>,
}

/// Transfers leadership.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TransferLeadership {
    /// The new leader's Raft ID. Default: the most up-to-date voter.
    pub to: Option<u64>,
    /// How long to wait, in milliseconds. Default 60000, at most 3600000.
    pub timeout_ms: Option<u64>,
}

/// The response to a membership change or a leadership transfer.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MemberChanged {
    /// The affected member's Raft ID. For a replacement, it is the new member's.
    pub id: u64,
}

/// Makes every node scan its stored state.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Verify {
    /// How long to wait, in milliseconds. Default and at most 3600000.
    pub timeout_ms: Option<u64>,
}

/// A node's progress in a verification.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct VerificationProgress {
    /// Bytes of its state read so far.
    pub scanned_bytes: u64,
    /// The estimated total.
    pub total_bytes: u64,
}

/// The result of a verification.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Verification {
    /// Whether every node was scanned and all digests agree.
    pub agreed: bool,
    pub nodes: Vec<NodeVerification>,
}

/// One node's result in a verification.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodeVerification {
    pub id: u64,
    pub name: String,
    /// The index of the state that was scanned.
    pub index: Option<u64>,
    /// The digest computed by scanning every stored pair.
    pub scanned: Option<String>,
    /// The digest that each write updates.
    pub running: Option<String>,
    /// Why the node could not verify.
    pub error: Option<String>,
}

/// A node's seal status.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SealStatus {
    /// Whether it has no decrypted keyring, as in [`Status::sealed`].
    pub sealed: bool,
    /// What is wrong with its seal key, as in [`Status::sealed_reason`].
    pub reason: Option<String>,
    /// What it is waiting for, as in [`Status::waits_for`]. Retrying the seal key does not help.
    #[serde(default)]
    pub waits_for: Option<String>,
    /// The ID of the configured seal key, once it has been read.
    pub seal_key_id: Option<String>,
    /// The keyring's ID.
    pub keyring_id: Option<String>,
    /// The term of the newest data key.
    pub key_term: Option<u32>,
    /// This node's progress in re-encrypting after a rotation.
    pub reseal: Option<ResealProgress>,
    /// Why this node will stay sealed after a restart, or that the stored keyring is missing.
    pub warning: Option<String>,
}

/// The progress of re-encryption after a key rotation.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ResealProgress {
    /// The term of the key that data is re-encrypted with.
    pub key_term: u32,
    /// The number of secrets examined in this pass.
    pub secrets_seen: u64,
    /// The number of ciphertexts that this node has replaced so far.
    pub parts_resealed: u64,
    /// Whether a complete pass found nothing encrypted with an older key.
    pub finished: bool,
}

/// Re-encrypts the keyring with a new seal key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rekey {
    /// The path of the new key file on the node that receives the request.
    pub key_file: String,
}

/// The CAs that sign the nodes' API certificates.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Authorities {
    /// The certificates as PEM. `None` if the node does not have the CA that signed its API certificate.
    pub authorities: Option<String>,
}

/// A device's request to enroll, repeated while it waits for approval. It cannot be printed.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Join {
    /// The auth key.
    #[serde(with = "wiped_text")]
    pub key: Zeroizing<String>,
    /// A PKCS #10 certificate request as PEM. Only its public key is used. Repeating the same request returns
    /// the same response.
    pub csr: String,
    /// The device's name.
    pub name: String,
    /// Its operating system, such as `linux`.
    #[serde(default)]
    pub kind: String,
}

/// The response to [`Join`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum JoinResponse {
    /// The device is enrolled.
    Joined(IssuedDeviceCertificate),
    /// 202: the device needs approval. It should repeat the same request.
    Waiting {
        /// The device's ID.
        device: String,
    },
}

/// A device's new certificate.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct IssuedDeviceCertificate {
    /// The device's ID.
    pub device: String,
    /// The device's name.
    pub name: String,
    /// The certificate chain as PEM, leaf first.
    pub certificate: String,
    /// When it expires.
    pub expires_ms: u64,
    /// The CAs that the device should trust, as in [`Authorities`].
    pub authorities: Option<String>,
}

/// An enrolled device's request for a new certificate.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Renew {
    /// As in [`Join`].
    pub csr: String,
}

/// A device's own record.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OwnDevice {
    /// The device's ID.
    pub device: String,
    /// The device's name.
    pub name: String,
    /// Its tags (`tag:…`), each of which may have grants.
    pub tags: Vec<String>,
    /// As in [`Authorities`].
    #[serde(default)]
    pub authorities: Option<String>,
}

impl ErrorCode {
    /// The HTTP status for this code.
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
    /// The HTTP status for this state.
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

    /// Whether a node in this state is ready for clients.
    pub fn is_ready(self) -> bool {
        (200..300).contains(&self.http_status())
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `is_ready`")]
    pub fn serves(self) -> bool {
        self.is_ready()
    }
}

/// The message for a caller who lacks a permission. `action` is named as in the audit log.
pub fn access_denied_message(caller: &str, action: &str, target: &str) -> String {
    let rules = if caller.starts_with("token:") {
        "the token's policies"
    } else {
        "the caller's grants"
    };
    format!("access denied: {caller} may not perform `{action}` on {target}; check {rules}")
}

// The released names of renamed items.
#[doc(hidden)]
pub use self::{
    Base64Value as InBase64, CreatedKey as MadeKey, ExpiryAction as OnEnd, ImportMetadata as AboutSecret,
    IssuedDeviceCertificate as MachineCertificate, JoinResponse as JoinAnswer, KeyCapabilities as KeyAllows,
    SourceVersionState as StateThere,
};
