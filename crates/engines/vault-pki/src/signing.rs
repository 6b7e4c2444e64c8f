//! The signatures of issuers. A quorum logs each one before the key is decrypted (rule 17).

use crate::{
    authority::{CaKey, Issuer, Usage, private_keys},
    errors::{is_rejection, key_error},
    expiry::check_chain_expiry,
    scope::Scope,
};
use conclave_certificates::{
    Batch, Certificate as CertificateSummary, CertificateKind, ChainCheck, DEFAULT_RETENTION_MS,
    NewCertificate,
};
use conclave_cluster::command::Precondition;
pub(crate) use conclave_files::certificate::seconds_to_ms;
use conclave_key_algorithms::{KeyError, KeyMaterial, SlowPool};
use conclave_service::keys::Key;
use conclave_vault::errors::{VaultError, invalid};
use conclave_x509::{
    Certificate, CertificateFields, CertificateTemplate, SignatureAlgorithm, UnsignedCertificate,
};
use futures::{FutureExt, future::BoxFuture};

/// A certificate for an issuer to sign.
pub(crate) struct CertificateOrder<'a> {
    pub(crate) template: &'a CertificateTemplate,
    pub(crate) algorithm: SignatureAlgorithm,
    pub(crate) role: Option<&'a str>,
    /// That the records which allowed it are unchanged. The issuer's is added.
    pub(crate) preconditions: &'a [Precondition],
    /// The changes that apply together with storing it. `None` does not store it.
    pub(crate) storage: Option<Batch>,
}

/// Checks a certificate against the constraints of the issuer's chain, and then audits, signs and stores it.
///
/// # Errors
/// `Changing` if a precondition fails. The caller must then find its role and issuer again.
pub(crate) fn sign_certificate<'a>(
    scope: Scope<'a>,
    issuer: &'a Issuer,
    order: CertificateOrder<'a>,
) -> BoxFuture<'a, Result<Certificate, VaultError>> {
    async move {
        let unsigned = order.template.prepare(&issuer.certificate, order.algorithm);
        let unsigned = unsigned.and_then(|unsigned| {
            unsigned.check_constraints(&issuer.chain())?;
            Ok(unsigned)
        });
        let unsigned = confirm_rejection(scope, issuer, unsigned.map_err(key_error)).await?;
        sign_prepared(scope, issuer, unsigned, order).await
    }
    .boxed()
}

/// Like [`sign_certificate`], without the check of the chain's constraints.
pub(crate) async fn sign_unconstrained(
    scope: Scope<'_>,
    issuer: &Issuer,
    order: CertificateOrder<'_>,
) -> Result<Certificate, VaultError> {
    let unsigned = order.template.prepare(&issuer.certificate, order.algorithm);
    sign_prepared(scope, issuer, unsigned.map_err(key_error)?, order).await
}

async fn sign_prepared(
    scope: Scope<'_>,
    issuer: &Issuer,
    unsigned: UnsignedCertificate,
    order: CertificateOrder<'_>,
) -> Result<Certificate, VaultError> {
    let key = find_key(scope, issuer, Usage::Issuing).await?;
    confirm_rejection(scope, issuer, check_chain_expiry(scope.app, issuer)).await?;
    confirm_rejection(scope, issuer, check_chain(scope, issuer).await).await?;
    let summary = summary(&unsigned, &issuer.id, issuer.list_name(), order.role);
    let preconditions = [order.preconditions, &[issuer.authority.unchanged]].concat();
    let (store, is_stored) = (scope.certificates(), order.storage.is_some());
    let stored_material = store
        .key_for_certificate(scope.caller, &key, &preconditions, &summary, is_stored)
        .await?;
    // Only now has this node applied every revocation that was acknowledged before the request.
    check_chain(scope, issuer).await?;
    let certificate = compute(private_keys::decode(&stored_material)?, |key| unsigned.sign(key)).await?;
    if let Some(batch) = order.storage {
        store_certificate(scope, &certificate, &summary, batch).await?;
    }
    Ok(certificate)
}

/// Rejects an issuer that any mount has revoked, directly or through a CA above it.
pub(crate) async fn check_chain(scope: Scope<'_>, issuer: &Issuer) -> Result<(), VaultError> {
    match ChainCheck::new(scope.app)
        .await?
        .issuer(&scope.mount.store(), &issuer.id)?
    {
        Some(_) => Err(invalid(format!(
            "issuer {} is revoked, or has a revoked CA in its chain, and cannot issue certificates",
            issuer.label()
        ))),
        None => Ok(()),
    }
}

pub(crate) async fn store_certificate(
    scope: Scope<'_>,
    certificate: &Certificate,
    summary: &CertificateSummary,
    batch: Batch,
) -> Result<(), VaultError> {
    let new_certificate = NewCertificate {
        certificate: summary,
        encoded: certificate.as_der(),
        retention_ms: DEFAULT_RETENTION_MS,
    };
    let store = scope.certificates();
    store
        .store_certificate(scope.caller, new_certificate, batch)
        .await?;
    Ok(())
}

/// Audits one signature that is not a requested certificate, such as a CRL's, and returns the issuer's key for it.
///
/// # Errors
/// `Changing` if `issuer` is outdated.
pub(crate) async fn issuer_key(
    scope: Scope<'_>,
    issuer: &Issuer,
    usage: Usage,
    operation: &'static str,
    detail: &str,
) -> Result<KeyMaterial, VaultError> {
    let key = find_key(scope, issuer, usage).await?;
    let (store, preconditions) = (scope.certificates(), [issuer.authority.unchanged]);
    let stored_material = store
        .key_for(scope.caller, &key, &preconditions, operation, detail)
        .await?;
    private_keys::decode(&stored_material)
}

/// Runs one signature, in the bounded pool if the key is slow.
pub(crate) async fn compute<T: Send + 'static>(
    key: KeyMaterial,
    job: impl FnOnce(&KeyMaterial) -> Result<T, KeyError> + Send + 'static,
) -> Result<T, VaultError> {
    let result = if key.key_type().is_slow() {
        SlowPool::shared()
            .run(move |_| job(&key))
            .await
            .map_err(key_error)?
    } else {
        job(&key)
    };
    result.map_err(key_error)
}

/// What the audit log and the inventory record about a certificate.
pub(crate) fn summary(
    fields: &CertificateFields,
    issuer_id: &str,
    list: String,
    role: Option<&str>,
) -> CertificateSummary {
    CertificateSummary {
        kind: if fields.is_ca() {
            CertificateKind::Ca
        } else {
            CertificateKind::Leaf
        },
        serial: fields.serial_number.to_string(),
        subject: fields.subject.common_name(),
        names: fields.names(),
        role: role.map(str::to_owned),
        issuer: issuer_id.to_owned(),
        list,
        not_before_ms: seconds_to_ms(fields.not_before),
        not_after_ms: seconds_to_ms(fields.not_after),
    }
}

pub(crate) fn ms_to_seconds(time_ms: u64) -> i64 {
    i64::try_from(time_ms / 1_000).unwrap_or(i64::MAX)
}

async fn find_key(scope: Scope<'_>, issuer: &Issuer, usage: Usage) -> Result<Key, VaultError> {
    let ca_key: &CaKey = confirm_rejection(scope, issuer, issuer.check_usage(usage)).await?;
    if let Some(key) = private_keys::find(scope, &ca_key.id).await? {
        return Ok(key);
    }
    issuer.authority.confirm(scope).await?;
    Err(private_keys::missing_key())
}

/// Turns a rejection into `Changing` if it was based on an outdated issuer.
async fn confirm_rejection<T>(
    scope: Scope<'_>,
    issuer: &Issuer,
    result: Result<T, VaultError>,
) -> Result<T, VaultError> {
    if result.as_ref().is_err_and(is_rejection) {
        issuer.authority.confirm(scope).await?;
    }
    result
}
