//! Text encodings: base64 as Go reads it, PEM, and the prefix `vault:vN:`.

use crate::{
    Marshaling, SecretBytes, SecretText,
    error::{KeyError, Result},
};
use base64::{
    Engine, alphabet,
    engine::{GeneralPurpose, general_purpose},
};

/// Go ignores the unused bits of the last character.
const STANDARD: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    general_purpose::PAD.with_decode_allow_trailing_bits(true),
);
const URL_SAFE: GeneralPurpose = GeneralPurpose::new(
    &alphabet::URL_SAFE,
    general_purpose::NO_PAD.with_decode_allow_trailing_bits(true),
);
const PREFIX: &str = "vault:v";

/// A ciphertext, signature or HMAC with the version of its key, written as `vault:v3:BASE64`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Versioned {
    pub version: u32,
    pub bytes: Vec<u8>,
}

impl Versioned {
    /// Version 0, which the first releases of Vault wrote, is returned as 1.
    pub fn parse_ciphertext(text: &str) -> Result<Self> {
        let mut ciphertext = Self::parse(text, "ciphertext", &STANDARD)?;
        ciphertext.version = ciphertext.version.max(1);
        Ok(ciphertext)
    }

    pub fn parse_signature(text: &str, marshaling: Marshaling) -> Result<Self> {
        Self::parse(text, "signature", engine_of(marshaling))
    }

    pub fn parse_hmac(text: &str) -> Result<Self> {
        Self::parse(text, "HMAC", &STANDARD)
    }

    /// Writes a ciphertext or an HMAC.
    pub fn format(version: u32, bytes: &[u8]) -> String {
        Self::format_signature(version, bytes, Marshaling::Asn1)
    }

    pub fn format_signature(version: u32, bytes: &[u8], marshaling: Marshaling) -> String {
        let mut text = format!("{PREFIX}{version}:");
        text.reserve(bytes.len().div_ceil(3) * 4);
        engine_of(marshaling).encode_string(bytes, &mut text);
        text
    }

    fn parse(text: &str, noun: &str, engine: &GeneralPurpose) -> Result<Self> {
        let error = |reason| KeyError::invalid(format!("invalid {noun}: {reason}"));
        let text = text.strip_prefix(PREFIX).ok_or_else(|| error("no prefix"))?;
        let (version, base64) = text
            .split_once(':')
            .ok_or_else(|| error("wrong number of fields"))?;
        let version = version
            .parse()
            .map_err(|_| error("version number could not be decoded"))?;
        let mut bytes = decode(base64, engine).ok_or_else(|| error("could not decode base64"))?;
        Ok(Self {
            version,
            bytes: std::mem::take(&mut bytes),
        })
    }
}

fn engine_of(marshaling: Marshaling) -> &'static GeneralPurpose {
    match marshaling {
        Marshaling::Asn1 => &STANDARD,
        Marshaling::Jws => &URL_SAFE,
    }
}

/// Decodes padded base64. Line breaks are ignored, as in Vault, because the `base64` command writes them.
pub fn decode_base64(text: &str) -> Option<SecretBytes> {
    decode(text, &STANDARD)
}

pub fn encode_base64(bytes: &[u8]) -> SecretText {
    SecretText::new(STANDARD.encode(bytes))
}

fn decode(text: &str, engine: &GeneralPurpose) -> Option<SecretBytes> {
    let decode_line = |line: &[u8]| {
        let mut bytes = SecretBytes::default();
        engine.decode_vec(line, &mut bytes).ok().map(|()| bytes)
    };
    decode_line(text.as_bytes()).or_else(|| {
        let mut line = SecretBytes::new(text.into());
        line.retain(|byte| !matches!(byte, b'\r' | b'\n'));
        decode_line(&line)
    })
}

/// A PEM block with a final newline.
pub(crate) fn encode_pem(label: &str, der: &[u8]) -> String {
    der::pem::encode_string(label, der::pem::LineEnding::LF, der).expect("the label is valid")
}

/// The content of the only PEM block with this label.
pub(crate) fn decode_pem(text: &str, label: &str) -> Result<Vec<u8>> {
    let mut blocks = conclave_files::pem::parse_blocks(text, &[label]);
    match (blocks.pop(), blocks.is_empty()) {
        (Some(Ok((_, der))), true) => Ok(der),
        (Some(Err(error)), _) => Err(KeyError::invalid(format!("invalid PEM: {}", error.reason))),
        _ => Err(KeyError::invalid(format!(
            "expected exactly one PEM block that starts with -----BEGIN {label}-----"
        ))),
    }
}
