//! Sends a snapshot to a follower: its files in checksummed chunks, then a digest over everything.
//!
//! Each chunk has its own deadline, and is sized so that the link carries it well within that. The whole
//! transfer has no deadline.

use super::{
    Target, Transport,
    chunk_sizer::ChunkSizer,
    connection::{Connection, dial},
    greeting::Lane,
    messages::{RequestRejection, SnapshotFrame, SnapshotFrameResponse, unreachable},
    peer_problems::Subject,
    snapshot_transfers::TransferGuard,
};
use crate::{
    metric_definitions as metric,
    runtime::Runtime,
    storage::snapshot_store::SnapshotData,
    types::{self, LogTypes, SnapshotMeta, Vote},
};
use bytes::Bytes;
use openraft::{AsyncRuntime, errors::RPCError, type_config::alias::SnapshotOf};
use std::{
    fs::File,
    io::{self, Read},
    path::Path,
    sync::Arc,
    time::Duration,
};
use tokio::time::{Instant, timeout};

/// The maximum chunk size. Each chunk is acknowledged before the next, so a follower receives one per round
/// trip.
pub(crate) const CHUNK_BYTES: usize = 1024 * 1024;
/// The maximum number of files in a snapshot.
pub(crate) const FILES_LIMIT: usize = 50_000;
/// The pause after a follower rejected a partly or fully transferred snapshot, because it may be unable to
/// accept any.
const REJECTION_BACKOFF: Duration = Duration::from_secs(5);

/// Sends a snapshot and waits until the follower has handed it to its Raft.
pub(crate) async fn send(
    transport: &Transport,
    target: &Target,
    vote: Vote,
    snapshot: SnapshotOf<LogTypes, SnapshotData>,
    step_deadline: Duration,
) -> Result<Vote, RPCError<LogTypes>> {
    if snapshot.snapshot.is_damaged() {
        return Err(unreachable(
            "the snapshot is damaged, and a new one is being taken",
        ));
    }
    let connection = dial(transport, target, Lane::Snapshot)
        .await
        .map_err(unreachable)?;
    let total_bytes = snapshot.snapshot.files().iter().map(|file| file.size_bytes).sum();
    let mut conversation = SnapshotSender {
        connection,
        step_deadline,
        portion: ChunkSizer::minimum(CHUNK_BYTES),
        sending: transport.snapshots_sent.begin(target.raft_id, total_bytes),
    };
    let (meta, data) = (snapshot.meta.clone(), snapshot.snapshot.clone());
    let error = match conversation.send(vote, snapshot).await {
        Ok(vote) => {
            if transport.reports.resolve(&target.name, Subject::SendingSnapshot) {
                tracing::info!(peer = %target.name, "a snapshot was accepted after earlier failures");
            }
            return Ok(vote);
        }
        Err(error) => error,
    };
    let reason = error.to_string();
    if transport
        .reports
        .record_if_changed(&target.name, Subject::SendingSnapshot, &reason)
    {
        tracing::warn!(peer = %target.name, %reason, "failed to send a snapshot; retrying");
    }
    drop(conversation);
    let refusal = error.get_ref().and_then(|source| source.downcast_ref());
    if let Some(RequestRejection::SnapshotDisproved(_)) = refusal {
        transport.host.snapshot_disproved();
        diagnose_rejected_snapshot(transport, meta, data).await;
    }
    if let Some(RequestRejection::SnapshotDisproved(_) | RequestRejection::Snapshot(_)) = refusal {
        tokio::time::sleep(REJECTION_BACKOFF).await;
    }
    Err(unreachable(error))
}

/// Verifies this node's snapshot after the receiver rejected it as invalid. The fault may be in the
/// receiver's disk or memory, and a new snapshot would then not help. One verification is enough, because the
/// files' checksums are checked on every send.
async fn diagnose_rejected_snapshot(transport: &Transport, meta: SnapshotMeta, data: SnapshotData) {
    if data.is_verified() {
        return;
    }
    match transport.host.verify_own_snapshot(meta, data.clone()).await {
        Ok(()) => tracing::warn!(
            "the rejected snapshot is intact on this node; check the receiver's disk and memory"
        ),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            tracing::error!(%error, "the snapshot failed verification; a new one will be taken");
            data.report_disproved();
        }
        Err(error) => tracing::warn!(%error, "the rejected snapshot could not be verified on this node"),
    }
}

struct SnapshotSender {
    connection: Connection,
    step_deadline: Duration,
    portion: ChunkSizer,
    sending: TransferGuard,
}

impl SnapshotSender {
    async fn send(&mut self, vote: Vote, snapshot: SnapshotOf<LogTypes, SnapshotData>) -> io::Result<Vote> {
        let data = snapshot.snapshot;
        let files = data
            .files()
            .iter()
            .map(|file| (file.name.clone(), file.size_bytes));
        let begin = SnapshotFrame::Begin {
            vote: vote.into(),
            last_log: snapshot.meta.last_log_id.map(Into::into),
            membership: types::encode_stored_membership(&snapshot.meta.last_membership)
                .map(|(position, bytes)| (position, bytes.to_vec())),
            files: files.collect(),
        };
        self.step(&begin, Bytes::new()).await?;
        let mut digest = SnapshotDigest::default();
        for file in data.files() {
            digest.begin_file(&file.name, file.size_bytes);
            let found = self
                .send_file(&data.directory().join(&file.name), file.size_bytes, &mut digest)
                .await?;
            if found != file.crc32c {
                data.report_damage(&file.name);
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    format!("the snapshot's file {} is damaged", file.name),
                ));
            }
        }
        let end = SnapshotFrame::End {
            digest: digest.finish(),
        };
        match self.step(&end, Bytes::new()).await? {
            SnapshotFrameResponse::Done(vote) => Ok(vote.into()),
            _ => Err(io::Error::other(
                "the follower did not confirm the snapshot's installation",
            )),
        }
    }

    /// Sends one file; returns the checksum of what was read.
    async fn send_file(&mut self, path: &Path, size: u64, digest: &mut SnapshotDigest) -> io::Result<u32> {
        let path = path.to_owned();
        let file = Arc::new(run_blocking(move || File::open(path)).await?);
        let mut read = 0;
        let mut whole = 0;
        while read < size {
            let length = (size - read).min(self.portion.bytes() as u64) as usize;
            let reading = Arc::clone(&file);
            let chunk = run_blocking(move || {
                let mut chunk = vec![0; length];
                (&*reading).read_exact(&mut chunk)?;
                Ok(Bytes::from(chunk))
            })
            .await?;
            read += length as u64;
            digest.update(&chunk);
            whole = crc32c::crc32c_append(whole, &chunk);
            let checksum = crc32c::crc32c(&chunk);
            let began = Instant::now();
            self.step(&SnapshotFrame::Chunk { checksum }, chunk).await?;
            self.portion.on_response(length, began.elapsed());
            self.sending.add_sent_bytes(length as u64);
            metric::snapshot_sent_bytes(length);
        }
        Ok(whole)
    }

    /// Sends one frame and waits for its response. Each `Working` response resets the timeout.
    async fn step(&mut self, frame: &SnapshotFrame, body: Bytes) -> io::Result<SnapshotFrameResponse> {
        timeout(self.step_deadline, async {
            self.connection.writer.write(frame, &[body]).await?;
            self.connection.writer.flush().await
        })
        .await??;
        loop {
            match timeout(
                self.step_deadline,
                self.connection
                    .reader
                    .read_while_valid::<SnapshotFrameResponse>(&self.connection.in_force),
            )
            .await??
            .0
            {
                SnapshotFrameResponse::Working => {}
                SnapshotFrameResponse::Refused(refusal) => return Err(io::Error::other(refusal)),
                answer => return Ok(answer),
            }
        }
    }
}

/// The digest over a snapshot's files: name, size and bytes of each, in order of their names.
#[derive(Default)]
pub(crate) struct SnapshotDigest {
    hasher: blake3::Hasher,
}

impl SnapshotDigest {
    pub fn begin_file(&mut self, name: &str, size_bytes: u64) {
        self.hasher.update(&(name.len() as u64).to_be_bytes());
        self.hasher.update(name.as_bytes());
        self.hasher.update(&size_bytes.to_be_bytes());
    }

    pub fn update(&mut self, bytes: &[u8]) {
        self.hasher.update(bytes);
    }

    pub fn finish(self) -> [u8; 32] {
        self.hasher.finalize().into()
    }
}

/// Runs blocking work off the async threads.
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    Runtime::spawn_blocking(work).await?
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        members::Peer,
        transport::{
            certificate_validity::CertificateValidity,
            frame::{FrameReader, FrameWriter},
            network::ByteStream,
            snapshot_transfers::SnapshotTransfers,
        },
    };
    use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, duplex, split};

    const PIECE_BYTES: usize = 1024;

    /// Copies at the given rate until either end closes.
    async fn copy_at_rate(
        mut from: impl AsyncRead + Unpin,
        mut to: impl AsyncWrite + Unpin,
        bytes_per_s: u32,
    ) {
        let mut piece = [0; PIECE_BYTES];
        while let Ok(length @ 1..) = from.read(&mut piece).await {
            tokio::time::sleep(Duration::from_secs(1) * length as u32 / bytes_per_s).await;
            if to.write_all(&piece[..length]).await.is_err() {
                return;
            }
        }
    }

    /// Sends a file of three maximum-size chunks over a link with this bandwidth, and returns the bytes
    /// received.
    async fn send_over(bytes_per_s: u32) -> io::Result<usize> {
        let folder = tempfile::tempdir()?;
        let path = folder.path().join("state");
        std::fs::write(&path, vec![7; 3 * CHUNK_BYTES])?;
        let (near, link) = duplex(PIECE_BYTES);
        let (far, link_end) = duplex(PIECE_BYTES);
        let ((read, write), (link_read, link_write)) =
            (split(Box::new(near) as Box<dyn ByteStream>), split(link));
        let (far_read, far_write) = split(far);
        let (end_read, end_write) = split(link_end);
        let mut conversation = SnapshotSender {
            connection: Connection {
                peer: Peer {
                    name: "n2".into(),
                    raft_id: None,
                    address: String::new(),
                },
                reader: FrameReader::new(read),
                writer: FrameWriter::new(write),
                in_force: CertificateValidity::always(),
            },
            step_deadline: Duration::from_secs(45),
            portion: ChunkSizer::minimum(CHUNK_BYTES),
            sending: SnapshotTransfers::default().begin(None, 0),
        };
        let mut taken = 0;
        let take = async {
            let (mut reader, mut writer) = (FrameReader::new(far_read), FrameWriter::new(far_write));
            loop {
                taken += reader.read::<SnapshotFrame>().await?.1.len();
                writer.write(&SnapshotFrameResponse::Continue, &[]).await?;
                writer.flush().await?;
            }
        };
        let mut digest = SnapshotDigest::default();
        let sent: io::Result<()> = tokio::select! {
            sent = conversation.send_file(&path, 3 * CHUNK_BYTES as u64, &mut digest) => sent.map(drop),
            broken = take => broken,
            () = copy_at_rate(link_read, end_write, bytes_per_s) => Err(io::ErrorKind::BrokenPipe.into()),
            () = copy_at_rate(end_read, link_write, u32::MAX) => Err(io::ErrorKind::BrokenPipe.into()),
        };
        sent.map(|()| taken)
    }

    #[tokio::test(start_paused = true)]
    async fn a_file_arrives_over_a_slow_link() {
        for bytes_per_s in [8_000, 100_000, 100_000_000] {
            let taken = send_over(bytes_per_s).await;
            assert_eq!(taken.ok(), Some(3 * CHUNK_BYTES), "{bytes_per_s} bytes a second");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stuck_peer_times_out() {
        let began = Instant::now();
        let stuck = send_over(100).await;
        assert_eq!(stuck.unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert!(began.elapsed() < Duration::from_secs(60), "{:?}", began.elapsed());
    }
}
