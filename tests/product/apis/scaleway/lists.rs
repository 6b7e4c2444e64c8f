//! Lists in the Scaleway API: filters, order and pagination.

use super::quickstart::assert_argument_error;
use conclave_proto::{Permission, messages::CreateScalewayKey};
use conclave_testkit::{
    TestCluster,
    scaleway::{Scaleway, id},
    setec::Setec,
};
use serde_json::{Value, json};

/// The test's secrets in creation order, with their attributes. Sorting by name ignores the folder.
const TEST_SECRETS: [(&str, &str); 5] = [
    ("/app", "db"),
    ("/web/public", "api"),
    ("/", "top"),
    ("/app", "api"),
    ("/", "zone"),
];

/// Starts a cluster with the secrets of [`TEST_SECRETS`], which it returns too, and two that setec wrote.
async fn start(nodes: usize) -> (TestCluster, Scaleway, Vec<Value>) {
    let cluster = TestCluster::builder().nodes(nodes).start().await;
    let scaleway = Scaleway::full(&cluster).await;
    let setec = Setec::administrator(&cluster);
    let secrets = create_secrets(&scaleway).await;
    // A secret created through another API, and one whose name is not a valid path.
    setec.put("legacy/key", b"old").await;
    setec.put("odd//name", b"old").await;

    (cluster, scaleway, secrets)
}

async fn create_secrets(scaleway: &Scaleway) -> Vec<Value> {
    let policy = json!({ "time_to_live": null, "expires_once_accessed": true, "action": "delete" });
    let bodies = [
        json!({ "tags": ["prod", "db"], "type": "basic_credentials" }),
        json!({ "tags": ["prod"], "ephemeral_policy": policy }),
        json!({ "tags": ["db"], "description": "what it is for" }),
        json!({ "tags": ["prod", "db", "a b"] }),
        json!({}),
    ];
    let mut secrets = Vec::new();
    for ((path, name), mut body) in TEST_SECRETS.into_iter().zip(bodies) {
        body["path"] = path.into();
        secrets.push(scaleway.create(name, body).await);
    }
    secrets
}

/// The paths in a list response, and its total count.
async fn list_paths(scaleway: &Scaleway, query: &str) -> (Vec<String>, u64) {
    let path = format!("secrets?project_id={}&{query}", scaleway.project_id);
    let response = scaleway.get(&path).await.expect(200).json();
    let secrets = response["secrets"].as_array().expect("a list").iter();
    let path_of = |secret: &Value| {
        let text = |field: &str| secret[field].as_str().expect("a text").to_owned();
        format!("{}/{}", text("path").trim_end_matches('/'), text("name"))
    };
    let total = response["total_count"].as_u64().expect("a number");
    (secrets.map(path_of).collect(), total)
}

#[tokio::test]
async fn every_node_returns_the_same_order_and_pages() {
    let (_cluster, scaleway, secrets) = &start(3).await;
    // A new version does not count as an update of the secret, but a new description does.
    scaleway.add(id(&secrets[1]), b"x").await;
    let described = json!({ "description": "changed" });
    let path = format!("secrets/{}", id(&secrets[0]));
    scaleway.patch(&path, described).await.expect(200);

    let by_name = [
        "/app/api",
        "/web/public/api",
        "/app/db",
        "/legacy/key",
        "/top",
        "/zone",
    ];
    let by_made = [
        "/app/db",
        "/web/public/api",
        "/top",
        "/app/api",
        "/zone",
        "/legacy/key",
    ];
    let by_updated = [
        "/web/public/api",
        "/top",
        "/app/api",
        "/zone",
        "/legacy/key",
        "/app/db",
    ];
    for (order, expected) in [
        ("name", by_name),
        ("created_at", by_made),
        ("updated_at", by_updated),
    ] {
        let ascending = format!("order_by={order}_asc");
        assert_eq!(list_paths(scaleway, &ascending).await.0, expected, "{order}");
        let mut reversed = expected;
        reversed.reverse();
        let descending = format!("order_by={order}_desc");
        assert_eq!(list_paths(scaleway, &descending).await.0, reversed, "{order}");
        // The pages add up to the whole list, and are the same on every node.
        let mut together = Vec::new();
        for page in 1..=4 {
            let (part, total) = list_paths(scaleway, &format!("{ascending}&page_size=2&page={page}")).await;
            assert_eq!(total, 6);
            together.extend(part);
        }
        assert_eq!(together, expected, "{order}");
    }
    // External Secrets validates a SecretStore with this request.
    assert_eq!(
        list_paths(scaleway, "page=1&page_size=0").await,
        (by_name.map(str::to_owned).into(), 6)
    );
}

#[tokio::test]
async fn secrets_are_filtered_by_name_path_tag_and_type() {
    let (_cluster, scaleway, secrets) = &start(1).await;
    for (query, expected) in [
        ("name=api", &["/app/api", "/web/public/api"][..]),
        ("name=ap", &[]),
        ("name=API", &[]),
        ("name=api&path=/app", &["/app/api"]),
        ("name=api&path=/app/", &["/app/api"]),
        ("path=/web", &[]),
        ("path=%2F", &["/top", "/zone"]),
        ("tags=prod", &["/app/api", "/web/public/api", "/app/db"]),
        ("tags=prod&tags=db", &["/app/api", "/app/db"]),
        ("tags=a+b", &["/app/api"]),
        ("tags=prod&tags=none", &[]),
        ("type=basic_credentials", &["/app/db"]),
        ("type=certificate", &[]),
        ("type=opaque&tags=db", &["/app/api", "/top"]),
        ("type=unknown_type&name=top", &["/top"]),
        ("ephemeral=true", &["/web/public/api"]),
        ("ephemeral=False&name=api", &["/app/api"]),
    ] {
        let (paths, total) = list_paths(scaleway, query).await;
        assert_eq!(paths, expected, "{query}");
        assert_eq!(total, expected.len() as u64, "{query}");
    }
    // A list item has the same fields as a read of the secret.
    let project = &scaleway.project_id;
    let secret_response = scaleway.get(&format!("secrets/{}", id(&secrets[1]))).await;
    let response = scaleway
        .get(&format!("secrets?organization_id={project}&ephemeral=true"))
        .await;
    assert_eq!(
        response.expect(200).json(),
        json!({ "secrets": [secret_response.expect(200).json()], "total_count": 1 })
    );

    // A deleted secret is in a separate list until it is restored.
    let path = format!("secrets/{}", id(&secrets[1]));
    scaleway.delete(&path).await.expect(204);
    assert_eq!(list_paths(scaleway, "name=api").await.0, ["/app/api"]);
    let (deleted, total) = list_paths(scaleway, "scheduled_for_deletion=true").await;
    assert_eq!((deleted, total), (vec!["/web/public/api".to_owned()], 1));
    scaleway
        .post(&format!("{path}/restore"), json!({}))
        .await
        .expect(200);
    assert_eq!(list_paths(scaleway, "scheduled_for_deletion=true").await.1, 0);
    assert_eq!(list_paths(scaleway, "name=api").await.1, 2);
}

#[tokio::test]
async fn folders_are_browsed() {
    let (_cluster, scaleway, _) = &start(1).await;
    let project = &scaleway.project_id;
    let browse = async |query: &str| {
        let path = format!("secrets/browse?project_id={project}&{query}");
        let level = scaleway.get(&path).await.expect(200).json();
        let items = level["items"].as_array().expect("a list").iter();
        let names = items.map(|item| {
            let name = item["name"].as_str().expect("a text");
            // An item is either a folder or a secret.
            match (item.get("folder"), item.get("secret")) {
                (Some(_), None) => format!("{name}/"),
                (None, Some(secret)) if secret["id"].is_string() => name.to_owned(),
                _ => panic!("{item}"),
            }
        });
        let names: Vec<String> = names.collect();
        let current = level["current_path"].as_str().expect("a text").to_owned();
        (current, names, level["total_count"].as_u64().expect("a number"))
    };
    let all = ["app/", "legacy/", "web/", "top", "zone"];
    assert_eq!(
        browse("").await,
        ("/".to_owned(), all.map(str::to_owned).into(), 5)
    );
    for (query, current, expected, total) in [
        ("prefix=/app/&order_by=name_desc", "/app", &["db", "api"][..], 2),
        ("prefix=/web", "/web", &["public/"], 1),
        ("prefix=/none", "/none", &[], 0),
        ("page_size=2&page=2", "/", &["web/", "top"], 5),
        ("tags=prod", "/", &["app/", "web/"], 2),
        ("type=basic_credentials", "/", &["app/"], 1),
    ] {
        let (path, names, count) = browse(query).await;
        assert_eq!((path.as_str(), count), (current, total), "{query}");
        assert_eq!(names, expected, "{query}");
    }
}

#[tokio::test]
async fn tags_and_types_are_listed() {
    let (_cluster, scaleway, _) = &start(1).await;
    let project = &scaleway.project_id;
    let get = async |path: String| scaleway.get(&path).await.expect(200).json();
    assert_eq!(
        get(format!("tags?project_id={project}")).await,
        json!({ "tags": ["a b", "db", "prod"], "total_count": 3 })
    );
    assert_eq!(
        get(format!("tags?project_id={project}&page=2&page_size=2")).await,
        json!({ "tags": ["prod"], "total_count": 3 })
    );
    let types = get(format!("secret-types?project_id={project}")).await;
    assert_eq!(
        (&types["total_count"], &types["types"][0]),
        (&json!(6), &json!("opaque"))
    );
}

#[tokio::test]
async fn a_key_for_one_folder_lists_only_that_folder() {
    let (cluster, scaleway, _) = &start(1).await;
    let request = CreateScalewayKey {
        project_id: None,
        permission: Permission::Read,
        path: Some("/app".to_owned()),
        ttl_ms: None,
    };
    let key = cluster.client().create_scaleway_key(&request).await;
    let reader = scaleway.with(&key.expect("a key").secret_key);
    let (paths, total) = list_paths(&reader, "").await;
    assert_eq!(
        (paths, total),
        (vec!["/app/api".to_owned(), "/app/db".to_owned()], 2)
    );
    assert_eq!(list_paths(&reader, "name=top").await.1, 0);
    assert_eq!(list_paths(&reader, "name=api").await.0, ["/app/api"]);
    let path = format!("secrets/browse?project_id={}", reader.project_id);
    let level = reader.get(&path).await.expect(200).json();
    assert_eq!(
        (&level["total_count"], &level["items"][0]["name"]),
        (&json!(1), &json!("app"))
    );
}

#[tokio::test]
async fn invalid_queries_are_rejected() {
    let (_cluster, scaleway, _) = &start(1).await;
    let project = &scaleway.project_id;
    for (query, argument, reason) in [
        ("page=0", "page", "constraint"),
        ("page=-1", "page", "format"),
        ("page_size=101", "page_size", "constraint"),
        ("order_by=size_asc", "order_by", "unknown"),
        ("type=password", "type", "unknown"),
        ("ephemeral=perhaps", "ephemeral", "format"),
        ("path=app", "path", "format"),
        ("path=/../app", "path", "format"),
    ] {
        let response = scaleway
            .get(&format!("secrets?project_id={project}&{query}"))
            .await;
        assert_argument_error(&response, argument, reason, "");
    }
    for path in ["secrets", "tags", "secret-types"] {
        assert_argument_error(
            &scaleway.get(path).await,
            "project_id",
            "required",
            "organization_id",
        );
        let other = format!("{path}?project_id=11111111-1111-4111-8111-111111111111");
        scaleway.get(&other).await.expect(403);
    }
    assert_argument_error(
        &scaleway.get("secrets/browse?prefix=app").await,
        "prefix",
        "format",
        "slash",
    );
    scaleway.get("secrets/browse").await.expect(200);
}

/// The metric tells operators how many secrets this API cannot address.
#[tokio::test]
async fn a_metric_counts_the_secrets_whose_names_are_not_paths() {
    let (cluster, scaleway, _) = &start(1).await;
    // A listing updates the metric.
    list_paths(scaleway, "").await;
    let mut counts = Vec::new();
    for node in 0..cluster.len() {
        let url = format!("http://127.0.0.1:{}/metrics", cluster.node(node).ports.metrics);
        let scraped = cluster.http(None).get(url).send().await.expect("scraped");
        let metrics = scraped.text().await.expect("a text");
        let lines = metrics
            .lines()
            .filter(|line| line.starts_with("conclave_secrets_without_path{"));
        counts.extend(lines.filter_map(|line| Some(line.rsplit_once(' ')?.1.to_owned())));
    }
    assert!(
        !counts.is_empty() && counts.iter().all(|count| count == "1"),
        "{counts:?}"
    );
}
