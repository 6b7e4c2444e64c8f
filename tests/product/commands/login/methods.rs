//! Logins without a browser, their errors, and logouts.

use super::{PASSWORD, User, start};
use conclave_testkit::{
    providers::{claims, enable},
    signer::Signer,
};
use serde_json::json;
use std::{fs, os::unix::fs::MetadataExt};

#[tokio::test]
async fn a_login_lasts_until_the_logout_revokes_it() {
    let (cluster, root) = start().await;
    let user = User::new(&cluster);
    user.fail("get app/db", "", 2, "conclave login").await;
    let login = "login CLUSTER --method userpass --username ada";
    user.fail(login, "wrong", 4, "invalid username or password").await;
    user.fail(
        &format!("{login} --role web"),
        PASSWORD,
        2,
        "--role does not apply",
    )
    .await;
    assert!(!user.contexts_file().exists());

    let printed = user.log_in_as_ada().await;
    let token = user.stored_token();
    assert!(
        printed.contains("ada") && !printed.contains("Warning:"),
        "{printed}"
    );
    assert_eq!(
        fs::metadata(user.contexts_file()).expect("a file").mode() & 0o777,
        0o600
    );
    assert_eq!(user.succeed("get app/db", "").await.trim_end(), "value");
    user.fail("get other", "", 4, "other").await;
    let caller = user.json("whoami").await;
    assert_eq!(caller["token"]["policies"], json!(["app", "default"]));
    assert!(caller["expires_at"].is_string(), "{caller}");
    for command in ["whoami", "--json whoami", "context list", "--json context list"] {
        assert!(!user.succeed(command, "").await.contains(&token), "{command}");
    }

    assert_eq!(user.json("logout").await["revoked"], true);
    root.with(&token).get("auth/token/lookup-self").await.expect(403);
    assert!(
        !fs::read_to_string(user.contexts_file())
            .expect("a file")
            .contains(&token)
    );
    user.fail("get app/db", "", 4, "conclave login").await;
    assert_eq!(user.json("logout").await["removed"], false);

    // The context remembers the method and the user.
    user.succeed("login", PASSWORD).await;
    user.assert_principal("whoami", "token:userpass-ada/").await;
}

#[tokio::test]
async fn an_expired_login_names_the_next_step() {
    let (mut cluster, root) = start().await;
    let user = User::new(&cluster);
    root.post("auth/userpass/users/ada", json!({"token_ttl": "10m"}))
        .await
        .expect(204);
    user.log_in_as_ada().await;
    cluster.advance_clock_s(600).await;
    user.fail("get app/db", "", 4, "run `conclave login --context default`")
        .await;
    user.succeed("health", "").await;
    let result = user.json("logout").await;
    assert_eq!(
        (&result["removed"], &result["revoked"]),
        (&json!(true), &json!(false))
    );
}

#[tokio::test]
async fn a_token_that_cannot_be_revoked_stays_stored() {
    let (mut cluster, root) = start().await;
    let mut user = User::new(&cluster);
    let (bearer, _) = root
        .create_token(json!({"policies": ["app"], "no_default_policy": true}))
        .await;
    user.fail("login CLUSTER", "s.unknown", 4, "unknown, expired or revoked")
        .await;
    user.export("VAULT_TOKEN", bearer.token());
    user.fail("login CLUSTER", "", 5, "expected exactly one token")
        .await;
    user.succeed("login CLUSTER --use-vault-token", "").await;
    user.fail("logout", "", 4, "revoke-self").await;
    user.fail("context delete default", "", 2, "--yes").await;
    cluster.kill(0).await;
    user.fail("logout --timeout 1s", "", 6, "--no-revoke").await;
    assert_eq!(user.stored_token(), bearer.token());
    assert_eq!(user.json("logout --no-revoke").await["revoked"], false);
    user.succeed("context delete default", "").await;
    assert_eq!(user.json("context list").await, json!([]));
}

#[tokio::test]
async fn programs_log_in_with_approle_jwt_and_kubernetes() {
    let (cluster, root) = start().await;
    let user = User::new(&cluster);
    enable(&root, "approle").await;
    root.post("auth/approle/role/web", json!({"token_policies": "app"}))
        .await
        .expect(204);
    let role = root.get("auth/approle/role/web/role-id").await.expect(200).json();
    let secret = root
        .post("auth/approle/role/web/secret-id", json!({}))
        .await
        .expect(200)
        .json();
    let role_id = role["data"]["role_id"].as_str().expect("a role ID");
    let login = format!("login CLUSTER --method approle --role-id {role_id}");
    user.fail(&login, "wrong", 4, "check the role ID").await;
    user.succeed(&login, secret["data"]["secret_id"].as_str().expect("a secret ID"))
        .await;
    user.succeed("get app/db", "").await;

    let signer = Signer::rsa("one");
    fs::write(user.home.path().join("jwt"), signer.sign(&claims()) + "\n").expect("a file");
    for (method, keys) in [("jwt", "jwt_validation_pubkeys"), ("kubernetes", "pem_keys")] {
        enable(&root, method).await;
        let config = json!({keys: [signer.pem()]});
        root.post(&format!("auth/{method}/config"), config)
            .await
            .expect(204);
        user.succeed(&format!("login --method {method} --role web --file jwt"), "")
            .await;
        assert_eq!(user.json("whoami").await["identity"]["method"], method);
    }
}

#[tokio::test]
async fn a_login_in_a_namespace_sets_the_contexts_namespace() {
    let (cluster, root) = start().await;
    let user = User::new(&cluster);
    root.post("sys/namespaces/team", json!({})).await.expect(200);
    root.post("team/sys/auth/people", json!({"type": "userpass"}))
        .await
        .expect(204);
    root.post("team/auth/people/users/bob", json!({"password": PASSWORD}))
        .await
        .expect(204);
    let login = "login CLUSTER --namespace team --method userpass --path people --username bob";
    user.succeed(login, PASSWORD).await;
    assert_eq!(user.json("whoami").await["namespace"], "team");
    assert_eq!(user.json("logout").await["revoked"], true);

    // The auth method stays where it is when the default namespace changes.
    user.succeed("context set default --namespace team/app", "").await;
    user.succeed("login", PASSWORD).await;
    assert_eq!(user.json("whoami").await["namespace"], "team/app");
}

#[tokio::test]
async fn a_certificate_login_stores_a_token_with_the_roles_policies() {
    let (cluster, root) = start().await;
    let ca = fs::read_to_string(cluster.layout().client_authority().0).expect("the client CA");
    root.post("sys/auth/cert", json!({"type": "cert"}))
        .await
        .expect(204);
    let role = json!({"certificate": ca, "allowed_common_names": "web", "token_policies": "app"});
    root.post("auth/cert/certs/web", role).await.expect(204);
    let login_as = |principal: &str| {
        let identity = cluster.identity(principal);
        let (certificate, key) = (identity.certificate.display(), identity.key.display());
        format!("login CLUSTER --method cert --client-cert {certificate} --client-key {key}")
    };
    let user = User::new(&cluster);
    user.fail(&login_as("cn:other"), "", 4, "trusts the certificate")
        .await;
    user.succeed(&login_as("cn:web"), "").await;
    assert_eq!(user.succeed("get app/db", "").await.trim_end(), "value");
}
