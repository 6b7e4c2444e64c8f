//! Tests of the formats against themselves. `tests/product/engines/ssh` checks them with OpenSSH.

use super::{
    RsaSignature, SshPublicKey,
    certificate::{CertificateType, Options, PresentedCertificate, Serial, Template},
    encode_line,
    krl::{Entry, KeyForm, Krl},
    private_key,
    wire::Writer,
};
use conclave_key_algorithms::{KeyMaterial, KeySpec, KeyType, encode_base64};

fn generate(key_type: KeyType) -> (KeyMaterial, SshPublicKey) {
    let material = KeyMaterial::generate(KeySpec::of(key_type)).unwrap();
    let public_key = SshPublicKey::of(&material).unwrap();
    (material, public_key)
}

#[test]
fn serial_numbers_are_hexadecimal_or_long_decimal_numbers() {
    let serial = Serial::random();
    assert_eq!(Serial::parse(&serial.to_string()), Some(serial));
    assert_eq!(Serial::parse(&serial.0.to_string()), Some(serial));
    assert_eq!(Serial::parse("10").unwrap().0.get(), 16);
    for text in [
        "",
        "0",
        "00",
        "-1",
        "1g",
        "1ffffffffffffffff",
        "18446744073709551616",
    ] {
        assert_eq!(Serial::parse(text), None, "{text}");
    }
}

#[test]
fn digits_alone_can_be_two_serial_numbers() {
    for (text, hexadecimal, decimal) in [
        ("42", 66, Some(42)),
        ("7", 7, None),
        ("2a", 42, None),
        ("0x42", 66, None),
        ("0x4000000000000000", 1 << 62, None),
        ("4611686018427387904", 1 << 62, None),
    ] {
        assert_eq!(Serial::parse(text).unwrap().get(), hexadecimal, "{text}");
        assert_eq!(
            Serial::decimal_alternative(text).map(Serial::get),
            decimal,
            "{text}"
        );
    }
}

#[test]
fn a_certificate_verifies_only_while_it_is_intact() {
    use KeyType::{EcdsaP256, EcdsaP384, EcdsaP521, Ed25519, Rsa2048};
    for key_type in [Ed25519, EcdsaP256, EcdsaP384, EcdsaP521, Rsa2048] {
        let (material, key) = generate(key_type);
        let template = Template {
            public_key: key.clone(),
            serial: Serial::random(),
            certificate_type: CertificateType::User,
            key_id: "a".to_owned(),
            principals: vec!["b".to_owned()],
            valid_after_s: 1,
            valid_before_s: u64::MAX,
            critical_options: Options::new(),
            extensions: Options::new(),
            issuer_key: key.clone(),
        };
        for rsa_signature in [RsaSignature::Sha1, RsaSignature::Sha256, RsaSignature::Sha512] {
            let mut blob = template.sign(&material, rsa_signature).unwrap();
            let certificate = PresentedCertificate::parse(&encode_line(&blob)).unwrap();
            assert_eq!(
                (certificate.serial, certificate.valid_before_s),
                (Some(template.serial), u64::MAX)
            );
            for length in (0..blob.len()).step_by(7) {
                assert!(PresentedCertificate::parse(&encode_line(&blob[..length])).is_err());
            }
            // A byte of the nonce.
            blob[60] ^= 1;
            assert!(PresentedCertificate::parse(&encode_line(&blob)).is_err());
        }
        let decoded = private_key::parse(&private_key::encode(&material).unwrap()).unwrap();
        assert_eq!(SshPublicKey::of(&decoded).unwrap().blob(), key.blob());
    }
}

#[test]
fn an_ecdsa_private_key_can_have_a_short_scalar() {
    let mut key = vec![0; 8];
    for field in [&b"ecdsa-sha2-nistp521"[..], b"nistp521", b"", &[7; 65], b""] {
        key.put_string(field);
    }
    let mut container = b"openssh-key-v1\0".to_vec();
    for field in ["none", "none", ""] {
        container.put_string(field);
    }
    container.put_u32(1);
    container.put_string("");
    container.put_string(key);
    let text = format!(
        "-----BEGIN OPENSSH PRIVATE KEY-----\r\n{}\r\n-----END OPENSSH PRIVATE KEY-----",
        encode_base64(&container).as_str()
    );
    let scalar = private_key::parse(&text).unwrap().to_raw_private_key().unwrap();
    assert_eq!(*scalar, [&[0][..], &[7; 65]].concat());
}

#[test]
fn only_a_complete_krl_of_the_same_mount_is_its_own() {
    let section = || {
        (
            Some(generate(KeyType::Ed25519).1),
            vec![Entry::Serials(1, 1), Entry::Serials(2, 2)],
        )
    };
    let mut bytes = published(vec![section(), section()]);
    let is_from = |bytes: &[u8], tag: &str| Krl::decode(bytes).and_then(|krl| krl.is_from(tag));
    assert_eq!(Krl::decode(&bytes).unwrap().encode(), bytes);
    assert!(is_from(&bytes, "a").unwrap() && is_from(&bytes, "b").is_err());
    for length in 0..bytes.len() {
        assert!(is_from(&bytes[..length], "a").is_err(), "{length}");
    }
    let last_serial = bytes.len() - 8;
    bytes[last_serial..].fill(0);
    assert!(Krl::decode(&bytes).is_err());
}

#[test]
fn overlapping_ranges_are_merged() {
    let ranges = [(5, 20), (1, 9), (7, 7), (21, 21)].map(|(first, last)| Entry::Serials(first, last));
    let krl = Krl::decode(&published(vec![(None, ranges.to_vec())])).unwrap();
    assert_eq!(krl.sections[0].1, [Entry::Serials(1, 20), Entry::Serials(21, 21)]);
}

#[test]
fn entries_that_would_make_sshd_reject_every_login_are_not_read() {
    for entry in [
        Entry::Serials(0, 5),
        Entry::Serials(6, 5),
        Entry::KeyId(b"a\0b".to_vec()),
        Entry::Key(KeyForm::Sha1, vec![0; 32]),
        Entry::Key(KeyForm::Sha256, vec![0; 20]),
    ] {
        let error = Krl::decode(&published(vec![(None, vec![entry])])).err().unwrap();
        assert!(error.to_string().contains("malformed"), "{error}");
    }
}

fn published(sections: Vec<(Option<SshPublicKey>, Vec<Entry>)>) -> Vec<u8> {
    let krl = Krl {
        version: 7,
        generated_s: 8,
        comment: String::new(),
        sections,
    };
    krl.for_mount("a").encode()
}
