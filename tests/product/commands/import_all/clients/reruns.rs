//! What a run requests from both servers, and when it may skip the values that an earlier run verified.

use super::server::{Api, VaultServer};
use crate::commands::import_all::command::{Import, Report};
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually,
    setec::send,
    stand_in::{MockProviderServer, ProviderRequest, Reply},
};
use futures::{FutureExt, future::BoxFuture};
use serde_json::{Value, json};
use std::sync::{
    Arc, Mutex,
    atomic::{AtomicBool, Ordering::SeqCst},
};

#[tokio::test]
async fn a_secret_takes_two_source_reads_at_first_and_one_later() {
    const SECRETS: usize = 150;
    let Some(servers) = Servers::start().await else {
        return;
    };
    for number in 0..SECRETS {
        put(&servers.vault.root, &format!("{}/{number}", number % 2), "HIDDEN").await;
    }
    let source_requests = || {
        let lists = servers
            .source
            .count(|path| path.contains("/kv/metadata/") && path.contains("list=true"));
        let metadata_reads = servers.source.count(|path| path.contains("/kv/metadata/")) - lists;
        (
            lists,
            metadata_reads,
            servers.source.count(|path| path.contains("/kv/data/")),
        )
    };
    let is_single = |path: &str| {
        let routes = ["/secrets/import", "/kv/data/", "/kv/metadata/"];
        routes.iter().any(|route| path.contains(route)) && !path.contains("list=true")
    };

    assert_eq!(counts(&servers.import(&[], 0).await), (SECRETS, 0));
    assert_eq!(source_requests(), (3, SECRETS, SECRETS));
    assert_eq!(servers.destination.count(is_single), 0);
    let batches = servers.destination.count(|path| path.ends_with("/import/batch"));
    assert!((1..SECRETS).contains(&batches), "{batches}");

    assert_eq!(counts(&servers.import(&[], 0).await), (0, SECRETS));
    assert_eq!(source_requests(), (3, SECRETS, 0));
    assert_eq!(servers.destination.count(is_single), 0);

    assert_eq!(counts(&servers.import(&["--compare-all"], 0).await), (SECRETS, 0));
    assert_eq!(source_requests(), (6, 2 * SECRETS, SECRETS));
    assert_eq!(
        servers.destination.count(|path| path.contains("/kv/data/")),
        SECRETS
    );
    let table = servers.importer().text(&[], 0).await;
    assert!(
        table.contains("0 compared now, 150 verified earlier and unchanged"),
        "{table}"
    );
}

#[tokio::test]
async fn no_change_on_either_server_is_skipped() {
    let Some(servers) = Servers::start().await else {
        return;
    };
    let (vault, conclave) = (&servers.vault.root, &Api::of_cluster(&servers.cluster));
    vault.write("sys/mounts/kv1", json!({"type": "kv"})).await;
    let changed_at_source = [
        "recreated",
        "written",
        "deleted",
        "undeleted",
        "destroyed",
        "described",
        "restored",
    ];
    let changed_in_conclave = ["local-write", "local-delete", "local-undelete", "local-removal"];
    for name in [&changed_at_source[..], &changed_in_conclave, &["untouched"]].concat() {
        put(vault, name, "HIDDEN-1").await;
    }
    for name in ["changed", "untouched"] {
        vault
            .write(&format!("kv1/{name}"), json!({"value": "HIDDEN-1"}))
            .await;
    }
    // In the snapshot, version 2 has another value than the one that is imported.
    let first_version = snapshot(vault).await;
    put(vault, "restored", "HIDDEN-lost").await;
    let lost_history = snapshot(vault).await;
    restore(vault, &first_version).await;
    put(vault, "restored", "HIDDEN-2").await;
    assert_eq!(counts(&servers.import(&[], 0).await), (14, 0));

    let first = json!({"versions": [1]});
    for name in ["undeleted", "local-undelete"] {
        vault.write(&format!("kv/delete/{name}"), first.clone()).await;
    }
    assert_eq!(counts(&servers.import(&[], 0).await), (4, 10));
    assert_eq!(conclave.status("kv/data/undeleted").await, 404);

    restore(vault, &lost_history).await;
    vault.write("kv/delete/local-undelete", first.clone()).await;
    vault.delete("kv/metadata/recreated").await;
    for name in ["recreated", "written"] {
        put(vault, name, "HIDDEN-2").await;
    }
    for path in [
        "kv/delete/deleted",
        "kv/undelete/undeleted",
        "kv/destroy/destroyed",
    ] {
        vault.write(path, first.clone()).await;
    }
    vault
        .write("kv/metadata/described", json!({"custom_metadata": {"team": "a"}}))
        .await;
    vault.write("kv1/changed", json!({"value": "HIDDEN-2"})).await;
    put(conclave, "local-write", "HIDDEN-2").await;
    conclave.write("kv/delete/local-delete", first.clone()).await;
    conclave.write("kv/undelete/local-undelete", first).await;
    conclave.delete("kv/metadata/local-removal").await;

    let report = servers.import(&[], 5).await;
    for name in [&changed_in_conclave[..], &["recreated", "restored"]].concat() {
        assert_eq!(report.status(&format!("kv/{name}")), "conflict", "{name}");
    }
    assert_eq!(report.status("kv/destroyed (version 1)"), "deleted_at_source");
    assert_eq!(
        report.entry("objects", "kv/undeleted")["detail"],
        "restored, as at the source: version 1"
    );
    // `untouched`, `described` and `undeleted` have the readable versions that the first run compared.
    assert_eq!(counts(&report), (5, 3));
    assert_eq!(
        conclave.read("kv/data/written").await["data"]["value"],
        "HIDDEN-2"
    );
    assert_eq!(conclave.read("kv1/changed").await["value"], "HIDDEN-2");
    assert_eq!(
        conclave.read("kv/metadata/described").await["custom_metadata"]["team"],
        "a"
    );
    for (name, status) in [("deleted", 404), ("destroyed", 404), ("undeleted", 200)] {
        assert_eq!(
            conclave.status(&format!("kv/data/{name}")).await,
            status,
            "{name}"
        );
    }
    // A conflict is never recorded as verified.
    assert_eq!(servers.import(&[], 5).await.status("kv/recreated"), "conflict");
}

#[tokio::test]
async fn only_a_finished_comparison_of_the_same_mounts_is_trusted() {
    let Some(servers) = Servers::start().await else {
        return;
    };
    let (vault, conclave) = (&servers.vault.root, &Api::of_cluster(&servers.cluster));
    for name in ["a", "b"] {
        put(vault, name, "HIDDEN-1").await;
    }
    servers.destination.intercept(|request| {
        let is_read_back = request.path.ends_with("/read-secrets");
        async move { is_read_back.then(|| Reply::with(503, json!({"errors": ["sealed"]}))) }.boxed()
    });
    servers.import(&["--timeout", "1s"], 6).await;
    assert_eq!(conclave.status("kv/data/a").await, 200);

    // A node without the batch routes.
    servers.destination.intercept(|request| {
        let is_batch = request.path.ends_with("/read-secrets") || request.path.ends_with("/import/batch");
        async move { is_batch.then(|| Reply::with(404, "")) }.boxed()
    });
    put(vault, "c", "HIDDEN-1").await;
    assert_eq!(counts(&servers.import(&[], 0).await), (3, 0));
    assert_eq!(counts(&servers.import(&[], 0).await), (0, 3));

    // In a new mount, Conclave stores `HIDDEN-2` instead of the `HIDDEN-1` that is sent, in base64.
    conclave.delete("sys/mounts/kv").await;
    servers.destination.intercept(|request| {
        request.body = request.body.replace("SElEREVOLTE=", "SElEREVOLTI=");
        async { None }.boxed()
    });
    for _ in 0..2 {
        let report = servers.import(&["--overwrite", "sys/mounts/kv"], 5).await;
        assert_eq!((report.status("kv/a"), counts(&report)), ("differs", (0, 0)));
    }
}

#[tokio::test]
async fn a_source_that_changes_during_or_between_runs_is_not_trusted() {
    let Some(servers) = Servers::start().await else {
        return;
    };
    let (vault, conclave) = (&servers.vault.root, &Api::of_cluster(&servers.cluster));
    for name in ["recreated", "written"] {
        put(vault, name, "HIDDEN-1").await;
    }
    // Both change between the read of their metadata and that of their value.
    let (writer, is_first_run) = (vault.clone(), Arc::new(AtomicBool::new(true)));
    let is_changing = is_first_run.clone();
    servers.source.intercept(move |request| {
        let name = request
            .path
            .strip_prefix("/v1/kv/data/")
            .filter(|_| is_changing.load(SeqCst));
        let (writer, name) = (writer.clone(), name.map(|name| name.replace("?version=1", "")));
        async move {
            let name = name?;
            if name == "recreated" {
                writer.delete("kv/metadata/recreated").await;
            }
            put(&writer, &name, "HIDDEN-2").await;
            None
        }
        .boxed()
    });
    let report = servers.import(&[], 5).await;
    let detail = report.entry("objects", "kv/recreated")["detail"].to_string();
    assert!(
        detail.contains("changed at the source during the import"),
        "{detail}"
    );
    assert_eq!(conclave.status("kv/data/recreated").await, 404);
    is_first_run.store(false, SeqCst);
    assert_eq!(counts(&servers.import(&[], 0).await), (2, 0));
    assert_eq!(
        conclave.read("kv/data/written").await["data"]["value"],
        "HIDDEN-2"
    );

    // Another mount at the same address and path.
    vault.delete("sys/mounts/kv").await;
    enable_kv(vault).await;
    put(vault, "recreated", "HIDDEN-3").await;
    let report = servers.import(&[], 5).await;
    assert_eq!(
        (report.status("kv/recreated"), counts(&report)),
        ("conflict", (0, 0))
    );
}

#[tokio::test]
async fn large_values_and_long_histories_are_compared() {
    let Some(servers) = Servers::start().await else {
        return;
    };
    let vault = &servers.vault.root;
    put(vault, "large", &"x".repeat(200_000)).await;
    vault.write("kv/metadata/long", json!({"max_versions": 40})).await;
    for number in 0..20 {
        put(vault, "long", &format!("HIDDEN-{number}")).await;
    }
    let report = servers.import(&[], 0).await;
    assert_eq!(
        (counts(&report), &report.json["values"]["versions"]),
        ((2, 0), &json!(21))
    );
    assert_eq!(servers.source.count(|path| path.contains("/kv/data/")), 21);
    assert_eq!(servers.destination.count(|path| path.contains("/kv/data/")), 1);
    assert_eq!(counts(&servers.import(&[], 0).await), (0, 2));
}

#[tokio::test]
async fn versions_that_a_lowered_limit_dropped_are_destroyed_on_request() {
    let Some(servers) = Servers::start().await else {
        return;
    };
    let (vault, conclave) = (&servers.vault.root, Api::of_cluster(&servers.cluster));
    put(vault, "short", "HIDDEN-1").await;
    put(vault, "short", "HIDDEN-2").await;
    servers.import(&[], 0).await;
    vault.write("kv/metadata/short", json!({"max_versions": 2})).await;
    put(vault, "short", "HIDDEN-3").await;
    let dropped = "kv/short (version 1)";

    let options = ["--prune", "--destroy-versions", "--dry-run"];
    assert_eq!(servers.import(&options, 0).await.status(dropped), "pruned");
    assert_eq!(
        servers.import(&["--prune"], 5).await.status(dropped),
        "deleted_at_source"
    );
    assert_eq!(conclave.status("kv/data/short?version=1").await, 200);

    let report = servers.import(&options[..2], 0).await;
    assert_eq!((report.status(dropped), counts(&report)), ("pruned", (1, 0)));
    assert_eq!(conclave.status("kv/data/short?version=1").await, 404);
    assert_eq!(conclave.status("kv/data/short?version=2").await, 200);
}

#[tokio::test]
async fn imported_secrets_without_a_value_do_not_keep_a_removed_mount() {
    let Some(servers) = Servers::start().await else {
        return;
    };
    let (vault, conclave) = (&servers.vault.root, Api::of_cluster(&servers.cluster));
    let metadata = json!({"custom_metadata": {"team": "a"}});
    vault.write("kv/metadata/empty", metadata.clone()).await;
    put(vault, "deleted", "HIDDEN").await;
    vault.delete("kv/data/deleted").await;
    servers.import(&[], 0).await;
    vault.delete("sys/mounts/kv").await;

    conclave.write("kv/metadata/own", metadata).await;
    assert_eq!(
        servers.import(&["--prune"], 0).await.status("sys/mounts/kv"),
        "deleted_at_source"
    );
    conclave.delete("kv/metadata/own").await;
    assert_eq!(
        servers.import(&["--prune"], 0).await.status("sys/mounts/kv"),
        "pruned"
    );
}

#[tokio::test]
async fn overwritten_secrets_follow_the_source_until_they_are_changed_in_conclave() {
    let Some(servers) = Servers::start().await else {
        return;
    };
    let (vault, conclave) = (&servers.vault.root, &Api::of_cluster(&servers.cluster));
    let names = ["destroyed", "deleted", "removed", "configured", "restored"];
    for name in names {
        put(vault, name, "HIDDEN-erased").await;
    }
    servers.import(&[], 0).await;
    for name in names {
        vault.delete(&format!("kv/metadata/{name}")).await;
        put(vault, name, "HIDDEN-1").await;
    }
    servers.import(&["--overwrite", "kv/*", "--dry-run"], 0).await;
    assert_eq!(conclave.status("kv/data/removed?version=1").await, 200);
    let report = servers.import(&["--overwrite", "kv/*"], 0).await;
    assert_eq!(report.json["values"]["overwritten"], 5);
    assert_eq!(conclave.status("kv/data/removed?version=1").await, 404);
    assert_eq!(
        conclave.read("kv/data/removed").await["data"]["value"],
        "HIDDEN-1"
    );
    servers.import(&[], 0).await.assert_nothing_copied();

    // The source's version 1 is Conclave's version 2.
    let (first, second) = (json!({"versions": [1]}), json!({"versions": [2]}));
    put(vault, "destroyed", "HIDDEN-2").await;
    vault.write("kv/destroy/destroyed", first.clone()).await;
    vault.delete("kv/data/deleted").await;
    vault.delete("kv/metadata/removed").await;
    vault
        .write("kv/metadata/configured", json!({"cas_required": true}))
        .await;
    conclave.write("kv/undelete/restored", first).await;
    servers.import(&["--prune"], 5).await.assert_statuses(&[
        ("kv/destroyed (version 1)", "deleted_at_source"),
        ("kv/removed", "pruned"),
        ("kv/restored", "conflict"),
    ]);
    for (name, status) in [
        ("destroyed", 200),
        ("destroyed?version=2", 404),
        ("deleted", 404),
        ("removed", 404),
        ("restored?version=1", 200),
    ] {
        assert_eq!(
            conclave.status(&format!("kv/data/{name}")).await,
            status,
            "{name}"
        );
    }
    assert_eq!(
        conclave.read("kv/metadata/configured").await["cas_required"],
        true
    );

    conclave.write("kv/undelete/removed", second).await;
    let options = ["--prune", "--destroy-versions", "--keep", "kv/restored"];
    servers.import(&options, 5).await.assert_statuses(&[
        ("kv/destroyed (version 1)", "rejected"),
        ("kv/removed", "deleted_at_source"),
    ]);
    assert_eq!(conclave.status("kv/data/removed").await, 200);
}

#[tokio::test]
async fn an_overwrite_takes_the_expiry_of_the_source() {
    let Some(servers) = Servers::start().await else {
        return;
    };
    let (vault, conclave) = (&servers.vault.root, &Api::of_cluster(&servers.cluster));
    let ttl = |ttl: &str| json!({"delete_version_after": ttl});
    vault.write("kv/metadata/permanent", ttl("1h")).await;
    let names = ["permanent", "temporary"];
    for name in names {
        put(vault, name, "HIDDEN-1").await;
    }
    servers.import(&[], 0).await;
    for name in names {
        vault.delete(&format!("kv/metadata/{name}")).await;
    }
    vault.write("kv/metadata/temporary", ttl("1h")).await;
    for name in names {
        put(vault, name, "HIDDEN-2").await;
    }
    // The version keeps the expiry that it has.
    vault.write("kv/metadata/temporary", ttl("9h")).await;

    let report = servers.import(&[], 5).await;
    let detail = report.entry("objects", "kv/temporary")["detail"].to_string();
    assert!(detail.contains("values in Conclave were imported"), "{detail}");
    servers.import(&["--overwrite", "kv/*"], 0).await;
    let permanent = conclave.read("kv/data/permanent").await;
    assert_eq!(permanent["metadata"]["deletion_time"], "");
    let mut expiries_s = Vec::new();
    for server in [vault, conclave] {
        let secret = server.read("kv/data/temporary").await;
        let time = secret["metadata"]["deletion_time"].as_str().expect("a string");
        expiries_s.push(time.parse::<jiff::Timestamp>().expect("a time").as_second());
        let metadata = server.read("kv/metadata/temporary").await;
        assert_eq!(metadata["delete_version_after"], "9h0m0s");
    }
    assert!(expiries_s[0].abs_diff(expiries_s[1]) <= 10, "{expiries_s:?}");
    servers.import(&[], 0).await.assert_nothing_copied();
}

#[tokio::test]
async fn an_overwrite_destroys_no_version_at_the_version_limit() {
    let Some(servers) = Servers::start().await else {
        return;
    };
    let (vault, conclave) = (&servers.vault.root, &Api::of_cluster(&servers.cluster));
    servers.import(&[], 0).await;
    for number in 1..=10 {
        put(conclave, "own", &format!("HIDDEN-{number}")).await;
    }
    vault.write("kv/metadata/own", json!({"max_versions": 1})).await;
    put(vault, "own", "HIDDEN-first").await;
    servers.import(&["--overwrite", "kv/own"], 0).await;
    put(vault, "own", "HIDDEN-second").await;
    servers.import(&[], 0).await;

    assert_eq!(
        conclave.read("kv/data/own").await["data"]["value"],
        "HIDDEN-second"
    );
    assert_eq!(conclave.read("kv/metadata/own").await["max_versions"], 1);
    conclave.write("kv/undelete/own", json!({"versions": [1]})).await;
    assert_eq!(
        conclave.read("kv/data/own?version=1").await["data"]["value"],
        "HIDDEN-1"
    );
}

#[tokio::test]
async fn a_version_that_was_left_undeleted_is_never_copied_as_readable() {
    let Some(servers) = Servers::start().await else {
        return;
    };
    let (vault, conclave) = (&servers.vault.root, &Api::of_cluster(&servers.cluster));
    leave_undeleted(&servers).await;

    let one_mount = servers
        .importer()
        .command_without_all(&["--mount", "kv", "--json"]);
    let one_mount = tokio::process::Command::from(one_mount).output().await;
    let output = one_mount.expect("it runs");
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(
        !output.status.success() && stdout.contains("--undelete DIR"),
        "{output:?}"
    );
    for options in [&[][..], &["--overwrite", "kv/a"]] {
        assert_eq!(servers.import(options, 5).await.status("kv/a"), "rejected");
    }
    assert_eq!(conclave.status("kv/data/a").await, 404);

    let directory = servers.cluster.path().join("new").display().to_string();
    servers.import(&["--undelete", &directory], 0).await;
    for server in [vault, conclave] {
        assert_eq!(server.status("kv/data/a").await, 404);
    }
    servers.import(&[], 0).await;
}

#[tokio::test]
async fn an_overwrite_does_not_copy_a_version_that_was_left_undeleted_after_a_local_write() {
    let Some(servers) = Servers::start().await else {
        return;
    };
    let (vault, conclave) = (&servers.vault.root, &Api::of_cluster(&servers.cluster));
    leave_undeleted(&servers).await;
    put(conclave, "a", "HIDDEN-local").await;
    assert_eq!(
        servers.import(&["--overwrite", "kv/a"], 5).await.status("kv/a"),
        "rejected"
    );
    assert_eq!(conclave.read("kv/data/a").await["data"]["value"], "HIDDEN-local");

    let directory = servers.cluster.path().join("new").display().to_string();
    servers
        .import(&["--overwrite", "kv/a", "--undelete", &directory], 0)
        .await;
    for server in [vault, conclave] {
        assert_eq!(server.status("kv/data/a").await, 404);
    }
}

#[tokio::test]
async fn undelete_reports_the_values_that_it_cannot_add() {
    let Some(servers) = Servers::start().await else {
        return;
    };
    let vault = &servers.vault.root;
    put(vault, "a", "HIDDEN-1").await;
    vault.delete("kv/data/a").await;
    put(vault, "a", "HIDDEN-2").await;
    servers.import(&[], 0).await;
    let directory = servers.cluster.path().join("journal").display().to_string();
    let report = servers.import(&["--undelete", &directory], 0).await;
    assert_eq!(report.status("kv/a (version 1)"), "not_copied");
}

#[tokio::test]
async fn a_new_ldap_mount_with_tls_has_a_note_on_its_client_certificate() {
    let Some(servers) = Servers::start().await else {
        return;
    };
    let vault = &servers.vault.root;
    for scheme in ["ldap", "ldaps"] {
        vault
            .write(&format!("sys/auth/{scheme}"), json!({"type": "ldap"}))
            .await;
        let config = json!({"url": format!("{scheme}://directory.invalid"), "userdn": "dc=example"});
        vault.write(&format!("auth/{scheme}/config"), config).await;
    }
    for count in [1, 0] {
        let notes = servers.import(&[], 0).await.json["notes"].to_string();
        assert_eq!(notes.matches("client_tls_cert").count(), count, "{notes}");
    }
}

#[tokio::test]
async fn an_overwrite_that_would_expire_early_writes_nothing() {
    let Some(servers) = Servers::start().await else {
        return;
    };
    let (vault, conclave) = (&servers.vault.root, &Api::of_cluster(&servers.cluster));
    put(vault, "a", "HIDDEN-1").await;
    vault
        .write("kv/config", json!({"delete_version_after": "1h"}))
        .await;
    servers.import(&[], 0).await;
    put(conclave, "a", "HIDDEN-local").await;
    let report = servers.import(&["--overwrite", "kv/a"], 5).await;
    assert_eq!(report.status("kv/a"), "rejected");
    assert_eq!(conclave.read("kv/metadata/a").await["current_version"], 2);
}

/// A Vault with the KV v2 mount `kv`, and an empty cluster. The import reaches each through a proxy.
struct Servers {
    cluster: TestCluster,
    vault: VaultServer,
    source: Proxy,
    destination: Proxy,
}

/// Records the paths that it forwards.
struct Proxy {
    server: MockProviderServer,
    paths: Arc<Mutex<Vec<String>>>,
    interceptor: Arc<Mutex<Box<Interceptor>>>,
}

/// It may change a request, or respond instead of the server.
type Interceptor = dyn Fn(&mut ProviderRequest) -> BoxFuture<'static, Option<Reply>> + Send;

impl Servers {
    async fn start() -> Option<Self> {
        let cluster = TestCluster::builder().nodes(1).start().await;
        let vault = VaultServer::start(&cluster).await?;
        enable_kv(&vault.root).await;
        Some(Self {
            source: Proxy::start(vault.root.url.clone(), cluster.http(None)).await,
            destination: Proxy::start(cluster.api(0), cluster.http(Some(&cluster.administrator()))).await,
            cluster,
            vault,
        })
    }

    fn importer(&self) -> Import<'_> {
        Import::new(&self.cluster, &self.source.server.url, &self.vault.root.token)
            .trusting_pem(&self.source.server.authority)
    }

    /// Afterwards the proxies have the requests of this run.
    async fn import(&self, options: &[&str], exit_code: i32) -> Report {
        for proxy in [&self.source, &self.destination] {
            proxy.paths.lock().expect("not poisoned").clear();
        }
        let (importer, proxy) = (self.importer(), &self.destination.server);
        let connection = [
            "--addresses",
            &proxy.url,
            "--ca",
            &importer.file(&proxy.authority),
        ];
        importer.report(&[&connection, options].concat(), exit_code).await
    }
}

impl Proxy {
    async fn start(url: String, http: reqwest::Client) -> Self {
        let paths = Arc::new(Mutex::new(Vec::new()));
        let interceptor: Arc<Mutex<Box<Interceptor>>> =
            Arc::new(Mutex::new(Box::new(|_| async { None }.boxed())));
        let shared = (paths.clone(), interceptor.clone());
        let server = MockProviderServer::start_with_tls(move |mut request: ProviderRequest| {
            shared.0.lock().expect("not poisoned").push(request.path.clone());
            let interception = shared.1.lock().expect("not poisoned")(&mut request);
            let method = request.method.parse().expect("a method");
            let mut forwarded = http
                .request(method, format!("{url}{}", request.path))
                .body(request.body);
            for name in ["x-vault-token", "content-type"] {
                if let Some(value) = request.headers.get(name) {
                    forwarded = forwarded.header(name, value);
                }
            }
            async move {
                if let Some(reply) = interception.await {
                    return reply;
                }
                let response = send(forwarded).await;
                Reply::with(response.status, response.text())
            }
        });
        Self {
            server: server.await,
            paths,
            interceptor,
        }
    }

    fn intercept(
        &self,
        interceptor: impl Fn(&mut ProviderRequest) -> BoxFuture<'static, Option<Reply>> + Send + 'static,
    ) {
        *self.interceptor.lock().expect("not poisoned") = Box::new(interceptor);
    }

    fn count(&self, is_counted: impl Fn(&str) -> bool) -> usize {
        let paths = self.paths.lock().expect("not poisoned");
        paths.iter().filter(|path| is_counted(path)).count()
    }
}

/// The equal secrets that were compared now, and those that were verified earlier.
fn counts(report: &Report) -> (usize, usize) {
    let count = |name| report.json["values"][name].as_u64().expect("a count") as usize;
    assert_eq!(
        count("secrets"),
        count("compared_now") + count("verified_earlier")
    );
    (count("compared_now"), count("verified_earlier"))
}

/// Lets an import fail while the only version of `kv/a` is undeleted.
async fn leave_undeleted(servers: &Servers) {
    let vault = &servers.vault.root;
    put(vault, "a", "HIDDEN-1").await;
    vault.delete("kv/data/a").await;
    let is_undeleted = AtomicBool::new(false);
    servers.source.intercept(move |request| {
        is_undeleted.fetch_or(request.path.ends_with("/kv/undelete/a"), SeqCst);
        let is_denied = is_undeleted.load(SeqCst) && request.path.ends_with("/kv/delete/a");
        async move { is_denied.then(|| Reply::with(403, json!({"errors": ["denied"]}))) }.boxed()
    });
    let directory = servers.cluster.path().join("lost").display().to_string();
    servers.importer().text(&["--undelete", &directory], 6).await;
    servers.source.intercept(|_| async { None }.boxed());
    assert_eq!(vault.status("kv/data/a").await, 200);
}

async fn enable_kv(vault: &Api) {
    vault
        .write(
            "sys/mounts/kv",
            json!({"type": "kv", "options": {"version": "2"}}),
        )
        .await;
    eventually("the mount is ready", TIMEOUT, async || {
        match vault.status("kv/config").await {
            200 => Ok(()),
            status => Err(status.to_string()),
        }
    })
    .await;
}

async fn put(server: &Api, name: &str, value: &str) {
    server
        .write(&format!("kv/data/{name}"), json!({"data": {"value": value}}))
        .await;
}

/// The storage entries of the mount `kv`, with their API paths.
async fn snapshot(vault: &Api) -> Vec<(String, Value)> {
    let uuid = vault.read("sys/mounts").await["kv/"]["uuid"].take();
    let mut paths = vec![format!("sys/raw/logical/{}/", uuid.as_str().expect("a UUID"))];
    let mut entries = Vec::new();
    while let Some(path) = paths.pop() {
        if path.ends_with('/') {
            let keys = vault.read(&format!("{path}?list=true")).await["keys"].take();
            let keys = keys.as_array().expect("keys").iter();
            paths.extend(keys.map(|key| format!("{path}{}", key.as_str().expect("a key"))));
        } else {
            let value = vault
                .read(&format!("{path}?encoding=base64&compressed=false"))
                .await["value"]
                .take();
            entries.push((path, value));
        }
    }
    entries
}

async fn restore(vault: &Api, snapshot: &[(String, Value)]) {
    for (path, value) in snapshot {
        vault
            .write(
                path,
                json!({"value": value, "encoding": "base64", "compression_type": ""}),
            )
            .await;
    }
}
