//! An operator's pause, and clusters that have nothing to pause.

use super::{assert_paused, pause_cause, wait_for_metric};
use crate::fixture::Fixture;
use conclave_client::{ClientError, external_effects::PauseCause};
use conclave_testkit::{TIMEOUT, TestCluster, eventually, requests::audit, vault::Vault};
use serde_json::json;

#[tokio::test]
async fn a_pause_needs_operate_is_audited_and_applies_to_every_node() {
    let Some(fixture) = Fixture::with_nodes(2).await else {
        return;
    };
    let cluster = &fixture.cluster;
    let stranger = cluster.client_as(Some(&cluster.identity("uri:stranger")));
    assert!(matches!(
        stranger.pause_external_effects().await,
        Err(ClientError::Denied(_))
    ));
    let user = fixture.issue("reader").await;

    cluster
        .client_of(1)
        .pause_external_effects()
        .await
        .expect("it pauses");
    assert_paused(&fixture, PauseCause::Operator).await;
    assert!(matches!(
        stranger.resume_external_effects().await,
        Err(ClientError::Denied(_))
    ));
    fixture.root.at(1).get("database/creds/reader").await.expect(424);
    assert_eq!(fixture.users().await, [user.username]);

    cluster
        .client_of(0)
        .resume_external_effects()
        .await
        .expect("it resumes");
    assert_eq!(pause_cause(cluster, 1).await, None);
    fixture.root.at(1).get("database/creds/reader").await.expect(200);
    let entries = audit(cluster).await;
    for description in ["external-effects pause", "external-effects resume"] {
        let attempts = entries
            .iter()
            .filter(|entry| format!("{entry:?}").contains(description));
        let outcomes: Vec<&str> = attempts.map(|entry| entry.outcome.as_str()).collect();
        assert_eq!(outcomes, ["denied", "done"], "{description}");
    }
}

#[tokio::test]
async fn status_and_doctor_name_a_failing_rotation() {
    let Some(mut fixture) = Fixture::start().await else {
        return;
    };
    let doctor =
        |fixture: &Fixture| String::from_utf8(fixture.cluster.run(&["doctor"]).stdout).expect("UTF-8");
    fixture.postgres.create_user("app", "first-password").await;
    let static_role = json!({"db_name": "pg", "username": "app", "rotation_period": 600});
    fixture.write("database/static-roles/app", static_role).await;
    assert!(doctor(&fixture).contains("no clean-up or rotation is overdue"));
    fixture.postgres.run("DROP OWNED BY app; DROP ROLE app").await;
    fixture.cluster.advance_clock_s(600).await;
    let name = "static-roles/app in database/";
    eventually("the scheduled rotation fails", TIMEOUT, async || {
        let output = fixture.cluster.succeed(&["status"]);
        output.contains(name).then_some(()).ok_or(output)
    })
    .await;
    assert!(doctor(&fixture).contains(name));
}

#[tokio::test]
async fn a_cluster_without_such_mounts_reports_nothing() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    cluster.succeed(&["external-effects", "pause"]);
    for command in ["status", "doctor"] {
        let output = String::from_utf8(cluster.run(&[command]).stdout).expect("UTF-8");
        assert!(!output.is_empty() && !output.contains("effects"), "{output}");
    }
    wait_for_metric(&cluster, 0.0).await;
    Vault::root(&cluster)
        .post("sys/mounts/database", json!({"type": "database"}))
        .await
        .expect(204);
    wait_for_metric(&cluster, 1.0).await;
}

/// Writing this configuration connects to nothing.
#[tokio::test]
async fn a_new_kubernetes_mount_refuses_link_local_addresses_but_not_loopback() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    root.post("sys/auth/kubernetes", json!({"type": "kubernetes"}))
        .await
        .expect(204);
    for (host, status) in [("169.254.0.1", 400), ("127.0.0.1", 204), ("[fe80::1]", 400)] {
        let config = json!({"kubernetes_host": host, "disable_local_ca_jwt": true});
        root.post("auth/kubernetes/config", config).await.expect(status);
    }
}
