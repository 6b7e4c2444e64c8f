//! The commands of Scaleway's quickstart, verbatim. Three of them are wrong, and each error says what to
//! change. curl sends a form content type unless another is given.

use conclave_testkit::{
    TestCluster,
    scaleway::{Scaleway, id},
    setec::{TestResponse, send},
};
use reqwest::header::CONTENT_TYPE;
use serde_json::{Value, json};

const JSON: &str = "application/json";
const FORM: &str = "application/x-www-form-urlencoded";

#[tokio::test]
async fn the_quickstart_works_or_says_what_to_change() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let scaleway = Scaleway::full(&cluster).await;
    let post = async |path: &str, content_type: &str, body: &str| {
        let request = scaleway.request("POST", path).header(CONTENT_TYPE, content_type);
        send(request.body(body.to_owned())).await
    };

    // A shell does not expand variables inside single quotes.
    let response = post(
        "secrets",
        JSON,
        r#"{ "name": "my-secret", "project_id": "$PROJECT_ID" }"#,
    )
    .await;
    assert_argument_error(&response, "project_id", "format", "single quotes");
    let project = &scaleway.project_id;
    assert!(response.text().contains(project), "{}", response.text());
    let mended = format!(r#"{{ "name": "my-secret", "project_id": "{project}" }}"#);
    let secret = post("secrets", JSON, &mended).await.expect(200).json();
    assert_eq!(
        (&secret["type"], &secret["path"]),
        (&json!("opaque"), &json!("/"))
    );

    let versions = format!("secrets/{}/versions", id(&secret));
    let response = post(&versions, FORM, r#"{"your-data":"eTB1ci1wQHNTdzBSZF8="}"#).await;
    assert_argument_error(&response, "data", "required", "your-data");
    assert!(!response.text().contains("eTB1"), "{}", response.text());
    post(&versions, FORM, r#"{"data":"eTB1ci1wQHNTdzBSZF8="}"#)
        .await
        .expect(200);
    assert_eq!(scaleway.data(id(&secret), "latest").await, b"y0ur-p@sSw0Rd_");

    let named = |name: &str| {
        format!(r#"{{ "name": "{name}", "type": "basic_credentials", "project_id": "{project}" }}"#)
    };
    let response = post("secrets", JSON, &named("my-secret"))
        .await
        .expect(409)
        .json();
    assert_eq!(response["type"], "already_exists");
    assert_eq!(
        (&response["resource"], &response["resource_id"]),
        (&json!("secret"), &secret["id"])
    );
    let help = response["help_message"].as_str().expect("a text");
    assert!(help.contains("choose another name"), "{help}");
    let credentials = post("secrets", JSON, &named("my-credentials"))
        .await
        .expect(200)
        .json();

    let data = r#"{ "data": "eyJ1c2VybmFtZSI6ICJteS11c2VybmFtZSIsICJwYXNzd29yZCI6ICJteS1wYXNzd29yZCJ9"}"#;
    post(&format!("secrets/{}/versions", id(&credentials)), JSON, data)
        .await
        .expect(200);
    let access = format!("secrets/{}/versions/latest/access", id(&credentials));
    let request = scaleway.request("GET", &access).header(CONTENT_TYPE, JSON);
    let accessed = send(request).await.expect(200);
    assert_eq!(accessed.header("content-type"), JSON);
    let version: Value = accessed.json();
    assert_eq!(
        (&version["revision"], &version["type"]),
        (&json!(1), &json!("basic_credentials"))
    );
    let data = scaleway.data(id(&credentials), "latest").await;
    assert_eq!(data, br#"{"username": "my-username", "password": "my-password"}"#);
}

/// Asserts an error about one argument, whose help message contains `words`.
#[track_caller]
pub(super) fn assert_argument_error(response: &TestResponse, argument: &str, reason: &str, words: &str) {
    assert_eq!(response.status, 400, "{}", response.text());
    assert_eq!(response.header("content-type"), JSON);
    let error = response.json();
    assert_eq!(
        (&error["type"], &error["message"]),
        (&json!("invalid_arguments"), &json!("invalid argument(s)"))
    );
    let detail = &error["details"][0];
    assert_eq!(
        (&detail["argument_name"], &detail["reason"]),
        (&json!(argument), &json!(reason)),
        "{error}"
    );
    let help = detail["help_message"].as_str().expect("a text");
    assert!(help.contains(words), "{help}");
}
