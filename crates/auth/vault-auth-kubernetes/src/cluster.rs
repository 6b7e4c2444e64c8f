//! Requests to the Kubernetes API server: token reviews, namespace labels and service account annotations.

use super::{account::ServiceAccount, config::ApiServer};
use bytes::Bytes;
use conclave_identity::jwt::{ProviderClients, ProviderError, ProviderResponse, null_as_default};
use conclave_types::plaintext;
use reqwest::{Method, RequestBuilder, StatusCode, header::CONTENT_TYPE};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tokio::time::Instant;

const LOG_TARGET: &str = "conclave::api::vault::logins::kubernetes::cluster";

/// Whether a JWT is still valid for this account, and for one of the audiences if there are any
/// ([TokenReview](https://kubernetes.io/docs/reference/kubernetes-api/authentication-resources/token-review-v1/)).
pub(super) async fn review_token(
    calls: &ProviderClients,
    api_server: &ApiServer,
    jwt: &str,
    (account, audiences): (&ServiceAccount, &[String]),
    deadline: Instant,
) -> Result<bool, ProviderError> {
    let site = api_server
        .site
        .below("apis/authentication.k8s.io/v1/tokenreviews");
    let review = plaintext::json(&ReviewRequest {
        kind: "TokenReview",
        api_version: "authentication.k8s.io/v1",
        spec: Spec {
            token: jwt,
            audiences,
        },
    });
    let bearer = api_server
        .reviewer
        .as_ref()
        .map_or(jwt, |reviewer| reviewer.as_str());
    let build_request = |request: RequestBuilder| {
        let request = request
            .header(CONTENT_TYPE, "application/json")
            .bearer_auth(bearer);
        request.body(Bytes::from_owner(review))
    };
    let response = calls.ask(&site, Method::POST, build_request, deadline).await?;
    if is_rejected(&response) {
        // This also happens if the JWT reviews itself and its account was deleted.
        return Ok(false);
    }
    let review: Review = response.read(&site)?;
    let status = review.status;
    let has_audience = |audience: &String| status.audiences.contains(audience);
    let is_meant = audiences.is_empty() || audiences.iter().any(has_audience);
    let username = format!("system:serviceaccount:{}:{}", account.namespace, account.name);
    let is_same = status.user.username == username && status.user.uid == account.uid;
    Ok(status.authenticated && status.error.is_empty() && is_meant && is_same)
}

/// The labels of a namespace. `None` if it does not exist or may not be read.
pub(super) async fn labels(
    calls: &ProviderClients,
    api_server: &ApiServer,
    namespace: &str,
    deadline: Instant,
) -> Result<Option<BTreeMap<String, String>>, ProviderError> {
    let Some(reviewer) = &api_server.reviewer else {
        tracing::warn!(
            target: LOG_TARGET,
            "cannot read namespace labels for a role's selector: the mount has no token_reviewer_jwt"
        );
        return Ok(None);
    };
    let site = api_server.site.below(&format!("api/v1/namespaces/{namespace}"));
    let build_request = |request: RequestBuilder| request.bearer_auth(reviewer.as_str());
    let response = calls.ask(&site, Method::GET, build_request, deadline).await?;
    if is_rejected(&response) || response.status == StatusCode::NOT_FOUND {
        return Ok(None);
    }
    let namespace: ApiObject = response.read(&site)?;
    Ok(Some(namespace.metadata.labels))
}

/// The annotations of a service account. `None`: it does not exist, or the token may not read it.
pub(super) async fn annotations(
    calls: &ProviderClients,
    api_server: &ApiServer,
    jwt: &str,
    account: &ServiceAccount,
    deadline: Instant,
) -> Result<Option<BTreeMap<String, String>>, ProviderError> {
    let site = api_server.site.below(&format!(
        "api/v1/namespaces/{}/serviceaccounts/{}",
        account.namespace, account.name
    ));
    let bearer = api_server
        .reviewer
        .as_ref()
        .map_or(jwt, |reviewer| reviewer.as_str());
    let build_request = |request: RequestBuilder| request.bearer_auth(bearer);
    let response = calls.ask(&site, Method::GET, build_request, deadline).await?;
    if is_rejected(&response) || response.status == StatusCode::NOT_FOUND {
        return Ok(None);
    }
    let object: ApiObject = response.read(&site)?;
    Ok(Some(object.metadata.annotations))
}

fn is_rejected(response: &ProviderResponse) -> bool {
    let is_refused = matches!(response.status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
    if is_refused {
        tracing::warn!(
            target: LOG_TARGET,
            status = %response.status,
            "the Kubernetes API server denied a request; check the permissions of the reviewer token"
        );
    }
    is_refused
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ReviewRequest<'a> {
    kind: &'static str,
    api_version: &'static str,
    spec: Spec<'a>,
}

#[derive(Serialize)]
struct Spec<'a> {
    token: &'a str,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    audiences: &'a [String],
}

#[derive(Deserialize)]
struct Review {
    status: Status,
}

#[derive(Deserialize)]
struct Status {
    #[serde(default, deserialize_with = "null_as_default")]
    authenticated: bool,
    #[serde(default, deserialize_with = "null_as_default")]
    user: User,
    #[serde(default, deserialize_with = "null_as_default")]
    audiences: Vec<String>,
    #[serde(default, deserialize_with = "null_as_default")]
    error: String,
}

#[derive(Deserialize, Default)]
struct User {
    #[serde(default, deserialize_with = "null_as_default")]
    username: String,
    #[serde(default, deserialize_with = "null_as_default")]
    uid: String,
}

#[derive(Deserialize)]
struct ApiObject {
    metadata: Metadata,
}

#[derive(Deserialize)]
struct Metadata {
    #[serde(default, deserialize_with = "null_as_default")]
    labels: BTreeMap<String, String>,
    #[serde(default, deserialize_with = "null_as_default")]
    annotations: BTreeMap<String, String>,
}
