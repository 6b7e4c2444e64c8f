//! How long to wait before a request is repeated. The caller decides whether repeating it is safe.

use conclave_types::random::random_bytes;
use jiff::{Timestamp, fmt::rfc2822};
use reqwest::header::{HeaderMap, RETRY_AFTER};
use std::time::Duration;

/// Removes up to half of a pause at random, so that clients that failed together do not retry together.
pub fn jittered(pause: Duration) -> Duration {
    let [random] = random_bytes();
    pause.mul_f64(0.5 + f64::from(random) / 512.0)
}

/// The delay that a response's `Retry-After` header requests, in seconds or as a date. The caller must limit it.
pub fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?;
    if let Ok(seconds) = text.parse() {
        return Some(Duration::from_secs(seconds));
    }
    let time = rfc2822::parse(text).ok()?.timestamp();
    time.duration_since(Timestamp::now()).try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use reqwest::header::HeaderValue;

    #[test]
    fn retry_after_is_seconds_or_a_future_date() {
        let delay = |text: &str| {
            let value = HeaderValue::from_str(text).unwrap();
            retry_after(&HeaderMap::from_iter([(RETRY_AFTER, value)]))
        };
        assert_eq!(delay("7"), Some(Duration::from_secs(7)));
        assert!(delay("Thu, 31 Dec 9998 23:59:59 GMT") > Some(Duration::from_secs(1 << 32)));
        for none in ["Fri, 31 Dec 1999 23:59:59 GMT", "soon", "-1", ""] {
            assert_eq!(delay(none), None, "{none}");
        }
    }

    #[test]
    fn jitter_varies_and_leaves_at_least_half() {
        let full = Duration::from_secs(4);
        let pauses: Vec<Duration> = (0..100).map(|_| jittered(full)).collect();
        assert!(pauses.iter().all(|pause| (full / 2..=full).contains(pause)));
        assert!(pauses.iter().any(|pause| *pause != pauses[0]));
    }
}
