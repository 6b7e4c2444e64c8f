//! `SecretCache`, with and without a fallback. `commands::run::fallback` has the other cases of the code that they share.

use conclave_client::{
    CacheError, CacheOptions, ClientError, Fallback, PutOptions, SecretCache, StoreClient, store::Location,
};
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually,
    requests::{audit, metric},
    scaleway::{Scaleway, id},
};
use jiff::Timestamp;
use serde_json::json;
use std::{fs, time::Duration};
use tokio::time::timeout;

const HOUR: Duration = Duration::from_secs(3_600);

async fn start() -> (TestCluster, StoreClient) {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let store = cluster.client().store(&Location::default());
    put(&store, "one").await;
    (cluster, store)
}

async fn put(store: &StoreClient, value: &str) {
    let written = store.put("db", value.as_bytes(), PutOptions::activating()).await;
    written.expect("a put");
}

fn value(cache: &SecretCache) -> String {
    String::from_utf8_lossy(cache.get("db").expect("it was declared").bytes()).into_owned()
}

async fn read_count(cluster: &TestCluster) -> usize {
    let entries = audit(cluster).await.into_iter();
    entries.filter(|entry| entry.action == "get").count()
}

/// Options of a cache that polls only on request.
fn with_fallback(cluster: &TestCluster, timeout: Duration) -> CacheOptions {
    let mut fallback = Fallback::new(
        cluster.path().join("secrets.age"),
        cluster.path().join("key"),
        HOUR,
    );
    Fallback::create_key(&fallback.key_path).expect("a key");
    fallback.timeout = timeout;
    let mut options = CacheOptions::new(["db"]);
    (options.poll_interval, options.fallback) = (HOUR, Some(fallback));
    options
}

#[tokio::test]
async fn a_cache_follows_rotations_and_keeps_its_values_after_a_failure() {
    let (cluster, store) = start().await;
    let mut options = CacheOptions::new(["db"]);
    options.poll_interval = Duration::from_millis(100);
    let mut cache = SecretCache::start(&store, options).await.expect("a cache");
    assert_eq!(value(&cache), "one");
    assert!(cache.get("other").is_none());
    cache.refresh().await.expect("a poll");
    assert_eq!(read_count(&cluster).await, 1);

    put(&store, "two").await;
    timeout(TIMEOUT, cache.changed()).await.expect("a change");
    assert_eq!(value(&cache), "two");

    store.delete("db").await.expect("a deletion");
    eventually("a poll fails", TIMEOUT, async || match cache.status().error {
        Some(ClientError::NotFound(_)) => Ok(()),
        error => Err(format!("{error:?}")),
    })
    .await;
    assert_eq!(value(&cache), "two");
}

#[tokio::test]
async fn a_cache_notices_a_new_mount_with_the_same_version_numbers() {
    let (cluster, _) = start().await;
    let store = cluster.client().store(&Location::new(None, Some("team")));
    let create_mount = ["api", "write", "sys/mounts/team", "type=kv-v2"];
    cluster.succeed(&create_mount);
    put(&store, "old").await;
    let options = with_fallback(&cluster, TIMEOUT);
    let cache = SecretCache::start(&store, options).await.expect("a cache");
    let path = cluster.path().join("secrets.age");
    let file = fs::read(&path).expect("the file");

    cluster.succeed(&["api", "delete", "sys/mounts/team", "--yes"]);
    cluster.succeed(&create_mount);
    put(&store, "new").await;
    cache.refresh().await.expect("a poll");
    assert_eq!(value(&cache), "new");
    assert_ne!(fs::read(&path).expect("the file"), file);

    let reads = read_count(&cluster).await;
    cache.refresh().await.expect("a poll");
    assert_eq!(read_count(&cluster).await, reads);
}

#[tokio::test]
async fn a_cache_starts_offline_until_a_denial() {
    let (mut cluster, store) = start().await;
    let (online, offline) = (
        with_fallback(&cluster, TIMEOUT),
        with_fallback(&cluster, Duration::from_secs(1)),
    );
    let cache = SecretCache::start(&store, online).await.expect("a cache");
    put(&store, "two").await;
    cache.refresh().await.expect("a poll");
    let (status, reads) = (cache.status(), read_count(&cluster).await);
    assert!(
        !status.is_from_fallback && status.fallback_warning.is_none(),
        "{status:?}"
    );

    cluster.kill(0).await;
    let cache = SecretCache::start(&store, offline.clone())
        .await
        .expect("a cache");
    assert!(cache.status().is_from_fallback);
    assert!(matches!(cache.status().error, Some(ClientError::Unavailable(_))));
    assert_eq!(value(&cache), "two");

    // The first contact is audited, although nothing has changed.
    cluster.restart(0).await;
    cache.refresh().await.expect("a poll");
    assert!(!cache.status().is_from_fallback && read_count(&cluster).await > reads);

    store.delete("db").await.expect("a deletion");
    assert!(matches!(cache.refresh().await, Err(ClientError::NotFound(_))));
    assert!(
        cache
            .status()
            .fallback_warning
            .expect("a warning")
            .contains("was deleted")
    );
    cluster.kill(0).await;
    let store = cluster
        .client()
        .with_timeout(Duration::from_secs(1))
        .store(&Location::default());
    let error = SecretCache::start(&store, offline).await.err().expect("an error");
    assert!(
        matches!(error, CacheError::Read(ClientError::Unavailable(_))),
        "{error}"
    );
    assert!(error.to_string().contains("because it does not exist"), "{error}");
}

/// Polls repeatedly, and returns the node that served the polls.
async fn polled_node(cluster: &TestCluster, cache: &SecretCache) -> usize {
    const POLLS: u8 = 20;
    let served = |node| metric(cluster, node, "conclave_polls_served_total");
    let before = [served(0).await, served(1).await, served(2).await];
    for _ in 0..POLLS {
        cache.refresh().await.expect("a poll");
    }
    let after = [served(0).await, served(1).await, served(2).await];
    let node = (0..3).find(|&node| after[node] - before[node] > f64::from(POLLS / 2));
    node.expect("one node serves the polls")
}

#[tokio::test]
async fn a_cache_polls_a_follower_and_stays_fresh_when_its_node_stops() {
    let mut cluster = TestCluster::builder().nodes(3).start().await;
    let store = cluster.client().store(&Location::default());
    put(&store, "one").await;
    let mut options = CacheOptions::new(["db"]);
    options.poll_interval = Duration::from_millis(100);
    // Each cache picks its node at random.
    let (mut cache, follower) = eventually("a cache polls a follower", TIMEOUT, async || {
        let cache = SecretCache::start(&store, options.clone())
            .await
            .expect("a cache");
        let node = polled_node(&cluster, &cache).await;
        let is_follower = node != cluster.leader().await;
        is_follower
            .then_some((cache, node))
            .ok_or_else(|| "it polls the leader".to_owned())
    })
    .await;

    cluster.kill(follower).await;
    put(&store, "two").await;
    timeout(TIMEOUT, cache.changed()).await.expect("a change");
    assert_eq!(value(&cache), "two");
}

#[tokio::test]
async fn limits_that_are_set_after_the_read_reach_the_file_without_another_read() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let scaleway = Scaleway::full(&cluster).await;
    let secret = scaleway.create("db", json!({})).await;
    scaleway.add(id(&secret), b"one").await;
    let store = cluster.client().store(&Location::default());
    let cache = SecretCache::start(&store, with_fallback(&cluster, TIMEOUT))
        .await
        .expect("a cache");
    let path = cluster.path().join("secrets.age");
    let (file, reads) = (fs::read(&path).expect("the file"), read_count(&cluster).await);
    let version = format!("secrets/{}/versions/1", id(&secret));

    let expires_at = (Timestamp::now() + HOUR).to_string();
    let body = json!({"ephemeral_properties": {"expires_at": expires_at, "action": "disable"}});
    scaleway.patch(&version, body).await.expect(200);
    cache.refresh().await.expect("a poll");
    let limits = cache.get("db").and_then(|secret| secret.limits);
    assert!(limits.is_some_and(|limits| limits.expires_ms.is_some()));
    assert_ne!(fs::read(&path).expect("the file"), file);

    let body = json!({"ephemeral_properties": {"expires_once_accessed": true, "action": "disable"}});
    scaleway.patch(&version, body).await.expect(200);
    cache.refresh().await.expect("a poll");
    assert!(!path.exists(), "{:?}", cache.status());
    assert_eq!(read_count(&cluster).await, reads);
    assert_eq!(scaleway.data(id(&secret), "1").await, b"one");
}

#[tokio::test]
async fn unusable_options_are_rejected() {
    let cluster = TestCluster::builder().nodes(1).start_only(&[]).launch();
    let store = cluster.client().store(&Location::default());
    let mut busy = CacheOptions::new(["db"]);
    busy.poll_interval = Duration::ZERO;
    let mut keyless = CacheOptions::new(["db"]);
    keyless.fallback = Some(Fallback::new(
        cluster.path().join("file"),
        cluster.path().join("missing"),
        HOUR,
    ));
    let result = SecretCache::start(&store, keyless.clone()).await;
    let error = result.err().expect("an error");
    assert!(error.to_string().contains("the fallback key"), "{error}");
    for options in [
        CacheOptions::new([""; 0]),
        busy,
        keyless,
        with_fallback(&cluster, Duration::ZERO),
    ] {
        let result = SecretCache::start(&store, options.clone()).await;
        assert!(matches!(result, Err(CacheError::Settings(_))), "{options:?}");
    }
}
