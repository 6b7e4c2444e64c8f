//! The roles by which tokens are made: made themselves, changed, shown and taken away.

use super::{
    super::{
        address::Address,
        body::Body,
        call::Call,
        envelope,
        errors::Refusal,
        fields::Fields,
        logins::{TokenParameters, names, records, standing},
        paths::Rest,
    },
    role::TokenRole,
};
use conclave_api::{Answer, Edge};
use conclave_service::operations::OperationError;
use conclave_types::name::NamespacePath;
use tokio::time::Instant;

pub(super) async fn read(call: Call, name: Rest) -> Result<Answer, Refusal> {
    let role = records::look::<TokenRole>(&call, named(&name)?).await?;
    Ok(envelope::answer(&call.caller, &role.shown(name.as_str())))
}

pub(super) async fn write(call: Call, name: Rest, body: Body) -> Result<Answer, Refusal> {
    let (name, fields) = (named(&name)?, Fields::read(&body)?);
    let made = |present: Option<&TokenRole>| {
        let mut role = present.cloned().unwrap_or_default();
        role.update(&fields)?;
        Ok(role)
    };
    records::change(&call, name, made).await?;
    Ok(envelope::done(
        &call.caller,
        &fields.warnings(&TokenRole::fields()),
    ))
}

pub(super) async fn delete(call: Call, name: Rest) -> Result<Answer, Refusal> {
    records::delete::<TokenRole>(&call, named(&name)?).await
}

/// What a role says of its tokens now. `None`: there is none any more.
pub(crate) async fn parameters(
    edge: &Edge,
    home: &NamespacePath,
    record: String,
    deadline: Instant,
) -> Result<Option<TokenParameters>, OperationError> {
    let role = standing::find_now::<TokenRole>(edge, home, record, deadline).await?;
    Ok(role.map(|role| role.record.parameters.clone()))
}

/// Under which name the role is kept that a path names.
pub(super) fn record(address: &Address, name: &Rest) -> Result<String, Refusal> {
    Ok(names::record(address, named(name)?))
}

/// A role's name. Capitals make a difference here.
fn named(name: &Rest) -> Result<&str, Refusal> {
    Some(name.as_str())
        .filter(|name| names::is_name(name))
        .ok_or(Refusal::UnsupportedPath)
}
