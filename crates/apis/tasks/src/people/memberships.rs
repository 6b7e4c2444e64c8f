//! The provider, age and state of a person's groups.

use super::{
    directory::Account,
    holdings::Holdings,
    inquiry::{Inquiry, parse},
    mappings,
};
use crate::{TaskError, sso::ldap::check};
use conclave_proto::{
    kinds::AuthKind,
    tasks::people::{Membership, MembershipState, PersonLogin},
};
use conclave_vault_client::objects::Group;
use serde::Deserialize;
use serde_json::json;

/// An item of an entity's `memberships`.
#[derive(Deserialize)]
pub(crate) struct DatedMembership {
    group_id: String,
    state: MembershipState,
    mount_path: Option<String>,
    confirmed_ms: Option<u64>,
    ends_ms: Option<u64>,
}

/// Dates their active `groups`, and adds those that grant nothing now.
pub(super) async fn complete(
    inquiry: &Inquiry,
    account: &Account,
    mut groups: Vec<Membership>,
) -> Result<Vec<Membership>, TaskError> {
    let dated = |id: &String| {
        account
            .memberships
            .iter()
            .find(|membership| membership.group_id == *id)
    };
    let mut ids = account.stale_group_ids.clone();
    ids.extend(
        account
            .memberships
            .iter()
            .map(|membership| membership.group_id.clone()),
    );
    ids.sort_unstable();
    ids.dedup();
    ids.retain(|id| groups.iter().all(|group| group.id != *id));
    let mut inactive = Holdings::default();
    inactive.add_groups(inquiry, &ids, false).await?;
    for group in inactive.groups {
        let membership = dated(&group.id);
        let state = membership.map_or(MembershipState::Stale, |membership| membership.state);
        groups.push(Membership {
            state,
            is_inherited: membership.is_none(),
            ..group
        });
    }
    for group in &mut groups {
        // A group that they also inherit outlasts the direct membership.
        if let Some(membership) = dated(&group.id).filter(|membership| membership.state == group.state) {
            group.provider.clone_from(&membership.mount_path);
            (group.confirmed_ms, group.ends_ms) = (membership.confirmed_ms, membership.ends_ms);
        }
    }
    for login in &account.person.logins {
        let subject = mappings::groups_subject(&login.mount);
        if login.method == AuthKind::Ldap.name() && !inquiry.is_unknown(&subject) {
            inquiry.tolerate(&subject, add_pending(inquiry, account, login, &mut groups).await)?;
        }
    }
    Ok(groups)
}

/// Adds the groups that they joined in the directory after their last login. Other providers cannot be asked.
async fn add_pending(
    inquiry: &Inquiry,
    account: &Account,
    login: &PersonLogin,
    groups: &mut Vec<Membership>,
) -> Result<(), TaskError> {
    let Some(user) = check::find_user(&inquiry.api, &login.mount, account.user_name(login)).await? else {
        return Ok(());
    };
    let names = user
        .groups
        .ok_or_else(|| TaskError::invalid("the directory shows them only at a login"))?;
    if names.len() > mappings::GROUPS_MAX {
        inquiry.note(
            &mappings::groups_subject(&login.mount),
            &format!("only {} were read", mappings::GROUPS_MAX),
        );
    }
    for name in names.iter().take(mappings::GROUPS_MAX) {
        let alias = json!({ "alias_name": name, "alias_mount_accessor": login.accessor });
        let group = inquiry.api.write("identity/lookup/group", &alias).await?.data()?;
        if let Some(group) = group.map(parse::<Group>).transpose()?
            && groups.iter().all(|known| known.id != group.id)
        {
            groups.push(Membership {
                id: group.id,
                name: Some(group.name),
                is_external: true,
                state: MembershipState::Pending,
                provider: Some(login.mount.clone()),
                provider_group: Some(group.alias.name),
                ..Membership::default()
            });
        }
    }
    Ok(())
}
