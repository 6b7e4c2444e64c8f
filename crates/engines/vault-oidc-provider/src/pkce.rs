//! Proof Key for Code Exchange (RFC 7636).

use crate::{
    client_secret::{digest, has_digest},
    oauth_error::{EndpointError, ErrorCode},
};
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;

pub(crate) const METHODS: [&str; 2] = ["plain", "S256"];
const LENGTH_BYTES: RangeInclusive<usize> = 43..=128;

/// The digest that the verifier must have. That of `S256` is the challenge itself.
#[derive(Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Challenge(String);

impl Challenge {
    pub(crate) fn parse(challenge: &str, method: Option<&str>) -> Result<Self, EndpointError> {
        if !is_well_formed(challenge) {
            let reason = "invalid code_challenge: it must be 43 to 128 letters, digits and -._~";
            return Err(ErrorCode::InvalidRequest.because(reason));
        }
        match method {
            None | Some("plain") => Ok(Self(digest(challenge))),
            Some("S256") => Ok(Self(challenge.to_owned())),
            Some(_) => {
                Err(ErrorCode::InvalidRequest
                    .because("invalid code_challenge_method: it must be S256 or plain"))
            }
        }
    }
}

/// Checks a token request's verifier against its code's challenge.
pub(crate) fn verify(challenge: Option<&Challenge>, verifier: Option<&str>) -> Result<(), EndpointError> {
    match (challenge, verifier) {
        (None, None) => Ok(()),
        // An attacker has removed the challenge from the request, or injected another request's code.
        (None, Some(_)) => {
            Err(ErrorCode::InvalidRequest.because("unexpected code_verifier for token exchange"))
        }
        (Some(_), None) => {
            Err(ErrorCode::InvalidRequest.because("expected code_verifier for token exchange"))
        }
        (Some(challenge), Some(verifier)) if has_digest(verifier, &challenge.0) => Ok(()),
        (Some(_), Some(_)) => {
            Err(ErrorCode::InvalidGrant.because("invalid code_verifier for token exchange"))
        }
    }
}

fn is_well_formed(text: &str) -> bool {
    LENGTH_BYTES.contains(&text.len()) && text.bytes().all(is_unreserved)
}

/// Whether a character needs no escape in a URI (RFC 3986).
pub(crate) fn is_unreserved(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~')
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of RFC 7636, appendix B.
    const VERIFIER: &str = "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk";
    const S256: &str = "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM";

    #[test]
    fn a_challenge_accepts_only_its_verifier_by_its_method() {
        for (challenge, method, other) in [(S256, Some("S256"), S256), (VERIFIER, None, S256)] {
            let challenge = Challenge::parse(challenge, method).unwrap();
            assert!(verify(Some(&challenge), Some(VERIFIER)).is_ok());
            assert!(verify(Some(&challenge), Some(other)).is_err());
            assert!(verify(Some(&challenge), None).is_err());
        }
        assert!(verify(None, Some(VERIFIER)).is_err());
    }
}
