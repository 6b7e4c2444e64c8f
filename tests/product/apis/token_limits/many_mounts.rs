//! Searches and periodic jobs do not pay a request or a read barrier for each mount.

use super::{
    partial_access::{SLACK_ROWS, column, read, write},
    start, text,
};
use conclave_testkit::{TIMEOUT, TestCluster, eventually, requests::metric, setec::send, vault::Vault};
use futures::{StreamExt, stream};
use serde_json::{Value, json};

/// More than a node checks without caching the result.
const MOUNT_COUNT: usize = 70;
/// Allows for aggregated denials.
const SLACK_ENTRIES: f64 = 10.0;
const READ_PEOPLE: &str = r#"path "identity/*" { capabilities = ["read", "list", "update"] }
    path "auth/token/accessors/" { capabilities = ["list", "sudo"] }
    path "auth/+/users/*" { capabilities = ["read", "list"] }
    path "auth/+/role/" { capabilities = ["list"] }
    path "auth/+/role/+" { capabilities = ["read"] }
    path "+/reports/users" { capabilities = ["read", "sudo"] }"#;

async fn task(caller: &Vault, route: &str, body: &Value) -> Value {
    let request = caller.request("POST", &format!("../conclave/v1/tasks/{route}"));
    let request = request.header("Content-Type", "application/json");
    send(request.body(body.to_string())).await.expect(200).json()
}

/// The response, and the number of audit entries that it took. Each mount that a task asks writes one.
async fn measure(cluster: &TestCluster, request: impl Future<Output = Value>) -> (Value, f64) {
    let sequence = async || metric(cluster, 0, "conclave_audit_sequence").await;
    let before = sequence().await;
    (request.await, sequence().await - before)
}

async fn add_user(root: &Vault, mount: &str, name: &str) {
    write(
        root,
        &format!("auth/{mount}/users/{name}"),
        json!({"password": "a-password"}),
    )
    .await;
}

#[tokio::test]
async fn unrelated_mounts_add_nothing_to_a_search_for_people_or_applications() {
    let (cluster, root) = start().await;
    let add = async |number: usize| {
        for (path, kind) in [
            ("auth/u", "userpass"),
            ("auth/a", "approle"),
            ("mounts/d", "database"),
        ] {
            write(&root, &format!("sys/{path}{number}"), json!({"type": kind})).await;
        }
        write(&root, &format!("auth/a{number}/role/r{number}x"), json!({})).await;
    };
    add(0).await;
    add_user(&root, "u0", "ada").await;
    add_user(&root, "u0", "bo").await;
    write(&root, "auth/u0/login/ada", json!({"password": "a-password"})).await;
    let accessor = text(&root.get("sys/auth/u0").await.expect(200).json()["data"]["accessor"]);
    root.write_policy("people", READ_PEOPLE).await;
    root.write_policy("table", r#"path "sys/auth" { capabilities = ["read"] }"#)
        .await;
    root.write_policy(
        "audit",
        r#"path "sys/conclave/audit" { capabilities = ["read"] }"#,
    )
    .await;
    let mut callers = vec![root.with(root.token())];
    for token in [
        json!({"policies": ["people"]}),
        json!({"policies": ["people", "audit"]}),
        json!({"policies": ["people", "table"]}),
        json!({"policies": ["people", "table"], "num_uses": 5_000}),
    ] {
        callers.push(root.create_token(token).await.0);
    }
    let search = async || {
        let mut results = Vec::new();
        for caller in &callers {
            for (route, body, name) in [
                ("people/list", json!({"search": "bo"}), "bo"),
                ("people/find", json!({"person": "bo"}), "bo"),
                ("people/find", json!({"person": "auth/u0/bo"}), "bo"),
                ("people/find", json!({"person": format!("{accessor}/bo")}), "bo"),
                ("people/show", json!({"person": "ada"}), "ada"),
                ("applications/list", json!({"search": "r0x"}), "r0x"),
                ("applications/show", json!({"application": "r0x"}), "r0x"),
            ] {
                let (response, entry_count) = measure(&cluster, task(caller, route, &body)).await;
                let items = [
                    &response["items"][0],
                    &response["person"],
                    &response["application"],
                ];
                assert!(items.iter().any(|item| item["name"] == name), "{response}");
                let mut notes = response["unknown"].as_array().cloned().unwrap_or_default();
                // The callers' own denials make it unknown until they are logged.
                notes.retain(|note| !text(note).starts_with("Last use"));
                results.push((format!("{route} {body}: {notes:?}"), entry_count));
            }
        }
        results
    };
    let baselines = search().await;
    stream::iter(1..MOUNT_COUNT).for_each_concurrent(8, add).await;
    for ((result, entry_count), (baseline, baseline_count)) in search().await.into_iter().zip(baselines) {
        assert_eq!(result, baseline);
        let limit = baseline_count + SLACK_ENTRIES;
        assert!(
            (1.0..=limit).contains(&entry_count),
            "{result}: {baseline_count} entries, then {entry_count}"
        );
    }

    // What a node has cached follows the mounts and the policies.
    let find = async || task(&callers[3], "people/find", &json!({"person": "cy"})).await;
    write(&root, "sys/auth/eu/staff", json!({"type": "userpass"})).await;
    add_user(&root, "eu/staff", "cy").await;
    add_user(&root, "u9", "cy").await;
    let page = find().await;
    assert_eq!(page["items"].as_array().map(Vec::len), Some(1), "{page}");
    assert!(page["unknown"].to_string().contains("auth/eu/staff/"), "{page}");
    let deny = r#"path "auth/u8/*" { capabilities = ["deny"] }"#;
    root.write_policy("people", &format!("{READ_PEOPLE}\n{deny}"))
        .await;
    assert!(find().await["unknown"].to_string().contains("auth/u8/"));
}

/// Mounts a CA with the role `web`.
async fn add_ca(root: &Vault, mount: &str) {
    write(root, &format!("sys/mounts/{mount}"), json!({"type": "pki"})).await;
    let ca = json!({"common_name": mount, "key_type": "ec", "ttl": "48h"});
    write(root, &format!("{mount}/root/generate/internal"), ca).await;
    let role = json!({"allow_any_name": true, "key_type": "ec", "ttl": "1h"});
    write(root, &format!("{mount}/roles/web"), role).await;
}

#[tokio::test]
async fn unrelated_mounts_add_nothing_to_an_offboarding() {
    let (cluster, root) = start().await;
    let add = async |number: usize| {
        for (path, kind) in [
            ("auth/a", "approle"),
            ("auth/j", "jwt"),
            ("mounts/p", "pki"),
            ("mounts/s", "ssh"),
        ] {
            write(&root, &format!("sys/{path}{number}"), json!({"type": kind})).await;
        }
        write(&root, &format!("auth/a{number}/role/web"), json!({})).await;
        let role = json!({"role_type": "jwt", "user_claim": "sub", "bound_subject": "ci",
            "alias_metadata": {"conclave_app": "web"}});
        write(&root, &format!("auth/j{number}/role/web"), role).await;
    };
    add(0).await;
    write(&root, "sys/auth/staff", json!({"type": "jwt"})).await;
    let role = json!({"role_type": "jwt", "user_claim": "sub", "bound_subject": "ada"});
    write(&root, "auth/staff/role/all", role).await;
    write(&root, "sys/auth/u", json!({"type": "userpass"})).await;
    root.write_policy(
        "all",
        r#"path "*" { capabilities = ["create", "read", "update", "list", "sudo"] }"#,
    )
    .await;
    // The last administrator cannot be offboarded.
    for name in ["ada", "bo"] {
        let user = json!({"password": "a-password", "policies": "all"});
        write(&root, &format!("auth/u/users/{name}"), user).await;
    }
    let login = root
        .post("auth/u/login/ada", json!({"password": "a-password"}))
        .await;
    let ada = root.with(&text(&login.expect(200).json()["auth"]["client_token"]));
    for mount in ["own", "acme", "foreign"] {
        add_ca(&root, mount).await;
    }
    write(&ada, "own/issue/web", json!({"common_name": "a.example"})).await;
    write(&root, "foreign/issue/web", json!({"common_name": "b.example"})).await;
    write(&ada, "acme/acme/new-eab", json!({})).await;
    write(&ada, "auth/a0/role/web/secret-id", json!({})).await;
    let hiding_rule = r#"path "foreign/certs" { capabilities = ["deny"] }"#;
    root.write_policy("hiding", hiding_rule).await;
    let (administrator, _) = root.create_token(json!({"policies": ["all"]})).await;
    let (restricted, _) = root.create_token(json!({"policies": ["all", "hiding"]})).await;

    let plan = async |caller: &Vault| {
        let request = json!({"person": "ada", "dry_run": true});
        let (plan, entry_count) = measure(&cluster, task(caller, "people/offboard", &request)).await;
        assert_eq!(
            Vec::from_iter(column(&plan["open_questions"], "id")),
            ["auth/staff/"]
        );
        (plan, entry_count)
    };
    let mut baselines = Vec::new();
    for (caller, expected_kinds, is_hidden) in [
        (&root, &["acme-key", "certificate", "secret-id"][..], false),
        (&administrator, &["acme-key", "certificate"], false),
        (&restricted, &["acme-key", "certificate"], true),
    ] {
        let (plan, entry_count) = plan(caller).await;
        let kinds = Vec::from_iter(column(&plan["created"], "kind"));
        assert_eq!(kinds, expected_kinds, "{plan}");
        assert_eq!(
            plan["unknown"].to_string().contains("foreign/"),
            is_hidden,
            "{plan}"
        );
        baselines.push((caller, plan, entry_count));
    }
    stream::iter(1..MOUNT_COUNT).for_each_concurrent(8, add).await;
    for (caller, baseline, baseline_count) in baselines {
        let (plan, entry_count) = plan(caller).await;
        assert_eq!(column(&plan["created"], "id"), column(&baseline["created"], "id"));
        assert!(
            entry_count <= baseline_count + SLACK_ENTRIES,
            "{baseline_count} entries, then {entry_count}"
        );
    }
}

#[tokio::test]
async fn a_search_for_holders_skips_the_mounts_without_one_for_any_policy_and_wildcard() {
    let (cluster, root) = start().await;
    let add = async |number: usize| {
        write(&root, &format!("sys/auth/a{number}"), json!({"type": "approle"})).await;
        let role = json!({"token_no_default_policy": number > 0, "policies": format!("p{number}")});
        write(&root, &format!("auth/a{number}/role/web"), role).await;
    };
    add(0).await;
    write(&root, "sys/auth/ldap", json!({"type": "ldap"})).await;
    let policy =
        r#"path "auth/+/*" { capabilities = ["read", "list"] } path "sys/auth" { capabilities = ["read"] }"#;
    root.write_policy("roles", policy).await;
    let (caller, _) = root.create_token(json!({"policies": ["roles"]})).await;
    let search = async || {
        let mut costs = Vec::new();
        for (caller, policy, mounts) in [
            (&root, "default", &["auth/a0/", "auth/ldap/"][..]),
            (&caller, "default", &["auth/a0/", "auth/ldap/"]),
            (&caller, "p0", &["auth/a0/"]),
        ] {
            let (mut data, rows) = read(
                &cluster,
                caller,
                &format!("sys/internal/ui/policy-holders/{policy}"),
            )
            .await;
            data["holders"]
                .as_array_mut()
                .expect("holders")
                .retain(|holder| holder["kind"] == "role");
            assert_eq!(Vec::from_iter(column(&data["holders"], "mount")), mounts);
            costs.push(rows);
        }
        costs
    };
    let baselines = search().await;
    stream::iter(1..MOUNT_COUNT).for_each_concurrent(8, add).await;
    for (rows, baseline) in search().await.into_iter().zip(baselines) {
        assert!(rows <= baseline + SLACK_ROWS, "{baseline} rows, then {rows}");
    }
}

#[tokio::test]
async fn pages_of_people_have_the_users_of_every_mount_once() {
    let (_cluster, root) = start().await;
    let mut expected_names = Vec::new();
    for number in 0..14 {
        let mount = format!("u{number}");
        write(&root, &format!("sys/auth/{mount}"), json!({"type": "userpass"})).await;
        for index in 0..number % 3 {
            let name = format!("n{number}-{index}");
            add_user(&root, &mount, &name).await;
            if number % 4 == 0 {
                write(
                    &root,
                    &format!("auth/{mount}/login/{name}"),
                    json!({"password": "a-password"}),
                )
                .await;
            }
            expected_names.push(name);
        }
    }
    expected_names.sort();
    for (search, limit) in [("", 1), ("", 2), ("", 100), ("-1", 1)] {
        let (mut names, mut request) = (Vec::new(), json!({"search": search, "limit": limit}));
        loop {
            let mut page = task(&root, "people/list", &request).await;
            names.extend(column(&page["items"], "name"));
            request["after"] = page["next"].take();
            if request["after"].is_null() {
                break;
            }
        }
        names.sort();
        let matches = expected_names.iter().filter(|name| name.contains(search));
        assert!(names.iter().eq(matches), "{search} {limit}: {names:?}");
    }
}

#[tokio::test]
async fn the_table_of_auth_methods_can_be_filtered() {
    let (_cluster, root) = start().await;
    for (path, kind) in [("a", "approle"), ("eu/b", "userpass"), ("c", "ldap")] {
        write(&root, &format!("sys/auth/{path}"), json!({"type": kind})).await;
    }
    let accessor = text(&root.get("sys/auth/c").await.expect(200).json()["data"]["accessor"]);
    for (query, expected) in [
        ("types=approle&types=ldap", &["a/", "c/"][..]),
        ("path=auth/eu/b/users/ada&path=auth/a/", &["a/", "eu/b/"]),
        ("path=auth/eu/&path=secret/a&accessor=none", &[]),
        (&format!("accessor={accessor}"), &["c/"]),
    ] {
        let table = root.get(&format!("sys/auth?{query}")).await.expect(200).json()["data"].take();
        assert!(
            table.as_object().expect("an object").keys().eq(expected),
            "{query}: {table}"
        );
    }
}

#[tokio::test]
async fn a_round_of_a_job_shares_read_barriers_between_mounts() {
    const LAST_ROUND: &str = r#"conclave_task_last_success_timestamp_seconds{task="database-rotation"}"#;
    let (cluster, root) = start().await;
    for number in 0..MOUNT_COUNT {
        write(
            &root,
            &format!("sys/mounts/d{number}"),
            json!({"type": "database"}),
        )
        .await;
    }
    let before = metric(&cluster, 0, "conclave_read_rounds_total").await;
    // The first may have begun earlier.
    for _ in 0..2 {
        let last_round = metric(&cluster, 0, LAST_ROUND).await;
        let has_ended = async || {
            let is_later = metric(&cluster, 0, LAST_ROUND).await > last_round;
            is_later
                .then_some(())
                .ok_or_else(|| "no round has ended".to_owned())
        };
        eventually("a round ends", TIMEOUT, has_ended).await;
    }
    let barrier_count = metric(&cluster, 0, "conclave_read_rounds_total").await - before;
    assert!(barrier_count < MOUNT_COUNT as f64, "{barrier_count}");
}
