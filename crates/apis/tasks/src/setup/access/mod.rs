//! What a team or an application is given, and the rules for it. In a database, AWS or PKI mount, a prefix is the path of one
//! role's credentials.
//!
//! | module | purpose |
//! |---|---|
//! | `request` | validates what is requested, and compares it with what exists |
//! | `accessors` | which mount each grant was given in |
//! | `edited` | finds the task's own rules in an edited policy |
//! | `kv_rules` | the rules for a directory or a secret |
//! | `repair` | adds the rules that 0.4 left out |

mod accessors;
mod edited;
mod kv_rules;
pub(crate) mod repair;
mod request;

pub(crate) use accessors::MovedGrants;
pub(crate) use request::{misses_namesake, resolve, validate, validate_grants};

use super::{SetupName, input, rules::Rules};
use crate::{Api, TaskError, permissions::Permissions};
use conclave_proto::{
    kinds::{EngineKind, UseRoute},
    mount_query::MountQuery,
    tasks::{AUDIT_PATH, Access, AccessLevel, Grant, as_directory, remaining::SECRET_MOUNT},
    views::{DEFAULT_ACCESSOR, MountList},
};
use conclave_vault_client::objects::MountTable;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// The secrets engines that the caller can see in a namespace and below it: at least the default mount, and those that the
/// arguments of [`Self::find`] name. Paths are relative to that namespace.
pub(crate) struct KvMounts {
    namespace: String,
    engines: BTreeMap<String, Engine>,
    /// The mount that commands use without `--mount`.
    pub(crate) default_path: String,
}

struct Engine {
    /// The start of its path that names a child namespace, or nothing.
    child: String,
    kind: String,
    accessor: String,
    kv_version: Option<u8>,
}

/// The role that an entry names in a database, AWS or PKI mount.
pub(crate) struct RoleCredentials {
    pub(crate) role: String,
    /// Such as `database/creds/checkout`.
    pub(crate) path: String,
    role_path: String,
    pub(crate) kind: CredentialKind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CredentialKind {
    Leased,
    Static,
    Certificate,
}

impl RoleCredentials {
    /// The capability that obtains the credentials at `path`.
    pub(crate) fn capability(&self) -> &'static str {
        match self.kind {
            CredentialKind::Leased | CredentialKind::Static => "read",
            CredentialKind::Certificate => "update",
        }
    }
}

impl KvMounts {
    /// The mounts that the route of a [`MountQuery`] lists.
    async fn list(api: &Api, route: &str) -> Result<Self, TaskError> {
        let request = json!({ "namespace": Some(api.namespace()).filter(|path| !path.is_empty()) });
        let list: MountList = api.native_post(route, &request).await?;
        let mut mounts = Self {
            namespace: api.namespace().to_owned(),
            engines: BTreeMap::new(),
            default_path: SECRET_MOUNT.to_owned(),
        };
        let top = as_directory(api.namespace());
        for mount in list.mounts {
            if let Some(child) = as_directory(&mount.namespace).strip_prefix(&top) {
                if mount.is_default && child.is_empty() {
                    mounts.default_path.clone_from(&mount.path);
                }
                mounts.add(child, &mount.path, &mount.kind, &mount.accessor, mount.kv_version);
            }
        }
        Ok(mounts)
    }

    /// Finds the mounts. A caller who has no capability in one of those that are named needs to read its `sys/mounts`.
    pub(crate) async fn find(
        api: &Api,
        permissions: &mut Permissions,
        access: &[Access],
        grants: &[Grant],
    ) -> Result<Self, TaskError> {
        let mut mounts = Self::list(api, &mounts_route(access, grants)).await?;
        let top = as_directory(api.namespace());
        let mut paths: BTreeSet<String> = used_paths(grants).map(str::to_owned).collect();
        paths.extend(
            entries(access, grants)
                .iter()
                .map(|entry| mounts.path_of(entry).to_owned()),
        );
        let mut has_table = BTreeMap::new();
        for path in paths {
            // Any leading segments can be namespaces.
            let mut child = String::new();
            for segment in path.split_inclusive('/') {
                if mounts.split(&path).is_some()
                    || (!child.is_empty() && input::mount_path("namespace", &child).is_err())
                {
                    break;
                }
                if !has_table.contains_key(&child) {
                    let child_api = api.in_namespace(&format!("{top}{child}"));
                    let table = child_api.read_as::<MountTable>("sys/mounts").await;
                    let table = permissions.tolerate(&format!("{child}sys/mounts"), "read", table)?;
                    has_table.insert(child.clone(), table.is_some());
                    for (path, mount) in table.unwrap_or_default() {
                        let is_kv = EngineKind::parse(&mount.kind) == Some(EngineKind::Kv);
                        let version = if mount.is_versioned() { 2 } else { 1 };
                        let accessor = mount.store.as_ref().unwrap_or(&mount.accessor);
                        mounts.add(&child, &path, &mount.kind, accessor, is_kv.then_some(version));
                    }
                }
                if !has_table[&child] {
                    break;
                }
                child.push_str(segment);
            }
        }
        Ok(mounts)
    }

    fn add(&mut self, child: &str, path: &str, kind: &str, accessor: &str, kv_version: Option<u8>) {
        // An auth method has the type `aws` too.
        if !path.starts_with("auth/") {
            let engine = Engine {
                child: child.to_owned(),
                kind: kind.to_owned(),
                accessor: accessor.to_owned(),
                kv_version,
            };
            self.engines.insert(format!("{child}{path}"), engine);
        }
    }

    pub(crate) fn printed(&self, access: &Access) -> String {
        access.printed(&self.namespace, &self.default_path)
    }

    /// The mount of one of Vault's paths, and the rest.
    fn split<'a>(&self, path: &'a str) -> Option<(&'a str, &'a str)> {
        let mut splits = path
            .rmatch_indices('/')
            .map(|(index, _)| path.split_at(index + 1));
        splits.find(|(mount, _)| self.engines.contains_key(*mount))
    }

    pub(crate) fn is_in_child(&self, mount: &str) -> bool {
        self.engines
            .get(mount)
            .is_some_and(|engine| !engine.child.is_empty())
    }

    fn kind(&self, mount: &str) -> Option<EngineKind> {
        EngineKind::parse(&self.engines.get(mount)?.kind)
    }

    fn version(&self, mount: &str) -> Option<u8> {
        self.engines.get(mount)?.kv_version
    }

    /// The route of a [`Grant::Use`], and the path of its key or role.
    fn operation(&self, path: &str) -> Option<(UseRoute, String)> {
        let (mount, rest) = self.split(path)?;
        let (route, name) = rest.rsplit_once('/')?;
        let mut routes = self.kind(mount)?.traits().use_routes.iter();
        let route = routes.find(|known| known.route == route)?;
        Some((*route, format!("{mount}{}/{name}", route.directory)))
    }

    /// The paths and capabilities that a grant is for. Empty for a policy, and if the mount does not exist.
    pub(crate) fn requests(&self, grant: &Grant) -> Vec<(String, &'static str)> {
        Vec::from_iter(match grant {
            Grant::Secret { .. } => grant
                .as_entry()
                .and_then(|entry| self.directories(&entry))
                .map(|(data, _)| (data, "read")),
            Grant::Use { path } => self
                .operation(path)
                .map(|(route, _)| (path.clone(), route.capability)),
            Grant::Auditor {} => Some((AUDIT_PATH.to_owned(), "read")),
            Grant::Policy { .. } => None,
        })
    }

    /// The grants that no mount serves, as `show` prints them.
    pub(crate) fn missing(&self, access: &[Access], grants: &[Grant]) -> BTreeSet<String> {
        let mut targets = self.targets(access, grants);
        targets.retain(|target| target.accessor.is_none());
        targets.into_iter().map(|target| target.line).collect()
    }

    /// `None` unless the entry reads the credentials of one role.
    pub(crate) fn credentials(&self, access: &Access) -> Option<RoleCredentials> {
        let (mount, kind) = (&access.mount, self.kind(&access.mount)?);
        let (route, role) = access.prefix.strip_suffix('/')?.split_once('/')?;
        let mut routes = kind.traits().credential_routes.iter();
        let roles_route = routes.find(|known| known.route == route)?.role_directory;
        (access.level == AccessLevel::Read && !role.contains('/')).then(|| RoleCredentials {
            role: role.to_owned(),
            path: format!("{mount}{route}/{role}"),
            role_path: format!("{mount}{roles_route}/{role}"),
            kind: match route {
                "static-creds" => CredentialKind::Static,
                "issue" => CredentialKind::Certificate,
                _ => CredentialKind::Leased,
            },
        })
    }

    fn path_of<'a>(&'a self, access: &'a Access) -> &'a str {
        if access.mount.is_empty() {
            &self.default_path
        } else {
            &access.mount
        }
    }

    /// The directories at which the prefix's secrets are read and listed. `None` if the mount does not exist.
    pub(crate) fn directories(&self, access: &Access) -> Option<(String, String)> {
        let (mount, prefix) = (&access.mount, name_prefix(access));
        Some(match self.version(mount)? {
            1 => (format!("{mount}{prefix}"), format!("{mount}{prefix}")),
            _ => (
                format!("{mount}data/{prefix}"),
                format!("{mount}metadata/{prefix}"),
            ),
        })
    }

    /// The rules for these entries, which must have been resolved.
    pub(crate) fn rules(&self, access: &[Access], grants: &[Grant]) -> Rules {
        let mut rules = Rules::default();
        for entry in access {
            let Some(credentials) = self.credentials(entry) else {
                continue;
            };
            rules.allow(&credentials.path, &[credentials.capability()]);
            match credentials.kind {
                CredentialKind::Leased => {
                    let (child, path) = credentials.path.split_at(self.engines[&entry.mount].child.len());
                    rules.allow(&format!("{child}sys/leases/revoke/{path}/*"), &["update"]);
                    // The `default` policy allows these only in the token's own namespace.
                    if !child.is_empty() {
                        rules.allow(&format!("{child}sys/leases/renew"), &["update"]);
                        rules.allow(&format!("{child}sys/leases/lookup"), &["update"]);
                    }
                }
                // `sign` issues the same certificates, for a key that stays with the caller.
                CredentialKind::Certificate => {
                    rules.allow(&format!("{}sign/{}", entry.mount, credentials.role), &["update"]);
                }
                CredentialKind::Static => {}
            }
        }
        for entry in entries(access, grants) {
            if let Some(version) = self.version(&entry.mount) {
                kv_rules::add(&mut rules, &entry, version != 1, access);
            }
        }
        for path in used_paths(grants) {
            if let Some((route, _)) = self.operation(path) {
                rules.allow(path, &[route.capability]);
                if route.takes_algorithm {
                    rules.allow(&format!("{path}/*"), &[route.capability]);
                }
            }
        }
        if grants.contains(&Grant::Auditor {}) {
            rules.allow(AUDIT_PATH, &["read"]);
        }
        rules
    }

    /// Whether this release or 0.4 writes these rules for the mounts as they are now.
    pub(crate) fn is_written_for(&self, rules: &Rules, access: &[Access], grants: &[Grant]) -> bool {
        kv_rules::narrowed(rules, access).0 == self.rules(access, grants)
    }
}

/// The route that lists every mount that these entries can mean.
fn mounts_route(access: &[Access], grants: &[Grant]) -> String {
    let entries = entries(access, grants);
    let mut paths: BTreeSet<&str> = used_paths(grants).chain([SECRET_MOUNT]).collect();
    // A prefix without a mount may have been meant as a full path.
    paths.extend(entries.iter().map(|entry| match entry.mount.as_str() {
        "" => entry.prefix.as_str(),
        mount => mount,
    }));
    paths.remove("");
    let mut query = MountQuery::default().with_accessor(DEFAULT_ACCESSOR);
    for path in paths {
        // The last segment can be a part of the mount's path.
        query = query.with_path(&format!("{path}/"));
    }
    query.route()
}

/// The policies of a setup's group or role.
pub(crate) fn policies(setup: &SetupName, grants: &[Grant]) -> Vec<String> {
    let mut policies = vec![setup.policy()];
    for grant in grants {
        if let Grant::Policy { name } = grant {
            policies.push(name.clone());
        }
    }
    policies
}

/// The prefixes and the single secrets.
pub(crate) fn entries(access: &[Access], grants: &[Grant]) -> Vec<Access> {
    let secrets = grants.iter().filter_map(Grant::as_entry);
    access.iter().cloned().chain(secrets).collect()
}

fn used_paths(grants: &[Grant]) -> impl Iterator<Item = &str> {
    grants.iter().filter_map(|grant| match grant {
        Grant::Use { path } => Some(path.as_str()),
        Grant::Secret { .. } | Grant::Auditor {} | Grant::Policy { .. } => None,
    })
}

/// What the names of the entry's secrets begin with.
pub(crate) fn name_prefix(access: &Access) -> &str {
    access.prefix.trim_start_matches('/')
}

/// Whether `inner` is below the directory `outer`.
pub(crate) fn is_below(inner: &Access, outer: &Access) -> bool {
    inner.mount == outer.mount
        && inner.prefix != outer.prefix
        && name_prefix(inner).starts_with(name_prefix(outer))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_named_mounts_are_listed_unless_they_are_too_many() {
        let entry = |mount: &str| Access {
            mount: mount.to_owned(),
            prefix: "a&b/".to_owned(),
            level: AccessLevel::Read,
        };
        assert_eq!(
            mounts_route(&[entry("kv/"), entry("")], &[]),
            "mounts/list?path=a%26b%2F&path=kv%2F&path=secret%2F&accessor=kv_secret"
        );
        let many = Vec::from_iter((0..15).map(|number| entry(&format!("kv{number}/"))));
        assert_eq!(mounts_route(&many, &[]), "mounts/list");
    }
}
