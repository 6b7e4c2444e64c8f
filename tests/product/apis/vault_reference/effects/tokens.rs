//! Fields of token requests and token roles.

use super::{client_with_issued_token, read, renewed_ttl_s, start, text, write};
use serde_json::{Value, json};

#[tokio::test]
async fn each_field_of_a_new_token_applies_on_every_create_path() {
    let (_cluster, root) = start().await;
    write(
        &root,
        "auth/token/roles/ci",
        json!({"allowed_entity_aliases": "build"}),
    )
    .await;
    for path in [
        "auth/token/create",
        "auth/token/create-orphan",
        "auth/token/create/ci",
    ] {
        let create = async |name: &str, value: Value| {
            write(&root, path, json!({"policies": ["a"], name: value})).await
        };
        let look_up = async |created: &Value| {
            read(
                &client_with_issued_token(&root, created),
                "auth/token/lookup-self",
            )
            .await
        };

        assert_eq!(
            look_up(&create("display_name", json!("job")).await).await["display_name"],
            "token-job"
        );
        assert_eq!(
            look_up(&create("meta", json!({"a": "b"})).await).await["meta"],
            json!({"a": "b"})
        );
        assert_eq!(
            create("no_default_policy", json!(false)).await["auth"]["policies"],
            json!(["a", "default"])
        );
        assert_eq!(
            create("no_default_policy", json!(true)).await["auth"]["policies"],
            json!(["a"])
        );
        for name in ["ttl", "lease"] {
            assert_eq!(
                create(name, json!("10m")).await["auth"]["lease_duration"],
                600,
                "{path} {name}"
            );
        }
        assert!(
            renewed_ttl_s(&root, &create("explicit_max_ttl", json!("1h")).await).await <= 3_600,
            "{path}"
        );
        let periodic = create("period", json!("15m")).await;
        assert_eq!(periodic["auth"]["lease_duration"], 900, "{path}");
        // As in Vault, a role decides about the period at renewals and about the parent.
        if path != "auth/token/create/ci" {
            assert_eq!(renewed_ttl_s(&root, &periodic).await, 900, "{path}");
            assert_eq!(
                create("no_parent", json!(true)).await["auth"]["orphan"],
                true,
                "{path}"
            );
        }

        let fixed = client_with_issued_token(&root, &create("renewable", json!(false)).await);
        fixed.post("auth/token/renew-self", json!({})).await.expect(400);
        let single_use = client_with_issued_token(&root, &create("num_uses", json!(1)).await);
        single_use.get("auth/token/lookup-self").await.expect(200);
        single_use.get("auth/token/lookup-self").await.expect(403);
    }

    // Only a role can allow an alias.
    let body = json!({"policies": ["a"], "entity_alias": "build"});
    for path in ["auth/token/create", "auth/token/create-orphan"] {
        root.post(path, body.clone()).await.expect(400);
    }
    let created = write(&root, "auth/token/create/ci", body).await;
    let id = text(&created["auth"]["entity_id"]);
    assert_eq!(
        read(&root, &format!("identity/entity/id/{id}")).await["aliases"][0]["name"],
        "build"
    );
}

#[tokio::test]
async fn a_role_decides_whether_its_tokens_can_be_renewed() {
    let (_cluster, root) = start().await;
    for (is_renewable, status) in [(true, 200), (false, 400)] {
        write(&root, "auth/token/roles/ci", json!({"renewable": is_renewable})).await;
        let created = write(&root, "auth/token/create/ci", json!({"policies": ["a"]})).await;
        client_with_issued_token(&root, &created)
            .post("auth/token/renew-self", json!({}))
            .await
            .expect(status);
    }
}

#[tokio::test]
async fn a_renewal_by_accessor_takes_an_increment() {
    let (_cluster, root) = start().await;
    let created = write(
        &root,
        "auth/token/create",
        json!({"policies": ["a"], "ttl": "1h"}),
    )
    .await;
    let body = json!({"accessor": created["auth"]["accessor"], "increment": "2h"});
    assert_eq!(
        write(&root, "auth/token/renew-accessor", body).await["auth"]["lease_duration"],
        7_200
    );
}

#[tokio::test]
async fn a_lease_id_in_the_body_selects_the_lease() {
    let (_cluster, root) = start().await;
    for prefix in ["sys/leases", "sys"] {
        for has_id_in_path in [false, true] {
            let created = write(&root, "auth/token/create", json!({"policies": ["a"]})).await;
            let names = read(&root, "sys/leases/lookup/auth/token/create?list=true").await;
            let name = text(&names["keys"][0]);
            let id = format!("auth/token/create/{name}");
            let suffix = if has_id_in_path {
                format!("/{id}")
            } else {
                String::new()
            };
            let (renew, revoke) = (
                format!("{prefix}/renew{suffix}"),
                format!("{prefix}/revoke{suffix}"),
            );

            // Only tokens have leases, so a renewal that finds its lease is told to renew the token.
            for (lease_id, is_found) in [(id.as_str(), true), ("auth/token/create/other", false)] {
                let error = root
                    .post(&renew, json!({"lease_id": lease_id}))
                    .await
                    .expect(400)
                    .text();
                assert_eq!(
                    error.contains("tokens cannot be renewed"),
                    is_found,
                    "{renew}: {error}"
                );
            }
            root.post(&revoke, json!({"lease_id": "auth/token/create/other"}))
                .await;
            client_with_issued_token(&root, &created)
                .get("auth/token/lookup-self")
                .await
                .expect(200);
            write(&root, &revoke, json!({"lease_id": id})).await;
            client_with_issued_token(&root, &created)
                .get("auth/token/lookup-self")
                .await
                .expect(403);
        }
    }
}
