//! `conclave namespace deleted` and `conclave namespace restore`.

use super::{Cli, TEAM_KV, create_team, start};
use conclave_testkit::vault::Vault;
use serde_json::json;

#[tokio::test]
async fn a_namespace_comes_back_with_its_data_and_without_a_credential() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    create_team(&admin, "precious");
    let policy = r#"path "*" { capabilities = ["read", "update", "sudo"] }"#;
    admin.succeed_with("policy write all - --namespace team", policy);
    admin.succeed("group create ops --namespace team");
    admin.succeed("auth create userpass --namespace team");
    admin.succeed("auth create approle --namespace team");
    let write = |arguments: &str| admin.succeed(&format!("api write --namespace team {arguments}"));
    admin.succeed_with(
        "api write --namespace team auth/userpass/users/ada password=-",
        "correct horse",
    );
    write("auth/approle/role/web token_policies=all");
    let role_id = admin.succeed("api read --namespace team auth/approle/role/web/role-id --field role_id");
    let secret_id = write("auth/approle/role/web/secret-id --field secret_id");
    let anonymous = Vault::with_token(&cluster, "");
    let login = async |path: &str, body| anonymous.post(&format!("team/auth/{path}"), body).await;
    let by_password = async || login("userpass/login/ada", json!({"password": "correct horse"})).await;
    let approle = json!({"role_id": role_id.trim(), "secret_id": secret_id.trim()});
    let by_secret_id = async || login("approle/login", approle.clone()).await;
    assert_eq!(
        (by_password().await.status, by_secret_id().await.status),
        (200, 200)
    );

    let create_token = |cli: &Cli<'_>| {
        cli.succeed("token create --policy all --namespace team")
            .trim()
            .to_owned()
    };
    let (plain, parent) = (create_token(&admin), create_token(&admin));
    // These two no longer descend from the namespace, so its deletion does not revoke them.
    let orphan = create_token(&admin.with_token(&parent));
    let below_orphan = create_token(&admin.with_token(&orphan));
    admin.succeed_with(
        "api write --namespace team auth/token/revoke-orphan token=-",
        &parent,
    );
    let tokens = [plain, orphan, below_orphan];
    for token in &tokens {
        admin.with_token(token).succeed("token show --namespace team");
    }

    admin.expect(
        "namespace delete team --yes",
        0,
        &["`conclave namespace restore "],
    );
    admin.expect(
        "namespace deleted",
        0,
        &["team", "auth/approle/, auth/userpass/, kv/"],
    );
    admin.expect(
        "namespace restore team",
        0,
        &[
            "Mounted again: team/kv/",
            "Not restored: its tokens",
            "# team/auth/userpass/",
        ],
    );
    assert_eq!(admin.succeed(&format!("get db {TEAM_KV}")), "precious");
    admin.expect("policy show all --namespace team", 0, &["sudo"]);
    admin.succeed("group show ops --namespace team");
    admin.expect("api read sys/namespaces/team", 0, &["ada"]);
    for token in &tokens {
        admin
            .with_token(token)
            .expect("token show --namespace team", 4, &[]);
    }
    assert_ne!(by_password().await.status, 200);
    admin
        .with_token(&create_token(&admin))
        .succeed(&format!("get db {TEAM_KV}"));

    admin.succeed("mount restore team/auth/userpass");
    admin.succeed("mount restore team/auth/approle");
    assert_eq!(
        (by_password().await.status, by_secret_id().await.status),
        (200, 400)
    );
    assert_eq!(admin.json("namespace deleted")["namespaces"], json!([]));
    admin.expect("namespace restore team", 3, &["no such namespace"]);
}

#[tokio::test]
async fn a_recreated_namespace_makes_room_for_the_old_one() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    create_team(&admin, "old");
    // Terraform deletes the mounts first.
    admin.succeed("mount delete kv --namespace team --yes");
    admin.succeed("namespace delete team --yes");
    let listing = admin.json("namespace deleted");
    assert_eq!(listing["namespaces"][0]["mounts"], json!(["kv/"]));
    let id = listing["namespaces"][0]["id"].as_str().expect("an ID");
    create_team(&admin, "new");

    assert_eq!(admin.json("mount deleted")["mounts"], json!([]));
    admin.expect(
        "mount restore team/kv --to team/old",
        5,
        &["conclave namespace restore"],
    );
    admin.expect("namespace restore team", 5, &["another namespace is at team", id]);
    let output = admin.succeed("namespace delete team --yes");
    let newer = admin.json("namespace deleted")["namespaces"][0]["id"].take();
    let command = format!("`conclave namespace restore {}`", newer.as_str().expect("an ID"));
    assert!(output.contains(&command), "{output}");
    admin.expect("namespace restore team", 5, &["2 deleted namespaces"]);
    admin.expect(&format!("namespace restore {id}"), 0, &["# team/kv/"]);
    admin.succeed("mount restore team/kv");
    assert_eq!(admin.succeed(&format!("get db {TEAM_KV}")), "old");
}

#[tokio::test]
async fn a_child_needs_a_parent_and_a_free_path() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    for command in [
        "create eu",
        "create eu/prod",
        "delete eu/prod --yes",
        "delete eu --yes",
    ] {
        admin.succeed(&format!("namespace {command}"));
    }
    admin.expect(
        "namespace restore eu/prod",
        5,
        &["parent namespace eu does not exist"],
    );
    admin.succeed("mount create eu/kv");
    admin.expect("namespace restore eu", 5, &["existing mount: eu/kv/"]);
    admin.succeed("mount delete eu/kv --yes");
    admin.succeed("namespace create eu");
    admin.succeed("namespace restore eu/prod");
    let token = admin.succeed("token create --policy default --namespace eu/prod");
    admin.with_token(token.trim()).succeed("token show");
    // Its creation and deletion are changes of the deleted parent, not of the new one.
    let changes = admin.json("namespace history eu/prod")["changes"].take();
    assert_eq!(changes.as_array().map(Vec::len), Some(1));
    admin.expect("history", 0, &["prod in a deleted namespace"]);
}
