//! Puts and gets in the steady state: the audit log is at its size limit, so it is pruned as fast as it
//! grows, and each secret has its ten versions, so each put destroys the oldest.
//!
//! | module | purpose |
//! |---|---|
//! | `audit_log` | starts a cluster with an audit log limit, and fills the log |
//! | `contender` | a cluster of any compared program, loaded with data |
//! | `schedule` | the unmeasured load before Conclave's rounds, and the pause after them |
//! | `comparison` | interleaved rounds of several contenders, and their tables |
//! | `full_load` | the "put" and "get" sections |
//! | `half_load` | latency at half of the maximum throughput |
//! | `two_builds` | the quick comparison of two `conclave` binaries |
//! | `training` | the load for BOLT's profile |

mod audit_log;
mod comparison;
mod contender;
mod full_load;
mod half_load;
mod schedule;
mod training;
mod two_builds;

pub(super) use audit_log::{fill_audit_log, start_with_audit_limit};
pub(super) use schedule::lead_in;
pub(super) use training::train;
pub(super) use two_builds::compare_builds;

use super::default_secrets;
use crate::{
    BenchmarkError,
    options::{Options, Part},
    report::Report,
};
use conclave_load::Workload;
use contender::{Contender, DataSet, Role};
use schedule::Schedule;

/// The number of versions that a KV secret retains by default.
const VERSIONS: u32 = 10;

/// Runs the selected benchmarks, and writes each section as it finishes.
pub(super) async fn run(options: &Options, report: &Report<'_>) -> Result<(), BenchmarkError> {
    let data = DataSet {
        secrets: default_secrets(&options.setup),
        versions: VERSIONS,
        audit_mib: options.audit_mib,
    };
    let contenders = start_contenders(options, &data).await?;
    let mut schedule = Schedule::default();
    for (part, kind) in [(Part::Get, Workload::Get), (Part::Put, Workload::Put)] {
        if options.is_selected(part) {
            report.write(&full_load::run(options, &data, &contenders, &mut schedule, kind).await?)?;
        }
    }
    if options.is_selected(Part::Half) {
        report.write(&half_load::run(options, &data, &contenders, &mut schedule).await?)?;
    }
    // The data takes gigabytes, which later benchmarks need.
    for contender in contenders {
        contender.delete().await?;
    }
    Ok(())
}

/// Starts and loads the clusters. The current build is between the two that it is compared with most, so that
/// their rounds are adjacent.
async fn start_contenders(options: &Options, data: &DataSet) -> Result<Vec<Contender>, BenchmarkError> {
    let setup = &options.setup;
    let has_full_load = options.is_selected(Part::Get) || options.is_selected(Part::Put);
    let programs = [
        (Role::Baseline, setup.baseline.clone()),
        (Role::Current, Some(setup.conclave()?)),
        (Role::Etcd, Some(setup.etcd.clone())),
        (
            Role::NewerEtcd,
            setup.newer_etcd.clone().filter(|_| has_full_load),
        ),
        (Role::Vault, setup.vault.clone().filter(|_| has_full_load)),
    ];
    let mut contenders = Vec::new();
    for (role, program) in programs {
        if let Some(program) = program {
            contenders.push(Contender::start(role, &program, &setup.folder, data).await?);
        }
    }
    Ok(contenders)
}
