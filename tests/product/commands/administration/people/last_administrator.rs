//! Offboarding and removing users leave an administrator.

use super::{
    Cli, EVERYTHING, add_user, assert_error, log_in, offboarding::OFFBOARDER, start, task, text, try_login,
    works, write_policy,
};
use conclave_testkit::{TestCluster, setec::TestResponse, vault::Vault};
use futures::future::join;
use serde_json::json;

/// Makes these users the only administrators with a token, and returns a caller who may only offboard.
async fn administrators(root: &Vault, names: &[&str]) -> Vault {
    write_policy(root, "admin", &[("*", EVERYTHING)]).await;
    write_policy(root, "offboarder", OFFBOARDER).await;
    for name in names {
        add_user(root, name, &["admin"]).await;
    }
    add_user(root, "hr", &["offboarder"]).await;
    log_in(root, "hr").await.0
}

async fn offboard(cluster: &TestCluster, caller: &Vault, id: &str) -> TestResponse {
    task(cluster, caller, "people/offboard", json!({"person": id})).await
}

#[tokio::test]
async fn the_last_administrator_stays() {
    let (cluster, root) = start().await;
    let hr = administrators(&root, &["ada"]).await;
    let (ada, id) = log_in(&root, "ada").await;
    let plan = async || {
        task(
            &cluster,
            &hr,
            "people/offboard",
            json!({"person": "ada", "dry_run": true}),
        )
        .await
    };
    plan().await.expect(200);
    root.post("auth/token/revoke-self", json!({})).await.expect(204);
    assert_error(plan().await, 409, "the user ada is the last administrator");
    assert_error(offboard(&cluster, &ada, &id).await, 409, "yourself");
    assert_error(
        task(&cluster, &ada, "users/remove", json!({"name": "ada"})).await,
        409,
        "you logged in",
    );

    // None of these is another administrator: a token that she made, a disabled person, and an entity without a login.
    let orphan = ada
        .post("auth/token/create-orphan", json!({}))
        .await
        .expect(200)
        .json();
    let orphan = ada.with(text(&orphan["auth"]["client_token"]));
    add_user(&ada, "bob", &[]).await;
    let (_, bob) = log_in(&ada, "bob").await;
    let group = json!({"name": "inner", "member_entity_ids": [bob]});
    let inner = ada.post("identity/group", group).await.expect(200).json();
    write_policy(&ada, "other-admin", &[("sys/policies/*", EVERYTHING)]).await;
    let group =
        json!({"name": "outer", "policies": ["other-admin"], "member_group_ids": [inner["data"]["id"]]});
    ada.post("identity/group", group).await.expect(200);
    offboard(&cluster, &ada, &bob).await.expect(200);
    ada.post("identity/entity", json!({"policies": ["admin"]}))
        .await
        .expect(200);
    for caller in [&hr, &orphan] {
        assert_error(
            offboard(&cluster, caller, &id).await,
            409,
            "is the last administrator",
        );
    }
    assert_error(
        task(&cluster, &orphan, "users/remove", json!({"name": "ada"})).await,
        409,
        "cannot remove",
    );
    assert!(works(&ada).await);
    Cli::administrator(&cluster).succeed("user offboard ada --dry-run");

    task(&cluster, &hr, "people/enable", json!({"person": bob}))
        .await
        .expect(200);
    offboard(&cluster, &hr, &id).await.expect(200);
}

#[tokio::test]
async fn a_root_token_of_their_own_certificate_does_not_count() {
    let (cluster, root) = start().await;
    let hr = administrators(&root, &["ada"]).await;
    let (_, id) = log_in(&root, "ada").await;
    let cli = Cli::administrator(&cluster);
    let principal = text(&cli.json("whoami")["principal"]).to_owned();
    let name = json!({"name": principal.split_once(':').expect("a principal").1});
    root.post(&format!("identity/entity/id/{id}"), name)
        .await
        .expect(204);
    for caller in [&hr, &root] {
        assert_error(
            offboard(&cluster, caller, &id).await,
            409,
            "is the last administrator",
        );
    }
    let output = cli.run("user offboard ada --yes", "");
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("is the last administrator"),
        "{output:?}"
    );
}

#[tokio::test]
async fn concurrent_runs_leave_one_of_two_administrators() {
    let (cluster, root) = start().await;
    let hr = administrators(&root, &["ada", "bob"]).await;
    root.post("auth/token/revoke-self", json!({})).await.expect(204);
    for round in 0..6 {
        let ((ada, ada_id), (bob, bob_id)) = (log_in(&hr, "ada").await, log_in(&hr, "bob").await);
        let callers = if round % 2 == 0 { [&ada, &bob] } else { [&hr, &hr] };
        let (first, second) = join(
            offboard(&cluster, callers[0], &bob_id),
            offboard(&cluster, callers[1], &ada_id),
        )
        .await;
        let logins = [
            try_login(&hr, "ada", "secret").await.status,
            try_login(&hr, "bob", "secret").await.status,
        ];
        assert!(logins.contains(&200), "{}\n{}", first.text(), second.text());
        assert_eq!(
            [second.status == 200, first.status == 200],
            logins.map(|status| status != 200)
        );
        for id in [ada_id, bob_id] {
            task(&cluster, &hr, "people/enable", json!({"person": id}))
                .await
                .expect(200);
        }
    }
}

#[tokio::test]
async fn only_an_administrator_removes_one_who_is_enabled() {
    let (cluster, root) = start().await;
    let hr = administrators(&root, &["ada", "bob", "cy"]).await;
    let deletions = [
        ("auth/userpass/users/*", "delete"),
        ("identity/entity/id/*", "delete"),
    ];
    write_policy(&root, "offboarder", &[OFFBOARDER, &deletions[..]].concat()).await;
    let ((_, ada_id), (cy, _)) = (log_in(&root, "ada").await, log_in(&root, "cy").await);
    let remove = async |caller: &Vault, name: &str| {
        task(&cluster, caller, "users/remove", json!({"name": name})).await
    };
    assert_error(remove(&hr, "ada").await, 409, "`conclave user offboard` first");
    offboard(&cluster, &hr, &ada_id).await.expect(200);
    remove(&hr, "ada").await.expect(200);
    remove(&cy, "bob").await.expect(200);
}
