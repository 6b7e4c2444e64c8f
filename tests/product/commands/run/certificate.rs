//! `conclave run --certificate`.

use super::{
    assert_fails, cluster_with, printed, rotate, run_script,
    supervisor::{IDLE, Supervisor, WATCH},
};
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually, loopback, prerequisites::install, programs::nginx_main_file,
    vault::Vault,
};
use rustix::process::Signal;
use rustls::{ClientConfig, RootCertStore, time_provider::TimeProvider};
use rustls_pki_types::{CertificateDer, UnixTime, pem::PemObject};
use serde_json::json;
use std::{collections::BTreeSet, fs, io, net::SocketAddr, process::Command, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{Instant, sleep},
};
use tokio_rustls::TlsConnector;

const CERTIFICATE: &str = "--certificate pki/default --common-name web.example.com";
/// Prints a line for each set of files: its number, and the serial number if the key belongs to the certificate.
const REPORT: &str = r#"n=0; report() (
    cd "${TLS_KEY_FILE%/*}"
    [ "$(openssl pkey -in TLS_KEY_FILE -pubout)" = "$(openssl x509 -in TLS_CERT_FILE -noout -pubkey)" ] &&
    echo "set $n: $(openssl x509 -in TLS_CERT_FILE -noout -serial) $(cksum < TLS_KEY_FILE) $PWD"
)
trap 'n=$((n + 1)); report' HUP; report"#;

/// A cluster with the role `pki/default` for example.com, and its root in `root.pem`.
async fn cluster_with_ca() -> TestCluster {
    let cluster = cluster_with(&[("web/GREETING", "hello-one")]).await;
    conclave(&cluster, "pki setup --domain example.com");
    conclave(&cluster, "pki chain --root --output root.pem");
    cluster
}

fn conclave(cluster: &TestCluster, arguments: &str) -> String {
    printed(
        cluster
            .command()
            .current_dir(cluster.path())
            .args(arguments.split(' ')),
    )
}

/// `conclave run` with a token that may only sign, and read below `web/`.
async fn run_as_application(cluster: &TestCluster, options: &str, script: &str) -> Command {
    let root = Vault::root(cluster);
    let policy = r#"path "pki/sign/*" { capabilities = ["update"] }
                    path "secret/+/web/*" { capabilities = ["read", "list"] }"#;
    root.write_policy("web", policy).await;
    let (application, _) = root.create_token(json!({"policies": ["web"]})).await;
    let mut command = run_script(cluster, &format!("{WATCH} {options}"), script);
    command.env("CONCLAVE_TOKEN", application.token());
    command
}

async fn start_reporting(cluster: &TestCluster, options: &str) -> Supervisor {
    let options = format!("--signal HUP {options}");
    let command = run_as_application(cluster, &options, &format!("{REPORT}; {IDLE}")).await;
    Supervisor::start(cluster, command)
}

/// Waits for a set of files. Returns its serial number, its key's checksum and its directory.
async fn set(supervisor: &Supervisor, number: usize) -> [String; 3] {
    let line = supervisor.wait_for(&format!("set {number}: serial=")).await;
    let words: Vec<&str> = line.split(' ').collect();
    [words[0], words[1], words[3]].map(str::to_owned)
}

#[tokio::test]
async fn the_program_gets_a_key_and_a_chain_with_the_requested_names() {
    let cluster = cluster_with_ca().await;
    let options =
        format!("{CERTIFICATE} --alt-name b.example.com --certificate-ttl 2h --key-type ecdsa-p384");
    let script = r#"set -e
        openssl verify -CAfile root.pem -untrusted "$TLS_CERT_FILE" "$TLS_CERT_FILE" > /dev/null
        openssl verify -CAfile "$TLS_CHAIN_FILE" "$TLS_CERT_FILE" > /dev/null
        openssl x509 -in "$TLS_CERT_FILE" -noout -text -checkend 3600
        if openssl x509 -in "$TLS_CERT_FILE" -noout -checkend 10800; then exit 1; fi
        stat -c "mode %a" "$TLS_KEY_FILE""#;
    let output = printed(&mut run_as_application(&cluster, &options, script).await);
    for text in ["DNS:web.example.com", "DNS:b.example.com", "P-384", "mode 400"] {
        assert!(output.contains(text), "{text}: {output}");
    }
    assert!(
        output.replace(' ', "").contains("Subject:CN=web.example.com"),
        "{output}"
    );

    conclave(
        &cluster,
        "api write pki/roles/rsa allow_any_name=true key_type=rsa",
    );
    fs::write(cluster.path().join("bad.tmpl"), "{{ .MISSING }}").expect("a file");
    let issued = conclave(&cluster, "api list pki/certs");
    for (options, code, cause) in [
        ("--certificate pki/default", 2, "--common-name"),
        (
            "--certificate default --common-name a.example.com",
            2,
            "MOUNT/ROLE",
        ),
        (
            "--certificate pki/default --common-name 10.0.0.1",
            2,
            "--alt-name",
        ),
        ("--prefix web/ --alt-name a.example.com", 2, "--certificate"),
        (
            "--certificate pki/issue/default --alt-name example.org",
            5,
            "example.org",
        ),
        (
            "--certificate pki/rsa --alt-name a.example.com --key-type ed25519",
            5,
            "--key-type",
        ),
        (
            "--certificate pki-root/a --alt-name a.example.com",
            4,
            "`update` on pki-root/sign/a",
        ),
        (
            &format!("{CERTIFICATE} --file TLS_KEY_FILE=web/GREETING"),
            2,
            "sets TLS_KEY_FILE",
        ),
        (&format!("{CERTIFICATE} --template CONFIG=bad.tmpl"), 5, "MISSING"),
    ] {
        assert_fails(
            &mut run_as_application(&cluster, options, "echo started").await,
            code,
            cause,
        );
    }
    assert_fails(
        &mut run_script(&cluster, CERTIFICATE, "echo started"),
        2,
        "--watch",
    );
    assert_fails(
        &mut run_script(&cluster, &format!("{WATCH} {CERTIFICATE}"), "echo started"),
        2,
        "`conclave login`, set CONCLAVE_TOKEN, or add --method",
    );
    assert_eq!(conclave(&cluster, "api list pki/certs"), issued);
}

#[tokio::test]
async fn the_key_has_the_type_and_size_that_the_role_requires() {
    let cluster = cluster_with_ca().await;
    let script = format!(r#"set -e; {REPORT}; openssl x509 -in "$TLS_CERT_FILE" -noout -text"#);
    for (settings, option, expected) in [
        ("key_type=rsa key_bits=3072", "", "(3072 bit)"),
        ("key_type=ec key_bits=521", "", "P-521"),
        ("key_type=ed25519 key_bits=0", "", "ED25519"),
        ("key_type=any key_bits=0", " --key-type rsa-2048", "(2048 bit)"),
    ] {
        conclave(&cluster, &format!("api patch pki/roles/default {settings}"));
        let options = format!("{CERTIFICATE}{option}");
        let output = printed(&mut run_as_application(&cluster, &options, &script).await);
        assert!(
            output.contains("set 0: serial=") && output.contains(expected),
            "{settings}: {output}"
        );
    }
}

#[tokio::test]
async fn a_renewal_follows_a_change_of_the_required_key() {
    let cluster = cluster_with_ca().await;
    let supervisor = start_reporting(&cluster, CERTIFICATE).await;
    let [serial, _, directory] = set(&supervisor, 0).await;
    conclave(&cluster, "api patch pki/roles/default key_type=rsa key_bits=2048");
    conclave(
        &cluster,
        &format!("pki revoke --serial {serial} --mount pki --yes"),
    );
    set(&supervisor, 1).await;
    let mut openssl = Command::new("openssl");
    openssl.args([
        "pkey",
        "-noout",
        "-text_pub",
        "-in",
        &format!("{directory}/TLS_KEY_FILE"),
    ]);
    let description = printed(&mut openssl);
    assert!(description.contains("(2048 bit)"), "{description}");
}

#[tokio::test]
async fn the_watch_continues_while_a_key_is_generated() {
    let cluster = cluster_with_ca().await;
    let supervisor = start_reporting(&cluster, &format!("{CERTIFICATE} --prefix web/")).await;
    let [mut serial, ..] = set(&supervisor, 0).await;
    conclave(&cluster, "api patch pki/roles/default key_type=rsa key_bits=8192");
    // With luck, even such a key is found before the next poll.
    for round in 0..5 {
        conclave(
            &cluster,
            &format!("pki revoke --serial {serial} --mount pki --yes"),
        );
        eventually("the renewal starts", TIMEOUT, async || {
            let output = supervisor.output();
            (output.matches("replacing it").count() > round)
                .then_some(())
                .ok_or(output)
        })
        .await;
        rotate(&cluster, "web/GREETING", &format!("hello-{round}")).await;
        if set(&supervisor, 2 * round + 1).await[0] == serial {
            return;
        }
        [serial, ..] = set(&supervisor, 2 * round + 2).await;
    }
    panic!("each rotation waited for the key: {}", supervisor.output());
}

#[tokio::test]
async fn a_revoked_certificate_or_chain_is_replaced() {
    let cluster = cluster_with_ca().await;
    let supervisor = start_reporting(&cluster, CERTIFICATE).await;
    let [first_serial, first_key, directory] = set(&supervisor, 0).await;
    conclave(
        &cluster,
        &format!("pki revoke --serial {first_serial} --mount pki --yes"),
    );
    let [second_serial, second_key, _] = set(&supervisor, 1).await;
    assert!(second_serial != first_serial && second_key != first_key);

    // A revoked CA signs nothing, so the files stay until it has a successor.
    let read = |name: &str| fs::read_to_string(format!("{directory}/{name}")).expect("a file");
    let (certificate, chain) = (read("TLS_CERT_FILE"), read("TLS_CHAIN_FILE"));
    let issuer = conclave(&cluster, "api read pki/issuer/default --field certificate");
    fs::write(cluster.path().join("issuer.pem"), issuer).expect("a file");
    conclave(&cluster, "pki revoke issuer.pem --mount pki-root --yes");
    supervisor.wait_for("cannot renew the certificate").await;
    assert_eq!(read("TLS_CERT_FILE"), certificate);
    conclave(&cluster, "pki renew-issuer");
    set(&supervisor, 2).await;
    assert_ne!(read("TLS_CHAIN_FILE"), chain);
}

#[tokio::test]
async fn a_renewal_that_is_due_in_an_outage_follows_it() {
    let mut cluster = cluster_with_ca().await;
    let options = format!("{CERTIFICATE} --certificate-ttl 10s --timeout 3s --signal HUP");
    let script = format!(r#"trap : HUP; echo "started with $TLS_CERT_FILE"; {IDLE}"#);
    let supervisor = Supervisor::start(&cluster, run_as_application(&cluster, &options, &script).await);
    let path = supervisor.wait_for("started with ").await;
    cluster.kill(0).await;
    supervisor.wait_for("cannot renew the certificate").await;
    let certificate = fs::read(&path).expect("the file is kept");
    cluster.restart(0).await;
    eventually("the certificate is renewed", TIMEOUT, async || {
        let is_new = fs::read(&path).expect("a file") != certificate;
        is_new.then_some(()).ok_or_else(|| supervisor.output())
    })
    .await;
    assert_eq!(supervisor.starts(), 1);
}

#[tokio::test]
async fn a_role_without_storage_is_reported() {
    let cluster = cluster_with_ca().await;
    conclave(&cluster, "api patch pki/roles/default no_store=true");
    let supervisor = start_reporting(&cluster, CERTIFICATE).await;
    let warning = supervisor.wait_for("it is unknown whether the certificate").await;
    assert!(warning.contains("no_store"), "{warning}");
}

#[tokio::test]
async fn a_certificate_with_a_lease_is_replaced_after_a_new_login() {
    let cluster = cluster_with_ca().await;
    conclave(&cluster, "api patch pki/roles/default generate_lease=true");
    conclave(
        &cluster,
        "app create web --use pki/issue/default --approle -o secret-id",
    );
    conclave(
        &cluster,
        "api write auth/approle/role/web token_ttl=8s token_max_ttl=8s",
    );
    let role_id = conclave(&cluster, "api read auth/approle/role/web/role-id --field role_id");
    // With this interval, no check finds the revocation.
    let options = format!(
        "{CERTIFICATE} --watch --interval 1h --signal HUP --method approle --role-id {} --secret-id-file secret-id",
        role_id.trim()
    );
    let supervisor = Supervisor::start(
        &cluster,
        run_script(&cluster, &options, &format!("{REPORT}; {IDLE}")),
    );
    assert_ne!(set(&supervisor, 0).await, set(&supervisor, 1).await);
}

#[tokio::test]
async fn masking_covers_the_key_and_the_values_in_a_template() {
    let cluster = cluster_with_ca().await;
    fs::write(
        cluster.path().join("a.tmpl"),
        "an ordinary line\nword {{ .GREETING }}\n",
    )
    .expect("a file");
    let options = format!("{CERTIFICATE} --prefix web/ --template CONFIG=a.tmpl --mask");
    let script = r#"cp "$TLS_KEY_FILE" key; cp "$TLS_CERT_FILE" certificate; cat "$CONFIG" key certificate"#;
    let output = printed(&mut run_as_application(&cluster, &options, script).await);
    let read = |name: &str| fs::read_to_string(cluster.path().join(name)).expect("a file");
    assert!(output.starts_with("an ordinary line\nword ***\n"), "{output}");
    assert!(output.ends_with(&read("certificate")), "{output}");
    let key = read("key");
    assert!(key.contains("PRIVATE KEY"));
    for line in key.lines().filter(|line| line.len() == 64) {
        assert!(!output.contains(line), "{output}");
    }
}

/// Lags by less than certificates are backdated, so that a late renewal on a slow host does not fail a request.
#[derive(Debug)]
struct LaggingClock;

impl TimeProvider for LaggingClock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_secs(
            UnixTime::now().as_secs() - 25,
        )))
    }
}

fn connector(cluster: &TestCluster) -> TlsConnector {
    let mut roots = RootCertStore::empty();
    let root = CertificateDer::from_pem_file(cluster.path().join("root.pem")).expect("a certificate");
    roots.add(root).expect("a root");
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_details(provider, Arc::new(LaggingClock));
    let builder = builder.with_safe_default_protocol_versions().expect("versions");
    let mut config = builder.with_root_certificates(roots).with_no_client_auth();
    // A resumed session would show the earlier certificate.
    config.resumption = rustls::client::Resumption::disabled();
    Arc::new(config).into()
}

/// Returns the server's certificate and response, on a new connection.
async fn fetch(connector: &TlsConnector, address: SocketAddr) -> io::Result<(Vec<u8>, String)> {
    let name = "web.example.com".try_into().expect("a name");
    let mut stream = connector
        .connect(name, TcpStream::connect(address).await?)
        .await?;
    let certificate = stream.get_ref().1.peer_certificates().expect("a chain")[0].to_vec();
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    Ok((certificate, response))
}

#[tokio::test]
async fn nginx_serves_through_a_renewal_and_a_rotation() {
    let Some(programs) = install("proxies").await else {
        return;
    };
    let cluster = cluster_with_ca().await;
    let (connector, address) = (connector(&cluster), loopback::unique_address());
    let server = format!("server {{ listen {address} ssl; ")
        + "ssl_certificate {{ .TLS_CERT_FILE }}; ssl_certificate_key {{ .TLS_KEY_FILE }}; \
           return 200 {{ .GREETING | json }}; }";
    // Only a master process reloads.
    let template = nginx_main_file(&cluster.path().display().to_string(), &server)
        .replace("master_process off;", "error_log stderr;");
    fs::write(cluster.path().join("nginx.tmpl"), template).expect("a file");
    let options = format!(
        "--prefix web/ --template CONFIG=nginx.tmpl {CERTIFICATE} --certificate-ttl 10s --signal HUP"
    );
    let script = format!(r#"exec {programs}/nginx -e stderr -c "$CONFIG""#);
    let mut supervisor = Supervisor::start(&cluster, run_as_application(&cluster, &options, &script).await);
    let (certificate, response) = eventually("nginx serves", TIMEOUT, async || {
        let result = fetch(&connector, address).await;
        result.map_err(|error| format!("{error}: {}", supervisor.output()))
    })
    .await;
    assert!(response.ends_with("hello-one"), "{response}");

    let requests = async {
        let (mut certificates, mut is_rotated) = (BTreeSet::from([certificate]), false);
        let deadline = Instant::now() + TIMEOUT * 2;
        while certificates.len() < 2 || !is_rotated {
            assert!(Instant::now() < deadline, "{}", supervisor.output());
            let result = fetch(&connector, address).await;
            let (certificate, response) =
                result.unwrap_or_else(|error| panic!("{error}: {}", supervisor.output()));
            assert!(response.starts_with("HTTP/1.1 200"), "{response}");
            certificates.insert(certificate);
            is_rotated |= response.ends_with("hello-two");
            // This only limits the load.
            sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::join!(requests, rotate(&cluster, "web/GREETING", "hello-two"));
    supervisor.signal(Signal::TERM);
    assert!(supervisor.exit().await.success());
}
