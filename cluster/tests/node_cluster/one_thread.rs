//! Tests of whole nodes with injected dependencies: one thread, and an in-memory network and logs.

use super::{
    commands::{name_key_of, put},
    memory_network::MemoryNetwork,
    test_cluster::{TestCluster, test_deadline},
};
use conclave_cluster::{
    apply::NEWEST_STATE_MACHINE_VERSION,
    command::{Outcome, Precondition},
    node::{Cluster, ClusterDependencies, ClusterOptions},
    time::Clocks,
};
use conclave_raft::{
    node::NodeDependencies,
    runtime::Runtime,
    storage::{fatal::OnFatal, simulated_engine::SimulatedDisk, space::SpaceProbe},
    transport::network::{AuthenticatedStream, Network, StreamOpenError},
};
use futures::future::{BoxFuture, join_all};
use std::{io, path::Path, sync::Arc, time::Duration};
use tokio::{runtime::Builder, time::Instant};

/// The clocks of a host that has just booted, in 2027.
struct SimulatedClocks {
    started: Instant,
}

impl Clocks for SimulatedClocks {
    fn wall_ms(&self) -> u64 {
        1_800_000_000_000 + self.since_boot().as_millis() as u64
    }

    fn since_boot(&self) -> Duration {
        self.started.elapsed()
    }
}

struct AmpleSpaceProbe;

impl SpaceProbe for AmpleSpaceProbe {
    fn free_bytes(&self) -> io::Result<u64> {
        Ok(1 << 40)
    }
}

/// Delays connections to the last node, so that the others form a quorum before it responds.
struct SlowLastNodeNetwork(Arc<dyn Network>);

impl Network for SlowLastNodeNetwork {
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<AuthenticatedStream, StreamOpenError>> {
        Box::pin(async move {
            if address.starts_with("node-2.") {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            self.0.dial(address).await
        })
    }
}

#[test]
fn a_cluster_with_injected_dependencies_forms_and_replicates() {
    // No I/O driver, so opening a socket panics.
    let runtime = Builder::new_current_thread().enable_time().build().unwrap();
    runtime.block_on(Runtime::seeded(7, form_and_replicate()));
}

async fn form_and_replicate() {
    let (prepared, disks, nodes) = start_three().await;
    let response = nodes[2]
        .propose(put(name_key_of(1), b"value"), test_deadline())
        .await
        .unwrap();
    assert!(matches!(response.outcome, Outcome::Done(_)), "{response:?}");
    let applied = nodes
        .iter()
        .map(|node| node.wait_applied(response.index, test_deadline()));
    assert!(join_all(applied).await.into_iter().all(|applied| applied));
    for (options, disk) in prepared.options.iter().zip(&disks) {
        assert!(disk.engine().syncs() > 0);
        assert!(!Path::new(&options.data_dir).join("log").exists());
    }
    join_all(nodes.iter().map(Cluster::crash)).await;
}

/// The last founder responds later than a quorum does, and the clients propose before there is a leader.
#[test]
fn a_new_cluster_starts_at_the_newest_state_machine_version() {
    for seed in 1..=5 {
        let mut runtime = Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(true).build().unwrap();
        runtime.block_on(Runtime::seeded(seed, async {
            let (_prepared, _disks, nodes) = start_three().await;
            let first_commands = (1..).zip(&nodes).map(|(number, node)| async move {
                let mut command = put(name_key_of(number), b"value");
                // Versions before 7 reject this precondition.
                command.steps[0].preconditions.push(Precondition::StillThere {
                    place: name_key_of(number),
                    secret: None,
                });
                let response = node.propose(command, test_deadline()).await.unwrap();
                assert!(
                    matches!(response.outcome, Outcome::Done(_)),
                    "seed {seed}: {response:?}"
                );
                // Each version took an entry before it.
                assert!(
                    response.index >= u64::from(NEWEST_STATE_MACHINE_VERSION),
                    "seed {seed}: {response:?}"
                );
                assert!(node.wait_applied(response.index, test_deadline()).await);
                assert_eq!(
                    node.state_machine_version(),
                    NEWEST_STATE_MACHINE_VERSION,
                    "seed {seed}"
                );
            });
            join_all(first_commands).await;
            join_all(nodes.iter().map(Cluster::crash)).await;
        }));
    }
}

async fn start_three() -> (TestCluster, Vec<Arc<SimulatedDisk>>, Vec<Cluster>) {
    // All three share a thread that may be slow.
    let election_timeout = Duration::from_millis(500);
    let mut prepared = TestCluster::prepare(3, |options| options.election_timeout = Some(election_timeout));
    name_addresses(&mut prepared.options);
    let network = MemoryNetwork::default();
    let clocks = Arc::new(SimulatedClocks {
        started: Instant::now(),
    });
    let disks: Vec<_> = (0..3).map(|_| Arc::new(SimulatedDisk::default())).collect();
    let mut nodes = Vec::new();
    for (options, disk) in prepared.options.iter().zip(&disks) {
        let (network, listener) = network.port(&options.node_name, &options.advertise);
        let parts = ClusterDependencies {
            raft: NodeDependencies {
                disk: disk.clone(),
                network: Arc::new(SlowLastNodeNetwork(network)),
                listener,
                space: Arc::new(AmpleSpaceProbe),
            },
            clocks: clocks.clone(),
            on_fatal: OnFatal::new(|reason| panic!("the disk failed: {reason}")),
        };
        nodes.push(Cluster::start_with(options.clone(), parts).await.unwrap());
    }
    (prepared, disks, nodes)
}

/// Addresses that resolve only in the injected network.
fn name_addresses(options: &mut [ClusterOptions]) {
    let nodes: Vec<_> = (0..options.len())
        .map(|number| (format!("node-{number}"), format!("node-{number}.invalid:1")))
        .collect();
    for (options, (_, address)) in options.iter_mut().zip(&nodes) {
        options.advertise.clone_from(address);
        options.nodes.clone_from(&nodes);
    }
}
