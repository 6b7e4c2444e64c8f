//! `LIST sys/leases/lookup/PREFIX?holders=true`: the database and AWS leases below a prefix, and whether the token that obtained
//! each could obtain it again. A lease that would outlast its holder's end date has `entitled_for_s`.

use super::leases::lease_id_segment;
use conclave_api::ApiResponse;
use conclave_effects::{Credential, Holder};
use conclave_identity::PreconditionGranularity;
use conclave_service::leases::{Lease, PathIndexed};
use conclave_vault::{call::Call, envelope, errors::VaultError, policies};
use serde_json::{Value, json};

/// Each takes an evaluation of its token's policies.
const LEASES_MAX: usize = 10_000;
/// A TTL starts when its command is applied, so a lease that was cut to an end date expires slightly after it.
const OVERRUN_MS_MAX: u64 = 5_000;

pub(super) async fn list(call: &Call, prefix: &str) -> Result<ApiResponse, VaultError> {
    let mut scan = call
        .app
        .leases
        .scan::<Credential>(call.namespace_path(), prefix, call.deadline())
        .await?;
    let (mut views, mut is_truncated) = (Vec::new(), false);
    while let Some(lease) = scan.next_lease(call.deadline()).await? {
        if views.len() == LEASES_MAX {
            is_truncated = true;
            break;
        }
        if Credential::is_valid(&call.app, &lease)? {
            let path = lease.content.path();
            let mut view = match lease.content.token {
                Some(_) => describe_holder(call, &lease).await?,
                // The root token of a development cluster.
                None => json!({ "is_entitled": true }),
            };
            view["id"] = format!("{path}/{}", lease_id_segment(lease.id, &call.address)).into();
            views.push(view);
        }
    }
    Ok(envelope::ok(
        &call.caller,
        &json!({ "leases": views, "is_truncated": is_truncated }),
    ))
}

async fn describe_holder(call: &Call, lease: &Lease<Credential>) -> Result<Value, VaultError> {
    // A namespace's administrator learns nothing about the tokens above it.
    let is_visible =
        |holder: &Holder| holder.namespace.path.as_str().len() >= call.bearer.namespace.path.as_str().len();
    let Some(holder) = Holder::find(call, lease).await?.filter(is_visible) else {
        return Ok(json!({}));
    };
    let token = &*holder.token.content;
    let mut is_entitled = token.is_root();
    if !is_entitled {
        let granularity = PreconditionGranularity::Namespaces;
        let (acl, _) =
            policies::acl_for_token(&call.app, &holder.namespace, token, granularity, call.deadline())
                .await?;
        is_entitled = policies::allows_lease(&acl, (&call.address.namespace.path, lease.content.path()));
    }
    let mut view =
        json!({ "is_entitled": is_entitled, "entity_id": token.entity, "policies": token.policies });
    if let Some(end_ms) = holder.access_end_ms
        && lease
            .ends_ms
            .is_none_or(|ends_ms| ends_ms.saturating_sub(end_ms) > OVERRUN_MS_MAX)
    {
        view["entitled_for_s"] = (end_ms.saturating_sub(lease.seen_ms) / 1_000).into();
    }
    Ok(view)
}
