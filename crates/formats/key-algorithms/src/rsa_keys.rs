//! RSA with the `rsa` crate, for everything that `fast_rsa` does not do. Keys enter and leave in PKCS #1 DER.
//!
//! Every private-key operation is blinded. PKCS #1 v1.5 decryption is deliberately absent.

use crate::{
    Cancellation, HashAlgorithm, KeyType, RsaPadding, RsaSignatureScheme, SaltLength, SecretBytes,
    SignatureOptions,
    asn1::secret_der,
    error::{KeyError, Result},
    hash::with_hash,
    random::RandomSource,
};
use der::{Decode, Encode, asn1::UintRef};
use ring::signature::{self as ring_signature, UnparsedPublicKey};
use rsa::{
    BoxedUint, Oaep, Pkcs1v15Encrypt, Pkcs1v15Sign, Pss,
    hazmat::rsa_decrypt_and_check,
    traits::{PrivateKeyParts, PublicKeyParts},
};
use zeroize::Zeroizing;

/// The size of the largest supported modulus. It bounds the arithmetic on a caller's key.
const INTEGER_LIMIT_BYTES: usize = 1024;
/// The same for a key that only verifies a certificate or a request, which takes far less time.
const VERIFICATION_LIMIT_BYTES: usize = 2048;
/// The least that PKCS #1 v1.5 adds to a message.
const PKCS1_PADDING_BYTES: usize = 11;

/// A parsed private key, which wipes itself.
pub(crate) struct RsaKey(rsa::PrivateKey);

impl RsaKey {
    pub(crate) fn parse(der: &[u8]) -> Result<Self> {
        let key = pkcs1::RsaPrivateKey::from_der(der).map_err(|_| {
            KeyError::invalid("the RSA private key is malformed, or has more than two primes")
        })?;
        let integers = [
            key.modulus,
            key.public_exponent,
            key.private_exponent,
            key.prime1,
            key.prime2,
        ];
        Self::from_integers(integers.each_ref().map(|integer| integer.as_bytes()))
    }

    /// Checks that the big-endian modulus, public exponent, private exponent and two primes form a key.
    pub(crate) fn from_integers(integers: [&[u8]; 5]) -> Result<Self> {
        if integers.iter().any(|bytes| bytes.len() > INTEGER_LIMIT_BYTES) {
            return Err(KeyError::invalid("the RSA key has more than 8192 bits"));
        }
        let build = |constructor: fn(
            BoxedUint,
            BoxedUint,
            BoxedUint,
            Vec<BoxedUint>,
        ) -> rsa::Result<rsa::PrivateKey>| {
            let [n, e, d, p, q] = integers.map(BoxedUint::from_be_slice_vartime);
            constructor(n, e, d, vec![p, q])
        };
        // Some generators make one prime longer than the other. Such a key needs slower arithmetic.
        build(rsa::PrivateKey::from_components)
            .or_else(|_| build(rsa::PrivateKey::from_components_with_wide_primes))
            .map(Self)
            .map_err(|_| KeyError::invalid("the numbers of the RSA private key do not form a valid key"))
    }

    pub(crate) fn to_der(&self) -> Result<SecretBytes> {
        let key = &self.0;
        let coefficient = key.crt_coefficient().map(Zeroizing::new);
        let ([p, q], Some(dp), Some(dq), Some(coefficient)) =
            (key.primes(), key.dp(), key.dq(), &coefficient)
        else {
            return Err(KeyError::Internal("the RSA key is incomplete"));
        };
        let integers: [&BoxedUint; 8] = [key.n(), key.e(), key.d(), p, q, dp, dq, coefficient];
        let [n, e, d, p, q, dp, dq, coefficient] =
            &integers.map(|integer| Zeroizing::new(integer.to_be_bytes()));
        secret_der(&pkcs1::RsaPrivateKey {
            modulus: UintRef::new(n)?,
            public_exponent: UintRef::new(e)?,
            private_exponent: UintRef::new(d)?,
            prime1: UintRef::new(p)?,
            prime2: UintRef::new(q)?,
            exponent1: UintRef::new(dp)?,
            exponent2: UintRef::new(dq)?,
            coefficient: UintRef::new(coefficient)?,
            other_prime_infos: None,
        })
    }

    pub(crate) fn modulus_bytes(&self) -> usize {
        self.0.size()
    }

    /// Decrypts OAEP. All failures look alike.
    pub(crate) fn decrypt(&self, ciphertext: &[u8], hash: HashAlgorithm) -> Result<SecretBytes> {
        let random = &mut RandomSource::default();
        let plaintext =
            with_hash!(hash, Hash => self.0.decrypt_blinded(random, Oaep::<Hash>::new(), ciphertext));
        // Only a ciphertext that passed all other checks reaches the last one. Otherwise its timing would allow
        // Manger's attack.
        let plaintext = plaintext.ok().map(SecretBytes::new);
        plaintext
            .filter(|_| self.padding_starts_with_zero(ciphertext))
            .ok_or(KeyError::DecryptionFailed)
    }

    /// RFC 8017, section 7.1.2, requires this check, which `rsa` 0.10.0 leaves out. The library does not return the padded
    /// message, so this decrypts a second time.
    fn padding_starts_with_zero(&self, ciphertext: &[u8]) -> bool {
        let key = &self.0;
        let ciphertext = BoxedUint::from_be_slice_truncated(ciphertext, key.n_bits_precision());
        let message =
            rsa_decrypt_and_check(key, Some(&mut RandomSource::default()), &ciphertext).map(Zeroizing::new);
        message.is_ok_and(|message| message.bit_width() as usize <= 8 * (key.size() - 1))
    }

    pub(crate) fn sign(&self, digest: &[u8], options: &SignatureOptions) -> Result<Vec<u8>> {
        let key = &self.0;
        let (least, most) = match options.hash {
            Some(hash) => (hash.output_bytes(), hash.output_bytes()),
            None => (1, key.size() - PKCS1_PADDING_BYTES),
        };
        if !(least..=most).contains(&digest.len()) {
            let expected = if least == most { "exactly" } else { "at most" };
            return Err(KeyError::invalid(format!(
                "the prehashed input has {} bytes, but must have {expected} {most} with this hash algorithm",
                digest.len()
            )));
        }
        let random = &mut RandomSource::default();
        let signature = match (options.rsa_scheme, options.hash) {
            (RsaSignatureScheme::Pss, Some(hash)) => {
                let salt_bytes = salt_bytes(key.as_public_key(), hash, options.salt_length)?;
                let salt_bytes = salt_bytes.unwrap_or_else(|| longest_salt(key.as_public_key(), hash));
                with_hash!(hash, Hash => key.sign_with_rng(random, Pss::<Hash>::new_with_salt(salt_bytes), digest))
            }
            (_, hash) => key.sign_with_rng(random, pkcs1_scheme(hash), digest),
        };
        signature.map_err(|_| KeyError::Internal("RSA signing failed"))
    }
}

pub(crate) fn generate(modulus_bytes: usize, cancellation: &Cancellation) -> Result<SecretBytes> {
    let key = rsa::PrivateKey::new(&mut RandomSource(cancellation.clone()), 8 * modulus_bytes);
    cancellation.check()?;
    RsaKey(key.map_err(|_| KeyError::Internal("RSA key generation failed"))?).to_der()
}

/// The public key within a private key.
pub(crate) fn public_part(private_der: &[u8]) -> Result<Vec<u8>> {
    Ok(pkcs1::RsaPrivateKey::from_der(private_der)?
        .public_key()
        .to_der()?)
}

/// The big-endian modulus and exponent of a public key, without leading zeros.
pub(crate) fn public_integers(der: &[u8]) -> Option<[&[u8]; 2]> {
    let key = pkcs1::RsaPublicKey::from_der(der).ok()?;
    Some([key.modulus.as_bytes(), key.public_exponent.as_bytes()])
}

/// Checks a public key and its size.
pub(crate) fn check_public_key(der: &[u8], modulus_bytes: Option<usize>) -> Result<()> {
    let size = parse_public_key(der, INTEGER_LIMIT_BYTES)?.size();
    let Some(modulus_bytes) = modulus_bytes else {
        return match KeyType::of_rsa_modulus(size)? {
            KeyType::RsaOther => Ok(()),
            key_type => Err(KeyError::invalid(format!("the key's type is {key_type}"))),
        };
    };
    match size {
        size if size == modulus_bytes => Ok(()),
        size => Err(KeyError::invalid(format!(
            "invalid key size: expected {} bits, got {}",
            8 * modulus_bytes,
            8 * size
        ))),
    }
}

/// `hash` applies to OAEP.
pub(crate) fn encrypt(
    public_der: &[u8],
    plaintext: &[u8],
    padding: RsaPadding,
    hash: HashAlgorithm,
) -> Result<Vec<u8>> {
    let key = parse_public_key(public_der, INTEGER_LIMIT_BYTES)?;
    let limit = match padding {
        RsaPadding::Oaep => key.size() - 2 * hash.output_bytes() - 2,
        RsaPadding::Pkcs1v15 => key.size() - PKCS1_PADDING_BYTES,
    };
    if plaintext.len() > limit {
        return Err(KeyError::invalid(format!(
            "message too long for RSA key size: this key encrypts at most {limit} bytes; use a data key for more"
        )));
    }
    let random = &mut RandomSource::default();
    let ciphertext = match padding {
        RsaPadding::Oaep => with_hash!(hash, Hash => key.encrypt(random, Oaep::<Hash>::new(), plaintext)),
        RsaPadding::Pkcs1v15 => key.encrypt(random, Pkcs1v15Encrypt, plaintext),
    };
    ciphertext.map_err(|_| KeyError::Internal("RSA encryption failed"))
}

pub(crate) fn verify(
    public_der: &[u8],
    digest: &[u8],
    signature: &[u8],
    options: &SignatureOptions,
) -> Result<bool> {
    let key = parse_public_key(public_der, INTEGER_LIMIT_BYTES)?;
    verify_digest(&key, digest, signature, options)
}

/// Verifies a signature by a PKCS #1 public key of 1024 to 16384 bits, which need not have a [`KeyType`].
pub fn verify_rsa(public_der: &[u8], input: &[u8], signature: &[u8], options: &SignatureOptions) -> bool {
    // *ring* is several times faster. A signature is as long as its key's modulus.
    let fits_ring = options.rsa_scheme == RsaSignatureScheme::Pkcs1v15
        && !options.prehashed
        && (256..=1024).contains(&signature.len());
    let algorithm = match options.hash.filter(|_| fits_ring) {
        Some(HashAlgorithm::Sha256) => &ring_signature::RSA_PKCS1_2048_8192_SHA256,
        Some(HashAlgorithm::Sha384) => &ring_signature::RSA_PKCS1_2048_8192_SHA384,
        Some(HashAlgorithm::Sha512) => &ring_signature::RSA_PKCS1_2048_8192_SHA512,
        _ => {
            return parse_public_key(public_der, VERIFICATION_LIMIT_BYTES)
                .and_then(|key| verify_digest(&key, &options.digest(input), signature, options))
                .unwrap_or(false);
        }
    };
    UnparsedPublicKey::new(algorithm, public_der)
        .verify(input, signature)
        .is_ok()
}

fn verify_digest(
    key: &rsa::PublicKey,
    digest: &[u8],
    signature: &[u8],
    options: &SignatureOptions,
) -> Result<bool> {
    let result = match (options.rsa_scheme, options.hash) {
        (RsaSignatureScheme::Pss, Some(hash)) => {
            let salt_len = salt_bytes(key, hash, options.salt_length)?;
            with_hash!(hash, Hash => key.verify(Pss { salt_len, ..Pss::<Hash>::new() }, digest, signature))
        }
        (_, hash) => key.verify(pkcs1_scheme(hash), digest, signature),
    };
    Ok(result.is_ok())
}

fn parse_public_key(der: &[u8], limit_bytes: usize) -> Result<rsa::PublicKey> {
    let invalid = || KeyError::invalid("the RSA public key is not valid, or has an unsupported size");
    let key = pkcs1::RsaPublicKey::from_der(der).map_err(|_| invalid())?;
    let integers = [key.modulus.as_bytes(), key.public_exponent.as_bytes()];
    if integers.iter().any(|bytes| bytes.len() > limit_bytes) {
        return Err(invalid());
    }
    let [n, e] = integers.map(BoxedUint::from_be_slice_vartime);
    rsa::PublicKey::new_with_size_limits(n, e, rsa::PublicKey::MIN_SIZE..=8 * limit_bytes)
        .map_err(|_| invalid())
}

fn pkcs1_scheme(hash: Option<HashAlgorithm>) -> Pkcs1v15Sign {
    hash.map_or_else(
        Pkcs1v15Sign::new_unprefixed,
        |hash| with_hash!(hash, Hash => Pkcs1v15Sign::new::<Hash>()),
    )
}

/// `None` for [`SaltLength::Auto`].
fn salt_bytes(key: &rsa::PublicKey, hash: HashAlgorithm, length: SaltLength) -> Result<Option<usize>> {
    let longest = longest_salt(key, hash);
    match length {
        SaltLength::Auto => Ok(None),
        SaltLength::Hash => Ok(Some(hash.output_bytes())),
        SaltLength::Bytes(bytes) if bytes <= longest => Ok(Some(bytes)),
        SaltLength::Bytes(bytes) => Err(KeyError::invalid(format!(
            "requested salt length {bytes} is invalid: this key and hash algorithm allow at most {longest}"
        ))),
    }
}

/// RFC 8017, section 9.1.1.
fn longest_salt(key: &rsa::PublicKey, hash: HashAlgorithm) -> usize {
    (key.n().bit_width() as usize - 1).div_ceil(8) - hash.output_bytes() - 2
}
