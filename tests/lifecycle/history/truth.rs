//! The state of the theme's objects, as Vault's API returns it and as history tells it.

use crate::conclave::{Conclave, items, text};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Part of every value and password.
pub(super) const MARKER: &str = "s3cr3t-marker";
pub(super) const SECRETS: [&str; 3] = ["app/a", "app/b", "app/c"];
pub(super) const PEOPLE: [&str; 3] = ["ada", "bob", "cy"];
pub(super) const POLICY_PATH: &str = "sys/policies/acl/web";
pub(super) const GROUP_PATH: &str = "identity/group/name/staff";
pub(super) const ROLE_PATH: &str = "auth/approle/role/ci";

#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Truth {
    /// The version that readers get, for each secret that has one.
    pub secrets: BTreeMap<String, u64>,
    pub policy: String,
    pub member_ids: BTreeSet<String>,
    pub role_policies: Vec<Value>,
}

/// The state when history began. For a cluster that always had one, it is the default.
#[derive(Default)]
pub(super) struct Origin {
    pub time_ms: u64,
    pub truth: Truth,
    /// The name and number of each version that could not be read.
    pub hidden_versions: BTreeSet<(String, Option<u64>)>,
}

/// The secret's versions and their states, or `None` if it does not exist.
pub(super) fn describe(conclave: &Conclave, name: &str) -> Option<Value> {
    let request = json!({"secret": name});
    conclave
        .request(&conclave.root_token, "/conclave/v1/store/info", request)
        .ok()
}

impl Origin {
    pub(super) fn read(conclave: &Conclave, time_ms: u64) -> Self {
        let mut hidden_versions = BTreeSet::new();
        for name in SECRETS {
            let secret = describe(conclave, name).unwrap_or_default();
            let hidden = items(&secret["versions"])
                .iter()
                .filter(|version| version["state"] != "enabled");
            hidden_versions.extend(hidden.map(|version| (name.to_owned(), version["version"].as_u64())));
        }
        Self {
            time_ms,
            truth: Truth::read(conclave),
            hidden_versions,
        }
    }
}

pub(super) fn create_objects(conclave: &Conclave) {
    for method in ["approle", "userpass"] {
        conclave
            .write(&format!("sys/auth/{method}"), json!({"type": method}))
            .expect();
    }
    for name in PEOPLE {
        conclave.write("identity/entity", json!({"name": name})).expect();
    }
    conclave.write(GROUP_PATH, json!({"policies": ["web"]})).expect();
    conclave
        .write(ROLE_PATH, json!({"token_policies": ["web"]}))
        .expect();
}

impl Truth {
    pub(super) fn read(conclave: &Conclave) -> Self {
        let data = |path: &str| conclave.read(path).ok().unwrap_or_default()["data"].take();
        let version = |name: &str| data(&format!("secret/data/{name}"))["metadata"]["version"].as_u64();
        let secrets = SECRETS
            .iter()
            .filter_map(|name| Some(((*name).to_owned(), version(name)?)));
        let members = data(GROUP_PATH)["member_entity_ids"].take();
        Self {
            secrets: secrets.collect(),
            policy: text(&data(POLICY_PATH)["policy"]).to_owned(),
            member_ids: items(&members).iter().map(|id| text(id).to_owned()).collect(),
            role_policies: items(&data(ROLE_PATH)["token_policies"]).to_vec(),
        }
    }

    /// Applies events, oldest first.
    pub(super) fn replay<'a>(origin: &Origin, events: impl Iterator<Item = &'a Value>) -> Self {
        let (mut truth, mut hidden_versions) = (origin.truth.clone(), origin.hidden_versions.clone());
        for event in events {
            let (secret, object) = (&event["secret"], &event["configuration"]);
            let name = text(&secret["name"]);
            if secret["is_new"] == true {
                hidden_versions.retain(|(hidden_name, _)| hidden_name != name);
            }
            for version in items(&secret["versions"]) {
                let key = (name.to_owned(), version.as_u64());
                match text(&secret["action"]) {
                    "soft_delete_versions" | "destroy_versions" => drop(hidden_versions.insert(key)),
                    "undelete_versions" => drop(hidden_versions.remove(&key)),
                    _ => {}
                }
            }
            truth.secrets.remove(name);
            if let Some(active) = secret["active_after"].as_u64()
                && !hidden_versions.contains(&(name.to_owned(), Some(active)))
            {
                truth.secrets.insert(name.to_owned(), active);
            }
            match (text(&object["kind"]), text(&object["name"])) {
                ("policy", "web") => truth.policy = text(&object["after"]["policy"]).to_owned(),
                ("role", "ci") => truth.role_policies = items(&object["after"]["token_policies"]).to_vec(),
                ("group", "staff") => {
                    let members = &object["members"]["member_entity_ids"];
                    let ids = |list: &str| {
                        members[list]
                            .as_object()
                            .into_iter()
                            .flat_map(|ids| ids.keys().cloned())
                    };
                    truth.member_ids.extend(ids("added"));
                    for id in ids("removed") {
                        truth.member_ids.remove(&id);
                    }
                }
                _ => {}
            }
        }
        truth
    }
}
