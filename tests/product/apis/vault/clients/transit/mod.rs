//! Unmodified clients of the transit engine. Each starts at the leader, which is then killed, and continues at another node.
//! Its token has only the permissions that docs/api/vault-transit.md lists. No client contacts another host.

mod libraries;
mod seals;
mod tools;

use super::lab::{Lab, assert_fails, require, succeed};
use conclave_testkit::repository;
use serde_json::{Value, json};
use std::fs;

impl Lab {
    /// Like [`Self::without_mounts`], with a mount at `transit/`.
    async fn start(rules: &[(&str, &str)]) -> Self {
        let lab = Self::without_mounts(rules).await;
        let mount = json!({"type": "transit"});
        lab.root().post("sys/mounts/transit", mount).await.expect(204);
        lab
    }

    /// Writes to a path below `transit/keys/` with the root token.
    async fn manage(&self, path: &str, body: Value) {
        let response = self.root().post(&format!("transit/keys/{path}"), body).await;
        response.expect(200);
    }

    async fn rotate(&self, key: &str) {
        self.manage(&format!("{key}/rotate"), json!({})).await;
    }

    /// After this, the client works only if it has encrypted its data again since the rotation.
    async fn retire_first_version(&self, key: &str) {
        self.manage(&format!("{key}/config"), json!({"min_decryption_version": 2}))
            .await;
    }
}

/// The HCL block below this heading of docs/transit-tools.md.
fn documented_hcl(heading: &str) -> String {
    let page = fs::read_to_string(repository().join("docs/transit-tools.md")).expect("the page");
    let (_, section) = page.split_once(&format!("## {heading}\n")).expect("the heading");
    let (_, block) = section.split_once("```hcl\n").expect("a block");
    block.split_once("```").expect("the block's end").0.to_owned()
}
