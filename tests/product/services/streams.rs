//! Audit and change streams. A client gets every event once and in order despite node and connection
//! failures, sees only what it is authorized for, and cannot slow down other clients.

use crate::apis::crud::caller::Crud;
use conclave_load::Target;
use conclave_proto::messages::AuditListRequest;
use conclave_testkit::{
    Identity, TIMEOUT, TestCluster, eventually, load::Load, programs::has_python_module, setec::send, skip,
    vault::Vault,
};
use reqwest::{Method, Response};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::{
    io::Write as _,
    process::{Command, Stdio},
    time::{Duration, SystemTime, UNIX_EPOCH},
};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Lines},
    net::TcpStream,
    process::{Child, ChildStdout},
    task::JoinSet,
    time::timeout,
};

const AUDIT: &str = "/conclave/v1/audit/stream";
const EVENTS: &str = "/conclave/v1/events/stream";
const CLOSING: &str = "dev.conclave.stream.closing";
const PRUNED: &str = "dev.conclave.stream.pruned";
/// The secret whose put marks the end of a test's events.
const LAST_SECRET: &str = "the/last";

/// A stream client with a certificate.
#[derive(Clone)]
struct StreamClient {
    http: reqwest::Client,
    nodes: Vec<String>,
}

/// An open stream.
struct Stream {
    response: Response,
    unread: String,
}

/// One server-sent event.
#[derive(Debug)]
struct Event {
    id: Option<u64>,
    data: Value,
}

mod heavy {
    use super::*;

    #[tokio::test]
    async fn a_reconnecting_client_sees_every_entry_once_and_in_order() {
        follow_while_nodes_fail(3_000).await;
    }
}

#[tokio::test]
#[ignore = "takes minutes: see docs/dev/testing.md"]
async fn a_reconnecting_client_sees_a_hundred_thousand_entries_once_and_in_order() {
    follow_while_nodes_fail(100_000).await;
}

/// Follows the audit stream while `records` entries are written, and each node is killed once and partitioned
/// once.
async fn follow_while_nodes_fail(records: usize) {
    let mut cluster = TestCluster::builder().with_network().start().await;
    // Entries are numbered only once all nodes have reported support for it. Wait for that before any node
    // goes down.
    let mut numbered = tokio::process::Command::from(cluster.command());
    let numbered = numbered.args(["audit", "checkpoint"]).output().await;
    let numbered = numbered.expect("it runs");
    assert!(numbered.status.success(), "{numbered:?}");
    let load = Load::start(&cluster, 16);
    let listener = StreamClient::new(&cluster, &cluster.administrator());
    let restless = tokio::spawn(read_with_reconnects(listener, records / 50));
    let followed = FollowCommand::start(&cluster, &["audit", "follow", "--after", "0"]);
    let followed = tokio::spawn(followed.read_until(is_last));

    let part = records.div_ceil(4 * cluster.len());
    for node in 0..cluster.len() {
        load.wait_for_more(part).await;
        cluster.kill(node).await;
        load.wait_for_more(part).await;
        cluster.restart(node).await;
        load.wait_for_more(part).await;
        cluster.network().partition(&[node]);
        load.wait_for_more(part).await;
        cluster.network().heal();
    }
    load.stop().await;
    cluster.client().put(LAST_SECRET, b"").await.expect("a put");

    let recorded = entry_ids_until_last(&cluster).await;
    assert!(recorded.len() > records, "{} records", recorded.len());
    for seen in [restless.await, followed.await] {
        let seen: Vec<Value> = seen.expect("it reads to the end");
        for (leaf, event) in seen.iter().enumerate() {
            assert_eq!(event["data"]["leaf"], leaf, "the numbers are consecutive");
        }
        let seen: Vec<&str> = seen
            .iter()
            .filter_map(|event| event["data"]["id"].as_str())
            .collect();
        assert!(seen == recorded, "{} entries, not {}", seen.len(), recorded.len());
    }
}

/// Reads at most `most` entries from a node, disconnects, and resumes at the next node.
async fn read_with_reconnects(listener: StreamClient, most: usize) -> Vec<Value> {
    let (mut seen, mut position) = (Vec::new(), 0);
    for turn in 0.. {
        let path = format!("{AUDIT}?after={position}");
        let Some(mut stream) = listener.open(turn % listener.nodes.len(), &path).await else {
            continue;
        };
        for _ in 0..1 + turn * 7 % most {
            let Some(event) = stream.next().await else { break };
            position = event.id.unwrap_or(position);
            if event.data.is_null() || event.id.is_none() {
                continue;
            }
            let is_last = is_last(&event.data);
            seen.push(event.data);
            if is_last {
                return seen;
            }
        }
    }
    unreachable!("turns never end")
}

fn is_last(event: &Value) -> bool {
    event["subject"] == LAST_SECRET
}

/// The IDs of all entries up to the last put, from the audit list.
async fn entry_ids_until_last(cluster: &TestCluster) -> Vec<String> {
    let (client, mut ids) = (cluster.client(), Vec::new());
    let mut request = AuditListRequest {
        limit: Some(1000),
        ..AuditListRequest::default()
    };
    loop {
        let page = client.audit_list(&request).await.expect("a page");
        for record in page.records {
            ids.push(record.id);
            if record.secret.as_deref() == Some(LAST_SECRET) {
                return ids;
            }
        }
        request.cursor = Some(page.next.expect("the last put is audited"));
    }
}

#[tokio::test]
async fn change_events_are_filtered_by_permission_and_omit_the_principal() {
    let cluster = TestCluster::builder()
        .nodes(1)
        .production()
        .grant("uri:app", &["info"], &["shared/*"])
        .start()
        .await;
    let client = cluster.client();
    client.put("shared/a", b"confidential").await.expect("a put");
    let app = StreamClient::new(&cluster, &cluster.identity("uri:app"));
    let mut live = app.open(0, EVENTS).await.expect("a stream");
    assert!(live.next().await.expect("its place").id.is_some());
    client.put("other/b", b"confidential").await.expect("a put");
    client.put("shared/a", b"confidential too").await.expect("a put");
    client.get("shared/a", None).await.expect("a get");
    client.activate("shared/a", 2).await.expect("it is activated");
    client.delete("shared/a").await.expect("it is deleted");

    let replayed = app.open(0, &format!("{EVENTS}?after=0")).await;
    let events = replayed.expect("a stream").events(4).await;
    assert_eq!(
        events[1..],
        live.events(3).await,
        "live and replayed events are the same"
    );
    let changes: Vec<_> = events
        .iter()
        .map(|event| {
            (
                event["type"].as_str().expect("a type"),
                event["data"]["version"].clone(),
            )
        })
        .collect();
    assert_eq!(
        changes,
        [
            ("dev.conclave.secret.put", json!(1)),
            ("dev.conclave.secret.put", json!(2)),
            ("dev.conclave.secret.activated", json!(2)),
            ("dev.conclave.secret.deleted", Value::Null),
        ]
    );
    let text = json!(events).to_string();
    for hidden in ["confidential", "other", "dev://client", "127.0.0.1"] {
        assert!(!text.contains(hidden), "{hidden}: {text}");
    }
    // The change stream cannot be filtered by principal either.
    let who = send(app.get(0, &format!("{EVENTS}?principal=cn:someone"))).await;
    who.expect(400);
    send(app.get(0, AUDIT)).await.expect(403);

    let mut audit = StreamClient::new(&cluster, &cluster.administrator())
        .open(
            0,
            &format!("{AUDIT}?after=0&secret=shared/*&action=put&outcome=done&api=setec"),
        )
        .await
        .expect("a stream");
    let records = audit.events(2).await;
    assert_eq!(records[1]["data"]["principal"], "uri:conclave-dev://client");
    check_schema("change-event", &events);
    check_schema("audit-event", &records);
}

/// Includes events about other mounts and tokens, and events with a policy decision.
#[tokio::test]
async fn events_from_every_api_match_the_schemas() {
    const URI: &str = "openbao+kv2://kv/app";
    let cluster = TestCluster::builder().nodes(1).start().await;
    let vault = Vault::root(&cluster);
    let mount = json!({"type": "kv", "options": {"version": "2"}});
    vault.post("sys/mounts/kv", mount).await.expect(204);
    vault.create_token(json!({"ttl": "1h"})).await;
    vault
        .post("sys/mounts/transit", json!({"type": "transit"}))
        .await
        .expect(204);
    vault
        .post("transit/encrypt/orders", json!({"plaintext": "aGk="}))
        .await
        .expect(200);
    let crud = Crud::anonymous(&cluster);
    crud.write(URI, json!({"a": "b"})).await.expect(200);
    cluster.client().put(LAST_SECRET, b"value").await.expect("a put");

    // In a development cluster, a caller without a certificate sees every mount.
    let anybody = StreamClient {
        http: cluster.http(None),
        nodes: vec![cluster.api(0)],
    };
    let read_events = async |path: &str| {
        let mut stream = anybody.open(0, path).await.expect("a stream");
        let mut events: Vec<Value> = Vec::new();
        while !events.last().is_some_and(is_last) {
            events.extend(stream.events(1).await);
        }
        events
    };
    let has =
        |events: &[Value], field: &str, value: &str| events.iter().any(|event| event["data"][field] == value);
    let records = read_events(&format!("{AUDIT}?after=0")).await;
    assert!(has(&records, "resource_ref", URI) && has(&records, "action", "grant"));
    assert!(has(&records, "action", "use"));
    check_schema("audit-event", &records);
    let changes = read_events(&format!("{EVENTS}?after=0")).await;
    assert!(has(&changes, "secret", "app"), "{changes:?}");
    check_schema("change-event", &changes);

    let writes = read_events(&format!("{AUDIT}?after=0&purpose=write&effect=permit")).await;
    assert!(has(&writes, "resource_ref", URI) && !has(&writes, "action", "grant"));
}

#[tokio::test]
async fn an_audit_entry_and_its_event_summarize_a_change() {
    const SUMMARY: &str = "member ada added";
    let cluster = TestCluster::builder().nodes(1).start().await;
    let vault = Vault::root(&cluster);
    let ada = vault.post("identity/entity", json!({"name": "ada"})).await;
    let members = json!({"member_entity_ids": [ada.expect(200).json()["data"]["id"]]});
    vault.post("identity/group/name/ops", json!({})).await.expect(200);
    vault.post("identity/group/name/ops", members).await.expect(204);
    cluster.client().put(LAST_SECRET, b"value").await.expect("a put");

    let listed = cluster.command().args(["audit", "list", "--json"]).output();
    let listed = String::from_utf8(listed.expect("it runs").stdout).expect("text");
    let entry = listed
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).expect("JSON"))
        .find(|entry| entry["summary"] == SUMMARY)
        .unwrap_or_else(|| panic!("no summary in:\n{listed}"));
    assert_eq!(entry["asked"]["path"], "identity/group/name/ops");

    let followed = FollowCommand::start(&cluster, &["audit", "follow", "--after", "0"]);
    let events = followed.read_until(is_last).await;
    let event = events.iter().find(|event| event["data"]["id"] == entry["id"]);
    assert_eq!(event.expect("the entry's event")["data"]["summary"], SUMMARY);
}

#[tokio::test]
async fn a_stream_closes_with_a_reason_on_revocation_and_shutdown() {
    let mut cluster = TestCluster::builder()
        .nodes(1)
        .production()
        .grant("uri:auditor", &["audit"], &[])
        .start()
        .await;
    let auditor = StreamClient::new(&cluster, &cluster.identity("uri:auditor"));
    let administrator = StreamClient::new(&cluster, &cluster.administrator());
    let mut stream = auditor.open(0, AUDIT).await.expect("a stream");
    let grants = std::fs::read_to_string(cluster.layout().grants()).expect("the grants");
    let less: String = grants
        .lines()
        .filter(|line| !line.contains("uri:auditor"))
        .map(|line| format!("{line}\n"))
        .collect();
    std::fs::write(cluster.layout().grants(), less).expect("the grants are written");
    cluster.signal(0, Signal::HUP);
    let closing = eventually("the permission is revoked", TIMEOUT, async || {
        // Cause an event, in case the stream is still open.
        let put = cluster.client().put("a", b"value").await;
        put.map_err(|error| error.to_string())?;
        let event = stream.next().await.expect("the stream says why it closes");
        if event.data["type"] == CLOSING {
            Ok(event.data)
        } else {
            Err(format!("{event:?}"))
        }
    })
    .await;
    assert_eq!(closing["data"], json!({"reason": "denied"}));
    assert!(stream.next().await.is_none(), "nothing follows");
    send(auditor.get(0, AUDIT)).await.expect(403);

    let mut stream = administrator.open(0, AUDIT).await.expect("a stream");
    let place = stream.next().await.expect("its place").id;
    cluster.stop(0).await;
    let mut last = stream.next().await;
    while let Some(event) = &last
        && event.data["type"] != CLOSING
    {
        last = stream.next().await;
    }
    let closing = last.expect("the stream says why it closes").data;
    assert_eq!(closing["data"], json!({"reason": "stopping"}));
    check_schema("stream-event", &[closing]);

    // No event was missed, and the closing of both streams is audited.
    cluster.restart(0).await;
    let after = place.expect("a number");
    let path = format!("{AUDIT}?after={after}&action=audit-read&principal=uri:conclave-dev://client");
    let mut again = administrator.open(0, &path).await.expect("a stream");
    let details: Vec<Value> = again
        .events(2)
        .await
        .into_iter()
        .map(|event| event["data"]["detail"].clone())
        .collect();
    assert_eq!(details, ["audit stream closed", "audit stream opened"]);

    // The node also audits the grants that it loaded, under its own name.
    let request = AuditListRequest {
        action: Some("operate".to_owned()),
        ..AuditListRequest::default()
    };
    let page = cluster.client().audit_list(&request).await.expect("a page");
    let grants_when = |done: &str| {
        let of_node = page.records.iter().filter(|record| {
            let principal = record.principal.as_deref();
            principal.is_some_and(|principal| principal.starts_with("uri:conclave://"))
        });
        let mut details = of_node.filter_map(|record| record.detail.as_deref());
        let grants = details.find_map(|detail| detail.strip_prefix(done)?.strip_prefix(", grants "));
        grants.expect("it is audited").to_owned()
    };
    assert_ne!(grants_when("unsealed as member 1"), grants_when("reloaded"));
}

/// Mimics WHATWG's `EventSource`, which reconnects with the last event ID whenever a connection closes, until
/// it gets a status other than 200.
#[tokio::test]
async fn event_source_stops_reconnecting_to_a_finished_stream() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let client = cluster.client();
    client.put("before", b"value").await.expect("a put");
    let puts = AuditListRequest {
        action: Some("put".to_owned()),
        ..AuditListRequest::default()
    };
    let page = client.audit_list(&puts).await.expect("a page");
    let until_ms = page.records[0].time_ms + 1;
    eventually("it is later", TIMEOUT, async || {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970");
        let is_later = now > Duration::from_millis(until_ms + 50);
        is_later.then_some(()).ok_or_else(|| format!("{now:?}"))
    })
    .await;
    client.put("after", b"value").await.expect("a put");
    let page = StreamClient::new(&cluster, &cluster.administrator());
    for (beginning, expected) in [("after=0&", &["before"][..]), ("", &[])] {
        let path = format!("{EVENTS}?{beginning}until_ms={until_ms}");
        let (mut last, mut subjects) = (None::<u64>, Vec::new());
        let mut stream = page.open(0, &path).await.expect("a stream");
        while let Some(event) = stream.next().await {
            last = event.id.or(last);
            subjects.extend(event.data["subject"].as_str().map(str::to_owned));
        }
        assert_eq!(subjects, expected);
        let last = last.expect("a number").to_string();
        for _ in 0..3 {
            let again = page.get(0, &path).header("last-event-id", &last);
            assert!(send(again).await.expect(204).body.is_empty());
        }
        // Remaining events are still sent.
        let again = page.get(0, &format!("{EVENTS}?until_ms={until_ms}"));
        let rest = again
            .header("last-event-id", "1")
            .send()
            .await
            .expect("a response");
        assert_eq!(rest.status(), 200);
    }
    let nobody = StreamClient::new(&cluster, &cluster.identity("uri:nobody"));
    let denied = nobody.get(0, &format!("{EVENTS}?until_ms={until_ms}"));
    send(denied.header("last-event-id", "9")).await.expect(403);

    let request = AuditListRequest {
        action: Some("list".to_owned()),
        outcome: Some("done".to_owned()),
        ..AuditListRequest::default()
    };
    let page = client.audit_list(&request).await.expect("a page");
    let records = page.records.iter();
    let opened = records.filter(|record| record.detail.as_deref() == Some("event stream opened"));
    assert_eq!(opened.count(), 4, "{:?}", page.records);
}

#[tokio::test]
async fn invalid_stream_requests_are_rejected_and_pruning_is_reported() {
    let cluster = TestCluster::builder()
        .nodes(1)
        .setting("limits.streams", "7")
        .setting("audit.limit_bytes", "32768")
        .start()
        .await;
    cluster.wait_for_audit_limit(32_768).await;
    let listener = StreamClient::new(&cluster, &cluster.administrator());
    for (query, expected) in [
        ("after=x", "after: must be a number"),
        ("after=99999999", "after: the last event has the number "),
        ("after=1&since_ms=2", "since_ms: cannot be combined with after"),
        ("action=fetch", "action: is not a known value"),
        ("since=1", "since: is not known"),
    ] {
        let response = send(listener.get(0, &format!("{AUDIT}?{query}")))
            .await
            .expect(400);
        assert!(response.text().contains(expected), "{}", response.text());
    }
    // A principal may have a quarter of the seven streams, which is one.
    let open_stream = listener.open(0, AUDIT).await.expect("a stream");
    let refused = send(listener.get(0, AUDIT)).await.expect(503);
    assert!(refused.text().contains("limits.streams"), "{}", refused.text());
    assert_eq!(refused.header("retry-after"), "1");
    drop(open_stream);

    for value in 0..200_u32 {
        let put = cluster.client().put("a", &value.to_be_bytes()).await;
        put.expect("a put");
    }
    let path = format!("{AUDIT}?after=0");
    let mut stream = eventually("the first stream has closed", TIMEOUT, async || {
        listener.open(0, &path).await.ok_or("it is rejected".to_owned())
    })
    .await;
    let events = stream.events(2).await;
    assert_eq!(events[0]["type"], PRUNED);
    assert_eq!(events[0]["data"]["first"], 1);
    assert_eq!(events[0]["data"]["last"], events[1]["data"]["leaf"]);
    check_schema("stream-event", &events[..1]);
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn a_change_stream_with_a_certificate_closes_without_a_quorum() {
        let mut cluster = TestCluster::builder().nodes(3).start().await;
        let client = StreamClient::new(&cluster, &cluster.administrator());
        let mut stream = client.open(0, EVENTS).await.expect("a stream");
        cluster.kill(1).await;
        cluster.kill(2).await;
        // Heartbeats would keep it waiting.
        let events = timeout(TIMEOUT, stream.events(1)).await.expect("it closes");
        assert_eq!(events[0]["type"], CLOSING);
        assert_eq!(events[0]["data"], json!({"reason": "unavailable"}));
    }

    #[tokio::test]
    async fn resuming_during_pruning_reports_every_gap() {
        let cluster = TestCluster::builder()
            .nodes(1)
            .setting("audit.limit_bytes", "32768")
            .start()
            .await;
        cluster.wait_for_audit_limit(32_768).await;
        let listener = StreamClient::new(&cluster, &cluster.administrator());
        let load = Load::start(&cluster, 4);
        let (mut position, mut event_count, mut prunings) = (0, 0, 0);
        // The client falls further behind each time. At first none of the missed entries is pruned.
        for behind in (10..=200).step_by(10) {
            load.wait_for_more(behind).await;
            let path = format!("{AUDIT}?after={position}");
            let mut stream = listener.open(0, &path).await.expect("a stream");
            for _ in 0..behind {
                let event = stream.next().await.expect("it continues");
                let id = event.id.expect("a number");
                if event.data["type"] == PRUNED {
                    assert_eq!(event.data["data"]["first"], position + 1);
                    prunings += 1;
                } else if !event.data.is_null() {
                    assert_eq!(id, position + 1);
                    event_count += 1;
                }
                position = id;
            }
        }
        load.stop().await;
        assert!(
            event_count > 0 && prunings > 0,
            "{event_count} events were sent, with {prunings} pruning notices"
        );
    }
}

#[tokio::test]
async fn clients_that_vanish_leave_nothing_behind() {
    check_disconnects_leak_nothing(500).await;
}

#[tokio::test]
#[ignore = "takes minutes: see docs/dev/testing.md"]
async fn ten_thousand_clients_that_vanish_leave_nothing_behind() {
    check_disconnects_leak_nothing(10_000).await;
}

async fn check_disconnects_leak_nothing(clients: usize) {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let settings = cluster.settings(Some(&cluster.administrator()));
    let targets = Target::all(&settings, Target::HTTP_1).expect("the client's files are there");
    // The first round fills caches. A leak grows as much in the second.
    connect_and_disconnect(&targets[0], clients).await;
    wait_until_nothing_is_open(&cluster).await;
    let before = memory_kib(cluster.pid(0));
    connect_and_disconnect(&targets[0], clients).await;
    wait_until_nothing_is_open(&cluster).await;
    let after = memory_kib(cluster.pid(0));
    eprintln!("memory before and after {clients} clients: {before} and {after} KiB");
    assert!(after < before + MEMORY_BOUND_KIB, "{before} and {after} KiB");
}

/// Above the memory for the streams' audit entries, and below that of a thousand leaked connections.
const MEMORY_BOUND_KIB: u64 = 32 << 10;

/// Connects this many clients, a few at a time. Each disconnects immediately, after the handshake,
/// mid-request or with an open stream.
async fn connect_and_disconnect(target: &Target, clients: usize) {
    const CONCURRENCY: usize = 50;
    let mut tasks = JoinSet::new();
    for _ in 0..CONCURRENCY {
        let target = target.clone();
        tasks.spawn(async move {
            let request = format!(
                "GET {AUDIT}?after=0 HTTP/1.1\r\nhost: {}\r\n\r\n",
                target.authority()
            );
            for client in 0..clients / CONCURRENCY {
                if client % 4 == 0 {
                    let connected = TcpStream::connect(target.authority()).await;
                    drop(connected.expect("a connection"));
                    continue;
                }
                let mut stream = target.connect().await.expect("a connection");
                let sent = match client % 4 {
                    1 => "",
                    2 => &request[..request.len() / 2],
                    _ => &request,
                };
                stream.write_all(sent.as_bytes()).await.expect("it is sent");
                stream.flush().await.expect("it is sent");
                if client % 4 == 3 {
                    let mut response = [0; 15];
                    stream.read_exact(&mut response).await.expect("a response");
                    assert_eq!(&response, b"HTTP/1.1 200 OK");
                }
            }
        });
    }
    tasks.join_all().await;
}

async fn wait_until_nothing_is_open(cluster: &TestCluster) {
    eventually("connections and streams are gone", TIMEOUT, async || {
        let connections = metric(cluster, "conclave_open_connections").await;
        let streams = metric(cluster, "conclave_open_streams").await;
        match (&*connections, &*streams) {
            ("0", "0") => Ok(()),
            _ => Err(format!(
                "{connections} connections and {streams} streams are open"
            )),
        }
    })
    .await;
}

/// A process's resident memory, excluding mapped files.
fn memory_kib(pid: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("it runs");
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
    let figure = line.and_then(|line| line.split_whitespace().next());
    figure.and_then(|kib| kib.parse().ok()).expect("a number")
}

#[tokio::test]
async fn a_stalled_reader_is_dropped_without_affecting_others() {
    let cluster = TestCluster::builder()
        .nodes(1)
        .setting("limits.send_timeout_ms", "2000")
        .start()
        .await;
    let settings = cluster.settings(Some(&cluster.administrator()));
    // A flow control window that lets only the headers through.
    let http = reqwest::Client::builder()
        .tls_backend_preconfigured(settings.tls().expect("the client's files are there"))
        .no_proxy()
        .http2_initial_stream_window_size(Some(1))
        .build()
        .expect("an HTTP client");
    let deaf = StreamClient {
        http,
        nodes: vec![cluster.api(0)],
    };
    let _stalled_stream = deaf.open(0, &format!("{AUDIT}?after=0")).await.expect("a stream");
    let listener = StreamClient::new(&cluster, &cluster.administrator());
    let mut stream = listener.open(0, EVENTS).await.expect("a stream");
    for version in 1..200 {
        assert_eq!(
            cluster.client().put("a", &u32::to_be_bytes(version)).await,
            Ok(version)
        );
    }
    assert_eq!(stream.events(199).await.len(), 199);
    eventually("the stalled reader is dropped", TIMEOUT, async || {
        match metric(&cluster, "conclave_open_streams").await.as_str() {
            "1" => Ok(()),
            open => Err(format!("{open} are open")),
        }
    })
    .await;
    let disconnected = "conclave_streams_ended_total{reason=\"disconnected\"}";
    assert_eq!(metric(&cluster, disconnected).await, "1");
}

#[tokio::test]
async fn follow_saves_its_position_in_a_file() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let state = cluster.path().join("place");
    let state = state.to_str().expect("a path in UTF-8");
    let arguments = ["events", "follow", "--after", "0", "--state", state];
    let client = cluster.client();
    let mut versions = Vec::new();
    for round in 1..=3_u32 {
        for value in 0..10 {
            client.put("a", &[round as u8, value]).await.expect("a put");
        }
        let followed = FollowCommand::start(&cluster, &arguments);
        let is_last = move |event: &Value| event["data"]["version"] == round * 10;
        for event in followed.read_until(is_last).await {
            let version = event["data"]["version"].as_u64().expect("a version");
            // Only the event that was printed just before the kill may be repeated.
            if versions.last() != Some(&version) {
                versions.push(version);
            }
        }
    }
    assert_eq!(versions, (1..=30).collect::<Vec<u64>>());
}

impl StreamClient {
    fn new(cluster: &TestCluster, identity: &Identity) -> Self {
        let settings = cluster.settings(Some(identity));
        let http = reqwest::Client::builder()
            .tls_backend_preconfigured(settings.tls().expect("the client's files are there"))
            .no_proxy()
            .build()
            .expect("an HTTP client");
        Self {
            http,
            nodes: (0..cluster.len()).map(|node| cluster.api(node)).collect(),
        }
    }

    fn get(&self, node: usize, path: &str) -> reqwest::RequestBuilder {
        self.http
            .request(Method::GET, format!("{}{path}", self.nodes[node]))
    }

    /// Opens a stream. Returns `None` if the node does not respond with 200.
    async fn open(&self, node: usize, path: &str) -> Option<Stream> {
        let response = self.get(node, path).send().await.ok()?;
        (response.status() == 200).then(|| Stream {
            response,
            unread: String::new(),
        })
    }
}

impl Stream {
    /// The next event, or `None` once the stream has closed.
    async fn next(&mut self) -> Option<Event> {
        loop {
            if let Some((block, rest)) = self.unread.split_once("\n\n") {
                let field = |name: &str| block.lines().find_map(|line| line.strip_prefix(name));
                let event = Event {
                    id: field("id: ").map(|id| id.parse().expect("a number")),
                    data: field("data: ")
                        .map_or(Value::Null, |data| serde_json::from_str(data).expect("JSON")),
                };
                self.unread = rest.to_owned();
                return Some(event);
            }
            let chunk = timeout(TIMEOUT, self.response.chunk())
                .await
                .expect("it continues");
            self.unread += std::str::from_utf8(&chunk.ok()??).expect("text");
        }
    }

    /// Reads the next `count` events.
    async fn events(&mut self, count: usize) -> Vec<Value> {
        let mut events = Vec::new();
        while events.len() < count {
            let event = self.next().await.expect("it continues");
            events.extend(Some(event.data).filter(|data| !data.is_null()));
        }
        events
    }
}

/// A running `conclave … follow`, which is killed when dropped.
struct FollowCommand {
    _command: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl FollowCommand {
    fn start(cluster: &TestCluster, arguments: &[&str]) -> Self {
        let mut command = cluster.command();
        command.arg("--json").args(arguments).stdout(Stdio::piped());
        let command = tokio::process::Command::from(command).kill_on_drop(true).spawn();
        let mut command = command.expect("the command starts");
        let output = command.stdout.take().expect("piped");
        Self {
            _command: command,
            lines: BufReader::new(output).lines(),
        }
    }

    /// Reads its events up to and including the first that matches `is_last`, and then kills it.
    async fn read_until(mut self, is_last: impl Fn(&Value) -> bool) -> Vec<Value> {
        let mut events: Vec<Value> = Vec::new();
        while !events.last().is_some_and(&is_last) {
            let line = timeout(TIMEOUT, self.lines.next_line()).await;
            let line = line.expect("it continues").expect("text");
            let line = line.expect("it does not exit on its own");
            events.push(serde_json::from_str(&line).expect("JSON"));
        }
        events
    }
}

/// The value of a metric series on the first node.
async fn metric(cluster: &TestCluster, series: &str) -> String {
    let url = format!("http://127.0.0.1:{}/metrics", cluster.node(0).ports.metrics);
    let scraped = cluster.http(None).get(url).send().await.expect("scraped");
    let text = scraped.text().await.expect("a text");
    let value = text
        .lines()
        .find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    value.expect("it is counted").to_owned()
}

/// Validates events against a published JSON schema.
fn check_schema(name: &str, events: &[Value]) {
    const PROGRAM: &str = "import json, sys; from jsonschema import Draft202012Validator as V; \
                           s = json.load(open(sys.argv[1])); V.check_schema(s); \
                           [V(s).validate(event) for event in json.load(sys.stdin)]";
    if !has_python_module("jsonschema") {
        return skip("validating against docs/schemas needs Python 3 with the package jsonschema");
    }
    let schema = conclave_testkit::repository().join(format!("docs/schemas/{name}.json"));
    let mut python = Command::new("python3")
        .args(["-c", PROGRAM])
        .arg(schema)
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("python3 runs");
    let mut input = python.stdin.take().expect("piped");
    input
        .write_all(json!(events).to_string().as_bytes())
        .expect("it reads");
    drop(input);
    let output = python.wait_with_output().expect("it finishes");
    assert!(
        output.status.success(),
        "{name}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
}
