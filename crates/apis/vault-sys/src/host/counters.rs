//! `sys/internal/counters`: counts the tokens and entities of a namespace and its descendants.

use conclave_api::ApiResponse;
use conclave_service::{leases::Token, mounts::Namespace, operations::OperationError};
use conclave_vault::{
    call::Call,
    envelope,
    errors::{self, VaultError},
    identity,
};
use hyper::StatusCode;
use serde_json::json;

pub(super) async fn tokens(call: Call) -> Result<ApiResponse, VaultError> {
    call.audit_lookup("how many tokens live").await?;
    let (mut total, leases) = (0_usize, &call.app.leases);
    for namespace in namespaces(&call).await? {
        total += leases
            .count_in::<Token>(&namespace.home, usize::MAX, call.deadline())
            .await?;
    }
    let counters = json!({ "service_tokens": { "total": total } });
    Ok(envelope::ok(&call.caller, &json!({ "counters": counters })))
}

pub(super) async fn entities(call: Call) -> Result<ApiResponse, VaultError> {
    call.audit_lookup("how many entities there are").await?;
    let mut total = 0;
    for namespace in namespaces(&call).await? {
        total += identity::count_entities(&call.app, &namespace.home, call.deadline()).await?;
    }
    let counters = json!({ "entities": { "total": total } });
    Ok(envelope::ok(&call.caller, &json!({ "counters": counters })))
}

/// Rejects Vault's other counters, such as `requests` and `activity`.
pub(super) async fn unsupported_counter() -> ApiResponse {
    errors::error_response(
        StatusCode::NOT_FOUND,
        "only tokens and entities are counted; see sys/metrics for request counts",
    )
}

async fn namespaces(call: &Call) -> Result<Vec<Namespace>, OperationError> {
    let current_namespace = &call.address.namespace;
    let mut namespaces = call
        .app
        .mounts
        .namespaces(current_namespace, call.deadline())
        .await?;
    namespaces.push(current_namespace.clone());
    Ok(namespaces)
}
