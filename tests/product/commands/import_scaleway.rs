//! `conclave import scaleway`. The source is another Conclave cluster, or a mock service that is down, hangs,
//! disconnects or starts denying requests midway.

use crate::commands::bridges::server::Port;
use conclave_testkit::{
    TestCluster,
    programs::{outcome, stdout_text},
    scaleway::{Scaleway, id},
    stand_in::{MockProviderServer, ProviderRequest, Reply},
};
use http_body_util::Full;
use hyper::{Request, Response, body::Bytes};
use serde_json::{Value, json};
use std::{
    fs, future,
    process::Output,
    sync::{Arc, Mutex},
};
use tokio::task::JoinSet;

const HIDDEN: &[u8] = b"a value that nobody may see\0\xff";

#[tokio::test]
async fn a_project_is_imported_with_its_history() {
    let (old, new) = tokio::join!(
        TestCluster::builder().nodes(1).start(),
        TestCluster::builder()
            .nodes(1)
            .grant(
                "uri:mover",
                &["put", "create-version", "activate", "delete"],
                &["*"]
            )
            .start(),
    );
    let there = Scaleway::full(&old).await;
    let here = Scaleway::full(&new).await;
    let body = json!({"path": "/app", "description": "for the app", "tags": ["b", "a"], "protected": true});
    let api = there.create("api", body).await;
    let api = id(&api);
    for value in [b"one", HIDDEN, b"three"] {
        there.add(api, value).await;
    }
    there
        .post(&format!("secrets/{api}/versions/3/disable"), json!({}))
        .await
        .expect(200);
    there
        .delete(&format!("secrets/{api}/versions/1"))
        .await
        .expect(204);
    let policy = json!({"expires_once_accessed": true, "action": "disable"});
    let once = there.create("once", json!({"ephemeral_policy": policy})).await;
    there.add(id(&once), b"read once").await;
    there.create("empty", json!({"type": "key_value"})).await;

    let key = old.scaleway().await.read_only_secret_key;
    let import = async |project: &str, more: &[&str]| {
        let more = [&["--project", project], more].concat();
        run(&new, &old.api(0), &old, &key, &more).await
    };
    let project = &there.project_id;
    let tried = import(project, &["--dry-run"]).await;
    assert!(tried.status.success(), "{tried:?}");
    assert!(
        stdout_text(&tried).contains("to copy: 3 (4 versions)"),
        "{tried:?}"
    );
    assert_eq!(new.client().list().await, Ok(vec![]));

    let moved = import(project, &["--json"]).await;
    assert!(moved.status.success(), "{moved:?}");
    assert_eq!(
        outcome(&moved, "app/api"),
        json!({"name": "app/api", "versions": [1, 2, 3], "only_numbers": [1, 3], "outcome": "copied"})
    );
    // The single-access version was not read, so it is still readable at the source.
    assert_eq!(outcome(&moved, "once")["only_numbers"], json!([1]));
    assert_eq!(there.data(id(&once), "1").await, b"read once");

    let listing = here
        .get(&format!(
            "secrets?project_id={}&order_by=name_asc",
            here.project_id
        ))
        .await
        .expect(200)
        .json();
    let [api_here, empty, _] = listing["secrets"].as_array().expect("a list").as_slice() else {
        panic!("{listing}");
    };
    for (field, value) in [
        ("path", json!("/app")),
        ("description", json!("for the app")),
        ("tags", json!(["b", "a"])),
        ("protected", json!(true)),
    ] {
        assert_eq!(api_here[field], value, "{field}");
    }
    assert_eq!(empty["type"], "key_value");
    assert_eq!(here.data(id(api_here), "latest_enabled").await, HIDDEN);
    let value = new.client().get("app/api", None).await.expect("a value");
    assert_eq!((value.version, &value.value[..]), (2, HIDDEN));

    // A second import copies only what is new.
    there.add(api, b"four").await;
    let again = import(project, &["--json"]).await;
    assert!(again.status.success(), "{again:?}");
    assert_eq!(outcome(&again, "app/api")["versions"], json!([4]));
    assert_eq!(outcome(&again, "empty")["outcome"], "alike");
    assert!(
        stdout_text(&again).contains("removed or renamed at the source"),
        "{again:?}"
    );
    assert_eq!(here.data(id(api_here), "latest").await, b"four");

    // A version's description follows the source until it is changed at the destination.
    let [second, second_here] = [api, id(api_here)].map(|id| format!("secrets/{id}/versions/2"));
    let described = async || here.get(&second_here).await.expect(200).json()["description"].clone();
    there
        .patch(&second, json!({"description": "new"}))
        .await
        .expect(200);
    for more in [&["--json", "--dry-run"][..], &["--json"]] {
        assert_eq!(
            outcome(&import(project, more).await, "app/api")["outcome"],
            "copied"
        );
    }
    assert_eq!(described().await, "new");
    here.patch(&second_here, json!({"description": "own"}))
        .await
        .expect(200);
    let report_line = outcome(&import(project, &["--json"]).await, "app/api").to_string();
    assert!(
        report_line.contains("version 2 has another description"),
        "{report_line}"
    );
    assert_eq!(described().await, "own");
    here.patch(&second_here, json!({"description": "new"}))
        .await
        .expect(200);

    // Disable the source's versions one by one, newest first, until none is readable. Then enable one again.
    let switch = async |version: u32, verb: &str| {
        let path = format!("secrets/{api}/versions/{version}/{verb}");
        there.post(&path, json!({})).await.expect(200);
        for expected in ["copied", "alike"] {
            let followed = import(project, &["--json"]).await;
            assert!(followed.status.success(), "{followed:?}");
            assert_eq!(outcome(&followed, "app/api")["outcome"], expected);
        }
    };
    switch(4, "disable").await;
    switch(2, "disable").await;
    for version in [None, Some(1), Some(2), Some(3), Some(4)] {
        assert!(new.client().get("app/api", version).await.is_err(), "{version:?}");
    }
    switch(4, "enable").await;
    let value = new.client().get("app/api", None).await.expect("a value");
    assert_eq!(value.version, 4);

    let wrong = import("no project", &[]).await;
    assert_eq!(wrong.status.code(), Some(2), "{wrong:?}");
    for output in [&tried, &moved, &again] {
        assert!(!format!("{output:?}").contains("nobody may see"));
    }
    source_failures_are_reported_and_the_import_resumes(&new).await;
    lists_that_change_between_pages_are_reported(&new).await;
}

async fn lists_that_change_between_pages_are_reported(new: &TestCluster) {
    /// A change to a list after one of its pages was served.
    type Change = fn(&mut Vec<u32>);
    #[derive(Default)]
    struct List {
        numbers: Vec<u32>,
        change: Option<Change>,
    }
    // The list of secrets, and the list of the last secret's versions.
    let lists = Arc::new(Mutex::new([List::default(), List::default()]));
    let listed = lists.clone();
    let service = MockProviderServer::start(move |question: ProviderRequest| {
        let (path, query) = question.path.split_once('?').expect("a query");
        let page = query.split('&').find_map(|pair| pair.strip_prefix("page="));
        let page: usize = page.expect("a page").parse().expect("a number");
        let mut lists = listed.lock().expect("the lock is not poisoned");
        let mut none = List::default();
        let (field, list) = match path {
            path if path.ends_with("/secrets") => ("secrets", &mut lists[0]),
            path if path.ends_with("/120/versions") => ("versions", &mut lists[1]),
            _ => ("versions", &mut none),
        };
        let entry = |number: &u32| {
            let name = number.to_string();
            json!({"id": name, "name": name, "path": "/paged", "revision": number, "status": "deleted"})
        };
        let entries: Vec<Value> = list
            .numbers
            .iter()
            // Fewer than the requested 100.
            .skip((page - 1) * 70)
            .take(70)
            .map(entry)
            .collect();
        let reply = Reply::of(json!({field: entries, "total_count": list.numbers.len()}));
        if let Some(change) = list.change.take() {
            change(&mut list.numbers);
        }
        future::ready(reply)
    })
    .await;
    let import = async |changes: [Option<Change>; 2]| {
        *lists.lock().expect("the lock is not poisoned") = changes.map(|change| List {
            numbers: (1..=120).collect(),
            change,
        });
        run(new, &service.url, new, "key", &["--project", "p", "--json"]).await
    };
    let one_goes: Change = |numbers| numbers.retain(|number| *number != 1);
    let another_comes: Change = |numbers| *numbers = (2..=121).collect();
    let versions = import([None, Some(one_goes)]).await;
    assert_eq!(versions.status.code(), Some(5), "{versions:?}");
    assert_eq!(outcome(&versions, "paged/120")["outcome"], "differs");
    for change in [one_goes, another_comes] {
        let shifted = import([Some(change), None]).await;
        let stderr = String::from_utf8_lossy(&shifted.stderr).into_owned();
        assert!(
            shifted.status.code() == Some(1) && stderr.contains("run it again"),
            "{shifted:?}"
        );
        assert_eq!(outcome(&shifted, "paged/119")["outcome"], "alike");
    }
    let whole = import([None, None]).await;
    assert!(whole.status.success(), "{whole:?}");
    assert_eq!(outcome(&whole, "paged/101")["outcome"], "alike");
}

async fn source_failures_are_reported_and_the_import_resumes(new: &TestCluster) {
    let service = MockService::start(new);
    let import = async |response_count: usize, then: Failure| {
        *service.does.lock().expect("the lock is not poisoned") = (response_count, then);
        let more = ["--project", "p", "--at-once", "1", "--timeout-s", "2", "--json"];
        run(new, &service.address, new, "key", &more).await
    };
    let here = async || {
        let all = new.client().list().await.expect("a list");
        let is_of_it = |name: &str| name.starts_with("service/");
        all.iter().filter(|secret| is_of_it(&secret.name)).count()
    };
    for (then, reason) in [
        (Failure::IsDown, "under maintenance"),
        (Failure::SaysNothing, "unavailable"),
    ] {
        let ended = import(0, then).await;
        let stderr = String::from_utf8_lossy(&ended.stderr).into_owned();
        assert!(
            ended.status.code() == Some(6) && stderr.contains(reason),
            "{ended:?}"
        );
    }
    // The source has listed the versions of three secrets, and returned the values of two.
    let cut_off = import(6, Failure::HangsUp).await;
    assert_eq!(cut_off.status.code(), Some(6), "{cut_off:?}");
    assert_eq!(here().await, 2);
    // Secrets that were already copied are not read again, so the import gets further.
    let forbidden = import(6, Failure::Forbids).await;
    assert_eq!(forbidden.status.code(), Some(4), "{forbidden:?}");
    for (name, expected) in [
        ("service/1", "alike"),
        ("service/2", "copied"),
        ("service/3", "unreadable"),
    ] {
        assert_eq!(outcome(&forbidden, name)["outcome"], expected, "{name}");
    }
    assert_eq!(here().await, 3);
    let whole = import(usize::MAX, Failure::IsDown).await;
    assert!(whole.status.success(), "{whole:?}");
    assert_eq!(here().await, MockService::SECRETS);
}

/// A mock of the Scaleway routes that an import uses, which misbehaves after a set number of responses. It
/// stops when dropped.
struct MockService {
    address: String,
    does: Arc<Mutex<(usize, Failure)>>,
    _serving: JoinSet<()>,
}

#[derive(Clone, Copy)]
enum Failure {
    IsDown,
    SaysNothing,
    HangsUp,
    Forbids,
}

impl MockService {
    const SECRETS: usize = 5;

    fn start(cluster: &TestCluster) -> Self {
        let does = Arc::new(Mutex::new((0_usize, Failure::IsDown)));
        let port = Port::bind();
        let address = format!("https://127.0.0.1:{}", port.number());
        let doing = does.clone();
        let serving = port.serve(cluster, move |request| {
            let now = {
                let mut does = doing.lock().expect("the lock is not poisoned");
                let is_over = does.0 == 0;
                does.0 = does.0.saturating_sub(1);
                is_over.then_some(does.1)
            };
            async move {
                match now {
                    None => Some(Self::respond(&request)),
                    Some(Failure::IsDown) => {
                        Some(json_response(503, &json!({"message": "under maintenance"})))
                    }
                    Some(Failure::SaysNothing) => future::pending().await,
                    Some(Failure::HangsUp) => None,
                    Some(Failure::Forbids) => Some(json_response(
                        403,
                        &json!({"message": "insufficient permissions"}),
                    )),
                }
            }
        });
        Self {
            address,
            does,
            _serving: serving,
        }
    }

    fn respond(request: &Request<Bytes>) -> Response<Full<Bytes>> {
        let path = request.uri().path();
        let rest = path.strip_prefix("/secret-manager/v1beta1/regions/fr-par/secrets");
        let parts: Vec<&str> = rest.expect("a path of the API").split('/').skip(1).collect();
        match parts[..] {
            [] => {
                let secret = |number| json!({"id": format!("id-{number}"), "name": format!("{number}"), "path": "/service"});
                json_response(
                    200,
                    &json!({"secrets": (0..Self::SECRETS).map(secret).collect::<Vec<_>>()}),
                )
            }
            [_, "versions"] => {
                let version =
                    json!({"revision": 1, "status": "enabled", "created_at": "2026-01-01T00:00:00.5Z"});
                json_response(200, &json!({"versions": [version]}))
            }
            [_, "versions", "1", "access"] => json_response(200, &json!({"data": "dmFsdWU="})),
            _ => json_response(404, &json!({"message": "resource is not found"})),
        }
    }
}

fn json_response(status: u16, body: &Value) -> Response<Full<Bytes>> {
    let response = Response::builder().status(status);
    response
        .body(Full::new(body.to_string().into()))
        .expect("a response")
}

/// Runs the import from a service whose certificate is from the CA of `trusted`.
async fn run(new: &TestCluster, address: &str, trusted: &TestCluster, key: &str, more: &[&str]) -> Output {
    let file = new.path().join("key");
    fs::write(&file, key).expect("the key is written");
    let mut command = new.command_as(Some(&new.identity("uri:mover")));
    command
        .args(["import", "scaleway", "--address", address, "--from-ca"])
        .arg(trusted.layout().ca_certificate())
        .arg("--key-file")
        .arg(file)
        .args(more)
        .env("NO_PROXY", "127.0.0.1");
    let output = tokio::process::Command::from(command).output().await;
    output.expect("it runs")
}
