//! The routes that create, import, change and serve issuers and keys.
//!
//! | module | purpose |
//! |---|---|
//! | `keys` | generates, imports, lists, renames and deletes keys |
//! | `issuers` | reads, changes and deletes issuers |
//! | `public` | serves CA certificates without a token |
//! | `generation` | generates roots and certificate requests |
//! | `key_source` | the key that those get |
//! | `import` | imports certificates and bundles |
//! | `intermediates` | signs the certificates of other CAs |
//! | `renewal` | passes restrictions and settings on to a new issuer |
//! | `ca_fields` | the request fields that describe a CA certificate |
//! | `config` | the defaults and the URLs |

mod ca_fields;
mod config;
mod generation;
mod import;
mod intermediates;
mod issuers;
mod key_source;
mod keys;
mod public;
mod renewal;

pub(crate) use issuers::{issuer_view, mark_revoked};

use crate::authority::Authority;
use conclave_api::ApiResponse;
use conclave_vault::{call::Call, error_response, errors::VaultError, listing, routes::RouteSpec};
use hyper::StatusCode;
use serde_json::Value;
use std::collections::BTreeMap;

const NO_URLS_WARNING: &str = "This mount hasn't configured any authority information access (AIA) fields, so verifiers \
    cannot find the issuer, CRL or OCSP responder of a certificate. Set them in config/urls.";

pub(crate) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let groups = [
        keys::routes(),
        issuers::routes(),
        public::routes(),
        generation::routes(),
        import::routes(),
        intermediates::routes(),
        config::routes(),
    ];
    groups.into_iter().flatten().collect()
}

/// Audits a read of `subject`, and returns the current record.
async fn audited_read(call: &Call, subject: &str) -> Result<Authority, VaultError> {
    let mount_path = call.address.namespace.path_of(call.address.mount_path());
    call.audit_lookup(&format!("{subject} in {mount_path}")).await?;
    Ok(Authority::local(&call.app, &call.address.mounted).await?)
}

/// The response to a read of an issuer or key that does not exist.
fn not_found(error: &VaultError) -> ApiResponse {
    error_response(StatusCode::NOT_FOUND, &error.message())
}

/// Responds with a page of IDs and their `key_info`.
fn list_response<B>(call: &Call<B>, key_info: BTreeMap<String, Value>) -> Result<ApiResponse, VaultError> {
    listing::key_info_response(call, key_info, |_| ())
}
