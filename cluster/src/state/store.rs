//! The state machine that the log feeds: one database, applied to in order, read by many.
//!
//! A run of entries ends in one write, atomic with the applied position and the digest. It stays in memory
//! until that is written out: after a crash the log replays what was lost. A write may wait for the disk, and
//! whoever reads never waits for it: all of a node's work would stand still, and a leader would be deposed.

use super::{
    database::Database,
    digest::Digest,
    generation,
    meta::{
        AUDIT_TREE_KEY, AuditTreeMeta, FOUNDINGS_KEY, FoundedOn, LEASES_KEY, LeaseMeta, Meta,
        RENAMED_LOGS_KEY, RenamedLog,
    },
    moment::Moment,
    recent::Recent,
    recent_rows::RecentRows,
    rows::Rows,
    table::Table,
    transaction::{RUNNING_DIGEST_KEY, Transaction},
    view::{StateView, stored_meta},
};
use crate::{agreement::looking_twice, apply, model::LeaseRecord, node::Change};
use bytes::Bytes;
use conclave_raft::{
    identity::ClusterId,
    state_machine::{AppliedState, Checkpoint, CommittedEntry, LogPosition, StateMachine},
};
use std::{
    collections::VecDeque,
    fs, io, mem,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard},
    thread,
    time::Duration,
};
use tokio::sync::{broadcast, watch};

/// How many changes a slow receiver may be behind before it must rebuild.
const CHANGES_KEPT: usize = 64 * 1024;
/// So many states at which roots were kept are remembered, and for so many entries: RocksDB keeps for them what
/// was overwritten since.
const VIEWS_OF_ROOTS: usize = 4;
const VIEWS_OF_ROOTS_ENTRIES: u64 = 10_000;
/// How often a replaced state is looked at, whether anybody still reads it.
const READERS_PAUSE: Duration = Duration::from_millis(100);

/// The stored state of one node.
pub struct Store {
    root: PathBuf,
    current: RwLock<Current>,
    /// Held by whoever changes the state, with what apply has at hand then; `None` where it has to be
    /// read again.
    writing: Mutex<Option<Recent>>,
    changes: broadcast::Sender<Change>,
    /// After the last entries that kept the audit's roots.
    views_of_roots: Mutex<VecDeque<Arc<StateView>>>,
    /// Notified when roots were kept, or came with another state.
    roots_kept: watch::Sender<()>,
}

/// The database in use, and the state that everybody sees.
struct Current {
    database: Arc<Database>,
    digest: Digest,
    /// Rows that apply and views share.
    recent_rows: Arc<RecentRows>,
    /// Taken when a run was written, before anything else could be.
    view: Arc<StateView>,
}

impl Store {
    /// Opens the state in a directory of its own, or begins an empty one.
    ///
    /// # Errors
    /// Damage refuses to open, naming directory, column family or file.
    pub fn open(root: &Path) -> io::Result<Self> {
        let current = Current::of(Database::open(&generation::current(root)?)?)?;
        let recent = Recent::of(&current.database, current.recent_rows.clone())?;
        Ok(Self {
            root: root.to_owned(),
            current: RwLock::new(current),
            writing: Mutex::new(Some(recent)),
            changes: broadcast::Sender::new(CHANGES_KEPT),
            views_of_roots: Mutex::default(),
            roots_kept: watch::Sender::new(()),
        })
    }

    /// The state as it is now.
    pub fn view(&self) -> Arc<StateView> {
        self.read().view.clone()
    }

    /// Changes from now on, each sent once it can be seen in a [`Self::view`].
    pub fn changes(&self) -> broadcast::Receiver<Change> {
        self.changes.subscribe()
    }

    /// Shows metrics of the database in use.
    pub fn show_metrics(&self) {
        self.database().show_metrics();
    }

    /// A notice whenever the audit's roots were kept, once they can be seen in a [`Self::view`].
    pub fn roots_kept(&self) -> watch::Receiver<()> {
        self.roots_kept.subscribe()
    }

    fn read(&self) -> RwLockReadGuard<'_, Current> {
        self.current.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Current> {
        self.current.write().unwrap_or_else(PoisonError::into_inner)
    }

    fn begin_writing(&self) -> MutexGuard<'_, Option<Recent>> {
        self.writing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Applies entries, in runs.
    pub(crate) fn apply_in(&self, entries: &[CommittedEntry], order: apply::Order) -> io::Result<Vec<Bytes>> {
        let mut responses = Vec::with_capacity(entries.len());
        while responses.len() < entries.len() {
            let left = &entries[responses.len()..];
            responses.extend(looking_twice(|| self.apply_run(left, order))?);
        }
        Ok(responses)
    }

    /// Applies entries in one write: all of them, or up to one whose state is to be looked at.
    fn apply_run(&self, entries: &[CommittedEntry], order: apply::Order) -> io::Result<Vec<Bytes>> {
        let mut writing = self.begin_writing();
        let (database, rows, mut meta, digest) = {
            let current = self.read();
            let (database, rows) = (current.database.clone(), current.recent_rows.clone());
            (database, rows, *current.view.meta(), current.digest)
        };
        let mut recent = match writing.take() {
            Some(recent) => recent,
            None => {
                // A run that failed may have noted what it did not write.
                rows.forget();
                Recent::of(&database, rows)?
            }
        };
        let before = Moment::after(meta.applied);
        let mut transaction = Transaction::new(&database, before, digest, &mut recent);
        let mut answers = apply::RunAnswers::new();
        let mut responses = Vec::with_capacity(entries.len());
        for entry in entries {
            let response = apply::apply_entry(&mut transaction, &mut meta, &mut answers, entry, order)?;
            responses.push(response);
            if transaction.has_kept_roots() {
                break;
            }
        }
        let (has_kept_roots, is_view_wanted) = (transaction.has_kept_roots(), transaction.is_view_wanted());
        let finished = transaction.finish(Moment::after(meta.applied));
        database.write(finished.batch)?;
        self.show(meta, finished.digest);
        self.remember_view(has_kept_roots && is_view_wanted);
        if has_kept_roots {
            self.roots_kept.send_replace(());
        }
        for (index, secret) in finished.changed {
            // Nobody may be listening.
            let _ = self.changes.send(Change::Secret { secret, index });
        }
        *writing = Some(recent);
        Ok(responses)
    }

    /// Notes that this cluster is founded on this state, at a time in microseconds since 1970. Nobody else has it open, and
    /// all other nodes will get it from this one.
    pub(crate) fn note_founding(&self, cluster: ClusterId, time_us: u64) -> io::Result<()> {
        self.write_at_rest(|transaction| {
            let tree: AuditTreeMeta = transaction.get(Table::Meta, AUDIT_TREE_KEY)?.unwrap_or_default();
            let foundings: Option<Vec<FoundedOn>> = transaction.get(Table::Meta, FOUNDINGS_KEY)?;
            let mut foundings = foundings.unwrap_or_default();
            // Above every number that was given out (see `conclave_service::stream`), though the clock went back.
            let last_number = foundings
                .last()
                .map_or(tree.size, |last| last.time_us + (tree.size - last.records));
            foundings.push(FoundedOn {
                records: tree.size,
                time_us: time_us.max(last_number),
            });
            transaction.put(Table::Meta, FOUNDINGS_KEY, &foundings);
            let logs: Option<Vec<RenamedLog>> = transaction.get(Table::Meta, RENAMED_LOGS_KEY)?;
            let mut logs = logs.unwrap_or_default();
            logs.push(RenamedLog {
                records: tree.size,
                cluster,
            });
            transaction.put(Table::Meta, RENAMED_LOGS_KEY, &logs);
            Ok(())
        })
    }

    /// Removes the leases that do not survive before a cluster is founded on this state, and returns how many do.
    /// Nobody else has the state open.
    pub(crate) fn keep_selected_leases(&self, selects: &dyn Fn(&LeaseRecord) -> bool) -> io::Result<u64> {
        let mut living = 0;
        for table in [Table::EndedLease, Table::Lease] {
            let mut after: Option<Vec<u8>> = None;
            loop {
                let (last, survivors) = self
                    .write_at_rest(|rows| apply::remove_unselected(rows, table, after.as_deref(), selects))?;
                living += survivors;
                after = last;
                if after.is_none() {
                    break;
                }
            }
        }
        self.write_at_rest(|rows| {
            // The next expiry is a lower bound, so it stays valid for the survivors.
            if let Some(before) = rows.get::<LeaseMeta>(Table::Meta, LEASES_KEY)? {
                let due = LeaseMeta {
                    first_end_ms: before.first_end_ms,
                    ..LeaseMeta::default()
                };
                rows.put(Table::Meta, LEASES_KEY, &due);
            }
            Ok(())
        })?;
        Ok(living)
    }

    /// Writes what no entry does.
    fn write_at_rest<T>(&self, change: impl FnOnce(&mut Transaction<'_>) -> io::Result<T>) -> io::Result<T> {
        let mut writing = self.begin_writing();
        let (database, meta, digest) = {
            let current = self.read();
            (current.database.clone(), *current.view.meta(), current.digest)
        };
        let (now, index) = (
            Moment::after(meta.applied),
            meta.applied.map_or(0, |applied| applied.index),
        );
        let mut recent = match writing.take() {
            Some(recent) => recent,
            None => Recent::of(&database, self.read().recent_rows.clone())?,
        };
        let mut transaction = Transaction::new(&database, now, digest, &mut recent);
        let result = change(&mut transaction)?;
        transaction.end_entry(index)?;
        let finished = transaction.finish(now);
        database.write(finished.batch)?;
        self.show(meta, finished.digest);
        *writing = Some(recent);
        Ok(result)
    }

    /// The state just after an entry that kept the audit's roots, if that is not long ago: in later ones the map
    /// of places has another root.
    pub fn view_of_roots(&self, index: u64) -> Option<Arc<StateView>> {
        let views = self.views_of_roots.lock().unwrap_or_else(PoisonError::into_inner);
        let view = views.iter().find(|view| view.applied_index() == Some(index));
        view.cloned()
    }

    /// Remembers the present state if somebody had roots kept for what it is, and forgets those of long ago. What
    /// is remembered keeps values on the disk that are destroyed meanwhile.
    fn remember_view(&self, is_wanted: bool) {
        let mut views = self.views_of_roots.lock().unwrap_or_else(PoisonError::into_inner);
        if views.is_empty() && !is_wanted {
            return;
        }
        let now = self.view();
        let index = now.applied_index().unwrap_or_default();
        let is_recent = |view: &Arc<StateView>| {
            let since = view.applied_index().unwrap_or_default();
            index - since <= VIEWS_OF_ROOTS_ENTRIES
        };
        views.retain(is_recent);
        if is_wanted {
            views.push_back(now);
            if views.len() > VIEWS_OF_ROOTS {
                views.pop_front();
            }
        }
    }

    /// From here on everybody sees the database as it is now, at `meta`. Only for whoever changes the state.
    fn show(&self, meta: Meta, digest: Digest) {
        let view = {
            let current = self.read();
            let (database, recent_rows) = (current.database.clone(), current.recent_rows.clone());
            Arc::new(StateView::new(database, meta, recent_rows))
        };
        let mut current = self.write();
        let before = mem::replace(&mut current.view, view);
        current.digest = digest;
        // RocksDB's own lock, which letting go of a view takes, is not to be waited for under this one.
        drop(current);
        drop(before);
    }

    /// Tells what an entry would answer, and the digest after it; nothing is written. What the state itself
    /// needs of memory is taken before.
    #[cfg(test)]
    pub(crate) fn apply_without_writing(
        &self,
    ) -> io::Result<impl FnOnce(&CommittedEntry) -> io::Result<(Bytes, [u8; 32])> + use<>> {
        let (database, mut meta, digest) = {
            let current = self.read();
            (current.database.clone(), *current.view.meta(), current.digest)
        };
        let before = Moment::after(meta.applied);
        let mut recent = Recent::of(&database, Arc::new(RecentRows::new(before)))?;
        Ok(move |entry: &CommittedEntry| {
            let mut transaction = Transaction::new(&database, before, digest, &mut recent);
            let mut answers = apply::RunAnswers::new();
            let order = apply::Order::AsProposed;
            let response = apply::apply_entry(&mut transaction, &mut meta, &mut answers, entry, order)?;
            let finished = transaction.finish(Moment::after(meta.applied));
            Ok((response, finished.digest.to_bytes()))
        })
    }

    /// Changes a stored pair behind the digest's back, as damage would.
    #[cfg(test)]
    pub(crate) fn overwrite_for_test(&self, table: super::Table, key: &[u8], value: &[u8]) {
        let mut writing = self.begin_writing();
        *writing = None;
        let database = self.database();
        let mut batch = rocksdb::WriteBatch::default();
        batch.put_cf(database.family(table), key, value);
        database.write(batch).expect("a test's database can be written");
        let (meta, digest) = {
            let current = self.read();
            current.recent_rows.forget();
            (*current.view.meta(), current.digest)
        };
        self.show(meta, digest);
    }

    /// Makes writes wait, as RocksDB does while the disk is too slow for them.
    #[cfg(test)]
    pub(crate) fn hold_writes_for_test(&self, hold: bool) {
        let database = self.database();
        let memtables = if hold { "0" } else { "5" };
        let family = database.family(Table::Meta);
        let set = database
            .rocks()
            .set_options_cf(family, &[("max_write_buffer_number", memtables)]);
        set.expect("it can be set while the database is open");
    }

    /// Tells, without a look at this store, whether the next apply has all that it writes.
    #[cfg(test)]
    pub(crate) fn next_write_for_test(&self) -> impl Fn() -> bool + use<> {
        let current = self.read();
        let (rows, now) = (
            current.recent_rows.clone(),
            Moment::after(current.view.meta().applied),
        );
        move || rows.written() > now
    }

    /// How many rows, of all tables, are in no file yet.
    #[cfg(test)]
    pub(crate) fn rows_in_memory_for_test(&self) -> u64 {
        let database = self.database();
        let in_memory = |table: Table| {
            let entries = rocksdb::properties::NUM_ENTRIES_ACTIVE_MEM_TABLE;
            let figure = database
                .rocks()
                .property_int_value_cf(database.family(table), entries);
            figure
                .expect("a property can be read")
                .expect("there is such a property")
        };
        Table::ALL.into_iter().map(in_memory).sum()
    }

    fn database(&self) -> Arc<Database> {
        self.read().database.clone()
    }
}

impl StateMachine for Store {
    fn applied(&self) -> io::Result<AppliedState> {
        let view = self.view();
        Ok(AppliedState {
            position: view.meta().applied,
            membership: view.membership()?,
        })
    }

    fn apply(&self, entries: Vec<CommittedEntry>) -> io::Result<Vec<Bytes>> {
        self.apply_in(&entries, apply::Order::AsProposed)
    }

    fn flush(&self) -> io::Result<Option<LogPosition>> {
        let (database, applied) = {
            let current = self.read();
            (current.database.clone(), current.view.meta().applied)
        };
        database.write_out().map_err(|error| {
            if !matches!(database.directory().try_exists(), Ok(false)) {
                return error;
            }
            io::Error::new(
                io::ErrorKind::NotFound,
                format!("the state's folder is gone: {error}"),
            )
        })?;
        Ok(applied)
    }

    fn checkpoint(&self, directory: PathBuf) -> io::Result<Checkpoint> {
        let _writing = self.begin_writing();
        let view = self.view();
        let position = view.meta().applied.ok_or_else(|| {
            io::Error::new(
                io::ErrorKind::InvalidInput,
                "a checkpoint of an empty state was asked for",
            )
        })?;
        let membership = view.membership()?;
        self.database().checkpoint(&directory)?;
        let size_bytes = size_of_files(&directory)?;
        Ok(Checkpoint {
            directory,
            position,
            membership,
            size_bytes,
        })
    }

    fn verify(&self, checkpoint: &Checkpoint, go_on: &dyn Fn() -> bool) -> io::Result<()> {
        verify(checkpoint, go_on)
    }

    fn install(&self, checkpoint: Checkpoint) -> io::Result<()> {
        let mut writing = self.begin_writing();
        *writing = None;
        let old = self.database();
        let directory = generation::replace(&self.root, old.directory(), &checkpoint.directory)?;
        let next = Current::of(Database::open(&directory)?)?;
        let before = mem::replace(&mut *self.write(), next);
        // Its rows in memory are many, and are given back without the lock.
        drop(before);
        self.views_of_roots
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clear();
        old.retire();
        close_once_unread(old);
        // Nobody may be listening.
        let _ = self.changes.send(Change::Replaced);
        self.roots_kept.send_replace(());
        Ok(())
    }
}

impl Current {
    fn of(database: Database) -> io::Result<Self> {
        let meta = stored_meta(&database)?;
        let digest = match database.get(Table::Digest, RUNNING_DIGEST_KEY)? {
            Some(row) => database.decode(Table::Digest, &row)?,
            None if meta.applied.is_none() => Digest::default(),
            None => return Err(database.damage(Table::Digest, "the running digest is missing")),
        };
        apply::check_rules(&meta)?;
        let database = Arc::new(database);
        let recent_rows = Arc::new(RecentRows::new(Moment::after(meta.applied)));
        Ok(Self {
            view: Arc::new(StateView::new(database.clone(), meta, recent_rows.clone())),
            database,
            digest,
            recent_rows,
        })
    }
}

/// Closes a replaced state and removes its files once nobody reads it any more. That takes long, so that it is
/// nobody's work who has other things to do.
fn close_once_unread(database: Arc<Database>) {
    let close = move || {
        while Arc::strong_count(&database) > 1 {
            thread::sleep(READERS_PAUSE);
        }
    };
    // Without a thread the last reader closes it.
    if let Err(error) = thread::Builder::new()
        .name("replaced-state".to_owned())
        .spawn(close)
    {
        tracing::warn!(%error, "a replaced state has no thread of its own to be closed in");
    }
}

/// Checks that a received checkpoint is whole: every pair counts in the digest that it carries.
fn verify(checkpoint: &Checkpoint, go_on: &dyn Fn() -> bool) -> io::Result<()> {
    let refuse = |what: &str| {
        let what = format!("checkpoint {}: {what}", checkpoint.directory.display());
        Err(io::Error::new(io::ErrorKind::InvalidData, what))
    };
    let view = StateView::of(Arc::new(Database::open_read_only(&checkpoint.directory)?))?;
    if view.meta().applied != Some(checkpoint.position) {
        return refuse("it holds another position than it was sent for");
    }
    if view.membership()? != checkpoint.membership {
        return refuse("it holds another membership than it was sent with");
    }
    match view.scan_digest(None, go_on)? {
        Some(digest) if digest.scanned == digest.running => Ok(()),
        Some(_) => refuse("its pairs do not give its digest"),
        None => Err(io::Error::other("nobody waits for the scan any more")),
    }
}

fn size_of_files(directory: &Path) -> io::Result<u64> {
    fs::read_dir(directory)?.try_fold(0, |sum, entry| Ok(sum + entry?.metadata()?.len()))
}
