//! The directory that a request is for: its role, its issuer and its URLs.

use super::{
    config::{AcmeConfig, BindingPolicy},
    response::{AcmeError, with_link, with_text_header},
};
use crate::{
    authority::{Authority, Issuer},
    errors::is_rejection,
    roles::FoundRole,
    scope::Scope,
};
use conclave_acme::{NonceKey, OrderUrls, Problem, RateLimit, RateLimiter, SharedLimit};
use conclave_api::ApiResponse;
use conclave_certificates::{CertificateStore, ItemContent};
use conclave_service::operations::OperationError;
use conclave_vault::{
    call::{Call, PublicCall},
    errors::VaultError,
};
use hyper::header::{CACHE_CONTROL, HeaderName, HeaderValue};
use serde_json::{Value, json};
use std::{sync::Arc, time::Duration};

/// The `Retry-After` while a mount is full.
const FULL_RETRY: Duration = Duration::from_secs(60 * 60);

pub(super) const NO_CLUSTER_PATH: &str = "ACME needs the mount's URL as clients see it: set path in config/cluster, such as https://HOST:8200/v1/pki";

pub(super) struct Directory<'a> {
    pub(super) call: &'a PublicCall,
    pub(super) config: Arc<AcmeConfig>,
    /// Its path within the mount, such as `roles/web/acme`.
    pub(super) path: String,
    /// The segments of the request's path after that.
    pub(super) resource: Vec<&'a str>,
    pub(super) role: FoundRole,
    pub(super) issuer: Issuer,
    pub(super) store: CertificateStore,
    pub(super) nonce_key: NonceKey,
    base_url: String,
    /// The cluster's time, by which any node decides whether a nonce has expired.
    now_ms: u64,
}

/// What the mount's settings make of a path in a directory. [`Directory`] describes the fields.
pub(super) struct DirectorySettings<'a> {
    config: Arc<AcmeConfig>,
    path: String,
    resource: Vec<&'a str>,
    role: FoundRole,
    issuer: Issuer,
    base_url: String,
}

impl<'a> DirectorySettings<'a> {
    /// Fails if this node's applied state lets no client use the directory.
    pub(super) async fn find<B: Send + Sync>(call: &'a Call<B>) -> Result<Self, AcmeError> {
        let config = AcmeConfig::local(call).await?;
        if !config.is_enabled {
            return Err(Problem::not_found("ACME is not enabled in this mount; see config/acme").into());
        }
        let segments: Vec<&str> = call.address.rest().split('/').collect();
        let (issuer_reference, rest) = split_parameter(&segments, "issuer");
        let (role_name, rest) = split_parameter(rest, "roles");
        let resource = rest.get(1..).unwrap_or_default().to_vec();
        let path = segments[..segments.len() - resource.len()].join("/");

        let authority = Authority::local(&call.app, &call.address.mounted).await?;
        if authority.cluster.path.is_empty() {
            return Err(Problem::not_found(NO_CLUSTER_PATH).into());
        }
        let role = config.role(call, role_name).await.map_err(unusable)?;
        let issuer = authority
            .issuer(issuer_reference.unwrap_or(&role.role.issuer_ref))
            .map_err(unusable)?;
        if !config.allows_issuer(&authority, &issuer.id) {
            return Err(Problem::unauthorized("the directory's issuer is not in allowed_issuers").into());
        }
        Ok(Self {
            base_url: format!("{}/{path}", authority.cluster.path.trim_end_matches('/')),
            config: config.for_role(&role),
            path,
            resource,
            role,
            issuer,
        })
    }
}

impl<'a> Directory<'a> {
    /// The route has taken a read barrier, so the local state is current.
    pub(super) async fn open(call: &'a PublicCall) -> Result<Self, AcmeError> {
        let DirectorySettings {
            config,
            path,
            resource,
            role,
            issuer,
            base_url,
        } = DirectorySettings::find(call).await?;
        let freshness = call.app.cluster.read_barrier(call.deadline()).await;
        let now_ms = freshness.map_err(OperationError::from)?.now_ms();
        let keyring = call.app.sealer.keyring().map_err(OperationError::from)?;
        let nonce_secret =
            keyring.lease_id(format!("ACME nonces of {}", call.address.mounted.mount.accessor).as_bytes());
        Ok(Self {
            base_url,
            store: Scope::of(call).certificates(),
            nonce_key: NonceKey::new(&nonce_secret),
            call,
            config,
            path,
            resource,
            role,
            issuer,
            now_ms,
        })
    }

    pub(super) fn url(&self, resource: &str) -> String {
        format!("{}/{resource}", self.base_url)
    }

    /// The URL that the request must be signed for.
    pub(super) fn request_url(&self) -> String {
        self.url(&self.resource.join("/"))
    }

    pub(super) fn account_url(&self, id: &str) -> String {
        self.url(&format!("account/{id}"))
    }

    pub(super) fn order_urls<'b>(&'b self, order_id: &'b str) -> OrderUrls<'b> {
        OrderUrls {
            base: &self.base_url,
            order_id,
        }
    }

    pub(super) fn to_json(&self) -> Value {
        json!({
            "newNonce": self.url("new-nonce"),
            "newAccount": self.url("new-account"),
            "newOrder": self.url("new-order"),
            "revokeCert": self.url("revoke-cert"),
            "keyChange": self.url("key-change"),
            "renewalInfo": self.url("renewal-info"),
            "meta": {"externalAccountRequired": self.config.binding_policy != BindingPolicy::Optional},
        })
    }

    /// Counts the request against a limit of its source.
    pub(super) fn limit(&self, limit: RateLimit) -> Result<(), Problem> {
        let limiter = self.call.mount_state::<RateLimiter>();
        limiter.take(limit, self.call.caller.remote.ip(), &self.call.app.acme)
    }

    /// Counts an audited request against the budget that all accounts without a binding share.
    pub(super) fn limit_unless_bound(&self, is_bound: bool) -> Result<(), Problem> {
        if is_bound {
            return Ok(());
        }
        self.call
            .mount_state::<RateLimiter>()
            .take_unbound(&self.call.app.acme)
    }

    /// Checks that the mount can store another item of this kind.
    pub(super) async fn check_capacity<T: ItemContent>(&self, limit: SharedLimit) -> Result<(), AcmeError> {
        if self.store.has_capacity::<T>(limit.available()).await? {
            return Ok(());
        }
        Err(limit.rejection(FULL_RETRY).into())
    }

    /// Adds the headers that every response has, also an error.
    pub(super) fn finish_response(&self, response: ApiResponse) -> ApiResponse {
        let nonce = self.nonce_key.issue(self.now_ms);
        let response = with_text_header(response, HeaderName::from_static("replay-nonce"), &nonce);
        with_link(response, &self.url("directory"), "index")
            .with_header(CACHE_CONTROL, HeaderValue::from_static("no-store"))
    }
}

/// Splits `NAME/VALUE` off the start of a path.
fn split_parameter<'a, 'b>(segments: &'b [&'a str], name: &str) -> (Option<&'a str>, &'b [&'a str]) {
    match segments {
        [first, value, rest @ ..] if *first == name => (Some(*value), rest),
        _ => (None, segments),
    }
}

/// Clients show the reason of a 403, and do not retry it.
fn unusable(error: VaultError) -> AcmeError {
    if is_rejection(&error) {
        return Problem::unauthorized(error.message()).into();
    }
    error.into()
}
