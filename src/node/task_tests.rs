//! A real panic in a critical task stops the node.

use super::{RunError, backend_tests::TestNode, signals::Signals};
use conclave_seal::PlaintextCache;
use std::{
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::time::timeout;

struct BrokenCache;

impl PlaintextCache for BrokenCache {
    fn forget_opened(&self) {
        panic!("a planted panic");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sealed_node_that_cannot_clear_a_cache_stops_with_an_error() {
    let test = TestNode::start().await;
    let (sealer, cache) = (test.node.components.app.sealer.clone(), Arc::new(BrokenCache));
    let weak_cache: Weak<BrokenCache> = Arc::downgrade(&cache);
    sealer.register_cache(weak_cache);
    sealer.seal_node().await;

    let mut signals = Signals::register().unwrap();
    let run_result = timeout(Duration::from_secs(60), test.node.run(&mut signals)).await;
    for result in [run_result.unwrap(), test.node.stop().await] {
        let Err(RunError::Halted(reason)) = result else {
            panic!("{result:?}");
        };
        assert_eq!(reason, "the background task cache-eviction panicked");
    }
}
