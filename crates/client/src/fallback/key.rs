//! The fallback's key file: an age identity, as `age-keygen` writes it.

use crate::SettingsError;
use conclave_age_file::DataKey;
use conclave_files::{durable, text};
use std::{io::ErrorKind, path::Path};
use zeroize::Zeroizing;

const KEY_START: &str = "AGE-SECRET-KEY-1";
const KEY_FILE_BYTES_MAX: u64 = 64 << 10;

/// Reads the file's only key. Comments, quotation marks and other text around it are ignored.
pub(super) fn read(path: &Path) -> Result<DataKey, SettingsError> {
    let text = text::read(path, KEY_FILE_BYTES_MAX)
        .map(Zeroizing::new)
        .map_err(|error| SettingsError(format!("cannot read the fallback key {error}")))?;
    let is_key = |word: &&str| {
        word.get(..KEY_START.len())
            .is_some_and(|start| start.eq_ignore_ascii_case(KEY_START))
    };
    let mut keys = text
        .split(['\n', '\r'])
        .filter(|line| !line.trim_start().starts_with('#'))
        .flat_map(|line| line.split(|character: char| !character.is_ascii_alphanumeric() && character != '-'))
        .filter(is_key);
    let problem = match (keys.next(), keys.next()) {
        (Some(key), None) => match DataKey::parse(key.as_bytes()) {
            Ok(key) => return Ok(key),
            Err(_) => "its key is truncated or was changed",
        },
        (Some(_), Some(_)) => "it has more than one key",
        (None, _) => "it has no key that starts with AGE-SECRET-KEY-1, as `age-keygen` writes it",
    };
    Err(SettingsError(format!("{}: {problem}", path.display())))
}

/// Writes a new key, unless the file exists.
pub(super) fn create(path: &Path) -> Result<(), SettingsError> {
    if path.exists() {
        return Ok(());
    }
    let line = Zeroizing::new([DataKey::generate().to_text().as_slice(), b"\n".as_slice()].concat());
    match durable::create_new(path, &line, 0o600) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => {
            Err(SettingsError(format!("{}: {error}", path.display())))
        }
        _ => Ok(()),
    }
}
