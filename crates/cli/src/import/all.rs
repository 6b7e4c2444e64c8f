//! Copies many, several at a time, until all are copied, a server cannot go on, or somebody wants it to end.

use super::report::{Imported, Report};
use crate::{Failure, output::Format, progress::Progress};
use clap::builder::RangedU64ValueParser;
use conclave_client::ClientError;
use futures::stream::{Stream, StreamExt};
use std::{
    pin::pin,
    sync::atomic::{AtomicBool, Ordering},
};
use tokio::signal::unix::{SignalKind, signal};

/// How many secrets may be copied at a time: a node serves no more to one caller.
pub(super) fn at_once() -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(1..=128)
}

/// Tells the report of each copy. Once it `is_stopped` no copy begins; those that have begun get to an end of their own. Answers
/// why it ended early, if a server could not go on or nothing could be printed.
pub(super) async fn copy_all(
    copies: impl Stream<Item = Result<Imported, ClientError>>,
    is_stopped: &AtomicBool,
    report: &mut Report,
    format: Format,
) -> Result<Result<(), Failure>, Failure> {
    let progress = Progress::start(format, "importing".to_owned());
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let mut told_to_stop = pin!(async {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    });
    let (mut copies, mut ended) = (pin!(copies), Ok(()));
    loop {
        let next = tokio::select! {
            next = copies.next() => next,
            () = &mut told_to_stop, if !is_stopped.load(Ordering::Relaxed) => {
                is_stopped.store(true, Ordering::Relaxed);
                continue;
            }
        };
        let told = match next {
            None => return Ok(ended),
            Some(Ok(imported)) => report.tell(&imported),
            Some(Err(error)) => Err(Failure::from(error)),
        };
        if told.is_err() {
            is_stopped.store(true, Ordering::Relaxed);
            ended = ended.and(told);
        }
        if progress.is_shown() {
            progress.say(format!("importing: {}", report.progress()));
        }
    }
}
