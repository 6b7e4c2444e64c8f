//! Reads and reproduces what a real Vault made with the keys of its backups.

use super::{MESSAGE, VaultSample, backup, bytes, vault_samples, version};
use crate::{
    CertificateChain, CsrTemplate, Derivation, EncryptionOptions, ExportType, HashAlgorithm, KeyError,
    KeyMaterial, KeySpec, KeyType, Marshaling, PublicKey, RsaPadding, RsaSignatureScheme, SaltLength,
    SignatureOptions, Versioned, text::decode_pem,
};
use x509_parser::prelude::{FromDer, X509CertificationRequest};

impl VaultSample {
    fn hash(&self) -> Option<HashAlgorithm> {
        HashAlgorithm::parse_or_none(self.hash_algorithm.as_deref().unwrap_or("sha2-256")).expect("a hash")
    }

    fn signature_options(&self) -> SignatureOptions {
        SignatureOptions {
            hash: self.hash(),
            prehashed: self.prehashed,
            rsa_scheme: RsaSignatureScheme::parse(&self.signature_algorithm).expect("a scheme"),
            salt_length: SaltLength::parse(&self.salt_length).expect("a salt length"),
            marshaling: Marshaling::parse(&self.marshaling_algorithm).expect("a marshaling"),
        }
    }
}

#[test]
fn ciphertexts_decrypt_and_convergent_ones_are_reproduced() {
    for sample in vault_samples("ciphertexts") {
        let ciphertext = Versioned::parse_ciphertext(&sample.text).expect("a ciphertext");
        let material = version(&sample.key, ciphertext.version);
        let (context, associated_data) = (&bytes(&sample.context), &bytes(&sample.associated_data));
        let options = EncryptionOptions {
            context,
            associated_data,
            padding: RsaPadding::Oaep,
        };
        let encrypt = || material.encrypt(MESSAGE, &options).expect("a ciphertext");
        let own = encrypt();
        for bytes in [&ciphertext.bytes, &own] {
            assert_eq!(*material.decrypt(bytes, &options).expect(&sample.key), MESSAGE);
        }
        let is_convergent = sample.key.contains("convergent");
        assert_eq!(
            Versioned::format(ciphertext.version, &own) == sample.text,
            is_convergent,
            "{}",
            sample.key
        );
        assert_eq!(encrypt() == own, is_convergent, "{}", sample.key);
        if !context.is_empty() {
            let options = EncryptionOptions {
                context: b"other",
                ..options
            };
            assert_eq!(
                material.decrypt(&own, &options).err(),
                Some(KeyError::DecryptionFailed)
            );
        }
        if !associated_data.is_empty() {
            let options = EncryptionOptions {
                associated_data: b"",
                ..options
            };
            assert_eq!(
                material.decrypt(&own, &options).err(),
                Some(KeyError::DecryptionFailed)
            );
        }
    }
}

#[test]
fn signatures_verify_and_deterministic_ones_are_reproduced() {
    for sample in vault_samples("signatures") {
        let (options, context, material) = (
            sample.signature_options(),
            bytes(&sample.context),
            version(&sample.key, 1),
        );
        let mut input = sample.input.as_deref().map_or(MESSAGE.into(), bytes);
        let signature = Versioned::parse_signature(&sample.text, options.marshaling).expect("a signature");
        let own = material.sign(&input, &context, &options).expect("a signature");
        for is_valid in [true, false] {
            for bytes in [&signature.bytes, &own] {
                assert_eq!(
                    material.verify(&input, &context, bytes, &options),
                    Ok(is_valid),
                    "{} {options:?}",
                    sample.key
                );
            }
            input[0] ^= 1;
        }
        let is_pkcs1 = material.key_type().is_rsa() && options.rsa_scheme == RsaSignatureScheme::Pkcs1v15;
        if is_pkcs1 || material.key_type() == KeyType::Ed25519 {
            assert_eq!(
                Versioned::format_signature(1, &own, options.marshaling),
                sample.text
            );
        }
        let public_key = material.derived_public_key(&context).expect("a context");
        assert_eq!(public_key.map(|key| key.to_vault_text()), sample.public_key);
    }
}

#[test]
fn the_default_pss_salt_is_the_longest() {
    let material = version("rsa-2048", 1);
    let signature = material
        .sign(MESSAGE, &[], &SignatureOptions::default())
        .expect("a signature");
    for (salt_length, is_valid) in [(SaltLength::Bytes(222), true), (SaltLength::Hash, false)] {
        let options = SignatureOptions {
            salt_length,
            ..SignatureOptions::default()
        };
        assert_eq!(material.verify(MESSAGE, &[], &signature, &options), Ok(is_valid));
    }
}

#[test]
fn hmacs_are_reproduced() {
    for sample in vault_samples("hmacs") {
        let (material, hash) = (version(&sample.key, 1), sample.hash().expect("a hash"));
        assert_eq!(
            Versioned::format(1, &material.hmac(hash, MESSAGE).expect("an HMAC")),
            sample.text
        );
        let hmac = Versioned::parse_hmac(&sample.text).expect("an HMAC").bytes;
        for (length, is_valid) in [(hmac.len(), true), (16, false), (0, false)] {
            assert_eq!(material.verify_hmac(hash, MESSAGE, &hmac[..length]), Ok(is_valid));
        }
    }
}

/// A sample has the first half of the export's SHA-256, or nothing if Vault returned an error.
#[test]
fn exports_are_reproduced() {
    for sample in vault_samples("exports") {
        let version = backup(&sample.key).versions.remove(0);
        let text = match (
            ExportType::parse(&sample.export_type).expect("a type"),
            version.certificate_chain,
        ) {
            (ExportType::CertificateChain, Some(chain)) => Ok(chain.to_pem().into()),
            (export_type, _) => version.material.export(export_type),
        };
        let digest = text.map(|text| hex::encode(&HashAlgorithm::Sha256.digest(text.as_bytes())[..16]));
        assert_eq!(
            digest.unwrap_or_default(),
            sample.text,
            "{} of {}",
            sample.export_type,
            sample.key
        );
    }
}

#[test]
fn wrapped_keys_are_imported_and_reproduced() {
    let wrapping_key = version("rsa-2048", 1);
    for sample in vault_samples("wrapped") {
        let hash =
            HashAlgorithm::parse_for_wrapping(&sample.hash_algorithm.expect("a hash")).expect("a hash");
        let original = version(&sample.key, 1);
        let key = wrapping_key
            .unwrap_key(&bytes(&sample.text), hash)
            .expect(&sample.key);
        let imported = KeyMaterial::import(original.key_type(), Derivation::None, &key).expect(&sample.key);
        assert!(
            imported.secret == original.secret && imported.spec() == original.spec(),
            "{}",
            sample.key
        );
        let own = original
            .wrap_for(wrapping_key.public_key().expect("a public key"), hash)
            .expect("a ciphertext");
        assert!(wrapping_key.unwrap_key(&own, hash) == Ok(key), "{}", sample.key);
    }
}

#[test]
fn a_public_key_verifies_and_later_gets_its_private_key() {
    for name in ["ed25519", "ecdsa-p384", "rsa-2048"] {
        let (private, public) = (version(name, 1), version(&format!("public-{name}"), 1));
        let pem = private.public_key().expect("a public key").to_pem();
        for pem in [
            pem.clone(),
            pem.trim_end().into(),
            format!("\u{feff}{}", pem.replace('\n', "\r\n")),
        ] {
            assert_eq!(
                PublicKey::from_pem(private.key_type(), &pem).ok().as_ref(),
                public.public_key()
            );
        }
        let options = SignatureOptions::default();
        assert!(!public.has_private_key() && public.sign(MESSAGE, &[], &options).is_err());
        let complete = public.with_private_key(&private).expect("the same key");
        let signature = complete.sign(MESSAGE, &[], &options).expect("a signature");
        assert_eq!(public.verify(MESSAGE, &[], &signature, &options), Ok(true));
        assert!(complete.hmac_key == public.hmac_key && complete.hmac_key != private.hmac_key);
    }
}

#[test]
fn certificate_requests_are_reproduced() {
    for sample in vault_samples("requests") {
        let template = sample.input.expect("a template");
        for template in [
            template.clone(),
            template
                .replace("CERTIFICATE", "NEW CERTIFICATE")
                .replace('\n', "\r\n"),
        ] {
            let template = CsrTemplate::parse(&template).expect("a template");
            assert_eq!(
                version(&sample.key, 1).create_csr(&template).as_ref(),
                Ok(&sample.text)
            );
        }
    }
}

#[test]
fn ecdsa_certificate_requests_name_the_hash_that_they_use() {
    for (name, hash, oid) in [
        (
            "ecdsa-p256",
            HashAlgorithm::Sha256,
            x509_parser::oid_registry::OID_SIG_ECDSA_WITH_SHA256,
        ),
        (
            "ecdsa-p384",
            HashAlgorithm::Sha384,
            x509_parser::oid_registry::OID_SIG_ECDSA_WITH_SHA384,
        ),
        (
            "ecdsa-p521",
            HashAlgorithm::Sha512,
            x509_parser::oid_registry::OID_SIG_ECDSA_WITH_SHA512,
        ),
    ] {
        let material = version(name, 1);
        let pem = material
            .create_csr(&CsrTemplate::parse("").expect("a template"))
            .expect("a request");
        let der = decode_pem(&pem, "CERTIFICATE REQUEST").expect("PEM");
        let (_, request) = X509CertificationRequest::from_der(&der).expect("a request");
        assert_eq!(request.signature_algorithm.algorithm, oid);
        let info = &request.certification_request_info;
        let public_key =
            PublicKey::from_der(material.key_type(), info.subject_pki.raw).expect("a public key");
        let options = SignatureOptions {
            hash: Some(hash),
            ..SignatureOptions::default()
        };
        assert_eq!(
            public_key.verify(info.raw, &request.signature_value.data, &options),
            Ok(true)
        );
    }
}

#[test]
fn a_certificate_chain_matches_only_its_key() {
    let owner = backup("ecdsa-p256").versions.remove(0);
    let chain =
        CertificateChain::parse(&owner.certificate_chain.expect("a chain").to_pem()).expect("a chain");
    let matches = |material: &KeyMaterial| {
        chain
            .check_key(material.public_key().expect("a public key"))
            .is_ok()
    };
    let other = KeyMaterial::generate(KeySpec::of(KeyType::EcdsaP256)).expect("a key");
    assert!(matches(&owner.material) && !matches(&other) && !matches(&version("ed25519", 1)));
}
