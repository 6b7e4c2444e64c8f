//! `conclave import scaleway`: moves from Scaleway's Secret Manager to the cluster.

mod source;

use super::{
    all::{at_once, copy_all},
    into::{Destination, ONLY_HERE},
    key,
    report::Report,
};
use crate::{Failure, connection::Connection, output::Format};
use clap::Args;
use conclave_client::KeyedClient;
use futures::StreamExt;
use source::Source;
use std::path::PathBuf;

/// Copies a project of Scaleway's Secret Manager: each version of each secret under its number, with descriptions, tags, types
/// and when versions end. Nothing changes there: of versions that are disabled or deleted, or can be read only once, the number
/// alone is copied. Run again it copies what changed there since; what was changed here stays, and is named. So it can be broken
/// off at any time. A secret that was removed or renamed there stays here, and is not named. Needs `put`, `create-version`,
/// `activate` and `delete` here.
#[derive(Args, Debug)]
pub struct Scaleway {
    /// The project's id.
    #[arg(long, value_name = "UUID")]
    project: String,
    /// The region.
    #[arg(long, value_name = "REGION", default_value = "fr-par")]
    region: String,
    /// File with the secret half of an API key that may read there. Default: the variable SCW_SECRET_KEY.
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// The store here, by its path in Vault's API. `secret` is that of the default project's first region.
    #[arg(long, value_name = "PATH", default_value = "secret")]
    to: String,
    /// The service's address.
    #[arg(
        long,
        visible_alias = "from",
        value_name = "URL",
        default_value = "https://api.scaleway.com"
    )]
    address: String,
    /// PEM file of the CA that signs the service's certificate. Default: those that this system trusts.
    #[arg(long, value_name = "FILE")]
    from_ca: Option<PathBuf>,
    /// How many secrets are copied at a time.
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = at_once())]
    at_once: usize,
    /// Only say what would be copied, and what differs.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connection: Connection,
}

impl Scaleway {
    pub async fn run(self, format: Format) -> Result<(), Failure> {
        let key = key::read(self.key_file.as_deref(), "--key-file", "SCW_SECRET_KEY")?;
        let (authority, timeout) = (self.from_ca.as_deref(), self.connection.timeout());
        let http = KeyedClient::of_server(&self.address, authority, false, timeout)?;
        let source = Source::new(http, &key, &self.region, &self.project)?;
        let mount = self.to.trim_matches('/').to_owned();
        let destination = Destination::new(self.connection.client()?, mount, self.dry_run);
        let mut report = Report::new(format, "Scaleway", self.dry_run);
        let (from, to) = (&source, &destination);
        let copies = from.secrets(&to.is_stopped);
        let copies = copies.map(|found| async move { from.copy(found?, to).await });
        let copies = copies.buffer_unordered(self.at_once);
        let ended = copy_all(copies, &destination.is_stopped, &mut report, format).await?;
        if destination.is_stopped.into_inner() {
            report.break_off(0);
        }
        report.note(ONLY_HERE);
        report.finish(ended.and(source.check_all_were_listed()))
    }
}
