//! Admits the bearer of a Vault token to the native and setec APIs. The connection's identity is ignored.
//!
//! Tokens and policies belong to Vault's API, on which no other API may depend. That crate implements
//! [`TokenAuthenticator`], and the root crate puts it into the [`AppState`].

use super::{AppState, admission::CallerAdmissionError, api_key_auth};
use axum::http::request::Parts;
use conclave_cluster::model::{Action, Version};
use conclave_proto::views::TokenDescription;
use conclave_server::RequestContext;
use conclave_service::{
    leases::{BrowserSession, Lease, Token},
    mounts::{LocatedMount, Namespace},
    operations::{ApiKind, Caller, OperationError},
};
use conclave_types::{
    name::{FullName, NamespacePath, StorePath},
    plaintext::Plaintext,
};
use futures::future::BoxFuture;
use std::{borrow::Cow, sync::Arc};

const TOKEN_HEADER: &str = "x-vault-token";
/// The highest version number that a token other than a root token may choose. Numbers are never reused, even after a
/// deletion, so the highest one would block the name permanently. This admits Unix times, and leaves millions of numbers that
/// fit the signed 32 bits of some Vault clients.
const CHOSEN_VERSION_MAX: u32 = 2_000_000_000;

/// Authenticates Vault tokens, and derives their permissions from their policies.
pub trait TokenAuthenticator: Send + Sync {
    /// Admits the bearer of the request's token, with the grants that `scope` describes.
    fn admit<'a>(
        &'a self,
        app: &'a Arc<AppState>,
        parts: &'a Parts,
        api: ApiKind,
        action: Action,
        scope: TokenScope,
    ) -> BoxFuture<'a, Result<(Caller, Credential), TokenError>>;
}

/// An authenticated token, which can be asked what its policies allow.
pub trait AdmittedToken: Send + Sync {
    /// Authorizes `access` as Vault's API authorizes the equivalent KV requests, and audits a denial. Returns the caller to
    /// execute it as.
    fn authorize<'a>(
        &'a self,
        caller: &'a Caller,
        name: &'a FullName,
        access: SecretAccess<'a>,
    ) -> BoxFuture<'a, Result<Caller, OperationError>>;

    /// Whether the policies allow `access`, in this node's applied state. With `is_new`, a write counts as creating the
    /// secret. It does not look at the secret, and audits nothing.
    fn would_allow<'a>(
        &'a self,
        name: &'a FullName,
        access: SecretAccess<'a>,
        is_new: bool,
    ) -> BoxFuture<'a, Result<bool, OperationError>>;

    /// The caller as whom to list a store: with the grants of [`TokenScope::Listing`], but for that store.
    fn for_listing<'a>(
        &'a self,
        caller: &'a Caller,
        store: &'a StorePath,
    ) -> BoxFuture<'a, Result<Caller, OperationError>>;

    /// Authorizes reading the policy `name` of a namespace, or without a name listing its policies, as Vault's API does.
    /// Audits a denial.
    fn authorize_policies<'a>(
        &'a self,
        caller: &'a Caller,
        namespace: &'a Namespace,
        name: Option<&'a str>,
    ) -> BoxFuture<'a, Result<PolicyReader, OperationError>>;

    /// Keeps the mounts in which the token has any capability, in this node's applied state.
    fn retain_usable<'a>(
        &'a self,
        mounts: &'a mut Vec<Arc<LocatedMount>>,
    ) -> BoxFuture<'a, Result<(), OperationError>>;

    /// Narrows the search for the mounts that [`Self::retain_usable`] keeps. It does not replace that check.
    fn mount_prefixes(&self) -> BoxFuture<'_, Result<Box<MountPrefixes>, OperationError>> {
        Box::pin(async { Ok(Box::new(|_: &NamespacePath| vec![String::new()]) as Box<MountPrefixes>) })
    }

    /// Like [`Self::retain_usable`], and also keeps the mounts of the namespaces whose mounts the token may list.
    fn retain_known<'a>(
        &'a self,
        mounts: &'a mut Vec<Arc<LocatedMount>>,
    ) -> BoxFuture<'a, Result<(), OperationError>> {
        self.retain_usable(mounts)
    }

    /// The paths of Vault's API that the policies allow reading, in this node's applied state. It audits nothing.
    fn readable_paths(&self) -> BoxFuture<'_, Result<ReadablePaths, OperationError>> {
        Box::pin(async { Ok(ReadablePaths::all_or_none(false)) })
    }

    /// The token's policies and limits.
    fn describe(&self) -> BoxFuture<'_, Result<TokenDescription, OperationError>>;

    /// The leases under which the request was admitted. `None` for the root token of a development cluster.
    fn leases(&self) -> Option<TokenLeases<'_>>;
}

/// A token's lease, as of the request's admission.
pub struct TokenLeases<'a> {
    pub token: &'a Lease<Token>,
    /// The namespace that issued the token.
    pub namespace: &'a Namespace,
    /// Set if the request presented a session instead of the token itself.
    pub session: Option<&'a Lease<BrowserSession>>,
}

/// Removes the names that a token's policies hide from a list.
pub type NameFilter = dyn Fn(&mut Vec<String>) + Send + Sync;

/// Accepts or rejects a path in a namespace.
pub type PathFilter = dyn Fn(&NamespacePath, &str) -> bool + Send + Sync;

/// Returns paths within a namespace. Each mount that a token can use there contains one of them, or starts with one.
pub type MountPrefixes = dyn Fn(&NamespacePath) -> Vec<String> + Send + Sync;

/// The paths that a caller may read. All fields come from one ACL, so they agree even if a policy changes.
pub struct ReadablePaths {
    pub is_readable: Arc<PathFilter>,
    /// Apart from case, each readable path starts with one of these.
    pub rule_prefixes: Box<MountPrefixes>,
    /// See [`AdmittedToken::mount_prefixes`].
    pub mount_prefixes: Box<MountPrefixes>,
}

impl ReadablePaths {
    pub fn all_or_none(is_readable: bool) -> Self {
        let whole_namespace = |_: &NamespacePath| vec![String::new()];
        Self {
            is_readable: Arc::new(move |_: &NamespacePath, _: &str| is_readable),
            rule_prefixes: Box::new(whole_namespace),
            mount_prefixes: Box::new(whole_namespace),
        }
    }
}

/// A caller who reads policies.
pub struct PolicyReader {
    pub caller: Caller,
    pub retain_visible: Box<NameFilter>,
}

/// What a route does, which decides the grants that a token is admitted with.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TokenScope {
    /// `audit` and `operate`. Only a root token without any limit is an administrator.
    Cluster,
    /// The same, for as long as the stream is open.
    AuditStream,
    /// No grants. The handler calls [`Credential::authorize`].
    Secret,
    /// `info` on the secrets of the default mount whose names and metadata the token can see.
    Listing,
    /// The same in every KV mount.
    Search,
    /// The same in every KV mount, for as long as the stream is open.
    ChangeStream,
}

/// An operation on one secret.
#[derive(Clone, Copy)]
pub enum SecretAccess<'a> {
    /// Read or poll a value. `None`: the active version.
    Read(Option<Version>),
    ReadMetadata,
    /// Add a version with this value.
    Write(&'a Plaintext),
    /// The same with check-and-set against this version number.
    WriteChecked(&'a Plaintext, u32),
    Activate(Version),
    /// Soft-delete these versions. Empty: the active one.
    SoftDelete(&'a [Version]),
    /// Undelete these versions. Empty: any.
    Undelete(&'a [Version]),
    EditMetadata,
    /// Edit the metadata, including the protection from deletion, which KV cannot change.
    EditProtection,
    DestroyVersion(Version),
    /// Destroy the secret with all its versions.
    Destroy,
    /// Set its versions, their states and its metadata.
    Import,
    /// The same, and learn whether values equal those of existing versions.
    ImportAndCompare,
}

/// Why a token was not admitted.
#[derive(Debug, Clone)]
pub enum TokenError {
    /// A 403 with this message.
    Rejected(&'static str),
    /// A 401: the request is from the console and has no valid session.
    SessionEnded,
    NotAdmitted(CallerAdmissionError),
}

/// The token of a request. Empty for callers that have grants instead of policies.
#[derive(Default)]
pub struct Credential(Option<Box<dyn AdmittedToken>>);

impl Credential {
    pub fn from_token(token: Box<dyn AdmittedToken>) -> Self {
        Self(Some(token))
    }

    pub fn is_token(&self) -> bool {
        self.0.is_some()
    }

    pub fn token(&self) -> Option<&dyn AdmittedToken> {
        self.0.as_deref()
    }

    /// Rejects a version number that this caller may not choose.
    pub fn check_chosen_version(&self, version: Version) -> Result<(), OperationError> {
        let leases = self.token().and_then(|token| token.leases());
        if version.get() > CHOSEN_VERSION_MAX && leases.is_some_and(|leases| !leases.token.content.is_root())
        {
            return Err(OperationError::Invalid(format!(
                "version: only a root token may choose a number above {CHOSEN_VERSION_MAX}"
            )));
        }
        Ok(())
    }

    /// The caller as whom to execute `access`. Grants are checked later, by the operation itself.
    pub async fn authorize<'c>(
        &self,
        caller: &'c Caller,
        name: &FullName,
        access: SecretAccess<'_>,
    ) -> Result<Cow<'c, Caller>, OperationError> {
        Ok(match &self.0 {
            Some(token) => Cow::Owned(token.authorize(caller, name, access).await?),
            None => Cow::Borrowed(caller),
        })
    }
}

/// Whether a request presents a token. `Authorization` counts only if it holds something shaped like one, because proxies
/// put their own credentials there. A request from the console is always a token's, through its session.
pub fn is_presented(app: &AppState, parts: &Parts) -> bool {
    if RequestContext::of(&parts.extensions).is_from_console() {
        return true;
    }
    let is_token = |bearer: &str| {
        let connection = &RequestContext::of(&parts.extensions).connection;
        let identify_dev_root = || {
            app.identifier
                .identify_by_token(connection, Some(bearer.as_bytes()))
        };
        bearer.starts_with(Token::PREFIX) || identify_dev_root().is_ok()
    };
    token_header(parts).is_some() || api_key_auth::bearer(&parts.headers).is_some_and(is_token)
}

/// Admits a request for which [`is_presented`] holds. As in Vault's API, the header may hold a Tailscale API key instead.
pub fn admit<'a>(
    app: &'a Arc<AppState>,
    parts: &'a Parts,
    api: ApiKind,
    action: Action,
    scope: TokenScope,
) -> BoxFuture<'a, Result<(Caller, Credential), TokenError>> {
    match token_header(parts).filter(|token| api_key_auth::has_key_prefix(token)) {
        Some(key) => Box::pin(async move {
            let caller = api_key_auth::admit(app, parts, key, api, action).await;
            Ok((caller.map_err(TokenError::NotAdmitted)?, Credential::default()))
        }),
        None => app.tokens.admit(app, parts, api, action, scope),
    }
}

fn token_header(parts: &Parts) -> Option<&[u8]> {
    let token = parts.headers.get(TOKEN_HEADER)?.as_bytes();
    (!token.is_empty()).then_some(token)
}
