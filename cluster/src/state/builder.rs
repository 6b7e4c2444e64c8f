//! Builds a state database from the key-value pairs of a backup.

use super::{database::Database, digest::Digest, generation, table::Table, transaction::RUNNING_DIGEST_KEY};
use conclave_raft::codec;
use rocksdb::WriteBatch;
use std::{io, path::Path};

/// A state database under construction. It must not be read before [`Self::finish`].
pub struct StateBuilder(Database);

impl StateBuilder {
    /// Creates the database in a directory that has no state.
    pub fn begin(root: &Path) -> io::Result<Self> {
        Database::open(&generation::current(root)?).map(Self)
    }

    /// Writes pairs.
    pub fn add<'p>(&self, pairs: impl Iterator<Item = (Table, &'p [u8], &'p [u8])>) -> io::Result<()> {
        let mut batch = WriteBatch::default();
        for (table, key, value) in pairs {
            batch.put_cf(self.0.family(table), key, value);
        }
        self.0.write(batch)
    }

    /// Stores the expected state digest and flushes. The caller must verify the digest after opening the
    /// state.
    pub fn finish(self, digest: &Digest) -> io::Result<()> {
        let digest = codec::encode(digest);
        self.add([(Table::Digest, RUNNING_DIGEST_KEY, &digest[..])].into_iter())?;
        self.0.flush()
    }
}
