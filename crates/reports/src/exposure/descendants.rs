//! Finds the tokens and keys that an identity created, those that they created, and so on.
//!
//! The search ignores the start of the report's period, because an older token can be used within it.

use super::Exposure;
use crate::{ReportError, ReportOutput, log_scan::scan_log};
use conclave_audit::{PlainRecord, format_time_ms};
use conclave_cluster::model::Action;
use conclave_proto::audit_search::AuditCoverage;
use conclave_types::grants::Principal;
use std::{collections::BTreeSet, ops::Range};

/// The credentials that descend from an identity.
#[derive(Default)]
pub(super) struct Descendants {
    principals: BTreeSet<String>,
    /// The number of tokens whose entry is too old to name their principal.
    unnamed: u64,
    is_truncated: bool,
    /// The end of the last pruned period, in Unix milliseconds.
    pruned_until_ms: Option<u64>,
}

/// The maximum number of credentials to follow.
const DESCENDANTS_MAX: usize = 100_000;
/// The maximum length of a chain of credentials. Each generation takes one scan.
const GENERATIONS_MAX: usize = 64;
/// The actions of the entries that create a credential.
const CREATING_ACTIONS: [Action; 3] = [Action::Grant, Action::Login, Action::Operate];

impl Descendants {
    pub fn find(
        exposure: &Exposure,
        output: &mut ReportOutput,
        progress: Range<u64>,
    ) -> Result<Self, ReportError> {
        let mut all = Self::default();
        let mut creators = exposure.history.clone();
        for generation in 0..GENERATIONS_MAX {
            let mut children = Vec::new();
            let start = if generation == 0 {
                progress.start
            } else {
                progress.end
            };
            let coverage = scan_log(
                &exposure.snapshot,
                &creators.with_actions(&CREATING_ACTIONS),
                output,
                start..progress.end,
                &mut |found, details, _| {
                    // The token of a login has the identity of that login, so it is found without its
                    // principal. A role can have millions of them.
                    let has_same_identity = generation == 0
                        && found.entry.action == Action::Login
                        && details.principal != exposure.identity;
                    if !has_same_identity && !is_own_creation(&exposure.identity, details) {
                        children.extend(all.add(details));
                    }
                    Ok(())
                },
            )?;
            let pruned = coverage.pruned.iter().map(|period| period.until_ms);
            all.pruned_until_ms = all.pruned_until_ms.max(pruned.max());
            if children.is_empty() {
                return Ok(all);
            }
            creators = exposure.history.with_principals(children);
        }
        all.is_truncated = true;
        Ok(all)
    }

    /// Adds the credential that an entry created, and returns it if it is new.
    fn add(&mut self, details: &PlainRecord) -> Option<Principal> {
        let Some(issued) = issued_principal(details) else {
            let detail = details.detail.as_deref().unwrap_or_default();
            self.unnamed += u64::from(details.identity.is_none() && detail.starts_with("token "));
            return None;
        };
        if self.principals.len() >= DESCENDANTS_MAX {
            self.is_truncated = true;
            return None;
        }
        let principal = issued.parse().ok()?;
        self.principals.insert(issued.to_owned()).then_some(principal)
    }

    pub fn is_empty(&self) -> bool {
        self.principals.is_empty()
    }

    pub fn contains(&self, principal: &str) -> bool {
        self.principals.contains(principal)
    }

    pub fn principals(&self) -> impl Iterator<Item = Principal> {
        self.principals.iter().filter_map(|text| text.parse().ok())
    }

    /// What was followed and what could not be. `coverage` is that of the report's own period.
    pub fn notices(&self, coverage: &AuditCoverage) -> Vec<String> {
        let mut notices = Vec::new();
        if !self.is_empty() {
            let count = self.principals.len();
            notices.push(format!(
                "Tokens and keys that it created, and that are included: {count}."
            ));
        }
        if self.is_truncated {
            notices.push(format!(
                "INCOMPLETE: at most {DESCENDANTS_MAX} created credentials in {GENERATIONS_MAX} generations are \
                 followed. Run the report for those in the credential rows."
            ));
        }
        if self.unnamed > 0 {
            notices.push(format!(
                "INCOMPLETE: {} tokens were created before audit entries recorded identities, and are not \
                 followed. Run the report for the accessors in the credential rows.",
                self.unnamed
            ));
        }
        if let Some(until_ms) = self.pruned_until_ms.filter(|_| coverage.pruned.is_empty()) {
            notices.push(format!(
                "Tokens that it created before {} may be missing, because those entries were pruned.",
                format_time_ms(until_ms)
            ));
        }
        notices
    }
}

/// The principal of the credential that an entry creates.
pub(super) fn issued_principal(details: &PlainRecord) -> Option<&str> {
    details.identity.as_ref()?.issued.as_deref()
}

/// Whether the entry creates the token whose accessor is `identity`. A search finds it, but it is the work of the
/// token's creator.
pub(super) fn is_own_creation(identity: &str, details: &PlainRecord) -> bool {
    let accessor = identity.strip_prefix("accessor:").unwrap_or(identity);
    let creator = details.identity.as_deref();
    creator.and_then(|creator| creator.issued_accessor()) == Some(accessor)
}
