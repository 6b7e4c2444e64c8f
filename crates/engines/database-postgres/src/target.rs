//! The operations on the roles of one PostgreSQL cluster.

use crate::{
    connection::{Servers, column, describe, statement_error, unreachable},
    script::{self, Script, checked_name},
    settings::Settings,
};
use conclave_database_driver::{
    ACCOUNTS_MAX, Connector, Extension, Failure, ListedAccount, NewAccount, OPERATION_TIMEOUT,
    PasswordChange, Removal, RemovalOutcome, StatementKind, Target, TargetFuture, default_deadline,
    pool::{ConnectionSource, Pool, connect_before, finish_before},
    sorted_accounts,
    statements::{self, StatementValues},
};
use futures::{FutureExt, TryFutureExt};
use std::time::Duration;
use tokio::time::Instant;
use tokio_postgres::{SimpleQueryMessage, SimpleQueryRow, error::SqlState};
use zeroize::Zeroizing;

/// The server gives up this much earlier than the driver, so that its verdict still arrives.
const RESPONSE_MARGIN: Duration = Duration::from_millis(500);
const LOG_TARGET: &str = "conclave::database";
const CONFLICT_ATTEMPTS_MAX: usize = 4;
/// Precedes the mark in a role's comment.
const MARK_PREFIX: &str = "conclave-lease:";

pub(crate) struct PostgresTarget {
    pool: Pool<Servers>,
}

struct Role {
    id: u32,
    can_log_in: bool,
    mark: Option<String>,
}

impl PostgresTarget {
    pub(crate) fn new(settings: Settings, connector: Connector) -> Self {
        let limits = settings.pool_limits;
        Self {
            pool: Pool::new(Servers::new(settings, connector), limits),
        }
    }

    fn settings(&self) -> &Settings {
        &self.pool.source().settings
    }

    fn operation<'a, T>(
        &'a self,
        password: &'a str,
        operation: impl Future<Output = Result<T, Failure>> + Send + 'a,
    ) -> TargetFuture<'a, T> {
        conclave_database_driver::operation(password, &self.settings().password, operation)
    }

    async fn read(&self, sql: &str, deadline: Instant) -> Result<Vec<SimpleQueryRow>, Failure> {
        let connection = self.pool.get(deadline).await?;
        let messages =
            connect_before(deadline, connection.client.simple_query(sql).map_err(unreachable)).await?;
        connection.release();
        let rows = messages.into_iter().filter_map(|message| match message {
            SimpleQueryMessage::Row(row) => Some(row),
            _ => None,
        });
        Ok(rows.collect())
    }

    async fn find_role(&self, name: &str, deadline: Instant) -> Result<Option<Role>, Failure> {
        let sql = format!(
            "SELECT oid, rolcanlogin, pg_catalog.shobj_description(oid, 'pg_authid') FROM pg_catalog.pg_roles \
             WHERE rolname = '{}'",
            checked_name(name)?
        );
        let rows = self.read(&sql, deadline).await?;
        let Some(row) = rows.first() else { return Ok(None) };
        let id = column(row, 0).and_then(|id| id.parse().ok());
        Ok(Some(Role {
            id: id.ok_or_else(|| Failure::Unreachable("the server returned a role without an ID".into()))?,
            can_log_in: column(row, 1) != Some("f"),
            mark: column(row, 2).and_then(mark_in).map(str::to_owned),
        }))
    }

    async fn commit(&self, mut script: Script, deadline: Instant) -> Result<(), Failure> {
        let mut connection = self.pool.get(deadline).await?;
        let server_deadline = deadline.checked_sub(RESPONSE_MARGIN).unwrap_or(deadline);
        let mut attempts = 0;
        loop {
            attempts += 1;
            let timeout = server_deadline.saturating_duration_since(Instant::now());
            let mut sql = script.to_sql(timeout, connection.server_time_s(server_deadline));
            let Err(error) = finish_before(deadline, connection.run(&mut sql).map(Ok)).await? else {
                connection.release();
                return Ok(());
            };
            let Some(code) = statement_error(&error).map(|error| error.code().clone()) else {
                return Err(Failure::OutcomeUnknown(describe(&error)));
            };
            match code {
                // "tuple concurrently updated" has no code of its own.
                SqlState::T_R_DEADLOCK_DETECTED
                | SqlState::T_R_SERIALIZATION_FAILURE
                | SqlState::INTERNAL_ERROR
                    if attempts < CONFLICT_ATTEMPTS_MAX =>
                {
                    script.lock_from_start();
                }
                // A new connection finds the new primary, and reads the server's clock again.
                SqlState::READ_ONLY_SQL_TRANSACTION | SqlState::QUERY_CANCELED => {
                    return Err(unreachable(error));
                }
                _ => {
                    connection.release();
                    return Err(Failure::Rejected(format!(
                        "the database rejected a statement: {}",
                        describe(&error)
                    )));
                }
            }
        }
    }

    /// Commits a change that requires the role to exist, or not to, and recognizes a failure for that reason.
    async fn commit_expecting(
        &self,
        name: &str,
        must_exist: bool,
        script: Script,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let result = self.commit(script, deadline).await;
        if !matches!(result, Err(Failure::Rejected(_))) {
            return result;
        }
        match self.find_role(name, deadline).await {
            Ok(None) if must_exist => Err(Failure::NoAccount),
            Ok(Some(_)) if !must_exist => Err(Failure::AlreadyExists),
            _ => result,
        }
    }

    /// The value of `{{password}}`.
    async fn password_text(&self, password: &str) -> Result<Zeroizing<String>, Failure> {
        statements::check_password(password)?;
        let password = Zeroizing::new(password.to_owned());
        if !self.settings().hashes_passwords {
            return Ok(password);
        }
        let hashing = move || Zeroizing::new(postgres_protocol::password::scram_sha_256(password.as_bytes()));
        let hash = tokio::task::spawn_blocking(hashing).await;
        hash.map_err(|_| Failure::Rejected("the password could not be hashed".into()))
    }

    async fn create_role(&self, account: NewAccount<'_>) -> Result<(), Failure> {
        let deadline = Instant::now() + account.timeout;
        let password = self.password_text(account.password).await?;
        let values = StatementValues {
            name: account.name,
            password: Some(&password),
            expires_at_s: Some(account.expires_at_s),
        };
        let script = Script::for_role(account.name)?
            .block(script::REQUIRE_ABSENT)
            .statements(
                &script::parse(StatementKind::Creation, account.statements)?,
                values,
            )?
            .setting("mark", &format!("{MARK_PREFIX}{}", account.mark.as_str()))
            .block(script::MARK);
        let result = self.commit_expecting(account.name, false, script, deadline).await;
        result.map_err(|failure| failure.redacted(&password, ""))
    }

    async fn alter_role(
        &self,
        kind: StatementKind,
        entries: &[String],
        values: StatementValues<'_>,
    ) -> Result<(), Failure> {
        let script = Script::for_role(values.name)?.block(script::REQUIRE_PRESENT);
        let script = script.statements(&script::parse(kind, entries)?, values)?;
        self.commit_expecting(values.name, true, script, default_deadline())
            .await
    }

    async fn remove_role(&self, removal: Removal<'_>) -> Result<RemovalOutcome, Failure> {
        let (name, deadline) = (removal.name, default_deadline());
        let Some(role) = self.find_role(name, deadline).await? else {
            return Ok(RemovalOutcome::Absent);
        };
        if name == self.username() || !removal.creation.covers(role.mark.as_deref()) {
            return Ok(RemovalOutcome::Foreign);
        }
        let new_script =
            || Script::for_role(name).map(|script| script.setting("role_id", &role.id.to_string()));
        let steps = async {
            // Committed separately, so that the credential is useless even if the role cannot be dropped.
            if role.can_log_in {
                self.commit_expecting(name, true, new_script()?.block(script::DISABLE_LOGIN), deadline)
                    .await?;
            }
            self.commit(new_script()?.block(script::CLOSE_CONNECTIONS), deadline)
                .await?;
            let statements = script::parse(StatementKind::Revocation, removal.statements)?;
            let values = StatementValues {
                name,
                password: None,
                expires_at_s: None,
            };
            let script = if statements.is_empty() {
                new_script()?.block(script::DROP_ROLE)
            } else {
                new_script()?.statements(&statements, values)?
            };
            self.commit_expecting(name, true, script, deadline).await
        };
        match steps.await {
            // Another node may have been faster.
            Ok(()) | Err(Failure::NoAccount) => {}
            Err(failure) => return Err(failure),
        }
        let sql = format!(
            "SELECT (SELECT rolcanlogin FROM pg_catalog.pg_roles WHERE oid = {id}), \
             EXISTS (SELECT FROM pg_catalog.pg_stat_activity WHERE usesysid = {id})",
            id = role.id
        );
        let rows = self.read(&sql, deadline).await?;
        let row = rows
            .first()
            .ok_or_else(|| Failure::Unreachable("the server returned no row".into()))?;
        if column(row, 1) == Some("t") {
            // A login can have been under way when it was disabled.
            self.commit(new_script()?.block(script::CLOSE_CONNECTIONS), deadline)
                .await?;
            if self
                .read(&sql, deadline)
                .await?
                .iter()
                .any(|row| column(row, 1) == Some("t"))
            {
                tracing::warn!(target: LOG_TARGET,
                    "a revoked PostgreSQL user still has connections; grant pg_signal_backend to close them"
                );
            }
        }
        match column(row, 0) {
            None => Ok(RemovalOutcome::Removed),
            Some("f") => Ok(RemovalOutcome::Disabled),
            Some(_) => Err(Failure::Rejected(
                "the role can still log in after the revocation statements".into(),
            )),
        }
    }
}

impl Target for PostgresTarget {
    fn username(&self) -> &str {
        &self.settings().summary.username
    }

    fn verify(&self) -> TargetFuture<'_, ()> {
        self.operation(
            "",
            connect_before(default_deadline(), self.pool.source().connect().map_ok(drop)),
        )
    }

    fn missing_disconnect_privileges(&self) -> TargetFuture<'_, Vec<&'static str>> {
        // With CREATEROLE, the user can become a role that it has created, and close that role's connections.
        let sql = "SELECT 1 FROM pg_catalog.pg_roles WHERE rolname = CURRENT_USER \
                   AND NOT rolcreaterole AND NOT pg_catalog.pg_has_role('pg_signal_backend', 'USAGE')";
        self.operation("", async {
            let rows = self.read(sql, default_deadline()).await?;
            Ok(Vec::from_iter(rows.first().map(|_| "pg_signal_backend")))
        })
    }

    fn server_run(&self) -> TargetFuture<'_, String> {
        let sql = "SELECT pg_catalog.concat_ws(' ', EXTRACT(epoch FROM pg_catalog.pg_postmaster_start_time()), \
                   pg_catalog.inet_server_addr(), pg_catalog.inet_server_port())";
        self.operation("", async {
            let rows = self.read(sql, default_deadline()).await?;
            Ok(rows.iter().filter_map(|row| column(row, 0)).collect())
        })
    }

    fn exists<'a>(&'a self, name: &'a str) -> TargetFuture<'a, bool> {
        self.operation(
            "",
            self.find_role(name, default_deadline())
                .map_ok(|role| role.is_some()),
        )
    }

    fn create<'a>(&'a self, account: NewAccount<'a>) -> TargetFuture<'a, ()> {
        self.operation(account.password, self.create_role(account))
    }

    fn extend<'a>(&'a self, extension: Extension<'a>) -> TargetFuture<'a, ()> {
        let values = StatementValues {
            name: extension.name,
            password: None,
            expires_at_s: Some(extension.expires_at_s),
        };
        self.operation(
            "",
            self.alter_role(StatementKind::Renewal, extension.statements, values),
        )
    }

    fn undo<'a>(&'a self, removal: Removal<'a>) -> TargetFuture<'a, RemovalOutcome> {
        self.operation("", self.remove_role(removal))
    }

    fn set_password<'a>(&'a self, change: PasswordChange<'a>) -> TargetFuture<'a, ()> {
        self.operation(change.password, async move {
            let password = self.password_text(change.password).await?;
            let values = StatementValues {
                name: change.name,
                password: Some(&password),
                expires_at_s: None,
            };
            let result = self
                .alter_role(StatementKind::Rotation, change.statements, values)
                .await;
            result.map_err(|failure| failure.redacted(&password, ""))
        })
    }

    fn accepts<'a>(&'a self, name: &'a str, password: &'a str) -> TargetFuture<'a, bool> {
        self.operation(password, async move {
            let (deadline, mut primary) = (default_deadline(), None);
            if self.settings().hosts.has_several()
                && let Ok(connection) = self.pool.get(deadline - OPERATION_TIMEOUT / 2).await
            {
                primary = Some(connection.host.clone());
                connection.release();
            }
            connect_before(
                deadline,
                self.pool.source().accepts(primary.as_ref(), name, password),
            )
            .await
        })
    }

    fn accounts<'a>(&'a self, prefix: &'a str) -> TargetFuture<'a, Vec<ListedAccount>> {
        self.operation("", async move {
            let prefix = if prefix.is_empty() {
                prefix
            } else {
                checked_name(prefix)?
            };
            let sql = format!(
                "SELECT rolname, description FROM pg_catalog.pg_roles LEFT JOIN pg_catalog.pg_shdescription \
                 ON objoid = oid AND classoid = 'pg_catalog.pg_authid'::regclass \
                 WHERE pg_catalog.starts_with(rolname, '{prefix}') LIMIT {}",
                ACCOUNTS_MAX + 1
            );
            let rows = self.read(&sql, default_deadline()).await?;
            let accounts = rows.iter().map(|row| ListedAccount {
                name: column(row, 0).unwrap_or_default().to_owned(),
                is_marked: Some(column(row, 1).and_then(mark_in).is_some()),
            });
            sorted_accounts(accounts.collect())
        })
    }
}

fn mark_in(comment: &str) -> Option<&str> {
    comment
        .split_whitespace()
        .rev()
        .find_map(|word| word.strip_prefix(MARK_PREFIX))
}
