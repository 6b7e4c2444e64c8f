//! A node serves a secrets engine that only this file defines.

use super::{ConfigSource, Node};
use conclave_api::ApiResponse;
use conclave_catalog::registry::Record;
use conclave_client::KeyedClient;
use conclave_cluster::{apply::NEWEST_STATE_MACHINE_VERSION, model::Action};
use conclave_dev::{ClusterDirectory, Layout, LayoutOptions, PortChoice, Ports, Seal, wait_until_ready};
use conclave_jobs::JobSchedule;
use conclave_service::{
    mounts::{Engine, EngineType, Mount, Namespace},
    operations::{Caller, OperationError, Operations},
};
use conclave_types::{grants::Grants, name::NamespacePath};
use conclave_vault::{
    backend::{Backend, Backends},
    body::Body,
    call::{Call, PublicCall},
    envelope,
    errors::VaultError,
    fields::{Fields, Kind, field},
    logins::{names::record_name, records},
    mount_jobs::{MountJob, MountRun},
    paths::PathParameter,
    routes::RouteSpec,
};
use conclave_vault_policy::Operation;
use futures::future::BoxFuture;
use serde_json::{Value, json};
use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};
use tempfile::TempDir;
use tokio::{
    runtime::Handle,
    time::{sleep, timeout},
};
use zeroize::Zeroizing;

/// Long enough that only a hang reaches it.
const TIMEOUT: Duration = Duration::from_secs(60);

static NOTES_TYPE: EngineType = EngineType {
    name: "notes",
    is_login: false,
    has_keys: false,
    min_rules_version: NEWEST_STATE_MACHINE_VERSION,
    clean_up: Some(clean_up),
};
static NOTES: Backend = Backend {
    jobs: &[MountJob {
        name: "notes-sweep",
        schedule: JobSchedule {
            interval: Duration::from_millis(50),
            takeover_delay: Duration::from_secs(1),
        },
        run: delete_draft,
    }],
    ..Backend::new(Engine::Registered(&NOTES_TYPE), "notes", routes)
};

/// A type that needs a state machine version which is never in effect.
static PREMATURE_TYPE: EngineType = EngineType {
    name: "premature",
    is_login: false,
    has_keys: false,
    min_rules_version: NEWEST_STATE_MACHINE_VERSION + 1,
    clean_up: None,
};
static PREMATURE: Backend = Backend::new(Engine::Registered(&PREMATURE_TYPE), "premature", Vec::new);

/// Never registered: it stands for a type that only a later release has.
static UNKNOWN_TYPE: EngineType = EngineType {
    name: "unknown",
    is_login: false,
    has_keys: false,
    min_rules_version: 0,
    clean_up: None,
};

static BACKENDS: Backends = Backends(&[&conclave_vault_sys::BACKEND, &NOTES, &PREMATURE]);

/// The accessors that [`clean_up`] was called with.
static CLEANED_UP: Mutex<Vec<String>> = Mutex::new(Vec::new());

struct Note(String);

impl Record for Note {
    const KIND: &'static str = "test note";
    const ARE_MANY: bool = true;

    fn write(&self) -> Zeroizing<Vec<u8>> {
        Zeroizing::new(self.0.as_bytes().to_vec())
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        String::from_utf8(bytes.to_vec()).ok().map(Self)
    }
}

/// How often this node has served a mount's banner.
#[derive(Default)]
struct Visits(AtomicU32);

fn routes() -> Vec<(&'static str, RouteSpec)> {
    let note = RouteSpec::new("A note.")
        .read(Action::Info, read)
        .write(Action::Put, write)
        .fields(&[field("text", Kind::Text, "The text of the note.")]);
    let banner = RouteSpec::new("A count of visits, as plain text.")
        .read(Action::Info, read_banner)
        .write(Action::Put, reset_banner)
        .public_for(&[Operation::Read]);
    vec![("/notes/note/{name}", note), ("/notes/banner", banner)]
}

async fn read_banner(call: PublicCall) -> ApiResponse {
    let visits = call.mount_state::<Visits>().0.fetch_add(1, Ordering::Relaxed) + 1;
    envelope::raw("text/plain", format!("visit {visits}").into_bytes())
}

async fn reset_banner(call: Call) -> ApiResponse {
    call.mount_state::<Visits>().0.store(0, Ordering::Relaxed);
    envelope::raw("text/plain", b"reset".to_vec())
}

/// The periodic job. It deletes the note named `draft`.
fn delete_draft(run: &MountRun) -> BoxFuture<'_, Result<(), VaultError>> {
    Box::pin(async move {
        let (operations, deadline) = (&run.app.operations, run.app.deadline());
        let (home, name) = (run.address.namespace_path(), record_name(&run.address, "draft"));
        let lookup = operations.registry().lookup::<Note>(home, &name, deadline).await;
        if lookup.map_err(OperationError::from)?.record.is_some() && run.is_due(0) && !run.is_due(u64::MAX) {
            operations
                .change_record::<Note>(&run.caller, home, &name, &|_| Ok(None), deadline)
                .await?;
        }
        Ok(())
    })
}

async fn read(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    let note = records::audited_read::<Note>(&call, name.as_str()).await?;
    Ok(envelope::ok(&call.caller, &json!({ "text": note.0 })))
}

async fn write(call: Call, name: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    let text = Fields::read(&body)?.string("text")?.unwrap_or_default();
    records::change::<Note>(&call, name.as_str(), |_| Ok(Note(text.to_string()))).await?;
    Ok(envelope::no_content(&call.caller, &[]))
}

fn clean_up<'a>(
    _: &'a Operations,
    _: &'a Caller,
    _: &'a NamespacePath,
    mount: &'a Mount,
) -> BoxFuture<'a, Result<(), OperationError>> {
    Box::pin(async move {
        CLEANED_UP.lock().unwrap().push(mount.accessor.clone());
        Ok(())
    })
}

/// A node in this process. A test can start only one, because the metrics recorder is global.
pub(super) struct TestNode {
    pub(super) node: Node,
    layout: Layout,
    _ports: Ports,
    _directory: TempDir,
}

impl TestNode {
    pub(super) async fn start() -> Self {
        Self::with_backends(BACKENDS).await
    }

    pub(super) async fn with_backends(backends: Backends) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let folder = ClusterDirectory::open(directory.path()).unwrap();
        let ports = Ports::choose(PortChoice::Free, 1).unwrap();
        let options = LayoutOptions {
            nodes: 1,
            settings: Vec::new(),
            dev: true,
            seal: Seal::Keyfile,
        };
        let layout = Layout::make(&folder, &ports, &options).unwrap();
        let source = ConfigSource {
            path: layout.nodes()[0].config.clone(),
            overrides: Vec::new(),
        };
        let (config, _) = conclave_config_check::check(&source.path, &source.overrides);
        let runtime = Handle::current();
        let node = Box::pin(Node::start(&runtime, source, config.unwrap(), backends))
            .await
            .unwrap();
        wait_until_ready(&layout, TIMEOUT).await.unwrap();
        Self {
            node,
            layout,
            _ports: ports,
            _directory: directory,
        }
    }

    /// A client without a token. It retries a 503 until `timeout` has passed.
    fn anonymous_client(&self, timeout: Duration) -> KeyedClient {
        let (address, authority) = (self.layout.nodes()[0].api(), self.layout.ca_certificate());
        KeyedClient::of_server(&address, Some(authority.as_path()), false, timeout).unwrap()
    }

    /// Such a client with the root token.
    pub(super) fn client(&self, timeout: Duration) -> KeyedClient {
        self.anonymous_client(timeout)
            .presenting("x-vault-token", &self.layout.root_token().unwrap())
            .unwrap()
    }

    /// The response's status and body.
    pub(super) async fn get(&self, path: &str) -> (u16, Value) {
        let response = self.client(TIMEOUT).get(&format!("/v1/{path}")).await.unwrap();
        (response.status.as_u16(), response.read().unwrap())
    }

    pub(super) async fn post(&self, path: &str, body: Value) -> bool {
        let response = self.client(TIMEOUT).post(&format!("/v1/{path}"), &body).await;
        response.is_ok_and(|response| response.status.is_success())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_registered_engine_is_mounted_routed_tuned_and_cleaned_up() {
    let test = TestNode::start().await;
    let app = test.node.components.app.clone();
    let (root, mounts) = (Namespace::root(), &app.mounts);
    let operator = Caller {
        grants: Arc::new(Grants::all()),
        ..Caller::node_itself(&app.cluster_name, &app.node_name)
    };

    assert!(
        test.post("sys/mounts/team/notes", json!({ "type": "notes" }))
            .await
    );
    assert!(test.post("team/notes/note/a", json!({ "text": "hello" })).await);
    assert!(
        test.post("sys/mounts/team/notes/tune", json!({ "description": "tuned" }))
            .await
    );
    assert!(!test.post("sys/auth/notes", json!({ "type": "notes" })).await);
    let (_, openapi) = test.get("sys/internal/specs/openapi").await;
    assert!(openapi["paths"]["/team/notes/note/{name}"].is_object());

    let (impatient, premature) = (
        test.client(Duration::from_secs(1)),
        json!({ "type": "premature" }),
    );
    let response = impatient.post("/v1/sys/mounts/premature", &premature).await;
    assert!(!response.is_ok_and(|response| response.status.is_success()));

    // A type that this node does not have fails its own mount only.
    let unknown = Mount::new(Engine::Registered(&UNKNOWN_TYPE));
    mounts
        .enable(&operator, &root, "unknown/", &unknown, app.deadline())
        .await
        .unwrap();
    let (status, error) = test.get("unknown/note/a").await;
    assert_eq!(status, 400);
    assert!(error.to_string().contains("upgrade the node"), "{error}");
    assert_eq!(test.get("team/notes/note/a").await.1["data"]["text"], "hello");

    let (_, listed) = test.get("sys/mounts").await;
    assert_eq!(listed["data"]["unknown/"]["type"], "unknown");
    assert!(listed["data"]["premature/"].is_null());
    let notes = &listed["data"]["team/notes/"];
    assert_eq!(notes["type"], "notes");
    assert_eq!(notes["description"], "tuned");

    let accessor = notes["accessor"].as_str().unwrap();
    let (registry, record) = (app.operations.registry(), format!("{accessor}/a"));
    mounts
        .disable(&operator, &root, "team/notes/", app.deadline())
        .await
        .unwrap();
    assert_eq!(test.get("team/notes/note/a").await.0, 404);
    let before = registry.lookup::<Note>(&root.home, &record, app.deadline()).await;
    assert!(before.unwrap().record.is_some());
    mounts.destroy_due(&operator, Duration::ZERO).await.unwrap();
    assert_eq!(*CLEANED_UP.lock().unwrap(), [accessor]);
    let after = registry.lookup::<Note>(&root.home, &record, app.deadline()).await;
    assert!(after.unwrap().record.is_none());

    test.node.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_engine_has_jobs_state_raw_responses_and_public_methods() {
    let test = TestNode::start().await;
    let app = test.node.components.app.clone();
    assert!(test.post("sys/namespaces/team", json!({})).await);
    for path in ["sys/mounts/notes", "team/sys/mounts/notes"] {
        assert!(test.post(path, json!({ "type": "notes" })).await);
    }

    for mount in ["notes", "team/notes"] {
        let path = format!("{mount}/note/draft");
        assert!(test.post(&path, json!({ "text": "soon gone" })).await);
        wait_until(async || test.get(&path).await.0 == 404).await;
    }

    let anonymous = test.anonymous_client(TIMEOUT);
    for (mount, expected) in [
        ("notes", "visit 1"),
        ("notes", "visit 2"),
        ("team/notes", "visit 1"),
    ] {
        let response = anonymous.get(&format!("/v1/{mount}/banner")).await.unwrap();
        assert_eq!(response.body(), expected.as_bytes());
    }
    let denied = anonymous.post("/v1/notes/banner", &json!({})).await.unwrap();
    assert_eq!(denied.status.as_u16(), 403);
    assert!(test.post("notes/banner", json!({})).await);
    let wrapping = test.client(TIMEOUT).presenting("x-vault-wrap-ttl", "60").unwrap();
    let unwrappable = wrapping.post("/v1/notes/banner", &json!({})).await.unwrap();
    assert_eq!(unwrappable.status.as_u16(), 400);

    let mut states = Vec::new();
    for path in ["notes/", "team/notes/"] {
        let resolution = app.mounts.find("", path, app.deadline()).await.unwrap().unwrap();
        states.push(Arc::downgrade(
            &app.mount_states.get::<Visits>(&resolution.mounted.unwrap()),
        ));
    }
    test.client(TIMEOUT).delete("/v1/sys/mounts/notes").await.unwrap();
    wait_until(async || states[0].strong_count() == 0).await;
    assert_eq!(states[1].strong_count(), 1);
    app.sealer.seal_node().await;
    wait_until(async || states[1].strong_count() == 0).await;

    test.node.stop().await.unwrap();
}

pub(super) async fn wait_until(condition: impl AsyncFn() -> bool) {
    let polling = async {
        while !condition().await {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(TIMEOUT, polling)
        .await
        .expect("the condition holds in time");
}
