//! Logging setup: human-readable lines on a terminal, and JSON lines otherwise. Log calls never block on the
//! log's reader.
//!
//! | module | purpose |
//! |---|---|
//! | `line_queue` | the bounded queue in front of the writer thread |
//! | `standard_error` | writes to standard error without its global lock |
//! | `standard_output` | writes lines to standard output, between those of the log |
//! | `request_span` | the span that adds a request's ID to its lines |
//! | `panics` | sends panics to the log |
//! | `fatal_log` | logs and flushes the reason for a fatal exit |

mod fatal_log;
mod line_queue;
mod panics;
mod request_span;
mod standard_error;
mod standard_output;

pub use request_span::{in_current_span, request_span};
pub use standard_output::StandardOutput;

use conclave_config::{LogFormat, LogSection};
use conclave_raft::storage::fatal;
use line_queue::LineQueue;
use request_span::RequestIdLayer;
use standard_error::StandardError;
use std::{
    io::{self, IsTerminal, Write, stderr},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};
use tracing::Dispatch;
use tracing_subscriber::{
    EnvFilter,
    fmt::{self, MakeWriter},
    layer::SubscriberExt,
    util::SubscriberInitExt,
};

const LOG_TARGET: &str = "conclave::telemetry";

/// These modules log statements and the server's notices, which can have passwords. The directives come last and name them
/// exactly, so `log.level` cannot override them.
const SECRET_TARGETS_OFF: &str = "tokio_postgres::simple_query=off,tokio_postgres::connection=off";

/// This process's log queue.
static LINES: LineQueue = LineQueue::new(QUEUE_BYTES_MAX);
static IS_INSTALLED: AtomicBool = AtomicBool::new(false);

/// The queue's size: about one second of output at the most verbose level.
const QUEUE_BYTES_MAX: usize = 4 << 20;
/// How long an exiting process waits for the log to be flushed.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Installs the global logger, which writes to standard error.
pub fn install(log: &LogSection) -> Result<(), String> {
    let subscriber = subscriber(log, stderr().is_terminal(), || QueueWriter)?;
    let output = StandardError::open().map_err(|error| format!("standard error: {error}"))?;
    subscriber.try_init().map_err(|error| error.to_string())?;
    let writer = thread::Builder::new().name("log".to_owned());
    writer
        .spawn(|| LINES.write_to(output, report_dropped))
        .map_err(|error| format!("cannot start the logging thread: {error}"))?;
    IS_INSTALLED.store(true, Ordering::Release);
    panics::install_hook();
    fatal::set_fatal_logger(fatal_log::log_fatal);
    Ok(())
}

/// Builds the subscriber that filters and formats lines as `log` specifies.
fn subscriber<W>(log: &LogSection, is_terminal: bool, writer: W) -> Result<Dispatch, String>
where
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    let filter = filter(log).map_err(|error| format!("log.level: {error}"))?;
    let registry = tracing_subscriber::registry().with(filter);
    Ok(if is_human_readable(log.format, is_terminal) {
        let lines = fmt::layer().with_writer(writer).with_ansi(is_terminal);
        registry.with(RequestIdLayer::HUMAN).with(lines).into()
    } else {
        let lines = fmt::layer().json().flatten_event(true).with_writer(writer);
        registry.with(RequestIdLayer::JSON).with(lines).into()
    })
}

/// Writes a line to standard error, through the log queue if the logger is installed.
pub fn print_stderr(line: &str) {
    if IS_INSTALLED.load(Ordering::Acquire) {
        LINES.push(format!("{line}\n").as_bytes());
    } else {
        // `eprintln!` would panic on a closed pipe.
        drop(writeln!(stderr(), "{line}"));
    }
}

/// Flushes the log before the process exits. The wait is short, because the reader may have stalled.
pub fn flush_before_exit() {
    LINES.wait_until_written(FLUSH_TIMEOUT);
}

/// The number of lines dropped since startup because standard error was not read.
pub fn dropped_lines() -> u64 {
    LINES.dropped()
}

fn report_dropped(dropped_lines: u64) {
    tracing::warn!(
        target: LOG_TARGET,
        dropped_lines,
        "log lines have been dropped since startup because standard error was not being read"
    );
}

/// A writer into the log queue. The `fmt` layer writes each event in one call.
struct QueueWriter;

impl Write for QueueWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        LINES.push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Builds the log filter. openraft is limited to `error` unless `log.level` names it: it logs every Raft step
/// at `info` and every failed attempt at `warn`, which is dozens of lines per second while a node is down.
/// Conclave logs such a problem once when it starts and once when it ends. `pgp` is off, because it logs each bad
/// packet of a key that an unauthenticated caller sends.
///
/// # Errors
/// `log.level` is not a valid filter.
pub fn filter(log: &LogSection) -> Result<EnvFilter, String> {
    let directives = format!("openraft=error,pgp=off,{},{SECRET_TARGETS_OFF}", log.level);
    let filter = EnvFilter::try_new(directives).map_err(|error| error.to_string())?;
    Ok(filter.add_directive(request_span::directive()))
}

fn is_human_readable(format: LogFormat, is_terminal: bool) -> bool {
    match format {
        LogFormat::Auto => is_terminal,
        LogFormat::Human => true,
        LogFormat::Json => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tracing::Level;

    fn is_logged(level: &str) -> [bool; 3] {
        let log = LogSection {
            level: level.to_owned(),
            format: LogFormat::Auto,
        };
        let subscriber = tracing_subscriber::registry().with(filter(&log).unwrap());
        tracing::subscriber::with_default(subscriber, || {
            [
                tracing::enabled!(target: "openraft::replication", Level::WARN),
                tracing::enabled!(target: "openraft::replication", Level::ERROR),
                tracing::enabled!(target: "conclave_raft::transport", Level::WARN),
            ]
        })
    }

    #[test]
    fn openraft_warnings_are_logged_only_if_enabled() {
        assert_eq!(is_logged("info"), [false, true, true]);
        assert_eq!(is_logged("debug"), [false, true, true]);
        assert_eq!(is_logged("info,openraft=warn"), [true, true, true]);
        assert_eq!(is_logged("error"), [false, true, false]);
    }

    #[test]
    fn terminal_defaults_to_human_format() {
        for (format, on_a_terminal, elsewhere) in [
            (LogFormat::Auto, true, false),
            (LogFormat::Human, true, true),
            (LogFormat::Json, false, false),
        ] {
            assert_eq!(is_human_readable(format, true), on_a_terminal);
            assert_eq!(is_human_readable(format, false), elsewhere);
        }
    }
}
