//! `conclave kubernetes`: the helper processes that the Helm chart runs next to the nodes.

mod api;
mod label_leader;
mod roll_pods;

use super::{CliError, output::Format};
use clap::{Args, Subcommand};

/// Helper processes for the Helm chart
#[derive(Args, Debug)]
pub struct Kubernetes {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
#[expect(clippy::large_enum_variant, reason = "only one value exists per process")]
enum Action {
    LabelLeader(label_leader::LabelLeader),
    RollPods(roll_pods::RollPods),
}

impl Kubernetes {
    pub async fn run(self, _: Format) -> Result<(), CliError> {
        match self.action {
            Action::LabelLeader(command) => command.run().await,
            Action::RollPods(command) => command.run().await,
        }
    }
}
