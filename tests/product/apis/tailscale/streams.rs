//! Streams close when their caller loses access. After a key expires or is deleted, or a device is deleted or
//! retagged, no node sends it later changes.

use super::{callers::TAG, conformance::client};
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually,
    setec::Setec,
    tailscale::{Tailnet, TestDevice, id, secret},
};
use reqwest::{Method, RequestBuilder, Response};
use serde_json::json;
use tokio::time::timeout;

const EVENTS: &str = "/conclave/v1/events/stream";
const SEEN: &str = "app/seen-by-streams";
const UNSEEN: &str = "app/unseen-by-streams";
const TOO_LATE: &str = "app/too-late-for-streams";

/// An open change stream, and the request that revokes its access.
struct Follower {
    who: &'static str,
    stream: Response,
    told: String,
    /// The method, path and body of that request.
    end: (&'static str, String, &'static str),
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn a_stream_ends_when_its_caller_loses_access() {
        crate::apis::tailscale::run(3, check_streams_close).await;
    }
}

async fn check_streams_close(cluster: &TestCluster, tailnet: &Tailnet) {
    let all = tailnet
        .with_new_key(cluster, &["--scope", "all", "--scope", "secrets"])
        .await;
    let administrator = cluster.client();
    // This key expires without being deleted.
    let (key, mut expiring) = follow_with_key(cluster, &all, &["--ttl", "10s"]).await;
    administrator.put(SEEN, b"first").await.expect("a put");
    expiring.read_until(SEEN).await;
    let mut followers = [
        follow_with_key(cluster, &all, &[]).await.1,
        follow_with_token(cluster, &all, "DELETE", "").await,
        follow_with_token(
            cluster,
            &all,
            "PUT",
            r#"{"scopes":["secrets"],"tags":["tag:reader"]}"#,
        )
        .await,
        follow_as_device(cluster, &all, "deleted", ("DELETE", "", "")).await,
        follow_as_device(
            cluster,
            &all,
            "retagged",
            ("POST", "/tags", r#"{"tags":["tag:other"]}"#),
        )
        .await,
        follow_as_device(
            cluster,
            &all,
            "withdrawn",
            ("POST", "/authorized", r#"{"authorized":false}"#),
        )
        .await,
    ];
    administrator.put(SEEN, b"second").await.expect("a put");
    for follower in &mut followers {
        follower.read_until(SEEN).await;
    }
    for Follower { who, end, .. } in &followers {
        let (method, path, body) = end;
        let response = all.send_body(method, path, *body).await;
        assert_eq!(response.status, 200, "{who}: {}", response.text());
    }
    administrator.put(UNSEEN, b"value").await.expect("a put");
    for follower in followers {
        follower.assert_closes_before(UNSEEN).await;
    }
    eventually("the key has expired", TIMEOUT, async || {
        match key.get("tailnet/-/keys").await.status {
            401 => Ok(()),
            status => Err(status.to_string()),
        }
    })
    .await;
    administrator.put(TOO_LATE, b"value").await.expect("a put");
    expiring.assert_closes_before(TOO_LATE).await;
}

async fn follow_with_key(cluster: &TestCluster, all: &Tailnet, options: &[&str]) -> (Tailnet, Follower) {
    let options = [&["--scope", "secrets", "--tag", TAG], options].concat();
    let key = all.with_new_key(cluster, &options).await;
    let end = ("DELETE", format!("tailnet/-/keys/{}", key.key_id()), "");
    let stream = key.http.bare_request(Method::GET, EVENTS).bearer_auth(key.key());
    let follower = Follower::of("a key", stream, end).await;
    (key, follower)
}

/// A follower with an OAuth token. Updating a client also revokes its tokens.
async fn follow_with_token(
    cluster: &TestCluster,
    all: &Tailnet,
    method: &'static str,
    body: &'static str,
) -> Follower {
    let client = client(all, json!(["secrets"]), json!([TAG])).await;
    let token = all.token(&client).await.at(1 % cluster.len());
    let end = (method, format!("tailnet/-/keys/{}", id(&client)), body);
    let stream = token
        .http
        .bare_request(Method::GET, EVENTS)
        .bearer_auth(token.key());
    Follower::of("a token", stream, end).await
}

async fn follow_as_device(
    cluster: &TestCluster,
    all: &Tailnet,
    name: &'static str,
    (method, behind, body): (&'static str, &str, &'static str),
) -> Follower {
    let key = all.auth_key(json!({ "tags": [TAG] })).await;
    let machine = TestDevice::new(&format!("{name}-follower"));
    let joined = all.join(secret(&key), &machine).await.expect(200);
    let http = Setec::new(cluster, Some(&machine.identity(cluster, &joined)));
    let joined = joined.json();
    let device = joined["device"].as_str().expect("an id");
    let end = (method, format!("device/{device}{behind}"), body);
    Follower::of(name, http.bare_request(Method::GET, EVENTS), end).await
}

impl Follower {
    async fn of(
        who: &'static str,
        request: RequestBuilder,
        end: (&'static str, String, &'static str),
    ) -> Self {
        let stream = request.send().await.expect("a response");
        assert_eq!(stream.status(), 200, "{who}: {:?}", stream.text().await);
        let received_text = String::new();
        Self {
            who,
            stream,
            told: received_text,
            end,
        }
    }

    /// Asserts that the stream closes as denied, without an event about this secret.
    async fn assert_closes_before(mut self, secret: &str) {
        self.read_until(r#""reason":"denied""#).await;
        let rest = timeout(TIMEOUT, self.stream.text()).await;
        let received_text = self.told + &rest.expect("it finishes").expect("a text");
        assert!(!received_text.contains(secret), "{}: {received_text}", self.who);
    }

    async fn read_until(&mut self, text: &str) {
        while !self.told.contains(text) {
            let part = timeout(TIMEOUT, self.stream.chunk()).await;
            let part = part.expect("an event is sent").expect("a part");
            let part = part.unwrap_or_else(|| panic!("{} closed without {text}: {}", self.who, self.told));
            self.told.push_str(&String::from_utf8_lossy(&part));
        }
    }
}
