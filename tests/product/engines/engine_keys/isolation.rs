//! No API or command other than its engine's can read, list, overwrite or delete a key, even with all permissions.

use super::{decrypts, encrypt, file, issue, mount_with_ca, mount_with_key, text};
use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_testkit::{
    TestCluster,
    node_files::{configure, section},
    programs::json_lines,
    requests::audit,
    scaleway::Scaleway,
    setec::{Setec, TestResponse, send},
    vault::Vault,
};
use reqwest::Method;
use serde_json::{Value, json};
use std::{collections::BTreeSet, fs};

/// Everything that identifies a key's secret, which an auditor can learn.
struct KeySecret {
    mount: &'static str,
    accessor: String,
    /// The key's name or ID, with which the secret's name starts.
    key: String,
    name: String,
    uuid: String,
}

#[tokio::test]
async fn only_its_engine_reaches_a_key() {
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    mount_with_key(&root, "").await;
    root.put("decoy", json!({"value": "decoy"})).await;
    let ciphertext = encrypt(&root, "transit").await;
    let secret = find_secret(&cluster, &root, "transit").await;
    assert_eq!(secret.key, "orders");
    let key_before = root.get("transit/keys/orders").await.expect(200).json()["data"].clone();

    try_every_api(&mut cluster, &root, &secret).await;

    let root = Vault::root(&cluster);
    assert_eq!(
        root.get("transit/keys/orders").await.expect(200).json()["data"],
        key_before
    );
    assert!(decrypts(&root, "transit", &ciphertext).await);
    root.get("transit/export/encryption-key/orders").await.expect(200);
    let mut actions = Vec::new();
    for entry in audit(&cluster).await {
        let is_about_key = entry.store.as_ref() == Some(&secret.accessor) && entry.secret.is_some();
        if is_about_key && entry.outcome == "done" && !matches!(&*entry.action, "info" | "audit-read") {
            actions.push(entry.action);
        }
    }
    actions.dedup();
    assert_eq!(
        actions,
        ["put", "use", "get"],
        "its creation, its uses and its one export"
    );
}

#[tokio::test]
async fn only_its_engine_reaches_the_key_of_a_pki_ca() {
    assert_ca_key_is_isolated("pki").await;
}

#[tokio::test]
async fn only_its_engine_reaches_the_key_of_an_ssh_ca() {
    assert_ca_key_is_isolated("ssh").await;
}

async fn assert_ca_key_is_isolated(engine: &'static str) {
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    mount_with_ca(&root, engine, json!({})).await;
    root.put("decoy", json!({"value": "decoy"})).await;
    let secret = find_secret(&cluster, &root, engine).await;

    try_every_api(&mut cluster, &root, &secret).await;

    issue(&Vault::root(&cluster), engine).await.expect(200);
    let mut actions = BTreeSet::new();
    for entry in audit(&cluster).await {
        let is_about_key =
            entry.store.as_ref() == Some(&secret.accessor) && entry.secret.as_ref() == Some(&secret.name);
        if is_about_key && entry.outcome == "done" && !matches!(&*entry.action, "info" | "audit-read") {
            actions.insert(entry.action);
        }
    }
    assert_eq!(
        Vec::from_iter(actions),
        ["put", "use"],
        "its creation and its uses"
    );
}

async fn try_every_api(cluster: &mut TestCluster, root: &Vault, secret: &KeySecret) {
    // Only a configuration can point a Scaleway region at the mount's path or store.
    cluster.stop(0).await;
    configure(cluster, 0, |config| {
        let regions = section(section(config, "scaleway"), "regions");
        for (region, mount) in [
            ("fr-par", "secret"),
            ("nl-ams", secret.mount),
            ("pl-waw", secret.accessor.as_str()),
        ] {
            regions.insert(region.to_owned(), mount.into());
        }
    });
    cluster.restart(0).await;
    cluster.wait_until_serving().await;

    try_vault(root, secret).await;
    try_native(cluster, root, secret).await;
    try_crud_and_setec(cluster, secret).await;
    try_scaleway(cluster, secret).await;
    try_commands(cluster, secret);
}

/// Reads the secret of the mount's only key from the audit log and an export of it.
async fn find_secret(cluster: &TestCluster, root: &Vault, mount: &'static str) -> KeySecret {
    let mounts = root.get("sys/mounts").await.expect(200).json();
    let accessor = text(&mounts["data"][format!("{mount}/")]["accessor"]);
    let entries = audit(cluster).await.into_iter();
    let name = entries
        .filter(|entry| entry.store.as_ref() == Some(&accessor) && entry.action == "put")
        .find_map(|entry| entry.secret)
        .expect("the key's creation");
    let (key, id_prefix) = name.split_once('/').expect("a key's secret");
    let bundle = json_lines(&cluster.run(&["audit", "export", "--mount", mount, "-o", "-"]));
    assert!(bundle.iter().any(|line| line["secret"] == name), "{bundle:?}");
    let id = bundle
        .iter()
        .filter(|line| line["action"] == "put")
        .find_map(|line| {
            let preimage = STANDARD.decode(line["preimage"].as_str()?).expect("base64");
            let id_bytes = preimage.get(74..90)?.try_into().expect("16 bytes");
            let id = format!("{:032x}", u128::from_be_bytes(id_bytes));
            (id[..16] == *id_prefix).then_some(id)
        });
    let id = id.expect("the secret's ID");
    let uuid = [&id[..8], &id[8..12], &id[12..16], &id[16..20], &id[20..]].join("-");
    KeySecret {
        mount,
        accessor,
        key: key.to_owned(),
        name,
        uuid,
    }
}

#[track_caller]
fn assert_rejected(response: &TestResponse, request: &str) {
    let is_rejected = (400..500).contains(&response.status);
    assert!(is_rejected, "{request}: {} {}", response.status, response.text());
}

#[track_caller]
fn assert_names_no_key(secret: &KeySecret, response: &str, request: &str) {
    assert!(!response.contains(&secret.key), "{request}: {response}");
}

async fn try_vault(root: &Vault, secret: &KeySecret) {
    let KeySecret { accessor, name, .. } = secret;
    let body = json!({"data": {"a": "b"}, "versions": [1]});
    for mount in [secret.mount, accessor] {
        for route in ["", "data/", "metadata/", "subkeys/", "delete/", "destroy/"] {
            let path = format!("{mount}/{route}{name}");
            for method in ["GET", "LIST", "POST", "DELETE"] {
                let response = send(root.request(method, &path).body(body.to_string())).await;
                assert_rejected(&response, &format!("{method} {path}"));
            }
        }
        let prune = json!({"mount": mount, "secret": name, "source": "https://vault.example.org"});
        assert_rejected(&root.post("sys/import/prune-secret", prune).await, "prune");
        let read = json!({"mount": mount, "secrets": [{"secret": name, "versions": [0]}]});
        assert_rejected(&root.post("sys/import/read-secrets", read).await, "read-secrets");
    }
    // The mount cannot become a KV mount.
    root.post(
        &format!("sys/mounts/{}/tune", secret.mount),
        json!({"options": {"version": "2"}}),
    )
    .await;
    assert_rejected(
        &root.get(&format!("{}/data/{name}", secret.mount)).await,
        "a read after tuning",
    );
}

async fn try_native(cluster: &TestCluster, root: &Vault, secret: &KeySecret) {
    let KeySecret { accessor, name, .. } = secret;
    for token in [None, Some(root.token())] {
        let http = token.map_or_else(|| Setec::administrator(cluster), |_| Setec::new(cluster, None));
        let post = async |route: &str, body: Value| {
            let mut request = http.bare_request(Method::POST, &format!("/conclave/v1/{route}"));
            if let Some(token) = token {
                request = request.header("X-Vault-Token", token);
            }
            send(request.body(body.to_string())).await
        };
        for (route, fields) in [
            (
                "store/get",
                json!({"secrets": [{"name": name}, {"name": name, "version": 1}]}),
            ),
            ("store/list", json!({})),
            ("store/directory", json!({})),
            ("store/info", json!({"secret": name})),
            (
                "store/put",
                json!({"secret": name, "value": "AA==", "activate": true}),
            ),
            (
                "store/create-version",
                json!({"secret": name, "version": 7, "value": "AA=="}),
            ),
            ("store/activate", json!({"secret": name, "version": 1})),
            ("store/soft-delete", json!({"secret": name})),
            ("store/undelete", json!({"secret": name})),
            ("store/destroy-version", json!({"secret": name, "version": 1})),
            ("store/delete", json!({"secret": name})),
            ("store/move", json!({"secret": name, "to": "moved"})),
            (
                "store/metadata",
                json!({"secret": name, "edit": {"max_versions": 1}}),
            ),
            ("backup/locate", json!({"secret": name})),
        ] {
            for mount in [secret.mount, accessor] {
                let mut body = fields.clone();
                body["location"] = json!({"mount": mount});
                let response = post(route, body).await;
                assert_rejected(&response, route);
                assert!(response.text().contains("mount"), "{route}: {}", response.text());
            }
        }
        let import =
            json!({"secret": name, "mount": secret.mount, "versions": [{"version": 7, "value": "AA=="}]});
        assert_rejected(&post("secrets/import", import).await, "secrets/import");
        let everything = post("store/search", json!({})).await.expect(200).text();
        assert!(everything.contains("decoy"), "{everything}");
        assert_names_no_key(secret, &everything, "store/search");
    }
    let overview = Setec::administrator(cluster).bare_request(Method::GET, "/conclave/v1/overview");
    assert_names_no_key(secret, &send(overview).await.expect(200).text(), "the overview");
}

async fn try_crud_and_setec(cluster: &TestCluster, secret: &KeySecret) {
    let KeySecret { accessor, name, .. } = secret;
    let (crud, setec) = (Setec::new(cluster, None), Setec::administrator(cluster));
    let request = async |method: Method, route: &str, body: Value| {
        send(
            crud.bare_request(method, &format!("/api/secrets{route}"))
                .body(body.to_string()),
        )
        .await
    };
    let decoy = "openbao+kv2://secret/decoy";
    let copy = json!({"source": decoy, "destination": "openbao+kv2://secret/copy"});
    request(Method::POST, "/copy", copy).await.expect(200);
    for mount in [secret.mount, accessor] {
        let uri = format!("openbao+kv2://{mount}/{name}");
        let query = format!("uri={}", uri.replace('+', "%2B"));
        for (method, route, body) in [
            (Method::GET, format!("/value?{query}"), json!({})),
            (Method::GET, format!("/versions?{query}"), json!({})),
            (Method::DELETE, format!("?{query}&destroy=true"), json!({})),
            (
                Method::POST,
                String::new(),
                json!({"uri": uri, "value": {"a": "b"}}),
            ),
            (
                Method::POST,
                "/copy".to_owned(),
                json!({"source": uri, "destination": decoy}),
            ),
            (
                Method::POST,
                "/move".to_owned(),
                json!({"source": uri, "destination": decoy}),
            ),
            (
                Method::POST,
                "/move".to_owned(),
                json!({"source": decoy, "destination": uri}),
            ),
        ] {
            assert_rejected(&request(method, &route, body).await, &route);
        }
        request(
            Method::POST,
            "/bulk",
            json!({"operations": [{"op": "destroy", "uri": uri}]}),
        )
        .await;
        assert_rejected(
            &setec
                .json("get", json!({"Name": format!("{mount}/{name}")}))
                .await,
            "setec",
        );
    }
    assert_names_no_key(
        secret,
        &setec.json("list", json!({})).await.expect(200).text(),
        "setec's list",
    );
}

async fn try_scaleway(cluster: &TestCluster, secret: &KeySecret) {
    let full = Scaleway::full(cluster).await;
    let (by_id, project) = (format!("secrets/{}", secret.uuid), &full.project_id);
    let (key, id) = secret.name.split_once('/').expect("a key's secret");
    let by_path =
        format!("secrets-by-path/versions/1/access?project_id={project}&secret_path=/{key}&secret_name={id}");
    for region in ["fr-par", "nl-ams", "pl-waw"] {
        let scaleway = full.in_region(region);
        for response in [
            scaleway.get(&by_path).await,
            scaleway.get(&by_id).await,
            scaleway.get(&format!("{by_id}/versions/1/access")).await,
            scaleway
                .post(&format!("{by_id}/versions"), json!({"data": "AA=="}))
                .await,
            scaleway
                .post(&format!("{by_id}/versions/1/disable"), json!({}))
                .await,
            scaleway.patch(&by_id, json!({"name": "renamed"})).await,
            scaleway.delete(&by_id).await,
        ] {
            assert_rejected(&response, region);
        }
        assert_names_no_key(
            secret,
            &scaleway
                .get(&format!("secrets?project_id={project}"))
                .await
                .text(),
            region,
        );
    }
}

fn try_commands(cluster: &TestCluster, secret: &KeySecret) {
    let (backup, variables) = (file(cluster, "backup"), file(cluster, "variables.env"));
    cluster.succeed(&["backup", &backup]);
    fs::write(&variables, "A=b\n").expect("a file");
    let prefix = format!("{}/", secret.key);
    for command in [
        &["backup", "recover", &backup, &secret.name, "--force"][..],
        &["export", "--prefix", &prefix],
        &["import", "env", &variables, "--prefix", &prefix],
    ] {
        let output = cluster.run(&[command, &["--mount", secret.mount]].concat());
        assert!(
            matches!(output.status.code(), Some(3 | 5)),
            "{command:?}: {output:?}"
        );
    }
    let changes = cluster.succeed(&["--json", "events", "follow", "--after=0", "--until=now"]);
    assert!(changes.contains("decoy"), "{changes}");
    assert_names_no_key(secret, &changes, "the change stream");
}
