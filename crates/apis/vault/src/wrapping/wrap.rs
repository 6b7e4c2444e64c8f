//! Stores a response and replaces it with a wrapping token.

use super::{PREFIX, record::WrappedResponse};
use crate::{
    address::{MountAddress, RequestTarget},
    authenticate::AuthorizedCaller,
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::{self, FieldSource},
    times,
    tokens::MAX_TTL,
};
use axum::{
    body::Body as Sent,
    response::{IntoResponse, Response},
};
use conclave_api::{ApiResponse, AppState};
use conclave_cluster::model::{Action, LeaseId};
use conclave_service::{
    leases::{GrantedLease, LeaseIdentifiers, NewLease, Quota, Subgroup},
    operations::{Caller, OperationError},
};
use conclave_types::{grants::PrincipalKind, name::NamespacePath, object::Object};
use http_body_util::BodyExt;
use hyper::{HeaderMap, header::CONTENT_TYPE, http::request::Parts};
use std::time::Duration;

const HEADER: &str = "X-Vault-Wrap-TTL";

/// The most that one account can have waiting to be unwrapped, for each mount. Wrapped responses outlive their creator's
/// token, and every node stores them.
const QUOTA: Quota = Quota {
    leases: 10_000,
    bytes: 32 << 20,
};

/// Parses the requested wrapping TTL, if any.
pub fn requested_ttl(headers: &HeaderMap) -> Result<Option<Duration>, VaultError> {
    let Some(header) = headers.get(HEADER) else {
        return Ok(None);
    };
    let refuse = |reason: &str| Err(VaultError::field(HEADER, reason));
    match header.to_str().ok().and_then(times::parse_duration) {
        None => refuse("it must be a duration like 90s or 12h, or a number of seconds"),
        Some((true, _)) => refuse("requested wrap ttl cannot be negative"),
        // The range of Go's `time.Duration`.
        Some((false, ttl)) if i64::try_from(ttl.as_nanos()).is_err() => refuse("it is longer than 292 years"),
        Some((false, ttl)) => Ok(Some(ttl).filter(|ttl| !ttl.is_zero())),
    }
}

/// A request whose response is to be wrapped.
pub struct WrapRequest {
    ttl: Duration,
    caller: Caller,
    address: MountAddress,
    /// Set for a login: the caller proved a credential for a token, which does not entitle them to store
    /// other responses.
    only_tokens: bool,
    /// Whether the request is a rewrap, which replaces a wrapped response with one in the same quota.
    is_replacement: bool,
}

impl WrapRequest {
    /// Returns `Some` if an admitted request asks for wrapping. Callers without a token could otherwise store
    /// unlimited data, so for them only logins and unwraps are wrapped, for at most the maximum token TTL.
    pub fn for_request(parts: &Parts, action: Action) -> Result<Option<Self>, VaultError> {
        let Some(ttl) = requested_ttl(&parts.headers)? else {
            return Ok(None);
        };
        let authorized_caller: Option<&AuthorizedCaller> = parts.extensions.get();
        let address = MountAddress::from_target(RequestTarget::from_extensions(&parts.extensions));
        let Some((AuthorizedCaller(caller), address)) = authorized_caller.zip(address) else {
            return Ok(None);
        };
        let is_anybody = caller.principal.kind() == PrincipalKind::Address;
        if is_anybody && !matches!(action, Action::Login | Action::Redeem) {
            return Ok(None);
        }
        if is_anybody && ttl > MAX_TTL {
            let reason = format!("without a token it is at most {} seconds", MAX_TTL.as_secs());
            return Err(VaultError::field(HEADER, reason));
        }
        caller.basis.note_wrapped();
        let is_replacement = &*address.path == "sys/wrapping/rewrap";
        Ok(Some(Self {
            ttl,
            caller: caller.clone(),
            address,
            only_tokens: is_anybody && action == Action::Login,
            is_replacement,
        }))
    }

    /// Rejects the request if its caller has used up the quota. This runs before the handler, which could otherwise create
    /// a credential that is then lost.
    pub(crate) async fn check_quota(&self, app: &AppState) -> Result<(), VaultError> {
        let (root, subgroup) = (NamespacePath::root(), self.subgroup());
        let check = app
            .leases
            .is_within_quota::<WrappedResponse>((&root, &subgroup), QUOTA, app.deadline());
        if self.is_replacement || check.await? {
            return Ok(());
        }
        Err(invalid(format!(
            "wrapping quota exceeded: a caller can have {} wrapped responses or {} MiB from one mount waiting; unwrap or \
             revoke some",
            QUOTA.leases,
            QUOTA.bytes >> 20
        )))
    }

    fn subgroup(&self) -> Subgroup {
        Subgroup {
            group: format!("{} {}", self.address.namespace.uuid, self.address.mount_path()),
            name: self.caller.account().as_str().to_owned(),
        }
    }

    /// Stores a response and returns its wrapping token instead. Errors and empty responses pass through.
    pub async fn wrap_response(&self, app: &AppState, response: Response) -> Response {
        let is_wrapped = response.extensions().get::<WrappedMarker>().is_some();
        let has_results = response.extensions().get::<envelope::HasResults>().is_some();
        if !(response.status().is_success() || has_results) || is_wrapped {
            return response;
        }
        let (parts, body) = response.into_parts();
        let Ok(body) = body.collect().await else {
            return corruption_error("the body of a response to be wrapped cannot be read").into_response();
        };
        let body = body.to_bytes();
        if body.is_empty() {
            return Response::from_parts(parts, Sent::empty());
        }
        if parts
            .headers
            .get(CONTENT_TYPE)
            .is_some_and(|content_type| content_type != "application/json")
        {
            return invalid("the response cannot be wrapped, because it is not JSON").into_response();
        }
        let Ok(payload) = Object::parse_around(VALUE_NESTING_DEPTH, &body) else {
            return corruption_error("a response to be wrapped is not a JSON object").into_response();
        };
        // For example an OIDC authorization URL, which the client needs immediately.
        if self.only_tokens && payload.object_in("auth").is_none() {
            return Response::from_parts(parts, Sent::from(body));
        }
        match self.store(app, payload).await {
            Ok(response) => response.into_response(),
            Err(error) => error.into_response(),
        }
    }

    async fn store(&self, app: &AppState, payload: Object) -> Result<ApiResponse, VaultError> {
        let ttl_ms = u64::try_from(self.ttl.as_millis()).unwrap_or(u64::MAX);
        let bytes = payload.as_str().len();
        let wrapped_response = WrappedResponse::new(&self.address, ttl_ms, payload);
        let new = new(self.address.namespace.anchor, ttl_ms, wrapped_response);
        let (root, subgroup, names) = (
            NamespacePath::root(),
            self.subgroup(),
            LeaseIdentifiers::random(PREFIX),
        );
        let (leases, location) = (&app.leases, (&root, &subgroup));
        let grant = leases.grant_indexed(&self.caller, Action::Grant, location, names, new, app.deadline());
        let grant = grant.await?;
        leases.charge_quota::<WrappedResponse>(&grant.lease.handle, bytes);
        Ok(wrap_info_response(&self.caller, &grant))
    }
}

/// A response extension that marks a response as already wrapped.
#[derive(Clone)]
pub(super) struct WrappedMarker;

/// The nesting depth at which a response can contain a secret's value.
const VALUE_NESTING_DEPTH: usize = 3;

/// A single-use lease. `parent` is the namespace's anchor, so deleting the namespace revokes it.
pub(super) fn new(
    parent: Option<LeaseId>,
    ttl_ms: u64,
    content: WrappedResponse,
) -> NewLease<WrappedResponse> {
    NewLease {
        parent,
        lifetime_ms: Some(ttl_ms),
        last_ms: Some(ttl_ms),
        uses: Some(1),
        content,
    }
}

/// The response that carries the wrapping token.
pub(super) fn wrap_info_response(caller: &Caller, grant: &GrantedLease<WrappedResponse>) -> ApiResponse {
    let (lease, wrapped_response) = (&grant.lease, &grant.lease.content);
    let remaining_ms = lease.ends_ms.unwrap_or(u64::MAX).saturating_sub(lease.made_ms);
    envelope::ok_with_wrap_info(
        caller,
        &envelope::WrapInfo {
            token: &grant.bearer,
            accessor: &lease.handle,
            ttl: remaining_ms / 1_000,
            creation_time: times::format_time(lease.made_ms),
            creation_path: &wrapped_response.path,
            wrapped_accessor: wrapped_response.accessor.as_deref(),
        },
    )
}

/// `sys/wrapping/wrap`: echoes the body so that it is wrapped.
pub(super) async fn wrap_body(call: Call, headers: HeaderMap, body: Body) -> Result<ApiResponse, VaultError> {
    if requested_ttl(&headers)?.is_none() {
        return Err(invalid("endpoint requires response wrapping to be used"));
    }
    let object = body.to_object()?.unwrap_or_else(|| fields::empty_object().into());
    Ok(envelope::ok(&call.caller, &envelope::RawObject::new(&object)))
}

fn corruption_error(message: &str) -> VaultError {
    OperationError::Damaged(message.to_owned()).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wrapping_ttl_is_parsed_like_other_durations() {
        let parse = |supplied: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(HEADER, supplied.parse().unwrap());
            requested_ttl(&headers).ok()
        };
        for (supplied, seconds) in [("60", 60), ("5m", 300), ("1h30m", 5_400), ("30d", 2_592_000)] {
            assert_eq!(
                parse(supplied),
                Some(Some(Duration::from_secs(seconds))),
                "{supplied}"
            );
        }
        for nothing in ["", "0", "0s"] {
            assert_eq!(parse(nothing), Some(None), "{nothing:?}");
        }
        for wrong in ["-1", "-5s", "soon", "9999999h"] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
        assert!(matches!(super::requested_ttl(&HeaderMap::new()), Ok(None)));
    }
}
