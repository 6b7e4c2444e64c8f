//! The seal and key rotation. A node without the right seal key serves no client, reports why, and still
//! votes. The other nodes keep serving, even while the sealed node is the leader. Data keys are rotated under
//! load, even if the re-encrypting node dies, and the seal key is replaced without downtime.

use conclave_client::{Client, ClientError};
use conclave_cluster::state::Store;
use conclave_proto::messages::{
    AuditListRequest, Health, HealthState, NodeRole, Rekey, SealStatus, TransferLeadership,
};
use conclave_seal::{KeyFile, SYSTEM_NAMESPACE};
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually,
    node_files::{self, section},
    requests,
};
use rustix::process::Signal;
use serde_json::json;
use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

#[tokio::test]
async fn missing_wrong_exposed_and_replaced_seal_keys_are_handled() {
    let mut cluster = start_with_separate_key_files().await;
    cluster.client().put("app/password", b"first").await.expect("put");
    plaintext_stays_in_memory_and_is_never_compressed(&cluster).await;
    a_sealed_node_says_why_and_votes(&mut cluster).await;
    a_sealed_leader_with_unsealed_followers(&mut cluster).await;
    rewrap_with_new_seal_key(&mut cluster).await;
}

/// Checks that core dumps are disabled, that memory is locked or a warning is logged, and that responses are
/// not compressed, because their length could then leak a value.
async fn plaintext_stays_in_memory_and_is_never_compressed(cluster: &TestCluster) {
    let process = format!("/proc/{}", cluster.pid(0));
    let limits = fs::read_to_string(format!("{process}/limits")).expect("the process's limits");
    let core_files = limits
        .lines()
        .find_map(|line| line.strip_prefix("Max core file size"));
    let core_files: Vec<&str> = core_files.expect("a limit").split_whitespace().collect();
    assert_eq!(core_files[..2], ["0", "0"]);
    let status = fs::read_to_string(format!("{process}/status")).expect("the process's status");
    let locked = status.lines().find_map(|line| line.strip_prefix("VmLck:"));
    let is_locked = locked.is_some_and(|size| !size.trim().starts_with("0 "));
    let warns = requests::log(cluster, 0).contains("memory is not locked");
    assert!(is_locked != warns, "{locked:?} is locked, and a warning: {warns}");

    let long = vec![b'x'; 100_000];
    cluster.client().put("app/long", &long).await.expect("put");
    let response = cluster
        .http(Some(&cluster.administrator()))
        .post(format!("{}/api/get", cluster.api(0)))
        .header("content-type", "application/json")
        .header("sec-x-tailscale-no-browsers", "setec")
        .header("accept-encoding", "gzip, deflate, br, zstd")
        .body(json!({"Name": "app/long"}).to_string())
        .send()
        .await
        .expect("a response");
    assert!(
        !response.headers().contains_key("content-encoding"),
        "{response:?}"
    );
    let body = response.bytes().await.expect("a body");
    assert!(body.len() > long.len(), "{} bytes", body.len());
}

/// The key file is first missing, then wrong, then readable by others, and finally correct.
async fn a_sealed_node_says_why_and_votes(cluster: &mut TestCluster) {
    let leader = cluster.leader().await;
    let (sealed, third) = ((leader + 1) % 3, (leader + 2) % 3);
    let key = key_of(cluster, sealed);
    let right = fs::read(&key).expect("a key");
    let right_id = cluster
        .client_of(sealed)
        .seal_status()
        .await
        .expect("an unsealed node")
        .seal_key_id
        .expect("a key's id");
    cluster.stop(sealed).await;
    fs::remove_file(&key).expect("the key is removed");
    cluster.spawn(sealed);
    let reason = wait_until_sealed(cluster, sealed, |reason| reason.contains("seal.key")).await;
    assert!(reason.contains("No such file"), "{reason}");
    assert_reports_sealed(cluster, sealed).await;

    // The quorum now depends on the sealed node's vote and log.
    cluster.kill(third).await;
    let serving = cluster.client_of(leader);
    assert_eq!(
        serving.put("app/other", b"with a sealed node's copy").await,
        Ok(1)
    );
    cluster.restart(third).await;
    cluster.kill(leader).await;
    let survivor = cluster.client_of(third);
    assert_eq!(
        survivor.put("app/password", b"with a sealed node's vote").await,
        Ok(2)
    );
    cluster.restart(leader).await;

    // A wrong key. SIGHUP retries, and the error names both key IDs.
    fs::write(&key, [7; 32]).expect("another key");
    fs::set_permissions(&key, fs::Permissions::from_mode(0o600)).expect("its mode");
    let wrong_id = id_of(&key);
    cluster.signal(sealed, Signal::HUP);
    let reason = wait_until_sealed(cluster, sealed, |reason| reason.contains("wrong seal key")).await;
    assert!(
        reason.contains(&right_id) && reason.contains(&wrong_id),
        "{reason}"
    );
    assert_reports_sealed(cluster, sealed).await;

    // The right key, but readable by others. It is rejected, also at startup, and the node keeps running.
    fs::write(&key, &right).expect("the key");
    fs::set_permissions(&key, fs::Permissions::from_mode(0o644)).expect("its mode");
    let retried = cluster.client_of(sealed).seal_retry().await.expect("a response");
    let reason = retried.reason.expect("a reason");
    assert!(retried.sealed && reason.contains("0644"), "{reason}");
    let output = cluster
        .command()
        .args(["seal", "retry"])
        .output()
        .expect("it runs");
    assert_eq!(output.status.code(), Some(6), "{output:?}");
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert_eq!(stdout.matches("unsealed").count(), 2, "{stdout}");
    assert!(stdout.contains("0644"), "{stdout}");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(
        stderr.contains("stays sealed") && stderr.contains("0644"),
        "{stderr}"
    );
    cluster.stop(sealed).await;
    cluster.spawn(sealed);
    let reason = wait_until_sealed(cluster, sealed, |reason| reason.contains("0644")).await;
    assert!(reason.contains("must be 0600"), "{reason}");

    // The right key and mode, loaded with `conclave seal retry`.
    fs::set_permissions(&key, fs::Permissions::from_mode(0o600)).expect("its mode");
    let output = cluster
        .command()
        .args(["seal", "retry"])
        .output()
        .expect("it runs");
    assert!(output.status.success(), "{output:?}");
    assert_eq!(
        String::from_utf8_lossy(&output.stdout)
            .matches("unsealed")
            .count(),
        3,
        "{output:?}"
    );
    assert_eq!(
        value_at(cluster, sealed, "app/password", Some(2)).await,
        b"with a sealed node's vote"
    );
}

/// A sealed leader cannot decrypt anything, but the followers only need it to order their commands.
async fn a_sealed_leader_with_unsealed_followers(cluster: &mut TestCluster) {
    let leader = 0;
    let key = key_of(cluster, leader);
    let right = fs::read(&key).expect("a key");
    cluster.stop(leader).await;
    fs::remove_file(&key).expect("the key is removed");
    cluster.spawn(leader);
    wait_until_sealed(cluster, leader, |reason| reason.contains("seal.key")).await;
    let id = cluster
        .status(leader)
        .await
        .expect("a status")
        .node_id
        .expect("an id");
    eventually("the sealed node leads", TIMEOUT, async || {
        let to = TransferLeadership {
            to: Some(id),
            timeout_ms: Some(5_000),
        };
        let _ = cluster.client().transfer_leadership(&to).await;
        match cluster.status(leader).await {
            Some(status) if status.role == NodeRole::Leader && status.sealed => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    assert_reports_sealed(cluster, leader).await;

    for follower in [1, 2] {
        let client = cluster.client_of(follower);
        let name = format!("led/by-a-sealed-node-{follower}");
        assert_eq!(client.put(&name, b"one").await, Ok(1));
        assert_eq!(client.put(&name, b"two").await, Ok(2));
        assert_eq!(client.create_version(&name, 7, b"seven").await, Ok(()));
        assert_eq!(value_at(cluster, follower, &name, None).await, b"seven");
        assert_eq!(client.activate(&name, 2).await, Ok(()));
        assert_eq!(value_at(cluster, follower, &name, None).await, b"two");
        assert_eq!(value_at(cluster, follower, &name, Some(1)).await, b"one");
        assert!(matches!(client.get_if_changed(&name, 2).await, Ok(None)));
        let info = client.info(&name).await.expect("info");
        assert_eq!((info.versions, info.active_version), (vec![1, 2, 7], 2));
        let names: Vec<String> = client
            .list()
            .await
            .expect("list")
            .into_iter()
            .map(|secret| secret.name)
            .collect();
        assert!(
            names.contains(&name) && names.contains(&"app/password".to_owned()),
            "{names:?}"
        );
        assert_eq!(client.delete_version(&name, 1).await, Ok(()));
        assert!(matches!(
            client.get(&name, Some(1)).await.err(),
            Some(ClientError::NotFound(_))
        ));
        let gone = format!("{name}/gone");
        assert_eq!(client.put(&gone, b"soon").await, Ok(1));
        assert_eq!(client.delete(&gone).await, Ok(()));
        assert!(matches!(
            client.info(&gone).await.err(),
            Some(ClientError::NotFound(_))
        ));
        let records = client
            .audit_list(&AuditListRequest {
                secret: Some(name.clone()),
                limit: Some(100),
                ..AuditListRequest::default()
            })
            .await
            .expect("the records");
        assert!(records.records.len() >= 9, "{records:#?}");
        assert_eq!(client.members().await.expect("members").leader_id, Some(id));
    }
    // A client that knows all nodes does not notice.
    assert_eq!(cluster.client().put("led/anywhere", b"one").await, Ok(1));
    let status = cluster.status(leader).await.expect("a status");
    assert!(
        status.sealed && status.role == NodeRole::Leader,
        "the node was the leader throughout: {status:?}"
    );

    fs::write(&key, right).expect("the key");
    fs::set_permissions(&key, fs::Permissions::from_mode(0o600)).expect("its mode");
    cluster.signal(leader, Signal::HUP);
    wait_until_unsealed(cluster, leader).await;
    assert_eq!(value_at(cluster, leader, "led/anywhere", None).await, b"one");
}

/// Rewraps the keyring with a new seal key. No node stops, and nodes that still have the old key file warn
/// about their next start.
async fn rewrap_with_new_seal_key(cluster: &mut TestCluster) {
    let old_id = id_of(&key_of(cluster, 1));
    let new_key = cluster.path().join("new.key");
    let new_id = KeyFile::generate(&new_key).expect("a new key");
    let rekeyed = cluster
        .client_of(1)
        .seal_rekey(&Rekey {
            key_file: new_key.to_string_lossy().into_owned(),
        })
        .await
        .expect("rekeyed");
    assert_eq!(
        (rekeyed.sealed, rekeyed.seal_key_id.as_deref()),
        (false, Some(new_id.as_str()))
    );
    for node in 0..3 {
        let status = eventually("each node knows the new key's id", TIMEOUT, async || {
            let status = seal_status(cluster, node).await?;
            let knows = status.seal_key_id.as_deref() == Some(new_id.as_str());
            // The node that handled the request has the new key file.
            if knows && (node == 1 || status.warning.is_some()) {
                Ok(status)
            } else {
                Err(format!("{status:?}"))
            }
        })
        .await;
        assert!(!status.sealed, "{status:?}");
        if let Some(warning) = status.warning {
            assert!(
                warning.contains(&new_id) && warning.contains(&old_id),
                "{warning}"
            );
        }
        let name = format!("rekeyed/{node}");
        assert_eq!(cluster.client_of(node).put(&name, b"one").await, Ok(1));
    }
    // With the old key file a node starts sealed and names both key IDs. With the new one it unseals.
    cluster.stop(2).await;
    cluster.spawn(2);
    let reason = wait_until_sealed(cluster, 2, |reason| reason.contains("wrong seal key")).await;
    assert!(reason.contains(&new_id) && reason.contains(&old_id), "{reason}");
    for node in 0..3 {
        // One node gets the new key at the old path, and the others get a new path. SIGHUP loads either.
        if node == 0 {
            fs::copy(&new_key, key_of(cluster, node)).expect("the new key");
        } else {
            node_files::configure(cluster, node, |config| {
                let path = new_key.to_string_lossy().into_owned();
                section(config, "seal").insert("key_file".into(), path.into());
            });
        }
        cluster.signal(node, Signal::HUP);
        eventually("no warning is left", TIMEOUT, async || {
            let status = seal_status(cluster, node).await?;
            if !status.sealed && status.warning.is_none() {
                Ok(())
            } else {
                Err(format!("{status:?}"))
            }
        })
        .await;
    }
    for node in 0..3 {
        cluster.stop(node).await;
        cluster.restart(node).await;
    }
    assert_eq!(value_at(cluster, 0, "rekeyed/2", None).await, b"one");
    assert_eq!(value_at(cluster, 1, "app/password", Some(1)).await, b"first");
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn a_rotation_survives_load_and_the_loss_of_the_reencrypting_node() {
        const SECRETS: usize = 120;
        let mut cluster = TestCluster::builder()
            .nodes(3)
            // Slow enough to interrupt.
            .setting("seal.reseal_bytes_per_s", "32768")
            .start()
            .await;
        let client = cluster.client();
        let value = |number: usize| format!("{number}:").repeat(400).into_bytes();
        for number in 0..SECRETS {
            client
                .put(&format!("old/{number}"), &value(number))
                .await
                .expect("put");
        }

        let stop = Arc::new(AtomicBool::new(false));
        let load = tokio::spawn(keep_writing(cluster.client(), stop.clone()));
        let leader = cluster.leader().await;
        let rotated = cluster.client_of(leader).seal_rotate().await.expect("rotated");
        assert_eq!(rotated.key_term, Some(2));
        let in_the_middle = eventually("re-encryption has started", TIMEOUT, async || {
            let progress = seal_status(&cluster, leader).await?.reseal.ok_or("nothing yet")?;
            if progress.parts_resealed > 20 {
                Ok(progress)
            } else {
                Err(format!("{progress:?}"))
            }
        })
        .await;
        assert!(
            !in_the_middle.finished,
            "re-encryption finished too quickly to be interrupted: {in_the_middle:?}"
        );
        cluster.kill(leader).await;

        // The new leader resumes the re-encryption automatically.
        let successor = cluster.leader().await;
        let finished = eventually("re-encryption has finished", 3 * TIMEOUT, async || {
            let progress = seal_status(&cluster, successor)
                .await?
                .reseal
                .ok_or("nothing yet")?;
            if progress.finished {
                Ok(progress)
            } else {
                Err(format!("{progress:?}"))
            }
        })
        .await;
        assert!(
            finished.parts_resealed > 0,
            "the new leader had work left: {finished:?}"
        );
        stop.store(true, Ordering::Relaxed);
        let written = load.await.expect("the load finishes");
        assert!(
            written > 20,
            "only {written} writes succeeded during the rotation"
        );

        cluster.restart(leader).await;
        for number in 0..SECRETS {
            assert_eq!(
                value_at(&cluster, leader, &format!("old/{number}"), None).await,
                value(number)
            );
        }
        cluster.wait_until_converged().await;
        for node in 0..3 {
            cluster.stop(node).await;
            let terms = data_key_generations(&cluster.node(node).data_dir);
            assert!(terms.len() >= 2 * SECRETS, "{} encrypted parts", terms.len());
            assert!(terms.iter().all(|term| *term == 2), "node {node}: {terms:?}");
        }
    }
}

/// After the keys are replaced, an attacker with a backup and its seal key cannot sign new checkpoints or
/// match new values against their digests. Earlier checkpoints and archives stay valid.
#[tokio::test]
async fn leaked_keys_are_replaced_and_their_signatures_stay_valid() {
    let cluster = TestCluster::builder().nodes(3).start().await;
    let client = cluster.client();
    assert_eq!(client.put("app/password", b"value").await, Ok(1));
    let file = |name: &str| cluster.path().join(name).to_string_lossy().into_owned();
    let (before, after, archive) = (file("before"), file("after"), file("archive"));
    let leaked = client.audit_key().await.expect("the keys");
    assert!(leaked.former.is_empty());
    cluster.succeed(&["backup", &before]);
    cluster.succeed(&["audit", "archive", &archive]);

    // An ordinary rotation keeps the digest key and the signing key.
    cluster.succeed(&["seal", "rotate", "--wait"]);
    assert_eq!(client.put("app/password", b"value").await, Ok(1));
    assert_eq!(client.audit_key().await.expect("the keys").key, leaked.key);

    let rotated = cluster.run(&["seal", "rotate", "--after-leak", "--wait"]);
    assert!(rotated.status.success(), "{rotated:?}");
    let stderr = String::from_utf8_lossy(&rotated.stderr);
    assert!(stderr.contains("conclave seal rekey"), "{stderr}");
    let output = cluster.run(&["audit", "key"]);
    let (keys, of_old) = (
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr),
    );
    assert!(
        !keys.contains(&leaked.key) && of_old.contains(&leaked.key),
        "{output:?}"
    );
    cluster.succeed(&["backup", &after]);
    let is_signed = |backup: &str, key: &str| {
        let verified = cluster.run(&["backup", "verify", backup, "--key", key]);
        verified.status.success()
    };
    assert!(is_signed(&before, &leaked.key) && !is_signed(&after, &leaked.key));
    assert!(is_signed(&after, &keys) && !is_signed(&before, &keys));
    // The archive ends with a checkpoint signed by the old key.
    cluster.succeed(&["audit", "archive", &archive]);

    for node in 0..3 {
        let client = cluster.client_of(node);
        assert_eq!(value_at(&cluster, node, "app/password", None).await, b"value");
        // The value's digest now uses the new key, so an identical put is recognized again.
        assert_eq!(client.put("app/password", b"value").await, Ok(1));
    }
}

/// Three nodes, each with its own copy of the seal key.
async fn start_with_separate_key_files() -> TestCluster {
    let mut cluster = TestCluster::builder().nodes(3).start_only(&[]).launch();
    for node in 0..3 {
        let key = key_of(&cluster, node);
        fs::copy(cluster.layout().seal_key(), &key).expect("a copy of the key");
        node_files::configure(&cluster, node, |config| {
            section(config, "seal").insert("key_file".into(), key.to_string_lossy().into_owned().into());
        });
        cluster.spawn(node);
    }
    cluster.wait_until_serving().await;
    cluster
}

fn key_of(cluster: &TestCluster, node: usize) -> PathBuf {
    cluster.node(node).config.with_file_name("seal.key")
}

fn id_of(key: &Path) -> String {
    use conclave_seal::SealProvider;
    KeyFile::load(key).expect("a key file").id().to_owned()
}

async fn seal_status(cluster: &TestCluster, node: usize) -> Result<SealStatus, String> {
    let client = cluster.client_of(node).with_timeout(Duration::from_secs(2));
    client.seal_status().await.map_err(|error| error.to_string())
}

/// Waits until a node is sealed for the expected reason, and returns the reason.
async fn wait_until_sealed(cluster: &TestCluster, node: usize, expected: impl Fn(&str) -> bool) -> String {
    let reason = eventually("the node says why it is sealed", TIMEOUT, async || {
        let status = seal_status(cluster, node).await?;
        match status.reason {
            Some(reason) if status.sealed && expected(&reason) => Ok(reason),
            reason => Err(format!("{reason:?}")),
        }
    })
    .await;
    let status = cluster
        .status(node)
        .await
        .expect("a sealed node shows its status");
    assert_eq!(
        (status.sealed, status.sealed_reason.as_deref()),
        (true, Some(reason.as_str()))
    );
    reason
}

async fn wait_until_unsealed(cluster: &TestCluster, node: usize) {
    eventually("the node is unsealed", TIMEOUT, async || {
        let status = seal_status(cluster, node).await?;
        if status.sealed {
            Err(format!("{status:?}"))
        } else {
            Ok(())
        }
    })
    .await;
}

/// Checks how a sealed node appears in the setec API, in its health, and to the Rust client.
async fn assert_reports_sealed(cluster: &TestCluster, node: usize) {
    let http = cluster.http(Some(&cluster.administrator()));
    for (method, body) in [
        ("get", json!({"Name": "app/password"})),
        ("list", json!({})),
        ("put", json!({"Name": "app/password", "Value": "eA=="})),
    ] {
        let response = requests::setec(&http, cluster, node, method, body)
            .await
            .expect("a response");
        assert!(response.headers().contains_key("retry-after"), "{response:?}");
        let (status, text) = requests::status_and_body(Ok(response)).await;
        assert_eq!(status.as_u16(), 500, "{text}");
        assert!(text.contains("sealed"), "{text}");
    }
    let response = http
        .get(format!("{}/conclave/v1/health", cluster.api(node)))
        .send()
        .await
        .expect("a response");
    assert_eq!(response.status().as_u16(), 503);
    let health: Health = response.json().await.expect("a health response");
    assert_eq!(health.state, HealthState::Sealed);
    // A sealed node rejects cluster operations, because it cannot audit them.
    let response = http
        .post(format!("{}/conclave/v1/cluster/transfer", cluster.api(node)))
        .send()
        .await;
    let (status, text) = requests::status_and_body(response).await;
    assert_eq!(status.as_u16(), 503, "{text}");
    assert!(text.contains("ask an unsealed node"), "{text}");
    let client = cluster.client_of(node).with_timeout(Duration::from_millis(500));
    match client.get("app/password", None).await {
        Err(ClientError::Unavailable(message)) => assert!(message.contains("sealed"), "{message}"),
        Err(other) => panic!("{other}"),
        Ok(_) => panic!("a sealed node returned a value"),
    }
}

async fn value_at(cluster: &TestCluster, node: usize, name: &str, version: Option<u32>) -> Vec<u8> {
    match cluster.client_of(node).get(name, version).await {
        Ok(secret) => secret.value.to_vec(),
        Err(error) => panic!("{name}: {error}"),
    }
}

/// Writes to new and existing names until stopped, and returns the number of writes.
async fn keep_writing(client: Client, stop: Arc<AtomicBool>) -> usize {
    let mut written = 0;
    while !stop.load(Ordering::Relaxed) {
        let name = format!("load/{}", written % 25);
        let value = format!("value {written}");
        let version = client
            .put(&name, value.as_bytes())
            .await
            .expect("writes continue");
        let read = client.get(&name, Some(version)).await.expect("reads continue");
        assert_eq!(read.value.as_slice(), value.as_bytes());
        written += 1;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    written
}

/// The data key generations of all user data in a stopped node's database.
fn data_key_generations(data_dir: &Path) -> Vec<u32> {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let copied = scratch.path().join("state");
    node_files::copy(&data_dir.join("state"), &copied);
    let view = Store::open(&copied).expect("the state").view();
    let secrets = view.secrets(None, usize::MAX).expect("secrets");
    let mut terms = Vec::new();
    for (id, _) in secrets {
        let secret = view.secret_view(&id).expect("a secret").expect("a secret");
        if secret
            .place
            .is_some_and(|place| place.namespace == SYSTEM_NAMESPACE)
        {
            continue;
        }
        terms.extend(secret.metadata.map(|metadata| metadata.key_term));
        terms.push(secret.name.key_term);
        for version in secret.versions {
            terms.extend(version.metadata.map(|metadata| metadata.key_term));
            let value = view.encrypted_value(&id, version.version).expect("a value");
            terms.extend(value.map(|value| value.key_term));
        }
    }
    terms
}
