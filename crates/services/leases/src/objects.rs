//! Serializes plaintext objects in lease content: `#[serde(with = "leases::objects")]`. Use it nowhere
//! else; it is safe only because the whole content is encrypted.

use conclave_types::object::Object;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _, ser::Error as _};
use serde_json::value::RawValue;
use zeroize::Zeroizing;

/// Extra nesting that is allowed around a value, for a response and its envelope.
const EXTRA_DEPTH: usize = 3;

/// Writes the object's JSON unchanged.
pub fn serialize<S: Serializer>(object: &Object, serializer: S) -> Result<S::Ok, S::Error> {
    let text: &RawValue = serde_json::from_str(object.as_str()).map_err(S::Error::custom)?;
    text.serialize(serializer)
}

/// Parses an object.
pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Object, D::Error> {
    let text: Box<str> = Box::<RawValue>::deserialize(deserializer)?.into();
    let text = Zeroizing::new(String::from(text));
    Object::parse_around(EXTRA_DEPTH, text.as_bytes()).map_err(D::Error::custom)
}
