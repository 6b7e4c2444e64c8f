//! The CRUD API's routes: interoperation with the other APIs, listing, bulk operations, copy and move, events
//! and the audit log.

use super::caller::{Crud, assert_error};
use conclave_testkit::{
    TestCluster,
    scaleway::{Scaleway, id},
    setec::Setec,
    vault::Vault,
};
use reqwest::Method;
use serde_json::{Value, json};

const SECRET: &str = "openbao+kv2://secret/";

/// Otherwise its operations could run minutes later and overwrite newer writes.
#[tokio::test]
async fn a_bulk_request_fails_fast_without_a_quorum() {
    let mut cluster = TestCluster::builder()
        .nodes(3)
        .setting("limits.request_timeout_ms", "2000")
        .start()
        .await;
    let crud = Crud::anonymous(&cluster).at(0);
    crud.write(&format!("{SECRET}late/0"), json!(0)).await.expect(200);
    for node in [1, 2] {
        cluster.kill(node).await;
    }
    let set = |number: u32| json!({ "op": "set", "uri": format!("{SECRET}late/{number}"), "value": number });
    let operations: Vec<Value> = (0..100).map(set).collect();
    // Waiting 2 s for each of the 100 operations would exceed the client's timeout.
    let response = crud.post("/bulk", json!({ "operations": operations })).await;
    let response = response.expect(200).json();

    let results = response["results"].as_array().expect("a list");
    assert!(
        results.len() == 100 && results.iter().all(|result| result["status"] == 503),
        "{response}"
    );
}

async fn value(crud: &Crud, name: &str) -> Value {
    let response = crud.read(&format!("{SECRET}{name}")).await;
    response.expect(200).json()["value"].clone()
}

#[tokio::test]
async fn the_other_apis_read_what_this_one_writes() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let crud = &Crud::anonymous(&cluster);
    let vault = Vault::root(&cluster);
    let (setec, scaleway) = (Setec::administrator(&cluster), Scaleway::full(&cluster).await);

    let map = json!({ "user": "ann", "port": 5432 });
    crud.write(&format!("{SECRET}shared/map"), map.clone())
        .await
        .expect(200);
    crud.write(&format!("{SECRET}shared/text"), json!("s3cret"))
        .await
        .expect(200);
    for (name, bytes, fields) in [
        ("shared/map", map.to_string(), map.clone()),
        ("shared/text", "s3cret".to_owned(), json!({ "value": "s3cret" })),
    ] {
        let got = setec
            .json("get", json!({ "Name": name }))
            .await
            .expect(200)
            .value();
        assert_eq!(got, (bytes.clone().into_bytes(), 1), "{name}");
        assert_eq!(vault.fields(name).await, (fields, 1), "{name}");
        let (path, last) = name.split_once('/').expect("a directory");
        let by_path = format!(
            "secrets-by-path/versions/latest_enabled/access?project_id={}&secret_path=/{path}&secret_name={last}",
            scaleway.project_id
        );
        let accessed = scaleway.get(&by_path).await.expect(200).json();
        let secret = accessed["secret_id"].as_str().expect("an id");
        assert_eq!(scaleway.data(secret, "1").await, bytes.into_bytes(), "{name}");
    }
}

#[tokio::test]
async fn this_api_reads_what_the_others_write() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let crud = &Crud::anonymous(&cluster);
    let vault = Vault::root(&cluster);
    let (setec, scaleway) = (Setec::administrator(&cluster), Scaleway::full(&cluster).await);

    setec.put("from/setec", b"plain").await;
    assert_eq!(value(crud, "from/setec").await, json!({ "value": "plain" }));
    assert_eq!(value(crud, "from/setec#value").await, "plain");
    setec.put("from/bytes", &[0xff, 0]).await;
    assert_eq!(value(crud, "from/bytes").await, json!({ "value_base64": "/wA=" }));
    vault.put("from/vault", json!({ "a": [1, null], "b": "c" })).await;
    assert_eq!(value(crud, "from/vault#a").await, json!([1, null]));
    let secret = scaleway.create("scaleway", json!({ "path": "/from" })).await;
    scaleway
        .add(id(&secret), br#"{"username":"u","password":"p"}"#)
        .await;
    assert_eq!(value(crud, "from/scaleway#password").await, "p");

    // Writing one field of a secret from another API keeps the other fields, and does not make the writer its
    // owner.
    crud.write(&format!("{SECRET}from/vault#b"), json!("d"))
        .await
        .expect(200);
    assert_eq!(
        vault.fields("from/vault").await,
        (json!({ "a": [1, null], "b": "d" }), 2)
    );
    let metadata = vault.get("secret/metadata/from/vault").await.expect(200).json();
    assert!(metadata["data"]["custom_metadata"].is_null(), "{metadata}");
}

#[tokio::test]
async fn only_kv_version_2_mounts_are_served() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let crud = &Crud::anonymous(&cluster);
    let vault = Vault::root(&cluster);

    for (path, version) in [("team", "2"), ("plain", "1")] {
        let mount = json!({ "type": "kv", "options": { "version": version } });
        vault.post(&format!("sys/mounts/{path}"), mount).await.expect(204);
    }
    crud.write("hashicorp://team/app", json!({ "a": 1 }))
        .await
        .expect(200);
    let read = vault.get("team/data/app").await.expect(200).json();
    assert_eq!(read["data"]["data"], json!({ "a": 1 }));
    assert_eq!(
        crud.read("openbao+kv2://team/app").await.expect(200).json()["version"],
        1
    );
    for foreign in [
        "openbao://plain/app",
        "openbao://nowhere/app",
        "openbao://sys/app",
    ] {
        assert_error(&crud.read(foreign).await, 400, "TENANT_MOUNT_MISMATCH");
    }
}

#[tokio::test]
async fn secrets_are_listed_and_searched_in_pages() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let crud = &Crud::anonymous(&cluster);

    for name in ["app/a", "app/b", "apple", "web/api", "web/app"] {
        crud.write(&format!("{SECRET}{name}"), json!({ "name": name }))
            .await
            .expect(200);
    }
    let names = async |path: &str, query: &[(&str, &str)]| {
        let response = crud.get(path, query).await.expect(200).json();
        let uris = response["uris"].as_array().expect("a list").iter();
        let names = uris.map(|uri| {
            uri.as_str()
                .and_then(|uri| uri.strip_prefix(SECRET))
                .expect("a name")
                .to_owned()
        });
        (names.collect::<Vec<_>>(), response["has_more"] == true)
    };
    for (path, query, expected) in [
        (
            "/metadata",
            &[][..],
            &["app/a", "app/b", "apple", "web/api", "web/app"][..],
        ),
        ("/metadata", &[("prefix", "app")], &["app/a", "app/b", "apple"]),
        (
            "/metadata",
            &[("prefix", "openbao+kv2://secret/app/")],
            &["app/a", "app/b"],
        ),
        ("/metadata", &[("prefix", "none")], &[]),
        (
            "/search",
            &[("q", "ap")],
            &["app/a", "app/b", "apple", "web/api", "web/app"],
        ),
        (
            "/search",
            &[("q", "ap"), ("prefix", "web/")],
            &["web/api", "web/app"],
        ),
    ] {
        assert_eq!(
            names(path, query).await,
            (expected.iter().map(ToString::to_string).collect(), false),
            "{query:?}"
        );
    }
    let (first, has_more) = names("/search", &[("q", "a"), ("limit", "2")]).await;
    assert!(has_more && first == ["app/a", "app/b"], "{first:?}");
    let after = format!("{SECRET}app/b");
    let (rest, has_more) = names("/search", &[("q", "a"), ("limit", "3"), ("after", &after)]).await;
    assert!(!has_more && rest == ["apple", "web/api", "web/app"], "{rest:?}");
}

#[tokio::test]
async fn bulk_operations_run_in_order_and_fail_independently() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let crud = &Crud::anonymous(&cluster);

    let uri = |name: &str| format!("{SECRET}{name}");
    let operations = json!({ "operations": [
        { "op": "set", "uri": uri("bulk/a"), "value": { "n": 1 } },
        { "op": "set", "uri": uri("bulk/a#m"), "value": 2 },
        { "op": "rotate", "uri": uri("bulk/b"), "value": "x" },
        { "op": "set", "uri": "nowhere", "value": 1 },
        { "op": "delete", "uri": uri("bulk/none") },
        { "op": "delete", "uri": uri("bulk/a") },
        { "op": "undelete", "uri": uri("bulk/a"), "versions": [2] },
        { "op": "destroy", "uri": uri("bulk/a"), "versions": [1] },
        { "op": "read", "uri": uri("bulk/a") },
    ]});
    let response = crud.post("/bulk", operations).await.expect(200).json();
    let results = response["results"].as_array().expect("a list");
    let statuses: Vec<_> = results.iter().map(|result| result["status"].as_u64()).collect();
    assert_eq!(
        statuses,
        [200, 200, 200, 400, 404, 200, 200, 200, 400].map(Some),
        "{response}"
    );
    assert_eq!(
        results[1],
        json!({ "status": 200, "uri": uri("bulk/a#m"), "version": 2 })
    );
    assert_eq!(results[3]["error"]["code"], "ILLEGAL_SEGMENT");
    assert_eq!(value(crud, "bulk/a").await, json!({ "n": 1, "m": 2 }));
    assert_error(
        &crud
            .get("/value", &[("uri", &uri("bulk/a")), ("version", "1")])
            .await,
        404,
        "SECRET_VERSION_DELETED",
    );
}

#[tokio::test]
async fn secrets_are_copied_and_moved() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let crud = &Crud::anonymous(&cluster);

    let uri = |name: &str| format!("{SECRET}{name}");
    let transfer = async |path: &str, source: &str, destination: &str| {
        let body = json!({ "source": uri(source), "destination": uri(destination) });
        crud.post(path, body).await
    };
    crud.write(&uri("t/source"), json!({ "a": 1 })).await.expect(200);
    let copied = transfer("/copy", "t/source", "t/copy").await.expect(200).json();
    assert_eq!(
        copied,
        json!({ "source": uri("t/source"), "destination": uri("t/copy"), "version": 1 })
    );
    assert_eq!(value(crud, "t/copy").await, json!({ "a": 1 }));
    assert_eq!(value(crud, "t/source").await, json!({ "a": 1 }));
    let listed = cluster.succeed(&["--json", "audit", "list", "--limit", "50"]);
    let records: Vec<Value> = listed
        .lines()
        .map(|line| serde_json::from_str(line).expect("JSON"))
        .collect();
    let of_copy = |purpose: &str, name: &str| {
        let is_it =
            |record: &&Value| record["purpose"] == purpose && record["resource_ref"] == uri(name).as_str();
        records.iter().filter(is_it).count()
    };
    assert_eq!(
        (of_copy("read", "t/source"), of_copy("write", "t/copy")),
        (2, 1),
        "{listed}"
    );

    let moved = transfer("/move", "t/source", "t/copy").await.expect(200).json();
    assert_eq!(moved["version"], 2);
    let deletions = cluster.succeed(&["--json", "audit", "list", "--purpose", "delete"]);
    let of_move = |line: &&str| line.contains(&format!(r#""resource_ref":"{}""#, uri("t/source")));
    assert_eq!(deletions.lines().filter(of_move).count(), 1, "{deletions}");
    assert_error(&crud.read(&uri("t/source")).await, 404, "SECRET_VERSION_DELETED");
    assert_error(
        &transfer("/copy", "t/source", "t/other").await,
        404,
        "SECRET_VERSION_DELETED",
    );
    crud.post("/undelete", json!({ "uri": uri("t/source"), "versions": [1] }))
        .await
        .expect(200);
    assert_eq!(value(crud, "t/source").await, json!({ "a": 1 }));
    assert_error(
        &transfer("/copy", "t/none", "t/other").await,
        404,
        "SECRET_NOT_FOUND",
    );
    assert_error(
        &transfer("/move", "t/source", "t/source").await,
        400,
        "INVALID_REQUEST",
    );
    assert_error(&crud.read(&uri("t/other")).await, 404, "SECRET_NOT_FOUND");
}

#[tokio::test]
async fn events_and_the_audit_log_are_served() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let crud = &Crud::anonymous(&cluster);
    for number in 0..20 {
        crud.write(&format!("{SECRET}earlier/{number}"), json!(number))
            .await
            .expect(200);
    }

    let request = crud.request(Method::GET, "/events", &[]);
    let mut stream = request.send().await.expect("a response");
    assert_eq!(stream.status(), 200);
    assert_eq!(stream.headers()["content-type"], "text/event-stream");
    crud.write(&format!("{SECRET}events/one"), json!({ "a": "hidden" }))
        .await
        .expect(200);
    let mut events = String::new();
    while !events.contains("events/one") {
        let chunk = stream.chunk().await.expect("it continues").expect("it continues");
        events.push_str(&String::from_utf8_lossy(&chunk));
    }
    assert!(!events.contains("hidden"), "{events}");
    let records = crud.get("/audit", &[("limit", "1000")]).await.expect(200).json();
    let records = records["records"].as_array().expect("a list");
    assert!(records.len() > 20 && records.iter().all(|record| record.is_object()));
}
