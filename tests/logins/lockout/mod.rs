//! User lockout: its settings, and its effect on userpass, AppRole and LDAP logins.

use crate::ldap::server::{Directory, password_of};
use conclave_testkit::{
    TestCluster,
    setec::{TestResponse, send},
    vault::Vault,
};
use futures::future::join_all;
use serde_json::{Value, json};

const PASSWORD: &str = "secret";
/// The hash of `PASSWORD`, with a low cost.
const PASSWORD_HASH: &str = "$2b$05$5/qPUbUDOKyBmmWGmvttEuptuXeKRaHvFrds6WWY3rwN5DxpS9NuO";

async fn enable(root: &Vault, method: &str, settings: Value) {
    let body = json!({"type": method, "config": {"user_lockout_config": settings}});
    root.post(&format!("sys/auth/{method}"), body).await.expect(204);
}

async fn tune(root: &Vault, method: &str, settings: Value) -> TestResponse {
    let body = json!({ "user_lockout_config": settings });
    root.post(&format!("sys/auth/{method}/tune"), body).await
}

async fn read(root: &Vault, path: &str) -> Value {
    root.get(path).await.expect(200).json()["data"].take()
}

async fn log_in(root: &Vault, method: &str, name: &str, password: &str) -> u16 {
    let request = root.without_token("POST", &format!("auth/{method}/login/{name}"));
    send(request.body(json!({ "password": password }).to_string()))
        .await
        .status
}

async fn locked_users(root: &Vault) -> Value {
    read(root, "sys/locked-users").await["by_namespace"][0]["mount_accessors"][0]["alias_identifiers"].clone()
}

async fn unlock(root: &Vault, method: &str, name: &str) {
    let accessor = read(root, &format!("sys/auth/{method}")).await["accessor"].take();
    let path = format!(
        "sys/locked-users/{}/unlock/{name}",
        accessor.as_str().expect("an accessor")
    );
    root.post(&path, json!({})).await.expect(204);
}

#[tokio::test]
async fn lockout_settings_merge_and_read_back_as_in_vault() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = &Vault::root(&cluster);
    enable(root, "userpass", json!({})).await;
    assert!(
        !read(root, "sys/auth/userpass/tune")
            .await
            .to_string()
            .contains("lockout")
    );
    tune(
        root,
        "userpass",
        json!({"lockout_threshold": "3", "lockout_disable": true}),
    )
    .await
    .expect(204);
    tune(root, "userpass", json!({"lockout_duration": "24h"}))
        .await
        .expect(204);
    for settings in [
        json!({"lockout_threshold": "-1"}),
        json!({"lockout_threshold": 1, "lockout_duration": "long"}),
        json!({"lockout_counter_reset": "1m"}),
        json!("3"),
    ] {
        let error = tune(root, "userpass", settings).await.expect(400).text();
        assert!(error.contains("user_lockout_config"), "{error}");
    }
    root.post("sys/auth/userpass/tune", json!({"description": "people"}))
        .await
        .expect(204);
    let expected = json!({
        "user_lockout_threshold": 3, "user_lockout_duration": 86_400,
        "user_lockout_counter_reset_duration": 0, "user_lockout_disable": true,
    });
    assert_eq!(
        read(root, "sys/auth").await["userpass/"]["config"]["user_lockout_config"],
        expected
    );
    let tuning = read(root, "sys/auth/userpass/tune").await;
    assert!(
        expected
            .as_object()
            .unwrap()
            .iter()
            .all(|(name, value)| tuning[name] == *value),
        "{tuning}"
    );

    // Where the settings would have no effect, they are rejected.
    let settings = json!({"user_lockout_config": {"lockout_threshold": "3"}});
    for (path, body) in [
        ("sys/auth/token/tune", settings.clone()),
        ("sys/mounts/secret/tune", settings.clone()),
        ("sys/auth/github", json!({"type": "github", "config": settings})),
        ("sys/auth/userpass/tune", json!({ "config": settings })),
        (
            "sys/auth/ldap",
            json!({"type": "ldap", "user_lockout_config": {"lockout_threshold": "3"}}),
        ),
    ] {
        let error = root.post(path, body).await.expect(400).text();
        assert!(error.contains("user_lockout_config"), "{path}: {error}");
    }

    // An AppRole is locked only once its mount has settings, and is listed by its name.
    enable(root, "approle", json!({})).await;
    root.post("auth/approle/role/web", json!({"role_id": "web-id"}))
        .await
        .expect(204);
    let secret_id = json!({"secret_id": "a-long-enough-secret-id"});
    root.post("auth/approle/role/web/custom-secret-id", secret_id.clone())
        .await
        .expect(200);
    let log_in = async |secret_id: &Value| {
        let body = json!({"role_id": "web-id", "secret_id": secret_id});
        root.post("auth/approle/login", body).await.status
    };
    let (right, wrong) = (&secret_id["secret_id"], &json!("wrong"));
    for _ in 0..6 {
        assert_eq!(log_in(wrong).await, 400);
    }
    tune(root, "approle", json!({"lockout_threshold": 2}))
        .await
        .expect(204);
    for (secret_id, status) in [
        (wrong, 400),
        (right, 200),
        (wrong, 400),
        (wrong, 400),
        (right, 403),
    ] {
        assert_eq!(log_in(secret_id).await, status);
    }
    assert_eq!(locked_users(root).await, json!(["web"]));
    unlock(root, "approle", "web").await;
    assert_eq!(log_in(right).await, 200);
}

#[tokio::test]
async fn each_lockout_setting_takes_effect() {
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    let root = &Vault::root(&cluster);
    enable(
        root,
        "userpass",
        json!({"lockout_threshold": "2", "lockout_duration": "24h"}),
    )
    .await;
    let user = json!({ "password_hash": PASSWORD_HASH });
    root.post("auth/userpass/users/ada", user).await.expect(204);
    let log_in = async |password: &str| log_in(root, "userpass", "ada", password).await;
    assert_eq!(tokio::join!(log_in("a"), log_in("b")), (400, 400));
    assert_eq!(
        (log_in(PASSWORD).await, locked_users(root).await),
        (403, json!(["ada"]))
    );

    tune(root, "userpass", json!({"lockout_disable": true}))
        .await
        .expect(204);
    assert_eq!(
        (log_in(PASSWORD).await, locked_users(root).await),
        (200, Value::Null)
    );
    tune(root, "userpass", json!({"lockout_disable": false}))
        .await
        .expect(204);
    assert_eq!(log_in(PASSWORD).await, 403);

    // The count outlasts a short lockout, so one more failure locks the user again.
    let mut end_lockout = async || {
        tune(root, "userpass", json!({"lockout_duration": 60}))
            .await
            .expect(204);
        cluster.advance_clock_s(60).await;
        assert_eq!(locked_users(root).await, Value::Null);
    };
    end_lockout().await;
    assert_eq!(log_in("c").await, 400);
    tune(root, "userpass", json!({"lockout_duration": "24h"}))
        .await
        .expect(204);
    assert_eq!(log_in(PASSWORD).await, 403);

    // Once the count has expired too, it does not.
    end_lockout().await;
    tune(root, "userpass", json!({"lockout_counter_reset_duration": 60}))
        .await
        .expect(204);
    assert_eq!(log_in("d").await, 400);
    tune(root, "userpass", json!({"lockout_duration": "24h"}))
        .await
        .expect(204);
    assert_eq!(log_in(PASSWORD).await, 200);
}

#[tokio::test]
async fn parallel_ldap_guesses_stop_at_the_threshold_and_outages_do_not_count() {
    if !Directory::is_available().await {
        return;
    }
    let (cluster, mut directory) = tokio::join!(TestCluster::builder().nodes(1).start(), Directory::start());
    let root = &Vault::root(&cluster);
    enable(root, "ldap", json!({"lockout_threshold": "3"})).await;
    assert!(root.post("auth/ldap/config", directory.config()).await.status < 300);
    let log_in = async |name: &str, password: &str| log_in(root, "ldap", name, password).await;
    let password = &password_of("alice");

    // More correct logins than the threshold wait for each other, and all succeed.
    assert_eq!(
        join_all((0..8).map(|_| log_in("alice", password))).await,
        [200; 8]
    );
    directory.stop();
    assert_eq!(join_all((0..4).map(|_| log_in("alice", "wrong"))).await, [424; 4]);
    directory.restart().await;

    let mut statuses = join_all(
        ["alice", "ALICE", "Alice"]
            .repeat(4)
            .into_iter()
            .map(|name| log_in(name, "wrong")),
    )
    .await;
    statuses.sort_unstable();
    assert_eq!(statuses, [[400; 3].as_slice(), &[403; 9]].concat());
    // 49 is `invalidCredentials`. The other guesses never reached the directory, which may have a lockout of its own.
    assert_eq!(
        directory.log().matches(" err=49 ").count(),
        3,
        "{}",
        directory.log()
    );
    assert_eq!(
        (
            log_in("alice", password).await,
            log_in("bob", &password_of("bob")).await
        ),
        (403, 200)
    );
    assert_eq!(locked_users(root).await, json!(["alice"]));
    unlock(root, "ldap", "Alice").await;
    assert_eq!(log_in("alice", password).await, 200);
}
