//! The routes below `sys/import`, which `conclave import vault --all` uses.

use super::{PASSWORD, PASSWORD_HASH, client_with_issued_token, read, renewed_ttl_s, start, write};
use conclave_proto::messages::{Base64Value, ImportSecret, ImportVersion, SecretImported};
use conclave_testkit::{
    TestCluster,
    scaleway::{Scaleway, id},
    vault::Vault,
};
use conclave_types::plaintext::Plaintext;
use serde_json::{Value, json};

const TOKEN: &str = "hvs.CAESIJ0123456789abcdefghijklmnop";

async fn log_in(root: &Vault) -> Value {
    write(root, "auth/userpass/login/ada", json!({"password": PASSWORD})).await
}

#[tokio::test]
async fn imported_identities_keep_their_ids() {
    let (_cluster, root) = start().await;
    write(&root, "sys/auth/userpass", json!({"type": "userpass"})).await;
    write(
        &root,
        "auth/userpass/users/ada",
        json!({"password_hash": PASSWORD_HASH}),
    )
    .await;
    let accessor = read(&root, "sys/auth/userpass").await["accessor"].clone();
    let policy = r#"path "secret/data/{{identity.entity.id}}" { capabilities = ["read"] }"#;
    root.write_policy("own", policy).await;
    root.put("e-1", json!({"a": "b"})).await;
    let earlier = client_with_issued_token(&root, &log_in(&root).await);
    write(&root, "identity/group", json!({"name": "staff"})).await;

    // A login has created an entity with this alias, and an operator a group with this name.
    let alias = json!({"id": "a-1", "mount_accessor": accessor, "name": "ada"});
    let entity = json!({"id": "e-1", "name": "Ada", "aliases": [alias]});
    let group = json!({"id": "g-1", "name": "staff", "type": "internal", "policies": ["own"], "member_entity_ids": ["e-1"]});
    for (path, mut body) in [
        ("sys/import/group", json!({"group": group})),
        ("sys/import/entity", json!({"entity": entity})),
    ] {
        root.post(path, body.clone()).await.expect(400);
        body["take_over"] = true.into();
        write(&root, path, body).await;
    }
    let login = log_in(&root).await;
    assert_eq!(login["auth"]["entity_id"], "e-1");
    client_with_issued_token(&root, &login)
        .get("secret/data/e-1")
        .await
        .expect(200);
    assert_eq!(read(&root, "identity/group/name/staff").await["id"], "g-1");
    earlier.get("auth/token/lookup-self").await.expect(200);
    earlier.get("secret/data/e-1").await.expect(403);

    for entity in [
        json!({"id": "name/x", "name": "x"}),
        json!({"id": "*", "name": "x"}),
        json!({"id": "e-2"}),
        json!({"id": "e-2", "name": "x", "policies": ["root"]}),
        json!({"id": "e-2", "name": "x", "aliases": [{"id": "a-2", "mount_accessor": "unknown", "name": "x"}]}),
    ] {
        root.post("sys/import/entity", json!({"entity": entity}))
            .await
            .expect(400);
    }
}

#[tokio::test]
async fn an_imported_token_keeps_its_limits() {
    let (_cluster, root) = start().await;
    root.write_policy("reader", r#"path "secret/data/a" { capabilities = ["read"] }"#)
        .await;
    root.put("a", json!({"a": "b"})).await;
    let import = async |token: &str, settings: Value| {
        root.post("sys/import/token", json!({"token": token, "settings": settings}))
            .await
    };
    import(TOKEN, json!({"policies": ["root"], "ttl": 60}))
        .await
        .expect(400);
    import(TOKEN, json!({"policies": ["reader"]})).await.expect(400);
    import("short", json!({"policies": ["reader"], "ttl": 60}))
        .await
        .expect(400);
    let settings = json!({"policies": ["reader"], "ttl": 60, "max_ttl": 600, "renewable": true});
    import(TOKEN, settings.clone()).await.expect(200);
    import(TOKEN, settings).await.expect(400);

    root.with(TOKEN).get("secret/data/a").await.expect(200);
    root.with(TOKEN).get("secret/data/b").await.expect(403);
    let ttl_s = renewed_ttl_s(&root, &json!({"auth": {"client_token": TOKEN}})).await;
    assert!((61..=600).contains(&ttl_s), "{ttl_s}");
}

#[tokio::test]
async fn import_records_are_stored_by_source_and_all_routes_need_root() {
    let (_cluster, root) = start().await;
    let path = "sys/import/records/one";
    write(&root, path, json!({"records": {"a/b": {"n": 1}, "c": {"n": 2}}})).await;
    write(&root, path, json!({"records": {"c": null}})).await;
    assert_eq!(
        read(&root, path).await,
        json!({"records": {"a/b": {"n": 1}}, "next": null, "value_bytes_max": 1 << 20})
    );
    assert_eq!(read(&root, &format!("{path}?key=a/b")).await, json!({"n": 1}));
    assert_eq!(read(&root, "sys/import/records/two").await["records"], json!({}));
    root.post(path, json!({"records": {"a": 1}})).await.expect(400);

    root.write_policy(
        "operator",
        r#"path "sys/*" { capabilities = ["create", "read", "update", "sudo"] }"#,
    )
    .await;
    let (operator, _) = root.create_token(json!({"policies": ["operator"]})).await;
    operator.get("sys/auth").await.expect(200);
    operator.get(path).await.expect(403);
    for route in ["entity", "group", "token", "records/one", "prune-secret"] {
        operator
            .post(&format!("sys/import/{route}"), json!({}))
            .await
            .expect(403);
    }
}

/// Imports a secret with one version from the source `old`.
async fn import_secret(cluster: &TestCluster, mount: &str, name: &str) {
    import_versions(cluster, mount, name, 1).await;
}

async fn import_versions(cluster: &TestCluster, mount: &str, name: &str, count: u32) -> SecretImported {
    let number = |number: u32| (mount == "secret").then_some(number);
    let version = |position: u32| ImportVersion {
        version: number(position),
        written: "then".to_owned(),
        state: Default::default(),
        value: Some(Base64Value(Plaintext::new(br#"{"a":"b"}"#.to_vec()))),
        description: String::new(),
        expires_ms: None,
        on_end: Default::default(),
    };
    let secret = ImportSecret {
        mount: mount.to_owned(),
        secret: name.to_owned(),
        source: "old".to_owned(),
        active: number(count),
        about: Default::default(),
        versions: (1..=count).map(version).collect(),
        dry_run: false,
    };
    cluster
        .client()
        .import_secret(&secret)
        .await
        .expect("it is imported")
}

#[tokio::test]
async fn an_import_after_an_undone_prune_enables_no_version_that_a_user_disabled() {
    let (cluster, root) = start().await;
    let scaleway = Scaleway::full(&cluster).await;
    for (name, count) in [("partly", 2), ("completely", 1)] {
        import_versions(&cluster, "secret", name, count).await;
        let path = format!("secrets?project_id={}&name={name}", scaleway.project_id);
        let listing = scaleway.get(&path).await.expect(200).json();
        let path = format!("secrets/{}/versions/1/disable", id(&listing["secrets"][0]));
        scaleway.post(&path, json!({})).await.expect(200);
    }
    let prune = async |name: &str| {
        let body = json!({"mount": "secret", "secret": name, "source": "old"});
        write(&root, "sys/import/prune-secret", body).await["data"]["verdict"].clone()
    };
    assert_eq!(prune("completely").await, "changed");
    assert_eq!(prune("partly").await, "prunable");
    let body = json!({"versions": [1, 2]});
    root.post("secret/undelete/partly", body).await.expect(204);
    assert_eq!(prune("partly").await, "changed");

    assert_eq!(
        import_versions(&cluster, "secret", "partly", 2).await.differences,
        ["version 1 is deleted or disabled here, but not at the source"]
    );
    root.get("secret/data/partly?version=1").await.expect(404);
}

#[tokio::test]
async fn only_an_unchanged_import_is_pruned_and_it_can_be_restored() {
    let (cluster, root) = start().await;
    write(&root, "sys/mounts/kv1", json!({"type": "kv"})).await;
    for (mount, name) in [("secret", "plain"), ("secret", "changed"), ("kv1", "plain")] {
        import_secret(&cluster, mount, name).await;
    }
    root.put("changed", json!({"a": "c"})).await;
    root.put("own", json!({"a": "b"})).await;

    for (mount, secret, source, is_dry_run, verdict, status) in [
        ("secret", "plain", "other", false, "not-imported", 200),
        ("secret", "own", "old", false, "not-imported", 200),
        ("secret", "changed", "old", false, "changed", 200),
        ("secret", "plain", "old", true, "prunable", 200),
        ("secret", "plain", "old", false, "prunable", 404),
        ("secret", "plain", "old", false, "deleted", 404),
        ("kv1", "plain", "old", false, "prunable", 404),
    ] {
        let body = json!({"mount": mount, "secret": secret, "source": source, "dry_run": is_dry_run});
        let response = write(&root, "sys/import/prune-secret", body.clone()).await;
        assert_eq!(response["data"]["verdict"], verdict, "{body}");
        let data = if mount == "secret" { "data/" } else { "" };
        root.get(&format!("{mount}/{data}{secret}")).await.expect(status);
    }
    cluster.succeed(&["undelete", "plain"]);
    cluster.succeed(&["undelete", "--mount", "kv1", "plain"]);
    root.get("secret/data/plain").await.expect(200);
    root.get("kv1/plain").await.expect(200);
    for mount in ["secret", "kv1"] {
        let body = json!({"mount": mount, "secret": "plain", "source": "old"});
        let response = write(&root, "sys/import/prune-secret", body).await;
        assert_eq!(
            response["data"]["verdict"], "changed",
            "a restored secret stays in {mount}"
        );
    }
}

#[tokio::test]
async fn only_root_chooses_identifiers_and_each_only_once() {
    let (_cluster, root) = start().await;
    let everything = r#"path "*" { capabilities = ["create", "read", "update", "sudo"] }"#;
    root.write_policy("all", everything).await;
    let (operator, _) = root.create_token(json!({"policies": ["all"]})).await;
    let uuid = |number: u8| format!("{number:08x}-1111-2222-3333-444444444444");
    let mount = |kind: &str, accessor: &str, number| json!({"type": kind, "imported": {"accessor": accessor, "uuid": uuid(number)}});
    let namespace = |id: &str, number| json!({"imported": {"id": id, "uuid": uuid(number)}});
    let secret_id = |value: &str| json!({"secret_id": value, "ttl": 3_000, "imported": {"accessor": uuid(9), "creation_ttl": 3_600}});
    let token = |value: &str, accessor: &str| json!({"token": value, "settings": {"ttl": 3_600}, "imported": {"accessor": accessor}});
    let (accessor, other_token) = ("Abcdefghijklmnopqrstuvwx.Team1", format!("{TOKEN}2"));
    write(&root, "sys/auth/approle", json!({"type": "approle"})).await;
    write(&root, "auth/approle/role/web", json!({})).await;
    for (path, body) in [
        ("sys/mounts/keys", mount("transit", "transit_0000000a", 1)),
        ("sys/auth/people", mount("userpass", "auth_userpass_0000000a", 2)),
        ("sys/auth/token/tune", mount("", "auth_token_0000000a", 3)),
        ("sys/mounts/secret/tune", mount("", "kv_0000000a", 4)),
        ("sys/namespaces/team", namespace("Team1", 5)),
        ("auth/approle/role/web/custom-secret-id", secret_id("first")),
        ("team/sys/import/token", token(TOKEN, accessor)),
    ] {
        operator.post(path, body.clone()).await.expect(403);
        write(&root, path, body.clone()).await;
        if path.starts_with("sys/") {
            let object = read(&root, path.trim_end_matches("/tune")).await;
            for (name, value) in body["imported"].as_object().expect("an object") {
                assert_eq!(object[name], *value, "{path}");
            }
        }
    }
    assert_eq!(read(&root, "sys/mounts/secret").await["store"], "kv_secret");
    let lookup = "auth/approle/role/web/secret-id-accessor/lookup";
    let entry = write(&root, lookup, json!({"secret_id_accessor": uuid(9)})).await;
    assert_eq!(entry["data"]["secret_id_ttl"], 3_600);

    root.delete("sys/mounts/keys").await.expect(204);
    write(&root, "team/auth/token/roles/ci", json!({})).await;
    let former = write(&root, "sys/namespaces/former", json!({})).await["data"].take();
    root.delete("sys/namespaces/former").await.expect(200);
    for (path, body) in [
        ("sys/mounts/keys", mount("transit", "transit_0000000a", 6)),
        ("sys/mounts/keys", mount("transit", "transit_0000000b", 1)),
        ("sys/mounts/keys", mount("transit", "kv_0000000b", 6)),
        ("sys/mounts/keys", mount("kv", "kv_secret", 6)),
        (
            "team/sys/auth/people",
            mount("userpass", "auth_userpass_0000000a", 6),
        ),
        ("sys/auth/approle/tune", mount("", "auth_approle_0000000b", 6)),
        ("sys/auth/token/tune", mount("", "auth_token_0000000b", 6)),
        ("team/sys/auth/token/tune", mount("", "auth_token_0000000b", 6)),
        ("sys/namespaces/team", namespace("Team2", 6)),
        ("sys/namespaces/other", namespace("Team1", 6)),
        ("sys/namespaces/other", namespace("Team2", 5)),
        ("sys/namespaces/other", namespace("root", 6)),
        ("sys/namespaces/former", json!({"imported": {"id": former["id"]}})),
        (
            "sys/namespaces/former",
            json!({"imported": {"id": "Team2", "uuid": former["uuid"]}}),
        ),
        ("auth/approle/role/web/custom-secret-id", secret_id("second")),
        ("team/sys/import/token", token(&other_token, accessor)),
        ("sys/import/token", token(&other_token, accessor)),
    ] {
        assert_eq!(root.post(path, body.clone()).await.status, 400, "{path} {body}");
    }
    // A rejected request has used up neither the path nor an identifier.
    write(&root, "sys/mounts/keys", mount("transit", "transit_0000000b", 6)).await;

    let mut login = token(&other_token, "Bbcdefghijklmnopqrstuvwx");
    login["imported"]["path"] = "auth/people/login/ada".into();
    login["settings"]["policies"] = json!(["default"]);
    write(&root, "sys/import/token", login).await;
    let holder = root.with(&other_token);
    holder.get("auth/token/lookup-self").await.expect(200);
    root.delete("sys/auth/people").await.expect(204);
    holder.get("auth/token/lookup-self").await.expect(403);

    // The token is outside the index by path, and a revocation by prefix must still find it.
    let lookup = || root.post("team/auth/token/lookup-accessor", json!({"accessor": accessor}));
    lookup().await.expect(200);
    write(
        &root,
        "team/sys/leases/revoke-prefix/auth/token/import",
        json!({}),
    )
    .await;
    lookup().await.expect(400);
}
