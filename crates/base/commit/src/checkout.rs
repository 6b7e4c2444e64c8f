//! Reads the commit of a Git checkout, and finds the files that change when that result does.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

/// The compiler reads each watched file into memory.
const WATCHED_BYTES_MAX: u64 = 16 << 20;

pub(crate) struct Checkout {
    pub(crate) hash: String,
    /// Whether a file differs from the commit, or is neither tracked nor ignored.
    pub(crate) is_modified: bool,
    /// Absolute paths. All exist, because Cargo would rebuild every time for a missing file.
    pub(crate) watched_files: Vec<String>,
}

impl Checkout {
    /// Returns `None` unless `root` is the top of a checkout. The commit of an enclosing repository is another project's.
    pub(crate) fn read(root: &Path) -> Option<Self> {
        if !git(root, &["rev-parse", "--show-prefix"])?.is_empty() {
            return None;
        }
        let hash = git(root, &["rev-parse", "--verify", "HEAD"])?;
        let status = git(
            root,
            &[
                "status",
                "--porcelain",
                "-z",
                "--no-renames",
                "--untracked-files=all",
            ],
        )?;
        let mut files = files_of_head(root);
        if !status.is_empty() {
            // Git rewrites the index when it restores a deleted file.
            files.extend(oldest_modified_file(root, &status).or_else(|| git_file(root, "index")));
        }
        let files = files.iter().map(|file| file.to_str().map(str::to_owned));
        Some(Self {
            hash,
            is_modified: !status.is_empty(),
            watched_files: files.collect::<Option<_>>()?,
        })
    }
}

/// The files of which one changes whenever `HEAD` resolves to a new commit.
fn files_of_head(root: &Path) -> Vec<PathBuf> {
    let branch = git(root, &["symbolic-ref", "--quiet", "HEAD"]);
    // A packed branch has no file, and the reftable format has no reflog file either. The index is the last resort,
    // because `git status` also rewrites it.
    let position = branch.map(|branch| {
        let names = [branch.as_str(), "logs/HEAD", "index"];
        names.into_iter().find_map(|name| git_file(root, name))
    });
    let files = [
        git_file(root, "HEAD"),
        git_file(root, "reftable/tables.list"),
        position.flatten(),
    ];
    files.into_iter().flatten().collect()
}

/// The checkout stays modified at least until this file changes. The oldest is the least likely to be edited again.
///
/// Unmodified files are not watched. An edit that affects the binary recompiles its `main.rs` anyway, and after any other edit
/// the binary is still that of the commit.
fn oldest_modified_file(root: &Path, status: &str) -> Option<PathBuf> {
    let files = status.split('\0').filter_map(|entry| {
        let file = root.join(entry.get("XY ".len()..)?);
        let metadata = file.metadata().ok()?;
        (metadata.is_file() && metadata.len() <= WATCHED_BYTES_MAX)
            .then_some((metadata.modified().ok()?, file))
    });
    files.min().map(|(_, file)| file)
}

/// The path of one of Git's files, if it exists. A linked worktree has some of its own, and shares the others.
fn git_file(root: &Path, name: &str) -> Option<PathBuf> {
    let file = root.join(git(root, &["rev-parse", "--git-path", name])?);
    file.is_file().then_some(file)
}

fn git(root: &Path, arguments: &[&str]) -> Option<String> {
    let mut command = Command::new("git");
    // Otherwise `git status` rewrites the index, and the next build would not be fresh.
    command
        .arg("--no-optional-locks")
        .args(arguments)
        .current_dir(root);
    // In a Git hook, these name the hook's repository.
    for variable in ["GIT_DIR", "GIT_COMMON_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE"] {
        command.env_remove(variable);
    }
    let output = command.output().ok().filter(|output| output.status.success())?;
    Some(
        String::from_utf8_lossy(&output.stdout)
            .trim_end_matches('\n')
            .to_owned(),
    )
}
