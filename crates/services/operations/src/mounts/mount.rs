//! The stored record of a mount, and the types of secrets engine and auth method.

use super::{Namespace, mount_history, uuid};
use crate::operations::{Caller, OperationError, Operations};
use conclave_catalog::registry::{HistoryView, Record};
use conclave_cluster::model::LeaseId;
use conclave_types::{
    accessor::vault_mount_prefix,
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

/// The built-in mounts of every namespace. They cannot be removed.
pub const BUILT_IN_MOUNTS: [(&str, Engine); 4] = [
    ("auth/token/", Engine::Token),
    ("cubbyhole/", Engine::Cubbyhole),
    ("identity/", Engine::Identity),
    ("sys/", Engine::System),
];

/// A mount together with its location.
#[derive(Clone)]
pub struct LocatedMount {
    /// Its namespace.
    pub namespace: Namespace,
    /// Its path in that namespace, which ends in a slash: `kv/`, `auth/approle/`.
    pub path: String,
    /// Its stored record.
    pub mount: Arc<Mount>,
}

/// A secrets engine or auth method, independent of its path. New fields must have defaults.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Mount {
    /// Its random, permanent ID.
    pub uuid: String,
    /// Its accessor, which also names its store. Accessors are never reused.
    pub accessor: String,
    /// Its type.
    #[serde(with = "stored_engine")]
    pub engine: Engine,
    /// The ancestor of all leases that are revoked with the mount.
    #[serde(default)]
    pub anchor: Option<LeaseId>,
    /// The parent of the tokens from logins at this mount. It is a child of `anchor`, and is revoked alone by
    /// `Mounts::log_out`.
    #[serde(default)]
    pub logins: Option<LeaseId>,
    /// A free-form description.
    #[serde(default)]
    pub description: String,
    /// Its tunable settings.
    #[serde(default)]
    pub config: MountSettings,
    /// Engine-specific options.
    #[serde(default)]
    pub options: Option<BTreeMap<String, String>>,
    /// Flags that callers set and read back, and that have no effect.
    #[serde(default)]
    pub kept: BTreeMap<String, bool>,
    /// Its last move, if any.
    #[serde(default)]
    pub moved: Option<MountMove>,
    /// Whether it is the default mount, and a caller has enabled it. Since state machine version 15.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_adopted: bool,
    /// The accessor that an import gave it, together with its UUID. It differs from `accessor` only for the default mount,
    /// whose store has a fixed name. Since state machine version 15.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub imported_accessor: Option<String>,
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
        struct CommonMountFields {
            uuid: String,
            accessor: String,
            engine: Value,
            #[serde(default)]
            description: String,
        }
        let record = Value::deserialize(deserializer)?;
        let common = CommonMountFields::deserialize(&record).map_err(D::Error::custom)?;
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
pub struct MountMove {
    /// The migration ID, by which callers query the move.
    pub id: String,
    /// The previous path.
    pub from: String,
    /// The paths before that one, oldest first. Empty before state machine version 13.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier_paths: Vec<String>,
    /// Whether the mount is known to have had no other paths. False before state machine version 13.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_all_paths: bool,
}

impl MountMove {
    /// The maximum number of earlier paths. The newest are retained.
    const EARLIER_PATHS_MAX: usize = 32;

    /// Adds the paths that the mount had up to its previous move, if it had one.
    pub fn add_history(&mut self, previous: Option<&Self>) {
        self.has_all_paths = previous.is_none_or(|previous| previous.has_all_paths);
        let paths = previous
            .iter()
            .flat_map(|previous| previous.earlier_paths.iter().chain([&previous.from]));
        self.earlier_paths = paths.filter(|path| **path != self.from).cloned().collect();
        let excess = self.earlier_paths.len().saturating_sub(Self::EARLIER_PATHS_MAX);
        self.earlier_paths.drain(..excess);
        self.has_all_paths &= excess == 0;
    }
}

/// The type of a mount.
///
/// A new engine or auth method gets no variant here: it is an [`EngineType`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Engine {
    /// The KV secrets engine without versions.
    KvV1,
    /// The KV secrets engine with versions.
    KvV2,
    /// Private storage for each token.
    Cubbyhole,
    /// The identity store.
    Identity,
    /// Everything at `sys/`.
    System,
    /// The token auth method.
    Token,
    /// Login by user name and password.
    Userpass,
    /// Login by role ID and secret ID.
    Approle,
    /// Login by JWT.
    Jwt,
    /// Login by OIDC in a browser.
    Oidc,
    /// Login by Kubernetes service account token.
    Kubernetes,
    /// Login by client certificate.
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
    /// Its name in stored mounts: up to 32 lowercase letters, digits and hyphens. It is also its name in Vault's API and in
    /// accessors, except that an auth method drops the prefix `auth-` there. So `auth-aws` can exist next to the engine `aws`.
    pub name: &'static str,
    /// Whether it is an auth method.
    pub is_login: bool,
    /// Whether its store holds [keys](crate::keys). An auth method with keys needs the prefix `auth-`.
    pub has_keys: bool,
    /// The state machine version that must be in effect before it can be mounted. Add a version together with the type:
    /// then every node knows the type by the time that it is first mounted.
    pub min_rules_version: u32,
    /// Runs before the secrets of a removed mount, and the records in the folder named by its accessor, are destroyed.
    /// It removes whatever else the mount stored. It is retried after a failure, so it must be idempotent.
    pub clean_up: Option<CleanUpHook>,
}

/// Cleans up after a removed mount, given where its namespace is stored.
pub type CleanUpHook = for<'a> fn(
    &'a Operations,
    &'a Caller,
    &'a NamespacePath,
    &'a Mount,
) -> BoxFuture<'a, Result<(), OperationError>>;

/// The registered types. The list is global because records are decoded without any context, and because it depends
/// only on the program, not on a node or its configuration.
static REGISTERED: RwLock<Vec<&'static EngineType>> = RwLock::new(Vec::new());

/// The secrets engines whose mounts have an anchor.
static ANCHORED: RwLock<Vec<&'static EngineType>> = RwLock::new(Vec::new());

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
        let mut engines = REGISTERED.write().unwrap_or_else(PoisonError::into_inner);
        match engines.iter().copied().find(|other| other.name == name) {
            Some(other) => assert!(ptr::eq(other, self), "two mount types are named {name:?}"),
            None => engines.push(self),
        }
    }

    /// Gives each new mount of this secrets engine an [anchor](Mount::anchor), so that its leases can end with it.
    pub fn require_anchor(&'static self) {
        let mut engines = ANCHORED.write().unwrap_or_else(PoisonError::into_inner);
        if !engines.contains(&self) {
            engines.push(self);
        }
    }

    /// Whether [`Self::require_anchor`] was called.
    pub fn has_anchor(&self) -> bool {
        let engines = ANCHORED.read().unwrap_or_else(PoisonError::into_inner);
        engines.contains(&self)
    }

    fn from_name(name: &str) -> Option<&'static Self> {
        let engines = REGISTERED.read().unwrap_or_else(PoisonError::into_inner);
        engines.iter().copied().find(|engine| engine.name == name)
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
        match EngineType::from_name(&name) {
            Some(engine_type) => Ok(Engine::Registered(engine_type)),
            None => Engine::deserialize(IntoDeserializer::<'de, D::Error>::into_deserializer(name)),
        }
    }
}

/// A mount's tunable settings. Unset values fall back to the cluster's defaults.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MountSettings {
    /// The default TTL of its tokens in seconds. 0: not set.
    pub default_lease_ttl: u64,
    /// The maximum TTL of its tokens in seconds. 0: not set.
    pub max_lease_ttl: u64,
    /// Whether `max_lease_ttl` may exceed the system's maximum. It is set together with such a value. A value stored without
    /// it never had that effect, and must not gain it through an upgrade.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub overrides_system_max: bool,
    /// Whether a write to a path with a trailing slash is a write to the path without it, instead of an error.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub trim_request_trailing_slashes: bool,
    /// For how many seconds after an audited read the same caller's reads of that version are only counted (rule 20).
    /// 0: every read has its own entry. Since state machine version 14.
    #[serde(skip_serializing_if = "conclave_types::is_default")]
    pub repeated_read_window: u32,
    /// The longest `repeated_read_window` that it has ever had, in seconds. Searches of the audit log look back that far.
    #[serde(skip_serializing_if = "conclave_types::is_default")]
    pub longest_read_window: u32,
    /// Whether it is listed for unauthenticated callers: `unauth`, `hidden` or empty.
    pub listing_visibility: String,
    /// The requested token type: `default-service`, `service`, `default-batch`, `batch` or empty. Only
    /// service tokens are issued.
    pub token_type: String,
    /// Settings that callers set and read back, and that have no effect.
    pub kept: BTreeMap<String, Value>,
}

impl MountSettings {
    /// The maximum of [`Self::repeated_read_window`], in seconds.
    pub const REPEATED_READ_WINDOW_MAX_S: u32 = conclave_audit::READ_WINDOW_MAX_S;

    /// Whether the mount asks for batch tokens, always or by default.
    pub fn wants_batch_tokens(&self) -> bool {
        matches!(self.token_type.as_str(), "batch" | "default-batch")
    }
}

impl Engine {
    /// Whether it is an auth method, and so is mounted below `auth/`.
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

    /// Whether its store holds secrets that callers can read and write, through any API.
    pub fn is_readable(self) -> bool {
        matches!(self, Self::KvV1 | Self::KvV2)
    }

    /// Whether its store holds keys, which only its own routes can use.
    pub fn has_keys(self) -> bool {
        matches!(self, Self::Registered(engine_type) if engine_type.has_keys)
    }

    /// Its name in Vault's API.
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
            Self::Registered(engine_type) => {
                let login_name = engine_type
                    .name
                    .strip_prefix("auth-")
                    .filter(|_| engine_type.is_login);
                login_name.unwrap_or(engine_type.name)
            }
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
    /// The accessor of the default mount.
    const DEFAULT_ACCESSOR: &'static str = "kv_secret";

    /// The default mount, which setec's API uses. It starts at `secret/` in the root namespace.
    pub fn default_mount() -> Self {
        Self {
            accessor: Self::DEFAULT_ACCESSOR.to_owned(),
            description: "secrets, which setec's API and `conclave get` read too".to_owned(),
            options: Some([("version".to_owned(), "2".to_owned())].into()),
            ..Self::new_built_in(Engine::KvV2, &Namespace::root())
        }
    }

    /// One of the built-in mounts that every namespace has.
    pub fn new_built_in(engine: Engine, namespace: &Namespace) -> Self {
        let uuid_prefix = &namespace.uuid[..namespace.uuid.len() - 2];
        Self {
            uuid: format!("{uuid_prefix}{:02x}", engine.built_in_number()),
            accessor: accessor(engine, &namespace.uuid),
            engine,
            anchor: None,
            logins: None,
            description: engine.built_in_description().to_owned(),
            config: MountSettings::default(),
            options: None,
            kept: BTreeMap::new(),
            moved: None,
            is_adopted: false,
            imported_accessor: None,
            unsupported_record: None,
        }
    }

    /// A new mount that has no path yet.
    pub fn new(engine: Engine) -> Self {
        let uuid = uuid::random();
        Self {
            accessor: accessor(engine, &uuid),
            uuid,
            engine,
            anchor: None,
            logins: None,
            description: String::new(),
            config: MountSettings::default(),
            options: None,
            kept: BTreeMap::new(),
            moved: None,
            is_adopted: false,
            imported_accessor: None,
            unsupported_record: None,
        }
    }

    /// Gives it the identifiers that it has in Vault. The accessor must start with the type, because audit redaction and
    /// [`is_key_store`] depend on that.
    pub fn import_ids(&mut self, accessor: &str, uuid: &str) -> Result<(), OperationError> {
        let own_prefix = accessor_prefix(self.engine);
        let is_own = |prefix: &str| {
            prefix == own_prefix
                || matches!(
                    (self.engine, prefix),
                    (Engine::Token, "auth_ns_token") | (Engine::KvV1 | Engine::KvV2, "generic")
                )
        };
        if !vault_mount_prefix(accessor).is_some_and(is_own) {
            let reason = format!("an imported accessor must be {own_prefix}_ and 8 hexadecimal digits");
            return Err(OperationError::Invalid(reason));
        }
        if !self.is_setec() {
            accessor.clone_into(&mut self.accessor);
        }
        (self.imported_accessor, self.uuid) = (Some(accessor.to_owned()), uuid.to_owned());
        Ok(())
    }

    /// The mount's store, given its namespace's storage path.
    pub fn store_in(&self, home: &NamespacePath) -> StorePath {
        if self.is_setec() && *home == NamespacePath::root() {
            return StorePath::setec();
        }
        StorePath {
            namespace: home.clone(),
            store: StoreName::new(self.accessor.as_str()).expect("accessors are valid store names"),
        }
    }

    /// Its type in Vault's API. For an unsupported engine, the stored name.
    pub fn type_name(&self) -> &str {
        let record = self.unsupported_record.as_ref();
        let stored_name = record.and_then(|record| record["engine"].as_str());
        stored_name.unwrap_or(self.engine.name())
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

    /// Whether it is the default mount.
    pub fn is_setec(&self) -> bool {
        self.accessor == Self::DEFAULT_ACCESSOR
    }
}

/// Enough digits of a UUID to be unique.
const ACCESSOR_DIGITS: usize = 16;

/// Builds an accessor from a mount's type and UUID.
fn accessor(engine: Engine, uuid: &str) -> String {
    let digits = uuid.chars().filter(|digit| *digit != '-').take(ACCESSOR_DIGITS);
    format!("{}_{}", accessor_prefix(engine), digits.collect::<String>())
}

fn accessor_prefix(engine: Engine) -> String {
    let login = if engine.is_login() { "auth_" } else { "" };
    format!("{login}{}", engine.name())
}

/// Whether a store belongs to a mount that can have keys, even a disabled one. Its name is the accessor, which starts with the
/// type. The identity engine's keys sign identity tokens.
pub fn is_key_store(store: &StoreName) -> bool {
    let Some((prefix, digits)) = store.as_str().rsplit_once('_') else {
        return false;
    };
    let has_keys = |name: &str| EngineType::from_name(name).is_some_and(|engine_type| engine_type.has_keys);
    (digits.len() == ACCESSOR_DIGITS || vault_mount_prefix(store.as_str()).is_some())
        && digits.bytes().all(|digit| digit.is_ascii_hexdigit())
        && match prefix.strip_prefix("auth_") {
            Some(name) => has_keys(&format!("auth-{name}")),
            None => prefix == Engine::Identity.name() || has_keys(prefix),
        }
}

/// Whether a store belongs to a KV mount, even a destroyed one.
pub(crate) fn is_kv_store(store: &StorePath) -> bool {
    let prefix = store.store.as_str().rsplit_once('_').map(|(prefix, _)| prefix);
    *store == StorePath::setec() || matches!(prefix, Some("kv" | "generic"))
}

impl Record for Mount {
    const KIND: &'static str = "mount";

    fn history_view(&self, path: &str) -> Option<HistoryView> {
        Some(mount_history::view(self, path))
    }

    fn built_in_view(&self, path: &str) -> Option<HistoryView> {
        let untuned_mount = if self.is_setec() && path == "secret/" {
            Self::default_mount()
        } else if BUILT_IN_MOUNTS.contains(&(path, self.engine)) {
            Self {
                accessor: self.accessor.clone(),
                ..Self::new_built_in(self.engine, &Namespace::root())
            }
        } else {
            return None;
        };
        untuned_mount.history_view(path)
    }

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

impl LocatedMount {
    /// Whether it is one of the built-in mounts that every namespace has permanently.
    pub fn is_built_in(&self) -> bool {
        BUILT_IN_MOUNTS.iter().any(|(path, _)| *path == self.path)
    }

    /// The store of its secrets.
    pub fn store(&self) -> StorePath {
        self.mount.store_in(&self.namespace.home)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `is_built_in`")]
    pub fn is_from_the_start(&self) -> bool {
        self.is_built_in()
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
            has_keys: false,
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
    fn an_auth_method_can_share_its_api_name_with_an_engine() {
        const fn engine_type(name: &'static str, is_login: bool) -> EngineType {
            EngineType {
                name,
                is_login,
                has_keys: true,
                min_rules_version: 0,
                clean_up: None,
            }
        }
        static TYPES: [EngineType; 2] = [engine_type("cloud", false), engine_type("auth-cloud", true)];
        for (engine_type, accessor_prefix) in TYPES.iter().zip(["cloud_", "auth_cloud_"]) {
            engine_type.register();
            let mount = Mount::new(Engine::Registered(engine_type));
            assert_eq!(mount.type_name(), "cloud");
            assert!(mount.accessor.starts_with(accessor_prefix));
            assert!(is_key_store(&mount.store_in(&NamespacePath::root()).store));
            assert_eq!(
                serde_json::from_slice::<Value>(&mount.write()).unwrap()["engine"],
                engine_type.name
            );
            assert!(Mount::read(&mount.write()) == Some(mount));
        }
    }

    #[test]
    #[should_panic(expected = "cannot name a mount type")]
    fn a_built_in_name_cannot_be_registered() {
        static CERT: EngineType = EngineType {
            name: "cert",
            is_login: true,
            has_keys: false,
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
            let mount = Mount::new_built_in(engine, &Namespace::root());
            assert!(mount.uuid.ends_with(uuid_end), "{}", mount.uuid);
            assert_eq!(
                serde_json::from_slice::<Value>(&mount.write()).unwrap()["engine"],
                stored
            );
        }
    }

    #[test]
    fn the_read_window_is_stored_only_if_it_is_set() {
        let mut mount = Mount::new(Engine::KvV2);
        let stored = |mount: &Mount| serde_json::from_slice::<Value>(&mount.write()).unwrap();
        assert_eq!(stored(&mount)["config"].get("repeated_read_window"), None);
        mount.config.repeated_read_window = 60;
        assert_eq!(stored(&mount)["config"]["repeated_read_window"], 60);
        assert!(Mount::read(&mount.write()) == Some(mount));
    }

    #[test]
    fn a_corrupt_record_is_not_taken_for_a_later_engine() {
        assert!(read(&json!({"uuid": "u", "accessor": "a"})).is_none());
        assert!(read(&json!({"uuid": "u", "accessor": "a", "engine": "kv_v2", "config": 1})).is_none());
        let mount = Mount::new(Engine::Approle);
        assert!(Mount::read(&mount.write()) == Some(mount));
    }
}
