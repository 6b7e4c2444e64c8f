//! Copying a secret from another server. `V` is a value: the text that came, or one that is sent.

use base64::{display::Base64Display, engine::general_purpose::STANDARD};
use conclave_audit_retention::OnEnd;
use conclave_types::plaintext::Plaintext;
use serde::{Deserialize, Serialize, Serializer};
use std::collections::BTreeMap;

/// A secret as another server has it. It holds values, so it cannot be printed.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ImportSecret<V> {
    /// The key/value store that it is to lie in, by its path in Vault's API from the root namespace on.
    #[serde(default = "setecs_store")]
    pub mount: String,
    /// Its name there.
    pub secret: String,
    /// What tells its store on the other server from every other. What was copied from one is never replaced from another.
    #[serde(default)]
    pub source: String,
    /// The version that its readers get, if any.
    #[serde(default)]
    pub active: Option<u32>,
    /// What is said of it.
    #[serde(default)]
    pub about: AboutSecret,
    /// All that it has.
    pub versions: Vec<ImportVersion<V>>,
    /// Only compare.
    #[serde(default)]
    pub dry_run: bool,
}

/// One of its versions. A secret may have thousands, so what is not said is left out.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ImportVersion<V> {
    /// From 1 to 4,294,967,295. Without one, of a server that counts none, it is the only version, and its value comes with it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub version: Option<u32>,
    /// When it was written there, in that server's words. Who sends the same once more need not send the value.
    #[serde(default, skip_serializing_if = "is_default")]
    pub written: String,
    /// Whether it can be read there.
    #[serde(default, skip_serializing_if = "is_default")]
    pub state: StateThere,
    /// A string in standard base64. It may be left out until the answer asks for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<V>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub description: String,
    /// When it ends.
    #[serde(default, skip_serializing_if = "is_default")]
    pub expires_ms: Option<u64>,
    /// What that does to it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub on_end: OnEnd,
}

/// What is said of a secret, and the rules for its versions.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct AboutSecret {
    pub description: String,
    pub tags: Vec<String>,
    /// What Scaleway's API calls its type.
    pub kind: String,
    /// Vault's `custom_metadata`.
    pub custom: BTreeMap<String, String>,
    /// How often all this was changed there.
    pub changes: u64,
    /// Whether whoever changes it has to say that.
    pub metadata_check_and_set_required: bool,
    /// How many versions it keeps, where somebody said it.
    pub keep_versions: Option<u32>,
    /// How many it does keep, which its store may decide as well. `None`: all, or nobody knows.
    pub keep_versions_in_force: Option<u32>,
    /// Whether a write has to name the version that it follows.
    pub check_and_set_required: bool,
    /// How long its versions live.
    pub lifetime_ms: Option<u64>,
    /// How often each can be read.
    pub disclosures: Option<u32>,
    /// What the end of either does.
    pub on_end: OnEnd,
    /// Whether it cannot be deleted.
    pub protected: bool,
}

/// What a version is able to do on the other server.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum StateThere {
    /// It can be read.
    #[default]
    Enabled,
    /// It cannot until somebody enables it. Of this, a deleted and a destroyed one only the number is copied.
    Disabled,
    /// It cannot until somebody undeletes it.
    Deleted,
    /// The same, and its value comes all the same. It is made with that, and is deleted here too.
    Recoverable,
    /// Its value is gone.
    Destroyed,
}

/// What came of it. The secret is whole once nothing is missing or unsure.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
pub struct SecretImported {
    /// The versions that were made now.
    pub made: Vec<u32>,
    /// Whether anything else was changed.
    pub changed: bool,
    /// Versions that are not here yet, in the order in which their values are wanted.
    pub missing: Vec<u32>,
    /// Versions that are here and were not compared to the end. The values of those that can be read there are wanted.
    pub unsure: Vec<u32>,
    /// Versions of which the number alone could be copied, for nobody can read them there now.
    pub only_numbers: Vec<u32>,
    /// What is not the same here. Where there is any nothing was done.
    pub differences: Vec<String>,
}

/// A value, to be sent.
pub struct InBase64(pub Plaintext);

impl Serialize for InBase64 {
    /// Without a copy in between.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&Base64Display::new(self.0.as_bytes(), &STANDARD))
    }
}

fn setecs_store() -> String {
    "secret".to_owned()
}

fn is_default<T: Default + PartialEq>(said: &T) -> bool {
    *said == T::default()
}
