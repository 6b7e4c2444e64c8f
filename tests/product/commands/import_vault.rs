//! `conclave import vault`. The source is another Conclave cluster, a real Vault or OpenBao, or a mock that
//! is sealed, disconnects, expires the token or has a KV version 1 mount.

use crate::{apis::vault_reference::server::RealServer, commands::bridges::server::Port};
use conclave_testkit::{
    Identity, TestCluster,
    programs::{outcome, stdout_text},
    scaleway::{Scaleway, id},
    setec::send,
    vault::Vault,
};
use http_body_util::Full;
use hyper::{Request, Response, body::Bytes};
use jiff::Timestamp;
use serde_json::{Value, json};
use std::{
    fs,
    process::{Command, Output},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};
use tokio::task::JoinSet;

const HIDDEN: &str = "a value that nobody may see";

#[tokio::test]
async fn a_mount_is_imported_with_its_history() {
    let (old, new) = tokio::join!(
        TestCluster::builder().nodes(1).start(),
        TestCluster::builder()
            .nodes(1)
            .grant(
                "uri:mover",
                &["put", "create-version", "activate", "delete"],
                &["*"]
            )
            .start(),
    );
    let (there, here) = (Vault::root(&old), Vault::root(&new));
    for number in 1..=4 {
        there.put("app/api", json!({"user": HIDDEN, "n": number})).await;
    }
    there
        .post("secret/delete/app/api", json!({"versions": [2]}))
        .await
        .expect(204);
    there
        .post("secret/destroy/app/api", json!({"versions": [1]}))
        .await
        .expect(204);
    let body = json!({"custom_metadata": {"team": "a"}, "max_versions": 7, "cas_required": true});
    there.post("secret/metadata/app/api", body).await.expect(204);
    there.put("app/gone", json!({"a": "b"})).await;
    there.delete("secret/data/app/gone").await.expect(204);
    // More data than fits in one request.
    for _ in 0..3 {
        there.put("large", json!({"a": "x".repeat(700_000)})).await;
    }
    let raw = [HIDDEN.as_bytes(), b"\0\xff"].concat();
    old.client().put("odd/50% späce? #1", &raw).await.expect("a put");
    there
        .write_policy("ops", r#"path "secret/data/app/*" { capabilities = ["read"] }"#)
        .await;
    there
        .post(
            "sys/auth/approle",
            json!({"type": "approle", "config": {"default_lease_ttl": "20m", "max_lease_ttl": "1h"}}),
        )
        .await
        .expect(204);
    let role = json!({"token_policies": ["ops"], "token_ttl": "10m"});
    there.post("auth/approle/role/web", role).await.expect(204);

    let administrator = new.administrator();
    let import =
        async |more: &[&str]| run(&new, &administrator, &old.api(0), there.token(), Some(&old), more).await;
    let tried = import(&["--dry-run"]).await;
    assert!(tried.status.success(), "{tried:?}");
    assert!(
        stdout_text(&tried).contains("to copy: 7 (9 versions)"),
        "{tried:?}"
    );
    assert_eq!(new.client().list().await, Ok(vec![]));

    let moved = import(&["--json"]).await;
    assert!(moved.status.success(), "{moved:?}");
    assert_eq!(
        outcome(&moved, "app/api"),
        json!({"name": "app/api", "versions": [1, 2, 3, 4], "only_numbers": [2], "outcome": "copied"})
    );
    for path in [
        "data/app/api?version=3",
        "data/app/api",
        "data/large?version=1",
        "data/large",
    ] {
        let path = format!("secret/{path}");
        let [there, here] = [
            there.get(&path).await.expect(200),
            here.get(&path).await.expect(200),
        ];
        assert!(
            there.json()["data"]["data"] == here.json()["data"]["data"],
            "{path}"
        );
    }
    let value = new
        .client()
        .get("odd/50% späce? #1", None)
        .await
        .expect("a value");
    assert!(*value.value == raw);
    let metadata = here.get("secret/metadata/app/api").await.expect(200).json()["data"].clone();
    for (field, value) in [
        ("current_version", json!(4)),
        ("custom_metadata", json!({"team": "a"})),
        ("max_versions", json!(7)),
        ("cas_required", json!(true)),
    ] {
        assert_eq!(metadata[field], value, "{field}");
    }
    let destroyed = |number: &str| metadata["versions"][number]["destroyed"].clone();
    assert_eq!(
        ["1", "2", "3", "4"].map(destroyed),
        [true, true, false, false].map(Value::from)
    );
    // The deleted version is unreadable, and its number is not reused.
    here.get("secret/data/app/gone").await.expect(404);
    assert_eq!(here.put("app/gone", json!({"c": "d"})).await, 2);
    let id = "auth/approle/role/web/role-id";
    assert_eq!(
        there.get(id).await.json()["data"],
        here.get(id).await.json()["data"]
    );
    here.get("sys/policies/acl/ops").await.expect(200);
    let tuned = here.get("sys/auth/approle/tune").await.expect(200).json()["data"].clone();
    assert_eq!(
        (&tuned["default_lease_ttl"], &tuned["max_lease_ttl"]),
        (&json!(1_200), &json!(3_600))
    );

    // A caller who may only write secrets copies only secrets. Other objects, and secrets changed at the
    // destination, are left alone.
    there
        .post("secret/delete/app/api", json!({"versions": [3]}))
        .await
        .expect(204);
    there.put("large", json!({"a": "new"})).await;
    let mover = new.identity("uri:mover");
    let require = async |is_required: bool| {
        let rules = json!({"cas_required": is_required});
        // A rule comes with a warning that setec's writes are exempt.
        let status = if is_required { 200 } else { 204 };
        there.post("secret/config", rules).await.expect(status);
    };
    require(true).await;
    let again = run(&new, &mover, &old.api(0), there.token(), Some(&old), &["--json"]).await;
    require(false).await;
    let left_out = "delete_version_after were left out";
    assert!(stdout_text(&again).contains(left_out), "{again:?}");
    assert!(!stdout_text(&moved).contains(left_out), "{moved:?}");
    assert_eq!(again.status.code(), Some(5), "{again:?}");
    for (name, expected) in [
        ("app/api", "copied"),
        ("app/gone", "only here: version 2"),
        ("large", "copied"),
        ("odd/50% späce? #1", "alike"),
    ] {
        let report_line = outcome(&again, name).to_string();
        assert!(report_line.contains(expected), "{name}: {report_line}");
    }
    assert_eq!(here.fields("large").await, (json!({"a": "new"}), 4));
    // A version that was copied before its deletion can be undeleted at the destination.
    here.get("secret/data/app/api?version=3").await.expect(404);
    here.post("secret/undelete/app/api", json!({"versions": [3]}))
        .await
        .expect(204);
    here.get("secret/data/app/api?version=3").await.expect(200);

    // Destroying data at the source removes nothing at the destination, and no role gains permissions.
    there
        .post("secret/destroy/large", json!({"versions": [1, 4]}))
        .await
        .expect(204);
    let policy = |path: &str| format!(r#"path "{path}" {{ capabilities = ["read"] }}"#);
    there.write_policy("shared", &policy("secret/data/app/api")).await;
    here.write_policy("shared", &policy("secret/*")).await;
    let role = json!({"token_policies": ["ops", "shared"]});
    there.post("auth/approle/role/batch", role).await.expect(204);
    there
        .write_policy("default", &policy("secret/data/app/api"))
        .await;
    let later = import(&["--json"]).await;
    assert_eq!(later.status.code(), Some(5), "{later:?}");
    assert!(
        stdout_text(&later).contains(r#"policy \"default\" is different at the source"#),
        "{later:?}"
    );
    assert!(
        !stdout_text(&moved).contains("is different at the source"),
        "{moved:?}"
    );
    for (name, expected) in [
        ("large", "copied"),
        ("shared", "another text"),
        ("auth/approle/batch", "missing or different in this cluster"),
        ("auth/approle/web", "it may grant more here: it gains"),
        ("default", "it grants more here"),
    ] {
        let report_line = outcome(&later, name).to_string();
        assert!(report_line.contains(expected), "{name}: {report_line}");
    }
    here.get("auth/approle/role/batch").await.expect(404);
    let longer = json!({"max_lease_ttl": "2h"});
    here.post("sys/auth/approle/tune", longer).await.expect(204);
    let report_line = outcome(&import(&["--json"]).await, "auth/approle").to_string();
    assert!(report_line.contains("max_lease_ttl=3600"), "{report_line}");
    here.get("secret/data/large").await.expect(404);
    here.post("secret/undelete/large", json!({"versions": [1, 4]}))
        .await
        .expect(204);
    assert_eq!(here.fields("large").await, (json!({"a": "new"}), 4));

    let records = new.succeed(&["--json", "audit", "list", "--secret", "app/api", "--limit", "100"]);
    assert!(
        records.contains("create-version") && records.contains("uri:mover"),
        "{records}"
    );
    for output in [&tried, &moved, &again, &later] {
        assert!(!format!("{output:?}").contains(HIDDEN));
    }
    assert!(!new.logs().contains(HIDDEN) && !records.contains(HIDDEN));
}

/// The destination is another mount, in a namespace that does not exist yet.
#[tokio::test]
async fn a_namespace_is_imported_with_its_mount() {
    let (old, new) = tokio::join!(
        TestCluster::builder().nodes(1).start(),
        TestCluster::builder().nodes(1).start(),
    );
    let (there, here) = (Vault::root(&old), Vault::root(&new));
    there.post("sys/namespaces/team", json!({})).await.expect(200);
    let store = json!({"type": "kv", "options": {"version": "2"}});
    there.post("team/sys/mounts/kv", store).await.expect(204);
    there
        .post("team/kv/config", json!({"max_versions": 3}))
        .await
        .expect(204);
    there
        .post("team/kv/data/a", json!({"data": {"b": "c"}}))
        .await
        .expect(200);
    let options = ["--namespace", "team", "--mount", "kv", "--to", "apps/kv"];
    let administrator = new.administrator();
    let import = async |more: &[&str]| {
        let options = [&options[..], more].concat();
        run(
            &new,
            &administrator,
            &old.api(0),
            there.token(),
            Some(&old),
            &options,
        )
        .await
    };
    let tried = import(&["--dry-run"]).await;
    assert!(
        tried.status.success() && stdout_text(&tried).contains("namespace team"),
        "{tried:?}"
    );
    here.get("sys/namespaces/team").await.expect(404);
    let moved = import(&[]).await;
    assert!(moved.status.success(), "{moved:?}");
    let response = here.get("team/apps/kv/data/a").await.expect(200).json();
    assert_eq!(response["data"]["data"], json!({"b": "c"}));
    let config = here.get("team/apps/kv/config").await.expect(200).json();
    assert_eq!(config["data"]["max_versions"], 3);
    let again = import(&[]).await;
    assert!(
        again.status.success() && stdout_text(&again).contains("unchanged: 1"),
        "{again:?}"
    );

    // A secret removed at the source stays at the destination. The report says so whenever there may be one.
    there.delete("team/kv/metadata/a").await.expect(204);
    let without = import(&[]).await;
    for (output, is_said) in [(&tried, false), (&moved, false), (&without, true)] {
        assert_eq!(
            stdout_text(output).contains("removed or renamed at the source"),
            is_said,
            "{output:?}"
        );
    }
    here.get("team/apps/kv/data/a").await.expect(200);

    // A raised `max_versions` at the source is copied too.
    let about = async |keep: u32| {
        let body = json!({"max_versions": keep});
        there.post("team/kv/metadata/b", body).await.expect(204);
        for _ in 0..3 {
            let data = json!({"data": {"keep": keep}});
            there.post("team/kv/data/b", data).await.expect(200);
        }
    };
    for keep in [3, 6] {
        about(keep).await;
        let moved = import(&[]).await;
        assert!(moved.status.success(), "{moved:?}");
    }
    let first = here.get("team/apps/kv/data/b?version=1").await.expect(200).json();
    assert_eq!(first["data"]["data"], json!({"keep": 3}));

    // A lowered `max_versions` removes no version that still has a value at the source. The secret's next
    // write prunes them.
    let write = async |name: &str| {
        let (path, data) = (format!("team/kv/data/{name}"), json!({"data": {"a": "b"}}));
        there.post(&path, data).await.expect(200);
    };
    let keep = async |name: &str, keep: u32| {
        let (path, body) = (format!("team/kv/metadata/{name}"), json!({"max_versions": keep}));
        there.post(&path, body).await.expect(204);
    };
    let keeps_from = async |name: &str, oldest: u32| {
        let moved = import(&[]).await;
        assert!(moved.status.success(), "{moved:?}");
        for version in 1..=oldest {
            let status = if version == oldest { 200 } else { 404 };
            let path = format!("kv/data/{name}?version={version}");
            there.get(&format!("team/{path}")).await.expect(status);
            here.get(&format!("team/apps/{path}")).await.expect(status);
        }
    };
    about(9).await;
    keep("b", 4).await;
    keeps_from("b", 1).await;
    write("b").await;
    keeps_from("b", 7).await;
    // If the mount's `max_versions` is higher than the secret's, the mount's applies.
    keep("c", 1).await;
    for _ in 0..3 {
        write("c").await;
    }
    keeps_from("c", 1).await;
    write("c").await;
    keeps_from("c", 2).await;
    // The tokens that the import created are revoked.
    here.get("auth/token/accessors?list=true").await.expect(404);
}

#[tokio::test]
async fn server_failures_are_reported_and_the_import_resumes() {
    let new = TestCluster::builder().nodes(1).start().await;
    wrong_requests_change_nothing(&new).await;
    let here = Vault::root(&new);
    let bao = MockOpenBao::start(&new);
    let administrator = new.administrator();
    let import = async |more: &[&str]| {
        let more = [&["--timeout-s", "3"], more].concat();
        run(&new, &administrator, &bao.address, "s.token", None, &more).await
    };
    let ended = |output: &Output, code: i32, reason: &str| {
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        let all = format!(
            "{}{}",
            stdout_text(output),
            String::from_utf8_lossy(&output.stderr)
        );
        assert!(all.contains(reason), "{reason}: {all}");
    };

    // The source is sealed, hangs, or lacks the mount.
    bao.state().sealed = true;
    ended(&import(&[]).await, 6, "Vault is sealed");
    bao.state().sealed = false;
    bao.state().silent = true;
    ended(&import(&[]).await, 6, "unavailable");
    bao.state().silent = false;
    ended(&import(&["--mount", "pki"]).await, 5, "not a KV mount");
    ended(&import(&["--mount", "nothing"]).await, 3, "shows no mount");

    // The source is busy for a while and then disconnects midway. Copied secrets are not read again.
    bao.state().busy = 3;
    bao.state().answers_left = Some(30);
    // Low concurrency, so that some secrets are copied by then.
    ended(&import(&["--at-once", "2"]).await, 6, "unavailable");
    let begun = new.client().list().await.expect("a list").len();
    assert!((1..MockOpenBao::SECRETS).contains(&begun), "{begun}");
    bao.state().answers_left = None;
    bao.state().values_read = 0;

    // A secret and a directory that the token cannot read, and a name that is invalid in Conclave.
    bao.state().hidden = vec!["metadata/app-18", "metadata/folder/"];
    // Copy sequentially. After a run of new secrets the import prefetches values, including that of the
    // invalid name.
    let rest = import(&["--json", "--at-once", "1"]).await;
    ended(&rest, 5, "invisible");
    assert_eq!(outcome(&rest, "app-18")["outcome"], "unreadable");
    assert_eq!(outcome(&rest, "folder/")["outcome"], "unreadable");
    let listed = new.client().list().await.expect("a list").len();
    assert_eq!(listed, MockOpenBao::SECRETS - 2);
    assert!(
        bao.state().values_read <= listed - begun + 1,
        "{begun}: {}",
        bao.state().values_read
    );

    // If the token expires midway, the import stops instead of reporting the remaining secrets as unreadable.
    bao.state().hidden = vec!["metadata/app-18", "lookup-self"];
    bao.state().knows_token = 1;
    ended(&import(&[]).await, 4, "has expired or was revoked");
    bao.state().hidden = Vec::new();

    // A value that is briefly missing does not use up its version number.
    bao.state().lost = "data/app-18";
    let rest = import(&["--json"]).await;
    assert_eq!(outcome(&rest, "app-18")["outcome"], "differs");
    assert!(new.client().get("app-18", Some(1)).await.is_err());
    bao.state().lost = "";
    ended(&import(&[]).await, 5, "invisible");
    for version in [1, 2] {
        assert!(new.client().get("app-18", Some(version)).await.is_ok());
    }

    // The import fails instead of guessing the mount's configuration.
    bao.state().hidden = vec!["secret/config"];
    ended(&import(&[]).await, 5, "may not read secret/config");
    bao.state().hidden = Vec::new();

    // For a KV version 1 mount, changes at the source are copied, and changes at the destination are kept.
    let old = ["--mount", "old"];
    ended(&import(&old).await, 0, "copied: 2 (1 version)");
    let read = async || here.get("old/a").await.expect(200).json()["data"]["value"].clone();
    assert_eq!(read().await, "first");
    ended(&import(&old).await, 0, "unchanged: 1");
    bao.state().old_value = "second";
    ended(&import(&old).await, 0, "copied: 1");
    assert_eq!(read().await, "second");
    // The import does not overwrite a copy from another mount, or from the same path on another server.
    let other = ["--mount", "other", "--to", "old"];
    ended(&import(&other).await, 5, "copied from elsewhere");
    bao.state().old_value = "third";
    bao.state().old_accessor = "kv_2";
    ended(&import(&old).await, 5, "copied from elsewhere");
    bao.state().old_accessor = "kv_1";
    assert_eq!(read().await, "second");
    here.post("old/a", json!({"value": "own"})).await.expect(204);
    ended(&import(&old).await, 5, "another value here");
    assert_eq!(read().await, "own");
    here.delete("old/a").await.expect(204);
    ended(&import(&old).await, 5, "deleted here");
    here.get("old/a").await.expect(404);
}

/// Imports from an unmodified Vault or OpenBao server.
#[tokio::test]
#[ignore = "it needs a real Vault or OpenBao server: make clients, make openbao"]
async fn a_real_server_is_imported() {
    let new = TestCluster::builder().nodes(1).start().await;
    let here = Vault::root(&new);
    let there = RealServer::start().await;
    there
        .call(
            "POST",
            "sys/mounts/old",
            json!({"type": "kv", "options": {"version": "1"}}),
        )
        .await;
    there
        .call("POST", "old/folder/a", json!({"user": "a", "n": 12}))
        .await;
    for number in 1..=12 {
        let data = json!({"data": {"n": number, "text": HIDDEN}});
        there.call("POST", "secret/data/app/api", data).await;
    }
    there
        .call("POST", "secret/delete/app/api", json!({"versions": [5]}))
        .await;
    there
        .call("POST", "secret/destroy/app/api", json!({"versions": [4]}))
        .await;
    let body = json!({"custom_metadata": {"team": "a"}, "max_versions": 11, "delete_version_after": "100h"});
    there.call("POST", "secret/metadata/app/api", body).await;
    there
        .call(
            "POST",
            "secret/data/odd/50%25%20sp%C3%A4ce",
            json!({"data": {"value": "x"}}),
        )
        .await;
    there
        .call(
            "POST",
            "secret/metadata/only-said",
            json!({"custom_metadata": {"a": "b"}}),
        )
        .await;
    let policy = r#"path "secret/data/app/*" { capabilities = ["read"] }"#;
    there
        .call("POST", "sys/policies/acl/ops", json!({"policy": policy}))
        .await;
    there
        .call("POST", "sys/auth/approle", json!({"type": "approle"}))
        .await;
    let role = json!({"token_policies": ["ops"], "secret_id_ttl": "1h", "token_ttl": "10m"});
    there.call("POST", "auth/approle/role/web", role).await;
    there
        .call("POST", "sys/auth/unused", json!({"type": "approle"}))
        .await;

    // The policy in docs/reference/import.md is sufficient.
    let policy = r#"
        path "secret/*"            { capabilities = ["read", "list"] }
        path "sys/policies/acl"    { capabilities = ["list"] }
        path "sys/policies/acl/*"  { capabilities = ["read"] }
        path "auth/approle/role/*" { capabilities = ["read", "list"] }
        path "sys/mounts/auth/+/tune" { capabilities = ["read"] }
        path "identity/lookup/entity" { capabilities = ["update"] }
        path "identity/group/id/*" { capabilities = ["read"] }
    "#;
    there
        .call("POST", "sys/policies/acl/mover", json!({"policy": policy}))
        .await;
    let response = there
        .call("POST", "auth/token/create", json!({"policies": ["mover"]}))
        .await;
    let token = response["auth"]["client_token"].as_str().expect("a token");

    let administrator = new.administrator();
    let import = async |more: &[&str]| run(&new, &administrator, &there.address, token, None, more).await;
    let moved = import(&["--json"]).await;
    assert!(moved.status.success(), "{moved:?}");
    for (name, kind) in [("ops", "policy"), ("auth/approle/web", "role")] {
        let report_line = outcome(&moved, name);
        assert!(
            report_line["kind"] == kind && report_line["outcome"] == "copied",
            "{report_line}"
        );
    }
    assert_eq!(
        outcome(&moved, "app/api"),
        json!({
            "name": "app/api", "versions": (3..=12).collect::<Vec<u32>>(), "only_numbers": [5], "outcome": "copied"
        })
    );
    for path in [
        "secret/data/app/api",
        "secret/data/app/api?version=3",
        "secret/data/odd/50%25%20sp%C3%A4ce",
    ] {
        let there = there.call("GET", path, Value::Null).await;
        let here = here.get(path).await.expect(200).json();
        assert_eq!(here["data"]["data"], there["data"]["data"], "{path}");
    }
    for path in ["secret/metadata/app/api", "secret/metadata/only-said"] {
        let there = there.call("GET", path, Value::Null).await;
        let here = here.get(path).await.expect(200).json();
        for field in [
            "current_version",
            "custom_metadata",
            "max_versions",
            "delete_version_after",
            "cas_required",
        ] {
            assert_eq!(here["data"][field], there["data"][field], "{path}: {field}");
        }
    }
    let login = json!({
        "role_id": there.call("GET", "auth/approle/role/web/role-id", Value::Null).await["data"]["role_id"],
        "secret_id": here.post("auth/approle/role/web/secret-id", json!({})).await.expect(200).json()["data"]["secret_id"],
    });
    let holder = here.post("auth/approle/login", login).await.expect(200).json();
    let holder = here.with(holder["auth"]["client_token"].as_str().expect("a token"));
    holder.get("secret/data/app/api").await.expect(200);

    let again = import(&[]).await;
    assert!(again.status.success(), "{again:?}");
    assert!(stdout_text(&again).contains("copied: 0"), "{again:?}");
    for absent in [
        "another text",
        "is different at the source",
        "default-ceiling",
        "not checked against their entities",
    ] {
        assert!(!stdout_text(&again).contains(absent), "{again:?}");
    }

    // An empty AppRole mount does not fail the import, and a disabled entity is detected.
    let secret_id = there
        .call("POST", "auth/approle/role/web/secret-id", json!({}))
        .await;
    let role_id = there
        .call("GET", "auth/approle/role/web/role-id", Value::Null)
        .await;
    let login = json!({"role_id": role_id["data"]["role_id"], "secret_id": secret_id["data"]["secret_id"]});
    let entity = there.call("POST", "auth/approle/login", login).await["auth"]["entity_id"].clone();
    let entity = format!("identity/entity/id/{}", entity.as_str().expect("an ID"));
    there.call("POST", &entity, json!({"disabled": true})).await;
    let as_root = run(&new, &administrator, &there.address, "root", None, &[]).await;
    assert_eq!(as_root.status.code(), Some(5), "{as_root:?}");
    for expected in ["its entity is disabled", "auth/unused was left out", "old/ (kv)"] {
        assert!(stdout_text(&as_root).contains(expected), "{as_root:?}");
    }

    // If the token may undelete, a deleted version is copied with its value, and stays deleted on both sides.
    let notes = new.path().join("undeleted");
    let undelete = [
        "--to",
        "whole",
        "--undelete",
        notes.to_str().expect("a path in UTF-8"),
    ];
    let refused = import(&undelete).await;
    assert_eq!(refused.status.code(), Some(5), "{refused:?}");
    assert!(stdout_text(&refused).contains("may not undelete"), "{refused:?}");
    let more = r#"
        path "secret/delete/*"   { capabilities = ["update"] }
        path "secret/undelete/*" { capabilities = ["update"] }
    "#;
    let policy = json!({"policy": format!("{policy}{more}")});
    there.call("POST", "sys/policies/acl/mover", policy).await;
    for expected in ["copied: 1 (10 versions)", "copied: 0"] {
        let whole = import(&undelete).await;
        assert!(
            whole.status.success() && stdout_text(&whole).contains(expected),
            "{whole:?}"
        );
    }
    assert_eq!(fs::read_dir(&notes).expect("a directory").count(), 0);
    let metadata = there.call("GET", "secret/metadata/app/api", Value::Null).await;
    let deleted = metadata["data"]["versions"]["5"]["deletion_time"].as_str();
    let deleted: Timestamp = deleted.expect("a text").parse().expect("a time");
    assert!(deleted <= Timestamp::now(), "{metadata}");
    let fifth = "whole/data/app/api?version=5";
    here.get(fifth).await.expect(404);
    here.post("whole/undelete/app/api", json!({"versions": [5]}))
        .await
        .expect(204);
    assert_eq!(here.get(fifth).await.expect(200).json()["data"]["data"]["n"], 5);

    let old = ["--mount", "old", "--only-secrets"];
    let hidden = import(&old).await;
    assert_eq!(hidden.status.code(), Some(3), "{hidden:?}");
    let old = run(&new, &administrator, &there.address, "root", None, &old).await;
    assert!(old.status.success(), "{old:?}");
    let response = here.get("old/folder/a").await.expect(200).json();
    assert_eq!(response["data"], json!({"user": "a", "n": 12}));

    there.call("POST", "sys/seal", json!({})).await;
    let sealed = import(&["--timeout-s", "1"]).await;
    assert_eq!(sealed.status.code(), Some(6), "{sealed:?}");
    assert!(
        String::from_utf8_lossy(&sealed.stderr).contains("sealed"),
        "{sealed:?}"
    );
}

/// Sends invalid requests directly to the native import route.
async fn wrong_requests_change_nothing(cluster: &TestCluster) {
    let client = cluster.client();
    client.put("used", b"a").await.expect("a put");
    client.delete("used").await.expect("a deletion");
    let before = client.list().await;
    let url = format!("{}/conclave/v1/secrets/import", cluster.api(0));
    let http = cluster.http(Some(&cluster.administrator()));
    for (mut body, status, reason) in [
        (json!({"versions": [{"version": 0}]}), 400, "greater than 0"),
        (
            json!({"versions": [{"version": 1}, {"version": 1}]}),
            400,
            "more than once",
        ),
        (json!({"versions": [{}]}), 400, "value"),
        (json!({"versions": [{"version": 1, "value": "?"}]}), 400, "base64"),
        (
            json!({"versions": [{"version": 1, "state": "deleted", "value": "YQ=="}]}),
            400,
            "readable version",
        ),
        (json!({"versions": [], "secret": "a\n"}), 400, "control character"),
        (json!({"versions": [], "mount": "nowhere"}), 404, "no KV mount"),
        (json!({"versions": [], "mount": "sys"}), 404, "no KV mount"),
        (
            json!({"versions": [{"version": 1, "value": "YQ=="}], "secret": "used"}),
            200,
            "it was deleted here",
        ),
    ] {
        if body["secret"].is_null() {
            body["secret"] = "new".into();
        }
        let response = send(http.post(&url).body(body.to_string())).await;
        assert!(
            response.status == status && response.text().contains(reason),
            "{body}: {response:?}"
        );
    }
    assert_eq!(client.list().await, before);
}

/// A mock of the OpenBao routes that an import uses. It stops when dropped.
struct MockOpenBao {
    address: String,
    does: Arc<Mutex<MockState>>,
    _serving: JoinSet<()>,
}

/// The mock's scripted behaviour and its counters.
#[derive(Default)]
struct MockState {
    sealed: bool,
    silent: bool,
    /// How many more requests it rejects as overloaded.
    busy: usize,
    /// How many more responses it sends before it disconnects.
    answers_left: Option<usize>,
    /// Paths with these suffixes are denied.
    hidden: Vec<&'static str>,
    /// A path that is not found, as from a proxy without a backend.
    lost: &'static str,
    /// How many more times it accepts a token that is set to expire.
    knows_token: usize,
    values_read: usize,
    old_value: &'static str,
    old_accessor: &'static str,
}

impl MockOpenBao {
    const SECRETS: usize = 20;

    fn start(cluster: &TestCluster) -> Self {
        let does = Arc::new(Mutex::new(MockState {
            old_value: "first",
            old_accessor: "kv_1",
            ..MockState::default()
        }));
        let port = Port::bind();
        let address = format!("https://127.0.0.1:{}", port.number());
        let doing = does.clone();
        let serving = port.serve(cluster, move |request| {
            let response = lock(&doing).respond(&request);
            async move {
                match response {
                    Some(response) => response,
                    // Longer than any client timeout.
                    None => {
                        tokio::time::sleep(Duration::from_secs(3_600)).await;
                        None
                    }
                }
            }
        });
        Self {
            address,
            does,
            _serving: serving,
        }
    }

    fn state(&self) -> MutexGuard<'_, MockState> {
        lock(&self.does)
    }
}

fn lock(does: &Mutex<MockState>) -> MutexGuard<'_, MockState> {
    does.lock().expect("the lock is not poisoned")
}

impl MockState {
    /// Returns `None` to hang and `Some(None)` to disconnect.
    fn respond(&mut self, request: &Request<Bytes>) -> Option<Option<Response<Full<Bytes>>>> {
        let json_response = |status: u16, body: Value| {
            let response = Response::builder().status(status);
            Some(Some(
                response
                    .body(Full::new(body.to_string().into()))
                    .expect("a response"),
            ))
        };
        if self.silent {
            return None;
        }
        if self.sealed {
            return json_response(503, json!({"errors": ["Vault is sealed"]}));
        }
        if self.busy > 0 {
            self.busy -= 1;
            return json_response(429, json!({"errors": ["request path is rate limited"]}));
        }
        if let Some(left) = &mut self.answers_left {
            if *left == 0 {
                return Some(None);
            }
            *left -= 1;
        }
        let path = request.uri().path();
        if request.headers()["x-vault-token"] != "s.token" {
            return json_response(403, json!({"errors": ["permission denied"]}));
        }
        if self.hidden.iter().any(|hidden| path.ends_with(hidden)) {
            let is_known = path.ends_with("lookup-self") && self.knows_token > 0;
            self.knows_token = self.knows_token.saturating_sub(usize::from(is_known));
            if !is_known {
                return json_response(
                    403,
                    json!({"errors": ["1 error occurred:\n\t* permission denied\n\n"]}),
                );
            }
        }
        if !self.lost.is_empty() && path.ends_with(self.lost) {
            return json_response(404, json!({"errors": []}));
        }
        let data = |data: Value| json_response(200, json!({"request_id": "x", "lease_id": "", "data": data}));
        let version = |number: u32| json!({"created_time": format!("2026-01-01T00:00:0{number}.5Z"), "deletion_time": "", "destroyed": false});
        let names = || (0..Self::top_level_secret_count()).map(|number| format!("app-{number}"));
        match path {
            "/v1/auth/token/lookup-self" => data(json!({})),
            "/v1/sys/internal/ui/mounts" => data(json!({
                "auth": {"token/": {"type": "token"}},
                "secret": {
                    "old/": {"type": "kv", "options": null, "accessor": self.old_accessor},
                    "other/": {"type": "kv", "options": null},
                    "pki/": {"type": "pki", "options": null},
                    "secret/": {"type": "kv", "options": {"version": "2"}},
                },
            })),
            "/v1/secret/config" => {
                data(json!({"max_versions": 0, "cas_required": false, "delete_version_after": "0s"}))
            }
            // This mock does not paginate.
            "/v1/secret/metadata/" => {
                let odd = ["folder/".to_owned(), "in\u{200b}visible".to_owned()];
                data(json!({"keys": names().chain(odd).collect::<Vec<_>>()}))
            }
            "/v1/secret/metadata/folder/" => data(json!({"keys": ["a"]})),
            "/v1/old/" | "/v1/other/" => data(json!({"keys": ["a"]})),
            "/v1/other/a" => data(json!({"value": "another store's"})),
            "/v1/old/a" => data(json!({"value": self.old_value})),
            path if path.starts_with("/v1/secret/metadata/") => data(json!({
                "cas_required": false, "created_time": "2026-01-01T00:00:00Z", "current_version": 2, "custom_metadata": null,
                "delete_version_after": "0s", "max_versions": 0, "oldest_version": 0, "updated_time": "2026-01-01T00:00:00Z",
                "versions": {"1": version(1), "2": version(2)},
            })),
            path if path.starts_with("/v1/secret/data/") => {
                let query = request.uri().query().unwrap_or_default();
                self.values_read += usize::from(query == "version=2");
                data(json!({"data": {"of": path, "which": query}, "metadata": {}}))
            }
            _ => json_response(404, json!({"errors": []})),
        }
    }

    /// The number of top-level secrets. One more is in a directory.
    const fn top_level_secret_count() -> usize {
        MockOpenBao::SECRETS - 1
    }
}

/// Runs the import as this caller. It trusts the CA of `trusted` for the source, or by default this
/// cluster's.
pub(crate) async fn run(
    cluster: &TestCluster,
    identity: &Identity,
    address: &str,
    token: &str,
    trusted: Option<&TestCluster>,
    more: &[&str],
) -> Output {
    let file = cluster.path().join("token");
    fs::write(&file, format!("{token}\n")).expect("the token is written");
    let mut command: Command = cluster.command_as(Some(identity));
    command
        .args(["import", "vault", "--address", address, "--from-ca"])
        .arg(trusted.unwrap_or(cluster).layout().ca_certificate())
        .arg("--token-file")
        .arg(file)
        .args(more)
        .env_remove("VAULT_TOKEN")
        .env("NO_PROXY", "127.0.0.1");
    // Run asynchronously, because the mock server shares this runtime.
    let mut command = tokio::process::Command::from(command);
    command.kill_on_drop(true).output().await.expect("it runs")
}

#[tokio::test]
async fn an_import_into_a_new_mount_is_one_change() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let (root, administrator) = (Vault::root(&cluster), cluster.administrator());
    root.put("app", json!({"a": 1})).await;
    let (source, options) = (cluster.api(0), ["--to", "copy"]);
    let output = run(&cluster, &administrator, &source, root.token(), None, &options).await;
    assert!(output.status.success(), "{output:?}");
    let history = cluster
        .command_as(Some(&administrator))
        .args(["--json", "history"])
        .output();
    let history: Value = serde_json::from_slice(&history.expect("it runs").stdout).expect("JSON");
    let [import, _put] = &history["changes"].as_array().expect("changes")[..] else {
        panic!("not two changes: {history}");
    };
    let events = import["events"].to_string();
    assert!(
        events.contains("mount copy/") && events.contains("copy//app"),
        "{events}"
    );
    assert_eq!(import["author"]["name"], import["author"]["principal"]);
}

#[tokio::test]
async fn one_mount_keeps_its_ttls_and_options_and_an_approle_mount_its_token_type() {
    let cluster = || TestCluster::builder().nodes(1).start();
    let (old, new) = tokio::join!(cluster(), cluster());
    let (there, here) = (Vault::root(&old), Vault::root(&new));
    let mount = json!({"type": "kv", "options": null, "config": {"default_lease_ttl": "5m"}});
    there.post("sys/mounts/old", mount).await.expect(204);
    there
        .post("old/app", json!({"password": HIDDEN}))
        .await
        .expect(204);
    let approle = json!({"type": "approle", "config": {"token_type": "batch"}});
    assert!(there.post("sys/auth/approle", approle).await.status < 300);
    there
        .post("auth/approle/role/web", json!({"token_ttl": 60}))
        .await
        .expect(204);
    here.post("sys/mounts/existing", json!({"type": "kv"}))
        .await
        .expect(204);
    let administrator = new.administrator();
    let import =
        async |more: &[&str]| run(&new, &administrator, &old.api(0), there.token(), Some(&old), more).await;

    for (options, mount) in [
        (&["--mount", "old"][..], "old"),
        (&["--mount", "old", "--to", "existing"], "existing"),
    ] {
        assert_eq!(import(options).await.status.code(), Some(0));
        assert_eq!(
            here.get(&format!("{mount}/app")).await.expect(200).json()["lease_duration"],
            300
        );
    }
    assert!(here.get("sys/mounts").await.json()["data"]["old/"]["options"].is_null());
    assert_eq!(
        here.get("sys/auth/approle/tune").await.json()["data"]["token_type"],
        "batch"
    );
    here.post("sys/mounts/old/tune", json!({"default_lease_ttl": "1h"}))
        .await
        .expect(204);
    assert_eq!(import(&["--mount", "old"]).await.status.code(), Some(5));
}

#[tokio::test]
async fn the_import_of_one_mount_names_destroyed_versions_that_can_be_undeleted() {
    let cluster = || TestCluster::builder().nodes(1).start();
    let (old, new) = tokio::join!(cluster(), cluster());
    let (there, administrator) = (Vault::root(&old), new.administrator());
    for number in 1..=3 {
        there.put("app", json!({"number": number})).await;
    }
    // The first version never had a value in the destination.
    for (version, is_named) in [(1, false), (2, true)] {
        there
            .post("secret/destroy/app", json!({"versions": [version]}))
            .await
            .expect(204);
        let output = run(&new, &administrator, &old.api(0), there.token(), Some(&old), &[]).await;
        let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert_eq!(
            printed.contains("conclave api write --namespace=root secret/destroy/app versions=2"),
            is_named,
            "{printed}"
        );
        assert!(!printed.contains("versions=1"), "{printed}");
    }
}

#[tokio::test]
async fn a_restore_at_the_source_is_reported_and_enables_no_version_that_a_user_disabled() {
    let cluster = || TestCluster::builder().nodes(1).start();
    let (old, new) = tokio::join!(cluster(), cluster());
    let (source, destination) = (Vault::root(&old), Vault::root(&new));
    let (scaleway, administrator) = (Scaleway::full(&new).await, new.administrator());
    let import = async |more: &[&str]| {
        run(
            &new,
            &administrator,
            &old.api(0),
            source.token(),
            Some(&old),
            more,
        )
        .await
    };
    let (names, first) = (["disabled", "undeleted", "untouched"], json!({"versions": [1]}));
    let change_source = async |verb: &str| {
        for name in names {
            let path = format!("secret/{verb}/{name}");
            source.post(&path, first.clone()).await.expect(204);
        }
    };
    for name in names {
        source.put(name, json!({"a": "b"})).await;
    }
    let output = import(&[]).await;
    assert!(output.status.success(), "{output:?}");
    for name in ["disabled", "undeleted"] {
        let path = format!("secrets?project_id={}&name={name}", scaleway.project_id);
        let listing = scaleway.get(&path).await.expect(200).json();
        let path = format!("secrets/{}/versions/1/disable", id(&listing["secrets"][0]));
        scaleway.post(&path, json!({})).await.expect(200);
    }
    change_source("delete").await;
    let output = import(&[]).await;
    assert!(output.status.success(), "{output:?}");
    // This leaves the version disabled.
    destination
        .post("secret/undelete/undeleted", first.clone())
        .await
        .expect(204);

    change_source("undelete").await;
    let plan = import(&["--dry-run"]).await;
    assert!(
        stdout_text(&plan).contains("restored, as at the source: version 1"),
        "{plan:?}"
    );
    let output = import(&["--json"]).await;
    assert_eq!(output.status.code(), Some(5), "{output:?}");
    for name in ["disabled", "undeleted"] {
        assert_eq!(outcome(&output, name)["outcome"], "differs", "{name}");
        destination
            .get(&format!("secret/data/{name}?version=1"))
            .await
            .expect(404);
    }
    assert_eq!(outcome(&output, "untouched")["restored"], json!([1]));
    destination.get("secret/data/untouched").await.expect(200);
}
