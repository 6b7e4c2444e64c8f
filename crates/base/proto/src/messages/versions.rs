//! State machine versions during an upgrade.

use serde::{Deserialize, Serialize};

/// The state machine version in effect, and what each member supports. It is raised once all support the next one.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClusterVersions {
    /// The version in effect.
    pub rules_version: u32,
    /// Voters and learners.
    pub members: Vec<MemberVersion>,
}

/// What one member supports.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberVersion {
    /// The node's name.
    pub name: String,
    /// The newest state machine version that it supports. `None`: it did not answer.
    pub supported_rules_version: Option<u32>,
}

impl ClusterVersions {
    /// `members` has each member's name and the newest version that it supports.
    pub fn new(rules_version: u32, members: impl IntoIterator<Item = (String, Option<u32>)>) -> Self {
        let members = members
            .into_iter()
            .map(|(name, supported_rules_version)| MemberVersion {
                name,
                supported_rules_version,
            });
        Self {
            rules_version,
            members: members.collect(),
        }
    }

    /// A sentence that names the members which keep the version from being raised, if there are any.
    pub fn waiting_for(&self) -> Option<String> {
        let supported_versions = self
            .members
            .iter()
            .filter_map(|member| member.supported_rules_version);
        let newest = supported_versions
            .max()
            .filter(|newest| *newest > self.rules_version)?;
        let reason = |member: &MemberVersion| match member.supported_rules_version {
            None => Some(format!("{} does not answer", member.name)),
            Some(version) if version < newest => Some(format!("{} supports only {version}", member.name)),
            Some(_) => None,
        };
        let reasons: Vec<String> = self.members.iter().filter_map(reason).collect();
        (!reasons.is_empty()).then(|| {
            format!(
                "the state machine version is {}, and is raised to {newest} once every member runs with support for it: {}",
                self.rules_version,
                reasons.join(", ")
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn waiting_for(rules_version: u32, supported: [Option<u32>; 3]) -> Option<String> {
        let members = ["a", "b", "c"].into_iter().zip(supported);
        let members = members.map(|(name, supported_rules_version)| MemberVersion {
            name: name.to_owned(),
            supported_rules_version,
        });
        let members = members.collect();
        ClusterVersions {
            rules_version,
            members,
        }
        .waiting_for()
    }

    #[test]
    fn members_are_named_only_while_they_delay_an_upgrade() {
        let note = waiting_for(6, [Some(9), Some(8), None]).unwrap();
        assert!(note.ends_with(": b supports only 8, c does not answer"), "{note}");
        assert_eq!(waiting_for(9, [Some(9), Some(9), None]), None);
        assert_eq!(waiting_for(8, [Some(9); 3]), None);
    }
}
