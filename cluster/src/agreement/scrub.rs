//! The scrubber: rescans every stored key-value pair and compares the result with the running state digest.
//! It runs slowly in the background, and on request for `conclave cluster verify`, and finds corruption in
//! rows that are never read. It also starts immediately when a read finds corruption. A corrupt audit segment is
//! replaced with another member's copy; any other corruption halts the node.

use super::fault::Fault;
use crate::{
    metric_definitions,
    node::{ScanProgress, ScannedDigest},
    repair::SegmentRepairer,
    state::Store,
};
use conclave_raft::runtime::{AsyncRuntime, Runtime};
use futures::future::BoxFuture;
use std::{
    sync::{Arc, PoisonError},
    time::Duration,
};
use tokio::{
    sync::{Mutex, watch},
    time::Instant,
};

/// The pause between two background scrubs.
pub(crate) const PAUSE: Duration = Duration::from_secs(600);

/// The minimum time between two scrubs triggered by members that received a corrupt snapshot, or by reads.
const TRIGGERED_SCRUB_INTERVAL: Duration = Duration::from_secs(60);

/// Read rate of a verification, which an operator waits for: about disk speed, but too slow to occupy a whole
/// CPU.
const VERIFICATION_BYTES_PER_S: u64 = 128 * 1024 * 1024;

/// The time in which a failed verification's response, which names the fault, goes out before the node halts.
const RESPONSE_DELAY: Duration = Duration::from_millis(500);

/// How long a halt waits for a verification that is running.
const VERIFICATION_WAIT_MAX: Duration = Duration::from_secs(5);

/// A node's scrubber. At most one background scrub and one verification run concurrently.
pub(crate) struct Scrubber {
    halt: Box<dyn Fn(Fault) -> BoxFuture<'static, ()> + Send + Sync>,
    store: Arc<Store>,
    repairer: Option<SegmentRepairer>,
    bytes_per_s: u64,
    /// Held by a verification, and by a failed one until its response has gone out.
    one_verification: Arc<Mutex<()>>,
    /// Progress of the running verification.
    progress: Arc<std::sync::Mutex<Option<ScanProgress>>>,
}

impl Scrubber {
    /// Creates a scrubber that reads at most `bytes_per_s` and calls `halt` when it finds corruption.
    pub(crate) fn new(
        halt: impl Fn(Fault) -> BoxFuture<'static, ()> + Send + Sync + 'static,
        store: Arc<Store>,
        bytes_per_s: u64,
    ) -> Self {
        Self {
            halt: Box::new(halt),
            store,
            repairer: None,
            bytes_per_s,
            one_verification: Arc::default(),
            progress: Arc::default(),
        }
    }

    /// Has corrupt audit segments repaired, so that they do not halt the node.
    pub(crate) fn with_repairer(mut self, repairer: SegmentRepairer) -> Self {
        self.repairer = Some(repairer);
        self
    }

    /// Whenever a read finds corruption, repairs the audit segment or else scans the whole state at disk speed.
    pub(crate) async fn respond_to_corruption(self: Arc<Self>) {
        let mut earliest = Instant::now();
        loop {
            self.store.corruption_found().await;
            let is_repaired = match &self.repairer {
                Some(repairer) => repairer.repair_suspects().await,
                None => false,
            };
            if is_repaired && !self.store.take_database_suspicion() {
                continue;
            }
            tokio::time::sleep_until(earliest).await;
            earliest = Instant::now() + TRIGGERED_SCRUB_INTERVAL;
            tracing::error!("a read found corrupt data; scanning the state");
            if let Err(fault) = self.check_at_disk_speed().await
                && let Err(fault) = self.try_repair(fault).await
            {
                return self.halt_after_verification(fault).await;
            }
        }
    }

    /// Halts, but lets a verification report the fault first. Its own reads start a second scan, which can end sooner.
    async fn halt_after_verification(&self, fault: Fault) {
        drop(tokio::time::timeout(VERIFICATION_WAIT_MAX, self.one_verification.lock()).await);
        (self.halt)(fault).await;
    }

    /// Repairs the corrupt audit segments. Returns the fault that remains, if any.
    async fn try_repair(&self, fault: Fault) -> Result<(), Fault> {
        let (Fault::CorruptAuditFile(_), Some(repairer)) = (&fault, &self.repairer) else {
            return Err(fault);
        };
        if !repairer.repair_all().await {
            return Err(fault);
        }
        self.check_at_disk_speed().await
    }

    async fn check_at_disk_speed(&self) -> Result<(), Fault> {
        let bytes_per_s = VERIFICATION_BYTES_PER_S.max(self.bytes_per_s);
        check_digest(self.scan_confirmed(bytes_per_s, |_| {}).await?)
    }

    /// Scrubs until the node stops. Pauses before each scan, but starts early if a member reports that a
    /// snapshot from this node was corrupt.
    pub(crate) async fn run(self: Arc<Self>, pause: Duration, mut corruption_reports: watch::Receiver<u64>) {
        let mut earliest = Instant::now();
        loop {
            let regular = tokio::time::sleep(pause);
            let report_trigger = async {
                // The sender belongs to this node and lives as long as it does.
                let _ = corruption_reports.changed().await;
                tokio::time::sleep_until(earliest).await;
            };
            tokio::select! {
                biased;
                () = regular => {}
                () = report_trigger => tracing::warn!(
                    "another node reported that this node's snapshot is corrupt; scanning the state"
                ),
            }
            corruption_reports.mark_unchanged();
            earliest = Instant::now() + TRIGGERED_SCRUB_INTERVAL;
            let scan_result = self.scan_confirmed(self.bytes_per_s, |_| {}).await;
            if let Err(fault) = scan_result.and_then(check_digest)
                && let Err(fault) = self.try_repair(fault).await
            {
                return self.halt_after_verification(fault).await;
            }
        }
    }

    /// Verifies the state, rescanning once on corruption. If the state is unreadable or corrupt, the node
    /// repairs it or halts shortly after this returns.
    pub(crate) async fn verify(self: Arc<Self>) -> Result<ScannedDigest, String> {
        let verification_guard = self.one_verification.clone().lock_owned().await;
        let scan_result = {
            let progress_guard = ProgressGuard::begin(&self.progress, self.store.view().approximate_bytes());
            let on_progress = progress_guard.progress_callback();
            let bytes_per_s = VERIFICATION_BYTES_PER_S.max(self.bytes_per_s);
            self.scan_confirmed(bytes_per_s, on_progress).await
        };
        if let Err(fault) = scan_result.clone().and_then(check_digest) {
            Runtime::spawn(async move {
                tokio::time::sleep(RESPONSE_DELAY).await;
                drop(verification_guard);
                if let Err(fault) = self.try_repair(fault).await {
                    (self.halt)(fault).await;
                }
            });
        }
        scan_result.map_err(|fault| fault.reason().to_owned())
    }

    /// Progress of the running verification, if any.
    pub(crate) fn progress(&self) -> Option<ScanProgress> {
        *self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn scan_confirmed(
        &self,
        bytes_per_s: u64,
        on_progress: impl Fn(u64) + Clone + Send + 'static,
    ) -> Result<ScannedDigest, Fault> {
        let mut rates = [bytes_per_s, VERIFICATION_BYTES_PER_S.max(bytes_per_s)].into_iter();
        let scan = scan_twice_on_corruption(|| {
            let bytes_per_s = rates.next().unwrap_or(bytes_per_s);
            self.scan(bytes_per_s, on_progress.clone())
        });
        let scan_result = scan.await;
        if !matches!(
            scan_result.clone().and_then(check_digest),
            Ok(()) | Err(Fault::Transient(_))
        ) {
            metrics::counter!(metric_definitions::DIGESTS_DIFFERING).increment(1);
        }
        scan_result
    }

    async fn scan(
        &self,
        bytes_per_s: u64,
        on_progress: impl Fn(u64) + Send + 'static,
    ) -> Result<ScannedDigest, Fault> {
        let view = self.store.view();
        // The blocking thread stops soon after this future is dropped.
        let liveness = Arc::new(());
        let weak_liveness = Arc::downgrade(&liveness);
        let digest = Runtime::spawn_blocking(move || {
            view.scan_digest_with_progress(Some(bytes_per_s), |bytes| {
                on_progress(bytes);
                weak_liveness.strong_count() > 0
            })
        })
        .await
        .map_err(|error| Fault::Transient(format!("the scan of the state was interrupted: {error}")))?
        .map_err(|error| Fault::from_read_error("the state", &error))?
        .ok_or_else(|| Fault::Transient("the scan of the state was cancelled".to_owned()))?;
        drop(liveness);
        metrics::counter!(metric_definitions::SCRUBS).increment(1);
        Ok(digest)
    }
}

/// Publishes a verification's progress until it is dropped.
struct ProgressGuard(Arc<std::sync::Mutex<Option<ScanProgress>>>);

impl ProgressGuard {
    fn begin(progress: &Arc<std::sync::Mutex<Option<ScanProgress>>>, total_bytes: u64) -> Self {
        *progress.lock().unwrap_or_else(PoisonError::into_inner) = Some(ScanProgress {
            scanned_bytes: 0,
            total_bytes,
        });
        Self(progress.clone())
    }

    /// Returns a callback that takes the number of bytes read. It does nothing once the verification has
    /// finished.
    fn progress_callback(&self) -> impl Fn(u64) + Clone + Send + use<> {
        let shared_progress = self.0.clone();
        move |scanned_bytes| {
            if let Some(progress) = &mut *shared_progress.lock().unwrap_or_else(PoisonError::into_inner) {
                progress.scanned_bytes = scanned_bytes;
                // The total is an estimate.
                progress.total_bytes = progress.total_bytes.max(scanned_bytes);
            }
        }
    }
}

impl Drop for ProgressGuard {
    fn drop(&mut self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }
}

/// Scans again if the first scan found corruption. A full scan reads enough to hit transient errors, so only
/// a repeated failure counts.
async fn scan_twice_on_corruption<Look>(mut scan: impl FnMut() -> Look) -> Result<ScannedDigest, Fault>
where
    Look: Future<Output = Result<ScannedDigest, Fault>>,
{
    let first = scan().await;
    let Err(Fault::Corrupt(reason) | Fault::CorruptAuditFile(reason)) = first.clone().and_then(check_digest)
    else {
        return first;
    };
    tracing::error!(reason, "the state appears to be corrupt; scanning it again");
    let second = scan().await;
    if second.clone().and_then(check_digest).is_ok() {
        tracing::error!(
            "the second scan found the state intact, so this host has intermittent read errors; check its \
             memory and disk"
        );
    }
    second
}

/// Fails if the scanned digest differs from the running one.
fn check_digest(digest: ScannedDigest) -> Result<(), Fault> {
    if digest.scanned == digest.running {
        return Ok(());
    }
    Err(Fault::Corrupt(format!(
        "the stored state at index {} is not what was written: it is corrupt and does not match its digest",
        digest.index
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_raft::state_machine::{CommittedEntry, CommittedPayload, LogPosition, StateMachine};
    use futures::FutureExt;
    use rocksdb::{DB, Options, WriteOptions};
    use std::path::{Path, PathBuf};
    use tokio::sync::mpsc;

    #[test]
    fn a_verification_reports_progress_while_it_runs() {
        let shared_progress = Arc::default();
        let running = ProgressGuard::begin(&shared_progress, 100);
        let tell = running.progress_callback();
        let progress =
            |shared_progress: &std::sync::Mutex<Option<ScanProgress>>| *shared_progress.lock().unwrap();
        tell(60);
        assert_eq!(
            progress(&shared_progress),
            Some(ScanProgress {
                scanned_bytes: 60,
                total_bytes: 100
            })
        );
        tell(120);
        assert_eq!(
            progress(&shared_progress).map(|progress| progress.total_bytes),
            Some(120)
        );
        drop(running);
        tell(130);
        assert_eq!(progress(&shared_progress), None);
    }

    #[tokio::test]
    async fn only_a_repeated_scan_failure_is_corruption() {
        let whole = ScannedDigest {
            index: 9,
            scanned: [1; 32],
            running: [1; 32],
        };
        let other = ScannedDigest {
            scanned: [2; 32],
            ..whole
        };
        let unreadable = Err(Fault::Corrupt("a block is bad".into()));
        let failed = Err(Fault::Transient("no descriptor".into()));
        for (looks, expected, expected_scans) in [
            (vec![Ok(whole), Ok(other)], Ok(whole), 1),
            (vec![Ok(other), Ok(whole)], Ok(whole), 2),
            (vec![unreadable.clone(), Ok(whole)], Ok(whole), 2),
            (vec![Ok(other), Ok(other), Ok(whole)], Ok(other), 2),
            (vec![unreadable.clone(), unreadable.clone()], unreadable, 2),
            (vec![failed.clone(), Ok(whole)], failed, 1),
        ] {
            let (all, mut looks) = (looks.len(), looks.into_iter());
            let surely = scan_twice_on_corruption(|| std::future::ready(looks.next().unwrap())).await;
            assert_eq!((surely, all - looks.len()), (expected, expected_scans));
        }
    }

    #[tokio::test]
    async fn the_background_scrub_halts_on_a_changed_pair() {
        let directory = tempfile::tempdir().unwrap();
        let store = store_with_one_entry(directory.path());
        let (halted, mut reasons) = mpsc::unbounded_channel();
        let halt = move |fault| {
            halted.send(fault).expect("the test waits for it");
            std::future::ready(()).boxed()
        };
        let scrub = Arc::new(Scrubber::new(halt, store.clone(), u64::MAX));
        let doubts = watch::Sender::new(0);
        let running = tokio::spawn(scrub.clone().run(Duration::from_millis(1), doubts.subscribe()));
        let sound = scrub.clone().verify().await.expect("a sound state is scanned");
        assert_eq!(sound.scanned, sound.running);
        assert!(!running.is_finished() && reasons.is_empty());
        add_pair_outside_digest(&store, directory.path().join("copy"));
        let fault = reasons.recv().await.expect("it halts");
        assert!(matches!(&fault, Fault::Corrupt(reason) if reason.contains("not what was written")));
        running.await.expect("it ends");
    }

    #[tokio::test]
    async fn a_background_scrub_lets_a_verification_respond_before_it_halts() {
        let directory = tempfile::tempdir().unwrap();
        let store = store_with_one_entry(directory.path());
        add_pair_outside_digest(&store, directory.path().join("copy"));
        let (halted, mut halt_times) = mpsc::unbounded_channel();
        let halt = move |_| {
            let _ = halted.send(Instant::now());
            std::future::ready(()).boxed()
        };
        let scrub = Arc::new(Scrubber::new(halt, store, u64::MAX));
        let started = Instant::now();
        let digest = scrub.clone().verify().await.expect("the state is readable");
        assert_ne!(digest.scanned, digest.running);
        let corruption_reports = watch::Sender::new(0);
        scrub.run(Duration::ZERO, corruption_reports.subscribe()).await;
        let first_halt = halt_times.recv().await.expect("it halts");
        assert!(first_halt >= started + RESPONSE_DELAY);
    }

    fn store_with_one_entry(directory: &Path) -> Arc<Store> {
        let store = Arc::new(Store::open(&directory.join("state")).unwrap());
        let entry = CommittedEntry {
            position: LogPosition { term: 1, index: 1 },
            payload: CommittedPayload::Blank,
            answered: false,
        };
        store.apply(vec![entry]).unwrap();
        store
    }

    /// Replaces the state with a copy that has a pair which its digest lacks.
    fn add_pair_outside_digest(store: &Store, scratch_directory: PathBuf) {
        let copy = store.checkpoint(scratch_directory).unwrap();
        let families = DB::list_cf(&Options::default(), &copy.directory).unwrap();
        let database = DB::open_cf(&Options::default(), &copy.directory, families).unwrap();
        let values = database.cf_handle("value").unwrap();
        let mut without_log = WriteOptions::default();
        without_log.disable_wal(true);
        database
            .put_cf_opt(values, b"cold", b"changed", &without_log)
            .unwrap();
        database.flush_cf(values).unwrap();
        drop(database);
        store.install(copy).unwrap();
    }
}
