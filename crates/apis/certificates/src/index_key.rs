//! The handle of a certificate or a revocation. It orders the index by expiry, and lets a scan skip most records without
//! reading them. The layout is stored, so it never changes.
//!
//! | bits | field |
//! |---|---|
//! | 32 | the expiry in seconds, saturated |
//! | 36 | a keyed fingerprint of the kind and the set of names |
//! | 16 | a Bloom filter of the names |
//! | 16 | a Bloom filter of the role and the requester |
//! | 4 | for how many days before its expiry a missing successor is reported |
//! | 24 | random |

use crate::{Certificate, CertificateKind, DAY_MS, DEFAULT_RETENTION_MS, Requester, layout::Layout};
use conclave_cluster::model::NameHmac;
use conclave_types::random::random_bytes;

const EXPIRY_SHIFT: u32 = 96;
const NAME_SET_SHIFT: u32 = 60;
const NAME_SET_MASK: u64 = (1 << 36) - 1;
const NAMES_SHIFT: u32 = 44;
const ORIGIN_SHIFT: u32 = 28;
const WARNING_SHIFT: u32 = 24;
const RANDOM_MASK: u128 = (1 << WARNING_SHIFT) - 1;
/// More names than this fill the filter anyway.
const FILTERED_NAMES_MAX: usize = 16;

/// A missing successor is reported in this part of the validity. All common clients renew earlier.
const WARNING_DIVISOR: u64 = 15;
pub(crate) const WARNING_DAYS_MAX: u64 = 14;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct IndexKey(pub u128);

/// The bits that the key of every matching record has.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct KeyFilter(u128);

impl IndexKey {
    pub(crate) fn new(layout: &Layout, certificate: &Certificate, requester: &Requester) -> Self {
        let mut filter = KeyFilter::default();
        if certificate.names.len() > FILTERED_NAMES_MAX {
            filter.0 |= u128::from(u16::MAX) << NAMES_SHIFT;
        } else {
            for name in certificate.names_and_subject() {
                filter.add_name(layout, name);
            }
        }
        if let Some(role) = &certificate.role {
            filter.add_role(layout, role);
        }
        for key in &requester.keys {
            filter.add_requester(layout, key);
        }
        let validity_ms = certificate.not_after_ms.saturating_sub(certificate.not_before_ms);
        let warning_days = (validity_ms / WARNING_DIVISOR / DAY_MS).min(WARNING_DAYS_MAX);
        Self(
            Self::first_at(certificate.not_after_ms).0
                | (u128::from(name_set(layout, certificate)) << NAME_SET_SHIFT)
                | filter.0
                | (u128::from(warning_days) << WARNING_SHIFT)
                | (u128::from_be_bytes(random_bytes()) & RANDOM_MASK),
        )
    }

    /// The key of a revocation whose certificate is not stored. It passes every filter, in case that is stored later.
    pub(crate) fn without_certificate(not_after_ms: u64) -> Self {
        let random = u128::from_be_bytes(random_bytes()) >> (128 - EXPIRY_SHIFT);
        Self(Self::first_at(not_after_ms).0 | random | (u128::from(u32::MAX) << ORIGIN_SHIFT))
    }

    /// The lowest key of the records that expire in the same second.
    pub(crate) fn first_at(time_ms: u64) -> Self {
        let seconds = u32::try_from(time_ms / 1000).unwrap_or(u32::MAX);
        Self(u128::from(seconds) << EXPIRY_SHIFT)
    }

    /// The highest such key.
    pub(crate) fn last_at(time_ms: u64) -> Self {
        Self(Self::first_at(time_ms).0 | ((1 << EXPIRY_SHIFT) - 1))
    }

    pub(crate) fn expiry_s(self) -> u32 {
        (self.0 >> EXPIRY_SHIFT) as u32
    }

    pub(crate) fn name_set(self) -> u64 {
        (self.0 >> NAME_SET_SHIFT) as u64 & NAME_SET_MASK
    }

    /// Whether the certificate should have been renewed by now.
    pub(crate) fn is_due_for_renewal(self, now_ms: u64) -> bool {
        self.is_within(((self.0 >> WARNING_SHIFT) as u64 & 0xf) * DAY_MS, now_ms)
    }

    /// Whether a warning that starts this long before the expiry applies. It lasts while the certificate is stored.
    pub(crate) fn is_within(self, warning_ms: u64, now_ms: u64) -> bool {
        let expiry_ms = u64::from(self.expiry_s()) * 1000;
        expiry_ms.saturating_sub(now_ms) < warning_ms && now_ms < expiry_ms + DEFAULT_RETENTION_MS
    }

    pub(crate) fn handle(self) -> NameHmac {
        NameHmac(self.0.to_be_bytes())
    }
}

impl From<NameHmac> for IndexKey {
    fn from(handle: NameHmac) -> Self {
        Self(u128::from_be_bytes(handle.0))
    }
}

impl KeyFilter {
    pub(crate) fn add_name(&mut self, layout: &Layout, name: &str) {
        self.add(&layout.digest("name", &name.to_lowercase())[..3], NAMES_SHIFT);
    }

    pub(crate) fn add_role(&mut self, layout: &Layout, role: &str) {
        self.add(&layout.digest("role", role)[..2], ORIGIN_SHIFT);
    }

    pub(crate) fn add_requester(&mut self, layout: &Layout, search_key: &str) {
        self.add(&layout.digest("requester", search_key)[..2], ORIGIN_SHIFT);
    }

    /// Sets one of a filter's 16 bits for each byte.
    fn add(&mut self, digest: &[u8], shift: u32) {
        for byte in digest {
            self.0 |= 1 << (shift + u32::from(byte % 16));
        }
    }

    pub(crate) fn may_match(self, key: IndexKey) -> bool {
        key.0 & self.0 == self.0
    }
}

/// The fingerprint that a certificate shares with its successors.
fn name_set(layout: &Layout, certificate: &Certificate) -> u64 {
    let names = match certificate.names.is_empty() {
        true => std::slice::from_ref(&certificate.subject),
        false => &certificate.names[..],
    };
    let normalize = |name: &String| match certificate.kind {
        CertificateKind::SshUser => name.clone(),
        _ => name.to_lowercase(),
    };
    let mut names: Vec<String> = names.iter().map(normalize).collect();
    names.sort_unstable();
    names.dedup();
    let text = format!("{}\0{}", certificate.kind.name(), names.join("\0"));
    u64::from_be_bytes(layout.digest("names", &text)) & NAME_SET_MASK
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(layout: &Layout, certificate: &Certificate) -> IndexKey {
        IndexKey::new(layout, certificate, &Requester::default())
    }

    #[test]
    fn a_filter_passes_every_match_and_few_others() {
        let layout = Layout::for_tests();
        let mut filter = KeyFilter::default();
        filter.add_name(&layout, "A.example.com");
        filter.add_role(&layout, "web");
        let passes = |names: &[&str]| filter.may_match(key(&layout, &Certificate::for_tests(names)));
        assert!(passes(&["b", "a.example.COM"]) && passes(&["b"; 17]));
        assert!(filter.may_match(IndexKey::without_certificate(0)));
        let others = (0..1000).filter(|number: &u32| passes(&[&number.to_string()]));
        assert!(others.count() < 300);
    }

    #[test]
    fn successors_share_a_fingerprint_whatever_the_order_of_their_names() {
        let layout = Layout::for_tests();
        let fingerprint = |names: &[&str]| key(&layout, &Certificate::for_tests(names)).name_set();
        assert_eq!(fingerprint(&["a", "b"]), fingerprint(&["B", "a", "a"]));
        assert_ne!(fingerprint(&["a", "b"]), fingerprint(&["a"]));
    }

    #[test]
    fn renewal_is_due_in_the_last_fifteenth_of_the_validity() {
        let layout = Layout::for_tests();
        for (validity_days, warning_days) in [(14, 0), (15, 1), (90, 6), (3650, 14)] {
            let certificate = Certificate {
                not_after_ms: validity_days * DAY_MS,
                ..Certificate::for_tests(&["a"])
            };
            let (key, expiry_ms) = (key(&layout, &certificate), certificate.not_after_ms);
            assert!((IndexKey::first_at(expiry_ms)..=IndexKey::last_at(expiry_ms)).contains(&key));
            let start_ms = expiry_ms - warning_days * DAY_MS;
            let are_due = [
                start_ms,
                start_ms + 1,
                expiry_ms + 1,
                expiry_ms + DEFAULT_RETENTION_MS,
            ]
            .map(|now_ms| key.is_due_for_renewal(now_ms));
            assert_eq!(
                are_due,
                [false, warning_days > 0, warning_days > 0, false],
                "{validity_days}"
            );
        }
    }
}
