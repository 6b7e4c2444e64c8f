//! The JSON responses for secrets and versions. They always have all fields, in the same order as Scaleway's,
//! with `null` for absent values.

use super::{
    ephemeral::{EphemeralPolicy, EphemeralProperties},
    location::Location,
    time_text::format_time,
    types::SecretType,
};
use conclave_api::ApiResponse;
use conclave_cluster::model::{SecretId, SecretSettings, VersionState};
use conclave_service::operations::{SecretDetails, SecretFacts, SoftDelete, VersionFacts};
use conclave_types::name::{Folder, SecretName, Uuid};
use hyper::StatusCode;
use serde::Serialize;
use std::sync::Arc;

/// The facts about a secret that a response needs, from either a lookup or a listing.
pub(super) struct SecretSummary<'a> {
    pub(super) secret: SecretId,
    pub(super) name: &'a SecretName,
    pub(super) created_ms: u64,
    pub(super) updated_ms: u64,
    pub(super) version_count: usize,
    pub(super) settings: &'a SecretSettings,
    pub(super) deletion: Option<SoftDelete>,
    pub(super) description: &'a str,
    pub(super) tags: Vec<&'a str>,
    pub(super) kind: &'a str,
    pub(super) used_by: &'a [String],
}

/// A secret in a response.
#[derive(Serialize)]
pub(super) struct Secret<'a> {
    id: Uuid,
    project_id: Uuid,
    name: &'a str,
    status: &'static str,
    created_at: String,
    updated_at: String,
    tags: Vec<&'a str>,
    version_count: usize,
    description: &'a str,
    managed: bool,
    #[serde(rename = "type")]
    secret_type: &'static str,
    protected: bool,
    path: String,
    ephemeral_policy: Option<EphemeralPolicy>,
    used_by: &'a [String],
    deletion_requested_at: Option<String>,
    key_id: Option<&'static str>,
    region: Arc<str>,
}

/// A version in a response.
#[derive(Serialize)]
pub(super) struct Version<'a> {
    revision: u32,
    secret_id: Uuid,
    status: &'static str,
    created_at: String,
    updated_at: String,
    deleted_at: Option<String>,
    description: &'a str,
    latest: bool,
    ephemeral_properties: Option<EphemeralProperties>,
    deletion_requested_at: Option<String>,
    region: Arc<str>,
}

impl<'a> From<&'a SecretDetails> for SecretSummary<'a> {
    fn from(details: &'a SecretDetails) -> Self {
        let secret = &details.secret;
        Self {
            secret: secret.secret,
            name: &secret.name.name,
            created_ms: secret.made_ms,
            updated_ms: secret.updated_ms(),
            version_count: details.version_count(),
            settings: &secret.settings,
            deletion: secret.deletion,
            description: &secret.metadata.description,
            tags: secret.metadata.tags.iter().map(String::as_str).collect(),
            kind: &secret.metadata.kind,
            used_by: &secret.metadata.used_by,
        }
    }
}

impl<'a> Secret<'a> {
    /// `None` if the secret's name cannot be expressed as a Scaleway path and name.
    pub(super) fn new(location: &Location, summary: SecretSummary<'a>) -> Option<Self> {
        let (folder, name) = Folder::of(summary.name)?;
        Some(Self {
            id: uuid(summary.secret),
            project_id: location.project_id,
            name,
            status: "ready",
            created_at: format_time(summary.created_ms),
            updated_at: format_time(summary.updated_ms),
            tags: summary.tags,
            version_count: summary.version_count,
            description: summary.description,
            managed: false,
            secret_type: SecretType::from_kind(summary.kind).as_str(),
            protected: summary.settings.protected,
            path: folder.to_string(),
            ephemeral_policy: EphemeralPolicy::from_settings(summary.settings),
            used_by: summary.used_by,
            deletion_requested_at: summary.deletion.map(|deletion| format_time(deletion.since_ms)),
            key_id: None,
            region: location.region.clone(),
        })
    }
}

impl<'a> Version<'a> {
    pub(super) fn new(
        location: &Location,
        secret: &SecretFacts,
        version: &'a VersionFacts,
        is_latest: bool,
    ) -> Self {
        let since_ms = version.hidden_ms.unwrap_or(version.changed_ms);
        let deletion = secret.deletion.map(|deletion| deletion.since_ms);
        let (status, deleted_ms, requested_ms) = match (version.state, deletion) {
            (VersionState::Destroyed, _) => ("deleted", Some(since_ms), None),
            (VersionState::Deleted { .. } | VersionState::DeletedDisabled { .. }, _) => {
                ("scheduled_for_deletion", None, Some(since_ms))
            }
            (_, Some(deletion_ms)) => ("scheduled_for_deletion", None, Some(deletion_ms)),
            (VersionState::Enabled, None) if version.unavailable.is_none() => ("enabled", None, None),
            (VersionState::Enabled | VersionState::Disabled, None) => ("disabled", None, None),
        };
        Self {
            revision: version.version.get(),
            secret_id: uuid(secret.secret),
            status,
            created_at: format_time(version.made_ms),
            updated_at: format_time(version.updated_ms()),
            deleted_at: deleted_ms.map(format_time),
            description: &version.metadata.description,
            latest: is_latest,
            ephemeral_properties: EphemeralProperties::from_version(version),
            deletion_requested_at: requested_ms.map(format_time),
            region: location.region.clone(),
        }
    }

    /// The `status` field, such as `enabled`.
    pub(super) fn status(&self) -> &'static str {
        self.status
    }
}

/// A 200 response with a JSON body.
pub(super) fn json_response(body: &impl Serialize) -> ApiResponse {
    ApiResponse::json(StatusCode::OK, body)
}

/// A 204 response.
pub(super) fn no_content() -> ApiResponse {
    ApiResponse::empty(StatusCode::NO_CONTENT)
}

/// A secret's ID as a UUID.
pub(super) const fn uuid(SecretId(bytes): SecretId) -> Uuid {
    Uuid::from_bytes(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_types::name::StorePath;

    fn test_location() -> Location {
        let project = Uuid::from_bytes([0x11; 16]);
        Location {
            project_id: project,
            region: "fr-par".into(),
            store: StorePath::setec(),
            organization_id: project,
        }
    }

    fn render_secret(name: &str, settings: &SecretSettings, deletion: Option<SoftDelete>) -> Option<String> {
        let name = SecretName::new(name).expect("the input is valid");
        let known = SecretSummary {
            secret: SecretId([0xab; 16]),
            name: &name,
            created_ms: 1_767_225_600_000,
            updated_ms: 1_767_225_601_050,
            version_count: 2,
            settings,
            deletion,
            description: "",
            tags: vec!["b", "a"],
            kind: "",
            used_by: &[],
        };
        let secret = Secret::new(&test_location(), known)?;
        Some(String::from_utf8(json_response(&secret).body().to_vec()).expect("the body is JSON"))
    }

    /// The fields, their order and their empty values match recorded responses of Scaleway's service.
    #[test]
    fn a_secret_has_all_fields_in_the_real_services_order() {
        let plain = r#"{"id":"abababab-abab-abab-abab-abababababab","project_id":"11111111-1111-1111-1111-111111111111","name":"c","status":"ready","created_at":"2026-01-01T00:00:00.000000Z","updated_at":"2026-01-01T00:00:01.050000Z","tags":["b","a"],"version_count":2,"description":"","managed":false,"type":"opaque","protected":false,"path":"/a/b","ephemeral_policy":null,"used_by":[],"deletion_requested_at":null,"key_id":null,"region":"fr-par"}"#;
        assert_eq!(
            render_secret("a/b/c", &SecretSettings::default(), None).as_deref(),
            Some(plain)
        );

        let settings = SecretSettings {
            protected: true,
            default_lifetime_ms: Some(1_800_000),
            ..SecretSettings::default()
        };
        let deletion = SoftDelete {
            since_ms: 0,
            until_ms: 1,
        };
        let deleted = render_secret("c", &settings, Some(deletion)).expect("the name has a valid path");
        for part in [
            r#""path":"/","#,
            r#""protected":true"#,
            r#""ephemeral_policy":{"time_to_live":"1800s","expires_once_accessed":false,"action":"disable"}"#,
            r#""deletion_requested_at":"1970-01-01T00:00:00.000000Z""#,
        ] {
            assert!(deleted.contains(part), "{part} is not in {deleted}");
        }
    }

    #[test]
    fn secrets_without_a_valid_path_are_hidden() {
        for name in ["/c", "a//c", "a/../c", "c/"] {
            assert_eq!(
                render_secret(name, &SecretSettings::default(), None),
                None,
                "{name}"
            );
        }
    }
}
