//! Tests of which server certificates outbound connections accept.

use conclave_client::{Client, KeyedClient, Settings};
use conclave_testkit::{
    TestCluster,
    providers::{MockProvider, assert_error, ca, claims, enable, import_from, issue, login, params},
    signer::Signer,
    vault::Vault,
};
use rcgen::{BasicConstraints, Certificate, CertificateParams, IsCa, KeyPair, date_time_ymd};
use serde_json::json;
use std::{fs, time::Duration};

/// A certificate as `openssl req -x509` creates it: self-signed, and marked as a CA.
fn self_signed(change: impl FnOnce(&mut CertificateParams)) -> (Certificate, KeyPair) {
    let (mut params, key) = (params("self-signed"), KeyPair::generate().expect("a key"));
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    change(&mut params);
    (params.self_signed(&key).expect("a certificate"), key)
}

#[tokio::test]
async fn a_configured_server_certificate_is_trusted_while_it_is_valid_for_the_host() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    enable(&root, "jwt").await;
    let [ca_file, token_file] = ["pinned.pem", "token"].map(|name| cluster.path().join(name));
    fs::write(&token_file, "s.token").expect("a file");
    let other_host = CertificateParams::new(["other.example".to_owned()])
        .expect("a name")
        .subject_alt_names;

    for (tls, problem) in [
        (self_signed(|_| {}), None),
        (issue(&ca("not configured"), &params("leaf")), None),
        (
            self_signed(|params| params.not_after = date_time_ymd(2020, 1, 1)),
            Some("expired on 2020"),
        ),
        (
            self_signed(|params| params.subject_alt_names = other_host),
            Some("is for other hosts"),
        ),
    ] {
        let provider = MockProvider::start(&Signer::new("one"), Some(&tls)).await;
        fs::write(&ca_file, tls.0.pem()).expect("a file");
        let config = json!({"jwks_url": provider.jwks_url(), "jwks_ca_pem": tls.0.pem()});
        let written = root.post("auth/jwt/config", config).await;
        // The client of the CLI, with the mock as its node.
        let settings = Settings {
            addresses: vec![provider.url().to_owned()],
            authority: ca_file.clone(),
            identity: None,
            timeout: Duration::from_secs(if problem.is_some() { 2 } else { 30 }),
        };
        let fetched = KeyedClient::of_cluster(&Client::new(&settings).expect("a client"))
            .get("/keys")
            .await;
        let fetched = fetched
            .map(|response| response.status.as_u16())
            .map_err(|error| error.to_string());
        if let Some(problem) = problem {
            assert_error(&written, 400, problem);
            assert!(
                fetched.as_ref().is_err_and(|error| error.contains(problem)),
                "{fetched:?}"
            );
            assert_eq!(provider.server.request_count(), 0);
        } else {
            written.expect(204);
            assert_eq!(fetched, Ok(200));
            let output = import_from(&cluster, provider.url(), &token_file, Some(&ca_file)).await;
            assert_eq!(provider.take_last_token(), "s.token", "{output:?}");
        }
    }
}

#[tokio::test]
async fn system_cas_are_needed_only_for_https_without_a_configured_ca() {
    let directory = tempfile::tempdir().expect("a directory");
    let (system_file, empty) = (
        directory.path().join("system.pem"),
        directory.path().join("empty"),
    );
    fs::write(&system_file, "").expect("a file");
    fs::create_dir(&empty).expect("a directory");
    let cluster = TestCluster::builder()
        .nodes(1)
        .environment("SSL_CERT_FILE", &system_file)
        .environment("SSL_CERT_DIR", &empty)
        .start()
        .await;
    let root = Vault::root(&cluster);
    enable(&root, "jwt").await;
    enable(&root, "kubernetes").await;
    let (signer, public_ca) = (Signer::new("one"), ca("public"));
    let plain = MockProvider::start(&signer, None).await;
    let public = MockProvider::start(&signer, Some(&issue(&public_ca, &params("public")))).await;
    let private = MockProvider::start(&signer, Some(&self_signed(|_| {}))).await;
    let configure = async |provider: &MockProvider| {
        root.post("auth/jwt/config", json!({"jwks_url": provider.jwks_url()}))
            .await
    };

    assert_error(&configure(&plain).await, 200, "without TLS");
    assert_error(&configure(&public).await, 400, "ca-certificates");

    // The import needs none either, and does not send its token for a loopback address to a proxy.
    let proxy = MockProvider::start(&signer, None).await;
    let mut import = tokio::process::Command::from(cluster.command());
    import
        .args(["import", "vault", "--address", plain.url()])
        .env("VAULT_TOKEN", "s.token")
        .env("SSL_CERT_FILE", &system_file)
        .env("SSL_CERT_DIR", &empty)
        .env("HTTP_PROXY", proxy.url())
        .env_remove("NO_PROXY")
        .env_remove("no_proxy");
    let output = import.output().await.expect("it runs");
    assert_eq!(
        (plain.take_last_token().as_str(), proxy.server.request_count()),
        ("s.token", 0),
        "{output:?}"
    );

    fs::write(&system_file, public_ca.pem()).expect("a file");
    configure(&public).await.expect(204);
    assert_error(
        &configure(&private).await,
        400,
        "not issued by a CA that this system trusts",
    );
    let kubernetes = json!({"kubernetes_host": public.url(), "disable_local_ca_jwt": true});
    root.post("auth/kubernetes/config", kubernetes).await.expect(204);
    login(&root, "kubernetes", &signer.sign(&claims()))
        .await
        .expect(200);

    // A configured CA replaces the system's.
    let other_ca = json!({"jwks_url": public.jwks_url(), "jwks_ca_pem": ca("other").pem()});
    assert_error(&root.post("auth/jwt/config", other_ca).await, 400, "another CA");
}
