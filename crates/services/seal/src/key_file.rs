//! A seal key in a file: 32 random bytes with mode 0600.
//!
//! The file is rejected if other users can read it. As for all private keys, a root-owned file may be
//! group-readable, which Kubernetes needs for non-root processes.

use super::{
    key::Key,
    provider::{ProviderError, SealProvider},
    wrapping::{unwrap, wrap},
};
use conclave_files::Exposure;
use conclave_types::seal_key;
use futures::future::{BoxFuture, FutureExt};
use rustix::fs::OFlags;
use std::{
    fs::OpenOptions,
    io::{Read, Write},
    os::unix::fs::{MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
};
use zeroize::Zeroizing;

/// A key read from a file.
pub struct KeyFile {
    key: Key,
    id: String,
}

/// Why a key file cannot be used. Every message names the file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeyFileError {
    /// The file cannot be opened, read or written.
    #[error("seal key {}: {reason}", path.display())]
    Unusable { path: PathBuf, reason: String },
    /// The file's mode gives other users access.
    #[error("seal key {}: mode {mode:04o} lets others read it; it must be 0600", path.display())]
    Exposed { path: PathBuf, mode: u32 },
    /// The file belongs to another user, who could have planted it.
    #[error("seal key {}: it is owned by user {owner}, but must be owned by this process's user ({own}) or root", path.display())]
    Foreign { path: PathBuf, owner: u32, own: u32 },
    /// The file is not exactly 32 bytes long.
    #[error("seal key {}: it must have exactly 32 bytes; {found}", path.display())]
    WrongLength { path: PathBuf, found: &'static str },
}

impl KeyFile {
    /// The size of a key file.
    pub const BYTES: usize = seal_key::BYTES;

    /// Reads a key file.
    pub fn load(path: &Path) -> Result<Self, KeyFileError> {
        let file_error = |error: std::io::Error| io_error(path, &error);
        // Opening a pipe would otherwise wait for its writer.
        let file = OpenOptions::new()
            .read(true)
            .custom_flags(OFlags::NONBLOCK.bits() as i32)
            .open(path)
            .map_err(file_error)?;
        let metadata = file.metadata().map_err(file_error)?;
        if !metadata.is_file() {
            return Err(KeyFileError::Unusable {
                path: path.to_owned(),
                reason: "not a regular file".to_owned(),
            });
        }
        if Exposure::of(&metadata) == Exposure::ToOthers {
            return Err(KeyFileError::Exposed {
                path: path.to_owned(),
                mode: metadata.mode() & 0o7777,
            });
        }
        let process_uid = rustix::process::geteuid().as_raw();
        if metadata.uid() != process_uid && metadata.uid() != 0 {
            return Err(KeyFileError::Foreign {
                path: path.to_owned(),
                owner: metadata.uid(),
                own: process_uid,
            });
        }
        // Large enough to recognize a key written as text. A fixed buffer leaves no copies through
        // reallocation.
        let mut bytes = Zeroizing::new([0_u8; 2 * Self::BYTES + 4]);
        let mut length = 0;
        let mut reader = file.take(bytes.len() as u64);
        loop {
            match reader.read(&mut bytes[length..]).map_err(file_error)? {
                0 => break,
                count => length += count,
            }
        }
        let key = Key::from_slice(&bytes[..length]).ok_or_else(|| KeyFileError::WrongLength {
            path: path.to_owned(),
            found: diagnose_wrong_length(&bytes[..length]),
        })?;
        Ok(Self::new(key))
    }

    /// Creates a key file with mode 0600 and returns the key's ID. Never overwrites a file.
    pub fn generate(path: &Path) -> Result<String, KeyFileError> {
        seal_key::generate(path).map_err(|error| io_error(path, &error))
    }

    /// Writes a new key to `output` and returns the key's ID.
    pub fn generate_into(output: &mut impl Write) -> std::io::Result<String> {
        seal_key::generate_into(output)
    }

    fn new(key: Key) -> Self {
        let id = seal_key::id(key.as_bytes());
        Self { key, id }
    }
}

impl SealProvider for KeyFile {
    fn id(&self) -> &str {
        &self.id
    }

    fn wrap<'a>(&'a self, key: &'a Key, context: &'a [u8]) -> BoxFuture<'a, Result<Vec<u8>, ProviderError>> {
        std::future::ready(Ok(wrap(&self.key, key, context))).boxed()
    }

    fn unwrap<'a>(
        &'a self,
        wrapped_key: &'a [u8],
        context: &'a [u8],
    ) -> BoxFuture<'a, Result<Key, ProviderError>> {
        let key = unwrap(&self.key, wrapped_key, context)
            .map_err(|_| ProviderError::CannotUnwrap { id: self.id.clone() });
        std::future::ready(key).boxed()
    }
}

/// Diagnoses a key file of the wrong length, and suggests how to convert it.
fn diagnose_wrong_length(bytes: &[u8]) -> &'static str {
    let text = bytes.trim_ascii();
    let has_only = |is_allowed: fn(&u8) -> bool| text.iter().all(is_allowed);
    match (bytes.len(), text.len()) {
        (0, _) => "it is empty",
        (33 | 34, _) if bytes[KeyFile::BYTES..].trim_ascii().is_empty() => {
            "it has a trailing line break; remove it: head -c 32 FILE > NEW"
        }
        (_, 64) if has_only(u8::is_ascii_hexdigit) => "it is in hexadecimal; decode it: xxd -r -p FILE > NEW",
        (_, 43 | 44) if has_only(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(byte)) => {
            "it is in base64; decode it: base64 -d FILE > NEW"
        }
        _ => "it is the wrong file, or corrupt",
    }
}

fn io_error(path: &Path, error: &std::io::Error) -> KeyFileError {
    KeyFileError::Unusable {
        path: path.to_owned(),
        reason: error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs, os::unix::fs::PermissionsExt};

    fn generated() -> (tempfile::TempDir, PathBuf) {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("seal.key");
        KeyFile::generate(&path).unwrap();
        (folder, path)
    }

    fn mode(path: &Path, mode: u32) {
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    }

    #[test]
    fn a_generated_key_is_private_and_loads() {
        let (_folder, path) = generated();
        let metadata = fs::metadata(&path).unwrap();
        assert_eq!((metadata.mode() & 0o7777, metadata.len()), (0o600, 32));
        assert_eq!(KeyFile::load(&path).unwrap().id().len(), 16);
        assert!(
            matches!(KeyFile::generate(&path), Err(KeyFileError::Unusable { .. })),
            "never replaced"
        );
    }

    #[test]
    fn a_key_that_others_can_read_is_rejected() {
        let (_folder, path) = generated();
        for exposed in [0o660, 0o604, 0o610, 0o602] {
            mode(&path, exposed);
            assert!(
                matches!(KeyFile::load(&path), Err(KeyFileError::Exposed { mode, .. }) if mode == exposed)
            );
        }
        mode(&path, 0o400);
        assert!(KeyFile::load(&path).is_ok());
        // Group read access is accepted only if root owns the file.
        mode(&path, 0o640);
        let is_of_root = fs::metadata(&path).unwrap().uid() == 0;
        assert_eq!(KeyFile::load(&path).is_ok(), is_of_root);
    }

    #[test]
    fn a_key_of_the_wrong_length_is_rejected() {
        let (_folder, path) = generated();
        for length in [0, 31, 33, 64] {
            fs::write(&path, vec![7; length]).unwrap();
            assert!(
                matches!(KeyFile::load(&path), Err(KeyFileError::WrongLength { .. })),
                "{length}"
            );
        }
        let key = [b'\n', 7].repeat(16);
        let base64 = base64::Engine::encode(&base64::engine::general_purpose::STANDARD, &key);
        let hexadecimal = "0A07".repeat(16);
        for (written, cause) in [
            (Vec::new(), "empty"),
            ([&key[..], b"\n"].concat(), "head -c 32"),
            (format!("{base64}\n").into_bytes(), "base64 -d"),
            (hexadecimal.clone().into_bytes(), "xxd"),
            (format!("{hexadecimal}\r\n").into_bytes(), "xxd"),
            (hexadecimal.repeat(9).into_bytes(), "wrong file"),
        ] {
            fs::write(&path, written).unwrap();
            let error = KeyFile::load(&path).map(drop).unwrap_err().to_string();
            assert!(error.contains(cause), "{cause}: {error}");
        }
        assert!(matches!(
            KeyFile::load(path.parent().unwrap()),
            Err(KeyFileError::Unusable { .. })
        ));
        assert!(matches!(
            KeyFile::load(&path.join("missing")),
            Err(KeyFileError::Unusable { .. })
        ));
    }

    #[tokio::test]
    async fn wrapping_is_bound_to_key_and_context() {
        let (a, b) = (KeyFile::new(Key::random()), KeyFile::new(Key::random()));
        let key = Key::random();
        let wrapped = a.wrap(&key, b"context").await.unwrap();
        assert!(a.unwrap(&wrapped, b"context").await.unwrap() == key);
        assert!(a.unwrap(&wrapped, b"other").await.is_err());
        assert!(b.unwrap(&wrapped, b"context").await.is_err());
        assert!(a.unwrap(&wrapped[..10], b"context").await.is_err());
        assert_ne!(a.id(), b.id());
    }
}
