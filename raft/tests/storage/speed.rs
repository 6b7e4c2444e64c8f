//! Benchmarks a synced append in segment files against one in RocksDB.

use bytes::Bytes;
use conclave_raft::storage::{
    engine::{Batch, Durability, LogEngine},
    segments::SegmentEngine,
};
use rocksdb::{DB, WriteOptions};
use std::time::{Duration, Instant};

const ROUNDS: usize = 4;
const APPENDS: u64 = 2_000;
const ENTRY_BYTES: usize = 32 * 1024;

#[test]
#[ignore = "measures"]
fn synced_appends() {
    let folder = tempfile::tempdir().unwrap();
    let segments = SegmentEngine::open(&folder.path().join("segments")).unwrap();
    let rocksdb = DB::open_default(folder.path().join("rocksdb")).unwrap();
    let mut synced = WriteOptions::default();
    synced.set_sync(true);
    let key = |index: u64| Bytes::from([&b"entry/"[..], &index.to_be_bytes()].concat());
    for round in 0..ROUNDS as u64 {
        let indexes = round * APPENDS..(round + 1) * APPENDS;
        measure_and_print("segments", indexes.clone(), |index| {
            let mut batch = Batch::default();
            batch.put(key(index), vec![index as u8; ENTRY_BYTES]);
            segments.write(batch, Durability::Synced).unwrap();
        });
        segments
            .write(purged(&key(0), &key(indexes.start)), Durability::Buffered)
            .unwrap();
        segments.reclaim(key(0)..key(1)).unwrap();
        measure_and_print("rocksdb", indexes, |index| {
            let value = vec![index as u8; ENTRY_BYTES];
            rocksdb.put_opt(key(index), value, &synced).unwrap();
        });
    }
}

fn purged(from: &Bytes, to: &Bytes) -> Batch {
    let mut batch = Batch::default();
    batch.delete_range(from.clone()..to.clone());
    batch
}

fn measure_and_print(what: &str, indexes: std::ops::Range<u64>, mut append: impl FnMut(u64)) {
    let mut times: Vec<Duration> = indexes
        .map(|index| {
            let began = Instant::now();
            append(index);
            began.elapsed()
        })
        .collect();
    let all: Duration = times.iter().sum();
    times.sort();
    let at = |share: f64| times[(times.len() as f64 * share) as usize].as_micros();
    println!(
        "{what}: median {} µs, 99 of 100 within {} µs, slowest {} µs, all {} ms",
        at(0.5),
        at(0.99),
        times[times.len() - 1].as_micros(),
        all.as_millis()
    );
}
