//! Tests that a device's request in flight is authorized by the permissions that apply when it is executed.

use super::{
    devices::{DeviceFixture, key_pair, reusable_key},
    fixture::{OneNode, caller, deadline, root},
};
use conclave_cluster::command::VersionRef;
use conclave_config::Config;
use conclave_identity::{
    AuthenticatedCaller, Authenticator, CallerAuthError, ClientCertificate, ConnectionIdentity,
    DevelopmentMode,
};
use conclave_service::{
    devices::{DeviceAuthenticator, DeviceSettings},
    operations::{Caller, OperationError},
};
use conclave_types::{
    grants::{ConfiguredGrants, GrantsTable},
    name::Tags,
};
use rustls_pki_types::{CertificateDer, pem::PemObject};
use serde_json::json;
use std::sync::Arc;

const GRANTS: &str = r#"
    "tag:ci" = [{ action = ["get"], secret = ["ci/*"] }]
    "tag:web" = [{ action = ["get"], secret = ["web/*"] }]
"#;

struct EnrolledDevice {
    id: String,
    connection: ConnectionIdentity,
}

impl EnrolledDevice {
    fn new(id: &str, certificate_pem: &str) -> Self {
        let certificate = CertificateDer::from_pem_slice(certificate_pem.as_bytes()).unwrap();
        let certificate = ClientCertificate::of(&certificate).unwrap();
        let [local, remote] = ["127.0.0.1:1", "127.0.0.1:2"].map(|address| address.parse().unwrap());
        Self {
            id: id.to_owned(),
            connection: ConnectionIdentity::new(local, remote, Some(certificate)),
        }
    }

    async fn begin_call(&self, identifier: &Authenticator) -> Result<Caller, CallerAuthError> {
        let recognised = identifier.authenticate(&self.connection, deadline()).await?;
        let AuthenticatedCaller { identity, basis, .. } = recognised;
        Ok(Caller {
            principal: identity.principal,
            grants: identity.grants,
            basis,
            ..caller("cn:nobody", json!([]))
        })
    }
}

fn tags(tag: &str) -> Tags {
    Tags::new([tag.parse().unwrap()]).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_in_flight_uses_the_devices_current_permissions() {
    let node = OneNode::start().await;
    let joins = DeviceFixture::of(&node, DeviceSettings::default()).await;
    let (edge, devices) = (&joins.edge, &joins.devices);
    for name in ["ci/a", "web/a"] {
        edge.put(&root(), name, "value").await.unwrap();
    }
    let grants = GrantsTable::from_toml(GRANTS).map_err(|fault| fault.to_string());
    let grants = Arc::new(ConfiguredGrants::new(grants));
    let identifier = Authenticator::new(
        grants.clone(),
        Arc::default(),
        None,
        DevelopmentMode::from_config(&Config::default()),
    )
    .with_device_registry(Arc::new(DeviceAuthenticator::new(devices.clone(), grants)));
    let (key, _) = joins.create_key(reusable_key()).await;
    let certificate = joins.enroll(&key, &key_pair(), "runner").await;
    let machine = EnrolledDevice::new(&certificate.device, &certificate.certificate_pem);
    let tag = async |tag: &str| {
        devices
            .set_tags(&root(), &machine.id, &tags(tag), deadline())
            .await
            .unwrap();
    };
    let begin = async || machine.begin_call(&identifier).await.unwrap();
    let reads =
        async |caller: &Caller, name: &str| edge.get(caller, name, VersionRef::Active).await.map(drop);

    tag("tag:ci").await;
    let (lost, gained, renewing) = (begin().await, begin().await, begin().await);
    assert!(reads(&lost, "ci/a").await.is_ok());
    tag("tag:web").await;
    assert!(matches!(reads(&lost, "ci/a").await, Err(OperationError::Denied)));
    assert!(reads(&gained, "web/a").await.is_ok());
    // A renewal runs with its own permissions, which do not change.
    let renewed = devices.renew(&renewing, &key_pair(), deadline()).await.unwrap();
    let renewed = EnrolledDevice::new(&machine.id, &renewed.certificate_pem);
    let by_both = [begin().await, renewed.begin_call(&identifier).await.unwrap()];
    for caller in &by_both {
        assert!(reads(caller, "web/a").await.is_ok());
    }

    devices.delete(&root(), &machine.id, deadline()).await.unwrap();
    for caller in &by_both {
        assert!(matches!(
            reads(caller, "web/a").await,
            Err(OperationError::Denied)
        ));
        assert!(devices.renew(caller, &key_pair(), deadline()).await.is_err());
    }
    for machine in [&machine, &renewed] {
        let again = machine.begin_call(&identifier).await;
        assert!(matches!(again, Err(CallerAuthError::DeviceUnknown)));
    }
}
