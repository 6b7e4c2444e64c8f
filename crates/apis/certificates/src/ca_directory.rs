//! The CAs of all PKI mounts, cached until a mount table or a mount's issuers change. Revocations are not cached.

use crate::{Result, store::lock};
use conclave_api::AppState;
use conclave_cluster::{
    command::Precondition,
    model::{NameKey, SecretId},
    node::Change,
};
use conclave_service::{
    mounts::{LocatedMount, Namespace},
    operations::OperationError,
};
use conclave_types::{cache::BoundedCache, name::StorePath};
use conclave_x509::{Certificate, Name};
use futures::{FutureExt, future::BoxFuture};
use std::{
    collections::{HashMap, HashSet},
    convert::Infallible,
    ops::Range,
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};
use tokio::{
    sync::{
        Mutex as AsyncMutex,
        broadcast::{Receiver, error::TryRecvError},
    },
    time::{Instant, timeout_at},
};

const RECENT: Duration = Duration::from_secs(1);
const LINK_CACHE_BYTES_MAX: usize = 16 << 20;
/// How many CAs with the right name are tried although a certificate names another key ID. Some verifiers ignore that ID.
const UNLIKELY_SIGNERS_MAX: usize = 16;

/// A mount's issuers, oldest first.
pub struct MountIssuers {
    pub issuers: Vec<CaCertificate>,
    pub unchanged: Precondition,
}

/// One issuer of a mount.
pub struct CaCertificate {
    pub id: String,
    pub certificate: Certificate,
    /// The name of its revocation list, which identifies its subject and key in every mount.
    pub list: String,
    pub has_key: bool,
    pub created_ms: u64,
    /// When its own mount marked it as revoked.
    pub revoked_ms: Option<u64>,
}

/// Reads a mount's issuers from this node's applied state. `None` for another kind of mount.
type IssuerSource = for<'a> fn(&'a AppState, &'a LocatedMount) -> BoxFuture<'a, Result<Option<MountIssuers>>>;

static SOURCE: OnceLock<IssuerSource> = OnceLock::new();

/// Sets where CAs come from, because this crate must not know the engine. Only the first call has an effect.
pub fn register_issuer_source(source: IssuerSource) {
    let _ = SOURCE.set(source);
}

/// Other types refer to a CA by its position in `cas`.
pub(crate) struct CaDirectory {
    pub cas: Vec<MountedCa>,
    by_mount: HashMap<StorePath, Range<usize>>,
    /// The CAs whose mounts have their private keys.
    key_holders: HashMap<Name, Vec<usize>>,
    links: BoundedCache<Vec<u8>, Arc<Link>>,
}

/// The issuers of one mount that have the same subject and key.
pub(crate) struct MountedCa {
    /// Its path from the root namespace.
    pub mount: String,
    pub store: StorePath,
    pub list: String,
    pub issuers: Vec<CaCertificate>,
    /// See [`CaDirectory::keyless_parent`].
    keyless_parents: Vec<OnceLock<Option<usize>>>,
}

/// How a certificate relates to the CAs whose mounts have their keys.
#[derive(Default)]
pub(crate) struct Link {
    pub serial: String,
    pub is_root: bool,
    /// The CA that signed it, once for each mount. A root has none.
    pub signers: Vec<usize>,
    /// The issuers whose own certificate it is: each a CA, and a position among its issuers.
    pub issuers: Vec<(usize, usize)>,
}

#[derive(Default)]
struct Cache {
    /// The lock lets one task at a time load the directory.
    sources: AsyncMutex<Option<Sources>>,
    /// The last directory, and when it was known to be current.
    last: Mutex<Option<(Arc<CaDirectory>, Instant)>>,
}

/// The records that a directory was read from.
struct Sources {
    changes: Receiver<Change>,
    existing: HashSet<SecretId>,
    absent: HashSet<NameKey>,
}

impl CaDirectory {
    /// The directory as of this node's applied state.
    pub(crate) async fn current(app: &AppState) -> Result<Arc<Self>> {
        let cache = Cache::of(app);
        let guard = timeout_at(app.deadline(), cache.sources.lock()).await;
        let mut guard = guard.map_err(|_| OperationError::Overloaded)?;
        if let Some(mut sources) = guard.take()
            && sources.are_unchanged(app)?
            && let Some((directory, time)) = lock(&cache.last).as_mut()
        {
            (*guard, *time) = (Some(sources), Instant::now());
            return Ok(directory.clone());
        }
        let (directory, sources) = Self::load(app).boxed().await?;
        let directory = Arc::new(directory);
        *lock(&cache.last) = Some((directory.clone(), Instant::now()));
        *guard = Some(sources);
        Ok(directory)
    }

    /// The directory, if it was current within the last second.
    pub(crate) fn recent(app: &AppState) -> Option<Arc<Self>> {
        let (directory, time) = lock(&Cache::of(app).last).clone()?;
        (time.elapsed() < RECENT).then_some(directory)
    }

    async fn load(app: &AppState) -> Result<(Self, Sources)> {
        let mut sources = Sources {
            changes: app.cluster.changes(),
            existing: HashSet::new(),
            absent: HashSet::new(),
        };
        let mut directory = Self {
            cas: Vec::new(),
            by_mount: HashMap::new(),
            key_holders: HashMap::new(),
            links: BoundedCache::new(LINK_CACHE_BYTES_MAX),
        };
        let (mut namespaces, deadline) = (vec![Namespace::root()], app.deadline());
        while let Some((namespace, source)) = namespaces.pop().zip(SOURCE.get()) {
            let records = app
                .operations
                .registry()
                .records(&namespace.home, deadline)
                .await?;
            sources.add(records.unchanged());
            namespaces.extend(unless_corrupt(
                app.mounts.namespaces_in(&namespace, deadline).await,
            )?);
            for mount in unless_corrupt(app.mounts.all(&namespace, deadline).await)? {
                if let Some(MountIssuers { issuers, unchanged }) = unless_corrupt(source(app, &mount).await)?
                {
                    sources.add(unchanged);
                    directory.add(&mount, issuers);
                }
            }
        }
        Ok((directory, sources))
    }

    fn add(&mut self, mount: &LocatedMount, issuers: Vec<CaCertificate>) {
        let (start, mut positions) = (self.cas.len(), HashMap::new());
        for issuer in issuers {
            let position = *positions.entry(issuer.list.clone()).or_insert(self.cas.len());
            if position == self.cas.len() {
                if issuer.has_key {
                    let subject = issuer.certificate.subject.clone();
                    self.key_holders.entry(subject).or_default().push(position);
                }
                self.cas.push(MountedCa {
                    mount: mount.namespace.path_of(&mount.path),
                    store: mount.store(),
                    list: issuer.list.clone(),
                    issuers: Vec::new(),
                    keyless_parents: Vec::new(),
                });
            }
            self.cas[position].issuers.push(issuer);
            self.cas[position].keyless_parents.push(OnceLock::new());
        }
        self.by_mount.insert(mount.store(), start..self.cas.len());
    }

    pub(crate) fn cas_of(&self, store: &StorePath) -> Range<usize> {
        self.by_mount.get(store).cloned().unwrap_or_default()
    }

    /// Whether a mount has the key of this certificate's signer or, for a CA, its own.
    pub(crate) fn knows(&self, der: &[u8]) -> bool {
        if self.key_holders.is_empty() {
            return false;
        }
        let link = self.link(der);
        !(link.signers.is_empty() && link.issuers.is_empty())
    }

    pub(crate) fn link(&self, der: &[u8]) -> Arc<Link> {
        self.links.get(der).unwrap_or_else(|| {
            let link = Certificate::from_der(der).map(|certificate| self.find_link(&certificate));
            let link = Arc::new(link.unwrap_or_default());
            self.links
                .insert(der.to_vec(), link.clone(), der.len() + size_of::<Link>());
            link
        })
    }

    fn find_link(&self, certificate: &Certificate) -> Link {
        let holders = |name: &Name| self.key_holders.get(name).cloned().unwrap_or_default();
        let mut link = Link {
            serial: certificate.serial_number.to_string(),
            is_root: certificate.is_self_signed(),
            ..Link::default()
        };
        if !link.is_root
            && let Some(signer) = self.find_signer(certificate, holders(&certificate.issuer))
        {
            link.signers = holders(&certificate.issuer);
            link.signers
                .retain(|ca| self.cas[*ca].list == self.cas[signer].list);
        }
        for ca in holders(&certificate.subject) {
            // Only the signed fields are compared, because anyone can turn an ECDSA signature into a second valid one.
            let is_same = |issuer: &CaCertificate| *issuer.certificate == **certificate;
            let position = self.cas[ca].issuers.iter().position(is_same);
            link.issuers.extend(position.map(|position| (ca, position)));
        }
        link
    }

    /// The CA that signed an issuer, if the issuer's own mount has it without its key.
    pub(crate) fn keyless_parent(&self, ca: usize, position: usize) -> Option<usize> {
        let ca = &self.cas[ca];
        *ca.keyless_parents[position].get_or_init(|| {
            let certificate = &ca.issuers[position].certificate;
            let candidates = self.cas_of(&ca.store).filter(|other| {
                let issuer = &self.cas[*other].issuers[0];
                !issuer.has_key && issuer.certificate.subject == certificate.issuer
            });
            self.find_signer(certificate, candidates.collect())
        })
    }

    /// Names and key IDs can be copied, so only the signature decides. Older CAs come first, so that copies cost no time.
    fn find_signer(&self, certificate: &Certificate, mut candidates: Vec<usize>) -> Option<usize> {
        let certificates = |ca: usize| self.cas[ca].issuers.iter().map(|issuer| &issuer.certificate);
        candidates.sort_by_key(|ca| self.cas[*ca].issuers[0].created_ms);
        let key_id = &certificate.authority_key_id;
        let (likely, unlikely): (Vec<usize>, Vec<usize>) = candidates
            .into_iter()
            .partition(|ca| certificates(*ca).any(|signer| signer.extensions.subject_key_id == *key_id));
        let mut candidates = likely
            .into_iter()
            .chain(unlikely.into_iter().take(UNLIKELY_SIGNERS_MAX));
        candidates.find(|ca| {
            let signer = certificates(*ca).find(|signer| signer.can_sign_certificates());
            signer.is_some_and(|signer| certificate.is_signed_by(signer))
        })
    }
}

impl Cache {
    /// The registry drops it when the node is sealed.
    fn of(app: &AppState) -> Arc<Self> {
        let build = || Ok::<_, Infallible>((Self::default(), size_of::<Self>()));
        let Ok(cache) = app
            .operations
            .registry()
            .computed()
            .get_or_build("CA directory", 0, |_| true, build);
        cache
    }
}

impl Sources {
    fn add(&mut self, unchanged: Precondition) {
        if let Precondition::Unchanged { secret, .. } = unchanged {
            self.existing.insert(secret);
        } else if let Precondition::StillThere { place, .. } = unchanged {
            self.absent.insert(place);
        }
    }

    /// Reads the changes since the last call, so its cost does not grow with the number of mounts.
    fn are_unchanged(&mut self, app: &AppState) -> Result<bool> {
        loop {
            let secret = match self.changes.try_recv() {
                Ok(Change::Secret { secret, .. }) if !self.existing.contains(&secret) => secret,
                Err(TryRecvError::Empty) => return Ok(true),
                _ => return Ok(false),
            };
            if !self.absent.is_empty()
                && let Some(record) = app.cluster.view().secret(&secret)?
                && record
                    .place
                    .is_some_and(|name_key| self.absent.contains(&name_key))
            {
                return Ok(false);
            }
        }
    }
}

/// One corrupt record must not stop the logins and the issuers of all other mounts. The status reports it.
fn unless_corrupt<T: Default>(result: Result<T>) -> Result<T> {
    match result {
        Err(OperationError::Damaged(_)) => Ok(T::default()),
        result => result,
    }
}
