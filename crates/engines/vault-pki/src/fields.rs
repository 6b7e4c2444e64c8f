//! Reads the request fields that several routes have.

use crate::authority::DEFAULT_REFERENCE;
use conclave_vault::{
    address::MountAddress,
    errors::VaultError,
    fields::{Field, Fields, Kind, field},
};
use std::collections::HashSet;

pub(crate) const ISSUER_REF: Field =
    field("issuer_ref", Kind::Text, "The issuer's name or ID.").default_json("\"default\"");
pub(crate) const PATH_ISSUER_REF: Field = field(
    "issuer_ref",
    Kind::Text,
    "The issuer in the path is used instead.",
)
.informational();

/// The reference in a path that starts with `issuer/REF`.
pub(crate) fn issuer_in_path(address: &MountAddress) -> Option<&str> {
    address.rest().strip_prefix("issuer/")?.split('/').next()
}

/// The issuer that a request selects. Policies authorize the path, so the body never overrides it.
pub(crate) fn issuer_reference(address: &MountAddress, fields: &Fields) -> Result<String, VaultError> {
    match issuer_in_path(address) {
        Some(reference) => Ok(reference.to_owned()),
        None => reference(fields, &ISSUER_REF),
    }
}

/// A field that refers to an issuer or key, which is the default one if the field is empty.
pub(crate) fn reference(fields: &Fields, field: &Field) -> Result<String, VaultError> {
    let text = text(fields, field)?;
    let reference = text.trim();
    let is_default = reference.is_empty() || reference.eq_ignore_ascii_case(DEFAULT_REFERENCE);
    Ok(if is_default { DEFAULT_REFERENCE } else { reference }.to_owned())
}

/// A string, which is empty if the field is missing. It is not wiped, so it must not be a private key.
pub(crate) fn text(fields: &Fields, field: &Field) -> Result<String, VaultError> {
    let text = fields.string(field.name)?;
    Ok(text.map(|text| text.to_string()).unwrap_or_default())
}

/// A list, without empty items and repetitions.
pub(crate) fn list(fields: &Fields, field: &Field) -> Result<Vec<String>, VaultError> {
    let items = fields.strings(field.name)?.unwrap_or_default();
    let mut seen = HashSet::new();
    let items = items.iter().map(|item| item.trim());
    let items = items.filter(|item| !item.is_empty() && seen.insert(*item));
    Ok(items.map(str::to_owned).collect())
}

/// A flag, which is false if the field is missing.
pub(crate) fn flag(fields: &Fields, field: &Field) -> Result<bool, VaultError> {
    Ok(fields.flag(field.name)?.unwrap_or_default())
}

/// A number of bits, which is 0 if the field is missing.
pub(crate) fn bits(fields: &Fields, field: &Field) -> Result<u32, VaultError> {
    let number = fields.integer(field.name)?.unwrap_or_default();
    u32::try_from(number).map_err(|_| VaultError::field(field.name, "it is out of range"))
}
