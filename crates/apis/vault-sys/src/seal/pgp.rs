//! Parses the PGP keys in a request. Each share is encrypted for the key at the same position, and a root
//! token for a single key.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use conclave_process::telemetry::in_current_span;
use conclave_seal::{PgpKey, ShamirParameters, SplitRequest};
use conclave_vault::{
    errors::{VaultError, invalid},
    fields::Fields,
    routes::{Field, Kind, field},
};
use tokio::task::spawn_blocking;

/// One key for each share.
pub(super) const PGP_KEYS: Field = field(
    "pgp_keys",
    Kind::Texts,
    "One PGP key for each unseal key, as `gpg --export` writes it, in base64. Each unseal key is \
     encrypted for its holder.",
);

/// How to split the seal key, and the PGP keys in the field `name` to encrypt the shares for, if any.
pub(super) async fn split_options(
    fields: &Fields,
    name: &'static str,
    parameters: ShamirParameters,
) -> Result<SplitRequest, VaultError> {
    let encoded_keys = fields.strings(name)?.unwrap_or_default();
    if encoded_keys.is_empty() {
        return Ok(SplitRequest::in_clear(parameters));
    }
    // Check the count first, because parsing a key is slow.
    if encoded_keys.len() != usize::from(parameters.shares()) {
        let reason = format!(
            "there must be one for each share: {} shares were requested, but {} keys were given",
            parameters.shares(),
            encoded_keys.len()
        );
        return Err(VaultError::field(name, reason));
    }
    let pgp_keys = parse_keys(name, encoded_keys).await?;
    SplitRequest::encrypted(parameters, pgp_keys).map_err(|error| VaultError::field(name, error))
}

/// Parses the single PGP key in a field, if it is set.
pub(super) async fn key(fields: &Fields, name: &'static str) -> Result<Option<PgpKey>, VaultError> {
    match fields.string(name)?.filter(|encoded_key| !encoded_key.is_empty()) {
        Some(encoded_key) => Ok(parse_keys(name, vec![encoded_key.to_string()]).await?.pop()),
        None => Ok(None),
    }
}

/// Parses keys on a blocking thread, because verifying their signatures takes CPU time.
async fn parse_keys(name: &'static str, encoded_keys: Vec<String>) -> Result<Vec<PgpKey>, VaultError> {
    let parse_task = spawn_blocking(in_current_span(move || {
        let keys = encoded_keys.iter().enumerate().map(|(index, encoded_key)| {
            let key_error = |reason: String| VaultError::field(name, format!("key {}: {reason}", index + 1));
            let bytes =
                decode_base64(encoded_key).ok_or_else(|| key_error("it is not valid base64".to_owned()))?;
            PgpKey::read(&bytes).map_err(|error| key_error(error.to_string()))
        });
        keys.collect()
    }));
    let read = parse_task.await;
    read.unwrap_or_else(|_| Err(invalid(format!("{name}: a key cannot be parsed"))))
}

/// Ignores white space, because the `base64` command wraps lines.
fn decode_base64(text: &str) -> Option<Vec<u8>> {
    let compact_text: String = text.split_ascii_whitespace().collect();
    STANDARD.decode(compact_text).ok()
}
