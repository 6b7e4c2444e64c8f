//! Delivery to receivers whose success responses need a second look: load-balanced Splunk indexers, and an
//! Elasticsearch data stream with a failure store.

use super::{
    put,
    server::Port,
    siem::{Forwarder, assert_complete, id, json_values, response},
};
use conclave_testkit::TestCluster;
use hyper::{
    Request,
    body::Bytes,
    header::{COOKIE, HeaderValue, SET_COOKIE},
};
use serde_json::{Value, json};
use std::{
    future::ready,
    sync::{Arc, Mutex},
};

#[tokio::test]
async fn acknowledgment_queries_return_the_cookie_of_the_load_balancer() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    put(&cluster, "a", 1..=3).await;
    let port = Port::bind();
    let url = format!("https://127.0.0.1:{}/services/collector/event", port.number());
    let indexed = Arc::new(Mutex::new(Vec::<Value>::new()));
    let shared = indexed.clone();
    let _serving = port.serve(&cluster, move |request: Request<Bytes>| {
        let is_sticky = request
            .headers()
            .get(COOKIE)
            .is_some_and(|cookie| cookie == "indexer=1");
        let mut reply = if request.uri().path().ends_with("/event") {
            let events = json_values(request.body())
                .into_iter()
                .map(|value| value["event"].clone());
            shared.lock().expect("no panic").extend(events);
            response(200, &json!({"code": 0, "ackId": 0}))
        } else if is_sticky {
            response(200, &json!({"acks": {"0": true}}))
        } else {
            // 410 ends the command, where a real indexer's 400 would make it repeat the batch forever.
            response(410, &json!({"text": "Invalid data channel", "code": 11}))
        };
        reply
            .headers_mut()
            .insert(SET_COOKIE, HeaderValue::from_static("indexer=1; Path=/"));
        ready(Some(reply))
    });

    let forwarder = Forwarder::new(&cluster, "splunk-hec", &url, "Splunk token");
    let output = forwarder.output_to_now().await;
    assert!(output.status.success(), "{output:?}");
    assert_complete(indexed.lock().expect("no panic").iter(), 3);
}

#[tokio::test]
async fn an_event_in_the_failure_store_is_named() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    put(&cluster, "a", 1..=3).await;
    let port = Port::bind();
    let url = format!("https://127.0.0.1:{}/audit/_bulk", port.number());
    let _serving = port.serve(&cluster, |request: Request<Bytes>| {
        let lines = json_values(request.body());
        let item = |document: &Value| match id(document) {
            2 => json!({"create": {"status": 201, "failure_store": "used"}}),
            _ => json!({"create": {"status": 201}}),
        };
        let items: Vec<Value> = lines.iter().skip(1).step_by(2).map(item).collect();
        ready(Some(response(200, &json!({"errors": false, "items": items}))))
    });

    let forwarder = Forwarder::new(&cluster, "elastic-bulk", &url, "ApiKey key");
    let output = forwarder.output_to_now().await;
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stderr}");
    assert!(
        stderr.contains("failure store instead of the data stream: 2."),
        "{stderr}"
    );
}
