//! What the mappings of an LDAP or GitHub mount give to a login.

use crate::snapshot::{Fields, Mount, mapping_policies};
use serde_json::Value;
use std::collections::BTreeSet;

/// The mappings of one mount on one server.
pub(super) struct Mappings<'a> {
    mount: &'a Mount,
    group_directory: &'static str,
    user_directory: &'static str,
}

/// What a login gets as a user, or as a member of a group.
#[derive(Default)]
pub(super) struct MappedGrant {
    pub(super) policies: Vec<String>,
    /// The lowercase names of the group aliases that it reports.
    pub(super) groups: Vec<String>,
}

impl<'a> Mappings<'a> {
    /// `None` for a mount of another type.
    pub(super) fn new(mount: &'a Mount) -> Option<Self> {
        let [group_directory, user_directory] = mount.mapping_directories()?;
        Some(Self {
            mount,
            group_directory,
            user_directory,
        })
    }

    pub(super) fn group_names(&self) -> Vec<&'a str> {
        self.names(self.group_directory)
    }

    pub(super) fn user_names(&self) -> Vec<&'a str> {
        self.names(self.user_directory)
    }

    /// The policies of every login. A GitHub mapping named `default` applies to everyone.
    pub(super) fn default_policies(&self) -> BTreeSet<String> {
        let directories = [self.group_directory, self.user_directory].into_iter();
        let directories = directories.filter(|_| self.mount.engine == "github");
        let mappings = directories.filter_map(|directory| self.find(directory, "default"));
        mappings.flat_map(mapping_policies).collect()
    }

    pub(super) fn of_group(&self, name: &str) -> MappedGrant {
        let mapping = self.find(self.group_directory, name);
        MappedGrant {
            policies: mapping.into_iter().flat_map(mapping_policies).collect(),
            groups: vec![name.to_lowercase()],
        }
    }

    /// An LDAP user's mapping can add groups to those of the directory.
    pub(super) fn of_user(&self, name: &str) -> MappedGrant {
        let mut grant = MappedGrant::default();
        let Some(mapping) = self.find(self.user_directory, name) else {
            return grant;
        };
        grant.policies.extend(mapping_policies(mapping));
        let groups = mapping.get("groups").and_then(Value::as_str).unwrap_or_default();
        for group in groups.split(',').map(str::trim).filter(|group| !group.is_empty()) {
            let MappedGrant { policies, groups } = self.of_group(group);
            grant.policies.extend(policies);
            grant.groups.extend(groups);
        }
        grant
    }

    fn names(&self, directory: &str) -> Vec<&'a str> {
        let routes = self.mount.entries.keys();
        routes
            .filter_map(|route| route.strip_prefix(directory)?.strip_prefix('/'))
            .collect()
    }

    fn find(&self, directory: &str, name: &str) -> Option<&'a Fields> {
        let flag = self
            .mount
            .config
            .as_ref()
            .and_then(|config| config.get("case_sensitive_names"));
        let name = match flag == Some(&Value::Bool(true)) {
            true => name.to_owned(),
            false => name.to_lowercase(),
        };
        self.mount.entries.get(&format!("{directory}/{name}"))
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        compare::{Verdict, permissions},
        snapshot::{Mount, Namespace, to_fields},
    };
    use serde_json::{Value, json};

    fn namespace(engine: &str, entries: &[(&str, Value)]) -> Namespace {
        let mut namespace = Namespace::default();
        for (name, path, capability) in [
            ("all", "kv/*", "read"),
            ("deny", "kv/hr/*", "deny"),
            ("more", "other/*", "read"),
        ] {
            let text = format!("path {path:?} {{ capabilities = [{capability:?}] }}");
            namespace.policies.insert(name.to_owned(), text);
        }
        let entries = entries
            .iter()
            .map(|(route, fields)| ((*route).to_owned(), to_fields(fields)));
        let mount = Mount {
            engine: engine.to_owned(),
            config: Some(to_fields(&json!({"token_policies": ["all"]}))),
            entries: entries.collect(),
            ..Mount::default()
        };
        namespace.auth_mounts.insert("people".to_owned(), mount);
        namespace
    }

    #[test]
    fn a_mapping_that_one_server_lacks_changes_the_verdict() {
        let temps = ("groups/temps", json!({"policies": ["deny"]}));
        let ada = ("users/ada", json!({"groups": "other, Temps"}));
        for (engine, common, extra, if_lost, if_added) in [
            ("ldap", vec![], temps.clone(), Verdict::Wider, Verdict::Narrower),
            ("ldap", vec![temps], ada, Verdict::Wider, Verdict::Narrower),
            (
                "github",
                vec![],
                ("map/users/ada", json!({"value": "all, More"})),
                Verdict::Narrower,
                Verdict::Wider,
            ),
            (
                "github",
                vec![],
                ("map/teams/default", json!({"value": "deny"})),
                Verdict::Wider,
                Verdict::Narrower,
            ),
        ] {
            let without = namespace(engine, &common);
            let with = namespace(engine, &[common, vec![extra.clone()]].concat());
            let verdict = |source, destination| {
                permissions(source, destination).roles[&("people".to_owned(), "config".to_owned())].verdict
            };
            let verdicts = [
                verdict(&with, &with),
                verdict(&with, &without),
                verdict(&without, &with),
            ];
            assert_eq!(verdicts, [Verdict::Same, if_lost, if_added], "{extra:?}");
        }
    }
}
