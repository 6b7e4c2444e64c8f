//! Copies the connections, dynamic roles and static roles of a database mount.
//!
//! Connections and static roles are created with `hold_rotation`, because the source still rotates their passwords. Only the
//! operator ends that hold, and no later run restores it.

use super::{dependency_obstacle, has_moved, root_credential::RootCredential};
use crate::{
    copy::{
        engines::{MountPair, Outcome, WriteOnly, text_field},
        namespace::NamespaceCopy,
    },
    report::{Kind, Status, api_command},
    server::Server,
    snapshot::{Fields, normalize::is_unset},
};
use conclave_client::ClientError;
use conclave_migration_snapshot::connection_url::{PASSWORD_TEMPLATE, separate_password};
use reqwest::StatusCode;
use serde_json::Value;
use std::collections::BTreeMap;
use zeroize::Zeroizing;

const PLUGINS: [&str; 7] = [
    "postgresql-database-plugin",
    "mysql-database-plugin",
    "mysql-aurora-database-plugin",
    "mysql-rds-database-plugin",
    "mysql-legacy-database-plugin",
    "redis-database-plugin",
    "valkey-database-plugin",
];
const HOLD: &str = "hold_rotation";
const LAST_ROTATION: &str = "last_vault_rotation";
/// The fields of a read that are state, or that describe only the last write.
const STATE_FIELDS: [&str; 11] = [
    LAST_ROTATION,
    "next_vault_rotation",
    "rotation_state",
    "last_error",
    "unverified_reason",
    "password_set",
    "private_key_set",
    "verify_connection",
    "plugin_version",
    "running_plugin_version",
    "skip_import_rotation",
];

/// The status of each connection by name. `None` if the token may not list them.
type ConnectionStatuses = Option<BTreeMap<String, Status>>;

impl NamespaceCopy<'_> {
    pub(super) async fn copy_database_mount(&mut self, mut mount: MountPair) -> Result<(), ClientError> {
        mount.reduce_to_settings = reduce_to_settings;
        let mount = &mount;
        let connection_names = self
            .list_engine_objects(mount, Kind::Connection, "config")
            .await?;
        let mut statuses = BTreeMap::new();
        for name in connection_names.iter().flatten() {
            let route = format!("config/{name}");
            let outcome = match self.read_source_object(mount, &route).await? {
                Ok(None) => continue,
                Ok(Some(fields)) => self.copy_connection(mount, &route, fields).await?,
                Err(outcome) => outcome,
            };
            statuses.insert(
                name.clone(),
                self.finish_dynamic_object(mount, Kind::Connection, &route, outcome),
            );
        }
        let statuses = connection_names.is_some().then_some(statuses);
        self.copy_database_roles(mount, Kind::DynamicRole, "roles", &statuses)
            .await?;
        self.copy_database_roles(mount, Kind::StaticRole, "static-roles", &statuses)
            .await?;
        match connection_names {
            Some(names) => {
                self.prune_engine_objects(mount, Kind::Connection, "config", &names)
                    .await
            }
            None => Ok(()),
        }
    }

    /// A connection whose test fails with a secret from Terraform's state moves without that secret.
    async fn copy_connection(
        &mut self,
        mount: &MountPair,
        route: &str,
        fields: Fields,
    ) -> Result<Outcome, ClientError> {
        let outcome = self.write_connection(mount, route, fields).await?;
        let path = format!("{}/{route}", mount.path);
        let detail = format!(
            "it may be stale, because Conclave rejected the connection: {}",
            outcome.detail
        );
        if outcome.status == Status::Rejected
            && self.finish_state_secrets(&path, Status::NotCopied, &detail)
            && let Ok(Some(fields)) = self.read_source_object(mount, route).await?
        {
            return self.write_connection(mount, route, fields).await;
        }
        Ok(outcome)
    }

    async fn write_connection(
        &mut self,
        mount: &MountPair,
        route: &str,
        mut fields: Fields,
    ) -> Result<Outcome, ClientError> {
        let plugin = text(&fields, "plugin_name");
        if !PLUGINS.contains(&plugin) {
            return Ok(Outcome::held(
                Status::Unsupported,
                format!("Conclave does not have the plugin {plugin}"),
            ));
        }
        let verifies = fields.get("verify_connection") != Some(&Value::Bool(false));
        reduce_to_settings(&mut fields);
        let credential = take_root_credential(&mut fields);
        // Vault returns MySQL's client key, but not PostgreSQL's.
        let mysql_key = take_text(&mut fields, "tls_certificate_key");
        let (path, source_fields) = (format!("{}/{route}", mount.path), fields.clone());
        let mut plan = self
            .plan_root_credential(mount, route, &mut fields, credential)
            .await?;
        let label = self.engine_label(mount, route);
        let private_key = self
            .run
            .options
            .credentials
            .get(&label, "private_key")
            .first()
            .copied();
        let stored_flag = |name: &str| {
            plan.stored
                .as_ref()
                .map(|stored| stored.get(name) == Some(&Value::Bool(true)))
        };
        let (has_private_key, is_held) = (stored_flag("private_key_set"), stored_flag(HOLD));
        let lacks_key = has_private_key != Some(true) && private_key.is_none();
        let private_key = private_key.or(self.state_secret(&path, "private_key", &source_fields, lacks_key));
        let is_tested = verifies && plan.is_complete;
        if has_private_key != Some(true) || self.overwrites(&label) {
            match (mysql_key, private_key) {
                (Some(key), _) => plan.write_only.add_secret("tls_certificate_key", &key),
                (None, Some(key)) => plan.write_only.add_secret("private_key", key),
                (None, None)
                    if has_private_key != Some(true) && !text(&fields, "tls_certificate").is_empty() =>
                {
                    let detail = "the source does not reveal the key of its client certificate; supply private_key with --credentials";
                    return Ok(Outcome::held(Status::NotCopied, detail));
                }
                (None, None) => {}
            }
        }
        plan.verifies = verifies;
        let settings = &mut plan.write_only.settings;
        settings.insert("verify_connection".to_owned(), is_tested.into());
        settings.extend(is_held.is_none().then(|| (HOLD.to_owned(), true.into())));
        let is_untested = !verifies && plan.write_only.has_secret();
        let notes = is_untested
            .then(|| "its credentials were not tested, because verify_connection is off".to_owned());
        let outcome = self
            .write_with_root_credential(mount, route, fields, plan)
            .await?;
        if has_moved(outcome.status) && is_tested && !self.run.options.is_dry_run {
            self.finish_state_secrets(&path, Status::Created, "");
        }
        if has_moved(outcome.status) && is_held != Some(false) {
            self.note_held_rotation(mount);
        }
        Ok(outcome.with_notes(notes.into_iter().collect()))
    }

    async fn copy_database_roles(
        &mut self,
        mount: &MountPair,
        kind: Kind,
        directory: &str,
        connections: &ConnectionStatuses,
    ) -> Result<(), ClientError> {
        let Some(names) = self.list_engine_objects(mount, kind, directory).await? else {
            return Ok(());
        };
        for name in &names {
            let route = format!("{directory}/{name}");
            let outcome = match self.read_source_object(mount, &route).await? {
                Ok(None) => continue,
                Ok(Some(mut fields)) => match self.role_obstacle(mount, &fields, connections) {
                    Some(outcome) => outcome,
                    None if kind == Kind::StaticRole => self.copy_static_role(mount, name, fields).await?,
                    None => {
                        reduce_to_settings(&mut fields);
                        self.write_engine_object(mount, kind, &route, fields, false)
                            .await?
                    }
                },
                Err(outcome) => outcome,
            };
            self.finish_dynamic_object(mount, kind, &route, outcome);
        }
        self.prune_engine_objects(mount, kind, directory, &names).await
    }

    fn role_obstacle(
        &self,
        mount: &MountPair,
        role: &Fields,
        connections: &ConnectionStatuses,
    ) -> Option<Outcome> {
        let credential_type = text(role, "credential_type");
        if !["", "password"].contains(&credential_type) {
            let detail = format!("Conclave does not have the credential type {credential_type}");
            return Some(Outcome::held(Status::Unsupported, detail));
        }
        let name = text(role, "db_name");
        let label = self.engine_label(mount, &format!("config/{name}"));
        match connections.as_ref().map(|statuses| statuses.get(name)) {
            Some(Some(status)) => dependency_obstacle(&label, *status),
            Some(None) => Some(Outcome::held(
                Status::NotCopied,
                format!("the source does not list {label}"),
            )),
            None => dependency_obstacle(&label, Status::Unreadable)
                .map(|outcome| outcome.required_if(self.requires_engine(mount))),
        }
    }

    async fn copy_static_role(
        &mut self,
        mount: &MountPair,
        name: &str,
        mut fields: Fields,
    ) -> Result<Outcome, ClientError> {
        let route = format!("static-roles/{name}");
        let stored: Option<Value> = match mount.exists {
            true => mount.destination.read(&mount.url(&route)).await?,
            false => None,
        };
        let is_held = stored.as_ref().is_none_or(|role| role[HOLD] == true);
        reduce_to_settings(&mut fields);
        let mut write_only = WriteOnly::default();
        write_only
            .settings
            .extend(is_held.then(|| (HOLD.to_owned(), true.into())));
        let write =
            self.write_engine_object_with(mount, Kind::StaticRole, &route, fields, false, &write_only);
        let mut outcome = write.await?;
        if !has_moved(outcome.status) {
            return Ok(outcome);
        }
        if is_held {
            self.note_held_rotation(mount);
        }
        let is_stored = stored.is_some() || !self.run.options.is_dry_run;
        let Outcome { status, detail, .. } =
            self.copy_static_password(mount, name, is_held, is_stored).await?;
        if status != Status::Unchanged && (outcome.status == Status::Unchanged || !has_moved(status)) {
            outcome.status = status;
        }
        Ok(outcome.with_notes(vec![detail]))
    }

    /// Gives a held role the source's password, and compares both. `is_stored` is false if a dry run would create the role.
    async fn copy_static_password(
        &self,
        mount: &MountPair,
        name: &str,
        is_held: bool,
        is_stored: bool,
    ) -> Result<Outcome, ClientError> {
        let url_path = mount.url(&format!("static-creds/{name}"));
        let response = mount.source.get(&url_path).await?;
        let Some(password) = text_field(&response, "password") else {
            let label = self.engine_label(mount, &format!("static-creds/{name}"));
            let detail = format!(
                "its password was not copied, because reading {label} failed: {}",
                response.refusal()
            );
            return Ok(Outcome::held(Status::Unreadable, detail));
        };
        if !is_held {
            let detail = "Conclave has started to rotate it, but the source does too; delete the role there, or seal the source";
            return Ok(Outcome::held(Status::Differs, detail));
        }
        if is_stored && read_password(&mount.destination, &url_path).await?.as_ref() == Some(&password) {
            return Ok(Outcome::held(Status::Unchanged, ""));
        }
        if self.run.options.is_dry_run {
            return Ok(Outcome::held(Status::Updated, ""));
        }
        let mut write_only = WriteOnly::default();
        write_only.add_secret("password", &password);
        let mut fields = Fields::from_iter([(HOLD.to_owned(), true.into())]);
        fields.extend(
            text_field(&response, LAST_ROTATION).map(|time| (LAST_ROTATION.to_owned(), time.as_str().into())),
        );
        let role_path = mount.url(&format!("static-roles/{name}"));
        match mount
            .destination
            .write(&role_path, &write_only.body(&fields))
            .await
        {
            Ok(_) if read_password(&mount.destination, &url_path).await?.as_ref() == Some(&password) => {
                Ok(Outcome::held(Status::Updated, ""))
            }
            Ok(_) => Ok(Outcome::held(
                Status::Differs,
                "Conclave returns a different password",
            )),
            Err(ClientError::Invalid(reason)) => Ok(Outcome::held(Status::Rejected, reason)),
            Err(error) => Err(error),
        }
    }

    fn note_held_rotation(&mut self, mount: &MountPair) {
        let command = api_command(
            "write",
            &self.source.path,
            &format!("{}/start-rotation", mount.path),
        );
        self.report.note(format!(
            "Conclave does not rotate the imported passwords in {}, and has each static role's as of this run. When the source \
             has stopped rotating them, run: {command}",
            self.engine_label(mount, "")
        ));
    }
}

/// `None` if the role has no password yet.
async fn read_password(server: &Server, url_path: &str) -> Result<Option<Zeroizing<String>>, ClientError> {
    let response = server.get(url_path).await?;
    match response.status {
        StatusCode::OK | StatusCode::BAD_REQUEST | StatusCode::NOT_FOUND => {
            Ok(text_field(&response, "password"))
        }
        _ => Err(response.refusal()),
    }
}

/// Turns what either server returns for an object into the fields that a write takes.
fn reduce_to_settings(fields: &mut Fields) {
    fields.retain(|name, _| !STATE_FIELDS.contains(&name.as_str()));
    if let Some(Value::Object(mut details)) = fields.remove("connection_details") {
        // Vault's UI and the Vault Config Operator send these to every plugin. Vault stores them, but they have no effect.
        details.retain(|name, value| match name.as_str() {
            "backend" | "root_credentials_rotate_statements" => false,
            "disable_escaping" => !is_unset(value),
            _ => true,
        });
        fields.extend(details);
        // A driver rejects what it does not know, and these Enterprise settings differ between Vault's versions.
        fields.retain(|name, value| {
            !(["rotation_policy", "skip_static_import"].contains(&name.as_str()) && is_unset(value))
        });
    }
    if let Some(statements) = fields.remove("root_credentials_rotate_statements") {
        fields.insert("root_rotation_statements".to_owned(), statements);
    }
}

/// Moves a password out of a connection's URL.
fn take_root_credential(fields: &mut Fields) -> RootCredential {
    let mut credential = RootCredential {
        account_field: "username",
        secret_field: "password",
        is_needed: true,
        revealed_secret: None,
    };
    if let Some(returned_url) = take_text(fields, "connection_url") {
        let (url, password) = separate_password(&returned_url);
        (credential.is_needed, credential.revealed_secret) = (url.contains(PASSWORD_TEMPLATE), password);
        fields.insert("connection_url".to_owned(), url.into());
    }
    credential
}

fn text<'a>(fields: &'a Fields, name: &str) -> &'a str {
    fields.get(name).and_then(Value::as_str).unwrap_or_default()
}

/// Removes a field, and returns its text unless that is empty.
fn take_text(fields: &mut Fields, name: &str) -> Option<Zeroizing<String>> {
    match fields.remove(name)? {
        Value::String(text) if !text.is_empty() => Some(Zeroizing::new(text)),
        _ => None,
    }
}
