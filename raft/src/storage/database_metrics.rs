//! Metrics from RocksDB's properties, sampled at scrape time. RocksDB maintains these anyway, whereas its
//! detailed statistics would slow down every read and write.
//!
//! Invariant: counters never decrease, even when a database is replaced by a new one.

use crate::metric_definitions as metric;
use rocksdb::properties;
use std::sync::atomic::{AtomicU64, Ordering};

/// Reports the metrics of one open database.
pub struct DatabaseMetrics {
    database: &'static str,
    /// The totals that have been reported so far.
    compactions: AtomicU64,
    stalls: AtomicU64,
}

impl DatabaseMetrics {
    /// `database` is the value of the metrics' `database` label.
    pub fn of(database: &'static str) -> Self {
        Self {
            database,
            compactions: AtomicU64::new(0),
            stalls: AtomicU64::new(0),
        }
    }

    /// Updates the metrics. Each column family is given as its name and a function that reads one of its
    /// properties.
    pub fn show<P>(&self, families: impl IntoIterator<Item = (&'static str, P)>)
    where
        P: Fn(&str) -> Option<String>,
    {
        let (mut work, mut running_compactions) = (BackgroundWork::default(), 0);
        for (family, property) in families {
            let figure = |name: &str| property(name).and_then(|value| value.parse().ok()).unwrap_or(0);
            metric::column_family(
                self.database,
                family,
                &metric::ColumnFamilySizes {
                    table_bytes: figure(properties::TOTAL_SST_FILES_SIZE.as_str()),
                    memory_bytes: figure(properties::CUR_SIZE_ALL_MEM_TABLES.as_str()),
                    uncompacted_bytes: figure(properties::ESTIMATE_PENDING_COMPACTION_BYTES.as_str()),
                },
            );
            // This property covers the whole database, whichever column family is asked.
            running_compactions = figure(properties::NUM_RUNNING_COMPACTIONS.as_str());
            let report = property(properties::CFSTATS_NO_FILE_HISTOGRAM.as_str());
            work.add(&report.unwrap_or_default());
        }
        let delta = |counter: &AtomicU64, now: u64| {
            let before = counter.fetch_max(now, Ordering::Relaxed);
            now.saturating_sub(before)
        };
        metric::background_work(
            self.database,
            running_compactions,
            delta(&self.compactions, work.compactions),
            delta(&self.stalls, work.stalls),
        );
    }
}

/// Reports the same metrics for storage that is not RocksDB, such as the log: a file size, and no compactions
/// or stalls.
pub fn report_file_storage(database: &'static str, file_bytes: u64) {
    let sizes = metric::ColumnFamilySizes {
        table_bytes: file_bytes,
        memory_bytes: 0,
        uncompacted_bytes: 0,
    };
    metric::column_family(database, "default", &sizes);
    metric::background_work(database, 0, 0, 0);
}

/// Compactions and write stalls since a database was opened. Only RocksDB's human-readable report has these.
#[derive(Default)]
struct BackgroundWork {
    /// Completed flushes and compactions.
    compactions: u64,
    /// How often writes were slowed or stopped.
    stalls: u64,
}

impl BackgroundWork {
    /// The position of the column `Comp(cnt)` from the end of the line. Counting from the start is
    /// unreliable, because a size may or may not have a unit.
    const COUNT_FROM_END: usize = 5;

    fn add(&mut self, report: &str) {
        let sum = report.lines().find(|line| line.trim_start().starts_with("Sum "));
        let count = sum.and_then(|line| line.split_whitespace().nth_back(Self::COUNT_FROM_END));
        self.compactions += count.and_then(|count| count.parse().ok()).unwrap_or(0);
        for part in report.split([',', '\n']) {
            if let Some(("total-delays" | "total-stops", count)) = part.trim().split_once(": ") {
                self.stalls += count.parse().unwrap_or(0);
            }
        }
    }
}

// The released names of renamed items.
#[doc(hidden)]
pub use self::{DatabaseMetrics as DatabaseFigures, report_file_storage as show_without_tables};

#[cfg(test)]
mod tests {
    use super::*;
    use rocksdb::{DB, Options};

    #[track_caller]
    fn assert_work(database: &DB, compactions: u64, has_stalled: bool) {
        let report = database.property_value(properties::CFSTATS_NO_FILE_HISTOGRAM);
        let report = report.unwrap().unwrap();
        let mut work = BackgroundWork::default();
        work.add(&report);
        let actual = (work.compactions, work.stalls > 0);
        assert_eq!(actual, (compactions, has_stalled), "{report}");
    }

    /// The report's format is not stable, and can change with a RocksDB upgrade.
    #[test]
    fn compactions_and_stalls_are_parsed_from_the_report() {
        let folder = tempfile::tempdir().unwrap();
        let mut options = Options::default();
        options.create_if_missing(true);
        options.set_disable_auto_compactions(true);
        let database = DB::open(&options, folder.path()).unwrap();
        assert_work(&database, 0, false);
        // The tables must overlap, or RocksDB moves them instead of compacting.
        for value in ["a", "b"] {
            database.put("one", value).unwrap();
            database.put("two", value).unwrap();
            database.flush().unwrap();
        }
        assert_work(&database, 2, false);
        database.compact_range(None::<&str>, None::<&str>);
        assert_work(&database, 3, false);
        // This stalls writes.
        database.set_options(&[("max_write_buffer_number", "0")]).unwrap();
        assert_work(&database, 3, true);
    }
}
