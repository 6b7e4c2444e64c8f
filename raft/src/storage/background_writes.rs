//! Rate-limits RocksDB's flushes and compactions, so that they do not delay syncs of the Raft log.
//!
//! A full memtable is tens of MiB, and every node's fills at the same entry. Flushing it at full speed stalls
//! every put in the cluster for a third of a second. So tables are written slowly and evenly, and synced as
//! they grow. The rate rises under sustained load; otherwise compaction would fall behind, and each read
//! would have to check every new file.
//!
//! The background threads keep their normal priority. At a lower one they would starve on an overloaded host,
//! and puts would stall once the next memtable is full.

use rocksdb::Options;

/// The base rate. It is several times what 5,000 small puts per second to a few secrets produce. Below 12
/// MiB/s, a checkpoint has too much left to write while apply waits for it.
const TABLE_BYTES_PER_S: i64 = 16 * 1024 * 1024;
/// RocksDB's auto-tuned limiter is given the maximum rate, and stays between that and 1/20 of it
/// (`GenericRateLimiter::TuneLocked`). At the first write after 100 or more refill periods, it raises the
/// rate by 5% if 90% of the periods were exhausted, lowers it by 5% if fewer than half were, and drops to the
/// minimum if fewer than 1% were. It starts at half the maximum, so a node that is busy at startup slows down
/// after some minutes, or after its first long pause.
const RATE_RANGE_FACTOR: i64 = 20;
/// The limiter's refill period, in microseconds. A sync waits for at most one period's writes.
const REFILL_PERIOD_US: i64 = 20_000;
/// In one of this many periods, compactions have priority over flushes.
const FAIRNESS: i32 = 10;
/// Tables are synced incrementally after this many bytes, instead of all at once at the end.
const BYTES_PER_SYNC: u64 = 1024 * 1024;
/// One thread flushes and one compacts. A compaction keeps its input files until it ends, so two would use
/// twice as much of the disk reserve.
const THREADS: i32 = 2;

/// Configures a database's background writes as described in the module documentation.
pub fn configure_background_writes(options: &mut Options) {
    options.set_auto_tuned_ratelimiter(RATE_RANGE_FACTOR * TABLE_BYTES_PER_S, REFILL_PERIOD_US, FAIRNESS);
    options.set_bytes_per_sync(BYTES_PER_SYNC);
    options.set_max_background_jobs(THREADS);
}

#[doc(hidden)]
#[deprecated(note = "use `configure_background_writes`")]
pub fn write_in_background(options: &mut Options) {
    configure_background_writes(options);
}
