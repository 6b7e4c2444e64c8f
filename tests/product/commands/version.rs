//! `conclave version`, in the full binary and in the client for laptops.

use conclave_testkit::{BINARY, repository};
use serde_json::Value;
use std::{path::Path, process::Command};

const VERSION: &str = env!("CARGO_PKG_VERSION");

#[test]
fn both_binaries_print_their_commit_and_keep_the_released_output() {
    let full = Path::new(*BINARY);
    for program in [full, &crate::commands::laptop::client()] {
        let run = |arguments: &[&str]| {
            let output = Command::new(program).args(arguments).output().expect("it runs");
            assert!(output.status.success(), "{output:?}");
            String::from_utf8(output.stdout).expect("text")
        };
        assert_eq!(run(&["--version"]), format!("conclave {VERSION}\n"));

        let json: Value = serde_json::from_str(&run(&["version", "--json"])).expect("JSON");
        assert_eq!(json["version"], VERSION);
        let commit = match (json["commit"].as_str(), json["modified"].as_bool()) {
            (Some(hash), Some(false)) => format!("{hash:.12}"),
            (Some(hash), Some(true)) => format!("{hash:.12}, modified"),
            (None, None) if !repository().join(".git").exists() => "unknown".to_owned(),
            _ => panic!("a build in a checkout knows its commit: {json}"),
        };
        let is_optimized = json["optimized"].as_bool().expect("a Boolean");
        // Cargo's directory tells the profile. An installed binary can have either.
        for (directory, expected) in [("debug", false), ("release", true), ("distribution", true)] {
            if program.with_file_name("").ends_with(directory) {
                assert_eq!(is_optimized, expected);
            }
        }
        let suffix = if is_optimized { "" } else { ", unoptimized build" };
        assert_eq!(
            run(&["version"]),
            format!("conclave {VERSION} (commit {commit}){suffix}\n")
        );
    }
}
