//! The filter language of the audit log, and the messages of `POST audit/search`.

use crate::{
    audit_entry::AuditEntry,
    audit_gap::{AuditGap, GapKind},
    events::{QueryError, StreamRequest},
    identity::AuditIdentity,
};
use serde::{Deserialize, Serialize};

/// Selects audit entries for a search, a stream, an export or a report. All filters must match, and an unset one
/// matches everything. In a pattern, `*` matches any run of characters, including `/`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct AuditSelection {
    /// The namespace's path, or a pattern. `root` is the root namespace. Without `mount`, this selects all its mounts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// The mount's path, such as `team` or `team/`, a pattern, or its accessor. Deleted mounts count too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mount: Option<String>,
    /// Selects all mounts of all namespaces, or of `namespace` and its descendants.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub all_mounts: bool,
    /// The secret's name in its mount, or a pattern. Without the three fields above, it is in the default mount. If it
    /// starts with a mount, as `team/db` and `team//db` do, it also selects the rest in that mount.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// Who is behind the credential: `user:NAME`, `role:NAME`, `entity:ID`, `entity:NAME`, `device:NAME`, `key:NAME`,
    /// `tag:NAME`, a principal, a token's accessor, or the plain name of a person or application.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub identity: Option<String>,
    /// The auth mount at which the caller logged in, such as `userpass` or `auth/userpass/`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auth_mount: Option<String>,
    /// The principal, such as `cn:operator`, or a pattern, such as `token:userpass-ada/*`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub principal: Option<String>,
    /// Any of these [actions](AuditEntry::action).
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub actions: Vec<String>,
    /// This [outcome](AuditEntry::outcome).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<String>,
    /// This [API](AuditEntry::api).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub api: Option<String>,
    /// Entries at or after this time, in Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since_ms: Option<u64>,
    /// Entries before this time, in Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
    /// This subject, as named by the identity provider or the certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// This [purpose](crate::audit_entry::AccessDecision::purpose).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub purpose: Option<String>,
    /// This effect: `permit`, `deny` or `indeterminate`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub effect: Option<String>,
}

/// The body of `POST audit/search`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct AuditSearchRequest {
    /// The filters.
    pub selection: AuditSelection,
    /// The page size: 1 to 1000, default 100.
    pub limit: Option<usize>,
    /// The [`AuditSearchPage::next`] of the previous page.
    pub cursor: Option<String>,
    /// Newest first. Default false.
    pub newest_first: bool,
}

/// One page of a search. A page can be short or empty and still have a successor.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AuditSearchPage {
    /// The matching entries, in the requested order.
    pub records: Vec<AuditSearchEntry>,
    /// The cursor of the next page. `None` on the last page.
    pub next: Option<String>,
    /// What the search covers. Combine the values of all pages with [`AuditCoverage::merge`].
    pub coverage: AuditCoverage,
}

/// An audit entry with its caller's identity and its path.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AuditSearchEntry {
    /// The fields that `audit/list` returns.
    #[serde(flatten)]
    pub entry: AuditEntry,
    /// Who is behind the credential. `None` for certificate callers, and in entries from before identities were recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<AuditIdentity>,
    /// The namespace, mount and secret as users write them, such as `secret/team/prod/db`. It ends in a slash if the
    /// entry is about a whole mount. A moved mount has its current path, and a deleted one its last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The paths that the requests of an aggregated entry were about, if they differed. There may have been more.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<String>,
    /// Whether the entry is routine bookkeeping, which tables hide by default.
    #[serde(default)]
    pub is_internal: bool,
    /// If the entry counts earlier reads: the time of the last, in Unix milliseconds. The entry's own time is later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_read_ms: Option<u64>,
    /// What changed in a policy, group or other configuration, such as `member ada added`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<String>,
}

/// The period that a result covers, and what is missing from it. Times are Unix milliseconds.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct AuditCoverage {
    /// The start of the period: the requested one, or the time of the oldest available entry if that is later.
    pub since_ms: u64,
    /// The end of the period: the requested one, or the time of the query if that is earlier.
    pub until_ms: u64,
    /// The parts of the requested period whose entries were pruned and are not in a readable archive. If there are any,
    /// the result is incomplete.
    pub pruned: Vec<PrunedPeriod>,
    /// Whether part of the period comes from the archive.
    pub is_archive_used: bool,
    /// The time before which entries cannot be found by identity, if that affects the result.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub identities_since_ms: Option<u64>,
    /// Sentences to show to the user, for example that a mount was moved. They do not repeat the fields above.
    pub notices: Vec<String>,
    /// Everything that the result cannot know. Add to it with [`Self::add_gap`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub gaps: Vec<AuditGap>,
}

/// A period from which entries are missing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PrunedPeriod {
    /// Its start. `None`: the start of the log.
    pub since_ms: Option<u64>,
    /// Its end.
    pub until_ms: u64,
}

impl AuditSelection {
    /// Whether `secret` is set and refers to the default mount only because no mount was selected.
    pub fn implies_default_mount(&self) -> bool {
        self.secret.is_some() && self.namespace.is_none() && self.mount.is_none() && !self.all_mounts
    }

    /// Parses a stream's query string. The request has all its parameters, and the selection all filters. `action` is a
    /// comma-separated list. Unknown and repeated parameters are errors.
    pub fn from_stream_query(query: &str) -> Result<(StreamRequest, Self), QueryError> {
        let (mut selection, mut all_mounts) = (Self::default(), None);
        let mut others = form_urlencoded::Serializer::new(String::new());
        for (parameter, value) in form_urlencoded::parse(query.as_bytes()) {
            let field = match &*parameter {
                "namespace" => &mut selection.namespace,
                "mount" => &mut selection.mount,
                "all_mounts" => &mut all_mounts,
                "identity" => &mut selection.identity,
                "auth_mount" => &mut selection.auth_mount,
                _ => {
                    others.append_pair(&parameter, &value);
                    continue;
                }
            };
            if field.replace(value.into_owned()).is_some() {
                return Err(QueryError {
                    parameter: parameter.into_owned(),
                    reason: "is given twice",
                });
            }
        }
        let all_mounts = all_mounts.map_or(Ok(false), |text| text.parse());
        let request = StreamRequest::from_query(&others.finish())?;
        let actions = request.action.iter().flat_map(|list| list.split(','));
        let selection = Self {
            all_mounts: all_mounts.map_err(|_| QueryError {
                parameter: "all_mounts".to_owned(),
                reason: "must be true or false",
            })?,
            secret: request.secret.clone(),
            principal: request.principal.clone(),
            actions: actions.map(str::to_owned).collect(),
            outcome: request.outcome.clone(),
            api: request.api.clone(),
            since_ms: request.since_ms,
            until_ms: request.until_ms,
            subject: request.subject.clone(),
            purpose: request.purpose.clone(),
            effect: request.effect.clone(),
            ..selection
        };
        Ok((request, selection))
    }

    /// Copies the filters into `request`, where they replace those that are set in both. Returns it, with the query string
    /// of the filters that it has no fields for.
    pub fn to_stream_request(&self, request: StreamRequest) -> (StreamRequest, String) {
        let actions = (!self.actions.is_empty()).then(|| self.actions.join(","));
        let request = StreamRequest {
            since_ms: self.since_ms.or(request.since_ms),
            until_ms: self.until_ms.or(request.until_ms),
            secret: self.secret.clone().or(request.secret),
            action: actions.or(request.action),
            outcome: self.outcome.clone().or(request.outcome),
            principal: self.principal.clone().or(request.principal),
            api: self.api.clone().or(request.api),
            subject: self.subject.clone().or(request.subject),
            purpose: self.purpose.clone().or(request.purpose),
            effect: self.effect.clone().or(request.effect),
            after: request.after,
            format: request.format,
        };
        let others = [
            ("namespace", self.namespace.as_deref()),
            ("mount", self.mount.as_deref()),
            ("all_mounts", self.all_mounts.then_some("true")),
            ("identity", self.identity.as_deref()),
            ("auth_mount", self.auth_mount.as_deref()),
        ];
        let others = others
            .into_iter()
            .filter_map(|(name, value)| Some((name, value?)));
        let mut query = form_urlencoded::Serializer::new(String::new());
        (request, query.extend_pairs(others).finish())
    }
}

impl AuditSearchRequest {
    /// Requests the first page, oldest entries first.
    pub fn new(selection: AuditSelection) -> Self {
        Self {
            selection,
            ..Self::default()
        }
    }
}

impl From<AuditEntry> for AuditSearchEntry {
    /// Wraps an entry, without an identity or a path.
    fn from(entry: AuditEntry) -> Self {
        Self {
            entry,
            identity: None,
            path: None,
            paths: Vec::new(),
            is_internal: false,
            last_read_ms: None,
            summary: None,
        }
    }
}

impl AuditCoverage {
    /// Adds the coverage of another page or scan of the same period. The default value is neutral.
    pub fn merge(&mut self, other: Self) {
        if *self == Self::default() {
            *self = other;
            return;
        }
        if other == Self::default() {
            return;
        }
        self.since_ms = self.since_ms.min(other.since_ms);
        self.until_ms = self.until_ms.max(other.until_ms);
        self.is_archive_used |= other.is_archive_used;
        self.identities_since_ms = self.identities_since_ms.max(other.identities_since_ms);
        for period in other.pruned {
            self.add_pruned(period);
        }
        for notice in other.notices {
            self.add_notice(notice);
        }
        for gap in other.gaps {
            gap.add_to(&mut self.gaps);
        }
    }

    /// Adds a gap. For clients that do not know `gaps`, it is also added to `pruned` or to `notices`.
    pub fn add_gap(&mut self, gap: AuditGap) {
        match (gap.kind, gap.until_ms) {
            (GapKind::Pruned, Some(until_ms)) => self.add_pruned(PrunedPeriod {
                since_ms: gap.since_ms,
                until_ms,
            }),
            _ => self.add_notice(gap.text.clone()),
        }
        gap.add_to(&mut self.gaps);
    }

    /// Whether the result may lack facts, so that an empty one does not mean that nothing happened.
    pub fn has_gaps(&self) -> bool {
        !self.gaps.is_empty() || !self.pruned.is_empty() || self.identities_since_ms.is_some()
    }

    /// Adds a pruned period. One with the same start is extended.
    pub fn add_pruned(&mut self, period: PrunedPeriod) {
        match self
            .pruned
            .iter_mut()
            .find(|existing_period| existing_period.since_ms == period.since_ms)
        {
            Some(existing_period) => existing_period.until_ms = existing_period.until_ms.max(period.until_ms),
            None => self.pruned.push(period),
        }
    }

    /// Adds a notice, unless it is already there.
    pub fn add_notice(&mut self, notice: String) {
        if !self.notices.contains(&notice) {
            self.notices.push(notice);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_selection_survives_a_query_string() {
        let selection = AuditSelection {
            namespace: Some("a/b".into()),
            mount: Some("team*".into()),
            all_mounts: true,
            secret: Some("=x&y".into()),
            identity: Some("user:ada".into()),
            auth_mount: Some("userpass".into()),
            actions: vec!["get".into(), "put".into()],
            until_ms: Some(7),
            ..AuditSelection::default()
        };
        let (request, others) = selection.to_stream_request(StreamRequest::default());
        let query = format!("{}&{others}", request.to_query());
        assert_eq!(
            AuditSelection::from_stream_query(&query),
            Ok((request, selection))
        );
        for query in ["mount=a&mount=b", "all_mounts=1", "mounts=a"] {
            assert!(AuditSelection::from_stream_query(query).is_err(), "{query}");
        }
    }

    #[test]
    fn merged_coverage_keeps_every_gap_once() {
        let page = |until_ms| AuditCoverage {
            since_ms: until_ms,
            until_ms: 100,
            pruned: vec![PrunedPeriod {
                since_ms: None,
                until_ms,
            }],
            notices: vec!["moved".into()],
            ..AuditCoverage::default()
        };
        let mut all = AuditCoverage::default();
        all.merge(page(10));
        all.merge(page(20));
        assert_eq!(
            all,
            AuditCoverage {
                since_ms: 10,
                ..page(20)
            }
        );
    }
}
