//! Finds the credentials that an identity created or unwrapped, those that they created or unwrapped, and so on.
//!
//! The search ignores the start of the report's period, because an older token can be used within it.

use super::{
    Exposure,
    acme::{self, BindingKeys},
    credential_entries::{
        created_secret_id, created_wrapping_token, credential_name, is_own_creation, issued_principal,
        recorded_secret_id, spent_wrapping_token,
    },
    unfollowed::Unfollowed,
    wrapping::WrappingTokens,
};
use crate::{ReportError, ReportOutput, log_scan::scan_log};
use conclave_audit::{PlainRecord, format_time_ms};
use conclave_audit_search::{FoundEntry, Selector};
use conclave_cluster::model::Action;
use conclave_proto::{
    audit_gap::{AuditGap, GapKind},
    audit_search::AuditCoverage,
    identity::AuditIdentity,
};
use conclave_types::grants::Principal;
use std::{collections::BTreeSet, iter, mem, ops::Range};

/// The credentials that descend from an identity.
#[derive(Default)]
pub(super) struct Descendants {
    principals: BTreeSet<String>,
    /// The accessors of the secret IDs.
    secret_ids: BTreeSet<String>,
    pub binding_keys: BindingKeys,
    pub wrapping_tokens: WrappingTokens,
    /// Whether the identity is the accessor of a wrapping token or a secret ID, which are no callers.
    pub is_root_indirect: bool,
    /// The credentials whose requests are still to be scanned.
    next: Generation,
    unfollowed: Unfollowed,
    is_truncated: bool,
    /// The end of the last pruned period, in Unix milliseconds.
    pruned_until_ms: Option<u64>,
}

#[derive(Default, PartialEq)]
struct Generation {
    principals: Vec<Principal>,
    secret_ids: BTreeSet<String>,
    /// The wrapping tokens that were unwrapped or rewrapped.
    spent_tokens: BTreeSet<String>,
    /// The wrapping tokens that rewrapping gave. They can be unwrapped without a token.
    rewrapped_tokens: BTreeSet<String>,
}

/// The progress of the scans after the first, whose number is not known in advance.
pub(super) const SEARCH_PROGRESS: Range<u64> = 200..200;
/// The maximum number of credentials to follow.
const DESCENDANTS_MAX: usize = 100_000;
/// The maximum length of a chain of credentials. Each generation takes a few scans.
const GENERATIONS_MAX: usize = 64;
/// The number of index keys that one scan selects.
const INDEX_KEYS_PER_SCAN: usize = 1_000;
/// The actions of the entries that create or unwrap a credential.
const CREATING_ACTIONS: [Action; 4] = [Action::Grant, Action::Login, Action::Operate, Action::Redeem];

impl Descendants {
    pub(super) fn find(exposure: &Exposure, output: &mut ReportOutput) -> Result<Self, ReportError> {
        let mut descendants = Self::default();
        let is_token = descendants.scan_callers(exposure, None, output)?;
        if let Some(accessor) = exposure.accessor().filter(|_| !is_token) {
            descendants.add_indirect_root(exposure, accessor, output)?;
        }
        for _ in 1..GENERATIONS_MAX {
            let generation = mem::take(&mut descendants.next);
            if generation == Generation::default() {
                break;
            }
            descendants.scan_generation(exposure, generation, output)?;
        }
        descendants.is_truncated |= descendants.next != Generation::default();
        // An account creates no further credentials but certificates.
        let accounts = descendants.binding_keys.find_accounts(exposure, output)?;
        descendants.principals.extend(accounts);
        let role_ids = mem::take(&mut descendants.unfollowed.pending_role_ids);
        for path in role_ids.find_sufficient(exposure, output)? {
            descendants.unfollowed.role_ids.add(path);
        }
        Ok(descendants)
    }

    fn scan_generation(
        &mut self,
        exposure: &Exposure,
        mut generation: Generation,
        output: &mut ReportOutput,
    ) -> Result<(), ReportError> {
        let principals = generation.principals.iter().map(Principal::as_str);
        let exchanges = exchange_selectors(&exposure.history, &generation.secret_ids, principals);
        if !generation.principals.is_empty() {
            self.scan_callers(exposure, Some(generation.principals), output)?;
        }
        for selector in exchanges {
            let selector = selector.with_actions(&[Action::Grant, Action::Login]);
            scan_log(
                &exposure.snapshot,
                &selector,
                output,
                SEARCH_PROGRESS,
                &mut |hit, details, _| {
                    self.add_created(hit, details);
                    Ok(())
                },
            )?;
        }
        let mut wrapping_tokens = mem::take(&mut self.wrapping_tokens);
        let mut follow = |hit: &FoundEntry, details: &PlainRecord| self.add_created(hit, details);
        if !generation.rewrapped_tokens.is_empty() {
            let spent_tokens =
                wrapping_tokens.find_uses(exposure, generation.rewrapped_tokens, output, &mut follow)?;
            generation.spent_tokens.extend(spent_tokens);
        }
        wrapping_tokens.find_contents(exposure, generation.spent_tokens, output, &mut follow)?;
        self.wrapping_tokens = wrapping_tokens;
        Ok(())
    }

    /// Scans the requests of these principals, or with `None` of the identity. Returns whether an entry creates the
    /// token whose accessor the identity is.
    fn scan_callers(
        &mut self,
        exposure: &Exposure,
        principals: Option<Vec<Principal>>,
        output: &mut ReportOutput,
    ) -> Result<bool, ReportError> {
        let is_identity = principals.is_none();
        let (callers, progress) = match principals {
            Some(principals) => (exposure.history.with_principals(principals), SEARCH_PROGRESS),
            None => (exposure.history.clone(), 0..SEARCH_PROGRESS.end),
        };
        let callers = callers.with_actions(&[&CREATING_ACTIONS[..], &Unfollowed::ACTIONS[..]].concat());
        let mut is_token = false;
        let coverage = scan_log(
            &exposure.snapshot,
            &callers,
            output,
            progress,
            &mut |hit, details, _| {
                // The token of a login has the identity of that login, so it is found without its principal. A role can
                // have millions of them.
                let has_same_identity = is_identity
                    && hit.entry.action == Action::Login
                    && details.principal != exposure.identity;
                if is_own_creation(&exposure.identity, details) {
                    is_token = true;
                } else if !has_same_identity {
                    self.add_request(hit, details);
                }
                Ok(())
            },
        )?;
        let pruned_until_ms = coverage.pruned.iter().map(|period| period.until_ms);
        self.pruned_until_ms = self.pruned_until_ms.max(pruned_until_ms.max());
        Ok(is_token)
    }

    /// Follows the identity as a secret ID or a wrapping token, if it is one.
    fn add_indirect_root(
        &mut self,
        exposure: &Exposure,
        accessor: &str,
        output: &mut ReportOutput,
    ) -> Result<(), ReportError> {
        let accessors = BTreeSet::from([accessor.to_owned()]);
        let mut wrapping_tokens = mem::take(&mut self.wrapping_tokens);
        let (mut has_creation, mut has_login) = (false, false);
        for selector in exchange_selectors(&exposure.history, &accessors, iter::empty()) {
            let selector = selector.with_actions(&[Action::Grant, Action::Login]);
            scan_log(
                &exposure.snapshot,
                &selector,
                output,
                SEARCH_PROGRESS,
                &mut |hit, _, _| {
                    has_creation |= hit.entry.action == Action::Grant;
                    has_login |= hit.entry.action == Action::Login;
                    Ok(())
                },
            )?;
        }
        if has_creation || has_login {
            self.add_secret_id(accessor);
            if !has_creation {
                self.unfollowed.secret_ids.add(format!("secret-id {accessor}"));
            }
        } else {
            // This also finds a secret ID that is older than the index.
            let mut follow = |hit: &FoundEntry, details: &PlainRecord| self.add_created(hit, details);
            let spent_tokens = wrapping_tokens.find_uses(exposure, accessors, output, &mut follow)?;
            self.next.spent_tokens.extend(spent_tokens);
        }
        self.is_root_indirect =
            self.secret_ids.contains(accessor) || !wrapping_tokens.command_times_ms().is_empty();
        self.wrapping_tokens = wrapping_tokens;
        Ok(())
    }

    /// Adds what a request of the identity or a descendant gave it.
    fn add_request(&mut self, hit: &FoundEntry, details: &PlainRecord) {
        let is_rewrap = || {
            let request = details.asked.as_ref();
            request.is_some_and(|request| {
                request.path.starts_with("sys/wrapping/") && request.path != "sys/wrapping/wrap"
            })
        };
        let (accessors, accessor) = match (
            spent_wrapping_token(hit, details),
            created_wrapping_token(hit, details),
        ) {
            (Some(accessor), _) => (&mut self.next.spent_tokens, accessor),
            (_, Some(accessor)) if is_rewrap() => (&mut self.next.rewrapped_tokens, accessor),
            _ if Unfollowed::ACTIONS.contains(&hit.entry.action) => {
                return self.unfollowed.add_auth_request(hit, details);
            }
            _ => return self.add_created(hit, details),
        };
        if accessors.len() < DESCENDANTS_MAX {
            accessors.insert(accessor.to_owned());
        } else {
            self.is_truncated = true;
        }
    }

    /// Adds the credential that an entry creates.
    fn add_created(&mut self, hit: &FoundEntry, details: &PlainRecord) {
        if let Some(accessor) = created_secret_id(hit, details) {
            self.add_secret_id(accessor);
            self.unfollowed.pending_role_ids.add_secret_id(details);
            if recorded_secret_id(details).is_none() {
                let name = credential_name(hit, details).unwrap_or_default();
                self.unfollowed.secret_ids.add(name);
            }
        } else if let Some(id) = acme::created_key(hit, details) {
            if self.has_capacity() {
                self.binding_keys.add(id, hit.entry.time_ms);
            }
        } else if let Some(principal_text) = issued_principal(details) {
            if let Ok(principal) = principal_text.parse()
                && self.has_capacity()
                && self.principals.insert(principal_text.to_owned())
            {
                self.next.principals.push(principal);
            }
        } else if details.identity.is_none() && hit.entry.action != Action::Redeem {
            let detail = details.detail.as_deref().unwrap_or_default();
            self.unfollowed.unnamed_tokens += u64::from(detail.starts_with("token "));
        }
    }

    fn add_secret_id(&mut self, accessor: &str) {
        if self.has_capacity() && self.secret_ids.insert(accessor.to_owned()) {
            self.next.secret_ids.insert(accessor.to_owned());
        }
    }

    fn has_capacity(&mut self) -> bool {
        let has_capacity =
            self.principals.len() + self.secret_ids.len() + self.binding_keys.count() < DESCENDANTS_MAX;
        self.is_truncated |= !has_capacity;
        has_capacity
    }

    pub(super) fn principal_count(&self) -> usize {
        self.principals.len()
    }

    pub(super) fn contains(&self, principal: &str) -> bool {
        self.principals.contains(principal)
    }

    pub(super) fn principals(&self) -> impl Iterator<Item = Principal> {
        self.principals.iter().filter_map(|text| text.parse().ok())
    }

    pub(super) fn secret_ids(&self) -> &BTreeSet<String> {
        &self.secret_ids
    }

    /// Narrows a selector to the entries in which a descendant is exchanged for another credential.
    pub(super) fn exchanges(&self, selector: &Selector) -> Vec<Selector> {
        exchange_selectors(
            selector,
            &self.secret_ids,
            self.principals.iter().map(String::as_str),
        )
    }

    /// Adds a gap for everything that was not followed. `coverage` is that of the report's own period.
    pub(super) fn add_gaps(&self, coverage: &mut AuditCoverage) {
        let mut warnings = self.unfollowed.warnings();
        if self.is_truncated || self.wrapping_tokens.is_truncated {
            warnings.push(
                "it created or unwrapped more credentials than one report follows; run the report for those in the \
                 credential rows"
                    .to_owned(),
            );
        }
        if self.wrapping_tokens.untraced_count > 0 {
            warnings.push(format!(
                "the creation of {} wrapping tokens that it used is not in the audit log, so credentials in them are \
                 not followed",
                self.wrapping_tokens.untraced_count
            ));
        }
        if let Some(until_ms) = self.pruned_until_ms.filter(|_| coverage.pruned.is_empty()) {
            warnings.push(format!(
                "credentials that it created before {} are not followed, because those entries were pruned",
                format_time_ms(until_ms)
            ));
        }
        for text in warnings {
            coverage.add_gap(AuditGap::new(GapKind::CredentialNotFollowed, text));
        }
    }
}

/// Selectors that together find the logins with these secret IDs, and the enrollments with the auth keys among these
/// principals. Neither is the principal of those entries, but both are index keys of them.
fn exchange_selectors<'a>(
    selector: &Selector,
    secret_ids: &BTreeSet<String>,
    principals: impl Iterator<Item = &'a str>,
) -> Vec<Selector> {
    let secret_ids = secret_ids
        .iter()
        .map(|accessor| AuditIdentity::secret_id_key(accessor));
    let auth_keys = principals.filter(|principal| principal.starts_with("key:"));
    let keys: Vec<String> = secret_ids.chain(auth_keys.map(str::to_owned)).collect();
    let chunks = keys.chunks(INDEX_KEYS_PER_SCAN);
    chunks
        .map(|keys| selector.with_index_keys(Some(keys.to_vec())))
        .collect()
}
