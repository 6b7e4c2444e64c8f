//! The CRUD API with Cerbos, a real policy decision point.

use super::caller::{Crud, Provider, assert_error, audited_writes};
use conclave_dev::{PortChoice, Ports};
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually,
    programs::{interop, run},
};
use serde_json::json;
use std::{
    fs,
    path::{Path, PathBuf},
    process::{Child, Command},
};
use tokio::net::TcpStream;

/// A Cerbos server, built from its Go module. It stops when dropped.
struct Cerbos {
    process: Child,
    url: String,
    _ports: Ports,
    _folder: tempfile::TempDir,
}

impl Cerbos {
    async fn start() -> Self {
        let program = build().await;
        let ports = Ports::choose(PortChoice::Free, 1).expect("free ports");
        let folder = tempfile::tempdir().expect("a temporary directory");
        let (http, grpc) = (ports.nodes()[0].api, ports.nodes()[0].cluster);
        let configuration = json!({
            "server": {
                "httpListenAddr": format!("127.0.0.1:{http}"),
                "grpcListenAddr": format!("127.0.0.1:{grpc}"),
            },
            "storage": { "driver": "disk", "disk": { "directory": interop("cerbos/policies") } },
            "telemetry": { "disabled": true },
        });
        let path = folder.path().join("cerbos.json");
        fs::write(&path, configuration.to_string()).expect("it is written");
        let log = fs::File::create(folder.path().join("log")).expect("a file");
        let process = Command::new(program)
            .args(["server", "--log-level=warn", "--config"])
            .arg(&path)
            .env("CERBOS_NO_TELEMETRY", "1")
            .stdout(log.try_clone().expect("a handle"))
            .stderr(log)
            .spawn()
            .expect("it starts");
        let url = format!("http://127.0.0.1:{http}");
        eventually("Cerbos is ready", TIMEOUT, async || {
            let connected = TcpStream::connect(("127.0.0.1", http)).await;
            connected.map(drop).map_err(|error| error.to_string())
        })
        .await;
        Self {
            process,
            url,
            _ports: ports,
            _folder: folder,
        }
    }

    fn stop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Drop for Cerbos {
    fn drop(&mut self) {
        self.stop();
    }
}

async fn build() -> PathBuf {
    let program = Path::new(env!("CARGO_TARGET_TMPDIR")).join("cerbos");
    let mut command = Command::new("go");
    command
        .args(["build", "-o"])
        .arg(&program)
        .arg("github.com/cerbos/cerbos/cmd/cerbos")
        .current_dir(interop("cerbos"))
        .env("CGO_ENABLED", "0");
    run("building Cerbos", command).await;
    program
}

#[tokio::test]
#[ignore = "it builds a large program: make clients"]
async fn cerbos_decides_by_its_policies() {
    let (provider, mut cerbos) = (Provider::start().await, Cerbos::start().await);
    let cluster = TestCluster::builder()
        .nodes(3)
        .production()
        .setting("crud.issuer", provider.url())
        .setting("crud.provider_authority", &provider.ca_file().to_string_lossy())
        .setting("crud.decision_point", &cerbos.url)
        .start()
        .await;
    let nobody = Crud::anonymous(&cluster);
    let [ann, bob] = ["ann", "bob"].map(|name| nobody.with(&provider.token(name)));
    let (own, shared) = (
        "openbao+kv2://secret/app/api",
        "openbao+kv2://secret/app/shared/api",
    );
    for uri in [own, shared] {
        ann.write(uri, json!({"token": "s3cret"})).await.expect(200);
        ann.read(uri).await.expect(200);
    }
    // The policies can use the secret's owner.
    bob.read(shared).await.expect(200);
    assert_error(&bob.read(own).await, 403, "SECRET_AUTHZ_FAILED");
    assert_error(
        &bob.write(shared, json!({"token": "other"})).await,
        403,
        "SECRET_AUTHZ_FAILED",
    );
    let elsewhere = "openbao+kv2://secret/other/api";
    assert_error(&ann.write(elsewhere, json!(1)).await, 403, "SECRET_AUTHZ_FAILED");
    let destroying = ann.delete(&[("uri", own), ("destroy", "true")]).await;
    assert_error(&destroying, 403, "SECRET_AUTHZ_FAILED");
    let operations = json!({"operations": [
        {"op": "set", "uri": own, "value": {"token": "new"}},
        {"op": "destroy", "uri": own, "versions": [1]},
        {"op": "rotate", "uri": shared, "value": {"token": "new"}},
    ]});
    let done = ann.post("/bulk", operations).await.expect(200).json();
    let statuses: Vec<_> = (0..3).map(|at| done["results"][at]["status"].clone()).collect();
    assert_eq!(statuses, [200, 403, 200], "{done}");
    let permitted = audited_writes(&cluster, &["--subject", "ann", "--effect", "permit"]);
    assert!(
        permitted.iter().all(|record| record["decision_id"].is_string()),
        "{permitted:?}"
    );

    cerbos.stop();
    assert_error(&ann.read(own).await, 503, "PDP_UNAVAILABLE");
}
