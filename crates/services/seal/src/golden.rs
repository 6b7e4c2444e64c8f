//! Golden tests for the cryptographic formats. A change to the keyring's layout, an HMAC input or the
//! associated data would make every existing cluster's secrets unreadable.
//!
//! `golden.txt` was generated from the format description with an independent implementation, so it also
//! shows that the algorithms are the standard ones. No test writes it.

use super::{Binding, Keyring, Kind};
use conclave_cluster::model::{Ciphertext, NameHmac, NameKey, SecretId, ValueId};
use conclave_types::{
    grants::{Principal, PrincipalKind},
    name::{FullName, NamespacePath, SecretName, StoreName},
};

/// The secret that every golden ciphertext belongs to.
pub(super) const SECRET: SecretId = SecretId([0xaa; 16]);

/// Decodes the named line of `golden.txt`.
pub(super) fn golden(name: &str) -> Vec<u8> {
    let mut lines = include_str!("golden.txt").lines();
    let digits = lines
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))
        .expect("the line is there");
    hex::decode(digits).expect("hexadecimal")
}

/// A golden ciphertext with its key term, value ID and nonce.
pub(super) fn golden_ciphertext(name: &str, key_term: u32) -> Ciphertext {
    Ciphertext {
        key_term,
        value_id: ValueId([0xbb; 16]),
        nonce: [0xcc; 24],
        ciphertext: golden(name).into(),
    }
}

fn keyring() -> Keyring {
    Keyring::decode(&golden("keyring")).unwrap()
}

fn name(namespace: &str) -> FullName {
    FullName {
        namespace: NamespacePath::new(namespace).unwrap(),
        store: StoreName::new("secret").unwrap(),
        name: SecretName::new("prod/db").unwrap(),
    }
}

fn bytes_of(name_key: &NameKey) -> Vec<u8> {
    [name_key.namespace.0, name_key.store.0, name_key.name.0].concat()
}

#[test]
fn the_keyring_encoding_is_stable() {
    let keyring = keyring();
    assert_eq!(*keyring.encode(), golden("keyring"));
    assert_eq!((keyring.id(), keyring.generation()), (&[1; 16], 2));
    assert_eq!(keyring.key_term(), 2);
}

#[test]
fn name_keys_and_principal_hmacs_are_stable() {
    let keyring = keyring();
    assert_eq!(bytes_of(&keyring.name_key(&name("team"))), golden("place"));
    assert_eq!(
        bytes_of(&keyring.store_name_key(&name("team").store_path())),
        golden("store_place")
    );
    let setec = FullName::setec("prod/db").unwrap();
    assert_eq!(bytes_of(&keyring.name_key(&setec)), golden("setec_place"));
    let principal = Principal::new(PrincipalKind::Email, "a@b.example").unwrap();
    let NameHmac(token) = keyring.principal(&principal);
    assert_eq!(token.as_slice(), golden("principal"));
}

#[test]
fn record_and_lease_hmacs_are_stable() {
    let (keyring, team) = (keyring(), NamespacePath::new("team").unwrap());
    let store = keyring.lease_store("token", &team);
    for (line, NameHmac(token)) in [
        ("record_store", keyring.record_store(&team)),
        ("record", keyring.record(&team, "policy", "app")),
        ("lease", NameHmac(keyring.lease_id(b"s.abc"))),
        ("lease_store", store),
        ("lease_handle", keyring.lease_handle(store, "acc")),
    ] {
        assert_eq!(token.as_slice(), golden(line), "{line}");
    }
}

#[test]
fn value_digests_are_stable() {
    let digest = keyring().digest(SECRET, b"v");
    assert_eq!((digest.key, digest.mac.as_slice()), (1, &*golden("digest")));
}

#[test]
fn golden_ciphertexts_still_decrypt() {
    let keyring = keyring();
    for (line, kind, sealed_revision, key_term) in [
        ("sealed_value", Kind::Value, None, 2),
        ("sealed_value_that_decides_rights", Kind::Value, Some(7), 2),
        ("sealed_value_of_an_old_term", Kind::Value, None, 1),
        ("sealed_metadata", Kind::Metadata, None, 2),
        ("sealed_version_metadata", Kind::VersionMetadata, None, 2),
        ("sealed_audit_record", Kind::AuditRecord, None, 2),
        ("sealed_signing_key", Kind::SigningKey, None, 2),
        ("sealed_key_material", Kind::KeyMaterial, None, 2),
    ] {
        let binding = Binding {
            secret: SECRET,
            kind,
            sealed_revision,
        };
        let plaintext = keyring.decrypt(&binding, &golden_ciphertext(line, key_term));
        assert_eq!(plaintext.unwrap().as_slice(), b"v", "{line}");
    }
    let full_name = keyring.decrypt_name(SECRET, &golden_ciphertext("sealed_name", 2));
    assert!(full_name.unwrap() == name("team"));
}
