//! `--undelete`: copies the values of deleted versions by undeleting, reading and deleting each one at the
//! source.
//!
//! Invariant: a journal file exists from before a version is undeleted until after it is deleted again. So
//! after any interruption, the next import with the same directory finds the leftovers and deletes them
//! first, unless the file's context shows that it is obsolete. If it cannot, it copies nothing.
//!
//! The import of one mount writes its files into the directory, and `--all` into a subdirectory for each mount. Both
//! read all of them.

use super::super::report::join_numbers;
use crate::{
    CliError,
    new_file::NewFile,
    output::{Format, Stream},
};
use conclave_client::{Client, ClientError};
use conclave_files::{durable, text};
use conclave_migration::{
    secrets::{
        source::Source,
        undelete::{UndeleteContext, UndeleteLog},
    },
    server::Server,
};
use futures::future::LocalBoxFuture;
use serde::{Deserialize, Serialize};
use serde_json::json;
use sha2::{Digest, Sha256};
use std::{
    cell::RefCell,
    fs,
    io::{self, Write},
    iter,
    path::{Path, PathBuf},
    rc::Rc,
    time::Duration,
};
use tokio::{task::spawn_blocking, time::sleep};

/// The directory of `--undelete`.
pub(super) struct UndeleteDirectory {
    path: PathBuf,
    /// The source server's address, with a trailing slash.
    store_prefix: String,
    notes: Rc<Notes>,
}

/// The journal of one mount.
pub(super) struct UndeleteJournal {
    directory: PathBuf,
    store: String,
    notes: Rc<Notes>,
}

/// The notes about deletions at the source. Each is printed immediately, and retained for the report.
struct Notes {
    format: Format,
    printed: RefCell<Vec<String>>,
}

/// A journal file: versions of one secret that may currently be undeleted.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct JournalEntry {
    /// The source server's address and the mount's path.
    store: String,
    secret: String,
    versions: Vec<u32>,
    /// Files of release 0.4 and earlier have none.
    #[serde(default)]
    context: UndeleteContext,
}

const JOURNAL_EXTENSION: &str = "undeleted";
/// More than the journal file of any secret needs.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// The length of the hash that names a file or a subdirectory.
const NAME_BYTES: usize = 16;
const LOCK_INTERVAL: Duration = Duration::from_millis(200);

impl UndeleteDirectory {
    /// Creates the directory if necessary. `address` is the source server's.
    pub(super) fn open(path: &Path, address: &str, format: Format) -> Result<Self, CliError> {
        create_directory(path)?;
        Ok(Self {
            path: path.to_owned(),
            store_prefix: format!("{}/", address.trim_end_matches('/')),
            notes: Rc::new(Notes {
                format,
                printed: RefCell::default(),
            }),
        })
    }

    /// Waits for any other import with this directory, whose files are not leftovers. `None` if the file system has no locks.
    pub(super) async fn lock(&self) -> Option<fs::File> {
        let (directory, mut has_waited) = (fs::File::open(&self.path).ok()?, false);
        loop {
            match directory.try_lock() {
                Ok(()) => return Some(directory),
                Err(fs::TryLockError::Error(_)) => return None,
                Err(fs::TryLockError::WouldBlock) if has_waited => sleep(LOCK_INTERVAL).await,
                Err(fs::TryLockError::WouldBlock) => {
                    let path = self.path.display();
                    self.notes
                        .format
                        .warn(&format!("waiting for another import that uses {path}"));
                    has_waited = true;
                }
            }
        }
    }

    /// The journal for the only mount of an import. `mount` is its path from the root namespace.
    pub(super) fn journal(&self, mount: &str) -> UndeleteJournal {
        UndeleteJournal {
            directory: self.path.clone(),
            store: format!("{}{mount}", self.store_prefix),
            notes: self.notes.clone(),
        }
    }

    /// The journal for one of several mounts, in a subdirectory.
    pub(super) fn journal_below(&self, mount: &str) -> Result<UndeleteJournal, CliError> {
        let mut journal = self.journal(mount);
        journal.directory.push(hashed_name(&journal.store));
        create_directory(&journal.directory)?;
        Ok(journal)
    }

    /// Deletes the versions that interrupted imports left undeleted in any mount, even if the cluster is unavailable.
    /// Fails if a journal file cannot be finished.
    pub(super) async fn finish_leftovers(
        &self,
        server: &Server,
        client: &Client,
        is_dry_run: bool,
    ) -> Result<(), CliError> {
        let (mut cluster, mut first_error) = (Some(client), None);
        for (path, entry) in self.leftovers()? {
            match self.finish(server, &entry, &mut cluster, is_dry_run).await {
                Ok(()) if is_dry_run => {}
                Ok(()) => fs::remove_file(&path).map_err(|error| journal_error(&path, &error))?,
                // Every other file would wait for the source too.
                Err(error) if is_unavailable(&error) => return Err(error.into()),
                Err(mut error) => {
                    error.append(&format!(
                        "nothing is copied until {} is finished or removed",
                        path.display()
                    ));
                    first_error = first_error.or(Some(error));
                }
            }
        }
        first_error.map_or(Ok(()), |error| Err(error.into()))
    }

    /// Reports the versions that are still undeleted. It uses standard error, because standard output may be
    /// what failed.
    pub(super) fn report_leftovers(&self) -> Result<(), CliError> {
        for (path, entry) in self.leftovers()? {
            let (file, versions) = (path.display().to_string(), join_numbers(&entry.versions));
            let json = json!({"undeleted": entry, "file": file});
            self.notes.format.print_to(Stream::Error, &json, || {
                format!(
                    "{}/{}: version {versions} may be left undeleted at the source. Repeat that import with the same \
                     --undelete, or delete the version there and remove {file}. If that mount was moved, delete it at the new path",
                    entry.store, entry.secret
                )
            })?;
        }
        Ok(())
    }

    /// The notes that were printed so far, for the report.
    pub(super) fn take_notes(&self) -> Vec<String> {
        self.notes.printed.take()
    }

    async fn finish(
        &self,
        server: &Server,
        entry: &JournalEntry,
        cluster: &mut Option<&Client>,
        is_dry_run: bool,
    ) -> Result<(), ClientError> {
        // Another address may be the same server, so its files cannot be ignored.
        let Some(mount) = entry.store.strip_prefix(&self.store_prefix) else {
            return Err(ClientError::Invalid(format!(
                "an import from {} was interrupted: repeat that one first",
                entry.store
            )));
        };
        let source = open_mount(server, mount, entry.context.mount_id.as_deref()).await?;
        let note = source.finish_undeletion(
            &entry.secret,
            &entry.versions,
            &entry.context,
            cluster,
            is_dry_run,
        );
        if let Some(note) = note.await? {
            self.notes.add(&note);
        }
        Ok(())
    }

    /// The journal files of all mounts.
    fn leftovers(&self) -> Result<Vec<(PathBuf, JournalEntry)>, CliError> {
        let mut leftovers = read_entries(&self.path)?;
        for path in list_directory(&self.path)? {
            let hash = path
                .file_name()
                .and_then(|name| hex::decode(name.as_encoded_bytes()).ok());
            if hash.is_some_and(|hash| hash.len() == NAME_BYTES) && path.is_dir() {
                leftovers.extend(read_entries(&path)?);
            }
        }
        Ok(leftovers)
    }
}

impl UndeleteLog for UndeleteJournal {
    fn before_undelete<'a>(
        &'a self,
        secret: &'a str,
        versions: &'a [u32],
    ) -> LocalBoxFuture<'a, Result<(), String>> {
        self.before_undelete_with(secret, versions, UndeleteContext::default())
    }

    fn before_undelete_with<'a>(
        &'a self,
        secret: &'a str,
        versions: &'a [u32],
        context: UndeleteContext,
    ) -> LocalBoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let journal_entry = self.begin(secret, versions, context).await;
            journal_entry.map(drop).map_err(|error| error.to_string())
        })
    }

    fn after_delete(&self, secret: &str) -> Result<(), String> {
        self.end(secret).map_err(|error| error.to_string())
    }

    fn undeleted(&self) -> Result<Vec<(String, Vec<u32>)>, ClientError> {
        let entries = read_entries(&self.directory).map_err(|error| match error {
            CliError::Invalid(reason) => ClientError::Invalid(reason),
            error => ClientError::Other(error.to_string()),
        })?;
        let entries = entries.into_iter().filter(|(_, entry)| entry.store == self.store);
        Ok(entries.map(|(_, entry)| (entry.secret, entry.versions)).collect())
    }

    fn report(&self, note: &str) {
        self.notes.add(note);
    }
}

impl UndeleteJournal {
    /// Durably records versions before they are undeleted.
    async fn begin(
        &self,
        secret: &str,
        versions: &[u32],
        context: UndeleteContext,
    ) -> Result<JournalEntry, CliError> {
        let journal_entry = JournalEntry {
            store: self.store.clone(),
            secret: secret.to_owned(),
            versions: versions.to_owned(),
            context,
        };
        let (path, text) = (self.path(secret), serde_json::to_string(&journal_entry));
        let text = text.map_err(|error| CliError::Other(error.to_string()))?;
        let write_task = spawn_blocking(move || {
            let mut file = NewFile::begin(&path, 0o600)?;
            file.write_all(text.as_bytes())?;
            file.finish()
        });
        write_task.await.map_err(io::Error::other)??;
        Ok(journal_entry)
    }

    /// Removes the record after the versions were deleted again.
    fn end(&self, secret: &str) -> Result<(), CliError> {
        let path = self.path(secret);
        fs::remove_file(&path).map_err(|error| journal_error(&path, &error))
    }

    fn path(&self, secret: &str) -> PathBuf {
        self.directory
            .join(hashed_name(secret))
            .with_extension(JOURNAL_EXTENSION)
    }
}

impl Notes {
    /// A dry run finds a version both in the directory and by its mark, so a repeated note is dropped.
    fn add(&self, note: &str) {
        let mut printed = self.printed.borrow_mut();
        if !printed.iter().any(|earlier| earlier == note) {
            self.format.print_stderr(&match self.format {
                Format::Json => json!({"note": note}).to_string(),
                Format::Text => note.to_owned(),
            });
            printed.push(note.to_owned());
        }
    }
}

/// Finds the KV v2 mount at a path from the root namespace. The path does not show where the namespace ends.
async fn open_mount(server: &Server, path: &str, mount_id: Option<&str>) -> Result<Source, ClientError> {
    let mut failure = ClientError::Invalid(format!(
        "the mount {path:?} of an interrupted import was moved, removed or replaced, or the source token has no access to it"
    ));
    let splits = path
        .match_indices('/')
        .map(|(at, _)| (&path[..at], &path[at + 1..]));
    for (namespace, mount) in iter::once(("", path)).chain(splits) {
        match Source::open(server.in_namespace(namespace)?, namespace, mount).await {
            Ok(source) if source.has_versions && mount_id.is_none_or(|id| id == source.id) => {
                return Ok(source);
            }
            Ok(_) | Err(ClientError::NotFound(_) | ClientError::Invalid(_)) => {}
            Err(error) if is_unavailable(&error) => return Err(error),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

fn is_unavailable(error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::Unavailable(_) | ClientError::OutcomeUnknown(_)
    )
}

/// The journal files directly in a directory.
fn read_entries(directory: &Path) -> Result<Vec<(PathBuf, JournalEntry)>, CliError> {
    let mut entries = Vec::new();
    for path in list_directory(directory)? {
        if path
            .extension()
            .is_none_or(|extension| extension != JOURNAL_EXTENSION)
        {
            continue;
        }
        let text = text::read(&path, FILE_BYTES_MAX).map_err(|error| CliError::Invalid(error.to_string()))?;
        let Ok(entry) = serde_json::from_str::<JournalEntry>(&text) else {
            let reason = format!("{}: not a journal file of --undelete", path.display());
            return Err(CliError::Invalid(reason));
        };
        entries.push((path, entry));
    }
    Ok(entries)
}

fn list_directory(directory: &Path) -> Result<Vec<PathBuf>, CliError> {
    let entries = fs::read_dir(directory).map_err(|error| journal_error(directory, &error))?;
    let paths: io::Result<Vec<PathBuf>> = entries.map(|entry| entry.map(|entry| entry.path())).collect();
    paths.map_err(|error| journal_error(directory, &error))
}

fn create_directory(path: &Path) -> Result<(), CliError> {
    durable::create_directories(path, 0o700).map_err(|error| journal_error(path, &error))?;
    Ok(())
}

fn hashed_name(text: &str) -> String {
    hex::encode(&Sha256::digest(text)[..NAME_BYTES])
}

fn journal_error(path: &Path, error: &io::Error) -> CliError {
    CliError::Other(format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[tokio::test]
    async fn an_import_waits_for_another_one_with_the_same_directory() {
        let parent = tempfile::tempdir().expect("a temporary directory");
        let open =
            || UndeleteDirectory::open(parent.path(), "https://source", Format::Text).expect("it opens");
        let (first, second) = (open(), open());
        let lock = first.lock().await.expect("it is locked");
        assert!(second.lock().now_or_never().is_none());
        drop(lock);
        assert!(second.lock().await.is_some());
    }

    #[tokio::test]
    async fn next_import_finds_the_journals_of_both_forms() {
        let parent = tempfile::tempdir().expect("a temporary directory");
        let path = parent.path().join("journal");
        let directory = UndeleteDirectory::open(&path, "https://source/", Format::Text).expect("it opens");
        let mut expected = Vec::new();
        for journal in [
            directory.journal("kv"),
            directory.journal_below("team/kv").expect("it opens"),
        ] {
            for secret in ["finished", "a/b"] {
                let entry = journal.begin(secret, &[2, 5], UndeleteContext::default()).await;
                expected.push((journal.path(secret), entry.expect("it is written")));
            }
            journal.end("finished").expect("it is removed");
        }
        expected.retain(|(_, entry)| entry.secret != "finished");
        assert_eq!(expected[1].1.store, "https://source/team/kv");
        assert_eq!(directory.leftovers().expect("they are read"), expected);
        fs::write(path.join("x.undeleted"), "{}").expect("it is written");
        assert!(matches!(directory.leftovers(), Err(CliError::Invalid(_))));
    }
}
