//! `conclave cluster recover`: disaster recovery from one surviving node.

use super::{
    CliError,
    bootstrap::{self, CredentialOptions, CredentialRetention},
    config::ConfigOptions,
    input::Confirmation,
    output::{Format, print_stderr},
    progress::Progress,
};
use clap::Args;
use conclave_cluster::{disaster_recovery::Survivor, state::StateView};
use conclave_raft::state_machine::LogPosition;
use conclave_types::time::format_time_ms;
use conclave_types::time::saturating_timestamp;
use jiff::{SignedDuration, Timestamp};

/// Bootstrap a new one-node cluster from this node's data, after quorum is permanently lost
///
/// Run it on the node's host while the node is stopped. Writes that only the lost nodes had are lost.
///
/// Tokens and keys are kept, except single-use and counted credentials and pending logins. The command shows
/// how many, and the age of the node's data, before it asks for confirmation.
#[derive(Args, Debug)]
pub(crate) struct Recover {
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    credentials: CredentialOptions,
    #[command(flatten)]
    source: ConfigOptions,
}

impl Recover {
    pub(crate) fn run(self, format: Format) -> Result<(), CliError> {
        let shares = self.credentials.unseal_keys()?;
        let Some((recovery_node, configured_seal)) = bootstrap::prepare_bootstrap(&self.source, format)?
        else {
            return Ok(());
        };
        let node = recovery_node.node_name.clone();
        let survivor = Survivor::find(recovery_node)?;
        let (cluster_id, LogPosition { term, index }) = (survivor.cluster_id(), survivor.last_entry());
        if format == Format::Text {
            let commit_index = survivor.last_known_committed();
            print_stderr(&format!(
                "{node} has the log of cluster {cluster_id} up to entry {index} of term {term}, and knows \
                 that it is committed up to entry {commit_index}.\nWrites that were acknowledged without \
                 this node will be lost. If several nodes are left, recover the one with the highest term \
                 and, among those, the highest entry.\nNever start the other nodes on their old data \
                 again: they could continue as the old cluster."
            ));
        }
        let survivors = self
            .credentials
            .retention(CredentialRetention::WithOrWithoutExpiry);
        let mut progress = Some(Progress::start(format, "reading the log".to_owned()));
        let mut review_outcome = None;
        let mut restore_report = survivor.recover_reviewed(|view: &StateView| {
            // A wrong key is only a warning here: the node's data is no less readable after the recovery than before.
            let seal = configured_seal.check(view, shares)?;
            let (selection, counts) = survivors.select(view, &seal)?;
            drop(progress.take());
            let date_ms = view.calendar().date_ms(view.time_ms());
            format.print_stderr(&describe_age(date_ms));
            seal.warn(format);
            if format == Format::Text {
                format.print_stderr(counts.to_text().trim_end());
            }
            self.confirmation
                .require("A new cluster will be bootstrapped on this node alone.")?;
            progress = Some(Progress::start(format, "recovering".to_owned()));
            review_outcome = Some((seal, counts, date_ms));
            Ok::<_, CliError>(selection)
        })?;
        drop(progress);
        let (seal, counts, date_ms) = review_outcome.expect("a recovery is reviewed before it takes effect");
        restore_report.time_ms = date_ms;
        bootstrap::report(&restore_report, &seal, &counts, &self.source, format)
    }
}

/// Says how much a recovery can lose. `time_ms` is the time of the node's last entry.
fn describe_age(time_ms: u64) -> String {
    let age_s = Timestamp::now()
        .duration_since(saturating_timestamp(time_ms))
        .as_secs();
    format!(
        "The node's newest data is of {}, {:#} ago by this host's clock. Any later writes will be lost.",
        format_time_ms(time_ms),
        SignedDuration::from_secs(age_s)
    )
}
