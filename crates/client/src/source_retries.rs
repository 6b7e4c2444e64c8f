//! Retries against another server that is being imported from: rate limits, elections and lagging standbys.

use super::{
    Client, ClientError,
    keyed::error_message,
    transport::{BACKOFF_MAX, BACKOFF_MIN, Request, Response},
};
use conclave_backoff::Backoff;
use conclave_outbound::jittered;
use reqwest::StatusCode;
use std::time::Duration;
use tokio::{
    sync::Mutex,
    time::{Instant, sleep},
};

/// The retries of a 500 or 412. There are few, because a corrupt secret always gives 500.
const ERROR_RETRIES: usize = 4;
const ERROR_BACKOFF_MIN: Duration = Duration::from_millis(250);
const ERROR_BACKOFF_MAX: Duration = Duration::from_secs(2);

/// Shared by all concurrent requests to one server.
#[derive(Default)]
pub(super) struct SourceRetries {
    /// The queue of rate-limited requests. Only its head retries and new requests wait behind it, so none starves.
    /// It holds the time since which the server has admitted none of them.
    rejected_since: Mutex<Option<Instant>>,
}

impl SourceRetries {
    /// `request` must be safe to repeat, and must accept a 429 as a response.
    pub(super) async fn send(
        &self,
        client: &Client,
        request: impl Fn() -> Request,
    ) -> Result<Response, ClientError> {
        let backoff = Backoff::new(ERROR_BACKOFF_MIN, ERROR_BACKOFF_MAX);
        let mut pauses = backoff.pauses().take(ERROR_RETRIES);
        loop {
            let response = self.send_within_rate_limit(client, &request).await?;
            let is_transient = [StatusCode::INTERNAL_SERVER_ERROR, StatusCode::PRECONDITION_FAILED]
                .contains(&response.status);
            match pauses.next().filter(|_| is_transient) {
                Some(pause) => sleep(pause).await,
                None => return Ok(response),
            }
        }
    }

    async fn send_within_rate_limit(
        &self,
        client: &Client,
        request: &impl Fn() -> Request,
    ) -> Result<Response, ClientError> {
        drop(self.rejected_since.lock().await);
        let response = client.send(request()).await?;
        if response.status != StatusCode::TOO_MANY_REQUESTS {
            return Ok(response);
        }
        let mut rejected_since = self.rejected_since.lock().await;
        let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
        let mut reason = error_message(&response.body);
        // If the server has stopped responding, the whole queue fails after one timeout, not one for each request.
        while rejected_since.get_or_insert_with(Instant::now).elapsed() < client.timeout() {
            let response = client.send(request()).await?;
            if response.status != StatusCode::TOO_MANY_REQUESTS {
                *rejected_since = None;
                return Ok(response);
            }
            reason = error_message(&response.body);
            sleep(jittered(backoff.pause())).await;
        }
        Err(ClientError::Unavailable(format!(
            "the server's rate limit admitted no request for {} s ({reason}); if its interval is longer, raise --timeout",
            client.timeout().as_secs()
        )))
    }
}
