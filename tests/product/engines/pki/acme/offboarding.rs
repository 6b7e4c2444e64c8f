//! Binding keys and accounts in offboarding and in the exposure report.

use super::{
    AcmeServer,
    client::{AcmeClient, assert_problem, new_key},
    one_node,
};
use crate::engines::pki::{call, call_at, read, text, token_with};
use conclave_testkit::{programs::json_lines, vault::Vault};
use serde_json::{Value, json};
use std::process::Command;

/// It allows offboarding, and shows the mount but not its keys and accounts.
const LIMITED_POLICY: &str = r#"
    path "identity/*" { capabilities = ["read", "list", "update"] }
    path "auth/*" { capabilities = ["read", "list", "update", "sudo"] }
    path "sys/auth" { capabilities = ["read"] }
    path "sys/policies/*" { capabilities = ["read", "list"] }
    path "pki/inventory" { capabilities = ["read"] }
"#;

/// Creates a user with an account and an unused binding key. Returns their token too.
async fn enroll(server: &AcmeServer, name: &str) -> (AcmeClient, Value, Vault) {
    let root = &server.root;
    let user = json!({"password": "correct horse", "token_policies": ["enroll"]});
    call_at(root, &format!("auth/userpass/users/{name}"), user).await;
    let login = json!({"password": "correct horse"});
    let login = root.post(&format!("auth/userpass/login/{name}"), login).await;
    let caller = root.with(text(&login.expect(200).json()["auth"]["client_token"]));
    let mut client = AcmeClient::new(&server.cluster, "pki/acme");
    let binding = call(&caller, "acme/new-eab", json!({})).await;
    client.register_bound(&binding).await.expect(201);
    let unused = call(&caller, "acme/new-eab", json!({})).await;
    (client, unused, caller)
}

/// The standard output and the standard error of a command that must succeed.
fn run(mut command: Command, arguments: &str) -> String {
    let output = command.args(arguments.split(' ')).output().expect("it runs");
    assert!(output.status.success(), "{arguments}: {output:?}");
    String::from_utf8([output.stdout, output.stderr].concat()).expect("text")
}

#[tokio::test]
async fn only_the_confirmed_keys_and_accounts_of_that_person_are_revoked() {
    let server = AcmeServer::start(one_node()).await;
    let root = &server.root;
    root.write_policy(
        "enroll",
        r#"path "pki/acme/new-eab" { capabilities = ["update"] }"#,
    )
    .await;
    call_at(root, "sys/auth/userpass", json!({"type": "userpass"})).await;
    let (client, unused, ada) = enroll(&server, "ada").await;
    let (other_client, other_unused, _) = enroll(&server, "bob").await;
    let unbound_client = server.account("pki/acme").await;

    let keys = read(root, "eab?list=true").await;
    assert_eq!(
        keys["key_info"][text(&unused["id"])]["creator"]["name"],
        "user:ada"
    );
    let token = ada.get("auth/token/lookup-self").await.expect(200).json();
    assert!(
        !keys.to_string().contains(text(&token["data"]["accessor"])),
        "{keys}"
    );
    let limited = token_with(root, LIMITED_POLICY).await;
    let mut command = server.cluster.command_as(None);
    command.env("CONCLAVE_TOKEN", limited.token());
    let plan = run(command, "user offboard ada --dry-run");
    for subject in [
        "Their ACME binding keys in pki/: ",
        "Their ACME accounts in pki/: ",
    ] {
        assert!(plan.contains(subject), "{plan}");
    }

    let offboard = |options: &[&str]| -> Value {
        let result = server
            .cluster
            .succeed(&[&["--json", "user", "offboard", "ada"], options].concat());
        serde_json::from_str(&result).expect("JSON")
    };
    let ids = |credentials: &Value| -> Vec<String> {
        let credentials = credentials.as_array().expect("a list").iter();
        credentials
            .map(|credential| text(&credential["id"]).to_owned())
            .collect()
    };
    let expected = [
        format!("acme-key:pki/{}", text(&unused["id"])),
        format!("acme-account:pki/{}", client.account_id()),
    ];
    assert_eq!(
        ids(&offboard(&["--dry-run", "--revoke-created"])["revoked"]),
        expected
    );
    assert_eq!(ids(&offboard(&["--yes"])["created"]), expected);
    client.order(&["a.example.test"]).await;

    assert_eq!(
        ids(&offboard(&["--yes", "--revoke-created"])["revoked"]),
        expected
    );
    assert_problem(&client.try_order(&["a.example.test"]).await, 401, "unauthorized");
    assert_eq!(
        read(root, "eab?list=true").await["keys"],
        json!([other_unused["id"]])
    );
    other_client.order(&["b.example.test"]).await;
    unbound_client.order(&["c.example.test"]).await;
    assert_eq!(offboard(&["--dry-run"])["created"], json!([]));

    // The report's commands revoke an account, its certificate and an unused key.
    server.obtain(&other_client, "d.example.test", &new_key()).await;
    let commands = || -> Vec<String> {
        let output = server.cluster.run(&["--json", "report", "exposure", "user:bob"]);
        let rows = json_lines(&output);
        let commands = rows
            .iter()
            .filter_map(|row| row["explanation"].as_str()?.split_once("revoke: conclave "));
        commands
            .map(|(_, command)| {
                command
                    .replace("pki revoke", "pki revoke --yes")
                    .replace("api delete", "api delete --yes")
            })
            .collect()
    };
    let revocations = commands();
    assert_eq!(revocations.len(), 3, "{revocations:?}");
    for command in revocations {
        run(server.cluster.command(), &command);
    }
    assert_eq!(commands(), [""; 0]);
}
