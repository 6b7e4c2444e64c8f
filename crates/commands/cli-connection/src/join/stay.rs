//! `conclave join --stay`: the service that renews a device's certificate and sends keepalives.

use super::{HOW_TO_JOIN, certificate::format_time, directory::DeviceDirectory, renewal::renew_if_due};
use crate::{CliError, output::Format};
use conclave_client::ClientError;
use std::time::Duration;
use tokio::time::sleep;

/// The keepalive interval. An ephemeral device is removed after 30 minutes without a request.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// Runs until the certificate has expired, as after a long suspend. Fails if the cluster no longer knows the
/// device: it does not rejoin automatically, because the deletion was deliberate.
pub(super) async fn run_keepalive_loop(
    directory: &DeviceDirectory,
    timeout: Duration,
    format: Format,
) -> Result<(), CliError> {
    loop {
        if let Some((_, certificate)) = directory.read_enrollment()?
            && certificate.has_expired()
        {
            return Ok(());
        }
        match renew_or_send_keepalive(directory, timeout, format).await {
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
    directory: &DeviceDirectory,
    timeout: Duration,
    format: Format,
) -> Result<(), CliError> {
    if let Some(certificate) = renew_if_due(directory, timeout).await? {
        let expiry = format_time(certificate.ends);
        format.print_stderr(&format!("The certificate is renewed, and expires on {expiry}."));
        return Ok(());
    }
    let Some((enrollment, _)) = directory.read_enrollment()? else {
        let reason = format!("{}: the device's credentials are missing", directory.display());
        return Err(ClientError::Denied(reason).into());
    };
    let client = directory.settings(&enrollment, timeout).client()?;
    let device = client.own_device().await?;
    let lock = directory.lock().await?;
    lock.store_ca_bundle(device.authorities.as_deref())
}
