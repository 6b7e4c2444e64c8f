//! Certificate revocation. Every node rejects a revoked client or node certificate immediately and
//! permanently: on open connections, while sealed, and after restarts. Also covers the CRLs of an external
//! CA.

use crate::lone_node;
use conclave_cluster::{
    command::{Command, Operation, Outcome, SecretRef, Step},
    model::{NameHmac, SecretSettings},
    node::Cluster,
};
use conclave_identity::Revocations;
use conclave_pki::{CaKind, CertificateAuthority, ClientName, NodeName, Validity};
use conclave_proto::messages::{KnownCertificate, Status};
use conclave_raft::transport::certificates::{CertificatePresenter, Certificates, Fingerprint};
use conclave_testkit::{
    Identity, TIMEOUT, TestCluster, eventually,
    node_files::{self, section},
    requests,
};
use rcgen::{
    CertificateRevocationListParams, Issuer, KeyIdMethod, KeyPair, RevokedCertParams, SerialNumber,
    date_time_ymd,
};
use reqwest::Response;
use rustix::process::Signal;
use rustls_pki_types::{CertificateDer, pem::PemObject};
use std::{
    fs,
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering},
    time::{Duration, SystemTime},
};
use x509_parser::prelude::{FromDer, X509Certificate};

const APP: &str = "uri:app";
/// The time within which every node must reject a certificate, with a large margin for busy hosts.
const REVOCATION_TIMEOUT: Duration = Duration::from_secs(20);

#[tokio::test]
async fn a_revoked_client_certificate_is_rejected_permanently_by_every_node() {
    let mut cluster = TestCluster::builder()
        .production()
        .grant(APP, &["get", "info", "put"], &["app/*"])
        .start_only(&[])
        .launch();
    // One node stays sealed.
    node_files::configure(&cluster, 2, |config| {
        section(config, "seal").remove("key_file");
    });
    (0..3).for_each(|node| cluster.spawn(node));
    let (stolen, renewed) = (issue(&cluster, "stolen"), issue(&cluster, "renewed"));
    for node in 0..2 {
        let app = cluster.client_as(Some(&stolen)).at(node);
        eventually("the node is ready", TIMEOUT, async || {
            app.put("app/a", b"value")
                .await
                .map_err(|error| error.to_string())
        })
        .await;
    }
    let open_clients: Vec<reqwest::Client> = (0..3).map(|_| cluster.http(Some(&stolen))).collect();
    for (node, http) in open_clients.iter().enumerate() {
        health(&cluster, node, http).await.expect("a connection");
    }
    let mut streams = Vec::new();
    for (node, http) in open_clients[..2].iter().enumerate() {
        let url = format!("{}/conclave/v1/events/stream", cluster.api(node));
        let stream = http.get(url).send().await.expect("a stream");
        assert_eq!(stream.status(), 200);
        streams.push(stream);
    }

    let file = stolen.certificate.to_str().expect("a path in UTF-8");
    let stdout = cluster.succeed(&["pki", "revoke", file]);
    assert!(stdout.contains(APP) && stdout.contains("is revoked"), "{stdout}");
    let fingerprint = fingerprint_of(&stolen.certificate);
    let until_refused = async |cluster: &TestCluster, node: usize| {
        eventually("the node rejects it", REVOCATION_TIMEOUT, async || match health(
            cluster,
            node,
            &cluster.http(Some(&stolen)),
        )
        .await
        {
            Err(_) => Ok(()),
            Ok(status) => Err(format!("node {node} responds with {status}")),
        })
        .await;
    };
    for (node, http) in open_clients.iter().enumerate() {
        until_refused(&cluster, node).await;
        let again = health(&cluster, node, http).await;
        assert!(again.is_err(), "an open connection to node {node} still serves");
        // Another certificate for the same principal still works.
        health(&cluster, node, &cluster.http(Some(&renewed)))
            .await
            .expect("the new certificate");
    }
    for stream in streams {
        tokio::time::timeout(REVOCATION_TIMEOUT, read_to_end(stream))
            .await
            .expect("the stream closes");
    }
    let app = cluster.client_as(Some(&renewed)).at(0);
    assert_eq!(
        app.get("app/a", None).await.expect("the secret").value.as_slice(),
        b"value"
    );

    // Revocation is idempotent, and accepts a fingerprint in openssl's format.
    let pairs: Vec<&str> = (0..32).map(|byte| &fingerprint[2 * byte..2 * byte + 2]).collect();
    let stdout = cluster.succeed(&["pki", "revoke", "--fingerprint", &pairs.join(":").to_uppercase()]);
    assert!(stdout.contains("before"), "{stdout}");
    let listed = cluster.succeed(&["--json", "pki", "list"]);
    let listed: Vec<KnownCertificate> = listed
        .lines()
        .map(|line| serde_json::from_str(line).expect("a certificate"))
        .collect();
    let of = |identity: &Identity| {
        let fingerprint = fingerprint_of(&identity.certificate);
        listed.iter().find(|known| known.fingerprint == fingerprint)
    };
    let (old, new) = (
        of(&stolen).expect("the stolen one"),
        of(&renewed).expect("the new one"),
    );
    assert!(
        old.revoked && old.revoked_ms.is_some() && !new.revoked,
        "{listed:#?}"
    );
    assert_eq!((old.name.as_deref(), new.name.as_deref()), (Some(APP), Some(APP)));
    let recorded = requests::audit(&cluster).await;
    let what = format!("certificate revoke {fingerprint} of {APP}");
    assert!(
        recorded
            .iter()
            .any(|record| record.action == "operate" && record.detail.as_ref() == Some(&what)),
        "{recorded:#?}"
    );

    // Other principals cannot revoke, and callers cannot revoke their own certificate by mistake.
    let refused = cluster
        .command_as(Some(&renewed))
        .args(["pki", "revoke", file])
        .output()
        .expect("it runs");
    assert_eq!(refused.status.code(), Some(4), "{refused:?}");
    let own = cluster.administrator().certificate;
    let refused = cluster.run(&["pki", "revoke", own.to_str().expect("a path in UTF-8")]);
    let stderr = String::from_utf8_lossy(&refused.stderr);
    assert!(
        refused.status.code() == Some(5) && stderr.contains("you call with"),
        "{refused:?}"
    );

    for node in [0, 2] {
        cluster.kill(node).await;
        cluster.spawn(node);
        eventually("the node responds again", TIMEOUT, async || {
            health(&cluster, node, &cluster.http(Some(&renewed))).await
        })
        .await;
        until_refused(&cluster, node).await;
    }

    // A restored cluster keeps the revocations in the backup.
    let backup = cluster.path().join("backup");
    let backup = backup.to_str().expect("a path in UTF-8");
    cluster.succeed(&["backup", backup]);
    for node in 0..3 {
        cluster.kill(node).await;
    }
    fs::remove_dir_all(&cluster.node(0).data_dir).expect("the disk is wiped");
    let config = cluster.node(0).config.to_str().expect("a path in UTF-8");
    cluster.succeed(&["restore", backup, "--config", config]);
    cluster.restart(0).await;
    until_refused(&cluster, 0).await;
    health(&cluster, 0, &cluster.http(Some(&renewed)))
        .await
        .expect("the new certificate");
}

#[tokio::test]
async fn a_node_with_a_revoked_certificate_is_isolated_until_it_gets_a_new_one() {
    let mut cluster = TestCluster::builder().start().await;
    let behind = (cluster.leader().await + 1) % 3;
    let client = cluster.client().at((behind + 1) % 3);
    client.put("a", b"before").await.expect("a put");
    let stolen = cluster.node(behind).config.with_file_name("node.pem");
    let file = stolen.to_str().expect("a path in UTF-8").to_owned();
    let addresses = cluster.api((behind + 1) % 3);
    let revoke = |more: &[&str]| {
        let mut arguments = vec!["pki", "revoke", &file, "--addresses", &addresses];
        arguments.extend(more);
        cluster.run(&arguments)
    };
    let node_client = cluster.client_of((behind + 1) % 3);
    let fingerprint = fingerprint_of(&stolen);
    eventually("the node has presented it", TIMEOUT, async || {
        let known = node_client
            .certificates()
            .await
            .map_err(|error| error.to_string())?;
        let certificate = known
            .certificates
            .into_iter()
            .find(|known| known.fingerprint == fingerprint);
        match certificate {
            Some(certificate) if certificate.open_connections > 0 => Ok(()),
            certificate => Err(format!("{certificate:?}")),
        }
    })
    .await;
    let refused = revoke(&[]);
    let stderr = String::from_utf8_lossy(&refused.stderr);
    assert!(
        refused.status.code() == Some(5) && stderr.contains("a node uses"),
        "{refused:?}"
    );
    let done = revoke(&["--yes"]);
    assert!(done.status.success(), "{done:?}");

    let alone = async |status: Status| match status.staleness_ms {
        Some(ms) if ms < 3_000 => Err(format!("{ms} ms")),
        _ => Ok(status),
    };
    eventually("the node is isolated", TIMEOUT, async || {
        alone(cluster.status(behind).await.ok_or("no status")?).await
    })
    .await;
    client.put("a", b"without it").await.expect("a put");
    let written = cluster
        .status((behind + 1) % 3)
        .await
        .expect("a status")
        .applied_index;

    let authority = cluster.layout().ca_certificate();
    let authority =
        CertificateAuthority::load(CaKind::Nodes, &authority, &cluster.path().join("node-ca.key"))
            .expect("the node CA");
    let name = NodeName::new("dev", &cluster.node(behind).name).expect("a name");
    let issued = authority
        .issue_node(&name, Validity::days(1))
        .expect("a certificate");
    fs::write(&stolen, &issued.certificate_pem).expect("the certificate");
    fs::write(stolen.with_extension("key"), &*issued.private_key_pem).expect("its key");
    cluster.signal(behind, Signal::HUP);
    eventually("the node has caught up", TIMEOUT, async || {
        let status = cluster.status(behind).await.ok_or("no status")?;
        if status.applied_index >= written && status.staleness_ms.is_some_and(|ms| ms < 3_000) {
            Ok(())
        } else {
            Err(format!("{status:?}"))
        }
    })
    .await;
}

#[tokio::test]
async fn crls_are_reloaded_and_an_unreadable_one_changes_nothing() {
    let mut cluster = TestCluster::builder()
        .nodes(1)
        .production()
        .grant(APP, &["get", "put"], &["app/*"])
        .start_only(&[])
        .launch();
    let path = cluster.path().join("clients.crl");
    let (certificate, key) = cluster.layout().client_authority();
    let key = KeyPair::from_pem(&fs::read_to_string(key).expect("the CA's key")).expect("a key");
    let issuer =
        Issuer::from_ca_cert_pem(&fs::read_to_string(certificate).expect("the CA"), key).expect("the CA");
    // The CRL is long out of date, as when the job that publishes it fails.
    let publish = |revoked: &[&Identity]| {
        let revoked = revoked.iter().map(|identity| RevokedCertParams {
            serial_number: serial_of(&identity.certificate),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        });
        let list = CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(2021, 1, 1),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: revoked.collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let list = list.signed_by(&issuer).expect("a list");
        fs::write(&path, list.pem().expect("PEM")).expect("the list");
    };
    publish(&[]);
    node_files::configure(&cluster, 0, |config| {
        let path = path.to_str().expect("a path in UTF-8");
        section(config, "tls").insert("client_revocations".into(), path.into());
    });
    cluster.spawn(0);
    let (stolen, renewed) = (issue(&cluster, "stolen"), issue(&cluster, "renewed"));
    let open_client = cluster.http(Some(&stolen));
    eventually("the node responds", TIMEOUT, async || {
        health(&cluster, 0, &open_client).await
    })
    .await;
    assert!(requests::log(&cluster, 0).contains("is out of date"));
    let expiry = requests::metric(&cluster, 0, "conclave_revocation_lists_expiry_timestamp_seconds").await;
    assert!(expiry.is_nan() || expiry > 0.0, "{expiry}");

    publish(&[&stolen]);
    reload(&mut cluster, "conclave_reloads_total").await;
    eventually("it is rejected", REVOCATION_TIMEOUT, async || {
        match health(&cluster, 0, &open_client).await {
            Err(_) => Ok(()),
            Ok(status) => Err(status.to_string()),
        }
    })
    .await;
    assert!(health(&cluster, 0, &cluster.http(Some(&stolen))).await.is_err());
    let new = cluster.http(Some(&renewed));
    health(&cluster, 0, &new).await.expect("the new certificate");

    fs::write(&path, "nonsense").expect("a file");
    reload(&mut cluster, "conclave_reload_errors_total").await;
    assert!(health(&cluster, 0, &cluster.http(Some(&stolen))).await.is_err());
    health(&cluster, 0, &new).await.expect("the new certificate");
    assert!(requests::log(&cluster, 0).contains("clients.crl: "));
}

/// A node cannot know the revocations more recently than one round trip ago, whatever the staleness bound.
#[tokio::test]
async fn certificate_callers_are_served_with_any_staleness_bound() {
    let cluster = TestCluster::builder()
        .nodes(3)
        .setting("cluster.staleness_bound_ms", "1")
        .launch();
    let client = cluster.client();
    eventually("the cluster is ready", TIMEOUT, async || {
        let put = client.put("a", b"value").await;
        put.map_err(|error| error.to_string())
    })
    .await;
    for _ in 0..20 {
        let secret = client.get("a", None).await.expect("the secret");
        assert_eq!(secret.value.as_slice(), b"value");
    }
}

mod slow {
    use super::*;

    /// An operator who repairs a cluster must see its members, even on a node whose revocation list is stale.
    #[tokio::test]
    async fn a_partitioned_node_lists_members_and_certificates() {
        let mut cluster = TestCluster::builder().nodes(3).start().await;
        cluster.client().put("a", b"value").await.expect("a put");
        for node in [0, 1] {
            cluster.kill(node).await;
        }
        eventually("the quorum is lost", TIMEOUT, async || {
            match cluster.status(2).await {
                Some(status) if status.quorum_lost => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await;
        let left = cluster.client_of(2).with_timeout(Duration::from_secs(2));
        assert!(left.get("a", None).await.is_err(), "it serves nothing else");
        let members = cluster.succeed(&["cluster", "list"]);
        for node in 0..3 {
            assert!(members.contains(&cluster.node(node).name), "{members}");
        }
        let certificates = cluster.succeed(&["pki", "list"]);
        assert!(certificates.lines().count() > 1, "{certificates}");
    }
}

/// An attacker with a node certificate but no keys deletes the stored revocations.
#[tokio::test]
async fn a_revocation_cannot_be_undone() {
    let folder = tempfile::tempdir().expect("a directory");
    let cluster = lone_node::start(folder.path()).await;
    let follow =
        |certificates: &Arc<Certificates>| follow(&cluster, certificates, &[], Duration::from_secs(2));
    let certificates = Arc::new(Certificates::default());
    let revocations = follow(&certificates);
    let soon = || tokio::time::Instant::now() + TIMEOUT;
    let stolen = Fingerprint::of(b"stolen");
    assert!(
        revocations
            .revoke(stolen, &[], soon())
            .await
            .expect("it is revoked")
    );
    assert!(
        !revocations
            .revoke(stolen, &[], soon())
            .await
            .expect("it was revoked")
    );
    eventually("it is known", TIMEOUT, async || {
        certificates
            .is_revoked(&stolen)
            .then_some(())
            .ok_or("not yet".to_owned())
    })
    .await;
    let all = revocations.all().expect("a state");
    assert_eq!((all.len(), all[0].fingerprint), (1, Some(stolen)));

    let secrets = cluster.view().secrets(None, 100).expect("a state");
    let (secret, _) = secrets
        .into_iter()
        .find(|(_, record)| {
            let place = record.place.expect("the revocation is stored");
            place.namespace == NameHmac::SYSTEM_NAMESPACE && place.name.0 == stolen.start()
        })
        .expect("the revocation");
    let at = SecretRef::Id(secret);
    let unprotect = Operation::Configure {
        at,
        metadata: None,
        settings: Some(SecretSettings::default()),
    };
    let delete = Operation::Delete {
        at,
        recoverable_ms: None,
    };
    for operation in [unprotect, delete] {
        let step = Step {
            preconditions: Vec::new(),
            operation,
            audit: None,
        };
        let command = Command {
            guards: Vec::new(),
            steps: vec![step],
        };
        let response = cluster.propose(command, soon()).await.expect("an outcome");
        assert!(matches!(response.outcome, Outcome::Done(_)), "{response:?}");
        cluster.wait_applied(response.index, soon()).await;
    }
    let after_a_restart = Arc::new(Certificates::default());
    let revocations = follow(&after_a_restart);
    assert!(after_a_restart.is_revoked(&stolen) && certificates.is_revoked(&stolen));
    let all = revocations.all().expect("a state");
    assert_eq!(
        (all.len(), all[0].fingerprint, all[0].start),
        (1, None, stolen.start())
    );
    cluster.shutdown(Duration::from_secs(1)).await;
}

/// An operator revokes many made-up fingerprints.
#[tokio::test]
async fn made_up_fingerprints_cannot_crowd_out_real_revocations() {
    let folder = tempfile::tempdir().expect("a directory");
    let cluster = lone_node::start(folder.path()).await;
    let certificates = Arc::new(Certificates::default());
    let authority = CertificateAuthority::generate(CaKind::Clients, "test", Validity::days(2)).expect("a CA");
    let trusted = folder.path().join("clients.pem");
    fs::write(&trusted, authority.certificate_pem()).expect("a file");
    let revocations = follow(&cluster, &certificates, &[trusted], Duration::from_secs(2));
    let invented = |number: usize| Fingerprint::of(&number.to_be_bytes());
    certificates.revoke((0..10_000).map(|number| invented(number).start()));
    let soon = || tokio::time::Instant::now() + TIMEOUT;
    let issued = |authority: &CertificateAuthority, name: &str| {
        let name = ClientName::parse(name).expect("a principal");
        let issued = authority
            .issue_client(&name, Validity::days(1))
            .expect("a certificate");
        CertificateDer::from_pem_slice(issued.certificate_pem.as_bytes()).expect("a certificate")
    };

    let stolen = issued(&authority, APP);
    let fingerprint = Fingerprint::of(&stolen);
    let refused = revocations
        .revoke(fingerprint, &[], soon())
        .await
        .expect_err("it is unknown");
    assert!(refused.to_string().contains("give the certificate"), "{refused}");
    let done = revocations.revoke(fingerprint, &[stolen], soon()).await;
    assert!(done.expect("it is revoked"));

    let other = CertificateAuthority::generate(CaKind::Clients, "test", Validity::days(2)).expect("a CA");
    let strange = issued(&other, APP);
    let fingerprint = Fingerprint::of(&strange);
    let refused = revocations.revoke(fingerprint, &[strange], soon()).await;
    assert!(refused.is_err(), "another CA's");
    // A client presented this certificate, so a trusted CA issued it.
    let by = CertificatePresenter::Client("127.0.0.1:1".into());
    drop(certificates.in_use(fingerprint, APP.into(), by, SystemTime::now()));
    let done = revocations.revoke(fingerprint, &[], soon()).await;
    assert!(done.expect("it is revoked"));
    cluster.shutdown(Duration::from_secs(1)).await;
}

/// The host was suspended and resumed, like a laptop or a virtual machine.
#[tokio::test]
async fn revocation_state_is_stale_after_a_suspend() {
    let folder = tempfile::tempdir().expect("a directory");
    let (cluster, suspended_ms) = lone_node::start_with_fast_clocks(folder.path()).await;
    // The bound is long enough that no new confirmation happens during the test.
    let revocations = follow(&cluster, &Arc::default(), &[], 8 * TIMEOUT);
    let now = tokio::time::Instant::now;
    assert!(revocations.are_known(now() + TIMEOUT).await);
    assert!(revocations.are_known(now()).await);
    let an_hour_ms = 3_600_000;
    suspended_ms.store(an_hour_ms, Ordering::SeqCst);
    assert!(!revocations.are_known(now()).await);
    cluster.shutdown(Duration::from_secs(1)).await;
}

fn follow(
    cluster: &Cluster,
    certificates: &Arc<Certificates>,
    authorities: &[PathBuf],
    bound: Duration,
) -> Arc<Revocations> {
    Revocations::follow(cluster.clone(), certificates.clone(), authorities.to_vec(), bound).expect("a state")
}

/// Issues another certificate for [`APP`].
fn issue(cluster: &TestCluster, file: &str) -> Identity {
    let (certificate, key) = cluster.layout().client_authority();
    let authority = CertificateAuthority::load(CaKind::Clients, &certificate, &key).expect("the client CA");
    let name = ClientName::parse(APP).expect("a principal");
    let issued = authority
        .issue_client(&name, Validity::days(1))
        .expect("a certificate");
    let path = |ending: &str| cluster.path().join(format!("{file}.{ending}"));
    let identity = Identity {
        certificate: path("pem"),
        key: path("key"),
    };
    issued
        .write(&identity.certificate, &identity.key)
        .expect("the files");
    identity
}

fn fingerprint_of(certificate: &Path) -> String {
    let leaf = CertificateDer::from_pem_file(certificate).expect("a certificate");
    Fingerprint::of(&leaf).to_string()
}

fn serial_of(certificate: &Path) -> SerialNumber {
    let leaf = CertificateDer::from_pem_file(certificate).expect("a certificate");
    let (_, leaf) = X509Certificate::from_der(&leaf).expect("a certificate");
    SerialNumber::from_slice(leaf.raw_serial())
}

/// Requests a node's health, which needs no permission, to find out whether it accepts the client's
/// certificate.
async fn health(cluster: &TestCluster, node: usize, http: &reqwest::Client) -> Result<u16, String> {
    let url = format!("{}/conclave/v1/health", cluster.api(node));
    let response = http.get(url).send().await.map_err(|error| error.to_string())?;
    Ok(response.status().as_u16())
}

async fn read_to_end(mut stream: Response) {
    while let Ok(Some(_)) = stream.chunk().await {}
}

async fn reload(cluster: &mut TestCluster, counter: &str) {
    let before = requests::metric(cluster, 0, counter).await;
    cluster.signal(0, Signal::HUP);
    eventually("the node has reloaded", TIMEOUT, async || {
        let now = requests::metric(cluster, 0, counter).await;
        (now > before).then_some(()).ok_or(format!("{counter} {now}"))
    })
    .await;
}
