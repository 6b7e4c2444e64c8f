//! `--undelete`: copies the values of deleted versions by undeleting, reading and deleting each one at the
//! source.
//!
//! Invariant: a journal file exists from before a version is undeleted until after it is deleted again. So
//! after any interruption, the next import with the same directory finds the leftovers and deletes them
//! first, unless the file's context shows that it is obsolete.

use super::super::report::join_numbers;
use crate::{
    CliError,
    new_file::NewFile,
    output::{Format, Stream},
};
use conclave_client::ClientError;
use conclave_files::{durable, text};
use conclave_migration::secrets::undelete::{UndeleteContext, UndeleteLog};
use futures::future::LocalBoxFuture;
use serde::{Deserialize, Serialize};
use serde_json::json;
use sha2::{Digest, Sha256};
use std::{
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
};
use tokio::task::spawn_blocking;

/// The journal directory.
#[derive(Clone)]
pub(super) struct UndeleteJournal {
    directory: PathBuf,
    store: String,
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
        let entries = self.leftovers().map_err(|error| match error {
            CliError::Invalid(reason) => ClientError::Invalid(reason),
            error => ClientError::Other(error.to_string()),
        })?;
        Ok(entries
            .into_iter()
            .map(|entry| (entry.secret, entry.versions))
            .collect())
    }

    fn context(&self, secret: &str) -> UndeleteContext {
        let mut entries = self.leftovers().unwrap_or_default().into_iter();
        let entry = entries.find(|entry| entry.secret == secret);
        entry.map(|entry| entry.context).unwrap_or_default()
    }
}

impl UndeleteJournal {
    /// Opens the journal for a mount, and creates its directory if necessary.
    pub(super) fn open(directory: &Path, store: String) -> Result<Self, CliError> {
        let create_result = durable::create_directories(directory, 0o700);
        create_result.map_err(|error| journal_error(directory, &error))?;
        Ok(Self {
            directory: directory.to_owned(),
            store,
        })
    }

    /// Opens the journal for one of several mounts, in a subdirectory of `directory`.
    pub(super) fn open_below(directory: &Path, store: String) -> Result<Self, CliError> {
        let name = hex::encode(&Sha256::digest(&store)[..16]);
        Self::open(&directory.join(name), store)
    }

    /// Reports the versions that are still undeleted. It uses standard error, because standard output may be
    /// what failed.
    pub(super) fn report_leftovers(&self, format: Format) -> Result<(), CliError> {
        for journal_entry in self.leftovers()? {
            format.print_to(Stream::Error, &json!({"undeleted": journal_entry}), || {
                let (secret, versions) = (&journal_entry.secret, join_numbers(&journal_entry.versions));
                format!(
                    "{secret}: version {versions} is left undeleted at the source; the next import with \
                     the same --undelete deletes it"
                )
            })?;
        }
        Ok(())
    }

    /// The versions that an interrupted import left undeleted.
    fn leftovers(&self) -> Result<Vec<JournalEntry>, CliError> {
        let mut journal_entries = Vec::new();
        for entry in fs::read_dir(&self.directory).map_err(|error| journal_error(&self.directory, &error))? {
            let path = entry
                .map_err(|error| journal_error(&self.directory, &error))?
                .path();
            if path
                .extension()
                .is_none_or(|extension| extension != JOURNAL_EXTENSION)
            {
                continue;
            }
            let invalid = |reason: &str| CliError::Invalid(format!("{}: {reason}", path.display()));
            let text =
                text::read(&path, FILE_BYTES_MAX).map_err(|error| CliError::Invalid(error.to_string()))?;
            let journal_entry: JournalEntry =
                serde_json::from_str(&text).map_err(|_| invalid("not a journal file of --undelete"))?;
            if journal_entry.store != self.store {
                let store = &journal_entry.store;
                return Err(invalid(&format!(
                    "an import from {store} was interrupted: repeat that one first, or use another \
                     directory for --undelete"
                )));
            }
            journal_entries.push(journal_entry);
        }
        Ok(journal_entries)
    }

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
        let hash = Sha256::digest(secret);
        let name = hex::encode(&hash[..16]);
        self.directory.join(name).with_extension(JOURNAL_EXTENSION)
    }
}

fn journal_error(path: &Path, error: &io::Error) -> CliError {
    CliError::Other(format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn next_import_finds_an_interrupted_journal() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let path = folder.path().join("notes");
        let open = |store: &str| UndeleteJournal::open(&path, store.to_owned());
        let first = open("there").unwrap_or_else(|error| panic!("{error}"));
        let [mut one, mut other] = [None, None];
        for (secret, undeleted) in [("a/b", &mut one), ("c", &mut other)] {
            let begun = first.begin(secret, &[2, 5], UndeleteContext::default()).await;
            *undeleted = Some(begun.unwrap_or_else(|error| panic!("{error}")));
        }
        let (one, other) = (one.expect("it began"), other.expect("it began"));
        first.end(&one.secret).unwrap_or_else(|error| panic!("{error}"));
        let left = |store: &str| open(store).and_then(|undeletions| undeletions.leftovers());
        assert_eq!(left("there").unwrap_or_default(), [other]);
        let refused = left("elsewhere").expect_err("it is another store's");
        assert!(
            refused.to_string().contains("from there was interrupted"),
            "{refused}"
        );
        fs::write(path.join("x.undeleted"), "{}").expect("written");
        assert!(matches!(left("there"), Err(CliError::Invalid(_))));
    }
}
