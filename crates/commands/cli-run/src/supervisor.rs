//! Runs the program as a child and forwards signals to it. With `--watch`, it restarts or signals the program when a value
//! changes.

use super::{
    launch::Program,
    mask::Mask,
    memory_files::MemoryFiles,
    process_tree::ProcessTree,
    signals::{self, ReceivedSignal},
    terminal::Terminal,
    values::Values,
    watcher::Watcher,
};
use crate::{CliError, output::print_stderr};
use rustix::process::{Pid, Signal, WaitOptions, WaitStatus, getpgid, getpgrp, getpid, kill_process, wait};
use signal_hook::low_level::{emulate_default_handler, signal_name};
use std::{
    convert::Infallible,
    future,
    io::{self, Write},
    pin::pin,
    process,
    time::Duration,
};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};

/// How often a restart checks whether the old processes have exited.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a restart waits for descendants that survive SIGKILL, such as those of another user.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// What happens to the program when a value changes.
#[derive(Clone, Copy)]
pub(super) enum ChangeAction {
    Restart { stop_timeout: Duration },
    Signal(Signal),
}

/// Supervises the program until it exits, and returns its status. The files are dropped then.
pub(super) async fn supervise(
    program: &Program,
    values: Values,
    files: MemoryFiles,
    watch: Option<(Watcher<'_, '_>, ChangeAction)>,
    signals: &mut mpsc::Receiver<ReceivedSignal>,
) -> Result<WaitStatus, CliError> {
    let mut mask = program
        .is_masked
        .then(Mask::start)
        .transpose()
        .map_err(to_error)?;
    let result = run_program(program, mask.as_mut(), values, files, watch, signals).await;
    if let Some(mask) = mask
        && let Err(error) = mask.finish(interruption(signals)).await
    {
        let message = format!("cannot write the program's output: {error}");
        // The program could not see that its last writes failed.
        if result
            .as_ref()
            .is_ok_and(|status| status.exit_status() == Some(0))
        {
            return Err(CliError::Other(message));
        }
        // Standard error may be the stream that failed.
        let _ = writeln!(io::stderr(), "conclave: {message}");
    }
    result
}

async fn run_program(
    program: &Program,
    mut mask: Option<&mut Mask>,
    mut values: Values,
    mut files: MemoryFiles,
    watch: Option<(Watcher<'_, '_>, ChangeAction)>,
    signals: &mut mpsc::Receiver<ReceivedSignal>,
) -> Result<WaitStatus, CliError> {
    let tree = ProcessTree::new().map_err(to_error)?;
    let terminal = Terminal::open();
    if let Some(mask) = &mut mask {
        mask.add(&values);
    }
    files.write(&values.files)?;
    let mut child = Child::new(program.spawn(&values.variables, &files, mask.as_deref())?);
    let Some((mut watcher, action)) = watch else {
        let Err(status) = child.run_until(future::pending::<Infallible>(), signals).await;
        return Ok(status);
    };
    let name = program.name.display();
    loop {
        let new_values = match child.run_until(watcher.next_change(&values), signals).await {
            Ok(new_values) => new_values,
            Err(status) => return Ok(status),
        };
        if let Some(mask) = &mut mask {
            mask.add(&new_values);
        }
        let mut names = new_values.names_that_differ_from(&values);
        // With a signal, a template's variable reaches the program only in the file.
        if matches!(action, ChangeAction::Signal(_)) && new_values.files != values.files {
            names.retain(|name| new_values.files.contains_key(name) || !new_values.templated.contains(name));
        }
        let names = names.join(", ");
        match action {
            // The program is shutting down, and must not come back.
            _ if child.is_terminating => {}
            ChangeAction::Restart { stop_timeout } => {
                print_stderr(&format!("conclave: {names} changed; restarting {name}"));
                let taken_terminal = terminal
                    .as_ref()
                    .filter(|terminal| terminal.is_taken_by(&tree.running()));
                let status = tokio::select! {
                    status = child.stop(&tree, stop_timeout, signals) => status,
                    never = watcher.keep_leases() => match never {},
                };
                watcher.revoke_replaced();
                if let Some(terminal) = taken_terminal {
                    terminal.reclaim();
                }
                if child.is_terminating {
                    return Ok(status);
                }
                files.write(&new_values.files)?;
                child = Child::new(program.spawn(&new_values.variables, &files, mask.as_deref())?);
            }
            ChangeAction::Signal(signal) => {
                let signal_label = signal_name(signal.as_raw()).unwrap_or("the signal");
                print_stderr(&format!(
                    "conclave: {names} changed; sending {signal_label} to {name}"
                ));
                if new_values.has_stale_variables(&values) {
                    print_stderr(
                        "conclave: a running program keeps its old variables; pass the secret with --file, or omit \
                         --signal to restart the program",
                    );
                }
                files.write(&new_values.files)?;
                child.send(signal);
            }
        }
        values = new_values;
    }
}

/// Starts to catch the signals that [`supervise`] forwards.
pub(super) fn catch_signals() -> Result<mpsc::Receiver<ReceivedSignal>, CliError> {
    signals::listen().map_err(to_error)
}

/// Waits for a signal that would have ended this process if it were not caught.
pub(super) async fn interruption(signals: &mut mpsc::Receiver<ReceivedSignal>) -> Signal {
    while let Some(ReceivedSignal { signal, .. }) = signals.recv().await {
        if ![Signal::CHILD, Signal::WINCH].contains(&signal) {
            return signal;
        }
    }
    future::pending().await
}

fn to_error(error: io::Error) -> CliError {
    CliError::Other(format!("cannot supervise the program: {error}"))
}

/// One run of the program.
struct Child {
    pid: Pid,
    status: Option<WaitStatus>,
    /// Whether a user or a service manager has told it to exit.
    is_terminating: bool,
}

impl Child {
    fn new(pid: Pid) -> Self {
        Self {
            pid,
            status: None,
            is_terminating: false,
        }
    }

    /// Forwards signals until `event` completes. If the program exits first, the error is its status.
    async fn run_until<T>(
        &mut self,
        event: impl Future<Output = T>,
        signals: &mut mpsc::Receiver<ReceivedSignal>,
    ) -> Result<T, WaitStatus> {
        let mut event = pin!(event);
        loop {
            let output = tokio::select! {
                biased;
                Some(received) = signals.recv() => {
                    self.forward(received);
                    None
                }
                output = &mut event => Some(output),
            };
            self.reap();
            if let Some(status) = self.status {
                return Err(status);
            }
            if let Some(output) = output {
                return Ok(output);
            }
        }
    }

    /// Stops the program and its descendants with SIGTERM, and after the timeout with SIGKILL.
    async fn stop(
        &mut self,
        tree: &ProcessTree,
        timeout: Duration,
        signals: &mut mpsc::Receiver<ReceivedSignal>,
    ) -> WaitStatus {
        let start = Instant::now();
        let mut is_killed = false;
        self.send_to_all(tree, Signal::TERM);
        loop {
            tokio::select! {
                Some(received) = signals.recv() => {
                    // The program would exit anyway, so its exit cannot show that it took these as requests to quit.
                    self.is_terminating |= [Signal::INT, Signal::QUIT].contains(&received.signal);
                    self.forward(received);
                }
                () = sleep(STOP_POLL_INTERVAL) => {}
            }
            self.reap();
            let elapsed = start.elapsed();
            if let Some(status) = self.status
                && (tree.running().is_empty() || elapsed > timeout.saturating_add(KILL_TIMEOUT))
            {
                return status;
            }
            if elapsed >= timeout {
                if !is_killed {
                    print_stderr("conclave: the program did not exit within --stop-timeout; killing it");
                    is_killed = true;
                }
                self.send_to_all(tree, Signal::KILL);
            }
        }
    }

    fn forward(&mut self, received_signal: ReceivedSignal) {
        self.is_terminating |= received_signal.signal == Signal::TERM;
        // Many programs skip their cleanup on a second SIGINT.
        let has_received_it = received_signal.is_from_terminal && getpgid(Some(self.pid)) == Ok(getpgrp());
        if received_signal.signal != Signal::CHILD && !has_received_it {
            self.send(received_signal.signal);
        }
    }

    fn send(&self, signal: Signal) {
        // Once the program is reaped, its ID may belong to another process.
        if self.status.is_none()
            && let Err(error) = kill_process(self.pid, signal)
            && signal != Signal::KILL
        {
            print_stderr(&format!("conclave: cannot signal the program: {error}"));
        }
    }

    fn send_to_all(&self, tree: &ProcessTree, signal: Signal) {
        let pids = tree.running();
        self.send(signal);
        for pid in pids.into_iter().filter(|pid| *pid != self.pid) {
            // It may have exited since it was listed.
            let _ = kill_process(pid, signal);
        }
    }

    /// Reaps every child that has exited, including adopted orphans.
    fn reap(&mut self) {
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
            if pid == self.pid && self.status.is_none() {
                self.status = Some(status);
            }
        }
    }
}

/// Exits with the program's exit code, or dies of the signal that killed it.
pub(super) fn exit_like(status: WaitStatus) -> ! {
    let Some(signal) = status.terminating_signal() else {
        process::exit(status.exit_status().unwrap_or(1));
    };
    die_of(signal)
}

pub(super) fn die_of(signal: i32) -> ! {
    // The first process of a container cannot kill itself. It falls back to a shell's exit code, as for unknown signals.
    if !getpid().is_init() {
        let _ = emulate_default_handler(signal);
    }
    process::exit(128 + signal)
}
