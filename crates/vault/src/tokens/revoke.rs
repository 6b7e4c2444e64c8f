//! The handlers that revoke tokens. Once a revocation is acknowledged, every node rejects the token and its
//! children.

use super::{
    AnyToken,
    named::{find, required},
    revoke_lease,
};
use crate::{
    authenticate,
    body::Body,
    call::Call,
    envelope,
    errors::{Refusal, invalid},
    fields::Fields,
};
use conclave_api::{Answer, Edge};
use conclave_service::{
    leases::{By, Lease, Token},
    operations::Caller,
};

pub(crate) async fn own(call: Call) -> Result<Answer, Refusal> {
    let token = call.bearer.token.ok_or_else(of_development)?;
    revoke(&call.edge, &call.caller, &token, false).await
}

pub(crate) async fn by_token(call: Call, body: Body) -> Result<Answer, Refusal> {
    let token = required(&Fields::read(&body)?, "token", "missing token ID")?;
    if authenticate::is_dev_root_token(&call.edge, &call.arrival, &token) {
        return Err(of_development());
    }
    // Revoking an unknown token succeeds: it is not valid either way.
    if let Some(found) = AnyToken::find(&call.edge, &call.address, By::Bearer(token.as_bytes())).await? {
        found.revoke(&call.edge, &call.caller).await?;
    }
    Ok(envelope::done(&call.caller, &[]))
}

pub(crate) async fn by_accessor(call: Call, body: Body) -> Result<Answer, Refusal> {
    let accessor = required(&Fields::read(&body)?, "accessor", "missing accessor")?;
    let Some(found) = AnyToken::find(&call.edge, &call.address, By::Handle(&accessor)).await? else {
        return Ok(envelope::done(
            &call.caller,
            &["No token found with this accessor".to_owned()],
        ));
    };
    found.revoke(&call.edge, &call.caller).await?;
    Ok(envelope::done(&call.caller, &[]))
}

/// `revoke-orphan`: revokes a token but not its children.
pub(crate) async fn alone(call: Call, body: Body) -> Result<Answer, Refusal> {
    let token = required(&Fields::read(&body)?, "token", "missing token ID")?;
    if !call.bearer.has_sudo {
        return Err(invalid("root or sudo privileges required to revoke and orphan"));
    }
    if authenticate::is_dev_root_token(&call.edge, &call.arrival, &token) {
        return Err(of_development());
    }
    let found = find(&call.edge, &call.address, By::Bearer(token.as_bytes())).await?;
    let found = found.ok_or_else(|| invalid("token to revoke not found"))?;
    revoke(&call.edge, &call.caller, &found, true).await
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

/// The error for the root token of a development cluster, which is not stored in the cluster.
fn of_development() -> Refusal {
    invalid(
        "the root token of a development cluster is set in its nodes' configuration, and cannot be revoked",
    )
}
