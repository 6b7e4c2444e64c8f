//! Resolves the other names that are printed for a mount: its accessor, and its path from the root namespace.

use crate::mount_table::MountPath;
use conclave_cli_connection::{
    location::list_mounts,
    vault::{Lookup, NamespaceArgs, VaultSession},
};
use conclave_cli_io::{CliError, output::Format};
use conclave_client::ClientError;
use conclave_proto::{
    mount_query::MountQuery,
    views::{DEFAULT_ACCESSOR, MountDescription},
};
use conclave_types::accessor::vault_mount_prefix;

/// Replaces such a name with the mount's path, and `scope` with its namespace. Both stay unless the caller can see that
/// mount, and that nothing is mounted at the literal path. `is_auth` admits only auth methods.
pub(crate) async fn resolve(
    name: &mut String,
    scope: &mut NamespaceArgs,
    is_auth: bool,
    format: Format,
) -> Result<(), CliError> {
    let text = name.trim_matches('/');
    if !is_accessor(text) && !text.contains('/') {
        return Ok(());
    }
    let literal = if is_auth {
        MountPath::auth(text)?
    } else {
        MountPath::any(text)?
    };
    let is_named = |mount: &MountDescription| {
        let has_name =
            mount.accessor == text || format!("{}/{}", mount.namespace, mount.path) == format!("{text}/");
        has_name && (!is_auth || mount.path.starts_with("auth/"))
    };
    let find = async |session: &VaultSession| {
        let query = MountQuery::default()
            .with_path(&format!("{text}/"))
            .with_accessor(text);
        let mut mounts = match list_mounts(session.client(), &query).await {
            Err(error @ ClientError::Unavailable(_)) => return Err(error.into()),
            // The command's own request reports a missing permission or namespace.
            mounts => mounts.unwrap_or_default(),
        };
        if let Some(namespace) = session.namespace() {
            let prefix = format!("{namespace}/");
            mounts.retain(|mount| mount.namespace == namespace || mount.namespace.starts_with(&prefix));
        }
        let mount = match mounts.into_iter().find(is_named) {
            Some(mount) => Some((mount.namespace, mount.path)),
            // A token that only administers a mount finds it in the table, but not in that list.
            None if is_accessor(text) => {
                let path = literal.find_by_accessor(session).await?;
                path.map(|path| (session.namespace().unwrap_or_default().to_owned(), path))
            }
            None => None,
        };
        let Some(mount) = mount else { return Ok(None) };
        Ok(matches!(literal.look_up(session).await?, Lookup::Missing).then_some(mount))
    };
    if let Some((namespace, path)) = VaultSession::run(scope, format, find).await? {
        *scope = scope.with_namespace(&namespace);
        *name = path;
    }
    Ok(())
}

/// Whether it is the ID that follows a key's name in the audit log, or a mount's type in its accessor.
pub(crate) fn is_id(text: &str) -> bool {
    text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

pub(crate) fn is_accessor(text: &str) -> bool {
    text == DEFAULT_ACCESSOR
        || vault_mount_prefix(text).is_some()
        || text.rsplit_once('_').is_some_and(|(_, digits)| is_id(digits))
}
