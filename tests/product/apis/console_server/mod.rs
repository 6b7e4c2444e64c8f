//! The server's side of the web console: its files, sessions, and the routes that its pages use.
//!
//! Every request of a [`Page`] also presents the administrator's certificate, so each denial shows that it does not count.

mod cluster_stream;
mod development;
mod files;
mod overview;
mod routes;
mod sessions;

use conclave_testkit::{
    TIMEOUT, TestCluster,
    setec::{Setec, TestResponse, send},
    vault::Vault,
};
use reqwest::{Method, RequestBuilder, Response};
use serde_json::{Value, json};
use tokio::time::timeout;

const SESSION_HEADER: &str = "x-conclave-session";
/// Reads the secrets below `app/` and the audit log, and operates.
const STAFF: &str = r#"
    path "secret/+/app/*" { capabilities = ["create", "read", "update", "list"] }
    path "sys/conclave/audit" { capabilities = ["read"] }
    path "sys/conclave/operate" { capabilities = ["update"] }
"#;

/// Sends requests as a page on a node's own origin does.
#[derive(Clone)]
struct Page {
    http: Setec,
    origin: String,
    /// `NAME=VALUE`
    cookie: Option<String>,
    secret: Option<String>,
}

/// The `data` of server-sent events.
struct Events {
    response: Response,
    received: Vec<u8>,
}

impl Page {
    /// A page without a session.
    fn open(cluster: &TestCluster, node: usize) -> Self {
        Self {
            http: Setec::administrator(cluster).at(node),
            origin: cluster.api(node),
            cookie: None,
            secret: None,
        }
    }

    /// The same session at another node, as behind a load balancer.
    fn at(&self, cluster: &TestCluster, node: usize) -> Self {
        Self {
            cookie: self.cookie.clone(),
            secret: self.secret.clone(),
            ..Self::open(cluster, node)
        }
    }

    async fn log_in(cluster: &TestCluster, token: &str) -> Self {
        let page = Self::open(cluster, 0);
        let response = page.create_session(token).await.expect(200);
        Self {
            cookie: response.header("set-cookie").split(';').next().map(str::to_owned),
            secret: response.json()["secret"].as_str().map(str::to_owned),
            ..page
        }
    }

    async fn create_session(&self, token: &str) -> TestResponse {
        send(
            self.request(Method::POST, "/conclave/v1/session/create")
                .header("x-vault-token", token),
        )
        .await
    }

    /// A request with the session's credentials, but without the headers that a browser adds.
    fn bare_request(&self, method: Method, path: &str) -> RequestBuilder {
        let mut request = self.http.bare_request(method, path);
        for (name, value) in [("cookie", &self.cookie), (SESSION_HEADER, &self.secret)] {
            if let Some(value) = value {
                request = request.header(name, value);
            }
        }
        request
    }

    fn request(&self, method: Method, path: &str) -> RequestBuilder {
        let is_get = method == Method::GET;
        let request = self
            .bare_request(method, path)
            .header("sec-fetch-site", "same-origin");
        if is_get {
            request
        } else {
            request.header("origin", &self.origin)
        }
    }

    async fn get(&self, path: &str) -> TestResponse {
        send(self.request(Method::GET, path)).await
    }

    async fn post(&self, path: &str, body: Value) -> TestResponse {
        send(self.request(Method::POST, path).body(body.to_string())).await
    }

    async fn stream(&self, route: &str) -> Events {
        Events::open(self.request(Method::GET, &format!("/conclave/v1/{route}"))).await
    }

    /// Asserts that the session is rejected on both APIs.
    async fn assert_ended(&self, why: &str) {
        for path in ["/conclave/v1/session", "/v1/auth/token/lookup-self"] {
            let response = self.get(path).await;
            assert_eq!(response.status, 401, "{why}: {path}: {}", response.text());
        }
    }
}

impl Events {
    async fn open(request: RequestBuilder) -> Self {
        let response = request.send().await.expect("a response");
        assert_eq!(response.status(), 200, "{}", response.url());
        Self {
            response,
            received: Vec::new(),
        }
    }

    async fn next(&mut self) -> Value {
        loop {
            while let Some(end) = self.received.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.received.drain(..=end).collect();
                if let Some(data) = line.strip_prefix(b"data: ") {
                    return serde_json::from_slice(data).expect("JSON");
                }
            }
            let chunk = self.response.chunk().await.expect("a chunk");
            self.received.extend(chunk.expect("the stream is still open"));
        }
    }

    /// Skips events until one satisfies the condition.
    async fn find(&mut self, what: &str, condition: impl Fn(&Value) -> bool) -> Value {
        let mut last = Value::Null;
        let finding = async {
            while !condition(&last) {
                last = self.next().await;
            }
        };
        let is_found = timeout(TIMEOUT, finding).await.is_ok();
        assert!(is_found, "no event has {what}; the last one is {last}");
        last
    }
}

async fn one_node() -> TestCluster {
    TestCluster::builder().nodes(1).start().await
}

/// Creates a token with the policy [`STAFF`].
async fn staff_token(cluster: &TestCluster) -> Vault {
    let root = Vault::root(cluster);
    root.write_policy("staff", STAFF).await;
    let body = json!({"policies": ["staff"], "display_name": "staff", "ttl": "2h"});
    root.create_token(body).await.0
}

/// The string at `field` of each element of an array.
fn texts<'v>(array: &'v Value, field: &str) -> Vec<&'v str> {
    let elements = array.as_array().into_iter().flatten();
    elements.filter_map(|element| element[field].as_str()).collect()
}
