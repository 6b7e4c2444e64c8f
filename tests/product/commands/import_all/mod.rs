//! `conclave import vault --all`. The tests here use another Conclave cluster as the source, because it has namespaces.
//! Those in `clients` use a real Vault.

mod audit_devices;
mod batches;
mod clients;
mod command;
mod default_mount;
mod earlier_names;
mod memberships;
mod offboardings;
mod terraform_state;

use command::{Import, Report};
use conclave_testkit::{
    TestCluster,
    setec::{TestResponse, send},
    terminal::Terminal,
    vault::Vault,
};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

const NAMESPACE: &str = "team/inner";

/// The path of the destination's records of imports from `source`.
async fn ledger_path(source: &Vault) -> String {
    let cluster_id = source.get("sys/seal-status").await.json()["cluster_id"].take();
    let digest = Sha256::digest(cluster_id.as_str().expect("an ID"));
    let source_id = u64::from_be_bytes(std::array::from_fn(|position| digest[position]));
    format!("sys/import/records/{source_id:016x}")
}

#[tokio::test]
async fn nested_namespaces_move_with_their_mounts_roles_and_identities() {
    let (old, new) = start().await;
    let (source, destination) = (Vault::root(&old), Vault::root(&new));
    let import = Import::new(&new, &old.api(0), source.token()).trusting(&old);

    let plan = import.report(&["--dry-run"], 0).await;
    assert_eq!(plan.status("team/inner/sys/mounts/kv"), "created");
    destination.get("sys/namespaces/team").await.expect(404);

    let report = import.report(&[], 0).await;
    assert_eq!(
        report.json["values"],
        json!({"secrets": 2, "versions": 2, "different": 0, "compared_now": 2, "verified_earlier": 0})
    );
    assert_eq!(report.verdict("team/inner/auth/userpass/users/ada"), "same");
    assert_eq!(
        report.command("team/inner/auth/userpass/users/ada"),
        "vault write -namespace=team/inner auth/userpass/users/ada/password password=@password.txt"
    );
    for password in ["", "HIDDEN-ada"] {
        assert_ne!(log_in(&destination, password).await.status, 200);
    }

    let credentials = import.file("[\"team/inner/auth/userpass/users/ada\"]\npassword = \"HIDDEN-ada\"\n");
    let report = import.report(&["--credentials", &credentials], 0).await;
    assert_eq!(report.json["manual_steps"], json!([]));
    let login = log_in(&destination, "HIDDEN-ada").await.expect(200).json();
    let ada = destination.with(login["auth"]["client_token"].as_str().expect("a token"));
    for (path, status) in [
        ("kv/data/ada/notes", 200),
        ("kv/data/ada/audit", 403),
        ("kv/data/bob/notes", 403),
    ] {
        call(&ada, NAMESPACE, "GET", path, Value::Null)
            .await
            .expect(status);
    }
    import.report(&[], 0).await.assert_nothing_copied();
    let table = import.text(&["--credentials", &credentials], 0).await;
    assert!(table.contains("the file's password was not used"), "{table}");

    // The source's mount is enabled again, with another accessor and without its secrets.
    for (server, method, path, body) in [
        (&source, "DELETE", "sys/mounts/kv", Value::Null),
        (
            &source,
            "POST",
            "sys/mounts/kv",
            json!({"type": "kv", "options": {"version": "2"}}),
        ),
        (
            &destination,
            "POST",
            "kv/data/local",
            json!({"data": {"text": "HIDDEN"}}),
        ),
    ] {
        let response = call(server, NAMESPACE, method, path, body).await;
        assert!(response.status < 300, "{path}: {}", response.text());
    }
    for (options, status) in [(&[][..], "deleted_at_source"), (&["--prune"][..], "pruned")] {
        let report = import.report(options, 0).await;
        assert_eq!(report.status("team/inner/kv/ada/notes"), status);
    }
    for (path, status) in [("kv/data/ada/notes", 404), ("kv/data/local", 200)] {
        call(&destination, NAMESPACE, "GET", path, Value::Null)
            .await
            .expect(status);
    }
}

#[tokio::test]
async fn a_group_is_not_pruned_while_its_denial_restricts_a_live_token() {
    let (old, new) = start().await;
    let (source, destination) = (Vault::root(&old), Vault::root(&new));
    let import = Import::new(&new, &old.api(0), source.token()).trusting(&old);
    let credentials = import.file("[\"team/inner/auth/userpass/users/ada\"]\npassword = \"HIDDEN-ada\"\n");
    import.report(&["--credentials", &credentials], 0).await;
    let login = log_in(&destination, "HIDDEN-ada").await.expect(200).json();
    let ada = destination.with(login["auth"]["client_token"].as_str().expect("a token"));
    let group = "identity/group/name/restricted";
    for path in ["auth/userpass/users/ada", group] {
        call(&source, NAMESPACE, "DELETE", path, Value::Null)
            .await
            .expect(204);
    }

    import.report(&["--prune"], 0).await;
    for (path, status) in [("kv/data/ada/notes", 200), ("kv/data/ada/audit", 403)] {
        call(&ada, NAMESPACE, "GET", path, Value::Null)
            .await
            .expect(status);
    }

    call(&ada, NAMESPACE, "POST", "auth/token/revoke-self", json!({}))
        .await
        .expect(204);
    import.report(&["--prune"], 0).await;
    call(&destination, NAMESPACE, "GET", group, Value::Null)
        .await
        .expect(404);
}

#[tokio::test]
async fn a_revoked_token_is_reported_even_if_its_record_lacks_the_local_accessor() {
    let (old, new) = start().await;
    let (source, destination) = (Vault::root(&old), Vault::root(&new));
    let import = Import::new(&new, &old.api(0), source.token()).trusting(&old);
    let (token, accessor) = source
        .create_token(json!({"policies": ["default"], "ttl": "1h"}))
        .await;
    let credentials = import.file(&json!({"auth/token": {"tokens": [token.token()]}}).to_string());
    import.report(&["--credentials", &credentials], 0).await;
    // The record as older imports wrote it.
    let ledger = ledger_path(&source).await;
    let key = format!("#auth/token/{accessor}");
    let records = destination.get(&ledger).await.expect(200).json()["data"]["records"].take();
    assert!(records[&key]["local_accessor"].is_string(), "{records}");
    destination
        .post(&ledger, json!({"records": {key: {"namespace": ""}}}))
        .await
        .expect(204);

    token.post("auth/token/revoke-self", json!({})).await.expect(204);
    let report = import.report(&["--prune"], 5).await;
    assert_eq!(report.status(&format!("auth/token/{accessor}")), "still_active");
    let holder = destination.with(token.token());
    holder.post("auth/token/revoke-self", json!({})).await.expect(204);
    import.report(&["--prune"], 0).await;
}

#[tokio::test]
async fn a_revoked_token_can_be_kept_while_the_credentials_file_lists_it() {
    let (old, new) = start().await;
    let source = Vault::root(&old);
    let import = Import::new(&new, &old.api(0), source.token()).trusting(&old);
    let (token, accessor) = source
        .create_token(json!({"policies": ["default"], "ttl": "1h"}))
        .await;
    let credentials = import.file(&json!({"auth/token": {"tokens": [token.token()]}}).to_string());
    let with_file = ["--credentials", &credentials];
    import.report(&with_file, 0).await;
    token.post("auth/token/revoke-self", json!({})).await.expect(204);

    let (row, path) = ("auth/token (token 1)", format!("auth/token/{accessor}"));
    let report = import.report(&with_file, 5).await;
    assert_eq!(report.status(row), "still_active");
    let advice = report.entry("objects", row).to_string();
    assert!(advice.contains(&format!("--keep {path}")), "{advice}");
    assert!(advice.contains("auth/token/revoke-accessor"), "{advice}");
    let report = import
        .report(&[&with_file[..], &["--keep", &path]].concat(), 0)
        .await;
    assert_eq!(report.status(row), "kept");
    // The choice is remembered, with and without the file.
    assert_eq!(import.report(&with_file, 0).await.status(row), "kept");
    assert_eq!(import.report(&[], 0).await.status(&path), "kept");
}

#[tokio::test]
async fn a_terminal_gets_progress_and_a_table_and_a_ticket_gets_markdown() {
    if !Terminal::is_available() {
        return;
    }
    let (old, new) = start().await;
    let import = Import::new(&new, &old.api(0), Vault::root(&old).token()).trusting(&old);
    let command = import.command(&[]);
    let arguments: Vec<&str> = command
        .get_args()
        .map(|word| word.to_str().expect("UTF-8"))
        .collect();
    let (screen, exit_code) = Terminal::start(&command, &arguments).await.wait_for_exit().await;
    assert_eq!(exit_code, 0, "{screen}");
    for text in [
        "ETA",
        "Inventory:",
        "Secrets: 2 equal",
        "The import is complete. 1 manual step remains.",
    ] {
        assert!(screen.contains(text), "{text}: {screen}");
    }
    assert!(!screen.contains("HIDDEN"), "{screen}");

    let markdown = import.text(&["--format", "markdown"], 0).await;
    for text in [
        "# Vault import\n",
        "| secrets | 2 unchanged |",
        "```sh\nconclave api write ",
    ] {
        assert!(markdown.contains(text), "{text}: {markdown}");
    }
    let report = Report::parse(&import.text(&["--json"], 0).await);
    assert_eq!(report.json["ok"], true);
}

/// Starts a source with a user whose templated permissions are restricted by a group, and an empty destination.
async fn start() -> (TestCluster, TestCluster) {
    let cluster = || TestCluster::builder().nodes(1).start();
    let (old, new) = tokio::join!(cluster(), cluster());
    let root = Vault::root(&old);
    for (parent, name) in [("", "team"), ("team", "inner")] {
        let path = format!("sys/namespaces/{name}");
        call(&root, parent, "POST", &path, json!({})).await.expect(200);
    }
    let write = async |path: &str, body: Value| {
        let response = call(&root, NAMESPACE, "POST", path, body).await;
        assert!(response.status < 300, "{path}: {}", response.text());
    };
    write(
        "sys/mounts/kv",
        json!({"type": "kv", "options": {"version": "2"}}),
    )
    .await;
    write("sys/auth/userpass", json!({"type": "userpass"})).await;
    for name in ["notes", "audit"] {
        write(
            &format!("kv/data/ada/{name}"),
            json!({"data": {"text": "HIDDEN"}}),
        )
        .await;
    }
    let mounts = call(&root, NAMESPACE, "GET", "sys/auth", Value::Null)
        .await
        .json();
    let accessor = mounts["data"]["userpass/"]["accessor"]
        .as_str()
        .expect("an accessor");
    let own = format!("kv/data/{{{{identity.entity.aliases.{accessor}.name}}}}");
    for (name, path, capability) in [("own", "*", "read"), ("no-audit", "audit", "deny")] {
        let policy = format!(r#"path "{own}/{path}" {{ capabilities = ["{capability}"] }}"#);
        write(&format!("sys/policies/acl/{name}"), json!({"policy": policy})).await;
    }
    let user = json!({"password": "HIDDEN-ada", "token_policies": "own"});
    write("auth/userpass/users/ada", user).await;
    let entity = log_in(&root, "HIDDEN-ada").await.expect(200).json()["auth"]["entity_id"].take();
    let group = json!({"name": "restricted", "policies": "no-audit", "member_entity_ids": [entity]});
    write("identity/group", group).await;
    (old, new)
}

async fn log_in(server: &Vault, password: &str) -> TestResponse {
    let request = server.without_token("POST", "auth/userpass/login/ada");
    let request = request.header("X-Vault-Namespace", NAMESPACE);
    send(request.body(json!({"password": password}).to_string())).await
}

async fn call(server: &Vault, namespace: &str, method: &str, path: &str, body: Value) -> TestResponse {
    let request = server
        .request(method, path)
        .header("X-Vault-Namespace", namespace);
    send(if body.is_null() {
        request
    } else {
        request.body(body.to_string())
    })
    .await
}
