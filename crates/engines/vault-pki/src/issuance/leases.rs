//! Revokes a certificate when its lease is revoked, or when the token that requested it ends.

use conclave_api::AppState;
use conclave_certificates::{CertificateStore, Revocation};
use conclave_jobs::JobSchedule;
use conclave_service::{
    leases::Lease,
    operations::{Caller, OperationError},
};
use conclave_vault::{
    address::MountAddress,
    engine_leases::{self, EngineLease},
    errors::VaultError,
    mount_jobs::{MountJob, MountRun},
    policies::expiry_clock_ms,
};
use futures::{FutureExt, future::BoxFuture};
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

pub(crate) const LEASE_JOB: MountJob = MountJob {
    name: "pki-leases",
    schedule: JobSchedule {
        interval: Duration::from_secs(10),
        takeover_delay: Duration::from_secs(5 * 60),
    },
    run: revoke_for_ended_tokens,
};

/// The pause after a scan is at least this many times as long as the scan, which decrypts each of the mount's leases.
const PAUSE_FACTOR: u32 = 20;
/// The number of leases that are revoked together.
const BATCH: usize = 256;

/// When this node may next scan a mount's leases.
#[derive(Default)]
struct NextScan {
    time_ms: AtomicU64,
}

/// The engine's [`RevokeLeased`](engine_leases::RevokeLeased).
pub(crate) fn revoke_leased<'a>(
    app: &'a Arc<AppState>,
    caller: &'a Caller,
    address: &'a MountAddress,
    leases: &'a [Lease<EngineLease>],
) -> BoxFuture<'a, Result<(), VaultError>> {
    async move {
        let store = CertificateStore::new(app, &address.mounted);
        let (snapshot, mut revocations) = (store.snapshot().await?, Vec::new());
        for lease in leases {
            let stored = snapshot.certificate(&lease.content.subject)?;
            let unexpired = stored.filter(|stored| stored.certificate.not_after_ms > snapshot.date_ms());
            revocations.extend(unexpired.map(|stored| Revocation::of(&stored.certificate)));
        }
        drop(snapshot);
        store.revoke_all(caller, revocations).await?;
        Ok(())
    }
    .boxed()
}

fn revoke_for_ended_tokens(run: &MountRun) -> BoxFuture<'_, Result<(), VaultError>> {
    async move {
        let (app, address) = (&run.app, &run.address);
        let next_scan = app.mount_states.get::<NextScan>(&address.mounted);
        if !run.is_due(next_scan.time_ms.load(Ordering::Relaxed)) {
            return Ok(());
        }
        // A mount that has moved has leases below its former path too.
        let scan = app
            .leases
            .scan::<EngineLease>(address.namespace_path(), "", app.deadline());
        let (mut scan, mut batch) = (scan.await?, Vec::new());
        let (mut resumed, mut scan_time) = (Instant::now(), Duration::ZERO);
        let mut has_leases = false;
        while let Some(lease) = scan.next_lease(app.deadline()).await? {
            if lease.content.accessor != address.mounted.mount.accessor {
                scan.skip_subdirectory(&lease);
                continue;
            }
            has_leases = true;
            if has_token_ended(app, &lease)? {
                batch.push(lease);
            }
            if batch.len() == BATCH {
                scan_time += resumed.elapsed();
                engine_leases::revoke(app, &run.caller, address, &batch).await?;
                batch.clear();
                resumed = Instant::now();
            }
        }
        scan_time += resumed.elapsed();
        engine_leases::revoke(app, &run.caller, address, &batch).await?;
        if !has_leases {
            run.set_idle_until_lease();
            return Ok(());
        }
        let pause_ms = u64::try_from((scan_time * PAUSE_FACTOR).as_millis()).unwrap_or(0);
        next_scan
            .time_ms
            .store(expiry_clock_ms(app) + pause_ms, Ordering::Relaxed);
        Ok(())
    }
    .boxed()
}

fn has_token_ended(app: &AppState, lease: &Lease<EngineLease>) -> Result<bool, OperationError> {
    let Some(token) = lease.content.token else {
        return Ok(false);
    };
    let token = app.cluster.view().lease(token, lease.seen_ms)?;
    Ok(token.is_none_or(|token| !token.is_living))
}
