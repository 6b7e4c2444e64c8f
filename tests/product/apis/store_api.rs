//! The native routes that reach any mount and namespace, and the read-only views, through the Rust client.

use conclave_client::{
    Client, ClientError, KeyedClient, PutOptions, StoreClient,
    store::{ListSecrets, Location, MetadataEdit, SecretSelector, VersionStatus},
    views::MountList,
};
use conclave_testkit::{
    TestCluster,
    requests::audit,
    scaleway::{Scaleway, id},
    setec::{Setec, send},
    vault::Vault,
};
use reqwest::Method;
use serde_json::json;

/// A node with the namespace `team` and its KV v2 mount `kv`. `uri:app` can use `app/*` in the default mount, but not activate.
async fn cluster_with_mount() -> (TestCluster, Vault) {
    let builder = TestCluster::builder().nodes(1);
    let cluster = builder
        .grant("uri:app", &["get", "info", "put"], &["app/*"])
        .start()
        .await;
    let root = Vault::root(&cluster);
    root.post("sys/namespaces/team", json!({})).await.expect(200);
    root.post("team/sys/mounts/kv", json!({"type": "kv-v2"}))
        .await
        .expect(204);
    (cluster, root)
}

fn team() -> Location {
    Location::new(Some("team"), Some("kv"))
}

/// A client with a token of the namespace `team` that has this policy.
async fn team_token(cluster: &TestCluster, root: &Vault, name: &str, policy: &str) -> Client {
    let path = format!("team/sys/policies/acl/{name}");
    root.post(&path, json!({"policy": policy})).await.expect(204);
    let created = root.post("team/auth/token/create", json!({"policies": [name], "ttl": "1h"}));
    let created = created.await.expect(200).json();
    let token = created["auth"]["client_token"].as_str().expect("a token");
    cluster.client_as(None).with_token(token).expect("a token")
}

async fn put(store: &StoreClient, name: &str, value: &str) -> u32 {
    let written = store.put(name, value.as_bytes(), PutOptions::activating()).await;
    written.expect("a put").version
}

async fn value(store: &StoreClient, name: &str) -> String {
    let secret = store.get(name, None).await.expect("a value");
    String::from_utf8(secret.bytes().to_vec()).expect("text")
}

#[track_caller]
fn failure<T>(result: Result<T, ClientError>) -> String {
    result.err().expect("the request fails").to_string()
}

#[track_caller]
fn assert_fails<T>(result: Result<T, ClientError>, start: &str) {
    let message = failure(result);
    assert!(message.starts_with(start), "{message}");
}

async fn audited_reads(cluster: &TestCluster) -> usize {
    let is_read = |entry: serde_json::Value| entry["action"] == "get" && entry["outcome"] == "done";
    let entries = audit(cluster).await;
    entries.iter().filter(|entry| is_read(json!(entry))).count()
}

#[tokio::test]
async fn an_administrator_manages_versions_in_a_namespace() {
    let (cluster, root) = cluster_with_mount().await;
    let store = cluster.client().store(&team());
    assert_eq!(put(&store, "db", "one").await, 1);
    let staged = store
        .put("db", b"two", PutOptions::default())
        .await
        .expect("a put");
    assert_eq!(
        (staged.version, staged.is_active, staged.is_new),
        (2, false, true)
    );
    let again = store
        .put("db", b"two", PutOptions::activating())
        .await
        .expect("a put");
    assert_eq!((again.version, again.is_active, again.is_new), (2, true, false));
    let read = root.get("team/kv/data/db").await.expect(200).json();
    assert_eq!(read["data"]["data"], json!({"value": "two"}));
    assert_fails(
        store.put("db", b"x", PutOptions::new(true, Some(1))).await,
        "invalid: check-and-set",
    );

    assert_eq!(store.soft_delete("db", &[]).await, Ok(vec![2]));
    assert_eq!(store.soft_delete("db", &[2]).await, Ok(vec![]));
    assert_eq!(
        failure(store.get("db", None).await),
        "not found: the version is not available: \"team/kv/db\""
    );
    let info = store.info("db").await.expect("the metadata");
    let states: Vec<_> = info.versions.iter().map(|version| version.state).collect();
    assert_eq!(states, [VersionStatus::Enabled, VersionStatus::Deleted]);
    let me = cluster.client().whoami().await.expect("the caller");
    assert_eq!(info.versions[0].author, Some(me.principal));
    assert_eq!(store.undelete("db", &[]).await, Ok(vec![2]));
    assert_eq!(store.undelete("db", &[]).await, Ok(vec![]));

    let back = store.rollback("db").await.expect("a rollback");
    assert_eq!((back.from, back.to), (2, 1));
    assert_eq!(value(&store, "db").await, "one");
    assert_fails(store.rollback("db").await, "invalid");
    assert_eq!(store.destroy_version("db", 2).await, Ok(()));
    assert_eq!(store.delete("db").await, Ok(true));
    assert_eq!(store.delete("db").await, Ok(false));
}

#[tokio::test]
async fn writes_obey_the_mount() {
    let (cluster, root) = cluster_with_mount().await;
    root.post("team/kv/config", json!({"cas_required": true}))
        .await
        .expect(204);
    let store = cluster.client().store(&team());
    let required = "invalid: check-and-set is required";
    assert_fails(store.put("db", b"x", PutOptions::activating()).await, required);
    assert_fails(store.create_version("db", 7, b"x", true).await, required);
    assert!(
        store
            .put("db", b"x", PutOptions::new(true, Some(0)))
            .await
            .is_ok()
    );

    root.post("sys/mounts/old", json!({"type": "kv"}))
        .await
        .expect(204);
    let old = cluster.client().store(&Location::new(None, Some("old")));
    for text in ["one", "two"] {
        let written = old.put("db", text.as_bytes(), PutOptions::default()).await;
        assert!(written.expect("a put").is_active);
    }
    assert_eq!(old.list("").await.expect("a listing")[0].versions, [2]);
    assert_fails(old.soft_delete("db", &[]).await, "invalid: old/ is a KV v1 mount");
}

#[tokio::test]
async fn metadata_edits_are_shared_with_the_vault_api() {
    let (cluster, root) = cluster_with_mount().await;
    let store = cluster.client().store(&team());
    let mut edit = MetadataEdit::default();
    edit.custom.insert("team".to_owned(), Some("payments".to_owned()));
    edit.max_versions = Some(3);
    assert_fails(
        store.edit_metadata("db", &edit).await,
        "not found: no such secret",
    );
    put(&store, "db", "one").await;
    for _ in 0..2 {
        let edited = store.edit_metadata("db", &edit).await.expect("an edit");
        assert_eq!(edited.metadata_version, 1);
    }
    let read = root.get("team/kv/metadata/db").await.expect(200).json();
    assert_eq!(read["data"]["custom_metadata"], json!({"team": "payments"}));
    assert_eq!(read["data"]["max_versions"], 3);
    edit.cas = Some(0);
    assert_fails(store.edit_metadata("db", &edit).await, "invalid: check-and-set");
}

#[tokio::test]
async fn a_batch_is_audited_per_value_and_fails_as_a_whole() {
    let (cluster, _) = cluster_with_mount().await;
    let admin = cluster.client().store(&Location::default());
    let names: Vec<String> = (0..100).map(|number| format!("app/{number:03}")).collect();
    for name in names.iter().map(String::as_str).chain(["other"]) {
        put(&admin, name, name).await;
    }
    let client = cluster.client_as(Some(&cluster.identity("uri:app")));
    let app = client.store(&Location::default());
    let values = app.get_prefix("app/").await.expect("the values");
    assert!(values.iter().map(|secret| &secret.name).eq(&names));
    assert!(
        values
            .iter()
            .all(|secret| secret.bytes() == secret.name.as_bytes())
    );
    assert_eq!(audited_reads(&cluster).await, 100);

    for (last, start) in [("app/absent", "not found"), ("other", "denied")] {
        let selected = [
            SecretSelector::new("app/000", None),
            SecretSelector::new(last, None),
        ];
        let message = failure(app.get_many(&selected).await);
        assert!(message.starts_with(start) && message.contains(last), "{message}");
    }
    let polls: Vec<_> = names
        .iter()
        .map(|name| SecretSelector::if_changed(name, 1))
        .collect();
    assert!(app.get_many(&polls).await.expect("a poll").is_empty());
    assert_eq!(audited_reads(&cluster).await, 100);
    put(&admin, "app/042", "new").await;
    let changed = app.get_many(&polls).await.expect("a poll");
    let changed: Vec<_> = changed
        .iter()
        .map(|secret| (secret.name.as_str(), secret.version))
        .collect();
    assert_eq!(changed, [("app/042", 2)]);

    let mut request = ListSecrets::default();
    request.limit = Some(60);
    let first = client.list_secrets(&request).await.expect("a page");
    request.after = first.next.expect("a second page");
    let second = client.list_secrets(&request).await.expect("a page");
    assert_eq!(
        (first.secrets.len(), second.secrets.len(), second.next),
        (60, 40, None)
    );

    let message = failure(app.put("app/000", b"x", PutOptions::activating()).await);
    assert!(message.contains("`activate`"), "{message}");
}

#[tokio::test]
async fn a_token_needs_the_equivalent_kv_capabilities() {
    let (cluster, root) = cluster_with_mount().await;
    let admin = cluster.client().store(&team());
    for name in ["app/db", "private"] {
        put(&admin, name, "one").await;
    }
    let policy = r#"
        path "kv/data/app/*" { capabilities = ["read", "update", "delete"] }
        path "kv/metadata/app/*" { capabilities = ["read", "list"] }
    "#;
    let client = team_token(&cluster, &root, "app", policy).await;
    let store = client.store(&team());
    assert_eq!(store.get_prefix("").await.expect("the values").len(), 1);
    assert!(
        store
            .put("app/db", b"two", PutOptions::new(true, Some(1)))
            .await
            .is_ok()
    );
    assert_eq!(store.soft_delete("app/db", &[]).await, Ok(vec![2]));
    assert_fails(store.get("private", None).await, "denied");
    assert_fails(store.put("app/new", b"x", PutOptions::default()).await, "denied");
    assert_fails(store.soft_delete("app/db", &[1]).await, "denied");
    assert_fails(store.undelete("app/db", &[]).await, "denied");
    assert_fails(store.destroy_version("app/db", 1).await, "denied");
    assert_fails(store.delete("app/db").await, "denied");
    assert_fails(
        store.edit_metadata("app/db", &MetadataEdit::default()).await,
        "denied",
    );
    assert_fails(client.policies(Some("team")).await, "denied");
    assert_fails(client.grants().await, "denied");

    let policy = r#"
        path "kv/undelete/app/*" { capabilities = ["update"] }
        path "kv/metadata/app/*" { capabilities = ["update"] }
        path "sys/policies/acl/app" { capabilities = ["read"] }
    "#;
    let repairer = team_token(&cluster, &root, "repair", policy).await;
    let store = repairer.store(&team());
    assert_eq!(store.undelete("app/db", &[]).await, Ok(vec![2]));
    let mut edit = MetadataEdit::default();
    edit.description = Some("the database".to_owned());
    assert!(store.edit_metadata("app/db", &edit).await.is_ok());
    edit.is_protected = Some(false);
    assert_fails(store.edit_metadata("app/db", &edit).await, "denied");
    let read = repairer.policy(Some("team"), "APP").await.expect("a policy");
    assert!(read.text.contains("kv/data/app/*"));
    assert_fails(repairer.policy(Some("team"), "repair").await, "denied");
}

#[tokio::test]
async fn a_batch_does_not_use_up_a_token_with_too_few_uses() {
    let (cluster, root) = cluster_with_mount().await;
    let admin = cluster.client().store(&Location::default());
    for name in ["a", "b", "c"] {
        put(&admin, name, name).await;
    }
    root.write_policy("reader", r#"path "secret/data/*" { capabilities = ["read"] }"#)
        .await;
    let (limited, _) = root
        .create_token(json!({"policies": ["reader"], "num_uses": 2}))
        .await;
    let client = cluster
        .client_as(None)
        .with_token(limited.token())
        .expect("a token");
    let store = client.store(&Location::default());
    let selected = ["a", "b", "c"].map(|name| SecretSelector::new(name, None));
    assert_fails(store.get_many(&selected).await, "denied");
    assert_eq!(store.get_many(&selected[..2]).await.expect("the values").len(), 2);
    assert_fails(store.get("a", None).await, "denied");
}

#[tokio::test]
async fn the_client_splits_a_batch_of_large_values() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let store = cluster.client().store(&Location::default());
    put(&store, "large", &"x".repeat(1 << 20)).await;
    let selected = vec![SecretSelector::new("large", None); 17];
    assert_eq!(store.get_many(&selected).await.expect("the values").len(), 17);
}

#[tokio::test]
async fn only_an_operator_learns_which_mounts_exist() {
    let (cluster, root) = cluster_with_mount().await;
    root.post("team/sys/mounts/hidden", json!({"type": "kv-v2"}))
        .await
        .expect(204);
    let policy = r#"path "kv/*" { capabilities = ["read"] }"#;
    let token = team_token(&cluster, &root, "reader", policy).await;
    let certificate = cluster.client_as(Some(&cluster.identity("uri:app")));
    for (client, usable) in [(&token, "kv/"), (&certificate, "secret/")] {
        let mut errors = Vec::new();
        for mount in ["hidden", "absent"] {
            let store = client.store(&Location::new(Some("team"), Some(mount)));
            let failures = [
                failure(store.get("db", None).await),
                failure(store.list("").await),
            ];
            errors.push(failures.map(|message| message.replace(mount, "MOUNT")));
        }
        assert_eq!(errors[0], errors[1]);
        assert!(errors[0].iter().all(|message| message.starts_with("denied")));
        let mut mounts = client.mounts(None).await.expect("the mounts");
        mounts.retain(|mount| mount.kv_version.is_some());
        assert_eq!(
            mounts.iter().map(|mount| &mount.path).collect::<Vec<_>>(),
            [usable]
        );
    }
    let absent = cluster.client().store(&Location::new(None, Some("absent")));
    assert_eq!(
        failure(absent.list("").await),
        "not found: there is no KV mount at \"absent/\""
    );
}

#[tokio::test]
async fn filters_select_among_the_visible_mounts() {
    async fn list(client: &Client, query: &str) -> Result<Vec<String>, ClientError> {
        let (client, path) = (
            KeyedClient::of_cluster(client),
            format!("/conclave/v1/mounts/list?{query}"),
        );
        let list: MountList = client.post(&path, &json!({})).await?.expect()?;
        Ok(list
            .mounts
            .iter()
            .map(|mount| format!("{}:{}", mount.namespace, mount.path))
            .collect())
    }
    let (cluster, root) = cluster_with_mount().await;
    let admin = cluster.client();
    let token = team_token(
        &cluster,
        &root,
        "reader",
        r#"path "kv/*" { capabilities = ["read"] }"#,
    )
    .await;
    let named = "path=team%2Fkv%2Fapp%2F&path=team/kv/&path=absent/&accessor=kv_secret";
    let by_type = "without_type=kv&without_type=system&without_type=identity&without_type=token";
    for (client, query, expected) in [
        (&admin, named, ":secret/ team:kv/"),
        (&token, named, "team:kv/"),
        (&admin, "path=team/kv2/", ""),
        (&admin, "auth_only=true", ":auth/token/ team:auth/token/"),
        (&admin, by_type, ":cubbyhole/ team:cubbyhole/"),
    ] {
        assert_eq!(
            list(client, query).await.expect("the mounts").join(" "),
            expected,
            "{query}"
        );
    }
    for query in ["auth_only=true&path=a/", &"path=a/&".repeat(17)] {
        assert!(list(&admin, query).await.is_err(), "{query}");
    }
}

#[tokio::test]
async fn the_views_describe_the_caller_and_the_permissions() {
    let (cluster, root) = cluster_with_mount().await;
    let admin = cluster.client();
    let token = team_token(
        &cluster,
        &root,
        "reader",
        r#"path "kv/*" { capabilities = ["read"] }"#,
    )
    .await;
    let me = token.whoami().await.expect("the caller");
    assert!(!me.can_operate && me.grants.is_empty());
    let token_info = me.token.expect("a token");
    assert_eq!(token_info.policies, ["default", "reader"]);
    assert!(token_info.namespace == "team" && token_info.expires_ms.is_some());
    let revoked = root.post(
        "team/auth/token/revoke-accessor",
        json!({"accessor": token_info.accessor}),
    );
    revoked.await.expect(204);
    assert_fails(token.whoami().await, "denied");

    let app = cluster.client_as(Some(&cluster.identity("uri:app")));
    let me = app.whoami().await.expect("the caller");
    assert_eq!(me.principal, "uri:app");
    assert_eq!(me.grants[0].secret, ["app/*"]);
    assert_eq!(
        admin.grants().await.expect("the grants").grants["uri:app"],
        me.grants
    );
    assert_fails(app.grants().await, "denied");
    assert_fails(app.policies(None).await, "denied");
    assert_eq!(app.namespaces(None).await, Ok(vec![]));

    assert_eq!(
        admin.namespaces(None).await.expect("the namespaces")[0].path,
        "team"
    );
    assert_eq!(
        admin.policies(Some("team")).await.expect("the policies"),
        ["default", "reader"]
    );
    assert_fails(admin.policy(None, "absent").await, "not found");
    assert_fails(admin.mounts(Some("absent")).await, "not found");
}

#[tokio::test]
async fn undelete_restores_a_secret_that_scaleway_deleted() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let scaleway = Scaleway::full(&cluster).await;
    let created = scaleway.create("db", json!({"path": "/app"})).await;
    scaleway.add(id(&created), b"kept").await;
    scaleway
        .delete(&format!("secrets/{}", id(&created)))
        .await
        .expect(204);
    let store = cluster.client().store(&Location::default());
    assert_fails(store.undelete("app/absent", &[]).await, "not found");
    assert_eq!(store.undelete("app/db", &[]).await, Ok(vec![1]));
    assert_eq!(value(&store, "app/db").await, "kept");
}

#[tokio::test]
async fn malformed_requests_are_rejected() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let caller = Setec::administrator(&cluster);
    let one = json!({"name": "a"});
    for (route, body) in [
        ("get", json!({"secrets": []})),
        ("get", json!({"secrets": vec![one; 257]})),
        ("get", json!({"secrets": [{"name": "a", "version": 0}]})),
        (
            "get",
            json!({"secrets": [{"name": "a", "version": 1, "unless_version": 1}]}),
        ),
        ("list", json!({"limit": 0})),
        ("list", json!({"location": {"mounts": "kv"}})),
        ("info", json!({"secret": ""})),
        ("put", json!({"secret": "a", "value": "hunter2!"})),
        ("soft-delete", json!({"secret": "a", "versions": [0]})),
        ("metadata", json!({"secret": "a", "edit": {"custom": {"": "b"}}})),
    ] {
        let request = caller.bare_request(Method::POST, &format!("/conclave/v1/store/{route}"));
        let response = send(request.body(body.to_string())).await;
        assert_eq!(response.status, 400, "{route} {body}");
        assert!(!response.text().contains("hunter2"));
    }
}
