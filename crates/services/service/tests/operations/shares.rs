//! Tests of the Shamir seal: initialization, unsealing, and how other nodes follow a rekey.

use super::{
    fixture::{OneNode, ServiceLayer, caller, deadline, root},
    sealing::{delete_keyring, shut_down},
};
use crate::lone_node;
use conclave_cluster::command::VersionRef;
use conclave_seal::{
    Delivery, KeyFiles, Keyring, RekeyMode, RekeyRequest, RekeyResult, RootTokenRequest, SealError,
    SealedReason, ShamirParameters, ShamirSealSource, ShamirSealState, Share, ShareError, ShareProgress,
    SplitRequest, VerificationResult,
};
use conclave_service::operations::{OperationError, OperationLimits};
use serde_json::json;
use std::{
    net::{IpAddr, Ipv4Addr},
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::{
    task::yield_now,
    time::{Instant, sleep},
};

const CLIENT_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// A service layer that is unsealed only by shares.
fn shamir_layer(node: &OneNode) -> ServiceLayer {
    let (operations, sealer) = node.service_parts(Arc::new(ShamirSealSource), OperationLimits::default());
    ServiceLayer {
        operations,
        sealer,
        key_files: Arc::new(KeyFiles::new(None)),
    }
}

fn shamir_parameters(shares: u64, threshold: u64) -> ShamirParameters {
    ShamirParameters::new(shares, threshold).unwrap()
}

async fn initialise(edge: &ServiceLayer, sharing: ShamirParameters) -> Result<Vec<Share>, ShareError> {
    let dealing = SplitRequest::in_clear(sharing);
    let deliveries = edge.sealer.initialise(&dealing, |_| Vec::new(), deadline()).await;
    deliveries.map(|deliveries| deliveries.iter().map(plaintext_share).collect())
}

fn plaintext_share(delivery: &Delivery<Share>) -> Share {
    match delivery {
        Delivery::InClear(share) => copy_share(share),
        Delivery::Encrypted(_) => panic!("for whom?"),
    }
}

/// A copy of a share, as its holder would enter it.
fn copy_share(share: &Share) -> Share {
    Share::read(share.as_bytes()).unwrap()
}

async fn enter(edge: &ServiceLayer, share: &Share) -> Result<ShamirSealState, ShareError> {
    edge.sealer.enter_share(copy_share(share), CLIENT_ADDRESS).await
}

/// Unseals a service layer with these shares.
async fn unseal(edge: &ServiceLayer, shares: &[&Share]) {
    edge.wait(|status| matches!(status.sealed, Some(SealedReason::AwaitsShares(_))))
        .await;
    for share in shares {
        enter(edge, share).await.unwrap();
    }
    assert!(matches!(
        edge.sealer.shared_seal(),
        Some(ShamirSealState::Open(_))
    ));
}

fn progress(seal: &ShamirSealState) -> u8 {
    match seal {
        ShamirSealState::Sealed(ShareProgress { progress, .. }) => *progress,
        other => panic!("{other:?}"),
    }
}

fn rekey_to(sharing: ShamirParameters, replacing: RekeyMode) -> RekeyRequest {
    let dealing = SplitRequest::in_clear(sharing);
    RekeyRequest { dealing, replacing }
}

/// Rekeys, and returns the new shares with the verification nonce.
async fn rekey(edge: &ServiceLayer, new: RekeyRequest, present: &[&Share]) -> (Vec<Share>, Option<String>) {
    let begun = edge.sealer.begin_rekey(new, deadline()).await.unwrap();
    assert_eq!((usize::from(begun.required), begun.progress), (present.len(), 0));
    for (entered, share) in (1..).zip(present) {
        let rekeyed = edge
            .sealer
            .rekey_with(&begun.nonce, copy_share(share), CLIENT_ADDRESS, deadline())
            .await;
        match rekeyed.unwrap() {
            RekeyResult::Progress(rekeying) => assert_eq!(rekeying.progress, entered),
            RekeyResult::Dealt {
                shares,
                verification_nonce,
            } => return (shares.iter().map(plaintext_share).collect(), verification_nonce),
        }
    }
    panic!("so many shares were needed")
}

/// Waits until the keyring has been dropped from memory.
async fn wait_until_dropped(keyring: Weak<Keyring>) {
    let patience = deadline();
    while keyring.strong_count() > 0 {
        assert!(Instant::now() < patience, "the keys stay in memory");
        sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_are_unsealed_sealed_and_rekeyed() {
    let folder = tempfile::tempdir().unwrap();
    let nodes = lone_node::start_three(folder.path()).await;
    let nodes: Vec<OneNode> = nodes.into_iter().map(OneNode::from_cluster).collect();
    let edges: Vec<ServiceLayer> = nodes.iter().map(shamir_layer).collect();
    for edge in &edges {
        edge.wait(|status| status.sealed == Some(SealedReason::NotInitialised))
            .await;
    }

    // Two nodes initialize concurrently. One creates the keys, and the other returns no shares.
    let (one, other) = tokio::join!(
        initialise(&edges[0], shamir_parameters(3, 2)),
        initialise(&edges[1], shamir_parameters(3, 2))
    );
    let (shares, refused) = match (one, other) {
        (Ok(shares), Err(refused)) | (Err(refused), Ok(shares)) => (shares, refused),
        (Ok(_), Ok(_)) => panic!("both gave out shares"),
        (Err(one), Err(other)) => panic!("{one}; {other}"),
    };
    assert!(matches!(refused, ShareError::AlreadyInitialised), "{refused:?}");
    let again = initialise(&edges[2], shamir_parameters(1, 1)).await;
    assert!(matches!(again, Err(ShareError::AlreadyInitialised)));

    // Each node is unsealed separately, with any of the shares.
    unseal(&edges[0], &[&shares[0], &shares[1]]).await;
    unseal(&edges[1], &[&shares[2], &shares[0]]).await;
    unseal(&edges[2], &[&shares[1], &shares[2]]).await;
    edges[0].put(&root(), "app", "v").await.unwrap();

    // One node is sealed. It drops its keys and names, and the others keep serving.
    let weak_keyring = Arc::downgrade(&edges[0].sealer.keyring().unwrap());
    edges[0].sealer.seal_node().await;
    wait_until_dropped(weak_keyring).await;
    let refused = edges[0].get(&root(), "app", VersionRef::Active).await;
    assert!(matches!(refused, Err(OperationError::Sealed { .. })));
    assert_eq!(
        edges[1].get(&root(), "app", VersionRef::Active).await.unwrap().1,
        "v"
    );

    // A new seal key takes effect after verification. The unsealed nodes follow and rewrap the keyring.
    let new = rekey_to(shamir_parameters(5, 3), RekeyMode::OnceVerified);
    let (new, nonce) = rekey(&edges[1], new, &[&shares[0], &shares[2]]).await;
    let nonce = nonce.expect("they are to be verified");
    let verify = |share: &Share| {
        edges[1]
            .sealer
            .verify_rekey(&nonce, copy_share(share), CLIENT_ADDRESS, deadline())
    };
    assert!(matches!(
        verify(&new[4]).await,
        Ok(VerificationResult::Progress(_))
    ));
    assert!(matches!(verify(&shares[1]).await, Err(ShareError::WrongShare)));
    assert!(matches!(
        verify(&new[0]).await,
        Ok(VerificationResult::Progress(_))
    ));
    assert_eq!(
        edges[1].sealer.shared_seal(),
        Some(ShamirSealState::Open(shamir_parameters(3, 2)))
    );
    assert!(matches!(verify(&new[1]).await, Ok(VerificationResult::InForce)));
    // The new shares are accepted immediately, even while another node lags.
    assert_eq!(progress(&enter(&edges[0], &new[3]).await.unwrap()), 1);
    for edge in &edges[1..] {
        edge.wait(|status| {
            status
                .seal_key_id
                .as_ref()
                .is_some_and(|id| id.contains("3-of-5"))
        })
        .await;
    }
    assert_eq!(edges[2].sealer.rotate(deadline()).await.unwrap(), 2);
    edges[1]
        .wait(|status| status.key_term == Some(2) && status.warning.is_none())
        .await;
    assert_eq!(
        edges[0].sealer.status().borrow().key_term,
        None,
        "it stays sealed"
    );

    // Only the new shares unseal the sealed node, and every node after a restart.
    edges[0]
        .wait(|status| status.sealed == Some(SealedReason::AwaitsShares(shamir_parameters(5, 3))))
        .await;
    assert!(matches!(
        enter(&edges[0], &shares[0]).await,
        Err(ShareError::WrongShare)
    ));
    unseal(&edges[0], &[&new[0], &new[1]]).await;
    for edge in edges {
        shut_down(edge).await;
    }
    let edges: Vec<ServiceLayer> = nodes.iter().map(shamir_layer).collect();
    for edge in &edges {
        unseal(edge, &[&new[4], &new[2], &new[3]]).await;
        assert_eq!(edge.get(&root(), "app", VersionRef::Active).await.unwrap().1, "v");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_enough_valid_shares_unseal_a_node() {
    let (node, elsewhere) = tokio::join!(OneNode::start(), OneNode::start());
    let foreign = initialise(&shamir_layer(&elsewhere), shamir_parameters(3, 3))
        .await
        .unwrap();
    let first = shamir_layer(&node);
    // All these parameters are rejected.
    for (shares, threshold) in [(3, 5), (0, 0), (3, 1), (300, 2)] {
        assert!(matches!(
            ShamirParameters::new(shares, threshold),
            Err(ShareError::Sharing(_))
        ));
    }
    first
        .wait(|status| status.sealed == Some(SealedReason::NotInitialised))
        .await;
    assert!(matches!(
        enter(&first, &foreign[0]).await,
        Err(ShareError::NotInitialised)
    ));
    let shares = initialise(&first, shamir_parameters(3, 3)).await.unwrap();

    let mut changed = *shares[1].as_bytes();
    changed[7] ^= 1;
    let changed = Share::read(&changed).unwrap();
    assert_eq!(progress(&enter(&first, &shares[0]).await.unwrap()), 1);
    for (share, refused) in [
        (&foreign[1], "does not belong to the current"),
        (&changed, "does not belong to the current"),
        (&shares[0], "already entered"),
    ] {
        let error = enter(&first, share).await.unwrap_err().to_string();
        assert!(error.contains(refused), "{error}");
    }
    for length in [0, 32, 34] {
        assert!(matches!(
            Share::read(&vec![1; length]),
            Err(ShareError::Length { bytes }) if bytes == length
        ));
    }
    assert_eq!(progress(&enter(&first, &shares[1]).await.unwrap()), 2);

    // After a reset or a restart, all shares are needed again.
    first.sealer.forget_shares(CLIENT_ADDRESS);
    assert_eq!(progress(&enter(&first, &shares[2]).await.unwrap()), 1);
    shut_down(first).await;
    let second = shamir_layer(&node);
    unseal(&second, &[&shares[2], &shares[0], &shares[1]]).await;
    // An unsealed node ignores shares.
    assert!(matches!(
        enter(&second, &foreign[0]).await,
        Ok(ShamirSealState::Open(_))
    ));
    second.put(&root(), "app", "v").await.unwrap();

    // The shares still work after the keyring was deleted.
    delete_keyring(&node).await;
    let third = shamir_layer(&node);
    unseal(&third, &[&shares[0], &shares[1], &shares[2]]).await;
    assert_eq!(
        third.get(&root(), "app", VersionRef::Active).await.unwrap().1,
        "v"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn leaked_shares_are_useless_after_a_rekey() {
    let node = OneNode::start().await;
    let (edges, stranger) = (
        [shamir_layer(&node), shamir_layer(&node)],
        caller("cn:mallory", json!([])),
    );
    let leaked = initialise(&edges[0], shamir_parameters(3, 2)).await.unwrap();
    for edge in &edges {
        unseal(edge, &[&leaked[0], &leaked[1]]).await;
    }
    edges[0].put(&root(), "app", "v").await.unwrap();
    assert!(edges[0].get(&stranger, "app", VersionRef::Active).await.is_err());

    // A root token generation that began before a rekey is no longer valid.
    let to = RootTokenRequest::HiddenBy("a one-time password".to_owned().into());
    let begun = edges[1]
        .sealer
        .begin_root_generation(to.clone(), deadline())
        .await
        .unwrap();
    let prove = |nonce: &str, share: &Share| {
        let (nonce, share) = (nonce.to_owned(), copy_share(share));
        let sealer = edges[1].sealer.clone();
        async move {
            sealer
                .submit_root_share(&nonce, share, CLIENT_ADDRESS, deadline())
                .await
        }
    };
    assert!(matches!(
        prove("another", &leaked[0]).await,
        Err(ShareError::Nonce { present }) if present == begun.nonce
    ));
    assert!(matches!(prove(&begun.nonce, &leaked[0]).await, Ok(None)));

    let alone = edges[0].sealer.rotate_after_leak(deadline()).await;
    assert!(matches!(alone, Err(SealError::NeedsNewShares)), "{alone:?}");
    let new = rekey_to(shamir_parameters(2, 2), RekeyMode::AfterLeak);
    let (new, nonce) = rekey(&edges[0], new, &[&leaked[1], &leaked[2]]).await;
    let nonce = nonce.expect("they are to be verified");
    for share in &new {
        let verified = edges[0]
            .sealer
            .verify_rekey(&nonce, copy_share(share), CLIENT_ADDRESS, deadline());
        verified.await.unwrap();
    }
    assert_eq!(
        edges[0].get(&root(), "app", VersionRef::Active).await.unwrap().1,
        "v"
    );

    // The other node had the leaked keys, and needs the new shares.
    edges[1]
        .wait(|status| status.sealed == Some(SealedReason::AwaitsShares(shamir_parameters(2, 2))))
        .await;
    assert!(matches!(
        enter(&edges[1], &leaked[0]).await,
        Err(ShareError::WrongShare)
    ));
    unseal(&edges[1], &[&new[0], &new[1]]).await;
    assert_eq!(
        edges[1].get(&root(), "app", VersionRef::Active).await.unwrap().1,
        "v"
    );
    assert!(prove(&begun.nonce, &leaked[1]).await.is_err());

    edges[1].sealer.end_root_generation();
    let begun = edges[1]
        .sealer
        .begin_root_generation(to, deadline())
        .await
        .unwrap();
    assert!(matches!(prove(&begun.nonce, &new[0]).await, Ok(None)));
    assert!(matches!(prove(&begun.nonce, &new[1]).await, Ok(Some(_))));
}

/// Each delay is twice the previous one, so that some fall into every slow step.
const DELAY_STEPS: std::ops::Range<u32> = 0..16;

async fn yield_for_step(moment: u32) {
    for _ in 0..1 << moment {
        yield_now().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_sealed_during_a_rekey_stays_sealed() {
    let node = OneNode::start().await;
    let edge = shamir_layer(&node);
    let mut present = initialise(&edge, shamir_parameters(1, 1)).await.unwrap();
    unseal(&edge, &[&present[0]]).await;
    // Seal the node after each delay. Some fall into the write.
    for moment in DELAY_STEPS {
        let new = rekey_to(shamir_parameters(1, 1), RekeyMode::AtOnce);
        let nonce = edge.sealer.begin_rekey(new, deadline()).await.unwrap().nonce;
        let enter_last = || {
            edge.sealer
                .rekey_with(&nonce, copy_share(&present[0]), CLIENT_ADDRESS, deadline())
        };
        let close = async {
            yield_for_step(moment).await;
            edge.sealer.seal_node().await;
        };
        let (replaced, ()) = tokio::join!(enter_last(), close);
        assert!(matches!(
            edge.sealer.shared_seal(),
            Some(ShamirSealState::Sealed(_))
        ));
        let replaced = match replaced {
            Ok(replaced) => replaced,
            // Nothing was written. The current share unseals the node, and the rekey continues.
            Err(error) => {
                assert!(matches!(error, ShareError::Seal(SealError::Sealed(_))), "{error}");
                unseal(&edge, &[&present[0]]).await;
                enter_last().await.unwrap()
            }
        };
        let RekeyResult::Dealt { shares, .. } = replaced else {
            panic!("one share is enough");
        };
        present = shares.iter().map(plaintext_share).collect();
        if !matches!(edge.sealer.shared_seal(), Some(ShamirSealState::Open(_))) {
            unseal(&edge, &[&present[0]]).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_new_shares_can_be_fetched_again() {
    let node = OneNode::start().await;
    let edge = shamir_layer(&node);
    let mut present = initialise(&edge, shamir_parameters(1, 1)).await.unwrap();
    unseal(&edge, &[&present[0]]).await;
    // Abandon the request after each delay: before, while and after the new key takes effect.
    for moment in DELAY_STEPS {
        let new = rekey_to(shamir_parameters(1, 1), RekeyMode::AtOnce);
        let nonce = edge.sealer.begin_rekey(new, deadline()).await.unwrap().nonce;
        let enter = async || {
            edge.sealer
                .rekey_with(&nonce, copy_share(&present[0]), CLIENT_ADDRESS, deadline())
                .await
        };
        let is_done = tokio::select! {
            biased;
            rekeyed = enter() => rekeyed.is_ok(),
            () = yield_for_step(moment) => false,
        };
        if !is_done {
            assert!(edge.sealer.cancel_rekey(deadline()).await.is_err());
            if moment % 2 == 0 {
                // The operators have only the old share.
                edge.sealer.seal_node().await;
                unseal(&edge, &[&present[0]]).await;
            }
        }
        let [first, second] = [enter().await, enter().await].map(|rekeyed| match rekeyed {
            Ok(RekeyResult::Dealt { shares, .. }) => plaintext_share(&shares[0]),
            Ok(_) => panic!("one share is enough"),
            Err(error) => panic!("after {moment}: {error}"),
        });
        assert_eq!(first.as_bytes(), second.as_bytes());
        assert!(edge.sealer.rekeying().is_none(), "it is over");
        edge.sealer.seal_node().await;
        unseal(&edge, &[&first]).await;
        assert!(matches!(enter().await, Err(ShareError::NotBegun)));
        present = vec![first];
    }

    // A rekey whose shares were verified cannot be cancelled, because it may have taken effect.
    let new = rekey_to(shamir_parameters(1, 1), RekeyMode::OnceVerified);
    let (new, nonce) = rekey(&edge, new, &[&present[0]]).await;
    let nonce = nonce.expect("they are to be verified");
    let verify = || {
        edge.sealer
            .verify_rekey(&nonce, copy_share(&new[0]), CLIENT_ADDRESS, deadline())
    };
    let verified = tokio::select! {
        biased;
        // This happens only if the thread was descheduled for the whole verification.
        verified = verify() => verified,
        () = yield_now() => {
            let cancelled = edge.sealer.cancel_rekey(deadline()).await;
            assert!(matches!(cancelled, Err(ShareError::Uncertain)));
            verify().await
        }
    };
    assert!(matches!(verified, Ok(VerificationResult::InForce)));
    edge.sealer.seal_node().await;
    unseal(&edge, &[&new[0]]).await;
}
