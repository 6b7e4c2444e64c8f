//! A bounded queue between log calls and the thread that writes the log. Logging never blocks, so a stalled
//! journal or container log driver delays no request, heartbeat or shutdown.
//!
//! Invariant: at most `limit_bytes` are queued, and at most as many are being written. A line that does not
//! fit is dropped and counted, and the count is logged once writing resumes.
//!
//! tracing-appender is not used because it limits lines instead of bytes, does not count failed writes, and
//! prints to standard output at exit, which may block.

use std::{
    io::Write,
    mem::take,
    sync::{Condvar, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

/// Log lines that wait to be written.
pub(super) struct LineQueue {
    limit_bytes: usize,
    lines: Mutex<Lines>,
    condvar: Condvar,
}

struct Lines {
    /// Complete lines.
    buffer: Vec<u8>,
    waiting_count: u64,
    /// Whether the writer has taken lines that it has not written yet.
    is_writing: bool,
    /// Whether the last write succeeded.
    flow: bool,
    /// The number of lines dropped since startup.
    dropped_count: u64,
    /// How many of the dropped lines have been reported.
    reported_count: u64,
}

impl LineQueue {
    pub(super) const fn new(limit_bytes: usize) -> Self {
        Self {
            limit_bytes,
            lines: Mutex::new(Lines {
                buffer: Vec::new(),
                waiting_count: 0,
                is_writing: false,
                flow: true,
                dropped_count: 0,
                reported_count: 0,
            }),
            condvar: Condvar::new(),
        }
    }

    /// Queues a line, or drops it if the queue is full.
    pub(super) fn push(&self, line: &[u8]) {
        let mut lines = self.lines();
        if lines.buffer.len() + line.len() > self.limit_bytes {
            lines.dropped_count += 1;
            return;
        }
        lines.buffer.extend_from_slice(line);
        lines.waiting_count += 1;
        self.condvar.notify_all();
    }

    /// The number of lines dropped since startup.
    pub(super) fn dropped(&self) -> u64 {
        self.lines().dropped_count
    }

    /// Writes lines until the process exits. `report_drops` logs the number of lines dropped since startup.
    pub(super) fn write_to(&self, mut output: impl Write, report_drops: impl Fn(u64)) {
        loop {
            let (lines, count, drop_report) = self.next();
            // Report before anything else is logged, so that the report marks the gap.
            if let Some(dropped_count) = drop_report {
                report_drops(dropped_count);
            }
            let write_result = output.write_all(&lines);
            let mut lines = self.lines();
            lines.is_writing = false;
            lines.flow = write_result.is_ok();
            if write_result.is_err() {
                lines.dropped_count += count;
            }
            self.condvar.notify_all();
        }
    }

    /// Waits until all lines are written, or until the timeout.
    pub(super) fn wait_until_written(&self, timeout: Duration) {
        let is_unwritten = |lines: &mut Lines| lines.is_writing || lines.has_next();
        let wait_result = self
            .condvar
            .wait_timeout_while(self.lines(), timeout, is_unwritten);
        drop(wait_result);
    }

    fn next(&self) -> (Vec<u8>, u64, Option<u64>) {
        let wait_result = self.condvar.wait_while(self.lines(), |lines| !lines.has_next());
        let mut lines = wait_result.unwrap_or_else(PoisonError::into_inner);
        let drop_report = lines.has_unreported_drops().then_some(lines.dropped_count);
        lines.reported_count = drop_report.unwrap_or(lines.reported_count);
        lines.is_writing = true;
        (
            take(&mut lines.buffer),
            take(&mut lines.waiting_count),
            drop_report,
        )
    }

    fn lines(&self) -> MutexGuard<'_, Lines> {
        self.lines.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Lines {
    fn has_next(&self) -> bool {
        !self.buffer.is_empty() || self.has_unreported_drops()
    }

    /// Whether drops need to be reported. While writes fail, a report would only be dropped too.
    fn has_unreported_drops(&self) -> bool {
        self.flow && self.dropped_count > self.reported_count
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        io,
        sync::{
            Arc,
            mpsc::{Receiver, SyncSender, sync_channel},
        },
        thread,
    };

    const TIMEOUT: Duration = Duration::from_secs(60);

    /// A writer that blocks until the test reads, or fails on request.
    struct Pipe(SyncSender<Vec<u8>>, Receiver<io::Result<()>>);

    impl Write for Pipe {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.send(bytes.to_vec()).expect("the test reads");
            self.1.recv().expect("the test says how it ends")?;
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    struct Reader(Receiver<Vec<u8>>, SyncSender<io::Result<()>>);

    impl Reader {
        /// The content of the write in progress, which blocks until `read`.
        fn next(&self) -> String {
            let bytes = self.0.recv_timeout(TIMEOUT).expect("something is written");
            String::from_utf8(bytes).expect("text")
        }

        fn read(&self) {
            self.1.send(Ok(())).expect("it is written to");
        }

        fn fail(&self) {
            let broken = io::ErrorKind::BrokenPipe.into();
            self.1.send(Err(broken)).expect("it is written to");
        }
    }

    fn queue(limit_bytes: usize) -> (Arc<LineQueue>, Reader) {
        let queue = Arc::new(LineQueue::new(limit_bytes));
        let ((written, to_read), (result_sender, ends)) = (sync_channel(0), sync_channel(1));
        let writing = queue.clone();
        thread::spawn(move || {
            let telling = writing.clone();
            writing.write_to(Pipe(written, ends), |dropped| {
                telling.push(format!("{dropped} dropped\n").as_bytes());
            })
        });
        (queue, Reader(to_read, result_sender))
    }

    #[test]
    fn logging_never_blocks_and_drops_are_reported_at_the_gap() {
        let (queue, reader) = queue(16);
        queue.push(b"one\n");
        assert_eq!(reader.next(), "one\n");
        for line in [&b"two\n"[..], b"three\n", b"five\n", b"six\n", b"seven\n"] {
            queue.push(line);
        }
        assert_eq!(queue.dropped(), 2);
        // The reader is stalled, so this times out.
        queue.wait_until_written(Duration::from_millis(10));
        reader.read();
        assert_eq!(reader.next(), "two\nthree\nfive\n");
        queue.push(b"8\n");
        reader.read();
        assert_eq!(reader.next(), "2 dropped\n8\n");
        reader.read();
    }

    #[test]
    fn flush_waits_for_an_active_reader() {
        let (queue, reader) = queue(1024);
        queue.push(b"last\n");
        let reading = thread::spawn(move || {
            assert_eq!(reader.next(), "last\n");
            reader.read();
        });
        queue.wait_until_written(TIMEOUT);
        assert!(!queue.lines().is_writing);
        reading.join().expect("it read the line");
    }

    #[test]
    fn drops_are_not_reported_while_writes_fail() {
        let (queue, reader) = queue(1024);
        queue.push(b"lost\n");
        assert_eq!(reader.next(), "lost\n");
        reader.fail();
        queue.wait_until_written(TIMEOUT);
        assert_eq!(queue.dropped(), 1);
        queue.push(b"found\n");
        assert_eq!(reader.next(), "found\n", "nothing was written in between");
        reader.read();
        assert_eq!(reader.next(), "1 dropped\n");
        reader.read();
    }
}
