//! Reads and writes the secrets of any KV mount, through the native API's `store/` routes.

use super::{Client, ClientError, Repetition, transport::Responder};
use bytes::Bytes;
use conclave_proto::{
    browse::SecretPermissions,
    messages::SecretDeleted,
    store::{
        ActivateVersion, CreateNumberedVersion, DescribedState, DestroySecret, EditMetadata, GetSecrets,
        ListSecrets, Location, MetadataEdit, MetadataEdited, MoveSecret, NamedValue, PutSecret,
        SecretDescription, SecretMoved, SecretPage, SecretRequest, SecretSelector, SecretSummary,
        SecretValues, SoftDeleteVersions, VersionRequest, VersionStatus, VersionWritten, VersionsChanged,
        VersionsRequest,
    },
};
use conclave_types::plaintext::{self, Plaintext};
use futures::{StreamExt, TryStreamExt, stream};
use reqwest::{Method, StatusCode};
use serde::{Serialize, de::DeserializeOwned};

/// The secrets of one KV mount. It shares its [`Client`]'s connections.
///
/// Each method names the grant that it requires; a token needs what the equivalent KV request needs. Nodes older than
/// 0.3 lack these routes. For the default mount, the methods that say so then use setec's API. Otherwise the error is one
/// for which [`ClientError::needs_newer_node`] holds.
///
/// # Examples
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let cluster = conclave_testkit::TestCluster::builder().nodes(1).start().await;
/// # let client = cluster.client();
/// use conclave_client::{PutOptions, store::Location};
///
/// let store = client.store(&Location::default());
/// store.put("app/db", b"correct horse", PutOptions::activating()).await?;
/// let values = store.get_prefix("app/").await?;
/// assert_eq!(values[0].bytes(), b"correct horse");
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct StoreClient {
    pub(super) client: Client,
    location: Location,
}

/// How [`StoreClient::put`] writes. By default it stages the version, without a condition.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct PutOptions {
    /// Whether the version becomes active in the same operation.
    pub activate: bool,
    /// Check-and-set: the version that must be active, or 0 for none.
    pub cas: Option<u32>,
}

impl PutOptions {
    /// Options with both fields.
    pub fn new(activate: bool, cas: Option<u32>) -> Self {
        Self { activate, cas }
    }

    /// Activates the version, without a condition.
    pub fn activating() -> Self {
        Self::new(true, None)
    }
}

/// The result of [`StoreClient::rollback`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Rollback {
    /// The version that was active.
    pub from: u32,
    /// The version that is active now.
    pub to: u32,
}

/// The number of concurrent reads through setec's API, well below a node's limit per caller.
const SETEC_READS_MAX: usize = 8;
/// The largest value that is sent to a route which the node may lack. It fits the initial HTTP/2 window.
const UNPROBED_VALUE_BYTES_MAX: usize = 16 << 10;

impl Client {
    /// Returns a client of the secrets at `location`. It sends no request.
    pub fn store(&self, location: &Location) -> StoreClient {
        StoreClient {
            client: self.clone(),
            location: location.clone(),
        }
    }

    /// Returns one page of [`StoreClient::listing`].
    pub async fn list_secrets(&self, request: &ListSecrets) -> Result<SecretPage, ClientError> {
        self.read_new_route("store/list", request).await
    }

    /// Sends a request that changes nothing to a route that nodes older than 0.3 lack.
    pub(super) async fn read_new_route<T: DeserializeOwned>(
        &self,
        route: &str,
        request: &impl Serialize,
    ) -> Result<T, ClientError> {
        let response = self.post_new_route(route, request, Repetition::Harmless).await;
        response.map_err(ClientError::of_reading)
    }

    pub(super) async fn post_new_route<T: DeserializeOwned>(
        &self,
        route: &str,
        request: &impl Serialize,
        repetition: Repetition,
    ) -> Result<T, ClientError> {
        let body = Bytes::from_owner(plaintext::json(request));
        let response = self.exchange(Method::POST, route, body, repetition).await;
        response.map_err(explain_unknown_route)
    }
}

const NEEDS_NEWER_NODE: &str =
    "the node runs an older version of Conclave, which does not support this request; upgrade the nodes";
/// How the native and setec APIs start the error for a write that lacks check-and-set.
const CAS_REQUIRED: &str = "check-and-set is required";
/// Part of the error for a request field that the node does not have.
const UNKNOWN_FIELD: &str = "unknown field";

/// Rewords the error for a route that the node does not have.
pub(super) fn explain_unknown_route(error: ClientError) -> ClientError {
    if is_unknown_route(&error) {
        return ClientError::Other(NEEDS_NEWER_NODE.to_owned());
    }
    error
}

/// Rewords the error for a request field that the node does not have.
pub(super) fn explain_unknown_field(error: ClientError) -> ClientError {
    match error {
        ClientError::Invalid(reason) if reason.contains(UNKNOWN_FIELD) => {
            ClientError::Other(NEEDS_NEWER_NODE.to_owned())
        }
        error => error,
    }
}

/// Whether the node returned a 404 that is not in the native API's error format.
fn is_unknown_route(error: &ClientError) -> bool {
    let start = format!("the node returned {}", StatusCode::NOT_FOUND);
    matches!(error, ClientError::Other(message) if message.starts_with(&start))
}

impl ClientError {
    /// Whether the request failed because the node is too old to have its route. Nothing was changed.
    pub fn needs_newer_node(&self) -> bool {
        matches!(self, Self::Other(message) if message == NEEDS_NEWER_NODE) || is_unknown_route(self)
    }
}

impl StoreClient {
    /// The mount that this client addresses.
    pub fn location(&self) -> &Location {
        &self.location
    }

    /// Lists the secrets whose names start with `prefix`, sorted by name: those on which the caller has `info`, or for a token
    /// those that Vault's LIST shows. Works with nodes older than 0.3.
    pub async fn list(&self, prefix: &str) -> Result<Vec<SecretSummary>, ClientError> {
        Ok(self.listing(prefix).await?.secrets)
    }

    /// Like [`Self::list`], as one page that also names the directories which a token may not list.
    pub async fn listing(&self, prefix: &str) -> Result<SecretPage, ClientError> {
        let mut request = ListSecrets::default();
        request.location = self.location.clone();
        prefix.clone_into(&mut request.prefix);
        request.limit = Some(ListSecrets::LIMIT_MAX);
        let mut listing = SecretPage::default();
        loop {
            let page = match self.client.list_secrets(&request).await {
                Err(error) if self.can_use_setec(&error) => {
                    listing.secrets = self.list_through_setec(prefix).await?;
                    return Ok(listing);
                }
                page => page?,
            };
            listing.secrets.extend(page.secrets);
            listing.denied_directories.extend(page.denied_directories);
            listing.is_list_denied |= page.is_list_denied;
            match page.next {
                Some(next) => request.after = next,
                None => return Ok(listing),
            }
        }
    }

    /// Returns a secret's metadata, and the state, time and author of each version. Requires `info`.
    pub async fn info(&self, name: &str) -> Result<SecretDescription, ClientError> {
        let request = self.secret_request(name);
        self.client.read_new_route("store/info", &request).await
    }

    /// Like [`Self::info`], with the state that a check-and-set names.
    pub async fn info_with_state(&self, name: &str) -> Result<DescribedState, ClientError> {
        let request = self.secret_request(name);
        self.client.read_new_route("store/info", &request).await
    }

    /// Returns what the caller may do with this name, such as `get` and `info`, whether or not the secret exists. Requires any
    /// permission in the mount, and is audited only without one.
    pub async fn permissions(&self, name: &str) -> Result<Vec<String>, ClientError> {
        let request = self.secret_request(name);
        let response: SecretPermissions = self.client.read_new_route("store/permissions", &request).await?;
        Ok(response.actions)
    }

    /// Returns the value of `version`, or of the active version. Requires `get`. Works with nodes older than 0.3.
    pub async fn get(&self, name: &str, version: Option<u32>) -> Result<NamedValue, ClientError> {
        let mut values = self.get_many(&[SecretSelector::new(name, version)]).await?;
        let missing = || ClientError::Other("the node's response has no value".to_owned());
        values.pop().ok_or_else(missing)
    }

    /// Returns all these values, in order, or fails with an error that names a secret. Requires `get` on each. Works with
    /// nodes older than 0.3.
    ///
    /// Each value is read and audited separately, so the result is not a snapshot. A secret that was selected by
    /// [`SecretSelector::unless_current`] or [`SecretSelector::if_changed`] and has not changed is omitted, and not audited.
    /// Many or large values take several requests.
    pub async fn get_many(&self, secrets: &[SecretSelector]) -> Result<Vec<NamedValue>, ClientError> {
        Ok(self.read_many(secrets).await?.secrets)
    }

    /// Like [`Self::get_many`], with the limits of the unchanged secrets.
    pub(super) async fn read_many(&self, secrets: &[SecretSelector]) -> Result<SecretValues, ClientError> {
        let (mut values, outdated) = self.read_batches(secrets).await?;
        if !outdated.is_empty() {
            let (replacements, _) = self.read_batches(&outdated).await?;
            for value in replacements.secrets {
                values.unchanged.remove(&value.name);
                values.secrets.push(value);
            }
            let position = |name: &str| secrets.iter().position(|selector| selector.name == name);
            values.secrets.sort_by_cached_key(|value| position(&value.name));
        }
        Ok(values)
    }

    /// Also returns unconditional selectors for the secrets that only seem unchanged, because another mount has taken the path.
    async fn read_batches(
        &self,
        secrets: &[SecretSelector],
    ) -> Result<(SecretValues, Vec<SecretSelector>), ClientError> {
        let (mut values, mut outdated) = (SecretValues::default(), Vec::new());
        let (mut rest, mut batch_size) = (secrets, GetSecrets::SECRETS_MAX);
        while !rest.is_empty() {
            let (batch, later) = rest.split_at(batch_size.min(rest.len()));
            let mut request = GetSecrets::default();
            request.location = self.location.clone();
            request.secrets = batch.to_vec();
            let response = self.client.read_new_route::<SecretValues>("store/get", &request);
            values.secrets.extend(match response.await {
                Err(error) if self.can_use_setec(&error) => self.get_through_setec(request.secrets).await?,
                Err(ClientError::Invalid(reason)) if reason == GetSecrets::TOO_LARGE && batch.len() > 1 => {
                    batch_size = batch.len().div_ceil(4);
                    continue;
                }
                response => {
                    let mut response = response?;
                    for value in &mut response.secrets {
                        value.mount_id.clone_from(&response.mount_id);
                    }
                    for selector in batch {
                        if let Some(mount_id) = &selector.mount_id
                            && !response.mount_id.is_empty()
                            && *mount_id != response.mount_id
                            && !response.secrets.iter().any(|value| value.name == selector.name)
                        {
                            outdated.push(SecretSelector::new(&selector.name, None));
                        }
                    }
                    values.unchanged.extend(response.unchanged);
                    response.secrets
                }
            });
            rest = later;
        }
        Ok((values, outdated))
    }

    /// Returns the active value of every secret that [`Self::list`] shows for `prefix`, or fails. It omits secrets without an
    /// active version, and those of which a token may see only the name; [`Self::read_prefix`] names them. Requires `info` and
    /// `get`. Works with nodes older than 0.3.
    pub async fn get_prefix(&self, prefix: &str) -> Result<Vec<NamedValue>, ClientError> {
        Ok(self.read_prefix(prefix).await?.values)
    }

    /// Stores a value. Requires `put`, and `activate` to activate it. A value equal to the active or the latest version's
    /// creates no new version. **Not idempotent** with check-and-set.
    ///
    /// Without check-and-set it works with nodes older than 0.3, where activating is a second request, and `is_new` is always true.
    pub async fn put(
        &self,
        name: &str,
        value: &[u8],
        options: PutOptions,
    ) -> Result<VersionWritten, ClientError> {
        // An old node rejects the route without reading the body, and a large upload can then break before the response is
        // read. Looking up the mount finds such a node first, without an audit entry.
        if value.len() > UNPROBED_VALUE_BYTES_MAX
            && options.cas.is_none()
            && self.location.is_default()
            && let Err(error) = self.client.look_up_default_mount().await
        {
            if error.needs_newer_node() {
                return self.put_through_setec(name, value, options.activate).await;
            }
            if matches!(error, ClientError::Unavailable(_)) {
                return Err(error);
            }
        }
        let mut request = PutSecret::new(self.location.clone(), name, Plaintext::new(value.to_vec()));
        (request.activate, request.cas) = (options.activate, options.cas);
        let repetition = match options.cas {
            Some(_) => Repetition::Harmful,
            None => Repetition::Harmless,
        };
        match self
            .client
            .post_new_route("store/put", &request, repetition)
            .await
        {
            Err(error) if options.cas.is_none() && self.can_use_setec(&error) => {
                self.put_through_setec(name, value, options.activate).await
            }
            response => response,
        }
    }

    /// Creates exactly this version, whose number must be unused. Requires `create-version`, and `activate` to activate it.
    /// **Not idempotent.**
    pub async fn create_version(
        &self,
        name: &str,
        version: u32,
        value: &[u8],
        activate: bool,
    ) -> Result<VersionWritten, ClientError> {
        let value = Plaintext::new(value.to_vec());
        let mut request = CreateNumberedVersion::new(self.location.clone(), name, version, value);
        request.activate = activate;
        let route = "store/create-version";
        self.client
            .post_new_route(route, &request, Repetition::Harmful)
            .await
    }

    /// Makes a version the active one. Requires `activate`. Works with nodes older than 0.3.
    ///
    /// If check-and-set is required, it looks up the active version and names that. This also requires `info`, or else `get`.
    pub async fn activate(&self, name: &str, version: u32) -> Result<(), ClientError> {
        let request = self.version_request(name, version);
        match self
            .change_versions("store/activate", &request, Repetition::Harmless)
            .await
        {
            Err(error) if self.can_use_setec(&error) => self.client.activate(name, version).await,
            Err(error) => self.retry_activation_with_cas(name, version, error).await,
            Ok(_) => Ok(()),
        }
    }

    /// Makes a version the active one if `cas` is active now; 0 stands for none. Requires `activate`. **Not idempotent.**
    pub async fn activate_checked(&self, name: &str, version: u32, cas: u32) -> Result<(), ClientError> {
        let mut request = ActivateVersion::default();
        (request.location, request.secret) = (self.location.clone(), name.to_owned());
        (request.version, request.cas) = (version, Some(cas));
        let response = self.change_versions("store/activate", &request, Repetition::Harmful);
        response.await.map(drop).map_err(explain_unknown_field)
    }

    /// Repeats an activation that failed with `error`, if that asks for check-and-set and the active version is visible.
    pub(super) async fn retry_activation_with_cas(
        &self,
        name: &str,
        version: u32,
        error: ClientError,
    ) -> Result<(), ClientError> {
        if !matches!(&error, ClientError::Invalid(reason) if reason.starts_with(CAS_REQUIRED)) {
            return Err(error);
        }
        let active = match self.info(name).await {
            Err(ClientError::Denied(_)) => match self.get(name, None).await {
                Err(ClientError::Denied(_) | ClientError::NotFound(_)) => return Err(error),
                value => value?.version,
            },
            secret => secret?.active.unwrap_or(0),
        };
        self.activate_checked(name, version, active).await
    }

    /// Activates the highest readable version below the active one. Requires `info` and `activate`. **Not idempotent**: each
    /// call goes back one more version.
    ///
    /// Unlike `conclave secret rollback`, it does not consult history, which records the earlier active versions. So it may
    /// activate one that was only staged, or was rolled back. It fails if another version is activated concurrently, except
    /// at a node that is too old for check-and-set.
    pub async fn rollback(&self, name: &str) -> Result<Rollback, ClientError> {
        let secret = self.info(name).await?;
        let readable = secret
            .versions
            .iter()
            .filter(|version| version.state == VersionStatus::Enabled);
        let earlier = readable
            .map(|version| version.version)
            .filter(|&version| Some(version) < secret.active);
        let (Some(from), Some(to)) = (secret.active, earlier.max()) else {
            let message = format!("{name:?} has no readable version before the active one");
            return Err(ClientError::Invalid(message));
        };
        match self.activate_checked(name, to, from).await {
            Err(error) if error.needs_newer_node() => self.activate(name, to).await?,
            response => response?,
        }
        Ok(Rollback { from, to })
    }

    /// Soft-deletes these versions, or the active one if there are none. Returns those that were not deleted already.
    /// Requires `delete`. **Not idempotent.**
    pub async fn soft_delete(&self, name: &str, versions: &[u32]) -> Result<Vec<u32>, ClientError> {
        let request = self.versions_request(name, versions);
        self.change_versions("store/soft-delete", &request, Repetition::Harmful)
            .await
    }

    /// Undeletes these versions, and returns those that were deleted. Requires `delete`. **Not idempotent.**
    ///
    /// Without versions it undeletes the first of these that is deleted: the whole secret, if the Scaleway API scheduled its
    /// deletion, which also requires `info`; the active version; the highest deleted version.
    pub async fn undelete(&self, name: &str, versions: &[u32]) -> Result<Vec<u32>, ClientError> {
        let request = self.versions_request(name, versions);
        self.change_versions("store/undelete", &request, Repetition::Harmful)
            .await
    }

    /// Permanently destroys a version that is not active. Requires `delete`. **Not idempotent.**
    pub async fn destroy_version(&self, name: &str, version: u32) -> Result<(), ClientError> {
        let request = self.version_request(name, version);
        let response = self.change_versions("store/destroy-version", &request, Repetition::Harmful);
        response.await.map(drop)
    }

    /// Permanently destroys a secret with all its versions, and returns whether it existed. Requires `delete`. **Not
    /// idempotent**, because a retry would report that it did not.
    pub async fn delete(&self, name: &str) -> Result<bool, ClientError> {
        let request = self.secret_request(name);
        let response =
            self.client
                .post_new_route::<SecretDeleted>("store/delete", &request, Repetition::Harmful);
        Ok(response.await?.deleted)
    }

    /// Like [`Self::soft_delete`], if the secret still has the `state` of [`Self::info_with_state`].
    pub async fn soft_delete_checked(
        &self,
        name: &str,
        versions: &[u32],
        state: &str,
    ) -> Result<Vec<u32>, ClientError> {
        let mut request = SoftDeleteVersions::default();
        (request.location, request.secret) = (self.location.clone(), name.to_owned());
        (request.versions, request.if_state) = (versions.to_vec(), Some(state.to_owned()));
        let response = self.change_versions("store/soft-delete", &request, Repetition::Harmful);
        response.await.map_err(explain_unknown_field)
    }

    /// Like [`Self::delete`], if the secret still has the `state` of [`Self::info_with_state`]. A missing secret is an error.
    pub async fn delete_checked(&self, name: &str, state: &str) -> Result<(), ClientError> {
        let mut request = DestroySecret::default();
        (request.location, request.secret) = (self.location.clone(), name.to_owned());
        request.if_state = Some(state.to_owned());
        let response =
            self.client
                .post_new_route::<SecretDeleted>("store/delete", &request, Repetition::Harmful);
        response.await.map(drop).map_err(explain_unknown_field)
    }

    /// Renames a secret within the mount, with its versions and metadata, if it still has the `state` of
    /// [`Self::info_with_state`]. Requires `get` and `delete`, and `put` on the new name. **Not idempotent.**
    pub async fn move_secret(&self, name: &str, to: &str, state: Option<&str>) -> Result<(), ClientError> {
        let mut request = MoveSecret::default();
        (request.location, request.secret) = (self.location.clone(), name.to_owned());
        (request.to, request.if_state) = (to.to_owned(), state.map(str::to_owned));
        let response = self
            .client
            .post_new_route::<SecretMoved>("store/move", &request, Repetition::Harmful);
        response.await.map(drop)
    }

    /// Fails as [`Self::move_secret`] would, but changes nothing.
    pub async fn check_move(&self, name: &str, to: &str) -> Result<(), ClientError> {
        let mut request = MoveSecret::default();
        (request.location, request.secret) = (self.location.clone(), name.to_owned());
        (request.to, request.dry_run) = (to.to_owned(), true);
        let response =
            self.client
                .post_new_route::<SecretMoved>("store/move", &request, Repetition::Harmless);
        response.await.map(drop)
    }

    /// Changes the metadata of an existing secret. Requires `put`, and `delete` too for the settings that can hide or
    /// destroy versions. **Not idempotent** with check-and-set.
    pub async fn edit_metadata(
        &self,
        name: &str,
        edit: &MetadataEdit,
    ) -> Result<MetadataEdited, ClientError> {
        let mut request = EditMetadata::default();
        (request.location, request.secret, request.edit) =
            (self.location.clone(), name.to_owned(), edit.clone());
        let repetition = match edit.cas {
            Some(_) => Repetition::Harmful,
            None => Repetition::Harmless,
        };
        self.client
            .post_new_route("store/metadata", &request, repetition)
            .await
    }

    async fn change_versions(
        &self,
        route: &str,
        request: &impl Serialize,
        repetition: Repetition,
    ) -> Result<Vec<u32>, ClientError> {
        let response: VersionsChanged = self.client.post_new_route(route, request, repetition).await?;
        Ok(response.versions)
    }

    fn secret_request(&self, name: &str) -> SecretRequest {
        let mut request = SecretRequest::default();
        (request.location, request.secret) = (self.location.clone(), name.to_owned());
        request
    }

    fn version_request(&self, name: &str, version: u32) -> VersionRequest {
        let mut request = VersionRequest::default();
        (request.location, request.secret, request.version) =
            (self.location.clone(), name.to_owned(), version);
        request
    }

    fn versions_request(&self, name: &str, versions: &[u32]) -> VersionsRequest {
        let mut request = VersionsRequest::default();
        (request.location, request.secret) = (self.location.clone(), name.to_owned());
        request.versions = versions.to_vec();
        request
    }

    fn can_use_setec(&self, error: &ClientError) -> bool {
        self.location.is_default() && error.needs_newer_node()
    }

    async fn list_through_setec(&self, prefix: &str) -> Result<Vec<SecretSummary>, ClientError> {
        let secrets = self.client.list().await?.into_iter();
        let summaries = secrets
            .filter(|secret| secret.name.starts_with(prefix))
            .map(|secret| {
                let mut summary = SecretSummary::default();
                summary.active = Some(secret.active_version).filter(|&version| version > 0);
                (summary.name, summary.versions) = (secret.name, secret.versions);
                summary
            });
        Ok(summaries.collect())
    }

    async fn get_through_setec(&self, secrets: Vec<SecretSelector>) -> Result<Vec<NamedValue>, ClientError> {
        let reads: Vec<_> = secrets
            .into_iter()
            .map(|secret| self.get_one_through_setec(secret))
            .collect();
        let values: Result<Vec<Option<NamedValue>>, (ClientError, Responder)> = stream::iter(reads)
            .buffered(SETEC_READS_MAX)
            .boxed()
            .try_collect()
            .await;
        let values = values.map_err(|(error, responder)| {
            self.client.set_responder(responder);
            error
        })?;
        // A proxy may have written the response that led here.
        self.client.set_responder(Responder::Node);
        Ok(values.into_iter().flatten().collect())
    }

    /// These reads are concurrent, so an error comes with its own responder.
    async fn get_one_through_setec(
        &self,
        secret: SecretSelector,
    ) -> Result<Option<NamedValue>, (ClientError, Responder)> {
        let (client, name) = (self.client.with_own_responder(), secret.name);
        let secret_value = match secret.unless_version {
            Some(version) => client.get_if_changed(&name, version).await,
            None => client.get(&name, secret.version).await.map(Some),
        };
        let secret_value = secret_value.map_err(|error| match error {
            ClientError::NotFound(reason) => ClientError::NotFound(format!("{reason}: {name:?}")),
            ClientError::Denied(reason) => ClientError::Denied(format!("{reason}: {name:?}")),
            error => error,
        });
        Ok(secret_value
            .map_err(|error| (error, client.responder()))?
            .map(|secret_value| NamedValue::new(name, secret_value.version, secret_value.value.into())))
    }

    async fn put_through_setec(
        &self,
        name: &str,
        value: &[u8],
        activate: bool,
    ) -> Result<VersionWritten, ClientError> {
        let mut response = VersionWritten::default();
        (response.version, response.is_new) = (self.client.put(name, value).await?, true);
        response.is_active = if activate {
            self.client.activate(name, response.version).await?;
            true
        } else {
            // The caller may lack `info`. Version 1 is a secret's first, which is always activated.
            let info = self.client.info(name).await;
            info.map_or(1, |info| info.active_version) == response.version
        };
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::native::error_from_response;

    #[test]
    fn a_missing_route_differs_from_a_missing_secret() {
        let route = error_from_response(StatusCode::NOT_FOUND, b"not found\n");
        assert!(route.needs_newer_node());
        assert!(explain_unknown_route(route).needs_newer_node());
        let body = br#"{"error":{"code":"not_found","message":"no such secret"}}"#;
        assert!(!error_from_response(StatusCode::NOT_FOUND, body).needs_newer_node());
    }
}
