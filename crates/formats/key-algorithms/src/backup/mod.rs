//! Vault's backup of a transit key: base64 of JSON with the key's settings and all its versions in plaintext.
//!
//! `policy.keys` maps the versions from `min_decryption_version` on to their entries. `archived_keys.keys` is an array of
//! all versions without gaps, whose first element is `min_available_version`. That is an empty version 0 until the key is
//! trimmed.

mod entry;
mod json;

use crate::{
    Cancellation, CertificateChain, Derivation, KeyMaterial, KeySpec, KeyType, SecretBytes, SecretText,
    decode_base64, encode_base64,
    error::{KeyError, Result},
};
use json::{Archive, BackupInfo, Document, Entry, Policy};
use std::io;

const KDF_COUNTER: i64 = 0;
const KDF_HKDF: i64 = 1;
/// As a key's `convergent_version`: each entry has its own.
const CONVERGENT_PER_VERSION: i64 = -1;
const NANOSECONDS_PER_SECOND: u64 = 1_000_000_000;

/// A key with the settings that a backup carries.
pub struct KeyBackup {
    pub name: String,
    pub spec: KeySpec,
    pub exportable: bool,
    pub allow_plaintext_backup: bool,
    pub deletion_allowed: bool,
    pub imported: bool,
    /// Whether an imported key may be rotated.
    pub allow_rotation: bool,
    pub auto_rotate_period_seconds: u64,
    /// At least 1.
    pub min_decryption_version: u32,
    /// 0 means no limit.
    pub min_encryption_version: u32,
    /// 0 if the key was never trimmed.
    pub min_available_version: u32,
    /// At least one, in ascending order, including those below `min_decryption_version`.
    pub versions: Vec<BackupVersion>,
}

pub struct BackupVersion {
    pub number: u32,
    pub created_ms: u64,
    pub material: KeyMaterial,
    pub certificate_chain: Option<CertificateChain>,
}

impl KeyBackup {
    /// Parses a backup and checks every key in it. That takes milliseconds per asymmetric version, so a server uses
    /// [`SlowPool::run_long`](crate::SlowPool::run_long). The name is not checked.
    pub fn parse(text: &str, cancellation: &Cancellation) -> Result<Self> {
        let text = text.trim_start_matches('\u{feff}').trim();
        let json = decode_base64(text).ok_or_else(|| invalid("it is not base64"))?;
        // The parser's own message can quote a key.
        let Document {
            policy,
            archived_keys,
        } = serde_json::from_slice(&json).map_err(|error| {
            invalid(&format!(
                "it is not the JSON of a transit key (line {}, column {})",
                error.line(),
                error.column()
            ))
        })?;
        let key_type = check_policy(&policy)?;
        let archive = archived_keys.and_then(|archive| archive.keys).unwrap_or_default();
        let mut versions = Vec::new();
        for number in policy.min_available_version.max(1)..=policy.latest_version {
            cancellation.check()?;
            // Vault does not update the archive when a version gets its private key or a certificate chain.
            let entry = policy
                .keys
                .get(&number)
                .or_else(|| archive.get((number - policy.min_available_version) as usize));
            let entry = entry.ok_or_else(|| invalid(&format!("version {number} is missing")))?;
            let version = derivation_of(&policy, entry)
                .and_then(|derivation| entry.to_version(number, key_type, derivation));
            versions.push(version.map_err(|error| match error {
                KeyError::Invalid(reason) => invalid(&format!("version {number}: {reason}")),
                error => error,
            })?);
        }
        let latest = versions.last().ok_or_else(|| invalid("it has no versions"))?;
        Ok(Self {
            name: policy.name,
            spec: latest.material.spec(),
            exportable: policy.exportable,
            allow_plaintext_backup: policy.allow_plaintext_backup,
            deletion_allowed: policy.deletion_allowed,
            imported: policy.imported,
            allow_rotation: policy.allow_rotation,
            auto_rotate_period_seconds: policy.auto_rotate_period / NANOSECONDS_PER_SECOND,
            min_decryption_version: policy.min_decryption_version.max(1),
            min_encryption_version: policy.min_encryption_version,
            min_available_version: policy.min_available_version,
            versions,
        })
    }

    /// Checks that Vault's format can hold these ascending version numbers. It needs no key material.
    pub fn check_version_numbers(numbers: &[u32]) -> Result<()> {
        match numbers
            .windows(2)
            .rfind(|pair| pair[0].checked_add(1) != Some(pair[1]))
        {
            Some(&[before, after]) => Err(KeyError::invalid(format!(
                "this key's version numbers jump from {before} to {after}, as they do after a restore of the cluster, \
                 and Vault's backup format cannot hold a gap; export the versions individually, or rewrap the data and \
                 trim the key to version {after}"
            ))),
            _ => Ok(()),
        }
    }

    /// Writes a backup that Vault restores. `now_ms` becomes the time of its `backup_info`.
    pub fn encode(&self, now_ms: u64) -> Result<SecretText> {
        let numbers: Vec<_> = self.versions.iter().map(|version| version.number).collect();
        Self::check_version_numbers(&numbers)?;
        let (Some(&first), Some(&latest)) = (numbers.first(), numbers.last()) else {
            return Err(KeyError::Internal("the key has no versions"));
        };
        // A key that starts after a jump is written as trimmed.
        let min_available_version = if first == 1 {
            self.min_available_version.min(1)
        } else {
            first
        };
        let min_decryption_version = self.min_decryption_version.max(first);
        let mut archive = Vec::from_iter((min_available_version == 0).then(Entry::unused));
        for version in &self.versions {
            archive.push(Entry::of(version)?);
        }
        let entries = numbers.iter().copied().rev().zip(archive.iter().rev());
        let usable_entries = entries.take_while(|(number, _)| *number >= min_decryption_version);
        let derivation = self.spec.derivation;
        let uses_hkdf = derivation.is_derived() && derivation != Derivation::LegacyCounter;
        let policy = Policy {
            name: self.name.clone(),
            key_size: self.spec.key_size,
            keys: usable_entries
                .map(|(number, entry)| (number, entry.clone()))
                .collect(),
            derived: derivation.is_derived(),
            kdf: if uses_hkdf { KDF_HKDF } else { KDF_COUNTER },
            convergent_encryption: derivation.is_convergent(),
            convergent_version: if derivation.is_convergent() {
                CONVERGENT_PER_VERSION
            } else {
                0
            },
            exportable: self.exportable,
            min_decryption_version,
            min_encryption_version: match self.min_encryption_version {
                0 => 0,
                version => version.max(min_decryption_version),
            },
            latest_version: latest,
            archive_version: latest,
            archive_min_version: min_available_version,
            min_available_version,
            deletion_allowed: self.deletion_allowed,
            key_type: Some(self.spec.key_type as i64),
            backup_info: Some(BackupInfo {
                time: entry::format_time(now_ms),
                version: latest,
            }),
            allow_plaintext_backup: self.allow_plaintext_backup,
            version_template: String::new(),
            auto_rotate_period: self
                .auto_rotate_period_seconds
                .saturating_mul(NANOSECONDS_PER_SECOND)
                .min(i64::MAX as u64),
            // Vault 2.0 switches an imported key from counter mode to HKDF, after which its data does not decrypt.
            imported: self.imported && derivation != Derivation::LegacyCounter,
            allow_rotation: self.allow_rotation,
            soft_deleted: false,
        };
        let archived_keys = Some(Archive { keys: Some(archive) });
        let mut json = SecretWriter::default();
        serde_json::to_writer(
            &mut json,
            &Document {
                policy,
                archived_keys,
            },
        )
        .map_err(|_| KeyError::Internal("the backup could not be encoded"))?;
        Ok(encode_base64(&json.0))
    }
}

fn check_policy(policy: &Policy) -> Result<KeyType> {
    let number = policy.key_type.ok_or_else(|| invalid("it has no key type"))?;
    let key_type = u8::try_from(number)
        .ok()
        .and_then(KeyType::from_number)
        .ok_or_else(|| {
            invalid(&format!(
                "its key type, number {number}, is not one of Vault's community edition"
            ))
        })?;
    if !["", "vault:v{{version}}:"].contains(&policy.version_template.as_str()) {
        return Err(invalid(
            "its ciphertexts have a custom prefix (version_template), which is not supported",
        ));
    }
    if policy.soft_deleted {
        return Err(invalid("the key is soft-deleted; restore it in OpenBao first"));
    }
    let min_decryption_version = policy.min_decryption_version.max(1);
    let min_encryption_version = match policy.min_encryption_version {
        0 => min_decryption_version,
        version => version,
    };
    let limits = [
        policy.min_available_version,
        min_decryption_version,
        min_encryption_version,
        policy.latest_version,
    ];
    match limits.is_sorted() {
        true => Ok(key_type),
        false => Err(invalid("its minimum and latest versions contradict each other")),
    }
}

fn derivation_of(policy: &Policy, entry: &Entry) -> Result<Derivation> {
    let convergent_version = match entry.convergent_version {
        0 => policy.convergent_version,
        version => version,
    };
    let convergent_version = policy.convergent_encryption.then_some(convergent_version);
    match (policy.derived, policy.kdf, convergent_version) {
        (false, _, None) => Ok(Derivation::None),
        (true, KDF_HKDF, None) => Ok(Derivation::Derived),
        (true, KDF_COUNTER, None) => Ok(Derivation::LegacyCounter),
        (true, KDF_HKDF, Some(3)) => Ok(Derivation::Convergent),
        (true, KDF_HKDF, Some(2)) => Ok(Derivation::LegacyConvergent),
        (true, _, Some(0 | 1)) => Err(KeyError::invalid(
            "convergent encryption version 1 needs a nonce from the caller, which is not supported; decrypt the data \
             in Vault and encrypt it with a new key",
        )),
        _ => Err(KeyError::invalid(
            "its combination of kdf and convergent_version is not supported",
        )),
    }
}

fn invalid(reason: &str) -> KeyError {
    KeyError::invalid(format!("the backup cannot be restored: {reason}"))
}

/// A buffer that wipes its old allocation when it grows.
#[derive(Default)]
struct SecretWriter(SecretBytes);

impl io::Write for SecretWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = self.0.len() + bytes.len();
        if length > self.0.capacity() {
            let mut larger = SecretBytes::new(Vec::with_capacity(2 * length));
            larger.extend_from_slice(&self.0);
            self.0 = larger;
        }
        self.0.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
