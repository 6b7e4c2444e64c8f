//! Client certificate authentication: the principal that a certificate maps to, certificates that fail the
//! handshake, and when a caller without one is `dev`.

use conclave_client::ClientError;
use conclave_pki::{write_certificate, write_private_key};
use conclave_proto::events::StreamRequest;
use conclave_testkit::{
    Identity, TIMEOUT, TestCluster, eventually,
    node_files::{self, section},
    requests,
};
use rcgen::{
    CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair, SanType,
};
use rustix::process::Signal;
use serde_json::json;
use std::{
    fs,
    time::{Duration, SystemTime},
};

#[tokio::test]
async fn a_certificate_names_one_principal() {
    let mut cluster = TestCluster::builder()
        .nodes(1)
        .production()
        .grant("uri:spiffe://prod/app", &["get", "put"], &["uri/*"])
        .grant("email:app@example.org", &["get", "put"], &["email/*"])
        .grant("dns:app.example.org", &["get", "put"], &["dns/*"])
        .grant("cn:app@example.org", &["get", "put"], &["cn/*"])
        .start()
        .await;
    // A principal includes its type, so the same name with two types is two principals.
    let principals = [
        ("uri:spiffe://prod/app", "uri/a"),
        ("email:app@example.org", "email/a"),
        ("dns:app.example.org", "dns/a"),
    ];
    for (principal, own) in principals {
        let client = cluster.client_as(Some(&cluster.identity(principal)));
        assert_eq!(client.put(own, b"value").await, Ok(1), "{principal}");
        for other in ["uri/a", "email/a", "dns/a", "cn/a"]
            .into_iter()
            .filter(|name| *name != own)
        {
            let refused = client.put(other, b"value").await;
            assert!(
                matches!(refused, Err(ClientError::Denied(_))),
                "{principal}: {refused:?}"
            );
        }
    }
    let common = issue_client_certificate(&cluster, "common", |params| {
        common_name(params, "app@example.org")
    });
    assert_eq!(
        cluster.client_as(Some(&common)).put("cn/a", b"value").await,
        Ok(1)
    );
    // The first name type that is present wins, and the other names grant nothing.
    let several = issue_client_certificate(&cluster, "several", |params| {
        common_name(params, "app@example.org");
        params.subject_alt_names = vec![
            dns("one.example.org"),
            dns("two.example.org"),
            email("app@example.org"),
        ];
    });
    let client = cluster.client_as(Some(&several));
    assert_eq!(client.put("email/b", b"value").await, Ok(1));
    assert!(matches!(
        client.put("cn/b", b"value").await,
        Err(ClientError::Denied(_))
    ));

    // Identity headers in a request are ignored.
    let http = cluster.http(Some(&several));
    let response = http
        .post(format!("{}/api/get", cluster.api(0)))
        .header("content-type", "application/json")
        .header("sec-x-tailscale-no-browsers", "setec")
        .header("x-forwarded-for", "127.0.0.1")
        .header("x-forwarded-client-cert", "URI=spiffe://prod/app")
        .header("tailscale-user-login", "root@example.org")
        .body(json!({"Name": "uri/a"}).to_string())
        .send()
        .await;
    assert_eq!(requests::status_and_body(response).await.0, 403);

    let recorded = requests::audit(&cluster).await;
    for principal in [
        "uri:spiffe://prod/app",
        "email:app@example.org",
        "dns:app.example.org",
        "cn:app@example.org",
    ] {
        let is_recorded = recorded
            .iter()
            .any(|record| record.principal.as_deref() == Some(principal));
        assert!(is_recorded, "{principal}: {recorded:#?}");
    }
    certificates_that_fail_the_handshake(&cluster).await;
    without_a_certificate(&cluster).await;
    a_client_ca_bundle_with_the_node_ca_is_rejected(&mut cluster).await;
}

async fn a_client_ca_bundle_with_the_node_ca_is_rejected(cluster: &mut TestCluster) {
    let (bundle, _) = cluster.layout().client_authority();
    let read = |path| fs::read_to_string(path).expect("a CA");
    let both = format!("{}\n{}", read(&bundle), read(&cluster.layout().ca_certificate()));
    fs::write(&bundle, both).expect("written");
    let failed = requests::metric(cluster, 0, "conclave_reload_errors_total").await;
    cluster.signal(0, Signal::HUP);
    eventually("the reload failed", TIMEOUT, async || {
        let now = requests::metric(cluster, 0, "conclave_reload_errors_total").await;
        if now > failed {
            Ok(())
        } else {
            Err(format!("{now} failed"))
        }
    })
    .await;
    requests::wait_for_log(cluster, 0, "CA in common").await;
    assert!(cluster.client().list().await.is_ok());
}

async fn certificates_that_fail_the_handshake(cluster: &TestCluster) {
    let past = SystemTime::now() - Duration::from_secs(3600);
    let spiffe = || uri("spiffe://prod/app");
    let bad = [
        (
            "two URIs",
            "more than one URI name",
            issue_client_certificate(cluster, "two", |params| {
                params.subject_alt_names = vec![spiffe(), uri("spiffe://prod/b")]
            }),
        ),
        (
            "a control character",
            "control character",
            issue_client_certificate(cluster, "control", |params| {
                common_name(params, "app\n@example.org")
            }),
        ),
        (
            "no name",
            "has no URI",
            issue_client_certificate(cluster, "nameless", |_| {}),
        ),
        (
            "a node's name from the client CA",
            "a node certificate cannot be used as a client certificate",
            issue_client_certificate(cluster, "posing", |params| {
                params.subject_alt_names = vec![uri("conclave://dev/node-1"), spiffe()];
            }),
        ),
        (
            "expired",
            "expired on",
            issue_client_certificate(cluster, "expired", |params| {
                params.subject_alt_names = vec![spiffe()];
                params.not_before = (past - Duration::from_secs(3600)).into();
                params.not_after = past.into();
            }),
        ),
        (
            "a server's",
            "lacks the extended key usage clientAuth",
            issue_client_certificate(cluster, "server", |params| {
                params.subject_alt_names = vec![spiffe()];
                params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
            }),
        ),
        ("a node's own", "no CA that the node trusts", {
            let folder = cluster.node(0).config.with_file_name("");
            Identity {
                certificate: folder.join("node.pem"),
                key: folder.join("node.key"),
            }
        }),
        ("another CA's", "no CA that the node trusts", {
            let stranger = KeyPair::generate().expect("a key");
            let mut params = CertificateParams::default();
            params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
            let issuer = Issuer::new(params, stranger);
            issue_certificate(cluster, "stranger", &issuer, |params| {
                params.subject_alt_names = vec![spiffe()]
            })
        }),
    ];
    let before = requests::metric(cluster, 0, "conclave_refused_connections_total").await;
    for (what, reason, identity) in &bad {
        let http = cluster.http(Some(identity));
        let response = requests::setec(&http, cluster, 0, "list", json!({})).await;
        assert!(response.is_err(), "{what}: {response:?}");
        // The Rust client reports the problem immediately and does not retry.
        let client = cluster.client_as(Some(identity)).with_timeout(LONG_TIMEOUT);
        let mut follower = client.follow_events(StreamRequest::default());
        let (list_error, followed) = (client.list().await.err(), follower.next().await.err());
        for refused in [list_error, followed] {
            let message = match refused {
                Some(ClientError::Denied(message)) => message,
                other => panic!("{what}: {other:?}"),
            };
            assert!(message.contains(reason), "{what}: {message}");
        }
    }
    let refused = requests::metric(cluster, 0, "conclave_refused_connections_total").await - before;
    assert!(refused >= bad.len() as f64, "{refused} were counted");
    assert!(cluster.client().list().await.is_ok(), "the node is unharmed");
}

/// A client timeout so long that the test fails if the client retries until it expires.
const LONG_TIMEOUT: Duration = Duration::from_secs(3600);

/// Checks that a caller without a certificate gets 403, is logged and counted in a metric, and is not
/// audited.
async fn without_a_certificate(cluster: &TestCluster) {
    let records = requests::audit(cluster).await.len();
    let entries = cluster.status(0).await.expect("a status").last_log_index;
    let counted = requests::metric(cluster, 0, "conclave_unidentified_callers_total").await;
    let nobody = cluster.http(None);
    for method in ["list", "get", "put", "delete"].into_iter().cycle().take(40) {
        let body = json!({"Name": "uri/a", "Value": "eA=="});
        let (status, text) =
            requests::status_and_body(requests::setec(&nobody, cluster, 0, method, body).await).await;
        assert_eq!(status, 403, "{text}");
        assert!(text.contains("could not be identified"), "{text}");
    }
    for route in ["status", "cluster", "seal"] {
        let response = nobody
            .get(format!("{}/conclave/v1/{route}", cluster.api(0)))
            .send()
            .await;
        assert_eq!(requests::status_and_body(response).await.0, 403, "{route}");
    }
    let health = nobody
        .get(format!("{}/conclave/v1/health", cluster.api(0)))
        .send()
        .await;
    assert_eq!(
        requests::status_and_body(health).await.0,
        200,
        "health needs no authentication"
    );
    let refused = requests::metric(cluster, 0, "conclave_unidentified_callers_total").await - counted;
    assert_eq!(refused, 43.0);
    requests::wait_for_log(cluster, 0, "no client certificate was presented").await;
    // Allow for status requests, ticks and earlier aggregated denials, but not for these 43 denials.
    let now = cluster.status(0).await.expect("a status").last_log_index;
    assert!(now <= entries.map(|index| index + 20), "{entries:?} to {now:?}");
    let by_nobody: Vec<_> = requests::audit(cluster)
        .await
        .split_off(records)
        .into_iter()
        .filter(|record| record.principal.as_deref() != Some("uri:conclave-dev://client"))
        .collect();
    assert!(by_nobody.is_empty(), "{by_nobody:#?}");
}

#[tokio::test]
async fn dev_access_requires_a_dev_cluster_on_loopback_without_a_tailnet() {
    // In a dev cluster, a caller without a certificate is `dev` and has all permissions. Every start warns
    // about that.
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    let nobody = cluster.client_as(None);
    assert_eq!(nobody.put("dev/a", b"value").await, Ok(1));
    assert!(nobody.status().await.expect("a status").dev);
    let records = requests::audit(&cluster).await;
    let by_dev = |action: &str| {
        records
            .iter()
            .any(|record| record.action == action && record.principal.as_deref() == Some("dev"))
    };
    assert!(by_dev("put"), "{records:#?}");
    let loud = |cluster: &TestCluster| {
        requests::log(cluster, 0)
            .matches("THIS IS A DEVELOPMENT CLUSTER")
            .count()
    };
    assert_eq!(loud(&cluster), 1);
    cluster.stop(0).await;
    cluster.restart(0).await;
    assert_eq!(loud(&cluster), 2);
    // A caller with a certificate still has only its own permissions.
    let known = cluster.client_as(Some(&cluster.identity("uri:nobody")));
    assert!(matches!(
        known.get("dev/a", None).await.err(),
        Some(ClientError::Denied(_))
    ));

    // Without `dev` in the configuration, callers without a certificate are unauthenticated.
    cluster.stop(0).await;
    node_files::configure(&cluster, 0, |config| {
        config.insert("dev".into(), false.into());
        config.remove("root_token_file");
    });
    cluster.restart(0).await;
    assert_denies_anonymous_callers(&cluster).await;
    assert_eq!(loud(&cluster), 2);
    // With `dev`, a node refuses to start if other hosts can reach it or if it is on a tailnet.
    cluster.stop(0).await;
    for (name, key, value) in [
        (
            "metrics",
            "listen",
            toml::Value::from(format!("0.0.0.0:{}", cluster.node(0).ports.metrics)),
        ),
        ("tailscale", "enabled", true.into()),
    ] {
        let config = fs::read_to_string(&cluster.node(0).config).expect("a configuration");
        node_files::configure(&cluster, 0, |config| {
            config.insert("dev".into(), true.into());
            section(config, name).insert(key.into(), value);
        });
        cluster.spawn(0);
        assert!(!cluster.wait_for_exit(0).await.success(), "{name}.{key}");
        requests::wait_for_log(&cluster, 0, &format!("{name}.{key}")).await;
        fs::write(&cluster.node(0).config, config).expect("a configuration");
    }
    drop(cluster);

    // A cluster that was not bootstrapped as a dev cluster never becomes one.
    let mut cluster = TestCluster::builder().nodes(1).production().start().await;
    assert_denies_anonymous_callers(&cluster).await;
    cluster.stop(0).await;
    node_files::configure(&cluster, 0, |config| {
        config.insert("dev".into(), true.into());
    });
    cluster.restart(0).await;
    assert_denies_anonymous_callers(&cluster).await;
    assert!(!cluster.client().status().await.expect("a status").dev);
    assert_eq!(loud(&cluster), 0);
}

async fn assert_denies_anonymous_callers(cluster: &TestCluster) {
    let nobody = cluster.client_as(None);
    let refused = eventually("the node responds", TIMEOUT, async || {
        match nobody.get("dev/a", None).await {
            Err(error @ ClientError::Unavailable(_)) => Err(error.to_string()),
            Err(error) => Ok(error),
            Ok(_) => panic!("an unauthenticated caller was accepted"),
        }
    })
    .await;
    assert!(matches!(refused, ClientError::Denied(_)), "{refused:?}");
}

/// Issues an unusual certificate from the client CA.
fn issue_client_certificate(
    cluster: &TestCluster,
    file: &str,
    change: impl FnOnce(&mut CertificateParams),
) -> Identity {
    let (certificate, key) = cluster.layout().client_authority();
    let key = KeyPair::from_pem(&fs::read_to_string(key).expect("the CA's key")).expect("a key");
    let certificate = fs::read_to_string(certificate).expect("the CA");
    let issuer = Issuer::from_ca_cert_pem(&certificate, key).expect("the CA");
    issue_certificate(cluster, file, &issuer, change)
}

fn issue_certificate(
    cluster: &TestCluster,
    file: &str,
    issuer: &Issuer<'_, KeyPair>,
    change: impl FnOnce(&mut CertificateParams),
) -> Identity {
    let now = SystemTime::now();
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.not_before = (now - Duration::from_secs(3600)).into();
    params.not_after = (now + Duration::from_secs(3600)).into();
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    change(&mut params);
    let key = KeyPair::generate().expect("a key");
    let certificate = params.signed_by(&key, issuer).expect("a certificate");
    let identity = Identity {
        certificate: cluster.path().join(format!("made-{file}.pem")),
        key: cluster.path().join(format!("made-{file}.key")),
    };
    write_certificate(&identity.certificate, &certificate.pem()).expect("a file");
    write_private_key(&identity.key, &key.serialize_pem()).expect("a file");
    identity
}

fn common_name(params: &mut CertificateParams, name: &str) {
    params.distinguished_name.push(DnType::CommonName, name);
}

fn uri(name: &str) -> SanType {
    SanType::URI(name.try_into().expect("ASCII"))
}

fn dns(name: &str) -> SanType {
    SanType::DnsName(name.try_into().expect("ASCII"))
}

fn email(name: &str) -> SanType {
    SanType::Rfc822Name(name.try_into().expect("ASCII"))
}
