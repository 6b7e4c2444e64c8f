//! Parses and rewrites query strings.

use super::{
    errors::VaultError,
    fields::{parse_flag, version},
};
use conclave_cluster::model::Version;
use conclave_vault_policy::Operation;
use hyper::Uri;

/// The version that a request selects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum VersionSelector {
    Current,
    Version(Version),
    /// A number too large for any version to have.
    Never,
}

/// The first value of a query parameter.
pub fn parameter(query: Option<&str>, name: &str) -> Option<String> {
    let mut pairs = form_urlencoded::parse(query?.as_bytes());
    pairs.find_map(|(key, value)| (key == name).then(|| value.into_owned()))
}

/// Parses an integer parameter. An empty one is 0.
pub fn number_parameter(query: Option<&str>, name: &'static str) -> Result<Option<i64>, VaultError> {
    let Some(text) = parameter(query, name) else {
        return Ok(None);
    };
    if text.is_empty() {
        return Ok(Some(0));
    }
    text.parse()
        .map(Some)
        .map_err(|_| VaultError::field(name, "it must be a whole number"))
}

/// The operation of a `GET`: read, list, scan or help.
pub fn parse_operation(query: Option<&str>) -> Result<Operation, VaultError> {
    let Some(query) = query else {
        return Ok(Operation::Read);
    };
    if parameter(Some(query), "help").is_some_and(|help| !help.is_empty()) {
        return Ok(Operation::Help);
    }
    match (
        flag_parameter(Some(query), "list")?,
        flag_parameter(Some(query), "scan")?,
    ) {
        (true, true) => Err(VaultError::field("scan", "it cannot be used together with list")),
        (true, false) => Ok(Operation::List),
        (false, true) => Ok(Operation::Scan),
        (false, false) => Ok(Operation::Read),
    }
}

/// Parses a boolean parameter. A missing one is false.
pub fn flag_parameter(query: Option<&str>, name: &'static str) -> Result<bool, VaultError> {
    let text = parameter(query, name).unwrap_or_default();
    parse_flag(&text).ok_or_else(|| VaultError::field(name, "it must be true or false"))
}

/// Parses the `version` parameter. 0 and negative numbers select the current version.
pub fn version_parameter(query: Option<&str>) -> Result<VersionSelector, VaultError> {
    let number = number_parameter(query, "version")?.unwrap_or(0);
    Ok(match version(number) {
        _ if number <= 0 => VersionSelector::Current,
        Some(version) => VersionSelector::Version(version),
        None => VersionSelector::Never,
    })
}

/// Removes the `list` and `scan` parameters.
pub fn without_listing(query: &str) -> String {
    let pairs = form_urlencoded::parse(query.as_bytes());
    let pairs = pairs.filter(|(name, _)| !matches!(name.as_ref(), "list" | "scan"));
    form_urlencoded::Serializer::new(String::new())
        .extend_pairs(pairs)
        .finish()
}

/// Replaces the `limit` parameter.
pub fn with_limit(uri: &Uri, limit: u64) -> Result<Uri, VaultError> {
    let pairs = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
    let pairs = pairs.filter(|(name, _)| name != "limit");
    let query = form_urlencoded::Serializer::new(String::new())
        .extend_pairs(pairs)
        .append_pair("limit", &limit.to_string())
        .finish();
    let mut parts = uri.clone().into_parts();
    let path_and_query = format!("{}?{query}", uri.path());
    let too_long = |_| VaultError::field("after", "it is too long");
    parts.path_and_query = Some(path_and_query.parse().map_err(too_long)?);
    Ok(Uri::from_parts(parts).expect("only the query was replaced"))
}

#[cfg(test)]
mod tests {
    use super::{super::fields::tests::invalid_field, *};

    #[test]
    fn a_query_names_a_version() {
        let named = |query| version_parameter(Some(query)).unwrap();
        let two = Version::new(2).unwrap();
        assert_eq!(version_parameter(None).unwrap(), VersionSelector::Current);
        for (query, expected) in [
            ("version=2", VersionSelector::Version(two)),
            ("x=1&version=2&version=3", VersionSelector::Version(two)),
            ("version=0", VersionSelector::Current),
            ("version=-1", VersionSelector::Current),
            ("version=", VersionSelector::Current),
            ("version=4294967296", VersionSelector::Never),
        ] {
            assert_eq!(named(query), expected, "{query}");
        }
        assert_eq!(
            invalid_field(version_parameter(Some("version=two")).unwrap_err()),
            "version"
        );
    }

    #[test]
    fn a_query_selects_the_operation() {
        for (query, expected) in [
            (None, Operation::Read),
            (Some("version=1&list=false"), Operation::Read),
            (Some("list=true"), Operation::List),
            (Some("after=a&scan=1"), Operation::Scan),
            (Some("list=true&help=1"), Operation::Help),
            (Some("help="), Operation::Read),
        ] {
            assert_eq!(parse_operation(query).unwrap(), expected, "{query:?}");
        }
        assert_eq!(
            invalid_field(parse_operation(Some("list=perhaps")).unwrap_err()),
            "list"
        );
        assert_eq!(
            invalid_field(parse_operation(Some("list=true&scan=true")).unwrap_err()),
            "scan"
        );
    }

    #[test]
    fn rewriting_a_query_keeps_other_parameters() {
        assert_eq!(
            without_listing("list=true&after=a%20b&limit=2"),
            "after=a+b&limit=2"
        );
        let with = |uri: &str| with_limit(&uri.parse().unwrap(), 7).unwrap().to_string();
        assert_eq!(
            with("/secret/metadata/a%2Fb?list=true&limit=9"),
            "/secret/metadata/a%2Fb?list=true&limit=7"
        );
        assert_eq!(with("/a?limit=9&other=1"), "/a?other=1&limit=7");
        assert_eq!(with("/secret/metadata/"), "/secret/metadata/?limit=7");
    }
}
