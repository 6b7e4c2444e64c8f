//! Checks a verified JWT's claims against a role, and maps them to an alias, groups, policies and metadata.

use super::{readable_name, role::Role, template::Template};
use conclave_identity::jwt::{Claims, as_list};
use conclave_proto::tasks::{OWN_ENTITY_KEY, own_entity_alias};
use conclave_vault::{
    errors::{VaultError, invalid},
    logins::{AuthResult, ProviderAccount},
};
use serde_json::Value;
use std::collections::BTreeMap;

/// Builds the login's identity. `more` is additional token metadata.
pub(super) fn map_claims(
    name: &str,
    role: &Role,
    claims: &Claims,
    more: BTreeMap<String, String>,
) -> Result<AuthResult, VaultError> {
    let user = if role.is_user_claim_a_place {
        claims.get(&role.user_claim)
    } else {
        claims.named(&role.user_claim)
    };
    let user = user.ok_or_else(|| invalid(format!("claim {:?} not found in token", role.user_claim)))?;
    let user = user.as_str().filter(|user| !user.is_empty()).ok_or_else(|| {
        invalid(format!(
            "claim {:?} could not be converted to string",
            role.user_claim
        ))
    })?;
    let mut alias_metadata = BTreeMap::from([("role".to_owned(), name.to_owned())]);
    for (claim, key) in &role.claim_mappings {
        match claims.get(claim) {
            None => {}
            Some(Value::String(text)) => {
                alias_metadata.insert(key.clone(), text.clone());
            }
            Some(_) => return Err(invalid(format!("error converting claim '{claim}' to string"))),
        }
    }
    let readable_name = readable_name::settle_name(role, claims, &mut alias_metadata);
    let groups = groups(role, claims)?;
    check_bound_claims(role, claims)?;
    let mut parameters = role.parameters.clone();
    if role.are_policies_templates {
        let policies = parameters.policies.iter().map(|policy| {
            let template = Template::parse(policy).map_err(|error| invalid(error.to_string()))?;
            let missing = || {
                invalid(format!(
                    "failed to template policy {policy:?}: a claim is missing"
                ))
            };
            template.render(claims).ok_or_else(missing)
        });
        parameters.policies = policies.collect::<Result<_, VaultError>>()?;
        parameters.policies.retain(|policy| !policy.is_empty());
    }
    let mut metadata: BTreeMap<String, String> = alias_metadata.clone().into_iter().chain(more).collect();
    metadata.extend(readable_name::reported_groups(role, claims, &groups));
    Ok(AuthResult {
        // Several applications can have one user claim, such as a repository.
        alias: match role.parameters.alias_metadata.contains_key(OWN_ENTITY_KEY) {
            true => own_entity_alias(name, user),
            false => user.to_owned(),
        },
        // The role's user claim decides who is the same person.
        account: ProviderAccount {
            id: None,
            verified_email: readable_name::verified_email(role, claims),
        },
        alias_metadata,
        role: name.to_owned(),
        display_name: readable_name.unwrap_or_else(|| user.to_owned()),
        metadata,
        parameters,
        groups,
    })
}

fn groups(role: &Role, claims: &Claims) -> Result<Vec<String>, VaultError> {
    let name = &role.groups_claim;
    if name.is_empty() {
        return Ok(Vec::new());
    }
    if claims.get(name).is_none() {
        if is_withheld(name, claims) {
            return Err(invalid(format!(
                "failed to fetch groups: {name:?} claim not found in token, which refers to another source for it. Entra ID does \
                 that above 200 groups (group overage); have it send only the groups that are assigned to the application"
            )));
        }
        if readable_name::has_optional_groups(role) {
            return Ok(Vec::new());
        }
    }
    let missing = || {
        invalid(format!(
            "failed to fetch groups: {name:?} claim not found in token"
        ))
    };
    let groups = as_list(claims.get(name).ok_or_else(missing)?)
        .iter()
        .map(|group| {
            let group = group.as_str().map(str::to_owned);
            group.ok_or_else(|| invalid(format!("{name:?} claim could not be converted to string list")))
        });
    let mut groups = groups.collect::<Result<Vec<_>, _>>()?;
    groups.retain(|group| !group.is_empty());
    Ok(groups)
}

/// Whether the provider has a claim, but left it out: see OpenID Connect Core, section 5.6.2, and Entra ID's `hasgroups`.
fn is_withheld(claim: &str, claims: &Claims) -> bool {
    let (sources, name) = (claims.named("_claim_names"), claim.trim_start_matches('/'));
    sources.is_some_and(|sources| sources.get(name).is_some())
        || (name == "groups" && claims.named("hasgroups").is_some())
}

fn check_bound_claims(role: &Role, claims: &Claims) -> Result<(), VaultError> {
    for (claim, expected) in &role.bound_claims {
        let Some(actual) = claims.get(claim) else {
            return Err(invalid(format!(
                "error validating claims: claim {claim:?} is missing"
            )));
        };
        if !role.comparison().finds(expected, actual) {
            return Err(invalid(format!(
                "error validating claims: claim {claim:?} does not match any associated bound claim values"
            )));
        }
    }
    Ok(())
}
