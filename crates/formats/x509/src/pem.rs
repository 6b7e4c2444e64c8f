//! PEM bundles and private keys. `conclave_files::pem` finds the blocks, however the text was saved.

use crate::{Certificate, Result, chain::ISSUER_LIMIT, invalid};
use base64::{
    Engine, alphabet,
    engine::{
        DecodePaddingMode, GeneralPurpose,
        general_purpose::{PAD, STANDARD},
    },
};
use conclave_files::pem::parse_blocks;
use conclave_key_algorithms::{KeyError, KeyMaterial, KeyType, SecretBytes, SecretText};

pub(crate) const CERTIFICATE_LABEL: &str = "CERTIFICATE";
pub(crate) const REQUEST_LABEL: &str = "CERTIFICATE REQUEST";
const PKCS8_LABEL: &str = "PRIVATE KEY";
const PKCS1_LABEL: &str = "RSA PRIVATE KEY";
const SEC1_LABEL: &str = "EC PRIVATE KEY";
/// Labels that older OpenSSL, Java's keytool and Windows write, and their standard forms.
const LEGACY_LABELS: [(&str, &str); 2] = [
    (" X509 CERTIFICATE-----", " CERTIFICATE-----"),
    (" NEW CERTIFICATE REQUEST-----", " CERTIFICATE REQUEST-----"),
];
const ENCRYPTED_KEY: &str =
    "the private key is encrypted with a pass phrase; decrypt it: openssl pkey -in FILE -out NEW";
/// Blocks that a user would expect to be imported, so that skipping them would lose something.
const UNSUPPORTED_BLOCKS: [(&[&str], &str); 6] = [
    (&["ENCRYPTED PRIVATE KEY"], ENCRYPTED_KEY),
    (
        &["OPENSSH PRIVATE KEY"],
        "the private key is in OpenSSH format; convert it: ssh-keygen -p -m PKCS8 -f FILE",
    ),
    (&["DSA PRIVATE KEY"], "DSA keys are not supported"),
    (
        &["PKCS7", "CMS"],
        "PKCS #7 is not supported; extract its certificates: openssl pkcs7 -print_certs -in FILE -out NEW",
    ),
    (
        &["TRUSTED CERTIFICATE"],
        "a TRUSTED CERTIFICATE is not supported; convert it: openssl x509 -in FILE -out NEW",
    ),
    (
        &[REQUEST_LABEL],
        "the PEM text has a certificate request, which cannot be imported; have it signed first",
    ),
];
/// Checking a large RSA key takes milliseconds.
const KEY_LIMIT: usize = 64;
const LINE_BYTES: usize = 48;

/// The certificates and private keys of a PEM text, in its order.
pub struct PemBundle {
    pub certificates: Vec<Certificate>,
    pub keys: Vec<KeyMaterial>,
}

impl PemBundle {
    /// There must be a certificate or a key. Text between blocks, CRLs and EC parameters are skipped.
    pub fn parse(text: &str) -> Result<Self> {
        let text = with_standard_labels(text);
        let keys = private_keys(&text)?;
        let blocks = blocks(&text, &[CERTIFICATE_LABEL])?;
        if blocks.len() > ISSUER_LIMIT {
            return Err(invalid(format!(
                "the PEM text has more than {ISSUER_LIMIT} certificates"
            )));
        }
        if blocks.is_empty() && keys.is_empty() {
            return Err(invalid(format!(
                "the PEM text has no certificate and no private key{}",
                hint(&text)
            )));
        }
        let parse = |(index, der): (usize, &SecretBytes)| {
            Certificate::from_der(der).map_err(|error| invalid(format!("certificate {}: {error}", index + 1)))
        };
        Ok(Self {
            certificates: blocks.iter().enumerate().map(parse).collect::<Result<_>>()?,
            keys,
        })
    }
}

/// Parses a text with exactly one private key. Certificates are ignored.
pub fn parse_private_key(text: &str) -> Result<KeyMaterial> {
    let mut keys = private_keys(text)?;
    match (keys.pop(), keys.is_empty()) {
        (Some(key), true) => Ok(key),
        (Some(_), false) => Err(invalid("the PEM text has more than one private key")),
        (None, _) => Err(invalid(format!("the PEM text has no private key{}", hint(text)))),
    }
}

fn private_keys(text: &str) -> Result<Vec<KeyMaterial>> {
    // In the traditional formats, a header marks encryption, and makes the block fail as base64.
    let is_encrypted = text.contains("4,ENCRYPTED");
    let keys = blocks(text, &[PKCS8_LABEL, PKCS1_LABEL, SEC1_LABEL]).map_err(|error| {
        if is_encrypted {
            invalid(ENCRYPTED_KEY)
        } else {
            error
        }
    })?;
    if let Some((_, reason)) = UNSUPPORTED_BLOCKS
        .iter()
        .find(|(labels, _)| !parse_blocks(text, labels).is_empty())
    {
        return Err(invalid(*reason));
    }
    if keys.len() > KEY_LIMIT {
        return Err(invalid(format!(
            "the PEM text has more than {KEY_LIMIT} private keys"
        )));
    }
    keys.iter()
        .map(|der| KeyMaterial::from_private_der(der))
        .collect()
}

/// Vault's `private_key_format`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PrivateKeyFormat {
    /// PKCS #1 for RSA, SEC 1 for ECDSA, and PKCS #8 for Ed25519.
    Traditional,
    Pkcs8,
}

pub fn private_key_der(key: &KeyMaterial, format: PrivateKeyFormat) -> Result<SecretBytes> {
    match format {
        PrivateKeyFormat::Traditional => key.to_traditional_der(),
        PrivateKeyFormat::Pkcs8 => key.to_pkcs8(),
    }
}

pub fn private_key_pem(key: &KeyMaterial, format: PrivateKeyFormat) -> Result<SecretText> {
    let label = match (format, key.key_type()) {
        (PrivateKeyFormat::Pkcs8, _) | (_, KeyType::Ed25519) => PKCS8_LABEL,
        (_, key_type) if key_type.is_rsa() => PKCS1_LABEL,
        _ => SEC1_LABEL,
    };
    Ok(SecretText::new(to_pem(label, &private_key_der(key, format)?)))
}

/// A PEM block without a final newline, as Vault returns it.
pub fn to_pem(label: &str, der: &[u8]) -> String {
    // The text never grows beyond this, so it leaves no copy of a private key behind.
    let mut text = String::with_capacity(65 * der.len().div_ceil(LINE_BYTES) + 2 * label.len() + 32);
    text.extend(["-----BEGIN ", label, "-----\n"]);
    for line in der.chunks(LINE_BYTES) {
        STANDARD.encode_string(line, &mut text);
        text.push('\n');
    }
    text.extend(["-----END ", label, "-----"]);
    text
}

/// The content of the only block with this label.
pub(crate) fn only_block(text: &str, label: &str) -> Result<SecretBytes> {
    let mut blocks = blocks(&with_standard_labels(text), &[label])?;
    match (blocks.pop(), blocks.is_empty()) {
        (Some(der), true) => Ok(der),
        (Some(_), false) => Err(invalid(format!(
            "found {} PEM blocks of type {label}, expected 1",
            blocks.len() + 1
        ))),
        (None, _) => Err(invalid(format!(
            "found no PEM block that starts with -----BEGIN {label}-----{}",
            hint(text)
        ))),
    }
}

/// Decodes base64 with or without padding, line breaks and a byte-order mark.
pub(crate) fn decode_base64(text: &str) -> Option<Vec<u8>> {
    const ENGINE: GeneralPurpose = GeneralPurpose::new(
        &alphabet::STANDARD,
        PAD.with_decode_padding_mode(DecodePaddingMode::Indifferent),
    );
    let digits = text
        .trim_start_matches('\u{feff}')
        .bytes()
        .filter(|byte| !byte.is_ascii_whitespace());
    ENGINE.decode(digits.collect::<Vec<u8>>()).ok()
}

fn blocks(text: &str, labels: &[&str]) -> Result<Vec<SecretBytes>> {
    let blocks: Vec<_> = parse_blocks(text, labels)
        .into_iter()
        .map(|block| block.map(|(_, der)| SecretBytes::new(der)))
        .collect();
    let describe =
        |error: conclave_files::FileContentError| -> KeyError { invalid(format!("invalid PEM: {error}")) };
    blocks.into_iter().map(|block| block.map_err(describe)).collect()
}

fn with_standard_labels(text: &str) -> SecretText {
    let mut text = SecretText::new(text.into());
    for (legacy, standard) in LEGACY_LABELS {
        if text.contains(legacy) {
            text = SecretText::new(text.replace(legacy, standard));
        }
    }
    text
}

/// The likely reason why a text has no block.
fn hint(text: &str) -> &'static str {
    match text.trim_start() {
        text if text.contains('\0') => "; the text is UTF-16 or binary, so save it as PEM in UTF-8",
        text if text.starts_with("LS0tLS1CRUdJT") => "; the PEM text is itself in base64, so decode it first",
        _ => "",
    }
}
