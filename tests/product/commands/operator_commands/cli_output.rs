//! The CLI's output describes what actually happened.

use conclave_dev::{PortChoice, Ports};
use conclave_testkit::{TIMEOUT, TestCluster, eventually};
use std::fs;

#[tokio::test]
async fn delete_says_whether_it_deleted_anything() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    cluster.client().put("app/leaked", b"one").await.expect("a put");
    for name in ["app/laeked", "app/*"] {
        let stdout = cluster.succeed(&["delete", name, "--yes"]);
        assert!(stdout.starts_with("nothing was deleted"), "{stdout}");
    }
    assert_eq!(cluster.succeed(&["delete", "app/leaked", "--yes"]), "deleted\n");
    let stdout = cluster.succeed(&["--json", "delete", "app/leaked", "--yes"]);
    assert!(stdout.contains(r#""deleted":false"#), "{stdout}");
}

#[tokio::test]
async fn an_empty_list_mentions_the_permission() {
    let cluster = TestCluster::builder()
        .nodes(1)
        .grant("uri:app", &["get"], &["*"])
        .start()
        .await;
    cluster.client().put("app", b"one").await.expect("a put");
    let mut command = cluster.command_as(Some(&cluster.identity("uri:app")));
    let output = command.arg("list").output().expect("it runs");
    assert!(output.status.success() && output.stdout.is_empty(), "{output:?}");
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("`info`"),
        "{output:?}"
    );
}

#[tokio::test]
async fn a_value_in_the_name_is_not_sent() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    for arguments in [
        &["put", "password=hunter2"][..],
        &["create-version", "password=hunter2", "1"],
    ] {
        let output = cluster.run(arguments);
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        assert!(!String::from_utf8_lossy(&output.stderr).contains("hunter2"));
    }
    assert!(!cluster.succeed(&["audit", "list"]).contains("hunter2"));

    // A script that supplies the value can use such a name.
    let value = cluster.path().join("value");
    fs::write(&value, "one").expect("a file");
    let mut command = cluster.command();
    command
        .args(["put", "cn=app"])
        .stdin(fs::File::open(&value).expect("the file"));
    assert!(command.output().expect("it runs").status.success());
    assert_eq!(cluster.succeed(&["get", "cn=app"]), "one");
}

#[tokio::test]
async fn cluster_list_shows_the_address_in_use() {
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    cluster.stop(0).await;
    let ports = Ports::choose(PortChoice::Free, 1).expect("free ports");
    let address = |port: u16| format!("127.0.0.1:{port}");
    let (old, new) = (
        address(cluster.node(0).ports.cluster),
        address(ports.nodes()[0].cluster),
    );
    let config = fs::read_to_string(&cluster.node(0).config).expect("the configuration");
    fs::write(&cluster.node(0).config, config.replace(&old, &new)).expect("it is written");
    cluster.restart(0).await;
    let stdout = cluster.succeed(&["cluster", "list"]);
    assert!(stdout.contains(&new), "{stdout}");
}

#[tokio::test]
async fn the_state_machine_version_of_each_member_is_shown() {
    let mut cluster = TestCluster::builder().nodes(3).start().await;
    assert!(cluster.succeed(&["status"]).contains("STATE-MACHINE"));
    let leader = cluster.leader().await;
    let newest = cluster.newest_state_machine_version(leader).await;
    let down = (leader + 1) % 3;
    cluster.kill(down).await;
    let client = cluster.client_of(leader);
    let expected: Vec<_> = (0..3)
        .map(|node| (cluster.node(node).name.clone(), (node != down).then_some(newest)))
        .collect();
    eventually("the members respond", TIMEOUT, async || {
        let versions = client
            .cluster_versions()
            .await
            .map_err(|error| error.to_string())?;
        let members = versions.members.into_iter();
        let mut versions: Vec<_> = members
            .map(|member| (member.name, member.supported_rules_version))
            .collect();
        versions.sort();
        if versions == expected {
            Ok(())
        } else {
            Err(format!("{versions:?}"))
        }
    })
    .await;
}

#[tokio::test]
async fn status_shows_a_denial_as_a_denial() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let mut command = cluster.command_as(Some(&cluster.identity("cn:visitor")));
    let output = command.arg("status").output().expect("it runs");
    let table = String::from_utf8_lossy(&output.stdout);
    let row = table.lines().nth(1).expect("a row for the node");
    assert_eq!(row.split_whitespace().nth(3), Some("denied"), "{table}");
}

#[tokio::test]
async fn unreachable_nodes_share_one_plain_reason() {
    let mut cluster = TestCluster::builder().start().await;
    let addresses: Vec<String> = (0..cluster.len()).map(|node| cluster.api(node)).collect();
    let mut command = cluster.command();
    for node in 0..cluster.len() {
        cluster.kill(node).await;
    }
    let output = command
        .args(["list", "--timeout", "1"])
        .output()
        .expect("it runs");
    let message = String::from_utf8_lossy(&output.stderr);
    let expected = format!("{}: cannot connect: Connection refused", addresses.join(", "));
    assert!(message.contains(&expected), "{message}");
    assert_eq!(message.matches("connect:").count(), 1, "{message}");
}

#[tokio::test]
async fn membership_output_uses_the_terms_of_raft() {
    let cluster = TestCluster::builder().start().await;
    let members = cluster.succeed(&["cluster", "list"]);
    let headings: Vec<&str> = members.split_whitespace().take(5).collect();
    assert_eq!(headings, ["ID", "NAME", "ADDRESS", "ROLE", "LOG-INDEX"]);
    let position = (cluster.leader().await + 1) % cluster.len();
    eventually("a follower names the leader", TIMEOUT, async || {
        let output = cluster.run(&["cluster", "list", "--addresses", &cluster.api(position)]);
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        stderr
            .contains("Only the leader, node-")
            .then_some(())
            .ok_or(stderr)
    })
    .await;
    let follower = format!("node-{}", position + 1);
    let transfer = cluster.succeed(&["cluster", "transfer", &follower]);
    assert!(transfer.ends_with(" is now the leader\n"), "{transfer}");
}
