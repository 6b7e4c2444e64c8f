//! Replays the requests of each `vault kv` command, so that they are tested where the Vault CLI is not
//! installed.

use conclave_testkit::{TestCluster, setec::TestResponse, vault::Vault};
use reqwest::header::CONTENT_TYPE;
use serde_json::{Value, json};

#[tokio::test]
async fn the_requests_of_every_vault_kv_command_work() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let vault = Vault::root(&cluster);
    let data = "secret/data/app/api";

    // put, put -cas=1
    let fields = json!({"user": "a", "password": "b"});
    assert_written(
        &call(&vault, "PUT", data, json!({"data": fields, "options": {}})).await,
        1,
    );
    let cas = json!({"data": fields, "options": {"cas": 1}});
    assert_written(&call(&vault, "PUT", data, cas).await, 2);

    // patch, patch -remove-data=password
    let patch = json!({"data": {"more": "c", "password": null}, "options": {}});
    assert_written(&call(&vault, "PATCH", data, patch).await, 3);
    assert_eq!(
        vault.fields("app/api").await,
        (json!({"more": "c", "user": "a"}), 3)
    );

    // delete, undelete -versions=3, delete -versions=1,2, destroy -versions=1
    vault.delete(data).await.expect(204);
    for (route, versions) in [
        ("undelete", json!(["3"])),
        ("delete", json!(["1", "2"])),
        ("undelete", json!(["2"])),
        ("destroy", json!(["1"])),
    ] {
        let path = format!("secret/{route}/app/api");
        call(&vault, "PUT", &path, json!({ "versions": versions }))
            .await
            .expect(204);
    }

    // rollback -version=2: reads both versions, and writes the old one with check-and-set on the current one.
    let old = vault.get(&format!("{data}?version=2")).await.expect(200).json();
    assert_eq!(old["data"]["metadata"]["deletion_time"], "");
    let back = json!({"data": old["data"]["data"], "options": {"cas": 3}});
    assert_written(&call(&vault, "PUT", data, back).await, 4);

    check_metadata(&vault).await;
}

async fn check_metadata(vault: &Vault) {
    let path = "secret/metadata/app/api";
    let read_metadata = async || vault.get(path).await.expect(200).json()["data"].clone();
    // metadata put -max-versions=9 -delete-version-after=1h -custom-metadata=a=1 -custom-metadata=b=2
    let put =
        json!({"max_versions": 9, "delete_version_after": "1h0m0s", "custom_metadata": {"a": "1", "b": "2"}});
    call(vault, "PUT", path, put).await.expect(204);

    // metadata patch -max-versions=5 also sends empty custom metadata.
    let patch = json!({"max_versions": 5, "custom_metadata": {}});
    call(vault, "PATCH", path, patch).await.expect(204);
    let after = read_metadata().await;
    assert_eq!(after["custom_metadata"], json!({"a": "1", "b": "2"}));
    assert_eq!(
        (&after["max_versions"], &after["delete_version_after"]),
        (&json!(5), &json!("1h0m0s"))
    );
    // metadata patch -remove-custom-metadata=a
    let patch = json!({"custom_metadata": {"a": null}});
    call(vault, "PATCH", path, patch).await.expect(204);
    assert_eq!(read_metadata().await["custom_metadata"], json!({"b": "2"}));
    // hvac sends null for unset fields.
    let nothing = json!({"delete_version_after": null, "max_versions": 6});
    call(vault, "POST", path, nothing).await.expect(204);
    assert_eq!(read_metadata().await["delete_version_after"], "1h0m0s");

    // metadata put -cas-required, after which put and patch need check-and-set.
    call(vault, "PUT", path, json!({"cas_required": true}))
        .await
        .expect(204);
    for method in ["PUT", "PATCH"] {
        let blind = json!({"data": {"x": "y"}, "options": {}});
        let refused = call(vault, method, "secret/data/app/api", blind)
            .await
            .expect(400);
        assert!(
            refused.text().contains("check-and-set parameter required"),
            "{method}"
        );
    }

    // metadata delete
    vault.delete(path).await.expect(204);
    vault.get(path).await.expect(404);
}

async fn call(vault: &Vault, method: &str, path: &str, body: Value) -> TestResponse {
    let request = vault.request(method, path).body(body.to_string());
    let content_type = match method {
        "PATCH" => "application/merge-patch+json",
        _ => "application/json",
    };
    conclave_testkit::setec::send(request.header(CONTENT_TYPE, content_type)).await
}

#[track_caller]
fn assert_written(response: &TestResponse, version: u64) {
    assert_eq!(response.status, 200, "{}", response.text());
    assert_eq!(response.json()["data"]["version"], version);
}
