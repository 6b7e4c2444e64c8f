//! Repairs a node's audit files before it starts.
//!
//! While another node may still have a copy, this one waits, and serves its own intact files. So nodes that lost
//! different files repair each other, and an operator can check that none has a copy.

use super::{
    MemberReply, RepairOptions, StoppedNodeRepair,
    transfer::{respond, run_blocking},
};
use crate::{
    disaster_recovery::RecoveryNode,
    node::{
        ClusterOptions, StartError,
        peer_message::{PeerRequest, PeerResponse},
        tls_files,
    },
};
use bytes::Bytes;
use conclave_audit_files::AuditFile;
use conclave_raft::{
    codec,
    node::{Evidence, Peer, PeerService},
    storage::{
        identity_store::{Identity, IdentityStore},
        segments::SegmentDisk,
    },
    transport::tls_network,
};
use conclave_state_machine::state::REPAIR_REMEDY;
use futures::{FutureExt, future::BoxFuture};
use std::{
    collections::BTreeSet,
    io,
    net::{SocketAddr, TcpListener},
    sync::Arc,
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// The pause between two requests to the other nodes.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How often a waiting node logs what it waits for.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// Repairs the audit files that would keep a node from starting. With `rescan`, it hashes all files, also in a directory
/// that the node marked as corrupt. It returns only once no other node can have a copy, so the caller must be able to
/// cancel it.
///
/// # Errors
/// A file cannot be repaired.
#[inline(never)]
pub fn repair_before_start(
    options: ClusterOptions,
    rescan: bool,
) -> BoxFuture<'static, Result<(), StartError>> {
    let repair_task = async move {
        let listen = options.listen;
        match run_blocking(move || inspect_and_repair_locally(&options, rescan)).await? {
            Some(repair) if !repair.corrupt().is_empty() => fetch_or_wait(repair, listen).await,
            _ => Ok(()),
        }
    };
    Box::pin(
        repair_task.map(|result| result.map_err(|error: io::Error| StartError::Storage(error.to_string()))),
    )
}

fn inspect_and_repair_locally(
    options: &ClusterOptions,
    rescan: bool,
) -> io::Result<Option<StoppedNodeRepair>> {
    // The start itself deals with every other kind of directory, and reports every other problem.
    let is_repairable = match IdentityStore::peek(&SegmentDisk::within(&options.data_dir)) {
        Ok(Identity::Accepted(_) | Identity::Member(_)) => true,
        Ok(Identity::Disproved { by, .. }) => rescan && by == Evidence::OwnLook,
        _ => false,
    };
    let options = RepairOptions {
        node: RecoveryNode {
            data_dir: options.data_dir.clone(),
            cluster_name: options.cluster_name.clone(),
            node_name: options.node_name.clone(),
            address: options.advertise.clone(),
        },
        nodes: options.nodes.clone(),
        tls: tls_files(options),
    };
    let Some(Ok(Some(mut repair))) = is_repairable.then(|| StoppedNodeRepair::inspect(options, rescan))
    else {
        return Ok(None);
    };
    for file in repair.corrupt() {
        tracing::error!("{}", file.description);
    }
    repair.repair_locally()?;
    Ok(Some(repair))
}

async fn fetch_or_wait(repair: StoppedNodeRepair, listen: SocketAddr) -> io::Result<()> {
    let service = Arc::new(WaitingService {
        names: repair.other_nodes()?.into_keys().collect(),
        files: repair.files(),
    });
    if service.names.is_empty() {
        return Err(io::Error::other(describe(&repair)));
    }
    let unbound = |error| io::Error::other(format!("the cluster's listener cannot bind {listen}: {error}"));
    let socket = TcpListener::bind(listen).map_err(unbound)?;
    let (_, listener) = tls_network::over_tcp(repair.load_tls()?, socket)?;
    let server = repair.own_peer().serve(Box::new(listener), service);
    tokio::select! {
        result = fetch_until_decided(repair) => result,
        () = server => unreachable!("it serves until it is dropped"),
    }
}

async fn fetch_until_decided(mut repair: StoppedNodeRepair) -> io::Result<()> {
    let mut next_log = Instant::now();
    loop {
        let repaired_before = repair.repaired().len();
        repair.fetch_from_members().await?;
        if repair.repaired().len() > repaired_before {
            // The heads file may follow from the files that arrived.
            repair = run_blocking(move || repair.repair_locally().map(|()| repair)).await?;
        }
        if repair.corrupt().is_empty() {
            return Ok(());
        }
        if repair
            .replies()
            .values()
            .all(|reply| *reply == MemberReply::Running)
        {
            return Err(io::Error::other(describe(&repair)));
        }
        if next_log <= Instant::now() {
            next_log = Instant::now() + LOG_INTERVAL;
            tracing::error!("waiting for a copy of an audit file: {}", describe(&repair));
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Describes the first corrupt file, the other nodes' replies and the remedy.
fn describe(repair: &StoppedNodeRepair) -> String {
    let mut corrupt = repair.corrupt().iter();
    let mut parts: Vec<String> = corrupt
        .next()
        .map(|file| file.description.clone())
        .into_iter()
        .collect();
    if corrupt.len() > 0 {
        parts.push(format!("{} more files are missing or corrupt", corrupt.len()));
    }
    let replies = repair.replies();
    parts.extend(replies.iter().map(|(name, reply)| format!("{name} {reply}")));
    if replies.values().any(|reply| *reply == MemberReply::Running) {
        parts.push(
            "if the other nodes have a quorum, empty this node's data directory, and it rejoins".to_owned(),
        );
        parts.push(format!("otherwise {REPAIR_REMEDY}"));
    } else {
        parts.push(REPAIR_REMEDY.to_owned());
    }
    parts.join("; ")
}

/// The peer service of a waiting node. It does not know which certificates the cluster has revoked, but it sends only
/// files whose hash the requester knows.
struct WaitingService {
    names: BTreeSet<String>,
    files: Vec<Arc<AuditFile>>,
}

impl PeerService for WaitingService {
    fn handle(self: Arc<Self>, from: Peer, request: Bytes) -> BoxFuture<'static, Bytes> {
        Box::pin(async move {
            let request = codec::decode(&request).ok();
            let response = match request {
                Some(PeerRequest::AuditFile { file, offset }) if self.names.contains(&from.name) => {
                    let local_file = self
                        .files
                        .iter()
                        .find(|local_file| local_file.record() == file)
                        .cloned();
                    respond(local_file, offset, false).await
                }
                _ => PeerResponse::Unready,
            };
            Bytes::from(codec::encode(&response))
        })
    }
}
