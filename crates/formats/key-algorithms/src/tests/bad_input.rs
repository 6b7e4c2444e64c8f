//! Wrong requests get an error that names the cause.

use super::{MESSAGE, assert_rejected, backup, version};
use crate::{
    CertificateChain, CsrTemplate, Derivation, EncryptionOptions, HashAlgorithm, KeyMaterial, KeySpec,
    KeyType, Marshaling, PublicKey, RsaPadding, RsaSignatureScheme, SaltLength, SignatureOptions, Versioned,
    decode_base64,
};

#[test]
fn settings_must_fit_the_key_type() {
    assert_rejected(KeyType::parse("ml-dsa"), "Vault Enterprise");
    assert_rejected(KeyType::parse("rsa-1024"), "rsa-2048");
    for (key_type, derived, convergent, key_size, reason) in [
        (KeyType::Aes256Gcm, false, true, 0, "requires derivation"),
        (KeyType::Aes256Gcm, false, false, 32, "key_size is not valid"),
        (
            KeyType::Ed25519,
            true,
            true,
            0,
            "convergent encryption not supported",
        ),
        (KeyType::Rsa2048, true, false, 0, "key derivation not supported"),
        (KeyType::Hmac, false, false, 31, "between 32 and 512"),
        (KeyType::Hmac, false, false, 513, "between 32 and 512"),
    ] {
        assert_rejected(KeySpec::new(key_type, derived, convergent, key_size), reason);
    }
}

#[test]
fn prefixes_and_base64_are_read_as_in_vault() {
    let expected = Versioned {
        version: 1,
        bytes: b"a".into(),
    };
    for text in [
        "vault:v1:YQ==",
        "vault:v0:YQ==",
        "vault:v1:Y\r\nQ==\n",
        "vault:v1:YR==",
    ] {
        assert_eq!(
            Versioned::parse_ciphertext(text).as_ref(),
            Ok(&expected),
            "{text}"
        );
    }
    for (text, reason) in [
        ("YQ==", "no prefix"),
        ("vault:v1", "wrong number of fields"),
        ("vault:v-1:YQ==", "version number"),
        ("vault:v4294967296:YQ==", "version number"),
        ("vault:v1:YQ", "base64"),
    ] {
        assert_rejected(Versioned::parse_ciphertext(text), reason);
    }
    assert_rejected(
        Versioned::parse_signature("vault:v1:YQ==", Marshaling::Jws),
        "base64",
    );
    assert!(decode_base64("Y Q==").is_none());
}

#[test]
fn encryption_checks_its_options() {
    let (rsa, derived) = (version("rsa-2048", 1), version("derived", 1));
    let default = EncryptionOptions::default();
    assert_rejected(derived.encrypt(MESSAGE, &default), "missing 'context'");
    assert_rejected(
        version("aes256-gcm96", 1).decrypt(&[0; 11], &default),
        "invalid ciphertext length",
    );
    assert_rejected(
        version("aes256-gcm96", 1).decrypt(&[0; 12], &default),
        "authentication failed",
    );
    assert_rejected(
        rsa.encrypt(
            MESSAGE,
            &EncryptionOptions {
                associated_data: b"a",
                ..default
            },
        ),
        "non-AEAD",
    );
    assert_rejected(rsa.encrypt(&[0; 191], &default), "at most 190 bytes");
    assert!(rsa.encrypt(&[0; 190], &default).is_ok());
    for ciphertext in [&[][..], &[0; 256], &[0xff; 256], &[1; 257]] {
        assert_rejected(rsa.decrypt(ciphertext, &default), "authentication failed");
    }
    assert_rejected(
        version("public-rsa-2048", 1).decrypt(&[1; 256], &default),
        "only a public key",
    );
}

#[test]
fn pkcs1_padding_encrypts_but_never_decrypts() {
    let rsa = version("rsa-2048", 1);
    let options = EncryptionOptions {
        padding: RsaPadding::Pkcs1v15,
        ..EncryptionOptions::default()
    };
    let ciphertext = rsa.encrypt(&[0; 245], &options).expect("a ciphertext");
    assert_rejected(rsa.decrypt(&ciphertext, &options), "pkcs1v15 is not supported");
}

#[test]
fn signing_checks_its_options() {
    let default = SignatureOptions::default();
    let prehashed = SignatureOptions {
        prehashed: true,
        ..default
    };
    let unprefixed = SignatureOptions {
        hash: None,
        rsa_scheme: RsaSignatureScheme::Pkcs1v15,
        ..prehashed
    };
    for (name, options, input_bytes, reason) in [
        ("hmac", default, 1, "signing not supported"),
        ("derived-ed25519", default, 1, "missing 'context'"),
        ("ed25519", prehashed, 64, "Pure Ed25519"),
        (
            "ed25519",
            SignatureOptions {
                hash: Some(HashAlgorithm::Sha512),
                ..default
            },
            1,
            "Pure Ed25519",
        ),
        ("ecdsa-p256", prehashed, 0, "is empty"),
        ("rsa-2048", prehashed, 31, "exactly 32"),
        ("rsa-2048", unprefixed, 246, "at most 245"),
        (
            "rsa-2048",
            SignatureOptions {
                hash: None,
                ..prehashed
            },
            32,
            "requires both",
        ),
        (
            "rsa-2048",
            SignatureOptions {
                salt_length: SaltLength::Bytes(223),
                ..default
            },
            1,
            "at most 222",
        ),
    ] {
        assert_rejected(
            version(name, 1).sign(&vec![1; input_bytes], &[], &options),
            reason,
        );
    }
    assert_eq!(
        ["0", "-1", "HASH"].map(SaltLength::parse),
        [SaltLength::Auto, SaltLength::Hash, SaltLength::Hash].map(Ok)
    );
    assert_rejected(SaltLength::parse("-2"), "salt length is invalid");
}

#[test]
fn a_signature_of_any_length_is_not_valid() {
    let jws = SignatureOptions {
        marshaling: Marshaling::Jws,
        ..SignatureOptions::default()
    };
    for name in ["ed25519", "ecdsa-p256", "ecdsa-p384", "ecdsa-p521", "rsa-2048"] {
        let material = version(name, 1);
        for (length, byte) in [0, 1, 64, 96, 132, 256, 257]
            .into_iter()
            .flat_map(|length| [(length, 0), (length, 0xff)])
        {
            assert_eq!(
                material.verify(MESSAGE, &[], &vec![byte; length], &jws),
                Ok(false),
                "{name}"
            );
        }
    }
    let result = version("ecdsa-p256", 1).verify(MESSAGE, &[], &[0; 3], &SignatureOptions::default());
    assert_rejected(result, "supplied signature is invalid");
}

#[test]
fn an_import_must_have_the_declared_type() {
    let import = |key_type, key: &[u8]| KeyMaterial::import(key_type, Derivation::None, key);
    let (ecdsa, rsa) = (version("ecdsa-p256", 1), version("rsa-2048", 1));
    let pkcs8 = |material: &KeyMaterial| material.to_import_format().expect("PKCS #8");
    assert_rejected(import(KeyType::Aes256Gcm, &[1; 16]), "invalid key size 16");
    assert_rejected(import(KeyType::Hmac, &[]), "invalid key size 0");
    assert_rejected(
        import(KeyType::EcdsaP384, &pkcs8(&ecdsa)),
        "not of type ecdsa-p384",
    );
    assert_rejected(import(KeyType::Ed25519, &pkcs8(&ecdsa)), "not of type ed25519");
    assert_rejected(import(KeyType::Rsa3072, &pkcs8(&rsa)), "expected 3072 bits");
    assert_rejected(import(KeyType::Rsa2048, &rsa.secret), "PKCS #8");

    let pem = ecdsa.public_key().expect("a public key").to_pem();
    assert_rejected(
        PublicKey::from_pem(KeyType::EcdsaP521, &pem),
        "not of type ecdsa-p521",
    );
    assert_rejected(PublicKey::from_pem(KeyType::Aes256Gcm, &pem), "not supported");
    assert_rejected(
        PublicKey::from_pem(KeyType::EcdsaP256, &pem.repeat(2)),
        "exactly one",
    );
    let public_key = version("ed25519", 1).public_key().expect("a public key").clone();
    assert_rejected(
        KeyMaterial::from_public_key(public_key, Derivation::Derived),
        "derived key",
    );

    let public = version("public-ed25519", 1);
    assert_rejected(
        public.with_private_key(&version("derived-ed25519", 1)),
        "does not match",
    );
    assert_rejected(public.with_private_key(&public), "already has a public key");
    assert_rejected(ecdsa.with_private_key(&ecdsa), "cannot be updated");
}

#[test]
fn an_ed25519_key_from_nss_is_imported() {
    let material = version("ed25519", 1);
    let header = "3042 020100 3014 06072a8648ce3d0201 06092b06010401da470f01 0427 3025 020101 0420";
    let mut der = hex::decode(header.replace(' ', "")).expect("hex");
    der.extend_from_slice(&material.secret);
    let imported = KeyMaterial::import(KeyType::Ed25519, Derivation::None, &der).expect("a key");
    assert_eq!(imported.public_key(), material.public_key());
}

#[test]
fn a_wrapped_key_must_be_whole_and_use_the_declared_hash() {
    let (rsa, source, hash) = (
        version("rsa-2048", 1),
        version("aes128-gcm96", 1),
        HashAlgorithm::Sha256,
    );
    let ciphertext = source
        .wrap_for(rsa.public_key().expect("a public key"), hash)
        .expect("a ciphertext");
    assert_rejected(rsa.unwrap_key(&ciphertext, HashAlgorithm::Sha1), "hash_function");
    assert_rejected(rsa.unwrap_key(&ciphertext[..256], hash), "too short");
    assert_rejected(rsa.unwrap_key(&[0; 20_000], hash), "too long");
    for length in [257, 264, 272, 279] {
        assert_rejected(
            rsa.unwrap_key(&ciphertext[..length], hash),
            "could not be unwrapped",
        );
    }
    assert_rejected(
        source.wrap_for(version("ed25519", 1).public_key().expect("a public key"), hash),
        "RSA",
    );
}

#[test]
fn chains_and_templates_are_checked() {
    let chain = backup("ecdsa-p256")
        .versions
        .remove(0)
        .certificate_chain
        .expect("a chain");
    let [leaf, ca] = chain.as_der() else {
        panic!("the chain has two certificates");
    };
    for (certificates, reason) in [
        (vec![], "empty"),
        (vec![ca.clone(), leaf.clone()], "first position"),
        (vec![leaf.clone(), leaf.clone()], "more than one leaf"),
        (vec![leaf[..100].to_vec()], "malformed"),
        (vec![leaf.clone(); 1000], "64 KiB"),
    ] {
        assert_rejected(CertificateChain::from_der(certificates), reason);
    }
    assert_rejected(CertificateChain::parse("text"), "invalid certificate chain");
    assert_rejected(CsrTemplate::parse(&chain.to_pem()), "BEGIN CERTIFICATE REQUEST");
    let template = CsrTemplate::parse("").expect("a template");
    assert_rejected(version("derived-ed25519", 1).create_csr(&template), "derivation");
    assert_rejected(version("hmac", 1).create_csr(&template), "not supported");
}
