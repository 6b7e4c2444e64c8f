//! Identifiers for unit tests.

use crate::model::{NameHmac, NameKey, SecretId, Version};

pub(crate) fn id(byte: u8) -> SecretId {
    SecretId([byte; 16])
}

pub(crate) fn name_key(byte: u8) -> NameKey {
    NameKey {
        namespace: NameHmac([1; 16]),
        store: NameHmac([2; 16]),
        name: NameHmac([byte; 16]),
    }
}

pub(crate) fn version(number: u32) -> Version {
    Version::new(number).expect("not 0")
}
