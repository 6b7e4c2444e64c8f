//! The stored form of a wrapped response.

use super::super::address::MountAddress;
use conclave_service::leases::{LeaseContent, PathIndexed, objects};
use conclave_types::{
    name::{FullName, NamespacePath, SecretName, StoreName},
    object::Object,
};
use serde::{Deserialize, Serialize};

/// A wrapped response, stored as the content of a single-use lease.
#[derive(Serialize, Deserialize)]
pub struct WrappedResponse {
    /// The path of the original request.
    pub(super) path: String,
    /// The path of the mount that produced it. Empty if release 96c3294 stored it.
    #[serde(default)]
    mount_path: String,
    /// The wrapping TTL at creation.
    pub(super) ttl_ms: u64,
    /// The secret whose value it contains, so that the unwrap is audited under that secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    secret: Option<(String, String, String)>,
    /// The accessor of the token or secret ID that it contains.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) accessor: Option<String>,
    #[serde(with = "objects")]
    pub(super) answer: Object,
}

impl LeaseContent for WrappedResponse {
    const KIND: &'static str = "wrapped answer";
    const IS_INDEXED: bool = true;
}

/// Grouped by mount, and within a mount by the account that the quota applies to.
impl PathIndexed for WrappedResponse {
    const IS_SPLIT_BY_SEGMENT: bool = false;

    fn path(&self) -> &str {
        self.path.trim_end_matches('/')
    }

    fn stem(&self) -> &str {
        self.mount_path.trim_end_matches('/')
    }
}

impl WrappedResponse {
    /// Wraps the response to a request for `address`.
    pub(super) fn new(address: &MountAddress, ttl_ms: u64, response: Object) -> Self {
        let secret = secret_in(address, &response).map(|secret| {
            (
                secret.namespace.as_str().to_owned(),
                secret.store.as_str().to_owned(),
                secret.name.as_str().to_owned(),
            )
        });
        Self {
            path: address.path.to_string(),
            mount_path: address.mount_path().to_owned(),
            ttl_ms,
            secret,
            accessor: accessor_in(address.backend.accessor_field, &response),
            answer: response,
        }
    }

    /// The secret whose value it contains.
    pub(super) fn secret(&self) -> Option<FullName> {
        let (namespace, store, name) = self.secret.as_ref()?;
        Some(FullName {
            namespace: NamespacePath::new(namespace.as_str()).ok()?,
            store: StoreName::new(store.as_str()).ok()?,
            name: SecretName::new(name.as_str()).ok()?,
        })
    }
}

fn secret_in(address: &MountAddress, response: &Object) -> Option<FullName> {
    let (backend, path) = (address.backend, address.rest());
    let has_value = || (backend.can_reveal_secret)(path) && (backend.has_secret_value)(response);
    let name = (backend.secret_name)(path).filter(|_| has_value())?;
    Some(address.store().secret(SecretName::new(name).ok()?))
}

/// The accessor of the token or secret ID in a response.
fn accessor_in(data_field: Option<&str>, response: &Object) -> Option<String> {
    let text =
        |object: &Object, field: &str| conclave_types::object::decode_json_string(object.field(field)?);
    let accessor = match response.object_in("auth") {
        Some(auth) => text(&auth, "accessor"),
        None => text(&response.object_in("data")?, data_field?),
    };
    accessor.map(|accessor| accessor.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wrapped_accessor_is_extracted() {
        let accessor = |data_field: Option<&str>, response: &str| {
            let response = Object::parse(response.as_bytes()).unwrap();
            accessor_in(data_field, &response)
        };
        let token = r#"{"data":null,"auth":{"client_token":"s.a","accessor":"b"}}"#;
        let secret_id = r#"{"data":{"secret_id":"a","secret_id_accessor":"b"},"auth":null}"#;
        let approle = Some("secret_id_accessor");
        for data_field in [None, approle] {
            assert_eq!(accessor(data_field, token).as_deref(), Some("b"));
        }
        assert_eq!(accessor(approle, secret_id).as_deref(), Some("b"));
        assert_eq!(accessor(None, secret_id), None);
    }
}
