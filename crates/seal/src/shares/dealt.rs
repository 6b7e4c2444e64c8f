//! A seal key that was dealt in shares, and by what it and they are known. All of this stands in clear beside the stored
//! keyring, and opens nothing.

use super::{Share, Sharing, scheme, share::Digest};
use crate::Key;
use sha2::{Digest as _, Sha256};

/// A key that was dealt, without the key.
#[derive(Clone, PartialEq, Eq)]
pub struct DealtKey {
    /// Says how it was dealt: `shared-3-of-5-`, and the beginning of a hash of the key.
    id: String,
    sharing: Sharing,
    shares: Vec<Digest>,
}

impl DealtKey {
    /// Makes a key and deals it.
    pub fn deal(sharing: Sharing) -> (Self, Key, Vec<Share>) {
        let key = Key::random();
        let shares = scheme::split(&key, sharing);
        let dealt = Self {
            id: id(&key, sharing),
            sharing,
            shares: shares.iter().map(Share::digest).collect(),
        };
        (dealt, key, shares)
    }

    /// The one with this id, of whose shares these are the digests.
    pub fn read(id: &str, shares: Vec<Digest>) -> Option<Self> {
        let sharing = sharing_of(id)?;
        let id = id.to_owned();
        (shares.len() == usize::from(sharing.shares())).then_some(Self { id, sharing, shares })
    }

    /// Names it as the seal key of a keyring.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// How it was dealt.
    pub fn sharing(&self) -> Sharing {
        self.sharing
    }

    /// By what its shares are known, in their order.
    pub fn share_digests(&self) -> &[Digest] {
        &self.shares
    }

    /// Whether it is one of its shares.
    pub fn has(&self, share: &Share) -> bool {
        self.shares.contains(&share.digest())
    }

    /// What these shares come to, if that is the key: else nothing is ever tried with it.
    pub fn combine(&self, shares: &[Share]) -> Option<Key> {
        let key = scheme::combine(shares);
        (id(&key, self.sharing) == self.id).then_some(key)
    }
}

/// How the seal key with this id was dealt. `None`: it was not.
pub fn sharing_of(id: &str) -> Option<Sharing> {
    let mut parts = id.strip_prefix("shared-")?.splitn(4, '-');
    let threshold = parts.next()?.parse().ok()?;
    let shares = parts.next().filter(|of| *of == "of").and_then(|_| parts.next())?;
    let sharing = Sharing::new(shares.parse().ok()?, threshold).ok()?;
    parts.next().map(|_| sharing)
}

fn id(key: &Key, sharing: Sharing) -> String {
    let hash = Sha256::new_with_prefix(b"conclave shared seal key id 1\0").chain_update(key.as_bytes());
    let hash = hex::encode(&hash.finalize()[..8]);
    format!("shared-{}-of-{}-{hash}", sharing.threshold(), sharing.shares())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn its_id_says_how_it_was_dealt() {
        let sharing = Sharing::new(5, 3).unwrap();
        let (dealt, key, _) = DealtKey::deal(sharing);
        assert!(dealt.id().starts_with("shared-3-of-5-"), "{}", dealt.id());
        assert_eq!(sharing_of(dealt.id()), Some(sharing));
        assert!(
            !dealt
                .id()
                .contains(&format!("{:02x}", key.as_bytes()[0]).repeat(2))
        );
        for none in [
            "7240975d1a3c7cc0",
            "shared",
            "shared-3-of-5",
            "shared-5-of-3-00",
            "shared-3-in-5-00",
        ] {
            assert_eq!(sharing_of(none), None, "{none}");
        }
    }

    #[test]
    fn shares_of_another_key_and_changed_ones_are_known_at_once() {
        let sharing = Sharing::new(3, 2).unwrap();
        let (dealt, key, shares) = DealtKey::deal(sharing);
        let (_, _, others) = DealtKey::deal(sharing);
        assert!(shares.iter().all(|share| dealt.has(share)) && !others.iter().any(|share| dealt.has(share)));
        for at in 0..Share::BYTES {
            let mut changed = *shares[0].as_bytes();
            changed[at] ^= 1;
            assert!(!dealt.has(&Share::read(&changed).unwrap()), "byte {at}");
        }
        assert!(
            dealt
                .combine(&shares[1..])
                .is_some_and(|combined| combined == key)
        );
        let mixed = [shares, others].map(|mut shares| shares.remove(1));
        assert!(dealt.combine(&mixed).is_none());
    }
}
