//! The Scaleway part of the workload. Its secrets and versions have more metadata than those of other APIs.

use super::{VALUE, requests};
use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_proto::{Permission, messages::CreateScalewayKey};
use conclave_testkit::TestCluster;
use serde_json::{Value, json};

/// The project ID of the root namespace.
pub(super) const PROJECT: &str = "7a1c3f52-9d4e-4b68-a0c7-5e2d8b91f364";
const FOLDER: &str = "qzx-marked-folder";
const TITLE: &str = "qzx-marked-title";
const RENAMED: &str = "qzx-marked-successor";
const DESCRIPTION: &str = "qzx-marked-description";
const TAG: &str = "qzx-marked-tag";
const REMARK: &str = "qzx-marked-remark";
/// A secret type. It occurs in the product, but must not be stored in plaintext.
const KIND: &str = "database_credentials";
/// An expiry time, in the format of the Python SDK.
const EXPIRY: &str = "2097-02-03T04:05:06.789012";

pub(super) const MARKERS: [&str; 9] = [
    PROJECT,
    FOLDER,
    TITLE,
    RENAMED,
    DESCRIPTION,
    TAG,
    REMARK,
    KIND,
    EXPIRY,
];

/// Creates, reads, updates and deletes secrets. Returns the API keys that were issued.
pub(super) async fn workload(cluster: &TestCluster, http: &reqwest::Client) -> Vec<String> {
    let request = CreateScalewayKey {
        project_id: Some(PROJECT.to_owned()),
        permission: Permission::Full,
        path: Some(format!("/{FOLDER}")),
        ttl_ms: None,
    };
    let key = cluster
        .client()
        .create_scaleway_key(&request)
        .await
        .expect("a key");
    let ask = async |method: reqwest::Method, path: &str, body: Value| {
        let address = format!("{}/secret-manager/v1beta1/regions/fr-par/{path}", cluster.api(0));
        let request = http
            .request(method.clone(), address)
            .header("x-auth-token", &*key.secret_key);
        let (status, text) = requests::status_and_body(request.body(body.to_string()).send().await).await;
        assert!(status.is_success(), "{method} {path}: {text}");
        serde_json::from_str::<Value>(&text).unwrap_or_default()
    };
    let (get, post, patch) = (
        reqwest::Method::GET,
        reqwest::Method::POST,
        reqwest::Method::PATCH,
    );

    let secret = json!({
        "project_id": PROJECT, "path": format!("/{FOLDER}"), "name": TITLE, "type": KIND, "tags": [TAG],
        "description": DESCRIPTION,
    });
    let created_secret = ask(post.clone(), "secrets", secret).await;
    let secret = format!("secrets/{}", created_secret["id"].as_str().expect("an id"));
    let login = json!({
        "engine": "postgres", "username": "a", "password": VALUE, "host": "db", "dbname": "a", "port": "5432",
    });
    let version = json!({"data": STANDARD.encode(login.to_string()), "description": REMARK});
    let versions = format!("{secret}/versions");
    ask(post, &versions, version).await;
    let ends = json!({"ephemeral_properties": {"expires_at": EXPIRY, "action": "disable"}});
    ask(patch.clone(), &format!("{versions}/1"), ends).await;
    let renamed = json!({"name": RENAMED, "description": format!("{DESCRIPTION} too")});
    ask(patch, &secret, renamed).await;
    for path in [
        format!("{versions}/latest/access"),
        format!(
            "secrets-by-path/versions/1/access?project_id={PROJECT}&secret_path=/{FOLDER}&secret_name={RENAMED}"
        ),
        format!("secrets?project_id={PROJECT}&path=/{FOLDER}&tags={TAG}&type={KIND}"),
        format!("secrets/browse?project_id={PROJECT}&prefix=/{FOLDER}"),
        format!("tags?project_id={PROJECT}"),
    ] {
        let listing = ask(get.clone(), &path, Value::Null).await;
        assert_ne!(listing["total_count"], 0, "{path}: {listing}");
    }
    ask(reqwest::Method::DELETE, &secret, Value::Null).await;
    vec![key.secret_key.to_string(), key.access_key]
}
