//! The fuzz tests for backups, imported keys, certificates and certificate requests.

use crate::{
    CertificateChain, CsrTemplate, Derivation, KeyMaterial, KeyType, PublicKey,
    tests::{backup, backup_json, parse_backup, vault_samples, version},
    text::{decode_pem, encode_pem},
};
use conclave_fuzz::{explore, in_bounded_memory};

const CSR_LABEL: &str = "CERTIFICATE REQUEST";

#[test]
fn key_backups() {
    let seeds = ["trimmed", "ed25519", "ecdsa-p384", "public-rsa-2048"].map(backup_json);
    explore!("key_backups", seeds, |input: &[u8]| {
        if let Ok(key) = in_bounded_memory(input.len(), || parse_backup(input)) {
            key.encode(0).expect("what was restored can be backed up");
        }
    });
}

#[test]
fn key_imports() {
    explore!("key_imports", import_seeds(), |input: &[u8]| {
        in_bounded_memory(input.len(), || {
            for key_type in KeyType::ALL {
                PublicKey::from_der(key_type, input).ok();
                if let Ok(material) = KeyMaterial::import(key_type, Derivation::None, input) {
                    assert!(KeyMaterial::decode(&material.encode()).is_ok());
                }
            }
            CertificateChain::from_der(vec![input.into()]).ok();
            CsrTemplate::parse(&encode_pem(CSR_LABEL, input)).ok();
        });
    });
}

fn import_seeds() -> Vec<Vec<u8>> {
    let chain = backup("ecdsa-p256")
        .versions
        .remove(0)
        .certificate_chain
        .expect("a chain");
    let request = decode_pem(&vault_samples("requests")[1].text, CSR_LABEL).expect("a request");
    let mut seeds = vec![chain.as_der()[0].clone(), request];
    for material in ["ed25519", "ecdsa-p256", "rsa-2048"].map(|name| version(name, 1)) {
        seeds.push(material.to_import_format().expect("PKCS #8").to_vec());
        seeds.extend(material.public_key().map(PublicKey::to_der));
    }
    seeds
}
