//! Requests and PEM texts as clients and people write them, and hostile ones.

use super::{
    ALGORITHM, Ca, OCSP_REQUEST, VAULT_BUNDLE, assert_rejected, request_pem, texts, vault_certificates,
};
use crate::{
    AltNames, Certificate, CertificateRequest, Extension, KeyKind, Name, OcspRequest, Oid, PemBundle, der,
    oid, parse_private_key,
    pem::{REQUEST_LABEL, decode_base64, only_block},
    signature::Signed,
};

#[test]
fn openssls_requests_are_verified() {
    for (name, kind, bits) in [
        ("extensions", KeyKind::Ec, 256),
        ("p224", KeyKind::Ec, 224),
        ("p521", KeyKind::Ec, 521),
        ("sha1", KeyKind::Rsa, 2048),
        ("pss", KeyKind::Rsa, 2048),
        ("rsa-16384", KeyKind::Rsa, 16384),
    ] {
        let text = request_pem(name).replace("CERTIFICATE", "NEW CERTIFICATE");
        let request = CertificateRequest::from_pem(&text).expect(name);
        assert_eq!(
            (request.public_key.kind(), request.public_key.bits()),
            (Some(kind), bits)
        );
        let mut der = only_block(&text, REQUEST_LABEL).unwrap().to_vec();
        let offset = der.windows(7).position(|bytes| bytes == b"example").unwrap();
        der[offset] = b'E';
        assert_rejected(CertificateRequest::from_der(&der), "request signature invalid");
    }
    for (name, reason) in [
        ("rsa-1024", "unsafe"),
        ("secp256k1", "key is not supported"),
        ("md5", "algorithm is not supported"),
    ] {
        assert_rejected(CertificateRequest::from_pem(request_pem(name)), reason);
    }
}

#[test]
fn a_verbatim_request_keeps_its_names_and_cannot_make_a_ca() {
    let request = CertificateRequest::from_pem(request_pem("extensions")).unwrap();
    assert!(request.has_unread_alt_names && request.extensions.basic_constraints.unwrap().is_ca);
    let ca = Ca::new("CA", None, |_| {});
    let mut template = ca.leaf("a");
    template.extensions.alt_names.dns_names = texts(&["replaced.example.com"]);
    template.extensions.verbatim = request.verbatim_extensions();
    let certificate = ca.sign(&template);
    assert!(!certificate.is_ca());
    assert_eq!(
        certificate.names(),
        ["a", "b.example.com", "1.3.6.1.4.1.311.20.2.3;UTF8:u@example.com"]
    );
    template.extensions.verbatim = request.raw_extensions;
    assert_rejected(
        template.prepare(&ca.certificate, ALGORITHM),
        "2.5.29.19 cannot be copied",
    );
}

#[test]
fn names_that_verifiers_could_read_differently_are_rejected() {
    let ca = Ca::new("CA", None, |_| {});
    let alt_names = |name: &[u8]| Extension {
        oid: Oid::SUBJECT_ALT_NAME,
        is_critical: false,
        value: der::sequence(&[name]),
    };
    for (verbatim, reason) in [
        (vec![alt_names(b"\x82\x03a\0b")], "control character"),
        (vec![alt_names(b"\xa2\x03\x04\x01a")], "unknown type"),
        (vec![alt_names(b"\x87\x01a")], "wrong length"),
        (
            vec![alt_names(b"\x82\x01a"), alt_names(b"\x82\x01b")],
            "two extensions",
        ),
    ] {
        let mut template = ca.leaf("a");
        template.extensions.verbatim = verbatim;
        assert_rejected(template.prepare(&ca.certificate, ALGORITHM), reason);
    }
    let names = AltNames {
        dns_names: texts(&["bücher.example"]),
        ..AltNames::default()
    };
    assert_rejected(names.to_der(), "only printable ASCII");
}

#[test]
fn huge_and_deep_input_is_rejected() {
    let genuine = only_block(request_pem("sha1"), REQUEST_LABEL).unwrap();
    let algorithm = Signed::split(&genuine).unwrap().algorithm;
    let request_with_modulus = |bytes: usize| {
        let key = der::sequence(&[&der::unsigned(&vec![0xff; bytes]), &der::number(65537)]);
        let key = der::sequence(&[
            &der::sequence(&[&oid::encode(oid::RSA), der::NULL]),
            &der::bits(&key),
        ]);
        let content = der::sequence(&[&der::number(0), Name::default().as_der(), &key]);
        CertificateRequest::from_der(&der::sequence(&[&content, algorithm, &der::bits(&[1; 256])]))
    };
    assert_rejected(request_with_modulus(60_000), "> 16384 bits");
    assert_rejected(request_with_modulus(70_000), "larger than 64 KiB");

    let nested = (0..10_000).fold(Vec::new(), |inner: Vec<u8>, _| der::sequence(&[&inner]));
    assert_rejected(Certificate::from_der(&nested), "malformed");
    assert_rejected(
        PemBundle::parse(&"-----END -----".repeat(50_000)),
        "no certificate",
    );

    let ca = Ca::new("CA", None, |_| {});
    let mut template = ca.leaf("a");
    template.extensions.alt_names.dns_names = (0..5000).map(|index| format!("{index}.example.com")).collect();
    assert_rejected(template.prepare(&ca.certificate, ALGORITHM), "larger than 64 KiB");
}

#[test]
fn a_bundle_is_read_however_it_was_saved() {
    let (root, leaf) = vault_certificates();
    let parameters = "-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n";
    let blocks = &VAULT_BUNDLE[VAULT_BUNDLE.find("-----").unwrap()..];
    for text in [
        format!("\u{feff}{blocks}"),
        blocks.replace('\n', "\r\n"),
        blocks.replace('\n', " "),
        blocks.replace("-----\n-----", "-----\nBag Attributes\n  friendlyName: a\n-----"),
        blocks.replace(" CERTIFICATE", " X509 CERTIFICATE"),
        format!("{parameters}{blocks}"),
    ] {
        let bundle = PemBundle::parse(&text).expect(&text);
        assert_eq!(bundle.certificates, [root.certificate.clone(), leaf.clone()]);
        assert_eq!(
            parse_private_key(&text).unwrap().public_key(),
            root.key.public_key()
        );
    }
    let header = "BEGIN PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\n";
    for (text, reason) in [
        (
            blocks.replace("PRIVATE KEY", "ENCRYPTED PRIVATE KEY"),
            "pass phrase",
        ),
        (blocks.replace("BEGIN PRIVATE KEY-----\n", header), "pass phrase"),
        (blocks.replace("PRIVATE KEY", "OPENSSH PRIVATE KEY"), "ssh-keygen"),
        (blocks.replacen("CERTIFICATE", "PKCS7", 2), "openssl pkcs7"),
        (blocks.replace('\n', "\\n"), "literal \\n"),
        (blocks[..200].to_owned(), "does not end"),
        (
            blocks.chars().flat_map(|character| [character, '\0']).collect(),
            "UTF-16",
        ),
    ] {
        assert_rejected(PemBundle::parse(&text), reason);
    }
    assert_rejected(Certificate::from_pem(blocks), "found 2 PEM blocks");
}

#[test]
fn an_ocsp_request_names_one_issuer_and_has_limits() {
    let (root, leaf) = vault_certificates();
    let request = OcspRequest::from_base64(OCSP_REQUEST).unwrap();
    assert!(request.has_nonce());
    assert_eq!(request.queries[0].serial_number, leaf.serial_number);
    assert!(request.queries[0].is_for(&root.certificate) && !request.queries[0].is_for(&leaf));
    let url_safe = OCSP_REQUEST.replace('+', "-").replace('/', "_").replace('=', "");
    assert_eq!(OcspRequest::from_base64(&url_safe), Ok(request));

    let der = decode_base64(OCSP_REQUEST).unwrap();
    let mut content = der::Reader::of_sequence(&der)
        .unwrap()
        .enter(der::SEQUENCE)
        .unwrap();
    let query = content.content(der::SEQUENCE).unwrap();
    let with_queries = |count: usize| {
        let list = der::sequence(&[&query.repeat(count)]);
        OcspRequest::from_der(&der::sequence(&[&der::sequence(&[&list])]))
    };
    assert_eq!(with_queries(16).unwrap().queries.len(), 16);
    assert_rejected(with_queries(0), "1 to 16");
    assert_rejected(with_queries(17), "1 to 16");
    assert_rejected(with_queries(200), "larger than 8 KiB");
}
