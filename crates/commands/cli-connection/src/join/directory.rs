//! The device directory, which `conclave join` writes and every client command reads. Only its owner can read
//! the files, and each is written atomically.
//!
//! | file | content |
//! |---|---|
//! | `device.pem` | the certificate and its key, in one file so that both are replaced together |
//! | `ca.pem` | the CAs that sign the nodes' API certificates |
//! | `device.json` | the nodes' addresses, and the device's ID and name |
//! | `joining.key`, `renewing.key` | the key of a pending certificate request, reused across retries |

use super::certificate::{Certificate, format_time};
use crate::{CliError, connection::ClusterSettings, new_file::NewFile};
use conclave_client::connector::Trust;
use conclave_files::{durable, text};
use conclave_pki::NewKeyPair;
use rustix::process::geteuid;
use serde::{Deserialize, Serialize};
use std::{
    fs::{self, File, TryLockError},
    io::{ErrorKind, Write},
    os::unix::fs::{MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};
use zeroize::Zeroizing;

/// The path of a device directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DeviceDirectory(PathBuf);

/// The content of `device.json`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Enrollment {
    /// The device ID.
    pub device: String,
    /// The device name.
    pub name: String,
    /// The nodes' API addresses.
    pub addresses: Vec<String>,
    /// The ID of the auth key that the device joined with.
    pub key: String,
    /// Whether it joined with the system's CAs, and so uses those instead of `ca.pem`.
    #[serde(default)]
    pub trusts_system_cas: bool,
}

/// The purpose of a certificate request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RequestKind {
    Joining,
    Renewing,
}

/// An exclusive lock on the directory, released on drop.
pub(crate) struct DirectoryLock<'a> {
    directory: &'a DeviceDirectory,
    _lock: File,
}

/// The system-wide directory, used by root and by the device's service.
const SYSTEM_DIRECTORY: &str = "/var/lib/conclave-device";
const FILE_BYTES_MAX: u64 = 1 << 20;
/// How long to wait for the lock. Its holder may be waiting for a node.
const LOCK_TIMEOUT: Duration = Duration::from_secs(20);

impl DeviceDirectory {
    /// Returns the named directory if there is one. Otherwise root and the owner of the system-wide directory
    /// get that one, and other users get their own.
    pub(crate) fn locate(explicit_path: Option<&Path>) -> Option<Self> {
        if let Some(explicit_path) = explicit_path {
            return Some(Self(explicit_path.to_owned()));
        }
        let user = geteuid();
        let is_own = || fs::metadata(SYSTEM_DIRECTORY).is_ok_and(|metadata| metadata.uid() == user.as_raw());
        if user.is_root() || is_own() {
            return Some(Self(SYSTEM_DIRECTORY.into()));
        }
        let absolute = |variable| {
            let path = std::env::var_os(variable).map(PathBuf::from);
            path.filter(|path| path.is_absolute())
        };
        let states = absolute("XDG_STATE_HOME").or_else(|| Some(absolute("HOME")?.join(".local/state")))?;
        Some(Self(states.join("conclave/device")))
    }

    /// The path, for messages.
    pub(crate) fn display(&self) -> std::path::Display<'_> {
        self.0.display()
    }

    /// The path of the device's certificate and key.
    pub(crate) fn identity_path(&self) -> PathBuf {
        self.0.join("device.pem")
    }

    /// The path of the CA bundle.
    pub(crate) fn ca_path(&self) -> PathBuf {
        self.0.join("ca.pem")
    }

    /// Reads the enrollment and the certificate. Returns `None` if the device has not joined, or was
    /// interrupted while joining.
    pub(crate) fn read_enrollment(&self) -> Result<Option<(Enrollment, Certificate)>, CliError> {
        let Some(json) = self.read("device.json")? else {
            return Ok(None);
        };
        let enrollment: Enrollment = serde_json::from_str(&json).map_err(|error| {
            let path = self.0.join("device.json");
            CliError::Invalid(format!("{}: {error}", path.display()))
        })?;
        let Some(identity) = self.read("device.pem")? else {
            return Ok(None);
        };
        let certificate = Certificate::read(&identity)
            .map_err(|reason| CliError::Invalid(format!("{}: {reason}", self.identity_path().display())))?;
        Ok((certificate.device == enrollment.device).then_some((enrollment, certificate)))
    }

    /// The settings of a client that authenticates as this device.
    pub(crate) fn settings(&self, enrollment: &Enrollment, timeout: Duration) -> ClusterSettings {
        ClusterSettings {
            addresses: enrollment.addresses.clone(),
            trust: match enrollment.trusts_system_cas {
                true => Trust::System,
                false => Trust::File(self.ca_path()),
            },
            identity: Some((self.identity_path(), self.identity_path())),
            timeout,
        }
    }

    /// Creates the directory if necessary.
    pub(crate) fn create(&self) -> Result<(), CliError> {
        let create_result = durable::create_directories(&self.0, 0o700);
        create_result.map_err(|error| self.file_error("", &error))
    }

    /// Takes the lock. Returns `None` if another process holds it.
    pub(crate) fn try_lock(&self) -> Result<Option<DirectoryLock<'_>>, CliError> {
        let mut options = File::options();
        let lock = options
            .create(true)
            .append(true)
            .mode(0o600)
            .open(self.0.join("lock"));
        let lock = lock.map_err(|error| self.file_error("lock", &error))?;
        match lock.try_lock() {
            Ok(()) => Ok(Some(DirectoryLock {
                directory: self,
                _lock: lock,
            })),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(self.file_error("lock", &error)),
        }
    }

    /// Takes the lock, waiting for a limited time.
    pub(crate) async fn lock(&self) -> Result<DirectoryLock<'_>, CliError> {
        let start = Instant::now();
        loop {
            if let Some(lock) = self.try_lock()? {
                return Ok(lock);
            }
            if start.elapsed() > LOCK_TIMEOUT {
                let reason = format!(
                    "{}: locked by another `conclave` command that is joining or renewing the certificate",
                    self.display()
                );
                return Err(CliError::Other(reason));
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Reads a file. Returns `None` if it does not exist.
    fn read(&self, name: &str) -> Result<Option<Zeroizing<String>>, CliError> {
        let path = self.0.join(name);
        match fs::symlink_metadata(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(self.file_error(name, &error)),
            Ok(_) => {}
        }
        let text = text::read(&path, FILE_BYTES_MAX).map_err(|error| CliError::Other(error.to_string()))?;
        Ok(Some(Zeroizing::new(text)))
    }

    fn file_error(&self, name: &str, error: &std::io::Error) -> CliError {
        CliError::Other(format!("{}: {error}", self.0.join(name).display()))
    }
}

impl RequestKind {
    fn file(self) -> &'static str {
        match self {
            Self::Joining => "joining.key",
            Self::Renewing => "renewing.key",
        }
    }
}

impl DirectoryLock<'_> {
    /// The key pair for a certificate request. Retries get the same one until a certificate is installed for
    /// it.
    pub(crate) fn key_pair(&self, request_kind: RequestKind) -> Result<NewKeyPair, CliError> {
        let stored_pem = self.directory.read(request_kind.file())?;
        let in_use = self.directory.read("device.pem")?.unwrap_or_default();
        // A key that is already in use was left behind by a command that was interrupted before deleting it.
        let stored_pem = stored_pem.filter(|stored_pem| !in_use.contains(stored_pem.trim()));
        if let Some(pair) = stored_pem.and_then(|stored_pem| NewKeyPair::from_pem(&stored_pem).ok()) {
            return Ok(pair);
        }
        let to_error = |error| CliError::Other(format!("cannot generate a key pair: {error}"));
        let pair = NewKeyPair::generate().map_err(to_error)?;
        self.write(request_kind.file(), &pair.private_key_pem())?;
        Ok(pair)
    }

    /// Whether an unsuccessful request was made within this time.
    pub(crate) fn requested_within(&self, request_kind: RequestKind, time: Duration) -> bool {
        let request_time =
            fs::metadata(self.directory.0.join(request_kind.file())).and_then(|file| file.modified());
        request_time.is_ok_and(|request_time| request_time.elapsed().is_ok_and(|since| since < time))
    }

    /// Records the time of a request.
    pub(crate) fn record_request(&self, request_kind: RequestKind) {
        let file = File::options()
            .append(true)
            .open(self.directory.0.join(request_kind.file()));
        // A failure only makes the next command retry sooner.
        let _ = file.and_then(|file| file.set_modified(std::time::SystemTime::now()));
    }

    /// Installs a certificate for the key pair of the request.
    pub(crate) fn install(
        &self,
        request_kind: RequestKind,
        pair: &NewKeyPair,
        certificate_pem: &str,
        enrollment: &Enrollment,
        authorities_pem: Option<&str>,
    ) -> Result<Certificate, CliError> {
        let mut identity = Zeroizing::new(certificate_pem.trim_end().to_owned());
        identity.push('\n');
        identity.push_str(&pair.private_key_pem());
        let certificate = Certificate::read(&identity).map_err(|reason| {
            CliError::Other(format!("the node returned an unusable certificate: {reason}"))
        })?;
        if certificate.has_expired() {
            // Installing it would cause an endless loop of renewals.
            let expiry = format_time(certificate.ends);
            return Err(CliError::Other(format!(
                "the new certificate expires on {expiry}, which is in the past by this host's clock: \
                 correct the clock, and run the command again"
            )));
        }
        self.store_ca_bundle(authorities_pem)?;
        self.write_enrollment(enrollment)?;
        // Written last: the device counts as joined only once this file exists.
        self.write("device.pem", &identity)?;
        let _ = fs::remove_file(self.directory.0.join(request_kind.file()));
        Ok(certificate)
    }

    /// Stores the CA bundle that the nodes sent, if any, so that the device learns a new CA before it is
    /// needed.
    pub(crate) fn store_ca_bundle(&self, bundle: Option<&str>) -> Result<(), CliError> {
        let Some(bundle) = bundle else { return Ok(()) };
        let stored_bundle = self.directory.read("ca.pem")?;
        if stored_bundle.is_none_or(|stored_bundle| stored_bundle.as_str() != bundle) {
            self.write("ca.pem", bundle)?;
        }
        Ok(())
    }

    /// Writes `device.json`.
    pub(crate) fn write_enrollment(&self, enrollment: &Enrollment) -> Result<(), CliError> {
        let text = serde_json::to_string(enrollment).map_err(|error| CliError::Other(error.to_string()))?;
        self.write("device.json", &text).map(drop)
    }

    /// Writes a file atomically, with mode 0600.
    pub(crate) fn write(&self, name: &str, text: &str) -> Result<PathBuf, CliError> {
        let path = self.directory.0.join(name);
        let mut file = NewFile::begin(&path, 0o600)?;
        file.write_all(text.as_bytes())?;
        file.finish()?;
        Ok(path)
    }

    /// Deletes a file that is no longer needed.
    pub(crate) fn remove(&self, name: &str) {
        let _ = fs::remove_file(self.directory.0.join(name));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_pki::{CaKind, CertificateAuthority, CsrPublicKey, DeviceName, Validity};
    use std::os::unix::fs::PermissionsExt;

    fn enrollment(device: &str) -> Enrollment {
        Enrollment {
            device: device.to_owned(),
            name: "build-7".to_owned(),
            addresses: vec!["https://node-1:8200".to_owned()],
            key: "k1".to_owned(),
            trusts_system_cas: false,
        }
    }

    /// Issues a device certificate for the key pair.
    fn certify(pair: &NewKeyPair, device: &str) -> String {
        certify_until(pair, device, Validity::days(1))
    }

    fn certify_until(pair: &NewKeyPair, device: &str, validity: Validity) -> String {
        let authority = CertificateAuthority::generate(CaKind::Devices, "test", Validity::days(2)).unwrap();
        let key = CsrPublicKey::of_request(&pair.request_pem().unwrap()).unwrap();
        let name = DeviceName::new("test", device).unwrap();
        authority.certify_device(&name, &key, validity).unwrap()
    }

    #[test]
    fn key_pair_is_reused_until_its_certificate_is_installed() {
        let place = tempfile::tempdir().unwrap();
        let folder = DeviceDirectory(place.path().join("new/device"));
        folder.create().unwrap();
        assert_eq!(folder.read_enrollment().unwrap(), None);
        let locked = folder.try_lock().unwrap().expect("nobody is there");
        assert!(folder.try_lock().unwrap().is_none(), "one at a time");
        let pem = |asking| locked.key_pair(asking).unwrap().private_key_pem();
        let first = pem(RequestKind::Joining);
        assert_eq!(pem(RequestKind::Joining), first);
        assert_ne!(pem(RequestKind::Renewing), first, "each has its own");

        let pair = locked.key_pair(RequestKind::Joining).unwrap();
        let certificate = certify(&pair, "n1");
        let install_result = locked.install(
            RequestKind::Joining,
            &pair,
            &certificate,
            &enrollment("n1"),
            Some("a CA"),
        );
        assert_eq!(
            folder.read_enrollment().unwrap(),
            Some((enrollment("n1"), install_result.unwrap()))
        );
        assert_ne!(
            pem(RequestKind::Joining),
            first,
            "the next time it is another machine"
        );
        // As if the command had been interrupted before it deleted the file.
        locked.write("renewing.key", &first).unwrap();
        assert_ne!(pem(RequestKind::Renewing), first);
        for file in fs::read_dir(&folder.0).unwrap() {
            let mode = file.unwrap().metadata().unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600);
        }
    }

    #[test]
    fn interrupted_rejoin_counts_as_not_joined() {
        let place = tempfile::tempdir().unwrap();
        let folder = DeviceDirectory(place.path().to_owned());
        let locked = folder.try_lock().unwrap().expect("nobody is there");
        let pair = locked.key_pair(RequestKind::Joining).unwrap();
        let certificate = certify(&pair, "n1");
        let install_result =
            locked.install(RequestKind::Joining, &pair, &certificate, &enrollment("n1"), None);
        assert!(install_result.is_ok());
        locked.write_enrollment(&enrollment("n2")).unwrap();
        assert_eq!(folder.read_enrollment().unwrap(), None);
        locked.write("device.json", "{").unwrap();
        assert!(matches!(folder.read_enrollment(), Err(CliError::Invalid(_))));
    }

    /// Otherwise a device whose clock is ahead would rejoin endlessly.
    #[test]
    fn locally_expired_certificate_is_not_installed() {
        let place = tempfile::tempdir().unwrap();
        let folder = DeviceDirectory(place.path().to_owned());
        let locked = folder.try_lock().unwrap().expect("nobody is there");
        let pair = locked.key_pair(RequestKind::Joining).unwrap();
        let hour = Duration::from_secs(60 * 60);
        let over = Validity {
            until: std::time::SystemTime::now() - hour / 2,
            ..Validity::days(1)
        };
        let certificate = certify_until(&pair, "n1", over);
        let refused = locked.install(RequestKind::Joining, &pair, &certificate, &enrollment("n1"), None);
        assert!(refused.unwrap_err().to_string().contains("clock"));
        assert_eq!(folder.read_enrollment().unwrap(), None);
        let again = locked.key_pair(RequestKind::Joining).unwrap();
        assert_eq!(
            again.private_key_pem(),
            pair.private_key_pem(),
            "it is the same machine still"
        );
    }
}
