//! The credentials that `exposure` follows, their status, and its warnings about the others.

use super::{about_identity, report, text};
use conclave_proto::{
    audit_gap::GapKind,
    reports::{CredentialStatus, ExposureKind, ExposureRow, ReportSummary},
};
use conclave_testkit::{TestCluster, setec::send, vault::Vault};
use serde_json::{Value, json};
use std::process::Command;

/// The report about one identity.
#[derive(Debug)]
struct Exposure {
    rows: Vec<ExposureRow>,
    summary: ReportSummary,
}

impl Exposure {
    async fn of(cluster: &TestCluster, identity: &str) -> Self {
        let (rows, summary) = report(&cluster.client(), &about_identity(identity)).await;
        Self { rows, summary }
    }

    /// The path and count of each read.
    fn reads(&self) -> Vec<(&str, u64)> {
        let reads = self.rows.iter().filter(|row| row.kind == ExposureKind::Read);
        reads
            .map(|row| (row.path.as_deref().unwrap_or_default(), row.count))
            .collect()
    }

    /// The status of each credential row whose detail contains `text`.
    fn statuses(&self, text: &str) -> Vec<CredentialStatus> {
        let rows = self
            .rows
            .iter()
            .filter(|row| row.detail.as_ref().is_some_and(|detail| detail.contains(text)));
        rows.filter_map(|row| row.credential_status).collect()
    }

    #[track_caller]
    fn assert_complete(&self) {
        let coverage = self.summary.coverage.as_ref().expect("a coverage");
        assert!(
            !coverage.has_gaps() && coverage.notices.is_empty(),
            "{coverage:?}"
        );
    }
}

/// One node with the secrets `db` and `other`, the policies `app` (reads them) and `admin` (uses `auth/`), and the AppRole
/// `ci`.
async fn start() -> (TestCluster, Vault) {
    let builder = TestCluster::builder().nodes(1).grant("tag:ci", &["get"], &["*"]);
    let cluster = builder.start().await;
    let root = Vault::root(&cluster);
    for name in ["db", "other"] {
        root.put(name, json!({ "password": "hunter2" })).await;
    }
    root.write_policy("app", r#"path "secret/data/*" { capabilities = ["read"] }"#)
        .await;
    let admin = r#"path "auth/*" { capabilities = ["create", "read", "update", "sudo"] }"#;
    root.write_policy("admin", admin).await;
    root.post("sys/auth/approle", json!({ "type": "approle" }))
        .await
        .expect(204);
    let role = json!({ "token_policies": ["app"], "role_id": "ci" });
    root.post("auth/approle/role/ci", role).await.expect(204);
    (cluster, root)
}

/// Sends a request with response wrapping, and returns its `wrap_info`.
async fn wrap(caller: &Vault, method: &str, path: &str, body: Value) -> Value {
    let request = caller.request(method, path).header("X-Vault-Wrap-TTL", "600");
    send(request.body(body.to_string())).await.expect(200).json()["wrap_info"].take()
}

/// Unwraps with the wrapping token alone.
async fn unwrap(root: &Vault, wrap_info: &Value) -> Value {
    let anonymous = root.with(text(&wrap_info["token"]));
    anonymous
        .post("sys/wrapping/unwrap", json!({}))
        .await
        .expect(200)
        .json()
}

async fn create_secret_id(creator: &Vault) -> Value {
    let response = creator.post("auth/approle/role/ci/secret-id", json!({})).await;
    response.expect(200).json()["data"].take()
}

async fn log_in(root: &Vault, secret_id: &Value) -> Vault {
    let body = json!({ "role_id": "ci", "secret_id": secret_id["secret_id"] });
    let response = root
        .with("")
        .post("auth/approle/login", body)
        .await
        .expect(200)
        .json();
    root.with(text(&response["auth"]["client_token"]))
}

#[tokio::test]
async fn a_wrapping_token_shows_what_it_disclosed() {
    let (cluster, root) = start().await;
    let wrapped = wrap(&root, "GET", "secret/data/db", json!({})).await;
    let accessor = text(&wrapped["accessor"]);
    let unused = Exposure::of(&cluster, accessor).await;
    assert!(unused.reads().is_empty(), "{unused:?}");
    assert_eq!(unused.statuses(accessor), [CredentialStatus::Valid]);

    unwrap(&root, &wrapped).await;
    unwrap(&root, &wrap(&root, "GET", "secret/data/other", json!({})).await).await;
    let used = Exposure::of(&cluster, accessor).await;
    assert_eq!(used.reads(), [("secret/db", 1)]);
    assert!(
        used.rows[0].must_rotate && used.rows.iter().any(|row| row.action == "redeem"),
        "{used:?}"
    );
    assert_eq!(used.statuses(accessor), [CredentialStatus::Invalid]);
    used.assert_complete();
}

#[tokio::test]
async fn an_unwrapped_token_is_followed() {
    let (cluster, root) = start().await;
    let (leaked, accessor) = root
        .create_token(json!({ "policies": ["default"], "num_uses": 9 }))
        .await;
    let wrapped = wrap(&root, "POST", "auth/token/create", json!({ "policies": ["app"] })).await;
    let response = leaked
        .post("sys/wrapping/unwrap", json!({ "token": wrapped["token"] }))
        .await;
    let auth = response.expect(200).json()["auth"].take();
    root.with(text(&auth["client_token"])).fields("db").await;
    root.fields("other").await;

    for identity in [accessor.as_str(), text(&wrapped["accessor"])] {
        let exposure = Exposure::of(&cluster, identity).await;
        assert_eq!(exposure.reads(), [("secret/db", 1)]);
        assert_eq!(
            exposure.statuses(text(&auth["accessor"])),
            [CredentialStatus::Valid]
        );
        exposure.assert_complete();
    }
}

#[tokio::test]
async fn a_rewrapped_secret_id_is_followed_to_the_reads_of_its_login() {
    let (cluster, root) = start().await;
    let rewrap = r#"path "sys/wrapping/rewrap" { capabilities = ["update"] }"#;
    root.write_policy("rewrap", rewrap).await;
    let (leaked, accessor) = root.create_token(json!({ "policies": ["rewrap"] })).await;
    let first = wrap(&root, "POST", "auth/approle/role/ci/secret-id", json!({})).await;
    let response = leaked
        .post("sys/wrapping/rewrap", json!({ "token": first["token"] }))
        .await;
    let second = response.expect(200).json()["wrap_info"].take();
    let secret_id = unwrap(&root, &second).await["data"].take();
    log_in(&root, &secret_id).await.fields("db").await;

    for identity in [
        accessor.as_str(),
        text(&first["accessor"]),
        text(&second["accessor"]),
    ] {
        let exposure = Exposure::of(&cluster, identity).await;
        assert_eq!(exposure.reads(), [("secret/db", 1)]);
        let statuses = exposure.statuses(text(&secret_id["secret_id_accessor"]));
        assert_eq!(statuses, [CredentialStatus::Valid]);
        exposure.assert_complete();
    }
}

#[tokio::test]
async fn a_secret_id_is_followed_without_the_other_logins_of_its_role() {
    let (cluster, root) = start().await;
    let (leaked, accessor) = root.create_token(json!({ "policies": ["admin"] })).await;
    let (stolen, legitimate) = (create_secret_id(&leaked).await, create_secret_id(&root).await);
    let mut token_accessors = Vec::new();
    for _ in 0..2 {
        let login = log_in(&root, &stolen).await;
        login.fields("db").await;
        let token = login.get("auth/token/lookup-self").await.expect(200).json();
        token_accessors.push(text(&token["data"]["accessor"]).to_owned());
    }
    log_in(&root, &legitimate).await.fields("other").await;

    let secret_id = text(&stolen["secret_id_accessor"]);
    for identity in [accessor.as_str(), secret_id] {
        let exposure = Exposure::of(&cluster, identity).await;
        assert_eq!(exposure.reads(), [("secret/db", 2)]);
        let name = format!("secret-id {secret_id} of auth/approle/role/ci");
        assert_eq!(exposure.statuses(&name), [CredentialStatus::Valid]);
        let logins = exposure
            .rows
            .iter()
            .find(|row| row.action == "login")
            .expect("a login");
        let explanation = logins.explanation.as_deref().expect("an explanation");
        assert_eq!(logins.count, 2);
        assert!(
            explanation.starts_with("tokens still valid: 2; run `conclave token revoke`")
                && token_accessors
                    .iter()
                    .all(|accessor| explanation.contains(&format!("{accessor} --namespace root"))),
            "{explanation}"
        );
        exposure.assert_complete();
    }
    let search = cluster.run(&["audit", "list", "--identity", secret_id]);
    assert!(
        String::from_utf8_lossy(&search.stderr).contains("conclave report exposure"),
        "{search:?}"
    );
}

#[tokio::test]
async fn a_device_that_joined_with_its_auth_key_is_followed() {
    let (cluster, _) = start().await;
    let (key_file, home) = (cluster.path().join("ci.key"), cluster.path().join("device"));
    let key_path = key_file.to_str().expect("a UTF-8 path");
    cluster.succeed(&["keys", "create", "--tag", "tag:ci", "--out", key_path]);
    let on_device = |command: &mut Command| {
        let command = command.env_remove("CONCLAVE_ADDRESSES").env_remove("CONCLAVE_CA");
        let output = command
            .env("CONCLAVE_DEVICE_DIR", &home)
            .output()
            .expect("it runs");
        assert!(output.status.success(), "{output:?}");
    };
    let mut join = cluster.command_as(None);
    join.args(["join", "--name", "build", "--server", &cluster.api(0)]);
    join.arg("--ca").arg(cluster.layout().ca_certificate());
    on_device(join.arg("--key-file").arg(&key_file));
    on_device(cluster.command_as(None).args(["get", "db"]));

    let exposure = Exposure::of(&cluster, "uri:conclave-dev://client").await;
    assert_eq!(exposure.reads(), [("secret/db", 1)]);
    assert_eq!(exposure.statuses("device:"), [CredentialStatus::Valid]);
}

#[tokio::test]
async fn passwords_and_role_ids_are_named_as_not_followed() {
    let (cluster, root) = start().await;
    root.post("sys/auth/userpass", json!({ "type": "userpass" }))
        .await
        .expect(204);
    let (leaked, accessor) = root.create_token(json!({ "policies": ["admin"] })).await;
    let user = json!({ "password": "correct horse", "token_policies": ["app"] });
    leaked.post("auth/userpass/users/mallory", user).await.expect(204);
    leaked.get("auth/approle/role/ci/role-id").await.expect(200);

    let summary = Exposure::of(&cluster, &accessor).await.summary;
    assert!(
        summary.notices[0].starts_with("Versions read: unknown."),
        "{summary:?}"
    );
    let gaps = summary.coverage.expect("a coverage").gaps;
    for path in ["auth/userpass/users/mallory", "auth/approle/role/ci/role-id"] {
        let gap = gaps.iter().find(|gap| gap.text.contains(path));
        assert_eq!(
            gap.map(|gap| gap.kind),
            Some(GapKind::CredentialNotFollowed),
            "{gaps:?}"
        );
    }
    let login = json!({ "password": "correct horse" });
    root.with("")
        .post("auth/userpass/login/mallory", login)
        .await
        .expect(200);
    Exposure::of(&cluster, "user:mallory").await.assert_complete();
}

#[tokio::test]
async fn credential_rows_tell_which_must_still_be_revoked() {
    let (cluster, root) = start().await;
    let (leaked, accessor) = root.create_token(json!({ "policies": ["admin"] })).await;
    let (_, child) = leaked.create_token(json!({})).await;
    let (_, orphan) = leaked.create_token(json!({ "no_parent": true })).await;
    leaked.post("cubbyhole/note", json!({ "n": 1 })).await.expect(204);
    let revocation = json!({ "accessor": accessor });
    root.post("auth/token/revoke-accessor", revocation)
        .await
        .expect(204);

    let exposure = Exposure::of(&cluster, &accessor).await;
    assert_eq!(exposure.statuses(&child), [CredentialStatus::Invalid]);
    assert_eq!(exposure.statuses(&orphan), [CredentialStatus::Valid]);
    let kinds: Vec<_> = exposure.rows.iter().map(|row| row.kind.as_str()).collect();
    assert_eq!(kinds, ["change", "credential", "credential"]);
    let csv = cluster.succeed(&["report", "exposure", &accessor, "--format", "csv"]);
    let to_revoke: Vec<_> = csv
        .lines()
        .filter(|line| line.contains(",valid,revoke,"))
        .collect();
    assert!(matches!(to_revoke[..], [line] if line.contains(&orphan)), "{csv}");
}
