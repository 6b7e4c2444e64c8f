//! Validates a connection's settings.

use conclave_database_driver::{
    ConnectionDetails, ConnectionField, ConnectionSummary,
    FieldKind::{Boolean, Integer, Secret, Text},
    InvalidInput,
    hosts::Host,
    pool::{self, PoolLimits},
    tls::{ServerCheck, TlsSettings},
};
use std::sync::Arc;
use tokio_rustls::TlsConnector;
use zeroize::Zeroizing;

const DEFAULT_PORT: u16 = 6379;
pub(crate) const ACL_SAVE: [&str; 2] = ["ACL", "SAVE"];

pub(crate) const FIELDS: &[ConnectionField] = &[
    ConnectionField::new("host", Text, "The name or address of one server."),
    ConnectionField::new("port", Integer, "Its port, by default 6379."),
    ConnectionField::new("username", Text, "The user that manages accounts."),
    ConnectionField::new("password", Secret, "Its password."),
    ConnectionField::new(
        "username_template",
        Text,
        "The template for the names of dynamic users.",
    ),
    ConnectionField::new("tls", Boolean, "Whether to use TLS."),
    ConnectionField::new(
        "insecure_tls",
        Boolean,
        "Whether any server certificate is accepted.",
    ),
    ConnectionField::new("ca_cert", Text, "The server's CA certificates, in PEM."),
    ConnectionField::new("tls_certificate", Text, "A client certificate, in PEM."),
    ConnectionField::new("private_key", Secret, "The client certificate's key, in PEM."),
    ConnectionField::new(
        "persistence_mode",
        Text,
        "How each change is saved: aclfile (ACL SAVE) or rewrite (CONFIG REWRITE). By default, ACL SAVE runs for a \
         root rotation, and from then on for revocations and password changes.",
    ),
    pool::MAX_OPEN_CONNECTIONS,
    pool::MAX_IDLE_CONNECTIONS,
    pool::MAX_CONNECTION_LIFETIME,
];

pub(crate) struct Settings {
    pub(crate) host: Host,
    pub(crate) password: Zeroizing<String>,
    pub(crate) tls: Option<TlsConnector>,
    pub(crate) save_command: Option<[&'static str; 2]>,
    pub(crate) pool_limits: PoolLimits,
    pub(crate) summary: ConnectionSummary,
}

impl Settings {
    pub(crate) fn of(details: &ConnectionDetails) -> Result<Self, InvalidInput> {
        details.check(FIELDS)?;
        let required = |name| {
            details
                .text(name)
                .ok_or_else(|| InvalidInput(format!("{name} is required")))
        };
        let port = details
            .integer("port")?
            .map(|port| port.to_string())
            .unwrap_or_default();
        let host = Host::new(required("host")?, &port, DEFAULT_PORT)?;
        let tls_settings = tls_settings(details)?;
        let tls_config = tls_settings
            .as_ref()
            .map(TlsSettings::client_config)
            .transpose()?;
        let save_command = match details
            .text("persistence_mode")
            .map(str::to_ascii_lowercase)
            .as_deref()
        {
            None => None,
            Some("aclfile") => Some(ACL_SAVE),
            Some("rewrite") => Some(["CONFIG", "REWRITE"]),
            Some(_) => {
                return Err(InvalidInput::new(
                    "persistence_mode must be aclfile, rewrite or empty",
                ));
            }
        };
        Ok(Self {
            summary: ConnectionSummary {
                hosts: vec![host.to_string()],
                server_trust: format!("{:?}", tls_settings.map(|settings| (settings.check, settings.ca))),
                username: required("username")?.to_owned(),
                uses_password_field: true,
                public_details: details.without_secrets(FIELDS),
            },
            host,
            // As for the SQL drivers, an imported connection gets its password later.
            password: details.text("password").unwrap_or_default().to_owned().into(),
            tls: tls_config.map(|config| Arc::new(config).into()),
            save_command,
            pool_limits: PoolLimits::of(details)?,
        })
    }
}

fn tls_settings(details: &ConnectionDetails) -> Result<Option<TlsSettings<'_>>, InvalidInput> {
    // Terraform's provider sends its default, false, as text if no CA is configured.
    let ca = details.text("ca_cert").filter(|ca| !["0", "false"].contains(ca));
    let is_insecure = details.boolean("insecure_tls")?;
    let identity = match (details.text("tls_certificate"), details.text("private_key")) {
        (Some(certificate), Some(key)) => Some((certificate, key)),
        (None, None) => None,
        _ => {
            return Err(InvalidInput::new(
                "tls_certificate and private_key must be set together",
            ));
        }
    };
    if details.boolean("tls")? {
        let check = if is_insecure {
            ServerCheck::Nothing
        } else {
            ServerCheck::IssuerAndName
        };
        Ok(Some(TlsSettings { check, ca, identity }))
    } else if ca.is_some() || identity.is_some() {
        Err(InvalidInput::new("certificates require tls=true"))
    } else {
        Ok(None)
    }
}
