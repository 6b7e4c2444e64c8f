//! The Tailscale keys and devices API on real nodes.

mod approval;
mod bad_input;
mod callers;
mod clients;
mod conformance;
mod devices;
mod expiry;
mod leak_search;
mod model;
mod operators;
mod requests;
mod scopes;
mod streams;
mod tokens;

use conclave_testkit::{TestCluster, tailscale::Tailnet};

/// Runs a scenario with a key that has the scope `all`. Then checks that the cluster stored and logged none of the secrets
/// that the scenario was given.
async fn run(nodes: usize, scenario: impl AsyncFnOnce(&TestCluster, &Tailnet)) {
    let mut cluster = TestCluster::builder()
        .nodes(nodes)
        .production()
        .setting("tailnet.name", conformance::TAILNET)
        // The tests send many wrong keys from one address.
        .setting("limits.unknown_keys_per_s_per_source", "10000")
        .grant(callers::TAG, callers::GRANTED, &[callers::NAMES])
        .grant(operators::OPERATOR, &["operate"], &[])
        .start()
        .await;
    let tailnet = Tailnet::full(&cluster).await;

    scenario(&cluster, &tailnet).await;
    leak_search::assert_no_secret_leaked(&mut cluster, &tailnet).await;
}
