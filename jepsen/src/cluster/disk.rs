//! A separate file system for each node, so that a fault can fill it: an ext4 image on a loop device. It is
//! mounted in the harness's private mount namespace (see [`enter_private_mounts`]), so it disappears when the
//! harness and its nodes exit.

use crate::HarnessError;
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use std::{
    fs::{self, File},
    io,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::Command,
};

/// More than a node needs in a run, including the deleted files that the fault layer retains. The image is
/// sparse.
const DISK_BYTES: u64 = 16 << 30;
const FILLER: &str = "filler";
/// The environment variable that is set once this process has a private mount namespace.
const PRIVATE_MOUNTS_VARIABLE: &str = "CONCLAVE_JEPSEN_PRIVATE_MOUNTS";

/// Re-executes this program in a private mount namespace. Returns only in the re-executed process.
///
/// # Errors
/// Fails without root, or if util-linux's `unshare` is missing.
pub fn enter_private_mounts() -> Result<(), HarnessError> {
    if std::env::var_os(PRIVATE_MOUNTS_VARIABLE).is_some() {
        return Ok(());
    }
    if !rustix::process::geteuid().is_root() {
        return Err(HarnessError(
            "network namespaces and mounts need root: run this as root, or with sudo".to_owned(),
        ));
    }
    let program =
        std::env::current_exe().map_err(|error| HarnessError::with_context("this program", error))?;
    let error = Command::new("unshare")
        .args(["--mount", "--propagation", "private"])
        .arg(program)
        .args(std::env::args_os().skip(1))
        .env(PRIVATE_MOUNTS_VARIABLE, "1")
        .exec();
    Err(HarnessError::with_context("unshare", error))
}

/// Returns the free bytes of the file system that holds a directory.
pub fn free_bytes(folder: &Path) -> io::Result<u64> {
    let figures = statvfs(folder)?;
    Ok(figures.f_bavail * figures.f_frsize)
}

/// A mounted file system. Dropping it unmounts it and leaves the image.
pub(super) struct Disk {
    mounted_at: PathBuf,
}

impl Disk {
    /// Creates a file system in a new image and mounts it at a new directory.
    pub(super) fn create(image: &Path, at: &Path) -> Result<Self, HarnessError> {
        let about = |error: io::Error| HarnessError::with_context(image.display(), error);
        fs::create_dir_all(image.parent().unwrap_or(at)).map_err(about)?;
        let file = File::create(image).map_err(about)?;
        file.set_len(DISK_BYTES).map_err(about)?;
        fs::create_dir_all(at).map_err(|error| HarnessError::with_context(at.display(), error))?;
        // Reserve no blocks for root, so that all free space is available to the node.
        run(Command::new("mkfs.ext4").args(["-q", "-F", "-m", "0"]).arg(image))?;
        // `discard` returns freed blocks to the host's disk.
        run(Command::new("mount")
            .args(["-o", "loop,discard"])
            .arg(image)
            .arg(at))?;
        Ok(Self {
            mounted_at: at.to_owned(),
        })
    }

    /// Fills the file system until at most `leave_bytes` are free.
    pub(super) fn fill(&self, leave_bytes: u64) -> Result<(), HarnessError> {
        let about = |error: io::Error| HarnessError::with_context(self.mounted_at.display(), error);
        let free_bytes = free_bytes(&self.mounted_at).map_err(about)?;
        if free_bytes > leave_bytes {
            let filler = File::create(self.mounted_at.join(FILLER)).map_err(about)?;
            fallocate(filler, FallocateFlags::empty(), 0, free_bytes - leave_bytes)
                .map_err(|error| about(error.into()))?;
        }
        Ok(())
    }

    /// Frees the space that `fill` took.
    pub(super) fn empty(&self) -> Result<(), HarnessError> {
        match fs::remove_file(self.mounted_at.join(FILLER)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(HarnessError::with_context(self.mounted_at.display(), error))
            }
            _ => Ok(()),
        }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // Unmount lazily, because a node that was just killed may not have exited yet.
        let _ = run(Command::new("umount").arg("--lazy").arg(&self.mounted_at));
    }
}

fn run(command: &mut Command) -> Result<(), HarnessError> {
    let name = command.get_program().to_string_lossy().into_owned();
    let output = command
        .output()
        .map_err(|error| HarnessError::with_context(&name, error))?;
    if output.status.success() {
        Ok(())
    } else {
        Err(HarnessError::with_context(
            name,
            String::from_utf8_lossy(&output.stderr).trim(),
        ))
    }
}
