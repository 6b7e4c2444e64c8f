//! The settings of single sign-on with LDAP, and the configuration that follows from them.

use crate::{
    TaskError,
    setup::{
        auth_mounts::AuthMount,
        input,
        objects::{OwnedObject, SecretField},
        provider_groups,
    },
    sso::settings::TOKEN_TTL_S,
};
use conclave_proto::tasks::{
    SecretText,
    sso::{DirectoryPreset, DirectoryRequest, DirectorySettings},
};
use serde_json::json;

const URLS_MAX: usize = 8;
/// Short enough that a login reaches the next server before its own deadline.
const CONNECTION_TIMEOUT_S: u64 = 3;
const REQUEST_TIMEOUT_S: u64 = 10;

/// How a kind of directory stores users and groups.
struct Preset {
    schema: &'static str,
    user_attribute: &'static str,
    user_filter: &'static str,
    group_filter: &'static str,
}

const OPENLDAP: Preset = Preset {
    schema: "openldap",
    user_attribute: "uid",
    user_filter: "({{.UserAttr}}={{.Username}})",
    group_filter: "(|(memberUid={{.Username}})(member={{.UserDN}})(uniqueMember={{.UserDN}}))",
};

/// The category leaves out computers, and the matching rule follows nested groups.
const ACTIVE_DIRECTORY: Preset = Preset {
    schema: "ad",
    user_attribute: "sAMAccountName",
    user_filter: "(&(objectCategory=person)(objectClass=user)({{.UserAttr}}={{.Username}}))",
    group_filter: "(&(objectClass=group)(member:1.2.840.113556.1.4.1941:={{.UserDN}}))",
};

fn preset(kind: DirectoryPreset) -> Preset {
    match kind {
        DirectoryPreset::Openldap => OPENLDAP,
        DirectoryPreset::ActiveDirectory => ACTIVE_DIRECTORY,
    }
}

/// Validates a request, and fills in its defaults.
pub(super) fn from_request(request: &DirectoryRequest) -> Result<DirectorySettings, TaskError> {
    let or_default = |text: &Option<String>, default: &str| text.as_deref().unwrap_or(default).to_owned();
    let preset = preset(request.preset);
    let ca = request.ca.as_deref().map(|ca| ca.trim().replace("\r\n", "\n"));
    let settings = DirectorySettings {
        preset: request.preset,
        urls: urls(&request.urls)?,
        ca: ca.filter(|ca| !ca.is_empty()),
        bind_dn: request.bind_dn.clone(),
        user_dn: request.user_dn.clone(),
        group_dn: request.group_dn.clone(),
        user_attribute: or_default(&request.user_attribute, preset.user_attribute),
        user_filter: or_default(&request.user_filter, preset.user_filter),
        group_filter: or_default(&request.group_filter, preset.group_filter),
        admin_groups: provider_groups::validate(&request.admin_groups)?,
        admin_users: Vec::new(),
        path: input::auth_path(&or_default(&request.path, "ldap"))?,
    };
    check(&settings)?;
    Ok(settings)
}

/// Whether each name certainly means the same person under both settings.
pub(super) fn has_same_users(old: &DirectorySettings, new: &DirectorySettings) -> bool {
    old.urls
        .iter()
        .any(|url| new.urls.iter().any(|other| host(url) == host(other)))
        && old.user_dn.eq_ignore_ascii_case(&new.user_dn)
        && old.user_attribute.eq_ignore_ascii_case(&new.user_attribute)
}

/// The configuration gives only the `default` policy. All other access comes from groups.
pub(super) fn config(
    settings: &DirectorySettings,
    mount: &AuthMount,
    bind_password: Option<SecretText>,
) -> Result<OwnedObject, TaskError> {
    let is_invalid =
        |password: &SecretText| password.as_str().is_empty() || password.as_str().contains(char::is_control);
    if bind_password.as_ref().is_some_and(is_invalid) {
        return Err(TaskError::invalid("the bind password must be one line of text"));
    }
    Ok(OwnedObject {
        path: mount.config_path(),
        data: json!({
            "url": settings.urls.join(","),
            "starttls": settings.urls.iter().any(|url| url.starts_with("ldap://")),
            "certificate": settings.ca.as_deref().unwrap_or_default(),
            "tls_min_version": "tls12",
            "tls_max_version": "tls13",
            "connection_timeout": CONNECTION_TIMEOUT_S,
            "request_timeout": REQUEST_TIMEOUT_S,
            "schema": preset(settings.preset).schema,
            "binddn": settings.bind_dn,
            "deny_null_bind": true,
            "dereference_aliases": "never",
            "userdn": settings.user_dn,
            "userattr": settings.user_attribute.to_ascii_lowercase(),
            "userfilter": settings.user_filter,
            "groupdn": settings.group_dn,
            "groupattr": "cn",
            "groupfilter": settings.group_filter,
            "token_type": "default",
            "token_ttl": TOKEN_TTL_S,
            "token_max_ttl": TOKEN_TTL_S,
        }),
        secret: Some(SecretField {
            name: "bindpass",
            value: bind_password,
        }),
    })
}

/// The URLs as the auth method stores them, without duplicates.
fn urls(given_urls: &[String]) -> Result<Vec<String>, TaskError> {
    input::check_count("URLs", given_urls.len(), URLS_MAX)?;
    let mut urls = Vec::new();
    for given_url in given_urls {
        let url = given_url.trim_end_matches('/').to_ascii_lowercase();
        let authority = url.strip_prefix("ldaps://").or(url.strip_prefix("ldap://"));
        let is_allowed = |character: char| character.is_ascii_alphanumeric() || ".-_:[]".contains(character);
        if !authority.is_some_and(|authority| authority.chars().all(is_allowed)) || host(&url).is_empty() {
            // The URL is not quoted, because it may contain a password.
            return Err(TaskError::invalid(
                "a directory's URL must be ldaps://HOST or, for StartTLS, ldap://HOST, each with an optional :PORT",
            ));
        }
        if !urls.contains(&url) {
            urls.push(url);
        }
    }
    if urls.is_empty() {
        return Err(TaskError::invalid("the directory needs a URL"));
    }
    Ok(urls)
}

fn host(url: &str) -> &str {
    let authority = url.split_once("://").map_or(url, |(_, authority)| authority);
    let parts = authority
        .rsplit_once(':')
        .filter(|(_, port)| !port.ends_with(']'));
    parts.map_or(authority, |(host, _)| host)
}

fn check(settings: &DirectorySettings) -> Result<(), TaskError> {
    // Active Directory also takes `NAME@DOMAIN` for a bind.
    input::check_text("bind DN", &settings.bind_dn)?;
    for (noun, dn) in [("user DN", &settings.user_dn), ("group DN", &settings.group_dn)] {
        input::check_text(noun, dn)?;
        if !dn.contains('=') {
            return Err(input::rejection(
                noun,
                dn,
                "it must look like ou=people,dc=example,dc=org",
            ));
        }
    }
    let attribute = &settings.user_attribute;
    input::check_text("attribute", attribute)?;
    if !attribute
        .chars()
        .all(|character| character.is_ascii_alphanumeric() || character == '-')
    {
        return Err(input::rejection(
            "attribute",
            attribute,
            "it can have letters, digits and `-`",
        ));
    }
    // A filter without the user would match the same entries for everyone, and so make everyone an administrator.
    for (noun, filter, fields) in [
        ("user filter", &settings.user_filter, &[".Username"][..]),
        ("group filter", &settings.group_filter, &[".UserDN", ".Username"]),
    ] {
        input::check_text(noun, filter)?;
        if !fields.iter().any(|field| filter.contains(field)) {
            let reason = format!("it must contain {{{{{}}}}}", fields[0]);
            return Err(input::rejection(noun, filter, &reason));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_one_server() {
        let normalized = |url: &str| urls(&[url.to_owned()]).ok().map(|urls| urls.concat());
        assert_eq!(
            normalized("LDAPS://DC1.example/").as_deref(),
            Some("ldaps://dc1.example")
        );
        assert_eq!([host("ldap://[::1]"), host("ldap://[::1]:389")], ["[::1]"; 2]);
        for url in [
            "ldapi://a",
            "ldap://",
            "ldap://:1",
            "ldap://a,ldap://b",
            "ldap://u:p@a",
            "ldap://a/dc=b",
            "a",
        ] {
            assert_eq!(normalized(url), None, "{url}");
        }
    }
}
