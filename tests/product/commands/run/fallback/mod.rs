//! `conclave run --fallback`: when a program starts from the file, and when it must not.

mod file;
mod proxy;
mod watch;

use super::{assert_fails, cluster_with, printed, rotate, run_script};
use crate::commands::laptop;
use conclave_client::store::Location;
use conclave_testkit::{TestCluster, programs::assert_succeeded, vault::Vault};
use rustix::process::Signal;
use serde_json::json;
use std::{fs, os::unix::fs::PermissionsExt, path::PathBuf, process::Command};

const FILE: &str =
    "--fallback secrets.age --fallback-key-file key --fallback-create-key --fallback-max-age 1h";
/// A busy host must not look like an outage.
const ONLINE: &str = "--fallback-timeout 60s";
const OFFLINE: &str = "--fallback-timeout 1s --timeout 1s";
/// Leaves a node that does not serve the time to say why.
const DIAGNOSING: &str = "--fallback-timeout 5s --timeout 1s";
const PREFIX: &str = "--prefix app/";
const APPROLE: &str = "--prefix app/ --method approle --role-id web-id --secret-id-file secret-id";
const POLICY: &str = r#"path "secret/+/app/*" { capabilities = ["read", "list"] }"#;

/// A run whose program prints `A` and `B`.
fn run(cluster: &TestCluster, options: &str, timing: &str) -> Command {
    run_script(
        cluster,
        &format!("{options} {FILE} {timing}"),
        r#"printf %s "$A$B""#,
    )
}

fn file_path(cluster: &TestCluster) -> PathBuf {
    cluster.path().join("secrets.age")
}

/// Asserts that the program starts from the file for this reason, and returns its output.
#[track_caller]
fn printed_offline(command: &mut Command, reason: &str) -> String {
    let output = command.output().expect("it runs");
    let errors = String::from_utf8_lossy(&output.stderr);
    let notice = format!("{reason}, so the program starts from the fallback file secrets.age, which is 0h");
    assert!(errors.contains(&notice), "{command:?}: {errors}");
    assert_succeeded("conclave", &output)
}

/// Creates the AppRole of [`APPROLE`], which reads `app/`.
async fn add_approle(cluster: &TestCluster) -> Vault {
    let root = Vault::root(cluster);
    root.write_policy("app", POLICY).await;
    for (path, body) in [
        ("sys/auth/approle", json!({"type": "approle"})),
        ("auth/approle/role/web", json!({"token_policies": "app"})),
        ("auth/approle/role/web/role-id", json!({"role_id": "web-id"})),
    ] {
        root.post(path, body).await.expect(204);
    }
    let response = root.post("auth/approle/role/web/secret-id", json!({})).await;
    let response = response.expect(200).json();
    let secret_id = response["data"]["secret_id"].as_str().expect("a secret ID");
    fs::write(cluster.path().join("secret-id"), secret_id).expect("a file");
    root
}

#[tokio::test]
async fn a_program_starts_while_the_nodes_are_frozen_or_stopped() {
    let mut cluster = cluster_with(&[("app/A", "one")]).await;
    add_approle(&cluster).await;
    assert_eq!(printed(&mut run(&cluster, APPROLE, ONLINE)), "one");
    rotate(&cluster, "app/A", "two").await;
    assert_eq!(printed(&mut run(&cluster, APPROLE, ONLINE)), "two");
    for name in ["secrets.age", "key"] {
        let metadata = fs::metadata(cluster.path().join(name)).expect("a file");
        assert_eq!(metadata.permissions().mode() & 0o777, 0o600, "{name}");
    }

    // The request's own timeout is not waited for, and the secret ID may change between starts.
    let timing = "--fallback-timeout 1s --timeout 24h";
    fs::write(cluster.path().join("secret-id"), "rotated").expect("a file");
    cluster.signal(0, Signal::STOP);
    let mut command = run(&cluster, APPROLE, timing);
    assert_eq!(printed_offline(&mut command, "no node can be reached"), "two");
    assert_fails(
        &mut run(&cluster, &APPROLE.replace("app/", "other/"), OFFLINE),
        6,
        "unavailable: ",
    );
    cluster.kill(0).await;
    let mut portable = Command::new(laptop::client());
    portable.current_dir(cluster.path()).args(command.get_args());
    portable.envs(
        command
            .get_envs()
            .filter_map(|(name, value)| Some((name, value?))),
    );
    assert_eq!(printed_offline(&mut portable, "no node can be reached"), "two");
}

#[tokio::test]
async fn templates_and_names_in_other_mounts_work_offline() {
    let mut cluster = cluster_with(&[("app/A", "one")]).await;
    cluster.succeed(&["api", "write", "sys/mounts/team", "type=kv-v2"]);
    let root = Vault::root(&cluster);
    let response = root
        .post("team/data/db/main", json!({"data": {"password": "pw"}}))
        .await;
    response.expect(200);
    fs::write(cluster.path().join("app.tmpl"), "{{ .A }} {{ .MAIN_PASSWORD }}").expect("a file");
    let options = format!("{PREFIX} --prefix team//db/ --split-fields --template CONFIG=app.tmpl {FILE}");
    let script = r#"cat "$CONFIG""#;
    let mut online = run_script(&cluster, &format!("{options} {ONLINE}"), script);
    assert_eq!(printed(&mut online), "one pw");
    cluster.kill(0).await;
    let mut offline = run_script(&cluster, &format!("{options} {OFFLINE}"), script);
    assert_eq!(printed_offline(&mut offline, "no node can be reached"), "one pw");
}

#[tokio::test]
async fn a_program_starts_without_a_quorum() {
    let mut cluster = TestCluster::builder().start().await;
    rotate(&cluster, "app/A", "one").await;
    assert_eq!(printed(&mut run(&cluster, PREFIX, ONLINE)), "one");
    cluster.kill(0).await;
    cluster.kill(1).await;
    // Until the last node notices, it reports that it is ready.
    let mut command = run(&cluster, PREFIX, "--fallback-timeout 5s --timeout 24h");
    assert_eq!(printed_offline(&mut command, "no node is ready"), "one");
}

#[tokio::test]
async fn sealed_nodes_need_an_option() {
    let cluster = cluster_with(&[("app/A", "one")]).await;
    assert_eq!(printed(&mut run(&cluster, PREFIX, ONLINE)), "one");
    cluster.client().seal_node().await.expect("the node is sealed");
    assert_fails(
        &mut run(&cluster, PREFIX, DIAGNOSING),
        6,
        "because a node is sealed, which may be meant to stop access (see --fallback-when-sealed",
    );
    let mut allowed = run(&cluster, &format!("{PREFIX} --fallback-when-sealed"), DIAGNOSING);
    assert_eq!(printed_offline(&mut allowed, "the nodes are sealed"), "one");
}

#[tokio::test]
async fn after_a_denial_the_program_no_longer_starts_offline() {
    let mut cluster = cluster_with(&[("app/A", "one"), ("app/B", "two")]).await;
    let root = add_approle(&cluster).await;
    let assert_deletes = |options: &str, code: i32| {
        let mut command = run(&cluster, options, ONLINE);
        assert_fails(&mut command, code, "the fallback file secrets.age was deleted");
        assert!(!file_path(&cluster).exists(), "{options}");
    };

    assert_eq!(printed(&mut run(&cluster, "--env B=app/B", ONLINE)), "two");
    cluster.client().delete("app/B").await.expect("a deletion");
    assert_deletes("--env B=app/B", 3);

    assert_eq!(printed(&mut run(&cluster, APPROLE, ONLINE)), "one");
    let denial = r#"path "secret/data/app/A" { capabilities = ["deny"] }"#;
    root.write_policy("app", &format!("{POLICY}\n{denial}")).await;
    assert_deletes(APPROLE, 4);

    root.write_policy("app", POLICY).await;
    assert_eq!(printed(&mut run(&cluster, APPROLE, ONLINE)), "one");
    root.delete("auth/approle/role/web").await.expect(204);
    assert_deletes(APPROLE, 4);

    cluster.kill(0).await;
    assert_fails(
        &mut run(&cluster, APPROLE, OFFLINE),
        6,
        "because it does not exist",
    );
}

#[tokio::test]
async fn a_revoked_client_certificate_deletes_the_file() {
    let builder = TestCluster::builder().nodes(1);
    let cluster = builder.grant("cn:web", &["get"], &["app/*"]).start().await;
    rotate(&cluster, "app/A", "one").await;
    let identity = cluster.identity("cn:web");
    let mut command = run(&cluster, "--env A=app/A", ONLINE);
    command.env("CONCLAVE_CLIENT_CERT", &identity.certificate);
    command.env("CONCLAVE_CLIENT_KEY", &identity.key);
    assert_eq!(printed(&mut command), "one");
    cluster.succeed(&["pki", "revoke", identity.certificate.to_str().expect("a path")]);
    assert_fails(&mut command, 4, "the fallback file secrets.age was deleted");
    assert!(!file_path(&cluster).exists());
}

#[tokio::test]
async fn an_untrusted_node_is_no_outage() {
    let mut cluster = cluster_with(&[("app/A", "one")]).await;
    let layout = cluster.layout();
    let (other_ca, bundle) = (layout.client_authority().0, cluster.path().join("bundle.pem"));
    let cas = [&layout.ca_certificate(), &other_ca].map(|path| fs::read_to_string(path).expect("a CA"));
    fs::write(&bundle, cas.concat()).expect("a file");
    assert_eq!(
        printed(run(&cluster, PREFIX, ONLINE).env("CONCLAVE_CA", bundle)),
        "one"
    );

    let mut command = run(&cluster, PREFIX, DIAGNOSING);
    assert_fails(
        command.env("CONCLAVE_CA", &other_ca),
        6,
        "because a node's certificate is not trusted",
    );

    // The file is still there, and one of its CAs is enough.
    cluster.kill(0).await;
    let mut command = run(&cluster, PREFIX, OFFLINE);
    assert_eq!(
        printed_offline(command.env("CONCLAVE_CA", other_ca), "no node can be reached"),
        "one"
    );
}

#[tokio::test]
async fn stored_values_cannot_set_reserved_variables() {
    let mut cluster = cluster_with(&[("app/A", "one"), ("app/NODE_OPTIONS", "x")]).await;
    let allowed = format!("{PREFIX} --allow NODE_OPTIONS");
    assert_eq!(printed(&mut run(&cluster, &allowed, ONLINE)), "one");
    cluster.kill(0).await;
    let errors = assert_fails(&mut run(&cluster, PREFIX, OFFLINE), 5, "--allow NODE_OPTIONS");
    assert!(errors.contains("cannot start from the fallback file"), "{errors}");
}

#[tokio::test]
async fn a_failed_start_keeps_the_previous_file_unless_one_of_its_secrets_is_gone() {
    let cluster = cluster_with(&[("app/A", "one"), ("app/B", "two")]).await;
    assert_eq!(printed(&mut run(&cluster, PREFIX, ONLINE)), "onetwo");
    let file = fs::read(file_path(&cluster)).expect("the file");
    rotate(&cluster, "app/NODE_OPTIONS", "x").await;
    assert_fails(&mut run(&cluster, PREFIX, ONLINE), 5, "keeps the previous ones");
    assert_eq!(fs::read(file_path(&cluster)).expect("the file"), file);

    cluster.client().delete("app/B").await.expect("a deletion");
    assert_fails(&mut run(&cluster, PREFIX, ONLINE), 5, "secrets.age was deleted");
    assert!(!file_path(&cluster).exists());
}

#[tokio::test]
async fn a_failed_start_keeps_a_replaced_version_only_if_it_is_known_to_be_readable() {
    let cluster = cluster_with(&[]).await;
    let root = add_approle(&cluster).await;
    let options = APPROLE.replace(PREFIX, "--env A=app/A#k");
    let store_then_break = async || {
        rotate(&cluster, "app/A", r#"{"k":"one"}"#).await;
        assert_eq!(printed(&mut run(&cluster, &options, ONLINE)), "one");
        rotate(&cluster, "app/A", r#"{"other":"two"}"#).await;
        assert_fails(&mut run(&cluster, &options, ONLINE), 3, "keeps the previous ones");
    };
    let assert_deletes = |reason: &str| {
        assert_fails(&mut run(&cluster, &options, ONLINE), 3, reason);
        assert!(!file_path(&cluster).exists(), "{reason}");
    };

    store_then_break().await;
    let store = cluster.client().store(&Location::default());
    store.soft_delete("app/A", &[1]).await.expect("a deletion");
    assert_deletes("is gone or has new limits");

    store_then_break().await;
    cluster.client().delete("app/A").await.expect("a deletion");
    rotate(&cluster, "app/A", r#"{"other":"new"}"#).await;
    assert_deletes("is gone or has new limits");

    store_then_break().await;
    let without_metadata = r#"path "secret/data/app/*" { capabilities = ["read"] }"#;
    root.write_policy("app", without_metadata).await;
    assert_deletes("cannot be checked");
}

#[tokio::test]
async fn a_missing_directory_is_named() {
    let cluster = cluster_with(&[("app/A", "one")]).await;
    let file = FILE.replace("secrets.age", "missing/secrets.age");
    let mut command = run_script(&cluster, &format!("{PREFIX} {file} {ONLINE}"), "exit 7");
    assert_fails(&mut command, 7, "because its directory does not exist");
}
