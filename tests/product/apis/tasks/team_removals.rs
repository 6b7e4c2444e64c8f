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
    let preview = fixture.json("user offboard yva@example.org --dry-run").await;
    assert_contains(&preview["remaining"].to_string(), "auth/oidc/id-yva");
    let link = "user link yva@example.org auth/oidc";
    fixture
        .fail(&format!("{link}/id-other --yes"), 3, "there is no login")
        .await;
    let offboarding = fixture.run("user offboard yva@example.org --yes").await;
    assert_contains(&offboarding, "Disable their account at the provider");
    // An unused login may be an administrator's, and this fixture's token does not count as another one.
    let line = format!("{link}/id-yva --yes");
    fixture.cluster.succeed(&Vec::from_iter(line.split(' ')));
    let claims = json!({"sub": "id-yva", "email": "yva@example.org"});
    assert_ne!(issuer.try_login(&fixture, "auth/oidc", claims).await.status, 200);
    assert_contains(
        &fixture.run("auth delete oidc --yes").await,
        "offboarded people in again",
    );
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

#[tokio::test]
async fn offboarded_people_stay_locked_out_of_a_created_auth_method() {
    let fixture = Fixture::start().await;
    let (issuer, root) = (Issuer::set_up(&fixture).await, &fixture.root);
    issuer.log_in(&fixture, "ada", &[]).await;
    fixture.run("user offboard ada@example.org --yes").await;
    fixture.run("sso delete --yes").await;
    let log_in =
        async |mount: &str, subject: &str| jwt_login(&fixture, &issuer, mount, subject).await.is_some();
    assert_contains(
        &fixture.run("auth create jwt").await,
        "are blocked: ada@example.org",
    );
    assert!(!log_in("jwt", "id-ada").await);
    assert!(log_in("jwt", "id-bob").await);

    // Vault's route blocks nobody, and the task then takes no login from its entity.
    root.post("sys/auth/plain", json!({"type": "jwt"}))
        .await
        .expect(204);
    assert!(log_in("plain", "id-ada").await);
    let report = fixture
        .task(root, "sso/block-offboarded", &json!({"auth_path": "plain"}))
        .await;
    assert_contains(&report.expect(200).json().to_string(), "is in use at auth/plain/");
    assert!(log_in("plain", "id-ada").await);
}

#[tokio::test]
async fn none_of_several_former_login_names_is_guessed() {
    let fixture = Fixture::start().await;
    let issuer = Issuer::set_up(&fixture).await;
    let id = entity_id(&issuer.log_in(&fixture, "ada", &[]).await).await;
    fixture.run("auth create jwt").await;
    let other = jwt_login(&fixture, &issuer, "jwt", "ada-2").await;
    let other_id = entity_id(&other.expect("a login")).await;
    fixture.run(&format!("user link {id} {other_id} --yes")).await;
    fixture.run(&format!("user offboard {id} --yes")).await;
    fixture.run("sso delete --yes").await;
    fixture.run("auth delete jwt --yes").await;

    let output = fixture.run("auth create jwt").await;
    assert!(!output.contains("are blocked"), "{output}");
    assert_contains(&output, "is not blocked at auth/jwt/");
    for name in ["id-ada", "ada-2"] {
        assert_contains(&output, &format!("`conclave user link {id} auth/jwt/{name}`"));
    }
    fixture
        .run(&format!("user link {id} auth/jwt/id-ada --yes"))
        .await;
    assert!(jwt_login(&fixture, &issuer, "jwt", "id-ada").await.is_none());

    // The link is only a block, so the name does not get the person's access.
    fixture.run(&format!("user enable {id}")).await;
    let caller = jwt_login(&fixture, &issuer, "jwt", "id-ada").await;
    assert_ne!(entity_id(&caller.expect("a login")).await, id);
}

#[tokio::test]
async fn a_stranger_with_a_blocked_name_becomes_a_new_person() {
    let fixture = Fixture::start().await;
    let issuer = Issuer::set_up(&fixture).await;
    let id = entity_id(&issuer.log_in(&fixture, "ada", &[]).await).await;
    fixture.run(&format!("user offboard {id} --yes")).await;
    fixture.run("sso delete --yes").await;
    for mount in ["first", "second", "own"] {
        fixture
            .run(&format!("auth create jwt --auth-mount {mount}"))
            .await;
        assert!(jwt_login(&fixture, &issuer, mount, "id-ada").await.is_none());
    }
    let entity_at = async |mount: &str| {
        let caller = jwt_login(&fixture, &issuer, mount, "id-ada").await;
        entity_id(&caller.expect("a login")).await
    };
    fixture
        .run(&format!("user unlink {id} auth/first/id-ada --yes"))
        .await;
    assert_ne!(entity_at("first").await, id);

    let output = fixture.run(&format!("user enable {id}")).await;
    assert_ne!(entity_at("second").await, id);
    let link = format!("user link {id} auth/own/id-ada");
    assert_contains(&output, &link);
    fixture.run(&format!("{link} --yes")).await;
    assert_eq!(entity_at("own").await, id);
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
