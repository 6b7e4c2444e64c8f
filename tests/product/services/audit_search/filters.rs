//! Filters name mounts, secrets and people as users do, and are rejected if they cannot match.

use super::{all_pages, reads, request};
use conclave_client::Follower;
use conclave_proto::{events::StreamRequest, messages::AuditListRequest};
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually,
    scaleway::{Scaleway, id},
    vault::Vault,
};
use serde_json::{Value, json};

async fn start() -> (TestCluster, Vault) {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    (cluster, root)
}

/// Mounts a KV engine at `namespace` + `mount`, then writes and reads `prod/db` there.
async fn mount_and_read(root: &Vault, namespace: &str, mount: &str) {
    let kv = json!({"type": "kv", "options": {"version": "2"}});
    root.post(&format!("{namespace}sys/mounts/{mount}"), kv)
        .await
        .expect(204);
    write_and_read(root, &format!("{namespace}{mount}/data/prod/db")).await;
}

async fn write_and_read(root: &Vault, path: &str) {
    root.post(path, json!({"data": {"a": "1"}})).await.expect(200);
    root.get(path).await.expect(200);
}

async fn next_data(follower: &mut Follower) -> Value {
    loop {
        let next = tokio::time::timeout(TIMEOUT, follower.next())
            .await
            .expect("an event in time");
        if let Some(received) = next.expect("a stream").expect("it is open").event {
            return received.event.data;
        }
    }
}

#[tokio::test]
async fn paths_select_current_moved_and_deleted_mounts() {
    let (cluster, root) = start().await;
    write_and_read(&root, "secret/data/prod/db").await;
    mount_and_read(&root, "", "team").await;
    root.post("sys/namespaces/eu", json!({})).await.expect(200);
    mount_and_read(&root, "eu/", "team").await;

    let everywhere = ["secret/prod/db", "team/prod/db", "eu/team/prod/db"];
    for (selection, paths) in [
        (json!({}), &everywhere[..]),
        (json!({"secret": "prod/db", "all_mounts": true}), &everywhere[..]),
        (json!({"secret": "*/db", "all_mounts": true}), &everywhere[..]),
        (json!({"secret": "prod/db"}), &everywhere[..1]),
        (json!({"secret": "prod/*"}), &everywhere[..1]),
        (json!({"namespace": "root"}), &everywhere[..2]),
        (json!({"mount": "team", "secret": "prod/db"}), &everywhere[1..2]),
        (json!({"mount": "te*"}), &everywhere[1..2]),
        (json!({"mount": "team/", "namespace": "eu"}), &everywhere[2..]),
        (json!({"mount": "eu/team", "api": "vault"}), &everywhere[2..]),
        (json!({"mount": "team", "api": "setec"}), &everywhere[..0]),
    ] {
        assert_eq!(
            reads(&cluster, selection.clone()).await.paths(),
            paths,
            "{selection}"
        );
    }
    for text in ["team/prod/db", "team//prod/db", "team/prod/*"] {
        assert_eq!(
            reads(&cluster, json!({"secret": text})).await.paths(),
            ["team/prod/db"],
            "{text}"
        );
    }

    root.post("sys/remount", json!({"from": "team", "to": "crew"}))
        .await
        .expect(200);
    for mount in ["team", "crew"] {
        let moved = reads(&cluster, json!({"mount": mount})).await;
        assert_eq!(moved.paths(), ["crew/prod/db"]);
        moved.assert_notice("was moved to crew/");
    }
    root.delete("sys/mounts/crew").await.expect(204);
    mount_and_read(&root, "", "crew").await;
    let both = reads(&cluster, json!({"mount": "crew", "secret": "prod/db"})).await;
    assert_eq!(both.paths(), ["crew/prod/db"; 2]);
    both.assert_notice("the deleted mount crew/");

    let deleted = root.delete("sys/namespaces/eu").await;
    let of_namespace = reads(&cluster, json!({"namespace": "eu", "mount": "team"})).await;
    assert_eq!(of_namespace.paths(), ["eu/team/prod/db"], "{}", deleted.text());
    of_namespace.assert_notice("the deleted mount eu/team/");
}

#[tokio::test]
async fn an_accessor_does_not_select_another_mounts_records_at_a_shared_path() {
    let (cluster, root) = start().await;
    root.post("sys/mounts/p", json!({"type": "transit"}))
        .await
        .expect(204);
    root.post("p/keys/r", json!({})).await.expect(200);
    root.post("sys/remount", json!({"from": "p", "to": "q"}))
        .await
        .expect(200);
    mount_and_read(&root, "", "p").await;

    let mounts = root.get("sys/mounts").await;
    let mounts = mounts.expect(200).json()["data"].clone();
    let [kv, transit] = ["p/", "q/"].map(|path| mounts[path]["accessor"].as_str().expect("an accessor"));
    let key_detail = format!("engine key {transit}/r");
    for (mount, expected) in [
        (kv, (false, true)),
        (transit, (true, false)),
        ("q", (true, false)),
        ("p", (true, true)),
    ] {
        let result = all_pages(&cluster, request(json!({"mount": mount})))
            .await
            .expect("a search");
        let mut entries = result.entries.iter();
        let has_key = entries.any(|entry| entry.entry.detail.as_ref() == Some(&key_detail));
        assert_eq!(
            (has_key, result.paths().contains(&"p/prod/db")),
            expected,
            "{mount}"
        );
    }
}

/// The accessor of the mount that a route of `sys/mounts` or `sys/auth` shows.
async fn accessor_at(root: &Vault, route: &str) -> String {
    let mount = root.get(route).await.expect(200).json();
    mount["data"]["accessor"]
        .as_str()
        .expect("an accessor")
        .to_owned()
}

#[tokio::test]
async fn an_accessor_selects_a_mounts_life_and_not_an_earlier_mounts_requests() {
    let (cluster, root) = start().await;
    root.post("sys/namespaces/eu", json!({})).await.expect(200);
    let (stranger, _) = root.create_token(json!({"policies": ["default"]})).await;
    for (namespace, table, path, engine) in [
        ("", "sys/mounts/", "k", "kv-v2"),
        ("eu/", "sys/mounts/", "k", "transit"),
        ("", "sys/", "auth/u", "userpass"),
    ] {
        let route = format!("{namespace}{table}{path}");
        let enable = async |probe: &str| {
            root.post(&route, json!({"type": engine})).await.expect(204);
            // This route is about no secret or key, so its entry has only the path.
            stranger
                .get(&format!("{namespace}{path}/{probe}"))
                .await
                .expect(403);
            accessor_at(&root, &route).await
        };
        stranger
            .get(&format!("{namespace}{path}/vacant"))
            .await
            .expect(403);
        let earlier = enable("first").await;
        root.delete(&route).await.expect(204);
        // Changes within one millisecond cannot be told apart.
        let deleted_ms = latest_entry_ms(&cluster).await;
        eventually("the state time advances", TIMEOUT, async || {
            let time_ms = latest_entry_ms(&cluster).await;
            (time_ms > deleted_ms).then_some(()).ok_or(format!("{time_ms}"))
        })
        .await;
        let later = enable("second").await;
        let remount = json!({"from": path, "to": format!("{path}2")});
        root.post(&format!("{namespace}sys/remount"), remount)
            .await
            .expect(200);

        let full_path = format!("{namespace}{path}");
        for (mount, expected_changes, has_first_probe) in [
            (&earlier, "created deleted", true),
            (&later, "created moved moved", false),
            (&full_path, "created deleted created moved moved", true),
        ] {
            let mut search = request(json!({"mount": mount}));
            search.newest_first = false;
            let entries = all_pages(&cluster, search).await.expect("a search").entries;
            let summaries = entries.iter().filter_map(|entry| entry.summary.as_deref());
            let changes: Vec<_> = summaries
                .filter_map(|summary| summary.split(' ').next())
                .collect();
            assert_eq!(changes.join(" "), expected_changes, "{mount}");
            let has_probe = |probe: &str| {
                let mut requests = entries.iter().filter_map(|entry| entry.entry.asked.as_ref());
                requests.any(|request| request.path.ends_with(probe))
            };
            assert_eq!(has_probe("/vacant"), *mount == full_path, "{mount}");
            // The earlier mount's search has the second too, because that may have been a slow request to it.
            assert_eq!(
                (has_probe("/first"), has_probe("/second")),
                (has_first_probe, true),
                "{mount}"
            );
        }
    }
}

#[tokio::test]
async fn a_search_finds_the_deletions_and_restores_in_its_namespace() {
    let (cluster, _) = start().await;
    for command in [
        "namespace create eu",
        "namespace create de --namespace eu",
        "namespace create fr --namespace eu",
        "namespace delete fr --namespace eu --yes",
        "mount create kv --namespace eu/de",
        "mount delete kv --namespace eu/de --yes",
        "mount restore eu/de/kv",
        "namespace delete de --namespace eu --yes",
        "namespace restore eu/de",
    ] {
        cluster.succeed(&Vec::from_iter(command.split(' ')));
    }
    let mount_changes = "put mount, delete mount, put mount";
    for (selection, expected) in [
        (
            json!({"namespace": "eu/de"}),
            format!("put namespace, {mount_changes}, delete namespace, put namespace, put mount"),
        ),
        (
            json!({"namespace": "eu"}),
            "put namespace, put namespace, delete namespace, delete namespace, put namespace".to_owned(),
        ),
        (
            json!({"mount": "eu/de/kv"}),
            format!("{mount_changes}, delete namespace, put mount"),
        ),
    ] {
        let mut search = request(selection.clone());
        search.newest_first = false;
        let entries = all_pages(&cluster, search).await.expect("a search").entries;
        let changes = entries.iter().filter_map(|entry| {
            let (kind, name) = entry.entry.detail.as_deref()?.split_once(' ')?;
            let is_change = name.contains(" in eu") && (kind == "mount" || kind == "namespace");
            is_change.then(|| format!("{} {kind}", entry.entry.action))
        });
        // The records of one restore are logged in the order of their keyed hashes, which differs between clusters.
        let (mut changes, mut expected) = (Vec::from_iter(changes), Vec::from_iter(expected.split(", ")));
        changes.sort_unstable();
        expected.sort_unstable();
        assert_eq!(changes, expected, "{selection}");
    }
}

/// The time of the newest entry, which is that of this search.
async fn latest_entry_ms(cluster: &TestCluster) -> u64 {
    let mut search = request(json!({}));
    (search.newest_first, search.limit) = (true, Some(1));
    let page = cluster.client().audit_search(&search).await.expect("a search");
    page.records[0].entry.time_ms
}

/// The directory of mounts is cached with the root namespace's records, which these changes need not touch.
#[tokio::test]
async fn a_search_sees_each_change_of_a_mount_in_a_child_namespace() {
    let (cluster, root) = start().await;
    root.post("sys/namespaces/eu", json!({})).await.expect(200);
    let selection = json!({"namespace": "eu"});
    assert!(reads(&cluster, selection.clone()).await.paths().is_empty());

    mount_and_read(&root, "eu/", "team").await;
    assert_eq!(
        reads(&cluster, selection.clone()).await.paths(),
        ["eu/team/prod/db"]
    );

    root.post("eu/sys/remount", json!({"from": "team", "to": "crew"}))
        .await
        .expect(200);
    assert_eq!(reads(&cluster, selection).await.paths(), ["eu/crew/prod/db"]);

    root.delete("eu/sys/mounts/crew").await.expect(204);
    let deleted = reads(&cluster, json!({"namespace": "eu", "mount": "crew"})).await;
    deleted.assert_notice("the deleted mount eu/crew/");
}

#[tokio::test]
async fn a_renamed_or_unknown_secret_is_labelled() {
    let (cluster, _) = start().await;
    let scaleway = Scaleway::full(&cluster).await;
    let secret = scaleway.create("old", json!({})).await;
    scaleway.add(id(&secret), b"value").await;
    scaleway.data(id(&secret), "latest").await;
    let path = format!("secrets/{}", id(&secret));
    scaleway.patch(&path, json!({"name": "new"})).await.expect(200);

    let old = reads(&cluster, json!({"secret": "old"})).await;
    assert_eq!(old.paths(), ["secret/old"]);
    old.assert_notice("is now new");
    old.assert_notice("no secret exists at old now");
    reads(&cluster, json!({"secret": "new"}))
        .await
        .assert_notice("was named old");
    for name in ["old", "new", "ne*"] {
        let request = request(json!({"secret": name, "actions": ["move"]}));
        let moves = all_pages(&cluster, request).await.expect("a search");
        assert_eq!(moves.paths(), ["secret/old"], "{name}");
    }
    reads(&cluster, json!({"secret": "=never"}))
        .await
        .assert_notice("has ever been used");
}

#[tokio::test]
async fn a_filter_that_cannot_match_is_an_error() {
    let (cluster, _) = start().await;
    for (selection, field) in [
        (json!({"mount": "teem"}), "mount"),
        (json!({"mount": "sys", "secret": "a"}), "mount"),
        (json!({"namespace": "us"}), "namespace"),
        (json!({"auth_mount": "people"}), "auth_mount"),
        (json!({"identity": "entity:nobody"}), "identity"),
        (json!({"principal": "ada"}), "principal"),
        (json!({"since_ms": 2, "until_ms": 1}), "since_ms"),
    ] {
        let request = request(selection);
        let mut stream = cluster
            .client()
            .follow_audit_matching(&request.selection, StreamRequest::default());
        let errors = [
            all_pages(&cluster, request).await.expect_err("it is rejected"),
            stream.next().await.err().expect("it is rejected"),
        ];
        for error in errors {
            assert!(error.to_string().contains(&format!(" {field}: ")), "{error}");
        }
    }
    // A caller without the permission does not learn which mounts exist.
    let stranger = cluster.client_as(Some(&cluster.identity("cn:stranger")));
    let denial = stranger.audit_search(&request(json!({"mount": "teem"}))).await;
    assert!(!denial.expect_err("it is denied").to_string().contains("teem"));
}

#[tokio::test]
async fn the_released_listing_takes_mount_paths_and_patterns() {
    let (cluster, root) = start().await;
    write_and_read(&root, "secret/data/app/db").await;
    mount_and_read(&root, "", "team").await;
    let list = async |store: Option<&str>, secret: &str| {
        let request = AuditListRequest {
            store: store.map(str::to_owned),
            secret: Some(secret.to_owned()),
            action: Some("get".to_owned()),
            ..AuditListRequest::default()
        };
        let page = cluster.client().audit_list(&request).await;
        page.map(|page| page.records).map_err(|error| error.to_string())
    };
    let by_path = list(Some("team"), "prod/db").await.expect("a page");
    assert_eq!(by_path.len(), 1);
    assert_eq!(
        list(by_path[0].store.as_deref(), "prod/db").await.as_ref(),
        Ok(&by_path)
    );
    assert_eq!(list(None, "app/*").await.expect("a page").len(), 1);
    assert_eq!(list(None, "never/used").await, Ok(Vec::new()));
    for (store, secret, hint) in [
        (Some("teem"), "prod/db", "no current or deleted mount"),
        (None, "team/prod/db", "set store to \"team/\""),
        (None, "secret/app/db", "secret to \"app/db\""),
    ] {
        let error = list(store, secret).await.expect_err("it is rejected");
        assert!(error.contains(hint), "{error}");
    }
}

#[tokio::test]
async fn people_are_found_by_user_entity_accessor_and_auth_mount() {
    let (cluster, root) = start().await;
    root.write_policy("read", r#"path "secret/*" { capabilities = ["read"] }"#)
        .await;
    root.post("sys/auth/people", json!({"type": "userpass"}))
        .await
        .expect(204);
    root.post("sys/auth/robots", json!({"type": "userpass"}))
        .await
        .expect(204);
    let mut logins = Vec::new();
    for (mount, user) in [("people", "ada"), ("robots", "bot")] {
        root.put(user, json!({"a": "1"})).await;
        let account = json!({"password": "right-password", "policies": "read"});
        root.post(&format!("auth/{mount}/users/{user}"), account)
            .await
            .expect(204);
        let password = json!({"password": "right-password"});
        let login = root.post(&format!("auth/{mount}/login/{user}"), password).await;
        let auth = login.expect(200).json()["auth"].clone();
        let [token, accessor, entity] = ["client_token", "accessor", "entity_id"]
            .map(|field| auth[field].as_str().expect(field).to_owned());
        root.with(&token)
            .get(&format!("secret/data/{user}"))
            .await
            .expect(200);
        logins.push((accessor, entity));
    }
    let [(accessor, ada), (_, bot)] = &logins[..] else {
        unreachable!()
    };
    for selection in [
        json!({"identity": "user:ada"}),
        json!({"identity": "user:Ada", "since_ms": 1, "outcome": "done"}),
        json!({"identity": "user:a*"}),
        json!({"identity": "user:ada", "secret": "ada"}),
        json!({"identity": format!("entity:{ada}")}),
        json!({"identity": ada}),
        json!({"identity": "ada", "secret": "ada"}),
        json!({"identity": accessor}),
        json!({"auth_mount": "people"}),
        json!({"principal": "token:*ada/*"}),
    ] {
        assert_eq!(
            reads(&cluster, selection.clone()).await.paths(),
            ["secret/ada"],
            "{selection}"
        );
    }
    assert!(
        reads(&cluster, json!({"since_ms": u64::MAX}))
            .await
            .entries
            .is_empty()
    );
    let unknown = reads(&cluster, json!({"identity": "A".repeat(24)})).await;
    assert!(unknown.entries.is_empty());
    unknown.assert_notice("check that it is correct");

    let merge = json!({"to_entity_id": ada, "from_entity_ids": [bot]});
    root.post("identity/entity/merge", merge).await.expect(204);
    root.post(&format!("identity/entity/id/{ada}"), json!({"name": "lovelace"}))
        .await
        .expect(204);
    for entity in [ada.as_str(), bot.as_str(), "lovelace"] {
        let merged = reads(&cluster, json!({"identity": format!("entity:{entity}")})).await;
        assert_eq!(merged.paths(), ["secret/ada", "secret/bot"]);
        merged.assert_notice("was merged with");
    }
    for name in ["user:ada", "user:bot", "ada"] {
        let linked = reads(&cluster, json!({ "identity": name })).await;
        assert_eq!(linked.paths(), ["secret/ada", "secret/bot"], "{name}");
    }
    let one_login = reads(&cluster, json!({"identity": "user:ada", "auth_mount": "people"})).await;
    assert_eq!(one_login.paths(), ["secret/ada"]);
}

#[tokio::test]
async fn a_stream_follows_a_mount_path_to_a_new_mount() {
    let (cluster, root) = start().await;
    mount_and_read(&root, "", "team").await;
    let selection = request(json!({"mount": "team", "actions": ["get"]})).selection;
    let from_the_start = StreamRequest {
        after: Some(0),
        ..StreamRequest::default()
    };
    let mut stream = cluster.client().follow_audit_matching(&selection, from_the_start);
    let first = next_data(&mut stream).await;
    assert_eq!(first["secret"], "prod/db");

    write_and_read(&root, "secret/data/other").await;
    root.delete("sys/mounts/team").await.expect(204);
    mount_and_read(&root, "", "team").await;
    let second = next_data(&mut stream).await;
    assert_eq!(second["secret"], "prod/db");
    assert_ne!(second["store"], first["store"]);
}
