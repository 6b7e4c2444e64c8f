//! Accounts, their bindings, nonces and limits.

use super::{
    AcmeServer,
    client::{AcmeClient, assert_problem, jwk, new_key, signed},
    one_node,
};
use crate::engines::pki::{call, read, text, token_with};
use conclave_testkit::setec::{TestResponse, send};
use futures::future::join_all;
use rcgen::KeyPair;
use reqwest::Method;
use serde_json::{Value, json};

async fn change_key(client: &AcmeClient, key: &KeyPair) -> TestResponse {
    let (url, change) = (
        client.url("key-change"),
        json!({"account": client.account_url, "oldKey": jwk(&client.key)}),
    );
    client
        .post(&url, signed(key, json!({"url": url, "jwk": jwk(key)}), &change))
        .await
}

#[tokio::test]
async fn an_account_is_changed_blocked_and_deactivated() {
    let server = AcmeServer::start(one_node()).await;
    let (mut client, other) = (server.account("pki/acme").await, server.account("pki/acme").await);
    let url = client.account_url.clone().expect("an account");
    let contacts = json!({"contact": ["mailto:ada@example.test"]});
    assert_problem(&other.post(&url, contacts.clone()).await, 403, "unauthorized");
    assert_problem(
        &client.post(&url, json!({"contact": ["tel:1"]})).await,
        400,
        "unsupportedContact",
    );
    client.post(&url, contacts.clone()).await.expect(200);

    let conflict = change_key(&client, &other.key).await.expect(409);
    assert_eq!(Some(conflict.header("location")), other.account_url.as_deref());
    let key = new_key();
    change_key(&client, &key).await.expect(200);
    assert_problem(&client.try_order(&["a.test"]).await, 400, "malformed");
    let find = json!({"onlyReturnExisting": true});
    assert_problem(&client.register(find.clone()).await, 400, "accountDoesNotExist");
    client.key = key;
    assert_eq!(
        client.register(find).await.expect(200).json()["contact"],
        contacts["contact"]
    );

    let path = format!("acme/mgmt/account/keyid/{}", client.account_id());
    call(&server.root, &path, json!({"status": "revoked"})).await;
    assert_problem(&client.try_order(&["a.test"]).await, 401, "unauthorized");
    call(&server.root, &path, json!({"status": "valid"})).await;
    client.order(&["a.test"]).await;
    assert_eq!(
        read(&server.root, &path).await["orders"][0]["identifiers"],
        json!(["a.test"])
    );
    let accounts = read(&server.root, "acme/mgmt/account/keyid?list=true").await;
    assert_eq!(accounts["keys"].as_array().map(Vec::len), Some(2));

    client
        .post(&url, json!({"status": "deactivated"}))
        .await
        .expect(200);
    assert_problem(&client.try_order(&["a.test"]).await, 401, "unauthorized");
    server
        .root
        .post(&format!("pki/{path}"), json!({"status": "valid"}))
        .await
        .expect(400);
}

#[tokio::test]
async fn a_request_is_accepted_once_and_only_where_it_was_signed_for() {
    let server = AcmeServer::start(one_node()).await;
    let client = server.account("pki/acme").await;
    let (url, order) = (
        client.url("new-order"),
        json!({"identifiers": [{"type": "dns", "value": "a.test"}]}),
    );
    let body = client.sign(&url, &order).await;
    assert_problem(
        &client.send(&client.url("orders"), &body).await,
        403,
        "unauthorized",
    );
    let mut responses = join_all([(); 3].map(|()| client.send(&url, &body))).await;
    responses.sort_by_key(|response| response.status);
    assert_eq!(responses[0].status, 201);
    for response in &responses[1..] {
        assert_problem(response, 400, "badNonce");
        assert_ne!(response.header("replay-nonce"), "");
    }
    let header = json!({"url": url, "kid": client.account_url, "nonce": "AAAA"});
    assert_problem(
        &client.send(&url, &signed(&client.key, header, &order)).await,
        400,
        "badNonce",
    );
    assert_problem(&client.send(&url, &json!([])).await, 400, "malformed");
    assert_problem(
        &send(client.request(Method::POST, &url).json(&body)).await,
        415,
        "malformed",
    );
    assert_problem(&client.get("new-order").await, 405, "malformed");

    let mut elsewhere = AcmeClient::new(&server.cluster, "pki/roles/web/acme");
    elsewhere.account_url = Some(elsewhere.url(&format!("account/{}", client.account_id())));
    elsewhere.key = client.key;
    assert_problem(
        &elsewhere.try_order(&["a.example.test"]).await,
        400,
        "accountDoesNotExist",
    );
}

#[tokio::test]
async fn a_binding_key_creates_one_account_and_names_its_creator() {
    const DIRECTORY: &str = "pki/roles/web/acme";
    let server = AcmeServer::start(one_node()).await;
    let unbound = server.account(DIRECTORY).await;
    server
        .configure(json!({"eab_policy": "new-account-required"}))
        .await;
    let mut client = AcmeClient::new(&server.cluster, DIRECTORY);
    assert_eq!(
        client.get("directory").await.json()["meta"]["externalAccountRequired"],
        true
    );
    assert_problem(&client.register(json!({})).await, 400, "externalAccountRequired");
    unbound.order(&["a.example.test"]).await;
    server.configure(json!({"eab_policy": "always-required"})).await;
    assert_problem(
        &unbound.try_order(&["a.example.test"]).await,
        400,
        "externalAccountRequired",
    );

    let operator = token_with(
        &server.root,
        r#"path "pki/roles/web/acme/new-eab" { capabilities = ["update"] }"#,
    )
    .await;
    send(operator.without_token("POST", "pki/roles/web/acme/new-eab"))
        .await
        .expect(403);
    let binding = call(&operator, "roles/web/acme/new-eab", json!({})).await;
    let deleted = call(&operator, "roles/web/acme/new-eab", json!({})).await;
    server
        .root
        .delete(&format!("pki/eab/{}", text(&deleted["id"])))
        .await
        .expect(204);
    let foreign = call(&server.root, "acme/new-eab", json!({})).await;
    let wrong = json!({"id": binding["id"], "key": foreign["key"]});
    for binding in [&deleted, &foreign, &wrong] {
        assert_problem(&client.register_bound(binding).await, 403, "unauthorized");
    }
    client.register_bound(&binding).await.expect(201);
    let reuse = AcmeClient::new(&server.cluster, DIRECTORY)
        .register_bound(&binding)
        .await;
    assert_problem(&reuse, 403, "unauthorized");
    let unused = read(&server.root, "eab?list=true").await;
    assert_eq!(unused["keys"], json!([foreign["id"]]));
    assert!(!unused.to_string().contains(text(&foreign["key"])));

    server.obtain(&client, "a.example.test", &new_key()).await;
    let token = operator.get("auth/token/lookup-self").await.expect(200).json();
    let accessor = text(&token["data"]["accessor"]);
    for requester in [&format!("key:{}", client.account_id()), accessor] {
        let inventory = read(&server.root, &format!("inventory?requester={requester}")).await;
        assert_eq!(
            inventory["certificates"][0]["names"],
            json!(["a.example.test"]),
            "{requester}"
        );
    }
    let entries = server
        .cluster
        .succeed(&["--json", "audit", "list", "--action", "use"]);
    assert!(
        entries.contains(client.account_id()) && entries.contains(accessor),
        "{entries}"
    );
}

#[tokio::test]
async fn strangers_are_limited_and_cause_few_audit_entries() {
    let builder = one_node()
        .setting("acme.accounts_per_hour_per_source", "3")
        .setting("acme.orders_per_hour_per_source", "3")
        .setting("acme.orders_per_mount", "2")
        .setting("acme.validations_per_hour_per_source", "1")
        .setting("acme.unbound_requests_per_day", "10");
    let server = AcmeServer::start(builder).await;
    let assert_limited = |response: TestResponse, key: &str| {
        assert_problem(&response, 429, "rateLimited");
        assert!(
            response.text().contains(key) && !response.header("retry-after").is_empty(),
            "{}",
            response.text()
        );
    };
    let client = server.account("pki/acme").await;
    let mut other = AcmeClient::new(&server.cluster, "pki/acme");
    assert_limited(other.register(json!({})).await, "unbound_requests_per_day");
    other
        .register_bound(&call(&server.root, "acme/new-eab", json!({})).await)
        .await
        .expect(201);
    other.key = new_key();
    assert_limited(other.register(json!({})).await, "accounts_per_hour_per_source");

    server.ready_order(&client, &["a.test"]).await;
    let (url, _) = client
        .challenge(&client.order(&["b.test"]).await, 0, "dns-01")
        .await;
    assert_limited(
        client.post(&url, json!({})).await,
        "validations_per_hour_per_source",
    );
    assert_limited(client.try_order(&["c.test"]).await, "orders_per_mount");
    assert_limited(client.try_order(&["c.test"]).await, "orders_per_hour_per_source");
    client.send(&url, &Value::Null).await.expect(400);

    let entries = server.cluster.succeed(&["--json", "audit", "list"]);
    let is_of_client = |line: &&str| line.contains("pki/acme/") && !line.contains("new-eab");
    assert_eq!(entries.lines().filter(is_of_client).count(), 2, "{entries}");
}

#[tokio::test]
async fn strangers_who_fill_a_mount_leave_capacity_for_bound_accounts() {
    let builder = one_node()
        .setting("acme.accounts_per_mount", "10")
        .setting("acme.orders_per_mount", "10");
    let server = AcmeServer::start(builder).await;
    let stranger = server.account("pki/acme").await;
    for _ in 0..8 {
        server.account("pki/acme").await;
    }
    for _ in 0..9 {
        stranger.order(&["a.test"]).await;
    }
    let mut client = AcmeClient::new(&server.cluster, "pki/acme");
    for response in [
        client.register(json!({})).await,
        stranger.try_order(&["a.test"]).await,
    ] {
        assert_problem(&response, 429, "rateLimited");
        assert!(response.text().contains("1 reserved"), "{}", response.text());
    }

    let binding = call(&server.root, "acme/new-eab", json!({})).await;
    client.register_bound(&binding).await.expect(201);
    client.order(&["a.test"]).await;
    assert_problem(&client.try_order(&["a.test"]).await, 429, "rateLimited");
}
