//! The value that a new one is made of.

use crate::operations::{OperationError, Operations, call::Call};
use conclave_cluster::{
    model::{Place, Sealed, SecretId, ValueDigest, Version},
    state::StateView,
};
use conclave_seal::Keyring;
use conclave_types::{name::FullName, plaintext::Plaintext};
use std::io;

/// A value that is changed, and what it is.
pub(super) struct Present {
    pub(super) value: Plaintext,
    pub(super) secret: SecretId,
    pub(super) version: Version,
    /// The secret's, which counts its changes.
    pub(super) revision: u64,
    /// Whether it can be read only so often.
    pub(super) is_counted: bool,
    /// Whether it ends at a time.
    pub(super) has_end: bool,
}

impl Present {
    /// Whoever writes something made of it gets no value that lives on for longer than it, nor one that is read more often.
    pub(super) fn check_limits(&self, gets_end: bool, gets_count: bool) -> Result<(), OperationError> {
        let lost = match (self.has_end && !gets_end, self.is_counted && !gets_count) {
            (_, true) => "can be read only so often",
            (true, _) => "ends at a time",
            (false, false) => return Ok(()),
        };
        let reason =
            format!("the present version {lost}, and what is made of it would not: write a whole value");
        Err(OperationError::Invalid(reason))
    }
}

impl Operations {
    /// The active version's value, of which nothing leaves: what is made of it is written on the precondition that it is
    /// still active. That there is none to be had is recorded, and that the caller takes another for the active one: `check` is
    /// given that, and whether the secret wants every write to name it.
    pub(super) async fn present(
        &self,
        call: &Call<'_>,
        name: &FullName,
        place: Place,
        check: impl Fn(Option<Version>, bool) -> Result<(), OperationError>,
    ) -> Result<Present, OperationError> {
        let freshness = self.cluster.read_barrier(call.deadline).await?;
        let view = self.cluster.view();
        let now_ms = view.time_ms().max(freshness.time_ms);
        let found = match Found::active(&view, &place, now_ms, check)? {
            Ok(found) => found,
            Err(reason) => return Err(call.record_failure(place, reason).await),
        };
        call.check_name(name, found.secret, &found.name, freshness.index)
            .await?;
        let open = |keyring: &Keyring| keyring.open_value(found.secret, &found.value, &found.digest);
        Ok(Present {
            value: call.with_keys(freshness.index, open).await?,
            secret: found.secret,
            version: found.version,
            revision: found.revision,
            is_counted: found.is_counted,
            has_end: found.has_end,
        })
    }
}

/// The active version of a secret, still sealed.
struct Found {
    secret: SecretId,
    name: Sealed,
    version: Version,
    value: Sealed,
    digest: ValueDigest,
    revision: u64,
    is_counted: bool,
    has_end: bool,
}

impl Found {
    /// What is active at a place at a state time in milliseconds, or why nothing is to be had. Who is wrong about which
    /// version that is hears only this, also where its value is gone.
    fn active(
        view: &StateView,
        place: &Place,
        now_ms: u64,
        check: impl Fn(Option<Version>, bool) -> Result<(), OperationError>,
    ) -> io::Result<Result<Self, OperationError>> {
        let Some(secret) = view.place(place)?.and_then(|place| place.secret) else {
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
        let found = view.sealed_value(&secret, version)?.zip(digest);
        Ok(
            found.map_or(Err(OperationError::NotAvailable), |(value, digest)| {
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
