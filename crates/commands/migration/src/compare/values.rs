//! Reads every version of every secret of a KV mount from both servers, through the API that applications use, and
//! compares the values. It does not rely on what the copy recorded.

use super::verified::{Fingerprint, VerifiedSecrets};
use crate::{
    report::Report,
    secrets::{
        destination::{CopyError, source_error},
        outcome::Outcome,
        reading::SecretVersions,
        source::Source,
        walk::{self, WalkItem},
    },
    server::{Server, encode_path, full_path},
};
use conclave_client::ClientError;
use conclave_types::plaintext::Plaintext;
use futures::StreamExt;
use jiff::Timestamp;
use std::{collections::BTreeSet, pin::pin, sync::atomic::AtomicBool};

/// The comparison of one KV mount, which has the same path on both servers.
pub struct ValueComparison<'a> {
    pub source: &'a Source,
    /// A client of the destination in the mount's namespace.
    pub destination: &'a Server,
    pub namespace: &'a str,
    pub mount: &'a str,
    /// Selects the secrets that the report already lists as not copied.
    pub skip: &'a dyn Fn(&str) -> bool,
    pub concurrency: usize,
    pub is_stopped: &'a AtomicBool,
    /// Called after each secret.
    pub tick: &'a dyn Fn(),
}

/// How a secret was found to be equal, with the number of its readable versions.
pub(crate) enum Equality {
    ComparedNow {
        version_count: u64,
    },
    /// An earlier run compared its values, and both servers still have the same versions.
    VerifiedEarlier {
        version_count: u64,
    },
}

/// Why a secret was not found to be equal.
pub(crate) enum Mismatch {
    Differs(String),
    /// A server failed, which ends the comparison.
    Failed(ClientError),
}

pub(super) const SOURCE: &str = "the source";
pub(super) const DESTINATION: &str = "Conclave";
/// Each comparison holds two values of unknown size, so this bounds their memory.
const CONCURRENCY_MAX: usize = 32;

/// Compares a mount's values, and records the result.
pub async fn values(comparison: ValueComparison<'_>, report: &mut Report) -> Result<(), ClientError> {
    compare_mount(comparison, None, report).await
}

/// Like [`values`], and adds the equal secrets to `verified`.
pub(crate) async fn compare_mount(
    comparison: ValueComparison<'_>,
    verified: Option<&VerifiedSecrets>,
    report: &mut Report,
) -> Result<(), ClientError> {
    let ValueComparison {
        source,
        namespace,
        mount,
        skip,
        ..
    } = comparison;
    let destination = &Source::open(comparison.destination.clone(), namespace, mount).await?;
    let results = walk::all(source, comparison.is_stopped).map(|walk_item| async move {
        let result = match walk_item? {
            WalkItem::Secret(name) if !skip(&name) => {
                let result = compare_secret(source, destination, &name, verified).await;
                Some((name, result))
            }
            // The copy has reported it.
            WalkItem::Secret(_) | WalkItem::Hidden(_) => None,
        };
        Ok::<_, ClientError>(result)
    });
    let mut results = pin!(results.buffer_unordered(comparison.concurrency.clamp(1, CONCURRENCY_MAX)));
    while let Some(result) = results.next().await {
        if let Some((name, result)) = result? {
            record(report, full_path(namespace, &format!("{mount}/{name}")), result)?;
        }
        if let Some(verified) = verified {
            verified.save_if_due().await?;
        }
        (comparison.tick)();
    }
    Ok(())
}

/// Records a secret's comparison, or returns the error of a server.
pub(crate) fn record(
    report: &mut Report,
    path: String,
    result: Result<Equality, Mismatch>,
) -> Result<(), ClientError> {
    match result {
        Ok(equality) => report.values_match(equality),
        Err(Mismatch::Differs(detail)) => report.values_differ(path, detail),
        Err(Mismatch::Failed(error)) => return Err(error),
    }
    Ok(())
}

pub(crate) async fn compare_secret(
    source: &Source,
    destination: &Source,
    name: &str,
    verified: Option<&VerifiedSecrets>,
) -> Result<Equality, Mismatch> {
    let result = read_and_compare(source, destination, name).await;
    match (verified, &result) {
        (Some(verified), Ok((_, Some(fingerprint)))) => verified.add(*fingerprint),
        (Some(verified), Err(_)) => verified.note_difference(),
        _ => {}
    }
    result.map(|(version_count, _)| Equality::ComparedNow { version_count })
}

/// Returns the number of versions that were compared, and their fingerprint.
async fn read_and_compare(
    source: &Source,
    destination: &Source,
    name: &str,
) -> Result<(u64, Option<Fingerprint>), Mismatch> {
    let path = encode_path(name)
        .ok_or_else(|| Mismatch::Differs("its name is not valid in a Vault path".to_owned()))?;
    let (mut readable, mut states, mut fingerprint) = (BTreeSet::from([0]), None, None);
    if source.has_versions && destination.has_versions {
        let (old, new) = tokio::join!(
            versions(source, SOURCE, &path),
            versions(destination, DESTINATION, &path)
        );
        let (old, new) = (old?, new?);
        readable = same_readable_versions(&old, &new, Timestamp::now()).map_err(Mismatch::Differs)?;
        fingerprint = Fingerprint::new(name, &readable, [(&source.id, &old), (&destination.id, &new)]);
        states = Some((old, new));
    }
    let (old_versions, new_versions) = states.unzip();
    for &version in &readable {
        let (old, new) = tokio::join!(
            value(source, SOURCE, &path, version, old_versions.as_ref()),
            value(destination, DESTINATION, &path, version, new_versions.as_ref())
        );
        if old? != new? {
            let subject = match version {
                0 => "it".to_owned(),
                version => format!("version {version}"),
            };
            return Err(Mismatch::Differs(format!(
                "{subject} has a different value in Conclave"
            )));
        }
    }
    Ok((readable.len() as u64, fingerprint))
}

/// The versions that can be read, or how the servers disagree about them.
pub(super) fn same_readable_versions(
    old: &SecretVersions,
    new: &SecretVersions,
    now: Timestamp,
) -> Result<BTreeSet<u32>, String> {
    let (old_readable, new_readable) = (old.readable(now), new.readable(now));
    if let Some(version) = old_readable.difference(&new_readable).next() {
        return Err(format!(
            "version {version} can be read only at the source; if it is new, run the import again"
        ));
    }
    if let Some(version) = new_readable.difference(&old_readable).next() {
        return Err(format!("version {version} can be read only in Conclave"));
    }
    // Which unreadable version is current makes no difference to a read.
    let current = |secret: &SecretVersions| {
        old_readable
            .contains(&secret.current_version)
            .then_some(secret.current_version)
    };
    if current(old) != current(new) {
        return Err(format!(
            "the current version is {} at the source, but {} in Conclave",
            old.current_version, new.current_version
        ));
    }
    Ok(old_readable)
}

pub(super) async fn versions(mount: &Source, server: &str, name: &str) -> Result<SecretVersions, Mismatch> {
    match mount
        .server
        .read(&format!("{}/metadata/{name}", mount.path))
        .await
    {
        Ok(Some(versions)) => Ok(versions),
        Ok(None) => Err(Mismatch::Differs(format!(
            "{server} does not have it; run the import again"
        ))),
        Err(error) => Err(Mismatch::new(source_error(error), server)),
    }
}

/// Reads a version, or with 0 the current value.
pub(super) async fn value(
    mount: &Source,
    server: &str,
    name: &str,
    version: u32,
    versions: Option<&SecretVersions>,
) -> Result<Plaintext, Mismatch> {
    mount
        .version_value(name, version, versions)
        .await
        .map_err(|error| Mismatch::new(error, server))
}

impl Mismatch {
    fn new(error: CopyError, server: &str) -> Self {
        Self::Differs(match error {
            CopyError::All(error) => return Self::Failed(error),
            CopyError::Secret(Outcome::Unreadable) => format!("{server} denied the read that compares it"),
            CopyError::Secret(Outcome::Refused(reason)) => format!("{server} did not return it: {reason}"),
            CopyError::Secret(_) => format!("{server} does not have its value; run the import again"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::secrets::reading::VersionState;

    /// One letter per version: readable, deleted, expiring or destroyed (`x`).
    fn secret(states: &str, current_version: u32) -> SecretVersions {
        let states = states.chars().map(|state| VersionState {
            created_time: String::new(),
            deletion_time: match state {
                'd' => "2020-01-01T00:00:00Z".to_owned(),
                'e' => "2090-01-01T00:00:00Z".to_owned(),
                _ => String::new(),
            },
            destroyed: state == 'x',
        });
        SecretVersions {
            current_version,
            versions: Some((1..).zip(states).collect()),
        }
    }

    #[test]
    fn the_same_versions_must_be_readable_and_current() {
        let now = "2026-01-01T00:00:00Z".parse().unwrap();
        let compare = |old, new| same_readable_versions(&old, &new, now);
        assert_eq!(compare(secret("rde", 3), secret("rxe", 3)), Ok([1, 3].into()));
        for (old, new, message) in [
            (secret("rr", 2), secret("r", 1), "only at the source"),
            (secret("rd", 2), secret("rr", 2), "only in Conclave"),
            (secret("rd", 2), secret("rx", 1), "current version"),
        ] {
            assert!(compare(old, new).unwrap_err().contains(message), "{message}");
        }
    }
}
