//! The `[scaleway]` section: maps Scaleway projects to namespaces, and regions to KV mounts.

use conclave_types::name::{NamespacePath, StoreName, Uuid};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// `[scaleway]`. It must be the same on every node.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct ScalewaySection {
    /// The ID of the project that maps to the root namespace. It is also the organization ID. Default
    /// `00000000-0000-4000-8000-000000000000`.
    pub default_project: Uuid,
    /// Further projects: a table from project ID to namespace. An API key stays bound to the namespace that
    /// its project had when the key was created.
    pub projects: BTreeMap<Uuid, NamespacePath>,
    /// A table from region to the path of its KV mount in a project's namespace. Default: `fr-par` at
    /// `secret`, and `nl-ams` and `pl-waw` at their own names.
    pub regions: BTreeMap<Region, StoreName>,
}

/// A region name in the form that Scaleway's clients accept, such as `fr-par`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Region(String);

/// A string is not a valid region name.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a region is two small letters, a hyphen, and three to seven small letters")]
pub struct InvalidRegionError;

impl ScalewaySection {
    /// The region that is used if a caller names none.
    pub const DEFAULT_REGION: &str = "fr-par";

    /// The namespace that a project maps to.
    pub fn namespace_of(&self, project: Uuid) -> Option<NamespacePath> {
        let namespace = self.projects.get(&project).cloned();
        namespace.or_else(|| (project == self.default_project).then(NamespacePath::root))
    }

    /// Looks up a region, and returns its name and the path of its mount.
    pub fn region(&self, name: &str) -> Option<(&str, &StoreName)> {
        let (region, store) = self.regions.get_key_value(&Region(name.to_owned()))?;
        Some((&region.0, store))
    }
}

impl Default for ScalewaySection {
    fn default() -> Self {
        let region = |name: &str, store: &str| {
            let store = StoreName::new(store).expect("the default mount paths are valid");
            (Region(name.to_owned()), store)
        };
        Self {
            default_project: Uuid::of_random([0; 16]),
            projects: BTreeMap::new(),
            regions: BTreeMap::from([
                region(Self::DEFAULT_REGION, StoreName::SETEC),
                region("nl-ams", "nl-ams"),
                region("pl-waw", "pl-waw"),
            ]),
        }
    }
}

impl From<Region> for String {
    fn from(region: Region) -> Self {
        region.0
    }
}

impl TryFrom<String> for Region {
    type Error = InvalidRegionError;

    fn try_from(text: String) -> Result<Self, InvalidRegionError> {
        let is_part = |part: &str, least: usize, max_length: usize| {
            (least..=max_length).contains(&part.len()) && part.bytes().all(|byte| byte.is_ascii_lowercase())
        };
        match text.split_once('-') {
            Some((country, city)) if is_part(country, 2, 2) && is_part(city, 3, 7) => Ok(Self(text)),
            _ => Err(InvalidRegionError),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_project_maps_to_root_unless_configured() {
        let other = Uuid::of_random([1; 16]);
        let mut section = ScalewaySection::default();
        assert!(section.namespace_of(section.default_project) == Some(NamespacePath::root()));
        assert!(section.namespace_of(other).is_none());
        let team = NamespacePath::new("team").unwrap();
        section.projects = BTreeMap::from([(other, team.clone()), (section.default_project, team.clone())]);
        assert!(section.namespace_of(other) == Some(team.clone()));
        assert!(section.namespace_of(section.default_project) == Some(team));
    }

    #[test]
    fn section_parses_from_toml() {
        let read = |text: &str| toml::from_str::<ScalewaySection>(text);
        let section = read(
            r#"
            default_project = "6170692D-7363-616c-6577-61792e636f6d"
            projects = { 11111111-1111-1111-1111-111111111111 = "team/app" }
            regions = { fr-par = "secret" }
            "#,
        )
        .unwrap();
        assert_eq!(section.region("fr-par").unwrap().1.as_str(), "secret");
        assert!(section.region("nl-ams").is_none() && section.region("FR-PAR").is_none());
        for wrong in [
            r#"default_project = "team""#,
            r#"projects = { team = "team" }"#,
            r#"projects = { 11111111-1111-1111-1111-111111111111 = "/team" }"#,
            r#"regions = { Paris = "secret" }"#,
            r#"regions = { fr-par = "" }"#,
        ] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }
}
