//! `conclave import vault`: its options, and the import of one mount. `conclave-migration` does the work.
//!
//! | module | purpose |
//! |---|---|
//! | `all` | `--all`, which moves a whole server |
//! | `terraform_state` | reads the files of `--terraform-state` |
//! | `undelete` | the directory of `--undelete` |

mod all;
mod terraform_state;
mod undelete;

use super::{
    report::{ImportResult, Outcome, Report},
    runner::{concurrency_parser, copy_all},
    source_key,
};
use crate::{CliError, connection::Connection, output::Format};
use clap::Args;
use conclave_client::{ClientError, KeyedClient};
use conclave_migration::{
    copy::one_mount::{MountImport, MountState, StepReport},
    secrets::{
        destination::{DESTINATION_ONLY_NOTE, Destination},
        destroyed::DestroyedVersions,
        source::Source,
        walk::{self, WalkItem},
    },
    server::{Server, full_path},
};
use futures::{FutureExt, StreamExt};
use std::{path::PathBuf, rc::Rc};
use undelete::UndeleteDirectory;

/// Import a whole Vault or OpenBao, or one of its KV mounts
///
/// With --all, moves all namespaces, KV mounts, transit keys, PKI and SSH mounts, auth mounts, roles, users, entities,
/// groups, policies and quotas, and then compares every value and permission. A role is activated only if it allows no more than at
/// the source. With --dry-run it prints what will move, what needs a manual step and what is not supported. A
/// later run copies what changed, names what was deleted, and keeps what was changed in Conclave. It requires
/// an administrator.
///
/// Without --all, copies one KV mount: every version of every secret with its number, state, custom metadata and version settings, then
/// the policies and AppRole roles that the token can read. The source is not modified, so deleted versions
/// are copied without their values unless you use --undelete. The report lists everything that is not copied.
/// A role that would grant more in Conclave is skipped (exit code 5).
///
/// You can interrupt the import and run it again. A later run copies what changed in the source's secrets: it
/// destroys the old versions that max_versions dropped there, and replaces changed KV v1 values. Secrets that
/// were changed in Conclave are kept and reported. Policies, roles and mount settings that changed at the
/// source are reported but not copied again. Secrets that were removed at the source are kept and not
/// reported.
///
/// That also requires an administrator. With only `put`, `create-version`, `activate` and `delete`,
/// secrets are copied to `secret/`, and policies, roles and mount settings are skipped.
#[derive(Args, Debug)]
pub(super) struct Vault {
    /// The source server (https://host:port)
    #[arg(long = "from", alias = "address", value_name = "URL")]
    address: String,
    /// PEM file of the CA that signs the source's certificate. Default: the system's trusted CAs
    #[arg(long, value_name = "FILE")]
    from_ca: Option<PathBuf>,
    /// File with a token for the source. Default: the variable VAULT_TOKEN
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    #[command(flatten)]
    whole: all::WholeServer,
    /// The namespace, which has the same path in the source and the destination. With --all, also those below it
    #[arg(long, value_name = "PATH", default_value = "")]
    namespace: String,
    /// The path of the source's KV mount
    #[arg(long, value_name = "PATH", default_value = "secret")]
    mount: String,
    /// A different path for the destination mount. Policies and roles are then skipped, because they name the
    /// old path
    #[arg(long, value_name = "PATH")]
    to: Option<String>,
    /// Skip policies and roles
    #[arg(long)]
    only_secrets: bool,
    /// Also copy the values of deleted versions, by briefly undeleting each one at the source. The token
    /// needs permission to undelete and delete. DIR records the undeleted versions, so that after an
    /// interruption the next run with the same DIR deletes them again. Use this on the first import: a
    /// version that was copied without its value stays that way
    #[arg(long, value_name = "DIR")]
    undelete: Option<PathBuf>,
    /// Number of secrets to copy concurrently. Lower it to reduce load on the source
    #[arg(long, alias = "at-once", value_name = "N", default_value_t = 64, value_parser = concurrency_parser())]
    concurrency: usize,
    /// Allow plain HTTP to a remote source. Anyone on the network path can read the secrets
    #[arg(long)]
    allow_http: bool,
    /// Only report what would be copied and what differs
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connection: Connection,
}

/// The source's name in errors and in the summary.
const SERVER: &str = "the source server";
const DELETED_VALUES_NOTE: &str = "Versions that are deleted at the source were copied without their \
    values, and a later import cannot add those. To copy them, use --undelete on the first import.";

impl Vault {
    pub(super) async fn run(self, format: Format) -> Result<(), CliError> {
        let open = |path| UndeleteDirectory::open(path, &self.address, format);
        let directory = self.undelete.as_deref().map(open).transpose()?;
        let _lock = match &directory {
            Some(directory) => directory.lock().await,
            None => None,
        };
        let run_result = match self.whole.all {
            true => self.copy_whole_server(format, directory.as_ref()).await,
            false => self.copy(format, directory.as_ref()).await,
        };
        // Report versions that are still undeleted, even after an error.
        let report_result = directory.map_or(Ok(()), |directory| directory.report_leftovers());
        run_result.and(report_result)
    }

    async fn copy(&self, format: Format, directory: Option<&UndeleteDirectory>) -> Result<(), CliError> {
        let token = source_key::read(self.token_file.as_deref(), "--token-file", "VAULT_TOKEN")?;
        let (ca_path, timeout) = (self.from_ca.as_deref(), self.connection.timeout());
        let http = KeyedClient::of_server(&self.address, ca_path, self.allow_http, timeout)?;
        let server = Server::new(http, &token, &self.namespace)?;
        let client = self.connection.client()?;
        if let Some(directory) = directory {
            directory.finish_leftovers(&server, &client, self.dry_run).await?;
        }
        let mut source = Source::open(server, &self.namespace, &self.mount).await?;
        let mount = self.mount.trim_matches('/');
        if let Some(directory) = directory {
            source.undeletions = Some(Rc::new(directory.journal(&full_path(&self.namespace, mount))));
        }
        let import = MountImport {
            source: &source,
            client: &client,
            namespace: &self.namespace,
            mount,
            to: self.to.as_deref().map_or(mount, |to| to.trim_matches('/')),
            is_only_secrets: self.only_secrets,
            is_dry_run: self.dry_run,
            concurrency: self.concurrency,
        };
        self.copy_mount(&import, format, directory).boxed_local().await
    }

    async fn copy_mount(
        &self,
        import: &MountImport<'_>,
        format: Format,
        directory: Option<&UndeleteDirectory>,
    ) -> Result<(), CliError> {
        let path = full_path(import.namespace, import.to);
        let mut destination = Destination::new(import.client.clone(), path, self.dry_run);
        let mut report = Report::new(format, SERVER, self.dry_run);
        let mut step = StepReport::default();
        let preparation = import.prepare(&mut step).await;
        report.append(&mut step)?;
        let preparation = preparation?;
        let mount_state = preparation.mount_state;

        destination.is_missing = mount_state == MountState::Missing;
        let (from, to) = (import.source, &destination);
        let copies = walk::all(from, &to.is_stopped).map(|walk_item| async move {
            match walk_item? {
                WalkItem::Secret(name) => from.copy(&name, to).await,
                WalkItem::Hidden(prefix) => Ok(ImportResult::secret(prefix, Outcome::Unreadable)),
            }
        });
        let mut destroyed_versions = Vec::new();
        let copies = copies.buffer_unordered(self.concurrency);
        let copies = copies.inspect(|result: &Result<ImportResult, ClientError>| {
            destroyed_versions.extend(result.as_ref().ok().and_then(DestroyedVersions::of));
        });
        let mut run_result = copy_all(copies, None, &destination.is_stopped, &mut report, format).await?;

        if run_result.is_ok() {
            let result = import.report_recoverable(destroyed_versions, &mut step).await;
            run_result = result.map_err(CliError::from);
        }
        if destination.is_stopped.into_inner() {
            report.mark_interrupted(0);
        } else if run_result.is_ok() {
            let result = import.report_not_copied(preparation, &mut step).await;
            run_result = result.map_err(CliError::from);
        }
        report.append(&mut step)?;
        for note in directory.into_iter().flat_map(UndeleteDirectory::take_notes) {
            report.note(note);
        }
        if report.has_versions_without_values() {
            report.note(DELETED_VALUES_NOTE);
        }
        if mount_state == MountState::Existing {
            report.note(DESTINATION_ONLY_NOTE);
        }
        report.finish(run_result)
    }
}
