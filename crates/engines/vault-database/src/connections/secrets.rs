//! The settings of a connection that its driver interprets. Any of them can contain a password.

use conclave_database_driver::ConnectionDetails;
use conclave_service::{keys::KeyMaterial, operations::OperationError};
use conclave_types::plaintext::{self, Plaintext};
use zeroize::Zeroizing;

pub(super) const PASSWORD: &str = "password";
// The stored names of the other passwords. No driver has such a setting.
const STAGED_PASSWORD: &str = "staged password";
const PREVIOUS_PASSWORD: &str = "previous password";

#[derive(Clone, Default, PartialEq)]
pub(crate) struct ConnectionSecrets {
    /// The password of the connection's own user. Empty: the field is not set.
    pub password: Zeroizing<String>,
    /// The password that the next root rotation sets, or that an interrupted one has set.
    pub staged_password: Option<Zeroizing<String>>,
    /// The password before the last root rotation. A database that is restored can have it again.
    pub previous_password: Option<Zeroizing<String>>,
    /// The other settings.
    pub details: ConnectionDetails,
}

impl ConnectionSecrets {
    /// Separates the passwords from the other settings.
    pub(super) fn from_details(mut details: ConnectionDetails) -> Self {
        let mut take = |name| {
            let text = details.text(name).map(|text| Zeroizing::new(text.to_owned()));
            details.set(name, None::<String>);
            text
        };
        Self {
            password: take(PASSWORD).unwrap_or_default(),
            staged_password: take(STAGED_PASSWORD),
            previous_password: take(PREVIOUS_PASSWORD),
            details,
        }
    }

    /// The settings for a driver that logs in with this password.
    pub(super) fn details_with(&self, password: &str) -> ConnectionDetails {
        let mut details = self.details.clone();
        details.set(PASSWORD, Some(password).filter(|password| !password.is_empty()));
        details
    }

    pub(super) fn from_material(version: KeyMaterial) -> Result<Self, OperationError> {
        // serde's message is dropped because it can quote a value.
        let corrupt = |_| OperationError::Damaged("a database connection cannot be parsed".to_owned());
        let details = serde_json::from_slice(version.material.as_bytes()).map_err(corrupt)?;
        Ok(Self::from_details(details))
    }

    pub(super) fn to_material(&self) -> Plaintext {
        let mut details = self.details_with(&self.password);
        for (name, password) in [
            (STAGED_PASSWORD, &self.staged_password),
            (PREVIOUS_PASSWORD, &self.previous_password),
        ] {
            details.set(name, password.as_ref().map(|password| password.as_str()));
        }
        Plaintext::new(std::mem::take(&mut *plaintext::json(&details)))
    }
}
