//! Gives a node mimalloc's limit on objects in arenas, however the binary was built.
//!
//! `.cargo/config.toml` compiles the limit in, and says why it is needed. `cargo install --git` does not read that file,
//! and a builder's own `CFLAGS` replace its value. mimalloc also reads the limit from the environment, but only before
//! `main`, so such a binary executes itself once more with the variable set.

use crate::reexec::reexec;
use conclave_cli::CliError;
use std::env;

const COMPILER_FLAG: &str = "-DMI_DEFAULT_ARENA_MAX_OBJECT_SIZE=";
const VARIABLE: &str = "MIMALLOC_ARENA_MAX_OBJECT_SIZE";
const LIMIT_KIB: u32 = 256;

/// Replaces this process with one that has the limit, unless the build or the environment has set one. Call it before
/// any thread is started or any input is read.
pub fn ensure_arena_limit() -> Result<(), CliError> {
    if has_limit(option_env!("CFLAGS"), env::var_os(VARIABLE).is_some()) {
        return Ok(());
    }
    let limit = format!("{LIMIT_KIB}KiB");
    let error = reexec(&[(VARIABLE, limit.as_str())]);
    Err(CliError::Other(format!(
        "cannot restart with the allocator's settings: {error}; set {VARIABLE}={limit} and start again"
    )))
}

fn has_limit(compiler_flags: Option<&str>, variable_is_set: bool) -> bool {
    variable_is_set || compiler_flags.is_some_and(|flags| flags.contains(COMPILER_FLAG))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_build_configuration_sets_the_same_limit() {
        let configuration = include_str!("../.cargo/config.toml");
        assert!(configuration.contains(&format!("CFLAGS = \"{COMPILER_FLAG}{LIMIT_KIB}\"")));
    }

    #[test]
    fn only_a_process_without_a_limit_restarts() {
        assert!(!has_limit(None, false));
        assert!(!has_limit(Some("-O2"), false));
        assert!(has_limit(Some(&format!("-O2 {COMPILER_FLAG}512")), false));
        // The restarted process has the variable, so it does not restart again.
        assert!(has_limit(None, true));
    }
}
