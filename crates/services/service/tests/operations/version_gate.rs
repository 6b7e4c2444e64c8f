//! Tests of commands that must wait for a newer state machine version, because a node is unreachable or not
//! upgraded.

use super::fixture::{OneNode, ServiceLayer, deadline, full_name, root};
use crate::lone_node::ThreeNodes;
use conclave_cluster::{
    command::Precondition,
    model::{NameHmac, NameKey},
    node::{Cluster, ClusterDependencies},
};
use conclave_raft::transport::network::{AuthenticatedStream, Network, StreamOpenError};
use conclave_service::operations::{
    Authorizer, AuthzDecision, AuthzError, AuthzPreconditions, Caller, OperationError,
    PreconditionGranularity,
};
use conclave_types::plaintext::Plaintext;
use futures::future::{BoxFuture, join_all};
use std::{
    io,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, Ordering},
    },
};
use tokio::time::Instant;

/// Allows everything, with a precondition on a name key that is never used.
struct AllowAllAuthorizer;

impl AllowAllAuthorizer {
    fn preconditions() -> Vec<Precondition> {
        vec![Precondition::StillThere {
            place: NameKey {
                namespace: NameHmac([1; 16]),
                store: NameHmac([2; 16]),
                name: NameHmac([3; 16]),
            },
            secret: None,
        }]
    }
}

impl Authorizer for AllowAllAuthorizer {
    fn judge(
        &self,
        _: PreconditionGranularity,
        _: Instant,
    ) -> BoxFuture<'_, Result<AuthzDecision, AuthzError>> {
        Box::pin(async {
            Ok(AuthzDecision {
                is_allowed: true,
                by: Self::preconditions(),
            })
        })
    }
}

async fn put(edge: &ServiceLayer, deadline: Instant) -> Result<(), OperationError> {
    let caller = Caller {
        basis: AuthzPreconditions::new(Arc::new(AllowAllAuthorizer), AllowAllAuthorizer::preconditions()),
        ..root()
    };
    let (name, value) = (full_name("app"), Plaintext::new(b"value".to_vec()));
    let put = edge.operations.put(&caller, &name, value, deadline);
    put.await.map(|_| ())
}

/// Partitions the last of three nodes, so that the others do not learn which state machine version it
/// supports. The first node reaches it only until the cluster is bootstrapped, which takes all three.
#[derive(Default)]
struct Partition {
    first: OnceLock<Cluster>,
    is_healed: AtomicBool,
}

const FIRST: usize = 0;
const LAST: usize = 2;

impl Partition {
    async fn start(self: &Arc<Self>, three: &ThreeNodes<'_>, which: usize) -> Cluster {
        let behind_it = |parts: &mut ClusterDependencies| {
            parts.raft.network = Arc::new(PartitionedNetwork {
                whole: parts.raft.network.clone(),
                partition: Arc::downgrade(self),
                own: which,
                last_address: three.address(LAST).to_string(),
            });
        };
        let cluster = three.start(which, behind_it).await;
        if which == FIRST {
            self.first.get_or_init(|| cluster.clone());
        }
        cluster
    }

    fn is_crossed_by(&self, which: usize) -> bool {
        let founds = |first: &Cluster| first.current_status().raft.members.is_empty();
        self.is_healed.load(Ordering::Acquire) || which == FIRST && self.first.get().is_some_and(founds)
    }
}

struct PartitionedNetwork {
    whole: Arc<dyn Network>,
    partition: Weak<Partition>,
    own: usize,
    last_address: String,
}

impl Network for PartitionedNetwork {
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<AuthenticatedStream, StreamOpenError>> {
        let is_near = self.own != LAST && address != self.last_address;
        let partition = self.partition.upgrade();
        if is_near || partition.is_some_and(|partition| partition.is_crossed_by(self.own)) {
            return self.whole.dial(address);
        }
        Box::pin(async { Err(io::Error::from(io::ErrorKind::ConnectionRefused).into()) })
    }
}

/// The state machine version in effect would reject a command with such preconditions as malformed.
#[tokio::test(flavor = "multi_thread")]
async fn a_call_with_preconditions_waits_until_every_node_supports_them() {
    let folder = tempfile::tempdir().unwrap();
    let three = ThreeNodes::in_directory(folder.path());
    let partition = Arc::new(Partition::default());
    let nodes = join_all((FIRST..=LAST).map(|which| partition.start(&three, which))).await;
    let first = OneNode::from_cluster(nodes[FIRST].clone());
    let edge = first.service_layer(&first.key_file("seal.key"));
    edge.wait(|status| status.sealed.is_none()).await;

    let refused = put(&edge, deadline()).await;
    assert!(
        matches!(refused, Err(OperationError::NeedsUpgrade)),
        "{refused:?}"
    );

    partition.is_healed.store(true, Ordering::Release);
    // The wait may be longer than one call's timeout.
    let until = deadline();
    while let Err(error) = put(&edge, deadline()).await {
        assert!(matches!(error, OperationError::NeedsUpgrade), "{error}");
        assert!(Instant::now() < until, "the state machine version never rose");
    }
}
