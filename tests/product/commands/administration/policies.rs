//! `conclave policy`, the warnings about KV v2 paths, and the holders of a policy.

use super::{Cli, policy_text, start};
use conclave_testkit::{terminal::Terminal, vault::Vault};
use serde_json::{Value, json};

#[tokio::test]
async fn a_file_is_read_as_people_save_it() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    let text = format!("# Büro\n{}", policy_text(&[("secret/app/*", "read")]));
    let windows_text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf_16: Vec<u8> = windows_text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for saved in [text.trim_end().as_bytes(), windows_text.as_bytes(), &utf_16] {
        admin.save("web.hcl", saved);
        admin.expect(
            "policy write web web.hcl",
            0,
            &["web.hcl:2:6: ", "secret/data/app/*"],
        );
        assert_eq!(admin.succeed("policy show web"), text);
        assert!(
            admin
                .succeed_with("policy write web -", saved)
                .contains("unchanged")
        );
    }
    admin.expect(
        "policy check web.hcl",
        0,
        &["web.hcl:2:6: warning: ", "1 rule, 1 warning"],
    );
    admin.expect("policy check --strict web.hcl", 5, &[]);

    for (saved, cause) in [
        (&b"# B\xfcro"[..], "UTF-8"),
        ("path “a” {}".as_bytes(), "typographic"),
        (&b"\npath \"a\" { capabilities = [\"raed\"] }"[..], "web.hcl:2:"),
        (&b"\r\n"[..], "is empty"),
    ] {
        admin.save("web.hcl", saved);
        admin.expect("policy write web web.hcl", 5, &[cause]);
        admin.expect("policy check web.hcl", 5, &[cause]);
    }
    assert_eq!(admin.succeed("policy show web"), text);
}

#[tokio::test]
async fn warnings_name_only_the_mounts_that_the_caller_can_see() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    for command in [
        "mount create old --kv-version 1",
        "mount create hidden",
        "namespace create eu",
        "mount create apps --namespace eu",
    ] {
        admin.succeed(command);
    }
    let paths = ["secret/a", "old/a", "hidden/a", "eu/apps/a", "apps/a", "secret/*"];
    let text = policy_text(&paths.map(|path| (path, "read")));
    admin.save("web.hcl", &text);
    let warned_lines = |cli: &Cli<'_>, options: &str| {
        let findings = cli.json(&format!("policy check web.hcl{options}"));
        let warnings = findings["warnings"].as_array().expect("warnings").iter();
        warnings.map(|warning| warning["line"].clone()).collect::<Value>()
    };
    assert_eq!(warned_lines(&admin, ""), json!([1, 3, 4]));
    assert_eq!(warned_lines(&admin, " --namespace eu"), json!([5]));

    let write = ("sys/policies/acl/web", "update");
    for (rule, lines) in [
        (("secret/data/a", "read"), &[1][..]),
        (("sys/mounts", "read"), &[1, 3][..]),
    ] {
        let author = admin.with_rules("author", &[write, rule]);
        assert_eq!(warned_lines(&author, ""), json!(lines));
        let vault = Vault::with_token(&cluster, author.token.as_deref().expect("a token"));
        let response = vault
            .post("sys/policies/acl/web", json!({ "policy": text }))
            .await;
        // Vault's clients may check for exactly this status.
        response.expect(204);
        let printed = author.expect("policy write web web.hcl", 0, &["is written"]);
        assert_eq!(
            printed.matches("matches nothing").count(),
            lines.len(),
            "{printed}"
        );
    }
}

#[tokio::test]
async fn a_rule_outside_the_visible_mounts_is_unknown_whether_or_not_its_mount_exists() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    let author = admin.with_rules("author", &[("secret/data/a", "read")]);
    let checkable = ["secret/data/a", "sys/mounts", "+/data/a", "*"].map(|path| (path, "read"));
    admin.save("known.hcl", policy_text(&checkable));
    author.expect("policy check --strict known.hcl", 0, &["4 rules, 0 warnings\n"]);

    admin.save("web.hcl", policy_text(&[("team/a", "read")]));
    let commands = ["", " --namespace eu"].map(|option| format!("policy check --strict web.hcl{option}"));
    let check = || {
        let parts = ["web.hcl:1:6: unknown: ", "1 rule not checked"];
        commands
            .each_ref()
            .map(|command| author.expect(command, 5, &parts))
    };
    let without_mounts = check();
    admin.succeed("policy check --strict web.hcl");
    for command in [
        "mount create team",
        "namespace create eu",
        "mount create team --namespace eu",
    ] {
        admin.succeed(command);
    }
    assert_eq!(check(), without_mounts);
    author.expect("policy check web.hcl", 0, &["not checked"]);

    // Reading `sys/mounts` shows no auth methods.
    let lister = admin.with_rules("lister", &[("eu/sys/mounts", "read")]);
    admin.save("login.hcl", policy_text(&[("eu/auth/userpass/users/a", "read")]));
    let check = || lister.expect("policy check login.hcl", 0, &[]);
    let without_method = check();
    admin.succeed("auth enable userpass --namespace eu");
    assert_eq!(check(), without_method);
}

#[tokio::test]
async fn holders_are_shown_or_unknown() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    admin.with_rules("web", &[("secret/data/web/*", "read")]);
    for command in [
        "auth enable userpass",
        "auth enable approle --path machines",
        "api write auth/machines/role/app token_policies=Web",
        "api write auth/machines/role/other token_policies=other",
        "api write auth/token/roles/ci allowed_policies_glob=w*",
        "api write identity/entity name=robot policies=web",
        "group create oncall --policy web",
    ] {
        admin.succeed(command);
    }
    admin.add_user("ada", "token_policies=web");
    let holders = admin.json("policy holders WEB");
    assert_eq!(
        holders["counts"],
        json!({"user": 1, "role": 2, "group": 1, "entity": 1, "token": 2})
    );
    assert_eq!(holders["unknown"], json!([]));
    assert_eq!(admin.json("policy holders root")["counts"], json!({}));

    // The index of entities follows each write. A caller who cannot read every entity by its ID gets a scan.
    let by_id = admin.with_rules(
        "by-id",
        &[("identity/entity/id/", "list"), ("identity/entity/id/*", "read")],
    );
    let by_name = admin.with_rules(
        "by-name",
        &[
            ("identity/entity/id/", "list"),
            ("identity/entity/name/robot", "read"),
        ],
    );
    let entities = |caller: &Cli<'_>| {
        let holders = caller.json("policy holders web");
        let unknown = holders["unknown"].as_array().unwrap();
        let has_unknown = unknown.iter().any(|unknown| unknown["kind"] == "entity");
        (holders["counts"]["entity"].as_u64(), has_unknown)
    };
    for (policy, count) in [("other", 1), ("web", 2), ("other", 1)] {
        admin.succeed(&format!("api write identity/entity/name/spare policies={policy}"));
        assert_eq!(entities(&admin), (Some(count), false));
        assert_eq!(entities(&by_id), (Some(count), false));
        assert_eq!(entities(&by_name), (Some(1), true));
    }

    // So does the index of roles, and more holders than a page has are counted once each.
    let writer = admin.with_rules("writer", &[("auth/machines/role/*", "create update")]);
    let vault = Vault::with_token(&cluster, writer.token.as_deref().expect("a token"));
    for (policy, count) in [("by-id", json!(300)), ("other", json!(null))] {
        for number in 0..300 {
            let body = json!({ "token_policies": policy });
            vault
                .post(&format!("auth/machines/role/r{number}"), body)
                .await
                .expect(204);
        }
        assert_eq!(admin.json("policy holders by-id")["counts"]["role"], count);
    }

    // One unreadable role is reported, whether or not it has the policy.
    for (name, denied_role, count, is_unknown) in [
        ("all-roles", "missing", 1, false),
        ("not-other", "OTHER", 1, true),
        ("not-app", "App", 0, true),
    ] {
        let denied_path = format!("auth/machines/role/{denied_role}");
        let rules = [
            ("auth/machines/role/*", "read list"),
            (denied_path.as_str(), "deny"),
        ];
        let holders = admin.with_rules(name, &rules).json("policy holders web");
        let unknown = holders["unknown"].as_array().unwrap();
        let has_unknown = unknown.iter().any(|unknown| unknown["mount"] == "auth/machines/");
        let role_count = holders["counts"]["role"].as_u64().unwrap_or(0);
        assert_eq!((role_count, has_unknown), (count, is_unknown), "{name}");
    }

    let rules = [
        ("sys/policies/acl/web", "delete"),
        ("auth/machines/role/", "list"),
        ("auth/machines/role/app", "read"),
        ("auth/token/accessors/", "list"),
        ("auth/token/lookup-accessor", "update"),
    ];
    let limited = admin.with_rules("limited", &rules);
    assert_eq!(limited.json("policy holders web")["counts"], json!({"role": 1}));
    let unknown = [
        "roles at auth/machines/: ",
        "users and roles: ",
        "groups: ",
        "entities: ",
        "tokens: ",
    ];
    let printed = limited.expect("policy delete web", 2, &unknown);
    assert!(
        printed.contains("app at auth/machines/") && !printed.contains("userpass"),
        "{printed}"
    );
    let counted = admin.with_token(admin.succeed("token create --policy limited --uses 5").trim());
    assert_eq!(counted.json("policy holders web")["counts"], json!({}));

    admin.expect(
        "policy delete web",
        2,
        &["ada at auth/userpass/", "oncall", "robot", "--yes"],
    );
    limited.expect("policy delete web --yes", 0, &["is deleted"]);
    admin.expect("policy delete web --yes", 3, &["no policy"]);
    admin.expect("policy delete default --yes", 5, &["built-in"]);
}

#[tokio::test]
async fn an_unreadable_group_is_reported_whether_or_not_it_has_the_policy() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    admin.with_rules("web", &[("secret/data/web/*", "read")]);
    admin.succeed("api write identity/group/name/oncall policies=web");
    let list = ("identity/group/id/", "list");
    let all_names = ("identity/group/name/*", "read");
    let by_id = admin.with_rules("by-id", &[list, ("identity/group/id/*", "read")]);
    let by_name = admin.with_rules("by-name", &[list, all_names]);
    let not_spare = admin.with_rules(
        "not-spare",
        &[list, all_names, ("identity/group/name/SPARE", "deny")],
    );
    let groups = |caller: &Cli<'_>| {
        let holders = caller.json("policy holders web");
        let unknown = holders["unknown"].as_array().unwrap();
        let has_unknown = unknown.iter().any(|unknown| unknown["kind"] == "group");
        (holders["counts"]["group"].as_u64(), has_unknown)
    };
    for (policy, count) in [("other", 1), ("web", 2), ("other", 1)] {
        admin.succeed(&format!("api write identity/group/name/spare policies={policy}"));
        for caller in [&admin, &by_id, &by_name] {
            assert_eq!(groups(caller), (Some(count), false));
        }
        assert_eq!(groups(&not_spare), (Some(1), true));
    }
}

#[tokio::test]
async fn a_write_keeps_the_settings_and_honors_check_and_set() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    admin.save("web.hcl", policy_text(&[("a", "read")]));
    admin.succeed("api write sys/policies/acl/web policy=# ttl=1h cas=0 cas_required=true");
    let before = admin.json("api read sys/policies/acl/web")["data"].take();
    admin.expect("policy write web web.hcl", 5, &["--cas 1"]);
    admin.expect("policy write web web.hcl --cas 7", 5, &["check-and-set"]);
    admin.expect(
        "policy write web web.hcl --cas 1",
        0,
        &["is updated", "expires at"],
    );
    let after = admin.json("api read sys/policies/acl/web")["data"].take();
    assert_eq!(
        (&after["version"], &after["cas_required"]),
        (&json!(2), &json!(true))
    );
    assert_eq!(after["expiration"], before["expiration"]);
}

#[tokio::test]
async fn a_terminal_shows_the_holders_before_a_policy_is_replaced() {
    if !Terminal::is_available() {
        return;
    }
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    admin.with_rules("web", &[("old", "read")]);
    admin.save("web.hcl", policy_text(&[("new", "read")]));
    let mut environment = cluster.command();
    environment.current_dir(cluster.path());
    for (reply, code, path) in [("no", 1, "old"), ("yes", 0, "new")] {
        let mut terminal = Terminal::start(&environment, &["policy", "write", "web", "web.hcl"]).await;
        terminal.wait_for("Tokens:").await;
        terminal.answer("to continue: ", reply).await;
        assert_eq!(terminal.wait_for_exit().await.1, code);
        admin.expect("policy show web", 0, &[path]);
    }
}
