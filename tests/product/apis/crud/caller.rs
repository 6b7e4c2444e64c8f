//! A raw HTTP client for the CRUD API, and a mock OIDC provider that issues its tokens.

use conclave_testkit::{
    TestCluster,
    setec::{Setec, TestResponse, send},
    signer::Signer,
    stand_in::{MockProviderServer, ProviderRequest, Reply},
};
use reqwest::{Method, RequestBuilder, header::AUTHORIZATION};
use serde_json::{Value, json};
use std::{
    io::Write,
    path::Path,
    sync::{Arc, Mutex},
    time::{SystemTime, UNIX_EPOCH},
};

/// A CRUD API client with an optional bearer token. It calls the nodes round-robin.
#[derive(Clone)]
pub(crate) struct Crud {
    http: Setec,
    token: Option<String>,
}

/// A mock OIDC provider, which stops when dropped.
pub(crate) struct Provider {
    stand_in: MockProviderServer,
    pub signer: Arc<Signer>,
    authority: tempfile::NamedTempFile,
}

impl Crud {
    /// A client with no token and no certificate.
    pub(crate) fn anonymous(cluster: &TestCluster) -> Self {
        Self {
            http: Setec::new(cluster, None),
            token: None,
        }
    }

    /// A copy that presents this token.
    pub(crate) fn with(&self, token: &str) -> Self {
        Self {
            token: Some(token.to_owned()),
            ..self.clone()
        }
    }

    /// A copy that calls only this node.
    pub(crate) fn at(&self, node: usize) -> Self {
        Self {
            http: self.http.at(node),
            ..self.clone()
        }
    }

    /// Builds a request below `/api/secrets` with these query parameters.
    pub(crate) fn request(&self, method: Method, path: &str, query: &[(&str, &str)]) -> RequestBuilder {
        let mut query = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(query)
            .finish();
        if !query.is_empty() {
            query.insert(0, '?');
        }
        let request = self
            .http
            .bare_request(method, &format!("/api/secrets{path}{query}"));
        match &self.token {
            Some(token) => request.header(AUTHORIZATION, format!("Bearer {token}")),
            None => request,
        }
    }

    pub(crate) async fn get(&self, path: &str, query: &[(&str, &str)]) -> TestResponse {
        send(self.request(Method::GET, path, query)).await
    }

    pub(crate) async fn delete(&self, query: &[(&str, &str)]) -> TestResponse {
        send(self.request(Method::DELETE, "", query)).await
    }

    pub(crate) async fn post(&self, path: &str, body: Value) -> TestResponse {
        send(self.request(Method::POST, path, &[]).body(body.to_string())).await
    }

    /// Writes a value to a URI.
    pub(crate) async fn write(&self, uri: &str, value: Value) -> TestResponse {
        self.post("", json!({ "uri": uri, "value": value })).await
    }

    /// Reads the value at a URI.
    pub(crate) async fn read(&self, uri: &str) -> TestResponse {
        self.get("/value", &[("uri", uri)]).await
    }
}

/// Asserts an error with this status and code, in the CRUD API's format.
#[track_caller]
pub(crate) fn assert_error(response: &TestResponse, status: u16, code: &str) {
    assert_eq!(response.status, status, "{}", response.text());
    assert_eq!(response.header("content-type"), "application/json");
    let error = &response.json()["error"];
    assert_eq!(error["code"], code, "{error}");
    assert!(error["message"].as_str().is_some_and(|words| !words.is_empty()));
    assert_eq!(
        matches!(status, 429 | 503),
        !response.header("retry-after").is_empty(),
        "{error}"
    );
}

/// The audit entries of successful writes that `audit list` shows with these options.
pub(crate) fn audited_writes(cluster: &TestCluster, options: &[&str]) -> Vec<Value> {
    let listed = cluster.succeed(&[&["--json", "audit", "list"], options].concat());
    let records = listed
        .lines()
        .map(|line| serde_json::from_str(line).expect("JSON"));
    let is_write = |record: &Value| record["action"] == "put" && record["outcome"] == "done";
    records.filter(is_write).collect()
}

impl Provider {
    pub(crate) async fn start() -> Self {
        let signer = Arc::new(Signer::new("one"));
        let (keys, url) = (
            json!({"keys": [signer.jwk()]}).to_string(),
            Arc::new(Mutex::new(String::new())),
        );
        let own = url.clone();
        let stand_in = MockProviderServer::start_with_tls(move |question: ProviderRequest| {
            let reply = match question.path.as_str() {
                "/.well-known/openid-configuration" => {
                    let url = own.lock().expect("a lock");
                    Reply::of(json!({ "issuer": *url, "jwks_uri": format!("{url}/keys") }))
                }
                "/keys" => Reply::of(&keys),
                _ => Reply::with(404, "hidden"),
            };
            async move { reply }
        })
        .await;
        url.lock().expect("a lock").clone_from(&stand_in.url);
        let mut authority = tempfile::NamedTempFile::new().expect("a temporary file");
        authority
            .write_all(stand_in.authority.as_bytes())
            .expect("it is written");
        Self {
            stand_in,
            signer,
            authority,
        }
    }

    /// The provider's URL, which is also its issuer.
    pub(crate) fn url(&self) -> &str {
        &self.stand_in.url
    }

    /// The file of the CA that signed its TLS certificate.
    pub(crate) fn ca_file(&self) -> &Path {
        self.authority.path()
    }

    /// The claims of a token for this subject and scope.
    pub(crate) fn claims(&self, subject: &str, scope: &str) -> Value {
        let now_s = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .expect("a time after 1970")
            .as_secs();
        json!({
            "iss": self.url(), "sub": subject, "aud": "crud.secrets", "client_id": "app", "jti": "token-1",
            "scope": scope, "iat": now_s, "exp": now_s + 300,
        })
    }

    /// Issues a token with all scopes.
    pub(crate) fn token(&self, subject: &str) -> String {
        let all = "secrets.read secrets.write secrets.rotate secrets.delete secrets.destroy secrets.read_metadata \
                   secrets.set_owner";
        self.signer.sign(&self.claims(subject, all))
    }
}
