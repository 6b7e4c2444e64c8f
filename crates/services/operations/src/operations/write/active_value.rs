//! Reads a secret's active value, from which a patch, copy or move builds a new one.

use crate::operations::{OperationError, Operations, call::Call};
use conclave_cluster::{
    model::{Ciphertext, NameKey, SecretId, ValueDigest, Version},
    state::StateView,
};
use conclave_seal::Keyring;
use conclave_types::{name::FullName, plaintext::Plaintext};
use std::io;

/// The active value and its version.
pub(super) struct ActiveValue {
    pub(super) value: Plaintext,
    pub(super) secret: SecretId,
    pub(super) version: Version,
    /// The secret's revision.
    pub(super) revision: u64,
    /// Whether the version has a read limit.
    pub(super) is_counted: bool,
    /// Whether the version expires.
    pub(super) has_end: bool,
}

impl ActiveValue {
    /// Fails if the derived value would lose this one's expiry or read limit.
    pub(super) fn check_limits(&self, gets_end: bool, gets_count: bool) -> Result<(), OperationError> {
        let restriction = match (self.has_end && !gets_end, self.is_counted && !gets_count) {
            (_, true) => "has a read limit",
            (true, _) => "has an expiry",
            (false, false) => return Ok(()),
        };
        let reason = format!(
            "the active version {restriction}, which a value derived from it would lose; write a complete \
                 value instead"
        );
        Err(OperationError::Invalid(reason))
    }
}

impl Operations {
    /// Decrypts the active value, which must not be returned to the caller. Write the derived value with the
    /// precondition that the version is still active.
    ///
    /// `check` gets the active version and whether the secret requires check-and-set. Its failure is audited,
    /// and so is a missing value.
    pub(super) async fn read_active_value(
        &self,
        call: &Call<'_>,
        name: &FullName,
        name_key: NameKey,
        check: impl Fn(Option<Version>, bool) -> Result<(), OperationError>,
    ) -> Result<ActiveValue, OperationError> {
        let freshness = self.cluster.read_barrier(call.deadline).await?;
        let view = self.cluster.view();
        let now_ms = view.time_ms().max(freshness.time_ms);
        let encrypted_version = match EncryptedVersion::active(&view, &name_key, now_ms, check)? {
            Ok(encrypted_version) => encrypted_version,
            Err(reason) => return Err(call.audit_failure(name_key, reason).await),
        };
        call.check_name(
            name,
            encrypted_version.secret,
            &encrypted_version.name,
            freshness.index,
        )
        .await?;
        let open = |keyring: &Keyring| {
            keyring.decrypt_value(
                encrypted_version.secret,
                &encrypted_version.value,
                &encrypted_version.digest,
            )
        };
        Ok(ActiveValue {
            value: call.with_keys(freshness.index, open).await?,
            secret: encrypted_version.secret,
            version: encrypted_version.version,
            revision: encrypted_version.revision,
            is_counted: encrypted_version.is_counted,
            has_end: encrypted_version.has_end,
        })
    }
}

/// The active version of a secret, still encrypted.
struct EncryptedVersion {
    secret: SecretId,
    name: Ciphertext,
    version: Version,
    value: Ciphertext,
    digest: ValueDigest,
    revision: u64,
    is_counted: bool,
    has_end: bool,
}

impl EncryptedVersion {
    /// The active version at `now_ms`, or why there is none. A check-and-set failure takes precedence over an
    /// unavailable value.
    fn active(
        view: &StateView,
        name_key: &NameKey,
        now_ms: u64,
        check: impl Fn(Option<Version>, bool) -> Result<(), OperationError>,
    ) -> io::Result<Result<Self, OperationError>> {
        let Some(secret) = view.secret_at(name_key)? else {
            return Ok(Err(OperationError::NotFound));
        };
        let Some(record) = view.secret(&secret)? else {
            return Ok(Err(OperationError::NotFound));
        };
        if let Err(reason) = check(record.active, record.settings.check_and_set_required) {
            return Ok(Err(reason));
        }
        let Some(version) = record.active else {
            return Ok(Err(OperationError::VersionNotFound));
        };
        let available = view.version(&secret, version)?;
        let available = available.filter(|version| version.is_available(now_ms));
        let limits = available.as_ref();
        let is_counted = limits.is_some_and(|version| version.disclosures_left.is_some());
        let has_end = limits.is_some_and(|version| version.expires_ms.is_some());
        let digest = available.and_then(|version| version.digest);
        let value_and_digest = view.encrypted_value(&secret, version)?.zip(digest);
        Ok(
            value_and_digest.map_or(Err(OperationError::NotAvailable), |(value, digest)| {
                Ok(Self {
                    secret,
                    name: record.name,
                    version,
                    value,
                    digest,
                    revision: record.revision,
                    is_counted,
                    has_end,
                })
            }),
        )
    }
}
