//! Unseal keys (Shamir shares) in requests and responses.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use conclave_api::AppState;
use conclave_seal::{Delivery, PgpMessage, ShamirParameters, Share, ShareError};
use conclave_service::{operations::Caller, operator::SharesError};
use conclave_vault::{
    errors::{VaultError, invalid},
    fields::Fields,
    routes::{Field, Kind, field},
};
use serde::{Serialize, Serializer};
use std::fmt::Write;
use zeroize::Zeroizing;

/// The field that holds an unseal key.
pub(super) const KEY: Field = field("key", Kind::Text, "An unseal key, in hexadecimal or base64.");

/// The fields that say how the seal key is split.
pub(super) const SECRET_SHARES: Field = field(
    "secret_shares",
    Kind::Integer,
    "The number of shares to split the seal key into.",
);
pub(super) const SECRET_THRESHOLD: Field = field(
    "secret_threshold",
    Kind::Integer,
    "The number of shares that are needed to unseal.",
);

/// Parses the unseal key in a request.
pub(super) fn from_request(fields: &Fields) -> Result<Share, VaultError> {
    let key = fields.string(KEY.name)?.filter(|key| !key.trim().is_empty());
    let key = key.ok_or_else(|| invalid("'key' must be specified in request body as JSON"))?;
    parse(&key)
}

/// Parses an unseal key in hexadecimal or base64.
fn parse(text: &str) -> Result<Share, VaultError> {
    let share = Share::from_text(conclave_types::credential::trim(text))
        .ok_or_else(|| invalid("'key' must be a valid hex or base64 string"))?;
    share.map_err(|error| VaultError::field(KEY.name, error))
}

/// Parses the number of shares and the threshold.
pub(super) fn parse_share_counts(fields: &Fields) -> Result<ShamirParameters, VaultError> {
    parse_counts(fields, SECRET_SHARES.name, SECRET_THRESHOLD.name)
}

/// Like [`parse_share_counts`], from the fields with these names.
pub(super) fn parse_counts(
    fields: &Fields,
    shares_name: &'static str,
    threshold_name: &'static str,
) -> Result<ShamirParameters, VaultError> {
    let count = |name: &'static str| {
        let count = fields.integer(name)?.unwrap_or(0);
        Ok::<_, VaultError>(u64::try_from(count).unwrap_or(0))
    };
    let (shares, threshold) = (count(shares_name)?, count(threshold_name)?);
    let field_name = if (1..=255).contains(&shares) {
        threshold_name
    } else {
        shares_name
    };
    ShamirParameters::new(shares, threshold).map_err(|error| VaultError::field(field_name, error))
}

/// New unseal keys in a response. They are returned once and never stored.
#[derive(Serialize)]
pub(super) struct UnsealKeys {
    /// In hexadecimal.
    pub(super) keys: Vec<SecretText>,
    pub(super) keys_base64: Vec<SecretText>,
}

impl UnsealKeys {
    pub(super) fn from_shares(shares: &[Delivery<Share>]) -> Self {
        let encode_shares = |write: fn(&Delivery<Share>) -> Zeroizing<String>| {
            let texts = shares.iter().map(|share| SecretText(write(share)));
            texts.collect()
        };
        Self {
            keys: encode_shares(|share| match share {
                Delivery::InClear(share) => share.to_digits(),
                Delivery::Encrypted(encrypted_share) => to_hex(&encrypted_share.message),
            }),
            keys_base64: encode_shares(Delivery::<Share>::to_base64),
        }
    }
}

/// The fingerprints of the PGP keys that the shares are encrypted for. `None` if they are in plaintext.
pub(super) fn fingerprints(shares: &[Delivery<Share>]) -> Option<Vec<&str>> {
    let fingerprint = |share| match share {
        &Delivery::InClear(_) => None,
        Delivery::Encrypted(PgpMessage { fingerprint, .. }) => Some(fingerprint.as_str()),
    };
    shares.iter().map(fingerprint).collect()
}

fn to_hex(bytes: &[u8]) -> Zeroizing<String> {
    let mut text = Zeroizing::new(String::with_capacity(2 * bytes.len()));
    for byte in bytes {
        write!(text, "{byte:02x}").expect("writing to a string never fails");
    }
    text
}

pub(super) fn to_base64(bytes: &[u8]) -> Zeroizing<String> {
    // Reserve the full length, because a reallocation would leave a copy in freed memory.
    let mut text = Zeroizing::new(String::with_capacity(bytes.len().div_ceil(3) * 4));
    STANDARD.encode_string(bytes, &mut text);
    text
}

/// A secret string in a response, which is wiped when dropped.
#[derive(Default)]
pub(super) struct SecretText(pub(super) Zeroizing<String>);

impl Serialize for SecretText {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

/// Converts an error of a share operation. Repeated wrong keys from one address are rate limited. A correct
/// key is always accepted, so an attacker at the same address cannot lock out its holder.
pub(super) fn share_error(app: &AppState, caller: &Caller, error: SharesError) -> VaultError {
    let error = match error {
        SharesError::Operation(error) => return error.into(),
        SharesError::Share(error) => error,
    };
    match error {
        ShareError::WrongShare => {
            let from = caller.remote.ip();
            if let Err(limit_error) = app.guesses.allow(from) {
                return limit_error.into();
            }
            app.guesses.count(from);
            VaultError::field(KEY.name, error)
        }
        ShareError::Seal(error) => error.into(),
        ShareError::NotInitialised => invalid("Vault is not initialized: run `vault operator init`"),
        ShareError::AlreadyInitialised => invalid("Vault is already initialized"),
        error => invalid(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The field that an error is about.
    fn invalid_field(error: VaultError) -> &'static str {
        match error {
            VaultError::Field { name, .. } => name,
            other => panic!("{other:?}"),
        }
    }

    fn fields(body: &str) -> Fields {
        Fields::read(body.as_bytes()).unwrap_or_else(|error| panic!("{error:?}"))
    }

    #[test]
    fn a_share_is_read_back_from_both_of_its_forms() {
        let bytes: Vec<u8> = (200..233).collect();
        let share = Share::read(&bytes).unwrap();
        let given_out = UnsealKeys::from_shares(&[Delivery::InClear(share)]);
        let [digits, base64] = [&given_out.keys, &given_out.keys_base64].map(|keys| keys[0].0.as_str());
        for text in [digits, &digits.to_uppercase(), base64, &format!(" {base64}\n")] {
            let read = parse(text).unwrap_or_else(|error| panic!("{error:?}"));
            assert_eq!(&read.as_bytes()[..], &bytes[..], "{text}");
        }
        let digits = |count: usize| "ab".repeat(count);
        for (text, why) in [
            (digits(32), "this one has 32"),
            (digits(34), "this one has 34"),
            (STANDARD.encode([7; 40]), "this one has 40"),
            ("no share".to_owned(), "valid hex or base64"),
            (digits(33).replace('a', "+"), ""),
        ] {
            let message = format!("{:?}", parse(&text).err());
            assert!(
                message.starts_with("Some") && message.contains(why),
                "{text}: {message}"
            );
        }
    }

    #[test]
    fn errors_name_the_invalid_count() {
        for (body, wrong) in [
            ("{}", "secret_shares"),
            (r#"{"secret_shares":-1,"secret_threshold":1}"#, "secret_shares"),
            (r#"{"secret_shares":256,"secret_threshold":3}"#, "secret_shares"),
            (r#"{"secret_shares":3,"secret_threshold":4}"#, "secret_threshold"),
            (r#"{"secret_shares":3,"secret_threshold":1}"#, "secret_threshold"),
            (r#"{"secret_shares":3}"#, "secret_threshold"),
        ] {
            assert_eq!(
                invalid_field(parse_share_counts(&fields(body)).unwrap_err()),
                wrong,
                "{body}"
            );
        }
        let parameters = parse_share_counts(&fields(r#"{"secret_shares":5,"secret_threshold":"3"}"#));
        assert!(parameters.is_ok_and(|parameters| (parameters.shares(), parameters.threshold()) == (5, 3)));
    }
}
