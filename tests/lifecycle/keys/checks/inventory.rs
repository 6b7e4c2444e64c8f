//! The inventory calls valid what OpenSSL accepts, and knows which certificate a host has yet to renew.

use crate::{
    conclave::items,
    keys::{site::Site, verifiers::Verification},
    theme::Verdicts,
};

pub(super) fn check(site: &Site, verification: &Verification<'_>, verdicts: &mut Verdicts) {
    let (mount, leaves) = (&verification.authority.mount, &verification.authority.leaves);
    let pages = ["state=valid", "without_successor=true"]
        .map(|query| site.data(mount, &format!("inventory?limit=1000&{query}")));
    for leaf in leaves.iter().filter(|leaf| leaf.request.is_some()) {
        let Some(is_accepted) = verification.accepts(leaf) else {
            return;
        };
        let [is_valid, is_last] = pages.each_ref().map(|page| {
            items(&page["certificates"])
                .iter()
                .any(|row| row["serial_number"] == leaf.serial)
        });
        let detail = || {
            format!(
                "{} of {mount}, which is {}",
                leaf.file,
                verification.state(site, leaf)
            )
        };
        verdicts.require(
            is_valid == is_accepted,
            "OpenSSL disagrees about what is valid",
            detail,
        );
        let others = leaves.iter().filter(|other| {
            other.request == leaf.request
                && other.file != leaf.file
                && verification.accepts(other) == Some(true)
        });
        let covered_until_s = others.map(|other| other.expires_s).max().unwrap_or(0);
        if is_accepted && covered_until_s != leaf.expires_s {
            let kind = if is_last {
                "a renewed certificate has no successor"
            } else {
                "a host's last certificate has a successor"
            };
            verdicts.require(is_last == (covered_until_s < leaf.expires_s), kind, detail);
        }
    }
}
