//! X.509 CAs are created, imported, renewed, cross-signed, moved and revoked.

use super::{Outcome, Scope, Step, choose_authority};
use crate::{
    conclave::{Response, items, text},
    dice::Dice,
    keys::{
        outside,
        site::{Authority, Leaf, MAX_TTL_S, ROOT_MOUNT, Site},
    },
};
use serde_json::{Value, json};

pub(super) const STEPS: &[Step] = &[
    Step::new("add a constrained CA", 3, add_constrained),
    Step::new("import a CA by the API", 2, |site, dice| {
        import(site, dice, false)
    }),
    Step::new("import a CA with its CRL", 2, |site, dice| {
        import(site, dice, true)
    })
    .requiring("pki issuer", "import"),
    Step::new("import a CA's last CRL", 1, import_crl),
    Step::new("renew an issuer", 4, |site, dice| {
        let (name, mount) = choose_authority(site, dice, is_online)?;
        Some(Scope::Authority(name).done(renew(site, &mount)))
    }),
    Step::new("renew at an offline root", 2, renew_offline).requiring("pki", "request-issuer"),
    Step::new("replace the root", 2, replace_root),
    Step::new("cross-sign", 2, cross_sign),
    Step::new("move a PKI mount", 2, move_mount),
    Step::new("revoke an issuer", 2, revoke),
];

fn is_online(authority: &Authority) -> bool {
    authority.offline_root.is_none()
}

/// Its role allows any name, so that only the CA's constraints limit it.
fn create_mount(site: &Site, mount: &'static str) -> Authority {
    let (namespace, path) = mount.split_at(mount.find('/').map_or(0, |slash| slash + 1));
    let url = format!(
        "{}/v1/{mount}/issuer/{{{{issuer_id}}}}/crl/der",
        site.conclave.cluster.api(0)
    );
    for (path, body) in [
        (
            format!("{namespace}sys/mounts/{path}"),
            json!({"type": "pki", "config": {"max_lease_ttl": "43800h"}}),
        ),
        (
            format!("{mount}/config/urls"),
            json!({"crl_distribution_points": url, "enable_templating": true}),
        ),
        (
            format!("{mount}/roles/default"),
            json!({"allow_any_name": true, "key_type": "ec", "max_ttl": MAX_TTL_S}),
        ),
    ] {
        site.write(&path, body).expect();
    }
    Authority {
        mount: mount.to_owned(),
        is_constrained: true,
        ..Authority::default()
    }
}

/// Has the current root sign the CSR that a route returns.
fn certify(site: &Site, authority: &Authority, route: &str, request: Value) -> Response {
    let mount = &authority.mount;
    let csr = site
        .write(&format!("{mount}/intermediate/{route}"), request)
        .expect();
    let domains = Vec::from_iter(authority.is_constrained.then_some("example.com"));
    let body = json!({"csr": csr["data"]["csr"], "use_csr_values": true, "permitted_dns_domains": domains, "ttl": "8760h"});
    let signed = site
        .write(&format!("{ROOT_MOUNT}/root/sign-intermediate"), body)
        .expect();
    let chain: Vec<_> = items(&signed["data"]["ca_chain"]).iter().map(text).collect();
    site.write(
        &format!("{mount}/intermediate/set-signed"),
        json!({"certificate": chain.join("\n")}),
    )
}

fn add_constrained(site: &mut Site, _: &mut Dice) -> Option<Outcome> {
    let name = Some("team").filter(|name| !site.authorities.contains_key(name))?;
    let authority = create_mount(site, name);
    let response = certify(
        site,
        &authority,
        "generate/internal",
        json!({"common_name": "Team CA", "key_type": "ec"}),
    );
    site.authorities.insert(name, authority);
    Some(Scope::Authority(name).done(response))
}

fn import(site: &mut Site, dice: &mut Dice, has_crl: bool) -> Option<Outcome> {
    let name = Some(dice.pick(&["corp", "eu/corp"])).filter(|name| !site.authorities.contains_key(name))?;
    let (conclave, stem) = (&site.conclave, format!("ca-{}", site.step_number));
    let (root_days, days) = dice.pick(&[(3_000, 1_000), (3_000, 45), (45, 1_000)]);
    conclave.note(format!("{stem} has {days} days left, and its root {root_days}"));
    outside::create(conclave, &stem, root_days, days);
    let parts = [".key", ".pem", "-root.pem"].map(|suffix| conclave.read_file(&format!("{stem}{suffix}")));
    site.trust(&parts[2]);
    let mut authority = create_mount(site, name);
    if has_crl {
        conclave.write_file("bundle.pem", &parts.concat());
        site.run(
            name,
            &format!("pki issuer import {stem} bundle.pem --crl {stem}.crl"),
        )
        .expect();
    } else {
        conclave.note(format!("{name}/config/ca imports it"));
        conclave
            .write(
                &format!("{name}/config/ca"),
                json!({"pem_bundle": parts.concat()}),
            )
            .expect();
        authority.withheld_crl = Some(format!("{stem}.crl"));
    }
    authority.offline_root = Some(format!("{stem}-root"));
    authority.has_defect = days.min(root_days) * 86_400 < MAX_TTL_S;
    authority.leaves.extend(outside::SERIALS.map(|serial| Leaf {
        file: format!("{stem}-{serial:x}"),
        serial: format!("{serial:x}"),
        key_id: text(&site.issuer(name, "default")["key_id"]).to_owned(),
        expires_s: conclave.now_s() + outside::LEAF_DAYS * 86_400,
        is_revoked: serial == outside::SERIALS[0],
        ..Leaf::default()
    }));
    site.authorities.insert(name, authority);
    Some(Scope::Authority(name).event())
}

fn import_crl(site: &mut Site, dice: &mut Dice) -> Option<Outcome> {
    let (name, mount) = choose_authority(site, dice, |authority| authority.withheld_crl.is_some())?;
    let file = site.authorities.get_mut(name)?.withheld_crl.take()?;
    // The mount's own CRL lacks the same revocations as the mount.
    site.run(&mount, &format!("pki crl --output own-{file}")).expect();
    let own_import = site.run(&mount, &format!("pki revocations import own-{file}"));
    let response = site.run(&mount, &format!("pki revocations import {file}"));
    Some(Scope::Authority(name).done(response).requiring(
        !own_import.is_success,
        "succeeds with a CRL that lacks revocations",
    ))
}

fn renew(site: &Site, mount: &str) -> Response {
    site.run(mount, &format!("pki renew-issuer --root-mount {ROOT_MOUNT}"))
}

fn renew_offline(site: &mut Site, dice: &mut Dice) -> Option<Outcome> {
    let (name, mount) = choose_authority(site, dice, |authority| !is_online(authority))?;
    let (root, stem) = (site.authorities[name].offline_root.as_ref()?, site.step_number);
    site.run(&mount, &format!("pki request-issuer --output {stem}.csr"))
        .expect();
    let line = format!(
        "x509 -req -in {stem}.csr -CA {root}.pem -CAkey {root}.key -days 999 -copy_extensions copy -out {stem}.pem"
    );
    site.conclave.tool("openssl", &line).expect();
    Some(Scope::Authority(name).done(site.run(&mount, &format!("pki install-issuer {stem}.pem {root}.pem"))))
}

fn replace_root(site: &mut Site, _: &mut Dice) -> Option<Outcome> {
    let body =
        json!({"common_name": format!("Root {}", site.step_number), "key_type": "ec", "ttl": "87600h"});
    let root = site
        .write(&format!("{ROOT_MOUNT}/root/rotate/internal"), body)
        .expect();
    site.trust(text(&root["data"]["certificate"]));
    let response = site.write(
        &format!("{ROOT_MOUNT}/config/issuers"),
        json!({"default": "next"}),
    );
    let has_switched = site.issuer(ROOT_MOUNT, "default")["issuer_id"] == root["data"]["issuer_id"];
    Some(
        Scope::Authority("pki")
            .done(response)
            .requiring(has_switched, "succeeds without its effect"),
    )
}

/// The row of the default issuer in the mount's list.
fn default_issuer(site: &Site, mount: &str) -> (String, Value) {
    let id = text(&site.issuer(mount, "default")["issuer_id"]).to_owned();
    let row = site.data(mount, "issuers?list=true")["key_info"][&id].take();
    (id, row)
}

fn cross_sign(site: &mut Site, dice: &mut Dice) -> Option<Outcome> {
    let (name, mount) = choose_authority(site, dice, is_online)?;
    let (_, issuer) = default_issuer(site, &mount);
    let request =
        json!({"key_ref": issuer["key_id"], "common_name": text(&issuer["subject"]).strip_prefix("CN=")?});
    Some(Scope::Authority(name).done(certify(site, &site.authorities[name], "cross-sign", request)))
}

fn move_mount(site: &mut Site, dice: &mut Dice) -> Option<Outcome> {
    let (name, from) = choose_authority(site, dice, |_| true)?;
    let paths = ["", "-b", "-c"].map(|suffix| (suffix.to_owned(), format!("{name}{suffix}")));
    let to = dice.choose(paths.into_iter().filter(|(_, to)| *to != from))?;
    let paths = format!("{from} {to}").replace("eu/", "");
    let namespace = name.split_once('/').map_or("root", |(namespace, _)| namespace);
    site.conclave
        .run(&format!("mount move {paths} --namespace {namespace} --yes"))
        .expect();
    site.authorities.get_mut(name)?.mount = to;
    Some(Scope::Authority(name).event())
}

/// Revokes the default issuer at its root, usually after replacing it.
fn revoke(site: &mut Site, dice: &mut Dice) -> Option<Outcome> {
    let is_replaced = !dice.one_in(3);
    revoke_default(site, dice, is_replaced)
}

pub(super) fn revoke_default(site: &mut Site, dice: &mut Dice, is_replaced: bool) -> Option<Outcome> {
    let (name, mount) = choose_authority(site, dice, is_online)?;
    let (id, issuer) = default_issuer(site, &mount);
    if is_replaced {
        renew(site, &mount).expect();
    }
    site.run(
        ROOT_MOUNT,
        &format!("pki revoke --serial {} --yes", text(&issuer["serial_number"])),
    )
    .expect();
    let authority = site.authorities.get_mut(name)?;
    authority.revoked_issuers.insert(id);
    authority.has_defect = true;
    Some(Scope::Authority(name).event())
}
