//! The characters in a template's value never remove a restriction.

use conclave_testkit::{TestCluster, vault::Vault};
use serde_json::json;

const REPO: &str = "{{identity.entity.metadata.repo}}";

/// A client with the policy `ci`, whose entity has this `repo`.
async fn holder(root: &Vault, repo: &str) -> Vault {
    root.post("auth/token/roles/ci", json!({"allowed_entity_aliases": "ci"}))
        .await
        .expect(204);
    let created = root.post(
        "auth/token/create/ci",
        json!({"policies": ["ci"], "entity_alias": "ci"}),
    );
    let auth = created.await.expect(200).json()["auth"].take();
    let entity = json!({"id": auth["entity_id"], "metadata": {"repo": repo}});
    root.post("identity/entity", entity).await.expect(204);
    root.with(auth["client_token"].as_str().expect("a token"))
}

fn rule(path: &str, capabilities: &[&str]) -> String {
    format!("path {path:?} {{ capabilities = {capabilities:?} }}\n")
}

#[tokio::test]
async fn a_templated_restriction_applies_whatever_characters_its_value_has() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    for (broad, restricted, capability) in [
        ("secret/data/*", format!("secret/data/{REPO}/prod"), "deny"),
        ("secret/data/*", format!("secret/data/{REPO}/*"), "deny"),
        ("secret/+/*", format!("secret/+/{REPO}/*"), "deny"),
        ("secret/data/*", format!("secret/data/{REPO}/*"), "update"),
    ] {
        let policy = rule(broad, &["read"]) + &rule(&restricted, &[capability]);
        root.write_policy("ci", &policy).await;
        for repo in ["acme/web", "a+b", "+", "*"] {
            let holder = holder(&root, repo).await;
            let path = format!("secret/data/{repo}/prod");
            assert_eq!(holder.get(&path).await.status, 403, "{repo}: {policy}");
            // The value is no wildcard, and its rule grants nothing.
            assert_eq!(
                holder.get("secret/data/other/prod").await.status,
                404,
                "{repo}: {policy}"
            );
            assert_eq!(
                holder.post(&path, json!({"data": {}})).await.status,
                403,
                "{repo}: {policy}"
            );
        }
    }
}

#[tokio::test]
async fn a_policy_write_keeps_the_template_options_that_it_omits() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    let (path, policy) = (
        "sys/policies/acl/ci",
        rule(&format!("secret/data/{REPO}"), &["read"]),
    );
    let holder = holder(&root, "acme/web").await;
    for (allows_slashes, status) in [(true, 404), (false, 403)] {
        let write = json!({"policy": policy, "allow_slashes_in_identity_templates": allows_slashes});
        root.post(path, write).await.expect(204);
        root.write_policy("ci", &policy).await;
        holder.get("secret/data/acme/web").await.expect(status);
    }
}
