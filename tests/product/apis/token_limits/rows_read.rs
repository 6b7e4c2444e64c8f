//! The cost of a request depends on the size of its job, not on how much else is stored. Cost is measured in rows read
//! from the state, with 1× and 10× as much unrelated data.

use super::{create, enable_approle, keys, log_in, start, text, wrap};
use conclave_testkit::{TestCluster, requests::metric, setec::send, vault::Vault};
use futures::{StreamExt, stream};
use serde_json::{Value, json};
use std::{collections::BTreeMap, ops::Range};

/// How many objects of each kind there are at 1×. A scan at 10× reads at least 180 more rows.
const SIZE: usize = 20;
/// Allows for concurrent maintenance, and for the order of the index, which is random.
const SLACK_ROWS: u64 = 100;
/// What each further item in a response may cost.
const ROWS_PER_ITEM: u64 = 12;
const ATTEMPTS: usize = 3;

/// A snapshot is a copy of all rows.
const NOT_MEASURED: &str = "sys/storage/raft/snapshot";

#[derive(Clone, Copy, Debug)]
struct Cost {
    rows: u64,
    items: u64,
}

impl Cost {
    fn is_explained_by(self, baseline: Self) -> bool {
        self.rows <= baseline.rows + SLACK_ROWS + ROWS_PER_ITEM * self.items.saturating_sub(baseline.items)
    }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Probe {
    /// A method and a path.
    Read(&'static str, String),
    /// A path that takes a new token of the role `probe`, its accessor or its lease ID.
    AboutToken(&'static str),
    /// A prefix, below which one lease is created first.
    RevokePrefix(&'static str),
    DestroySecretId,
}

impl Probe {
    /// Creates what the request is about, and returns the request.
    async fn prepare(&self, root: &Vault) -> reqwest::RequestBuilder {
        let post = |path: &str, body: Value| root.request("POST", path).body(body.to_string());
        match self {
            Self::Read(method, path) => root.request(method, path),
            Self::AboutToken(path) => {
                root.post("sys/leases/revoke-prefix/auth/token/create/probe", json!({}))
                    .await
                    .expect(204);
                let token = create(root, "create/probe").await;
                let lookup = token.get("auth/token/lookup-self").await.expect(200).json();
                let names = keys(root, "sys/leases/lookup/auth/token/create/probe").await;
                let lease_id = format!("auth/token/create/probe/{}", names[0]);
                let body = json!({"token": token.token(), "accessor": lookup["data"]["accessor"], "lease_id": lease_id});
                let caller = if path.ends_with("-self") { &token } else { root };
                let method = if path.ends_with("lookup-self") {
                    "GET"
                } else {
                    "POST"
                };
                caller.request(method, path).body(body.to_string())
            }
            Self::RevokePrefix(prefix) => {
                match *prefix {
                    "auth/probe" => {
                        root.post("auth/probe/login", json!({"role_id": "probe"}))
                            .await
                            .expect(200);
                    }
                    "cubbyhole" => {
                        let request = root.request("GET", "cubbyhole/probe");
                        send(request.header("X-Vault-Wrap-TTL", "1h")).await.expect(200);
                    }
                    _ => drop(create(root, "create/probe").await),
                }
                post(&format!("sys/leases/revoke-prefix/{prefix}"), json!({}))
            }
            Self::DestroySecretId => {
                let created = root.post("auth/approle/role/probe/secret-id", json!({})).await;
                let body = json!({"secret_id": text(&created.expect(200).json()["data"]["secret_id"])});
                post("auth/approle/role/probe/secret-id/destroy", body)
            }
        }
    }

    async fn measure(&self, cluster: &TestCluster, root: &Vault) -> Cost {
        let rows_read = async || metric(cluster, 0, "conclave_state_rows_read_total").await as u64;
        let request = self.prepare(root).await;
        let before = rows_read().await;
        let response = send(request).await;
        let rows = rows_read().await - before;
        assert!(
            matches!(self, Self::Read(..)) || response.status < 300,
            "{self:?}: {}",
            response.text()
        );
        let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        let listed = body["data"]["keys"].as_array().map_or(0, Vec::len) as u64;
        let counters = body["data"]["counters"].as_object().into_iter().flatten();
        let counted: u64 = counters
            .filter_map(|(_, counter)| counter["total"].as_u64())
            .sum();
        Cost {
            rows,
            items: listed + counted,
        }
    }
}

/// A read and a list of every path in the OpenAPI document that has one, and every kind of revocation.
async fn probes(root: &Vault) -> Vec<Probe> {
    let document = root.get("sys/internal/specs/openapi").await.expect(200).json();
    let paths = document["paths"].as_object().expect("an object").iter();
    let segment = |segment| {
        if str::starts_with(segment, '{') {
            "probe"
        } else {
            segment
        }
    };
    let mut paths: Vec<String> = paths
        .filter(|(path, operations)| operations["get"].is_object() && !path.starts_with("/auth/probe/"))
        .map(|(path, _)| path.split('/').skip(1).map(segment).collect::<Vec<_>>().join("/"))
        .filter(|path| path != NOT_MEASURED)
        .collect();
    assert!(paths.len() > 80, "{paths:?}");
    let directories = [
        "auth",
        "auth/token",
        "auth/token/create",
        "auth/token/create/probe",
        "auth/approle",
    ];
    paths.extend(directories.map(|directory| format!("sys/leases/lookup/{directory}")));
    paths.extend(["secret/metadata".to_owned(), "secret/metadata/many".to_owned()]);
    let reads = paths
        .into_iter()
        .flat_map(|path| ["GET", "LIST"].map(|method| Probe::Read(method, path.clone())));
    let mut served = Vec::new();
    for read in reads {
        if send(read.prepare(root).await).await.status != 405 {
            served.push(read);
        }
    }
    let about_token = [
        "auth/token/lookup",
        "auth/token/lookup-accessor",
        "auth/token/lookup-self",
        "auth/token/revoke",
        "auth/token/revoke-accessor",
        "auth/token/revoke-orphan",
        "auth/token/revoke-self",
        "sys/leases/lookup",
        "sys/leases/revoke",
    ];
    let prefixes = ["auth/token/create/probe", "auth/probe", "cubbyhole"];
    served
        .into_iter()
        .chain(about_token.map(Probe::AboutToken))
        .chain(prefixes.map(Probe::RevokePrefix))
        .chain([Probe::DestroySecretId])
        .collect()
}

/// Writes one named object of each kind.
async fn write_objects(root: &Vault, name: &str, secret: &str) {
    root.put(secret, json!({"a": "b"})).await;
    for (kind, body) in [
        (
            "sys/policies/acl",
            json!({"policy": r#"path "a" { capabilities = ["read"] }"#}),
        ),
        ("auth/token/roles", json!({})),
        ("auth/approle/role", json!({})),
        (
            "auth/jwt/role",
            json!({"role_type": "jwt", "user_claim": "sub", "bound_subject": "a"}),
        ),
        ("identity/entity/name", json!({})),
        ("identity/group/name", json!({})),
    ] {
        let response = root.post(&format!("{kind}/{name}"), body).await;
        assert!(response.status < 300, "{kind}: {}", response.text());
    }
}

async fn add_unrelated_data(root: &Vault, numbers: Range<usize>) {
    let add = |number: usize| async move {
        let name = format!("n{number}");
        write_objects(root, &name, &format!("many/{name}")).await;
        root.post("auth/approle/role/n0/secret-id", json!({}))
            .await
            .expect(200);
        create(root, "create/many").await;
        create(root, "create-orphan").await;
        log_in(root).await;
        wrap(root).await;
    };
    stream::iter(numbers).for_each_concurrent(8, add).await;
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn rows_read_do_not_grow_with_unrelated_data() {
        let (cluster, root) = start().await;
        enable_approle(&root, json!({})).await;
        for (path, method) in [
            ("probe", "approle"),
            ("jwt", "jwt"),
            ("userpass", "userpass"),
            ("cert", "cert"),
            ("kubernetes", "kubernetes"),
        ] {
            root.post(&format!("sys/auth/{path}"), json!({ "type": method }))
                .await
                .expect(204);
        }
        let role =
            json!({"role_id": "probe", "bind_secret_id": false, "secret_id_bound_cidrs": "127.0.0.0/8"});
        root.post("auth/probe/role/probe", role).await.expect(204);
        root.post("auth/token/roles/many", json!({})).await.expect(204);
        root.post("cubbyhole/probe", json!({"a": "b"})).await.expect(204);
        write_objects(&root, "probe", "probe").await;
        write_objects(&root, "n0", "many/n0").await;
        let probes = probes(&root).await;

        add_unrelated_data(&root, 1..SIZE).await;
        let mut baselines = BTreeMap::new();
        for probe in &probes {
            baselines.insert(probe, probe.measure(&cluster, &root).await);
        }
        let accessors = Probe::Read("LIST", "auth/token/accessors".to_owned());
        assert!(
            baselines[&accessors].rows >= SIZE as u64,
            "the metric counts the rows of a scan"
        );

        add_unrelated_data(&root, SIZE..10 * SIZE).await;
        let mut too_costly = Vec::new();
        for (probe, baseline) in baselines {
            // A repetition excludes background work, and caches that the writes made stale.
            let mut cost = probe.measure(&cluster, &root).await;
            for _ in 1..ATTEMPTS {
                if !cost.is_explained_by(baseline) {
                    cost = probe.measure(&cluster, &root).await;
                }
            }
            if !cost.is_explained_by(baseline) {
                too_costly.push(format!("{probe:?}: {baseline:?} at 1×, {cost:?} at 10×"));
            }
        }
        assert!(too_costly.is_empty(), "{too_costly:#?}");
    }
}

#[tokio::test]
async fn a_search_for_holders_reads_nothing_that_the_caller_may_not_list() {
    let (cluster, root) = start().await;
    stream::iter(0..10 * SIZE)
        .for_each_concurrent(8, |_| async { drop(create(&root, "create").await) })
        .await;
    let path = "sys/internal/ui/policy-holders/default";
    let (probe, token) = (Probe::Read("GET", path.to_owned()), create(&root, "create").await);
    token.get(path).await.expect(200);
    assert!(probe.measure(&cluster, &root).await.rows > SLACK_ROWS);
    let mut costs = Vec::new();
    for _ in 0..ATTEMPTS {
        costs.push(probe.measure(&cluster, &token).await.rows);
    }
    assert!(costs.iter().any(|rows| *rows <= SLACK_ROWS), "{costs:?}");
}

#[tokio::test]
async fn reading_an_external_group_does_not_read_all_entities() {
    let (cluster, root) = start().await;
    enable_approle(&root, json!({})).await;
    let accessor = root.get("sys/auth/approle").await.expect(200).json()["data"]["accessor"].take();
    let group = root
        .post("identity/group", json!({"name": "devs", "type": "external"}))
        .await;
    let alias = json!({"name": "Devs", "mount_accessor": accessor, "canonical_id": group.expect(200).json()["data"]["id"]});
    root.post("identity/group-alias", alias).await.expect(200);
    let path = "identity/group/name/devs";
    let members = async || root.get(path).await.expect(200).json()["data"]["member_entity_ids"].take();
    for number in 0..10 * SIZE {
        root.post("identity/entity", json!({"name": format!("e{number}")}))
            .await
            .expect(200);
    }
    assert_eq!(members().await, Value::Null);

    const ID: &str = "11111111-2222-4333-8444-555555555555";
    let report_groups = async |groups: Value| {
        let alias = json!({"id": ID, "name": "ada", "mount_accessor": accessor, "groups": groups});
        let entity = json!({"entity": {"id": ID, "name": "ada", "aliases": [alias]}});
        let response = root.post("sys/import/entity", entity).await;
        assert!(response.status < 300, "{}", response.text());
    };
    let (probe, mut costs) = (Probe::Read("GET", path.to_owned()), Vec::new());
    for (groups, expected) in [
        (json!(["DEVS"]), json!([ID])),
        (json!(["ops"]), Value::Null),
        (json!(["devs"]), json!([ID])),
    ] {
        report_groups(groups).await;
        costs.push(probe.measure(&cluster, &root).await.rows);
        assert_eq!(members().await, expected);
    }
    assert!(costs.iter().any(|rows| *rows <= SLACK_ROWS), "{costs:?}");
    root.delete("identity/entity/name/ada").await.expect(204);
    assert_eq!(members().await, Value::Null);
}
