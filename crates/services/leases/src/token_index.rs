//! Finds tokens by policy, entity, role or creator, with an index in this node's memory.
//!
//! A namespace's index covers its tokens up to some handle. A search reads the tokens after that, and adds them to the index.
//! The audit log names each token that was granted since the last search (rule 16).
//!
//! Invariant: the index has every key of each covered token that existed at its log index. It may have more.

use super::{Lease, LeaseContent, Leases, Token, path_index::handle_key};
use conclave_cluster::{
    command::LeaseView,
    model::{Action, AuditKey, NameHmac, OutcomeKind},
    state::{AuditFilter, StateView},
};
use conclave_operations::operations::OperationError;
use conclave_seal::Keyring;
use conclave_types::name::NamespacePath;
use std::{
    collections::{BTreeSet, HashMap},
    ops::{Bound, ControlFlow},
    time::Duration,
};
use tokio::{
    sync::Mutex,
    task::yield_now,
    time::{Instant, timeout_at},
};

/// The number of keys, of about 30 bytes each, at which an index stops covering more tokens.
const KEYS_MAX: usize = 2_000_000;
/// How long a search waits for the index to be free and current. Then it reads all tokens.
const UPDATE_TIME_MAX: Duration = Duration::from_millis(500);
/// An index is rebuilt after as many grants as it had tokens, and this many more. That drops the expired tokens.
const SPARE_GRANTS: usize = 4_096;
const FIRST_HANDLE: NameHmac = NameHmac([0; 16]);
const LAST_HANDLE: NameHmac = NameHmac([0xff; 16]);

/// A property by which tokens are found.
#[derive(Clone, Copy)]
pub enum TokenKey<'a> {
    /// One of its own policies.
    Policy(&'a str),
    /// The ID of its entity, or that of one of its creators.
    Entity(&'a str),
    /// The user or role that issued it, as `ACCESSOR/NAME`.
    Role(&'a str),
    /// The principal of one of its creators, in lowercase.
    Creator(&'a str),
    /// See [`Token::is_unattributed`].
    Unattributed,
}

/// The indexes, by lease store. They hold only keyed hashes, so a sealed node may keep them.
pub(super) type TokenIndexes = Mutex<HashMap<NameHmac, TokenIndex>>;

#[derive(Default)]
pub(super) struct TokenIndex {
    /// Hashed keys, each with the handle key of a token.
    keys: BTreeSet<(u32, NameHmac)>,
    /// The last covered handle key.
    end: Option<NameHmac>,
    /// The first audit entry that it has not seen.
    next_entry: Option<AuditKey>,
    scanned_count: usize,
    grant_count: usize,
}

/// What stays the same during one search.
struct TokenSearch<'a> {
    leases: &'a Leases,
    keyring: &'a Keyring,
    store: NameHmac,
    now_ms: u64,
    deadline: Instant,
}

impl TokenKey<'_> {
    fn hash(self, keyring: &Keyring) -> u32 {
        let (kind, text) = match self {
            Self::Policy(name) => ("policy", name),
            Self::Entity(id) => ("entity", id),
            Self::Role(name) => ("role", name),
            Self::Creator(principal) => ("creator", principal),
            Self::Unattributed => ("unattributed", ""),
        };
        let NameHmac([a, b, c, d, ..]) = keyring.identity(&format!("token {kind} {text}"));
        u32::from_le_bytes([a, b, c, d])
    }
}

impl TokenIndex {
    fn insert(&mut self, keyring: &Keyring, handle: NameHmac, token: &Token) {
        let mut add = |key: TokenKey<'_>| {
            self.keys.insert((key.hash(keyring), handle));
        };
        for policy in &token.policies {
            add(TokenKey::Policy(policy));
        }
        if let Some(id) = &token.entity {
            add(TokenKey::Entity(id));
        }
        if let Some(role) = &token.role {
            add(TokenKey::Role(&format!("{}/{}", role.accessor, role.name)));
        }
        for link in token.identity.iter().flat_map(|identity| identity.chain()) {
            if let Some(id) = &link.entity_id {
                add(TokenKey::Entity(id));
            }
            if let Some(principal) = &link.principal {
                add(TokenKey::Creator(&principal.to_lowercase()));
            }
        }
        if token.is_unattributed() {
            add(TokenKey::Unattributed);
        }
    }

    /// The first handle keys after `after` that have one of the hashed keys.
    fn page(&self, hashes: &[u32], after: Option<NameHmac>) -> Vec<NameHmac> {
        let mut handles = BTreeSet::new();
        for &hash in hashes {
            let start = after.map_or(Bound::Included((hash, FIRST_HANDLE)), |after| {
                Bound::Excluded((hash, after))
            });
            let range = self.keys.range((start, Bound::Included((hash, LAST_HANDLE))));
            handles.extend(range.take(Leases::READ_PAGE_SIZE).map(|(_, handle)| *handle));
        }
        handles.into_iter().take(Leases::READ_PAGE_SIZE).collect()
    }
}

impl Leases {
    /// Like [`Self::each`] for tokens, but it may skip those that have none of the keys.
    pub async fn each_token_with(
        &self,
        namespace: &NamespacePath,
        keys: &[TokenKey<'_>],
        after: Option<&str>,
        take: &mut (dyn FnMut(Lease<Token>) -> ControlFlow<()> + Send),
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let now_ms = self.cluster.read_barrier(deadline).await?.now_ms();
        let keyring = self.sealer.keyring()?;
        let search = TokenSearch {
            leases: self,
            keyring: &keyring,
            store: keyring.lease_store(Token::KIND, namespace),
            now_ms,
            deadline,
        };
        let ready_by = Instant::now() + UPDATE_TIME_MAX;
        if let Ok(mut indexes) = timeout_at(ready_by, self.token_indexes.lock()).await {
            let others = indexes.iter().filter(|(store, _)| **store != search.store);
            if others.map(|(_, index)| index.keys.len()).sum::<usize>() > KEYS_MAX {
                indexes.retain(|store, _| *store == search.store);
            }
            let index = indexes.entry(search.store).or_default();
            if search.update(index, ready_by).await? {
                let hashes: Vec<u32> = keys.iter().map(|key| key.hash(&keyring)).collect();
                let after = after.map(|handle| handle_key::<Token>(&keyring, search.store, handle));
                if search
                    .visit_covered(index, &hashes, after, take)
                    .await?
                    .is_continue()
                {
                    search.visit_rest(index, after, take).await?;
                }
                return Ok(());
            }
        }
        self.each(namespace, after, take, deadline).await
    }
}

impl TokenSearch<'_> {
    /// Adds the tokens that were granted or rewritten since the last update. Returns whether that ended in time.
    async fn update(&self, index: &mut TokenIndex, ready_by: Instant) -> Result<bool, OperationError> {
        let view = self.leases.cluster.view();
        let filter = AuditFilter {
            actions: vec![Action::Grant, Action::Login, Action::Refill],
            outcome: Some(OutcomeKind::Done),
            ..AuditFilter::default()
        };
        loop {
            let is_worn = index.grant_count > index.scanned_count + SPARE_GRANTS;
            let is_logged = |key: &AuditKey| !is_worn && !view.meta().audit.is_pruned(key.index);
            let Some(from) = index.next_entry.filter(is_logged) else {
                *index = TokenIndex::default();
                break;
            };
            let page = view.audit(&filter, Some(from), Leases::READ_PAGE_SIZE, false)?;
            for id in page.records.iter().filter_map(|(_, record)| record.lease()) {
                if let Some(lease) = view.lease(id, self.now_ms)?
                    && lease.store == self.store
                    && Some(lease.handle) <= index.end
                {
                    index.insert(self.keyring, lease.handle, &self.decrypt(&lease).await?.content);
                }
            }
            index.grant_count += page.records.len();
            if page.next.is_none() {
                break;
            }
            index.next_entry = page.next;
            if Instant::now() >= ready_by {
                return Ok(false);
            }
            yield_now().await;
        }
        index.next_entry = Some(next_audit_key(&view));
        Ok(true)
    }

    async fn visit_covered(
        &self,
        index: &mut TokenIndex,
        hashes: &[u32],
        mut after: Option<NameHmac>,
        take: &mut (dyn FnMut(Lease<Token>) -> ControlFlow<()> + Send),
    ) -> Result<ControlFlow<()>, OperationError> {
        loop {
            let (view, handles) = (self.leases.cluster.view(), index.page(hashes, after));
            for &handle in &handles {
                match view.lease_by_handle(self.store, handle, self.now_ms)? {
                    Some(lease) if lease.is_living && take(self.decrypt(&lease).await?).is_break() => {
                        return Ok(ControlFlow::Break(()));
                    }
                    Some(_) => {}
                    None => {
                        for &hash in hashes {
                            index.keys.remove(&(hash, handle));
                        }
                    }
                }
            }
            if handles.len() < Leases::READ_PAGE_SIZE {
                return Ok(ControlFlow::Continue(()));
            }
            after = handles.last().copied();
            self.pause().await?;
        }
    }

    async fn visit_rest(
        &self,
        index: &mut TokenIndex,
        after: Option<NameHmac>,
        take: &mut (dyn FnMut(Lease<Token>) -> ControlFlow<()> + Send),
    ) -> Result<(), OperationError> {
        let mut after = after.max(index.end);
        loop {
            let view = self.leases.cluster.view();
            let leases = view.leases_of(self.store, after, Leases::READ_PAGE_SIZE, self.now_ms)?;
            let extends_index = after == index.end && index.keys.len() < KEYS_MAX;
            if leases.is_empty() {
                if extends_index {
                    index.end = Some(LAST_HANDLE);
                }
                return Ok(());
            }
            // A renewal that is already in the log can revive a token that has expired by `now_ms`.
            for lease in leases.iter().filter(|lease| lease.is_living || extends_index) {
                let token = self.decrypt(lease).await?;
                if extends_index {
                    index.insert(self.keyring, lease.handle, &token.content);
                    (index.end, index.scanned_count) = (Some(lease.handle), index.scanned_count + 1);
                }
                if lease.is_living && take(token).is_break() {
                    return Ok(());
                }
            }
            after = leases.last().map(|lease| lease.handle);
            self.pause().await?;
        }
    }

    async fn decrypt(&self, lease: &LeaseView) -> Result<Lease<Token>, OperationError> {
        let decryption = self
            .leases
            .decrypt(self.keyring, lease, self.now_ms, self.deadline);
        decryption.await
    }

    /// Lets other tasks run between two pages.
    async fn pause(&self) -> Result<(), OperationError> {
        if Instant::now() >= self.deadline {
            return Err(OperationError::Overloaded);
        }
        yield_now().await;
        Ok(())
    }
}

/// The lowest key of an audit entry that is not in this state yet.
fn next_audit_key(view: &StateView) -> AuditKey {
    AuditKey {
        index: view.applied_index().map_or(0, |index| index + 1),
        position: 0,
        step: 0,
    }
}
