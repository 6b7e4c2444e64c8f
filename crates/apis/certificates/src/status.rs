//! What operators must act on: issuers, roles and URLs that fail now or soon, the node's own chains, stale CRLs, revocations that
//! may be missing, and certificates that were not renewed. Every unsealed node checks its own state and sets its gauges.

use crate::{
    CertificateStore, ChainCheck, IssuerSpec, LOG_TARGET, ListInfo, ListSpec, Result,
    metric_definitions as metrics, successors::LISTED_MAX,
};
use conclave_api::AppState;
use conclave_audit::redact_tokens;
use conclave_jobs::{JobOwner, TaskFuture, record_success};
use conclave_proto::certificates::{
    CertificateHealth, CertificateProblem, ExpiringCertificate, ExpiringIssuer, MissingRevocations,
    StaleList, mount_command,
};
use conclave_proto::kinds::EngineKind;
use conclave_service::mounts::{Engine, EngineType, LocatedMount};
use conclave_types::{calendar, shell::shell_word};
use futures::{FutureExt, future::BoxFuture};
use jiff::Timestamp;
use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::time::{Instant, sleep};

const INTERVAL: Duration = Duration::from_secs(5);
/// The minimum pause between two checks, as a multiple of the time that a check takes.
const PAUSE_FACTOR: u32 = 50;
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// While the state is unchanged, the pause is at least this long for each mount, up to [`IDLE_PAUSE_MAX`].
const IDLE_PAUSE_PER_MOUNT: Duration = Duration::from_millis(250);
const IDLE_PAUSE_MAX: Duration = Duration::from_secs(10 * 60);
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
    pub lists: Vec<ListSpec>,
    /// Those that only the engine can find.
    pub problems: Vec<CertificateProblem>,
    /// The `expiry_warning` of each role that has one.
    pub expiry_warnings_ms: BTreeMap<String, u64>,
    /// The IDs of revoked issuers that [`ChainCheck`] does not know.
    pub revoked_issuers: HashSet<String>,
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

/// The IDs of an SSH mount's revoked issuers. An unreadable mount has none, so its certificates still count as valid.
pub async fn revoked_ssh_issuers(app: &Arc<AppState>, mount: &Arc<LocatedMount>) -> HashSet<String> {
    match find_engine(mount.mount.engine).filter(|engine| engine.engine_type.name == EngineKind::Ssh.name()) {
        Some(engine) => {
            (engine.describe)(app, mount)
                .await
                .unwrap_or_default()
                .revoked_issuers
        }
        None => HashSet::new(),
    }
}

/// The state of all mounts, as this node has applied it. It checks no permission.
pub fn certificate_status(app: &Arc<AppState>) -> BoxFuture<'_, Result<CertificateHealth>> {
    async move {
        let mut health = evaluate(app).await?;
        let mut counts = BTreeMap::<String, usize>::new();
        health.problems.retain(|problem| {
            let count = counts.entry(problem.kind.clone()).or_default();
            *count += 1;
            *count <= LISTED_MAX
        });
        let status = &mut health.status;
        status
            .expiring_issuers
            .sort_by_key(|issuer| (issuer.revoked_in.is_none(), issuer.not_after_ms));
        status.expiring_issuers.truncate(LISTED_MAX);
        status.stale_lists.sort_by_key(|list| list.next_update_ms);
        status.stale_lists.truncate(LISTED_MAX);
        status.missing_revocations.truncate(LISTED_MAX);
        status.unreadable_mounts.truncate(LISTED_MAX);
        Ok(health)
    }
    .boxed()
}

/// The task that updates the gauges.
pub fn status_task(app: Arc<AppState>) -> TaskFuture {
    metrics::register();
    async move {
        let mut pause = INTERVAL / 5;
        // The applied index of the last complete check, and how long its result stays in use at that index.
        let mut last_check: Option<(Option<u64>, Instant)> = None;
        loop {
            sleep(pause).await;
            let (applied_index, start_time) = (app.cluster.view().applied_index(), Instant::now());
            let is_current = |(index, until)| index == applied_index && start_time < until;
            if app.sealer.is_unsealed() && last_check.is_some_and(is_current) {
                continue;
            }
            last_check = None;
            match evaluate(&app).await {
                Ok(health) => {
                    metrics::set_status(Some(&health));
                    if health.status.unreadable_mounts.is_empty() {
                        record_success();
                        let mount_count = u32::try_from(health.status.mounts).unwrap_or(u32::MAX);
                        let idle_pause = (IDLE_PAUSE_PER_MOUNT * mount_count).min(IDLE_PAUSE_MAX);
                        last_check = Some((applied_index, start_time + idle_pause));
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

async fn evaluate(app: &Arc<AppState>) -> Result<CertificateHealth> {
    // An idle cluster's state time does not advance.
    let clock_ms = u64::try_from(Timestamp::now().as_millisecond()).unwrap_or(0);
    let (mut health, now_ms) = (
        CertificateHealth::default(),
        clock_ms.max(calendar::to_date_ms(app.cluster.view().time_ms())),
    );
    health.status.time_ms = now_ms;
    let expiries = app.exposition.certificate_expiries();
    health.tls_expiry_ms = expiries.iter().map(|(_, expiry)| expiry.time_ms()).min();
    for (name, expiry) in expiries.iter().filter(|(_, expiry)| expiry.is_soon(now_ms)) {
        let problem = CertificateProblem::of_tls(name, expiry.ca.as_deref(), expiry.time_ms(), now_ms);
        health.problems.push(problem);
    }
    let mounts = app.mounts_of_type(|engine| find_engine(engine).is_some()).await?;
    let mut reported_issuers = BTreeSet::new();
    for mount in mounts {
        let path = mount.namespace.path_of(&mount.path);
        health.status.mounts += 1;
        // One mount's failure must not hide the problems of the others.
        if let Err(error) = check_mount(app, &mount, &path, &mut health, &mut reported_issuers).await {
            app.sealer.keyring()?;
            tracing::debug!(target: LOG_TARGET, %error, "failed to check the certificates of a mount");
            health.status.unreadable_mounts.push(path);
        }
    }
    let status = &mut health.status;
    // An issuer's own certificate is stored by the mount that signed it, which may be a different one.
    let listed_count = status.without_successor.len();
    status.without_successor.retain(|certificate| {
        !reported_issuers.contains(&(certificate.serial_number.clone(), certificate.not_after_ms))
    });
    status.without_successor_count -= (listed_count - status.without_successor.len()) as u64;
    Ok(health)
}

/// Adds a mount's state to `health`, and the serial number and expiry of each issuer that it reports to `reported_issuers`.
async fn check_mount(
    app: &Arc<AppState>,
    mount: &Arc<LocatedMount>,
    path: &str,
    health: &mut CertificateHealth,
    reported_issuers: &mut BTreeSet<(String, u64)>,
) -> Result<()> {
    let CertificateHealth { status, problems, .. } = health;
    let Some(engine) = find_engine(mount.mount.engine) else {
        return Ok(());
    };
    let (store, now_ms) = (CertificateStore::new(app, mount), status.time_ms);
    let description = (engine.describe)(app, mount).await?;
    let snapshot = store.local_snapshot(calendar::to_state_ms(now_ms)).await?;
    problems.extend(description.problems);
    let chains = ChainCheck::new(app).await?;
    for issuer in description.issuers {
        let revocation = chains.issuer(&store.path, &issuer.id)?;
        if revocation.is_some() || issuer.is_expiring(now_ms) {
            let item = ExpiringIssuer {
                mount: path.to_owned(),
                issuer: issuer.name.clone(),
                not_after_ms: issuer.chain_expiry_ms,
                revoked_in: revocation.map(|revocation| revocation.mount),
            };
            problems.push(issuer.explain(&item, now_ms));
            status.expiring_issuers.push(item);
            reported_issuers.insert((issuer.serial, issuer.not_after_ms));
        }
    }
    for list in description.lists {
        if list.unconfirmed_import_ms.is_some() {
            problems.push(unconfirmed_import(engine.engine_type.name, path, &list));
        }
        let info = snapshot.list_info(&list.name)?;
        if is_stale(&list, info, now_ms) {
            status.stale_lists.push(StaleList {
                mount: path.to_owned(),
                issuer: list.issuer.clone(),
                next_update_ms: info.and_then(|info| info.next_update_ms),
            });
        }
        if let Some(restored_ms) = snapshot.withheld_since_ms(&list)? {
            status.missing_revocations.push(MissingRevocations {
                mount: path.to_owned(),
                engine: engine.engine_type.name.to_owned(),
                issuer: list.issuer,
                restored_ms,
            });
        }
    }
    let mut revoked_issuers = description.revoked_issuers;
    revoked_issuers.extend(chains.revoked_lists(&store.path)?.into_keys());
    let census = store
        .census(&snapshot, description.expiry_warnings_ms, revoked_issuers)
        .await?;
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

/// A command of the CLI for this mount, in backticks. It names the namespace too, so it cannot act on another mount.
pub fn command_for(mount: &LocatedMount, arguments: &str) -> String {
    let path = format!("{}/{}", mount.namespace.path.as_str(), mount.path);
    mount_command(mount.mount.engine.name(), arguments, path.trim_start_matches('/'))
}

fn unconfirmed_import(engine: &str, mount: &str, list: &ListSpec) -> CertificateProblem {
    // A KRL is for all issuers of its mount. Without `--issuer`, a confirmation would be too.
    let (ca, confirm) = match list.issuer.as_str() {
        "" => (
            "a CA",
            "revocation confirm --issuer NAME --only import".to_owned(),
        ),
        issuer => (
            issuer,
            format!("revocation confirm --issuer {} --only import", shell_word(issuer)),
        ),
    };
    let message = format!("Revocations may be missing: {ca} in {mount} was imported without its list");
    let mut advice = format!(
        "Run {} with its last one, or, if it has revoked nothing, {}.",
        mount_command(engine, "revocation import FILE", mount),
        mount_command(engine, &confirm, mount)
    );
    if list.issuer.is_empty() {
        advice = format!(
            "{} names it. {advice}",
            mount_command(engine, "revocation status", mount)
        );
    }
    CertificateProblem::new(CertificateProblem::IMPORT, mount, message, &advice)
}

/// Whether half of the time that a list has for its renewal has passed.
fn is_stale(list: &ListSpec, info: Option<ListInfo>, now_ms: u64) -> bool {
    let stale_ms = match info {
        Some(info) => info
            .next_update_ms
            .map(|until_ms| until_ms.midpoint(info.renew_ms.unwrap_or(until_ms))),
        None => Some(calendar::to_date_ms(list.created_ms) + FIRST_PUBLICATION_MS),
    };
    list.renews && stale_ms.is_some_and(|stale_ms| now_ms > stale_ms)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::DAY_MS;

    #[test]
    fn a_list_is_stale_halfway_from_its_renewal_to_its_expiry() {
        let mut list = ListSpec {
            name: String::new(),
            issuer: String::new(),
            created_ms: 0,
            renews: true,
            unconfirmed_import_ms: None,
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
