//! Many open watch streams, and the time at which a change has reached all of them.

use crate::{BenchmarkError, peers::Watcher};
use conclave_load::Secrets;
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::{Semaphore, mpsc},
    task::JoinSet,
    time::{Instant, timeout},
};

/// The number of streams that are opened concurrently.
const CONCURRENT_OPENINGS: usize = 64;
/// The longest time in which no stream reports, while some are waited for.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(60);

/// The time at which a stream opened or delivered a change, or why it ended.
type Arrival = Result<Instant, BenchmarkError>;

/// A set of open streams, which are closed on drop.
pub(crate) struct Fleet {
    tasks: JoinSet<()>,
    arrivals: mpsc::UnboundedReceiver<Arrival>,
}

impl Fleet {
    /// Opens a stream for each watcher. They are assigned to the secrets round-robin.
    ///
    /// # Errors
    /// Fails if a stream does.
    pub(crate) async fn open(watchers: &[Watcher], secrets: &Secrets) -> Result<Self, BenchmarkError> {
        let (sender, arrivals) = mpsc::unbounded_channel();
        let (mut tasks, openings) = (JoinSet::new(), Arc::new(Semaphore::new(CONCURRENT_OPENINGS)));
        for (index, watcher) in watchers.iter().cloned().enumerate() {
            let (sender, openings) = (sender.clone(), openings.clone());
            let name = secrets.name(index % secrets.count());
            tasks.spawn(async move {
                if let Err(error) = watch(&watcher, &name, &openings, &sender).await {
                    drop(sender.send(Err(error)));
                }
            });
        }
        let mut fleet = Self { tasks, arrivals };
        fleet.last_arrival().await?;
        Ok(fleet)
    }

    /// Waits for one arrival per stream, and returns the time of the last.
    ///
    /// # Errors
    /// Fails if a stream ends, or an arrival is missing.
    pub(crate) async fn last_arrival(&mut self) -> Result<Instant, BenchmarkError> {
        let mut last: Option<Instant> = None;
        for missing in (1..=self.tasks.len()).rev() {
            let arrival = timeout(SILENCE_TIMEOUT, self.arrivals.recv()).await;
            let arrival = arrival.map_err(|_| format!("{missing} streams delivered nothing"))?;
            last = last.max(Some(arrival.ok_or("all streams ended")??));
        }
        last.ok_or_else(|| "there are no streams".into())
    }

    /// Checks that all streams are open, and have delivered only what was waited for.
    ///
    /// # Errors
    /// Fails otherwise.
    pub(crate) fn check_quiet(&mut self) -> Result<(), BenchmarkError> {
        match self.arrivals.try_recv() {
            Ok(Ok(_)) => Err("a stream delivered an unexpected change".into()),
            Ok(Err(error)) => Err(error),
            Err(_) => Ok(()),
        }
    }
}

/// Reports the stream's opening and each change, until the fleet is dropped.
async fn watch(
    watcher: &Watcher,
    name: &str,
    openings: &Semaphore,
    sender: &mpsc::UnboundedSender<Arrival>,
) -> Result<(), BenchmarkError> {
    let permit = openings.acquire().await?;
    let mut stream = watcher.open(name).await?;
    drop(permit);
    while sender.send(Ok(Instant::now())).is_ok() {
        stream.next_change().await?;
    }
    Ok(())
}
