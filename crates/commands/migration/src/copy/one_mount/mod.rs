//! Moves one KV mount, the policies and the AppRole roles: `conclave import vault` without `--all`. The caller copies the
//! secrets, with [`crate::secrets`].
//!
//! Unlike `--all`, it keeps no ledger, so it changes nothing that exists. It also goes on if the source token may not
//! look up entities, list MFA enforcements or read the `default` policy, and then says so.
//!
//! | module | purpose |
//! |---|---|
//! | `target` | creates the destination's namespace and KV mount |
//! | `access` | the order of the steps for auth mounts, policies and roles, and how each is written |
//! | `auth_mounts`, `policies`, `roles` | the rules for each kind of object |
//! | `blocks` | the import blocks of the roles that are skipped |
//! | `inventory` | lists everything that is not copied |

mod access;
mod auth_mounts;
mod blocks;
mod inventory;
mod policies;
mod roles;
mod target;

use crate::{
    secrets::{
        destroyed::DestroyedVersions,
        outcome::{ImportResult, Outcome},
        source::Source,
    },
    server::{Mounts, Server},
};
use conclave_client::{Client, ClientError};
use futures::future::LocalBoxFuture;

/// The import of one mount.
pub struct MountImport<'a> {
    pub source: &'a Source,
    pub client: &'a Client,
    /// It has the same path on both servers.
    pub namespace: &'a str,
    /// The path of the source's mount.
    pub mount: &'a str,
    /// The path of the destination's mount.
    pub to: &'a str,
    pub is_only_secrets: bool,
    pub is_dry_run: bool,
    /// The number of concurrent requests to each server.
    pub concurrency: usize,
}

/// What a step has to report, also after an error.
#[derive(Default)]
pub struct StepReport {
    pub results: Vec<ImportResult>,
    pub notes: Vec<String>,
    /// The names of the objects that stay at the source, by kind.
    pub not_copied: Vec<(&'static str, Vec<String>)>,
}

/// The result of [`MountImport::prepare`].
pub struct Preparation {
    pub mount_state: MountState,
    /// The result of [`Server::all_mounts`] at the source, if policies and roles were copied.
    mount_tables: Option<(Mounts, bool)>,
}

/// The state of the destination's mount.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum MountState {
    Existing,
    Created,
    /// It does not exist, and a dry run would have created it.
    Missing,
}

/// The token expires even if the command is killed before revoking it. Policies and roles are copied within
/// minutes.
const TOKEN_TTL: &str = "1h";
const MOUNT_CONFIG_SKIPPED_NOTE: &str =
    "The mount's max_versions, cas_required and delete_version_after were left out";
const ADMINISTRATOR_NEEDED: &str = "copying them requires an administrator of this cluster (`operate` and every action \
                                    on all secrets, or a root token without limits).";
const MOUNT_CONFIG_ADVICE: &str = "Set them in this cluster before applications write, because a write destroys the versions beyond max_versions.";

impl MountImport<'_> {
    /// Copies everything but the secrets, if the caller is an administrator of the cluster.
    pub fn prepare<'b>(
        &'b self,
        report: &'b mut StepReport,
    ) -> LocalBoxFuture<'b, Result<Preparation, ClientError>> {
        Box::pin(async move {
            if let Some(destination) = self.open_destination().await? {
                let preparation = self.prepare_as_administrator(&destination, report).await;
                destination.revoke_token().await;
                return preparation;
            }
            self.note_skipped_config(false, report);
            if !self.is_only_secrets {
                report.note(format!(
                    "Policies and roles were left out: {ADMINISTRATOR_NEEDED}"
                ));
            }
            Ok(Preparation {
                mount_state: MountState::Existing,
                mount_tables: None,
            })
        })
    }

    /// Names the versions that are destroyed at the source, but can be undeleted in the destination.
    pub fn report_recoverable<'b>(
        &'b self,
        secrets: Vec<DestroyedVersions>,
        report: &'b mut StepReport,
    ) -> LocalBoxFuture<'b, Result<(), ClientError>> {
        Box::pin(async move {
            if secrets.is_empty() {
                return Ok(());
            }
            let Some(destination) = self.open_destination().await? else {
                report.note(
                    "The source has destroyed versions. Any that an earlier import copied can be undeleted in this cluster; an \
                     administrator's import names them.",
                );
                return Ok(());
            };
            let result = self.note_recoverable(&destination, secrets, report).await;
            destination.revoke_token().await;
            result
        })
    }

    /// Names everything at the source that this import does not copy.
    pub fn report_not_copied<'b>(
        &'b self,
        preparation: Preparation,
        report: &'b mut StepReport,
    ) -> LocalBoxFuture<'b, Result<(), ClientError>> {
        Box::pin(inventory::report_not_copied(
            &self.source.server,
            self.mount,
            preparation.mount_tables,
            report,
        ))
    }

    /// A client of the destination's namespace with a new root token. `None` if the caller is not an administrator.
    async fn open_destination(&self) -> Result<Option<Server>, ClientError> {
        match Server::with_temporary_root_token(self.client, TOKEN_TTL).await {
            Err(ClientError::Denied(_)) => Ok(None),
            root => root?.in_namespace(self.namespace).map(Some),
        }
    }

    async fn prepare_as_administrator(
        &self,
        destination: &Server,
        report: &mut StepReport,
    ) -> Result<Preparation, ClientError> {
        let mut preparation = Preparation {
            mount_state: self.ensure_mount(destination, report).await?,
            mount_tables: None,
        };
        self.note_skipped_config(true, report);
        if self.is_only_secrets {
            return Ok(preparation);
        }
        if self.to == self.mount {
            let tables = preparation
                .mount_tables
                .insert(self.source.server.all_mounts().await?);
            access::copy(self, tables, destination, report).await?;
        } else {
            report.note(format!(
                "Policies and roles were left out: they refer to {}/, but --to names a different mount.",
                self.mount
            ));
        }
        Ok(preparation)
    }

    fn note_skipped_config(&self, is_administrator: bool, report: &mut StepReport) {
        match &self.source.rules {
            None => report.note(format!(
                "{MOUNT_CONFIG_SKIPPED_NOTE}: the source token may not read {}/config. {MOUNT_CONFIG_ADVICE}",
                self.mount
            )),
            Some(settings) if !is_administrator && !settings.are_default() => report.note(format!(
                "{MOUNT_CONFIG_SKIPPED_NOTE}: {ADMINISTRATOR_NEEDED} {MOUNT_CONFIG_ADVICE}"
            )),
            Some(_) => {}
        }
    }

    async fn note_recoverable(
        &self,
        destination: &Server,
        secrets: Vec<DestroyedVersions>,
        report: &mut StepReport,
    ) -> Result<(), ClientError> {
        for mut secret in secrets {
            secret.retain_recoverable(destination, self.to).await?;
            for &version in &secret.versions {
                report.note(format!(
                    "Version {version} of {} is destroyed at the source, but can be undeleted in this cluster. To destroy it: {}",
                    secret.name,
                    secret.command(self.namespace, self.to, version)
                ));
            }
        }
        Ok(())
    }
}

impl StepReport {
    fn record(&mut self, kind: &'static str, name: impl Into<String>, outcome: Outcome) {
        self.results.push(ImportResult::other(kind, name, outcome));
    }

    fn note(&mut self, note: impl Into<String>) {
        let note = note.into();
        if !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }
}
