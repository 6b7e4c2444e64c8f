//! Remembers the ACL of one token, so that a request need not find and combine its policies.
//!
//! The ACL is keyed by the preconditions that the request's commands carry. A request derives those from this
//! node's applied state, so it never gets an ACL that is older than that state, and apply rejects its
//! commands if that state was stale (rule 12).

use conclave_cluster::command::Precondition;
use conclave_vault_policy::Acl;
use std::sync::{Arc, Mutex, PoisonError, Weak};

/// The last ACL of one token.
#[derive(Default)]
pub struct AclCache(Mutex<Option<CachedAcl>>);

/// The revisions of all records that a token's ACL depends on.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct AclInputs {
    /// The change counter of the token's namespace, which covers policies, groups and mounts.
    pub(super) records: Precondition,
    /// The token's entity, if it has one.
    pub(super) entity: Option<Precondition>,
}

struct CachedAcl {
    /// Weak, because the registry's cache owns the ACLs and limits their memory.
    acl: Weak<Acl>,
    inputs: AclInputs,
    /// From this time on, a policy, rule or membership may have expired.
    expires_ms: Option<u64>,
}

impl AclCache {
    /// Returns the ACL and its expiry, if it was built from these inputs and no part of it has expired.
    pub(super) fn get(&self, inputs: AclInputs, now_ms: u64) -> Option<(Arc<Acl>, Option<u64>)> {
        let guard = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let entry = guard.as_ref().filter(|entry| {
            entry.inputs == inputs && entry.expires_ms.is_none_or(|expires_ms| now_ms < expires_ms)
        })?;
        Some((entry.acl.upgrade()?, entry.expires_ms))
    }

    /// Replaces the ACL. `expires_ms` is the earliest expiry of the policies and memberships that it was built from.
    pub(super) fn set(&self, inputs: AclInputs, acl: &Arc<Acl>, expires_ms: Option<u64>) {
        let entry = CachedAcl {
            acl: Arc::downgrade(acl),
            inputs,
            expires_ms: expires_ms.into_iter().chain(acl.valid_until_ms()).min(),
        };
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(entry);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policies::stored::{PolicyFields, StoredPolicy};
    use conclave_cluster::model::SecretId;
    use conclave_types::name::NamespacePath;
    use conclave_vault_policy::Identity;

    const READ: &str = r#"path "a" { capabilities = ["read"] }"#;

    fn compile(text: &str) -> Arc<Acl> {
        let policy = StoredPolicy::from(PolicyFields {
            text: text.to_owned(),
            ..PolicyFields::default()
        });
        let root = NamespacePath::root();
        let granted = policy.to_granted_policy(&root).expect("the policy is valid");
        Arc::new(Acl::from_policies([granted], &Identity::default(), 0))
    }

    fn inputs(records: u64, entity: Option<u64>) -> AclInputs {
        let unchanged = |id: u8, revision: u64| Precondition::Unchanged {
            secret: SecretId([id; 16]),
            revision,
        };
        AclInputs {
            records: unchanged(1, records),
            entity: entity.map(|revision| unchanged(2, revision)),
        }
    }

    #[test]
    fn an_acl_is_found_only_for_the_same_revisions() {
        let (cache, acl) = (AclCache::default(), compile(READ));
        assert!(cache.get(inputs(1, Some(1)), 0).is_none());
        cache.set(inputs(1, Some(1)), &acl, None);
        let cached_acl = cache.get(inputs(1, Some(1)), u64::MAX);
        assert!(cached_acl.is_some_and(|(cached_acl, _)| Arc::ptr_eq(&cached_acl, &acl)));
        for changed in [inputs(2, Some(1)), inputs(1, Some(2)), inputs(1, None)] {
            assert!(cache.get(changed, 0).is_none());
        }
    }

    #[test]
    fn an_acl_expires_with_its_first_policy_or_rule() {
        let acl = compile(r#"path "a" { capabilities = ["read"] expiration = 10 }"#);
        let rule_ms = acl.valid_until_ms().expect("the rule expires");
        for (policy_ms, expires_ms) in [(None, rule_ms), (Some(5), 5), (Some(rule_ms + 5), rule_ms)] {
            let cache = AclCache::default();
            cache.set(inputs(1, None), &acl, policy_ms);
            assert!(cache.get(inputs(1, None), expires_ms - 1).is_some());
            assert!(cache.get(inputs(1, None), expires_ms).is_none());
        }
    }

    #[test]
    fn an_acl_is_not_kept_in_memory() {
        let cache = AclCache::default();
        cache.set(inputs(1, None), &compile(READ), None);
        assert!(cache.get(inputs(1, None), 0).is_none());
    }
}
