//! Receives a snapshot from the leader.
//!
//! It checks for disk space, verifies each chunk and the overall digest, syncs the files, and has the state
//! machine verify them. Only then does it pass the snapshot to Raft, where an error would be fatal. After a
//! failure no files remain, and the sender is told why.

use super::{
    Transport,
    connection::Connection,
    messages::{RequestRejection, SnapshotFrame, SnapshotFrameResponse},
    peer_problems::Subject,
    sending_snapshot::{CHUNK_BYTES, FILES_LIMIT, SnapshotDigest, run_blocking},
};
use crate::{
    metric_definitions as metric,
    runtime::Runtime,
    storage::snapshot_store::{SnapshotData, SnapshotFile},
    types::{self, LogId, SnapshotMeta, Vote},
};
use bytes::Bytes;
use futures::{
    FutureExt,
    future::{self, BoxFuture},
};
use openraft::AsyncRuntime;
use std::{
    collections::{BTreeMap, VecDeque},
    fs::File,
    io::{self, Write},
    path::{Component, Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::time::{interval, timeout};

/// The timeout for one chunk.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);
/// How often the sender is told that the installation is still running.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// How many files may be syncing while the next is received. With thousands of small files, waiting for each
/// sync would take longer than the transfer.
const SYNCING_FILES_MAX: usize = 4;

/// Receives one snapshot. Returns why the connection ends.
pub(crate) async fn receive(transport: &Arc<Transport>, mut connection: Connection) -> io::Result<()> {
    let peer = connection.peer.name.clone();
    let snapshot = receive_files(transport, &mut connection).await;
    let response = match snapshot {
        Ok(snapshot) => install_with_keepalive(transport, &mut connection, snapshot).await?,
        Err(rejection) => SnapshotFrameResponse::Refused(rejection),
    };
    if let SnapshotFrameResponse::Refused(rejection) = &response {
        metric::snapshot_rejected();
        let reason = rejection.to_string();
        if transport
            .reports
            .record_if_changed(&peer, Subject::ReceivingSnapshot, &reason)
        {
            tracing::warn!(%peer, %reason, "rejected a snapshot; repeats with the same reason are not logged");
        }
    } else {
        transport.reports.resolve(&peer, Subject::ReceivingSnapshot);
    }
    connection.writer.write(&response, &[]).await?;
    connection.writer.flush().await
}

struct ReceivedSnapshot {
    vote: Vote,
    meta: SnapshotMeta,
    data: SnapshotData,
}

/// A file, as far as it was received.
struct ReceivedFile {
    file: File,
    crc32c: u32,
    /// The snapshot's digest up to here.
    digest: SnapshotDigest,
}

impl ReceivedFile {
    /// Does blocking I/O.
    fn append(mut self, chunk: &[u8]) -> io::Result<Self> {
        self.file.write_all(chunk)?;
        self.crc32c = crc32c::crc32c_append(self.crc32c, chunk);
        self.digest.update(chunk);
        Ok(self)
    }
}

impl From<io::Error> for RequestRejection {
    fn from(error: io::Error) -> Self {
        Self::Snapshot(error.to_string())
    }
}

async fn receive_files(
    transport: &Arc<Transport>,
    connection: &mut Connection,
) -> Result<ReceivedSnapshot, RequestRejection> {
    let SnapshotFrame::Begin {
        vote,
        last_log,
        membership,
        files,
    } = next(connection).await?.0
    else {
        return Err(malformed("the transfer did not begin with a snapshot header"));
    };
    if connection.peer.raft_id.is_none_or(|peer| peer.0 != vote.node) {
        return Err(malformed("the sender is not the leader that the snapshot names"));
    }
    // openraft assumes this without checking.
    if last_log.is_none_or(|last_log| last_log.term > vote.term) {
        return Err(malformed("the snapshot has a later term than its leader"));
    }
    check_names(&files)?;
    let mut remaining_bytes = files
        .values()
        .try_fold(0_u64, |sum, size| sum.checked_add(*size))
        .ok_or(RequestRejection::NoSpace)?;
    let membership = membership.map(|(position, bytes)| (position, Bytes::from(bytes)));
    let meta = SnapshotMeta {
        last_log_id: last_log.map(LogId::from),
        last_membership: types::stored_membership(membership.as_ref()).map_err(io::Error::other)?,
    };
    if !transport.host.has_room_for(remaining_bytes) {
        return Err(RequestRejection::NoSpace);
    }
    let host = Arc::clone(&transport.host);
    let data = run_blocking(move || host.incoming()).await?;
    connection.reader.reuse_buffers();
    proceed(connection).await?;
    let (mut digest, mut snapshot_files) = (SnapshotDigest::default(), Vec::with_capacity(files.len()));
    let mut sync_tasks = VecDeque::new();
    for (name, size_bytes) in files {
        // Check again for each file, because other writes use space too.
        if !transport.host.has_room_for(remaining_bytes) {
            return Err(RequestRejection::NoSpace);
        }
        remaining_bytes -= size_bytes;
        digest.begin_file(&name, size_bytes);
        let received_file =
            receive_file(connection, data.directory().join(&name), size_bytes, digest).await?;
        digest = received_file.digest;
        snapshot_files.push(SnapshotFile {
            name,
            size_bytes,
            crc32c: received_file.crc32c,
        });
        // A task of its own reports a failure even if the transfer has ended by then.
        let (host, file) = (Arc::clone(&transport.host), received_file.file);
        sync_tasks.push_back(Runtime::spawn(async move {
            sync(file, |reason| host.disk_failed(reason)).await
        }));
        if sync_tasks.len() > SYNCING_FILES_MAX
            && let Some(oldest) = sync_tasks.pop_front()
        {
            oldest.await.map_err(io::Error::other)??;
        }
    }
    let SnapshotFrame::End { digest: expected } = next(connection).await?.0 else {
        return Err(malformed("the transfer did not end with a digest"));
    };
    if digest.finish() != expected {
        return Err(malformed("the snapshot does not match its digest"));
    }
    for file in sync_tasks {
        file.await.map_err(io::Error::other)??;
    }
    let directory = data.directory().to_owned();
    let directory = run_blocking(move || File::open(directory)).await?;
    sync(directory, |reason| transport.host.disk_failed(reason)).await?;
    Ok(ReceivedSnapshot {
        vote: vote.into(),
        meta,
        data: data.with_files(snapshot_files),
    })
}

/// Receives one file, each chunk while the previous one is written. `digest` covers the files before it.
async fn receive_file(
    connection: &mut Connection,
    path: PathBuf,
    size_bytes: u64,
    digest: SnapshotDigest,
) -> Result<ReceivedFile, RequestRejection> {
    let received_file = ReceivedFile {
        file: run_blocking(move || File::create_new(path)).await?,
        crc32c: 0,
        digest,
    };
    let mut pending_write: BoxFuture<'_, io::Result<io::Result<ReceivedFile>>> =
        future::ready(Ok(Ok(received_file))).boxed();
    let mut remaining_bytes = size_bytes;
    while remaining_bytes > 0 {
        let (frame, chunk) = next(connection).await?;
        let SnapshotFrame::Chunk { checksum } = frame else {
            return Err(malformed("a chunk is missing"));
        };
        if chunk.is_empty() || chunk.len() > CHUNK_BYTES || chunk.len() as u64 > remaining_bytes {
            return Err(malformed("a chunk has an invalid size"));
        }
        if crc32c::crc32c(&chunk) != checksum {
            return Err(malformed("a chunk does not match its checksum"));
        }
        remaining_bytes -= chunk.len() as u64;
        metric::snapshot_received_bytes(chunk.len());
        let received_file = pending_write.await??;
        pending_write = Runtime::spawn_blocking(move || received_file.append(&chunk)).boxed();
        proceed(connection).await?;
    }
    Ok(pending_write.await??)
}

fn malformed(reason: &str) -> RequestRejection {
    RequestRejection::Snapshot(reason.to_owned())
}

/// Verifies and installs the snapshot, and sends keep-alive responses while that runs.
async fn install_with_keepalive(
    transport: &Transport,
    connection: &mut Connection,
    snapshot: ReceivedSnapshot,
) -> io::Result<SnapshotFrameResponse> {
    let installation = verify_and_install(transport, snapshot);
    tokio::pin!(installation);
    let mut keepalive = interval(KEEPALIVE_INTERVAL);
    loop {
        tokio::select! {
            biased;
            outcome = &mut installation => return Ok(match outcome {
                Ok(vote) => SnapshotFrameResponse::Done(vote.into()),
                Err(rejection) => SnapshotFrameResponse::Refused(rejection),
            }),
            _ = keepalive.tick() => {
                connection.writer.write(&SnapshotFrameResponse::Working, &[]).await?;
                connection.writer.flush().await?;
            }
        }
    }
}

async fn verify_and_install(
    transport: &Transport,
    snapshot: ReceivedSnapshot,
) -> Result<Vote, RequestRejection> {
    let ReceivedSnapshot { vote, meta, data } = snapshot;
    let verify_result = transport.host.verify_snapshot(meta.clone(), data.clone()).await;
    verify_result.map_err(|error| match error.kind() {
        io::ErrorKind::InvalidData => RequestRejection::SnapshotDisproved(error.to_string()),
        _ => RequestRejection::Snapshot(error.to_string()),
    })?;
    let raft = transport.host.raft().ok_or(RequestRejection::Unformed)?;
    raft.install(vote, meta, data)
        .await
        .map_err(RequestRejection::Snapshot)
}

/// Syncs a file or directory. A failure is reported as a disk failure, because a failed sync must not be
/// retried by receiving the snapshot again.
async fn sync(file: File, on_failure: impl FnOnce(&str)) -> io::Result<()> {
    let sync_result = run_blocking(move || file.sync_all()).await;
    sync_result.inspect_err(|error| on_failure(&format!("a received snapshot could not be synced: {error}")))
}

async fn next(connection: &mut Connection) -> io::Result<(SnapshotFrame, Bytes)> {
    let next = connection.reader.read_while_valid(&connection.validity);
    timeout(CHUNK_TIMEOUT, next).await?
}

async fn proceed(connection: &mut Connection) -> io::Result<()> {
    connection
        .writer
        .write(&SnapshotFrameResponse::Continue, &[])
        .await?;
    connection.writer.flush().await
}

/// Rejects file names that could escape the directory.
fn check_names(files: &BTreeMap<String, u64>) -> io::Result<()> {
    let is_plain_name = |name: &str| {
        let mut components = Path::new(name).components();
        matches!(components.next(), Some(Component::Normal(only)) if only == name)
            && components.next().is_none()
    };
    if files.len() > FILES_LIMIT || !files.keys().all(|name| is_plain_name(name)) {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "the snapshot has too many files, or an invalid file name",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_failed_sync_is_reported_as_a_disk_failure() {
        let folder = tempfile::tempdir().unwrap();
        let reasons = std::cell::RefCell::new(Vec::new());
        let tell = |reason: &str| reasons.borrow_mut().push(reason.to_owned());
        sync(File::create(folder.path().join("file")).unwrap(), tell)
            .await
            .unwrap();
        sync(File::open(folder.path()).unwrap(), tell).await.unwrap();
        assert!(reasons.borrow().is_empty());
        // On Linux, syncing `/dev/null` fails.
        sync(File::open("/dev/null").unwrap(), tell).await.unwrap_err();
        assert!(reasons.borrow()[0].contains("could not be synced"));
    }

    #[test]
    fn names_cannot_escape_the_directory() {
        let named = |name: &str| check_names(&BTreeMap::from([(name.to_owned(), 1)]));
        assert!(named("CURRENT").is_ok());
        assert!(named("000007.sst").is_ok());
        assert!(named("audit-00000000000000008192.segment").is_ok());
        for name in ["", "/etc/x", "../x", "a/../../x", "./x", "a/b", "x/"] {
            assert!(named(name).is_err(), "{name:?}");
        }
    }
}
