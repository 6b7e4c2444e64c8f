//! `conclave restore`: bootstraps a new cluster from a backup.

use super::{
    CliError,
    backup::{BackupSource, backup_error, progress},
    backup_file,
    bootstrap::{self, CredentialOptions, CredentialRetention, KeyringAccess},
    config::ConfigOptions,
    output::Format,
};
use clap::Args;
use conclave_cluster::{
    backup::{BackupError, Contents},
    state::StateView,
};

/// Restore a backup into a new one-node cluster
///
/// Run it on the node's host while the node is stopped. Its data directory must belong to no cluster, and its
/// seal key must be the one that the backup names.
///
/// By default, tokens and keys with an expiry are revoked, and those without one are kept. Single-use and
/// counted credentials and pending logins are always revoked.
#[derive(Args, Debug)]
pub struct Restore {
    #[command(flatten)]
    backup: BackupSource,
    /// Also keep tokens and keys with an expiry. Those that were revoked after the backup become valid again.
    #[arg(long, conflicts_with = "revoke_credentials")]
    keep_credentials: bool,
    #[command(flatten)]
    credentials: CredentialOptions,
    #[command(flatten)]
    source: ConfigOptions,
}

impl Restore {
    pub fn run(self, format: Format) -> Result<(), CliError> {
        let options = self.source.for_storage();
        let storage = options.open(&self.backup.backup)?;
        let cluster_name = self.backup.latest.then(|| options.load()).transpose()?;
        let cluster_name = cluster_name.map(|config| config.cluster_name);
        let chosen_file = self.backup.choose(storage, cluster_name.as_deref(), format)?;
        let path = chosen_file.file.address().to_path();
        let backup =
            backup_file::open(&chosen_file.file).map_err(|error| backup_error(&path, error.into()))?;
        let shares = self.credentials.unseal_keys()?;
        let Some((recovery_node, configured_seal)) = bootstrap::prepare_bootstrap(&self.source, format)?
        else {
            return Ok(());
        };
        let survivors = self.credentials.retention(if self.keep_credentials {
            CredentialRetention::WithOrWithoutExpiry
        } else {
            CredentialRetention::WithoutExpiry
        });
        let accept = |contents: &Contents| self.backup.check(&chosen_file, contents);
        let mut review_outcome = None;
        let review = |view: &StateView| {
            let seal = configured_seal.check(view, shares)?;
            if let KeyringAccess::WrongSeal(reason) = &seal.access {
                return Err(CliError::Invalid(format!(
                    "{} needs seal key {}, but {reason}. Configure the seal key that the cluster had when the backup \
                     was taken; nothing was changed",
                    path.display(),
                    seal.required_key_description()
                )));
            }
            let (selection, counts) = survivors.select(view, &seal)?;
            seal.warn(format);
            review_outcome = Some((seal, counts));
            Ok(selection)
        };
        let restore_report =
            recovery_node.restore_reviewed(backup, progress(format, "restoring"), accept, review);
        let restore_report = restore_report.map_err(|error| match error {
            // The error already names its file.
            BackupError::Io(error) => error.into(),
            unsound @ BackupError::Unsound(_) => backup_error(&path, unsound),
        })??;
        let (seal, counts) = review_outcome.expect("a restore is reviewed before it takes effect");
        seal.warn_about_earlier_keys(format);
        bootstrap::report_with_skipped(&restore_report, &seal, &counts, &chosen_file.skipped, format)
    }
}
