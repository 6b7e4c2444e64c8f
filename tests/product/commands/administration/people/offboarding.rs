//! `conclave user offboard` and `enable`.

use super::{
    Cli, EVERYTHING, PASSWORD_HASH, add_user, assert_error, column, log_in, native, start, start_nodes, task,
    text, try_login, works, write_policy,
};
use conclave_testkit::{
    TIMEOUT, TestCluster, providers,
    setec::{Setec, TestResponse, send},
    tailscale::{Tailnet, TestDevice},
    vault::Vault,
};
use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::timeout;

/// The least that offboarding needs, as the manual has it.
pub(super) const OFFBOARDER: &[(&str, &str)] = &[
    ("identity/entity/id/*", "read update list"),
    ("identity/entity-alias", "update"),
    ("identity/lookup/entity", "update"),
    ("identity/group/id/*", "read list"),
    ("sys/policies/acl/*", "read list"),
    ("sys/auth", "read"),
    ("auth/userpass/users/*", "read list"),
    ("auth/token/accessors/*", "list sudo"),
    ("auth/token/lookup-accessor", "update"),
    ("auth/token/revoke-accessor", "update"),
];

async fn token_at(creator: &Vault, path: &str) -> (Vault, String) {
    let response = creator
        .post(path, json!({"policies": ["default"]}))
        .await
        .expect(200)
        .json();
    let id = format!("token:{}", text(&response["auth"]["accessor"]));
    (creator.with(text(&response["auth"]["client_token"])), id)
}

/// Creates a secret ID of the role `batch`, and returns it with its ID in the list of credentials.
async fn secret_id(creator: &Vault, body: Value) -> (String, String) {
    let response = creator
        .post("auth/approle/role/batch/secret-id", body)
        .await
        .expect(200)
        .json();
    let id = format!("secret-id:{}", text(&response["data"]["secret_id_accessor"]));
    (text(&response["data"]["secret_id"]).to_owned(), id)
}

async fn approle_login(vault: &Vault, mount: &str, secret_id: &str) -> TestResponse {
    let request = vault.without_token("POST", &format!("auth/{mount}/login"));
    send(request.body(json!({"role_id": "batch-role", "secret_id": secret_id}).to_string())).await
}

fn token_of(vault: &Vault, login: TestResponse) -> Vault {
    vault.with(text(&login.expect(200).json()["auth"]["client_token"]))
}

#[tokio::test]
async fn afterwards_no_credential_works_on_any_node_or_api() {
    let (cluster, root) = start_nodes(3).await;
    write_policy(
        &root,
        "staff",
        &[("secret/*", EVERYTHING), ("auth/token/*", "update")],
    )
    .await;
    for name in ["app/db", "app/replaced", "app/unread"] {
        root.put(name, json!({"password": name})).await;
    }
    add_user(&root, "linus", &["staff"]).await;
    add_user(&root, "grace", &["staff"]).await;
    let (grace, _) = log_in(&root, "grace").await;
    let mut tokens = Vec::new();
    for node in 0..3 {
        tokens.push(root.with(log_in(&root.at(node), "linus").await.0.token()));
    }
    let linus = tokens[0].clone();
    tokens.push(linus.create_token(json!({})).await.0);
    tokens.push(token_at(&linus, "auth/token/create-orphan").await.0);
    linus.fields("app/db").await;
    linus.fields("app/replaced").await;
    linus.put("app/written", json!({"password": "his own"})).await;
    root.put("app/replaced", json!({"password": "new"})).await;
    let as_linus = |node: usize, method: Method, route: &str| {
        native(&cluster, node, method, route).header("x-vault-token", linus.token())
    };
    let session = send(as_linus(1, Method::POST, "session/create"))
        .await
        .expect(200);
    let (cookie, secret) = (
        session.header("set-cookie").split(';').next().expect("a cookie"),
        session.json(),
    );
    let in_session = || {
        let request = native(&cluster, 1, Method::GET, "whoami").header("cookie", cookie);
        send(request.header("x-conclave-session", text(&secret["secret"])))
    };
    in_session().await.expect(200);
    let stream = as_linus(2, Method::GET, "events/stream")
        .send()
        .await
        .expect("a stream");
    assert_eq!(stream.status(), 200);

    let cli = Cli::administrator(&cluster);
    cli.expect("user offboard linus", 2, &["--yes"]);
    cli.expect(
        "user offboard LINUS --dry-run",
        0,
        &["Would disable them, and revoke 4 tokens", "still valid"],
    );
    assert!(works(&linus).await);
    let result = cli.json("user offboard linus --revoke-created --yes");
    assert_eq!(
        (&result["token_count"], &result["unknown"]),
        (&json!(4), &json!([])),
        "{result}"
    );
    assert_eq!(
        column(&result["rotate"], "path"),
        ["secret/app/db", "secret/app/written"]
    );

    for node in 0..3 {
        for token in &tokens {
            assert!(!works(&token.at(node)).await);
            let whoami = native(&cluster, node, Method::GET, "whoami").header("x-vault-token", token.token());
            send(whoami).await.expect(403);
            let get = Setec::new(&cluster, None)
                .at(node)
                .request("get")
                .header("x-vault-token", token.token());
            send(get.body(json!({"Name": "app/db"}).to_string()))
                .await
                .expect(403);
        }
        try_login(&root.at(node), "linus", "secret").await.expect(403);
        assert!(works(&grace.at(node)).await);
    }
    in_session().await.expect(401);
    let events = timeout(TIMEOUT, stream.text())
        .await
        .expect("the stream closes")
        .expect("its events");
    assert!(events.contains("denied"), "{events}");
    cli.expect("user offboard linus --yes", 0, &["Revoked 0 tokens", "\napp/db "]);

    cli.succeed("user enable linus");
    log_in(&root, "linus").await.0.fields("app/db").await;
    assert!(!works(&linus).await);
}

#[tokio::test]
async fn a_written_value_leaves_the_checklist_once_every_field_is_replaced() {
    let (cluster, root) = start().await;
    write_policy(&root, "staff", &[("secret/*", EVERYTHING)]).await;
    add_user(&root, "linus", &["staff"]).await;
    let (linus, _) = log_in(&root, "linus").await;
    linus
        .put("app/db", json!({"key": "his key", "password": "his own"}))
        .await;
    let cli = Cli::administrator(&cluster);
    let offboard = "user offboard linus --yes";
    cli.expect(offboard, 0, &["wrote version 1, which is active"]);
    root.put("app/db", json!({"key": "his key", "password": "new"}))
        .await;
    cli.expect(offboard, 0, &["wrote version 1; unchanged: key"]);
    root.put("app/db", json!({"key": "new key", "password": "new"}))
        .await;
    cli.expect(offboard, 0, &["Secrets to rotate: none"]);
    root.put("app/db", json!({"key": "his key", "password": "his own"}))
        .await;
    cli.expect(offboard, 0, &["wrote version 1, whose value is still active"]);
    root.post("secret/destroy/app/db", json!({"versions": [1]}))
        .await
        .expect(204);
    let item = &cli.json(offboard)["rotate"][0];
    assert_eq!(
        (&item["path"], &item["is_certain"]),
        (&json!("secret/app/db"), &json!(false))
    );
}

#[tokio::test]
async fn secret_ids_are_revoked_in_a_moved_mount_whose_path_another_has_taken() {
    let (cluster, root) = start().await;
    write_policy(&root, "creator", &[("auth/approle/*", "update")]).await;
    // It may destroy secret IDs only in the moved mount, and look none up.
    let rules = [
        ("sys/conclave/audit", "read"),
        ("auth/moved/role/batch/secret-id-accessor/destroy", "update"),
    ];
    write_policy(&root, "offboarder", &[OFFBOARDER, &rules].concat()).await;
    let (offboarder, _) = root.create_token(json!({"policies": ["offboarder"]})).await;
    let add_mount = async || {
        providers::enable(&root, "approle").await;
        let role = json!({"role_id": "batch-role"});
        root.post("auth/approle/role/batch", role).await.expect(204);
    };
    add_mount().await;
    add_user(&root, "ada", &["creator"]).await;
    let (ada, id) = log_in(&root, "ada").await;
    let (lasting, lasting_id) = secret_id(&ada, json!({})).await;
    let (spent, spent_id) = secret_id(&ada, json!({"num_uses": 1})).await;
    let login = token_of(&root, approle_login(&root, "approle", &spent).await);
    root.post("sys/remount", json!({"from": "auth/approle", "to": "auth/moved"}))
        .await
        .expect(200);
    add_mount().await;
    approle_login(&root, "moved", &lasting).await.expect(200);
    assert!(works(&login).await);

    let request = json!({"person": id, "revoke": [lasting_id, spent_id]});
    let result = task(&cluster, &offboarder, "people/offboard", request).await;
    let result = result.expect(200).json();
    assert_eq!(result["revoked"].as_array().map(Vec::len), Some(2), "{result}");
    assert!(!works(&login).await, "{result}");
    approle_login(&root, "moved", &lasting).await.expect(400);
}

#[tokio::test]
async fn the_name_of_an_alias_before_its_renames_is_asked_about() {
    let (cluster, root) = start().await;
    add_user(&root, "ada", &[]).await;
    let (_, id) = log_in(&root, "ada").await;
    let entity = root.get(&format!("identity/entity/id/{id}")).await;
    let entity = entity.expect(200).json();
    let alias_id = text(&entity["data"]["aliases"][0]["id"]);
    for name in ["lovelace", "king"] {
        let path = format!("identity/entity-alias/id/{alias_id}");
        let response = root.post(&path, json!({"name": name})).await;
        assert!(response.status < 300, "{}", response.text());
    }
    let (entity_path, entity) = (format!("identity/entity/id/{id}"), json!({"name": "countess"}));
    assert!(root.post(&entity_path, entity).await.status < 300);
    root.post("sys/auth/other", json!({"type": "userpass"}))
        .await
        .expect(204);
    for name in ["ada", "lovelace", "bo"] {
        let user = json!({"password_hash": PASSWORD_HASH});
        root.post(&format!("auth/other/users/{name}"), user)
            .await
            .expect(204);
    }
    let request = json!({"person": id, "dry_run": true});
    let plan = task(&cluster, &root, "people/offboard", request).await;
    let questions = plan.expect(200).json()["open_questions"].to_string();
    let is_asked = |name: &str| questions.contains(&format!("{name} at auth/other/"));
    assert_eq!(
        ["ada", "lovelace", "bo"].map(is_asked),
        [true, true, false],
        "{questions}"
    );
}

#[tokio::test]
async fn earlier_names_follow_an_alias_that_moves_and_outlive_its_deletion() {
    let (_cluster, root) = start().await;
    add_user(&root, "ada", &[]).await;
    let (_, id) = log_in(&root, "ada").await;
    let write = async |path: &str, fields: Value| {
        let response = root.post(&format!("identity/{path}"), fields).await;
        assert!(response.status < 300, "{}", response.text());
    };
    let read = async |path: &str| {
        let response = root.get(&format!("identity/entity/{path}")).await;
        response.expect(200).json()["data"].clone()
    };
    write(&format!("entity/id/{id}"), json!({"name": "countess"})).await;
    write("entity", json!({"name": "stranger"})).await;
    write("entity", json!({"name": "employee-17"})).await;
    let (stranger, owner) = (read("name/stranger").await, read("name/employee-17").await);
    let merge = json!({"to_entity_id": stranger["id"], "from_entity_ids": [id]});
    write("entity/merge", merge).await;

    let merged = read("name/stranger").await;
    let alias_path = format!("entity-alias/id/{}", text(&merged["aliases"][0]["id"]));
    write(&alias_path, json!({"name": "king", "canonical_id": owner["id"]})).await;
    // The merge may have been right, so the merged entity's name stays. Those of the login leave with it.
    assert_eq!(read("name/stranger").await["earlier_names"], json!(["countess"]));
    root.delete(&format!("identity/{alias_path}")).await.expect(204);
    assert_eq!(
        read("name/employee-17").await["earlier_names"],
        json!(["king", "ada", "countess"])
    );
}

#[tokio::test]
async fn ruling_out_a_colleague_settles_the_mapping_of_a_deleted_alias() {
    let (cluster, root) = start().await;
    root.post("sys/auth/github", json!({"type": "github"}))
        .await
        .expect(204);
    let mount = root.get("sys/auth/github").await.expect(200).json();
    root.post("auth/github/map/users/kim", json!({"value": "hr"}))
        .await
        .expect(204);
    let add_alias = async |name: &str, entity_id: &Value| {
        let alias =
            json!({"name": name, "mount_accessor": mount["data"]["accessor"], "canonical_id": entity_id});
        root.post("identity/entity-alias", alias).await.expect(200).json()["data"].clone()
    };
    let mistake = add_alias("kim", &Value::Null).await;
    let path = format!("identity/entity-alias/id/{}", text(&mistake["id"]));
    root.delete(&path).await.expect(204);
    let (id, colleague) = (&mistake["canonical_id"], add_alias("kim", &Value::Null).await);
    let lists_mapping = async |rule_out: &[&Value]| {
        let request = json!({"person": id, "dry_run": true, "rule_out": rule_out});
        let plan = task(&cluster, &root, "people/offboard", request).await;
        plan.expect(200).json()["remaining"]
            .to_string()
            .contains("map/users/kim")
    };
    for has_login in [false, true] {
        if has_login {
            add_alias("klee", id).await;
        }
        assert!(lists_mapping(&[]).await, "{has_login}");
        assert!(!lists_mapping(&[&colleague["canonical_id"]]).await, "{has_login}");
    }
}

#[tokio::test]
async fn a_name_that_has_passed_to_someone_else_is_still_asked_about() {
    let (cluster, root) = start().await;
    add_user(&root, "ada", &[]).await;
    let (_, id) = log_in(&root, "ada").await;
    let entity = root
        .get(&format!("identity/entity/id/{id}"))
        .await
        .expect(200)
        .json();
    let alias_id = text(&entity["data"]["aliases"][0]["id"]);
    // The first login of a namesake at a provider renames the alias like this.
    let alias = json!({"name": format!("ada (former {alias_id})")});
    let response = root
        .post(&format!("identity/entity-alias/id/{alias_id}"), alias)
        .await;
    assert!(response.status < 300, "{}", response.text());
    let (_, successor_id) = log_in(&root, "ada").await;
    let other_mount = json!({"type": "userpass"});
    root.post("sys/auth/other", other_mount).await.expect(204);
    let user = json!({"password_hash": PASSWORD_HASH});
    root.post("auth/other/users/ada", user).await.expect(204);
    let plan = async || {
        let request = json!({"person": id, "dry_run": true});
        task(&cluster, &root, "people/offboard", request)
            .await
            .expect(200)
            .json()
    };
    let questions = plan().await["open_questions"].to_string();
    assert!(
        questions.contains("email:ada@example.org") && questions.contains("ada at auth/other/"),
        "{questions}"
    );
    // The provider may have created the same person's account again.
    assert!(questions.contains(&successor_id), "{questions}");
    let request = json!({"person": successor_id, "dry_run": true});
    let successors_plan = task(&cluster, &root, "people/offboard", request).await;
    let questions = successors_plan.expect(200).json()["open_questions"].to_string();
    assert!(questions.contains(&id), "{questions}");

    let link = json!({"person": successor_id, "login": "email:ada@example.org"});
    task(&cluster, &root, "people/link", link).await.expect(200);
    let plan = plan().await;
    let questions = plan["open_questions"].to_string();
    assert!(questions.contains("email:ada@example.org"), "{questions}");
    let remaining = plan["remaining"].to_string();
    assert!(
        remaining.contains(&format!("It is linked to {successor_id}")),
        "{remaining}"
    );
}

#[tokio::test]
async fn exactly_the_confirmed_credentials_are_revoked() {
    let (cluster, root) = start().await;
    write_policy(&root, "admin", &[("*", EVERYTHING)]).await;
    providers::enable(&root, "approle").await;
    root.post("auth/approle/role/batch", json!({"role_id": "batch-role"}))
        .await
        .expect(204);
    root.post("sys/namespaces/eu", json!({})).await.expect(200);
    add_user(&root, "ada", &["admin"]).await;
    let (ada, _) = log_in(&root, "ada").await;
    let (used_orphan, used_id) = token_at(&ada, "auth/token/create-orphan").await;
    used_orphan
        .post("cubbyhole/a", json!({"a": "b"}))
        .await
        .expect(204);
    let (kept_orphan, kept_id) = token_at(&ada, "auth/token/create-orphan").await;
    let (abroad, abroad_id) = token_at(&ada, "eu/auth/token/create-orphan").await;
    let (lasting, lasting_id) = secret_id(&ada, json!({})).await;
    let (spent, spent_id) = secret_id(&ada, json!({"num_uses": 1})).await;
    let (_, unused_id) = secret_id(&ada, json!({})).await;
    let (foreign, _) = secret_id(&root, json!({})).await;
    let mut logins = Vec::new();
    for secret_id in [&lasting, &spent, &foreign] {
        logins.push(token_of(&root, approle_login(&root, "approle", secret_id).await));
    }
    let link = task(&cluster, &ada, "share/create", json!({"value": "v"}))
        .await
        .expect(200)
        .json();
    let link_id = format!("wrapping-token:{}", text(&link["accessor"]));
    for name in ["bob", "cy"] {
        add_user(&ada, name, &[]).await;
    }
    let (bob, _) = log_in(&root, "bob").await;
    let password = json!({"password_hash": PASSWORD_HASH});
    root.post("auth/userpass/users/cy/password", password)
        .await
        .expect(204);
    root.post("sys/remount", json!({"from": "auth/approle", "to": "auth/moved"}))
        .await
        .expect(200);
    let moved_login = token_of(&root, approle_login(&root, "moved", &lasting).await);

    let cli = Cli::administrator(&cluster);
    let accessor = used_id.trim_start_matches("token:");
    cli.expect(
        &format!("user offboard ada --yes --revoke {accessor}"),
        5,
        &["has no kind"],
    );
    let (_, child_id) = token_at(&ada, "eu/auth/token/create").await;
    let shown = cli.json("user show ada")["credentials"].to_string();
    assert!(
        shown.contains(&child_id) && !shown.contains(&abroad_id),
        "{shown}"
    );
    let plan = cli.json("user offboard ada --dry-run");
    let result = cli.json("user offboard ada --yes");
    assert_eq!(plan["token_count"], result["token_count"]);
    let created = result["created"].as_array().expect("a list");
    let find = |id: &str| {
        created
            .iter()
            .find(|item| item["id"] == id)
            .unwrap_or_else(|| panic!("{id}: {result}"))
    };
    for (id, last_use) in [
        (&used_id, "at"),
        (&kept_id, "never"),
        (&lasting_id, "at"),
        (&unused_id, "never"),
        (&link_id, "never"),
    ] {
        assert_eq!(find(id)["last_use"]["state"], last_use, "{id}");
    }
    assert_eq!(find(&abroad_id)["namespace"], "eu");
    let password = created.last().expect("a password");
    assert_eq!(password["description"], "of bob at auth/userpass/", "{result}");
    assert!(works(&used_orphan).await);

    let selection = [&used_id, &abroad_id, &lasting_id, &spent_id, &unused_id, &link_id]
        .map(|id| format!("--revoke {id}"));
    let command = format!("user offboard ada --yes {}", selection.join(" "));
    let result = cli.json(&command);
    assert_eq!(
        column(&result["created"], "id"),
        [kept_id.as_str(), text(&password["id"])]
    );
    for token in [&used_orphan, &abroad, &logins[0], &logins[1], &moved_login] {
        assert!(!works(token).await);
    }
    approle_login(&root, "moved", &lasting).await.expect(400);
    approle_login(&root, "moved", &foreign).await.expect(200);
    assert_eq!(cli.run("share open", text(&link["link"])).status.code(), Some(3));
    assert!(works(&kept_orphan).await && works(&bob).await);
    cli.expect(&command, 0, &["was left alone"]);

    // "All" leaves out another user's password.
    cli.succeed("user offboard ada --yes --revoke-created");
    assert!(!works(&kept_orphan).await && works(&bob).await);
    let result = cli.json(&format!(
        "user offboard ada --yes --revoke {}",
        text(&password["id"])
    ));
    assert_eq!(result["created"], json!([]));
    assert!(!works(&bob).await);
    try_login(&root, "bob", "secret").await.expect(400);
    log_in(&root, "cy").await;
}

#[tokio::test]
async fn what_a_certificate_with_their_name_created_needs_its_own_confirmation() {
    let (cluster, root) = start().await;
    let cli = Cli::administrator(&cluster);
    let principal = text(&cli.json("whoami")["principal"]).to_owned();
    let (_, name) = principal.split_once(':').expect("a principal");
    let entity = root
        .post("identity/entity", json!({"name": name}))
        .await
        .expect(200)
        .json();
    let id = text(&entity["data"]["id"]);
    let tailnet = Tailnet::full(&cluster).await;
    let key = cli.json("keys create --tag tag:ci --reusable");
    tailnet
        .join(text(&key["key"]), &TestDevice::new("laptop"))
        .await
        .expect(200);
    providers::enable(&root, "cert").await;
    let ca = providers::ca("people").pem();
    for (role, pattern) in [("any", ""), ("web", "web-*")] {
        let body = json!({"certificate": ca, "allowed_common_names": pattern});
        root.post(&format!("auth/cert/certs/{role}"), body)
            .await
            .expect(204);
    }

    let result = cli.json(&format!("user offboard {id} --yes --revoke-created"));
    assert_eq!(
        column(&result["created"], "kind"),
        ["token", "key", "key", "device"],
        "{result}"
    );
    assert_eq!(
        column(&result["remaining"], "name"),
        ["auth/cert/certs/any", principal.as_str()]
    );
    assert!(works(&root).await);
    let selection: Vec<String> = column(&result["created"], "id")
        .iter()
        .map(|id| format!("--revoke {id}"))
        .collect();
    let result = cli.json(&format!("user offboard {id} --yes {}", selection.join(" ")));
    assert_eq!(result["created"], json!([]));
    assert!(!works(&root).await);
    assert!(!cli.succeed("devices list").contains("laptop"));
    assert!(!cli.succeed("keys list").contains(tailnet.key_id()));
}

#[tokio::test]
async fn few_permissions_change_nothing_or_leave_things_unknown() {
    let (cluster, root) = start().await;
    write_policy(&root, "creator", &[("auth/token/create-orphan", "update")]).await;
    write_policy(&root, "offboarder", OFFBOARDER).await;
    write_policy(&root, "too-little", &OFFBOARDER[..7]).await;
    add_user(&root, "ada", &["creator"]).await;
    add_user(&root, "newcomer", &[]).await;
    let (ada, id) = log_in(&root, "ada").await;
    let (_, orphan_id) = token_at(&ada, "auth/token/create-orphan").await;
    let (weak, _) = root.create_token(json!({"policies": ["too-little"]})).await;
    let denial = task(&cluster, &weak, "people/offboard", json!({"person": id}))
        .await
        .expect(403)
        .json();
    let missing = [
        "auth/token/accessors/",
        "auth/token/lookup-accessor",
        "auth/token/revoke-accessor",
    ];
    assert_eq!(column(&denial["missing"], "path"), missing);
    assert!(works(&ada).await);

    let (offboarder, _) = root.create_token(json!({"policies": ["offboarder"]})).await;
    let cli = Cli::administrator(&cluster).with_token(offboarder.token());
    let parts = [
        "Secrets to rotate: unknown",
        "you lack the audit permission",
        "you lack the operate permission",
        &orphan_id,
    ];
    cli.expect("user offboard ada --yes", 0, &parts);
    assert!(!works(&ada).await);
    cli.expect(
        "user offboard ada --yes --revoke key:k123",
        1,
        &["Revoking key:k123 failed"],
    );
    assert_error(
        task(&cluster, &weak, "people/enable", json!({"person": id})).await,
        403,
        "nothing was changed",
    );

    // A user who never logged in has no entity yet.
    cli.expect("user offboard newcomer --yes", 0, &["They are disabled"]);
    try_login(&root, "newcomer", "secret").await.expect(403);
}

#[tokio::test]
async fn a_role_id_is_unknown_only_if_it_may_be_enough_for_a_login() {
    let (cluster, root) = start().await;
    let cli = Cli::administrator(&cluster);
    providers::enable(&root, "approle").await;
    write_policy(&root, "staff", &[("auth/approle/*", "read update")]).await;
    add_user(&root, "ada", &["staff"]).await;
    let (ada, _) = log_in(&root, "ada").await;
    let set_role = async |name: &str, binds: bool| {
        let role = json!({"role_id": name, "bind_secret_id": binds, "secret_id_bound_cidrs": "127.0.0.0/8"});
        root.post(&format!("auth/approle/role/{name}"), role)
            .await
            .expect(204);
    };
    let log_in_with = async |body: Value| {
        let request = root.without_token("POST", "auth/approle/login");
        send(request.body(body.to_string())).await.expect(200);
    };
    let read_role_id = async |name: &str| {
        ada.get(&format!("auth/approle/role/{name}/role-id"))
            .await
            .expect(200);
    };
    for name in ["issued", "used"] {
        set_role(name, true).await;
    }
    ada.post("auth/approle/role/issued/secret-id", json!({}))
        .await
        .expect(200);
    let response = root.post("auth/approle/role/used/secret-id", json!({})).await;
    let secret_id = response.expect(200).json()["data"]["secret_id"].clone();
    log_in_with(json!({"role_id": "used", "secret_id": secret_id})).await;
    for name in ["issued", "used"] {
        read_role_id(name).await;
    }
    let unknown =
        || cli.json("user offboard ada --dry-run --rule-out email:ada@example.org")["unknown"].clone();
    assert_eq!(unknown(), json!([]));

    set_role("open", false).await;
    ada.post("auth/approle/role/open/secret-id", json!({}))
        .await
        .expect(400);
    read_role_id("open").await;
    // A later login with a secret ID must not hide one without.
    set_role("used", false).await;
    log_in_with(json!({"role_id": "used"})).await;
    set_role("used", true).await;
    log_in_with(json!({"role_id": "used", "secret_id": secret_id})).await;
    let gap = "Gap 1 in the exposure report: it read auth/approle/role/open/role-id, auth/approle/role/used/role-id, and";
    let unknown = unknown();
    assert!(text(&unknown[0]).starts_with(gap), "{unknown}");
}

#[tokio::test]
async fn a_pruned_audit_log_gives_unknown_and_not_none() {
    let builder = TestCluster::builder().nodes(1);
    let cluster = builder.setting("audit.limit_bytes", "65536").start().await;
    cluster.wait_for_audit_limit(65_536).await;
    let root = Vault::root(&cluster);
    providers::enable(&root, "userpass").await;
    write_policy(
        &root,
        "staff",
        &[("secret/*", "read"), ("auth/token/create-orphan", "update")],
    )
    .await;
    root.put("app/db", json!({"password": "p"})).await;
    add_user(&root, "ada", &["staff"]).await;
    let (ada, _) = log_in(&root, "ada").await;
    ada.fields("app/db").await;
    let (_, orphan_id) = token_at(&ada, "auth/token/create-orphan").await;
    for _ in 0..250 {
        root.fields("app/db").await;
    }
    let cli = Cli::administrator(&cluster);
    cli.expect("user show ada", 0, &["Last activity:  unknown"]);
    let parts = [
        "Secrets to rotate: none found, but see what is unknown",
        "pruned",
        &orphan_id,
    ];
    let printed = cli.expect("user offboard ada --yes --rule-out share-links", 0, &parts);
    assert!(!printed.contains("never"), "{printed}");
}

#[tokio::test]
async fn repeating_finishes_a_run_that_stopped_at_any_step() {
    let (cluster, root) = start().await;
    write_policy(&root, "offboarder", OFFBOARDER).await;
    write_policy(&root, "creator", &[("auth/token/create-orphan", "update")]).await;
    add_user(&root, "ada", &["creator"]).await;
    let mut half_done_runs = 0;
    // Each step spends a use of the caller's token.
    for uses in 1..100 {
        let (first, id) = log_in(&root, "ada").await;
        let (second, _) = log_in(&root, "ada").await;
        let (orphan, orphan_id) = token_at(&first, "auth/token/create-orphan").await;
        let request = json!({"person": id, "revoke": [orphan_id]});
        let (caller, _) = root
            .create_token(json!({"policies": ["offboarder"], "num_uses": uses}))
            .await;
        let response = task(&cluster, &caller, "people/offboard", request.clone()).await;
        let is_finished = response.status == 200;
        if !is_finished {
            let has_changed = response.text().contains("Repeat the task");
            assert_eq!(works(&first).await, !has_changed, "{}", response.text());
            half_done_runs += usize::from(has_changed);
            task(&cluster, &root, "people/offboard", request)
                .await
                .expect(200);
        }
        task(&cluster, &root, "people/enable", json!({"person": id}))
            .await
            .expect(200);
        assert!(
            !works(&first).await && !works(&second).await && !works(&orphan).await,
            "{uses} uses"
        );
        if is_finished {
            assert!(half_done_runs >= 4, "{half_done_runs}");
            return;
        }
    }
    panic!("no run finished");
}

#[tokio::test]
async fn enabling_revives_no_token_that_escaped_the_revocation() {
    let (cluster, root) = start().await;
    add_user(&root, "ada", &[]).await;
    let (ada, id) = log_in(&root, "ada").await;
    root.post(&format!("identity/entity/id/{id}"), json!({"disabled": true}))
        .await
        .expect(204);
    let cli = Cli::administrator(&cluster);
    cli.expect("user enable ada --dry-run", 0, &["Would update the entity"]);
    try_login(&root, "ada", "secret").await.expect(403);
    cli.succeed("user enable ada");
    assert!(!works(&ada).await);
    let (ada, _) = log_in(&root, "ada").await;
    cli.expect("user enable ada", 0, &["unchanged"]);
    assert!(works(&ada).await);
}
