//! Generated keys, and the stored forms that later releases must read.

use super::{MESSAGE, version};
use crate::{
    Derivation, EncryptionOptions, HashAlgorithm, KeyMaterial, KeySpec, KeyType, SecretBytes,
    SignatureOptions,
};

#[test]
fn every_type_generates_a_key_that_works_after_storing() {
    // The larger RSA sizes take seconds, and differ only in a number.
    for key_type in KeyType::ALL
        .into_iter()
        .filter(|key_type| !matches!(key_type, KeyType::Rsa3072 | KeyType::Rsa4096))
    {
        let generated = KeyMaterial::generate(KeySpec::of(key_type)).expect("a key");
        let loaded = KeyMaterial::decode(&generated.encode()).expect("a key");
        assert_eq!(loaded.spec(), KeySpec::of(key_type));
        assert_eq!(
            loaded.hmac(HashAlgorithm::Sha256, MESSAGE),
            generated.hmac(HashAlgorithm::Sha256, MESSAGE)
        );

        let options = EncryptionOptions::default();
        let plaintext = generated
            .encrypt(b"", &options)
            .and_then(|ciphertext| loaded.decrypt(&ciphertext, &options));
        assert_eq!(
            plaintext.is_ok_and(|plaintext| plaintext.is_empty()),
            key_type.supports_encryption(),
            "{key_type}"
        );

        let options = SignatureOptions::default();
        let signature = loaded.sign(MESSAGE, &[], &options);
        let is_valid = signature.and_then(|signature| generated.verify(MESSAGE, &[], &signature, &options));
        assert_eq!(is_valid == Ok(true), key_type.supports_signing(), "{key_type}");

        if !key_type.is_rsa() {
            let other = KeyMaterial::generate(KeySpec::of(key_type)).expect("a key");
            assert!(other.secret != generated.secret && other.key_for_hmac() != generated.key_for_hmac());
        }
    }
}

#[test]
fn the_stored_layout_is_stable() {
    let mut material = KeyMaterial::from_secret(
        KeyType::Aes128Gcm,
        Derivation::Convergent,
        SecretBytes::new(vec![0xaa; 16]),
    )
    .expect("a key");
    material.hmac_key.fill(0xbb);
    let expected = format!("010802 0010{} 0020{} 0000", "aa".repeat(16), "bb".repeat(32));
    assert_eq!(hex::encode(material.encode()), expected.replace(' ', ""));
}

/// The digests were computed from Vault's backups, without this crate.
#[test]
fn the_stored_form_of_each_kind_of_key_is_stable() {
    for (name, digest) in [
        ("aes256-gcm96", "8072ea21596de11c"),
        ("hmac", "79440b83cb9de0dc"),
        ("derived-ed25519", "21d76896f1efe4ed"),
        ("legacy-counter", "963871756d5278bf"),
        ("legacy-convergent", "cb17c2dff650cc1e"),
        ("ecdsa-p256", "949e3ee43aec83ce"),
        ("ecdsa-p521", "1f492053204489ca"),
        ("rsa-2048", "76fa62c93cc72b7d"),
        ("public-ecdsa-p384", "7eac0e860149e19c"),
        ("ed25519", "965d5e358f5369ff"),
    ] {
        assert_eq!(
            hex::encode(&HashAlgorithm::Sha256.digest(&version(name, 1).encode())[..8]),
            digest,
            "{name}"
        );
    }
}

#[test]
fn the_stored_names_of_settings_are_stable() {
    for key_type in KeyType::ALL {
        assert_eq!(serde_json::to_value(key_type).expect("JSON"), key_type.name());
        assert_eq!(KeyType::parse(key_type.name()), Ok(key_type));
    }
    assert_eq!(
        KeyType::ALL.map(|key_type| key_type as u8),
        [8, 0, 5, 2, 1, 6, 7, 3, 9, 4, 11]
    );
    let derivations: Vec<_> = (0..=u8::MAX).filter_map(Derivation::from_number).collect();
    assert_eq!(
        serde_json::to_string(&(KeySpec::of(KeyType::Hmac), derivations)).expect("JSON"),
        r#"[{"key_type":"hmac","derivation":"none","key_size":32},["none","derived","convergent","legacy_counter","legacy_convergent"]]"#
    );
}

#[test]
fn a_truncated_extended_or_unknown_form_is_an_internal_error() {
    let is_rejected = |bytes: &[u8]| KeyMaterial::decode(bytes).is_err_and(|error| !error.is_callers_fault());
    let bytes = version("ecdsa-p256", 1).encode();
    assert!((0..bytes.len()).all(|length| is_rejected(&bytes[..length])));
    assert!(is_rejected(&[&bytes[..], &[0]].concat()));
    for index in 0..3 {
        let mut bytes = bytes.clone();
        bytes[index] = 99;
        assert!(is_rejected(&bytes));
    }
}
