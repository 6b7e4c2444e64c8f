//! A real nginx checks client certificates, by CRLs and by cached OCSP responses, through root rotations and a failover.

use super::Fixture;
use crate::replication::standby::start_with_standby;
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually, loopback,
    node_files::{configure, section},
    prerequisites::install,
    programs::nginx_main_file,
    vault::Vault,
};
use std::{fs, net::SocketAddr, time::Duration};
use tokio::{
    net::TcpStream,
    process::{Child, Command},
};

const CRLS: &str = "ssl_crl all.crl;";
const OCSP: &str = "ssl_ocsp on; ssl_ocsp_cache shared:ocsp:1m;";

struct Nginx {
    _process: Child,
    address: SocketAddr,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for nginx's cache; run by `make clients`"]
async fn nginx_stays_right_through_two_root_rotations_and_a_failover() {
    let Some(programs) = install("proxies").await else {
        return;
    };
    let mut cluster = start_with_standby(TestCluster::builder().nodes(2)).await;
    let public_address = loopback::unique_address();
    cluster.kill(0).await;
    serve_at(&mut cluster, 0, public_address).await;
    let (root, home) = (Vault::root(&cluster), tempfile::tempdir().expect("a directory"));
    let mut fixture = Fixture { cluster, root, home };
    fixture.run(&format!(
        "pki setup --domain example.com --public-url http://{public_address}"
    ));
    fixture.issue(None, "server.example.com --output server");
    let mut clients = Vec::new();
    for generation in 0..3 {
        if generation > 0 {
            fixture.run("api write pki-root/root/rotate/internal common_name=Root key_type=ec ttl=87600h");
            check_both(&programs, &fixture, &clients).await;
            fixture.run("api write pki-root/config/issuers default=next");
            fixture.run("pki renew-issuer");
        }
        for kind in ["valid", "revoked", "late"] {
            fixture.issue(None, &format!("client.example.com --output {kind}{generation}"));
            clients.push((format!("{kind}{generation}"), kind != "revoked"));
        }
        fixture.run(&format!("pki revoke revoked{generation}.pem --mount pki --yes"));
        check_both(&programs, &fixture, &clients).await;
    }
    assert_eq!(
        fixture
            .run("pki chain --root --all-issuers")
            .matches("BEGIN")
            .count(),
        3
    );

    // The standby misses one revocation of each intermediate.
    fixture.cluster.wait_until_converged().await;
    fixture.cluster.kill(1).await;
    for (name, is_valid) in clients.iter_mut().filter(|(name, _)| name.starts_with("late")) {
        fixture.run(&format!("pki revoke {name}.pem --mount pki --yes"));
        *is_valid = false;
    }
    fetch_files(&fixture);
    fixture.cluster.kill(0).await;
    fixture.run(&format!(
        "cluster recover --yes --config {}",
        fixture.cluster.node(1).config.display()
    ));
    serve_at(&mut fixture.cluster, 1, public_address).await;
    let saved_crls = fixture.read_file("pki.crl");
    fixture.run_as(None, "pki crl --output pki.crl --timeout 2s", 6);
    assert_eq!(fixture.read_file("pki.crl"), saved_crls);
    let caching = Nginx::start(&programs, &fixture, OCSP).await;
    assert!(clients.iter().all(|(name, _)| !caching.accepts(&fixture, name)));

    fixture.run("pki revocation settle all.crl");
    eventually(
        "nginx's cached doubt has expired",
        Duration::from_secs(60),
        async || caching.check(&fixture, &clients),
    )
    .await;
    check_both(&programs, &fixture, &clients).await;
}

/// Starts a stopped node with the listener that the certificates name.
async fn serve_at(cluster: &mut TestCluster, node: usize, address: SocketAddr) {
    configure(cluster, node, |config| {
        section(config, "pki").insert("listen".to_owned(), address.to_string().into());
    });
    cluster.restart(node).await;
}

/// What a timer on nginx's host runs.
fn fetch_files(fixture: &Fixture) {
    fixture.run("pki chain --mount pki-root --root --all-issuers --output roots.pem");
    fixture.run("pki crl --mount pki-root --output pki-root.crl");
    fixture.run("pki crl --output pki.crl");
    fixture.run_script("cat pki.crl pki-root.crl > all.crl");
}

async fn check_both(programs: &str, fixture: &Fixture, clients: &[(String, bool)]) {
    fetch_files(fixture);
    for settings in [CRLS, OCSP] {
        Nginx::start(programs, fixture, settings)
            .await
            .check(fixture, clients)
            .expect(settings);
    }
}

impl Nginx {
    async fn start(programs: &str, fixture: &Fixture, settings: &str) -> Self {
        let (directory, address) = (fixture.home.path(), loopback::unique_address());
        let server = format!(
            "error_log stderr info; server {{ listen {address} ssl; ssl_certificate server.pem; ssl_certificate_key server.key; \
             ssl_verify_client on; ssl_verify_depth 2; ssl_client_certificate roots.pem; {settings} return 200; }}"
        );
        let config = directory.join("nginx.conf");
        fs::write(
            &config,
            nginx_main_file(&directory.display().to_string(), &server),
        )
        .expect("a file");
        let process = Command::new(format!("{programs}/nginx"))
            .arg("-c")
            .arg(config)
            .kill_on_drop(true)
            .spawn();
        let _process = process.expect("nginx starts");
        eventually("nginx listens", TIMEOUT, async || {
            TcpStream::connect(address)
                .await
                .map_err(|error| error.to_string())
        })
        .await;
        Self { _process, address }
    }

    fn accepts(&self, fixture: &Fixture, name: &str) -> bool {
        let response = fixture.run_script(&format!(
            r"printf 'GET / HTTP/1.0\r\n\r\n' |
              openssl s_client -quiet -connect {} -cert {name}.pem -cert_chain {name}.pem -key {name}.key | cat",
            self.address
        ));
        let is_accepted = response.starts_with("HTTP/1.1 200");
        assert!(
            is_accepted || response.contains("SSL certificate error"),
            "{name}: {response}"
        );
        is_accepted
    }

    /// Panics if it accepts a revoked client, and fails if it rejects a valid one.
    fn check(&self, fixture: &Fixture, clients: &[(String, bool)]) -> Result<(), String> {
        for (name, _) in clients.iter().filter(|(_, is_valid)| !is_valid) {
            assert!(!self.accepts(fixture, name), "{name} is accepted");
        }
        let rejected = clients
            .iter()
            .find(|(name, is_valid)| *is_valid && !self.accepts(fixture, name));
        rejected.map_or(Ok(()), |(name, _)| Err(format!("{name} is rejected")))
    }
}
