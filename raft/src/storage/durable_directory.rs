//! Helpers that create directories and small files durably. Syncing a file is not enough, because a power cut
//! can still lose its directory entry.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::Path,
};

/// Creates a directory if necessary, and syncs its parent. It syncs even if the directory exists, because a
/// crash may have come between the two steps. Does blocking I/O.
///
/// # Errors
/// The directory cannot be created, or its parent cannot be opened or synced.
pub fn create_directory_durably(directory: &Path) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    match directory.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => sync_directory(parent),
        _ => Ok(()),
    }
}

/// Makes a directory's entries durable. Does blocking I/O.
///
/// # Errors
/// The directory cannot be opened or synced.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

/// Atomically creates or replaces a file with mode 0600: a crash leaves either the old content or the new.
/// Does blocking I/O.
///
/// # Errors
/// The file cannot be written, or the directory cannot be synced.
pub fn replace_file(directory: &Path, name: &str, content: &[u8]) -> io::Result<()> {
    let new = directory.join(format!("{name}.new"));
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600);
    let mut file = options.open(&new)?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(&new, directory.join(name))?;
    sync_directory(directory)
}

// The released names of renamed items.
#[doc(hidden)]
pub use self::create_directory_durably as make_durable;
