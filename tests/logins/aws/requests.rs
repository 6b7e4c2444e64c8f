//! What a login may send to STS, and what STS may respond. The stub accepts any request, so only the node rejects one.

use super::{
    Fixture, arn, assert_error,
    moto::Key,
    signer::{BODY, SERVER_ID, StsRequest},
    stub::{StubSts, USER_ARN, http_response, identity},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_testkit::{TestCluster, requests::metrics};
use serde_json::{Value, json};

async fn start() -> (Fixture, StubSts) {
    let (cluster, sts) = (TestCluster::builder().nodes(1).launch(), StubSts::start().await);
    let fixture = Fixture::new(cluster, sts.client_config()).await;
    fixture
        .write("config/client", json!({"iam_server_id_header_value": "ours"}))
        .await;
    let role = json!({"bound_iam_principal_arn": USER_ARN, "resolve_aws_unique_ids": false});
    fixture.write("role/alice", role).await;
    (fixture, sts)
}

fn key() -> Key {
    Key {
        id: "AKIAEXAMPLE".to_owned(),
        secret: "secret".to_owned(),
        token: Some("HIDDEN-session-token".to_owned()),
    }
}

fn unsigned() -> StsRequest {
    StsRequest::new().with(SERVER_ID, "ours")
}

fn valid() -> StsRequest {
    unsigned().signed(&key())
}

fn login_with(field: &str, value: Value) -> Value {
    let mut body = valid().login("alice");
    body[field] = value;
    body
}

fn presigned(action: &str, signed_names: &str) -> Value {
    let url = format!(
        "https://sts.eu-west-1.amazonaws.com/?Action={action}&Version=2011-06-15&X-Amz-Algorithm=AWS4-HMAC-SHA256&\
         X-Amz-Credential=AKIA%2F20270101%2Feu-west-1%2Fsts%2Faws4_request&X-Amz-Date=20270101T000000Z&X-Amz-Expires=60&\
         X-Amz-SignedHeaders={signed_names}&X-Amz-Signature=00"
    );
    json!({
        "role": "alice", "iam_http_request_method": "GET", "iam_request_url": STANDARD.encode(url),
        "iam_request_headers": {SERVER_ID: "ours"},
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn only_get_caller_identity_for_this_server_reaches_sts() {
    let (fixture, sts) = start().await;
    let with_body = |body: &str| {
        StsRequest {
            body: body.to_owned(),
            ..unsigned()
        }
        .signed(&key())
    };
    let with_url = |url: &str| StsRequest {
        url: url.to_owned(),
        ..valid()
    };
    let with_header = |name: &str, value: &str| unsigned().with(name, value).signed(&key());
    let without_server_id = || StsRequest::new().signed(&key());
    let two_lists = format!(
        "{}, SignedHeaders=host;{SERVER_ID}",
        without_server_id().headers["authorization"]
    );
    for (request, reason) in [
        (
            with_body("Action=AssumeRoleWithWebIdentity&Version=2011-06-15"),
            "only the action",
        ),
        (
            with_body(&format!("{BODY}&Action=GetSessionToken")),
            "only the action",
        ),
        (
            with_body(&format!("{BODY}&%41ction=GetCallerIdentity")),
            "only the action",
        ),
        (
            with_body(&format!("{BODY};Action=GetSessionToken")),
            "only the action",
        ),
        (with_body("Version=2011-06-15"), "only the action"),
        (
            with_url("https://sts.amazonaws.com/?Action=GetSessionToken"),
            "no query",
        ),
        (with_url("https://sts.amazonaws.com/other"), "without a path"),
        (with_header("host", "sts.s3.amazonaws.com"), "host of STS"),
        (with_header("content-type", "application/json"), "Content-Type"),
        (with_header("content-length", "5"), "Content-Length"),
        (with_header("accept", "application/json"), "accept is not in"),
        (with_header("x-k8s-aws-id", "cluster"), "x-k8s-aws-id is not in"),
        (valid().with("x-amz-target", "Other"), "x-amz-target is not in"),
        (
            valid().with("X-Vault-AWS-IAM-Server-ID", "theirs"),
            "must have one value",
        ),
        (with_header(SERVER_ID, "theirs"), "signed for another server"),
        (without_server_id(), "it is missing"),
        (without_server_id().with(SERVER_ID, "ours"), "it is not signed"),
        (
            valid().with("authorization", &two_lists),
            "one Signature Version 4",
        ),
        (unsigned(), "missing Authorization"),
    ] {
        assert_error(fixture.log_in(request.login("alice")).await, 400, reason);
    }
    let signed_names = format!("host%3B{SERVER_ID}");
    for (body, reason) in [
        (json!({}), "required authentication values"),
        (
            json!({"role": "alice", "pkcs7": "MIAG", "nonce": "1"}),
            "ec2 auth type",
        ),
        (
            login_with("iam_http_request_method", json!("PUT")),
            "only GET and POST",
        ),
        (login_with("iam_request_body", json!("?")), "base64"),
        (login_with("iam_request_headers", json!(["a"])), "JSON object"),
        (login_with("iam_request_url", json!("A".repeat(40_000))), "bytes"),
        (presigned("GetSessionToken", &signed_names), "only the action"),
        (presigned("GetCallerIdentity", "host"), "it is not signed"),
    ] {
        assert_error(fixture.log_in(body).await, 400, reason);
    }
    assert_eq!(sts.take_requests(), [""; 0]);

    // An unsigned header is dropped, and Host stays as it was signed.
    fixture
        .log_in(valid().with("accept", "application/json").login("ALICE"))
        .await
        .expect(200);
    let request = sts.take_requests().remove(0);
    assert!(
        request.starts_with("POST / ") && request.ends_with(BODY),
        "{request}"
    );
    assert!(
        request.contains("host: sts.amazonaws.com\r\n") && !request.contains("accept"),
        "{request}"
    );
    fixture
        .log_in(login_with("iam_request_headers", json!(valid().headers)))
        .await
        .expect(200);
    fixture
        .log_in(presigned("GetCallerIdentity", &signed_names))
        .await
        .expect(200);
    assert!(sts.take_requests()[1].starts_with("GET /?Action=GetCallerIdentity&"));

    fixture
        .write(
            "config/client",
            json!({"allowed_sts_header_values": "x-amz-extra"}),
        )
        .await;
    fixture
        .log_in(with_header("x-amz-extra", "1").login("alice"))
        .await
        .expect(200);
    assert!(sts.take_requests()[0].contains("x-amz-extra: 1\r\n"));

    let in_region = |region| StsRequest { region, ..unsigned() }.signed(&key()).login("alice");
    fixture.log_in(in_region("s3")).await.expect(200);
    let response = fixture
        .post("config/client", json!({"use_sts_region_from_client": true}))
        .await;
    assert_error(response, 200, "loopback");
    assert_error(fixture.log_in(in_region("s3")).await, 400, "AWS's regions");
    assert!(!fixture.cluster.logs().contains("HIDDEN"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failure_of_sts_fails_only_that_login() {
    let (fixture, sts) = start().await;
    let session = fixture.session(fixture.log_in(valid().login("alice")).await);
    let (xml, ok) = (identity(USER_ARN), |body: &str| http_response("200 OK", body));
    let error = |status: &str, code: &str| {
        let message = "the reason\nx-amz-security-token:HIDDEN";
        http_response(
            status,
            &format!(
                "<ErrorResponse><Error><Code>{code}</Code><Message>{message}</Message></Error></ErrorResponse>"
            ),
        )
    };
    let failures = [
        (String::new(), 424, "without a complete HTTP response"),
        (ok(&json!({"Subject": xml}).to_string()), 424, "not the XML"),
        (
            ok(&format!("<AssumeRoleResponse>{xml}</AssumeRoleResponse>")),
            424,
            "not the XML",
        ),
        (ok(&xml.repeat(2)), 424, "not the XML"),
        (
            ok(&xml.replace("<UserId>", "<Arn>a</Arn><UserId>")),
            424,
            "more than one Arn",
        ),
        (
            ok(&xml.replace("<Account>1", "<Account>2")),
            424,
            "another Account",
        ),
        (ok(&"a".repeat(20_000)), 424, "bytes"),
        (
            http_response(&format!("307 Moved\r\nLocation: {}", sts.url), ""),
            424,
            "status 307",
        ),
        (http_response("500 Error", &xml), 424, "status 500"),
        (error("400 Bad", "Throttling"), 424, "Throttling"),
        (
            error("403 Forbidden", "ExpiredToken"),
            400,
            "ExpiredToken: the reason",
        ),
        (
            ok(&identity(&arn("root"))),
            400,
            "only IAM users and assumed roles",
        ),
    ];
    for (response, status, reason) in failures {
        sts.take_requests();
        sts.respond_with(response);
        let response = fixture.log_in(valid().login("alice")).await;
        assert!(!response.text().contains("HIDDEN"), "{}", response.text());
        assert_error(response, status, reason);
        assert_eq!(sts.take_requests().len(), 1);
    }
    session.post("auth/token/renew-self", json!({})).await.expect(200);
    let metrics = metrics(&fixture.cluster, 0).await;
    for (outcome, count) in [("accepted", 1), ("rejected", 2), ("unavailable", 10)] {
        let line = format!("conclave_aws_logins_total{{outcome=\"{outcome}\"}} {count}");
        assert!(metrics.lines().any(|own_line| own_line == line), "{line}");
    }

    // A login that names no role is counted against the quota of its principal's.
    sts.respond_with(ok(&xml));
    let quota = json!({"path": "auth/aws/", "role": "alice", "rate": 1, "interval": "1h"});
    fixture
        .root
        .post("sys/quotas/rate-limit/alice", quota)
        .await
        .expect(204);
    fixture.log_in(valid().login("")).await.expect(200);
    for role in ["", "Alice"] {
        fixture.log_in(valid().login(role)).await.expect(429);
    }
    sts.respond_with(http_response("503 Service Unavailable", ""));
    assert_error(fixture.log_in(valid().login("")).await, 424, "503");
}
