//! Builds a state from the key-value pairs and audit files of a backup.

use super::{
    database::Database,
    digest::{Digest, RUNNING_DIGEST_KEY},
    generation,
    table::Table,
};
use conclave_audit_files::{FileId, FileWriter};
use conclave_raft::codec;
use rocksdb::WriteBatch;
use std::{
    io::{self, Write},
    path::Path,
};

/// A state under construction. It must not be read before [`Self::finish`].
pub struct StateBuilder {
    database: Database,
    /// The audit file that is being written.
    file: Option<(FileId, FileWriter)>,
}

impl StateBuilder {
    /// Creates the database in a directory that has no state.
    pub fn begin(root: &Path) -> io::Result<Self> {
        let database = Database::open(&generation::current(root)?)?;
        Ok(Self { database, file: None })
    }

    /// Writes pairs.
    pub fn add<'p>(&self, pairs: impl Iterator<Item = (Table, &'p [u8], &'p [u8])>) -> io::Result<()> {
        let mut batch = WriteBatch::default();
        for (table, key, value) in pairs {
            batch.put_cf(self.database.family(table), key, value);
        }
        self.database.write(batch)
    }

    /// Appends to an audit file. A file must be complete before the next one begins.
    pub fn append_to_file(&mut self, id: FileId, bytes: &[u8]) -> io::Result<()> {
        if let Some((_, previous)) = self.file.take_if(|(current, _)| *current != id) {
            previous.finish()?;
        }
        let mut writer = match self.file.take() {
            Some((_, writer)) => writer,
            None => FileWriter::create(self.database.directory(), id)?,
        };
        writer.write_all(bytes)?;
        self.file = Some((id, writer));
        Ok(())
    }

    /// Stores the expected state digest and makes the state durable. The caller must verify the digest after
    /// opening the state.
    pub fn finish(mut self, digest: &Digest) -> io::Result<()> {
        if let Some((_, last)) = self.file.take() {
            last.finish()?;
        }
        let digest = codec::encode(digest);
        self.add([(Table::Digest, RUNNING_DIGEST_KEY, &digest[..])].into_iter())?;
        self.database.flush()
    }
}
