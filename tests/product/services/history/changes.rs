//! How requests form changes, conditional writes, paging and filters.

use super::{
    as_administrator, configuration_events, events, history, names, native, parse_page, read_policy, start,
    write,
};
use conclave_proto::history::{CHANGE_HEADER, IF_STATE_HEADER};
use conclave_testkit::{
    setec::{Setec, send},
    vault::Vault,
};
use reqwest::RequestBuilder;
use serde_json::json;

fn put(vault: &Vault, name: &str) -> RequestBuilder {
    let request = vault.request("POST", &format!("secret/data/{name}"));
    request.body(json!({"data": {"a": 1}}).to_string())
}

fn write_policy(vault: &Vault, name: &str, path: &str) -> RequestBuilder {
    let request = vault.request("POST", &format!("sys/policies/acl/{name}"));
    request.body(json!({"policy": read_policy(path)}).to_string())
}

#[tokio::test]
async fn a_label_joins_only_the_requests_of_one_caller() {
    let (cluster, root) = start().await;
    // The two have the same display name.
    let (own, _) = root.create_token(json!({"policies": ["root"]})).await;
    let (other, _) = root.create_token(json!({"policies": ["root"]})).await;
    let administrator = Setec::administrator(&cluster);
    for request in [
        put(&own, "a"),
        put(&other, "b"),
        write_policy(&own, "c", "a"),
        administrator
            .request("put")
            .body(json!({"Name": "d", "Value": "YQ=="}).to_string()),
        native(
            &administrator,
            "store/put",
            &json!({"secret": "e", "value": "YQ=="}),
        ),
        put(&own, "f"),
    ] {
        let response = send(request.header(CHANGE_HEADER, "key import env")).await;
        assert!(response.status < 300, "{}", response.text());
    }
    for name in ["g", "h"] {
        root.put(name, json!({"a": 1})).await;
    }
    let mut changes = history(&cluster, json!({})).await.changes;
    changes.truncate(5);
    let mut descriptions = Vec::new();
    for change in changes {
        let page = history(&cluster, json!({"change": change.id})).await;
        descriptions.push(json!([change.title, names(&page).concat()]));
    }
    let title = "import env";
    assert_eq!(
        json!(descriptions),
        json!([
            [null, "h"],
            [null, "g"],
            [title, "acf"],
            [title, "de"],
            [title, "b"]
        ])
    );

    let page = history(&cluster, json!({"secrets": {}, "events_per_change": 1})).await;
    assert_eq!(
        (page.changes[2].event_count, page.changes[2].events.len()),
        (2, 1)
    );
}

#[tokio::test]
async fn a_conditional_write_fails_after_the_object_has_changed() {
    let (cluster, root) = start().await;
    let state = async || {
        let mut events = configuration_events(&cluster, json!({"name": "web"})).await;
        events.pop().expect("an event").state
    };
    let write_if = |state: &str, path| send(write_policy(&root, "web", path).header(IF_STATE_HEADER, state));
    let assert_conflict = async |state: &str| {
        let read = async || root.get("sys/policies/acl/web").await.json()["data"].take();
        let before = read().await;
        write_if(state, "stale").await.expect(400);
        assert_eq!(read().await, before);
    };
    root.write_policy("web", &read_policy("a")).await;
    let first = state().await;
    root.write_policy("other", &read_policy("a")).await;
    write_if(&first, "b").await.expect(204);
    assert_conflict(&first).await;

    let second = state().await;
    let delete_if = |state: &str| {
        send(
            root.request("DELETE", "sys/policies/acl/web")
                .header(IF_STATE_HEADER, state),
        )
    };
    delete_if(&first).await.expect(400);
    delete_if(&second).await.expect(204);
    assert_conflict(&second).await;

    let deleted = state().await;
    write_if(&deleted, "c").await.expect(204);
    assert_conflict(&deleted).await;
    assert_conflict("malformed").await;
}

#[tokio::test]
async fn pages_have_each_event_once_and_filters_select() {
    let (cluster, root) = start().await;
    write(&root, "sys/namespaces/team", json!({})).await;
    write(&root, "team/sys/mounts/kv", json!({"type": "kv-v2"})).await;
    for name in ["app/a", "app/b", "apple", "db"] {
        root.put(name, json!({"a": 1})).await;
        root.write_policy(name, &read_policy(name)).await;
    }
    write(&root, "team/kv/data/app/c", json!({"data": {"a": 1}})).await;

    let all = history(&cluster, json!({})).await;
    assert_eq!(
        json!(events(&history(&cluster, json!({"limit": 1})).await)),
        json!(events(&all))
    );
    let first_page = parse_page(as_administrator(&cluster, "history/list", json!({"limit": 2})).await);
    assert_eq!(names(&first_page), ["db", "app/c"]);
    root.put("later", json!({"a": 1})).await;
    let rest = history(&cluster, json!({"after": first_page.next})).await;
    assert_eq!([names(&rest), names(&first_page)].concat(), names(&all));

    for (query, expected) in [
        (json!({"secrets": {"prefix": "app/"}}), &["app/a", "app/b"][..]),
        (json!({"secrets": {"name": "app"}}), &[]),
        (
            json!({"secrets": {"location": {"namespace": "team", "mount": "kv"}}}),
            &["app/c"],
        ),
        (
            json!({"configuration": {"kind": "policy", "name": "DB"}}),
            &["db"],
        ),
        (json!({"change": "0123456789abcdef"}), &[]),
    ] {
        assert_eq!(
            names(&history(&cluster, query.clone()).await),
            expected,
            "{query}"
        );
    }
    let policy = &configuration_events(&cluster, json!({"name": "apple"})).await[0];
    assert_eq!(
        names(&history(&cluster, json!({"configuration": {"object": policy.object}})).await),
        ["apple"]
    );

    let (all, time_ms) = (history(&cluster, json!({})).await, first_page.changes[1].time_ms);
    let earlier = history(&cluster, json!({"until_ms": time_ms})).await;
    let later = history(&cluster, json!({"since_ms": time_ms})).await;
    assert!(events(&earlier).iter().all(|event| event.time_ms < time_ms));
    assert!(events(&later).iter().all(|event| event.time_ms >= time_ms));
    assert_eq!([names(&earlier), names(&later)].concat(), names(&all));

    for query in [
        json!({"limit": 0}),
        json!({"limit": 1_001}),
        json!({"after": "malformed"}),
        json!({"change": "malformed"}),
        json!({"unknown": 1}),
    ] {
        assert_eq!(
            as_administrator(&cluster, "history/list", query.clone())
                .await
                .status,
            400,
            "{query}"
        );
    }
}
