//! The advice of `team show` and `app show`. After a mount was moved or deleted, repeating the settings does not follow it.
//!
//! Several mounts may have had a path, so a grant's mount is found only by its recorded accessor. Otherwise the advice has no command.
//! The exception is a moved default mount, for which the advice states its assumption.

use super::{PrefixNames, full_path};
use crate::report::{command_line, objects_table, status_text};
use conclave_cli_connection::{location::engine_mounts, vault::VaultSession};
use conclave_cli_io::output::escape_invisible;
use conclave_client::views::MountDescription;
use conclave_proto::{
    kinds::EngineKind,
    tasks::{Access, Grant, ObjectState, SetupState, SetupStatus, as_directory},
    views::DEFAULT_ACCESSOR,
};
use std::collections::{BTreeMap, BTreeSet};

/// A team or an application.
pub(crate) struct Setup<'a> {
    /// `team` or `app`.
    pub(crate) command: &'static str,
    pub(crate) name: &'a str,
    pub(crate) access: &'a [Access],
    pub(crate) grants: &'a [Grant],
    pub(crate) status: &'a SetupStatus,
}

/// A line of access whose mount is no longer at its path.
struct LostAccess {
    /// The value of `--revoke`.
    line: String,
    /// The path from the session's namespace.
    path: String,
    /// `None` for a [`Grant::Use`].
    entry: Option<Access>,
    /// The accessor of the mount in which it was granted, if that was recorded.
    accessor: Option<String>,
}

impl Setup<'_> {
    /// Its objects, and what to do unless it is complete.
    pub(crate) async fn status_text(&self, session: &VaultSession, names: &PrefixNames) -> String {
        let [update, delete] =
            ["update", "delete"].map(|verb| command_line(session, &[self.command, verb, self.name]));
        let has_mount = |state: ObjectState| {
            let mut objects = self.status.objects.iter();
            objects.any(|object| object.kind == "mount" && object.state == state)
        };
        if self.status.state == SetupState::Complete && has_mount(ObjectState::Unknown) {
            let accept = command_line(session, &[self.command, "update", self.name, "--accept-mounts"]);
            return format!(
                "{}\n\nYou may not see a mount, or it was not recorded which mount the access was granted in. If the access \
                 above is right, `{accept}` records the present mounts once the cluster is upgraded.",
                objects_table(self.status)
            );
        }
        let text = status_text(self.status, &update, &delete);
        let introduction = match self.status.state {
            _ if !has_mount(ObjectState::Missing) => return text,
            SetupState::Complete | SetupState::Removing => return text,
            SetupState::Incomplete => format!("{}\n\nIt is incomplete.", objects_table(self.status)),
            SetupState::Edited => format!("{text}\n\nUndo the edit before you accept or follow a mount."),
        };
        let lost = self.lost_access(names);
        let advice = match engine_mounts(session.client(), session.namespace(), |_| true).await {
            // An older node does not report which access is affected.
            Ok(_) if lost.is_empty() => {
                "A mount is missing, and it is unknown whether it was moved.".to_owned()
            }
            Ok(mounts) => {
                let deleted_paths = deleted_paths(session).await;
                self.advice(session, names, &lost, &mounts, deleted_paths.as_ref())
            }
            Err(error) => format!("A mount is missing, and it is unknown whether it was moved: {error}"),
        };
        format!("{introduction} {}", escape_invisible(&advice))
    }

    /// The prefixes and the single secrets.
    fn entries(&self) -> Vec<Access> {
        let secrets = self.grants.iter().filter_map(Grant::as_entry);
        self.access.iter().cloned().chain(secrets).collect()
    }

    fn lost_access(&self, names: &PrefixNames) -> Vec<LostAccess> {
        let mut lost = Vec::new();
        for entry in self.entries() {
            if let Some(accessor) = self.status.lost_mounts.get(&entry.key()) {
                lost.push(LostAccess {
                    line: names.describe_as_stored(&entry),
                    path: full_path(&entry),
                    entry: Some(entry),
                    accessor: accessor.clone(),
                });
            }
        }
        for grant in self.grants {
            if let Grant::Use { path } = grant
                && let Some(accessor) = self.status.lost_mounts.get(path)
            {
                lost.push(LostAccess {
                    line: names.describe_grant(grant),
                    path: path.clone(),
                    entry: None,
                    accessor: accessor.clone(),
                });
            }
        }
        lost
    }

    /// Whether any of its access has exactly this path.
    fn names_path(&self, path: &str) -> bool {
        self.entries().iter().any(|entry| full_path(entry) == path)
            || self.grants.contains(&Grant::Use {
                path: path.to_owned(),
            })
    }

    fn advice(
        &self,
        session: &VaultSession,
        names: &PrefixNames,
        lost: &[LostAccess],
        mounts: &[MountDescription],
        deleted_paths: Option<&BTreeMap<String, String>>,
    ) -> String {
        let top = as_directory(&names.namespace);
        let mut mounts_by_path = BTreeMap::new();
        for mount in mounts {
            if let Some(child) = as_directory(&mount.namespace).strip_prefix(&top) {
                mounts_by_path.insert(format!("{child}{}", mount.path), mount);
            }
        }
        // `--mount` names one mount and excludes `--use`, so each KV mount needs a command of its own.
        let mut additions = BTreeMap::<Option<String>, Vec<String>>::new();
        let (mut revocations, mut facts, mut doubts) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
        let mut purpose = "To follow the move";
        for access in lost {
            revocations.extend(["--revoke".to_owned(), access.line.clone()]);
            if let Some((path, mount)) = mounts_by_path.iter().find(|(path, _)| access.is_in(path)) {
                facts.insert(format!(
                    "The path {path} now has a different mount, to which any remaining rules apply."
                ));
                if access.fits(mount, names) {
                    facts.insert(format!(
                        "`update --accept-mounts` gives the access in the mount now at {path}."
                    ));
                }
            }
            let mut accessor = access.accessor.as_ref();
            // 0.4 recorded no accessors.
            if accessor.is_none()
                && top.is_empty()
                && access.is_in("secret/")
                && let Some(mount) = mounts.iter().find(|mount| mount.accessor == DEFAULT_ACCESSOR)
            {
                accessor = Some(&mount.accessor);
                facts.insert(
                    "It was not recorded which mount the access in secret/ was granted in, so this assumes the default mount."
                        .to_owned(),
                );
            }
            // `--accept-mounts` cannot accept these, because the access names another path.
            let nested_mount = mounts_by_path
                .iter()
                .find(|(path, mount)| access.is_nested_with(path) && Some(&mount.accessor) != accessor);
            if let Some((path, _)) = nested_mount {
                facts.insert(format!(
                    "Any rule for {} now applies to a different mount, {path}, where their paths overlap.",
                    access.path
                ));
            }
            let destination = mounts_by_path
                .iter()
                .find(|(_, mount)| Some(&mount.accessor) == accessor)
                .and_then(|(to, mount)| {
                    Some((to.clone(), access.path_in(mount)?, mount.kv_version.is_some()))
                });
            let Some((to, rest, is_kv)) = destination else {
                match deleted_paths
                    .zip(accessor)
                    .and_then(|(paths, accessor)| paths.get(accessor))
                {
                    Some(path) => facts.insert(format!(
                        "The mount of {} was deleted at {path}; see `conclave mount deleted`.",
                        access.path
                    )),
                    None => doubts.insert(format!(
                        "It is unknown what happened to the mount of {}.",
                        access.path
                    )),
                };
                purpose = "To follow the move, and revoke the access in deleted mounts";
                continue;
            };
            facts.insert(format!("The mount of {} is now at {to}.", access.path));
            // One command cannot both revoke and grant it, and a second grant would replace its level.
            if self.names_path(&format!("{to}{rest}")) {
                doubts.insert(format!(
                    "The {} already names {to}{rest}, so correct its access by hand.",
                    self.command
                ));
            }
            let (mount, option, value) = match access.entry.as_ref().filter(|_| is_kv) {
                Some(entry) => {
                    let suffix = if entry.prefix.ends_with('/') {
                        ""
                    } else {
                        "-secret"
                    };
                    (
                        Some(to),
                        format!("--{}{suffix}", entry.level.as_str()),
                        entry.prefix.clone(),
                    )
                }
                None => (
                    None,
                    "--use".to_owned(),
                    format!("{to}{}", rest.trim_end_matches('/')),
                ),
            };
            additions
                .entry(mount)
                .or_default()
                .extend(match value.starts_with('-') {
                    true => vec![format!("{option}={value}")],
                    false => vec![option, value],
                });
        }
        let command = |verb: &str, options: &[String]| {
            let mut words = vec![self.command, verb, self.name];
            words.extend(options.iter().map(String::as_str));
            command_line(session, &words)
        };
        let has_doubts = !doubts.is_empty();
        if has_doubts && deleted_paths.is_none() {
            facts.insert("The list of deleted mounts, which needs `operate`, could not be read.".to_owned());
        }
        let facts = Vec::from_iter(facts.into_iter().chain(doubts)).join(" ");
        if has_doubts {
            return facts;
        }
        if additions.is_empty() {
            return match lost.len() == self.access.len() + self.grants.len() {
                true => format!(
                    "{facts} It has no other access. To delete it:\n\n{}",
                    command("delete", &[])
                ),
                false => format!(
                    "{facts} To take that access away:\n\n{}",
                    command("update", &revocations)
                ),
            };
        }
        let mut commands = Vec::new();
        for (mount, options) in additions {
            // The first command revokes all of it, because an application's check fails while any remains.
            let mut words = std::mem::take(&mut revocations);
            words.extend(mount.into_iter().flat_map(|mount| ["--mount".to_owned(), mount]));
            words.extend(options);
            commands.push(command("update", &words));
        }
        format!("{facts} {purpose}:\n\n{}", commands.join(" &&\n"))
    }
}

impl LostAccess {
    fn is_in(&self, mount: &str) -> bool {
        match &self.entry {
            Some(entry) => entry.mount == mount,
            None => self.path.starts_with(mount),
        }
    }

    /// Whether it can be granted in this mount, which is at its path.
    fn fits(&self, mount: &MountDescription, names: &PrefixNames) -> bool {
        match &self.entry {
            Some(entry) => mount.kv_version.is_some() || names.describe_role(entry).is_some(),
            None => self.path_in(mount).is_some(),
        }
    }

    /// Whether `mount` is above or below the mount that it names.
    fn is_nested_with(&self, mount: &str) -> bool {
        let own_mount = self.entry.as_ref().map(|entry| entry.mount.as_str());
        own_mount.is_some_and(|own| own != mount && (own.starts_with(mount) || mount.starts_with(own)))
    }

    /// Its path below the mount in which it was granted.
    fn path_in(&self, mount: &MountDescription) -> Option<String> {
        if let Some(entry) = &self.entry {
            return Some(entry.prefix.trim_start_matches('/').to_owned());
        }
        let (directory, name) = self.path.rsplit_once('/')?;
        let routes = EngineKind::parse(&mount.kind)?.traits().use_routes.iter();
        let route = routes
            .map(|known| known.route)
            .filter(|route| directory.ends_with(&format!("/{route}")))
            .max_by_key(|route| route.len())?;
        Some(format!("{route}/{name}"))
    }
}

/// The paths of the deleted mounts that can be restored, by accessor. `None` if they could not be listed.
async fn deleted_paths(session: &VaultSession) -> Option<BTreeMap<String, String>> {
    let list = Box::pin(session.client().removed_mounts()).await.ok()?;
    let paths = list.mounts.into_iter().map(|mount| (mount.accessor, mount.path));
    Some(paths.collect())
}
