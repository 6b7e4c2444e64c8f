//! The public description of a Shamir seal key: its ID and the digests of its shares. It is stored
//! unencrypted next to the keyring and contains no key material.

use super::{ShamirParameters, Share, scheme, share::Digest};
use crate::Key;
use sha2::{Digest as _, Sha256};

/// Identifies a Shamir seal key and its shares.
#[derive(Clone, PartialEq, Eq)]
pub struct ShamirKeyInfo {
    /// For example `shared-3-of-5-`, followed by a truncated hash of the key.
    id: String,
    parameters: ShamirParameters,
    shares: Vec<Digest>,
}

impl ShamirKeyInfo {
    /// Generates a key and splits it into shares.
    pub fn generate(parameters: ShamirParameters) -> (Self, Key, Vec<Share>) {
        let key = Key::random();
        let shares = scheme::split(&key, parameters);
        let key_info = Self {
            id: id(&key, parameters),
            parameters,
            shares: shares.iter().map(Share::digest).collect(),
        };
        (key_info, key, shares)
    }

    /// Rebuilds the description from a stored ID and share digests.
    pub fn read(id: &str, shares: Vec<Digest>) -> Option<Self> {
        let parameters = parameters_from_id(id)?;
        let id = id.to_owned();
        (shares.len() == usize::from(parameters.shares())).then_some(Self {
            id,
            parameters,
            shares,
        })
    }

    /// The seal key's ID.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The number of shares and the threshold.
    pub fn sharing(&self) -> ShamirParameters {
        self.parameters
    }

    /// The digests of the shares, in order.
    pub fn share_digests(&self) -> &[Digest] {
        &self.shares
    }

    /// Whether the share belongs to this key.
    pub fn contains(&self, share: &Share) -> bool {
        self.shares.contains(&share.digest())
    }

    /// Combines shares into the key. Returns `None` if the result does not match the ID, so a wrong key is
    /// never used.
    pub fn combine(&self, shares: &[Share]) -> Option<Key> {
        let key = scheme::combine(shares);
        (id(&key, self.parameters) == self.id).then_some(key)
    }
}

/// Parses the number of shares and the threshold from a seal key's ID. Returns `None` if it is not a Shamir
/// key.
pub(crate) fn parameters_from_id(id: &str) -> Option<ShamirParameters> {
    let mut parts = id.strip_prefix("shared-")?.splitn(4, '-');
    let threshold = parts.next()?.parse().ok()?;
    let shares = parts
        .next()
        .filter(|part| *part == "of")
        .and_then(|_| parts.next())?;
    let parameters = ShamirParameters::new(shares.parse().ok()?, threshold).ok()?;
    parts.next().map(|_| parameters)
}

fn id(key: &Key, parameters: ShamirParameters) -> String {
    let hash = Sha256::new_with_prefix(b"conclave shared seal key id 1\0").chain_update(key.as_bytes());
    let hash = hex::encode(&hash.finalize()[..8]);
    format!(
        "shared-{}-of-{}-{hash}",
        parameters.threshold(),
        parameters.shares()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_contains_the_threshold_and_share_count() {
        let sharing = ShamirParameters::new(5, 3).unwrap();
        let (dealt, key, _) = ShamirKeyInfo::generate(sharing);
        assert!(dealt.id().starts_with("shared-3-of-5-"), "{}", dealt.id());
        assert_eq!(parameters_from_id(dealt.id()), Some(sharing));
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
            assert_eq!(parameters_from_id(none), None, "{none}");
        }
    }

    #[test]
    fn foreign_and_modified_shares_are_detected_immediately() {
        let sharing = ShamirParameters::new(3, 2).unwrap();
        let (dealt, key, shares) = ShamirKeyInfo::generate(sharing);
        let (_, _, others) = ShamirKeyInfo::generate(sharing);
        assert!(
            shares.iter().all(|share| dealt.contains(share))
                && !others.iter().any(|share| dealt.contains(share))
        );
        for at in 0..Share::BYTES {
            let mut changed = *shares[0].as_bytes();
            changed[at] ^= 1;
            assert!(!dealt.contains(&Share::read(&changed).unwrap()), "byte {at}");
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
