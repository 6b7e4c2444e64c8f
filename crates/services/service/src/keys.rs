//! The keys of secrets engines, re-exported from [`conclave_operations::keys`].

pub use conclave_operations::keys::{
    DeletedKey, DescribedUse, KEY_RECOVERY_PERIOD, KEY_VERSIONS_MAX, Key, KeyChange, KeyMaterial, KeyRecord,
    KeyVersion, NewKey, NewKeyVersion, VersionUse, key_of_secret,
};
