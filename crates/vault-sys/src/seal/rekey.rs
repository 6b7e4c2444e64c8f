//! `sys/rekey/`, which OpenBao also calls `sys/rotate/root/`: replaces the seal key once a threshold of its
//! shares was submitted. Only the node at which a rekey was started knows of it until it is complete.

use super::{
    pgp::{self, PGP_KEYS},
    share::{self, KEY, SECRET_SHARES, SECRET_THRESHOLD, UnsealKeys},
    share_holder::{ATTEMPT_OPTIONS, ShareHolder, UPDATE_OPTIONS},
};
use conclave_api::ApiResponse;
use conclave_cluster::model::Action;
use conclave_seal::{RekeyMode, RekeyRequest, RekeyResult, RekeyStatus, ShamirSealState, VerificationResult};
use conclave_vault::{
    body::Body,
    envelope,
    errors::{VaultError, invalid},
    fields::Fields,
    routes::{Field, Kind, RouteOptions, RouteSpec, field},
};
use hyper::StatusCode;
use serde::Serialize;
use serde_json::json;

pub(super) fn routes() -> Vec<(&'static str, RouteSpec)> {
    use Action::Operate;
    const NONCE: Field = field(
        "nonce",
        Kind::Text,
        "The nonce that was returned when the attempt was started.",
    );
    let begun = || {
        RouteSpec::new("The progress of a rekey. A write starts one, and a delete cancels it.")
            .read(Operate, status)
            .write(Operate, begin)
            .delete(Operate, cancel)
            .fields(&[
                SECRET_SHARES,
                SECRET_THRESHOLD,
                field(
                    "require_verification",
                    Kind::Flag,
                    "Whether the new unseal keys take effect only after a threshold of them was \
                     submitted for verification.",
                ),
                field(
                    AFTER_LEAK,
                    Kind::Flag,
                    "Whether the keys behind the seal key are replaced too, because the current unseal \
                     keys may have leaked. Requires `require_verification`.",
                ),
                PGP_KEYS,
                field(
                    "backup",
                    Kind::Flag,
                    "Not supported: unseal keys are never stored, not even encrypted.",
                )
                .rejected_by_handler(),
                field(
                    "nonce",
                    Kind::Text,
                    "If given, a deletion cancels only the rekey that has this nonce.",
                ),
                field("stored_shares", Kind::Integer, "It has no effect.").informational(),
            ])
            .with_options(ATTEMPT_OPTIONS)
            .only_in_root()
    };
    let updated = || {
        RouteSpec::new("Submits a current unseal key. The response to the last one has the new unseal keys.")
            .write(Operate, update)
            .fields(&[KEY, NONCE])
            .with_options(UPDATE_OPTIONS)
            .only_in_root()
    };
    let verified = || {
        RouteSpec::new(
            "Submits a new unseal key for verification. The last one puts them into effect, and a \
             delete restarts the verification.",
        )
        .read(Operate, verification)
        .write(Operate, verify)
        .delete(Operate, restart_verification)
        .fields(&[KEY, NONCE])
        .with_options(UPDATE_OPTIONS)
        .only_in_root()
    };
    let backed_up = || {
        RouteSpec::new("Not supported: unseal keys are never stored.")
            .read(Operate, backup)
            .delete(Operate, delete_backup)
            .with_options(RouteOptions::UNAUDITED)
            .only_in_root()
    };
    vec![
        ("/sys/rekey/init", begun()),
        ("/sys/rotate/root/init", begun()),
        ("/sys/rekey/update", updated()),
        ("/sys/rotate/root/update", updated()),
        ("/sys/rekey/verify", verified()),
        ("/sys/rotate/root/verify", verified()),
        ("/sys/rekey/backup", backed_up()),
        ("/sys/rotate/root/backup", backed_up()),
        // Recovery keys are the unseal keys of a cluster that also has an automatic seal.
        ("/sys/rekey-recovery-key/init", begun()),
        ("/sys/rotate/recovery/init", begun()),
        ("/sys/rekey-recovery-key/update", updated()),
        ("/sys/rotate/recovery/update", updated()),
        ("/sys/rekey-recovery-key/verify", verified()),
        ("/sys/rotate/recovery/verify", verified()),
        ("/sys/rekey/recovery-key-backup", backed_up()),
        ("/sys/rekey-recovery-key/backup", backed_up()),
        ("/sys/rotate/recovery/backup", backed_up()),
    ]
}

const AFTER_LEAK: &str = "after_leak";

async fn status(holder: ShareHolder) -> Result<ApiResponse, VaultError> {
    let rekeying = holder.app.operator.rekeying();
    progress_response(&holder, rekeying.as_ref())
}

/// Responds with the progress of the rekey at this node.
fn progress_response(
    holder: &ShareHolder,
    rekeying: Option<&RekeyStatus>,
) -> Result<ApiResponse, VaultError> {
    let required = match holder.app.operator.shared_seal() {
        None => return Err(no_shares_error()),
        Some(ShamirSealState::Open(sharing)) => sharing.threshold(),
        Some(_) => 0,
    };
    let wanted = rekeying.map(|rekeying| rekeying.wanted);
    let fingerprints = rekeying.map(|rekeying| &rekeying.fingerprints);
    let verifying = rekeying.and_then(|rekeying| rekeying.verifying.as_ref());
    let payload = json!({
        "nonce": rekeying.map_or("", |rekeying| &rekeying.nonce),
        "started": rekeying.is_some(),
        "t": wanted.map_or(0, |wanted| wanted.threshold()),
        "n": wanted.map_or(0, |wanted| wanted.shares()),
        "progress": rekeying.map_or(0, |rekeying| rekeying.progress),
        "required": rekeying.map_or(required, |rekeying| rekeying.required),
        "pgp_fingerprints": fingerprints.filter(|fingerprints| !fingerprints.is_empty()),
        "backup": false,
        "verification_required": rekeying.is_some_and(|rekeying| rekeying.is_verified),
        "verification_nonce": verifying.map_or("", |verifying| &verifying.nonce),
    });
    Ok(envelope::ok_flattened(&holder.caller, &payload))
}

async fn begin(holder: ShareHolder, body: Body) -> Result<ApiResponse, VaultError> {
    let operator = &holder.app.operator;
    if operator.shared_seal().is_none() {
        return Err(no_shares_error());
    }
    let fields = Fields::read(&body)?;
    if fields.flag("backup")?.unwrap_or(false) {
        return Err(VaultError::field(
            "backup",
            "unseal keys are never stored, not even encrypted; use `require_verification` so that the \
             new keys take effect only after they were submitted once",
        ));
    }
    let is_verified = fields.flag("require_verification")?.unwrap_or(false);
    let replacing = match (is_verified, fields.flag(AFTER_LEAK)?.unwrap_or(false)) {
        (false, false) => RekeyMode::AtOnce,
        (true, false) => RekeyMode::OnceVerified,
        (true, true) => RekeyMode::AfterLeak,
        (false, true) => {
            return Err(VaultError::field(
                AFTER_LEAK,
                "it requires `require_verification`: afterwards only the new unseal keys unseal the \
                 nodes, so their holders must have them first",
            ));
        }
    };
    let dealing = pgp::split_options(&fields, PGP_KEYS.name, share::parse_share_counts(&fields)?).await?;
    let new = RekeyRequest { dealing, replacing };
    let begun = operator.begin_rekey(&holder.caller, new).await;
    let begun = begun.map_err(|error| share::share_error(&holder.app, &holder.caller, error))?;
    progress_response(&holder, Some(&begun))
}

async fn cancel(holder: ShareHolder, body: Body) -> Result<ApiResponse, VaultError> {
    let nonce = Fields::read(&body)?
        .string("nonce")?
        .filter(|nonce| !nonce.is_empty());
    if let (Some(nonce), Some(rekeying)) = (nonce, holder.app.operator.rekeying())
        && rekeying.nonce != *nonce
    {
        return Err(VaultError::field(
            "nonce",
            "the rekey in progress has a different nonce",
        ));
    }
    let cancelled = holder.app.operator.cancel_rekey(&holder.caller).await;
    cancelled.map_err(|error| share::share_error(&holder.app, &holder.caller, error))?;
    Ok(ApiResponse::empty(StatusCode::NO_CONTENT))
}

async fn update(holder: ShareHolder, body: Body) -> Result<ApiResponse, VaultError> {
    #[derive(Serialize)]
    struct RekeyResponse<'a> {
        nonce: &'a str,
        complete: bool,
        #[serde(flatten)]
        shares: UnsealKeys,
        pgp_fingerprints: Option<Vec<&'a str>>,
        backup: bool,
        verification_required: bool,
        verification_nonce: &'a str,
    }
    let ShareHolder { app, caller } = &holder;
    let fields = Fields::read(&body)?;
    let nonce = fields.string("nonce")?.unwrap_or_default();
    let rekeyed = app
        .operator
        .rekey_with(caller, &nonce, share::from_request(&fields)?)
        .await;
    match rekeyed.map_err(|error| share::share_error(app, caller, error))? {
        RekeyResult::Progress(rekeying) => progress_response(&holder, Some(&rekeying)),
        RekeyResult::Dealt {
            shares,
            verification_nonce,
        } => {
            let complete = RekeyResponse {
                nonce: &nonce,
                complete: true,
                shares: UnsealKeys::from_shares(&shares),
                pgp_fingerprints: share::fingerprints(&shares),
                backup: false,
                verification_required: verification_nonce.is_some(),
                verification_nonce: verification_nonce.as_deref().unwrap_or_default(),
            };
            Ok(envelope::ok_flattened(caller, &complete))
        }
    }
}

/// Responds with the number of new shares that were submitted for verification.
async fn verification(holder: ShareHolder) -> Result<ApiResponse, VaultError> {
    let rekeying = holder.app.operator.rekeying();
    let rekeying = rekeying.ok_or_else(|| invalid("no rekey configuration found"))?;
    let verifying = rekeying.verifying.as_ref();
    let payload = json!({
        "nonce": verifying.map_or("", |verifying| &verifying.nonce),
        "started": verifying.is_some(),
        "t": rekeying.wanted.threshold(),
        "n": rekeying.wanted.shares(),
        "progress": verifying.map_or(0, |verifying| verifying.progress),
    });
    Ok(envelope::ok_flattened(&holder.caller, &payload))
}

async fn verify(holder: ShareHolder, body: Body) -> Result<ApiResponse, VaultError> {
    let ShareHolder { app, caller } = &holder;
    let fields = Fields::read(&body)?;
    let nonce = fields.string("nonce")?.unwrap_or_default();
    let verified = app
        .operator
        .verify_rekey(caller, &nonce, share::from_request(&fields)?)
        .await;
    match verified.map_err(|error| share::share_error(app, caller, error))? {
        VerificationResult::Progress(_) => verification(holder).await,
        VerificationResult::InForce => {
            let payload = json!({ "nonce": nonce.as_str(), "complete": true });
            Ok(envelope::ok_flattened(caller, &payload))
        }
    }
}

async fn restart_verification(holder: ShareHolder) -> Result<ApiResponse, VaultError> {
    let restarted = holder.app.operator.restart_verification(&holder.caller).await;
    restarted.map_err(|error| share::share_error(&holder.app, &holder.caller, error))?;
    verification(holder).await
}

async fn backup() -> VaultError {
    invalid("no backed-up keys found")
}

async fn delete_backup() -> ApiResponse {
    ApiResponse::empty(StatusCode::NO_CONTENT)
}

fn no_shares_error() -> VaultError {
    invalid(
        "this cluster is unsealed by a key file or another automatic seal, not by shares; use `conclave seal rekey` to replace \
         its key, or `conclave seal add shares` to create recovery keys",
    )
}
