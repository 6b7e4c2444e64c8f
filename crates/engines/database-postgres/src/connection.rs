//! Finds the primary among a connection's hosts, and logs in.

use crate::settings::Settings;
use conclave_database_driver::{
    Connector, Failure,
    hosts::{Host, ServerRole},
    pool::{ConnectionSource, connect_before},
    tls::describe_error,
};
use futures::TryStreamExt;
use std::{pin::pin, time::Duration};
use tokio::{net::TcpStream, sync::oneshot, time::Instant};
use tokio_postgres::{
    Client, Error, SimpleQueryMessage, SimpleQueryRow,
    error::{DbError, Severity, SqlState},
    tls::MakeTlsConnect,
};

/// How long a dropped connection may take to say goodbye.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
const CLOCK_COLUMN: &str = "EXTRACT(epoch FROM pg_catalog.clock_timestamp())";

pub(crate) struct Connection {
    pub(crate) client: Client,
    pub(crate) host: Host,
    /// The server's time in seconds since 1970, and an instant at which it was at least that.
    clock_reading: (f64, Instant),
    _close_signal: oneshot::Sender<()>,
}

impl Connection {
    /// Runs statements as one transaction, in one round trip.
    pub(crate) async fn run(&mut self, sql: &mut String) -> Result<(), Error> {
        sql.push_str("SELECT ");
        sql.push_str(CLOCK_COLUMN);
        let row = self.last_row(sql).await?;
        self.note_clock(row.as_ref());
        Ok(())
    }

    /// A deadline on the server's clock, so that it also holds for a request that arrives late.
    pub(crate) fn server_time_s(&self, deadline: Instant) -> f64 {
        let (time_s, read_at) = self.clock_reading;
        time_s + deadline.saturating_duration_since(read_at).as_secs_f64()
    }

    pub(crate) async fn last_row(&self, sql: &str) -> Result<Option<SimpleQueryRow>, Error> {
        let (mut messages, mut last_row) = (pin!(self.client.simple_query_raw(sql).await?), None);
        while let Some(message) = messages.try_next().await? {
            if let SimpleQueryMessage::Row(row) = message {
                last_row = Some(row);
            }
        }
        Ok(last_row)
    }

    fn note_clock(&mut self, row: Option<&SimpleQueryRow>) {
        if let Some(time_s) = row.and_then(|row| column(row, 0)?.parse().ok()) {
            self.clock_reading = (time_s, Instant::now());
        }
    }

    async fn is_primary(&mut self, must_write: bool) -> Result<bool, Failure> {
        let sql = format!(
            "SELECT {CLOCK_COLUMN}, pg_catalog.pg_is_in_recovery(), pg_catalog.current_setting('transaction_read_only')"
        );
        let row = self.last_row(&sql).await.map_err(unreachable)?;
        self.note_clock(row.as_ref());
        Ok(row.is_some_and(|row| {
            column(&row, 1) == Some("f") && (!must_write || column(&row, 2) == Some("off"))
        }))
    }
}

pub(crate) fn column(row: &SimpleQueryRow, index: usize) -> Option<&str> {
    row.try_get(index).ok().flatten()
}

pub(crate) struct Servers {
    pub(crate) settings: Settings,
    connector: Connector,
}

impl Servers {
    pub(crate) fn new(settings: Settings, connector: Connector) -> Self {
        Self { settings, connector }
    }

    pub(crate) async fn accepts(
        &self,
        primary: Option<&Host>,
        role: &str,
        password: &str,
    ) -> Result<bool, Failure> {
        let settings = &self.settings;
        let name = settings.login_name.replacen(&settings.summary.username, role, 1);
        // An account may be read-only by its own settings.
        let log_in = |host| self.log_in(host, &name, password, false);
        settings.hosts.primary_accepts(primary, log_in).await
    }

    async fn log_in(
        &self,
        host: &Host,
        name: &str,
        password: &str,
        must_write: bool,
    ) -> Result<ServerRole<Connection>, Failure> {
        let login = async {
            let stream = self.connector.connect(&host.name, host.port).await?;
            stream
                .set_nodelay(true)
                .map_err(|error| Failure::Unreachable(error.to_string()))?;
            let Ok(tls) =
                MakeTlsConnect::<TcpStream>::make_tls_connect(&mut self.settings.tls.clone(), &host.name);
            let mut config = self.settings.config.clone();
            config.user(name);
            if !password.is_empty() {
                config.password(password);
            }
            config.connect_raw(stream, tls).await.map_err(login_failure)
        };
        let (client, transport) =
            connect_before(Instant::now() + self.settings.connect_timeout, login).await?;
        let (close_signal, closed) = oneshot::channel();
        tokio::spawn(async move {
            let abandoned = async {
                let _ = closed.await;
                tokio::time::sleep(CLOSE_TIMEOUT).await;
            };
            tokio::select! { _ = transport => {}, () = abandoned => {} }
        });
        let mut connection = Connection {
            client,
            host: host.clone(),
            clock_reading: (0.0, Instant::now()),
            _close_signal: close_signal,
        };
        let is_primary = connection.is_primary(must_write).await?;
        Ok(if is_primary {
            ServerRole::Primary(connection)
        } else {
            ServerRole::Replica
        })
    }
}

impl ConnectionSource for Servers {
    type Connection = Connection;

    async fn connect(&self) -> Result<Connection, Failure> {
        let settings = &self.settings;
        let log_in = |host| self.log_in(host, &settings.login_name, &settings.password, true);
        settings.hosts.find_primary(log_in).await
    }

    fn is_closed(&self, connection: &Connection) -> bool {
        connection.client.is_closed()
    }

    async fn is_usable(&self, connection: &mut Connection) -> bool {
        connection.is_primary(true).await == Ok(true)
    }
}

fn login_failure(error: Error) -> Failure {
    match error.code() {
        Some(&SqlState::INVALID_PASSWORD) => Failure::LoginRefused(describe(&error)),
        _ => unreachable(error),
    }
}

pub(crate) fn unreachable(error: Error) -> Failure {
    Failure::Unreachable(describe(&error))
}

/// The server's error, if it has rolled the transaction back and kept the connection.
pub(crate) fn statement_error(error: &Error) -> Option<&DbError> {
    error
        .as_db_error()
        .filter(|error| error.parsed_severity() == Some(Severity::Error))
}

/// Leaves out the server's context, which quotes statements.
pub(crate) fn describe(error: &Error) -> String {
    let Some(error) = error.as_db_error() else {
        return describe_error(error);
    };
    let detail = error
        .detail()
        .map(|detail| format!(": {detail}"))
        .unwrap_or_default();
    format!("{}{detail} (SQLSTATE {})", error.message(), error.code().code())
}
