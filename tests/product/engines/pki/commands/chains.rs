//! A revocation in any mount reaches logins, client certificates, issuing and the inventory.

use super::{Fixture, assert_contains};
use crate::engines::pki::{assert_rejected, call, call_at, der, mount, read, text, token_with};
use conclave_testkit::{
    Identity,
    setec::{Setec, TestResponse, send},
};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use reqwest::Method;
use serde_json::json;
use std::fs;

/// Issues a certificate into `NAME.pem`. Returns its serial number, and a client that presents it.
fn new_client(fixture: &Fixture, name: &str) -> (String, Setec) {
    let serial = fixture.issue(None, &format!("{name}.example.com --output {name}"));
    let file = |extension: &str| fixture.home.path().join(format!("{name}.{extension}"));
    let identity = Identity {
        certificate: file("pem"),
        key: file("key"),
    };
    (serial, Setec::new(&fixture.cluster, Some(&identity)))
}

async fn log_in(client: &Setec) -> TestResponse {
    send(
        client
            .bare_request(Method::POST, "/v1/auth/cert/login")
            .body("{}"),
    )
    .await
}

#[tokio::test]
async fn a_revocation_takes_effect_everywhere_but_only_from_the_mount_with_the_key() {
    let fixture = Fixture::with_ca().await;
    let (root, issuer) = (&fixture.root, read(&fixture.root, "issuer/default").await);
    call_at(root, "sys/auth/cert", json!({"type": "cert"})).await;
    call_at(
        root,
        "auth/cert/certs/fleet",
        json!({"certificate": issuer["certificate"]}),
    )
    .await;
    let [(a_serial, a), (b_serial, b), (c_serial, _)] =
        ["a", "b", "c"].map(|name| new_client(&fixture, name));

    // Another namespace has CAs with the same names, and a copy of the issuer's certificate.
    call_at(root, "sys/namespaces/team", json!({})).await;
    fixture.run("pki setup --domain example.com --namespace team");
    fixture.run(&format!(
        "pki revoke --serial {a_serial} --issuer default --namespace team --yes"
    ));
    let copy = call_at(
        root,
        "team/pki/issuers/import/cert",
        json!({"pem_bundle": issuer["certificate"]}),
    )
    .await;
    let copy = text(&copy["imported_issuers"][0]);
    assert_contains(
        &fixture.run("pki revoke a.pem --mount pki --namespace team --yes"),
        "lacks its CA's key",
    );
    fixture.run("pki chain --root --output root.pem");
    fixture.fail("pki revoke root.pem --yes", 5, "--mount pki-root");
    let reversed = fixture.read_file("root.pem") + &fixture.read_file("a.pem");
    fs::write(fixture.home.path().join("reversed.pem"), reversed).expect("a file");
    fixture.fail(
        "pki revoke reversed.pem --mount pki-root --yes",
        5,
        "starts with the CA",
    );
    call_at(root, &format!("team/pki/issuer/{copy}/revoke"), json!({})).await;
    let response = root
        .post(
            "team/pki/revoke",
            json!({"serial_number": b_serial, "issuer_ref": copy}),
        )
        .await;
    assert_contains(&response.expect(400).text(), "does not have the key");
    let login = log_in(&a).await.expect(200).json();

    fixture.issue(None, "team.example.com --output team --namespace team");
    fs::write(
        fixture.home.path().join("team.der"),
        der(&fixture.read_file("team.pem")),
    )
    .expect("a file");
    let result = fixture.json("pki revoke team.der --yes");
    assert_eq!(
        (&result["mounts"], &result["was_revoked"]),
        (&json!(["team/pki/"]), &json!(false))
    );

    let revoker = token_with(root, r#"path "pki/revoke" { capabilities = ["update"] }"#).await;
    fixture.run_as(Some(&revoker), "pki revoke a.pem --yes", 0);
    assert_contains(&log_in(&a).await.expect(400).text(), "revoked");
    let renewal = a.bare_request(Method::POST, "/v1/auth/token/renew-self");
    send(renewal.header("X-Vault-Token", text(&login["auth"]["client_token"])))
        .await
        .expect(400);
    log_in(&b).await.expect(200);

    fixture.run("pki renew-issuer");
    let (new_serial, _) = new_client(&fixture, "new");
    let id = text(&issuer["issuer_id"]);
    let issuers = read(root, "issuers?list=true").await;
    let serial = text(&issuers["key_info"][id]["serial_number"]);
    assert_eq!(
        fixture.json(&format!("pki revoke --serial {serial} --yes"))["mounts"],
        json!(["pki-root/"])
    );
    call_at(root, "sys/remount", json!({"from": "pki-root", "to": "moved"})).await;
    log_in(&b).await.expect(400);
    let request = json!({"common_name": "d.example.com"});
    assert_rejected(root, &format!("issuer/{id}/issue/default"), request, "revoked").await;
    assert_eq!(
        [fixture.state(&b_serial), fixture.state(&new_serial)],
        ["revoked", "valid"]
    );
    assert_eq!(fixture.rows(&format!("pki inventory --issuer {id}")).len(), 3);
    assert_eq!(fixture.rows("pki inventory --state valid").len(), 1);
    let (mut serials, mut cursor) = (Vec::new(), json!(""));
    while let Some(position) = cursor.as_str() {
        let mut page = read(
            root,
            &format!("inventory?state=revoked&limit=1&cursor={position}"),
        )
        .await;
        serials.push(text(&page["certificates"][0]["serial_number"]).to_owned());
        cursor = page["next_cursor"].take();
    }
    let mut expected = [a_serial, b_serial, c_serial];
    serials.sort();
    expected.sort();
    assert_eq!(serials, expected);

    a_client_certificate_is_rejected_once_the_mount_has_the_key(&fixture).await;
    a_cross_signed_ca_is_revoked_with_its_last_path(&fixture).await;
    two_issuers_revoke_one_serial_number(&fixture).await;
}

async fn a_client_certificate_is_rejected_once_the_mount_has_the_key(fixture: &Fixture) {
    let (root, identity) = (&fixture.root, fixture.cluster.identity("cn:laptop"));
    let (ca, key) = fixture.cluster.layout().client_authority();
    let [ca, key, certificate] =
        [&ca, &key, &identity.certificate].map(|path| fs::read_to_string(path).expect("PEM"));
    let client = Setec::new(&fixture.cluster, Some(&identity));
    mount(root, "clients").await;
    for (bundle, status) in [(ca, 200), (key, 403)] {
        call_at(
            root,
            "clients/issuers/import/bundle",
            json!({"pem_bundle": bundle}),
        )
        .await;
        call_at(root, "clients/revoke", json!({"certificate": certificate})).await;
        // This makes the node see the new CA, which can otherwise take a second.
        fixture.run("pki inventory --mount clients");
        send(client.bare_request(Method::GET, "/conclave/v1/whoami"))
            .await
            .expect(status);
    }
    let issuers = root.get("clients/issuers?list=true").await.expect(200).json();
    let issuer = format!("clients/issuer/{}", text(&issuers["data"]["keys"][0]));
    for path in [issuer.as_str(), "clients/root", "sys/mounts/clients"] {
        let response = root.delete(path).await;
        assert!(matches!(response.status, 200 | 204), "{}", response.text());
        send(client.bare_request(Method::GET, "/conclave/v1/whoami"))
            .await
            .expect(403);
    }
}

async fn a_cross_signed_ca_is_revoked_with_its_last_path(fixture: &Fixture) {
    let root = &fixture.root;
    mount(root, "cross").await;
    let csr = call_at(
        root,
        "cross/intermediate/generate/internal",
        json!({"common_name": "Cross", "key_type": "ec"}),
    )
    .await;
    let mut serials = Vec::new();
    for parent in ["first", "second"] {
        mount(root, parent).await;
        let request = json!({"common_name": "Root", "key_type": "ec", "ttl": "100h"});
        call_at(root, &format!("{parent}/root/generate/internal"), request).await;
        let request = json!({"csr": csr["csr"], "common_name": "Cross", "ttl": "50h"});
        let signed = call_at(root, &format!("{parent}/root/sign-intermediate"), request).await;
        call_at(
            root,
            "cross/intermediate/set-signed",
            json!({"certificate": signed["certificate"]}),
        )
        .await;
        serials.push(text(&signed["serial_number"]).to_owned());
    }
    call_at(
        root,
        "cross/roles/any",
        json!({"allow_any_name": true, "key_type": "ec", "ttl": "1h"}),
    )
    .await;
    call_at(root, "cross/issue/any", json!({"common_name": "a"})).await;
    for (serial, state) in serials.iter().zip(["valid", "revoked"]) {
        fixture.run(&format!("pki revoke --serial {serial} --yes"));
        assert_eq!(fixture.json("pki inventory --mount cross")["state"], state);
    }
}

async fn two_issuers_revoke_one_serial_number(fixture: &Fixture) {
    for name in ["G1", "G2"] {
        let mut parameters = CertificateParams::default();
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().expect("a key");
        let key_pem = key.serialize_pem();
        let ca = CertifiedIssuer::self_signed(parameters, key).expect("a CA");
        let import = call(
            &fixture.root,
            "config/ca",
            json!({"pem_bundle": key_pem + &ca.pem()}),
        )
        .await;
        let id = text(&import["imported_issuers"][0]);
        let mut parameters = CertificateParams::default();
        parameters.serial_number = Some(0x1000_u64.into());
        let leaf = parameters
            .signed_by(&KeyPair::generate().expect("a key"), &ca)
            .expect("a leaf");
        call(&fixture.root, "revoke", json!({"certificate": leaf.pem()})).await;
        fixture.run(&format!("pki revoke --serial 1001 --issuer {id} --yes"));
        assert_eq!(
            fixture
                .rows(&format!("pki inventory --state revoked --issuer {id}"))
                .len(),
            2
        );
    }
}
