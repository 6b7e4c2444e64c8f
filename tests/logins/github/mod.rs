//! GitHub logins, against a mock of GitHub.

mod configuration;
mod failures;
mod logins;
pub(crate) mod mock;
mod stored_token;

use conclave_testkit::{
    TestCluster,
    setec::{TestResponse, send},
    vault::Vault,
};
use mock::{GitHub, User};
use serde_json::{Value, json};

const ACME: u64 = 42;
/// The token of `Octocat`.
const TOKEN: &str = "ghp_octocatsPersonalAccessToken";

fn octocat(teams: &[&str]) -> User {
    User::new(1, "Octocat", ACME, teams)
}

/// A GitHub with the organization `acme`, and its member `Octocat` in the teams `Platform` and `Site Ops`.
fn start_github() -> GitHub {
    let github = GitHub::start();
    github.set_organization(ACME, "acme");
    github.set_user(TOKEN, octocat(&["Platform", "Site Ops"]));
    github
}

/// A cluster with `auth/github` for that organization.
struct Fixture {
    cluster: TestCluster,
    root: Vault,
    github: GitHub,
}

impl Fixture {
    async fn start(nodes: usize) -> Self {
        let cluster = TestCluster::builder().nodes(nodes).start().await;
        let fixture = Self {
            root: Vault::root(&cluster),
            github: start_github(),
            cluster,
        };
        fixture.enable("github").await;
        fixture
    }

    async fn enable(&self, path: &str) {
        self.write(&format!("sys/auth/{path}"), json!({"type": "github"}))
            .await;
        let config = json!({"organization": "acme", "base_url": self.github.base_url()});
        self.write(&format!("auth/{path}/config"), config).await;
    }

    async fn write(&self, path: &str, body: Value) {
        self.root.post(path, body).await.expect(204);
    }

    async fn read(&self, path: &str) -> Value {
        self.root.get(path).await.expect(200).json()["data"].take()
    }

    async fn log_in(&self, token: &str) -> TestResponse {
        self.log_in_at("auth/github", token).await
    }

    async fn log_in_at(&self, mount: &str, token: &str) -> TestResponse {
        let request = self.root.without_token("PUT", &format!("{mount}/login"));
        send(request.body(json!({ "token": token }).to_string())).await
    }

    /// The `auth` object of a successful login, and a client with its token.
    async fn session(&self, token: &str) -> (Value, Vault) {
        let auth = self.log_in(token).await.expect(200).json()["auth"].take();
        let client = self.root.with(auth["client_token"].as_str().expect("a token"));
        (auth, client)
    }
}

async fn renew(client: &Vault) -> TestResponse {
    client.post("auth/token/renew-self", json!({})).await
}

#[track_caller]
fn assert_error(response: TestResponse, status: u16, words: &str) {
    let text = response.expect(status).text();
    assert!(text.contains(words) && !text.contains(TOKEN), "{text}");
}
