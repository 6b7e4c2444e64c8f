//! Which secret or folder a path names, in the store that it leads to.

use axum::extract::FromRequestParts;
use conclave_types::name::{FullName, SecretName, StorePath};
use conclave_vault::{address::Way, errors::Refusal};
use hyper::http::request::Parts;

/// What a request's path names.
pub(super) struct Named {
    pub(super) store: StorePath,
    /// Empty for the store itself.
    name: String,
}

impl Named {
    /// The secret.
    pub(super) fn secret(&self) -> Result<FullName, Refusal> {
        let name = SecretName::new(self.name.as_str());
        let name = name.map_err(|error| Refusal::field("path", error))?;
        Ok(self.store.secret(name))
    }

    /// The secret, to be written.
    pub(super) fn secret_to_write(&self) -> Result<FullName, Refusal> {
        if self.name.ends_with('/') {
            return Err(Refusal::WriteToFolder);
        }
        self.secret()
    }

    /// The folder: empty, or with a slash at its end.
    pub(super) fn folder(&self) -> String {
        match self.name.as_str() {
            folder if folder.is_empty() || folder.ends_with('/') => folder.to_owned(),
            folder => format!("{folder}/"),
        }
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Named {
    type Rejection = Refusal;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Refusal> {
        let way = Way::of(&parts.extensions);
        let (Some(mounted), Some(rest)) = (&way.mounted, way.rest()) else {
            return Err(Refusal::UnsupportedPath);
        };
        let name = (way.backend.secret_name)(rest).unwrap_or_default();
        if name.contains(char::is_control) {
            return Err(Refusal::field("path", "it contains a control character"));
        }
        Ok(Self {
            store: mounted.store(),
            name: name.to_owned(),
        })
    }
}
