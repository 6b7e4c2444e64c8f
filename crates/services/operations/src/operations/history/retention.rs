//! Shows and sets how much history is retained.

use crate::operations::{Caller, OperationError, Operations};
use conclave_cluster::command::Operation;
use conclave_proto::history::HistoryRetention;
use futures::{FutureExt, future::BoxFuture};
use std::ops::RangeInclusive;
use tokio::time::Instant;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;
const KEEP_DAYS: RangeInclusive<u32> = 1..=36_500;
const LIMIT_BYTES: RangeInclusive<u64> = 16 << 10..=1 << 40;

impl Operations {
    /// Sets the limits that `request` has, and returns both. Requires `operate`.
    pub fn history_retention<'a>(
        &'a self,
        caller: &'a Caller,
        request: HistoryRetention,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<HistoryRetention, OperationError>> {
        async move {
            let HistoryRetention {
                keep_days,
                limit_bytes,
            } = request;
            if keep_days.is_some_and(|days| !KEEP_DAYS.contains(&days)) {
                let (least, most) = KEEP_DAYS.into_inner();
                return Err(OperationError::Invalid(format!(
                    "keep_days: must be {least} to {most}"
                )));
            }
            if limit_bytes.is_some_and(|bytes| !LIMIT_BYTES.contains(&bytes)) {
                let (least, most) = LIMIT_BYTES.into_inner();
                return Err(OperationError::Invalid(format!(
                    "limit_bytes: must be {least} to {most}"
                )));
            }
            let mut description = "history retention".to_owned();
            description.extend(keep_days.map(|days| format!(" {days} days")));
            description.extend(limit_bytes.map(|bytes| format!(" {bytes} bytes")));
            if request == HistoryRetention::default() {
                self.look_at_records(caller, &description, deadline).await?;
            } else {
                let keep_ms = keep_days.map(|days| u64::from(days) * DAY_MS);
                let operation = Operation::SetHistoryLimits { keep_ms, limit_bytes };
                self.execute_operate(caller, &description, operation, deadline)
                    .await?;
            }
            let limits = self.cluster.view().history_meta()?.limits;
            Ok(HistoryRetention {
                keep_days: keep_days.or(u32::try_from(limits.keep_ms / DAY_MS).ok()),
                limit_bytes: limit_bytes.or(Some(limits.limit_bytes)),
            })
        }
        .boxed()
    }
}
