//! Revokes certificates and issuers.

use super::{
    config::{self, CrlConfig},
    lists,
};
use crate::{
    authority::{Authority, Issuer, NotAfterBehavior, Usage},
    errors::key_error,
    fields::{issuer_in_path, text},
    management::{issuer_view, mark_revoked},
    scope::Scope,
    signing::{seconds_to_ms, store_certificate, summary},
};
use conclave_api::ApiResponse;
use conclave_certificates::{Batch, Certificate as CertificateSummary, Revocation, Snapshot};
use conclave_cluster::model::Action;
use conclave_key_algorithms::SlowPool;
use conclave_service::operations::OperationError;
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::{Field, Fields, Kind, field},
    routes::RouteSpec,
    times::format_date,
};
use conclave_x509::{Certificate, SerialNumber, SubjectKey, parse_private_key};
use serde_json::json;
use zeroize::Zeroizing;

const SERIAL_NUMBER: Field = field(
    "serial_number",
    Kind::Text,
    "The certificate's serial number, in hexadecimal.",
);
const CERTIFICATE: Field = field(
    "certificate",
    Kind::Text,
    "Instead, a certificate that an issuer of this mount signed. It need not be stored.",
)
.format("pem");
const ISSUER_REF: Field = field(
    "issuer_ref",
    Kind::Text,
    "With `serial_number`: the name or ID of the certificate's issuer. The certificate then need not be stored.",
);
const PRIVATE_KEY: Field = field(
    "private_key",
    Kind::Text,
    "The certificate's private key, as proof of possession.",
)
.format("pem")
.secret()
.required();
const FIELDS: [Field; 3] = [SERIAL_NUMBER, CERTIFICATE, ISSUER_REF];
const FIELDS_WITH_KEY: [Field; 3] = [SERIAL_NUMBER, CERTIFICATE, PRIVATE_KEY];

/// A certificate that the mount has stored, or that one of its issuers signed.
pub(super) struct KnownCertificate {
    pub(super) certificate: Certificate,
    pub(super) summary: CertificateSummary,
    pub(super) is_stored: bool,
}

impl KnownCertificate {
    fn stored(snapshot: &Snapshot, serial: &str) -> Result<Option<Self>, VaultError> {
        let Some(stored) = snapshot.certificate(serial)? else {
            return Ok(None);
        };
        Ok(Some(Self {
            certificate: Certificate::from_der(&stored.encoded).map_err(key_error)?,
            summary: stored.certificate,
            is_stored: true,
        }))
    }

    /// Checks a certificate that a caller presents.
    pub(super) async fn presented(
        snapshot: &Snapshot,
        authority: &Authority,
        pem: &str,
    ) -> Result<Self, VaultError> {
        let certificate = Certificate::from_pem(pem).map_err(key_error)?;
        let serial = certificate.serial_number.to_string();
        let stored = match Self::stored(snapshot, &serial)? {
            Some(stored) if stored.certificate == certificate => return Ok(stored),
            other => other,
        };
        let issuer = issuer_of(authority, &certificate).await?.ok_or_else(|| {
            invalid("unable to verify the certificate's signature with any issuer in this mount; import its issuer first")
        })?;
        // Two imported CAs can have used one serial number. Only the first certificate is stored, but both can be revoked.
        if stored.is_some_and(|stored| stored.summary.list == issuer.list_name()) {
            return Err(invalid(format!(
                "a different certificate with serial {serial} is stored in this mount"
            )));
        }
        Ok(Self {
            summary: summary(&certificate, &issuer.id, issuer.list_name(), None),
            certificate,
            is_stored: false,
        })
    }

    /// Stores it, and returns whether it is new. The node becomes its requester, because the caller did not request it.
    pub(super) async fn store(&self, scope: Scope<'_>) -> Result<bool, VaultError> {
        if self.is_stored {
            return Ok(false);
        }
        let node = scope.app.operations.job_caller();
        let scope = Scope {
            caller: &node,
            ..scope
        };
        match store_certificate(scope, &self.certificate, &self.summary, Batch::default()).await {
            Ok(()) => Ok(true),
            Err(VaultError::Operation(OperationError::AlreadyExists)) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

pub(super) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let route = RouteSpec::new("Revokes a certificate.")
        .write(Action::Revoke, revoke)
        .fields(&FIELDS);
    let key_route = RouteSpec::new("Revokes a certificate whose private key the caller has.")
        .write(Action::Revoke, revoke_with_key)
        .fields(&FIELDS_WITH_KEY);
    let issuer_route =
        RouteSpec::new("Revokes an issuer, which then issues no more.").write(Action::Revoke, revoke_issuer);
    vec![
        ("/pki/revoke", route),
        ("/pki/revoke-with-key", key_route),
        ("/pki/issuer/{issuer_ref}/revoke", issuer_route),
    ]
}

async fn revoke(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    match text(&fields, &ISSUER_REF)?.as_str() {
        "" => revoke_requested(&call, &fields, None, fields.warnings(&FIELDS)).await,
        reference => revoke_at_issuer(&call, &fields, reference).await,
    }
}

/// Revokes a serial number of one issuer, whether or not its certificate is stored.
async fn revoke_at_issuer(call: &Call, fields: &Fields, reference: &str) -> Result<ApiResponse, VaultError> {
    let (serial, scope) = (text(fields, &SERIAL_NUMBER)?, Scope::of(call));
    if serial.is_empty() || !text(fields, &CERTIFICATE)?.is_empty() {
        return Err(VaultError::field(
            ISSUER_REF.name,
            "it needs serial_number, and no certificate",
        ));
    }
    let serial_number = SerialNumber::parse(&serial).map_err(key_error)?;
    let (authority, store) = (Authority::current(scope).await?, scope.certificates());
    let (issuer, snapshot) = (authority.issuer(reference)?, store.snapshot().await?);
    if issuer.key().is_none() {
        return Err(invalid(format!(
            "this mount does not have the key of issuer {}, so it cannot revoke its certificates",
            issuer.label()
        )));
    }
    let (serial, list, mut warnings) = (
        serial_number.to_string(),
        issuer.list_name(),
        fields.warnings(&FIELDS),
    );
    match snapshot.certificate(&serial)?.map(|stored| stored.certificate) {
        Some(stored) if stored.list == list => return revoke_requested(call, fields, None, warnings).await,
        // A role's serial numbers are random, so no second issuer has used this one.
        Some(stored) if stored.role.is_some() => {
            return Err(invalid(format!(
                "the certificate with serial {serial} is from issuer {}, not {}",
                stored.issuer,
                issuer.label()
            )));
        }
        _ => warnings.push(format!(
            "no certificate of issuer {} with serial {serial} is stored, so check that both are right",
            issuer.label()
        )),
    }
    check_is_no_issuer(&authority, serial_number, &list)?;
    warnings.extend(publication_warning(scope, &snapshot, &authority, &list).await?);
    let revocation = Revocation {
        serial,
        list,
        issuer: issuer.id.clone(),
        not_after_ms: last_expiry_ms(&issuer),
        revoked_ms: 0,
        reason: 0,
    };
    let revoked = store.revoke(scope.caller, revocation, Batch::default()).await?;
    Ok(revoked_response(call, &revoked.revocation, &warnings))
}

/// Until when any certificate of an issuer can be valid. A revocation whose certificate is unknown stays for that long.
pub(super) fn last_expiry_ms(issuer: &Issuer) -> u64 {
    let expiries_ms = lists::equivalents(issuer).map(|issuer| match issuer.not_after_behavior {
        NotAfterBehavior::Permit => u64::MAX,
        _ => seconds_to_ms(issuer.certificate.not_after),
    });
    expiries_ms.max().unwrap_or(u64::MAX)
}

async fn revoke_with_key(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    let key = fields.string(PRIVATE_KEY.name)?.filter(|key| !key.is_empty());
    let key = key.ok_or_else(|| invalid("Must have private key to revoke via the /revoke-with-key path."))?;
    revoke_requested(&call, &fields, Some(key), fields.warnings(&FIELDS_WITH_KEY)).await
}

async fn revoke_requested(
    call: &Call,
    fields: &Fields,
    private_key: Option<Zeroizing<String>>,
    mut warnings: Vec<String>,
) -> Result<ApiResponse, VaultError> {
    let (serial, pem) = (text(fields, &SERIAL_NUMBER)?, text(fields, &CERTIFICATE)?);
    if serial.is_empty() == pem.is_empty() {
        return Err(invalid(if pem.is_empty() {
            "The serial number or certificate to revoke must be provided."
        } else {
            "Must provide either the certificate or the serial to revoke; not both."
        }));
    }
    let (scope, store) = (Scope::of(call), Scope::of(call).certificates());
    let authority = Authority::current(scope).await?;
    let snapshot = store.snapshot().await?;
    let known = if pem.is_empty() {
        let serial = SerialNumber::parse(&serial).map_err(key_error)?.to_string();
        let Some(known) = KnownCertificate::stored(&snapshot, &serial)? else {
            // An imported CRL has serial numbers without certificates.
            let revocation =
                find_revocation(&snapshot, &authority, &serial)?.filter(|_| private_key.is_none());
            let revocation = revocation.ok_or_else(|| {
                invalid(format!(
                    "certificate with serial {serial} not found. If it was not stored, pass the certificate instead, or name its issuer in issuer_ref (--issuer)."
                ))
            })?;
            return Ok(revoked_response(call, &revocation, &warnings));
        };
        known
    } else {
        KnownCertificate::presented(&snapshot, &authority, &pem).await?
    };
    // Naming the issuer also revokes an expired certificate, which ends the alert that it was not renewed.
    let names_issuer = private_key.is_none() && !text(fields, &ISSUER_REF)?.is_empty();
    if let Some(private_key) = private_key {
        check_possession(&known.certificate, private_key).await?;
    }
    check_is_no_issuer(&authority, known.certificate.serial_number, &known.summary.list)?;
    let CertificateSummary { serial, list, .. } = &known.summary;
    if !names_issuer
        && known.summary.not_after_ms < snapshot.date_ms()
        && snapshot.revocation(list, serial)?.is_none()
    {
        warnings.push(format!(
            "certificate with serial {serial} already expired; refusing to add to CRL"
        ));
        return Ok(envelope::no_content(&call.caller, &warnings));
    }
    warnings.extend(publication_warning(scope, &snapshot, &authority, list).await?);
    let revoked = store
        .revoke(scope.caller, Revocation::of(&known.summary), Batch::default())
        .await?;
    // It is stored last, so that it is never reported as good.
    known.store(scope).await?;
    Ok(revoked_response(call, &revoked.revocation, &warnings))
}

fn revoked_response(call: &Call, revocation: &Revocation, warnings: &[String]) -> ApiResponse {
    let data = json!({
        "revocation_time": revocation.revoked_ms / 1_000,
        "revocation_time_rfc3339": format_date(revocation.revoked_ms),
        "state": "revoked",
    });
    envelope::ok_with_warnings(&call.caller, &data, warnings)
}

fn find_revocation(
    snapshot: &Snapshot,
    authority: &Authority,
    serial: &str,
) -> Result<Option<Revocation>, OperationError> {
    let mut issuers = authority.issuers();
    let revocation = issuers.find_map(|issuer| snapshot.revocation(&issuer.list_name(), serial).transpose());
    revocation.transpose()
}

async fn issuer_of(authority: &Authority, certificate: &Certificate) -> Result<Option<Issuer>, VaultError> {
    let (authority, certificate) = (authority.clone(), certificate.clone());
    let search = SlowPool::shared().run(move |_| lists::issuer_of(&authority, &certificate));
    search.await.map_err(key_error)
}

/// Parsing checks that a key's parts belong together, and the public key is derived from the private ones.
async fn check_possession(
    certificate: &Certificate,
    private_key: Zeroizing<String>,
) -> Result<(), VaultError> {
    let derivation = SlowPool::shared().run(move |_| SubjectKey::of(&parse_private_key(&private_key)?));
    let public_key = derivation.await.map_err(key_error)?.map_err(key_error)?;
    if public_key != certificate.public_key {
        return Err(invalid(
            "provided private key does not match certificate's public key",
        ));
    }
    Ok(())
}

/// An issuer must also stop issuing, which its own route ensures and policies authorize separately.
fn check_is_no_issuer(
    authority: &Authority,
    serial_number: SerialNumber,
    list: &str,
) -> Result<(), VaultError> {
    let is_same = |issuer: &Issuer| {
        issuer.certificate.serial_number == serial_number
            && lists::issuer_of(authority, &issuer.certificate)
                .is_some_and(|parent| parent.list_name() == list)
    };
    match authority.issuers().find(is_same) {
        Some(issuer) => Err(invalid(format!(
            "adding issuer (id: {0}) to its own CRL is not allowed; use issuer/{0}/revoke",
            issuer.id
        ))),
        None => Ok(()),
    }
}

/// Explains why no CRL will show a new revocation on this list, if none will.
async fn publication_warning(
    scope: Scope<'_>,
    snapshot: &Snapshot,
    authority: &Authority,
    list: &str,
) -> Result<Option<String>, OperationError> {
    let config = config::load::<CrlConfig>(scope.app, scope.mount).await?;
    let issuer = authority.issuers().find(|issuer| issuer.list_name() == list);
    match issuer.filter(|issuer| lists::signer(issuer, Usage::CrlSigning).is_ok()) {
        Some(issuer) => lists::withholding_reason(scope, snapshot, &issuer, &config),
        None => Ok(Some(
            "no CRL shows this revocation until the mount has the certificate's issuer, with its key and the usage \
             crl-signing"
                .to_owned(),
        )),
    }
}

async fn revoke_issuer(call: Call) -> Result<ApiResponse, VaultError> {
    let reference = issuer_in_path(&call.address).unwrap_or_default();
    let (issuer, warnings) = revoke_named_issuer(Scope::of(&call), reference).await?;
    Ok(envelope::ok_with_warnings(
        &call.caller,
        &issuer_view(&issuer),
        &warnings,
    ))
}

/// Revokes an issuer, and returns it with warnings. Both steps are idempotent, so repeating an interrupted request completes it.
pub(super) async fn revoke_named_issuer(
    scope: Scope<'_>,
    reference: &str,
) -> Result<(Issuer, Vec<String>), VaultError> {
    let (issuer, warnings) = mark_revoked(scope, reference).await?;
    // A root is its own parent. Its revocation is no entry of a CRL, but outlives the issuer.
    if let Some(parent) = issuer_of(&issuer.authority, &issuer.certificate).await? {
        let revocation = Revocation {
            revoked_ms: issuer.revoked_ms.unwrap_or_default(),
            ..Revocation::of(&summary(
                &issuer.certificate,
                &parent.id,
                parent.list_name(),
                None,
            ))
        };
        let store = scope.certificates();
        store.revoke(scope.caller, revocation, Batch::default()).await?;
    }
    Ok((issuer, warnings))
}
