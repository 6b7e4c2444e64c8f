//! What callers without `audit` see of history.

use super::{as_administrator, history, names, native, page_and_rows, parse_page, read_policy, start, write};
use conclave_proto::history::HistoryPage;
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually,
    setec::{Setec, send},
    vault::Vault,
};
use futures::{StreamExt, stream};
use serde_json::{Value, json};

async fn page_for(cluster: &TestCluster, token: &Vault, query: Value) -> HistoryPage {
    let request = native(&Setec::new(cluster, None), "history/list", &query);
    parse_page(send(request.bearer_auth(token.token())).await)
}

async fn add_hidden_events(root: &Vault, count: usize) {
    let add = |number: usize| async move {
        write(root, "identity/entity", json!({"name": format!("e{number}")})).await;
    };
    stream::iter(0..count).for_each_concurrent(8, add).await;
}

#[tokio::test]
async fn without_audit_a_caller_sees_what_they_may_read_and_no_other_author() {
    let builder = TestCluster::builder()
        .nodes(1)
        .grant("uri:auditor", &["audit"], &[]);
    let cluster = builder
        .grant("uri:app", &["info", "put"], &["app/*"])
        .start()
        .await;
    let root = Vault::root(&cluster);
    let rules = [
        "sys/policies/acl/web",
        "secret/metadata/app/*",
        "auth/approle/role/ci",
    ]
    .map(read_policy);
    root.write_policy("reader", &rules.concat()).await;
    write(&root, "sys/auth/approle", json!({"type": "approle"})).await;
    write(&root, "sys/namespaces/team", json!({})).await;
    for path in [
        "sys/policies/acl/web",
        "sys/policies/acl/hidden",
        "team/sys/policies/acl/web",
    ] {
        write(&root, path, json!({"policy": read_policy("a")})).await;
    }
    for role in ["ci", "hidden"] {
        write(&root, &format!("auth/approle/role/{role}"), json!({})).await;
    }
    for name in ["app/a", "hidden"] {
        root.put(name, json!({"a": 1})).await;
    }
    let (app, anonymous) = (Setec::principal(&cluster, "uri:app"), Setec::new(&cluster, None));
    app.put("app/own", b"a").await;
    let list = |client: &Setec, query: Value| native(client, "history/list", &query);

    let page = parse_page(send(list(&app, json!({}))).await);
    assert!(page.is_restricted);
    assert_eq!(names(&page), ["app/a", "app/own"]);
    let authors = page
        .changes
        .iter()
        .map(|change| Some(change.author.as_ref()?.principal.as_str()));
    assert_eq!(Vec::from_iter(authors), [Some("uri:app"), None]);

    let (reader, _) = root.create_token(json!({"policies": ["reader"]})).await;
    let list_as_reader =
        async |query| parse_page(send(list(&anonymous, query).bearer_auth(reader.token())).await);
    let page = list_as_reader(json!({})).await;
    assert_eq!(names(&page), ["web", "ci", "app/a", "app/own"]);
    assert!(page.is_restricted && page.changes.iter().all(|change| change.author.is_none()));
    let hidden = history(&cluster, json!({"secrets": {"name": "hidden"}})).await;
    for query in [
        json!({"change": hidden.changes[0].id}),
        json!({"configuration": {"name": "hidden"}}),
    ] {
        assert!(list_as_reader(query).await.changes.is_empty());
    }
    root.write_policy("reader", &rules[0]).await;
    assert_eq!(names(&list_as_reader(json!({})).await), ["web"]);

    // Two tokens with the same display name are different callers.
    root.write_policy(
        "writer",
        r#"path "sys/policies/acl/web" { capabilities = ["update"] }"#,
    )
    .await;
    let (writer, _) = root.create_token(json!({"policies": ["writer"]})).await;
    writer.write_policy("web", &read_policy("b")).await;
    let page = list_as_reader(json!({})).await;
    assert!(
        page.changes.len() == 2 && page.changes[0].author.is_none(),
        "{page:?}"
    );

    let auditor = Setec::principal(&cluster, "uri:auditor");
    let page = parse_page(send(list(&auditor, json!({}))).await);
    assert!(!page.is_restricted && page.changes.iter().all(|change| change.author.is_some()));
    assert_eq!(names(&page), names(&history(&cluster, json!({})).await));

    let stranger = Setec::principal(&cluster, "uri:stranger");
    send(list(&stranger, json!({}))).await.expect(403);
    send(native(&auditor, "history/retention", &json!({"keep_days": 1})))
        .await
        .expect(403);
}

/// After the first stretch, hidden events are skipped by their outlines.
#[tokio::test]
async fn visible_events_and_hidden_parents_are_found_behind_many_hidden_events() {
    let (cluster, root) = start().await;
    let rules = ["sys/policies/acl/reader", "identity/group/name/child"].map(read_policy);
    root.write_policy("reader", &rules.concat()).await;
    let child = write(&root, "identity/group", json!({"name": "child"})).await;
    let parent = json!({"name": "parent", "member_group_ids": [child["id"]]});
    let parent = write(&root, "identity/group", parent).await;
    write(
        &root,
        "identity/group/name/parent",
        json!({"member_group_ids": []}),
    )
    .await;
    let (reader, _) = root.create_token(json!({"policies": ["reader"]})).await;
    add_hidden_events(&root, 150).await;

    let page = page_for(&cluster, &reader, json!({})).await;
    assert_eq!(names(&page), ["reader", "child"]);
    assert!(page.has_hidden_events && page.next.is_none());
    let child_id = child["id"].as_str().expect("an ID");
    assert_eq!(json!(page.hidden_parents[child_id]), json!([parent["id"]]));
}

/// Rule 22. The hidden policy `kv` has more bytes of history than a request examines, so examining it would end the page.
#[tokio::test]
async fn the_end_of_a_page_does_not_confirm_a_hidden_object_with_the_queried_name() {
    let (cluster, root) = start().await;
    for mount in ["kv", "other"] {
        write(&root, &format!("sys/mounts/{mount}"), json!({"type": "kv"})).await;
    }
    let rules = ["kv/*", "other/*"].map(read_policy);
    root.write_policy("reader", &rules.concat()).await;
    let (reader, _) = root.create_token(json!({"policies": ["reader"]})).await;
    let comment = "x".repeat(400_000);
    for number in 0..24 {
        let policy = format!("# {comment}\n{}", read_policy(&number.to_string()));
        root.write_policy("kv", &policy).await;
    }
    // Every query scans the latest 384 records before it uses the index.
    add_hidden_events(&root, 400).await;

    let by_name = |name: &str| json!({"configuration": {"name": name}});
    let by_path = |name: &str| json!({"configuration": {"namespace": "", "kind": "mount", "name": name}});
    eventually("the index is built", TIMEOUT, async || {
        match page_for(&cluster, &reader, by_name("other")).await.next {
            None => Ok(()),
            Some(next) => Err(format!("a scan ended at {next}")),
        }
    })
    .await;
    let page = parse_page(as_administrator(&cluster, "history/list", by_path("kv")).await);
    assert!(page.next.is_some(), "the policy's history must not fit a page");
    for query in [by_name("kv"), by_path("kv"), by_path("other")] {
        let page = page_for(&cluster, &reader, query.clone()).await;
        assert!(
            page.changes.is_empty() && !page.has_hidden_events,
            "{query}: {page:?}"
        );
        assert_eq!(page.next, None, "{query}");
    }
}

mod slow {
    use super::*;

    /// The index cannot skip hidden secrets in a mount that the caller uses.
    #[tokio::test]
    async fn a_first_page_with_a_change_does_not_read_all_hidden_events() {
        let (cluster, root) = start().await;
        root.write_policy("reader", &read_policy("secret/metadata/app/*"))
            .await;
        let (reader, _) = root.create_token(json!({"policies": ["reader"]})).await;
        root.put("app/old", json!({"a": 1})).await;
        let root = &root;
        let add = |number: usize| async move {
            root.put(&format!("hidden/{}", number % 1_000), json!({"a": number}))
                .await;
        };
        stream::iter(0..8_000).for_each_concurrent(8, add).await;
        root.put("app/new", json!({"a": 1})).await;

        let client = Setec::new(&cluster, None);
        let list = |query: Value| native(&client, "history/list", &query).bearer_auth(reader.token());
        let (full_page, full_rows) = page_and_rows(&cluster, list(json!({"limit": 50}))).await;
        assert_eq!(names(&full_page), ["app/old", "app/new"]);
        let (first_page, rows) = page_and_rows(&cluster, list(json!({}))).await;
        assert!(rows < 0.75 * full_rows, "{rows} of {full_rows} rows");
        assert_eq!(names(&first_page), ["app/new"]);
        let second_page = page_for(&cluster, &reader, json!({"after": first_page.next})).await;
        assert_eq!(names(&second_page), ["app/old"]);
    }
}
