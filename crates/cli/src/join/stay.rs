//! `conclave join --stay`: the service that renews a device's certificate and sends keepalives.

use super::{HOW_TO_JOIN, certificate::format_time, directory::DeviceDirectory, renewal::renew_if_due};
use crate::{CliError, output::Format};
use conclave_client::{Client, ClientError};
use std::time::Duration;
use tokio::time::sleep;

/// The keepalive interval. An ephemeral device is removed after 30 minutes without a request.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// Runs until the certificate has expired, as after a long suspend. Fails if the cluster no longer knows the
/// device: it does not rejoin automatically, because the deletion was deliberate.
pub async fn run_keepalive_loop(
    folder: &DeviceDirectory,
    timeout: Duration,
    format: Format,
) -> Result<(), CliError> {
    loop {
        if let Some((_, certificate)) = folder.read_enrollment()?
            && certificate.has_expired()
        {
            return Ok(());
        }
        match renew_or_send_keepalive(folder, timeout, format).await {
            Ok(()) => {}
            Err(CliError::Client(ClientError::Denied(reason))) => {
                let reason = format!("the cluster no longer knows this device: {reason}; {HOW_TO_JOIN}");
                return Err(ClientError::Denied(reason).into());
            }
            Err(error) => format.print_stderr(&format!("conclave: {error}")),
        }
        sleep(KEEPALIVE_INTERVAL).await;
    }
}

async fn renew_or_send_keepalive(
    folder: &DeviceDirectory,
    timeout: Duration,
    format: Format,
) -> Result<(), CliError> {
    if let Some(renewed) = renew_if_due(folder, timeout).await? {
        let ends = format_time(renewed.ends);
        format.print_stderr(&format!("The certificate is renewed, and expires on {ends}."));
        return Ok(());
    }
    let Some((joined, _)) = folder.read_enrollment()? else {
        let reason = format!("{}: the device's credentials are missing", folder.display());
        return Err(ClientError::Denied(reason).into());
    };
    let client = Client::new(&folder.settings(&joined, timeout))?;
    let known = client.own_device().await?;
    let locked = folder.lock().await?;
    locked.store_ca_bundle(known.authorities.as_deref())
}
