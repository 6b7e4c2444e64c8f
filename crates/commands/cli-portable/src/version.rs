//! `conclave version`: prints the version of this binary, and the commit that it was built from.

use super::{CliError, output::Format};
use clap::Args;
use std::sync::OnceLock;

const VERSION: &str = env!("CARGO_PKG_VERSION");
const SHORT_HASH_DIGITS: usize = 12;
/// What to do about an unoptimized build.
pub const UNOPTIMIZED_ADVICE: &str =
    "It serves fewer requests. For production, build with `make package` or `make distribution`.";

/// A commit's hash, and whether the source differed from that commit.
type Commit = (&'static str, bool);

static COMMIT: OnceLock<Commit> = OnceLock::new();

/// Print the version and the commit
///
/// The commit is followed by "modified" if the binary was built with uncommitted changes. It is "unknown" if the
/// build had neither a Git checkout nor CONCLAVE_BUILD_COMMIT. The line ends in "unoptimized build" if the binary is
/// for development. `conclave --version` prints only the version.
#[derive(Args, Debug)]
pub struct Version {}

impl Version {
    pub fn run(self, format: Format) -> Result<(), CliError> {
        let commit = COMMIT.get().copied();
        let (hash, is_modified) = commit.unzip();
        let json = serde_json::json!({
            "version": VERSION, "commit": hash, "modified": is_modified, "optimized": is_optimized(),
        });
        let suffix = if is_optimized() { "" } else { ", unoptimized build" };
        // One line, so that its second word is all that a script gets from `cut` or `awk`.
        format.print(&json, || {
            format!("conclave {VERSION} (commit {}){suffix}", describe(commit))
        })
    }
}

/// Stores the result of `conclave_commit::commit!()`. Only `main` calls that macro, so that no library changes with the commit.
pub fn set_commit(commit: Option<Commit>) {
    if let Some(commit) = commit {
        COMMIT.get_or_init(|| commit);
    }
}

/// Whether this binary was compiled with full optimization, for speed or for size.
pub fn is_optimized() -> bool {
    !matches!(env!("CONCLAVE_OPT_LEVEL"), "0" | "1")
}

fn describe(commit: Option<Commit>) -> String {
    match commit {
        Some((hash, false)) => format!("{hash:.SHORT_HASH_DIGITS$}"),
        Some((hash, true)) => format!("{hash:.SHORT_HASH_DIGITS$}, modified"),
        None => "unknown".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_modified_or_unknown_commit_is_marked() {
        assert_eq!(describe(Some(("0123456789abcdef", false))), "0123456789ab");
        assert_eq!(describe(Some(("0123456", true))), "0123456, modified");
        assert_eq!(describe(None), "unknown");
    }
}
