//! SSH CAs are imported, replaced, deleted and moved, and their certificates revoked.

use super::{Outcome, Scope, Step};
use crate::{
    conclave::text,
    dice::Dice,
    keys::site::{Site, SshCertificate},
};
use serde_json::json;

pub(super) const STEPS: &[Step] = &[
    Step::new("sign an SSH key", 4, sign),
    Step::new("import an SSH CA", 2, import),
    Step::new("import a CA's last KRL", 1, import_krl),
    Step::new("replace the SSH CA", 2, |site, _| {
        let body = json!({"key_type": "ed25519", "set_default": true});
        Some(Scope::Ssh.done(site.write(&format!("{}/issuers/import", site.ssh_mount), body)))
    }),
    Step::new("delete an SSH CA", 1, delete),
    Step::new("revoke an SSH certificate", 4, revoke),
    Step::new("move the SSH mount", 1, |site, _| {
        let from = site.ssh_mount;
        site.ssh_mount = if from == "ssh" { "hosts" } else { "ssh" };
        Some(
            Scope::Ssh.done(
                site.conclave
                    .run(&format!("mount move {from} {} --yes", site.ssh_mount)),
            ),
        )
    }),
];

fn sign(site: &mut Site, _: &mut Dice) -> Option<Outcome> {
    let body = json!({"public_key": site.conclave.read_file("user.pub")});
    let data = site
        .write(&format!("{}/sign/user", site.ssh_mount), body)
        .expect()["data"]
        .take();
    let file = format!("user-{}-cert.pub", site.step_number);
    site.conclave.write_file(&file, text(&data["signed_key"]));
    site.ssh_certificates.push(SshCertificate {
        file,
        serial: u64::from_str_radix(text(&data["serial_number"]), 16).expect("a number"),
        issuer: site.issuer(site.ssh_mount, text(&data["issuer_id"])),
        is_revoked: false,
        withheld_krl: None,
    });
    Some(Scope::Ssh.event())
}

/// The CA has numbered its certificates in sequence, and has revoked the first.
fn import(site: &mut Site, dice: &mut Dice) -> Option<Outcome> {
    let (conclave, ca, first) = (
        &site.conclave,
        format!("ssh-ca-{}", site.step_number),
        1 + dice.roll() % 40,
    );
    let serials = first..first + 8;
    let keys: Vec<_> = serials
        .clone()
        .map(|serial| format!("{ca}-{serial}.pub"))
        .collect();
    for key in &keys {
        conclave.write_file(key, &conclave.read_file("user.pub"));
    }
    for line in [
        format!("-q -t ed25519 -N  -f {ca}"),
        format!(
            "-q -s {ca} -I old -n deploy -V +52w -z +{first} {}",
            keys.join(" ")
        ),
        format!("-q -k -f {ca}.krl {ca}-{first}-cert.pub"),
    ] {
        conclave.tool("ssh-keygen", &line).expect();
    }
    let [private_key, public_key] = ["", ".pub"].map(|suffix| conclave.read_file(&format!("{ca}{suffix}")));
    let body = json!({"private_key": private_key, "public_key": public_key, "set_default": dice.one_in(2)});
    site.write(&format!("{}/issuers/import/{ca}", site.ssh_mount), body)
        .expect();
    let issuer = site.issuer(site.ssh_mount, &ca);
    site.ssh_certificates.extend(serials.map(|serial| SshCertificate {
        file: format!("{ca}-{serial}-cert.pub"),
        serial,
        issuer: issuer.clone(),
        is_revoked: false,
        withheld_krl: (serial == first).then(|| format!("{ca}.krl")),
    }));
    Some(Scope::Ssh.event())
}

/// One of the certificates that are not revoked.
fn choose(site: &Site, dice: &mut Dice, filter: impl Fn(&SshCertificate) -> bool) -> Option<usize> {
    let certificates = site.ssh_certificates.iter().enumerate();
    let certificates = certificates.filter(|(_, certificate)| !certificate.is_revoked && filter(certificate));
    dice.choose(certificates.map(|(index, certificate)| (certificate.file.clone(), index)))
}

fn import_krl(site: &mut Site, dice: &mut Dice) -> Option<Outcome> {
    let index = choose(site, dice, |certificate| certificate.withheld_krl.is_some())?;
    let file = site.ssh_certificates[index].withheld_krl.as_ref()?;
    let response = site.run(site.ssh_mount, &format!("ssh revocations import {file}"));
    site.ssh_certificates[index].is_revoked = response.is_success;
    Some(Scope::Ssh.done(response))
}

pub(super) fn delete(site: &mut Site, dice: &mut Dice) -> Option<Outcome> {
    let default = site.issuer(site.ssh_mount, "default");
    let index = choose(site, dice, |certificate| {
        certificate.issuer["issuer_id"] != default["issuer_id"]
    })?;
    let id = site.ssh_certificates[index].issuer["issuer_id"].clone();
    site.run(site.ssh_mount, &format!("ssh issuers delete {} --yes", text(&id)))
        .expect();
    for certificate in &mut site.ssh_certificates {
        certificate.is_revoked |= certificate.issuer["issuer_id"] == id;
    }
    Some(Scope::Ssh.event())
}

/// By its file, or by its serial number as sshd logs it, which Conclave may find ambiguous.
pub(super) fn revoke(site: &mut Site, dice: &mut Dice) -> Option<Outcome> {
    let index = choose(site, dice, |certificate| certificate.withheld_krl.is_none())?;
    let SshCertificate {
        file, serial, issuer, ..
    } = &site.ssh_certificates[index];
    let run = |selection: &str| site.run(site.ssh_mount, &format!("ssh revoke {selection} --yes"));
    let outcome = if dice.one_in(2) {
        Scope::Ssh.done(run(file))
    } else {
        Scope::Ssh.tried(run(&format!(
            "--serial {serial} --issuer {}",
            text(&issuer["issuer_id"])
        )))
    };
    site.ssh_certificates[index].is_revoked = outcome.response.is_success;
    Some(outcome)
}
