//! Keeps declared secrets in memory and up to date, as the `Store` of setec's Go client does.

use super::{Client, ClientError, Fallback, FallbackFile, SettingsError, Snapshot, Start, StoreClient};
use conclave_backoff::Backoff;
use conclave_outbound::jittered;
use conclave_proto::store::{NamedValue, SecretSelector, SecretValues};
use conclave_types::plaintext::Plaintext;
use futures::FutureExt;
use serde_json::json;
use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher, RandomState},
    sync::{Arc, atomic::AtomicUsize},
    time::{Duration, SystemTime},
};
use tokio::{
    sync::{Mutex, OwnedMutexGuard, watch},
    task,
    time::sleep,
};
use tokio_util::task::AbortOnDropHandle;

const POLL_INTERVAL_MIN: Duration = Duration::from_millis(100);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// Rejected requests are audited, so they are repeated more and more slowly, up to this interval.
const REJECTED_INTERVAL_MAX: Duration = Duration::from_secs(30);

type Values = BTreeMap<String, Arc<NamedValue>>;

/// The active versions of declared secrets, which a background task keeps up to date. Reading them sends no request.
///
/// The task polls one node, chosen at random. A follower answers a poll from its own state, and only a changed value is
/// read and audited. After any failure, including a denial, the cache keeps all its values, and [`Self::status`] has the
/// error. The task ends with the last clone. It does not renew a token.
///
/// # Examples
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let cluster = conclave_testkit::TestCluster::builder().nodes(1).start().await;
/// # let client = cluster.client();
/// # client.put("db/password", b"correct horse").await?;
/// # let directory = tempfile::tempdir()?;
/// # let (path, key_path) = (directory.path().join("secrets.age"), directory.path().join("key"));
/// use conclave_client::{CacheOptions, Fallback, SecretCache, store::Location};
/// use std::time::Duration;
///
/// Fallback::create_key(&key_path)?;
/// let mut options = CacheOptions::new(["db/password"]);
/// options.fallback = Some(Fallback::new(path, key_path, Duration::from_secs(24 * 60 * 60)));
/// let cache = SecretCache::start(&client.store(&Location::default()), options).await?;
///
/// let password = cache.get("db/password").expect("it was declared");
/// assert_eq!(password.bytes(), b"correct horse");
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct SecretCache {
    poller: Arc<Poller>,
    values: watch::Receiver<Values>,
    _task: Arc<AbortOnDropHandle<()>>,
}

/// What a [`SecretCache`] holds, and how.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CacheOptions {
    /// The secrets. Each must exist, and requires `get`.
    pub names: BTreeSet<String>,
    /// The longest time between polls, from 100 ms to one day. Default: 5 seconds.
    pub poll_interval: Duration,
    /// The file from which the cache starts during an outage. Default: none.
    pub fallback: Option<Fallback>,
}

/// How current a [`SecretCache`] is.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CacheStatus {
    /// When the cluster last returned or confirmed the values.
    pub confirmed_at: SystemTime,
    /// Whether the values are from the fallback file, and no read has succeeded since.
    pub is_from_fallback: bool,
    /// Why the last poll failed, or before the first one, why the cache started from the fallback file.
    pub error: Option<ClientError>,
    /// Why the fallback file was not written, that it was deleted, or that it replaced another one. Log it: the next start may depend on the file.
    pub fallback_warning: Option<String>,
}

/// Why a [`SecretCache`] did not start.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CacheError {
    /// The options or the fallback's key cannot be used. No request was sent.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// The secrets could not be read. With a fallback, the message also says why that was not used.
    #[error(transparent)]
    Read(#[from] ClientError),
}

struct Poller {
    store: StoreClient,
    values: watch::Sender<Values>,
    status: watch::Sender<CacheStatus>,
    /// Locked during a poll, so that an older result never replaces a newer one.
    file: Arc<Mutex<Option<FallbackFile>>>,
}

impl CacheOptions {
    /// The default options for these secrets.
    pub fn new(names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self {
            names: names.into_iter().map(Into::into).collect(),
            poll_interval: Duration::from_secs(5),
            fallback: None,
        }
    }
}

impl SecretCache {
    /// Reads all the secrets, from the cluster or during an outage from the fallback file, and starts to poll.
    pub async fn start(store: &StoreClient, options: CacheOptions) -> Result<Self, CacheError> {
        let interval = options.poll_interval;
        if options.names.is_empty() || !(POLL_INTERVAL_MIN..=POLL_INTERVAL_MAX).contains(&interval) {
            let message = "a cache needs at least one secret, and a poll interval from 100 ms to one day";
            return Err(SettingsError(message.to_owned()).into());
        }
        let store = polling_client(&store.client).store(store.location());
        let mut file = match &options.fallback {
            Some(fallback) => {
                let selection = json!({ "location": store.location(), "secrets": options.names });
                Some(FallbackFile::open(fallback, &store.client, None, selection)?)
            }
            None => None,
        };
        let (snapshot, error) = match first_read(&store, &options.names, file.as_mut()).await? {
            Start::Fresh(secrets) => (Snapshot::new(secrets), None),
            Start::Stored(snapshot, reason) => (snapshot, Some(ClientError::Unavailable(reason.to_owned()))),
        };
        let is_from_fallback = error.is_some();
        let poller = Arc::new(Poller {
            store,
            status: watch::Sender::new(CacheStatus {
                confirmed_at: SystemTime::now() - snapshot.age(),
                is_from_fallback,
                error,
                fallback_warning: None,
            }),
            values: watch::Sender::new(by_name(snapshot.secrets)),
            file: Arc::new(Mutex::new(file)),
        });
        if !is_from_fallback {
            let file = poller.file.clone().lock_owned().await;
            poller.update_file(file, Poller::save).await;
        }
        Ok(Self {
            values: poller.values.subscribe(),
            _task: Arc::new(AbortOnDropHandle::new(tokio::spawn(poller.clone().run(interval)))),
            poller,
        })
    }

    /// Returns a secret's current value. `None` if it was not declared.
    pub fn get(&self, name: &str) -> Option<Arc<NamedValue>> {
        self.values.borrow().get(name).cloned()
    }

    /// Waits until a secret has changed since the start, or since this clone's last call.
    pub async fn changed(&mut self) {
        self.values.changed().await.expect("the cache holds the sender");
    }

    /// Polls now. After an error, no value has changed.
    pub async fn refresh(&self) -> Result<(), ClientError> {
        self.poller.poll().await
    }

    /// Returns how current the values are.
    pub fn status(&self) -> CacheStatus {
        self.poller.status.borrow().clone()
    }
}

impl Poller {
    async fn run(self: Arc<Self>, interval: Duration) {
        let mut backoff = Backoff::new(interval, interval.max(REJECTED_INTERVAL_MAX));
        loop {
            sleep(jittered(backoff.pause())).await;
            if matches!(self.poll().await, Ok(()) | Err(ClientError::Unavailable(_))) {
                backoff.reset();
            }
        }
    }

    async fn poll(self: &Arc<Self>) -> Result<(), ClientError> {
        let file = self.file.clone().lock_owned().await;
        match self.store.read_many(&self.selectors()).boxed().await {
            Ok(response) => {
                self.values.send_if_modified(|values| merge(values, response));
                self.status.send_modify(|status| {
                    (status.confirmed_at, status.is_from_fallback) = (SystemTime::now(), false);
                    status.error = None;
                });
                self.update_file(file, Self::save).await;
                Ok(())
            }
            Err(error) => {
                self.status
                    .send_modify(|status| status.error = Some(error.clone()));
                let is_revoked = match &*file {
                    Some(file) => file.is_revoked_by(&self.store.client, &error).await,
                    None => false,
                };
                if is_revoked {
                    self.update_file(file, Self::delete).await;
                }
                Err(error)
            }
        }
    }

    /// Values from the file are read in full, so that the audit log shows who has them.
    fn selectors(&self) -> Vec<SecretSelector> {
        let is_from_fallback = self.status.borrow().is_from_fallback;
        let select = |secret: &Arc<NamedValue>| match is_from_fallback {
            true => SecretSelector::new(&secret.name, None),
            false => SecretSelector::unless_current(secret),
        };
        self.values.borrow().values().map(select).collect()
    }

    /// Runs `update` on a thread that may block. It keeps the lock even if the caller is cancelled.
    async fn update_file(
        self: &Arc<Self>,
        mut file: OwnedMutexGuard<Option<FallbackFile>>,
        update: fn(&Self, &mut FallbackFile),
    ) {
        if file.is_none() {
            return;
        }
        let poller = self.clone();
        let task = task::spawn_blocking(move || {
            if let Some(file) = &mut *file {
                update(&poller, file);
            }
        });
        if let Err(error) = task.await {
            let warning = format!("the fallback file was not updated: {error}");
            self.status
                .send_modify(|status| status.fallback_warning = Some(warning));
        }
    }

    fn save(&self, file: &mut FallbackFile) {
        let values = self.values.borrow().clone();
        let secrets: Vec<&NamedValue> = values.values().map(Arc::as_ref).collect();
        let warning = file.save(&Snapshot::new(secrets)).err();
        self.status
            .send_modify(|status| status.fallback_warning = warning);
    }

    fn delete(&self, file: &mut FallbackFile) {
        if let Some(warning) = file.delete() {
            self.status
                .send_modify(|status| status.fallback_warning = Some(warning));
        }
    }
}

/// A client that shares only the connections. It starts at a random node, so that many hosts spread their polls.
fn polling_client(client: &Client) -> Client {
    let position = RandomState::new().hash_one(0_u8) as usize % client.addresses.len();
    let mut client = client.with_own_responder();
    client.preferred_index = Arc::new(AtomicUsize::new(position));
    client
}

async fn first_read(
    store: &StoreClient,
    names: &BTreeSet<String>,
    file: Option<&mut FallbackFile>,
) -> Result<Start<Vec<NamedValue>>, ClientError> {
    let selectors: Vec<_> = names.iter().map(|name| SecretSelector::new(name, None)).collect();
    let read = store.get_many(&selectors).boxed();
    let Some(file) = file else {
        return read.await.map(Start::Fresh);
    };
    let start = file.read_or_load(&store.client, read, client_error).await;
    start.map_err(|(mut error, clause)| {
        if let Some(clause) = clause {
            error.append(&clause);
        }
        error
    })
}

fn client_error(error: &ClientError) -> Option<&ClientError> {
    Some(error)
}

fn by_name(secrets: Vec<NamedValue>) -> Values {
    let secrets = secrets.into_iter();
    secrets
        .map(|secret| (secret.name.clone(), Arc::new(secret)))
        .collect()
}

/// Returns whether a version or a value differs.
fn merge(values: &mut Values, response: SecretValues) -> bool {
    for (name, limits) in response.unchanged {
        if let Some(secret) = values.get_mut(&name)
            && secret.limits != Some(limits)
        {
            let mut copy = NamedValue::new(name, secret.version, Plaintext::new(secret.bytes().to_vec()));
            copy.limits = Some(limits);
            copy.mount_id.clone_from(&secret.mount_id);
            *secret = Arc::new(copy);
        }
    }
    let has_changed = response.secrets.iter().any(|secret| {
        let old = values.get(&secret.name);
        old.is_none_or(|old| old.version != secret.version || old.value.0 != secret.value.0)
    });
    values.extend(by_name(response.secrets));
    has_changed
}
