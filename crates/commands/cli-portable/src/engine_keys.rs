//! Fetches and describes the state of the keys of secrets engines, for `status` and `doctor`.

use conclave_client::{Client, ClientError};
use conclave_proto::{
    engine_keys::{EngineKeyStatus, KeyVersionStatus},
    messages::Status,
};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(4);
const NAMED_VERSIONS_MAX: usize = 10;
/// How long after a restore its lost period is shown.
const LOSS_SHOWN_MS: u64 = 30 * 24 * 60 * 60 * 1000;
/// The state machine version from which a cluster can have keys.
const KEYS_VERSION: u32 = 14;

/// The node to ask about keys and certificates: the unsealed one that has applied the most, if it can have keys yet.
pub(crate) fn newest_node(client: &Client, responses: &[Result<Status, ClientError>]) -> Option<Client> {
    let statuses = responses.iter().enumerate();
    let statuses = statuses.filter_map(|(position, response)| Some((position, response.as_ref().ok()?)));
    let newest = statuses
        .filter(|(_, status)| !status.sealed && status.rules_version >= KEYS_VERSION)
        .max_by_key(|(_, status)| status.applied_index);
    newest.map(|(position, _)| client.at(position).with_timeout(client.timeout().min(TIMEOUT)))
}

/// The lines of `status`. A failure has one too, because no line means that there is nothing to do.
pub(crate) fn warnings(response: &Result<EngineKeyStatus, ClientError>) -> Vec<String> {
    match response {
        Ok(status) => {
            let warnings = backup_warning(status).into_iter().chain(nonce_warning(status));
            warnings.chain(loss_warnings(status)).collect()
        }
        Err(error) => vec![failure_warning(error)],
    }
}

pub(crate) fn failure_warning(error: &ClientError) -> String {
    format!("the state of engines' keys is unknown: {error}")
}

/// Names the key versions that no backup has.
pub(crate) fn backup_warning(status: &EngineKeyStatus) -> Option<String> {
    let count = status.versions_without_backup;
    let versions = list(&status.without_backup, count, |_| String::new())?;
    let reason = if status.has_backup_schedule {
        ""
    } else {
        "; no backups are scheduled"
    };
    Some(format!("key versions that no backup has: {versions}{reason}"))
}

/// Names the key versions that are nearing the safe number of encryptions.
pub(crate) fn nonce_warning(status: &EngineKeyStatus) -> Option<String> {
    let versions = &status.near_nonce_limit;
    let versions = list(versions, versions.len() as u64, |version| {
        format!(" ({} encryptions)", version.encryptions)
    })?;
    Some(format!(
        "key versions that must be rotated before they reach 2^32 encryptions: {versions}"
    ))
}

/// Names the period of each recent restore or recovery.
pub(crate) fn loss_warnings(status: &EngineKeyStatus) -> Vec<String> {
    let periods = status.lost_periods.iter();
    let recent = periods.filter(|period| status.time_ms.saturating_sub(period.until_ms) < LOSS_SHOWN_MS);
    let warnings = recent.map(|period| {
        format!(
            "the cluster was restored or recovered: keys that were created or rotated {period} may be lost"
        )
    });
    warnings.collect()
}

/// The first of `count` versions. `None` if there are none.
fn list(
    versions: &[KeyVersionStatus],
    count: u64,
    detail: fn(&KeyVersionStatus) -> String,
) -> Option<String> {
    let names: Vec<String> = versions
        .iter()
        .take(NAMED_VERSIONS_MAX)
        .map(|version| {
            format!(
                "{} version {}{}",
                version.key.escape_debug(),
                version.version,
                detail(version)
            )
        })
        .collect();
    let rest = match count.saturating_sub(names.len() as u64) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    (!names.is_empty()).then(|| names.join(", ") + &rest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_proto::engine_keys::LostPeriod;

    #[test]
    fn versions_near_the_limit_are_named_and_old_restores_are_not() {
        let version = KeyVersionStatus {
            key: "transit/a".to_owned(),
            version: 2,
            created_ms: 0,
            encryptions: 7,
        };
        let status = EngineKeyStatus {
            near_nonce_limit: vec![version; NAMED_VERSIONS_MAX + 1],
            lost_periods: vec![LostPeriod::default()],
            time_ms: LOSS_SHOWN_MS,
            ..EngineKeyStatus::default()
        };
        let warning = nonce_warning(&status).unwrap();
        assert!(
            warning.ends_with("transit/a version 2 (7 encryptions) and 1 more"),
            "{warning}"
        );
        assert_eq!((backup_warning(&status), loss_warnings(&status).len()), (None, 0));
    }

    #[test]
    fn a_failure_does_not_look_like_a_cluster_without_keys() {
        assert!(warnings(&Ok(EngineKeyStatus::default())).is_empty());
        let lines = warnings(&Err(ClientError::Other("timed out".to_owned())));
        assert!(lines[0].contains("is unknown"), "{lines:?}");
    }
}
