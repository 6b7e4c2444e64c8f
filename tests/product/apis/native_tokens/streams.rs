//! An open stream follows its token's validity and policies.

use super::{AUDITOR, Bearer, OPERATOR, one_node};
use conclave_testkit::{TIMEOUT, requests::metric, vault::Vault};
use reqwest::{Method, Response};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::timeout;

struct Stream {
    response: Response,
    received: String,
}

impl Stream {
    async fn open(bearer: &Bearer, route: &str) -> Self {
        let response = bearer
            .request(Method::GET, route)
            .send()
            .await
            .expect("a response");
        assert_eq!(response.status(), 200);
        Self {
            response,
            received: String::new(),
        }
    }

    async fn read_until(&mut self, text: &str) {
        while !self.received.contains(text) {
            let chunk = timeout(TIMEOUT, self.response.chunk())
                .await
                .expect("a chunk in time");
            let Some(chunk) = chunk.expect("a chunk") else {
                panic!("the stream ended before {text:?}: {}", self.received);
            };
            self.received += &String::from_utf8_lossy(&chunk);
        }
    }
}

#[tokio::test]
async fn an_audit_stream_closes_when_its_token_loses_access() {
    let cluster = one_node().await;
    let revoked = Bearer::with_policy(&cluster, "auditor", AUDITOR).await;
    let demoted = Bearer::with_policy(&cluster, "demoted", AUDITOR).await;
    let mut streams = [
        Stream::open(&revoked, "audit/stream").await,
        Stream::open(&demoted, "audit/stream").await,
    ];
    cluster
        .client()
        .put("seen-before", b"value")
        .await
        .expect("a put");
    for stream in &mut streams {
        stream.read_until("seen-before").await;
    }
    revoked.revoke(&cluster).await;
    Vault::root(&cluster).write_policy("demoted", OPERATOR).await;
    cluster.client().put("too-late", b"value").await.expect("a put");
    for stream in &mut streams {
        stream.read_until("dev.conclave.stream.closing").await;
        assert!(
            stream.received.contains("denied") && !stream.received.contains("too-late"),
            "{}",
            stream.received
        );
    }
    demoted.call("audit/stream", &Value::Null).await.expect(403);

    let counted = Bearer::create(&cluster, json!({"policies": ["auditor"], "num_uses": 5})).await;
    let denial = counted
        .call("audit/stream", &Value::Null)
        .await
        .expect(403)
        .text();
    assert!(denial.contains("limited number of uses"), "{denial}");
}

#[tokio::test]
async fn a_change_stream_shows_the_secrets_that_the_policies_show_now() {
    let cluster = one_node().await;
    let root = Vault::root(&cluster);
    let policy =
        |directory: &str| format!(r#"path "+/metadata/{directory}/*" {{ capabilities = ["read", "list"] }}"#);
    let bearer = Bearer::with_policy(&cluster, "watcher", &policy("app")).await;
    let mut stream = Stream::open(&bearer, "events/stream").await;
    root.put("other/unseen-1", json!({"a": "b"})).await;
    root.put("app/seen-1", json!({"a": "b"})).await;
    stream.read_until("app/seen-1").await;

    let mount = json!({"type": "kv", "options": {"version": "2"}});
    root.post("sys/mounts/later", mount).await.expect(204);
    root.post("later/data/app/seen-2", json!({"data": {"a": "b"}}))
        .await
        .expect(200);
    stream.read_until("app/seen-2").await;

    root.write_policy("watcher", &policy("other")).await;
    root.put("app/unseen-2", json!({"a": "b"})).await;
    root.put("other/seen-3", json!({"a": "b"})).await;
    stream.read_until("other/seen-3").await;

    bearer.revoke(&cluster).await;
    root.put("other/unseen-3", json!({"a": "b"})).await;
    stream.read_until("dev.conclave.stream.closing").await;
    assert!(!stream.received.contains("unseen"), "{}", stream.received);

    let auditor = Bearer::with_policy(&cluster, "auditor", AUDITOR).await;
    auditor.call("events/stream", &Value::Null).await.expect(403);
}

#[tokio::test]
async fn a_move_has_one_event_with_a_name_that_the_stream_may_show() {
    let cluster = one_node().await;
    let root = Vault::root(&cluster);
    let mount = json!({"type": "kv", "options": {"version": "2"}});
    root.post("sys/mounts/kv", mount).await.expect(204);
    let administrator = Bearer::new(&cluster, root.token());
    let policy = r#"path "+/metadata/app/*" { capabilities = ["read", "list"] }"#;
    let watcher = Bearer::with_policy(&cluster, "watcher", policy).await;
    for mount in ["secret", "kv"] {
        let put = async |name: &str| {
            let path = format!("{mount}/data/{name}");
            root.post(&path, json!({"data": {"a": "b"}})).await.expect(200);
        };
        put("out/x").await;
        let mut streams = Vec::new();
        for (bearer, filter, shown, hidden) in [
            (&administrator, "&secret=app/*", "app/db", "out/x"),
            (&watcher, "", "app/db", "out/x"),
            (&administrator, "", "out/x", "app/db"),
        ] {
            let route = format!("events/stream?mount={mount}{filter}");
            streams.push((Stream::open(bearer, &route).await, shown, hidden));
        }
        let request = json!({"location": {"mount": mount}, "secret": "out/x", "to": "app/db"});
        administrator.call("store/move", &request).await.expect(200);
        for (stream, shown, _) in &mut streams {
            stream.read_until(shown).await;
        }
        put("app/last").await;
        for (stream, _, hidden) in &mut streams {
            stream.read_until("app/last").await;
            let received = &stream.received;
            assert_eq!(received.matches("secret.moved").count(), 1, "{received}");
            assert!(!received.contains(*hidden), "{received}");
        }
    }
}

#[tokio::test]
async fn a_token_selects_only_the_mounts_in_which_it_has_a_capability() {
    let cluster = one_node().await;
    let root = Vault::root(&cluster);
    root.post("sys/mounts/hidden", json!({"type": "kv"}))
        .await
        .expect(204);
    let policy = r#"path "secret/*" { capabilities = ["read", "list"] }"#;
    let bearer = Bearer::with_policy(&cluster, "watcher", policy).await;
    for filter in ["mount=secret", "namespace=root"] {
        let mut stream = Stream::open(&bearer, &format!("events/stream?{filter}")).await;
        root.put("app/db", json!({"a": "b"})).await;
        stream.read_until("app/db").await;
    }
    for mount in ["hidden", "absent"] {
        let route = format!("events/stream?mount={mount}");
        let error = bearer.call(&route, &Value::Null).await.expect(400).text();
        assert!(error.contains("no current or deleted mount matches"), "{error}");
    }
    root.post("sys/namespaces/eu", json!({})).await.expect(200);
    for namespace in ["eu", "absent"] {
        let route = format!("events/stream?namespace={namespace}");
        let error = bearer.call(&route, &Value::Null).await.expect(400).text();
        assert!(
            error.contains("no current or deleted namespace matches"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn a_change_stream_closes_when_the_namespace_of_its_token_is_deleted() {
    let cluster = one_node().await;
    let root = Vault::root(&cluster);
    root.post("sys/namespaces/eu", json!({})).await.expect(200);
    root.post("eu/sys/mounts/kv", json!({"type": "kv"}))
        .await
        .expect(204);
    let policy = json!({"policy": r#"path "kv/*" { capabilities = ["read", "list"] }"#});
    root.post("eu/sys/policies/acl/watcher", policy).await.expect(204);
    let request = json!({"policies": ["watcher"]});
    let response = root
        .post("eu/auth/token/create", request)
        .await
        .expect(200)
        .json();
    let bearer = Bearer::new(
        &cluster,
        response["auth"]["client_token"].as_str().expect("a token"),
    );
    let mut stream = Stream::open(&bearer, "events/stream?namespace=eu").await;
    root.post("eu/kv/app/db", json!({"a": "b"})).await.expect(204);
    stream.read_until("app/db").await;
    root.delete("sys/namespaces/eu").await.expect(200);
    stream.read_until("denied").await;
}

#[tokio::test]
async fn requests_do_not_wake_the_change_streams_of_other_secrets() {
    const STREAMS: u32 = 20;
    // More than the batches that the feed retains.
    const ROUNDS: u32 = 40;
    let cluster = one_node().await;
    let root = Vault::root(&cluster);
    let policy = r#"path "secret/*" { capabilities = ["read", "list"] }"#;
    let bearer = Bearer::with_policy(&cluster, "watcher", policy).await;
    let mut busy = Stream::open(&bearer, "events/stream?secret=secret/busy/*").await;
    let mut streams = Vec::new();
    for number in 0..STREAMS {
        streams.push(Stream::open(&bearer, &format!("events/stream?secret=app-{number}")).await);
    }

    let wakeups = async || metric(&cluster, 0, "conclave_stream_wakeups_total").await;
    let before = wakeups().await;
    for round in 0..ROUNDS {
        let name = format!("busy/{round}");
        root.put(&name, json!({"a": "b"})).await;
        root.get(&format!("secret/data/{name}")).await.expect(200);
        let other = Bearer::create(&cluster, json!({"policies": ["watcher"]})).await;
        other.revoke(&cluster).await;
        cluster.status(0).await.expect("the node responds");
        // So each round has a batch of its own.
        busy.read_until(&name).await;
    }
    // The margin is for heartbeats and each stream's first check.
    let count = wakeups().await - before;
    let expected = f64::from(ROUNDS)..f64::from(ROUNDS * STREAMS / 2);
    assert!(expected.contains(&count), "{count} wake-ups");
    assert_eq!(
        metric(&cluster, 0, "conclave_open_streams").await,
        f64::from(STREAMS + 1)
    );

    root.put("app-7", json!({"a": "b"})).await;
    streams[7].read_until("app-7").await;
    bearer.revoke(&cluster).await;
    for stream in &mut streams {
        stream.read_until("denied").await;
        assert!(!stream.received.contains("busy/"), "{}", stream.received);
    }
}

#[tokio::test]
async fn a_change_stream_closes_at_the_first_request_after_its_policy_expires() {
    let cluster = one_node().await;
    let root = Vault::root(&cluster);
    let policy = r#"path "secret/*" { capabilities = ["read", "list"] }"#;
    let bearer = Bearer::with_policy(&cluster, "watcher", policy).await;
    root.put("other", json!({"a": "b"})).await;
    let mut stream = Stream::open(&bearer, "events/stream?secret=app").await;
    root.post("sys/policies/acl/watcher", json!({"policy": policy, "ttl": "2s"}))
        .await
        .expect(204);
    let requests = async {
        loop {
            root.get("secret/data/other").await.expect(200);
        }
    };
    // The first heartbeat, after 15 s, would close it too.
    tokio::select! {
        result = timeout(Duration::from_secs(12), stream.read_until("denied")) => result.expect("it closes"),
        () = requests => {}
    }
}

#[tokio::test]
async fn an_audit_stream_gets_the_details_that_change_streams_skip() {
    let cluster = one_node().await;
    let root = Vault::root(&cluster);
    let policy = r#"path "secret/*" { capabilities = ["read", "list"] }"#;
    let watcher = Bearer::with_policy(&cluster, "watcher", policy).await;
    let auditor = Bearer::with_policy(&cluster, "auditor", AUDITOR).await;
    let mut changes = Stream::open(&watcher, "events/stream").await;
    root.put("app", json!({"a": "b"})).await;
    root.get("secret/data/app").await.expect(200);
    changes.read_until("dev.conclave.secret.").await;
    let mut audit = Stream::open(&auditor, "audit/stream?after=0&action=get").await;
    audit.read_until(r#""subject":"app""#).await;
    root.put("later", json!({"a": "b"})).await;
    root.get("secret/data/later").await.expect(200);
    audit.read_until(r#""subject":"later""#).await;
    changes.read_until(r#""subject":"later""#).await;
}
