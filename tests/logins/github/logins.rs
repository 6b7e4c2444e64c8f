//! Who can log in, with which policies, and what a renewal checks again.

use super::{ACME, Fixture, TOKEN, assert_error, mock::User, octocat, renew};
use conclave_testkit::{
    disk_search::MarkerSearch,
    setec::{Setec, send},
};
use reqwest::Method;
use serde_json::{Value, json};

#[tokio::test]
async fn members_get_the_policies_of_their_teams() {
    let fixture = Fixture::start(1).await;
    let (root, github) = (&fixture.root, &fixture.github);
    fixture
        .write("auth/github/config", json!({"token_policies": "everyone"}))
        .await;
    for (name, policies) in [
        ("teams/PLATFORM", "builds, deploys"),
        ("teams/site-ops", "pager"),
        ("teams/admins", "admins"),
        ("teams/last", "last"),
        ("teams/default", "members"),
        ("users/octocat", "personal"),
    ] {
        fixture
            .write(&format!("auth/github/map/{name}"), json!({ "value": policies }))
            .await;
    }
    let (auth, client) = fixture.session(TOKEN).await;
    assert_eq!(
        auth["policies"],
        json!([
            "builds", "default", "deploys", "everyone", "members", "pager", "personal"
        ])
    );
    assert_eq!(auth["metadata"], json!({"username": "Octocat", "org": "acme"}));

    // The organization and one team are on later pages. Another organization has the mount's name, and a team `admins`.
    github.set_organization(ACME, "acme-renamed");
    github.set_organization(7, "acme");
    let mut user = User::new(2, "hubot", 7, &["admins"]);
    github.set_user("outsider", user.clone());
    assert_error(fixture.log_in("outsider").await, 400, "not part of required org");
    user.organization_ids.extend((100..250).chain([ACME]));
    user.teams
        .extend((0..250).map(|number| (ACME, format!("team-{number}"))));
    user.teams.push((ACME, "last".to_owned()));
    github.set_user("member", user);
    let (hubot, _) = fixture.session("member").await;
    assert_eq!(
        hubot["policies"],
        json!(["default", "everyone", "last", "members"])
    );
    assert_eq!(hubot["metadata"]["org"], "acme-renamed");

    // Whoever takes over a name does not get its entity, until an administrator deletes the alias.
    github.set_user("successor", User::new(3, "octocat", ACME, &[]));
    assert_error(fixture.log_in("successor").await, 403, "another GitHub account");
    assert_eq!(fixture.session(TOKEN).await.0["entity_id"], auth["entity_id"]);
    let entity = fixture
        .read(&format!(
            "identity/entity/id/{}",
            auth["entity_id"].as_str().unwrap()
        ))
        .await;
    let alias = &entity["aliases"][0];
    assert_eq!(
        (&alias["name"], &alias["mount_type"]),
        (&json!("Octocat"), &json!("github"))
    );
    root.delete(&format!(
        "identity/entity-alias/id/{}",
        alias["id"].as_str().unwrap()
    ))
    .await
    .expect(204);
    assert_ne!(
        fixture.session("successor").await.0["entity_id"],
        auth["entity_id"]
    );
    assert_error(renew(&client).await, 400, "no longer an alias");

    root.write_policy("pager", r#"path "secret/data/pager" { capabilities = ["read"] }"#)
        .await;
    root.put("pager", json!({"a": "b"})).await;
    let report = fixture.cluster.succeed(&["report", "access", "pager"]);
    assert!(
        report.contains("group:site-ops") && !report.contains("group:admins"),
        "{report}"
    );
    fixture
        .write("auth/github/map/users/hubot", json!({"value": "pager"}))
        .await;
    let report = fixture.cluster.succeed(&["--json", "report", "access", "pager"]);
    let row = report.lines().find(|line| line.contains("user:hubot"));
    assert!(
        row.is_some_and(|row| row.contains(hubot["entity_id"].as_str().unwrap())),
        "{report}"
    );
    let holders = fixture
        .read("sys/internal/ui/policy-holders/personal")
        .await
        .to_string();
    assert!(holders.contains("user:octocat"), "{holders}");
    let log = fixture
        .cluster
        .succeed(&["--json", "audit", "list", "--limit", "1000"]);
    assert!(
        log.contains("token:github-Octocat") && log.contains("login as hubot"),
        "{log}"
    );

    fixture
        .write("auth/github/map/users/hubot", json!({"value": "root"}))
        .await;
    assert_error(fixture.log_in("member").await, 400, "cannot create root tokens");
}

#[tokio::test]
async fn a_renewal_asks_github_again_at_any_node() {
    let mut fixture = Fixture::start(3).await;
    let (root, github) = (&fixture.root, &fixture.github);
    fixture
        .write("auth/github/map/teams/platform", json!({"value": "builds"}))
        .await;
    root.write_policy("pager", r#"path "secret/data/pager" { capabilities = ["read"] }"#)
        .await;
    root.put("pager", json!({"a": "b"})).await;
    let group = json!({"name": "ops", "type": "external", "policies": ["pager"]});
    let group_id = root.post("identity/group", group).await.expect(200).json()["data"]["id"].take();
    let accessor = fixture.read("sys/auth/github").await["accessor"].take();
    let alias = json!({"name": "Site Ops", "canonical_id": group_id, "mount_accessor": accessor});
    root.post("identity/group-alias", alias).await.expect(200);
    let (auth, client) = fixture.session(TOKEN).await;
    client.get("secret/data/pager").await.expect(200);

    // External groups follow the teams.
    for (node, teams, status) in [(0, &["Platform"][..], 403), (1, &["Platform", "Site Ops"], 200)] {
        github.set_user(TOKEN, octocat(teams));
        renew(&client.at(node)).await.expect(200);
        client.at(2).get("secret/data/pager").await.expect(status);
    }
    let by_accessor = json!({"accessor": auth["accessor"]});
    root.post("auth/token/renew-accessor", by_accessor)
        .await
        .expect(200);
    // A mapped policy cannot be taken from a token, so the renewal fails. The groups are refreshed all the same.
    github.set_user(TOKEN, octocat(&[]));
    assert_error(renew(&client).await, 400, "policies have changed");
    client.get("secret/data/pager").await.expect(403);
    github.set_user(
        TOKEN,
        User {
            organization_ids: vec![],
            ..octocat(&["Platform"])
        },
    );
    assert_error(renew(&client).await, 400, "not part of required org");
    github.set_user(
        TOKEN,
        User {
            login: "renamed".to_owned(),
            ..octocat(&["Platform"])
        },
    );
    assert_error(renew(&client).await, 400, "no longer an alias");
    // A login follows the account's ID through a rename, and back.
    assert_eq!(fixture.session(TOKEN).await.0["entity_id"], auth["entity_id"]);
    github.set_user(TOKEN, octocat(&["Platform"]));
    assert_eq!(fixture.session(TOKEN).await.0["entity_id"], auth["entity_id"]);
    github.revoke(TOKEN);
    assert_error(renew(&client).await, 400, "GitHub rejected the token");
    github.set_user(TOKEN, octocat(&["Platform"]));

    // The stored GitHub token survives a new keyring key, and is in no response, log or file.
    root.post("sys/rotate", json!({})).await.expect(204);
    let mut texts = vec![renew(&client).await.expect(200).text(), auth.to_string()];
    texts.push(client.get("auth/token/lookup-self").await.expect(200).text());
    send(client.request("LIST", "cubbyhole/")).await.expect(404);
    texts.push(
        fixture
            .cluster
            .succeed(&["--json", "audit", "list", "--limit", "1000"]),
    );
    texts.push(fixture.cluster.logs());
    assert!(texts.iter().all(|text| !text.contains(TOKEN)));

    // In a namespace, the token is checked against that namespace's mount.
    root.post("sys/namespaces/team", json!({})).await.expect(200);
    fixture
        .write("team/sys/auth/github", json!({"type": "github"}))
        .await;
    let config = json!({"organization": "acme", "base_url": github.base_url()});
    fixture.write("team/auth/github/config", config).await;
    let team_auth = fixture
        .log_in_at("team/auth/github", TOKEN)
        .await
        .expect(200)
        .json()["auth"]
        .take();
    assert_eq!(team_auth["policies"], json!(["default"]));
    let team_client = root.with(team_auth["client_token"].as_str().unwrap());
    team_client
        .post("team/auth/token/renew-self", json!({}))
        .await
        .expect(200);
    renew(&team_client).await.expect(200);

    fixture
        .write("auth/token/revoke-orphan", json!({"token": client.token()}))
        .await;
    renew(&client).await.expect(403);
    fixture.cluster.stop(0).await;
    let search = MarkerSearch::for_markers(&[TOKEN]).search_directory(&fixture.cluster.node(0).data_dir);
    assert!(search.files > 0 && search.marks.is_empty(), "{:?}", search.marks);
}

#[tokio::test]
async fn an_offboarded_account_stays_out_of_a_new_method_under_any_name() {
    let fixture = Fixture::start(1).await;
    let (auth, _) = fixture.session(TOKEN).await;
    let id = auth["entity_id"].as_str().unwrap();
    fixture.cluster.succeed(&["user", "offboard", id, "--yes"]);
    fixture.root.delete("sys/auth/github").await.expect(204);
    fixture.enable("github").await;
    let rejection = "a disabled entity had this account";
    assert_error(fixture.log_in(TOKEN).await, 403, rejection);
    fixture.github.set_user(TOKEN, User::new(1, "renamed", ACME, &[]));
    assert_error(fixture.log_in(TOKEN).await, 403, rejection);
    fixture
        .github
        .set_user("member", User::new(2, "hubot", ACME, &[]));
    fixture.session("member").await;
}

#[tokio::test]
async fn a_renamed_account_is_found_at_a_second_method() {
    let fixture = Fixture::start(1).await;
    let (auth, _) = fixture.session(TOKEN).await;
    let id = auth["entity_id"].as_str().unwrap();
    fixture.cluster.succeed(&["user", "offboard", id, "--yes"]);
    fixture.enable("second").await;
    let mut entity_ids = Vec::new();
    for (account_id, name) in [(1, "renamed"), (11, "colleague")] {
        let user = User::new(account_id, name, ACME, &[]);
        fixture.github.set_user(name, user);
        let login = fixture.log_in_at("auth/second", name).await.expect(200).json();
        entity_ids.push(login["auth"]["entity_id"].as_str().unwrap().to_owned());
    }
    let colleague = format!("identity/entity/id/{}", entity_ids[1]);
    fixture.write(&colleague, json!({"name": "auth_github/1"})).await;
    let client = Setec::new(&fixture.cluster, None);
    let assert_names = async |route: &str, body: Value, is_named: bool| {
        let request = client
            .bare_request(Method::POST, &format!("/conclave/v1/tasks/{route}"))
            .header("x-vault-token", fixture.root.token())
            .header("content-type", "application/json")
            .body(body.to_string());
        let report = send(request).await.expect(200).text();
        let mentions = Vec::from_iter(entity_ids.iter().map(|id| report.contains(id)));
        assert_eq!(mentions, [is_named, false], "{route}: {report}");
    };
    let offboarding = json!({"person": id, "dry_run": true});
    assert_names("people/offboard", offboarding.clone(), true).await;
    assert_names("sso/offboarded-namesakes", json!({"auth_path": "github"}), true).await;
    let second = json!({"auth_path": "second"});
    assert_names("sso/block-offboarded", second.clone(), true).await;
    fixture.root.delete("sys/auth/github").await.expect(204);
    assert_names("sso/block-offboarded", second, true).await;
    // What they read at a deleted method must still be rotated.
    fixture.root.delete("sys/auth/second").await.expect(204);
    assert_names("people/offboard", offboarding.clone(), true).await;
    fixture
        .cluster
        .succeed(&["user", "offboard", &entity_ids[0], "--yes"]);
    assert_names("people/offboard", offboarding, false).await;
}

#[tokio::test]
async fn a_link_admits_an_account_whose_former_entity_is_disabled() {
    let fixture = Fixture::start(1).await;
    let mut ids = Vec::new();
    for _ in 0..2 {
        let (auth, _) = fixture.session(TOKEN).await;
        ids.push(auth["entity_id"].as_str().unwrap().to_owned());
        fixture.root.delete("sys/auth/github").await.expect(204);
        fixture.enable("github").await;
    }
    let path = format!("identity/entity/id/{}", ids[0]);
    fixture
        .root
        .post(&path, json!({"disabled": true}))
        .await
        .expect(204);
    assert_error(
        fixture.log_in(TOKEN).await,
        403,
        "a disabled entity had this account",
    );
    fixture
        .cluster
        .succeed(&["user", "link", &ids[1], "auth/github/Octocat", "--yes"]);
    assert_eq!(fixture.session(TOKEN).await.0["entity_id"], ids[1]);
}

#[tokio::test]
async fn a_strangers_alias_does_not_admit_the_offboarded_account() {
    let fixture = Fixture::start(1).await;
    let (auth, _) = fixture.session(TOKEN).await;
    let id = auth["entity_id"].as_str().unwrap();
    fixture.cluster.succeed(&["user", "offboard", id, "--yes"]);
    fixture.root.delete("sys/auth/github").await.expect(204);
    for path in ["github", "own"] {
        fixture.enable(path).await;
    }
    let mounts = fixture.read("sys/auth").await;
    let stranger = User::new(3, "Octocat", ACME, &[]);
    fixture.github.set_user("stranger", stranger);
    assert_error(fixture.log_in("stranger").await, 403, "create an entity alias");
    let alias = json!({"name": "Octocat", "mount_accessor": mounts["github/"]["accessor"]});
    fixture
        .root
        .post("identity/entity-alias", alias)
        .await
        .expect(200);
    assert_error(
        fixture.log_in(TOKEN).await,
        403,
        "a disabled entity had this account",
    );
    assert_ne!(fixture.session("stranger").await.0["entity_id"], id);

    let alias = json!({"name": "Octocat", "mount_accessor": mounts["own/"]["accessor"], "canonical_id": id});
    fixture
        .root
        .post("identity/entity-alias", alias)
        .await
        .expect(200);
    assert_error(
        fixture.log_in_at("auth/own", TOKEN).await,
        403,
        "your entity is disabled",
    );

    fixture.cluster.succeed(&["user", "enable", id]);
    fixture.enable("linked").await;
    fixture
        .cluster
        .succeed(&["user", "link", id, "auth/linked/Octocat", "--yes"]);
    let login = fixture.log_in_at("auth/linked", TOKEN).await.expect(200).json();
    assert_eq!(login["auth"]["entity_id"], id);
}
