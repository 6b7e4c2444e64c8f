//! The names, units and help texts of the metrics about the keys of secrets engines. No label names a key or a person.

use crate::ENCRYPTIONS_LIMIT;
use conclave_proto::engine_keys::EngineKeyStatus;
use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};

const KEYS: &str = "conclave_keys";
const WITHOUT_BACKUP: &str = "conclave_key_versions_without_backup";
const OLDEST_WITHOUT_BACKUP: &str = "conclave_key_oldest_without_backup_timestamp_seconds";
const ENCRYPTIONS_MAX: &str = "conclave_key_encryptions_max";
const ENCRYPTIONS_SAFE: &str = "conclave_key_encryptions_limit";
const ITEMS: &str = "conclave_key_items_total";
const OPEN_WINDOWS: &str = "conclave_key_open_windows";
const POOL_REJECTIONS: &str = "conclave_key_pool_rejections_total";

pub(crate) fn register() {
    describe_gauge!(
        KEYS,
        Unit::Count,
        "Keys in all mounts of secrets engines, such as transit; NaN while this node cannot count them"
    );
    describe_gauge!(
        WITHOUT_BACKUP,
        Unit::Count,
        "Key versions that no verified scheduled backup has"
    );
    describe_gauge!(
        OLDEST_WITHOUT_BACKUP,
        Unit::Seconds,
        "The Unix time at which the oldest key version without a backup was stored; 0 if there is none"
    );
    describe_gauge!(
        ENCRYPTIONS_MAX,
        Unit::Count,
        "The most items that one key version has encrypted on all nodes, among the versions that still encrypt"
    );
    describe_gauge!(
        ENCRYPTIONS_SAFE,
        Unit::Count,
        "The number of items that one key version may safely encrypt with random nonces"
    );
    describe_counter!(
        ITEMS,
        Unit::Count,
        "Items for which this node used a key, by operation. A batch has several"
    );
    describe_gauge!(
        OPEN_WINDOWS,
        Unit::Count,
        "Windows in which this node uses a key without further audit entries. From 32,768 on, each call gets an entry"
    );
    describe_counter!(
        POOL_REJECTIONS,
        Unit::Count,
        "Requests that this node rejected because too many slow operations, such as RSA's, were waiting"
    );
    withdraw_status();
    set_open_windows(0);
    gauge!(ENCRYPTIONS_SAFE).set(ENCRYPTIONS_LIMIT as f64);
    count_items("encrypt", 0);
    counter!(POOL_REJECTIONS).increment(0);
}

/// Counts the items of a request that used a key.
pub fn count_items(operation: &'static str, items: u32) {
    counter!(ITEMS, "operation" => operation).increment(items.into());
}

/// Counts a request for which the pool of slow operations had no capacity.
pub fn count_pool_rejection() {
    counter!(POOL_REJECTIONS).increment(1);
}

pub(crate) fn set_open_windows(windows: usize) {
    gauge!(OPEN_WINDOWS).set(windows as f64);
}

pub(crate) fn set_status(status: &EngineKeyStatus, encryptions_max: u64) {
    let oldest_ms = status
        .without_backup
        .first()
        .map_or(0, |version| version.created_ms);
    gauge!(KEYS).set(status.keys as f64);
    gauge!(WITHOUT_BACKUP).set(status.versions_without_backup as f64);
    gauge!(OLDEST_WITHOUT_BACKUP).set(oldest_ms as f64 / 1000.0);
    gauge!(ENCRYPTIONS_MAX).set(encryptions_max as f64);
}

/// Sets the gauges of [`set_status`] to `NaN`.
pub(crate) fn withdraw_status() {
    for name in [KEYS, WITHOUT_BACKUP, OLDEST_WITHOUT_BACKUP, ENCRYPTIONS_MAX] {
        gauge!(name).set(f64::NAN);
    }
}
