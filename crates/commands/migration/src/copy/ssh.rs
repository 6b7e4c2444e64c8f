//! Copies the CA keys and the roles of each SSH mount. The source keeps no list of its certificates.
//!
//! A CA key is only ever added, as an issuer. So no import changes which key signs in a mount that has one.

use super::{
    engines::{MountPair, OrOutcome, Outcome, unreadable},
    fields::digest_of,
    namespace::NamespaceCopy,
    options::Choice,
    pki::FROM_STATE,
};
use crate::{
    report::{Kind, Status},
    server::{Server, encode_path},
    snapshot::{Fields, normalize::is_unset},
};
use base64::{
    Engine,
    engine::general_purpose::{STANDARD, STANDARD_NO_PAD},
};
use conclave_client::ClientError;
use conclave_proto::kinds::EngineKind;
use conclave_types::object::decode_json_string;
use conclave_types::shell::shell_word;
use reqwest::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::{Value, value::RawValue};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use zeroize::Zeroizing;

/// The name under which Vault's only CA is reserved.
const ONLY_CA: &str = "ca";

/// A CA on either server.
#[derive(Default, Deserialize)]
struct Issuer {
    /// Empty for Vault's only CA.
    #[serde(skip)]
    id: String,
    #[serde(default)]
    issuer_name: String,
    /// In Conclave, its ID at the source.
    #[serde(default)]
    source_id: String,
    is_default: bool,
    public_key: String,
}

impl Issuer {
    /// The public key without its type and comment.
    fn key(&self) -> &str {
        self.public_key
            .split_whitespace()
            .take(2)
            .last()
            .unwrap_or_default()
    }

    /// As `ssh-keygen -l` prints it.
    fn fingerprint(&self) -> String {
        let digest = Sha256::digest(STANDARD.decode(self.key()).unwrap_or_default());
        format!("SHA256:{}", STANDARD_NO_PAD.encode(digest))
    }

    fn reserved_name(&self) -> &str {
        if self.id.is_empty() { ONLY_CA } else { &self.id }
    }

    fn route(&self) -> String {
        match self.id.as_str() {
            "" => "config/ca".to_owned(),
            id => format!("issuer/{id}"),
        }
    }

    fn find_in<'a>(&self, issuers: &'a [Self]) -> Option<&'a Self> {
        issuers.iter().find(|issuer| issuer.key() == self.key())
    }
}

impl NamespaceCopy<'_> {
    pub(super) async fn copy_ssh_mounts(&mut self) -> Result<(), ClientError> {
        for mount in self.mount_pairs(EngineKind::Ssh).await? {
            let source_issuers = source_issuers(&mount).await?;
            let mut left_behind = Vec::new();
            for issuer in &source_issuers {
                let label = self.engine_label(&mount, &issuer.route());
                let outcome = self.copy_ssh_key(&mount, issuer, &label).await?;
                if outcome.digest.is_none()
                    && self.imported_digest(&label) != Some(digest_of(&issuer.key()).as_str())
                {
                    left_behind.push((issuer, label.clone()));
                }
                if self.finish_engine_object(Kind::CaKey, label, outcome) == Status::Created {
                    self.report.note(
                        "The source has no SSH revocations. For each SSH mount, add your hosts' KRL with `conclave ssh revocation \
                         import FILE --mount PATH`, or confirm that they have none as `conclave status` advises.",
                    );
                }
            }
            let destination_issuers = destination_issuers(&mount).await?;
            // A CA of Conclave's own has taken the place already, and must stay replaceable.
            let has_own_ca = destination_issuers
                .iter()
                .any(|issuer| issuer.find_in(&source_issuers).is_none());
            for (issuer, label) in left_behind.into_iter().filter(|_| !has_own_ca) {
                self.reserve_key(&mount, issuer.reserved_name(), issuer.fingerprint(), &label);
            }
            // Without permission to list OpenBao's issuers, only the default one is known.
            let is_listed = source_issuers.iter().all(|issuer| !issuer.id.is_empty());
            self.release_keys(&mount, &|name| is_listed || name == ONLY_CA)
                .await?;
            let mut ids = BTreeMap::new();
            for issuer in source_issuers.iter().filter(|issuer| !issuer.id.is_empty()) {
                if let Some(copy) = issuer.find_in(&destination_issuers)
                    && ![&copy.id, &copy.source_id].contains(&&issuer.id)
                    && !self
                        .add_source_id(&mount, "issuer", (&issuer.id, &copy.id), &copy.issuer_name)
                        .await?
                {
                    ids.insert(issuer.id.clone(), copy.id.clone());
                }
            }
            self.copy_engine_roles(&mount, &|role| adapt_role(role, &ids))
                .await?;
        }
        self.ledger.save().await
    }

    async fn copy_ssh_key(
        &self,
        mount: &MountPair,
        issuer: &Issuer,
        label: &str,
    ) -> Result<Outcome, ClientError> {
        #[derive(Serialize)]
        struct Import<'a> {
            issuer_name: &'a str,
            private_key: &'a str,
            public_key: &'a str,
        }
        let (options, digest) = (self.run.options, digest_of(&issuer.key()));
        let existing = destination_issuers(mount).await?;
        let copy = issuer.find_in(&existing);
        let is_not_default =
            issuer.is_default && !existing.is_empty() && !copy.is_some_and(|copy| copy.is_default);
        let copied = |status| Outcome {
            digest: Some(digest.clone()),
            ..Outcome::held(
                status,
                if is_not_default {
                    "it is not Conclave's default issuer"
                } else {
                    ""
                },
            )
        };
        if copy.is_some() {
            return Ok(copied(Status::Unchanged));
        }
        let not_copied = || {
            let namespace = if self.source.path.is_empty() {
                "root"
            } else {
                &self.source.path
            };
            let (path, namespace) = (
                shell_word(&format!("--mount={}", mount.path)).into_owned(),
                shell_word(&format!("--namespace={namespace}")).into_owned(),
            );
            let detail = format!(
                "the source's API never reveals a CA's private key; copy it with --raw-storage, or run again with --keep {}, \
                 create a new CA with `conclave ssh setup {path} {namespace}` and have hosts trust both public keys",
                shell_word(label)
            );
            Outcome::held(Status::NotCopied, detail)
        };
        let state_key = options.terraform_state.ssh_key(issuer.key());
        if !options.reads_raw_storage && state_key.is_none() {
            return Ok(not_copied());
        }
        if self.imported_digest(label) == Some(digest.as_str())
            && options.choices.of(label) != Some(Choice::Overwrite)
        {
            return Ok(Outcome::conflict("it was deleted in Conclave"));
        }
        let stored_key = match options.reads_raw_storage {
            true => read_private_key(mount, issuer).await?,
            false => Err(not_copied()),
        };
        let (private_key, notes) = match (stored_key, state_key) {
            (Ok(key), _) => (key, Vec::new()),
            (Err(_), Some(key)) => (Zeroizing::new(key.to_owned()), vec![FROM_STATE.to_owned()]),
            (Err(outcome), None) => return Ok(outcome),
        };
        let created = copied(Status::Created).with_notes(notes);
        if options.is_dry_run {
            return Ok(created);
        }
        if let Some(admission) = self.admission(mount, issuer.reserved_name()) {
            admission.send(mount, issuer.fingerprint()).await?;
        }
        // Conclave checks that the two keys are a pair, which proves that it has the key that hosts trust.
        let import = Import {
            issuer_name: &issuer.issuer_name,
            private_key: &private_key,
            public_key: &issuer.public_key,
        };
        match mount
            .destination
            .write(&mount.url("issuers/import"), &import)
            .await
        {
            Ok(_) => Ok(created),
            Err(ClientError::Invalid(reason)) if !options.reads_raw_storage => {
                Ok(not_copied().with_notes(vec![format!("the key {FROM_STATE} was rejected: {reason}")]))
            }
            Err(ClientError::Invalid(reason)) => Ok(Outcome::held(Status::Rejected, reason)),
            Err(error) => Err(error),
        }
    }
}

/// The source's CAs, with the default first, because a mount's first issuer becomes its default.
async fn source_issuers(mount: &MountPair) -> Result<Vec<Issuer>, ClientError> {
    let mut issuers = match list_issuers(&mount.source, mount).await {
        // Vault has no such route, and denies it unless a policy has a wildcard.
        Err(ClientError::Denied(_)) => Vec::new(),
        issuers => issuers?,
    };
    issuers.sort_by_key(|issuer| !issuer.is_default);
    if !issuers.is_empty() {
        return Ok(issuers);
    }
    let response = mount.source.get(&mount.url("public_key")).await?;
    match response.status {
        StatusCode::OK => Ok(vec![Issuer {
            is_default: true,
            public_key: String::from_utf8_lossy(response.body()).into_owned(),
            ..Issuer::default()
        }]),
        StatusCode::NOT_FOUND | StatusCode::BAD_REQUEST => Ok(Vec::new()),
        _ => Err(response.refusal()),
    }
}

async fn destination_issuers(mount: &MountPair) -> Result<Vec<Issuer>, ClientError> {
    match mount.exists {
        true => list_issuers(&mount.destination, mount).await,
        false => Ok(Vec::new()),
    }
}

async fn list_issuers(server: &Server, mount: &MountPair) -> Result<Vec<Issuer>, ClientError> {
    #[derive(Deserialize)]
    struct Listing {
        key_info: BTreeMap<String, Issuer>,
    }
    let listing: Option<Listing> = server
        .read(&format!("{}?list=true", mount.url("issuers")))
        .await?;
    let issuers = listing.into_iter().flat_map(|listing| listing.key_info);
    Ok(issuers.map(|(id, issuer)| Issuer { id, ..issuer }).collect())
}

/// Reads a key from Vault's or OpenBao's storage.
async fn read_private_key(mount: &MountPair, issuer: &Issuer) -> OrOutcome<Zeroizing<String>> {
    let (entry, member) = match issuer.id.as_str() {
        "" => ("config/ca_private_key".to_owned(), "key"),
        id => (
            format!("config/issuer/{}", encode_path(id).unwrap_or_default()),
            "private_key",
        ),
    };
    let json = match mount.read_storage(&entry).await? {
        Ok(json) => json,
        Err(outcome) => return Ok(Err(outcome)),
    };
    let members: BTreeMap<&str, &RawValue> = serde_json::from_str(&json).unwrap_or_default();
    match members
        .get(member)
        .and_then(|value| decode_json_string(value.get()))
    {
        Some(private_key) => Ok(Ok(private_key)),
        None => unreadable(format!("the source's storage has no private key at {entry}")),
    }
}

/// Gives a role Conclave's ID of an issuer that has lost the source's, and says where Conclave is stricter with it.
fn adapt_role(role: &mut Fields, issuer_ids: &BTreeMap<String, String>) -> Vec<String> {
    let reference = role.get("issuer_ref").and_then(Value::as_str);
    if let Some(id) = reference.and_then(|reference| issuer_ids.get(reference)) {
        role.insert("issuer_ref".to_owned(), id.as_str().into());
    }
    let is_set = |name: &str| role.get(name).is_some_and(|value| !is_unset(value));
    let mut notes = Vec::new();
    if is_set("default_critical_options") {
        notes.push(
            "its callers cannot change or drop a default critical option that allowed_critical_options omits"
                .to_owned(),
        );
    }
    if [
        "allowed_users_template",
        "default_user_template",
        "allowed_domains_template",
    ]
    .into_iter()
    .any(is_set)
    {
        notes.push("it rejects a caller whose value for a template is empty or has a comma".to_owned());
    }
    notes
}
