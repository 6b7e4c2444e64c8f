//! Starts the program: in place of this process, or as its child.
//!
//! A child has to do two things between fork and exec: request a signal for when its supervisor dies, and put its own process
//! ID into the paths of the files. Running code there needs `unsafe`, so the supervisor starts this binary again as the
//! *launcher*, which does both and then execs the program:
//!
//! ```text
//! conclave-launcher SUPERVISOR_PID VARIABLE=DESCRIPTOR,… PROGRAM ARGUMENT…
//! ```

use super::{
    mask::{self, Mask},
    memory_files::{MemoryFiles, descriptor_path},
    values::{ValueMap, Values},
};
use crate::{CliError, output::Format};
use conclave_platform::{exec_limit_bytes, own_executable, terminate_with_parent};
use rustix::process::{Pid, getppid};
use std::{
    collections::BTreeMap,
    ffi::{OsStr, OsString},
    io,
    os::{
        fd::RawFd,
        unix::{ffi::OsStrExt, process::CommandExt},
    },
    path::PathBuf,
    process::{self, Command},
};

const LAUNCHER_NAME: &str = "conclave-launcher";
/// Room for what is added to the arguments and the environment later, such as the paths of the files.
const RESERVE_BYTES: usize = 4096;

/// A command line, and the variables that it inherits.
pub(super) struct Program {
    pub name: OsString,
    pub arguments: Vec<OsString>,
    pub inherited: BTreeMap<OsString, OsString>,
    /// Whether secrets are hidden in its output, which needs the supervisor.
    pub is_masked: bool,
}

impl Program {
    /// Checks the system's limit on the arguments and the environment together. With `--watch`, the error of `exec`
    /// would come only after the running program was stopped.
    pub(super) fn check_size(&self, variables: &ValueMap) -> Result<(), CliError> {
        let limit_bytes = exec_limit_bytes();
        let arguments = self.arguments.iter().map(|argument| argument.len());
        let inherited_sizes = self.inherited.iter();
        let inherited_sizes = inherited_sizes.map(|(name, value)| name.len() + 1 + value.len());
        let added_sizes = variables.iter().map(|(name, value)| name.len() + 1 + value.len());
        let strings = arguments.chain(inherited_sizes).chain(added_sizes);
        // Each string also has a NUL byte and a pointer.
        let total_bytes = strings.map(|bytes| bytes + 1 + size_of::<usize>()).sum::<usize>() + RESERVE_BYTES;
        if total_bytes as u64 <= limit_bytes {
            return Ok(());
        }
        Err(CliError::Invalid(format!(
            "the environment would have {total_bytes} bytes, and this host allows {limit_bytes}; pass the largest \
             secrets with --file instead"
        )))
    }

    /// Checks that `--mask` can hide these values.
    pub(super) fn check_mask(&self, values: &Values) -> Result<(), CliError> {
        if self.is_masked {
            mask::check_size(values)?;
        }
        Ok(())
    }

    /// Replaces this process with the program. If that fails, the process exits with a shell's exit code.
    pub(super) fn exec(
        &self,
        variables: &ValueMap,
        files: &MemoryFiles,
        format: Format,
    ) -> Result<(), CliError> {
        let paths = file_paths(files.descriptors())?;
        let mut command = self.command(&self.name, variables);
        let error = command.args(&self.arguments).envs(paths).exec();
        exit_after_failed_exec(&self.name, &error, format)
    }

    /// Starts the program as a child, which the caller must reap. Call it on the main thread, because the child gets SIGTERM
    /// when the calling thread exits.
    pub(super) fn spawn(
        &self,
        variables: &ValueMap,
        files: &MemoryFiles,
        mask: Option<&Mask>,
    ) -> Result<Pid, CliError> {
        let descriptors: Vec<String> = files
            .descriptors()
            .map(|(variable, descriptor)| format!("{variable}={descriptor}"))
            .collect();
        let launcher = own_executable()?;
        let mut command = self.command(launcher.as_os_str(), variables);
        command
            .arg0(LAUNCHER_NAME)
            .envs(files.named_paths())
            .args([process::id().to_string(), descriptors.join(",")])
            .arg(&self.name)
            .args(&self.arguments);
        mask.map_or(Ok(()), |mask| mask.redirect(&mut command))
            .and_then(|()| command.spawn())
            .map(|child| Pid::from_child(&child))
            .map_err(|error| {
                let (name, launcher) = (self.name.display(), launcher.display());
                CliError::Other(format!("cannot start {name} through {launcher}: {error}"))
            })
    }

    fn command(&self, executable: &OsStr, variables: &ValueMap) -> Command {
        let mut command = Command::new(executable);
        command.env_clear().envs(&self.inherited);
        for (name, value) in variables {
            command.env(name, OsStr::from_bytes(value));
        }
        command
    }
}

/// If `conclave run --watch` started this process as its launcher, execs the program and never returns. Call it before anything
/// changes the process's limits.
pub fn exec_if_launcher(arguments: &[OsString]) {
    let [executable_name, supervisor, descriptors, name, arguments @ ..] = arguments else {
        return;
    };
    if executable_name != LAUNCHER_NAME {
        return;
    }
    let error = match prepare_launch(&supervisor.to_string_lossy(), &descriptors.to_string_lossy()) {
        Ok(paths) => Command::new(name).args(arguments).envs(paths).exec(),
        Err(error) => error,
    };
    exit_after_failed_exec(name, &error, Format::Text)
}

/// Ties this process's life to the supervisor's, and returns the variables that hold the files' paths.
fn prepare_launch(supervisor: &str, descriptors: &str) -> io::Result<Vec<(String, PathBuf)>> {
    terminate_with_parent()?;
    // No signal comes if the supervisor died before that call.
    if Pid::as_raw(getppid()).to_string() != supervisor {
        return Err(io::Error::other("the supervisor has exited"));
    }
    let descriptors = descriptors.split(',').filter_map(|entry| {
        let (variable, descriptor) = entry.split_once('=')?;
        Some((variable, descriptor.parse::<RawFd>().ok()?))
    });
    file_paths(descriptors).map_err(|error| io::Error::other(error.to_string()))
}

fn file_paths<'a>(
    descriptors: impl Iterator<Item = (&'a str, RawFd)>,
) -> Result<Vec<(String, PathBuf)>, CliError> {
    descriptors
        .map(|(variable, descriptor)| descriptor_path(descriptor).map(|path| (variable.to_owned(), path)))
        .collect()
}

/// Exits as shells and `env` do: with 127 if the program does not exist, and otherwise with 126.
fn exit_after_failed_exec(name: &OsStr, error: &io::Error, format: Format) -> ! {
    let message = format!("cannot run {}: {error}", name.display());
    format.print_stderr(&match format {
        Format::Text => format!("conclave: {message}"),
        Format::Json => serde_json::json!({"error": {"code": "failed", "message": message}}).to_string(),
    });
    process::exit(match error.kind() {
        io::ErrorKind::NotFound => 127,
        _ => 126,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeroize::Zeroizing;

    #[test]
    fn an_environment_above_the_limit_is_rejected() {
        let program = Program {
            name: "true".into(),
            arguments: Vec::new(),
            inherited: BTreeMap::new(),
            is_masked: false,
        };
        let variables = |count: usize| -> ValueMap {
            let entry = |index| (format!("V{index}"), Zeroizing::new(vec![b'x'; 100_000]));
            (0..count).map(entry).collect()
        };
        assert!(program.check_size(&variables(1)).is_ok());
        assert!(program.check_size(&variables(64)).is_err());
    }
}
