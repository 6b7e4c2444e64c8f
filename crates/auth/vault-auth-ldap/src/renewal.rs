//! Renewal: the user is authenticated again, with the password of the login.

use crate::{
    config::{Config, Protection, Server},
    directory::{self, AuthenticationError, Directory},
    login::not_configured_error,
    permissions::Permissions,
};
use conclave_types::plaintext;
use conclave_vault::{
    errors::invalid,
    logins::{Recheck, RecheckFuture, Rechecked, provider},
};
use futures::FutureExt;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use zeroize::{Zeroize, ZeroizeOnDrop, Zeroizing};

/// What is stored with a token. Fields added later need a default.
#[derive(Serialize, Deserialize, Zeroize, ZeroizeOnDrop)]
pub(crate) struct RenewalSecret {
    username: String,
    password: String,
    /// The URLs at the time of the login. The password goes to no other server, and not with less protection. Otherwise a
    /// user who can write the configuration could collect the passwords of everyone who has a token.
    #[zeroize(skip)]
    servers: BTreeMap<String, Protection>,
}

impl RenewalSecret {
    pub(crate) fn encode(directory: &Directory, username: &str, password: &str) -> Zeroizing<String> {
        let servers = directory.servers().iter();
        let secret = Self {
            username: username.to_owned(),
            password: password.to_owned(),
            servers: servers
                .map(|server| (server.to_string(), directory.config().protection(server)))
                .collect(),
        };
        Zeroizing::new(String::from_utf8_lossy(&plaintext::json(&secret)).into_owned())
    }
}

pub(crate) fn recheck(recheck: Recheck<'_>) -> RecheckFuture<'_> {
    Box::pin(async move {
        let Recheck {
            app, caller, mounted, ..
        } = recheck;
        let secret = recheck
            .secret
            .and_then(|secret| serde_json::from_str::<RenewalSecret>(secret).ok());
        let secret = secret
            .ok_or_else(|| invalid("the token has no stored password to renew it with: log in again"))?;
        let config = Config::load(app, mounted)
            .await?
            .filter(|config| config.record.is_complete());
        let config = config.ok_or_else(not_configured_error)?.record;
        let directory = Directory::new(app, mounted, &config)?;
        let is_allowed = |server: &Server| {
            let protection_at_login = secret.servers.get(&server.to_string());
            protection_at_login.is_some_and(|protection| *protection <= config.protection(server))
        };
        if !directory.servers().iter().any(is_allowed) {
            return Err(invalid(
                "the LDAP servers or their TLS settings have changed since the login: log in again",
            ));
        }
        let credentials = (secret.username.as_str(), secret.password.as_str());
        let authenticate = |deadline| {
            directory
                .authenticate(credentials, None, &is_allowed, deadline)
                .map(Ok)
                .boxed()
        };
        let member = provider::call(app, mounted, caller, directory::TIMEOUT, authenticate).await?;
        let member = match member {
            Ok(member) => member,
            Err(AuthenticationError::Other(error)) => return Err(error),
            Err(AuthenticationError::Rejected | AuthenticationError::LockedOut) => {
                // Clients retry renewals, and binds with an old password would lock the account in the directory.
                recheck.forget_secret().await?;
                return Err(invalid(
                    "invalid credentials: the directory no longer accepts this user with the password of the login; \
                     log in again",
                ));
            }
        };
        let permissions = Permissions::of(app, mounted, &config, &member).await?;
        Ok(Rechecked {
            parameters: permissions.parameters,
            alias: member.alias,
            groups: permissions.groups,
        })
    })
}
