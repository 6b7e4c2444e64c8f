//! Validates a connection's settings. `connection_url` is a data source name of Go's MySQL driver, as in Vault.

use conclave_database_driver::{
    ConnectionDetails, ConnectionField, ConnectionSummary,
    FieldKind::{Boolean, Secret, Text, Unsupported},
    InvalidInput, OPERATION_TIMEOUT,
    hosts::{Host, HostList},
    pool::{self, PoolLimits},
    tls::{self, ServerCheck, TlsSettings},
};
use percent_encoding::percent_decode_str;
use std::time::Duration;
use zeroize::Zeroizing;

const DEFAULT_PORT: u16 = 3306;
/// Short, because other hosts may have to be tried.
const DEFAULT_CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
const USERNAME_PLACEHOLDER: &str = "{{username}}";
const PASSWORD_PLACEHOLDER: &str = "{{password}}";
const NO_CLOUD_LOGIN: &str =
    "logins with a cloud identity are not built in; use a password or a client certificate";

pub(crate) const FIELDS: &[ConnectionField] = &[
    ConnectionField::new(
        "connection_url",
        Text,
        "Such as {{username}}:{{password}}@tcp(host:3306)/.",
    ),
    ConnectionField::new("username", Text, "The user that manages accounts."),
    ConnectionField::new("password", Secret, "Its password."),
    ConnectionField::new(
        "username_template",
        Text,
        "The template for the names of dynamic users.",
    ),
    ConnectionField::new("tls_ca", Text, "The server's CA certificates, in PEM."),
    ConnectionField::new(
        "tls_certificate_key",
        Secret,
        "A client certificate and its key, in PEM.",
    ),
    ConnectionField::new(
        "tls_server_name",
        Text,
        "The name in the server's certificate, if it is not the host.",
    ),
    ConnectionField::new(
        "tls_skip_verify",
        Boolean,
        "Whether any server certificate is accepted.",
    ),
    ConnectionField::new(
        "disable_escaping",
        Boolean,
        "Has no effect, because credentials are never escaped.",
    ),
    pool::MAX_OPEN_CONNECTIONS,
    pool::MAX_IDLE_CONNECTIONS,
    pool::MAX_CONNECTION_LIFETIME,
    ConnectionField::new("auth_type", Unsupported, NO_CLOUD_LOGIN),
    ConnectionField::new("service_account_json", Unsupported, NO_CLOUD_LOGIN),
    ConnectionField::new("use_private_ip", Unsupported, NO_CLOUD_LOGIN),
    ConnectionField::new("use_psc", Unsupported, NO_CLOUD_LOGIN),
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TlsMode {
    Disabled,
    /// Unverified, and only if the server offers it.
    Preferred,
    Unverified,
    Verified,
}

pub(crate) struct Settings {
    pub(crate) hosts: HostList,
    /// It can differ from the account's name, as in `user@server`.
    pub(crate) login_name: String,
    pub(crate) password: Zeroizing<String>,
    pub(crate) database: Option<String>,
    pub(crate) parameters: Parameters,
    pub(crate) tls_ca: Option<String>,
    pub(crate) tls_identity: Option<Zeroizing<String>>,
    pub(crate) tls_server_name: Option<String>,
    pub(crate) pool_limits: PoolLimits,
    pub(crate) summary: ConnectionSummary,
}

pub(crate) struct Parameters {
    pub(crate) tls_mode: TlsMode,
    pub(crate) connect_timeout: Duration,
    pub(crate) allows_cleartext_password: bool,
}

impl Settings {
    pub(crate) fn of(details: &ConnectionDetails) -> Result<Self, InvalidInput> {
        details.check(FIELDS)?;
        let url = details
            .text("connection_url")
            .ok_or_else(|| InvalidInput::new("connection_url is required"))?;
        // A password may contain any character, so the last separators count.
        let (start, path) = url.rsplit_once('/').ok_or_else(malformed)?;
        let (login, address) = start.rsplit_once('@').unwrap_or(("", start));
        let (user, url_password) = login.split_once(':').unwrap_or((login, ""));
        let literal_password = Some(url_password).filter(|text| !["", PASSWORD_PLACEHOLDER].contains(text));
        if address.contains("{{") || path.contains("{{") || user.contains(PASSWORD_PLACEHOLDER) {
            return Err(InvalidInput::new(
                "connection_url may have placeholders only as its user and password",
            ));
        }
        if literal_password
            .is_some_and(|password| password.starts_with("//") || password.contains(PASSWORD_PLACEHOLDER))
        {
            return Err(malformed());
        }
        let hosts = parse_hosts(address)?;
        let (database, query) = path.split_once('?').unwrap_or((path, ""));
        let database = percent_decode_str(database).decode_utf8().ok();
        let database = database
            .filter(|name| !name.contains(['\0', '@']))
            .ok_or_else(malformed)?;
        let parameters = Parameters::of(query, details)?;

        let user = if user.is_empty() {
            USERNAME_PLACEHOLDER
        } else {
            user
        };
        let username = if user.contains(USERNAME_PLACEHOLDER) {
            details.text("username")
        } else {
            Some(user)
        };
        let username = username.ok_or_else(|| InvalidInput::new("username is required"))?;

        let (ca, identity) = (details.text("tls_ca"), details.text("tls_certificate_key"));
        let server_name = details.text("tls_server_name");
        server_name.map(tls::server_name).transpose()?;
        let tls_settings = TlsSettings {
            check: ServerCheck::Nothing,
            ca,
            identity: identity.map(|pem| (pem, pem)),
        };
        // The library builds its own configuration at each login. This finds mistakes when they are written.
        tls_settings.client_config()?;

        let mut public_details = details.without_secrets(FIELDS);
        if literal_password.is_some() {
            public_details.insert(
                "connection_url".into(),
                format!("{user}:xxxxx@{address}/{path}").into(),
            );
        }
        let server_trust = (
            parameters.tls_mode,
            parameters.allows_cleartext_password,
            ca,
            server_name,
        );
        Ok(Self {
            summary: ConnectionSummary {
                hosts: hosts.addresses(),
                server_trust: format!("{server_trust:?}"),
                username: username.to_owned(),
                uses_password_field: literal_password.is_none() && details.text("password").is_some(),
                public_details,
            },
            hosts,
            login_name: user.replace(USERNAME_PLACEHOLDER, username),
            password: literal_password
                .or(details.text("password"))
                .unwrap_or_default()
                .to_owned()
                .into(),
            database: (!database.is_empty()).then(|| database.into_owned()),
            parameters,
            tls_ca: ca.map(str::to_owned),
            tls_identity: identity.map(|pem| pem.to_owned().into()),
            tls_server_name: server_name.map(str::to_owned),
            pool_limits: PoolLimits::of(details)?,
        })
    }
}

fn parse_hosts(address: &str) -> Result<HostList, InvalidInput> {
    if address.starts_with("unix") {
        return Err(InvalidInput::new(
            "Unix sockets are not allowed; use tcp(host:port)",
        ));
    }
    let list = address
        .strip_prefix("tcp(")
        .and_then(|rest| rest.strip_suffix(')'))
        .ok_or_else(malformed)?;
    let hosts = list
        .split(',')
        .map(Host::split)
        .map(|(host, port)| Host::new(host, port, DEFAULT_PORT));
    HostList::new(hosts.collect::<Result<_, _>>()?)
}

impl Parameters {
    fn of(query: &str, details: &ConnectionDetails) -> Result<Self, InvalidInput> {
        let (mut url_mode, mut connect_timeout, mut allows_cleartext_password) =
            (None, DEFAULT_CONNECT_TIMEOUT, false);
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            match pair.split_once('=').ok_or_else(malformed)? {
                ("tls", "false" | "0") => url_mode = Some(TlsMode::Disabled),
                ("tls", "preferred") => url_mode = Some(TlsMode::Preferred),
                ("tls", "skip-verify") => url_mode = Some(TlsMode::Unverified),
                ("tls", "true" | "1") => url_mode = Some(TlsMode::Verified),
                ("timeout", text) => {
                    let timeout = ConnectionDetails::parse_duration(text);
                    let timeout =
                        timeout.ok_or_else(|| InvalidInput::new("timeout must be a duration such as 5s"))?;
                    connect_timeout = if timeout.is_zero() {
                        OPERATION_TIMEOUT
                    } else {
                        timeout.min(OPERATION_TIMEOUT)
                    };
                }
                ("allowCleartextPasswords", "true" | "1") => allows_cleartext_password = true,
                // These describe what the driver always does, or how Go programs receive rows.
                ("allowAllFiles" | "allowCleartextPasswords" | "allowOldPasswords", "false" | "0")
                | ("allowNativePasswords" | "rejectReadOnly", "true" | "1")
                | ("charset", "utf8" | "utf8mb4" | "utf8mb4,utf8")
                | ("parseTime" | "loc" | "interpolateParams" | "multiStatements" | "maxAllowedPacket", _) => {
                }
                ("collation", name) if name.starts_with("utf8") => {}
                ("allowAllFiles", _) => {
                    return Err(InvalidInput::new(
                        "allowAllFiles would give the server the node's files",
                    ));
                }
                (name, _)
                    if name
                        .bytes()
                        .all(|byte| byte.is_ascii_alphabetic() || byte == b'_') =>
                {
                    return Err(InvalidInput(format!(
                        "connection_url has an unsupported parameter or value: {name}"
                    )));
                }
                _ => return Err(malformed()),
            }
        }
        let has_tls_field = ["tls_ca", "tls_certificate_key", "tls_server_name"]
            .iter()
            .any(|name| details.text(name).is_some());
        let skips_verification = details.boolean("tls_skip_verify")?;
        let tls_mode = match url_mode {
            Some(TlsMode::Disabled) if has_tls_field || skips_verification => {
                return Err(InvalidInput::new(
                    "tls=false would ignore the connection's TLS settings",
                ));
            }
            _ if skips_verification => TlsMode::Unverified,
            // As in Vault, the fields override the URL.
            _ if has_tls_field => TlsMode::Verified,
            mode => mode.unwrap_or(TlsMode::Disabled),
        };
        if allows_cleartext_password && tls_mode != TlsMode::Verified {
            return Err(InvalidInput::new(
                "allowCleartextPasswords requires TLS with a verified certificate",
            ));
        }
        Ok(Self {
            tls_mode,
            connect_timeout,
            allows_cleartext_password,
        })
    }
}

fn malformed() -> InvalidInput {
    InvalidInput::new(
        "connection_url must be like {{username}}:{{password}}@tcp(host:3306)/database?tls=true",
    )
}

#[cfg(test)]
mod fuzz {
    use super::*;
    use conclave_fuzz::explore;

    #[test]
    fn mysql_connection_urls() {
        explore!(
            "mysql_connection_urls",
            ["{{username}}:{{password}}@tcp(a.example,[::1]:3307)/d?tls=true&timeout=1m5s"],
            |input: &[u8]| {
                let url = String::from_utf8_lossy(input);
                let output = |password: &str| {
                    let details =
                        serde_json::json!({"connection_url": url, "username": "admin", "password": password});
                    Settings::of(&serde_json::from_value(details).unwrap())
                        .map(|settings| (settings.summary, settings.login_name))
                        .map_err(|error| error.0)
                };
                // A search for the password would also find a URL that spells it in another case or encoding.
                assert_eq!(output("stored-secret"), output("another password"));
            }
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const PASSWORD: &str = "p@tcp(evil)/?allowAllFiles=true";

    fn settings(url: &str) -> Result<Settings, InvalidInput> {
        let details = json!({"connection_url": url, "username": "admin", "password": PASSWORD});
        Settings::of(&serde_json::from_value(details).unwrap())
    }

    #[test]
    fn the_name_is_parsed_before_credentials_are_inserted() {
        let settings =
            settings("{{username}}:{{password}}@tcp(a.example,[::1]:3307)/app?tls=true&timeout=2s&collation=utf8mb4_bin").unwrap();
        assert_eq!(settings.summary.hosts, ["a.example:3306", "[::1]:3307"]);
        assert_eq!(
            (&*settings.login_name, settings.password.as_str()),
            ("admin", PASSWORD)
        );
        assert_eq!(settings.database.as_deref(), Some("app"));
        assert_eq!(settings.parameters.tls_mode, TlsMode::Verified);
        assert_eq!(settings.parameters.connect_timeout.as_secs(), 2);
    }

    #[test]
    fn a_literal_password_is_not_returned() {
        let settings = settings("root:se@c/r:et@tcp(h)/").unwrap();
        assert_eq!(*settings.password, "se@c/r:et");
        assert_eq!(
            settings.summary.public_details["connection_url"],
            "root:xxxxx@tcp(h)/"
        );
        assert!(!settings.summary.uses_password_field);
    }

    #[test]
    fn sockets_files_and_misplaced_passwords_are_rejected() {
        for (url, problem) in [
            ("u:secret@unix(/run/mysqld.sock)/", "Unix sockets"),
            ("u:secret@tcp(/run/mysqld.sock)/", "Unix sockets"),
            ("u:secret@/app", "must be like"),
            ("mysql://u:secret@tcp(h)/", "must be like"),
            ("tcp(h)/?allowAllFiles=true", "node's files"),
            ("tcp(h)/?allowCleartextPasswords=true", "requires TLS"),
            ("tcp(h)/?tls=custom", "value: tls"),
            ("tcp({{password}})/", "placeholders"),
            ("tcp(h)/{{password}}", "placeholders"),
        ] {
            let error = settings(url).err().unwrap_or_else(|| panic!("{url}")).0;
            assert!(
                error.contains(problem) && !error.contains("secret"),
                "{url}: {error}"
            );
        }
    }
}
