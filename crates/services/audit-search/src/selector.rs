//! A resolved selection, and the test whether an entry matches it.

use crate::{
    caller::{IdentityFilter, PrincipalFilter},
    invalid,
    location::{LocationFilter, SecretFilter},
    mounts::MountDirectory,
};
use conclave_audit::{AccessFilter, AuditEntry, PlainRecord, format_time_ms, parse_action, parse_outcome};
use conclave_cluster::model::{Action, OutcomeKind};
use conclave_identity::{ApiKind, Effect};
use conclave_proto::{audit_gap::AuditGap, audit_search::AuditSelection};
use conclave_service::operations::OperationError;
use conclave_types::{
    grants::Principal,
    name::{FullName, SecretName, StorePath},
};
use std::{collections::BTreeSet, sync::Arc};

/// A selection whose paths and names are resolved. [`AuditSearch::resolve`](crate::AuditSearch::resolve) returns it.
#[derive(Clone)]
pub struct Selector {
    pub(crate) location: LocationFilter,
    pub(crate) identity: Option<IdentityFilter>,
    pub(crate) principal: Option<PrincipalFilter>,
    /// The accessors and paths of the selected auth mounts.
    pub(crate) auth_mounts: Option<BTreeSet<String>>,
    pub(crate) actions: Vec<Action>,
    pub(crate) outcome: Option<OutcomeKind>,
    api: Option<ApiKind>,
    access: AccessFilter,
    /// The period in state time, once the selection is resolved.
    pub(crate) since_ms: Option<u64>,
    pub(crate) until_ms: Option<u64>,
    pub(crate) mounts: Arc<MountDirectory>,
    pub(crate) notices: Vec<String>,
    /// What could not be resolved with certainty.
    pub(crate) gaps: Vec<AuditGap>,
    /// Whether a result says that windows for repeated reads may have opened before the period.
    pub(crate) reports_earlier_windows: bool,
}

/// The maximum length of a filter's text.
const FILTER_BYTES_MAX: usize = 2048;

impl Selector {
    /// Fails if a selection is malformed. It reads no state, so it needs no authorization.
    pub fn check(selection: &AuditSelection) -> Result<(), OperationError> {
        Self::parse(selection).map(drop)
    }

    /// Parses the filters that do not depend on the state.
    pub(crate) fn parse(selection: &AuditSelection) -> Result<Self, OperationError> {
        for (field, text) in [
            ("namespace", &selection.namespace),
            ("mount", &selection.mount),
            ("identity", &selection.identity),
            ("auth_mount", &selection.auth_mount),
            ("principal", &selection.principal),
        ] {
            if text.as_ref().is_some_and(|text| text.len() > FILTER_BYTES_MAX) {
                return Err(invalid(field, format!("has more than {FILTER_BYTES_MAX} bytes")));
            }
        }
        if selection.all_mounts && selection.mount.is_some() {
            return Err(invalid("all_mounts", "cannot be combined with mount"));
        }
        if let (Some(since_ms), Some(until_ms)) = (selection.since_ms, selection.until_ms)
            && since_ms > until_ms
        {
            let (since, until) = (format_time_ms(since_ms), format_time_ms(until_ms));
            return Err(invalid(
                "since_ms",
                format!("the period starts at {since}, after its end at {until}"),
            ));
        }
        selection.secret.as_deref().map(SecretFilter::parse).transpose()?;
        let actions = selection.actions.iter();
        let actions = actions.map(|word| parse_action(word).ok_or_else(|| unknown_value("action")));
        Ok(Self {
            location: LocationFilter::default(),
            identity: selection
                .identity
                .as_deref()
                .map(IdentityFilter::parse)
                .transpose()?,
            principal: selection
                .principal
                .as_deref()
                .map(PrincipalFilter::parse)
                .transpose()?,
            auth_mounts: None,
            actions: Vec::from_iter(actions.collect::<Result<BTreeSet<_>, _>>()?),
            outcome: parse_word("outcome", &selection.outcome, parse_outcome)?,
            api: parse_word("api", &selection.api, ApiKind::named)?,
            access: AccessFilter {
                subject: selection.subject.clone(),
                purpose: selection.purpose.clone(),
                effect: parse_word("effect", &selection.effect, Effect::named)?,
            },
            since_ms: selection.since_ms,
            until_ms: selection.until_ms,
            mounts: Arc::default(),
            notices: Vec::new(),
            gaps: Vec::new(),
            reports_earlier_windows: true,
        })
    }

    /// Whether an entry matches all filters.
    pub fn matches(&self, entry: &AuditEntry) -> bool {
        self.matches_given(entry, KeyMatch::default())
    }

    /// Like [`Self::matches`], if the entry's keyed hashes already show that some filters match. An entry whose details are
    /// forged or cannot be decrypted is found only that way.
    pub(crate) fn matches_given(&self, entry: &AuditEntry, key_match: KeyMatch) -> bool {
        let details = entry.plain.as_ref().ok().and_then(Option::as_ref);
        let has_principal = |filter: &PrincipalFilter| {
            key_match.principal || details.is_some_and(|details| filter.matches(&details.principal))
        };
        let has_identity = |filter: &IdentityFilter| {
            key_match.identity || details.is_some_and(|details| filter.matches(details))
        };
        self.matches_plaintext(entry.time_ms, entry.action, entry.outcome)
            && (key_match.location
                || self.location.matches_all()
                || details.is_some_and(|details| self.location.matches(entry, details)))
            && self.principal.as_ref().is_none_or(has_principal)
            && self.identity.as_ref().is_none_or(has_identity)
            && self.matches_auth_mount(details)
            && self
                .api
                .is_none_or(|api| details.is_some_and(|details| details.api == api.as_str()))
            && self.access.matches(entry)
    }

    /// Whether the fields that are stored unencrypted match.
    pub(crate) fn matches_plaintext(&self, time_ms: u64, action: Action, outcome: OutcomeKind) -> bool {
        self.since_ms.is_none_or(|since_ms| time_ms >= since_ms)
            && self.until_ms.is_none_or(|until_ms| time_ms < until_ms)
            && self.selects_kind(action, outcome)
            && self.location.paths.may_match(time_ms, outcome)
    }

    /// The start of the part of the period in which entries can match.
    pub(crate) fn scan_since_ms(&self) -> Option<u64> {
        let until_ms = self.until_ms.unwrap_or(u64::MAX);
        let start_ms = self.location.paths.start_ms();
        self.since_ms.max(start_ms.map(|start_ms| start_ms.min(until_ms)))
    }

    /// Whether the period includes any time from `first_ms` through `last_ms`.
    pub fn overlaps(&self, first_ms: u64, last_ms: u64) -> bool {
        self.since_ms.is_none_or(|since_ms| since_ms <= last_ms)
            && self.until_ms.is_none_or(|until_ms| first_ms < until_ms)
    }

    /// Whether the filters on action and outcome match.
    pub(crate) fn selects_kind(&self, action: Action, outcome: OutcomeKind) -> bool {
        (self.actions.is_empty() || self.actions.contains(&action))
            && self
                .outcome
                .is_none_or(|selected_outcome| outcome == selected_outcome)
    }

    fn matches_auth_mount(&self, details: Option<&PlainRecord>) -> bool {
        let Some(names) = &self.auth_mounts else {
            return true;
        };
        let identity = details.and_then(|details| details.identity.as_deref());
        identity.is_some_and(|identity| {
            // Root tokens and those from before release 0.3 have only the path.
            let mut auth_mounts = identity
                .chain()
                .filter_map(|link| link.auth_accessor.as_ref().or(link.auth_mount.as_ref()));
            auth_mounts.any(|name| names.contains(name))
        })
    }

    /// Whether a secret matches the filters on namespace, mount and secret.
    pub fn matches_secret(&self, name: &FullName) -> bool {
        self.location.matches_secret(name)
    }

    /// The selected stores. `None`: all.
    pub fn stores(&self) -> Option<&BTreeSet<StorePath>> {
        self.location.stores.as_ref()
    }

    /// The selected name in each selected mount, and what it names as a path, whether or not they exist. `None` for a
    /// pattern, a key's name or no name.
    pub fn exact_secrets(&self) -> Option<Vec<FullName>> {
        let mut names = self.literal_secrets()?;
        names.extend(self.secrets_by_path()?);
        Some(names)
    }

    /// The secret that is meant even if it does not exist.
    pub fn single_secret(&self) -> Option<FullName> {
        let mut names = match self.location.is_printed_name {
            true => self.secrets_by_path()?,
            false => self.literal_secrets()?,
        };
        names.pop().filter(|_| names.is_empty())
    }

    /// Whether the filter on names starts with a mount, and so also selects the rest in that mount.
    pub fn has_secret_path(&self) -> bool {
        !self.location.secrets_by_path.is_empty()
    }

    /// Whether the identity is an accessor.
    pub fn has_accessor(&self) -> bool {
        matches!(self.identity, Some(IdentityFilter::Accessor(_)))
    }

    fn secrets_by_path(&self) -> Option<Vec<FullName>> {
        let secrets = self
            .location
            .secrets_by_path
            .iter()
            .filter(|(store, _)| self.location.has_store(store));
        let names = secrets.map(|(store, secret)| match secret {
            SecretFilter::Exact(name) => Some(store.secret(name.clone())),
            SecretFilter::Pattern(_) | SecretFilter::Key(_) => None,
        });
        names.collect()
    }

    pub(crate) fn literal_secrets(&self) -> Option<Vec<FullName>> {
        let Some(SecretFilter::Exact(name)) = &self.location.secret else {
            return None;
        };
        let full_name = |store: &StorePath| store.secret(name.clone());
        Some(match self.stores() {
            Some(stores) => stores
                .iter()
                .filter(|store| self.location.has_literal_name_in(store))
                .map(full_name)
                .collect(),
            None => {
                let mounts = self.mounts.iter().filter(|mount| mount.is_reportable());
                mounts.map(|mount| full_name(&mount.store)).collect()
            }
        })
    }

    /// The selected `creds/ROLE` of one mount that issues dynamic credentials. No secret has that name.
    pub fn role_credentials(&self) -> Option<FullName> {
        let by_path = self.location.secrets_by_path.iter();
        let mut names: Vec<_> = by_path.map(|(store, secret)| (store, secret)).collect();
        if names.is_empty() {
            let literal = self.location.secret.as_ref()?;
            names.extend(self.stores()?.iter().map(|store| (store, literal)));
        }
        // A path also selects the deleted mounts that had it.
        let is_deleted = |store: &StorePath| self.mounts.get(store).is_some_and(|mount| mount.is_deleted);
        names.retain(|(store, _)| !is_deleted(store));
        let [(store, SecretFilter::Key(name))] = names[..] else {
            return None;
        };
        // Of the mounts with keys, only those have an anchor.
        self.mounts.get(store)?.live.as_ref()?.mount.anchor?;
        let name = SecretName::copy_of(name)
            .ok()
            .filter(|_| name.starts_with("creds/") && !name.contains('*'))?;
        Some(store.secret(name))
    }

    /// The mounts as of the time when it was resolved.
    pub fn mounts(&self) -> &Arc<MountDirectory> {
        &self.mounts
    }

    /// What the user should know about how it was resolved. A scan's coverage includes these.
    pub fn notices(&self) -> &[String] {
        &self.notices
    }

    /// Replaces all filters on the caller with a set of principals.
    pub fn with_principals(&self, principals: impl IntoIterator<Item = Principal>) -> Self {
        Self {
            identity: None,
            principal: Some(PrincipalFilter::one_of(principals)),
            auth_mounts: None,
            ..self.clone()
        }
    }

    /// Replaces all filters on the caller with a set of identity index keys. `None` selects every caller.
    pub fn with_index_keys(&self, keys: Option<Vec<String>>) -> Self {
        let principal = None;
        Self {
            identity: keys.map(|keys| IdentityFilter::Indexed { keys, principal }),
            principal: None,
            auth_mounts: None,
            ..self.clone()
        }
    }

    /// Replaces the actions. Empty selects all.
    pub fn with_actions(&self, actions: &[Action]) -> Self {
        Self {
            actions: actions.to_vec(),
            ..self.clone()
        }
    }

    /// Replaces the filter on secrets' names.
    pub fn with_secret(&self, text: &str) -> Result<Self, OperationError> {
        let mut selector = self.clone();
        selector.location.select_secret(text, &self.mounts)?;
        Ok(selector)
    }

    /// Replaces the period with one in state time.
    pub fn with_period(&self, since_ms: Option<u64>, until_ms: Option<u64>) -> Self {
        Self {
            since_ms,
            until_ms,
            ..self.clone()
        }
    }

    /// Whether it depends on the identity in entries, which old ones lack.
    pub(crate) fn needs_identities(&self) -> bool {
        self.auth_mounts.is_some()
            || self
                .identity
                .as_ref()
                .is_some_and(IdentityFilter::needs_identities)
    }
}

/// The filters that an entry's keyed hashes match.
#[derive(Clone, Copy, Default)]
pub(crate) struct KeyMatch {
    pub(crate) location: bool,
    pub(crate) principal: bool,
    pub(crate) identity: bool,
}

fn parse_word<T>(
    field: &str,
    word: &Option<String>,
    parse: fn(&str) -> Option<T>,
) -> Result<Option<T>, OperationError> {
    let parse_result = word
        .as_deref()
        .map(|word| parse(word).ok_or_else(|| unknown_value(field)));
    parse_result.transpose()
}

fn unknown_value(field: &str) -> OperationError {
    invalid(field, "is not a known value")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_malformed_selection_is_an_error_that_names_the_field() {
        for (field, selection) in [
            ("action", json!({"actions": ["get", "fetch"]})),
            ("outcome", json!({"outcome": "Done"})),
            ("api", json!({"api": "ftp"})),
            ("effect", json!({"effect": "allow"})),
            ("principal", json!({"principal": "app"})),
            ("principal", json!({"principal": "app*"})),
            ("identity", json!({"identity": "person:ada"})),
            ("secret", json!({"secret": ""})),
            ("mount", json!({"mount": "m".repeat(3000)})),
            ("all_mounts", json!({"mount": "team", "all_mounts": true})),
            ("since_ms", json!({"since_ms": u64::MAX, "until_ms": 1})),
        ] {
            let error = Selector::check(&serde_json::from_value(selection).unwrap()).unwrap_err();
            assert!(error.to_string().contains(&format!(" {field}: ")), "{error}");
        }
    }
}
