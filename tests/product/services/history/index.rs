//! The index finds the same events as a scan, without reading the unrelated ones.

use super::{as_administrator, events, native, page_and_rows, parse_page, read_policy, write};
use crate::apis::crud::caller::Crud;
use conclave_proto::history::HistoryPage;
use conclave_testkit::{
    TestCluster,
    setec::{Setec, send},
    vault::Vault,
};
use reqwest::RequestBuilder;
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

/// Each line has a caller and a query that selects no unrelated event.
const QUERIES: &str = r#"auditor {"secrets": {}}
auditor {"secrets": {"name": "app/renamed"}}
auditor {"secrets": {"location": {"mount": "kv"}, "prefix": "app/"}}
auditor {"configuration": {"kind": "role"}}
auditor {"configuration": {"name": "ADA"}}
auditor {"configuration": {"namespace": "", "mount": "auth/Moved"}}
auditor {"configuration": {"namespace": "", "mount": "secret"}}
app {}
app {"secrets": {"name": "app/renamed"}}
narrow {}
narrow {"secrets": {"location": {"mount": "kv"}}}
narrow {"configuration": {"kind": "group"}}
narrow {"configuration": {"name": "lovelace"}}
narrow {"configuration": {"namespace": "", "mount": "auth/Moved"}}
narrow {"configuration": {"namespace": "", "kind": "mount", "name": "kv"}}
team {}
wide {"configuration": {}}
wide {}"#;
/// The paths that each token may read.
const NARROW_RULES: &str = "sys/policies/acl/WEB auth/Moved/role/CI-* identity/entity/name/Lovelace \
    identity/group/name/child secret/metadata/app/* secret/config kv/metadata/+/moved kv/config \
    sys/mounts/kv/tune team/sys/policies/acl/web team/kv/metadata/*";
const TEAM_RULES: &str = "sys/policies/acl/w* kv/metadata/app";
const WIDE_RULES: &str =
    "auth/+/role/ci-a +/sys/policies/acl/web +/metadata/app/* identity/entity/id/{{identity.entity.id}}";

/// A client, and its token unless it has a certificate.
struct Caller(Setec, Option<String>);

/// What all pages of a query have.
#[derive(Default, PartialEq, Debug)]
struct Listing {
    /// Oldest first.
    events: Vec<String>,
    has_hidden_events: bool,
    hidden_parents: BTreeMap<String, BTreeSet<String>>,
}

impl Caller {
    fn request(&self, query: &Value) -> RequestBuilder {
        let request = native(&self.0, "history/list", query);
        match &self.1 {
            Some(token) => request.bearer_auth(token),
            None => request,
        }
    }

    /// Lists a query with one more field.
    async fn list(&self, query: &Value, field: &str, value: u64) -> Listing {
        let (mut query, mut listing) = (query.clone(), Listing::default());
        query[field] = value.into();
        loop {
            let page = parse_page(send(self.request(&query)).await);
            listing.events = [event_lines(&page), listing.events].concat();
            listing.has_hidden_events |= page.has_hidden_events;
            listing.hidden_parents.extend(page.hidden_parents);
            match page.next {
                Some(next) => query["after"] = next.into(),
                None => return listing,
            }
        }
    }
}

fn event_lines(page: &HistoryPage) -> Vec<String> {
    let events = events(page).into_iter();
    Vec::from_iter(events.map(|event| format!("{}: {} ({})", event.subject, event.summary, event.request_id)))
}

/// Creates a history that is short enough to be scanned, and returns its readers.
async fn create_history(cluster: &TestCluster, root: &Vault) -> BTreeMap<&'static str, Caller> {
    write(root, "sys/namespaces/team", json!({})).await;
    for path in ["sys/mounts/kv", "sys/mounts/unrelated", "team/sys/mounts/kv"] {
        write(root, path, json!({"type": "kv", "options": {"version": "2"}})).await;
    }
    for (path, rules) in [
        ("sys/policies/acl/web", "a"),
        ("sys/policies/acl/narrow", NARROW_RULES),
        ("sys/policies/acl/wide", WIDE_RULES),
        ("team/sys/policies/acl/web", TEAM_RULES),
    ] {
        let policy = String::from_iter(rules.split(' ').map(read_policy));
        write(root, path, json!({"policy": policy})).await;
    }
    for name in
        "secret/data/app/a secret/data/hidden secret/data/old kv/data/app/b team/kv/data/app".split(' ')
    {
        write(root, name, json!({"data": {"a": 1}})).await;
    }
    let ada = write(root, "identity/entity", json!({"name": "ada"})).await;
    let ada = format!("identity/entity/id/{}", ada["id"].as_str().expect("an ID"));
    let child = write(root, "identity/group", json!({"name": "child"})).await;
    let parent = json!({"name": "parent", "member_group_ids": [child["id"]]});
    let user = json!({"password": "a", "token_policies": "wide"});
    for (path, body) in [
        (ada.as_str(), json!({"name": "lovelace"})),
        ("identity/group", parent),
        ("identity/group/name/parent", json!({"member_group_ids": []})),
        // The default mount's accessor is not the name of its store.
        ("secret/config", json!({"max_versions": 5})),
        ("kv/config", json!({"max_versions": 5})),
        ("sys/auth/apps", json!({"type": "approle"})),
        ("auth/apps/role/ci-a", json!({})),
        ("auth/apps/role/hidden", json!({})),
        ("sys/remount", json!({"from": "auth/apps", "to": "auth/Moved"})),
        ("sys/auth/userpass", json!({"type": "userpass"})),
        ("auth/userpass/users/eve", user),
    ] {
        write(root, path, body).await;
    }
    let rename = json!({"secret": "old", "to": "app/renamed"});
    as_administrator(cluster, "store/move", rename).await.expect(200);
    let transfer =
        json!({"source": "openbao+kv2://secret/app/a", "destination": "openbao+kv2://kv/app/moved"});
    Crud::anonymous(cluster).post("/move", transfer).await.expect(200);

    let mut callers = BTreeMap::new();
    for name in ["auditor", "app"] {
        let client = Setec::principal(cluster, &format!("uri:{name}"));
        callers.insert(name, Caller(client, None));
    }
    for (name, path, body) in [
        ("narrow", "auth/token/create", json!({"policies": ["narrow"]})),
        ("team", "team/auth/token/create", json!({"policies": ["web"]})),
        ("wide", "auth/userpass/login/eve", json!({"password": "a"})),
    ] {
        let response = root.post(path, body).await.expect(200).json();
        let token = response["auth"]["client_token"].as_str().expect("a token");
        callers.insert(name, Caller(Setec::new(cluster, None), Some(token.to_owned())));
    }
    callers
}

/// Adds an event of a secret and one of an entity for each number. The writes are sequential, so each has its own row.
async fn add_unrelated_events(root: &Vault, numbers: Range<usize>) {
    for number in numbers.clone() {
        let path = format!("unrelated/data/{}", number % 100);
        write(root, &path, json!({"data": {"a": number}})).await;
    }
    for number in numbers {
        write(root, "identity/entity", json!({"name": format!("e{number}")})).await;
    }
}

#[tokio::test]
async fn queries_list_the_same_events_behind_many_unrelated_ones() {
    let builder = TestCluster::builder()
        .nodes(1)
        .grant("uri:auditor", &["audit"], &[]);
    let cluster = builder.grant("uri:app", &["info"], &["app/*"]).start().await;
    let root = Vault::root(&cluster);
    let callers = create_history(&cluster, &root).await;
    let mut cases = Vec::new();
    for line in QUERIES.lines() {
        let (name, query) = line.split_once(' ').expect("a caller and a query");
        let (caller, query) = (
            &callers[name],
            serde_json::from_str::<Value>(query).expect("JSON"),
        );
        let expected = caller.list(&query, "limit", 50).await;
        assert!(!expected.events.is_empty(), "{line}");
        cases.push((line, caller, query, expected));
    }
    assert!(
        cases
            .iter()
            .any(|(.., expected)| !expected.hidden_parents.is_empty())
    );

    add_unrelated_events(&root, 0..500).await;
    for (line, caller, query, expected) in &cases {
        assert_eq!(caller.list(query, "limit", 50).await, *expected, "{line}");
    }

    // The index exists now. A query of only the latest events scans them, and does not update it.
    root.write_policy("web", &read_policy("b")).await;
    let latest = parse_page(as_administrator(&cluster, "history/list", json!({"limit": 1})).await);
    write(&root, "auth/Moved/role/ci-late", json!({})).await;
    root.put("app/late", json!({"a": 1})).await;
    for (line, caller, query, expected) in &mut cases {
        let late = caller.list(query, "since_ms", latest.changes[0].time_ms).await;
        assert!(*line != "narrow {}" || late.events.len() == 3, "{late:?}");
        expected.events.extend(late.events);
    }
    add_unrelated_events(&root, 500..900).await;
    for (line, caller, query, expected) in &cases {
        for limit in [50, 1] {
            assert_eq!(
                caller.list(query, "limit", limit).await,
                *expected,
                "{line}, limit {limit}"
            );
        }
        let (page, rows) = page_and_rows(&cluster, caller.request(query)).await;
        assert_eq!(event_lines(&page), expected.events, "{line}");
        // A scan reads at least 900 rows, and a lookup follows the first 384. `+/metadata/` reaches into every mount.
        assert!(rows < 700.0 || *line == "wide {}", "{line}: {rows} rows");
    }
}
