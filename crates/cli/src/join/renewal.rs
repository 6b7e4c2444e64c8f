//! Renews a device's certificate. Any command that finds it due requests a new one for a new key pair,
//! authenticated by the current one.

use super::{
    certificate::{Certificate, format_time},
    directory::{DeviceDirectory, Enrollment, RequestKind},
};
use crate::{
    CliError,
    output::{Format, print_stderr},
};
use conclave_client::{Client, ClientError};
use conclave_proto::messages::Renew;
use std::{sync::OnceLock, time::Duration};
use tokio::time::{sleep, timeout};

/// The device directory whose certificate this command presents.
static IN_USE: OnceLock<DeviceDirectory> = OnceLock::new();

/// How long a finished command waits for a renewal. It is short, because the command's own work is done.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long other commands wait after a failed renewal.
const RETRY_DELAY: Duration = Duration::from_secs(10 * 60);
/// How often a long-running command checks whether renewal is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(15 * 60);

/// Records that this command authenticates with the certificate in this directory.
pub fn use_device_certificate(folder: &DeviceDirectory) {
    let _ = IN_USE.set(folder.clone());
}

/// Runs a command, and renews the device's certificate if the command uses it and renewal is due.
pub async fn run_and_renew(
    command: impl Future<Output = Result<(), CliError>>,
    format: Format,
) -> Result<(), CliError> {
    let renewing = async {
        loop {
            sleep(CHECK_INTERVAL).await;
            renew_or_warn(format).await;
        }
    };
    let ended = tokio::select! {
        ended = command => ended,
        () = renewing => unreachable!("the renewal loop never returns"),
    };
    // If no node was available for the command, a renewal would fail too.
    if !matches!(
        ended,
        Err(CliError::Client(
            ClientError::Unavailable(_) | ClientError::OutcomeUnknown(_)
        ))
    ) {
        renew_or_warn(format).await;
    }
    ended
}

/// Renews if due. A failure is only a warning, because the current certificate is valid for days yet.
async fn renew_or_warn(format: Format) {
    let Some(folder) = IN_USE.get() else { return };
    let renewed = async {
        let Some((joined, certificate)) = folder.read_enrollment()? else {
            return Ok(());
        };
        if !certificate.is_due() || certificate.has_expired() {
            return Ok(());
        }
        // Another command is renewing it.
        let Some(locked) = folder.try_lock()? else {
            return Ok(());
        };
        if locked.requested_within(RequestKind::Renewing, RETRY_DELAY) {
            return Ok(());
        }
        drop(locked);
        let renewing = timeout(RENEWAL_TIMEOUT, renew_if_due(folder, RENEWAL_TIMEOUT));
        let renewed = renewing
            .await
            .unwrap_or_else(|_| Err(CliError::Other("the request timed out".into())));
        renewed.map(drop).map_err(|error| {
            let (name, ends) = (&joined.name, format_time(certificate.ends));
            CliError::Other(format!(
                "the certificate of this device ({name}) expires on {ends}, and could not be renewed: \
                 {error}"
            ))
        })
    };
    if let Err(error) = renewed.await
        && format == Format::Text
    {
        print_stderr(&format!("conclave: {error}"));
    }
}

/// Renews the device's certificate. Returns `None` if renewal is not due.
pub async fn renew_if_due(
    folder: &DeviceDirectory,
    patience: Duration,
) -> Result<Option<Certificate>, CliError> {
    let locked = folder.lock().await?;
    // Another command may have renewed it while this one waited for the lock.
    let Some((joined, certificate)) = folder.read_enrollment()? else {
        return Ok(None);
    };
    if !certificate.is_due() {
        return Ok(None);
    }
    let client = Client::new(&folder.settings(&joined, patience))?;
    let pair = locked.key_pair(RequestKind::Renewing)?;
    locked.record_request(RequestKind::Renewing);
    let csr = pair
        .request_pem()
        .map_err(|error| CliError::Other(error.to_string()))?;
    let renewed = client.renew(&Renew { csr }).await?;
    let joined = Enrollment {
        name: renewed.name,
        ..joined
    };
    let (certificate, authorities) = (&renewed.certificate, renewed.authorities.as_deref());
    locked
        .install(RequestKind::Renewing, &pair, certificate, &joined, authorities)
        .map(Some)
}
