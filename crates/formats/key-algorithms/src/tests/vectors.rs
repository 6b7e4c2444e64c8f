//! Published test vectors. Each one in `vectors.json` names its source:
//!
//! - NIST's CAVP and ACVP, as RustCrypto's `aes-gcm` and `aes-kw` publish them
//! - RFCs 4231, 5869, 6979, 7539 (whose vector RFC 8439 repeats) and 8032
//! - Project Wycheproof (<https://github.com/C2SP/wycheproof>, Apache-2.0), by file and test ID
//!
//! RFC 5649's own examples have 192-bit wrapping keys, which wrapped imports never use.

use super::section;
use crate::{
    Derivation, EncryptionOptions, HashAlgorithm, KeyMaterial, KeyType, Marshaling, PublicKey,
    RsaSignatureScheme, SaltLength, SecretBytes, SignatureOptions,
    derivation::hkdf_sha256,
    encryption::seal,
    key_type::Family,
    wrapping::{unwrap_with_padding, wrap_with_padding},
};
use serde::{Deserialize, Deserializer, de::Error};

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Vector {
    source: String,
    #[serde(rename = "type")]
    key_type: Option<KeyType>,
    hash: Option<String>,
    scheme: String,
    salt_length: String,
    marshaling: String,
    #[serde(deserialize_with = "from_hex")]
    key: Vec<u8>,
    /// Associated data, or HKDF's info.
    #[serde(deserialize_with = "from_hex")]
    data: Vec<u8>,
    #[serde(deserialize_with = "from_hex")]
    input: Vec<u8>,
    #[serde(deserialize_with = "from_hex")]
    output: Vec<u8>,
    valid: bool,
}

fn from_hex<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
    hex::decode(String::deserialize(deserializer)?).map_err(D::Error::custom)
}

impl Vector {
    fn key_type(&self) -> KeyType {
        self.key_type.unwrap_or(KeyType::Hmac)
    }

    fn material(&self) -> KeyMaterial {
        let material = match self.key_type().is_rsa() {
            true => KeyMaterial::import(self.key_type(), Derivation::None, &self.key),
            false => KeyMaterial::from_secret(
                self.key_type(),
                Derivation::None,
                SecretBytes::new(self.key.clone()),
            ),
        };
        material.expect(&self.source)
    }

    fn hash(&self) -> HashAlgorithm {
        HashAlgorithm::parse(self.hash.as_deref().unwrap_or("sha2-256")).expect("a hash")
    }

    fn options(&self) -> SignatureOptions {
        SignatureOptions {
            hash: Some(self.hash()),
            prehashed: false,
            rsa_scheme: RsaSignatureScheme::parse(&self.scheme).expect("a scheme"),
            salt_length: SaltLength::parse(&self.salt_length).expect("a salt length"),
            marshaling: Marshaling::parse(&self.marshaling).expect("a marshaling"),
        }
    }

    /// The options and the input as they are, and also prehashed if the type allows it. The two use different libraries.
    fn requests(&self) -> Vec<(SignatureOptions, Vec<u8>)> {
        let mut requests = vec![(self.options(), self.input.clone())];
        if self.key_type() != KeyType::Ed25519 {
            let options = SignatureOptions {
                prehashed: true,
                ..self.options()
            };
            requests.push((options, self.hash().digest(&self.input)));
        }
        requests
    }

    /// What decrypting or unwrapping the output gives.
    fn plaintext(&self) -> Option<SecretBytes> {
        self.valid.then(|| SecretBytes::new(self.input.clone()))
    }
}

fn vectors(name: &str) -> Vec<Vector> {
    section("vectors.json", name)
}

#[test]
fn aes_gcm_and_chacha20_poly1305() {
    for vector in vectors("aead") {
        let options = EncryptionOptions {
            associated_data: &vector.data,
            ..EncryptionOptions::default()
        };
        let plaintext = vector.material().decrypt(&vector.output, &options);
        assert!(plaintext.ok() == vector.plaintext(), "{}", vector.source);
        let Family::Aead(algorithm) = vector.key_type().family() else {
            panic!("{} is not for an AEAD", vector.source);
        };
        let nonce = *vector.output.first_chunk().expect("a nonce");
        let ciphertext =
            seal(algorithm, &vector.key, nonce, &vector.input, &vector.data).expect("a ciphertext");
        assert_eq!(ciphertext == vector.output, vector.valid, "{}", vector.source);
    }
}

#[test]
fn hkdf() {
    for vector in vectors("hkdf") {
        let output = hkdf_sha256(&vector.key, &vector.data, vector.output.len());
        assert_eq!(*output, vector.output, "{}", vector.source);
    }
}

#[test]
fn hmac_with_every_hash() {
    let vectors = vectors("hmac");
    assert!(
        HashAlgorithm::ALL
            .iter()
            .all(|hash| vectors.iter().any(|vector| vector.hash() == *hash))
    );
    for vector in vectors {
        let result = vector
            .material()
            .verify_hmac(vector.hash(), &vector.input, &vector.output);
        assert_eq!(result, Ok(vector.valid), "{}", vector.source);
    }
}

#[test]
fn aes_key_wrap_with_padding() {
    for vector in vectors("key_wrap") {
        assert!(
            unwrap_with_padding(&vector.key, &vector.output) == vector.plaintext(),
            "{}",
            vector.source
        );
        if vector.valid {
            assert_eq!(
                wrap_with_padding(&vector.key, &vector.input),
                Ok(vector.output),
                "{}",
                vector.source
            );
        }
    }
}

#[test]
fn rsa_oaep() {
    for vector in vectors("oaep") {
        let material = vector.material();
        let fallback = material.rsa_key().expect("an RSA key");
        for plaintext in [
            material.decrypt(&vector.output, &EncryptionOptions::default()),
            fallback.decrypt(&vector.output, HashAlgorithm::Sha256),
        ] {
            assert!(plaintext.ok() == vector.plaintext(), "{}", vector.source);
        }
    }
}

#[test]
fn signing() {
    for vector in vectors("signing") {
        let material = vector.material();
        for (options, input) in vector.requests() {
            let signature = material.sign(&input, &[], &options).expect("a signature");
            for signature in [&signature, &vector.output] {
                assert_eq!(
                    material.verify(&input, &[], signature, &options),
                    Ok(true),
                    "{}",
                    vector.source
                );
            }
            let is_deterministic = match vector.key_type() {
                KeyType::EcdsaP256 | KeyType::EcdsaP384 => options.prehashed,
                key_type => key_type != KeyType::EcdsaP521,
            };
            assert_eq!(signature == vector.output, is_deterministic, "{}", vector.source);
        }
    }
}

#[test]
fn verification() {
    for vector in vectors("verification") {
        let public_key = PublicKey::from_der(vector.key_type(), &vector.key).expect(&vector.source);
        assert_eq!(public_key.to_der(), vector.key, "{}", vector.source);
        for (options, input) in vector.requests() {
            let is_valid = public_key.verify(&input, &vector.output, &options) == Ok(true);
            assert_eq!(is_valid, vector.valid, "{} {options:?}", vector.source);
            if vector.valid {
                let options = SignatureOptions {
                    salt_length: SaltLength::Auto,
                    ..options
                };
                assert_eq!(
                    public_key.verify(&input, &vector.output, &options),
                    Ok(true),
                    "{}",
                    vector.source
                );
            }
        }
    }
}
