//! The database engine's driver for Redis and Valkey.
//!
//! Users are not replicated, so a connection manages those of exactly one server, whether it is a primary or a replica.
//!
//! | module | purpose |
//! |---|---|
//! | `settings` | validates a connection's settings |
//! | `rules` | a role's ACL rules |
//! | `resp` | the wire protocol |
//! | `connection` | logs in |
//! | `target` | the operations on users |
//!
//! May depend on `conclave-database-driver`.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod connection;
mod resp;
mod rules;
mod settings;
mod target;

use conclave_database_driver::{
    ConnectionDetails, ConnectionSummary, Connector, Descriptor, Driver, InvalidInput, StatementKind, Target,
    statements,
};
use settings::Settings;
use std::sync::Arc;

const NAME_BYTES_MAX: usize = 256;
const PASSWORD_BYTES_MAX: usize = 1024;
const TEMPLATE: &str = r#"{{ printf "V_%s_%s_%s_%s" (.DisplayName | replace " " "_" | uppercase | truncate 64) (.RoleName | uppercase | truncate 64) (random 20 | uppercase) (unix_time) }}"#;

/// The plugins of this crate. They differ only in their names.
pub fn drivers() -> Vec<Arc<dyn Driver>> {
    let plugins = [
        ("redis-database-plugin", "Redis"),
        ("valkey-database-plugin", "Valkey"),
    ];
    let drivers = plugins.map(|(plugin_name, product)| -> Arc<dyn Driver> {
        Arc::new(RedisDriver(Descriptor {
            plugin_name,
            product,
            fields: settings::FIELDS,
            default_username_template: TEMPLATE,
            name_bytes_max: NAME_BYTES_MAX,
            marks_atomically: true,
        }))
    });
    drivers.into()
}

struct RedisDriver(Descriptor);

impl Driver for RedisDriver {
    fn descriptor(&self) -> &Descriptor {
        &self.0
    }

    fn check_connection(&self, details: &ConnectionDetails) -> Result<ConnectionSummary, InvalidInput> {
        Ok(Settings::of(details)?.summary)
    }

    fn check_statements(&self, kind: StatementKind, entries: &[String]) -> Result<(), InvalidInput> {
        match kind {
            StatementKind::Creation => rules::parse(entries).map(drop),
            _ => rules::require_none(entries),
        }
    }

    fn check_name(&self, name: &str) -> Result<(), InvalidInput> {
        check_name(name)
    }

    fn check_password(&self, password: &str) -> Result<(), InvalidInput> {
        check_password(password)
    }

    fn open(
        &self,
        details: &ConnectionDetails,
        connector: Connector,
    ) -> Result<Arc<dyn Target>, InvalidInput> {
        Ok(Arc::new(target::RedisTarget::new(
            Settings::of(details)?,
            connector,
        )))
    }
}

/// The server writes names into its ACL file without quoting.
fn check_name(name: &str) -> Result<(), InvalidInput> {
    if name.contains(char::is_whitespace) {
        return Err(InvalidInput::new("a user name must not contain spaces"));
    }
    statements::check_name(name, NAME_BYTES_MAX)
}

/// The protocol carries any text.
fn check_password(password: &str) -> Result<(), InvalidInput> {
    if password.is_empty() || password.len() > PASSWORD_BYTES_MAX {
        return Err(InvalidInput(format!(
            "a password must have 1 to {PASSWORD_BYTES_MAX} bytes"
        )));
    }
    Ok(())
}
