//! Reuses the buffers of a snapshot's chunks.
//!
//! The allocator maps and unmaps each buffer of that size, and the page faults cost more than filling it.

use bytes::{Bytes, BytesMut};
use std::collections::VecDeque;

/// A pool of buffers that are released in the order in which they were shared. The default pool keeps none.
#[derive(Default)]
pub(super) struct BufferPool {
    buffers: VecDeque<Bytes>,
    buffers_max: usize,
}

impl BufferPool {
    /// A pool for a pipeline that works on one chunk while it fills the next.
    pub(super) fn for_chunks() -> Self {
        Self {
            buffers: VecDeque::new(),
            buffers_max: 3,
        }
    }

    /// Returns an empty buffer with at least this capacity.
    pub(super) fn take(&mut self, capacity_bytes: usize) -> BytesMut {
        if !self.buffers.front().is_some_and(Bytes::is_unique) {
            return BytesMut::with_capacity(capacity_bytes);
        }
        let mut buffer = self.buffers.pop_front().map(BytesMut::from).unwrap_or_default();
        buffer.clear();
        buffer.reserve(capacity_bytes);
        buffer
    }

    /// Freezes a filled buffer. The pool reuses it once the result and all its slices are dropped.
    pub(super) fn share(&mut self, buffer: BytesMut) -> Bytes {
        let bytes = buffer.freeze();
        if self.buffers.len() < self.buffers_max {
            self.buffers.push_back(bytes.clone());
        }
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(pool: &mut BufferPool, byte: u8) -> Bytes {
        let mut buffer = pool.take(16);
        buffer.extend_from_slice(&[byte; 16]);
        pool.share(buffer)
    }

    #[test]
    fn a_buffer_is_reused_only_after_its_last_slice_is_dropped() {
        let mut pool = BufferPool::for_chunks();
        let slice = filled(&mut pool, 1).slice(8..);
        assert!(pool.take(1).capacity() < 16);
        assert_eq!(slice, [1; 8][..]);
        drop(slice);
        let reused = pool.take(1);
        assert!(reused.is_empty() && reused.capacity() >= 16);
    }

    #[test]
    fn a_pool_is_bounded() {
        for (mut pool, pooled_count) in [(BufferPool::default(), 0), (BufferPool::for_chunks(), 3)] {
            let in_use: Vec<Bytes> = (0..10).map(|byte| filled(&mut pool, byte)).collect();
            assert_eq!(
                in_use.iter().filter(|bytes| !bytes.is_unique()).count(),
                pooled_count
            );
        }
    }
}
