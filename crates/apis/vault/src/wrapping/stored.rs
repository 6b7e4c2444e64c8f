//! Finds wrapped responses for administrators. All are stored in the root namespace, and each is a child of its own
//! namespace's anchor.

use super::record::WrappedResponse;
use conclave_api::AppState;
use conclave_service::{
    leases::{Lease, LeaseSelector, PathIndexed, PathScan, Token},
    mounts::Namespace,
    operations::OperationError,
};
use conclave_types::name::NamespacePath;
use std::sync::Arc;

/// The policy that Vault shows for a wrapping token.
const POLICY: &str = "response-wrapping";

/// Finds a wrapped response of a namespace, after a read barrier.
pub async fn find_in(
    app: &AppState,
    namespace: &Namespace,
    selector: LeaseSelector<'_>,
) -> Result<Option<Lease<WrappedResponse>>, OperationError> {
    let root = NamespacePath::root();
    let lease = app
        .leases
        .find_now::<WrappedResponse>(&root, selector, app.deadline())
        .await?;
    Ok(lease.filter(|lease| lease.parent == namespace.anchor))
}

/// Scans the wrapped responses of a namespace whose request paths are in a directory.
pub async fn scan<'a>(
    app: &'a AppState,
    namespace: &Namespace,
    directory: &'a str,
) -> Result<PathScan<'a, WrappedResponse>, OperationError> {
    let root = NamespacePath::root();
    let scan = app
        .leases
        .scan::<WrappedResponse>(&root, directory, app.deadline())
        .await?;
    Ok(scan.children_of(namespace.anchor))
}

/// A wrapping token as a token lookup describes it. The response is not part of that.
pub fn describe(lease: &Lease<WrappedResponse>) -> Lease<Token> {
    let token = Token {
        policies: vec![POLICY.to_owned()],
        path: lease.content.path().to_owned(),
        is_orphan: true,
        ttl_ms: lease.content.ttl_ms,
        explicit_max_ms: lease.content.ttl_ms,
        ..Token::default()
    };
    Lease {
        id: lease.id,
        handle: lease.handle.clone(),
        parent: lease.parent,
        depth: lease.depth,
        made_ms: lease.made_ms,
        ends_ms: lease.ends_ms,
        last_ms: lease.last_ms,
        uses_left: lease.uses_left,
        seen_ms: lease.seen_ms,
        content: Arc::new(token),
    }
}
