//! Removed, revoked or offboarded: each affected credential fails, on every node and at the counterpart, or was listed as
//! remaining.

use super::{Evidence, Verdicts};
use crate::{
    access::{
        company::{Credential, Secret},
        probes::{DATABASE_ROLE, PKI_ROLE},
    },
    conclave::happens_within,
};
use std::time::{Duration, Instant};

/// Database users are dropped in the background.
const DROP_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) fn check(evidence: &Evidence<'_>, verdicts: &mut Verdicts) {
    let Evidence {
        company,
        outcome,
        step,
        ..
    } = evidence;
    for login in evidence
        .new_credentials()
        .iter()
        .filter(|credential| credential.is_login())
    {
        if login
            .account
            .is_some_and(|account| company.accounts[account].is_barred)
        {
            verdicts.require(!company.works(login), "a locked-out account logs in", || {
                login.label.clone()
            });
        }
    }
    if !outcome.response.is_success {
        return;
    }
    let start = Instant::now();
    let fields = ["remaining", "created", "unknown", "warnings"];
    let listed = fields
        .map(|field| outcome.response.json[field].to_string())
        .concat();
    for (index, credential) in company.credentials.iter().enumerate() {
        if !(outcome.ended.contains(&index)
            || (outcome.is_removal && has_lost_its_source(evidence, credential)))
        {
            continue;
        }
        let is_listed = listed.contains(&credential.id)
            || (outcome.offboarded.is_some() && evidence.names_origin(&fields, credential));
        let (noun, timeout) = match credential.secret {
            Secret::Token(_) => ("login", Duration::ZERO),
            Secret::ClientCertificate(_) | Secret::ServerCertificate(_) => ("certificate", Duration::ZERO),
            Secret::AppRole(_) => ("secret ID", Duration::ZERO),
            Secret::DatabaseUser(_) => ("database user", DROP_TIMEOUT.saturating_sub(start.elapsed())),
        };
        let holds = is_listed || happens_within(timeout, || !company.works(credential));
        verdicts.require(
            holds,
            &format!("after \"{step}\", a {noun} works and is not listed"),
            || {
                format!(
                    "{} ({}): {}",
                    credential.label, credential.id, outcome.response.text
                )
            },
        );
    }
}

/// Whether the step took away the access with which the credential was obtained.
fn has_lost_its_source(evidence: &Evidence<'_>, credential: &Credential) -> bool {
    let source = match credential.secret {
        Secret::DatabaseUser(_) => (DATABASE_ROLE, "use"),
        Secret::ServerCertificate(_) => (PKI_ROLE, "use"),
        _ => return false,
    };
    credential.parent.is_some_and(|parent| {
        evidence.before.allowed(parent).contains(&source) && !evidence.after.allowed(parent).contains(&source)
    })
}
