//! The login that a command does itself. Its token is only in memory, and it can be repeated without a person.

pub(crate) mod command_login;
mod options;
mod source;
mod wrapped;

pub use options::AutomaticLoginArgs;

use super::{
    api::{AuthMount, IssuedToken},
    github,
    logout::{self, Outcome},
    method::LoginOptions,
};
use crate::CliError;
use conclave_client::{Client, ClientError};
use conclave_files::fingerprint::Fingerprint;
use conclave_types::credential;
use futures::{FutureExt, future::BoxFuture};
use source::Source;
use std::{ffi::OsStr, time::Duration};
use wrapped::WrappedSecretId;
use zeroize::Zeroizing;

/// A revocation delays a program's start or exit, and the token expires anyway.
const REVOCATION_TIMEOUT: Duration = Duration::from_secs(3);

/// An auth method, and the credentials to log in to it with.
pub struct AutomaticLogin {
    anonymous: Client,
    /// That of the auth method.
    namespace: Option<String>,
    mount: AuthMount,
    options: LoginOptions,
    credentials: Credentials,
}

/// The token of an [`AutomaticLogin`].
pub struct TemporaryToken {
    /// A client that presents the token.
    pub client: Client,
    /// `None` if it does not expire.
    pub ttl: Option<Duration>,
}

enum Credentials {
    AppRole {
        role_id: Source,
        /// A role with `bind_secret_id=false` has none.
        secret_id: Option<Source>,
    },
    WrappedAppRole {
        role_id: Source,
        secret_id: WrappedSecretId,
    },
    Jwt(Source),
    GitHub {
        audience: String,
    },
    GitHubToken(Source),
    /// The keys are looked for at each login.
    Aws,
}

impl AutomaticLogin {
    /// Reads the credentials again, and obtains a new token.
    pub fn log_in(&mut self) -> BoxFuture<'_, Result<TemporaryToken, CliError>> {
        self.request_token().boxed()
    }

    /// A client of the same nodes without a credential. The clients of the tokens are its clones.
    pub fn anonymous_client(&self) -> &Client {
        &self.anonymous
    }

    /// The auth method and the role, which stay the same when the credentials are rotated. A role ID is hashed, because
    /// some roles need nothing else.
    pub fn describe_role(&mut self) -> Result<String, CliError> {
        let role = match &mut self.credentials {
            Credentials::AppRole { role_id, .. } | Credentials::WrappedAppRole { role_id, .. } => {
                Fingerprint::of(role_id.read()?.as_bytes()).to_string()
            }
            _ => self.options.role().to_owned(),
        };
        let (namespace, path) = (self.namespace.as_deref(), self.options.mount_path());
        Ok(format!("{}/auth/{path} {role}", namespace.unwrap_or("root")))
    }

    /// Whether a program could log in with this variable, given the credentials of the last login.
    pub fn is_credential_variable(&self, name: &OsStr, value: &OsStr) -> bool {
        let source = match &self.credentials {
            Credentials::AppRole { secret_id, .. } => secret_id.as_ref(),
            Credentials::WrappedAppRole { secret_id, .. } => Some(secret_id.source()),
            Credentials::Jwt(source) | Credentials::GitHubToken(source) => Some(source),
            // The program needs its keys for AWS itself, and could get those of a role without any variable.
            Credentials::Aws => None,
            Credentials::GitHub { .. } => return github::VARIABLES.iter().any(|variable| name == *variable),
        };
        let secret = source.and_then(Source::last_value);
        secret.is_some() && value.to_str().map(credential::trim) == secret
    }

    async fn request_token(&mut self) -> Result<TemporaryToken, CliError> {
        let issued_token = self.issue_token().await?;
        let ttl_s = issued_token.details.map_or(0, |details| details.ttl_s);
        Ok(TemporaryToken {
            client: self.anonymous.with_token(&issued_token.token)?,
            ttl: (ttl_s > 0).then(|| Duration::from_secs(ttl_s)),
        })
    }

    async fn issue_token(&mut self) -> Result<IssuedToken, CliError> {
        let (options, mount) = (&self.options, &self.mount);
        Ok(match &mut self.credentials {
            Credentials::AppRole { role_id, secret_id } => {
                let role_id = role_id.read()?;
                let secret_id = secret_id.as_mut().map(Source::read).transpose()?;
                let secret_id = secret_id.unwrap_or_else(|| Zeroizing::new(String::new()));
                options.log_in_with_approle(mount, &role_id, &secret_id).await?
            }
            Credentials::WrappedAppRole { role_id, secret_id } => {
                let role_id = role_id.read()?;
                let secret_id = secret_id.read(mount).await?;
                options.log_in_with_approle(mount, &role_id, &secret_id).await?
            }
            Credentials::Jwt(source) => {
                let jwt = source.read()?;
                options.log_in_with_jwt(mount, &jwt).await?
            }
            Credentials::GitHubToken(source) => {
                let token = source.read()?;
                options.log_in_with_github(mount, &token).await?
            }
            Credentials::Aws => options.log_in_with_aws(mount, self.anonymous.timeout()).await?,
            Credentials::GitHub { audience } => {
                let jwt = github::request_id_token(audience, self.anonymous.timeout()).await?;
                options.log_in_with_jwt(mount, &jwt).await?
            }
        })
    }
}

impl TemporaryToken {
    /// Revokes the token, unless it is already invalid.
    pub async fn revoke(&self) -> Result<(), ClientError> {
        let timeout = self.client.timeout().min(REVOCATION_TIMEOUT);
        match logout::revoke(&self.client.with_timeout(timeout)).await? {
            Outcome::Revoked | Outcome::AlreadyInvalid => Ok(()),
            Outcome::StillValid => Err(ClientError::Other("the token cannot be revoked".to_owned())),
        }
    }
}
