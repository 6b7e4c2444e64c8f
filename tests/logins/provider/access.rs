//! Who may sign in, and what ends their codes and access tokens.

use super::fixture::{Application, User, assert_oauth_error, data, one_node, text};
use conclave_testkit::vault::Vault;
use serde_json::{Value, json};

/// An access token, and a code that is not exchanged yet.
struct Credentials<'a> {
    application: &'a Application,
    tokens: Value,
    code: String,
}

impl<'a> Credentials<'a> {
    async fn of(application: &'a Application, user: &User) -> Self {
        let tokens = application.sign_in(user, json!({})).await;
        application.userinfo(&tokens).await.expect(200);
        Self {
            application,
            tokens,
            code: application.code(user, json!({})).await,
        }
    }

    async fn assert_ended(self, userinfo_status: u16, token_error: &str) {
        self.application
            .userinfo(&self.tokens)
            .await
            .expect(userinfo_status);
        assert_eq!(
            self.application.exchange(&self.code, json!({})).await.json()["error"],
            token_error
        );
    }
}

async fn write(root: &Vault, path: &str, body: Value) {
    let response = root.post(path, body).await;
    assert!(response.status < 300, "{path}: {}", response.json());
}

#[tokio::test(flavor = "multi_thread")]
async fn assignments_admit_users_and_every_removal_ends_their_access() {
    let (cluster, root) = one_node().await;
    let (ada, bob) = (
        User::new(&root, "", "ada").await,
        User::new(&root, "", "bob").await,
    );
    let application = Application::register(&root, "", "wiki", json!({"assignments": []})).await;
    let assert_denied = async |user: &User| {
        assert_oauth_error(
            &application.authorize(&user.vault, json!({})).await,
            400,
            "access_denied",
        );
    };
    assert_denied(&ada).await;

    let (assignment, client) = ("identity/oidc/assignment/staff", "identity/oidc/client/wiki");
    let response = root
        .post(
            assignment,
            json!({"entity_ids": ["*", ada.entity_id.to_uppercase()]}),
        )
        .await;
    assert!(text(&response.expect(200).json()["warnings"][0]).contains("allow_all"));
    write(&root, client, json!({"assignments": "staff"})).await;
    assert_denied(&bob).await;
    let credentials = Credentials::of(&application, &ada).await;
    write(&root, assignment, json!({"entity_ids": []})).await;
    credentials.assert_ended(403, "invalid_grant").await;

    // Bob is in the assigned group through a subgroup.
    write(
        &root,
        "identity/group/name/team",
        json!({"member_entity_ids": [bob.entity_id]}),
    )
    .await;
    let team_id = data(&root, "identity/group/name/team").await["id"].take();
    write(
        &root,
        "identity/group/name/company",
        json!({"member_group_ids": [team_id]}),
    )
    .await;
    let company_id = data(&root, "identity/group/name/company").await["id"].take();
    write(&root, assignment, json!({"group_ids": [company_id]})).await;
    assert_denied(&ada).await;
    let credentials = Credentials::of(&application, &bob).await;
    write(
        &root,
        "identity/group/name/team",
        json!({"member_entity_ids": []}),
    )
    .await;
    credentials.assert_ended(403, "invalid_grant").await;

    write(&root, client, json!({"assignments": "allow_all"})).await;
    let bob_entity = format!("identity/entity/id/{}", bob.entity_id);
    let credentials = Credentials::of(&application, &bob).await;
    write(&root, &bob_entity, json!({"disabled": true})).await;
    credentials.assert_ended(403, "invalid_grant").await;
    application.authorize(&bob.vault, json!({})).await.expect(403);
    write(&root, &bob_entity, json!({"disabled": false})).await;
    let credentials = Credentials::of(&application, &bob).await;
    root.delete(&bob_entity).await.expect(204);
    credentials.assert_ended(403, "invalid_grant").await;

    for route in ["auth/token/revoke", "auth/token/revoke-orphan"] {
        let session = User::log_in(&root, "", "ada").await;
        let credentials = Credentials::of(&application, &session).await;
        write(&root, route, json!({"token": session.vault.token()})).await;
        credentials.assert_ended(401, "invalid_grant").await;
    }

    let leaver = User::new(&root, "", "leaver").await;
    let credentials = Credentials::of(&application, &leaver).await;
    cluster.succeed(&["user", "offboard", "leaver", "--yes"]);
    credentials.assert_ended(401, "invalid_grant").await;

    let credentials = Credentials::of(&application, &ada).await;
    write(
        &root,
        &application.provider,
        json!({"allowed_client_ids": ["other"]}),
    )
    .await;
    credentials.assert_ended(403, "invalid_client").await;
    assert_oauth_error(
        &application.authorize(&ada.vault, json!({})).await,
        400,
        "unauthorized_client",
    );
    assert_eq!(application.well_known("keys").await, json!({"keys": []}));
    write(
        &root,
        &application.provider,
        json!({"allowed_client_ids": [application.id]}),
    )
    .await;

    let code = application.code(&ada, json!({})).await;
    write(
        &root,
        "identity/oidc/key/default",
        json!({"allowed_client_ids": ["other"]}),
    )
    .await;
    assert_oauth_error(
        &application.exchange(&code, json!({})).await,
        401,
        "invalid_client",
    );
    write(
        &root,
        "identity/oidc/key/default",
        json!({"allowed_client_ids": ["*"]}),
    )
    .await;

    // A new client with the same name is another client.
    let credentials = Credentials::of(&application, &ada).await;
    root.delete(client).await.expect(204);
    Application::register(&root, "", "wiki", json!({})).await;
    credentials.assert_ended(403, "invalid_client").await;
}
