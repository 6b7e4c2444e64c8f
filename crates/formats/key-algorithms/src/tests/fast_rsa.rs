//! AWS-LC and the `rsa` crate are interchangeable.

use super::{MESSAGE, assert_rejected, unusual_rsa_key, version};
use crate::{
    EncryptionOptions, HashAlgorithm, KeyError, KeyMaterial, RsaSignatureScheme, SaltLength, SignatureOptions,
};
use aws_lc_rs::signature::{RSA_PSS_2048_8192_SHA256, UnparsedPublicKey};

fn options(hash: HashAlgorithm, rsa_scheme: RsaSignatureScheme, salt_length: SaltLength) -> SignatureOptions {
    SignatureOptions {
        hash: Some(hash),
        rsa_scheme,
        salt_length,
        ..SignatureOptions::default()
    }
}

fn slow_signature(key: &KeyMaterial, options: &SignatureOptions) -> Vec<u8> {
    let digest = options.digest(MESSAGE);
    key.rsa_key().unwrap().sign(&digest, options).unwrap()
}

/// Checks both paddings and every kind of salt length, and that AWS-LC signs exactly if `is_fast`.
fn check_signatures(key: &KeyMaterial, hash: HashAlgorithm, is_fast: bool) {
    let pkcs1 = options(hash, RsaSignatureScheme::Pkcs1v15, SaltLength::Auto);
    let expected = slow_signature(key, &pkcs1);
    assert_eq!(
        key.sign_with_fast_rsa(MESSAGE, &pkcs1).as_ref(),
        is_fast.then_some(&expected),
        "{hash:?}"
    );
    let prehashed = SignatureOptions {
        prehashed: true,
        ..pkcs1
    };
    assert_eq!(key.sign(&hash.digest(MESSAGE), &[], &prehashed), Ok(expected));

    let modulus_bytes = key.rsa_key().unwrap().modulus_bytes();
    let [modulus, ..] = key.to_rsa_integers().unwrap();
    // The padded message has one bit less than the modulus.
    let longest = modulus_bytes - usize::from(modulus[0] == 1) - hash.output_bytes() - 2;
    for (salt_length, salt_bytes) in [
        (SaltLength::Auto, longest),
        (SaltLength::Hash, hash.output_bytes()),
        (SaltLength::Bytes(7), 7),
    ] {
        let pss = options(hash, RsaSignatureScheme::Pss, salt_length);
        assert_eq!(key.sign_with_fast_rsa(MESSAGE, &pss).is_some(), is_fast);
        let signature = key.sign(MESSAGE, &[], &pss).unwrap();
        // The `rsa` crate verifies.
        let exact = options(hash, RsaSignatureScheme::Pss, SaltLength::Bytes(salt_bytes));
        assert_eq!(key.verify(MESSAGE, &[], &signature, &exact), Ok(true), "{pss:?}");
    }
}

fn check_decryption(key: &KeyMaterial, is_fast: bool) {
    let options = EncryptionOptions::default();
    for plaintext in [MESSAGE, &[]] {
        // The `rsa` crate encrypts.
        let mut ciphertext = key.encrypt(plaintext, &options).unwrap();
        assert_eq!(key.decrypt_with_fast_rsa(&ciphertext).is_some(), is_fast);
        assert_eq!(key.decrypt(&ciphertext, &options).unwrap().as_slice(), plaintext);
        ciphertext[100] ^= 1;
        for invalid in [&ciphertext[..], &ciphertext[1..], &[]] {
            assert_eq!(
                key.decrypt(invalid, &options).err(),
                Some(KeyError::DecryptionFailed)
            );
        }
    }
}

#[test]
fn the_libraries_agree_with_every_hash() {
    let key = version("rsa-2048", 1);
    for hash in HashAlgorithm::ALL {
        let is_fast = !matches!(hash, HashAlgorithm::Sha1 | HashAlgorithm::Sha3_224);
        check_signatures(&key, hash, is_fast);
    }
    check_decryption(&key, true);
}

#[test]
fn aws_lc_verifies_a_signature_of_the_rsa_crate() {
    let key = version("rsa-2048", 1);
    let pss = options(HashAlgorithm::Sha256, RsaSignatureScheme::Pss, SaltLength::Hash);
    let public_key = UnparsedPublicKey::new(&RSA_PSS_2048_8192_SHA256, key.public_key().unwrap().as_bytes());
    assert!(public_key.verify(MESSAGE, &slow_signature(&key, &pss)).is_ok());
}

#[test]
fn unusual_keys_sign_and_decrypt() {
    for (name, is_fast) in [
        ("exponent 3", true),
        ("p less than q", true),
        ("unbalanced primes", true),
        ("2049 bits", true),
        ("2047 bits", false),
    ] {
        let key = unusual_rsa_key(name);
        check_signatures(&key, HashAlgorithm::Sha256, is_fast);
        check_decryption(&key, is_fast);
    }
}

#[test]
fn a_salt_that_is_too_long_is_the_callers_fault() {
    let key = version("rsa-2048", 1);
    for bytes in [223, (1 << 16) + 7] {
        let pss = options(
            HashAlgorithm::Sha256,
            RsaSignatureScheme::Pss,
            SaltLength::Bytes(bytes),
        );
        assert_rejected(key.sign(MESSAGE, &[], &pss), "allow at most 222");
    }
}
