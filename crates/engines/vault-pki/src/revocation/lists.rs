//! The issuers that share a revocation list, and the one that signs for them.
//!
//! Verifiers identify a CA by its subject and key, so all issuers that have the same of both are *equivalent*.

use super::{
    config::{self, CrlConfig},
    history,
};
use crate::{
    authority::{Authority, Issuer, Usage},
    expiry,
    scope::Scope,
};
use conclave_api::AppState;
use conclave_certificates::{ListSpec, MountDescription, Snapshot, command_for};
use conclave_service::{mounts::LocatedMount, operations::OperationError};
use conclave_types::shell::shell_word;
use conclave_vault::errors::VaultError;
use conclave_x509::Certificate;
use futures::{FutureExt, future::BoxFuture};
use std::{cmp::Reverse, collections::HashSet, sync::Arc};

/// An issuer and those that are equivalent to it.
pub(super) fn equivalents(issuer: &Issuer) -> impl Iterator<Item = Issuer> + '_ {
    let name = issuer.list_name();
    let issuers = issuer.authority.issuers();
    issuers.filter(move |other| {
        other.certificate.subject == issuer.certificate.subject && other.list_name() == name
    })
}

/// The equivalent issuer that signs for this purpose. It is the same for all of them.
pub(super) fn signer(issuer: &Issuer, usage: Usage) -> Result<Issuer, VaultError> {
    let candidates = equivalents(issuer).filter(|other| other.check_usage(usage).is_ok());
    match candidates.min_by_key(|other| (other.revoked_ms.is_some(), Reverse(other.certificate.not_after))) {
        Some(signer) => Ok(signer),
        None => issuer.check_usage(usage).map(|_| issuer.clone()),
    }
}

/// One issuer for each list whose key the mount has.
pub(super) fn owners(authority: &Authority) -> Vec<Issuer> {
    let mut names = HashSet::new();
    let issuers = authority.issuers();
    issuers
        .filter(|issuer| issuer.key().is_some() && names.insert(issuer.list_name()))
        .collect()
}

/// The issuer that signed a certificate. It verifies a signature for each issuer with the right name.
pub(super) fn issuer_of(authority: &Authority, certificate: &Certificate) -> Option<Issuer> {
    let mut issuers = authority.issuers();
    issuers.find(|issuer| certificate.is_signed_by(&issuer.certificate))
}

/// Since when the mount has a CA.
pub(super) fn created_ms(issuer: &Issuer) -> u64 {
    // The key outlives deleted issuers, and an issuer without a key can have revocations.
    let created_ms = issuer.key().map_or(issuer.created_ms, |key| key.created_ms);
    equivalents(issuer).fold(created_ms, |time_ms, other| time_ms.min(other.created_ms))
}

pub(super) fn spec(issuer: &Issuer, config: &CrlConfig) -> ListSpec {
    let signer = signer(issuer, Usage::CrlSigning).ok();
    ListSpec {
        name: issuer.list_name(),
        issuer: signer.as_ref().unwrap_or(issuer).label().to_owned(),
        created_ms: created_ms(issuer),
        renews: signer.is_some() && !config.disable,
        unconfirmed_import_ms: history::unconfirmed_import_ms(issuer, config),
    }
}

pub(super) fn specs(app: &AppState, authority: &Authority, config: &CrlConfig) -> Vec<ListSpec> {
    let specs = owners(authority).into_iter().map(|issuer| {
        let mut spec = spec(&issuer, config);
        spec.unconfirmed_import_ms.take_if(|_| !history::is_recorded(app));
        spec
    });
    specs.collect()
}

/// Explains why an issuer's CRL is withheld, if it is.
///
/// After a restore, a new CRL would undo the lost revocations at every verifier, and mirrors would overwrite the only record of
/// them. Without one, both keep the last CRL, which an operator can then import.
pub(super) fn withholding_reason(
    scope: Scope<'_>,
    snapshot: &Snapshot,
    issuer: &Issuer,
    config: &CrlConfig,
) -> Result<Option<String>, OperationError> {
    let spec = spec(issuer, config);
    let is_withheld = spec.renews && snapshot.is_withheld(&spec)?;
    Ok(is_withheld.then(|| {
        let confirm = format!("revocation confirm --issuer {} --only restore", shell_word(&spec.issuer));
        format!(
            "the CRL of issuer {} is withheld, because a restore, a recovery or a wrong time may have lost revocations; import \
             the last published CRL with {} (crl/import), or confirm that none is newer with {} (crl/confirm with issuer_ref \
             and only=restore)",
            spec.issuer,
            command_for(scope.mount, "revocation import FILE"),
            command_for(scope.mount, &confirm)
        )
    }))
}

/// The IDs of the issuers whose CRLs are withheld.
pub(crate) async fn withheld_issuer_ids(
    scope: Scope<'_>,
    authority: &Authority,
) -> Result<HashSet<String>, VaultError> {
    let config = config::load::<CrlConfig>(scope.app, scope.mount).await?;
    let snapshot = scope.certificates().snapshot().await?;
    let mut ids = HashSet::new();
    for issuer in authority.issuers() {
        if withholding_reason(scope, &snapshot, &issuer, &config)?.is_some() {
            ids.insert(issuer.id.clone());
        }
    }
    Ok(ids)
}

/// Describes a mount for monitoring.
pub(crate) fn describe<'a>(
    app: &'a Arc<AppState>,
    mount: &'a Arc<LocatedMount>,
) -> BoxFuture<'a, Result<MountDescription, OperationError>> {
    async move {
        let authority = Authority::local(app, mount).await?;
        let config = config::load::<CrlConfig>(app, mount).await?;
        Ok(MountDescription {
            lists: specs(app, &authority, &config),
            ..expiry::describe(app, mount, &authority).await?
        })
    }
    .boxed()
}
