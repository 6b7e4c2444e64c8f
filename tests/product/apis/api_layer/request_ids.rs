//! Tests that log lines carry the audit entry's request ID, omit secret names, and can be filtered by target.

use conclave_testkit::{
    TestCluster,
    requests::{audit, log, wait_for_log},
    scaleway::Scaleway,
    setec::{Setec, send},
    tailscale::Tailnet,
    vault::Vault,
};
use reqwest::Method;
use serde_json::{Value, json};

const NAME: &str = "confidential-name";

async fn start(level: &str, format: &str) -> TestCluster {
    let builder = TestCluster::builder().nodes(1);
    let builder = builder.setting("log.level", level);
    builder.setting("log.format", format).start().await
}

fn json_lines(cluster: &TestCluster) -> Vec<Value> {
    let log = log(cluster, 0);
    // The last line may be incomplete.
    let lines = log.lines().filter_map(|line| serde_json::from_str(line).ok());
    lines.collect()
}

#[tokio::test]
async fn a_log_line_has_the_id_of_its_audit_entry_in_every_api() {
    let cluster = start("conclave=debug", "json").await;
    let setec = Setec::administrator(&cluster);
    let (vault, scaleway) = (Vault::root(&cluster), Scaleway::full(&cluster).await);
    let tailscale = Tailnet::full(&cluster).await;
    setec.put(NAME, b"value").await;
    let crud_path = format!("/api/secrets/value?uri=openbao%2Bkv2://secret/{NAME}");
    let key = json!({"capabilities": {"devices": {"create": {}}}, "description": NAME});
    let secret = json!({"name": format!("{NAME}-2"), "project_id": scaleway.project_id});
    let responses = [
        ("setec", setec.json("get", json!({"Name": NAME})).await),
        ("vault", vault.get(&format!("secret/data/{NAME}")).await),
        ("crud", send(setec.bare_request(Method::GET, &crud_path)).await),
        ("scaleway", scaleway.post("secrets", secret).await),
        ("tailscale", tailscale.post("tailnet/-/keys", key).await),
        (
            "conclave",
            send(setec.bare_request(Method::POST, "/conclave/v1/seal/rotate")).await,
        ),
    ];
    let entries = audit(&cluster).await;
    for (api, response) in responses {
        let response = response.expect(200);
        let id = response.header("x-request-id");
        let is_audited = entries
            .iter()
            .any(|entry| entry.request_id.as_deref() == Some(id));
        assert!(is_audited, "{api}: no audit entry has the ID {id}");
        wait_for_log(
            &cluster,
            0,
            &format!(r#""span":{{"id":"{id}","name":"request"}}"#),
        )
        .await;
    }
    let log = log(&cluster, 0);
    assert!(!log.contains(NAME), "{log}");
}

#[tokio::test]
async fn a_warning_has_the_id_although_the_filter_selects_only_warnings() {
    // A development cluster would accept the caller without a certificate, and log no warning.
    let builder = TestCluster::builder().nodes(1).production();
    let builder = builder.setting("log.level", "warn");
    let cluster = builder.setting("log.format", "human").start().await;
    let response = Setec::new(&cluster, None)
        .json("get", json!({"Name": NAME}))
        .await;
    let id = response.header("x-request-id");
    wait_for_log(
        &cluster,
        0,
        &format!("WARN request{{id={id}}}: conclave::server::call: "),
    )
    .await;
}

#[tokio::test]
async fn a_filter_selects_lines_by_their_released_targets() {
    let cluster = start("conclave::seal=trace,conclave::server::routes=debug", "json").await;
    let setec = Setec::administrator(&cluster);
    let response = setec.json("list", json!({})).await;
    let id = response.header("x-request-id");
    wait_for_log(&cluster, 0, &format!(r#""span":{{"id":"{id}","#)).await;
    wait_for_log(
        &cluster,
        0,
        r#""message":"unsealed","target":"conclave::seal::sealer""#,
    )
    .await;
    for line in json_lines(&cluster) {
        let target = line["target"].as_str().expect("each line has a target");
        let selected = ["conclave::seal", "conclave::server::routes", "openraft"];
        assert!(selected.iter().any(|prefix| target.starts_with(prefix)), "{line}");
    }
}
