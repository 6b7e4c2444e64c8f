//! Checks that Vault's clients find the default mount at `secret/`, and no other. It reports nothing if so.

use super::report::{Check, Finding, Report};
use crate::location::list_mounts;
use conclave_client::{Client, store::Location, views::MountDescription};
use conclave_proto::{mount_query::MountQuery, views::DEFAULT_ACCESSOR};

const MANUAL: &str = "See the page \"The default mount\" in the manual.";

/// It needs no permission, because every command's notice about the two mounts refers to it.
pub(super) async fn check(
    client: &Client,
    context_namespace: Option<&str>,
    is_operator: bool,
    report: &mut Report,
) {
    let query = MountQuery::default()
        .with_path("secret/")
        .with_accessor(DEFAULT_ACCESSOR);
    // The other checks report why this can fail.
    let mounts = list_mounts(client, &query).await.unwrap_or_default();
    let Some(other) = mounts.iter().find(|mount| mount.displaces_default()) else {
        return;
    };
    let message = format!(
        "the CLI and setec use the default mount ({DEFAULT_ACCESSOR}), but Vault's clients find another mount at \
         secret/ ({}); they share no secret",
        other.accessor
    );
    let option = match Location::new(context_namespace, None).namespace {
        Some(_) => " --namespace root",
        None => "",
    };
    let steps = match is_operator {
        true => merge_steps(client, &mounts, other, option).await,
        false => "ask an administrator to run `conclave doctor`.".to_owned(),
    };
    let advice = format!(
        "With --mount secret, commands use the same secrets as Vault's clients. To merge the two, {steps} {MANUAL}"
    );
    report.add(Finding::warn(Check::Mounts, message, &advice));
}

/// Copying comes first, so that Vault's clients miss their secrets only between the moves.
async fn merge_steps(
    client: &Client,
    mounts: &[MountDescription],
    other: &MountDescription,
    option: &str,
) -> String {
    let mut commands = vec![format!(
        "`conclave mount move secret secret-{}{option}`",
        other.accessor
    )];
    let is_elsewhere = if mounts.iter().any(|mount| mount.is_default) {
        true
    } else {
        commands.push(format!("`conclave mount restore {DEFAULT_ACCESSOR}`"));
        // It is restored at its last path.
        client.removed_mounts().await.is_ok_and(|list| {
            let default_mount = list
                .mounts
                .iter()
                .find(|mount| mount.accessor == DEFAULT_ACCESSOR);
            default_mount.is_some_and(|mount| mount.path != "secret/")
        })
    };
    if is_elsewhere {
        commands.push(format!("`conclave mount move {DEFAULT_ACCESSOR} secret{option}`"));
    }
    let caveat = match other.kv_version {
        Some(1) => {
            " secret/ is KV v1, and the default mount is usually v2, which has other paths: read the manual first."
        }
        _ => "",
    };
    format!(
        "use an administrator's certificate. Copy each secret with `conclave get NAME --mount secret{option} | conclave put NAME \
         --activate --not-empty{option}`, and then run {}.{caveat}",
        commands.join(", then ")
    )
}
