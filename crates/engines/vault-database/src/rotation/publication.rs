//! `publish_to`: the KV secret to which a static role copies each password, in the command that activates it.
//!
//! The role refers to the secret by its store and ID, so it follows a mount that is moved, and keeps a disabled one current in
//! case that is restored. While the secret is published, a [write lock](Operations::write_lock_key) rejects all other changes.

use super::{
    command::Command,
    passwords::{self, Login},
    role::json_record,
};
use conclave_audit::Subject;
use conclave_catalog::{
    metadata::{VersionAuthor, VersionMetadata},
    registry::Record,
};
use conclave_cluster::{
    command::{Activation, Create, Operation, Precondition, SecretRef},
    model::{Action, Ciphertext, NameKey, SecretId, SecretRecord, SecretSettings},
};
use conclave_service::{
    mounts::{Engine, LocatedMount, MountMap},
    operations::{OperationError, Operations, WriteRules},
};
use conclave_types::{
    name::{FullName, NamespacePath, SecretName, StoreName, StorePath},
    plaintext,
    random::random_bytes,
};
use conclave_vault::{call::Call, errors::VaultError, paths::is_clean_segment};
use conclave_vault_policy::{self as policy, Parameters, Request};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use zeroize::Zeroizing;

pub(super) const FIELD: &str = "publish_to";
/// The version limit of an existing secret that has none. Without one, rotations would fail at the maximum number of versions.
const ADOPTED_VERSIONS: u32 = 1_000;
/// An existing secret must leave this many version numbers for rotations.
const FREE_NUMBERS_MIN: u32 = 100_000_000;
const LOCK_SUBJECT: &str = "the write lock of a secret that a static role publishes";

/// Where a role publishes. The mount is in the role's namespace.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Publication {
    /// The KV mount's accessor.
    accessor: String,
    store: String,
    name: String,
    secret: SecretId,
    /// The path as it was written, for when the mount is gone.
    written_path: String,
}

/// Which role publishes to a secret. It is stored with the records of the KV mount.
#[derive(Serialize, Deserialize)]
struct Publisher {
    /// The database mount's accessor.
    accessor: String,
    role_secret: SecretId,
    /// The secret's own settings, which it gets back afterwards.
    required_check_and_set: bool,
    was_protected: bool,
}
json_record!(Publisher, "database published secret");

/// A resolved `publish_to`.
pub(super) struct Destination {
    mount: Arc<LocatedMount>,
    name: SecretName,
}

impl Destination {
    /// Resolves a path of the form `MOUNT/NAME` among these mounts of the role's namespace.
    pub(super) fn resolve(mounts: &[Arc<LocatedMount>], path: &str) -> Result<Self, VaultError> {
        let mount = mounts
            .iter()
            .find(|mount| mount.mount.engine.is_readable() && path.starts_with(&mount.path));
        let mount = mount.ok_or_else(|| {
            VaultError::field(FIELD, "it must be MOUNT/NAME, with a KV mount of this namespace")
        })?;
        let name = &path[mount.path.len()..];
        if !name.split('/').all(is_clean_segment) || name.contains(char::is_control) {
            return Err(VaultError::field(FIELD, "it does not name a secret"));
        }
        let name = SecretName::new(name).map_err(|error| VaultError::field(FIELD, error))?;
        let full_name = mount.store().secret(name.clone());
        full_name
            .check_new()
            .map_err(|error| VaultError::field(FIELD, error))?;
        Ok(Self {
            mount: mount.clone(),
            name,
        })
    }

    pub(super) fn is(&self, publication: &Publication) -> bool {
        self.mount.mount.accessor == publication.accessor && self.name.as_str() == publication.name
    }

    /// Fails unless the caller could write any value to the secret now.
    pub(super) fn authorize(&self, call: &Call, command: &mut Command<'_>) -> Result<(), VaultError> {
        let place = command
            .keyring
            .name_key(&self.mount.store().secret(self.name.clone()));
        let secret = command.view().secret_at(&place).map_err(OperationError::from)?;
        command.require(Precondition::StillThere { place, secret });
        let Some(acl) = call.bearer.acl() else {
            return Ok(());
        };
        let route = if self.mount.mount.engine == Engine::KvV2 {
            "data/"
        } else {
            ""
        };
        let path = format!("{}{route}{}", self.mount.path, self.name.as_str());
        let namespace = &self.mount.namespace.path;
        let allows = |operation| {
            let request = Request {
                namespace,
                path: &path,
                operation,
                parameters: Parameters::None,
                wrap_for: None,
            };
            acl.decide(&request).is_some()
        };
        // Every rotation updates the secret.
        let may_write =
            allows(policy::Operation::Update) && (secret.is_some() || allows(policy::Operation::Create));
        if may_write && !acl.restricts_parameters(namespace, &path) {
            return Ok(());
        }
        let capabilities = if secret.is_some() {
            "update"
        } else {
            "create and update"
        };
        Err(VaultError::Forbidden(format!(
            "permission denied: {FIELD} requires {capabilities} on {path}, without rules on parameters"
        )))
    }

    /// Adds the steps that create or take over the secret, lock it, and publish `login` if there is one.
    pub(super) fn acquire(
        &self,
        command: &mut Command<'_>,
        mounts: &MountMap,
        role_secret: SecretId,
        login: Option<&Login>,
    ) -> Result<Publication, VaultError> {
        let name = self.mount.store().secret(self.name.clone());
        let place = command.keyring.name_key(&name);
        let existing = read_secret(command, place)?;
        let own_settings = existing
            .as_ref()
            .map(|(_, record)| record.settings.clone())
            .unwrap_or_default();
        if let Some((_, record)) = &existing {
            check_adoptable(record)?;
        }
        let publication = Publication {
            accessor: self.mount.mount.accessor.clone(),
            store: name.store.as_str().to_owned(),
            name: self.name.as_str().to_owned(),
            secret: existing
                .as_ref()
                .map_or_else(|| SecretId(random_bytes()), |(secret, _)| *secret),
            written_path: format!("{}{}", self.mount.path, self.name.as_str()),
        };
        let accessor = command.store.store.as_str().to_owned();
        command.change_records(|draft| {
            let previous = draft.get::<Publisher>(&name.namespace, &publication.record_name())?;
            // The roles of a disabled mount give way, so that a new mount can replace it.
            let is_mounted = |publisher: &Publisher| mounts.contains_key(&publisher.accessor);
            if previous.as_deref().is_some_and(is_mounted) {
                return Err(OperationError::Invalid(format!(
                    "another static role already has this {FIELD}"
                )));
            }
            let previous = previous.as_deref();
            let publisher = Publisher {
                accessor,
                role_secret,
                required_check_and_set: previous.map_or(own_settings.check_and_set_required, |previous| {
                    previous.required_check_and_set
                }),
                was_protected: previous.map_or(own_settings.protected, |previous| previous.was_protected),
            };
            Ok(draft.put(&name.namespace, &publication.record_name(), &publisher)?)
        })?;

        let default_versions = match (&existing, self.mount.mount.engine) {
            (_, Engine::KvV1) if !self.mount.mount.is_setec() => 1,
            (None, _) => WriteRules::KEEP_VERSIONS,
            (Some(_), _) => ADOPTED_VERSIONS,
        };
        let settings = SecretSettings {
            keep_versions: own_settings.keep_versions.or(Some(default_versions)),
            check_and_set_required: true,
            protected: true,
            ..own_settings
        };
        let secret = publication.secret;
        let operation = match existing {
            Some(_) => configure(place, settings),
            None => {
                let create = Create {
                    name: command.keyring.encrypt_name(secret, &name),
                    metadata: None,
                    settings,
                };
                Operation::Create {
                    place,
                    secret,
                    create,
                }
            }
        };
        command.push(
            Subject::Secret(&name),
            Action::Configure,
            Some("a static role now publishes to it"),
            operation,
        );
        set_lock(command, place, true)?;
        if let Some(login) = login {
            let record = existing.as_ref().map(|(_, record)| record);
            publication.put(command, &name, record, login)?;
        }
        Ok(publication)
    }
}

fn check_adoptable(record: &SecretRecord) -> Result<(), VaultError> {
    let settings = &record.settings;
    if settings.default_lifetime_ms.is_some() || settings.default_disclosures.is_some() {
        let reason = "the secret's versions expire or have a read limit, so a password could vanish while it is in use";
        return Err(VaultError::field(FIELD, reason));
    }
    if record
        .used
        .highest()
        .is_some_and(|highest| highest.get() > u32::MAX - FREE_NUMBERS_MIN)
    {
        return Err(VaultError::field(
            FIELD,
            "the secret has too few version numbers left",
        ));
    }
    Ok(())
}

impl Publication {
    /// The secret's mount among the namespace's `mounts` by accessor. `None`: it is disabled.
    pub(super) fn mount<'m>(&self, mounts: &'m MountMap) -> Option<&'m Arc<LocatedMount>> {
        mounts.get(&self.accessor)
    }

    /// The secret's path now. `None`: its mount is disabled.
    pub(super) fn current_path(&self, mounts: &MountMap) -> Option<String> {
        Some(format!("{}{}", self.mount(mounts)?.path, self.name))
    }

    pub(super) fn written_path(&self) -> &str {
        &self.written_path
    }

    /// Whether the role still has the secret. It loses it if the KV mount is destroyed, or to another role while its own mount
    /// is disabled.
    pub(super) async fn is_owned(
        &self,
        command: &mut Command<'_>,
        role_secret: SecretId,
    ) -> Result<bool, OperationError> {
        let publisher = command.lookup::<Publisher>(&self.record_name()).await?;
        Ok(publisher.is_some_and(|publisher| publisher.role_secret == role_secret))
    }

    /// Adds the step that publishes a password, unless the role has lost the secret. That must not prevent rotation.
    pub(super) async fn publish(
        &self,
        command: &mut Command<'_>,
        role_secret: SecretId,
        login: &Login,
    ) -> Result<(), OperationError> {
        if !self.is_owned(command, role_secret).await? {
            return Ok(());
        }
        let name = self.full_name(&command.store.namespace)?;
        match read_secret(command, command.keyring.name_key(&name))? {
            Some((secret, record)) if secret == self.secret => self.put(command, &name, Some(&record), login),
            _ => Ok(()),
        }
    }

    /// Adds the steps that make the secret an ordinary one again. It keeps its versions.
    pub(super) async fn release(
        &self,
        command: &mut Command<'_>,
        role_secret: SecretId,
    ) -> Result<(), OperationError> {
        let name = self.full_name(&command.store.namespace)?;
        let place = command.keyring.name_key(&name);
        let publisher = match command.lookup::<Publisher>(&self.record_name()).await? {
            Some(publisher) if publisher.role_secret != role_secret => return Ok(()),
            Some(publisher) => publisher,
            None => return set_lock(command, place, false),
        };
        command
            .change_records(|draft| Ok(draft.delete::<Publisher>(&name.namespace, &self.record_name())?))?;
        set_lock(command, place, false)?;
        let Some((_, record)) = read_secret(command, place)?.filter(|(secret, _)| *secret == self.secret)
        else {
            return Ok(());
        };
        let is_empty =
            record.used.highest().is_none() && record.metadata.is_none() && !publisher.was_protected;
        let settings = SecretSettings {
            check_and_set_required: publisher.required_check_and_set,
            protected: publisher.was_protected,
            ..record.settings
        };
        let (subject, detail) = (
            Subject::Secret(&name),
            Some("a static role no longer publishes to it"),
        );
        command.push(subject, Action::Configure, detail, configure(place, settings));
        if is_empty {
            let operation = Operation::Delete {
                at: SecretRef::At(place),
                recoverable_ms: None,
            };
            command.push(subject, Action::Delete, detail, operation);
        }
        Ok(())
    }

    /// `record` is the secret before the command, if it exists.
    fn put(
        &self,
        command: &mut Command<'_>,
        name: &FullName,
        record: Option<&SecretRecord>,
        login: &Login,
    ) -> Result<(), OperationError> {
        let place = command.keyring.name_key(name);
        let mut put = passwords::put(&command.keyring, (place, self.secret), login, Activation::Always);
        let is_first = record.is_none_or(|record| record.used.highest().is_none());
        let author = VersionAuthor {
            actor: "static role".to_owned(),
            operation: if is_first { "create" } else { "update" }.to_owned(),
            ..VersionAuthor::default()
        };
        let metadata = VersionMetadata {
            created_by: Some(author),
            ..VersionMetadata::default()
        };
        put.metadata = Some(metadata.seal(&command.keyring, self.secret)?);
        let step = command.push(
            Subject::Secret(name),
            Action::Put,
            Some("published by a static role"),
            Operation::Put(put),
        );
        step.preconditions.push(Precondition::ActiveIs {
            place,
            version: record.and_then(|record| record.active),
        });
        Ok(())
    }

    pub(super) fn full_name(&self, namespace: &NamespacePath) -> Result<FullName, OperationError> {
        let corrupt = |_| OperationError::Damaged("a static role's publish_to is invalid".to_owned());
        let store = StorePath {
            namespace: namespace.clone(),
            store: StoreName::new(self.store.as_str()).map_err(corrupt)?,
        };
        Ok(store.secret(SecretName::new(self.name.as_str()).map_err(corrupt)?))
    }

    fn record_name(&self) -> String {
        format!("{}/{}", self.accessor, self.name)
    }
}

/// Reads a secret from this node's applied state, and requires it to be unchanged.
fn read_secret(
    command: &mut Command<'_>,
    place: NameKey,
) -> Result<Option<(SecretId, SecretRecord)>, OperationError> {
    let view = command.view();
    let secret = view.secret_at(&place)?;
    command.require(Precondition::StillThere { place, secret });
    let Some(secret) = secret else {
        return Ok(None);
    };
    let record = view.secret(&secret)?.ok_or(OperationError::Changing)?;
    command.require(Precondition::Unchanged {
        secret,
        revision: record.revision,
    });
    Ok(Some((secret, record)))
}

fn configure(place: NameKey, settings: SecretSettings) -> Operation {
    Operation::Configure {
        at: SecretRef::At(place),
        metadata: None,
        settings: Some(settings),
    }
}

fn set_lock(
    command: &mut Command<'_>,
    locked_secret: NameKey,
    is_locked: bool,
) -> Result<(), OperationError> {
    let place = Operations::write_lock_key(locked_secret);
    let (action, operation) = match (read_secret(command, place)?, is_locked) {
        (None, true) => {
            let create = Create {
                name: Ciphertext::nothing(),
                metadata: None,
                settings: SecretSettings::default(),
            };
            (
                Action::Configure,
                Operation::Create {
                    place,
                    secret: SecretId(random_bytes()),
                    create,
                },
            )
        }
        (Some(_), false) => (
            Action::Delete,
            Operation::Delete {
                at: SecretRef::At(place),
                recoverable_ms: None,
            },
        ),
        _ => return Ok(()),
    };
    command.push(Subject::Other(LOCK_SUBJECT), action, None, operation);
    Ok(())
}
