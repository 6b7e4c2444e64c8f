//! Unless `doctor`'s evaluation warns about a mount, its role issues its longest certificate, which verifies until its last
//! minute. No issuer ever signs beyond the first one's constraints, or after its revocation.

use crate::{
    conclave::{items, text},
    keys::{
        site::{MAX_TTL_S, Site},
        verifiers::{Verification, verify},
    },
    theme::Verdicts,
};
use serde_json::{Value, json};

pub(super) fn check(site: &Site, verification: &Verification<'_>, verdicts: &mut Verdicts) {
    let (conclave, authority) = (&site.conclave, verification.authority);
    let mount = &authority.mount;
    let issue = |name: &str, ttl_s: i64| {
        conclave.write(
            &format!("{mount}/issue/default"),
            json!({"common_name": name, "ttl": ttl_s}),
        )
    };
    let last_minute_s = conclave.now_s() + MAX_TTL_S - 60;
    let longest = issue("probe.example.com", MAX_TTL_S);
    let output = if longest.is_success {
        conclave.write_file("probe.pem", text(&longest.json["data"]["certificate"]));
        verify(
            site,
            &longest.json["data"]["issuing_ca"],
            last_minute_s,
            "probe.pem",
        )
    } else {
        longest.text
    };
    let status = conclave
        .request(
            &conclave.root_token,
            "/conclave/v1/engine-certificates",
            Value::Null,
        )
        .expect();
    let warnings = items(&status["expiring_issuers"])
        .iter()
        .chain(items(&status["problems"]));
    let (imports, others): (Vec<_>, Vec<_>) = warnings
        .filter(|warning| warning["mount"] == format!("{mount}/"))
        .partition(|warning| warning["kind"] == "import");
    verdicts.require(
        imports.is_empty() == authority.withheld_crl.is_none(),
        "the warning about an imported CA's CRL is missing or stale",
        || format!("{mount}: {status}"),
    );
    match others.first() {
        Some(warning) => verdicts.require(authority.has_defect, "no step explains a warning", || {
            warning.to_string()
        }),
        None => verdicts.require(
            output.contains("probe.pem: OK"),
            "a role's longest certificate fails without a warning",
            || format!("{mount}: {output}"),
        ),
    }
    if authority.is_constrained {
        verdicts.require(
            !issue("probe.example.org", 60).is_success,
            "a CA has lost its name constraints",
            || mount.clone(),
        );
    }
    let default = site.issuer(mount, "default");
    if verification.is_revoked(&default) && !site.is_in_doubt {
        verdicts.require(!longest.is_success, "a revoked CA issues", || mount.clone());
    }
}
