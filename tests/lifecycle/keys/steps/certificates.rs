//! Hosts obtain X.509 certificates, and an administrator revokes them.

use super::{Outcome, Scope, Step, choose_authority};
use crate::{
    conclave::text,
    dice::Dice,
    keys::site::{HOSTS, Leaf, Site},
};
use serde_json::json;

pub(super) const STEPS: &[Step] = &[
    Step::new("issue certificates", 7, issue),
    Step::new("revoke a certificate", 4, revoke),
];

/// Each host obtains one. No lifetime ends between a step and its checks.
fn issue(site: &mut Site, dice: &mut Dice) -> Option<Outcome> {
    let (authority, mount) = choose_authority(site, dice, |_| true)?;
    let (scope, issuer) = (Scope::Authority(authority), site.issuer(&mount, "default"));
    for host in HOSTS {
        let (name, ttl) = (
            dice.pick(&["www.example.com", "api.example.com"]),
            dice.pick(&["7h", "480h", "720h"]),
        );
        let (conclave, file) = (&site.conclave, format!("{host}-{}", site.step_number));
        conclave.note(format!(
            "{file}.pem is requested from {mount}, for {name} and {ttl}"
        ));
        let body = json!({"common_name": name, "ttl": ttl});
        let response = conclave.vault(&site.log_in(host), &format!("{mount}/issue/default"), body);
        if !response.is_success {
            let is_revoked = site.authorities[authority]
                .revoked_issuers
                .contains(text(&issuer["issuer_id"]));
            return Some(scope.tried(response).requiring(is_revoked, "is rejected"));
        }
        let data = &response.json["data"];
        conclave.write_file(&format!("{file}.pem"), text(&data["certificate"]));
        conclave.write_file(&format!("{file}.key"), text(&data["private_key"]));
        let urls = conclave.tool(
            "openssl",
            &format!("x509 -in {file}.pem -noout -ext crlDistributionPoints"),
        );
        site.authorities.get_mut(authority)?.leaves.push(Leaf {
            file,
            serial: text(&data["serial_number"]).to_owned(),
            key_id: text(&issuer["key_id"]).to_owned(),
            expires_s: data["expiration"].as_i64().expect("a time"),
            is_revoked: false,
            request: Some((host, name)),
            crl_path: urls
                .text
                .split_once("/v1/")
                .map(|(_, path)| path.trim().to_owned()),
        });
    }
    Some(scope.event())
}

pub(super) fn revoke(site: &mut Site, dice: &mut Dice) -> Option<Outcome> {
    let (name, mount) = choose_authority(site, dice, |authority| !authority.leaves.is_empty())?;
    let leaves = site.authorities[name].leaves.iter().enumerate();
    let leaves = leaves.filter(|(_, leaf)| !leaf.is_revoked && leaf.expires_s > site.conclave.now_s());
    let (index, leaf) = dice.choose(leaves.map(|item| (item.1.file.clone(), item)))?;
    let by_file = format!("pki revoke {}.pem --yes", leaf.file);
    let response = match dice.roll() % 4 {
        0 if !mount.contains('/') => site.conclave.run(&by_file),
        1 if leaf.request.is_some() => {
            site.run(&mount, &format!("pki revoke --serial {} --yes", leaf.serial))
        }
        _ => site.run(&mount, &by_file),
    };
    site.authorities.get_mut(name)?.leaves[index].is_revoked = response.is_success;
    Some(Scope::Authority(name).done(response))
}
