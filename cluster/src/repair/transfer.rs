//! Sends and receives an audit file between nodes, one part per request.

use crate::{
    node::peer_message::{PeerRequest, PeerResponse},
    state::StateView,
};
use bytes::Bytes;
use conclave_audit_files::{AuditFile, FileRecord, FileWriter, is_corrupt_file_error, verify_file};
use conclave_raft::{
    codec,
    identity::RaftId,
    node::RaftNode,
    runtime::{AsyncRuntime, Runtime},
    transport::standalone::StandaloneConnection,
};
use std::{
    io::{self, Write},
    path::Path,
    sync::Arc,
    time::Duration,
};
use tokio::{sync::Semaphore, time::Instant};

/// The size of a part. Parts share a connection with forwarded proposals.
const PART_BYTES: u64 = 512 * 1024;
/// The timeout of one part. For the first, the sender hashes the whole file.
const PART_TIMEOUT: Duration = Duration::from_secs(20);

/// Limits the parts that a process reads concurrently.
static READS: Semaphore = Semaphore::const_new(2);

/// The way to the node from which a file is fetched.
pub(super) enum FileSource<'s> {
    Member(&'s RaftNode, RaftId),
    Standalone(&'s mut StandaloneConnection),
}

/// The result of asking one node for a file.
pub(super) enum FetchOutcome {
    /// Its copy has replaced the local file.
    Replaced,
    /// It has no intact copy.
    Absent { is_running: bool },
    /// It may have one, and this is why that is unknown.
    Unknown(String),
}

/// Responds to a request for a part of one of a running node's files.
pub(crate) async fn serve_part(view: &StateView, record: FileRecord, offset: u64) -> PeerResponse {
    let files = view.audit_file_handles();
    let file = files.into_iter().find(|file| file.record() == record);
    respond(file, offset, true).await
}

/// Responds with a part of `file`. The first part is sent only if the whole file is intact.
pub(super) async fn respond(file: Option<Arc<AuditFile>>, offset: u64, is_running: bool) -> PeerResponse {
    let Some(file) = file else {
        return PeerResponse::NoAuditFile { is_running };
    };
    let _permit = READS.acquire().await;
    match run_blocking(move || read_part(&file, offset)).await {
        Ok(part) => PeerResponse::AuditFilePart(part),
        // A running node is about to repair its copy or to halt.
        Err(error) if is_corrupt_file_error(&error) && !is_running => {
            PeerResponse::NoAuditFile { is_running }
        }
        Err(error) => {
            tracing::warn!(%error, "cannot read an audit file for another node");
            PeerResponse::Unready
        }
    }
}

fn read_part(file: &AuditFile, offset: u64) -> io::Result<Bytes> {
    if offset == 0 && find_corruption(file)?.is_some() {
        return Err(file.corruption_error("it is missing or differs from the recorded one"));
    }
    let mut part = vec![0; file.record().size_bytes.saturating_sub(offset).min(PART_BYTES) as usize];
    file.read_exact_at(&mut part, offset)?;
    Ok(part.into())
}

/// Hashes a file, and describes how it differs from its record, if it does.
pub(super) fn find_corruption(file: &AuditFile) -> io::Result<Option<String>> {
    let directory = file.path().parent().unwrap_or(Path::new(""));
    match verify_file(directory, &file.record(), &mut |_| true) {
        Err(error) if is_corrupt_file_error(&error) => Ok(Some(error.to_string())),
        result => result.map(|_| None),
    }
}

impl FileSource<'_> {
    /// Fetches a file into `directory`.
    ///
    /// # Errors
    /// The file cannot be written here.
    pub(super) async fn fetch(&mut self, directory: &Path, file: FileRecord) -> io::Result<FetchOutcome> {
        let directory = directory.to_owned();
        let mut writer = run_blocking(move || FileWriter::create(&directory, file.id)).await?;
        let mut offset = 0;
        while offset < file.size_bytes {
            let part = match self.call(&PeerRequest::AuditFile { file, offset }).await {
                Ok(PeerResponse::AuditFilePart(part)) if !part.is_empty() => part,
                Ok(PeerResponse::NoAuditFile { is_running }) => {
                    return Ok(FetchOutcome::Absent { is_running });
                }
                Ok(_) => {
                    let reason =
                        "it is starting or halting, runs an older version, or does not know this member";
                    return Ok(FetchOutcome::Unknown(reason.to_owned()));
                }
                Err(error) => return Ok(FetchOutcome::Unknown(error.to_string())),
            };
            offset += part.len() as u64;
            writer = run_blocking(move || writer.write_all(&part).map(|()| writer)).await?;
        }
        if run_blocking(move || writer.finish_if_matches(&file)).await? {
            return Ok(FetchOutcome::Replaced);
        }
        Ok(FetchOutcome::Unknown(
            "the copy that it sent has another hash".to_owned(),
        ))
    }

    async fn call(&mut self, request: &PeerRequest) -> io::Result<PeerResponse> {
        let request = Bytes::from(codec::encode(request));
        let response = match self {
            Self::Member(raft, member) => {
                let response = raft.call(*member, request, Instant::now() + PART_TIMEOUT).await;
                response.map_err(io::Error::other)?
            }
            Self::Standalone(connection) => connection.call(request).await?,
        };
        codec::decode(&response).map_err(io::Error::other)
    }
}

/// Runs file I/O on a thread that may block.
pub(super) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let result = Runtime::spawn_blocking(work).await;
    result.map_err(|error| io::Error::other(format!("the repair was interrupted: {error}")))?
}
