//! A role's `allowed_user_key_lengths`: the types and sizes of the keys that it certifies.

use super::maps::members;
use crate::format::{KeyAlgorithm, KeyShape};
use conclave_vault::{
    errors::{VaultError, invalid},
    fields::{Fields, Kind, codec::Codec},
};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The allowed sizes in bits, by type name.
pub(super) type KeyLimits = BTreeMap<String, Vec<usize>>;

/// The type names that select a key. A FIDO key also has those of its curve, as in Vault.
fn type_names(algorithm: KeyAlgorithm) -> Vec<&'static str> {
    let others: &[&str] = match algorithm {
        KeyAlgorithm::Rsa => &["rsa"],
        KeyAlgorithm::Dsa => &["dsa"],
        KeyAlgorithm::P256 | KeyAlgorithm::P384 | KeyAlgorithm::P521 => &["ec", "ecdsa"],
        KeyAlgorithm::Ed25519 => &["ed25519"],
        KeyAlgorithm::FidoP256 => &["ec", "ecdsa", "ecdsa-sha2-nistp256"],
        KeyAlgorithm::FidoEd25519 => &["ed25519", "ssh-ed25519"],
    };
    [others, &[algorithm.name()]].concat()
}

/// Checks a key against a role's limits. A name that implies a size allows it with any number.
pub(super) fn check(limits: &KeyLimits, KeyShape { algorithm, bits }: KeyShape) -> Result<(), VaultError> {
    let allows = |name: &str| {
        let has_sizes = matches!(name, "rsa" | "ssh-rsa" | "dsa" | "ssh-dss" | "ec" | "ecdsa");
        let mut sizes = limits.get(name).into_iter().flatten();
        sizes.any(|size| !has_sizes || *size == bits)
    };
    if limits.is_empty() || type_names(algorithm).into_iter().any(allows) {
        return Ok(());
    }
    let size = if bits == 0 {
        String::new()
    } else {
        format!(" with {bits} bits")
    };
    Err(invalid(format!(
        "a key of type {}{size} is not allowed; the role's allowed_user_key_lengths is {}",
        algorithm.name(),
        json!(limits)
    )))
}

pub(super) struct KeyLengths;

impl Codec for KeyLengths {
    type Stored = KeyLimits;

    const KIND: Kind = Kind::Any;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<KeyLimits>, VaultError> {
        let parse_member = |(type_name, value): (String, Value)| {
            let mut known_names = KeyAlgorithm::ALL.into_iter().flat_map(type_names);
            if !known_names.any(|known_name| known_name == type_name) {
                return Err(VaultError::field(
                    name,
                    "each type must be rsa, ec, ed25519, dsa or one of OpenSSH's names",
                ));
            }
            let sizes = parse_sizes(&value);
            let sizes = sizes.ok_or_else(|| {
                VaultError::field(name, "each value must be a number of bits, or a list of them")
            })?;
            Ok((type_name, sizes))
        };
        let members = members(fields, name)?;
        members
            .map(|members| members.into_iter().map(parse_member).collect())
            .transpose()
    }

    /// As in Vault, a type without sizes has `null`.
    fn render(limits: &KeyLimits) -> Value {
        let members = limits
            .iter()
            .map(|(name, sizes)| (name, Some(sizes).filter(|sizes| !sizes.is_empty())));
        json!(members.collect::<BTreeMap<_, _>>())
    }
}

fn parse_sizes(value: &Value) -> Option<Vec<usize>> {
    let parse_text = |text: &str| match text.trim() {
        "" => Some(0),
        digits => digits.parse().ok(),
    };
    let parse_item = |item: &Value| match item {
        Value::String(text) => parse_text(text),
        number => usize::try_from(number.as_u64()?).ok(),
    };
    match value {
        Value::Null => Some(Vec::new()),
        Value::Array(items) => items.iter().map(parse_item).collect(),
        Value::String(text) => text.split(',').map(parse_text).collect(),
        item => Some(vec![parse_item(item)?]),
    }
}
