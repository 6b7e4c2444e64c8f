//! Reaching the nodes through the CONNECT proxy in `HTTPS_PROXY`.

use super::{
    PASSWORD, User, add_ada,
    trust::{fingerprint, read_head},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_pki::{CaKind, CertificateAuthority, ClientName, Validity};
use conclave_testkit::TestCluster;
use std::{
    fs,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader, copy_bidirectional},
    net::{TcpListener, TcpStream},
    process::Command,
    sync::Notify,
    time::timeout,
};

/// A name that only the proxy resolves.
const HIDDEN_HOST: &str = "node.test";
/// Linux connects this address to the local host, but it is not a loopback address, so a proxy applies to it.
const LOCAL_HOST: &str = "0.0.0.0";
const PROXY_PASSWORD: &str = "hunter@2";

/// A proxy that requires a password, and tunnels only to the node's port on loopback.
struct Proxy {
    address: SocketAddr,
    request_count: Arc<AtomicUsize>,
    /// Closes the open tunnels.
    interruption: Arc<Notify>,
}

impl Proxy {
    async fn start(node_port: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let proxy = Self {
            address: listener.local_addr().expect("an address"),
            request_count: Arc::default(),
            interruption: Arc::default(),
        };
        let (request_count, interruption) = (proxy.request_count.clone(), proxy.interruption.clone());
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                request_count.fetch_add(1, Ordering::SeqCst);
                let interruption = interruption.clone();
                tokio::spawn(async move {
                    tokio::select! {
                        _ = tunnel(stream, node_port) => {}
                        () = interruption.notified() => {}
                    }
                });
            }
        });
        proxy
    }

    fn url(&self, password: &str) -> String {
        format!("http://ada:{}@{}", password.replace('@', "%40"), self.address)
    }

    /// The number of requests since the last call.
    fn take_count(&self) -> usize {
        self.request_count.swap(0, Ordering::SeqCst)
    }
}

async fn tunnel(stream: TcpStream, node_port: u16) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    let head = read_head(&mut stream).await;
    if !head.contains(&STANDARD.encode(format!("ada:{PROXY_PASSWORD}"))) {
        return stream.write_all(b"HTTP/1.1 407 Who are you\r\n\r\n").await;
    }
    if !head.starts_with("CONNECT ") || !head.contains(&format!(":{node_port} HTTP/1.1")) {
        return stream.write_all(b"HTTP/1.1 403 Forbidden\r\n\r\n").await;
    }
    let mut node = TcpStream::connect(("127.0.0.1", node_port)).await?;
    stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
    copy_bidirectional(&mut stream, &mut node).await.map(drop)
}

/// Starts a node whose certificate also has the hosts above, and a proxy for it.
async fn start() -> (TestCluster, u16, Proxy) {
    let mut cluster = TestCluster::builder()
        .nodes(1)
        .production()
        .start_only(&[])
        .launch();
    let (ca, ca_key) = (
        cluster.layout().ca_certificate(),
        cluster.layout().folder().join("node-ca.key"),
    );
    let ca = CertificateAuthority::load(CaKind::Nodes, &ca, &ca_key).expect("the node CA");
    let hosts = ["127.0.0.1", "localhost", HIDDEN_HOST, LOCAL_HOST].map(str::to_owned);
    let issued = ca
        .issue_api_server(&hosts, Validity::days(90))
        .expect("a certificate");
    let [certificate, key] = ["api.pem", "api.key"].map(|name| cluster.node(0).config.with_file_name(name));
    for path in [&certificate, &key] {
        fs::remove_file(path).expect("the node's file");
    }
    issued.write(&certificate, &key).expect("new files");
    cluster.spawn(0);
    cluster.wait_until_serving().await;
    add_ada(&cluster).await;
    let port = cluster.node(0).ports.api;
    (cluster, port, Proxy::start(port).await)
}

#[tokio::test]
async fn logins_certificates_failover_and_streams_work_through_a_proxy() {
    let (cluster, port, proxy) = start().await;
    let mut user = User::new(&cluster);
    user.export("https_proxy", proxy.url(PROXY_PASSWORD));
    // The proxy denies the first address.
    let (denied, node) = (format!("{HIDDEN_HOST}:1"), format!("{HIDDEN_HOST}:{port}"));
    let nodes = format!(
        "--addresses {denied},{node} --ca-sha256 {}",
        fingerprint(&cluster)
    );
    user.succeed(
        &format!("login {nodes} --method userpass --username ada"),
        PASSWORD,
    )
    .await;
    assert_eq!(user.succeed("get app/db", "").await, "value");
    let printed = user.succeed(&format!("doctor --addresses {node}"), "").await;
    let through = format!("through the proxy http://{} (https_proxy)", proxy.address);
    assert!(
        printed.contains(&through) && printed.contains("the certificates are valid until"),
        "{printed}"
    );
    assert!(!printed.contains("hunter"), "{printed}");
    let whoami = format!("whoami --addresses {denied} --timeout 1s");
    user.fail(&whoami, "", 6, &format!("{through}: it denied the tunnel"))
        .await;
    let whoami = format!(
        "whoami --addresses other.test:{port} --ca-sha256 {} --timeout 1s",
        fingerprint(&cluster)
    );
    user.fail(&whoami, "", 6, "is for other hosts").await;

    let administrator = cluster.administrator();
    user.export("CONCLAVE_CLIENT_CERT", &administrator.certificate);
    user.export("CONCLAVE_CLIENT_KEY", &administrator.key);
    let mut follower = user
        .command("--json events follow --since 1h")
        .spawn()
        .expect("it starts");
    let mut lines = BufReader::new(follower.stdout.take().expect("a pipe")).lines();
    for name in ["before-the-interruption", "after-the-interruption"] {
        cluster.client().put(name, b"value").await.expect("a put");
        let event = async {
            while !lines
                .next_line()
                .await
                .expect("output")
                .expect("a line")
                .contains(name)
            {}
        };
        timeout(Duration::from_secs(30), event).await.expect(name);
        proxy.interruption.notify_waiters();
    }
    drop(follower);

    let other_ca = CertificateAuthority::generate(CaKind::Clients, "other", Validity::days(2)).expect("a CA");
    let stranger = other_ca.issue_client(
        &ClientName::parse("cn:stranger").expect("a name"),
        Validity::days(1),
    );
    let home = user.home.path();
    stranger
        .expect("a certificate")
        .write(&home.join("cert"), &home.join("key"))
        .expect("new files");
    let whoami = format!("whoami --addresses {node} --client-cert cert --client-key key");
    user.fail(&whoami, "", 4, "no CA that the node trusts").await;
}

#[tokio::test]
async fn with_a_ca_file_the_proxy_is_used_only_on_request() {
    let (mut cluster, port, proxy) = start().await;
    let mut user = User::new(&cluster);
    user.addresses = format!("{LOCAL_HOST}:{port}");
    user.export("HTTPS_PROXY", "socks5://ada:hunter2@127.0.0.1:1");
    user.log_in_as_ada().await;
    user.export("CONCLAVE_USE_PROXY", "true");
    user.fail("whoami", "", 2, "HTTPS_PROXY must have the form").await;

    user.export("HTTPS_PROXY", proxy.url("hunter3"));
    let output = user.run("whoami", "").await;
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains("(407)") && !error.contains("hunter"), "{error}");
    assert_eq!(proxy.take_count(), 1, "a wrong password is not repeated");
    user.export("HTTPS_PROXY", proxy.url(PROXY_PASSWORD));
    user.succeed("whoami", "").await;
    assert_ne!(proxy.take_count(), 0);

    let pinned = format!("doctor --ca-sha256 {}", fingerprint(&cluster));
    let loopback = format!(
        "login --addresses {} --ca {} --method userpass --username ada",
        cluster.api(0),
        user.ca
    );
    user.succeed(&loopback, PASSWORD).await;
    user.succeed("context use default", "").await;
    user.export("no_proxy", "example.org,0.0.0.0/8");
    user.succeed("whoami", "").await;
    user.export("no_proxy", "");
    user.export("CONCLAVE_USE_PROXY", "false");
    user.succeed(&pinned, "").await;
    user.export("CONCLAVE_USE_PROXY", "");
    user.succeed("whoami", "").await;
    assert_eq!(proxy.take_count(), 0);

    // The laptop client needs no request.
    let mut laptop = Command::new(crate::commands::laptop::client());
    laptop.env_clear().env("HOME", user.home.path());
    laptop.env("HTTPS_PROXY", proxy.url(PROXY_PASSWORD));
    let output = laptop.args(["whoami", "--context", "default"]).output().await;
    assert!(output.expect("it runs").status.success());
    assert_ne!(proxy.take_count(), 0);

    cluster.kill(0).await;
    let advice = "HTTPS_PROXY is set but was not used; to use it, set CONCLAVE_USE_PROXY=true";
    user.fail("whoami --timeout 1s", "", 6, advice).await;
}
