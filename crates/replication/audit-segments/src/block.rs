//! Blocks: the audit entries of one Raft entry. A block is first a row of the `audit_block` table, and later the
//! same bytes in a segment file.
//!
//! | part | encoding |
//! |---|---|
//! | header | a record of the codec: [`BlockHeader`] |
//! | where each entry ends, counted from the start of the first | 4 bytes each, big-endian |
//! | entries | a record of the codec each: [`StoredEntry`] |

use crate::{
    NameKeyPath,
    model::{
        Action, AuditKey, AuditRecord, Ciphertext, LeaseId, NameHmac, NameKey, OutcomeKind, SecretId, Version,
    },
};
use conclave_audit_files::{BlockSummary, IndexKey, IndexKind};
use conclave_raft::{
    codec::{self, CodecError},
    identity::RaftId,
};
use serde::{Deserialize, Serialize};
use std::{
    borrow::Cow,
    fmt, io,
    sync::{Arc, OnceLock},
};

/// Stands for the identities of an audit entry whose stub has no list of them.
pub const UNKNOWN_IDENTITY: NameHmac = NameHmac(*b"unknown-identity");

/// The size of the position at which an entry ends.
const END_BYTES: usize = 4;
/// An initial buffer capacity that fits the entries of most blocks.
const INITIAL_CAPACITY_BYTES: usize = 16 * 1024;

/// An encoded block. Its entries are decoded on demand.
#[derive(Clone)]
pub struct Block {
    bytes: Arc<[u8]>,
    summary: BlockSummary,
    header_bytes: usize,
    index_keys: OnceLock<Box<[IndexKey]>>,
}

/// An audit entry of a block.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BlockEntry {
    /// The command's position in the Raft entry.
    pub position: u32,
    /// The step's number in the command.
    pub step: u16,
    pub record: AuditRecord,
    /// The HMACs that the entry is indexed by, as in [`crate::model::AuditStub::identities`].
    pub identities: Option<Vec<NameHmac>>,
}

/// Encodes the audit entries of the Raft entry that is being applied.
#[derive(Default)]
pub struct BlockBuilder {
    end_offsets: Vec<u8>,
    entries: Vec<u8>,
    gap_entries: u32,
    gap_attempts: u64,
}

/// The fields of [`BlockSummary`] that do not follow from the block's size.
#[derive(Serialize, Deserialize)]
struct BlockHeader {
    index: u64,
    time_ms: u64,
    first_leaf: u64,
    entries: u32,
    gap_entries: u32,
    gap_attempts: u64,
}

/// A [`BlockEntry`] without its time. It borrows, so that apply copies the ciphertext only into the block.
#[derive(Serialize, Deserialize)]
struct StoredEntry<'e> {
    position: u32,
    step: u16,
    action: Action,
    outcome: OutcomeKind,
    place: Option<NameKey>,
    secret: Option<SecretId>,
    version: Option<Version>,
    node: RaftId,
    principal: NameHmac,
    attempts: u32,
    place_count: u64,
    #[serde(with = "serde_bytes")]
    previous_leaf: [u8; 32],
    #[serde(with = "serde_bytes")]
    commitment: [u8; 32],
    identities: Option<Cow<'e, [NameHmac]>>,
    sealed: Cow<'e, Ciphertext>,
}

impl BlockBuilder {
    /// Appends an entry, and returns what it adds to [`BlockSummary::entry_bytes`]. The Raft index in `key` and
    /// the time in `record` must be those that [`Self::finish`] gets.
    pub fn push(&mut self, key: AuditKey, record: &AuditRecord, identities: Option<&[NameHmac]>) -> u64 {
        let entry = StoredEntry {
            position: key.position,
            step: key.step,
            action: record.action,
            outcome: record.outcome,
            place: record.place,
            secret: record.secret,
            version: record.version,
            node: record.node,
            principal: record.principal,
            attempts: record.attempts,
            place_count: record.place_count,
            previous_leaf: record.previous_leaf,
            commitment: record.commitment,
            identities: identities.map(Cow::Borrowed),
            sealed: Cow::Borrowed(&record.sealed),
        };
        if self.is_empty() {
            self.entries.reserve(INITIAL_CAPACITY_BYTES);
        }
        let start = self.entries.len();
        codec::encode_into(&entry, &mut self.entries);
        let end = u32::try_from(self.entries.len()).expect("a Raft entry is far smaller than 4 GiB");
        self.end_offsets.extend_from_slice(&end.to_be_bytes());
        if record.action == Action::Prune {
            self.gap_entries += 1;
            self.gap_attempts += u64::from(record.attempts);
        }
        (END_BYTES + self.entries.len() - start) as u64
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.end_offsets.is_empty()
    }

    /// The block of the Raft entry at `index`, whose first audit entry is the leaf `first_leaf`.
    pub fn finish(self, index: u64, time_ms: u64, first_leaf: u64) -> Block {
        let header = BlockHeader {
            index,
            time_ms,
            first_leaf,
            entries: (self.end_offsets.len() / END_BYTES) as u32,
            gap_entries: self.gap_entries,
            gap_attempts: self.gap_attempts,
        };
        let header_bytes = codec::encode(&header);
        let bytes = [&header_bytes[..], &self.end_offsets[..], &self.entries[..]].concat();
        Block::new(bytes.into(), &header, header_bytes.len())
    }
}

impl Block {
    /// Decodes the header, and checks that it matches the block's size.
    pub fn parse(bytes: Arc<[u8]>) -> io::Result<Self> {
        let (header, header_bytes) = codec::decode_prefix::<BlockHeader>(&bytes).map_err(|error| {
            let message = format!("the header of an audit block is corrupt: {error}");
            io::Error::new(io::ErrorKind::InvalidData, message)
        })?;
        let block = Self::new(bytes, &header, header_bytes);
        let is_consistent = block.summary.entry_bytes >= u64::from(header.entries) * END_BYTES as u64
            && block.entry_start(header.entries as usize) == block.bytes.len()
            && header.gap_entries <= header.entries
            && header.first_leaf.checked_add(header.entries.into()).is_some();
        if !is_consistent {
            return Err(block.corruption_error("its header does not match its contents"));
        }
        Ok(block)
    }

    fn new(bytes: Arc<[u8]>, header: &BlockHeader, header_bytes: usize) -> Self {
        Self {
            summary: BlockSummary {
                index: header.index,
                time_ms: header.time_ms,
                first_leaf: header.first_leaf,
                entries: header.entries,
                entry_bytes: (bytes.len() - header_bytes) as u64,
                gap_entries: header.gap_entries,
                gap_attempts: header.gap_attempts,
            },
            bytes,
            header_bytes,
            index_keys: OnceLock::new(),
        }
    }

    /// The block as it is stored.
    #[inline]
    pub fn bytes(&self) -> &Arc<[u8]> {
        &self.bytes
    }

    #[inline]
    pub fn summary(&self) -> BlockSummary {
        self.summary
    }

    /// Decodes the entry whose leaf is `number` after the block's first.
    pub fn entry(&self, number: usize) -> io::Result<BlockEntry> {
        let entry: StoredEntry<'static> = self.decode_entry(number, codec::decode)?;
        Ok(BlockEntry {
            position: entry.position,
            step: entry.step,
            record: AuditRecord {
                time_ms: self.summary.time_ms,
                action: entry.action,
                outcome: entry.outcome,
                place: entry.place,
                secret: entry.secret,
                version: entry.version,
                node: entry.node,
                principal: entry.principal,
                attempts: entry.attempts,
                place_count: entry.place_count,
                previous_leaf: entry.previous_leaf,
                commitment: entry.commitment,
                sealed: entry.sealed.into_owned(),
            },
            identities: entry.identities.map(Cow::into_owned),
        })
    }

    /// Decodes the entries, in the order of their leaves.
    pub fn entries(&self) -> impl DoubleEndedIterator<Item = io::Result<BlockEntry>> + ExactSizeIterator {
        (0..self.len()).map(|number| self.entry(number))
    }

    /// The key of one of this block's entries.
    #[inline]
    pub fn key(&self, entry: &BlockEntry) -> AuditKey {
        AuditKey {
            index: self.summary.index,
            position: entry.position,
            step: entry.step,
        }
    }

    /// The key of an entry, without decoding the rest of it.
    pub fn key_at(&self, number: usize) -> io::Result<AuditKey> {
        let ((position, step), _) = self.decode_entry(number, codec::decode_prefix::<(u32, u16)>)?;
        Ok(AuditKey {
            index: self.summary.index,
            position,
            step,
        })
    }

    /// The name key of an entry, without decoding the rest of it.
    pub(crate) fn name_key_at(&self, number: usize) -> io::Result<Option<NameKey>> {
        let decode = codec::decode_prefix::<(u32, u16, Action, OutcomeKind, Option<NameKey>)>;
        let ((.., name_key), _) = self.decode_entry(number, decode)?;
        Ok(name_key)
    }

    /// The keys by which queries find this block, sorted and distinct. The first call decodes every entry, so
    /// apply leaves it to jobs and queries. The keys are part of the segment's file.
    pub fn index_keys(&self) -> io::Result<&[IndexKey]> {
        if let Some(keys) = self.index_keys.get() {
            return Ok(keys);
        }
        let mut keys = Vec::new();
        for entry in self.entries() {
            let BlockEntry {
                record, identities, ..
            } = entry?;
            keys.extend(record.place.map(NameKeyPath::of).map(name_key_index_key));
            keys.push(principal_index_key(record.principal));
            keys.push(kind_index_key(record.action, record.outcome));
            keys.extend(record.lease().map(lease_index_key));
            let identities = identities.as_deref().unwrap_or(&[UNKNOWN_IDENTITY]);
            keys.extend(identities.iter().copied().map(identity_index_key));
        }
        keys.sort_unstable();
        keys.dedup();
        Ok(self.index_keys.get_or_init(|| keys.into()))
    }

    fn decode_entry<T>(&self, number: usize, decode: fn(&[u8]) -> Result<T, CodecError>) -> io::Result<T> {
        let range = (number < self.len()).then(|| self.entry_start(number)..self.entry_start(number + 1));
        let bytes = range.and_then(|range| self.bytes.get(range));
        let bytes = bytes.ok_or_else(|| self.corruption_error(&format!("it has no entry {number}")))?;
        decode(bytes).map_err(|error| self.corruption_error(&format!("entry {number}: {error}")))
    }

    fn len(&self) -> usize {
        self.summary.entries as usize
    }

    /// The offset of an entry, or of the end if `number` is the number of entries.
    fn entry_start(&self, number: usize) -> usize {
        let (end_offsets, _) = self.bytes[self.header_bytes..].as_chunks::<END_BYTES>();
        let start = number
            .checked_sub(1)
            .map_or(0, |previous| u32::from_be_bytes(end_offsets[previous]));
        self.header_bytes + self.len() * END_BYTES + start as usize
    }

    fn corruption_error(&self, reason: &str) -> io::Error {
        let index = self.summary.index;
        let message = format!("the audit block of Raft entry {index} is corrupt: {reason}");
        io::Error::new(io::ErrorKind::InvalidData, message)
    }
}

impl fmt::Debug for Block {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Block").field(&self.summary).finish()
    }
}

/// The key is the path's prefix, so a range of keys selects a subtree of the Merkle map.
pub fn name_key_index_key(path: NameKeyPath) -> IndexKey {
    prefix_key(IndexKind::NameKey, &path.0)
}

pub fn principal_index_key(principal: NameHmac) -> IndexKey {
    prefix_key(IndexKind::Principal, &principal.0)
}

pub fn kind_index_key(action: Action, outcome: OutcomeKind) -> IndexKey {
    IndexKey {
        kind: IndexKind::Kind,
        key: ((action as u64) << 8) | outcome as u64,
    }
}

pub fn lease_index_key(lease: LeaseId) -> IndexKey {
    prefix_key(IndexKind::Lease, &lease.0)
}

pub fn identity_index_key(identity: NameHmac) -> IndexKey {
    prefix_key(IndexKind::Identity, &identity.0)
}

fn prefix_key(kind: IndexKind, bytes: &[u8]) -> IndexKey {
    let prefix = bytes.first_chunk().expect("paths and IDs have more than 8 bytes");
    IndexKey {
        kind,
        key: u64::from_be_bytes(*prefix),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        fixtures::{id, name_key, version},
        model::ValueId,
    };
    use proptest::{collection, option, prelude::*};

    fn get_entry() -> BlockEntry {
        BlockEntry {
            position: 3,
            step: 4,
            record: AuditRecord {
                time_ms: 21,
                action: Action::Get,
                outcome: OutcomeKind::Denied,
                place: Some(name_key(0xaa)),
                secret: Some(id(0xbb)),
                version: Some(version(6)),
                node: RaftId(7),
                principal: NameHmac([0xcc; 16]),
                attempts: 8,
                place_count: 9,
                previous_leaf: [0xdd; 32],
                commitment: [0xee; 32],
                sealed: Ciphertext {
                    key_term: 10,
                    value_id: ValueId([0x11; 16]),
                    nonce: [0x22; 24],
                    ciphertext: vec![0x33; 2].into(),
                },
            },
            identities: Some(vec![NameHmac([0x44; 16])]),
        }
    }

    /// An entry without a name key and with unknown identities.
    fn bare_entry(action: Action, secret: Option<SecretId>) -> BlockEntry {
        let mut entry = get_entry();
        (entry.record.action, entry.record.secret) = (action, secret);
        (entry.record.place, entry.record.version, entry.identities) = (None, None, None);
        entry
    }

    /// Also returns the sum of what `push` returned.
    fn block_of(entries: &[BlockEntry]) -> (Block, u64) {
        let (mut builder, mut bytes) = (BlockBuilder::default(), 0);
        for entry in entries {
            let key = AuditKey {
                index: 20,
                position: entry.position,
                step: entry.step,
            };
            bytes += builder.push(key, &entry.record, entry.identities.as_deref());
        }
        assert_eq!(builder.is_empty(), entries.is_empty());
        (builder.finish(20, 21, 22), bytes)
    }

    pub(super) fn example() -> Block {
        block_of(&[get_entry(), bare_entry(Action::Prune, None)]).0
    }

    /// A change here changes the state digest and the hashes of segment files.
    #[test]
    fn golden_block() {
        let field = |byte: u8, length: u8| [vec![length], vec![byte; length.into()]].concat();
        let from_node = [
            vec![7],
            field(0xcc, 16),
            vec![8, 9],
            field(0xdd, 32),
            field(0xee, 32),
        ]
        .concat();
        let sealed = [vec![10], field(0x11, 16), field(0x22, 24), field(0x33, 2)].concat();
        let golden = [
            vec![1, 20, 21, 22, 2, 1, 8],
            vec![0, 0, 0, 228, 0, 0, 1, 113],
            vec![1, 3, 4, 0, 2, 1],
            [field(1, 16), field(2, 16), field(0xaa, 16)].concat(),
            [vec![1], field(0xbb, 16), vec![1, 6]].concat(),
            from_node.clone(),
            [vec![1, 1], field(0x44, 16)].concat(),
            sealed.clone(),
            vec![1, 3, 4, 15, 2, 0, 0, 0],
            from_node,
            vec![0],
            sealed,
        ];
        assert_eq!(example().bytes()[..], golden.concat()[..]);
    }

    /// A change here changes the hashes of segment files.
    #[test]
    fn golden_index_keys() {
        let (block, _) = block_of(&[
            get_entry(),
            bare_entry(Action::Revoke, Some(id(0x55))),
            get_entry(),
        ]);
        let golden = [
            (IndexKind::NameKey, 0xbd4c_c170_91a6_c5b3),
            (IndexKind::Principal, 0xcccc_cccc_cccc_cccc),
            (IndexKind::Kind, 0x0002),
            (IndexKind::Kind, 0x1402),
            (IndexKind::Lease, 0x5555_5555_5555_5555),
            (IndexKind::Identity, 0x4444_4444_4444_4444),
            (IndexKind::Identity, u64::from_be_bytes(*b"unknown-")),
        ];
        assert_eq!(
            block.index_keys().unwrap(),
            golden.map(|(kind, key)| IndexKey { kind, key })
        );
    }

    #[test]
    fn a_block_of_the_wrong_size_is_rejected() {
        let bytes = example().bytes().to_vec();
        let longer = [&bytes[..], &[0]].concat();
        for length in (0..=longer.len()).filter(|length| *length != bytes.len()) {
            let error = Block::parse(longer[..length].into()).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{length} bytes");
        }
    }

    /// A block has no checksum of its own: RocksDB and segment files have them.
    #[test]
    fn the_corruption_of_any_byte_gives_an_error_or_other_contents() {
        let contents = |bytes: &[u8]| -> io::Result<(BlockSummary, Vec<BlockEntry>)> {
            let block = Block::parse(bytes.into())?;
            block.index_keys()?;
            let entries = block.entries().collect::<io::Result<_>>()?;
            Ok((block.summary(), entries))
        };
        let bytes = example().bytes().to_vec();
        let intact = contents(&bytes).unwrap();
        for (offset, mask) in (0..bytes.len()).flat_map(|offset| [(offset, 1), (offset, 0xff)]) {
            let mut corrupt = bytes.clone();
            corrupt[offset] ^= mask;
            match contents(&corrupt) {
                Ok(actual) => assert_ne!(actual, intact, "byte {offset}"),
                Err(error) => assert_eq!(error.kind(), io::ErrorKind::InvalidData),
            }
        }
    }

    fn any_entry() -> impl Strategy<Value = BlockEntry> {
        let numbers = any::<(u32, u16, u32, u64)>();
        let identities = option::of(collection::vec(any::<[u8; 16]>().prop_map(NameHmac), 0..4));
        let (action, sealed) = (0..Action::ALL.len(), collection::vec(any::<u8>(), 0..300));
        let fields = (numbers, action, any::<Option<u8>>(), identities, sealed);
        fields.prop_map(|(numbers, action, name, identities, sealed)| {
            let mut entry = bare_entry(Action::ALL[action], name.map(id));
            (
                entry.position,
                entry.step,
                entry.record.attempts,
                entry.record.place_count,
            ) = numbers;
            entry.record.place = name.map(name_key);
            entry.record.sealed.ciphertext = sealed.into();
            entry.identities = identities;
            entry
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

        #[test]
        fn entries_round_trip(entries in collection::vec(any_entry(), 0..40)) {
            let (built, entry_bytes) = block_of(&entries);
            let block = Block::parse(Arc::clone(built.bytes())).unwrap();
            let gaps = || entries.iter().filter(|entry| entry.record.action == Action::Prune);
            let summary = BlockSummary {
                index: 20,
                time_ms: 21,
                first_leaf: 22,
                entries: entries.len() as u32,
                entry_bytes,
                gap_entries: gaps().count() as u32,
                gap_attempts: gaps().map(|entry| u64::from(entry.record.attempts)).sum(),
            };
            prop_assert_eq!([built.summary(), block.summary()], [summary; 2]);
            prop_assert_eq!(&block.entries().map(Result::unwrap).collect::<Vec<_>>(), &entries);
            for (number, entry) in entries.iter().enumerate() {
                prop_assert_eq!(block.key_at(number).unwrap(), block.key(entry));
                prop_assert_eq!(block.name_key_at(number).unwrap(), entry.record.place);
            }
            prop_assert!(block.entry(entries.len()).is_err());
        }
    }
}

#[cfg(test)]
mod fuzz {
    use super::{Block, tests::example};
    use conclave_fuzz::{explore, in_bounded_memory};

    #[test]
    fn audit_blocks() {
        explore!("audit_blocks", [example().bytes().to_vec()], |input: &[u8]| {
            in_bounded_memory(input.len(), || {
                if let Ok(block) = Block::parse(input.into()) {
                    let is_readable = block.entries().filter(Result::is_err).count() == 0;
                    assert_eq!(block.index_keys().is_ok(), is_readable);
                }
            });
        });
    }
}
