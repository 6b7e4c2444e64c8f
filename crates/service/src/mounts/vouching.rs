//! Which certificates let somebody log in, of all roles in the cluster: so that a handshake lets nobody else through. Each
//! login is judged by its role itself.
//!
//! Each mount has a record in the root for each name of a subject. A handshake looks for those names alone that a client's
//! chain has, and at a few certificates: it takes no longer, however many there are or whoever made them. Beside its roles a mount counts how many
//! name each. Both change in the command that changes a role, and go with the mount: as long as that can be brought back, its
//! roles' certificates pass the handshake.

use super::{Mounts, drafts::invalid};
use crate::operations::{Caller, OperationError};
use conclave_catalog::registry::{Draft, Record, RegistryError};
use conclave_identity::{KnowsRoles, Vouchers};
use conclave_raft::{codec, transport::certificates::Fingerprint};
use conclave_types::name::NamespacePath;
use rustls_pki_types::{CertificateDer, UnixTime};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::{runtime::Handle, task::block_in_place, time::Instant};
use x509_parser::prelude::{FromDer, X509Certificate};
use zeroize::Zeroizing;

/// The certificates of one subject that roles of a mount name, as `ACCESSOR/SUBJECT` where its roles are.
#[derive(Clone, Default)]
pub struct RoleCertificates(BTreeMap<Fingerprint, Named>);

#[derive(Clone)]
struct Named {
    certificate: CertificateDer<'static>,
    /// By how many roles.
    times: u32,
}

/// The same for handshakes, as `SUBJECT/ACCESSOR` in the root.
#[derive(PartialEq)]
struct Vouching(Vec<CertificateDer<'static>>);

/// The most bytes of one record.
const BYTES_MAX: usize = 64 * 1024;
/// So many certificates a handshake looks at. Where more are called so, it leaves it to the login whether one speaks for
/// somebody.
const LOOKED_AT: usize = 16;
/// Subjects that are forgotten together.
const AT_ONCE: usize = 64;
/// How long a handshake waits for what is known of roles.
const PATIENCE: Duration = Duration::from_secs(2);

/// How they are written. The number tells a later build what follows.
const FORMAT: u8 = 1;

impl Record for RoleCertificates {
    const KIND: &'static str = "certificates that roles name";
    const ARE_MANY: bool = true;

    fn write(&self) -> Zeroizing<Vec<u8>> {
        let named = self.0.values();
        let named: Vec<_> = named.map(|named| (&*named.certificate, named.times)).collect();
        Zeroizing::new(codec::encode(&(FORMAT, named)))
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        let (format, named) = codec::decode::<(u8, Vec<(Vec<u8>, u32)>)>(bytes).ok()?;
        let named = named.into_iter().map(|(certificate, times)| {
            let certificate = CertificateDer::from(certificate);
            (Fingerprint::of(&certificate), Named { certificate, times })
        });
        (format == FORMAT).then(|| Self(named.collect()))
    }
}

impl Record for Vouching {
    const KIND: &'static str = "certificates for handshakes";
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
    /// Takes note in the same command of which certificates a role names now, and which it did. `home`: where it lies.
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
            let (own, shared) = (format!("{accessor}/{subject}"), format!("{subject}/{accessor}"));
            let is_its = |certificate: &&CertificateDer<'static>| subject_of(certificate) == subject;
            let present = whole(draft.get::<Self>(home, &own))?.unwrap_or_default();
            let next = present.after(before.iter().filter(is_its), now.iter().filter(is_its));
            if next.0.is_empty() {
                draft.delete::<Self>(home, &own)?;
                draft.delete::<Vouching>(&root, &shared)?;
                continue;
            }
            let written = next.write();
            if written != present.write() {
                if written.len() > BYTES_MAX && next.0.len() > present.0.len() {
                    return Err(invalid(format!(
                        "certificate: the roles of this mount name certificates of more than {BYTES_MAX} bytes that are \
                         called the same; name the authority that signs them"
                    )));
                }
                draft.put(home, &own, &next)?;
            }
            let vouching = Vouching(next.0.into_values().map(|named| named.certificate).collect());
            let is_same = whole(draft.get::<Vouching>(&root, &shared))?.is_some_and(|now| *now == vouching);
            if !is_same {
                draft.put(&root, &shared, &vouching)?;
            }
        }
        Ok(())
    }

    /// What roles name once one that named the former names the latter.
    fn after<'a>(
        &self,
        before: impl Iterator<Item = &'a CertificateDer<'static>>,
        now: impl Iterator<Item = &'a CertificateDer<'static>>,
    ) -> Self {
        let mut next = self.clone();
        let by_fingerprint =
            |certificate: &'a CertificateDer<'static>| (Fingerprint::of(certificate), certificate);
        let before: BTreeMap<_, _> = before.map(by_fingerprint).collect();
        let now: BTreeMap<_, _> = now.map(by_fingerprint).collect();
        for (fingerprint, &certificate) in &now {
            let named = next.0.entry(*fingerprint).or_insert_with(|| Named {
                certificate: certificate.clone(),
                times: 0,
            });
            // One that was counted and is not there was lost: it counts again.
            if named.times == 0 || !before.contains_key(fingerprint) {
                named.times = named.times.saturating_add(1);
            }
        }
        for fingerprint in before
            .keys()
            .filter(|fingerprint| !now.contains_key(*fingerprint))
        {
            if let Some(named) = next.0.get_mut(fingerprint) {
                named.times = named.times.saturating_sub(1);
            }
        }
        next.0.retain(|_, named| named.times > 0);
        next
    }
}

/// A record, unless it does not open any more: that lets nobody through, and is written anew.
fn whole<R>(found: Result<Option<R>, RegistryError>) -> Result<Option<R>, RegistryError> {
    match found {
        Err(RegistryError::Damaged(_)) => Ok(None),
        found => found,
    }
}

/// By which the certificates of a subject are found.
fn subject_of(certificate: &[u8]) -> String {
    let parsed = X509Certificate::from_der(certificate);
    parsed.map_or_else(|_| String::new(), |(_, parsed)| key(parsed.subject().as_raw()))
}

/// The subjects of all certificates that can speak for whoever shows this chain: the client's own, and those who signed.
fn subjects_for(chain: &[CertificateDer<'_>]) -> BTreeSet<String> {
    let issuers = chain.iter().filter_map(|shown| {
        let (_, shown) = X509Certificate::from_der(shown).ok()?;
        Some(key(shown.issuer().as_raw()))
    });
    let own = chain.first().map(|own| subject_of(own));
    issuers.chain(own).collect()
}

fn key(name: &[u8]) -> String {
    Fingerprint::of(name).to_string()
}

impl Mounts {
    /// Has handshakes forget what the roles of a mount named that is gone for good.
    pub(super) async fn forget_certificates(
        &self,
        caller: &Caller,
        home: &NamespacePath,
        accessor: &str,
        what: &str,
    ) -> Result<(), OperationError> {
        let (root, registry) = (NamespacePath::root(), self.operations.registry());
        let mut after = None::<String>;
        loop {
            let pick = |name: &str, _: Arc<RoleCertificates>| Some(name.to_owned());
            let due = Instant::now() + PATIENCE;
            let page = registry
                .page(home, accessor, after.as_deref(), AT_ONCE, pick, due)
                .await?;
            let forget = |draft: &mut Draft<'_>| {
                for (accessor, subject) in page.picked.iter().filter_map(|name| name.split_once('/')) {
                    draft.delete::<Vouching>(&root, &format!("{subject}/{accessor}"))?;
                }
                Ok(())
            };
            if !page.picked.is_empty() {
                self.operations.change_records(caller, what, forget, due).await?;
            }
            if !page.has_more {
                return Ok(());
            }
            after = page.picked.last().cloned();
        }
    }

    /// Whether a role may speak for whoever shows this chain, as far as this node knows.
    fn know_role_for(&self, chain: &[CertificateDer<'_>]) -> Result<bool, RegistryError> {
        let (root, registry) = (NamespacePath::root(), self.operations.registry());
        let mut found = Vec::new();
        for subject in subjects_for(chain) {
            let first = registry.first::<Vouching>(&root, &subject)?;
            if first.has_more {
                return Ok(true);
            }
            found.extend(first.picked);
        }
        if found.iter().map(|vouching| vouching.0.len()).sum::<usize>() > LOOKED_AT {
            return Ok(true);
        }
        let now = UnixTime::now();
        // Each mount's by themselves: none keeps those of another from being looked at.
        let mut each = found.iter().map(|vouching| Vouchers::new(&vouching.0));
        Ok(each.any(|vouchers| vouchers.speak_for(chain, now).is_ok()))
    }
}

impl KnowsRoles for Mounts {
    fn speak_for(&self, chain: &[CertificateDer<'_>]) -> Option<bool> {
        // A yes may come from what this node happens to know, a no only after it has asked the others.
        if self.know_role_for(chain).ok()? {
            return Some(true);
        }
        let _waiting = self.strangers.try_acquire().ok()?;
        let asking = self.cluster.read_barrier(Instant::now() + PATIENCE);
        // The TLS library wants its answer at once. The runtime has another thread go on with what this one did.
        block_in_place(|| Handle::current().block_on(asking)).ok()?;
        self.know_role_for(chain).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

    fn authority(name: &str) -> CertifiedIssuer<'static, KeyPair> {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    }

    #[test]
    fn what_can_speak_for_a_client_is_found_by_its_chain() {
        let (ours, others) = (authority("ours"), authority("others"));
        let client = CertificateParams::default()
            .signed_by(&KeyPair::generate().unwrap(), &ours)
            .unwrap();
        let found = subjects_for(std::slice::from_ref(client.der()));
        let is_found = |named: &[u8]| found.contains(&subject_of(named));
        assert!(is_found(ours.der()) && is_found(client.der()) && !is_found(others.der()));
        assert!(subjects_for(&[]).is_empty());
    }

    #[test]
    fn a_certificate_is_named_while_one_role_names_it() {
        let [one, two] = ["one", "one"].map(|name| authority(name).der().clone());
        let (twice, both) = ([one.clone(), one.clone()], [one, two]);
        let mut named = RoleCertificates::default();
        // What the next role names, after another did, and how many are named then.
        for (before, now, left) in [
            (&[][..], &twice[..], 1),
            (&[], &both, 2),
            (&both[..1], &both[..1], 2),
            (&twice, &[], 2),
            (&both, &both[1..], 1),
            (&both[1..], &[], 0),
            // What was lost comes back with the next role that is written, whether it was changed or not.
            (&both[..1], &both[..1], 1),
            (&both, &[], 0),
        ] {
            named = named.after(before.iter(), now.iter());
            assert_eq!(named.0.len(), left);
        }
    }

    /// What lies in a cluster opens for ever.
    #[test]
    fn they_are_written_as_they_always_were() {
        let certificate = CertificateDer::from(vec![7, 8]);
        let written = RoleCertificates::default()
            .after([].iter(), [certificate.clone()].iter())
            .write();
        assert_eq!(written.as_slice(), b"\x01\x01\x01\x02\x07\x08\x01");
        assert_eq!(RoleCertificates::read(&written).unwrap().write(), written);
        let written = Vouching(vec![certificate.clone()]).write();
        assert_eq!(written.as_slice(), b"\x01\x01\x01\x02\x07\x08");
        assert!(Vouching::read(&written) == Some(Vouching(vec![certificate])));
        assert!(Vouching::read(b"\x01\x02\x00").is_none(), "a later build's");
    }
}
