//! Whoever presents a key of Tailscale's API that has the scope `secrets`. It has no policies: grants decide, on the secrets of
//! key/value stores. Nothing else here answers such a caller, for nothing else asks grants.

use super::{
    address::Way,
    errors::Refusal,
    holder::Holder,
    judge::{Asked, Bearer},
    wrapping,
};
use conclave_api::{Edge, admission::NotAdmitted, keyed};
use conclave_audit::Subject;
use conclave_identity::By;
use conclave_service::{
    mounts::{Engine, MountUnchanged},
    operations::{Dialect, OperationError},
};
use conclave_vault_policy::Operation;
use hyper::http::request::Parts;
use std::sync::Arc;

/// What clients ask before they read a secret: what is mounted there.
const MOUNT_OF_PATH: &str = "sys/internal/ui/mounts/";

/// Lets a request in whose key lives, if keys may ask that at all.
pub(super) async fn let_in(
    edge: &Arc<Edge>,
    parts: &mut Parts,
    presented: &[u8],
    asked: Asked,
) -> Result<(), Refusal> {
    let way = Way::of(&parts.extensions).clone();
    let mut caller = keyed::admit(edge, parts, presented, Dialect::Vault, asked.action).await?;
    caller.asked = Some(way.asked(asked.operation, &[], None));
    let refused = if !is_served(&way, asked.operation) {
        Some("permission denied: a key of Tailscale's API opens key/value stores only")
    } else if wrapping::wanted(&parts.headers)?.is_some() {
        Some(
            "permission denied: a wrapped answer would outlive the key of Tailscale's API that it was read by",
        )
    } else {
        None
    };
    if let Some(reason) = refused {
        let subject = Subject::Other("a path of Vault's API that keys do not open");
        let denied = edge
            .operations
            .deny(&caller, asked.action, subject, edge.deadline());
        return Err(match denied.await {
            OperationError::Denied => Refusal::Forbidden(reason.to_owned()),
            // It could not be recorded.
            error => error.into(),
        });
    }
    let caller = MountUnchanged::require(&edge.mounts, way.clone(), way.by.clone(), caller);
    // What is answered without a command does not find out whether the key lives.
    if asked.terms.leaves_no_record {
        let judging = caller.basis.judge_again(By::Namespaces, edge.deadline()).await;
        if !judging.map_err(OperationError::from)? {
            return Err(NotAdmitted::UnknownKey.into());
        }
    }
    parts.extensions.insert(Bearer::of_key(way.namespace.clone()));
    parts.extensions.insert(Holder(caller));
    Ok(())
}

fn is_served(way: &Way, operation: Operation) -> bool {
    let engine = way.mounted.as_ref().map(|mounted| mounted.mount.engine);
    let is_store = matches!(engine, Some(Engine::KvV1 | Engine::KvV2));
    (is_store || way.path.starts_with(MOUNT_OF_PATH)) && operation != Operation::Help
}
