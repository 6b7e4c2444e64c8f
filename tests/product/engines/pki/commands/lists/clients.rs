//! Imports a CA that OpenSSL has run, and has OpenSSL verify what the mount then signs.

use super::{Fixture, assert_contains};
use conclave_testkit::setec::send;
use serde_json::json;
use std::fs;

/// The root permits only subjects of one organization, and the CRL's number has 20 bytes.
const CREATE_CA: &str = r#"
cat > ca.conf <<END
[req]
distinguished_name = names
[names]
O = Example
[root]
basicConstraints = critical,CA:true
nameConstraints = permitted;dirName:names
[intermediate]
basicConstraints = critical,CA:true
[leaf]
basicConstraints = CA:false
[partial]
issuingDistributionPoint = critical,onlyCA:true
[ca]
default_ca = own
[own]
database = index
crlnumber = number
certificate = ca.pem
private_key = ca.key
default_md = sha256
default_crl_days = 9
END
create() {
  name=$1; shift
  openssl req -config ca.conf -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 900 \
    -subj "/O=Example/CN=$name" -keyout "$name.key" -out "$name.pem" -extensions "$@"
}
create root root
create ca intermediate -CA root.pem -CAkey root.key
for leaf in valid revoked; do create $leaf leaf -CA ca.pem -CAkey ca.key; done
touch index
echo 7000000000000000000000010000000000000005 > number
openssl ca -config ca.conf -revoke revoked.pem
openssl ca -config ca.conf -gencrl -out ca.crl
echo 01 > number
openssl ca -config ca.conf -gencrl -crl_lastupdate 20200101000000Z -crlexts partial -cert root.pem -keyfile root.key -out partial.crl
openssl crl -in ca.crl -outform der -out crl.der
openssl x509 -in ca.pem -outform der -out ca.der
openssl ec -in ca.key -outform der -out key.der
echo 'pass wörd ' > password
openssl pkey -in ca.key -aes256 -passout file:password -out encrypted.key
pack() { openssl pkcs12 -export -in ca.pem -inkey ca.key -certfile root.pem "$@"; }
pack -passout file:password -out aes.p12
pack -passout file:password -legacy -out rc2.p12
pack -passout file:password -keypbe PBE-SHA1-3DES -certpbe PBE-SHA1-3DES -macalg sha1 -LMK -CSP Microsoft -keysig -out 3des.p12
pack -passout pass: -out open.p12
openssl ocsp -issuer ca.pem -cert valid.pem -cert revoked.pem -no_nonce -reqout request
"#;

#[tokio::test]
async fn a_ca_of_openssl_is_imported_from_every_format_with_its_revocations() {
    let mut fixture = Fixture::start().await;
    fixture.run_script(CREATE_CA);
    for (arguments, code, message) in [
        ("ca.pem ca.key", 2, "--nothing-revoked"),
        ("ca.pem --crl ca.crl", 5, "one private key"),
        ("ca.pem root.key --crl ca.crl", 5, "no CA certificate"),
        ("root.pem root.key --crl ca.crl", 5, "has no CRL that"),
        ("aes.p12 --crl ca.crl", 5, "--password-file"),
        (
            "aes.p12 --crl ca.crl --password-file number",
            5,
            "password is wrong",
        ),
    ] {
        fixture.fail(&format!("pki issuer import old {arguments}"), code, message);
    }
    assert!(!fixture.run("mount list").contains("pki"));
    fixture.fail("api write pki/config/ca pem_bundle=@aes.p12", 5, "is PKCS #12");
    fixture.fail("api write pki/config/ca pem_bundle=@ca.der", 5, "is DER");

    let printed = fixture.run("pki issuer import old ca.der key.der --crl crl.der");
    assert_contains(&printed, "the chain ends at");
    assert!(!printed.contains("lacks what the CA revoked"), "{printed}");
    for files in [
        "aes.p12",
        "rc2.p12",
        "3des.p12",
        "open.p12",
        "ca.pem encrypted.key valid.pem",
    ] {
        let result = fixture.json(&format!(
            "pki issuer import old {files} --crl ca.crl --password-file password"
        ));
        assert_eq!(
            json!([result["revocations"], result["is_default"]]),
            json!([1, true]),
            "{files}"
        );
    }
    fixture.fail(
        "pki issuer import old root.pem root.key --nothing-revoked",
        5,
        "another issuer",
    );
    assert_contains(
        &fixture.run("pki issuer import top root.pem root.key --crl partial.crl"),
        "lacks what the CA revoked",
    );
    for (arguments, may_be_missing) in [
        ("top root.pem root.key --crl partial.crl", true),
        ("old ca.pem ca.key --crl ca.crl", false),
        ("top root.pem root.key --nothing-revoked", false),
    ] {
        let result = fixture.json(&format!("pki issuer import {arguments}"));
        assert_eq!(result["may_be_missing"], may_be_missing, "{arguments}");
    }
    assert_eq!(fixture.json("pki revocation status")["may_be_missing"], false);

    fixture.run("pki crl --output new.crl");
    fixture.run("pki revocation import new.crl");
    fixture.run("pki crl --output new.crl");
    assert_contains(
        &fixture.run_script("openssl crl -in new.crl -noout -crlnumber"),
        "0x700000000000000000000002",
    );
    let verify = "openssl verify -CAfile root.pem -untrusted ca.pem -CRLfile new.crl -crl_check_all";
    let printed = fixture.run_script(&format!("{verify} valid.pem; ! {verify} revoked.pem 2>&1"));
    assert_contains(&printed, "certificate revoked");

    let request = fs::read(fixture.home.path().join("request")).expect("a file");
    let response = send(fixture.root.without_token("POST", "pki/ocsp").body(request)).await;
    fs::write(fixture.home.path().join("response"), response.expect(200).body).expect("a file");
    let printed = fixture.run_script(
        "cat root.pem ca.pem > chain.pem
         openssl ocsp -respin response -CAfile chain.pem -issuer ca.pem -cert valid.pem -cert revoked.pem -no_nonce 2>&1",
    );
    for line in ["Response verify OK", "valid.pem: good", "revoked.pem: revoked"] {
        assert_contains(&printed, line);
    }

    fixture.cluster.kill(0).await;
    fixture.run(&format!(
        "cluster recover --yes --config {}",
        fixture.cluster.node(0).config.display()
    ));
    fixture.cluster.restart(0).await;
    for file in ["ca.crl", "partial.crl"] {
        fixture.fail(
            &format!("pki revocation settle {file}"),
            1,
            "this mount did not publish that list",
        );
    }
    fixture.run("pki revocation settle new.crl");
}
