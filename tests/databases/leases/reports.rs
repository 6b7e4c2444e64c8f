//! The `access` and `exposure` reports, and offboarding, cover database users.

use super::{READER, application};
use crate::fixture::{Credentials, Fixture};
use serde_json::json;

#[tokio::test]
async fn offboarding_drops_a_persons_users_and_names_those_that_remain() {
    let Some(fixture) = Fixture::start().await else {
        return;
    };
    let run = |arguments: &[&str]| {
        let output = fixture
            .cluster
            .command()
            .args(arguments)
            .env("CONCLAVE_TOKEN", fixture.root.token())
            .output();
        let output = output.expect("the command runs");
        String::from_utf8([output.stdout, output.stderr].concat()).expect("UTF-8")
    };
    let (_, accessor) = application(&fixture, json!({})).await;
    fixture
        .write("sys/auth/userpass", json!({"type": "userpass"}))
        .await;
    let user = json!({"password": "a-password", "token_policies": "application"});
    fixture.write("auth/userpass/users/ada", user).await;
    let login = fixture
        .write("auth/userpass/login/ada", json!({"password": "a-password"}))
        .await;
    let ada = fixture
        .root
        .with(login["auth"]["client_token"].as_str().expect("a token"));
    fixture
        .write_role("stuck", json!({"revocation_statements": "SELECT 1/0"}))
        .await;
    let (user, stuck) = (
        Credentials::issue(&ada, READER).await,
        Credentials::issue(&ada, "database/creds/stuck").await,
    );

    let access = run(&["report", "access", "creds/reader", "--mount", "database"]);
    assert!(
        access.contains("policy application") && !access.contains("does not exist"),
        "{access}"
    );
    let exposure = run(&["report", "exposure", "user:ada", "--json"]);
    assert!(
        exposure.contains(&format!("conclave lease revoke {}", user.lease_id)),
        "{exposure}"
    );
    assert!(!run(&["report", "exposure", &accessor]).contains(&user.username));

    let details = run(&["user", "show", "ada"]);
    assert!(details.contains(&user.lease_id), "{details}");

    let offboarding = run(&["user", "offboard", "ada", "--yes"]);
    assert!(offboarding.contains(&stuck.username), "{offboarding}");
    super::assert_removed(&fixture, &user, "its token expired or was revoked").await;
    let exposure = run(&["report", "exposure", "user:ada", "--json"]);
    let row = |name: &str| exposure.lines().find(|line| line.contains(name)).expect("a row");
    assert!(
        row(&user.username).contains(r#""credential_status":"invalid""#),
        "{exposure}"
    );
    assert!(row(&stuck.username).contains("not removed yet"), "{exposure}");

    fixture
        .write(&format!("sys/leases/revoke-force/{}", stuck.lease_id), json!({}))
        .await;
    let exposure = run(&["report", "exposure", "user:ada", "--json"]);
    for (username, status) in [(&stuck.username, "unknown"), (&user.username, "invalid")] {
        let row = exposure.lines().find(|line| line.contains(username));
        let field = format!(r#""credential_status":"{status}""#);
        assert!(row.is_some_and(|row| row.contains(&field)), "{exposure}");
    }
}

#[tokio::test]
async fn a_search_by_token_shows_accounts_only_to_those_who_may_read_the_report() {
    let Some(fixture) = Fixture::start().await else {
        return;
    };
    let ((holder, accessor), (other_holder, _)) = (
        application(&fixture, json!({})).await,
        application(&fixture, json!({})).await,
    );
    let user = Credentials::issue(&holder, READER).await;
    Credentials::issue(&other_holder, READER).await;
    for (capabilities, use_count, is_shown) in [
        (r#"["read", "sudo"]"#, 0, true),
        (r#"["read"]"#, 0, false),
        (r#"["read", "sudo"]"#, 9, false),
    ] {
        let policy = format!(r#"path "+/reports/users" {{ capabilities = {capabilities} }}"#);
        fixture.root.write_policy("reports", &policy).await;
        let token = json!({"policies": ["reports"], "num_uses": use_count});
        let (caller, _) = fixture.root.create_token(token).await;
        let response = caller
            .get(&format!("sys/internal/ui/token-leases?accessor={accessor}"))
            .await;
        let mounts = response.expect(200).json()["data"]["mounts"].take();
        let users = mounts[0]["users"].as_array().into_iter().flatten();
        let lease_ids = Vec::from_iter(users.filter_map(|user| user["lease_id"].as_str()));
        assert_eq!(mounts[0]["path"], "database/");
        assert_eq!(
            lease_ids,
            Vec::from_iter(is_shown.then_some(user.lease_id.as_str())),
            "{mounts}"
        );
    }
}
