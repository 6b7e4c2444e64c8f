//! Parses the fields that are maps. Configurations in HCL send a map as a list of maps.

use crate::format::certificate::Options;
use conclave_vault::{
    errors::VaultError,
    fields::{Fields, Kind, codec::Codec},
};
use serde::Deserialize;
use serde_json::{Map, Value, json};

/// The maximum size of the names and values in a map of critical options or extensions.
const OPTIONS_BYTES_MAX: usize = 16 << 10;

#[derive(Deserialize)]
#[serde(untagged)]
enum Maps {
    One(Map<String, Value>),
    Several(Vec<Map<String, Value>>),
}

/// The members of an object, or of all objects in a list.
pub(super) fn members(fields: &Fields, name: &'static str) -> Result<Option<Map<String, Value>>, VaultError> {
    Ok(fields.deserialized(name, "an object")?.map(|maps| match maps {
        Maps::One(map) => map,
        Maps::Several(maps) => maps.into_iter().flatten().collect(),
    }))
}

/// Critical options or extensions.
pub(super) struct OptionMap;

impl Codec for OptionMap {
    type Stored = Options;

    const KIND: Kind = Kind::Any;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<Options>, VaultError> {
        let Some(members) = members(fields, name)? else {
            return Ok(None);
        };
        let mut options = Options::new();
        for (option, value) in members {
            let value = match value {
                Value::String(text) => text,
                Value::Null => String::new(),
                Value::Bool(_) | Value::Number(_) => value.to_string(),
                Value::Array(_) | Value::Object(_) => {
                    return Err(VaultError::field(name, "each value must be a string"));
                }
            };
            if option.is_empty() || option.contains(char::is_control) || value.contains('\0') {
                return Err(VaultError::field(
                    name,
                    "a name is empty, or there is a control character",
                ));
            }
            options.insert(option, value);
        }
        let size_bytes: usize = options
            .iter()
            .map(|(option, value)| option.len() + value.len())
            .sum();
        if size_bytes > OPTIONS_BYTES_MAX {
            return Err(VaultError::field(
                name,
                format!("it has more than {OPTIONS_BYTES_MAX} bytes"),
            ));
        }
        Ok(Some(options))
    }

    fn render(options: &Options) -> Value {
        json!(options)
    }
}
