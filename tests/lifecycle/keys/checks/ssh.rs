//! A host that fetches the CA keys and the KRL accepts exactly the certificates that are not revoked, and the inventory agrees.

use crate::{
    conclave::{items, text},
    keys::site::{Site, SshCertificate},
    theme::Verdicts,
};
use serde_json::Value;

pub(super) fn check(site: &Site, verdicts: &mut Verdicts) {
    let (conclave, mount, certificates) = (&site.conclave, site.ssh_mount, &site.ssh_certificates);
    let lacks_list = certificates
        .iter()
        .any(|certificate| certificate.withheld_krl.is_some() && !certificate.is_revoked);
    super::check_completeness(site, mount, lacks_list, verdicts);
    let is_current = site.update_ssh_host();
    verdicts.require(
        is_current || site.is_in_doubt,
        "a file is withheld without a restore",
        || mount.to_owned(),
    );
    let files: Vec<_> = certificates
        .iter()
        .map(|certificate| &*certificate.file)
        .collect();
    let output = conclave
        .tool("ssh-keygen", &format!("-Q -f krl {}", files.join(" ")))
        .text;
    let (keys, inventory) = (
        conclave.read_file("public_keys"),
        site.data(mount, "inventory?state=all"),
    );
    for SshCertificate {
        file,
        serial,
        issuer,
        is_revoked,
        ..
    } in certificates
    {
        let is_accepted = keys.contains(
            text(&issuer["public_key"])
                .split_whitespace()
                .nth(1)
                .expect("a key"),
        ) && output
            .lines()
            .any(|line| line.starts_with(file) && line.ends_with(": ok"));
        let kind = match (is_accepted, site.is_in_doubt) {
            (true, true) => "a restore makes a host accept a revoked certificate",
            (true, false) => "a host accepts a revoked certificate",
            (false, _) => "a host rejects a valid certificate",
        };
        verdicts.require(is_accepted != *is_revoked, kind, || file.clone());
        let is_its_row = |row: &&Value| {
            row["issuer_id"] == issuer["issuer_id"]
                && u64::from_str_radix(text(&row["serial_number"]), 16) == Ok(*serial)
        };
        if let Some(row) = items(&inventory["certificates"])
            .iter()
            .find(is_its_row)
            .filter(|_| is_current)
        {
            verdicts.require(
                (row["state"] == "valid") == is_accepted,
                "a host disagrees with the inventory",
                || format!("{file}: {row}"),
            );
        }
    }
}
