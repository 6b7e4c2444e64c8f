//! Machines that join: how many a second, and how many keys are made for them; how long any node still serves one that was
//! deleted; and what a hundred thousand of them take in memory: `conclave-benchmark run --only machines`

use super::{
    many::Memory,
    rates::{HEADINGS, row},
};
use crate::{
    Failure,
    measure::{Rounds, Spread, plan, round, thousands},
    options::Options,
    peers::{Cluster, Conclave, Joiner, MACHINES_TAG, Machine, ServesVault, Tailnet, spread_over},
    progress::say,
    report::{Section, Table},
};
use conclave_load::{Connection, Plan, Progress, Target, run as drive};
use serde_json::json;
use std::{sync::Arc, time::Duration};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

/// More than are made here.
const SETTINGS: [(&str, &str); 2] = [("limits.api_keys", "10000000"), ("limits.devices", "10000000")];
/// How often a machine is deleted.
const TRIES: usize = 100;
/// What it reads.
const SECRET: &str = "bench/read-by-machines";
/// `cluster.staleness_bound_ms`'s default, with time to answer.
const BOUND: Duration = Duration::from_millis(2_250);
/// More clients join than measure, for nothing is learnt meanwhile.
const JOINERS: u32 = 256;
/// For what a node does a moment after the load has ended.
const SETTLING: Duration = Duration::from_secs(10);

pub async fn run(options: &Options) -> Result<Section, Failure> {
    let (program, folder) = (
        options.setup.conclave()?,
        options.setup.folder.join("conclave-machines"),
    );
    let mut cluster = Conclave::start(&program, &folder, &SETTINGS).await?;
    cluster.client().put(SECRET, b"value").await?;
    cluster.grant(MACHINES_TAG, &["get"]).await?;
    let tailnet = Tailnet::make(&cluster).await?;
    let auth_key = tailnet.auth_key(&cluster).await?;
    let deleted = deleted(&cluster, &tailnet, &auth_key).await?;
    let rates = rates(options, &cluster, &tailnet, &auth_key).await?;
    drop(cluster);
    Ok(Section::new(
        "machines",
        vec![rates, deleted, memory(options).await?],
    ))
}

async fn rates(
    options: &Options,
    cluster: &Conclave,
    tailnet: &Tailnet,
    auth_key: &Arc<str>,
) -> Result<Table, Failure> {
    let (mut made, mut joined) = (Rounds::default(), Rounds::default());
    let clients = options.setup.clients;
    for _ in 0..options.rounds {
        let (leader, servers) = cluster.leading().await?;
        let makers = (0..clients).map(|_| tailnet.key_maker(&leader)).collect();
        made.push(round(plan(None, options.seconds), makers, &servers).await?);
        let joiners = (0..clients).map(|_| Joiner::new(&leader, auth_key)).collect();
        joined.push(round(plan(None, options.seconds), joiners, &servers).await?);
    }
    let mut table = Table::new(&HEADINGS);
    for (what, rounds) in [("keys made", &made), ("machines joined", &joined)] {
        table.row(row(
            &format!("{what}, {clients} clients at the leader"),
            "conclave",
            rounds,
        ));
    }
    table.remark(
        "Each machine makes a key pair and a certificate request: that is the generator's processor time.",
    );
    Ok(table)
}

/// What a machine still got of one node after its deletion was answered.
struct Served {
    gets_ms: f64,
    polls_ms: f64,
}

async fn deleted(cluster: &Conclave, tailnet: &Tailnet, auth_key: &Arc<str>) -> Result<Table, Failure> {
    let (leader, _) = cluster.leading().await?;
    let mut joiner = Joiner::new(&leader, auth_key);
    let (mut gets_ms, mut polls_ms) = (Vec::new(), Vec::new());
    for number in 0..TRIES {
        let machine = joiner.machine(&cluster.settings(), cluster.path()).await?;
        // One node after the other is told.
        let mut teller = Connection::new(cluster.target(number % cluster.len()).clone());
        for served in served_after_deletion(&machine, tailnet, &mut teller).await? {
            gets_ms.push(served.gets_ms);
            polls_ms.push(served.polls_ms);
        }
        if number % 10 == 9 {
            say(format!("conclave: {} machines deleted", number + 1));
        }
    }
    let mut table = Table::new(&[
        "a machine that was deleted",
        "tries",
        "served last by any node, ms after the answer",
    ]);
    let (gets, polls) = (Spread::of(gets_ms).most(), Spread::of(polls_ms).most());
    table.row(["gets".to_owned(), TRIES.to_string(), thousands(gets)]);
    table.row(["unchanged polls".to_owned(), TRIES.to_string(), thousands(polls)]);
    table.verdict(
        "no get after the answer",
        format!("{} ms", thousands(gets)),
        gets <= 0.0,
    );
    table.verdict(
        "no poll more than 2,000 ms after it",
        format!("{} ms", thousands(polls)),
        polls <= 2_000.0,
    );
    Ok(table)
}

/// Calls every node all the time, on connections that are open, until each refuses.
async fn served_after_deletion(
    machine: &Machine,
    tailnet: &Tailnet,
    teller: &mut Connection,
) -> Result<Vec<Served>, Failure> {
    let mut callers = JoinSet::new();
    for target in &machine.targets {
        for is_poll in [false, true] {
            let calling = last_served(Connection::new(target.clone()), is_poll);
            callers.spawn(async move { (is_poll, calling.await) });
        }
    }
    // Each has been served some times by then.
    sleep(Duration::from_millis(100)).await;
    tailnet.delete(teller, machine).await?;
    let answered = Instant::now();
    let mut served = Vec::new();
    let ended = timeout(BOUND * 4, async {
        while let Some(caller) = callers.join_next().await {
            let (is_poll, last) = caller?;
            let after = last?.saturating_duration_since(answered).as_secs_f64() * 1_000.0;
            let none = 0.0;
            served.push(match is_poll {
                true => Served {
                    gets_ms: none,
                    polls_ms: after,
                },
                false => Served {
                    gets_ms: after,
                    polls_ms: none,
                },
            });
        }
        Ok::<_, Failure>(())
    });
    ended
        .await
        .map_err(|_| "a machine that was deleted is served on")??;
    Ok(served)
}

/// When the last call began that was served.
async fn last_served(mut connection: Connection, is_poll: bool) -> Result<Instant, String> {
    let body = match is_poll {
        true => json!({ "Name": SECRET, "Version": 1, "UpdateIfChanged": true }),
        false => json!({ "Name": SECRET }),
    };
    let mut last = None;
    loop {
        let began = Instant::now();
        let (status, answer) = connection.post("/api/get", body.to_string().into()).await?;
        match (status.as_u16(), last) {
            (200 | 304, _) => last = Some(began),
            (403, Some(last)) => return Ok(last),
            _ => return Err(format!("{status}: {}", String::from_utf8_lossy(&answer))),
        }
    }
}

async fn memory(options: &Options) -> Result<Table, Failure> {
    let (program, folder) = (
        options.setup.conclave()?,
        options.setup.folder.join("conclave-machines"),
    );
    let cluster = Conclave::start(&program, &folder, &SETTINGS).await?;
    let auth_key = Tailnet::make(&cluster).await?.auth_key(&cluster).await?;
    let empty = Memory::of(&cluster).await?;
    let count = u64::from(options.machines);
    say(format!("conclave: {count} machines join"));
    let nodes: Vec<usize> = (0..cluster.len()).collect();
    let target = |node: usize| -> &Target { cluster.target(node) };
    let joiners = spread_over(&nodes, JOINERS).map(|node| Joiner::new(target(node), &auth_key));
    let began = Instant::now();
    let joined = drive(Plan::of_operations(count), joiners.collect(), Progress::default()).await;
    if let Some((reason, times)) = joined.reasons().iter().next() {
        return Err(format!("{times} machines did not join: {reason}").into());
    }
    let took = began.elapsed();
    sleep(SETTLING).await;
    let full = Memory::of(&cluster).await?;
    let mut table = Table::new(&[
        "memory of a node, leader first",
        "resident MiB",
        "of that in no file, MiB",
    ]);
    for (when, memory) in [("empty".to_owned(), &empty), (format!("{count} machines"), &full)] {
        table.row([when, memory.resident(), memory.anonymous()]);
    }
    table.remark(format!(
        "They joined within {:.0} s, at all three nodes.",
        took.as_secs_f64()
    ));
    Ok(table)
}
