//! `oidc/callback` and `oidc/poll`: complete an OIDC login. Each login yields at most one token, across all
//! nodes.

use super::{
    super::{
        claim_mapping::map_claims,
        config::Config,
        login::{provider_error, read_config},
        role::Role,
    },
    pending::PendingLogin,
    state::{LoginFlow, NAMESPACE},
};
use conclave_api::{ApiResponse, AppState};
use conclave_identity::jwt::{Claims, Client, FlowError, OidcLoginAttempt, TokenEndpointResponse};
use conclave_proto::tasks::GOOGLE_ISSUER;
use conclave_service::operations::{Caller, OperationError};
use conclave_vault::{
    address::MountAddress,
    body::Body,
    call::{Call, PublicCall},
    errors::{Reason, VaultError, invalid, rejected},
    fields::Fields,
    logins::{AuthResult, issue, login_preconditions, names, networks, reject_login},
    query,
};
use jiff::Timestamp;
use std::{collections::BTreeMap, sync::Arc};
use tokio::time::Instant;

const LOG_TARGET: &str = "conclave::api::vault::logins::jwt::oidc::finish";

pub(super) async fn callback(call: PublicCall) -> Result<ApiResponse, VaultError> {
    let query = call.query().map(str::to_owned);
    let parameter = |name| query::parameter(query.as_deref(), name).unwrap_or_default();
    let login = LoginCompletion::find(call.app, call.caller, call.address, &parameter("state")).await?;
    let LoginFlow::Browser(attempt) = &login.pending_login.content.way else {
        return Err(expired_state_error());
    };
    login.revoke_lease().await?;
    let error = parameter("error");
    if !error.is_empty() {
        let error_code = PROVIDER_ERROR_CODES
            .into_iter()
            .find(|error_code| *error_code == error.trim().to_lowercase());
        let error = error_code.unwrap_or("an unknown error occurred at the issuer");
        return Err(login.reject_login(login_error(error)).await);
    }
    login.check_nonce(&parameter("client_nonce")).await?;
    let code = parameter("code");
    if code.is_empty() {
        return Err(login_error("No code or id_token received."));
    }
    login.finish(Some((attempt, &code)), None).await
}

pub(super) async fn poll(call: PublicCall, body: Body) -> Result<ApiResponse, VaultError> {
    let Call {
        app, caller, address, ..
    } = call;
    let fields = Fields::read(&body)?;
    let text = |name| {
        Ok::<_, VaultError>(
            fields
                .string(name)?
                .map(|text| text.to_string())
                .unwrap_or_default(),
        )
    };
    let mut login = LoginCompletion::find(app, caller, address, &text("state")?).await?;
    let LoginFlow::Device(code) = &login.pending_login.content.way else {
        return Err(expired_state_error());
    };
    if let Err(error) = login.check_nonce(&text("client_nonce")?).await {
        login.revoke_lease().await?;
        return Err(error);
    }
    let config = read_config(&login.app, &login.address, login.deadline)
        .await?
        .record;
    let key_source = config.key_source()?;
    let client = client(&config, &key_source)?;
    let providers = login.app.identifier.providers();
    let exchange_result = client.exchange_device(providers, code, login.deadline).await;
    // The token endpoint may have used up the request's time.
    login.deadline = login.app.deadline();
    match exchange_result {
        // Clients match these codes and poll again.
        Err(FlowError::Refused(code @ "authorization_pending")) => {
            Err(rejected(Reason::AuthorizationPending, code))
        }
        Err(FlowError::Refused(code @ "slow_down")) => Err(rejected(Reason::SlowDown, code)),
        Err(FlowError::Provider(_)) => Err(provider_error()),
        Err(error) => {
            login.revoke_lease().await?;
            Err(login
                .reject_login(invalid(format!("authorization failed: {error}")))
                .await)
        }
        Ok(tokens) => {
            login.revoke_lease().await?;
            login.finish(None, Some(tokens)).await
        }
    }
}

/// The error codes with which a provider redirects after a failed login.
const PROVIDER_ERROR_CODES: [&str; 7] = [
    "access_denied",
    "invalid_request",
    "invalid_scope",
    "server_error",
    "temporarily_unavailable",
    "unauthorized_client",
    "unsupported_response_type",
];

/// A request that completes a pending login.
struct LoginCompletion {
    app: Arc<AppState>,
    caller: Caller,
    address: MountAddress,
    deadline: Instant,
    pending_login: PendingLogin,
}

impl LoginCompletion {
    async fn find(
        app: Arc<AppState>,
        caller: Caller,
        address: MountAddress,
        state: &str,
    ) -> Result<Self, VaultError> {
        let deadline = app.deadline();
        let state = state.split_once(NAMESPACE).map_or(state, |(state, _)| state);
        let pending_login = PendingLogin::find(&app, &address, state, deadline).await?;
        let is_same_mount =
            |pending_login: &PendingLogin| pending_login.content.mount == address.mounted.mount.accessor;
        Ok(Self {
            pending_login: pending_login
                .filter(is_same_mount)
                .ok_or_else(expired_state_error)?,
            app,
            caller,
            address,
            deadline,
        })
    }

    /// Revokes the login's lease, so that no other request can use it.
    async fn revoke_lease(&self) -> Result<(), VaultError> {
        let revocation = self
            .pending_login
            .revoke_lease(&self.app, &self.caller, self.deadline);
        revocation.await?.then_some(()).ok_or_else(expired_state_error)
    }

    async fn check_nonce(&self, client_nonce: &str) -> Result<(), VaultError> {
        let expected = &self.pending_login.content.client_nonce;
        if expected.is_empty() || expected == client_nonce {
            return Ok(());
        }
        Err(self.reject_login(invalid("invalid client_nonce")).await)
    }

    async fn reject_login(&self, error: VaultError) -> VaultError {
        let role = &self.pending_login.content.role;
        reject_login(&self.app, &self.caller, &self.address, role, error).await
    }

    /// Completes the login with an authorization code, or with the tokens that the device flow already
    /// obtained.
    async fn finish(
        &self,
        code: Option<(&OidcLoginAttempt, &str)>,
        tokens: Option<TokenEndpointResponse>,
    ) -> Result<ApiResponse, VaultError> {
        let (app, home, name) = (
            &self.app,
            self.address.namespace_path(),
            &self.pending_login.content.role,
        );
        let config = read_config(app, &self.address, self.deadline).await?;
        let record = names::record_name(&self.address, name);
        let role = login_preconditions::find::<Role>(app, home, record, self.deadline).await?;
        let role = role.ok_or_else(|| login_error("Role could not be found"))?;
        match self.map_claims(&config.record, &role.record, code, tokens).await {
            Ok(auth) => {
                let completion =
                    self.pending_login
                        .mark_completed(app, &self.caller, &self.address, self.deadline);
                if !completion.await? {
                    return Err(expired_state_error());
                }
                let mut caller = self.caller.clone();
                let basis = role.into_preconditions(app, home, None);
                caller.basis = config.add_precondition(basis, app, home).await?;
                issue(app, &caller, &self.address, auth).await
            }
            Err(error @ VaultError::Provider(_)) => Err(error),
            Err(error) => Err(self.reject_login(error).await),
        }
    }

    async fn map_claims(
        &self,
        config: &Config,
        role: &Role,
        code: Option<(&OidcLoginAttempt, &str)>,
        tokens: Option<TokenEndpointResponse>,
    ) -> Result<AuthResult, VaultError> {
        if !networks::allows(&role.parameters.bound_cidrs, self.caller.remote.ip()) {
            return Err(OperationError::Denied.into());
        }
        let (providers, deadline) = (self.app.identifier.providers(), self.deadline);
        let key_source = config.key_source()?;
        let client = client(config, &key_source)?;
        let flow_error = |error: FlowError| match error {
            FlowError::Provider(_) => provider_error(),
            FlowError::Refused(_) => login_error(&format!("Error exchanging oidc code: {error}")),
            FlowError::Token(_) => login_error(&error.to_string()),
        };
        let tokens = match (code, tokens) {
            (Some((attempt, code)), None) => client
                .exchange(providers, attempt, code, deadline)
                .await
                .map_err(flow_error)?,
            (_, tokens) => tokens.ok_or_else(expired_state_error)?,
        };
        let attempt = code.map(|(attempt, _)| attempt);
        // The token endpoint may have used up the request's time.
        let deadline = self.app.deadline();
        let now = (Timestamp::now().as_second(), deadline);
        let claims = client
            .verify(providers, &tokens, attempt, &role.bound_audiences, now)
            .await;
        let mut claims = claims.map_err(flow_error)?;
        let subject = claims.text("sub").unwrap_or_default().to_owned();
        if !role.bound_subject.is_empty() && role.bound_subject != subject {
            return Err(login_error("sub claim does not match bound subject"));
        }
        claims.remove("nonce");
        match client
            .user_info(providers, &tokens.access_token, &subject, deadline)
            .await
        {
            Ok(Some(more)) => claims.extend(more),
            Ok(None) => {}
            // A provider may send groups only there, and one of them could have a `deny`.
            Err(error) if may_lack_groups(role, &claims) => {
                tracing::warn!(target: LOG_TARGET, %error, "the OIDC provider's UserInfo request failed");
                return Err(login_error(&format!(
                    "failed to fetch groups: {:?} claim not found in token, and the provider's UserInfo endpoint {}",
                    role.groups_claim,
                    error.public_cause()
                )));
            }
            // The ID token's other claims either suffice or fail the role's checks.
            Err(error) => {
                tracing::warn!(
                    target: LOG_TARGET,
                    %error,
                    "the OIDC provider's UserInfo request failed; continuing with the ID token's claims"
                )
            }
        }
        let token_metadata = role.oauth2_metadata.iter().map(|name| {
            let token = match name.as_str() {
                "id_token" => &tokens.id_token,
                "refresh_token" => &tokens.refresh_token,
                _ => &tokens.access_token,
            };
            (format!("oauth2_{name}"), token.clone())
        });
        map_claims(
            &self.pending_login.content.role,
            role,
            &claims,
            token_metadata.collect::<BTreeMap<_, _>>(),
        )
    }
}

/// Whether UserInfo could have groups that the ID token lacks. Google's never has any.
fn may_lack_groups(role: &Role, claims: &Claims) -> bool {
    !role.groups_claim.is_empty()
        && claims.get(&role.groups_claim).is_none()
        && claims.text("iss") != Some(GOOGLE_ISSUER)
}

fn client<'a>(
    config: &'a Config,
    key_source: &'a conclave_identity::jwt::KeySource,
) -> Result<Client<'a>, VaultError> {
    config
        .client(key_source)
        .ok_or_else(|| login_error("OIDC login is not configured for this mount"))
}

fn expired_state_error() -> VaultError {
    login_error("Expired or missing OAuth state.")
}

fn login_error(reason: &str) -> VaultError {
    invalid(format!("login failed. {reason}"))
}
