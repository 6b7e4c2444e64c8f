//! The fuzz tests for public keys, private keys, certificates and KRLs. The fuzzer cannot write base64, so each input is parsed
//! both as text and as the bytes that the text would encode.

use super::{
    KeyAlgorithm, RsaSignature, SshPublicKey,
    certificate::{CertificateType, Options, PresentedCertificate, Serial, Template},
    encode_line,
    krl::{Entry, Krl},
    private_key,
    wire::Writer,
};
use conclave_fuzz::{explore, in_bounded_memory};
use conclave_key_algorithms::{KeyMaterial, KeySpec, KeyType};

const MOUNT_TAG: &str = "a";

fn generate(key_type: KeyType) -> KeyMaterial {
    KeyMaterial::generate(KeySpec::of(key_type)).unwrap()
}

/// A seed for each type of key that an issuer can have.
fn for_each_type<T>(seed: impl Fn(&KeyMaterial, SshPublicKey) -> T) -> [T; 5] {
    use KeyType::{EcdsaP256, EcdsaP384, EcdsaP521, Ed25519, Rsa2048};
    [Ed25519, EcdsaP256, EcdsaP384, EcdsaP521, Rsa2048]
        .map(generate)
        .map(|material| seed(&material, SshPublicKey::of(&material).unwrap()))
}

/// Certifies a key, and checks that the certificate verifies and has each field where a reader expects it.
fn certify(public_key: SshPublicKey, issuer: &KeyMaterial) -> Vec<u8> {
    let template = Template {
        public_key,
        serial: Serial::random(),
        certificate_type: CertificateType::User,
        key_id: "a".to_owned(),
        principals: vec!["b".to_owned()],
        valid_after_s: 1,
        valid_before_s: 2,
        critical_options: Options::new(),
        extensions: Options::from([("permit-pty".to_owned(), String::new())]),
        issuer_key: SshPublicKey::of(issuer).unwrap(),
    };
    let blob = template.sign(issuer, RsaSignature::Sha256).unwrap();
    let certificate = PresentedCertificate::parse(&encode_line(&blob)).unwrap();
    assert_eq!(
        (certificate.serial, certificate.valid_before_s),
        (Some(template.serial), 2)
    );
    blob
}

/// A public key of a type that no issuer can have.
fn other_key(algorithm: KeyAlgorithm, fields: &[&[u8]]) -> Vec<u8> {
    let mut blob = Vec::new();
    blob.put_string(algorithm.name());
    fields.iter().for_each(|field| blob.put_string(field));
    blob
}

/// The bytes of a private key in OpenSSH's format.
fn container(material: &KeyMaterial, public_key: &SshPublicKey) -> Vec<u8> {
    let mut key = vec![0; 8];
    if public_key.shape.algorithm == KeyAlgorithm::Rsa {
        key.put_string(KeyAlgorithm::Rsa.name());
        let [n, e, d, p, q, q_inverse] = material.to_rsa_integers().unwrap();
        for integer in [n, e, d, q_inverse, p, q] {
            key.put_mpint(&integer);
        }
    } else {
        key.extend(public_key.blob());
        key.put_string(material.to_raw_private_key().unwrap().as_slice());
    }
    let mut bytes = b"openssh-key-v1\0".to_vec();
    for field in ["none", "none", ""] {
        bytes.put_string(field);
    }
    bytes.put_u32(1);
    bytes.put_string(public_key.blob());
    bytes.put_string(key);
    bytes
}

#[test]
fn public_keys() {
    let seeds = || {
        let mut seeds = for_each_type(|_, key| [key.blob().to_vec(), key.to_line().into_bytes()]).concat();
        let point = generate(KeyType::EcdsaP256)
            .public_key()
            .unwrap()
            .as_bytes()
            .to_vec();
        seeds.extend([
            other_key(KeyAlgorithm::Dsa, &[&[7; 128], &[7; 20], &[2], &[3]]),
            other_key(KeyAlgorithm::FidoEd25519, &[&[7; 32], b"ssh:"]),
            other_key(KeyAlgorithm::FidoP256, &[b"nistp256", &point, b"ssh:"]),
        ]);
        seeds
    };
    explore!("ssh_public_keys", seeds(), |input: &[u8]| {
        let text = String::from_utf8_lossy(input);
        let keys = in_bounded_memory(input.len(), || {
            [SshPublicKey::parse(&text), SshPublicKey::from_blob(input)]
        });
        for key in keys.into_iter().flatten() {
            assert_eq!(SshPublicKey::parse(&key.to_line()).unwrap().blob(), key.blob());
            // A certificate has the key's fields verbatim, so further bytes would become its serial number and principals.
            let mut fields = key.fields();
            fields.skip_strings(key.shape.algorithm.field_count()).unwrap();
            assert!(fields.rest.is_empty());
            let issuer = KeyMaterial::from_raw_private_key(KeyType::Ed25519, &[7; 32]).unwrap();
            certify(key, &issuer);
        }
    });
}

#[test]
fn private_keys() {
    let seeds = || {
        let text = |material: &KeyMaterial| private_key::encode(material).unwrap().as_bytes().to_vec();
        for_each_type(|material, key| [container(material, &key), text(material)]).concat()
    };
    explore!("ssh_private_keys", seeds(), |input: &[u8]| {
        let text = String::from_utf8_lossy(input);
        let keys = in_bounded_memory(input.len(), || {
            [
                private_key::parse(&text).ok(),
                private_key::read_container(input).and_then(Result::ok),
            ]
        });
        for material in keys.into_iter().flatten() {
            // PEM can have a curve that OpenSSH lacks.
            if let Ok(key) = SshPublicKey::of(&material) {
                certify(key, &material);
            }
        }
    });
}

#[test]
fn certificates() {
    let seeds = || for_each_type(|material, key| certify(key, material));
    explore!("ssh_certificates", seeds(), |input: &[u8]| {
        let text = String::from_utf8_lossy(input);
        in_bounded_memory(input.len(), || PresentedCertificate::parse(&text).ok());
        in_bounded_memory(input.len(), || {
            PresentedCertificate::parse(&encode_line(input)).ok()
        });
    });
}

#[test]
fn revocation_lists() {
    let seeds = || {
        let sections = for_each_type(|_, key| {
            let mut entries = vec![
                Entry::Serials(1, 1),
                Entry::Serials(3, 9),
                Entry::KeyId(vec![b'a']),
            ];
            entries.extend(Entry::all_for_key(key.blob()));
            (Some(key), entries)
        });
        [Vec::new(), sections[..1].to_vec(), sections.to_vec()].map(|sections| {
            let krl = Krl {
                version: 7,
                generated_s: 8,
                comment: String::new(),
                sections,
            };
            krl.for_mount(MOUNT_TAG).encode()
        })
    };
    explore!("ssh_revocation_lists", seeds(), |input: &[u8]| {
        // Each bit of a bitmap is an entry.
        if let Ok(krl) = in_bounded_memory(8 * input.len(), || Krl::decode(input)) {
            let bytes = krl.for_mount(MOUNT_TAG).encode();
            let published = Krl::decode(&bytes).unwrap();
            assert!(published.is_from(MOUNT_TAG).unwrap());
            assert_eq!(published.encode(), bytes);
        }
    });
}
