//! The state machine's identifiers. None reveals a principal or a secret's name without the API layer's keys.

use serde::{Deserialize, Serialize};
use std::{fmt, num::NonZeroU32};

macro_rules! identifier_of_16_bytes {
    ($(#[$documentation:meta])* $name:ident) => {
        $(#[$documentation])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub struct $name(#[serde(with = "serde_bytes")] pub [u8; 16]);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({})"), self)
            }
        }
    };
}

identifier_of_16_bytes!(
    /// The HMAC of a name (of a namespace, mount, secret or principal), computed by the API layer. Not a
    /// Vault token.
    NameHmac
);
identifier_of_16_bytes!(
    /// A secret's immutable ID, chosen at random by the node that creates it.
    SecretId
);
identifier_of_16_bytes!(
    /// The random ID of one ciphertext; part of its associated data.
    ValueId
);
identifier_of_16_bytes!(
    /// A proposal's random ID, which stays the same across retries.
    ProposalId
);
identifier_of_16_bytes!(
    /// A lease's ID: a keyed digest of the credential, computed by the API layer.
    LeaseId
);

impl NameHmac {
    /// Placeholder for an absent part of a name key, such as the name in an audit entry about a whole mount.
    pub const NONE: Self = Self([0; 16]);

    /// The namespace of Conclave's own records, such as the keyring. It is a constant, because no HMAC key
    /// exists before the keyring is read.
    pub const SYSTEM_NAMESPACE: Self = Self(*b"conclave/system/");
    /// The store of revoked certificates in the system namespace.
    pub const REVOKED_CERTIFICATES: Self = Self(*b"revoked-certs...");
    /// The store of the nodes' audit checkpoint signatures in the system namespace.
    pub const AUDIT_SIGNATURES: Self = Self(*b"audit-signatures");

    /// How the stores of engine records start. No other store does, because those are keyed digests.
    pub const ENGINE_RECORDS_PREFIX: [u8; 6] = *b"engine";
    /// The last byte of the store of a mount's ACME accounts.
    pub const ACME_ACCOUNT_KIND: u8 = 32;
    /// The same for the index of those accounts by key.
    pub const ACME_KEY_INDEX_KIND: u8 = 33;
    /// The same for unused ACME binding keys.
    pub const ACME_BINDING_KIND: u8 = 34;

    /// Whether this lease store holds the records of a secrets engine, such as certificates and revocations. Restores and
    /// recoveries keep them (rule 18).
    pub fn holds_engine_records(self) -> bool {
        self.0.starts_with(&Self::ENGINE_RECORDS_PREFIX)
    }
}

impl LeaseId {
    const UNAUDITED_PREFIX: [u8; 8] = *b"no-audit";

    /// Returns the ID of a lease that may be granted, renewed and revoked without audit entries, from state
    /// machine version 9 on. No credential can have such an ID, because a credential's ID is a keyed digest.
    pub fn unaudited(random: [u8; 8]) -> Self {
        let mut id = [0; 16];
        id[..8].copy_from_slice(&Self::UNAUDITED_PREFIX);
        id[8..].copy_from_slice(&random);
        Self(id)
    }

    /// Whether the ID was created by [`Self::unaudited`].
    pub fn is_unaudited(self) -> bool {
        self.0.starts_with(&Self::UNAUDITED_PREFIX)
    }
}

/// A name key: the HMACs of a secret's namespace, store and name. It is a blind index that points to the
/// secret's ID.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct NameKey {
    /// HMAC of the namespace's path.
    pub namespace: NameHmac,
    /// HMAC of the store's name within the namespace.
    pub store: NameHmac,
    /// HMAC of the secret's name within the store.
    pub name: NameHmac,
}

impl NameKey {
    /// The keyring's name key.
    pub const KEYRING: Self = Self {
        namespace: NameHmac::SYSTEM_NAMESPACE,
        store: NameHmac(*b"seal............"),
        name: NameHmac(*b"keyring........."),
    };

    /// Encodes the name key as a database key.
    pub fn to_key(self) -> [u8; 48] {
        let mut key = [0; 48];
        key[..16].copy_from_slice(&self.namespace.0);
        key[16..32].copy_from_slice(&self.store.0);
        key[32..].copy_from_slice(&self.name.0);
        key
    }

    /// The inverse of [`Self::to_key`].
    pub fn from_key(key: [u8; 48]) -> Self {
        let part = |from: usize| {
            let bytes = key[from..from + 16].try_into();
            NameHmac(bytes.expect("the slice has 16 bytes"))
        };
        Self {
            namespace: part(0),
            store: part(16),
            name: part(32),
        }
    }
}

/// A version's number: 1 to 2^32 − 1.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Version(NonZeroU32);

impl Version {
    /// The first number.
    pub const FIRST: Self = Self(NonZeroU32::MIN);
    /// The last number; a put beyond it is rejected.
    pub const LAST: Self = Self(NonZeroU32::MAX);

    /// `None` for 0, which is no version.
    pub fn new(number: u32) -> Option<Self> {
        NonZeroU32::new(number).map(Self)
    }

    /// The number.
    pub fn get(self) -> u32 {
        self.0.get()
    }

    /// The number after this one, unless this is the last.
    pub fn next(self) -> Option<Self> {
        self.get().checked_add(1).and_then(Self::new)
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}
