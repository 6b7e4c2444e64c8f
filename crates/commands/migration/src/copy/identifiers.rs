//! Asks Conclave to keep the source's accessors, UUIDs and namespace IDs, and reports those that differ afterwards.
//!
//! The effects on Terraform are those of its Vault provider 5.9.

use super::{
    change::{Change, Decision},
    fields::EARLIER_NAMES,
    namespace::NamespaceCopy,
};
use crate::{
    report::api_command,
    server::{Server, full_path},
    snapshot::{Fields, Mount, Object},
};
use conclave_client::ClientError;
use conclave_proto::views::DEFAULT_ACCESSOR;
use conclave_types::{accessor::vault_mount_prefix, shell::shell_word};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The request field with the source's identifiers. Older nodes ignore it.
pub(super) const IMPORTED: &str = "imported";

const EXISTED: &str = "Conclave already had it";
const REJECTED: &str = "the source's was used before or has another format, or a node is too old";
const NEW_ACCESSOR: &str = "it was registered with a new one";
const NOT_SUPPLIED: &str = "not imported with --credentials or --terraform-state";
const UPDATES_REFERENCES: &str = "updates references to it; change literal copies first";
const CREATES_TOKEN: &str =
    "creates its vault_token or vault_approle_auth_backend_login again, with a new value";

/// Removes the identifiers or earlier names from a rejected request, and returns whether it had any. The object then still
/// moves while a cluster is being upgraded.
pub(super) fn retries_without<T>(response: &Result<T, ClientError>, fields: &mut Fields) -> bool {
    matches!(response, Err(ClientError::Invalid(_)))
        && fields.remove(IMPORTED).or(fields.remove(EARLIER_NAMES)).is_some()
}

impl<'a> NamespaceCopy<'a> {
    /// Applies the changes of mounts, with the source's identifiers where that is possible.
    pub(super) async fn apply_mounts(&mut self, mut changes: Vec<Change<'a>>) -> Result<(), ClientError> {
        if changes.is_empty() {
            return Ok(());
        }
        let (tables, _) = self.source_server.all_mounts().await?;
        let mut expectations = Vec::new();
        for change in &mut changes {
            let entry = match &change.object {
                Object::SecretMount(path) => tables.secret.get(&format!("{path}/")),
                Object::AuthMount(path) => tables.auth.get(&format!("{path}/")),
                _ => None,
            };
            let Some(entry) = entry else { continue };
            let accessor = entry["accessor"].as_str().unwrap_or_default();
            let ids = json!({"accessor": accessor, "uuid": entry["uuid"]});
            let is_new = matches!(
                change.decision,
                Decision::Create | Decision::Replace | Decision::Adopt
            );
            let is_requested =
                vault_mount_prefix(accessor).is_some() && (is_new || self.is_unused_built_in(change));
            if is_requested && is_new {
                change.extra.insert(IMPORTED.to_owned(), ids);
            } else if is_requested {
                self.tune_ids(change, ids).await?;
            }
            if !(is_requested && self.run.options.is_dry_run) {
                expectations.push((change.object.clone(), accessor, is_new || is_requested));
            }
        }
        self.apply_and_report(changes).await?;
        for (object, accessor, is_new) in expectations {
            self.check_mount_accessor(&object, accessor, is_new).await?;
        }
        Ok(())
    }

    /// Whether it is a mount that Conclave created itself, and whose accessor nothing names. After an earlier import, clients
    /// may have stored Conclave's.
    fn is_unused_built_in(&self, change: &Change<'_>) -> bool {
        let is_unused = |mount: &Mount| {
            let mut aliases = self
                .destination
                .entities
                .values()
                .flat_map(|entity| &entity.aliases);
            mount.roles.is_empty()
                && vault_mount_prefix(&mount.accessor).is_none()
                && !aliases.any(|alias| alias.mount_accessor == mount.accessor)
                && !self
                    .destination
                    .policies
                    .values()
                    .any(|text| text.contains(&mount.accessor))
        };
        matches!(change.decision, Decision::Unchanged | Decision::Update)
            && self.record(&change.object).is_none()
            && match &change.object {
                Object::AuthMount(path) => {
                    path == "token" && self.destination.auth_mounts.get(path).is_some_and(is_unused)
                }
                _ => change.source_fields["accessor"] == DEFAULT_ACCESSOR,
            }
    }

    async fn tune_ids(&mut self, change: &mut Change<'_>, ids: Value) -> Result<(), ClientError> {
        if self.run.options.is_dry_run {
            // The default mount's store keeps its name.
            if let Object::AuthMount(path) = &change.object
                && let Some(mount) = self.destination.auth_mounts.get_mut(path)
            {
                ids["accessor"]
                    .as_str()
                    .unwrap_or_default()
                    .clone_into(&mut mount.accessor);
                change
                    .source_fields
                    .insert("accessor".to_owned(), ids["accessor"].clone());
            }
            return Ok(());
        }
        let (object, server) = (&change.object, &self.destination_server);
        match server
            .write(&format!("{}/tune", object.url_path()?), &json!({ IMPORTED: ids }))
            .await
        {
            Ok(_) | Err(ClientError::Invalid(_)) => {}
            Err(error) => return Err(error),
        }
        let fields = object.read(server, &self.destination).await?;
        object.set(&mut self.destination, fields);
        Ok(())
    }

    async fn check_mount_accessor(
        &mut self,
        object: &Object,
        source: &str,
        is_new: bool,
    ) -> Result<(), ClientError> {
        let Some(mut fields) = object.get(&self.destination) else {
            return Ok(());
        };
        // The snapshot has the name of the default mount's store.
        if fields["accessor"] == DEFAULT_ACCESSOR {
            fields = read_fields(&self.destination_server, object).await?;
        }
        let accessor = fields
            .get("accessor")
            .and_then(Value::as_str)
            .filter(|_| !(is_new && self.run.options.is_dry_run));
        if accessor != Some(source) {
            let (path, values) = (self.key(object), Some(source).zip(accessor));
            let reason = if is_new { REJECTED } else { EXISTED };
            self.report
                .changed_identifier(path, "accessor", values, reason, UPDATES_REFERENCES);
        }
        Ok(())
    }

    /// Applies the changes of child namespaces. New ones get the source's identifiers.
    pub(super) async fn apply_namespaces(&mut self, mut changes: Vec<Change<'a>>) -> Result<(), ClientError> {
        let mut expectations = Vec::new();
        for change in &mut changes {
            let mut ids = read_fields(&self.source_server, &change.object).await?;
            ids.retain(|name, _| name == "id" || name == "uuid");
            let (id, is_new) = (ids.get("id").cloned(), change.decision == Decision::Create);
            if is_new && id.is_some() {
                change.extra.insert(IMPORTED.to_owned(), ids.into());
            }
            if !(is_new && self.run.options.is_dry_run) {
                expectations.push((change.object.clone(), id, is_new));
            }
        }
        self.apply_and_report(changes).await?;
        for (object, source_id, is_new) in expectations {
            let fields = read_fields(&self.destination_server, &object).await?;
            let Some(id) = fields.get("id").filter(|id| Some(*id) != source_id.as_ref()) else {
                continue;
            };
            let reason = match source_id {
                None => "the source token may not read it",
                Some(_) if is_new => REJECTED,
                Some(_) => EXISTED,
            };
            let (path, values) = (
                self.key(&object),
                source_id.as_ref().and_then(Value::as_str).zip(id.as_str()),
            );
            self.report
                .changed_identifier(path, "namespace_id", values, reason, UPDATES_REFERENCES);
        }
        Ok(())
    }

    /// Reports the secret IDs of an AppRole role that Conclave does not have under the source's accessor.
    pub(super) async fn report_secret_id_accessors(&mut self, role: &Object) -> Result<(), ClientError> {
        let (path, namespace) = (format!("{}/secret-id", self.key(role)), &self.source.path);
        let mut imported_accessors = BTreeSet::new();
        let prefix = format!("#{path}/");
        for (source, record) in self.ledger.below(&prefix) {
            imported_accessors.insert(source.to_owned());
            if let Some(local) = record.local_accessor.as_deref().filter(|local| *local != source) {
                let next_apply = format!(
                    "creates it again, which fails for a chosen secret_id until a minute after: {} {}",
                    api_command(
                        "write",
                        namespace,
                        &format!("{}/secret-id-accessor/destroy", role.path())
                    ),
                    shell_word(&format!("secret_id_accessor={local}"))
                );
                self.report.changed_identifier(
                    path.clone(),
                    "secret_id_accessor",
                    Some((source, local)),
                    NEW_ACCESSOR,
                    &next_apply,
                );
            }
        }
        let accessors = self
            .source_server
            .names_if_listable(&format!("{}/secret-id", role.url_path()?))
            .await;
        // The list only gives a count, so one that is too large for the source must not fail the run.
        let reason = match accessors.ok().flatten().map(|accessors| {
            accessors
                .iter()
                .filter(|accessor| !imported_accessors.contains(*accessor))
                .count()
        }) {
            Some(0) => return Ok(()),
            Some(count) => format!("{count} {NOT_SUPPLIED}"),
            None => format!("any that are {NOT_SUPPLIED}"),
        };
        let next_apply = "creates each again, with a new value unless its secret_id is chosen";
        self.report
            .changed_identifier(path, "secret_id_accessor", None, &reason, next_apply);
        Ok(())
    }

    /// Reports the tokens and leases that Conclave does not have under the source's identifiers. Listing those needs `sudo`.
    pub(super) fn report_token_and_lease_ids(&mut self) {
        let path = full_path(&self.source.path, "auth/token");
        let prefix = format!("#{path}/");
        for (source, record) in self.ledger.below(&prefix) {
            if let Some(local) = record.local_accessor.as_deref().filter(|local| *local != source) {
                self.report.changed_identifier(
                    path.clone(),
                    "accessor",
                    Some((source, local)),
                    NEW_ACCESSOR,
                    CREATES_TOKEN,
                );
            }
        }
        // These apply to every namespace, and are listed once.
        if self.report.has_changed_identifier("lease_id") {
            return;
        }
        let reason = format!("any token that is {NOT_SUPPLIED}");
        for (path, identifier, reason, next_apply) in [
            ("auth/token", "accessor", reason.as_str(), CREATES_TOKEN),
            (
                "sys/wrapping",
                "wrapping_accessor",
                "wrapping tokens stay at the source",
                "creates a wrapped secret ID again, unless it has with_wrapped_accessor and was imported",
            ),
            (
                "sys/leases",
                "lease_id",
                "leases stay at the source",
                "replaces nothing; data sources get new credentials, as in every run",
            ),
            (
                "sys/mounts/{cubbyhole,identity,sys}",
                "accessor",
                "they are built in",
                "replaces nothing",
            ),
        ] {
            self.report
                .changed_identifier(path.to_owned(), identifier, None, reason, next_apply);
        }
    }
}

/// An object as the server returns it. It is empty if the token may not read it.
async fn read_fields(server: &Server, object: &Object) -> Result<Fields, ClientError> {
    match server.read::<Fields>(&object.url_path()?).await {
        Err(ClientError::Denied(_) | ClientError::Invalid(_)) => Ok(Fields::new()),
        fields => Ok(fields?.unwrap_or_default()),
    }
}
