//! `crls`: the certificate revocation lists of a mount.
//!
//! An operator must upload them, because nodes fetch none. A CRL stays in effect after its `nextUpdate`,
//! until it is replaced or deleted.

use super::mount_record::MountRecord;
use conclave_api::{Answer, Edge};
use conclave_catalog::registry::Record;
use conclave_cluster::model::Action;
use conclave_files::pem::parse_blocks;
use conclave_raft::codec;
use conclave_service::operations::OperationError;
use conclave_types::name::NamespacePath;
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::{Refusal, invalid},
    fields::Fields,
    listing,
    logins::{
        into_operation_error,
        names::{named, record},
    },
    paths::Rest,
    routes::{At, Field, Kind, field},
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tokio::time::Instant;
use x509_parser::{
    extensions::ParsedExtension,
    num_bigint::BigUint,
    prelude::{CertificateRevocationList, FromDer, X509Certificate},
};
use zeroize::Zeroizing;

pub(super) fn routes() -> Vec<(&'static str, At)> {
    let of_all = || At::new("Lists the certificate revocation lists.").list(Action::List, list);
    let of_one = At::new("A certificate revocation list (CRL). The certificates in it cannot log in.")
        .read(Action::Info, read)
        .write(Action::Put, write)
        .delete(Action::Delete, delete)
        .fields(&FIELDS);
    vec![
        ("/cert/crls", of_all()),
        ("/cert/crls/", of_all()),
        ("/cert/crls/{name}", of_one),
    ]
}

const CRL: &str = "crl";
const URL: &str = "url";
const FIELDS: [Field; 2] = [
    field(CRL, Kind::Text, "The CRL in PEM."),
    field(
        URL,
        Kind::Text,
        "Not supported: nodes do not fetch CRLs. Upload the CRL in `crl`.",
    )
    .rejected_by_handler(),
];

/// All CRLs of a mount, by name. They are one record, because every login checks all of them.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Crls(BTreeMap<String, List>);

/// The certificates that one CA revoked.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct List {
    /// The CA's DER-encoded name. Serial numbers are unique only per issuer.
    issuer: Vec<u8>,
    serials: BTreeSet<Vec<u8>>,
}

/// The maximum size of all CRLs of a mount, enough for about 45,000 certificates.
const BYTES_MAX: usize = 1 << 20;

/// The version of the stored encoding.
const FORMAT: u8 = 1;

impl Record for Crls {
    const KIND: &'static str = "cert revocation lists";
    const ARE_MANY: bool = true;

    fn write(&self) -> Zeroizing<Vec<u8>> {
        Zeroizing::new(codec::encode(&(FORMAT, self)))
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        let (format, lists) = codec::decode::<(u8, Self)>(bytes).ok()?;
        (format == FORMAT).then_some(lists)
    }
}

impl Crls {
    /// Reads a mount's CRLs.
    pub(super) async fn of(
        edge: &Edge,
        home: &NamespacePath,
        accessor: &str,
        deadline: Instant,
    ) -> Result<MountRecord<Self>, OperationError> {
        MountRecord::look(edge, home, format!("{accessor}/{RECORD}"), deadline).await
    }

    /// Whether any CRL lists this certificate.
    pub(super) fn have(&self, certificate: &[u8]) -> bool {
        if self.0.is_empty() {
            return false;
        }
        let Ok((_, certificate)) = X509Certificate::from_der(certificate) else {
            return false;
        };
        let issuer = certificate.issuer().as_raw();
        let mut lists = self.0.values().filter(|list| list.issuer == issuer);
        lists.any(|list| list.serials.contains(certificate.raw_serial()))
    }
}

impl List {
    fn read(pem: &str) -> Result<Self, String> {
        let read: Result<Vec<_>, _> = parse_blocks(pem, &["X509 CRL"]).into_iter().collect();
        let read = read.map_err(|error| format!("failed to parse CRL: {error}"))?;
        let [(_, encoded)] = &*read else {
            return Err(format!(
                "failed to parse CRL: expected one CRL in PEM, found {}",
                read.len()
            ));
        };
        let (_, list) = CertificateRevocationList::from_der(encoded)
            .map_err(|_| "failed to parse CRL: it is malformed".to_owned())?;
        let is_partial = list.extensions().iter().any(|extension| {
            let is_indirect = matches!(
                extension.parsed_extension(),
                ParsedExtension::IssuingDistributionPoint(of) if of.indirect_crl
            );
            is_indirect || extension.oid.to_id_string() == DELTA
        });
        if is_partial {
            let reason = "delta CRLs and indirect CRLs are not supported; upload the CA's own complete CRL";
            return Err(reason.to_owned());
        }
        let revoked = list.iter_revoked_certificates();
        Ok(Self {
            issuer: list.issuer().as_raw().to_vec(),
            serials: revoked.map(|revoked| revoked.raw_serial().to_vec()).collect(),
        })
    }

    fn shown(&self) -> Value {
        let serials = self.serials.iter();
        let serials = serials.map(|serial| (BigUint::from_bytes_be(serial).to_string(), json!({})));
        match serials.collect::<Map<_, _>>() {
            none if none.is_empty() => json!({}),
            serials => json!({ "serials": serials }),
        }
    }
}

/// The OID of the delta CRL indicator.
const DELTA: &str = "2.5.29.27";
/// The record's name, below the mount's accessor.
const RECORD: &str = "lists";

async fn list(call: Call) -> Result<Answer, Refusal> {
    let lists = look(&call, "all").await?;
    listing::answer(&call, lists.0.keys().cloned().collect())
}

async fn read(call: Call, name: Rest) -> Result<Answer, Refusal> {
    let name = named(&name)?;
    let lists = look(&call, &name).await?;
    let list = lists.0.get(&name).ok_or_else(|| missing(&name))?;
    Ok(envelope::answer(&call.caller, &list.shown()))
}

async fn write(call: Call, name: Rest, body: Body) -> Result<Answer, Refusal> {
    let (name, fields) = (named(&name)?, Fields::read(&body)?);
    let supplied = |name| Ok::<_, Refusal>(fields.string(name)?.filter(|supplied| !supplied.is_empty()));
    let new = match (supplied(CRL)?, supplied(URL)?) {
        (Some(list), _) => List::read(&list).map_err(|reason| Refusal::field(CRL, reason))?,
        (None, Some(_)) => {
            let reason = "\
                nodes do not fetch CRLs; upload the CRL in `crl`, and again whenever the CA publishes a \
                new one";
            return Err(Refusal::field(URL, reason));
        }
        (None, None) => return Err(invalid("one of 'crl' or 'url' must be provided")),
    };
    change(&call, |lists| {
        lists.0.insert(name.clone(), new.clone());
        if lists.write().len() > BYTES_MAX {
            let reason = format!("the CRLs of this mount would have more than {BYTES_MAX} bytes");
            return Err(Refusal::field(CRL, reason));
        }
        Ok(())
    })
    .await?;
    // Some clients repeat the path's `name` in the body.
    let warnings = fields.unknown(&[CRL, URL, "name"]);
    Ok(envelope::done(&call.caller, &warnings))
}

async fn delete(call: Call, name: Rest) -> Result<Answer, Refusal> {
    let name = named(&name)?;
    change(&call, |lists| {
        let gone = lists.0.remove(&name);
        gone.map(drop).ok_or_else(|| missing(&name))
    })
    .await?;
    Ok(envelope::done(&call.caller, &[]))
}

/// Audits the lookup and reads the CRLs.
async fn look(call: &Call, which: &str) -> Result<Arc<Crls>, Refusal> {
    let accessor = &call.address.mounted.mount.accessor;
    call.audit_lookup(&format!("{} {accessor}: {which}", Crls::KIND))
        .await?;
    let lists = Crls::of(&call.edge, call.home(), accessor, call.deadline()).await?;
    Ok(lists.record_or_default())
}

async fn change(
    call: &Call,
    change: impl Fn(&mut Crls) -> Result<(), Refusal> + Send + Sync,
) -> Result<(), Refusal> {
    let name = record(&call.address, RECORD);
    let change = |present: Result<Option<Arc<Crls>>, _>| {
        // A corrupt record can be overwritten.
        let present = present.ok().flatten();
        let mut lists = present.map(|lists| Crls::clone(&lists)).unwrap_or_default();
        change(&mut lists).map_err(into_operation_error)?;
        Ok(Some(lists).filter(|lists| !lists.0.is_empty()))
    };
    let (operations, deadline) = (&call.edge.operations, call.deadline());
    let changing = operations.change_record::<Crls>(&call.caller, call.home(), &name, &change, deadline);
    Ok(changing.await?)
}

fn missing(name: &str) -> Refusal {
    invalid(format!("no such CRL {name}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{
        BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType, IsCa,
        KeyIdMethod, KeyPair, RevokedCertParams, SerialNumber, date_time_ymd,
    };

    fn authority(name: &str) -> CertifiedIssuer<'static, KeyPair> {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    }

    fn list(authority: &CertifiedIssuer<'static, KeyPair>, revoked: u64) -> String {
        let params = CertificateRevocationListParams {
            this_update: date_time_ymd(2019, 1, 1),
            next_update: date_time_ymd(2020, 1, 1),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: vec![RevokedCertParams {
                serial_number: SerialNumber::from(revoked),
                revocation_time: date_time_ymd(2019, 1, 1),
                reason_code: None,
                invalidity_date: None,
            }],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(authority).unwrap().pem().unwrap()
    }

    #[test]
    fn a_crl_applies_only_to_its_issuer() {
        let (ours, others) = (authority("ours"), authority("others"));
        let read = List::read(&list(&ours, 300)).unwrap();
        assert_eq!(read.shown(), json!({"serials": {"300": {}}}));
        let lists = Crls([("a".to_owned(), read)].into());
        assert!(Crls::read(&lists.write()).unwrap() == lists);
        for (by, serial, is_revoked) in [(&ours, 300, true), (&ours, 301, false), (&others, 300, false)] {
            let mut params = CertificateParams::default();
            params.serial_number = Some(SerialNumber::from(serial));
            let client = params.signed_by(&KeyPair::generate().unwrap(), by).unwrap();
            assert_eq!(lists.have(client.der()), is_revoked, "{serial}");
        }
        assert!(!Crls::default().have(ours.der()));
        for wrong in [String::new(), ours.pem(), list(&ours, 1).repeat(2)] {
            assert!(List::read(&wrong).is_err(), "{wrong}");
        }
    }
}
