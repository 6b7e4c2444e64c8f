//! The handlers that read, write and delete token roles.

use super::{
    super::{
        address::MountAddress,
        body::Body,
        call::Call,
        envelope,
        errors::VaultError,
        fields::Fields,
        logins::{names, records},
        paths::PathParameter,
    },
    role::TokenRole,
};
use conclave_api::ApiResponse;

pub(super) async fn read(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    let role = records::audited_read::<TokenRole>(&call, role_name_from_path(&name)?).await?;
    Ok(envelope::ok(&call.caller, &role.render(name.as_str())))
}

pub(super) async fn write(call: Call, name: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    let (name, fields) = (role_name_from_path(&name)?, Fields::read(&body)?);
    let update_role = |existing_role: Option<&TokenRole>| {
        let mut role = existing_role.cloned().unwrap_or_default();
        role.update(&fields)?;
        Ok(role)
    };
    records::change(&call, name, update_role).await?;
    Ok(envelope::no_content(
        &call.caller,
        &fields.warnings(&TokenRole::fields()),
    ))
}

pub(super) async fn delete(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    records::delete::<TokenRole>(&call, role_name_from_path(&name)?).await
}

/// The registry name of the role that a path names.
pub(super) fn role_record_name(address: &MountAddress, name: &PathParameter) -> Result<String, VaultError> {
    Ok(names::record_name(address, role_name_from_path(name)?))
}

/// The role name in a path. Unlike those of other auth methods, it is case-sensitive.
fn role_name_from_path(name: &PathParameter) -> Result<&str, VaultError> {
    Some(name.as_str())
        .filter(|name| names::is_valid_name(name))
        .ok_or(VaultError::UnsupportedPath)
}
