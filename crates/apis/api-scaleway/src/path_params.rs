//! Extractors for the secret ID and revision in a request's path. A secret's UUID is its ID, whichever API
//! created it.

use super::{
    argument::Reason, errors::ScalewayError, location::Location, path_segments::decoded_segment_after,
    revision,
};
use axum::extract::FromRequestParts;
use conclave_api::AppState;
use conclave_cluster::{command::VersionRef, model::SecretId};
use conclave_service::operations::Target;
use conclave_types::name::Uuid;
use hyper::http::request::Parts;
use std::sync::Arc;

/// The secret ID in the path.
#[derive(Clone, Copy)]
pub(super) struct SecretParam(pub(super) SecretId);

/// The secret ID and revision in the path.
#[derive(Clone, Copy)]
pub(super) struct VersionParams {
    pub(super) secret: SecretParam,
    pub(super) version_ref: VersionRef,
}

/// The revision in the path, for routes that name the secret in the query.
#[derive(Clone, Copy)]
pub(super) struct Revision(pub(super) VersionRef);

impl SecretParam {
    /// The target of an operation. The secret must be in the store of the caller's project and region.
    pub(super) fn target(self, location: &Location) -> Target<'_> {
        Target::Id {
            secret: self.0,
            store: &location.store,
        }
    }
}

impl FromRequestParts<Arc<AppState>> for SecretParam {
    type Rejection = ScalewayError;

    async fn from_request_parts(parts: &mut Parts, _: &Arc<AppState>) -> Result<Self, ScalewayError> {
        let secret: Result<Uuid, _> = decoded_segment_after(parts, "secrets").parse();
        let help =
            "must be the UUID in the secret's `id`; to find it, list the secrets with the `name` filter";
        let secret = secret.map_err(|_| Reason::Format.error("secret_id", help))?;
        Ok(Self(SecretId(secret.bytes())))
    }
}

impl FromRequestParts<Arc<AppState>> for Revision {
    type Rejection = ScalewayError;

    async fn from_request_parts(parts: &mut Parts, _: &Arc<AppState>) -> Result<Self, ScalewayError> {
        Ok(Self(revision::parse(&decoded_segment_after(parts, "versions"))?))
    }
}

impl FromRequestParts<Arc<AppState>> for VersionParams {
    type Rejection = ScalewayError;

    async fn from_request_parts(parts: &mut Parts, app: &Arc<AppState>) -> Result<Self, ScalewayError> {
        let secret = SecretParam::from_request_parts(parts, app).await?;
        let Revision(version_ref) = Revision::from_request_parts(parts, app).await?;
        Ok(Self { secret, version_ref })
    }
}
