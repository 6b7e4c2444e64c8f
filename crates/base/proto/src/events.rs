//! The wire types of the audit and change streams. A request is a query string, and an event is a CloudEvent
//! 1.0 in JSON. The schemas are in `docs/schemas`.
//!
//! | `type` | `data` |
//! |---|---|
//! | `dev.conclave.audit.` and the action | [`AuditEvent`], or lines in Vault's audit format |
//! | `dev.conclave.secret.` and the kind of change | [`ChangeEvent`] |
//! | `dev.conclave.stream.pruned` | [`PrunedEvent`] |
//! | `dev.conclave.stream.closing` | [`ClosingEvent`] |

use crate::audit_entry::AuditEntry;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The header of a stream's response that has the [`CloudEvent::source`] of its events.
pub const SOURCE_HEADER: &str = "x-conclave-source";

/// One event in a CloudEvents envelope.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CloudEvent<Data> {
    /// `1.0`
    pub specversion: String,
    /// Unique within its source. For an audit entry or a change, it is the audit sequence number.
    pub id: String,
    /// The stream and its cluster.
    pub source: String,
    #[serde(rename = "type")]
    pub kind: String,
    /// The secret's name, if the event is about one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// RFC 3339.
    pub time: String,
    pub data: Data,
}

/// An audit entry in a stream.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AuditEvent {
    /// Its leaf index in the audit log's Merkle tree. Unless the cluster was restored, that is the event's ID
    /// minus one.
    pub leaf: u64,
    #[serde(flatten)]
    pub record: AuditEntry,
}

/// A change to a secret. It includes neither the caller nor a value.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ChangeEvent {
    /// The secret's name.
    pub secret: String,
    /// The mount, unless it is the default mount.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<String>,
    /// The version that was created, activated or deleted. `None` if the change affects the whole secret.
    pub version: Option<u32>,
}

/// A range of events is missing because their audit entries were pruned, or were recorded as lost.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PrunedEvent {
    /// The ID of the first missing event.
    pub first: u64,
    /// The ID of the last missing event.
    pub last: u64,
}

/// The last event of a stream.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClosingEvent {
    pub reason: ClosingReason,
}

/// Why a stream ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClosingReason {
    /// The node is shutting down. Resume on another one.
    Stopping,
    /// The node was sealed. Resume on another one.
    Sealed,
    /// The node cannot read the audit log now. Resume on another one.
    Unavailable,
    /// The caller is no longer authenticated, or has lost the permission.
    Denied,
    /// All events before `until_ms` were sent.
    Finished,
}

/// The start and the filters of a stream. An unset filter matches everything.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StreamRequest {
    /// Start after the event with this ID; 0 starts at the beginning. Default: new events only. The
    /// `Last-Event-ID` header overrides it.
    pub after: Option<u64>,
    /// Start at this time.
    pub since_ms: Option<u64>,
    /// End the stream before this time.
    pub until_ms: Option<u64>,
    /// Only secrets whose names match this pattern, in which `*` matches anything.
    pub secret: Option<String>,
    /// Only this [`AuditEntry::action`].
    pub action: Option<String>,
    /// Only this [`AuditEntry::outcome`]. This filter and the following ones apply only to the audit stream.
    pub outcome: Option<String>,
    /// Only this principal.
    pub principal: Option<String>,
    /// Only this API.
    pub api: Option<String>,
    /// Only this subject, as named by the identity provider or the certificate.
    pub subject: Option<String>,
    /// Only this [purpose](crate::audit_entry::ToldAccess::purpose).
    pub purpose: Option<String>,
    /// Only this effect: `permit`, `deny` or `indeterminate`.
    pub effect: Option<String>,
    /// With `vault`, each event's `data` is a list of lines in the format of Vault's audit devices.
    pub format: Option<String>,
}

/// A stream's query string is invalid.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{parameter}: {reason}")]
pub struct QueryError {
    pub parameter: String,
    pub reason: &'static str,
}

impl<Data> CloudEvent<Data> {
    /// Creates an event without a subject.
    pub fn new(id: String, source: String, kind: String, time: Timestamp, data: Data) -> Self {
        Self {
            specversion: "1.0".to_owned(),
            id,
            source,
            kind,
            subject: None,
            time: format!("{time:.3}"),
            data,
        }
    }
}

impl PrunedEvent {
    /// The event's `type`.
    pub const KIND: &str = "dev.conclave.stream.pruned";
}

impl ClosingEvent {
    /// The event's `type`.
    pub const KIND: &str = "dev.conclave.stream.closing";
}

impl fmt::Display for ClosingReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Stopping => "the node is stopping",
            Self::Sealed => "the node is sealed",
            Self::Unavailable => "the node cannot read the audit log now",
            Self::Denied => "the caller no longer has permission",
            Self::Finished => "all events were sent",
        })
    }
}

impl StreamRequest {
    /// Parses a query string. Unknown and repeated parameters are errors.
    pub fn from_query(query: &str) -> Result<Self, QueryError> {
        let mut request = Self::default();
        for (parameter, value) in form_urlencoded::parse(query.as_bytes()) {
            let query_error = |reason| QueryError {
                // Truncate a long name; its start is enough to recognize it.
                parameter: parameter.chars().take(30).collect(),
                reason,
            };
            let number = || value.parse::<u64>().map_err(|_| query_error("must be a number"));
            let text = || value.clone().into_owned();
            let earlier = match &*parameter {
                "after" => request.after.replace(number()?).is_some(),
                "since_ms" => request.since_ms.replace(number()?).is_some(),
                "until_ms" => request.until_ms.replace(number()?).is_some(),
                "secret" => request.secret.replace(text()).is_some(),
                "action" => request.action.replace(text()).is_some(),
                "outcome" => request.outcome.replace(text()).is_some(),
                "principal" => request.principal.replace(text()).is_some(),
                "api" => request.api.replace(text()).is_some(),
                "subject" => request.subject.replace(text()).is_some(),
                "purpose" => request.purpose.replace(text()).is_some(),
                "effect" => request.effect.replace(text()).is_some(),
                "format" => request.format.replace(text()).is_some(),
                _ => return Err(query_error("is not known")),
            };
            if earlier {
                return Err(query_error("is given twice"));
            }
        }
        Ok(request)
    }

    /// The inverse of [`Self::from_query`].
    pub fn to_query(&self) -> String {
        let number = |number: Option<u64>| number.map(|number| number.to_string());
        let parameters = [
            ("after", number(self.after)),
            ("since_ms", number(self.since_ms)),
            ("until_ms", number(self.until_ms)),
            ("secret", self.secret.clone()),
            ("action", self.action.clone()),
            ("outcome", self.outcome.clone()),
            ("principal", self.principal.clone()),
            ("api", self.api.clone()),
            ("subject", self.subject.clone()),
            ("purpose", self.purpose.clone()),
            ("effect", self.effect.clone()),
            ("format", self.format.clone()),
        ];
        let pairs = parameters
            .into_iter()
            .filter_map(|(parameter, value)| Some((parameter, value?)));
        form_urlencoded::Serializer::new(String::new())
            .extend_pairs(pairs)
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn queries_are_read_strictly() {
        let request = StreamRequest::from_query("after=7&secret=dev%2F%2A&api=setec").unwrap();
        assert_eq!(
            (request.after, request.secret.as_deref(), request.api.as_deref()),
            (Some(7), Some("dev/*"), Some("setec"))
        );
        assert_eq!(StreamRequest::from_query(""), Ok(StreamRequest::default()));
        for (query, expected) in [
            ("after=x", "after: must be a number"),
            ("after=1&after=2", "after: is given twice"),
            ("since=1", "since: is not known"),
        ] {
            assert_eq!(
                StreamRequest::from_query(query).unwrap_err().to_string(),
                expected
            );
        }
    }

    proptest! {
        #[test]
        fn queries_round_trip(
            after: Option<u64>, until_ms: Option<u64>, secret: Option<String>, principal: Option<String>
        ) {
            let request = StreamRequest { after, until_ms, secret, principal, ..StreamRequest::default() };
            prop_assert_eq!(StreamRequest::from_query(&request.to_query()), Ok(request));
        }

        #[test]
        fn garbage_never_panics(query: String) {
            let _ = StreamRequest::from_query(&query);
        }
    }
}
