//! The passwords of a static role: the versions of the secret `static-creds/NAME` in the mount's store.
//!
//! The active version is served. While the role's rotation has started, the highest version is the staged one.

use super::command::{Applied, Command, unexpected_result};
use crate::scope::Scope;
use conclave_audit::Subject;
use conclave_cluster::{
    command::{
        Activation, Create, NumberChoice, Operation, Precondition, Put, SameValue, SecretRef, StepResult,
        VersionRef,
    },
    model::{Action, NameKey, SecretId, SecretSettings, Version},
};
use conclave_seal::Keyring;
use conclave_service::operations::{OperationError, SecretMetadata};
use conclave_types::{
    name::{FullName, SecretName},
    plaintext::{self, Plaintext},
};
use serde::{Deserialize, Serialize};
use zeroize::ZeroizeOnDrop;

pub(super) const SECRET_PREFIX: &str = "static-creds/";
/// The versions that are retained in addition to the active one, so that reports can name a replaced password.
const KEEP_VERSIONS: u32 = 3;

/// A version's value. It is also what a role publishes.
#[derive(Clone, PartialEq, Serialize, Deserialize, ZeroizeOnDrop)]
pub(super) struct Login {
    pub username: String,
    pub password: String,
}

impl Login {
    pub(super) fn to_value(&self) -> Plaintext {
        plaintext::json(self).into()
    }
}

/// A password whose read a quorum has logged.
pub(super) struct LoginRead {
    pub login: Login,
    pub version: Version,
    pub time_ms: u64,
}

/// The secret of one role.
#[derive(Clone, Copy)]
pub(super) struct Passwords<'a> {
    pub role_name: &'a str,
    pub secret: SecretId,
}

impl Passwords<'_> {
    pub(super) fn create(self, command: &mut Command<'_>) -> Result<(), OperationError> {
        let (name, place) = self.locate(command)?;
        let create = Create {
            name: command.keyring.encrypt_name(self.secret, &name),
            metadata: None,
            settings: SecretSettings {
                keep_versions: Some(KEEP_VERSIONS),
                ..SecretSettings::default()
            },
        };
        let operation = Operation::Create {
            place,
            secret: self.secret,
            create,
        };
        command.push(
            Subject::Secret(&name),
            Action::Configure,
            Some("static role created"),
            operation,
        );
        Ok(())
    }

    pub(super) fn destroy(self, command: &mut Command<'_>) -> Result<(), OperationError> {
        let (name, place) = self.locate(command)?;
        let operation = Operation::Delete {
            at: SecretRef::At(place),
            recoverable_ms: None,
        };
        command.push(
            Subject::Secret(&name),
            Action::Delete,
            Some("static role deleted"),
            operation,
        );
        Ok(())
    }

    pub(super) fn add(
        self,
        command: &mut Command<'_>,
        login: &Login,
        activation: Activation,
        detail: &str,
    ) -> Result<(), OperationError> {
        let (name, place) = self.locate(command)?;
        let put = put(&command.keyring, (place, self.secret), login, activation);
        command.push(
            Subject::Secret(&name),
            Action::Put,
            Some(detail),
            Operation::Put(put),
        );
        Ok(())
    }

    pub(super) fn activate(
        self,
        command: &mut Command<'_>,
        version: Version,
        detail: &str,
    ) -> Result<(), OperationError> {
        let (name, place) = self.locate(command)?;
        let operation = Operation::Activate {
            at: SecretRef::At(place),
            version,
        };
        command.push(Subject::Secret(&name), Action::Activate, Some(detail), operation);
        Ok(())
    }

    /// Records that another account is served from now on, while the previous one keeps the version that is active before the
    /// command. The `exposure` report reads this from the secret's custom metadata.
    pub(super) fn switch_account(
        self,
        command: &mut Command<'_>,
        previous: Option<&str>,
        next: &str,
    ) -> Result<(), OperationError> {
        let Some(previous) = previous.filter(|previous| *previous != next) else {
            return Ok(());
        };
        let (name, place) = self.locate(command)?;
        let record = command
            .view()
            .secret(&self.secret)?
            .ok_or(OperationError::Changing)?;
        let mut metadata = self.metadata(command)?;
        metadata.custom.remove(next);
        // Accounts that the role no longer has stay listed, up to the limit.
        if metadata.custom.len() >= SecretMetadata::CUSTOM_PAIRS_MAX {
            metadata.custom.pop_first();
        }
        metadata.custom.extend(
            record
                .active
                .map(|version| (previous.to_owned(), version.get().to_string())),
        );
        let metadata = Some(metadata.seal(&command.keyring, self.secret)?);
        let operation = Operation::Configure {
            at: SecretRef::At(place),
            metadata,
            settings: None,
        };
        command.push(
            Subject::Secret(&name),
            Action::Configure,
            Some("the role's other account is served"),
            operation,
        );
        Ok(())
    }

    /// The version that an account had when it was last served, if that is still retained.
    pub(super) fn last_served(
        self,
        command: &Command<'_>,
        username: &str,
    ) -> Result<Option<Version>, OperationError> {
        let metadata = self.metadata(command)?;
        let number = metadata.custom.get(username).and_then(|text| text.parse().ok());
        let Some(version) = number.and_then(Version::new) else {
            return Ok(None);
        };
        Ok(command.view().version(&self.secret, version)?.map(|_| version))
    }

    fn metadata(self, command: &Command<'_>) -> Result<SecretMetadata, OperationError> {
        let record = command.view().secret(&self.secret)?;
        let metadata = record.and_then(|record| record.metadata).and_then(|ciphertext| {
            let json = SecretMetadata::open(&command.keyring, self.secret, &ciphertext).ok()?;
            SecretMetadata::read(&json).ok()
        });
        Ok(metadata.unwrap_or_default())
    }

    /// Adds an audit entry about the secret that changes nothing.
    pub(super) fn note(self, command: &mut Command<'_>, detail: &str) -> Result<(), OperationError> {
        let (name, place) = self.locate(command)?;
        let operation = Operation::Configure {
            at: SecretRef::At(place),
            metadata: None,
            settings: None,
        };
        command.push(Subject::Secret(&name), Action::Configure, Some(detail), operation);
        Ok(())
    }

    /// Reads a password. `action` is `Get` if it leaves the engine, and `Use` if it goes only to the database.
    pub(super) async fn read(
        self,
        scope: Scope<'_>,
        which: VersionRef,
        (action, detail): (Action, &str),
        preconditions: &[Precondition],
    ) -> Result<LoginRead, OperationError> {
        let mut command = Command::begin(scope).await?;
        let (name, place) = self.locate(&command)?;
        let operation = Operation::Disclose {
            at: SecretRef::At(place),
            which,
            unless_active_is: None,
        };
        command
            .push(Subject::Secret(&name), action, Some(detail), operation)
            .preconditions = preconditions.to_vec();
        let Applied {
            mut results,
            index,
            time_ms,
        } = command.propose(action).await?;
        let Some(StepResult::Disclosed(secret_read)) = results.pop() else {
            return Err(unexpected_result());
        };
        let keyring = scope
            .app
            .sealer
            .keyring_as_of(index, scope.app.deadline())
            .await?;
        // The ID comes from the role's record, so the value of another secret does not decrypt.
        let value = keyring.decrypt_value(self.secret, &secret_read.value, &secret_read.digest);
        let login = value
            .ok()
            .and_then(|value| serde_json::from_slice(value.as_bytes()).ok());
        let corrupt = || OperationError::Damaged("a static role's password cannot be decrypted".to_owned());
        Ok(LoginRead {
            login: login.ok_or_else(corrupt)?,
            version: secret_read.version,
            time_ms,
        })
    }

    fn locate(self, command: &Command<'_>) -> Result<(FullName, NameKey), OperationError> {
        let name = SecretName::new(format!("{SECRET_PREFIX}{}", self.role_name));
        let name = command
            .store
            .secret(name.map_err(|error| OperationError::Invalid(error.to_string()))?);
        let name_key = command.keyring.name_key(&name);
        Ok((name, name_key))
    }
}

/// The put that adds a login to an existing secret.
pub(super) fn put(
    keyring: &Keyring,
    (place, secret): (NameKey, SecretId),
    login: &Login,
    activation: Activation,
) -> Put {
    let (value, digest) = keyring.encrypt_value(secret, &login.to_value());
    Put {
        place,
        secret,
        create: None,
        number: NumberChoice::Next,
        activation,
        same_value: SameValue::Store,
        check_and_set: None,
        value,
        digest,
        metadata: None,
        lifetime_ms: None,
        disclosures: None,
        on_end: None,
    }
}
