//! A company's existing X.509 CA, which was created without Conclave.

use crate::conclave::Conclave;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, GeneralSubtree, IsCa,
    Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, NameConstraints, RevokedCertParams, date_time_ymd,
};
use std::time::Duration;

/// The serial numbers of each CA's certificates. It has revoked the first.
pub(super) const SERIALS: [u64; 2] = [0x1000, 0x1001];
pub(super) const LEAF_DAYS: i64 = 40;

/// Writes the `.pem` and `.key` files of `STEM-root`, of its intermediate `STEM` and of `STEM-SERIAL`, and each CA's `.crl`.
/// The intermediate is limited to `example.com`.
pub(super) fn create(conclave: &Conclave, stem: &str, root_days: i64, days: i64) {
    let time = |days: i64| {
        date_time_ymd(1970, 1, 1) + Duration::from_secs((conclave.now_s() + days * 86_400).unsigned_abs())
    };
    let certify = |file: &str, mut params: CertificateParams, days, parent: Option<&Issuer<'_, KeyPair>>| {
        params.distinguished_name.push(DnType::CommonName, file);
        (params.not_before, params.not_after) = (time(-1_000), time(days));
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate().expect("a key");
        let certificate = parent.map_or_else(
            || params.self_signed(&key),
            |parent| params.signed_by(&key, parent),
        );
        conclave.write_file(&format!("{file}.pem"), &certificate.expect("a certificate").pem());
        conclave.write_file(&format!("{file}.key"), &key.serialize_pem());
        Issuer::new(params, key)
    };
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let root = certify(&format!("{stem}-root"), params.clone(), root_days, None);
    params.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![GeneralSubtree::DnsName("example.com".to_owned())],
        excluded_subtrees: Vec::new(),
    });
    let intermediate = certify(stem, params, days, Some(&root));
    for serial in SERIALS {
        let mut params = CertificateParams::new(["old.example.com".to_owned()]).expect("a name");
        params.serial_number = Some(serial.into());
        certify(
            &format!("{stem}-{serial:x}"),
            params,
            LEAF_DAYS,
            Some(&intermediate),
        );
    }
    let entry = RevokedCertParams {
        serial_number: SERIALS[0].into(),
        revocation_time: time(-2),
        reason_code: None,
        invalidity_date: None,
    };
    for (suffix, issuer, revoked_certs) in [("-root", root, vec![]), ("", intermediate, vec![entry])] {
        let list = CertificateRevocationListParams {
            this_update: time(-1),
            next_update: time(30),
            crl_number: 7.into(),
            issuing_distribution_point: None,
            revoked_certs,
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let pem = list.signed_by(&issuer).and_then(|list| list.pem());
        conclave.write_file(&format!("{stem}{suffix}.crl"), &pem.expect("a CRL"));
    }
}
