//! Enrolls a device, and renews its certificate.

use super::{Client, ClientError, Repetition, SettingsError, settings::parse_address};
use conclave_outbound::{self as outbound, ServerTrust};
use conclave_proto::messages::{Authorities, IssuedDeviceCertificate, Join, JoinResponse, OwnDevice, Renew};
use std::time::Duration;

impl Client {
    /// Creates a client that **does not verify the server's certificate**. Use it only to call
    /// [`Self::authorities`], and verify the result by other means, such as a fingerprint.
    ///
    /// # Errors
    /// An address cannot be used.
    pub fn of_anybody(addresses: &[String], timeout: Duration) -> Result<Self, SettingsError> {
        let addresses = addresses.iter().map(|address| parse_address(address));
        let addresses: Vec<_> = addresses.collect::<Result<_, _>>()?;
        let http = outbound::node_client_builder(ServerTrust::unverified().tls());
        Self::from_builder(http, addresses.into(), None, timeout)
    }

    /// Returns the CA certificates that sign the nodes' API certificates. Requires no permission.
    pub async fn authorities(&self) -> Result<Authorities, ClientError> {
        self.get_json("join").await.map_err(ClientError::of_reading)
    }

    /// Enrolls this device with an auth key. If it awaits approval, repeat the same request until it returns
    /// a certificate.
    pub async fn join(&self, request: &Join) -> Result<JoinResponse, ClientError> {
        let response = self.post_json("join", request, Repetition::Harmless);
        response.await.map_err(ClientError::of_reading)
    }

    /// Returns this device's next certificate. Requires its current certificate.
    pub async fn renew(&self, request: &Renew) -> Result<IssuedDeviceCertificate, ClientError> {
        let response = self.post_json("renew", request, Repetition::Harmless);
        response.await.map_err(ClientError::of_reading)
    }

    /// Returns this device's record, and marks the device as in use. Requires its certificate.
    pub async fn own_device(&self) -> Result<OwnDevice, ClientError> {
        self.get_json("device").await.map_err(ClientError::of_reading)
    }
}
