//! `conclave team`.

use super::{Fixture, assert_contains, assert_unchanged, issuer::Issuer, outcomes, readable};
use serde_json::json;

const ADD: &str = "team add payments --write payments/ --sso-group payments";

#[tokio::test]
async fn a_team_can_use_its_prefixes_and_nothing_else() {
    let fixture = Fixture::start().await;
    fixture.fail(ADD, 5, "conclave sso setup").await;
    let issuer = Issuer::set_up(&fixture).await;
    assert_contains(
        &fixture.run(&format!("{ADD} --dry-run")).await,
        "path \"secret/data/payments/*\"",
    );
    assert_eq!(outcomes(&fixture.json(ADD).await), ["created"; 4]);
    assert_unchanged(&fixture.json(&ADD.replace("payments/", "payments")).await);
    fixture
        .fail(
            "team add payments --read shared/",
            5,
            "exists with other settings",
        )
        .await;

    let (ada, bob) = (
        issuer.log_in(&fixture, "ada", &["payments"]).await,
        issuer.log_in(&fixture, "bob", &["sales"]).await,
    );
    assert_eq!(readable(&ada).await, ["payments/prod/db", "payments/dev/db"]);
    assert!(readable(&bob).await.is_empty());
    for (command, code, advice) in [
        (
            "team change payments --remove-user ada@example.org",
            5,
            "through the group auth/oidc//payments",
        ),
        (
            "team change payments --remove-sso-group paymnets",
            3,
            "groups (auth/oidc//payments)",
        ),
        (
            "user delete ada@example.org --yes --if-exists",
            5,
            "conclave user offboard",
        ),
    ] {
        fixture.fail(command, code, advice).await;
    }
    assert!(!fixture.run_as(&ada, "list", 0).await.contains("payments-old"));
    for command in [
        "list payments/",
        "put payments/dev/new --generate --activate",
        "metadata payments/dev/new --set owner=ada",
        "export --prefix payments/dev/",
        "run --prefix payments/dev/ -- /bin/true",
        "delete payments/dev/new --soft --yes",
        "delete payments/dev/new --yes",
    ] {
        fixture.run_as(&ada, command, 0).await;
    }
    ada.get("sys/internal/ui/mounts/secret/payments/prod/db")
        .await
        .expect(200);
    for path in [
        "sys/policies/acl/team-payments",
        "identity/group/name/team-payments",
        "auth/oidc/role/sso",
    ] {
        ada.post(path, json!({})).await.expect(403);
    }

    // A second team and the administrators share the provider's group.
    fixture
        .run("team add readers --read shared/ --sso-group PAYMENTS --sso-group platform")
        .await;
    fixture
        .run("team change payments --read payments/prod/ --write payments/dev/ --revoke payments/")
        .await;
    assert_eq!(
        readable(&ada).await,
        ["payments/prod/db", "payments/dev/db", "shared/key"]
    );
    fixture.run_as(&ada, "put payments/prod/new --generate", 4).await;
    fixture
        .fail(
            "team change payments --revoke payments/dev/x/",
            5,
            "cannot be revoked alone",
        )
        .await;
    assert_contains(
        &fixture.run("team list").await,
        "write payments/dev/, read payments/prod/",
    );
    let page = fixture
        .task(&fixture.root, "teams/list", &json!({"limit": 1}))
        .await
        .expect(200)
        .json();
    assert_eq!(
        (page["items"].as_array().map(Vec::len), &page["next"]),
        (Some(1), &json!("payments"))
    );

    fixture.fail("team remove payments", 2, "--yes").await;
    assert_eq!(
        outcomes(&fixture.json("team remove payments --yes").await),
        ["deleted"; 2]
    );
    assert_eq!(readable(&ada).await, ["shared/key"]);
    fixture.fail("team show payments", 3, "does not exist").await;
    fixture.run("sso remove --yes").await;
    assert_eq!(fixture.json("team show readers").await["state"], "incomplete");
}

#[tokio::test]
async fn read_access_that_overrides_write_access_is_reported() {
    let fixture = Fixture::start().await;
    let issuer = Issuer::set_up(&fixture).await;
    let ada = issuer.log_in(&fixture, "ada", &["payments"]).await;
    let (overlap, put) = (
        "both team oncall and team payments can only read payments/prod/",
        "put payments/prod/new --generate",
    );
    let output = fixture
        .run("team add oncall --read payments/prod/ --user ada@example.org")
        .await;
    assert_contains(&output, "an administrator who is in team oncall can only read");
    assert_contains(&fixture.run(ADD).await, overlap);
    assert!(
        !fixture
            .run("team change oncall --read shared/")
            .await
            .contains(overlap)
    );
    fixture.run_as(&ada, put, 4).await;
    let output = fixture.run("team change payments --write payments/prod/").await;
    assert!(!output.contains("can only read"), "{output}");
    fixture.run_as(&ada, put, 0).await;
    assert_contains(
        &fixture.run("sso setup --admin-group payments").await,
        "rule decides: oncall",
    );
}

#[tokio::test]
async fn named_users_are_resolved_once() {
    let fixture = Fixture::start().await;
    let issuer = Issuer::set_up(&fixture).await;
    let add = "team add oncall --read shared/ --user Ada@example.org --user grace";
    fixture
        .root
        .post("sys/auth/userpass", json!({"type": "userpass"}))
        .await
        .expect(204);
    fixture
        .root
        .post("auth/userpass/users/grace", json!({"password": "correct horse"}))
        .await
        .expect(204);
    fixture.fail(add, 5, "must log in once").await;
    let ada = issuer.log_in(&fixture, "ada", &[]).await;
    let team = fixture.json(add).await["team"].clone();
    assert_unchanged(&fixture.json(add).await);
    let login = fixture
        .root
        .post("auth/userpass/login/grace", json!({"password": "correct horse"}))
        .await;
    let grace = fixture
        .root
        .with(login.json()["auth"]["client_token"].as_str().expect("a token"));
    assert_eq!(
        [readable(&ada).await, readable(&grace).await],
        [["shared/key"]; 2]
    );

    let namesake = issuer
        .log_in_with(&fixture, json!({"sub": "other", "email": "ada@example.org"}))
        .await;
    assert!(readable(&namesake).await.is_empty());
    fixture
        .fail(
            "team add second --read shared/ --user ada@example.org",
            5,
            "several users",
        )
        .await;

    // Deleting an entity is not an edit of the team.
    let grace_id = team["users"][1]["id"].as_str().expect("an ID");
    fixture
        .root
        .delete(&format!("identity/entity/id/{grace_id}"))
        .await
        .expect(204);
    assert_contains(
        &fixture.run("team change oncall --read payments/dev/").await,
        "grace no longer exists",
    );
    assert_eq!(readable(&ada).await, ["payments/dev/db", "shared/key"]);
    fixture
        .run("team change oncall --remove-user ada@example.org")
        .await;
    assert!(readable(&ada).await.is_empty());
}

#[tokio::test]
async fn bad_input_and_missing_permissions_change_nothing() {
    let fixture = Fixture::start().await;
    let _issuer = Issuer::set_up(&fixture).await;
    let rules = r#"path "sys/policies/acl/team-*" { capabilities = ["read", "update"] }"#;
    let (limited, before) = (
        fixture.token_with_policy("limited", rules).await,
        fixture.inventory().await,
    );
    for prefix in [
        "pay*",
        "a/+/b",
        "a\"b",
        "a'b",
        "{{identity.entity.name}}",
        "",
        "/a",
        "a//b",
        "a/../b",
        "a\nb",
        "a\u{202e}",
    ] {
        let request = json!({"name": "a", "access": [{"prefix": prefix, "level": "read"}]});
        fixture
            .task(&fixture.root, "teams/add", &request)
            .await
            .expect(400);
    }
    for name in ["Payments", "a*", "a+b", "a\"", "{{a}}", "a/b", "", "-a"] {
        let request = json!({"name": name, "access": [{"prefix": "a", "level": "read"}]});
        fixture
            .task(&fixture.root, "teams/add", &request)
            .await
            .expect(400);
    }
    fixture
        .fail("team add a --read a/ --mount nothing", 3, "no KV mount")
        .await;
    fixture.fail("team change a --read a/", 3, "does not exist").await;
    let denial = fixture.run_as(&limited, ADD, 4).await;
    for permission in [
        "read and update on identity/group/name/team-payments",
        "update on identity/group-alias",
        "update on identity/lookup/group",
        "read on sys/auth",
    ] {
        assert_contains(&denial, permission);
    }
    assert!(!denial.contains("sys/policies"), "{denial}");
    assert_eq!(fixture.inventory().await, before);
}

#[tokio::test]
async fn foreign_and_edited_objects_are_left_alone() {
    let fixture = Fixture::start().await;
    let (root, rules) = (&fixture.root, "path \"mine/*\" { capabilities = [\"read\"] }\n");
    root.write_policy("team-a", rules).await;
    root.post("identity/group/name/Team-B", json!({"policies": ["mine"]}))
        .await
        .expect(200);
    let before = fixture.inventory().await;
    fixture
        .fail(
            "team add a --read a/",
            5,
            "The policy team-a was not created by this task",
        )
        .await;
    fixture
        .fail("team remove a --yes", 5, "was not created by this task")
        .await;
    fixture
        .fail(
            "team add b --read b/",
            5,
            "identity/group/name/team-b was not created by this task",
        )
        .await;
    assert!(outcomes(&fixture.json("team remove b --yes").await).is_empty());
    assert_eq!(
        (fixture.inventory().await, fixture.json("team list").await),
        (before, json!({"teams": []}))
    );

    let revision = fixture.json("team add c --read c/").await["team"]["revision"].clone();
    root.post(
        "identity/group/name/team-c",
        json!({"policies": ["team-c", "mine"]}),
    )
    .await
    .expect(204);
    assert_eq!(fixture.json("team show c").await["state"], "edited");
    fixture
        .fail(
            "team change c --read d/",
            5,
            "edited outside this task, and differs in policies",
        )
        .await;
    root.delete("identity/group/name/team-c").await.expect(204);
    fixture.run("team change c --read d/").await;
    let stale = json!({"name": "c", "access": [{"prefix": "e", "level": "read"}], "revision": revision});
    fixture.task(root, "teams/change", &stale).await.expect(409);

    let policy = async || root.get("sys/policies/acl/team-c").await.json()["data"]["policy"].clone();
    let edited = format!("{}{rules}", policy().await.as_str().expect("a text"));
    root.write_policy("team-c", &edited).await;
    fixture
        .fail(
            "team add c --read c/ --read d/",
            5,
            "The policy team-c was edited",
        )
        .await;
    assert_eq!(policy().await, edited);
    root.delete("sys/policies/acl/team-c").await.expect(204);
    assert_eq!(
        outcomes(&fixture.json("team add c --read c/ --read d/").await),
        ["created", "unchanged"]
    );
}

#[tokio::test]
async fn invisible_characters_in_a_name_are_escaped_in_a_pipe() {
    let (fixture, name) = (Fixture::start().await, "ada\u{202e}nimda");
    let entity = fixture
        .root
        .post("identity/entity", json!({ "name": name }))
        .await
        .expect(200)
        .json();
    let id = entity["data"]["id"].as_str().expect("an ID");
    for command in [
        "user list".to_owned(),
        format!("user show {id}"),
        format!("team add a --read shared/ --user {id}"),
        "group show team-a".to_owned(),
        format!("user offboard {id} --dry-run"),
    ] {
        let output = fixture.run(&command).await;
        assert!(
            output.contains("ada\\u202enimda") && !output.contains(name),
            "{command}: {output}"
        );
    }
    assert_eq!(
        fixture.json(&format!("user show {id}")).await["person"]["name"],
        name
    );
}

#[tokio::test]
async fn a_command_from_the_node_acts_in_its_namespace_whichever_the_context_selects() {
    let fixture = Fixture::start().await;
    fixture.run("namespace create eu").await;
    let path = "sys/policies/acl/team-a";
    let policy = json!({"policy": r#"path "x" { capabilities = ["read"] }"#});
    fixture.root.post(path, policy.clone()).await.expect(204);
    let other_path = format!("eu/{path}");
    fixture.root.post(&other_path, policy).await.expect(204);
    let (address, ca) = (fixture.cluster.api(0), fixture.cluster.layout().ca_certificate());
    let conflict = fixture.run_as(&fixture.root, "team create a --read a/", 5).await;
    let (_, rest) = conflict
        .split_once("delete it with `conclave ")
        .expect("a command");
    let (arguments, _) = rest.split_once('`').expect("its end");

    let mut create = fixture.command(&fixture.root, "context create k --namespace eu");
    create.arg("--addresses").arg(address).arg("--ca").arg(ca);
    let output = create.output().await.expect("it runs");
    assert!(output.status.success(), "{output:?}");
    let mut command = fixture.command(&fixture.root, &format!("{arguments} --yes"));
    command.env("CONCLAVE_CONTEXT", "k");
    let output = command.output().await.expect("it runs");
    assert!(output.status.success(), "{output:?}");
    fixture.root.get(path).await.expect(404);
    fixture.root.get(&other_path).await.expect(200);
}
