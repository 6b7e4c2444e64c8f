//! The parser of canonical secret URIs: `provider[+engine]://mount/path[#fragment][?version=N]`.
//!
//! It follows the official parser (PyPI's `secrets-sdk`) and uses its error codes, but is stricter in three
//! ways: `version` is the only parameter, it must be a version number, and a path must not end in a line
//! break.

use conclave_cluster::model::Version;
use std::fmt;

/// A valid secret URI.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct SecretUri {
    /// The kind of store.
    pub(super) provider: Provider,
    /// The first path segment, which selects the store.
    pub(super) mount: String,
    /// The rest of the path, which is the secret's name. Empty for the whole store.
    pub(super) path: String,
    /// The field of the secret, or `None` for the whole secret.
    pub(super) fragment: Option<String>,
    /// The version, or `None` for the active one.
    pub(super) version: Option<Version>,
}

/// What a URI's scheme names.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Provider {
    /// A KV version 2 mount. The scheme is `openbao` or `hashicorp`, with or without `+kv2`.
    Objects { name: &'static str, has_engine: bool },
    /// The development store.
    Yaml,
}

/// Why a URI was rejected. The message quotes nothing but the scheme.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct UriError {
    pub(super) code: UriCode,
    pub(super) reason: String,
}

/// The official parser's error codes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum UriCode {
    IllegalSegment,
    InvalidWildcard,
    UnsupportedEngine,
    AmbiguousQuery,
    DoubleMountSource,
    TenantMountMismatch,
    /// A provider that the parser knows and this cluster does not have.
    NotServed,
}

/// The providers that the official parser knows, each with its engines.
const PROVIDERS: [(&str, &[&str]); 6] = [
    ("openbao", &["kv2"]),
    ("hashicorp", &["kv2"]),
    ("db", &["cred", "db"]),
    ("bootstrap", &[]),
    ("file", &[]),
    ("yaml", &[]),
];

/// The maximum length of a URI. It is longer than any valid name.
const BYTES_MAX: usize = 4096;

impl SecretUri {
    pub(super) fn parse(text: &str) -> Result<Self, UriError> {
        if text.len() > BYTES_MAX {
            let reason = format!("the URI has more than {BYTES_MAX} bytes");
            return Err(UriCode::IllegalSegment.with_reason(reason));
        }
        let illegal = |reason: &str| UriCode::IllegalSegment.with_reason(reason);
        let (scheme, rest) = text
            .split_once("://")
            .ok_or_else(|| illegal("the URI must start with a scheme, such as openbao+kv2://"))?;
        let provider = Provider::parse(scheme)?;
        let (before_query, query) = rest
            .split_once('?')
            .map_or((rest, None), |(before_query, query)| (before_query, Some(query)));
        let (path, fragment) = before_query
            .split_once('#')
            .map_or((before_query, None), |(path, key)| (path, Some(key)));
        if fragment.is_some_and(|fragment| fragment.contains('#')) {
            return Err(illegal("the URI must not have more than one fragment"));
        }
        let parameters = parse_query(query.unwrap_or_default())?;
        let (mount, path) = split_mount(path)?;
        // The official parser's checks come first, so that its error codes take precedence.
        let version = parse_version(&parameters)?;
        Ok(Self {
            provider: provider?,
            mount,
            path,
            fragment: fragment
                .filter(|fragment| !fragment.is_empty())
                .map(ToOwned::to_owned),
            version,
        })
    }

    /// The secret's normalized URI, for policies and audit entries. Without normalization, a caller could
    /// bypass a denial by spelling the URI differently.
    pub(super) fn resource(&self) -> String {
        let provider = match self.provider {
            Provider::Objects { .. } => Provider::Objects {
                name: "openbao",
                has_engine: true,
            },
            Provider::Yaml => Provider::Yaml,
        };
        let secret_uri = self.without_fragment();
        Self {
            provider,
            ..secret_uri
        }
        .to_string()
    }

    /// This URI without its fragment and version.
    pub(super) fn without_fragment(&self) -> Self {
        Self {
            fragment: None,
            version: None,
            ..self.clone()
        }
    }

    /// The URI of the whole development store, which has no mounts.
    pub(super) fn yaml_root() -> Self {
        Self {
            provider: Provider::Yaml,
            mount: String::new(),
            path: String::new(),
            fragment: None,
            version: None,
        }
    }

    /// The URI of another secret in the same store.
    pub(super) fn with_path(&self, path: &str) -> Self {
        Self {
            path: path.to_owned(),
            ..self.without_fragment()
        }
    }
}

impl fmt::Display for SecretUri {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.provider, self.mount)?;
        if !self.path.is_empty() {
            write!(f, "/{}", self.path)?;
        }
        if let Some(fragment) = &self.fragment {
            write!(f, "#{fragment}")?;
        }
        match self.version {
            Some(version) => write!(f, "?version={version}"),
            None => Ok(()),
        }
    }
}

impl Provider {
    /// Parses a scheme. The outer error means that it is invalid. The inner error means that the provider is
    /// known but unsupported, and is reported only if the rest of the URI is valid.
    fn parse(scheme: &str) -> Result<Result<Self, UriError>, UriError> {
        // In a query a `+` stands for a space.
        let scheme = scheme.to_ascii_lowercase().replace(' ', "+");
        if scheme.is_empty() {
            return Err(UriCode::IllegalSegment.with_reason("the URI's scheme is empty"));
        }
        let (name, engine) = scheme.split_once('+').unwrap_or((&scheme, ""));
        let provider = PROVIDERS.iter().find(|(provider_name, _)| *provider_name == name);
        let Some((name, engines)) = provider else {
            let reason = "the URI's scheme names an unknown provider; use openbao+kv2://";
            return Err(UriCode::UnsupportedEngine.with_reason(reason));
        };
        if !engine.is_empty() && !engines.contains(&engine) {
            let reason = format!("{name} has no such engine; use openbao+kv2://");
            return Err(UriCode::UnsupportedEngine.with_reason(reason));
        }
        Ok(match *name {
            "openbao" | "hashicorp" => Ok(Self::Objects {
                name,
                has_engine: !engine.is_empty(),
            }),
            "yaml" => Ok(Self::Yaml),
            name => Err(UriCode::NotServed.with_reason(format!(
                "the provider {name}:// is not supported; use openbao+kv2://"
            ))),
        })
    }
}

impl fmt::Display for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Objects {
                name,
                has_engine: true,
            } => write!(f, "{name}+kv2"),
            Self::Objects { name, .. } => f.write_str(name),
            Self::Yaml => f.write_str("yaml"),
        }
    }
}

impl UriCode {
    pub(super) fn with_reason(self, reason: impl Into<String>) -> UriError {
        UriError {
            code: self,
            reason: reason.into(),
        }
    }

    /// The code in error responses.
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::IllegalSegment => "ILLEGAL_SEGMENT",
            Self::InvalidWildcard => "INVALID_WILDCARD",
            Self::UnsupportedEngine => "UNSUPPORTED_ENGINE",
            Self::AmbiguousQuery => "AMBIGUOUS_QUERY",
            Self::DoubleMountSource => "DOUBLE_MOUNT_SOURCE",
            Self::TenantMountMismatch => "TENANT_MOUNT_MISMATCH",
            Self::NotServed => "NOT_IMPLEMENTED",
        }
    }
}

/// Parses a URI's query. Rejects repeated parameters and `mount`.
fn parse_query(query: &str) -> Result<Vec<(&str, &str)>, UriError> {
    let mut parameters: Vec<(&str, &str)> = Vec::new();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        if parameters.iter().any(|(existing_name, _)| *existing_name == name) {
            return Err(UriCode::AmbiguousQuery.with_reason("the URI has a repeated parameter"));
        }
        parameters.push((name, value));
    }
    if parameters.iter().any(|(name, _)| *name == "mount") {
        let reason = "the mount must be the first segment of the URI's path, not a parameter";
        return Err(UriCode::DoubleMountSource.with_reason(reason));
    }
    Ok(parameters)
}

/// The `version` parameter. Any other parameter is rejected.
fn parse_version(parameters: &[(&str, &str)]) -> Result<Option<Version>, UriError> {
    let ambiguous = |reason: &str| UriCode::AmbiguousQuery.with_reason(reason);
    let value = match parameters {
        [] => return Ok(None),
        [("version", value)] => value,
        _ => return Err(ambiguous("`version` is the only parameter that a URI may have")),
    };
    if value.contains('#') {
        return Err(ambiguous(
            "the URI's fragment must come before its version: path#key?version=1",
        ));
    }
    let is_number = value.bytes().all(|byte| byte.is_ascii_digit());
    let version = is_number
        .then(|| value.parse().ok().and_then(Version::new))
        .flatten();
    version
        .map(Some)
        .ok_or_else(|| ambiguous("the version must be a number from 1 to 4294967295"))
}

/// Splits a path into the mount and the path within it.
fn split_mount(path: &str) -> Result<(String, String), UriError> {
    let illegal = |reason: &str| UriCode::IllegalSegment.with_reason(reason);
    if path.contains("..") || path.to_ascii_lowercase().contains("%2f") {
        return Err(illegal("the URI's path must not contain .. or %2f"));
    }
    let path = path.strip_suffix('/').unwrap_or(path);
    if path.is_empty() {
        return Err(illegal(
            "the URI must name a mount, as in openbao+kv2://secret/app/api",
        ));
    }
    if path.split('/').any(str::is_empty) {
        return Err(illegal("the URI's path has an empty segment"));
    }
    for part in path.split('/') {
        if part.contains('*') {
            return Err(UriCode::InvalidWildcard
                .with_reason("the URI must name one secret; the wildcard * is not allowed"));
        }
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
        if !part.bytes().all(is_allowed) {
            return Err(illegal(
                "the segments of the URI's path may contain only letters, digits and . _ -",
            ));
        }
    }
    let (mount, rest) = path.split_once('/').unwrap_or((path, ""));
    Ok((mount.to_owned(), rest.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn error_code(text: &str) -> Option<&'static str> {
        SecretUri::parse(text).err().map(|error| error.code.as_str())
    }

    #[test]
    fn a_uri_is_parsed_and_formatted() {
        let uri =
            SecretUri::parse("OpenBao KV2://secret/app/api/#token?version=3").expect("the URI is valid");
        assert_eq!((uri.mount.as_str(), uri.path.as_str()), ("secret", "app/api"));
        assert_eq!(
            (uri.fragment.as_deref(), uri.version),
            (Some("token"), Version::new(3))
        );
        assert_eq!(uri.to_string(), "openbao+kv2://secret/app/api#token?version=3");
        assert_eq!(uri.without_fragment().to_string(), "openbao+kv2://secret/app/api");
        for same in [
            "hashicorp+kv2://secret/a",
            "hashicorp://secret/a#b c",
            "yaml://app/a",
            "openbao://secret",
        ] {
            assert_eq!(
                SecretUri::parse(same).expect("the URI is valid").to_string(),
                same
            );
        }
    }

    #[test]
    fn a_secret_has_one_name_for_policies() {
        for same in [
            "openbao+kv2://secret/app/api",
            "hashicorp://secret/app/api/#token",
            "OPENBAO://secret/app/api?version=3",
        ] {
            let uri = SecretUri::parse(same).expect("the URI is valid");
            assert_eq!(uri.resource(), "openbao+kv2://secret/app/api");
        }
    }

    #[test]
    fn errors_have_the_official_parsers_codes() {
        for (text, expected) in [
            ("secret/app", "ILLEGAL_SEGMENT"),
            ("://secret/app", "ILLEGAL_SEGMENT"),
            ("vault://secret/app", "UNSUPPORTED_ENGINE"),
            ("openbao+kv1://secret/app", "UNSUPPORTED_ENGINE"),
            ("yaml+kv2://secret/app", "UNSUPPORTED_ENGINE"),
            ("db+cred://secret/app", "NOT_IMPLEMENTED"),
            ("file://secret/../app", "ILLEGAL_SEGMENT"),
            ("openbao://", "ILLEGAL_SEGMENT"),
            ("openbao:///app", "ILLEGAL_SEGMENT"),
            ("openbao://secret//app", "ILLEGAL_SEGMENT"),
            ("openbao://secret/app//", "ILLEGAL_SEGMENT"),
            ("openbao://secret/a%2Fb", "ILLEGAL_SEGMENT"),
            ("openbao://secret/a..b", "ILLEGAL_SEGMENT"),
            ("openbao://secret/a b", "ILLEGAL_SEGMENT"),
            ("openbao://secret/a*", "INVALID_WILDCARD"),
            ("openbao://secret/a#b#c", "ILLEGAL_SEGMENT"),
            ("openbao://secret/a?version=1&version=2", "AMBIGUOUS_QUERY"),
            ("openbao://secret/a?mount=other", "DOUBLE_MOUNT_SOURCE"),
            ("openbao://secret/a?version=1#b", "AMBIGUOUS_QUERY"),
            ("openbao://secret/a?version=0", "AMBIGUOUS_QUERY"),
            ("openbao://secret/a?version=%2B1", "AMBIGUOUS_QUERY"),
            ("openbao://secret/a?ttl=1", "AMBIGUOUS_QUERY"),
        ] {
            assert_eq!(error_code(text), Some(expected), "{text}");
        }
        assert_eq!(
            error_code(&format!("openbao://secret/{}", "a".repeat(BYTES_MAX))),
            Some("ILLEGAL_SEGMENT")
        );
    }

    proptest! {
        #[test]
        fn parsed_uris_round_trip(text in "(openbao|hashicorp|yaml)(\\+kv2)?://[a-c./*#?%=&-]{0,12}") {
            if let Ok(uri) = SecretUri::parse(&text) {
                prop_assert_eq!(SecretUri::parse(&uri.to_string()), Ok(uri));
            }
        }
    }
}
