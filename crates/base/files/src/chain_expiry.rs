//! When a certificate stops verifying: at the earliest expiry on its longest-lived path to a root.
//!
//! Paths follow names and key IDs, not signatures, so the result must never be a reason to trust a certificate.

use crate::certificate::{CertificateInfo, seconds_to_ms};
use rustls_pki_types::CertificateDer;

/// How long before an outage a warning starts, unless the certificate is short-lived.
pub const WARNING_MS_MAX: u64 = 30 * 24 * 60 * 60 * 1_000;

/// What places a certificate in a chain. The names are in DER.
#[derive(Clone, Debug, Default)]
pub struct ChainEntry {
    pub subject: Vec<u8>,
    pub issuer: Vec<u8>,
    pub key_id: Option<Vec<u8>>,
    pub issuer_key_id: Option<Vec<u8>>,
    pub not_after_s: i64,
}

/// When a TLS certificate stops verifying.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChainExpiry {
    pub not_after_s: i64,
    /// The subject of the CA that expires then, if that is before the certificate does.
    pub ca: Option<String>,
    lifetime_s: i64,
}

impl ChainEntry {
    /// A CA can sign another of the same name, as when a root certifies its successor. Their key IDs tell them apart.
    pub fn is_root(&self) -> bool {
        self.is_child_of(self)
    }

    pub fn is_child_of(&self, parent: &Self) -> bool {
        let key_ids = self.issuer_key_id.as_ref().zip(parent.key_id.as_ref());
        self.issuer == parent.subject && key_ids.is_none_or(|(named_id, own_id)| named_id == own_id)
    }
}

impl ChainExpiry {
    /// The expiry of the first certificate of `chain`, whose parents are in the rest of it or in `cas`.
    pub fn of(chain: &[CertificateDer<'_>], cas: &[CertificateInfo]) -> Option<Self> {
        let (leaf, intermediates) = chain.split_first()?;
        let (leaf, intermediates) = (CertificateInfo::from_der(leaf)?, read_all(intermediates));
        let certificates: Vec<_> = std::iter::once(&leaf).chain(&intermediates).chain(cas).collect();
        let entries: Vec<_> = certificates
            .iter()
            .map(|certificate| &certificate.chain_entry)
            .collect();
        let index = first_to_expire(&entries);
        Some(Self {
            not_after_s: certificates[index].not_after_s,
            ca: (index > 0).then(|| certificates[index].subject.clone()),
            lifetime_s: leaf.not_after_s - leaf.not_before_s,
        })
    }

    pub fn time_ms(&self) -> u64 {
        seconds_to_ms(self.not_after_s)
    }

    /// Whether less than 30 days and a quarter of the certificate's lifetime remain. Short-lived certificates are renewed
    /// automatically before then.
    pub fn is_soon(&self, now_ms: u64) -> bool {
        self.time_ms().saturating_sub(now_ms) <= WARNING_MS_MAX.min(seconds_to_ms(self.lifetime_s) / 4)
    }
}

/// Reads the certificates that can be parsed.
pub fn read_all(certificates: &[CertificateDer<'_>]) -> Vec<CertificateInfo> {
    certificates
        .iter()
        .filter_map(|der| CertificateInfo::from_der(der))
        .collect()
}

/// The index of the entry whose expiry limits the first one. A path also ends at a CA whose parent is unknown.
pub fn first_to_expire(entries: &[&ChainEntry]) -> usize {
    let mut is_reached: Vec<bool> = (0..entries.len()).map(|index| index == 0).collect();
    let (mut candidates, mut earliest) = (Vec::from_iter(entries.first().map(|_| 0_usize)), 0);
    // The longest-lived candidate comes first, so the search takes a shorter-lived one only if no path avoids it.
    while let Some(index) = candidates.pop() {
        let entry = entries[index];
        if entry.not_after_s < entries[earliest].not_after_s {
            earliest = index;
        }
        if entry.is_root() || !entries.iter().any(|parent| entry.is_child_of(parent)) {
            break;
        }
        for (parent_index, parent) in entries.iter().enumerate() {
            if !is_reached[parent_index] && entry.is_child_of(parent) {
                is_reached[parent_index] = true;
                candidates.push(parent_index);
            }
        }
        candidates.sort_by_key(|candidate| entries[*candidate].not_after_s);
    }
    earliest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chain_expires_with_its_longest_lived_path() {
        // All have the same name. Each is its key, its issuer's key and its expiry.
        for (case, chain, expiry_s) in [
            ("unknown parent", vec![(1, 2, 50)], 50),
            ("later root", vec![(1, 2, 50), (2, 2, 90)], 50),
            ("earlier root", vec![(1, 2, 50), (2, 3, 60), (3, 3, 10)], 10),
            (
                "unrelated roots",
                vec![(1, 2, 50), (3, 3, 5), (4, 4, 99), (2, 2, 20)],
                20,
            ),
            ("reissued root", vec![(1, 2, 50), (2, 2, 10), (2, 2, 40)], 40),
            (
                "cross-signed",
                vec![(1, 2, 50), (2, 3, 99), (3, 3, 10), (2, 2, 40)],
                40,
            ),
            ("cycle", vec![(1, 2, 50), (2, 1, 30)], 30),
        ] {
            let entry = |(key, issuer_key, not_after_s): (u8, u8, i64)| ChainEntry {
                key_id: Some(vec![key]),
                issuer_key_id: Some(vec![issuer_key]),
                not_after_s,
                ..ChainEntry::default()
            };
            let entries: Vec<_> = chain.into_iter().map(entry).collect();
            let index = first_to_expire(&Vec::from_iter(&entries));
            assert_eq!(entries[index].not_after_s, expiry_s, "{case}");
        }
    }
}
