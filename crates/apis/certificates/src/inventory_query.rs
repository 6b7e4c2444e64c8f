//! The filters and the cursor of a request for the inventory.

use crate::{
    Result, StoredCertificate,
    index_key::{IndexKey, KeyFilter},
    layout::Layout,
    requester::search_key,
};
use conclave_service::operations::OperationError;
use conclave_types::{name::matches_glob, time::parse_duration};
use jiff::Timestamp;
use std::{collections::HashMap, ops::RangeInclusive};

/// The query parameters of `GET MOUNT/inventory`.
pub const INVENTORY_PARAMETERS: [&str; 9] = [
    "name",
    "role",
    "requester",
    "state",
    "expires_after",
    "expires_before",
    "without_successor",
    "cursor",
    "limit",
];
const DEFAULT_LIMIT: usize = 100;
const LIMIT_MAX: usize = 1000;

/// A validated request for a page of the inventory.
pub struct InventoryQuery {
    /// In lowercase.
    name: Option<String>,
    role: Option<String>,
    requester: Option<String>,
    /// An issuer's ID, or the name of a list. The engine sets it, because it resolves the names of issuers.
    pub issuer: Option<String>,
    /// When CAs were revoked, by issuer ID or list. The engine sets it too.
    pub revoked_issuers: HashMap<String, u64>,
    pub(crate) state: StateFilter,
    expires_after: Option<TimeBound>,
    expires_before: Option<TimeBound>,
    pub(crate) without_successor: bool,
    /// The first key to look at.
    pub(crate) cursor: IndexKey,
    pub(crate) limit: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum StateFilter {
    Unexpired,
    Valid,
    Revoked,
    Expired,
    All,
}

#[derive(Clone, Copy)]
enum TimeBound {
    At { time_ms: u64 },
    FromNow { duration_ms: u64 },
}

impl InventoryQuery {
    /// `parameter` returns the value of one of the [`INVENTORY_PARAMETERS`]. An empty one counts as absent.
    pub fn parse(parameter: &dyn Fn(&str) -> Option<String>) -> Result<Self> {
        let text = |name: &str| parameter(name).filter(|value| !value.is_empty());
        let time = |name: &str| {
            let expected = "a time in RFC 3339, or a duration from now such as 30d";
            parse_with(name, text(name), expected, TimeBound::parse)
        };
        let state = parse_with(
            "state",
            text("state"),
            "valid, revoked, expired or all",
            |value| match value {
                "valid" => Some(StateFilter::Valid),
                "revoked" => Some(StateFilter::Revoked),
                "expired" => Some(StateFilter::Expired),
                "all" => Some(StateFilter::All),
                _ => None,
            },
        )?;
        let without_successor = parse_with(
            "without_successor",
            text("without_successor"),
            "true or false",
            |value| value.parse::<bool>().ok(),
        )?;
        let cursor = parse_with(
            "cursor",
            text("cursor"),
            "the next_cursor of the previous page",
            |value| u128::from_str_radix(value, 16).ok().filter(|_| value.len() == 32),
        )?;
        let limit = parse_with("limit", text("limit"), "a number from 1 to 1000", |value| {
            value
                .parse::<usize>()
                .ok()
                .filter(|limit| (1..=LIMIT_MAX).contains(limit))
        })?;
        if state == Some(StateFilter::Revoked) && without_successor == Some(true) {
            let message = "without_successor selects only certificates that are not revoked";
            return Err(OperationError::Invalid(message.to_owned()));
        }
        Ok(Self {
            name: text("name").map(|name| name.to_lowercase()),
            role: text("role"),
            requester: text("requester"),
            issuer: None,
            revoked_issuers: HashMap::new(),
            state: state.unwrap_or(StateFilter::Unexpired),
            expires_after: time("expires_after")?,
            expires_before: time("expires_before")?,
            without_successor: without_successor.unwrap_or(false),
            cursor: IndexKey(cursor.unwrap_or(0)),
            limit: limit.unwrap_or(DEFAULT_LIMIT),
        })
    }

    /// The expiries that it selects.
    pub(crate) fn expiries_ms(&self, now_ms: u64) -> RangeInclusive<u64> {
        let first_ms = self.expires_after.map_or(0, |bound| bound.time_ms(now_ms));
        let last_ms = self
            .expires_before
            .map_or(u64::MAX, |bound| bound.time_ms(now_ms));
        match self.state {
            StateFilter::Unexpired | StateFilter::Valid => first_ms.max(now_ms)..=last_ms,
            StateFilter::Expired => first_ms..=last_ms.min(now_ms.saturating_sub(1)),
            StateFilter::Revoked | StateFilter::All => first_ms..=last_ms,
        }
    }

    pub(crate) fn key_filter(&self, layout: &Layout) -> KeyFilter {
        let mut filter = KeyFilter::default();
        if let Some(name) = self.name.as_ref().filter(|name| !name.contains('*')) {
            filter.add_name(layout, name);
        }
        if let Some(role) = &self.role {
            filter.add_role(layout, role);
        }
        if let Some(requester) = &self.requester {
            filter.add_requester(layout, &search_key(requester));
        }
        filter
    }

    pub(crate) fn matches_issuer(&self, id: &str, list: &str) -> bool {
        self.issuer
            .as_deref()
            .is_none_or(|issuer| issuer == id || issuer == list)
    }

    /// Whether the filters on name, role and requester match. None matches a certificate that is not stored.
    pub(crate) fn matches(&self, stored: Option<&StoredCertificate>) -> bool {
        let Some(StoredCertificate {
            certificate,
            requester,
            ..
        }) = stored
        else {
            return self.name.is_none() && self.role.is_none() && self.requester.is_none();
        };
        let has_name = |glob: &String| {
            let mut names = certificate.names_and_subject();
            names.any(|name| matches_glob(glob, &name.to_lowercase()))
        };
        self.name.as_ref().is_none_or(has_name)
            && (self.role.is_none() || self.role == certificate.role)
            && self
                .requester
                .as_ref()
                .is_none_or(|identity| requester.has_key(identity))
    }
}

fn parse_with<T>(
    name: &str,
    value: Option<String>,
    expected: &str,
    parse: fn(&str) -> Option<T>,
) -> Result<Option<T>> {
    let invalid = || OperationError::Invalid(format!("{name} must be {expected}"));
    value.map(|value| parse(&value).ok_or_else(invalid)).transpose()
}

impl TimeBound {
    fn parse(text: &str) -> Option<Self> {
        if let Ok(time) = text.parse::<Timestamp>() {
            let time_ms = u64::try_from(time.as_millisecond()).unwrap_or(0);
            return Some(Self::At { time_ms });
        }
        let duration_ms = u64::try_from(parse_duration(text)?.as_millis()).ok()?;
        Some(Self::FromNow { duration_ms })
    }

    fn time_ms(self, now_ms: u64) -> u64 {
        match self {
            Self::At { time_ms } => time_ms,
            Self::FromNow { duration_ms } => now_ms.saturating_add(duration_ms),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::DAY_MS;

    fn parse(parameters: &[(&str, &str)]) -> Result<InventoryQuery> {
        InventoryQuery::parse(&|name| {
            let parameter = parameters.iter().find(|(other, _)| *other == name);
            parameter.map(|(_, value)| value.to_string())
        })
    }

    #[test]
    fn the_state_narrows_the_range_of_expiries() {
        let expiries = |state| {
            let parameters = [
                ("state", state),
                ("expires_after", "1970-01-01T00:00:01Z"),
                ("expires_before", "1d"),
            ];
            parse(&parameters).unwrap().expiries_ms(5000)
        };
        assert_eq!(expiries(""), 5000..=5000 + DAY_MS);
        assert_eq!(expiries("expired"), 1000..=4999);
        assert_eq!(expiries("all"), 1000..=5000 + DAY_MS);
    }

    #[test]
    fn an_error_names_the_parameter() {
        for name in &INVENTORY_PARAMETERS[3..] {
            let error = parse(&[(*name, "1001x")]).err().map(|error| error.to_string());
            assert!(error.is_some_and(|error| error.starts_with(name)), "{name}");
        }
    }
}
