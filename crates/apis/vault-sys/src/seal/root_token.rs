//! `sys/generate-root/`, which OpenBao also calls `sys/generate-root-token/`: generates a root token once a
//! threshold of unseal keys was submitted.
//!
//! The token is encoded with a one-time password or encrypted for a PGP key, so the holder of the last share
//! cannot read it.

use super::{
    pgp,
    share::{self, KEY, SecretText},
    share_holder::{ATTEMPT_OPTIONS, ShareHolder, UPDATE_OPTIONS},
};
use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, STANDARD_NO_PAD},
};
use conclave_api::ApiResponse;
use conclave_cluster::model::Action;
use conclave_seal::{RootTokenRequest, ShamirSealState};
use conclave_service::{leases::random_characters, operator::RootTokenProgress};
use conclave_vault::{
    body::Body,
    envelope,
    errors::{VaultError, invalid},
    fields::Fields,
    routes::{Field, Kind, RouteSpec, field},
};
use hyper::StatusCode;
use serde::Serialize;
use std::sync::Arc;
use zeroize::Zeroizing;

pub(super) fn routes() -> Vec<(&'static str, RouteSpec)> {
    use Action::Operate;
    const OTP: Field = field(
        "otp",
        Kind::Text,
        "The one-time password that encodes the token, at least 26 characters. By default, one is \
         generated and returned.",
    );
    const PGP_KEY_FIELD: Field = field(
        PGP_KEY,
        Kind::Text,
        "Instead of `otp`: the PGP key to encrypt the token for, as `gpg --export` writes it, in base64.",
    );
    const NONCE: Field = field(
        "nonce",
        Kind::Text,
        "The nonce that was returned when the attempt was started.",
    );
    let attempt_route = || {
        RouteSpec::new(
            "The progress of a root token generation. A write starts one, and a delete cancels it.",
        )
        .read(Operate, status)
        .write(Operate, begin)
        .delete(Operate, cancel)
        .fields(&[OTP, PGP_KEY_FIELD])
        .with_options(ATTEMPT_OPTIONS)
        .only_in_root()
    };
    let update_route = || {
        RouteSpec::new(
            "Submits an unseal key. The response to the last one has the token, encoded with the \
             one-time password or encrypted.",
        )
        .write(Operate, update)
        .fields(&[KEY, NONCE])
        .with_options(UPDATE_OPTIONS)
        .only_in_root()
    };
    vec![
        ("/sys/generate-root/attempt", attempt_route()),
        ("/sys/generate-root-token/attempt", attempt_route()),
        ("/sys/generate-root/update", update_route()),
        ("/sys/generate-root-token/update", update_route()),
        (
            "/sys/decode-token",
            RouteSpec::new("Decodes a root token with its one-time password.")
                .write(Action::Info, decode)
                .fields(&[
                    field("encoded_token", Kind::Text, "The encoded token."),
                    field("otp", Kind::Text, "The one-time password."),
                ])
                .with_options(UPDATE_OPTIONS),
        ),
    ]
}

const PGP_KEY: &str = "pgp_key";

/// The length of a token. A longer one-time password gives a longer token.
const OTP_CHARACTERS: usize = 26;
const OTP_ALPHABET: &[u8] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

/// The progress of an attempt and, once it is complete, the encoded token.
#[derive(Default, Serialize)]
struct Attempt {
    nonce: String,
    started: bool,
    progress: u8,
    required: u8,
    complete: bool,
    encoded_token: String,
    encoded_root_token: String,
    pgp_fingerprint: String,
    otp: SecretText,
    otp_length: usize,
}

async fn status(share_holder: ShareHolder) -> Result<ApiResponse, VaultError> {
    progress_response(&share_holder, None)
}

/// Responds with the progress. `otp` is a one-time password that was just generated for the caller.
fn progress_response(
    share_holder: &ShareHolder,
    otp: Option<Zeroizing<String>>,
) -> Result<ApiResponse, VaultError> {
    let operator = &share_holder.app.operator;
    let threshold = match operator.shared_seal() {
        None => return Err(no_shares_error()),
        Some(ShamirSealState::Open(parameters)) => parameters.threshold(),
        Some(_) => 0,
    };
    let mut payload = Attempt {
        required: threshold,
        otp: SecretText(otp.unwrap_or_default()),
        otp_length: OTP_CHARACTERS,
        ..Attempt::default()
    };
    if let Some((share_progress, new)) = operator.making_root_token() {
        payload = Attempt {
            started: true,
            progress: share_progress.progress,
            required: share_progress.sharing.threshold(),
            nonce: share_progress.nonce,
            ..payload
        };
        match new {
            RootTokenRequest::HiddenBy(password) => payload.otp_length = password.len(),
            RootTokenRequest::EncryptedFor(key) => payload.pgp_fingerprint = key.fingerprint().to_owned(),
        }
    }
    Ok(envelope::ok_flattened(&share_holder.caller, &payload))
}

async fn begin(share_holder: ShareHolder, body: Body) -> Result<ApiResponse, VaultError> {
    let ShareHolder { app, caller } = &share_holder;
    if app.operator.shared_seal().is_none() {
        return Err(no_shares_error());
    }
    let fields = Fields::read(&body)?;
    let (new, otp) = parse_token_protection(&fields).await?;
    let outcome = app.operator.begin_root_token(caller, new).await;
    outcome.map_err(|error| share::share_error(app, caller, error))?;
    progress_response(&share_holder, otp)
}

/// Parses how the token is to be protected. Also returns the one-time password if it was generated here.
async fn parse_token_protection(
    fields: &Fields,
) -> Result<(RootTokenRequest, Option<Zeroizing<String>>), VaultError> {
    let otp = fields.string("otp")?.filter(|otp| !otp.is_empty());
    if let Some(key) = pgp::key(fields, PGP_KEY).await? {
        return match otp {
            None => Ok((RootTokenRequest::EncryptedFor(Arc::new(key)), None)),
            Some(_) => Err(VaultError::field(
                PGP_KEY,
                "specify either this or `otp`, not both",
            )),
        };
    }
    match otp {
        Some(otp) if otp.len() < OTP_CHARACTERS => {
            let reason =
                format!("OTP string has incorrect length: it must have {OTP_CHARACTERS} characters or more");
            Err(VaultError::field("otp", reason))
        }
        Some(otp) => Ok((RootTokenRequest::HiddenBy(otp), None)),
        None => {
            let otp = random_characters(OTP_ALPHABET, OTP_CHARACTERS);
            Ok((RootTokenRequest::HiddenBy(otp.clone()), Some(otp)))
        }
    }
}

async fn cancel(share_holder: ShareHolder) -> Result<ApiResponse, VaultError> {
    let outcome = share_holder
        .app
        .operator
        .cancel_root_token(&share_holder.caller)
        .await;
    outcome.map_err(|error| share::share_error(&share_holder.app, &share_holder.caller, error))?;
    Ok(ApiResponse::empty(StatusCode::NO_CONTENT))
}

async fn update(share_holder: ShareHolder, body: Body) -> Result<ApiResponse, VaultError> {
    let ShareHolder { app, caller } = &share_holder;
    let fields = Fields::read(&body)?;
    let nonce = fields.string("nonce")?.unwrap_or_default();
    let share = share::from_request(&fields)?;
    let generation = app.operator.making_root_token();
    let threshold = generation.map_or(0, |(share_progress, _)| share_progress.sharing.threshold());
    let outcome = app.operator.root_token_with(caller, &nonce, share).await;
    let mut attempt = Attempt {
        nonce: nonce.to_string(),
        started: true,
        progress: threshold,
        required: threshold,
        complete: true,
        otp_length: OTP_CHARACTERS,
        ..Attempt::default()
    };
    attempt.encoded_token = match outcome.map_err(|error| share::share_error(app, caller, error))? {
        RootTokenProgress::Progress(_) => return progress_response(&share_holder, None),
        RootTokenProgress::HiddenBy { token, password } => {
            attempt.otp_length = password.len();
            STANDARD_NO_PAD.encode(xor_with_otp(token.as_bytes(), password.as_bytes()))
        }
        RootTokenProgress::Encrypted(encrypted_token) => {
            attempt.pgp_fingerprint = encrypted_token.fingerprint;
            STANDARD.encode(encrypted_token.message)
        }
    };
    attempt.encoded_root_token.clone_from(&attempt.encoded_token);
    Ok(envelope::ok_flattened(caller, &attempt))
}

/// XORs a text with a one-time password of the same length, which both encodes and decodes it.
fn xor_with_otp(text: &[u8], otp: &[u8]) -> Zeroizing<Vec<u8>> {
    Zeroizing::new(text.iter().zip(otp).map(|(byte, other)| byte ^ other).collect())
}

async fn decode(share_holder: ShareHolder, body: Body) -> Result<ApiResponse, VaultError> {
    #[derive(Serialize)]
    struct DecodedToken<'a> {
        token: &'a str,
    }
    let fields = Fields::read(&body)?;
    let string_field = |name| fields.string(name).map(Option::unwrap_or_default);
    let (encoded_token, otp) = (string_field("encoded_token")?, string_field("otp")?);
    if encoded_token.is_empty() || otp.is_empty() {
        return Err(invalid("provided 'encoded_token' or 'otp' is empty"));
    }
    let masked_token = STANDARD_NO_PAD.decode(encoded_token.trim_end_matches('=')).ok();
    let masked_token = masked_token
        .filter(|masked_token| masked_token.len() == otp.len())
        .map(Zeroizing::new);
    let masked_token = masked_token.ok_or_else(|| {
        VaultError::field(
            "encoded_token",
            "it is not valid base64, or its length does not match the one-time password",
        )
    })?;
    let token = xor_with_otp(&masked_token, otp.as_bytes());
    let token = str::from_utf8(&token).ok().filter(|token| token.is_ascii());
    let token = token.ok_or_else(|| {
        VaultError::field("otp", "the token was encoded with a different one-time password")
    })?;
    Ok(envelope::ok(&share_holder.caller, &DecodedToken { token }))
}

fn no_shares_error() -> VaultError {
    invalid(
        "this cluster is unsealed by a key file, not by shares; use `conclave vault root-token` to \
         create a root token",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_encoded_as_vaults_clients_decode_it() {
        // `bao operator generate-root -decode`, by OpenBao's `sdk/helper/roottoken`.
        let (token, otp) = ("s.0123456789abcdefghijklmn", "BMjzW3wAsEzINXCM05Wbas3u9zSl");
        let otp = &otp[..token.len()];
        let encoded = STANDARD_NO_PAD.encode(xor_with_otp(token.as_bytes(), otp.as_bytes()));
        assert_eq!(encoded, "MWNaS2UAQ3RFckJwLzogKVVTMAoIGVgZVBQ");
        let decoded_token = xor_with_otp(&STANDARD_NO_PAD.decode(encoded).unwrap(), otp.as_bytes());
        assert_eq!(&decoded_token[..], token.as_bytes());
    }
}
