//! The aliases that block an offboarded person's former login name at a new auth method.
//!
//! Such a name may be a stranger's, so its alias is marked, and is deleted before the person is enabled.

use super::{
    directory::{ALIAS_PATH, Account, removed_provider},
    step,
};
use crate::{Api, TaskError, permissions::Permissions};
use conclave_proto::tasks::{StepOutcome, TaskReport, people::Person};
use conclave_types::shell::shell_word;
use conclave_vault_client::objects::Alias;
use std::collections::BTreeSet;

/// In an alias's custom metadata: it only blocks a name, and no one confirmed that the login is the person's.
pub(crate) const BLOCK_KEY: &str = "conclave_blocks_name";

pub(super) fn is_block(alias: &Alias) -> bool {
    alias.custom_metadata.contains_key(BLOCK_KEY)
}

/// Their distinct names at removed auth methods of this type. OIDC and JWT are one type, and aliases ignore case.
pub(crate) fn former_names(person: &Person, method: &str) -> Vec<String> {
    let takes_jwts = |method: &str| matches!(method, "oidc" | "jwt");
    let (mut names, mut lowercase_names) = (Vec::new(), BTreeSet::new());
    for login in person.logins.iter().rev() {
        let has_type = removed_provider(login)
            .is_some_and(|former| former == method || (takes_jwts(former) && takes_jwts(method)));
        if has_type && lowercase_names.insert(login.name.to_lowercase()) {
            names.push(login.name.clone());
        }
    }
    names
}

/// The command `conclave user link` or `unlink`, in backticks.
pub(crate) fn login_command(verb: &str, person: &str, login: &str, namespace: &str) -> String {
    let command = format!("conclave user {verb} {person} {}", shell_word(login));
    match namespace {
        "" => format!("`{command}`"),
        _ => format!("`{command} --namespace {}`", shell_word(namespace)),
    }
}

/// Deletes the blocks of a person who is about to be enabled.
pub(super) async fn delete_all(
    api: &Api,
    account: &Account,
    report: &mut TaskReport,
) -> Result<(), TaskError> {
    let owners = Vec::from_iter(account.duplicates.iter().chain([account]));
    for owner in owners {
        for alias in owner.aliases.values() {
            if !is_block(alias) {
                continue;
            }
            delete(api, alias, report).await?;
            if !alias.mount_path.is_empty() {
                let login = format!("{}{}", alias.mount_path, alias.name);
                report.warnings.push(format!(
                    "{login} was only blocked for them, and may be someone else's, so this unlinks it. If it is theirs, run {}.",
                    login_command("link", &owner.person.id, &login, api.namespace())
                ));
            }
        }
    }
    Ok(())
}

/// Deletes a block. The next login with its name creates a new person.
pub(super) async fn delete(api: &Api, alias: &Alias, report: &mut TaskReport) -> Result<(), TaskError> {
    let (path, mut permissions) = (format!("{ALIAS_PATH}/id/{}", alias.id), Permissions::default());
    permissions.require(&path, &["delete"]);
    permissions.check(api).await?;
    if !report.dry_run {
        api.delete(&path).await?;
    }
    report.steps.push(step("alias", &path, StepOutcome::Deleted));
    Ok(())
}
