//! The filters on identity and principal.

use crate::{
    invalid,
    location::MOUNT_NOTICES_MAX,
    mounts::{KnownMount, MountDirectory},
    scan::LogSnapshot,
};
use conclave_audit::{PlainRecord, redact_tokens};
use conclave_cluster::{model::Action, state::AuditFilter};
use conclave_proto::{audit_gap::AuditGap, identity::AuditIdentity};
use conclave_service::operations::OperationError;
use conclave_types::{
    grants::Principal,
    name::{Uuid, matches_glob},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

/// The principals that an entry's caller must be one of.
#[derive(Clone)]
pub(crate) enum PrincipalFilter {
    /// By their written form.
    OneOf(BTreeMap<String, Principal>),
    Pattern(String),
}

/// Who must be behind an entry's credential.
#[derive(Clone)]
pub(crate) enum IdentityFilter {
    /// An identity with one of these [index keys](AuditIdentity::index_keys), or this principal.
    Indexed {
        keys: Vec<String>,
        principal: Option<Principal>,
    },
    /// The token with this accessor. The entry that created it matches too.
    Accessor(String),
    /// A pattern for an index key or the principal.
    Pattern(String),
}

/// The prefix of an entity's index key.
pub(crate) const ENTITY: &str = "entity:";
/// The prefix of the index key of the entry that creates a token.
pub(crate) const ACCESSOR: &str = "accessor:";
/// The prefixes of the other index keys.
const KEY_PREFIXES: [&str; 7] = ["user:", "role:", ENTITY, "device:", "key:", "tag:", "secret-id:"];
/// The minimum length of an accessor. It tells one from a name whose prefix was forgotten.
const ACCESSOR_BYTES_MIN: usize = 20;

impl PrincipalFilter {
    pub(crate) fn parse(text: &str) -> Result<Self, OperationError> {
        if text.starts_with('*') {
            return Ok(Self::Pattern(text.to_owned()));
        }
        let principal: Principal = text.parse().map_err(|error| invalid("principal", error))?;
        Ok(match text.contains('*') {
            true => Self::Pattern(text.to_owned()),
            false => Self::one_of([principal]),
        })
    }

    pub(crate) fn one_of(principals: impl IntoIterator<Item = Principal>) -> Self {
        let principals = principals.into_iter();
        Self::OneOf(
            principals
                .map(|principal| (principal.to_string(), principal))
                .collect(),
        )
    }

    pub(crate) fn matches(&self, principal: &str) -> bool {
        match self {
            Self::OneOf(principals) => principals.contains_key(principal),
            Self::Pattern(pattern) => matches_glob(pattern, principal),
        }
    }
}

impl IdentityFilter {
    /// Parses the text without looking up entities. An error does not quote it, because it may be a token.
    pub(crate) fn parse(text: &str) -> Result<Self, OperationError> {
        let accessor = text.strip_prefix(ACCESSOR).unwrap_or(text);
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        if accessor.len() >= ACCESSOR_BYTES_MIN && accessor.bytes().all(is_allowed) && !is_joined_words(text)
            || conclave_types::accessor::vault_token_suffix(accessor).is_some()
        {
            return Ok(Self::Accessor(accessor.to_owned()));
        }
        let principal = text.parse::<Principal>().ok();
        if !text.is_empty()
            && !text.contains([':', '*'])
            && principal.is_none()
            && redact_tokens(text) == text
        {
            return Ok(Self::named(&["user:", "role:"], text));
        }
        let mut names = KEY_PREFIXES.iter().filter_map(|prefix| text.strip_prefix(prefix));
        let is_key = names.any(|name| !name.is_empty());
        if !is_key && principal.is_none() {
            return Err(invalid(
                "identity",
                "must be NAME, user:NAME, role:NAME, entity:ID, entity:NAME, device:NAME, key:NAME, tag:NAME, a principal such \
                 as cn:NAME, or the accessor of a token (not the token itself)",
            ));
        }
        if text.contains('*') {
            return Ok(Self::Pattern(text.to_owned()));
        }
        let mut keys = Vec::from_iter(is_key.then(|| text.to_owned()));
        // Most auth methods store the names of users and roles in lowercase, however they were typed.
        if text.starts_with("user:") || text.starts_with("role:") {
            keys.push(text.to_lowercase());
            keys.dedup();
        }
        Ok(Self::Indexed { keys, principal })
    }

    /// The identities of these kinds that have this name, also in lowercase.
    fn named(prefixes: &[&str], name: &str) -> Self {
        let keys = prefixes.iter().map(|prefix| format!("{prefix}{name}"));
        let mut keys: Vec<String> = keys.flat_map(|key| [key.to_lowercase(), key]).collect();
        keys.dedup();
        Self::Indexed {
            keys,
            principal: None,
        }
    }

    /// Parses a role's path, or a user's `ACCESSOR/NAME`. Also returns the accessors and paths of its auth mounts.
    pub(crate) fn in_auth_mount(text: &str, directory: &MountDirectory) -> Option<(Self, BTreeSet<String>)> {
        let (mut filter, mut names) = (None, BTreeSet::new());
        let mounts = directory.named_by_start_of(text).into_iter();
        for mount in mounts.filter(|mount| mount.is_auth_method()) {
            for (start, prefix) in [
                (format!("{}/", mount.accessor), "user:"),
                (format!("{}role/", mount.full_path()), "role:"),
                (format!("{}certs/", mount.full_path()), "role:"),
                (format!("{}role/", mount.path), "role:"),
                (format!("{}certs/", mount.path), "role:"),
            ] {
                if let Some(name) = text.strip_prefix(&start) {
                    filter = Some(Self::named(&[prefix], name));
                    names.extend([mount.accessor.clone(), mount.path.clone()]);
                }
            }
        }
        Some((filter?, names))
    }

    /// Whether it depends on the identity in entries, which old ones lack.
    pub(crate) fn needs_identities(&self) -> bool {
        match self {
            Self::Indexed { keys, .. } => !keys.is_empty(),
            Self::Accessor(_) => false,
            Self::Pattern(pattern) => KEY_PREFIXES.iter().any(|prefix| pattern.starts_with(prefix)),
        }
    }

    /// Whether a failed login with this name may be one of the identity's. Only a user's or role's name can rule it out.
    pub(crate) fn may_log_in_as(&self, name: &str) -> bool {
        let keys = match self {
            Self::Indexed { keys, .. } => keys.as_slice(),
            Self::Pattern(pattern) => std::slice::from_ref(pattern),
            Self::Accessor(_) => &[],
        };
        keys.iter().any(|key| match key.split_once(':') {
            Some(("user" | "role", pattern)) => matches_glob(&pattern.to_lowercase(), &name.to_lowercase()),
            kind => kind.is_some_and(|(kind, _)| kind == "entity"),
        })
    }

    pub(crate) fn matches(&self, details: &PlainRecord) -> bool {
        let identity = details.identity.as_deref();
        let index_keys = || identity.into_iter().flat_map(AuditIdentity::index_keys);
        match self {
            Self::Indexed { keys, principal } => {
                principal.as_ref().map(Principal::as_str) == Some(details.principal.as_str())
                    || index_keys().any(|key| keys.contains(&key))
            }
            Self::Accessor(accessor) => {
                let issued_accessor = identity.and_then(AuditIdentity::issued_accessor);
                [AuditIdentity::accessor_of(&details.principal), issued_accessor]
                    .contains(&Some(accessor.as_str()))
            }
            Self::Pattern(pattern) => {
                let entities = identity.into_iter().flat_map(AuditIdentity::chain);
                let entities =
                    entities.filter_map(|link| Some(format!("{ENTITY}{}", link.entity_name.as_ref()?)));
                matches_glob(pattern, &details.principal)
                    || index_keys()
                        .chain(entities)
                        .any(|key| matches_glob(pattern, &key))
            }
        }
    }
}

/// Whether `text` is a name such as `checkout-service-production`, which is as long as an accessor.
fn is_joined_words(text: &str) -> bool {
    text.contains(['-', '_'])
        && !text.contains(|character: char| character == ':' || character.is_ascii_uppercase())
        && !Uuid::is_valid(text.as_bytes())
}

/// The index query for the entry that creates the token with this accessor.
pub(crate) fn creation_filter(log: &LogSnapshot, accessor: &str) -> AuditFilter {
    AuditFilter {
        identities: vec![log.keyring.identity(&format!("{ACCESSOR}{accessor}"))],
        actions: vec![Action::Grant, Action::Login],
        ..AuditFilter::default()
    }
}

/// The principal of the token with this accessor, if the live log's index has its creation.
pub(crate) fn principal_of_accessor(log: &LogSnapshot, accessor: &str) -> io::Result<Option<Principal>> {
    if log.view.identities_indexed_since_ms()?.is_none() {
        return Ok(None);
    }
    // The index also lists entries whose identities are unknown. Those are from an upgrade, so they are old.
    let page = log.view.audit(&creation_filter(log, accessor), None, 64, true)?;
    Ok(log.decrypt(&page.records)?.iter().find_map(|entry| {
        let identity = entry.plain.as_ref().ok()?.as_ref()?.identity.as_ref()?;
        let issued_principal = identity.issued.as_ref()?;
        (identity.issued_accessor() == Some(accessor)).then(|| issued_principal.parse().ok())?
    }))
}

/// The gaps of the auth mounts that are not among `names` but may have had the path `text`.
pub(crate) fn moved_auth_mounts(
    text: &str,
    names: &BTreeSet<String>,
    directory: &MountDirectory,
) -> Vec<AuditGap> {
    let candidates = directory.named([text].into_iter());
    if candidates.iter().any(|mount| mount.accessor == text) {
        return Vec::new();
    }
    directory
        .mounts_with_unknown_paths()
        .filter(|mount| mount.path.starts_with("auth/") && !names.contains(&mount.accessor))
        .map(KnownMount::unknown_paths_gap)
        .take(MOUNT_NOTICES_MAX)
        .collect()
}

/// The accessors and paths of the current and deleted auth mounts that `text` names. A path without a namespace matches in
/// all.
pub(crate) fn find_auth_mounts(
    text: &str,
    directory: &MountDirectory,
) -> Result<BTreeSet<String>, OperationError> {
    let name = text.trim_matches('/');
    let (path, auth_path) = (format!("{name}/"), format!("auth/{name}/"));
    let mut mounts = match name.contains('*') {
        true => directory.auth_mounts().collect(),
        false => directory.named([name, &format!("auth/{name}")].into_iter()),
    };
    mounts.retain(|mount| mount.is_auth_method());
    let mounts = mounts.into_iter().filter(|mount| {
        let mut paths = mount.paths();
        paths.any(|mount_path| matches_glob(&path, mount_path) || matches_glob(&auth_path, mount_path))
            || mount.full_path() == path
            || mount.accessor == name
    });
    let names: BTreeSet<String> = mounts
        .flat_map(|mount| [mount.accessor.clone(), mount.path.clone()])
        .collect();
    if names.is_empty() {
        return Err(invalid(
            "auth_mount",
            format!("no current or deleted auth mount matches {text:?}"),
        ));
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_identity_matches_by_key_principal_accessor_or_pattern() {
        let (own, child) = ("A".repeat(24), "B".repeat(24));
        let details: PlainRecord = serde_json::from_value(json!({
            "api": "vault", "format": 2, "node": "n1", "remote": "192.0.2.7:1", "request_id": "r",
            "principal": format!("token:token/{own}"),
            "identity": {
                "issued": format!("token:token/{child}"),
                "created_by": {"user": "ada", "entity_id": "e1", "entity_name": "lovelace"},
            },
        }))
        .unwrap();
        let matches = |text: &str| IdentityFilter::parse(text).unwrap().matches(&details);
        for text in [
            "user:ada",
            "user:Ada",
            "Ada",
            "user:a*",
            "entity:e1",
            "entity:love*",
            "token:token/*",
            &own,
            &child,
        ] {
            assert!(matches(text), "{text}");
        }
        for text in ["user:ad", "role:ada", "cn:ada", "device:ada", &"C".repeat(24)] {
            assert!(!matches(text), "{text}");
        }
    }

    #[test]
    fn a_malformed_identity_is_rejected_without_being_quoted() {
        for text in [
            "",
            "ada*",
            "user:",
            "person:ada",
            "accessor:x",
            "hvs.AAAAAAAAAAAAAAAAAAAAAAAA",
        ] {
            let error = IdentityFilter::parse(text).err().expect(text).to_string();
            assert!(error.contains("identity:") && !error.contains("AAAA"), "{error}");
        }
    }
}
