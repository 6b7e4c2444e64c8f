//! Secret versions in the Scaleway API, and how the other APIs see them.

mod bad_input;
mod ephemeral;

use bad_input::{assert_argument_error, check_invalid_requests};
use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_testkit::{
    TestCluster,
    scaleway::{Scaleway, id},
    setec::Setec,
    vault::Vault,
};
use futures::future::join_all;
use serde_json::{Value, json};

#[tokio::test]
async fn invalid_requests_are_rejected() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    check_invalid_requests(&Scaleway::full(&cluster).await).await;
}

/// The path of a secret's versions.
fn versions_of(secret: &Value) -> String {
    format!("secrets/{}/versions", id(secret))
}

#[tokio::test]
async fn a_version_is_created_disabled_deleted_and_restored() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let scaleway = &Scaleway::full(&cluster).await;

    let secret = scaleway.create("life", json!({})).await;
    let versions = versions_of(&secret);
    scaleway.get(&format!("{versions}/latest")).await.expect(404);
    let body = json!({ "data": "aGk=", "description": "first", "data_crc32": 3_633_523_372_u32, "other": 1 });
    let first = scaleway.post(&versions, body).await.expect(200);
    let created_at = first.json()["created_at"].as_str().expect("a time").to_owned();
    assert_eq!(created_at.len(), "2026-01-01T00:00:00.000000Z".len());
    // The fields, their order and their empty values match recorded responses of the real service.
    let secret_id = id(&secret);
    assert_eq!(
        first.text(),
        format!(
            r#"{{"revision":1,"secret_id":"{secret_id}","status":"enabled","created_at":"{created_at}","updated_at":"{created_at}","deleted_at":null,"description":"first","latest":true,"ephemeral_properties":null,"deletion_requested_at":null,"region":"fr-par"}}"#
        )
    );
    let accessed = scaleway.get(&format!("{versions}/1/access")).await.expect(200);
    assert_eq!(accessed.header("content-type"), "application/json");
    assert_eq!(
        accessed.text(),
        format!(
            r#"{{"secret_id":"{secret_id}","revision":1,"data":"aGk=","data_crc32":3633523372,"type":"opaque"}}"#
        )
    );

    let second = scaleway
        .post(&versions, json!({ "data": "Ynll", "disable_previous": true }))
        .await;
    assert_eq!(second.expect(200).json()["revision"], 2);
    let first = scaleway.get(&format!("{versions}/1")).await.expect(200).json();
    assert_eq!(
        (&first["status"], &first["latest"]),
        (&json!("disabled"), &json!(false))
    );
    let refused = scaleway
        .get(&format!("{versions}/1/access"))
        .await
        .expect(412)
        .json();
    assert_eq!(
        (&refused["type"], &refused["precondition"]),
        (&json!("precondition_failed"), &json!("version_not_enabled"))
    );
    let accessed = scaleway
        .get(&format!("{versions}/latest_enabled/access"))
        .await
        .expect(200)
        .json();
    assert_eq!(
        (&accessed["data"], &accessed["data_crc32"]),
        (&json!("Ynll"), &Value::Null)
    );

    // `latest_enabled` is resolved before the change.
    let disabled = scaleway
        .post(&format!("{versions}/latest_enabled/disable"), json!({}))
        .await
        .expect(200)
        .json();
    assert_eq!(
        (&disabled["revision"], &disabled["status"]),
        (&json!(2), &json!("disabled"))
    );
    scaleway
        .get(&format!("{versions}/latest_enabled/access"))
        .await
        .expect(404);
    for revision in ["1", "latest"] {
        let enabled = scaleway
            .post(&format!("{versions}/{revision}/enable"), json!({}))
            .await
            .expect(200)
            .json();
        assert_eq!(enabled["status"], "enabled");
    }

    let described = scaleway
        .patch(&format!("{versions}/latest"), json!({ "description": "newest" }))
        .await;
    let described = described.expect(200).json();
    assert_eq!(
        (&described["description"], &described["revision"]),
        (&json!("newest"), &json!(2))
    );
    let same = scaleway
        .patch(&format!("{versions}/2"), json!({ "description": null }))
        .await
        .expect(200)
        .json();
    assert_eq!(same["description"], "newest");
    // A new description changes `updated_at`. Deleting or disabling does not.
    let updated_at = &described["updated_at"];
    assert_ne!(updated_at, &described["created_at"]);
    assert_eq!(&same["updated_at"], updated_at);

    // A deleted version keeps its number and can be restored.
    let response = scaleway.delete(&format!("{versions}/2")).await.expect(204);
    assert!(response.body.is_empty());
    let deleted = scaleway
        .get(&format!("{versions}/latest"))
        .await
        .expect(200)
        .json();
    // Deleting it again does not extend the restore period.
    scaleway.delete(&format!("{versions}/2")).await.expect(204);
    let again = scaleway.get(&format!("{versions}/2")).await.expect(200).json();
    assert_eq!(again, deleted);
    assert_eq!(
        (&deleted["revision"], &deleted["status"]),
        (&json!(2), &json!("scheduled_for_deletion"))
    );
    assert_eq!(&deleted["updated_at"], updated_at);
    assert!(
        deleted["deletion_requested_at"].is_string() && deleted["deleted_at"].is_null(),
        "{deleted}"
    );
    for response in [
        scaleway.get(&format!("{versions}/2/access")).await,
        scaleway.post(&format!("{versions}/2/enable"), json!({})).await,
        scaleway
            .patch(&format!("{versions}/2"), json!({ "description": "x" }))
            .await,
    ] {
        assert_eq!(response.expect(412).json()["type"], "precondition_failed");
    }
    let secret_view = scaleway
        .get(&format!("secrets/{secret_id}"))
        .await
        .expect(200)
        .json();
    assert_eq!(secret_view["version_count"], 2);
    assert_eq!(scaleway.data(secret_id, "latest_enabled").await, b"hi");
    assert_eq!(scaleway.add(secret_id, b"third").await["revision"], 3);
    let restored = scaleway
        .post(&format!("{versions}/2/restore"), json!({}))
        .await
        .expect(200)
        .json();
    assert_eq!(
        (&restored["status"], &restored["deletion_requested_at"]),
        (&json!("enabled"), &Value::Null)
    );
    assert_eq!(scaleway.data(secret_id, "2").await, b"bye");
    assert_eq!(scaleway.data(secret_id, "latest").await, b"third");
}

#[tokio::test]
async fn versions_are_listed_by_status_in_pages() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let scaleway = &Scaleway::full(&cluster).await;

    let secret = scaleway.create("listed", json!({})).await;
    let versions = versions_of(&secret);
    let listed = async |query: &str| {
        let response = scaleway
            .get(&format!("{versions}{query}"))
            .await
            .expect(200)
            .json();
        let versions = response["versions"].as_array().expect("a list");
        let revisions: Vec<u64> = versions
            .iter()
            .filter_map(|version| version["revision"].as_u64())
            .collect();
        (revisions, response["total_count"].as_u64().expect("a number"))
    };
    assert_eq!(listed("").await, (vec![], 0));
    for _ in 0..5 {
        scaleway.add(id(&secret), b"x").await;
    }
    scaleway
        .post(&format!("{versions}/2/disable"), json!({}))
        .await
        .expect(200);
    scaleway.delete(&format!("{versions}/4")).await.expect(204);
    for (query, revisions, total) in [
        ("", vec![5, 4, 3, 2, 1], 5),
        ("?page=2&page_size=2", vec![3, 2], 5),
        ("?page=4&page_size=2", vec![], 5),
        ("?page_size=0&status=unknown_status", vec![5, 4, 3, 2, 1], 5),
        ("?status=enabled", vec![5, 3, 1], 3),
        ("?status=disabled&status=scheduled_for_deletion", vec![4, 2], 2),
        ("?status=enabled&page_size=1&page=2", vec![3], 3),
        ("?status=deleted", vec![], 0),
    ] {
        assert_eq!(listed(query).await, (revisions, total), "{query}");
    }
}

#[tokio::test]
async fn a_version_is_accessed_by_path() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let scaleway = &Scaleway::full(&cluster).await;

    let secret = scaleway.create("named", json!({ "path": "/by/path" })).await;
    scaleway.add(id(&secret), b"found").await;
    let project = &scaleway.project_id;
    let access = async |query: &str| {
        let path = format!("secrets-by-path/versions/latest/access?{query}");
        scaleway.get(&path).await
    };
    for query in [
        format!("secret_path=%2Fby%2Fpath&secret_name=named&project_id={project}"),
        "secret_path=/by/path/&secret_name=named".to_owned(),
    ] {
        let response = access(&query).await.expect(200).json();
        assert_eq!(
            (&response["data"], &response["secret_id"]),
            (&json!("Zm91bmQ="), &secret["id"])
        );
    }
    let elsewhere = "secret_path=/by/path&secret_name=named&project_id=11111111-1111-4111-8111-111111111111";
    for query in ["secret_name=named", elsewhere] {
        assert_eq!(
            access(query).await.expect(404).json()["type"],
            "not_found",
            "{query}"
        );
    }
    for (query, argument) in [
        ("secret_path=/by/path", "secret_name"),
        ("secret_name=a%2Fb", "secret_name"),
        ("secret_path=/a/../b&secret_name=c", "secret_path"),
        ("secret_name=named&project_id=mine", "project_id"),
    ] {
        assert_argument_error(&access(query).await, argument, query);
    }
}

/// Data is validated before it is stored. Errors quote field names but no values.
#[tokio::test]
async fn data_must_match_the_type_of_its_secret() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let scaleway = &Scaleway::full(&cluster).await;

    let certificate = "-----BEGIN CERTIFICATE-----\nAAEC\n-----END CERTIFICATE-----\n";
    let database =
        r#"{"engine":"postgres","username":"u","password":"p","host":"h","dbname":"d","port":"5432"}"#;
    for (secret_type, right, wrong) in [
        ("certificate", certificate, "geheim"),
        (
            "key_value",
            r#"{"key": "value"}"#,
            r#"{"key": "value", "invalid": {"a": "geheim"}}"#,
        ),
        (
            "basic_credentials",
            r#"{"username":"u","password":"p"}"#,
            r#"{"username":"geheim"}"#,
        ),
        ("database_credentials", database, r#"{"engine":"geheim"}"#),
        ("ssh_key", r#"{"ssh_private_key":"k"}"#, "geheim"),
    ] {
        let secret = scaleway
            .create(secret_type, json!({ "type": secret_type, "path": "/types" }))
            .await;
        assert_eq!(secret["type"], secret_type);
        let refused = scaleway
            .post(&versions_of(&secret), json!({ "data": STANDARD.encode(wrong) }))
            .await;
        assert_argument_error(&refused, "data", secret_type);
        assert!(!refused.text().contains("geheim"), "{}", refused.text());
        assert_eq!(scaleway.add(id(&secret), right.as_bytes()).await["revision"], 1);
        let accessed = scaleway
            .get(&format!("{}/1/access", versions_of(&secret)))
            .await
            .expect(200)
            .json();
        assert_eq!(accessed["type"], secret_type);
    }
}

/// Disabling, deleting or enabling the newest version changes what the setec and Vault APIs return.
#[tokio::test]
async fn the_other_apis_read_the_latest_enabled_version() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let scaleway = &Scaleway::full(&cluster).await;
    let setec = Setec::administrator(&cluster);
    let vault = Vault::root(&cluster);

    let secret = scaleway.create("back", json!({ "path": "/going" })).await;
    let versions = versions_of(&secret);
    scaleway.add(id(&secret), br#"{"n":1}"#).await;
    scaleway.add(id(&secret), br#"{"n":2}"#).await;
    let all_read = async |number: u64| {
        let expected = format!("{{\"n\":{number}}}").into_bytes();
        let read = setec
            .json("get", json!({ "Name": "going/back" }))
            .await
            .expect(200)
            .value();
        assert_eq!(read, (expected.clone(), number));
        assert_eq!(vault.fields("going/back").await, (json!({ "n": number }), number));
        assert_eq!(scaleway.data(id(&secret), "latest_enabled").await, expected);
    };
    all_read(2).await;
    scaleway
        .post(&format!("{versions}/latest/disable"), json!({}))
        .await
        .expect(200);
    all_read(1).await;
    scaleway
        .post(&format!("{versions}/latest/enable"), json!({}))
        .await
        .expect(200);
    all_read(2).await;
    scaleway.delete(&format!("{versions}/latest")).await.expect(204);
    all_read(1).await;
    scaleway
        .post(&format!("{versions}/latest/restore"), json!({}))
        .await
        .expect(200);
    all_read(2).await;
    // Changing an older version does not affect them.
    scaleway
        .post(&format!("{versions}/1/disable"), json!({}))
        .await
        .expect(200);
    all_read(2).await;
}

#[tokio::test]
async fn versions_written_by_other_apis_are_served() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let scaleway = &Scaleway::full(&cluster).await;
    let setec = Setec::administrator(&cluster);
    let vault = Vault::root(&cluster);

    let secret = scaleway.create("shared", json!({})).await;
    scaleway.add(id(&secret), b"first").await;
    // setec returns a staged version once it is activated, but `latest` returns it immediately.
    assert_eq!(setec.put("shared", b"staged").await, 2);
    let read = async || {
        setec
            .json("get", json!({ "Name": "shared" }))
            .await
            .expect(200)
            .value()
    };
    assert_eq!(read().await, (b"first".to_vec(), 1));
    assert_eq!(scaleway.data(id(&secret), "latest").await, b"staged");
    // A destroyed version stays the latest, so a reader never gets an older value without asking for it.
    setec
        .json("delete-version", json!({ "Name": "shared", "Version": 2 }))
        .await
        .expect(200);
    for revision in ["2", "latest"] {
        scaleway
            .get(&format!("{}/{revision}/access", versions_of(&secret)))
            .await
            .expect(404);
    }
    assert_eq!(scaleway.data(id(&secret), "latest_enabled").await, b"first");

    let large = vec![b'x'; 70_000];
    setec.put("shared", &large).await;
    assert_eq!(scaleway.data(id(&secret), "latest").await, large);

    let number = vault.put("shared", json!({ "user": "u" })).await;
    assert_eq!(
        scaleway.data(id(&secret), &number.to_string()).await,
        br#"{"user":"u"}"#
    );
    vault.delete("secret/data/shared").await.expect(204);
    let deleted = scaleway
        .get(&format!("{}/{number}", versions_of(&secret)))
        .await
        .expect(200)
        .json();
    assert_eq!(deleted["status"], "scheduled_for_deletion");

    // A secret from another API has an ID too.
    setec.put("of/setec", b"theirs").await;
    let path = "secrets-by-path/versions/latest/access?secret_path=/of&secret_name=setec";
    let response = scaleway.get(path).await.expect(200).json();
    assert_eq!(
        scaleway
            .data(response["secret_id"].as_str().expect("an id"), "1")
            .await,
        b"theirs"
    );
}

/// A read may return the data until the version is disabled, and never afterwards.
#[tokio::test]
async fn no_node_serves_a_version_after_it_was_disabled() {
    let cluster = TestCluster::builder().nodes(3).start().await;
    let scaleway = &Scaleway::full(&cluster).await;

    let secret = scaleway.create("raced", json!({})).await;
    scaleway.add(id(&secret), b"x").await;
    let version = format!("{}/1", versions_of(&secret));
    let disabling = async { scaleway.post(&format!("{version}/disable"), json!({})).await };
    let accesses = (0..20).map(|number| {
        let (scaleway, path) = (scaleway.at(number % 3), format!("{version}/access"));
        async move { scaleway.get(&path).await }
    });
    let (disabled, accessed) = futures::join!(disabling, join_all(accesses));
    assert_eq!(disabled.expect(200).json()["status"], "disabled");
    for response in accessed {
        assert!([200, 412].contains(&response.status), "{}", response.text());
    }
    for node in 0..3 {
        scaleway
            .at(node)
            .get(&format!("{version}/access"))
            .await
            .expect(412);
    }
}
