//! Private keys of unknown type, and the types that only certificates use.

use super::{MESSAGE, version};
use crate::{KeyMaterial, KeySpec, KeyType, SignatureOptions};

#[test]
fn a_private_key_is_recognized_in_every_format() {
    let p224 = KeyMaterial::generate(KeySpec::of(KeyType::EcdsaP224)).unwrap();
    let keys = ["ed25519", "ecdsa-p256", "ecdsa-p384", "rsa-2048"].map(|name| version(name, 1));
    for key in keys.iter().chain([&p224]) {
        let from_parts = match key.to_rsa_integers() {
            Ok([n, e, d, p, q, _]) => {
                let padded = [&[0][..], &n[..]].concat();
                KeyMaterial::from_rsa_integers([&padded[..], &e[..], &d[..], &p[..], &q[..]])
            }
            Err(_) => KeyMaterial::from_raw_private_key(key.key_type(), &key.to_raw_private_key().unwrap()),
        };
        for copy in [
            KeyMaterial::from_private_der(&key.to_pkcs8().unwrap()),
            KeyMaterial::from_private_der(&key.to_traditional_der().unwrap()),
            from_parts,
        ] {
            let copy = KeyMaterial::decode(&copy.unwrap().encode()).unwrap();
            let options = SignatureOptions::default();
            let signature = copy.sign(MESSAGE, &[], &options).unwrap();
            assert_eq!(key.verify(MESSAGE, &[], &signature, &options), Ok(true));
        }
    }
}

#[test]
fn transit_cannot_name_the_types_of_certificates() {
    for key_type in [KeyType::EcdsaP224, KeyType::Rsa8192, KeyType::RsaOther] {
        assert!(KeyType::parse(key_type.name()).is_err());
        assert_eq!(KeyType::from_number(key_type as u8), None);
        assert_eq!(KeyType::from_stored_number(key_type as u8), Some(key_type));
    }
    assert!(KeyMaterial::generate(KeySpec::of(KeyType::RsaOther)).is_err());
    assert!(KeyType::of_rsa_modulus(128).is_err() && KeyType::of_rsa_modulus(1025).is_err());
}
