//! Runs one round of one workload on some nodes of a cluster.

use crate::{
    Failure,
    measure::{Round, plan, round, thousands},
    peers::{Cluster, spread_over},
    progress::say,
};
use conclave_load::{Kind, Secrets};

/// Which nodes the clients are connected to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum At {
    Leader,
    Follower,
    All,
}

/// A workload: a kind of request and the nodes that receive it.
#[derive(Clone, Copy, Debug)]
pub struct Work {
    pub kind: Kind,
    pub at: At,
}

/// The intensity and duration of a load.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    pub clients: u32,
    /// The request rate. `None` is a closed loop: each client sends its next request when it has a response.
    pub per_second: Option<f64>,
    pub seconds: u32,
}

impl Work {
    /// A workload on the leader.
    pub fn at_leader(kind: Kind) -> Self {
        Self { kind, at: At::Leader }
    }

    /// A workload on one follower.
    pub fn at_follower(kind: Kind) -> Self {
        Self {
            kind,
            at: At::Follower,
        }
    }

    /// Returns the label in tables.
    pub fn name(self) -> &'static str {
        match self.kind {
            Kind::Put => "put",
            Kind::Get => "get",
            Kind::Poll => "poll",
            Kind::Mixed => "mixed",
        }
    }

    /// Runs one round. The leader comes first in the per-server figures.
    ///
    /// # Errors
    /// Fails if no operation succeeded or there is no leader.
    pub async fn round<C: Cluster>(
        self,
        cluster: &C,
        secrets: &Secrets,
        load: Load,
    ) -> Result<Round, Failure> {
        let leader = cluster.leader().await?;
        let nodes = match self.at {
            At::Leader => vec![leader],
            At::Follower => vec![(leader + 1) % cluster.len()],
            At::All => (0..cluster.len()).collect(),
        };
        let callers = spread_over(&nodes, load.clients).map(|node| cluster.working(node, secrets, self.kind));
        let servers = cluster.pids_from_leader().await?;
        let done = round(plan(load.per_second, load.seconds), callers.collect(), &servers).await?;
        say(format!(
            "{}: {} at {}: {:.0}/s",
            cluster.name(),
            self.name(),
            self.at.name(),
            done.measured.per_second()
        ));
        Ok(done)
    }
}

/// Formats a row's label, as in `put, 64 clients at the leader, 20,000 secrets`.
pub fn described(what: &str, clients: u32, at: At, secrets: &Secrets) -> String {
    let count = thousands(secrets.count() as f64);
    format!("{what}, {clients} clients at {}, {count} secrets", at.name())
}

impl At {
    /// Returns the label in tables.
    pub fn name(self) -> &'static str {
        match self {
            Self::Leader => "the leader",
            Self::Follower => "one follower",
            Self::All => "all three",
        }
    }
}
