//! What becomes of an application's tokens when it is removed.

use super::{Fixture, assert_contains, readable};
use conclave_testkit::vault::Vault;
use serde_json::json;

async fn add_and_log_in(fixture: &Fixture, prefix: &str) -> Vault {
    let result = fixture
        .json(&format!("app add batch --read {prefix} --approle"))
        .await;
    let login = json!({"role_id": result["role_id"], "secret_id": result["secret_id"]["secret_id"]});
    fixture.log_in("approle", login).await.expect("a login")
}

#[tokio::test]
async fn a_removal_revokes_the_tokens_or_says_that_they_remain() {
    let fixture = Fixture::start().await;
    let old_app = add_and_log_in(&fixture, "shared/").await;
    let (other, _) = fixture
        .root
        .create_token(json!({"policies": ["app-batch"]}))
        .await;
    let plan = fixture.run("app remove batch --dry-run").await;
    assert_contains(&plan, "this revokes 1 token of application batch");
    assert_eq!(readable(&old_app).await, ["shared/key"]);
    fixture.run("app remove batch --yes").await;
    let new_app = add_and_log_in(&fixture, "payments/prod/").await;
    assert!(readable(&old_app).await.is_empty());
    other.get("auth/token/lookup-self").await.expect(200);

    let rules = r#"
        path "sys/policies/acl/app-*" { capabilities = ["read", "update", "delete"] }
        path "auth/approle/role/*" { capabilities = ["read", "delete"] }"#;
    let delegate = fixture.token_with_policy("delegate", rules).await;
    for option in ["--dry-run", "--yes"] {
        let output = fixture
            .run_as(&delegate, &format!("app remove batch {option}"), 0)
            .await;
        assert_contains(&output, "any tokens of application batch remain valid");
        assert_contains(&output, "update on auth/token/revoke-accessor");
    }
    assert!(readable(&new_app).await.is_empty());
}
