//! The fingerprint of a certificate, and the forms in which users give it.

use sha2::{Digest, Sha256};
use std::{fmt, str::FromStr};

/// The SHA-256 hash of a certificate (its DER encoding), as `openssl x509 -fingerprint -sha256` shows it.
/// Written as 64 lower-case hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Fingerprint(pub [u8; 32]);

/// The first half of a [`Fingerprint`]. It still resists second preimages, and is all that remains of a
/// revocation whose record was deleted.
pub type FingerprintPrefix = [u8; 16];

/// The error for a text that is not a fingerprint.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a SHA-256 fingerprint has 64 hexadecimal digits, with or without colons")]
pub struct ParseFingerprintError;

impl Fingerprint {
    /// Computes the fingerprint of a DER-encoded certificate.
    pub fn of(certificate: &[u8]) -> Self {
        Self(Sha256::digest(certificate).into())
    }

    /// The first 16 bytes.
    pub fn start(&self) -> FingerprintPrefix {
        let mut start = [0; 16];
        start.copy_from_slice(&self.0[..16]);
        start
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// Also accepts the forms that other tools print: upper case, colons, and the prefix `sha256 Fingerprint=`.
impl FromStr for Fingerprint {
    type Err = ParseFingerprintError;

    fn from_str(text: &str) -> Result<Self, ParseFingerprintError> {
        let text = text.trim();
        let begins_as = |start: &&str| {
            text.get(..start.len())
                .is_some_and(|prefix| prefix.eq_ignore_ascii_case(start))
        };
        let label = ["sha256 fingerprint=", "sha256=", "sha256:"]
            .into_iter()
            .find(begins_as);
        let text = &text[label.map_or(0, str::len)..];
        let digits: Vec<u8> = text
            .chars()
            .filter(|character| !matches!(character, ':' | ' '))
            .map(|character| character.to_digit(16).and_then(|digit| u8::try_from(digit).ok()))
            .collect::<Option<_>>()
            .ok_or(ParseFingerprintError)?;
        let bytes: Vec<u8> = digits
            .chunks(2)
            .map(|pair| pair.iter().fold(0, |byte, digit| byte << 4 | digit))
            .collect();
        if digits.len() != 64 {
            return Err(ParseFingerprintError);
        }
        bytes.try_into().map(Self).map_err(|_| ParseFingerprintError)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn fingerprints_are_parsed_in_common_formats() {
        let fingerprint = Fingerprint::of(b"x");
        let plain = fingerprint.to_string();
        let pairs: Vec<&str> = (0..32).map(|byte| &plain[2 * byte..2 * byte + 2]).collect();
        let colons = pairs.join(":").to_uppercase();
        for text in [
            plain.clone(),
            colons.clone(),
            format!("sha256 Fingerprint={colons}\n"),
            format!("SHA256:{plain}"),
        ] {
            assert_eq!(text.parse(), Ok(fingerprint), "{text}");
        }
        for text in [
            "",
            "ab",
            &plain[1..],
            &format!("{plain}00"),
            &plain.replace('a', "g"),
        ] {
            assert_eq!(text.parse::<Fingerprint>(), Err(ParseFingerprintError), "{text}");
        }
    }

    proptest! {
        #[test]
        fn garbage_is_not_a_fingerprint(text: String) {
            prop_assert_eq!(text.parse::<Fingerprint>(), Err(ParseFingerprintError));
        }
    }
}
