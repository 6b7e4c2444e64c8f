//! Serves the issuers' certificates and chains to anyone, without audit entries.
//!
//! The router takes a read barrier before these handlers, so this node's record is current.

use super::{list_response, not_found};
use crate::{
    authority::{Authority, DEFAULT_REFERENCE, Issuer},
    fields::issuer_in_path,
    revocation::withheld_issuer_ids,
    scope::Scope,
};
use axum::handler::Handler;
use conclave_api::{ApiResponse, AppState};
use conclave_certificates::ChainCheck;
use conclave_cluster::model::Action;
use conclave_vault::{
    call::PublicCall, envelope, error_response, errors::VaultError, routes::RouteSpec, times::format_date,
};
use conclave_vault_policy::Operation;
use conclave_x509::{Certificate, colon_hex, format_time};
use hyper::StatusCode;
use serde_json::json;
use std::{collections::BTreeMap, sync::Arc};

const DER_TYPE: &str = "application/pkix-cert";
const PEM_TYPE: &str = "application/pem-certificate-chain";

pub(super) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let list_route = || {
        let route = RouteSpec::new("Lists the issuers.").list(Action::List, list);
        route.public_for(&[Operation::List])
    };
    let der_route = || public_route("The default issuer's certificate in DER.", default_file);
    let pem_route = || public_route("The default issuer's certificate in PEM.", default_file);
    let issuer_route = |description| public_route(description, issuer_file);
    vec![
        ("/pki/issuers", list_route()),
        ("/pki/issuers/", list_route()),
        ("/pki/ca", der_route()),
        ("/pki/ca/pem", pem_route()),
        (
            "/pki/ca_chain",
            public_route("The default issuer's chain in PEM.", default_file),
        ),
        (
            "/pki/cert/ca",
            public_route("The default issuer's certificate in JSON.", default_json),
        ),
        ("/pki/cert/ca/raw", der_route()),
        ("/pki/cert/ca/raw/pem", pem_route()),
        (
            "/pki/cert/ca_chain",
            public_route("The default issuer's chain in JSON.", default_json),
        ),
        (
            "/pki/issuer/{issuer_ref}/der",
            issuer_route("An issuer's certificate in DER."),
        ),
        (
            "/pki/issuer/{issuer_ref}/pem",
            issuer_route("An issuer's certificate in PEM."),
        ),
        (
            "/pki/issuer/{issuer_ref}/json",
            issuer_route("An issuer's certificate and chain in JSON."),
        ),
    ]
}

fn public_route<H: Handler<T, Arc<AppState>>, T: 'static>(
    description: &'static str,
    handler: H,
) -> RouteSpec {
    let route = RouteSpec::new(description).read(Action::Info, handler);
    route.public_for(&[Operation::Read]).with_head().on_pki_listener()
}

/// A certificate in PEM with a final newline, which Vault has only on the routes of issuers.
pub(super) fn pem_file(certificate: &Certificate) -> String {
    certificate.to_pem() + "\n"
}

fn chain_pem(issuer: &Issuer) -> String {
    let blocks: Vec<String> = issuer.chain().into_iter().map(Certificate::to_pem).collect();
    blocks.join("\n")
}

async fn list(call: PublicCall) -> Result<ApiResponse, VaultError> {
    let authority = Authority::local(&call.app, &call.address.mounted).await?;
    let withheld = withheld_issuer_ids(Scope::of(&call), &authority).await?;
    let chains = ChainCheck::new(&call.app).await?;
    let (store, mut key_info) = (call.address.mounted.store(), BTreeMap::new());
    for issuer in authority.issuers() {
        // Only the second check finds that the mount with a root's key has revoked the root of which this is a copy.
        let is_chain_revoked = chains.issuer(&store, &issuer.id)?.is_some()
            || chains.certificate(issuer.certificate.as_der())?.is_some();
        let mut info = json!({
            "issuer_name": issuer.name,
            "is_default": issuer.is_default(),
            "key_id": issuer.key_id.as_deref().unwrap_or_default(),
            "serial_number": issuer.certificate.serial_number.to_string(),
            "subject": issuer.certificate.subject.to_string(),
            "not_after": format_time(issuer.certificate.not_after),
            "revoked": issuer.revoked_ms.is_some(),
            "chain_revoked": is_chain_revoked,
        });
        if withheld.contains(&issuer.id) {
            info["crl_withheld"] = json!(true);
        }
        key_info.insert(issuer.id.clone(), info);
    }
    list_response(&call, key_info)
}

async fn default_file(call: PublicCall) -> Result<ApiResponse, VaultError> {
    let authority = Authority::local(&call.app, &call.address.mounted).await?;
    let Some(issuer) = authority.find_issuer(DEFAULT_REFERENCE) else {
        return Ok(ApiResponse::empty(StatusCode::NO_CONTENT));
    };
    Ok(match call.address.rest() {
        // Vault gives this PEM the type of DER.
        "ca_chain" => envelope::raw(DER_TYPE, chain_pem(&issuer).into_bytes()),
        path if path.ends_with("/pem") => envelope::raw(PEM_TYPE, issuer.certificate.to_pem().into_bytes()),
        _ => envelope::raw(DER_TYPE, issuer.certificate.as_der().to_vec()),
    })
}

async fn default_json(call: PublicCall) -> Result<ApiResponse, VaultError> {
    let authority = Authority::local(&call.app, &call.address.mounted).await?;
    let issuer = authority.issuer(DEFAULT_REFERENCE)?;
    let authority_key_id = issuer.certificate.authority_key_id.as_deref();
    let mut data = json!({
        "certificate": issuer.certificate.to_pem(),
        "authority_key_id": colon_hex(authority_key_id.unwrap_or_default()),
        "revocation_time": issuer.revoked_ms.unwrap_or_default() / 1_000,
        "revocation_time_rfc3339": issuer.revoked_ms.map(format_date).unwrap_or_default(),
    });
    if call.address.rest() == "cert/ca_chain" {
        data["ca_chain"] = json!(chain_pem(&issuer));
        data["certificate"] = data["ca_chain"].clone();
    }
    Ok(envelope::ok(&call.caller, &data))
}

async fn issuer_file(call: PublicCall) -> Result<ApiResponse, VaultError> {
    let reference = issuer_in_path(&call.address).unwrap_or_default();
    let format = call.address.rest().rsplit('/').next().unwrap_or_default();
    let authority = Authority::local(&call.app, &call.address.mounted).await?;
    Ok(match (authority.issuer(reference), format) {
        (Ok(issuer), "der") => envelope::raw(DER_TYPE, issuer.certificate.as_der().to_vec()),
        (Ok(issuer), "pem") => envelope::raw(PEM_TYPE, pem_file(&issuer.certificate).into_bytes()),
        (Ok(issuer), _) => {
            let ca_chain: Vec<String> = issuer.chain().into_iter().map(pem_file).collect();
            let data = json!({
                "certificate": pem_file(&issuer.certificate),
                "ca_chain": ca_chain,
                "issuer_id": issuer.id,
                "issuer_name": issuer.name,
            });
            envelope::ok(&call.caller, &data)
        }
        // Terraform's provider notices a deleted root only by this status and message. Anyone can cause it, so it must
        // not raise an alert.
        (Err(error), "pem") if is_id(reference) => {
            error_response(StatusCode::INTERNAL_SERVER_ERROR, &error.message()).counted_as_not_found()
        }
        (Err(error), _) => not_found(&error),
    })
}

/// Whether a reference has the form of a UUID.
fn is_id(reference: &str) -> bool {
    reference.split('-').map(str::len).eq([8, 4, 4, 4, 12])
}
