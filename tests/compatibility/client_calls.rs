//! Calls every function of `conclave::client` as code written for 96c3294 does.
//!
//! Requests go to a closed port. `tests/product` and the client's doctests cover the responses of a real node.

use bytes::Bytes;
use conclave::{
    api::conclave::messages::*,
    client::{
        Client, ClientError, Download, Followed, Follower, KeyedAnswer, KeyedClient, SecretInfo, SecretValue,
        Settings, SettingsError,
    },
    leases::Permission,
    pki::{Authority, AuthorityKind, Validity},
    plaintext::Plaintext,
    stream::messages::StreamRequest,
};
use reqwest::{StatusCode, Url};
use rustls::ClientConfig;
use serde_json::{Value, json};
use std::{fs, time::Duration};
use tempfile::TempDir;
use tokio::net::TcpSocket;
use zeroize::Zeroizing;

/// Too short for a retry, so that each call fails after one attempt.
const TIMEOUT: Duration = Duration::from_millis(20);

/// A client whose only node refuses connections.
struct ClosedPort {
    settings: Settings,
    client: Client,
    /// Bound and not listening, so that no other process can take the port.
    _socket: TcpSocket,
    _directory: TempDir,
}

impl ClosedPort {
    fn new() -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let directory = tempfile::tempdir().unwrap();
        let authority = directory.path().join("ca.pem");
        let ca = Authority::generate(AuthorityKind::Nodes, "test", Validity::days(1)).unwrap();
        fs::write(&authority, ca.certificate_pem()).unwrap();
        let settings = Settings {
            addresses: vec![socket.local_addr().unwrap().to_string()],
            authority,
            identity: None,
            timeout: TIMEOUT,
        };
        Self {
            client: Client::new(&settings).unwrap(),
            settings,
            _socket: socket,
            _directory: directory,
        }
    }
}

/// Checks the result type of a call, that its future is `Send`, and that it reports that nothing was done.
async fn unavailable<T>(call: impl Future<Output = Result<T, ClientError>> + Send) {
    let error = call.await.err();
    assert!(matches!(error, Some(ClientError::Unavailable(_))), "{error:?}");
}

/// As [`unavailable`], for calls that report an unknown outcome if a busy machine lets the timeout pass before the
/// connection is refused.
async fn unanswered<T>(call: impl Future<Output = Result<T, ClientError>> + Send) {
    unavailable::<T>(async { call.await.map_err(ClientError::of_reading) }).await;
}

#[tokio::test]
async fn clients_are_built_and_inspected() {
    fn is_shareable<T: Clone + Send + Sync + 'static>(_: &T) {}
    let port = ClosedPort::new();
    let (settings, client) = (&port.settings, &port.client);
    is_shareable(client);
    is_shareable(&KeyedClient::of_cluster(client));

    let tls: Result<ClientConfig, SettingsError> = settings.tls();
    assert!(!tls.unwrap().client_auth_cert_resolver.has_certs());
    assert_eq!(client.addresses().len(), 1);
    let url: &Url = client.addresses().next().unwrap();
    assert_eq!(url.as_str(), format!("https://{}/", settings.addresses[0]));
    assert_eq!(client.at(0).timeout(), TIMEOUT);
    assert_eq!(
        client.with_timeout(Settings::DEFAULT_TIMEOUT).timeout(),
        Duration::from_secs(15)
    );

    // These two honour proxy settings in the environment, so they send nothing here.
    let (address, authority) = (settings.addresses[0].as_str(), Some(settings.authority.as_path()));
    let setec: Result<Client, SettingsError> = Client::of_setec_server(address, authority, TIMEOUT);
    assert_eq!(setec.unwrap().addresses().next(), Some(url));
    let keyed: Result<KeyedClient, SettingsError> =
        KeyedClient::of_server(address, authority, false, TIMEOUT);
    assert!(
        keyed
            .unwrap()
            .presenting("x-vault-token", "line\nbreak")
            .is_none()
    );

    let unknown = ClientError::OutcomeUnknown("lost".to_owned());
    assert_eq!(unknown.of_reading(), ClientError::Unavailable("lost".to_owned()));
}

#[tokio::test]
async fn secret_methods() {
    let port = ClosedPort::new();
    let client = &port.client;
    unavailable::<Vec<SecretInfo>>(client.list()).await;
    unavailable::<SecretInfo>(client.info("name")).await;
    unavailable::<SecretValue>(client.get("name", Some(1_u32))).await;
    unavailable::<Option<SecretValue>>(client.get_if_changed("name", 1_u32)).await;
    unanswered::<u32>(client.put("name", b"value")).await;
    unanswered::<()>(client.create_version("name", 1_u32, b"value")).await;
    unanswered::<VersionCreated>(client.add_version("name", 1_u32, b"value", true)).await;
    unanswered::<()>(client.activate("name", 1_u32)).await;
    unanswered::<()>(client.delete_version("name", 1_u32)).await;
    unanswered::<()>(client.delete("name")).await;
    let secret = ImportSecret {
        mount: "secret".to_owned(),
        secret: "name".to_owned(),
        source: "source".to_owned(),
        active: Some(1),
        about: AboutSecret::default(),
        versions: vec![ImportVersion {
            version: Some(1),
            written: String::new(),
            state: StateThere::Enabled,
            value: Some(InBase64(Plaintext::new(b"value".to_vec()))),
            description: String::new(),
            expires_ms: None,
            on_end: OnEnd::Disable,
        }],
        dry_run: true,
    };
    unanswered::<SecretImported>(client.import_secret(&secret)).await;
    unanswered::<RemovedMounts>(client.removed_mounts()).await;
    unanswered::<RemovedMount>(client.restore_mount("kv")).await;
}

#[tokio::test]
async fn audit_methods() {
    let port = ClosedPort::new();
    let client = &port.client;
    unanswered::<AuditList>(client.audit_list(&AuditListRequest::default())).await;
    unanswered::<AuditLimit>(client.set_audit_limit(&AuditLimit::default())).await;
    unanswered::<AuditKey>(client.audit_key()).await;
    unanswered::<AuditCheckpoint>(client.audit_checkpoint(&AuditCheckpointRequest::default())).await;
    unanswered::<Vec<u8>>(client.audit_log("checkpoint")).await;
    unanswered::<AuditExport>(client.audit_export(&AuditExportRequest::default())).await;
    unanswered::<AuditArchived>(client.note_archived(&AuditArchived { records: 1 })).await;
}

#[tokio::test]
async fn cluster_and_seal_methods() {
    let port = ClosedPort::new();
    let client = &port.client;
    let member = MemberId {
        id: 1,
        timeout_ms: None,
    };
    let newcomer = AddMember {
        name: "node".to_owned(),
        timeout_ms: None,
    };
    let rekey = Rekey {
        key_file: "seal.key".to_owned(),
    };
    unanswered::<Health>(client.health()).await;
    unanswered::<Status>(client.status()).await;
    unanswered::<ClusterMembers>(client.members()).await;
    unanswered::<MemberChanged>(client.add_member(&newcomer)).await;
    unanswered::<MemberChanged>(client.promote_member(&member)).await;
    unanswered::<MemberChanged>(client.remove_member(&member)).await;
    unanswered::<MemberChanged>(client.replace_member(&member)).await;
    unanswered::<MemberChanged>(client.transfer_leadership(&TransferLeadership::default())).await;
    unanswered::<Verification>(client.verify()).await;
    unanswered::<SealStatus>(client.seal_status()).await;
    unanswered::<SealStatus>(client.seal_retry()).await;
    unanswered::<SealStatus>(client.seal_rotate()).await;
    unanswered::<SealStatus>(client.seal_rotate_after_leak()).await;
    unanswered::<SealStatus>(client.seal_rekey(&rekey)).await;
}

#[tokio::test]
async fn credential_methods() {
    let port = ClosedPort::new();
    let client = &port.client;
    let scaleway_key = CreateScalewayKey {
        project_id: None,
        permission: Permission::Read,
        path: None,
        ttl_ms: None,
    };
    let deletion = DeleteApiKey {
        id: "key".to_owned(),
        with_devices: false,
    };
    unanswered::<CertificateList>(client.certificates()).await;
    unanswered::<CertificateRevoked>(client.revoke_certificate(&RevokeCertificate::default())).await;
    unanswered::<AuthorityRotated>(client.rotate_authority(&RotateAuthority::default())).await;
    unanswered::<RootToken>(client.make_root_token()).await;
    unanswered::<ApiKeyList>(client.api_keys()).await;
    unanswered::<ScalewayKey>(client.create_scaleway_key(&scaleway_key)).await;
    unanswered::<MadeKey>(client.create_auth_key(&CreateAuthKey::default())).await;
    unanswered::<MadeKey>(client.create_api_key(&CreateApiKey::default())).await;
    unanswered::<DeletedApiKey>(client.delete_api_key(&deletion)).await;
}

#[tokio::test]
async fn device_methods() {
    let port = ClosedPort::new();
    let client = &port.client;
    let approval = ApproveDevice {
        device: "device".to_owned(),
        approved: true,
    };
    let deletion = DeleteDevice {
        device: "device".to_owned(),
    };
    let join = Join {
        key: Zeroizing::new("key".to_owned()),
        csr: String::new(),
        name: "device".to_owned(),
        kind: "linux".to_owned(),
    };
    let renewal = Renew { csr: String::new() };
    unanswered::<DeviceList>(client.devices(&ListDevices::default())).await;
    unanswered::<DeviceEntry>(client.approve_device(&approval)).await;
    unanswered::<DeviceEntry>(client.delete_device(&deletion)).await;
    unavailable::<JoinAnswer>(client.join(&join)).await;
    unavailable::<MachineCertificate>(client.renew(&renewal)).await;
    unavailable::<OwnDevice>(client.own_device()).await;
    let unverified: Result<Client, SettingsError> = Client::of_anybody(&port.settings.addresses, TIMEOUT);
    unavailable::<Authorities>(unverified.unwrap().authorities()).await;
}

#[tokio::test]
async fn streams_and_downloads() {
    let port = ClosedPort::new();
    let client = &port.client;
    let mut audit: Follower = client.follow_audit(StreamRequest::default());
    unavailable::<Option<Followed>>(audit.next()).await;
    let mut events: Follower = client.follow_events(StreamRequest::default());
    unavailable::<Option<Followed>>(events.next()).await;
    unavailable::<Download>(client.backup()).await;
}

#[tokio::test]
async fn keyed_requests() {
    let port = ClosedPort::new();
    let keyed: Option<KeyedClient> =
        KeyedClient::of_cluster(&port.client).presenting("x-vault-token", "token");
    let keyed = keyed.unwrap();
    unavailable::<KeyedAnswer>(keyed.get("/v1/sys/health")).await;
    unanswered::<KeyedAnswer>(keyed.post("/v1/secret/data/name", &json!({}))).await;
}

// Only a server's response yields these two types, so their methods are compiled and not run.
const _: fn(Download) = |mut download| {
    fn is_send(_: impl Future<Output = Result<Option<Bytes>, ClientError>> + Send) {}
    is_send(download.next());
};

const _: fn(KeyedAnswer) = |answer| {
    let _: StatusCode = answer.status;
    let _: Result<&str, ClientError> = answer.read();
    let _: Result<Value, ClientError> = answer.expect();
    let _: ClientError = answer.refusal();
};
