//! The versioning settings that a secret's metadata and a mount's configuration share: `max_versions`,
//! `cas_required` and `delete_version_after`.

use conclave_vault::{
    errors::VaultError,
    fields::{Field, Fields, Kind, codec::Codec, field},
    times,
};
use serde_json::{Value, json};
use std::time::Duration;

pub(super) const FIELDS: [Field; 3] = [
    field(
        MAX_VERSIONS,
        Kind::Integer,
        "How many versions are retained; 0 means unset.",
    ),
    field(
        CAS_REQUIRED,
        Kind::Flag,
        "Whether each write needs the `cas` option.",
    ),
    field(
        DELETE_VERSION_AFTER,
        Kind::Duration,
        "How long after its creation a version is deleted; 0 means never.",
    ),
];

const MAX_VERSIONS: &str = "max_versions";
const CAS_REQUIRED: &str = "cas_required";
const DELETE_VERSION_AFTER: &str = "delete_version_after";
pub(super) const METADATA_CAS_REQUIRED: &str = "metadata_cas_required";

/// The versioning settings in a request. `None` means that a field is not set.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(super) struct VersioningRequest {
    /// `Some(None)` removes the limit.
    pub(super) keep_versions: Option<Option<u32>>,
    pub(super) check_and_set_required: Option<bool>,
    pub(super) lifetime_ms: Option<Option<u64>>,
}

impl VersioningRequest {
    pub(super) fn parse(fields: &Fields) -> Result<Self, VaultError> {
        Ok(Self {
            keep_versions: VersionLimit::parse(fields, MAX_VERSIONS)?,
            check_and_set_required: fields.flag(CAS_REQUIRED)?,
            lifetime_ms: Lifetime::parse(fields, DELETE_VERSION_AFTER)?,
        })
    }
}

/// A number of versions, where 0 means that none is set.
pub(super) struct VersionLimit;

impl Codec for VersionLimit {
    type Stored = Option<u32>;

    const KIND: Kind = Kind::Integer;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<Option<u32>>, VaultError> {
        match fields.integer(name)?.map(u32::try_from) {
            None => Ok(None),
            Some(Ok(number)) => Ok(Some((number > 0).then_some(number))),
            Some(Err(_)) => Err(VaultError::field(
                name,
                "it must be a number from 0 to 4294967295",
            )),
        }
    }

    fn render(max_versions: &Option<u32>) -> Value {
        json!(max_versions.unwrap_or(0))
    }
}

/// A version's lifetime in milliseconds, where 0 means that none is set. Rendered as Go writes durations.
pub(super) struct Lifetime;

impl Codec for Lifetime {
    type Stored = Option<u64>;

    const KIND: Kind = Kind::Duration;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<Option<u64>>, VaultError> {
        match fields.duration(name)? {
            None => Ok(None),
            Some((true, _)) => Err(VaultError::field(name, "it must not be negative")),
            Some((false, lifetime)) => {
                let ms = u64::try_from(lifetime.as_millis()).unwrap_or(u64::MAX);
                Ok(Some((ms > 0).then_some(ms)))
            }
        }
    }

    fn render(lifetime_ms: &Option<u64>) -> Value {
        json!(times::format_duration(Duration::from_millis(
            lifetime_ms.unwrap_or(0)
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versioning_settings_are_parsed_and_bounded() {
        let read = |body: &str| {
            let fields = Fields::read(body.as_bytes()).expect("the body is a JSON object");
            VersioningRequest::parse(&fields)
        };
        let all = r#"{"max_versions":3,"cas_required":true,"delete_version_after":"90s"}"#;
        let rules = VersioningRequest {
            keep_versions: Some(Some(3)),
            check_and_set_required: Some(true),
            lifetime_ms: Some(Some(90_000)),
        };
        assert_eq!(read(all).unwrap(), rules);
        let none = VersioningRequest {
            keep_versions: Some(None),
            check_and_set_required: None,
            lifetime_ms: Some(None),
        };
        assert_eq!(
            read(r#"{"max_versions":0,"delete_version_after":"0s"}"#).unwrap(),
            none
        );
        assert_eq!(read("{}").unwrap(), VersioningRequest::default());
        for (field, value) in [
            (MAX_VERSIONS, "-1"),
            (MAX_VERSIONS, "\"many\""),
            (CAS_REQUIRED, "\"perhaps\""),
            (DELETE_VERSION_AFTER, "\"-1s\""),
            (DELETE_VERSION_AFTER, "\"soon\""),
            (DELETE_VERSION_AFTER, "[1]"),
        ] {
            let refused = read(&format!(r#"{{"{field}":{value}}}"#));
            assert!(
                matches!(&refused, Err(VaultError::Field { name, .. }) if *name == field),
                "{field} {value}"
            );
        }
    }
}
