//! `GET cluster/stream`. Only its opening is audited, so an open page adds nothing to the audit log. The caller is authorized
//! again before each event.

use super::members;
use crate::{
    call::{Call, PartitionTolerantCall},
    errors::NativeError,
    status::status,
};
use bytes::Bytes;
use conclave_api::{ApiResponse, AppState};
use conclave_identity::{AuthzError, CallerAuthError, ConnectionIdentity, PreconditionGranularity};
use conclave_monitor::{SAMPLE_INTERVAL, TrafficHistory};
use conclave_proto::{
    events::ClosingReason,
    monitor::{ClusterState, MonitorEvent},
};
use conclave_service::{
    operations::{AuditMode, Caller},
    stream::OpenStream,
};
use conclave_types::grants::Action as Right;
use futures::StreamExt;
use std::{future::ready, sync::Arc};
use tokio::sync::watch;

/// An open stream.
struct MonitorStream {
    app: Arc<AppState>,
    caller: Caller,
    connection: Arc<ConnectionIdentity>,
    traffic: watch::Receiver<TrafficHistory>,
    /// The position in the history up to which samples were sent.
    position: u64,
    _slot: OpenStream,
}

pub(crate) async fn stream(
    PartitionTolerantCall(call): PartitionTolerantCall,
) -> Result<ApiResponse, NativeError> {
    let Call {
        app,
        caller,
        request_context,
        ..
    } = call;
    let slot = app.streams.open(&caller.principal)?;
    app.operations
        .record_operate(
            &caller,
            "cluster stream opened",
            AuditMode::WhenPossible,
            app.deadline(),
        )
        .await?;
    let mut traffic = app.traffic.subscribe();
    let (samples, position) = {
        let history = traffic.borrow();
        (history.samples_after(0), history.position())
    };
    // The first state follows immediately.
    traffic.mark_changed();
    let history = MonitorEvent::History {
        interval_ms: SAMPLE_INTERVAL.as_millis() as u64,
        samples,
    };
    let open = MonitorStream {
        connection: request_context.connection.clone(),
        app,
        caller,
        traffic,
        position,
        _slot: slot,
    };
    let states = futures::stream::unfold(Some(open), |open| async move {
        let mut open = open?;
        Some(match open.next_state().await {
            Ok(state) => (render(&MonitorEvent::State(Box::new(state))), Some(open)),
            Err(reason) => (render(&MonitorEvent::Closing { reason }), None),
        })
    });
    Ok(ApiResponse::events(
        futures::stream::once(ready(render(&history)))
            .chain(states)
            .boxed(),
    ))
}

impl MonitorStream {
    async fn next_state(&mut self) -> Result<ClusterState, ClosingReason> {
        let shutdown = self.app.stopping.clone();
        tokio::select! {
            biased;
            () = shutdown.cancelled() => Err(ClosingReason::Stopping),
            state = self.wait_and_collect() => state,
        }
    }

    async fn wait_and_collect(&mut self) -> Result<ClusterState, ClosingReason> {
        self.traffic
            .changed()
            .await
            .map_err(|_| ClosingReason::Stopping)?;
        self.reauthorize().await?;
        let (nodes, problems) = members::collect(&self.app).await;
        let samples = {
            let history = self.traffic.borrow();
            history.samples_after(std::mem::replace(&mut self.position, history.position()))
        };
        Ok(ClusterState::new(samples, status(&self.app), nodes, problems))
    }

    /// Checks that the caller still has `operate`. For a token, key or device that needs a quorum and the keyring.
    async fn reauthorize(&self) -> Result<(), ClosingReason> {
        let (app, basis, deadline) = (&self.app, &self.caller.basis, self.app.deadline());
        let unknown = |error: AuthzError| match error {
            AuthzError::Sealed(_) => ClosingReason::Sealed,
            _ => ClosingReason::Unavailable,
        };
        let grants = if basis.grants_now().is_some() {
            let is_valid = basis
                .reauthorize(PreconditionGranularity::Records, deadline)
                .await
                .map_err(unknown)?;
            basis.grants_now().filter(|_| is_valid)
        } else {
            match app.identifier.authenticate(&self.connection, deadline).await {
                Ok(caller) if caller.identity.principal == self.caller.principal => {
                    Some(caller.identity.grants)
                }
                Err(CallerAuthError::Unjudged(error)) => return Err(unknown(error)),
                _ => None,
            }
        };
        match grants {
            Some(grants) if grants.allows_cluster(Right::Operate) => Ok(()),
            _ => Err(ClosingReason::Denied),
        }
    }
}

fn render(event: &MonitorEvent) -> Bytes {
    let json = serde_json::to_string(event).expect("an event is serializable");
    format!("data: {json}\n\n").into()
}
