//! `GET cluster/stream`.

use super::{Events, Page, staff_token, texts};
use conclave_testkit::{
    TestCluster,
    requests::audit,
    setec::{Setec, send},
    vault::Vault,
};
use reqwest::Method;
use serde_json::{Value, json};

const PATH: &str = "/conclave/v1/cluster/stream";

#[tokio::test]
async fn a_follower_streams_every_members_state_and_problems_with_one_audit_entry() {
    let mut cluster = TestCluster::builder().nodes(3).start().await;
    let leader = cluster.leader().await;
    let (follower, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let token = staff_token(&cluster).await;
    let page = Page::log_in(&cluster, token.token()).await.at(&cluster, follower);
    send(Setec::principal(&cluster, "cn:nobody").bare_request(Method::GET, PATH))
        .await
        .expect(403);
    let mut events = page.stream("cluster/stream").await;
    assert_eq!(events.next().await["type"], "history");
    let is_healthy =
        |event: &Value| event["problems"] == json!([]) && texts(&event["nodes"], "role").contains(&"leader");
    let state = events.find("no problems", is_healthy).await;
    assert_eq!(texts(&state["nodes"], "name"), ["node-1", "node-2", "node-3"]);
    assert_eq!(state["status"]["node_name"], cluster.node(follower).name);
    for node in state["nodes"].as_array().expect("nodes") {
        let report = &node["report"];
        assert_eq!(
            (&report["version"], &report["sealed"]),
            (&state["status"]["version"], &json!(false)),
            "{node}"
        );
        assert!(
            report["free_bytes"].as_u64() > Some(0) && node["lag_entries"].is_u64(),
            "{node}"
        );
    }

    // The next sample counts these requests, and the next state has the sealed node's own report.
    let sealing = Setec::administrator(&cluster)
        .at(other)
        .bare_request(Method::POST, "/conclave/v1/seal/seal");
    send(sealing).await.expect(200);
    page.get("/v1/secret/data/forbidden").await.expect(403);
    let has_denial = |event: &Value| {
        let mut samples = event["samples"].as_array().into_iter().flatten();
        samples.any(|sample| {
            sample["denied_per_s"].as_f64() > Some(0.0) && sample["p99_ms"].as_f64() > Some(0.0)
        })
    };
    let mut state = events.find("a denied request", has_denial).await;
    let has = |alert: &'static str| move |event: &Value| texts(&event["problems"], "alert").contains(&alert);
    if !has("ConclaveSealed")(&state) {
        state = events.find("a sealed node", has("ConclaveSealed")).await;
    }
    let problem = &state["problems"][0];
    assert_eq!(problem["node"], cluster.node(other).name, "{state}");
    assert_eq!(problem["runbook"], "troubleshooting.md#conclavesealed");
    assert_eq!(state["nodes"][other]["report"]["sealed"], true);

    // A certificate works too, and a new stream starts with the history.
    cluster.kill(other).await;
    let operator = Setec::administrator(&cluster).at(follower);
    let mut second = Events::open(operator.bare_request(Method::GET, PATH)).await;
    assert!(has_denial(&second.next().await));
    let state = second.find("a node that is down", has("ConclaveNodeDown")).await;
    assert_eq!(state["nodes"][other]["is_reachable"], false);

    let entries = audit(&cluster).await;
    let is_of_page = |principal: &str| principal.starts_with("token:token-staff/");
    let operations = entries
        .iter()
        .filter(|entry| entry.action == "operate" && entry.principal.as_deref().is_some_and(is_of_page));
    assert_eq!(operations.count(), 1);
    let revocation = json!({"token": token.token()});
    Vault::root(&cluster)
        .at(leader)
        .post("auth/token/revoke", revocation)
        .await
        .expect(204);
    let closing = events
        .find("the closing", |event| event["type"] == "closing")
        .await;
    assert_eq!(closing["reason"], "denied");
}
