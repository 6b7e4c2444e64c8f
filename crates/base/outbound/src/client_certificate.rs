//! Supplies the client certificate to rustls, and reloads it when its files change. A command that follows a
//! stream for months thus presents a renewed certificate from its next connection on.

use conclave_files::{FileError, certificate_flaws::CertificateFlaw, pem};
use rustls::{
    SignatureScheme,
    client::ResolvesClientCert,
    crypto::{CryptoProvider, ring::default_provider},
    sign::CertifiedKey,
};
use std::{
    fmt, fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
};

/// A client certificate resolver that checks its files before each handshake.
pub struct ReloadingCertificate {
    certificate: PathBuf,
    key: PathBuf,
    provider: CryptoProvider,
    current: Mutex<LoadedCertificate>,
}

/// A client certificate or its key cannot be read or used.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ClientCertificateError(String);

impl From<FileError> for ClientCertificateError {
    fn from(error: FileError) -> Self {
        Self(error.to_string())
    }
}

/// The certificate that was loaded last, and the state of its files at that time.
struct LoadedCertificate {
    files: [Option<FileState>; 2],
    certified_key: Arc<CertifiedKey>,
}

/// A file's inode and modification time, which change with each write.
type FileState = (u64, i64, i64);

impl ReloadingCertificate {
    /// Loads the certificate and the key, which may be in the same file.
    pub fn read(certificate: &Path, key: &Path) -> Result<Self, ClientCertificateError> {
        let provider = default_provider();
        let files = file_states(certificate, key);
        let certified_key = read(certificate, key, &provider)?;
        Ok(Self {
            certificate: certificate.to_owned(),
            key: key.to_owned(),
            provider,
            current: Mutex::new(LoadedCertificate { files, certified_key }),
        })
    }
}

impl ResolvesClientCert for ReloadingCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        let files = file_states(&self.certificate, &self.key);
        // If only one of the two files has been replaced so far, keep the old pair until they match.
        if files != current.files
            && let Ok(certified_key) = read(&self.certificate, &self.key, &self.provider)
        {
            *current = LoadedCertificate { files, certified_key };
        }
        Some(current.certified_key.clone())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl fmt::Debug for ReloadingCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ReloadingCertificate")
    }
}

fn read(
    certificate: &Path,
    key: &Path,
    provider: &CryptoProvider,
) -> Result<Arc<CertifiedKey>, ClientCertificateError> {
    let chain = pem::certificates(certificate)?;
    // Explain this here, because a server could only report an unknown certificate.
    if let Some(defect) = chain.first().and_then(|leaf| CertificateFlaw::of_version(leaf)) {
        return Err(ClientCertificateError(format!(
            "{}: {defect}",
            certificate.display()
        )));
    }
    let certified_key = CertifiedKey::from_der(chain, pem::private_key(key)?, provider);
    certified_key.map(Arc::new).map_err(|error| {
        let (certificate, key) = (certificate.display(), key.display());
        ClientCertificateError(format!("{certificate} with {key}: {error}"))
    })
}

fn file_states(certificate: &Path, key: &Path) -> [Option<FileState>; 2] {
    [certificate, key].map(|path| {
        let file = fs::metadata(path).ok()?;
        Some((file.ino(), file.mtime(), file.mtime_nsec()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renewed_certificate_is_used_once_its_key_matches() {
        let folder = tempfile::tempdir().unwrap();
        let (certificate, key) = (folder.path().join("a.pem"), folder.path().join("a.key"));
        let issue = |name: &str| {
            let issued = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
            (issued.cert.pem(), issued.signing_key.serialize_pem())
        };
        let replace = |path: &Path, pem: &str| {
            let new = path.with_extension("new");
            fs::write(&new, pem).unwrap();
            fs::rename(new, path).unwrap();
        };
        let (first_certificate, first_key) = issue("first");
        replace(&certificate, &first_certificate);
        replace(&key, &first_key);
        let own = ReloadingCertificate::read(&certificate, &key).unwrap();
        let current_certificate = || own.resolve(&[], &[]).unwrap().cert[0].clone();
        let first = current_certificate();
        let (second_certificate, second_key) = issue("second");
        replace(&certificate, &second_certificate);
        assert_eq!(current_certificate(), first, "its key is not there yet");
        replace(&key, &second_key);
        let renewed = current_certificate();
        assert_ne!(renewed, first);
        fs::remove_file(&certificate).unwrap();
        assert_eq!(current_certificate(), renewed);
    }
}
