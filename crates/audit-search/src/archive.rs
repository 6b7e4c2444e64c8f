//! Finds the bundles that hold the entries that were pruned from the live log, and the gaps between them.

use crate::bundle::Bundle;
use conclave_audit::{Archive, Log};
use conclave_proto::audit_search::PrunedPeriod;
use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
};

const LOG_TARGET: &str = "conclave::audit_search";

/// The archive directory. It remembers what it has read about each bundle, because bundles never change.
pub(crate) struct ArchiveReader {
    archive: Archive,
    known: Mutex<BTreeMap<PathBuf, Arc<Bundle>>>,
}

/// The part of a bundle that precedes the live log.
pub(crate) struct ArchivePart {
    pub(crate) bundle: Arc<Bundle>,
    /// The first leaf that is not part of it.
    pub(crate) end: u64,
    /// None of its entries is later than this.
    pub(crate) until_ms: u64,
}

/// What the archive has of the pruned entries.
#[derive(Default)]
pub(crate) struct ArchivePlan {
    /// In log order.
    pub(crate) parts: Vec<ArchivePart>,
    pub(crate) gaps: Vec<PrunedPeriod>,
    pub(crate) notices: Vec<String>,
}

/// The oldest entry of the live log.
#[derive(Clone, Copy)]
pub(crate) struct LiveStart {
    pub(crate) leaf: u64,
    pub(crate) time_ms: u64,
}

/// The maximum number of notices about unreadable bundles.
const NOTICES_MAX: usize = 10;

impl ArchiveReader {
    pub(crate) fn new(directory: PathBuf) -> Self {
        Self {
            archive: Archive::new(directory, false),
            known: Mutex::default(),
        }
    }

    /// Lists the bundles before `live`. `keys` verify the checkpoints of `log`.
    pub(crate) fn plan(&self, log: &Log, keys: &[String], live: LiveStart) -> ArchivePlan {
        let mut plan = ArchivePlan::default();
        let mut next_leaf = 0;
        for bundle in self.bundles(&mut plan) {
            // After a restore, an earlier log's entries belong to this one only up to the backup.
            let shared = match log.continues.iter().find(|earlier| earlier.log == bundle.log) {
                Some(earlier) => earlier.records,
                None if bundle.log == log.name => u64::MAX,
                None => {
                    plan.add_unreadable(&bundle.path, &io::Error::other("it belongs to another cluster"));
                    continue;
                }
            };
            let end = bundle.leaves.end.min(shared).min(live.leaf);
            if bundle.leaves.start < next_leaf || bundle.leaves.start >= end {
                continue;
            }
            if bundle.leaves.start > next_leaf {
                plan.add_gap(keys, bundle.first.time_ms);
            }
            if let Some(previous) = plan.parts.last_mut() {
                previous.until_ms = bundle.first.time_ms;
            }
            next_leaf = end;
            let until_ms = live.time_ms;
            plan.parts.push(ArchivePart {
                bundle,
                end,
                until_ms,
            });
        }
        if next_leaf < live.leaf || plan.parts.is_empty() {
            plan.add_gap(keys, live.time_ms);
        }
        plan
    }

    /// Drops what is known about a bundle, so that a repaired file is read again.
    pub(crate) fn forget(&self, bundle: &Bundle) {
        self.known
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .remove(&bundle.path);
    }

    fn bundles(&self, plan: &mut ArchivePlan) -> Vec<Arc<Bundle>> {
        let paths = self.archive.bundles().unwrap_or_else(|error| {
            plan.notices
                .push(format!("this node cannot read the archive directory: {error}"));
            Vec::new()
        });
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known.retain(|path, _| paths.binary_search(path).is_ok());
        for path in &paths {
            if known.contains_key(path) {
                continue;
            }
            match Bundle::peek(path) {
                Ok(bundle) => drop(known.insert(path.clone(), Arc::new(bundle))),
                Err(error) => plan.add_unreadable(path, &error),
            }
        }
        known.values().cloned().collect()
    }
}

impl ArchivePlan {
    /// Adds the gap between the last part and `until_ms`.
    fn add_gap(&mut self, keys: &[String], until_ms: u64) {
        let since_ms = self.parts.last().map(|ArchivePart { bundle, end, .. }| {
            let whole = (*end == bundle.leaves.end).then(|| bundle.open(keys).ok());
            whole
                .flatten()
                .map_or(bundle.first.time_ms, |(_, index)| index.last_ms)
        });
        self.gaps.push(PrunedPeriod { since_ms, until_ms });
    }

    fn add_unreadable(&mut self, path: &Path, error: &io::Error) {
        if self.notices.len() < NOTICES_MAX {
            self.notices.push(report_unreadable(path, error));
        }
    }
}

/// Logs that a bundle is unusable, and returns the notice for the user.
pub(crate) fn report_unreadable(path: &Path, error: &io::Error) -> String {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    tracing::warn!(target: LOG_TARGET, path = %path.display(), "skipped an unusable bundle of the audit archive");
    // The error can quote the file.
    let reason: String = error.to_string().escape_debug().take(300).collect();
    format!("the archive's bundle {name} was skipped: {reason}")
}
