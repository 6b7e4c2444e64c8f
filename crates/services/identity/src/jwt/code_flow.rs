//! The client side of [OpenID Connect](https://openid.net/specs/openid-connect-core-1_0.html) logins: the
//! authorization code flow with [PKCE](https://www.rfc-editor.org/rfc/rfc7636), and the [device
//! flow](https://www.rfc-editor.org/rfc/rfc8628).

use super::{
    Algorithm, Claims, ClaimsError, Endpoints, ExpectedClaims, Jwt, KeySource, ProviderCache, ProviderError,
    ProviderResponse, ProviderUrl, VerificationKeys, VerifyError, null_as_default,
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use conclave_types::random::random_bytes;
use form_urlencoded::{Serializer, byte_serialize};
use reqwest::{Method, RequestBuilder, StatusCode, header::CONTENT_TYPE};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use sha2::{Digest, Sha256};
use std::time::Duration;
use tokio::time::Instant;
use zeroize::{Zeroize, ZeroizeOnDrop, Zeroizing};

const LOG_TARGET: &str = "conclave::identity::jwt::code_flow";

/// Conclave's registration as a client of an issuer.
#[derive(Clone, Copy)]
pub struct Client<'a> {
    /// The issuer.
    pub at: &'a KeySource,
    /// The client ID.
    pub id: &'a str,
    /// The client secret.
    pub secret: &'a str,
    /// The accepted signature algorithms.
    pub algorithms: &'a [Algorithm],
}

/// The private state of a pending login, which the issuer's response must match.
#[derive(Clone, Serialize, Deserialize, Zeroize, ZeroizeOnDrop)]
pub struct OidcLoginAttempt {
    nonce: String,
    verifier: String,
    /// The callback URL.
    redirect_uri: String,
    /// The maximum time in seconds since the user authenticated at the issuer. 0 means no limit.
    max_age_s: u32,
}

/// The response of the token endpoint.
#[derive(Deserialize, Zeroize, ZeroizeOnDrop)]
pub struct TokenEndpointResponse {
    /// The JWT that identifies the user.
    pub id_token: String,
    /// The token for the userinfo endpoint.
    #[serde(default, deserialize_with = "null_as_default")]
    pub access_token: String,
    /// The token for obtaining new tokens.
    #[serde(default, deserialize_with = "null_as_default")]
    pub refresh_token: String,
}

/// The response of the device authorization endpoint.
#[derive(Deserialize, Zeroize, ZeroizeOnDrop)]
pub struct DeviceLogin {
    /// The code with which the device polls.
    pub device_code: String,
    /// The code that the user enters.
    #[serde(default, deserialize_with = "null_as_default")]
    pub user_code: String,
    /// The URL at which the user enters the code.
    #[serde(alias = "verification_url")]
    pub verification_uri: String,
    /// The same URL with the code included.
    #[serde(alias = "verification_url_complete")]
    pub verification_uri_complete: Option<String>,
    /// The polling interval in seconds.
    pub interval: Option<u32>,
}

/// Why a login failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum FlowError {
    /// The request to the issuer failed.
    #[error(transparent)]
    Provider(#[from] ProviderError),
    /// The issuer returned this OAuth error code.
    #[error("{0}")]
    Refused(&'static str),
    /// The ID token is invalid.
    #[error("id_token failed verification: {0}")]
    Token(String),
}

impl OidcLoginAttempt {
    /// Starts a login with a random nonce and PKCE verifier.
    pub fn new(redirect_uri: String, max_age_s: u32) -> Self {
        let random = || URL_SAFE_NO_PAD.encode(random_bytes::<32>());
        Self {
            nonce: random(),
            verifier: random(),
            redirect_uri,
            max_age_s,
        }
    }
}

impl Client<'_> {
    /// The authorization URL that the user must open. The issuer passes `state` to the callback.
    pub async fn login_address(
        &self,
        providers: &ProviderCache,
        attempt: &OidcLoginAttempt,
        state: &str,
        scopes: &[String],
        deadline: Instant,
    ) -> Result<String, ProviderError> {
        let endpoints = providers.endpoints(self.at, deadline).await?;
        let address = self.endpoint(endpoints.authorization, "it has no authorization endpoint")?;
        let challenge = URL_SAFE_NO_PAD.encode(Sha256::digest(&attempt.verifier));
        let scopes = scope_parameter(scopes);
        let max_age = attempt.max_age_s.to_string();
        let mut parameters = vec![
            ("client_id", self.id),
            ("code_challenge", &challenge),
            ("code_challenge_method", "S256"),
            ("nonce", &attempt.nonce),
            ("redirect_uri", &attempt.redirect_uri),
            ("response_type", "code"),
            ("scope", &scopes),
            ("state", state),
        ];
        if attempt.max_age_s > 0 {
            parameters.push(("max_age", &max_age));
        }
        Ok(address.with_query(&parameters))
    }

    /// Exchanges an authorization code for tokens. The token endpoint gets at least 20 s, even past the deadline.
    pub async fn exchange(
        &self,
        providers: &ProviderCache,
        attempt: &OidcLoginAttempt,
        code: &str,
        deadline: Instant,
    ) -> Result<TokenEndpointResponse, FlowError> {
        let parameters = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &attempt.redirect_uri),
            ("code_verifier", &attempt.verifier),
        ];
        self.request_tokens(providers, &parameters, deadline).await
    }

    /// Starts a device flow login.
    pub async fn begin_device(
        &self,
        providers: &ProviderCache,
        scopes: &[String],
        deadline: Instant,
    ) -> Result<DeviceLogin, FlowError> {
        let endpoints = providers.endpoints(self.at, deadline).await?;
        let site = endpoints.device_authorization.clone();
        let site = self.endpoint(site, "it has no device authorization endpoint")?;
        let scopes = scope_parameter(scopes);
        self.post(providers, &endpoints, &site, &[("scope", &scopes)], deadline)
            .await
    }

    /// Polls the token endpoint for the result of a device flow login.
    pub async fn exchange_device(
        &self,
        providers: &ProviderCache,
        device_code: &str,
        deadline: Instant,
    ) -> Result<TokenEndpointResponse, FlowError> {
        let parameters = [
            ("grant_type", "urn:ietf:params:oauth:grant-type:device_code"),
            ("device_code", device_code),
        ];
        self.request_tokens(providers, &parameters, deadline).await
    }

    /// Verifies the ID token and returns its claims. `attempt` is `None` for the device flow. If `audiences`
    /// is not empty, the token must name one of them.
    pub async fn verify(
        &self,
        providers: &ProviderCache,
        tokens: &TokenEndpointResponse,
        attempt: Option<&OidcLoginAttempt>,
        audiences: &[String],
        (now_s, deadline): (i64, Instant),
    ) -> Result<Claims, FlowError> {
        let keys = VerificationKeys::Published(self.at.clone());
        let jwt = Jwt::read(&tokens.id_token).map_err(VerifyError::from);
        let verification = match jwt {
            Ok(jwt) => providers.verify(&jwt, &keys, self.algorithms, deadline).await,
            Err(error) => Err(error),
        };
        let claims = verification.map_err(|error| match error {
            VerifyError::Provider(error) => FlowError::Provider(error),
            VerifyError::Jwt(error) => FlowError::Token(error.to_string()),
        })?;
        let token_error = |reason: &str| FlowError::Token(reason.to_owned());
        let expected = ExpectedClaims {
            issuer: self.at.issuer(),
            audiences,
            ..ExpectedClaims::default()
        };
        let validation = expected.check(&claims, now_s);
        validation.map_err(|error: ClaimsError| FlowError::Token(error.to_string()))?;
        claims
            .require_expiry()
            .map_err(|error| token_error(&error.to_string()))?;
        if claims.text("sub").is_none_or(str::is_empty) {
            return Err(token_error("the subject (sub) claim is missing"));
        }
        if !self.is_issued_to_client(&claims) {
            return Err(token_error("it was issued for another client (aud, azp)"));
        }
        if let Some(attempt) = attempt {
            if claims.text("nonce") != Some(&attempt.nonce) {
                return Err(token_error("invalid id_token nonce"));
            }
            let auth_time_s = claims.named("auth_time").and_then(serde_json::Value::as_i64);
            let latest = now_s - i64::from(attempt.max_age_s) - CLOCK_SKEW_S;
            if attempt.max_age_s > 0 && auth_time_s.is_none_or(|auth_time_s| auth_time_s < latest) {
                return Err(token_error("auth_time is beyond max age"));
            }
        }
        Ok(claims)
    }

    /// The subject's claims from the userinfo endpoint. `None` if there is no such endpoint or no access
    /// token.
    pub async fn user_info(
        &self,
        providers: &ProviderCache,
        access_token: &str,
        subject: &str,
        deadline: Instant,
    ) -> Result<Option<Claims>, ProviderError> {
        let endpoints = providers.endpoints(self.at, deadline).await?;
        let Some(site) = endpoints.user_info.filter(|_| !access_token.is_empty()) else {
            return Ok(None);
        };
        let configure = |request: RequestBuilder| request.bearer_auth(access_token);
        let response = providers
            .calls()
            .ask(&site, Method::GET, configure, deadline)
            .await?;
        let body = response.succeeded(&site)?;
        let claims = serde_json::from_slice(&body).ok().and_then(Claims::new);
        let claims = claims.filter(|claims| claims.text("sub") == Some(subject));
        let claims =
            claims.ok_or_else(|| site.invalid_response("the userinfo is not about the requested subject"))?;
        Ok(Some(claims))
    }

    /// Whether the token was issued to this client, according to `aud` and `azp`.
    fn is_issued_to_client(&self, claims: &Claims) -> bool {
        let party = claims.named("azp").map(|party| party.as_str() == Some(self.id));
        let audiences = claims.audiences().unwrap_or_default();
        match (party, &*audiences) {
            (Some(false), _) | (_, []) => false,
            (Some(true), [_]) => true,
            (Some(true), audiences) => audiences.contains(&self.id),
            (None, [audience]) => *audience == self.id,
            (None, _) => false,
        }
    }

    async fn request_tokens(
        &self,
        providers: &ProviderCache,
        parameters: &[(&str, &str)],
        deadline: Instant,
    ) -> Result<TokenEndpointResponse, FlowError> {
        let endpoints = providers.endpoints(self.at, deadline).await?;
        let site = self.endpoint(endpoints.token.clone(), "it has no token endpoint")?;
        let deadline = deadline.max(Instant::now() + TOKEN_ENDPOINT_TIMEOUT);
        self.post(providers, &endpoints, &site, parameters, deadline)
            .await
    }

    /// Sends an authenticated request to the issuer.
    ///
    /// Whether the secret goes into the form or into basic authentication is registered per client (OpenID Connect
    /// Core, section 9), so discovery cannot tell. If one method is rejected the other is tried, and the one that
    /// worked is used first from then on.
    async fn post<T: DeserializeOwned>(
        &self,
        providers: &ProviderCache,
        endpoints: &Endpoints,
        site: &ProviderUrl,
        parameters: &[(&str, &str)],
        deadline: Instant,
    ) -> Result<T, FlowError> {
        let secret_in_form = providers
            .secret_in_form(self.at)
            .unwrap_or(endpoints.wants_secret_in_body);
        let mut response = self
            .send(providers, site, parameters, secret_in_form, deadline)
            .await?;
        if may_reject_client(&response) {
            let second = self
                .send(providers, site, parameters, !secret_in_form, deadline)
                .await?;
            if !may_reject_client(&second) {
                providers.set_secret_in_form(self.at, !secret_in_form);
                response = second;
            } else {
                self.log_rejection(site, &second, parameters);
            }
        }
        self.log_rejection(site, &response, parameters);
        if let Some(error_code) = oauth_error_code(&response) {
            return Err(FlowError::Refused(error_code));
        }
        Ok(response.read(site)?)
    }

    async fn send(
        &self,
        providers: &ProviderCache,
        site: &ProviderUrl,
        parameters: &[(&str, &str)],
        secret_in_form: bool,
        deadline: Instant,
    ) -> Result<ProviderResponse, ProviderError> {
        let form = self.form(parameters, secret_in_form);
        let configure = |request: RequestBuilder| {
            let request = request
                .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
                .body(Bytes::from_owner(form));
            if secret_in_form {
                return request;
            }
            request.basic_auth(&*form_encode(self.id), Some(&*form_encode(self.secret)))
        };
        let response = providers
            .calls()
            .ask(site, Method::POST, configure, deadline)
            .await;
        response.inspect_err(
            |error| tracing::warn!(target: LOG_TARGET, %error, "a request to an OIDC provider failed"),
        )
    }

    /// Logs why the issuer rejected a request. Some issuers quote the request, so its secrets are removed.
    fn log_rejection(
        &self,
        site: &ProviderUrl,
        http_response: &ProviderResponse,
        parameters: &[(&str, &str)],
    ) {
        let error = oauth_error_code(http_response).unwrap_or_default();
        if http_response.status.is_success() || matches!(error, "authorization_pending" | "slow_down") {
            return;
        }
        let response = serde_json::from_slice::<ErrorResponse>(&http_response.body).ok();
        let description = response.and_then(|response| response.error_description);
        let mut description = Zeroizing::new(description.unwrap_or_default());
        // The client secret comes first: the caller chooses the code, and could otherwise split it.
        let mut secrets = vec![self.secret];
        for (name, value) in parameters {
            if matches!(*name, "code" | "code_verifier" | "device_code") {
                secrets.push(value);
            }
        }
        for secret in secrets.into_iter().filter(|secret| !secret.is_empty()) {
            description = Zeroizing::new(description.replace(secret, "*"));
            description = Zeroizing::new(description.replace(form_encode(secret).as_str(), "*"));
        }
        let description: String = description.chars().take(DESCRIPTION_CHARACTERS_MAX).collect();
        let (host, status) = (site.host(), http_response.status.as_u16());
        tracing::warn!(target: LOG_TARGET, %host, status, error, ?description, "an OIDC provider rejected a request");
    }

    /// With basic authentication the form must not name the client: Okta takes that for a second credential.
    fn form(&self, parameters: &[(&str, &str)], secret_in_form: bool) -> Zeroizing<String> {
        let mut pairs = parameters.to_vec();
        if secret_in_form {
            pairs.extend([("client_id", self.id), ("client_secret", self.secret)]);
        }
        let pair_bytes_max = |(name, text): &(&str, &str)| ENCODED_BYTES_MAX * (name.len() + text.len()) + 2;
        let bytes_max = pairs.iter().map(pair_bytes_max).sum();
        let mut form = Zeroizing::new(String::with_capacity(bytes_max));
        Serializer::new(&mut *form).extend_pairs(pairs);
        form
    }

    fn endpoint(
        &self,
        site: Option<ProviderUrl>,
        missing: &'static str,
    ) -> Result<ProviderUrl, ProviderError> {
        site.ok_or_else(|| self.at.url().invalid_response(missing))
    }
}

/// The maximum length of one form-encoded byte. Buffers sized by it never reallocate, so no copy escapes
/// zeroization.
const ENCODED_BYTES_MAX: usize = 3;

fn form_encode(text: &str) -> Zeroizing<String> {
    let mut encoded = Zeroizing::new(String::with_capacity(ENCODED_BYTES_MAX * text.len()));
    encoded.extend(byte_serialize(text.as_bytes()));
    encoded
}

/// The tolerated clock skew in seconds.
const CLOCK_SKEW_S: i64 = 60;

/// The OAuth error codes that are passed on to the caller. No other text of the issuer is.
const OAUTH_ERROR_CODES: [&str; 11] = [
    "access_denied",
    "authorization_pending",
    "expired_token",
    "invalid_client",
    "invalid_grant",
    "invalid_request",
    "invalid_scope",
    "slow_down",
    "temporarily_unavailable",
    "unauthorized_client",
    "unsupported_grant_type",
];

/// An authorization code can be exchanged only once, so a timeout costs the user the whole login.
const TOKEN_ENDPOINT_TIMEOUT: Duration = Duration::from_secs(20);
/// How much of an `error_description` is logged.
const DESCRIPTION_CHARACTERS_MAX: usize = 300;

/// An error of the token endpoint (RFC 6749, section 5.2).
#[derive(Deserialize)]
struct ErrorResponse {
    error: String,
    error_description: Option<String>,
}

fn oauth_error_code(response: &ProviderResponse) -> Option<&'static str> {
    if response.status.is_success() {
        return None;
    }
    let response: ErrorResponse = serde_json::from_slice(&response.body).ok()?;
    OAUTH_ERROR_CODES.into_iter().find(|code| *code == response.error)
}

/// Whether an error may be about the client's authentication and not about the grant.
fn may_reject_client(response: &ProviderResponse) -> bool {
    match response.status {
        StatusCode::UNAUTHORIZED => true,
        StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN => {
            matches!(
                oauth_error_code(response),
                None | Some("invalid_client" | "invalid_request" | "unauthorized_client")
            )
        }
        _ => false,
    }
}

/// The `scope` parameter: `openid`, which the protocol requires, and these scopes.
fn scope_parameter(scopes: &[String]) -> String {
    let others = scopes
        .iter()
        .map(String::as_str)
        .filter(|scope| *scope != "openid");
    let all_scopes: Vec<&str> = std::iter::once("openid").chain(others).collect();
    all_scopes.join(" ")
}
