//! Serves CRLs to anyone, without audit entries, and rotates them for operators.

use super::{
    audit_lookup,
    config::{self, CrlConfig},
    crls::CrlPlan,
    lists, run_blocking,
};
use crate::{
    authority::{Authority, DEFAULT_REFERENCE},
    errors::retry_on_change,
    fields::issuer_in_path,
    scope::Scope,
};
use conclave_api::ApiResponse;
use conclave_certificates::PublishedList;
use conclave_cluster::model::Action;
use conclave_service::operations::Caller;
use conclave_vault::{
    call::{Call, PublicCall},
    envelope, error_response,
    errors::{VaultError, invalid},
    routes::RouteSpec,
};
use conclave_vault_policy::Operation;
use conclave_x509::to_pem;
use hyper::StatusCode;
use serde_json::json;

const DER_TYPE: &str = "application/pkix-crl";
const PEM_TYPE: &str = "application/x-pem-file";
/// A larger CRL is converted to text off the async threads.
const INLINE_BYTES_MAX: usize = 64 << 10;

/// How a route returns a CRL. As in Vault, PEM has a final newline only on the routes of issuers.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Encoding {
    Der,
    Pem,
    IssuerPem,
    /// In the JSON of a certificate.
    CertificateJson,
    IssuerJson,
}

pub(super) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let crls = [
        ("/pki/crl", "/pki/crl/delta", Encoding::Der),
        ("/pki/crl/pem", "/pki/crl/delta/pem", Encoding::Pem),
        ("/pki/cert/crl", "/pki/cert/delta-crl", Encoding::CertificateJson),
        (
            "/pki/issuer/{issuer_ref}/crl",
            "/pki/issuer/{issuer_ref}/crl/delta",
            Encoding::IssuerJson,
        ),
        (
            "/pki/issuer/{issuer_ref}/crl/der",
            "/pki/issuer/{issuer_ref}/crl/delta/der",
            Encoding::Der,
        ),
        (
            "/pki/issuer/{issuer_ref}/crl/pem",
            "/pki/issuer/{issuer_ref}/crl/delta/pem",
            Encoding::IssuerPem,
        ),
    ];
    let mut routes = vec![
        (
            "/pki/crl/rotate",
            RouteSpec::new("Publishes a new CRL for each issuer.").read(Action::Use, rotate),
        ),
        (
            "/pki/crl/rotate-delta",
            RouteSpec::new("Does nothing, because delta CRLs are always current.")
                .read(Action::Info, rotate_delta),
        ),
    ];
    for (path, delta_path, encoding) in crls {
        routes.push((
            path,
            crl_route("The CRL of an issuer, or of the default one.", encoding, false),
        ));
        routes.push((
            delta_path,
            crl_route("The delta CRL, which is always empty.", encoding, true),
        ));
    }
    routes
}

fn crl_route(description: &'static str, encoding: Encoding, is_delta: bool) -> RouteSpec {
    let handler = move |call: PublicCall| async move {
        retry_on_change(&call.app, || try_fetch(&call, encoding, is_delta)).await
    };
    let route = RouteSpec::new(description).read(Action::Info, handler);
    route.public_for(&[Operation::Read]).with_head().on_pki_listener()
}

/// The router has taken a read barrier, so this node's records are current.
async fn try_fetch(call: &PublicCall, encoding: Encoding, is_delta: bool) -> Result<ApiResponse, VaultError> {
    let node = call.app.operations.job_caller();
    let scope = Scope {
        caller: &node,
        ..Scope::of(call)
    };
    let authority = Authority::local(scope.app, scope.mount).await?;
    let issuer = match authority.issuer(issuer_in_path(&call.address).unwrap_or(DEFAULT_REFERENCE)) {
        Ok(issuer) => issuer,
        Err(_) if call.address.rest().starts_with("crl") => {
            return Ok(ApiResponse::empty(StatusCode::NO_CONTENT));
        }
        Err(error) => return Ok(error_response(StatusCode::NOT_FOUND, &error.message())),
    };
    let config = config::load::<CrlConfig>(scope.app, scope.mount).await?;
    // `vault pki health-check` skips an issuer only after these words, and most mounts have a parent without a key.
    let plan = CrlPlan::new(&issuer, &config)
        .map_err(|error| invalid(format!("unable to find a CRL: {}", error.message())))?;
    let reason = lists::withholding_reason(scope, &scope.certificates().snapshot().await?, &issuer, &config)?;
    if let Some(reason) = reason {
        return Ok(error_response(StatusCode::SERVICE_UNAVAILABLE, &reason));
    }
    let mut list = plan.clone().current(scope, false).await?;
    if is_delta {
        list = plan.delta_of(list.info).current(scope, false).await?;
    }
    if encoding == Encoding::Der || list.bytes.len() <= INLINE_BYTES_MAX {
        return Ok(encoding.respond(&call.caller, &list));
    }
    let caller = call.caller.clone();
    run_blocking(move || Ok(encoding.respond(&caller, &list))).await
}

impl Encoding {
    fn respond(self, caller: &Caller, list: &PublishedList) -> ApiResponse {
        let pem = || list.encoded(|der| (to_pem("X509 CRL", der) + "\n").into_bytes());
        match self {
            Self::Der => ApiResponse::shared(DER_TYPE, list.bytes.clone()),
            Self::Pem => ApiResponse::shared(PEM_TYPE, pem().slice(..pem().len() - 1)),
            Self::IssuerPem => ApiResponse::shared(PEM_TYPE, pem()),
            Self::IssuerJson => envelope::ok(caller, &json!({ "crl": String::from_utf8_lossy(&pem()) })),
            Self::CertificateJson => {
                let data = json!({
                    "certificate": String::from_utf8_lossy(&pem()).trim_end(),
                    "revocation_time": 0,
                    "revocation_time_rfc3339": "",
                });
                envelope::ok(caller, &data)
            }
        }
    }
}

async fn rotate(call: Call) -> Result<ApiResponse, VaultError> {
    retry_on_change(&call.app, || try_rotate(Scope::of(&call))).await?;
    Ok(envelope::ok(&call.caller, &json!({"success": true})))
}

async fn try_rotate(scope: Scope<'_>) -> Result<(), VaultError> {
    let issuers = lists::owners(&Authority::current(scope).await?);
    let config = config::load::<CrlConfig>(scope.app, scope.mount).await?;
    let snapshot = scope.certificates().snapshot().await?;
    // Cron jobs that were written for Vault call this route, so it must not override the withholding.
    for issuer in &issuers {
        if let Some(reason) = lists::withholding_reason(scope, &snapshot, issuer, &config)? {
            return Err(invalid(reason));
        }
    }
    drop(snapshot);
    for issuer in &issuers {
        let plan = CrlPlan::new(issuer, &config).ok();
        if let Some(plan) = plan {
            plan.current(scope, true).await?;
        }
    }
    Ok(())
}

async fn rotate_delta(call: Call) -> Result<ApiResponse, VaultError> {
    audit_lookup(&call, "the delta CRLs").await?;
    Ok(envelope::ok(&call.caller, &json!({"success": true})))
}
