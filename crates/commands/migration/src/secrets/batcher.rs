//! Combines the concurrent requests about single secrets into requests to one of the cluster's batch routes.
//!
//! A batch only saves time. If it fails for an item, the caller sends that item to the route for one secret, so errors,
//! retries and older nodes are handled in one place.

use conclave_client::{ClientError, KeyedClient};
use conclave_types::plaintext;
use reqwest::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::{
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{sync::oneshot, time::timeout};
use zeroize::Zeroizing;

/// The JSON of one item's result. `None` if the caller must send the item separately.
pub(crate) type ItemResult = Result<Option<Zeroizing<String>>, ClientError>;

/// A client of a route that takes `secrets` and returns `results` in the same order.
pub(crate) struct Batcher {
    http: KeyedClient,
    path: &'static str,
    /// The request's `mount`, if the route has that field.
    mount: Option<String>,
    items_per_batch: usize,
    queue: Mutex<Queue>,
    /// Set once a node lacks the route, or denies it.
    is_disabled: AtomicBool,
}

#[derive(Default)]
struct Queue {
    /// The number of the batch that is being filled.
    batch_number: u64,
    items: Vec<QueuedItem>,
}

struct QueuedItem {
    json: Zeroizing<Vec<u8>>,
    result_sender: oneshot::Sender<ItemResult>,
}

/// A larger item gains nothing from a batch. A full batch stays below the default of `limits.body_bytes`.
pub(crate) const ITEM_BYTES_MAX: usize = 32 << 10;
const ITEMS_MAX: usize = 32;
/// How long an item waits for its batch to fill.
const FILL_TIMEOUT: Duration = Duration::from_millis(20);

impl Batcher {
    /// `concurrency` is the number of callers. A batch takes only a part of them, so that the others keep the source busy.
    pub(crate) fn new(
        http: KeyedClient,
        path: &'static str,
        mount: Option<String>,
        concurrency: usize,
    ) -> Self {
        Self {
            http,
            path,
            mount,
            items_per_batch: (concurrency / 3).clamp(1, ITEMS_MAX),
            queue: Mutex::default(),
            is_disabled: AtomicBool::new(false),
        }
    }

    /// Sends an item in the next batch. The caller that fills the batch sends it, or the first one that has waited too long.
    ///
    /// # Errors
    /// The cluster is unavailable.
    pub(crate) async fn send(&self, item: &impl Serialize) -> ItemResult {
        if self.is_disabled.load(Ordering::Relaxed) {
            return Ok(None);
        }
        let json = plaintext::json(item);
        if json.len() > ITEM_BYTES_MAX {
            return Ok(None);
        }
        let (result_sender, mut result_receiver) = oneshot::channel();
        let (batch_number, is_full) = {
            let mut queue = self.queue();
            queue.items.push(QueuedItem { json, result_sender });
            (queue.batch_number, queue.items.len() >= self.items_per_batch)
        };
        if !is_full && let Ok(result) = timeout(FILL_TIMEOUT, &mut result_receiver).await {
            return result.unwrap_or(Ok(None));
        }
        if let Some(items) = self.take_batch(batch_number) {
            self.send_batch(items).await;
        }
        result_receiver.await.unwrap_or(Ok(None))
    }

    /// `None` if another caller has taken it.
    fn take_batch(&self, batch_number: u64) -> Option<Vec<QueuedItem>> {
        let mut queue = self.queue();
        (queue.batch_number == batch_number).then(|| {
            queue.batch_number += 1;
            std::mem::take(&mut queue.items)
        })
    }

    async fn send_batch(&self, items: Vec<QueuedItem>) {
        let mut results = self.post(&items).await.map(Vec::into_iter);
        for item in items {
            let result = results
                .as_mut()
                .map(Iterator::next)
                .map_err(|error| error.clone());
            let _ = item.result_sender.send(result);
        }
    }

    /// Returns a result for each item, or none at all.
    async fn post(&self, items: &[QueuedItem]) -> Result<Vec<Zeroizing<String>>, ClientError> {
        #[derive(Serialize)]
        struct Request<'a> {
            #[serde(skip_serializing_if = "Option::is_none")]
            mount: Option<&'a str>,
            secrets: Vec<&'a RawValue>,
        }
        /// Vault's API wraps the results in `data`.
        #[derive(Deserialize)]
        struct Response<'a> {
            #[serde(borrow, default)]
            results: Vec<&'a RawValue>,
            #[serde(borrow)]
            data: Option<Box<Response<'a>>>,
        }
        let secrets = items
            .iter()
            .map(|item| serde_json::from_slice(&item.json).expect("an item is JSON"));
        let request = Request {
            mount: self.mount.as_deref(),
            secrets: secrets.collect(),
        };
        let response = self.http.post(self.path, &request).await?;
        if matches!(
            response.status,
            StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED | StatusCode::FORBIDDEN
        ) {
            self.is_disabled.store(true, Ordering::Relaxed);
        }
        let body = response
            .read::<Response<'_>>()
            .ok()
            .filter(|_| response.status.is_success());
        let results = body.map(|body| body.data.map_or(body.results, |data| data.results));
        let results = results
            .filter(|results| results.len() == items.len())
            .unwrap_or_default();
        Ok(results
            .into_iter()
            .map(|result| Zeroizing::new(result.get().to_owned()))
            .collect())
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
