//! Rejects the routes of Vault's one-time passwords, which need a helper on each host that Conclave does not have.

use conclave_api::ApiResponse;
use conclave_cluster::model::Action::Info;
use conclave_vault::{
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    routes::{RouteOptions, RouteSpec},
};
use conclave_vault_policy::Operation;
use serde_json::json;

pub(crate) const UNSUPPORTED: &str =
    "one-time passwords are not supported; use certificates: a role with key_type=ca, and sign/ROLE";

pub(crate) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let rejected = || {
        RouteSpec::for_all_operations("One-time passwords are not supported.", Info, reject)
            .with_options(RouteOptions::UNAUDITED)
    };
    let tidy = RouteSpec::new("Does nothing, because there are no dynamic keys.")
        .delete(Info, tidy)
        .with_options(RouteOptions::UNAUDITED);
    vec![
        ("/ssh/creds/{role}", rejected()),
        ("/ssh/lookup", rejected()),
        ("/ssh/config/zeroaddress", rejected()),
        // The helper on a host has no token, and should still get the reason.
        ("/ssh/verify", rejected().public_for(&[Operation::Update])),
        ("/ssh/tidy/dynamic-keys", tidy),
    ]
}

async fn reject() -> VaultError {
    invalid(UNSUPPORTED)
}

async fn tidy(call: Call) -> ApiResponse {
    envelope::ok(&call.caller, &json!({"message": "Removed 0 of 0 host keys."}))
}
