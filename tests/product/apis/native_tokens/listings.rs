//! Listings show a token the names that Vault's LIST shows it, and `run` and `export` name what they leave out.

use super::{Bearer, one_node};
use conclave_testkit::{TestCluster, vault::Vault};
use serde_json::{Value, json};

/// The secrets of [`cluster_with_secrets`] below `web/`. `web/OLD` is soft-deleted.
const WEB: [&str; 4] = ["web/ADMIN", "web/KEY", "web/OLD", "web/db/PASSWORD"];
const OLD_IS_LEFT_OUT: &str = r#"left out "web/OLD": it has no readable active version"#;

/// A policy, and what its token gets below `web/`.
struct Shape {
    policy: &'static str,
    listed: &'static [&'static str],
    variables: &'static [&'static str],
    warnings: &'static [&'static str],
}

const SHAPES: [Shape; 5] = [
    // Everything in the mount.
    Shape {
        policy: r#"path "secret/*" { capabilities = ["read", "list"] }"#,
        listed: &WEB,
        variables: &["ADMIN", "DB_PASSWORD", "KEY"],
        warnings: &[OLD_IS_LEFT_OUT],
    },
    // Values and names of one directory, without metadata.
    Shape {
        policy: r#"path "secret/data/web/*" { capabilities = ["read"] }
                   path "secret/metadata/web/*" { capabilities = ["list"] }"#,
        listed: &WEB,
        variables: &["ADMIN", "DB_PASSWORD", "KEY"],
        warnings: &[OLD_IS_LEFT_OUT],
    },
    // All names, and some values.
    Shape {
        policy: r#"path "secret/metadata/*" { capabilities = ["list"] }
                   path "secret/data/web/*" { capabilities = ["read"] }
                   path "secret/data/web/ADMIN" { capabilities = ["deny"] }"#,
        listed: &WEB,
        variables: &["DB_PASSWORD", "KEY"],
        warnings: &[r#"left out "web/ADMIN": you may not read it"#, OLD_IS_LEFT_OUT],
    },
    // One directory on every route, without a subdirectory.
    Shape {
        policy: r#"path "secret/+/web/*" { capabilities = ["read", "list"] }
                   path "secret/+/web/db/*" { capabilities = ["deny"] }"#,
        listed: &["web/ADMIN", "web/KEY", "web/OLD"],
        variables: &["ADMIN", "KEY"],
        warnings: &[
            OLD_IS_LEFT_OUT,
            r#"left out "web/db/": you may not list this directory"#,
        ],
    },
    // Only values.
    Shape {
        policy: r#"path "secret/data/web/*" { capabilities = ["read"] }"#,
        listed: &[],
        variables: &[],
        warnings: &[r#"left out "web/": you may not list this directory"#],
    },
];

async fn cluster_with_secrets(names: &[&str]) -> TestCluster {
    let cluster = one_node().await;
    for name in names {
        cluster.client().put(name, b"x").await.expect("a put");
    }
    cluster
}

/// The exit code, standard output and standard error of a command with the token.
fn conclave(cluster: &TestCluster, bearer: &Bearer, arguments: &[&str]) -> (i32, String, String) {
    let mut command = cluster.command();
    command
        .env("CONCLAVE_TOKEN", bearer.vault.token())
        .args(arguments);
    let output = command.output().expect("it runs");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let code = output.status.code().expect("an exit code");
    (code, text(&output.stdout), text(&output.stderr))
}

fn names(secrets: &Value) -> Vec<&str> {
    let secrets = secrets.as_array().expect("a list").iter();
    secrets
        .map(|secret| secret["name"].as_str().expect("a name"))
        .collect()
}

#[tokio::test]
async fn a_prefix_exits_with_3_if_it_is_not_listable_and_with_4_if_it_is_not_readable() {
    let cluster = cluster_with_secrets(&["web/KEY", "batch/KEY"]).await;
    let policy = r#"path "secret/metadata/web/*" { capabilities = ["list"] }"#;
    let bearer = Bearer::with_policy(&cluster, "names", policy).await;
    for (prefix, expected_code, reason) in [
        ("batch/", 3, "no secrets that you can see under secret/batch/"),
        ("web/", 4, "you may not read it"),
    ] {
        let (code, _, errors) = conclave(&cluster, &bearer, &["run", "--prefix", prefix, "--", "true"]);
        assert!(
            code == expected_code && errors.contains(reason),
            "{code}: {errors}"
        );
    }
}

#[tokio::test]
async fn common_policies_work_with_list_run_and_export() {
    let cluster = cluster_with_secrets(&WEB).await;
    Vault::root(&cluster)
        .delete("secret/data/web/OLD")
        .await
        .expect(204);
    for shape in SHAPES {
        let (policy, bearer) = (
            shape.policy,
            Bearer::with_policy(&cluster, "shape", shape.policy).await,
        );
        for arguments in [&["list", "--json"][..], &["list", "--json", "web/"]] {
            let (_, listed, errors) = conclave(&cluster, &bearer, arguments);
            let listed: Value = serde_json::from_str(&listed).expect(&errors);
            assert_eq!(names(&listed), shape.listed, "{policy}");
        }
        for arguments in [
            &["run", "--prefix", "web/", "--", "env"][..],
            &["export", "--prefix", "web/", "--format", "docker"],
        ] {
            let (code, output, errors) = conclave(&cluster, &bearer, arguments);
            let expected_code = if shape.variables.is_empty() { 3 } else { 0 };
            assert_eq!(code, expected_code, "{policy}: {errors}");
            let mut variables = vec!["ADMIN", "DB_PASSWORD", "KEY", "OLD"];
            variables.retain(|name| output.lines().any(|line| line == format!("{name}=x")));
            assert_eq!(variables, shape.variables, "{policy}");
            assert_eq!(
                errors.matches("left out").count(),
                shape.warnings.len(),
                "{errors}"
            );
            for warning in shape.warnings {
                assert!(errors.contains(warning), "{policy}: {errors}");
            }
        }
    }
}

#[tokio::test]
async fn a_name_is_shown_without_the_metadata_that_the_token_may_not_read() {
    let cluster = cluster_with_secrets(&["web/KEY"]).await;
    let root = Bearer::new(&cluster, Vault::root(&cluster).token());
    let edit = json!({"secret": "web/KEY", "edit": {"description": "private", "tags": ["private"]}});
    root.call("store/metadata", &edit).await.expect(200);
    let bearer = Bearer::with_policy(&cluster, "web", SHAPES[1].policy).await;

    let page = bearer
        .call("store/directory", &json!({"directory": "web/"}))
        .await;
    let expected = json!([{
        "name": "web/KEY", "is_metadata_hidden": true, "active": null, "latest": null, "created_ms": 0,
        "description": "", "tags": [], "is_protected": false,
    }]);
    assert_eq!(page.expect(200).json()["secrets"], expected);
    let page = bearer.call("store/list", &json!({})).await;
    let expected = json!([{"name": "web/KEY", "is_metadata_hidden": true, "active": null, "versions": []}]);
    assert_eq!(page.expect(200).json()["secrets"], expected);
    let search = bearer.call("store/search", &json!({"query": "key"})).await;
    let first = &search.expect(200).json()["matches"][0];
    assert_eq!(
        json!([first["name"], first["active"], first["is_metadata_hidden"]]),
        json!(["web/KEY", null, true])
    );
    let (_, table, _) = conclave(&cluster, &bearer, &["list"]);
    assert!(
        table.split_whitespace().skip(3).eq(["web/KEY", "?", "?"]),
        "{table}"
    );
}

#[tokio::test]
async fn a_search_matches_only_the_metadata_that_the_token_may_read() {
    let cluster = cluster_with_secrets(&["hr/a", "hr/b/p-x/g-x", "web/db"]).await;
    let policy = r#"path "secret/metadata/*" { capabilities = ["list"] }
                    path "secret/metadata/web/*" { capabilities = ["read", "list"] }"#;
    let bearer = Bearer::with_policy(&cluster, "web", policy).await;
    let search = async |query: &str| {
        let request = json!({"query": query, "limit": 1});
        bearer.call("store/search", &request).await.expect(200).json()
    };
    let root = Bearer::new(&cluster, Vault::root(&cluster).token());
    let describe = async |name: &str| {
        let edit = json!({"tags": ["pg", "pci"], "description": "The ledger of orders"});
        let request = json!({"secret": name, "edit": edit});
        root.call("store/metadata", &request).await.expect(200);
    };

    // Hidden metadata adds no match, changes no order and displaces no scattered match.
    let before = [search("pg").await, search("ledger").await, search("hr pg").await];
    assert_eq!(names(&before[0]["matches"]), ["hr/b/p-x/g-x"]);
    describe("hr/a").await;
    describe("hr/b/p-x/g-x").await;
    let after = [search("pg").await, search("ledger").await, search("hr pg").await];
    assert_eq!(after, before);

    describe("web/db").await;
    let response = search("web PG ledger").await;
    let expected = json!({"has_more": false, "matches": [{
        "namespace": "", "mount": "secret/", "name": "web/db", "path": "secret/web/db", "active": 1,
        "ranges": [[7, 10]], "matched_tags": ["pg"], "matched_description": "The ledger of orders",
    }]});
    assert_eq!(response, expected);
}

#[tokio::test]
async fn a_denied_directory_hides_its_subdirectories() {
    let cluster = cluster_with_secrets(&["top/a", "top/hr/b", "top/hr/layoffs/c", "top/hr/open/d"]).await;
    let policy = r#"path "secret/metadata/*" { capabilities = ["read", "list"] }
                    path "secret/metadata/top/hr/" { capabilities = ["deny"] }"#;
    let bearer = Bearer::with_policy(&cluster, "staff", policy).await;
    let call = async |route: &str, request: Value| bearer.call(route, &request).await.expect(200).json();

    let top = call("store/directory", json!({"directory": "top/"})).await;
    assert_eq!(top["directories"], json!(["top/hr/"]));
    let denied = call("store/directory", json!({"directory": "top/hr/"})).await;
    let expected = json!({"directories": [], "secrets": [], "next": null, "is_list_denied": true});
    assert_eq!(denied, expected);
    let all = call("store/list", json!({})).await;
    assert_eq!(names(&all["secrets"]), ["top/a"]);
    assert_eq!(all["denied_directories"], json!(["top/hr/"]));
    assert_eq!(
        names(&call("store/search", json!({})).await["matches"]),
        ["top/a"]
    );
    assert_eq!(bearer.client.list().await.expect("a listing").len(), 1);

    // No filter or cursor confirms a guess of a hidden name.
    for request in [
        json!({"contains": "layoffs"}),
        json!({"after": "top/hr/k"}),
        json!({"prefix": "top/hr/lay"}),
    ] {
        let page = call("store/list", request).await;
        assert_eq!(
            json!([page["secrets"], page["denied_directories"]]),
            json!([[], null])
        );
    }

    // As in Vault, a subdirectory is open to a caller who knows its name, or whose policy names it.
    let known = call("store/list", json!({"prefix": "top/hr/layoffs/"})).await;
    assert_eq!(names(&known["secrets"]), ["top/hr/layoffs/c"]);
    let open = r#"path "secret/metadata/top/hr/open/*" { capabilities = ["list"] }"#;
    Vault::root(&cluster)
        .write_policy("staff", &format!("{policy}\n{open}"))
        .await;
    let all = call("store/list", json!({})).await;
    assert_eq!(names(&all["secrets"]), ["top/a", "top/hr/open/d"]);
}

#[tokio::test]
async fn pages_have_each_secret_and_denied_directory_once() {
    let cluster = cluster_with_secrets(&["a", "b/1", "b/2", "c/1", "d", "e/1", "f/1", "g/1", "h"]).await;
    let policy = r#"path "secret/metadata/" { capabilities = ["list"] }"#;
    let bearer = Bearer::with_policy(&cluster, "top", policy).await;
    for limit in 1..=4 {
        let (mut entries, mut after) = (Vec::new(), json!(""));
        while !after.is_null() {
            let page = bearer
                .call("store/list", &json!({"limit": limit, "after": after}))
                .await;
            let page = page.expect(200).json();
            let directories = page["denied_directories"].as_array().into_iter().flatten();
            let mut keys = names(&page["secrets"]);
            keys.extend(directories.filter_map(Value::as_str));
            keys.sort_unstable();
            assert!(keys.len() <= limit, "{page}");
            entries.extend(keys.into_iter().map(str::to_owned));
            after = page["next"].clone();
        }
        assert_eq!(entries, ["a", "b/", "c/", "d", "e/", "f/", "g/", "h"], "{limit}");
    }
}

#[tokio::test]
async fn omissions_are_found_in_other_mounts_and_namespaces() {
    let cluster = one_node().await;
    let root = Vault::root(&cluster);
    root.post("sys/namespaces/team", json!({})).await.expect(200);
    root.post("team/sys/mounts/old", json!({"type": "kv"}))
        .await
        .expect(204);
    for name in ["KEY", "ADMIN"] {
        let path = format!("team/old/web/{name}");
        root.post(&path, json!({"value": "x"})).await.expect(204);
    }
    let policy = r#"path "team/old/web/*" { capabilities = ["read", "list"] }
                    path "team/old/web/ADMIN" { capabilities = ["deny"] }"#;
    let bearer = Bearer::with_policy(&cluster, "web", policy).await;
    let location = ["--namespace", "team", "--mount", "old"];
    let (_, listed, _) = conclave(&cluster, &bearer, &[&["list"][..], &location].concat());
    assert!(
        listed.contains("web/ADMIN") && listed.contains("web/KEY"),
        "{listed}"
    );
    let export = [&["export", "--prefix", "web/"][..], &location].concat();
    let (code, output, errors) = conclave(&cluster, &bearer, &export);
    assert!(code == 0 && output.starts_with("KEY="), "{errors}");
    assert!(errors.contains(r#""web/ADMIN": you may not read it"#), "{errors}");
}
