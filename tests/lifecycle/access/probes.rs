//! The truth: each credential attempts each operation. The API and the route vary from step to step, so one that
//! authorizes differently appears as a change that nobody announced.

use crate::{
    access::company::{Company, Secret},
    conclave::{Conclave, block_on, build_request},
    dice::Dice,
};
use conclave_testkit::{
    Identity,
    setec::{Setec, send},
};
use futures::future::join_all;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) const DIRECTORIES: [Directory; 6] = [
    Directory::new("secret/", "web/"),
    Directory::new("secret/", "web/prod/"),
    Directory::new("secret/", "hr/"),
    Directory::new("apps/", "ci/"),
    Directory::new("moved/", "ci/"),
    Directory::new("eu/apps/", "ci/"),
];
pub(crate) const DATABASE_ROLE: &str = "database/creds/shop";
pub(crate) const PKI_ROLE: &str = "pki/issue/default";
pub(crate) const SSH_ROLE: &str = "ssh/sign/user";
pub(crate) const TRANSIT_KEY: &str = "transit/encrypt/orders";

#[derive(Clone, Copy)]
pub(crate) struct Directory {
    /// With its namespace.
    pub mount: &'static str,
    pub prefix: &'static str,
}

/// The operations that work, by target: `read`, `write` and `delete` for a probe secret, and `use` for a role or key.
pub(crate) type Abilities = BTreeMap<String, BTreeSet<&'static str>>;

/// The state between two steps.
#[derive(Clone, Default)]
pub(crate) struct Observation {
    /// By the index of each token and client certificate that is accepted.
    pub abilities: BTreeMap<usize, Abilities>,
    /// How many credentials have been issued.
    pub credential_count: usize,
    /// The entity of each, which a link can change.
    pub entities: Vec<String>,
    pub targets: BTreeSet<String>,
    pub teams: Vec<Value>,
    pub applications: Vec<Value>,
}

struct Probe {
    target: String,
    operation: &'static str,
    path: String,
    body: Value,
}

impl Observation {
    /// Tries the credentials that pass the filter, and keeps the earlier results of the others.
    pub(crate) fn renew(&self, company: &Company, mut dice: Dice, filter: impl Fn(usize) -> bool) -> Self {
        let conclave = &company.conclave;
        let exists = |directory: &Directory| conclave.read(&directory.route("metadata", "db")).is_success;
        let directories: Vec<_> = DIRECTORIES.into_iter().filter(exists).collect();
        let mut probes = |apis: &[Api]| -> Vec<Probe> {
            directories
                .iter()
                .flat_map(|directory| directory.probes(dice.pick(apis), &mut dice))
                .collect()
        };
        let certificate_probes = probes(&[Api::Native, Api::Setec]);
        let mut token_probes = probes(&[Api::Vault, Api::Vault, Api::Native, Api::Setec]);
        token_probes.extend(engine_probes());
        let mut abilities = self.abilities.clone();
        for (index, credential) in company
            .credentials
            .iter()
            .enumerate()
            .filter(|(index, _)| filter(*index))
        {
            match &credential.secret {
                _ if company.replaced.contains(&index) => abilities.remove(&index),
                Secret::Token(token) if company.works(credential) => {
                    abilities.insert(index, attempt(conclave, &conclave.http, token, &token_probes))
                }
                Secret::ClientCertificate(identity) if company.works(credential) => {
                    let http = Setec::new(&conclave.cluster, Some(identity));
                    abilities.insert(index, attempt(conclave, &http, "", &certificate_probes))
                }
                _ => abilities.remove(&index),
            };
        }
        Self {
            abilities,
            credential_count: company.credentials.len(),
            entities: company
                .credentials
                .iter()
                .map(|credential| credential.entity.clone())
                .collect(),
            targets: token_probes.into_iter().map(|probe| probe.target).collect(),
            teams: conclave.list("teams"),
            applications: conclave.list("apps"),
        }
    }

    /// The settings of a team or an application.
    pub(crate) fn owner(&self, name: &str) -> Option<&Value> {
        self.teams
            .iter()
            .chain(&self.applications)
            .find(|owner| owner["name"] == name)
    }

    /// The pairs of a target and an operation that work for a credential.
    pub(crate) fn allowed(&self, credential: usize) -> BTreeSet<(&str, &str)> {
        let targets = self.abilities.get(&credential).into_iter().flatten();
        targets
            .flat_map(|(target, operations)| {
                operations
                    .iter()
                    .map(move |operation| (target.as_str(), *operation))
            })
            .collect()
    }
}

fn attempt(conclave: &Conclave, http: &Setec, token: &str, probes: &[Probe]) -> Abilities {
    let requests = probes.iter().map(|probe| {
        let method = if probe.body.is_null() { "GET" } else { "POST" };
        send(build_request(http, token, method, &probe.path, &probe.body))
    });
    let mut abilities = Abilities::new();
    for (probe, response) in probes.iter().zip(block_on(join_all(requests))) {
        let operations = abilities.entry(probe.target.clone()).or_default();
        let expected: &[u16] = match (probe.target.as_str(), probe.operation) {
            _ if response.status == 403 => continue,
            (PKI_ROLE | SSH_ROLE, _) => &[400],
            // An earlier probe has destroyed the version.
            (_, "delete") => &[200, 204, 404],
            _ => &[200],
        };
        assert!(
            expected.contains(&response.status),
            "{}: {} {}",
            probe.path,
            response.status,
            response.text()
        );
        operations.insert(probe.operation);
        if probe.target == DATABASE_ROLE {
            conclave
                .write(
                    "sys/leases/revoke",
                    json!({"lease_id": response.json()["lease_id"]}),
                )
                .expect();
        }
    }
    abilities
}

fn engine_probes() -> [Probe; 4] {
    // The roles reject these requests after authorizing them, so that probes leave no certificates behind.
    let certificate = json!({"common_name": "probe.invalid"});
    [
        (DATABASE_ROLE, Value::Null),
        (PKI_ROLE, certificate),
        (SSH_ROLE, json!({"public_key": "invalid"})),
        (TRANSIT_KEY, json!({"plaintext": "e30="})),
    ]
    .map(|(target, body)| Probe {
        target: target.to_owned(),
        operation: "use",
        path: format!("/v1/{target}"),
        body,
    })
}

/// Whether any node accepts a client certificate. A node can also reject it in the handshake.
pub(crate) fn accepts_certificate(conclave: &Conclave, identity: &Identity) -> bool {
    let http = Setec::new(&conclave.cluster, Some(identity));
    (0..conclave.cluster.len()).any(|_| {
        let request = build_request(&http, "", "POST", "/api/get", &json!({"Name": "hr/probe"}));
        block_on(async { request.send().await }).is_ok_and(|response| response.status().is_success())
    })
}

/// The APIs that accept tokens or client certificates.
#[derive(Clone, Copy)]
enum Api {
    Vault,
    Native,
    Setec,
}

impl Directory {
    const fn new(mount: &'static str, prefix: &'static str) -> Self {
        Self { mount, prefix }
    }

    pub(crate) fn path(self) -> String {
        format!("{}{}", self.mount, self.prefix)
    }

    pub(crate) fn route(self, route: &str, name: &str) -> String {
        format!("{}{route}/{}{name}", self.mount, self.prefix)
    }

    fn probes(self, api: Api, dice: &mut Dice) -> Vec<Probe> {
        let name = format!("{}probe", self.prefix);
        let location = match self.mount.strip_prefix("eu/") {
            Some(mount) => json!({"namespace": "eu", "mount": mount}),
            None => json!({"mount": self.mount}),
        };
        let vault = |route| format!("/v1/{}", self.route(route, "probe"));
        let native = |route| format!("/conclave/v1/store/{route}");
        let deletion = dice.pick(&["delete", "undelete", "destroy"]);
        let requests = match api {
            Api::Vault => [
                (vault("data"), Value::Null),
                (vault("data"), json!({"data": {}})),
                (vault(deletion), json!({"versions": [1]})),
            ],
            Api::Setec if self.mount == "secret/" => [
                ("/api/get".to_owned(), json!({"Name": name})),
                ("/api/put".to_owned(), json!({"Name": name, "Value": "e30="})),
                (
                    "/api/delete-version".to_owned(),
                    json!({"Name": name, "Version": 1}),
                ),
            ],
            Api::Native | Api::Setec => [
                (
                    native("get"),
                    json!({"location": location, "secrets": [{"name": name}]}),
                ),
                (
                    native("put"),
                    json!({"location": location, "secret": name, "value": "e30=", "activate": true}),
                ),
                (
                    native("destroy-version"),
                    json!({"location": location, "secret": name, "version": 1}),
                ),
            ],
        };
        let probes = ["read", "write", "delete"].into_iter().zip(requests);
        probes
            .map(|(operation, (path, body))| Probe {
                target: format!("{}{name}", self.mount),
                operation,
                path,
                body,
            })
            .collect()
    }
}
