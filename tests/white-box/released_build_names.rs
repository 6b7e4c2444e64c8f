//! The released names of Makefile targets, variables and scripts still work.

use conclave_testkit::repository;
use std::process::Command;

/// The commands that `make` would run for a target.
fn dry_run(target: &str, environment: &[(&str, &str)]) -> String {
    let mut make = Command::new("make");
    make.args(["--dry-run", target]).current_dir(repository());
    for inherited in ["MAKEFLAGS", "CONCLAVE_STRESS_SECONDS", "CONCLAVE_HAMMER_SECONDS"] {
        make.env_remove(inherited);
    }
    let output = make
        .envs(environment.iter().copied())
        .output()
        .expect("make runs");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn make_needs_installs_the_dependencies() {
    let commands = dry_run("needs", &[]);
    assert!(commands.contains("scripts/install-build-deps"), "{commands}");
    assert_eq!(commands, dry_run("deps", &[]));
}

#[test]
fn the_released_variable_sets_the_stress_duration_unless_the_new_one_does() {
    let (released, new) = (("CONCLAVE_HAMMER_SECONDS", "7"), ("CONCLAVE_STRESS_SECONDS", "9"));
    for (target, default_s) in [("test-all", 20), ("stress", 60)] {
        for (environment, seconds) in [(vec![], default_s), (vec![released], 7), (vec![released, new], 9)] {
            let commands = dry_run(target, &environment);
            let expected = format!("CONCLAVE_STRESS_SECONDS={seconds} scripts/test");
            assert!(commands.contains(&expected), "{environment:?}: {commands}");
        }
    }
}

#[test]
fn released_script_names_resolve_to_the_scripts() {
    let resolve = |name: &str| {
        repository()
            .join("scripts")
            .join(name)
            .canonicalize()
            .expect(name)
    };
    for (released, current) in [
        ("install-needs", "install-build-deps"),
        ("lay-out-program", "optimize-with-bolt"),
        ("with-many-files", "with-max-open-files"),
    ] {
        assert_eq!(resolve(released), resolve(current));
    }
    for part in [
        "bench",
        "bridge",
        "compose",
        "console",
        "jepsen",
        "kubernetes",
        "monitoring",
        "package",
    ] {
        assert_eq!(
            resolve(&format!("install-{part}-needs")),
            resolve(&format!("install-{part}-deps"))
        );
    }
}
