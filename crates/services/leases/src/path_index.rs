//! An index of leases by the path that issued them.
//!
//! The state machine orders the leases of a store by a 128-bit handle key. For most leases that key is a keyed digest of
//! the handle. The key of an indexed lease has three parts:
//!
//! ```text
//! | group digest: 48 bits | subgroup digest: 48 bits | handle digest: 32 bits |
//! ```
//!
//! So the leases of a group, such as all logins at one mount, are adjacent, and a [scan](super::PathScan) can decrypt one
//! of them and skip the rest. The index needs no rows of its own and cannot become inconsistent.
//!
//! The first two parts are the lease's *position*. The handle ends in the position, so that the key can be computed from
//! the handle alone. Leases issued before state machine version 9 have plain keys, and a scan decrypts each of them.

use super::{
    LeaseContent, Leases,
    random_text::{ALPHABET, random_characters},
};
use conclave_cluster::model::NameHmac;
use conclave_operations::operations::OperationError;
use conclave_seal::Keyring;
use conclave_types::name::NamespacePath;
use zeroize::Zeroizing;

/// The low bits of a key in which the leases of one subgroup differ.
const SUBGROUP_MASK: u128 = (1 << 32) - 1;
/// The low bits of a key in which the leases of one group differ.
const GROUP_MASK: u128 = (1 << 80) - 1;

/// The random start of an indexed handle: 95 bits.
const RANDOM_CHARACTERS: usize = 16;
/// The hexadecimal position that follows it.
const POSITION_CHARACTERS: usize = 24;

/// Content of leases that are indexed by path. Such a type also sets [`LeaseContent::IS_INDEXED`].
pub trait PathIndexed: LeaseContent {
    /// Whether a lease's subgroup is named after the path segment that follows its stem.
    const IS_SPLIT_BY_SEGMENT: bool;

    /// The path that issued the lease, without a trailing slash.
    fn path(&self) -> &str;

    /// The leading segments of the path that all leases of its group share, without a trailing slash.
    fn stem(&self) -> &str;
}

/// The position of a lease in the index.
pub struct Subgroup {
    /// The group's name. All leases of a group must have the same [stem](PathIndexed::stem).
    pub group: String,
    /// The subgroup's name within the group.
    pub name: String,
}

impl Subgroup {
    /// The subgroup of a lease whose kind is [split by segment](PathIndexed::IS_SPLIT_BY_SEGMENT).
    pub fn by_segment(content: &impl PathIndexed) -> Self {
        let rest = content.path().strip_prefix(content.stem()).unwrap_or_default();
        Self {
            group: content.stem().to_owned(),
            name: rest.split('/').nth(1).unwrap_or_default().to_owned(),
        }
    }

    /// The keys of its leases.
    pub(super) fn keys(&self, keyring: &Keyring, store: NameHmac) -> KeySpan {
        let digest = key_to_number(keyring.lease_handle(store, &format!("group {}", self.group)));
        KeySpan::group_of(digest).subgroup(keyring, store, &self.name)
    }
}

/// The handle keys of a group or a subgroup, both ends included.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct KeySpan {
    pub(super) first: u128,
    pub(super) last: u128,
}

impl KeySpan {
    pub(super) fn group_of(key: u128) -> Self {
        Self {
            first: key & !GROUP_MASK,
            last: key | GROUP_MASK,
        }
    }

    pub(super) fn subgroup_of(key: u128) -> Self {
        Self {
            first: key & !SUBGROUP_MASK,
            last: key | SUBGROUP_MASK,
        }
    }

    /// The subgroup of this group that has the given name.
    pub(super) fn subgroup(self, keyring: &Keyring, store: NameHmac, name: &str) -> Self {
        let digest = keyring.lease_handle(store, &format!("subgroup {:032x} {name}", self.first));
        Self::subgroup_of(self.first | (key_to_number(digest) & GROUP_MASK))
    }

    /// The key after which a read of this span starts. `None`: the start of the store.
    pub(super) fn before(self) -> Option<NameHmac> {
        self.first.checked_sub(1).map(number_to_key)
    }
}

pub(super) fn key_to_number(key: NameHmac) -> u128 {
    u128::from_be_bytes(key.0)
}

pub(super) fn number_to_key(number: u128) -> NameHmac {
    NameHmac(number.to_be_bytes())
}

/// The subgroup that a handle names. `None`: the lease is not indexed.
pub(super) fn subgroup_in<T: LeaseContent>(handle: &str) -> Option<KeySpan> {
    if !T::IS_INDEXED || handle.len() != RANDOM_CHARACTERS + POSITION_CHARACTERS {
        return None;
    }
    let position = u128::from_str_radix(handle.get(RANDOM_CHARACTERS..)?, 16).ok()?;
    Some(KeySpan::subgroup_of(position << SUBGROUP_MASK.count_ones()))
}

/// The key under which the state machine stores a handle.
pub(super) fn handle_key<T: LeaseContent>(keyring: &Keyring, store: NameHmac, handle: &str) -> NameHmac {
    let digest = keyring.lease_handle(store, handle);
    match subgroup_in::<T>(handle) {
        Some(subgroup) => number_to_key(subgroup.first | (key_to_number(digest) & SUBGROUP_MASK)),
        None => digest,
    }
}

fn random_handle(subgroup: KeySpan) -> Zeroizing<String> {
    let position = subgroup.first >> SUBGROUP_MASK.count_ones();
    let random = random_characters(ALPHABET, RANDOM_CHARACTERS);
    Zeroizing::new(format!("{}{position:0POSITION_CHARACTERS$x}", random.as_str()))
}

impl Leases {
    /// The handle for a lease that [`Self::granting`] is to add to the index. It needs state machine version 9.
    pub fn indexed_handle<T: PathIndexed>(
        &self,
        keyring: &Keyring,
        (namespace, subgroup): (&NamespacePath, &Subgroup),
    ) -> Result<Zeroizing<String>, OperationError> {
        let store = keyring.lease_store(T::KIND, namespace);
        self.unused_handle::<T>(keyring, store, subgroup.keys(keyring, store))
    }

    /// A new handle in a subgroup. Only 32 bits of its key are random, so in a large subgroup a key can be taken.
    pub(super) fn unused_handle<T: LeaseContent>(
        &self,
        keyring: &Keyring,
        store: NameHmac,
        subgroup: KeySpan,
    ) -> Result<Zeroizing<String>, OperationError> {
        const ATTEMPTS: usize = 16;
        let view = self.cluster.view();
        for _ in 0..ATTEMPTS {
            let handle = random_handle(subgroup);
            let key = handle_key::<T>(keyring, store, &handle);
            if view.lease_by_handle(store, key, 0)?.is_none() {
                return Ok(handle);
            }
        }
        Err(OperationError::Overloaded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Anchor, LeaseIdentifiers, Token as VaultToken};

    const STORE: NameHmac = NameHmac([8; 16]);

    fn keys(keyring: &Keyring, path: &str) -> KeySpan {
        let token = VaultToken {
            path: path.to_owned(),
            ..VaultToken::default()
        };
        Subgroup::by_segment(&token).keys(keyring, STORE)
    }

    #[test]
    fn a_handle_maps_to_a_key_in_its_subgroup() {
        let keyring = Keyring::generate();
        let subgroup = keys(&keyring, "auth/token/create/ci");
        let key_of = |handle: &str| key_to_number(handle_key::<VaultToken>(&keyring, STORE, handle));
        let (one, other) = (random_handle(subgroup), random_handle(subgroup));
        assert_ne!(key_of(&one), key_of(&other));
        for handle in [one, other] {
            assert_eq!(KeySpan::subgroup_of(key_of(&handle)), subgroup);
            assert!(handle.chars().all(|character| character.is_ascii_alphanumeric()));
        }
    }

    #[test]
    fn other_handles_keep_their_plain_keys() {
        let keyring = Keyring::generate();
        let unindexed = LeaseIdentifiers::random("").handle;
        for handle in [unindexed.as_str(), "", &"z".repeat(40), &"é".repeat(20)] {
            let key = handle_key::<VaultToken>(&keyring, STORE, handle);
            assert_eq!(key, keyring.lease_handle(STORE, handle), "{handle}");
        }
        let of_another_kind = "0".repeat(40);
        assert_eq!(
            handle_key::<Anchor>(&keyring, STORE, &of_another_kind),
            keyring.lease_handle(STORE, &of_another_kind)
        );
    }

    #[test]
    fn paths_with_one_stem_share_a_group() {
        let keyring = Keyring::generate();
        let group = |path| KeySpan::group_of(keys(&keyring, path).first);
        assert_eq!(group("auth/token/create"), group("auth/token/create/ci/v1"));
        assert_eq!(group("auth/a/b/login/ada"), group("auth/a/b/login/bob"));
        assert_ne!(group("auth/a/b/login/ada"), group("auth/a/c/login/ada"));
        let of_role = keys(&keyring, "auth/token/create/ci");
        assert_eq!(of_role, keys(&keyring, "auth/token/create/ci/v1"));
        assert_ne!(of_role, keys(&keyring, "auth/token/create/cd"));
    }
}
