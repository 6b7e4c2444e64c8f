//! What a path leads to.

use super::{Namespace, table, uuid};
use crate::operations::{Caller, OperationError, Operations};
use conclave_catalog::registry::Record;
use conclave_cluster::model::LeaseId;
use conclave_types::{
    name::{NamespacePath, StoreName, StorePath},
    plaintext,
};
use futures::future::BoxFuture;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use serde_json::Value;
use std::{
    collections::BTreeMap,
    ptr,
    sync::{Arc, PoisonError, RwLock},
};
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
    #[serde(with = "stored_engine")]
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
        if stored_engine::deserialize(&common.engine).is_ok() {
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
/// A new engine or auth method gets no variant here: it is an [`EngineType`].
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
    /// An engine or auth method that a crate above this one defines.
    #[serde(skip)]
    Registered(&'static EngineType),
}

/// A mount type that [`Engine`] does not name.
#[derive(Debug)]
pub struct EngineType {
    /// Its name in Vault's API, in stored mounts and in accessors: up to 32 lowercase letters, digits and hyphens.
    pub name: &'static str,
    /// Whether it is an auth method.
    pub is_login: bool,
    /// The state machine version that must be in effect before it can be mounted. Add a version together with the type:
    /// then every node knows the type by the time that it is first mounted.
    pub min_rules_version: u32,
    /// Runs before the secrets of a removed mount, and the records in the folder named by its accessor, are destroyed.
    /// It removes whatever else the mount stored. It is retried after a failure, so it must be idempotent.
    pub clean_up: Option<CleanUp>,
}

/// Cleans up after a removed mount, given where its namespace is stored.
pub type CleanUp = for<'a> fn(
    &'a Operations,
    &'a Caller,
    &'a NamespacePath,
    &'a Mount,
) -> BoxFuture<'a, Result<(), OperationError>>;

/// The registered types. The list is global because records are decoded without any context, and because it depends
/// only on the program, not on a node or its configuration.
static REGISTERED: RwLock<Vec<&'static EngineType>> = RwLock::new(Vec::new());

impl EngineType {
    const NAME_BYTES_MAX: usize = 32;
    /// The names that Vault's API or stored mounts use for the variants of [`Engine`].
    const RESERVED_NAMES: [&'static str; 16] = [
        "approle",
        "cert",
        "cubbyhole",
        "generic",
        "identity",
        "jwt",
        "kubernetes",
        "kv",
        "kv-v1",
        "kv-v2",
        "oidc",
        "plugin",
        "system",
        "token",
        "unsupported",
        "userpass",
    ];

    /// Makes this process decode stored mounts of this type. Without that they are [unsupported](Engine::Unsupported).
    /// Decoded mounts are cached, so call it before the first one is read. Calling it again has no effect.
    ///
    /// # Panics
    /// If the name is invalid or belongs to another type.
    pub fn register(&'static self) {
        let name = self.name;
        let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
        let is_valid = (1..=Self::NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed);
        assert!(
            is_valid && !Self::RESERVED_NAMES.contains(&name),
            "{name:?} cannot name a mount type"
        );
        let mut registered = REGISTERED.write().unwrap_or_else(PoisonError::into_inner);
        match registered.iter().copied().find(|other| other.name == name) {
            Some(other) => assert!(ptr::eq(other, self), "two mount types are named {name:?}"),
            None => registered.push(self),
        }
    }

    fn named(name: &str) -> Option<&'static Self> {
        let registered = REGISTERED.read().unwrap_or_else(PoisonError::into_inner);
        registered
            .iter()
            .copied()
            .find(|registered| registered.name == name)
    }
}

impl PartialEq for EngineType {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for EngineType {}

/// The stored form of [`Mount::engine`]: the name of a variant, or of a registered type.
mod stored_engine {
    use super::{Engine, EngineType};
    use serde::{Deserialize, Deserializer, Serialize, Serializer, de::IntoDeserializer};

    pub(super) fn serialize<S: Serializer>(engine: &Engine, serializer: S) -> Result<S::Ok, S::Error> {
        match engine {
            Engine::Registered(engine_type) => serializer.serialize_str(engine_type.name),
            built_in => built_in.serialize(serializer),
        }
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Engine, D::Error> {
        let name = String::deserialize(deserializer)?;
        match EngineType::named(&name) {
            Some(engine_type) => Ok(Engine::Registered(engine_type)),
            None => Engine::deserialize(IntoDeserializer::<'de, D::Error>::into_deserializer(name)),
        }
    }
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
            Self::Registered(engine_type) => engine_type.is_login,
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
            Self::Registered(engine_type) => engine_type.name,
        }
    }

    /// The last byte of the UUID of the built-in mount of this engine.
    fn built_in_number(self) -> u8 {
        match self {
            Self::KvV2 => 1,
            Self::Cubbyhole => 2,
            Self::Identity => 3,
            Self::System => 4,
            Self::Token => 5,
            _ => 0,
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
            uuid: format!("{in_its_namespace}{:02x}", engine.built_in_number()),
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
    fn a_mount_of_a_registered_type_is_stored_under_its_name() {
        static LDAP: EngineType = EngineType {
            name: "ldap",
            is_login: true,
            min_rules_version: 0,
            clean_up: None,
        };
        let mount = Mount::new(Engine::Registered(&LDAP));
        assert!(mount.accessor.starts_with("auth_ldap_"));
        let before = Mount::read(&mount.write()).unwrap();
        assert_eq!((before.engine, before.type_name()), (Engine::Unsupported, "ldap"));
        LDAP.register();
        LDAP.register();
        assert!(Mount::read(&mount.write()) == Some(mount));
    }

    #[test]
    #[should_panic(expected = "cannot name a mount type")]
    fn a_built_in_name_cannot_be_registered() {
        static CERT: EngineType = EngineType {
            name: "cert",
            is_login: true,
            min_rules_version: 0,
            clean_up: None,
        };
        CERT.register();
    }

    #[test]
    fn built_in_mounts_keep_their_uuids_and_stored_names() {
        for (engine, uuid_end, stored) in [
            (Engine::KvV2, "01", "kv_v2"),
            (Engine::Cubbyhole, "02", "cubbyhole"),
            (Engine::Identity, "03", "identity"),
            (Engine::System, "04", "system"),
            (Engine::Token, "05", "token"),
        ] {
            let mount = Mount::from_the_start(engine, &Namespace::root());
            assert!(mount.uuid.ends_with(uuid_end), "{}", mount.uuid);
            assert_eq!(
                serde_json::from_slice::<Value>(&mount.write()).unwrap()["engine"],
                stored
            );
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
