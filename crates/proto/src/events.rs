//! What the streams take and send, shared by server and client: a request is a query, an event is a
//! CloudEvent (1.0) in JSON. The schemas are in `docs/schemas`.
//!
//! | `type` | `data` |
//! |---|---|
//! | `dev.conclave.audit.` and the action | [`AuditEvent`], or what Vault's audit devices write |
//! | `dev.conclave.secret.` and what became of it | [`ChangeEvent`] |
//! | `dev.conclave.stream.pruned` | [`PrunedEvent`] |
//! | `dev.conclave.stream.closing` | [`ClosingEvent`] |

use crate::audit_entry::AuditEntry;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::fmt;

/// One event, in CloudEvents' envelope.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CloudEvent<Data> {
    /// `1.0`
    pub specversion: String,
    /// Unique for its source: of a record, its number.
    pub id: String,
    /// The stream and its cluster.
    pub source: String,
    #[serde(rename = "type")]
    pub kind: String,
    /// The secret's name, where it is about one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// RFC 3339.
    pub time: String,
    pub data: Data,
}

/// An audit record.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AuditEvent {
    /// Its leaf in the audit's tree. Before any restore that is the event's number less one.
    pub leaf: u64,
    #[serde(flatten)]
    pub record: AuditEntry,
}

/// A secret was changed. Who did it is not told, nor any value.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ChangeEvent {
    /// Its name.
    pub secret: String,
    /// The store that it lies in, where that is not setec's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<String>,
    /// The version that was made, activated or deleted; `None`: it was about the whole secret.
    pub version: Option<u32>,
}

/// Events that would have followed were pruned with the audit.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PrunedEvent {
    /// The number of the first that is gone.
    pub first: u64,
    /// The number of the last.
    pub last: u64,
}

/// The stream ends.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClosingEvent {
    pub reason: ClosingReason,
}

/// Why a stream ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClosingReason {
    /// The node is stopping: go on at another.
    Stopping,
    /// The node has no keys any more: go on at another.
    Sealed,
    /// The node cannot read the records now: go on at another.
    Unavailable,
    /// The caller is not known any more, or has no right to this any more.
    Denied,
    /// Everything before `until_ms` was told.
    Finished,
}

/// Which events are wanted. What is left out is left open.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StreamRequest {
    /// After the event with this number; 0: from the beginning. Default: from now on. The header
    /// `Last-Event-ID` outranks it.
    pub after: Option<u64>,
    /// From this time on.
    pub since_ms: Option<u64>,
    /// Before this time: the stream ends there.
    pub until_ms: Option<u64>,
    /// About secrets whose names match this pattern, in which `*` stands for anything.
    pub secret: Option<String>,
    /// Of this action, in the words of [`AuditEntry::action`].
    pub action: Option<String>,
    /// With this outcome, in the words of [`AuditEntry::outcome`]. Only of the audit, as the next two.
    pub outcome: Option<String>,
    /// By this principal.
    pub principal: Option<String>,
    /// By this API.
    pub api: Option<String>,
    /// By this subject, as whoever identified it says that.
    pub subject: Option<String>,
    /// For this purpose, in the words of [`AuditEntry::purpose`].
    pub purpose: Option<String>,
    /// With this effect: `permit`, `deny` or `indeterminate`.
    pub effect: Option<String>,
    /// `vault`: `data` is a list of what Vault's audit devices write of the record.
    pub format: Option<String>,
}

/// Why a query is none for a stream.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{parameter}: {reason}")]
pub struct QueryError {
    pub parameter: String,
    pub reason: &'static str,
}

impl<Data> CloudEvent<Data> {
    /// An event of this time.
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
    /// Its `type`.
    pub const KIND: &str = "dev.conclave.stream.pruned";
}

impl ClosingEvent {
    /// Its `type`.
    pub const KIND: &str = "dev.conclave.stream.closing";
}

impl fmt::Display for ClosingReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Stopping => "the node is stopping",
            Self::Sealed => "the node is sealed",
            Self::Unavailable => "the node cannot read its records now",
            Self::Denied => "the caller has no right to it any more",
            Self::Finished => "all was told",
        })
    }
}

impl StreamRequest {
    /// Reads a query strictly.
    pub fn from_query(query: &str) -> Result<Self, QueryError> {
        let mut request = Self::default();
        for (parameter, value) in form_urlencoded::parse(query.as_bytes()) {
            let refused = |reason| QueryError {
                // Whoever sends a long one knows how it begins.
                parameter: parameter.chars().take(30).collect(),
                reason,
            };
            let number = || value.parse::<u64>().map_err(|_| refused("must be a number"));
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
                _ => return Err(refused("is not known")),
            };
            if earlier {
                return Err(refused("is there twice"));
            }
        }
        Ok(request)
    }

    /// The inverse.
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
        let given = parameters
            .into_iter()
            .filter_map(|(parameter, value)| Some((parameter, value?)));
        form_urlencoded::Serializer::new(String::new())
            .extend_pairs(given)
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
        for (query, said) in [
            ("after=x", "after: must be a number"),
            ("after=1&after=2", "after: is there twice"),
            ("since=1", "since: is not known"),
        ] {
            assert_eq!(StreamRequest::from_query(query).unwrap_err().to_string(), said);
        }
    }

    proptest! {
        #[test]
        fn queries_come_back(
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
