//! `delete/`, `undelete/` and `destroy/`: what becomes of versions that a request names.

use super::{VERSIONS, data, named::Named};
use axum::extract::State;
use conclave_api::{Answer, Edge};
use conclave_cluster::model::Version;
use conclave_service::operations::{Caller, Change, Versions};
use conclave_vault::{body::Body, envelope, errors::Refusal, fields::Fields, holder::Holder};
use std::sync::Arc;

pub(super) async fn delete(
    State(edge): State<Arc<Edge>>,
    Holder(caller): Holder,
    named: Named,
    body: Body,
) -> Result<Answer, Refusal> {
    let to_deleted = |versions| Change::Delete(Versions::Numbered(versions));
    change(&edge, &caller, &named, &body, to_deleted).await
}

pub(super) async fn undelete(
    State(edge): State<Arc<Edge>>,
    Holder(caller): Holder,
    named: Named,
    body: Body,
) -> Result<Answer, Refusal> {
    change(&edge, &caller, &named, &body, Change::Undelete).await
}

pub(super) async fn destroy(
    State(edge): State<Arc<Edge>>,
    Holder(caller): Holder,
    named: Named,
    body: Body,
) -> Result<Answer, Refusal> {
    change(&edge, &caller, &named, &body, Change::Destroy).await
}

async fn change(
    edge: &Edge,
    caller: &Caller,
    named: &Named,
    body: &Body,
    to: impl FnOnce(Vec<Version>) -> Change<'static>,
) -> Result<Answer, Refusal> {
    let name = named.secret_to_write()?;
    let fields = Fields::read(body)?;
    let versions = fields.versions()?;
    if !versions.is_empty() {
        let changed = edge
            .operations
            .change(caller, &name, to(versions), edge.deadline())
            .await;
        data::unless_nothing(changed)?;
    }
    Ok(envelope::done(caller, &fields.warnings(&VERSIONS)))
}
