//! The handlers that read, write and delete token roles.

use super::{
    super::{
        address::Address,
        body::Body,
        call::Call,
        envelope,
        errors::Refusal,
        fields::Fields,
        logins::{names, records},
        paths::Rest,
    },
    role::TokenRole,
};
use conclave_api::Answer;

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

/// The registry name of the role that a path names.
pub(super) fn record(address: &Address, name: &Rest) -> Result<String, Refusal> {
    Ok(names::record(address, named(name)?))
}

/// The role name in a path. Unlike those of other auth methods, it is case-sensitive.
fn named(name: &Rest) -> Result<&str, Refusal> {
    Some(name.as_str())
        .filter(|name| names::is_name(name))
        .ok_or(Refusal::UnsupportedPath)
}
