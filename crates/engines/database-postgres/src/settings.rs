//! Validates a connection's settings. Nothing comes from the node's files or environment.

use crate::connection_string::{ConnectionString, PASSWORD_PLACEHOLDER, percent_decode};
use conclave_database_driver::{
    ConnectionDetails, ConnectionField, ConnectionSummary,
    FieldKind::{Boolean, Secret, Text, Unsupported},
    InvalidInput, OPERATION_TIMEOUT,
    hosts::{Host, HostList},
    pool::{self, PoolLimits},
    tls::{ServerCheck, TlsSettings},
};
use std::time::Duration;
use tokio_postgres::config::{ChannelBinding, Config, SslMode};
use tokio_postgres_rustls::MakeRustlsConnect;
use zeroize::Zeroizing;

const DEFAULT_PORT: u16 = 5432;
/// Short, because other hosts may have to be tried.
const DEFAULT_CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
const USERNAME_PLACEHOLDER: &str = "{{username}}";
const NO_CLOUD_LOGIN: &str =
    "logins with a cloud identity are not built in; use a password or a client certificate";

pub(crate) const FIELDS: &[ConnectionField] = &[
    ConnectionField::new(
        "connection_url",
        Text,
        "A URL or keywords, with {{username}} and {{password}}.",
    ),
    ConnectionField::new("username", Text, "The user that manages accounts."),
    ConnectionField::new("password", Secret, "Its password."),
    ConnectionField::new(
        "username_template",
        Text,
        "The template for the names of dynamic users.",
    ),
    ConnectionField::new(
        "password_authentication",
        Text,
        "With scram-sha-256, new passwords are hashed before they are sent. The default is password.",
    ),
    ConnectionField::new(
        "disable_escaping",
        Boolean,
        "Whether username and password are already percent-encoded.",
    ),
    ConnectionField::new("tls_ca", Text, "The server's CA certificates, in PEM."),
    ConnectionField::new("tls_certificate", Text, "A client certificate, in PEM."),
    ConnectionField::new("private_key", Secret, "The client certificate's key, in PEM."),
    pool::MAX_OPEN_CONNECTIONS,
    pool::MAX_IDLE_CONNECTIONS,
    pool::MAX_CONNECTION_LIFETIME,
    ConnectionField::new("auth_type", Unsupported, NO_CLOUD_LOGIN),
    ConnectionField::new("service_account_json", Unsupported, NO_CLOUD_LOGIN),
    ConnectionField::new("use_private_ip", Unsupported, NO_CLOUD_LOGIN),
    ConnectionField::new("use_psc", Unsupported, NO_CLOUD_LOGIN),
    ConnectionField::new(
        "self_managed",
        Unsupported,
        "a connection needs a user of its own",
    ),
];

pub(crate) struct Settings {
    pub(crate) hosts: HostList,
    /// Without a user and a password, because it does not wipe them.
    pub(crate) config: Config,
    /// It can differ from the role's name, as in `role@server`.
    pub(crate) login_name: String,
    pub(crate) password: Zeroizing<String>,
    pub(crate) tls: MakeRustlsConnect,
    pub(crate) connect_timeout: Duration,
    pub(crate) hashes_passwords: bool,
    pub(crate) pool_limits: PoolLimits,
    pub(crate) summary: ConnectionSummary,
}

impl Settings {
    pub(crate) fn of(details: &ConnectionDetails) -> Result<Self, InvalidInput> {
        details.check(FIELDS)?;
        let url = details.text("connection_url");
        let mut url =
            ConnectionString::parse(url.ok_or_else(|| InvalidInput::new("connection_url is required"))?)?;
        let login = Login::take_from(&mut url, details)?;
        // Elsewhere, a password would reach DNS queries and the server's statistics.
        if url.remaining().any(|(_, value)| value.contains("{{")) {
            return Err(InvalidInput::new(
                "connection_url may have placeholders only as its user and password",
            ));
        }
        let hosts = take_hosts(&mut url)?;
        let (ssl_mode, tls_settings) = take_tls(&mut url, details)?;
        let connect_timeout = match url.take("connect_timeout").map(|seconds| seconds.parse()) {
            None => DEFAULT_CONNECT_TIMEOUT,
            Some(Ok(0)) => OPERATION_TIMEOUT,
            Some(Ok(seconds)) => Duration::from_secs(seconds).min(OPERATION_TIMEOUT),
            Some(Err(_)) => return Err(InvalidInput::new("connect_timeout must be a number of seconds")),
        };
        let mut config = session_config(&url)?;
        config.ssl_mode(ssl_mode);
        if config.get_dbname().is_none() {
            config.dbname(&login.role);
        }
        let hashes_passwords = match details.text("password_authentication") {
            None | Some("password") => false,
            Some("scram-sha-256") => true,
            Some(_) => {
                return Err(InvalidInput::new(
                    "password_authentication must be password or scram-sha-256",
                ));
            }
        };
        let mut tls_config = tls_settings.client_config()?;
        tls_config.alpn_protocols = vec![b"postgresql".to_vec()];
        let mut public_details = details.without_secrets(FIELDS);
        public_details.insert("connection_url".into(), url.redacted.into());
        let server_trust = (
            ssl_mode,
            config.get_channel_binding(),
            tls_settings.check,
            tls_settings.ca,
        );
        Ok(Self {
            summary: ConnectionSummary {
                hosts: hosts.addresses(),
                server_trust: format!("{server_trust:?}"),
                username: login.role,
                uses_password_field: login.uses_password_field,
                public_details,
            },
            hosts,
            config,
            login_name: login.name,
            password: login.password,
            tls: MakeRustlsConnect::new(tls_config),
            connect_timeout,
            hashes_passwords,
            pool_limits: PoolLimits::of(details)?,
        })
    }
}

struct Login {
    name: String,
    role: String,
    password: Zeroizing<String>,
    uses_password_field: bool,
}

impl Login {
    fn take_from(url: &mut ConnectionString, details: &ConnectionDetails) -> Result<Self, InvalidInput> {
        let is_encoded = url.is_url && details.boolean("disable_escaping")?;
        let field = |name| match details.text(name).unwrap_or_default() {
            text if is_encoded => percent_decode(text),
            text => Ok(Zeroizing::new(text.to_owned())),
        };
        let user = url
            .take("user")
            .unwrap_or_else(|| USERNAME_PLACEHOLDER.to_owned().into());
        let role = if user.contains(USERNAME_PLACEHOLDER) {
            field("username")?
        } else {
            user.clone()
        };
        if role.is_empty() {
            return Err(InvalidInput::new("username is required"));
        }
        let literal_password = url
            .take("password")
            .filter(|password| **password != PASSWORD_PLACEHOLDER);
        if user.contains(PASSWORD_PLACEHOLDER)
            || literal_password
                .as_ref()
                .is_some_and(|password| password.contains(PASSWORD_PLACEHOLDER))
        {
            return Err(InvalidInput::new(
                "{{password}} must be the complete password of connection_url",
            ));
        }
        Ok(Self {
            name: user.replace(USERNAME_PLACEHOLDER, &role),
            role: role.to_string(),
            uses_password_field: literal_password.is_none() && details.text("password").is_some(),
            password: literal_password.map_or_else(|| field("password"), Ok)?,
        })
    }
}

fn take_hosts(url: &mut ConnectionString) -> Result<HostList, InvalidInput> {
    let no_host = || InvalidInput::new("connection_url must name a host; Unix sockets are not allowed");
    let (host_list, port_list) = (
        url.take("host").ok_or_else(no_host)?,
        url.take("port").unwrap_or_default(),
    );
    let (hosts, ports): (Vec<_>, Vec<_>) = (host_list.split(',').collect(), port_list.split(',').collect());
    if ![1, hosts.len()].contains(&ports.len()) {
        return Err(InvalidInput::new(
            "connection_url must have one port, or a port for each host",
        ));
    }
    let addresses = hosts.into_iter().zip(ports.into_iter().cycle());
    let hosts = addresses.map(|(host, port)| Host::new(host, port, DEFAULT_PORT));
    HostList::new(hosts.collect::<Result<_, _>>()?)
}

fn take_tls<'a>(
    url: &mut ConnectionString,
    details: &'a ConnectionDetails,
) -> Result<(SslMode, TlsSettings<'a>), InvalidInput> {
    let ca = details.text("tls_ca");
    let identity = match (details.text("tls_certificate"), details.text("private_key")) {
        (Some(certificate), Some(key)) => Some((certificate, key)),
        (None, None) => None,
        _ => {
            return Err(InvalidInput::new(
                "tls_certificate and private_key must be set together",
            ));
        }
    };
    let has_ca = match url.take("sslrootcert") {
        None => ca.is_some(),
        Some(value) if *value == "system" && ca.is_none() => true,
        Some(_) => {
            return Err(InvalidInput::new(
                "sslrootcert names a file of the node; put the CA into tls_ca",
            ));
        }
    };
    let (mode, check) = match url.take("sslmode").as_deref().map(String::as_str) {
        Some("disable") if has_ca || identity.is_some() => {
            return Err(InvalidInput::new(
                "sslmode=disable would ignore the connection's certificates",
            ));
        }
        Some("disable") => (SslMode::Disable, ServerCheck::Nothing),
        Some("verify-full") => (SslMode::Require, ServerCheck::IssuerAndName),
        Some("verify-ca") => (SslMode::Require, ServerCheck::Issuer),
        // A CA is always enforced.
        None if has_ca => (SslMode::Require, ServerCheck::IssuerAndName),
        Some("allow" | "prefer" | "require") if has_ca => (SslMode::Require, ServerCheck::Issuer),
        Some("require") => (SslMode::Require, ServerCheck::Nothing),
        None | Some("allow" | "prefer") => (SslMode::Prefer, ServerCheck::Nothing),
        Some(_) => {
            return Err(InvalidInput::new(
                "sslmode must be disable, allow, prefer, require, verify-ca or verify-full",
            ));
        }
    };
    Ok((mode, TlsSettings { check, ca, identity }))
}

/// Applies the remaining keywords, or rejects them.
fn session_config(url: &ConnectionString) -> Result<Config, InvalidInput> {
    let (mut config, mut options) = (Config::new(), Vec::new());
    config.application_name("conclave");
    for (keyword, value) in url.remaining() {
        match (keyword, value) {
            ("dbname" | "database", _) => _ = config.dbname(value),
            ("application_name", _) => _ = config.application_name(value),
            ("options", _) => options.push(value.to_owned()),
            ("search_path" | "timezone" | "TimeZone", _) => {
                options.push(format!(
                    "-c {keyword}={}",
                    value.replace('\\', r"\\").replace(' ', r"\ ")
                ));
            }
            ("channel_binding", "disable") => _ = config.channel_binding(ChannelBinding::Disable),
            ("channel_binding", "require") => _ = config.channel_binding(ChannelBinding::Require),
            // These turn off prepared statements in Go's clients. This driver has none.
            (
                "binary_parameters"
                | "default_query_exec_mode"
                | "statement_cache_mode"
                | "statement_cache_capacity",
                _,
            ) => {}
            // These describe what the driver always does.
            ("channel_binding", "prefer")
            | ("target_session_attrs", "any" | "read-write" | "primary")
            | ("gssencmode", "disable")
            | ("sslnegotiation", "postgres")
            | ("client_encoding", "UTF8" | "utf8") => {}
            ("sslcert" | "sslkey" | "sslcrl" | "sslcrldir" | "passfile" | "service" | "servicefile", _) => {
                return Err(InvalidInput(format!(
                    "{keyword} names a file of the node; use the fields password, tls_ca, tls_certificate and private_key"
                )));
            }
            _ => {
                return Err(InvalidInput(format!(
                    "connection_url has an unsupported parameter or value: {keyword}"
                )));
            }
        }
    }
    if !options.is_empty() {
        config.options(options.join(" "));
    }
    Ok(config)
}

#[cfg(test)]
mod fuzz {
    use super::*;
    use conclave_fuzz::explore;

    #[test]
    fn postgres_connection_urls() {
        explore!(
            "postgres_connection_urls",
            [
                "postgresql://{{username}}:{{password}}@a.example,[::1]:6432/d?sslmode=require",
                "host=a port=1 user=u password='a\\'b' dbname=d"
            ],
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

    const PASSWORD: &str = "p@ss/w?rd' host=evil%41";

    fn settings(url: &str) -> Result<Settings, InvalidInput> {
        let details = json!({"connection_url": url, "username": "admin", "password": PASSWORD});
        Settings::of(&serde_json::from_value(details).unwrap())
    }

    #[test]
    fn both_forms_are_parsed_before_credentials_are_inserted() {
        for url in [
            "postgresql://{{username}}:{{password}}@A.example,[::1]:6432/my%20db?sslmode=require&default_query_exec_mode=exec",
            "postgres:///my%20db?host=a.example,::1&port=5432,6432&password={{password}}",
            r"host=a.example,::1 port = ,6432 user={{username}} password='{{password}}' dbname=my\ db",
        ] {
            let settings = settings(url).unwrap();
            assert_eq!(settings.summary.hosts, ["a.example:5432", "[::1]:6432"], "{url}");
            assert_eq!(
                (&*settings.login_name, settings.password.as_str()),
                ("admin", PASSWORD)
            );
            assert_eq!(settings.config.get_dbname(), Some("my db"));
            assert_eq!(settings.summary.public_details["connection_url"], url);
            assert!(settings.summary.uses_password_field);
        }
        let settings = settings("postgres://{{username}}@server:{{password}}@a.example").unwrap();
        assert_eq!(
            (&*settings.login_name, &*settings.summary.username),
            ("admin@server", "admin")
        );
    }

    #[test]
    fn a_literal_password_is_not_returned() {
        for (url, redacted) in [
            ("postgres://u:se%63ret@h/d", "postgres://u:xxxxx@h/d"),
            (
                "postgres://h?password=secret&user=u",
                "postgres://h?password=xxxxx&user=u",
            ),
            ("password='secret' host=h user=u", "password=xxxxx host=h user=u"),
        ] {
            let settings = settings(url).unwrap();
            assert_eq!(*settings.password, "secret");
            assert_eq!(
                json!(settings.summary.public_details),
                json!({"connection_url": redacted, "username": "admin"})
            );
            assert!(!settings.summary.uses_password_field);
        }
    }

    #[test]
    fn sockets_files_and_misplaced_passwords_are_rejected() {
        for (url, problem) in [
            ("postgres:///d", "must name a host"),
            ("host=/run/postgresql", "Unix sockets"),
            ("host=@abstract", "Unix sockets"),
            ("postgres://%2Frun%2Fpostgresql/d", "Unix sockets"),
            ("postgres://h/d?host=other", "host twice"),
            ("host=h hostaddr=192.0.2.1", "hostaddr"),
            ("host=h passfile=/a", "names a file"),
            ("host=h service=a", "names a file"),
            ("host=h sslrootcert=/a", "tls_ca"),
            ("host=h sslkey=/a", "private_key"),
            ("host=h sslmode=other", "sslmode"),
            ("host=h target_session_attrs=standby", "target_session_attrs"),
            ("host=h port=1,2", "a port for each"),
            ("host={{password}}.example", "placeholders"),
            ("host=h application_name={{password}}", "placeholders"),
            ("host=h user={{password}}", "complete password"),
            ("postgres://u:12/secret@h/d", "must be like"),
            ("mysql://u:secret@h/d?a=b", "must be like"),
            ("host='h", "must be like"),
        ] {
            let error = settings(url).err().unwrap_or_else(|| panic!("{url}")).0;
            assert!(
                error.contains(problem) && !error.contains("secret"),
                "{url}: {error}"
            );
        }
    }

    #[test]
    fn a_new_host_or_weaker_tls_redirects_the_password() {
        let summary = |url| settings(url).unwrap().summary;
        let previous = summary("host=a,b sslmode=verify-full");
        assert!(!summary("host=b dbname=other sslmode=verify-full").redirects(&previous));
        for url in [
            "host=c sslmode=verify-full",
            "host=a port=1 sslmode=verify-full",
            "host=a sslmode=require",
        ] {
            assert!(summary(url).redirects(&previous), "{url}");
        }
    }
}
