//! The advice of `team show` and `app show`. After a mount was moved or deleted, repeating the settings finishes nothing.
//!
//! A setup names a mount only by its path, which several mounts may have had. If that leaves a doubt, the advice has no command.

use super::{PrefixNames, as_directory, full_path};
use crate::report::{command_line, objects_table, status_text};
use conclave_cli_connection::{location::engine_mounts, vault::VaultSession};
use conclave_cli_io::output::escape_invisible;
use conclave_client::views::MountDescription;
use conclave_proto::tasks::{Access, Grant, ObjectState, SetupState, SetupStatus};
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

/// A line of access whose mount does not exist.
struct LostAccess {
    /// The value of `--revoke`.
    line: String,
    /// The path from the session's namespace.
    path: String,
    /// `None` for a [`Grant::Use`].
    entry: Option<Access>,
}

impl Setup<'_> {
    /// Its objects, and what to do unless it is complete.
    pub(crate) async fn status_text(&self, session: &VaultSession, names: &PrefixNames) -> String {
        let [update, delete] =
            ["update", "delete"].map(|verb| command_line(session, &[self.command, verb, self.name]));
        let lost = self.lost_access(names);
        if lost.is_empty() || self.status.state != SetupState::Incomplete {
            return status_text(self.status, &update, &delete);
        }
        let advice = match engine_mounts(session.client(), session.namespace(), |_| true).await {
            Ok(mounts) => {
                let deleted_paths = deleted_paths(session, names).await;
                self.advice(session, names, &lost, &mounts, deleted_paths.as_deref())
            }
            Err(error) => format!("A mount is missing, and it is unknown whether it was moved: {error}"),
        };
        format!(
            "{}\n\nIt is incomplete. {}",
            objects_table(self.status),
            escape_invisible(&advice)
        )
    }

    fn lost_access(&self, names: &PrefixNames) -> Vec<LostAccess> {
        let is_missing = |path: &str| {
            let path = format!("sys/mounts/{}", path.trim_end_matches('/'));
            self.status
                .objects
                .iter()
                .any(|object| object.state == ObjectState::Missing && object.path == path)
        };
        let mut lost = Vec::new();
        for entry in self
            .access
            .iter()
            .cloned()
            .chain(self.grants.iter().filter_map(Grant::as_entry))
        {
            if is_missing(&entry.mount) {
                lost.push(LostAccess {
                    line: names.describe_as_stored(&entry),
                    path: full_path(&entry),
                    entry: Some(entry),
                });
            }
        }
        for grant in self.grants {
            if let Grant::Use { path } = grant
                && is_missing(path)
            {
                lost.push(LostAccess {
                    line: names.describe_grant(grant),
                    path: path.clone(),
                    entry: None,
                });
            }
        }
        lost
    }

    /// Whether any of its access is in the mount at this path.
    fn has_access_in(&self, mount: &str) -> bool {
        self.access.iter().any(|entry| entry.mount == mount)
            || self.grants.iter().any(|grant| match grant {
                Grant::Use { path } => path.starts_with(mount),
                _ => grant.as_entry().is_some_and(|entry| entry.mount == mount),
            })
    }

    fn advice(
        &self,
        session: &VaultSession,
        names: &PrefixNames,
        lost: &[LostAccess],
        mounts: &[MountDescription],
        deleted_paths: Option<&[String]>,
    ) -> String {
        // `--mount` names one mount and excludes `--use`, so each KV mount needs a command of its own.
        let mut additions = BTreeMap::<Option<String>, Vec<String>>::new();
        let (mut revocations, mut facts, mut doubts) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
        for access in lost {
            revocations.extend(["--revoke".to_owned(), access.line.clone()]);
            let moves = access.find_moves(names, mounts);
            for (from, to, _) in &moves {
                facts.insert(format!("A mount that had the path {from} is now at {to}."));
            }
            let deleted_path = deleted_paths
                .into_iter()
                .flatten()
                .find(|path| access.is_in(path));
            if let Some(path) = deleted_path {
                facts.insert(format!(
                    "A mount at {path} was deleted; see `conclave mount deleted`."
                ));
            }
            let (from, to, is_kv) = match (moves.as_slice(), deleted_path) {
                ([], Some(_)) => continue,
                ([only_move], None) if deleted_paths.is_some() => only_move.clone(),
                _ => {
                    doubts.insert(format!(
                        "It is unknown what happened to the mount of {}.",
                        access.path
                    ));
                    continue;
                }
            };
            if self.has_access_in(&to) {
                doubts.insert(format!(
                    "The {} already has access in {to}, which may have been meant for another mount.",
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
                None => {
                    let rest = access.path[from.len()..].trim_end_matches('/');
                    (None, "--use".to_owned(), format!("{to}{rest}"))
                }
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
        if deleted_paths.is_none() {
            facts.insert("The list of deleted mounts, which needs `operate`, could not be read.".to_owned());
        }
        let has_doubts = !doubts.is_empty();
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
        format!(
            "{facts} If that is what the {}'s access was meant for, update it:\n\n{}",
            self.command,
            commands.join(" &&\n")
        )
    }
}

impl LostAccess {
    fn is_in(&self, mount: &str) -> bool {
        match &self.entry {
            Some(entry) => entry.mount == mount,
            None => self.path.starts_with(mount),
        }
    }

    /// For each mount that had its path: the former and the present path, and whether that is a KV mount.
    fn find_moves(&self, names: &PrefixNames, mounts: &[MountDescription]) -> Vec<(String, String, bool)> {
        let top = as_directory(&names.namespace);
        let moves = mounts.iter().filter_map(|mount| {
            let child = as_directory(&mount.namespace).strip_prefix(&top)?.to_owned();
            let mut paths = mount.former_paths.iter().map(|path| format!("{child}{path}"));
            let from = paths.find(|path| self.is_in(path))?;
            Some((from, format!("{child}{}", mount.path), mount.kv_version.is_some()))
        });
        moves.collect()
    }
}

/// The paths of the deleted mounts that can be restored, from the session's namespace. `None` if they could not be listed.
async fn deleted_paths(session: &VaultSession, names: &PrefixNames) -> Option<Vec<String>> {
    let list = Box::pin(session.client().removed_mounts()).await.ok()?;
    let top = as_directory(&names.namespace);
    let paths = list
        .mounts
        .iter()
        .filter_map(|mount| mount.path.strip_prefix(&top));
    Some(paths.map(str::to_owned).collect())
}
