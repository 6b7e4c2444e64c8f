//! Sends a snapshot to a follower: its files in checksummed chunks, then a digest over everything.
//!
//! The follower acknowledges each chunk. The unacknowledged bytes are limited to what the link carries in about a
//! second, so a fast link has several chunks in flight, and a slow one meets each chunk's deadline. The whole
//! transfer has no deadline.

use super::{
    Target, Transport,
    certificate_validity::CertificateValidity,
    chunk_sizer::ChunkSizer,
    connection::{Connection, Reader, Writer, dial},
    greeting::Lane,
    messages::{RequestRejection, SnapshotFrame, SnapshotFrameResponse, unreachable},
    peer_problems::Subject,
    snapshot_chunks::SnapshotChunks,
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
use std::{io, pin::pin, time::Duration};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, timeout},
};

/// The maximum chunk size.
pub(crate) const CHUNK_BYTES: usize = 1024 * 1024;
/// The maximum bytes of unacknowledged chunks.
const WINDOW_BYTES: usize = 16 * CHUNK_BYTES;
/// The maximum number of chunks that wait behind the oldest unacknowledged one. A small file is one chunk.
const WINDOW_CHUNKS: usize = 64;
/// The maximum number of files in a snapshot. A frame's head has room for this many names of audit files.
pub(crate) const FILES_LIMIT: usize = 100_000;
/// How long the sender waits for a rejection after a failed write.
const REJECTION_WAIT: Duration = Duration::from_secs(1);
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
    if snapshot.snapshot.is_outdated() {
        return Err(unreachable("a more recent snapshot is being taken"));
    }
    let connection = dial(transport, target, Lane::Snapshot)
        .await
        .map_err(unreachable)?;
    let total_bytes = snapshot.snapshot.files().iter().map(|file| file.size_bytes).sum();
    let mut conversation = SnapshotSender {
        connection,
        step_deadline,
        transfer: transport.snapshots_sent.begin(target.raft_id, total_bytes),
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
    let rejection = rejection_in(&error);
    if let Some(RequestRejection::SnapshotDisproved(_)) = rejection {
        transport.host.snapshot_disproved();
        diagnose_rejected_snapshot(transport, meta, data).await;
    }
    if let Some(RequestRejection::SnapshotDisproved(_) | RequestRejection::Snapshot(_)) = rejection {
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
    transfer: TransferGuard,
}

/// How many bytes may be unacknowledged, and how many are.
#[derive(Clone, Copy)]
struct Window {
    limit: ChunkSizer,
    used_bytes: usize,
}

/// A chunk that awaits its response.
struct InFlightChunk {
    bytes: usize,
    sent_at: Instant,
    /// The unacknowledged bytes at that time, including its own.
    window_bytes: usize,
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
        self.step(&begin).await?;
        let digest = self.send_files(data.clone()).await?;
        match self.step(&SnapshotFrame::End { digest }).await? {
            SnapshotFrameResponse::Done(vote) => Ok(vote.into()),
            _ => Err(io::Error::other(
                "the follower did not confirm the snapshot's installation",
            )),
        }
    }

    /// Sends all files while it reads the responses, and returns the files' digest once all are acknowledged.
    async fn send_files(&mut self, data: SnapshotData) -> io::Result<[u8; 32]> {
        let Connection {
            reader,
            writer,
            validity,
            ..
        } = &mut self.connection;
        let (deadline, progress) = (self.step_deadline, &self.transfer);
        let window = watch::Sender::new(Window {
            limit: ChunkSizer::minimum(WINDOW_BYTES),
            used_bytes: 0,
        });
        let (in_flight, mut pending_chunks) = mpsc::channel::<InFlightChunk>(WINDOW_CHUNKS);
        let mut ack_loop = pin!(async {
            while let Some(chunk) = pending_chunks.recv().await {
                read_response(reader, validity, deadline).await?;
                window.send_modify(|window| {
                    window.used_bytes -= chunk.bytes;
                    window
                        .limit
                        .on_response(chunk.window_bytes, chunk.sent_at.elapsed());
                });
                progress.add_sent_bytes(chunk.bytes as u64);
                metric::snapshot_sent_bytes(chunk.bytes);
            }
            io::Result::Ok(())
        });
        // Only the end of `write_chunks` closes the channel, so until then the first branch can only fail.
        let write_result = tokio::select! {
            biased;
            Err(error) = &mut ack_loop => return Err(error),
            write_result = write_chunks(writer, data, &window, in_flight, deadline) => write_result,
        };
        match write_result {
            Ok(digest) => ack_loop.await.map(|()| digest),
            // A follower that rejects a chunk closes the connection, so a write can fail before its reason is read.
            Err(error) => match timeout(REJECTION_WAIT, ack_loop).await {
                Ok(Err(response)) if rejection_in(&response).is_some() => Err(response),
                _ => Err(error),
            },
        }
    }

    /// Sends a frame without a body and waits for its response.
    async fn step(&mut self, frame: &SnapshotFrame) -> io::Result<SnapshotFrameResponse> {
        let connection = &mut self.connection;
        write_frame(&mut connection.writer, frame, Bytes::new(), self.step_deadline).await?;
        read_response(&mut connection.reader, &connection.validity, self.step_deadline).await
    }
}

/// Writes the snapshot's chunks as the window allows, each while the next is read, and returns their digest.
async fn write_chunks(
    writer: &mut Writer,
    data: SnapshotData,
    window: &watch::Sender<Window>,
    in_flight: mpsc::Sender<InFlightChunk>,
    deadline: Duration,
) -> io::Result<[u8; 32]> {
    let read_ahead = |mut chunks: SnapshotChunks| {
        let bytes_max = window.borrow().limit.bytes().min(CHUNK_BYTES);
        Runtime::spawn_blocking(move || (chunks.next_chunk(bytes_max), chunks))
    };
    let mut changes = window.subscribe();
    let mut pending_read = read_ahead(SnapshotChunks::new(data));
    loop {
        let (chunk, chunks) = pending_read.await?;
        let Some((chunk, checksum)) = chunk? else {
            return Ok(chunks.finish());
        };
        pending_read = read_ahead(chunks);
        let bytes = chunk.len();
        let fits =
            |window: &Window| window.used_bytes == 0 || window.used_bytes + bytes <= window.limit.bytes();
        changes.wait_for(fits).await.map(drop).map_err(io::Error::other)?;
        let slot = in_flight.reserve().await.map_err(io::Error::other)?;
        window.send_modify(|window| window.used_bytes += bytes);
        let window_bytes = window.borrow().used_bytes;
        slot.send(InFlightChunk {
            bytes,
            sent_at: Instant::now(),
            window_bytes,
        });
        write_frame(writer, &SnapshotFrame::Chunk { checksum }, chunk, deadline).await?;
    }
}

async fn write_frame(
    writer: &mut Writer,
    frame: &SnapshotFrame,
    body: Bytes,
    deadline: Duration,
) -> io::Result<()> {
    // The chunks in flight exceed the socket's buffers, so a write blocks while the receiver syncs a file.
    writer.allow_pause(deadline);
    timeout(deadline, async {
        writer.write(frame, &[body]).await?;
        writer.flush().await
    })
    .await?
}

/// Reads the response to one frame. Each `Working` response resets the timeout.
async fn read_response(
    reader: &mut Reader,
    validity: &CertificateValidity,
    deadline: Duration,
) -> io::Result<SnapshotFrameResponse> {
    loop {
        let response = reader.read_while_valid::<SnapshotFrameResponse>(validity);
        match timeout(deadline, response).await??.0 {
            SnapshotFrameResponse::Working => {}
            SnapshotFrameResponse::Refused(rejection) => return Err(io::Error::other(rejection)),
            response => return Ok(response),
        }
    }
}

fn rejection_in(error: &io::Error) -> Option<&RequestRejection> {
    error.get_ref()?.downcast_ref()
}

/// The digest over a snapshot's files: name, size and bytes of each, in order of their names.
#[derive(Default)]
pub(crate) struct SnapshotDigest {
    hasher: blake3::Hasher,
}

impl SnapshotDigest {
    pub(crate) fn begin_file(&mut self, name: &str, size_bytes: u64) {
        self.hasher.update(&(name.len() as u64).to_be_bytes());
        self.hasher.update(name.as_bytes());
        self.hasher.update(&size_bytes.to_be_bytes());
    }

    pub(crate) fn update(&mut self, bytes: &[u8]) {
        self.hasher.update(bytes);
    }

    pub(crate) fn finish(self) -> [u8; 32] {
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
        storage::snapshot_store::{SnapshotFile, SnapshotStore},
        transport::{
            frame::{FrameReader, FrameWriter},
            network::ByteStream,
            snapshot_transfers::SnapshotTransfers,
        },
    };
    use std::path::Path;
    use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, duplex, split};

    const PIECE_BYTES: usize = 1024;

    /// A snapshot with files of these sizes, and its digest.
    fn snapshot_of(directory: &Path, sizes: &[usize]) -> (SnapshotData, [u8; 32]) {
        let data = SnapshotStore::open(directory).unwrap().incoming().unwrap();
        let (mut files, mut digest) = (Vec::new(), SnapshotDigest::default());
        for (number, size_bytes) in sizes.iter().enumerate() {
            let (name, bytes) = (format!("{number:04}"), vec![number as u8; *size_bytes]);
            std::fs::write(data.directory().join(&name), &bytes).unwrap();
            digest.begin_file(&name, bytes.len() as u64);
            digest.update(&bytes);
            files.push(SnapshotFile {
                name,
                size_bytes: bytes.len() as u64,
                crc32c: crc32c::crc32c(&bytes),
            });
        }
        (data.with_files(files), digest.finish())
    }

    fn sender_over(stream: DuplexStream) -> SnapshotSender {
        let (read, write) = split(Box::new(stream) as Box<dyn ByteStream>);
        SnapshotSender {
            connection: Connection {
                peer: Peer {
                    name: "n2".into(),
                    raft_id: None,
                    address: String::new(),
                },
                reader: FrameReader::new(read),
                writer: FrameWriter::new(write),
                validity: CertificateValidity::always(),
            },
            step_deadline: Duration::from_secs(45),
            transfer: SnapshotTransfers::default().begin(None, 0),
        }
    }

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
        let (data, _) = snapshot_of(folder.path(), &[3 * CHUNK_BYTES]);
        let (near, link) = duplex(PIECE_BYTES);
        let (far, link_end) = duplex(PIECE_BYTES);
        let (link_read, link_write) = split(link);
        let (far_read, far_write) = split(far);
        let (end_read, end_write) = split(link_end);
        let mut sender = sender_over(near);
        let mut received_bytes = 0;
        let take = async {
            let (mut reader, mut writer) = (FrameReader::new(far_read), FrameWriter::new(far_write));
            loop {
                received_bytes += reader.read::<SnapshotFrame>().await?.1.len();
                writer.write(&SnapshotFrameResponse::Continue, &[]).await?;
                writer.flush().await?;
            }
        };
        let sent: io::Result<()> = tokio::select! {
            sent = sender.send_files(data) => sent.map(drop),
            broken = take => broken,
            () = copy_at_rate(link_read, end_write, bytes_per_s) => Err(io::ErrorKind::BrokenPipe.into()),
            () = copy_at_rate(end_read, link_write, u32::MAX) => Err(io::ErrorKind::BrokenPipe.into()),
        };
        sent.map(|()| received_bytes)
    }

    /// Sends a snapshot to a follower that acknowledges each chunk one round trip after it was sent.
    async fn send_with_latency(data: SnapshotData, round_trip: Duration) -> io::Result<[u8; 32]> {
        let (near, far) = duplex(CHUNK_BYTES);
        let (far_read, far_write) = split(far);
        let (arrivals, mut arrived) = mpsc::unbounded_channel();
        let take = async {
            let mut reader = FrameReader::new(far_read);
            while let Ok((SnapshotFrame::Chunk { checksum }, chunk)) = reader.read().await {
                assert_eq!(crc32c::crc32c(&chunk), checksum);
                arrivals.send(Instant::now()).unwrap();
            }
        };
        let acknowledge = async {
            let mut writer = FrameWriter::new(far_write);
            while let Some(at) = arrived.recv().await {
                tokio::time::sleep_until(at + round_trip).await;
                writer.write(&SnapshotFrameResponse::Continue, &[]).await.unwrap();
                writer.flush().await.unwrap();
            }
        };
        let mut sender = sender_over(near);
        tokio::select! {
            sent = sender.send_files(data) => sent,
            () = take => panic!("the follower received something other than a chunk"),
            () = acknowledge => unreachable!("the channel stays open"),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn chunks_and_files_share_round_trips() {
        const ROUND_TRIP: Duration = Duration::from_millis(100);
        let folder = tempfile::tempdir().unwrap();
        let sizes = [vec![0, 32 * CHUNK_BYTES + 1, 0], vec![1000; 300]].concat();
        let (data, digest) = snapshot_of(folder.path(), &sizes);
        let began = Instant::now();
        assert_eq!(send_with_latency(data, ROUND_TRIP).await.unwrap(), digest);
        assert!(began.elapsed() < 25 * ROUND_TRIP, "{:?}", began.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn a_corrupt_file_ends_the_transfer_and_marks_the_snapshot() {
        let folder = tempfile::tempdir().unwrap();
        let (data, _) = snapshot_of(folder.path(), &[10, 3, 10]);
        std::fs::write(data.directory().join("0001"), "bad").unwrap();
        let error = send_with_latency(data.clone(), Duration::ZERO).await.unwrap_err();
        assert!(error.to_string().contains("0001"), "{error}");
        assert!(data.is_damaged());
    }

    #[tokio::test(start_paused = true)]
    async fn a_rejection_is_reported_although_a_write_fails_first() {
        let folder = tempfile::tempdir().unwrap();
        let (data, _) = snapshot_of(folder.path(), &[CHUNK_BYTES]);
        let (near, far) = duplex(PIECE_BYTES);
        let mut follower = FrameWriter::new(far);
        let rejection = SnapshotFrameResponse::Refused(RequestRejection::NoSpace);
        follower.write(&rejection, &[]).await.unwrap();
        follower.flush().await.unwrap();
        drop(follower);
        let error = sender_over(near).send_files(data).await.unwrap_err();
        assert!(
            matches!(rejection_in(&error), Some(RequestRejection::NoSpace)),
            "{error}"
        );
    }

    #[test]
    fn the_most_audit_files_fit_in_a_header() {
        let files = (0..FILES_LIMIT).map(|leaf| (format!("audit-{leaf:020}.segment"), 64 << 20));
        let begin = SnapshotFrame::Begin {
            vote: Vote::new(1, 1).into(),
            last_log: None,
            membership: Some((Default::default(), vec![0; 64 * 1024])),
            files: files.collect(),
        };
        assert!(crate::codec::encode(&begin).len() <= crate::transport::frame::HEAD_LIMIT_BYTES);
    }

    #[tokio::test(start_paused = true)]
    async fn a_file_arrives_over_a_slow_link() {
        for bytes_per_s in [8_000, 100_000, 100_000_000] {
            let received_bytes = send_over(bytes_per_s).await;
            assert_eq!(
                received_bytes.ok(),
                Some(3 * CHUNK_BYTES),
                "{bytes_per_s} bytes a second"
            );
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
