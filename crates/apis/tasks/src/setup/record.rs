//! The header of a setup's policy. It is the only state that a task has:
//!
//! ```text
//! # Managed by `conclave team`. After an edit, that command only takes access away.
//! # conclave-task-1: {"phase":"complete","settings":{…},"objects":{"identity/group/name/team-a":"DIGEST"}}
//! # conclave-digest: DIGEST
//! ```
//!
//! A task writes it before the objects, so it lists everything that an interrupted task may have written. The digests detect
//! edits; they authenticate nothing.

use super::{SetupName, objects::digest_text, rules::Rules};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const RECORD_PREFIX: &str = "# conclave-task-1: ";
const DIGEST_PREFIX: &str = "# conclave-digest: ";

/// What a task did, or is about to do.
#[derive(Clone, PartialEq, Debug, Deserialize, Serialize)]
pub(crate) struct Record {
    pub(crate) phase: Phase,
    pub(crate) settings: Value,
    /// The digest that each object has once the task is complete, by path.
    pub(crate) objects: BTreeMap<String, String>,
    /// Digests that an earlier task wrote, or may still write. An object that has one was not edited.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) superseded: BTreeMap<String, BTreeSet<String>>,
    /// The fingerprint of each object's write-only secret, if that is known to be stored.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) secrets: BTreeMap<String, String>,
    /// The accessor of the mount in which each grant was given, by the grant's key. Written from state machine version 15.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) accessors: BTreeMap<String, String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Phase {
    Adding,
    Changing,
    Complete,
    Removing,
}

/// A policy that has the name of a setup's.
pub(crate) struct StoredPolicy {
    /// For check-and-set.
    pub(crate) version: i64,
    pub(crate) requires_cas: bool,
    /// The digest of the text as it is.
    pub(crate) revision: String,
    /// Whether it has a header at all.
    pub(crate) is_managed: bool,
    /// `None` if it has no header, or a corrupt one.
    pub(crate) record: Option<Record>,
    pub(crate) is_edited: bool,
    pub(crate) rules: Rules,
    /// The text without the header.
    pub(super) body: String,
    pub(super) expiration: Value,
}

/// The paths of the objects that a task manages together with the policy that has this text.
pub fn managed_paths(policy_text: &str) -> Option<BTreeSet<String>> {
    Record::from_policy(policy_text).map(|record| record.paths())
}

impl Record {
    /// The record in a policy's header, which may be forged.
    pub(crate) fn from_policy(text: &str) -> Option<Self> {
        let json = text
            .lines()
            .find_map(|line| line.trim().strip_prefix(RECORD_PREFIX))?;
        serde_json::from_str(json).ok()
    }

    /// The paths of all objects that may exist.
    pub(crate) fn paths(&self) -> BTreeSet<String> {
        self.objects
            .keys()
            .chain(self.superseded.keys())
            .cloned()
            .collect()
    }

    /// Whether a task wrote the object with this digest.
    pub(crate) fn knows(&self, path: &str, digest: &str) -> bool {
        self.objects.get(path).is_some_and(|wanted| wanted == digest)
            || self
                .superseded
                .get(path)
                .is_some_and(|digests| digests.contains(digest))
    }

    /// Whether an unknown object at this path is an edit of the task's. A complete task has given up the superseded paths.
    pub(crate) fn claims(&self, path: &str) -> bool {
        self.objects.contains_key(path)
            || (self.phase != Phase::Complete && self.superseded.contains_key(path))
    }

    /// The policy's text, and its revision.
    pub(crate) fn to_policy(&self, setup: &SetupName, rules: &Rules) -> (String, String) {
        let json = serde_json::to_string(self).expect("a record serializes to JSON");
        // Two opening braces occur only in a string, such as a group's name, and must not look like a template.
        let json = json.replace("{{", "\\u007b\\u007b");
        let header = format!(
            "# Managed by `conclave {}`. After an edit, that command only takes access away.\n\
             {RECORD_PREFIX}{json}\n",
            setup.command()
        );
        let rules = rules.to_text();
        let digest = policy_digest(setup, &format!("{header}{rules}"));
        (format!("{header}{DIGEST_PREFIX}{digest}\n\n{rules}"), digest)
    }

    /// The same with an edited body. The header's digest is that of `rules`, so the policy counts as edited until it has just those.
    pub(super) fn to_edited_policy(&self, setup: &SetupName, rules: &Rules, body: &str) -> (String, String) {
        let (text, _) = self.to_policy(setup, rules);
        let text: String = text
            .split_inclusive('\n')
            .filter(|line| is_header(line))
            .chain([body])
            .collect();
        let revision = policy_digest(setup, &text);
        (text, revision)
    }
}

impl StoredPolicy {
    /// Parses the response to a read of the policy.
    pub(crate) fn from_view(setup: &SetupName, view: &Value) -> Self {
        let text = view["policy"].as_str().unwrap_or_default();
        let header_line = |prefix: &str| text.lines().find_map(|line| line.trim().strip_prefix(prefix));
        let record = Record::from_policy(text);
        let record = record.filter(|record| record.paths().iter().all(|path| setup.may_own(path)));
        let revision = policy_digest(setup, text);
        Self {
            version: view["version"].as_i64().unwrap_or_default(),
            requires_cas: view["cas_required"] == true,
            is_managed: header_line(RECORD_PREFIX).is_some(),
            // A write would remove the expiry.
            is_edited: record.is_none()
                || header_line(DIGEST_PREFIX) != Some(revision.as_str())
                || !view["expiration"].is_null(),
            record,
            revision,
            rules: Rules::from_text(text),
            body: text
                .split_inclusive('\n')
                .filter(|line| !is_header(line))
                .collect(),
            expiration: view["expiration"].clone(),
        }
    }

    pub(crate) fn settings<S: DeserializeOwned>(&self) -> Option<S> {
        S::deserialize(&self.record.as_ref()?.settings).ok()
    }

    /// The accessor of the mount in which the grant with this key was given, if that was recorded.
    pub(crate) fn accessor(&self, key: &str) -> Option<&String> {
        self.record.as_ref()?.accessors.get(key)
    }
}

fn is_header(line: &str) -> bool {
    ["# Managed by `conclave ", RECORD_PREFIX, DIGEST_PREFIX]
        .iter()
        .any(|prefix| line.trim_start().starts_with(prefix))
}

/// Blank lines and line endings do not count, because editors and Terraform change them.
fn policy_digest(setup: &SetupName, text: &str) -> String {
    let lines = text.split(['\n', '\r']).map(str::trim);
    let lines: Vec<&str> = lines
        .filter(|line| !line.is_empty() && !line.starts_with(DIGEST_PREFIX))
        .collect();
    digest_text(&format!("{}\n{}", setup.policy(), lines.join("\n")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::setup::SetupKind;
    use serde_json::json;

    fn policy_with_object(path: &str) -> (SetupName, String) {
        let setup = SetupName::new(SetupKind::App, "web").expect("a name");
        let record = Record {
            phase: Phase::Complete,
            settings: json!({}),
            objects: BTreeMap::from([(path.to_owned(), "digest".to_owned())]),
            superseded: BTreeMap::new(),
            secrets: BTreeMap::new(),
            accessors: BTreeMap::new(),
        };
        let mut rules = Rules::default();
        rules.allow("kv/*", &["read"]);
        let (text, _) = record.to_policy(&setup, &rules);
        (setup, text)
    }

    #[test]
    fn only_a_change_of_content_is_an_edit() {
        let (setup, text) = policy_with_object("auth/approle/role/web");
        for (text, is_edited) in [
            (text.clone(), false),
            (text.replace('\n', "\r\n") + "\n\n", false),
            (text.replace("kv/*", "*"), true),
            (format!("{text}# mine\n"), true),
            (
                text.replace("\n\n", "\rpath \"*\" { capabilities = [\"read\"] }\n"),
                true,
            ),
        ] {
            let policy = StoredPolicy::from_view(&setup, &json!({ "policy": text }));
            assert_eq!(policy.is_edited, is_edited, "{text}");
        }
    }

    #[test]
    fn a_header_cannot_claim_other_objects() {
        for path in [
            "auth/approle/role/other",
            "sys/mounts/secret",
            "auth/../sys/role/web",
        ] {
            let (setup, text) = policy_with_object(path);
            let policy = StoredPolicy::from_view(&setup, &json!({ "policy": text }));
            assert!(policy.is_edited && policy.record.is_none(), "{path}");
        }
    }
}
