//! Checks that a client controls an identifier.
//!
//! Strangers choose where these connections go. So each one uses the checked connector, and no error has anything that the
//! other side sent, apart from an HTTP status.

mod http;
pub(crate) mod tls;

use crate::{
    AccountKey, ChallengeType, Identifier, Problem, ProblemType, encode, metric_definitions, order::STALL_MS,
    sha256,
};
use conclave_config::AcmeSection;
use conclave_connector::{ConnectError, Connector};
use futures::{FutureExt, future::BoxFuture};
use std::time::Duration;
use tokio::time::timeout;

/// It leaves as much time again to store the result.
const TIMEOUT: Duration = Duration::from_millis(STALL_MS / 2);

/// One attempt at one challenge.
pub struct Validation {
    pub kind: ChallengeType,
    pub identifier: Identifier,
    pub token: String,
    pub account_key: AccountKey,
}

impl Validation {
    pub fn run<'a>(
        &'a self,
        connector: &'a Connector,
        ports: &'a AcmeSection,
    ) -> BoxFuture<'a, Result<(), Problem>> {
        async move {
            let attempt = async {
                match self.kind {
                    ChallengeType::Http => http::validate(self, connector, ports).await,
                    ChallengeType::Dns => self.validate_dns(connector).await,
                    ChallengeType::TlsAlpn => tls::validate(self, connector, ports.tls_port).await,
                }
            };
            let timed_out = |_| Err(ProblemType::Connection.with("the validation timed out"));
            let result = timeout(TIMEOUT, attempt).await.unwrap_or_else(timed_out);
            metric_definitions::count_validation(self.kind, result.is_ok());
            result
        }
        .boxed()
    }

    fn key_authorization(&self) -> String {
        format!("{}.{}", self.token, self.account_key.thumbprint())
    }

    async fn validate_dns(&self, connector: &Connector) -> Result<(), Problem> {
        let base = self.identifier.wildcard_base();
        let name = format!("_acme-challenge.{}", base.as_ref().unwrap_or(&self.identifier));
        let texts = connector.resolver().texts(&name).await;
        let texts = texts
            .map_err(|error| ProblemType::Dns.with(format!("cannot look up the TXT record: {error}")))?;
        if texts.contains(&encode(&sha256(&self.key_authorization()))) {
            return Ok(());
        }
        Err(ProblemType::IncorrectResponse.with("no TXT record at _acme-challenge has the expected value"))
    }
}

/// `target` says in words what could not be reached.
fn connection_problem(target: &str, error: &ConnectError) -> Problem {
    let kind = match error {
        ConnectError::Dns(_) => ProblemType::Dns,
        ConnectError::Denied(_) | ConnectError::Failed(_) => ProblemType::Connection,
        ConnectError::Proxy(_) => ProblemType::ServerInternal,
    };
    kind.with(format!("cannot connect to {target}: {error}"))
}
