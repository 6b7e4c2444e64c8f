//! Writes, reads and deletes the fallback file: JSON in the age format. All functions block.

use super::{Fallback, key, scope::Scope};
use crate::{Client, Omission, SettingsError};
use conclave_age_file::DataKey;
use conclave_files::{durable, fingerprint::Fingerprint};
use conclave_outbound::format_time;
use conclave_proto::store::{Location, NamedValue, VersionLimits};
use conclave_types::plaintext;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{self, ErrorKind, Read},
    os::unix::fs::MetadataExt,
    path::Path,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

const FORMAT: u32 = 1;
const AGE_FIRST_LINE: &[u8] = b"age-encryption.org/v1\n";
const CONTENT_BYTES_MAX: usize = 64 << 20;
/// Encryption adds far less than this.
const FILE_BYTES_MAX: u64 = CONTENT_BYTES_MAX as u64 + (1 << 20);
/// How far the clock may have been set back since the file was written.
const CLOCK_TOLERANCE_MS: u64 = 60_000;
/// Unchanged values are written again after a tenth of the maximum age, or after this time.
const REWRITE_INTERVAL_MAX: Duration = Duration::from_secs(5 * 60);
const TIMEOUT_MIN: Duration = Duration::from_secs(1);
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// The fallback file of one caller and one selection of secrets.
pub struct FallbackFile {
    pub(super) settings: Fallback,
    key: DataKey,
    scope: Scope,
    /// The versions that were last written with their limits, and when.
    last_write: Option<Snapshot<WrittenVersion>>,
}

/// What identifies a value and its limits.
#[derive(PartialEq)]
struct WrittenVersion {
    mount_id: String,
    name: String,
    version: u32,
    limits: Option<VersionLimits>,
}

/// The result of one complete read.
#[derive(Deserialize, Serialize)]
pub struct Snapshot<Secret = NamedValue> {
    /// When the cluster returned or confirmed the values, by this host's clock.
    confirmed_ms: u64,
    /// The values.
    pub secrets: Vec<Secret>,
    /// What the read left out.
    pub omissions: BTreeSet<Omission>,
    /// The mounts that names select, by their `MOUNT//`.
    pub mounts: BTreeMap<String, Location>,
}

#[derive(Deserialize, Serialize)]
struct Content<S> {
    format: u32,
    /// A hash of the private key. Without it, anyone who knows the public key could write a file.
    key_hash: String,
    scope: Scope,
    snapshot: S,
}

impl<Secret> Snapshot<Secret> {
    /// Values that the cluster has just returned or confirmed.
    pub fn new(secrets: Vec<Secret>) -> Self {
        Self {
            confirmed_ms: now_ms(),
            secrets,
            omissions: BTreeSet::new(),
            mounts: BTreeMap::new(),
        }
    }

    /// The time since the cluster last confirmed the values.
    pub fn age(&self) -> Duration {
        Duration::from_millis(now_ms().saturating_sub(self.confirmed_ms))
    }
}

impl FallbackFile {
    /// Checks the settings and reads the key. `role` is that of a login. `selection` describes which secrets are read.
    pub fn open(
        settings: &Fallback,
        client: &Client,
        role: Option<String>,
        selection: Value,
    ) -> Result<Self, SettingsError> {
        let invalid = |problem: &str| {
            let path = settings.path.display();
            Err(SettingsError(format!("the fallback file {path} {problem}")))
        };
        if settings.max_age.is_zero() || !(TIMEOUT_MIN..=TIMEOUT_MAX).contains(&settings.timeout) {
            return invalid("needs a maximum age above zero, and a timeout from one second to one day");
        }
        let key = key::read(&settings.key_path)?;
        // Whatever is at the path will be replaced or deleted.
        if let Ok(file) = fs::symlink_metadata(&settings.path) {
            if !file.is_file() {
                return invalid("is not a regular file");
            }
            let key_file = fs::metadata(&settings.key_path);
            if key_file.is_ok_and(|key_file| (key_file.dev(), key_file.ino()) == (file.dev(), file.ino())) {
                return invalid("is its own key file");
            }
            match has_other_format(&settings.path) {
                Ok(true) => {
                    return invalid("exists and is not an age file; choose another path, or remove it");
                }
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    return invalid(&format!("cannot be read: {error}"));
                }
                _ => {}
            }
        }
        Ok(Self {
            settings: settings.clone(),
            key,
            scope: Scope::new(client, role, selection)?,
            last_write: None,
        })
    }

    /// Replaces the file, unless it got the same versions and limits recently. The error is a warning, and leaves no outdated file.
    pub fn save(&mut self, snapshot: &Snapshot<&NamedValue>) -> Result<(), String> {
        let versions = snapshot.secrets.iter();
        let versions = Snapshot {
            confirmed_ms: snapshot.confirmed_ms,
            secrets: versions
                .map(|secret| WrittenVersion {
                    mount_id: secret.mount_id.clone(),
                    name: secret.name.clone(),
                    version: secret.version,
                    limits: secret.limits,
                })
                .collect(),
            omissions: snapshot.omissions.clone(),
            mounts: snapshot.mounts.clone(),
        };
        let interval = (self.settings.max_age / 10).min(REWRITE_INTERVAL_MAX);
        if self.last_write.as_ref().is_some_and(|last| {
            last.secrets == versions.secrets
                && last.omissions == versions.omissions
                && Duration::from_millis(last.confirmed_ms.abs_diff(versions.confirmed_ms)) < interval
        }) {
            return Ok(());
        }
        self.last_write = None;
        let difference = match self.read() {
            Ok(content) => content.scope.difference(&self.scope),
            Err(_) => fs::metadata(&self.settings.path)
                .is_ok_and(|file| file.len() > 0)
                .then_some("key, or corrupt"),
        };
        let path = self.settings.path.display();
        let Err(reason) = self.write(snapshot) else {
            self.last_write = Some(versions);
            return difference.map_or(Ok(()), |part| {
                Err(format!(
                    "the fallback file {path} was for another {part}, and was replaced; give each application its own file"
                ))
            });
        };
        // Another instance of the program may have just written the same values.
        let is_current = self.load().is_ok_and(|stored| has_same_values(&stored, snapshot));
        let consequence = match is_current {
            true => "the previous file has the same values, and stays until it is too old".to_owned(),
            false => match self.remove() {
                Ok(true) => {
                    "the previous file was deleted, and a start during an outage will fail".to_owned()
                }
                Ok(false) => "a start during an outage will fail".to_owned(),
                Err(error) => {
                    format!("an outdated file cannot be deleted either, and may still be used: {error}")
                }
            },
        };
        Err(format!(
            "the fallback file {path} was not written, because {reason}; {consequence}"
        ))
    }

    /// The file's values, whatever their age, if it is for this caller and selection.
    pub fn stored_secrets(&self) -> Option<Vec<NamedValue>> {
        let Content { scope, snapshot, .. } = self.read().ok()?;
        scope
            .difference(&self.scope)
            .is_none()
            .then_some(snapshot.secrets)
    }

    /// Makes the next [`Self::save`] write, even if no version has changed.
    pub fn forget_last_write(&mut self) {
        self.last_write = None;
    }

    /// Deletes the file after a denial, unless it is another caller's. Returns what to tell the user, if there was a file.
    pub fn delete(&mut self) -> Option<String> {
        self.delete_unless_unrelated(false)
    }

    /// A denial that `is_about_selection` also keeps the caller's own file for another selection.
    pub(super) fn delete_unless_unrelated(&mut self, is_about_selection: bool) -> Option<String> {
        self.last_write = None;
        let path = self.settings.path.display();
        if let Ok(Content { scope, .. }) = self.read()
            && let Some(part) = scope.difference(&self.scope)
            && (!scope.has_same_caller(&self.scope)
                || (is_about_selection && !scope.has_same_selection(&self.scope)))
        {
            return Some(format!(
                "the fallback file {path} was kept, because it is for another {part}"
            ));
        }
        // A writer that was killed may have left a complete copy.
        let _ = fs::remove_file(durable::temporary_path(&self.settings.path));
        match self.remove() {
            Ok(false) => None,
            Ok(true) => Some(format!("the fallback file {path} was deleted")),
            Err(error) => Some(format!(
                "the fallback file {path} cannot be deleted, and may still be used: {error}"
            )),
        }
    }

    /// Returns the file's values, or why they must not be used.
    pub(super) fn load(&self) -> Result<Snapshot, String> {
        let Content { scope, snapshot, .. } = self.read()?;
        if let Some(part) = scope.difference(&self.scope) {
            return Err(format!("it is for another {part}"));
        }
        self.check_times(&snapshot)?;
        Ok(snapshot)
    }

    fn read(&self) -> Result<Content<Snapshot>, String> {
        let mut bytes = Vec::new();
        let file = File::open(&self.settings.path);
        match file.and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)) {
            Ok(0) => return Err("it is empty".to_owned()),
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::NotFound => return Err("it does not exist".to_owned()),
            Err(error) => return Err(format!("it cannot be read: {error}")),
        }
        let json = self.key.decrypt_bytes(&bytes);
        let json = json.map_err(|_| "it is corrupt, or was encrypted with another key".to_owned())?;
        // The parser's error could quote a value.
        let content = serde_json::from_slice::<Content<Snapshot>>(&json).ok();
        content
            .filter(|content| content.format == FORMAT && content.key_hash == self.key_hash())
            .ok_or_else(|| "another program or a newer release wrote it".to_owned())
    }

    fn check_times(&self, snapshot: &Snapshot) -> Result<(), String> {
        let (now_ms, confirmed) = (now_ms(), format_ms(snapshot.confirmed_ms));
        if snapshot.confirmed_ms > now_ms.saturating_add(CLOCK_TOLERANCE_MS) {
            return Err(format!(
                "it is from the future, {confirmed}: check this host's clock"
            ));
        }
        if snapshot.age() > self.settings.max_age {
            return Err(format!(
                "it is too old: its values were last confirmed on {confirmed}"
            ));
        }
        for secret in &snapshot.secrets {
            let expires_ms = secret.limits.and_then(|limits| limits.expires_ms);
            if let Some(expires_ms) = expires_ms.filter(|&expires_ms| expires_ms <= now_ms) {
                return Err(format!("{:?} expired on {}", secret.name, format_ms(expires_ms)));
            }
        }
        Ok(())
    }

    fn write(&self, snapshot: &Snapshot<&NamedValue>) -> Result<(), String> {
        if has_other_format(&self.settings.path).unwrap_or(false) {
            return Err("it exists and is not an age file".to_owned());
        }
        for NamedValue { name, limits, .. } in snapshot.secrets.iter().copied() {
            match limits {
                None => {
                    let cause = "a node is too old, or a proxy blocks /conclave/v1/store/get";
                    return Err(format!("expiry and read limits were not reported: {cause}"));
                }
                Some(limits) if limits.reads_left.is_some() => {
                    return Err(format!("{name:?} has a read limit"));
                }
                Some(_) => {}
            }
        }
        let json = plaintext::json(&Content {
            format: FORMAT,
            key_hash: self.key_hash(),
            scope: self.scope.clone(),
            snapshot,
        });
        if json.len() > CONTENT_BYTES_MAX {
            return Err(format!("it would exceed {} MiB", CONTENT_BYTES_MAX >> 20));
        }
        let file = self.key.encrypt_bytes(&json);
        let file = file.map_err(|error| format!("encryption failed: {error}"))?;
        durable::replace(&self.settings.path, &file, 0o600).map_err(|error| match error.kind() {
            ErrorKind::NotFound => "its directory does not exist".to_owned(),
            _ => format!("of an error: {error}"),
        })
    }

    /// Returns whether there was a file. In a directory that cannot be changed, it is emptied instead.
    fn remove(&self) -> io::Result<bool> {
        let path = &self.settings.path;
        match fs::symlink_metadata(path) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                return Ok(false);
            }
            Ok(file) if file.len() == 0 || has_other_format(path).unwrap_or(false) => return Ok(false),
            _ => {}
        }
        match fs::remove_file(path) {
            Ok(()) => durable::sync_parent(path)?,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
            Err(_) => File::options()
                .write(true)
                .truncate(true)
                .open(path)?
                .sync_all()?,
        }
        Ok(true)
    }

    fn key_hash(&self) -> String {
        Fingerprint::of(&self.key.to_text()).to_string()
    }
}

/// Whether a file is neither empty nor in the age format. Such a file is never replaced or deleted.
fn has_other_format(path: &Path) -> io::Result<bool> {
    let mut start = Vec::new();
    File::open(path)?
        .take(AGE_FIRST_LINE.len() as u64)
        .read_to_end(&mut start)?;
    Ok(!start.is_empty() && start != AGE_FIRST_LINE)
}

fn has_same_values(stored: &Snapshot, fresh: &Snapshot<&NamedValue>) -> bool {
    stored.omissions == fresh.omissions
        && stored.secrets.len() == fresh.secrets.len()
        && stored.secrets.iter().zip(&fresh.secrets).all(|(stored, fresh)| {
            // Limits that were not reported are those of the stored version, if it is the same one.
            let has_same_limits = match fresh.limits {
                Some(_) => stored.limits == fresh.limits,
                None => stored.version == fresh.version,
            };
            stored.name == fresh.name && has_same_limits && stored.value.0 == fresh.value.0
        })
}

fn now_ms() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX)
}

fn format_ms(time_ms: u64) -> String {
    format_time(i64::try_from(time_ms / 1_000).unwrap_or(i64::MAX))
}
