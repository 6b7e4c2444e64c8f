//! UUIDs in their hyphenated form.

use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

/// A 128-bit UUID.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Uuid([u8; 16]);

/// An invalid UUID. The message does not quote it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a UUID must have 32 hexadecimal digits in groups of 8-4-4-4-12")]
pub struct InvalidUuidError;

impl Uuid {
    /// The length of the text form.
    pub const LENGTH: usize = 36;
    /// The number of digits in each group.
    const GROUPS: [usize; 5] = [8, 4, 4, 4, 12];

    /// The UUID with these bytes.
    pub const fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    /// A version 4 UUID from random bytes, of which it keeps 122 bits.
    pub const fn of_random(mut bytes: [u8; 16]) -> Self {
        bytes[6] = bytes[6] & 0x0f | 0x40;
        bytes[8] = bytes[8] & 0x3f | 0x80;
        Self(bytes)
    }

    /// The UUID's bytes.
    pub const fn bytes(self) -> [u8; 16] {
        self.0
    }

    /// Whether the text is a UUID, in either case.
    pub fn is_valid(text: &[u8]) -> bool {
        let mut groups = text.split(|byte| *byte == b'-');
        let fits = Self::GROUPS.iter().all(|digits| {
            groups
                .next()
                .is_some_and(|group| group.len() == *digits && group.iter().all(u8::is_ascii_hexdigit))
        });
        fits && groups.next().is_none()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `is_valid`")]
    pub fn is_one(text: &[u8]) -> bool {
        Self::is_valid(text)
    }
}

impl fmt::Display for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, byte) in self.0.iter().enumerate() {
            if matches!(position, 4 | 6 | 8 | 10) {
                f.write_str("-")?;
            }
            write!(f, "{byte:02x}")?;
        }
        Ok(())
    }
}

impl FromStr for Uuid {
    type Err = InvalidUuidError;

    fn from_str(text: &str) -> Result<Self, InvalidUuidError> {
        if !Self::is_valid(text.as_bytes()) {
            return Err(InvalidUuidError);
        }
        let number = u128::from_str_radix(&text.replace('-', ""), 16).map_err(|_| InvalidUuidError)?;
        Ok(Self(number.to_be_bytes()))
    }
}

impl From<Uuid> for String {
    fn from(id: Uuid) -> Self {
        id.to_string()
    }
}

impl TryFrom<String> for Uuid {
    type Error = InvalidUuidError;

    fn try_from(text: String) -> Result<Self, InvalidUuidError> {
        text.parse()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_random_uuid_has_version_4() {
        let of = |bytes| Uuid::of_random(bytes).to_string();
        assert_eq!(of([0; 16]), "00000000-0000-4000-8000-000000000000");
        assert_eq!(of([0xff; 16]), "ffffffff-ffff-4fff-bfff-ffffffffffff");
    }

    #[test]
    fn malformed_uuids_are_rejected() {
        let one = "6170692d-7363-616c-6577-61792e636f6d";
        assert_eq!(one.to_uppercase().parse::<Uuid>().unwrap().to_string(), one);
        for text in [
            "",
            "6170692d7363616c657761792e636f6d",
            "6170692d-7363-616c-6577-61792e636f6",
            "6170692d-7363-616c-6577-61792e636f6d-",
            "6170692-d7363-616c-6577-61792e636f6d",
            "6170692g-7363-616c-6577-61792e636f6d",
            "+170692d-7363-616c-6577-61792e636f6d",
            "{6170692d-7363-616c-6577-61792e636f6d}",
            " 6170692d-7363-616c-6577-61792e636f6d",
        ] {
            assert_eq!(text.parse::<Uuid>(), Err(InvalidUuidError), "{text}");
        }
    }

    proptest! {
        #[test]
        fn a_uuid_round_trips(bytes: [u8; 16]) {
            let id = Uuid::from_bytes(bytes);
            let text = id.to_string();
            prop_assert_eq!(text.len(), Uuid::LENGTH);
            prop_assert_eq!(text.parse::<Uuid>(), Ok(id));
        }
    }
}
