//! Puts and gets in the steady state: the audit log is at its size limit, so it is pruned as fast as it
//! grows, and each secret has its ten versions, so each put destroys the oldest.
//!
//! | module | purpose |
//! |---|---|
//! | `audit_log` | starts a cluster with an audit log limit, and fills the log |
//! | `contender` | a Conclave or etcd cluster, loaded with data |
//! | `comparison` | interleaved rounds of several contenders, and their tables |
//! | `full_load` | puts and gets at the maximum throughput |
//! | `half_load` | latency at half of the maximum throughput |
//! | `repeated_gets` | gets from a mount that counts repeated reads |
//! | `two_builds` | the quick comparison of two `conclave` binaries |
//! | `training` | the load for BOLT's profile |

mod audit_log;
mod comparison;
mod contender;
mod full_load;
mod half_load;
mod repeated_gets;
mod training;
mod two_builds;

pub(super) use audit_log::{fill_audit_log, start_with_audit_limit};
pub(super) use training::train;
pub(super) use two_builds::compare_builds;

use super::{default_secrets, etcd_caveat, workload::Load};
use crate::{
    BenchmarkError,
    options::{Options, Part},
    peers::pause,
    runner::Runner,
};
use comparison::Contest;
use conclave_load::Workload;
use contender::{Case, Contender, DataSet, Role};
use std::path::Path;

/// The number of versions that a KV secret retains by default.
pub(super) const VERSIONS: u32 = 10;

/// The loaded clusters. The current build is between the two that it is compared with most, so that their
/// rounds are adjacent.
struct Clusters {
    data: DataSet,
    contenders: Vec<Contender>,
}

/// Runs the selected benchmarks. Those without a lead-in follow one that defers at least as much work.
pub(super) async fn run(runner: &Runner<'_>) {
    let Some(clusters) = runner.step("steady-fill", Clusters::start(runner)).await else {
        return;
    };
    runner
        .measure("get", full_load::run(runner, &clusters, Workload::Get))
        .await;
    runner
        .measure("put", full_load::run(runner, &clusters, Workload::Put))
        .await;
    runner.measure("half", half_load::run(runner, &clusters)).await;
    runner
        .measure("other-clients", full_load::other_clients(runner, &clusters))
        .await;
    // Last, because gets are no longer audited one by one after it.
    runner
        .measure("repeated-get", repeated_gets::run(runner, &clusters))
        .await;
}

impl Clusters {
    /// Loads the clusters concurrently, which uses the CPU time in which one waits for the disk, and pauses them.
    async fn start(runner: &Runner<'_>) -> Result<Self, BenchmarkError> {
        let (options, setup) = (runner.options, &runner.options.setup);
        let data = DataSet {
            secrets: default_secrets(setup),
            versions: VERSIONS,
            audit_mib: options.audit_mib,
        };
        let has_full_load = options.is_selected(Part::Get) || options.is_selected(Part::Put);
        let start = async |role, program: Option<&Path>| {
            let Some(program) = program else { return Ok(None) };
            match Contender::start(role, program, &setup.folder, &data).await {
                Err(error) if role == Role::Current => Err(error),
                result => Ok(result.map_err(|error| runner.note_failure(error)).ok()),
            }
        };
        let program = setup.conclave()?;
        let contenders: [Option<Contender>; 4] = tokio::try_join!(
            start(
                Role::Baseline,
                setup.baseline.as_deref().filter(|_| has_full_load)
            ),
            start(Role::Current, Some(&program)),
            start(Role::Etcd, Some(setup.etcd())),
            start(Role::SecondEtcd, setup.second_etcd().filter(|_| has_full_load)),
        )?
        .into();
        let contenders: Vec<Contender> = contenders.into_iter().flatten().collect();
        contenders.iter().for_each(|contender| pause(contender));
        Ok(Self { data, contenders })
    }

    /// A load on all secrets of all contenders.
    fn contest(&self, case: Case, load: Load) -> Contest<'_> {
        Contest {
            contenders: self.contenders.iter().collect(),
            case,
            secrets: &self.data.secrets,
            load,
        }
    }

    fn find(&self, role: Role) -> Result<&Contender, BenchmarkError> {
        let contender = self.contenders.iter().find(|contender| contender.role == role);
        contender.ok_or_else(|| format!("the {role:?} cluster did not start").into())
    }

    /// Returns why a ratio to etcd is not judged, if it is not.
    fn caveat(&self, options: &Options) -> Option<&'static str> {
        etcd_caveat(options, self.find(Role::Etcd).map_or("", Contender::label))
    }
}
