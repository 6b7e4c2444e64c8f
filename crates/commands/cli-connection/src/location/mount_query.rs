//! Requests for a few mounts. A response can have more mounts than were selected, so callers must search it.

use conclave_client::{
    Client, ClientError, KeyedClient,
    views::{MountDescription, MountList, NamespaceRequest},
};
use conclave_proto::{
    kinds::{AuthKind, EngineKind},
    mount_query::MountQuery,
};

/// Lists at least the selected mounts that the caller can see, in the order of [`Client::mounts`].
pub async fn list_mounts(client: &Client, query: &MountQuery) -> Result<Vec<MountDescription>, ClientError> {
    list(client, &query.route(), None).await
}

/// Lists at least the auth methods of the selected kinds that the caller can see, in all namespaces.
pub async fn auth_mounts(
    client: &Client,
    is_selected: fn(AuthKind) -> bool,
) -> Result<Vec<MountDescription>, ClientError> {
    list(client, &MountQuery::route_for_types(|_| false, is_selected), None).await
}

/// Lists at least the secrets engines of the selected kinds that the caller can see, at or below a namespace.
pub async fn engine_mounts(
    client: &Client,
    namespace: Option<&str>,
    is_selected: fn(EngineKind) -> bool,
) -> Result<Vec<MountDescription>, ClientError> {
    list(client, &MountQuery::route_for_kinds(is_selected), namespace).await
}

async fn list(
    client: &Client,
    route: &str,
    namespace: Option<&str>,
) -> Result<Vec<MountDescription>, ClientError> {
    let (path, mut body) = (format!("/conclave/v1/{route}"), NamespaceRequest::default());
    body.namespace = namespace.map(str::to_owned);
    let client = KeyedClient::of_cluster(client);
    let response = Box::pin(client.post(&path, &body)).await;
    let response = response.map_err(ClientError::of_reading)?;
    if !response.status.is_success() {
        return Err(response.native_error().of_reading());
    }
    Ok(response.read::<MountList>()?.mounts)
}
