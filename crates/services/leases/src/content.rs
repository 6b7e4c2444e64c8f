//! Encrypts and decrypts the content of a lease.
//!
//! The ciphertext also has a copy of the lease's unencrypted fields. An attacker with a node certificate but
//! no keys could forge those fields, so a lease is rejected if the two differ.

use super::{LeaseContent, path_index::handle_key};
use conclave_cluster::{
    command::{LeaseView, Operation},
    model::{Ciphertext, LeaseId, NameHmac},
};
use conclave_seal::Keyring;
use conclave_types::plaintext;
use serde::{Deserialize, Serialize};

/// The copy of the unencrypted fields.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct UnencryptedFields {
    pub(super) parent: Option<LeaseId>,
    /// The maximum TTL, counted from creation.
    pub(super) last_ms: Option<u64>,
    pub(super) uses: Option<u32>,
    pub(super) sealed_at_index: u64,
}

/// The JSON that is encrypted.
#[derive(Serialize, Deserialize)]
struct Envelope<T> {
    /// Incremented when older versions would misread the content.
    format: u32,
    handle: String,
    clear: UnencryptedFields,
    content: T,
}

const FORMAT: u32 = 1;

/// Why an existing lease cannot be used. No message includes its content.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum ContentError {
    #[error("a lease's content cannot be parsed")]
    Malformed,
    #[error("a lease's content has a format that only later versions of Conclave read")]
    Later,
    #[error("a lease's unencrypted fields do not match its encrypted content")]
    OtherInClear,
}

/// Encrypts the content of a lease.
pub(super) fn encrypt<T: LeaseContent>(
    keyring: &Keyring,
    lease: LeaseId,
    store: NameHmac,
    handle: &str,
    clear: &UnencryptedFields,
    content: &T,
) -> Ciphertext {
    let envelope = Envelope {
        format: FORMAT,
        handle: handle.to_owned(),
        clear: clear.clone(),
        content,
    };
    keyring.encrypt_lease(lease.0, store, &plaintext::json(&envelope))
}

/// Builds the operation that replaces a lease's content, unless it has changed since `view`.
pub(super) fn replace_operation<T: LeaseContent>(
    keyring: &Keyring,
    view: &LeaseView,
    handle: &str,
    content: &T,
) -> Operation {
    Operation::Refill {
        lease: view.lease,
        content: encrypt(
            keyring,
            view.lease,
            view.store,
            handle,
            &UnencryptedFields::from_view(view),
            content,
        ),
        at_revision: view.revision,
    }
}

/// Parses decrypted content and checks it against the unencrypted fields. Returns the handle too.
pub(super) fn parse<T: LeaseContent>(
    keyring: &Keyring,
    view: &LeaseView,
    json: &[u8],
) -> Result<(String, UnencryptedFields, T), ContentError> {
    #[derive(Deserialize)]
    struct Format {
        format: u32,
    }
    let envelope: Envelope<T> = match serde_json::from_slice(json) {
        Ok(envelope) => envelope,
        Err(_) => {
            let format = serde_json::from_slice(json).map(|Format { format }| format);
            return Err(match format {
                Ok(format) if format > FORMAT => ContentError::Later,
                _ => ContentError::Malformed,
            });
        }
    };
    if envelope.format > FORMAT {
        return Err(ContentError::Later);
    }
    if !envelope.clear.matches(view) || handle_key::<T>(keyring, view.store, &envelope.handle) != view.handle
    {
        return Err(ContentError::OtherInClear);
    }
    Ok((envelope.handle, envelope.clear, envelope.content))
}

impl UnencryptedFields {
    /// Copies the unencrypted fields of an existing lease, for its new content.
    fn from_view(view: &LeaseView) -> Self {
        Self {
            parent: view.parent,
            last_ms: view.last_ms.map(|last_ms| last_ms.saturating_sub(view.made_ms)),
            uses: view.uses_left,
            sealed_at_index: view.sealed_at_index,
        }
    }

    /// Whether the lease's unencrypted fields match. It may have fewer uses left.
    pub(super) fn matches(&self, view: &LeaseView) -> bool {
        let uses_fit = match (self.uses, view.uses_left) {
            (None, None) => true,
            (Some(uses), Some(remaining_uses)) => remaining_uses <= uses,
            _ => false,
        };
        let last_ms = self.last_ms.map(|last_ms| view.made_ms.saturating_add(last_ms));
        uses_fit
            && self.parent == view.parent
            && last_ms == view.last_ms
            && self.sealed_at_index == view.sealed_at_index
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Serialize, Deserialize, PartialEq, Debug)]
    struct Note(String);

    impl LeaseContent for Note {
        const KIND: &'static str = "note";
    }

    const LEASE: LeaseId = LeaseId([7; 16]);
    const STORE: NameHmac = NameHmac([8; 16]);

    fn unencrypted_fields() -> UnencryptedFields {
        UnencryptedFields {
            parent: Some(LeaseId([1; 16])),
            last_ms: Some(500),
            uses: Some(3),
            sealed_at_index: 9,
        }
    }

    fn view(keyring: &Keyring) -> LeaseView {
        LeaseView {
            lease: LEASE,
            store: STORE,
            handle: keyring.lease_handle(STORE, "h"),
            parent: Some(LeaseId([1; 16])),
            depth: 1,
            made_ms: 1_000,
            sealed_at_index: 9,
            ends_ms: Some(1_100),
            last_ms: Some(1_500),
            uses_left: Some(3),
            revision: 1,
            content: Ciphertext::nothing(),
            is_living: true,
        }
    }

    #[test]
    fn tampered_unencrypted_fields_are_detected() {
        let keyring = Keyring::generate();
        let sealed = encrypt(
            &keyring,
            LEASE,
            STORE,
            "h",
            &unencrypted_fields(),
            &Note("n".to_owned()),
        );
        let json = keyring.decrypt_lease(LEASE.0, STORE, &sealed).unwrap();
        let read = |view: &LeaseView| parse::<Note>(&keyring, view, &json);
        let view = view(&keyring);
        for living_on in [
            view.clone(),
            LeaseView {
                ends_ms: Some(1_400),
                uses_left: Some(1),
                ..view.clone()
            },
        ] {
            let (handle, _, content) = read(&living_on).unwrap();
            assert_eq!((handle.as_str(), content), ("h", Note("n".to_owned())));
        }
        for changed in [
            LeaseView {
                parent: None,
                ..view.clone()
            },
            LeaseView {
                last_ms: None,
                ..view.clone()
            },
            LeaseView {
                last_ms: Some(1_501),
                ..view.clone()
            },
            LeaseView {
                uses_left: None,
                ..view.clone()
            },
            LeaseView {
                uses_left: Some(4),
                ..view.clone()
            },
            LeaseView {
                sealed_at_index: 10,
                ..view.clone()
            },
            LeaseView {
                handle: keyring.lease_handle(STORE, "other"),
                ..view.clone()
            },
        ] {
            assert_eq!(read(&changed), Err(ContentError::OtherInClear), "{changed:?}");
        }
        // The content cannot be moved to another lease or store.
        assert!(keyring.decrypt_lease([6; 16], STORE, &sealed).is_err());
        assert!(
            keyring
                .decrypt_lease(LEASE.0, NameHmac([6; 16]), &sealed)
                .is_err()
        );
    }

    #[test]
    fn a_newer_format_is_distinguished_from_corruption() {
        let keyring = Keyring::generate();
        let read = |json: &str| parse::<Note>(&keyring, &view(&keyring), json.as_bytes()).err();
        assert_eq!(read(r#"{"format":2,"content":[]}"#), Some(ContentError::Later));
        for damaged in ["", "[]", r#"{"format":1}"#] {
            assert_eq!(read(damaged), Some(ContentError::Malformed), "{damaged}");
        }
    }
}
