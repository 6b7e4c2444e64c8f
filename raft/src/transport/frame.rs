//! The framing of messages on a connection between nodes.
//!
//! A frame is `[head length: u32][body length: u32][head][body]`, with big-endian lengths. The head is a
//! [`crate::codec`] record. The body is raw bytes that are neither encoded nor copied: entry payloads,
//! snapshot chunks, or requests of the peer service.
//!
//! An oversized frame closes the connection before anything is allocated for it. Otherwise memory is
//! allocated as bytes arrive. Once a frame has begun, reading or writing it must finish within a deadline.

use super::{buffer_pool::BufferPool, certificate_validity::CertificateValidity};
use crate::codec;
use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use std::{io, time::Duration};
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, BufWriter},
    time::timeout,
};

/// The maximum size of a head.
pub(crate) const HEAD_LIMIT_BYTES: usize = 4 * 1024 * 1024;
/// The maximum size of a body: the largest entry, plus room for the entries that share its frame.
pub(crate) const BODY_LIMIT_BYTES: usize = 40 * 1024 * 1024;

/// The timeout from a frame's first byte to its last. It is longer than the writer's.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout for writing one frame, in case the peer does not read.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
const BUFFER_BYTES: usize = 64 * 1024;
/// The most memory that is allocated before the bytes have arrived. It fits a snapshot's chunk with its head.
const INITIAL_ALLOCATION_BYTES: usize = 1025 * 1024;

/// Reads frames.
pub(crate) struct FrameReader<R> {
    stream: BufReader<R>,
    deadline: Duration,
    buffers: BufferPool,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    pub(crate) fn new(stream: R) -> Self {
        Self {
            stream: BufReader::with_capacity(BUFFER_BYTES, stream),
            deadline: READ_TIMEOUT,
            buffers: BufferPool::default(),
        }
    }

    /// Reuses the memory of earlier frames from now on. Use it only on a connection that closes after one
    /// transfer, because the buffers stay allocated.
    pub(crate) fn reuse_buffers(&mut self) {
        self.buffers = BufferPool::for_chunks();
    }

    /// Reads the next frame, waiting indefinitely for it to begin. Not cancel-safe.
    ///
    /// # Errors
    /// `UnexpectedEof` if the connection closed, `InvalidData` for a malformed frame, and `TimedOut` for one
    /// that began but did not end.
    pub(crate) async fn read<H: DeserializeOwned>(&mut self) -> io::Result<(H, Bytes)> {
        if self.stream.fill_buf().await?.is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let deadline = self.deadline;
        timeout(deadline, self.read_started_frame()).await.map_err(|_| {
            io::Error::new(
                io::ErrorKind::TimedOut,
                format!("a frame was not completed within {} s", deadline.as_secs()),
            )
        })?
    }

    /// Reads the next frame, unless the connection's certificates become invalid before it begins.
    ///
    /// # Errors
    /// As [`Self::read`], and `ConnectionAborted`.
    pub(crate) async fn read_while_valid<H: DeserializeOwned>(
        &mut self,
        validity: &CertificateValidity,
    ) -> io::Result<(H, Bytes)> {
        tokio::select! {
            biased;
            withdrawn = validity.withdrawn() => return Err(withdrawn),
            filled = self.stream.fill_buf() => filled?,
        };
        self.read().await
    }

    async fn read_started_frame<H: DeserializeOwned>(&mut self) -> io::Result<(H, Bytes)> {
        let head_bytes = self.stream.read_u32().await? as usize;
        let body_bytes = self.stream.read_u32().await? as usize;
        if head_bytes > HEAD_LIMIT_BYTES || body_bytes > BODY_LIMIT_BYTES {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("a frame of {head_bytes} and {body_bytes} bytes is over its limit"),
            ));
        }
        let mut bytes = self.read_bytes(head_bytes + body_bytes).await?;
        let head = bytes.split_to(head_bytes);
        let head = codec::decode(&head).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        Ok((head, bytes))
    }

    async fn read_bytes(&mut self, length: usize) -> io::Result<Bytes> {
        let mut bytes = self.buffers.take(length.min(INITIAL_ALLOCATION_BYTES));
        let mut rest = (&mut self.stream).take(length as u64);
        while bytes.len() < length {
            if bytes.len() == bytes.capacity() {
                bytes.reserve(bytes.len().min(length - bytes.len()));
            }
            if rest.read_buf(&mut bytes).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(self.buffers.share(bytes))
    }
}

/// Writes frames.
pub(crate) struct FrameWriter<W> {
    stream: BufWriter<W>,
    timeout: Duration,
}

impl<W: AsyncWrite + Unpin> FrameWriter<W> {
    pub(crate) fn new(stream: W) -> Self {
        Self {
            stream: BufWriter::with_capacity(BUFFER_BYTES, stream),
            timeout: WRITE_TIMEOUT,
        }
    }

    /// Lets the peer stop reading for at least `pause` before a write times out.
    pub(crate) fn allow_pause(&mut self, pause: Duration) {
        self.timeout = pause.max(WRITE_TIMEOUT);
    }

    /// Writes one frame, which may stay buffered until [`Self::flush`]. Not cancel-safe.
    ///
    /// # Errors
    /// `InvalidInput` if the frame is too large (nothing is written), `TimedOut`, or an I/O error.
    pub(crate) async fn write<H: Serialize>(&mut self, head: &H, body: &[Bytes]) -> io::Result<()> {
        let head = codec::encode(head);
        let body_bytes = body.iter().map(Bytes::len).sum::<usize>();
        if head.len() > HEAD_LIMIT_BYTES || body_bytes > BODY_LIMIT_BYTES {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                format!(
                    "a frame of {} and {body_bytes} bytes is over its limit",
                    head.len()
                ),
            ));
        }
        timeout(self.timeout, async {
            // Both fit: the limits are far below 4 GiB.
            self.stream.write_u32(head.len() as u32).await?;
            self.stream.write_u32(body_bytes as u32).await?;
            self.stream.write_all(&head).await?;
            for bytes in body {
                self.stream.write_all(bytes).await?;
            }
            Ok(())
        })
        .await?
    }

    /// Sends the buffered frames.
    ///
    /// # Errors
    /// `TimedOut`, or an I/O error.
    pub(crate) async fn flush(&mut self) -> io::Result<()> {
        timeout(self.timeout, self.stream.flush()).await?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_write_waits_for_an_allowed_pause() {
        let (near, _far) = tokio::io::duplex(64);
        let (mut writer, started) = (FrameWriter::new(near), tokio::time::Instant::now());
        writer.allow_pause(3 * WRITE_TIMEOUT);
        let body = [Bytes::from(vec![7; 2 * BUFFER_BYTES])];
        let error = writer.write(&(), &body).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert!(started.elapsed() >= 3 * WRITE_TIMEOUT);
    }

    #[tokio::test]
    async fn frames_arrive_as_they_were_written() {
        let (near, far) = tokio::io::duplex(64);
        let write = async {
            let mut writer = FrameWriter::new(near);
            let body = [Bytes::from_static(b"ab"), Bytes::new(), Bytes::from(vec![7; 500])];
            writer.write(&(1_u8, "head"), &body).await.unwrap();
            writer.write(&(2_u8, ""), &[]).await.unwrap();
            writer.flush().await.unwrap();
        };
        let read = async {
            let mut reader = FrameReader::new(far);
            let (head, body) = reader.read::<(u8, String)>().await.unwrap();
            assert_eq!((head.0, head.1.as_str(), body.len()), (1, "head", 502));
            assert_eq!(body[..2], *b"ab");
            let (head, body) = reader.read::<(u8, String)>().await.unwrap();
            assert_eq!((head.0, body.len()), (2, 0));
            let end = reader.read::<(u8, String)>().await.unwrap_err();
            assert_eq!(end.kind(), io::ErrorKind::UnexpectedEof);
        };
        tokio::join!(write, read);
    }

    #[tokio::test]
    async fn a_frame_over_its_limit_is_rejected_before_it_is_read() {
        let bytes = [0xff_u8; 8];
        let error = FrameReader::new(&bytes[..]).read::<u8>().await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }

    #[tokio::test]
    async fn large_frames_arrive_intact() {
        let (near, far) = tokio::io::duplex(256 * 1024);
        let body: Bytes = (0..5 * INITIAL_ALLOCATION_BYTES)
            .map(|at| (at / 1000) as u8)
            .collect();
        let (mut writer, mut reader) = (FrameWriter::new(near), FrameReader::new(far));
        let (wrote, read) = tokio::join!(
            async {
                writer.write(&1_u8, std::slice::from_ref(&body)).await?;
                writer.flush().await
            },
            reader.read::<u8>()
        );
        wrote.unwrap();
        assert!(read.unwrap() == (1, body));
    }

    #[tokio::test]
    async fn an_incomplete_frame_times_out() {
        let (mut near, far) = tokio::io::duplex(64);
        let mut reader = FrameReader::new(far);
        reader.deadline = Duration::from_millis(50);
        // There is no timeout before a frame begins.
        let silence = timeout(reader.deadline * 4, reader.read::<u8>()).await;
        assert!(silence.is_err(), "{silence:?}");
        near.write_all(&[0, 0, 0, 2, 0, 0, 0, 9, 1]).await.unwrap();
        let error = reader.read::<u8>().await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn a_withdrawn_connection_ends_between_two_frames() {
        let (near, far) = tokio::io::duplex(64);
        let (mut writer, mut reader) = (FrameWriter::new(near), FrameReader::new(far));
        let replaced = tokio_util::sync::CancellationToken::new();
        let hour = Duration::from_secs(3600);
        let in_force = CertificateValidity::begin(&replaced, std::time::SystemTime::now() + hour);
        writer.write(&1_u8, &[]).await.unwrap();
        writer.flush().await.unwrap();
        assert_eq!(reader.read_while_valid::<u8>(&in_force).await.unwrap().0, 1);
        // Even a frame that has already arrived is not read.
        writer.write(&2_u8, &[]).await.unwrap();
        writer.flush().await.unwrap();
        replaced.cancel();
        let error = reader.read_while_valid::<u8>(&in_force).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionAborted);
    }

    #[tokio::test]
    async fn garbage_in_the_head_is_rejected() {
        let bytes = [0, 0, 0, 2, 0, 0, 0, 0, 9, 9];
        let error = FrameReader::new(&bytes[..]).read::<u8>().await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }
}
