//! Restrictions of certificate roles, and CAs that cannot be used.

use super::fixtures::{assert_error, ca, cert_login, client_identity, enable, params};
use crate::{support::TestCluster, vault::caller::Vault};
use rcgen::{DnType, ExtendedKeyUsagePurpose};
use serde_json::json;

#[tokio::test]
async fn a_role_enforces_organizations_and_rejects_unusable_cas() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    enable(&root, "cert").await;
    let ours = ca("workloads");
    let role = json!({"certificate": ours.pem(), "allowed_organizations": "pay*", "ocsp_max_retries": 4});
    root.post("auth/cert/certs/web", role).await.expect(204);
    let shown = root.get("auth/cert/certs/web").await.expect(200).json();
    assert_eq!(shown["data"]["allowed_organizations"], json!(["pay*"]));
    assert_eq!(shown["data"]["certificate"], ours.pem());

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
