//! The configuration, the mappings, and the examples of the manual.

use super::{ACME, Fixture, TOKEN, assert_error, mock::User, renew, start_github};
use conclave_testkit::{TestCluster, programs::examples::run_page, setec::send};
use serde_json::{Value, json};

const CONFIG: &str = "auth/github/config";

#[tokio::test]
async fn the_configuration_names_one_organization_at_one_host() {
    let fixture = Fixture::start(1).await;
    let (root, github) = (&fixture.root, &fixture.github);
    assert_eq!(fixture.read(CONFIG).await["organization_id"], ACME);
    let (_, client) = fixture.session(TOKEN).await;
    let config_before = fixture.read(CONFIG).await;
    for (body, words) in [
        (json!({"organization": ""}), "required"),
        (json!({"organization": "acme/../../user"}), "organization"),
        (json!({"organization": "unknown"}), "set organization_id"),
        (json!({"organization_id": -1}), "negative"),
        (
            json!({"base_url": "github.example.com", "organization_id": ACME}),
            "base_url",
        ),
    ] {
        assert_error(root.post(CONFIG, body).await, 400, words);
    }
    assert_eq!(fixture.read(CONFIG).await, config_before);

    // A misspelled setting is reported.
    for (path, name) in [
        (CONFIG, "token_bound_cidr"),
        ("auth/github/map/users/ada", "policies"),
    ] {
        let warning = format!("unrecognized parameters: [{name}]");
        assert_error(root.post(path, json!({ name: "a" })).await, 200, &warning);
    }

    // A new name without an ID locks the previous organization out. With an ID, GitHub is not asked.
    github.set_organization(7, "globex");
    github.set_user("globex", User::new(2, "hank", 7, &[]));
    fixture.write(CONFIG, json!({"organization": "globex"})).await;
    fixture.log_in("globex").await.expect(200);
    fixture.log_in(TOKEN).await.expect(400);
    let requests_before = github.requests().len();
    fixture
        .write(
            CONFIG,
            json!({"organization": "private", "organization_id": "42"}),
        )
        .await;
    assert_eq!(github.requests().len(), requests_before);
    renew(&client).await.expect(200);

    // Another host needs sudo, and gets no stored token.
    let rules = r#"
        path "auth/github/config" { capabilities = ["update"] }
        path "auth/github/map/*" { capabilities = ["update"] }
        path "auth/github/map/teams/admins" { capabilities = ["deny"] }"#;
    root.write_policy("helper", rules).await;
    let ((helper, _), other_github) = (
        root.create_token(json!({"policies": ["helper"]})).await,
        start_github(),
    );
    let other_host = json!({"base_url": other_github.base_url(), "organization_id": ACME});
    assert_error(helper.post(CONFIG, other_host.clone()).await, 400, "sudo");
    helper
        .post(CONFIG, json!({"base_url": github.base_url()}))
        .await
        .expect(204);
    fixture.write(CONFIG, other_host).await;
    assert_error(renew(&client).await, 400, "log in again");
    assert_eq!(other_github.requests(), Vec::<String>::new());
    fixture.session(TOKEN).await;
    assert_eq!(other_github.requests().len(), 3);

    // A rule for a mapping covers all its spellings, and `update` does not imply `create`.
    for name in ["admins", "Dev"] {
        fixture
            .write(&format!("auth/github/map/teams/{name}"), json!({"value": "a, b"}))
            .await;
    }
    assert_eq!(
        fixture.read("auth/github/map/teams/dev").await,
        json!({"key": "Dev", "value": "a, b"})
    );
    for (name, status) in [("admins", 403), ("ADMINS", 403), ("new", 403), ("DEV", 204)] {
        helper
            .post(&format!("auth/github/map/teams/{name}"), json!({"value": "c"}))
            .await
            .expect(status);
    }
    assert_error(
        root.post("auth/github/map/teams/Site%20Ops", json!({"value": "a"}))
            .await,
        400,
        "slug",
    );
    root.delete("auth/github/map/teams/Admins").await.expect(204);
    let list = send(root.request("LIST", "auth/github/map/teams"))
        .await
        .expect(200);
    assert_eq!(list.json()["data"]["keys"], json!(["dev"]));

    // A mount that is enabled again starts empty, and the earlier tokens are gone.
    root.delete("sys/auth/github").await.expect(204);
    client.get("auth/token/lookup-self").await.expect(403);
    fixture.write("sys/auth/github", json!({"type": "github"})).await;
    root.get(CONFIG).await.expect(404);
    assert_eq!(fixture.read("auth/github/map/teams/dev").await, Value::Null);
    assert_error(fixture.log_in(TOKEN).await, 400, "configuration has not been set");
}

#[tokio::test]
async fn token_settings_apply_to_github_logins() {
    let fixture = Fixture::start(1).await;
    let configure = async |name: &str, value: Value| {
        fixture.root.delete("sys/auth/github").await.expect(204);
        fixture.enable("github").await;
        fixture.write(CONFIG, json!({ name: value })).await;
    };
    let session_with = async |name: &str, value: Value| {
        configure(name, value).await;
        fixture.session(TOKEN).await
    };
    for name in ["ttl", "token_ttl", "token_period"] {
        let (auth, client) = session_with(name, json!("10m")).await;
        assert_eq!(auth["lease_duration"], 600, "{name}");
        assert_eq!(
            renew(&client).await.expect(200).json()["auth"]["lease_duration"],
            600,
            "{name}"
        );
    }
    for name in ["max_ttl", "token_max_ttl", "token_explicit_max_ttl"] {
        let (_, client) = session_with(name, json!(900)).await;
        let renewal = client
            .post("auth/token/renew-self", json!({"increment": "9h"}))
            .await;
        assert!(
            renewal.expect(200).json()["auth"]["lease_duration"]
                .as_u64()
                .unwrap()
                <= 900,
            "{name}"
        );
    }
    assert_eq!(
        session_with("token_policies", json!("a")).await.0["policies"],
        json!(["a", "default"])
    );
    assert_eq!(
        session_with("token_type", json!("batch")).await.0["renewable"],
        false
    );
    let (_, client) = session_with("token_no_default_policy", json!(true)).await;
    client.get("auth/token/lookup-self").await.expect(403);
    let (_, client) = session_with("token_num_uses", json!(2)).await;
    renew(&client).await.expect(200);
    client.get("auth/token/lookup-self").await.expect(200);
    client.get("auth/token/lookup-self").await.expect(403);
    let (_, client) = session_with("token_strictly_bind_ip", json!(true)).await;
    let token = client.get("auth/token/lookup-self").await.expect(200).json();
    assert!(
        token["data"]["bound_cidrs"][0]
            .as_str()
            .unwrap()
            .starts_with("127."),
        "{token}"
    );
    let (auth, _) = session_with("alias_metadata", json!({"site": "north"})).await;
    let entity = fixture
        .read(&format!(
            "identity/entity/id/{}",
            auth["entity_id"].as_str().unwrap()
        ))
        .await;
    assert_eq!(entity["aliases"][0]["custom_metadata"], json!({"site": "north"}));
    configure("token_bound_cidrs", json!("192.0.2.0/24")).await;
    fixture.log_in(TOKEN).await.expect(403);
}

#[tokio::test]
async fn the_examples_of_the_manual_work() {
    let (cluster, github) = (TestCluster::builder().nodes(1).start().await, start_github());
    let replacements = [
        ("https://github.example.com/api/v3/", &*github.base_url()),
        ("$(gh auth token)", TOKEN),
    ];
    run_page(&cluster, "docs/github.md", &replacements);
}
