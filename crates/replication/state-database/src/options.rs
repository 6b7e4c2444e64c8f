//! RocksDB's options for the state (docs/dev/decisions/storage.md). None of them changes what is stored.

use super::table::Table;
use conclave_raft::storage::background_writes::configure_background_writes;
use rocksdb::{BlockBasedOptions, Cache, ColumnFamilyDescriptor, DBCompressionType, Options, ReadOptions};
use std::collections::BTreeSet;

/// Size of the block cache. It is small, because hot rows have their own cache, which wastes no memory on
/// their neighbors.
const BLOCK_CACHE_BYTES: usize = 8 * 1024 * 1024;
/// Total size of the memtables. RocksDB flushes at 7/8 of it. This much is replayed after a crash, or several
/// times as much if the disk stalled.
const WRITE_BUFFERS_BYTES: usize = 48 * 1024 * 1024;
/// Size of one column family's memtable: over half of the total, so that a busy one gets large files.
const WRITE_BUFFER_BYTES: usize = 24 * 1024 * 1024;
/// Maximum number of memtables per column family before writes stall. Each flush starts a new one in every
/// column family; with only two, apply would stall for a second whenever two flushes overlap.
const WRITE_BUFFERS: i32 = 5;
/// Number of level 0 files that triggers a compaction. All column families flush together, and once more per
/// snapshot, so a low number would rewrite every table several times a minute, on all nodes at once. Each six
/// files add about 2 µs to a row's read.
const LEVEL_0_FILES: i32 = 12;
/// The same for [`Table::ChangedPlace`]. It is small, most of its rows are soon deleted, and with many
/// secrets in use every entry seeks in all of its files.
const LEVEL_0_FILES_OF_OUTDATED_NAME_KEYS: i32 = 3;
/// Tables in which apply looks up many rows that were not written recently. Their memtables have a Bloom
/// filter, which counts towards [`WRITE_BUFFERS_BYTES`] even if it is empty.
const FILTERED_TABLES: [Table; 7] = [
    Table::Place,
    Table::Secret,
    Table::Version,
    Table::Value,
    Table::ChangedPlace,
    Table::PlaceTree,
    Table::Lease,
];
/// Size of such a filter: ten bits for each of 100,000 rows.
const MEMTABLE_FILTER_BYTES: u32 = 125_000;
/// Tables with a row per secret or version. Their keys are IDs or HMACs, and so are evenly distributed.
const SECRET_TABLES: [Table; 4] = [Table::Place, Table::Secret, Table::Version, Table::Value];
/// In the indexes of their files, one in this many keys is stored in full. Indexes stay in memory, and most
/// name keys share their first 32 bytes.
const INDEX_RESTART_INTERVAL: i32 = 8;
/// Block size of [`Table::AuditBlock`], whose rows are large and are only scanned.
const AUDIT_BLOCK_TABLE_BLOCK_BYTES: usize = 64 * 1024;
/// Size at which RocksDB starts a new manifest. Every snapshot copies and reads the manifest.
const MANIFEST_BYTES: usize = 1024 * 1024;
/// File descriptors for table files.
const OPEN_FILES: i32 = 512;
/// Size limit of RocksDB's info log, which names files and timings but never keys.
const MESSAGE_LOG_BYTES: usize = 1024 * 1024;

/// The options that all column families share.
pub(super) fn database_options() -> Options {
    // A graceful shutdown flushes explicitly. A replaced or unwritable state is closed without a flush.
    let mut options = Options::default()
        .get_options_from_string("avoid_flush_during_shutdown=true")
        .expect("RocksDB has had this option since 5.1");
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    // Without a write-ahead log, only an atomic flush keeps the column families consistent.
    options.set_atomic_flush(true);
    options.set_db_write_buffer_size(WRITE_BUFFERS_BYTES);
    configure_background_writes(&mut options);
    options.set_max_open_files(OPEN_FILES);
    options.set_max_manifest_file_size(MANIFEST_BYTES);
    options.set_keep_log_file_num(2);
    options.set_max_log_file_size(MESSAGE_LOG_BYTES);
    options
}

/// The column families with these names and their options.
pub(super) fn descriptors(families: BTreeSet<String>) -> Vec<ColumnFamilyDescriptor> {
    let cache = Cache::new_lru_cache(BLOCK_CACHE_BYTES);
    let descriptor = |name: String| {
        let table = Table::ALL.into_iter().find(|table| table.name() == name);
        ColumnFamilyDescriptor::new(name, table_options(table, &cache))
    };
    families.into_iter().map(descriptor).collect()
}

/// `table` is `None` for a column family from a newer build.
fn table_options(table: Option<Table>, cache: &Cache) -> Options {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(cache);
    if table == Some(Table::AuditBlock) {
        blocks.set_block_size(AUDIT_BLOCK_TABLE_BLOCK_BYTES);
    } else {
        // Each write reads the row that it replaces, for the digest. The filter makes that cheap for new keys.
        blocks.set_bloom_filter(10.0, false);
    }
    let is_secret_table = table.is_some_and(|table| SECRET_TABLES.contains(&table));
    if is_secret_table {
        blocks.set_index_block_restart_interval(INDEX_RESTART_INTERVAL);
    }
    // Readers' snapshots are short-lived. Without the delay, RocksDB would rewrite every new file, on all
    // nodes at once, as soon as the snapshots older than it were released.
    let mut options = Options::default()
        .get_options_from_string("bottommost_file_compaction_delay=86400")
        .expect("RocksDB has had this option since 8.8");
    options.set_block_based_table_factory(&blocks);
    if is_secret_table {
        // It has fewer cache misses than a binary search, to which it falls back if keys are uneven.
        options = options
            .get_options_from_string("block_based_table_factory={index_block_search_type=kInterpolation}")
            .expect("RocksDB 11.8 has this option");
    }
    // Ciphertext, digests and HMACs do not compress.
    options.set_compression_type(DBCompressionType::None);
    options.set_write_buffer_size(WRITE_BUFFER_BYTES);
    options.set_max_write_buffer_number(WRITE_BUFFERS);
    if table.is_some_and(|table| FILTERED_TABLES.contains(&table)) {
        options.set_memtable_whole_key_filtering(true);
        options.set_memtable_prefix_bloom_ratio(f64::from(MEMTABLE_FILTER_BYTES) / WRITE_BUFFER_BYTES as f64);
    }
    options.set_level_zero_file_num_compaction_trigger(match table {
        Some(Table::ChangedPlace) => LEVEL_0_FILES_OF_OUTDATED_NAME_KEYS,
        _ => LEVEL_0_FILES,
    });
    options.set_level_zero_slowdown_writes_trigger(4 * LEVEL_0_FILES);
    options.set_level_zero_stop_writes_trigger(8 * LEVEL_0_FILES);
    options
}

/// The options for reading one row.
pub fn row_read_options(table: Table) -> ReadOptions {
    let mut options = ReadOptions::default();
    // The row cache takes the row, and the rest of its block is rarely read next.
    options.fill_cache(!SECRET_TABLES.contains(&table));
    options
}

/// Size of the filter of a table's memtable.
pub(super) fn memtable_filter_bytes(table: Table) -> u32 {
    if FILTERED_TABLES.contains(&table) {
        MEMTABLE_FILTER_BYTES
    } else {
        0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        database::Database,
        key_range::{Direction, KeyRange},
    };
    use rocksdb::{WriteBatch, properties};

    const VALUE: [u8; 400] = [7; 400];

    fn write(database: &Database, table: Table, keys: &[Vec<u8>]) {
        let mut batch = WriteBatch::default();
        keys.iter()
            .for_each(|key| batch.put_cf(database.family(table), key, VALUE));
        database.write(batch).unwrap();
    }

    /// Name keys in one large store and a few small ones, so they are far from evenly distributed.
    fn name_keys() -> Vec<Vec<u8>> {
        let name_key = |number: u32| {
            let store = if number.is_multiple_of(8) {
                number % 251
            } else {
                100
            };
            [
                &[store as u8; 32],
                &blake3::hash(&number.to_be_bytes()).as_bytes()[..16],
            ]
            .concat()
        };
        (0..8_000).map(name_key).collect()
    }

    #[test]
    fn every_flushed_key_is_found_however_keys_are_distributed() {
        let sequence = (0..8_000_u32).map(|number| [&[9; 16][..], &number.to_be_bytes()].concat());
        for (table, mut keys) in [(Table::Place, name_keys()), (Table::Version, sequence.collect())] {
            let directory = tempfile::tempdir().unwrap();
            let database = Database::open(directory.path()).unwrap();
            keys.sort();
            let stored_keys: Vec<_> = keys.iter().skip(1).step_by(2).cloned().collect();
            write(&database, table, &stored_keys);
            database.flush().unwrap();
            let all = KeyRange::default();
            let mut cursor = database.cursor(table, &all, Direction::Ascending, ReadOptions::default());
            for [absent_key, stored_key] in keys.as_chunks().0 {
                assert_eq!(database.get(table, absent_key).unwrap(), None);
                assert_eq!(
                    database.get(table, stored_key).unwrap().as_deref(),
                    Some(&VALUE[..])
                );
                // Unlike a get, a seek is not answered by the filter.
                assert_eq!(cursor.seek(absent_key).unwrap().unwrap().0, stored_key);
            }
        }
    }

    #[test]
    fn rows_of_secrets_stay_out_of_the_block_cache() {
        let directory = tempfile::tempdir().unwrap();
        let (database, keys) = (Database::open(directory.path()).unwrap(), name_keys());
        let cached_bytes_after_reads = |table| {
            write(&database, table, &keys);
            database.flush().unwrap();
            assert!(keys.iter().all(|key| database.get(table, key).unwrap().is_some()));
            database
                .int_property(table, properties::BLOCK_CACHE_USAGE)
                .unwrap()
        };
        assert!(cached_bytes_after_reads(Table::Place) < 64 * 1024);
        assert!(cached_bytes_after_reads(Table::LeaseByHandle) > 1024 * 1024);
    }

    /// Applying the search type as a string must not reset the other options of the files.
    #[test]
    fn the_files_of_secrets_have_filters() {
        let directory = tempfile::tempdir().unwrap();
        let database = Database::open(directory.path()).unwrap();
        write(&database, Table::Place, &name_keys());
        database.flush().unwrap();
        let (family, name) = (
            database.family(Table::Place),
            properties::AGGREGATED_TABLE_PROPERTIES,
        );
        let summary = database.rocks().property_value_cf(family, name).unwrap().unwrap();
        assert!(summary.contains("# entries for filter=8000;"), "{summary}");
    }
}
