//! What a path leads to.

use super::{Namespace, table, uuid};
use crate::operations::OperationError;
use conclave_catalog::registry::Record;
use conclave_cluster::model::LeaseId;
use conclave_types::{
    name::{NamespacePath, StoreName, StorePath},
    plaintext,
};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use serde_json::Value;
use std::{collections::BTreeMap, sync::Arc};
use zeroize::Zeroizing;

/// A mount, where it lies.
#[derive(Clone)]
pub struct Mounted {
    /// In which namespace.
    pub namespace: Namespace,
    /// Its path there, which ends in a slash: `kv/`, `auth/approle/`.
    pub path: String,
    /// What lies there.
    pub mount: Arc<Mount>,
}

/// A store, or a way to log in, however it is reached. What a later build adds to it has a default.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Mount {
    /// Random, for good.
    pub uuid: String,
    /// The name of its store, and by which others speak of it. No other mount ever has the same.
    pub accessor: String,
    /// What answers there.
    pub engine: Engine,
    /// What all leases hang on that end with it.
    #[serde(default)]
    pub anchor: Option<LeaseId>,
    /// What the tokens of those hang on who logged in there: it hangs on the anchor, and ends alone when they are
    /// [logged out](super::Mounts::log_out).
    #[serde(default)]
    pub logins: Option<LeaseId>,
    /// For people.
    #[serde(default)]
    pub description: String,
    /// What holds for all of it.
    #[serde(default)]
    pub config: Config,
    /// What only its engine understands.
    #[serde(default)]
    pub options: Option<BTreeMap<String, String>>,
    /// What callers say of it and nothing here depends on. It is shown to them again.
    #[serde(default)]
    pub kept: BTreeMap<String, bool>,
    /// How it came to its path, if it lay at another before.
    #[serde(default)]
    pub moved: Option<Moved>,
    /// The whole stored record, if its engine is [unsupported](Engine::Unsupported). It is serialized in place of the
    /// other fields, so that nothing of it is lost.
    #[serde(skip)]
    pub unsupported_record: Option<Value>,
}

impl Serialize for Mount {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.unsupported_record {
            Some(record) => record.serialize(serializer),
            None => Self::serialize(self, serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Mount {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        /// The fields whose meaning does not depend on the engine.
        #[derive(Deserialize)]
        struct Common {
            uuid: String,
            accessor: String,
            engine: Value,
            #[serde(default)]
            description: String,
        }
        let record = Value::deserialize(deserializer)?;
        let common = Common::deserialize(&record).map_err(D::Error::custom)?;
        if Engine::deserialize(&common.engine).is_ok() {
            return Self::deserialize(&record).map_err(D::Error::custom);
        }
        Ok(Self {
            uuid: common.uuid,
            accessor: common.accessor,
            description: common.description,
            unsupported_record: Some(record),
            ..Self::new(Engine::Unsupported)
        })
    }
}

/// The last move of a mount.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moved {
    /// By which callers ask for it.
    pub id: String,
    /// Where it lay before.
    pub from: String,
}

/// What answers at a mount.
///
/// A new engine may be mounted only once a state machine version is in effect that all nodes which know it support.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Engine {
    /// Objects without versions.
    KvV1,
    /// Objects with versions.
    KvV2,
    /// What only one token's holder reads.
    Cubbyhole,
    /// Who holds tokens.
    Identity,
    /// Everything at `sys/`.
    System,
    /// Tokens.
    Token,
    /// Logins by password.
    Userpass,
    /// Logins of programs, by an id and a secret one.
    Approle,
    /// Logins by signed claims.
    Jwt,
    /// The same in a browser.
    Oidc,
    /// Logins of Kubernetes' service accounts.
    Kubernetes,
    /// Logins by client certificates.
    Cert,
    /// An engine or auth method that only a later version of Conclave knows. The mount keeps its path and serves nothing.
    #[serde(skip)]
    Unsupported,
}

/// What holds for all of a mount. Where nothing is said, what holds for the cluster does.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Config {
    /// How long tokens live that are made there, in seconds; 0: nothing is said.
    pub default_lease_ttl: u64,
    /// And how long at most.
    pub max_lease_ttl: u64,
    /// Whether `max_lease_ttl` may exceed the system's maximum. It is set together with such a value. A value stored without
    /// it never had that effect, and must not gain it through an upgrade.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub overrides_system_max: bool,
    /// Whether a write to a path with a trailing slash is a write to the path without it, instead of an error.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub trim_request_trailing_slashes: bool,
    /// Whether it is shown to whoever has no token: `unauth`, `hidden` or nothing.
    pub listing_visibility: String,
    /// Which tokens are made there: `default-service`, `service`, `default-batch`, `batch`, or nothing. All
    /// get service tokens.
    pub token_type: String,
    /// What callers say and nothing here depends on. It is shown to them again.
    pub kept: BTreeMap<String, Value>,
}

impl Config {
    /// Whether the mount asks for batch tokens, which are not supported.
    pub fn wants_batch_tokens(&self) -> bool {
        matches!(self.token_type.as_str(), "batch" | "default-batch")
    }
}

impl Engine {
    /// Whether one logs in there. Such a mount lies below `auth/`.
    pub fn is_login(self) -> bool {
        match self {
            Self::Token
            | Self::Userpass
            | Self::Approle
            | Self::Jwt
            | Self::Oidc
            | Self::Kubernetes
            | Self::Cert => true,
            Self::KvV1 | Self::KvV2 | Self::Cubbyhole | Self::Identity | Self::System | Self::Unsupported => {
                false
            }
        }
    }

    /// As Vault's API calls it.
    pub fn name(self) -> &'static str {
        match self {
            Self::KvV1 | Self::KvV2 => "kv",
            Self::Cubbyhole => "cubbyhole",
            Self::Identity => "identity",
            Self::System => "system",
            Self::Token => "token",
            Self::Userpass => "userpass",
            Self::Approle => "approle",
            Self::Jwt => "jwt",
            Self::Oidc => "oidc",
            Self::Kubernetes => "kubernetes",
            Self::Cert => "cert",
            Self::Unsupported => "unsupported",
        }
    }

    /// The description of the built-in mount of this engine.
    fn built_in_description(self) -> &'static str {
        match self {
            Self::Cubbyhole => "per-token private secret storage",
            Self::Identity => "identity store",
            Self::System => "system endpoints used for control, policy and debugging",
            Self::Token => "token based credentials",
            _ => "",
        }
    }
}

impl Mount {
    /// The accessor of setec's store.
    const SETEC: &'static str = "kv_secret";

    /// Setec's store, which lies at `secret/` in the root from the start.
    pub(super) fn setec() -> Self {
        Self {
            accessor: Self::SETEC.to_owned(),
            description: "secrets, which setec's API and `conclave get` read too".to_owned(),
            options: Some([("version".to_owned(), "2".to_owned())].into()),
            ..Self::from_the_start(Engine::KvV2, &Namespace::root())
        }
    }

    /// What is in every namespace.
    pub(super) fn from_the_start(engine: Engine, namespace: &Namespace) -> Self {
        let in_its_namespace = &namespace.uuid[..namespace.uuid.len() - 2];
        Self {
            uuid: format!("{in_its_namespace}{:02x}", engine as u8),
            accessor: accessor(engine, &namespace.uuid),
            engine,
            anchor: None,
            logins: None,
            description: engine.built_in_description().to_owned(),
            config: Config::default(),
            options: None,
            kept: BTreeMap::new(),
            moved: None,
            unsupported_record: None,
        }
    }

    /// Something new, which no path leads to yet.
    pub fn new(engine: Engine) -> Self {
        let uuid = uuid::random();
        Self {
            accessor: accessor(engine, &uuid),
            uuid,
            engine,
            anchor: None,
            logins: None,
            description: String::new(),
            config: Config::default(),
            options: None,
            kept: BTreeMap::new(),
            moved: None,
            unsupported_record: None,
        }
    }

    /// Where the secrets of a mount lie whose namespace is stored there.
    pub(super) fn store_in(&self, home: &NamespacePath) -> StorePath {
        if self.is_setec() && *home == NamespacePath::root() {
            return StorePath::setec();
        }
        StorePath {
            namespace: home.clone(),
            store: StoreName::new(self.accessor.as_str()).expect("accessors are short and plain"),
        }
    }

    /// Its type in Vault's API. For an unsupported engine, the stored name.
    pub fn type_name(&self) -> &str {
        let record = self.unsupported_record.as_ref();
        let stored = record.and_then(|record| record["engine"].as_str());
        stored.unwrap_or(self.engine.name())
    }

    /// Fails if the engine is unsupported. This node must neither use nor change such a mount.
    pub fn check_supported(&self) -> Result<(), OperationError> {
        if self.engine != Engine::Unsupported {
            return Ok(());
        }
        Err(OperationError::Invalid(format!(
            "the mount has the type {:?}, which this node does not support; upgrade the node",
            self.type_name()
        )))
    }

    /// Whether it is setec's store.
    pub fn is_setec(&self) -> bool {
        self.accessor == Self::SETEC
    }
}

/// By which others speak of a mount: as much of a random id as is never drawn twice.
fn accessor(engine: Engine, uuid: &str) -> String {
    let digits = uuid.chars().filter(|digit| *digit != '-').take(16);
    let login = if engine.is_login() { "auth_" } else { "" };
    format!("{login}{}_{}", engine.name(), digits.collect::<String>())
}

impl Record for Mount {
    const KIND: &'static str = "mount";

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

impl Mounted {
    /// Whether it is in every namespace, and stays.
    pub fn is_from_the_start(&self) -> bool {
        table::FROM_THE_START.iter().any(|(path, _)| *path == self.path)
    }

    /// Where its secrets lie.
    pub fn store(&self) -> StorePath {
        self.mount.store_in(&self.namespace.home)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn read(record: &Value) -> Option<Mount> {
        Mount::read(record.to_string().as_bytes())
    }

    #[test]
    fn a_record_with_an_unknown_engine_is_preserved() {
        for engine in [json!("transit"), json!("unsupported"), json!({"plugin": "x"})] {
            let record =
                json!({"uuid": "u", "accessor": "a", "engine": engine, "config": [1], "keys": {"k": 2}});
            let mount = read(&record).unwrap();
            assert_eq!(
                (mount.engine, mount.accessor.as_str()),
                (Engine::Unsupported, "a")
            );
            assert!(mount.check_supported().is_err());
            assert_eq!(serde_json::from_slice::<Value>(&mount.write()).unwrap(), record);
        }
    }

    #[test]
    fn a_corrupt_record_is_not_taken_for_a_later_engine() {
        assert!(read(&json!({"uuid": "u", "accessor": "a"})).is_none());
        assert!(read(&json!({"uuid": "u", "accessor": "a", "engine": "kv_v2", "config": 1})).is_none());
        let mount = Mount::new(Engine::Approle);
        assert!(Mount::read(&mount.write()) == Some(mount));
    }
}
