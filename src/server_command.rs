//! `conclave server`: sets up the runtimes and runs one node.

use crate::{
    node::{self, ConfigSource, RunError},
    reexec::reexec,
};
use clap::Args;
use conclave_cli::{CliError, config::ConfigOptions};
use conclave_process::telemetry;
use rustix::process::{Pid, Signal, getppid, set_parent_process_death_signal};
use std::{num::NonZero, thread::available_parallelism, time::Duration};
use tokio::runtime::{Builder, Runtime};

const LOG_TARGET: &str = "conclave::command::server";

/// Unoptimized handlers, as in `make dev`, have large stack frames. Only the pages that are used take memory.
const STACK_BYTES: usize = 8 << 20;

/// Run a node
///
/// SIGTERM or SIGINT shuts it down gracefully. SIGHUP reloads certificates, grants and the seal key.
#[derive(Args, Debug)]
pub(crate) struct Server {
    #[command(flatten)]
    source: ConfigOptions,
    /// Scan all stored data first, fetch corrupt audit files from other members, and start only if the data is
    /// intact. Also works on a data directory that was marked as corrupt
    #[arg(long)]
    rescan: bool,
    /// Exit when the parent process, which must have this ID, exits
    #[arg(long, value_name = "PID", hide = true)]
    exit_with_parent: Option<i32>,
}

impl Server {
    pub(crate) fn run(self) -> Result<(), CliError> {
        if let Some(parent) = self.exit_with_parent {
            exit_with_parent(parent)?;
        }
        let overrides = self.source.overrides();
        let source = ConfigSource {
            path: self.source.file,
            overrides,
        };
        let cores = available_parallelism().map_or(1, NonZero::get);
        // A Raft round is a chain of short tasks, and idle workers are woken for each. A small host cannot afford that.
        let raft = runtime(
            Builder::new_multi_thread().worker_threads((cores / 2).clamp(1, 4)),
            "raft-worker",
        )?;
        let requests = runtime(&mut Builder::new_multi_thread(), "request-worker")?;
        let result = requests.block_on(node::run_with_raft_on(raft.handle().clone(), source, self.rescan));
        // A blocked thread must not keep the process alive after the node has stopped.
        requests.shutdown_timeout(Duration::from_secs(1));
        raft.shutdown_timeout(Duration::from_secs(1));
        result.map_err(|error| match error {
            RunError::Configuration { .. } => CliError::Invalid(error.to_string()),
            // The disk is known to be outdated, so the node can rejoin without an operator.
            RunError::Reverted(reason) => restart(&reason),
            _ => CliError::Other(error.to_string()),
        })
    }
}

fn runtime(builder: &mut Builder, thread_name: &'static str) -> Result<Runtime, CliError> {
    let build_result = builder
        .thread_name(thread_name)
        .thread_stack_size(STACK_BYTES)
        .enable_all()
        .build();
    build_result.map_err(|error| CliError::Other(format!("cannot start the {thread_name} threads: {error}")))
}

/// Re-executes this binary with the same arguments. Returns only if that fails.
fn restart(reason: &str) -> CliError {
    tracing::warn!(target: LOG_TARGET, reason, "restarting as a new incarnation");
    telemetry::flush_before_exit();
    let error = reexec();
    CliError::Other(format!("{reason}; restarting failed: {error}"))
}

fn exit_with_parent(parent: i32) -> Result<(), CliError> {
    set_parent_process_death_signal(Some(Signal::TERM))
        .map_err(|error| CliError::Other(format!("cannot watch the parent process: {error}")))?;
    // The parent may have exited before the signal was set up.
    if getppid() != Pid::from_raw(parent) {
        return Err(CliError::Other("the parent process has exited".into()));
    }
    Ok(())
}
