//! Reads names, metadata and values from a KV mount of Vault or OpenBao.

use super::{
    destination::{self, CopyError, Destination, changed_at_source, source_error},
    outcome::{ImportResult, Outcome},
    reading::{SecretState, SecretVersions, SourceReading, ValueDigest, VersionState},
    undelete::UndeleteLog,
};
use crate::server::{Page, Server, encode_path, full_path};
use conclave_client::ClientError;
use conclave_proto::kinds::EngineKind;
use conclave_proto::messages::{
    Base64Value, ExpiryAction, ImportMetadata, ImportSecret, ImportVersion, SourceVersionState,
};
use conclave_types::{object::Object, plaintext::Plaintext};
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::{json, value::RawValue};
use std::{cell::RefCell, collections::BTreeMap, rc::Rc};

/// The source KV mount.
pub struct Source {
    pub server: Server,
    /// The mount's URL-encoded path in its namespace, without a trailing slash.
    pub path: String,
    /// The mount's path from the root namespace.
    pub(super) full_mount: String,
    /// Identifies the mount across servers, even after the mount or its server moves.
    pub id: String,
    /// Whether it is KV v2.
    pub has_versions: bool,
    /// The mount's configuration. `None` if the token may not read it.
    pub rules: Option<KvSettings>,
    /// Whether the token may look itself up, as almost all may. That reveals when it has expired.
    can_look_up_token: bool,
    /// Set if deleted versions are copied with their values.
    pub undeletions: Option<Rc<dyn UndeleteLog>>,
}

/// The version settings of a KV v2 mount or secret.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct KvSettings {
    pub max_versions: u32,
    pub cas_required: bool,
    pub delete_version_after: String,
}

/// A KV v2 secret's metadata.
#[derive(Deserialize)]
struct Metadata {
    current_version: u32,
    versions: Option<BTreeMap<u32, VersionState>>,
    #[serde(flatten)]
    rules: KvSettings,
    custom_metadata: Option<BTreeMap<String, String>>,
    #[serde(default)]
    current_metadata_version: u64,
    #[serde(default)]
    metadata_cas_required: bool,
}

/// Vault's default for `max_versions`.
const DEFAULT_MAX_VERSIONS: u32 = 10;
/// The placeholder for the write time of a KV v1 value, which has none.
const KV_V1_WRITE_TIME: &str = "kv version 1";

impl Source {
    /// Finds a KV mount in the server's namespace.
    pub async fn open(server: Server, namespace: &str, mount: &str) -> Result<Self, ClientError> {
        let name = mount.trim_matches('/');
        let mounts = server.mounts().await?;
        let Some(mount_entry) = mounts.secret.get(&format!("{name}/")) else {
            let reason =
                format!("the source shows no mount {name:?} to this token; check --mount and --namespace");
            return Err(ClientError::NotFound(reason));
        };
        let engine = mount_entry["type"].as_str().unwrap_or_default();
        // `generic` is the original name of KV v1.
        if EngineKind::parse(engine) != Some(EngineKind::Kv) {
            let reason = format!("{name:?} at the source is not a KV mount: its type is {engine:?}");
            return Err(ClientError::Invalid(reason));
        }
        let unaddressable = || ClientError::Invalid(format!("{name:?} is not a valid mount path"));
        let mut source = Self {
            path: encode_path(name).ok_or_else(unaddressable)?,
            full_mount: full_path(namespace, name),
            id: match mount_entry["accessor"].as_str() {
                None | Some("") => full_path(namespace, name),
                Some(accessor) => accessor.to_owned(),
            },
            has_versions: mount_entry["options"]["version"] == "2",
            rules: Some(KvSettings::default()),
            can_look_up_token: server.is_token_valid().await?,
            undeletions: None,
            server,
        };
        if source.has_versions {
            source.rules = match source.server.read(&format!("{}/config", source.path)).await {
                Ok(rules) => Some(rules.unwrap_or_default()),
                Err(ClientError::Denied(_)) => None,
                Err(error) => return Err(error),
            };
        }
        Ok(source)
    }

    /// Lists one page of a folder. Returns `None` if the token may not list it.
    pub async fn list(&self, prefix: &str, after: &str) -> Result<Option<Page>, ClientError> {
        let Some(prefix) = encode_path(prefix) else {
            return Ok(None);
        };
        let metadata = if self.has_versions { "metadata/" } else { "" };
        let path = format!("{}/{metadata}{prefix}", self.path);
        match self.server.list(&path, after).await {
            Err(ClientError::Denied(_)) => self.check_token().await.map(|()| None),
            page => page.map(Some),
        }
    }

    /// Fails if the token has expired. Otherwise all remaining secrets would be reported as unreadable.
    pub async fn check_token(&self) -> Result<(), ClientError> {
        if self.can_look_up_token && !self.server.is_token_valid().await? {
            return Err(ClientError::Denied(
                "the source token has expired or was revoked".to_owned(),
            ));
        }
        Ok(())
    }

    /// Copies one secret.
    pub async fn copy(&self, name: &str, to: &Destination) -> Result<ImportResult, ClientError> {
        Ok(self.copy_and_record(name, to).await?.0)
    }

    /// Copies one secret, and also returns what was read of it.
    pub(crate) async fn copy_and_record(
        &self,
        name: &str,
        to: &Destination,
    ) -> Result<(ImportResult, SourceReading), ClientError> {
        let (import_result, reading) = self.copy_once(name, to, None).await?;
        let (Some(version), Some(log)) = (import_result.left_undeleted, &self.undeletions) else {
            return Ok((import_result, reading));
        };
        match self.delete_again(name, &[version], to.is_dry_run).await {
            Err(ClientError::Denied(reason)) => {
                return Ok((ImportResult::secret(name, Outcome::Refused(reason)), reading));
            }
            note => note?.iter().for_each(|note| log.report(note)),
        }
        self.copy_once(name, to, Some(version)).await
    }

    /// `deleted_again` is a version that has just been deleted, or that a dry run would have deleted.
    async fn copy_once(
        &self,
        name: &str,
        to: &Destination,
        deleted_again: Option<u32>,
    ) -> Result<(ImportResult, SourceReading), ClientError> {
        let not_copied = |outcome| Ok((ImportResult::secret(name, outcome), SourceReading::default()));
        let Some(path) = encode_path(name) else {
            return not_copied(Outcome::Refused(
                "its name is not valid in a Vault path".to_owned(),
            ));
        };
        let description = match self.has_versions {
            true => self.metadata(name, &path).await,
            false => Ok((self.describe_kv_v1_secret(name), None)),
        };
        let (mut secret, versions) = match description {
            Ok(description) => description,
            Err(CopyError::Secret(outcome)) => {
                if outcome == Outcome::Unreadable {
                    self.check_token().await?;
                }
                return not_copied(outcome);
            }
            Err(CopyError::All(error)) => return Err(error),
        };
        for version in &mut secret.versions {
            if deleted_again.is_some() && version.version == deleted_again {
                (version.state, version.expires_ms) = (SourceVersionState::Recoverable, None);
            }
        }
        let deleted_versions = secret.versions.iter();
        let deleted_versions =
            deleted_versions.filter(|version| version.state == SourceVersionState::Recoverable);
        let deleted_versions: Vec<u32> = deleted_versions.filter_map(|version| version.version).collect();
        let values = RefCell::new(BTreeMap::new());
        let read = async |version: u32| {
            let read_value = self.version_value(&path, version, versions.as_ref());
            let value = match (&self.undeletions, &versions) {
                (Some(log), Some(versions)) if deleted_versions.contains(&version) => {
                    self.while_undeleted(&**log, name, version, versions, to, read_value)
                        .await
                }
                _ => read_value.await,
            };
            let value = value.map_err(|halt| match halt {
                CopyError::Secret(Outcome::Refused(reason)) if self.has_versions => {
                    CopyError::Secret(Outcome::Refused(format!("version {version}: {reason}")))
                }
                halt => halt,
            })?;
            values.borrow_mut().insert(version, ValueDigest::of(&value));
            Ok(value)
        };
        let import_result = to.copy(secret, read).await?;
        if import_result.outcome == Outcome::Unreadable {
            self.check_token().await?;
        }
        let values = values.into_inner();
        Ok((import_result, SourceReading { versions, values }))
    }

    /// Reads the state of the secret with this URL-encoded name. `None` if a KV v2 mount does not have it.
    pub(crate) async fn state(&self, name: &str) -> Result<Option<SecretState>, ClientError> {
        if !self.has_versions {
            return Ok(Some(SecretState::default()));
        }
        let path = format!("{}/metadata/{name}", self.path);
        let metadata: Option<Metadata> = self.server.read(&path).await?;
        Ok(metadata.map(|metadata| {
            let mut settings = json!(metadata.rules);
            settings["custom_metadata"] = json!(metadata.custom_metadata.unwrap_or_default());
            settings["metadata_cas_required"] = metadata.metadata_cas_required.into();
            SecretState {
                versions: SecretVersions {
                    current_version: metadata.current_version,
                    versions: metadata.versions,
                },
                settings,
                required_metadata_cas: metadata
                    .metadata_cas_required
                    .then_some(metadata.current_metadata_version),
            }
        }))
    }

    pub(super) async fn metadata(
        &self,
        name: &str,
        path: &str,
    ) -> Result<(ImportSecret<Base64Value>, Option<SecretVersions>), CopyError> {
        let metadata = self.server.read(&format!("{}/metadata/{path}", self.path)).await;
        let metadata: Metadata = metadata
            .map_err(source_error)?
            .ok_or_else(|| CopyError::Secret(changed_at_source()))?;
        let now = Timestamp::now();
        let versions = metadata.versions.iter().flatten();
        let secret = ImportSecret {
            active: Some(metadata.current_version).filter(|version| *version > 0),
            about: self.import_metadata(&metadata),
            versions: versions
                .map(|(number, version)| self.import_version(*number, version, now))
                .collect(),
            ..self.empty_import_secret(name)
        };
        let versions = SecretVersions {
            current_version: metadata.current_version,
            versions: metadata.versions,
        };
        Ok((secret, Some(versions)))
    }

    fn import_version(
        &self,
        number: u32,
        version: &VersionState,
        now: Timestamp,
    ) -> ImportVersion<Base64Value> {
        let mut import_version = version.to_import_version(number, now);
        if import_version.state == SourceVersionState::Deleted && self.undeletions.is_some() {
            import_version.state = SourceVersionState::Recoverable;
        }
        import_version
    }

    fn import_metadata(&self, metadata: &Metadata) -> ImportMetadata {
        let nonzero = |number: u32| Some(number).filter(|number| *number > 0);
        let rules = &metadata.rules;
        let lifetime_ms = duration_ms(&rules.delete_version_after);
        ImportMetadata {
            custom: metadata.custom_metadata.clone().unwrap_or_default(),
            changes: metadata.current_metadata_version,
            metadata_check_and_set_required: metadata.metadata_cas_required,
            keep_versions: nonzero(rules.max_versions),
            keep_versions_in_force: effective_max_versions(rules, self.rules.as_ref()),
            check_and_set_required: rules.cas_required,
            on_end: match lifetime_ms {
                Some(_) => ExpiryAction::Delete,
                None => ExpiryAction::Disable,
            },
            lifetime_ms,
            ..ImportMetadata::default()
        }
    }

    /// Describes a KV v1 secret. It has no write time to compare, so every import reads its value.
    fn describe_kv_v1_secret(&self, name: &str) -> ImportSecret<Base64Value> {
        ImportSecret {
            about: ImportMetadata {
                keep_versions_in_force: Some(1),
                ..ImportMetadata::default()
            },
            versions: vec![ImportVersion {
                version: None,
                ..destination::version(1, KV_V1_WRITE_TIME, SourceVersionState::Enabled)
            }],
            ..self.empty_import_secret(name)
        }
    }

    fn empty_import_secret(&self, name: &str) -> ImportSecret<Base64Value> {
        ImportSecret {
            mount: String::new(),
            secret: name.to_owned(),
            source: self.id.clone(),
            active: None,
            about: ImportMetadata::default(),
            versions: Vec::new(),
            dry_run: false,
        }
    }

    /// Reads one of the `versions` of the secret with this URL-encoded name, or the value of a KV v1 secret. Fails if the
    /// secret was created again since, because the number then stands for another value.
    pub(crate) async fn version_value(
        &self,
        name: &str,
        version: u32,
        versions: Option<&SecretVersions>,
    ) -> Result<Plaintext, CopyError> {
        let path = match self.has_versions {
            true => format!("{}/data/{name}?version={version}", self.path),
            false => format!("{}/{name}", self.path),
        };
        let created_time = versions.and_then(|versions| versions.created_time(version));
        self.value_created_at(&path, created_time).await
    }

    /// Reads a value that the metadata listed as readable.
    pub async fn value(&self, path: &str) -> Result<Plaintext, CopyError> {
        self.value_created_at(path, None).await
    }

    async fn value_created_at(&self, path: &str, created_time: Option<&str>) -> Result<Plaintext, CopyError> {
        #[derive(Deserialize)]
        struct ValueResponse<'a> {
            #[serde(borrow)]
            data: Option<&'a RawValue>,
            metadata: Option<ValueMetadata>,
        }
        #[derive(Deserialize)]
        struct ValueMetadata {
            created_time: Option<String>,
        }
        let response = self.server.get(path).await.map_err(source_error)?;
        if !response.status.is_success() {
            return Err(source_error(response.refusal()));
        }
        let mut body: ValueResponse<'_> = response.read().map_err(source_error)?;
        if self.has_versions
            && let Some(envelope) = body.data
        {
            let unclear = |_| {
                CopyError::Secret(Outcome::Refused(
                    "the source returned a value that cannot be parsed".to_owned(),
                ))
            };
            body = serde_json::from_str(envelope.get()).map_err(unclear)?;
        }
        let actual_time = body.metadata.and_then(|metadata| metadata.created_time);
        if created_time
            .zip(actual_time)
            .is_some_and(|(expected, actual)| expected != actual)
        {
            return Err(CopyError::Secret(changed_at_source()));
        }
        // Some servers have versions without data.
        let data = body.data.map_or("{}", RawValue::get);
        let object = Object::parse(data.as_bytes());
        let object = object.map_err(|error| CopyError::Secret(Outcome::Refused(error.to_string())))?;
        Ok(object.into_value())
    }
}

impl KvSettings {
    /// Whether all settings have their defaults.
    pub fn are_default(&self) -> bool {
        self.is_same(&Self::default())
    }

    /// Whether both have the same effect.
    pub fn is_same(&self, other: &Self) -> bool {
        let is_unset = |text: &str| matches!(text, "" | "0s");
        let (ttl, others) = (&self.delete_version_after, &other.delete_version_after);
        self.max_versions == other.max_versions
            && self.cas_required == other.cas_required
            && (ttl == others || is_unset(ttl) && is_unset(others))
    }
}

impl VersionState {
    fn to_import_version(&self, number: u32, now: Timestamp) -> ImportVersion<Base64Value> {
        let deletion_time: Option<Timestamp> = self.deletion_time.parse().ok();
        let state = match deletion_time {
            _ if self.destroyed => SourceVersionState::Destroyed,
            Some(deletion_time) if deletion_time <= now => SourceVersionState::Deleted,
            _ => SourceVersionState::Enabled,
        };
        let deletion_time = deletion_time.filter(|_| state == SourceVersionState::Enabled);
        ImportVersion {
            expires_ms: deletion_time
                .and_then(|deletion_time| u64::try_from(deletion_time.as_millisecond()).ok()),
            on_end: ExpiryAction::Delete,
            ..destination::version(number, &self.created_time, state)
        }
    }
}

/// A secret's effective `max_versions`: the greater of its own and its mount's. `None` if the mount's is
/// unknown, so that the import destroys no version.
pub(crate) fn effective_max_versions(
    secret_settings: &KvSettings,
    store: Option<&KvSettings>,
) -> Option<u32> {
    Some(match secret_settings.max_versions.max(store?.max_versions) {
        0 => DEFAULT_MAX_VERSIONS,
        max_versions => max_versions,
    })
}

/// Parses a Go duration. Returns `None` if it is zero or invalid.
pub(crate) fn duration_ms(text: &str) -> Option<u64> {
    let duration: SignedDuration = text.parse().ok()?;
    u64::try_from(duration.as_millis()).ok().filter(|ms| *ms > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn max_versions_is_the_greater_limit_or_none_if_unknown() {
        let rules = |max_versions| KvSettings {
            max_versions,
            ..KvSettings::default()
        };
        for (own, store, expected) in [(0, 0, 10), (3, 0, 3), (0, 3, 3), (3, 20, 20), (20, 3, 20)] {
            assert_eq!(
                effective_max_versions(&rules(own), Some(&rules(store))),
                Some(expected)
            );
            assert_eq!(effective_max_versions(&rules(own), None), None);
        }
    }

    #[test]
    fn version_state_follows_its_timestamps() {
        let now: Timestamp = "2026-06-01T00:00:00Z".parse().expect("a time");
        let version = |deletion_time: &str, destroyed| VersionState {
            created_time: "2026-01-01T00:00:00.123456789Z".to_owned(),
            deletion_time: deletion_time.to_owned(),
            destroyed,
        };
        for (deleted, destroyed, state, expires_ms) in [
            ("", false, SourceVersionState::Enabled, None),
            ("2026-05-01T00:00:00Z", false, SourceVersionState::Deleted, None),
            ("2026-05-01T00:00:00Z", true, SourceVersionState::Destroyed, None),
            (
                "2026-06-01T00:00:01.5Z",
                false,
                SourceVersionState::Enabled,
                Some(1_780_272_001_500),
            ),
        ] {
            let import_version = version(deleted, destroyed).to_import_version(3, now);
            assert_eq!(
                (import_version.state, import_version.expires_ms),
                (state, expires_ms),
                "{deleted}"
            );
            assert_eq!(import_version.written, "2026-01-01T00:00:00.123456789Z");
        }
        assert_eq!(duration_ms("768h0m1.5s"), Some(2_764_801_500));
        assert_eq!(duration_ms("0s"), None);
    }
}
