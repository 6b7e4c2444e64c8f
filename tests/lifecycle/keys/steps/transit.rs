//! A transit key is rotated, and its versions are used, exported and retired.

use super::{Outcome, Scope, Step};
use crate::{
    conclave::{items, text},
    dice::Dice,
    keys::site::{HOSTS, KEY, Site},
};
use serde_json::{Value, json};

pub(super) const STEPS: &[Step] = &[
    Step::new("rotate a key", 3, rotate),
    Step::new("use a key version", 3, |site, dice| {
        use_version(site, dice, false)
    }),
    Step::new("export a key version", 3, |site, dice| {
        use_version(site, dice, true)
    }),
    Step::new("retire a key version", 2, retire),
];
const PLAINTEXT: &str = "e30=";

fn setting(site: &Site, name: &str) -> u64 {
    site.conclave.read(KEY).expect()["data"][name]
        .as_u64()
        .expect("a version")
}

fn rotate(site: &mut Site, _: &mut Dice) -> Option<Outcome> {
    let response = site.write(&format!("{KEY}/rotate"), json!({}));
    site.key_versions.insert(0, setting(site, "latest_version"));
    Some(Scope::Transit.done(response))
}

/// A host, or a job with its child token, exports a version, decrypts its ciphertext, or creates that ciphertext.
fn use_version(site: &mut Site, dice: &mut Dice, is_export: bool) -> Option<Outcome> {
    let (oldest, host, conclave) = (
        setting(site, "min_decryption_version"),
        dice.pick(&HOSTS),
        &site.conclave,
    );
    let (version, mut token) = (dice.pick(site.key_versions.chunks(3).next()?), site.log_in(host));
    if dice.one_in(3) {
        let child = conclave.vault(&token, "auth/token/create", json!({})).expect();
        text(&child["auth"]["client_token"]).clone_into(&mut token);
    }
    let (route, body) = match site.ciphertexts.get(&version) {
        _ if is_export => (format!("export/encryption-key/disk/{version}"), Value::Null),
        Some(ciphertext) => ("decrypt/disk".to_owned(), json!({"ciphertext": ciphertext})),
        None => (
            "encrypt/disk".to_owned(),
            json!({"plaintext": PLAINTEXT, "key_version": version}),
        ),
    };
    conclave.note(format!("{host} calls transit/{route}, with version {version}"));
    let response = conclave.vault(&token, &format!("transit/{route}"), body);
    let data = &response.json["data"];
    site.key_uses
        .extend(response.is_success.then_some((version, host)));
    site.ciphertexts.extend(
        data.get("ciphertext")
            .map(|ciphertext| (version, ciphertext.clone())),
    );
    let holds = response.is_success == (version >= oldest)
        && data.get("plaintext").is_none_or(|value| value == PLAINTEXT);
    Some(
        Scope::Transit
            .tried(response)
            .requiring(holds, "contradicts the key's settings"),
    )
}

fn retire(site: &mut Site, _: &mut Dice) -> Option<Outcome> {
    let oldest = setting(site, "min_decryption_version");
    let next = site.key_versions.iter().rfind(|version| **version > oldest)?;
    let response = site.write(&format!("{KEY}/config"), json!({"min_decryption_version": next}));
    let is_unused = site.key_uses.iter().all(|(version, _)| *version != oldest);
    let warns = !items(&response.json["warnings"]).is_empty();
    Some(
        Scope::Transit
            .done(response)
            .requiring(is_unused || warns, "does not warn about a version in use"),
    )
}
