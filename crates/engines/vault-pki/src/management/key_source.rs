//! The key of a root or of a certificate request: a new one, or one that the mount has.

use crate::{
    authority::{
        Authority, CaKey, DEFAULT_REFERENCE, Edit,
        private_keys::{self, Origin},
        reservations,
    },
    errors::key_error,
    fields::{bits, reference, text},
    scope::Scope,
};
use conclave_key_algorithms::{KeyMaterial, KeySpec, SlowPool};
use conclave_service::keys::Key;
use conclave_vault::{
    errors::{VaultError, invalid},
    fields::{Field, Fields, Kind, field},
};
use conclave_x509::{KeyKind, SubjectKey};

pub(super) const KEY_TYPE: Field = field("key_type", Kind::Text, "The new key's algorithm.")
    .default_json("\"rsa\"")
    .one_of(&["rsa", "ec", "ed25519"]);
pub(super) const KEY_BITS: Field = field(
    "key_bits",
    Kind::Integer,
    "The new key's size. RSA: 2048 (the default), 3072, 4096 or 8192. EC: 224, 256 (the default), 384 or 521.",
);
pub(super) const KEY_NAME: Field = field("key_name", Kind::Text, "A name for the key, unique in the mount.");
pub(super) const KEY_REF: Field = field(
    "key_ref",
    Kind::Text,
    "The name or ID of the key, if an existing one is used.",
)
.default_json("\"default\"");
pub(super) const MANAGED_KEY_NAME: Field = field("managed_key_name", Kind::Text, NO_MANAGED_KEYS).rejected();
pub(super) const MANAGED_KEY_ID: Field = field("managed_key_id", Kind::Text, NO_MANAGED_KEYS).rejected();

const NO_MANAGED_KEYS: &str = "Only Vault Enterprise has managed keys in a KMS or HSM.";

/// Where a path says that the key comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum KeySource {
    Internal,
    /// It is new, and the response has it.
    Exported,
    Existing,
}

/// A key that a request has generated or selected. A generated one is not stored yet.
pub(super) enum ChosenKey {
    New {
        material: Box<KeyMaterial>,
        name: String,
    },
    Existing(CaKey),
}

/// A key that is stored, although the record may not list it yet.
pub(super) struct StoredKey {
    pub(super) key: CaKey,
    source: KeySource,
}

impl KeySource {
    /// Parses the last segment of a path.
    pub(super) fn from_path(path: &str) -> Result<Self, VaultError> {
        match path.rsplit('/').next().unwrap_or_default() {
            "internal" => Ok(Self::Internal),
            "exported" => Ok(Self::Exported),
            "existing" => Ok(Self::Existing),
            "kms" => Err(invalid(format!(
                "the type kms is not supported. {NO_MANAGED_KEYS}"
            ))),
            _ => Err(invalid(
                r#"the path must end in "internal", "exported" or "existing""#,
            )),
        }
    }

    /// Generates or selects the key. Generating can take seconds, so the name is checked first.
    pub(super) async fn choose(
        self,
        authority: &Authority,
        fields: &Fields,
    ) -> Result<ChosenKey, VaultError> {
        if self == Self::Existing {
            if !text(fields, &KEY_TYPE)?.is_empty() || bits(fields, &KEY_BITS)? != 0 {
                return Err(invalid("key_type and key_bits cannot be set for an existing key"));
            }
            // Vault's 400 for a missing key is final, although other errors of these routes are retried.
            let key = authority.key(&reference(fields, &KEY_REF)?);
            let key = key.map_err(|error| invalid(error.message()))?;
            return Ok(ChosenKey::Existing(key.clone()));
        }
        let name = text(fields, &KEY_NAME)?.trim().to_owned();
        authority.check_room_for_key(&name)?;
        let kind = match text(fields, &KEY_TYPE)?.as_str() {
            "" => KeyKind::Rsa,
            kind => KeyKind::parse(kind).map_err(key_error)?,
        };
        let key_type = kind.key_type(bits(fields, &KEY_BITS)?).map_err(key_error)?;
        let material = SlowPool::shared().generate(KeySpec::of(key_type)).await;
        let material = Box::new(material.map_err(key_error)?);
        Ok(ChosenKey::New { material, name })
    }

    /// The warning about a field that does not apply to this source.
    pub(super) fn warning(self, fields: &Fields) -> Result<Option<String>, VaultError> {
        Ok(if self == Self::Existing {
            let has_name = !text(fields, &KEY_NAME)?.is_empty();
            has_name.then(|| "key_name has no effect on an existing key. Rename it at key/REF.".to_owned())
        } else {
            let has_reference = reference(fields, &KEY_REF)? != DEFAULT_REFERENCE;
            has_reference
                .then(|| "key_ref has no effect: a new key was generated. Use the type existing.".to_owned())
        })
    }
}

impl ChosenKey {
    pub(super) fn public_key(&self) -> Result<SubjectKey, VaultError> {
        match self {
            Self::New { material, .. } => SubjectKey::of(material).map_err(key_error),
            Self::Existing(key) => Ok(key.public_key.clone()),
        }
    }

    /// Stores a new key, so that its uses are audited like those of any other.
    pub(super) async fn store(self, scope: Scope<'_>, source: KeySource) -> Result<StoredKey, VaultError> {
        let key = match self {
            Self::New { material, name } => {
                // The record's change would be rejected too, but only after the key was stored and used.
                let public_key = SubjectKey::of(&material).map_err(key_error)?;
                reservations::id_for(scope, &public_key, None).await?;
                private_keys::store(scope, &material, &name, Origin::Generated, None).await?
            }
            Self::Existing(key) => key,
        };
        Ok(StoredKey { key, source })
    }
}

impl StoredKey {
    pub(super) fn is_new(&self) -> bool {
        self.source != KeySource::Existing
    }

    /// The private key, for an audited use.
    pub(super) async fn find(&self, scope: Scope<'_>) -> Result<Key, VaultError> {
        let key = private_keys::find(scope, &self.key.id).await?;
        key.ok_or_else(|| invalid(format!("key {} has been deleted", self.key.id)))
    }

    /// The private key for the response, if the path asks for it.
    pub(super) async fn export(&self, scope: Scope<'_>) -> Result<Option<KeyMaterial>, VaultError> {
        if self.source != KeySource::Exported {
            return Ok(None);
        }
        private_keys::export(scope, &self.key.id).await.map(Some)
    }

    /// Adds a new key to the record, or checks that it still has an existing one.
    pub(super) fn add_to(&self, edit: &mut Edit) -> Result<(), VaultError> {
        if self.is_new() {
            edit.add_key(&self.key)
        } else {
            edit.key(&self.key.id).map(drop)
        }
    }

    /// Passes on the result of the request, and deletes a new key if the request was rejected.
    pub(super) async fn settle<T>(
        &self,
        scope: Scope<'_>,
        result: Result<T, VaultError>,
    ) -> Result<T, VaultError> {
        if self.is_new() {
            private_keys::discard_if_rejected(scope, &self.key.id, result).await
        } else {
            result
        }
    }
}
