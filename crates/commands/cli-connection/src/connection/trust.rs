//! Turns `--ca` and `--ca-sha256` into the CAs to trust, and those into the `ca` of a context and back.
//!
//! | `ca` | trusted |
//! |---|---|
//! | empty | the system's CAs |
//! | `…/ca-sha256/FINGERPRINT.pem` | the CA with that fingerprint. The file is only a cache of its certificate |
//! | another path | the CAs in that file |
//!
//! A fingerprint has no key of its own, because older CLIs reject a contexts file with an unknown key. To them it is a CA file.

use super::Sourced;
use crate::{
    CliError,
    context::{ContextsFile, lasting_path},
    new_file::NewFile,
};
use conclave_client::connector::{PinnedCa, Trust};
use conclave_files::{durable, fingerprint::Fingerprint, pem};
use conclave_pki::certificate_pem;
use std::{
    collections::BTreeMap,
    io::Write,
    path::{self, Path, PathBuf},
    sync::{Mutex, PoisonError},
};

const CACHE_DIRECTORY: &str = "ca-sha256";

/// So that a command downloads a CA once, however many clients it creates.
static PINNED_CAS: Mutex<BTreeMap<Fingerprint, PinnedCa>> = Mutex::new(BTreeMap::new());

/// The CAs that a file and a fingerprint select. Together they select one certificate of the file. `None` if neither is given.
pub fn given_trust(file: Option<&Path>, fingerprint: Option<Fingerprint>) -> Result<Option<Trust>, CliError> {
    let Some(fingerprint) = fingerprint else {
        return Ok(file.map(|file| Trust::File(file.to_owned())));
    };
    let Some(file) = file else {
        let cache = cache_path(&fingerprint.to_string()).unwrap_or_default();
        return Ok(Some(cached_ca(fingerprint, &cache)));
    };
    let certificates = pem::certificates(file).map_err(|error| CliError::Usage(error.to_string()))?;
    if !certificates
        .iter()
        .any(|certificate| Fingerprint::of(certificate) == fingerprint)
    {
        return Err(CliError::Usage(format!(
            "{}: no certificate in it has the fingerprint of --ca-sha256",
            file.display()
        )));
    }
    let ca = pinned_ca(fingerprint);
    ca.find_in(&certificates);
    Ok(Some(Trust::Fingerprint(ca)))
}

/// Like [`given_trust`], but either option hides both variables, which may be meant for another cluster.
pub fn preferred_trust(
    file: Option<&Sourced<PathBuf>>,
    fingerprint: Option<&Sourced<Fingerprint>>,
) -> Result<Option<Trust>, CliError> {
    let uses_variables = !has_ca_option(file, fingerprint);
    let file = file.filter(|file| uses_variables || file.is_from_option);
    let fingerprint = fingerprint.filter(|fingerprint| uses_variables || fingerprint.is_from_option);
    given_trust(
        file.map(|file| file.value.as_path()),
        fingerprint.map(|fingerprint| fingerprint.value),
    )
}

/// Whether `--ca` or `--ca-sha256` is on the command line.
pub(super) fn has_ca_option(
    file: Option<&Sourced<PathBuf>>,
    fingerprint: Option<&Sourced<Fingerprint>>,
) -> bool {
    file.is_some_and(|file| file.is_from_option)
        || fingerprint.is_some_and(|fingerprint| fingerprint.is_from_option)
}

/// The `ca` of a context that trusts these CAs. It writes the certificate of a fingerprint there, if that is known by now.
pub fn store_trust(trust: &Trust) -> Result<PathBuf, CliError> {
    let ca = match trust {
        Trust::System => return Ok(PathBuf::new()),
        Trust::File(file) => return lasting_path(file),
        Trust::Fingerprint(ca) => ca,
    };
    let path = cache_path(&ca.to_string())?;
    if let (Some(certificate), Some(directory)) = (ca.certificate(), path.parent()) {
        let created = durable::create_directories(directory, 0o700);
        created.map_err(|error| CliError::Other(format!("{}: {error}", directory.display())))?;
        let mut file = NewFile::begin(&path, 0o644)?;
        file.write_all(certificate_pem(certificate).as_bytes())?;
        file.finish()?;
    }
    Ok(path)
}

/// The CAs that the `ca` of a context stands for.
pub(crate) fn stored_trust(ca: &Path) -> Trust {
    match stored_fingerprint(ca) {
        Some(fingerprint) => cached_ca(fingerprint, ca),
        None if ca.as_os_str().is_empty() => Trust::System,
        None => Trust::File(ca.to_owned()),
    }
}

/// The fingerprint in the `ca` of a context, if it has one.
pub(crate) fn stored_fingerprint(ca: &Path) -> Option<Fingerprint> {
    let name = ca.file_stem()?.to_str()?;
    name.parse().ok().filter(|_| {
        ca.parent()
            .is_some_and(|directory| directory.ends_with(CACHE_DIRECTORY))
    })
}

/// A cache that is missing or has another certificate only causes a download.
fn cached_ca(fingerprint: Fingerprint, cache: &Path) -> Trust {
    let ca = pinned_ca(fingerprint);
    if ca.certificate().is_none() {
        ca.find_in(&pem::certificates(cache).unwrap_or_default());
    }
    Trust::Fingerprint(ca)
}

fn pinned_ca(fingerprint: Fingerprint) -> PinnedCa {
    let mut cas = PINNED_CAS.lock().unwrap_or_else(PoisonError::into_inner);
    let ca = cas.entry(fingerprint);
    ca.or_insert_with(|| PinnedCa::new(fingerprint.0)).clone()
}

fn cache_path(fingerprint: &str) -> Result<PathBuf, CliError> {
    let directory = ContextsFile::locate()?.directory().join(CACHE_DIRECTORY);
    Ok(path::absolute(directory.join(format!("{fingerprint}.pem")))?)
}
