//! The stored form of a rate limit quota and its scope.

use super::{PATH, ROLE};
use crate::{
    errors::{VaultError, invalid},
    fields::{
        Fields, Kind, Setting, Table,
        codec::{Codec, Flag},
        field, setting,
    },
    history,
};
use conclave_catalog::registry::{HistoryView, Record};
use conclave_types::{plaintext, random::random_bytes};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use zeroize::Zeroizing;

/// A limit on the requests of one client address per interval. Fields added later need a default.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct Quota {
    /// Chosen at random by each write, which resets the counters.
    pub(super) id: u64,
    pub(super) scope: Scope,
    /// The rate as it was written, before rounding.
    rate: f64,
    pub(super) interval_s: u64,
    /// How long a client that exceeded the rate is blocked. 0 means until the interval ends.
    pub(super) block_s: u64,
    /// Whether it applies to descendant namespaces without a quota.
    pub(super) is_inheritable: bool,
}

/// The requests that a quota counts. It refers to a mount by accessor, so it follows a remount.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Scope {
    /// The namespace's ID.
    pub(super) namespace: String,
    /// The mount's accessor. `None` for the whole namespace.
    pub(super) mount: Option<String>,
    /// The path within the mount. Empty means all, and a final `*` makes it a prefix.
    pub(super) path: String,
    /// The role of the logins that are counted. Empty means any.
    pub(super) role: String,
}

impl Scope {
    fn is_global(&self) -> bool {
        self.namespace == "root" && self.mount.is_none()
    }
}

/// The maximum of `interval` and `block_interval`.
const INTERVAL_S_MAX: u64 = 366 * 24 * 60 * 60;

impl Record for Quota {
    const KIND: &'static str = "vault quota";

    fn history_view(&self, name: &str) -> Option<HistoryView> {
        let mut fields = SETTINGS.writable(self);
        fields.insert(ROLE, json!(self.scope.role));
        if self.scope.is_global() {
            fields.insert(PATH, json!(""));
        } else {
            // The path follows a remount, so the record has only IDs. A write without it would make the quota global.
            let scope = json!({"namespace_id": self.scope.namespace, "mount_accessor": self.scope.mount, "path": self.scope.path});
            fields.extend([("scope", scope), (history::WITHHELD_FIELDS, json!([PATH]))]);
        }
        Some(history::view(
            "settings",
            name,
            format!("sys/quotas/rate-limit/{name}"),
            fields,
        ))
    }

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

pub(super) const SETTINGS: Table<Quota> = Table::new(&[
    Setting::new(
        field(
            "rate",
            Kind::Any,
            "How many requests one address may make per interval: a number above 0.",
        ),
        Quota::set_rate,
        Quota::rate,
    ),
    setting!(
        "interval",
        Seconds,
        Quota.interval_s,
        "The interval; one second by default."
    ),
    setting!(
        "block_interval",
        Seconds,
        Quota.block_s,
        "How long an address that exceeded the rate is blocked."
    ),
    setting!(
        "inheritable",
        Flag,
        Quota.is_inheritable,
        "Whether it applies to child namespaces without a quota."
    ),
    Setting::new(
        field("group_by", Kind::Text, "Requests are always grouped by `ip`.").rejected_unless(&["ip"]),
        |_, _, _| Ok(()),
        |_| "ip".into(),
    ),
    Setting::unstored(field("secondary_rate", Kind::Integer, "It needs grouping by entity.").rejected()),
    Setting::unstored(field("name", Kind::Text, "Not read: the path names the quota.").informational()),
    Setting::unstored(field("type", Kind::Text, "Not read: the path gives the type.").informational()),
]);

/// A duration of at most a year, in whole seconds.
struct Seconds;

impl Codec for Seconds {
    type Stored = u64;

    const KIND: Kind = Kind::Duration;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<u64>, VaultError> {
        match fields.lifetime(name)?.as_secs() {
            seconds if seconds > INTERVAL_S_MAX => Err(VaultError::field(name, "it is longer than a year")),
            seconds => Ok(fields.has(name).then_some(seconds)),
        }
    }

    fn render(stored_value: &u64) -> Value {
        (*stored_value).into()
    }
}

impl Quota {
    /// The quota that a request describes. A write replaces all settings, as in Vault.
    pub(super) fn parse(scope: Scope, fields: &Fields) -> Result<Self, VaultError> {
        let mut quota = Self {
            id: u64::from_be_bytes(random_bytes()),
            rate: 0.0,
            interval_s: 0,
            block_s: 0,
            is_inheritable: scope.is_global(),
            scope,
        };
        SETTINGS.update(&mut quota, fields)?;
        quota.interval_s = quota.interval_s.max(1);
        Ok(quota)
    }

    fn set_rate(&mut self, fields: &Fields, name: &'static str) -> Result<(), VaultError> {
        let rate = fields.string(name)?.and_then(|text| text.parse::<f64>().ok());
        let rate = rate.filter(|rate| rate.is_finite() && *rate > 0.0);
        self.rate = rate.ok_or_else(|| invalid("'rate' is invalid: it must be a number above 0"))?;
        Ok(())
    }

    /// How many requests are served in an interval.
    pub(super) fn requests_per_interval(&self) -> u64 {
        // The cast saturates.
        (self.rate.round() as u64).max(1)
    }

    /// The rate in JSON. Whole numbers have no fraction, as in Go.
    fn rate(&self) -> Value {
        let integer_rate = self.rate as u64;
        if integer_rate as f64 == self.rate {
            integer_rate.into()
        } else {
            self.rate.into()
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in super::super) fn quota(rate: f64, interval_s: u64, block_s: u64) -> Quota {
        Quota {
            id: u64::from_be_bytes(random_bytes()),
            scope: Scope {
                namespace: "root".to_owned(),
                mount: None,
                path: String::new(),
                role: String::new(),
            },
            rate,
            interval_s,
            block_s,
            is_inheritable: true,
        }
    }

    #[test]
    fn rates_are_numbers_above_zero() {
        for (rate, requests, text) in [(7.7, 8, "7.7"), (100.0, 100, "100"), (0.2, 1, "0.2")] {
            let quota = quota(rate, 1, 0);
            assert_eq!(
                (quota.requests_per_interval(), &*quota.rate().to_string()),
                (requests, text)
            );
        }
        let read = |body: &str| {
            let fields = Fields::read(body.as_bytes()).unwrap_or_else(|error| panic!("{error:?}"));
            Quota::parse(quota(1.0, 1, 0).scope, &fields).ok()
        };
        let supplied = read(r#"{"rate": "2.5", "interval": "1m"}"#).unwrap();
        assert_eq!(
            (
                supplied.requests_per_interval(),
                supplied.interval_s,
                supplied.is_inheritable
            ),
            (3, 60, true)
        );
        for body in [
            "{}",
            r#"{"rate": 0}"#,
            r#"{"rate": -1}"#,
            r#"{"rate": "many"}"#,
            r#"{"rate": "inf"}"#,
            r#"{"rate": 1, "interval": "9000h"}"#,
            r#"{"rate": 1, "block_interval": -1}"#,
        ] {
            assert!(read(body).is_none(), "{body}");
        }
    }
}
