//! Searches by a caller who may read only some people, groups or roles, and the list of aliases, read only their results.

use super::{enable_approle, keys, start, text};
use conclave_testkit::{TestCluster, requests::metric, setec::send, vault::Vault};
use futures::{StreamExt, stream};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const COUNT: usize = 300;
/// Allows for concurrent maintenance. A scan reads at least `COUNT` rows.
pub(super) const SLACK_ROWS: u64 = 100;

async fn rows_read(cluster: &TestCluster) -> u64 {
    metric(cluster, 0, "conclave_state_rows_read_total").await as u64
}

/// The response, and the fewest rows that it took in ten attempts. The first builds the indexes, and the counter includes
/// background jobs, which can overlap several.
pub(super) async fn read(cluster: &TestCluster, caller: &Vault, path: &str) -> (Value, u64) {
    let (mut data, mut rows) = (Value::Null, u64::MAX);
    for _ in 0..10 {
        let before = rows_read(cluster).await;
        data = caller.get(path).await.expect(200).json()["data"].take();
        rows = rows.min(rows_read(cluster).await - before);
    }
    (data, rows)
}

pub(super) async fn write(root: &Vault, path: &str, body: Value) {
    let response = root.post(path, body).await;
    assert!(response.status < 300, "{path}: {}", response.text());
}

pub(super) fn column(rows: &Value, field: &str) -> BTreeSet<String> {
    let rows = rows.as_array().into_iter().flatten();
    rows.map(|row| text(&row[field])).collect()
}

#[tokio::test]
async fn unknown_holders_do_not_depend_on_the_policy() {
    let (cluster, root) = start().await;
    enable_approle(&root, json!({})).await;
    write(&root, "sys/auth/ldap", json!({"type": "ldap"})).await;
    let directories = [
        "identity/entity/name",
        "identity/group/name",
        "auth/approle/role",
        "auth/ldap/groups",
    ];
    let add = async |number: usize| {
        let policies = if number == 7 { "wanted" } else { "other" };
        for directory in directories {
            write(
                &root,
                &format!("{directory}/N{number}"),
                json!({"policies": policies}),
            )
            .await;
        }
    };
    stream::iter([7, 299]).for_each(add).await;
    let holder_names = BTreeSet::from(["N7", "n7", "group:n7"].map(str::to_owned));

    let search = async || {
        let mut costs = Vec::new();
        for (name_rules, is_shown, is_complete) in [
            (&[("+", "read")][..], true, true),
            (&[("n*", "read"), ("app", "read"), ("nobody", "deny")], true, true),
            (&[("*", "read"), ("N299", "deny")], true, false),
            (&[("*", "read"), ("n7", "deny")], false, false),
            (&[("n7", "read")], true, false),
        ] {
            let rule = |path: &str, capability: &str| {
                format!("path {path:?} {{ capabilities = [{capability:?}] }}\n")
            };
            let mut policy = rule("sys/auth", "read") + &rule("auth/ldap/config", "read");
            for directory in directories {
                policy += &rule(&format!("{directory}/"), "list");
                for (name, capability) in name_rules {
                    policy += &rule(&format!("{directory}/{name}"), capability);
                }
            }
            policy += &rule("auth/token/roles/", "list");
            root.write_policy("partial", &policy).await;
            let (caller, _) = root.create_token(json!({"policies": ["partial"]})).await;
            let unknown_kinds = match is_complete {
                true => &["token"][..],
                false => &["entity", "group", "role", "token"],
            };
            let mut unknowns = Vec::new();
            for policy in ["wanted", "unused"] {
                let path = format!("sys/internal/ui/policy-holders/{policy}");
                let (data, rows) = read(&cluster, &caller, &path).await;
                let context = format!("{name_rules:?}: {rows} rows for {data}");
                let expected_names = Some(holder_names.clone()).filter(|_| is_shown && policy == "wanted");
                assert_eq!(
                    column(&data["holders"], "name"),
                    expected_names.unwrap_or_default(),
                    "{context}"
                );
                assert_eq!(
                    Vec::from_iter(column(&data["unknown"], "kind")),
                    unknown_kinds,
                    "{context}"
                );
                assert_eq!(
                    data["unknown"].as_array().map(Vec::len),
                    Some(if is_complete { 1 } else { 5 }),
                    "{context}"
                );
                costs.push(rows);
                unknowns.push(data["unknown"].clone());
            }
            assert_eq!(unknowns[0], unknowns[1]);
        }
        costs
    };
    let baselines = search().await;
    stream::iter(0..COUNT).for_each_concurrent(8, add).await;
    let costs = search().await;
    let is_flat = costs
        .iter()
        .zip(&baselines)
        .all(|(rows, baseline)| *rows <= baseline + SLACK_ROWS);
    assert!(is_flat, "{baselines:?}, then {costs:?}");
}

#[tokio::test]
async fn mappings_with_capitals_or_slashes_are_shown_or_unknown_like_others() {
    let (_cluster, root) = start().await;
    write(&root, "sys/auth/ldap", json!({"type": "ldap"})).await;
    let config = json!({"url": "ldaps://127.0.0.1:1", "case_sensitive_names": true});
    write(&root, "auth/ldap/config", config).await;
    for name in ["Ops", "ops", "admins", "ops/Night"] {
        write(
            &root,
            &format!("auth/ldap/groups/{name}"),
            json!({"policies": "wanted"}),
        )
        .await;
    }
    let policy = r#"path "auth/ldap/config" { capabilities = ["read"] }
        path "auth/ldap/+/" { capabilities = ["list"] }
        path "auth/ldap/groups/o*" { capabilities = ["read"] }"#;
    root.write_policy("partial", policy).await;
    let (caller, _) = root.create_token(json!({"policies": ["partial"]})).await;
    for is_complete in [false, true] {
        for (policy, names) in [
            ("wanted", &["group:Ops", "group:ops", "group:ops/Night"][..]),
            ("unused", &[]),
        ] {
            let response = caller
                .get(&format!("sys/internal/ui/policy-holders/{policy}"))
                .await;
            let data = response.expect(200).json()["data"].take();
            assert_eq!(Vec::from_iter(column(&data["holders"], "name")), names);
            assert_eq!(
                data["unknown"].to_string().contains("auth/ldap/"),
                !is_complete,
                "{data}"
            );
        }
        root.delete("auth/ldap/groups/admins").await.expect(204);
    }

    root.write_policy("wanted", "# No rules").await;
    let change = json!({"name": "wanted", "text": r#"path "secret/data/a" { capabilities = ["read"] }"#});
    let preview = root
        .post(
            "sys/internal/ui/access-changes",
            json!({"query": {"policy": change}}),
        )
        .await;
    let preview = preview.expect(200).text();
    assert!(
        preview.contains("group:Ops at") && preview.contains("group:ops at"),
        "{preview}"
    );
}

#[tokio::test]
async fn a_list_has_an_alias_once_while_it_moves_between_entities() {
    let (_cluster, root) = start().await;
    enable_approle(&root, json!({})).await;
    let accessor = root.get("sys/auth/approle").await.expect(200).json()["data"]["accessor"].take();
    let create =
        async |path: &str, body: Value| text(&root.post(path, body).await.expect(200).json()["data"]["id"]);
    let mut aliases = BTreeSet::new();
    for number in 0..COUNT {
        let alias = json!({"name": format!("a{number}"), "mount_accessor": accessor});
        aliases.insert(create("identity/entity-alias", alias).await);
    }
    let path = format!("identity/entity-alias/id/{}", aliases.first().expect("an alias"));
    for _ in 0..50 {
        let owner = json!({"canonical_id": create("identity/entity", json!({})).await});
        let (ids, ()) = tokio::join!(
            keys(&root, "identity/entity-alias/id"),
            write(&root, &path, owner)
        );
        assert!(ids.iter().eq(&aliases), "{} aliases", ids.len());
    }
}

#[tokio::test]
async fn unrelated_writes_do_not_cost_a_search_for_holders_rows_in_each_auth_mount() {
    const MOUNT_COUNT: usize = 20;
    let (cluster, root) = start().await;
    for number in 0..MOUNT_COUNT {
        write(&root, &format!("sys/auth/a{number}"), json!({"type": "approle"})).await;
        write(
            &root,
            &format!("auth/a{number}/role/web"),
            json!({"policies": "wanted"}),
        )
        .await;
    }
    let search = async || {
        let before = rows_read(&cluster).await;
        let response = root.get("sys/internal/ui/policy-holders/wanted").await;
        assert_eq!(response.expect(200).json()["data"]["counts"]["role"], MOUNT_COUNT);
        rows_read(&cluster).await - before
    };
    search().await;
    let put = async |number: usize| {
        root.put(&format!("s{number}"), json!({"a": "b"})).await;
    };
    stream::iter(0..COUNT).for_each_concurrent(8, put).await;
    let rows = search().await;
    assert!(rows < (MOUNT_COUNT * COUNT) as u64, "{rows}");
}

#[tokio::test]
async fn searches_for_roles_ask_only_the_auth_mounts_that_matter() {
    let (cluster, root) = start().await;
    let add = async |mount: &str, role: &str| {
        write(&root, &format!("sys/auth/{mount}"), json!({"type": "approle"})).await;
        write(
            &root,
            &format!("auth/{mount}/role/{role}"),
            json!({"policies": role}),
        )
        .await;
    };
    for (mount, role) in [("b", "api"), ("a", "api"), ("c", "db"), ("hidden", "app")] {
        add(mount, role).await;
    }
    let policy = r#"path "auth/*" { capabilities = ["read", "list"] }
        path "auth/hidden/*" { capabilities = ["deny"] }
        path "sys/auth" { capabilities = ["read"] }"#;
    root.write_policy("partial", policy).await;
    let (caller, _) = root.create_token(json!({"policies": ["partial"]})).await;
    let paths = async |caller: &Vault, query: &str| {
        let (data, rows) = read(&cluster, caller, &format!("sys/internal/ui/role-mounts?{query}")).await;
        (Vec::from_iter(column(&data["mounts"], "path")).join(" "), rows)
    };
    let search = async || {
        let mut costs = Vec::new();
        for (caller, query, expected) in [
            (&root, "limit=1", "auth/a/"),
            (&root, "limit=2&after=api+auth/a/role/api", "auth/b/ auth/hidden/"),
            (
                &caller,
                "limit=2&after=api+auth/a/role/api",
                "auth/b/ auth/c/ auth/hidden/",
            ),
            (&root, "search=AP", "auth/a/ auth/b/ auth/hidden/"),
            (&root, "search=ap&exact=true", ""),
            (&root, "search=auth/b/role/api&exact=true", "auth/b/"),
            (&caller, "search=nothing", "auth/hidden/"),
        ] {
            let (paths, rows) = paths(caller, query).await;
            assert_eq!(paths, expected, "{query}");
            costs.push(rows);
        }
        for caller in [&root, &caller] {
            let (data, rows) = read(&cluster, caller, "sys/internal/ui/policy-holders/db").await;
            assert_eq!(data["counts"]["role"], 1, "{data}");
            costs.push(rows);
        }
        costs
    };
    let baselines = search().await;
    for number in 0..40 {
        add(&format!("m{number}"), "web").await;
    }
    let costs = search().await;
    let is_flat = costs
        .iter()
        .zip(&baselines)
        .all(|(rows, baseline)| *rows <= baseline + SLACK_ROWS);
    assert!(is_flat, "{baselines:?}, then {costs:?}");

    // Without `sys/auth`, a token learns only of the mounts that its policies name.
    root.write_policy("narrow", r#"path "auth/c/*" { capabilities = ["list"] }"#)
        .await;
    let (narrow_caller, _) = root.create_token(json!({"policies": ["narrow"]})).await;
    assert_eq!(paths(&narrow_caller, "limit=9").await.0, "auth/c/");
    assert_eq!(paths(&narrow_caller, "search=api").await.0, "");
    let table = root.get("sys/auth?types=ldap,token").await.expect(200).json()["data"].take();
    assert!(
        table.as_object().expect("an object").keys().eq(["token/"]),
        "{table}"
    );

    // A deletion during a list does not end it early.
    write(&root, "sys/auth/d", json!({"type": "approle"})).await;
    for _ in 0..30 {
        write(&root, "auth/d/role/aa", json!({})).await;
        let request = root.request("POST", "../conclave/v1/tasks/applications/list");
        let request = request
            .header("Content-Type", "application/json")
            .body(r#"{"limit": 1}"#);
        let (page, _) = tokio::join!(send(request), root.delete("auth/d/role/aa"));
        let page = page.expect(200).json();
        assert!(page["next"].is_string(), "{page}");
    }

    // The index follows moved and removed mounts, and deleted roles.
    write(&root, "sys/remount", json!({"from": "auth/a", "to": "auth/z"})).await;
    assert_eq!(paths(&root, "limit=1").await.0, "auth/b/");
    root.delete("auth/b/role/api").await.expect(204);
    assert_eq!(paths(&root, "limit=1").await.0, "auth/z/");
    root.delete("sys/auth/z").await.expect(204);
    assert_eq!(paths(&root, "limit=1").await.0, "auth/hidden/");
}

#[tokio::test]
async fn pages_of_aliases_have_each_once_and_skip_the_other_entities() {
    let (cluster, root) = start().await;
    enable_approle(&root, json!({})).await;
    let accessor = root.get("sys/auth/approle").await.expect(200).json()["data"]["accessor"].take();
    let add_alias = async |number: usize| {
        let alias = json!({"name": format!("a{number}"), "mount_accessor": accessor});
        text(&root.post("identity/entity-alias", alias).await.expect(200).json()["data"]["id"])
    };
    let aliases = stream::iter(0..COUNT).map(add_alias).buffer_unordered(8);
    let expected_ids: BTreeSet<String> = aliases.collect().await;
    let list_path = "identity/entity-alias/id";
    assert_eq!(keys(&root, list_path).await, Vec::from_iter(expected_ids.clone()));
    let mut ids = Vec::<String>::new();
    for page_size in [280, 20, 0] {
        let after = ids.last().map_or("", String::as_str);
        let page = keys(&root, &format!("{list_path}?limit=280&after={after}")).await;
        assert_eq!(page.len(), page_size);
        ids.extend(page);
    }
    assert_eq!(BTreeSet::from_iter(ids.clone()), expected_ids);

    // Their entities stay.
    let kept_id = ids.pop();
    let delete = async |id: String| drop(root.delete(&format!("{list_path}/{id}")).await.expect(204));
    stream::iter(ids).for_each_concurrent(8, delete).await;
    let (data, rows) = read(&cluster, &root, &format!("{list_path}?list=true")).await;
    assert_eq!(data["keys"], json!([kept_id]));
    assert!(rows <= SLACK_ROWS, "{rows}");
}
