//! Conversions between a request field and the Rust value that a record stores.

use super::{Fields, Kind, VaultError};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Parses one type of field and renders it again.
pub trait Codec {
    /// The type of the record's member.
    type Stored;

    const KIND: Kind;

    /// Returns `None` if the request does not set the field.
    fn parse(fields: &Fields, name: &'static str) -> Result<Option<Self::Stored>, VaultError>;

    fn render(stored_value: &Self::Stored) -> Value;
}

/// A `String`. It is not wiped, so it must not be a credential.
pub struct Text;

impl Codec for Text {
    type Stored = String;

    const KIND: Kind = Kind::Text;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<String>, VaultError> {
        Ok(fields.string(name)?.map(|text| text.to_string()))
    }

    fn render(stored_value: &String) -> Value {
        json!(stored_value)
    }
}

/// A `Vec<String>`.
pub struct Texts;

impl Codec for Texts {
    type Stored = Vec<String>;

    const KIND: Kind = Kind::Texts;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<Vec<String>>, VaultError> {
        fields.strings(name)
    }

    fn render(stored_value: &Vec<String>) -> Value {
        json!(stored_value)
    }
}

/// A `bool`.
pub struct Flag;

impl Codec for Flag {
    type Stored = bool;

    const KIND: Kind = Kind::Flag;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<bool>, VaultError> {
        fields.flag(name)
    }

    fn render(stored_value: &bool) -> Value {
        json!(stored_value)
    }
}

/// A `u32`.
pub struct Count;

impl Codec for Count {
    type Stored = u32;

    const KIND: Kind = Kind::Integer;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<u32>, VaultError> {
        let out_of_range =
            |_| VaultError::field(name, format!("{name:?} cannot be negative or above 4294967295"));
        let count = fields.integer(name)?;
        count
            .map(|count| u32::try_from(count).map_err(out_of_range))
            .transpose()
    }

    fn render(stored_value: &u32) -> Value {
        json!(stored_value)
    }
}

/// A duration that is not negative, stored as `u64` milliseconds and rendered in seconds.
pub struct Millis;

impl Codec for Millis {
    type Stored = u64;

    const KIND: Kind = Kind::Duration;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<u64>, VaultError> {
        if fields.duration(name)?.is_none() {
            return Ok(None);
        }
        let ms = fields.lifetime(name)?.as_millis();
        Ok(Some(u64::try_from(ms).unwrap_or(u64::MAX)))
    }

    fn render(stored_value: &u64) -> Value {
        json!(stored_value / 1_000)
    }
}

/// A `BTreeMap<String, String>` within Vault's limits for identity metadata.
pub struct Metadata;

impl Metadata {
    const PAIRS_MAX: usize = 64;
    const KEY_BYTES_MAX: usize = 128;
    const VALUE_BYTES_MAX: usize = 512;

    /// Why metadata can be invalid.
    pub(crate) const LIMITS: &'static str = "\
        it can have at most 64 pairs, with keys of 1 to 128 bytes, values of at most 512 bytes, and no \
        control characters";

    pub(crate) fn is_valid(pairs: &BTreeMap<String, String>) -> bool {
        let fits = |text: &str, bytes_max: usize| text.len() <= bytes_max && !text.contains(char::is_control);
        pairs.len() <= Self::PAIRS_MAX
            && pairs.iter().all(|(key, value)| {
                !key.is_empty() && fits(key, Self::KEY_BYTES_MAX) && fits(value, Self::VALUE_BYTES_MAX)
            })
    }
}

impl Codec for Metadata {
    type Stored = BTreeMap<String, String>;

    const KIND: Kind = Kind::KeyValues;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<Self::Stored>, VaultError> {
        match fields.key_values(name)? {
            Some(pairs) if !Self::is_valid(&pairs) => Err(VaultError::field(name, Self::LIMITS)),
            pairs => Ok(pairs),
        }
    }

    fn render(stored_value: &Self::Stored) -> Value {
        json!(stored_value)
    }
}
