//! Sends a request to a follower that has not yet applied an acknowledged change.

use conclave_testkit::{TestCluster, requests::metric, setec::TestResponse, vault::Vault};
use futures::future::join;
use serde_json::Value;

const PROPOSALS: &str = "conclave_proposals_total";
/// A request that waits for a read barrier proposes nothing. This many scrapes give it the time to arrive.
const SCRAPES_MAX: usize = 25;

/// A cluster in which one follower can be made to lag.
pub(super) struct LaggingCluster {
    pub cluster: TestCluster,
    /// A root client of the leader.
    pub root: Vault,
    pub leader: usize,
    pub follower: usize,
}

impl LaggingCluster {
    pub(super) async fn start() -> Self {
        let builder = TestCluster::builder().nodes(3).with_network();
        let cluster = builder
            .setting("limits.request_timeout_ms", "30000")
            .start()
            .await;
        let leader = cluster.leader().await;
        Self {
            root: Vault::root(&cluster).at(leader),
            leader,
            follower: (leader + 1) % 3,
            cluster,
        }
    }

    /// A client of the follower, with the token of `client`.
    pub(super) fn at_follower(&self, client: &Vault) -> Vault {
        Vault::with_token(&self.cluster, client.token()).at(self.follower)
    }

    /// Partitions the follower and posts `change` to `path` as root. Then starts `request`, which must go to
    /// the follower, and heals the partition once the follower has built a command from its stale state.
    pub(super) async fn after_post(
        &self,
        path: &str,
        change: Value,
        request: impl Future<Output = TestResponse>,
    ) -> TestResponse {
        let post = async {
            let changed = self.root.post(path, change).await;
            assert!(matches!(changed.status, 200 | 204), "{path}: {}", changed.text());
        };
        self.after(post, request).await
    }

    /// Like [`Self::after_post`], for any change that does not go to the follower.
    pub(super) async fn after(
        &self,
        change: impl Future<Output = ()>,
        request: impl Future<Output = TestResponse>,
    ) -> TestResponse {
        let (cluster, follower) = (&self.cluster, self.follower);
        cluster.network().partition(&[follower]);
        change.await;
        let before = metric(cluster, follower, PROPOSALS).await;
        let heal = async {
            for _ in 0..SCRAPES_MAX {
                if metric(cluster, follower, PROPOSALS).await > before {
                    break;
                }
            }
            cluster.network().heal();
        };
        let (response, ()) = join(request, heal).await;
        response
    }
}
