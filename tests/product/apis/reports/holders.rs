//! The roles and people in the `access` report, and the replicas in the `consumers` report.

use super::{about_secret, create_ada, log_in, rows, text};
use conclave_proto::reports::{AccessRow, ConsumerRow, HolderKind};
use conclave_testkit::{TestCluster, vault::Vault};
use serde_json::json;

/// One node with the secret `db`, and the policies `team-read` and `blocked` about it.
async fn start() -> (TestCluster, Vault) {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    root.put("db", json!({ "password": "hunter2" })).await;
    for (name, capability) in [("team-read", "read"), ("blocked", "deny")] {
        let policy = format!(r#"path "secret/data/*" {{ capabilities = ["{capability}"] }}"#);
        root.write_policy(name, &policy).await;
    }
    (cluster, root)
}

#[tokio::test]
async fn a_token_role_is_listed_exactly_if_it_can_create_a_token_that_reads() {
    let (cluster, root) = start().await;
    root.write_policy(
        "issuer",
        r#"path "auth/token/create/*" { capabilities = ["update"] }"#,
    )
    .await;
    let (issuer, _) = root.create_token(json!({ "policies": ["issuer"] })).await;
    for (name, settings, can_read) in [
        ("plain", json!({ "allowed_policies": "team-read" }), true),
        ("by-glob", json!({ "allowed_policies_glob": "team-*" }), true),
        (
            "by-choice",
            json!({ "allowed_policies": "team-read,blocked" }),
            true,
        ),
        ("all-but", json!({ "disallowed_policies": "blocked" }), true),
        (
            "excluded",
            json!({ "allowed_policies": "team-read", "disallowed_policies_glob": "team-*" }),
            false,
        ),
        ("inheriting", json!({}), false),
    ] {
        root.post(&format!("auth/token/roles/{name}"), settings)
            .await
            .expect(204);
        let request = json!({ "policies": ["team-read"] });
        let response = issuer.post(&format!("auth/token/create/{name}"), request).await;
        assert_eq!(response.status == 200, can_read, "{name}");
        let access = rows::<AccessRow>(&cluster, &about_secret("db")).await;
        let listed = access.iter().filter(|row| row.who == format!("role:{name}"));
        assert_eq!(listed.count(), usize::from(can_read), "{name}: {access:?}");
    }
}

#[tokio::test]
async fn the_limits_of_a_role_are_its_conditions() {
    let (cluster, root) = start().await;
    for method in ["userpass", "approle"] {
        root.post(&format!("sys/auth/{method}"), json!({ "type": method }))
            .await
            .expect(204);
    }
    let network = "10.0.0.0/8";
    for (path, settings, who, condition) in [
        (
            "userpass/users/bound",
            json!({ "password": "long enough", "token_policies": "team-read", "token_bound_cidrs": network }),
            "user:bound",
            "from 10.0.0.0/8",
        ),
        (
            "approle/role/ci",
            json!({ "token_policies": "team-read", "secret_id_bound_cidrs": network, "token_num_uses": 2 }),
            "role:ci",
            "uses per token: 2; after a login from 10.0.0.0/8",
        ),
        (
            "token/roles/teams",
            json!({ "allowed_policies_glob": "team-*", "token_bound_cidrs": network }),
            "role:teams",
            "with a token that is created with policy team-read; from 10.0.0.0/8",
        ),
    ] {
        root.post(&format!("auth/{path}"), settings).await.expect(204);
        let access = rows::<AccessRow>(&cluster, &about_secret("db")).await;
        let row = access.iter().find(|row| row.who == who);
        assert_eq!(row.map(|row| row.condition.as_str()), Some(condition));
    }
}

#[tokio::test]
async fn an_entity_is_described_by_its_aliases_except_for_role_ids() {
    let (cluster, root) = start().await;
    let entity = json!({ "name": "e1", "policies": ["team-read"] });
    let entity = root.post("identity/entity", entity).await.expect(200).json();
    for (method, name) in [("jwt", "ada@example.org"), ("approle", "the-role-id")] {
        root.post(&format!("sys/auth/{method}"), json!({ "type": method }))
            .await
            .expect(204);
        let mounts = root.get("sys/auth").await.expect(200).json();
        let accessor = text(&mounts["data"][format!("{method}/")]["accessor"]);
        let alias = json!({ "name": name, "canonical_id": entity["data"]["id"], "mount_accessor": accessor });
        root.post("identity/entity-alias", alias).await.expect(200);
    }
    let access = rows::<AccessRow>(&cluster, &about_secret("db")).await;
    let row = access
        .iter()
        .find(|row| row.kind == HolderKind::Entity)
        .expect("an entity");
    assert_eq!(
        row.description,
        "e1: ada@example.org at auth/jwt/, (redacted) at auth/approle/"
    );
}

#[tokio::test]
async fn replicas_at_one_address_have_a_row_for_each_version() {
    let (cluster, root) = start().await;
    create_ada(&root).await;
    let replicas = [log_in(&root).await.0, log_in(&root).await.0];
    for replica in &replicas {
        replica.fields("db").await;
    }
    root.put("db", json!({ "password": "new" })).await;
    for (replica, expected) in replicas.iter().zip([&[(1, 1), (2, 2)][..], &[(2, 4)]]) {
        replica.fields("db").await;
        let consumers = rows::<ConsumerRow>(&cluster, &about_secret("db")).await;
        assert!(
            consumers.iter().all(|row| row.consumer == "user:ada"),
            "{consumers:?}"
        );
        let versions: Vec<_> = consumers.iter().map(|row| (row.version, row.reads)).collect();
        assert_eq!(versions, expected);
    }
}
