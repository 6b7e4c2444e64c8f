//! `people/show`, and the part of it that the view of an application shares.

use super::{
    Running, activity,
    directory::{self, Account},
    holdings::Holdings,
    inquiry::Inquiry,
    tokens::{self, Holder, Token, TokenFilter},
};
use crate::{Api, TaskError};
use conclave_proto::{
    audit_search::AuditSelection,
    tasks::people::{Credential, CredentialKind, LiveView, PersonDetails, PersonRequest},
};
use futures::FutureExt;
use std::cmp::Reverse;

/// Each credential that is shown takes a search of the audit log.
pub(super) const SHOWN_MAX: usize = 50;

pub fn show(api: Api, request: PersonRequest) -> Running<PersonDetails> {
    async move {
        let inquiry = Inquiry::begin(api).await?;
        let account = directory::resolve(&inquiry, &request.person).await?;
        let holder = Holder::of_account(&account);
        let found = valid_tokens(&inquiry, &holder.filter()).await?;
        let own = found.map(|tokens| holder.partition(tokens).0);
        let holdings = Holdings::of(&inquiry, &account, own.as_deref().unwrap_or_default()).await?;
        let mut live = LiveView {
            policies: holdings.describe(&inquiry).await?,
            last_activity: activity::last_use(&inquiry, audit_selection(&account), None).await?,
            ..LiveView::default()
        };
        if let Some(own) = own {
            live.credential_count = own.len();
            live.credentials = Some(newest_tokens(&inquiry, own).await?);
        }
        live.unknown = inquiry.unknown();
        Ok(PersonDetails {
            person: account.person,
            groups: holdings.groups,
            live,
        })
    }
    .boxed()
}

/// Selects a person's requests. A user without an entity may have had one that was deleted.
pub(super) fn audit_selection(account: &Account) -> AuditSelection {
    let person = &account.person;
    let Some((accessor, name)) = person.id.split_once('/') else {
        return activity::of_identity(format!("entity:{}", person.id));
    };
    let mut selection = activity::of_identity(format!("user:{name}"));
    selection.auth_mount = Some(accessor.to_owned());
    selection
}

/// The tokens that match. `None` if they are unknown.
pub(super) async fn valid_tokens(
    inquiry: &Inquiry,
    filter: &TokenFilter,
) -> Result<Option<Vec<Token>>, TaskError> {
    let found = inquiry.tolerate("Tokens", tokens::search(&inquiry.api, filter).await)?;
    if let Some(found) = found.as_ref().filter(|found| found.is_truncated) {
        inquiry.note(
            "Further tokens",
            &format!("the search stopped at {}", found.tokens.len()),
        );
    }
    Ok(found.map(|found| found.tokens))
}

/// The newest of these tokens, with their last use.
pub(super) async fn newest_tokens(
    inquiry: &Inquiry,
    mut tokens: Vec<Token>,
) -> Result<Vec<Credential>, TaskError> {
    tokens.sort_by_key(|token| Reverse(token.creation_time));
    tokens.truncate(SHOWN_MAX);
    let mut credentials = Vec::new();
    for token in &tokens {
        let mut credential = token.to_credential(CredentialKind::Token);
        let selection = activity::of_principal(token.principal());
        credential.last_use = activity::last_use(inquiry, selection, credential.created_ms).await?;
        credentials.push(credential);
    }
    Ok(credentials)
}
