//! Private keys: the formats in which a CA key is imported, and in which `issue` returns a key.

use super::{KeyAlgorithm, Result, invalid, trim, wire::Reader};
use conclave_key_algorithms::{KeyError, KeyMaterial, KeyType, SecretBytes, SecretText, decode_base64};
use conclave_x509::{PrivateKeyFormat, parse_private_key, private_key_pem};
use ssh_key::{
    LineEnding, PrivateKey,
    private::{Ed25519Keypair, Ed25519PrivateKey},
    public::Ed25519PublicKey,
};

const BEGIN: &str = "-----BEGIN OPENSSH PRIVATE KEY-----";
const END: &str = "-----END OPENSSH PRIVATE KEY-----";
const MAGIC: &[u8] = b"openssh-key-v1\0";
const SEED_BYTES: usize = 32;

/// Parses a key in OpenSSH's format, PKCS #1, SEC 1 or PKCS #8. Checking an RSA key takes milliseconds.
pub(crate) fn parse(text: &str) -> Result<KeyMaterial> {
    let text = trim(text);
    let Some(rest) = text.strip_prefix(BEGIN) else {
        return parse_private_key(text);
    };
    let malformed = || invalid("the key is malformed or incomplete");
    let lines = rest.strip_suffix(END).ok_or_else(malformed)?;
    let mut encoded = SecretText::new(String::with_capacity(lines.len()));
    encoded.extend(lines.split_whitespace());
    let bytes = decode_base64(&encoded).ok_or_else(malformed)?;
    read_container(&bytes).unwrap_or_else(|| Err(malformed()))
}

/// `None`: it is malformed. The public key in the container is ignored, because it is computed from the private one.
pub(super) fn read_container(bytes: &[u8]) -> Option<Result<KeyMaterial>> {
    let mut container = Reader::new(bytes.strip_prefix(MAGIC)?);
    if container.text()? != "none" {
        return Some(Err(invalid(
            "the key is encrypted; remove the passphrase from a copy: ssh-keygen -p -N '' -f COPY",
        )));
    }
    container.skip_strings(2)?;
    container.u32().filter(|key_count| *key_count == 1)?;
    container.skip_strings(1)?;
    let mut key = Reader::new(container.string()?);
    let _check_numbers = key.u64()?;
    let algorithm = KeyAlgorithm::parse(key.text()?);
    Some(match (algorithm, algorithm.and_then(KeyAlgorithm::curve)) {
        (Some(KeyAlgorithm::Rsa), _) => {
            let [n, e, d, _, p, q] = [(); 6].map(|()| key.mpint());
            KeyMaterial::from_rsa_integers([n?, e?, d?, p?, q?])
        }
        (Some(KeyAlgorithm::Ed25519), _) => {
            key.skip_strings(1)?;
            KeyMaterial::from_raw_private_key(KeyType::Ed25519, key.string()?.get(..SEED_BYTES)?)
        }
        (_, Some((key_type, _, bits))) => {
            key.skip_strings(2)?;
            let (digits, mut scalar) = (key.mpint()?, SecretBytes::new(vec![0; bits.div_ceil(8)]));
            let start = scalar.len().checked_sub(digits.len())?;
            scalar[start..].copy_from_slice(digits);
            KeyMaterial::from_raw_private_key(key_type, &scalar)
        }
        _ => Err(invalid(
            "a CA's key must be RSA, ECDSA or Ed25519, and not a FIDO key",
        )),
    })
}

/// The key in Vault's formats, all of which `ssh` reads: OpenSSH's for Ed25519, and otherwise PKCS #1 or SEC 1.
pub(crate) fn encode(material: &KeyMaterial) -> Result<SecretText> {
    if material.key_type() != KeyType::Ed25519 {
        let pem = private_key_pem(material, PrivateKeyFormat::Traditional)?;
        return Ok(SecretText::new([pem.as_str(), "\n"].concat()));
    }
    let seed = material.to_raw_private_key()?;
    let encode = || {
        let pair = Ed25519Keypair {
            public: Ed25519PublicKey(material.public_key()?.as_bytes().try_into().ok()?),
            private: Ed25519PrivateKey::from_bytes(seed.as_slice().try_into().ok()?),
        };
        PrivateKey::from(pair).to_openssh(LineEnding::LF).ok()
    };
    encode().ok_or(KeyError::Internal("an Ed25519 key cannot be encoded"))
}
