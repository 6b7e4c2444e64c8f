//! How policies are kept.
//!
//! `default` and `response-wrapping` are there from the start; the first can be replaced. `root` has no text.

use conclave_api::Edge;
use conclave_catalog::registry::{Record, Records};
use conclave_service::operations::OperationError;
use conclave_types::{name::NamespacePath, plaintext};
use conclave_vault_policy::{self as policy, Filling, Granted, Policy};
use serde::{Deserialize, Serialize};
use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{SystemTime, UNIX_EPOCH},
};
use tokio::time::Instant;
use zeroize::Zeroizing;

/// It allows everything, and no other counts beside it.
pub const ROOT: &str = "root";
/// What tokens have unless somebody says otherwise.
pub(super) const DEFAULT: &str = "default";
/// What wrapped answers are fetched with.
pub(super) const RESPONSE_WRAPPING: &str = "response-wrapping";

/// A policy as it is kept. What a later build adds to it has a default.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Kept {
    pub(super) text: String,
    /// Counts its writes.
    pub(super) version: i64,
    pub(super) cas_required: bool,
    /// What the names of who asks may have in them where they are filled into paths.
    pub(super) allows_slashes: bool,
    pub(super) allows_wildcards: bool,
    /// By the clocks of nodes, in milliseconds since 1970; `None`: it was never written.
    pub(super) modified_ms: Option<u64>,
    /// From when on it counts as deleted.
    pub(super) expires_ms: Option<u64>,
}

/// A policy that lies in the registry, or is there from the start.
pub(super) struct Stored {
    /// Unique in this process. It identifies this version of the policy in cache keys.
    pub(super) instance: u64,
    kept: Kept,
    /// Read once it is judged by. `None` within: only a later build understands it.
    policy: OnceLock<Option<Policy>>,
}

impl From<Kept> for Stored {
    fn from(kept: Kept) -> Self {
        static NEXT_INSTANCE: AtomicU64 = AtomicU64::new(0);
        Self {
            instance: NEXT_INSTANCE.fetch_add(1, Ordering::Relaxed),
            kept,
            policy: OnceLock::new(),
        }
    }
}

impl Record for Stored {
    const KIND: &'static str = "vault policy";

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(&self.kept)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice::<Kept>(bytes).ok().map(Self::from)
    }
}

impl Stored {
    pub(super) fn kept(&self) -> &Kept {
        &self.kept
    }

    pub(super) fn granted<'a>(&'a self, namespace: &'a NamespacePath) -> Result<Granted<'a>, OperationError> {
        let policy = self.policy.get_or_init(|| Policy::parse(&self.kept.text).ok());
        let later =
            || OperationError::Damaged("only a later version of Conclave understands a policy".to_owned());
        Ok(Granted {
            policy: policy.as_ref().ok_or_else(later)?,
            namespace,
            filling: Filling {
                slashes: self.kept.allows_slashes,
                wildcards: self.kept.allows_wildcards,
            },
        })
    }
}

/// A policy that is there from the start.
pub(super) fn built_in(name: &str) -> Option<Arc<Stored>> {
    static DEFAULT_POLICY: OnceLock<Arc<Stored>> = OnceLock::new();
    static RESPONSE_WRAPPING_POLICY: OnceLock<Arc<Stored>> = OnceLock::new();
    let (policy, text) = match name {
        DEFAULT => (&DEFAULT_POLICY, policy::DEFAULT),
        RESPONSE_WRAPPING => (&RESPONSE_WRAPPING_POLICY, policy::RESPONSE_WRAPPING),
        _ => return None,
    };
    let make = || {
        let kept = Kept {
            text: text.to_owned(),
            version: 1,
            ..Kept::default()
        };
        Arc::new(kept.into())
    };
    Some(policy.get_or_init(make).clone())
}

/// A policy that has a text, unless its time is over by now.
pub(super) fn find(
    records: &Records,
    name: &str,
    now_ms: u64,
) -> Result<Option<Arc<Stored>>, OperationError> {
    Ok(in_force(records.get::<Stored>(name)?, name, now_ms))
}

/// What counts for a name: the policy that lies there, until its end, or else the one that is there from the start.
pub(super) fn in_force(stored: Option<Arc<Stored>>, name: &str, now_ms: u64) -> Option<Arc<Stored>> {
    let lives = |stored: &Arc<Stored>| {
        stored
            .kept
            .expires_ms
            .is_none_or(|expires_ms| now_ms < expires_ms)
    };
    stored.filter(lives).or_else(|| built_in(name))
}

/// The names of all that can be given to tokens, but `root`.
pub(super) fn names(records: &Records, now_ms: u64) -> Vec<String> {
    let mut names = records.names::<Stored>();
    names.retain(|name| !matches!(find(records, name, now_ms), Ok(None)));
    if let Err(at) = names.binary_search_by(|name| name.as_str().cmp(DEFAULT)) {
        names.insert(at, DEFAULT.to_owned());
    }
    names
}

/// Those of these names that no policy has. `root` has no text, and is none of them.
pub async fn missing(
    edge: &Edge,
    namespace: &NamespacePath,
    names: &[String],
    deadline: Instant,
) -> Result<Vec<String>, OperationError> {
    let records = edge.operations.registry().records(namespace, deadline).await?;
    let now_ms = present_ms(edge);
    let is_missing = |name: &&String| *name != ROOT && matches!(find(&records, name, now_ms), Ok(None));
    Ok(names.iter().filter(is_missing).cloned().collect())
}

/// By which time a policy has ended: the leader's, which all nodes know, where this one's clock is behind it.
pub fn present_ms(edge: &Edge) -> u64 {
    now_ms().max(edge.cluster.view().time_ms())
}

/// By this node's clock, in milliseconds since 1970: so callers mean the end that they give a policy.
pub(super) fn now_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}
