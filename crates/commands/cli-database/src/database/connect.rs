//! `conclave database connection create`. A node runs it as a task.

use super::{Mount, MountArgs, connections::CONNECTION};
use clap::{Args, ValueEnum};
use conclave_cli_admin::text::namespace_option;
use conclave_cli_connection::vault::{Lookup, VaultRequest, VaultSession};
use conclave_cli_io::{CliError, output::Format, units};
use conclave_cli_tasks::{
    input_files::{read_ca, read_secret},
    report::{print_result, run_task},
};
use conclave_client::ClientError;
use conclave_proto::tasks::database::{ConnectRequest, ConnectResult, DatabaseAccess, DatabaseRole};
use conclave_vault_client::Phrase;
use serde_json::Value;
use std::{
    io::{self, IsTerminal},
    path::PathBuf,
};

/// Connect a database, and set up a read-only and a read-write role
///
/// Creates the mount if necessary, tests the connection, and issues and drops one user of each role. If any of that fails,
/// it undoes its changes. It can be repeated. It checks your permissions first, and names those that are missing.
/// It reports what the roles do not cover. For a Redis whose users are in its configuration file, add
/// ?persistence_mode=rewrite to the URL, so that a rotated password survives a restart.
#[derive(Args, Debug)]
pub(super) struct Connect {
    /// The connection's name. The roles are NAME-read-only and NAME-read-write
    name: String,
    /// postgresql://USER@HOST/DATABASE, mysql://USER@HOST/DATABASE or rediss://USER@HOST, with an administrator's name but
    /// no password. TLS is verified, unless you add ?sslmode=disable or ?tls=false, or use redis://
    url: String,
    /// Read the administrator's password from this file ("-" is standard input). Default: a hidden prompt, the first time
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// The CAs of the database's certificate. Default: those of the nodes' system
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Set up only this role. Can be repeated
    #[arg(long, value_name = "LEVEL")]
    access: Vec<Access>,
    /// Set up no role
    #[arg(long, conflicts_with_all = ["access", "schemas", "as_owner", "ttl_s", "max_ttl_s"])]
    no_roles: bool,
    /// A PostgreSQL schema that the roles cover. Can be repeated. Default: public
    #[arg(long = "schema", value_name = "NAME")]
    schemas: Vec<String>,
    /// Whether read-write users act as the PostgreSQL database's owner, as migrations need. Default: in a new role, if that is safe
    #[arg(long, value_name = "BOOL")]
    as_owner: Option<bool>,
    /// How long a user lasts without a renewal. Default: 1h
    #[arg(long = "ttl", value_name = "DURATION", value_parser = units::seconds(1..=u32::MAX.into()))]
    ttl_s: Option<u64>,
    /// How long a user lasts at most. Default: 24h
    #[arg(long = "max-ttl", value_name = "DURATION", value_parser = units::seconds(1..=u32::MAX.into()))]
    max_ttl_s: Option<u64>,
    /// Change a connection or role that exists with other settings, and replace the stored password
    #[arg(long)]
    update: bool,
    /// Show what would be written, and neither change anything nor contact the database
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    mount: MountArgs,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Access {
    ReadOnly,
    ReadWrite,
}

impl Connect {
    pub(super) async fn run(&self, format: Format) -> Result<(), CliError> {
        let user = self
            .url
            .split_once("://")
            .and_then(|(_, rest)| rest.rsplit_once('@'));
        if user.is_some_and(|(user, _)| user.contains(':')) || self.url.contains("password=") {
            return Err(CliError::Usage(
                "the URL has a password, which other users of this host can see; remove it, and use --password-file or \
                 the prompt. Nothing was sent"
                    .to_owned(),
            ));
        }
        let connect = async |session: &VaultSession| {
            let request = self.request(session).await?;
            let result: ConnectResult = run_task(session, "database/connect", &request)
                .await
                .map_err(explain_missing_tls)?;
            let paragraphs = match result.report.dry_run {
                true => Vec::new(),
                false => next_steps(&self.mount.selection().open(session), &result),
            };
            print_result(&result, &result.report, format, paragraphs)
        };
        VaultSession::run(&self.mount.scope, format, connect).await
    }

    async fn request(&self, session: &VaultSession) -> Result<ConnectRequest, CliError> {
        // The task rejects any other name with a slash.
        let name = self
            .mount
            .selection()
            .open(session)
            .own_name(CONNECTION.name, &self.name)
            .unwrap_or(&self.name);
        let ca = self.ca_file.as_deref().map(read_ca).transpose()?;
        let reads_password = self.password_file.is_some()
            || (!self.dry_run && io::stdin().is_terminal() && !self.exists(session, name).await?);
        let password =
            reads_password.then(|| read_secret(self.password_file.as_deref(), "Administrator's password"));
        let access = self.access.iter().map(|access| match access {
            Access::ReadOnly => DatabaseAccess::ReadOnly,
            Access::ReadWrite => DatabaseAccess::ReadWrite,
        });
        Ok(ConnectRequest {
            name: name.to_owned(),
            url: self.url.clone(),
            password: password.transpose()?,
            mount: Some(self.mount.mount.trim_matches('/').to_owned()),
            access: (self.no_roles || !self.access.is_empty()).then(|| access.collect()),
            schemas: self.schemas.clone(),
            as_owner: self.as_owner,
            ttl_s: self.ttl_s,
            max_ttl_s: self.max_ttl_s,
            update: self.update,
            dry_run: self.dry_run,
            ca,
        })
    }

    async fn exists(&self, session: &VaultSession, name: &str) -> Result<bool, CliError> {
        let request = VaultRequest::read(
            &self
                .mount
                .selection()
                .open(session)
                .object_route("config", name)?,
        );
        match session.look_up::<Value>(request).await {
            Ok(lookup) => Ok(matches!(lookup, Lookup::Found(_))),
            Err(error) if error.is_not_found() => Ok(false),
            Err(error) => Err(error),
        }
    }
}

/// A local database often has no TLS, and PostgreSQL's own clients then do without it.
fn explain_missing_tls(error: CliError) -> CliError {
    match error {
        CliError::Client(ClientError::Invalid(reason)) if Phrase::DatabaseWithoutTls.is_in(&reason) => {
            let advice = "To connect without TLS, add ?sslmode=disable to the URL";
            ClientError::Invalid(format!("{reason}. {advice}")).into()
        }
        error => error,
    }
}

fn next_steps(mount: &Mount<'_>, result: &ConnectResult) -> Vec<String> {
    let describe = |role: &DatabaseRole| {
        format!(
            "For {} access, create an application, or use `app update` or `team update`. Then start it with its login:\n\
             conclave app create NAME{} --mount {} --read creds/{} --approle -o secret-id\n{}",
            role.access.as_str(),
            namespace_option(mount.session),
            result.mount,
            role.name,
            role.command
        )
    };
    let rotation = mount.command(&format!("connection rotate {}", result.connection));
    let rotation = format!(
        "If a person still knows the administrator's password, and only Conclave uses that account, run `{rotation}`."
    );
    result.roles.iter().map(describe).chain([rotation]).collect()
}
