//! How long history lasts, and the gaps that it names.

use super::{as_administrator, history, names, read_policy, start};
use crate::services::audit_search::gaps::{back_up, restore};
use conclave_proto::history::HistoryPage;
use serde_json::json;

const DAY_S: u32 = 24 * 60 * 60;

fn causes(page: &HistoryPage) -> Vec<&str> {
    page.gaps.iter().map(|gap| gap.cause.as_str()).collect()
}

#[tokio::test]
async fn history_survives_key_rotations_a_restart_and_a_restore() {
    let (mut cluster, root) = start().await;
    root.put("db", json!({"a": 1})).await;
    root.write_policy("web", &read_policy("a")).await;
    let original = history(&cluster, json!({})).await;
    assert_eq!(causes(&original), [""; 0]);

    cluster.succeed(&["seal", "rotate"]);
    cluster.succeed(&["seal", "rotate", "--after-leak"]);
    cluster.kill(0).await;
    cluster.restart(0).await;
    assert_eq!(json!(history(&cluster, json!({})).await), json!(original));

    root.write_policy("web", &read_policy("b")).await;
    let event = original.changes[0].events[0]
        .configuration
        .as_ref()
        .expect("a policy");
    for (query, expected) in [
        (
            json!({"configuration": {"object": event.object}}),
            &["web", "web"][..],
        ),
        (json!({"change": original.changes[1].id}), &["db"]),
        (json!({"secrets": {"name": "db"}}), &["db"]),
    ] {
        assert_eq!(
            names(&history(&cluster, query.clone()).await),
            expected,
            "{query}"
        );
    }

    let (saved, backup) = (history(&cluster, json!({})).await, back_up(&cluster));
    root.put("lost", json!({"a": 1})).await;
    restore(&mut cluster, &backup).await;
    let restored = history(&cluster, json!({})).await;
    assert_eq!(json!(restored.changes), json!(saved.changes));
    assert_eq!(causes(&restored), ["restore"]);
}

#[tokio::test]
async fn old_history_is_dropped_and_named_as_a_gap() {
    let (mut cluster, root) = start().await;
    let retention = as_administrator(&cluster, "history/retention", json!({})).await;
    assert_eq!(retention.expect(200).json()["keep_days"], 400);
    for body in [json!({"keep_days": 0}), json!({"limit_bytes": 0})] {
        as_administrator(&cluster, "history/retention", body)
            .await
            .expect(400);
    }
    as_administrator(&cluster, "history/retention", json!({"keep_days": 1}))
        .await
        .expect(200);
    root.put("old", json!({"a": 1})).await;
    root.write_policy("old", &read_policy("a")).await;
    let old_ms = history(&cluster, json!({})).await.changes[0].time_ms;

    cluster.advance_clock_s(DAY_S + 60).await;
    root.put("new", json!({"a": 1})).await;
    let page = history(&cluster, json!({})).await;
    assert_eq!(names(&page), ["new"]);
    assert!(
        page.gaps
            .iter()
            .any(|gap| gap.cause == "age" && gap.until_ms >= old_ms),
        "{page:?}"
    );
    let recent = history(&cluster, json!({"since_ms": page.changes[0].time_ms})).await;
    assert_eq!(causes(&recent), [""; 0]);
}

#[tokio::test]
async fn full_history_drops_its_oldest_changes_and_blocks_nothing() {
    let (cluster, root) = start().await;
    as_administrator(&cluster, "history/retention", json!({"limit_bytes": 1 << 20}))
        .await
        .expect(200);
    root.put("db", json!({"a": 1})).await;
    let comment = format!("# {}\n", "a".repeat(30_000));
    for number in 0..50 {
        root.write_policy(&format!("p{number}"), &(read_policy("a") + &comment))
            .await;
    }
    root.delete("sys/policies/acl/p0").await.expect(204);
    let page = history(&cluster, json!({})).await;
    let names = names(&page);
    // Secrets have their own space.
    assert_eq!((names[0], names[names.len() - 1]), ("db", "p0"));
    assert!(!names.contains(&"p1") && names.contains(&"p49"), "{names:?}");
    assert_eq!(causes(&page), ["size"]);
}
