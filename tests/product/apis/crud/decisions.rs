//! The CRUD API with a mock policy decision point (PDP). The PDP is consulted before each operation, only an
//! unambiguous permit allows it, and the audit entry names the decision.

use super::caller::{Crud, Provider, assert_error, audited_writes};
use conclave_testkit::{
    TestCluster,
    setec::Setec,
    stand_in::{MockProviderServer, ProviderRequest, Reply},
};
use serde_json::{Value, json};
use std::{
    future::pending,
    sync::{Arc, Mutex},
};

const URI: &str = "openbao+kv2://secret/app/api";

/// How the mock PDP responds.
#[derive(Clone)]
enum PdpBehaviour {
    /// Returns this decision and context for every request.
    With(bool, Value),
    /// Returns this status and body.
    Text(u16, String),
    Nothing,
    /// Permits only this action, in single and batch requests.
    Only(&'static str),
}

/// A mock PDP, which stops when dropped.
struct MockPdp {
    stand_in: MockProviderServer,
    answers: Arc<Mutex<PdpBehaviour>>,
    asked: Arc<Mutex<Vec<ProviderRequest>>>,
}

impl MockPdp {
    async fn start() -> Self {
        let behaviour = Arc::new(Mutex::new(PdpBehaviour::With(true, json!({}))));
        let requests: Arc<Mutex<Vec<ProviderRequest>>> = Arc::default();
        let (next, noted) = (behaviour.clone(), requests.clone());
        let stand_in = MockProviderServer::start(move |question: ProviderRequest| {
            let behaviour = next.lock().expect("a lock").clone();
            let reply = reply(&behaviour, &question);
            noted.lock().expect("a lock").push(question);
            async move {
                match reply {
                    Some(reply) => reply,
                    None => pending().await,
                }
            }
        })
        .await;
        Self {
            stand_in,
            answers: behaviour,
            asked: requests,
        }
    }

    fn set_behaviour(&self, behaviour: PdpBehaviour) {
        *self.answers.lock().expect("a lock") = behaviour;
    }

    /// Returns and clears the requests received so far.
    fn take_requests(&self) -> Vec<ProviderRequest> {
        std::mem::take(&mut *self.asked.lock().expect("a lock"))
    }
}

fn reply(behaviour: &PdpBehaviour, question: &ProviderRequest) -> Option<Reply> {
    let request_body: Value = serde_json::from_str(&question.body).expect("JSON");
    let decided = |decision: bool, context: &Value| json!({ "decision": decision, "context": context });
    Some(match behaviour {
        PdpBehaviour::Nothing => return None,
        PdpBehaviour::Text(status, text) => Reply::with(*status, text),
        PdpBehaviour::With(decision, context) => Reply::of(decided(*decision, context)),
        PdpBehaviour::Only(purpose) => {
            let decide =
                |evaluation: &Value| decided(evaluation["action"]["name"] == *purpose, &json!({"id": 7}));
            match request_body["evaluations"].as_array() {
                Some(each) => Reply::of(json!({"evaluations": each.iter().map(decide).collect::<Vec<_>>()})),
                None => Reply::of(decide(&request_body)),
            }
        }
    })
}

struct Fixture {
    cluster: TestCluster,
    provider: Provider,
    point: MockPdp,
    /// The JWT that `ann` presents.
    token: String,
    ann: Crud,
    _token_file: tempfile::NamedTempFile,
}

/// Starts a cluster with a decision point, and writes the first version of [`URI`] as `ann`.
async fn start(nodes: usize) -> Fixture {
    let (provider, point) = (Provider::start().await, MockPdp::start().await);
    let token_file = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(token_file.path(), "for-the-point\n").expect("it is written");
    let cluster = TestCluster::builder()
        .nodes(nodes)
        .production()
        .setting("crud.issuer", provider.url())
        .setting("crud.provider_authority", &provider.ca_file().to_string_lossy())
        .setting("crud.decision_point", &format!("{}/pdp", point.stand_in.url))
        .setting(
            "crud.decision_point_token_file",
            &token_file.path().to_string_lossy(),
        )
        .setting("crud.decision_timeout_ms", "1000")
        .setting("crud.read_purpose", "execute")
        // Keep denials from being aggregated in the audit log.
        .setting("limits.refusal_records_per_10_s", "1000")
        .setting("crud.advisory_obligations", r#"["notify"]"#)
        .start()
        .await;
    let token = provider.token("ann");
    let ann = Crud::anonymous(&cluster).with(&token);

    // `ann` has no grant. The PDP's permit is sufficient.
    let context = json!({"decision_id": "d-1", "obligations": ["notify", {"id": "ttl", "value": 300}]});
    point.set_behaviour(PdpBehaviour::With(true, context));
    ann.write(URI, json!({"password": "s3cret"})).await.expect(200);
    Fixture {
        cluster,
        provider,
        point,
        token,
        ann,
        _token_file: token_file,
    }
}

#[tokio::test]
async fn the_decision_point_gets_the_caller_and_action_but_no_value() {
    let fixture = start(1).await;
    let Fixture {
        provider,
        point,
        token,
        ann,
        ..
    } = &fixture;
    let question = single_request(point.take_requests());
    assert_eq!(question.path, "/pdp/access/v1/evaluation");
    assert_eq!(question.authorization, "Bearer for-the-point");
    assert!(
        !question.body.contains("s3cret") && !question.body.contains(token),
        "{}",
        question.body
    );
    let request_body: Value = serde_json::from_str(&question.body).expect("JSON");
    assert_eq!(request_body["subject"], json!({"type": "user", "id": "ann"}));
    assert_eq!(request_body["action"], json!({"name": "write"}));
    assert_eq!(request_body["resource"], json!({"type": "secret", "id": URI}));
    let context = &request_body["context"];
    assert_eq!(
        (
            &context["issuer"],
            &context["client_id"],
            &context["aud"],
            &context["token_jti"]
        ),
        (
            &json!(provider.url()),
            &json!("app"),
            &json!("crud.secrets"),
            &json!("token-1")
        )
    );
    assert!(context["request_id"].is_string(), "{context}");
    // The secret has an owner now.
    ann.read(&format!("{URI}#password")).await.expect(200);
    let request_body: Value =
        serde_json::from_str(&single_request(point.take_requests()).body).expect("JSON");
    assert_eq!(request_body["action"]["name"], "execute");
    assert_eq!(
        request_body["resource"]["id"], URI,
        "fields have no rules of their own"
    );
    let properties = &request_body["resource"]["properties"];
    assert_eq!(
        (&properties["owner"], &properties["created_by"]),
        (&json!("ann"), &json!("ann"))
    );
    assert!(properties["created_at"].is_string(), "{properties}");
}

#[tokio::test]
async fn only_a_plain_permit_allows_a_request() {
    let fixture = start(1).await;
    let Fixture {
        cluster, point, ann, ..
    } = &fixture;
    // Discard the request for the first write.
    point.take_requests();

    for (behaviour, status, code, effect) in [
        (
            PdpBehaviour::With(false, json!({"id": "d-2"})),
            403,
            "SECRET_AUTHZ_FAILED",
            "deny",
        ),
        (
            PdpBehaviour::With(true, json!({"id": "d-3", "obligations": ["redact"]})),
            403,
            "SECRET_AUTHZ_FAILED",
            "deny",
        ),
        (PdpBehaviour::Nothing, 503, "PDP_UNAVAILABLE", "indeterminate"),
        (
            text(200, r#"{"decision": "true"}"#),
            503,
            "PDP_UNAVAILABLE",
            "indeterminate",
        ),
        (
            text(200, r#"{"decision": 1}"#),
            503,
            "PDP_UNAVAILABLE",
            "indeterminate",
        ),
        (text(200, "{}"), 503, "PDP_UNAVAILABLE", "indeterminate"),
        (
            text(200, "<html>hidden</html>"),
            503,
            "PDP_UNAVAILABLE",
            "indeterminate",
        ),
        (
            text(500, r#"{"decision": true}"#),
            503,
            "PDP_UNAVAILABLE",
            "indeterminate",
        ),
        (
            text(201, r#"{"decision": true}"#),
            503,
            "PDP_UNAVAILABLE",
            "indeterminate",
        ),
        (
            text(
                200,
                &format!(r#"{{"decision": true, "more": "{}"}}"#, "a".repeat(2 << 20)),
            ),
            503,
            "PDP_UNAVAILABLE",
            "indeterminate",
        ),
    ] {
        point.set_behaviour(behaviour);
        let response = ann.write(URI, json!({"password": "other"})).await;
        assert_error(&response, status, code);
        assert!(!response.text().contains("hidden"));
        let request_body: Value = serde_json::from_str(&point.take_requests()[0].body).expect("JSON");
        let record = audit_entry_of(cluster, &request_body["context"]["request_id"]);
        assert_eq!(
            (&record["effect"], &record["subject"]),
            (&json!(effect), &json!("ann"))
        );
        assert_eq!(
            (&record["purpose"], &record["resource_ref"]),
            (&json!("write"), &json!(URI))
        );
        assert!(record["decision_id"].is_string(), "{record}");
    }
    point.set_behaviour(PdpBehaviour::With(true, json!({})));
    let versions = ann.get("/versions", &[("uri", URI)]).await.expect(200).json();
    assert_eq!(versions["current_version"], 1, "{versions}");
    let permitted = cluster.succeed(&[
        "--json",
        "audit",
        "list",
        "--purpose",
        "write",
        "--effect",
        "permit",
    ]);
    assert!(
        permitted.contains(r#""decision_id":"d-1""#) && permitted.contains("notify"),
        "{permitted}"
    );
    let denied = cluster.succeed(&["--json", "audit", "list", "--subject", "ann", "--effect", "deny"]);
    assert!(
        denied.contains(r#""decision_id":"d-2""#) && denied.contains("redact"),
        "{denied}"
    );
}

#[tokio::test]
async fn a_decision_point_that_hangs_does_not_block_other_apis() {
    let fixture = start(3).await;
    let Fixture {
        cluster, point, ann, ..
    } = &fixture;
    point.set_behaviour(PdpBehaviour::Nothing);
    let storm: Vec<_> = (0..100)
        .map(|_| {
            let ann = ann.clone();
            tokio::spawn(async move { ann.read(URI).await.status })
        })
        .collect();
    let setec = Setec::administrator(cluster);
    for _ in 0..3 {
        // A request that is held up beyond the node's request timeout fails.
        setec.json("get", json!({"Name": "app/api"})).await.expect(200);
    }
    for status in storm {
        assert_eq!(status.await.expect("a response"), 503);
    }
}

#[tokio::test]
async fn bulk_operations_are_decided_in_one_batch_and_audited_separately() {
    let (provider, point) = (Provider::start().await, MockPdp::start().await);
    let cluster = TestCluster::builder()
        .nodes(1)
        .setting("crud.require_auth", "true")
        .setting("crud.issuer", provider.url())
        .setting("crud.provider_authority", &provider.ca_file().to_string_lossy())
        .setting("crud.decision_point", &point.stand_in.url)
        .start()
        .await;
    let ann = Crud::anonymous(&cluster).with(&provider.token("ann"));
    point.set_behaviour(PdpBehaviour::Only("write"));
    // The secret must exist already, or each operation would be decided again separately.
    ann.write(URI, json!({"a": 0})).await.expect(200);
    point.take_requests();
    let operations = json!({"operations": [
        {"op": "set", "uri": URI, "value": {"a": 1}},
        {"op": "rotate", "uri": URI, "value": {"a": 2}},
        {"op": "set", "uri": "nowhere", "value": 1},
        {"op": "set", "uri": URI, "value": {"a": 3}},
    ]});
    let done = ann.post("/bulk", operations.clone()).await.expect(200).json();
    let statuses: Vec<_> = done["results"]
        .as_array()
        .expect("results")
        .iter()
        .map(|result| result["status"].as_u64().expect("a status"))
        .collect();
    assert_eq!(statuses, [200, 403, 400, 200], "{done}");
    let question = single_request(point.take_requests());
    assert_eq!(question.path, "/access/v1/evaluations");
    let request_body: Value = serde_json::from_str(&question.body).expect("JSON");
    assert_eq!(request_body["evaluations"].as_array().map(Vec::len), Some(3));
    let permitted = audited_writes(
        &cluster,
        &["--subject", "ann", "--purpose", "write", "--effect", "permit"],
    );
    assert_eq!(permitted.len(), 3, "{permitted:?}");
    assert!(permitted.iter().all(|record| record["decision_id"] == "7"));
    let denied = [
        "--json",
        "audit",
        "list",
        "--subject",
        "ann",
        "--purpose",
        "rotate",
        "--effect",
        "deny",
    ];
    let denied = cluster.succeed(&denied);
    assert!(
        denied.lines().count() == 1 && denied.contains(r#""decision_id":"7""#),
        "{denied}"
    );

    // The PDP can grant access to secrets, but no cluster-wide permissions.
    assert_error(&ann.get("/audit", &[]).await, 403, "SECRET_AUTHZ_FAILED");

    // If the PDP has no batch endpoint, each operation is sent separately.
    point.set_behaviour(PdpBehaviour::Text(404, "there is no such path".to_owned()));
    let undecided = ann.post("/bulk", operations).await.expect(200).json();
    let first = &undecided["results"][0]["error"]["code"];
    assert_eq!(first, "PDP_UNAVAILABLE", "{undecided}");
    assert_eq!(point.take_requests().len(), 4);
}

fn text(status: u16, text: &str) -> PdpBehaviour {
    PdpBehaviour::Text(status, text.to_owned())
}

#[track_caller]
fn single_request(mut requests: Vec<ProviderRequest>) -> ProviderRequest {
    assert_eq!(requests.len(), 1, "the decision point is called once");
    requests.remove(0)
}

/// The only audit entry with this request ID.
#[track_caller]
fn audit_entry_of(cluster: &TestCluster, request_id: &Value) -> Value {
    let listed = cluster.succeed(&["--json", "audit", "list", "--limit", "20"]);
    let records = listed
        .lines()
        .map(|line| serde_json::from_str(line).expect("JSON"));
    let mut of_it = records.filter(|record: &Value| record["request_id"] == *request_id);
    let record = of_it
        .next()
        .unwrap_or_else(|| panic!("no audit entry for it: {listed}"));
    assert_eq!(of_it.next(), None);
    record
}
