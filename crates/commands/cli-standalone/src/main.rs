//! The entry point of the `conclave-client` binary, which is installed as `conclave`.

use std::process::ExitCode;

fn main() -> ExitCode {
    conclave_cli_portable::version::set_commit(conclave_commit::commit!());
    conclave_cli_standalone::run_process()
}
