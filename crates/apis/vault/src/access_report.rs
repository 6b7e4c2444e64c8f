//! Vault's part of the `access` report: whom policies allow to read, write or delete a secret, or to use a key.
//!
//! Each policy, role, group and entity is evaluated as a token that has its policies, by the code that
//! authorizes requests. Only the secret's namespace and its ancestors can have such a token.

mod past;

use crate::{
    backend::{Backends, KeyAccess, KeyRequest},
    identity::{
        holders::{self, EntitySummary},
        people::People,
    },
    logins::{RoleListing, RolePolicies},
    policies::{acl_for_token, describe_policy, policy_names, separate},
};
use conclave_api::{
    AppState,
    past::{PastConfiguration, PastReader},
    secret_access::{AccessTarget, AccessVisitor, AllowedAccess, PolicyAccess, access_rows, with_condition},
};
use conclave_catalog::registry::Records;
use conclave_identity::PreconditionGranularity;
use conclave_proto::{
    policy_check::{PolicyTextError, PolicyValidation},
    reports::{AccessOwner, AccessRow, HolderKind, SecretPermission},
    views::PolicyDescription,
};
use conclave_service::{
    leases::{Lease, Token},
    mounts::{Engine, LocatedMount, Namespace},
    operations::OperationError,
};
use conclave_types::name::NamespacePath;
use conclave_vault_permissions::identity::{entity::EntityKey, group::Groups};
use conclave_vault_policy::{Acl, Operation, Parameters, Policy, Request};
use past::PastHolders;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tokio::runtime::Handle;

const TOKENS_PER_PAGE: usize = 256;

impl PolicyAccess for Backends {
    fn validate(&self, text: &str) -> PolicyValidation {
        crate::policies::validate(text)
    }

    fn rule_paths(&self, text: &str) -> Vec<String> {
        let rules = Policy::parse(text)
            .map(|policy| policy.outline())
            .unwrap_or_default();
        let paths = rules.iter().map(|rule| rule.path.trim_start_matches('/'));
        paths.map(str::to_owned).collect()
    }

    fn warnings(
        &self,
        text: &str,
        namespace: &Namespace,
        mounts: &[Arc<LocatedMount>],
    ) -> Option<Vec<PolicyTextError>> {
        Some(crate::policies::mount_warnings(text, namespace, mounts))
    }

    fn rules_outside(&self, text: &str, mount_paths: Vec<String>) -> Vec<PolicyTextError> {
        crate::policies::unchecked_rules(text, mount_paths)
    }

    fn visit_holders(
        &self,
        app: &AppState,
        targets: &[AccessTarget],
        visit: &mut AccessVisitor<'_>,
    ) -> Result<(), OperationError> {
        let mut requests = Vec::new();
        for target in targets {
            requests.extend(kv_requests(target));
            requests.extend(key_requests(app, *self, target)?);
        }
        let (runtime, root) = (Handle::current(), Namespace::root());
        let descendants = runtime.block_on(app.mounts.namespaces(&root, app.deadline()))?;
        for namespace in [root].into_iter().chain(descendants) {
            let requests = requests_within(&namespace, &requests);
            if !requests.is_empty() {
                let evaluator = Evaluator {
                    app,
                    runtime: &runtime,
                    namespace: &namespace,
                    requests: &requests,
                    people: runtime.block_on(People::of(app, &namespace))?,
                    past: None,
                };
                evaluator.visit_all(*self, visit)?;
            }
        }
        Ok(())
    }

    fn visit_past_holders(
        &self,
        reader: &PastReader<'_>,
        past_configuration: &mut PastConfiguration,
        targets: &[AccessTarget],
        visit: &mut AccessVisitor<'_>,
    ) -> Result<(), OperationError> {
        past::visit_holders(*self, reader, past_configuration, targets, visit)
    }

    fn policy_names(&self, app: &AppState, namespace: &Namespace, records: &Records) -> Vec<String> {
        policy_names(app, namespace, records, "")
    }

    fn policy(
        &self,
        app: &AppState,
        records: &Records,
        name: &str,
    ) -> Result<Option<PolicyDescription>, OperationError> {
        describe_policy(app, records, name)
    }
}

/// A request that reads, writes or deletes a secret, or uses a key.
struct AccessRequest<'a> {
    target: &'a AccessTarget,
    permission: SecretPermission,
    /// See [`AllowedAccess::key_use`].
    key_use: Option<&'static str>,
    namespace: &'a NamespacePath,
    path: String,
    operation: Operation,
}

impl AccessRequest<'_> {
    /// Whether the capabilities allow it, with suitable parameters.
    fn is_allowed_by(&self, acl: &Acl) -> bool {
        acl.may_allow(self.namespace, &self.path, self.operation)
    }

    fn is_allowed_without_parameters(&self, acl: &Acl) -> bool {
        let request = Request {
            namespace: self.namespace,
            path: &self.path,
            operation: self.operation,
            parameters: Parameters::None,
            wrap_for: None,
        };
        acl.decide(&request).is_some()
    }

    /// Names the rule that decides in `acl`, and those of `policies` that allow the request with that rule.
    fn describe_rule(&self, acl: &Acl, policies: &[(String, Acl)]) -> String {
        let Some(pattern) = acl.deciding_pattern(self.namespace, &self.path) else {
            return "policy root".to_owned();
        };
        let deciding_policies = policies.iter().filter(|(_, acl)| {
            self.is_allowed_by(acl)
                && acl.deciding_pattern(self.namespace, &self.path).as_ref() == Some(&pattern)
        });
        let names: Vec<&str> = deciding_policies.map(|(name, _)| name.as_str()).collect();
        format!("policy {}: path {pattern}", names.join(", "))
    }
}

/// The requests that a token of this namespace can be allowed.
fn requests_within<'a>(
    namespace: &Namespace,
    requests: &'a [AccessRequest<'a>],
) -> Vec<&'a AccessRequest<'a>> {
    let root_acl = Acl::root(&namespace.path);
    requests
        .iter()
        .filter(|request| request.is_allowed_by(&root_acl))
        .collect()
}

/// Lists a mount's current users or roles. It blocks.
fn visit_role_pages(
    app: &AppState,
    backends: Backends,
    located_mount: &LocatedMount,
    visit: &mut dyn FnMut(Vec<RolePolicies>) -> Result<(), OperationError>,
) -> Result<(), OperationError> {
    let Some(list) = backends
        .for_engine(located_mount.mount.engine)
        .auth
        .and_then(|method| method.roles)
    else {
        return Ok(());
    };
    let mut after: Option<String> = None;
    loop {
        let listing = RoleListing {
            after: after.as_deref(),
            ..RoleListing::new(app, &located_mount.namespace.home, &located_mount.mount.accessor)
        };
        let page = Handle::current().block_on(list(listing))?;
        after = page.picked.last().map(|role| role.name.clone());
        visit(page.picked)?;
        if !page.has_more {
            return Ok(());
        }
    }
}

/// All requests that read, write or delete a secret.
fn kv_requests(target: &AccessTarget) -> Vec<AccessRequest<'_>> {
    use SecretPermission::{Delete, Read, Write};
    let Some(located_mount) = &target.mount else {
        return Vec::new();
    };
    let write = if target.exists {
        Operation::Update
    } else {
        Operation::Create
    };
    let mut routes = match located_mount.mount.engine {
        Engine::KvV1 => vec![
            (Read, "", Operation::Read),
            (Write, "", write),
            (Delete, "", Operation::Delete),
        ],
        Engine::KvV2 => vec![
            (Read, "data/", Operation::Read),
            (Write, "data/", write),
            (Write, "data/", Operation::Patch),
            (Delete, "data/", Operation::Delete),
            (Delete, "delete/", Operation::Update),
            (Delete, "destroy/", Operation::Update),
            (Delete, "metadata/", Operation::Delete),
        ],
        _ => Vec::new(),
    };
    // A patch cannot create a secret.
    routes.retain(|(_, _, operation)| target.exists || *operation != Operation::Patch);
    let requests = routes
        .into_iter()
        .map(|(permission, route, operation)| AccessRequest {
            target,
            permission,
            key_use: None,
            namespace: &located_mount.namespace.path,
            path: format!("{}{route}{}", located_mount.path, target.name.name.as_str()),
            operation,
        });
    requests.collect()
}

/// All requests that use, export, change or delete a key. It blocks.
fn key_requests<'a>(
    app: &AppState,
    backends: Backends,
    target: &'a AccessTarget,
) -> Result<Vec<AccessRequest<'a>>, OperationError> {
    let Some(located_mount) = &target.mount else {
        return Ok(Vec::new());
    };
    let (backend, name) = (
        backends.for_engine(located_mount.mount.engine),
        target.name.name.as_str(),
    );
    let mut requests = Vec::new();
    for backend in backends.all_for_engine(backend.engine) {
        requests.extend((backend.key_requests)(name));
        if let Some(stored_key_requests) = backend.stored_key_requests {
            requests.extend(Handle::current().block_on(stored_key_requests(app, located_mount, name))?);
        }
    }
    if let Some(role) = name.strip_prefix("creds/").filter(|_| backend.effects.is_some()) {
        // The target is a role's credentials, which only the requests that issue them concern.
        let is_of_role = |path: &str| path.split_once('/').is_some_and(|(_, rest)| rest == role);
        requests.retain(|request| matches!(request.access, KeyAccess::Use(_)) && is_of_role(&request.path));
        requests.push(KeyRequest {
            access: KeyAccess::Use("issue"),
            operation: Operation::Read,
            path: name.to_owned(),
        });
    }
    let requests = requests.into_iter();
    // Only a missing key can be created.
    let requests = requests.filter(|request| !target.exists || request.operation != Operation::Create);
    let requests = requests.map(|request| {
        let (permission, key_use) = match request.access {
            KeyAccess::Use(operation) => (SecretPermission::Read, Some(operation)),
            KeyAccess::Export => (SecretPermission::Read, None),
            KeyAccess::Write => (SecretPermission::Write, None),
            KeyAccess::Delete => (SecretPermission::Delete, None),
        };
        AccessRequest {
            target,
            permission,
            key_use,
            namespace: &located_mount.namespace.path,
            path: format!("{}{}", located_mount.path, request.path),
            operation: request.operation,
        }
    });
    Ok(requests.collect())
}

/// An auth mount's path, and the templated policies of its roles.
struct TemplatedPolicies {
    mount_path: String,
    names: BTreeSet<String>,
}

/// The policies of a namespace, each evaluated alone.
#[derive(Default)]
struct SinglePolicies {
    /// What each allows, if anything.
    access_by_policy: BTreeMap<String, Vec<AllowedAccess>>,
    /// Those with identity templates.
    templated_names: BTreeSet<String>,
}

/// Evaluates the holders of one namespace. Every method blocks.
struct Evaluator<'a> {
    app: &'a AppState,
    runtime: &'a Handle,
    namespace: &'a Namespace,
    requests: &'a [&'a AccessRequest<'a>],
    people: People<'a>,
    /// Replaces the current holders. It has no tokens.
    past: Option<&'a PastHolders>,
}

impl Evaluator<'_> {
    fn visit_all(&self, backends: Backends, visit: &mut AccessVisitor<'_>) -> Result<(), OperationError> {
        let (app, namespace) = (self.app, self.namespace);
        let (policy_names, groups, mounts) = match self.past {
            Some(PastHolders {
                permissions, mounts, ..
            }) => (
                permissions.policy_names()?,
                permissions.groups.clone(),
                mounts.clone(),
            ),
            None => {
                let records = app.operations.registry().records(&namespace.home, app.deadline());
                let records = self.runtime.block_on(records)?;
                let mounts = self.runtime.block_on(app.mounts.all(namespace, app.deadline()))?;
                (
                    separate::policy_names(app, namespace, &records)?,
                    Groups::load(&records)?,
                    mounts,
                )
            }
        };
        let mut policies = SinglePolicies::default();
        for (name, is_templated) in policy_names {
            let accesses = self.allowed_with(vec![name.clone()], None)?;
            if !accesses.is_empty() {
                policies.access_by_policy.insert(name.clone(), accesses.clone());
            }
            visit(access_rows(
                HolderKind::Policy,
                &format!("policy:{name}"),
                &self.describe(""),
                accesses,
            ))?;
            policies.templated_names.extend(is_templated.then_some(name));
        }
        let mut mount_policies = BTreeMap::new();
        for located_mount in mounts {
            let names = self.visit_roles(backends, &located_mount, &policies, visit)?;
            let mount_path = namespace.path_of(&located_mount.path);
            mount_policies.insert(
                located_mount.mount.accessor.clone(),
                TemplatedPolicies { mount_path, names },
            );
        }
        for (name, policies) in holders::group_policies(&groups) {
            let accesses = self.allowed_with(policies, None)?;
            visit(access_rows(
                HolderKind::Group,
                &format!("group:{name}"),
                &self.describe(""),
                accesses,
            ))?;
        }
        self.visit_entities(&mount_policies, visit)?;
        match self.past {
            Some(_) => Ok(()),
            None => self.visit_tokens(visit),
        }
    }

    /// Visits a mount's users or roles. Returns the templated policies that a role can give, because
    /// what they allow depends on who logs in.
    fn visit_roles(
        &self,
        backends: Backends,
        located_mount: &LocatedMount,
        policies: &SinglePolicies,
        visit: &mut AccessVisitor<'_>,
    ) -> Result<BTreeSet<String>, OperationError> {
        let engine = located_mount.mount.engine;
        let mut templated_names = BTreeSet::new();
        if engine == Engine::Unsupported && located_mount.path.starts_with("auth/") {
            // Its roles could have any policy.
            let path = self.namespace.path_of(&located_mount.path);
            let description = "not checked: this version does not know the auth method's type";
            for accesses in policies.access_by_policy.values() {
                visit(access_rows(
                    HolderKind::Unknown,
                    &path,
                    description,
                    accesses.clone(),
                ))?;
            }
        }
        let (accessor, description) = (
            &located_mount.mount.accessor,
            self.namespace.path_of(&located_mount.path),
        );
        let mut visit_page = |roles: &[RolePolicies]| {
            for role in roles {
                // A user is its own alias, so its entity is known.
                let (kind, entity) = if engine == Engine::Userpass {
                    let entity = self.people.entity(EntityKey::Alias {
                        mount_accessor: accessor,
                        name: &role.name,
                    });
                    (
                        "user",
                        self.runtime.block_on(entity)?.map(|entity| entity.id.clone()),
                    )
                } else {
                    let can_give = |name: &&String| {
                        role.policies.contains(name)
                            || role
                                .can_select
                                .as_ref()
                                .is_some_and(|can_select| can_select(name))
                    };
                    templated_names.extend(policies.templated_names.iter().filter(can_give).cloned());
                    ("role", None)
                };
                let accesses = self.allowed_for_role(role, entity, policies)?;
                let principal = match &role.mapping {
                    Some(mapping) => mapping.principal.clone(),
                    None => format!("{kind}:{}", role.name),
                };
                let rows = access_rows(HolderKind::Role, &principal, &description, accesses);
                visit(self.with_owner(rows, self.people.owner_of_role(accessor, &role.name))?)?;
            }
            Ok::<_, OperationError>(())
        };
        match self.past {
            Some(past) => visit_page(past.roles.get(accessor).map_or(&[], Vec::as_slice))?,
            None => visit_role_pages(self.app, backends, located_mount, &mut |roles| visit_page(&roles))?,
        }
        Ok(templated_names)
    }

    /// What a role's tokens may do. One policy can deny what another allows, so each that a request can select also
    /// counts alone.
    fn allowed_for_role(
        &self,
        role: &RolePolicies,
        entity: Option<String>,
        policies: &SinglePolicies,
    ) -> Result<Vec<AllowedAccess>, OperationError> {
        let default_accesses = self.allowed_with(role.policies.clone(), entity)?;
        let mut accesses = default_accesses.clone();
        for (name, policy_accesses) in &policies.access_by_policy {
            if role
                .can_select
                .as_ref()
                .is_some_and(|can_select| can_select(name))
            {
                let mut extra_accesses = policy_accesses.clone();
                extra_accesses.retain(|access| {
                    !default_accesses
                        .iter()
                        .any(|existing| is_same_permission(existing, access))
                });
                accesses.extend(with_condition(
                    extra_accesses,
                    &format!("with a token that is created with policy {name}"),
                ));
            }
        }
        let conditions = role.conditions.iter();
        Ok(conditions.fold(accesses, |accesses, condition| {
            with_condition(accesses, condition)
        }))
    }

    fn visit_entities(
        &self,
        mount_policies: &BTreeMap<String, TemplatedPolicies>,
        visit: &mut AccessVisitor<'_>,
    ) -> Result<(), OperationError> {
        let mut visit_entity = |entity: &EntitySummary| {
            let (principal, accesses) = (
                format!("entity:{}", entity.id),
                self.allowed_for_entity(entity, mount_policies)?,
            );
            let rows = access_rows(HolderKind::Entity, &principal, "", accesses);
            let mut rows = self.with_owner(rows, self.people.owner_of_entity(&entity.id, None))?;
            for row in &mut rows {
                let person = row.owner.as_ref().filter(|owner| owner.kind == "person");
                let name = person.map_or(&entity.name, |person| &person.name);
                row.description = self.describe(&describe_entity(name, entity, mount_policies));
            }
            visit(rows)
        };
        if let Some(past) = self.past {
            let mut entities = past.permissions.entities.values();
            return entities.try_for_each(|entity| visit_entity(&holders::summarize(entity)));
        }
        let mut after: Option<String> = None;
        loop {
            let page = holders::entity_page(self.app, &self.namespace.home, after.as_deref());
            let page = self.runtime.block_on(page)?;
            page.picked.iter().try_for_each(&mut visit_entity)?;
            if !page.has_more {
                return Ok(());
            }
            after = page.picked.last().map(|entity| entity.id.clone());
        }
    }

    /// What the policies of an entity and its groups allow, and what a role's templates add for this entity.
    fn allowed_for_entity(
        &self,
        entity: &EntitySummary,
        mount_policies: &BTreeMap<String, TemplatedPolicies>,
    ) -> Result<Vec<AllowedAccess>, OperationError> {
        let entity_accesses = self.allowed_with(Vec::new(), Some(entity.id.clone()))?;
        let mut accesses = entity_accesses.clone();
        for mount in entity
            .aliases
            .iter()
            .filter_map(|alias| mount_policies.get(&alias.mount_accessor))
        {
            for name in &mount.names {
                let mut extra_accesses = self.allowed_with(vec![name.clone()], Some(entity.id.clone()))?;
                if extra_accesses.is_empty() {
                    continue;
                }
                let generic_accesses = self.allowed_with(vec![name.clone()], None)?;
                extra_accesses.retain(|access| {
                    let mut baseline = entity_accesses.iter().chain(&generic_accesses);
                    !baseline.any(|existing| is_same_permission(existing, access))
                });
                let condition = format!(
                    "after a login at {} with a role that has this policy",
                    mount.mount_path
                );
                accesses.extend(with_condition(extra_accesses, &condition));
            }
        }
        Ok(accesses)
    }

    fn visit_tokens(&self, visit: &mut AccessVisitor<'_>) -> Result<(), OperationError> {
        let (app, home) = (self.app, &self.namespace.home);
        let mut after: Option<Arc<str>> = None;
        loop {
            let page = app
                .leases
                .list_page::<Token>(home, after.as_deref(), TOKENS_PER_PAGE, app.deadline());
            let (tokens, has_more) = self.runtime.block_on(page)?;
            for token in &tokens {
                let role = token.content.role.as_ref();
                let issuer = role.map_or_else(String::new, |role| format!("{} {}", role.method, role.name));
                let (principal, accesses) = (
                    format!("token:{}", token.holder()),
                    self.allowed_for_token(token)?,
                );
                let mut rows = access_rows(HolderKind::Token, &principal, &self.describe(&issuer), accesses);
                if let Some(id) = &token.content.entity {
                    rows = self.with_owner(rows, self.people.owner_of_entity(id, Some(&token.content)))?;
                }
                visit(rows)?;
            }
            if !has_more {
                return Ok(());
            }
            after = tokens.last().map(|token| token.handle.clone());
        }
    }

    fn allowed_for_token(&self, token: &Lease<Token>) -> Result<Vec<AllowedAccess>, OperationError> {
        let mut accesses = self.allowed(&token.content)?;
        if !token.content.bound_to.is_empty() {
            let networks: Vec<String> = token.content.bound_to.iter().map(ToString::to_string).collect();
            accesses = with_condition(accesses, &format!("from {}", networks.join(", ")));
        }
        if let Some(uses) = token.uses_left {
            accesses = with_condition(accesses, &format!("uses left: {uses}"));
        }
        Ok(accesses)
    }

    fn allowed_with(
        &self,
        policies: Vec<String>,
        entity: Option<String>,
    ) -> Result<Vec<AllowedAccess>, OperationError> {
        self.allowed(&Token {
            policies,
            entity,
            ..Token::default()
        })
    }

    /// Each permission of a token, with the rule of the first request that it allows.
    fn allowed(&self, token: &Token) -> Result<Vec<AllowedAccess>, OperationError> {
        let (app, namespace) = (self.app, self.namespace);
        let acl = if token.is_root() {
            Arc::new(Acl::root(&namespace.path))
        } else if let Some(past) = self.past {
            Arc::new(past.permissions.acl(token)?)
        } else {
            let granularity = PreconditionGranularity::Namespaces;
            self.runtime
                .block_on(acl_for_token(app, namespace, token, granularity, app.deadline()))?
                .0
        };
        let mut requests = self.requests.to_vec();
        requests.retain(|request| request.is_allowed_by(&acl));
        requests.dedup_by(|lhs, rhs| {
            (&lhs.target.path, lhs.permission, lhs.key_use) == (&rhs.target.path, rhs.permission, rhs.key_use)
        });
        if requests.is_empty() {
            return Ok(Vec::new());
        }
        let policies = match self.past {
            Some(past) => past.permissions.separate_acls(token)?,
            None => self
                .runtime
                .block_on(separate::separate_acls(app, namespace, token))?,
        };
        let names = policies.iter().map(|(name, _)| name.as_str());
        let unknown_conditions = self
            .past
            .map(|past| past.permissions.unknown_conditions(token, names));
        let accesses = requests.into_iter().map(|request| {
            let mut conditions = unknown_conditions.clone().unwrap_or_default();
            if !request.is_allowed_without_parameters(&acl) {
                conditions.push("with the parameters or response wrapping that the rule requires".to_owned());
            }
            AllowedAccess {
                path: request.target.path.clone(),
                permission: request.permission,
                key_use: request.key_use,
                rule: request.describe_rule(&acl, &policies),
                conditions,
            }
        });
        Ok(accesses.collect())
    }

    /// Adds the owner to a holder's rows. It is looked up only if there are any.
    fn with_owner(
        &self,
        mut rows: Vec<AccessRow>,
        owner: impl Future<Output = Result<Option<AccessOwner>, OperationError>>,
    ) -> Result<Vec<AccessRow>, OperationError> {
        if !rows.is_empty() {
            let owner = self.runtime.block_on(owner)?;
            rows.iter_mut().for_each(|row| row.owner.clone_from(&owner));
        }
        Ok(rows)
    }

    /// Adds the namespace to a holder's description, unless it is the root.
    fn describe(&self, description: &str) -> String {
        if self.namespace.is_root() {
            return description.to_owned();
        }
        let description = format!("{description} in namespace {}", self.namespace.path.as_str());
        description.trim_start().to_owned()
    }
}

fn is_same_permission(lhs: &AllowedAccess, rhs: &AllowedAccess) -> bool {
    (&lhs.path, lhs.permission, lhs.key_use) == (&rhs.path, rhs.permission, rhs.key_use)
}

/// The name by which an entity is shown, and its aliases.
fn describe_entity(
    name: &str,
    entity: &EntitySummary,
    mount_policies: &BTreeMap<String, TemplatedPolicies>,
) -> String {
    let aliases = entity.aliases.iter().filter_map(|alias| {
        let mount = mount_policies.get(&alias.mount_accessor)?;
        Some(format!("{} at {}", alias.name, mount.mount_path))
    });
    match aliases.collect::<Vec<_>>().as_slice() {
        [] => name.to_owned(),
        aliases => format!("{name}: {}", aliases.join(", ")),
    }
}
