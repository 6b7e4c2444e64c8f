//! Restrictions of certificate roles, and CAs that cannot be used.

use conclave_testkit::{
    TestCluster,
    providers::{alias_metadata, assert_error, ca, cert_login, client_identity, enable, params},
    vault::Vault,
};
use rcgen::{CustomExtension, DnType, ExtendedKeyUsagePurpose, SanType};
use serde_json::json;

#[tokio::test]
async fn a_role_enforces_organizations_and_rejects_unusable_cas() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    enable(&root, "cert").await;
    let ours = ca("workloads");
    let role = json!({"certificate": ours.pem(), "allowed_organizations": "pay*", "ocsp_max_retries": 4});
    root.post("auth/cert/certs/web", role).await.expect(204);
    let role = root.get("auth/cert/certs/web").await.expect(200).json();
    assert_eq!(role["data"]["allowed_organizations"], json!(["pay*"]));
    assert_eq!(role["data"]["certificate"], ours.pem());

    for (organization, usage, status) in [
        (Some("payments"), ExtendedKeyUsagePurpose::ClientAuth, 200),
        (Some("payments"), ExtendedKeyUsagePurpose::Any, 200),
        (Some("guests"), ExtendedKeyUsagePurpose::ClientAuth, 400),
        (None, ExtendedKeyUsagePurpose::ClientAuth, 400),
    ] {
        let mut params = params("web");
        params.extended_key_usages = vec![usage];
        if let Some(organization) = organization {
            params
                .distinguished_name
                .push(DnType::OrganizationName, organization);
        }
        cert_login(&cluster, &client_identity(&cluster, &ours, &params))
            .await
            .expect(status);
    }

    let with_p521 = json!({"certificate": ours.pem() + include_str!("certificates/p521-ca.pem")});
    assert_error(
        &root.post("auth/cert/certs/other", with_p521).await,
        400,
        "certificate 2 has an unsupported key",
    );
    let sha512 = json!({"certificate": include_str!("certificates/sha512-ca.pem")});
    assert_error(&root.post("auth/cert/certs/other", sha512).await, 200, "SHA-512");
}

#[tokio::test]
async fn extensions_restrict_logins_and_become_metadata() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    enable(&root, "cert").await;
    let ours = ca("workloads");
    let role = json!({"certificate": ours.pem(), "required_extensions": "1.2.3.4:li*", "allowed_metadata_extensions": "1.2.3.4"});
    root.post("auth/cert/certs/web", role).await.expect(204);
    // The values are UTF8Strings in DER.
    let [live, test] = [b"\x0c\x04live", b"\x0c\x04test"].map(|value| {
        let mut params = params("web");
        params.custom_extensions = vec![CustomExtension::from_oid_content(&[1, 2, 3, 4], value.to_vec())];
        client_identity(&cluster, &ours, &params)
    });
    cert_login(&cluster, &test).await.expect(400);
    for (is_enabled, in_alias) in [(false, json!(null)), (true, json!("live"))] {
        root.post(
            "auth/cert/config",
            json!({"enable_identity_alias_metadata": is_enabled}),
        )
        .await
        .expect(204);
        let login = cert_login(&cluster, &live).await;
        assert_eq!(login.json()["auth"]["metadata"]["1-2-3-4"], "live");
        assert_eq!(alias_metadata(&root, login).await["1-2-3-4"], in_alias);
    }
}

#[tokio::test]
async fn each_kind_of_name_restricts_logins() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    enable(&root, "cert").await;
    let ours = ca("workloads");
    let mut params = params("web");
    params
        .distinguished_name
        .push(DnType::OrganizationalUnitName, "payments");
    params.subject_alt_names = vec![
        SanType::DnsName("shop.example".try_into().expect("ASCII")),
        SanType::Rfc822Name("ann@mail.example".try_into().expect("ASCII")),
        SanType::URI("spiffe://example/web".try_into().expect("ASCII")),
    ];
    let identity = client_identity(&cluster, &ours, &params);

    for (name, matching, other) in [
        ("allowed_dns_sans", "shop.*", "web"),
        ("allowed_email_sans", "*@mail.example", "shop.*"),
        ("allowed_names", "shop.*", "payments"),
        ("allowed_organizational_units", "pay*", "web"),
        ("allowed_uri_sans", "spiffe://example/*", "shop.*"),
    ] {
        for (pattern, status) in [(other, 400), (matching, 200)] {
            root.delete("auth/cert/certs/web").await.expect(204);
            let role = json!({"certificate": ours.pem(), "display_name": "shop", name: pattern});
            root.post("auth/cert/certs/web", role).await.expect(204);
            assert_eq!(
                cert_login(&cluster, &identity).await.status,
                status,
                "{name} {pattern}"
            );
        }
    }

    let login = cert_login(&cluster, &identity).await.expect(200).json();
    let token = root.with(login["auth"]["client_token"].as_str().expect("a token"));
    let lookup = token.get("auth/token/lookup-self").await.expect(200).json();
    assert_eq!(lookup["data"]["display_name"], "cert-shop");
}

#[tokio::test]
async fn a_private_key_in_a_bundle_is_not_stored() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    enable(&root, "cert").await;
    let ours = ca("workloads");
    let role = json!({"certificate": ours.key().serialize_pem() + &ours.pem()});
    assert_error(&root.post("auth/cert/certs/web", role).await, 200, "private key");
    let role = root.get("auth/cert/certs/web").await.expect(200).json();
    assert_eq!(role["data"]["certificate"], ours.pem());
    let client = client_identity(&cluster, &ours, &params("web"));
    cert_login(&cluster, &client).await.expect(200);
}
