//! Signs requests according to [Standard Webhooks](https://www.standardwebhooks.com).

use super::secret_file;
use crate::CliError;
use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_types::credential;
use hmac::{Hmac, Mac};
use jiff::Timestamp;
use reqwest::RequestBuilder;
use sha2::Sha256;
use std::path::Path;
use zeroize::Zeroizing;

/// The signing secret, shared with the receiver.
pub(super) struct SigningSecret(Zeroizing<Vec<u8>>);

impl SigningSecret {
    pub(super) fn read(path: &Path) -> Result<Self, CliError> {
        secret_file::warn_if_public(path, "sign events");
        let text = secret_file::read(path, 4096)?;
        Self::parse(credential::trim(&text))
            .ok_or_else(|| secret_file::invalid(path, "expected whsec_ followed by 24 to 64 bytes in base64"))
    }

    /// Adds the signature headers for a message with this ID and body.
    pub(super) fn add_headers(&self, request: RequestBuilder, id: &str, body: &str) -> RequestBuilder {
        let time_s = Timestamp::now().as_second().to_string();
        request
            .header("webhook-id", id)
            .header("webhook-signature", self.sign(id, &time_s, body))
            .header("webhook-timestamp", time_s)
    }

    fn parse(text: &str) -> Option<Self> {
        let secret = Zeroizing::new(STANDARD.decode(text.strip_prefix("whsec_")?).ok()?);
        (24..=64).contains(&secret.len()).then_some(Self(secret))
    }

    fn sign(&self, id: &str, time_s: &str, body: &str) -> String {
        let mut mac = Hmac::<Sha256>::new_from_slice(&self.0).expect("HMAC takes keys of any length");
        mac.update(format!("{id}.{time_s}.").as_bytes());
        mac.update(body.as_bytes());
        format!("v1,{}", STANDARD.encode(mac.finalize().into_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected signature was computed with Python's `hmac`.
    #[test]
    fn signature_matches_reference_implementation() {
        let secret = SigningSecret::parse("whsec_dHdlbnR5LWZvdXIgYnl0ZXMgc2VjcmV0").expect("a secret");
        assert_eq!(
            secret.sign("conclave/0f/events/7", "1700000000", r#"{"id":"7"}"#),
            "v1,kawohjJqx/hiQVsuE/IowhoCYWi6V6+1dTbdYdOzhog="
        );
        for wrong in [
            "dHdlbnR5LWZvdXIgYnl0ZXMgc2VjcmV0",
            "whsec_c2hvcnQ=",
            "whsec_?",
            "whsec_",
            "",
        ] {
            assert!(SigningSecret::parse(wrong).is_none(), "{wrong}");
        }
    }
}
