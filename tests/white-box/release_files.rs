//! The files that go into a release agree on its version, and the scripts that collect them work.

use conclave_testkit::{programs::assert_succeeded, repository};
use std::{fs, process::Command};

const VERSION: &str = env!("CARGO_PKG_VERSION");

#[test]
fn every_file_that_sets_the_version_has_the_workspaces() {
    for (file, expected) in [
        (
            "deployment/helm/conclave/Chart.yaml",
            format!("\nversion: {VERSION}\n"),
        ),
        (
            "deployment/helm/conclave/Chart.yaml",
            format!("\nappVersion: \"{VERSION}\"\n"),
        ),
        ("Dockerfile", format!("image.version=\"{VERSION}\"")),
        ("docs/upgrade.md", format!("\n| {VERSION} |")),
    ] {
        assert!(read(file).contains(&expected), "{file} lacks {expected:?}");
    }
    let changelog = read("deployment/debian/changelog");
    assert!(
        changelog.starts_with(&format!("conclave ({VERSION}-1) ")),
        "{changelog}"
    );
}

#[test]
fn file_names_and_image_tags_in_the_manual_have_the_workspaces_version() {
    let pages = fs::read_dir(repository().join("docs")).expect("the manual");
    let pages = pages.map(|page| format!("docs/{}", page.expect("a page").file_name().display()));
    let others = ["README.md", "CONTRIBUTING.md", "docker-compose.yml"].map(str::to_owned);
    let mut count = 0;
    for file in pages.filter(|page| page.ends_with(".md")).chain(others) {
        for version in named_versions(&read(&file)) {
            assert_eq!(version, VERSION, "{file}");
            count += 1;
        }
    }
    assert!(count > 0, "no page names a version");
}

#[test]
fn versions_are_found_in_names() {
    let text =
        "conclave_1.2.3-1_amd64.deb conclave-client-1.2.4-linux x/conclave:1.2.5. conclave-0 conclave:8200";
    assert_eq!(named_versions(text), ["1.2.3", "1.2.4", "1.2.5"]);
}

/// A link that the script cannot follow would otherwise fail only at the end of a release's build.
#[test]
fn the_manual_can_be_packaged() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut script = Command::new(repository().join("scripts/write-docs"));
    let output = script.arg(directory.path()).output().expect("the script runs");
    assert!(output.status.success(), "{output:?}");
    assert!(directory.path().join("upgrade.md").is_file());
}

/// `tests/compose.sh` skips the stages of the Dockerfile that compile.
#[test]
fn the_empty_workspace_has_the_same_dependencies() {
    let directory = tempfile::tempdir().expect("a directory");
    let workspace = directory.path().join("workspace");
    let mut script = Command::new(repository().join("scripts/write-empty-workspace"));
    assert_succeeded("the script", &script.arg(&workspace).output().expect("it runs"));
    let [empty, real] = [workspace.as_path(), repository()].map(|root| {
        let mut cargo = Command::new(env!("CARGO"));
        cargo.args(["tree", "--locked", "--offline", "--format={lib} {f}"]);
        assert_succeeded("cargo", &cargo.current_dir(root).output().expect("it runs"))
    });
    assert_eq!(empty, real);
}

#[test]
fn the_distribution_profile_optimizes_every_crate() {
    assert!(!read(".cargo/config.toml").contains("[profile"));
    let manifest = read("Cargo.toml");
    assert!(manifest.contains("[profile.distribution]\ninherits = \"release\"\n"));
    let tables = manifest
        .split("\n[")
        .filter(|table| !table.starts_with("profile.dev"));
    for table in tables {
        assert!(
            !table.contains("opt-level = 0") && !table.contains("opt-level = 1"),
            "{table}"
        );
    }
}

/// The versions in the names of packages, archives and images.
fn named_versions(text: &str) -> Vec<&str> {
    let prefixes = ["conclave_", "conclave-", "conclave-client-", "conclave:"];
    let rests = prefixes.into_iter().flat_map(|prefix| text.split(prefix).skip(1));
    let numbers = rests.filter_map(|rest| {
        rest.split(|letter: char| !letter.is_ascii_digit() && letter != '.')
            .next()
    });
    let numbers = numbers.map(|number| number.trim_end_matches('.'));
    numbers.filter(|number| number.split('.').count() == 3).collect()
}

fn read(file: &str) -> String {
    fs::read_to_string(repository().join(file)).expect(file)
}
