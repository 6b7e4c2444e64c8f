//! `LIST auth/token/accessors?detailed=true`: a page of service tokens with their lookups, in one audited request.

use super::{
    search::TokenFilter,
    views::{TokenView, identity_policies},
};
use crate::{call::Call, envelope, errors::VaultError, listing, query, search};
use conclave_api::ApiResponse;
use conclave_service::leases::Token;
use conclave_vault_policy::{Acl, Operation};
use serde::Serialize;
use std::collections::BTreeMap;

/// The default and the largest page size.
const PAGE_TOKENS_MAX: usize = 1_000;
const LOOKUP_PATH: &str = "auth/token/lookup-accessor";

#[derive(Serialize)]
struct DetailedList<'a> {
    keys: &'a [String],
    key_info: BTreeMap<&'a str, TokenView<'a>>,
    /// The `after` of the next page.
    next: Option<&'a str>,
}

pub(super) async fn list(call: Call) -> Result<ApiResponse, VaultError> {
    let (app, namespace) = (&call.app, &call.address.namespace);
    let after = query::parameter(call.query(), "after").filter(|after| !after.is_empty());
    let limit = listing::limit(&call)?
        .unwrap_or(PAGE_TOKENS_MAX)
        .min(PAGE_TOKENS_MAX);
    app.leases
        .record_listing::<Token>(&call.caller, call.deadline())
        .await?;
    let acl = search::current_acl(&call).await?;
    if !acl.as_ref().is_none_or(|acl| may_look_up_any(&call, acl)) {
        return Err(VaultError::Forbidden(format!(
            "permission denied: `detailed` also needs update on {LOOKUP_PATH}, without parameter constraints"
        )));
    }
    if let Some(filter) = TokenFilter::parse(&call) {
        return super::search::search(&call, acl.as_deref(), filter).await;
    }
    let page = app
        .leases
        .list_page::<Token>(&namespace.home, after.as_deref(), limit, call.deadline());
    let (tokens, has_more) = page.await?;
    let mut keys: Vec<String> = tokens.iter().map(|token| token.handle.to_string()).collect();
    call.bearer.retain_visible(&mut keys);
    if keys.is_empty() {
        return Err(VaultError::Nothing);
    }
    let mut visible = Vec::new();
    for token in &tokens {
        if keys.iter().any(|key| **key == *token.handle) {
            visible.push((
                token,
                identity_policies(app, &namespace.home, &token.content).await?,
            ));
        }
    }
    let views = visible
        .iter()
        .map(|(token, policies)| (&*token.handle, TokenView::new(token, namespace, "", policies)));
    let list = DetailedList {
        keys: &keys,
        key_info: views.collect(),
        next: keys.last().filter(|_| has_more).map(String::as_str),
    };
    Ok(envelope::ok(&call.caller, &list))
}

fn may_look_up_any(call: &Call, acl: &Acl) -> bool {
    let lookup = search::request(call, Operation::Update, LOOKUP_PATH);
    acl.decide(&lookup).is_some() && !acl.restricts_parameters(lookup.namespace, LOOKUP_PATH)
}
