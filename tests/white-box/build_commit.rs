//! The commit that `crates/base/commit` gives a binary is true, and rebuilds no more than it must. Each test builds a tiny
//! package with a library and a binary, like the root package.

use conclave_testkit::repository;
use serde_json::Value;
use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Output},
};

const VARIABLE: &str = "CONCLAVE_BUILD_COMMIT";
const MANIFEST: &str = r#"
[workspace]
package = { version = "1.0.0", edition = "2024", rust-version = "1.90", license = "MIT", publish = false }
lints = {}

[package]
name = "sample"
edition = "2024"

[dependencies]
conclave-commit = { path = "crates/base/commit" }

[profile.dev]
debug = false
incremental = false
"#;

#[test]
fn a_new_commit_recompiles_only_the_binary() {
    let directory = tempfile::tempdir().expect("a directory");
    let source = Source::checkout(&directory.path().join("with space"));
    source.build();
    source.expect_head(false);

    source.commit();
    assert_eq!(source.build(), ["bin"]);
    source.expect_head(false);

    // A packed branch has no file until its next commit.
    source.git(&["pack-refs", "--all"]);
    source.build();
    source.commit();
    assert_eq!(source.build(), ["bin"]);
    source.expect_head(false);

    source.git(&["checkout", "--detach", "HEAD~"]);
    assert_eq!(source.build(), ["bin"]);
    source.expect_head(false);
}

#[test]
fn a_worktree_reports_its_own_commit_and_changes() {
    let directory = tempfile::tempdir().expect("a directory");
    let main = Source::checkout(&directory.path().join("main"));
    main.git(&["worktree", "add", "../linked"]);
    let source = Source(directory.path().join("linked"));
    source.build();
    main.commit();
    source.expect_head(false);

    source.commit();
    assert_eq!(source.build(), ["bin"]);
    source.expect_head(false);

    source.write("src/lib.rs", "// An edit.");
    source.write("notes", "An untracked file.");
    source.build();
    source.expect_head(true);
    source.git(&["checkout", "src/lib.rs"]);
    source.build();
    source.expect_head(true);
    fs::remove_file(source.0.join("notes")).expect("it is removed");
    assert_eq!(source.build(), ["bin"]);
    source.expect_head(false);
}

#[test]
fn without_a_checkout_of_its_own_only_the_variable_names_a_commit() {
    let directory = tempfile::tempdir().expect("a directory");
    let source = Source::copy(&directory.path().join("vendored"));
    source.build();
    assert_eq!(source.reported(), "None");

    let enclosing = Source(directory.path().to_owned());
    enclosing.git(&["init"]);
    enclosing.commit();
    for (value, expected) in [
        ("0123abc", r#"Some(("0123abc", false))"#),
        ("0123abc-modified", r#"Some(("0123abc", true))"#),
        ("", "None"),
    ] {
        assert!(source.cargo(Some(value)).status.success());
        assert_eq!(source.reported(), expected);
    }
    let output = source.cargo(Some("main"));
    assert!(!output.status.success());
    assert!(String::from_utf8_lossy(&output.stdout).contains("must be a commit's hash"));
}

/// The directory of the sample package.
struct Source(PathBuf);

impl Source {
    fn copy(directory: &Path) -> Self {
        let source = Self(directory.to_owned());
        for file in ["Cargo.toml", "src/lib.rs", "src/checkout.rs"] {
            let file = format!("crates/base/commit/{file}");
            source.write(
                &file,
                &fs::read_to_string(repository().join(&file)).expect("the macro"),
            );
        }
        source.write("Cargo.toml", MANIFEST);
        source.write(".gitignore", "target\nCargo.lock\n");
        source.write("src/lib.rs", "");
        let main = r#"fn main() { let commit: Option<(&str, bool)> = conclave_commit::commit!(); print!("{commit:?}") }"#;
        source.write("src/main.rs", main);
        source
    }

    fn checkout(directory: &Path) -> Self {
        let source = Self::copy(directory);
        source.git(&["init"]);
        source.commit();
        source
    }

    fn write(&self, file: &str, text: &str) {
        let path = self.0.join(file);
        fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
        fs::write(path, text).expect("it is written");
    }

    fn git(&self, arguments: &[&str]) -> String {
        let mut git = Command::new("git");
        git.env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        git.args(["-c", "user.name=Test", "-c", "user.email=test@example.org"]);
        let output = git
            .args(arguments)
            .current_dir(&self.0)
            .output()
            .expect("git runs");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    fn commit(&self) {
        self.git(&["add", "--all"]);
        // The path keeps the commits of two worktrees from being identical.
        self.git(&["commit", "--allow-empty", "--message", &self.0.to_string_lossy()]);
    }

    fn cargo(&self, commit: Option<&str>) -> Output {
        let mut cargo = Command::new(env!("CARGO"));
        cargo.args([
            "build",
            "--offline",
            "--message-format=json",
            "--target-dir=target",
        ]);
        cargo.env_remove("RUSTC_WORKSPACE_WRAPPER").env_remove(VARIABLE);
        cargo.envs(commit.map(|commit| (VARIABLE, commit)));
        cargo.current_dir(&self.0).output().expect("cargo runs")
    }

    /// Builds the package, and returns the kinds of the targets that were compiled.
    fn build(&self) -> Vec<Value> {
        let output = self.cargo(None);
        assert!(output.status.success(), "{output:?}");
        let messages = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
        let messages = messages.map(|message| message.expect("JSON"));
        let compiled = messages.filter(|message| message["fresh"] == false);
        compiled
            .map(|message| message["target"]["kind"][0].clone())
            .collect()
    }

    fn reported(&self) -> String {
        let output = Command::new(self.0.join("target/debug/sample")).output();
        String::from_utf8(output.expect("the binary runs").stdout).expect("text")
    }

    /// Checks that the binary reports `HEAD`, and that a further build has nothing to do.
    fn expect_head(&self, is_modified: bool) {
        let head = self.git(&["rev-parse", "HEAD"]);
        assert_eq!(self.reported(), format!("{:?}", Some((head, is_modified))));
        self.git(&["status"]);
        assert_eq!(self.build(), Vec::<Value>::new());
    }
}
