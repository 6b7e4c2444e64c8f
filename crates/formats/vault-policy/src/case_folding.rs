//! Case folding for the case-insensitive names in paths: those of policies, entities, groups, users, roles, teams
//! and CRLs. A rule for such a name applies to every spelling, so a deny cannot be bypassed and an allow does
//! not miss.

use std::borrow::Cow;

/// The path prefixes, within a namespace, that such a name follows.
const NAMES: [&str; 4] = [
    "sys/policies/acl/",
    "sys/policy/",
    "identity/entity/name/",
    "identity/group/name/",
];
/// Prefixes that any path, such as a mount's, may follow, each with the segments that then precede a name.
const NESTED_NAMES: [(&str, &[&str]); 2] = [
    (
        "auth/",
        &[
            "/role/",
            "/users/",
            "/certs/",
            "/crls/",
            "/groups/",
            "/map/teams/",
        ],
    ),
    ("sys/locked-users/", &["/unlock/"]),
];

/// Whether a path within a namespace has such a name.
pub(super) fn has_name(path: &str) -> bool {
    name_offset(path).is_some()
}

/// Whether a path that starts with this directory can have such a name.
pub(super) fn may_have_name_below(directory: &str) -> bool {
    let mut prefixes = NAMES.into_iter().chain(NESTED_NAMES.map(|(prefix, _)| prefix));
    prefixes.any(|prefix| prefix.starts_with(directory) || directory.starts_with(prefix))
}

/// Whether such a name starts right after this directory. Folding then changes only what follows the directory.
pub(super) fn is_name_directory(directory: &str) -> bool {
    name_offset(directory) == Some(directory.len())
}

/// The start of a path that folding cannot have changed in a mount's path. Only that of an auth mount can have such a name, and
/// only after its first segment.
pub(super) fn unfolded_mount_prefix(path: &str) -> &str {
    const AUTH: &str = "auth/";
    let slash = path.strip_prefix(AUTH).and_then(|rest| rest.find('/'));
    slash.map_or(path, |slash| &path[..=AUTH.len() + slash])
}

/// Lowercases the name in a full path. A rule's path may start with any namespace, and a `+` may stand for
/// any segment.
pub(super) fn fold_case(path: &str) -> Cow<'_, str> {
    let segments = || {
        let after_slashes = path.match_indices('/').map(|(slash, _)| slash + 1);
        [0].into_iter().chain(after_slashes)
    };
    let name = segments().find_map(|offset| Some(offset + name_offset(&path[offset..])?));
    // A `+` before `auth/` stands for a namespace. The mount's path that follows it is case-sensitive.
    let wildcard = || {
        let mount = segments()
            .find(|offset| path[*offset..].starts_with("auth/"))
            .unwrap_or(0);
        Some(mount + path[mount..].find('+')?)
    };
    let fold_offset = name.or_else(wildcard);
    let (before, name) = path.split_at(fold_offset.unwrap_or(path.len()));
    if name.contains(char::is_uppercase) {
        format!("{before}{}", name.to_lowercase()).into()
    } else {
        path.into()
    }
}

fn name_offset(path: &str) -> Option<usize> {
    for (prefix, markers) in NESTED_NAMES {
        if let Some(rest) = path.strip_prefix(prefix) {
            let offsets = markers
                .iter()
                .filter_map(|marker| Some(rest.find(*marker)? + marker.len()));
            return Some(prefix.len() + offsets.min()?);
        }
    }
    let names = NAMES.iter().find(|names| path.starts_with(**names));
    names.map(|names| names.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_are_folded() {
        for (path, expected) in [
            ("auth/Apps/role/Web/secret-id", "auth/Apps/role/web/secret-id"),
            ("auth/userpass/users/Ada", "auth/userpass/users/ada"),
            ("auth/token/roles/CI", "auth/token/roles/CI"),
            ("Team/auth/apps/role/W*", "Team/auth/apps/role/w*"),
            ("auth/+/role/Web", "auth/+/role/web"),
            ("auth/Apps/+/Web", "auth/Apps/+/web"),
            ("+/auth/Apps/role/Web", "+/auth/Apps/role/web"),
            ("+/auth/Apps/+/Web", "+/auth/Apps/+/web"),
            ("auth/ldap/groups/Ops", "auth/ldap/groups/ops"),
            ("auth/github/map/teams/Ops", "auth/github/map/teams/ops"),
            ("auth/cert/certs/Prod", "auth/cert/certs/prod"),
            ("auth/cert/crls/Corp", "auth/cert/crls/corp"),
            ("sys/locked-users/A/unlock/Ada", "sys/locked-users/A/unlock/ada"),
            ("sys/policies/acl/Ops", "sys/policies/acl/ops"),
            ("identity/entity/name/Ada", "identity/entity/name/ada"),
            ("identity/entity/id/A-1", "identity/entity/id/A-1"),
            ("secret/data/App", "secret/data/App"),
            ("", ""),
        ] {
            assert_eq!(fold_case(path), expected);
        }
        assert!(has_name("auth/apps/role/web") && has_name("sys/policy/a"));
        assert!(!has_name("secret/data/auth/apps/role/web") && !has_name("auth/token/create"));
    }
}
