//! Predicts, for a dry run, that Conclave rejects a login setting, an entity or a redirect URI that Vault stores.
//!
//! The nodes decide in a real run. This knows only the values that work in Vault, and names none that Conclave accepts.

use crate::snapshot::{Fields, Namespace, Object, oidc};
use std::collections::BTreeSet;

/// Why Conclave would reject an object of `source` with these fields.
pub fn predict(source: &Namespace, object: &Object, fields: &Fields) -> Option<String> {
    let has_type = |path: &str, engine: &str| {
        let mount = source.auth_mounts.get(path);
        mount.is_some_and(|mount| mount.engine == engine)
    };
    match object {
        Object::AuthConfig(path) if has_type(path, "ldap") => ldap_config(fields).map(str::to_owned),
        Object::Role { mount, .. } if has_type(mount, "aws") => {
            oidc::names(fields, "bound_iam_principal_arn")
                .any(|arn| !arn.starts_with("arn:"))
                .then(|| "bound_iam_principal_arn: each must begin with arn:".to_owned())
        }
        Object::Entity(_) => {
            let (aliases, mut mounts) = (fields.get("aliases")?.as_array()?, BTreeSet::new());
            let reason = "it has several aliases at one auth mount; delete all but one at the source";
            let is_unique = aliases
                .iter()
                .all(|alias| mounts.insert(alias["mount_accessor"].as_str()));
            (!is_unique).then(|| reason.to_owned())
        }
        Object::Oidc(_) => oidc::names(fields, "redirect_uris").find_map(redirect_uri),
        _ => None,
    }
}

fn ldap_config(config: &Fields) -> Option<&'static str> {
    let text = |name: &str| oidc::names(config, name).next().unwrap_or_default();
    let has_path_or_user = |url: &str| {
        let (_, rest) = url.trim().split_once("://").unwrap_or_default();
        rest.trim_end_matches('/').contains(['/', '?', '@'])
    };
    if text("url").split(',').any(has_path_or_user) {
        Some("url: it must be ldap://HOST[:PORT] or ldaps://HOST[:PORT], without a path or a user")
    } else if matches!(text("tls_max_version"), "tls10" | "tls11") {
        Some("tls_max_version: versions before TLS 1.2 are not supported")
    } else if !text("userfilter").trim().is_empty() && !text("userfilter").contains(".Username") {
        Some("userfilter: it must use {{.Username}}; otherwise one user could log in under any name")
    } else {
        None
    }
}

fn redirect_uri(uri: &str) -> Option<String> {
    let scheme = uri.split_once(':').map_or("", |(scheme, _)| scheme);
    let reason = if !scheme.starts_with(|first: char| first.is_ascii_alphabetic()) || scheme.contains('/') {
        "is not an absolute URI"
    } else if uri.contains(|character: char| character == '#' || character.is_whitespace()) {
        "must not have a fragment, spaces or control characters"
    } else {
        return None;
    };
    Some(format!("redirect_uris: {uri:?} {reason}"))
}
