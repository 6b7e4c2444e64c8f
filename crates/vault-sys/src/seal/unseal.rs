//! `sys/init`, `sys/unseal`, `sys/seal` and `sys/seal-status`: creates a cluster's first keys, and unseals
//! and seals a node.

use super::{
    super::node_state::{AnonymousCaller, NodeStatus, add_cluster_identity},
    pgp::{self, PGP_KEYS},
    share::{self, KEY, SECRET_SHARES, SECRET_THRESHOLD, SecretText, UnsealKeys},
};
use axum::extract::State;
use conclave_api::{ApiResponse, AppState};
use conclave_cluster::model::Action;
use conclave_seal::{Delivery, ShamirSealState, ShareError};
use conclave_types::plaintext;
use conclave_vault::{
    body::Body,
    call::Call,
    errors::{VaultError, invalid},
    fields::Fields,
    routes::{Field, Kind, RouteOptions, RouteSpec, field},
    version::VERSION,
};
use hyper::StatusCode;
use serde::Serialize;
use serde_json::json;
use std::sync::Arc;

/// The routes that a sealed node serves are in the crate's `status` module.
pub(super) fn routes() -> Vec<(&'static str, RouteSpec)> {
    vec![(
        "/sys/seal",
        RouteSpec::new("Seals this node. It discards its keys and serves no secrets until it is unsealed.")
            .write(Action::Operate, seal)
            .with_options(RouteOptions::REQUIRES_SUDO)
            .only_in_root(),
    )]
}

/// The fields of `sys/init`. `stored_shares` has no effect, as in OpenBao.
pub(crate) const INIT_FIELDS: [Field; 8] = [
    SECRET_SHARES,
    SECRET_THRESHOLD,
    PGP_KEYS,
    field(
        TOKEN_PGP_KEY,
        Kind::Text,
        "The PGP key to encrypt the root token for, in the same form as `pgp_keys`.",
    ),
    field(
        "recovery_shares",
        Kind::Integer,
        "Not supported: there are no recovery keys.",
    )
    .rejected_by_handler(),
    field(
        "recovery_threshold",
        Kind::Integer,
        "Not supported: there are no recovery keys.",
    )
    .rejected_by_handler(),
    field(
        "recovery_pgp_keys",
        Kind::Texts,
        "Not supported: there are no recovery keys.",
    )
    .rejected_by_handler(),
    field("stored_shares", Kind::Integer, "It has no effect.").informational(),
];

const TOKEN_PGP_KEY: &str = "root_token_pgp_key";

/// Reports whether the cluster is initialized.
pub(crate) async fn init_status(State(app): State<Arc<AppState>>) -> ApiResponse {
    let is_initialised = NodeStatus::current(&app).is_initialised;
    ApiResponse::json(StatusCode::OK, &json!({ "initialized": is_initialised }))
}

/// Creates a cluster's first keys, and returns the unseal keys and the first root token.
pub(crate) async fn initialize(
    State(app): State<Arc<AppState>>,
    AnonymousCaller(caller): AnonymousCaller,
    body: Body,
) -> Result<ApiResponse, VaultError> {
    #[derive(Serialize)]
    struct InitResponse {
        #[serde(flatten)]
        shares: UnsealKeys,
        root_token: SecretText,
    }
    let fields = Fields::read(&body)?;
    fields.check(&INIT_FIELDS)?;
    match app.operator.shared_seal() {
        None => {
            return Err(invalid(
                "Vault is already initialized: this cluster is unsealed by a key file, so it has no \
                 unseal keys. Create its first root token with `conclave vault root-token`",
            ));
        }
        // Reject early, so that anonymous callers cannot make an initialized node parse PGP keys.
        Some(ShamirSealState::Sealed(_) | ShamirSealState::Open(_)) => {
            return Err(share::share_error(
                &app,
                &caller,
                ShareError::AlreadyInitialised.into(),
            ));
        }
        Some(ShamirSealState::NotInitialised | ShamirSealState::Unknown) => {}
    }
    reject_recovery_fields(&fields)?;
    let dealing = pgp::split_options(&fields, share::parse_share_counts(&fields)?).await?;
    let token_for = pgp::key(&fields, TOKEN_PGP_KEY).await?;
    let made = app
        .operator
        .initialise(&caller, &dealing, token_for.as_ref())
        .await;
    let made = made.map_err(|error| share::share_error(&app, &caller, error))?;
    let answer = InitResponse {
        shares: UnsealKeys::from_shares(&made.shares),
        root_token: SecretText(match made.root_token {
            Delivery::InClear(token) => token,
            Delivery::Encrypted(encrypted) => share::to_base64(&encrypted.message),
        }),
    };
    Ok(ApiResponse::json_bytes(StatusCode::OK, plaintext::json(&answer)))
}

fn reject_recovery_fields(fields: &Fields) -> Result<(), VaultError> {
    let mut supplied = Vec::new();
    for name in ["recovery_shares", "recovery_threshold"] {
        if fields.integer(name)?.unwrap_or(0) != 0 {
            supplied.push(name);
        }
    }
    if !fields
        .strings("recovery_pgp_keys")?
        .unwrap_or_default()
        .is_empty()
    {
        supplied.push("recovery_pgp_keys");
    }
    if supplied.is_empty() {
        return Ok(());
    }
    let supplied = supplied.join(",");
    Err(invalid(format!(
        "parameters {supplied} not applicable to seal type {SHAMIR}"
    )))
}

/// The fields of `sys/unseal`.
pub(crate) const UNSEAL_FIELDS: [Field; 3] = [
    KEY,
    field(
        "reset",
        Kind::Flag,
        "Discards the unseal keys that were submitted from the same address.",
    ),
    field(
        "migrate",
        Kind::Flag,
        "Not supported: there is no other seal type to migrate from.",
    )
    .rejected_by_handler(),
];

/// Accepts an unseal key, or with `reset` discards those that came from the same address.
pub(crate) async fn unseal(
    State(app): State<Arc<AppState>>,
    AnonymousCaller(caller): AnonymousCaller,
    body: Body,
) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    fields.check(&UNSEAL_FIELDS)?;
    if app.operator.shared_seal().is_none() {
        return Err(invalid(
            "this node is unsealed by a key file, not by shares: once the file is readable, run \
             `conclave seal retry` or restart the node; `conclave seal status` reports what is wrong \
             with the file",
        ));
    }
    if fields.flag("migrate")?.unwrap_or(false) {
        return Err(invalid("can't perform a seal migration, no migration seal found"));
    }
    if fields.flag("reset")?.unwrap_or(false) {
        if !NodeStatus::current(&app).is_sealed {
            return Err(invalid("vault is unsealed"));
        }
        app.operator.forget_shares(&caller);
        return Ok(seal_status_response(&app));
    }
    let entered = app
        .operator
        .enter_share(&caller, share::from_request(&fields)?)
        .await;
    entered.map_err(|error| share::share_error(&app, &caller, error))?;
    Ok(seal_status_response(&app))
}

/// Reports whether the node is sealed, and the progress of unsealing.
pub(crate) async fn status(State(app): State<Arc<AppState>>) -> ApiResponse {
    seal_status_response(&app)
}

const SHAMIR: &str = "shamir";

fn seal_status_response(app: &AppState) -> ApiResponse {
    let standing = NodeStatus::current(app);
    let shared = &standing.shared;
    let (gathering, sharing) = match shared {
        Some(ShamirSealState::Sealed(gathering)) => (Some(gathering), Some(gathering.sharing)),
        Some(ShamirSealState::Open(sharing)) => (None, Some(*sharing)),
        Some(ShamirSealState::NotInitialised | ShamirSealState::Unknown) | None => (None, None),
    };
    // A key file is reported as one share with a threshold of one.
    let alone = u8::from(shared.is_none());
    let mut body = json!({
        "type": if shared.is_some() { SHAMIR } else { "keyfile" },
        "initialized": standing.is_initialised,
        "sealed": standing.is_sealed,
        "t": sharing.map_or(alone, |sharing| sharing.threshold()),
        "n": sharing.map_or(alone, |sharing| sharing.shares()),
        "progress": gathering.map_or(0, |gathering| gathering.progress),
        "nonce": gathering.map_or("", |gathering| &gathering.nonce),
        "version": VERSION,
        "migration": false,
        "recovery_seal": shared.is_none(),
        "storage_type": "raft",
    });
    add_cluster_identity(&mut body, app, &standing);
    ApiResponse::json(StatusCode::OK, &body)
}

/// Seals only this node. The others keep serving.
async fn seal(call: Call) -> Result<ApiResponse, VaultError> {
    call.app.operator.seal_node(&call.caller).await?;
    Ok(ApiResponse::empty(StatusCode::NO_CONTENT))
}
