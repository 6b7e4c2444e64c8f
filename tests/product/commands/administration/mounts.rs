//! `conclave mount`, `namespace` and `auth`.

use super::{Cli, start};
use serde_json::json;

#[tokio::test]
async fn a_mount_is_created_tuned_moved_and_removed() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    admin.succeed("mount create team/kv/ --kv-version 1 --description first");
    admin.succeed_with("put --mount team/kv db", "value");
    admin.expect("mount tune team/kv --max-versions 3", 5, &["not a KV v2 mount"]);
    admin.expect(
        "mount tune team/kv --kv-version 2",
        2,
        &["cannot be undone", "--yes"],
    );
    admin.succeed(
        "mount tune team/kv --kv-version 2 --max-versions 3 --version-ttl 90m --description second --yes",
    );
    let shown = admin.json("mount show team/kv");
    assert_eq!(
        shown["rules"],
        json!({"max_versions": 3, "delete_version_after": "1h30m0s", "cas_required": false})
    );
    assert_eq!(shown["mount"]["description"], "second");
    let table = admin.succeed("api read sys/mounts mount=team/kv --json");
    assert!(
        table.contains("team/kv/") && !table.contains("secret/"),
        "{table}"
    );

    admin.expect("mount move team/kv payments", 2, &["--yes"]);
    admin.succeed("mount move team/kv payments --yes");
    admin.expect("mount remove payments", 2, &["with its 1 secret?", "--yes"]);
    assert_eq!(admin.succeed("get --mount payments db"), "value");
    admin.expect(
        "mount remove payments --yes",
        0,
        &["`conclave mount restore payments/`"],
    );
    admin.succeed("mount restore payments/");
    assert_eq!(admin.succeed("get --mount payments db"), "value");

    for (command, code, reason) in [
        ("mount remove secret", 2, "only hides it"),
        ("mount remove team/kv --yes", 3, "nothing is mounted"),
        ("mount tune absent --description a", 3, "nothing is mounted"),
        ("mount remove sys --yes", 5, "built in"),
        ("mount remove auth/token --yes", 2, "conclave auth"),
        (
            "mount create payments/tune --description a",
            2,
            "not the path of a mount",
        ),
        ("mount create ../auth/x", 2, "nothing was sent"),
    ] {
        admin.expect(command, code, &[reason]);
    }
}

#[tokio::test]
async fn each_command_needs_only_the_documented_capabilities() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    let rules = [
        ("sys/mounts/team", "update"),
        ("sys/mounts/team/tune", "update"),
        ("sys/remount", "update sudo"),
        ("sys/mounts/moved", "delete"),
        ("sys/auth/people", "update delete sudo"),
        ("sys/auth/people/tune", "update sudo"),
        ("sys/namespaces/eu", "read update patch delete"),
    ];
    let limited = admin.with_rules("limited", &rules);
    for command in [
        "mount create team",
        "mount tune team --description a",
        "mount move team moved --yes",
        "auth enable userpass --path people",
        "auth tune people --max-ttl 1h",
        "auth remove people --yes",
        "namespace create eu",
        "namespace tune eu --metadata a=b",
        "namespace remove eu --yes",
    ] {
        limited.succeed(command);
    }
    limited.expect("mount remove moved --yes", 0, &["with all its secrets"]);
    limited.expect(
        "mount remove secret --yes",
        4,
        &["may not delete sys/mounts/secret"],
    );
    limited.expect("mount show secret", 4, &["sys/mounts"]);
    assert_eq!(
        admin.json("mount removed")["mounts"].as_array().map(Vec::len),
        Some(2)
    );
}

#[tokio::test]
async fn namespaces_are_nested_and_keep_their_objects_apart() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    admin.succeed("namespace create eu --metadata owner=a --metadata tier=1");
    admin.expect("namespace create eu", 5, &["already exists"]);
    let tuned = admin.json("namespace tune eu --metadata cost=x=y --remove-metadata tier");
    assert_eq!(tuned["custom_metadata"], json!({"owner": "a", "cost": "x=y"}));
    admin.succeed("namespace create eu/prod");
    admin.expect("namespace create test --namespace eu", 0, &["eu/test"]);
    admin.expect("namespace create us/prod", 3, &["namespace not found"]);
    admin.expect("namespace tune us --metadata a=b", 3, &[]);

    admin.succeed("mount create apps --namespace eu/prod");
    admin.succeed_with("put --namespace eu/prod --mount apps db", "value");
    admin.succeed_with(
        "policy write all - --namespace eu/prod",
        super::policy_text(&[("*", "read update")]),
    );
    admin.expect("policy show all", 3, &[]);
    let local = admin.with_token(
        admin
            .succeed("token create --policy all --namespace eu/prod")
            .trim(),
    );
    assert_eq!(
        local.succeed("api read apps/data/db --field data.value --namespace eu/prod"),
        "value"
    );
    local.expect("mount create apps", 4, &[]);
    let holders = local.json("policy holders all");
    assert!(
        holders["counts"] == json!({}) && holders["unknown"] != json!([]),
        "{holders}"
    );

    admin.expect("namespace remove eu --yes", 5, &["contains eu/prod"]);
    let question = admin.expect("namespace remove eu/prod", 2, &["apps/"]);
    admin.succeed("namespace remove prod --namespace eu --yes");
    let id = admin.json("namespace deleted")["namespaces"][0]["id"].take();
    let command = format!("`conclave namespace restore {}`", id.as_str().expect("an ID"));
    assert!(question.contains(&command), "{question}");
    local.expect("token show", 4, &["expired or revoked"]);
    admin.expect("namespace remove eu/prod --yes", 3, &["no namespace eu/prod"]);
}

#[tokio::test]
async fn an_auth_method_is_enabled_tuned_and_removed() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    admin.expect("auth enable radius", 5, &["radius"]);
    admin.succeed("auth enable userpass --default-ttl 1h --description People");
    admin.succeed("auth tune auth/userpass/ --max-ttl 1d --listed true");
    admin.expect("auth tune userpass", 2, &["--max-ttl"]);
    admin.expect(
        "api read --no-token sys/internal/ui/mounts --field auth",
        0,
        &["userpass/"],
    );
    admin.succeed_with(
        "policy write admin -",
        super::policy_text(&[("*", "read list delete sudo")]),
    );
    let ada = admin.add_user("ada", "token_policies=admin");
    admin.expect("auth list", 0, &["userpass/", "People"]);
    admin.expect("auth show userpass", 0, &["1h", "24h", "ada"]);
    assert!(
        ada.json("token show")["ttl"]
            .as_u64()
            .is_some_and(|ttl| ttl <= 3_600)
    );

    ada.expect("auth remove userpass", 2, &["its 1 user?", "including yours"]);
    admin.expect("auth remove token --yes", 5, &["built in"]);
    ada.succeed("auth remove userpass --yes");
    ada.expect("token show", 4, &[]);
    admin.expect("auth remove userpass --yes", 3, &[]);
}

#[tokio::test]
async fn a_removal_that_could_not_be_checked_says_so() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    let rules = [
        ("sys/mounts/*", "delete"),
        ("sys/auth/*", "delete sudo"),
        ("sys/policies/acl/*", "delete"),
        ("auth/token/revoke", "update"),
    ];
    let limited = admin.with_rules("limited", &rules);
    admin.save("unknown.token", "s.000000000000000000000000");
    for command in [
        "mount remove typo --yes",
        "auth remove typo --yes",
        "policy delete typo --yes",
        "token revoke --token-file unknown.token --yes",
    ] {
        limited.expect(command, 0, &["if it existed"]);
    }
    assert!(
        !admin
            .succeed("policy delete limited --yes")
            .contains("if it existed")
    );
}

#[tokio::test]
async fn an_argument_that_would_be_misread_is_rejected() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    admin.succeed("auth enable jwt");
    admin.expect("mount move auth/jwt eu/auth/jwt --yes", 2, &["another namespace"]);
    admin.expect("group create platform --auth jwt", 2, &["--external"]);
    admin.expect("policy write  web.hcl", 2, &["name of a policy"]);
    admin.expect("policy delete  --yes", 2, &["name of a policy"]);
}
