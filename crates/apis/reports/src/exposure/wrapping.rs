//! Follows wrapping tokens: back to the credential that one contained, and forward to the request that unwrapped it.
//!
//! The entry that creates a wrapping token has the request ID of the request whose response it wraps. No index leads
//! there, so these scans run only if the identity is a wrapping token or has used one.

use super::{
    Exposure,
    credential_entries::{created_secret_id, created_wrapping_token, credential_name, spent_wrapping_token},
    descendants::SEARCH_PROGRESS,
};
use crate::{
    ReportError, ReportOutput,
    log_scan::{scan_log, scan_log_until},
};
use conclave_audit::PlainRecord;
use conclave_audit_search::{FoundEntry, ScanOptions};
use conclave_cluster::model::{Action, LeaseId};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
};

/// What is known about the wrapping tokens of one report.
#[derive(Default)]
pub(super) struct WrappingTokens {
    /// What each of those that were traced back contained, by accessor.
    contents: BTreeMap<String, Content>,
    /// The commands that created or spent the wrapping tokens that the identity had, by log index and position, with
    /// their times. Their callers can be anyone.
    commands: BTreeMap<(u64, u32), u64>,
    /// The number of tokens whose content is unknown.
    pub untraced_count: usize,
    pub is_truncated: bool,
}

enum Content {
    Credential(WrappedCredential),
    /// It replaced the wrapping token with this accessor.
    Rewrapped(String),
    /// A secret's value, whose unwrapping has an entry of its own, or other data.
    Data,
}

/// A token or secret ID in a wrapped response.
pub(super) struct WrappedCredential {
    pub name: String,
    pub lease: Option<LeaseId>,
}

/// The maximum number of commands of other callers to include. Each takes one scan.
const COMMANDS_MAX: usize = 1_000;
/// The maximum number of wrapping tokens to trace back.
const CONTENTS_MAX: usize = 100_000;
/// More than the time between a request's first audit entry and the wrapping of its response.
const REQUEST_DURATION_MAX_MS: u64 = 60 * 60 * 1000;

impl WrappingTokens {
    /// Finds the commands that created and spent these tokens, and those that rewrapping replaced them with. Returns
    /// the accessors of the spent ones. An entry that shows one of them to be a secret ID is passed to `follow`.
    pub(super) fn find_uses(
        &mut self,
        exposure: &Exposure,
        mut accessors: BTreeSet<String>,
        output: &mut ReportOutput,
        follow: &mut dyn FnMut(&FoundEntry, &PlainRecord),
    ) -> Result<BTreeSet<String>, ReportError> {
        let selector = exposure.history.with_index_keys(None);
        let selector = selector.with_actions(&[Action::Grant, Action::Redeem]);
        let (mut spent_tokens, mut spending_requests) = (BTreeSet::new(), BTreeSet::new());
        let mut visit = |hit: &FoundEntry, details: &PlainRecord, _: &mut ReportOutput| {
            if let Some(accessor) = spent_wrapping_token(hit, details) {
                if accessors.contains(accessor) && self.add_command(hit) {
                    spent_tokens.insert(accessor.to_owned());
                    spending_requests.insert(details.request_id.clone());
                }
            } else if let Some(accessor) = created_wrapping_token(hit, details)
                && (accessors.contains(accessor) || spending_requests.contains(&details.request_id))
                && self.add_command(hit)
            {
                accessors.insert(accessor.to_owned());
            } else if created_secret_id(hit, details).is_some_and(|accessor| accessors.contains(accessor)) {
                follow(hit, details);
            }
            Ok(())
        };
        scan_log(&exposure.snapshot, &selector, output, SEARCH_PROGRESS, &mut visit)?;
        Ok(spent_tokens)
    }

    /// Finds what these tokens contained, and passes each entry that created a wrapped credential to `follow`.
    pub(super) fn find_contents(
        &mut self,
        exposure: &Exposure,
        mut accessors: BTreeSet<String>,
        output: &mut ReportOutput,
        follow: &mut dyn FnMut(&FoundEntry, &PlainRecord),
    ) -> Result<(), ReportError> {
        accessors.retain(|accessor| !self.contents.contains_key(accessor));
        if accessors.is_empty() {
            return Ok(());
        }
        // The wrapping token that each request created, and the time of the oldest.
        let (mut token_by_request, mut oldest_ms) = (BTreeMap::<String, String>::new(), u64::MAX);
        let mut visit = |hit: &FoundEntry, details: &PlainRecord, _: &mut ReportOutput| {
            if let Some(accessor) = created_wrapping_token(hit, details) {
                if self.contents.len() < CONTENTS_MAX && accessors.remove(accessor) {
                    token_by_request.insert(details.request_id.clone(), accessor.to_owned());
                    self.contents.insert(accessor.to_owned(), Content::Data);
                    oldest_ms = hit.entry.time_ms;
                }
            } else if let Some(accessor) = token_by_request.get(&details.request_id) {
                if let Some(old_accessor) = spent_wrapping_token(hit, details) {
                    accessors
                        .extend((!self.contents.contains_key(old_accessor)).then(|| old_accessor.to_owned()));
                    self.contents
                        .insert(accessor.clone(), Content::Rewrapped(old_accessor.to_owned()));
                } else if hit.entry.action != Action::Redeem
                    && let Some(name) = credential_name(hit, details)
                {
                    let lease = hit.entry.lease;
                    let content = Content::Credential(WrappedCredential { name, lease });
                    self.contents.insert(accessor.clone(), content);
                    follow(hit, details);
                }
            }
            let is_past = hit.entry.time_ms.saturating_add(REQUEST_DURATION_MAX_MS) < oldest_ms;
            Ok(match accessors.is_empty() && is_past {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(()),
            })
        };
        let selector = exposure.history.with_index_keys(None);
        let selector = selector.with_actions(&[Action::Grant, Action::Login, Action::Redeem]);
        let options = ScanOptions {
            newest_first: true,
            ..ScanOptions::default()
        };
        scan_log_until(
            &exposure.snapshot,
            &selector,
            options,
            output,
            SEARCH_PROGRESS,
            &mut visit,
        )?;
        self.untraced_count += accessors.len();
        Ok(())
    }

    /// The credential that a wrapping token contained, also through rewrapping.
    pub(super) fn credential_in<'a>(&'a self, mut accessor: &'a str) -> Option<&'a WrappedCredential> {
        for _ in 0..self.contents.len() {
            match self.contents.get(accessor)? {
                Content::Credential(credential) => return Some(credential),
                Content::Rewrapped(old_accessor) => accessor = old_accessor,
                Content::Data => return None,
            }
        }
        None
    }

    /// The times of the commands that [`Self::find_uses`] found.
    pub(super) fn command_times_ms(&self) -> BTreeSet<u64> {
        self.commands.values().copied().collect()
    }

    /// Whether an entry belongs to one of those commands.
    pub(super) fn includes(&self, hit: &FoundEntry) -> bool {
        self.commands.contains_key(&command_of(hit))
    }

    fn add_command(&mut self, hit: &FoundEntry) -> bool {
        self.is_truncated |= self.commands.len() >= COMMANDS_MAX;
        if !self.is_truncated {
            self.commands.insert(command_of(hit), hit.entry.time_ms);
        }
        !self.is_truncated
    }
}

fn command_of(hit: &FoundEntry) -> (u64, u32) {
    (hit.entry.key.index, hit.entry.key.position)
}
