//! `conclave app`. GitHub, GitLab and Kubernetes are mocks on loopback.

use super::{Fixture, assert_contains, assert_unchanged, issuer::Issuer, readable};
use conclave_testkit::{
    BINARY,
    providers::{self, MockProvider},
    signer::Signer,
};
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt;
use tokio::process::Command;

/// Runs an AppRole snippet as it is printed, with a program that prints the variable `db` and its certificate's first line.
pub(super) async fn run_snippet(fixture: &Fixture, result: &Value) -> String {
    let program = result["app"]["name"].as_str().expect("a name");
    let script = r#"#!/bin/sh
[ -z "$TLS_CERT_FILE" ] || read -r line < "$TLS_CERT_FILE"
printf %s "$db$line"
"#;
    fixture.write_file(program, script);
    std::fs::set_permissions(
        fixture.home.path().join(program),
        PermissionsExt::from_mode(0o700),
    )
    .expect("a mode");
    fixture.write_file(
        "conclave-ca.pem",
        std::fs::read(fixture.cluster.layout().ca_certificate()).expect("the CA"),
    );
    let snippet = result["snippets"][0]["text"].as_str().expect("a snippet");
    let snippet = snippet.replace("DNS_NAME", "www.example.com");
    // `conclave login` writes a context, which must not affect the fixture's other commands.
    let home = tempfile::tempdir().expect("a directory");
    let mut shell = Command::new("/bin/sh");
    shell
        .args(["-c", &format!("conclave() {{ \"$0\" \"$@\"; }}\n{snippet}")])
        .arg(*BINARY);
    let output = shell
        .env_clear()
        .env("HOME", home.path())
        .env("CONCLAVE_ADDRESSES", fixture.cluster.api(0))
        .current_dir(fixture.home.path())
        .output()
        .await
        .expect("it runs");
    assert!(output.status.success(), "{snippet}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

#[tokio::test]
async fn an_approle_application_gets_one_secret_id_and_a_snippet_that_works() {
    let fixture = Fixture::start().await;
    let add = "app add batch --read payments/prod/ --approle --secret-id-file secret-id";
    let count = async |path: &str| {
        fixture.root.get(&format!("{path}?list=true")).await.json()["data"]["keys"]
            .as_array()
            .map(Vec::len)
    };
    let credentials = async || {
        (
            count("auth/approle/role/batch/secret-id").await,
            count("auth/token/accessors").await,
        )
    };
    let result = fixture.json(add).await;
    assert_eq!(
        (&result["check"]["method"], &result["check"]["passed"]),
        (&json!("login"), &json!(true))
    );
    let secret_id = fixture.read_file("secret-id");
    assert!(!result.to_string().contains(secret_id.trim()), "{result}");
    let repeated = fixture.json(add).await;
    assert_unchanged(&repeated);
    assert_eq!(
        (&repeated["check"]["method"], &fixture.read_file("secret-id")),
        (&json!("policies"), &secret_id)
    );
    assert_contains(&fixture.run("app check batch").await, "Check passed. Logged in");
    assert_eq!(credentials().await, (Some(1), Some(1)));
    assert_eq!(run_snippet(&fixture, &result).await, "value");

    let log_in = async |secret_id: &str| {
        fixture
            .log_in(
                "approle",
                json!({"role_id": result["role_id"], "secret_id": secret_id}),
            )
            .await
    };
    let app = log_in(&secret_id).await.expect("a login");
    assert_eq!(readable(&app).await, ["payments/prod/db"]);
    app.post("secret/data/payments/prod/db", json!({"data": {}}))
        .await
        .expect(403);
    fixture
        .run("app change batch --read shared/ --revoke payments/prod/")
        .await;
    assert_eq!(readable(&app).await, ["shared/key"]);
    let output = fixture.run("app secret-id batch --replace -o second").await;
    assert_contains(&output, "Tokens from earlier logins stay valid");
    assert_eq!(readable(&app).await, ["shared/key"]);
    let output = fixture
        .run("app secret-id batch --replace --revoke-tokens -o second")
        .await;
    assert_contains(&output, "Its tokens are revoked.");
    app.get("auth/token/lookup-self").await.expect(403);
    let app = log_in(&fixture.read_file("second")).await.expect("a login");
    assert!(log_in(&secret_id).await.is_none() && log_in(&fixture.read_file("second")).await.is_some());
    fixture
        .fail(
            "app check batch --secret-id-file secret-id",
            4,
            "The login failed",
        )
        .await;

    fixture
        .root
        .post("auth/approle/role/batch", json!({"token_policies": "other"}))
        .await
        .expect(204);
    fixture.fail("app check batch", 4, " shared/: not readable").await;
    fixture
        .fail("app change batch", 5, "auth/approle/role/batch was edited")
        .await;
    assert_eq!(fixture.json("app list").await["apps"][0]["state"], "edited");
    // The edited role issues tokens without the application's policy.
    let other = log_in(&fixture.read_file("second")).await.expect("a login");
    let replaced = fixture
        .json("app secret-id batch --replace --revoke-tokens -o second")
        .await;
    assert_eq!(replaced["tokens_revoked"], true);
    other.get("auth/token/lookup-self").await.expect(403);
    app.get("auth/token/lookup-self").await.expect(403);
    fixture
        .root
        .post("auth/approle/role/batch", json!({"token_policies": "app-batch"}))
        .await
        .expect(204);

    fixture.write_file("own.hcl", r#"path "other" { capabilities = ["read"] }"#);
    fixture.run("policy write app-batch own.hcl").await;
    fixture
        .fail("app secret-id batch", 3, "the policy app-batch was replaced")
        .await;
    fixture.run("policy delete app-batch --yes").await;
    fixture.run("app add batch --read shared/ --approle").await;
    let app = log_in(&fixture.read_file("second")).await.expect("a login");
    assert_eq!(readable(&app).await, ["shared/key"]);
    fixture.run("app remove batch --yes").await;
    assert!(readable(&app).await.is_empty() && log_in(&fixture.read_file("second")).await.is_none());

    an_application_gets_the_certificates_of_one_role(&fixture).await;
}

async fn an_application_gets_the_certificates_of_one_role(fixture: &Fixture) {
    fixture.run("pki setup --domain example.com --role web").await;
    fixture.run("pki setup --domain example.com --role other").await;
    fixture
        .root
        .post("sys/mounts/transit", json!({"type": "transit"}))
        .await
        .expect(204);
    let add = "app add web --approle --secret-id-file web-secret-id";
    for (access, message) in [
        ("--mount pki --read /", "--use pki/issue/NAME"),
        ("--mount pki --read root/generate", "--use pki/issue/NAME"),
        ("--mount pki --write issue/web", "--use pki/issue/NAME"),
        (
            "--mount transit --read encrypt/web",
            "transit/ has the type transit",
        ),
    ] {
        fixture.fail(&format!("{add} {access}"), 5, message).await;
    }

    let result = fixture.json(&format!("{add} --mount pki --read issue/web")).await;
    assert_eq!(result["check"]["passed"], true, "{result}");
    let secret_id = fixture.read_file("web-secret-id");
    assert_eq!(run_snippet(fixture, &result).await, "-----BEGIN CERTIFICATE-----");
    assert_eq!(result["snippets"].as_array().map(Vec::len), Some(1), "{result}");
    // Only the snippets of `add` know the file.
    fixture.write_file("secret-id", &secret_id);

    let login = json!({"role_id": result["role_id"], "secret_id": secret_id.trim()});
    let app = fixture.log_in("approle", login).await.expect("a login");
    let request = json!({"common_name": "www.example.com"});
    app.post("pki/issue/web", request.clone()).await.expect(200);
    for path in [
        "pki/issue/other",
        "pki/sign/other",
        "pki/sign-verbatim/web",
        "pki/roles/web",
    ] {
        app.post(path, request.clone()).await.expect(403);
    }

    let mut result = fixture
        .json("app change web --read payments/prod/ --use pki/issue/other")
        .await;
    assert_eq!(result["check"]["passed"], true, "{result}");
    assert_eq!(
        run_snippet(fixture, &result).await,
        "value-----BEGIN CERTIFICATE-----"
    );
    // A `run` has one certificate, so the second snippet gets the other.
    result["snippets"][0] = result["snippets"][1].take();
    assert_contains(&run_snippet(fixture, &result).await, "web-pki-");
    assert!(!fixture.run("app show web").await.contains("incomplete"));
    fixture.run("app change web --mount pki --revoke issue/web").await;
    app.post("pki/issue/web", request).await.expect(403);

    let output = fixture
        .run("app create ghost --use pki/issue/nope --approle")
        .await;
    assert_contains(&output, "use pki/issue/nope: allowed, but not tried");
    assert_contains(&output, "--certificate pki/nope ");
    for command in ["app show ghost", "app list"] {
        assert_contains(&fixture.run(command).await, "use pki/issue/nope");
    }
}

#[tokio::test]
async fn a_delegate_connects_an_application_to_a_kv_1_mount_in_a_namespace() {
    let fixture = Fixture::start().await;
    fixture
        .root
        .post("sys/namespaces/eu", json!({}))
        .await
        .expect(200);
    fixture
        .root
        .post("eu/sys/mounts/old", json!({"type": "kv"}))
        .await
        .expect(204);
    fixture
        .root
        .post("eu/old/db", json!({"value": "v1"}))
        .await
        .expect(204);
    let add = "--json app add batch --namespace eu --mount old --read / --approle --secret-id-file secret-id";
    let rules = r#"path "eu/sys/*" { capabilities = ["read", "update"] }"#;
    let denial = fixture
        .run_as(&fixture.token_with_policy("delegate", rules).await, add, 4)
        .await;
    for permission in [
        "sudo on sys/auth/approle",
        "create and read on auth/approle/role/batch",
        "update on auth/approle/role/batch/secret-id",
    ] {
        assert_contains(&denial, permission);
    }
    fixture
        .root
        .get("eu/sys/policies/acl/app-batch")
        .await
        .expect(404);

    let rules = r#"
        path "eu/sys/*" { capabilities = ["read", "update", "sudo"] }
        path "eu/auth/approle/role/batch*" { capabilities = ["create", "read", "update", "list"] }"#;
    let output = fixture
        .run_as(&fixture.token_with_policy("delegate", rules).await, add, 0)
        .await;
    let result: Value = serde_json::from_str(&output).expect("JSON");
    assert_eq!(
        result["check"]["prefixes"],
        json!([{"mount": "old/", "prefix": "/", "readable": true, "entries": 1}])
    );
    assert_eq!(run_snippet(&fixture, &result).await, "v1");
    let replace = "app secret-id batch --namespace eu --replace --revoke-tokens -o second";
    let output = fixture
        .run_as(&fixture.token_with_policy("delegate", rules).await, replace, 1)
        .await;
    assert_contains(&output, "auth/token/revoke-accessor");
    assert!(!fixture.read_file("second").is_empty());
    assert_eq!(fixture.json("app list").await["apps"], json!([]));
}

#[tokio::test]
async fn a_kubernetes_role_accepts_one_service_account() {
    let (fixture, signer, ca) = (
        Fixture::start().await,
        Signer::rsa("one"),
        providers::ca("cluster"),
    );
    let certificate = providers::issue(&ca, &providers::params("api"));
    let kubernetes = MockProvider::start(&signer, Some(&certificate)).await;
    fixture.write_file("ca.pem", ca.pem());
    fixture.write_file("reviewer", "reviewer-token\n");
    fixture.write_file("jwt", signer.sign(&providers::claims()));
    let options = format!(
        "--kubernetes-host {} --kubernetes-ca ca.pem --reviewer-token-file reviewer",
        kubernetes.url()
    );
    let add =
        format!("app add web --read payments/prod/ --kubernetes live/web --audience conclave {options}");
    assert!(
        !fixture
            .run(&format!("{add} --dry-run"))
            .await
            .contains("reviewer-token")
    );
    let output = fixture.run(&add).await;
    assert_contains(
        &output,
        "serviceAccountToken: {path: token, audience: \"conclave\"}",
    );
    assert_contains(&output, "No login was tried");
    assert_contains(&output, "with Conclave's CA as ca.pem");
    assert_contains(&output, "add \"--watch\" before \"--\"");
    assert_unchanged(&fixture.json(&add).await);
    assert_contains(
        &fixture.run("app check web --jwt-file jwt").await,
        "Check passed. Logged in",
    );
    assert_eq!(kubernetes.take_last_token(), "reviewer-token");

    fixture
        .run("app add checkout --read payments/prod/ --kubernetes prod/checkout")
        .await;
    fixture
        .fail("app check checkout --jwt-file jwt", 4, "not authorized")
        .await;
    fixture
        .fail(
            "app add all --read shared/ --kubernetes prod/*",
            5,
            "not a valid service account",
        )
        .await;
    let other_cluster = format!(
        "app add eu --read shared/ --kubernetes a/b --kubernetes-host {}/eu",
        kubernetes.url()
    );
    fixture
        .fail(&other_cluster, 5, "Choose another --auth-mount")
        .await;

    fixture.run("app change web --approle").await;
    fixture.root.get("auth/kubernetes/role/web").await.expect(404);
}

#[tokio::test]
async fn ci_roles_are_bound_to_the_audience_repository_branch_and_event() {
    let (fixture, issuer) = (Fixture::start().await, Issuer::start().await);
    let github = json!({"repository": "acme/shop", "repository_id": "42", "ref": "refs/heads/main", "event_name": "push"});
    let gitlab = json!({"project_path": "acme/shop", "project_id": "42", "ref": "main", "ref_type": "branch", "pipeline_source": "push"});
    let github_others = [
        ("repository_id", "43"),
        ("ref", "refs/tags/main"),
        ("ref", "refs/pull/1/merge"),
        ("event_name", "pull_request_target"),
    ];
    let gitlab_others = [
        ("project_id", "43"),
        ("ref_type", "tag"),
        ("ref", "other"),
        ("pipeline_source", "merge_request_event"),
    ];
    for (platform, mount, mut claims, others) in [
        ("github", "github-actions", github, github_others),
        ("gitlab", "gitlab", gitlab, gitlab_others),
    ] {
        let add = format!(
            "app add {platform} --read payments/prod/ --{platform} acme/shop --issuer {}",
            issuer.url()
        );
        fixture.fail(&add, 5, "name a branch or an environment").await;
        let add = format!("{add} --repository-id 42 --branch main");
        let result = fixture.json(&add).await;
        assert_unchanged(&fixture.json(&add).await);
        claims["aud"] = result["app"]["login"]["audience"].clone();
        assert_contains(
            result["snippets"][0]["text"].as_str().expect("a snippet"),
            claims["aud"].as_str().expect("an audience"),
        );
        assert_contains(&result["snippets"][0]["text"].to_string(), " --mask -- ./");
        let log_in = async |changes: &[(&str, &str)]| {
            let mut claims = claims.clone();
            for (claim, value) in changes {
                claims[*claim] = json!(value);
            }
            fixture
                .log_in(mount, json!({"role": platform, "jwt": issuer.sign(claims)}))
                .await
        };
        let renamed = log_in(&[("repository", "acme/store"), ("project_path", "acme/store")]).await;
        assert_eq!(readable(&renamed.expect("a login")).await, ["payments/prod/db"]);
        for other in others.into_iter().chain([("aud", "another-service")]) {
            assert!(log_in(&[other]).await.is_none(), "{platform}: {other:?}");
        }

        let sibling = format!("{platform}-tests");
        fixture.run(&add.replacen(platform, &sibling, 1)).await;
        let mut entities = Vec::new();
        for role in [platform, platform, sibling.as_str()] {
            let login = json!({"role": role, "jwt": issuer.sign(claims.clone())});
            let token = fixture.log_in(mount, login).await.expect("a login");
            entities.push(token.get("auth/token/lookup-self").await.json()["data"]["entity_id"].take());
        }
        assert!(
            entities[0] == entities[1] && entities[0] != entities[2],
            "{entities:?}"
        );

        let mut expected = result["app"]["login"].clone();
        for (options, field, value) in [
            ("--audience own".to_owned(), "audience", "own"),
            ("--branch release".to_owned(), "branch", "release"),
            (format!("--{platform} acme/shop --branch next"), "branch", "next"),
        ] {
            expected[field] = json!(value);
            let updated = fixture.json(&format!("app update {platform} {options}")).await;
            assert_eq!(updated["app"]["login"], expected, "{options}");
        }

        let update = format!("app update {platform}");
        fixture.run(&format!("{update} --event push")).await;
        let id = expected["repository_id"].as_str().expect("an ID");
        let rename = format!("{update} --{platform} acme/store --repository-id {id} --branch next");
        assert_eq!(
            fixture.json(&rename).await["app"]["login"]["events"],
            json!(["push"])
        );
        let other = format!("{update} --{platform} acme/other --environment production");
        assert_contains(&fixture.run(&other).await, "does not require the event push");
        let output = fixture.run(&format!("{update} --branch main")).await;
        assert_eq!(
            output.contains("protection of the environment"),
            platform == "gitlab"
        );

        let change = format!("app change {platform} --{platform} acme/shop --environment production");
        assert_contains(&fixture.run(&change).await, "Prefer --repository-id");
        let (environment, protected) = (("environment", "production"), ("environment_protected", "true"));
        assert!(
            log_in(&[environment, protected, ("ref", "other")])
                .await
                .is_some()
        );
        assert!(log_in(&[protected]).await.is_none());
        assert!(
            log_in(&[
                environment,
                protected,
                ("repository", "eve/shop"),
                ("project_path", "eve/shop")
            ])
            .await
            .is_none()
        );
        assert_eq!(log_in(&[environment]).await.is_some(), platform == "github");

        let change = format!("app change {platform} --{platform} acme/shop --any-branch");
        let fork = [
            ("event_name", "pull_request"),
            ("pipeline_source", "parent_pipeline"),
        ];
        fixture.run(&change).await;
        assert!(log_in(&[]).await.is_some() && log_in(&fork).await.is_none());
        let change = format!("{change} --event pull_request --event parent_pipeline");
        assert_contains(&fixture.run(&change).await, "a fork can cause the event");
        assert!(log_in(&fork).await.is_some());
    }
}
