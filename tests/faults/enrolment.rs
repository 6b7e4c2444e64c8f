//! Auth keys and device enrolment while nodes crash, are partitioned, restart, are sealed or have a wrong
//! clock. A single-use key admits exactly one device, an admitted device gets its certificate, and no node
//! serves a deleted device.

use crate::guessing;
use conclave_client::Client;
use conclave_testkit::{
    Identity, TIMEOUT, TestCluster, eventually,
    setec::TestResponse,
    tailscale::{Tailnet, TestDevice, assert_error, id, secret},
};
use futures::future::join_all;
use rcgen::{CertificateParams, KeyPair};
use serde_json::{Value, json};
use std::{
    fs,
    time::{Duration, Instant},
};
use tokio::task::JoinSet;

const NAME: &str = "app/key";
const JOINERS: usize = 64;
/// `cluster.staleness_bound_ms`'s default.
pub(crate) const STALENESS_BOUND: Duration = Duration::from_secs(2);
/// Allowance for the delivery of a response that was decided within the bound.
const DELIVERY_MARGIN: Duration = Duration::from_millis(500);
const HOUR_MS: i64 = 3_600_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_and_devices_survive_faults() {
    let mut cluster = TestCluster::builder()
        .nodes(3)
        .production()
        .with_network()
        .with_faults()
        .setting("cluster.snapshot_log_bytes", "262144")
        .setting("cluster.snapshot_keep_log_bytes", "262144")
        .grant("tag:ci", &["get", "info"], &["app/*"])
        .start()
        .await;
    let tailnet = Tailnet::full(&cluster).await;
    cluster.client().put(NAME, b"first").await.expect("a put");

    a_single_use_key_admits_one_device(&mut cluster, &tailnet).await;
    a_lost_join_response_can_be_fetched_again(&mut cluster, &tailnet).await;
    guessing::guessing_does_not_affect_other_clients(&cluster, &tailnet).await;
    a_partitioned_node_rejects_deleted_devices(&cluster, &tailnet).await;
    keys_and_devices_survive_maintenance(&mut cluster, &tailnet).await;
    a_sealed_node_reports_that_it_is_sealed(&mut cluster, &tailnet).await;
}

/// Many devices race for a single-use key, and the leader is killed midway.
async fn a_single_use_key_admits_one_device(cluster: &mut TestCluster, tailnet: &Tailnet) {
    let key = tailnet.auth_key(json!({ "tags": ["tag:ci"] })).await;
    let leader = cluster.leader().await;
    let mut joiners = JoinSet::new();
    for number in 0..JOINERS {
        let (tailnet, key) = (tailnet.clone(), secret(&key).to_owned());
        joiners.spawn(async move {
            let machine = TestDevice::new(&format!("joiner-{number}"));
            let response = join_at_any_node(&tailnet, &key, &machine).await;
            (machine, response)
        });
    }
    // Kill the leader after the first response, while the other requests are in flight.
    let mut attempts = vec![joiners.join_next().await.expect("a joiner").expect("it finishes")];
    cluster.kill(leader).await;
    while let Some(joiner) = joiners.join_next().await {
        attempts.push(joiner.expect("it finishes"));
    }
    let (let_in, others): (Vec<_>, Vec<_>) = attempts
        .into_iter()
        .partition(|(_, response)| response.status == 200);
    for (_, response) in &others {
        assert_eq!(response.status, 409, "{}", response.text());
    }
    let [(machine, joined)] = &let_in[..] else {
        panic!("{} were admitted", let_in.len());
    };
    cluster.restart(leader).await;
    for node in 0..cluster.len() {
        let again = tailnet.at(node).join(secret(&key), machine).await.expect(200);
        assert_eq!(certificate(&again), certificate(joined));
        let devices = tailnet.at(node).devices().await;
        assert_eq!(devices.len(), 1, "{devices:?}");
    }
    let key_view = tailnet.get(&path_of(&key)).await.expect(200).json();
    assert_eq!(key_view["invalid"], true, "{key_view}");
}

/// The node that admitted a device is killed before the device receives the response.
async fn a_lost_join_response_can_be_fetched_again(cluster: &mut TestCluster, tailnet: &Tailnet) {
    let key = tailnet.auth_key(json!({ "tags": ["tag:ci"] })).await;
    let (machine, edge, other) = (TestDevice::new("unheard"), 1, 2);
    let asking = {
        let (request, tailnet, key) = (machine.request(), tailnet.at(edge), secret(&key).to_owned());
        tokio::spawn(async move {
            let body = json!({ "key": key, "csr": request, "name": "unheard" });
            tailnet.try_to_join(body).await
        })
    };
    eventually("another node knows the device", TIMEOUT, async || {
        let devices = tailnet.at(other).devices().await;
        let is_there = devices.iter().any(|device| device["hostname"] == "unheard");
        is_there.then_some(()).ok_or_else(|| format!("{devices:?}"))
    })
    .await;
    cluster.kill(edge).await;
    let first_response = asking.await.expect("it finishes");
    let joined = join_at_any_node(&tailnet.at(other), secret(&key), &machine)
        .await
        .expect(200);
    let again = join_at_any_node(&tailnet.at(0), secret(&key), &machine)
        .await
        .expect(200);
    assert_eq!(certificate(&joined), certificate(&again));
    // The response may have arrived just before the kill.
    assert!(first_response.is_none_or(|response| certificate(&response) == certificate(&joined)));
    cluster.restart(edge).await;
}

/// A partitioned node deletes nothing. It rejects a device that another node deleted, except for polls within
/// the staleness bound.
async fn a_partitioned_node_rejects_deleted_devices(cluster: &TestCluster, tailnet: &Tailnet) {
    let (spare_key, key) = (
        tailnet.auth_key(json!({})).await,
        tailnet.auth_key(json!({ "tags": ["tag:ci"] })).await,
    );
    let machine = TestDevice::new("cut-off");
    let joined = tailnet.join(secret(&key), &machine).await.expect(200);
    let identity = machine.identity(cluster, &joined);
    let cut = (cluster.leader().await + 1) % 3;
    let there = (cut + 1) % 3;
    for node in 0..cluster.len() {
        assert!(poll_is_not_modified(&device_at(cluster, &identity, node)).await);
    }

    cluster.network().partition(&[cut]);
    let deleting = async {
        let response = tailnet.at(cut).delete(&path_of(&spare_key)).await;
        assert_error(&response, 503, "");
    };
    let served = async {
        let device = format!("device/{}", device(&joined));
        tailnet.at(there).delete(&device).await.expect(200);
        let deleted = Instant::now();
        let client = device_at(cluster, &identity, cut);
        let mut polls = 0;
        while deleted.elapsed() < STALENESS_BOUND * 2 {
            if poll_is_not_modified(&client.with_timeout(Duration::from_millis(500))).await {
                polls += 1;
                let after = deleted.elapsed();
                assert!(
                    after <= STALENESS_BOUND + DELIVERY_MARGIN,
                    "a poll was answered after {after:?}"
                );
            }
        }
        eprintln!("polls of a deleted device that the partitioned node answered: {polls}");
        assert!(client.get(NAME, None).await.is_err());
        for node in [there, 3 - cut - there] {
            assert!(device_at(cluster, &identity, node).get(NAME, None).await.is_err());
        }
    };
    tokio::join!(deleting, served);
    cluster.network().heal();
    eventually(
        "the node has rejoined and rejects the device",
        TIMEOUT,
        async || {
            let response = tailnet.at(cut).get(&path_of(&spare_key)).await;
            match (
                response.status,
                device_at(cluster, &identity, cut).get(NAME, None).await,
            ) {
                (200, Err(_)) => Ok(()),
                (status, served) => Err(format!("{status}, {:?}", served.map(|value| value.version))),
            }
        },
    )
    .await;
    // The unconfirmed deletion may or may not have happened, but all nodes must agree.
    let key_views =
        join_all((0..3).map(async |node| tailnet.at(node).get(&path_of(&spare_key)).await.json())).await;
    assert!(
        key_views.windows(2).all(|pair| pair[0] == pair[1]),
        "{key_views:?}"
    );
}

/// Keys and devices survive a restart, a snapshot install, a key rotation, and a clock that is an hour off.
async fn keys_and_devices_survive_maintenance(cluster: &mut TestCluster, tailnet: &Tailnet) {
    let unused = tailnet.auth_key(json!({ "tags": ["tag:ci"] })).await;
    let reusable = tailnet
        .auth_key(json!({ "reusable": true, "tags": ["tag:ci"] }))
        .await;
    let used = tailnet.auth_key(json!({ "tags": ["tag:ci"] })).await;
    let machine = TestDevice::new("lasting");
    let joined = tailnet.join(secret(&used), &machine).await.expect(200);
    let identity = machine.identity(cluster, &joined);
    // By the wrong clock, both would have expired.
    let body = json!({ "capabilities": { "devices": {} }, "expirySeconds": 1800 });
    let short = tailnet.post("tailnet/-/keys", body).await.expect(200).json();
    let ephemeral = tailnet.auth_key(json!({ "ephemeral": true })).await;
    let brief = TestDevice::new("ephemeral");
    tailnet.join(secret(&ephemeral), &brief).await.expect(200);
    let seen = async |node: usize| {
        let at = tailnet.at(node);
        let mut seen = Vec::new();
        for key in [&unused, &reusable, &used, &short] {
            seen.push(at.get(&path_of(key)).await.expect(200).json());
        }
        let devices = at.devices().await.into_iter();
        seen.extend(devices.map(|device| {
            let lasting = ["id", "hostname", "tags", "authorized", "created", "isEphemeral"];
            lasting.iter().map(|field| device[field].clone()).collect()
        }));
        seen
    };
    let before = seen(0).await;
    assert!(before.iter().any(|device| device[1] == "ephemeral"), "{before:?}");

    force_snapshot_catch_up(cluster, 2).await;
    a_device_cannot_impersonate_a_stopped_node(cluster, tailnet, 2).await;
    cluster.restart(2).await;
    cluster.succeed(&["seal", "rotate"]);
    // The leader timestamps the writes.
    let wrong = cluster.leader().await;
    cluster.set_clock_offset_ms(wrong, HOUR_MS);
    cluster.wait_for_new_leader(wrong).await;
    for node in 0..cluster.len() {
        cluster.stop(node).await;
        cluster.restart(node).await;
    }
    eventually(
        "the wrong clock is noticed again",
        TIMEOUT,
        async || match cluster.status(wrong).await {
            Some(status) if status.clock_refuses_lead => Ok(()),
            other => Err(format!("{other:?}")),
        },
    )
    .await;
    cluster.wait_until_converged().await;
    for node in 0..cluster.len() {
        assert_eq!(seen(node).await, before, "at node {node}");
        let value = device_at(cluster, &identity, node).get(NAME, None).await;
        assert_eq!(value.expect("a value").version, 1);
    }
    let (at, in_time) = (tailnet.at(wrong), TestDevice::new("in-time"));
    at.join(secret(&short), &in_time).await.expect(200);
    cluster.set_clock_offset_ms(wrong, 0);
    tailnet
        .join(secret(&used), &TestDevice::new("late"))
        .await
        .expect(409);
    for (key, name) in [(&unused, "late-1"), (&reusable, "late-2"), (&reusable, "late-3")] {
        tailnet
            .join(secret(key), &TestDevice::new(name))
            .await
            .expect(200);
    }
    tailnet
        .join(secret(&unused), &TestDevice::new("too-late"))
        .await
        .expect(409);
}

/// Kills a node, and writes to the others until it can only catch up from a snapshot.
async fn force_snapshot_catch_up(cluster: &mut TestCluster, node: usize) {
    let last = cluster.status(node).await.expect("its status").last_log_index;
    cluster.kill(node).await;
    let others: Vec<usize> = (0..cluster.len()).filter(|other| *other != node).collect();
    let mut round = 0_u8;
    eventually("the others' logs begin later", TIMEOUT, async || {
        // Write more than the log retains for a lagging follower, which is four times the sum of the
        // settings.
        for _ in 0..40 {
            round = round.wrapping_add(1);
            let put = cluster
                .client_of(others[0])
                .put("other/large", &[round; 64 << 10])
                .await;
            put.map_err(|error| error.to_string())?;
        }
        for other in &others {
            let status = cluster.status(*other).await.ok_or("the node does not respond")?;
            if status.purged_index <= last {
                return Err(format!("{:?}, {last:?}", status.purged_index));
            }
        }
        Ok(())
    })
    .await;
}

/// A device cannot get a certificate for a node's public key, even from a node that has not connected to that
/// node since it started.
async fn a_device_cannot_impersonate_a_stopped_node(
    cluster: &mut TestCluster,
    tailnet: &Tailnet,
    down: usize,
) {
    let target_node = (down + 1) % cluster.len();
    cluster.stop(target_node).await;
    cluster.restart(target_node).await;
    let key = fs::read_to_string(cluster.node(down).config.with_file_name("node.key"));
    let key = KeyPair::from_pem(&key.expect("a node's key")).expect("a key pair");
    let request = CertificateParams::default().serialize_request(&key);
    let request = request.expect("a request").pem().expect("by PEM");
    let auth = tailnet.at(target_node).auth_key(json!({})).await;
    let body = json!({ "key": secret(&auth), "csr": request, "name": "posing" });
    let refused = tailnet.at(target_node).send_join(body).await.expect(400);
    assert!(refused.text().contains("node's public key"), "{}", refused.text());
}

async fn a_sealed_node_reports_that_it_is_sealed(cluster: &mut TestCluster, tailnet: &Tailnet) {
    let key = tailnet.auth_key(json!({ "tags": ["tag:ci"] })).await;
    let machine = TestDevice::new("elsewhere");
    let joined = tailnet.join(secret(&key), &machine).await.expect(200);
    let identity = machine.identity(cluster, &joined);
    let sealed = 2;
    cluster.stop(sealed).await;
    let path = cluster.node(sealed).config.clone();
    let mut config: toml::Table = fs::read_to_string(&path)
        .expect("a configuration")
        .parse()
        .expect("TOML");
    config["seal"]
        .as_table_mut()
        .expect("a section")
        .remove("key_file");
    fs::write(&path, config.to_string()).expect("a configuration");
    cluster.spawn(sealed);
    eventually(
        "the node says that it is sealed",
        TIMEOUT,
        async || match cluster.status(sealed).await {
            Some(status) if status.sealed => Ok(()),
            other => Err(format!("{other:?}")),
        },
    )
    .await;
    let at = tailnet.at(sealed);
    for response in [
        at.get("tailnet/-/keys").await,
        at.get("tailnet/-/devices").await,
        at.post("tailnet/-/keys", json!({ "capabilities": { "devices": {} } }))
            .await,
    ] {
        assert_error(&response, 503, "sealed");
    }
    let joining = at.join(secret(&key), &machine).await.expect(503);
    assert!(joining.text().contains("sealed"), "{}", joining.text());
    let error = device_at(cluster, &identity, sealed).get(NAME, None).await;
    let error = error.err().expect("an error").to_string();
    assert!(error.contains("sealed"), "{error}");
    for node in [0, 1] {
        tailnet.at(node).join(secret(&key), &machine).await.expect(200);
        device_at(cluster, &identity, node)
            .get(NAME, None)
            .await
            .expect("a value");
    }
}

/// Tries each node in turn until one admits or rejects the device.
async fn join_at_any_node(tailnet: &Tailnet, key: &str, machine: &TestDevice) -> TestResponse {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let body = json!({ "key": key, "csr": machine.request(), "name": machine.name });
        match tailnet.try_to_join(body).await {
            Some(response) if ![429, 503].contains(&response.status) => return response,
            other => assert!(Instant::now() < deadline, "{other:?}"),
        }
    }
}

pub(crate) fn device_at(cluster: &TestCluster, identity: &Identity, node: usize) -> Client {
    cluster
        .client_as(Some(identity))
        .at(node)
        .with_timeout(STALENESS_BOUND * 5)
}

/// Whether a poll returns "not modified".
pub(crate) async fn poll_is_not_modified(client: &Client) -> bool {
    matches!(client.get_if_changed(NAME, 1).await, Ok(None))
}

pub(crate) fn certificate(joined: &TestResponse) -> Value {
    joined.json()["certificate"].clone()
}

fn device(joined: &TestResponse) -> String {
    joined.json()["device"].as_str().expect("an id").to_owned()
}

fn path_of(key: &Value) -> String {
    format!("tailnet/-/keys/{}", id(key))
}
