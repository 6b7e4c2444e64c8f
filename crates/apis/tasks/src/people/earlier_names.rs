//! The names that a person's logins had before a rename, which only history has.

use super::{
    directory::{self, Account, FORMER_MARK},
    inquiry::{Inquiry, parse},
};
use crate::TaskError;
use conclave_proto::history::{HistoryPage, HistoryQuery};
use conclave_vault_client::objects::Alias;
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeSet;

const SUBJECT: &str = "Their earlier names";
const REQUESTS_MAX: usize = 50;

#[derive(Default, Deserialize)]
#[serde(default)]
struct EntityState {
    name: String,
    aliases: Vec<Alias>,
}

/// Sets [`Account::earlier_names`] and [`Account::earlier_logins`].
pub(super) async fn look_up(inquiry: &Inquiry, account: &mut Account) -> Result<(), TaskError> {
    let mut names = BTreeSet::from_iter(account.former_names().map(str::to_owned));
    if account.aliases.is_empty() || !inquiry.api.facts().has_version_15() {
        return Ok(());
    }
    // History finds an event by the entity's name and its shown name, and a login can have had several entities.
    let mut keys = BTreeSet::from_iter(account.person.names.iter().chain([&account.entity_name]).cloned());
    for id in account.aliases.values().flat_map(directory::former_entities) {
        let former = inquiry.tolerate(SUBJECT, directory::load(inquiry, id).await)?;
        keys.extend(former.flatten().map(|former| former.entity_name));
    }
    let mut queue = Vec::from_iter(keys.iter().map(|key| (key.clone(), None)));
    // An alias that was unlinked or deleted may never have been theirs.
    let is_theirs = |alias: &Alias| account.aliases.values().any(|own| own.id == alias.id);
    for _ in 0..REQUESTS_MAX {
        let Some((key, after)) = queue.pop() else { break };
        let filter = json!({"namespace": inquiry.api.namespace(), "kind": "person", "name": key});
        let query = json!({"configuration": filter, "limit": HistoryQuery::LIMIT_MAX, "after": after});
        let page = inquiry.api.native_post("history/list", &query).await;
        let page: HistoryPage = inquiry.tolerate(SUBJECT, page)?.unwrap_or_default();
        queue.extend(page.next.map(|next| (key, Some(next))));
        for event in page.changes.into_iter().flat_map(|change| change.events) {
            let difference = event.configuration.unwrap_or_default().difference;
            for (fields, is_after) in [(difference.before, false), (difference.after, true)] {
                let EntityState { name, aliases } = parse(fields.unwrap_or_default().into())?;
                let (own, others): (Vec<_>, Vec<_>) = aliases.into_iter().partition(is_theirs);
                if is_after && !own.is_empty() && others.is_empty() {
                    // The shown name is the only record of a provider's earlier address.
                    let words = event.subject.split(' ');
                    names.extend(words.filter(|word| word.contains('@')).map(str::to_owned));
                }
                if !own.is_empty() && keys.insert(name.clone()) {
                    queue.push((name, None));
                }
                for alias in own {
                    names.insert(alias.name.clone());
                    account.earlier_logins.insert((alias.mount_accessor, alias.name));
                }
            }
        }
    }
    if !queue.is_empty() {
        inquiry.note(SUBJECT, "only a part of their history was searched");
    }
    let is_current = |name: &String| account.person.logins.iter().any(|login| login.name == *name);
    names.retain(|name| {
        !name.contains(FORMER_MARK) && !account.person.names.contains(name) && !is_current(name)
    });
    account.earlier_names = names;
    Ok(())
}
