//! Runs a report on a blocking thread, and streams its lines at the pace of the client.
//!
//! At most a few chunks wait to be sent, so a slow client costs no memory. A client that disconnects or stops
//! reading ends the report, and so does the revocation of its permission.

use crate::ReportError;
use bytes::Bytes;
use conclave_process::telemetry::in_current_span;
use conclave_proto::{
    messages::ErrorDetail,
    reports::{ReportLine, ReportProgress, ReportRow, ReportSummary},
};
use conclave_service::operations::ReportPermit;
use futures::stream::{self, BoxStream, StreamExt};
use serde::Serialize;
use std::{
    mem,
    time::{Duration, Instant},
};
use tokio::{runtime::Handle, sync::mpsc, task::spawn_blocking, time::timeout};

/// The work of one report. It runs on a blocking thread. The summary's `rows` is filled in for it.
pub type ReportJob = Box<dyn FnOnce(&mut ReportOutput) -> Result<ReportSummary, ReportError> + Send>;

/// Where a report writes its rows and its progress. Every method blocks.
pub struct ReportOutput {
    chunks: mpsc::Sender<Bytes>,
    permit: ReportPermit,
    runtime: Handle,
    buffer: Vec<u8>,
    rows: u64,
    progress: ReportProgress,
    last_sent: Instant,
}

/// The size at which buffered rows are sent.
const CHUNK_BYTES: usize = 32 << 10;
/// The number of chunks that may wait for the client.
const QUEUED_CHUNKS_MAX: usize = 4;
/// The shortest time between two progress lines.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);
/// How long a client may read nothing before it loses its report and frees the thread.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);

/// Starts `job`, and returns the chunks of the response body. `describe` renders an error that occurs after
/// the response has begun.
pub fn stream_report(
    permit: ReportPermit,
    job: ReportJob,
    describe: fn(ReportError) -> ErrorDetail,
) -> BoxStream<'static, Bytes> {
    let (chunks, mut receiver) = mpsc::channel(QUEUED_CHUNKS_MAX);
    let mut output = ReportOutput {
        chunks,
        permit,
        runtime: Handle::current(),
        buffer: Vec::new(),
        rows: 0,
        progress: ReportProgress::default(),
        last_sent: Instant::now(),
    };
    spawn_blocking(in_current_span(move || {
        let result = job(&mut output).and_then(|summary| output.finish(summary));
        match result {
            Ok(()) | Err(ReportError::Abandoned) => {}
            Err(error) => output.fail(describe(error)),
        }
    }));
    stream::poll_fn(move |context| receiver.poll_recv(context)).boxed()
}

impl ReportOutput {
    /// Writes one row.
    pub fn row(&mut self, row: &impl ReportRow) -> Result<(), ReportError> {
        self.rows += 1;
        self.write(&ReportLine::Row(row));
        if self.buffer.len() >= CHUNK_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    /// Reports that `done` of about `total` units of work are done; a `total` of 0 is unknown. It is cheap, and
    /// must be called at least every few seconds, because a client takes silence for a dead node.
    pub fn progress(&mut self, done: u64, total: u64) -> Result<(), ReportError> {
        self.progress = ReportProgress { done, total };
        self.keep_alive()
    }

    /// Repeats the last progress, for work that has no measure.
    pub fn keep_alive(&mut self) -> Result<(), ReportError> {
        if self.last_sent.elapsed() < PROGRESS_INTERVAL {
            return Ok(());
        }
        self.write(&ReportLine::<()>::Progress(self.progress));
        self.flush()
    }

    /// Waits for a future, such as a lookup in the registry.
    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(future)
    }

    fn finish(&mut self, mut summary: ReportSummary) -> Result<(), ReportError> {
        summary.rows = self.rows;
        self.write(&ReportLine::<()>::Summary(Box::new(summary)));
        self.flush()
    }

    /// Ends the response with an error. Buffered rows are dropped, because the caller may have lost the
    /// permission to see them.
    fn fail(&mut self, error: ErrorDetail) {
        self.buffer.clear();
        self.write(&ReportLine::<()>::Error(error));
        // If this fails, there is no client left to tell.
        let _ = self.send();
    }

    fn write(&mut self, line: &impl Serialize) {
        serde_json::to_writer(&mut self.buffer, line).expect("report lines always serialize to JSON");
        self.buffer.push(b'\n');
    }

    fn flush(&mut self) -> Result<(), ReportError> {
        self.runtime.block_on(self.permit.check())?;
        self.send()
    }

    fn send(&mut self) -> Result<(), ReportError> {
        let chunk = Bytes::from(mem::take(&mut self.buffer));
        let send_result = self
            .runtime
            .block_on(async { timeout(SEND_TIMEOUT, self.chunks.send(chunk)).await });
        self.last_sent = Instant::now();
        match send_result {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(ReportError::Abandoned),
        }
    }
}
