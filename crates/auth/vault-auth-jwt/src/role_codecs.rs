//! Parsers and renderers for the fields of a JWT role that have a type of their own.

use conclave_vault::{
    errors::{VaultError, invalid},
    fields::{Fields, Kind, codec::Codec},
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};

impl Codec for LoginKind {
    type Stored = Self;

    const KIND: Kind = Kind::Text;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<Self::Stored>, VaultError> {
        match fields.string(name)?.as_deref().map(String::as_str) {
            None => Ok(None),
            Some("" | "oidc") => Ok(Some(Self::Oidc)),
            Some("jwt") => Ok(Some(Self::Jwt)),
            Some(other) => Err(invalid(format!("invalid '{name}': {other}"))),
        }
    }

    fn render(setting: &Self::Stored) -> Value {
        json!(setting)
    }
}

impl Codec for CallbackMode {
    type Stored = Self;

    const KIND: Kind = Kind::Text;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<Self::Stored>, VaultError> {
        match fields.string(name)?.as_deref().map(String::as_str) {
            None => Ok(None),
            Some("client") => Ok(Some(Self::Client)),
            Some("device") => Ok(Some(Self::Device)),
            Some("direct") => Err(VaultError::field(
                name,
                "'direct' is not supported; use 'client' or 'device'",
            )),
            Some(other) => Err(invalid(format!("invalid '{name}': {other}"))),
        }
    }

    fn render(setting: &Self::Stored) -> Value {
        json!(setting)
    }
}

/// Whether bound claims are glob patterns.
pub(super) struct ClaimsType;

impl Codec for ClaimsType {
    type Stored = bool;

    const KIND: Kind = Kind::Text;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<Self::Stored>, VaultError> {
        match fields.string(name)?.as_deref().map(String::as_str) {
            None => Ok(None),
            Some("string") => Ok(Some(false)),
            Some("glob") => Ok(Some(true)),
            Some(other) => Err(invalid(format!("invalid '{name}': {other}"))),
        }
    }

    fn render(is_glob: &Self::Stored) -> Value {
        json!(if *is_glob { "glob" } else { "string" })
    }
}

/// Claims and their allowed values.
pub(super) struct BoundClaims;

impl Codec for BoundClaims {
    type Stored = Map<String, Value>;

    const KIND: Kind = Kind::Object;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<Self::Stored>, VaultError> {
        let Some(claims) = fields.object(name)? else {
            return Ok(None);
        };
        serde_json::from_str(claims.as_str()).map_err(|_| VaultError::field(name, "it must be an object"))
    }

    fn render(setting: &Self::Stored) -> Value {
        json!(setting)
    }
}

/// Claims and the distinct metadata keys that they are copied to.
pub(super) struct ClaimMappings;

impl Codec for ClaimMappings {
    type Stored = BTreeMap<String, String>;

    const KIND: Kind = Kind::Pairs;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<Self::Stored>, VaultError> {
        let Some(pairs) = fields.pairs(name)? else {
            return Ok(None);
        };
        let pairs = pairs.unwrap_or_default().into_iter();
        let mappings: Self::Stored = pairs.filter_map(|(claim, key)| Some((claim, key?))).collect();
        let mut keys = BTreeSet::new();
        for key in mappings.values() {
            if key == "role" {
                return Err(invalid(
                    "metadata key \"role\" is reserved and may not be a mapping destination",
                ));
            }
            if !keys.insert(key) {
                return Err(invalid(format!(
                    "multiple keys are mapped to metadata key {key:?}"
                )));
            }
        }
        Ok(Some(mappings))
    }

    fn render(setting: &Self::Stored) -> Value {
        json!(setting)
    }
}

/// A duration in seconds that may be negative.
pub(super) struct Leeway;

impl Codec for Leeway {
    type Stored = i64;

    const KIND: Kind = Kind::Duration;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<Self::Stored>, VaultError> {
        Ok(fields.duration(name)?.map(|(is_negative, leeway)| {
            let seconds = i64::try_from(leeway.as_secs()).unwrap_or(i64::MAX);
            if is_negative { -seconds } else { seconds }
        }))
    }

    fn render(setting: &Self::Stored) -> Value {
        json!(setting)
    }
}

/// A duration in seconds that is not negative.
pub(super) struct Seconds;

impl Codec for Seconds {
    type Stored = u32;

    const KIND: Kind = Kind::Duration;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<Self::Stored>, VaultError> {
        if fields.duration(name)?.is_none() {
            return Ok(None);
        }
        let seconds = u32::try_from(fields.lifetime(name)?.as_secs());
        seconds
            .map(Some)
            .map_err(|_| VaultError::field(name, "it is longer than 136 years"))
    }

    fn render(setting: &Self::Stored) -> Value {
        json!(setting)
    }
}

/// A role's `role_type`.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum LoginKind {
    /// The caller presents a JWT.
    Jwt,
    /// The user logs in at the provider.
    #[default]
    Oidc,
}

/// A role's `callback_mode`: how the result of an OIDC login reaches the client.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum CallbackMode {
    /// The provider redirects the browser to the client.
    #[default]
    Client,
    /// The client polls, and the browser may be on another device.
    Device,
}
