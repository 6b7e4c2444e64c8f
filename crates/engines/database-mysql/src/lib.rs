//! The database engine's driver for MySQL and MariaDB.
//!
//! | module | purpose |
//! |---|---|
//! | `settings` | parses the data source name, and validates a connection's settings |
//! | `connection` | finds the primary and logs in |
//! | `accounts` | reads and removes the accounts with one user name |
//! | `target` | the operations on accounts |
//!
//! May depend on `conclave-database-driver`.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod accounts;
mod connection;
mod settings;
mod target;

use conclave_database_driver::{
    ConnectionDetails, ConnectionSummary, Connector, Descriptor, Driver, InvalidInput, StatementKind, Target,
    statements::{self, SqlDialect},
};
use settings::Settings;
use std::sync::Arc;

/// MariaDB's limit. MySQL rejects more than 32 characters itself.
const NAME_BYTES_MAX: usize = 128;
const TEMPLATE: &str = r#"{{ printf "v-%s-%s-%s-%s" (.DisplayName | truncate 10) (.RoleName | truncate 10) (random 20) (unix_time) | truncate 32 }}"#;
const SHORT_TEMPLATE: &str = r#"{{ printf "v-%s-%s" (.RoleName | truncate 4) (random 20) | truncate 16 }}"#;

/// The plugins of this crate. They differ only in their default names.
pub fn drivers() -> Vec<Arc<dyn Driver>> {
    let plugins = [
        ("mysql-database-plugin", TEMPLATE),
        ("mysql-aurora-database-plugin", SHORT_TEMPLATE),
        ("mysql-rds-database-plugin", SHORT_TEMPLATE),
        ("mysql-legacy-database-plugin", SHORT_TEMPLATE),
    ];
    let drivers = plugins.map(|(plugin_name, default_username_template)| -> Arc<dyn Driver> {
        Arc::new(MySqlDriver(Descriptor {
            plugin_name,
            product: "MySQL or MariaDB",
            fields: settings::FIELDS,
            default_username_template,
            name_bytes_max: NAME_BYTES_MAX,
            marks_atomically: false,
        }))
    });
    drivers.into()
}

struct MySqlDriver(Descriptor);

impl Driver for MySqlDriver {
    fn descriptor(&self) -> &Descriptor {
        &self.0
    }

    fn check_connection(&self, details: &ConnectionDetails) -> Result<ConnectionSummary, InvalidInput> {
        Ok(Settings::of(details)?.summary)
    }

    fn check_statements(&self, kind: StatementKind, entries: &[String]) -> Result<(), InvalidInput> {
        statements::parse(SqlDialect::MySql, kind, entries).map(drop)
    }

    fn check_name(&self, name: &str) -> Result<(), InvalidInput> {
        statements::check_name(name, NAME_BYTES_MAX)
    }

    fn check_password(&self, password: &str) -> Result<(), InvalidInput> {
        statements::check_password(password)
    }

    fn open(
        &self,
        details: &ConnectionDetails,
        connector: Connector,
    ) -> Result<Arc<dyn Target>, InvalidInput> {
        Ok(Arc::new(target::MySqlTarget::new(
            Settings::of(details)?,
            connector,
        )))
    }
}
