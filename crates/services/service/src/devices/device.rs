//! The stored record of a device, and the contents of its leases.

use crate::leases::{ApiKey, LeaseContent, random_characters};
use base64::{Engine, prelude::BASE64_STANDARD};
use conclave_catalog::registry::Record;
use conclave_cluster::{model::LeaseId, state::StateView};
use conclave_proto::{Approval, identity::AuditIdentity};
use conclave_types::{audit_details, name::Tags, plaintext};
use serde::{Deserialize, Serialize};
use std::io;
use zeroize::Zeroizing;

/// An enrolled device. New fields must have defaults, so that old records stay readable.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Device {
    /// Its unique name, in lowercase.
    pub name: String,
    /// The kind of host that it reports, such as `linux`.
    pub kind: String,
    /// The tags by which grants can refer to it.
    pub tags: Tags,
    /// Whether it is approved.
    pub approval: Approval,
    /// Whether it expires after a period without requests.
    pub is_ephemeral: bool,
    /// The ID of the auth key that enrolled it.
    pub key: String,
    /// The owner of that key, if it had one.
    pub owner: Option<String>,
    /// State time in milliseconds when it joined.
    pub made_ms: u64,
    /// When its newest certificate expires. `None`: it has had none yet.
    pub expires_ms: Option<u64>,
    /// The lease that reserves its name until the device is removed.
    pub(super) lease: LeaseId,
    /// The liveness lease of an approved ephemeral device.
    pub(super) life: Option<LeaseId>,
}

/// The content of a name lease. Its bearer is built from the auth key and the device's public key, so a
/// repeated join finds the same device.
#[derive(Serialize, Deserialize)]
pub(super) struct NameLease {
    pub(super) device: String,
}

impl LeaseContent for NameLease {
    const KIND: &'static str = audit_details::DEVICE_NAME_INDEX;
}

/// The content of an ephemeral device's liveness lease. No caller has its bearer.
#[derive(Serialize, Deserialize)]
pub(super) struct LivenessLease {}

impl LeaseContent for LivenessLease {
    const KIND: &'static str = audit_details::DEVICE_LEASE;
}

impl Device {
    /// The maximum length of a DNS host name.
    const NAME_BYTES_MAX: usize = 253;
    const KIND_BYTES_MAX: usize = 32;

    /// Its name, its tags and the auth key that enrolled it, for the audit log.
    pub(super) fn audit_identity(&self) -> AuditIdentity {
        let mut identity = AuditIdentity::of_method("device");
        identity.device = Some(self.name.clone());
        identity.tags = self.tags.iter().map(|tag| tag.as_str().to_owned()).collect();
        identity.created_by = Some(AuditIdentity::as_creator(None, &format!("key:{}", self.key)));
        identity
    }

    /// Generates a new device ID.
    pub(super) fn random_id() -> String {
        const ALPHABET: &[u8] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
        format!("n{}", *random_characters(ALPHABET, 16))
    }

    /// Whether the text has the form of a device ID. Other texts are not looked up.
    pub fn is_id(text: &str) -> bool {
        text.len() == 17 && text.starts_with('n') && text.bytes().all(|byte| byte.is_ascii_alphanumeric())
    }

    /// Normalizes a device name. `None`: the name is invalid.
    pub(super) fn normalize_name(raw_name: &str) -> Option<String> {
        // A fully qualified host name may end in a dot.
        let name = raw_name.strip_suffix('.').unwrap_or(raw_name);
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_');
        let are_parts = name.split('.').all(|part| !part.is_empty());
        (name.len() <= Self::NAME_BYTES_MAX && are_parts && name.bytes().all(is_plain))
            .then(|| name.to_ascii_lowercase())
    }

    /// Adds a random suffix to the host part of a name, for an ephemeral device whose name is still taken.
    pub(super) fn with_random_suffix(name: &str) -> String {
        const ALPHABET: &[u8] = b"0123456789abcdefghijklmnopqrstuvwxyz";
        let random = random_characters(ALPHABET, 6);
        let (host, domain) = name.split_at(name.find('.').unwrap_or(name.len()));
        let domain = Some(domain).filter(|domain| domain.len() < Self::NAME_BYTES_MAX / 2);
        let domain = domain.unwrap_or_default();
        let host_bytes_max = Self::NAME_BYTES_MAX - domain.len() - random.len() - 1;
        let host = &host[..host.len().min(host_bytes_max)];
        format!("{host}-{}{domain}", *random)
    }

    /// Whether the text is a valid device kind. It may be empty.
    pub(super) fn is_valid_kind(text: &str) -> bool {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b' ');
        text.len() <= Self::KIND_BYTES_MAX && text.bytes().all(is_plain)
    }

    /// The audit text for an event of this device. It names the auth key too.
    pub(super) fn audit_text(&self, id: &str, event: &str) -> String {
        format!("{} {id} {event} ({} {})", Self::KIND, ApiKey::KIND, self.key)
    }

    /// Whether its grants apply.
    pub fn is_authorized(&self) -> bool {
        self.approval == Approval::Given
    }

    /// Whether it has expired and is only waiting to be removed.
    pub(super) fn has_expired(&self, view: &StateView, now_ms: u64) -> io::Result<bool> {
        if matches!(self.approval, Approval::Awaited { until_ms } if until_ms <= now_ms) {
            return Ok(true);
        }
        let Some(liveness_lease) = self.life else {
            return Ok(false);
        };
        let lease = view.lease(liveness_lease, now_ms)?;
        Ok(lease.is_none_or(|lease| !lease.is_living))
    }

    /// Whether another device may take its name, because this one can no longer authenticate.
    pub(super) fn has_released_name(&self, now_ms: u64) -> bool {
        match self.expires_ms {
            Some(expires_ms) => expires_ms <= now_ms,
            None => matches!(self.approval, Approval::Awaited { until_ms } if until_ms <= now_ms),
        }
    }
}

impl Record for Device {
    const KIND: &'static str = "device";
    const ARE_MANY: bool = true;

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

impl NameLease {
    /// The possible bearers of a name lease, from the auth key and the public key. There are several because
    /// an ended lease keeps its ID for a while: a device that rejoins soon after its deletion uses the next
    /// one.
    pub(super) fn bearers(key: &str, public_key: &[u8]) -> [Zeroizing<String>; 8] {
        std::array::from_fn(|time| Self::bearer(key, public_key, time))
    }

    fn bearer(key: &str, public_key: &[u8], time: usize) -> Zeroizing<String> {
        const PREFIX: &str = "joined with ";
        let public_key = BASE64_STANDARD.encode(public_key);
        let time = time.to_string();
        // Allocate once: a reallocation would leave copies that are not zeroized.
        let bytes = PREFIX.len() + key.len() + public_key.len() + time.len() + 2;
        let mut bearer = Zeroizing::new(String::with_capacity(bytes));
        for part in [PREFIX, key, " ", &public_key, " ", &time] {
            bearer.push_str(part);
        }
        bearer
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn device() -> Device {
        Device {
            name: "build-1".to_owned(),
            kind: "linux".to_owned(),
            tags: Tags::default(),
            approval: Approval::Given,
            is_ephemeral: false,
            key: "k1".to_owned(),
            owner: None,
            made_ms: 1,
            expires_ms: Some(100),
            lease: LeaseId([7; 16]),
            life: None,
        }
    }

    #[test]
    fn names_are_lowercase_host_names() {
        for (raw_name, expected) in [
            ("Build-1", "build-1"),
            ("a.example.", "a.example"),
            ("web_01", "web_01"),
        ] {
            assert_eq!(Device::normalize_name(raw_name).as_deref(), Some(expected));
        }
        let longest = "a".repeat(Device::NAME_BYTES_MAX);
        assert!(Device::normalize_name(&longest).is_some());
        for raw_name in [
            "",
            ".",
            "a..b",
            ".a",
            "a b",
            "a\n",
            "é",
            "a/b",
            "a\0",
            &format!("{longest}a"),
        ] {
            assert_eq!(Device::normalize_name(raw_name), None, "{raw_name:?}");
        }
    }

    #[test]
    fn a_suffixed_name_stays_valid_and_in_its_domain() {
        let longest = format!("{}.example", "a".repeat(245));
        for (name, start, end) in [
            ("ci", "ci-", ""),
            ("ci.example.com", "ci-", ".example.com"),
            (&longest, "aaa", ".example"),
        ] {
            let other = Device::with_random_suffix(name);
            assert!(
                other.starts_with(start) && other.ends_with(end) && other != Device::with_random_suffix(name)
            );
            assert_eq!(Device::normalize_name(&other).as_ref(), Some(&other));
        }
    }

    #[test]
    fn ids_are_alphanumeric_and_unique() {
        let (id, other) = (Device::random_id(), Device::random_id());
        assert!(Device::is_id(&id) && id != other);
        for other in ["", "n", "build-1", "n/../../../../../..", &id[1..]] {
            assert!(!Device::is_id(other), "{other}");
        }
    }

    #[test]
    fn a_name_is_released_when_its_device_cannot_authenticate() {
        assert!(!device().has_released_name(99) && device().has_released_name(100));
        let waiting = Device {
            approval: Approval::Awaited { until_ms: 50 },
            expires_ms: None,
            ..device()
        };
        assert!(!waiting.has_released_name(49) && waiting.has_released_name(50));
    }

    /// Stored records must stay readable.
    #[test]
    fn the_stored_format_is_stable() {
        let written = String::from_utf8(device().write().to_vec()).unwrap();
        assert_eq!(
            written,
            r#"{"name":"build-1","kind":"linux","tags":[],"approval":"given","is_ephemeral":false,"key":"k1","owner":null,"made_ms":1,"expires_ms":100,"lease":[7,7,7,7,7,7,7,7,7,7,7,7,7,7,7,7],"life":null}"#
        );
        assert_eq!(Device::read(written.as_bytes()), Some(device()));
    }

    #[test]
    fn another_key_or_public_key_finds_nothing() {
        let bearer = NameLease::bearer("tskey-auth-a-b", b"k", 0);
        for other in [
            NameLease::bearer("tskey-auth-a-c", b"k", 0),
            NameLease::bearer("tskey-auth-a-b", b"l", 0),
            NameLease::bearer("tskey-auth-a-b", b"k", 1),
        ] {
            assert!(bearer != other);
        }
    }
}
