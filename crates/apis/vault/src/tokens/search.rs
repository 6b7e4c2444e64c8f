//! `LIST auth/token/accessors?detailed=true` with filters: the tokens that match any of them, and who is behind each.

use super::views::{TokenView, identity_policies};
use crate::{
    call::Call,
    envelope,
    errors::VaultError,
    search::{SearchBounds, parameters},
};
use conclave_api::ApiResponse;
use conclave_proto::identity::AuditIdentity;
use conclave_service::leases::{Lease, Token, TokenKey};
use conclave_vault_policy::Acl;
use serde::Serialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
};

/// Each query parameter can be repeated.
pub(super) struct TokenFilter {
    /// `entity_id`: the entity of the token, or of one of its creators.
    entity_ids: BTreeSet<String>,
    /// `role`: the user or role that issued it, as `ACCESSOR/NAME`.
    roles: BTreeSet<String>,
    /// `creator`: the principal of one of its creators, in lowercase.
    creators: BTreeSet<String>,
    /// `policy`: one of its own policies.
    policies: BTreeSet<String>,
}

#[derive(Serialize)]
struct SearchResult<'a> {
    keys: Vec<&'a str>,
    key_info: BTreeMap<&'a str, FoundToken<'a>>,
    next: Option<&'a str>,
    /// How many of the examined tokens have no recorded creator, although they do not come from a login.
    unattributed: usize,
}

#[derive(Serialize)]
struct FoundToken<'a> {
    #[serde(flatten)]
    view: TokenView<'a>,
    identity: AuditIdentity,
}

impl TokenFilter {
    /// `None` if the query has no filter.
    pub(super) fn parse(call: &Call) -> Option<Self> {
        let creators = parameters(call, "creator");
        let filter = Self {
            entity_ids: parameters(call, "entity_id").into_iter().collect(),
            roles: parameters(call, "role").into_iter().collect(),
            creators: creators.iter().map(|creator| creator.to_lowercase()).collect(),
            policies: parameters(call, "policy").into_iter().collect(),
        };
        let sets = [
            &filter.entity_ids,
            &filter.roles,
            &filter.creators,
            &filter.policies,
        ];
        let is_empty = sets.iter().all(|set| set.is_empty());
        (!is_empty).then_some(filter)
    }

    /// Each token that matches, or counts as unattributed, has one of these.
    fn keys(&self) -> Vec<TokenKey<'_>> {
        let mut keys = vec![TokenKey::Unattributed];
        keys.extend(self.entity_ids.iter().map(|id| TokenKey::Entity(id)));
        keys.extend(self.roles.iter().map(|role| TokenKey::Role(role)));
        keys.extend(self.creators.iter().map(|creator| TokenKey::Creator(creator)));
        keys.extend(self.policies.iter().map(|policy| TokenKey::Policy(policy)));
        keys
    }

    /// `top` is the namespace of the caller's token.
    fn matches(&self, token: &Token, top: &str) -> bool {
        let is_entity = |id: &Option<String>| id.as_ref().is_some_and(|id| self.entity_ids.contains(id));
        let is_creator = |link: &AuditIdentity| {
            let principal = link.principal.as_ref();
            principal.is_some_and(|principal| self.creators.contains(&principal.to_lowercase()))
        };
        let role = token.role.as_ref().filter(|_| !self.roles.is_empty());
        let chain = token.identity.iter().flat_map(|identity| identity.chain());
        let mut chain = chain.take_while(|link| is_visible(link, top));
        is_entity(&token.entity)
            || role.is_some_and(|role| self.roles.contains(&format!("{}/{}", role.accessor, role.name)))
            || token.policies.iter().any(|policy| self.policies.contains(policy))
            || chain.any(|link| is_entity(&link.entity_id) || is_creator(link))
    }
}

/// Whether a link of an identity's chain is in the namespace `top` or below it. Certificates belong to the root namespace.
fn is_visible(link: &AuditIdentity, top: &str) -> bool {
    let rest = link
        .auth_namespace
        .as_deref()
        .unwrap_or_default()
        .strip_prefix(top);
    top.is_empty() || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// The fields that attribute a token to a person. A creator that the caller may not know is an empty object.
fn attribution(link: &AuditIdentity, top: &str) -> AuditIdentity {
    let mut view = AuditIdentity::default();
    view.auth_accessor.clone_from(&link.auth_accessor);
    view.entity_id.clone_from(&link.entity_id);
    view.principal.clone_from(&link.principal);
    view.user.clone_from(&link.user);
    view.created_by = link.created_by.as_deref().map(|creator| {
        let view = is_visible(creator, top).then(|| attribution(creator, top));
        Box::new(view.unwrap_or_default())
    });
    view
}

/// The caller must be allowed to look up every accessor.
pub(super) async fn search(
    call: &Call,
    acl: Option<&Acl>,
    filter: TokenFilter,
) -> Result<ApiResponse, VaultError> {
    let (app, namespace, bounds) = (
        &call.app,
        &call.address.namespace,
        SearchBounds::begin(call, acl)?,
    );
    let top = call.bearer.namespace.path.as_str();
    let (mut tokens, mut next, mut unattributed) = (Vec::new(), None, 0);
    let mut examine = |token: Lease<Token>| {
        let (content, handle) = (&token.content, token.handle.clone());
        unattributed += usize::from(content.is_unattributed());
        if filter.matches(content, top) {
            tokens.push(token);
        }
        if bounds.is_reached(tokens.len()) {
            next = Some(handle);
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    };
    let (keys, after) = (filter.keys(), bounds.after.as_deref());
    app.leases
        .each_token_with(&namespace.home, &keys, after, &mut examine, call.deadline())
        .await?;
    let mut policies = Vec::new();
    for token in &tokens {
        policies.push(identity_policies(app, &namespace.home, &token.content).await?);
    }
    let key_info = tokens.iter().zip(&policies).map(|(token, policies)| {
        let (view, identity) = (
            TokenView::new(token, namespace, "", policies),
            attribution(&token.audit_identity(), top),
        );
        (&*token.handle, FoundToken { view, identity })
    });
    let result = SearchResult {
        keys: tokens.iter().map(|token| &*token.handle).collect(),
        key_info: key_info.collect(),
        next: next.as_deref(),
        unattributed,
    };
    Ok(envelope::ok(&call.caller, &result))
}
