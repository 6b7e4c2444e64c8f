//! A team's members, and removals after edits by hand.

use super::{Fixture, assert_contains, assert_unchanged, issuer::Issuer, readable};
use conclave_testkit::vault::Vault;
use serde_json::json;

#[tokio::test]
async fn members_are_as_shown_and_can_always_be_removed() {
    let fixture = Fixture::start().await;
    let issuer = Issuer::set_up(&fixture).await;
    groups_keep_their_providers(&fixture, &issuer).await;
    named_members_are_followed(&fixture, &issuer).await;
    a_former_name_removes_no_namesake(&fixture, &issuer).await;
    edits_block_no_removal(&fixture, &issuer).await;
    certificates_are_listed(&fixture, &issuer).await;
    edits_block_no_removal_of_administrators(&fixture, &issuer).await;
}

async fn entity_id(caller: &Vault) -> String {
    let token = caller.get("auth/token/lookup-self").await.json();
    token["data"]["entity_id"].as_str().expect("an ID").to_owned()
}

async fn groups_keep_their_providers(fixture: &Fixture, issuer: &Issuer) {
    let ada = issuer.log_in(fixture, "ada", &["C++"]).await;
    fixture
        .root
        .post("sys/auth/github", json!({"type": "github"}))
        .await
        .expect(204);
    fixture.run("team create a --read shared/ --sso-group C++").await;
    // What the CLI of 0.4 sends.
    let request = json!({"name": "a", "access": [{"prefix": "shared/", "level": "read"}], "sso_groups": ["C++", "ops"], "sso_path": "github"});
    for _ in 0..2 {
        fixture
            .task(&fixture.root, "teams/change", &request)
            .await
            .expect(200);
        assert_contains(
            &fixture.run("team list").await,
            "auth/oidc//C++, auth/github//ops",
        );
    }
    assert_unchanged(
        &fixture
            .json("team update a --sso-group ops --auth-mount github")
            .await,
    );
    fixture
        .fail("team update a --sso-group new", 5, "several providers")
        .await;
    fixture
        .run("team update a --sso-group auth/github//C++ --read payments/dev/")
        .await;
    fixture
        .fail("team update a --remove-sso-group c++", 5, "several providers")
        .await;
    fixture.root.delete("sys/auth/github").await.expect(204);
    assert_eq!(fixture.json("team list").await["teams"][0]["state"], "incomplete");
    fixture
        .run("team update a --revoke payments/dev/ --remove-sso-group auth/github//C++")
        .await;
    assert_eq!(readable(&ada).await, ["shared/key"]);
    fixture
        .run("team update a --remove-sso-group auth/oidc//C++")
        .await;
    assert!(readable(&ada).await.is_empty());
}

async fn named_members_are_followed(fixture: &Fixture, issuer: &Issuer) {
    let kim = issuer.log_in(fixture, "kim", &[]).await;
    let id = entity_id(&kim).await;
    let create = "team create b --read shared/ --user kim@example.org --until";
    fixture
        .fail(&format!("{create} 2001-01-01"), 5, "has passed")
        .await;
    fixture.run(&format!("{create} 2999-01-01")).await;
    issuer
        .log_in_with(fixture, json!({"sub": "id-kim", "email": "new@example.org"}))
        .await;
    fixture.run("team update b --read payments/dev/").await;
    assert_contains(
        &fixture.run("team show b").await,
        &format!("new@example.org ({id}), until 2999-01-01T00:00:00Z"),
    );
    fixture
        .root
        .post(
            "identity/group/name/team-b",
            json!({"member_ends_ms": {id.as_str(): 1000}}),
        )
        .await
        .expect(204);
    assert_contains(
        &fixture.run("team update b --revoke payments/dev/").await,
        ", expired",
    );
    assert!(readable(&kim).await.is_empty());
    fixture
        .fail("team update b --user new@example.org", 5, "--until")
        .await;
    fixture
        .run("team update b --user new@example.org --until never")
        .await;
    assert_eq!(readable(&kim).await, ["shared/key"]);

    let entity = fixture
        .root
        .post("identity/entity", json!({"name": "kim"}))
        .await
        .json();
    let successor = entity["data"]["id"].as_str().expect("an ID");
    fixture
        .run(&format!(
            "api write identity/entity/merge from_entity_ids={id} to_entity_id={successor}"
        ))
        .await;
    let team = fixture.json("team show b").await;
    assert_eq!([&team["state"], &team["users"][0]["id"]], ["complete", successor]);
    fixture.run("team update b --read payments/dev/").await;
    let path = format!("identity/entity/id/{successor}");
    fixture.run(&format!("api write {path} disabled=true")).await;
    assert_contains(&fixture.run("team show b").await, ", offboarded");
    fixture.root.delete(&path).await.expect(204);
    assert_contains(&fixture.run("team show b").await, ", deleted");
    for _ in 0..2 {
        fixture
            .run(&format!(
                "team change b --remove-user {successor} --sso-group others"
            ))
            .await;
    }
}

async fn a_former_name_removes_no_namesake(fixture: &Fixture, issuer: &Issuer) {
    let viv = issuer.log_in(fixture, "viv", &[]).await;
    fixture
        .run("team create fin --read shared/ --user viv@example.org")
        .await;
    issuer
        .log_in_with(fixture, json!({"sub": "id-viv", "email": "smith@example.org"}))
        .await;
    let hire = issuer
        .log_in_with(fixture, json!({"sub": "id-hire", "email": "viv@example.org"}))
        .await;
    let (removal, hire_id) = (
        "team update fin --remove-user viv@example.org",
        entity_id(&hire).await,
    );
    fixture.fail(removal, 5, &hire_id).await;
    fixture.fail(removal, 5, "smith@example.org").await;
    fixture
        .fail(&format!("{removal} --if-exists"), 5, "former name")
        .await;
    assert_eq!(readable(&viv).await, ["shared/key"]);
    fixture
        .run("team update fin --remove-user smith@example.org")
        .await;
    assert!(readable(&viv).await.is_empty());

    fixture.run("team update fin --user auth/oidc/id-hire").await;
    assert_eq!(readable(&hire).await, ["shared/key"]);
    fixture.run("team delete fin --yes").await;
}

#[tokio::test]
async fn offboarded_people_stay_locked_out_of_a_new_setup() {
    let fixture = Fixture::start().await;
    let issuer = Issuer::set_up(&fixture).await;
    issuer.log_in(&fixture, "ada", &[]).await;
    issuer.log_in(&fixture, "yva", &[]).await;
    fixture.run("user offboard ada@example.org --yes").await;
    let named = "offboarded people in again (ada@example.org)";
    for unconfirmed in ["sso delete", "auth delete oidc"] {
        fixture.fail(unconfirmed, 2, named).await;
    }
    let deletion = fixture.run("sso delete --yes").await;
    assert_contains(&deletion, "teams must name them again");
    assert_contains(&deletion, named);
    let setup = fixture
        .task(&fixture.root, "sso/setup", &issuer.setup_request())
        .await;
    assert_contains(
        &setup.expect(200).json().to_string(),
        "are blocked: ada@example.org",
    );
    let claims = json!({"sub": "id-ada", "email": "ada@example.org"});
    assert_ne!(issuer.try_login(&fixture, "auth/oidc", claims).await.status, 200);
    issuer.log_in(&fixture, "bob", &[]).await;

    // Yva has not logged in since the new setup.
    let offboarding = fixture.run("user offboard yva@example.org --yes").await;
    assert_contains(&offboarding, "Disable their account at the provider");
    let claims = json!({"sub": "id-yva", "email": "yva@example.org"});
    assert_ne!(issuer.try_login(&fixture, "auth/oidc", claims).await.status, 200);
}

/// Configures a JWT auth method for this subject, and logs in.
async fn jwt_login(fixture: &Fixture, issuer: &Issuer, mount: &str, subject: &str) -> Option<Vault> {
    let root = &fixture.root;
    let config = json!({"jwks_url": format!("{}/keys", issuer.url()), "jwt_supported_algs": ["ES256"]});
    assert!(root.post(&format!("auth/{mount}/config"), config).await.status < 300);
    let role = json!({"role_type": "jwt", "user_claim": "sub", "bound_subject": subject});
    assert!(root.post(&format!("auth/{mount}/role/staff"), role).await.status < 300);
    let body = json!({"role": "staff", "jwt": issuer.sign(json!({"sub": subject}))});
    fixture.log_in(mount, body).await
}

/// Enables a JWT auth method through Vault's API.
async fn enable_jwt(fixture: &Fixture, mount: &str) {
    let path = format!("sys/auth/{mount}");
    fixture.root.post(&path, json!({"type": "jwt"})).await.expect(204);
}

#[tokio::test]
async fn offboarded_people_stay_locked_out_of_a_created_auth_method() {
    let fixture = Fixture::start().await;
    let (issuer, root) = (Issuer::set_up(&fixture).await, &fixture.root);
    issuer.log_in(&fixture, "ada", &[]).await;
    fixture.run("user offboard ada@example.org --yes").await;
    let yva = entity_id(&issuer.log_in(&fixture, "yva", &[]).await).await;
    root.post(&format!("identity/entity/id/{yva}"), json!({"disabled": true}))
        .await
        .expect(204);
    // An undo of her enabling disables Zoe again.
    let zoe = entity_id(&issuer.log_in(&fixture, "zoe", &[]).await).await;
    fixture.run(&format!("user offboard {zoe} --yes")).await;
    fixture.run(&format!("user enable {zoe}")).await;
    let history = fixture.json("history --kind person --limit 1").await;
    let change_id = history["changes"][0]["id"].as_str().expect("an ID");
    fixture.run(&format!("undo {change_id} --yes")).await;
    enable_jwt(&fixture, "earlier").await;
    fixture.run("sso delete --yes").await;
    enable_jwt(&fixture, "later").await;
    let log_in =
        async |mount: &str, subject: &str| jwt_login(&fixture, &issuer, mount, subject).await.is_some();
    for mount in ["earlier", "later"] {
        for subject in ["id-ada", "id-yva", "id-zoe"] {
            assert!(!log_in(mount, subject).await, "{subject} at {mount}");
        }
        assert!(log_in(mount, "id-bob").await);
    }
    let link = format!("until you run `conclave user link {zoe} auth/MOUNT/NAME --namespace root`");
    assert_contains(&fixture.run(&format!("user enable {zoe}")).await, &link);
}

#[tokio::test]
async fn someone_who_logged_in_during_a_migration_is_not_called_blocked() {
    let fixture = Fixture::start().await;
    let issuer = Issuer::set_up(&fixture).await;
    for name in ["sam", "tom"] {
        issuer.log_in(&fixture, name, &[]).await;
        fixture
            .run(&format!("user offboard {name}@example.org --yes"))
            .await;
    }
    let creation = fixture.run("auth create jwt").await;
    assert_contains(&creation, "can log in at auth/jwt/ as new people");
    assert_contains(&creation, "tom@example.org (auth/oidc/)");
    let tom = jwt_login(&fixture, &issuer, "jwt", "id-tom").await;
    let offboard = format!("user offboard {}", entity_id(&tom.expect("a login")).await);
    fixture.fail("auth delete oidc", 2, &offboard).await;
    assert_contains(&fixture.run("sso delete --yes").await, &offboard);
    let creation = fixture.run("auth create jwt --auth-mount next").await;
    assert_contains(&creation, "are blocked: sam@example.org. ");
    assert_contains(&creation, &offboard);

    let policy = r#"
        path "sys/auth" { capabilities = ["read"] }
        path "identity/entity/*" { capabilities = ["list", "read"] }"#;
    fixture.root.write_policy("reader", policy).await;
    let token = fixture
        .root
        .post("auth/token/create", json!({"policies": ["reader"]}))
        .await
        .json();
    let reader = fixture
        .root
        .with(token["auth"]["client_token"].as_str().expect("a token"));
    let report = fixture
        .task(&reader, "sso/block-offboarded", &json!({"auth_path": "next"}))
        .await;
    let report = report.expect(200).text();
    assert_contains(&report, "that is unknown");
    assert!(!report.contains("are blocked"), "{report}");
}

#[tokio::test]
async fn each_former_login_name_is_blocked_until_all_who_had_it_are_enabled() {
    let fixture = Fixture::start().await;
    let (issuer, root) = (Issuer::set_up(&fixture).await, &fixture.root);
    let id = entity_id(&issuer.log_in(&fixture, "ada", &[]).await).await;
    let entity_at = async |mount: &str, subject: &str| {
        let caller = jwt_login(&fixture, &issuer, mount, subject).await;
        entity_id(&caller.expect("a login")).await
    };
    enable_jwt(&fixture, "old").await;
    let (linked_id, namesake_id) = (entity_at("old", "ada-2").await, entity_at("old", "id-ada").await);
    fixture.run(&format!("user link {id} {linked_id} --yes")).await;
    for person in [&id, &namesake_id] {
        fixture.run(&format!("user offboard {person} --yes")).await;
    }
    fixture.run("sso delete --yes").await;
    fixture.run("auth delete old --yes").await;
    fixture.run("auth create jwt").await;
    for subject in ["id-ada", "ada-2"] {
        assert!(jwt_login(&fixture, &issuer, "jwt", subject).await.is_none());
    }

    // The name may be a stranger's, so it does not get the enabled person's access.
    root.post(&format!("identity/entity/id/{id}"), json!({"disabled": false}))
        .await
        .expect(204);
    assert_ne!(entity_at("jwt", "ada-2").await, id);
    assert!(jwt_login(&fixture, &issuer, "jwt", "id-ada").await.is_none());
    fixture.run(&format!("user enable {namesake_id}")).await;
    fixture
        .run(&format!("user link {id} auth/jwt/id-ada --yes"))
        .await;
    assert_eq!(entity_at("jwt", "id-ada").await, id);
}

#[tokio::test]
async fn an_alias_admits_a_stranger_with_a_blocked_name() {
    let fixture = Fixture::start().await;
    let (issuer, root) = (Issuer::set_up(&fixture).await, &fixture.root);
    let id = entity_id(&issuer.log_in(&fixture, "ada", &[]).await).await;
    fixture.run(&format!("user offboard {id} --yes")).await;
    fixture.run("sso delete --yes").await;
    for mount in ["first", "second"] {
        enable_jwt(&fixture, mount).await;
    }
    let accessor = root.get("sys/auth").await.json()["data"]["first/"]["accessor"].take();
    let alias = json!({"name": "id-ada", "mount_accessor": accessor});
    root.post("identity/entity-alias", alias).await.expect(200);
    let stranger = jwt_login(&fixture, &issuer, "first", "id-ada").await;
    assert_ne!(entity_id(&stranger.expect("a login")).await, id);
    assert!(jwt_login(&fixture, &issuer, "second", "id-ada").await.is_none());
}

async fn edits_block_no_removal(fixture: &Fixture, issuer: &Issuer) {
    let root = &fixture.root;
    let (bob, eve) = (
        issuer.log_in(fixture, "bob", &[]).await,
        issuer.log_in(fixture, "eve", &[]).await,
    );
    let access = "--read shared/ --read payments/dev/ --read payments/prod/";
    fixture
        .run(&format!("team create c {access} --user bob@example.org"))
        .await;
    fixture.run(&format!("app create c {access} --approle")).await;
    let extra = "path \"secret/data/payments/prod/db\" { capabilities = [\"read\"] }\n";
    root.write_policy("extra", extra).await;
    let members = [entity_id(&bob).await, entity_id(&eve).await];
    root.post(
        "identity/group/name/team-c",
        json!({"policies": ["team-c", "extra"], "member_entity_ids": members}),
    )
    .await
    .expect(204);
    root.post(
        "auth/approle/role/c",
        json!({"token_policies": ["app-c", "extra"]}),
    )
    .await
    .expect(204);
    let policy = root.get("sys/policies/acl/team-c").await.json();
    let text = policy["data"]["policy"].as_str().expect("a text");
    root.write_policy(
        "team-c",
        &format!("{text}path \"secret/data/shared/key\" {{ capabilities = [\"deny\"] }}"),
    )
    .await;
    for kind in ["team", "app"] {
        fixture
            .run(&format!("{kind} update c --revoke payments/dev/"))
            .await;
        fixture
            .fail(
                &format!("{kind} update c --revoke payments/prod/"),
                5,
                "keeps access to secret/data/payments/prod/db",
            )
            .await;
        fixture
            .fail(&format!("{kind} update c --read more/"), 5, "edited outside")
            .await;
    }
    for kind in ["team", "app"] {
        fixture
            .run(&format!("{kind} change c --revoke payments/dev/"))
            .await;
        fixture
            .run(&format!("{kind} update c --revoke payments/dev/ --if-exists"))
            .await;
        fixture
            .fail(&format!("{kind} update c"), 5, "edited outside")
            .await;
    }
    fixture
        .run_as(root, "app change c --revoke payments/prod/", 5)
        .await;
    assert_contains(&fixture.run("team show c").await, "added by hand");
    fixture.run("team update c --remove-user eve@example.org").await;
    assert!(readable(&eve).await.is_empty());
    assert_eq!(readable(&bob).await, ["payments/prod/db"]);
    fixture
        .run(&format!(
            "api write identity/entity/id/{} policies=team-c",
            members[0]
        ))
        .await;
    fixture
        .fail(
            "team update c --remove-user bob@example.org",
            5,
            "still has the policy team-c",
        )
        .await;
    fixture
        .fail(
            "team change c --remove-user bob@example.org",
            5,
            "still has the policy",
        )
        .await;
    fixture
        .run_as(root, "team change c --revoke payments/prod/", 5)
        .await;
    fixture.run("team change c --remove-user eve@example.org").await;

    root.write_policy("app-c", extra).await;
    for (kind, path) in [
        ("team", "identity/group/name/team-c"),
        ("app", "auth/approle/role/c"),
    ] {
        fixture.run(&format!("{kind} delete c --yes")).await;
        root.get(path).await.expect(404);
        root.get(&format!("sys/policies/acl/{kind}-c")).await.expect(404);
    }
}

async fn certificates_are_listed(fixture: &Fixture, issuer: &Issuer) {
    fixture.run("pki setup --domain example.com").await;
    fixture
        .run("api write pki/roles/any allow_any_name=true key_type=ec ttl=1h")
        .await;
    fixture
        .run("team create d --use pki/issue/any --sso-group one --sso-group two")
        .await;
    for name in ["one", "two"] {
        let member = issuer.log_in(fixture, name, &[name]).await;
        member
            .post(
                "pki/issue/any",
                json!({"common_name": format!("{name}.example.com")}),
            )
            .await
            .expect(200);
    }
    let create = format!(
        "app create job --use pki/issue/any --github acme/shop --repository-id 42 --branch main --issuer {}",
        issuer.url()
    );
    let audience = fixture.json(&create).await["app"]["login"]["audience"].take();
    let claims = json!({"aud": audience, "repository": "acme/shop", "repository_id": "42", "ref": "refs/heads/main", "event_name": "push"});
    let login = json!({"role": "job", "jwt": issuer.sign(claims)});
    let job = fixture.log_in("github-actions", login).await.expect("a token");
    job.post("pki/issue/any", json!({"common_name": "job.example.com"}))
        .await
        .expect(200);
    let output = fixture.run("app delete job --yes").await;
    assert!(
        output.contains("job.example.com") && !output.contains("one.example.com"),
        "{output}"
    );
    let output = fixture.run("team update d --remove-sso-group one").await;
    assert!(
        output.contains("one.example.com") && !output.contains("two.example.com"),
        "{output}"
    );
    assert_contains(&fixture.run("team delete d --yes").await, "two.example.com");
}

async fn edits_block_no_removal_of_administrators(fixture: &Fixture, issuer: &Issuer) {
    let (root, role, group) = (
        &fixture.root,
        "auth/oidc/role/sso",
        "identity/group/name/sso-admin",
    );
    let (kim, lee) = (
        issuer.log_in(fixture, "kim", &["platform"]).await,
        issuer.log_in(fixture, "lee", &[]).await,
    );
    fixture
        .run(&format!(
            "sso setup --admin-group platform --admin-group ops --admin-user {}",
            entity_id(&lee).await
        ))
        .await;
    fixture
        .run(&format!("api write {role} role_type=oidc token_ttl=600"))
        .await;
    root.post(group, json!({"policies": ["sso-admin", "mine"]}))
        .await
        .expect(204);
    let policy = root.get("sys/policies/acl/sso-admin").await.json();
    let text = policy["data"]["policy"].as_str().expect("a text");
    root.write_policy("sso-admin", &format!("{text}# mine\n")).await;
    for addition in ["--admin-group new", "--no-admin-user --name-claim name"] {
        fixture
            .fail(&format!("sso setup {addition}"), 5, "edited outside")
            .await;
    }
    for (removal, person) in [("--no-admin-user", &lee), ("--admin-group ops", &kim)] {
        person.get("sys/auth").await.expect(200);
        for _ in 0..2 {
            fixture.run(&format!("sso setup {removal}")).await;
        }
        person.get("sys/auth").await.expect(403);
    }
    assert_eq!(root.get(role).await.json()["data"]["token_ttl"], 600);
    fixture.fail("sso setup", 5, "edited outside").await;
    let config =
        json!({"oidc_discovery_url": issuer.url(), "oidc_client_id": "other", "oidc_client_secret": "other"});
    root.post("auth/oidc/config", config).await.expect(200);
    kim.get("auth/token/lookup-self").await.expect(200);
    let policy = r#"path "*" { capabilities = ["read", "list", "update", "delete", "sudo"] }
        path "sys/auth/oidc" { capabilities = ["read"] }"#;
    let limited = fixture.token_with_policy("keeps-methods", policy).await;
    assert_contains(
        &fixture.run_as(&limited, "sso delete --dry-run", 0).await,
        "auth/oidc/ stays",
    );
    fixture.run("sso delete --yes").await;
    kim.get("auth/token/lookup-self").await.expect(403);
    for path in [role, group, "sys/policies/acl/sso-admin"] {
        root.get(path).await.expect(404);
    }
}
