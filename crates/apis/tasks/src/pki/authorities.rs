//! Reads a mount's default issuer, and plans new CAs.

use super::{
    plan::{self, Mount, Plan},
    settings::DAY_S,
};
use crate::{Api, TaskError, api::strings};
use conclave_proto::{messages::ErrorCode, tasks::pki::CaKeyType};
use jiff::Timestamp;
use serde_json::{Value, json};
use x509_parser::{
    certificate::X509Certificate, oid_registry::OID_SIG_ED25519, pem::parse_x509_pem, public_key::PublicKey,
};

const INTERMEDIATE_TTL_S: u64 = 1_825 * DAY_S;
/// An intermediate must not outlive its root, which may be created a moment earlier.
const MARGIN_S: u64 = 3_600;

/// The default issuer of a mount.
pub(super) struct Authority {
    id: String,
    has_key: bool,
    /// Its common name.
    pub(super) name: String,
    /// `None` for a type that the tasks do not generate.
    pub(super) key_type: Option<CaKeyType>,
    not_before_s: i64,
    not_after_s: i64,
    /// Its certificate and those above it, in PEM.
    chain: Vec<String>,
    /// The end of the chain, if that is a root.
    pub(super) root_certificate: Option<String>,
}

pub(super) struct NewAuthority {
    pub(super) name: String,
    pub(super) key_type: CaKeyType,
    pub(super) ttl_s: u64,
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
                    "{0}/ has issuers but no default; choose one with `conclave api write {0}/config/issuers default=ID`",
                    mount.path
                ))),
                false => Ok(None),
            };
        };
        let path = mount.route(&format!("issuer/{id}/json"));
        let view = api.read(&path).await?.unwrap_or_default();
        let chain = strings(&view["ca_chain"]);
        let is_root =
            |pem: &&String| with_certificate(pem, |last| last.subject() == last.issuer()) == Some(true);
        let root_certificate = chain.last().filter(is_root).cloned();
        let authority = with_certificate(view["certificate"].as_str().unwrap_or_default(), |certificate| {
            let name = certificate.subject().iter_common_name().next();
            Self {
                id: id.clone(),
                has_key: has_key(issuer),
                name: name
                    .and_then(|name| name.as_str().ok())
                    .unwrap_or_default()
                    .to_owned(),
                key_type: key_type(certificate),
                not_before_s: certificate.validity().not_before.timestamp(),
                not_after_s: certificate.validity().not_after.timestamp(),
                chain,
                root_certificate,
            }
        });
        let unreadable = || {
            TaskError::new(
                ErrorCode::Internal,
                format!("{path}: the certificate cannot be parsed"),
            )
        };
        authority.ok_or_else(unreadable).map(Some)
    }

    pub(super) fn path(&self, mount: &Mount) -> String {
        mount.route(&format!("issuer/{}", self.id))
    }

    pub(super) fn remaining_s(&self) -> u64 {
        u64::try_from(self.not_after_s - Timestamp::now().as_second()).unwrap_or(0)
    }

    /// The other's mount has verified its chain.
    pub(super) fn has_signed(&self, other: &Self) -> bool {
        let pair = self.chain.first().zip(other.chain.get(1));
        pair.is_some_and(|(own, parent)| own.trim() == parent.trim())
    }

    pub(super) fn require_key(&self, mount: &Mount) -> Result<(), TaskError> {
        match self.has_key {
            true => Ok(()),
            false => Err(TaskError::conflict(format!(
                "the default issuer of {0}/ has no private key; import it with `conclave api write {0}/keys/import \
                 pem_bundle=@key.pem`, or choose another mount",
                mount.path
            ))),
        }
    }

    /// Fails if a given setting differs, because a CA cannot be changed.
    pub(super) fn check(
        &self,
        mount: &Mount,
        name: Option<&str>,
        key_type: Option<CaKeyType>,
        ttl_s: Option<u64>,
    ) -> Result<(), TaskError> {
        let lifetime_s = self.not_after_s.abs_diff(self.not_before_s);
        let difference = if name.is_some_and(|name| name != self.name) {
            format!("is named {:?}", self.name)
        } else if key_type.is_some() && key_type != self.key_type {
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
        let fields = json!({
            "csr": plan::CSR,
            "common_name": self.name,
            "exclude_cn_from_sans": true,
            "max_path_length": 0,
            "ttl": self.ttl_s,
        });
        plan.create(
            "CA certificate",
            root_mount.route("root/sign-intermediate"),
            fields,
        );
        let fields = json!({"certificate": plan::CHAIN});
        plan.create("intermediate CA", mount.route("intermediate/set-signed"), fields);
    }

    fn key_fields(&self) -> Value {
        let (key_type, key_bits) = self.key_type.vault_fields();
        json!({"common_name": self.name, "exclude_cn_from_sans": true, "key_type": key_type, "key_bits": key_bits})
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

fn with_certificate<T>(pem: &str, read: impl FnOnce(&X509Certificate<'_>) -> T) -> Option<T> {
    let (_, block) = parse_x509_pem(pem.as_bytes()).ok()?;
    let certificate = block.parse_x509().ok()?;
    Some(read(&certificate))
}

fn key_type(certificate: &X509Certificate<'_>) -> Option<CaKeyType> {
    let key = certificate.public_key();
    let (name, bits) = match key.parsed() {
        _ if key.algorithm.algorithm == OID_SIG_ED25519 => ("ed25519", 0),
        Ok(PublicKey::RSA(key)) => ("rsa", key.key_size()),
        // The size of a point is rounded up to whole bytes.
        Ok(PublicKey::EC(point)) => ("ec", point.key_size().min(521)),
        _ => return None,
    };
    let fields = (name, u32::try_from(bits).ok()?);
    CaKeyType::ALL
        .into_iter()
        .find(|key_type| key_type.vault_fields() == fields)
}
