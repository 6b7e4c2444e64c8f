//! Builds and caches a token's ACL from its own policies and those of its entity and groups.

use super::{
    super::identity::TokenEntity,
    acl_cache::{AclCache, AclInputs},
    stored::{StoredPolicy, effective, expiry_clock_ms, find},
};
use conclave_api::AppState;
use conclave_catalog::registry::{ComputedCache, Records};
use conclave_cluster::command::Precondition;
use conclave_identity::PreconditionGranularity;
use conclave_service::{leases::Token, mounts::Namespace, operations::OperationError};
use conclave_vault_policy::{Acl, Identity};
use std::sync::Arc;
use tokio::time::Instant;

/// Above this many policies, a request has one precondition on all policies instead of one for each of its
/// own.
const PRECONDITIONS_MAX: usize = 32;
/// Estimated memory of one compiled rule, without its path and parameters.
const RULE_BYTES: usize = 256;
/// An upper estimate of how much longer a policy's text gets when its templates are filled in.
const TEMPLATE_GROWTH: usize = 16;

/// Returns a token's ACL, and preconditions on the records that it was built from. The caller must handle
/// `root` itself.
pub async fn acl_for_token(
    app: &AppState,
    namespace: &Namespace,
    token: &Token,
    by: PreconditionGranularity,
    deadline: Instant,
) -> Result<(Arc<Acl>, Vec<Precondition>), OperationError> {
    acl_with_cache(app, namespace, token, None, by, deadline).await
}

/// Like [`acl_for_token`], and uses this token's `cache` unless preconditions on single records are needed.
pub(crate) async fn acl_with_cache(
    app: &AppState,
    namespace: &Namespace,
    token: &Token,
    cache: Option<&AclCache>,
    by: PreconditionGranularity,
    deadline: Instant,
) -> Result<(Arc<Acl>, Vec<Precondition>), OperationError> {
    let (registry, home, now_ms) = (app.operations.registry(), &namespace.home, expiry_clock_ms(app));
    let (mut holder, mut unchanged) = (None::<TokenEntity>, Vec::new());
    if let Some(id) = &token.entity {
        let known = TokenEntity::find(app, home, id, deadline).await?;
        unchanged.push(known.unchanged);
        if by == PreconditionGranularity::Records {
            unchanged.push(TokenEntity::groups_unchanged(app, home, deadline).await?);
        }
        if !known.is_enabled() {
            let nothing = Acl::from_policies([], &Identity::default(), now_ms);
            return Ok((nothing.into(), unchanged));
        }
        holder = Some(known);
    }
    let records = registry.records(home, deadline).await?;
    let cache = cache.filter(|_| by == PreconditionGranularity::Namespaces);
    let inputs = AclInputs {
        records: records.unchanged(),
        entity: holder.as_ref().map(|holder| holder.unchanged),
    };
    if let Some(acl) = cache.and_then(|cache| cache.get(inputs, now_ms)) {
        unchanged.push(inputs.records);
        return Ok((acl, unchanged));
    }
    let holder_version = match &holder {
        Some(holder) => Some(IdentityVersion {
            entity: holder.unchanged,
            groups: TokenEntity::groups_generation(&records)?,
        }),
        None => None,
    };
    let compiler = Compiler {
        cache: registry.computed(),
        records: &records,
        namespace,
        holder: holder.as_ref().zip(holder_version),
        now_ms,
    };
    let names = compiler.names(token)?;
    if by == PreconditionGranularity::Records && names.len() <= PRECONDITIONS_MAX {
        let mut found = Vec::new();
        for name in names.iter() {
            let seen = registry.lookup::<StoredPolicy>(home, name, deadline).await?;
            unchanged.push(seen.unchanged);
            found.extend(effective(seen.record, name, now_ms));
        }
        return Ok((compiler.acl(&found)?, unchanged));
    }
    unchanged.push(inputs.records);
    let found = names.iter().map(|name| find(&records, name, now_ms));
    let found: Vec<Arc<StoredPolicy>> = found.filter_map(Result::transpose).collect::<Result<_, _>>()?;
    let acl = compiler.acl(&found)?;
    if let Some(cache) = cache {
        let expires_ms = found.iter().filter_map(|policy| policy.fields().expires_ms).min();
        cache.set(inputs, &acl, expires_ms);
    }
    Ok((acl, unchanged))
}

/// Compiles a token's policies into an ACL, or finds the result in the node's cache.
struct Compiler<'a> {
    cache: &'a ComputedCache,
    records: &'a Records,
    namespace: &'a Namespace,
    holder: Option<(&'a TokenEntity, IdentityVersion)>,
    now_ms: u64,
}

/// Changes whenever an entity or any group of its namespace does.
#[derive(Clone, Copy, PartialEq)]
struct IdentityVersion {
    entity: Precondition,
    groups: u64,
}

/// The policies of a token, its entity and the entity's groups.
struct PolicyNames {
    names: Arc<[String]>,
    holder: IdentityVersion,
}

struct CompiledPolicies {
    acl: Arc<Acl>,
    is_templated: bool,
    /// The entity that the templates were filled in for.
    holder: Option<IdentityVersion>,
}

impl Compiler<'_> {
    fn names(&self, token: &Token) -> Result<Arc<[String]>, OperationError> {
        let Some((holder, version)) = self.holder else {
            return Ok(token.policies.as_slice().into());
        };
        let build = || {
            let mut names = holder.policies(self.records)?;
            names.extend(token.policies.iter().cloned());
            names.sort_unstable();
            names.dedup();
            let bytes: usize = names.iter().map(|name| size_of::<String>() + name.len()).sum();
            let names = PolicyNames {
                names: names.into(),
                holder: version,
            };
            Ok::<_, OperationError>((names, bytes))
        };
        // Debug formatting quotes the names, so different lists never share a key.
        let key = format!("names {:?} {:?}", holder.id(), token.policies);
        let is_current = |names: &PolicyNames| names.holder == version;
        Ok(self.cache.get_or_build(&key, 0, is_current, build)?.names.clone())
    }

    /// The cache key names the policies that exist, so tokens that differ only in unknown names share an ACL, and
    /// writing another policy does not invalidate it.
    fn acl(&self, policies: &[Arc<StoredPolicy>]) -> Result<Arc<Acl>, OperationError> {
        let instances: Vec<u64> = policies.iter().map(|policy| policy.instance).collect();
        let key = format!("acl {:?} {instances:?}", self.namespace.path.as_str());
        let mut compiled = self.cached(&key, policies, None)?;
        if let Some((holder, _)) = self.holder.filter(|_| compiled.is_templated) {
            compiled = self.cached(&format!("{key} {:?}", holder.id()), policies, self.holder)?;
        }
        Ok(compiled.acl.clone())
    }

    fn cached(
        &self,
        key: &str,
        policies: &[Arc<StoredPolicy>],
        holder: Option<(&TokenEntity, IdentityVersion)>,
    ) -> Result<Arc<CompiledPolicies>, OperationError> {
        let version = holder.map(|(_, version)| version);
        let is_current = |compiled: &CompiledPolicies| {
            let until_ms = compiled.acl.valid_until_ms();
            compiled.holder == version && until_ms.is_none_or(|until_ms| self.now_ms < until_ms)
        };
        let text_bytes: usize = policies.iter().map(|policy| policy.fields().text.len()).sum();
        let build = || {
            let namespace = &self.namespace.path;
            let (identity, filled_bytes) = match holder {
                Some((holder, _)) => (
                    holder.identity(self.records, namespace)?,
                    TEMPLATE_GROWTH * text_bytes,
                ),
                None => (Identity::default(), text_bytes),
            };
            let granted = policies.iter().map(|policy| policy.to_granted_policy(namespace));
            let granted = granted.collect::<Result<Vec<_>, _>>()?;
            let rules: usize = granted.iter().map(|granted| granted.policy.rule_count()).sum();
            // An ACL can hold each rule twice: as written, and with lowercase names.
            let bytes = 2 * (filled_bytes + rules * (RULE_BYTES + namespace.as_str().len()));
            let compiled = CompiledPolicies {
                is_templated: granted.iter().any(|granted| granted.policy.is_templated()),
                acl: Arc::new(Acl::from_policies(granted, &identity, self.now_ms)),
                holder: version,
            };
            Ok::<_, OperationError>((compiled, bytes))
        };
        self.cache.get_or_build(key, text_bytes, is_current, build)
    }
}
