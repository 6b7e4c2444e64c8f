//! Resolves a secret's conflict with the source's current value, and follows the source in later runs.
//!
//! The histories cannot be merged, because a version number never refers to two values. So an overwritten secret has its own
//! version numbers, and the cluster sees the import's writes as local ones. The ledger tells them apart.
//!
//! Invariant: after a run, each readable version is the current one with the source's current value and expiry, or has those
//! of the source's readable version of that number. Other versions are deleted but never destroyed, because they may be
//! Conclave's own. KV v1 has no versions, so there the value is replaced.

use super::{ledger::Record, namespace::NamespaceCopy, options::Choice};
use crate::{
    report::{Kind, Status, api_command},
    secrets::{
        destination::CopyError,
        reading::{SecretState, SecretVersions},
        source::{KvSettings, Source, duration_ms, effective_max_versions},
    },
    server::encode_path,
};
use conclave_client::ClientError;
use conclave_types::{object::Object, plaintext::Plaintext};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json, value::RawValue};
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;

/// The KV API sets an expiry only as a TTL, so it is off by the write's latency and the clock skew.
const EXPIRY_TOLERANCE_S: u64 = 10;
const KV_V2_NOTE: &str = "An overwritten KV v2 secret follows the source, but has its own version numbers, so clients \
    must not request a version by number. The source's earlier versions are not copied. The import destroys no version, \
    but a client's next write destroys those beyond the source's max_versions.";
const KV_V1_NOTE: &str = "An overwritten KV v1 secret does not follow the source: each new value needs --overwrite, \
    and --prune does not delete it.";

impl NamespaceCopy<'_> {
    /// Requires `--overwrite`, unless the secret is as an earlier run's overwrite left it.
    pub(super) async fn overwrite_secret(
        &mut self,
        source: &Source,
        destination: &Source,
        mount: &str,
        name: &str,
        conflict: String,
    ) -> Result<(Status, String), ClientError> {
        let (label, path) = (
            self.secret_path(mount, name),
            encode_path(name).unwrap_or_default(),
        );
        let mut local = destination.state(&path).await?.unwrap_or_default();
        if !self.is_as_overwritten(&label, &local)
            && self.run.options.choices.of(&label) != Some(Choice::Overwrite)
        {
            let changes = self.describe_local_changes(source, mount, name).await?;
            return Ok((Status::Conflict, conflict + changes));
        }
        let Some(original) = source.state(&path).await? else {
            return Ok((Status::Conflict, conflict));
        };
        let mut overwrite = Overwrite {
            source,
            destination,
            path: &path,
            original: &original,
            is_dry_run: self.run.options.is_dry_run,
            is_changed: false,
        };
        let deleted_versions = match overwrite.run(&mut local).await {
            Err(ClientError::Invalid(reason)) => return Ok((Status::Rejected, reason)),
            result => result?,
        };
        self.record_overwritten(destination, &label, &local).await?;
        self.report.values_overwritten();
        self.report_destroyed_versions(
            mount,
            name,
            &original.versions,
            &local.versions,
            &deleted_versions,
        );

        let (detail, note) = match source.has_versions {
            true => ("overwritten", KV_V2_NOTE),
            false => ("overwritten; KV v1 retains no earlier value", KV_V1_NOTE),
        };
        self.report.note(note);
        let mut detail = detail.to_owned();
        if !deleted_versions.is_empty() {
            detail += &format!(
                "; the import recoverably deletes the versions that differ from the source's: {}",
                list(&deleted_versions)
            );
        }
        let status = match overwrite.is_changed {
            true => Status::Updated,
            false => Status::Unchanged,
        };
        Ok((status, detail))
    }

    /// Whether no one has changed the secret since an import overwrote it. KV v1 cannot show that.
    pub(super) fn is_as_overwritten(&self, label: &str, local: &SecretState) -> bool {
        self.ledger.get(&format!("#{label}")).is_some_and(|record| {
            // Older imports recorded only the version.
            record.version == Some(local.versions.current_version)
                && record
                    .digest
                    .as_ref()
                    .is_none_or(|recorded| *recorded == digest(local))
        })
    }

    pub(super) async fn record_overwritten(
        &mut self,
        destination: &Source,
        label: &str,
        local: &SecretState,
    ) -> Result<(), ClientError> {
        let record = Record {
            namespace: self.source.path.clone(),
            version: destination.has_versions.then_some(local.versions.current_version),
            digest: Some(digest(local)),
            ..Record::default()
        };
        self.ledger.set(format!("#{label}"), Some(record));
        self.ledger.save().await
    }

    /// Any deleted version may have the value of a destroyed one, so the operator must choose. In a dry run,
    /// `deleted_versions` are still readable in `local`.
    fn report_destroyed_versions(
        &mut self,
        mount: &str,
        name: &str,
        original: &SecretVersions,
        local: &SecretVersions,
        deleted_versions: &BTreeSet<u32>,
    ) {
        let destroyed = original.matching(|state| state.destroyed);
        let mut recoverable = &local.matching(|state| !state.destroyed) - &local.readable(Timestamp::now());
        recoverable.extend(deleted_versions);
        if destroyed.is_empty() || recoverable.is_empty() {
            return;
        }
        let status = match self.run.options.destroys_versions {
            true => Status::Rejected,
            false => Status::DeletedAtSource,
        };
        let detail = format!(
            "it is destroyed at the source, but version {} can be undeleted in Conclave; --destroy-versions skips an \
             overwritten secret, whose numbers differ, so destroy each with: {} versions=NUMBER",
            list(&recoverable),
            api_command("write", &self.source.path, &format!("{mount}/destroy/{name}"))
        );
        let label = format!("{} (version {})", self.secret_path(mount, name), list(&destroyed));
        self.report.record(Kind::Version, label, status, detail);
    }
}

/// The writes to one secret. `ClientError::Invalid` affects only this secret.
struct Overwrite<'o> {
    source: &'o Source,
    destination: &'o Source,
    /// The secret's URL-encoded name.
    path: &'o str,
    /// The secret at the source.
    original: &'o SecretState,
    is_dry_run: bool,
    is_changed: bool,
}

impl Overwrite<'_> {
    /// Returns the versions that it deletes, and keeps `local` up to date.
    async fn run(&mut self, local: &mut SecretState) -> Result<BTreeSet<u32>, ClientError> {
        let original = self.original;
        let readable = original.versions.readable(Timestamp::now());
        let has_value =
            !self.source.has_versions || readable.contains(&self.original.versions.current_version);
        let has_same_value = has_value && self.copy_current_value(local).await?;
        let mut outdated_versions = BTreeSet::new();
        for version in local.versions.readable(Timestamp::now()) {
            let is_current = version == local.versions.current_version;
            if is_current && has_same_value {
                continue;
            }
            let is_same = (has_value || !is_current)
                && readable.contains(&version)
                && is_same_expiry(
                    local.versions.deletion_time(version),
                    self.original.versions.deletion_time(version),
                )
                && self.local_value(local, version).await? == Some(self.source_value(version).await?);
            if !is_same {
                outdated_versions.insert(version);
            }
        }
        if !outdated_versions.is_empty() {
            self.write("delete/", &json!({ "versions": outdated_versions }), local)
                .await?;
        }
        self.write_settings(&original.settings, local).await?;
        if has_same_value && !self.has_same_expiry(local) {
            let reason = "it was overwritten, but does not expire when it does at the source; check the mount's \
                          delete_version_after, and this host's clock";
            return Err(ClientError::Invalid(reason.to_owned()));
        }
        Ok(outdated_versions)
    }

    /// Returns whether the current version has the source's value afterwards, which a dry run does not achieve.
    async fn copy_current_value(&mut self, local: &mut SecretState) -> Result<bool, ClientError> {
        #[derive(Serialize)]
        struct Version<'v> {
            data: &'v RawValue,
            options: Value,
        }
        let value = self.source_value(self.original.versions.current_version).await?;
        if self.has_same_expiry(local)
            && self
                .local_value(local, local.versions.current_version)
                .await?
                .as_ref()
                == Some(&value)
        {
            return Ok(true);
        }
        self.check_mount_ttl()?;
        // An object with only the field `value` is stored as that field's text.
        let object = Object::of_value(&value);
        let data: &RawValue = serde_json::from_str(object.as_str()).expect("an object is JSON");
        let options = json!({ "cas": local.versions.current_version });
        match self.source.has_versions {
            true => {
                let (original, former_settings) = (self.original, local.settings.clone());
                let settings = self.settings_for_new_version(local);
                self.write_settings(&settings, local).await?;
                let result = self.write("data/", &Version { data, options }, local).await;
                let settings = match result {
                    Ok(()) => &original.settings,
                    Err(_) => &former_settings,
                };
                result.and(self.write_settings(settings, local).await)?;
            }
            false => self.write("", &data, local).await?,
        }
        let is_same = self
            .local_value(local, local.versions.current_version)
            .await?
            .as_ref()
            == Some(&value);
        if !is_same && !self.is_dry_run {
            let reason = "it has a different value after it was overwritten";
            return Err(ClientError::Invalid(reason.to_owned()));
        }
        Ok(is_same && !self.is_dry_run)
    }

    /// Fails if the mount's TTL, which caps that of a new version, would expire it before the source's current version.
    fn check_mount_ttl(&self) -> Result<(), ClientError> {
        // A dry run has not copied the mount's configuration.
        let mount = if self.is_dry_run {
            self.source
        } else {
            self.destination
        };
        let rules = mount.rules.as_ref();
        let Some(ttl_ms) = rules.and_then(|rules| duration_ms(&rules.delete_version_after)) else {
            return Ok(());
        };
        let versions = &self.original.versions;
        let expires_in_time = versions
            .deletion_time(versions.current_version)
            .is_some_and(|time| {
                let remaining_s = time.as_second() - Timestamp::now().as_second();
                u64::try_from(remaining_s).unwrap_or(0) <= ttl_ms / 1000 + EXPIRY_TOLERANCE_S
            });
        if expires_in_time {
            return Ok(());
        }
        let reason = "it is not overwritten, because the mount's delete_version_after would expire the value earlier \
                      than at the source; write it again at the source, or clear that setting on both servers";
        Err(ClientError::Invalid(reason.to_owned()))
    }

    fn has_same_expiry(&self, local: &SecretState) -> bool {
        let expiry = |versions: &SecretVersions| versions.deletion_time(versions.current_version);
        is_same_expiry(expiry(&local.versions), expiry(&self.original.versions))
    }

    /// The temporary settings under which a write destroys no version, and expires when the source's current version does.
    fn settings_for_new_version(&self, local: &SecretState) -> Value {
        let mut settings = local.settings.clone();
        let versions = &self.original.versions;
        let ttl_s = versions
            .deletion_time(versions.current_version)
            .map_or(0, |time| (time.as_second() - Timestamp::now().as_second()).max(1));
        settings["delete_version_after"] = format!("{ttl_s}s").into();

        let rules = KvSettings::deserialize(&local.settings).unwrap_or_default();
        let limit = effective_max_versions(&rules, self.destination.rules.as_ref());
        let oldest = local.versions.matching(|state| !state.destroyed).pop_first();
        if let Some((oldest, newest)) = oldest.zip(local.versions.matching(|_| true).pop_last()) {
            let required_limit = (newest - oldest).saturating_add(2);
            if limit.is_none_or(|limit| limit < required_limit) {
                settings["max_versions"] = required_limit.into();
            }
        }
        settings
    }

    /// `settings` is null for KV v1, and for a secret that does not exist.
    async fn write_settings(&mut self, settings: &Value, local: &mut SecretState) -> Result<(), ClientError> {
        if settings.is_null() || *settings == local.settings {
            return Ok(());
        }
        let mut settings = settings.clone();
        if let Some(version) = local.required_metadata_cas {
            settings["metadata_cas"] = version.into();
        }
        self.write("metadata/", &settings, local).await
    }

    async fn write(
        &mut self,
        route: &str,
        body: &impl Serialize,
        local: &mut SecretState,
    ) -> Result<(), ClientError> {
        self.is_changed = true;
        if !self.is_dry_run {
            let path = format!("{}/{route}{}", self.destination.path, self.path);
            self.destination.server.write(&path, body).await?;
            *local = self.destination.state(self.path).await?.unwrap_or_default();
        }
        Ok(())
    }

    async fn source_value(&self, version: u32) -> Result<Plaintext, ClientError> {
        let value = read(self.source, self.path, version, &self.original.versions).await?;
        value.ok_or_else(|| {
            ClientError::Invalid(
                "it cannot be overwritten, because the source did not return a value".to_owned(),
            )
        })
    }

    async fn local_value(&self, local: &SecretState, version: u32) -> Result<Option<Plaintext>, ClientError> {
        read(self.destination, self.path, version, &local.versions).await
    }
}

async fn read(
    mount: &Source,
    path: &str,
    version: u32,
    versions: &SecretVersions,
) -> Result<Option<Plaintext>, ClientError> {
    match mount.version_value(path, version, Some(versions)).await {
        Ok(value) => Ok(Some(value)),
        Err(CopyError::Secret(_)) => Ok(None),
        Err(CopyError::All(error)) => Err(error),
    }
}

fn is_same_expiry(local: Option<Timestamp>, original: Option<Timestamp>) -> bool {
    match (local, original) {
        (Some(local), Some(original)) => {
            local.as_second().abs_diff(original.as_second()) <= EXPIRY_TOLERANCE_S
        }
        _ => local == original,
    }
}

/// Changes when a user deletes or restores a version or changes the metadata, but not when a version expires.
fn digest(secret: &SecretState) -> String {
    let versions = secret
        .versions
        .matching(|state| !state.destroyed && state.deletion_time.is_empty());
    hex::encode(&Sha256::digest(format!("{} {}", list(&versions), secret.settings))[..16])
}

pub(super) fn list<'v>(versions: impl IntoIterator<Item = &'v u32>) -> String {
    Vec::from_iter(versions.into_iter().map(u32::to_string)).join(", ")
}
