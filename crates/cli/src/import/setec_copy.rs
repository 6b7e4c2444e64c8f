//! Copies one secret from a setec server, preserving its version numbers and its active version.
//!
//! Versions are added without being activated. The active version is created last, and activated in the same
//! step. Until then the copy is recognizable as unfinished, and a later run resumes it.
//!
//! Invariant: the destination's active version does not change until all versions are copied, and nothing is
//! overwritten or deleted. A difference stops the secret's copy before anything is written. The exception is
//! a version number that a deleted secret already used, which shows only when the version is created.

use super::report::Outcome;
use conclave_client::{Client, ClientError, SecretInfo, SecretValue};
use conclave_migration::secrets::destination::CopyError;
use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, Ordering},
};

/// The source, destination and options of a setec import.
pub(super) struct Copier {
    pub(super) from: Client,
    pub(super) to: Client,
    /// Only report what would be done.
    pub(super) is_dry_run: bool,
    /// Set by a signal or an error. The version in progress is completed.
    pub(super) is_stopped: AtomicBool,
}

impl Copier {
    /// Copies the versions of `there` (the source) that `here` (the destination) lacks, and returns their
    /// numbers.
    ///
    /// # Errors
    /// One of the servers is unavailable.
    pub(super) async fn copy(
        &self,
        there: &SecretInfo,
        here: Option<&SecretInfo>,
    ) -> Result<(Vec<u32>, Outcome), ClientError> {
        let mut copied = Vec::new();
        let outcome = match self.copy_into(there, here, &mut copied).await {
            Ok(outcome) | Err(CopyError::Secret(outcome)) => outcome,
            Err(CopyError::All(error)) => return Err(error),
        };
        copied.sort_unstable();
        Ok((copied, outcome))
    }

    async fn copy_into(
        &self,
        there: &SecretInfo,
        here: Option<&SecretInfo>,
        copied: &mut Vec<u32>,
    ) -> Result<Outcome, CopyError> {
        if self.is_stopped.load(Ordering::Relaxed) {
            return Ok(Outcome::Unfinished);
        }
        let missing = missing_versions(there, here).map_err(CopyError::Secret)?;
        for version in there.versions.iter().filter(|version| !missing.contains(version)) {
            let (old, new) = tokio::join!(
                self.from.get(&there.name, Some(*version)),
                self.to.get(&there.name, Some(*version)),
            );
            if old.map_err(source_error)?.value != new.map_err(destination_error)?.value {
                return Ok(Outcome::Differs(format!(
                    "version {version} has another value here"
                )));
            }
        }
        if missing.is_empty() {
            return Ok(Outcome::Alike);
        }
        if self.is_dry_run {
            // Checks the permission to read the value without transferring it.
            let asked = self.from.get_if_changed(&there.name, there.active_version).await;
            asked.map_err(source_error)?;
            *copied = missing;
            return Ok(Outcome::Copied);
        }
        for version in missing {
            if self.is_stopped.load(Ordering::Relaxed) {
                return Ok(Outcome::Unfinished);
            }
            let value = self
                .from
                .get(&there.name, Some(version))
                .await
                .map_err(source_error)?;
            let is_active = version == there.active_version;
            let is_made = self.create(&there.name, &value, is_active).await?;
            copied.push(version);
            if is_active && !is_made {
                let activated = self.to.activate(&there.name, there.active_version).await;
                activated.map_err(destination_error)?;
            }
        }
        Ok(Outcome::Copied)
    }

    /// Creates a version. Returns false if it already existed with this value.
    async fn create(&self, name: &str, value: &SecretValue, activate: bool) -> Result<bool, CopyError> {
        let SecretValue { value, version } = value;
        let refused = match self.to.add_version(name, *version, value, activate).await {
            Ok(_) => return Ok(true),
            Err(refused) => refused,
        };
        // A response may have been lost, or another import may be running.
        if matches!(refused, ClientError::OutcomeUnknown(_) | ClientError::Invalid(_))
            && let Ok(present) = self.to.get(name, Some(*version)).await
        {
            return if present.value == *value {
                Ok(false)
            } else {
                let reason = format!("version {version} has another value here");
                Err(CopyError::Secret(Outcome::Differs(reason)))
            };
        }
        Err(match destination_error(refused) {
            CopyError::Secret(Outcome::Refused(reason)) => {
                CopyError::Secret(Outcome::Refused(format!("version {version}: {reason}")))
            }
            halt => halt,
        })
    }
}

/// Returns the versions to create, in order, or the difference that prevents the copy.
fn missing_versions(there: &SecretInfo, here: Option<&SecretInfo>) -> Result<Vec<u32>, Outcome> {
    let known: BTreeSet<u32> = here.iter().flat_map(|here| &here.versions).copied().collect();
    let of_old: BTreeSet<u32> = there.versions.iter().copied().collect();
    let only_here: Vec<String> = known.difference(&of_old).map(u32::to_string).collect();
    if !only_here.is_empty() {
        let reason = format!("only here: version {}", only_here.join(", "));
        return Err(Outcome::Differs(reason));
    }
    let mut missing: Vec<u32> = of_old.difference(&known).copied().collect();
    if let Some(here) = here
        && known.contains(&there.active_version)
        && here.active_version != there.active_version
    {
        let here = match here.active_version {
            0 => "no version".to_owned(),
            version => format!("version {version}"),
        };
        let there = there.active_version;
        let reason = format!("{here} is active here, version {there} there (see `conclave activate`)");
        return Err(Outcome::Differs(reason));
    }
    missing.sort_by_key(|version| (*version == there.active_version, *version));
    Ok(missing)
}

fn source_error(error: ClientError) -> CopyError {
    match error {
        ClientError::Denied(_) => CopyError::Secret(Outcome::Unreadable),
        ClientError::NotFound(_) => {
            let reason = "it changed at the source during the import; run the import again".to_owned();
            CopyError::Secret(Outcome::Differs(reason))
        }
        error => CopyError::All(error),
    }
}

fn destination_error(error: ClientError) -> CopyError {
    match error {
        ClientError::Denied(_) | ClientError::NotFound(_) | ClientError::Invalid(_) => {
            CopyError::Secret(Outcome::Refused(error.to_string()))
        }
        error => CopyError::All(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(versions: &[u32], active_version: u32) -> SecretInfo {
        SecretInfo {
            name: "app/a".to_owned(),
            versions: versions.to_owned(),
            active_version,
        }
    }

    #[test]
    fn active_version_is_created_last() {
        let there = secret(&[1, 2, 5, 9], 2);
        assert_eq!(missing_versions(&there, None), Ok(vec![1, 5, 9, 2]));
        // Interrupted copies: of a new secret, and of one that had an active version.
        assert_eq!(
            missing_versions(&there, Some(&secret(&[1, 5], 0))),
            Ok(vec![9, 2])
        );
        assert_eq!(
            missing_versions(&there, Some(&secret(&[1, 5], 1))),
            Ok(vec![9, 2])
        );
        assert_eq!(
            missing_versions(&there, Some(&secret(&[1, 2, 5], 2))),
            Ok(vec![9])
        );
        assert_eq!(missing_versions(&there, Some(&there)), Ok(vec![]));
    }

    #[test]
    fn changed_destination_is_not_an_unfinished_copy() {
        let there = secret(&[1, 2], 2);
        for (here, said) in [
            (secret(&[1, 2, 3], 2), "only here: version 3"),
            (secret(&[3, 4], 4), "only here: version 3, 4"),
            (
                secret(&[1, 2], 1),
                "version 1 is active here, version 2 there (see `conclave activate`)",
            ),
            (
                secret(&[1, 2], 0),
                "no version is active here, version 2 there (see `conclave activate`)",
            ),
        ] {
            let expected = Err(Outcome::Differs(said.to_owned()));
            assert_eq!(missing_versions(&there, Some(&here)), expected);
        }
    }
}
