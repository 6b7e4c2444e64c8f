//! Finds, opens and changes a connection.

use super::{
    ConnectionSecrets, ConnectionSettings,
    fallback::FallbackTarget,
    pools::{Pool, Pools},
    retention,
};
use crate::{drivers, errors::invalid_input, scope::Scope};
use conclave_cluster::model::Version;
use conclave_database_driver::{Connector, Driver, Target};
use conclave_name_template::NameTemplate;
use conclave_service::{
    keys::{Key, KeyChange, NewKey, NewKeyVersion, VersionUse},
    mounts::LocatedMount,
    operations::OperationError,
};
use conclave_types::name::{FullName, SecretName};
use conclave_vault::errors::{VaultError, invalid, not_ready};
use serde_json::{Value, json};
use std::sync::Arc;
use zeroize::Zeroizing;

/// The start of the name of a connection's key, before `NAME`.
pub(crate) const CURRENT: &str = "config/";
/// The start of the name of a deleted connection's key, before `NAME/ID`.
pub(super) const RETAINED: &str = "retained/";
/// The maximum size of a connection's details as JSON. With a staged password, they must fit into a key's version.
const DETAILS_BYTES_MAX: usize = 23 * 1024;
const KEYS_PER_PAGE: usize = 1024;
/// Enough for 64 characters of printable ASCII, of which one password in 16 has no quote or backslash.
const PASSWORD_ATTEMPTS_MAX: usize = 256;

/// A connection, as of one revision.
#[derive(Clone)]
pub(crate) struct Connection {
    pub name: String,
    pub key: Key,
    pub settings: Arc<ConnectionSettings>,
}

pub(super) fn key_name(
    mount: &LocatedMount,
    directory: &str,
    name: &str,
) -> Result<FullName, OperationError> {
    let name = SecretName::new(format!("{directory}{name}"));
    let name = name.map_err(|_| OperationError::Invalid("the connection's name is invalid".to_owned()))?;
    Ok(mount.store().secret(name))
}

impl Connection {
    /// Looks up a connection in this node's applied state. It audits nothing.
    pub(crate) async fn find(scope: Scope<'_>, name: &str) -> Result<Option<Self>, VaultError> {
        Self::find_key(scope, &key_name(scope.mount, CURRENT, name)?).await
    }

    /// Like [`Self::find`], for one that must exist.
    pub(crate) async fn require(scope: Scope<'_>, name: &str) -> Result<Self, VaultError> {
        let connection = Self::find(scope, name).await?;
        connection
            .ok_or_else(|| not_ready(format!("failed to find entry for connection with name: {name:?}")))
    }

    /// The connection through which to reach the users that were created under this [reference](Self::reference).
    pub(crate) async fn find_by_reference(
        scope: Scope<'_>,
        reference: &str,
    ) -> Result<Option<Self>, VaultError> {
        let current = Self::find(scope, Self::name_in(reference)).await?;
        if current
            .as_ref()
            .is_some_and(|current| current.reference() == reference)
        {
            return Ok(current);
        }
        let retained = Self::find_key(scope, &key_name(scope.mount, RETAINED, reference)?).await?;
        Ok(retained.map(|retained| {
            // Creating the connection again is the way to correct the password of a deleted one.
            let successor = current.filter(|current| current.settings.has_location_of(&retained.settings));
            successor.unwrap_or(retained)
        }))
    }

    pub(super) async fn find_key(scope: Scope<'_>, key_name: &FullName) -> Result<Option<Self>, VaultError> {
        let key = scope
            .app
            .operations
            .find_key(key_name, scope.app.deadline())
            .await?;
        key.map(Self::from_key).transpose()
    }

    pub(super) fn from_key(key: Key) -> Result<Self, VaultError> {
        let name = key.name.name.as_str().split('/').nth(1).unwrap_or_default();
        Ok(Self {
            name: name.to_owned(),
            settings: key.record.settings()?,
            key,
        })
    }

    /// The mount's connections by name, from this node's applied state. It audits nothing.
    pub(crate) async fn list(scope: Scope<'_>) -> Result<Vec<Self>, VaultError> {
        let mut connections = Self::list_with_retained(scope).await?;
        connections.retain(|connection| !connection.is_retained());
        Ok(connections)
    }

    pub(crate) async fn list_with_retained(scope: Scope<'_>) -> Result<Vec<Self>, VaultError> {
        let (store, operations) = (scope.mount.store(), &scope.app.operations);
        let (mut connections, mut after) = (Vec::new(), None);
        loop {
            let page = operations.list_keys(&store, after.as_ref(), KEYS_PER_PAGE, scope.app.deadline());
            let page = page.await?;
            for (name, _) in page.picked {
                connections.extend(Self::find_key(scope, &store.secret(name.clone())).await?);
                after = Some(name);
            }
            if !page.has_more {
                connections.sort_by(|first, second| first.name.cmp(&second.name));
                return Ok(connections);
            }
        }
    }

    /// Whether it is the copy of a deleted connection.
    pub(crate) fn is_retained(&self) -> bool {
        self.key.name.name.as_str().starts_with(RETAINED)
    }

    /// Whether anything still logs in with it. A retained one must have users, and no successor.
    pub(crate) async fn is_in_use(&self, scope: Scope<'_>) -> Result<bool, VaultError> {
        if !self.is_retained() {
            return Ok(true);
        }
        let resolved = Self::find_by_reference(scope, &self.reference()).await?;
        Ok(resolved.is_some_and(|resolved| resolved.is_retained())
            && retention::has_users(scope, self).await?)
    }

    /// Identifies the connection permanently: `NAME/ID`.
    pub(crate) fn reference(&self) -> String {
        format!("{}/{}", self.name, self.settings.id)
    }

    /// The name in a [reference](Self::reference).
    pub(crate) fn name_in(reference: &str) -> &str {
        reference.split_once('/').map_or(reference, |(name, _)| name)
    }

    pub(crate) fn allows_role(&self, role: &str) -> bool {
        self.settings.allows_role(role)
    }

    pub(crate) fn driver(&self) -> Result<&'static dyn Driver, VaultError> {
        drivers::find(&self.settings.plugin_name)
    }

    pub(crate) fn username_template(&self) -> Result<NameTemplate, VaultError> {
        crate::usernames::parse_template(self.driver()?, &self.settings.username_template)
    }

    /// Decrypts the secrets, once a quorum has logged that the caller uses them for this operation.
    ///
    /// # Errors
    /// `Changing` if the connection has changed since it was found.
    pub(crate) async fn secrets(
        &self,
        scope: Scope<'_>,
        operation: &'static str,
    ) -> Result<Arc<ConnectionSecrets>, VaultError> {
        let uses = [VersionUse {
            version: self.key.record.latest(),
            operation,
            items: 1,
        }];
        let (operations, parse) = (&scope.app.operations, ConnectionSecrets::from_material);
        let key_use =
            operations.use_key_in_window(scope.caller, &self.key, &uses, parse, scope.app.deadline());
        Ok(key_use.await?.pop().ok_or(OperationError::VersionNotFound)?)
    }

    /// Returns this node's pool, after an audited use of the [secrets](Self::secrets).
    pub(crate) async fn open(
        &self,
        scope: Scope<'_>,
        operation: &'static str,
    ) -> Result<Arc<dyn Target>, VaultError> {
        Ok(self.open_pool(scope, operation).await?.target.clone())
    }

    /// Returns this node's pool for frequent checks, which would fill the audit log. Only opening it is audited.
    pub(crate) async fn watch(&self, scope: Scope<'_>) -> Result<Arc<Pool>, VaultError> {
        match scope.app.mount_states.get::<Pools>(scope.mount).get(self) {
            Some(pool) => Ok(pool),
            None => self.open_pool(scope, "watch").await,
        }
    }

    async fn open_pool(&self, scope: Scope<'_>, operation: &'static str) -> Result<Arc<Pool>, VaultError> {
        let secrets = self.secrets(scope, operation).await?;
        let pools = scope.app.mount_states.get::<Pools>(scope.mount);
        // A current connection must see the refusal, so that it returns to a previous password and rotates again.
        let previous = secrets.previous_passwords.iter().filter(|_| self.is_retained());
        let fallbacks = secrets.staged_password.iter().chain(previous);
        pools.get_or_open(self, || {
            let (driver, passwords) = (
                self.driver()?,
                std::iter::once(&secrets.password).chain(fallbacks),
            );
            let targets = passwords.map(|password| connect(scope, driver, &secrets, password));
            let is_rotated = !secrets.previous_passwords.is_empty();
            Ok(Arc::new(FallbackTarget::new(
                targets.collect::<Result<_, _>>()?,
                is_rotated,
            )))
        })
    }

    /// This node's pool, if an earlier use has opened it.
    pub(crate) fn pooled(&self, scope: Scope<'_>) -> Option<Arc<dyn Target>> {
        let pool = scope.app.mount_states.get::<Pools>(scope.mount).get(self)?;
        Some(pool.target.clone())
    }

    /// Returns a target outside the pool, which logs in with exactly `secrets.password`.
    pub(crate) fn connect_with(
        &self,
        scope: Scope<'_>,
        secrets: &ConnectionSecrets,
    ) -> Result<Arc<dyn Target>, VaultError> {
        connect(scope, self.driver()?, secrets, &secrets.password)
    }

    /// Changes the settings, the secrets or both, in one command. Audit entries have the `description`.
    ///
    /// # Errors
    /// `Changing` if the connection has changed since it was found.
    pub(crate) async fn change(
        &self,
        scope: Scope<'_>,
        description: &str,
        settings: Option<&ConnectionSettings>,
        secrets: Option<&ConnectionSecrets>,
    ) -> Result<(), VaultError> {
        let driver = drivers::find(&settings.unwrap_or(&self.settings).plugin_name)?;
        let new_version = secrets.map(|secrets| new_version(driver, secrets)).transpose()?;
        let change = KeyChange {
            description,
            settings: settings.map(|settings| json!(settings)),
            // The latest version cannot be trimmed, so each one is destroyed by the change after the one that replaced it.
            trim_below: Some(self.key.record.latest()),
            new_version: new_version.as_ref(),
            ..KeyChange::default()
        };
        let operations = &scope.app.operations;
        operations
            .change_key(scope.caller, &self.key, &change, scope.app.deadline())
            .await?;
        Ok(())
    }

    /// Stores a connection under a key's name, which must be free or belong to `replaces`.
    pub(super) async fn create(
        scope: Scope<'_>,
        key_name: &FullName,
        description: &str,
        (settings, secrets): (&ConnectionSettings, &ConnectionSecrets),
        replaces: Option<&Self>,
    ) -> Result<(), VaultError> {
        let version = new_version(drivers::find(&settings.plugin_name)?, secrets)?;
        let new_key = NewKey {
            description,
            settings: json!(settings),
            versions: vec![(Version::FIRST, version)],
            replaces: replaces.map(|connection| &connection.key),
        };
        let operations = &scope.app.operations;
        operations
            .create_key(scope.caller, key_name, &new_key, scope.app.deadline())
            .await?;
        Ok(())
    }

    /// The driver's settings without secrets, as Vault's `connection_details`.
    pub(super) async fn public_details(&self, scope: Scope<'_>) -> Result<Value, VaultError> {
        let (operations, latest) = (&scope.app.operations, [self.key.record.latest()]);
        let versions = operations
            .key_versions(&self.key, &latest, scope.app.deadline())
            .await?;
        let details = versions
            .first()
            .and_then(|version| serde_json::from_str(&version.public).ok());
        let corrupt = || OperationError::Damaged("a database connection cannot be parsed".to_owned());
        Ok(details.ok_or_else(corrupt)?)
    }

    /// A new password by the connection's policy.
    pub(crate) async fn generate_password(&self, scope: Scope<'_>) -> Result<Zeroizing<String>, VaultError> {
        generate_password(scope, self.driver()?, &self.settings.password_policy).await
    }

    /// A new password by a role's policy, or by the connection's if that is empty.
    pub(crate) async fn generate_password_by(
        &self,
        scope: Scope<'_>,
        policy: &str,
    ) -> Result<Zeroizing<String>, VaultError> {
        match policy {
            "" => self.generate_password(scope).await,
            policy => generate_password(scope, self.driver()?, policy).await,
        }
    }
}

pub(super) async fn generate_password(
    scope: Scope<'_>,
    driver: &dyn Driver,
    policy: &str,
) -> Result<Zeroizing<String>, VaultError> {
    let (app, home) = (scope.app, &scope.mount.namespace.home);
    let rules = conclave_password_policy::find(&app.operations, home, policy, app.deadline()).await?;
    let mut password = rules.generate_password()?;
    // A policy may allow characters that the driver does not. Its other passwords satisfy it too.
    for _ in 1..PASSWORD_ATTEMPTS_MAX {
        if driver.check_password(&password).is_ok() {
            break;
        }
        tokio::task::yield_now().await;
        password = rules.generate_password()?;
    }
    let check = driver.check_password(&password);
    check.map_err(|error| VaultError::field("password_policy", error))?;
    Ok(password)
}

pub(super) fn connect(
    scope: Scope<'_>,
    driver: &dyn Driver,
    secrets: &ConnectionSecrets,
    password: &str,
) -> Result<Arc<dyn Target>, VaultError> {
    let (app, namespace) = (scope.app, scope.mount.namespace.path.as_str());
    let connector = Connector::for_namespace(&app.outbound, namespace, app.identifier.is_for_development());
    let connector = connector.map_err(|error| invalid(error.to_string()))?;
    driver
        .open(&secrets.details_with(password), connector)
        .map_err(invalid_input)
}

fn new_version(driver: &dyn Driver, secrets: &ConnectionSecrets) -> Result<NewKeyVersion, VaultError> {
    let details = secrets.details_with(&secrets.password);
    if conclave_types::plaintext::json(&details).len() > DETAILS_BYTES_MAX {
        return Err(invalid(format!(
            "a connection's URL, credentials and certificates can have at most {DETAILS_BYTES_MAX} bytes together; \
             give only the CA certificates that this database needs"
        )));
    }
    let summary = driver.check_connection(&details).map_err(invalid_input)?;
    Ok(NewKeyVersion {
        material: secrets.to_material(),
        public: Value::Object(summary.public_details).to_string(),
        created_ms: None,
    })
}
