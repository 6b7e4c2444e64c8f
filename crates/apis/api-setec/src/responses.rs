//! The response bodies of the setec API, as Go's `encoding/json` writes them: `{"Value":"…","Version":15}`,
//! `{"Name":"…","Versions":[1,2],"ActiveVersion":2}`, lists, integers and `null`.

use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_api::ApiResponse;
use conclave_cluster::model::{Version, VersionState};
use conclave_service::operations::{ListedSecret, SecretInfo, SecretValue};
use hyper::StatusCode;
use serde::Serialize;
use zeroize::Zeroizing;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Info<'a> {
    name: &'a str,
    versions: Vec<u32>,
    active_version: u32,
}

/// A secret's value.
pub(super) fn value(value: &SecretValue) -> ApiResponse {
    write_value(value.value.as_bytes(), value.version)
}

/// A secret's metadata.
pub(super) fn info(info: &SecretInfo) -> ApiResponse {
    let view = to_info(info.name.name.as_str(), info.held_versions(), info.active);
    ApiResponse::json(StatusCode::OK, &view)
}

/// A secret's metadata for the Go client, whose keyring reads every listed version and fails if one is unreadable.
///
/// `ActiveVersion` is always listed: a keyring without it would panic in `Active`, which is worse than that error. That includes 0,
/// which `get` reads as the active version and so does not find. It comes first, so that no read limit is used up.
pub(super) fn keyring_info(info: &SecretInfo) -> ApiResponse {
    let versions = info
        .versions
        .iter()
        .filter(|view| view.state == VersionState::Enabled || info.active == Some(view.version))
        .map(|view| view.version);
    let mut view = to_info(info.name.name.as_str(), versions, info.active);
    if info.active.is_none() {
        view.versions.insert(0, 0);
    }
    ApiResponse::json(StatusCode::OK, &view)
}

/// Metadata of several secrets.
pub(super) fn list(secrets: &[ListedSecret]) -> ApiResponse {
    let infos = secrets
        .iter()
        .map(|ListedSecret { name, versions }| to_info(name.as_str(), versions.numbers(), versions.active()));
    ApiResponse::json(StatusCode::OK, &infos.collect::<Vec<_>>())
}

/// A version's number.
pub(super) fn version(version: Version) -> ApiResponse {
    ApiResponse::json(StatusCode::OK, &version.get())
}

/// The response of a method without a result.
pub(super) fn null() -> ApiResponse {
    ApiResponse::json(StatusCode::OK, &())
}

fn to_info(name: &str, versions: impl Iterator<Item = Version>, active: Option<Version>) -> Info<'_> {
    Info {
        name,
        versions: versions.map(Version::get).collect(),
        active_version: active.map_or(0, Version::get),
    }
}

/// Writes into a buffer that never reallocates, so that no copy of the value escapes zeroization.
fn write_value(value: &[u8], version: Version) -> ApiResponse {
    let encoded_bytes = value.len().div_ceil(3) * 4;
    let mut body = Zeroizing::new(Vec::with_capacity(encoded_bytes + 64));
    body.extend_from_slice(b"{\"Value\":\"");
    let start = body.len();
    body.resize(start + encoded_bytes, 0);
    STANDARD
        .encode_slice(value, &mut body[start..])
        .expect("the buffer fits padded base64");
    body.extend_from_slice(format!("\",\"Version\":{version}}}").as_bytes());
    ApiResponse::json_bytes(StatusCode::OK, body)
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_cluster::{command::VersionView, model::EndAction};
    use conclave_service::operations::VersionRanges;
    use conclave_types::name::FullName;
    use proptest::prelude::*;

    fn text(response: &ApiResponse) -> &str {
        std::str::from_utf8(response.body()).unwrap()
    }

    fn secret(states: &[VersionState], active: Option<u32>) -> SecretInfo {
        let version = |number: usize| Version::new(number as u32).unwrap();
        SecretInfo {
            name: FullName::setec("a\"<é").unwrap(),
            active: active.and_then(Version::new),
            made_ms: 0,
            changed_ms: 0,
            versions: states
                .iter()
                .enumerate()
                .map(|(position, state)| VersionView {
                    version: version(position + 1),
                    state: *state,
                    made_ms: 0,
                    changed_ms: 0,
                    expires_ms: None,
                    disclosures_left: None,
                    on_end: EndAction::Disable,
                    metadata: None,
                })
                .collect(),
        }
    }

    #[test]
    fn responses_match_the_documentation() {
        let version = Version::new(15).unwrap();
        assert_eq!(
            text(&write_value(b"hello, world", version)),
            r#"{"Value":"aGVsbG8sIHdvcmxk","Version":15}"#
        );
        assert_eq!(text(&write_value(b"", version)), r#"{"Value":"","Version":15}"#);
        assert_eq!(text(&super::version(version)), "15");
        assert_eq!(text(&null()), "null");
        assert_eq!(text(&list(&[])), "[]");
        let states = [
            VersionState::Enabled,
            VersionState::Destroyed,
            VersionState::Disabled,
        ];
        assert_eq!(
            text(&info(&secret(&states, Some(1)))),
            r#"{"Name":"a\"<é","Versions":[1,3],"ActiveVersion":1}"#
        );
        assert_eq!(
            text(&list(&[ListedSecret {
                name: secret(&[], None).name.name,
                versions: VersionRanges::default(),
            }])),
            r#"[{"Name":"a\"<é","Versions":[],"ActiveVersion":0}]"#
        );
    }

    #[test]
    fn a_keyring_gets_the_readable_versions_and_the_active_one() {
        let states = [
            VersionState::Enabled,
            VersionState::Disabled,
            VersionState::Deleted { until_ms: None },
            VersionState::Disabled,
        ];
        assert_eq!(
            text(&keyring_info(&secret(&states, Some(1)))),
            r#"{"Name":"a\"<é","Versions":[1],"ActiveVersion":1}"#
        );
        assert_eq!(
            text(&keyring_info(&secret(&states, Some(4)))),
            r#"{"Name":"a\"<é","Versions":[1,4],"ActiveVersion":4}"#
        );
        assert_eq!(
            text(&keyring_info(&secret(&states, None))),
            r#"{"Name":"a\"<é","Versions":[0,1],"ActiveVersion":0}"#
        );
    }

    proptest! {
        #[test]
        fn values_are_read_back_as_json(bytes: Vec<u8>, number in 1_u32..) {
            let answer = write_value(&bytes, Version::new(number).unwrap());
            let json: serde_json::Value = serde_json::from_slice(answer.body()).unwrap();
            prop_assert_eq!(json["Version"].as_u64(), Some(number.into()));
            prop_assert_eq!(STANDARD.decode(json["Value"].as_str().unwrap()).unwrap(), bytes);
        }
    }
}
