//! Memory and work stay proportional to the job as policies, namespaces and mounts are added.

use super::{audit_entries, wait_for_newest_version};
use conclave_testkit::{TestCluster, requests::metric, vault::Vault};
use futures::future::join_all;
use serde_json::json;

fn resident_mib(pid: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("the process's status");
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = line.expect("VmRSS").trim().trim_end_matches(" kB");
    kib.parse::<u64>().expect("a number") / 1024
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn tokens_with_different_policy_sets_do_not_each_keep_a_copy_of_the_rules() {
        let cluster = TestCluster::builder().nodes(1).start().await;
        let root = Vault::root(&cluster);
        let rule = |number| format!("path \"kv/app-{number}/+/x\" {{ capabilities = [\"read\"] }}\n");
        root.write_policy("large", &(0..10_000).map(rule).collect::<String>())
            .await;
        let before_mib = resident_mib(cluster.pid(0));
        for number in 0..100 {
            let own = format!("own-{number}");
            root.write_policy(&own, &rule(number)).await;
        }
        for number in 0..100 {
            let (token, _) = root
                .create_token(json!({"policies": ["large", format!("own-{number}")]}))
                .await;
            token.get("auth/token/lookup-self").await.expect(200);
        }
        let grown_mib = resident_mib(cluster.pid(0)).saturating_sub(before_mib);
        assert!(grown_mib < 160, "100 tokens took {grown_mib} MiB");
    }
}

#[tokio::test]
async fn cached_permissions_follow_changes_to_policies_and_groups() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    root.post("sys/auth/userpass", json!({"type": "userpass"}))
        .await
        .expect(204);
    root.post("auth/userpass/users/user-1", json!({"password": "p"}))
        .await
        .expect(204);
    let login = root
        .post("auth/userpass/login/user-1", json!({"password": "p"}))
        .await
        .expect(200)
        .json();
    let user = root.with(login["auth"]["client_token"].as_str().expect("a token"));
    let group = json!({"member_entity_ids": [login["auth"]["entity_id"]], "policies": ["team"], "metadata": {"app": "a"}});
    root.post("identity/group/name/team", group).await.expect(200);
    let policy = |capability: &str| {
        format!(
            r#"path "secret/data/{{{{identity.groups.names.team.metadata.app}}}}" {{ capabilities = ["{capability}"] }}"#
        )
    };
    for name in ["a", "b"] {
        root.put(name, json!({"key": "value"})).await;
    }
    let statuses = async || {
        [
            user.get("secret/data/a").await.status,
            user.get("secret/data/b").await.status,
        ]
    };
    let change_group = async |change| {
        let response = root.post("identity/group/name/team", change).await;
        assert!(response.status < 300, "{}", response.text());
    };

    assert_eq!(statuses().await, [403, 403]);
    root.write_policy("team", &policy("read")).await;
    assert_eq!(statuses().await, [200, 403]);
    change_group(json!({"metadata": {"app": "b"}})).await;
    assert_eq!(statuses().await, [403, 200]);
    root.write_policy("team", &policy("list")).await;
    assert_eq!(statuses().await, [403, 403]);
    root.write_policy("team", &policy("read")).await;
    assert_eq!(statuses().await, [403, 200]);
    change_group(json!({"member_entity_ids": []})).await;
    assert_eq!(statuses().await, [403, 403]);
}

#[tokio::test]
async fn a_namespace_has_an_id_record_by_which_its_tokens_are_found() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    wait_for_newest_version(&cluster).await;
    let root = Vault::root(&cluster);
    // The second one is created after the node has searched all namespaces for the last time.
    for name in ["first", "second"] {
        let created = root
            .post(&format!("sys/namespaces/{name}"), json!({}))
            .await
            .expect(200)
            .json();
        let record = format!("namespace id {}", created["data"]["id"].as_str().expect("an ID"));
        let token = root
            .post(
                &format!("{name}/auth/token/create"),
                json!({"policies": ["default"]}),
            )
            .await;
        let token = token.expect(200).json()["auth"]["client_token"].clone();
        root.post("auth/token/lookup", json!({"token": token}))
            .await
            .expect(200);
        root.delete(&format!("sys/namespaces/{name}")).await.expect(200);
        let entries = audit_entries(&cluster).await;
        let about_record = entries.iter().filter(|entry| entry.to_string().contains(&record));
        let actions: Vec<_> = about_record.map(|entry| entry["action"].as_str()).collect();
        assert_eq!(actions, [Some("put"), Some("delete")]);
    }
}

#[tokio::test]
async fn concurrent_mount_creations_take_few_proposals_each() {
    const MOUNTS: u32 = 24;
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    let create = async |number: u32| {
        root.post(&format!("sys/mounts/kv-{number}"), json!({"type": "kv"}))
            .await
            .expect(204);
    };
    let before = metric(&cluster, 0, "conclave_proposals_total").await;
    join_all((0..MOUNTS).map(create)).await;
    let proposals = metric(&cluster, 0, "conclave_proposals_total").await - before;
    // A request that had to wait is authorized again, which can cost a second proposal.
    let mounts = f64::from(MOUNTS);
    assert!(
        (mounts..3.0 * mounts).contains(&proposals),
        "{proposals} proposals"
    );
}
