//! Derives grants from a token's policies: `audit` and `operate`, or the secrets that a listing or stream may show.
//!
//! The grants are derived again whenever the request is reauthorized, so the service layer sees a revocation or a policy
//! change as it sees a change of a device's tags.

use super::{
    AUDIT_PATH, OPERATE_PATH, is_kv, locate,
    visible_names::{ViewedMounts, VisibleNames},
};
use crate::{
    address::RequestTarget,
    authorize::{
        Decision, PolicyAuthorizer, PolicyRequest, PresentedToken, RequestParameters, RouteOperation,
    },
    routes::RouteOptions,
};
use conclave_api::{AppState, token_auth::TokenScope};
use conclave_cluster::model::Action;
use conclave_identity::{Authorizer, AuthzDecision, AuthzError, AuthzPreconditions, PreconditionGranularity};
use conclave_service::{
    leases::{Lease, Token},
    mounts::{LocatedMount, Namespace},
    operations::{Caller, OperationError},
};
use conclave_types::{
    grants::{Action as Right, Grants, ListRules},
    name::{FullName, StorePath},
};
use conclave_vault_policy::{Acl, Operation};
use futures::future::BoxFuture;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};
use tokio::time::Instant;

/// Up to this many mounts are checked in advance. With more, a request checks only those whose secrets it examines.
const CHECKED_MOUNTS_MAX: usize = 64;

/// Gives `caller` the grants of its token. `presented_token` is `None` for the root token of a development cluster. `listed_store` is the
/// store of [`TokenScope::Listing`].
pub(super) async fn grant(
    app: &Arc<AppState>,
    caller: &mut Caller,
    target: Arc<RequestTarget>,
    presented_token: Option<PresentedToken>,
    action: Action,
    scope: TokenScope,
    listed_store: StorePath,
) -> Result<(), OperationError> {
    let rules = GrantRules {
        app: app.clone(),
        scope,
        listed_store,
        namespace: presented_token
            .as_ref()
            .map_or_else(Namespace::root, |presented_token| {
                presented_token.namespace.clone()
            }),
    };
    let limited_use_token = presented_token
        .as_ref()
        .filter(|presented_token| presented_token.token.uses_left.is_some());
    let limited_use_id = limited_use_token.map(|presented_token| presented_token.token.id);
    let route_operation = RouteOperation {
        operation: Operation::Read,
        action,
        options: RouteOptions::ANY_TOKEN,
    };
    let path_preconditions = target.preconditions.clone();
    let question = Arc::new(PolicyRequest::new(
        target,
        route_operation,
        RequestParameters::None,
    ));
    let policies = PolicyAuthorizer::new(app, question, presented_token);
    let (granularity, deadline) = (PreconditionGranularity::Namespaces, app.deadline());
    let decision = policies.decide(path_preconditions, granularity, deadline).await?;
    let initial = Arc::new(rules.apply(&decision, deadline).await?);
    caller.grants = initial.clone();
    let grants = Arc::new(TokenGrants {
        policies,
        rules,
        current: Mutex::new(initial.clone()),
        expires_ms: Mutex::new(decision.expires_ms),
        initial,
    });
    let basis =
        AuthzPreconditions::new(grants.clone(), decision.preconditions).granting(move || grants.current());
    caller.basis = match limited_use_id {
        Some(lease) => basis.spending(lease),
        None => basis,
    };
    Ok(())
}

/// Keeps one request's grants in line with its token.
struct TokenGrants {
    /// Checks that the token is valid, and compiles its policies.
    policies: PolicyAuthorizer,
    rules: GrantRules,
    initial: Arc<Grants>,
    current: Mutex<Arc<Grants>>,
    expires_ms: Mutex<Option<u64>>,
}

impl TokenGrants {
    fn current(&self) -> Arc<Grants> {
        self.current
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }
}

impl Authorizer for TokenGrants {
    fn judge(
        &self,
        granularity: PreconditionGranularity,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<AuthzDecision, AuthzError>> {
        Box::pin(async move {
            let decision = self.policies.decide_after_barrier(granularity, deadline).await?;
            let grants = Arc::new(self.rules.apply(&decision, deadline).await?);
            *self.current.lock().unwrap_or_else(PoisonError::into_inner) = grants;
            *self.expires_ms.lock().unwrap_or_else(PoisonError::into_inner) = decision.expires_ms;
            Ok(AuthzDecision {
                is_allowed: decision.is_allowed(),
                by: decision.preconditions,
            })
        })
    }

    fn note_use_spent(&self) {
        self.policies.note_use_spent();
    }

    fn expires_ms(&self) -> Option<u64> {
        *self.expires_ms.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn changed_grants(&self, before: &Arc<Grants>) -> Option<Arc<Grants>> {
        Arc::ptr_eq(before, &self.initial).then(|| self.current())
    }
}

/// Turns a token's ACL into the grants for one kind of route.
struct GrantRules {
    app: Arc<AppState>,
    scope: TokenScope,
    /// The store of a listing.
    listed_store: StorePath,
    /// The namespace that issued the token.
    namespace: Namespace,
}

impl GrantRules {
    async fn apply(&self, decision: &Decision, deadline: Instant) -> Result<Grants, OperationError> {
        if !decision.is_allowed() {
            return Ok(Grants::none());
        }
        let is_about_names = matches!(
            self.scope,
            TokenScope::Listing | TokenScope::Search | TokenScope::ChangeStream
        );
        Ok(match &decision.acl {
            Some(acl) if is_about_names => self.visible_secrets(acl, deadline).await?,
            Some(acl) => self.cluster_permissions(acl),
            // Only root tokens have no ACL.
            None if is_about_names || decision.token.as_ref().is_none_or(is_unlimited) => Grants::all(),
            None => Grants::cluster_wide(&[Right::Audit, Right::Operate]),
        })
    }

    fn cluster_permissions(&self, acl: &Acl) -> Grants {
        let mut permissions = Vec::new();
        for (right, path, operation) in [
            (Right::Audit, AUDIT_PATH, Operation::Read),
            (Right::Operate, OPERATE_PATH, Operation::Update),
        ] {
            if self.namespace.is_root() && acl.allows_by_exact_rule(path, operation) {
                permissions.push(right);
            }
        }
        Grants::cluster_wide(&permissions)
    }

    /// The listed names, and `info` on those whose metadata is readable. No grants at all if the token has no capability in any mount concerned.
    async fn visible_secrets(&self, acl: &Arc<Acl>, deadline: Instant) -> Result<Grants, OperationError> {
        let is_usable = |mount: &LocatedMount| {
            is_kv(mount.mount.engine) && acl.has_capability_below(&mount.namespace.path, &mount.path)
        };
        let mut mounts: Vec<Arc<LocatedMount>> = Vec::new();
        let mut namespaces = Vec::new();
        if self.scope == TokenScope::Listing {
            let listed_mount = locate(&self.app, &self.listed_store, deadline).await?;
            mounts.extend(listed_mount.filter(|mount| is_usable(mount)));
        } else {
            let mut all_namespaces = self.app.mounts.namespaces(&self.namespace, deadline).await?;
            all_namespaces.push(self.namespace.clone());
            for namespace in all_namespaces {
                let prefixes = acl.mount_prefixes(&namespace.path);
                // Beyond the maximum, it only matters whether the namespace has a usable mount.
                let limit = CHECKED_MOUNTS_MAX.saturating_sub(mounts.len()) + 1;
                let mut usable_mounts = self
                    .app
                    .mounts
                    .first_overlapping(&namespace, prefixes, is_usable, limit, deadline)
                    .await?;
                if !usable_mounts.is_empty() {
                    mounts.append(&mut usable_mounts);
                    namespaces.push(namespace);
                }
            }
        }
        if mounts.is_empty() {
            return Ok(Grants::none());
        }
        let mounts = if mounts.len() <= CHECKED_MOUNTS_MAX {
            ViewedMounts::Usable(mounts.into_iter().map(|mount| (mount.store(), mount)).collect())
        } else {
            let mut by_home = BTreeMap::new();
            for namespace in namespaces {
                let by_accessor = self.app.mounts.by_accessor(&namespace, deadline).await?;
                by_home.insert(namespace.home, by_accessor);
            }
            ViewedMounts::Unchecked(by_home)
        };
        let names = Arc::new(VisibleNames::new(acl.clone(), mounts));
        let (rules, is_stream) = (names.clone(), self.scope == TokenScope::ChangeStream);
        // A stream has no directory to start from, so it shows only what a listing of the whole mount shows.
        let grants = Grants::info_where(move |secret: &FullName| {
            names.shows_metadata(secret) && (!is_stream || names.walk(secret, 0).shows_secret)
        });
        Ok(grants.with_list_rules(rules))
    }
}

/// Whether a root token may create credentials, none of which would inherit its limits.
fn is_unlimited(token: &Lease<Token>) -> bool {
    token.ends_ms.is_none() && token.uses_left.is_none() && token.content.bound_to.is_empty()
}
