//! Real database servers on loopback.
//!
//! Each has the database [`DATABASE`] with one row in the table `items`, and the superuser [`ADMIN_USER`] for Conclave. The
//! helpers use another superuser, so they keep working after a root rotation.

mod launch;
mod pooler;
mod process;
mod replica;
mod session;
mod tls;

pub use pooler::PgBouncer;
pub use session::DatabaseSession;
pub use tls::{CERTIFICATE_USER, TlsFiles};

use crate::{TIMEOUT, loopback::unique_address, prerequisites::install};
use process::ServerProcess;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::{
    fs,
    net::{SocketAddr, TcpListener},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};
use tempfile::TempDir;

pub const ADMIN_USER: &str = "conclave";
pub const ADMIN_PASSWORD: &str = "first-admin-password";
pub const DATABASE: &str = "app";
/// The owner of the database after [`DatabaseServer::restrict_administrator`].
pub const OWNER_ROLE: &str = "app_owner";
/// The helpers' own user. It has no password.
const SUPERUSER: &str = "root";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DatabaseKind {
    Postgres,
    MariaDb,
    /// A large download that starts slowly, for ignored tests.
    MySql,
    Valkey,
}

impl DatabaseKind {
    fn name(self) -> &'static str {
        match self {
            Self::Postgres => "postgres",
            Self::MariaDb => "mariadb",
            Self::MySql => "mysql",
            Self::Valkey => "valkey",
        }
    }

    /// Installs the server if necessary. `CONCLAVE_TESTED_POSTGRES` and the like name another version's program.
    async fn program(self) -> Option<PathBuf> {
        if let Some(program) = std::env::var_os(format!("CONCLAVE_TESTED_{}", self.name().to_uppercase())) {
            return Some(program.into());
        }
        install(self.name()).await.map(PathBuf::from)
    }
}

/// A server, which is killed when this is dropped or the test's process exits.
pub struct DatabaseServer {
    // Declared before the directory, so that the server has exited when that is deleted.
    process: Option<ServerProcess>,
    kind: DatabaseKind,
    program: PathBuf,
    address: SocketAddr,
    tls_port: u16,
    tls: Option<TlsFiles>,
    directory: TempDir,
}

impl DatabaseServer {
    /// Returns `None`, and reports the test as skipped, if the server cannot be installed.
    pub async fn start(kind: DatabaseKind) -> Option<Self> {
        Some(Self::new(kind, kind.program().await?).start_from_template().await)
    }

    /// Starts a server that accepts TLS too.
    pub async fn start_with_tls(kind: DatabaseKind) -> Option<Self> {
        let mut server = Self::new(kind, kind.program().await?);
        server.tls = Some(TlsFiles::write(server.directory.path(), &server.host()));
        Some(server.start_from_template().await)
    }

    fn new(kind: DatabaseKind, program: PathBuf) -> Self {
        let address = unique_address();
        let listeners =
            [address.port(), 0].map(|port| TcpListener::bind((address.ip(), port)).expect("a free port"));
        let tls_listener = &listeners[usize::from(kind == DatabaseKind::Valkey)];
        let directory = tempfile::Builder::new().prefix("conclave-database-").tempdir();
        Self {
            process: None,
            kind,
            program,
            address,
            tls_port: tls_listener.local_addr().expect("a bound listener").port(),
            tls: None,
            directory: directory.expect("a temporary directory"),
        }
    }

    async fn start_from_template(mut self) -> Self {
        self.prepare_data().await;
        self.restart().await;
        self
    }

    pub fn kind(&self) -> DatabaseKind {
        self.kind
    }

    /// An address in 127.0.0.0/8 that only this server has.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub fn host(&self) -> String {
        self.address.ip().to_string()
    }

    pub fn port(&self) -> u16 {
        self.address.port()
    }

    /// Only Valkey has a separate port for TLS.
    pub fn tls_port(&self) -> u16 {
        self.tls_port
    }

    pub fn tls(&self) -> &TlsFiles {
        self.tls.as_ref().expect("the server was started with TLS")
    }

    /// The body for `database/config/NAME`.
    pub fn connection_config(&self) -> Value {
        let address = self.address;
        let mut config = match self.kind {
            DatabaseKind::Postgres => json!({
                "plugin_name": "postgresql-database-plugin",
                "connection_url": format!("postgresql://{{{{username}}}}:{{{{password}}}}@{address}/{DATABASE}?sslmode=disable"),
            }),
            DatabaseKind::MariaDb | DatabaseKind::MySql => json!({
                "plugin_name": "mysql-database-plugin",
                "connection_url": format!("{{{{username}}}}:{{{{password}}}}@tcp({address})/"),
            }),
            DatabaseKind::Valkey => json!({
                "plugin_name": "redis-database-plugin", "host": self.host(), "port": self.port(),
            }),
        };
        config["username"] = json!(ADMIN_USER);
        config["password"] = json!(ADMIN_PASSWORD);
        config["allowed_roles"] = json!(["*"]);
        config
    }

    /// The statements of a read-only role, as in Vault's manual.
    pub fn creation_statements(&self) -> &'static str {
        match self.kind {
            DatabaseKind::Postgres => {
                "CREATE ROLE \"{{name}}\" WITH LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'; \
                 GRANT SELECT ON ALL TABLES IN SCHEMA public TO \"{{name}}\";"
            }
            DatabaseKind::MariaDb | DatabaseKind::MySql => {
                "CREATE USER '{{name}}'@'%' IDENTIFIED BY '{{password}}'; GRANT SELECT ON app.* TO '{{name}}'@'%';"
            }
            DatabaseKind::Valkey => r#"["~*", "+@read"]"#,
        }
    }

    /// Runs SQL, or one Valkey command per line, as a superuser. Returns a line per row, with tabs between columns.
    pub async fn run(&self, sql: &str) -> String {
        self.try_run(sql)
            .await
            .unwrap_or_else(|error| panic!("{sql}: {error}"))
    }

    pub async fn try_run(&self, sql: &str) -> Result<String, String> {
        self.run_as(SUPERUSER, "", sql).await
    }

    pub async fn run_as(&self, user: &str, password: &str, sql: &str) -> Result<String, String> {
        DatabaseSession::open(self, user, password).await?.run(sql).await
    }

    /// A connection that stays open.
    pub async fn session(&self, user: &str, password: &str) -> DatabaseSession {
        let session = DatabaseSession::open(self, user, password).await;
        session.unwrap_or_else(|error| panic!("{user} cannot log in: {error}"))
    }

    /// The sorted names of the accounts, except the built-in ones and [`ADMIN_USER`].
    pub async fn users(&self) -> Vec<String> {
        self.try_users().await.expect("the server lists its users")
    }

    pub async fn try_users(&self) -> Result<Vec<String>, String> {
        let query = match self.kind {
            DatabaseKind::Postgres => "SELECT rolname FROM pg_roles WHERE rolname !~ '^pg_'",
            DatabaseKind::MariaDb | DatabaseKind::MySql => {
                "SELECT DISTINCT User FROM mysql.user WHERE User NOT REGEXP '^(mysql([.]|$)|mariadb[.]|PUBLIC$)'"
            }
            DatabaseKind::Valkey => "ACL USERS",
        };
        let rows = self.try_run(query).await?;
        let names = rows
            .lines()
            .filter(|name| ![SUPERUSER, ADMIN_USER, "default"].contains(name));
        let mut names: Vec<String> = names.map(str::to_owned).collect();
        names.sort();
        Ok(names)
    }

    /// Creates an account that can log in and read.
    pub async fn create_user(&self, name: &str, password: &str) {
        let sql = match self.kind {
            DatabaseKind::Valkey => format!("ACL SETUSER {name} on >{password} ~* +@read"),
            _ => (self.creation_statements().replace("{{expiration}}", "infinity"))
                .replace("{{name}}", name)
                .replace("{{password}}", password),
        };
        self.run(&sql).await;
    }

    /// Leaves [`ADMIN_USER`] with the privileges that a managed PostgreSQL gives its administrator.
    pub async fn restrict_administrator(&self) {
        let sql = format!(
            "CREATE ROLE {OWNER_ROLE} ROLE {ADMIN_USER}; ALTER ROLE {ADMIN_USER} NOSUPERUSER CREATEROLE; \
             ALTER DATABASE {DATABASE} OWNER TO {OWNER_ROLE}; ALTER TABLE items OWNER TO {OWNER_ROLE}"
        );
        self.run(&sql).await;
    }

    /// Whether a login succeeds. Panics if the server is down.
    pub async fn accepts(&self, user: &str, password: &str) -> bool {
        match self.try_login(user, password).await {
            // It logged in just before a node ended the user's sessions.
            Err(error) if error.contains("terminating connection due to administrator command") => true,
            result => result.expect("the server responds"),
        }
    }

    pub async fn try_login(&self, user: &str, password: &str) -> Result<bool, String> {
        let refusals = [
            "password authentication failed",
            "not permitted to log in",
            "Access denied",
            "WRONGPASS",
        ];
        match DatabaseSession::open(self, user, password).await {
            Ok(_) => Ok(true),
            Err(error) if refusals.iter().any(|refusal| error.contains(refusal)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Crashes the server. It keeps what it has committed; Valkey keeps only the users that were saved.
    pub async fn stop(&mut self) {
        let process = self.process.take().expect("the server runs");
        tokio::task::spawn_blocking(|| drop(process))
            .await
            .expect("the server exits");
    }

    /// Starts a stopped server at the same address, and waits until it accepts logins.
    pub async fn restart(&mut self) {
        assert!(self.process.is_none(), "the server is already running");
        self.process = Some(self.launch());
        self.wait_until_ready().await;
    }

    async fn wait_until_ready(&self) {
        let deadline = Instant::now() + TIMEOUT;
        while let Err(error) = self.probe().await {
            let is_running = self.process.as_ref().is_some_and(ServerProcess::is_running);
            assert!(
                is_running && Instant::now() < deadline,
                "{:?} does not start: {error}",
                self.kind
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn probe(&self) -> Result<(), String> {
        // Cheaper than starting a client.
        let stream = tokio::net::TcpStream::connect(self.address).await;
        drop(stream.map_err(|error| error.to_string())?);
        DatabaseSession::open(self, SUPERUSER, "").await.map(drop)
    }

    /// Suspends the server, whose connections stay open and silent.
    pub fn freeze(&self) {
        self.process
            .as_ref()
            .expect("the server runs")
            .signal_all(Signal::STOP);
    }

    pub fn thaw(&self) {
        self.process
            .as_ref()
            .expect("the server runs")
            .signal_all(Signal::CONT);
    }

    /// Restarts PostgreSQL as a standby without a primary, or makes another server a read-only replica.
    pub async fn become_replica(&mut self) {
        match self.kind {
            DatabaseKind::Postgres => {
                self.run("CHECKPOINT").await;
                self.stop().await;
                fs::write(self.path("data/standby.signal"), "").expect("the file is written");
                self.restart().await;
            }
            DatabaseKind::MariaDb | DatabaseKind::MySql => drop(self.run("SET GLOBAL read_only = 1").await),
            // Nothing listens at this port of the server's own address.
            DatabaseKind::Valkey => drop(self.run(&format!("REPLICAOF {} 1", self.host())).await),
        }
    }

    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.path("log")).unwrap_or_default()).into_owned()
    }

    fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        self.directory.path().join(name)
    }
}

impl Drop for DatabaseServer {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!(
                "--- {:?} ---\n{}",
                self.kind,
                lines[lines.len().saturating_sub(20)..].join("\n")
            );
        }
    }
}
