//! `people/show`, and the part of it that the view of an application shares.

use super::{
    Running, activity,
    directory::{self, Account},
    dynamic_credentials,
    holdings::Holdings,
    inquiry::Inquiry,
    links, memberships, questions,
    tokens::{self, Holder, Token, TokenFilter},
};
use crate::{Api, TaskError, effective};
use conclave_proto::{
    audit_search::AuditSelection,
    tasks::{
        effective::TokenQuery,
        people::{
            Credential, CredentialKind, LastUse, ListedPerson, LiveView, MembershipState, PersonDetails,
            PersonRequest, Question,
        },
    },
};
use conclave_vault_client::objects::Group;
use futures::FutureExt;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

/// Each credential that is shown takes a search of the audit log.
pub(super) const SHOWN_MAX: usize = 50;
const GROUP_READS_MAX: usize = 500;

pub fn show(api: Api, request: PersonRequest) -> Running<PersonDetails> {
    async move {
        let inquiry = Inquiry::begin(api).await?;
        let account = directory::resolve(&inquiry, &request.person).await?;
        let holder = Holder::of_account(&account);
        let found = valid_tokens(&inquiry, &holder.filter()).await?;
        let own = found.map(|tokens| holder.partition(tokens).0);
        let holdings = Holdings::of(&inquiry, &account, own.as_deref().unwrap_or_default()).await?;
        let (entity_id, mut queries) = (
            account.entity_ids.first().map(String::as_str),
            token_queries(own.as_deref()),
        );
        if entity_id.is_none() {
            let mut policies = Vec::from_iter(holdings.policies.keys().cloned());
            policies.push("default".to_owned());
            queries.insert(TokenQuery {
                policies,
                entity: None,
            });
        }
        let own = match own {
            Some(tokens) => Some(with_descendants(&inquiry, &holder, tokens).await?),
            None => None,
        };
        let mut live = LiveView {
            effective_access: Some(effective::of_person(&inquiry.api, entity_id, queries).await),
            leases: dynamic_credentials::leases(&inquiry, own.as_deref()).await?,
            policies: holdings.describe(&inquiry).await?,
            last_activity: last_activity(&inquiry, &account).await?,
            ..LiveView::default()
        };
        if let Some(own) = own {
            live.credential_count = own.len();
            live.credentials = Some(newest_tokens(&inquiry, own).await?);
        }
        let groups = memberships::complete(&inquiry, &account, holdings.groups)
            .boxed()
            .await?;
        let (groups, inactive_groups) = groups
            .into_iter()
            .partition(|group| group.state == MembershipState::Active);
        // Suggestions promise no completeness, so what they cannot read is not reported.
        let suggested_links = suggested_links(&inquiry.fork(), &account).boxed().await?;
        live.unknown = inquiry.unknown();
        Ok(PersonDetails {
            person: account.person,
            groups,
            inactive_groups,
            suggested_links,
            live,
        })
    }
    .boxed()
}

/// Adds the children of their tokens that are in the namespaces below.
async fn with_descendants(
    inquiry: &Inquiry,
    holder: &Holder,
    mut own: Vec<Token>,
) -> Result<Vec<Token>, TaskError> {
    if own.is_empty() {
        return Ok(own);
    }
    for namespace in &inquiry.namespaces_from(inquiry.api.namespace()).await?[1..] {
        own.extend(
            tokens::search_namespace(inquiry, namespace, &holder.filter())
                .await?
                .tokens,
        );
    }
    Ok(holder.partition(own).0)
}

async fn suggested_links(inquiry: &Inquiry, account: &Account) -> Result<Vec<Question>, TaskError> {
    let namespace = inquiry.api.namespace();
    let mut principals: BTreeSet<String> = questions::granted_principals(inquiry, account)
        .await?
        .grants
        .into_keys()
        .collect();
    principals.retain(|principal| links::is_certificate(principal));
    let mut suggestions = questions::about_principals(inquiry, account, principals).await;
    for (person, question) in questions::namesakes(inquiry, account, namespace).await? {
        if !person
            .logins
            .iter()
            .any(|login| account.has_login_at(&login.accessor))
        {
            suggestions.push(question);
        }
    }
    Ok(suggestions)
}

/// Adds the teams and last activity to a page of the list.
pub(super) async fn summarize(inquiry: &Inquiry, people: &mut [ListedPerson]) -> Result<(), TaskError> {
    let mut group_names = BTreeMap::<String, Option<String>>::new();
    for listed in people {
        listed.last_activity = Some(LastUse::Unknown);
        let Some(account) = inquiry
            .tolerate("People", directory::load(inquiry, &listed.person.id).await)?
            .flatten()
        else {
            continue;
        };
        listed.last_activity = Some(last_activity(inquiry, &account).await?);
        let ids = [account.direct_group_ids, account.inherited_group_ids].concat();
        for id in &ids {
            if !group_names.contains_key(id) && group_names.len() < GROUP_READS_MAX {
                let group = inquiry
                    .api
                    .read_as::<Group>(&format!("identity/group/id/{id}"))
                    .await;
                group_names.insert(
                    id.clone(),
                    inquiry
                        .tolerate("Groups", group)?
                        .flatten()
                        .map(|group| group.name),
                );
            }
        }
        let names: Option<BTreeSet<&String>> = ids.iter().map(|id| group_names.get(id)?.as_ref()).collect();
        listed.teams = names.map(|names| {
            names
                .iter()
                .filter_map(|name| name.strip_prefix("team-"))
                .map(str::to_owned)
                .collect()
        });
    }
    Ok(())
}

async fn last_activity(inquiry: &Inquiry, account: &Account) -> Result<LastUse, TaskError> {
    let mut uses = Vec::new();
    for selection in audit_selections(account) {
        uses.push(activity::last_use(inquiry, selection, None).await?);
    }
    let latest = uses.into_iter().max_by_key(|last_use| match last_use {
        LastUse::Never => None,
        LastUse::Unknown => Some(0),
        LastUse::At { time_ms } => Some(*time_ms),
    });
    Ok(latest.unwrap_or_default())
}

pub(super) fn token_queries(tokens: Option<&[Token]>) -> BTreeSet<TokenQuery> {
    let query = |token: &Token| TokenQuery {
        policies: token.policies.clone(),
        entity: Some(token.entity_id.clone()).filter(|id| !id.is_empty()),
    };
    tokens.unwrap_or_default().iter().map(query).collect()
}

/// Selects the requests of a person's entity, of their certificates, and of their logins while those were someone else's.
pub(super) fn audit_selections(account: &Account) -> Vec<AuditSelection> {
    let mut selections = vec![audit_selection(account)];
    selections.extend(account.duplicates.iter().flat_map(audit_selections));
    selections.extend(
        account
            .person
            .certificate_principals
            .iter()
            .cloned()
            .map(activity::of_identity),
    );
    for (accessor, alias) in &account.aliases {
        for id in directory::former_entities(alias) {
            if !account.entity_ids.iter().any(|own_id| own_id == id) {
                let mut selection = activity::of_identity(format!("entity:{id}"));
                selection.auth_mount = Some(accessor.clone());
                selections.push(selection);
            }
        }
    }
    selections
}

/// Selects the requests of a person's entity. A user without an entity may have had one that was deleted.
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
