//! Reads a mount's default issuer, and plans new CAs.

use super::{
    plan::{self, Mount, Plan},
    settings::DAY_S,
};
use crate::{Api, TaskError, api::strings};
use conclave_proto::{messages::ErrorCode, tasks::pki::CaKeyType};
use conclave_x509::{Certificate, KeyUsage, Name, Subject, forbids_domain};
use jiff::Timestamp;
use serde_json::{Value, json};

const INTERMEDIATE_TTL_S: u64 = 1_825 * DAY_S;
/// An intermediate must not outlive its root, which may be created a moment earlier.
const MARGIN_S: u64 = 3_600;
/// How many permitted directories are tried as the subject of a role.
const DIRECTORIES_MAX: usize = 16;

/// The default issuer of a mount.
pub(super) struct Authority {
    pub(super) id: String,
    pub(super) has_key: bool,
    /// Whether any mount has revoked it, or a CA above it.
    pub(super) is_revoked: bool,
    /// Its certificate, followed by those above it.
    pub(super) chain: Vec<Certificate>,
    /// The end of the chain, if that is a root.
    pub(super) root_certificate: Option<String>,
}

#[derive(Default)]
pub(super) struct NewAuthority {
    pub(super) name: String,
    pub(super) key_type: CaKeyType,
    pub(super) ttl_s: u64,
    /// The ID of the issuer whose subject and extensions it gets.
    pub(super) renews: Option<String>,
    /// Whether its root has already signed those for a key of this mount.
    pub(super) is_granted: bool,
}

impl Authority {
    /// These routes need no capability.
    pub(super) async fn read(api: &Api, mount: &Mount) -> Result<Option<Self>, TaskError> {
        if !mount.exists {
            return Ok(None);
        }
        let list = api.query(&mount.route("issuers"), &[("list", "true")]).await?;
        let list = list.unwrap_or_default();
        let issuers = || list["key_info"].as_object().into_iter().flatten();
        let has_key = |issuer: &Value| issuer["key_id"].as_str().is_some_and(|id| !id.is_empty());
        let Some((id, issuer)) = issuers().find(|(_, issuer)| issuer["is_default"] == true) else {
            return match issuers().any(|(_, issuer)| has_key(issuer)) {
                true => Err(TaskError::conflict(format!(
                    "{0}/ has issuers but no default; choose one with `conclave api write {0}/config/issuers default=ID{1}`",
                    mount.path, mount.namespace_option
                ))),
                false => Ok(None),
            };
        };
        let path = mount.route(&format!("issuer/{id}/json"));
        let view = api.read(&path).await?.unwrap_or_default();
        let mut blocks = strings(&view["ca_chain"]);
        let chain: Result<Vec<_>, _> = blocks.iter().map(|pem| Certificate::from_pem(pem)).collect();
        let unreadable = || {
            TaskError::new(
                ErrorCode::Internal,
                format!("{path}: the certificate cannot be parsed"),
            )
        };
        let chain = chain
            .ok()
            .filter(|chain| !chain.is_empty())
            .ok_or_else(unreadable)?;
        Ok(Some(Self {
            id: id.clone(),
            has_key: has_key(issuer),
            is_revoked: issuer["chain_revoked"] == true,
            root_certificate: blocks.pop().filter(|_| chain[chain.len() - 1].is_self_issued()),
            chain,
        }))
    }

    fn name(&self) -> String {
        self.chain[0].subject.common_name()
    }

    /// `None` for a type that the tasks do not generate.
    fn key_type(&self) -> Option<CaKeyType> {
        let key = &self.chain[0].public_key;
        let name = key.kind()?.name();
        CaKeyType::ALL
            .into_iter()
            .find(|key_type| [(name, key.bits()), (name, 0)].contains(&key_type.vault_fields()))
    }

    /// The attributes with which a role's subjects are within the chain's permitted directories. `None` if no role can comply.
    pub(super) fn required_subject(&self) -> Option<Subject> {
        let directories = self.chain.iter().flat_map(|ca| ca.permitted_directories());
        let bases = directories.map(|base| {
            let Subject {
                country,
                province,
                locality,
                organization,
                organizational_unit,
                ..
            } = base.to_subject();
            Subject {
                country,
                province,
                locality,
                organization,
                organizational_unit,
                ..Subject::default()
            }
        });
        [Subject::default()]
            .into_iter()
            .chain(bases.take(DIRECTORIES_MAX))
            .find(|subject| {
                let name = subject.to_name();
                self.chain.iter().all(|ca| ca.permits_directory(&name))
            })
    }

    /// The CA that replaces this one, without a lifetime.
    pub(super) fn successor(&self, name: Option<String>, key_type: Option<CaKeyType>) -> NewAuthority {
        let certificate = &self.chain[0];
        // A policy may deny `use_csr_values`, which a CA like the setup's does not need.
        let is_plain = certificate.subject == Name::default().child(&self.name())
            && certificate.extensions.key_usage == KeyUsage::CERT_SIGN | KeyUsage::CRL_SIGN
            && certificate.inherited_extensions().len() == 1;
        NewAuthority {
            name: name.unwrap_or_else(|| self.name()),
            key_type: key_type.or(self.key_type()).unwrap_or_default(),
            ttl_s: 0,
            renews: (!is_plain).then(|| self.id.clone()),
            is_granted: false,
        }
    }

    pub(super) fn path(&self, mount: &Mount) -> String {
        mount.route(&format!("issuer/{}", self.id))
    }

    pub(super) fn remaining_s(&self) -> u64 {
        u64::try_from(self.chain[0].not_after - Timestamp::now().as_second()).unwrap_or(0)
    }

    pub(super) fn has_signed(&self, other: &Self) -> bool {
        other.chain[0] != self.chain[0] && other.chain[0].is_signed_by(&self.chain[0])
    }

    pub(super) fn require_key(&self, mount: &Mount) -> Result<(), TaskError> {
        match self.has_key {
            true => Ok(()),
            false => Err(TaskError::conflict(format!(
                "the default issuer of {0}/ has no private key; import it with `conclave api write {0}/keys/import \
                 pem_bundle=@key.pem{1}`, or choose another mount",
                mount.path, mount.namespace_option
            ))),
        }
    }

    /// Fails if this root cannot sign an intermediate, whose key would otherwise be generated in vain.
    pub(super) fn require_can_sign(&self, mount: &Mount) -> Result<(), TaskError> {
        if self.is_revoked {
            return Err(TaskError::conflict(format!(
                "nothing was changed. The default issuer of {}/ is revoked; replace that root first, or choose another with \
                 --root-mount",
                mount.path
            )));
        }
        self.require_key(mount)
    }

    /// Fails if the chain's name constraints forbid all of a role's domains, and warns if they forbid some.
    pub(super) fn check_domains(&self, plan: &mut Plan<'_>, domains: &[String]) -> Result<(), TaskError> {
        let chain: Vec<&Certificate> = self.chain.iter().collect();
        let mut forbidden = domains.to_vec();
        forbidden.retain(|domain| forbids_domain(&chain, domain));
        if forbidden.is_empty() {
            return Ok(());
        }
        let sentence = format!("The CA's name constraints forbid {}", forbidden.join(", "));
        if forbidden.len() == domains.len() {
            return Err(TaskError::conflict(format!(
                "nothing was changed. {sentence}; choose another --domain or --mount"
            )));
        }
        plan.warn(format!("{sentence}, so the role cannot issue those names."));
        Ok(())
    }

    /// Fails if a given setting differs, because a CA cannot be changed.
    pub(super) fn check(
        &self,
        mount: &Mount,
        name: Option<&str>,
        key_type: Option<CaKeyType>,
        ttl_s: Option<u64>,
    ) -> Result<(), TaskError> {
        let lifetime_s = self.chain[0].not_after.abs_diff(self.chain[0].not_before);
        let difference = if name.is_some_and(|name| name != self.name()) {
            format!("is named {:?}", self.name())
        } else if key_type.is_some() && key_type != self.key_type() {
            "has another type of key".to_owned()
        } else if ttl_s.is_some_and(|ttl_s| ttl_s.abs_diff(lifetime_s) > MARGIN_S) {
            format!("has a lifetime of {} days", lifetime_s / DAY_S)
        } else {
            return Ok(());
        };
        Err(TaskError::conflict(format!(
            "nothing was changed. The CA of {}/ {difference}. Leave out that setting, or choose another mount; `conclave pki \
             renew-issuer` replaces an intermediate",
            mount.path
        )))
    }
}

impl NewAuthority {
    pub(super) fn plan_root(&self, plan: &mut Plan<'_>, mount: &Mount) {
        let mut fields = self.key_fields();
        // The name makes the second of two concurrent runs fail.
        (fields["issuer_name"], fields["ttl"]) = ("root".into(), self.ttl_s.into());
        plan.create(plan::ROOT, mount.route("root/generate/internal"), fields);
    }

    /// The intermediate cannot sign further CAs.
    pub(super) fn plan_intermediate(&self, plan: &mut Plan<'_>, root_mount: &Mount, mount: &Mount) {
        plan.create(
            "CA key",
            mount.route("intermediate/generate/internal"),
            self.key_fields(),
        );
        let mut fields = json!({
            "csr": plan::CSR,
            "common_name": self.name,
            "exclude_cn_from_sans": true,
            "max_path_length": 0,
            "ttl": self.ttl_s,
        });
        match &self.renews {
            Some(id) if self.is_granted => fields["renews"] = id.as_str().into(),
            // The caller can have imported any certificate, so the root's policy must allow copying from it.
            Some(_) => fields["use_csr_values"] = true.into(),
            None => {}
        }
        plan.create(
            "CA certificate",
            root_mount.route("root/sign-intermediate"),
            fields,
        );
        let fields = json!({"certificate": plan::CHAIN});
        plan.create("intermediate CA", mount.route("intermediate/set-signed"), fields);
    }

    pub(super) fn key_fields(&self) -> Value {
        let (key_type, key_bits) = self.key_type.vault_fields();
        let mut fields = json!({"common_name": self.name, "exclude_cn_from_sans": true, "key_type": key_type, "key_bits": key_bits});
        if let Some(id) = &self.renews {
            fields["renews"] = id.as_str().into();
        }
        fields
    }
}

/// The lifetime of a new intermediate below a root that is valid for `root_ttl_s` more.
pub(super) fn intermediate_ttl_s(given_ttl_s: Option<u64>, root_ttl_s: u64) -> Result<u64, TaskError> {
    let limit_s = root_ttl_s.saturating_sub(MARGIN_S);
    match given_ttl_s.unwrap_or(INTERMEDIATE_TTL_S.min(limit_s)) {
        ttl_s if (1..=limit_s).contains(&ttl_s) => Ok(ttl_s),
        _ => Err(TaskError::invalid(format!(
            "the intermediate must expire at least an hour before the root, which is valid for {} more days",
            root_ttl_s / DAY_S
        ))),
    }
}
