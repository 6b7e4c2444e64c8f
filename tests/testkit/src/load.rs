//! A write load for tests, and a ledger of the acknowledged writes.

use crate::{TIMEOUT, TestCluster, eventually};
use conclave_client::{Client, ClientError};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::task::JoinSet;

/// A put that was acknowledged.
#[derive(Clone, Debug)]
pub struct AcknowledgedPut {
    pub name: String,
    pub version: u32,
    pub value: String,
    pub at: Instant,
}

/// The outcomes of all puts.
#[derive(Clone, Debug, Default)]
pub struct Ledger {
    pub acknowledged: Vec<AcknowledgedPut>,
    /// Puts whose client gave up.
    pub failed: Vec<String>,
}

/// Running writers.
pub struct Load {
    ledger: Arc<Mutex<Ledger>>,
    stop: Arc<AtomicBool>,
    writers: JoinSet<()>,
}

impl Load {
    /// Starts writers, each with a client that uses all nodes. Every value is unique. Every fourth put goes
    /// to a shared name, so that writers contend for version numbers.
    pub fn start(cluster: &TestCluster, writers: usize) -> Self {
        let ledger = Arc::new(Mutex::new(Ledger::default()));
        let stop = Arc::new(AtomicBool::new(false));
        let mut tasks = JoinSet::new();
        for writer in 0..writers {
            let client = cluster.client();
            let (ledger, stop) = (ledger.clone(), stop.clone());
            tasks.spawn(write(writer, client, ledger, stop));
        }
        Self {
            ledger,
            stop,
            writers: tasks,
        }
    }

    /// Waits until `puts` more puts are acknowledged.
    pub async fn wait_for_more(&self, puts: usize) {
        let target_count = self.ledger().acknowledged.len() + puts;
        eventually("more puts are acknowledged", TIMEOUT, async || {
            let ledger = self.ledger();
            let acknowledged = ledger.acknowledged.len();
            if acknowledged >= target_count {
                Ok(())
            } else {
                let failed = &ledger.failed;
                Err(format!("{acknowledged} of {target_count}; failed: {failed:?}"))
            }
        })
        .await;
    }

    /// Stops the writers and returns their ledger.
    pub async fn stop(mut self) -> Ledger {
        self.stop.store(true, Ordering::Relaxed);
        while let Some(ended) = self.writers.join_next().await {
            ended.expect("a writer does not panic");
        }
        let mut ledger = std::mem::take(&mut *self.ledger());
        ledger.acknowledged.sort_by_key(|put| put.at);
        ledger
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Ledger {
    /// The longest time without an acknowledgement that began after `from` and before `until`.
    pub fn longest_gap(&self, from: Instant, until: Instant) -> Duration {
        let mut last = from;
        let mut longest = Duration::ZERO;
        for put in self.acknowledged.iter().filter(|put| put.at >= from) {
            if last < until {
                longest = longest.max(put.at - last);
            }
            last = put.at;
        }
        longest
    }

    /// Describes each version number that was acknowledged for two different values.
    pub fn versions_used_twice(&self) -> Vec<String> {
        let mut values: BTreeMap<(&str, u32), &str> = BTreeMap::new();
        let mut twice = Vec::new();
        for put in &self.acknowledged {
            let other = values.insert((&put.name, put.version), &put.value);
            if let Some(other) = other.filter(|other| *other != put.value) {
                twice.push(format!(
                    "version {} of {} is {other} and {}",
                    put.version, put.name, put.value
                ));
            }
        }
        twice
    }

    /// Reads back every acknowledged put, and describes those that are missing or different.
    pub async fn lost_puts(&self, client: &Client) -> Vec<String> {
        let puts = Arc::new(Mutex::new(self.acknowledged.clone()));
        let mut readers = JoinSet::new();
        for _ in 0..READERS {
            let (puts, client) = (puts.clone(), client.clone());
            readers.spawn(async move {
                let next = || puts.lock().unwrap_or_else(PoisonError::into_inner).pop();
                let mut lost = Vec::new();
                while let Some(put) = next() {
                    let wrong = match client.get(&put.name, Some(put.version)).await {
                        Ok(got) if got.value.as_slice() == put.value.as_bytes() => continue,
                        Ok(_) => "has another value".to_owned(),
                        Err(error) => error.to_string(),
                    };
                    lost.push(format!("version {} of {}: {wrong}", put.version, put.name));
                }
                lost
            });
        }
        readers.join_all().await.concat()
    }

    /// Asserts that no acknowledged put is lost and that no version number has two values.
    pub async fn assert_nothing_lost(&self, client: &Client) {
        assert!(!self.acknowledged.is_empty(), "nothing was acknowledged");
        assert_eq!(self.versions_used_twice(), Vec::<String>::new());
        assert_eq!(self.lost_puts(client).await, Vec::<String>::new());
    }
}

/// The number of concurrent readers in [`Ledger::lost_puts`].
const READERS: usize = 16;

async fn write(writer: usize, client: Client, ledger: Arc<Mutex<Ledger>>, stop: Arc<AtomicBool>) {
    for number in 0_u64.. {
        if stop.load(Ordering::Relaxed) {
            return;
        }
        let name = match number % 4 {
            // Change the name periodically, because a secret's number of versions is limited.
            3 => format!("load/shared/{}", number / 2048),
            _ => format!("load/{writer}/{number}"),
        };
        let value = format!("value {number} of writer {writer}");
        let put = client.put(&name, value.as_bytes()).await;
        let mut ledger = ledger.lock().unwrap_or_else(PoisonError::into_inner);
        match put {
            Ok(version) => ledger.acknowledged.push(AcknowledgedPut {
                name,
                version,
                value,
                at: Instant::now(),
            }),
            Err(error) => ledger.failed.push(describe(&name, &error)),
        }
    }
}

fn describe(name: &str, error: &ClientError) -> String {
    format!("{name}: {error}")
}
