//! What an import holds back stays closed when a client writes the source's configuration to Conclave, as Terraform does.

use super::{
    command::{Import, Report},
    server::{Api, VaultServer},
    sessions::log_in,
    text,
};
use conclave_testkit::TestCluster;
use serde_json::{Value, json};

const ENFORCEMENT: &str = "identity/mfa/login-enforcement/people";
const LDAP_CONFIG: &str = "auth/ldap/config";
const ADA: &str = "auth/mfa/users/ada";
const BOB: &str = "auth/mfa/users/bob";
const EVE: &str = "auth/plain/users/eve";

fn user(policy: &str) -> Value {
    json!({"password": "HIDDEN", "token_policies": policy})
}

async fn can_log_in(server: &Api, user: &str) -> bool {
    let path = user.replace("/users/", "/login/");
    log_in(server, &path, json!({"password": "HIDDEN"}))
        .await
        .is_some()
}

fn describe(blocks: &Value) -> Vec<String> {
    let blocks = blocks.as_array().expect("a list").iter();
    let active = blocks.filter(|block| block["state"] != "lifted");
    let mut lines: Vec<String> = active
        .map(|block| {
            format!(
                "{}{} {}",
                text(&block["mount"]),
                text(&block["name"]),
                text(&block["missing"])
            )
        })
        .collect();
    lines.sort();
    lines
}

async fn assert_blocks(conclave: &Api, report: &Report, expected: &[&str]) {
    assert_eq!(
        describe(&conclave.read("sys/import-blocks").await["blocks"]),
        expected
    );
    assert_eq!(describe(&report.json["blocks"]), expected);
}

#[tokio::test]
async fn a_block_lasts_until_its_cause_is_gone_or_accepted() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let Some(server) = VaultServer::start(&cluster).await else {
        return;
    };
    let (vault, conclave) = (&server.root, &Api::of_cluster(&cluster));
    vault.write_policy("limited", &[("secret/*", "deny")]).await;
    conclave.write_policy("limited", &[("secret/*", "read")]).await;
    vault
        .write_policy(
            "unmoved",
            &[("secret/{{identity.entity.aliases.auth_okta_1.name}}", "deny")],
        )
        .await;
    let users = [
        (ADA, user("default")),
        (BOB, user("default")),
        (EVE, user("limited")),
    ];
    // No one logs in at this mount, so it needs no directory.
    let ldap = json!({"userdn": "o=x", "binddn": "cn=service,o=x", "bindpass": "HIDDEN"});
    vault
        .write_all([
            ("sys/auth/mfa", json!({"type": "userpass"})),
            ("sys/auth/plain", json!({"type": "userpass"})),
            ("sys/auth/ldap", json!({"type": "ldap"})),
            (LDAP_CONFIG, ldap),
        ])
        .await;
    vault.write_all(users.clone()).await;
    let method = vault
        .write("identity/mfa/method/totp", json!({"issuer": "acme"}))
        .await;
    let accessor = vault.accessor("mfa").await;
    let enforcement =
        json!({"mfa_method_ids": [method["data"]["method_id"]], "auth_method_accessors": [accessor]});
    vault.write(ENFORCEMENT, enforcement).await;

    let import = Import::new(&cluster, &vault.url, &vault.token);
    let all = [
        "auth/ldap/ bindpass",
        "auth/mfa/ada mfa",
        "auth/mfa/bob mfa",
        "auth/plain/eve permissions",
        "auth/token/unmoved policy-text",
    ];
    assert_eq!(
        describe(&import.report(&["--dry-run"], 5).await.json["blocks"]),
        all
    );
    assert_eq!(conclave.read("sys/import-blocks").await["blocks"], json!([]));
    let report = import.report(&[], 5).await;
    assert_eq!(conclave.read(LDAP_CONFIG).await["token_bound_cidrs"], json!([]));
    conclave.write_all(users).await;
    conclave
        .write(LDAP_CONFIG, json!({"token_bound_cidrs": [], "bindpass": ""}))
        .await;
    assert_blocks(conclave, &report, &all).await;
    for user in [ADA, EVE] {
        assert!(!can_log_in(conclave, user).await, "{user}");
    }
    let creation = conclave
        .call("POST", "auth/token/create", json!({"policies": ["unmoved"]}))
        .await;
    assert_eq!(creation.status, 400);
    vault.delete("sys/policies/acl/unmoved").await;

    // Blocks that are missing, as after an import by an earlier release, return. One that was lifted does not.
    let role = |name: &str| json!({"mount": "auth/mfa", "kind": "role", "name": name});
    let missing = json!({"blocks": [role("ada"), {"mount": "auth/ldap", "kind": "mount"}]});
    conclave.write("sys/import-blocks/remove", missing).await;
    conclave
        .write("sys/import-blocks/lift", json!({"blocks": [role("bob")]}))
        .await;
    let report = import
        .report(&["--overwrite", "sys/policies/acl/limited"], 5)
        .await;
    assert_blocks(conclave, &report, &all[..2]).await;
    assert!(
        report.json["notes"]
            .to_string()
            .contains("auth/ldap/config admitted logins")
    );
    for (user, is_admitted) in [(ADA, false), (BOB, true), (EVE, true)] {
        assert_eq!(can_log_in(conclave, user).await, is_admitted, "{user}");
    }

    // A token that cannot see a cause lifts nothing, and interrupts no login.
    vault.write_policy("blind", &[("*", "read")]).await;
    let token = vault
        .write("auth/token/create", json!({"policies": ["blind"]}))
        .await;
    Import::new(&cluster, &vault.url, &text(&token["auth"]["client_token"]))
        .output(&[])
        .await;
    assert!(!can_log_in(conclave, ADA).await && can_log_in(conclave, EVE).await);

    // A pattern does not waive bindpass, and no accepted difference has the verdict `same`.
    conclave.write(EVE, json!({"token_ttl": "1h"})).await;
    let report = import.report(&["--keep", "*"], 0).await;
    assert_blocks(conclave, &report, &all[..1]).await;
    assert!(can_log_in(conclave, ADA).await);
    for path in [ADA, EVE, LDAP_CONFIG] {
        assert_eq!(report.verdict(path), "login_differs", "{path}");
    }
    // Without that option the run fails again, but it calls no active user blocked.
    let report = import.report(&[], 5).await;
    assert_eq!([ADA, BOB].map(|user| report.status(user)), ["still_active"; 2]);
    assert!(can_log_in(conclave, ADA).await);
    vault.delete(ENFORCEMENT).await;
    for options in [&["--keep", "auth/ldap/config/bindpass"][..], &[]] {
        let report = import.report(options, 0).await;
        assert_blocks(conclave, &report, &[]).await;
        assert_eq!(report.verdict(ADA), "same");
    }
}
