//! The database and AWS credentials of a person that may still be usable. Most end with the person's tokens, within seconds.

use super::{
    certificates::full_path,
    inquiry::{Inquiry, parse, selection_batches, time_ms},
    tokens::Token,
};
use crate::TaskError;
use conclave_proto::{
    identity::AuditIdentity,
    reports::{CredentialStatus, ExposureRow},
    tasks::people::{HeldLease, RemainingAccess, RemainingKind},
};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};

const LISTED_MAX: usize = 200;

/// The response of `sys/internal/ui/token-leases`.
#[derive(Default, Deserialize)]
struct LeaseSearch {
    mounts: Vec<MountAccounts>,
    has_aws: bool,
}

#[derive(Deserialize)]
struct MountAccounts {
    namespace: String,
    path: String,
    /// `None` if the mount must be asked.
    users: Option<Vec<LeasedAccount>>,
}

/// A mount's `reports/users`.
#[derive(Default, Deserialize)]
struct AccountReport {
    users: Vec<LeasedAccount>,
    truncated: bool,
}

#[derive(Deserialize)]
struct LeasedAccount {
    username: String,
    lease_id: String,
    obtained_by: String,
    expire_time: Option<String>,
}

/// The leases that these valid tokens obtained. `None` if the tokens are unknown.
pub(super) async fn leases(
    inquiry: &Inquiry,
    tokens: Option<&[Token]>,
) -> Result<Option<Vec<HeldLease>>, TaskError> {
    const SUBJECT: &str = "Leases";
    let Some(tokens) = tokens else {
        return Ok(None);
    };
    let accessors: BTreeSet<&str> = tokens.iter().map(|token| token.accessor.as_str()).collect();
    if !inquiry.sees_all_mounts() {
        inquiry.note(
            SUBJECT,
            "without audit or operate, only the mounts that your policies name were searched",
        );
    }
    // Without tokens, the response still tells whether there is an AWS mount.
    let mut parameters = BTreeMap::from([(inquiry.api.namespace(), Vec::new())]);
    for token in tokens {
        parameters
            .entry(&token.namespace)
            .or_default()
            .push(("accessor", token.accessor.as_str()));
    }
    let (mut requests, mut reports) = (Vec::new(), BTreeMap::new());
    for (namespace, parameters) in &parameters {
        requests
            .extend(selection_batches(parameters).map(|part| (inquiry.api.in_namespace(namespace), part)));
    }
    for (api, part) in requests {
        let data = api.query("sys/internal/ui/token-leases", part).await;
        let search = data.and_then(|data| parse::<LeaseSearch>(data.unwrap_or_default()));
        let search = inquiry.tolerate(SUBJECT, search)?.unwrap_or_default();
        if search.has_aws {
            inquiry.note("STS credentials", "only `conclave report exposure` lists them");
        }
        for mount in search.mounts.into_iter().filter(|_| !part.is_empty()) {
            let report: &mut Option<AccountReport> =
                reports.entry((mount.namespace, mount.path)).or_default();
            if let Some(users) = mount.users {
                report.get_or_insert_default().users.extend(users);
            }
        }
    }
    let mut leases = Vec::new();
    for ((namespace, mount), mut report) in reports {
        let mount_path = full_path(&namespace, &mount);
        let subject = format!("Leases from {mount_path}");
        if report.is_none() {
            let (api, path) = (
                inquiry.api.in_namespace(&namespace),
                format!("{mount}reports/users"),
            );
            let data = api.query(&path, &[("limit", "10000")]).await;
            report = inquiry
                .tolerate(&subject, data.and_then(|data| data.map(parse).transpose()))?
                .flatten();
        }
        let mut report = report.unwrap_or_default();
        report.users.retain(|user| {
            AuditIdentity::accessor_of(&user.obtained_by).is_some_and(|accessor| accessors.contains(accessor))
        });
        report
            .users
            .sort_by(|user, other| user.username.cmp(&other.username));
        if report.truncated || report.users.len() > LISTED_MAX {
            inquiry.note(&subject, "there are too many to list");
        }
        leases.extend(report.users.into_iter().take(LISTED_MAX).map(|user| HeldLease {
            id: user.lease_id,
            description: format!("the user {} from {mount_path}", user.username),
            expires_ms: user.expire_time.as_deref().and_then(time_ms),
        }));
    }
    Ok(Some(leases))
}

/// `rows` are those of their exposure report.
pub(super) fn remaining(inquiry: &Inquiry, rows: &[ExposureRow]) -> Vec<RemainingAccess> {
    // Of the rows of grants, only these have a mount and an explanation.
    let is_usable = |row: &&ExposureRow| {
        row.action == "grant" && row.credential_status.is_some_and(CredentialStatus::must_revoke)
    };
    let describe = |row: &ExposureRow| {
        let (mount, account, explanation) = (
            row.path.as_ref()?,
            row.detail.as_ref()?,
            row.explanation.as_ref()?,
        );
        let status = match row.credential_status {
            Some(CredentialStatus::Valid) => "It can still be used",
            _ => "Whether it can be used is unknown",
        };
        Some(RemainingAccess {
            kind: RemainingKind::External,
            name: format!("{account} from {mount}"),
            advice: format!("{status}: {explanation}"),
            person_id: None,
            namespace: None,
        })
    };
    let mut remaining: Vec<_> = rows.iter().filter(is_usable).filter_map(describe).collect();
    if remaining.len() > LISTED_MAX {
        let reason = format!(
            "{LISTED_MAX} of {} are listed; the exposure report has all",
            remaining.len()
        );
        inquiry.note("Further database and AWS credentials", &reason);
        remaining.truncate(LISTED_MAX);
    }
    remaining
}
