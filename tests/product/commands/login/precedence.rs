//! The order of precedence: a login never changes the identity of a script, and its token stays with its cluster.

use super::{PASSWORD, User, add_ada, start};
use conclave_testkit::TestCluster;
use serde_json::json;
use std::{fs, io::ErrorKind, net::TcpListener};

const ADA: &str = "token:userpass-ada/";

#[tokio::test]
async fn variables_and_a_device_win_over_the_current_context() {
    let (cluster, root) = start().await;
    let mut user = User::new(&cluster);
    user.log_in_as_ada().await;
    user.export("VAULT_TOKEN", root.token());
    user.assert_principal("whoami", ADA).await;
    // Without the login this would be denied, so there is no identity to preserve.
    user.assert_principal("whoami CLUSTER", ADA).await;

    let key = user.home.path().join("key");
    cluster.succeed(&[
        "keys",
        "create",
        "--tag",
        "tag:ci",
        "--out",
        key.to_str().expect("a UTF-8 path"),
    ]);
    let join = format!(
        "join --server {} --ca {} --key-file key --name laptop",
        user.addresses, user.ca
    );
    user.succeed(&join, "").await;
    user.assert_principal("whoami", "device:").await;
    user.export("CONCLAVE_CONTEXT", "default");
    user.assert_principal("whoami", ADA).await;

    let identity = cluster.identity("uri:app");
    user.export("CONCLAVE_CLIENT_CERT", &identity.certificate);
    user.export("CONCLAVE_CLIENT_KEY", &identity.key);
    user.assert_principal("whoami", "uri:app").await;
    let (bearer, _) = root
        .create_token(json!({"policies": ["app"], "display_name": "script"}))
        .await;
    user.export("CONCLAVE_TOKEN", bearer.token());
    user.assert_principal("whoami", "token:token-script/").await;
    user.assert_principal("whoami --context default", ADA).await;
    let printed = user.log_in_as_ada().await;
    assert!(printed.contains("CONCLAVE_TOKEN takes precedence"), "{printed}");

    user.succeed("logout", "").await;
    bearer.get("auth/token/lookup-self").await.expect(200);
}

#[tokio::test]
async fn a_script_without_a_credential_keeps_its_identity() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    add_ada(&cluster).await;
    let user = User::new(&cluster);
    user.log_in_as_ada().await;
    user.assert_principal("whoami", ADA).await;
    user.assert_principal("whoami CLUSTER", "dev").await;
    fs::write(user.contexts_file(), "broken").expect("a file");
    user.assert_principal("whoami CLUSTER", "dev").await;
    user.fail("whoami", "", 5, "contexts.toml, line 1").await;
}

#[tokio::test]
async fn a_stored_token_goes_only_to_its_contexts_addresses() {
    let (cluster, _) = start().await;
    let mut user = User::new(&cluster);
    user.log_in_as_ada().await;
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let other = listener.local_addr().expect("an address");
    // Another address of the same node gets neither the context's CA nor its token.
    let alias = format!(
        "whoami --addresses {}",
        user.addresses.replace("127.0.0.1", "localhost")
    );
    user.fail(&alias, "", 6, "the system's CAs").await;
    user.export("SSL_CERT_FILE", cluster.layout().ca_certificate());
    user.fail(&alias, "", 4, "could not be identified").await;
    let both = format!("{},{other}", user.addresses);
    user.fail(
        &format!("whoami --context default --addresses {both}"),
        "",
        2,
        "nothing was sent",
    )
    .await;
    listener.set_nonblocking(true).expect("a socket");
    assert_eq!(
        listener.accept().expect_err("nothing connected").kind(),
        ErrorKind::WouldBlock
    );

    // The node responds first, and reports that it received no token.
    let complete = format!("whoami --addresses {both} --ca {}", user.ca);
    user.fail(&complete, "", 4, "could not be identified").await;
    user.succeed(&format!("context set default --addresses {both}"), "")
        .await;
    user.fail("whoami", "", 4, "could not be identified").await;
}

#[tokio::test]
async fn contexts_hold_different_credentials() {
    let (cluster, _) = start().await;
    let user = User::new(&cluster);
    user.log_in_as_ada().await;
    let identity = cluster.identity("uri:app");
    fs::copy(identity.certificate, user.home.path().join("cert")).expect("a copy");
    fs::copy(identity.key, user.home.path().join("key")).expect("a copy");
    user.fail("context use app", "", 2, "no context").await;
    user.succeed("context set app CLUSTER --client-cert cert --client-key key", "")
        .await;
    user.assert_principal("whoami", ADA).await;
    user.succeed("context use app", "").await;
    let elsewhere = user.command("whoami").current_dir(cluster.path()).output().await;
    let printed = elsewhere.expect("it runs").stdout;
    assert!(String::from_utf8_lossy(&printed).contains("uri:app"));
    user.assert_principal("whoami --context default", ADA).await;
    let contexts = user.json("context list").await;
    assert_eq!(
        (&contexts[0]["current"], &contexts[1]["credential"]),
        (&json!(true), &json!("token"))
    );

    // A login does not replace the certificate of the current context.
    user.succeed("login --method userpass --username ada", PASSWORD)
        .await;
    assert_eq!(user.json("whoami").await["context"], "default-2");
    user.assert_principal("whoami --context app", "uri:app").await;
}
