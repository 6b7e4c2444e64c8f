//! The native API: status, audit log, membership, seal, credentials and devices.

use super::{
    Client, ClientError, Repetition,
    setec::end_with_value,
    store_client::explain_unknown_route,
    transport::{Accept, Request},
};
use bytes::Bytes;
use conclave_proto::messages::{
    AddMember, ApiKeyList, ApproveDevice, AuditArchived, AuditCheckpoint, AuditCheckpointRequest,
    AuditExport, AuditExportRequest, AuditKey, AuditLimit, AuditList, AuditListRequest, AuthorityRotated,
    CertificateList, CertificateRevoked, ClusterMembers, ClusterVersions, CreateApiKey, CreateAuthKey,
    CreateScalewayKey, CreatedKey, DeleteApiKey, DeleteDevice, DeleteSecret, DeletedApiKey, DeviceEntry,
    DeviceList, ErrorBody, ErrorCode, Health, ListDevices, MemberChanged, MemberId, Rekey, RemovedMount,
    RemovedMounts, RestoreMount, RevokeCertificate, RootToken, RotateAuthority, ScalewayKey, SealStatus,
    SecretDeleted, Standbys, Status, TransferLeadership, Verification, Verify, VersionCreated,
};
use reqwest::{
    Method, StatusCode,
    header::{CONTENT_TYPE, HeaderMap, HeaderValue},
};
use serde::{Serialize, de::DeserializeOwned};
use std::time::Duration;
use zeroize::Zeroizing;

impl Client {
    /// Returns the health of the first node that responds, whether or not it is healthy. Requires no
    /// permission. Choose the node with [`Self::at`].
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
                "cannot parse the node's response ({}): {error}",
                response.status
            ))
        })
    }

    /// Returns one node's Raft, seal, audit log and disk status. Requires `operate`. Choose the node with
    /// [`Self::at`].
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let cluster = conclave_testkit::TestCluster::builder().nodes(1).start().await;
    /// # let client = cluster.client();
    /// for position in 0..client.addresses().len() {
    ///     let status = client.at(position).status().await?;
    ///     println!("{}: {:?} in term {}", status.node_name, status.role, status.term);
    ///     assert!(!status.sealed);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn status(&self) -> Result<Status, ClientError> {
        self.get_json("status").await
    }

    /// Returns one page of audit entries. Pass the page's `next` as `cursor` to continue. Requires `audit`.
    ///
    /// # Examples
    /// Find out who read a secret:
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let cluster = conclave_testkit::TestCluster::builder().nodes(1).start().await;
    /// # let client = cluster.client();
    /// # client.put("db/password", b"value").await?;
    /// # client.get("db/password", None).await?;
    /// use conclave_client::messages::AuditListRequest;
    ///
    /// let mut request = AuditListRequest {
    ///     secret: Some("db/password".to_owned()),
    ///     action: Some("get".to_owned()),
    ///     ..AuditListRequest::default()
    /// };
    /// let mut readers = Vec::new();
    /// loop {
    ///     let page = client.audit_list(&request).await?;
    ///     readers.extend(page.records.into_iter().filter_map(|entry| entry.principal));
    ///     request.cursor = page.next;
    ///     if request.cursor.is_none() {
    ///         break;
    ///     }
    /// }
    /// assert_eq!(readers.len(), 1);
    /// # Ok(())
    /// # }
    /// ```
    pub async fn audit_list(&self, request: &AuditListRequest) -> Result<AuditList, ClientError> {
        self.post_json("audit/list", request, Repetition::Harmless).await
    }

    /// Changes the audit log's retention, and returns the settings now in effect. Requires `operate`.
    pub async fn set_audit_limit(&self, request: &AuditLimit) -> Result<AuditLimit, ClientError> {
        self.post_json("audit/limit", request, Repetition::Harmless).await
    }

    /// Returns the public keys that sign audit checkpoints. Requires `audit`.
    pub async fn audit_key(&self) -> Result<AuditKey, ClientError> {
        self.get_json("audit/key").await
    }

    /// Returns a signed checkpoint of the current audit log. Requires `audit`.
    pub async fn audit_checkpoint(
        &self,
        request: &AuditCheckpointRequest,
    ) -> Result<AuditCheckpoint, ClientError> {
        self.post_json("audit/checkpoint", request, Repetition::Harmless)
            .await
    }

    /// Fetches `checkpoint` or a tile of the audit log's Merkle tree, by its path in the C2SP tlog-tiles
    /// format. Requires `audit`.
    pub async fn audit_log(&self, path: &str) -> Result<Vec<u8>, ClientError> {
        let path = format!("audit/{path}");
        let body = self
            .send_native(Method::GET, &path, Bytes::new(), Repetition::Harmless)
            .await?;
        Ok(body.to_vec())
    }

    /// Returns one page of audit entries with their inclusion proofs. Requires `audit`.
    pub async fn audit_export(&self, request: &AuditExportRequest) -> Result<AuditExport, ClientError> {
        self.post_json("audit/export", request, Repetition::Harmless)
            .await
    }

    /// Reports how many audit entries are archived, and returns the highest count that the cluster knows.
    /// Requires `operate`.
    pub async fn note_archived(&self, request: &AuditArchived) -> Result<AuditArchived, ClientError> {
        self.post_json("audit/archived", request, Repetition::Harmless)
            .await
    }

    /// Creates exactly this version, which must never have had a value. Without `activate` the active version
    /// stays as it is. Requires `create-version`, and `activate` to activate. **Not idempotent.**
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

    /// Like [`Self::delete`], and returns whether the secret existed. `None`: it is gone, but a response was
    /// lost or the node is too old to tell.
    pub async fn delete_if_exists(&self, name: &str) -> Result<Option<bool>, ClientError> {
        let request = DeleteSecret {
            secret: name.to_owned(),
        };
        // Not retried, because a retry would report that nothing was deleted.
        match self
            .post_json("secrets/delete", &request, Repetition::Harmful)
            .await
        {
            Ok(SecretDeleted { deleted }) => Ok(Some(deleted)),
            // The response was lost, or the node is too old to have the route. setec's method can be repeated.
            Err(ClientError::OutcomeUnknown(_) | ClientError::Other(_)) => {
                self.delete(name).await.map(|()| None)
            }
            Err(error) => Err(error),
        }
    }

    /// Lists the cluster's members as one node knows them. Requires `operate`.
    pub async fn members(&self) -> Result<ClusterMembers, ClientError> {
        self.get_json("cluster").await
    }

    /// Returns the state machine version in effect, and the newest that each member supports. Requires
    /// `operate`.
    pub async fn cluster_versions(&self) -> Result<ClusterVersions, ClientError> {
        self.get_json("cluster/versions").await
    }

    /// Adds a configured node with an empty data directory as a learner. Requires `operate`. **Not
    /// idempotent.**
    pub async fn add_member(&self, request: &AddMember) -> Result<MemberChanged, ClientError> {
        self.post_json("cluster/add", request, Repetition::Harmful).await
    }

    /// Like [`Self::add_member`], but the node becomes a standby, which never votes. **Not idempotent.**
    pub async fn add_standby(&self, request: &AddMember) -> Result<MemberChanged, ClientError> {
        self.post_json("cluster/add-standby", request, Repetition::Harmful)
            .await
            .map_err(explain_unknown_route)
    }

    /// Returns the standbys and their lag. Requires `operate`.
    pub async fn standbys(&self) -> Result<Standbys, ClientError> {
        self.get_json("cluster/standbys")
            .await
            .map_err(explain_unknown_route)
    }

    /// Makes a learner a voter once it has caught up. Requires `operate`. **Not idempotent.**
    pub async fn promote_member(&self, request: &MemberId) -> Result<MemberChanged, ClientError> {
        self.post_json("cluster/promote", request, Repetition::Harmful)
            .await
    }

    /// Removes a member, unless the rest would have no quorum. Requires `operate`. **Not idempotent.**
    pub async fn remove_member(&self, request: &MemberId) -> Result<MemberChanged, ClientError> {
        self.post_json("cluster/remove", request, Repetition::Harmful)
            .await
    }

    /// Replaces a member with the empty node of the same name. Requires `operate`. **Not idempotent.**
    pub async fn replace_member(&self, request: &MemberId) -> Result<MemberChanged, ClientError> {
        self.post_json("cluster/replace", request, Repetition::Harmful)
            .await
    }

    /// Transfers leadership, and returns the new leader. Requires `operate`. **Not idempotent.**
    pub async fn transfer_leadership(
        &self,
        request: &TransferLeadership,
    ) -> Result<MemberChanged, ClientError> {
        self.post_json("cluster/transfer", request, Repetition::Harmful)
            .await
    }

    /// Has every node rescan its stored state, and compares the digests. A large state needs a longer
    /// [timeout](Self::with_timeout). Requires `operate`. **Not idempotent.**
    pub async fn verify(&self) -> Result<Verification, ClientError> {
        // The nodes time out slightly before this client does, so that they can report the outcome.
        let wait = self
            .timeout()
            .saturating_sub(RESPONSE_MARGIN)
            .max(self.timeout() / 2);
        let request = Verify {
            timeout_ms: u64::try_from(wait.as_millis()).ok(),
        };
        self.post_json("cluster/verify", &request, Repetition::Harmful)
            .await
    }

    /// Returns one node's seal status. Requires `operate`. Choose the node with [`Self::at`].
    pub async fn seal_status(&self) -> Result<SealStatus, ClientError> {
        self.get_json("seal").await
    }

    /// Has one node try again to unseal with its seal key. The call also succeeds if the node stays sealed.
    /// Requires `operate`. Choose the node with [`Self::at`].
    pub async fn seal_retry(&self) -> Result<SealStatus, ClientError> {
        self.post_json("seal/retry", &EmptyBody {}, Repetition::Harmless)
            .await
    }

    /// Seals one node: it discards its keys, and serves no client until it is unsealed. Requires `operate`. Choose the node
    /// with [`Self::at`]. **Not idempotent.**
    pub async fn seal_node(&self) -> Result<(), ClientError> {
        let response: Result<serde_json::Value, _> = self
            .post_json("seal/seal", &EmptyBody {}, Repetition::Harmful)
            .await;
        response
            .map(drop)
            .map_err(super::store_client::explain_unknown_route)
    }

    /// Rotates the data key, and re-encrypts all data in the background. Requires `operate`. **Not
    /// idempotent.**
    pub async fn seal_rotate(&self) -> Result<SealStatus, ClientError> {
        self.post_json("seal/rotate", &EmptyBody {}, Repetition::Harmful)
            .await
    }

    /// Like [`Self::seal_rotate`], and also replaces every other key that can be replaced. Requires
    /// `operate`. **Not idempotent.**
    pub async fn seal_rotate_after_leak(&self) -> Result<SealStatus, ClientError> {
        self.post_json("seal/rotate-after-leak", &EmptyBody {}, Repetition::Harmful)
            .await
    }

    /// Re-encrypts the keyring with the seal key in another file. Requires `operate`. **Not idempotent.**
    pub async fn seal_rekey(&self, request: &Rekey) -> Result<SealStatus, ClientError> {
        self.post_json("seal/rekey", request, Repetition::Harmful).await
    }

    /// Lists the certificates that one node has seen, and those that are revoked. Requires `operate`.
    pub async fn certificates(&self) -> Result<CertificateList, ClientError> {
        self.get_json("certificates").await
    }

    /// Revokes a certificate permanently. Requires `operate`.
    pub async fn revoke_certificate(
        &self,
        request: &RevokeCertificate,
    ) -> Result<CertificateRevoked, ClientError> {
        self.post_json("certificates/revoke", request, Repetition::Harmless)
            .await
    }

    /// Replaces the CA that signs device certificates. Requires `operate`. **Not idempotent.**
    pub async fn rotate_authority(&self, request: &RotateAuthority) -> Result<AuthorityRotated, ClientError> {
        self.post_json("certificates/rotate", request, Repetition::Harmful)
            .await
    }

    /// Creates a root token for the Vault API. Requires `operate`, and every other permission on all secrets.
    /// **Not idempotent.**
    pub async fn make_root_token(&self) -> Result<RootToken, ClientError> {
        self.post_json("vault/root-token", &EmptyBody {}, Repetition::Harmful)
            .await
    }

    /// Lists the keys of the Scaleway and Tailscale APIs, without their secrets. Requires `operate`.
    pub async fn api_keys(&self) -> Result<ApiKeyList, ClientError> {
        self.get_json("keys").await
    }

    /// Creates a key for the Scaleway API. Requires `operate`, and the permissions that the key is to have.
    /// **Not idempotent.**
    pub async fn create_scaleway_key(&self, request: &CreateScalewayKey) -> Result<ScalewayKey, ClientError> {
        self.post_json("keys/create-scaleway", request, Repetition::Harmful)
            .await
    }

    /// Deletes a key that [`Self::api_keys`] lists. Requires `operate`. **Not idempotent.**
    pub async fn delete_api_key(&self, request: &DeleteApiKey) -> Result<DeletedApiKey, ClientError> {
        self.post_json("keys/delete", request, Repetition::Harmful).await
    }

    /// Returns one page of the enrolled devices. Requires `operate`.
    pub async fn devices(&self, request: &ListDevices) -> Result<DeviceList, ClientError> {
        self.post_json("devices/list", request, Repetition::Harmless)
            .await
    }

    /// Approves a device, or withdraws its approval. Requires `operate`.
    pub async fn approve_device(&self, request: &ApproveDevice) -> Result<DeviceEntry, ClientError> {
        self.post_json("devices/approve", request, Repetition::Harmless)
            .await
    }

    /// Deletes a device, which invalidates its certificate. Requires `operate`. **Not idempotent.**
    pub async fn delete_device(&self, request: &DeleteDevice) -> Result<DeviceEntry, ClientError> {
        self.post_json("devices/delete", request, Repetition::Harmful)
            .await
    }

    /// Creates an auth key, with which devices [join](Self::join). Requires `operate`. **Not idempotent.**
    pub async fn create_auth_key(&self, request: &CreateAuthKey) -> Result<CreatedKey, ClientError> {
        self.post_json("keys/create", request, Repetition::Harmful).await
    }

    /// Creates an API key with the given scopes. Requires `operate`. **Not idempotent.**
    pub async fn create_api_key(&self, request: &CreateApiKey) -> Result<CreatedKey, ClientError> {
        self.post_json("keys/create-api", request, Repetition::Harmful)
            .await
    }

    /// Lists the removed Vault mounts that can still be restored. Requires `operate`.
    pub async fn removed_mounts(&self) -> Result<RemovedMounts, ClientError> {
        self.get_json("mounts/removed").await
    }

    /// Restores a mount that [`Self::removed_mounts`] lists. Requires `operate`. **Not idempotent.**
    pub async fn restore_mount(&self, mount: &str) -> Result<RemovedMount, ClientError> {
        let mount = mount.to_owned();
        self.post_json("mounts/restore", &RestoreMount { mount }, Repetition::Harmful)
            .await
    }

    pub(super) async fn get_json<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        self.exchange(Method::GET, path, Bytes::new(), Repetition::Harmless)
            .await
    }

    pub(super) async fn post_json<T: DeserializeOwned>(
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
        let response_body = self.send_native(method, path, body, repetition).await?;
        serde_json::from_slice(&response_body)
            .map_err(|error| ClientError::Other(format!("cannot parse the node's response: {error}")))
    }

    async fn send_native(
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
        Err(error_from_response(response.status, &response.body))
    }
}

/// Converts an error response of the native API.
pub(super) fn error_from_response(status: StatusCode, body: &[u8]) -> ClientError {
    match serde_json::from_slice::<ErrorBody>(body) {
        Ok(ErrorBody { error }) => error_from_code(error.code, error.message),
        Err(_) => {
            let text = String::from_utf8_lossy(body);
            ClientError::Other(format!("the node returned {status}: {}", text.trim()))
        }
    }
}

/// The time reserved for a node to send its response after its own timeout.
const RESPONSE_MARGIN: Duration = Duration::from_secs(5);

pub(super) const ROOT: &str = "/conclave/v1";

/// An empty JSON object as a request body.
#[derive(Serialize)]
struct EmptyBody {}

pub(super) fn error_from_code(code: ErrorCode, message: String) -> ClientError {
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
