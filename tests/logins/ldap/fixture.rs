//! A cluster with an LDAP mount and a directory behind it.

use super::server::{Directory, password_of};
use conclave_testkit::{TestCluster, setec::TestResponse, vault::Vault};
use serde_json::{Value, json};

pub(super) struct Fixture {
    pub cluster: TestCluster,
    pub directory: Directory,
    pub root: Vault,
}

impl Fixture {
    pub(super) async fn start() -> Self {
        Self::start_with(1, "").await
    }

    /// `settings` are lines for `slapd.conf`.
    pub(super) async fn start_with(nodes: usize, settings: &str) -> Self {
        let cluster = TestCluster::builder().nodes(nodes).launch();
        let directory = Directory::start_with(settings).await;
        cluster.wait_until_serving().await;
        Self {
            root: Vault::root(&cluster),
            cluster,
            directory,
        }
    }

    /// Mounts the method with the directory's configuration, except for these fields.
    pub(super) async fn mount(&self, path: &str, fields: Value) -> Mount {
        let mount = Mount::enable(&self.root, path, merged(self.directory.config(), fields)).await;
        for group in ["dev", "admins", "ops"] {
            mount
                .write(&format!("groups/{group}"), json!({"policies": group}))
                .await;
        }
        mount
    }
}

/// A mount, with the root token.
pub(super) struct Mount {
    root: Vault,
    path: String,
}

impl Mount {
    pub(super) async fn enable(root: &Vault, path: &str, config: Value) -> Self {
        root.post(&format!("sys/auth/{path}"), json!({"type": "ldap"}))
            .await
            .expect(204);
        let mount = Self {
            root: root.clone(),
            path: format!("auth/{path}"),
        };
        mount.configure(config).await;
        mount
    }

    /// Sends a write below the mount that must succeed. Returns the response, or `null` if it has no body.
    pub(super) async fn write(&self, path: &str, body: Value) -> Value {
        let response = self.root.post(&format!("{}/{path}", self.path), body).await;
        match response.status {
            204 => Value::Null,
            _ => response.expect(200).json(),
        }
    }

    pub(super) async fn configure(&self, fields: Value) {
        self.write("config", fields).await;
    }

    pub(super) async fn read(&self, path: &str) -> Value {
        self.root
            .get(&format!("{}/{path}", self.path))
            .await
            .expect(200)
            .json()["data"]
            .take()
    }

    pub(super) async fn try_login(&self, name: &str, password: &str) -> TestResponse {
        let path = format!("{}/login/{}", self.path, escape(name));
        self.root
            .with("")
            .post(&path, json!({"password": password}))
            .await
    }

    /// The `auth` of a login that must succeed.
    pub(super) async fn login_with(&self, name: &str, password: &str) -> Value {
        self.try_login(name, password).await.expect(200).json()["auth"].take()
    }

    pub(super) async fn login(&self, name: &str) -> Value {
        self.login_with(name, &password_of(name)).await
    }

    /// The token policies of a login, separated by spaces.
    pub(super) async fn policies(&self, name: &str) -> String {
        policies(&self.login(name).await)
    }

    pub(super) async fn assert_rejects(&self, name: &str, password: &str) {
        let response = self.try_login(name, password).await;
        assert_eq!(
            (response.status, response.json()["errors"].take()),
            (400, json!(["invalid credentials"])),
            "{name}"
        );
    }

    /// Asserts that alice's login fails because of the directory, with this cause.
    pub(super) async fn assert_fails(&self, cause: &str) {
        assert_error(&self.try_login("alice", &password_of("alice")).await, 424, cause);
    }

    /// The entity alias of a login.
    pub(super) async fn alias(&self, auth: &Value) -> Value {
        let path = format!("identity/entity/id/{}", auth["entity_id"].as_str().unwrap());
        self.root.get(&path).await.expect(200).json()["data"]["aliases"][0].take()
    }
}

pub(super) fn escape(name: &str) -> String {
    form_urlencoded::byte_serialize(name.as_bytes())
        .collect::<String>()
        .replace('+', "%20")
}

pub(super) fn policies(auth: &Value) -> String {
    let policies = auth["token_policies"].as_array().unwrap().iter();
    policies
        .map(|policy| policy.as_str().unwrap())
        .collect::<Vec<_>>()
        .join(" ")
}

pub(super) fn merged(mut body: Value, fields: Value) -> Value {
    let Value::Object(fields) = fields else {
        panic!("{fields} is not an object");
    };
    body.as_object_mut().unwrap().extend(fields);
    body
}

/// The fields that turn the service account off.
pub(super) fn direct() -> Value {
    json!({"binddn": "", "bindpass": ""})
}

#[track_caller]
pub(super) fn assert_error(response: &TestResponse, status: u16, text: &str) {
    let body = response.text();
    assert!(
        response.status == status && body.contains(text),
        "expected {status} {text}: {} {body}",
        response.status
    );
}
