//! Returns a mount's users, roles and mappings to what they were at a past time, for the `access` report.

use super::{RolePolicies, TokenParameters, networks};
use crate::{errors::VaultError, fields::Fields, tokens::role_access};
use conclave_api::past::{PastConfiguration, PastObject};
use conclave_service::{
    mounts::{Engine, LocatedMount},
    operations::OperationError,
};
use conclave_types::plaintext;
use conclave_vault_permissions::past::{field, malformed};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// `roles` are the current ones. An object whose contents are unknown is left out.
pub(crate) fn roll_back(
    roles: Vec<RolePolicies>,
    located_mount: &LocatedMount,
    past: &PastConfiguration,
) -> Result<Vec<RolePolicies>, OperationError> {
    let (namespace, mount) = (&located_mount.namespace, &located_mount.mount);
    let mut roles: BTreeMap<_, _> = roles.into_iter().map(|role| (role.name.clone(), role)).collect();
    let is_token_mount = mount.engine == Engine::Token;
    let objects = past.objects(namespace, if is_token_mount { "" } else { &mount.accessor });
    let objects = objects.filter(|(path, _)| !is_token_mount || path.starts_with("auth/token/roles/"));
    let mapping_of_all = roles.get("user:*").and_then(|role| role.mapping.as_ref());
    let mut mount_parameters = mapping_of_all.map(|mapping| mapping.mount_parameters.clone());
    for (path, object) in objects {
        let fields = object.fields.as_ref();
        let (name, role) = match object.kind.as_str() {
            "settings" if path == "config" && mount_parameters.is_some() => {
                let parameters = fields.map(|fields| parse(fields, parameters)).transpose()?;
                mount_parameters = Some(parameters.unwrap_or_default());
                continue;
            }
            "user" | "role" => {
                let describe = if is_token_mount {
                    role_access::describe_fields
                } else {
                    login_role
                };
                (
                    object.name.clone(),
                    fields.map(|fields| parse(fields, describe)).transpose()?,
                )
            }
            "mapping" => {
                let is_user = path.starts_with("users/") || path.starts_with("map/users/");
                let kind = if is_user { "user" } else { "group" };
                let role = fields.map(|fields| mapping(kind, path, object, fields));
                (format!("{kind}:{}", object.name), role.transpose()?)
            }
            _ => continue,
        };
        match role {
            Some(role) => roles.insert(name.clone(), RolePolicies { name, ..role }),
            None => roles.remove(&name),
        };
    }
    let roles = roles.into_values().map(|role| match &mount_parameters {
        Some(parameters) => role.with_mount_parameters(parameters),
        None => role,
    });
    Ok(roles.collect())
}

/// Reads a history view as the write that would restore it.
fn parse<T>(
    fields: &Map<String, Value>,
    read: fn(&Fields) -> Result<T, VaultError>,
) -> Result<T, OperationError> {
    let value = Fields::read(&plaintext::json(fields)[..]).and_then(|fields| read(&fields));
    value.map_err(|_| malformed("of a user or role"))
}

fn parameters(fields: &Fields) -> Result<TokenParameters, VaultError> {
    let mut parameters = TokenParameters::default();
    parameters.update(fields, &[])?;
    Ok(parameters)
}

fn login_role(fields: &Fields) -> Result<RolePolicies, VaultError> {
    let networks = networks::parse(fields, "secret_id_bound_cidrs")?;
    Ok(RolePolicies::of_login(
        &parameters(fields)?,
        &networks.unwrap_or_default(),
    ))
}

/// LDAP has a list of policies, and GitHub one text.
fn mapping(
    kind: &str,
    path: &str,
    object: &PastObject,
    fields: &Map<String, Value>,
) -> Result<RolePolicies, OperationError> {
    let policies: Vec<String> = match field::<Option<String>>(fields, "value")? {
        Some(text) => {
            let names = text.split(',').map(str::trim).filter(|name| !name.is_empty());
            names.map(str::to_owned).collect()
        }
        None => field(fields, "policies")?,
    };
    Ok(RolePolicies::mapped(
        (kind, &object.name),
        path.to_owned(),
        &policies,
        &TokenParameters::default(),
    ))
}
