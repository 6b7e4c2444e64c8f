//! OCSP responses verify and are right. Only a restore explains `unknown`, which verifiers must not cache for long.

use crate::{
    conclave::text,
    keys::{site::Site, verifiers::Verification},
    theme::Verdicts,
};
use jiff::{civil::DateTime, tz::Offset};

const QUERIES_MAX: usize = 16;
const DOUBT_S_MAX: i64 = 60;

pub(super) fn check(site: &Site, verification: &Verification<'_>, verdicts: &mut Verdicts) {
    let (conclave, mount) = (&site.conclave, &verification.authority.mount);
    for issuer in verification
        .issuers
        .iter()
        .filter(|issuer| !verification.is_revoked(issuer))
    {
        let leaves = verification
            .leaves_of(issuer)
            .filter(|leaf| leaf.request.is_some() && leaf.expires_s > conclave.now_s());
        let leaves: Vec<_> = leaves.take(QUERIES_MAX).collect();
        if leaves.is_empty() {
            continue;
        }
        conclave.write_file("issuer.pem", text(&issuer["certificate"]));
        let queries: Vec<_> = leaves
            .iter()
            .map(|leaf| format!("-cert {}.pem", leaf.file))
            .collect();
        let line = format!(
            "ocsp -CAfile roots.pem -attime {} -validity_period 9999999 -url {}/v1/{mount}/ocsp -issuer issuer.pem {}",
            conclave.now_s() + 60,
            conclave
                .cluster
                .api(site.step_number as usize % conclave.cluster.len()),
            queries.join(" ")
        );
        let output = conclave.tool("openssl", &line).text;
        if site.is_in_doubt && output.contains("trylater") {
            continue;
        }
        verdicts.require(
            output.contains("Response verify OK"),
            "a response does not verify",
            || output.clone(),
        );
        for leaf in leaves {
            let (_, status) = output
                .split_once(&format!("{}.pem: ", leaf.file))
                .unwrap_or_default();
            let detail = || format!("{} of {mount}: {status}", leaf.file);
            if site.is_in_doubt && status.starts_with("unknown") {
                let is_brief =
                    next_update_s(status).is_some_and(|time_s| time_s <= conclave.now_s() + DOUBT_S_MAX);
                verdicts.require(is_brief, "doubt is signed for over a minute", detail);
            } else {
                let expected = if leaf.is_revoked { "revoked" } else { "good" };
                verdicts.require(
                    status.starts_with(expected),
                    &format!("the status is not {expected}"),
                    detail,
                );
            }
        }
    }
}

fn next_update_s(status: &str) -> Option<i64> {
    let date = status.split_once("Next Update: ")?.1.split_once(" GMT")?.0;
    let time = DateTime::strptime("%b %e %T %Y", date).ok()?;
    Some(Offset::UTC.to_timestamp(time).ok()?.as_second())
}
