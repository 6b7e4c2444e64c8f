//! Checks a certificate and the CAs above it against the revocations of all PKI mounts, in all namespaces.
//!
//! Only a mount with a CA's private key can revoke what that CA signed, and only such a mount says which certificates the CA
//! has. So importing, imitating or cross-signing another's CA has no effect on it. A CA with several certificates is revoked
//! once none of them leads to a root. A list that is in doubt after a restore counts with the entries that it has.

use crate::{
    Result, Snapshot,
    ca_cache::CaCache,
    ca_directory::{CaDirectory, Link, MountedList},
};
use conclave_api::AppState;
use conclave_cluster::state::StateView;
use conclave_seal::Keyring;
use conclave_types::{calendar, name::StorePath};
use futures::{FutureExt, future::BoxFuture};
use std::{collections::HashMap, sync::Arc, time::Duration};

/// The number of CAs above a certificate that are checked.
const DEPTH_MAX: usize = 32;

/// The CAs and revocations in this node's applied state. Like a [`Snapshot`], it must not outlive its request.
#[derive(Clone)]
pub struct ChainCheck {
    directory: Arc<CaDirectory>,
    view: Arc<StateView>,
    keyring: Arc<Keyring>,
    is_for_verifiers: bool,
}

/// The revocation of a certificate, or of a CA above it.
#[derive(Clone)]
pub struct ChainRevocation {
    /// The mount that has it. It can be in any namespace, so only operators may see it.
    pub mount: String,
    pub revoked_ms: u64,
}

impl ChainCheck {
    pub fn new(app: &AppState) -> BoxFuture<'_, Result<Self>> {
        async move {
            let directory = CaCache::of(app).current(app).await?;
            Ok(Self {
                directory,
                view: app.cluster.view(),
                keyring: app.sealer.keyring()?,
                is_for_verifiers: false,
            })
        }
        .boxed()
    }

    /// Whether a mount could revoke any of these certificates at the last check, and how long ago that was. It reads no state.
    pub fn was_related(app: &AppState, chain: &[impl AsRef<[u8]>]) -> Option<(bool, Duration)> {
        let (directory, time) = CaCache::of(app).last()?;
        Some((
            chain.iter().any(|der| directory.knows(der.as_ref())),
            time.elapsed(),
        ))
    }

    /// Ignores the revoked issuers that are on no CRL, such as roots, because other verifiers still accept them.
    #[must_use]
    pub fn for_verifiers(self) -> Self {
        Self {
            is_for_verifiers: true,
            ..self
        }
    }

    /// Checks any certificate, which need not be stored.
    pub fn certificate(&self, der: &[u8]) -> Result<Option<ChainRevocation>> {
        let (link, mut search) = (self.directory.link(der), PathSearch::new(self));
        for (ca, position) in &link.issuers {
            if let PathState::Revoked(revocation) = search.issuer(*ca, *position)? {
                return Ok(Some(revocation));
            }
        }
        Ok(search.link(&link)?.into_revocation())
    }

    /// Checks an issuer's own certificate.
    pub fn issuer(&self, mount: &StorePath, id: &str) -> Result<Option<ChainRevocation>> {
        for ca in self.directory.cas_of(mount) {
            let mut issuers = self.directory.cas[ca].issuers.iter();
            if let Some(position) = issuers.position(|issuer| issuer.id == id) {
                return Ok(PathSearch::new(self).issuer(ca, position)?.into_revocation());
            }
        }
        Ok(None)
    }

    /// Checks the CA that has this revocation list. The result applies to all that it signed.
    pub fn ca(&self, mount: &StorePath, list: &str) -> Result<Option<ChainRevocation>> {
        match self
            .directory
            .cas_of(mount)
            .find(|ca| self.directory.cas[*ca].list.name == list)
        {
            Some(ca) => Ok(PathSearch::new(self).ca(ca)?.into_revocation()),
            None => Ok(None),
        }
    }

    /// The lists of a mount's revoked CAs, each with the time of that revocation.
    pub fn revoked_lists(&self, mount: &StorePath) -> Result<HashMap<String, u64>> {
        let mut lists = HashMap::new();
        for ca in self.directory.cas_of(mount) {
            if let PathState::Revoked(revocation) = PathSearch::new(self).ca(ca)? {
                lists.insert(self.directory.cas[ca].list.name.clone(), revocation.revoked_ms);
            }
        }
        Ok(lists)
    }

    /// Whether another mount has or had the key of the CA with this list.
    pub fn is_shared(&self, mount: &StorePath, list: &str) -> bool {
        let mut cas = self.directory.cas.iter();
        cas.any(|ca| ca.list.name == list && ca.list.store != *mount && ca.issuers[0].has_key)
    }

    /// The entry for a serial number on a CA's list.
    fn entry(&self, list: &MountedList, serial: &str) -> Result<Option<ChainRevocation>> {
        let snapshot = Snapshot::new(self.view.clone(), self.keyring.clone(), &list.store, 0);
        Ok(snapshot
            .revocation(&list.name, serial)?
            .map(|revocation| ChainRevocation {
                mount: list.mount.clone(),
                revoked_ms: revocation.revoked_ms,
            }))
    }
}

/// A depth-first search for a path without a revocation. Cross-signed CAs can form cycles.
struct PathSearch<'a> {
    check: &'a ChainCheck,
    /// The CAs on the current path.
    path: Vec<usize>,
    results: HashMap<usize, PathState>,
}

#[derive(Clone)]
enum PathState {
    /// It leads to a root, or to a CA that no mount has.
    Valid,
    Revoked(ChainRevocation),
    /// It has expired or is a cycle, so it is no alternative to a revoked path.
    Unusable,
}

impl<'a> PathSearch<'a> {
    fn new(check: &'a ChainCheck) -> Self {
        Self {
            check,
            path: Vec::new(),
            results: HashMap::new(),
        }
    }

    /// Any mount with the signer's key can revoke. So importing a leaked key undoes nothing.
    fn link(&mut self, link: &Link) -> Result<PathState> {
        for list in &link.former_lists {
            if let Some(revocation) = self.check.entry(list, &link.serial)? {
                return Ok(PathState::Revoked(revocation));
            }
        }
        let mut state = PathState::Valid;
        for signer in &link.signers {
            if let Some(revocation) = self
                .check
                .entry(&self.check.directory.cas[*signer].list, &link.serial)?
            {
                return Ok(PathState::Revoked(revocation));
            }
            match self.ca(*signer)? {
                PathState::Valid => {}
                PathState::Unusable => state = PathState::Unusable,
                revoked @ PathState::Revoked(_) => return Ok(revoked),
            }
        }
        Ok(state)
    }

    fn ca(&mut self, ca: usize) -> Result<PathState> {
        if self.path.contains(&ca) || self.path.len() == DEPTH_MAX {
            return Ok(PathState::Unusable);
        }
        if let Some(state) = self.results.get(&ca) {
            return Ok(state.clone());
        }
        let (check, mut state) = (self.check, PathState::Unusable);
        let now = i64::try_from(calendar::to_date_ms(check.view.time_ms()) / 1_000).unwrap_or(i64::MAX);
        self.path.push(ca);
        for (position, issuer) in check.directory.cas[ca].issuers.iter().enumerate() {
            match self.issuer(ca, position)? {
                PathState::Valid if issuer.certificate.not_after >= now => {
                    state = PathState::Valid;
                    // The other results may have treated this CA as a cycle.
                    self.results.retain(|_, other| matches!(other, PathState::Valid));
                    break;
                }
                revoked @ PathState::Revoked(_) => state = revoked,
                PathState::Valid | PathState::Unusable => {}
            }
        }
        self.path.pop();
        self.results.insert(ca, state.clone());
        Ok(state)
    }

    fn issuer(&mut self, ca: usize, position: usize) -> Result<PathState> {
        let check = self.check;
        let mounted_ca = &check.directory.cas[ca];
        let issuer = &mounted_ca.issuers[position];
        if let Some(revoked_ms) = issuer.revoked_ms.filter(|_| !check.is_for_verifiers) {
            let mount = mounted_ca.list.mount.clone();
            return Ok(PathState::Revoked(ChainRevocation { mount, revoked_ms }));
        }
        let link = check.directory.link(issuer.certificate.as_der());
        if !link.is_root
            && let Some(parent) = check.directory.keyless_parent(ca, position)
        {
            // The mount can have imported an offline parent's CRL. Marking an issuer stores such an entry too.
            if issuer.revoked_ms.is_none()
                && let Some(revocation) = check.entry(&check.directory.cas[parent].list, &link.serial)?
            {
                return Ok(PathState::Revoked(revocation));
            }
            if link.signers.is_empty() {
                return self.ca(parent);
            }
        }
        self.link(&link)
    }
}

impl PathState {
    fn into_revocation(self) -> Option<ChainRevocation> {
        match self {
            Self::Revoked(revocation) => Some(revocation),
            Self::Valid | Self::Unusable => None,
        }
    }
}
