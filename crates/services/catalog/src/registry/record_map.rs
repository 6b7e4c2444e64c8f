//! The map of a namespace's in-memory records, which shares its unchanged parts with its clones.
//!
//! Every write creates a new snapshot. Its cost depends on the shards that changed, not on all records.

use super::stored::StoredRecord;
use conclave_cluster::model::{NameHmac, SecretId};
use std::{collections::BTreeMap, sync::Arc};

/// Records by the HMAC of their names, with running totals. Changing a clone never changes the original.
#[derive(Clone)]
pub(super) struct RecordMap {
    by_name: ShardedMap<StoredRecord>,
    /// The inverse of `by_name`, because a deleted secret no longer has a name key in the state.
    names_by_secret: ShardedMap<Vec<NameHmac>>,
    len: usize,
    corrupt_count: usize,
    plaintext_bytes: usize,
    memory_bytes: usize,
}

impl RecordMap {
    pub(super) fn new() -> Self {
        Self {
            by_name: ShardedMap(BTreeMap::new()),
            names_by_secret: ShardedMap(BTreeMap::new()),
            len: 0,
            corrupt_count: 0,
            plaintext_bytes: 0,
            memory_bytes: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn plaintext_bytes(&self) -> usize {
        self.plaintext_bytes
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    pub(super) fn get(&self, name: &NameHmac) -> Option<&StoredRecord> {
        self.by_name.get(&name.0)
    }

    /// All records, in the order of their HMACs.
    pub(super) fn values(&self) -> impl Iterator<Item = &StoredRecord> {
        let entries = self.by_name.0.values().flat_map(|shard| shard.iter());
        entries.map(|(_, record)| record)
    }

    /// The records that could not be decrypted. It visits no record if there are none.
    pub(super) fn corrupt(&self) -> impl Iterator<Item = &StoredRecord> {
        let records = self.values().filter(|record| record.content.is_err());
        records.take(self.corrupt_count)
    }

    /// The records that `other` lacks, or has with different content. It skips the shards that both share.
    pub(super) fn not_in(&self, other: &Self) -> Vec<&StoredRecord> {
        // An unchanged record keeps its allocation from one read to the next.
        let allocation = |record: &StoredRecord| record.content.as_ref().ok().map(Arc::as_ptr);
        let mut records = Vec::new();
        for (first_byte, shard) in &self.by_name.0 {
            let other_shard = other.by_name.0.get(first_byte);
            if other_shard.is_some_and(|other_shard| Arc::ptr_eq(shard, other_shard)) {
                continue;
            }
            for (name, record) in shard.iter() {
                if other.by_name.get(name).map(allocation) != Some(allocation(record)) {
                    records.push(record);
                }
            }
        }
        records
    }

    /// Adds a record, or replaces the one with this name.
    pub(super) fn insert(&mut self, name: NameHmac, record: StoredRecord) {
        self.remove(name);
        self.len += 1;
        self.corrupt_count += usize::from(record.content.is_err());
        self.plaintext_bytes += record.plaintext_bytes();
        self.memory_bytes += record.memory_bytes();
        let mut names = self.names_by_secret.remove(&record.secret.0).unwrap_or_default();
        names.push(name);
        self.names_by_secret.insert(record.secret.0, names);
        self.by_name.insert(name.0, record);
    }

    /// Removes every record that is stored in this secret. If there is none, no shard is copied.
    pub(super) fn remove_secret(&mut self, secret: SecretId) {
        for name in self.names_by_secret.remove(&secret.0).unwrap_or_default() {
            self.remove(name);
        }
    }

    fn remove(&mut self, name: NameHmac) {
        let Some(record) = self.by_name.remove(&name.0) else {
            return;
        };
        self.len -= 1;
        self.corrupt_count -= usize::from(record.content.is_err());
        self.plaintext_bytes -= record.plaintext_bytes();
        self.memory_bytes -= record.memory_bytes();
        let mut names = self.names_by_secret.remove(&record.secret.0).unwrap_or_default();
        names.retain(|other| *other != name);
        if !names.is_empty() {
            self.names_by_secret.insert(record.secret.0, names);
        }
    }
}

/// An HMAC or a random ID, so uniformly distributed.
type Key = [u8; 16];
/// The entries whose keys have the same first byte, sorted by key.
type Shard<V> = Vec<(Key, V)>;

/// A map with up to 256 copy-on-write shards. Empty shards are not stored, so a small map needs little memory.
#[derive(Clone)]
struct ShardedMap<V>(BTreeMap<u8, Arc<Shard<V>>>);

impl<V: Clone> ShardedMap<V> {
    fn position(shard: &[(Key, V)], key: &Key) -> Result<usize, usize> {
        shard.binary_search_by(|(other, _)| other.cmp(key))
    }

    fn get(&self, key: &Key) -> Option<&V> {
        let shard = self.0.get(&key[0])?;
        let position = Self::position(shard, key).ok()?;
        Some(&shard[position].1)
    }

    fn insert(&mut self, key: Key, value: V) {
        let shard = Arc::make_mut(self.0.entry(key[0]).or_default());
        match Self::position(shard, &key) {
            Ok(position) => shard[position].1 = value,
            Err(position) => shard.insert(position, (key, value)),
        }
    }

    fn remove(&mut self, key: &Key) -> Option<V> {
        let shard = self.0.get_mut(&key[0])?;
        let position = Self::position(shard, key).ok()?;
        let (_, value) = Arc::make_mut(shard).remove(position);
        if shard.is_empty() {
            self.0.remove(&key[0]);
        }
        Some(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::registry::record::DecryptedRecord;
    use conclave_raft::codec;
    use conclave_seal::DecryptError;
    use zeroize::Zeroizing;

    type PlainMap = BTreeMap<NameHmac, StoredRecord>;

    const KEY_COUNT: u8 = 48;

    /// One of the keys, which share 16 shards.
    fn key(number: u8) -> Key {
        let mut key = [number; 16];
        key[0] = number % 16 * 17;
        key
    }

    /// A record that its revision identifies. It is corrupt if its name is empty.
    fn record(secret: SecretId, revision: u64, name_len: u8) -> StoredRecord {
        let name = "n".repeat(usize::from(name_len));
        let content = match name_len {
            0 => Err(DecryptError::Malformed),
            _ => DecryptedRecord::decode(Zeroizing::new(codec::encode(&("kind", name.as_str())))),
        };
        StoredRecord {
            secret,
            revision,
            sealed_revision: revision,
            content: content.map(Arc::new),
        }
    }

    fn revisions<'a>(records: impl IntoIterator<Item = &'a StoredRecord>) -> Vec<u64> {
        records.into_iter().map(|record| record.revision).collect()
    }

    fn assert_same(map: &RecordMap, plain: &PlainMap) {
        assert_eq!(revisions(map.values()), revisions(plain.values()));
        for name in (0..KEY_COUNT).map(key).map(NameHmac) {
            assert_eq!(revisions(map.get(&name)), revisions(plain.get(&name)));
        }
        let corrupt = plain.values().filter(|record| record.content.is_err());
        assert_eq!(map.corrupt_count, corrupt.clone().count());
        assert_eq!(revisions(map.corrupt()), revisions(corrupt));
        assert_eq!(map.len(), plain.len());
        let plaintext_bytes: usize = plain.values().map(StoredRecord::plaintext_bytes).sum();
        assert_eq!(map.plaintext_bytes(), plaintext_bytes);
        let memory_bytes: usize = plain.values().map(StoredRecord::memory_bytes).sum();
        assert_eq!(map.memory_bytes(), memory_bytes);
    }

    /// A corrupt record that replaces a corrupt one is no difference, because neither has content.
    fn differences(plain: &PlainMap, other: &PlainMap) -> Vec<u64> {
        let mut revisions = Vec::new();
        for (name, record) in plain {
            let is_same = other.get(name).is_some_and(|other| {
                other.revision == record.revision || (other.content.is_err() && record.content.is_err())
            });
            if !is_same {
                revisions.push(record.revision);
            }
        }
        revisions
    }

    #[test]
    fn random_changes_match_a_plain_map_and_leave_clones_unchanged() {
        for seed in 0..8_u64 {
            let mut state = seed;
            let mut random = |bound: u8| {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                state.to_be_bytes()[0] % bound
            };
            let (mut map, mut plain, mut revision) = (RecordMap::new(), PlainMap::new(), 0);
            for _ in 0..300 {
                let (earlier_map, earlier_plain) = (map.clone(), plain.clone());
                for _ in 0..random(5) {
                    let secret = SecretId(key(random(KEY_COUNT)));
                    if random(2) == 0 {
                        map.remove_secret(secret);
                        plain.retain(|_, record| record.secret != secret);
                    } else {
                        revision += 1;
                        let name = NameHmac(key(random(KEY_COUNT)));
                        let new_record = record(secret, revision, random(12));
                        map.insert(name, new_record.clone());
                        plain.insert(name, new_record);
                    }
                }
                assert_same(&map, &plain);
                assert_same(&earlier_map, &earlier_plain);
                let (added, removed) = (map.not_in(&earlier_map), earlier_map.not_in(&map));
                assert_eq!(revisions(added), differences(&plain, &earlier_plain));
                assert_eq!(revisions(removed), differences(&earlier_plain, &plain));
            }
            for number in 0..KEY_COUNT {
                map.remove_secret(SecretId(key(number)));
            }
            assert!(map.by_name.0.is_empty() && map.names_by_secret.0.is_empty());
        }
    }

    #[test]
    fn a_change_copies_only_its_own_shard() {
        let mut earlier = RecordMap::new();
        for number in 0..KEY_COUNT {
            earlier.insert(NameHmac(key(number)), record(SecretId(key(number)), 1, 1));
        }
        let mut later = earlier.clone();
        later.insert(NameHmac(key(3)), record(SecretId(key(3)), 2, 1));
        // An unrelated secret, in a shard that exists.
        later.remove_secret(SecretId(key(KEY_COUNT)));
        let shards = later.by_name.0.values();
        assert_eq!(shards.filter(|shard| Arc::strong_count(shard) == 1).count(), 1);
        let shards = later.names_by_secret.0.values();
        assert_eq!(shards.filter(|shard| Arc::strong_count(shard) == 1).count(), 1);
    }
}
