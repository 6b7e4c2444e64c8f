//! Compares a secret right after its copy: what the cluster returns for it, with what the source returned in this run.
//!
//! This path only ever finds a secret equal. For any other, `values` reads both servers again and names the difference.

use super::{
    values::{
        DESTINATION, Equality, Mismatch, SOURCE, compare_secret, same_readable_versions, value, versions,
    },
    verified::{Fingerprint, VerifiedSecrets},
};
use crate::{
    secrets::{
        batcher::{Batcher, ITEM_BYTES_MAX},
        memory_budget::MemoryBudget,
        reading::{SecretVersions, SourceReading, ValueDigest},
        source::Source,
    },
    server::encode_path,
};
use conclave_types::object::Object;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeSet;

/// The comparison of the secrets of one mount, which has the same KV version on both servers.
pub(crate) struct ReadBack<'a> {
    pub(crate) source: &'a Source,
    pub(crate) destination: &'a Source,
    /// A client of [`READ_ROUTE`].
    pub(crate) batcher: Batcher,
    pub(crate) verified: &'a VerifiedSecrets,
    pub(crate) memory_budget: &'a MemoryBudget,
}

/// What the cluster returned.
struct DestinationReading {
    /// `None` for KV v1.
    versions: Option<SecretVersions>,
    values: Vec<ValueDigest>,
}

pub(crate) const READ_ROUTE: &str = "/v1/sys/import/read-secrets";
/// The route's limit for one secret.
const VERSIONS_PER_READ_MAX: usize = 16;

impl ReadBack<'_> {
    pub(crate) async fn compare(&self, name: &str, reading: SourceReading) -> Result<Equality, Mismatch> {
        match self.compare_with_reading(name, reading).await {
            Err(Mismatch::Differs(_)) => {
                let _permit = self.memory_budget.acquire().await;
                compare_secret(self.source, self.destination, name, Some(self.verified)).await
            }
            result => result,
        }
    }

    async fn compare_with_reading(&self, name: &str, reading: SourceReading) -> Result<Equality, Mismatch> {
        let SourceReading {
            versions: source_versions,
            values: mut source_values,
        } = reading;
        let (source_versions, now) = (source_versions.as_ref(), Timestamp::now());
        let readable = source_versions.map_or_else(|| BTreeSet::from([0]), |versions| versions.readable(now));
        let compare_states = |stored: &DestinationReading| match (source_versions, &stored.versions) {
            (Some(old), Some(new)) => {
                same_readable_versions(old, new, now).map_err(Mismatch::Differs)?;
                let sides = [
                    (self.source.id.as_str(), old),
                    (self.destination.id.as_str(), new),
                ];
                Ok(Fingerprint::new(name, &readable, sides))
            }
            (None, None) => Ok(None),
            _ => Err(Mismatch::Differs("the KV versions differ".to_owned())),
        };
        let version_count = readable.len() as u64;
        if readable.is_empty() || source_values.is_empty() && !self.verified.is_empty() {
            let fingerprint = compare_states(&self.read(name, &[], 0).await?)?;
            if fingerprint.is_some_and(|fingerprint| self.verified.confirm(fingerprint)) {
                return Ok(Equality::VerifiedEarlier { version_count });
            }
        }
        let mut first_fingerprint = None;
        for numbers in Vec::from_iter(readable.iter().copied()).chunks(VERSIONS_PER_READ_MAX) {
            let mut expected = Vec::with_capacity(numbers.len());
            for &number in numbers {
                expected.push(match source_values.remove(&number) {
                    Some(digest) => digest,
                    None => self.read_source(name, number, source_versions).await?,
                });
            }
            let bytes = expected.iter().map(|digest| digest.value_bytes).sum();
            let stored = self.read(name, numbers, bytes).await?;
            let fingerprint = compare_states(&stored)?;
            if stored.values != expected || *first_fingerprint.get_or_insert(fingerprint) != fingerprint {
                return Err(Mismatch::Differs(
                    "it has a different value in Conclave".to_owned(),
                ));
            }
        }
        if let Some(fingerprint) = first_fingerprint.flatten() {
            self.verified.add(fingerprint);
        }
        Ok(Equality::ComparedNow { version_count })
    }

    /// Reads a value that the copy did not need.
    async fn read_source(
        &self,
        name: &str,
        number: u32,
        source_versions: Option<&SecretVersions>,
    ) -> Result<ValueDigest, Mismatch> {
        let _permit = self.memory_budget.acquire().await;
        let path = encode_path(name).unwrap_or_default();
        let value = value(self.source, SOURCE, &path, number, source_versions).await?;
        self.memory_budget.record_size(value.len());
        Ok(ValueDigest::of(&value))
    }

    /// Reads the states of all versions, and the values of these, from the cluster.
    async fn read(
        &self,
        name: &str,
        numbers: &[u32],
        expected_bytes: usize,
    ) -> Result<DestinationReading, Mismatch> {
        #[derive(Serialize)]
        struct Item<'a> {
            secret: &'a str,
            versions: &'a [u32],
        }
        if expected_bytes <= ITEM_BYTES_MAX {
            let item = Item {
                secret: name,
                versions: numbers,
            };
            let result = self.batcher.send(&item).await.map_err(Mismatch::Failed)?;
            if let Some(reading) = result.and_then(|json| DestinationReading::parse(&json)) {
                return Ok(reading);
            }
        }
        let path = encode_path(name).unwrap_or_default();
        let versions = match self.destination.has_versions {
            true => Some(versions(self.destination, DESTINATION, &path).await?),
            false => None,
        };
        let _permit = self.memory_budget.acquire_bytes(expected_bytes).await;
        let mut values = Vec::with_capacity(numbers.len());
        for &number in numbers {
            let value = value(self.destination, DESTINATION, &path, number, versions.as_ref()).await?;
            values.push(ValueDigest::of(&value));
        }
        Ok(DestinationReading { versions, values })
    }
}

impl DestinationReading {
    /// `None` if the item failed.
    fn parse(json: &str) -> Option<Self> {
        #[derive(Deserialize)]
        struct ItemResult<'a> {
            metadata: Option<SecretVersions>,
            #[serde(borrow)]
            values: Vec<&'a RawValue>,
        }
        let ItemResult { metadata, values } = serde_json::from_str(json).ok()?;
        let digests = values.into_iter().map(|data| {
            let object = Object::parse(data.get().as_bytes()).ok()?;
            Some(ValueDigest::of(&object.into_value()))
        });
        Some(Self {
            versions: metadata,
            values: digests.collect::<Option<_>>()?,
        })
    }
}
