//! OpenSSH's formats, as its `PROTOCOL.key`, `PROTOCOL.certkeys` and `PROTOCOL.krl` describe them.
//!
//! `ssh-key` reads public keys and writes Ed25519 private keys. The rest is here, because that crate has no KRLs, and rejects
//! valid input: ECDSA private keys with a short scalar, Go's line width, SHA-1 signatures and certificates without an expiry.
//! `docs/dev/decisions/dependencies.md` says why its next release does not replace this code either.

pub(crate) mod certificate;
#[cfg(test)]
mod fuzz;
pub(crate) mod krl;
pub(crate) mod private_key;
mod public_key;
mod signature;
#[cfg(test)]
mod tests;
mod wire;

pub(crate) use public_key::{KeyAlgorithm, KeyShape, SshPublicKey};
pub(crate) use signature::RsaSignature;

use conclave_key_algorithms::{KeyError, decode_base64};

type Result<T> = std::result::Result<T, KeyError>;

fn invalid(reason: impl Into<String>) -> KeyError {
    KeyError::Invalid(reason.into())
}

/// Removes what an editor adds around a file's text.
pub(crate) fn trim(text: &str) -> &str {
    text.trim_start_matches('\u{feff}').trim()
}

/// Decodes `TYPE BASE64 [COMMENT]`, or the base64 alone. `noun` says what the line should be.
fn decode_line(text: &str, noun: &str) -> Result<Vec<u8>> {
    let text = trim(text);
    if text.contains("PRIVATE KEY-----") {
        return Err(invalid(format!(
            "it is a private key; send the {noun}, whose file name ends in .pub"
        )));
    }
    if text.contains(['\n', '\r']) {
        return Err(invalid(format!(
            "it has several lines, but must be one {noun} in OpenSSH's format"
        )));
    }
    let encoded = text.split_whitespace().take(2).last().unwrap_or_default();
    let bytes = decode_base64(encoded).filter(|bytes| !bytes.is_empty());
    let bytes = bytes.ok_or_else(|| invalid(format!("it is not a {noun} in OpenSSH's format")))?;
    Ok(bytes.to_vec())
}

/// The line for a key or certificate, whose first field is its type.
pub(crate) fn encode_line(blob: &[u8]) -> String {
    let type_name = wire::Reader::new(blob).text().unwrap_or_default();
    let encoded = conclave_key_algorithms::encode_base64(blob);
    format!("{type_name} {}\n", encoded.as_str())
}
