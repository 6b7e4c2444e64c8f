//! An index of the certificates that cert auth roles trust, so that the TLS handshake can reject all others.
//! The login itself is still checked against its role.
//!
//! The root namespace has one record per mount and certificate subject. A handshake looks up only the
//! subjects in the client's chain and checks a few certificates, so its cost does not grow with the number of
//! roles. Each mount also counts how many of its roles trust each certificate. Both records change in the
//! command that changes a role. They are destroyed with the mount's data, so its certificates pass the
//! handshake for as long as the mount can be restored.

use super::{Mounts, drafts::invalid};
use conclave_catalog::registry::{Draft, Record, RegistryError};
use conclave_files::certificate::CertificateInfo;
use conclave_identity::{CertRoleLookup, RoleTrustStore};
use conclave_operations::operations::{Caller, OperationError};
use conclave_raft::{codec, transport::certificates::Fingerprint};
use conclave_types::{audit_details, name::NamespacePath};
use rustls_pki_types::{CertificateDer, UnixTime};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::{runtime::Handle, task::block_in_place, time::Instant};
use zeroize::Zeroizing;

/// The certificates with one subject that a mount's roles trust. Stored as `ACCESSOR/SUBJECT` next to the
/// roles.
#[derive(Clone, Default)]
pub struct RoleCertificates(BTreeMap<Fingerprint, TrustedCertificate>);

#[derive(Clone)]
struct TrustedCertificate {
    certificate: CertificateDer<'static>,
    /// The number of roles that trust it.
    times: u32,
}

/// The same certificates for handshakes. Stored as `SUBJECT/ACCESSOR` in the root namespace.
#[derive(PartialEq)]
struct HandshakeCertificates(Vec<CertificateDer<'static>>);

/// The maximum size of one record.
const BYTES_MAX: usize = 64 * 1024;
/// The most certificates that a handshake checks. If more match, it accepts the client and leaves the
/// decision to the login.
const CHECKED_MAX: usize = 16;
/// The number of subjects that one command deletes.
const BATCH_SIZE: usize = 64;
/// How long a handshake waits for a read barrier.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The version of the stored format.
const FORMAT: u8 = 1;

impl Record for RoleCertificates {
    const KIND: &'static str = audit_details::ROLE_CERTIFICATES;
    const ARE_MANY: bool = true;

    fn write(&self) -> Zeroizing<Vec<u8>> {
        let entries = self.0.values();
        let entries: Vec<_> = entries.map(|entry| (&*entry.certificate, entry.times)).collect();
        Zeroizing::new(codec::encode(&(FORMAT, entries)))
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        let (format, entries) = codec::decode::<(u8, Vec<(Vec<u8>, u32)>)>(bytes).ok()?;
        let entries = entries.into_iter().map(|(certificate, times)| {
            let certificate = CertificateDer::from(certificate);
            (
                Fingerprint::of(&certificate),
                TrustedCertificate { certificate, times },
            )
        });
        (format == FORMAT).then(|| Self(entries.collect()))
    }
}

impl Record for HandshakeCertificates {
    const KIND: &'static str = audit_details::HANDSHAKE_CERTIFICATES;
    const ARE_MANY: bool = true;

    fn write(&self) -> Zeroizing<Vec<u8>> {
        let certificates: Vec<&[u8]> = self.0.iter().map(|certificate| &certificate[..]).collect();
        Zeroizing::new(codec::encode(&(FORMAT, certificates)))
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        let (format, certificates) = codec::decode::<(u8, Vec<Vec<u8>>)>(bytes).ok()?;
        let certificates = certificates.into_iter().map(CertificateDer::from);
        (format == FORMAT).then(|| Self(certificates.collect()))
    }
}

impl RoleCertificates {
    /// Updates the index in the command that changes a role's certificates from `before` to `now`. `home` is
    /// the storage path of the role's namespace.
    pub fn note(
        draft: &mut Draft<'_>,
        home: &NamespacePath,
        accessor: &str,
        before: &[CertificateDer<'static>],
        now: &[CertificateDer<'static>],
    ) -> Result<(), OperationError> {
        let root = NamespacePath::root();
        let subjects = before
            .iter()
            .chain(now)
            .map(|certificate| subject_of(certificate));
        for subject in subjects.collect::<BTreeSet<_>>() {
            let (mount_key, handshake_key) =
                (format!("{accessor}/{subject}"), format!("{subject}/{accessor}"));
            let is_its = |certificate: &&CertificateDer<'static>| subject_of(certificate) == subject;
            let stored_record = ignore_corrupt(draft.get::<Self>(home, &mount_key))?.unwrap_or_default();
            let next = stored_record.after_change(before.iter().filter(is_its), now.iter().filter(is_its));
            if next.0.is_empty() {
                draft.delete::<Self>(home, &mount_key)?;
                draft.delete::<HandshakeCertificates>(&root, &handshake_key)?;
                continue;
            }
            let bytes = next.write();
            if bytes != stored_record.write() {
                if bytes.len() > BYTES_MAX && next.0.len() > stored_record.0.len() {
                    return Err(invalid(format!(
                        "certificate: this mount's roles trust more than {BYTES_MAX} bytes of certificates \
                         with the same subject; trust the CA that signs them instead"
                    )));
                }
                draft.put(home, &mount_key, &next)?;
            }
            let handshake_record =
                HandshakeCertificates(next.0.into_values().map(|entry| entry.certificate).collect());
            let is_same = ignore_corrupt(draft.get::<HandshakeCertificates>(&root, &handshake_key))?
                .is_some_and(|now| *now == handshake_record);
            if !is_same {
                draft.put(&root, &handshake_key, &handshake_record)?;
            }
        }
        Ok(())
    }

    /// The counts after one role changes from `before` to `now`.
    fn after_change<'a>(
        &self,
        before: impl Iterator<Item = &'a CertificateDer<'static>>,
        now: impl Iterator<Item = &'a CertificateDer<'static>>,
    ) -> Self {
        let mut next = self.clone();
        let with_fingerprint =
            |certificate: &'a CertificateDer<'static>| (Fingerprint::of(certificate), certificate);
        let before: BTreeMap<_, _> = before.map(with_fingerprint).collect();
        let now: BTreeMap<_, _> = now.map(with_fingerprint).collect();
        for (fingerprint, &certificate) in &now {
            let entry = next.0.entry(*fingerprint).or_insert_with(|| TrustedCertificate {
                certificate: certificate.clone(),
                times: 0,
            });
            // If the role already trusted the certificate but it has no count, the record was lost: count it
            // again.
            if entry.times == 0 || !before.contains_key(fingerprint) {
                entry.times = entry.times.saturating_add(1);
            }
        }
        for fingerprint in before
            .keys()
            .filter(|fingerprint| !now.contains_key(*fingerprint))
        {
            if let Some(entry) = next.0.get_mut(fingerprint) {
                entry.times = entry.times.saturating_sub(1);
            }
        }
        next.0.retain(|_, entry| entry.times > 0);
        next
    }
}

/// Treats a corrupt record as missing. It admits no client, and is rewritten.
fn ignore_corrupt<R>(lookup: Result<Option<R>, RegistryError>) -> Result<Option<R>, RegistryError> {
    match lookup {
        Err(RegistryError::Damaged(_)) => Ok(None),
        lookup => lookup,
    }
}

/// The index key of a certificate's subject.
fn subject_of(certificate: &[u8]) -> String {
    CertificateInfo::from_der(certificate)
        .map_or_else(String::new, |info| index_key(&info.chain_entry.subject))
}

/// The index keys of all certificates that could match this chain: the client's own subject, and every
/// issuer.
fn subjects_for(chain: &[CertificateDer<'_>]) -> BTreeSet<String> {
    let issuers = chain
        .iter()
        .filter_map(|der| Some(index_key(&CertificateInfo::from_der(der)?.chain_entry.issuer)));
    let leaf_subject = chain.first().map(|leaf| subject_of(leaf));
    issuers.chain(leaf_subject).collect()
}

fn index_key(name: &[u8]) -> String {
    Fingerprint::of(name).to_string()
}

impl Mounts {
    /// Deletes the handshake records of a mount that is being destroyed.
    pub(super) async fn delete_handshake_certificates(
        &self,
        caller: &Caller,
        home: &NamespacePath,
        accessor: &str,
        audit_subject: &str,
    ) -> Result<(), OperationError> {
        let (root, registry) = (NamespacePath::root(), self.operations.registry());
        let mut after = None::<String>;
        loop {
            let pick = |name: &str, _: Arc<RoleCertificates>| Some(name.to_owned());
            let due = Instant::now() + TIMEOUT;
            let page = registry
                .page(home, accessor, after.as_deref(), BATCH_SIZE, pick, due)
                .await?;
            let forget = |draft: &mut Draft<'_>| {
                for (accessor, subject) in page.picked.iter().filter_map(|name| name.split_once('/')) {
                    draft.delete::<HandshakeCertificates>(&root, &format!("{subject}/{accessor}"))?;
                }
                Ok(())
            };
            if !page.picked.is_empty() {
                self.operations
                    .change_records(caller, audit_subject, forget, due)
                    .await?;
            }
            if !page.has_more {
                return Ok(());
            }
            after = page.picked.last().cloned();
        }
    }

    /// Whether some role may trust this chain, in this node's applied state.
    fn has_role_for(&self, chain: &[CertificateDer<'_>]) -> Result<bool, RegistryError> {
        let (root, registry) = (NamespacePath::root(), self.operations.registry());
        let mut records = Vec::new();
        for subject in subjects_for(chain) {
            let first = registry.first::<HandshakeCertificates>(&root, &subject)?;
            if first.has_more {
                return Ok(true);
            }
            records.extend(first.picked);
        }
        if records.iter().map(|record| record.0.len()).sum::<usize>() > CHECKED_MAX {
            return Ok(true);
        }
        let now = UnixTime::now();
        // Check each mount separately, so that one mount's certificates cannot hide another's.
        let mut trust_stores = records.iter().map(|record| RoleTrustStore::new(&record.0));
        Ok(trust_stores.any(|trust_store| trust_store.verify_chain(chain, now).is_ok()))
    }
}

impl CertRoleLookup for Mounts {
    fn speak_for(&self, chain: &[CertificateDer<'_>]) -> Option<bool> {
        // A client may be accepted from local state, but is rejected only after a read barrier.
        if self.has_role_for(chain).ok()? {
            return Some(true);
        }
        let _permit = self.unknown_certificates.try_acquire().ok()?;
        let barrier = self.cluster.read_barrier(Instant::now() + TIMEOUT);
        // The TLS verifier is synchronous. The runtime moves this thread's other tasks to another thread.
        block_in_place(|| Handle::current().block_on(barrier)).ok()?;
        self.has_role_for(chain).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

    fn generate_ca(name: &str) -> CertifiedIssuer<'static, KeyPair> {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    }

    #[test]
    fn trusted_certificates_are_found_by_the_clients_chain() {
        let (ours, others) = (generate_ca("ours"), generate_ca("others"));
        let client = CertificateParams::default()
            .signed_by(&KeyPair::generate().unwrap(), &ours)
            .unwrap();
        let subjects = subjects_for(std::slice::from_ref(client.der()));
        let is_found = |named: &[u8]| subjects.contains(&subject_of(named));
        assert!(is_found(ours.der()) && is_found(client.der()) && !is_found(others.der()));
        assert!(subjects_for(&[]).is_empty());
    }

    #[test]
    fn a_certificate_stays_indexed_while_a_role_trusts_it() {
        let [one, two] = ["one", "one"].map(|name| generate_ca(name).der().clone());
        let (twice, both) = ([one.clone(), one.clone()], [one, two]);
        let mut named = RoleCertificates::default();
        // A role's certificates before and after a change, and how many certificates are then indexed.
        for (before, now, left) in [
            (&[][..], &twice[..], 1),
            (&[], &both, 2),
            (&both[..1], &both[..1], 2),
            (&twice, &[], 2),
            (&both, &both[1..], 1),
            (&both[1..], &[], 0),
            // A lost entry returns when the role is next written, even unchanged.
            (&both[..1], &both[..1], 1),
            (&both, &[], 0),
        ] {
            named = named.after_change(before.iter(), now.iter());
            assert_eq!(named.0.len(), left);
        }
    }

    /// Stored records must stay readable.
    #[test]
    fn the_stored_format_is_stable() {
        let certificate = CertificateDer::from(vec![7, 8]);
        let written = RoleCertificates::default()
            .after_change([].iter(), [certificate.clone()].iter())
            .write();
        assert_eq!(written.as_slice(), b"\x01\x01\x01\x02\x07\x08\x01");
        assert_eq!(RoleCertificates::read(&written).unwrap().write(), written);
        let written = HandshakeCertificates(vec![certificate.clone()]).write();
        assert_eq!(written.as_slice(), b"\x01\x01\x01\x02\x07\x08");
        assert!(HandshakeCertificates::read(&written) == Some(HandshakeCertificates(vec![certificate])));
        assert!(
            HandshakeCertificates::read(b"\x01\x02\x00").is_none(),
            "a newer format is rejected"
        );
    }
}
