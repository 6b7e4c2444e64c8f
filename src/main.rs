//! The one binary: see [`CommandLine`].

use conclave::command::CommandLine;
use mimalloc::MiMalloc;
use std::process::ExitCode;

/// An eighth less processor time for a put or a get than with glibc's; RocksDB takes its memory from it too.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

fn main() -> ExitCode {
    CommandLine::run_process()
}
