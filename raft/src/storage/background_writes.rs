//! How RocksDB writes its tables while entries wait to be synced. A full memtable is tens of mebibytes,
//! and all nodes' fill at the same entry: written as fast as can be, each held up every put of the cluster
//! for a third of a second. The invariant: tables are written slowly and evenly, and out to the disk as they
//! grow. The rate rises while there is no pause in that: else merging falls behind, and each read asks every new file.
//!
//! The threads that do it keep their priority: on a machine that has more to do than it can they would
//! starve, and puts with them once the next memtable is full too.

use rocksdb::Options;

/// How fast tables are written while that keeps up, in bytes a second: several times what 5,000 puts a second
/// of small values make where few secrets are in use. Below 12 MiB a checkpoint has too much left to write while applies
/// wait for it.
const TABLE_BYTES_PER_S: i64 = 16 * 1024 * 1024;
/// RocksDB is told the highest rate, and keeps to between that and this part of it (`GenericRateLimiter::TuneLocked`). With
/// the first write after a hundred portions or more it takes a twentieth more if nine in ten were used up, a twentieth less
/// if fewer than half were, and the lowest rate if not one in a hundred was. It begins with half of the highest: a node that
/// has tables to write at once is slow again after some minutes, or after its first long pause.
const RANGE: i64 = 20;
/// The rate is given out in portions of so long, in microseconds: a sync waits for one at most.
const PORTION_US: i64 = 20_000;
/// One in so many portions goes to compaction first, else to what is in memory only.
const FAIRNESS: i32 = 10;
/// After so many bytes what was written goes out to the disk, instead of all at once when the file is full.
const OUT_EVERY_BYTES: u64 = 1024 * 1024;
/// One thread writes memtables out, and one merges. A merge keeps its old files until it ends: two would take twice as much
/// of a disk's reserve.
const THREADS: i32 = 2;

/// Makes a database write tables in the background of Raft's log.
pub fn write_in_background(options: &mut Options) {
    options.set_auto_tuned_ratelimiter(RANGE * TABLE_BYTES_PER_S, PORTION_US, FAIRNESS);
    options.set_bytes_per_sync(OUT_EVERY_BYTES);
    options.set_max_background_jobs(THREADS);
}
