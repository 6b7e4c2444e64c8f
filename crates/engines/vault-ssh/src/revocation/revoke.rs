//! Revokes a certificate: one in the inventory, or one that an issuer's key signed elsewhere.

use super::{LIST_NAME, MAY_BE_MISSING, list_spec};
use crate::{
    format::certificate::{PresentedCertificate, Serial},
    issuers::{Issuers, KnownCa, id_of},
    responses::{field_error, key_error},
};
use conclave_api::ApiResponse;
use conclave_certificates::{Batch, CertificateStore, Revocation, Snapshot};
use conclave_cluster::model::Action;
use conclave_key_algorithms::SlowPool;
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::{Field, Fields, Kind, field},
    routes::RouteSpec,
    times::format_time,
};
use serde_json::json;

const SERIAL: Field = field(
    "serial_number",
    Kind::Text,
    "The serial number: hexadecimal, or decimal as sshd logs it if that has more than 16 digits.",
);
const CERTIFICATE: Field = field(
    "certificate",
    Kind::Text,
    "The certificate, instead of its serial number.",
);
const ISSUER: Field = field(
    "issuer_ref",
    Kind::Text,
    "The issuer of a serial number that is not in the inventory. Its expiry is unknown, so it stays in the KRL.",
);
const FIELDS: [Field; 3] = [SERIAL, CERTIFICATE, ISSUER];

pub(super) fn route() -> (&'static str, RouteSpec) {
    let route = RouteSpec::new("Adds a certificate to the KRL.");
    ("/ssh/revoke", route.write(Action::Revoke, revoke).fields(&FIELDS))
}

async fn revoke(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    let text = |field: Field| Ok::<_, VaultError>(fields.string(field.name)?.filter(|text| !text.is_empty()));
    let store = CertificateStore::new(&call.app, &call.address.mounted);
    let snapshot = store.snapshot().await?;
    let revocation = match (text(SERIAL)?, text(CERTIFICATE)?, text(ISSUER)?) {
        (Some(serial), None, issuer_ref) => {
            by_serial(&call, &snapshot, &serial, issuer_ref.as_deref()).await?
        }
        (None, Some(certificate), None) => by_certificate(&call, certificate.to_string()).await?,
        _ => {
            return Err(invalid(
                "set either serial_number or certificate; issuer_ref belongs to serial_number",
            ));
        }
    };
    let issuer = revocation.issuer.clone();
    let revocation = store
        .revoke(&call.caller, revocation, Batch::default())
        .await?
        .revocation;
    if revocation.issuer != issuer {
        return Err(invalid(
            "it was not revoked, because the KRL has this serial number for another issuer; rotate the CA key instead",
        ));
    }
    let mut warnings = fields.warnings(&FIELDS);
    let list = list_spec(&call.app, &call.address.mounted).await?;
    if snapshot.revocation_status(list.as_slice())?.may_be_missing {
        warnings.push(format!(
            "hosts do not learn of this revocation yet: {MAY_BE_MISSING}"
        ));
    }
    let view = json!({
        "serial_number": revocation.serial,
        "revocation_time": revocation.revoked_ms / 1_000,
        "revocation_time_rfc3339": format_time(revocation.revoked_ms),
    });
    Ok(envelope::ok_with_warnings(&call.caller, &view, &warnings))
}

async fn by_serial(
    call: &Call,
    snapshot: &Snapshot,
    serial: &str,
    issuer_ref: Option<&String>,
) -> Result<Revocation, VaultError> {
    let serial = Serial::parse(serial).ok_or_else(|| {
        VaultError::field(
            SERIAL.name,
            "it must have up to 16 hexadecimal digits, and not be 0",
        )
    })?;
    let (issuers, _) = Issuers::load(&call.app, &call.address.mounted).await?;
    let issuer = issuer_ref
        .map(|reference| issuers.require(reference))
        .transpose()?;
    let known = match snapshot.certificate(&serial.to_string())? {
        Some(stored) => Some(Revocation::of(&stored.certificate)),
        None => snapshot.revocation(LIST_NAME, &serial.to_string())?,
    };
    match (known, issuer) {
        (Some(known), Some(issuer)) if known.issuer != issuer.id => Err(VaultError::field(
            ISSUER.name,
            "this serial number belongs to another issuer",
        )),
        (Some(known), _) => Ok(known),
        (None, Some(issuer)) => Ok(new_revocation(serial, &issuer.id, u64::MAX)),
        (None, None) => Err(invalid(format!(
            "certificate with serial {serial} not found; if it was signed elsewhere, send the certificate, or name its issuer with issuer_ref (--issuer in the CLI)"
        ))),
    }
}

async fn by_certificate(call: &Call, text: String) -> Result<Revocation, VaultError> {
    let certificate = SlowPool::shared()
        .run(move |_| PresentedCertificate::parse(&text))
        .await;
    let certificate = certificate
        .map_err(key_error)?
        .map_err(field_error(CERTIFICATE.name))?;
    let issuer = id_of(&certificate.issuer_key);
    let known_key = KnownCa::find(&call.app, &call.address.mounted, &issuer).await?;
    if known_key.is_none_or(|key| key.blob() != certificate.issuer_key.blob()) {
        return Err(VaultError::field(
            CERTIFICATE.name,
            "no issuer of this mount has signed it",
        ));
    }
    Ok(new_revocation(
        certificate.serial,
        &issuer,
        certificate.valid_before_s.saturating_mul(1_000),
    ))
}

pub(super) fn new_revocation(serial: Serial, issuer: &str, not_after_ms: u64) -> Revocation {
    Revocation {
        serial: serial.to_string(),
        list: LIST_NAME.to_owned(),
        issuer: issuer.to_owned(),
        not_after_ms,
        revoked_ms: 0,
        reason: 0,
    }
}
