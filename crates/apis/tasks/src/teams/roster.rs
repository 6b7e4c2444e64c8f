//! A team's named members as they are now. The settings have them as they were added.

use crate::{
    Api, TaskError,
    api::strings,
    permissions::unless_denied,
    setup::{
        SetupName,
        objects::{ENDS_FIELD, is_entity_id},
    },
};
use conclave_proto::tasks::teams::{MemberState, OtherMember, TeamUser};
use conclave_types::time::saturating_timestamp;
use jiff::Timestamp;
use serde_json::Value;
use std::collections::BTreeMap;

/// How many members that the settings lack are looked up. The others are shown by ID.
pub(super) const OTHERS_MAX: usize = 500;
/// Each name takes an audited read, and a list shows only the size of a larger team.
const LISTED_NAMES_MAX: usize = 2;

#[derive(Default)]
pub(crate) struct Roster {
    pub(crate) users: Vec<TeamUser>,
    /// The entities that were put into the group by hand.
    pub(super) others: Vec<OtherMember>,
    /// The member into which each former entity was merged.
    pub(super) successors: BTreeMap<String, String>,
    pub(super) group_ids: Vec<String>,
}

impl Roster {
    pub(crate) async fn read(api: &Api, setup: &SetupName, users: &[TeamUser]) -> Result<Self, TaskError> {
        let group = unless_denied(api.read(&setup.group_path()).await)?
            .flatten()
            .unwrap_or_default();
        let member_ids = strings(&group["member_entity_ids"]);
        let mut roster = Self {
            group_ids: strings(&group["member_group_ids"]),
            ..Self::default()
        };
        let mut ids: Vec<String> = users.iter().map(|user| user.id.clone()).collect();
        ids.extend(member_ids.iter().cloned());
        // `None` for an entity that the caller may not read, and null for one that does not exist.
        let mut entities = BTreeMap::<String, Option<Value>>::new();
        for id in ids {
            if is_entity_id(&id) && !entities.contains_key(&id) && entities.len() < users.len() + OTHERS_MAX {
                let entity = unless_denied(api.read(&format!("identity/entity/id/{id}")).await)?
                    .map(Option::unwrap_or_default);
                for former_id in entity
                    .iter()
                    .flat_map(|entity| strings(&entity["merged_entity_ids"]))
                {
                    roster.successors.insert(former_id, id.clone());
                }
                entities.insert(id, entity);
            }
        }
        let entity_of = |id: &String| entities.get(id).and_then(Option::as_ref);
        for user in users {
            let id = roster.successors.get(&user.id).unwrap_or(&user.id);
            if roster.users.iter().any(|known| known.id == *id) {
                continue;
            }
            // The group's date is the one that is enforced. The settings' copy is for a group that must be created again.
            let until = match member_ids.contains(id) {
                true => group[ENDS_FIELD][id]
                    .as_u64()
                    .map(|end_ms| saturating_timestamp(end_ms).to_string()),
                false => user.until.clone(),
            };
            let state = match entity_of(id) {
                None => Some(MemberState::Unknown),
                Some(Value::Null) => Some(MemberState::Deleted),
                Some(entity) if entity["disabled"] == true => Some(MemberState::Offboarded),
                Some(_) if !group.is_null() && !member_ids.contains(id) => Some(MemberState::Removed),
                Some(_) => (end_of(until.as_deref()) <= Timestamp::now()).then_some(MemberState::Expired),
            };
            roster.users.push(TeamUser {
                name: user.name.clone(),
                id: id.clone(),
                until,
                current_name: entity_of(id).and_then(name_of).filter(|name| *name != user.name),
                merged_ids: entity_of(id)
                    .map(|entity| strings(&entity["merged_entity_ids"]))
                    .unwrap_or_default(),
                state,
            });
        }
        for id in member_ids {
            if roster.user(&id).is_none() {
                let name = entity_of(&id).and_then(name_of).unwrap_or_else(|| id.clone());
                roster.others.push(OtherMember {
                    id,
                    name,
                    is_group: false,
                });
            }
        }
        Ok(roster)
    }

    pub(super) fn user(&self, id: &str) -> Option<&TeamUser> {
        self.users.iter().find(|user| user.id == id)
    }
}

/// Sets the current names of a team in a list.
pub(super) async fn name_small_team(api: &Api, users: &mut [TeamUser]) -> Result<(), TaskError> {
    let is_small = users.len() <= LISTED_NAMES_MAX;
    for user in users {
        if is_small && is_entity_id(&user.id) {
            let entity = unless_denied(api.read(&format!("identity/entity/id/{}", user.id)).await)?.flatten();
            user.current_name = entity
                .as_ref()
                .and_then(name_of)
                .filter(|name| *name != user.name);
        }
    }
    Ok(())
}

/// When a membership ends. A date that cannot be read has passed.
pub(super) fn end_of(until: Option<&str>) -> Timestamp {
    until.map_or(Timestamp::MAX, |text| {
        text.parse().unwrap_or(Timestamp::constant(1, 0))
    })
}

/// `None` if it has only a generated name.
fn name_of(entity: &Value) -> Option<String> {
    let name = entity["verified_name"].as_str().or(entity["name"].as_str());
    name.filter(|name| !name.starts_with("entity_"))
        .map(str::to_owned)
}
