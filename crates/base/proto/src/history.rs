//! The messages of the `history/` routes, and the headers that group requests into one change or make one conditional.
//!
//! A *change* is what one request or one command did. It has an *event* for each step that changed an object. Times are
//! dates in Unix milliseconds.

use crate::{identity::AuditIdentity, store::Location};
use http::HeaderMap;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};

/// The request header with a [`ChangeLabel`].
pub const CHANGE_HEADER: &str = "x-conclave-change";
/// The request header with the [`ConfigurationEvent::state`] that an object must still have. It applies to a write that
/// changes that object.
pub const IF_STATE_HEADER: &str = "x-conclave-if-state";

/// What a request's headers say about its change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChangeOptions {
    pub label: Option<ChangeLabel>,
    /// See [`IF_STATE_HEADER`].
    pub if_state: Option<String>,
}

impl ChangeOptions {
    /// The length of a [`ConfigurationEvent::state`]: the object's ID, and a digest of the same length.
    pub const STATE_DIGITS: usize = 32;

    /// `None` if a header is malformed or repeated, and `Some(None)` if there is none.
    pub fn parse(headers: &HeaderMap) -> Option<Option<Self>> {
        fn single<T>(headers: &HeaderMap, name: &str, parse: fn(&[u8]) -> Option<T>) -> Option<Option<T>> {
            let mut values = headers.get_all(name).iter();
            match (values.next(), values.next()) {
                (None, _) => Some(None),
                (Some(value), None) => parse(value.as_bytes()).map(Some),
                (Some(_), Some(_)) => None,
            }
        }
        let label = single(headers, CHANGE_HEADER, ChangeLabel::parse)?;
        let if_state = single(headers, IF_STATE_HEADER, |state| {
            let is_valid = state.len() == Self::STATE_DIGITS && state.iter().all(u8::is_ascii_hexdigit);
            is_valid.then(|| String::from_utf8_lossy(state).to_ascii_lowercase())
        })?;
        Some((label.is_some() || if_state.is_some()).then_some(Self { label, if_state }))
    }
}

/// What makes several requests of one caller a single change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChangeLabel {
    /// Random text, which each of the requests repeats.
    pub key: String,
    /// The command, such as `import env`.
    pub title: String,
}

impl ChangeLabel {
    pub const KEY_BYTES_MAX: usize = 64;
    pub const TITLE_BYTES_MAX: usize = 100;

    /// A label with a random key. The title is cut to its limit, and other characters than printable ASCII become `?`.
    pub fn new(title: &str) -> Self {
        let printable = |character: char| {
            if matches!(character, ' '..='~') {
                character
            } else {
                '?'
            }
        };
        Self {
            key: format!(
                "{:032x}",
                u128::from_be_bytes(conclave_types::random::random_bytes())
            ),
            title: title.chars().take(Self::TITLE_BYTES_MAX).map(printable).collect(),
        }
    }

    /// Parses the header's value: the key, and optionally a space and the title.
    pub fn parse(header: &[u8]) -> Option<Self> {
        let text = str::from_utf8(header).ok()?;
        let (key, title) = text.split_once(' ').unwrap_or((text, ""));
        let is_valid = (1..=Self::KEY_BYTES_MAX).contains(&key.len())
            && title.len() <= Self::TITLE_BYTES_MAX
            && text.bytes().all(|byte| matches!(byte, b' '..=b'~'));
        is_valid.then(|| Self {
            key: key.to_owned(),
            title: title.to_owned(),
        })
    }

    pub fn to_header(&self) -> String {
        format!("{} {}", self.key, self.title).trim_end().to_owned()
    }
}

/// The request of `history/list`. All conditions must hold.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct HistoryQuery {
    /// Only events at or after this time.
    pub since_ms: Option<u64>,
    /// Only events before this time.
    pub until_ms: Option<u64>,
    /// Only the change with this ID.
    pub change: Option<String>,
    /// Only secrets.
    pub secrets: Option<SecretFilter>,
    /// Only configuration.
    pub configuration: Option<ConfigurationFilter>,
    /// The most changes in the page: at most [`Self::LIMIT_MAX`], and by default [`Self::LIMIT_DEFAULT`].
    pub limit: Option<usize>,
    /// The most events that are listed of each change. The others are only counted. By default, all are listed.
    pub events_per_change: Option<usize>,
    /// The [`HistoryPage::next`] of the previous page.
    pub after: Option<String>,
}

impl HistoryQuery {
    pub const LIMIT_DEFAULT: usize = 50;
    pub const LIMIT_MAX: usize = 1_000;
}

/// Selects secrets in one mount.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct SecretFilter {
    pub location: Location,
    /// The name that the secret had before or after the event.
    pub name: Option<String>,
    /// The start of that name.
    pub prefix: String,
}

/// Selects configuration. An absent field matches everything.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct ConfigurationFilter {
    /// The namespace's path from the root namespace, whose own is empty.
    pub namespace: Option<String>,
    /// See [`ConfigurationEvent::kind`].
    pub kind: Option<String>,
    /// See [`ConfigurationEvent::mount`].
    pub mount: Option<String>,
    /// The object's name at the event, ignoring ASCII case.
    pub name: Option<String>,
    /// See [`ConfigurationEvent::object`].
    pub object: Option<String>,
}

/// The changes of one stretch of history, newest first.
///
/// A request reads a bounded stretch, so a page can be empty and still have a `next`. A change can continue on later pages.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct HistoryPage {
    pub changes: Vec<HistoryChange>,
    pub next: Option<String>,
    /// What history cannot know about the requested period. Every page has all of them.
    pub gaps: Vec<HistoryGap>,
    /// Whether the caller lacks `audit`. The page then has only the objects that the caller may read now, and only the
    /// caller's own changes have an author.
    pub is_restricted: bool,
    /// Whether the query may select events in this stretch that the caller may not see. It is false for a query by name.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_hidden_events: bool,
    /// By the ID of a group that the caller may read: the IDs of the parents that lost it in this stretch, and whose events
    /// are hidden. A read of a group shows the IDs of its parents too.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub hidden_parents: BTreeMap<String, BTreeSet<String>>,
}

/// The events of a change in one page.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct HistoryChange {
    /// 16 hexadecimal digits.
    pub id: String,
    /// The time of its newest event in the page.
    pub time_ms: u64,
    /// The [`ChangeLabel::title`], which the caller chose.
    pub title: Option<String>,
    pub author: Option<HistoryAuthor>,
    /// The number of its events in the page, including those that are not listed.
    pub event_count: usize,
    /// Newest first.
    pub events: Vec<HistoryEvent>,
}

/// Who made a change, as in its audit entries.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct HistoryAuthor {
    /// The name to show.
    pub name: String,
    pub principal: String,
    pub identity: Option<AuditIdentity>,
    pub api: String,
    pub remote: String,
}

/// What one step did to one object. It has either `secret` or `configuration`.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct HistoryEvent {
    pub time_ms: u64,
    /// The ID by which the audit log finds the request.
    pub request_id: String,
    /// The object as people name it, such as `prod/db` or `policy web`.
    pub subject: String,
    /// What happened to it, such as `member ada added`.
    pub summary: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<SecretEvent>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub configuration: Option<ConfigurationEvent>,
}

/// A change of a secret's state. It has neither values nor metadata.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct SecretEvent {
    /// The secret's permanent ID. One that is created again under the same name has another.
    pub id: String,
    /// Where its mount is now. `None` if the mount was removed, or is not a KV mount.
    pub location: Option<Location>,
    /// Its name after the event, or its present name if the caller may not read that one.
    pub name: String,
    /// Its name before a move, if the caller may read that name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_name: Option<String>,
    pub action: SecretAction,
    /// Whether the step created the secret.
    pub is_new: bool,
    /// The versions that were added or changed.
    pub versions: Vec<u32>,
    pub active_before: Option<u32>,
    pub active_after: Option<u32>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum SecretAction {
    /// The secret was created without a version.
    Create,
    /// A version was added. It was staged unless it is `active_after`.
    Put,
    Activate,
    EnableVersions,
    DisableVersions,
    SoftDeleteVersions,
    UndeleteVersions,
    DestroyVersions,
    /// The secret's deletion was scheduled. It can be restored until then.
    ScheduleDeletion,
    Restore,
    Destroy,
    Move,
    /// The metadata or settings of the secret or of `versions` changed.
    Configure,
}

/// A change of a policy, role, group, person, mount or namespace.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct ConfigurationEvent {
    /// Identifies the object. It differs for the same path in another mount or namespace.
    pub object: String,
    /// The value of [`IF_STATE_HEADER`] that requires the object to be as this event left it.
    pub state: String,
    /// The current path of the object's namespace, which is empty for the root namespace. `None` if it was deleted.
    pub namespace: Option<String>,
    /// The current path of the object's mount in that namespace, such as `auth/approle/`, if it has one that still exists.
    pub mount: Option<String>,
    /// The path in that namespace at which Vault's API reads and writes the object now. `None` if its mount or namespace is gone.
    pub path: Option<String>,
    /// `policy`, `password policy`, `group`, `person`, `user`, `role`, `mapping`, `settings`, `mount` or `namespace`.
    pub kind: String,
    pub name: String,
    #[serde(flatten)]
    pub difference: ObjectDifference,
}

/// An object before and after a step. The fields have the names and forms of Vault's API.
#[derive(Clone, PartialEq, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct ObjectDifference {
    /// `None` if it did not exist.
    pub before: Option<Map<String, Value>>,
    /// `None` if it was deleted.
    pub after: Option<Map<String, Value>>,
    /// The changes of its lists of members, by field. `before` and `after` do not have those fields.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub members: BTreeMap<String, MemberDifference>,
    /// The passwords and other secret fields that were set, changed or removed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub secret_fields: Vec<String>,
    /// Whether the contents were too large or unreadable. `before` and `after` then only show whether the object existed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_incomplete: bool,
}

/// The members that a step added and removed: their IDs, and their names at that time.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct MemberDifference {
    pub added: BTreeMap<String, String>,
    pub removed: BTreeMap<String, String>,
}

/// A period about which history knows nothing, or not everything.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize, Serialize)]
pub struct HistoryGap {
    /// `None`: since the cluster was created.
    pub from_ms: Option<u64>,
    pub until_ms: u64,
    /// `upgrade`, `age`, `size`, `restore`, `misdated` or `unreadable`.
    pub cause: String,
    /// A sentence for people, with those times.
    pub message: String,
}

impl HistoryGap {
    /// Updates the gaps of the pages so far with those of the next page. Every page has the current state of each gap, except
    /// that only the page with the unreadable events reports them.
    pub fn merge(gaps: &mut Vec<Self>, page_gaps: Vec<Self>) {
        gaps.retain(|gap| gap.cause == "unreadable" && !page_gaps.contains(gap));
        gaps.extend(page_gaps);
    }
}

/// The request of `history/retention`, which changes the fields that are present, and its response, which has all.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct HistoryRetention {
    pub keep_days: Option<u32>,
    /// Secrets and configuration each have this much space.
    pub limit_bytes: Option<u64>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreadable_events_stay_a_gap_after_later_pages() {
        let gap = |cause: &str, until_ms| HistoryGap {
            from_ms: None,
            until_ms,
            cause: cause.to_owned(),
            message: String::new(),
        };
        let mut gaps = vec![gap("age", 1), gap("unreadable", 5), gap("unreadable", 7)];
        HistoryGap::merge(&mut gaps, vec![gap("age", 2), gap("unreadable", 7)]);
        assert_eq!(gaps, [gap("unreadable", 5), gap("age", 2), gap("unreadable", 7)]);
    }

    #[test]
    fn a_label_survives_its_header() {
        for title in ["", "import env", "né\n", &"x".repeat(500)] {
            let label = ChangeLabel::new(title);
            assert_eq!(ChangeLabel::parse(label.to_header().as_bytes()), Some(label));
        }
    }

    #[test]
    fn a_malformed_label_is_rejected() {
        for header in [
            "",
            " title",
            "key\ttitle",
            "kéy",
            &"k".repeat(65),
            &format!("k {}", "t".repeat(101)),
        ] {
            assert_eq!(ChangeLabel::parse(header.as_bytes()), None, "{header:?}");
        }
    }
}
