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
    granularity: PreconditionGranularity,
    deadline: Instant,
) -> Result<(Arc<Acl>, Vec<Precondition>), OperationError> {
    acl_with_cache(app, namespace, token, None, granularity, deadline).await
}

/// Like [`acl_for_token`], and uses this token's `cache` unless preconditions on single records are needed.
pub async fn acl_with_cache(
    app: &AppState,
    namespace: &Namespace,
    token: &Token,
    cache: Option<&AclCache>,
    granularity: PreconditionGranularity,
    deadline: Instant,
) -> Result<(Arc<Acl>, Vec<Precondition>), OperationError> {
    let (registry, home, now_ms) = (app.operations.registry(), &namespace.home, expiry_clock_ms(app));
    let (mut entity, mut preconditions) = (None::<TokenEntity>, Vec::new());
    if let Some(id) = &token.entity {
        let token_entity = TokenEntity::find(app, home, id, deadline).await?;
        preconditions.push(token_entity.precondition);
        if granularity == PreconditionGranularity::Records {
            preconditions.push(TokenEntity::groups_unchanged(app, home, deadline).await?);
        }
        if !token_entity.is_enabled() {
            let empty_acl = Acl::from_policies([], &Identity::default(), now_ms);
            return Ok((empty_acl.into(), preconditions));
        }
        entity = Some(token_entity);
    }
    let records = registry.records(home, deadline).await?;
    let cache = cache.filter(|_| granularity == PreconditionGranularity::Namespaces);
    let inputs = AclInputs {
        records: records.unchanged(),
        entity: entity.as_ref().map(|entity| entity.precondition),
    };
    if let Some(acl) = cache.and_then(|cache| cache.get(inputs, now_ms)) {
        preconditions.push(inputs.records);
        return Ok((acl, preconditions));
    }
    let holder_version = match &entity {
        Some(entity) => Some(IdentityVersion {
            entity: entity.precondition,
            groups: TokenEntity::groups_generation(&records)?,
        }),
        None => None,
    };
    let compiler = Compiler {
        cache: registry.computed(),
        records: &records,
        namespace,
        entity: entity.as_ref().zip(holder_version),
        now_ms,
    };
    let names = compiler.names(token)?;
    if granularity == PreconditionGranularity::Records && names.len() <= PRECONDITIONS_MAX {
        let mut policies = Vec::new();
        for name in names.iter() {
            let lookup = registry.lookup::<StoredPolicy>(home, name, deadline).await?;
            preconditions.push(lookup.unchanged);
            policies.extend(effective(lookup.record, name, now_ms));
        }
        return Ok((compiler.acl(&policies)?, preconditions));
    }
    preconditions.push(inputs.records);
    let policies = names.iter().map(|name| find(&records, name, now_ms));
    let policies: Vec<Arc<StoredPolicy>> =
        policies.filter_map(Result::transpose).collect::<Result<_, _>>()?;
    let acl = compiler.acl(&policies)?;
    if let Some(cache) = cache {
        let expires_ms = policies
            .iter()
            .filter_map(|policy| policy.fields().expires_ms)
            .min();
        cache.set(inputs, &acl, expires_ms);
    }
    Ok((acl, preconditions))
}

/// Compiles a token's policies into an ACL, or finds the result in the node's cache.
struct Compiler<'a> {
    cache: &'a ComputedCache,
    records: &'a Records,
    namespace: &'a Namespace,
    entity: Option<(&'a TokenEntity, IdentityVersion)>,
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
    identity_version: IdentityVersion,
}

struct CompiledPolicies {
    acl: Arc<Acl>,
    is_templated: bool,
    /// The entity that the templates were filled in for.
    identity_version: Option<IdentityVersion>,
}

impl Compiler<'_> {
    fn names(&self, token: &Token) -> Result<Arc<[String]>, OperationError> {
        let Some((entity, version)) = self.entity else {
            return Ok(token.policies.as_slice().into());
        };
        let build = || {
            let mut names = entity.policies(self.records)?;
            names.extend(token.policies.iter().cloned());
            names.sort_unstable();
            names.dedup();
            let bytes: usize = names.iter().map(|name| size_of::<String>() + name.len()).sum();
            let names = PolicyNames {
                names: names.into(),
                identity_version: version,
            };
            Ok::<_, OperationError>((names, bytes))
        };
        // Debug formatting quotes the names, so different lists never share a key.
        let key = format!("names {:?} {:?}", entity.id(), token.policies);
        let is_current = |names: &PolicyNames| names.identity_version == version;
        Ok(self.cache.get_or_build(&key, 0, is_current, build)?.names.clone())
    }

    /// The cache key names the policies that exist, so tokens that differ only in unknown names share an ACL, and
    /// writing another policy does not invalidate it.
    fn acl(&self, policies: &[Arc<StoredPolicy>]) -> Result<Arc<Acl>, OperationError> {
        let instances: Vec<u64> = policies.iter().map(|policy| policy.instance).collect();
        let key = format!("acl {:?} {instances:?}", self.namespace.path.as_str());
        let mut compiled_policies = self.cached(&key, policies, None)?;
        if let Some((entity, _)) = self.entity.filter(|_| compiled_policies.is_templated) {
            compiled_policies = self.cached(&format!("{key} {:?}", entity.id()), policies, self.entity)?;
        }
        Ok(compiled_policies.acl.clone())
    }

    fn cached(
        &self,
        key: &str,
        policies: &[Arc<StoredPolicy>],
        entity: Option<(&TokenEntity, IdentityVersion)>,
    ) -> Result<Arc<CompiledPolicies>, OperationError> {
        let version = entity.map(|(_, version)| version);
        let is_current = |compiled_policies: &CompiledPolicies| {
            let until_ms = compiled_policies.acl.valid_until_ms();
            compiled_policies.identity_version == version
                && until_ms.is_none_or(|until_ms| self.now_ms < until_ms)
        };
        let text_bytes: usize = policies.iter().map(|policy| policy.fields().text.len()).sum();
        let build = || {
            let namespace = &self.namespace.path;
            let (identity, filled_bytes) = match entity {
                Some((entity, _)) => (
                    entity.identity(self.records, namespace)?,
                    TEMPLATE_GROWTH * text_bytes,
                ),
                None => (Identity::default(), text_bytes),
            };
            let granted_policies = policies.iter().map(|policy| policy.to_granted_policy(namespace));
            let granted_policies = granted_policies.collect::<Result<Vec<_>, _>>()?;
            let rules: usize = granted_policies
                .iter()
                .map(|granted_policy| granted_policy.policy.rule_count())
                .sum();
            // An ACL can hold each rule twice: as written, and with lowercase names.
            let bytes = 2 * (filled_bytes + rules * (RULE_BYTES + namespace.as_str().len()));
            let compiled_policies = CompiledPolicies {
                is_templated: granted_policies
                    .iter()
                    .any(|granted_policy| granted_policy.policy.is_templated()),
                acl: Arc::new(Acl::from_policies(granted_policies, &identity, self.now_ms)),
                identity_version: version,
            };
            Ok::<_, OperationError>((compiled_policies, bytes))
        };
        self.cache.get_or_build(key, text_bytes, is_current, build)
    }
}
