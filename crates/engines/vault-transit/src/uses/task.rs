//! The computation for one item of a request, and the versions of the key that it may use.

use super::response::Output;
use crate::{
    errors::key_error,
    key::{TransitKey, VersionError},
};
use conclave_cluster::model::Version;
use conclave_key_algorithms::{KeyError, KeyMaterial, KeySpec};
use conclave_vault::errors::{VaultError, invalid};
use std::sync::Arc;

/// The computation for one item. It owns its inputs, so that it can run on another thread.
pub(super) trait Task: Send + Sync {
    /// Makes every check that needs no key material, and returns the uses to audit.
    fn plan(&self, key: &TransitKey) -> Result<Vec<PlannedUse>, Failure>;

    /// `versions` has one version for each use of the plan, in order.
    fn compute(&self, versions: &[OpenVersion]) -> Result<Output, KeyError>;

    /// Like [`Self::plan`], for a key that the request would create.
    fn check_new_key(&self, _spec: KeySpec) -> Result<(), Failure> {
        Ok(())
    }
}

pub(super) type SharedTask = Arc<dyn Task>;

/// A version, and the name of its operation in the audit log.
pub(super) type PlannedUse = (Version, &'static str);

/// A version whose use has been audited.
pub(super) struct OpenVersion {
    pub(super) number: u32,
    pub(super) material: Arc<KeyMaterial>,
}

/// Why an item has no result.
#[derive(Clone)]
pub(super) enum Failure {
    Key(KeyError),
    /// The item names a version that the key never had, or lost in a restore of the cluster.
    UnknownVersion(String),
}

impl Failure {
    pub(super) fn invalid(message: impl Into<String>) -> Self {
        Self::Key(KeyError::Invalid(message.into()))
    }
}

impl From<KeyError> for Failure {
    fn from(error: KeyError) -> Self {
        Self::Key(error)
    }
}

impl From<Failure> for VaultError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Key(error) => key_error(error),
            Failure::UnknownVersion(message) => invalid(message),
        }
    }
}

/// The version for a request's `key_version`. `purpose` is a noun such as `encryption`.
pub(super) fn output_version(key: &TransitKey, key_version: i64, purpose: &str) -> Result<Version, Failure> {
    key.version_for_output(key_version)
        .map_err(|error| output_version_failure(error, purpose))
}

pub(super) fn output_version_failure(error: VersionError, purpose: &str) -> Failure {
    let reason = match error {
        VersionError::Negative => "is negative",
        VersionError::TooNew => "is higher than the latest key version",
        VersionError::TooOld => {
            "is less than the minimum encryption key version or the minimum decryption version"
        }
        VersionError::Missing => "does not exist",
    };
    Failure::invalid(format!("requested version for {purpose} {reason}"))
}

/// The version in the prefix of a `ciphertext`, a `signature` or an `HMAC`, which is the `noun`.
pub(super) fn input_version(key: &TransitKey, number: u32, noun: &str) -> Result<Version, Failure> {
    key.usable_version(number.into()).map_err(|error| match error {
        VersionError::Negative | VersionError::TooOld if noun == "HMAC" => {
            Failure::invalid("cannot verify HMAC: version is too old (disallowed by policy)")
        }
        VersionError::Negative | VersionError::TooOld => {
            Failure::invalid("ciphertext or signature version is disallowed by policy (too old)")
        }
        VersionError::TooNew => Failure::UnknownVersion(format!("invalid {noun}: version is too new")),
        VersionError::Missing => Failure::UnknownVersion(format!("invalid {noun}: no such key version")),
    })
}
