//! The truth about X.509 certificates: what OpenSSL and Conclave's certificate login do with them.

use super::site::{Authority, Leaf, ROOT_MOUNT, Site};
use crate::conclave::{block_on, build_request, text};
use conclave_testkit::{Identity, setec::Setec};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// A mount's issuers, and OpenSSL's decisions with their current CRLs.
pub(super) struct Verification<'a> {
    pub authority: &'a Authority,
    pub issuers: Vec<Value>,
    /// `None` if a CRL is withheld.
    pub decisions: Option<Decisions>,
}

/// By the file of each leaf: acceptance, or OpenSSL's output.
pub(super) type Decisions = BTreeMap<String, Result<(), String>>;

impl<'a> Verification<'a> {
    pub(super) fn new(site: &Site, authority: &'a Authority) -> Self {
        let issuers = site.issuers(&authority.mount);
        let lists = published_lists(site, &authority.mount, &issuers);
        let mut verification = Self {
            authority,
            issuers,
            decisions: None,
        };
        verification.decisions = lists.and_then(|lists| verification.decide(site, &lists));
        verification
    }

    /// Verifies each leaf with these CRLs and those of the roots. One valid path is enough.
    pub(super) fn decide(&self, site: &Site, lists: &str) -> Option<Decisions> {
        let conclave = &site.conclave;
        let root_lists = match &self.authority.offline_root {
            Some(stem) => conclave.read_file(&format!("{stem}.crl")),
            None => published_lists(site, ROOT_MOUNT, &site.issuers(ROOT_MOUNT))?,
        };
        conclave.write_file("lists.pem", &format!("{lists}\n{root_lists}"));
        let mut decisions = Decisions::new();
        for issuer in &self.issuers {
            let leaves = self.leaves_of(issuer).map(|leaf| &*leaf.file);
            let files: Vec<_> = leaves
                .filter(|file| decisions.get(*file) != Some(&Ok(())))
                .collect();
            if files.is_empty() {
                continue;
            }
            let arguments = format!("-CRLfile lists.pem -crl_check_all {}.pem", files.join(".pem "));
            let output = verify(site, &issuer["certificate"], conclave.now_s() + 60, &arguments);
            for file in files {
                let is_accepted = output.contains(&format!("{file}.pem: OK"));
                decisions.insert(
                    file.to_owned(),
                    is_accepted.then_some(()).ok_or_else(|| output.clone()),
                );
            }
        }
        Some(decisions)
    }

    pub(super) fn leaves_of(&self, issuer: &Value) -> impl Iterator<Item = &'a Leaf> {
        self.authority
            .leaves
            .iter()
            .filter(|leaf| issuer["key_id"] == leaf.key_id)
    }

    pub(super) fn accepts(&self, leaf: &Leaf) -> Option<bool> {
        Some(self.decisions.as_ref()?[&leaf.file].is_ok())
    }

    /// The intermediate that a leaf's holder sends, which is a revoked one only if there is no other.
    fn intermediate(&self, leaf: &Leaf) -> &Value {
        let issuers = self
            .issuers
            .iter()
            .filter(|issuer| issuer["key_id"] == leaf.key_id);
        issuers
            .min_by_key(|issuer| self.is_revoked(issuer))
            .expect("an issuer")
    }

    pub(super) fn is_revoked(&self, issuer: &Value) -> bool {
        self.authority
            .revoked_issuers
            .contains(text(&issuer["issuer_id"]))
    }

    /// What the steps have done to a leaf.
    pub(super) fn state(&self, site: &Site, leaf: &Leaf) -> &'static str {
        if leaf.expires_s < site.conclave.now_s() {
            "expired"
        } else if leaf.is_revoked {
            "revoked"
        } else if self.is_revoked(self.intermediate(leaf)) {
            "below a revoked CA"
        } else {
            "valid"
        }
    }

    /// Whether each node returns a token. A node can also reject the certificate in the handshake.
    pub(super) fn logins(&self, site: &Site, leaf: &Leaf) -> Vec<bool> {
        let (conclave, cluster) = (&site.conclave, &site.conclave.cluster);
        let certificate = conclave.read_file(&format!("{}.pem", leaf.file));
        conclave.write_file(
            "chain.pem",
            &format!("{certificate}\n{}", text(&self.intermediate(leaf)["certificate"])),
        );
        let identity = Identity {
            certificate: cluster.path().join("chain.pem"),
            key: cluster.path().join(format!("{}.key", leaf.file)),
        };
        let http = Setec::new(cluster, Some(&identity));
        let log_in = |_| {
            let request = build_request(&http, "", "POST", "/v1/auth/cert/login", &json!({}));
            block_on(async { request.send().await }).is_ok_and(|response| response.status().is_success())
        };
        (0..cluster.len()).map(log_in).collect()
    }
}

/// The output of `openssl verify`.
pub(super) fn verify(site: &Site, intermediate: &Value, time_s: i64, arguments: &str) -> String {
    site.conclave.write_file("issuer.pem", text(intermediate));
    let line = format!("verify -trusted roots.pem -untrusted issuer.pem -attime {time_s} {arguments}");
    site.conclave.tool("openssl", &line).text
}

fn published_lists(site: &Site, mount: &str, issuers: &[Value]) -> Option<String> {
    let lists = issuers.iter().map(|issuer| {
        let path = format!("{mount}/issuer/{}/crl/pem", text(&issuer["issuer_id"]));
        let response = site.conclave.vault("", &path, Value::Null);
        response.is_success.then(|| response.text + "\n")
    });
    lists.collect()
}
