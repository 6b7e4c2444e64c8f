//! PGP keys that a request names. What it asks for is encrypted for their holders: shares for one each, in the order of the
//! keys, and a root token for one.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use conclave_process::telemetry::in_current_span;
use conclave_seal::{Dealing, PgpKey, Sharing};
use conclave_vault::{
    errors::{Refusal, invalid},
    fields::Fields,
    routes::{Field, Kind, field},
};
use tokio::task::spawn_blocking;

/// One for each share.
pub(super) const PGP_KEYS: Field = field(
    "pgp_keys",
    Kind::Texts,
    "The PGP keys of those who are to have the shares, one each, as `gpg --export` writes them, in base64. Each share is \
     encrypted for its holder.",
);

/// How a request wants a key to be dealt, and for whom.
pub(super) async fn dealing(fields: &Fields, sharing: Sharing) -> Result<Dealing, Refusal> {
    let said = fields.strings(PGP_KEYS.name)?.unwrap_or_default();
    if said.is_empty() {
        return Ok(Dealing::in_clear(sharing));
    }
    // Counted first: to read one takes a while.
    if said.len() != usize::from(sharing.shares()) {
        let reason = format!(
            "there must be one for each share: {} are wanted, and there are {} keys",
            sharing.shares(),
            said.len()
        );
        return Err(Refusal::field(PGP_KEYS.name, reason));
    }
    let holders = read(PGP_KEYS.name, said).await?;
    Dealing::encrypted(sharing, holders).map_err(|error| Refusal::field(PGP_KEYS.name, error))
}

/// The one key that a field names, if any.
pub(super) async fn key(fields: &Fields, name: &'static str) -> Result<Option<PgpKey>, Refusal> {
    match fields.string(name)?.filter(|said| !said.is_empty()) {
        Some(said) => Ok(read(name, vec![said.to_string()]).await?.pop()),
        None => Ok(None),
    }
}

/// Signatures are checked, which keeps a thread busy.
async fn read(name: &'static str, said: Vec<String>) -> Result<Vec<PgpKey>, Refusal> {
    let reading = spawn_blocking(in_current_span(move || {
        let keys = said.iter().enumerate().map(|(at, said)| {
            let refused = |reason: String| Refusal::field(name, format!("key {}: {reason}", at + 1));
            let bytes = bytes_of(said).ok_or_else(|| refused("it is no base64".to_owned()))?;
            PgpKey::read(&bytes).map_err(|error| refused(error.to_string()))
        });
        keys.collect()
    }));
    let read = reading.await;
    read.unwrap_or_else(|_| Err(invalid(format!("{name}: a key cannot be read"))))
}

/// `base64` breaks lines.
fn bytes_of(said: &str) -> Option<Vec<u8>> {
    let whole: String = said.split_ascii_whitespace().collect();
    STANDARD.decode(whole).ok()
}
