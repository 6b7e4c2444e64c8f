//! How a task's steps are sent: as the caller, within the caller's limits, and beside other tasks.

use super::{Fixture, assert_contains, outcomes};
use conclave_testkit::{
    TestCluster,
    providers::assert_error,
    setec::{Setec, send},
};
use futures::future::join_all;
use reqwest::Method;
use serde_json::{Value, json};

fn team(name: &str, prefix: &str) -> Value {
    json!({"name": name, "access": [{"prefix": prefix, "level": "read"}]})
}

#[tokio::test]
async fn steps_present_the_callers_token_or_session() {
    let fixture = Fixture::start().await;
    let (cluster, request) = (&fixture.cluster, team("a", "shared"));
    let with_certificate =
        Setec::administrator(cluster).bare_request(Method::POST, "/conclave/v1/tasks/teams/add");
    assert_error(
        &send(with_certificate.body(request.to_string())).await,
        403,
        "needs a Vault token",
    );
    for (header, value, status) in [
        ("x-vault-wrap-ttl", "60", 400),
        ("origin", "https://other.example", 403),
    ] {
        let task = fixture
            .task_request("teams/add", &request)
            .header("x-vault-token", fixture.root.token());
        send(task.header(header, value)).await.expect(status);
    }
    fixture.root.get("sys/policies/acl/team-a").await.expect(404);

    // `sys/capabilities-self` does not show this restriction, so the step itself is denied.
    let rules = r#"
        path "*" { capabilities = ["read", "update"] }
        path "identity/group/name/team-b" {
          capabilities = ["read", "update"]
          denied_parameters = { policies = [] }
        }"#;
    let caller = fixture.token_with_policy("admin", rules).await;
    let failure = fixture
        .task(&caller, "teams/add", &team("b", "shared"))
        .await
        .expect(403)
        .json();
    assert_eq!(
        failure["steps"],
        json!([{"kind": "policy", "path": "sys/policies/acl/team-b", "outcome": "created"}])
    );
    assert_eq!(fixture.json("team show b").await["state"], "incomplete");

    let login = Setec::new(cluster, None).bare_request(Method::POST, "/conclave/v1/session/create");
    let session = send(
        login
            .header("origin", cluster.api(0))
            .header("x-vault-token", caller.token()),
    )
    .await
    .expect(200);
    let task = fixture
        .task_request("teams/add", &request)
        .header("origin", cluster.api(0));
    let task = task.header(
        "cookie",
        session.header("set-cookie").split(';').next().expect("a cookie"),
    );
    let response = send(task.header(
        "x-conclave-session",
        session.json()["secret"].as_str().expect("a secret"),
    ))
    .await;
    assert_eq!(outcomes(&response.expect(200).json()), ["created"; 2]);
    let accessor = caller.get("auth/token/lookup-self").await.json()["data"]["accessor"].clone();
    let entries = fixture
        .run(&format!(
            "--json audit list --limit 100 --identity {}",
            accessor.as_str().expect("an accessor")
        ))
        .await;
    for path in ["sys/policies/acl/team-a", "identity/group/name/team-a"] {
        assert_contains(&entries, path);
    }
}

#[tokio::test]
async fn a_task_needs_one_slot_and_waits_for_the_rate_limit() {
    let builder = TestCluster::builder().nodes(1).production();
    let builder = builder.setting("limits.requests_in_flight_per_principal", "1");
    let fixture = Fixture::with_cluster(
        builder
            .setting("limits.requests_per_s_per_principal", "6")
            .start()
            .await,
    )
    .await;
    let result = fixture
        .task(&fixture.root, "teams/add", &team("a", "shared"))
        .await;
    assert_eq!(outcomes(&result.expect(200).json()), ["created"; 2]);
}

#[tokio::test]
async fn concurrent_tasks_share_the_mount_that_one_of_them_enables() {
    let fixture = Fixture::start().await;
    let access = json!([{"prefix": "shared", "level": "read"}]);
    for (route, fields) in [
        (
            "apps/add",
            json!({"access": access, "login": {"method": "approle"}}),
        ),
        ("users/add", json!({})),
    ] {
        let requests = ["a", "b", "c", "d"].map(|name| {
            let mut request = fields.clone();
            request["name"] = json!(name);
            request
        });
        let tasks = requests
            .iter()
            .map(|request| fixture.task(&fixture.root, route, request));
        for response in join_all(tasks).await {
            response.expect(200);
        }
    }
}

#[tokio::test]
async fn concurrent_tasks_leave_settings_that_one_of_them_asked_for() {
    let fixture = Fixture::start().await;
    let requests = ["a", "b", "c", "d"].map(|prefix| team("same", prefix));
    let responses = join_all(
        requests
            .iter()
            .map(|request| fixture.task(&fixture.root, "teams/add", request)),
    )
    .await;
    let (done, stopped): (Vec<_>, Vec<_>) = responses.iter().partition(|response| response.status == 200);
    assert!(stopped.iter().all(|response| response.status == 409));
    let [winner] = &done[..] else {
        panic!("{} tasks succeeded", done.len())
    };
    let team = fixture.json("team show same").await;
    assert_eq!(
        (&team["access"], &team["state"]),
        (&winner.json()["team"]["access"], &json!("complete"))
    );
}
