//! A machine's next certificate: asked for over the present one, with a new key pair, by whichever command finds it due.

use super::{
    certificate::{Certificate, written_time},
    folder::{Asking, DeviceFolder, Joined},
};
use crate::{
    Failure,
    output::{Format, say},
};
use conclave_client::{Client, ClientError};
use conclave_proto::messages::Renew;
use std::{sync::OnceLock, time::Duration};
use tokio::time::{sleep, timeout};

/// The folder whose certificate this command shows.
static IN_USE: OnceLock<DeviceFolder> = OnceLock::new();

/// A command that has done its work waits so long for a certificate, and what it needs it for is done.
const PATIENCE: Duration = Duration::from_secs(5);
/// After one was asked for in vain, other commands let so much time pass.
const PAUSE: Duration = Duration::from_secs(10 * 60);
/// How often a command looks that runs on and on.
const LOOKS_EVERY: Duration = Duration::from_secs(15 * 60);

/// Notes that this command calls as the machine that the folder is of.
pub fn calls_as(folder: &DeviceFolder) {
    let _ = IN_USE.set(folder.clone());
}

/// Runs a command, and renews the machine's certificate, if the command shows that and it is due.
pub async fn and_renew(
    command: impl Future<Output = Result<(), Failure>>,
    format: Format,
) -> Result<(), Failure> {
    let renewing = async {
        loop {
            sleep(LOOKS_EVERY).await;
            renew_own(format).await;
        }
    };
    let ended = tokio::select! {
        ended = command => ended,
        () = renewing => unreachable!("it goes on until the command ends"),
    };
    // If no node served it, none would this.
    if !matches!(
        ended,
        Err(Failure::Client(
            ClientError::Unavailable(_) | ClientError::OutcomeUnknown(_)
        ))
    ) {
        renew_own(format).await;
    }
    ended
}

/// Says what went wrong and leaves it at that: the present certificate is good for days yet.
async fn renew_own(format: Format) {
    let Some(folder) = IN_USE.get() else { return };
    let renewed = async {
        let Some((joined, certificate)) = folder.joined()? else {
            return Ok(());
        };
        if !certificate.is_due() || certificate.has_ended() {
            return Ok(());
        }
        // Another command is at it.
        let Some(locked) = folder.try_lock()? else {
            return Ok(());
        };
        if locked.asked_within(Asking::Renewing, PAUSE) {
            return Ok(());
        }
        drop(locked);
        let renewing = timeout(PATIENCE, renew_if_due(folder, PATIENCE));
        let renewed = renewing
            .await
            .unwrap_or_else(|_| Err(Failure::Other("no answer in time".into())));
        renewed.map(drop).map_err(|error| {
            let (name, ends) = (&joined.name, written_time(certificate.ends));
            Failure::Other(format!(
                "the certificate of this machine ({name}) ends on {ends}, and could not be renewed: {error}"
            ))
        })
    };
    if let Err(error) = renewed.await
        && format == Format::Text
    {
        say(&format!("conclave: {error}"));
    }
}

/// Renews the certificate of a machine that has joined, if it is due by now. `None`: it was not.
pub async fn renew_if_due(folder: &DeviceFolder, patience: Duration) -> Result<Option<Certificate>, Failure> {
    let locked = folder.lock().await?;
    // Another command may have renewed it meanwhile.
    let Some((joined, certificate)) = folder.joined()? else {
        return Ok(None);
    };
    if !certificate.is_due() {
        return Ok(None);
    }
    let client = Client::new(&folder.settings(&joined, patience))?;
    let pair = locked.key_pair(Asking::Renewing)?;
    locked.note_asking(Asking::Renewing);
    let csr = pair
        .request_pem()
        .map_err(|error| Failure::Other(error.to_string()))?;
    let renewed = client.renew(&Renew { csr }).await?;
    let joined = Joined {
        name: renewed.name,
        ..joined
    };
    let (certificate, authorities) = (&renewed.certificate, renewed.authorities.as_deref());
    locked
        .take_up(Asking::Renewing, &pair, certificate, &joined, authorities)
        .map(Some)
}
