//! An encrypted copy of a program's secrets, and the decision to start from it. `conclave run` and
//! [`SecretCache`](crate::SecretCache) share both.

mod file;
mod key;
mod outage;
mod scope;

pub use file::{FallbackFile, Snapshot};

use crate::{Client, ClientError, SettingsError, transport::Responder};
use conclave_vault_client::Phrase;
use outage::ClusterState;
use std::{
    path::{Path, PathBuf},
    pin::pin,
    time::Duration,
};

/// An encrypted file from which a program starts while the cluster is unavailable.
///
/// The file is replaced after each read, and deleted when the cluster denies one. It is used only if no node can be
/// reached or none has a quorum. Such a start is not audited, and a revocation does not reach a disconnected host before
/// [`Self::max_age`] has passed.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Fallback {
    /// The file, in the age format. Its directory must exist.
    pub path: PathBuf,
    /// A file with the key, from [`Self::create_key`] or `age-keygen`. On the same disk it protects little.
    pub key_path: PathBuf,
    /// How long after the cluster last confirmed the values they may be used.
    pub max_age: Duration,
    /// How long no node must be ready before the file is used: from one second to one day.
    pub timeout: Duration,
    /// Whether the file is also used while the nodes are sealed, which an operator may have done to stop access.
    pub is_used_when_sealed: bool,
}

/// Where the first values come from.
pub enum Start<T> {
    /// From the cluster.
    Fresh(T),
    /// From the file, with the reason.
    Stored(Snapshot, &'static str),
}

impl Fallback {
    /// Two seconds, which outlasts a leader election.
    pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(2);

    /// Settings with the default timeout, which do not use the file while the nodes are sealed.
    pub fn new(path: impl Into<PathBuf>, key_path: impl Into<PathBuf>, max_age: Duration) -> Self {
        Self {
            path: path.into(),
            key_path: key_path.into(),
            max_age,
            timeout: Self::DEFAULT_TIMEOUT,
            is_used_when_sealed: false,
        }
    }

    /// Writes a new key with mode 0600, unless the file exists.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn create_key(path: &Path) -> Result<(), SettingsError> {
        key::create(path)
    }
}

impl FallbackFile {
    /// Returns the result of `read`, or the file's content during an outage. An error comes with a clause about the file,
    /// if there is something to say. `read` must send its requests with clones of `client`.
    ///
    /// `read` is abandoned only for a file that can be used, so a slow cluster has as much time as without a fallback.
    pub async fn read_or_load<T, E>(
        &mut self,
        client: &Client,
        read: impl Future<Output = Result<T, E>>,
        client_error: fn(&E) -> Option<&ClientError>,
    ) -> Result<Start<T>, (E, Option<String>)> {
        let timeout = self.settings.timeout;
        let mut read = pin!(read);
        let (result, state) = tokio::select! {
            biased;
            result = &mut read => (result, None),
            state = outage::wait(client, timeout) => match self.load_during(state) {
                Ok(start) => return Ok(start),
                Err(_) => (read.await, Some(state)),
            },
        };
        let error = match result {
            Ok(values) => return Ok(Start::Fresh(values)),
            Err(error) => error,
        };
        let Some(cause) = client_error(&error) else {
            return Err((error, None));
        };
        let state = self.state_after(client, cause, state).await;
        if state == ClusterState::Denying {
            let clause = self.delete_unless_unrelated(is_about_selection(cause));
            return Err((error, clause));
        }
        self.load_during(state).map_err(|reason| {
            let path = self.settings.path.display();
            let note = match client.responder() {
                Responder::Proxy => "that response came from a proxy, and not from a node; ",
                Responder::Node | Responder::Ambiguous(_) => "",
            };
            let clause = format!("{note}the fallback file {path} was not used, because {reason}");
            (error, Some(clause))
        })
    }

    /// Whether this failure of a later read requires [`Self::delete`].
    pub async fn is_revoked_by(&self, client: &Client, error: &ClientError) -> bool {
        // While one node is down, the others' rejection of the client certificate is reported as unavailability.
        let may_hide_denial = client.tls.is_some() && matches!(error, ClientError::Unavailable(_));
        (is_denial(client, error) || may_hide_denial)
            && self.state_after(client, error, None).await == ClusterState::Denying
    }

    /// Judges a failed request. `state` is the result of health checks that have been made already.
    async fn state_after(
        &self,
        client: &Client,
        error: &ClientError,
        state: Option<ClusterState>,
    ) -> ClusterState {
        let ambiguous_status = match (is_denial(client, error), client.responder()) {
            (true, Responder::Ambiguous(status)) => Some(status),
            (true, _) => return ClusterState::Denying,
            (false, _) => None,
        };
        let state = match state {
            Some(state) => state,
            None => outage::probe(client, self.settings.timeout).await,
        };
        // An ambiguous response is a denial, unless a proxy rejects the health checks in the same way.
        match ambiguous_status {
            Some(status) if state != ClusterState::Blocked(status) => ClusterState::Denying,
            _ => state,
        }
    }

    fn load_during<T>(&self, state: ClusterState) -> Result<Start<T>, String> {
        let reason = match state {
            ClusterState::Unreachable | ClusterState::Blocked(_) => "no node can be reached",
            ClusterState::NotReady => "no node is ready",
            ClusterState::Sealed if self.settings.is_used_when_sealed => "the nodes are sealed",
            ClusterState::Sealed => {
                let option = "--fallback-when-sealed, or is_used_when_sealed in Rust";
                return Err(format!(
                    "a node is sealed, which may be meant to stop access (see {option})"
                ));
            }
            ClusterState::Untrusted => return Err("a node's certificate is not trusted".to_owned()),
            ClusterState::Denying => return Err("a node rejects the client certificate".to_owned()),
            ClusterState::Ready => return Err("a node is ready".to_owned()),
        };
        Ok(Start::Stored(self.load()?, reason))
    }
}

/// Whether the caller was rejected or asked for something missing, and the response is not clearly a proxy's.
fn is_denial(client: &Client, error: &ClientError) -> bool {
    matches!(error, ClientError::Denied(_) | ClientError::NotFound(_))
        && client.responder() != Responder::Proxy
}

/// Whether a denial concerns only what was selected, and not the caller's login, token or certificate.
fn is_about_selection(denial: &ClientError) -> bool {
    match denial {
        ClientError::Denied(message) => {
            Phrase::AccessDenied.is_in(message) && !Phrase::InvalidCredential.is_in(message)
        }
        error => matches!(error, ClientError::NotFound(_)),
    }
}
