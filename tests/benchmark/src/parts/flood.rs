//! The latency of an authenticated get while unauthenticated clients flood one route of the leader, relative to its
//! latency on the idle cluster.

#[path = "../../../product/apis/resource_limits/unauthenticated_routes.rs"]
mod unauthenticated_routes;

use crate::{
    BenchmarkError,
    measure::{Spread, thousands},
    options::Options,
    peers::{Application, Cluster, Conclave, VaultClient, VaultCluster, VaultWorkload},
    progress::log_progress,
    report::{Section, Table},
};
use bytes::Bytes;
use conclave_client::Settings;
use conclave_load::{Connection, Driver, Target};
use hyper::Request;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    task::{JoinSet, spawn_blocking},
    time::{Instant, sleep},
};
use unauthenticated_routes::{AUTH_METHODS, ROUTES, wrong_credentials};

/// Each has one connection, and sends its next request as soon as it has a response.
const FLOOD_CLIENTS: usize = 8;
/// The bodies that are sent to POST routes, and their number of extra fields.
const BODIES: [(&str, usize); 3] = [("small", 0), ("50 kB", 6_000), ("1.9 MB", 200_000)];
const WARM_UP: Duration = Duration::from_millis(200);
const RATIO_MAX: f64 = 3.0;

pub(super) async fn run(options: &Options) -> Result<Section, BenchmarkError> {
    let setup = &options.setup;
    // The limits per caller are part of what is measured, so they have their default values.
    let default_limits = [
        ("limits.requests_per_s_per_principal", "10000"),
        ("limits.requests_in_flight_per_principal", "128"),
    ];
    let folder = setup.folder.join("conclave-flood");
    let cluster = Conclave::start(&setup.conclave()?, &folder, &default_limits).await?;
    let leader = cluster.leader().await?;
    let target = cluster.target(leader);
    let mut root = VaultClient::new(target.clone(), cluster.root_token().await?);
    for method in AUTH_METHODS {
        root.post(&format!("sys/auth/{method}"), format!(r#"{{"type":"{method}"}}"#))
            .await?;
    }
    let (application, secrets) = (Application::create(&mut root).await?, super::secrets(1));
    application
        .caller(target, &secrets, VaultWorkload::Fill)
        .perform(0)
        .await?;
    let mut reader = application.caller(target, &secrets, VaultWorkload::Get);
    let anonymous = Settings {
        identity: None,
        ..cluster.settings()
    };
    let anonymous = Target::all(&anonymous, Target::HTTP_1)?.swap_remove(leader);
    let first_term = cluster.client().status().await?.term;

    let mut table = Table::new(&[
        "flooded route",
        "body",
        "flood, requests/s",
        "get, idle, median ms",
        "get, flooded, median ms",
        "ratio",
    ]);
    // There are many rows, so each gets a tenth of the usual time.
    let duration = Duration::from_secs(options.seconds.into()) / 10;
    let mut worst_ratio: f64 = 0.0;
    for (method, path) in ROUTES {
        let bodies = if method == "POST" {
            &BODIES[..]
        } else {
            &[("none", 0)][..]
        };
        for &(body_name, fields) in bodies {
            let body = if method == "POST" {
                Bytes::from(wrong_credentials(fields))
            } else {
                Bytes::new()
            };
            let idle_ms = median_ms(&mut reader, duration).await?;
            let stop = Arc::new(AtomicBool::new(false));
            let (flooded, stopped) = (anonymous.clone(), stop.clone());
            let flooding = spawn_blocking(move || flood(&flooded, method, path, &body, &stopped));
            sleep(WARM_UP).await;
            let flooded_ms = median_ms(&mut reader, duration).await;
            stop.store(true, Ordering::Relaxed);
            let (flood_per_s, flooded_ms) = (flooding.await??, flooded_ms?);
            let ratio = flooded_ms / idle_ms;
            log_progress(format!("{method} {path}, {body_name}: {ratio:.2} ×"));
            worst_ratio = worst_ratio.max(ratio);
            table.row([
                format!("`{method} {path}`"),
                body_name.to_owned(),
                thousands(flood_per_s),
                thousands(idle_ms),
                thousands(flooded_ms),
                thousands(ratio),
            ]);
        }
    }
    table.verdict(
        &format!(
            "a get takes at most {RATIO_MAX} × its idle latency while {FLOOD_CLIENTS} clients flood any route"
        ),
        format!("{} × at the worst", thousands(worst_ratio)),
        worst_ratio <= RATIO_MAX,
    );
    let elections = cluster.client().status().await?.term - first_term;
    table.verdict("no election", elections, elections == 0);
    Ok(Section::new(vec![table]))
}

async fn median_ms(reader: &mut impl Driver, duration: Duration) -> Result<f64, BenchmarkError> {
    let (until, mut latencies_ms) = (Instant::now() + duration, Vec::new());
    while latencies_ms.is_empty() || Instant::now() < until {
        let began = Instant::now();
        reader.perform(0).await?;
        latencies_ms.push(began.elapsed().as_secs_f64() * 1_000.0);
    }
    Ok(Spread::of(latencies_ms).median())
}

/// Sends requests until `stop` is set, and returns their rate per second. The flood has a thread of its own, so
/// that the measured client never waits for it inside this process.
fn flood(
    target: &Target,
    method: &'static str,
    path: &'static str,
    body: &Bytes,
    stop: &Arc<AtomicBool>,
) -> Result<f64, BenchmarkError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    Ok(runtime.block_on(async {
        let (began, mut clients) = (Instant::now(), JoinSet::new());
        for _ in 0..FLOOD_CLIENTS {
            let (mut connection, body, stop) = (Connection::new(target.clone()), body.clone(), stop.clone());
            clients.spawn(async move {
                let mut sent = 0_u32;
                while !stop.load(Ordering::Relaxed) {
                    let request = Request::builder().method(method).uri(path);
                    let request = request.header("content-type", "application/json");
                    // Errors are expected: the node closes a connection whose body it does not want.
                    drop(connection.send(request, body.clone()).await);
                    sent += 1;
                }
                sent
            });
        }
        let sent: u32 = clients.join_all().await.into_iter().sum();
        f64::from(sent) / began.elapsed().as_secs_f64()
    }))
}
