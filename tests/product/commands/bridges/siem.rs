//! Batched delivery of the audit log to mock receivers that fail in the ways that Splunk and Elasticsearch do.

use super::{exit_code, kill, put, server::Port, start};
use conclave_testkit::{TIMEOUT, TestCluster, eventually};
use http_body_util::Full;
use hyper::{Request, Response, body::Bytes};
use jiff::Timestamp;
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::PermissionsExt,
    path::PathBuf,
    process::{Output, Stdio},
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::{
    process::{Child, Command},
    task::JoinSet,
    time::timeout,
};

/// The arguments and files of an `audit follow --webhook` command.
pub(super) struct Forwarder<'c> {
    cluster: &'c TestCluster,
    arguments: Vec<String>,
}

impl<'c> Forwarder<'c> {
    /// The receiver's certificate must come from the cluster's CA.
    pub(super) fn new(cluster: &'c TestCluster, format: &str, url: &str, authorization: &str) -> Self {
        let mut forwarder = Self {
            cluster,
            arguments: Vec::new(),
        };
        forwarder.set_authorization(authorization);
        forwarder.arguments = vec![
            format!("--webhook={url}"),
            format!("--webhook-format={format}"),
            format!("--webhook-ca={}", cluster.layout().ca_certificate().display()),
            format!("--webhook-headers={}", forwarder.path("headers").display()),
            format!("--state={}", forwarder.path("cursor").display()),
        ];
        forwarder
    }

    pub(super) fn with_client_certificate(mut self) -> Self {
        let identity = self.cluster.identity("cn:forwarder");
        self.arguments.extend([
            format!("--webhook-client-cert={}", identity.certificate.display()),
            format!("--webhook-client-key={}", identity.key.display()),
        ]);
        self
    }

    pub(super) fn start(&self, options: &[&str]) -> Child {
        let mut arguments = vec!["audit", "follow"];
        arguments.extend(self.arguments.iter().map(String::as_str));
        arguments.extend(options);
        start(self.cluster, &arguments, Stdio::null())
    }

    /// Delivers everything that was logged so far, and requires the command to succeed.
    pub(super) async fn run_to_now(&self, options: &[&str]) {
        let until = format!("--until={}", Timestamp::now() + Duration::from_millis(500));
        let process = self.start(&[&["--after=0", until.as_str()], options].concat());
        assert_eq!(exit_code(process).await, Some(0));
    }

    /// Delivers everything that was logged so far, and returns the command's output.
    pub(super) async fn output_to_now(&self) -> Output {
        let mut command = self.cluster.command();
        command.args(["audit", "follow", "--after=0", "--until=now"]);
        command.args(&self.arguments);
        let output = Command::from(command).kill_on_drop(true).output();
        let output = timeout(TIMEOUT, output).await.expect("it finishes");
        output.expect("the command starts")
    }

    /// The stored position.
    pub(super) fn cursor(&self) -> Option<u64> {
        fs::read_to_string(self.path("cursor")).ok()?.trim().parse().ok()
    }

    pub(super) fn delete_cursor(&self) {
        fs::remove_file(self.path("cursor")).expect("the cursor exists");
    }

    fn set_authorization(&self, value: &str) {
        let new = self.path("headers.new");
        fs::write(&new, format!("Authorization: {value}\n")).expect("the file is written");
        fs::set_permissions(&new, fs::Permissions::from_mode(0o600)).expect("its mode is set");
        fs::rename(new, self.path("headers")).expect("the file is replaced");
    }

    fn path(&self, name: &str) -> PathBuf {
        self.cluster.path().join(name)
    }
}

/// An event's ID.
pub(super) fn id(event: &Value) -> u64 {
    let id = event["id"].as_str().and_then(|id| id.parse().ok());
    id.unwrap_or_else(|| panic!("not an audit event: {event}"))
}

/// Requires the events to be the start of the log, in order and without gaps, and to include this many puts.
pub(super) fn assert_complete<'e>(events: impl IntoIterator<Item = &'e Value>, puts: usize) {
    let events: Vec<&Value> = events.into_iter().collect();
    let ids: Vec<u64> = events.iter().map(|event| id(event)).collect();
    assert_eq!(ids, (1..=ids.len() as u64).collect::<Vec<_>>());
    assert_eq!(
        events.iter().filter(|event| put_version(event).is_some()).count(),
        puts
    );
}

/// Parses JSON values that are separated by whitespace.
pub(super) fn json_values(body: &[u8]) -> Vec<Value> {
    let values = serde_json::Deserializer::from_slice(body).into_iter();
    values.map(|value| value.expect("JSON")).collect()
}

fn put_version(event: &Value) -> Option<u64> {
    event["data"]["version"]
        .as_u64()
        .filter(|_| event["data"]["action"] == "put")
}

/// A status and a body, or `None` to never respond.
type Reply = Option<(u16, Value)>;

/// A mock receiver with this state.
struct Receiver<State> {
    origin: String,
    state: Arc<Mutex<State>>,
    _serving: JoinSet<()>,
}

impl<State: Default + Send + 'static> Receiver<State> {
    fn start(cluster: &TestCluster, port: Port, handle: fn(&mut State, &Request<Bytes>) -> Reply) -> Self {
        let origin = format!("https://127.0.0.1:{}", port.number());
        let state = Arc::new(Mutex::new(State::default()));
        let shared = state.clone();
        let serving = port.serve(cluster, move |request| {
            let reply = handle(&mut shared.lock().expect("no panic"), &request);
            async move {
                match reply {
                    Some((status, body)) => Some(response(status, &body)),
                    None => std::future::pending().await,
                }
            }
        });
        Self {
            origin,
            state,
            _serving: serving,
        }
    }

    async fn wait_until(&self, what: &str, condition: impl Fn(&State) -> bool) {
        eventually(what, TIMEOUT, async || {
            let holds = condition(&self.state.lock().expect("no panic"));
            holds.then_some(()).ok_or_else(|| "not yet".to_owned())
        })
        .await;
    }
}

pub(super) fn response(status: u16, body: &Value) -> Response<Full<Bytes>> {
    let response = Response::builder().status(status);
    response.body(body.to_string().into()).expect("a response")
}

/// An index that rejects the put of version 5 twice, and hangs once on that of version 15.
#[derive(Default)]
struct Index {
    documents: BTreeMap<u64, Value>,
    rejections: usize,
    hung_at: Option<u64>,
}

impl Index {
    fn handle(&mut self, request: &Request<Bytes>) -> Reply {
        assert_eq!(request.headers()["authorization"], "ApiKey key");
        assert_eq!(request.headers()["content-type"], "application/x-ndjson");
        let lines = json_values(request.body());
        assert!(lines.len() <= 2 * 8, "the batch is too large");
        let skipped = (1..id(&lines[1])).find(|id| !self.documents.contains_key(id));
        assert_eq!(
            skipped, None,
            "a batch starts after an event that was not accepted"
        );
        let mut items = Vec::new();
        for document in lines.iter().skip(1).step_by(2) {
            let status = match put_version(document) {
                Some(5) if self.rejections < 2 => {
                    self.rejections += 1;
                    429
                }
                Some(15) if self.hung_at.is_none() => {
                    self.hung_at = Some(id(document));
                    return None;
                }
                _ if self.documents.insert(id(document), document.clone()).is_some() => 409,
                _ => 201,
            };
            items.push(json!({"create": {"status": status}}));
        }
        let errors = items.iter().any(|item| item["create"]["status"] != 201);
        Some((200, json!({"errors": errors, "items": items})))
    }
}

#[tokio::test]
async fn bulk_delivery_survives_partial_failures_and_a_kill() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let receiver = Receiver::start(&cluster, Port::bind(), Index::handle);
    let url = format!("{}/audit/_bulk", receiver.origin);
    let forwarder = Forwarder::new(&cluster, "elastic-bulk", &url, "ApiKey key");
    put(&cluster, "a", 1..=30).await;

    let process = forwarder.start(&["--after=0", "--webhook-batch-size=8"]);
    receiver
        .wait_until("a request hangs", |index| index.hung_at.is_some())
        .await;
    kill(process).await;
    forwarder.run_to_now(&["--webhook-batch-size=8"]).await;

    let index = receiver.state.lock().expect("no panic");
    assert_complete(index.documents.values(), 30);
    assert_eq!(index.rejections, 2);
    assert!(forwarder.cursor() >= index.documents.keys().last().copied());
}

/// An HTTP Event Collector with indexer acknowledgment. It loses the first batch, as in a restart, and
/// confirms each of the others on the second query.
#[derive(Default)]
struct Collector {
    denials: usize,
    /// Each batch, and how often its status was queried. The index is its acknowledgment ID.
    batches: Vec<(Vec<Value>, usize)>,
    indexed: Vec<Value>,
}

impl Collector {
    fn handle(&mut self, request: &Request<Bytes>) -> Reply {
        if request.headers()["authorization"] != "Splunk current" {
            self.denials += 1;
            return Some((403, json!({"text": "Invalid token", "code": 4})));
        }
        assert_eq!(request.headers()["x-splunk-request-channel"].len(), 36);
        let values = json_values(request.body());
        if request.uri().path() == "/services/collector/event" {
            let events = values.iter().map(|value| value["event"].clone()).collect();
            self.batches.push((events, 0));
            return Some((
                200,
                json!({"text": "Success", "code": 0, "ackId": self.batches.len() - 1}),
            ));
        }
        assert_eq!(request.uri().path(), "/services/collector/ack");
        let ack_id = values[0]["acks"][0].as_u64().expect("an ID") as usize;
        if ack_id == 0 {
            return Some((503, json!({"text": "Server is busy", "code": 9})));
        }
        let (events, queries) = &mut self.batches[ack_id];
        *queries += 1;
        if *queries == 2 {
            self.indexed.append(events);
        }
        Some((200, json!({"acks": {ack_id.to_string(): *queries == 2}})))
    }
}

#[tokio::test]
async fn hec_delivery_waits_for_acknowledgment_and_uses_a_rotated_token() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let port = Port::bind().requiring_client_certificate();
    let receiver = Receiver::start(&cluster, port, Collector::handle);
    let url = format!("{}/services/collector/event", receiver.origin);
    let forwarder = Forwarder::new(&cluster, "splunk-hec", &url, "Splunk expired").with_client_certificate();

    // A stream that starts at "now" stores that position, although nothing is accepted.
    let process = forwarder.start(&[]);
    let first = eventually("the position is stored", TIMEOUT, async || {
        forwarder.cursor().ok_or_else(|| "no position".to_owned())
    })
    .await;
    put(&cluster, "a", 1..=10).await;
    receiver.wait_until("it is denied", |hec| hec.denials > 0).await;
    kill(process).await;
    let denials = receiver.state.lock().expect("no panic").denials;

    // One more denial may belong to the killed process.
    let _process = forwarder.start(&[]);
    receiver
        .wait_until("it is denied again", |hec| hec.denials > denials + 1)
        .await;
    forwarder.set_authorization("Splunk current");
    let has_last = |hec: &Collector| hec.indexed.iter().any(|event| put_version(event) == Some(10));
    receiver.wait_until("the last put is indexed", has_last).await;

    let hec = receiver.state.lock().expect("no panic");
    let ids: Vec<u64> = hec.indexed.iter().map(id).collect();
    assert_eq!(ids, (first + 1..=first + ids.len() as u64).collect::<Vec<_>>());
    assert_eq!(hec.indexed.iter().filter_map(put_version).count(), 10);
}

/// A receiver of CloudEvents that takes at most three at a time.
#[derive(Default)]
struct SmallBatches {
    requests: usize,
    rejections: usize,
    events: Vec<Value>,
}

impl SmallBatches {
    fn handle(&mut self, request: &Request<Bytes>) -> Reply {
        assert_eq!(
            request.headers()["content-type"],
            "application/cloudevents-batch+json"
        );
        let events: Vec<Value> = serde_json::from_slice(request.body()).expect("an array");
        self.requests += 1;
        // The retry delay lets the next batch fill.
        if self.requests == 1 {
            return Some((503, Value::Null));
        }
        if events.len() > 3 {
            self.rejections += 1;
            return Some((413, Value::Null));
        }
        self.events.extend(events);
        Some((200, Value::Null))
    }
}

#[tokio::test]
async fn batches_shrink_until_the_receiver_takes_them() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let receiver = Receiver::start(&cluster, Port::bind(), SmallBatches::handle);
    put(&cluster, "a", 1..=40).await;
    let forwarder = Forwarder::new(&cluster, "cloudevents", &receiver.origin, "Bearer token");
    forwarder.run_to_now(&["--webhook-batch-size=100"]).await;

    let received = receiver.state.lock().expect("no panic");
    assert_complete(&received.events, 40);
    assert!(received.rejections > 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement: make bench-siem"]
async fn throughput_to_a_receiver_with_50_ms_latency() {
    const ENTRIES: u64 = 50_000;
    const READERS: u64 = 200;
    let cluster = TestCluster::builder().nodes(1).start().await;
    put(&cluster, "a", 1..=1).await;
    let client = cluster.client();
    let readers = (0..READERS).map(|_| async {
        for _ in 0..ENTRIES / READERS {
            client.get("a", None).await.expect("the secret is read");
        }
    });
    futures::future::join_all(readers).await;

    for (format, lines_per_event) in [("splunk-hec", 1), ("elastic-bulk", 2)] {
        let port = Port::bind();
        let url = format!("https://127.0.0.1:{}", port.number());
        let received = Arc::new(AtomicUsize::new(0));
        let counter = received.clone();
        let _serving = port.serve(&cluster, move |request: Request<Bytes>| {
            let lines = std::str::from_utf8(request.body()).expect("UTF-8").lines();
            let (events, counter) = (lines.count() / lines_per_event, counter.clone());
            async move {
                tokio::time::sleep(Duration::from_millis(50)).await;
                counter.fetch_add(events, Ordering::Relaxed);
                let items = vec![json!({"create": {"status": 201}}); events * (lines_per_event - 1)];
                Some(response(
                    200,
                    &json!({"code": 0, "errors": false, "items": items}),
                ))
            }
        });
        let forwarder = Forwarder::new(&cluster, format, &url, "Bearer token");
        let started = Instant::now();
        forwarder.run_to_now(&[]).await;
        let (events, seconds) = (received.load(Ordering::Relaxed), started.elapsed().as_secs_f64());
        assert!(events as u64 > ENTRIES, "{events}");
        println!(
            "{format}: {events} entries in {seconds:.2} s, {:.0} per second",
            events as f64 / seconds
        );
        forwarder.delete_cursor();
    }
}
