//! Determines the policies of a new token: its parent's, or a subset. Others require `sudo` or a role.

use super::{
    super::{errors::VaultError, policies::ROOT},
    role::TokenRole,
};

/// The policy that tokens get unless it is turned off.
const DEFAULT: &str = "default";
/// Reserved for wrapping tokens.
const RESERVED_POLICY: &str = "response-wrapping";

/// The maximum number of policies of a token.
const COUNT_MAX: usize = 256;
/// The maximum length of a policy name.
const NAME_BYTES_MAX: usize = 512;

/// The policies that a create request asks for.
pub(super) struct RequestedPolicies {
    /// Empty means the parent's.
    pub(super) policies: Vec<String>,
    pub(super) no_default: bool,
}

impl RequestedPolicies {
    /// Returns the new token's sorted policies, given the parent's.
    pub(super) fn resolve(self, parent: &[String], has_sudo: bool) -> Result<Vec<String>, VaultError> {
        self.check()?;
        let is_unspecified = self.policies.is_empty();
        let mut policies = if is_unspecified {
            parent.to_vec()
        } else {
            normalize_policies(self.policies)
        };
        if !has_sudo && policies.iter().any(|policy| !parent.contains(policy)) {
            return reject("child policies must be subset of parent");
        }
        let has_default = || parent.iter().any(|policy| policy == DEFAULT);
        if !is_unspecified && (has_sudo || has_default()) && !is_root(&policies) {
            policies.push(DEFAULT.to_owned());
        }
        if self.no_default {
            policies.retain(|policy| policy != DEFAULT);
        }
        check_assignable(policies, parent)
    }

    /// Like [`Self::resolve`], for a role, which can allow policies that the parent does not have.
    pub(super) fn resolve_with_role(
        self,
        role: &TokenRole,
        parent: &[String],
        has_sudo: bool,
    ) -> Result<Vec<String>, VaultError> {
        let no_default = self.no_default || role.parameters.no_default_policy;
        if role.allowed.is_empty() && role.disallowed.is_empty() {
            return Self { no_default, ..self }.resolve(parent, has_sudo);
        }
        self.check()?;
        let adds_default = !no_default && !role.disallowed.contains(DEFAULT);
        let with_default = |policies: &[String]| {
            let default = adds_default.then(|| DEFAULT.to_owned());
            normalize_policies(policies.iter().cloned().chain(default).collect())
        };
        let allowed_policies = with_default(&role.allowed.names);
        let policies = if !self.policies.is_empty() {
            with_default(&self.policies)
        } else if role.allowed.is_empty() {
            with_default(parent)
        } else {
            allowed_policies.clone()
        };
        let is_allowed = |policy: &String| {
            role.allowed.is_empty() || allowed_policies.contains(policy) || role.allowed.contains(policy)
        };
        if !policies.iter().all(is_allowed) {
            return reject(format!(
                "token policies ({policies:?}) must be subset of the role's allowed policies ({allowed_policies:?}) or glob \
                 policies ({:?})",
                role.allowed.globs
            ));
        }
        if let Some(policy) = policies.iter().find(|policy| role.disallowed.contains(policy)) {
            return reject(format!("token policy {policy:?} is disallowed by this role"));
        }
        let mut policies = policies;
        policies.retain(|policy| !self.no_default || policy != DEFAULT);
        check_assignable(policies, parent)
    }

    fn check(&self) -> Result<(), VaultError> {
        if self.policies.len() > COUNT_MAX || self.policies.iter().any(|name| name.len() > NAME_BYTES_MAX) {
            return reject("a token can have at most 256 policies, with names of at most 512 bytes");
        }
        if self.policies.iter().any(|name| name.contains(char::is_control)) {
            return reject("a policy's name cannot contain control characters");
        }
        Ok(())
    }
}

/// Applies the checks that hold for every token.
fn check_assignable(policies: Vec<String>, parent: &[String]) -> Result<Vec<String>, VaultError> {
    let policies = normalize_policies(policies);
    if policies.iter().any(|policy| policy == RESERVED_POLICY) {
        return reject("cannot assign policy \"response-wrapping\"");
    }
    if is_root(&policies) && !is_root(parent) {
        return reject("root tokens may not be created without parent token being root");
    }
    Ok(policies)
}

fn reject<T>(reason: impl std::fmt::Display) -> Result<T, VaultError> {
    Err(VaultError::field("policies", reason))
}

pub(super) fn is_root(policies: &[String]) -> bool {
    policies == [ROOT]
}

/// Normalizes policy names. `root` replaces all others.
pub(crate) fn normalize_policies(policies: Vec<String>) -> Vec<String> {
    let names = normalize_names(&policies);
    if names.iter().any(|name| name == ROOT) {
        return vec![ROOT.to_owned()];
    }
    names
}

/// Trims, lowercases, sorts and deduplicates names.
pub(super) fn normalize_names(names: &[String]) -> Vec<String> {
    let names = names.iter().map(|name| name.trim().to_lowercase());
    let mut names: Vec<String> = names.filter(|name| !name.is_empty()).collect();
    names.sort_unstable();
    names.dedup();
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve_policies(
        names: &[&str],
        parent: &[&str],
        has_sudo: bool,
        no_default: bool,
    ) -> Option<Vec<String>> {
        let owned = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect::<Vec<_>>();
        let policies = owned(names);
        RequestedPolicies { policies, no_default }
            .resolve(&owned(parent), has_sudo)
            .ok()
    }

    #[test]
    fn children_get_a_subset_of_the_parent_policies() {
        let parent = &["app", "default", "ops"][..];
        for (names, parent, has_sudo, no_default, expected) in [
            (
                &[][..],
                parent,
                false,
                false,
                Some(&["app", "default", "ops"][..]),
            ),
            (&[], parent, false, true, Some(&["app", "ops"])),
            (&["app"], parent, false, false, Some(&["app", "default"])),
            (&[" App ", "app"], parent, false, true, Some(&["app"])),
            (&["app", "default"], parent, false, true, Some(&["app"])),
            (&["app"], &["app"], false, false, Some(&["app"])),
            // Not even `default`, if the parent lacks it.
            (&["default"], &["app"], false, false, None),
            (&["other"], parent, false, false, None),
            (&["root"], parent, false, false, None),
            (&["app\0default"], &["root"], true, false, None),
            // `sudo` allows other policies, but never `root`.
            (&["other"], parent, true, false, Some(&["default", "other"])),
            (&["other"], parent, true, true, Some(&["other"])),
            (&["root"], parent, true, false, None),
            (&["response-wrapping"], parent, true, false, None),
            (&[], &["root"], true, false, Some(&["root"])),
            (&["root", "app"], &["root"], true, false, Some(&["root"])),
            (&["app"], &["root"], true, false, Some(&["app", "default"])),
            (&[""], &["root"], true, false, Some(&["default"])),
            (&[""], &["root"], true, true, Some(&[])),
        ] {
            let got = resolve_policies(names, parent, has_sudo, no_default);
            let expected = expected.map(|names| names.iter().map(|&name| name.to_owned()).collect());
            assert_eq!(got, expected, "{names:?} of {parent:?}");
        }
    }

    #[test]
    fn a_role_can_allow_policies_that_the_parent_lacks() {
        let role = |body: &str| {
            let mut role = TokenRole::default();
            let fields = super::super::super::fields::Fields::read(body.as_bytes());
            let updated = fields.and_then(|fields| role.update(&fields));
            updated.unwrap_or_else(|error| panic!("{error:?}"));
            role
        };
        let allowing = role(r#"{"allowed_policies":"a,b","allowed_policies_glob":"dev-*"}"#);
        let disallowing = role(r#"{"disallowed_policies":"b,default"}"#);
        let plain = role("{}");
        let owned = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect::<Vec<_>>();
        for (role, names, no_default, expected) in [
            (&allowing, &[][..], false, Some(&["a", "b", "default"][..])),
            (&allowing, &["b"], false, Some(&["b", "default"])),
            (&allowing, &["b", "dev-x"], true, Some(&["b", "dev-x"])),
            (&allowing, &["c"], false, None),
            (&allowing, &["root"], false, None),
            (&disallowing, &[], false, None),
            (&disallowing, &["c"], false, Some(&["c"])),
            (&disallowing, &["b"], false, None),
            (&disallowing, &["root"], false, None),
            // A role without allowed or disallowed policies changes nothing.
            (&plain, &["b"], false, Some(&["b", "default"])),
            (&plain, &["c"], false, None),
        ] {
            let policies = owned(names);
            let request = RequestedPolicies { policies, no_default };
            let actual = request.resolve_with_role(role, &owned(&["b", "default"]), false);
            assert_eq!(actual.ok(), expected.map(owned));
        }
    }

    #[test]
    fn the_number_of_policies_is_limited() {
        let many: Vec<String> = (0..=COUNT_MAX).map(|number| number.to_string()).collect();
        let many: Vec<&str> = many.iter().map(String::as_str).collect();
        assert_eq!(resolve_policies(&many, &["root"], true, false), None);
        assert!(resolve_policies(&many[1..], &["root"], true, true).is_some());
        assert_eq!(
            resolve_policies(&[&"a".repeat(NAME_BYTES_MAX + 1)], &["root"], true, false),
            None
        );
    }
}
