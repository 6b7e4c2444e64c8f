//! A seeded random history of requests through the setec, Vault, CRUD, Scaleway and Tailscale APIs.

use super::{create_ada, log_in};
use crate::apis::crud::caller::Crud;
use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_testkit::{
    TestCluster,
    scaleway::{Scaleway, id},
    setec::{Setec, TestResponse},
    tailscale::Tailnet,
    vault::Vault,
};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The secrets. Only the first two are polled, and only the last two are destroyed.
pub(super) const NAMES: [&str; 4] = ["s0", "s1", "s2", "s3"];
pub(super) const POLLER: &str = "cn:poller";

/// One node, its callers, and what the audit log does not record about their requests.
pub(super) struct History {
    pub cluster: TestCluster,
    pub root: Vault,
    /// The callers with certificates, by principal.
    pub apps: [(&'static str, Setec); 2],
    pub tokens: Vec<Token>,
    pub tailnet: Tailnet,
    pub auth_keys_created: u64,
    /// The number that each version holds.
    pub values: BTreeMap<(String, u32), u64>,
    /// The version that [`POLLER`] last polled, by secret.
    pub polls: BTreeMap<String, u32>,
    administrator: Setec,
    poller: Setec,
    scaleway: Scaleway,
    crud: Crud,
    random_state: u64,
}

/// A token of `ada`'s, or one that descends from hers.
pub(super) struct Token {
    pub client: Vault,
    pub accessor: String,
    /// The position of its creator; `None` for a login.
    pub parent: Option<usize>,
}

impl History {
    pub(super) async fn generate(seed: u64, requests: usize) -> Self {
        let cluster = TestCluster::builder()
            .nodes(1)
            .setting("usage.write_every_ms", "1000")
            .grant("cn:wide", &["get", "put", "activate"], &["*"])
            .grant("cn:narrow", &["get"], &["s1", "s2"])
            .grant(POLLER, &["get"], &["*"])
            .start()
            .await;
        let mut history = Self {
            root: Vault::root(&cluster),
            apps: ["cn:wide", "cn:narrow"].map(|name| (name, Setec::principal(&cluster, name))),
            tokens: Vec::new(),
            tailnet: Tailnet::full(&cluster).await,
            auth_keys_created: 0,
            values: BTreeMap::new(),
            polls: BTreeMap::new(),
            administrator: Setec::administrator(&cluster),
            poller: Setec::principal(&cluster, POLLER),
            scaleway: Scaleway::full(&cluster).await,
            crud: Crud::anonymous(&cluster),
            random_state: seed,
            cluster,
        };
        create_ada(&history.root).await;
        history.add_login().await;
        for _ in 0..requests {
            let name = NAMES[history.below(NAMES.len())];
            match history.below(20) {
                0..=4 => history.write(name).await,
                5..=13 => history.read(name).await,
                14 | 15 => history.change(name).await,
                16 => history.poll(name).await,
                _ => history.create_credential().await,
            }
        }
        history
    }

    /// A secret's Vault metadata, if it exists.
    pub(super) async fn metadata(&self, name: &str) -> Option<Value> {
        body(self.root.get(&format!("secret/metadata/{name}")).await).map(|body| body["data"].clone())
    }

    /// A secret's active version, if that can be read.
    pub(super) async fn active_version(&self, name: &str) -> Option<u32> {
        let info = body(self.administrator.json("info", json!({ "Name": name })).await)?;
        let active = number(&info["ActiveVersion"])?;
        let version = &self.metadata(name).await?["versions"][active.to_string()];
        (version["destroyed"] == false && version["deletion_time"] == "").then_some(active)
    }

    /// A secret's versions above the active one that can be read.
    pub(super) async fn staged_versions(&self, name: &str) -> Vec<u32> {
        let info = body(self.administrator.json("info", json!({ "Name": name })).await);
        let active = info.and_then(|info| number(&info["ActiveVersion"]));
        let metadata = self.metadata(name).await.unwrap_or_default();
        let versions = metadata["versions"].as_object().into_iter().flatten();
        let readable =
            versions.filter(|(_, state)| state["destroyed"] == false && state["deletion_time"] == "");
        let numbers = readable.map(|(number, _)| number.parse::<u32>().expect("a version"));
        numbers.filter(|number| Some(*number) > active).collect()
    }

    /// A random number below `bound`, from a linear congruential generator.
    fn below(&mut self, bound: usize) -> usize {
        self.random_state = self
            .random_state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (self.random_state >> 33) as usize % bound
    }

    fn any_token(&mut self) -> Vault {
        let position = self.below(self.tokens.len());
        self.tokens[position].client.clone()
    }

    /// One of the latest version numbers that were written under this name.
    fn recent_version(&mut self, name: &str) -> u32 {
        let versions = self.values.keys().filter(|(known, _)| known == name);
        let highest = versions.map(|(_, version)| *version).max().unwrap_or(1);
        highest.saturating_sub(self.below(3) as u32).max(1)
    }

    async fn scaleway_path(&self, name: &str) -> Option<String> {
        let list = format!("secrets?project_id={}&name={name}", self.scaleway.project_id);
        let listed = self.scaleway.get(&list).await.expect(200).json();
        Some(format!("secrets/{}", id(listed["secrets"].get(0)?)))
    }

    /// Writes one of three values, so that versions often have the same one.
    async fn write(&mut self, name: &str) {
        let content = self.below(3) as u64;
        let value = json!({ "n": content });
        let encoded = STANDARD.encode(value.to_string());
        let (response, pointer) = match self.below(4) {
            0 => {
                let request = json!({ "Name": name, "Value": encoded });
                (self.apps[0].1.json("put", request).await, "")
            }
            1 => {
                let (token, path) = (self.any_token(), format!("secret/data/{name}"));
                (token.post(&path, json!({ "data": value })).await, "/data/version")
            }
            2 => (self.crud.write(&uri(name), value).await, "/version"),
            _ => {
                let Some(path) = self.scaleway_path(name).await else {
                    return;
                };
                let (path, request) = (format!("{path}/versions"), json!({ "data": encoded }));
                (self.scaleway.post(&path, request).await, "/revision")
            }
        };
        if let Some(body) = body(response) {
            let version = body.pointer(pointer).and_then(number).expect("a version");
            self.values.insert((name.to_owned(), version), content);
        }
    }

    async fn read(&mut self, name: &str) {
        // Version 0 is the default one.
        let version = [0, self.recent_version(name)][self.below(2)];
        let response = match self.below(6) {
            app @ (0 | 1) => {
                let request = json!({ "Name": name, "Version": version });
                self.apps[app].1.json("get", request).await
            }
            2 | 3 => {
                let path = format!("secret/data/{name}?version={version}");
                self.any_token().get(&path).await
            }
            4 => self.crud.read(&uri(name)).await,
            _ => {
                let Some(path) = self.scaleway_path(name).await else {
                    return;
                };
                self.scaleway.get(&format!("{path}/versions/latest/access")).await
            }
        };
        body(response);
    }

    async fn change(&mut self, name: &str) {
        let version = self.recent_version(name);
        let versions = json!({ "versions": [version] });
        let response = match self.below(5) {
            0 => self.root.post(&format!("secret/delete/{name}"), versions).await,
            1 => self.root.post(&format!("secret/destroy/{name}"), versions).await,
            2 if NAMES[2..].contains(&name) => {
                self.administrator.json("delete", json!({ "Name": name })).await
            }
            _ => {
                let request = json!({ "Name": name, "Version": version });
                self.apps[0].1.json("activate", request).await
            }
        };
        body(response);
    }

    /// Polls with the active version, which leaves no audit entry.
    async fn poll(&mut self, name: &str) {
        let active = self.active_version(name).await;
        if let Some(version) = active.filter(|_| NAMES[..2].contains(&name)) {
            let request = json!({ "Name": name, "Version": version, "UpdateIfChanged": true });
            self.poller.json("get", request).await.expect(304);
            self.polls.insert(name.to_owned(), version);
        }
    }

    async fn create_credential(&mut self) {
        match self.below(5) {
            0 => self.add_login().await,
            1 => {
                self.tailnet.auth_key(json!({ "tags": ["tag:ci"] })).await;
                self.auth_keys_created += 1;
            }
            kind => {
                let parent = self.below(self.tokens.len());
                let request = if kind == 2 {
                    json!({ "policies": ["narrow"] })
                } else {
                    json!({})
                };
                let (client, accessor) = self.tokens[parent].client.create_token(request).await;
                self.tokens.push(Token {
                    client,
                    accessor,
                    parent: Some(parent),
                });
            }
        }
    }

    async fn add_login(&mut self) {
        let (client, accessor) = log_in(&self.root).await;
        self.tokens.push(Token {
            client,
            accessor,
            parent: None,
        });
    }
}

/// The body of a successful response. A request may be rejected, but must not fail.
#[track_caller]
fn body(response: TestResponse) -> Option<Value> {
    assert!(response.status < 500, "{}", response.text());
    serde_json::from_slice(&response.body)
        .ok()
        .filter(|_| response.status == 200)
}

fn number(value: &Value) -> Option<u32> {
    u32::try_from(value.as_u64()?).ok()
}

fn uri(name: &str) -> String {
    format!("openbao+kv2://secret/{name}")
}
