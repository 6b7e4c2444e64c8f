//! A transit key's usage names each host that depends on a version.

use crate::{
    conclave::items,
    keys::site::{KEY, Site},
    theme::Verdicts,
};

pub(super) fn check(site: &Site, verdicts: &mut Verdicts) {
    let usage = site.data(KEY, "usage");
    for (version, host) in &site.key_uses {
        let row = items(&usage["versions"])
            .iter()
            .find(|row| row["version"] == *version)
            .expect("a version");
        let detail = || format!("{host}: {row}");
        verdicts.require(
            row["state"] == "in_use",
            "a version that a host needs is not in use",
            detail,
        );
        verdicts.require(
            row["callers"].to_string().contains(host),
            "a version's callers lack a host",
            detail,
        );
    }
}
