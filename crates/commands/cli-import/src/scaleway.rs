//! `conclave import scaleway`: migrates a project from Scaleway's Secret Manager.

use super::{
    report::Report,
    runner::{concurrency_parser, copy_all},
    source_key,
};
use crate::{CliError, connection::Connection, output::Format};
use clap::Args;
use conclave_client::KeyedClient;
use conclave_migration::secrets::{
    destination::{DESTINATION_ONLY_NOTE, Destination},
    scaleway::Source,
};
use futures::StreamExt;
use std::path::PathBuf;

/// Import a project from Scaleway's Secret Manager
///
/// Copies every version of every secret under its original number, with descriptions, tags, types and expiry.
/// The source is not modified, so versions that are disabled, deleted or readable only once are copied
/// without their values.
///
/// You can interrupt the import and run it again. A later run copies what changed at the source. Secrets that
/// were changed in Conclave are kept and reported. Secrets that were removed or renamed at the source are
/// kept and not reported.
///
/// Requires `put`, `create-version`, `activate` and `delete` in Conclave.
#[derive(Args, Debug)]
pub(super) struct Scaleway {
    /// The project's ID
    #[arg(long, value_name = "UUID")]
    project: String,
    /// The region
    #[arg(long, value_name = "REGION", default_value = "fr-par")]
    region: String,
    /// File with the secret key of a Scaleway API key that can read the project. Default: the variable
    /// SCW_SECRET_KEY
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// The destination KV mount, by its path in the Vault API. `secret` is the mount of the default project's
    /// first region
    #[arg(long, value_name = "PATH", default_value = "secret")]
    to: String,
    /// The URL of Scaleway's API
    #[arg(
        long = "from",
        alias = "address",
        value_name = "URL",
        default_value = "https://api.scaleway.com"
    )]
    address: String,
    /// PEM file of the CA that signs the source's certificate. Default: the system's trusted CAs
    #[arg(long, value_name = "FILE")]
    from_ca: Option<PathBuf>,
    /// Number of secrets to copy concurrently
    #[arg(long, alias = "at-once", value_name = "N", default_value_t = 16, value_parser = concurrency_parser())]
    concurrency: usize,
    /// Only report what would be copied and what differs
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connection: Connection,
}

impl Scaleway {
    pub(super) async fn run(self, format: Format) -> Result<(), CliError> {
        let key = source_key::read(self.key_file.as_deref(), "--key-file", "SCW_SECRET_KEY")?;
        let (ca_path, timeout) = (self.from_ca.as_deref(), self.connection.timeout());
        let http = KeyedClient::of_server(&self.address, ca_path, false, timeout)?;
        let source = Source::new(http, &key, &self.region, &self.project)?;
        let mount = self.to.trim_matches('/').to_owned();
        let destination = Destination::new(self.connection.client()?, mount, self.dry_run);
        let mut report = Report::new(format, "Scaleway", self.dry_run);
        let (from, to) = (&source, &destination);
        let copies = from.secrets(&to.is_stopped);
        let copies = copies.map(|secret| async move { from.copy(secret?, to).await });
        let copies = copies.buffer_unordered(self.concurrency);
        let run_result = copy_all(copies, None, &destination.is_stopped, &mut report, format).await?;
        if destination.is_stopped.into_inner() {
            report.mark_interrupted(0);
        }
        report.note(DESTINATION_ONLY_NOTE);
        report.finish(run_result.and(source.check_all_were_listed().map_err(CliError::from)))
    }
}
