//! `conclave token`.

use super::{Cli, start};
use conclave_testkit::vault::Vault;
use futures::{StreamExt, stream};
use serde_json::json;

#[tokio::test]
async fn a_token_is_managed_by_its_accessor_or_a_file() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    admin.with_rules("web", &[("secret/data/web/*", "read")]);
    let new_token = admin.json("token create --policy web --name ci --ttl 1h --max-ttl 3h");
    let (token, accessor) = (
        new_token["token"].as_str().expect("a token"),
        new_token["accessor"].as_str().expect("an accessor"),
    );
    admin.save("token", format!("\u{feff}{token}\r\n"));
    for (cli, target) in [
        (&admin, accessor),
        (&admin, "--token-file token"),
        (&admin.with_token(token), "--timeout 9s"),
    ] {
        let shown = cli.succeed(&format!("token show {target} --json"));
        assert!(shown.contains("token-ci") && !shown.contains(token), "{shown}");
        assert_eq!(cli.json(&format!("token renew {target} --ttl 2h"))["ttl"], 7_200);
    }
    admin.expect(&format!("token renew {accessor} --ttl 9h"), 0, &["capped"]);
    let capabilities = admin.json(&format!(
        "token capabilities secret/data/web/a sys/auth --accessor {accessor}"
    ));
    assert_eq!(
        capabilities,
        json!({"secret/data/web/a": ["read"], "sys/auth": ["deny"]})
    );
    let capabilities = admin
        .with_token(token)
        .json("token capabilities secret/data/web/a");
    assert_eq!(capabilities, json!({"secret/data/web/a": ["read"]}));

    let printed = admin.expect(&format!("token revoke {token} --yes"), 2, &["--token-file"]);
    assert!(!printed.contains(token), "{printed}");
    admin.expect("token revoke --yes", 2, &["--self"]);
    admin.expect("token create --policy=", 2, &[]);
    admin.expect("token create --policy root", 2, &["--ttl"]);
    admin.expect(
        &format!("token revoke {accessor}"),
        2,
        &["token-ci", "web", "--yes"],
    );
    admin.succeed(&format!("token revoke {accessor} --yes"));
    admin.with_token(token).expect("token show", 4, &[]);
    for command in ["show", "renew", "revoke --yes"] {
        admin.expect(&format!("token {command} {accessor}"), 3, &["no such token"]);
        admin.expect(
            &format!("token {command} --token-file token"),
            3,
            &["no such token"],
        );
    }
}

#[tokio::test]
async fn only_an_orphan_outlives_the_login_that_created_it() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    let issuer = admin.with_rules("issuer", &[("auth/token/create*", "update")]);
    issuer.expect("token create --policy other", 5, &["subset"]);
    issuer.expect(
        "token create --policy default --ttl 1h",
        0,
        &["earlier with your own token"],
    );
    let child = issuer.succeed("token create --policy default");
    let wrapping_token = issuer.succeed("token create --policy default --orphan --wrap-ttl 5m");
    issuer.succeed("token revoke --self --yes");
    admin.with_token(child.trim()).expect("token show", 4, &[]);
    let orphan = admin.succeed_with(
        "api write --no-token sys/wrapping/unwrap token=- --field token",
        wrapping_token,
    );
    assert_eq!(admin.with_token(&orphan).json("token show")["orphan"], true);

    admin.succeed("api write auth/token/roles/ci allowed_policies=issuer");
    assert_eq!(
        admin.json("token create --role ci --uses 1")["policies"],
        json!(["default", "issuer"])
    );
}

#[tokio::test]
async fn a_root_token_is_named_after_the_certificate_that_created_it() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    let name_of = |options: &str| {
        let token = admin.succeed(&format!("token create --policy root --ttl 1h{options}"));
        admin.with_token(token.trim()).json("whoami")["token"]["display_name"].clone()
    };
    let caller = admin.json("whoami");
    let principal = caller["principal"].as_str().expect("a principal");
    let name = principal.replace(|character: char| !character.is_ascii_alphanumeric(), "-");
    assert_eq!(name_of(""), format!("token-{name}"));
    assert_eq!(name_of(" --name ada"), "token-ada");
}

#[tokio::test]
async fn a_child_token_warns_about_the_policies_of_its_creators_groups() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    admin.with_rules("issuer", &[("auth/token/create*", "update")]);
    admin.succeed("auth enable userpass");
    let ada = admin.add_user("ada", "");
    admin.succeed("group create issuers --policy issuer --member user:ada");
    let warning = "policies of your entity and groups: issuer";
    ada.expect("token create --policy default", 0, &[warning]);
    let printed = ada.expect("token create --policy default --orphan", 0, &[]);
    assert!(!printed.contains(warning), "{printed}");
}

#[tokio::test]
async fn more_tokens_than_a_page_are_listed_and_counted() {
    const TOKENS: usize = 1_010;
    let cluster = start().await;
    let root = Vault::with_token(&cluster, cluster.succeed(&["vault", "root-token"]).trim());
    let create = async |_: usize| drop(root.create_token(json!({"policies": ["web"]})).await);
    stream::iter(0..TOKENS).for_each_concurrent(32, create).await;
    let admin = Cli::administrator(&cluster);
    assert_eq!(
        admin.succeed("token list --policy web").lines().count(),
        1 + TOKENS
    );
    assert_eq!(admin.succeed("token list --policy root").lines().count(), 2);
    admin.expect("policy holders web", 0, &["and 1000 more"]);
}
