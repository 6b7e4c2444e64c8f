//! `conclave sso delete` and `conclave sso ldap delete`.

use crate::{
    access::is_old_node,
    people::offboarded_warning,
    removal::warn_of_widening,
    report::{print_removal, run_task},
};
use clap::Args;
use conclave_cli_connection::vault::{NamespaceArgs, VaultSession};
use conclave_cli_io::{CliError, if_exists::IfExists, input::Confirmation, output::Format};
use conclave_client::ClientError;
use conclave_proto::tasks::{TaskReport, sso::SsoRemoveRequest};
use conclave_types::shell::shell_word;
use serde_json::Value;

// No doc comment: clap would make it the command's description.
#[derive(Args, Debug)]
pub(super) struct Deletion {
    /// Only print what would be deleted
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    pub(super) scope: NamespaceArgs,
}

impl Deletion {
    /// `task` is the setup's route below `tasks/`. Without `if_exists`, a missing setup is no error, as `remove` requires.
    pub(super) async fn run(
        &self,
        session: &VaultSession,
        (task, noun): (&str, &str),
        if_exists: Option<IfExists>,
        format: Format,
    ) -> Result<(), CliError> {
        // A setup that cannot be shown must still be deletable.
        let setup: Option<Value> = super::find(session, &format!("{task}/show")).await.ok().flatten();
        let path = setup.as_ref().and_then(|setup| setup["path"].as_str());
        if !self.dry_run {
            warn_of_widening(
                session,
                &format!("{task}/remove"),
                &SsoRemoveRequest { dry_run: true },
            )
            .await;
            let mut question = format!(
                "Delete {noun}? Everyone who used it is logged out. After a new setup they are new people, whom no team \
                 names."
            );
            if let Some(path) = path
                && let Some(warning) = offboarded_warning(session, &format!("auth/{path}/")).await
            {
                question = format!("{question} {warning}");
            }
            self.confirmation.require(&question)?;
        }
        let request = SsoRemoveRequest {
            dry_run: self.dry_run,
        };
        let report: TaskReport = run_task(session, &format!("{task}/remove"), &request).await?;
        if let Some(if_exists) = if_exists.filter(|_| report.steps.is_empty()) {
            return if_exists.on_missing(
                ClientError::NotFound(format!("{noun} is not set up")).into(),
                format,
            );
        }
        print_removal(&report, &format!("a setup of {noun}"), format)?;
        let Some(path) = path.filter(|_| !self.dry_run) else {
            return Ok(());
        };
        // A later node fails the task itself.
        if !is_old_node(session).await {
            return Ok(());
        }
        let (namespace, mount_path) = (session.namespace(), format!("auth/{path}/"));
        let mounts = session.client().mounts(namespace).await?;
        if mounts
            .iter()
            .any(|mount| mount.path == mount_path && mount.namespace == namespace.unwrap_or_default())
        {
            return Err(CliError::Invalid(format!(
                "the setup is deleted, but {mount_path} and its tokens remain; `conclave auth delete {}{}` deletes them, with any other roles or mappings",
                shell_word(path),
                session.namespace_option(namespace)
            )));
        }
        Ok(())
    }
}
