//! Logs the reason for a fatal exit, such as a disk failure, and flushes the log. Otherwise the process would
//! exit before the logging thread wrote the line.

use super::{flush_before_exit, print_stderr};
use tracing::Level;

const LOG_TARGET: &str = "conclave::telemetry::last_words";

/// Logs the reason. Returns once it is written, or after two seconds if the log's reader has stalled.
pub(super) fn log_fatal(reason: &str) {
    // Flush first, because a full queue would drop the line.
    flush_before_exit();
    if tracing::enabled!(target: LOG_TARGET, Level::ERROR) {
        tracing::error!(target: LOG_TARGET, "{reason}");
    } else {
        print_stderr(reason);
    }
    flush_before_exit();
}

#[cfg(test)]
mod tests {
    use crate::telemetry;
    use conclave_config::LogSection;
    use conclave_raft::storage::fatal::OnFatal;
    use std::{
        env,
        io::Read,
        os::unix::process::ExitStatusExt,
        process::{Command, Stdio},
    };

    /// The variable that makes a child process of the tests simulate a disk failure.
    const LEVEL: &str = "CONCLAVE_TEST_DISK_FAILS_AT_LEVEL";
    const REASON: &str = "the log could not be synced";

    #[test]
    #[ignore = "the child process of the tests below"]
    fn fail() {
        let level = env::var(LEVEL).expect("the parent test sets it");
        let log = LogSection {
            level,
            ..LogSection::default()
        };
        telemetry::install(&log).unwrap();
        // More than a pipe's buffer holds.
        for _ in 0..300 {
            tracing::info!("{}", "before ".repeat(100));
        }
        OnFatal::exit().call(REASON);
    }

    fn failing(level: &str) -> Command {
        let mut command = Command::new(env::current_exe().unwrap());
        command
            .args([
                "--exact",
                "telemetry::fatal_log::tests::fail",
                "--ignored",
                "--nocapture",
            ])
            .env(LEVEL, level)
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        command
    }

    #[test]
    fn fatal_error_is_logged_before_exit() {
        const SIGABRT: i32 = 6;
        for level in ["info", "off"] {
            let ended = failing(level).output().unwrap();
            let stderr = String::from_utf8_lossy(&ended.stderr);
            let last = stderr.lines().last().unwrap_or_default();
            assert!(last.contains(REASON), "{level}: {last}");
            assert_eq!(ended.status.signal(), Some(SIGABRT));
        }
    }

    #[test]
    fn stalled_reader_does_not_block_exit() {
        // The pipe is read only after the process has exited, so a process that waited for its reader would hang here.
        let mut process = failing("info").spawn().unwrap();
        let status = process.wait().unwrap();
        assert!(status.signal().is_some(), "{status}");
        let mut stderr = Vec::new();
        process.stderr.take().unwrap().read_to_end(&mut stderr).unwrap();
        assert!(!stderr.is_empty());
    }
}
