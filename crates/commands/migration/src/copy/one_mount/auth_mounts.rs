//! Creates the AppRole mounts that have roles, and pairs the accessors of both servers.

use super::access::AccessCopy;
use crate::{
    secrets::outcome::Outcome,
    server::{Mounts, encode_path},
    snapshot::{Fields, Object},
};
use conclave_client::ClientError;
use serde_json::Value;

/// An AppRole mount whose roles can be copied.
pub(super) struct AppRoleMount {
    /// Its path below `auth/`.
    pub(super) path: String,
    pub(super) role_names: Vec<String>,
    /// Whether this run created it, or a dry run would have.
    pub(super) is_new: bool,
}

/// The fields of a mount that are copied. A dry run keeps the source's accessor as a placeholder.
const COPIED_FIELDS: [&str; 5] = [
    "accessor",
    "default_lease_ttl",
    "max_lease_ttl",
    "token_type",
    "type",
];

impl AccessCopy<'_> {
    pub(super) async fn copy_auth_mounts(
        &mut self,
        tables: &Mounts,
    ) -> Result<Vec<AppRoleMount>, ClientError> {
        let mut mounts = Vec::new();
        for (path, entry) in tables.auth.iter().filter(|(_, entry)| entry["type"] == "approle") {
            mounts.extend(self.copy_auth_mount(path.trim_end_matches('/'), entry).await?);
        }
        for (path, source) in &self.source.namespace.auth_mounts {
            let destination = self.destination.namespace.auth_mounts.get(path);
            if let Some(destination) = destination.filter(|mount| mount.engine == source.engine) {
                self.accessors.insert(&source.accessor, &destination.accessor);
            }
        }
        Ok(mounts)
    }

    /// `None` if the mount is left out, cannot be created, or exists with another type or other settings.
    async fn copy_auth_mount(
        &mut self,
        path: &str,
        entry: &Value,
    ) -> Result<Option<AppRoleMount>, ClientError> {
        let role_names = match encode_path(path) {
            Some(url_path) => self.source.server.names(&format!("auth/{url_path}/role")).await?,
            None => None,
        };
        let Some(role_names) = role_names else {
            self.report.note(format!(
                "Roles of auth/{path} were left out: the source token may not list them."
            ));
            return Ok(None);
        };
        if role_names.is_empty() {
            self.report
                .note(format!("auth/{path} was left out: it has no roles."));
            return Ok(None);
        }
        let object = Object::AuthMount(path.to_owned());
        let mut source_fields = object.mount_from_entry(self.source.server, entry.clone()).await?;
        source_fields.retain(|name, _| COPIED_FIELDS.contains(&name.as_str()));
        let outcome = match object
            .read(self.destination.server, &self.destination.namespace)
            .await?
        {
            Some(destination_fields) => compare(&source_fields, &destination_fields),
            None => self.write(&object, &source_fields).await?,
        };
        let (is_new, is_same) = (outcome == Outcome::Copied, outcome == Outcome::Alike);
        if !is_same {
            self.report.record("login", format!("auth/{path}"), outcome);
        }
        Ok((is_new || is_same).then(|| AppRoleMount {
            path: path.to_owned(),
            role_names,
            is_new,
        }))
    }
}

fn compare(source: &Fields, destination: &Fields) -> Outcome {
    let differs = |name: &str| source.get(name) != destination.get(name);
    Outcome::Differs(if differs("type") {
        "a different auth method is enabled at this path".to_owned()
    } else if differs("token_type") {
        format!(
            "its token type is different, so its roles were not copied; the source has token_type={}",
            source["token_type"].as_str().unwrap_or_default()
        )
    } else if differs("default_lease_ttl") || differs("max_lease_ttl") {
        format!(
            "its token TTLs are different, so its roles were not copied; the source has default_lease_ttl={} \
             max_lease_ttl={}",
            source["default_lease_ttl"], source["max_lease_ttl"]
        )
    } else {
        return Outcome::Alike;
    })
}
