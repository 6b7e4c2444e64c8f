//! What operators must act on: expiring or revoked issuers, stale CRLs, revocations that may be missing, and certificates that
//! were not renewed. Every unsealed node checks its own state and sets its gauges.

use crate::{
    CertificateStore, DAY_MS, LOG_TARGET, ListInfo, ListSpec, Result,
    chains::{ChainLink, SignerSpec, Signers},
    metric_definitions as metrics,
    successors::LISTED_MAX,
};
use conclave_api::AppState;
use conclave_audit::redact_tokens;
use conclave_jobs::{TaskFuture, record_success};
use conclave_proto::certificates::{
    CertificateStatus, ExpiringCertificate, ExpiringIssuer, MissingRevocations, StaleList,
};
use conclave_service::mounts::{Engine, EngineType, LocatedMount};
use futures::{FutureExt, future::BoxFuture};
use jiff::Timestamp;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::time::{Instant, sleep};

const INTERVAL: Duration = Duration::from_secs(5);
/// The minimum pause between two checks, as a multiple of the time that a check takes.
const PAUSE_FACTOR: u32 = 50;
const PAUSE_MAX: Duration = Duration::from_secs(60);
const ISSUER_WARNING_MS_MAX: u64 = 30 * DAY_MS;
/// How long the first publication of a CRL may take.
const FIRST_PUBLICATION_MS: u64 = 10 * 60 * 1000;

/// A secrets engine that issues certificates.
pub struct CertificateEngine {
    pub engine_type: &'static EngineType,
    pub describe: DescribeFn,
}

/// Describes a mount from this node's applied state, without an audit entry.
type DescribeFn =
    for<'a> fn(&'a Arc<AppState>, &'a Arc<LocatedMount>) -> BoxFuture<'a, Result<MountDescription>>;

#[derive(Default)]
pub struct MountDescription {
    /// The issuers that can issue and that expire.
    pub issuers: Vec<IssuerSpec>,
    pub signers: Vec<SignerSpec>,
    pub lists: Vec<ListSpec>,
}

pub struct IssuerSpec {
    /// Its name, or otherwise its ID.
    pub name: String,
    pub serial: String,
    pub not_before_ms: u64,
    pub not_after_ms: u64,
    /// Whether a successor has taken over, so that its expiry does not matter.
    pub is_replaced: bool,
    /// Its own certificate, and those of its parents that the mount has.
    pub chain: Vec<ChainLink>,
}

/// The CAs in the mounts of one namespace. Each issuer is checked against the revocations of all those mounts.
#[derive(Default)]
struct Hierarchy {
    /// Each with the path of its mount.
    issuers: Vec<(String, IssuerSpec)>,
    signers: Signers,
}

/// The list is global because it depends only on the program, and the native API must not know the engines.
static ENGINES: OnceLock<&'static [&'static CertificateEngine]> = OnceLock::new();

/// Sets the engines whose mounts are checked. Only the first call has an effect.
pub fn register_engines(engines: &'static [&'static CertificateEngine]) {
    let _ = ENGINES.set(engines);
}

fn find_engine(engine: Engine) -> Option<&'static CertificateEngine> {
    let mut engines = ENGINES.get()?.iter().copied();
    engines.find(|other| engine == Engine::Registered(other.engine_type))
}

/// The state of all mounts, as this node has applied it. It checks no permission.
pub fn certificate_status(app: &Arc<AppState>) -> BoxFuture<'_, Result<CertificateStatus>> {
    async move {
        let mut status = check_mounts(app).await?;
        status
            .expiring_issuers
            .sort_by_key(|issuer| (issuer.revoked_in.is_none(), issuer.not_after_ms));
        status.expiring_issuers.truncate(LISTED_MAX);
        status.stale_lists.sort_by_key(|list| list.next_update_ms);
        status.stale_lists.truncate(LISTED_MAX);
        status.missing_revocations.truncate(LISTED_MAX);
        status.unreadable_mounts.truncate(LISTED_MAX);
        Ok(status)
    }
    .boxed()
}

/// The task that updates the gauges.
pub fn status_task(app: Arc<AppState>) -> TaskFuture {
    metrics::register();
    async move {
        let mut pause = INTERVAL / 5;
        loop {
            sleep(pause).await;
            let start_time = Instant::now();
            match check_mounts(&app).await {
                Ok(status) => {
                    metrics::set_status(Some(&status));
                    if status.unreadable_mounts.is_empty() {
                        record_success();
                    }
                }
                Err(error) => {
                    metrics::set_status(None);
                    tracing::debug!(target: LOG_TARGET, %error, "failed to check the issued certificates");
                }
            }
            pause = (start_time.elapsed() * PAUSE_FACTOR).clamp(INTERVAL, PAUSE_MAX);
        }
    }
    .boxed()
}

async fn check_mounts(app: &Arc<AppState>) -> Result<CertificateStatus> {
    // An idle cluster's state time does not advance.
    let clock_ms = u64::try_from(Timestamp::now().as_millisecond()).unwrap_or(0);
    let mut status = CertificateStatus {
        time_ms: clock_ms.max(app.cluster.view().time_ms()),
        ..CertificateStatus::default()
    };
    let mounts = app.mounts_of_type(|engine| find_engine(engine).is_some()).await?;
    let mut hierarchies = BTreeMap::<String, Hierarchy>::new();
    for mount in mounts {
        let path = mount.namespace.path_of(&mount.path);
        let hierarchy = hierarchies.entry(mount.namespace.path_of("")).or_default();
        status.mounts += 1;
        // One mount's failure must not hide the problems of the others.
        if let Err(error) = check_mount(app, &mount, &path, &mut status, hierarchy).await {
            app.sealer.keyring()?;
            tracing::debug!(target: LOG_TARGET, %error, "failed to check the certificates of a mount");
            status.unreadable_mounts.push(path);
        }
    }
    let mut reported_issuers = BTreeSet::new();
    for hierarchy in hierarchies.into_values() {
        check_issuers(hierarchy, &mut status, &mut reported_issuers);
    }
    // An issuer's own certificate is stored by the mount that signed it, which may be a different one.
    let listed_count = status.without_successor.len();
    status.without_successor.retain(|certificate| {
        !reported_issuers.contains(&(certificate.serial_number.clone(), certificate.not_after_ms))
    });
    status.without_successor_count -= (listed_count - status.without_successor.len()) as u64;
    Ok(status)
}

/// Adds the issuers that need a successor to `status`, and the serial number and expiry of each to `reported_issuers`.
fn check_issuers(
    hierarchy: Hierarchy,
    status: &mut CertificateStatus,
    reported_issuers: &mut BTreeSet<(String, u64)>,
) {
    for (mount, issuer) in hierarchy.issuers {
        let revoked_in = hierarchy
            .signers
            .revoking_mount(&issuer.chain)
            .unwrap_or_else(|error| {
                tracing::debug!(target: LOG_TARGET, %error, "failed to check the chain of an issuer");
                if !status.unreadable_mounts.contains(&mount) {
                    status.unreadable_mounts.push(mount.clone());
                }
                None
            });
        if revoked_in.is_some() || (!issuer.is_replaced && is_expiring(&issuer, status.time_ms)) {
            reported_issuers.insert((issuer.serial, issuer.not_after_ms));
            status.expiring_issuers.push(ExpiringIssuer {
                mount,
                issuer: issuer.name,
                not_after_ms: issuer.not_after_ms,
                revoked_in: revoked_in.map(str::to_owned),
            });
        }
    }
}

/// Adds a mount's lists and certificates to `status`, and its CAs to `hierarchy`.
async fn check_mount(
    app: &Arc<AppState>,
    mount: &Arc<LocatedMount>,
    path: &str,
    status: &mut CertificateStatus,
    hierarchy: &mut Hierarchy,
) -> Result<()> {
    let Some(engine) = find_engine(mount.mount.engine) else {
        return Ok(());
    };
    let (store, now_ms) = (CertificateStore::new(app, mount), status.time_ms);
    let description = (engine.describe)(app, mount).await?;
    let snapshot = store.local_snapshot(now_ms).await?;
    for issuer in description.issuers {
        hierarchy.issuers.push((path.to_owned(), issuer));
    }
    for signer in description.signers {
        hierarchy.signers.add(path, &snapshot, signer);
    }
    for list in description.lists {
        let info = snapshot.list_info(&list.name)?;
        if is_stale(&list, info, now_ms) {
            status.stale_lists.push(StaleList {
                mount: path.to_owned(),
                issuer: list.issuer.clone(),
                next_update_ms: info.and_then(|info| info.next_update_ms),
            });
        }
        if let Some(restored_us) = snapshot.unconfirmed_restores(&list)?.first() {
            status.missing_revocations.push(MissingRevocations {
                mount: path.to_owned(),
                engine: engine.engine_type.name.to_owned(),
                issuer: list.issuer,
                restored_ms: restored_us / 1000,
            });
        }
    }
    let census = store.census(&snapshot).await?;
    status.certificates += census.certificates;
    status.revocations += census.revocations;
    status.without_successor_count += census.overdue_count;
    for certificate in &census.overdue {
        let name = certificate.names_and_subject().next();
        status.without_successor.push(ExpiringCertificate {
            mount: path.to_owned(),
            engine: engine.engine_type.name.to_owned(),
            serial_number: certificate.serial.clone(),
            name: name
                .map(|name| redact_tokens(name).into_owned())
                .unwrap_or_default(),
            not_after_ms: certificate.not_after_ms,
        });
    }
    status
        .without_successor
        .sort_by_key(|certificate| certificate.not_after_ms);
    status.without_successor.truncate(LISTED_MAX);
    Ok(())
}

fn is_expiring(issuer: &IssuerSpec, now_ms: u64) -> bool {
    let validity_ms = issuer.not_after_ms.saturating_sub(issuer.not_before_ms);
    issuer.not_after_ms.saturating_sub(now_ms) <= (validity_ms / 3).min(ISSUER_WARNING_MS_MAX)
}

/// Whether half of the time that a list has for its renewal has passed.
fn is_stale(list: &ListSpec, info: Option<ListInfo>, now_ms: u64) -> bool {
    let stale_ms = match info {
        Some(info) => info
            .next_update_ms
            .map(|until_ms| until_ms.midpoint(info.renew_ms.unwrap_or(until_ms))),
        None => Some(list.created_ms + FIRST_PUBLICATION_MS),
    };
    list.renews && stale_ms.is_some_and(|stale_ms| now_ms > stale_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_issuer_is_expiring_in_its_last_third_and_month() {
        for (validity_days, first_day) in [(30, 20), (3650, 3620)] {
            let issuer = IssuerSpec {
                name: String::new(),
                serial: String::new(),
                not_before_ms: 0,
                not_after_ms: validity_days * DAY_MS,
                is_replaced: false,
                chain: Vec::new(),
            };
            let are_expiring = [first_day - 1, first_day, 4000].map(|day| is_expiring(&issuer, day * DAY_MS));
            assert_eq!(are_expiring, [false, true, true]);
        }
    }

    #[test]
    fn a_list_is_stale_halfway_from_its_renewal_to_its_expiry() {
        let mut list = ListSpec {
            name: String::new(),
            issuer: String::new(),
            created_ms: 0,
            renews: true,
        };
        let info = Some(ListInfo {
            number: 1,
            published_ms: 0,
            next_update_ms: Some(72),
            renew_ms: Some(60),
            entries: 0,
        });
        assert!(!is_stale(&list, info, 66) && is_stale(&list, info, 67));
        assert!(!is_stale(&list, None, 67) && is_stale(&list, None, DAY_MS));
        list.renews = false;
        assert!(!is_stale(&list, info, DAY_MS));
    }
}
