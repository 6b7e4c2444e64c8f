//! Vault's backup format, in both directions.

use super::{assert_rejected, backup, backup_json, bytes, exact_json, parse_backup, vault_samples};
use crate::{Cancellation, Derivation, KeyBackup, KeySpec, KeyType};
use serde_json::{Value, json};

fn written(backup: &KeyBackup) -> String {
    String::from_utf8(bytes(&backup.encode(1_000).expect("a backup"))).expect("UTF-8")
}

fn numbers(backup: &KeyBackup) -> Vec<u32> {
    backup.versions.iter().map(|version| version.number).collect()
}

/// Removes what Go reads as a missing field, and the times that are more precise than Conclave's.
fn normalized(value: &Value) -> Value {
    match value {
        Value::Array(values) => values.iter().map(normalized).collect(),
        Value::Object(fields) => {
            let zeros = [json!(null), json!(0), json!(""), json!([]), json!({})];
            let fields = fields
                .iter()
                .map(|(name, value)| (name.clone(), normalized(value)));
            Value::Object(
                fields
                    .filter(|(name, value)| name != "time" && !zeros.contains(value))
                    .collect(),
            )
        }
        value => value.clone(),
    }
}

#[test]
fn a_backup_is_written_as_vault_wrote_it() {
    for sample in vault_samples("backups") {
        let mut expected = exact_json(&backup_json(&sample.key));
        expected["policy"]["restore_info"] = Value::Null;
        if sample.key == "ecdsa-p256" {
            // Vault leaves a certificate chain out of its archive.
            expected["archived_keys"]["keys"][1] = expected["policy"]["keys"]["1"].clone();
        }
        if sample.key == "legacy-convergent" {
            // The convergent version moves from the key to its entry.
            expected["policy"]["convergent_version"] = json!(-1);
            expected["policy"]["keys"]["1"]["convergent_version"] = json!(2);
            expected["archived_keys"]["keys"][1]["convergent_version"] = json!(2);
        }
        let actual = exact_json(&written(&backup(&sample.key)));
        assert_eq!(normalized(&actual), normalized(&expected), "{}", sample.key);
    }
}

#[test]
fn a_trimmed_key_keeps_its_settings_times_and_archived_versions() {
    let original = backup("trimmed");
    let key = parse_backup(written(&original)).expect("a backup");
    assert_eq!(numbers(&key), [2, 3, 4]);
    assert_eq!(
        [
            key.min_available_version,
            key.min_decryption_version,
            key.min_encryption_version
        ],
        [2, 3, 4]
    );
    assert_eq!(
        (key.name.as_str(), key.spec),
        ("trimmed", KeySpec::of(KeyType::Aes256Gcm))
    );
    assert!(key.exportable && key.allow_plaintext_backup && key.deletion_allowed && !key.imported);
    assert_eq!(key.auto_rotate_period_seconds, 7200);
    assert_eq!(key.versions[0].created_ms, original.versions[0].created_ms);
}

#[test]
fn rotation_replaces_legacy_convergence_but_not_the_legacy_kdf() {
    assert_eq!(
        backup("legacy-convergent").versions[0].material.spec().derivation,
        Derivation::Convergent
    );
    assert_eq!(
        backup("legacy-counter").spec.derivation,
        Derivation::LegacyCounter
    );
}

#[test]
fn a_gap_in_the_version_numbers_is_refused_until_it_is_trimmed() {
    let mut key = backup("trimmed");
    key.versions[1].number = 1_003;
    key.versions[2].number = 1_004;
    assert_rejected(key.encode(0), "jump from 2 to 1003");
    key.versions.remove(0);
    let key = parse_backup(written(&key)).expect("a backup");
    assert_eq!(numbers(&key), [1_003, 1_004]);
    assert_eq!(
        [
            key.min_available_version,
            key.min_decryption_version,
            key.min_encryption_version
        ],
        [1_003; 3]
    );
}

#[test]
fn a_backup_from_a_file_can_have_line_breaks_and_a_byte_order_mark() {
    let text = backup("hmac").encode(0).expect("a backup");
    let text = format!("\u{feff}{}\r\n{} \n", &text[..76], &text[76..]);
    let key = KeyBackup::parse(&text, &Cancellation::default()).expect("a backup");
    assert_eq!(key.spec.key_size, 48);
}

#[test]
fn a_backup_that_cannot_work_is_refused_with_the_reason() {
    for (name, from, to, reason) in [
        ("derived", r#""type":0"#, r#""type":14"#, "number 14"),
        (
            "derived",
            r#""type":0"#,
            r#""type":8"#,
            "version 1: invalid key size 32",
        ),
        ("derived", r#""type":0,"#, "", "no key type"),
        (
            "derived",
            r#""type":0"#,
            r#""type":3"#,
            "version 1: it has no key",
        ),
        ("derived", r#""kdf":1"#, r#""kdf":2"#, "combination of kdf"),
        (
            "derived",
            r#""version_template":"""#,
            r#""version_template":"x""#,
            "custom prefix",
        ),
        (
            "derived",
            r#""Imported""#,
            r#""soft_deleted":true,"Imported""#,
            "soft-deleted",
        ),
        (
            "derived",
            r#""latest_version":1"#,
            r#""latest_version":4000000000"#,
            "version 2 is missing",
        ),
        (
            "derived",
            r#""latest_version":1"#,
            r#""latest_version":0"#,
            "contradict",
        ),
        (
            "derived-ed25519",
            r#""kdf":1"#,
            r#""kdf":0"#,
            "hmac-sha256-counter",
        ),
        (
            "legacy-convergent",
            r#""convergent_version":2"#,
            r#""convergent_version":1"#,
            "needs a nonce",
        ),
        (
            "trimmed",
            r#""archived_keys""#,
            r#""other""#,
            "version 2 is missing",
        ),
        (
            "trimmed",
            r#""min_encryption_version":4"#,
            r#""min_encryption_version":2"#,
            "contradict",
        ),
        ("ecdsa-p384", r#","ec_y""#, r#"e0,"ec_y""#, "may have rounded"),
        (
            "ecdsa-p384",
            r#""ec_d":"#,
            r#""ec_d":7,"other":"#,
            "does not belong",
        ),
        (
            "ecdsa-p384",
            r#""ec_d":"#,
            r#""ec_d":0,"other":"#,
            "not valid for its curve",
        ),
        (
            "public-ecdsa-p384",
            r#""ec_x":"#,
            r#""ec_x":7,"other":"#,
            "not a point",
        ),
        (
            "rsa-2048",
            r#""D":"#,
            r#""D":7,"other":"#,
            "do not form a valid key",
        ),
        (
            "rsa-2048",
            r#""N":"#,
            r#""N":0,"other":"#,
            "do not form a valid key",
        ),
        (
            "rsa-2048",
            r#""Primes":"#,
            r#""Primes":[0,1],"other":"#,
            "do not form a valid key",
        ),
        ("public-rsa-2048", r#""N":"#, r#""N":0,"other":"#, "not valid"),
        ("public-rsa-2048", r#""E":65537"#, r#""E":1"#, "not valid"),
        (
            "rsa-2048",
            r#""type":3"#,
            r#""type":4"#,
            "expected 4096 bits, got 2048",
        ),
    ] {
        let json = backup_json(name);
        assert!(json.contains(from), "{name} lacks {from}");
        assert_rejected(parse_backup(json.replace(from, to)), reason);
    }
    assert_rejected(KeyBackup::parse("{}", &Cancellation::default()), "not base64");
}

#[test]
fn an_error_does_not_quote_the_backup() {
    let error = parse_backup(r#"{"policy":{"kdf":"hunter2"}}"#)
        .err()
        .expect("an error")
        .to_string();
    assert!(error.contains("line 1") && !error.contains("hunter2"), "{error}");
}
