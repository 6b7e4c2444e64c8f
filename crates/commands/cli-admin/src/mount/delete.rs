//! `conclave mount delete`: says what goes with a mount, and disables it.

use super::MountName;
use crate::{
    mount_table::MountPath,
    text::{count, if_it_existed, in_namespace, namespace_option},
};
use clap::Args;
use conclave_cli_connection::{
    location::list_mounts,
    vault::{Lookup, VaultRequest, VaultSession},
};
use conclave_cli_io::{CliError, if_exists::IfExists, input::Confirmation, output::Format};
use conclave_client::store::{ListSecrets, Location};
use conclave_proto::{kinds::EngineKind, mount_query::MountQuery};
use conclave_types::shell::shell_word;
use serde_json::json;

/// Delete a mount with its secrets or keys
///
/// `conclave mount restore` undoes this for seven days. A token needs `delete` on sys/mounts/PATH.
#[derive(Args, Debug)]
pub(super) struct Delete {
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    if_exists: IfExists,
    #[command(flatten)]
    pub(super) target: MountName,
}

impl Delete {
    /// `may_hide` allows disabling the default mount although its secrets stay readable.
    pub(super) async fn run(
        &self,
        session: &VaultSession,
        may_hide: bool,
        format: Format,
    ) -> Result<(), CliError> {
        let path = MountPath::engine(&self.target.path)?;
        let entry = match path.look_up(session).await? {
            Lookup::Found(entry) => Some(entry),
            Lookup::Denied => None,
            Lookup::Missing => return self.if_exists.on_missing(path.not_found(session), format),
        };
        let subject = format!("{path}{}", in_namespace(session));
        let (condition, restore_command) = (if_it_existed(entry.is_some()), path.restore_command(session));
        let keys = |loss: &str| {
            let effect = format!(
                "{loss} The keys are destroyed in seven days; until then `{restore_command}` restores them."
            );
            (" with all its keys".to_owned(), effect)
        };
        let leases = |loss: &str| {
            let effect = format!(
                "{loss} Its roles and stored credentials are destroyed in seven days; until then `{restore_command}` \
                 restores them, but not the leases."
            );
            (" with all its leases".to_owned(), effect)
        };
        let is_default = match &entry {
            Some(entry) => entry.is_default(),
            None => is_default_mount(session, &path).await,
        };
        let kind = entry.as_ref().map_or("kv", |entry| entry.kind.as_str());
        let (contents, effect) = match EngineKind::parse(kind) {
            Some(EngineKind::Kv) if is_default => {
                if !may_hide && default_mount_has_secrets(session).await {
                    return Err(CliError::Invalid(format!(
                        "{subject} is the default mount, whose secrets the CLI and setec's API would still serve; nothing \
                         was deleted. Destroy them first. `conclave api delete {}{}` only hides it from Vault's API",
                        shell_word(&path.route()),
                        namespace_option(session)
                    )));
                }
                let effect = format!(
                    "It is the default mount, so this only hides it from Vault's API: the CLI and the other APIs still serve \
                     its secrets. `{restore_command}` undoes that."
                );
                (String::new(), effect)
            }
            Some(EngineKind::Kv) => (
                describe_secrets(session, &path).await,
                format!(
                    "Its secrets are destroyed in seven days; until then `{restore_command}` restores them."
                ),
            ),
            Some(EngineKind::Transit) => keys("What they encrypted can no longer be decrypted."),
            Some(EngineKind::Pki | EngineKind::Ssh) => {
                keys("Its certificates stay valid, but it no longer publishes a revocation list.")
            }
            Some(EngineKind::Database) => {
                leases("Its dynamic users are dropped, and its static roles no longer rotate.")
            }
            Some(EngineKind::Aws) => {
                leases("Its IAM users are deleted. STS credentials stay valid until they expire.")
            }
            Some(EngineKind::Cubbyhole | EngineKind::Identity | EngineKind::System) => {
                return Err(CliError::Invalid(format!(
                    "{subject} is built in, and cannot be deleted"
                )));
            }
            None => {
                return Err(CliError::Invalid(format!(
                    "{subject} was not deleted: this version does not know the type {kind}, or what it leaves behind"
                )));
            }
        };
        self.confirmation
            .require(&format!("Delete the mount {subject}{contents}? {effect}"))?;
        session
            .send(VaultRequest::delete(&path.route()).idempotent())
            .await?;
        format.print(&json!({"path": path.to_string(), "removed": true}), || {
            format!("The mount {subject} is deleted{contents}{condition}. {effect}")
        })
    }
}

/// Whether the caller can see a secret in it.
async fn default_mount_has_secrets(session: &VaultSession) -> bool {
    let page = session.client().list_secrets(&ListSecrets::default()).await;
    page.is_ok_and(|page| !page.secrets.is_empty())
}

/// A caller who cannot see the mount is told what applies to its usual path.
async fn is_default_mount(session: &VaultSession, path: &MountPath) -> bool {
    if session.namespace().is_some() {
        return false;
    }
    let path = path.to_string();
    let query = MountQuery::default().with_path(&path);
    let mounts = list_mounts(session.client(), &query).await.unwrap_or_default();
    let mount = mounts
        .iter()
        .find(|mount| mount.namespace.is_empty() && mount.path == path);
    mount.map_or(path == "secret/", |mount| mount.is_default)
}

/// What a removal takes with it. Only an administrator is sure to see every secret.
async fn describe_secrets(session: &VaultSession, path: &MountPath) -> String {
    let mut request = ListSecrets::default();
    request.location = Location::new(session.namespace(), Some(&path.to_string()));
    match session.client().list_secrets(&request).await {
        Ok(page) if page.next.is_none() && session.is_temporary() => {
            format!(" with its {}", count(page.secrets.len(), "secret"))
        }
        Ok(page) if !page.secrets.is_empty() => {
            format!(" with at least {}", count(page.secrets.len(), "secret"))
        }
        _ => " with all its secrets".to_owned(),
    }
}
