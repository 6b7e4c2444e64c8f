//! Which token the commands present.

use super::{Cli, start};
use conclave_testkit::{
    TestCluster,
    setec::{Setec, send},
    terminal::Terminal,
    vault::Vault,
};
use reqwest::Method;
use serde_json::json;

#[tokio::test]
async fn a_certificate_gets_a_token_for_one_command() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    admin.succeed("mount create team");
    admin.expect("mount create team", 5, &["team/"]);
    admin.expect("api read team/data/absent", 3, &[]);
    assert_eq!(admin.json("token list"), json!([]));

    let principal = admin.json("whoami")["principal"]
        .as_str()
        .expect("a principal")
        .to_owned();
    let entries = admin.succeed("audit list --all-mounts --action put --principal token:temporary-root/*");
    assert!(
        entries.contains("team/") && entries.contains(&format!("via {principal}")),
        "{entries}"
    );
    admin.expect("api write cubbyhole/note a=-", 2, &["not logged in"]);
    admin.expect("token print", 2, &["conclave login"]);
    admin.expect("token revoke --self --yes", 2, &["not logged in"]);
}

#[tokio::test]
async fn ctrl_c_at_a_prompt_revokes_the_temporary_token() {
    if !Terminal::is_available() {
        return;
    }
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    admin.succeed("mount create team");
    let mut terminal = Terminal::run(&cluster, &["mount", "remove", "team"]).await;
    terminal.wait_for("to continue: ").await;
    assert_eq!(admin.json("token list")[0]["display_name"], "temporary-root");
    terminal.interrupt().await;
    assert_eq!(terminal.wait_for_exit().await.1, 130);
    assert_eq!(admin.json("token list"), json!([]));
    admin.succeed("mount show team");
}

#[tokio::test]
async fn what_a_temporary_token_creates_outlives_it() {
    let cluster = start().await;
    let request =
        Setec::administrator(&cluster).bare_request(Method::POST, "/conclave/v1/vault/temporary-token");
    let response = send(request).await.expect(200).json();
    let temporary = Vault::with_token(&cluster, response["token"].as_str().expect("a token"));
    let lookup = temporary.get("auth/token/lookup-self").await.expect(200).json();
    assert_eq!(lookup["data"]["creation_ttl"], 600);
    temporary
        .post("auth/token/renew-self", json!({}))
        .await
        .expect(400);
    let (child, _) = temporary.create_token(json!({"policies": ["default"]})).await;
    temporary
        .post("auth/token/revoke-self", json!({}))
        .await
        .expect(204);
    child.get("auth/token/lookup-self").await.expect(200);

    let admin = Cli::administrator(&cluster);
    admin.succeed("auth enable approle");
    admin.succeed("api write auth/approle/role/web role_id=web-id");
    let wrapping_token =
        admin.succeed("api write auth/approle/role/web/secret-id --wrap-ttl 1h --field token");
    let unwrap = "api write --no-token sys/wrapping/unwrap token=- --field secret_id";
    let secret_id = admin.succeed_with(unwrap, wrapping_token);
    admin.succeed_with(
        "api write --no-token auth/approle/login role_id=web-id secret_id=-",
        secret_id,
    );
}

#[tokio::test]
async fn only_an_administrator_needs_no_token() {
    let cluster = start().await;
    let with_certificate = |principal: Option<&str>| Cli {
        certificate: principal.map(|principal| cluster.identity(principal)),
        ..Cli::administrator(&cluster)
    };
    let advice = "needs a login or an administrator's certificate";
    with_certificate(Some("cn:operator-only")).expect("mount create team", 4, &[advice, "every secret"]);
    with_certificate(Some("cn:nobody")).expect("policy delete web", 4, &[advice]);
    with_certificate(None).expect("auth list", 4, &["conclave login"]);
    with_certificate(Some("cn:operator-only")).expect("policy list", 0, &["default"]);

    let development = TestCluster::builder().nodes(1).start().await;
    let anonymous = Cli {
        certificate: None,
        ..Cli::administrator(&development)
    };
    anonymous.expect("auth list", 0, &["token/"]);
}

#[tokio::test]
async fn a_token_never_falls_back_to_the_certificate() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    let reader = admin.with_rules("reader", &[("secret/data/*", "read")]);
    reader.expect("mount create team", 4, &["may not write sys/mounts/team"]);

    let token = reader.succeed("token print");
    let user = Cli {
        certificate: None,
        ..Cli::administrator(&cluster)
    };
    user.succeed_with("login --context work --method token", &token);
    assert_eq!(admin.succeed("token print --context work"), token);
    let exports = admin.succeed("token print --env --context work");
    let address = format!("export VAULT_ADDR={}\n", cluster.api(0));
    assert!(
        exports.contains(&address) && exports.ends_with(&format!("export VAULT_TOKEN={token}")),
        "{exports}"
    );

    reader.succeed("token revoke --self --yes");
    reader.expect("mount create team", 4, &["expired or revoked", "CONCLAVE_TOKEN"]);
    for command in [
        "mount create team",
        "mount remove secret",
        "token print",
        "policy holders reader",
    ] {
        admin.expect(
            &format!("{command} --context work"),
            4,
            &["conclave login --context work"],
        );
    }
    admin.expect("mount show team", 3, &[]);
}
