//! Replaces this process with a new run of the same binary.

use std::{env, io, os::unix::process::CommandExt, process::Command};

/// Executes this binary again with the same arguments. Returns only if that fails.
pub(crate) fn reexec() -> io::Error {
    let mut command = match env::current_exe() {
        Ok(program) => Command::new(program),
        Err(error) => return io::Error::new(error.kind(), format!("the binary was not found: {error}")),
    };
    let mut arguments = env::args_os();
    if let Some(name) = arguments.next() {
        command.arg0(name);
    }
    command.args(arguments).exec()
}
