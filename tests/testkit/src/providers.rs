//! Certificates, JWTs and mock identity providers for tests of logins.

use crate::{
    Identity, TestCluster,
    setec::{Setec, TestResponse, send},
    signer::Signer,
    stand_in::{MockProviderServer, ProviderRequest, Reply},
    vault::Vault,
};
use jiff::Timestamp;
use rcgen::{BasicConstraints, Certificate, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use reqwest::Method;
use serde_json::{Value, json};
use std::{
    fs,
    path::Path,
    process::Output,
    sync::{Arc, Mutex},
};

pub type Ca = CertifiedIssuer<'static, KeyPair>;

/// Parameters of a certificate for 127.0.0.1.
pub fn params(common_name: &str) -> CertificateParams {
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).expect("an address");
    params.distinguished_name.push(DnType::CommonName, common_name);
    params
}

pub fn ca(common_name: &str) -> Ca {
    let mut params = params(common_name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().expect("a key")).expect("a CA")
}

pub fn issue(ca: &Ca, params: &CertificateParams) -> (Certificate, KeyPair) {
    let key = KeyPair::generate().expect("a key");
    (params.signed_by(&key, ca).expect("a certificate"), key)
}

/// Issues a client certificate and writes it and its key into the cluster's directory.
pub fn client_identity(cluster: &TestCluster, ca: &Ca, params: &CertificateParams) -> Identity {
    let (certificate, key) = issue(ca, params);
    let directory = tempfile::tempdir_in(cluster.path()).expect("a directory").keep();
    let identity = Identity {
        certificate: directory.join("client.pem"),
        key: directory.join("client.key"),
    };
    fs::write(&identity.certificate, certificate.pem()).expect("a file");
    fs::write(&identity.key, key.serialize_pem()).expect("a file");
    identity
}

/// Logs in on a new connection, so that the handshake is tested too.
pub async fn cert_login(cluster: &TestCluster, identity: &Identity) -> TestResponse {
    let client = Setec::new(cluster, Some(identity));
    send(
        client
            .bare_request(Method::POST, "/v1/auth/cert/login")
            .body("{}"),
    )
    .await
}

/// The claims of a service account's token, which also suit a JWT role.
pub fn claims() -> Value {
    let now_s = Timestamp::now().as_second();
    json!({
        "sub": "system:serviceaccount:live:web", "aud": "conclave", "iat": now_s, "exp": now_s + 600,
        "kubernetes.io": {"namespace": "live", "serviceaccount": {"name": "web", "uid": "uid-web"}},
    })
}

/// Enables an auth method at the path of its type. JWT and Kubernetes mounts get a role `web` for [`claims`].
pub async fn enable(root: &Vault, method: &str) {
    root.post(&format!("sys/auth/{method}"), json!({"type": method}))
        .await
        .expect(204);
    let role = match method {
        "jwt" => json!({"role_type": "jwt", "user_claim": "sub", "bound_audiences": "conclave"}),
        "kubernetes" => {
            json!({"bound_service_account_names": "web", "bound_service_account_namespaces": "live"})
        }
        _ => return,
    };
    root.post(&format!("auth/{method}/role/web"), role)
        .await
        .expect(204);
}

pub async fn login(vault: &Vault, mount: &str, jwt: &str) -> TestResponse {
    let request = vault.without_token("POST", &format!("auth/{mount}/login"));
    send(request.body(json!({"role": "web", "jwt": jwt}).to_string())).await
}

/// The metadata of the alias that a successful login used.
pub async fn alias_metadata(root: &Vault, login: TestResponse) -> Value {
    let auth = login.expect(200).json()["auth"].clone();
    let path = format!(
        "identity/entity/id/{}",
        auth["entity_id"].as_str().expect("an entity")
    );
    root.get(&path).await.expect(200).json()["data"]["aliases"][0]["metadata"].clone()
}

#[track_caller]
pub fn assert_error(response: &TestResponse, status: u16, message: &str) {
    assert_eq!(response.status, status, "{}", response.text());
    assert!(response.text().contains(message), "{}", response.text());
}

/// Runs `conclave import vault` against a mock, which runs on this test's runtime.
pub async fn import_from(
    cluster: &TestCluster,
    url: &str,
    token_file: &Path,
    ca_file: Option<&Path>,
) -> Output {
    let mut command = tokio::process::Command::from(cluster.command());
    command
        .args(["import", "vault", "--address", url, "--token-file"])
        .arg(token_file);
    if let Some(path) = ca_file {
        command.arg("--from-ca").arg(path);
    }
    command.output().await.expect("it runs")
}

/// A mock that is a JWKS server, an OIDC issuer, a Kubernetes API server, and a Vault that denies everything.
pub struct MockProvider {
    pub server: MockProviderServer,
    pub state: Arc<Mutex<ProviderState>>,
}

#[derive(Default)]
pub struct ProviderState {
    pub keys: Vec<Value>,
    /// The annotations of the service account. `null`: reading it is forbidden.
    pub annotations: Value,
    /// The token of the last request that had one.
    pub last_token: String,
}

impl MockProvider {
    /// Serves HTTPS with this certificate, or plain HTTP without one.
    pub async fn start(signer: &Signer, tls: Option<&(Certificate, KeyPair)>) -> Self {
        let state = Arc::new(Mutex::new(ProviderState {
            keys: vec![signer.jwk()],
            ..ProviderState::default()
        }));
        let shared = state.clone();
        let scheme = if tls.is_some() { "https" } else { "http" };
        let handler = move |request: ProviderRequest| {
            std::future::ready(shared.lock().expect("a lock").reply(scheme, &request))
        };
        let server = match tls {
            Some((certificate, key)) => {
                MockProviderServer::start_with_certificate(certificate, key, handler).await
            }
            None => MockProviderServer::start(handler).await,
        };
        Self { server, state }
    }

    pub fn url(&self) -> &str {
        &self.server.url
    }

    pub fn jwks_url(&self) -> String {
        format!("{}/keys", self.url())
    }

    pub fn take_last_token(&self) -> String {
        std::mem::take(&mut self.state.lock().expect("a lock").last_token)
    }
}

impl ProviderState {
    fn reply(&mut self, scheme: &str, request: &ProviderRequest) -> Reply {
        let header = |name: &str| request.headers.get(name).and_then(|value| value.to_str().ok());
        if let Some(token) = header("x-vault-token").or(request.authorization.strip_prefix("Bearer ")) {
            token.clone_into(&mut self.last_token);
        }
        let url = format!("{scheme}://{}", header("host").unwrap_or_default());
        match request.path.as_str() {
            "/keys" => Reply::of(json!({"keys": self.keys})),
            "/.well-known/openid-configuration" => {
                Reply::of(json!({"issuer": url, "jwks_uri": format!("{url}/keys")}))
            }
            "/apis/authentication.k8s.io/v1/tokenreviews" => {
                let user = json!({"username": claims()["sub"], "uid": "uid-web"});
                Reply::with(
                    201,
                    json!({"status": {"authenticated": true, "audiences": ["conclave"], "user": user}}),
                )
            }
            "/api/v1/namespaces/live/serviceaccounts/web" if !self.annotations.is_null() => {
                Reply::of(json!({"metadata": {"annotations": self.annotations}}))
            }
            _ => Reply::with(403, json!({"errors": ["permission denied"]})),
        }
    }
}
