//! Delivery with `--webhook`. A receiver that sometimes rejects, hangs or disconnects gets every event in
//! order, even when processes are killed.

use super::{exit_code, kill, put, server::Port, start};
use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_testkit::{TIMEOUT, TestCluster, eventually};
use hmac::{Hmac, Mac};
use http_body_util::Full;
use hyper::{Request, Response, body::Bytes};
use serde_json::Value;
use sha2::Sha256;
use std::{
    fs,
    process::Stdio,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

const SECRET: &[u8] = b"thirty-two bytes, as from a die.";

/// A request that the receiver got.
#[derive(Clone, Debug)]
struct Post {
    at: Instant,
    id: String,
    version: u64,
    answer: ReceiverBehaviour,
}

/// How the receiver handles a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ReceiverBehaviour {
    Accepted,
    /// Accepts the event, but sends no response.
    AcceptedInSilence,
    Refused,
    /// Responds with `Retry-After: 1`.
    Busy,
    Hangs,
    /// Rejects this and all further events.
    Gone,
}

#[tokio::test]
async fn an_unreliable_receiver_gets_every_event_in_order() {
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    let port = Port::bind();
    let address = format!("https://127.0.0.1:{}/events", port.number());
    let posts = Arc::new(Mutex::new(Vec::new()));
    let receiver = posts.clone();
    let _serving = port.serve(&cluster, move |request| receive(receiver.clone(), request));

    let path = |name: &str| cluster.path().join(name).to_str().expect("UTF-8").to_owned();
    let (place, secret) = (path("place"), path("webhook.secret"));
    fs::write(&secret, format!("whsec_{}\n", STANDARD.encode(SECRET))).expect("the secret is written");
    let authority = cluster.layout().ca_certificate();
    let arguments = [
        "events",
        "follow",
        "--after=0",
        "--timeout-s=8",
        "--state",
        &place,
        "--webhook",
        &address,
        "--webhook-secret",
        &secret,
        "--webhook-ca",
        authority.to_str().expect("UTF-8"),
    ];

    let follower = start(&cluster, &arguments, Stdio::null());
    put(&cluster, "a", 1..=10).await;
    wait_until_accepted(&posts, 10).await;
    kill(follower).await;
    let follower = start(&cluster, &arguments, Stdio::null());
    put(&cluster, "a", 11..=20).await;
    wait_until_accepted(&posts, 15).await;
    cluster.kill(0).await;
    cluster.restart(0).await;
    put(&cluster, "a", 21..=LAST_ACCEPTED).await;
    wait_until_accepted(&posts, LAST_ACCEPTED.into()).await;

    // The receiver rejects the next event permanently.
    put(&cluster, "a", LAST_ACCEPTED + 1..=LAST_ACCEPTED + 1).await;
    assert_eq!(exit_code(follower).await, Some(5));

    let posts = posts.lock().expect("no panic").clone();
    let mut seen: Vec<_> = posts.iter().filter(|post| post.answer.is_acceptance()).collect();
    // A redelivery has the same ID and precedes any later event.
    seen.dedup_by(|again, post| again.id == post.id);
    let versions: Vec<u64> = seen.iter().map(|post| post.version).collect();
    let expected: Vec<u64> = (1..=LAST_ACCEPTED.into()).collect();
    assert_eq!(versions, expected, "{posts:#?}");

    let number = |post: Option<&Post>| -> u64 {
        let (_, number) = post.and_then(|post| post.id.rsplit_once('/')).expect("a number");
        number.parse().expect("a number")
    };
    let place = fs::read_to_string(&place).expect("its place");
    let place: u64 = place.trim().parse().expect("a number");
    let (accepted, refused) = (number(seen.last().copied()), number(posts.last()));
    assert!(
        (accepted..refused).contains(&place),
        "{accepted} {place} {refused}"
    );

    let busy = posts
        .iter()
        .position(|post| post.answer == ReceiverBehaviour::Busy);
    let busy = busy.expect("the receiver was busy once");
    assert!(posts[busy + 1].at - posts[busy].at >= Duration::from_secs(1));
}

const LAST_ACCEPTED: u32 = 30;

/// Waits until the receiver has accepted this version.
async fn wait_until_accepted(posts: &Mutex<Vec<Post>>, version: u64) {
    eventually("the receiver has it", TIMEOUT, async || {
        let posts = posts.lock().expect("no panic");
        let last = posts.iter().rfind(|post| post.answer.is_acceptance());
        if last.is_some_and(|post| post.version >= version) {
            Ok(())
        } else {
            Err(format!("the last one is {last:?}"))
        }
    })
    .await;
}

async fn receive(posts: Arc<Mutex<Vec<Post>>>, request: Request<Bytes>) -> Option<Response<Full<Bytes>>> {
    let behaviour = {
        let mut posts = posts.lock().expect("no panic");
        let post = Post::read(posts.len(), &request);
        posts.push(post.clone());
        post.answer
    };
    let response = Response::builder();
    let response = match behaviour {
        ReceiverBehaviour::Accepted => response.status(204),
        ReceiverBehaviour::AcceptedInSilence => return None,
        ReceiverBehaviour::Refused => response.status(500),
        ReceiverBehaviour::Busy => response.status(503).header("retry-after", "1"),
        ReceiverBehaviour::Hangs => std::future::pending().await,
        ReceiverBehaviour::Gone => response.status(410),
    };
    Some(response.body(Full::default()).expect("a response"))
}

impl Post {
    /// Parses a request and verifies its signature, as a real receiver must.
    fn read(earlier: usize, request: &Request<Bytes>) -> Self {
        let header = |name: &str| {
            let value = request.headers().get(name).expect(name);
            value.to_str().expect("text").to_owned()
        };
        let (id, time_s) = (header("webhook-id"), header("webhook-timestamp"));
        let mut mac = Hmac::<Sha256>::new_from_slice(SECRET).expect("a key");
        mac.update(format!("{id}.{time_s}.").as_bytes());
        mac.update(request.body());
        let signature = STANDARD.encode(mac.finalize().into_bytes());
        assert_eq!(header("webhook-signature"), format!("v1,{signature}"));
        assert_eq!(header("content-type"), "application/cloudevents+json");
        let event: Value = serde_json::from_slice(request.body()).expect("JSON");
        let version = event["data"]["version"].as_u64().expect("a version");
        Self {
            at: Instant::now(),
            id,
            version,
            answer: match earlier {
                _ if version > LAST_ACCEPTED.into() => ReceiverBehaviour::Gone,
                4 => ReceiverBehaviour::Busy,
                7 => ReceiverBehaviour::Hangs,
                _ if earlier % 5 == 1 => ReceiverBehaviour::Refused,
                _ if earlier % 5 == 3 => ReceiverBehaviour::AcceptedInSilence,
                _ => ReceiverBehaviour::Accepted,
            },
        }
    }
}

impl ReceiverBehaviour {
    fn is_acceptance(self) -> bool {
        matches!(self, Self::Accepted | Self::AcceptedInSilence)
    }
}
