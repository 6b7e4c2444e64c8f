//! The user's editor, and the private directory of the file that it edits.

use conclave_cli_io::{CliError, output::Format};
use conclave_platform::{is_in_memory, is_signal_ignored, shared_memory_directory};
use conclave_types::random::random_bytes;
use rustix::process::Signal;
use std::{
    env,
    fs::{self, DirBuilder, File},
    io::{self, Read, Write},
    os::unix::{
        fs::{DirBuilderExt, OpenOptionsExt},
        process::CommandExt,
    },
    path::{self, Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};
use zeroize::Zeroizing;

pub(crate) const FILE_BYTES_MAX: usize = 16 << 20;

/// Removes the directory when its standard input closes, so also after SIGKILL. The second attempt is for an editor that
/// writes a recovery file while the first one runs.
const REMOVER: &str = r#"trap '' HUP INT QUIT TERM; echo; read -r line
    command -p rm -rf -- "$1" || { command -p sleep 1; command -p rm -rf -- "$1"; }"#;

/// A file in a directory that is removed however this process ends, together with the editor's swap and backup files.
pub(crate) struct Editor {
    directory: PathBuf,
    file: PathBuf,
    remover: Child,
    /// Whether Ctrl-C ends this process. While the editor runs, it is the editor's key.
    is_interruptible: Arc<AtomicBool>,
}

impl Editor {
    pub(crate) fn new(file_name: &str, content: &[u8], format: Format) -> Result<Self, CliError> {
        let name = format!("conclave-edit-{:016x}", u64::from_be_bytes(random_bytes()));
        let directory = path::absolute(parent_directory(format))?.join(name);
        let mut remover = Command::new("/bin/sh");
        remover
            .args(["-c", REMOVER, "sh"])
            .arg(&directory)
            .process_group(0);
        let mut editor = Self {
            remover: remover
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .stderr(Stdio::null())
                .spawn()?,
            file: directory.join(file_name),
            directory,
            is_interruptible: Arc::new(AtomicBool::new(true)),
        };
        // Its first line means that it ignores signals.
        if let Some(mut output) = editor.remover.stdout.take() {
            output.read_exact(&mut [0])?;
        }
        for signal in [Signal::INT, Signal::QUIT]
            .into_iter()
            .filter(|signal| !is_signal_ignored(*signal))
        {
            signal_hook::flag::register_conditional_default(
                signal.as_raw(),
                Arc::clone(&editor.is_interruptible),
            )?;
        }
        DirBuilder::new().mode(0o700).create(&editor.directory)?;
        File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&editor.file)?
            .write_all(content)?;
        Ok(editor)
    }

    /// Runs the editor, and returns what it saved.
    pub(crate) fn run(&self) -> Result<Zeroizing<Vec<u8>>, CliError> {
        let mut variables = ["VISUAL", "EDITOR"]
            .into_iter()
            .filter_map(|name| env::var(name).ok());
        let program = variables
            .find(|program| !program.trim().is_empty())
            .unwrap_or_else(|| "vi".to_owned());
        let mut command = Command::new("/bin/sh");
        command.args(["-c", &format!("trap : INT QUIT; {program} \"$@\""), "sh"]);
        command
            .args(private_options(&program, &self.directory))
            .arg(&self.file);
        self.is_interruptible.store(false, Ordering::SeqCst);
        let status = command.status();
        self.is_interruptible.store(true, Ordering::SeqCst);
        let status = status?;
        if !status.success() {
            return Err(CliError::Other(format!(
                "nothing was written, because `{program}` failed ({status})"
            )));
        }
        self.read()
            .map_err(|error| CliError::Invalid(format!("cannot read the edited file: {error}")))
    }

    fn read(&self) -> io::Result<Zeroizing<Vec<u8>>> {
        let mut file = File::open(&self.file)?;
        let length = usize::try_from(file.metadata()?.len())
            .ok()
            .filter(|&length| length <= FILE_BYTES_MAX);
        let length =
            length.ok_or_else(|| io::Error::other(format!("it has more than {FILE_BYTES_MAX} bytes")))?;
        let mut content = Zeroizing::new(vec![0; length]);
        file.read_exact(&mut content)?;
        Ok(content)
    }
}

impl Drop for Editor {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.directory);
        // Waiting closes its standard input.
        let _ = self.remover.wait();
    }
}

fn parent_directory(format: Format) -> PathBuf {
    let runtime_directory = env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from);
    let candidates = runtime_directory
        .into_iter()
        .chain(shared_memory_directory().map(Path::to_owned));
    let is_writable = |path: &Path| rustix::fs::access(path, rustix::fs::Access::WRITE_OK).is_ok();
    candidates
        .chain([env::temp_dir()])
        .find(|path| is_in_memory(path) && is_writable(path))
        .unwrap_or_else(|| {
            format.warn("there is no directory in memory, so the values are on disk until the command ends");
            env::temp_dir()
        })
}

/// The options that keep an editor from writing swap, backup, undo and history files outside the directory.
fn private_options(program: &str, directory: &Path) -> Vec<String> {
    // `vi` and `editor` are usually links.
    let name = program.split_whitespace().next().unwrap_or_default();
    let search_path = env::var_os("PATH").unwrap_or_default();
    let path = env::split_paths(&search_path).find_map(|directory| directory.join(name).canonicalize().ok());
    let path = path.unwrap_or_else(|| name.into());
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let options: &[&str] = match name.split(['.', '-']).next().unwrap_or_default() {
        "vim" | "nvim" | "gvim" | "mvim" => {
            &["-n", "-i", "NONE", "-c", "set nobackup nowritebackup noundofile"]
        }
        "emacs" => &["--eval", "(setq make-backup-files nil auto-save-default nil)"],
        "nano" => return vec![format!("--backupdir={}", directory.display())],
        _ => &[],
    };
    options.iter().map(|&option| option.to_owned()).collect()
}
