//! Building and running the Go modules in `tests/interop`, which test Conclave with third-party code.

use crate::{programs::assert_succeeded, skip};
use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Output},
};

/// A Go module that the installed Go can build.
pub struct GoModule(PathBuf);

/// Major, minor and patch version.
pub type GoVersion = [u32; 3];

impl GoModule {
    /// Finds the module in `tests/interop/NAME`. If Go is missing or too old, skips the test about `what` and
    /// returns `None`.
    pub fn find(name: &str, what: &str) -> Option<Self> {
        let folder = crate::repository().join("tests/interop").join(name);
        let module = fs::read_to_string(folder.join("go.mod")).expect("the module exists");
        // An older Go would download the required toolchain, and there may be no network.
        let required_version = version_in(
            module
                .lines()
                .find(|line| line.starts_with("go "))
                .unwrap_or_default(),
        );
        let required_version = required_version.expect("go.mod names a version of Go");
        let needs = format!("{what}: it needs Go {}", format_version(required_version));
        match installed_version() {
            Some(version) if version >= required_version => return Some(Self(folder)),
            Some(version) => skip(&format!(
                "{needs} or later, but {} is installed",
                format_version(version)
            )),
            None => skip(&format!("{needs} or later, but Go is not installed")),
        }
        None
    }

    /// Compiles the module's tests into one binary and returns its path. `arguments` are passed to `go test`.
    pub fn compile_tests(&self, name: &str, arguments: &[&str]) -> PathBuf {
        let program = crate::build_cache().join(name);
        // Renamed into place, because another test may be running or compiling the same program.
        let directory = tempfile::tempdir_in(crate::build_cache()).expect("a temporary directory");
        let new_program = directory.path().join(name);
        let mut command = Command::new("go");
        command
            .args(["test", "-c", "-o"])
            .arg(&new_program)
            .args(arguments);
        let compiled = command.current_dir(&self.0).output().expect("go runs");
        let stderr = String::from_utf8_lossy(&compiled.stderr);
        assert!(compiled.status.success(), "{name} does not compile:\n{stderr}");
        fs::rename(new_program, &program).expect("the program is renamed into place");
        program
    }

    /// Compiles the module's command into the file `program`.
    pub fn compile(&self, program: &Path) {
        let mut command = Command::new("go");
        command
            .args(["build", "-buildvcs=false", "-o"])
            .arg(program)
            .current_dir(&self.0);
        assert_succeeded("go build", &command.output().expect("go runs"));
    }

    /// Runs `go` in the module, with the environment variables of `environment`.
    pub async fn go(&self, environment: &Command, arguments: &[&str]) -> Output {
        let mut command = Command::new("go");
        command.args(arguments).current_dir(&self.0);
        for (name, value) in environment.get_envs() {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        tokio::task::spawn_blocking(move || command.output())
            .await
            .expect("the task finishes")
            .expect("go runs")
    }
}

fn installed_version() -> Option<GoVersion> {
    let output = Command::new("go").args(["env", "GOVERSION"]).output().ok()?;
    version_in(&String::from_utf8(output.stdout).ok()?)
}

/// Parses versions such as `go1.25.5`, `go 1.25.5` and `go1.26rc1`.
pub fn version_in(text: &str) -> Option<GoVersion> {
    let text = text.trim().strip_prefix("go")?.trim_start();
    let digits = |part: &str| {
        let end = part.find(|c: char| !c.is_ascii_digit()).unwrap_or(part.len());
        part[..end].parse().ok()
    };
    let mut parts = text.split('.');
    Some([
        digits(parts.next()?)?,
        digits(parts.next()?)?,
        parts.next().and_then(digits).unwrap_or(0),
    ])
}

fn format_version([major, minor, patch]: GoVersion) -> String {
    format!("{major}.{minor}.{patch}")
}
