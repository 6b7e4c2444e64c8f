//! What the handlers of other APIs can ask about an admitted token.

use super::{grants, kv_requests::KvFields};
use crate::{
    address::RequestTarget,
    authenticate,
    authorize::{self, PolicyRequest, PresentedToken, RequestParameters, RouteOperation},
    backend::Backends,
    errors::VaultError,
    policies,
    routes::RouteOptions,
    tokens::identity_policies,
};
use conclave_api::{
    AppState,
    token_auth::{
        AdmittedToken, MountPrefixes, PolicyReader, ReadablePaths, SecretAccess, TokenLeases, TokenScope,
    },
};
use conclave_cluster::model::Action;
use conclave_identity::{AuthzPreconditions, PreconditionGranularity};
use conclave_proto::views::TokenDescription;
use conclave_service::{
    leases::{Lease, LeaseSelector, Token},
    mounts::{LocatedMount, Namespace},
    operations::{Caller, OperationError},
};
use conclave_types::{
    grants::{Action as Right, Grants},
    name::{FullName, NamespacePath, StorePath},
};
use conclave_vault_policy::{Acl, Operation};
use futures::future::BoxFuture;
use std::sync::Arc;

/// A token that was admitted to the native or setec API.
pub(super) struct NativeToken {
    pub(super) app: Arc<AppState>,
    pub(super) backends: Backends,
    pub(super) fields: Arc<KvFields>,
    /// The path under which it was admitted.
    pub(super) target: Arc<RequestTarget>,
    /// `None` for the root token of a development cluster.
    pub(super) presented_token: Option<PresentedToken>,
    /// The action under which a denial is audited.
    pub(super) action: Action,
}

impl AdmittedToken for NativeToken {
    fn authorize<'a>(
        &'a self,
        caller: &'a Caller,
        name: &'a FullName,
        access: SecretAccess<'a>,
    ) -> BoxFuture<'a, Result<Caller, OperationError>> {
        Box::pin(async move {
            let outcome = self.authorize_kv_requests(caller, name, access).await;
            outcome.map_err(to_operation_error)
        })
    }

    fn would_allow<'a>(
        &'a self,
        name: &'a FullName,
        access: SecretAccess<'a>,
        is_new: bool,
    ) -> BoxFuture<'a, Result<bool, OperationError>> {
        Box::pin(async move {
            let outcome = self.would_allow_kv_requests(name, access, is_new).await;
            outcome.map_err(to_operation_error)
        })
    }

    fn for_listing<'a>(
        &'a self,
        caller: &'a Caller,
        store: &'a StorePath,
    ) -> BoxFuture<'a, Result<Caller, OperationError>> {
        Box::pin(async move {
            let (mut caller, target, presented_token) =
                (caller.clone(), self.target.clone(), self.presented_token.clone());
            let scope = TokenScope::Listing;
            grants::grant(
                &self.app,
                &mut caller,
                target,
                presented_token,
                self.action,
                scope,
                store.clone(),
            )
            .await?;
            Ok(caller)
        })
    }

    fn authorize_policies<'a>(
        &'a self,
        caller: &'a Caller,
        namespace: &'a Namespace,
        name: Option<&'a str>,
    ) -> BoxFuture<'a, Result<PolicyReader, OperationError>> {
        Box::pin(async move {
            let outcome = self.authorize_policy_request(caller, namespace, name).await;
            outcome.map_err(to_operation_error)
        })
    }

    fn retain_usable<'a>(
        &'a self,
        mounts: &'a mut Vec<Arc<LocatedMount>>,
    ) -> BoxFuture<'a, Result<(), OperationError>> {
        Box::pin(self.retain_mounts(mounts, |acl, located_mount| {
            acl.has_capability_below(&located_mount.namespace.path, &located_mount.path)
        }))
    }

    fn mount_prefixes(&self) -> BoxFuture<'_, Result<Box<MountPrefixes>, OperationError>> {
        Box::pin(async move { Ok(prefixes(self.current_acl().await?, Acl::mount_prefixes)) })
    }

    fn retain_known<'a>(
        &'a self,
        mounts: &'a mut Vec<Arc<LocatedMount>>,
    ) -> BoxFuture<'a, Result<(), OperationError>> {
        Box::pin(self.retain_mounts(mounts, policies::knows_mount))
    }

    fn readable_paths(&self) -> BoxFuture<'_, Result<ReadablePaths, OperationError>> {
        Box::pin(async move {
            let (app, granularity) = (&self.app, PreconditionGranularity::Namespaces);
            let acl = match &self.presented_token {
                None => Arc::new(Acl::root(&NamespacePath::root())),
                Some(PresentedToken { token, namespace, .. }) => {
                    let acl =
                        policies::acl_for_token(app, namespace, &token.content, granularity, app.deadline());
                    acl.await?.0
                }
            };
            // No rule limits the secrets of a root token.
            let has_rules = self
                .leases()
                .is_some_and(|leases| !leases.token.content.is_root());
            let limiting_acl = has_rules.then(|| acl.clone());
            let is_readable = move |namespace: &NamespacePath, path: &str| {
                let capabilities = acl.capabilities(namespace, path);
                let has = |capability: &str| capabilities.contains(&capability);
                // Of the paths that have a history, only those of auth mounts need `sudo`.
                let has_sudo = has("sudo") || !path.starts_with("sys/auth/");
                has("root") || has("read") && has_sudo && !acl.restricts_parameters(namespace, path)
            };
            Ok(ReadablePaths {
                is_readable: Arc::new(is_readable),
                rule_prefixes: prefixes(limiting_acl.clone(), Acl::rule_prefixes),
                mount_prefixes: prefixes(limiting_acl, Acl::mount_prefixes),
            })
        })
    }

    fn describe(&self) -> BoxFuture<'_, Result<TokenDescription, OperationError>> {
        Box::pin(async move {
            let mut description = TokenDescription::default();
            let Some(PresentedToken { token, namespace, .. }) = &self.presented_token else {
                description.display_name = Token::ROOT.to_owned();
                description.policies = vec![Token::ROOT.to_owned()];
                return Ok(description);
            };
            // Another node may just have renewed it.
            let (app, id) = (&self.app, LeaseSelector::Id(token.id));
            let current: Option<Lease<Token>> =
                app.leases.find_now(&namespace.home, id, app.deadline()).await?;
            let token = current.ok_or(OperationError::Denied)?;
            description.identity_policies = identity_policies(app, &namespace.home, &token.content).await?;
            description.accessor = token.handle.to_string();
            description.display_name = token.content.display_name.clone();
            description.namespace = namespace.path.as_str().to_owned();
            description.policies = token.content.policies.clone();
            description.is_renewable = token.content.is_renewable;
            (description.expires_ms, description.uses_left) = (token.ends_ms, token.uses_left);
            Ok(description)
        })
    }

    fn leases(&self) -> Option<TokenLeases<'_>> {
        self.presented_token.as_ref().map(|presented_token| TokenLeases {
            token: &presented_token.token,
            namespace: &presented_token.namespace,
            session: presented_token.session.as_ref(),
        })
    }
}

/// Without an ACL, the prefixes cover each whole namespace.
fn prefixes(acl: Option<Arc<Acl>>, of_acl: fn(&Acl, &NamespacePath) -> Vec<String>) -> Box<MountPrefixes> {
    Box::new(move |namespace: &NamespacePath| match &acl {
        Some(acl) => of_acl(acl, namespace),
        None => vec![String::new()],
    })
}

impl NativeToken {
    async fn retain_mounts(
        &self,
        mounts: &mut Vec<Arc<LocatedMount>>,
        is_kept: fn(&Acl, &LocatedMount) -> bool,
    ) -> Result<(), OperationError> {
        if let Some(acl) = self.current_acl().await? {
            mounts.retain(|located_mount| is_kept(&acl, located_mount));
        }
        Ok(())
    }

    /// The token's ACL in this node's applied state. `None` for a root token.
    async fn current_acl(&self) -> Result<Option<Arc<Acl>>, OperationError> {
        let Some(PresentedToken { token, namespace, .. }) = &self.presented_token else {
            return Ok(None);
        };
        if token.content.is_root() {
            return Ok(None);
        }
        let (app, granularity) = (&self.app, PreconditionGranularity::Namespaces);
        let (acl, _) =
            policies::acl_for_token(app, namespace, &token.content, granularity, app.deadline()).await?;
        Ok(Some(acl))
    }

    async fn authorize_policy_request(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        name: Option<&str>,
    ) -> Result<PolicyReader, VaultError> {
        let path = format!("sys/policies/acl/{}", name.unwrap_or_default());
        let operation = match name {
            Some(_) => Operation::Read,
            None => Operation::List,
        };
        let target = RequestTarget::resolve(&self.app, self.backends, namespace.path.as_str(), &path).await?;
        if target.namespace.home != namespace.home {
            return Err(OperationError::JudgedAnew.into());
        }
        // The policies authorize the request, and reading records requires `operate`.
        let mut caller = Caller {
            grants: Arc::new(Grants::cluster_wide(&[Right::Operate])),
            basis: AuthzPreconditions::default(),
            asked: Some(authenticate::describe_for_audit(
                self.presented_token.as_ref(),
                &target,
                operation,
            )),
            ..caller.clone()
        };
        let route_operation = RouteOperation {
            operation,
            action: self.action,
            options: RouteOptions::DEFAULT,
        };
        let question = PolicyRequest::new(Arc::new(target), route_operation, RequestParameters::None);
        let (bearer, _) =
            authorize::authorize_request(&self.app, &mut caller, question, self.presented_token.clone())
                .await?;
        Ok(PolicyReader {
            caller,
            retain_visible: Box::new(move |names: &mut Vec<String>| bearer.retain_visible(names)),
        })
    }
}

fn to_operation_error(error: VaultError) -> OperationError {
    match error {
        VaultError::Operation(error) => error,
        _ => OperationError::Denied,
    }
}
