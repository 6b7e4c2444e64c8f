//! The large futures of [`super::Cluster`], boxed. An `async fn` is compiled again wherever it is awaited. Each of these
//! is rare or waits for the network, so the allocation is negligible.

use super::{
    Freshness, Inner, MemberStatus, OperateError, ProposeError, StartError, Verification,
    peer_message::MemberOperation, start,
};
use crate::model::AuditKey;
use conclave_raft::identity::RaftId;
use futures::future::BoxFuture;
use std::{path::PathBuf, sync::Arc, time::Duration};
use tokio::time::Instant;

#[inline(never)]
pub(super) fn rescan(data_dir: PathBuf) -> BoxFuture<'static, Result<(), StartError>> {
    Box::pin(start::rescan(data_dir))
}

#[inline(never)]
pub(super) fn read_barrier(
    node: &Inner,
    deadline: Instant,
) -> BoxFuture<'_, Result<Freshness, ProposeError>> {
    Box::pin(node.barriers.read(deadline))
}

#[inline(never)]
pub(super) fn update_name_key_map(node: &Inner, deadline: Instant) -> BoxFuture<'_, ()> {
    Box::pin(node.update_name_key_map(deadline))
}

#[inline(never)]
pub(super) fn operate(
    node: &Arc<Inner>,
    operation: MemberOperation,
    record: AuditKey,
    deadline: Instant,
) -> BoxFuture<'_, Result<RaftId, OperateError>> {
    Box::pin(node.operate(operation, record, deadline))
}

#[inline(never)]
pub(super) fn member_status(
    node: &Inner,
    deadline: Instant,
) -> BoxFuture<'_, Result<Vec<MemberStatus>, OperateError>> {
    Box::pin(node.member_status(deadline))
}

#[inline(never)]
pub(super) fn verify(
    node: &Arc<Inner>,
    deadline: Instant,
) -> BoxFuture<'_, Result<Verification, OperateError>> {
    Box::pin(node.verify(deadline))
}

#[inline(never)]
pub(super) fn shutdown(node: &Inner, grace: Duration) -> BoxFuture<'_, ()> {
    Box::pin(node.shutdown(grace))
}
