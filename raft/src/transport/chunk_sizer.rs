//! Adapts the size of appends, and of a snapshot transfer's window, to a link's bandwidth.
//!
//! Deadlines apply to one portion each, and a portion is what the link carries in about a second. So a slow
//! link does not time out, and a stuck peer is still detected quickly.

use std::time::Duration;

/// The minimum portion. A link that cannot carry this within a deadline counts as dead.
const MIN_BYTES: usize = 32 * 1024;
/// The target time from sending a portion to its response.
const TARGET_LATENCY: Duration = Duration::from_secs(1);
/// The maximum factor by which a portion grows in one step.
const GROWTH_FACTOR: usize = 4;
/// The factor by which a portion shrinks after a timeout.
const SHRINK_FACTOR: usize = 8;

/// The size of the next portion.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ChunkSizer {
    bytes: usize,
    most_bytes: usize,
}

impl ChunkSizer {
    /// Starts at the minimum, which every usable link carries in time.
    pub(crate) fn minimum(most_bytes: usize) -> Self {
        Self::of(MIN_BYTES, most_bytes)
    }

    /// Starts at `bytes`.
    pub(crate) fn of(bytes: usize, most_bytes: usize) -> Self {
        Self { bytes, most_bytes }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adjusts the size after `bytes` were acknowledged in `latency`.
    pub(crate) fn on_response(&mut self, bytes: usize, latency: Duration) {
        // A small transfer measures latency, not bandwidth.
        if bytes * 2 < self.bytes {
            return;
        }
        let target_bytes = bytes as u128 * TARGET_LATENCY.as_micros() / latency.as_micros().max(1);
        let target_bytes = usize::try_from(target_bytes).unwrap_or(usize::MAX);
        self.bytes = target_bytes
            .min(self.bytes * GROWTH_FACTOR)
            .clamp(MIN_BYTES, self.most_bytes);
    }

    /// Shrinks the size after a timeout.
    pub(crate) fn on_timeout(&mut self) {
        self.bytes = (self.bytes / SHRINK_FACTOR).max(MIN_BYTES);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX_BYTES: usize = 1024 * 1024;

    /// The successive portion sizes over a link with this bandwidth.
    fn sizes(portion: &mut ChunkSizer, bytes_per_s: usize) -> Vec<usize> {
        let mut sizes = Vec::new();
        for _ in 0..8 {
            let bytes = portion.bytes();
            sizes.push(bytes);
            portion.on_response(bytes, Duration::from_secs_f64(bytes as f64 / bytes_per_s as f64));
        }
        sizes
    }

    #[test]
    fn chunks_adapt_to_the_bandwidth() {
        let mut portion = ChunkSizer::minimum(MAX_BYTES);
        assert_eq!(sizes(&mut portion, 1_000_000_000)[3..], [MAX_BYTES; 5]);
        assert!(
            sizes(&mut portion, 100_000)[1..]
                .iter()
                .all(|bytes| bytes.abs_diff(100_000) < 10)
        );
        assert_eq!(sizes(&mut portion, 5_000)[1..], [MIN_BYTES; 7]);
    }

    #[test]
    fn small_transfers_are_ignored_and_timeouts_shrink_the_chunk() {
        let mut portion = ChunkSizer::of(MAX_BYTES, MAX_BYTES);
        portion.on_response(100, Duration::from_secs(5));
        assert_eq!(portion.bytes(), MAX_BYTES);
        portion.on_timeout();
        assert_eq!(portion.bytes(), MAX_BYTES / SHRINK_FACTOR);
        portion.on_timeout();
        portion.on_timeout();
        assert_eq!(portion.bytes(), MIN_BYTES);
    }
}
