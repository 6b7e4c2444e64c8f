//! Conclave's own API: what operators ask of a cluster.

use super::{
    Client, ClientError, Repetition,
    setec::end_with_value,
    transport::{Accept, Request},
};
use bytes::Bytes;
use conclave_proto::messages::{
    AddMember, ApiKeyList, ApproveDevice, AuditArchived, AuditCheckpoint, AuditCheckpointRequest,
    AuditExport, AuditExportRequest, AuditKey, AuditLimit, AuditList, AuditListRequest, AuthorityRotated,
    CertificateList, CertificateRevoked, ClusterMembers, ClusterVersions, CreateApiKey, CreateAuthKey,
    CreateScalewayKey, DeleteApiKey, DeleteDevice, DeleteSecret, DeletedApiKey, DeviceEntry, DeviceList,
    ErrorBody, ErrorCode, Health, ListDevices, MadeKey, MemberChanged, MemberId, Rekey, RemovedMount,
    RemovedMounts, RestoreMount, RevokeCertificate, RootToken, RotateAuthority, ScalewayKey, SealStatus,
    SecretDeleted, Status, TransferLeadership, Verification, Verify, VersionCreated,
};
use reqwest::{
    Method, StatusCode,
    header::{CONTENT_TYPE, HeaderMap, HeaderValue},
};
use serde::{Serialize, de::DeserializeOwned};
use std::time::Duration;
use zeroize::Zeroizing;

impl Client {
    /// How one node stands; asked of the first known node that answers at all.
    pub async fn health(&self) -> Result<Health, ClientError> {
        let request = Request {
            method: Method::GET,
            path: format!("{ROOT}/health"),
            headers: HeaderMap::new(),
            body: Bytes::new(),
            repetition: Repetition::Harmless,
            accept: Accept::Any,
        };
        let response = self.send(request).await?;
        serde_json::from_slice(&response.body).map_err(|error| {
            ClientError::Other(format!(
                "the node's answer ({}) cannot be understood: {error}",
                response.status
            ))
        })
    }

    /// Everything about one node.
    pub async fn status(&self) -> Result<Status, ClientError> {
        self.look("status").await
    }

    /// One page of audit records.
    pub async fn audit_list(&self, request: &AuditListRequest) -> Result<AuditList, ClientError> {
        self.order("audit/list", request, Repetition::Harmless).await
    }

    /// Sets how much audit is kept; answers what holds from now on.
    pub async fn set_audit_limit(&self, request: &AuditLimit) -> Result<AuditLimit, ClientError> {
        self.order("audit/limit", request, Repetition::Harmless).await
    }

    /// The keys that sign checkpoints.
    pub async fn audit_key(&self) -> Result<AuditKey, ClientError> {
        self.look("audit/key").await
    }

    /// Signs a checkpoint of the audit as it is now.
    pub async fn audit_checkpoint(
        &self,
        request: &AuditCheckpointRequest,
    ) -> Result<AuditCheckpoint, ClientError> {
        self.order("audit/checkpoint", request, Repetition::Harmless)
            .await
    }

    /// A part of the audit's log by the path that C2SP's tlog-tiles gives it: `checkpoint`, or a tile.
    pub async fn audit_log(&self, path: &str) -> Result<Vec<u8>, ClientError> {
        let path = format!("audit/{path}");
        let body = self
            .ask(Method::GET, &path, Bytes::new(), Repetition::Harmless)
            .await?;
        Ok(body.to_vec())
    }

    /// One page of records with their proofs.
    pub async fn audit_export(&self, request: &AuditExportRequest) -> Result<AuditExport, ClientError> {
        self.order("audit/export", request, Repetition::Harmless).await
    }

    /// Tells the cluster how much of the audit is archived; answers how much it knows to be.
    pub async fn note_archived(&self, request: &AuditArchived) -> Result<AuditArchived, ClientError> {
        self.order("audit/archived", request, Repetition::Harmless).await
    }

    /// Makes exactly this version, which must never have had a value. Unless it is activated, that stays active
    /// which is.
    pub async fn add_version(
        &self,
        name: &str,
        version: u32,
        value: &[u8],
        activate: bool,
    ) -> Result<VersionCreated, ClientError> {
        let name = serde_json::Value::from(name);
        let frame = format!(r#"{{"secret":{name},"version":{version},"activate":{activate},"value":""#);
        let body = end_with_value(&frame, value);
        self.exchange(Method::POST, "secrets/create-version", body, Repetition::Harmful)
            .await
    }

    /// As [`Self::delete`], and returns whether the secret existed. `None`: it is gone, but whether it existed is unknown.
    pub async fn delete_if_exists(&self, name: &str) -> Result<Option<bool>, ClientError> {
        let request = DeleteSecret {
            secret: name.to_owned(),
        };
        // A repetition would deny that the first attempt deleted anything.
        match self.order("secrets/delete", &request, Repetition::Harmful).await {
            Ok(SecretDeleted { deleted }) => Ok(Some(deleted)),
            // The response was lost, or the node is too old to have the route. setec's method can be repeated.
            Err(ClientError::OutcomeUnknown(_) | ClientError::Other(_)) => {
                self.delete(name).await.map(|()| None)
            }
            Err(error) => Err(error),
        }
    }

    /// The members of the cluster as one node knows them.
    pub async fn members(&self) -> Result<ClusterMembers, ClientError> {
        self.look("cluster").await
    }

    /// The state machine version in effect, and the one that each member supports.
    pub async fn cluster_versions(&self) -> Result<ClusterVersions, ClientError> {
        self.look("cluster/versions").await
    }

    /// Adds a waiting node as a learner.
    pub async fn add_member(&self, request: &AddMember) -> Result<MemberChanged, ClientError> {
        self.order("cluster/add", request, Repetition::Harmful).await
    }

    /// Makes a learner that has caught up a voter.
    pub async fn promote_member(&self, request: &MemberId) -> Result<MemberChanged, ClientError> {
        self.order("cluster/promote", request, Repetition::Harmful).await
    }

    /// Removes a member.
    pub async fn remove_member(&self, request: &MemberId) -> Result<MemberChanged, ClientError> {
        self.order("cluster/remove", request, Repetition::Harmful).await
    }

    /// Gives a member's place to the waiting node of the same name.
    pub async fn replace_member(&self, request: &MemberId) -> Result<MemberChanged, ClientError> {
        self.order("cluster/replace", request, Repetition::Harmful).await
    }

    /// Hands leadership over; answers the new leader.
    pub async fn transfer_leadership(
        &self,
        request: &TransferLeadership,
    ) -> Result<MemberChanged, ClientError> {
        self.order("cluster/transfer", request, Repetition::Harmful).await
    }

    /// Lets every node rescan its stored state, and compares.
    pub async fn verify(&self) -> Result<Verification, ClientError> {
        // The nodes give up a little earlier than this client does, so that they say how it ended.
        let wait = self.timeout().saturating_sub(ANSWER_TIME).max(self.timeout() / 2);
        let request = Verify {
            timeout_ms: u64::try_from(wait.as_millis()).ok(),
        };
        self.order("cluster/verify", &request, Repetition::Harmful).await
    }

    /// How one node's seal stands.
    pub async fn seal_status(&self) -> Result<SealStatus, ClientError> {
        self.look("seal").await
    }

    /// Lets one node try its seal key again.
    pub async fn seal_retry(&self) -> Result<SealStatus, ClientError> {
        self.order("seal/retry", &Nothing {}, Repetition::Harmless).await
    }

    /// Adds a data-key term and seals everything again in the background.
    pub async fn seal_rotate(&self) -> Result<SealStatus, ClientError> {
        self.order("seal/rotate", &Nothing {}, Repetition::Harmful).await
    }

    /// The same, and replaces the other keys too that can be.
    pub async fn seal_rotate_after_leak(&self) -> Result<SealStatus, ClientError> {
        self.order("seal/rotate-after-leak", &Nothing {}, Repetition::Harmful)
            .await
    }

    /// Wraps the keyring under another key file.
    pub async fn seal_rekey(&self, request: &Rekey) -> Result<SealStatus, ClientError> {
        self.order("seal/rekey", request, Repetition::Harmful).await
    }

    /// The certificates that one node knows, and those that are revoked.
    pub async fn certificates(&self) -> Result<CertificateList, ClientError> {
        self.look("certificates").await
    }

    /// Revokes a certificate, for good.
    pub async fn revoke_certificate(
        &self,
        request: &RevokeCertificate,
    ) -> Result<CertificateRevoked, ClientError> {
        self.order("certificates/revoke", request, Repetition::Harmless)
            .await
    }

    /// Has another certificate authority sign for machines that join.
    pub async fn rotate_authority(&self, request: &RotateAuthority) -> Result<AuthorityRotated, ClientError> {
        self.order("certificates/rotate", request, Repetition::Harmful)
            .await
    }

    /// Makes a token that may do everything in Vault's API.
    pub async fn make_root_token(&self) -> Result<RootToken, ClientError> {
        self.order("vault/root-token", &Nothing {}, Repetition::Harmful)
            .await
    }

    /// The keys of other APIs.
    pub async fn api_keys(&self) -> Result<ApiKeyList, ClientError> {
        self.look("keys").await
    }

    /// Makes a key for Scaleway's API.
    pub async fn create_scaleway_key(&self, request: &CreateScalewayKey) -> Result<ScalewayKey, ClientError> {
        self.order("keys/create-scaleway", request, Repetition::Harmful)
            .await
    }

    /// Deletes a key of another API, by its id.
    pub async fn delete_api_key(&self, request: &DeleteApiKey) -> Result<DeletedApiKey, ClientError> {
        self.order("keys/delete", request, Repetition::Harmful).await
    }

    /// Some of the machines that joined.
    pub async fn devices(&self, request: &ListDevices) -> Result<DeviceList, ClientError> {
        self.order("devices/list", request, Repetition::Harmless).await
    }

    /// Lets a machine do what is granted to it, or no longer.
    pub async fn approve_device(&self, request: &ApproveDevice) -> Result<DeviceEntry, ClientError> {
        self.order("devices/approve", request, Repetition::Harmless).await
    }

    /// Deletes a machine.
    pub async fn delete_device(&self, request: &DeleteDevice) -> Result<DeviceEntry, ClientError> {
        self.order("devices/delete", request, Repetition::Harmful).await
    }

    /// Makes a key that enrols machines.
    pub async fn create_auth_key(&self, request: &CreateAuthKey) -> Result<MadeKey, ClientError> {
        self.order("keys/create", request, Repetition::Harmful).await
    }

    /// Makes a key to call APIs with.
    pub async fn create_api_key(&self, request: &CreateApiKey) -> Result<MadeKey, ClientError> {
        self.order("keys/create-api", request, Repetition::Harmful).await
    }

    /// Mounts of Vault's API that can be brought back.
    pub async fn removed_mounts(&self) -> Result<RemovedMounts, ClientError> {
        self.look("mounts/removed").await
    }

    /// Brings one back.
    pub async fn restore_mount(&self, mount: &str) -> Result<RemovedMount, ClientError> {
        let mount = mount.to_owned();
        self.order("mounts/restore", &RestoreMount { mount }, Repetition::Harmful)
            .await
    }

    pub(super) async fn look<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        self.exchange(Method::GET, path, Bytes::new(), Repetition::Harmless)
            .await
    }

    pub(super) async fn order<T: DeserializeOwned>(
        &self,
        path: &str,
        request: &impl Serialize,
        repetition: Repetition,
    ) -> Result<T, ClientError> {
        let body = serde_json::to_vec(request).map_err(|error| ClientError::Other(error.to_string()))?;
        let body = Bytes::from_owner(Zeroizing::new(body));
        self.exchange(Method::POST, path, body, repetition).await
    }

    pub(super) async fn exchange<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
        repetition: Repetition,
    ) -> Result<T, ClientError> {
        let answer = self.ask(method, path, body, repetition).await?;
        serde_json::from_slice(&answer)
            .map_err(|error| ClientError::Other(format!("the node's answer cannot be understood: {error}")))
    }

    async fn ask(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
        repetition: Repetition,
    ) -> Result<Zeroizing<Vec<u8>>, ClientError> {
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        let path = format!("{ROOT}/{path}");
        let request = Request {
            method,
            path,
            headers,
            body,
            repetition,
            accept: Accept::Served,
        };
        let response = self.send(request).await?;
        if response.status.is_success() {
            return Ok(response.body);
        }
        Err(failure(response.status, &response.body))
    }
}

/// What an answer says that is no success.
pub(super) fn failure(status: StatusCode, body: &[u8]) -> ClientError {
    match serde_json::from_slice::<ErrorBody>(body) {
        Ok(ErrorBody { error }) => refusal(error.code, error.message),
        Err(_) => {
            let text = String::from_utf8_lossy(body);
            ClientError::Other(format!("the node answered {status}: {}", text.trim()))
        }
    }
}

/// What a node may need for its answer once it has one.
const ANSWER_TIME: Duration = Duration::from_secs(5);

pub(super) const ROOT: &str = "/conclave/v1";

/// A request without content.
#[derive(Serialize)]
struct Nothing {}

fn refusal(code: ErrorCode, message: String) -> ClientError {
    match code {
        ErrorCode::NotFound => ClientError::NotFound(message),
        ErrorCode::Denied | ErrorCode::UnknownKey => ClientError::Denied(message),
        ErrorCode::InvalidRequest
        | ErrorCode::MethodNotAllowed
        | ErrorCode::TooSlow
        | ErrorCode::Conflict
        | ErrorCode::TooLarge
        | ErrorCode::UnknownHost => ClientError::Invalid(message),
        ErrorCode::RateLimited | ErrorCode::Sealed | ErrorCode::Unavailable => {
            ClientError::Unavailable(message)
        }
        ErrorCode::OutcomeUnknown => ClientError::OutcomeUnknown(message),
        ErrorCode::Internal => ClientError::Other(message),
    }
}
