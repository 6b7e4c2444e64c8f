//! Lists and views of people and applications.

use super::{Cli, EVERYTHING, add_user, assert_error, column, log_in, start, task, text, write_policy};
use conclave_testkit::{providers, requests::audit, setec::send, signer::Signer, vault::Vault};
use serde_json::{Value, json};

/// Logs in with a JWT, whose `email` becomes the readable name. Returns the entity's ID.
async fn jwt_login(root: &Vault, signer: &Signer, subject: &str, email: &str) -> String {
    let mut claims = providers::claims();
    (claims["sub"], claims["email"]) = (subject.into(), email.into());
    let response = providers::login(root, "jwt", &signer.sign(&claims))
        .await
        .expect(200)
        .json();
    text(&response["auth"]["entity_id"]).to_owned()
}

/// Creates an AppRole as Terraform would, and logs in with it.
async fn add_approle(root: &Vault, name: &str) -> Vault {
    let path = format!("auth/approle/role/{name}");
    root.post(&path, json!({"token_policies": ["reader"]}))
        .await
        .expect(204);
    let role_id = root.get(&format!("{path}/role-id")).await.expect(200).json();
    let secret_id = root
        .post(&format!("{path}/secret-id"), json!({}))
        .await
        .expect(200)
        .json();
    let body = json!({"role_id": role_id["data"]["role_id"], "secret_id": secret_id["data"]["secret_id"]});
    let login = send(
        root.without_token("POST", "auth/approle/login")
            .body(body.to_string()),
    )
    .await;
    root.with(text(&login.expect(200).json()["auth"]["client_token"]))
}

#[tokio::test]
async fn a_name_resolves_to_one_person_or_stops() {
    let (cluster, root) = start().await;
    let signer = Signer::new("key");
    providers::enable(&root, "jwt").await;
    let config = json!({"jwt_validation_pubkeys": [signer.pem()]});
    root.post("auth/jwt/config", config).await.expect(204);
    let mappings = json!({"role_type": "jwt", "claim_mappings": {"email": "email"}});
    root.post("auth/jwt/role/web", mappings).await.expect(204);
    let ada = jwt_login(&root, &signer, "1001", "Ada@example.org").await;
    let show = async |person: &str| task(&cluster, &root, "people/show", json!({"person": person})).await;
    for name in ["ada@EXAMPLE.org", "1001", &ada] {
        assert_eq!(show(name).await.expect(200).json()["person"]["id"], ada);
    }
    assert_error(show("ada").await, 404, "no one is called");
    assert_error(show("../../sys/seal").await, 404, "no one is called");

    // Someone else takes her address, and then her ID, as their own name.
    let mallory = jwt_login(&root, &signer, "1002", "ada@example.org").await;
    let cli = Cli::administrator(&cluster);
    let output = cli.run("user offboard ada@example.org --yes", "");
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && message.contains(&ada) && message.contains(&mallory),
        "{message}"
    );
    let candidates = task(
        &cluster,
        &root,
        "people/find",
        json!({"person": "ada@example.org"}),
    )
    .await;
    assert_eq!(column(&candidates.expect(200).json()["items"], "id").len(), 2);
    let by_name = task(&cluster, &root, "people/offboard", json!({"person": "1001"})).await;
    assert_error(by_name, 404, "only a dry run takes a name");
    let result = cli.json(&format!("user offboard {ada} --yes"));
    assert_eq!(
        column(&result["remaining"], "kind"),
        ["namesake", "grant", "provider"]
    );
    assert_eq!(result["remaining"][0]["person_id"], mallory);
    assert_eq!(result["remaining"][1]["name"], "email:ada@example.org");
    jwt_login(&root, &signer, "1002", &ada).await;
    assert_eq!(
        show(&ada).await.expect(200).json()["person"]["logins"][0]["name"],
        "1001"
    );

    let federated = jwt_login(&root, &signer, "f:1:grace", "grace@example.org").await;
    assert_eq!(
        column(&cli.json("user list grace")["items"], "id"),
        [federated.as_str()]
    );

    // A caller who cannot read everyone cannot know that a name is unique.
    let own_path = format!("identity/entity/id/{ada}");
    write_policy(
        &root,
        "partial",
        &[("identity/entity/id/", "list"), (&own_path, "read")],
    )
    .await;
    let (partial, _) = root.create_token(json!({"policies": ["partial"]})).await;
    assert_error(
        task(&cluster, &partial, "people/show", json!({"person": "1001"})).await,
        409,
        "give the ID",
    );
    let page = task(&cluster, &partial, "people/list", json!({}))
        .await
        .expect(200)
        .json();
    assert_eq!(column(&page["items"], "id"), [ada.as_str()]);
    assert!(
        page["unknown"].to_string().contains("may not read every entity"),
        "{page}"
    );
}

#[tokio::test]
async fn lists_are_paged_and_searched() {
    let (cluster, root) = start().await;
    providers::enable(&root, "approle").await;
    for name in ["ada", "bob", "cy", "dora", "eve"] {
        add_user(&root, name, &[]).await;
    }
    for name in ["bob", "dora"] {
        log_in(&root, name).await;
    }
    for name in ["web", "batch", "web-2"] {
        add_approle(&root, name).await;
    }
    let names = async |route: &str, search: &str| {
        let (mut names, mut after) = (Vec::new(), Value::Null);
        loop {
            let request = json!({"search": search, "limit": 2, "after": after});
            let page = task(&cluster, &root, route, request).await.expect(200).json();
            let items = column(&page["items"], "name");
            assert!(items.len() <= 2 && page["unknown"] == json!([]), "{page}");
            names.extend(items.into_iter().map(str::to_owned));
            after = page["next"].clone();
            if after.is_null() {
                names.sort();
                return names;
            }
        }
    };
    assert_eq!(
        names("people/list", "").await,
        ["ada", "bob", "cy", "dora", "eve"]
    );
    assert_eq!(names("people/list", "OR").await, ["dora"]);
    // Every ID and generated name has a hyphen.
    assert!(names("people/list", "-").await.is_empty());
    assert_eq!(names("applications/list", "").await, ["batch", "web", "web-2"]);
    assert_eq!(names("applications/list", "WEB").await, ["web", "web-2"]);
    // A page ends between two roles with one name.
    root.post("sys/auth/second", json!({"type": "approle"}))
        .await
        .expect(204);
    for name in ["web", "x1", "x2", "x3", "x4", "x5", "x6", "z-web"] {
        root.post(&format!("auth/second/role/{name}"), json!({}))
            .await
            .expect(204);
    }
    assert_eq!(
        names("applications/list", "").await,
        [
            "batch", "web", "web", "web-2", "x1", "x2", "x3", "x4", "x5", "x6", "z-web"
        ]
    );
    assert_eq!(
        names("applications/list", "web").await,
        ["web", "web", "web-2", "z-web"]
    );

    assert!(names("people/disabled", "").await.is_empty());
    let set_disabled = async |name: &str, disabled: bool| {
        let page = task(&cluster, &root, "people/find", json!({"person": name}))
            .await
            .expect(200)
            .json();
        let path = format!("identity/entity/id/{}", column(&page["items"], "id")[0]);
        root.post(&path, json!({"disabled": disabled})).await.expect(204);
    };
    for name in ["bob", "dora"] {
        set_disabled(name, true).await;
    }
    assert_eq!(names("people/disabled", "").await, ["bob", "dora"]);
    assert_eq!(names("people/disabled", "OR").await, ["dora"]);
    set_disabled("bob", false).await;
    assert_eq!(names("people/disabled", "").await, ["dora"]);
    assert_error(
        task(&cluster, &root, "people/list", json!({"limit": 0})).await,
        400,
        "limit",
    );
    let (nobody, _) = root.create_token(json!({"policies": ["default"]})).await;
    task(&cluster, &nobody, "people/list", json!({}))
        .await
        .expect(403);
    Cli::administrator(&cluster).expect("user list", 0, &["ada at auth/userpass/", "enabled"]);
}

#[tokio::test]
async fn the_first_page_of_applications_is_full_under_any_list_rule() {
    let (cluster, root) = start().await;
    providers::enable(&root, "approle").await;
    for name in ["a1", "a2", "a3", "b1", "b2", "b3"] {
        root.post(&format!("auth/approle/role/{name}"), json!({}))
            .await
            .expect(204);
    }
    let filter = r#"list_scan_response_keys_filter_path = "auth/approle/role/{{ .key }}""#;
    // This rule denies a list of all names.
    let only_pages = r#"pagination_limit = 5 required_parameters = ["limit"]"#;
    let two_names = "pagination_limit = 2";
    for (constraint, readable, uses, expected) in [
        ("", "*", 0, ["a1", "a2"]),
        ("", "*", 50, ["a1", "a2"]),
        (only_pages, "*", 0, ["a1", "a2"]),
        (two_names, "*", 0, ["a1", "a2"]),
        (filter, "b*", 0, ["b1", "b2"]),
    ] {
        let policy = format!(
            r#"path "sys/auth" {{ capabilities = ["read"] }}
            path "auth/approle/role/" {{ capabilities = ["list"] {constraint} }}
            path "auth/approle/role/{readable}" {{ capabilities = ["read"] }}"#
        );
        root.write_policy("lister", &policy).await;
        let token = json!({"policies": ["lister"], "num_uses": uses});
        let (lister, _) = root.create_token(token).await;
        let response = task(&cluster, &lister, "applications/list", json!({"limit": 2})).await;
        let page = response.expect(200).json();
        assert_eq!(column(&page["items"], "name"), expected, "{constraint}");
        assert!(page["next"].is_string(), "{constraint}");
        assert_eq!(page["unknown"], json!([]), "{constraint}");
    }
}

#[tokio::test]
async fn a_pagination_limit_does_not_shorten_the_list_of_applications() {
    let (cluster, root) = start().await;
    providers::enable(&root, "approle").await;
    let all_names = ["a1", "a2", "a3", "b1", "b2", "b3"];
    for name in all_names {
        root.post(&format!("auth/approle/role/{name}"), json!({}))
            .await
            .expect(204);
    }
    let token_with = async |list_rule: &str, readable: &str| {
        let policy = format!(
            r#"path "sys/auth" {{ capabilities = ["read"] }}
            path "auth/approle/role/" {{ {list_rule} }}
            path "auth/approle/role/{readable}" {{ capabilities = ["read"] }}"#
        );
        root.write_policy("lister", &policy).await;
        root.create_token(json!({"policies": ["lister"]})).await.0
    };
    let list = async |caller: &Vault, request: Value| {
        let response = task(&cluster, caller, "applications/list", request).await;
        response.expect(200).json()
    };
    for constraint in [
        "pagination_limit = 1",
        "pagination_limit = 2",
        "pagination_limit = 4",
        r#"pagination_limit = 2 required_parameters = ["limit"]"#,
    ] {
        let lister = token_with(&format!(r#"capabilities = ["list"] {constraint}"#), "*").await;
        for (search, expected) in [("", &all_names[..]), ("b", &all_names[3..])] {
            let (mut names, mut after) = (Vec::new(), Value::Null);
            loop {
                let page = list(&lister, json!({"search": search, "limit": 2, "after": after})).await;
                assert_eq!(page["unknown"], json!([]), "{constraint}");
                names.extend(column(&page["items"], "name").into_iter().map(str::to_owned));
                after = page["next"].clone();
                if after.is_null() {
                    break;
                }
            }
            assert_eq!(names, expected, "{constraint}");
        }
    }

    // A page whose keys are all hidden looks like the end of the list.
    let rule = r#"capabilities = ["list"] pagination_limit = 2
        list_scan_response_keys_filter_path = "auth/approle/role/{{ .key }}""#;
    let lister = token_with(rule, "b*").await;
    let page = list(&lister, json!({})).await;
    assert!(page["unknown"].to_string().contains("more may follow"), "{page}");

    // Without a `pagination_limit`, a denied list is not repeated.
    let denial_count = async || {
        let entries = audit(&cluster).await.into_iter();
        let denials = entries.filter(|entry| entry.outcome == "denied");
        denials.map(|entry| entry.attempts).sum::<u32>()
    };
    let outsider = token_with(r#"capabilities = ["deny"]"#, "b*").await;
    let earlier_count = denial_count().await;
    let page = list(&outsider, json!({})).await;
    assert!(
        page["unknown"].to_string().contains("The roles of auth/approle/"),
        "{page}"
    );
    assert_eq!(denial_count().await, earlier_count + 1);
}

#[tokio::test]
async fn views_show_access_credentials_and_activity() {
    let (cluster, root) = start().await;
    providers::enable(&root, "approle").await;
    write_policy(&root, "reader", &[("secret/data/app/*", "read")]).await;
    root.put("app/db", json!({"password": "p"})).await;
    add_user(&root, "ada", &[]).await;
    add_user(&root, "newcomer", &["reader"]).await;
    let (ada, id) = log_in(&root, "ada").await;
    log_in(&root, "ada").await;
    let group = json!({"name": "web", "policies": ["reader"], "member_entity_ids": [id]});
    root.post("identity/group", group).await.expect(200);
    ada.fields("app/db").await;
    add_approle(&root, "batch").await.fields("app/db").await;

    let cli = Cli::administrator(&cluster);
    let details = cli.json("user show ada");
    assert_eq!(details["unknown"], json!([]));
    assert_eq!(column(&details["groups"], "name"), ["web"]);
    let rules = json!([{"path": "secret/data/app/*", "capabilities": ["read"]}]);
    assert_eq!(
        details["policies"][1],
        json!({"name": "reader", "via": ["group web"], "rules": rules})
    );
    let credentials = details["credentials"].as_array().expect("a list");
    let mut uses: Vec<&str> = credentials
        .iter()
        .map(|token| text(&token["last_use"]["state"]))
        .collect();
    uses.sort_unstable();
    assert_eq!(
        (uses, &details["last_activity"]["state"]),
        (vec!["at", "never"], &json!("at"))
    );
    cli.expect(
        "user show newcomer",
        0,
        &[
            "Last activity:  never",
            "user newcomer",
            "Valid credentials: none",
        ],
    );

    // With only `default`, what she cannot read is unknown.
    let own = task(&cluster, &ada, "people/show", json!({"person": id}))
        .await
        .expect(200)
        .json();
    assert_eq!(
        (&own["credentials"], &own["groups"][0]["name"]),
        (&Value::Null, &Value::Null)
    );
    assert_eq!(own["last_activity"]["state"], "unknown");

    let application = task(
        &cluster,
        &root,
        "applications/show",
        json!({"application": "batch"}),
    )
    .await;
    let application = application.expect(200).json();
    assert_eq!(application["application"]["id"], "auth/approle/role/batch");
    assert_eq!(
        column(&application["credentials"], "kind"),
        ["secret-id", "token"]
    );
    assert_eq!(application["credentials"][0]["last_use"]["state"], "at");
    assert_eq!(application["last_activity"]["state"], "at");

    cli.expect("app list", 0, &["auth/approle/role/batch"]);
    cli.expect(
        "app show batch",
        0,
        &["secret/data/app/*", "secret-id:", "Last activity:  2"],
    );
    cli.succeed("app add nightly --read other/ --approle");
    cli.expect(
        "app show nightly",
        0,
        &["Role ID", "secret-id:", "Last activity:"],
    );
    assert_eq!(column(&cli.json("app list")["other_roles"], "name"), ["batch"]);

    let mut owners = Vec::new();
    for line in cli.succeed("--json report access app/db").lines() {
        let row: Value = serde_json::from_str(line).expect("JSON");
        if row["owner"].is_object() {
            owners.push(format!(
                "{} {} {}",
                text(&row["owner"]["kind"]),
                text(&row["owner"]["name"]),
                text(&row["kind"])
            ));
        }
    }
    owners.sort();
    owners.dedup();
    let expected = [
        "application batch role",
        "application batch token",
        "person ada entity",
        "person ada role",
        "person ada token",
        "person newcomer role",
    ];
    assert_eq!(owners, expected);
}

#[tokio::test]
async fn a_token_search_continues_after_its_cursor() {
    let (_cluster, root) = start().await;
    add_user(&root, "ada", &[]).await;
    let mut id = String::new();
    for _ in 0..3 {
        (_, id) = log_in(&root, "ada").await;
        root.create_token(json!({"policies": ["default"]})).await;
    }
    let (path, mut after, mut count) = (
        format!("auth/token/accessors?list=true&detailed=true&entity_id={id}"),
        String::new(),
        0,
    );
    loop {
        let page = root
            .get(&format!("{path}&limit=2&after={after}"))
            .await
            .expect(200)
            .json();
        for token in page["data"]["key_info"].as_object().expect("tokens").values() {
            assert_eq!(token["identity"]["user"], "ada");
            count += 1;
        }
        match page["data"]["next"].as_str() {
            Some(next) => after = next.to_owned(),
            None => break,
        }
    }
    assert_eq!(count, 3);
    write_policy(&root, "lister", &[("auth/token/accessors/*", "list sudo")]).await;
    let (lister, _) = root.create_token(json!({"policies": ["lister"]})).await;
    assert_error(lister.get(&path).await, 403, "lookup-accessor");
}

#[tokio::test]
async fn a_rule_that_requires_a_limit_still_filters_the_keys() {
    let (_cluster, root) = start().await;
    add_user(&root, "ada", &["default"]).await;
    add_user(&root, "bob", &["default"]).await;
    let policy = r#"
        path "auth/userpass/users/" {
            capabilities = ["list"]
            pagination_limit = 10
            required_parameters = ["limit"]
            list_scan_response_keys_filter_path = "{{ .path }}{{ .key }}"
        }
        path "auth/userpass/users/ada" { capabilities = ["read"] }
        path "identity/entity/id/" { capabilities = ["list"] }"#;
    root.write_policy("lister", policy).await;
    let (lister, _) = root.create_token(json!({"policies": ["lister"]})).await;
    let path = "auth/userpass/users?list=true&limit=5";
    let page = lister.get(path).await.expect(200).json();
    assert_eq!(page["data"]["keys"], json!(["ada"]));
    let response = lister.get(&format!("{path}&without_entity=true")).await;
    assert_error(response, 403, "does not filter");
}

#[tokio::test]
async fn a_search_reveals_no_one_whom_the_caller_may_not_know() {
    let (_cluster, root) = start().await;
    root.post("sys/namespaces/eu", json!({})).await.expect(200);
    write_policy(&root, "admin", &[("*", EVERYTHING)]).await;
    let policy = json!({"policy": super::policy_text(&[("*", EVERYTHING)])});
    root.post("eu/sys/policies/acl/admin", policy).await.expect(204);
    add_user(&root, "ada", &["admin"]).await;
    let (ada, id) = log_in(&root, "ada").await;
    let body = json!({"policies": ["admin"]});
    let response = ada.post("eu/auth/token/create-orphan", body).await;
    let tenant = root.with(text(&response.expect(200).json()["auth"]["client_token"]));
    let creators = async |caller: &Vault, filter: &str| {
        let path = format!("eu/auth/token/accessors?list=true&detailed=true&{filter}");
        let page = caller.get(&path).await.expect(200).json();
        let tokens = page["data"]["key_info"].as_object().expect("tokens").values();
        Vec::from_iter(tokens.map(|token| token["identity"]["created_by"].clone()))
    };
    let by_ada = format!("entity_id={id}");
    assert_eq!(creators(&root, &by_ada).await[0]["user"], "ada");
    assert_eq!(creators(&tenant, "policy=admin").await, [json!({})]);
    assert!(creators(&tenant, &by_ada).await.is_empty());

    write_policy(&root, "lister", &[("auth/userpass/users/*", "list")]).await;
    let (lister, _) = root.create_token(json!({"policies": ["lister"]})).await;
    lister.get("auth/userpass/users?list=true").await.expect(200);
    let response = lister
        .get("auth/userpass/users?list=true&without_entity=true")
        .await;
    assert_error(response, 403, "identity/entity/id/");
}

#[tokio::test]
async fn one_search_finds_the_same_name_and_the_addresses_with_it() {
    let (cluster, root) = start().await;
    add_user(&root, "grace", &[]).await;
    let (_, grace) = log_in(&root, "grace").await;
    let mut ids = Vec::new();
    for name in ["Grace", "Grace@corp.example", "disgrace@corp.example", "graceful"] {
        let entity = root.post("identity/entity", json!({"name": name})).await;
        ids.push(text(&entity.expect(200).json()["data"]["id"]).to_owned());
    }
    let path = "identity/entity/id?list=true&exact=true&search=graceful&prefix=GRACE%40";
    let page = root.get(path).await.expect(200).json();
    let mut expected_ids = [&ids[1], &ids[3]];
    expected_ids.sort_unstable();
    assert_eq!(page["data"]["keys"], json!(expected_ids));

    let details = task(&cluster, &root, "people/show", json!({"person": grace})).await;
    let details = details.expect(200).json();
    assert_eq!(column(&details["suggested_links"], "id"), [&ids[0], &ids[1]]);
}

#[tokio::test]
async fn a_search_matches_both_forms_of_sigma() {
    let (cluster, root) = start().await;
    let name = "Οδυσσευς.Παπας";
    root.post("identity/entity", json!({"name": name}))
        .await
        .expect(200);
    for (route, field, query) in [
        ("people/list", "search", "ΟΔΥΣ"),
        ("people/list", "search", "παπασ"),
        ("people/find", "person", "ΟΔΥΣΣΕΥΣ.ΠΑΠΑΣ"),
    ] {
        let page = task(&cluster, &root, route, json!({ field: query })).await;
        let page = page.expect(200).json();
        assert_eq!(column(&page["items"], "name"), [name], "{query}");
    }
}

#[tokio::test]
async fn an_indexed_search_finds_what_a_scan_finds() {
    let (_cluster, root) = start().await;
    add_user(&root, "ada", &[]).await;
    let (_, id) = log_in(&root, "ada").await;
    let own_path = format!("identity/entity/id/{id}");
    let entity = root.get(&own_path).await.expect(200).json();
    let other = json!({"name": "Bob", "metadata": {"email": "Ada@corp.example"}});
    root.post("identity/entity", other).await.expect(200);
    let rules = [("identity/entity/id/", "list"), (own_path.as_str(), "read")];
    write_policy(&root, "partial", &rules).await;
    let (partial, _) = root.create_token(json!({"policies": ["partial"]})).await;
    let generated_name = text(&entity["data"]["name"]);
    for name in [
        "ADA",
        "bob",
        "ada%40corp.example",
        "x&prefix=ada%40",
        generated_name,
        id.as_str(),
    ] {
        let path = format!("identity/entity/id?list=true&exact=true&search={name}");
        for (caller, unreadable) in [(&root, 0), (&partial, 1)] {
            let indexed = caller.get(&path).await.expect(200).json();
            // A prefix without an `@` forces a scan.
            let scanned = caller
                .get(&format!("{path}&prefix=nobody"))
                .await
                .expect(200)
                .json();
            assert_eq!(indexed["data"], scanned["data"], "{name}");
            assert_eq!(indexed["data"]["unreadable"], unreadable, "{name}");
            assert!(unreadable > 0 || indexed["data"]["keys"] != json!([]), "{name}");
        }
    }

    // A search for a part of a name has the scan's pages too.
    let data = async |caller: &Vault, path: &str| caller.get(path).await.expect(200).json()["data"].clone();
    for part in ["DA", "ob", "corp", "missing", generated_name, &id[..8]] {
        for caller in [&root, &partial] {
            let mut after = String::new();
            loop {
                let path = format!("identity/entity/id?list=true&limit=1&search={part}&after={after}");
                let indexed = data(caller, &path).await;
                assert_eq!(
                    indexed,
                    data(caller, &format!("{path}&prefix=nobody")).await,
                    "{part}"
                );
                match indexed["next"].as_str() {
                    Some(next) => after = next.to_owned(),
                    None => break,
                }
            }
        }
    }
    for name in ["adam", "madam", "nadab"] {
        add_user(&root, name, &[]).await;
    }
    let path = "auth/userpass/users?list=true&without_entity=true";
    let first_page = data(&root, &format!("{path}&limit=1")).await;
    for after in ["", text(&first_page["next"])] {
        let path = format!("{path}&after={after}");
        assert_eq!(
            data(&root, &format!("{path}&search=DA")).await,
            data(&root, &path).await
        );
    }
    assert_eq!(
        data(&root, &format!("{path}&search=mad")).await["keys"],
        json!(["madam"])
    );
}
