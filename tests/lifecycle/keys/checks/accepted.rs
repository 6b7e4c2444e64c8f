//! "Revoked" means rejected, and every other certificate keeps working until it expires.

use crate::{
    conclave::happens_within,
    keys::{site::Site, verifiers::Verification},
    theme::Verdicts,
};
use serde_json::Value;
use std::{collections::BTreeMap, time::Duration};

/// Nodes load a new role's CA for their handshakes in the background.
const TRUST_TIMEOUT: Duration = Duration::from_secs(10);

/// OpenSSL gets the CRLs from the issuers' routes, from `pki crl`, and from the URLs in the certificates.
pub(super) fn check_lists(site: &Site, verification: &Verification<'_>, verdicts: &mut Verdicts) {
    let (authority, mount) = (verification.authority, &verification.authority.mount);
    super::check_completeness(site, mount, authority.withheld_crl.is_some(), verdicts);
    let Some(decisions) = &verification.decisions else {
        return verdicts.require(site.is_in_doubt, "a CRL is withheld without a restore", || {
            mount.clone()
        });
    };
    for leaf in authority
        .leaves
        .iter()
        .filter(|leaf| !authority.hides_revocation(leaf))
    {
        let (state, decision) = (verification.state(site, leaf), &decisions[&leaf.file]);
        let kind = format!("OpenSSL disagrees that a certificate is {state}");
        verdicts.require(decision.is_ok() == (state == "valid"), &kind, || {
            format!("{} of {mount}: {decision:?}", leaf.file)
        });
    }
    // The other sources cost processes, so they take turns.
    let (source, lists) = match site.step_number % 2 {
        0 => ("`pki crl`", saved_lists(site, mount)),
        _ => ("its URL", downloaded_lists(site, verification)),
    };
    let others = verification.decide(site, &lists).expect("the roots' CRLs");
    for leaf in authority.leaves.iter().filter(|leaf| leaf.request.is_some()) {
        let decision = &others[&leaf.file];
        let kind = format!("with the CRLs of {source}, OpenSSL decides differently about a certificate");
        verdicts.require(decision.is_ok() == decisions[&leaf.file].is_ok(), &kind, || {
            format!("{} of {mount}: {decision:?}", leaf.file)
        });
    }
}

fn saved_lists(site: &Site, mount: &str) -> String {
    let file = format!("{}-{}.crl", mount.replace('/', "-"), site.step_number);
    site.run(mount, &format!("pki crl --output {file}")).expect();
    site.conclave.read_file(&file)
}

fn downloaded_lists(site: &Site, verification: &Verification<'_>) -> String {
    let (conclave, mut lists) = (&site.conclave, BTreeMap::new());
    for path in verification
        .authority
        .leaves
        .iter()
        .flat_map(|leaf| &leaf.crl_path)
    {
        lists.entry(path).or_insert_with(|| {
            conclave.write_file("list.der", &conclave.vault("", path, Value::Null).bytes);
            conclave.tool("openssl", "crl -inform DER -in list.der")
        });
    }
    // One dead URL must not be hidden by another that has the same CRL.
    let lists = lists
        .into_values()
        .map(|list| list.is_success.then_some(list.text));
    lists.collect::<Option<_>>().unwrap_or_default()
}

/// Conclave's own login rejects every revocation that it can know, and nothing for doubt alone.
pub(super) fn check_logins(site: &Site, verification: &Verification<'_>, verdicts: &mut Verdicts) {
    let authority = verification.authority;
    for leaf in &authority.leaves {
        let (state, logins) = (verification.state(site, leaf), || verification.logins(site, leaf));
        let holds = match state {
            "valid" => happens_within(TRUST_TIMEOUT, || !logins().contains(&false)),
            _ if site.is_in_doubt || authority.hides_revocation(leaf) => continue,
            _ => !logins().contains(&true),
        };
        let kind = format!("the certificate login disagrees that a certificate is {state}");
        verdicts.require(holds, &kind, || format!("{} of {}", leaf.file, authority.mount));
    }
}
