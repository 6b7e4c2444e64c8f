//! What a machine that joined keeps, and every command on it reads. All of it is for its owner alone, and each file is
//! there whole or not at all.
//!
//! | file          | what                                                                               |
//! |---------------|------------------------------------------------------------------------------------|
//! | `device.pem`  | its certificate and the key of that, in one file, so that both are replaced at once |
//! | `ca.pem`      | by what it knows the nodes                                                          |
//! | `device.json` | where the nodes are, and what the machine is called                                 |
//! | `joining.key`, `renewing.key` | the key pair that a certificate is being asked for, kept over all tries |

use super::certificate::{Certificate, written_time};
use crate::{Failure, new_file::NewFile};
use conclave_client::Settings;
use conclave_files::text;
use conclave_pki::NewKeyPair;
use rustix::process::geteuid;
use serde::{Deserialize, Serialize};
use std::{
    fs::{self, DirBuilder, File, TryLockError},
    io::{ErrorKind, Write},
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};
use zeroize::Zeroizing;

/// The folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeviceFolder(PathBuf);

/// What a machine knows beside its certificate.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Joined {
    /// Its id.
    pub device: String,
    /// Its name.
    pub name: String,
    /// The nodes' API addresses.
    pub addresses: Vec<String>,
    /// The id of the key that it joined with.
    pub key: String,
}

/// What a certificate is being asked for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Asking {
    Joining,
    Renewing,
}

/// Nobody else writes into the folder until it is dropped.
pub struct Locked<'a> {
    folder: &'a DeviceFolder,
    _lock: File,
}

/// Where a machine's own service keeps it, and root.
const OF_THE_MACHINE: &str = "/var/lib/conclave-device";
const LARGEST_BYTES: u64 = 1 << 20;
/// How long another command may need that writes there: it asks a node.
const PATIENCE: Duration = Duration::from_secs(20);

impl DeviceFolder {
    /// The one that is named; or else the machine's, for root and for whom it belongs to, and others have their own.
    pub fn of(named: Option<&Path>) -> Option<Self> {
        if let Some(named) = named {
            return Some(Self(named.to_owned()));
        }
        let user = geteuid();
        let is_own = || fs::metadata(OF_THE_MACHINE).is_ok_and(|folder| folder.uid() == user.as_raw());
        if user.is_root() || is_own() {
            return Some(Self(OF_THE_MACHINE.into()));
        }
        let absolute = |variable| {
            let path = std::env::var_os(variable).map(PathBuf::from);
            path.filter(|path| path.is_absolute())
        };
        let states = absolute("XDG_STATE_HOME").or_else(|| Some(absolute("HOME")?.join(".local/state")))?;
        Some(Self(states.join("conclave/device")))
    }

    /// For people.
    pub fn display(&self) -> std::path::Display<'_> {
        self.0.display()
    }

    /// The machine's certificate and key.
    pub fn identity(&self) -> PathBuf {
        self.0.join("device.pem")
    }

    /// By what it knows the nodes.
    pub fn authority(&self) -> PathBuf {
        self.0.join("ca.pem")
    }

    /// What a machine is that has joined, and its certificate. `None`: it has not, or was cut off while it did.
    pub fn joined(&self) -> Result<Option<(Joined, Certificate)>, Failure> {
        let Some(joined) = self.read("device.json")? else {
            return Ok(None);
        };
        let joined: Joined = serde_json::from_str(&joined).map_err(|error| {
            let path = self.0.join("device.json");
            Failure::Invalid(format!("{}: {error}", path.display()))
        })?;
        let Some(identity) = self.read("device.pem")? else {
            return Ok(None);
        };
        let certificate = Certificate::read(&identity)
            .map_err(|reason| Failure::Invalid(format!("{}: {reason}", self.identity().display())))?;
        Ok((certificate.device == joined.device).then_some((joined, certificate)))
    }

    /// For a client that calls as this machine.
    pub fn settings(&self, joined: &Joined, timeout: Duration) -> Settings {
        Settings {
            addresses: joined.addresses.clone(),
            authority: self.authority(),
            identity: Some((self.identity(), self.identity())),
            timeout,
        }
    }

    /// Makes the folder where there is none.
    pub fn make(&self) -> Result<(), Failure> {
        let made = DirBuilder::new().recursive(true).mode(0o700).create(&self.0);
        made.map_err(|error| self.failure("", &error))
    }

    /// Keeps others from writing there. `None`: somebody does.
    pub fn try_lock(&self) -> Result<Option<Locked<'_>>, Failure> {
        let mut options = File::options();
        let lock = options
            .create(true)
            .append(true)
            .mode(0o600)
            .open(self.0.join("lock"));
        let lock = lock.map_err(|error| self.failure("lock", &error))?;
        match lock.try_lock() {
            Ok(()) => Ok(Some(Locked {
                folder: self,
                _lock: lock,
            })),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(self.failure("lock", &error)),
        }
    }

    /// The same, and waits for others for a while.
    pub async fn lock(&self) -> Result<Locked<'_>, Failure> {
        let began = Instant::now();
        loop {
            if let Some(locked) = self.try_lock()? {
                return Ok(locked);
            }
            if began.elapsed() > PATIENCE {
                let reason = format!("{}: another `conclave join` is at work there", self.display());
                return Err(Failure::Other(reason));
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// A file's text. `None`: there is none.
    fn read(&self, name: &str) -> Result<Option<Zeroizing<String>>, Failure> {
        let path = self.0.join(name);
        match fs::symlink_metadata(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(self.failure(name, &error)),
            Ok(_) => {}
        }
        let text = text::read(&path, LARGEST_BYTES).map_err(|fault| Failure::Other(fault.to_string()))?;
        Ok(Some(Zeroizing::new(text)))
    }

    fn failure(&self, name: &str, error: &std::io::Error) -> Failure {
        Failure::Other(format!("{}: {error}", self.0.join(name).display()))
    }
}

impl Asking {
    fn file(self) -> &'static str {
        match self {
            Self::Joining => "joining.key",
            Self::Renewing => "renewing.key",
        }
    }
}

impl Locked<'_> {
    /// The key pair that a certificate is asked for: the same until there is one for it.
    pub fn key_pair(&self, asking: Asking) -> Result<NewKeyPair, Failure> {
        let kept = self.folder.read(asking.file())?;
        let in_use = self.folder.read("device.pem")?.unwrap_or_default();
        // One that has its certificate was to be deleted, and its command cut off just before.
        let kept = kept.filter(|kept| !in_use.contains(kept.trim()));
        if let Some(pair) = kept.and_then(|kept| NewKeyPair::from_pem(&kept).ok()) {
            return Ok(pair);
        }
        let failed = |error| Failure::Other(format!("no key pair can be made: {error}"));
        let pair = NewKeyPair::generate().map_err(failed)?;
        self.write(asking.file(), &pair.private_key_pem())?;
        Ok(pair)
    }

    /// Whether a certificate was asked for so lately, in vain.
    pub fn asked_within(&self, asking: Asking, time: Duration) -> bool {
        let asked = fs::metadata(self.folder.0.join(asking.file())).and_then(|file| file.modified());
        asked.is_ok_and(|asked| asked.elapsed().is_ok_and(|since| since < time))
    }

    /// Notes that one is asked for now.
    pub fn note_asking(&self, asking: Asking) {
        let file = File::options()
            .append(true)
            .open(self.folder.0.join(asking.file()));
        // It is only about how soon the next command asks again.
        let _ = file.and_then(|file| file.set_modified(std::time::SystemTime::now()));
    }

    /// Takes up a certificate for the key pair that it was asked for.
    pub fn take_up(
        &self,
        asking: Asking,
        pair: &NewKeyPair,
        certificate_pem: &str,
        joined: &Joined,
        authorities_pem: Option<&str>,
    ) -> Result<Certificate, Failure> {
        let mut identity = Zeroizing::new(certificate_pem.trim_end().to_owned());
        identity.push('\n');
        identity.push_str(&pair.private_key_pem());
        let certificate = Certificate::read(&identity)
            .map_err(|reason| Failure::Other(format!("the node's answer cannot be used: {reason}")))?;
        if certificate.has_ended() {
            // Taken up, it would be asked for again at once, and again.
            let ends = written_time(certificate.ends);
            return Err(Failure::Other(format!(
                "the new certificate ends on {ends}, and by this machine's clock that is over: set the clock, and run the \
                 command again"
            )));
        }
        self.take_up_authorities(authorities_pem)?;
        self.note(joined)?;
        // Until this one is there, the machine has not joined.
        self.write("device.pem", &identity)?;
        let _ = fs::remove_file(self.folder.0.join(asking.file()));
        Ok(certificate)
    }

    /// Takes up by what the nodes say that they are known, if they do: so the next CA is known before it is needed.
    pub fn take_up_authorities(&self, told: Option<&str>) -> Result<(), Failure> {
        let Some(told) = told else { return Ok(()) };
        let kept = self.folder.read("ca.pem")?;
        if kept.is_none_or(|kept| kept.as_str() != told) {
            self.write("ca.pem", told)?;
        }
        Ok(())
    }

    /// Writes what the machine knows of itself and the nodes.
    pub fn note(&self, joined: &Joined) -> Result<(), Failure> {
        let text = serde_json::to_string(joined).map_err(|error| Failure::Other(error.to_string()))?;
        self.write("device.json", &text).map(drop)
    }

    /// Writes a file for its owner alone, whole or not at all.
    pub fn write(&self, name: &str, text: &str) -> Result<PathBuf, Failure> {
        let path = self.folder.0.join(name);
        let mut file = NewFile::begin(&path, 0o600)?;
        file.write_all(text.as_bytes())?;
        file.finish()?;
        Ok(path)
    }

    /// Deletes a file that served its turn.
    pub fn remove(&self, name: &str) {
        let _ = fs::remove_file(self.folder.0.join(name));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_pki::{Authority, AuthorityKind, DeviceName, RequestedKey, Validity};
    use std::os::unix::fs::PermissionsExt;

    fn joined(device: &str) -> Joined {
        Joined {
            device: device.to_owned(),
            name: "build-7".to_owned(),
            addresses: vec!["https://node-1:8200".to_owned()],
            key: "k1".to_owned(),
        }
    }

    /// A certificate of the machine for what the pair asks for.
    fn certify(pair: &NewKeyPair, device: &str) -> String {
        certify_until(pair, device, Validity::days(1))
    }

    fn certify_until(pair: &NewKeyPair, device: &str, validity: Validity) -> String {
        let authority = Authority::generate(AuthorityKind::Devices, "test", Validity::days(2)).unwrap();
        let key = RequestedKey::of_request(&pair.request_pem().unwrap()).unwrap();
        let name = DeviceName::new("test", device).unwrap();
        authority.certify_device(&name, &key, validity).unwrap()
    }

    #[test]
    fn a_key_pair_is_kept_over_all_tries_until_it_has_its_certificate() {
        let place = tempfile::tempdir().unwrap();
        let folder = DeviceFolder(place.path().join("new/device"));
        folder.make().unwrap();
        assert_eq!(folder.joined().unwrap(), None);
        let locked = folder.try_lock().unwrap().expect("nobody is there");
        assert!(folder.try_lock().unwrap().is_none(), "one at a time");
        let pem = |asking| locked.key_pair(asking).unwrap().private_key_pem();
        let first = pem(Asking::Joining);
        assert_eq!(pem(Asking::Joining), first);
        assert_ne!(pem(Asking::Renewing), first, "each has its own");

        let pair = locked.key_pair(Asking::Joining).unwrap();
        let certificate = certify(&pair, "n1");
        let taken = locked.take_up(Asking::Joining, &pair, &certificate, &joined("n1"), Some("a CA"));
        assert_eq!(folder.joined().unwrap(), Some((joined("n1"), taken.unwrap())));
        assert_ne!(pem(Asking::Joining), first, "the next time it is another machine");
        // As if the command had been cut off before it deleted the file.
        locked.write("renewing.key", &first).unwrap();
        assert_ne!(pem(Asking::Renewing), first);
        for file in fs::read_dir(&folder.0).unwrap() {
            let mode = file.unwrap().metadata().unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600);
        }
    }

    #[test]
    fn who_was_cut_off_while_it_joined_anew_has_not_joined() {
        let place = tempfile::tempdir().unwrap();
        let folder = DeviceFolder(place.path().to_owned());
        let locked = folder.try_lock().unwrap().expect("nobody is there");
        let pair = locked.key_pair(Asking::Joining).unwrap();
        let certificate = certify(&pair, "n1");
        let taken = locked.take_up(Asking::Joining, &pair, &certificate, &joined("n1"), None);
        assert!(taken.is_ok());
        locked.note(&joined("n2")).unwrap();
        assert_eq!(folder.joined().unwrap(), None);
        locked.write("device.json", "{").unwrap();
        assert!(matches!(folder.joined(), Err(Failure::Invalid(_))));
    }

    /// Else a machine whose clock is ahead would join on and on.
    #[test]
    fn a_new_certificate_that_is_over_by_this_clock_is_not_taken_up() {
        let place = tempfile::tempdir().unwrap();
        let folder = DeviceFolder(place.path().to_owned());
        let locked = folder.try_lock().unwrap().expect("nobody is there");
        let pair = locked.key_pair(Asking::Joining).unwrap();
        let hour = Duration::from_secs(60 * 60);
        let over = Validity {
            until: std::time::SystemTime::now() - hour / 2,
            ..Validity::days(1)
        };
        let certificate = certify_until(&pair, "n1", over);
        let refused = locked.take_up(Asking::Joining, &pair, &certificate, &joined("n1"), None);
        assert!(refused.unwrap_err().to_string().contains("clock"));
        assert_eq!(folder.joined().unwrap(), None);
        let again = locked.key_pair(Asking::Joining).unwrap();
        assert_eq!(
            again.private_key_pem(),
            pair.private_key_pem(),
            "it is the same machine still"
        );
    }
}
