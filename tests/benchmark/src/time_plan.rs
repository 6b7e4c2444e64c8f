//! The steps of a run, in their order, and how long each should take on two cores with the distribution build.

use crate::options::{Options, Part};
use std::time::Duration;

/// The time to resume a cluster, find its leader and sync the disk, in seconds.
const TURN_OVERHEAD_S: f64 = 0.3;
/// The time to start a group's clusters, in seconds.
const START_S: f64 = 10.0;
/// An idle round lasts this many times `--seconds`, because CPU time is counted in ticks of 10 ms.
pub(crate) const IDLE_ROUND_FACTOR: u32 = 3;

/// One step. A step that measures has the name of its section in the report.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Step {
    pub name: &'static str,
    pub duration: Duration,
}

/// Returns the steps that the options select. The million secrets come first, because their time varies most,
/// and later steps can make up for a delay.
pub(crate) fn steps(options: &Options) -> Vec<Step> {
    let all = [
        many_secrets(options),
        steady_state(options),
        vault_api(options),
        separate(options),
    ];
    let is_selected = |parts: &[Part]| parts.iter().any(|part| options.is_selected(*part));
    let selected = all
        .into_iter()
        .flatten()
        .filter(|(_, parts, _)| is_selected(parts));
    let step = |(name, _, seconds): Estimate| Step {
        name,
        duration: Duration::from_secs(seconds.ceil() as u64),
    };
    selected.map(step).collect()
}

/// A step's name, the parts that need it, and its duration in seconds.
type Estimate = (&'static str, &'static [Part], f64);

/// Returns the seconds of `--rounds` times this many turns.
fn turns_s(options: &Options, turns: usize, round_s: u32) -> f64 {
    turns as f64 * f64::from(options.rounds) * (f64::from(round_s) * 1.1 + TURN_OVERHEAD_S)
}

/// Returns the seconds that reading takes to fill what remains of an audit log after some puts.
fn audit_fill_s(options: &Options, puts: f64) -> f64 {
    (f64::from(options.audit_mib) * 3_500.0 - puts).max(0.0) / 6_000.0
}

fn many_secrets(options: &Options) -> Vec<Estimate> {
    let (secrets, lead_in_s) = (f64::from(options.secrets), f64::from(options.lead_in_seconds));
    let builds = 1 + usize::from(options.setup.many_secrets_baseline().is_some());
    let load_s = secrets / 3_300.0 + audit_fill_s(options, secrets);
    let turns_s = |turns| turns_s(options, turns, options.steady_seconds);
    let (parts, round_s) = (&[Part::Many], f64::from(options.seconds));
    vec![
        (
            "many-fill",
            parts,
            START_S + builds as f64 * load_s + audit_fill_s(options, 0.0),
        ),
        ("many-puts", parts, lead_in_s + turns_s(4 * (builds + 1))),
        (
            "many-gets",
            parts,
            lead_in_s + turns_s(4) + self::turns_s(options, 2, options.seconds),
        ),
        ("many-memory", parts, 2.0 * round_s),
        ("many-stalls", parts, 20.0 + 6.0 * round_s + secrets / 7_000.0),
        ("many-restart", parts, 10.0 + secrets / 100_000.0),
        ("many-wiped", parts, 10.0 + 5.0 * round_s + secrets / 15_000.0),
    ]
}

fn steady_state(options: &Options) -> Vec<Estimate> {
    let (secrets, lead_in_s) = (
        f64::from(options.setup.in_use),
        f64::from(options.lead_in_seconds),
    );
    let builds = 1 + usize::from(options.setup.baseline.is_some());
    let etcds = 1 + usize::from(options.setup.second_etcd().is_some());
    let load_s = secrets / 350.0 + audit_fill_s(options, 14.0 * secrets);
    let turns_s = |turns| turns_s(options, turns, options.steady_seconds);
    let full_load_s = lead_in_s + turns_s(3 * (builds + etcds));
    let half_lead_in_s = if options.is_selected(Part::Put) {
        0.0
    } else {
        lead_in_s
    };
    let other_loads = options.other_clients.len() * (builds + etcds);
    vec![
        (
            "steady-fill",
            &[Part::Get, Part::RepeatedGet, Part::Put, Part::Half],
            START_S + builds as f64 * load_s + etcds as f64 * secrets / 2_000.0,
        ),
        ("get", &[Part::Get], full_load_s),
        ("put", &[Part::Put], full_load_s),
        (
            "half",
            &[Part::Half],
            half_lead_in_s + turns_s(4) + 4.5 * f64::from(options.steady_seconds),
        ),
        (
            "other-clients",
            if other_loads == 0 {
                &[]
            } else {
                &[Part::Get, Part::Put]
            },
            turns_s(2 * other_loads),
        ),
        (
            "repeated-get",
            &[Part::RepeatedGet],
            lead_in_s / 3.0 + 2.0 * turns_s(4).max(lead_in_s),
        ),
    ]
}

fn vault_api(options: &Options) -> Vec<Estimate> {
    use Part::{Database, Get, IdentityTokens, Login, Pki, Put, Ssh, Transit};
    if options.setup.vault.is_none() {
        return Vec::new();
    }
    let workload_s = turns_s(options, 2, options.seconds);
    let load_s = f64::from(options.vault_secrets) / 17.0 + audit_fill_s(options, 0.0);
    vec![
        (
            "vault-start",
            &[Put, Get, Login, Transit, Pki, Ssh, IdentityTokens, Database],
            3.0 * START_S,
        ),
        ("vault-fill", &[Put, Get, Login], load_s),
        (
            "token-put",
            &[Put],
            f64::from(options.lead_in_seconds) + workload_s,
        ),
        ("token-get", &[Get], workload_s),
        ("login", &[Login], workload_s),
        ("transit", &[Transit], 3.0 + 3.0 * workload_s),
        ("pki", &[Pki], 2.0 + workload_s),
        ("ssh", &[Ssh], 2.0 + workload_s),
        ("identity-tokens", &[IdentityTokens], 3.0 + workload_s),
        ("database", &[Database], 5.0 + workload_s),
    ]
}

/// The steps that have clusters of their own.
fn separate(options: &Options) -> Vec<Estimate> {
    let turns_s = |turns| turns_s(options, turns, options.seconds);
    let (rounds, kills) = (f64::from(options.rounds), f64::from(options.kills));
    let load_s = |count: u32, per_second: f64| START_S / 2.0 + f64::from(count) / per_second;
    let secrets_s = load_s(options.setup.in_use, 3_000.0);
    // The time to open all streams, or to create their tokens.
    let fleet_s = f64::from(options.watchers) / 1_000.0;
    vec![
        ("import", &[Part::Import], load_s(options.import_secrets, 300.0)),
        ("poll", &[Part::Poll], secrets_s + turns_s(2)),
        (
            "watchers",
            &[Part::Watchers],
            2.0 * START_S + 3.0 * fleet_s + 2.0 * rounds * (fleet_s + 3.0) + turns_s(4),
        ),
        (
            "idle",
            &[Part::Idle],
            START_S + (1.0 + rounds) * f64::from(IDLE_ROUND_FACTOR * options.seconds),
        ),
        ("leader-killed", &[Part::LeaderKilled], START_S + 12.0 * kills),
        (
            "rolling-restart",
            &[Part::RollingRestart],
            START_S / 2.0 + 12.0 * rounds,
        ),
        ("flood", &[Part::Flood], START_S + turns_s(30)),
        ("scaleway", &[Part::Scaleway], 2.0 * secrets_s + turns_s(2)),
        ("openbao", &[Part::OpenBao], 20.0 * secrets_s + turns_s(6)),
        (
            "transit-audit",
            &[Part::TransitAudit],
            30.0 + 60.0 * f64::from(options.transit_minutes),
        ),
        (
            "pki-many",
            &[Part::PkiMany],
            30.0 + load_s(options.certificates, 1_000.0) + turns_s(3),
        ),
        (
            "database-many",
            &[Part::DatabaseMany],
            230.0 + load_s(options.leases, 400.0) + 12.0 * kills + turns_s(2),
        ),
        ("syncs", &[Part::Syncs], 60.0 + 4.0 * secrets_s),
        (
            "disk",
            &[Part::Disk],
            50.0 + load_s(options.disk_secrets, 1_000.0),
        ),
        (
            "list",
            &[Part::List],
            (1.0 + rounds) * load_s(options.disk_secrets, 3_000.0),
        ),
        (
            "machines",
            &[Part::Machines],
            120.0 + load_s(options.machines, 700.0) + turns_s(4),
        ),
        (
            "streams",
            &[Part::Streams],
            secrets_s + 20.0 * rounds + turns_s(2),
        ),
        ("year", &[Part::Year], 30.0 + load_s(options.records, 1_000.0)),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::tests::run_options;

    const PROGRAMS: [&str; 8] = [
        "--baseline",
        "a",
        "--older-baseline",
        "b",
        "--newer-etcd",
        "c",
        "--vault",
        "d",
    ];

    fn names(arguments: &[&str]) -> Vec<&'static str> {
        steps(&run_options(arguments))
            .iter()
            .map(|step| step.name)
            .collect()
    }

    #[test]
    fn the_default_run_is_planned_for_less_than_an_hour() {
        let total: Duration = steps(&run_options(&PROGRAMS))
            .iter()
            .map(|step| step.duration)
            .sum();
        assert!(total <= Duration::from_secs(55 * 60), "{total:?}");
    }

    #[test]
    fn a_part_brings_the_steps_that_prepare_it() {
        assert_eq!(names(&["--only", "half,year"]), ["steady-fill", "half", "year"]);
        assert_eq!(names(&["--only", "ssh", "--vault", "d"]), ["vault-start", "ssh"]);
        assert!(!names(&[]).contains(&"year") && names(&["--all"]).contains(&"year"));
        assert!(names(&["--openbao", "e"]).contains(&"openbao") && !names(&["--all"]).contains(&"openbao"));
    }

    #[test]
    fn the_report_has_markers_for_every_step_that_measures() {
        let document = include_str!("../../../docs/dev/benchmark-report.md");
        let steps = names(&[&PROGRAMS[..], &["--all", "--openbao", "e"]].concat());
        let measuring = steps
            .into_iter()
            .filter(|name| !name.ends_with("-fill") && !name.ends_with("-start"));
        let mut expected: Vec<&str> = measuring.chain(["summary", "machine", "run", "hour"]).collect();
        let mut markers = crate::markers::names(document);
        expected.sort_unstable();
        markers.sort_unstable();
        assert_eq!(markers, expected);
    }
}
