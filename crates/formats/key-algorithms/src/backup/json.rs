//! The JSON of a backup, as Go writes it. Unknown fields are ignored, and missing ones are zero.

use crate::{
    SecretBytes, SecretText, decode_base64, encode_base64,
    error::{KeyError, Result},
};
use rsa::BoxedUint;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _, ser::Error as _};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use zeroize::Zeroizing;

/// The decimal digits of the largest 4096-bit number.
const DIGIT_LIMIT: usize = 1234;

#[derive(Serialize, Deserialize)]
pub(super) struct Document {
    pub(super) policy: Policy,
    pub(super) archived_keys: Option<Archive>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Policy {
    pub(super) name: String,
    pub(super) key_size: usize,
    pub(super) keys: BTreeMap<u32, Entry>,
    pub(super) derived: bool,
    pub(super) kdf: i64,
    pub(super) convergent_encryption: bool,
    pub(super) convergent_version: i64,
    pub(super) exportable: bool,
    pub(super) min_decryption_version: u32,
    pub(super) min_encryption_version: u32,
    pub(super) latest_version: u32,
    pub(super) archive_version: u32,
    pub(super) archive_min_version: u32,
    pub(super) min_available_version: u32,
    pub(super) deletion_allowed: bool,
    #[serde(rename = "type")]
    pub(super) key_type: Option<i64>,
    pub(super) backup_info: Option<BackupInfo>,
    pub(super) allow_plaintext_backup: bool,
    pub(super) version_template: String,
    /// In nanoseconds.
    pub(super) auto_rotate_period: u64,
    #[serde(rename = "Imported")]
    pub(super) imported: bool,
    #[serde(rename = "AllowImportedKeyRotation")]
    pub(super) allow_rotation: bool,
    /// Only OpenBao has it.
    #[serde(skip_serializing)]
    pub(super) soft_deleted: bool,
}

#[derive(Serialize, Deserialize)]
pub(super) struct BackupInfo {
    pub(super) time: String,
    pub(super) version: u32,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Archive {
    pub(super) keys: Option<Vec<Entry>>,
}

/// One version.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) key: Option<Bytes>,
    pub(super) hmac_key: Option<Bytes>,
    /// RFC 3339.
    #[serde(default)]
    pub(super) time: String,
    /// In seconds. Vault always writes it. Requiring it keeps an array of `{}` from taking 80 times its size in memory.
    pub(super) creation_time: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) ec_x: Option<Integer>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) ec_y: Option<Integer>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) ec_d: Option<Integer>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) rsa_key: Option<Box<RsaPrivateKey>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) rsa_public_key: Option<Box<RsaPublicKey>>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) public_key: String,
    #[serde(default)]
    pub(super) convergent_version: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) certificate_chain: Option<Vec<Bytes>>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct RsaPrivateKey {
    pub(super) n: Integer,
    pub(super) e: Integer,
    pub(super) d: Integer,
    pub(super) primes: [Integer; 2],
    /// Computed again when a backup is read.
    #[serde(skip_deserializing)]
    pub(super) precomputed: Option<RsaPrecomputed>,
}

#[derive(Clone, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct RsaPrecomputed {
    pub(super) dp: Integer,
    pub(super) dq: Integer,
    pub(super) qinv: Integer,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct RsaPublicKey {
    pub(super) n: Integer,
    pub(super) e: Integer,
}

/// Bytes as a base64 string.
#[derive(Clone)]
pub(super) struct Bytes(pub(super) SecretBytes);

impl Serialize for Bytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        serializer.serialize_str(&encode_base64(&self.0))
    }
}

impl<'de> Deserialize<'de> for Bytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        let text = SecretText::new(String::deserialize(deserializer)?);
        decode_base64(&text)
            .map(Self)
            .ok_or_else(|| D::Error::custom("not base64"))
    }
}

/// The text of a JSON number with up to 4096 bits, which `serde_json` would round.
#[derive(Clone)]
pub(super) struct Integer(SecretText);

impl Integer {
    pub(super) fn from_bytes(big_endian: &[u8]) -> Self {
        let integer = Zeroizing::new(BoxedUint::from_be_slice_vartime(big_endian));
        Self(integer.to_string_radix_vartime(10).into())
    }

    /// Big-endian, without leading zeros.
    pub(super) fn to_bytes(&self) -> Result<SecretBytes> {
        let is_plain = self.0.len() <= DIGIT_LIMIT && self.0.bytes().all(|byte| byte.is_ascii_digit());
        let integer = is_plain
            .then(|| BoxedUint::from_str_radix_vartime(&self.0, 10).ok())
            .flatten();
        let integer = Zeroizing::new(integer.ok_or_else(|| {
            KeyError::invalid(
                "a part of the key is not an integer of at most 4096 bits; a JSON tool may have rounded it",
            )
        })?);
        let bytes = Zeroizing::new(integer.to_be_bytes());
        let zeros = bytes.iter().take_while(|byte| **byte == 0).count();
        Ok(SecretBytes::new(bytes[zeros..].into()))
    }
}

impl Serialize for Integer {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        serde_json::from_str::<&RawValue>(&self.0)
            .map_err(S::Error::custom)?
            .serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Integer {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        <&RawValue>::deserialize(deserializer).map(|value| Self(SecretText::new(value.get().into())))
    }
}
