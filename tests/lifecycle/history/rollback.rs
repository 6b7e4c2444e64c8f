//! A rollback returns to a version that was active. Only for a secret that is older than history may it guess, with a warning.

use super::{
    Site,
    truth::{Truth, describe},
};
use crate::conclave::items;

pub(super) fn roll_back(site: &mut Site, name: &str) -> Option<()> {
    let secret = describe(&site.conclave, name)?;
    let active = secret["active"].as_u64();
    let readable: Vec<u64> = items(&secret["versions"])
        .iter()
        .filter(|version| version["state"] == "enabled")
        .filter_map(|version| version["version"].as_u64())
        .collect();
    let highest_below = readable
        .iter()
        .copied()
        .filter(|&version| Some(version) < active)
        .max();
    let predates_history = secret["created_ms"].as_u64() < Some(site.origin.time_ms);

    let response = site.conclave.run(&format!("secret rollback {name} --yes"));
    let version = Truth::read(&site.conclave).secrets.get(name).copied();
    let (holds, kind) = if !response.is_success {
        // History cannot rule out any version of such a secret.
        let has_target = predates_history && version.is_some() && highest_below.is_some();
        (
            !has_target,
            "a rollback rejects a secret that 0.4 could roll back",
        )
    } else if response.text.contains("history does not show") {
        (
            predates_history && version == highest_below,
            "a rollback guesses wrongly or needlessly",
        )
    } else {
        let mut earlier_versions = site
            .snapshots
            .iter()
            .filter_map(|(_, truth)| truth.secrets.get(name));
        let was_active = earlier_versions.any(|&earlier| Some(earlier) == version);
        (
            was_active && version != active,
            "a rollback does not return to an earlier active version",
        )
    };
    site.undo_verdicts.require(holds, kind, || {
        format!("{}; before: {secret}; now {version:?}", response.text.trim())
    });
    response.ok().map(drop)
}
