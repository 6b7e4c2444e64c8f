//! Copies one of the program's output streams through a [`Filter`].
//!
//! Each relay has a thread, because its writes block. A slow reader then slows the program down, as it would without
//! `--mask`, and the supervisor still forwards signals.

use super::filter::{Filter, Matcher};
use rustix::io::ioctl_fionread;
use std::{
    fs::File,
    io::{self, ErrorKind, PipeReader, PipeWriter, Read, Write},
    sync::Arc,
    thread,
    time::Duration,
};
use tokio::{
    io::AsyncReadExt,
    net::unix::pipe,
    runtime,
    sync::{oneshot, watch},
};
use zeroize::Zeroizing;

const READ_BYTES: usize = 64 << 10;
/// The pause before another write to a full stream that another process has made non-blocking.
const WRITE_RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// The result of a relay, once it has ended.
pub(super) type RelayResult = oneshot::Receiver<io::Result<()>>;

/// Starts to copy a new pipe to `destination`, until the pipe is closed or the sender of `matchers` is dropped.
pub(super) fn start(
    destination: File,
    matchers: watch::Receiver<Arc<Matcher>>,
) -> io::Result<(PipeWriter, RelayResult)> {
    let (reader, writer) = io::pipe()?;
    let (result_sender, result_receiver) = oneshot::channel();
    thread::Builder::new().name("mask".into()).spawn(move || {
        let runtime = runtime::Builder::new_current_thread().enable_io().build();
        let result = runtime.and_then(|runtime| runtime.block_on(copy(reader, destination, matchers)));
        let _ = result_sender.send(match result {
            // The program's pipe is closed now too, so its next write fails in the same way.
            Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
            result => result,
        });
    })?;
    Ok((writer, result_receiver))
}

async fn copy(
    reader: PipeReader,
    mut destination: File,
    mut matchers: watch::Receiver<Arc<Matcher>>,
) -> io::Result<()> {
    let mut source = pipe::Receiver::from_owned_fd(reader.into())?;
    let mut filter = Filter::new(matchers.borrow().clone());
    let mut buffer = Zeroizing::new(vec![0; READ_BYTES]);
    loop {
        let read_bytes = tokio::select! {
            biased;
            change = matchers.changed() => match change {
                Ok(()) => continue,
                Err(_) => break,
            },
            result = source.read(&mut buffer[..]) => result?,
        };
        if read_bytes == 0 {
            break;
        }
        // After the read, because the program gets a value only once its matcher has been sent.
        filter.set_matcher(matchers.borrow().clone());
        write_all(&mut destination, &filter.push(&buffer[..read_bytes]))?;
    }
    // The pipe may still hold the program's last output. A background process could refill it for ever.
    let mut source = File::from(source.into_blocking_fd()?);
    buffer.resize(ioctl_fionread(&source)? as usize, 0);
    source.read_exact(&mut buffer)?;
    filter.set_matcher(matchers.borrow().clone());
    write_all(&mut destination, &filter.push(&buffer))?;
    write_all(&mut destination, &filter.finish())
}

fn write_all(destination: &mut File, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        match destination.write(bytes) {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Ok(written_bytes) => bytes = &bytes[written_bytes..],
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                thread::sleep(WRITE_RETRY_INTERVAL);
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
