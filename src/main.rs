//! The entry point of the `conclave` binary. See [`CommandLine`].

use conclave::command::CommandLine;
use mimalloc::MiMalloc;
use std::process::ExitCode;

/// mimalloc uses about 12% less CPU per put or get than glibc's allocator. RocksDB allocates through it too.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

fn main() -> ExitCode {
    conclave_cli_portable::version::set_commit(conclave_commit::commit!());
    CommandLine::run_process()
}
