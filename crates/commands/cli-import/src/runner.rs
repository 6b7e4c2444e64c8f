//! Drives an import's concurrent copies until all are done, a server fails or a signal arrives.

use super::report::{ImportResult, Report};
use crate::{CliError, output::Format, progress::Progress};
use clap::builder::RangedU64ValueParser;
use conclave_client::ClientError;
use futures::stream::{Stream, StreamExt};
use std::{
    pin::pin,
    sync::atomic::{AtomicBool, Ordering},
};
use tokio::signal::unix::{SignalKind, signal};

/// Parses the concurrency. The maximum is a node's default limit of concurrent requests per principal.
pub(super) fn concurrency_parser() -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(1..=128)
}

/// Adds each copy's result to the report. Once `is_stopped` is set, no new copy starts, and running ones stop
/// at a safe point. The inner error is why the import ended early: a server failed, or output could not be
/// written. `total` is the number of copies, if the source is listed before they start.
pub(super) async fn copy_all(
    copies: impl Stream<Item = Result<ImportResult, ClientError>>,
    total: Option<usize>,
    is_stopped: &AtomicBool,
    report: &mut Report,
    format: Format,
) -> Result<Result<(), CliError>, CliError> {
    let progress = Progress::start(format, "importing".to_owned());
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let mut stop_signal = pin!(async {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    });
    let (mut copies, mut run_result) = (pin!(copies), Ok(()));
    loop {
        let next = tokio::select! {
            next = copies.next() => next,
            () = &mut stop_signal, if !is_stopped.load(Ordering::Relaxed) => {
                is_stopped.store(true, Ordering::Relaxed);
                continue;
            }
        };
        let step_result = match next {
            None => return Ok(run_result),
            Some(Ok(import_result)) => report.record(&import_result),
            Some(Err(error)) => Err(CliError::from(error)),
        };
        if step_result.is_err() {
            is_stopped.store(true, Ordering::Relaxed);
            run_result = run_result.and(step_result);
        }
        if let Some(total) = total {
            progress.set_position(report.recorded_count() as u64, total as u64);
        }
        if progress.is_shown() {
            progress.set_message(format!("importing: {}", report.progress()));
        }
    }
}
