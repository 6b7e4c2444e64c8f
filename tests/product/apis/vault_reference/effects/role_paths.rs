//! Fields of the paths below an AppRole role and below a user.

use super::{PASSWORD, PASSWORD_HASH, client_with_issued_token, read, start, write};
use conclave_testkit::providers::enable;
use serde_json::{Value, json};

const ROLE: &str = "auth/approle/role/web";

/// Other tests show the effect of the role's own fields.
#[tokio::test]
async fn each_path_below_a_role_sets_the_field_of_the_role() {
    let (_cluster, root) = start().await;
    enable(&root, "approle").await;
    for (path, name, value, field) in [
        ("bind-secret-id", "bind_secret_id", json!(false), "bind_secret_id"),
        (
            "bound-cidr-list",
            "bound_cidr_list",
            json!(["10.0.0.0/8"]),
            "secret_id_bound_cidrs",
        ),
        ("period", "period", json!(900), "token_period"),
        ("period", "token_period", json!(900), "token_period"),
        ("policies", "policies", json!(["a"]), "token_policies"),
        ("policies", "token_policies", json!(["a"]), "token_policies"),
        (
            "secret-id-bound-cidrs",
            "secret_id_bound_cidrs",
            json!(["10.0.0.0/8"]),
            "secret_id_bound_cidrs",
        ),
        (
            "secret-id-num-uses",
            "secret_id_num_uses",
            json!(3),
            "secret_id_num_uses",
        ),
        ("secret-id-ttl", "secret_id_ttl", json!(900), "secret_id_ttl"),
        (
            "token-bound-cidrs",
            "token_bound_cidrs",
            json!(["10.0.0.0/8"]),
            "token_bound_cidrs",
        ),
        ("token-max-ttl", "token_max_ttl", json!(900), "token_max_ttl"),
        ("token-num-uses", "token_num_uses", json!(3), "token_num_uses"),
        ("token-ttl", "token_ttl", json!(900), "token_ttl"),
    ] {
        root.delete(ROLE).await.expect(204);
        write(&root, ROLE, json!({"secret_id_bound_cidrs": "127.0.0.0/8"})).await;
        assert_ne!(read(&root, ROLE).await[field], value, "{name}");
        write(&root, &format!("{ROLE}/{path}"), json!({name: value})).await;
        assert_eq!(read(&root, ROLE).await[field], value, "{name}");
    }
}

#[tokio::test]
async fn a_new_role_id_replaces_the_old_one() {
    let (_cluster, root) = start().await;
    enable(&root, "approle").await;
    write(
        &root,
        ROLE,
        json!({"role_id": "old", "bind_secret_id": false, "secret_id_bound_cidrs": "127.0.0.0/8"}),
    )
    .await;
    root.post("auth/approle/login", json!({"role_id": "old"}))
        .await
        .expect(200);
    write(&root, &format!("{ROLE}/role-id"), json!({"role_id": "new"})).await;
    root.post("auth/approle/login", json!({"role_id": "old"}))
        .await
        .expect(400);
    root.post("auth/approle/login", json!({"role_id": "new"}))
        .await
        .expect(200);
}

#[tokio::test]
async fn a_custom_secret_id_has_its_own_limits() {
    let (mut cluster, root) = start().await;
    enable(&root, "approle").await;
    write(&root, ROLE, json!({"role_id": "web"})).await;
    // The secret ID is the name of the field that it tests.
    let create = async |name: &str, value: Value| {
        write(
            &root,
            &format!("{ROLE}/custom-secret-id"),
            json!({"secret_id": name, name: value}),
        )
        .await
    };
    let log_in = async |name: &str| {
        root.post("auth/approle/login", json!({"role_id": "web", "secret_id": name}))
            .await
    };

    create("metadata", json!(r#"{"team":"a"}"#)).await;
    assert_eq!(
        log_in("metadata").await.expect(200).json()["auth"]["metadata"]["team"],
        "a"
    );
    create("cidr_list", json!("10.0.0.0/8")).await;
    log_in("cidr_list").await.expect(400);
    create("num_uses", json!(1)).await;
    log_in("num_uses").await.expect(200);
    log_in("num_uses").await.expect(400);
    create("token_bound_cidrs", json!("10.0.0.0/8")).await;
    let bound = client_with_issued_token(&root, &log_in("token_bound_cidrs").await.expect(200).json());
    bound.get("auth/token/lookup-self").await.expect(403);
    assert_eq!(create("ttl", json!(600)).await["data"]["secret_id_ttl"], 600);
    cluster.advance_clock_s(600).await;
    log_in("ttl").await.expect(400);
}

#[tokio::test]
async fn a_secret_id_is_looked_up_and_destroyed_by_its_value() {
    let (_cluster, root) = start().await;
    enable(&root, "approle").await;
    write(&root, ROLE, json!({"role_id": "web"})).await;
    for name in ["destroyed", "retained"] {
        let created = write(
            &root,
            &format!("{ROLE}/custom-secret-id"),
            json!({"secret_id": name}),
        )
        .await;
        let lookup = write(
            &root,
            &format!("{ROLE}/secret-id/lookup"),
            json!({"secret_id": name}),
        )
        .await;
        assert_eq!(
            lookup["data"]["secret_id_accessor"],
            created["data"]["secret_id_accessor"]
        );
    }
    write(
        &root,
        &format!("{ROLE}/secret-id/destroy"),
        json!({"secret_id": "destroyed"}),
    )
    .await;
    for (name, status) in [("destroyed", 400), ("retained", 200)] {
        root.post("auth/approle/login", json!({"role_id": "web", "secret_id": name}))
            .await
            .expect(status);
    }
}

#[tokio::test]
async fn the_paths_below_a_user_set_the_password_hash_and_the_policies() {
    let (_cluster, root) = start().await;
    enable(&root, "userpass").await;
    let log_in = async |password: &str| {
        root.post("auth/userpass/login/ada", json!({"password": password}))
            .await
    };
    write(&root, "auth/userpass/users/ada", json!({"password": "old"})).await;
    write(
        &root,
        "auth/userpass/users/ada/password",
        json!({"password_hash": PASSWORD_HASH}),
    )
    .await;
    log_in("old").await.expect(400);
    for (name, policy) in [("policies", "a"), ("token_policies", "b")] {
        write(&root, "auth/userpass/users/ada/policies", json!({name: policy})).await;
        assert_eq!(
            log_in(PASSWORD).await.expect(200).json()["auth"]["policies"],
            json!([policy, "default"])
        );
    }
}
