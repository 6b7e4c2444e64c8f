//! The table of rates, latencies and costs that most benchmarks use.

use super::workload::Load;
use crate::{
    measure::{Rounds, thousands},
    options::Options,
};

/// The headings of a table that is built with [`row`].
pub(super) const HEADINGS: [&str; 9] = [
    "work",
    "program",
    "per second",
    "CPU µs per operation: servers, leader first; generator",
    "median ms",
    "p99 ms",
    "p99.9 ms",
    "written to disk per operation, all nodes, bytes",
    "errors",
];

/// Formats one program's results as a table row.
pub(super) fn row(work: &str, program: &str, rounds: &Rounds) -> [String; 9] {
    let generator_us = thousands(rounds.spread(|round| round.client_us).median());
    let written_bytes = rounds.written_bytes().map(|bytes| thousands(bytes.median()));
    [
        work.to_owned(),
        program.to_owned(),
        rounds.per_second().to_string(),
        format!("{}; {generator_us}", rounds.server_us()),
        rounds.latency_ms(0.5).to_string(),
        rounds.latency_ms(0.99).to_string(),
        rounds.latency_ms(0.999).to_string(),
        written_bytes.unwrap_or_else(|| "unknown".to_owned()),
        rounds.errors().to_string(),
    ]
}

/// Returns a closed-loop load, which runs at maximum throughput.
pub(super) fn load(options: &Options) -> Load {
    Load {
        clients: options.setup.clients,
        per_second: None,
        seconds: options.seconds,
    }
}
