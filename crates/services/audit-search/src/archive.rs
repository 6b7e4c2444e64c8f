//! Finds the bundles that hold the entries that were pruned from the live log, and the gaps between them.

use crate::bundle::Bundle;
use conclave_audit::{Archive, Log};
use conclave_object_storage::Storage;
use conclave_proto::audit_search::PrunedPeriod;
use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    thread,
    time::{Duration, Instant},
};

const LOG_TARGET: &str = "conclave::audit_search";

/// The archive. It remembers what it has read about each bundle, because bundles never change.
pub(crate) struct ArchiveReader {
    archive: Archive,
    bundle_cache: Mutex<BTreeMap<PathBuf, Arc<Bundle>>>,
    /// When `bundle_cache` last had every bundle in the archive.
    listed_at: Mutex<Option<Instant>>,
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
/// How long the listing of a bucket is reused, if it has all pruned entries. It takes one request per 1,000 bundles.
const BUCKET_LISTING_TTL: Duration = Duration::from_secs(60);
/// How many bundles in a bucket are opened concurrently.
const BUCKET_READERS: usize = 16;

impl ArchiveReader {
    pub(crate) fn new(archive: Archive) -> Self {
        Self {
            archive,
            bundle_cache: Mutex::default(),
            listed_at: Mutex::default(),
        }
    }

    /// Lists the bundles before `live`. `keys` verify the checkpoints of `log`.
    pub(crate) fn plan(&self, log: &Log, keys: &[String], live: LiveStart) -> ArchivePlan {
        let mut plan = ArchivePlan::default();
        let mut next_leaf = 0;
        for bundle in self.bundles(live, &mut plan) {
            // After a restore, an earlier log's entries belong to this one only up to the backup.
            let shared_records = match log.continues.iter().find(|earlier| earlier.log == bundle.log) {
                Some(earlier) => earlier.records,
                None if bundle.log == log.name => u64::MAX,
                None => {
                    plan.add_unreadable(&bundle.path, &io::Error::other("it belongs to another cluster"));
                    continue;
                }
            };
            let end = bundle.leaves.end.min(shared_records).min(live.leaf);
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
        self.bundle_cache
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .remove(&bundle.path);
        *self.listed_at.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }

    fn bundles(&self, live: LiveStart, plan: &mut ArchivePlan) -> Vec<Arc<Bundle>> {
        let mut bundle_cache = self.bundle_cache.lock().unwrap_or_else(PoisonError::into_inner);
        let mut listed_at = self.listed_at.lock().unwrap_or_else(PoisonError::into_inner);
        let is_bucket = self.archive.storage().is_bucket();
        let is_recent =
            is_bucket && listed_at.is_some_and(|listed_at| listed_at.elapsed() < BUCKET_LISTING_TTL);
        let last = bundle_cache.last_key_value();
        if is_recent && last.is_some_and(|(_, last)| last.leaves.end >= live.leaf) {
            return bundle_cache.values().cloned().collect();
        }
        let mut files = match self.archive.bundle_files() {
            Ok(files) => files,
            Err(error) => {
                let storage_kind = if is_bucket { "bucket" } else { "directory" };
                plan.notices.push(format!(
                    "this node cannot read the archive {storage_kind}: {error}"
                ));
                return Vec::new();
            }
        };
        let paths: Vec<PathBuf> = files.iter().map(|file| file.address().to_path()).collect();
        bundle_cache.retain(|path, _| paths.binary_search(path).is_ok());
        files.retain(|file| !bundle_cache.contains_key(&file.address().to_path()));
        let readers = if is_bucket { BUCKET_READERS } else { 1 };
        for (file, peek_result) in files.iter().zip(peek_all(&files, readers)) {
            match peek_result {
                Ok(bundle) => drop(bundle_cache.insert(bundle.path.clone(), Arc::new(bundle))),
                Err(error) => plan.add_unreadable(&file.address().to_path(), &error),
            }
        }
        *listed_at = (bundle_cache.len() == paths.len()).then(Instant::now);
        bundle_cache.values().cloned().collect()
    }
}

/// Reads the start of each file, on up to `readers` threads.
fn peek_all(files: &[Storage], readers: usize) -> Vec<io::Result<Bundle>> {
    let peek = |files: &[Storage]| files.iter().map(Bundle::peek).collect::<Vec<_>>();
    if readers == 1 || files.len() <= 1 {
        return peek(files);
    }
    thread::scope(|scope| {
        let portions = files.chunks(files.len().div_ceil(readers));
        let threads: Vec<_> = portions
            .map(|portion| scope.spawn(move || peek(portion)))
            .collect();
        let join = |thread: thread::ScopedJoinHandle<'_, _>| {
            thread
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        };
        threads.into_iter().flat_map(join).collect()
    })
}

impl ArchivePlan {
    /// Adds the gap between the last part and `until_ms`.
    fn add_gap(&mut self, keys: &[String], until_ms: u64) {
        let since_ms = self.parts.last().map(|ArchivePart { bundle, end, .. }| {
            let whole_bundle = (*end == bundle.leaves.end).then(|| bundle.open(keys).ok());
            whole_bundle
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
