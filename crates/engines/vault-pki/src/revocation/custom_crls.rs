//! `resign-crls` and `sign-revocation-list`: CRLs that the caller composes. They are not stored, and revoke nothing in the mount.

use super::{
    config::{self, CrlConfig},
    crls::{push_entry, sign_crl},
    run_blocking,
};
use crate::{
    authority::{Authority, Issuer, Usage},
    errors::{key_error, retry_on_change},
    fields::{issuer_in_path, text},
    scope::Scope,
    signing::ms_to_seconds,
};
use conclave_api::ApiResponse;
use conclave_cluster::model::Action;
use conclave_key_algorithms::{KeyError, encode_base64};
use conclave_service::operations::OperationError;
use conclave_types::calendar;
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::VaultError,
    fields::{Field, Fields, Kind, decode_base64, field},
    routes::RouteSpec,
};
use conclave_x509::{
    Crl, CrlEntries, CrlEntry, CrlTemplate, Extension, Oid, SerialNumber, parse_time, to_pem,
};
use serde::Deserialize;
use serde_json::json;
use std::{collections::BTreeMap, sync::Arc};

const DEFAULT_LIFETIME_S: i64 = 72 * 60 * 60;
/// The digits of the largest serial number, which has 32 bytes.
const DECIMAL_DIGITS_MAX: usize = 78;

const CRL_NUMBER: Field = field("crl_number", Kind::Integer, "The number of the new CRL.");
const DELTA_BASE: Field = field(
    "delta_crl_base_number",
    Kind::Integer,
    "For a delta CRL, the number of its complete CRL; otherwise -1.",
)
.default_json("-1");
const NEXT_UPDATE: Field =
    field("next_update", Kind::Duration, "How long the CRL is valid.").default_json("\"72h\"");
const FORMAT: Field = field(
    "format",
    Kind::Text,
    "The encoding of the response; DER is in base64.",
)
.default_json("\"pem\"")
.one_of(&["pem", "der"]);
const CRLS: Field = field("crls", Kind::Texts, "CRLs in PEM that the issuer signed.").required();
const REVOKED_CERTS: Field = field(
    "revoked_certs",
    Kind::Any,
    "Objects with a `serial_number`, a `revocation_time` in RFC 3339, and optional `extensions`.",
);
const EXTENSIONS: Field = field(
    "extensions",
    Kind::Any,
    "The CRL's further extensions: objects with an `id`, `critical`, and a `value` in base64.",
);
const RESIGN_FIELDS: [Field; 5] = [CRL_NUMBER, DELTA_BASE, NEXT_UPDATE, FORMAT, CRLS];
const LIST_FIELDS: [Field; 6] = [
    CRL_NUMBER,
    DELTA_BASE,
    NEXT_UPDATE,
    FORMAT,
    REVOKED_CERTS,
    EXTENSIONS,
];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RequestedEntry {
    serial_number: RequestedSerialNumber,
    revocation_time: String,
    #[serde(default)]
    extensions: Vec<RequestedExtension>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum RequestedSerialNumber {
    Number(u64),
    /// Hexadecimal if it has colons or hyphens, and otherwise decimal.
    Text(String),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RequestedExtension {
    id: String,
    #[serde(default)]
    critical: bool,
    value: String,
}

/// Encodes the entries of a CRL for its issuer.
type EntriesFn = Arc<dyn Fn(&Issuer) -> Result<CrlEntries, KeyError> + Send + Sync>;

pub(super) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let resign_route = RouteSpec::new("Combines CRLs of the issuer into one.")
        .write(Action::Use, resign)
        .fields(&RESIGN_FIELDS);
    let list_route = RouteSpec::new("Signs a CRL with the given entries.")
        .write(Action::Use, sign_list)
        .fields(&LIST_FIELDS);
    vec![
        ("/pki/issuer/{issuer_ref}/resign-crls", resign_route),
        ("/pki/issuer/{issuer_ref}/sign-revocation-list", list_route),
    ]
}

async fn resign(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    let crls = fields.strings(CRLS.name)?.filter(|crls| !crls.is_empty());
    let crls = crls.ok_or_else(|| VaultError::field(CRLS.name, "it needs at least one CRL"))?;
    let entries: EntriesFn = Arc::new(move |issuer| combine(&crls, issuer));
    respond(&call, &fields, &RESIGN_FIELDS, entries, Vec::new()).await
}

async fn sign_list(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    let expected = "a list of objects with `serial_number`, `revocation_time` and `extensions`";
    let requested: Vec<RequestedEntry> = fields
        .deserialized(REVOKED_CERTS.name, expected)?
        .unwrap_or_default();
    let expected = "a list of objects with `id`, `critical` and `value`";
    let extensions: Vec<RequestedExtension> = fields
        .deserialized(EXTENSIONS.name, expected)?
        .unwrap_or_default();
    let extensions = parse_extensions(&extensions).map_err(key_error)?;
    let entries: EntriesFn = Arc::new(move |_| encode(&requested));
    respond(&call, &fields, &LIST_FIELDS, entries, extensions).await
}

async fn respond(
    call: &Call,
    fields: &Fields,
    known_fields: &[Field],
    entries: EntriesFn,
    extensions: Vec<Extension>,
) -> Result<ApiResponse, VaultError> {
    let is_pem = match text(fields, &FORMAT)?.to_lowercase().as_str() {
        "" | "pem" => true,
        "der" => false,
        _ => return Err(VaultError::field(FORMAT.name, "it must be pem or der")),
    };
    let barrier = call.app.cluster.read_barrier(call.deadline()).await;
    let now = ms_to_seconds(calendar::to_date_ms(
        barrier.map_err(OperationError::from)?.now_ms(),
    ));
    let template = CrlTemplate {
        extensions,
        ..parse_template(fields, now)?
    };
    let der = retry_on_change(&call.app, || try_sign(call, template.clone(), entries.clone())).await?;
    let crl = if is_pem {
        to_pem("X509 CRL", &der) + "\n"
    } else {
        encode_base64(&der).as_str().to_owned()
    };
    let warnings = fields.warnings(known_fields);
    Ok(envelope::ok_with_warnings(
        &call.caller,
        &json!({ "crl": crl }),
        &warnings,
    ))
}

async fn try_sign(call: &Call, template: CrlTemplate, entries: EntriesFn) -> Result<Vec<u8>, VaultError> {
    let (scope, reference) = (Scope::of(call), issuer_in_path(&call.address).unwrap_or_default());
    let issuer = Authority::current(scope).await?.issuer(reference)?;
    issuer.check_usage(Usage::CrlSigning)?;
    let signer = issuer.clone();
    let entries = run_blocking(move || entries(&signer)).await?;
    let config = config::load::<CrlConfig>(scope.app, scope.mount).await?;
    sign_crl(scope, &issuer, &config, template, entries).await
}

fn parse_template(fields: &Fields, now: i64) -> Result<CrlTemplate, VaultError> {
    let to_number = |field: &Field, number: i64| {
        u64::try_from(number).map_err(|_| VaultError::field(field.name, "it is out of range"))
    };
    let delta_base = fields.integer(DELTA_BASE.name)?;
    let delta_base = delta_base.filter(|number| *number != -1 && fields.has(DELTA_BASE.name));
    let lifetime_s = match fields.has(NEXT_UPDATE.name) {
        true => i64::try_from(fields.lifetime(NEXT_UPDATE.name)?.as_secs()).unwrap_or_default(),
        false => DEFAULT_LIFETIME_S,
    };
    if lifetime_s == 0 {
        return Err(VaultError::field(
            NEXT_UPDATE.name,
            "it must be at least one second",
        ));
    }
    Ok(CrlTemplate {
        number: to_number(&CRL_NUMBER, fields.integer(CRL_NUMBER.name)?.unwrap_or_default())?,
        this_update: now,
        next_update: now + lifetime_s,
        delta_base: delta_base
            .map(|number| to_number(&DELTA_BASE, number))
            .transpose()?,
        ..CrlTemplate::default()
    })
}

/// The entries of all these CRLs. Of several for one certificate, the earliest is kept.
fn combine(crls: &[String], issuer: &Issuer) -> Result<CrlEntries, KeyError> {
    let mut earliest: BTreeMap<SerialNumber, CrlEntry> = BTreeMap::new();
    for (index, text) in crls.iter().enumerate() {
        let crl = Crl::from_text(text)?;
        if !crl.is_signed_by(&issuer.certificate) {
            let reason = format!("the CRL at index {index} was not signed by the requested issuer");
            return Err(KeyError::Invalid(reason));
        }
        for entry in &crl.entries {
            let kept_entry = earliest.entry(entry.serial_number).or_insert(*entry);
            if entry.revoked_at < kept_entry.revoked_at {
                *kept_entry = *entry;
            }
        }
    }
    let mut entries = CrlEntries::default();
    for entry in earliest.values() {
        push_entry(
            &mut entries,
            &entry.serial_number,
            entry.revoked_at,
            entry.reason.unwrap_or_default(),
        )?;
    }
    Ok(entries)
}

fn encode(requested: &[RequestedEntry]) -> Result<CrlEntries, KeyError> {
    let mut entries = CrlEntries::default();
    for entry in requested {
        let (serial_number, revoked_at) = (entry.serial_number.parse()?, parse_time(&entry.revocation_time)?);
        entries.push_with_extensions(&serial_number, revoked_at, &parse_extensions(&entry.extensions)?)?;
    }
    Ok(entries)
}

fn parse_extensions(requested: &[RequestedExtension]) -> Result<Vec<Extension>, KeyError> {
    let parse = |extension: &RequestedExtension| {
        let value = decode_base64(&extension.value).filter(|value| !value.is_empty());
        let value =
            value.ok_or_else(|| KeyError::Invalid("an extension's value must be base64".to_owned()))?;
        let oid = Oid::parse(&extension.id)?;
        // Importing a CRL with it revokes the root, which needs a permission of its own.
        if oid == CrlTemplate::revoked_roots_extension(&[]).oid {
            return Err(KeyError::Invalid(format!("the extension {oid} is reserved")));
        }
        Ok(Extension {
            oid,
            is_critical: extension.critical,
            value: value.to_vec(),
        })
    };
    requested.iter().map(parse).collect()
}

impl RequestedSerialNumber {
    fn parse(&self) -> Result<SerialNumber, KeyError> {
        let digits = match self {
            Self::Number(number) => return SerialNumber::from_bytes(&number.to_be_bytes()),
            Self::Text(text) if text.contains([':', '-']) => return SerialNumber::parse(text),
            Self::Text(text) => text.as_bytes(),
        };
        if !(1..=DECIMAL_DIGITS_MAX).contains(&digits.len()) || !digits.iter().all(u8::is_ascii_digit) {
            let reason = "a serial number must be decimal, or hexadecimal with colons or hyphens";
            return Err(KeyError::Invalid(reason.to_owned()));
        }
        let mut bytes = [0_u8; DECIMAL_DIGITS_MAX / 2];
        for digit in digits {
            let mut carry = digit - b'0';
            for byte in bytes.iter_mut().rev() {
                [carry, *byte] = (u16::from(*byte) * 10 + u16::from(carry)).to_be_bytes();
            }
        }
        SerialNumber::from_bytes(&bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_cannot_add_the_extension_that_revokes_a_root() {
        let is_accepted = |id: String| {
            let extension = serde_json::json!({"id": id, "critical": false, "value": "MAA="});
            parse_extensions(&[serde_json::from_value(extension).unwrap()]).is_ok()
        };
        assert!(is_accepted("1.2.3.4".to_owned()));
        assert!(!is_accepted(
            CrlTemplate::revoked_roots_extension(&[]).oid.to_string()
        ));
    }

    #[test]
    fn a_serial_number_without_separators_is_decimal() {
        let parse = |text: &str| RequestedSerialNumber::Text(text.to_owned()).parse();
        for (text, expected) in [
            ("39", "27"),
            ("39:dd", "39:dd"),
            ("18446744073709551617", "01:00:00:00:00:00:00:00:01"),
        ] {
            assert_eq!(parse(text).unwrap().to_string(), expected);
        }
        for text in ["", "1a", &"9".repeat(78), &"9".repeat(79)] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
