//! The preconditions of a request's authorization, for permissions that are stored in the cluster (rule 12).
//!
//! Another node may change such permissions while a request runs. So each command of the request carries the
//! preconditions under which it was authorized. If one no longer holds, the state machine rejects the command
//! and the request is authorized again. An acknowledged permission change therefore applies to every later
//! request, on every node.

use conclave_cluster::{command::Precondition, model::LeaseId, node::ProposeError};
use conclave_seal::SealedReason;
use conclave_types::{grants::Grants, name::StorePath};
use futures::future::BoxFuture;
use std::{
    io,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};
use tokio::time::Instant;

/// What a request's authorization depends on in addition to its grants, and how to repeat it. Empty if only
/// the grants matter, as for a client certificate.
#[derive(Clone, Default)]
pub struct AuthzPreconditions(Option<Arc<AuthzState>>);

/// Authorizes one request again, on demand.
pub trait Authorizer: Send + Sync {
    /// Authorizes the request against everything that was committed before this call.
    fn judge(
        &self,
        granularity: PreconditionGranularity,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<AuthzDecision, AuthzError>>;

    /// Notes that the request has spent a use of its credential. For the rest of the request, the credential
    /// need not be valid.
    fn note_use_spent(&self) {}

    /// The caller's current grants, if they differ from `before`, which the request started with. Grants that
    /// a handler substituted for the authorized ones are never replaced.
    fn changed_grants(&self, _before: &Arc<Grants>) -> Option<Arc<Grants>> {
        None
    }

    /// The state time from which the latest decision may be outdated without a write, because a policy, rule or
    /// membership expires.
    fn expires_ms(&self) -> Option<u64> {
        None
    }

    /// The mount path by which the request reached this store, and whether it is a KV version 1 mount.
    fn kv_mount(&self, _store: &StorePath) -> Option<(&str, bool)> {
        None
    }
}

/// The granularity of an authorization's preconditions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PreconditionGranularity {
    /// One precondition per namespace, on its count of permission changes.
    Namespaces,
    /// One precondition per record that was read. They hold even while other records change constantly.
    Records,
}

/// An authorization decision.
pub struct AuthzDecision {
    /// Whether the request is allowed.
    pub is_allowed: bool,
    /// The preconditions that must still hold when its commands are applied.
    pub by: Vec<Precondition>,
}

/// Why no authorization decision could be made.
#[derive(Debug, Clone, thiserror::Error)]
pub enum AuthzError {
    /// The node is sealed and cannot decrypt the authorization records.
    #[error(transparent)]
    Sealed(#[from] SealedReason),
    /// No quorum confirmed the current state.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// Something that the authorization depends on has changed. The client must retry.
    #[error("the permissions or the target changed during the request; try again")]
    Changed,
    /// The local data is corrupt or cannot be decrypted.
    #[error("{0}")]
    Damaged(String),
}

struct AuthzState {
    authorizer: Arc<dyn Authorizer>,
    preconditions: Mutex<Arc<[Precondition]>>,
    /// The credential with limited uses, of which the request must still spend one, whatever it does.
    lease_to_spend: Mutex<Option<LeaseId>>,
    /// Looks up the current configured grants, for a caller that authenticated by a credential in the
    /// request.
    grants_now: Option<GrantsLookup>,
    is_wrapped: AtomicBool,
}

type GrantsLookup = Arc<dyn Fn() -> Arc<Grants> + Send + Sync>;

impl AuthzPreconditions {
    /// The basis of a request that `authorizer` allowed under `preconditions`.
    pub fn new(authorizer: Arc<dyn Authorizer>, preconditions: Vec<Precondition>) -> Self {
        Self(Some(Arc::new(AuthzState {
            authorizer,
            preconditions: Mutex::new(deduplicate(preconditions)),
            lease_to_spend: Mutex::default(),
            grants_now: None,
            is_wrapped: AtomicBool::new(false),
        })))
    }

    /// Adds a lookup of the caller's current grants, for work that outlives the request, such as a stream.
    pub fn granting(self, grants_now: impl Fn() -> Arc<Grants> + Send + Sync + 'static) -> Self {
        Self(self.0.map(|state| {
            Arc::new(AuthzState {
                authorizer: state.authorizer.clone(),
                preconditions: Mutex::new(lock(&state.preconditions).clone()),
                lease_to_spend: Mutex::new(*lock(&state.lease_to_spend)),
                grants_now: Some(Arc::new(grants_now)),
                is_wrapped: state.is_wrapped.load(Ordering::Relaxed).into(),
            })
        }))
    }

    /// The caller's current grants, if it authenticated by a credential in the request. [`Self::reauthorize`]
    /// tells whether that credential is still valid.
    pub fn grants_now(&self) -> Option<Arc<Grants>> {
        let grants_now = self.0.as_ref()?.grants_now.as_ref()?;
        Some(grants_now())
    }

    /// Adds a second authorizer, which must allow the request too.
    pub fn and(self, authorizer: Arc<dyn Authorizer>, preconditions: Vec<Precondition>) -> Self {
        let Some(first) = self.0 else {
            return Self::new(authorizer, preconditions);
        };
        let lease_to_spend = *lock(&first.lease_to_spend);
        let preconditions = [&lock(&first.preconditions)[..], &preconditions].concat();
        let combined_authorizer = CombinedAuthorizer {
            first: first.authorizer.clone(),
            second: authorizer,
        };
        Self(Some(Arc::new(AuthzState {
            authorizer: Arc::new(combined_authorizer),
            preconditions: Mutex::new(deduplicate(preconditions)),
            lease_to_spend: Mutex::new(lease_to_spend),
            grants_now: first.grants_now.clone(),
            is_wrapped: first.is_wrapped.load(Ordering::Relaxed).into(),
        })))
    }

    /// Makes the request spend one use of this lease.
    pub fn spending(self, lease: LeaseId) -> Self {
        if let Some(state) = &self.0 {
            *lock(&state.lease_to_spend) = Some(lease);
        }
        self
    }

    /// Notes that the request's response will be wrapped. The clones of this value share the note.
    pub fn note_wrapped(&self) {
        if let Some(state) = &self.0 {
            state.is_wrapped.store(true, Ordering::Relaxed);
        }
    }

    /// Whether the request's response will be wrapped.
    pub fn is_wrapped(&self) -> bool {
        self.0
            .as_ref()
            .is_some_and(|state| state.is_wrapped.load(Ordering::Relaxed))
    }

    /// The lease of which the request's next command must spend a use.
    pub fn to_spend(&self) -> Option<LeaseId> {
        self.0.as_ref().and_then(|state| *lock(&state.lease_to_spend))
    }

    /// Notes that the use was spent. It may have been the last, so the precondition that the lease is valid
    /// is dropped.
    pub fn note_use_spent(&self) {
        let Some(state) = &self.0 else { return };
        if let Some(lease) = lock(&state.lease_to_spend).take() {
            state.authorizer.note_use_spent();
            let mut preconditions = lock(&state.preconditions);
            let others = preconditions.iter().copied();
            *preconditions = others
                .filter(|precondition| *precondition != Precondition::Living { lease })
                .collect();
        }
    }

    /// The caller's grants as of the last reauthorization, if they differ from `before`.
    pub fn changed_grants(&self, before: &Arc<Grants>) -> Option<Arc<Grants>> {
        self.0.as_ref()?.authorizer.changed_grants(before)
    }

    /// Whether the authorization depends only on the caller's grants.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The preconditions of the latest authorization.
    pub fn preconditions(&self) -> Arc<[Precondition]> {
        match &self.0 {
            Some(state) => lock(&state.preconditions).clone(),
            None => Arc::default(),
        }
    }

    /// Authorizes the request again, and returns whether it is still allowed.
    pub async fn reauthorize(
        &self,
        granularity: PreconditionGranularity,
        deadline: Instant,
    ) -> Result<bool, AuthzError> {
        let Some(state) = &self.0 else {
            return Ok(true);
        };
        let AuthzDecision { is_allowed, by } = state.authorizer.judge(granularity, deadline).await?;
        *lock(&state.preconditions) = deduplicate(by);
        Ok(is_allowed)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `preconditions`")]
    pub fn by(&self) -> Arc<[Precondition]> {
        self.preconditions()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `reauthorize`")]
    pub async fn judge_again(
        &self,
        granularity: PreconditionGranularity,
        deadline: Instant,
    ) -> Result<bool, AuthzError> {
        self.reauthorize(granularity, deadline).await
    }

    /// See [`Authorizer::expires_ms`].
    pub fn expires_ms(&self) -> Option<u64> {
        self.0.as_ref()?.authorizer.expires_ms()
    }

    /// See [`Authorizer::kv_mount`].
    pub fn kv_mount(&self, store: &StorePath) -> Option<(&str, bool)> {
        self.0.as_ref()?.authorizer.kv_mount(store)
    }
}

/// Combines two authorizers, which must both allow the request.
struct CombinedAuthorizer {
    first: Arc<dyn Authorizer>,
    second: Arc<dyn Authorizer>,
}

impl Authorizer for CombinedAuthorizer {
    fn judge(
        &self,
        granularity: PreconditionGranularity,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<AuthzDecision, AuthzError>> {
        Box::pin(async move {
            let mut decision = self.first.judge(granularity, deadline).await?;
            if decision.is_allowed {
                let second = self.second.judge(granularity, deadline).await?;
                decision.is_allowed = second.is_allowed;
                decision.by.extend(second.by);
            }
            Ok(decision)
        })
    }

    fn note_use_spent(&self) {
        self.first.note_use_spent();
        self.second.note_use_spent();
    }

    fn changed_grants(&self, before: &Arc<Grants>) -> Option<Arc<Grants>> {
        let first = self.first.changed_grants(before);
        first.or_else(|| self.second.changed_grants(before))
    }

    fn expires_ms(&self) -> Option<u64> {
        self.first
            .expires_ms()
            .into_iter()
            .chain(self.second.expires_ms())
            .min()
    }

    fn kv_mount(&self, store: &StorePath) -> Option<(&str, bool)> {
        self.first.kv_mount(store).or_else(|| self.second.kv_mount(store))
    }
}

/// Removes duplicates, so that apply checks each precondition once. Path resolution and authorization often
/// yield the same one.
fn deduplicate(preconditions: Vec<Precondition>) -> Arc<[Precondition]> {
    let mut unique = Vec::with_capacity(preconditions.len());
    for condition in preconditions {
        if !unique.contains(&condition) {
            unique.push(condition);
        }
    }
    unique.into()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl From<io::Error> for AuthzError {
    fn from(error: io::Error) -> Self {
        Self::Damaged(error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An authorizer with a fixed decision and a precondition on one lease.
    struct FixedAuthorizer(bool, u8);

    impl Authorizer for FixedAuthorizer {
        fn judge(
            &self,
            _: PreconditionGranularity,
            _: Instant,
        ) -> BoxFuture<'_, Result<AuthzDecision, AuthzError>> {
            Box::pin(async {
                Ok(AuthzDecision {
                    is_allowed: self.0,
                    by: vec![lease_is_valid(self.1)],
                })
            })
        }
    }

    fn lease_is_valid(lease: u8) -> Precondition {
        Precondition::Living {
            lease: LeaseId([lease; 16]),
        }
    }

    #[tokio::test]
    async fn combined_authorizers_must_both_allow() {
        for (first, second) in [(true, true), (true, false), (false, true)] {
            let basis = AuthzPreconditions::new(Arc::new(FixedAuthorizer(first, 1)), vec![lease_is_valid(1)]);
            let basis = basis.and(
                Arc::new(FixedAuthorizer(second, 2)),
                vec![lease_is_valid(2), lease_is_valid(1)],
            );
            assert_eq!(*basis.preconditions(), [lease_is_valid(1), lease_is_valid(2)]);
            let allowed = basis
                .reauthorize(PreconditionGranularity::Records, Instant::now())
                .await;
            assert_eq!(allowed.unwrap(), first && second);
        }
        let alone =
            AuthzPreconditions::default().and(Arc::new(FixedAuthorizer(true, 1)), vec![lease_is_valid(1)]);
        assert_eq!(*alone.preconditions(), [lease_is_valid(1)]);
    }
}
