//! Nonces that need no storage until they are spent: an expiry, random bytes, and a MAC of both.

use crate::{Problem, ProblemType, decode, encode};
use ring::hmac;

/// How long a nonce is accepted.
pub const NONCE_LIFETIME_MS: u64 = 15 * 60 * 1_000;
/// The expiry and the random bytes.
const CONTENT_BYTES: usize = 8 + 16;

/// The key of one mount's nonces, which is the same on all nodes.
pub struct NonceKey(hmac::Key);

impl NonceKey {
    pub fn new(secret: &[u8]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, secret))
    }

    pub fn issue(&self, now_ms: u64) -> String {
        let mut bytes = (now_ms + NONCE_LIFETIME_MS).to_be_bytes().to_vec();
        bytes.extend(rand::random::<[u8; 16]>());
        let mac = hmac::sign(&self.0, &bytes);
        encode(&[&bytes[..], mac.as_ref()].concat())
    }

    /// Checks that a nonce was issued with this key and has not expired. A nonce has only one accepted spelling, so its text
    /// can mark it as spent.
    pub fn check(&self, nonce: &str, now_ms: u64) -> Result<(), Problem> {
        let bytes = decode("the nonce", nonce)?;
        let is_valid = bytes
            .split_at_checked(CONTENT_BYTES)
            .is_some_and(|(content, mac)| {
                let expires_ms = content.first_chunk().copied().map_or(0, u64::from_be_bytes);
                hmac::verify(&self.0, content, mac).is_ok() && now_ms < expires_ms
            });
        if is_valid { Ok(()) } else { Err(Self::rejection()) }
    }

    pub fn rejection() -> Problem {
        ProblemType::BadNonce.with("the nonce is missing, unknown, expired or already used")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nonce_is_valid_with_its_key_until_it_expires() {
        let key = NonceKey::new(b"key");
        let nonce = key.issue(5);
        assert_ne!(nonce, key.issue(5));
        assert_eq!(key.check(&nonce, NONCE_LIFETIME_MS), Ok(()));
        assert_eq!(
            key.check(&nonce, NONCE_LIFETIME_MS + 5),
            Err(NonceKey::rejection())
        );
        assert_eq!(
            NonceKey::new(b"other").check(&nonce, 5),
            Err(NonceKey::rejection())
        );
        // The last character has two unused bits.
        let (start, last) = nonce.split_at(nonce.len() - 1);
        let other_spelling = format!("{start}{}", char::from(last.as_bytes()[0] + 1));
        assert!(key.check(&other_spelling, 5).is_err() && key.check(&format!("{nonce}="), 5).is_err());
    }
}
