//! Authentication of Scaleway API requests, by the secret key in `X-Auth-Token`. Client certificates are
//! ignored. The key's permission in its project becomes the caller's grants while the key is valid.
//!
//! A Tailscale API key is also accepted. It belongs to no project, so it uses the default project and the
//! configured grants.

use super::{
    errors::{AdmissionError, AuthenticationError, ScalewayError},
    key_recheck,
    location::{self, Location, ResolvedRegion},
    path_segments,
};
use axum::extract::FromRequestParts;
use conclave_api::{Edge, admission, guesses, keyed};
use conclave_cluster::{
    command::Precondition,
    model::{Action, LeaseId},
};
use conclave_identity::{Basis, By, Identity, Judge, Judgement, Unidentified, Unjudged};
use conclave_proto::Permission;
use conclave_server::Arrival;
use conclave_service::{
    leases::{self, Allowed, ApiKey, Lease, ProjectRights, Reminder},
    operations::{Caller, Dialect, OperationError},
};
use conclave_types::{
    grants::{Principal, PrincipalKind},
    name::{Folder, NamespacePath, StoreName, Uuid},
};
use futures::future::BoxFuture;
use hyper::{HeaderMap, Method, header::HeaderValue, http::request::Parts};
use std::sync::Arc;
use tokio::time::Instant;
use zeroize::Zeroizing;

/// A request that is authenticated and within its caller's limits, with its project and region. Extract it
/// before reading the body.
pub(super) struct Call {
    pub(super) edge: Arc<Edge>,
    pub(super) caller: Caller,
    pub(super) place: Location,
}

const HEADER: &str = "x-auth-token";

impl FromRequestParts<Arc<Edge>> for Call {
    type Rejection = ScalewayError;

    async fn from_request_parts(parts: &mut Parts, edge: &Arc<Edge>) -> Result<Self, ScalewayError> {
        Ok(Self::admit_request(parts, edge).await?)
    }
}

impl Call {
    /// Fails unless the caller's key is still valid. For responses that run no operation, which would
    /// otherwise check this.
    pub(super) async fn check_key(&self) -> Result<(), AdmissionError> {
        let judging = self
            .caller
            .basis
            .judge_again(By::Namespaces, self.edge.deadline());
        let is_known = judging.await.map_err(OperationError::from)?;
        is_known
            .then_some(())
            .ok_or_else(|| AuthenticationError::Unknown.into())
    }

    async fn admit_request(parts: &Parts, edge: &Arc<Edge>) -> Result<Self, AdmissionError> {
        let presented = parts.headers.get(HEADER).map(HeaderValue::as_bytes);
        if let Some(presented) = presented.filter(|presented| keyed::is_one(presented)) {
            return Box::pin(Self::admit_to_default_project(parts, edge, presented)).await;
        }
        let deadline = edge.deadline();
        let (key, rights) = identify(edge, parts, deadline).await?;
        key_recheck::note(&parts.extensions, edge, &key);
        let (region, mounted_at) = region(edge, parts)?;
        let led = location::led(edge, &rights, &mounted_at, deadline).await?;
        let mut led = led.ok_or(AuthenticationError::Unknown)?;
        let is_included = rights.includes_mount(&mounted_at);
        let identity = Identity {
            principal: named(&key),
            device: None,
            grants: if is_included {
                rights.grants(&led.store).into()
            } else {
                Arc::default()
            },
        };
        let mut caller = admission::admit_as(edge, parts, Ok(identity), Dialect::Scaleway, asked(parts))?;
        let holder = KeyStillValid {
            edge: edge.clone(),
            key: key.id,
        };
        caller.basis = Basis::new(Arc::new(holder.clone()), holder.living());
        let may_make = is_included && rights.permission >= Permission::Write && creates_a_secret(parts);
        if let Some(namespace) = led.free.take().filter(|_| may_make) {
            let maker = led.bind(edge, caller.clone());
            let made =
                location::create_mount(edge, &maker, &rights, &mounted_at, &namespace, deadline).await?;
            led = made.ok_or(AuthenticationError::Unknown)?;
            caller.grants = rights.grants(&led.store).into();
        }
        Ok(Self::at(edge, rights.project, region, led, caller))
    }

    async fn admit_to_default_project(
        parts: &Parts,
        edge: &Arc<Edge>,
        presented: &[u8],
    ) -> Result<Self, AdmissionError> {
        let caller = keyed::admit(edge, parts, presented, Dialect::Scaleway, asked(parts)).await?;
        let (region, mounted_at) = region(edge, parts)?;
        let project = edge.scaleway.default_project;
        let rights = ProjectRights {
            project,
            namespace: edge
                .scaleway
                .namespace_of(project)
                .ok_or(AuthenticationError::Unknown)?,
            permission: Permission::Full,
            folder: Folder::new("/").expect("`/` is a valid directory"),
            only_mounts: None,
        };
        let deadline = edge.deadline();
        let led = location::led(edge, &rights, &mounted_at, deadline).await?;
        let led = led.ok_or(AuthenticationError::Unknown)?;
        Ok(Self::at(edge, project, region, led, caller))
    }

    fn at(edge: &Arc<Edge>, project_id: Uuid, region: Arc<str>, led: ResolvedRegion, caller: Caller) -> Self {
        Self {
            edge: edge.clone(),
            caller: led.bind(edge, caller),
            place: Location {
                project_id,
                region,
                store: led.store,
                organization_id: edge.scaleway.default_project,
            },
        }
    }
}

/// Looks up the presented key and its permissions.
async fn identify(
    edge: &Edge,
    parts: &Parts,
    deadline: Instant,
) -> Result<(Lease<ApiKey>, ProjectRights), AdmissionError> {
    // A sealed node cannot look up keys, and must not report that the key is unknown.
    edge.sealer
        .keyring_by(deadline)
        .await
        .map_err(OperationError::from)?;
    let denied = |denied: AuthenticationError| {
        let reason = match denied {
            AuthenticationError::Missing => Unidentified::TokenMissing,
            _ => Unidentified::TokenUnknown,
        };
        // Called only to log and count the failure.
        let _ = admission::admit_as(edge, parts, Err(reason), Dialect::Scaleway, asked(parts));
        AdmissionError::from(denied)
    };
    let presented = presented(&parts.headers).map_err(denied)?;
    let (root, by) = (NamespacePath::root(), leases::By::Bearer(presented.as_bytes()));
    let with_rights = |key: Lease<ApiKey>| match &key.content.allows {
        Allowed::Project(rights) => {
            let rights = rights.clone();
            Some((key, rights))
        }
        _ => None,
    };
    let found = edge.leases.find::<ApiKey>(&root, by, 0, deadline).await?;
    if let Some(found) = found.and_then(with_rights) {
        return Ok(found);
    }
    // Another node may have just created the key. Checking takes a read barrier, so it is rate-limited per
    // address.
    admission::admit_anybody(edge, parts, Dialect::Scaleway, Action::Login)?;
    let from = Arrival::of(&parts.extensions).connection.remote.ip();
    guesses::allow_lookup(edge, presented.as_bytes(), from, deadline).await?;
    let found = edge.leases.find_now::<ApiKey>(&root, by, deadline).await?;
    if let Some(found) = found.and_then(with_rights) {
        return Ok(found);
    }
    edge.guesses.count(from);
    let reminder = Reminder::bearer(&presented);
    let by = leases::By::Bearer(reminder.as_bytes());
    let expired = edge.leases.find::<Reminder>(&root, by, 0, deadline).await?;
    Err(denied(expired.map_or(AuthenticationError::Unknown, |_| {
        AuthenticationError::Expired
    })))
}

/// The presented secret key, in lower case.
fn presented(headers: &HeaderMap) -> Result<Zeroizing<String>, AuthenticationError> {
    let token = headers
        .get(HEADER)
        .map(|token| token.as_bytes())
        .unwrap_or_default();
    match token {
        b"" => Err(AuthenticationError::Missing),
        token if Uuid::is_one(token) => {
            let text = String::from_utf8_lossy(token);
            Ok(Zeroizing::new(text.to_ascii_lowercase()))
        }
        token if token.starts_with(b"eyJ") => Err(AuthenticationError::WebToken),
        _ => Err(AuthenticationError::Malformed),
    }
}

fn region(edge: &Edge, parts: &Parts) -> Result<(Arc<str>, StoreName), AdmissionError> {
    let region = path_segments::decoded(parts, path_segments::REGIONS);
    let (region, mounted_at) = edge
        .scaleway
        .region(&region)
        .ok_or(AdmissionError::UnknownRegion)?;
    Ok((region.into(), mounted_at.clone()))
}

/// The action under which a request is counted: the route's, or else one derived from the HTTP method.
fn asked(parts: &Parts) -> Action {
    let by_method = || match parts.method {
        Method::POST => Action::Put,
        Method::PATCH => Action::Configure,
        Method::DELETE => Action::Delete,
        _ => Action::Info,
    };
    Arrival::of(&parts.extensions)
        .asked()
        .action
        .unwrap_or_else(by_method)
}

/// Whether the request creates a secret. Only such a request creates a region's missing mount.
fn creates_a_secret(parts: &Parts) -> bool {
    parts.method == Method::POST && parts.uri.path().ends_with("/secrets")
}

fn named(key: &Lease<ApiKey>) -> Principal {
    let principal = Principal::new(PrincipalKind::Key, key.handle.clone());
    principal.expect("a key ID is a valid principal name")
}

/// Makes a request's commands conditional on its API key still being valid.
#[derive(Clone)]
struct KeyStillValid {
    edge: Arc<Edge>,
    key: LeaseId,
}

impl KeyStillValid {
    fn living(&self) -> Vec<Precondition> {
        vec![Precondition::Living { lease: self.key }]
    }
}

impl Judge for KeyStillValid {
    fn judge(&self, _: By, deadline: Instant) -> BoxFuture<'_, Result<Judgement, Unjudged>> {
        Box::pin(async move {
            let (root, id) = (NamespacePath::root(), leases::By::Id(self.key));
            let key = self.edge.leases.find_now::<ApiKey>(&root, id, deadline).await?;
            Ok(Judgement {
                is_allowed: key.is_some(),
                by: self.living(),
            })
        })
    }
}
