//! Encryption at rest: a stolen disk reveals no value, name, caller or caller address.
//!
//! A workload uses recognizable marker strings for all of these. No marker may then occur in any data
//! directory as plaintext, base64, hex or UTF-16, nor an address in binary form. The search covers the raw
//! files, which include the Raft log's records and the audit log's segments, and the database rows as RocksDB
//! reads them, because a block boundary could split a marker.
//!
//! Three controls show that the search would find a leak:
//! - Every marker is planted in every encoding, in a file and in database rows.
//! - The workload runs with a preloaded library that leaks what the process copies.
//! - A real node runs under an API layer that does not encrypt, so the markers reach storage as a real bug
//!   would send them.

mod certificates;
mod devices;
mod secret_manager;
mod transit;

use crate::lone_node;
use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_cluster::{
    command::{
        Activation, AuditLimitAction, AuditRetention, Command, Create, NumberChoice, Operation, Outcome, Put,
        SameValue, Step,
    },
    model::{
        Action, AuditStub, Ciphertext, NameHmac, NameKey, SecretId, SecretSettings, ValueDigest, ValueId,
    },
};
use conclave_testkit::{
    TIMEOUT, TestCluster,
    disk_search::{MarkerSearch, Needle, databases, encodings_of, plant, stop_and_copy_disks},
    eventually, node_files,
    preload::compile_preload_library,
    requests,
};
use serde_json::json;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::time::Instant;

/// The markers. No part of them occurs in the product or in random bytes.
const NAME: &str = "qzx-marked-name/alpha";
const DENIED_NAME: &str = "qzx-marked-name/refused";
const MISSING_NAME: &str = "qzx-marked-name/missing";
const VALUE: &str = "qzx-marked-value-one";
const DESTROYED_VALUE: &str = "qzx-marked-value-two";
const ACTOR: &str = "uri:qzx-marked-actor://app";
const STRANGER: &str = "email:qzx-marked-stranger@example.org";
const ADDRESS: &str = "127.93.82.71";
const POLICY: &str = "qzx-marked-policy";
const RULE: &str = "qzx-marked-rule";
const HOLDER: &str = "qzx-marked-holder";
const NAMESPACE: &str = "qzx-marked-namespace";
const MOUNT: &str = "qzx-marked-mount";
const METHOD: &str = "qzx-marked-method";
const USER: &str = "qzx-marked-user";
const PASSWORD: &str = "qzx-marked-password";
const ROLE: &str = "qzx-marked-duty";
const ROLE_ID: &str = "qzx-marked-identifier";
const WRAPPED_VALUE: &str = "qzx-marked-wrapping";
const HIDDEN: &str = "qzx-marked-cubbyhole";
const MARKERS: [&str; 20] = [
    NAME,
    DENIED_NAME,
    MISSING_NAME,
    VALUE,
    DESTROYED_VALUE,
    // Principals without their type prefixes, which also occur in the product.
    "qzx-marked-actor://app",
    "qzx-marked-stranger@example.org",
    ADDRESS,
    POLICY,
    RULE,
    HOLDER,
    NAMESPACE,
    MOUNT,
    METHOD,
    USER,
    PASSWORD,
    ROLE,
    ROLE_ID,
    WRAPPED_VALUE,
    HIDDEN,
];

#[tokio::test]
async fn no_marker_is_stored_in_plaintext() {
    let (mut cluster, given_out) = run_workload_on_cluster(None).await;
    let marks: Vec<&str> = MARKERS
        .into_iter()
        .chain(secret_manager::MARKERS)
        .chain(devices::MARKERS)
        .chain(transit::MARKERS)
        .chain(certificates::MARKERS)
        .chain(given_out.iter().map(String::as_str))
        .collect();

    // Logs and metrics contain no secret names or values, and metrics contain no principals.
    let persons = [
        "qzx-marked-actor://app",
        "qzx-marked-stranger@example.org",
        ADDRESS,
        HOLDER,
        METHOD,
        USER,
        ROLE,
    ];
    let log_marks = marks.iter().filter(|mark| !persons.contains(mark));
    let log_search = MarkerSearch::for_markers(&log_marks.copied().collect::<Vec<_>>());
    // The project ID is exempt: it is in the node's configuration and in metric labels.
    let shown_by_none = marks.iter().filter(|mark| **mark != secret_manager::PROJECT);
    let shown_by_none = MarkerSearch::for_markers(&shown_by_none.copied().collect::<Vec<_>>());
    for node in 0..cluster.len() {
        for line in requests::log(&cluster, node).lines() {
            assert_eq!(
                log_search.search_bytes(line.as_bytes()),
                BTreeSet::new(),
                "{line}"
            );
        }
        let metrics = requests::metrics(&cluster, node).await;
        assert_eq!(shown_by_none.search_bytes(metrics.as_bytes()), BTreeSet::new());
    }

    let scratch = tempfile::tempdir().expect("a temporary directory");
    let search = MarkerSearch::for_markers(&marks);
    for (node, copied) in stop_and_copy_disks(&mut cluster, scratch.path())
        .await
        .iter()
        .enumerate()
    {
        let search_result = search.search_directory(copied);
        assert_eq!(search_result.marks, BTreeMap::new(), "node {node} leaks");
        assert!(
            search_result.files > 8 && search_result.bytes > 512 << 10,
            "{} files of {} bytes",
            search_result.files,
            search_result.bytes
        );
        assert!(has_audit_segment(copied), "node {node} has no audit segment file");
        // A control: the search finds the node's own address, which is stored in plaintext.
        let own = format!("127.0.0.1:{}", cluster.node(node).ports.cluster);
        let control = MarkerSearch::for_markers(&[&own]).search_directory(copied);
        let locations: Vec<&String> = control.marks.keys().collect();
        for database in [LOG, STATE] {
            assert!(
                locations.iter().any(|place| location_matches(place, database)),
                "no record of the {database:?} in {locations:?}"
            );
        }
    }

    // A control: markers planted in a file and in database rows are found in every encoding.
    let planted = scratch.path().join("copy-1");
    let encodings: Vec<Needle> = marks.iter().flat_map(|mark| encodings_of(mark)).collect();
    let file = planted.join("planted");
    for needle in &encodings {
        fs::write(&file, [&b"before"[..], &needle.bytes, b"after"].concat()).expect("a file");
        let file_marks = search.search_bytes(&fs::read(&file).expect("a file"));
        assert!(file_marks.contains(&needle.what), "{} in a file", needle.what);
    }
    fs::remove_file(&file).expect("the planted file");
    for database in databases(&planted) {
        plant(&database, &encodings);
        let hits = search.search_directory(&database).marks;
        let in_records: BTreeSet<&String> = hits
            .iter()
            .filter(|(place, _)| place.starts_with("record of"))
            .flat_map(|(_, marks)| marks)
            .collect();
        let missed: Vec<&String> = encodings
            .iter()
            .map(|needle| &needle.what)
            .filter(|what| !in_records.contains(what))
            .collect();
        assert!(missed.is_empty(), "{}: {missed:?}", database.display());
    }
}

mod slow {
    use super::*;

    /// A control: with a leak injected, the same workload and search find it.
    #[tokio::test]
    async fn the_search_finds_an_injected_leak() {
        let (mut cluster, _) = run_workload_on_cluster(Some(compile_preload_library("leak"))).await;
        let scratch = tempfile::tempdir().expect("a temporary directory");
        let search = MarkerSearch::for_markers(&MARKERS);
        let copies = stop_and_copy_disks(&mut cluster, scratch.path()).await;
        // The workload's requests went to these two nodes.
        for copied in &copies[..2] {
            let marks = search.search_directory(copied).marks;
            let leaked = marks.get(&format!("file {LEAK}"));
            let leaked = leaked.unwrap_or_else(|| panic!("only {marks:#?}"));
            for mark in [NAME, "qzx-marked-actor://app", ADDRESS] {
                assert!(leaked.contains(&format!("{mark} in clear")), "{mark}: {leaked:?}");
            }
        }
    }
}

#[tokio::test]
async fn the_search_finds_data_that_was_not_encrypted() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let cluster = lone_node::start(folder.path()).await;
    let leaked = |mark: &str| Ciphertext {
        key_term: 1,
        value_id: ValueId([7; 16]),
        nonce: [7; 24],
        ciphertext: mark.as_bytes().to_vec().into(),
    };
    let token = |byte| NameHmac([byte; 16]);
    let put = Put {
        place: NameKey {
            namespace: token(1),
            store: token(2),
            name: token(3),
        },
        secret: SecretId([4; 16]),
        create: Some(Create {
            name: leaked(NAME),
            metadata: None,
            settings: SecretSettings::default(),
        }),
        number: NumberChoice::Next,
        activation: Activation::WhenNoneActive,
        same_value: SameValue::Store,
        check_and_set: None,
        value: leaked(&STANDARD.encode(VALUE)),
        digest: ValueDigest { key: 1, mac: [5; 32] },
        metadata: None,
        lifetime_ms: None,
        disclosures: None,
        on_end: None,
    };
    let audit = AuditStub {
        action: Action::Put,
        identities: None,
        history: None,
        principal: token(6),
        commitment: [8; 32],
        sealed: leaked(&format!(
            "{{\"principal\":\"{ACTOR}\",\"remote\":\"{ADDRESS}:4711\"}}"
        )),
    };
    let command = Command {
        guards: Vec::new(),
        steps: vec![Step {
            preconditions: Vec::new(),
            operation: Operation::Put(put),
            audit: Some(audit.clone()),
        }],
    };
    let deadline = Instant::now() + TIMEOUT;
    let small_segments = Command {
        guards: Vec::new(),
        steps: vec![Step {
            preconditions: Vec::new(),
            operation: Operation::SetAuditRetention(AuditRetention {
                limit_bytes: 256 << 10,
                at_limit: AuditLimitAction::PruneOldest,
            }),
            audit: Some(AuditStub {
                action: Action::Operate,
                sealed: leaked("nothing"),
                ..audit
            }),
        }],
    };
    let propose = async |command: &Command| {
        let response = cluster
            .propose(command.clone(), deadline)
            .await
            .expect("a response");
        assert!(
            matches!(response.outcome, Outcome::Done(_)),
            "{:?}",
            response.outcome
        );
        assert!(cluster.wait_applied(response.index, deadline).await);
    };
    propose(&small_segments).await;
    while !has_audit_segment(&folder.path().join("data")) {
        propose(&command).await;
    }
    cluster.shutdown(Duration::from_secs(5)).await;
    drop(cluster);

    let scratch = tempfile::tempdir().expect("a temporary directory");
    let copied = scratch.path().join("copy");
    node_files::copy(&folder.path().join("data"), &copied);
    let hits = MarkerSearch::for_markers(&MARKERS)
        .search_directory(&copied)
        .marks;
    let marks_in = |location| -> BTreeSet<&str> {
        let matching = hits.iter().filter(|(place, _)| location_matches(place, location));
        matching
            .flat_map(|(_, marks)| marks.iter().map(String::as_str))
            .collect()
    };
    assert!(
        marks_in(AUDIT_SEGMENT).contains("qzx-marked-actor://app in clear"),
        "{hits:#?}"
    );
    for database in [LOG, STATE] {
        let marks = marks_in(database);
        for expected in [
            format!("{NAME} in clear"),
            format!("{ADDRESS} in clear"),
            "qzx-marked-actor://app in clear".to_owned(),
        ] {
            assert!(
                marks.contains(expected.as_str()),
                "{expected} in {database:?}: {hits:#?}"
            );
        }
        let in_base64 = |mark: &&&str| mark.starts_with(VALUE) && mark.contains("base64");
        assert!(
            marks.iter().any(|mark| in_base64(&mark)),
            "{database:?}: {hits:#?}"
        );
    }
}

/// The prefix and a substring of the locations that the search reports for the Raft log, the database and
/// the audit log's segment files.
const LOG: [&str; 2] = ["file log/", ".segment"];
const STATE: [&str; 2] = ["record of", "state"];
const AUDIT_SEGMENT: [&str; 2] = ["file state/", ".segment"];

fn has_audit_segment(data_dir: &Path) -> bool {
    let state = data_dir.join("state");
    let generation = fs::read_to_string(state.join("current")).expect("the pointer");
    let mut files = fs::read_dir(state.join(generation.trim())).expect("the state");
    files.any(|file| file.expect("an entry").path().extension() == Some("segment".as_ref()))
}

fn location_matches(place: &str, [begins, names]: [&str; 2]) -> bool {
    place.starts_with(begins) && place.contains(names)
}

/// The file that the injected leak writes in a data directory.
const LEAK: &str = "leaked";

/// Runs the workload on three nodes, with the `leaking` library preloaded if given. Also returns the
/// credentials and serial numbers that were issued.
async fn run_workload_on_cluster(leaking: Option<PathBuf>) -> (TestCluster, Vec<String>) {
    let mut cluster = TestCluster::builder()
        .nodes(3)
        .production()
        // So that snapshots are taken and the log is purged.
        .setting("cluster.snapshot_log_bytes", "262144")
        .setting("cluster.snapshot_keep_log_bytes", "262144")
        // So that audit segments are written after 16 KiB. The workload does not reach this limit.
        .setting("audit.limit_bytes", "262144")
        .setting("scaleway.default_project", secret_manager::PROJECT)
        .grant(
            ACTOR,
            &["get", "info", "put", "create-version", "activate", "delete"],
            &["qzx-marked-name/*"],
        )
        .start_only(&[])
        .launch();
    for node in 0..cluster.len() {
        if let Some(library) = &leaking {
            let leak = cluster.node(node).data_dir.join(LEAK);
            cluster.set_environment(node, "LD_PRELOAD", library);
            cluster.set_environment(node, "CONCLAVE_TEST_LEAK", leak);
        }
        cluster.spawn(node);
    }
    cluster.wait_until_serving().await;
    // This requires every node to have reported the current state machine version.
    let root = cluster.succeed(&["vault", "root-token"]);
    // One node misses most of the workload and has to catch up.
    cluster.kill(2).await;
    let mut given_out = workload(&cluster, root.trim()).await;
    given_out.push(root.trim().to_owned());
    cluster.restart(2).await;
    eventually("a snapshot was taken", TIMEOUT, async || {
        match cluster.status(0).await.and_then(|status| status.snapshot_index) {
            Some(_) => Ok(()),
            None => Err("none".to_owned()),
        }
    })
    .await;
    cluster.wait_until_converged().await;
    (cluster, given_out)
}

/// Runs every operation on marked secrets, including ones that fail. Returns the credentials that were
/// issued.
async fn workload(cluster: &TestCluster, root: &str) -> Vec<String> {
    let address = ADDRESS.parse().expect("an address of loopback");
    let actor = requests::http_from(cluster, &cluster.identity(ACTOR), address);
    let stranger = requests::http_from(cluster, &cluster.identity(STRANGER), address);
    let value = |text: &str| STANDARD.encode(text);
    let calls = [
        ("put", json!({"Name": NAME, "Value": value(VALUE)}), 200),
        ("put", json!({"Name": NAME, "Value": value(DESTROYED_VALUE)}), 200),
        (
            "create-version",
            json!({"Name": NAME, "Version": 9, "Value": value(VALUE)}),
            200,
        ),
        ("get", json!({"Name": NAME}), 200),
        ("get", json!({"Name": NAME, "Version": 2}), 200),
        (
            "get",
            json!({"Name": NAME, "Version": 9, "UpdateIfChanged": true}),
            304,
        ),
        ("info", json!({"Name": NAME}), 200),
        ("list", json!({}), 200),
        ("activate", json!({"Name": NAME, "Version": 1}), 200),
        ("delete-version", json!({"Name": NAME, "Version": 2}), 200),
        ("get", json!({"Name": MISSING_NAME}), 404),
        ("put", json!({"Name": "elsewhere", "Value": value(VALUE)}), 403),
    ];
    for (method, body, expected) in calls {
        let node = usize::from(method.len() % 2 == 0);
        let (status, text) =
            requests::status_and_body(requests::setec(&actor, cluster, node, method, body).await).await;
        assert_eq!(status.as_u16(), expected, "{method}: {text}");
    }
    for (method, body) in [
        ("get", json!({"Name": DENIED_NAME})),
        ("put", json!({"Name": DENIED_NAME, "Value": value(VALUE)})),
    ] {
        let (status, _) =
            requests::status_and_body(requests::setec(&stranger, cluster, 0, method, body).await).await;
        assert_eq!(status.as_u16(), 403);
    }
    let mut given_out = vault_workload(cluster, &actor, root).await;
    given_out.extend(secret_manager::workload(cluster, &actor).await);
    given_out.extend(devices::workload(cluster).await);
    transit::workload(cluster, root).await;
    given_out.extend(certificates::workload(cluster, root).await);
    // Write enough to flush files and purge the log. One value spans several blocks.
    for round in 0..40 {
        let text = VALUE.repeat(if round == 0 { 20_000 } else { 1_000 }) + &round.to_string();
        let body = json!({"Name": format!("{NAME}/{round}"), "Value": value(&text)});
        let (status, text) =
            requests::status_and_body(requests::setec(&actor, cluster, 0, "put", body).await).await;
        assert_eq!(status.as_u16(), 200, "{text}");
    }
    let (status, _) = requests::status_and_body(
        requests::setec(&actor, cluster, 1, "delete", json!({"Name": format!("{NAME}/1")})).await,
    )
    .await;
    assert_eq!(status.as_u16(), 200);
    // A control: the markers did reach the cluster, because the audit log shows them all.
    let records = requests::audit(cluster).await;
    let seen = |secret: &str, principal: &str| {
        records.iter().any(|record| {
            record.secret.as_deref() == Some(secret)
                && record.principal.as_deref() == Some(principal)
                && record
                    .remote
                    .as_deref()
                    .is_some_and(|remote| remote.starts_with(ADDRESS))
        })
    };
    assert!(seen(NAME, ACTOR) && seen(MISSING_NAME, ACTOR), "{records:#?}");
    assert!(seen(DENIED_NAME, STRANGER), "{records:#?}");
    given_out
}

/// The Vault part of the workload: namespaces, mounts, policies, users, roles, logins and response wrapping.
/// Returns the credentials that were issued.
async fn vault_workload(cluster: &TestCluster, http: &reqwest::Client, root: &str) -> Vec<String> {
    let ask = async |token: &str, path: &str, wrap_for: &str, body: serde_json::Value| {
        let request = http.post(format!("{}/v1/{path}", cluster.api(0)));
        let request = request
            .header("x-vault-token", token)
            .header("x-vault-wrap-ttl", wrap_for);
        let (status, text) = requests::status_and_body(request.body(body.to_string()).send().await).await;
        assert!(status.is_success(), "{path}: {text}");
        serde_json::from_str::<serde_json::Value>(&text).unwrap_or_default()
    };
    let post = async |token: &str, path: &str, body| ask(token, path, "", body).await;
    let text = |response: &serde_json::Value, part: &str, field: &str| {
        let text = response[part][field].as_str();
        text.unwrap_or_else(|| panic!("no {field}: {response}"))
            .to_owned()
    };

    let rule = format!(
        "path \"secret/data/{RULE}\" {{ capabilities = [\"create\", \"update\"] }}
         path \"cubbyhole/*\" {{ capabilities = [\"create\", \"update\"] }}"
    );
    let within = format!("{NAMESPACE}/{MOUNT}/{NAME}");
    let user = json!({"password": PASSWORD, "token_policies": [POLICY]});
    for (path, body) in [
        (format!("sys/policies/acl/{POLICY}"), json!({ "policy": rule })),
        (
            format!("sys/namespaces/{NAMESPACE}"),
            json!({"custom_metadata": {HOLDER: MOUNT}}),
        ),
        (
            format!("{NAMESPACE}/sys/mounts/{MOUNT}"),
            json!({"type": "kv", "description": MOUNT}),
        ),
        (within, json!({ HIDDEN: VALUE })),
        (
            format!("sys/auth/{METHOD}"),
            json!({"type": "userpass", "description": METHOD}),
        ),
        (format!("auth/{METHOD}/users/{USER}"), user),
        ("sys/auth/approle".to_owned(), json!({"type": "approle"})),
        (
            format!("auth/approle/role/{ROLE}"),
            json!({"token_policies": [POLICY]}),
        ),
        (
            format!("auth/approle/role/{ROLE}/role-id"),
            json!({ "role_id": ROLE_ID }),
        ),
    ] {
        post(root, &path, body).await;
    }

    let body = json!({"policies": [POLICY], "display_name": HOLDER, "meta": {HOLDER: POLICY}});
    let child_token = text(
        &post(root, "auth/token/create", body).await,
        "auth",
        "client_token",
    );
    post(
        &child_token,
        &format!("secret/data/{RULE}"),
        json!({"data": {"a": VALUE}}),
    )
    .await;
    post(
        &child_token,
        &format!("cubbyhole/{HIDDEN}"),
        json!({ HIDDEN: VALUE }),
    )
    .await;
    let by_password = post(
        "",
        &format!("auth/{METHOD}/login/{USER}"),
        json!({"password": PASSWORD}),
    )
    .await;
    let secret_id = post(root, &format!("auth/approle/role/{ROLE}/secret-id"), json!({})).await;
    let secret_id = text(&secret_id, "data", "secret_id");
    let proof = json!({"role_id": ROLE_ID, "secret_id": secret_id});
    let by_role = post("", "auth/approle/login", proof).await;
    let waiting = ask(root, "sys/wrapping/wrap", "1h", json!({ WRAPPED_VALUE: VALUE })).await;
    let wrap_response = ask(root, "sys/wrapping/wrap", "1h", json!({ WRAPPED_VALUE: VALUE })).await;
    let wrapping_token = text(&wrap_response, "wrap_info", "token");
    let unwrapped = post(root, "sys/wrapping/unwrap", json!({ "token": wrapping_token })).await;
    assert_eq!(unwrapped["data"][WRAPPED_VALUE], VALUE);
    vec![
        child_token,
        text(&by_password, "auth", "client_token"),
        secret_id,
        text(&by_role, "auth", "client_token"),
        text(&waiting, "wrap_info", "token"),
        wrapping_token,
    ]
}
