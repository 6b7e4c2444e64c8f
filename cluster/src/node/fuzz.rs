//! Fuzz test of the decoders for messages between nodes.

use super::peer_message::{PeerRequest, PeerResponse};
use crate::command::EntryResponse;
use conclave_fuzz::{check_round_trip, explore};
use conclave_raft::codec;
use serde::{Serialize, de::DeserializeOwned};

#[test]
fn peer_messages() {
    let seeds = [
        codec::encode(&PeerRequest::ReadIndex),
        codec::encode(&PeerRequest::Digests { above_index: 300 }),
        codec::encode(&PeerRequest::Propose(Vec::new())),
        codec::encode(&PeerResponse::Unready),
        codec::encode(&PeerResponse::Proposed(vec![
            crate::propose::AttemptResult::NoSpace,
        ])),
        codec::encode(&PeerResponse::Digests(vec![(256, [7; 32])])),
        codec::encode(&PeerResponse::Verified(Err("why".to_owned()))),
    ];
    explore!("peer_messages", seeds, |input: &[u8]| {
        read::<PeerRequest>(input);
        read::<PeerResponse>(input);
        read::<EntryResponse>(input);
    });
}

fn read<T: Serialize + DeserializeOwned>(input: &[u8]) {
    check_round_trip(input, codec::decode::<T>, codec::encode::<T>);
}
