//! Reads a snapshot's files as the chunks that are sent, and checks them against their recorded checksums.

use super::{buffer_pool::BufferPool, sending_snapshot::SnapshotDigest};
use crate::storage::snapshot_store::SnapshotData;
use bytes::Bytes;
use std::{
    fs::File,
    io::{self, Read},
};

/// A cursor over a snapshot's files. It does blocking I/O and hashes, so it belongs on a blocking thread.
pub(super) struct SnapshotChunks {
    data: SnapshotData,
    /// The position in [`SnapshotData::files`] of the file that is being read, or is next.
    position: usize,
    open: Option<OpenFile>,
    digest: SnapshotDigest,
    buffers: BufferPool,
}

struct OpenFile {
    file: File,
    remaining_bytes: u64,
    /// The checksum of what was read so far.
    crc32c: u32,
}

impl SnapshotChunks {
    pub(super) fn new(data: SnapshotData) -> Self {
        Self {
            data,
            position: 0,
            open: None,
            digest: SnapshotDigest::default(),
            buffers: BufferPool::for_chunks(),
        }
    }

    /// Returns up to `bytes_max` of the current file with their checksum, or `None` after the last file. A file
    /// that does not match its checksum marks the snapshot as corrupt.
    pub(super) fn next_chunk(&mut self, bytes_max: usize) -> io::Result<Option<(Bytes, u32)>> {
        while let Some(recorded_file) = self.data.files().get(self.position) {
            let mut open = match self.open.take() {
                Some(open) => open,
                None => {
                    self.digest
                        .begin_file(&recorded_file.name, recorded_file.size_bytes);
                    OpenFile {
                        file: File::open(self.data.directory().join(&recorded_file.name))?,
                        remaining_bytes: recorded_file.size_bytes,
                        crc32c: 0,
                    }
                }
            };
            if open.remaining_bytes > 0 {
                let mut chunk = self.buffers.take(bytes_max);
                chunk.resize(open.remaining_bytes.min(bytes_max as u64) as usize, 0);
                open.file.read_exact(&mut chunk)?;
                open.remaining_bytes -= chunk.len() as u64;
                open.crc32c = crc32c::crc32c_append(open.crc32c, &chunk);
                self.open = Some(open);
                self.digest.update(&chunk);
                let checksum = crc32c::crc32c(&chunk);
                return Ok(Some((self.buffers.share(chunk), checksum)));
            }
            if open.crc32c != recorded_file.crc32c {
                self.data.report_damage(&recorded_file.name);
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    format!("the snapshot's file {} is damaged", recorded_file.name),
                ));
            }
            self.position += 1;
        }
        Ok(None)
    }

    /// The digest of everything that was read.
    pub(super) fn finish(self) -> [u8; 32] {
        self.digest.finish()
    }
}
