//! Effective access, the effect of changes, and the cost of adding a team among many.

use super::{Fixture, assert_contains, issuer::Issuer, readable};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const READ: &str = "read list read-metadata";
const CHANGE: &str = "create write delete undelete destroy write-metadata";

/// The operations of the row with this name, separated by spaces.
#[track_caller]
fn operations(rows: &Value, name: &str) -> String {
    let row = rows
        .as_array()
        .into_iter()
        .flatten()
        .find(|row| row["name"] == name);
    let row = row.unwrap_or_else(|| panic!("no {name} in {rows}"));
    serde_json::from_value::<Vec<String>>(row["operations"].clone())
        .unwrap()
        .join(" ")
}

#[track_caller]
fn change_of<'a>(report: &'a Value, name: &str) -> &'a Value {
    let mut changes = report["access_changes"]["changes"]
        .as_array()
        .into_iter()
        .flatten();
    let change = changes.find(|change| {
        change["who"]
            .as_array()
            .unwrap()
            .iter()
            .any(|who| who["name"] == name)
    });
    change.unwrap_or_else(|| panic!("no {name} in {report}"))
}

#[tokio::test]
async fn shown_access_and_changes_come_from_the_merged_policies() {
    const ADA: &str = "ada@example.org";
    let fixture = Fixture::start().await;
    let (root, issuer) = (&fixture.root, Issuer::set_up(&fixture).await);
    let ada = issuer.log_in(&fixture, "ada", &["payments"]).await;

    // The provider's group has no object yet.
    let create = "team create payments --write payments/ --sso-group payments";
    let planned = fixture.json(&format!("{create} --dry-run")).await;
    assert_contains(
        &operations(&change_of(&planned, ADA)["gains"], "payments/"),
        "destroy",
    );
    assert_eq!(change_of(&planned, ADA)["widens"], false);
    assert_eq!(
        fixture.json(create).await["access_changes"],
        planned["access_changes"]
    );

    let report = fixture
        .json(&format!("team create oncall --read payments/prod/ --user {ADA}"))
        .await;
    assert_eq!(
        operations(&change_of(&report, ADA)["loses"], "payments/prod/"),
        CHANGE
    );
    let person = fixture.json(&format!("user show {ADA}")).await;
    assert_eq!(
        operations(&person["effective_access"]["rows"], "payments/prod/"),
        READ
    );
    ada.post("secret/destroy/payments/prod/db", json!({ "versions": [1] }))
        .await
        .expect(403);
    let removal = format!("team update oncall --remove-user {ADA} --dry-run");
    assert_eq!(
        operations(
            &change_of(&fixture.json(&removal).await, ADA)["gains"],
            "payments/prod/"
        ),
        CHANGE
    );
    assert!(fixture.run(&removal).await.starts_with("This widens access"));

    let ending = format!("team update oncall --user {ADA} --until 30d --dry-run");
    assert_contains(&fixture.run(&ending).await, "The end date widens access");

    // A policy that was attached by hand, with a wildcard and a mount in a namespace.
    root.post("sys/namespaces/eu", json!({})).await.expect(200);
    root.post("eu/sys/mounts/kv", json!({ "type": "kv" }))
        .await
        .expect(204);
    let text = r#"path "secret/data/payments/+/db" { capabilities = ["deny"] }
        path "eu/kv/web/*" { capabilities = ["read"] }
        path "transit/encrypt/orders" { capabilities = ["update"] }"#;
    root.write_policy("extra", text).await;
    fixture.run("group update team-payments --add-policy extra").await;
    let team = fixture.json("team show payments").await;
    for (name, expected) in [
        (
            "payments/+/db",
            "delete undelete destroy read-metadata write-metadata",
        ),
        ("eu/kv//web/", "read"),
        ("transit/encrypt/orders", "update"),
    ] {
        assert_eq!(operations(&team["effective_access"]["rows"], name), expected);
    }
    assert_eq!(readable(&ada).await, ["payments/prod/db"]);

    let text = r#"path "sys/policies/acl/team-*" { capabilities = ["read"] }
        path "identity/group/*" { capabilities = ["read"] }"#;
    let viewer = fixture.token_with_policy("viewer", text).await;
    let output = fixture.run_as(&viewer, "team show payments", 0).await;
    assert_contains(&output, "Effective access: unknown");
    assert!(!output.contains("orders"), "{output}");
    let query = json!({ "query": { "group": { "name": "team-oncall", "delete": true } } });
    let response = viewer
        .post("sys/internal/ui/access-changes", query)
        .await
        .expect(200)
        .json()
        .to_string();
    assert_contains(&response, "you may not read every entity");
    assert!(!response.contains(ADA), "{response}");
    root.post(
        "sys/internal/ui/effective-access",
        json!({ "query": { "team": 1 } }),
    )
    .await
    .expect(400);

    let (once, _) = root
        .create_token(json!({ "policies": ["viewer"], "num_uses": 1 }))
        .await;
    for status in [200, 403] {
        once.post("sys/internal/ui/effective-access", json!({ "query": {} }))
            .await
            .expect(status);
    }

    ada.post("auth/token/revoke-self", json!({})).await.expect(204);
    assert_contains(
        &fixture.run("report access payments/prod/db --format csv").await,
        ADA,
    );

    // An application has its entity's policies, also while it has no token.
    fixture
        .run("app create web --write shared/ --approle --secret-id-file id")
        .await;
    let role_id = root.get("auth/approle/role/web/role-id").await.json()["data"]["role_id"].clone();
    let login = json!({ "role_id": role_id, "secret_id": fixture.read_file("id").trim() });
    let app = fixture.log_in("approle", login).await.unwrap();
    let entity = app.get("auth/token/lookup-self").await.json()["data"]["entity_id"].clone();
    app.post("auth/token/revoke-self", json!({})).await.expect(204);
    root.write_policy(
        "frozen",
        r#"path "secret/data/shared/*" { capabilities = ["deny"] }"#,
    )
    .await;
    let group = json!({ "policies": ["extra", "frozen"], "member_entity_ids": [entity] });
    root.post("identity/group/name/apps", group).await.expect(200);
    assert_contains(&fixture.run("app show web").await, "transit/encrypt/orders");
    let reader = fixture
        .token_with_policy("reader", r#"path "*" { capabilities = ["read", "list"] }"#)
        .await;
    for (caller, method) in [(root, "login"), (&reader, "policies")] {
        let check = fixture
            .task(caller, "apps/check", &json!({ "name": "web" }))
            .await
            .expect(200)
            .json();
        assert_eq!(
            (&check["method"], &check["passed"]),
            (&json!(method), &json!(false))
        );
    }
    let output = fixture.run("group delete apps --yes").await;
    assert_eq!(output.matches("widens access").count(), 1, "{output}");
    issuer.log_in(&fixture, "bob", &["orders"]).await;
    let report = fixture
        .json("group create orders --external orders --auth-mount oidc --policy extra")
        .await;
    assert_eq!(
        operations(&change_of(&report, "bob@example.org")["gains"], "eu/kv//web/"),
        "read"
    );
    let report = fixture.json("policy delete extra --yes").await;
    assert_eq!(
        operations(&change_of(&report, "bob@example.org")["loses"], "eu/kv//web/"),
        "read"
    );

    fixture.run("app update web --read one/").await;
    assert_contains(&fixture.run("app check web").await, "Check passed");
    root.put("one", json!({ "a": "b" })).await;
    let check = fixture
        .task(root, "apps/check", &json!({ "name": "web" }))
        .await
        .expect(200)
        .json();
    assert_eq!(check["passed"], false);
    assert_contains(&check["summary"].to_string(), "--read-secret");

    root.post("identity/entity/name/bob", json!({ "policies": ["team-oncall"] }))
        .await
        .expect(200);
    fixture.run("app update web --policy team-oncall").await;
    let report = fixture.json("team delete oncall --dry-run").await;
    assert_eq!(
        operations(&change_of(&report, "web")["loses"], "payments/prod/"),
        READ
    );
    assert_eq!(
        operations(&change_of(&report, "bob")["loses"], "payments/prod/"),
        READ
    );
}

/// The audit entries of adding a team.
async fn audit_entries(fixture: &Fixture, name: &str) -> usize {
    let (caller, accessor) = fixture
        .root
        .create_token(json!({ "policies": ["sso-admin"] }))
        .await;
    fixture.task(&caller, "teams/add", &team(name)).await.expect(200);
    let entries = fixture
        .run(&format!("--json audit list --limit 1000 --identity {accessor}"))
        .await;
    entries.matches("\"outcome\"").count()
}

fn team(name: &str) -> Value {
    let access =
        json!([{ "prefix": format!("{name}/"), "level": "write" }, { "prefix": "shared/", "level": "read" }]);
    json!({ "name": name, "access": access, "sso_groups": [name] })
}

async fn add_teams(fixture: &Fixture, count: usize) {
    for index in 0..count {
        fixture
            .task(&fixture.root, "teams/add", &team(&format!("t{index}")))
            .await
            .expect(200);
    }
}

#[tokio::test]
async fn other_teams_add_no_audit_entries() {
    let fixture = Fixture::start().await;
    let _issuer = Issuer::set_up(&fixture).await;
    let alone = audit_entries(&fixture, "first").await;
    assert!(alone > 5, "{alone}");
    add_teams(&fixture, 10).await;
    assert_eq!(audit_entries(&fixture, "last").await, alone);
}

#[tokio::test]
#[ignore = "a measurement, which needs an idle host"]
async fn a_team_among_2000_costs_at_most_three_times_as_much_as_among_20() {
    const ROUNDS: usize = 15;
    let (fixtures, mut entries) = ([Fixture::start().await, Fixture::start().await], Vec::new());
    for (fixture, count) in fixtures.iter().zip([20, 2_000]) {
        let _issuer = Issuer::set_up(fixture).await;
        add_teams(fixture, count - 1).await;
        entries.push(audit_entries(fixture, "last").await);
    }
    assert_eq!(entries[0], entries[1]);
    let mut times: [Vec<Duration>; 2] = Default::default();
    for round in 0..ROUNDS {
        for (fixture, times) in fixtures.iter().zip(&mut times) {
            let start = Instant::now();
            fixture
                .run(&format!(
                    "team create n{round} --write n{round}/ --read shared/ --sso-group n{round}"
                ))
                .await;
            times.push(start.elapsed());
            fixture.run(&format!("team delete n{round} --yes")).await;
        }
    }
    let [few, many] = times.map(|mut times| {
        times.sort_unstable();
        times[ROUNDS / 2]
    });
    println!(
        "median among 20 teams: {few:?}; among 2,000: {many:?}; audit entries: {}",
        entries[0]
    );
    assert!(many <= 3 * few);
}
