//! Verifying the nodes without a CA file: with the system's CAs, or with a fingerprint.

use super::{PASSWORD, User, start};
use conclave_testkit::TestCluster;
use rustls::{ServerConfig, crypto::ring};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::{
    fs,
    sync::{Arc, Mutex},
};
use tokio::{
    io::{AsyncBufRead, AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpListener,
};
use tokio_rustls::TlsAcceptor;

const ADA: &str = "token:userpass-ada/";
const AS_ADA: &str = "--method userpass --username ada";

pub(super) fn fingerprint(cluster: &TestCluster) -> String {
    let certificate = CertificateDer::from_pem_file(cluster.layout().ca_certificate());
    format!("{:x}", Sha256::digest(certificate.expect("a certificate")))
}

/// Reads the head of an HTTP/1.1 request.
pub(super) async fn read_head(stream: &mut (impl AsyncBufRead + Unpin)) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).await.is_ok_and(|bytes| bytes > 0) {}
    head
}

#[tokio::test]
async fn without_a_ca_the_systems_are_used() {
    let (cluster, _) = start().await;
    let mut user = User::new(&cluster);
    let (address, other_ca) = (cluster.api(0), cluster.layout().client_authority().0);
    // The timeout is longer than the test may take, because these failures must not be retried.
    let login = format!("login --addresses {address} {AS_ADA} --timeout 1h");
    user.export("SSL_CERT_FILE", "missing.pem");
    user.fail(
        &login,
        PASSWORD,
        6,
        "(SSL_CERT_FILE=missing.pem), because none were found",
    )
    .await;
    user.export("SSL_CERT_FILE", &other_ca);
    user.fail(
        &login,
        PASSWORD,
        6,
        "operator for its CA's fingerprint (--ca-sha256)",
    )
    .await;
    let follow = format!("events follow --addresses {address} --timeout 1h");
    user.fail(&follow, "", 6, "the system's CAs").await;

    let directory = user.home.path().join("cas");
    fs::create_dir(&directory).expect("a directory");
    fs::copy(&user.ca, directory.join("ca.pem")).expect("a copy");
    user.export("SSL_CERT_DIR", &directory);
    user.succeed(&login, PASSWORD).await;
    assert_eq!(user.succeed("get app/db", "").await, "value");
    assert!(user.succeed("doctor", "").await.contains("the system's CAs"));
    assert_eq!(user.json("token print --env").await["VAULT_CACERT"], "");
    let printed = user.succeed("login --print-command", "").await;
    assert_eq!(printed, format!("conclave login --addresses {address}\n"));

    // A CA file replaces the system's CAs.
    user.succeed(&format!("context set default --ca {}", other_ca.display()), "")
        .await;
    user.fail("whoami --timeout 1s", "", 6, "client-ca.pem").await;
    user.succeed("context set default --system-ca", "").await;
    user.assert_principal("whoami", ADA).await;
    user.succeed("logout", "").await;

    let key = user.home.path().join("key");
    cluster.succeed(&[
        "keys",
        "create",
        "--tag",
        "tag:ci",
        "--out",
        key.to_str().expect("UTF-8"),
    ]);
    user.succeed(
        &format!("join --addresses {address} --key-file key --name laptop"),
        "",
    )
    .await;
    user.assert_principal("whoami", "device:").await;
    user.succeed("join", "").await;
}

#[tokio::test]
async fn the_printed_command_logs_in_with_a_fingerprint() {
    let (cluster, root) = start().await;
    let (address, fingerprint) = (cluster.api(0), fingerprint(&cluster));
    let operator = User::new(&cluster);
    let cas = [
        cluster.layout().client_authority().0,
        cluster.layout().ca_certificate(),
    ];
    let bundle = cas.map(|path| fs::read(path).expect("a CA")).concat();
    fs::write(operator.home.path().join("bundle.pem"), bundle).expect("a file");
    let print = format!("login --print-command --addresses {address} --ca bundle.pem {AS_ADA}");
    let login = format!("login --addresses {address} --ca-sha256 {fingerprint} {AS_ADA}");
    assert_eq!(operator.succeed(&print, "").await, format!("conclave {login}\n"));
    assert!(!operator.contexts_file().exists());

    let user = User::new(&cluster);
    user.succeed(&login, PASSWORD).await;
    assert_eq!(
        user.json("context list").await[0]["ca_sha256"],
        json!(fingerprint)
    );
    // Older CLIs reject unknown keys, and read `ca` as a file.
    let text = fs::read_to_string(user.contexts_file()).expect("the contexts file");
    let file: Value = toml::from_str(&text).expect("TOML");
    let context = file["contexts"]["default"].as_object().expect("a context");
    let mut keys: Vec<&str> = context.keys().map(String::as_str).collect();
    keys.sort_unstable();
    assert_eq!(keys, ["addresses", "ca", "denies_anonymous", "login", "token"]);
    let cache = context["ca"].as_str().expect("a path");
    let read = |path: &str| CertificateDer::from_pem_file(path).expect("a certificate");
    assert_eq!(read(cache), read(&user.ca));
    fs::copy(cluster.layout().client_authority().0, cache).expect("a copy");
    user.assert_principal("whoami", ADA).await;
    assert_eq!(user.json("token print --env").await["VAULT_CACERT"], cache);
    assert_eq!(read(cache), read(&user.ca));

    let pairs: Vec<String> = (0..32)
        .map(|index| fingerprint[2 * index..][..2].to_uppercase())
        .collect();
    let mut script = User::new(&cluster);
    script.export("CONCLAVE_ADDRESSES", &address);
    script.export("CONCLAVE_TOKEN", root.token());
    for form in [
        format!("sha256 Fingerprint={}\n", pairs.join(":")),
        format!("SHA256:{fingerprint}"),
    ] {
        script.export("CONCLAVE_CA_SHA256", form);
        assert_eq!(script.succeed("get app/db", "").await, "value");
    }
    assert!(script.succeed("doctor", "").await.contains(&fingerprint));
    assert!(script.succeed("policy list", "").await.contains("app"));
    let run = "run --prefix app/ -- /usr/bin/printenv db CONCLAVE_CA_SHA256";
    assert_eq!(
        script.succeed(run, "").await,
        format!("value\nSHA256:{fingerprint}\n")
    );
    let shared = script.succeed("--json share", "note").await;
    let link = shared.split('"').find(|text| text.starts_with("https://"));
    assert_eq!(script.succeed("share open", link.expect("a link")).await, "note");
    script
        .fail("whoami --ca-sha256 abc", "", 2, "64 hexadecimal digits")
        .await;
    script.export("CONCLAVE_CA", cluster.layout().client_authority().0);
    script
        .fail("whoami", "", 2, "no certificate in it has the fingerprint")
        .await;
    script
        .succeed(&format!("whoami --ca-sha256 {fingerprint}"), "")
        .await;
}

#[tokio::test]
async fn a_ca_option_hides_the_variables_of_another_cluster() {
    let (cluster, _) = start().await;
    let mut user = User::new(&cluster);
    user.log_in_as_ada().await;
    let key = user.home.path().join("key");
    cluster.succeed(&[
        "keys",
        "create",
        "--tag",
        "tag:ci",
        "--out",
        key.to_str().expect("UTF-8"),
    ]);
    let shared = user.succeed("--json share", "note").await;
    let link = shared.split('"').find(|text| text.starts_with("https://"));
    let link = link.expect("a link");

    user.export("CONCLAVE_CA", cluster.layout().client_authority().0);
    user.export("CONCLAVE_CA_SHA256", "0".repeat(64));
    user.succeed(&format!("share open --check --ca {}", user.ca), link)
        .await;
    let open = format!("share open --ca-sha256 {}", fingerprint(&cluster));
    assert_eq!(user.succeed(&open, link).await, "note");
    user.succeed("join CLUSTER --key-file key --name laptop", "")
        .await;
}

#[tokio::test]
async fn a_server_that_only_has_the_cas_certificate_gets_no_credential() {
    let generate = || rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate");
    let (ca, server) = (generate().cert, generate());
    let key = PrivateKeyDer::Pkcs8(server.signing_key.serialize_der().into());
    let tls = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("TLS versions")
        .with_no_client_auth()
        .with_single_cert(vec![server.cert.der().clone()], key);
    let acceptor = TlsAcceptor::from(Arc::new(tls.expect("a configuration")));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let body = json!({"authorities": ca.pem()}).to_string();
    let requests = Arc::new(Mutex::new(Vec::new()));
    let received = requests.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let Ok(stream) = acceptor.accept(stream).await else {
                continue;
            };
            let mut stream = BufReader::new(stream);
            let head = read_head(&mut stream).await;
            received.lock().expect("a lock").push(head);
            let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            let _ = stream.write_all(response.as_bytes()).await;
            let _ = stream.shutdown().await;
        }
    });

    let mut user = User {
        home: tempfile::tempdir().expect("a home directory"),
        addresses: address.clone(),
        ca: String::new(),
        variables: Vec::new(),
    };
    user.export("CONCLAVE_TOKEN", "s.private");
    let cases = [
        (&ca.der()[..], "issued by another CA"),
        (&b"unknown"[..], "has no CA with the fingerprint"),
    ];
    for (certificate, message) in cases {
        let cluster = format!(
            "--addresses {address} --ca-sha256 {:x} --timeout 1h",
            Sha256::digest(certificate)
        );
        user.fail(&format!("login {cluster}"), "s.private", 6, message)
            .await;
        user.fail(&format!("events follow {cluster}"), "", 6, message)
            .await;
    }
    let requests = requests.lock().expect("a lock");
    assert_eq!(requests.len(), 4, "{requests:?}");
    for head in requests.iter() {
        assert!(
            head.starts_with("GET /conclave/v1/join ") && !head.contains("s.private"),
            "{head}"
        );
    }
    assert!(!user.contexts_file().exists());
}
