//! Conformance to the CRUD API's published reference, endpoint by endpoint.

use super::caller::{Crud, assert_error};
use conclave_testkit::{TestCluster, vault::Vault};
use serde_json::{Value, json};

/// The example in the reference.
const URI: &str = "openbao+kv2://secret/app/api";

#[tokio::test]
async fn each_endpoint_does_what_the_reference_says() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let crud = Crud::anonymous(&cluster);
    let token = format!("{URI}#token");

    // Create and update a whole map or a single field.
    let written = async |path: &str, uri: &str, value: Value| {
        let response = crud.post(path, json!({ "uri": uri, "value": value })).await;
        let response = response.expect(200).json();
        assert_eq!(response["uri"], uri);
        response["version"].as_u64().expect("a number")
    };
    assert_eq!(written("", &token, json!("s3cret")).await, 1);
    assert_eq!(written("", &format!("{URI}#user"), json!({ "id": 7 })).await, 2);
    let read = async |uri: &str, version: &str| {
        let response = crud.get("/value", &[("uri", uri), ("version", version)]).await;
        response.expect(200).json()
    };
    assert_eq!(
        crud.read(URI).await.expect(200).json(),
        json!({ "value": { "token": "s3cret", "user": { "id": 7 } }, "version": 2 })
    );
    assert_eq!(
        read(URI, "1").await,
        json!({ "value": { "token": "s3cret" }, "version": 1 })
    );
    assert_eq!(read(&token, "2").await["value"], "s3cret");
    assert_eq!(
        crud.read(&format!("{token}?version=1")).await.expect(200).json()["version"],
        1
    );
    assert_eq!(written("", URI, json!({ "token": "second" })).await, 3);
    assert_eq!(
        crud.read(URI).await.expect(200).json()["value"],
        json!({ "token": "second" })
    );

    // Rotation writes a new version even if the value is the same.
    assert_eq!(written("/rotate", &token, json!("second")).await, 4);
    assert_eq!(written("/rotate", URI, json!({ "token": "second" })).await, 5);

    check_metadata(&cluster, &crud).await;
    check_versions(&crud).await;
    check_yaml_backend(&crud).await;
}

/// Checks a secret's creator and owner, which are also visible in the Vault API.
async fn check_metadata(cluster: &TestCluster, crud: &Crud) {
    let uri = [("uri", URI)];
    let detail = async || crud.get("/metadata/detail", &uri).await.expect(200).json();
    let metadata = detail().await;
    let custom = &metadata["custom_metadata"];
    let subject = custom["created_by"].as_str().expect("a text");
    assert!(!subject.is_empty() && custom["owner"] == subject, "{custom}");
    let created_at = custom["created_at"].as_str().expect("a text");
    assert!(
        created_at.ends_with('Z') && created_at.contains('T'),
        "{created_at}"
    );

    let owner = json!({ "uri": URI, "owner": "team-a" });
    let changed = crud
        .post("/metadata/owner", owner.clone())
        .await
        .expect(200)
        .json();
    assert_eq!(changed, owner);
    let expected = json!({ "created_by": subject, "created_at": created_at, "owner": "team-a" });
    // A later write does not change the metadata.
    crud.write(URI, json!({ "token": "third" })).await.expect(200);
    let seen = detail().await;
    assert_eq!(
        (&seen["custom_metadata"], &seen["current_version"]),
        (&expected, &json!(6))
    );
    let vault = Vault::root(cluster);
    let metadata = vault.get("secret/metadata/app/api").await.expect(200).json();
    assert_eq!(metadata["data"]["custom_metadata"], expected);
}

async fn check_versions(crud: &Crud) {
    let uri = [("uri", URI)];
    let states = async || {
        let response = crud.get("/versions", &uri).await.expect(200).json();
        let beside = crud.get("/metadata/versions", &uri).await.expect(200).json();
        assert_eq!(response, beside);
        let versions = response["versions"].as_array().expect("a list").iter();
        let state = |version: &Value| version["state"].as_str().expect("a text").to_owned();
        (
            versions.map(state).collect::<Vec<_>>(),
            response["current_version"].clone(),
        )
    };
    // Deleting hides the current version, until it is undeleted.
    crud.delete(&uri).await.expect(200);
    assert_eq!(
        states().await.0,
        ["active", "active", "active", "active", "active", "deleted"]
    );
    assert_error(&crud.read(URI).await, 404, "SECRET_VERSION_DELETED");
    let undeleted = crud
        .post("/undelete", json!({ "uri": URI, "versions": [6] }))
        .await;
    assert_eq!(
        undeleted.expect(200).json(),
        json!({ "uri": URI, "versions": [6] })
    );
    assert_eq!(
        crud.read(URI).await.expect(200).json()["value"],
        json!({ "token": "third" })
    );

    let destroyed = crud
        .post("/destroy-versions", json!({ "uri": URI, "versions": [1, 2] }))
        .await;
    destroyed.expect(200);
    assert_eq!(
        states().await.0,
        ["destroyed", "destroyed", "active", "active", "active", "active"]
    );
    crud.get("/value", &[("uri", URI), ("version", "1")])
        .await
        .expect(404);

    // Deleting a field writes a new version without it.
    crud.write(&format!("{URI}#user"), json!("ann")).await.expect(200);
    crud.delete(&[("uri", &format!("{URI}#token"))]).await.expect(200);
    assert_eq!(
        crud.read(URI).await.expect(200).json(),
        json!({ "value": { "user": "ann" }, "version": 8 })
    );
    crud.delete(&[("uri", URI), ("destroy", "true")])
        .await
        .expect(200);
    let (states, _) = states().await;
    assert!(states.iter().all(|state| state == "destroyed"), "{states:?}");
    crud.read(URI).await.expect(404);
}

/// Checks the `yaml://` development backend and its routes.
async fn check_yaml_backend(crud: &Crud) {
    let uri = "yaml://app/config";
    crud.write(uri, json!({ "a": 1, "b": { "c": "d" } }))
        .await
        .expect(200);
    let get = async |path: &str, uri: &str| crud.get(path, &[("uri", uri)]).await;
    assert_eq!(
        get("", uri).await.expect(200).json(),
        json!({ "a": 1, "b": { "c": "d" } })
    );
    assert_eq!(
        get("", &format!("{uri}#b")).await.expect(200).json(),
        json!({ "value": { "c": "d" } })
    );
    for path in ["/keys", "/metadata/keys"] {
        assert_eq!(get(path, uri).await.expect(200).json()["keys"], json!(["a", "b"]));
        assert_error(&get(path, URI).await, 501, "NOT_IMPLEMENTED");
    }
    assert_error(&get("", URI).await, 501, "NOT_IMPLEMENTED");
    let listed = crud
        .get("/metadata", &[("prefix", "yaml://")])
        .await
        .expect(200)
        .json();
    assert_eq!(listed["uris"], json!([uri]));
    crud.delete(&[("uri", &format!("{uri}#b"))]).await.expect(200);
    assert_eq!(get("", uri).await.expect(200).json(), json!({ "a": 1 }));
}
