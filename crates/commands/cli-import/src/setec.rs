//! `conclave import setec`: migrates secrets from a setec server.

use super::{
    report::{ImportResult, Report},
    runner::copy_all,
    setec_copy::Copier,
};
use crate::{CliError, connection::Connection, output::Format};
use clap::Args;
use conclave_client::{Client, ClientError, SecretInfo};
use conclave_vault_client::Phrase;
use futures::stream::{self, StreamExt};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::atomic::AtomicBool,
};

/// Import all secrets that you can read from a setec server
///
/// Copies every version under its original number, and preserves the active version. Run it on a host in the
/// server's tailnet that has `info` and `get` for the secrets.
///
/// Existing secrets are compared and never overwritten, and differences are reported. You can interrupt the
/// import and run it again.
#[derive(Args, Debug)]
pub(super) struct Setec {
    /// The setec server (https://host). It authenticates you by your tailnet address
    #[arg(long, value_name = "URL")]
    from: String,
    /// PEM file of the CA that signs the setec server's certificate. Default: the system's trusted CAs
    #[arg(long, value_name = "FILE")]
    from_ca: Option<PathBuf>,
    /// Only report what would be copied and what differs
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connection: Connection,
}

/// The number of secrets that are copied concurrently.
const CONCURRENCY: usize = 8;
/// The most secrets that the report names as missing at the source.
const LOCAL_NAMES_MAX: usize = 20;

impl Setec {
    pub(super) async fn run(self, format: Format) -> Result<(), CliError> {
        let copier = Copier {
            from: Client::of_setec_server(&self.from, self.from_ca.as_deref(), self.connection.timeout())?,
            to: self.connection.client()?,
            is_dry_run: self.dry_run,
            is_stopped: AtomicBool::new(false),
        };
        let source_secrets = copier.from.list().await.map_err(explain_setec_error)?;
        if source_secrets.is_empty() {
            let reason =
                "the setec server lists no secrets; importing requires `info` and `get` on that server";
            return Err(ClientError::NotFound(reason.to_owned()).into());
        }
        let destination_secrets = copier.to.list().await?;
        let destination_secrets: BTreeMap<&str, &SecretInfo> = destination_secrets
            .iter()
            .map(|info| (info.name.as_str(), info))
            .collect();

        let mut report = Report::new(format, "the setec server", self.dry_run);
        let copies = stream::iter(&source_secrets).map(|secret| async {
            let destination_secret = destination_secrets.get(secret.name.as_str()).copied();
            let (versions, outcome) = copier.copy(secret, destination_secret).await?;
            Ok(ImportResult {
                versions,
                ..ImportResult::secret(&secret.name, outcome)
            })
        });
        let copies = copies.buffered(CONCURRENCY);
        let run_result = copy_all(
            copies,
            Some(source_secrets.len()),
            &copier.is_stopped,
            &mut report,
            format,
        )
        .await?;
        let remaining = source_secrets.len() - report.recorded_count();
        if remaining > 0 {
            report.mark_interrupted(remaining);
        }
        let mut local_names = BTreeSet::from_iter(destination_secrets.keys().copied());
        for secret in &source_secrets {
            local_names.remove(secret.name.as_str());
        }
        if !local_names.is_empty() {
            let first_names = Vec::from_iter(local_names.iter().copied().take(LOCAL_NAMES_MAX));
            report.note(format!(
                "Secrets that only this cluster has: {}, such as {}. Delete those that were removed at the source, because they stay readable.",
                local_names.len(),
                first_names.join(", ").escape_debug()
            ));
        }
        report.finish(run_result)
    }
}

/// Explains the error that setec returns to a caller outside its tailnet.
fn explain_setec_error(error: ClientError) -> ClientError {
    match error {
        ClientError::Other(reason) if Phrase::Unidentified.is_in(reason.as_str()) => {
            let reason =
                "the setec server cannot identify this host; run the import on a host in its tailnet";
            ClientError::Denied(reason.to_owned())
        }
        other => other,
    }
}
