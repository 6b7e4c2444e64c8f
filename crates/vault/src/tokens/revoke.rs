//! Revoking tokens: from the answer on no node lets them do anything, nor what was made with them.

use super::{
    super::{
        address::Address,
        body::Body,
        envelope,
        errors::{Refusal, invalid},
        fields::Fields,
        holder::{self, Holder},
        judge::Bearer,
    },
    AnyToken,
    named::{find, required},
    revoke_lease,
};
use axum::{Extension, extract::State};
use conclave_api::{Answer, Edge};
use conclave_server::Arrival;
use conclave_service::{
    leases::{By, Lease, Token},
    operations::Caller,
};
use std::sync::Arc;

pub(crate) async fn own(
    State(edge): State<Arc<Edge>>,
    Holder(caller): Holder,
    bearer: Bearer,
) -> Result<Answer, Refusal> {
    let token = bearer.token.ok_or_else(of_development)?;
    revoke(&edge, &caller, &token, false).await
}

pub(crate) async fn by_token(
    State(edge): State<Arc<Edge>>,
    Holder(caller): Holder,
    address: Address,
    Extension(arrival): Extension<Arc<Arrival>>,
    body: Body,
) -> Result<Answer, Refusal> {
    let token = required(&Fields::read(&body)?, "token", "missing token ID")?;
    if holder::is_of_development(&edge, &arrival, &token) {
        return Err(of_development());
    }
    // Revoking an unknown token succeeds: it is not valid either way.
    if let Some(found) = AnyToken::find(&edge, &address, By::Bearer(token.as_bytes())).await? {
        found.revoke(&edge, &caller).await?;
    }
    Ok(envelope::done(&caller, &[]))
}

pub(crate) async fn by_accessor(
    State(edge): State<Arc<Edge>>,
    Holder(caller): Holder,
    address: Address,
    body: Body,
) -> Result<Answer, Refusal> {
    let accessor = required(&Fields::read(&body)?, "accessor", "missing accessor")?;
    let Some(found) = AnyToken::find(&edge, &address, By::Handle(&accessor)).await? else {
        return Ok(envelope::done(
            &caller,
            &["No token found with this accessor".to_owned()],
        ));
    };
    found.revoke(&edge, &caller).await?;
    Ok(envelope::done(&caller, &[]))
}

/// Revokes a token alone: what was made with it lives on.
pub(crate) async fn alone(
    State(edge): State<Arc<Edge>>,
    Holder(caller): Holder,
    address: Address,
    bearer: Bearer,
    Extension(arrival): Extension<Arc<Arrival>>,
    body: Body,
) -> Result<Answer, Refusal> {
    let token = required(&Fields::read(&body)?, "token", "missing token ID")?;
    if !bearer.has_sudo {
        return Err(invalid("root or sudo privileges required to revoke and orphan"));
    }
    if holder::is_of_development(&edge, &arrival, &token) {
        return Err(of_development());
    }
    let found = find(&edge, &address, By::Bearer(token.as_bytes())).await?;
    let found = found.ok_or_else(|| invalid("token to revoke not found"))?;
    revoke(&edge, &caller, &found, true).await
}

async fn revoke(
    edge: &Edge,
    caller: &Caller,
    token: &Lease<Token>,
    release: bool,
) -> Result<Answer, Refusal> {
    revoke_lease(edge, caller, token, release).await?;
    Ok(envelope::done(caller, &[]))
}

/// It is no token of the cluster's.
fn of_development() -> Refusal {
    invalid(
        "the root token of a development cluster stands in its nodes' configuration, and cannot be revoked",
    )
}
