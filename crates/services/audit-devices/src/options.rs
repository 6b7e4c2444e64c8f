//! Parses the options of Vault's audit devices. Each is enforced or rejected, whereas Vault ignores unknown ones.

use crate::DeviceSettings;
use conclave_types::time::parse_duration;
use std::{
    collections::BTreeMap,
    fmt,
    path::{Component, Path, PathBuf},
    time::Duration,
};

/// What a device writes, and where.
#[derive(Clone, Debug)]
pub(crate) struct DeviceOptions {
    pub(crate) destination: Destination,
    /// The text before each line.
    pub(crate) prefix: String,
    pub(crate) hashes_accessors: bool,
    /// Whether enabling does not try the output.
    pub(crate) skips_test: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Destination {
    Discard,
    StandardOutput,
    File {
        /// Absolute, and without `..`.
        path: PathBuf,
        /// `None` keeps the mode of an existing file.
        mode: Option<u32>,
    },
    Socket {
        transport: Transport,
        address: String,
        write_timeout: Duration,
    },
    Syslog {
        facility: u8,
        tag: String,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Transport {
    Tcp,
    Udp,
    Unix,
    UnixDatagram,
}

/// The options that have not been parsed yet.
struct Remaining<'a>(BTreeMap<&'a str, &'a str>);

pub(crate) const DEFAULT_MODE: u32 = 0o600;
pub(crate) const DEFAULT_WRITE_TIMEOUT: Duration = Duration::from_secs(2);
const WRITE_TIMEOUT_MAX: Duration = Duration::from_secs(30);
const VALUE_BYTES_MAX: usize = 1024;
const TAG_BYTES_MAX: usize = 48;
const TRANSPORTS: [(&str, Transport); 4] = [
    ("tcp", Transport::Tcp),
    ("udp", Transport::Udp),
    ("unix", Transport::Unix),
    ("unixgram", Transport::UnixDatagram),
];
/// The syslog facilities 0 to 11. `LOCAL0` to `LOCAL7` are 16 to 23.
const FACILITIES: [&str; 12] = [
    "KERN", "USER", "MAIL", "DAEMON", "AUTH", "SYSLOG", "LPR", "NEWS", "UUCP", "CRON", "AUTHPRIV", "FTP",
];

impl DeviceOptions {
    /// An error names the option.
    pub(crate) fn parse(settings: &DeviceSettings) -> Result<Self, String> {
        let mut options = Remaining::new(&settings.options)?;
        let destination = match settings.kind.as_str() {
            "file" => options.file()?,
            "socket" => options.socket()?,
            "syslog" => options.syslog()?,
            _ => return Err("unknown backend type: `type` must be file, socket or syslog".to_owned()),
        };
        options.reject_unsupported()?;
        let prefix = options.take("prefix").unwrap_or_default().to_owned();
        if settings.kind == "file" && !prefix.is_empty() {
            return Err(
                "`prefix` is not allowed for a file, because it could make the file a script".to_owned(),
            );
        }
        // Lines never have a response's data, so both values give the same output.
        options.flag("elide_list_responses")?;
        // Vault's CLI passes these as options if they are written without a dash.
        options.flag("local")?;
        options.take("description");
        let parsed_options = Self {
            destination,
            prefix,
            hashes_accessors: options.flag("hmac_accessor")?.unwrap_or(true),
            skips_test: options.flag("skip_test")?.unwrap_or(false),
        };
        match options.0.keys().next() {
            Some(name) => Err(format!("a {} device has no option {name:?}", settings.kind)),
            None => Ok(parsed_options),
        }
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Discard => f.write_str("discard"),
            Self::StandardOutput => f.write_str("stdout"),
            Self::File { path, .. } => write!(f, "{}", path.display()),
            Self::Socket {
                transport, address, ..
            } => {
                let scheme = TRANSPORTS.iter().find(|(_, known)| known == transport);
                write!(f, "{}://{address}", scheme.map_or("", |(name, _)| name))
            }
            Self::Syslog { .. } => f.write_str("syslog"),
        }
    }
}

impl<'a> Remaining<'a> {
    fn new(options: &'a BTreeMap<String, String>) -> Result<Self, String> {
        for (name, value) in options {
            if name.len().max(value.len()) > VALUE_BYTES_MAX {
                return Err(format!(
                    "an option's name or value is longer than {VALUE_BYTES_MAX} bytes"
                ));
            }
            if value.contains(char::is_control) {
                return Err(format!("the option {name:?} contains a control character"));
            }
        }
        let pairs = options
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()));
        Ok(Self(pairs.collect()))
    }

    /// An empty value counts as missing, because templates pass it for unset variables.
    fn take(&mut self, name: &str) -> Option<&'a str> {
        self.0.remove(name).filter(|value| !value.is_empty())
    }

    fn flag(&mut self, name: &str) -> Result<Option<bool>, String> {
        match self.take(name).map(str::to_ascii_lowercase).as_deref() {
            None => Ok(None),
            Some("1" | "t" | "true") => Ok(Some(true)),
            Some("0" | "f" | "false") => Ok(Some(false)),
            Some(_) => Err(format!("`{name}` must be true or false")),
        }
    }

    fn reject_unsupported(&mut self) -> Result<(), String> {
        if self.flag("log_raw")? == Some(true) {
            return Err(
                "`log_raw` is not supported: the audit log never has secret values or tokens".to_owned(),
            );
        }
        if self
            .take("format")
            .is_some_and(|format| !format.trim().eq_ignore_ascii_case("json"))
        {
            return Err("`format` must be json".to_owned());
        }
        let filters = [
            ("filter", self.take("filter").is_some()),
            ("exclude", self.take("exclude").is_some()),
            ("fallback", self.flag("fallback")? == Some(true)),
        ];
        match filters.into_iter().find(|(_, is_set)| *is_set) {
            Some((name, _)) => Err(format!(
                "`{name}` is not supported: a device writes every entry; `conclave audit follow --format vault` has filters"
            )),
            None => Ok(()),
        }
    }

    fn file(&mut self) -> Result<Destination, String> {
        let path = match (self.take("file_path"), self.take("path")) {
            (Some(path), Some(alias)) if path != alias => {
                return Err("`path` is another name for `file_path`; set only one".to_owned());
            }
            (path, alias) => path.or(alias).ok_or("`file_path` is required")?.trim(),
        };
        let mode = self.take("mode").map_or(Ok(Some(DEFAULT_MODE)), parse_mode)?;
        if path.eq_ignore_ascii_case("stdout") || path == "/dev/stdout" {
            return Ok(Destination::StandardOutput);
        }
        if path.eq_ignore_ascii_case("discard") || path == "/dev/null" {
            return Ok(Destination::Discard);
        }
        let parts = Path::new(path).components();
        if !path.starts_with('/')
            || path.ends_with('/')
            || parts.clone().any(|part| part == Component::ParentDir)
        {
            return Err(
                "`file_path` must be stdout, discard, or the absolute path of a file in one of \
                        audit_devices.directories, without `..`"
                    .to_owned(),
            );
        }
        let path = parts.collect();
        Ok(Destination::File { path, mode })
    }

    fn socket(&mut self) -> Result<Destination, String> {
        let address = self
            .take("address")
            .ok_or("`address` is required")?
            .trim()
            .to_owned();
        if address.contains("://") {
            return Err(
                "`address` must be HOST:PORT or a path, without a scheme; `socket_type` sets that".to_owned(),
            );
        }
        let name = self.take("socket_type").unwrap_or("tcp").trim();
        let transport = TRANSPORTS.into_iter().find(|(known, _)| *known == name);
        let (_, transport) = transport.ok_or("`socket_type` must be tcp, udp, unix or unixgram")?;
        let write_timeout = match self.take("write_timeout") {
            None => DEFAULT_WRITE_TIMEOUT,
            Some(text) => (text.parse().ok().map(Duration::from_secs))
                .or_else(|| parse_duration(text))
                .filter(|timeout| (Duration::from_millis(1)..=WRITE_TIMEOUT_MAX).contains(timeout))
                .ok_or("`write_timeout` must be a duration from 1ms to 30s")?,
        };
        Ok(Destination::Socket {
            transport,
            address,
            write_timeout,
        })
    }

    fn syslog(&mut self) -> Result<Destination, String> {
        let name = self
            .take("facility")
            .unwrap_or("AUTH")
            .trim()
            .to_ascii_uppercase();
        let facility = match name.strip_prefix("LOCAL").map(str::as_bytes) {
            Some([digit @ b'0'..=b'7']) => Some(16 + (digit - b'0')),
            _ => (0..)
                .zip(FACILITIES)
                .find(|(_, known)| *known == name)
                .map(|(number, _)| number),
        };
        let facility = facility.ok_or_else(|| {
            format!(
                "`facility` must be {}, or LOCAL0 to LOCAL7",
                FACILITIES.join(", ")
            )
        })?;
        let tag = self.take("tag").unwrap_or("vault").trim().to_owned();
        let is_allowed = |byte: u8| byte.is_ascii_graphic() && !b":[]".contains(&byte);
        if !(1..=TAG_BYTES_MAX).contains(&tag.len()) || !tag.bytes().all(is_allowed) {
            return Err(format!(
                "`tag` must have 1 to {TAG_BYTES_MAX} ASCII characters, without spaces, colons or brackets"
            ));
        }
        Ok(Destination::Syslog { facility, tag })
    }
}

fn parse_mode(text: &str) -> Result<Option<u32>, String> {
    match u32::from_str_radix(text.trim(), 8) {
        Ok(0) => Ok(None),
        Ok(mode) if mode & 0o111 != 0 => Err("`mode` may not be executable".to_owned()),
        Ok(mode) if mode & !0o066 == DEFAULT_MODE => Ok(Some(mode)),
        _ => Err("`mode` must be an octal mode that lets the owner read and write, such as 0640".to_owned()),
    }
}
