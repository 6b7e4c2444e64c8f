//! One of the 256 parts of the usage table: the secrets whose IDs start with the same byte.
//!
//! Merging only ever raises times, so it can be repeated, and nodes can merge in any order.

use crate::{DAY_MS, collector::Observation, snapshot::VersionUse};
use conclave_cluster::model::SecretId;
use conclave_raft::codec;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use zeroize::Zeroizing;

pub(crate) const BUCKETS: usize = 256;

/// The number of the bucket that has a secret.
pub(crate) fn bucket_of(secret: SecretId) -> u8 {
    secret.0[0]
}

/// The part of `observations`, which are ordered by secret, that belongs in a bucket.
pub(crate) fn observations_of(observations: &[Observation], bucket: u8) -> &[Observation] {
    let start = observations.partition_point(|observation| bucket_of(observation.secret) < bucket);
    let end = observations.partition_point(|observation| bucket_of(observation.secret) <= bucket);
    &observations[start..end]
}

/// The stored form. Times are state time, and 0 means never.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Bucket {
    /// The latest use of any secret that was dropped from the bucket.
    pub dropped_until_ms: u64,
    callers: Vec<StoredCaller>,
    pub secrets: BTreeMap<SecretId, SecretRow>,
}

#[derive(Serialize, Deserialize)]
struct StoredCaller {
    principal: String,
    /// JSON, so that identities can gain fields.
    identity: Option<String>,
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct SecretRow {
    pub last_used_ms: u64,
    /// The latest use whose caller is missing from `uses`.
    pub last_unnamed_ms: u64,
    /// By the caller's index in [`Bucket::callers`], and the version.
    uses: BTreeMap<(u32, u32), UseTimes>,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct UseTimes {
    read_ms: u64,
    poll_ms: u64,
}

impl UseTimes {
    fn latest_ms(self) -> u64 {
        self.read_ms.max(self.poll_ms)
    }
}

impl Bucket {
    /// The replacement for a corrupt bucket.
    pub(crate) fn lost(now_ms: u64) -> Self {
        Self {
            dropped_until_ms: now_ms,
            ..Self::default()
        }
    }

    /// Adds observations. Returns whether the result must be stored: a time moved to another day, or a caller moved
    /// to another version. So steady polling rewrites a bucket once a day.
    pub(crate) fn merge(&mut self, observations: &[Observation]) -> bool {
        if observations.is_empty() {
            return false;
        }
        let principals = self.callers.iter().map(|caller| caller.principal.clone());
        let mut indexes: HashMap<String, u32> = principals.zip(0..).collect();
        let mut has_changed = false;
        for observation in observations {
            let row = self.secrets.entry(observation.secret).or_default();
            has_changed |= advance(&mut row.last_used_ms, observation.time_ms);
            let Some(principal) = &observation.principal else {
                has_changed |= advance(&mut row.last_unnamed_ms, observation.time_ms);
                continue;
            };
            let caller = *indexes.entry(principal.as_str().to_owned()).or_insert_with(|| {
                let identity = observation.identity.as_deref();
                self.callers.push(StoredCaller {
                    principal: principal.as_str().to_owned(),
                    identity: identity.and_then(|identity| serde_json::to_string(identity).ok()),
                });
                self.callers.len() as u32 - 1
            });
            let key = (caller, observation.version);
            let caller_uses = row.uses.range((caller, 0)..=(caller, u32::MAX));
            let latest = caller_uses.max_by_key(|(_, times)| times.latest_ms());
            has_changed |=
                latest.is_some_and(|(other, times)| *other != key && times.latest_ms() < observation.time_ms);
            let times = row.uses.entry(key).or_default();
            let time_ms = if observation.is_poll {
                &mut times.poll_ms
            } else {
                &mut times.read_ms
            };
            has_changed |= advance(time_ms, observation.time_ms);
        }
        has_changed
    }

    /// Drops everything from before `cutoff_ms`. Returns whether there was anything.
    pub(crate) fn expire(&mut self, cutoff_ms: u64) -> bool {
        let mut has_changed = self.drop_secrets(cutoff_ms);
        for row in self.secrets.values_mut() {
            let before = (row.uses.len(), row.last_unnamed_ms);
            row.uses.retain(|_, times| times.latest_ms() >= cutoff_ms);
            if row.last_unnamed_ms < cutoff_ms {
                row.last_unnamed_ms = 0;
            }
            has_changed |= before != (row.uses.len(), row.last_unnamed_ms);
        }
        has_changed
    }

    /// Encodes the bucket, after dropping what does not fit: the least recently active callers, and once there are
    /// none, the least recently used secrets. So a flood of callers cannot hide that a secret is used.
    pub(crate) fn encode_within(&mut self, limit_bytes: usize) -> Zeroizing<Vec<u8>> {
        loop {
            self.drop_unreferenced_callers();
            let encoded = Zeroizing::new(codec::encode(&*self));
            if encoded.len() <= limit_bytes || self.secrets.is_empty() {
                return encoded;
            }
            // At least a sixteenth, so that there are few rounds.
            let share = |count: usize| {
                let excess = count * (encoded.len() - limit_bytes) / encoded.len();
                excess.max(count / 16).clamp(1, count)
            };
            let mut uses = Vec::new();
            for (secret, row) in &self.secrets {
                uses.extend(
                    row.uses
                        .iter()
                        .map(|(key, times)| (times.latest_ms(), *secret, *key)),
                );
            }
            if uses.is_empty() {
                let mut times: Vec<u64> = self.secrets.values().map(|row| row.last_used_ms).collect();
                times.sort_unstable();
                self.drop_secrets(times[share(times.len()) - 1].saturating_add(1));
                continue;
            }
            uses.sort_unstable();
            for (time_ms, secret, key) in &uses[..share(uses.len())] {
                if let Some(row) = self.secrets.get_mut(secret) {
                    row.uses.remove(key);
                    row.last_unnamed_ms = row.last_unnamed_ms.max(*time_ms);
                }
            }
        }
    }

    /// The recorded callers of a secret.
    pub(crate) fn uses_of(&self, secret: SecretId) -> Vec<VersionUse> {
        let uses = self.secrets.get(&secret).into_iter().flat_map(|row| &row.uses);
        let nonzero = |time_ms: u64| (time_ms > 0).then_some(time_ms);
        let version_uses = uses.filter_map(|(&(caller, version), times)| {
            let caller = self.callers.get(caller as usize)?;
            let identity = caller.identity.as_deref();
            Some(VersionUse {
                principal: caller.principal.clone(),
                identity: identity.and_then(|json| serde_json::from_str(json).ok()),
                version,
                last_read_ms: nonzero(times.read_ms),
                last_poll_ms: nonzero(times.poll_ms),
            })
        });
        version_uses.collect()
    }

    fn drop_secrets(&mut self, cutoff_ms: u64) -> bool {
        let before = self.secrets.len();
        self.secrets.retain(|_, row| {
            if row.last_used_ms < cutoff_ms {
                self.dropped_until_ms = self.dropped_until_ms.max(row.last_used_ms);
            }
            row.last_used_ms >= cutoff_ms
        });
        self.secrets.len() < before
    }

    fn drop_unreferenced_callers(&mut self) {
        let mut old_callers: Vec<_> = self.callers.drain(..).map(Some).collect();
        let mut indexes = HashMap::new();
        for row in self.secrets.values_mut() {
            for ((caller, version), times) in std::mem::take(&mut row.uses) {
                if let Some(stored_caller) = old_callers.get_mut(caller as usize).and_then(Option::take) {
                    indexes.insert(caller, self.callers.len() as u32);
                    self.callers.push(stored_caller);
                }
                if let Some(&caller) = indexes.get(&caller) {
                    row.uses.insert((caller, version), times);
                }
            }
        }
    }
}

/// Raises a time. Returns whether it is new or on a later day.
fn advance(stored_ms: &mut u64, time_ms: u64) -> bool {
    let is_new_day = *stored_ms == 0 || time_ms / DAY_MS > *stored_ms / DAY_MS;
    *stored_ms = time_ms.max(*stored_ms);
    is_new_day
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_types::grants::{Principal, PrincipalKind};

    fn id(secret: u8) -> SecretId {
        SecretId([secret; 16])
    }

    fn poll(secret: u8, caller: &str, version: u32, time_ms: u64) -> Observation {
        Observation {
            secret: id(secret),
            principal: Some(Principal::new(PrincipalKind::Uri, format!("app://{caller}")).unwrap()),
            identity: None,
            version,
            is_poll: true,
            time_ms,
        }
    }

    fn callers(bucket: &Bucket, secret: u8) -> Vec<String> {
        let uses = bucket.uses_of(id(secret)).into_iter();
        uses.map(|used| used.principal.replace("uri:app://", ""))
            .collect()
    }

    fn stored(bucket: &mut Bucket, limit_bytes: usize) -> Bucket {
        let encoded = bucket.encode_within(limit_bytes);
        assert!(encoded.len() <= limit_bytes);
        codec::decode(&encoded).unwrap()
    }

    #[test]
    fn only_a_new_day_caller_or_version_needs_a_write() {
        let mut bucket = Bucket::default();
        for (seen, needs_write) in [
            (poll(1, "a", 1, 10), true),
            (poll(1, "a", 1, 20), false),
            (poll(1, "b", 1, 30), true),
            (poll(1, "a", 2, 40), true),
            (poll(1, "a", 1, 20), false),
            (poll(1, "a", 1, 50), true),
            (poll(1, "a", 1, DAY_MS - 1), false),
            (poll(1, "a", 1, DAY_MS), true),
        ] {
            let time_ms = seen.time_ms;
            assert_eq!(bucket.merge(&[seen]), needs_write, "at {time_ms}");
        }
    }

    #[test]
    fn a_flood_of_callers_does_not_hide_a_use() {
        let mut bucket = Bucket::default();
        bucket.merge(&[poll(1, "early", 1, 5)]);
        let flood: Vec<_> = (100..1_000).map(|n| poll(2, &n.to_string(), 1, n)).collect();
        bucket.merge(&flood);
        let bucket = stored(&mut bucket, 1_024);
        let row = &bucket.secrets[&id(1)];
        assert_eq!((row.last_used_ms, row.last_unnamed_ms), (5, 5));
        assert_eq!(bucket.dropped_until_ms, 0);
        assert!(callers(&bucket, 1).is_empty());
        assert!(callers(&bucket, 2).contains(&"999".to_owned()));
    }

    #[test]
    fn secrets_that_do_not_fit_are_recorded_as_dropped() {
        let mut bucket = Bucket::default();
        let polls: Vec<_> = (1..=200).map(|n| poll(n, "a", 1, n.into())).collect();
        bucket.merge(&polls);
        let bucket = stored(&mut bucket, 1_024);
        assert!((1..200).contains(&bucket.dropped_until_ms));
        for n in 1..=200 {
            let is_kept = bucket.secrets.contains_key(&id(n));
            assert_eq!(is_kept, u64::from(n) > bucket.dropped_until_ms, "{n}");
        }
    }

    #[test]
    fn retention_removes_old_callers_and_secrets() {
        let mut bucket = Bucket::default();
        bucket.merge(&[poll(1, "a", 1, 10), poll(2, "b", 1, 20), poll(2, "c", 1, 40)]);
        assert!(bucket.expire(30) && !bucket.expire(30));
        let bucket = stored(&mut bucket, 1_024);
        assert_eq!((bucket.dropped_until_ms, bucket.secrets.len()), (10, 1));
        assert_eq!(callers(&bucket, 2), ["c"]);
        assert_eq!(bucket.callers.len(), 1);
    }

    #[test]
    fn the_stored_bytes_are_fixed() {
        let mut bucket = Bucket::default();
        bucket.merge(&[poll(7, "a", 3, 9)]);
        let expected = [
            &[1_u8, 0, 1, 11][..],
            b"uri:app://a",
            &[0, 1, 16],
            &[7; 16],
            &[9, 0, 1, 0, 3, 0, 9],
        ];
        assert_eq!(*bucket.encode_within(1_024), expected.concat());
    }
}
