//! Bundles `console/` with Node.js into `OUT_DIR`, and generates the table of its files.
//!
//! If that fails, for example because Node.js is missing, it warns and embeds a page that says how to add the console. With
//! `CONCLAVE_REQUIRE_CONSOLE=1` it fails instead.

use std::{
    env,
    fmt::Write,
    fs, io,
    path::{Path, PathBuf},
    process::Command,
};

const REQUIRE_VARIABLE: &str = "CONCLAVE_REQUIRE_CONSOLE";
/// The paths in the repository on which the bundle depends.
const INPUTS: [&str; 8] = [
    "console/build.mjs",
    "console/package.json",
    "console/package-lock.json",
    "console/src",
    "console/tsconfig.json",
    "docs/troubleshooting.md",
    "scripts/build-console",
    "scripts/installers/common.sh",
];

fn main() -> io::Result<()> {
    let directory = |name| PathBuf::from(env::var_os(name).expect("cargo sets this variable"));
    let (repository, out) = (
        directory("CARGO_MANIFEST_DIR").join("../../.."),
        directory("OUT_DIR"),
    );
    // Relative paths, so that checkouts which share a target directory each watch their own files.
    for input in INPUTS {
        println!("cargo::rerun-if-changed=../../../{input}");
    }
    let bundle = out.join("bundle");
    let mut table = String::from("&[\n");
    match build_bundle(&repository, &bundle) {
        Ok(()) => add_files(&bundle, "", &mut table)?,
        Err(reason) if env::var_os(REQUIRE_VARIABLE).is_some_and(|value| value == "1") => {
            eprintln!("cannot build the web console:\n{reason}");
            std::process::exit(1);
        }
        Err(reason) => {
            println!(
                "cargo::warning=this build has no web console; install Node.js 18 or later with npm, and build again"
            );
            for line in reason.lines().filter(|line| !line.trim().is_empty()).take(20) {
                println!("cargo::warning={line}");
            }
            // Try again once Node.js may be there: on another `PATH`, or after `make` has installed the npm packages.
            println!("cargo::rerun-if-changed=../../../console");
            println!("cargo::rerun-if-env-changed=PATH");
            println!("cargo::rerun-if-env-changed={REQUIRE_VARIABLE}");
        }
    }
    fs::write(out.join("files.rs"), table + "]\n")
}

fn build_bundle(repository: &Path, bundle: &Path) -> Result<(), String> {
    if bundle.exists() {
        fs::remove_dir_all(bundle).map_err(|error| format!("{}: {error}", bundle.display()))?;
    }
    let script = repository.join("scripts/build-console");
    let output = Command::new(&script).arg(bundle).output();
    let output = output.map_err(|error| format!("{}: {error}", script.display()))?;
    if output.status.success() && bundle.join("index.html").exists() {
        return Ok(());
    }
    Err(String::from_utf8_lossy(&output.stderr).into_owned())
}

/// Adds a row for each file below `directory`, whose path in the bundle is `prefix`.
fn add_files(directory: &Path, prefix: &str, table: &mut String) -> io::Result<()> {
    let mut paths = fs::read_dir(directory)?
        .map(|entry| Ok(entry?.path()))
        .collect::<io::Result<Vec<_>>>()?;
    paths.sort();
    for path in paths {
        let name = format!(
            "{prefix}{}",
            path.file_name().unwrap_or_default().to_string_lossy()
        );
        if path.is_dir() {
            add_files(&path, &format!("{name}/"), table)?;
        } else {
            let _ = writeln!(table, "    ({name:?}, include_bytes!({path:?})),");
        }
    }
    Ok(())
}
