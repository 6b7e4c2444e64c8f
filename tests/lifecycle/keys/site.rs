//! The facts: the mounts, every certificate that was ever issued, and each revocation that was acknowledged.

use crate::conclave::{Conclave, Response, items, text};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The requesters. Each has an AppRole.
pub(super) const HOSTS: [&str; 2] = ["east", "west"];
pub(super) const ROOT_MOUNT: &str = "pki-root";
pub(super) const KEY: &str = "transit/keys/disk";
/// The longest lifetime that the X.509 roles allow.
pub(super) const MAX_TTL_S: i64 = 90 * 86_400;

pub(super) struct Site {
    pub conclave: Conclave,
    pub step_number: u64,
    /// The issuing mounts, by their first path.
    pub authorities: BTreeMap<&'static str, Authority>,
    pub ssh_mount: &'static str,
    pub ssh_certificates: Vec<SshCertificate>,
    /// The versions of the transit key, newest first. A restore leaves a gap.
    pub key_versions: Vec<u64>,
    /// A ciphertext of each.
    pub ciphertexts: BTreeMap<u64, Value>,
    /// A version, and a host that has used it since the last restore.
    pub key_uses: BTreeSet<(u64, &'static str)>,
    /// Whether a restore's revocations have yet to be settled.
    pub is_in_doubt: bool,
}

#[derive(Default)]
pub(super) struct Authority {
    /// With its namespace.
    pub mount: String,
    /// The stem of the files of its offline root. Without one, its roots are in [`ROOT_MOUNT`].
    pub offline_root: Option<String>,
    /// Whether its first issuer was limited to `example.com`.
    pub is_constrained: bool,
    /// Whether a step has given Conclave a reason to warn about its issuers.
    pub has_defect: bool,
    /// The last CRL of an imported CA, until Conclave gets it.
    pub withheld_crl: Option<String>,
    pub revoked_issuers: BTreeSet<String>,
    pub leaves: Vec<Leaf>,
}

#[derive(Default)]
pub(super) struct Leaf {
    /// The stem of its `.pem` and `.key` files.
    pub file: String,
    pub serial: String,
    /// The ID of the key that signed it. Cross-signed issuers share one.
    pub key_id: String,
    pub expires_s: i64,
    pub is_revoked: bool,
    /// The host and the name, if Conclave issued it.
    pub request: Option<(&'static str, &'static str)>,
    /// The path of its CRL's URL, below `/v1/`.
    pub crl_path: Option<String>,
}

pub(super) struct SshCertificate {
    pub file: String,
    pub serial: u64,
    /// What Conclave returned for its issuer.
    pub issuer: Value,
    /// Whether it was revoked, or its issuer deleted.
    pub is_revoked: bool,
    /// The KRL of an imported CA that revokes it, until Conclave gets it.
    pub withheld_krl: Option<String>,
}

impl Site {
    pub(super) fn start(nodes: usize) -> Self {
        let conclave = Conclave::start(nodes, &[]);
        for line in [
            "pki setup --domain example.com",
            "ssh setup --user deploy --ttl 30d",
        ] {
            conclave.run(line).expect();
        }
        conclave.tool("ssh-keygen", "-q -t ed25519 -N  -f user").expect();
        for (path, body) in [
            ("sys/namespaces/eu", json!({})),
            ("sys/auth/cert", json!({"type": "cert"})),
            ("sys/auth/approle", json!({"type": "approle"})),
            (
                "sys/policies/acl/host",
                json!({"policy": r#"path "*" { capabilities = ["read", "update"] }"#}),
            ),
            ("sys/mounts/transit", json!({"type": "transit"})),
            (KEY, json!({"exportable": true})),
        ] {
            conclave.write(path, body).expect();
        }
        for host in HOSTS {
            let path = format!("auth/approle/role/{host}");
            conclave
                .write(&path, json!({"role_id": host, "token_policies": "host"}))
                .expect();
            conclave
                .write(
                    &format!("{path}/custom-secret-id"),
                    json!({"secret_id": host.repeat(8)}),
                )
                .expect();
        }
        conclave.write_file("roots.pem", "");
        let authority = Authority {
            mount: "pki".to_owned(),
            ..Authority::default()
        };
        let site = Self {
            conclave,
            step_number: 0,
            authorities: [("pki", authority)].into(),
            ssh_mount: "ssh",
            ssh_certificates: Vec::new(),
            key_versions: vec![1],
            ciphertexts: BTreeMap::new(),
            key_uses: BTreeSet::new(),
            is_in_doubt: false,
        };
        site.trust(text(&site.issuer(ROOT_MOUNT, "default")["certificate"]));
        site
    }

    /// Adds a root to OpenSSL's trust store, and to that of Conclave's certificate login.
    pub(super) fn trust(&self, root: &str) {
        let conclave = &self.conclave;
        conclave.write_file(
            "roots.pem",
            &format!("{}{root}\n", conclave.read_file("roots.pem")),
        );
        let role = format!("auth/cert/certs/root-{}", self.step_number);
        conclave.write(&role, json!({"certificate": root})).expect();
    }

    pub(super) fn log_in(&self, host: &str) -> String {
        let body = json!({"role_id": host, "secret_id": host.repeat(8)});
        let login = self.conclave.vault("", "auth/approle/login", body).expect();
        text(&login["auth"]["client_token"]).to_owned()
    }

    /// An administrator's request that belongs in the transcript.
    pub(super) fn write(&self, path: &str, body: Value) -> Response {
        self.conclave
            .note(format!("POST {path} {:.100}", body.to_string()));
        self.conclave.write(path, body)
    }

    /// Runs a command on a mount, which may be in a namespace.
    pub(super) fn run(&self, mount: &str, line: &str) -> Response {
        self.conclave.run(&match mount.split_once('/') {
            Some((namespace, mount)) => format!("{line} --namespace {namespace} --mount {mount}"),
            None => format!("{line} --mount {mount}"),
        })
    }

    #[track_caller]
    pub(super) fn data(&self, mount: &str, route: &str) -> Value {
        self.conclave.read(&format!("{mount}/{route}")).expect()["data"].take()
    }

    pub(super) fn issuer(&self, mount: &str, reference: &str) -> Value {
        self.data(mount, &format!("issuer/{reference}"))
    }

    /// The issuers whose keys a PKI mount has.
    pub(super) fn issuers(&self, mount: &str) -> Vec<Value> {
        let list = self.data(mount, "issuers?list=true");
        let issuers = items(&list["keys"]).iter().map(|id| self.issuer(mount, text(id)));
        issuers
            .filter(|issuer| !text(&issuer["key_id"]).is_empty())
            .collect()
    }

    /// An SSH host fetches its two files, and keeps its copy of one that is withheld. Returns whether it got both.
    pub(super) fn update_ssh_host(&self) -> bool {
        let fetch = |file| {
            let response = self
                .conclave
                .vault("", &format!("{}/{file}", self.ssh_mount), Value::Null);
            if response.is_success {
                self.conclave.write_file(file, &response.bytes);
            }
            response.is_success
        };
        ["public_keys", "krl"].map(fetch) == [true; 2]
    }

    pub(super) fn calls_revocations_complete(&self, mount: &str) -> bool {
        self.data(mount, "revocation-status")["may_be_missing"] == false
    }
}

impl Authority {
    /// Whether the leaf was revoked before its CA was imported, and Conclave has not been told.
    pub(super) fn hides_revocation(&self, leaf: &Leaf) -> bool {
        self.withheld_crl.is_some() && leaf.request.is_none() && leaf.is_revoked
    }
}
