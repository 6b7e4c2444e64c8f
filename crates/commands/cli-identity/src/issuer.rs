//! `conclave identity issuer`.

use clap::{Args, builder::NonEmptyStringValueParser};
use conclave_cli_connection::vault::{NamespaceArgs, VaultRequest, VaultSession};
use conclave_cli_io::{CliError, output::Format};
use serde::{Deserialize, Serialize};
use serde_json::json;

const PATH: &str = "identity/oidc/config";

/// Print the issuer of identity tokens, or set its address
///
/// Verifiers fetch the public keys from the issuer, so choose an address that all nodes serve, and before any verifier is set
/// up. That of the root namespace is also the default of other namespaces and of OIDC providers. A token needs `read`, and
/// for a change `update`, on config.
#[derive(Args, Debug)]
pub(crate) struct Issuer {
    /// The new address, such as https://secrets.example.com
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    address: Option<String>,
    /// Return to the default address
    #[arg(long, conflicts_with = "address")]
    reset: bool,
    #[command(flatten)]
    scope: NamespaceArgs,
}

#[derive(Deserialize, Serialize)]
struct Config {
    issuer: String,
    effective_issuer: String,
}

impl Issuer {
    pub(crate) async fn run(&self, format: Format) -> Result<(), CliError> {
        VaultSession::run(&self.scope, format, async |session| {
            if self.address.is_some() || self.reset {
                let address = self.address.as_deref().unwrap_or_default();
                let body = json!({"issuer": address.strip_suffix('/').filter(|rest| !rest.is_empty()).unwrap_or(address)});
                session.send(VaultRequest::write(PATH, &body).idempotent()).await?;
            }
            let config: Config = session.send(VaultRequest::read(PATH)).await?.data()?;
            format.print(&config, || config.effective_issuer.clone())
        })
        .await
    }
}
