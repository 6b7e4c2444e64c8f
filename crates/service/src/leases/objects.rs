//! Objects in what is kept of a lease: `#[serde(with = "crate::leases::objects")]`. Only there they are written, for it is
//! sealed as a whole.

use conclave_types::object::Object;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _, ser::Error as _};
use serde_json::value::RawValue;
use zeroize::Zeroizing;

/// So deep a value may lie in one: within an answer, and that within its envelope.
const LEVELS: usize = 3;

/// Writes one as it is.
pub fn serialize<S: Serializer>(object: &Object, serializer: S) -> Result<S::Ok, S::Error> {
    let text: &RawValue = serde_json::from_str(object.as_str()).map_err(S::Error::custom)?;
    text.serialize(serializer)
}

/// Reads it again.
pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Object, D::Error> {
    let text: Box<str> = Box::<RawValue>::deserialize(deserializer)?.into();
    let text = Zeroizing::new(String::from(text));
    Object::parse_around(LEVELS, text.as_bytes()).map_err(D::Error::custom)
}
