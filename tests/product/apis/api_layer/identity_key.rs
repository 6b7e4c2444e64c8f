//! Authentication with Scaleway API keys. A key has its permissions on every node until it is deleted, and
//! its secret key is never stored or logged.

use conclave_client::ClientError;
use conclave_proto::{
    Permission,
    messages::{AuditListRequest, CreateApiKey, CreateAuthKey, CreateScalewayKey, ScalewayKey},
};
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually, requests,
    setec::{Setec, TestResponse, send},
};
use conclave_types::name::Tags;
use reqwest::{Method, RequestBuilder, header::CONTENT_TYPE};
use serde_json::{Value, json};
use std::{fs, path::Path};

/// A Scaleway client that presents an arbitrary secret key, or none. It calls the nodes round-robin.
struct KeyClient {
    http: Setec,
    presents: Option<String>,
    project_id: &'static str,
}

const DEFAULT_PROJECT: &str = "00000000-0000-4000-8000-000000000000";
const TEAM: &str = "6170692d-7363-616c-6577-61792e636f6d";

#[tokio::test]
async fn a_key_works_everywhere_until_it_is_deleted() {
    let cluster = TestCluster::builder().nodes(3).start().await;
    let key = create_key(&cluster, 0, Permission::Full, None).await;
    let holder = KeyClient::of(&cluster, &key.secret_key);
    for node in [1, 2, 0] {
        holder.at(node).list("fr-par").await.expect(200);
    }
    let upper_case = key.secret_key.to_uppercase();
    KeyClient::of(&cluster, &upper_case)
        .list("nl-ams")
        .await
        .expect(200);

    // The other keys have fewer permissions.
    let secret = holder.create("fr-par", "/a", "x").await.expect(200).json();
    let reader = create_key(&cluster, 1, Permission::Read, Some("/a")).await;
    let reader = KeyClient::of(&cluster, &reader.secret_key);
    let writer = create_key(&cluster, 1, Permission::Write, Some("/b")).await;
    let writer = KeyClient::of(&cluster, &writer.secret_key);
    let path = format!("secrets/{}", secret["id"].as_str().expect("an id"));
    reader.call(Method::GET, "fr-par", &path, None).await.expect(200);
    writer.call(Method::GET, "fr-par", &path, None).await.expect(403);
    reader.create("fr-par", "/a", "y").await.expect(403);
    writer.create("fr-par", "/a", "y").await.expect(403);
    writer.create("fr-par", "/b", "y").await.expect(200);
    for holder in [&reader, &writer] {
        holder
            .call(Method::DELETE, "fr-par", &path, None)
            .await
            .expect(403);
    }

    // This API ignores client certificates.
    let nobody = KeyClient {
        http: Setec::administrator(&cluster),
        presents: None,
        project_id: DEFAULT_PROJECT,
    };
    nobody.list("fr-par").await.expect(401);

    let listed = cluster.succeed(&["keys", "list"]);
    assert!(
        listed.contains(&key.access_key) && !listed.contains(key.secret_key.as_str()),
        "{listed}"
    );
    let deleted = cluster.succeed(&["keys", "delete", &key.access_key]);
    assert!(deleted.contains(&key.access_key), "{deleted}");
    for node in 0..cluster.len() {
        // Authentication also applies to routes that read no data, and to invalid requests.
        for path in [
            "secret-types?organization_id=00000000-0000-4000-8000-000000000000",
            "secrets/x",
            &path,
            "tags",
        ] {
            let refused = holder.at(node).call(Method::GET, "fr-par", path, None).await;
            assert_eq!(
                denial_method_and_reason(&refused.expect(401)),
                ["api_key", "not_found"]
            );
        }
    }
    let again = cluster.run(&["keys", "delete", &key.access_key]);
    assert_eq!(again.status.code(), Some(3), "{again:?}");
    reader.call(Method::GET, "fr-par", &path, None).await.expect(200);
}

#[tokio::test]
async fn an_unauthenticated_caller_gets_the_reason() {
    let mut cluster = TestCluster::builder().nodes(3).start().await;
    let request = CreateScalewayKey {
        ttl_ms: Some(1_000),
        ..key_request(Permission::Read, None)
    };
    let short = cluster
        .client()
        .create_scaleway_key(&request)
        .await
        .expect("a key");
    let short = KeyClient::of(&cluster, &short.secret_key);
    let refused = eventually("the key expires", TIMEOUT, async || {
        match short.list("fr-par").await {
            response if response.status == 401 => Ok(response),
            other => Err(format!("{other:?}")),
        }
    });
    assert_eq!(denial_method_and_reason(&refused.await), ["api_key", "expired"]);

    let http = Setec::new(&cluster, None);
    let holder = |presents: Option<&str>| KeyClient {
        http: http.clone(),
        presents: presents.map(str::to_owned),
        project_id: DEFAULT_PROJECT,
    };
    for (presents, expected) in [
        (None, ["api_key", "invalid_argument"]),
        (Some(""), ["api_key", "invalid_argument"]),
        (Some("s3cret"), ["api_key", "invalid_argument"]),
        (Some("eyJhbGciOiJub25lIn0.e30."), ["jwt", "invalid_argument"]),
        (Some(TEAM), ["api_key", "not_found"]),
    ] {
        for node in 0..cluster.len() {
            let refused = holder(presents).at(node).list("fr-par").await.expect(401);
            assert_eq!(denial_method_and_reason(&refused), expected, "{presents:?}");
        }
    }
    let known = create_key(&cluster, 0, Permission::Read, None).await;
    let known = KeyClient::of(&cluster, &known.secret_key);
    let unknown_region = known.list("us-east").await.expect(400).json();
    assert_eq!(unknown_region["details"][0]["argument_name"], "region");

    // A sealed node cannot authenticate any key, and reports that it is sealed.
    cluster.stop(2).await;
    cluster.set_environment(2, "CONCLAVE_SEAL__KEY_FILE", "/nowhere/seal.key");
    cluster.spawn(2);
    for presents in [known.presents.as_deref(), Some(TEAM), None] {
        eventually("the node is sealed", TIMEOUT, async || {
            let request = holder(presents).at(2).request(Method::GET, "fr-par", "secrets");
            let response = request.send().await.map_err(|error| error.to_string())?;
            let (status, after) = (
                response.status().as_u16(),
                response.headers().contains_key("retry-after"),
            );
            match (status, after) {
                (503, true) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await;
    }
    known.at(0).list("fr-par").await.expect(200);
}

#[tokio::test]
async fn a_project_is_a_namespace_and_a_region_is_a_mount() {
    let projects = format!(
        r#"{{ {TEAM} = "team", {} = "nowhere" }}"#,
        TEAM.replace("61", "00")
    );
    let cluster = TestCluster::builder()
        .nodes(3)
        .setting("scaleway.projects", &projects)
        .start()
        .await;
    vault(&cluster, Method::POST, "sys/namespaces/team")
        .await
        .expect(200);
    let of_team = CreateScalewayKey {
        project_id: Some(TEAM.to_owned()),
        ..key_request(Permission::Full, None)
    };
    let team = cluster
        .client()
        .create_scaleway_key(&of_team)
        .await
        .expect("a key");
    assert_eq!(team.project_id, TEAM);
    let team = KeyClient {
        project_id: TEAM,
        ..KeyClient::of(&cluster, &team.secret_key)
    };
    let own = create_key(&cluster, 0, Permission::Full, None).await;
    let own = KeyClient::of(&cluster, &own.secret_key);

    // Each region and project has its own secrets, which the Vault API serves at the corresponding mount.
    for (holder, region, kept_at) in [
        (&own, "fr-par", "secret"),
        (&own, "nl-ams", "nl-ams"),
        (&team, "fr-par", "team/secret"),
        (&team, "pl-waw", "team/pl-waw"),
    ] {
        let secret = holder.create(region, "/a", "x").await.expect(200).json();
        let id = secret["id"].as_str().expect("an id");
        let path = format!("secrets/{id}");
        for (other, elsewhere) in [
            (&own, "fr-par"),
            (&own, "nl-ams"),
            (&team, "fr-par"),
            (&team, "pl-waw"),
        ] {
            let is_here = std::ptr::eq(other, holder) && elsewhere == region;
            let expected = if is_here { 200 } else { 404 };
            other
                .call(Method::GET, elsewhere, &path, None)
                .await
                .expect(expected);
        }
        let data = json!({"data": "eyJhIjoiYiJ9"});
        holder
            .call(Method::POST, region, &format!("{path}/versions"), Some(data))
            .await
            .expect(200);
        let read = vault(&cluster, Method::GET, &format!("{kept_at}/data/a/x")).await;
        let read = read.expect(200).json();
        assert_eq!(read["data"]["data"]["a"], "b", "{kept_at}");
    }

    for (project, part) in [
        ("team", "32 hexadecimal"),
        (&*TEAM.replace("61", "00"), "no such namespace"),
        (&*TEAM.replace("61", "11"), "scaleway.projects"),
    ] {
        let request = CreateScalewayKey {
            project_id: Some(project.to_owned()),
            ..key_request(Permission::Read, None)
        };
        let refused = cluster.client().create_scaleway_key(&request).await;
        assert!(
            matches!(&refused, Err(ClientError::Invalid(reason)) if reason.contains(part)),
            "{project}: {:?}",
            refused.err()
        );
    }
    // Deleting a namespace revokes its keys.
    vault(&cluster, Method::DELETE, "sys/namespaces/team")
        .await
        .expect(200);
    for node in 0..cluster.len() {
        let refused = team.at(node).list("fr-par").await.expect(401);
        assert_eq!(denial_method_and_reason(&refused), ["api_key", "not_found"]);
    }
    own.list("fr-par").await.expect(200);
}

#[tokio::test]
async fn keys_cannot_escalate_permissions_and_secret_keys_are_not_stored() {
    let all = ["get", "info", "put", "create-version", "activate", "delete"];
    let cluster = TestCluster::builder()
        .nodes(3)
        .grant("uri:operator", &["operate"], &[])
        .grant("uri:owner", &all, &["*"])
        .start()
        .await;
    for principal in ["uri:operator", "uri:owner"] {
        let client = cluster.client_as(Some(&cluster.identity(principal)));
        let refused = client
            .create_scaleway_key(&key_request(Permission::Read, None))
            .await;
        assert!(matches!(refused, Err(ClientError::Denied(_))), "{principal}");
    }
    // `operate` alone cannot create a key that could gain a tag's permissions.
    let operator = cluster.client_as(Some(&cluster.identity("uri:operator")));
    for (scopes, is_made) in [("secrets", false), ("auth_keys", false), ("all:read", true)] {
        let request = CreateApiKey {
            scopes: scopes.parse().expect("scopes"),
            ..CreateApiKey::default()
        };
        let create_result = operator.create_api_key(&request).await;
        assert_eq!(
            create_result.is_ok(),
            is_made,
            "{scopes}: {:?}",
            create_result.err()
        );
    }
    let tagged = CreateAuthKey {
        tags: Tags::new(["tag:ci".parse().expect("a tag")]).expect("a valid request"),
        ..CreateAuthKey::default()
    };
    let refused = operator.create_auth_key(&tagged).await;
    assert!(matches!(refused, Err(ClientError::Denied(_))));
    let untagged = operator.create_auth_key(&CreateAuthKey::default()).await;
    untagged.expect("a key whose devices have no grants");
    let line = [
        "keys",
        "create-scaleway",
        "--permission",
        "full",
        "--ttl",
        "1h",
        "--json",
    ];
    let key: Value = serde_json::from_str(&cluster.succeed(&line)).expect("JSON");
    let secret_key = key["secret_key"].as_str().expect("a secret key");
    let holder = KeyClient::of(&cluster, secret_key);
    for node in 0..cluster.len() {
        holder.at(node).list("fr-par").await.expect(200);
    }
    let page = AuditListRequest {
        limit: Some(1_000),
        ..AuditListRequest::default()
    };
    let audit = cluster.client().audit_list(&page).await.expect("the audit log");
    let audit = serde_json::to_string(&audit).expect("JSON");
    let access_key = key["access_key"].as_str().expect("an access key");
    assert!(
        audit.contains(&format!("key:{access_key}")),
        "the key's principal is in the audit log"
    );
    assert!(!audit.contains(secret_key));

    let digits = secret_key.replace('-', "");
    let bytes = u128::from_str_radix(&digits, 16).expect("digits").to_be_bytes();
    let marks = [secret_key.as_bytes(), digits.as_bytes(), &bytes];
    for node in 0..cluster.len() {
        assert!(!requests::log(&cluster, node).contains(secret_key));
        assert!(!requests::metrics(&cluster, node).await.contains(secret_key));
        let mut files = 0;
        each_file(&cluster.node(node).data_dir, &mut |path, content| {
            files += 1;
            for mark in marks {
                let has_mark = content.windows(mark.len()).any(|window| window == mark);
                assert!(!has_mark, "{} has a secret key", path.display());
            }
        });
        assert!(files > 4, "{files}");
    }
}

/// Visits every file below a directory. Ignores errors, because the databases delete files concurrently.
fn each_file(folder: &Path, look: &mut impl FnMut(&Path, &[u8])) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            each_file(&path, look);
        } else if let Ok(content) = fs::read(&path) {
            look(&path, &content);
        }
    }
}

fn key_request(permission: Permission, path: Option<&str>) -> CreateScalewayKey {
    CreateScalewayKey {
        project_id: None,
        permission,
        path: path.map(str::to_owned),
        ttl_ms: None,
    }
}

async fn create_key(
    cluster: &TestCluster,
    node: usize,
    permission: Permission,
    path: Option<&str>,
) -> ScalewayKey {
    let (client, request) = (cluster.client_of(node), key_request(permission, path));
    client.create_scaleway_key(&request).await.expect("a key")
}

/// Calls the Vault API with the root token.
async fn vault(cluster: &TestCluster, method: Method, path: &str) -> TestResponse {
    let token = cluster.layout().root_token().expect("a root token");
    let request = Setec::new(cluster, None).bare_request(method, &format!("/v1/{path}"));
    send(request.header("X-Vault-Token", token.as_str())).await
}

fn denial_method_and_reason(refused: &TestResponse) -> [String; 2] {
    let body = refused.json();
    assert_eq!(body["type"], "denied_authentication");
    ["method", "reason"].map(|field| body[field].as_str().expect("a text").to_owned())
}

impl KeyClient {
    fn of(cluster: &TestCluster, secret_key: &str) -> Self {
        Self {
            http: Setec::new(cluster, None),
            presents: Some(secret_key.to_owned()),
            project_id: DEFAULT_PROJECT,
        }
    }

    fn at(&self, node: usize) -> Self {
        Self {
            http: self.http.at(node),
            presents: self.presents.clone(),
            project_id: self.project_id,
        }
    }

    fn request(&self, method: Method, region: &str, path: &str) -> RequestBuilder {
        let path = format!("/secret-manager/v1beta1/regions/{region}/{path}");
        let request = self.http.bare_request(method, &path);
        match &self.presents {
            Some(presents) => request.header("X-Auth-Token", presents),
            None => request,
        }
    }

    async fn call(&self, method: Method, region: &str, path: &str, body: Option<Value>) -> TestResponse {
        let request = self.request(method, region, path);
        send(match body {
            Some(body) => request
                .header(CONTENT_TYPE, "application/json")
                .body(body.to_string()),
            None => request,
        })
        .await
    }

    async fn list(&self, region: &str) -> TestResponse {
        let path = format!("tags?project_id={}", self.project_id);
        self.call(Method::GET, region, &path, None).await
    }

    async fn create(&self, region: &str, path: &str, name: &str) -> TestResponse {
        let body = json!({"project_id": self.project_id, "path": path, "name": name});
        self.call(Method::POST, region, "secrets", Some(body)).await
    }
}
