//! `sys/internal/ui/policy-holders/NAME`: the users, roles, groups, entities and tokens that name a policy.
//!
//! Any token may ask. A record is examined only if the caller may both list and read it at its own route, so the response
//! reveals nothing new. The others are reported as unknown, whether or not they have the policy.

use super::{
    normalize_policy_name,
    unreadable::{RoleVisibility, has_unreadable_entity, has_unreadable_group},
    visibility,
};
use crate::{
    call::Call,
    envelope,
    errors::VaultError,
    identity::holders as identity,
    logins::{HolderFilter, RoleListing, role_mounts::mounts_with_policy},
    mount_access::auth_kind,
    paths::PathParameter,
    routes::{RouteOptions, RouteSpec},
    search,
};
use conclave_api::ApiResponse;
use conclave_cluster::model::Action;
use conclave_proto::{
    kinds::AuthKind,
    policy_check::{PolicyHolder, PolicyHolders, UnknownHolders},
};
use conclave_service::{
    leases::{Lease, Token, TokenKey},
    mounts::LocatedMount,
    operations::OperationError,
};
use conclave_vault_permissions::identity::{
    entity::{self, EntityKey, SharedKey},
    group::Groups,
};
use conclave_vault_policy::Operation;
use std::{ops::ControlFlow, time::Duration};
use tokio::{
    task::yield_now,
    time::{Instant, timeout_at},
};

const SHOWN_PER_KIND_MAX: usize = 100;
const ENTITIES_PER_PAGE: usize = 256;
/// A node's first search reads all records. It stops before clients try another node.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(4);

const DENIED: &str = "you may not list and read them all";
const TOO_MANY: &str = "there are too many to search";

pub(super) fn route() -> (&'static str, RouteSpec) {
    let spec = RouteSpec::new(
        "Who has a policy, among the users, roles, groups, entities and tokens that the token may read.",
    );
    (
        "/sys/internal/ui/policy-holders/{*name}",
        spec.read(Action::List, read)
            .with_options(RouteOptions::ANY_TOKEN),
    )
}

async fn read(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    let policy = normalize_policy_name(name.as_str());
    if policy.len() > super::NAME_BYTES_MAX || policy.contains(char::is_control) {
        return Err(VaultError::field("name", "no policy can have this name"));
    }
    call.audit_lookup(&format!("the holders of vault policy {policy}"))
        .await?;
    let mut search = HolderSearch {
        call: &call,
        policy,
        ends_at: Instant::now() + SEARCH_TIME_MAX,
        result: PolicyHolders::default(),
    };
    search.search_groups().await?;
    search.search_auth_mounts().await?;
    search.search_entities().await?;
    search.search_tokens().await?;
    Ok(envelope::ok(&call.caller, &search.result))
}

struct HolderSearch<'a> {
    call: &'a Call,
    policy: String,
    ends_at: Instant,
    result: PolicyHolders,
}

impl HolderSearch<'_> {
    async fn search_auth_mounts(&mut self) -> Result<(), OperationError> {
        let call = self.call;
        let sees_all_mounts = self.may(Operation::Read, "sys/auth");
        if !sees_all_mounts {
            self.add_unknown("role", None, "you may not read sys/auth");
        }
        let mounts = match self.has_use_limit() {
            true => None,
            false => timeout_at(
                self.ends_at,
                mounts_with_policy(call, &self.policy, sees_all_mounts),
            )
            .await
            .ok(),
        };
        let mounts = match mounts {
            Some(Ok(mounts)) => mounts,
            // Each mount then says why its holders are unknown.
            _ => {
                call.app
                    .mounts
                    .auth_mounts(&call.address.namespace, call.deadline())
                    .await?
            }
        };
        for located_mount in mounts {
            if sees_all_mounts || call.bearer.has_capability_below(&located_mount.path) {
                self.search_roles(&located_mount).await?;
            }
        }
        Ok(())
    }

    async fn search_roles(&mut self, located_mount: &LocatedMount) -> Result<(), OperationError> {
        let (call, engine, mount) = (self.call, located_mount.mount.engine, located_mount.path.as_str());
        let (kind, directory) = visibility::role_directory(located_mount);
        let method = call.address.backends.for_engine(engine).auth;
        let Some(list) = method.and_then(|method| method.roles) else {
            self.add_unknown(kind, Some(mount), "this node cannot list them");
            return Ok(());
        };
        // Mappings have several directories, which are checked for each.
        let has_mappings = auth_kind(engine).is_some_and(AuthKind::has_mappings);
        if self.has_use_limit() || (!has_mappings && !self.may(Operation::List, &directory)) {
            self.add_unknown(kind, Some(mount), DENIED);
            return Ok(());
        }
        let (policy, visibility) = (
            self.policy.clone(),
            RoleVisibility {
                call,
                mount,
                role_directory: &directory,
            },
        );
        let mut after: Option<String> = None;
        loop {
            let listing = RoleListing {
                after: after.as_deref(),
                holders: Some(HolderFilter {
                    policy: &policy,
                    visibility,
                }),
                ..RoleListing::new(&call.app, call.namespace_path(), &located_mount.mount.accessor)
            };
            // A node's first search builds the index, which continues after the time is up.
            let Ok(page) = timeout_at(self.ends_at, list(listing)).await else {
                self.has_time_left(kind, Some(mount)).await;
                return Ok(());
            };
            let page = page?;
            after = page.picked.last().map(|role| role.name.clone());
            for role in page.picked {
                let can_select = role.can_select.as_ref();
                if !visibility.may_read(&role) {
                    self.add_unknown(kind, Some(mount), DENIED);
                } else if role.policies.contains(&self.policy)
                    || can_select.is_some_and(|can_select| can_select(&self.policy))
                {
                    let mut holder = new_holder(kind, role.name, None);
                    holder.mount = Some(mount.to_owned());
                    self.add(holder);
                }
            }
            if !page.has_more || !self.has_time_left(kind, Some(mount)).await {
                return Ok(());
            }
        }
    }

    async fn search_groups(&mut self) -> Result<(), OperationError> {
        let (call, kind) = (self.call, "group");
        if self.has_use_limit() || !visibility::may_list_identities(call, kind) {
            self.add_unknown(kind, None, DENIED);
            return Ok(());
        }
        let registry = call.app.operations.registry();
        let records = registry.records(call.namespace_path(), call.deadline()).await?;
        let groups = Groups::load(&records)?;
        // The unknown holders must not depend on who has the policy.
        if has_unreadable_group(call, &groups) {
            self.add_unknown(kind, None, DENIED);
        }
        for group in groups.with_policy(&self.policy) {
            if !visibility::may_read_identity(call, kind, &group.id, &group.name) {
                self.add_unknown(kind, None, DENIED);
            } else {
                self.add(new_holder(kind, group.name.clone(), Some(group.id.clone())));
            }
        }
        Ok(())
    }

    async fn search_entities(&mut self) -> Result<(), OperationError> {
        let (call, kind) = (self.call, "entity");
        if self.has_use_limit() || !visibility::may_list_identities(call, kind) {
            self.add_unknown(kind, None, DENIED);
            return Ok(());
        }
        // If the index is not ready in time, the scan reports what it cannot search as unknown.
        let index_result = timeout_at(self.ends_at, indexed_entity_ids(call, &self.policy)).await;
        if let Ok(Ok((ids, has_unreadable))) = index_result {
            if has_unreadable {
                self.add_unknown(kind, None, DENIED);
            }
            for (position, page) in ids.chunks(ENTITIES_PER_PAGE).enumerate() {
                if position > 0 && !self.has_time_left(kind, None).await {
                    break;
                }
                for id in page {
                    let (home, key) = (call.namespace_path(), EntityKey::Id(id));
                    if let Some(entity) = entity::find(&call.app, home, key, call.deadline()).await? {
                        self.examine_entity(identity::summarize(&entity));
                    }
                }
            }
            return Ok(());
        }
        let mut after: Option<String> = None;
        loop {
            let page = identity::entity_page(&call.app, call.namespace_path(), after.as_deref()).await?;
            after = page.picked.last().map(|entity| entity.id.clone());
            for entity in page.picked {
                self.examine_entity(entity);
            }
            if !page.has_more || !self.has_time_left(kind, None).await {
                return Ok(());
            }
        }
    }

    fn examine_entity(&mut self, entity: identity::EntitySummary) {
        let kind = "entity";
        if !visibility::may_read_identity(self.call, kind, &entity.id, &entity.name) {
            self.add_unknown(kind, None, DENIED);
        } else if entity.policies.contains(&self.policy) {
            let mut holder = new_holder(kind, entity.name, Some(entity.id));
            holder.aliases = entity.aliases.into_iter().map(|alias| alias.name).collect();
            self.add(holder);
        }
    }

    async fn search_tokens(&mut self) -> Result<(), OperationError> {
        const LIST_PATH: &str = "auth/token/accessors/";
        const LOOKUP_PATH: &str = "auth/token/lookup-accessor";
        let (call, kind) = (self.call, "token");
        let namespace = &call.address.namespace.path;
        let is_unconstrained = call.bearer.acl().is_none_or(|acl| {
            let list = acl.decide(&search::request(call, Operation::List, LIST_PATH));
            list.is_some_and(|list| list.with_sudo) && !acl.restricts_parameters(namespace, LOOKUP_PATH)
        });
        if !(is_unconstrained
            && self.may(Operation::List, LIST_PATH)
            && self.may(Operation::Update, LOOKUP_PATH))
        {
            self.add_unknown(kind, None, DENIED);
            return Ok(());
        }
        let policy = self.policy.clone();
        let mut examine = |token: Lease<Token>| {
            if Instant::now() >= self.ends_at {
                self.add_unknown(kind, None, TOO_MANY);
                return ControlFlow::Break(());
            }
            if token.content.policies.contains(&policy) {
                let accessor = Some(token.handle.to_string());
                self.add(new_holder(kind, token.content.display_name.clone(), accessor));
            }
            ControlFlow::Continue(())
        };
        let (home, keys) = (call.namespace_path(), [TokenKey::Policy(&policy)]);
        let (leases, deadline) = (&call.app.leases, call.deadline());
        match leases
            .each_token_with(home, &keys, None, &mut examine, deadline)
            .await
        {
            // The request timeout can be shorter than this search.
            Err(OperationError::Overloaded) if Instant::now() >= deadline => {
                self.add_unknown(kind, None, TOO_MANY);
                Ok(())
            }
            outcome => outcome,
        }
    }

    /// This route spends no use of a token, so a token with a use limit may see nothing.
    fn has_use_limit(&self) -> bool {
        self.call.bearer.has_use_limit()
    }

    fn may(&self, operation: Operation, path: &str) -> bool {
        !self.has_use_limit() && visibility::may(self.call, operation, path)
    }

    /// Lets other tasks run between two pages. Reports the rest as unknown if the time is up.
    async fn has_time_left(&mut self, kind: &str, mount: Option<&str>) -> bool {
        yield_now().await;
        let has_time_left = Instant::now() < self.ends_at;
        if !has_time_left {
            self.add_unknown(kind, mount, TOO_MANY);
        }
        has_time_left
    }

    fn add(&mut self, holder: PolicyHolder) {
        let count = self.result.counts.entry(holder.kind.clone()).or_default();
        *count += 1;
        if *count <= SHOWN_PER_KIND_MAX {
            self.result.holders.push(holder);
        }
    }

    /// Adds one entry for each kind and mount.
    fn add_unknown(&mut self, kind: &str, mount: Option<&str>, reason: &str) {
        let last = self.result.unknown.last();
        if last.is_some_and(|last| last.kind == kind && last.mount.as_deref() == mount) {
            return;
        }
        let mut unknown = UnknownHolders::default();
        (unknown.kind, unknown.mount, unknown.reason) =
            (kind.to_owned(), mount.map(str::to_owned), reason.to_owned());
        self.result.unknown.push(unknown);
    }
}

/// The IDs of all entities that have a policy, in byte order, and whether the caller may not read some entity. The unknown
/// holders must not depend on who has the policy.
async fn indexed_entity_ids(call: &Call, policy: &str) -> Result<(Vec<String>, bool), OperationError> {
    let (app, home) = (&call.app, call.namespace_path());
    let mut ids = entity::ids_with_key(app, home, SharedKey::Policy(policy), usize::MAX).await?;
    ids.sort_unstable();
    Ok((ids, has_unreadable_entity(call).await?))
}

fn new_holder(kind: &str, name: String, id: Option<String>) -> PolicyHolder {
    let mut holder = PolicyHolder::default();
    (holder.kind, holder.name, holder.id) = (kind.to_owned(), name, id);
    holder
}
