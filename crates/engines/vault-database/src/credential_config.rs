//! The request field `credential_config` of roles.

use conclave_vault::{
    errors::VaultError,
    fields::{Fields, Kind, codec::Codec},
};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The name of a password policy, as the only key of a map. Empty: the map is empty.
pub(crate) struct CredentialConfig;

impl Codec for CredentialConfig {
    type Stored = String;

    const KIND: Kind = Kind::KeyValues;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<String>, VaultError> {
        let pairs = match fields.deserialized::<BTreeMap<String, String>>(name, "a map") {
            Ok(None) => return Ok(None),
            Ok(Some(map)) => map.iter().map(|(key, value)| format!("{key}={value}")).collect(),
            // Vault's CLI sends `password_policy=NAME` as a string.
            Err(_) => fields.strings(name)?.unwrap_or_default(),
        };
        let mut policy = "";
        for pair in &pairs {
            let value = pair.strip_prefix("password_policy=");
            policy = value.ok_or_else(|| VaultError::field(name, "its only key is password_policy"))?;
        }
        Ok(Some(policy.to_owned()))
    }

    fn render(policy: &String) -> Value {
        match policy.as_str() {
            "" => json!({}),
            policy => json!({ "password_policy": policy }),
        }
    }
}
