//! Parses the names of keys, roles, issuers, connections and clients. Their own names have no slash.
//!
//! | form | the mount |
//! |---|---|
//! | `orders` | that of `--mount`, or the default one |
//! | `eu/transit/orders`, the printed form, or Vault's `eu/transit/keys/orders` | within the selected namespace, whose path is optional |
//! | `eu/transit//orders`, as for a secret | from the root namespace |
//! | `transit_0123456789abcdef/orders`, as in the audit log's details and in streams | by its accessor, in the selected namespace |

use super::{EngineKind, MountSelection, find_mount};
use crate::mount_name::{is_accessor, is_id};
use conclave_cli_connection::vault::{NamespaceArgs, VaultSession, path_segment};
use conclave_cli_io::CliError;
use conclave_proto::printed_name;
use conclave_vault_client::objects::MountTable;
use serde::Deserialize;

/// A kind of object in a mount.
#[derive(Clone, Copy)]
pub struct NameKind {
    /// Such as "role name".
    pub noun: &'static str,
    /// The directories in which Vault's API has its name.
    pub directories: &'static [&'static str],
    /// Whether the audit log appends an ID to its name.
    pub has_key_id: bool,
}

/// A path from the session's namespace, divided at the end of its mount.
pub struct PathInMount<'a> {
    pub engine: Option<EngineKind>,
    /// The start of `mount` that is a namespace. It can be empty.
    pub namespace: &'a str,
    pub mount: &'a str,
    pub rest: &'a str,
}

/// What is known about a name before any request.
pub(super) struct ParsedName<'a> {
    pub(super) scope: NamespaceArgs,
    /// The mount and the own name. `None`: only a node knows where the mount's path ends.
    pub(super) parts: Option<(&'a str, &'a str)>,
    /// The context's namespace, if the name leads out of it.
    bypassed_namespace: Option<String>,
    selection: MountSelection<'a>,
    kind: NameKind,
    text: &'a str,
}

impl NameKind {
    /// The own name in what follows a mount's path.
    pub(super) fn own_name(self, rest: &str) -> Option<&str> {
        let name = match rest.rsplit_once('/') {
            None => rest,
            Some((start, end)) => match (self.directories.contains(&start), self.has_key_id && is_id(end)) {
                (true, false) => end,
                (false, true) => start,
                // `keys/ID` could be the key named ID, or the key named `keys`.
                (true, true) | (false, false) => return None,
            },
        };
        path_segment(self.noun, name).ok()
    }
}

impl<'a> ParsedName<'a> {
    pub(super) fn new(
        selection: MountSelection<'a>,
        kind: NameKind,
        text: &'a str,
    ) -> Result<Self, CliError> {
        let mut parsed = Self {
            scope: selection.scope.clone(),
            parts: None,
            bypassed_namespace: None,
            selection,
            kind,
            text,
        };
        if let Some((mut path, rest)) = printed_name::split(text) {
            if path
                .rsplit_once('_')
                .is_some_and(|(kind, _)| kind == selection.engine.name() && is_accessor(path))
            {
                return Ok(parsed);
            }
            if let Some(namespace) = selection.scope.namespace()? {
                match below(&namespace, path) {
                    Some(relative_path) => path = relative_path,
                    None if selection.scope.is_explicit() || selection.path.is_some() => {
                        return Err(parsed.invalid(&format!("it is outside the namespace {namespace}")));
                    }
                    None => {
                        parsed.scope = NamespaceArgs::root(selection.scope.connection.clone());
                        parsed.bypassed_namespace = Some(namespace);
                    }
                }
            }
            parsed.parts = Some((path, parsed.own_name(path, rest)?));
        } else if !text.contains('/')
            || text
                .split('/')
                .any(|segment| path_segment(kind.noun, segment).is_err())
        {
            parsed.parts = Some((selection.path(), path_segment(kind.noun, text)?));
        }
        Ok(parsed)
    }

    /// Returns the mount's path and the object's own name.
    pub(super) async fn resolve(&self, session: &VaultSession) -> Result<(String, &'a str), CliError> {
        if let Some((path, name)) = self.parts {
            if let Some(namespace) = &self.bypassed_namespace
                && find_mount(session, &format!("{namespace}/{path}"))
                    .await?
                    .is_some()
            {
                return Err(self.invalid(&format!(
                    "it is outside the namespace {namespace}, which has such a mount too; add `--namespace root`, or write \
                     {namespace}/{path}//{name}"
                )));
            }
            return Ok((path.to_owned(), name));
        }
        let without_namespace = session
            .namespace()
            .and_then(|namespace| below(namespace, self.text));
        let mut meanings = Vec::new();
        for path in [Some(self.text), without_namespace].into_iter().flatten() {
            if !path.contains("//") {
                meanings.extend(split_at_mount(session, path).await?);
            }
        }
        if meanings.len() > 1 {
            meanings.retain(|parts| self.kind.own_name(parts.rest).is_some());
        }
        let (path, rest) = match meanings[..] {
            [] => self.split_at_accessor(session).await?,
            [PathInMount { mount, rest, .. }] => (mount.to_owned(), rest),
            [PathInMount { mount, .. }, PathInMount { mount: other, .. }, ..] => {
                return Err(self.invalid(&format!(
                    "it can be in two mounts; give its own name with --mount {mount} or --mount {other}"
                )));
            }
        };
        let name = self.own_name(&path, rest)?;
        Ok((path, name))
    }

    async fn split_at_accessor(&self, session: &VaultSession) -> Result<(String, &'a str), CliError> {
        #[derive(Default, Deserialize)]
        struct VisibleMounts {
            secret: MountTable,
        }
        let mounts: VisibleMounts = session.read("sys/internal/ui/mounts").await?.unwrap_or_default();
        let parts = mounts.secret.iter().find_map(|(path, mount)| {
            let rest = below(&mount.accessor, self.text)?;
            Some((
                path.trim_end_matches('/').to_owned(),
                rest.trim_start_matches('/'),
            ))
        });
        parts.ok_or_else(|| self.invalid("it does not start with a mount that you may use; an accessor in another namespace needs --namespace"))
    }

    fn own_name(&self, path: &str, rest: &'a str) -> Result<&'a str, CliError> {
        if self.selection.path.is_some() && self.selection.path() != path {
            return Err(self.invalid(&format!("it is in {path}/, but --mount names another mount")));
        }
        self.kind
            .own_name(rest)
            .ok_or_else(|| self.invalid("expected NAME or MOUNT/NAME"))
    }

    fn invalid(&self, reason: &str) -> CliError {
        CliError::Usage(format!(
            "{:?} is not a valid {}: {reason}",
            self.text, self.kind.noun
        ))
    }
}

/// Stops a change to the key `name` if `text` ends in a key's ID. No route shows the ID of an existing key, and an old
/// audit entry must not select a successor.
pub fn reject_key_id(text: &str, name: &str) -> Result<(), CliError> {
    match text.rsplit_once('/') {
        Some((start, id)) if id != name => Err(CliError::Usage(format!(
            "the ID {id} can be that of an earlier key; to change the key that has the name now, give {start}"
        ))),
        _ => Ok(()),
    }
}

/// Divides a path at its mount. `None` if it has none that the token may use.
pub async fn split_at_mount<'a>(
    session: &VaultSession,
    path: &'a str,
) -> Result<Option<PathInMount<'a>>, CliError> {
    let Some(entry) = find_mount(session, path).await? else {
        return Ok(None);
    };
    for (end, _) in format!("{path}/").match_indices('/') {
        let (mount, rest) = path.split_at(end);
        let Some(namespace) = mount.strip_suffix(entry.path.trim_end_matches('/')) else {
            continue;
        };
        // The response omits the namespace, which can be named like its mount.
        if find_mount(session, mount).await?.is_some() {
            return Ok(Some(PathInMount {
                engine: EngineKind::parse(&entry.kind),
                namespace: namespace.trim_end_matches('/'),
                mount,
                rest: rest.trim_start_matches('/'),
            }));
        }
    }
    Ok(None)
}

/// What follows a directory in a path.
pub(super) fn below<'a>(directory: &str, path: &'a str) -> Option<&'a str> {
    path.strip_prefix(directory)?.strip_prefix('/')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_two_meanings_or_of_another_kind_is_rejected() {
        let kind = NameKind {
            noun: "key name",
            directories: &["keys"],
            has_key_id: true,
        };
        for rest in ["a", "keys/a", "a/0123456789abcdef"] {
            assert_eq!(kind.own_name(rest), Some("a"));
        }
        for rest in ["", "keys/..", "roles/a", "keys/a/rotate", "keys/0123456789abcdef"] {
            assert_eq!(kind.own_name(rest), None, "{rest}");
        }
    }
}
