//! Delivery of the audit log to real collectors: Elasticsearch, and the OpenTelemetry Collector's Splunk HEC
//! receiver.

use super::{
    kill, put,
    siem::{Forwarder, assert_complete, id, json_values},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_dev::{PortChoice, Ports};
use conclave_testkit::{
    TIMEOUT, TestCluster, build_cache, eventually,
    programs::{interop, run},
    repository,
};
use jiff::Timestamp;
use reqwest::Method;
use rustix::process::{Pid, Signal, geteuid, kill_process_group};
use serde_json::{Value, json};
use std::{
    fs::{self, File},
    os::unix::process::CommandExt,
    path::Path,
    process::{Child, Command},
};
use tokio::net::TcpStream;

const INDEX_TEMPLATE: &str = include_str!("../../../../deployment/elasticsearch/index-template.json");
const CONFIGURATION: &str = "
discovery.type: single-node
network.host: 127.0.0.1
http.port: 0
transport.port: 0
node.portsfile: true
cluster.routing.allocation.disk.threshold_enabled: false
xpack.security.enabled: true
xpack.security.autoconfiguration.enabled: false
xpack.security.http.ssl: {enabled: true, certificate: api.pem, key: api.key}
";
const START: &str = r#"
export ES_JAVA_HOME=$(dirname "$(dirname "$(readlink -f "$(command -v java)")")")
export ES_JAVA_OPTS='-Xms512m -Xmx512m -XX:TieredStopAtLevel=1'
bin/elasticsearch-users useradd conclave -p test-password -r superuser && exec bin/elasticsearch
"#;
/// The user `nobody`. Elasticsearch refuses to run as root.
const UNPRIVILEGED_ID: u32 = 65534;

/// A process that is killed with its children when dropped.
struct ProcessGroup(Child);

impl ProcessGroup {
    fn spawn(command: &mut Command) -> Self {
        Self(command.process_group(0).spawn().expect("the collector starts"))
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.0), Signal::KILL);
        let _ = self.0.wait();
    }
}

/// A single Elasticsearch node with TLS and a password.
struct Elasticsearch {
    origin: String,
    authorization: String,
    http: reqwest::Client,
    _process: ProcessGroup,
    _directory: tempfile::TempDir,
}

impl Elasticsearch {
    async fn start(cluster: &TestCluster) -> Self {
        let installed = Command::new(repository().join("scripts/install-elasticsearch")).output();
        let installed = installed.expect("the script runs");
        assert!(installed.status.success(), "{installed:?}");
        let distribution = String::from_utf8(installed.stdout).expect("a path");

        let directory = tempfile::tempdir_in("/tmp").expect("a directory");
        let home = directory.path().join("elasticsearch");
        let mut copy = Command::new("cp");
        copy.arg("-R").arg(distribution.trim()).arg(&home);
        run("copying Elasticsearch", copy).await;
        for file in ["api.pem", "api.key"] {
            fs::copy(node_directory(cluster).join(file), home.join("config").join(file)).expect("a copy");
        }
        fs::write(home.join("config/elasticsearch.yml"), CONFIGURATION).expect("it is written");

        let mut command = Command::new("bash");
        command.args(["-c", START]).current_dir(&home);
        command.env("HOME", directory.path()).env_remove("TMPDIR");
        if geteuid().is_root() {
            let mut chown = Command::new("chown");
            chown
                .args(["-R", &UNPRIVILEGED_ID.to_string()])
                .arg(directory.path());
            run("chown", chown).await;
            command.uid(UNPRIVILEGED_ID).gid(UNPRIVILEGED_ID);
        }
        let process = ProcessGroup::spawn(&mut command);
        let address = eventually("Elasticsearch listens", 3 * TIMEOUT, async || {
            fs::read_to_string(home.join("logs/http.ports")).map_err(|error| error.to_string())
        })
        .await;
        Self {
            origin: format!("https://{}", address.trim()),
            authorization: format!("Basic {}", STANDARD.encode("conclave:test-password")),
            http: cluster.http(None),
            _process: process,
            _directory: directory,
        }
    }

    /// Sends a request until it succeeds, and returns the response's body.
    async fn request(&self, method: Method, path: &str, body: Option<Value>) -> Value {
        eventually(path, TIMEOUT, async || {
            let mut request = self
                .http
                .request(method.clone(), format!("{}/{path}", self.origin));
            if let Some(body) = &body {
                request = request.json(body);
            }
            let response = request.header("authorization", &self.authorization).send().await;
            let response = response.map_err(|error| error.to_string())?;
            let succeeded = response.status().is_success();
            let body: Value = response.json().await.map_err(|error| error.to_string())?;
            if succeeded {
                Ok(body)
            } else {
                Err(body.to_string())
            }
        })
        .await
    }

    /// The indexed events, ordered by ID.
    async fn events(&self) -> Vec<Value> {
        self.request(Method::POST, "conclave-audit/_refresh", None).await;
        let response = self
            .request(Method::GET, "conclave-audit/_search?size=10000", None)
            .await;
        let hits = response["hits"]["hits"].as_array().expect("hits");
        let mut events: Vec<Value> = hits.iter().map(|hit| hit["_source"].clone()).collect();
        events.sort_by_key(id);
        events
    }

    async fn block_writes(&self, blocked: bool) {
        let settings = json!({"index.blocks.write": blocked});
        self.request(Method::PUT, "conclave-audit/_settings", Some(settings))
            .await;
    }
}

/// The directory with the first node's API certificate, which is valid for loopback.
fn node_directory(cluster: &TestCluster) -> &Path {
    cluster.node(0).config.parent().expect("the node's directory")
}

#[tokio::test]
#[ignore = "it downloads and starts a large program: make clients"]
async fn elasticsearch_indexes_each_entry_once() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let server = Elasticsearch::start(&cluster).await;
    let template = serde_json::from_str(INDEX_TEMPLATE).expect("JSON");
    server
        .request(Method::PUT, "_index_template/conclave-audit", Some(template))
        .await;
    let url = format!("{}/conclave-audit/_bulk", server.origin);
    let forwarder = Forwarder::new(&cluster, "elastic-bulk", &url, &server.authorization);

    // Without the template, the first name would turn the field into a date, and the second be rejected.
    put(&cluster, "2026-01-31", 1..=1).await;
    put(&cluster, "a", 1..=20).await;
    forwarder.run_to_now(&[]).await;
    assert_complete(&server.events().await, 21);

    // A blocked index fails each document, in a response with status 200.
    server.block_writes(true).await;
    put(&cluster, "a", 21..=40).await;
    let bulk_requests = async || {
        let stats = server
            .request(Method::GET, "_nodes/usage/rest_actions", None)
            .await;
        let node = stats["nodes"].as_object().and_then(|nodes| nodes.values().next());
        node.and_then(|node| node["rest_actions"]["bulk_action"].as_u64())
            .expect("a count")
    };
    let before = bulk_requests().await;
    let process = forwarder.start(&[]);
    eventually("it retries", TIMEOUT, async || {
        (bulk_requests().await > before + 1)
            .then_some(())
            .ok_or_else(|| "not yet".to_owned())
    })
    .await;
    kill(process).await;
    server.block_writes(false).await;
    forwarder.run_to_now(&[]).await;
    assert_complete(&server.events().await, 41);

    // A lost position repeats everything, and the index rejects the duplicates.
    forwarder.delete_cursor();
    forwarder.run_to_now(&[]).await;
    assert_complete(&server.events().await, 41);
}

#[tokio::test]
#[ignore = "it builds a large program: make clients"]
async fn opentelemetry_collector_receives_hec_events_over_mutual_tls() {
    let program = build_cache().join("splunk-hec");
    let mut build = Command::new("go");
    build
        .args(["build", "-o"])
        .arg(&program)
        .current_dir(interop("splunk-hec"));
    run("building the HEC receiver", build).await;

    let cluster = TestCluster::builder().nodes(1).start().await;
    let ports = Ports::choose(PortChoice::Free, 1).expect("free ports");
    let address = format!("127.0.0.1:{}", ports.nodes()[0].api);
    let output = cluster.path().join("records");
    let _collector = ProcessGroup::spawn(
        Command::new(program)
            .arg(&address)
            .args(["api.pem", "api.key"].map(|file| node_directory(&cluster).join(file)))
            .arg(cluster.layout().client_authority().0)
            .stdout(File::create(&output).expect("a file")),
    );
    eventually("the collector listens", TIMEOUT, async || {
        TcpStream::connect(&address)
            .await
            .map(drop)
            .map_err(|error| error.to_string())
    })
    .await;

    put(&cluster, "a", 1..=40).await;
    let url = format!("https://{address}/services/collector/event");
    let forwarder = Forwarder::new(&cluster, "splunk-hec", &url, "Splunk token").with_client_certificate();
    forwarder.run_to_now(&[]).await;

    let records = json_values(&fs::read(output).expect("its output"));
    assert_complete(records.iter().map(|record| &record["body"]), 40);
    for record in &records {
        assert_eq!(record["resource"]["com.splunk.source"], record["body"]["source"]);
        assert_eq!(record["resource"]["com.splunk.hec.access_token"], "token");
        let time = record["body"]["time"]
            .as_str()
            .and_then(|time| time.parse::<Timestamp>().ok());
        let received_ns = record["time_ns"].as_i64().expect("a time");
        // The collector reads the seconds as a float.
        assert!((time.expect("a time").as_nanosecond() - i128::from(received_ns)).abs() < 1_000_000);
    }
}
