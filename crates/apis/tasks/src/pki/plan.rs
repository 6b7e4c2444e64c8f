//! The writes that a task needs. None is sent until all are known to be permitted and free of conflicts.

use crate::{
    Api, TaskError,
    api::{strings, typed},
    permissions::Permissions,
    race,
};
use conclave_proto::tasks::{Step, StepOutcome, TaskReport};
use conclave_vault_client::{Phrase, VaultRequest, objects::MountTable};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Placeholders for the results of earlier writes.
pub(super) const CSR: &str = "<the CSR of the new key>";
pub(super) const CHAIN: &str = "<the new certificate and its chain>";
pub(super) const ISSUER_ID: &str = "<the ID of the new issuer>";
/// The kind of the step that creates a root.
pub(super) const ROOT: &str = "root CA";

/// The limit of a mount that has none of its own.
const SYSTEM_MAX_TTL_S: u64 = 768 * 3_600;

pub(super) struct Plan<'a> {
    api: &'a Api,
    /// The namespace's secrets engines. Empty if the caller may not read them.
    mount_table: MountTable,
    may_update: bool,
    permissions: Permissions,
    report: TaskReport,
    /// One sentence for each object that differs.
    conflicts: Vec<String>,
}

/// A PKI mount that exists or will be enabled.
pub(super) struct Mount {
    /// Without slashes around it.
    pub(super) path: String,
    pub(super) namespace_option: String,
    pub(super) exists: bool,
    pub(super) max_ttl_s: u64,
}

#[derive(Default, Deserialize)]
struct Response {
    data: Option<Value>,
    warnings: Option<Vec<String>>,
}

impl Mount {
    pub(super) fn route(&self, route: &str) -> String {
        format!("{}/{route}", self.path)
    }
}

impl<'a> Plan<'a> {
    pub(super) async fn begin(api: &'a Api, dry_run: bool, may_update: bool) -> Result<Self, TaskError> {
        let mut permissions = Permissions::default();
        let mounts = permissions.read(api, "sys/mounts").await?;
        Ok(Self {
            api,
            mount_table: mounts
                .map(|mounts| typed("sys/mounts", mounts))
                .transpose()?
                .unwrap_or_default(),
            may_update,
            permissions,
            report: TaskReport {
                dry_run,
                ..TaskReport::default()
            },
            conflicts: Vec::new(),
        })
    }

    /// Fails if another mount is in the way.
    pub(super) fn mount(&self, path: &str) -> Result<Mount, TaskError> {
        let directory = format!("{path}/");
        for (other_path, entry) in &self.mount_table {
            let overlaps = other_path.starts_with(&directory) || directory.starts_with(other_path.as_str());
            if overlaps && (*other_path != directory || entry.kind != "pki") {
                return Err(TaskError::conflict(format!(
                    "{other_path} is a mount of the type {}; choose another path than {directory}",
                    entry.kind
                )));
            }
        }
        let entry = self.mount_table.get(&directory);
        let max_ttl_s = entry
            .map(|entry| entry.config.max_lease_ttl)
            .filter(|ttl_s| *ttl_s > 0);
        Ok(Mount {
            path: path.to_owned(),
            namespace_option: self.api.namespace_option(),
            exists: entry.is_some(),
            max_ttl_s: max_ttl_s.unwrap_or(SYSTEM_MAX_TTL_S),
        })
    }

    pub(super) fn pki_paths(&self) -> Vec<String> {
        let mounts = self.mount_table.iter().filter(|(_, entry)| entry.kind == "pki");
        mounts
            .map(|(path, _)| path.trim_end_matches('/').to_owned())
            .collect()
    }

    /// Enables a mount, or makes sure that it can sign for `ttl_s`. Raising the limit of a mount with a CA is an update.
    pub(super) fn use_mount(&mut self, mount: &Mount, ttl_s: u64, has_ca: bool) {
        let (path, limit) = (
            format!("sys/mounts/{}", mount.path),
            json!({"max_lease_ttl": ttl_s}),
        );
        if !mount.exists {
            self.create("mount", path, json!({"type": "pki", "config": limit}));
        } else if mount.max_ttl_s >= ttl_s {
            self.keep("mount", path);
        } else {
            if has_ca {
                self.note_difference("mount", &path, &["max_lease_ttl"]);
            }
            self.update("mount", format!("{path}/tune"), limit);
        }
    }

    /// Reads an object of a mount. `None` if it or the mount does not exist.
    pub(super) async fn read(&mut self, mount: &Mount, route: &str) -> Result<Option<Value>, TaskError> {
        match mount.exists {
            true => self.permissions.read(self.api, &mount.route(route)).await,
            false => Ok(None),
        }
    }

    /// The hashes of a mount's keys.
    pub(super) async fn subject_key_ids(&mut self, mount: &Mount) -> Result<Vec<String>, TaskError> {
        let (path, mut hashes) = (mount.route("keys"), Vec::new());
        let ids = if mount.exists {
            self.api.list(&path).await
        } else {
            Ok(Vec::new())
        };
        for id in self.permissions.tolerate(&format!("{path}/"), "list", ids)? {
            let key = self.read(mount, &format!("key/{id}")).await?.unwrap_or_default();
            hashes.extend(key["subject_key_id"].as_str().map(str::to_owned));
        }
        Ok(hashes)
    }

    /// Plans that an object has the `required` fields, and if it is new, the `defaults`. Returns the fields that it will have.
    pub(super) fn reconcile(
        &mut self,
        kind: &str,
        path: String,
        existing: Option<Value>,
        required: Value,
        defaults: Value,
    ) -> Value {
        let is_new = existing.is_none();
        // A write resets a role's other fields, so it repeats them.
        let (mut fields, mut differences) = (existing.unwrap_or(defaults), Vec::new());
        for (name, value) in required.as_object().into_iter().flatten() {
            let as_set = |list: &Value| BTreeSet::from_iter(strings(list));
            if fields[name] != *value && !(value.is_array() && as_set(&fields[name]) == as_set(value)) {
                fields[name] = value.clone();
                differences.push(name.as_str());
            }
        }
        if is_new {
            self.create(kind, path, fields.clone());
        } else if differences.is_empty() {
            self.keep(kind, path);
        } else {
            self.note_difference(kind, &path, &differences);
            self.update(kind, path, fields.clone());
        }
        fields
    }

    pub(super) fn create(&mut self, kind: &str, path: String, fields: Value) {
        self.add(kind, path, StepOutcome::Created, Some(fields));
    }

    pub(super) fn update(&mut self, kind: &str, path: String, fields: Value) {
        self.add(kind, path, StepOutcome::Updated, Some(fields));
    }

    pub(super) fn keep(&mut self, kind: &str, path: String) {
        self.add(kind, path, StepOutcome::Unchanged, None);
    }

    pub(super) fn warn(&mut self, warning: String) {
        if !self.report.warnings.contains(&warning) {
            self.report.warnings.push(warning);
        }
    }

    /// Fails unless every write is expected to succeed.
    pub(super) async fn check(&self) -> Result<(), TaskError> {
        if !self.conflicts.is_empty() && !self.permissions.has_denial() {
            return Err(TaskError::conflict(format!(
                "nothing was changed. {}. Add --update to change that",
                self.conflicts.join(". ")
            )));
        }
        self.permissions.check(self.api).await
    }

    /// Sends the writes, except in a dry run. Also returns the placeholders' values, and a new root's certificate as [`ROOT`].
    pub(super) async fn apply(mut self) -> Result<(TaskReport, BTreeMap<&'static str, String>), TaskError> {
        self.check().await?;
        let mut results = BTreeMap::<&str, String>::new();
        let step_count = if self.report.dry_run {
            0
        } else {
            self.report.steps.len()
        };
        for index in 0..step_count {
            let Some(mut fields) = self.report.steps[index].data.take() else {
                continue;
            };
            for name in ["csr", "certificate", "default"] {
                if let Some(result) = fields[name]
                    .as_str()
                    .and_then(|placeholder| results.get(placeholder))
                {
                    fields[name] = result.as_str().into();
                }
            }
            // In the query, which only a task can use for it, a policy's `allowed_parameters` need not list it.
            let renews = fields.as_object_mut().and_then(|fields| fields.remove("renews"));
            let mut request = VaultRequest::write(&self.report.steps[index].path, &fields);
            if let Some(Value::String(id)) = renews {
                request = request.query("renews", &id);
            }
            let reply = self.api.vault(request).await;
            let reply = reply.map_err(|error| race::explain(error).after(&self.report.steps[..index]))?;
            let response: Response = reply.parse().unwrap_or_default();
            let data = response.data.unwrap_or_default();
            results.extend(result_of(&data));
            if self.report.steps[index].kind == ROOT {
                results.extend(data["certificate"].as_str().map(|pem| (ROOT, pem.to_owned())));
            }
            // A later step sets the URLs (AIA), and the intermediate's path length is intended.
            let is_expected = |warning: &str| Phrase::NewCaWarning.is_in(warning);
            let warnings = response.warnings.into_iter().flatten();
            for warning in warnings.filter(|warning| !is_expected(warning)) {
                self.warn(warning);
            }
        }
        Ok((self.report, results))
    }

    fn add(&mut self, kind: &str, path: String, outcome: StepOutcome, data: Option<Value>) {
        if data.is_some() {
            self.permissions.require(&path, &["update"]);
        }
        self.report.steps.push(Step {
            kind: kind.to_owned(),
            path,
            outcome,
            data,
        });
    }

    fn note_difference(&mut self, kind: &str, path: &str, fields: &[&str]) {
        if !self.may_update {
            self.conflicts.push(format!(
                "The {kind} at {path} would change in {}",
                fields.join(", ")
            ));
        }
    }
}

/// The placeholder for which a response has the value.
fn result_of(data: &Value) -> Option<(&'static str, String)> {
    if let Some(keys_by_issuer) = data["mapping"].as_object() {
        // Each list is in the chain's order. The mount can also have the key of a parent.
        let ids = [
            strings(&data["imported_issuers"]),
            strings(&data["existing_issuers"]),
        ]
        .concat();
        let has_key = |id: &String| keys_by_issuer.get(id).is_some_and(|key_id| key_id != "");
        return Some((ISSUER_ID, ids.into_iter().find(has_key)?));
    }
    if let Some(certificate) = data["certificate"].as_str() {
        let mut chain = strings(&data["ca_chain"]);
        chain.retain(|other| other.trim() != certificate.trim());
        return Some((CHAIN, format!("{certificate}\n{}", chain.join("\n"))));
    }
    data["csr"].as_str().map(|csr| (CSR, csr.to_owned()))
}
