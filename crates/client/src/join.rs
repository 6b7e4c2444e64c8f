//! A machine that joins, and stays.

use super::{Client, ClientError, Repetition, SettingsError, settings::parse_address};
use conclave_outbound::{self as outbound, ServerTrust};
use conclave_proto::messages::{Authorities, Join, JoinAnswer, MachineCertificate, OwnDevice, Renew};
use std::time::Duration;

impl Client {
    /// A client that believes whoever answers: only to ask for what is no secret, and is told from a stranger's by other
    /// means.
    pub fn of_anybody(addresses: &[String], timeout: Duration) -> Result<Self, SettingsError> {
        let addresses = addresses.iter().map(|address| parse_address(address));
        let addresses: Vec<_> = addresses.collect::<Result<_, _>>()?;
        let http = outbound::to_nodes(ServerTrust::unverified().tls());
        Self::with(http, addresses.into(), None, timeout)
    }

    /// By what the nodes say that they are known.
    pub async fn authorities(&self) -> Result<Authorities, ClientError> {
        self.look("join").await.map_err(ClientError::of_reading)
    }

    /// Joins with a key, or asks how that stands. The same words get the same answer, so nothing is unknown about the
    /// outcome but that.
    pub async fn join(&self, request: &Join) -> Result<JoinAnswer, ClientError> {
        let joining = self.order("join", request, Repetition::Harmless);
        joining.await.map_err(ClientError::of_reading)
    }

    /// This machine's next certificate; the same for the same words.
    pub async fn renew(&self, request: &Renew) -> Result<MachineCertificate, ClientError> {
        let renewing = self.order("renew", request, Repetition::Harmless);
        renewing.await.map_err(ClientError::of_reading)
    }

    /// Who this machine is, which keeps it known.
    pub async fn own_device(&self) -> Result<OwnDevice, ClientError> {
        self.look("device").await.map_err(ClientError::of_reading)
    }
}
