//! The `exposure` report: what an identity and the credentials that it created have read and done.
//!
//! It finds those credentials first, then adds up the entries of the identity and of the credentials, and looks
//! up what became of each value that was read. All of that uses one snapshot.

mod accounts;
mod acme;
mod certificates;
mod comparison;
mod connections;
mod credential_entries;
mod descendants;
mod fields;
mod iam_roles;
mod keys;
mod oidc_clients;
mod rejected;
mod role_ids;
mod rotation;
mod tally;
mod unfollowed;
mod wrapping;

pub use comparison::ValueAccess;
pub use keys::is_ca_store;

use crate::{ReportError, ReportJob, ReportOutput, log_scan::scan_log, read_scan::scan_requests};
use comparison::FieldReader;
use conclave_audit::PlainRecord;
use conclave_audit_search::{AuditSearch, FoundEntry, LogSnapshot, Selector};
use conclave_certificates::ChainCheck;
use conclave_cluster::model::Action;
use conclave_proto::{
    audit_search::{AuditCoverage, AuditSelection},
    kinds::AuthKind,
    reconciliation::Reconciliation,
    reports::ReportSummary,
};
use conclave_service::{mounts::LocatedMount, operations::Caller};
use conclave_types::calendar;
use credential_entries::{enrolling_key, is_own_creation, recorded_secret_id, without_prefix};
use descendants::Descendants;
use futures::future::BoxFuture;
use rejected::Rejections;
use rotation::Assessor;
use std::{
    collections::{BTreeSet, HashSet},
    ops::Range,
    sync::Arc,
};
use tally::Tally;
use tokio::time::Instant;

/// How many entities a notice names.
const ENTITIES_MAX: usize = 10;

/// A validated request.
struct Exposure {
    snapshot: LogSnapshot,
    /// The identity, as the user wrote it.
    identity: String,
    /// The identity's successful requests, at any time before the period's end.
    history: Selector,
    /// The identity's successful requests that the user's filters select.
    activity: Selector,
    /// The identity's denied requests in the period.
    denials: Selector,
    /// The period of those filters, in Unix milliseconds.
    period_ms: Range<u64>,
    /// Whether those filters can exclude the entries of backups.
    hides_backups: bool,
    options: ExposureOptions,
}

/// What a report assesses in addition to the log's own entries.
#[derive(Default)]
pub struct ExposureOptions {
    /// Tells which secrets' fields it may compare.
    pub access: Option<Box<dyn ValueAccess>>,
    /// Tells which certificates have a revoked CA.
    pub chains: Option<ChainCheck>,
    /// Whether the versions that the identity wrote get a status too.
    pub assesses_writes: bool,
    /// Tells about the mounts from which the identity obtained credentials.
    pub engines: Option<Box<dyn EngineState>>,
}

/// Reads the state of secrets engines. A report asks only for what its rows need, so other mounts cost nothing.
pub trait EngineState: Send + Sync {
    /// The IDs of a mount's revoked SSH issuers.
    fn revoked_ssh_issuers<'a>(&'a self, mount: &'a Arc<LocatedMount>) -> BoxFuture<'a, HashSet<String>>;

    /// The results of all database and AWS connections.
    fn reconciliations(&self) -> BoxFuture<'_, Vec<Reconciliation>>;
}

/// How an entry belongs to a report. Several scans can find it, and only one counts it.
#[derive(Clone, Copy, PartialEq)]
enum Source {
    Identity,
    Descendant,
    /// It exchanges a secret ID or an auth key for a credential, or creates the secret ID that the report is about.
    Exchange,
    WrappingToken,
}

/// Like [`prepare_exposure_with`], for a report that compares no fields.
pub fn prepare_exposure<'a>(
    search: &'a AuditSearch,
    caller: &'a Caller,
    selection: AuditSelection,
    deadline: Instant,
) -> BoxFuture<'a, Result<ReportJob, ReportError>> {
    prepare_exposure_with(search, caller, selection, ExposureOptions::default(), deadline)
}

/// Validates the filters and prepares the report. The caller must already be authorized.
pub fn prepare_exposure_with<'a>(
    search: &'a AuditSearch,
    caller: &'a Caller,
    mut selection: AuditSelection,
    options: ExposureOptions,
    deadline: Instant,
) -> BoxFuture<'a, Result<ReportJob, ReportError>> {
    Box::pin(async move {
        let Some(identity) = selection.identity.clone() else {
            return Err(ReportError::invalid("identity: the exposure report requires one"));
        };
        if selection.outcome.replace("done".to_owned()).is_some() {
            return Err(ReportError::invalid(
                "outcome: the exposure report covers only successful requests",
            ));
        }
        let activity = search.resolve(&selection, deadline).await?;
        let period_ms = selection.since_ms.map_or(0, calendar::to_state_ms)
            ..selection.until_ms.map_or(u64::MAX, calendar::to_state_ms);

        let mut denials = AuditSelection::default();
        denials.identity = Some(identity.clone());
        denials.principal.clone_from(&selection.principal);
        denials.auth_mount.clone_from(&selection.auth_mount);
        denials.outcome = Some("denied".to_owned());
        (denials.since_ms, denials.until_ms) = (selection.since_ms, selection.until_ms);

        let mut history = AuditSelection::default();
        history.outcome = selection.outcome.take();
        history.until_ms = selection.until_ms.take();
        history.identity = selection.identity.take();
        history.principal = selection.principal.take();
        history.auth_mount = selection.auth_mount.take();
        selection.since_ms = None;

        let exposure = Exposure {
            identity,
            history: search.resolve(&history, deadline).await?,
            activity,
            denials: search.resolve(&denials, deadline).await?,
            period_ms,
            options,
            hides_backups: selection != AuditSelection::default(),
            snapshot: search.snapshot(caller, deadline).await?,
        };
        let job: ReportJob = Box::new(move |output| exposure.run(output));
        Ok(job)
    })
}

impl Exposure {
    fn run(&self, output: &mut ReportOutput) -> Result<ReportSummary, ReportError> {
        let mut rejections = Rejections::find(self, output)?;
        let descendants = Descendants::find(self, output)?;
        let (snapshot, mounts) = (&self.snapshot, self.activity.mounts());
        let assessor = Assessor::new(
            snapshot,
            FieldReader::new(snapshot, mounts, self.options.access.as_deref()),
        );
        let mut tally = Tally::new(
            snapshot,
            mounts,
            self.history.with_index_keys(None).with_actions(&[Action::Revoke]),
            &descendants,
            assessor,
            &self.options,
        );
        let mut sso_entities = BTreeSet::new();
        let mut coverage = self.add_activity(
            &descendants,
            &mut tally,
            &mut rejections,
            &mut sso_entities,
            output,
        )?;
        descendants.add_gaps(&mut coverage);
        if let Some(gap) = iam_roles::session_gap(&self.identity) {
            coverage.add_gap(gap);
        }

        let mut summary = ReportSummary::default();
        summary.time_ms = calendar::to_date_ms(snapshot.view().time_ms());
        summary.reconciliations = tally.connections.sentences(summary.time_ms);
        summary.notices = tally.finish(&coverage, output)?;
        rejections.finish(self, &descendants, &mut summary, output)?;
        for sentence in &summary.reconciliations {
            summary.notices.push(format!("Reconciliation of {sentence}"));
        }
        let is_plain_name = !self.identity.contains(':')
            && self.accessor().is_none()
            && !sso_entities.contains(&format!("entity:{}", self.identity));
        if (is_plain_name || self.identity.starts_with("user:")) && !sso_entities.is_empty() {
            summary.notices.push(format!(
                "A name from single sign-on can change, and two people can have it. For all that one person did, and only \
                 that, report on: {}.",
                Vec::from_iter(sso_entities).join(", ")
            ));
        }
        let count = descendants.principal_count();
        if count > 0 {
            let notice =
                format!("Tokens and keys that it created or obtained, and that are included: {count}.");
            summary.notices.push(notice);
        }
        if count + descendants.secret_ids().len() > 0 && self.period_ms.start > 0 {
            let notice =
                "Credentials from before the period are followed but not listed, and may still be valid.";
            summary.notices.push(notice.to_owned());
        }
        if self.hides_backups {
            let notice =
                "The filters can hide backups, exports and created credentials, which belong to no mount.";
            summary.notices.push(notice.to_owned());
        }
        summary.coverage = Some(coverage);
        Ok(summary)
    }

    /// Counts the selected entries of the identity and its descendants, and notes who of them logged in with OIDC, LDAP or GitHub.
    fn add_activity(
        &self,
        descendants: &Descendants,
        tally: &mut Tally<'_>,
        rejections: &mut Rejections,
        sso_entities: &mut BTreeSet<String>,
        output: &mut ReportOutput,
    ) -> Result<AuditCoverage, ReportError> {
        let mut scan = |source: Source, selector: &Selector, progress: Range<u64>| {
            let scan_entries = match source {
                Source::Identity | Source::Descendant => scan_requests,
                Source::Exchange | Source::WrappingToken => scan_log,
            };
            scan_entries(
                &self.snapshot,
                selector,
                output,
                progress,
                &mut |hit, details, output| {
                    if self.source_of(descendants, hit, details) == Some(source) {
                        tally.add(hit, details, output)?;
                        if matches!(source, Source::Identity | Source::Descendant) {
                            rejections.note_use(details);
                        }
                        if let Some(identity) = details.identity.as_deref()
                            && identity
                                .method
                                .as_deref()
                                .and_then(AuthKind::parse)
                                .is_some_and(|kind| kind.traits().has_provider_users)
                            && sso_entities.len() < ENTITIES_MAX
                        {
                            sso_entities.extend(identity.entity_id.iter().map(|id| format!("entity:{id}")));
                        }
                    }
                    Ok(())
                },
            )
        };
        // A search for the accessor of anything but a token would warn that it is unknown.
        let descendant_activity = self.activity.with_principals(descendants.principals());
        let mut coverage = if descendants.is_root_indirect {
            scan(Source::Descendant, &descendant_activity, 200..1000)?
        } else {
            scan(Source::Identity, &self.activity, 200..800)?
        };
        if !descendants.is_root_indirect && descendants.principal_count() > 0 {
            coverage.merge(scan(Source::Descendant, &descendant_activity, 800..1000)?);
        }
        for selector in descendants.exchanges(&self.activity) {
            scan(Source::Exchange, &selector, 1000..1000)?;
        }
        let all_activity = self.activity.with_index_keys(None).without_window_gaps();
        for time_ms in descendants.wrapping_tokens.command_times_ms() {
            if self.period_ms.contains(&time_ms) {
                let selector = all_activity.with_period(Some(time_ms), Some(time_ms + 1));
                scan(Source::WrappingToken, &selector, 1000..1000)?;
            }
        }
        Ok(coverage)
    }

    fn source_of(
        &self,
        descendants: &Descendants,
        hit: &FoundEntry,
        details: &PlainRecord,
    ) -> Option<Source> {
        let is_of_secret_id = recorded_secret_id(details).is_some_and(|accessor| {
            let is_login = hit.entry.action == Action::Login;
            descendants.secret_ids().contains(accessor) && (is_login || self.accessor() == Some(accessor))
        });
        if descendants.wrapping_tokens.includes(hit) {
            Some(Source::WrappingToken)
        } else if is_of_secret_id || enrolling_key(details).is_some_and(|key| descendants.contains(key)) {
            Some(Source::Exchange)
        } else if descendants.contains(&details.principal) {
            Some(Source::Descendant)
        } else {
            (!is_own_creation(&self.identity, details)).then_some(Source::Identity)
        }
    }

    /// The identity, if it is an accessor.
    fn accessor(&self) -> Option<&str> {
        Some(without_prefix(&self.identity)).filter(|_| self.history.has_accessor())
    }
}
