//! How a node treats the failures of Vault and KMS, which are mocks on loopback here. They "encrypt" by returning base64.

use super::moto::write_private;
use crate::{
    replication::standby::wait_until_ready,
    services::seal_slots::{file, wait_until_sealed},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually,
    node_files::{configure, section},
    stand_in::{MockProviderServer, ProviderRequest, Reply},
};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::{
    collections::VecDeque,
    future::ready,
    path::Path,
    sync::{Arc, Mutex, MutexGuard},
};

/// Vault's transit engine and KMS in one server.
struct MockKeyService {
    server: MockProviderServer,
    state: Arc<Mutex<MockState>>,
}

#[derive(Default)]
struct MockState {
    valid_secret_id: String,
    failed_logins: usize,
    /// The response of `lookup-self`. `null`: the token lacks the `default` policy.
    token: Value,
    /// The bodies of the next responses of KMS, each with status 400.
    kms_errors: VecDeque<Value>,
    last_key_arn: Value,
}

impl MockKeyService {
    async fn start() -> Self {
        let state = Arc::<Mutex<MockState>>::default();
        let shared = state.clone();
        let handler = move |request: ProviderRequest| ready(shared.lock().expect("a lock").reply(&request));
        let server = MockProviderServer::start(handler).await;
        Self { server, state }
    }

    fn state(&self) -> MutexGuard<'_, MockState> {
        self.state.lock().expect("a lock")
    }

    fn kms_slot(&self, region: &str, account: u32, key: &str) -> Value {
        json!({"key": format!("arn:aws:kms:{region}:{account}:key/{key}"), "endpoint": self.server.url})
    }
}

impl MockState {
    fn reply(&mut self, request: &ProviderRequest) -> Reply {
        let body: Value = serde_json::from_str(&request.body).unwrap_or_default();
        match request.path.trim_start_matches("/v1/") {
            "auth/approle/login" if body["secret_id"] == self.valid_secret_id => {
                Reply::of(json!({"auth": {"client_token": "issued"}}))
            }
            "auth/approle/login" => {
                self.failed_logins += 1;
                Reply::with(400, json!({"errors": ["invalid role or secret ID"]}))
            }
            "auth/token/renew-self" if !self.token.is_null() => Reply::of("{}"),
            "auth/token/lookup-self" if !self.token.is_null() && request.method == "GET" => {
                Reply::of(json!({"data": self.token}))
            }
            "transit/encrypt/seal" => Reply::of(json!({"data": {"ciphertext": body["plaintext"]}})),
            "transit/decrypt/seal" => Reply::of(json!({"data": {"plaintext": body["ciphertext"]}})),
            "/" => self.reply_as_kms(&body),
            _ => Reply::with(403, json!({"errors": ["permission denied"]})),
        }
    }

    fn reply_as_kms(&mut self, body: &Value) -> Reply {
        self.last_key_arn = body["KeyId"].clone();
        if let Some(error) = self.kms_errors.pop_front() {
            return Reply::with(400, error);
        }
        Reply::of(match body["Plaintext"].as_str() {
            Some(plaintext) => json!({"CiphertextBlob": STANDARD.encode(plaintext)}),
            None => {
                let blob = STANDARD.decode(body["CiphertextBlob"].as_str().expect("a ciphertext"));
                json!({"Plaintext": String::from_utf8(blob.expect("base64")).expect("a text")})
            }
        })
    }
}

/// Sets the slot `main` of a stopped node.
fn configure_slot(cluster: &TestCluster, kind: &str, settings: &Value) {
    configure_slot_of(cluster, 0, kind, settings);
}

fn configure_slot_of(cluster: &TestCluster, node: usize, kind: &str, settings: &Value) {
    configure(cluster, node, |config| {
        let settings = toml::Value::try_from(settings).expect("TOML");
        section(section(config, "seal"), kind).insert("main".to_owned(), settings);
    });
}

/// A node that is not started, and has dummy credentials for AWS.
fn stopped_node() -> TestCluster {
    let builder = TestCluster::builder()
        .nodes(1)
        .setting("aws.credentials", "environment");
    let builder = builder
        .environment("AWS_ACCESS_KEY_ID", "A")
        .environment("AWS_SECRET_ACCESS_KEY", "a");
    builder.start_only(&[]).launch()
}

/// Starts the node, and makes `main` its only slot.
async fn use_only_slot(cluster: &mut TestCluster, kind: &str, settings: &Value) {
    cluster.restart(0).await;
    let newest = cluster.newest_state_machine_version(0).await;
    eventually("slots are supported", TIMEOUT, async || {
        let status = cluster.status(0).await.ok_or("no status")?;
        (status.rules_version == newest)
            .then_some(())
            .ok_or(format!("{status:?}"))
    })
    .await;
    cluster.stop(0).await;
    configure_slot(cluster, kind, settings);
    cluster.restart(0).await;
    cluster.succeed(&["seal", "add", "main"]);
    cluster.succeed(&["seal", "remove", "file", "--yes"]);
    configure(cluster, 0, |config| {
        drop(section(config, "seal").remove("key_file"))
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_secret_id_is_not_sent_again_until_its_file_changes() {
    let (vault, mut cluster) = (MockKeyService::start().await, stopped_node());
    let secret_id_file = file(&cluster, "secret-id");
    write_private(Path::new(&secret_id_file), "old");
    "old".clone_into(&mut vault.state().valid_secret_id);
    let settings = json!({
        "address": vault.server.url, "key": "seal", "auth": "approle", "role": "nodes", "secret_id_file": secret_id_file,
    });
    use_only_slot(&mut cluster, "transit", &settings).await;
    cluster.stop(0).await;

    "new".clone_into(&mut vault.state().valid_secret_id);
    cluster.spawn(0);
    // Only a further attempt to unseal gives this reason.
    wait_until_sealed(&cluster, 0, "is not tried again").await;
    assert_eq!(vault.state().failed_logins, 1);
    write_private(Path::new(&secret_id_file), "new");
    wait_until_ready(&cluster, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn seal_test_reports_a_transit_token_that_will_expire() {
    let (vault, mut cluster) = (MockKeyService::start().await, stopped_node());
    let token_file = file(&cluster, "token");
    write_private(Path::new(&token_file), "token");
    let settings = json!({"address": vault.server.url, "key": "seal", "token_file": token_file});
    use_only_slot(&mut cluster, "transit", &settings).await;
    for (token, warning) in [
        (
            json!({"ttl": 600, "explicit_max_ttl": 900}),
            Some("remaining TTL is 10 minutes"),
        ),
        (
            Value::Null,
            Some("was not renewed (auth/token/renew-self returned 403"),
        ),
        (json!({"ttl": 600, "period": 600}), None),
    ] {
        vault.state().token = token;
        let printed = cluster.succeed(&["seal", "test"]);
        assert_eq!(
            printed.contains(warning.unwrap_or("TTL")),
            warning.is_some(),
            "{printed}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn seal_test_reports_the_transit_token_of_every_member() {
    let vault = MockKeyService::start().await;
    vault.state().token = json!({"ttl": 600, "explicit_max_ttl": 900});
    let mut cluster = TestCluster::builder().nodes(2).start().await;
    let token_file = file(&cluster, "token");
    write_private(Path::new(&token_file), "token");
    let settings = json!({"address": vault.server.url, "key": "seal", "token_file": token_file});
    for node in 0..2 {
        configure_slot_of(&cluster, node, "transit", &settings);
        cluster.signal(node, Signal::HUP);
    }
    eventually("both nodes have a warning", TIMEOUT, async || {
        let printed = String::from_utf8_lossy(&cluster.run(&["seal", "test"]).stdout).into_owned();
        let has_warning = |node: &&str| printed.contains(&format!("the seal slot main on {node}: "));
        ["node-1", "node-2"]
            .iter()
            .all(has_warning)
            .then_some(())
            .ok_or(printed)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kms_throttling_is_retried_and_other_errors_are_named() {
    let (kms, mut cluster) = (MockKeyService::start().await, stopped_node());
    use_only_slot(&mut cluster, "awskms", &kms.kms_slot("eu-west-1", 1, "12ab")).await;
    cluster.succeed(&["seal", "test"]);
    kms.state().kms_errors = vec![json!({"__type": "ThrottlingException"}); 2].into();
    cluster.succeed(&["seal", "test"]);
    assert!(kms.state().kms_errors.is_empty());

    let disabled = json!({"__type": "DisabledException", "message": "is disabled", "Message": "is disabled"});
    kms.state().kms_errors = vec![disabled; 100].into();
    let output = cluster.run(&["seal", "test"]);
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(
        printed.contains("400 DisabledException is disabled"),
        "{output:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_of_a_multi_region_key_opens_its_slot() {
    let (kms, mut cluster) = (MockKeyService::start().await, stopped_node());
    use_only_slot(&mut cluster, "awskms", &kms.kms_slot("eu-west-1", 1, "mrk-12ab")).await;
    for other in [
        kms.kms_slot("us-east-1", 1, "mrk-34cd"),
        kms.kms_slot("us-east-1", 2, "mrk-12ab"),
    ] {
        cluster.kill(0).await;
        configure_slot(&cluster, "awskms", &other);
        cluster.spawn(0);
        wait_until_sealed(&cluster, 0, "the slot needs the key").await;
    }
    cluster.kill(0).await;
    let replica = kms.kms_slot("us-east-1", 1, "mrk-12ab");
    configure_slot(&cluster, "awskms", &replica);
    cluster.restart(0).await;
    cluster.succeed(&["seal", "test"]);
    assert_eq!(kms.state().last_key_arn, replica["key"]);
}
