//! What a CA did before it was imported: its revocations, and the numbers of its CRLs.
//!
//! Its CRL is published from the start, as Vault's clients expect. It is reported as incomplete until the CA's last CRL is imported,
//! or an operator confirms that nothing is missing.

use super::{
    config::{self, CrlConfig},
    lists,
};
use crate::{
    authority::Issuer,
    scope::Scope,
    signing::{ms_to_seconds, seconds_to_ms},
};
use conclave_api::AppState;
use conclave_certificates::{ListSpec, command_for};
use conclave_cluster::apply::CLUSTER_SETTINGS;
use conclave_types::{calendar, shell::shell_word};
use conclave_vault::errors::{VaultError, invalid};
use conclave_x509::Crl;
use serde::{Deserialize, Serialize};
use std::collections::HashSet;

/// How much older than its key a generated CA's certificate is assumed to be at most.
const BACKDATING_MAX_S: i64 = 24 * 60 * 60;
/// With a higher prefix, a CRL's number would have more than RFC 5280's 20 bytes.
const NUMBER_PREFIX_MAX: u128 = (1 << 95) - 1;

/// The stored history of one list.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct History {
    /// It covers the imports of the CA up to this time.
    confirmed_ms: u64,
    /// The bits above the 64th in the numbers of its CRLs, which must stay above those that verifiers have seen.
    pub(super) number_prefix: u128,
}

impl History {
    pub(super) fn of(issuer: &Issuer, config: &CrlConfig) -> Self {
        config
            .histories
            .get(&issuer.list_name())
            .copied()
            .unwrap_or_default()
    }

    /// The prefix that follows the import of a CRL, and its number if that is comparable with the mount's own.
    pub(super) fn numbering_after(self, crl: &Crl) -> Result<(u128, Option<u64>), VaultError> {
        let has_room = crl
            .number
            .is_none_or(|number| number <= ListSpec::IMPORTED_NUMBER_MAX);
        if crl.number_prefix == self.number_prefix && has_room {
            return Ok((self.number_prefix, crl.number));
        }
        if crl.number_prefix >= NUMBER_PREFIX_MAX {
            return Err(invalid(
                "the CRL's number leaves no room for higher ones of 20 bytes",
            ));
        }
        Ok((self.number_prefix.max(crl.number_prefix + 1), None))
    }
}

/// Whether the issuer's key was imported. If its origin is not stored, a certificate that is older than the key shows that.
pub(super) fn is_imported(issuer: &Issuer) -> bool {
    issuer.key().is_some_and(|key| {
        let earliest = ms_to_seconds(calendar::to_date_ms(key.created_ms)) - BACKDATING_MAX_S;
        key.is_imported.unwrap_or_else(|| {
            lists::equivalents(issuer).any(|other| other.certificate.not_before < earliest)
        })
    })
}

/// When the CA was imported, if its earlier revocations are unknown.
pub(super) fn unconfirmed_import_ms(issuer: &Issuer, config: &CrlConfig) -> Option<u64> {
    let imported_ms = is_imported(issuer).then(|| lists::created_ms(issuer));
    imported_ms.filter(|time_ms| History::of(issuer, config).confirmed_ms < *time_ms)
}

/// Whether histories can be stored. Until then no import is reported as unconfirmed, because nothing could end that.
pub(super) fn is_recorded(app: &AppState) -> bool {
    app.cluster.state_machine_version() >= CLUSTER_SETTINGS
}

/// Whether release 0.4 published a CRL: it names no mount, and its number is its state time in µs.
fn is_from_release_0_4(crl: &Crl) -> bool {
    let is_its_time = |time_us: u64| {
        calendar::recorded_date_ms(time_us / 1_000).abs_diff(seconds_to_ms(crl.this_update)) < 60_000
    };
    crl.publisher.is_none() && crl.number.is_some_and(is_its_time)
}

/// Why a CRL may lack what its CA revoked before an import, whichever mount published it.
pub(super) fn incompleteness_reason(crl: &Crl) -> Option<&'static str> {
    if crl.has_unconfirmed_import {
        Some(
            "The mount that signed this CRL also lacked what the CA revoked before its import. Import the last CRL of \
             the original CA too, or confirm that it revoked nothing.",
        )
    } else if is_from_release_0_4(crl) {
        Some(
            "Release 0.4 published this CRL, so it does not show whether its mount had all of the CA's revocations. \
             Import the last CRL of the original CA too, or confirm that none is missing.",
        )
    } else {
        None
    }
}

/// Whether another program published a CRL before the CA's import, so that it says nothing about a restore.
pub(super) fn precedes_import(crl: &Crl, issuer: &Issuer) -> bool {
    is_imported(issuer)
        && crl.publisher.is_none()
        && !is_from_release_0_4(crl)
        && crl.this_update < ms_to_seconds(calendar::to_date_ms(lists::created_ms(issuer)))
}

/// Raises the number prefix of these issuers and, if `is_complete`, records that their earlier revocations are known. That can
/// precede the import of their keys. The request has been authorized and audited.
pub(super) async fn record(
    scope: Scope<'_>,
    issuers: &[Issuer],
    number_prefix: u128,
    is_complete: bool,
) -> Result<(), VaultError> {
    let config = config::load::<CrlConfig>(scope.app, scope.mount).await?;
    let updated = |issuer: &Issuer, config: &CrlConfig| {
        let history = History::of(issuer, config);
        // The newest time, so that deleting one of these does not look like another import.
        let times_ms = lists::equivalents(issuer).map(|other| other.created_ms);
        History {
            confirmed_ms: match is_complete {
                true => times_ms.fold(history.confirmed_ms, u64::max),
                false => history.confirmed_ms,
            },
            number_prefix: history.number_prefix.max(number_prefix),
        }
    };
    let is_needed = |issuer: &&Issuer| {
        (number_prefix > 0 || issuer.key().is_none() || is_imported(issuer))
            && updated(issuer, &config) != History::of(issuer, &config)
    };
    let issuers: Vec<&Issuer> = issuers.iter().filter(is_needed).collect();
    let Some(first_issuer) = issuers.first().filter(|_| is_recorded(scope.app)) else {
        return Ok(());
    };
    let authority = &first_issuer.authority;
    let names: HashSet<String> = authority.issuers().map(|issuer| issuer.list_name()).collect();
    let deleted: HashSet<&String> = config
        .histories
        .keys()
        .filter(|name| !names.contains(*name))
        .collect();
    let edit = |config: &mut CrlConfig| {
        config.histories.retain(|name, _| !deleted.contains(name));
        for issuer in &issuers {
            let history = updated(issuer, config);
            config.histories.insert(issuer.list_name(), history);
        }
    };
    let caller = &scope.app.operations.job_caller();
    config::change(Scope { caller, ..scope }, &edit).await
}

/// What the response to an import says about the issuers whose earlier revocations are unknown.
pub(crate) async fn import_warnings(scope: Scope<'_>, issuers: &[Issuer]) -> Result<Vec<String>, VaultError> {
    let config = config::load::<CrlConfig>(scope.app, scope.mount).await?;
    let command = |arguments: &str| command_for(scope.mount, arguments);
    let warnings = issuers.iter().filter_map(|issuer| {
        unconfirmed_import_ms(issuer, &config).filter(|_| is_recorded(scope.app))?;
        Some(format!(
            "The CRL of issuer {} lacks what the CA revoked before its import. Import its last CRL with {} \
             (crl/import), or confirm that it revoked nothing with {} (crl/confirm with issuer_ref and only=import).",
            issuer.label(),
            command("revocation import FILE"),
            command(&format!("revocation confirm --issuer {} --only import", shell_word(issuer.label())))
        ))
    });
    Ok(warnings.collect())
}
