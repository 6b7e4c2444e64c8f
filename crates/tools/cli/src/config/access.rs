//! `conclave config check --connect`: uses the seal keys, the buckets and the directories, as the node will.

use super::HAS_AUDIT_LOG;
use crate::CliError;
use conclave_audit::Archive;
use conclave_config::Config;
use conclave_config_check::{Finding, Severity};
use conclave_object_storage::Storage;
use conclave_seal::try_configured_key;
use futures::future::join_all;
use std::{
    io::{self, ErrorKind, Read},
    path::Path,
};

const CONTENT: &[u8] = b"Conclave writes this file to test its access. You can delete it.\n";

/// Returns a finding for each key and each address that does not work.
pub(super) fn check(path: &Path, config: &Config, is_new_cluster: bool) -> Result<Vec<Finding>, CliError> {
    let mut findings = Vec::new();
    let mut add = |severity, key: &str, message: String| {
        findings.push(Finding {
            severity,
            path: path.to_owned(),
            line: None,
            origin: None,
            key: key.to_owned(),
            message,
            may_pass: true,
        });
    };
    let slots = conclave_seal_providers::configured_slots(config);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let results = runtime.block_on(join_all(slots.iter().map(try_configured_key)));
    runtime.shutdown_background();
    for (slot, result) in slots.iter().zip(results) {
        if let Err(reason) = result {
            let key = format!("seal.{}.{}", slot.kind.as_str(), slot.name);
            add(Severity::Error, &key, format!("cannot use the key: {reason}"));
        }
    }
    let name = format!("access-check-{}", config.node_name);
    for (key, address, is_archive) in [
        ("backup.to", &config.backup.to, false),
        ("audit.archive", &config.audit.archive, true),
    ] {
        let Some(address) = address else { continue };
        let storage = Storage::from_setting(key, address, &config.aws, &config.s3);
        let storage = storage.map_err(|error| CliError::Invalid(error.to_string()))?;
        if let Err(error) = write_and_read(&storage, &name, is_archive) {
            let message = format!("cannot use {}: {error}", storage.address());
            add(Severity::Error, key, message);
        } else if let Err(error) = storage.child(&name).delete()
            && !is_archive
            && config.backup.keep.is_some()
        {
            let message = format!("cannot delete in {}: {error}", storage.address());
            add(Severity::Warning, "backup.keep", message);
        }
        // A failure to list is reported above.
        if is_archive && is_new_cluster && has_audit_log(&storage).unwrap_or(false) {
            let message = format!(
                "{} {HAS_AUDIT_LOG}. A new cluster needs an empty directory or prefix of its own",
                storage.address()
            );
            add(Severity::Error, key, message);
        }
    }
    Ok(findings)
}

fn has_audit_log(storage: &Storage) -> io::Result<bool> {
    let files = Archive::in_storage(storage.clone(), false).bundle_files()?;
    Ok(!files.is_empty())
}

fn write_and_read(storage: &Storage, name: &str, is_archive: bool) -> io::Result<()> {
    storage.create_directory()?;
    storage.names_ending_in(name)?;
    if is_archive {
        // This fails in a bucket without conditional writes.
        drop(storage.draft(name)?);
    }
    let mut upload = storage.begin(name, CONTENT.len() as u64)?;
    upload.write_all(CONTENT)?;
    upload.finish()?;
    let mut content = Vec::new();
    let file = storage.child(name).open()?;
    file.take(CONTENT.len() as u64 + 1).read_to_end(&mut content)?;
    match content == CONTENT {
        true => Ok(()),
        false => Err(io::Error::new(
            ErrorKind::InvalidData,
            "a file that was read back differs from what was written",
        )),
    }
}
