//! `conclave sso`.

use super::{
    Fixture, SECRETS, assert_contains, assert_unchanged,
    issuer::{CLIENT_SECRET, Issuer, callback_query, parse_query},
    readable,
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use conclave_testkit::{
    providers::assert_error,
    stand_in::{MockProviderServer, Reply},
    vault::Vault,
};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
};

fn setup_command(issuer: &Issuer) -> String {
    format!(
        "sso setup --issuer {} --client-id conclave --client-secret-file secret --admin-group platform",
        issuer.url()
    )
}

/// Runs a command that logs in, and acts as its browser. Returns its standard output.
async fn with_browser(fixture: &Fixture, arguments: &str, claims: Value) -> String {
    let mut child = fixture
        .command(&fixture.root, &format!("{arguments} --callback-port 0"))
        .spawn()
        .expect("it starts");
    let mut lines = BufReader::new(child.stderr.take().expect("a pipe")).lines();
    let auth_url = loop {
        let line = lines
            .next_line()
            .await
            .expect("text")
            .expect("the URL is printed");
        if line.contains("/authorize?") {
            break line;
        }
    };
    let parameters = parse_query(auth_url.split_once('?').expect("a query").1);
    assert_eq!(parameters["scope"], "openid email groups");
    let address = parameters["redirect_uri"]
        .replace("http://localhost", "127.0.0.1")
        .replace("/oidc/callback", "");
    let mut stream = TcpStream::connect(address).await.expect("the CLI listens");
    let request = format!(
        "GET /oidc/callback?{} HTTP/1.1\r\nHost: localhost\r\n\r\n",
        callback_query(&auth_url, claims)
    );
    stream.write_all(request.as_bytes()).await.expect("a request");
    stream.read_to_end(&mut Vec::new()).await.expect("a response");
    let output = child.wait_with_output().await.expect("it exits");
    assert!(
        output.status.success(),
        "{output:?}: {:?}",
        lines.next_line().await
    );
    String::from_utf8(output.stdout).expect("text")
}

#[tokio::test]
async fn setup_lets_people_log_in_and_makes_one_group_administrators() {
    let (fixture, issuer) = (Fixture::start().await, Issuer::start().await);
    fixture.write_file("secret", format!("\u{feff}{CLIENT_SECRET}\r\n"));
    let before = fixture.inventory().await;
    let plan = fixture
        .run(&format!("{} --dry-run", setup_command(&issuer)))
        .await;
    assert_contains(&plan, "\"oidc_client_secret\": \"(redacted)\"");
    assert_contains(&plan, "path \"sys/conclave/operate\"");
    assert!(!plan.contains(CLIENT_SECRET), "{plan}");
    assert_eq!(fixture.inventory().await, before);

    let output = fixture.run(&setup_command(&issuer)).await;
    assert_contains(
        &output,
        &format!("{}/ui/vault/auth/oidc/oidc/callback", fixture.cluster.api(0)),
    );
    assert_contains(&output, "http://localhost:8250/oidc/callback");
    assert_unchanged(&fixture.json(&setup_command(&issuer)).await);
    assert_unchanged(&fixture.json("sso setup").await);
    assert_eq!(fixture.json("sso show").await["state"], "complete");

    let ada = json!({"sub": "id-ada", "email": "ada@example.org", "groups": ["Platform", "other"]});
    let tokens = fixture.root.get("auth/token/accessors?list=true").await.json();
    let test: Value =
        serde_json::from_str(&with_browser(&fixture, "--json sso test", ada.clone()).await).expect("JSON");
    assert_eq!(
        (&test["name"], &test["subject"]),
        (&json!("ada@example.org"), &json!("id-ada"))
    );
    assert_eq!(
        (&test["groups"], &test["policies"]),
        (&ada["groups"], &json!(["default", "sso-admin"]))
    );
    assert_eq!(
        fixture.root.get("auth/token/accessors?list=true").await.json()["data"],
        tokens["data"]
    );
    assert_contains(
        &with_browser(&fixture, "login --method oidc", ada).await,
        "ada@example.org",
    );

    let admin = issuer.log_in(&fixture, "ada", &["platform"]).await;
    assert_eq!(readable(&admin).await, SECRETS);
    for command in [
        "status",
        "team add ops --write shared/ --user ada@example.org",
        "app add batch --read shared/ --approle",
    ] {
        fixture.run_as(&admin, command, 0).await;
    }
    assert_contains(
        &fixture
            .run_as(
                &admin,
                "audit list --limit 500 --identity user:ada@example.org",
                0,
            )
            .await,
        "payments/prod/db",
    );
    for command in ["sso setup --admin-group security", "sso remove --yes"] {
        assert_contains(&fixture.run_as(&admin, command, 5).await, "your own access");
    }
    let without_groups = issuer.log_in_with(&fixture, json!({"sub": "id-bob"})).await;
    assert!(readable(&without_groups).await.is_empty());

    fixture.run("sso setup --admin-group security").await;
    assert_eq!(readable(&admin).await, ["shared/key"]);

    // A public address that is stored later is missing until the next setup.
    let address = fixture.cluster.api(0);
    fixture
        .run("sso setup --console-address https://old.example")
        .await;
    fixture
        .run(&format!("cluster update --public-address {address}"))
        .await;
    assert_contains(&fixture.run("doctor").await, "single sign-on does not work");
    let output = fixture.run("sso setup").await;
    assert_contains(&output, &format!("{address}/ui/"));
    assert_contains(&output, "https://old.example/ui/");

    fixture.run("sso delete --yes").await;
    assert_eq!(admin.get("auth/token/lookup-self").await.status, 403);
    fixture.fail("sso show", 3, "not set up").await;
    assert_contains(&fixture.run("sso remove --yes").await, "nothing was removed");
    fixture.fail("sso delete --yes", 3, "not set up").await;
    fixture.run("sso delete --yes --if-exists").await;
}

#[tokio::test]
async fn a_name_is_shown_but_the_subject_identifies() {
    let fixture = Fixture::start().await;
    let issuer = Issuer::set_up(&fixture).await;
    let mut entities = Vec::new();
    for (claims, name) in [
        (json!({"sub": "1", "email": "ada@example.org"}), "ada@example.org"),
        (
            json!({"sub": "1", "email": "lovelace@example.org"}),
            "lovelace@example.org",
        ),
        (
            json!({"sub": "2", "email": "lovelace@example.org", "email_verified": false, "preferred_username": "eve"}),
            "eve",
        ),
        (
            json!({"sub": "3", "email": "lovelace@example.org", "email_verified": false}),
            "3",
        ),
        (
            json!({"sub": "4", "email_verified": false, "preferred_username": "ada@example.org"}),
            "4",
        ),
        (json!({"sub": "5", "email": "ada@example.org\u{200b}"}), "5"),
        (json!({"sub": "6", "email": "Ada@Example.org"}), "ada@example.org"),
    ] {
        let request = json!({"token": issuer.log_in_with(&fixture, claims).await.token()});
        let test = fixture
            .task(&fixture.root, "sso/test", &request)
            .await
            .expect(200)
            .json();
        assert_eq!((&test["name"], &test["groups"]), (&json!(name), &Value::Null));
        entities.push(test["entity_id"].clone());
    }
    assert!(
        entities[0] == entities[1] && entities[1] != entities[2],
        "{entities:?}"
    );
    let report = fixture.run("report exposure user:ada@example.org").await;
    for entity in [&entities[0], &entities[6]] {
        assert_contains(&report, &format!("entity:{}", entity.as_str().expect("an ID")));
    }
    issuer.log_in_with(&fixture, json!({"sub": "AbC"})).await;
    let other_case = issuer
        .try_login(&fixture, "auth/oidc", json!({"sub": "abc"}))
        .await;
    other_case.expect(403);
    issuer.log_in_with(&fixture, json!({"sub": "AbC"})).await;
    let other = fixture
        .task(&fixture.root, "sso/test", &json!({"token": fixture.root.token()}))
        .await;
    assert_error(&other, 400, "not from single sign-on");
    fixture.root.get("auth/token/lookup-self").await.expect(200);
}

#[tokio::test]
async fn setup_rejects_what_would_not_work_or_is_not_its_own() {
    let (fixture, issuer) = (Fixture::start().await, Issuer::start().await);
    fixture.write_file("secret", CLIENT_SECRET);
    let (command, before) = (setup_command(&issuer), fixture.inventory().await);
    let limited = fixture
        .token_with_policy("reader", r#"path "*" { capabilities = ["read"] }"#)
        .await;
    let denial = fixture.run_as(&limited, &command, 4).await;
    for permission in [
        "sudo and update on sys/auth/oidc",
        "update on auth/oidc/config",
        "create on auth/oidc/role/sso",
    ] {
        assert_contains(&denial, permission);
    }
    assert_eq!(issuer.server.request_count(), 0);
    fixture.root.delete("sys/policies/acl/reader").await.expect(204);
    let untrusted = MockProviderServer::start_with_tls(|_| async { Reply::of("{}") }).await;
    fixture
        .fail(
            &command.replace(issuer.url(), &untrusted.url),
            5,
            "--issuer-ca FILE",
        )
        .await;
    for (suffix, message) in [("/", "the final slash matters"), ("/other", "404")] {
        fixture
            .fail(
                &command.replace(issuer.url(), &format!("{}{suffix}", issuer.url())),
                5,
                message,
            )
            .await;
    }
    fixture
        .fail(
            &command.replace(" --client-secret-file secret", ""),
            5,
            "needs the client secret",
        )
        .await;
    fixture
        .fail(&command.replace("platform", "plat*"), 5, "patterns")
        .await;
    assert_eq!(fixture.inventory().await, before);

    fixture
        .run(&format!("{command} --require-claim hd=example.org"))
        .await;
    let login = async |domain: &str| {
        issuer
            .try_login(&fixture, "auth/oidc", json!({"sub": "1", "hd": domain}))
            .await
            .status
    };
    assert_eq!(
        (login("example.org").await, login("example.com").await),
        (200, 400)
    );
    let other_issuer = Issuer::start().await;
    fixture
        .fail(&setup_command(&other_issuer), 5, "may be another person")
        .await;
    fixture.write_file("wrong", "client-secret-2");
    fixture.run("sso setup --client-secret-file wrong").await;
    assert_eq!(login("example.org").await, 400);

    // A role of the administrator's own keeps the auth method, and then its configuration is not the task's any more.
    let role = json!({"user_claim": "sub", "allowed_redirect_uris": "https://app.example/callback"});
    fixture.root.post("auth/oidc/role/mine", role).await.expect(204);
    fixture
        .run("sso setup --client-secret-file secret --no-required-claims")
        .await;
    let person = issuer.log_in(&fixture, "kim", &[]).await;
    person.get("auth/token/lookup-self").await.expect(200);
    fixture.run("sso remove --yes").await;
    person.get("auth/token/lookup-self").await.expect(403);
    fixture.root.get("auth/oidc/role/mine").await.expect(200);
    fixture
        .fail(&setup_command(&other_issuer), 5, "was not created by this task")
        .await;
    assert_eq!(
        fixture.root.get("auth/oidc/config").await.json()["data"]["oidc_discovery_url"],
        issuer.url()
    );
}

#[tokio::test]
async fn an_offboarding_asks_about_every_earlier_address() {
    let fixture = Fixture::start().await;
    let (issuer, root) = (Issuer::set_up(&fixture).await, &fixture.root);
    root.post("sys/auth/other", json!({"type": "userpass"}))
        .await
        .expect(204);
    for name in ["ada", "byron", "countess", "bo"] {
        let user = json!({"password": "correct horse battery"});
        root.post(&format!("auth/other/users/{name}"), user)
            .await
            .expect(204);
    }
    let log_in = async |name: &str| {
        let claims = json!({"sub": "1", "email": format!("{name}@example.org")});
        issuer.log_in_with(&fixture, claims).await
    };
    let token = log_in("ada").await.get("auth/token/lookup-self").await;
    let id = token.expect(200).json()["data"]["entity_id"].clone();
    let path = format!("identity/entity/id/{}", id.as_str().expect("an ID"));
    // With a name of its own, an entity is never shown by its address.
    for name in ["countess", "employee-17"] {
        assert!(root.post(&path, json!({"name": name})).await.status < 300);
    }
    log_in("byron").await;
    log_in("king").await;
    let request = json!({"person": id, "dry_run": true});
    let plan = async || {
        let response = fixture.task(root, "people/offboard", &request).await;
        response.expect(200).json()
    };
    let first_plan = plan().await;
    let questions = first_plan["open_questions"].to_string();
    let is_asked = |name: &str| questions.contains(&format!("{name} at auth/other/"));
    assert_eq!(
        ["ada", "byron", "countess", "bo"].map(is_asked),
        [true, true, true, false],
        "{questions}"
    );
    assert!(!first_plan["unknown"].to_string().contains("earlier names"));

    for number in 0..16 {
        log_in(&format!("ada-{number}")).await;
    }
    assert_contains(&plan().await["unknown"].to_string(), "only the last 16");
}

#[tokio::test]
async fn people_keep_their_groups_and_are_known_by_their_verified_address() {
    let fixture = Fixture::start().await;
    let (issuer, root) = (Issuer::set_up(&fixture).await, &fixture.root);
    let admin = issuer.log_in(&fixture, "ada", &["platform"]).await;
    for (claim, value, cause) in [
        ("access_token", json!("a"), "UserInfo endpoint responded with 429"),
        ("_claim_names", json!({"groups": "src1"}), "overage"),
        ("hasgroups", json!(true), "overage"),
    ] {
        let claims = json!({"sub": "id-ada", claim: value});
        assert_error(&issuer.try_login(&fixture, "auth/oidc", claims).await, 400, cause);
        assert_eq!(readable(&admin).await, SECRETS);
    }
    // UserInfo may fail if the ID token has the groups.
    let claims = json!({"sub": "1", "email": "bob@example.org", "email_verified": true, "groups": [], "access_token": "a"});
    let bob = issuer.log_in_with(&fixture, claims).await;
    let claims =
        json!({"sub": "2", "email": "bob@example.org", "email_verified": false, "preferred_username": "eve"});
    let eve = issuer.log_in_with(&fixture, claims).await;

    fixture
        .fail("sso setup --client-id new --dry-run", 5, "pairwise")
        .await;
    fixture
        .run("sso setup --client-id new --dry-run --same-subjects")
        .await;

    fixture
        .fail("sso setup --admin-user eve", 5, "could have chosen")
        .await;
    fixture.run("sso setup --admin-user bob@example.org").await;
    assert_unchanged(&fixture.json("sso setup").await);
    assert_eq!(readable(&bob).await, SECRETS);
    assert!(readable(&eve).await.is_empty());
    assert_contains(
        &fixture.run_as(&bob, "sso setup --no-admin-user", 5).await,
        "your own access",
    );
    fixture.run("sso setup --no-admin-user").await;
    assert!(readable(&bob).await.is_empty());

    root.write_policy(
        "tokens",
        r#"path "identity/oidc/token/*" { capabilities = ["read"] }"#,
    )
    .await;
    fixture
        .run("group create staff --policy tokens --member bob@example.org --member 2 --auth-mount oidc")
        .await;
    assert_contains(
        &fixture.run("group show staff").await,
        "(bob@example.org, 1 at auth/oidc/)",
    );
    let key = json!({"algorithm": "ES256", "allowed_client_ids": "*"});
    root.post("identity/oidc/key/k", key).await.expect(204);
    let released_scope = json!({"template": r#"{"email": {{identity.entity.metadata.email}}}"#});
    root.post("identity/oidc/scope/email", released_scope)
        .await
        .expect(204);
    fixture.run("identity client create wiki --key k --redirect-uri https://wiki.example/in --entity bob@example.org").await;
    let claims_of = async |scope: &str, person: &Vault| {
        let scope = root.get(&format!("identity/oidc/scope/{scope}")).await.json();
        let role = json!({"key": "k", "template": scope["data"]["template"]});
        root.post("identity/oidc/role/r", role).await.expect(204);
        let response = person.get("identity/oidc/token/r").await.expect(200).json();
        let payload = response["data"]["token"]
            .as_str()
            .unwrap()
            .split('.')
            .nth(1)
            .unwrap();
        serde_json::from_slice::<Value>(&URL_SAFE_NO_PAD.decode(payload).unwrap()).unwrap()
    };
    assert_eq!(claims_of("email", &bob).await["email"], "bob@example.org");
    assert_eq!(claims_of("email", &eve).await["email"], "");
    assert_eq!(claims_of("profile", &eve).await["name"], "eve");
    fixture.run("group update staff --remove-member eve").await;
    eve.get("identity/oidc/token/r").await.expect(403);
    // The role gives 24 hours, but the provider's groups end with the login.
    let claims = claims_of("groups", &admin).await;
    assert!(
        claims["exp"].as_u64().unwrap() - claims["iat"].as_u64().unwrap() < 9 * 3_600,
        "{claims}"
    );

    // A CI job's login names the job.
    fixture.run("auth create jwt").await;
    fixture
        .run(&format!(
            "api write auth/jwt/config jwks_url={}/keys jwt_supported_algs=ES256",
            issuer.url()
        ))
        .await;
    let role = json!({"role_type": "jwt", "user_claim": "sub", "bound_subject": "web", "alias_metadata": {"conclave_app": "web"}});
    root.post("auth/jwt/role/web", role).await;
    let jwt = issuer.sign(json!({"sub": "web", "ref": "main", "run_id": "7", "actor": "ada"}));
    root.with("")
        .post("auth/jwt/login", json!({"role": "web", "jwt": jwt}))
        .await
        .expect(200);
    assert_contains(
        &fixture.run("--json audit list --identity role:web").await,
        "ref=main run=7 actor=ada",
    );
}
