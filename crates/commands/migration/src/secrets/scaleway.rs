//! Reads a project's secrets and versions through Scaleway's API.

use super::{
    destination::{self, CopyError, Destination, changed_at_source, source_error},
    outcome::{ImportResult, Outcome},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_client::{ClientError, KeyedClient, SettingsError};
use conclave_proto::messages::{
    Base64Value, ExpiryAction, ImportMetadata, ImportSecret, ImportVersion, SourceVersionState,
};
use conclave_types::plaintext::Plaintext;
use futures::stream::{self, Stream};
use jiff::{SignedDuration, Timestamp};
use serde::Deserialize;
use std::{
    cell::Cell,
    collections::VecDeque,
    sync::atomic::{AtomicBool, Ordering},
};
use zeroize::Zeroizing;

/// One region of a project.
pub struct Source {
    http: KeyedClient,
    /// The URL path of the region's secrets.
    secrets: String,
    project: String,
    region: String,
    /// Whether the list changed between two pages. Pages are offsets from the start, so deleting a secret
    /// moves another one to a page that was already read.
    has_shifted: Cell<bool>,
}

/// One page of the list of secrets.
#[derive(Deserialize)]
struct Page {
    secrets: VecDeque<Secret>,
    #[serde(default)]
    total_count: u64,
}

/// The last ID and the total count of a page, for detecting changes to the list.
#[derive(PartialEq)]
struct PageMarker {
    last_id: Option<String>,
    total_count: u64,
}

/// A secret as it appears in a listing.
#[derive(Deserialize)]
pub struct Secret {
    id: String,
    name: String,
    #[serde(default)]
    path: String,
    #[serde(default)]
    tags: Vec<String>,
    #[serde(default)]
    description: Option<String>,
    #[serde(rename = "type", default)]
    kind: String,
    #[serde(default)]
    protected: bool,
    #[serde(default)]
    ephemeral_policy: Option<ExpiryPolicy>,
}

#[derive(Deserialize)]
struct Version {
    revision: u32,
    status: String,
    #[serde(default)]
    created_at: Option<String>,
    #[serde(default)]
    description: Option<String>,
    #[serde(default)]
    ephemeral_properties: Option<ExpiryPolicy>,
}

/// The expiry settings of a secret or of one version.
#[derive(Deserialize)]
struct ExpiryPolicy {
    #[serde(default)]
    time_to_live: Option<String>,
    #[serde(default)]
    expires_at: Option<String>,
    #[serde(default)]
    expires_once_accessed: Option<bool>,
    #[serde(default)]
    action: String,
}

/// Scaleway's maximum page size.
const PAGE_SIZE: usize = 100;

impl Source {
    pub fn new(http: KeyedClient, key: &str, region: &str, project: &str) -> Result<Self, SettingsError> {
        let is_plain = |text: &str| {
            !text.is_empty()
                && text
                    .bytes()
                    .all(|letter| letter.is_ascii_alphanumeric() || letter == b'-')
        };
        if !is_plain(region) || !is_plain(project) {
            let reason = "--region must be a name such as fr-par, and --project must be the project's UUID";
            return Err(SettingsError(reason.to_owned()));
        }
        let http = http.presenting("x-auth-token", key);
        let unfit = || {
            SettingsError("the API key contains characters that are not allowed in an HTTP header".to_owned())
        };
        Ok(Self {
            http: http.ok_or_else(unfit)?,
            secrets: format!("/secret-manager/v1beta1/regions/{region}/secrets"),
            project: project.to_owned(),
            region: region.to_owned(),
            has_shifted: Cell::new(false),
        })
    }

    /// Lists all secrets, oldest first, so that new ones do not shift pages. The stream ends after an error.
    pub fn secrets<'a>(
        &'a self,
        is_stopped: &'a AtomicBool,
    ) -> impl Stream<Item = Result<Secret, ClientError>> + 'a {
        let begin = (VecDeque::new(), Some((1, 0, None)));
        stream::unfold(Some(begin), move |walk| async move {
            let (mut secrets, mut page) = walk?;
            while secrets.is_empty() {
                let (number, listed_count, before) = page?;
                match self.next_page(number, before).await {
                    Ok(response) => {
                        let listed_count = listed_count + response.secrets.len();
                        page = match PageEnd::after(
                            response.secrets.len(),
                            listed_count,
                            response.total_count,
                        ) {
                            PageEnd::More => Some((number + 1, listed_count, Some(response.end_marker()))),
                            PageEnd::Complete => None,
                            PageEnd::Incomplete => {
                                self.has_shifted.set(true);
                                None
                            }
                        };
                        secrets = response.secrets;
                    }
                    Err(error) => return Some((Err(error), None)),
                }
            }
            if is_stopped.load(Ordering::Relaxed) {
                return None;
            }
            let secret = secrets.pop_front()?;
            Some((Ok(secret), Some((secrets, page))))
        })
    }

    /// Fails if the listing may have missed a secret.
    pub fn check_all_were_listed(&self) -> Result<(), ClientError> {
        if self.has_shifted.get() {
            let reason = "secrets were created or deleted at the source during the listing, so the import may have \
                 missed one; run it again";
            return Err(ClientError::Other(reason.to_owned()));
        }
        Ok(())
    }

    /// Fetches a page, and checks that it starts where the previous one ended.
    async fn next_page(&self, number: usize, before: Option<PageMarker>) -> Result<Page, ClientError> {
        let page = self.page(number).await?;
        // One deletion and one creation leave the total unchanged, so read the previous page again.
        if let Some(before) = before
            && (page.total_count != before.total_count || self.page(number - 1).await?.end_marker() != before)
        {
            self.has_shifted.set(true);
        }
        Ok(page)
    }

    async fn page(&self, number: usize) -> Result<Page, ClientError> {
        let (path, project) = (&self.secrets, &self.project);
        let path = format!(
            "{path}?project_id={project}&order_by=created_at_asc&page={number}&page_size={PAGE_SIZE}"
        );
        self.http.get(&path).await?.expect()
    }

    /// Copies one secret.
    pub async fn copy(&self, secret: Secret, to: &Destination) -> Result<ImportResult, ClientError> {
        let name = secret.full_name();
        let versions = match self.versions(&secret.id).await {
            Ok(versions) => versions,
            Err(CopyError::Secret(outcome)) => return Ok(ImportResult::secret(name, outcome)),
            Err(CopyError::All(error)) => return Err(error),
        };
        let highest = versions.iter().map(|version| version.revision).max();
        let versions: Vec<_> = versions.iter().map(Version::to_import_version).collect();
        let readable = versions
            .iter()
            .filter(|version| version.state == SourceVersionState::Enabled);
        let readable = readable.filter_map(|version| version.version).max();
        let request = ImportSecret {
            mount: String::new(),
            secret: name,
            source: format!("{}/{}", self.region, self.project),
            // Scaleway's clients read `latest` or `latest_enabled`.
            active: readable.or(highest),
            about: secret.import_metadata(),
            versions,
            dry_run: false,
        };
        to.copy(request, async |version| self.value(&secret.id, version).await)
            .await
    }

    async fn versions(&self, id: &str) -> Result<Vec<Version>, CopyError> {
        #[derive(Deserialize)]
        struct Versions {
            versions: Vec<Version>,
            #[serde(default)]
            total_count: u64,
        }
        const ALL_STATUSES: &str =
            "status=enabled&status=disabled&status=scheduled_for_deletion&status=deleted";
        let (mut all_versions, mut initial_count) = (Vec::new(), None);
        for page in 1.. {
            let path = format!(
                "{}/{id}/versions?{ALL_STATUSES}&page={page}&page_size={PAGE_SIZE}",
                self.secrets
            );
            let response = self.http.get(&path).await.map_err(source_error)?;
            let Versions {
                versions,
                total_count,
            } = response.expect().map_err(source_error)?;
            if *initial_count.get_or_insert(total_count) != total_count {
                return Err(CopyError::Secret(changed_at_source()));
            }
            let end = PageEnd::after(versions.len(), all_versions.len() + versions.len(), total_count);
            all_versions.extend(versions);
            match end {
                PageEnd::More => {}
                PageEnd::Complete => break,
                PageEnd::Incomplete => return Err(CopyError::Secret(changed_at_source())),
            }
        }
        Ok(all_versions)
    }

    async fn value(&self, id: &str, version: u32) -> Result<Plaintext, CopyError> {
        #[derive(Deserialize)]
        struct AccessResponse<'a> {
            #[serde(borrow)]
            data: &'a str,
            #[serde(default)]
            data_crc32: Option<u32>,
        }
        let path = format!("{}/{id}/versions/{version}/access", self.secrets);
        let response = self.http.get(&path).await.map_err(source_error)?;
        if !response.status.is_success() {
            return Err(source_error(response.refusal()));
        }
        let payload: AccessResponse<'_> = response.read().map_err(source_error)?;
        let mut value = Zeroizing::new(vec![0; payload.data.len() / 4 * 3 + 3]);
        let length = STANDARD.decode_slice(payload.data, &mut value).ok();
        let corrupt_error =
            |reason: &str| CopyError::Secret(Outcome::Refused(format!("version {version}: {reason}")));
        value.truncate(
            length.ok_or_else(|| corrupt_error("the source returned data that is not valid base64"))?,
        );
        let is_whole = |crc32: u32| crc32 == crc32fast::hash(&value);
        if !payload.data_crc32.is_none_or(is_whole) {
            return Err(corrupt_error(
                "the source returned data that does not match its checksum",
            ));
        }
        Ok(value.into())
    }
}

/// What follows a page of a list.
#[derive(PartialEq, Debug)]
enum PageEnd {
    More,
    Complete,
    /// The list ended before its `total_count`.
    Incomplete,
}

impl PageEnd {
    /// A server may return fewer items than were requested, so a short page alone does not end a list.
    fn after(page_items: usize, listed_items: usize, total_count: u64) -> Self {
        match (page_items, (listed_items as u64) < total_count) {
            (0, true) => Self::Incomplete,
            (_, true) | (PAGE_SIZE.., _) => Self::More,
            _ => Self::Complete,
        }
    }
}

impl Page {
    fn end_marker(&self) -> PageMarker {
        PageMarker {
            last_id: self.secrets.back().map(|secret| secret.id.clone()),
            total_count: self.total_count,
        }
    }
}

impl Secret {
    /// Joins path and name: `/a/b` and `c` give `a/b/c`.
    fn full_name(&self) -> String {
        match self.path.trim_matches('/') {
            "" => self.name.clone(),
            prefix => format!("{prefix}/{}", self.name),
        }
    }

    fn import_metadata(&self) -> ImportMetadata {
        let policy = self.ephemeral_policy.as_ref();
        ImportMetadata {
            description: self.description.clone().unwrap_or_default(),
            tags: self.tags.clone(),
            kind: match self.kind.as_str() {
                "opaque" | "unknown_type" => String::new(),
                kind => kind.to_owned(),
            },
            lifetime_ms: policy.and_then(ExpiryPolicy::lifetime_ms),
            disclosures: policy.and_then(|policy| policy.is_read_once().then_some(1)),
            on_end: policy.map_or(ExpiryAction::Disable, ExpiryPolicy::expiry_action),
            protected: self.protected,
            ..ImportMetadata::default()
        }
    }
}

impl Version {
    fn to_import_version(&self) -> ImportVersion<Base64Value> {
        let properties = self.ephemeral_properties.as_ref();
        let state = match self.status.as_str() {
            // Reading it would use it up.
            "enabled" if properties.is_some_and(ExpiryPolicy::is_read_once) => SourceVersionState::Disabled,
            "enabled" => SourceVersionState::Enabled,
            "disabled" => SourceVersionState::Disabled,
            "deleted" => SourceVersionState::Destroyed,
            _ => SourceVersionState::Deleted,
        };
        ImportVersion {
            description: self.description.clone().unwrap_or_default(),
            expires_ms: properties.and_then(ExpiryPolicy::expires_ms),
            on_end: properties.map_or(ExpiryAction::Disable, ExpiryPolicy::expiry_action),
            ..destination::version(
                self.revision,
                self.created_at.as_deref().unwrap_or_default(),
                state,
            )
        }
    }
}

impl ExpiryPolicy {
    fn is_read_once(&self) -> bool {
        self.expires_once_accessed.unwrap_or(false)
    }

    /// Parses a TTL in seconds with decimals, such as `3600.5s`.
    fn lifetime_ms(&self) -> Option<u64> {
        let duration: SignedDuration = self.time_to_live.as_deref()?.parse().ok()?;
        u64::try_from(duration.as_millis()).ok().filter(|ms| *ms > 0)
    }

    fn expires_ms(&self) -> Option<u64> {
        let expires: Timestamp = self.expires_at.as_deref()?.parse().ok()?;
        u64::try_from(expires.as_millisecond()).ok()
    }

    fn expiry_action(&self) -> ExpiryAction {
        match self.action.as_str() {
            "delete" => ExpiryAction::DeleteForAWeek,
            _ => ExpiryAction::Disable,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_scaleway_responses() {
        let secret: Secret = serde_json::from_str(
            r#"{"id":"i","name":"c","path":"/a/b","tags":["x"],"type":"key_value","description":null,"protected":true,
                "ephemeral_policy":{"time_to_live":"3600.500s","expires_once_accessed":true,"action":"delete"},"more":1}"#,
        )
        .expect("a secret");
        let about = secret.import_metadata();
        assert_eq!(secret.full_name(), "a/b/c");
        assert_eq!(
            (
                about.kind.as_str(),
                about.lifetime_ms,
                about.disclosures,
                about.on_end
            ),
            (
                "key_value",
                Some(3_600_500),
                Some(1),
                ExpiryAction::DeleteForAWeek
            )
        );
        let import_version = |json: &str| {
            serde_json::from_str::<Version>(json)
                .expect("a version")
                .to_import_version()
        };
        for (fields, state) in [
            (r#""status":"enabled""#, SourceVersionState::Enabled),
            (r#""status":"disabled""#, SourceVersionState::Disabled),
            (
                r#""status":"scheduled_for_deletion""#,
                SourceVersionState::Deleted,
            ),
            (r#""status":"deleted""#, SourceVersionState::Destroyed),
            (
                r#""status":"enabled","ephemeral_properties":{"expires_once_accessed":true,"action":"disable"}"#,
                SourceVersionState::Disabled,
            ),
        ] {
            assert_eq!(
                import_version(&format!(r#"{{"revision":1,{fields}}}"#)).state,
                state,
                "{fields}"
            );
        }
    }
}
