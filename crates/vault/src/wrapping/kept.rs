//! What waits to be taken out.

use super::super::{address::Address, kv};
use conclave_service::{
    leases::{Indexed, Kept, objects},
    mounts::Engine,
};
use conclave_types::{
    name::{FullName, NamespacePath, SecretName, StoreName},
    object::Object,
};
use serde::{Deserialize, Serialize};

/// A wrapped answer.
#[derive(Serialize, Deserialize)]
pub(crate) struct Wrapped {
    /// By which path it was asked for.
    pub(super) path: String,
    /// The path of the mount that produced it. Empty if an earlier version stored it.
    #[serde(default)]
    mount_path: String,
    /// For how long it was wrapped at first.
    pub(super) ttl_ms: u64,
    /// The secret whose value is in it: the audit is to know who takes that out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    secret: Option<(String, String, String)>,
    /// By what the token or the secret id that is in it is known to others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) accessor: Option<String>,
    #[serde(with = "objects")]
    pub(super) answer: Object,
}

impl Kept for Wrapped {
    const KIND: &'static str = "wrapped answer";
    const IS_INDEXED: bool = true;
}

/// Grouped by mount, and within a mount by the account that the quota applies to.
impl Indexed for Wrapped {
    const IS_SPLIT_BY_SEGMENT: bool = false;

    fn path(&self) -> &str {
        self.path.trim_end_matches('/')
    }

    fn stem(&self) -> &str {
        self.mount_path.trim_end_matches('/')
    }
}

impl Wrapped {
    /// The answer to what was asked there.
    pub(super) fn new(address: &Address, ttl_ms: u64, answer: Object) -> Self {
        let secret = secret_in(address, &answer).map(|secret| {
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
            accessor: accessor_in(address.mounted.mount.engine, &answer),
            answer,
        }
    }

    /// The secret whose value is in it.
    pub(super) fn secret(&self) -> Option<FullName> {
        let (namespace, store, name) = self.secret.as_ref()?;
        Some(FullName {
            namespace: NamespacePath::new(namespace.as_str()).ok()?,
            store: StoreName::new(store.as_str()).ok()?,
            name: SecretName::new(name.as_str()).ok()?,
        })
    }
}

fn secret_in(address: &Address, answer: &Object) -> Option<FullName> {
    let engine = address.mounted.mount.engine;
    let has_value = match engine {
        // What is said of versions has no field of that name.
        Engine::KvV2 => answer.object_in("data")?.object_in("data").is_some(),
        _ => answer.object_in("data").is_some(),
    };
    let name = kv::secret_in(engine, address.rest()).filter(|_| has_value)?;
    Some(address.store().secret(SecretName::new(name).ok()?))
}

/// The accessor of a token, or of a secret id, that an answer gives out.
fn accessor_in(engine: Engine, answer: &Object) -> Option<String> {
    let text = |object: &Object, field| conclave_types::object::text_of(object.field(field)?);
    let accessor = match answer.object_in("auth") {
        Some(auth) => text(&auth, "accessor"),
        None if engine == Engine::Approle => text(&answer.object_in("data")?, "secret_id_accessor"),
        None => None,
    };
    accessor.map(|accessor| accessor.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_given_out_is_known_by_its_accessor() {
        let accessor = |engine, answer: &str| {
            let answer = Object::parse(answer.as_bytes()).unwrap();
            accessor_in(engine, &answer)
        };
        let token = r#"{"data":null,"auth":{"client_token":"s.a","accessor":"b"}}"#;
        let secret_id = r#"{"data":{"secret_id":"a","secret_id_accessor":"b"},"auth":null}"#;
        for engine in [Engine::Token, Engine::Approle, Engine::Userpass] {
            assert_eq!(accessor(engine, token).as_deref(), Some("b"));
        }
        assert_eq!(accessor(Engine::Approle, secret_id).as_deref(), Some("b"));
        assert_eq!(accessor(Engine::KvV1, secret_id), None);
    }
}
