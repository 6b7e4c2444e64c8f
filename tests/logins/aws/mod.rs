//! The AWS auth method, against moto with signature checks. AWS itself is not tried.
//!
//! Every mount has both endpoints on loopback before its first login or role, and no node has an AWS identity. So no test can
//! reach AWS or a metadata service.

// The AWS engine's tests use the rest of it.
mod applications;
mod bindings;
mod clients;
#[allow(dead_code)]
#[path = "../../databases/aws/moto.rs"]
pub(crate) mod moto;
mod principals;
mod reference;
mod requests;
mod settings;
pub(crate) mod signer;
pub(crate) mod stub;

use conclave_testkit::{
    TestCluster,
    setec::{TestResponse, send},
    vault::Vault,
};
use moto::Moto;
use serde_json::{Value, json};

const ACCOUNT: &str = "123456789012";

/// One node with the auth method `aws`.
struct Fixture {
    cluster: TestCluster,
    root: Vault,
}

impl Fixture {
    /// Enables the method with this `config/client`.
    async fn new(cluster: TestCluster, config: Value) -> Self {
        assert!(config["sts_endpoint"].is_string() && config["iam_endpoint"].is_string());
        cluster.wait_until_serving().await;
        let root = Vault::root(&cluster);
        root.post("sys/auth/aws", json!({"type": "aws"}))
            .await
            .expect(204);
        let fixture = Self { cluster, root };
        fixture.write("config/client", config).await;
        fixture
    }

    /// `None`: the test is skipped.
    async fn with_moto() -> Option<(Self, Moto)> {
        let cluster = TestCluster::builder().nodes(1).launch();
        let moto = Moto::start().await?;
        Some((Self::new(cluster, moto.client_config().await).await, moto))
    }

    async fn post(&self, path: &str, body: Value) -> TestResponse {
        self.root.post(&format!("auth/aws/{path}"), body).await
    }

    async fn write(&self, path: &str, body: Value) {
        self.post(path, body).await.expect(204);
    }

    async fn read(&self, path: &str) -> Value {
        self.root
            .get(&format!("auth/aws/{path}"))
            .await
            .expect(200)
            .json()["data"]
            .take()
    }

    async fn log_in(&self, body: Value) -> TestResponse {
        send(
            self.root
                .without_token("POST", "auth/aws/login")
                .body(body.to_string()),
        )
        .await
    }

    /// A client with the token of a login that must have succeeded.
    fn session(&self, login: TestResponse) -> Vault {
        self.root
            .with(text(&login.expect(200).json()["auth"]["client_token"]))
    }
}

fn arn(resource: &str) -> String {
    format!("arn:aws:iam::{ACCOUNT}:{resource}")
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("not a string: {value}"))
}

#[track_caller]
fn assert_error(response: TestResponse, status: u16, text: &str) {
    let body = response.text();
    assert!(
        response.status == status && body.contains(text),
        "expected {status} {text}: {} {body}",
        response.status
    );
}
