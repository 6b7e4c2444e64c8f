//! Builds and caches a token's ACL from its own policies and those of its entity and groups.

use super::{
    super::identity::{
        TokenEntity,
        entity::Entity,
        group::{AuthMount, Group, Groups},
        group_age::GroupMaxAge,
    },
    acl_cache::{AclCache, AclInputs},
    stored::{StoredPolicy, effective, expiry_clock_ms, find},
};
use conclave_api::AppState;
use conclave_catalog::registry::ComputedCache;
use conclave_cluster::command::Precondition;
use conclave_identity::PreconditionGranularity;
use conclave_service::{
    leases::Token,
    mounts::{Mount, Namespace},
    operations::OperationError,
};
use conclave_types::name::NamespacePath;
use conclave_vault_policy::{Acl, Identity};
use std::{collections::HashMap, sync::Arc};
use tokio::time::Instant;

/// Above this many policies and providers of groups, a request has one precondition on all records instead of one for
/// each of its own.
const PRECONDITIONS_MAX: usize = 32;
/// Estimated memory of one compiled rule, without its path and parameters.
const RULE_BYTES: usize = 256;
/// An upper estimate of how much longer a policy's text gets when its templates are filled in.
const TEMPLATE_GROWTH: usize = 16;

/// A token's ACL, and what it remains valid under.
pub struct TokenAcl {
    pub acl: Arc<Acl>,
    pub preconditions: Vec<Precondition>,
    /// When the first of its policies, rules and memberships expires.
    pub expires_ms: Option<u64>,
}

/// Returns a token's ACL, and preconditions on the records that it was built from. The caller must handle
/// `root` itself.
pub async fn acl_for_token(
    app: &AppState,
    namespace: &Namespace,
    token: &Token,
    granularity: PreconditionGranularity,
    deadline: Instant,
) -> Result<(Arc<Acl>, Vec<Precondition>), OperationError> {
    let token_acl = acl_with_cache(app, namespace, token, None, granularity, deadline).await?;
    Ok((token_acl.acl, token_acl.preconditions))
}

/// Like [`acl_for_token`], and uses this token's `cache` unless preconditions on single records are needed.
pub async fn acl_with_cache(
    app: &AppState,
    namespace: &Namespace,
    token: &Token,
    cache: Option<&AclCache>,
    granularity: PreconditionGranularity,
    deadline: Instant,
) -> Result<TokenAcl, OperationError> {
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
            return Ok(TokenAcl {
                acl: empty_acl.into(),
                preconditions,
                expires_ms: None,
            });
        }
        entity = Some(token_entity);
    }
    let records = registry.records(home, deadline).await?;
    let cache = cache.filter(|_| granularity == PreconditionGranularity::Namespaces);
    let inputs = AclInputs {
        records: records.unchanged(),
        entity: entity.as_ref().map(|entity| entity.precondition),
    };
    if let Some((acl, expires_ms)) = cache.and_then(|cache| cache.get(inputs, now_ms)) {
        preconditions.push(inputs.records);
        return Ok(TokenAcl {
            acl,
            preconditions,
            expires_ms,
        });
    }
    let member = match entity {
        Some(TokenEntity {
            entity: Some(entity),
            precondition,
            ..
        }) => {
            let groups = Groups::load(&records)?;
            let version = IdentityVersion {
                entity: precondition,
                groups: groups.generation,
                next_change_ms: groups.next_change_ms(&entity, now_ms),
            };
            Some(Member {
                entity,
                groups,
                version,
            })
        }
        _ => None,
    };
    let compiler = Compiler {
        cache: registry.computed(),
        namespace: &namespace.path,
        token_policies: &token.policies,
        member: member.as_ref(),
        now_ms,
    };
    let (names, has_stale_groups) = compiler.names()?;
    let mut policies = Vec::new();
    let providers = member.as_ref().map_or_else(Vec::new, Member::providers);
    if granularity == PreconditionGranularity::Records && names.len() + providers.len() <= PRECONDITIONS_MAX {
        for provider in providers {
            let lookup = registry.lookup::<Mount>(home, &provider.path, deadline).await?;
            let max_age = lookup.record.map(|mount| GroupMaxAge::read(&mount.config));
            // If the mount has changed since `records`, the precondition must fail.
            let is_current = max_age == Some(provider.max_age);
            preconditions.push(if is_current {
                lookup.unchanged
            } else {
                inputs.records
            });
        }
        for name in names.iter() {
            let lookup = registry.lookup::<StoredPolicy>(home, name, deadline).await?;
            preconditions.push(lookup.unchanged);
            policies.extend(effective(lookup.record, name, now_ms).map(|policy| (name.as_str(), policy)));
        }
    } else {
        preconditions.push(inputs.records);
        for name in names.iter() {
            policies.extend(find(&records, name, now_ms)?.map(|policy| (name.as_str(), policy)));
        }
    }
    let acl = compiler.acl(&policies, has_stale_groups)?;
    let expiries = policies
        .iter()
        .filter_map(|(_, policy)| policy.fields().expires_ms);
    let next_change_ms = member.as_ref().and_then(|member| member.version.next_change_ms);
    let expires_ms = expiries.chain(next_change_ms).chain(acl.valid_until_ms()).min();
    if let Some(cache) = cache {
        cache.set(inputs, &acl, expires_ms);
    }
    Ok(TokenAcl {
        acl,
        preconditions,
        expires_ms,
    })
}

/// Finds a policy by its name.
pub type PolicyFinder<'a> = dyn FnMut(&str) -> Result<Option<Arc<StoredPolicy>>, OperationError> + 'a;

/// Builds the ACL of a token with these policies and this entity, without a cache. The caller must handle `root` itself.
pub fn acl_of(
    namespace: &NamespacePath,
    token_policies: &[String],
    entity: Option<&Entity>,
    groups: &Groups,
    now_ms: u64,
    find: &mut PolicyFinder<'_>,
) -> Result<Acl, OperationError> {
    let mut compile = |names: &[String], identity: &Identity| -> Result<Acl, OperationError> {
        let mut policies: Vec<Arc<StoredPolicy>> = Vec::new();
        for name in names {
            policies.extend(find(name)?);
        }
        let granted_policies = policies.iter().map(|policy| policy.to_granted_policy(namespace));
        let granted_policies = granted_policies.collect::<Result<Vec<_>, _>>()?;
        Ok(Acl::from_policies(granted_policies, identity, now_ms))
    };
    let entity = match entity {
        None => return compile(token_policies, &Identity::default()),
        Some(entity) if entity.is_disabled => return compile(&[], &Identity::default()),
        Some(entity) => entity,
    };
    let mut as_member_of = |groups: Vec<&Arc<Group>>| {
        let names = entity.policy_names(token_policies, groups.iter().copied());
        compile(&names, &entity.identity(namespace, groups.into_iter()))
    };
    let memberships = groups.memberships(entity, now_ms);
    let acl = as_member_of(memberships.granting().collect())?;
    if memberships.stale.is_empty() {
        return Ok(acl);
    }
    // Keeping only the `deny` rules would not do: a more specific rule with fewer capabilities restricts too.
    Ok(acl.limited_by(as_member_of(memberships.granting_and_stale().collect())?))
}

/// Compiles a token's policies into an ACL, or finds the result in the node's cache.
struct Compiler<'a> {
    cache: &'a ComputedCache,
    namespace: &'a NamespacePath,
    token_policies: &'a [String],
    member: Option<&'a Member>,
    now_ms: u64,
}

/// A token's entity, with the groups of its namespace.
struct Member {
    entity: Arc<Entity>,
    groups: Arc<Groups>,
    version: IdentityVersion,
}

impl Member {
    /// The auth mounts that limit the age of its groups, or could.
    fn providers(&self) -> Vec<&AuthMount> {
        let aliases = self
            .entity
            .aliases
            .iter()
            .filter(|alias| !alias.groups.is_empty());
        let mounts = aliases.filter_map(|alias| self.groups.auth_mounts.get(&alias.mount_accessor));
        mounts.collect()
    }
}

/// Changes whenever an entity or any group or mount of its namespace does, and when one of its memberships stops granting.
#[derive(Clone, Copy, PartialEq)]
struct IdentityVersion {
    entity: Precondition,
    groups: u64,
    next_change_ms: Option<u64>,
}

/// The policies of a token, its entity and the entity's groups, including stale ones.
struct PolicyNames {
    names: Arc<[String]>,
    has_stale_groups: bool,
    identity_version: IdentityVersion,
}

type NamedPolicy<'a> = (&'a str, Arc<StoredPolicy>);

struct CompiledPolicies {
    acl: Arc<Acl>,
    is_templated: bool,
    /// The entity that it was built for, unless tokens share it.
    identity_version: Option<IdentityVersion>,
}

impl Compiler<'_> {
    /// The names of the policies, and whether any group is stale.
    fn names(&self) -> Result<(Arc<[String]>, bool), OperationError> {
        let Some(Member {
            entity,
            groups,
            version,
        }) = self.member
        else {
            return Ok((self.token_policies.into(), false));
        };
        let build = || {
            let memberships = groups.memberships(entity, self.now_ms);
            let names = entity.policy_names(self.token_policies, memberships.granting_and_stale());
            let bytes: usize = names.iter().map(|name| size_of::<String>() + name.len()).sum();
            let names = PolicyNames {
                names: names.into(),
                has_stale_groups: !memberships.stale.is_empty(),
                identity_version: *version,
            };
            Ok::<_, OperationError>((names, bytes))
        };
        // Debug formatting quotes the names, so different lists never share a key.
        let key = format!("names {:?} {:?}", entity.id, self.token_policies);
        let is_current = |names: &PolicyNames| names.identity_version == *version;
        let entry = self.cache.get_or_build(&key, 0, is_current, build)?;
        Ok((entry.names.clone(), entry.has_stale_groups))
    }

    /// The cache key names the policies that exist, so tokens that differ only in unknown names share an ACL, and
    /// writing another policy does not invalidate it.
    fn acl(&self, policies: &[NamedPolicy<'_>], has_stale_groups: bool) -> Result<Arc<Acl>, OperationError> {
        let instances: Vec<u64> = policies.iter().map(|(_, policy)| policy.instance).collect();
        let key = format!("acl {:?} {instances:?}", self.namespace.as_str());
        let mut compiled_policies = self.cached(&key, policies, None)?;
        if let Some(member) = self
            .member
            .filter(|_| compiled_policies.is_templated || has_stale_groups)
        {
            // A stale group's policy still grants if the token has it too.
            let own_policies = has_stale_groups.then_some(self.token_policies);
            let key = format!("{key} {:?} {own_policies:?}", member.entity.id);
            compiled_policies = self.cached(&key, policies, Some((member, has_stale_groups)))?;
        }
        Ok(compiled_policies.acl.clone())
    }

    fn cached(
        &self,
        key: &str,
        policies: &[NamedPolicy<'_>],
        member: Option<(&Member, bool)>,
    ) -> Result<Arc<CompiledPolicies>, OperationError> {
        let version = member.map(|(member, _)| member.version);
        let is_current = |compiled_policies: &CompiledPolicies| {
            let until_ms = compiled_policies.acl.valid_until_ms();
            compiled_policies.identity_version == version
                && until_ms.is_none_or(|until_ms| self.now_ms < until_ms)
        };
        let text_bytes: usize = policies
            .iter()
            .map(|(_, policy)| policy.fields().text.len())
            .sum();
        let build = || {
            let (namespace, now_ms) = (self.namespace, self.now_ms);
            let granted_policies = policies
                .iter()
                .map(|(_, policy)| policy.to_granted_policy(namespace));
            let granted_policies = granted_policies.collect::<Result<Vec<_>, _>>()?;
            let rules: usize = granted_policies
                .iter()
                .map(|granted_policy| granted_policy.policy.rule_count())
                .sum();
            let is_templated = granted_policies
                .iter()
                .any(|granted_policy| granted_policy.policy.is_templated());
            // An ACL can hold each rule twice: as written, and with lowercase names. Stale groups double that.
            let (acl, filled_bytes, copies) = match member {
                Some((Member { entity, groups, .. }, has_stale_groups)) => {
                    let by_name: HashMap<&str, Arc<StoredPolicy>> = policies.iter().cloned().collect();
                    let mut find = |name: &str| Ok::<_, OperationError>(by_name.get(name).cloned());
                    let acl = acl_of(
                        namespace,
                        self.token_policies,
                        Some(&**entity),
                        groups,
                        now_ms,
                        &mut find,
                    )?;
                    (
                        acl,
                        TEMPLATE_GROWTH * text_bytes,
                        if has_stale_groups { 4 } else { 2 },
                    )
                }
                None => (
                    Acl::from_policies(granted_policies, &Identity::default(), now_ms),
                    text_bytes,
                    2,
                ),
            };
            let bytes = copies * (filled_bytes + rules * (RULE_BYTES + namespace.as_str().len()));
            let compiled_policies = CompiledPolicies {
                is_templated,
                acl: Arc::new(acl),
                identity_version: version,
            };
            Ok::<_, OperationError>((compiled_policies, bytes))
        };
        self.cache.get_or_build(key, text_bytes, is_current, build)
    }
}
