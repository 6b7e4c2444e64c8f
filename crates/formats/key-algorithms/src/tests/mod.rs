//! Tests that span the crate, and their fixtures. Every key in the fixtures is public or was made for them.

mod backups;
mod bad_input;
#[cfg(feature = "fast-rsa")]
mod fast_rsa;
mod prehashed;
mod private_keys;
mod stored;
mod vault;
mod vectors;

use crate::{Cancellation, KeyBackup, KeyError, KeyMaterial, decode_base64, encode_base64};
use serde::Deserialize;
use serde_json::Value;
use std::{collections::BTreeMap, fs};

/// A response of Vault 2.0.1 in `vault.json`, with the fields of its request. The input is [`MESSAGE`] unless it is given.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct VaultSample {
    pub(crate) key: String,
    pub(crate) text: String,
    input: Option<String>,
    context: String,
    associated_data: String,
    hash_algorithm: Option<String>,
    prehashed: bool,
    signature_algorithm: String,
    salt_length: String,
    marshaling_algorithm: String,
    public_key: Option<String>,
    export_type: String,
}

const MESSAGE: &[u8] = b"the quick brown fox";

/// A list of a fixture file. It is never empty.
fn section<T: for<'de> Deserialize<'de>>(file: &str, name: &str) -> Vec<T> {
    let json = fs::read(format!("src/tests/{file}")).expect("the file exists");
    let mut sections: BTreeMap<String, Vec<T>> = serde_json::from_slice(&json).expect("valid fixtures");
    sections
        .remove(name)
        .filter(|list| !list.is_empty())
        .expect("the section exists")
}

pub(crate) fn vault_samples(name: &str) -> Vec<VaultSample> {
    section("vault.json", name)
}

/// The JSON of Vault's backup of a key.
pub(crate) fn backup_json(name: &str) -> String {
    let sample = vault_samples("backups")
        .into_iter()
        .find(|sample| sample.key == name);
    String::from_utf8(bytes(&sample.expect("the key exists").text)).expect("UTF-8")
}

pub(crate) fn parse_backup(json: impl AsRef<[u8]>) -> Result<KeyBackup, KeyError> {
    KeyBackup::parse(&encode_base64(json.as_ref()), &Cancellation::default())
}

pub(crate) fn backup(name: &str) -> KeyBackup {
    parse_backup(backup_json(name)).expect("a valid backup")
}

/// A version of Vault's key, after it was stored and loaded.
pub(crate) fn version(name: &str, number: u32) -> KeyMaterial {
    let version = backup(name)
        .versions
        .into_iter()
        .find(|version| version.number == number);
    KeyMaterial::decode(&version.expect("the version exists").material.encode()).expect("a valid key")
}

/// A key of `rsa_keys.json`.
#[cfg(feature = "fast-rsa")]
pub(crate) fn unusual_rsa_key(name: &str) -> KeyMaterial {
    #[derive(Deserialize)]
    struct Fixture {
        name: String,
        /// The arguments of [`KeyMaterial::from_rsa_integers`], in hex.
        integers: [String; 5],
    }
    let fixtures: Vec<Fixture> = section("rsa_keys.json", "keys");
    let fixture = fixtures.into_iter().find(|fixture| fixture.name == name);
    let integers = fixture.expect("the key exists").integers;
    let integers = integers.map(|text| hex::decode(text).expect("hex"));
    KeyMaterial::from_rsa_integers(integers.each_ref().map(Vec::as_slice)).expect("a valid key")
}

/// Parses JSON with its long integers as strings, because `Value` would round them.
fn exact_json(json: &str) -> Value {
    let (mut quoted, mut in_string) = (String::new(), false);
    for token in json
        .as_bytes()
        .chunk_by(|a, b| a.is_ascii_digit() && b.is_ascii_digit())
    {
        let token = str::from_utf8(token).expect("ASCII");
        in_string ^= token == "\"";
        let quote = if !in_string && token.len() > 18 { "\"" } else { "" };
        quoted.extend([quote, token, quote]);
    }
    serde_json::from_str(&quoted).expect("JSON")
}

fn bytes(base64: &str) -> Vec<u8> {
    decode_base64(base64).expect("base64").to_vec()
}

/// Asserts that a result is an error of the caller's, and that its message has this part.
#[track_caller]
fn assert_rejected<T>(result: Result<T, KeyError>, part: &str) {
    let Err(error) = result else {
        panic!("accepted; expected \"{part}\"");
    };
    assert!(
        error.is_callers_fault() && error.to_string().contains(part),
        "{error:?}; expected \"{part}\""
    );
}
