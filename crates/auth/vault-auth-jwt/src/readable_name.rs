//! Conclave's additions to a login's metadata, for roles that ask for them: a readable name, and the reported groups.
//!
//! The name is only displayed. The user claim remains the alias, which identifies the person.

use super::role::Role;
use conclave_identity::jwt::Claims;
use conclave_proto::tasks::{APP_KEY, GROUPS_KEY, READABLE_NAME_KEY};
use conclave_types::name::is_invisible;
use serde_json::json;
use std::collections::BTreeMap;

/// The metadata key whose value replaces a name that is missing or unverified.
const FALLBACK_KEY: &str = "username";
/// Every token stores the list, so a longer one is cut off.
const GROUPS_BYTES_MAX: usize = 8 * 1024;

/// Decides the readable name in the mapped claims, and returns it.
pub(super) fn settle_name(
    role: &Role,
    claims: &Claims,
    metadata: &mut BTreeMap<String, String>,
) -> Option<String> {
    let (claim, _) = role
        .claim_mappings
        .iter()
        .find(|(_, key)| *key == READABLE_NAME_KEY)?;
    // At some providers, anyone can enter another person's address.
    let is_unverified = claim.trim_start_matches('/') == "email" && is_email_verified(claims) == Some(false);
    let name = metadata.remove(READABLE_NAME_KEY);
    let name = name.filter(|name| !is_unverified && is_visible(name));
    // A user name could repeat the unverified address.
    let fallback = metadata.get(FALLBACK_KEY).cloned();
    let fallback = fallback.filter(|name| is_visible(name) && !(is_unverified && name.contains('@')));
    let mut name = name.or(fallback)?;
    // The audit log's filter finds a name as it is typed, or in lowercase.
    if name.contains('@') {
        name.make_ascii_lowercase();
    }
    metadata.insert(READABLE_NAME_KEY.to_owned(), name.clone());
    Some(name)
}

/// The person's address, if the provider states that it verified it. Applications use it to identify people.
pub(super) fn verified_email(role: &Role, claims: &Claims) -> Option<String> {
    let is_person = !role.parameters.alias_metadata.contains_key(APP_KEY);
    let email = claims.text("email").filter(|email| is_visible(email))?;
    (is_person && is_email_verified(claims)?).then(|| email.to_ascii_lowercase())
}

/// `None` if the provider does not say. Entra ID has the optional `xms_edov` instead of the standard claim.
fn is_email_verified(claims: &Claims) -> Option<bool> {
    let value = claims.named("email_verified").or(claims.named("xms_edov"))?;
    value.as_bool().or_else(|| value.as_str()?.parse().ok())
}

/// Invisible characters would let two names look alike.
fn is_visible(name: &str) -> bool {
    !name.is_empty() && !name.contains(is_invisible)
}

/// Whether a login may lack the groups claim. Most providers omit it for a person without groups.
pub(super) fn has_optional_groups(role: &Role) -> bool {
    role.parameters.alias_metadata.contains_key(GROUPS_KEY)
}

/// The entry of the token's metadata that shows an administrator which groups the provider sent.
pub(super) fn reported_groups(role: &Role, claims: &Claims, groups: &[String]) -> Option<(String, String)> {
    claims
        .get(&role.groups_claim)
        .filter(|_| has_optional_groups(role))?;
    let mut size_bytes = 0;
    let fits = |group: &&String| {
        size_bytes += json!(group).to_string().len() + 1;
        size_bytes <= GROUPS_BYTES_MAX
    };
    let mut shown: Vec<String> = groups.iter().take_while(fits).cloned().collect();
    if shown.len() < groups.len() {
        shown.push(format!("({} more)", groups.len() - shown.len()));
    }
    Some((GROUPS_KEY.to_owned(), json!(shown).to_string()))
}
