//! Grants that name namespaces and mounts, and how mistakes in grants are reported.

use super::{add_grants, mount_with_secret};
use conclave_client::{KeyedClient, store::Location, views::MountList};
use conclave_testkit::{TIMEOUT, TestCluster, setec::send, tailscale::Tailnet, vault::Vault};
use serde_json::json;
use std::fs;

/// An API key whose permissions are those of a tag.
async fn key_with_tag(cluster: &TestCluster, tag: &str) -> String {
    let holder = Tailnet::with_scopes(cluster, &["--scope", "secrets", "--tag", tag]).await;
    holder.key().to_owned()
}

#[tokio::test]
async fn a_grant_applies_in_the_namespace_that_it_names() {
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    for namespace in ["team", "other"] {
        root.post(&format!("sys/namespaces/{namespace}"), json!({}))
            .await
            .expect(200);
    }
    for (namespace, path) in [
        ("", "kv"),
        ("team/", "kv"),
        ("team/", "secret"),
        ("other/", "secret"),
    ] {
        mount_with_secret(&root, namespace, path).await;
    }
    root.put("app", json!({"a": "b"})).await;
    let mounts = root.get("team/sys/mounts").await.expect(200).json();
    let accessor = &mounts["data"]["kv/"]["accessor"];
    let rules = format!(
        r#""tag:store" = [{{ action = ["get"], secret = ["*"], namespace = "team", store = {accessor} }}]
        "tag:default" = [{{ action = ["get"], secret = ["*"], namespace = "team" }}]"#
    );
    add_grants(&mut cluster, &rules).await;
    for (tag, allowed) in [("tag:store", "team/kv"), ("tag:default", "team/secret")] {
        let holder = Vault::with_token(&cluster, &key_with_tag(&cluster, tag).await);
        for mount in ["secret", "kv", "team/kv", "team/secret", "other/secret"] {
            let status = holder.get(&format!("{mount}/data/app")).await.status;
            assert_eq!(
                status,
                if mount == allowed { 200 } else { 403 },
                "{tag} in {mount}"
            );
        }
    }
    assert_eq!(cluster.status(0).await.expect("a status").grants_warning, None);
}

#[tokio::test]
async fn lists_show_only_the_granted_mounts_that_they_select() {
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    for (parent, name) in [("", "other"), ("", "team"), ("team/", "eu")] {
        root.post(&format!("{parent}sys/namespaces/{name}"), json!({}))
            .await
            .expect(200);
        mount_with_secret(&root, &format!("{parent}{name}/"), "kv").await;
    }
    let rules = ["", "team/eu", "team"].map(|namespace| {
        let mount = if namespace.is_empty() { "secret" } else { "kv" };
        format!(r#"{{ action = ["get"], secret = ["*"], namespace = "{namespace}", mount = "{mount}" }}"#)
    });
    add_grants(&mut cluster, &format!(r#""uri:app" = [{}]"#, rules.join(", "))).await;
    let app = cluster.client_as(Some(&cluster.identity("uri:app")));
    for (top, expected) in [
        (None, "team team/eu"),
        (Some("team"), "team/eu"),
        (Some("team/eu"), ""),
        (Some("other"), ""),
    ] {
        let namespaces = app.namespaces(top).await.expect("the namespaces");
        let paths: Vec<&str> = namespaces
            .iter()
            .map(|namespace| namespace.path.as_str())
            .collect();
        assert_eq!(paths.join(" "), expected, "{top:?}");
    }
    let client = KeyedClient::of_cluster(&app);
    for (query, count) in [
        ("without_type=pki", 3),
        ("without_type=kv", 0),
        ("auth_only=true", 0),
    ] {
        let path = format!("/conclave/v1/mounts/list?{query}");
        let response = client.post(&path, &json!({})).await.expect("a response");
        let list: MountList = response.expect().expect("the mounts");
        assert_eq!(list.mounts.len(), count, "{query}");
    }
}

#[tokio::test]
async fn a_mount_grant_follows_the_path() {
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    let rules = r#""tag:app" = [{ action = ["get", "info"], secret = ["*"], mount = "apps" }]
        "uri:app" = [{ action = ["get"], secret = ["*"], mount = "secret/" }]"#;
    add_grants(&mut cluster, rules).await;
    let key = key_with_tag(&cluster, "tag:app").await;
    let (root, holder) = (Vault::root(&cluster), Vault::with_token(&cluster, &key));
    let request = |path: &str| {
        let url = format!("{}{path}", cluster.api(0));
        cluster.http(None).get(url).bearer_auth(&key)
    };
    let mut events = request("/conclave/v1/events/stream")
        .send()
        .await
        .expect("a stream");

    root.put("hidden", json!({"a": "b"})).await;
    mount_with_secret(&root, "", "apps").await;
    holder.get("apps/data/app").await.expect(200);
    holder.get("secret/data/hidden").await.expect(403);
    send(request("/api/secrets/value?uri=openbao%2Bkv2://apps/app"))
        .await
        .expect(200);
    // A stream that was opened before the mount existed shows its changes, and no others.
    let mut received = String::new();
    while !received.contains("\"app\"") {
        let chunk = tokio::time::timeout(TIMEOUT, events.chunk()).await;
        let chunk = chunk.expect("an event in time").expect("a stream").expect("more");
        received.push_str(&String::from_utf8_lossy(&chunk));
    }
    assert!(!received.contains("hidden"), "{received}");

    let by_certificate = cluster.client_as(Some(&cluster.identity("uri:app")));
    assert!(by_certificate.get("hidden", None).await.is_ok());
    for (from, to) in [("apps", "moved"), ("secret", "former")] {
        root.post("sys/remount", json!({"from": from, "to": to}))
            .await
            .expect(200);
    }
    assert!(by_certificate.get("hidden", None).await.is_err());
    holder.get("moved/data/app").await.expect(403);
    mount_with_secret(&root, "", "apps").await;
    holder.get("apps/data/app").await.expect(200);
}

#[tokio::test]
async fn status_names_grants_that_match_nothing() {
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    mount_with_secret(&Vault::root(&cluster), "", "team").await;
    let rules = r#""uri:app" = [
        { action = ["get"], secret = ["*"], store = "yaml" },
        { action = ["get"], secret = ["*"], store = "team" },
        { action = ["get"], secret = ["*"], namespace = "absent" },
        { action = ["get"] },
    ]"#;
    add_grants(&mut cluster, rules).await;
    let expected = "grants that match nothing: rule 2 of uri:app (no store \"team\"); \
                    rule 3 of uri:app (no mount \"secret/\" in namespace \"absent\"); \
                    rule 4 of uri:app (no `secret` pattern)\n";
    let stdout = cluster.succeed(&["status"]);
    assert!(stdout.contains(expected), "{stdout}");
}

#[tokio::test]
async fn config_check_fails_on_an_unusable_grants_file() {
    let cluster = TestCluster::builder().nodes(1).start_only(&[]).launch();
    let config = cluster.node(0).config.to_string_lossy().into_owned();
    let check = ["config", "check", "--config", &config];
    cluster.succeed(&check);
    for (text, reason) in [
        (
            Some(r#""cn:a" = [{ action = ["read"], secret = ["*"] }]"#),
            "unknown action",
        ),
        (
            Some(r#""cn:a" = [{ actions = ["get"] }]"#),
            "unknown field `actions`",
        ),
        (None, "grants.toml"),
    ] {
        match text {
            Some(text) => fs::write(cluster.layout().grants(), text).expect("the file is written"),
            None => fs::remove_file(cluster.layout().grants()).expect("the file is removed"),
        }
        let output = cluster.run(&check);
        let stdout = String::from_utf8_lossy(&output.stdout);
        assert_eq!(output.status.code(), Some(1), "{stdout}");
        assert!(
            stdout.contains(reason) && !stdout.contains("can be used"),
            "{stdout}"
        );
    }
}

#[tokio::test]
async fn a_mount_grant_applies_on_the_native_routes() {
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    let rules = r#""uri:app" = [{ action = ["get", "info"], secret = ["*"], mount = "apps" }]"#;
    add_grants(&mut cluster, rules).await;
    let client = cluster.client_as(Some(&cluster.identity("uri:app")));
    for (mount, count) in [("apps", Some(1)), ("other", None)] {
        mount_with_secret(&Vault::root(&cluster), "", mount).await;
        let store = client.store(&Location::new(None, Some(mount)));
        let values = store.get_prefix("").await;
        assert_eq!(values.ok().map(|values| values.len()), count, "{mount}");
        assert_eq!(store.get("app", None).await.is_ok(), count.is_some(), "{mount}");
    }
    let me = client.whoami().await.expect("the caller");
    assert_eq!(me.grants[0].mount.as_deref(), Some("apps"));
}
