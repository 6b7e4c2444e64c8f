//! The blocking side of an output: it opens the destination, and frames the lines for it.

use super::{file::LogFile, socket::Socket};
use crate::{
    allowlist::Allowlist,
    options::{Destination, DeviceOptions},
};
use conclave_process::telemetry::StandardOutput;
use std::{io, sync::Arc};

/// A destination that the first write opens.
pub(super) struct Sink {
    options: DeviceOptions,
    /// With the allowlist against which it was last checked.
    open: Option<(Target, Arc<Allowlist>)>,
}

enum Target {
    Discard,
    StandardOutput(StandardOutput),
    File(LogFile),
    Socket(Socket),
}

/// The syslog severity `info`.
const SEVERITY: u8 = 6;

impl Sink {
    pub(super) fn new(options: DeviceOptions) -> Self {
        Self { options, open: None }
    }

    pub(super) fn write(&mut self, lines: &[String], allowlist: Arc<Allowlist>) -> io::Result<()> {
        allowlist
            .check(&self.options.destination)
            .map_err(io::Error::other)?;
        let mut target = match self.open.take() {
            Some((Target::File(file), previous))
                if !Arc::ptr_eq(&previous, &allowlist) || file.has_moved() =>
            {
                // The next confirmation syncs only the new file.
                file.sync()?;
                self.connect(&allowlist)?
            }
            Some((Target::Socket(socket), previous))
                if matches!(self.options.destination, Destination::Syslog { .. })
                    && previous.section.syslog_socket != allowlist.section.syslog_socket =>
            {
                socket.check()?;
                self.connect(&allowlist)?
            }
            Some((target, _)) => target,
            None => self.connect(&allowlist)?,
        };
        match &mut target {
            Target::Discard => {}
            _ if lines.is_empty() => {}
            Target::StandardOutput(output) => output.write_lines((lines.join("\n") + "\n").as_bytes())?,
            Target::File(file) => file.append((lines.join("\n") + "\n").as_bytes())?,
            Target::Socket(socket) => socket.send(&self.line_start(), lines)?,
        }
        self.open = Some((target, allowlist));
        Ok(())
    }

    pub(super) fn confirm(&self) -> io::Result<()> {
        match self.open.as_ref().ok_or(io::ErrorKind::NotConnected)? {
            (Target::Discard, _) => Ok(()),
            (Target::StandardOutput(output), _) => output.sync(),
            (Target::File(file), _) => file.sync(),
            (Target::Socket(socket), _) => socket.check(),
        }
    }

    fn connect(&self, allowlist: &Allowlist) -> io::Result<Target> {
        Ok(match &self.options.destination {
            Destination::Discard => Target::Discard,
            Destination::StandardOutput => Target::StandardOutput(StandardOutput::open()?),
            Destination::File { path, mode } => Target::File(LogFile::open(path, *mode, allowlist)?),
            Destination::Socket {
                transport,
                address,
                write_timeout,
            } => Target::Socket(Socket::connect(*transport, address, *write_timeout)?),
            Destination::Syslog { .. } => {
                let path = allowlist.syslog_socket().map_err(io::Error::other)?;
                Target::Socket(Socket::connect_to_syslog(path)?)
            }
        })
    }

    /// What precedes each line on a socket. For syslog it includes the header that `syslog(3)` writes.
    fn line_start(&self) -> String {
        let prefix = &self.options.prefix;
        let Destination::Syslog { facility, tag } = &self.options.destination else {
            return prefix.clone();
        };
        let (priority, now) = (facility * 8 + SEVERITY, jiff::Zoned::now());
        let time = now.strftime("%b %e %H:%M:%S");
        format!("<{priority}>{time} {tag}[{}]: {prefix}", std::process::id())
    }
}
