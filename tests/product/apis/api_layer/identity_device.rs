//! Authentication of devices. A device presents the certificate that the cluster issued, and has the grants
//! of its tags. Once a change is acknowledged it applies on every node, including open connections.

use conclave_client::ClientError;
use conclave_pki::{CaKind, CertificateAuthority, ClientName, CsrPublicKey, DeviceName, Validity};
use conclave_testkit::{
    Identity, TIMEOUT, TestCluster, eventually,
    node_files::{self, section},
    requests,
    setec::{Setec, TestResponse},
    tailscale::{Tailnet, TestDevice, secret},
};
use rcgen::{CertificateParams, KeyPair, SanType};
use serde_json::{Value, json};
use std::{fs, time::Duration};

const SECRET: &str = "ci/token";

/// An enrolled device with connections to every node.
struct EnrolledDevice {
    id: String,
    identity: Identity,
    http: Setec,
}

/// Starts three nodes at which `tag:ci` may read [`SECRET`].
async fn start() -> (TestCluster, Tailnet) {
    let cluster = TestCluster::builder()
        .nodes(3)
        .production()
        .grant("tag:ci", &["get", "info"], &["ci/*"])
        .grant("tag:none", &["get"], &["elsewhere"])
        .start()
        .await;
    Setec::administrator(&cluster).put(SECRET, b"value").await;
    let tailnet = Tailnet::full(&cluster).await;
    (cluster, tailnet)
}

/// Calls the next node immediately after each change, to catch a lagging node that uses stale state.
#[tokio::test]
async fn a_change_to_a_device_applies_immediately_at_every_node() {
    let (cluster, tailnet) = &start().await;
    for turn in 0..20 {
        let machine = join(cluster, tailnet, &format!("runner-{turn}"), "tag:ci").await;
        for node in 0..3 {
            machine.at(node).await.expect(200);
        }
        let [first, second, third] = [turn, turn + 1, turn + 2].map(|node| node % 3);
        machine.tag(&tailnet.at(first), "tag:none").await;
        machine.at(second).await.expect(403);
        machine.tag(&tailnet.at(second), "tag:ci").await;
        machine.at(third).await.expect(200);
        let path = format!("device/{}", machine.id);
        tailnet.at(first).delete(&path).await.expect(200);
        for node in [third, second, first] {
            // A lagging node learns of the deletion when its command is rejected, and gives the reason from
            // then on.
            machine.at(node).await.expect(403);
            let refused = machine.at(node).await.expect(403);
            assert!(refused.text().contains("deleted"), "{}", refused.text());
        }
    }
}

#[tokio::test]
async fn a_device_certificate_from_another_ca_is_denied() {
    let (cluster, tailnet) = &start().await;
    let machine = join(cluster, tailnet, "real", "tag:ci").await;
    let (certificate, key) = cluster.layout().client_authority();
    let clients = CertificateAuthority::load(CaKind::Clients, &certificate, &key).expect("the client CA");
    let uri = format!("{}dev/{}", DeviceName::SCHEME, machine.id);
    assert!(
        clients
            .issue_client(&ClientName::Uri(uri.clone()), Validity::days(1))
            .is_err()
    );

    // A self-signed certificate, and one from a CA with the same name as the real one.
    let key_pair = KeyPair::generate().expect("a key pair");
    let mut params = CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.subject_alt_names = vec![SanType::URI(uri.as_str().try_into().expect("ASCII"))];
    let by_himself = params.self_signed(&key_pair).expect("a certificate").pem();
    let request = CertificateParams::default().serialize_request(&key_pair);
    let request = request.expect("a request").pem().expect("by PEM");
    let requested = CsrPublicKey::of_request(&request).expect("a key");
    let name = DeviceName::parse(&uri).expect("a device's name");
    let other = CertificateAuthority::generate(CaKind::Devices, "dev", Validity::days(1)).expect("a CA");
    let by_another = other.certify_device(&name, &requested, Validity::days(1));
    for posing in [by_himself, by_another.expect("a certificate")] {
        let identity = Identity {
            certificate: cluster.path().join("posing.pem"),
            key: cluster.path().join("posing.key"),
        };
        fs::write(&identity.certificate, posing).expect("a file");
        fs::write(&identity.key, key_pair.serialize_pem()).expect("a file");
        for node in 0..3 {
            let http = Setec::new(cluster, Some(&identity)).at(node);
            get(&http).await.expect(403);
        }
    }
    machine.at(0).await.expect(200);
}

#[tokio::test]
async fn a_ca_rotation_keeps_devices_unless_it_follows_a_leak() {
    let (cluster, tailnet) = &start().await;
    let old = join(cluster, tailnet, "old", "tag:ci").await;
    let stdout = cluster.succeed(&["pki", "rotate"]);
    assert!(stdout.contains("stay valid until"), "{stdout}");
    let new = join(cluster, tailnet, "new", "tag:ci").await;
    for node in 0..3 {
        for machine in [&old, &new] {
            machine.at(node).await.expect(200);
            let reconnected = Setec::new(cluster, Some(&machine.identity)).at(node);
            get(&reconnected).await.expect(200);
        }
    }

    let rotated: Value =
        serde_json::from_str(&cluster.succeed(&["--json", "pki", "rotate", "--after-leak"])).expect("JSON");
    assert_eq!(rotated["earlier_until_ms"], Value::Null);
    for node in 0..3 {
        for machine in [&old, &new] {
            machine.at(node).await.expect(403);
        }
    }
    let again = join(cluster, tailnet, "again", "tag:ci").await;
    for node in [1, 2] {
        again.at(node).await.expect(200);
    }
    let recorded = requests::audit(cluster).await;
    let rotations = recorded.iter().filter(|record| {
        let detail = record.detail.as_deref().unwrap_or_default();
        detail.contains("certificate authority")
    });
    // The creation of the first CA, and two rotations.
    assert_eq!(rotations.count(), 3, "{recorded:#?}");
}

#[tokio::test]
async fn a_sealed_or_isolated_node_reports_an_outage_to_a_device() {
    let (cluster, tailnet) = &mut start().await;
    let machine = join(cluster, tailnet, "last", "tag:ci").await;
    node_files::configure(cluster, 2, |config| {
        section(config, "seal").remove("key_file");
    });
    cluster.stop(2).await;
    cluster.spawn(2);
    eventually("the node is up, and sealed", TIMEOUT, async || {
        let http = cluster.http(Some(&machine.identity));
        let request = http.post(format!("{}/api/get", cluster.api(2)));
        let request = request.header("sec-x-tailscale-no-browsers", "setec");
        let request = request.header("content-type", "application/json");
        let response = request.body(json!({ "Name": SECRET }).to_string()).send().await;
        let response = response.map_err(|error| error.to_string())?;
        let (status, body) = (response.status(), response.text().await.unwrap_or_default());
        if status.is_server_error() && body.contains("sealed") {
            Ok(())
        } else {
            Err(format!("{status}: {body}"))
        }
    })
    .await;
    machine.at(0).await.expect(200);

    // Without a quorum, the last node cannot confirm the device.
    for node in [1, 2] {
        cluster.kill(node).await;
    }
    let alone = cluster.client_as(Some(&machine.identity)).at(0);
    let alone = alone.with_timeout(Duration::from_secs(5));
    match alone.get(SECRET, None).await {
        Ok(_) => panic!("the node cannot confirm that the device still exists"),
        Err(ClientError::Denied(error)) => {
            panic!("the node cannot confirm that the device is deleted: {error}")
        }
        Err(_) => {}
    }
}

async fn join(cluster: &TestCluster, tailnet: &Tailnet, name: &str, tag: &str) -> EnrolledDevice {
    let key = tailnet.auth_key(json!({ "tags": [tag] })).await;
    let machine = TestDevice::new(name);
    let joined = tailnet.join(secret(&key), &machine).await.expect(200);
    let identity = machine.identity(cluster, &joined);
    EnrolledDevice {
        id: joined.json()["device"].as_str().expect("an id").to_owned(),
        http: Setec::new(cluster, Some(&identity)),
        identity,
    }
}

async fn get(http: &Setec) -> TestResponse {
    http.json("get", json!({ "Name": SECRET })).await
}

impl EnrolledDevice {
    /// Requests the secret from a node, reusing an open connection if there is one.
    async fn at(&self, node: usize) -> TestResponse {
        get(&self.http.at(node)).await
    }

    async fn tag(&self, tailnet: &Tailnet, tag: &str) {
        let path = format!("device/{}/tags", self.id);
        tailnet.post(&path, json!({ "tags": [tag] })).await.expect(200);
    }
}
