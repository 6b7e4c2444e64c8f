//! Describes the tokens of a token role for the `access` report, by the code that resolves a create request's policies.

use super::{policies::RequestedPolicies, role::TokenRole};
use crate::{errors::VaultError, fields::Fields, logins::RolePolicies};
use std::sync::Arc;

pub(super) fn describe(role: Arc<TokenRole>) -> RolePolicies {
    let mut description = RolePolicies::new(role.allowed.names.clone(), &role.parameters);
    description
        .policies
        .retain(|name| !role.disallowed.contains(name));
    description.can_select = Some(Box::new(move |name: &str| can_select(&role, name)));
    description
}

/// Describes the role that a write of these fields creates.
pub(crate) fn describe_fields(fields: &Fields) -> Result<RolePolicies, VaultError> {
    let mut role = TokenRole::default();
    role.update(fields)?;
    Ok(describe(Arc::new(role)))
}

/// Whether a creator who has neither the policy nor `sudo` can give it to a token.
fn can_select(role: &TokenRole, name: &str) -> bool {
    let request = RequestedPolicies {
        policies: vec![name.to_owned()],
        no_default: name != "default",
    };
    request.resolve_with_role(role, &[], false).is_ok()
}
