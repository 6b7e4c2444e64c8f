//! A device's output. Its system calls can block for ever, on a full pipe or a hard NFS mount, so each output has a thread
//! of its own, which nothing waits for beyond a timeout. The thread holds one batch of lines.

mod file;
mod sink;
mod socket;

pub(crate) use file::check_location;

use crate::{
    allowlist::Allowlist,
    options::{Destination, DeviceOptions, Transport},
};
use sink::Sink;
use std::{
    io,
    sync::{Arc, Mutex, PoisonError, Weak, mpsc},
    thread,
    time::Duration,
};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, timeout},
};

/// The output threads of a node. It keeps blocked threads from piling up.
#[derive(Default)]
pub(crate) struct Outputs {
    /// Each thread's destination. The thread and its [`Output`] have the only strong references.
    threads: Mutex<Vec<Weak<String>>>,
}

/// An open output. After an error it must be dropped.
pub(crate) struct Output {
    requests: mpsc::Sender<(Request, oneshot::Sender<io::Result<()>>)>,
    destination: Arc<String>,
    timeout: Duration,
}

enum Request {
    /// With the current allowlist, which is another one after each SIGHUP.
    Write(Vec<String>, Arc<Allowlist>),
    Confirm,
}

/// Well above the number of devices. Only threads that are blocked on many different files reach it.
const THREADS_MAX: usize = 64;
/// How long a request may take, in addition to a socket's own timeout.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long the thread of a dropped output has to exit, before it counts as blocked.
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a peer's rejection may take to arrive.
pub(crate) const REJECTION_DELAY: Duration = Duration::from_millis(500);

/// How long after a write a successful [`Output::confirm`] covers it. A TCP write returns once its data is sent, and the
/// kernel closes a connection whose data stays unacknowledged for the write timeout. So by then a connection without an
/// error has delivered it, unless the link is so lossy that retransmissions succeed but take longer. Ruling that out needs
/// the `SIOCOUTQ` ioctl, which has no safe wrapper here.
pub(crate) fn confirmation_delay(destination: &Destination) -> Duration {
    match destination {
        Destination::Socket {
            transport: Transport::Tcp,
            write_timeout,
            ..
        } => *write_timeout + REJECTION_DELAY,
        Destination::Socket { .. } | Destination::Syslog { .. } => REJECTION_DELAY,
        Destination::Discard | Destination::StandardOutput | Destination::File { .. } => Duration::ZERO,
    }
}

impl Outputs {
    /// Checks the destination against the allowlist, and opens it. An error names the destination.
    pub(crate) async fn open(
        &self,
        options: &DeviceOptions,
        allowlist: Arc<Allowlist>,
    ) -> Result<Output, String> {
        let (requests, receiver) = mpsc::channel();
        let output = Output {
            requests,
            destination: Arc::new(options.destination.to_string()),
            timeout: TIMEOUT + confirmation_delay(&options.destination),
        };
        let deadline = Instant::now() + EXIT_TIMEOUT;
        while !self.register(&output.destination) {
            if Instant::now() >= deadline {
                return Err(output.describe("an earlier write is still blocked"));
            }
            sleep(EXIT_TIMEOUT / 100).await;
        }
        let (mut sink, destination) = (Sink::new(options.clone()), output.destination.clone());
        let serve = move || {
            for (request, reply) in receiver {
                // The writer may have given up.
                let _ = reply.send(match request {
                    Request::Write(lines, allowlist) => sink.write(&lines, allowlist),
                    Request::Confirm => sink.confirm(),
                });
            }
            // In this order, because closing can block too.
            drop(sink);
            drop(destination);
        };
        let spawn_result = thread::Builder::new()
            .name("audit-device".to_owned())
            .spawn(serve);
        spawn_result.map_err(|error| output.describe(&format!("cannot start a thread: {error}")))?;
        output.write(Vec::new(), allowlist).await?;
        Ok(output)
    }

    /// Adds a thread, unless there are too many, or one for the same destination has outlived its output.
    fn register(&self, destination: &Arc<String>) -> bool {
        let mut threads = self.threads.lock().unwrap_or_else(PoisonError::into_inner);
        threads.retain(|thread| thread.strong_count() > 0);
        let is_blocked = |thread: &Weak<String>| {
            thread.strong_count() == 1 && thread.upgrade().is_some_and(|other| other == *destination)
        };
        let is_free = threads.len() < THREADS_MAX && !threads.iter().any(is_blocked);
        if is_free {
            threads.push(Arc::downgrade(destination));
        }
        is_free
    }
}

impl Output {
    /// Writes lines, which are not yet certain to arrive. A file is first reopened if it was rotated, or after a SIGHUP.
    pub(crate) async fn write(&self, lines: Vec<String>, allowlist: Arc<Allowlist>) -> Result<(), String> {
        self.send(Request::Write(lines, allowlist)).await
    }

    /// Syncs a file, or checks that a socket has no error. See [`confirmation_delay`].
    pub(crate) async fn confirm(&self) -> Result<(), String> {
        self.send(Request::Confirm).await
    }

    async fn send(&self, request: Request) -> Result<(), String> {
        let (reply, response) = oneshot::channel();
        // If the thread has exited, the reply is dropped.
        let _ = self.requests.send((request, reply));
        match timeout(self.timeout, response).await {
            Ok(Ok(Ok(()))) => Ok(()),
            // This is how a socket reports its write timeout.
            Ok(Ok(Err(error))) if error.kind() == io::ErrorKind::WouldBlock => {
                Err(self.describe("the receiver does not read"))
            }
            Ok(Ok(Err(error))) => Err(self.describe(&error.to_string())),
            Ok(Err(_)) => Err(self.describe("its thread has panicked")),
            Err(_) => Err(self.describe(&format!("blocked for {} s", self.timeout.as_secs()))),
        }
    }

    fn describe(&self, reason: &str) -> String {
        format!("cannot write to {}: {reason}", self.destination)
    }
}
