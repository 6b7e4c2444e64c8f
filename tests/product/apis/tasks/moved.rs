//! Setups whose auth method or KV mount was moved or upgraded.

use super::{Fixture, assert_contains, assert_unchanged, issuer::Issuer};
use serde_json::json;
use sha2::{Digest, Sha256};

async fn remount(fixture: &Fixture, from: &str, to: &str) {
    let request = json!({"from": from, "to": to});
    fixture.root.post("sys/remount", request).await.expect(200);
}

#[tokio::test]
async fn tasks_follow_a_moved_auth_method() {
    let fixture = Fixture::start().await;
    fixture.run("app add batch --read shared/ --approle").await;
    remount(&fixture, "auth/approle", "auth/first").await;
    fixture.run("app change batch").await;
    let app = fixture.json("app list").await["apps"][0].clone();
    assert_eq!(app["auth_path"], "first");
    remount(&fixture, "auth/first", "auth/second").await;
    fixture.run("app remove batch --yes").await;
    fixture.root.get("auth/second/role/batch").await.expect(404);

    let _issuer = Issuer::set_up(&fixture).await;
    remount(&fixture, "auth/oidc", "auth/corp").await;
    fixture
        .fail("sso setup --path other", 5, "pass --auth-mount corp")
        .await;
    assert_contains(
        &fixture.run("sso setup").await,
        "/ui/vault/auth/corp/oidc/callback",
    );
    assert_unchanged(&fixture.json("sso setup").await);
    remount(&fixture, "auth/corp", "auth/staff").await;
    assert_contains(&fixture.run("sso remove --yes").await, "sys/auth/staff");

    // A removal does not bring back a deleted role.
    let (_issuer, root) = (Issuer::set_up(&fixture).await, &fixture.root);
    fixture.run("sso setup --admin-group a --admin-group b").await;
    fixture.run("app create job --read a/ --read b/ --approle").await;
    for (role, removal) in [
        ("auth/oidc/role/sso", "sso setup --admin-group a"),
        ("auth/approle/role/job", "app update job --revoke a/ --if-exists"),
    ] {
        root.delete(role).await.expect(204);
        for _ in 0..2 {
            assert_contains(&fixture.run(removal).await, "stays deleted");
        }
        root.get(role).await.expect(404);
    }
    let output = fixture.run("app update job --revoke a/ --if-exists").await;
    assert!(!output.contains("Start it"), "{output}");
    assert_contains(&fixture.run("app delete job --yes").await, "remaining tokens");
    root.write_policy("sso-admin", r#"path "*" { capabilities = ["read"] }"#)
        .await;
    fixture
        .fail("sso setup --no-admin-group", 2, "no setup can be read")
        .await;
    assert_contains(&fixture.run("sso delete --yes").await, "sys/auth/oidc");
}

#[tokio::test]
async fn a_team_shows_that_its_mount_was_upgraded_or_moved() {
    let fixture = Fixture::start().await;
    let state = async || {
        let state = fixture.json("team show a").await["state"].clone();
        assert_eq!(fixture.json("team list").await["teams"][0]["state"], state);
        state
    };
    fixture
        .root
        .post("sys/mounts/old", json!({"type": "kv"}))
        .await
        .expect(204);
    assert_contains(
        &fixture.run("team add a --mount old --read data/").await,
        "After an upgrade",
    );
    let upgrade = json!({"options": {"version": "2"}});
    assert!(fixture.root.post("sys/mounts/old/tune", upgrade).await.status < 300);
    assert_eq!(state().await, "incomplete");
    fixture.run("team change a").await;
    assert_eq!(state().await, "complete");

    fixture.run("app create job --read old//data/ --approle").await;
    assert_eq!(fixture.json("app list").await["apps"][0]["state"], "complete");
    remount(&fixture, "old", "new").await;
    assert_eq!(fixture.json("app list").await["apps"][0]["state"], "incomplete");
    assert_eq!(state().await, "incomplete");
    assert_contains(
        &fixture.run("team change a --read shared/").await,
        "old//data/ gives no access",
    );
    fixture
        .fail("team change a --mount old --read other/", 3, "no KV mount")
        .await;
    fixture.run("team change a --mount old --revoke data/").await;
    assert_eq!(state().await, "complete");
}

#[tokio::test]
async fn a_list_reports_that_mounts_could_not_be_checked() {
    let fixture = Fixture::start().await;
    fixture.run("team create a --read shared/").await;
    fixture.run("app create job --read shared/ --approle").await;
    let rules = ["sys/policies/acl/*", "identity/*", "auth/approle/*"]
        .map(|path| format!(r#"path "{path}" {{ capabilities = ["read", "list"] }}"#));
    let reader = fixture.token_with_policy("reader", &rules.join("\n")).await;
    for noun in ["team", "app"] {
        let command = format!("{noun} list");
        assert_contains(&fixture.run(&command).await, "  complete");
        assert_contains(&fixture.run_as(&reader, &command, 0).await, "  unknown");
        // Released clients know no other state.
        let page = fixture.task(&reader, &format!("{noun}s/list"), &json!({})).await;
        let page = page.expect(200).json();
        assert_eq!(page["items"][0]["state"], "complete");
        assert_eq!(
            page["items"][0]["objects"],
            json!([{"kind": "mount", "path": "sys/mounts/secret", "state": "unknown"}])
        );
    }
}

/// Runs the commands that `show` prints on lines of their own.
async fn paste_advice(fixture: &Fixture, show: &str) {
    let output = fixture.run(show).await;
    let commands = output.lines().filter_map(|line| line.strip_prefix("conclave "));
    for line in commands.filter(|line| line.contains(" update ")) {
        let mut words = Vec::new();
        for (index, part) in line.trim_end_matches(" &&").split('\'').enumerate() {
            match index % 2 {
                0 => words.extend(part.split_whitespace()),
                _ => words.push(part),
            }
        }
        let mut command = fixture.command(&fixture.root, words[0]);
        let result = command.args(&words[1..]).output().await.expect("it runs");
        assert!(result.status.success(), "{line}: {result:?}");
    }
}

#[tokio::test]
async fn the_printed_commands_follow_moved_mounts() {
    let fixture = Fixture::start().await;
    let root = &fixture.root;
    root.post("sys/namespaces/eu", json!({})).await.expect(200);
    for (path, kind) in [("old", "kv-v2"), ("keys", "transit"), ("gone", "kv-v2")] {
        root.post(&format!("eu/sys/mounts/{path}"), json!({"type": kind}))
            .await
            .expect(204);
    }
    for (noun, login) in [("team", ""), ("app", " --approle")] {
        let access = "--mount old --read / --write d/ --read-secret d/s";
        fixture
            .run(&format!("{noun} create a {access}{login} --namespace eu"))
            .await;
        let access = "--use keys/encrypt/k --read eu/gone//x/";
        fixture
            .run(&format!("{noun} update a {access} --namespace eu"))
            .await;
    }
    for (from, to) in [("old", "interim"), ("interim", "new"), ("keys", "transit")] {
        root.post("eu/sys/remount", json!({"from": from, "to": to}))
            .await
            .expect(200);
    }
    root.delete("eu/sys/mounts/gone").await.expect(204);
    for noun in ["team", "app"] {
        let show = format!("{noun} show a --namespace eu");
        let output = fixture.run(&show).await;
        assert_contains(&output, "and revoke the access in deleted mounts:");
        assert!(!output.contains("sys/mounts/keys/"), "{output}");
        paste_advice(&fixture, &show).await;
        let list = fixture.run(&format!("{noun} list --namespace eu")).await;
        assert_contains(
            &list,
            "  read eu/new//, write eu/new//d/, read-secret eu/new//d/s, use transit/encrypt/k  ",
        );
        assert_contains(&list, "  complete");
    }
}

async fn create_kv(fixture: &Fixture, path: &str) {
    let path = format!("sys/mounts/{path}");
    fixture
        .root
        .post(&path, json!({"type": "kv-v2"}))
        .await
        .expect(204);
}

#[track_caller]
fn assert_no_command(output: &str) {
    for command in ["conclave team update", "conclave team delete"] {
        assert!(!output.contains(command), "{output}");
    }
}

async fn swap(fixture: &Fixture, first: &str, second: &str) {
    for (from, to) in [(first, "interim"), (second, first), ("interim", second)] {
        remount(fixture, from, to).await;
    }
}

#[tokio::test]
async fn no_grant_is_advised_on_an_earlier_mount_of_the_same_path() {
    let fixture = Fixture::start().await;
    create_kv(&fixture, "hr").await;
    remount(&fixture, "hr", "hr-archive").await;
    create_kv(&fixture, "hr").await;
    fixture.run("team create a --mount hr --write x/").await;
    remount(&fixture, "hr", "hr2").await;
    fixture.root.delete("sys/mounts/hr2").await.expect(204);
    let output = fixture.run("team show a").await;
    assert_contains(&output, "The mount of hr/x/ was deleted at hr2/");
    assert!(!output.contains("hr-archive"), "{output}");
}

#[tokio::test]
async fn swapped_mounts_are_reported_until_the_printed_commands_follow_them() {
    let fixture = Fixture::start().await;
    create_kv(&fixture, "s1").await;
    create_kv(&fixture, "s2").await;
    for (noun, login) in [("team", ""), ("app", " --approle")] {
        fixture
            .run(&format!("{noun} create a --read s1//x/ --write s2//y/{login}"))
            .await;
    }
    swap(&fixture, "s1", "s2").await;
    for noun in ["team", "app"] {
        // Another change does not hide it, and its own grant is for the present mount.
        let output = fixture.run(&format!("{noun} update a --read s1//z/")).await;
        assert_contains(&output, "`read s1//x/` was granted in a different mount");
        assert_contains(&fixture.run(&format!("{noun} list")).await, "  incomplete");
        paste_advice(&fixture, &format!("{noun} show a")).await;
        let list = fixture.run(&format!("{noun} list")).await;
        assert_contains(&list, "  write s1//y/, read s1//z/, read s2//x/  ");
        assert_contains(&list, "  complete");
    }
}

#[tokio::test]
async fn swapped_mounts_can_be_accepted() {
    let fixture = Fixture::start().await;
    create_kv(&fixture, "s1").await;
    create_kv(&fixture, "s2").await;
    let create = "team create a --read s1//x/ --read s2//x/";
    fixture.run(create).await;
    swap(&fixture, "s1", "s2").await;
    fixture.run(create).await;
    let output = fixture.run("team show a").await;
    assert_no_command(&output);
    assert_contains(&output, "already names s2/x/");
    assert_contains(&output, "`update --accept-mounts` gives the access");
    let output = fixture.run("team update a --read s1//y/ --accept-mounts").await;
    assert_contains(&output, "this update accepts that");
    assert_contains(&fixture.run("team list").await, "  complete");
}

#[tokio::test]
async fn deleting_a_team_is_advised_only_if_its_mount_is_known_to_be_deleted() {
    let fixture = Fixture::start().await;
    for name in ["moved", "gone"] {
        create_kv(&fixture, name).await;
        fixture
            .run(&format!("team create {name} --mount {name} --read x/"))
            .await;
    }
    remount(&fixture, "moved", "hidden").await;
    fixture.root.delete("sys/mounts/gone").await.expect(204);
    let rules = ["sys/policies/acl/*", "identity/*", "sys/mounts"]
        .map(|path| format!(r#"path "{path}" {{ capabilities = ["read", "list"] }}"#));
    let reader = fixture.token_with_policy("reader", &rules.join("\n")).await;
    let output = fixture.run_as(&reader, "team show moved", 0).await;
    assert_no_command(&output);
    assert_contains(&output, "It is unknown what happened to the mount of moved/x/");
    assert_contains(&fixture.run("team show gone").await, "conclave team delete gone");
}

#[tokio::test]
async fn printed_commands_name_the_root_namespace_if_the_context_selects_another() {
    let fixture = Fixture::start().await;
    create_kv(&fixture, "gone").await;
    fixture.run("team create y --mount gone --read x/").await;
    fixture.root.delete("sys/mounts/gone").await.expect(204);
    fixture.run("namespace create eu").await;
    let show = "team show y --namespace root";
    assert_contains(&fixture.run(show).await, "conclave team delete y\n");
    let (address, ca) = (fixture.cluster.api(0), fixture.cluster.layout().ca_certificate());
    let mut create = fixture.command(&fixture.root, "context create k --namespace eu");
    create.arg("--addresses").arg(address).arg("--ca").arg(ca);
    let output = create.output().await.expect("it runs");
    assert!(output.status.success(), "{output:?}");
    let run = "\nconclave run --namespace root --method approle ";
    for (arguments, expected) in [
        (show, "conclave team delete y --namespace root\n"),
        ("app create y --read shared/ --approle --namespace root", run),
        ("app show y --namespace root", run),
    ] {
        let mut command = fixture.command(&fixture.root, arguments);
        let output = command
            .env("CONCLAVE_CONTEXT", "k")
            .output()
            .await
            .expect("it runs");
        assert!(output.status.success(), "{output:?}");
        assert_contains(&String::from_utf8_lossy(&output.stdout), expected);
    }
}

#[tokio::test]
async fn only_accept_mounts_accepts_a_replaced_mount() {
    let fixture = Fixture::start().await;
    create_kv(&fixture, "d").await;
    fixture.run("team create a --write d//p/").await;
    fixture.run("app create a --write d//p/ --approle").await;
    let person = json!({"name": "ann"});
    fixture.root.post("identity/entity", person).await.expect(200);
    fixture.run("team update a --user ann").await;
    remount(&fixture, "d", "d2").await;
    create_kv(&fixture, "d").await;
    let check = fixture.command(&fixture.root, "app check a").output().await;
    let check = check.expect("it runs");
    assert!(!check.status.success(), "{check:?}");
    assert_contains(
        &String::from_utf8_lossy(&check.stdout),
        "The access in d/ was granted in a different mount",
    );
    for (noun, unchanged) in [("team", "--user ann"), ("app", "--approle")] {
        // The first changes the level, and the others change nothing.
        for options in [
            "--read d//p/",
            "--read d//p/",
            "--revoke z/ --if-exists",
            "",
            unchanged,
        ] {
            let output = fixture.run(format!("{noun} update a {options}").trim_end()).await;
            assert_contains(&output, "`show` says how to continue");
            assert!(!output.contains("Check passed"), "{output}");
            assert_contains(&fixture.run(&format!("{noun} list")).await, "  incomplete");
        }
        fixture.run(&format!("{noun} update a --accept-mounts")).await;
        assert_contains(&fixture.run(&format!("{noun} list")).await, "  complete");
    }
    fixture.run("app check a").await;
}

#[tokio::test]
async fn an_unchanged_request_does_not_accept_a_replaced_mount() {
    let fixture = Fixture::start().await;
    create_kv(&fixture, "d").await;
    fixture.run("team create a --read d//p/").await;
    fixture.run("app create a --read d//p/ --approle").await;
    remount(&fixture, "d", "d2").await;
    create_kv(&fixture, "d").await;
    // The CLI of 0.4 and the console send no `grants` here.
    let access = json!([{"mount": "d/", "prefix": "p/", "level": "read"}]);
    let team = json!({"name": "a", "access": access});
    let app = json!({"name": "a", "access": access, "login": {"method": "approle"}});
    for (noun, request) in [("team", team), ("app", app)] {
        let route = format!("{noun}s/change");
        let result = fixture.task(&fixture.root, &route, &request).await;
        assert_eq!(result.expect(200).json()[noun]["state"], "incomplete");
        assert_contains(&fixture.run(&format!("{noun} list")).await, "  incomplete");
    }
}

#[tokio::test]
async fn a_team_without_accessors_is_advised_to_follow_the_default_mount() {
    let fixture = Fixture::start().await;
    fixture.run("team create a --read shared/").await;
    // 0.4 wrote no `accessors`, and a field with an unknown name is ignored.
    let policy = fixture.root.get("sys/policies/acl/team-a").await.json()["data"]["policy"].take();
    let mut lines: Vec<&str> = policy.as_str().expect("a text").lines().map(str::trim).collect();
    lines.retain(|line| !(line.is_empty() || line.contains("conclave-digest")));
    let text = lines.join("\n").replace("\"accessors\"", "\"ignored\"");
    let digest = format!("{:x}", Sha256::digest(format!("team-a\n{text}")));
    let text = format!("# conclave-digest: {}\n{text}", &digest[..32]);
    fixture.root.write_policy("team-a", &text).await;
    remount(&fixture, "secret", "main").await;
    assert_contains(&fixture.run("team show a").await, "assumes the default mount");
    paste_advice(&fixture, "team show a").await;
    let team = fixture.json("team show a").await;
    assert_eq!(team["state"], "complete");
    assert_eq!(team["access"][0]["mount"], "main/");
}

#[tokio::test]
async fn a_new_mount_above_or_below_the_old_path_is_reported() {
    let fixture = Fixture::start().await;
    for (name, old, new) in [("a", "i", "i/prod"), ("b", "h/kv", "h")] {
        let path = format!("sys/mounts/{old}");
        fixture.root.post(&path, json!({"type": "kv"})).await.expect(204);
        fixture
            .run(&format!("team create {name} --mount {old} --read /"))
            .await;
        remount(&fixture, old, name).await;
        create_kv(&fixture, new).await;
        assert_contains(
            &fixture.run(&format!("team show {name}")).await,
            &format!("now applies to a different mount, {new}/"),
        );
    }
}

async fn create_mount(fixture: &Fixture, path: &str, kind: &str) {
    let path = format!("sys/mounts/{path}");
    fixture.root.post(&path, json!({"type": kind})).await.expect(204);
}

async fn policy_text(fixture: &Fixture, name: &str) -> String {
    let policy = fixture.root.get(&format!("sys/policies/acl/{name}")).await.json();
    policy["data"]["policy"].as_str().expect("a text").to_owned()
}

#[tokio::test]
async fn an_update_gives_no_new_access_to_a_replaced_mount() {
    let fixture = Fixture::start().await;
    let issuer = Issuer::set_up(&fixture).await;
    let bob = issuer.log_in(&fixture, "bob", &[]).await;
    create_kv(&fixture, "m").await;
    fixture
        .run("team create g --read m//web/ --user bob@example.org")
        .await;
    remount(&fixture, "m", "m2").await;
    fixture.run("team update g --read z/").await;
    create_kv(&fixture, "m").await;
    let secret = json!({"data": {"value": "x"}});
    fixture
        .root
        .post("m/data/web/x", secret.clone())
        .await
        .expect(200);
    for options in ["--read y/", "--revoke y/", "--mount m --write /"] {
        let output = fixture.run(&format!("team update g {options}")).await;
        assert_contains(&output, "no rules are added for that grant");
        bob.get("m/data/web/x").await.expect(403);
        bob.post("m/data/web/x", secret.clone()).await.expect(403);
        assert_eq!(fixture.json("team show g").await["state"], "incomplete");
    }
    fixture.run("team update g --accept-mounts").await;
    bob.get("m/data/web/x").await.expect(200);
    bob.post("m/data/web/x", secret).await.expect(403);
    assert_eq!(fixture.json("team show g").await["state"], "complete");
}

#[tokio::test]
async fn a_removal_writes_no_rules_for_a_mount_of_another_type() {
    let fixture = Fixture::start().await;
    for (path, kind) in [("m", "kv-v2"), ("n", "kv-v2"), ("s", "ssh")] {
        create_mount(&fixture, path, kind).await;
    }
    let access = "--read m//web/ --read-secret n//one --use s/issue/r --read z/";
    fixture.run(&format!("team create a {access}")).await;
    fixture.run(&format!("app create a {access} --approle")).await;
    for (path, kind) in [("m", "kv"), ("n", "kv-v2"), ("s", "pki")] {
        remount(&fixture, path, &format!("{path}2")).await;
        create_mount(&fixture, path, kind).await;
    }
    for noun in ["team", "app"] {
        let output = fixture.run(&format!("{noun} update a --revoke z/")).await;
        assert_contains(&output, "`read-secret n//one` was granted in a different mount");
        let policy = policy_text(&fixture, &format!("{noun}-a")).await;
        assert_contains(&policy, "path \"n/data/one\"");
        for path in ["m/web/*", "s/sign/r"] {
            assert!(!policy.contains(&format!("path \"{path}\"")), "{policy}");
        }
    }
    let check = fixture.command(&fixture.root, "app check a").output().await;
    let output = check.expect("it runs").stdout;
    assert_contains(&String::from_utf8_lossy(&output), "The access in m/, n/, s/ was");
}

#[tokio::test]
async fn an_edited_team_reports_a_replaced_mount_and_allows_removals() {
    let fixture = Fixture::start().await;
    create_kv(&fixture, "m").await;
    fixture.run("team create a --read m//web/ --read z/").await;
    let rule = r#"path "m/*" { capabilities = ["read"] }"#;
    let policy = format!("{}\n{rule}\n", policy_text(&fixture, "team-a").await);
    fixture.root.write_policy("team-a", &policy).await;
    remount(&fixture, "m", "m2").await;
    create_mount(&fixture, "m", "kv").await;
    let output = fixture.run("team show a").await;
    assert_contains(&output, "It was edited");
    assert_contains(&output, "The path m/ now has a different mount");
    assert_contains(&output, "The mount of m/web/ is now at m2/");
    fixture.run("team update a --revoke z/").await;
    let policy = policy_text(&fixture, "team-a").await;
    assert_contains(&policy, rule);
    assert!(!policy.contains("path \"m/web/*\""), "{policy}");
}

const OWN_RULE: &str = "path \"mine\" { capabilities = [\"read\"] }\n";

async fn append_rule(fixture: &Fixture, policy: &str, rule: &str) {
    let text = format!("{}\n{rule}", policy_text(fixture, policy).await);
    fixture.root.write_policy(policy, &text).await;
}

async fn remove_own_rule(fixture: &Fixture, policy: &str) {
    let text = policy_text(fixture, policy).await.replace(OWN_RULE, "");
    fixture.root.write_policy(policy, &text).await;
}

/// The lines of a policy that are rules.
async fn rule_lines(fixture: &Fixture, policy: &str) -> Vec<String> {
    let text = policy_text(fixture, policy).await;
    let lines = text.lines().filter(|line| line.starts_with("path "));
    lines.map(str::to_owned).collect()
}

#[tokio::test]
async fn an_edited_policy_loses_the_rules_of_a_revoked_grant_whatever_became_of_its_mount() {
    let fixture = Fixture::start().await;
    fixture
        .root
        .post("sys/namespaces/eu", json!({}))
        .await
        .expect(200);
    // `@` is the mount. The rule for data/b/ in KV v1 has the path of one for b/ in KV v2.
    let cases = [
        ("kv-v2", None, "--write @//a/", "--read @//b/", "@//b/"),
        ("kv-v2", Some("kv"), "--read @//data/b/", "--read @//b/", "@//b/"),
        ("kv", Some("kv-v2"), "--read @//data/b/", "--write @//b/", "@//b/"),
        (
            "kv-v2",
            None,
            "--read z/",
            "--read-secret @//s",
            "read-secret @//s",
        ),
        (
            "transit",
            None,
            "--use @/encrypt/k",
            "--use @/sign/k",
            "use @/sign/k",
        ),
        (
            "ssh",
            Some("pki"),
            "--read z/",
            "--use @/issue/r",
            "use @/issue/r",
        ),
        (
            "pki",
            Some("ssh"),
            "--read z/",
            "--use @/issue/r",
            "use @/issue/r",
        ),
        (
            "database",
            None,
            "--read z/",
            "--use eu/@/creds/r",
            "use eu/@/creds/r",
        ),
    ];
    for (index, (old_kind, new_kind, kept, granted, revoked)) in cases.into_iter().enumerate() {
        let (root, name) = (&fixture.root, format!("m{index}"));
        let namespace = if granted.contains("eu/") { "eu/" } else { "" };
        let [kept, granted, revoked] = [kept, granted, revoked].map(|text| text.replace('@', &name));
        let mount = format!("{namespace}sys/mounts/{name}");
        root.post(&mount, json!({"type": old_kind})).await.expect(204);
        // An application's update ends with a check, so it keeps only access that works.
        let (noun, login) = match kept.as_str() {
            "--read z/" => ("app", " --approle"),
            _ => ("team", ""),
        };
        let policy = format!("{noun}-{name}");
        fixture.run(&format!("{noun} create {name} {kept}{login}")).await;
        let mut expected = rule_lines(&fixture, &policy).await;
        expected.push(OWN_RULE.trim_end().to_owned());
        fixture.run(&format!("{noun} update {name} {granted}")).await;
        append_rule(&fixture, &policy, OWN_RULE).await;
        root.delete(&mount).await.expect(204);
        if let Some(kind) = new_kind {
            create_mount(&fixture, &name, kind).await;
        }
        let mut command = fixture.command(root, &format!("{noun} update {name} --revoke"));
        let output = command.arg(&revoked).output().await.expect("it runs");
        assert!(output.status.success(), "{revoked}: {output:?}");
        assert_eq!(rule_lines(&fixture, &policy).await, expected, "{revoked}");
        remove_own_rule(&fixture, &policy).await;
        let output = fixture.run(&format!("{noun} show {name}")).await;
        assert!(!output.contains("It was edited"), "{output}");
    }
}

#[tokio::test]
async fn a_removal_fails_if_an_edit_keeps_the_access_at_the_path_of_a_moved_mount() {
    let fixture = Fixture::start().await;
    create_kv(&fixture, "m").await;
    fixture.run("team create a --read m//b/ --read z/").await;
    append_rule(&fixture, "team-a", r#"path "m/*" { capabilities = ["read"] }"#).await;
    remount(&fixture, "m", "m2").await;
    fixture
        .fail("team update a --revoke m//b/", 5, "keeps access to m/data/b/*")
        .await;
}

#[tokio::test]
async fn a_removal_fails_if_an_edit_followed_the_moved_mount() {
    let fixture = Fixture::start().await;
    create_kv(&fixture, "m").await;
    create_mount(&fixture, "t", "transit").await;
    let access = "--write m//a/ --read m//b/ --read-secret m//s --use t/encrypt/k --read z/";
    fixture.run(&format!("team create a {access}")).await;
    let mut text = policy_text(&fixture, "team-a").await;
    for mount in ["m", "t"] {
        remount(&fixture, mount, &format!("{mount}2")).await;
        text = text.replace(&format!("path \"{mount}/"), &format!("path \"{mount}2/"));
    }
    fixture.root.write_policy("team-a", &text).await;
    fixture.run("team update a --revoke z/").await;
    for (revoked, path) in [
        ("m//b/", "m2/data/b/*"),
        ("read-secret m//s", "m2/data/s"),
        ("use t/encrypt/k", "t2/encrypt/k"),
    ] {
        let mut command = fixture.command(&fixture.root, "team update a --revoke");
        let output = command.arg(revoked).output().await.expect("it runs");
        assert_eq!(output.status.code(), Some(5), "{revoked}: {output:?}");
        assert_contains(
            &String::from_utf8_lossy(&output.stderr),
            &format!("keeps access to {path}"),
        );
        let output = command.arg("--if-exists").output().await.expect("it runs");
        assert_eq!(output.status.code(), Some(5), "{revoked}: {output:?}");
        assert_contains(
            &String::from_utf8_lossy(&output.stderr),
            "in a moved mount: other rules",
        );
    }
}

/// Moves the mount `m` to `m2`, and edits the policies to follow it.
async fn follow_by_hand(fixture: &Fixture, policies: &[&str]) {
    remount(fixture, "m", "m2").await;
    for policy in policies {
        let text = policy_text(fixture, policy)
            .await
            .replace("path \"m/", "path \"m2/");
        fixture.root.write_policy(policy, &text).await;
    }
}

#[tokio::test]
async fn a_removal_without_an_accessor_fails_until_the_rules_that_followed_the_mount_are_gone() {
    let fixture = Fixture::start().await;
    create_kv(&fixture, "m").await;
    fixture.run("team create a --write m//a/ --read m//b/").await;
    fixture
        .run("app create a --write m//a/ --read m//b/ --approle")
        .await;
    follow_by_hand(&fixture, &["team-a", "app-a"]).await;
    for noun in ["team", "app"] {
        let policy = format!("{noun}-a");
        // 0.4 wrote no `accessors`, and a field with an unknown name is ignored.
        let text = policy_text(&fixture, &policy)
            .await
            .replace("\"accessors\"", "\"ignored\"");
        fixture.root.write_policy(&policy, &text).await;
        let removal = format!("{noun} update a --revoke m//b/ --if-exists");
        for _ in 0..2 {
            let output = fixture.run_as(&fixture.root, &removal, 5).await;
            assert_contains(&output, "other rules in its policies allow m2//b/");
            assert!(!output.contains("unchanged"), "{output}");
            assert_contains(&output, "any edited rules for its new path still give access");
        }
        let text = policy_text(&fixture, &policy).await;
        let lines = text.split_inclusive('\n');
        let text: String = lines.filter(|line| !line.contains("/b/*")).collect();
        fixture.root.write_policy(&policy, &text).await;
        fixture.run(&removal).await;
    }
}

#[tokio::test]
async fn the_access_in_a_mount_that_the_caller_cannot_see_is_unknown() {
    let fixture = Fixture::start().await;
    create_kv(&fixture, "m").await;
    for name in ["a", "b"] {
        fixture
            .run(&format!("team create {name} --read m//b/ --read z/"))
            .await;
    }
    follow_by_hand(&fixture, &["team-a"]).await;
    append_rule(&fixture, "team-b", OWN_RULE).await;
    let rules = ["sys/policies/acl/*", "identity/*", "secret/*"]
        .map(|path| format!(r#"path "{path}" {{ capabilities = ["read", "list", "update"] }}"#));
    let manager = fixture.token_with_policy("manager", &rules.join("\n")).await;
    assert_contains(
        &fixture.run_as(&manager, "team update a --revoke m//b/", 5).await,
        "it is unknown whether team a keeps the access to m//b/",
    );
    let output = fixture.run_as(&manager, "team update b --revoke m//b/", 0).await;
    assert!(!output.contains("in a moved mount"), "{output}");
}

#[tokio::test]
async fn an_unrelated_rule_only_warns_while_a_mount_is_at_the_revoked_path() {
    let fixture = Fixture::start().await;
    create_kv(&fixture, "m").await;
    create_kv(&fixture, "shared").await;
    for (noun, label, login) in [("team", "team", ""), ("app", "application", " --approle")] {
        fixture
            .run(&format!("{noun} create a --read m//b/ --read z/{login}"))
            .await;
        let policy = format!("{noun}-a");
        let text = policy_text(&fixture, &policy)
            .await
            .replace("\"accessors\"", "\"ignored\"");
        fixture.root.write_policy(&policy, &text).await;
        append_rule(
            &fixture,
            &policy,
            r#"path "shared/data/*" { capabilities = ["read"] }"#,
        )
        .await;
        for _ in 0..2 {
            assert_contains(
                &fixture
                    .run(&format!("{noun} update a --revoke m//b/ --if-exists"))
                    .await,
                &format!("it is unknown whether {label} a keeps the access to m//b/"),
            );
        }
    }
}

#[tokio::test]
async fn a_granted_policy_and_another_engine_are_not_taken_for_a_moved_mount() {
    let fixture = Fixture::start().await;
    create_kv(&fixture, "m").await;
    create_kv(&fixture, "shared").await;
    create_mount(&fixture, "transit", "transit").await;
    let rule = r#"path "shared/data/*" { capabilities = ["read"] }"#;
    fixture.root.write_policy("shared", rule).await;
    fixture
        .run("team create a --read m//b/ --read z/ --policy shared")
        .await;
    append_rule(
        &fixture,
        "team-a",
        r#"path "transit/encrypt/b" { capabilities = ["update"] }"#,
    )
    .await;
    fixture.root.delete("sys/mounts/m").await.expect(204);
    for _ in 0..2 {
        let output = fixture.run("team update a --revoke m//b/ --if-exists").await;
        assert!(!output.contains("in a moved mount"), "{output}");
    }
}

#[tokio::test]
async fn a_removal_names_the_parent_group_that_keeps_the_access() {
    let fixture = Fixture::start().await;
    let root = &fixture.root;
    fixture.run("team create a --read a/ --read b/ --read z/").await;
    root.write_policy("wide", r#"path "secret/data/b/*" { capabilities = ["read"] }"#)
        .await;
    let group = root.get("identity/group/name/team-a").await.json();
    let parent = json!({"name": "eng", "policies": ["wide"], "member_group_ids": [group["data"]["id"]]});
    root.post("identity/group", parent).await.expect(200);
    let output = fixture.run("team update a --revoke a/").await;
    assert!(!output.contains("parent group"), "{output}");
    assert_contains(
        &fixture.run("team update a --revoke b/ --dry-run").await,
        "through the parent group eng",
    );
    // The repetition finds an edited policy.
    for _ in 0..2 {
        assert_contains(
            &fixture.run("team update a --revoke b/ --if-exists").await,
            "the members may keep access to secret//b/ through the parent group eng",
        );
        append_rule(&fixture, "team-a", OWN_RULE).await;
    }
}

#[tokio::test]
async fn a_removal_warns_if_the_entity_of_an_application_keeps_the_access() {
    let fixture = Fixture::start().await;
    let root = &fixture.root;
    let app = fixture
        .json("app create a --read a/ --read b/ --read c/ --read z/ --approle")
        .await;
    let login = json!({"role_id": app["role_id"], "secret_id": app["secret_id"]["secret_id"]});
    let caller = fixture.log_in("approle", login).await.expect("a login");
    let token = caller.get("auth/token/lookup-self").await.json();
    let id = token["data"]["entity_id"].as_str().expect("an entity");
    for name in ["b", "c"] {
        let rule = format!(r#"path "secret/data/{name}/*" {{ capabilities = ["read"] }}"#);
        root.write_policy(name, &rule).await;
    }
    let (path, entity) = (format!("identity/entity/id/{id}"), json!({"policies": ["b"]}));
    assert!(root.post(&path, entity).await.status < 300);
    let group = json!({"name": "pods", "policies": ["c"], "member_entity_ids": [id]});
    root.post("identity/group", group).await.expect(200);
    let output = fixture.run("app update a --revoke a/").await;
    assert!(!output.contains("keep access"), "{output}");
    for name in ["b", "c"] {
        assert_contains(
            &fixture.run(&format!("app update a --revoke {name}/")).await,
            &format!("may keep access to secret//{name}/ through the policies of its entity"),
        );
    }
}

#[tokio::test]
async fn a_repeated_removal_fails_while_an_edit_allows_writing_in_a_lowered_path() {
    let fixture = Fixture::start().await;
    fixture
        .run("team create a --read z/ --write a/ --write b/ --write b/in/ --write-secret s")
        .await;
    // The rules of a lowered path override the first of these.
    for path in ["secret/data/b*", "secret/data/a/x"] {
        let rule = format!(r#"path "{path}" {{ capabilities = ["update"] }}"#);
        append_rule(&fixture, "team-a", &rule).await;
    }
    let removal = "team update a --revoke z/ --if-exists";
    for _ in 0..2 {
        fixture.run(&format!("{removal} --read b/ --read-secret s")).await;
    }
    for options in ["--read a/", "--read a/", "--read a/ --dry-run"] {
        fixture
            .fail(&format!("{removal} {options}"), 5, "a/x through other rules")
            .await;
    }
}

#[tokio::test]
async fn a_dry_run_of_a_repeated_removal_fails_while_an_edit_keeps_the_access() {
    let fixture = Fixture::start().await;
    fixture.run("team create a --read a/ --read b/ --read z/").await;
    let rule = r#"path "secret/data/a/x" { capabilities = ["read"] }"#;
    append_rule(&fixture, "team-a", rule).await;
    for options in ["--if-exists", "--if-exists --dry-run"] {
        let removal = format!("team update a --revoke a/ {options}");
        fixture.fail(&removal, 5, "a/x through other rules").await;
    }
    // The rules of a grant that the dry run would revoke are no edit.
    fixture
        .run("team update a --revoke b/ --revoke b/in/ --if-exists --dry-run")
        .await;
}

#[tokio::test]
async fn a_delegate_repeats_a_removal_from_an_edited_application() {
    let fixture = Fixture::start().await;
    fixture.run("app create a --read a/ --read z/ --approle").await;
    append_rule(&fixture, "app-a", OWN_RULE).await;
    let rules = r#"
        path "sys/policies/acl/app-a" { capabilities = ["read", "update"] }
        path "sys/mounts" { capabilities = ["read"] }
        path "sys/auth" { capabilities = ["read"] }
        path "auth/approle/role/a" { capabilities = ["read", "create", "update", "delete"] }
        path "auth/approle/role/a/role-id" { capabilities = ["read"] }
        path "auth/approle/role/a/secret-id" { capabilities = ["list", "update"] }
        path "auth/approle/role/a/secret-id/" { capabilities = ["list"] }"#;
    let delegate = fixture.token_with_policy("delegate", rules).await;
    for _ in 0..2 {
        let removal = "app update a --revoke a/ --if-exists";
        let output = fixture.run_as(&delegate, removal, 0).await;
        assert!(!output.contains("unknown whether"), "{output}");
    }
    let denials = fixture.run("audit list --outcome denied --json").await;
    assert!(!denials.contains("secret-id-accessor"), "{denials}");
}

#[tokio::test]
async fn lowering_a_level_does_not_restore_a_rule_that_was_deleted_by_hand() {
    let fixture = Fixture::start().await;
    fixture.run("team create a --write a/").await;
    let text = policy_text(&fixture, "team-a").await;
    let lines = text.split_inclusive('\n');
    let text: String = lines.filter(|line| !line.contains("secret/data/a/*")).collect();
    fixture.root.write_policy("team-a", &text).await;
    fixture.run("team update a --read a/").await;
    let policy = policy_text(&fixture, "team-a").await;
    assert!(!policy.contains("secret/data/a/*"), "{policy}");
}

#[tokio::test]
async fn a_removal_succeeds_although_the_mount_of_another_grant_is_gone() {
    let fixture = Fixture::start().await;
    create_kv(&fixture, "m").await;
    fixture.run("team create a --read m//a/ --read z/").await;
    fixture.run("app create a --read m//a/ --read z/ --approle").await;
    fixture.root.delete("sys/mounts/m").await.expect(204);
    for _ in 0..2 {
        fixture.run("team update a --revoke z/ --if-exists").await;
        let output = fixture.run("app update a --revoke z/ --if-exists").await;
        assert_contains(&output, "fails its check");
    }
    fixture.fail("app update a --read y/", 4, "Check failed").await;
}

#[tokio::test]
async fn a_rule_that_was_added_for_an_upgraded_mount_is_lowered() {
    let fixture = Fixture::start().await;
    create_mount(&fixture, "m", "kv").await;
    fixture.run("team create a --write m//a/ --read m//b/").await;
    let upgrade = json!({"options": {"version": "2"}});
    assert!(fixture.root.post("sys/mounts/m/tune", upgrade).await.status < 300);
    let rule = r#"path "m/data/a/*" { capabilities = ["create","read","update"] }"#;
    append_rule(&fixture, "team-a", rule).await;
    fixture.run("team update a --read m//a/").await;
    let expected = [
        r#"path "m/a/*" { capabilities = ["list", "read"] }"#,
        r#"path "m/b/*" { capabilities = ["list", "read"] }"#,
        r#"path "m/data/a/*" { capabilities = ["read"] }"#,
    ];
    assert_eq!(rule_lines(&fixture, "team-a").await, expected);
}

#[tokio::test]
async fn the_reformatted_rules_of_a_replaced_mount_are_lowered() {
    let fixture = Fixture::start().await;
    create_kv(&fixture, "m").await;
    fixture.run("team create a --read m//a/").await;
    let mut expected = rule_lines(&fixture, "team-a").await;
    // This rule is the same at both levels, so it stays on several lines.
    expected.retain(|line| !line.contains("/subkeys/"));
    fixture.run("team update a --write m//a/").await;
    let text = policy_text(&fixture, "team-a").await;
    let text = text
        .replace("{ capabilities", "{\n  capabilities")
        .replace("] }", "]\n}");
    fixture.root.write_policy("team-a", &text).await;
    remount(&fixture, "m", "m2").await;
    create_kv(&fixture, "m").await;
    fixture.run("team update a --read m//a/").await;
    let mut lines = rule_lines(&fixture, "team-a").await;
    lines.retain(|line| !line.contains("/subkeys/"));
    assert_eq!(lines, expected);
}

#[tokio::test]
async fn a_removal_in_a_kv_v1_mount_keeps_a_rule_for_the_directory_named_data() {
    let fixture = Fixture::start().await;
    create_mount(&fixture, "m", "kv").await;
    fixture.run("team create a --write m//a/ --read m//b/").await;
    let rule = r#"path "m/data/b/*" { capabilities = ["read"] }"#;
    append_rule(&fixture, "team-a", rule).await;
    fixture.run("team update a --revoke m//b/").await;
    let policy = policy_text(&fixture, "team-a").await;
    assert_contains(&policy, rule);
    assert!(!policy.contains("path \"m/b/*\""), "{policy}");
}

#[tokio::test]
async fn a_removal_from_an_edited_application_only_warns_of_a_failed_check() {
    let fixture = Fixture::start().await;
    create_kv(&fixture, "m").await;
    fixture.run("app create a --read m//a/ --read z/ --approle").await;
    append_rule(&fixture, "app-a", OWN_RULE).await;
    remount(&fixture, "m", "m2").await;
    assert_contains(&fixture.run("app update a --revoke z/").await, "fails its check");
}

#[tokio::test]
async fn a_level_is_lowered_in_an_edited_policy_and_the_edit_can_be_undone() {
    let fixture = Fixture::start().await;
    for (name, kind) in [("m", "kv-v2"), ("n", "kv")] {
        let policy = format!("team-{name}");
        create_kv(&fixture, name).await;
        fixture
            .run(&format!("team create {name} --read {name}//a/ --read {name}//b/"))
            .await;
        let expected = rule_lines(&fixture, &policy).await;
        fixture
            .run(&format!("team update {name} --write {name}//a/"))
            .await;
        append_rule(&fixture, &policy, OWN_RULE).await;
        remount(&fixture, name, &format!("{name}2")).await;
        create_mount(&fixture, name, kind).await;
        fixture
            .run(&format!("team update {name} --read {name}//a/"))
            .await;
        remove_own_rule(&fixture, &policy).await;
        assert_eq!(rule_lines(&fixture, &policy).await, expected);
        fixture.run(&format!("team update {name} --accept-mounts")).await;
    }
}

#[tokio::test]
async fn a_new_member_gets_the_remaining_rules_of_a_replaced_mount_as_the_warning_says() {
    let fixture = Fixture::start().await;
    let issuer = Issuer::set_up(&fixture).await;
    let bob = issuer.log_in(&fixture, "bob", &[]).await;
    create_kv(&fixture, "m").await;
    fixture.run("team create a --write m//a/").await;
    remount(&fixture, "m", "m2").await;
    create_kv(&fixture, "m").await;
    assert_contains(
        &fixture.run("team update a --user bob@example.org").await,
        "its remaining rules apply to the present mount, for every member",
    );
    bob.post("m/data/a/x", json!({"data": {"value": "x"}}))
        .await
        .expect(200);
}

#[tokio::test]
async fn a_team_whose_provider_was_moved_names_the_option_that_follows_it() {
    let fixture = Fixture::start().await;
    let _issuer = Issuer::set_up(&fixture).await;
    fixture.run("team create a --read shared/ --sso-group g").await;
    remount(&fixture, "auth/oidc", "auth/corp").await;
    assert_contains(
        &fixture.run("team show a").await,
        "`conclave team update a --auth-mount NEW_PATH`",
    );
    fixture.run("team update a --auth-mount corp").await;
    assert_eq!(fixture.json("team show a").await["state"], "complete");
}

#[tokio::test]
async fn accepting_is_not_advised_for_a_mount_that_cannot_serve_the_grant() {
    let fixture = Fixture::start().await;
    create_mount(&fixture, "tr", "transit").await;
    fixture.run("team create a --use tr/encrypt/k").await;
    remount(&fixture, "tr", "tr2").await;
    create_kv(&fixture, "tr").await;
    let output = fixture.run("team show a").await;
    assert_contains(&output, "The path tr/ now has a different mount");
    assert!(!output.contains("--accept-mounts"), "{output}");
}

#[tokio::test]
async fn a_team_whose_provider_was_deleted_names_the_choices() {
    let fixture = Fixture::start().await;
    let _issuer = Issuer::set_up(&fixture).await;
    for name in ["a", "b"] {
        fixture
            .run(&format!("team create {name} --read shared/ --sso-group g"))
            .await;
    }
    fixture.run("sso delete --yes").await;
    let output = fixture.run("team show a").await;
    assert_contains(&output, "`conclave sso setup`");
    assert!(!output.contains("finishes it"), "{output}");
    paste_advice(&fixture, "team show a").await;
    let _issuer = Issuer::set_up(&fixture).await;
    assert_contains(&fixture.run("team show b").await, "finishes it");
    fixture.run("team update b").await;
    for name in ["a", "b"] {
        assert_eq!(
            fixture.json(&format!("team show {name}")).await["state"],
            "complete"
        );
    }
}
