//! A cache of identity providers' signing keys and OpenID Connect endpoints. Refreshes are rate-limited,
//! however many logins ask for one.
//!
//! A JWT whose key is cached is verified without waiting. An unresponsive provider delays only the logins
//! with an unknown key, and they all share one request.

use super::{
    Algorithm, Claims, Jwt, JwtError, ProviderClients, ProviderError, ProviderUrl, PublicKey,
    provider_http::{ProviderErrorKind, null_as_default},
};
use conclave_types::cache::BoundedCache;
use futures::{StreamExt, stream::FuturesUnordered};
use serde::Deserialize;
use std::{
    sync::{Arc, Mutex, PoisonError, RwLock},
    time::Duration,
};
use tokio::{
    sync::{Mutex as Turn, Semaphore},
    time::{Instant, sleep_until, timeout_at},
};
use tracing::Instrument;

const LOG_TARGET: &str = "conclave::identity::jwt::published";

/// The keys against which a JWT is verified.
pub enum VerificationKeys {
    /// Keys from the configuration.
    Given(Vec<PublicKey>),
    /// The keys that one provider publishes.
    Published(KeySource),
    /// The keys of any of several providers.
    AnyPublished(Vec<KeySource>),
}

/// Where a provider publishes its keys.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum KeySource {
    /// The URL of a JWK set.
    Jwks(ProviderUrl),
    /// An OpenID Connect issuer, whose discovery document names the JWK set. The string is the expected
    /// issuer: the URL exactly as configured.
    Issuer(ProviderUrl, Arc<str>),
}

/// A provider's cached keys and endpoints.
pub(super) struct CachedKeys {
    keys: Vec<PublicKey>,
    /// Only for an OpenID Connect issuer.
    endpoints: Option<Endpoints>,
    read: Instant,
}

/// The endpoints of an OpenID Connect issuer.
#[derive(Clone, Debug)]
pub struct Endpoints {
    /// The authorization endpoint, where users log in.
    pub authorization: Option<ProviderUrl>,
    /// The token endpoint, which exchanges a code for tokens.
    pub token: Option<ProviderUrl>,
    /// The userinfo endpoint.
    pub user_info: Option<ProviderUrl>,
    /// The device authorization endpoint.
    pub device_authorization: Option<ProviderUrl>,
    /// Whether the issuer supports `client_secret_post` but not `client_secret_basic`.
    pub wants_secret_in_body: bool,
}

/// Why a JWT could not be verified.
#[derive(Clone, Debug, thiserror::Error)]
pub enum VerifyError {
    /// The token is invalid.
    #[error(transparent)]
    Jwt(#[from] JwtError),
    /// The provider's keys could not be fetched.
    #[error(transparent)]
    Provider(#[from] ProviderError),
}

/// This node's cache of all providers.
pub struct ProviderCache {
    calls: Arc<ProviderClients>,
    sources: BoundedCache<KeySource, Arc<ProviderEntry>>,
}

/// The cache entry of one provider.
struct ProviderEntry {
    key_source: KeySource,
    calls: Arc<ProviderClients>,
    key_set: RwLock<Option<Arc<CachedKeys>>>,
    /// Allows one fetch at a time. Other logins wait for its result.
    last_fetch: Turn<LastFetch>,
    waiter_slots: Semaphore,
    /// Whether the issuer last accepted the client secret in the form. `None` until it has accepted it.
    secret_in_form: Mutex<Option<bool>>,
}

#[derive(Default)]
struct LastFetch {
    started_at: Option<Instant>,
    failure: Option<(Instant, ProviderError)>,
}

/// The minimum time between two fetches from one provider.
const FETCH_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Older keys are refreshed in the background by the next login, which still uses them.
const REFRESH_AFTER: Duration = Duration::from_secs(5 * 60);
/// Older keys are not used. Otherwise a withdrawn key would stay valid for as long as its provider is
/// unreachable.
const EXPIRE_AFTER: Duration = Duration::from_secs(60 * 60);
/// The maximum number of logins that wait for one provider's keys.
const WAITERS_MAX: usize = 64;
/// An estimate for one provider's parsed keys, and the limit for all of them.
const KEY_SET_BYTES: usize = 64 << 10;
const CACHE_BYTES_MAX: usize = 64 << 20;
/// A signature that fails under a known key ID refreshes the keys at most this often. The provider may have
/// replaced the key and kept its ID.
const REPLACED_KEY_INTERVAL: Duration = Duration::from_secs(10);

impl Default for ProviderCache {
    fn default() -> Self {
        Self {
            calls: Arc::default(),
            sources: BoundedCache::new(CACHE_BYTES_MAX),
        }
    }
}

impl ProviderCache {
    /// The HTTP clients, for other requests to providers.
    pub fn calls(&self) -> &ProviderClients {
        &self.calls
    }

    /// Verifies a JWT's signature against these keys and algorithms, and returns its claims.
    pub async fn verify(
        &self,
        jwt: &Jwt<'_>,
        keys: &VerificationKeys,
        algorithms: &[Algorithm],
        deadline: Instant,
    ) -> Result<Claims, VerifyError> {
        match keys {
            VerificationKeys::Given(keys) => Ok(jwt.verify(keys, algorithms)?),
            VerificationKeys::Published(key_source) => {
                self.verify_published(jwt, key_source, algorithms, deadline).await
            }
            VerificationKeys::AnyPublished(key_sources) => {
                self.verify_any_published(jwt, key_sources, algorithms, deadline)
                    .await
            }
        }
    }

    async fn verify_published(
        &self,
        jwt: &Jwt<'_>,
        key_source: &KeySource,
        algorithms: &[Algorithm],
        deadline: Instant,
    ) -> Result<Claims, VerifyError> {
        let source = self.entry_for(key_source);
        let key_set = source.cached_or_fetch(deadline).await?;
        match jwt.verify(&key_set.keys, algorithms) {
            // The key may have been published after the last fetch.
            Err(JwtError::UnknownKey) => {
                let later = source.fetch_newer_than(Some(key_set.read), deadline).await?;
                Ok(jwt.verify(&later.keys, algorithms)?)
            }
            Err(JwtError::Signature) if !source.was_just_fetched() => {
                let later = source.fetch_newer_than(Some(key_set.read), deadline).await;
                Ok(jwt.verify(&later.map_err(|_| JwtError::Signature)?.keys, algorithms)?)
            }
            verification => Ok(verification?),
        }
    }

    /// Tries all cached keys first, and then asks the providers concurrently, so that one that is down does not delay
    /// the tokens of the others.
    async fn verify_any_published(
        &self,
        jwt: &Jwt<'_>,
        key_sources: &[KeySource],
        algorithms: &[Algorithm],
        deadline: Instant,
    ) -> Result<Claims, VerifyError> {
        let mut attempts = FuturesUnordered::new();
        for key_source in key_sources {
            if let Some(key_set) = self.entry_for(key_source).valid_keys()
                && let Ok(claims) = jwt.verify(&key_set.keys, algorithms)
            {
                return Ok(claims);
            }
            attempts.push(self.verify_published(jwt, key_source, algorithms, deadline));
        }
        let mut failure = VerifyError::Jwt(JwtError::UnknownKey);
        while let Some(result) = attempts.next().await {
            match result {
                Ok(claims) => return Ok(claims),
                // An unreachable provider may have the key, so its error takes precedence.
                Err(_) if matches!(failure, VerifyError::Provider(_)) => {}
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    /// Whether the JWT's key is cached. If not, verifying it causes a request to the provider.
    pub fn hold_key_of(&self, jwt: &Jwt<'_>, keys: &VerificationKeys) -> bool {
        let has_key = |key_source: &KeySource| {
            self.entry_for(key_source)
                .cached_keys()
                .is_some_and(|key_set| jwt.matches_any_key(&key_set.keys))
        };
        match keys {
            VerificationKeys::Given(_) => true,
            VerificationKeys::Published(key_source) => has_key(key_source),
            VerificationKeys::AnyPublished(key_sources) => key_sources.iter().any(has_key),
        }
    }

    /// An issuer's endpoints.
    pub async fn endpoints(
        &self,
        key_source: &KeySource,
        deadline: Instant,
    ) -> Result<Endpoints, ProviderError> {
        let key_set = self.entry_for(key_source).cached_or_fetch(deadline).await?;
        let endpoints = key_set.endpoints.clone();
        endpoints.ok_or_else(|| {
            key_source
                .url()
                .invalid_response("it is not an OpenID Connect issuer")
        })
    }

    /// Checks that a provider is reachable and publishes a valid key set.
    pub async fn check(&self, key_source: &KeySource, deadline: Instant) -> Result<(), ProviderError> {
        self.entry_for(key_source)
            .cached_or_fetch(deadline)
            .await
            .map(drop)
    }

    /// How the issuer last accepted the client secret: in the form, or by basic authentication.
    pub(super) fn secret_in_form(&self, key_source: &KeySource) -> Option<bool> {
        let source = self.entry_for(key_source);
        *source
            .secret_in_form
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set_secret_in_form(&self, key_source: &KeySource, secret_in_form: bool) {
        let source = self.entry_for(key_source);
        *source
            .secret_in_form
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = Some(secret_in_form);
    }

    fn entry_for(&self, key_source: &KeySource) -> Arc<ProviderEntry> {
        if let Some(source) = self.sources.get(key_source) {
            return source;
        }
        let source = Arc::new(ProviderEntry {
            key_source: key_source.clone(),
            calls: self.calls.clone(),
            key_set: RwLock::default(),
            last_fetch: Turn::default(),
            waiter_slots: Semaphore::new(WAITERS_MAX),
            secret_in_form: Mutex::default(),
        });
        self.sources.get_or_insert_with(
            key_source.clone(),
            KEY_SET_BYTES + key_source.url().heap_bytes(),
            || source,
        )
    }
}

impl ProviderEntry {
    async fn cached_or_fetch(self: &Arc<Self>, deadline: Instant) -> Result<Arc<CachedKeys>, ProviderError> {
        match self.valid_keys() {
            Some(key_set) => Ok(key_set),
            None => self.fetch_newer_than(None, deadline).await,
        }
    }

    /// Whether a request is in flight or began within [`REPLACED_KEY_INTERVAL`].
    fn was_just_fetched(&self) -> bool {
        let Ok(last_fetch) = self.last_fetch.try_lock() else {
            return true;
        };
        last_fetch
            .started_at
            .is_some_and(|started_at| started_at.elapsed() < REPLACED_KEY_INTERVAL)
    }

    /// The cached keys unless they have expired. Starts a background refresh if they are due for one.
    fn valid_keys(self: &Arc<Self>) -> Option<Arc<CachedKeys>> {
        let key_set = self
            .cached_keys()
            .filter(|key_set| key_set.read.elapsed() < EXPIRE_AFTER)?;
        if key_set.read.elapsed() >= REFRESH_AFTER && self.last_fetch.try_lock().is_ok() {
            let (source, read) = (self.clone(), key_set.read);
            let refresh = async move {
                source
                    .fetch_newer_than(Some(read), Instant::now() + REFRESH_TIMEOUT)
                    .await
            };
            tokio::spawn(refresh.in_current_span());
        }
        Some(key_set)
    }

    /// Returns keys that were fetched after `fetched_after`, either by a concurrent login or by a new request.
    async fn fetch_newer_than(
        &self,
        fetched_after: Option<Instant>,
        deadline: Instant,
    ) -> Result<Arc<CachedKeys>, ProviderError> {
        let site = self.key_source.url();
        let permit = self.waiter_slots.try_acquire();
        let _permit = permit.map_err(|_| site.error(ProviderErrorKind::Busy))?;
        let guard = timeout_at(deadline, self.last_fetch.lock()).await;
        let mut last_fetch = guard.map_err(|_| site.error(ProviderErrorKind::Late))?;
        let is_later = |key_set: &Arc<CachedKeys>| match fetched_after {
            Some(fetched_after) => key_set.read > fetched_after,
            None => key_set.read.elapsed() < EXPIRE_AFTER,
        };
        if let Some(key_set) = self.cached_keys().filter(is_later) {
            return Ok(key_set);
        }
        // Logins that waited for a failed fetch share its error instead of repeating it.
        if let Some((failed_at, error)) = &last_fetch.failure
            && failed_at.elapsed() < FETCH_INTERVAL_MIN
        {
            return Err(error.clone());
        }
        if let Some(started_at) = last_fetch.started_at {
            sleep_until(started_at + FETCH_INTERVAL_MIN).await;
        }
        let now = Instant::now();
        *last_fetch = LastFetch {
            started_at: Some(now),
            failure: None,
        };
        let read = timeout_at(deadline, self.key_source.fetch_keys(&self.calls, deadline)).await;
        match read.unwrap_or_else(|_| Err(site.error(ProviderErrorKind::Late))) {
            Ok(key_set) => {
                let key_set = Arc::new(key_set);
                *self.key_set.write().unwrap_or_else(PoisonError::into_inner) = Some(key_set.clone());
                Ok(key_set)
            }
            Err(error) => {
                tracing::warn!(target: LOG_TARGET, %error, "cannot fetch the keys of an identity provider");
                last_fetch.failure = Some((Instant::now(), error.clone()));
                Err(error)
            }
        }
    }

    fn cached_keys(&self) -> Option<Arc<CachedKeys>> {
        self.key_set
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }
}

/// The timeout of a refresh that no request waits for.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(10);

impl KeySource {
    pub(super) fn url(&self) -> &ProviderUrl {
        match self {
            Self::Jwks(site) | Self::Issuer(site, _) => site,
        }
    }

    /// Whether the URL uses HTTPS.
    pub fn is_encrypted(&self) -> bool {
        self.url().is_encrypted()
    }

    /// The expected issuer. Empty for a plain JWK set.
    pub(super) fn issuer(&self) -> &str {
        match self {
            Self::Jwks(_) => "",
            Self::Issuer(_, issuer) => issuer,
        }
    }

    async fn fetch_keys(
        &self,
        calls: &ProviderClients,
        deadline: Instant,
    ) -> Result<CachedKeys, ProviderError> {
        let read = Instant::now();
        let (jwks, endpoints) = match self {
            Self::Jwks(site) => (site.clone(), None),
            Self::Issuer(site, issuer) => {
                let (jwks, endpoints) = Endpoints::discover(calls, site, issuer, deadline).await?;
                (jwks, Some(endpoints))
            }
        };
        let set = calls.get(&jwks, deadline).await?.succeeded(&jwks)?;
        let keys = PublicKey::all_from_jwks(&set);
        Ok(CachedKeys {
            keys: keys.ok_or_else(|| jwks.invalid_response("it is not a JSON Web Key Set (JWKS)"))?,
            endpoints,
            read,
        })
    }
}

impl Endpoints {
    /// Fetches an issuer's [discovery document](https://openid.net/specs/openid-connect-discovery-1_0.html),
    /// and returns the URL of its JWK set and its endpoints.
    async fn discover(
        calls: &ProviderClients,
        site: &ProviderUrl,
        issuer: &str,
        deadline: Instant,
    ) -> Result<(ProviderUrl, Self), ProviderError> {
        #[derive(Deserialize)]
        struct DiscoveryDocument {
            issuer: String,
            jwks_uri: String,
            authorization_endpoint: Option<String>,
            token_endpoint: Option<String>,
            userinfo_endpoint: Option<String>,
            device_authorization_endpoint: Option<String>,
            #[serde(default, deserialize_with = "null_as_default")]
            token_endpoint_auth_methods_supported: Vec<String>,
        }
        let configuration = site.below(".well-known/openid-configuration");
        let response = calls.get(&configuration, deadline).await?;
        let body = response.succeeded(&configuration)?;
        let document: DiscoveryDocument = serde_json::from_slice(&body)
            .map_err(|_| site.invalid_response("it is not an OpenID Connect discovery document"))?;
        if document.issuer != issuer {
            return Err(site.invalid_response("its issuer differs from the configured one"));
        }
        let endpoint_url = |address: Option<String>| address.and_then(|address| site.elsewhere(&address));
        let jwks = endpoint_url(Some(document.jwks_uri));
        let jwks =
            jwks.ok_or_else(|| site.invalid_response("its jwks_uri is invalid or downgrades HTTPS to HTTP"))?;
        let auth_methods = document.token_endpoint_auth_methods_supported;
        let has_way = |method: &str| auth_methods.iter().any(|candidate| candidate == method);
        let endpoints = Self {
            authorization: endpoint_url(document.authorization_endpoint),
            token: endpoint_url(document.token_endpoint),
            user_info: endpoint_url(document.userinfo_endpoint),
            device_authorization: endpoint_url(document.device_authorization_endpoint),
            wants_secret_in_body: has_way("client_secret_post") && !has_way("client_secret_basic"),
        };
        Ok((jwks, endpoints))
    }
}
