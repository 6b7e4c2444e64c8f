//! Tailscale's keys API and the machines that join by its keys, against real nodes. One cluster goes through most of it.

mod approval;
mod bad_input;
mod callers;
mod clients;
mod devices;
mod document;
mod ends;
mod minted;
mod model;
mod operators;
mod requests;
mod scopes;
mod streams;
mod tokens;

use conclave_testkit::{TestCluster, tailscale::Tailnet};

#[tokio::test]
async fn what_the_api_promises() {
    let mut cluster = TestCluster::builder()
        .nodes(3)
        .production()
        .setting("tailnet.name", document::TAILNET)
        // The same source is wrong about keys on purpose.
        .setting("limits.unknown_keys_per_s_per_source", "10000")
        .grant(callers::TAG, callers::GRANTED, &[callers::NAMES])
        .grant(operators::OPERATOR, &["operate"], &[])
        .start()
        .await;
    let tailnet = Tailnet::full(&cluster).await;
    document::its_examples_work(&tailnet).await;
    document::what_newer_documents_say(&tailnet).await;
    callers::a_key_calls_every_api(&cluster, &tailnet).await;
    operators::only_they_make_api_keys(&cluster, &tailnet).await;
    scopes::each_opens_its_own(&cluster, &tailnet).await;
    tokens::they_give_what_they_have(&cluster, &tailnet).await;
    devices::they_go_with_their_key_if_that_is_wanted(&cluster, &tailnet).await;
    streams::they_end_with_keys_and_machines(&cluster, &tailnet).await;
    bad_input::nothing_comes_of_wrong_requests(&tailnet).await;
    requests::only_their_public_key_counts(&cluster, &tailnet).await;
    model::it_lets_in_whom_a_model_does(&tailnet).await;
    minted::no_secret_lies_anywhere(&mut cluster, &tailnet).await;
}
