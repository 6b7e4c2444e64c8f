//! SeaweedFS as an S3 service on loopback. It verifies the signature of every request from a node.

use super::{ACCESS_KEY, SECRET_KEY};
use conclave_testkit::{TIMEOUT, eventually, loopback::unique_address, prerequisites::install};
use serde_json::json;
use std::{
    fs::{self, File},
    io::Write,
    net::TcpListener,
    process::{Command, Stdio},
};
use tempfile::TempDir;

/// A running server with the one bucket `bucket`. Dropping it kills the process.
pub(super) struct SeaweedFs {
    pub endpoint: String,
    _process: tokio::process::Child,
    pub directory: TempDir,
}

impl SeaweedFs {
    /// `None` if it cannot be installed.
    pub(super) async fn start() -> Option<Self> {
        let program = install("seaweedfs").await?;
        let directory = tempfile::tempdir().expect("a directory");
        let identity = json!({
            "name": "conclave",
            "credentials": [{"accessKey": ACCESS_KEY, "secretKey": SECRET_KEY}],
            "actions": ["Read", "Write", "List"],
        });
        fs::write(
            directory.path().join("s3.json"),
            json!({"identities": [identity]}).to_string(),
        )
        .expect("a file");

        // It also listens on these ports of 127.0.0.1, so they must be free there.
        let listeners = [(); 8].map(|()| TcpListener::bind("127.0.0.1:0").expect("a free port"));
        let ports = listeners.map(|listener| listener.local_addr().expect("an address").port());
        let ip = unique_address().ip();
        let mut server = tokio::process::Command::new(&program);
        server.current_dir(directory.path()).arg("server");
        server.args([format!("-ip={ip}"), format!("-ip.bind={ip}")]);
        for (service, ports) in ["master", "volume", "filer", "s3"]
            .into_iter()
            .zip(ports.chunks(2))
        {
            server.args([
                format!("-{service}.port={}", ports[0]),
                format!("-{service}.port.grpc={}", ports[1]),
            ]);
        }
        let options = "-dir=. -master.telemetry=false -master.raftHashicorp -master.volumeSizeLimitMB=1024 -volume.max=50 \
                       -volume.minFreeSpace=1MiB -filer.localSocket=filer.sock -s3 -s3.config=s3.json \
                       -s3.localSocket=s3.sock -s3.port.iceberg=0";
        let log = File::create(directory.path().join("log")).expect("a log");
        server
            .args(options.split_whitespace())
            .stdout(Stdio::null())
            .stderr(log);
        let process = server.kill_on_drop(true).spawn().expect("SeaweedFS starts");
        eventually("SeaweedFS listens", TIMEOUT, async || {
            let connected = tokio::net::TcpStream::connect((ip, ports[6])).await;
            connected
                .map(drop)
                .map_err(|_| fs::read_to_string(directory.path().join("log")).unwrap_or_default())
        })
        .await;

        let mut shell = Command::new(&program);
        shell.args(["shell", &format!("-master={ip}:{}.{}", ports[0], ports[1])]);
        shell
            .env("HOME", directory.path())
            .env("TMPDIR", directory.path());
        let mut shell = shell
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("its shell starts");
        let mut input = shell.stdin.take().expect("a pipe");
        input
            .write_all(b"s3.bucket.create -name bucket\n")
            .expect("it is written");
        drop(input);
        let created = shell.wait_with_output().expect("it exits");
        assert!(
            String::from_utf8_lossy(&created.stdout).contains("created bucket"),
            "{created:?}"
        );
        Some(Self {
            endpoint: format!("http://{ip}:{}", ports[6]),
            _process: process,
            directory,
        })
    }
}
