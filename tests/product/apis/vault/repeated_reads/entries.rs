//! Which reads share an audit entry, and that the counts add up.

use super::{
    Entry::{self, Count, Opening, Single},
    LONG_WINDOW_S, POLICY, change, create_mount, entries_of, open_window, read_entries, reads_in_windows,
    set_window,
};
use crate::apis::crud::caller::Crud;
use conclave_client::store::{Location, SecretSelector};
use conclave_proto::messages::AuditEntry;
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually,
    requests::http_from,
    scaleway::{Scaleway, id},
    setec::{Setec, send},
    vault::Vault,
};
use futures::future::join_all;
use serde_json::{Value, json};

const VALUE: &[u8] = br#"{"a":"b"}"#;
/// Each API reads the secret with its name.
const SECRETS: [&str; 9] = [
    "setec",
    "native",
    "batch-1",
    "batch-2",
    "kv-1",
    "kv-2",
    "crud",
    "scaleway-id",
    "scaleway-path",
];

#[tokio::test]
async fn each_api_logs_every_read_by_default_and_a_count_with_the_option() {
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    change(&root, "sys/mounts/v1", json!({"type": "kv"})).await;
    change(&root, "v1/kv-1", json!({"a": "b"})).await;
    let scaleway = Scaleway::full(&cluster).await;
    let secret = scaleway.create("scaleway-id", json!({})).await;
    scaleway.add(id(&secret), VALUE).await;
    for name in SECRETS
        .into_iter()
        .filter(|name| !matches!(*name, "kv-1" | "scaleway-id"))
    {
        cluster.client().put(name, VALUE).await.expect("a put");
    }

    for _ in 0..2 {
        read_through_each_api(&cluster, &scaleway, id(&secret)).await;
    }
    for mount in ["secret", "v1"] {
        set_window(&root, mount, LONG_WINDOW_S).await;
    }
    // Each round has new connections, so the window does not depend on the port.
    for _ in 0..4 {
        read_through_each_api(&cluster, &scaleway, id(&secret)).await;
    }
    for name in SECRETS {
        assert_eq!(
            entries_of(&cluster, name).await,
            [Single, Single, Opening],
            "{name}"
        );
    }

    cluster.stop(0).await;
    cluster.restart(0).await;
    // No window outlives its process.
    read_through_each_api(&cluster, &scaleway, id(&secret)).await;
    for name in SECRETS {
        let entries = read_entries(&cluster, name).await;
        let kinds: Vec<Entry> = entries.iter().map(Entry::of).collect();
        assert_eq!(kinds, [Single, Single, Opening, Count(3), Opening], "{name}");
        for entry in &entries {
            assert_eq!(
                (&entry.principal, &entry.api, &entry.store, entry.version),
                (&entries[0].principal, &entries[0].api, &entries[0].store, Some(1))
            );
        }
    }
}

async fn read_through_each_api(cluster: &TestCluster, scaleway: &Scaleway, secret_id: &str) {
    let fields = json!({"a": "b"});
    let response = Setec::administrator(cluster)
        .json("get", json!({"Name": "setec"}))
        .await;
    assert_eq!(response.expect(200).value(), (VALUE.to_vec(), 1));

    let store = cluster.client().store(&Location::default());
    assert_eq!(store.get("native", None).await.expect("a value").bytes(), VALUE);
    let batch = ["batch-1", "batch-2"].map(|name| SecretSelector::new(name, None));
    let values = store.get_many(&batch).await.expect("two values");
    let values: Vec<_> = values
        .iter()
        .map(|value| (value.name.as_str(), value.bytes()))
        .collect();
    assert_eq!(values, [("batch-1", VALUE), ("batch-2", VALUE)]);

    let root = Vault::root(cluster);
    assert_eq!(root.get("v1/kv-1").await.expect(200).json()["data"], fields);
    assert_eq!(root.fields("kv-2").await, (fields.clone(), 1));

    let response = Crud::anonymous(cluster).read("openbao://secret/crud").await;
    assert_eq!(response.expect(200).json()["value"], fields);

    assert_eq!(scaleway.data(secret_id, "latest").await, VALUE);
    let path = "secrets-by-path/versions/1/access?secret_path=/&secret_name=scaleway-path";
    assert_eq!(scaleway.get(path).await.expect(200).json()["revision"], 1);
}

#[tokio::test]
async fn each_token_address_version_and_namespace_has_its_own_entries() {
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    set_window(&root, "secret", LONG_WINDOW_S).await;
    root.write_policy("app", POLICY).await;
    for name in ["tokens", "addresses", "versions", "versions", "concurrent"] {
        root.put(name, json!({"a": "b"})).await;
    }

    let mut accessors = Vec::new();
    for read_count in [2, 3] {
        let (app, accessor) = root.create_token(json!({"policies": ["app"]})).await;
        for _ in 0..read_count {
            app.fields("tokens").await;
        }
        // The count is logged although the token is gone.
        change(&root, "auth/token/revoke", json!({"token": app.token()})).await;
        accessors.push(accessor);
    }
    for (address, read_count) in [("127.0.0.2", 2), ("127.0.0.3", 3)] {
        let http = http_from(
            &cluster,
            &cluster.administrator(),
            address.parse().expect("an address"),
        );
        let setec = Setec::with(http, &cluster);
        for _ in 0..read_count {
            setec.json("get", json!({"Name": "addresses"})).await.expect(200);
        }
    }
    for version in [1, 2, 1, 2, 2] {
        let response = root.get(&format!("secret/data/versions?version={version}")).await;
        assert_eq!(
            response.expect(200).json()["data"]["metadata"]["version"],
            version
        );
    }
    // So is the count of a secret that is gone.
    root.delete("secret/metadata/versions").await.expect(204);
    join_all((0..50).map(|_| root.fields("concurrent"))).await;

    // One token reads the same path in three namespaces, of which the last does not have the option.
    let namespaces = [
        ("one", LONG_WINDOW_S, 2),
        ("two", LONG_WINDOW_S, 3),
        ("three", 0, 2),
    ];
    for (namespace, window_s, read_count) in namespaces {
        change(&root, &format!("sys/namespaces/{namespace}"), json!({})).await;
        let mount = json!({"type": "kv", "config": {"repeated_read_window": window_s}});
        change(&root, &format!("{namespace}/sys/mounts/kv"), mount).await;
        change(
            &root,
            &format!("{namespace}/kv/namespaces"),
            json!({"in": namespace}),
        )
        .await;
        for _ in 0..read_count {
            let request = root
                .request("GET", "kv/namespaces")
                .header("X-Vault-Namespace", namespace);
            assert_eq!(send(request).await.expect(200).json()["data"]["in"], namespace);
        }
    }

    cluster.stop(0).await;
    cluster.restart(0).await;
    let expected = [[Opening, Count(1)], [Opening, Count(2)]];
    let audit = read_entries(&cluster, "tokens").await;
    let groups = group_by(&audit, |entry| entry.principal.clone());
    assert!(
        groups
            .iter()
            .zip(&accessors)
            .all(|((principal, _), accessor)| principal.ends_with(accessor))
    );
    assert_eq!(without_keys(groups), expected);
    let audit = read_entries(&cluster, "addresses").await;
    let groups = group_by(&audit, |entry| {
        Some(entry.remote.as_ref()?.split(':').next()?.to_owned())
    });
    assert_eq!([&groups[0].0, &groups[1].0], ["127.0.0.2", "127.0.0.3"]);
    assert_eq!(without_keys(groups), expected);
    let audit = read_entries(&cluster, "versions").await;
    let groups = group_by(&audit, |entry| entry.version.map(|version| version.to_string()));
    assert_eq!(without_keys(groups), expected);
    let audit = read_entries(&cluster, "namespaces").await;
    let groups = without_keys(group_by(&audit, |entry| entry.store.clone()));
    assert_eq!(groups, [expected[0], expected[1], [Single, Single]]);
    let audit = read_entries(&cluster, "concurrent").await;
    assert_eq!(audit.iter().map(|entry| entry.attempts).sum::<u32>(), 50);
}

/// Groups entries by a field that each must have, in the order of each group's first entry.
fn group_by(
    audit: &[AuditEntry],
    field: impl Fn(&AuditEntry) -> Option<String>,
) -> Vec<(String, Vec<Entry>)> {
    let mut groups: Vec<(String, Vec<Entry>)> = Vec::new();
    for entry in audit {
        let key = field(entry).unwrap_or_else(|| panic!("a field is missing: {entry:?}"));
        match groups.iter_mut().find(|(other, _)| *other == key) {
            Some((_, entries)) => entries.push(Entry::of(entry)),
            None => groups.push((key, vec![Entry::of(entry)])),
        }
    }
    groups
}

fn without_keys(groups: Vec<(String, Vec<Entry>)>) -> Vec<Vec<Entry>> {
    groups.into_iter().map(|(_, entries)| entries).collect()
}

#[tokio::test]
async fn limits_on_reads_and_uses_apply_to_every_read() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    set_window(&root, "secret", LONG_WINDOW_S).await;
    root.write_policy("app", POLICY).await;

    root.put("limited-token", json!({"a": "b"})).await;
    let (limited, _) = root
        .create_token(json!({"policies": ["app"], "num_uses": 3}))
        .await;
    for status in [200, 200, 200, 403] {
        limited.get("secret/data/limited-token").await.expect(status);
    }
    assert_eq!(entries_of(&cluster, "limited-token").await, [Single; 3]);

    let scaleway = Scaleway::full(&cluster).await;
    let once = json!({"expires_once_accessed": true, "action": "disable"});
    let secret = scaleway.create("once", json!({"ephemeral_policy": once})).await;
    scaleway.add(id(&secret), VALUE).await;
    let responses = join_all((0..10).map(|_| root.get("secret/data/once"))).await;
    let mut statuses: Vec<u16> = responses.iter().map(|response| response.status).collect();
    statuses.sort_unstable();
    assert_eq!(statuses, [&[200][..], &[404; 9]].concat());
    assert_eq!(reads_in_windows(&cluster, 0).await, 0.0);
    assert!(!entries_of(&cluster, "once").await.contains(&Opening));

    // A limit also applies to a version whose window is open.
    let secret = scaleway.create("later", json!({})).await;
    scaleway.add(id(&secret), VALUE).await;
    open_window(&cluster, 0, async || root.get("secret/data/later").await).await;
    let path = format!("secrets/{}/versions/1", id(&secret));
    scaleway
        .patch(&path, json!({"ephemeral_properties": once}))
        .await
        .expect(200);
    root.get("secret/data/later").await.expect(200);
    root.get("secret/data/later").await.expect(404);
    assert_eq!(reads_in_windows(&cluster, 0).await, 1.0);
}

#[tokio::test]
async fn windows_versions_and_tokens_expire() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    root.write_policy("app", POLICY).await;
    create_mount(&root, "long").await;
    change(
        &root,
        "long/metadata/brief",
        json!({"delete_version_after": "6s"}),
    )
    .await;
    set_window(&root, "secret", 6).await;
    root.put("steady", json!({"a": "b"})).await;

    let (app, _) = root.create_token(json!({"policies": ["app"], "ttl": "6s"})).await;
    open_window(&cluster, 0, async || app.get("long/data/app").await).await;
    change(&root, "long/data/brief", json!({"data": {"a": "b"}})).await;
    open_window(&cluster, 0, async || root.get("long/data/brief").await).await;
    open_window(&cluster, 0, async || root.get("secret/data/steady").await).await;

    // The count needs no further request. Its window opened last, so the token and the version have expired by then.
    eventually("the count is logged", TIMEOUT, async || {
        match entries_of(&cluster, "steady").await[..] {
            [Opening, Count(1)] => Ok(()),
            ref entries => Err(format!("{entries:?}")),
        }
    })
    .await;
    app.get("long/data/app").await.expect(403);
    let response = root.get("long/data/brief").await.expect(404);
    assert_eq!(response.json()["data"]["data"], Value::Null);
    root.fields("steady").await;
    assert_eq!(entries_of(&cluster, "steady").await, [Opening, Count(1), Opening]);
}

#[tokio::test]
async fn a_sealed_node_serves_no_read_and_keeps_its_counts() {
    let mut cluster = TestCluster::builder().nodes(1).with_shamir_seal().launch();
    let keys = cluster.unseal().await;
    let token = cluster.client().make_root_token().await.expect("a root token");
    let root = Vault::with_token(&cluster, &token.token);
    create_mount(&root, "kv").await;
    open_window(&cluster, 0, async || root.get("kv/data/app").await).await;

    change(&root, "sys/seal", json!({})).await;
    root.get("kv/data/app").await.expect(503);
    for key in keys {
        change(&root, "sys/unseal", json!({"key": key})).await;
    }
    cluster.wait_until_serving().await;
    root.get("kv/data/app").await.expect(200);

    cluster.stop(0).await;
    cluster.spawn(0);
    cluster.unseal().await;
    let entries = read_entries(&cluster, "app").await;
    assert_eq!(entries.iter().map(|entry| entry.attempts).sum::<u32>(), 3);
}
