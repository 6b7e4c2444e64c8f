//! The stored form of policies, and the built-in ones.
//!
//! `default` and `response-wrapping` are built in, and `default` can be overwritten. `root` has no text.

use conclave_api::{AppState, state_time};
use conclave_catalog::registry::{HistoryView, Record, Records};
use conclave_service::operations::OperationError;
use conclave_types::{calendar, name::NamespacePath, plaintext};
use conclave_vault_policy::{self as policy, GrantedPolicy, Policy, TemplateOptions};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::{
    convert::Infallible,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{SystemTime, UNIX_EPOCH},
};
use tokio::time::Instant;
use zeroize::Zeroizing;

/// The policy that allows everything. A token that has it has no other.
pub const ROOT: &str = "root";
/// The policy that tokens get unless it is turned off.
pub const DEFAULT: &str = "default";
/// The policy of wrapping tokens.
pub const RESPONSE_WRAPPING: &str = "response-wrapping";

/// The stored fields of a policy. Fields added later need a default.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct PolicyFields {
    pub text: String,
    /// The number of writes.
    pub version: i64,
    pub cas_required: bool,
    /// Whether values substituted into templated paths may contain slashes, and wildcards.
    pub allows_slashes: bool,
    pub allows_wildcards: bool,
    /// State time by a node's clock. `None` for a built-in policy that was never written.
    pub modified_ms: Option<u64>,
    /// From this time on, the policy counts as deleted.
    pub expires_ms: Option<u64>,
}

/// A stored or built-in policy, with its parsed form.
pub struct StoredPolicy {
    /// Unique in this process. It identifies this version of the policy in cache keys.
    pub(super) instance: u64,
    fields: PolicyFields,
    /// Parsed on first use. It holds `None` if only a newer release can parse the text.
    policy: OnceLock<Option<Policy>>,
}

impl From<PolicyFields> for StoredPolicy {
    fn from(fields: PolicyFields) -> Self {
        static NEXT_INSTANCE: AtomicU64 = AtomicU64::new(0);
        Self {
            instance: NEXT_INSTANCE.fetch_add(1, Ordering::Relaxed),
            fields,
            policy: OnceLock::new(),
        }
    }
}

impl Record for StoredPolicy {
    const KIND: &'static str = "vault policy";

    fn history_view(&self, name: &str) -> Option<HistoryView> {
        let mut fields = json!({
            "policy": self.fields.text,
            "cas_required": self.fields.cas_required,
            "allow_slashes_in_identity_templates": self.fields.allows_slashes,
            "allow_wildcards_in_identity_templates": self.fields.allows_wildcards,
        });
        if let Some(expires_ms) = self.fields.expires_ms {
            fields["expiration"] = state_time::timestamp(expires_ms).to_string().into();
        }
        Some(HistoryView::new(
            "policy",
            name,
            format!("sys/policies/acl/{name}"),
            fields,
        ))
    }

    fn built_in_view(&self, name: &str) -> Option<HistoryView> {
        built_in(name)?.history_view(name)
    }

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(&self.fields)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice::<PolicyFields>(bytes).ok().map(Self::from)
    }
}

impl StoredPolicy {
    pub fn fields(&self) -> &PolicyFields {
        &self.fields
    }

    pub fn to_granted_policy<'a>(
        &'a self,
        namespace: &'a NamespacePath,
    ) -> Result<GrantedPolicy<'a>, OperationError> {
        let policy = self.policy.get_or_init(|| {
            // A later correction of the cluster's time must not bring back a rule that has expired.
            let offset_ms = calendar::offset_at_ms(self.fields.modified_ms.unwrap_or(u64::MAX));
            Some(Policy::parse(&self.fields.text).ok()?.with_time_offset(offset_ms))
        });
        let later = || {
            OperationError::Damaged("a stored policy cannot be parsed by this version of Conclave".to_owned())
        };
        Ok(GrantedPolicy {
            policy: policy.as_ref().ok_or_else(later)?,
            namespace,
            filling: TemplateOptions {
                slashes: self.fields.allows_slashes,
                wildcards: self.fields.allows_wildcards,
            },
        })
    }
}

/// Returns the built-in policy of this name, if any.
pub fn built_in(name: &str) -> Option<Arc<StoredPolicy>> {
    static DEFAULT_POLICY: OnceLock<Arc<StoredPolicy>> = OnceLock::new();
    static RESPONSE_WRAPPING_POLICY: OnceLock<Arc<StoredPolicy>> = OnceLock::new();
    let (policy, text) = match name {
        DEFAULT => (&DEFAULT_POLICY, policy::DEFAULT),
        RESPONSE_WRAPPING => (&RESPONSE_WRAPPING_POLICY, policy::RESPONSE_WRAPPING),
        _ => return None,
    };
    let make = || {
        let fields = PolicyFields {
            text: text.to_owned(),
            version: 1,
            ..PolicyFields::default()
        };
        Arc::new(fields.into())
    };
    Some(policy.get_or_init(make).clone())
}

/// Finds an unexpired policy. `root` is never found, because it has no text.
pub fn find(records: &Records, name: &str, now_ms: u64) -> Result<Option<Arc<StoredPolicy>>, OperationError> {
    Ok(effective(records.get::<StoredPolicy>(name)?, name, now_ms))
}

/// The policy in effect for a name: the stored one until it expires, and otherwise the built-in one.
pub(crate) fn effective(
    stored_policy: Option<Arc<StoredPolicy>>,
    name: &str,
    now_ms: u64,
) -> Option<Arc<StoredPolicy>> {
    let is_unexpired = |stored_policy: &Arc<StoredPolicy>| {
        stored_policy
            .fields
            .expires_ms
            .is_none_or(|expires_ms| now_ms < expires_ms)
    };
    stored_policy.filter(is_unexpired).or_else(|| built_in(name))
}

/// The sorted names of a namespace's stored policies, each with the time from which it is not listed.
struct PolicyNameIndex(Vec<(String, Option<u64>)>);

impl PolicyNameIndex {
    fn build(records: &Records) -> Self {
        let mut entries = Vec::new();
        for (name, stored_policy) in records.all::<StoredPolicy>() {
            // A corrupt policy is listed, so that an operator can find it. An expired one gives way to the built-in one.
            let expires_ms = stored_policy.ok().and_then(|policy| policy.fields.expires_ms);
            entries.push((name.to_owned(), expires_ms.filter(|_| built_in(name).is_none())));
        }
        entries.sort_unstable();
        Self(entries)
    }
}

/// The sorted names of all policies that can be assigned, except `root`.
pub fn names(records: &Records, now_ms: u64) -> Vec<String> {
    names_with_prefix(records, "", now_ms)
}

/// Those of [`names`] that start with `prefix`. It does not visit the others.
pub fn names_with_prefix(records: &Records, prefix: &str, now_ms: u64) -> Vec<String> {
    let build = || Ok::<_, Infallible>(PolicyNameIndex::build(records));
    let Ok(name_index) = records.index_of(&[StoredPolicy::KIND], build);
    let start = name_index.0.partition_point(|(name, _)| name.as_str() < prefix);
    let entries = name_index.0[start..].iter();
    let mut names = Vec::new();
    for (name, expires_ms) in entries.take_while(|(name, _)| name.starts_with(prefix)) {
        if expires_ms.is_none_or(|expires_ms| now_ms < expires_ms) {
            names.push(name.clone());
        }
    }
    if DEFAULT.starts_with(prefix)
        && let Err(index) = names.binary_search_by(|name| name.as_str().cmp(DEFAULT))
    {
        names.insert(index, DEFAULT.to_owned());
    }
    names
}

/// Returns those of `names` for which no policy exists. `root` always exists.
pub async fn missing(
    app: &AppState,
    namespace: &NamespacePath,
    names: &[String],
    deadline: Instant,
) -> Result<Vec<String>, OperationError> {
    let records = app.operations.registry().records(namespace, deadline).await?;
    let now_ms = expiry_clock_ms(app);
    let is_missing = |name: &&String| *name != ROOT && matches!(find(&records, name, now_ms), Ok(None));
    Ok(names.iter().filter(is_missing).cloned().collect())
}

/// The time by which policies expire: this node's clock, or the state time if that is later.
pub fn expiry_clock_ms(app: &AppState) -> u64 {
    now_ms().max(app.cluster.view().time_ms())
}

/// The state time by this node's clock. The expiry that a caller gives a policy is relative to it.
pub fn now_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    calendar::state_now_ms(u64::try_from(now.as_millis()).unwrap_or(u64::MAX))
}
