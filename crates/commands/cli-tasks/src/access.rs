//! The `--read`, `--write` and `--revoke` options of teams and applications.

use clap::{Args, builder::NonEmptyStringValueParser};
use conclave_cli_connection::{
    location::{kv_mounts, selects},
    vault::VaultSession,
};
use conclave_cli_io::CliError;
use conclave_client::store::Location;
use conclave_proto::tasks::{Access, AccessLevel};

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
pub(crate) struct AccessArgs {
    /// Allow listing and reading the secrets in this directory and below it; "/" is the whole mount. Can be repeated
    #[arg(long, value_name = "PREFIX")]
    read: Vec<String>,
    /// Also allow creating, changing and destroying them. Can be repeated
    #[arg(long, value_name = "PREFIX")]
    write: Vec<String>,
    /// The mount of these prefixes. In a database or AWS mount, use --read creds/ROLE, and in a PKI mount --read issue/ROLE.
    /// Default: the default mount, secret/
    #[arg(long, value_name = "PATH", value_parser = NonEmptyStringValueParser::new())]
    mount: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct AccessChange {
    #[command(flatten)]
    grants: AccessArgs,
    /// Take away the access to this prefix. Can be repeated
    #[arg(long, value_name = "PREFIX")]
    revoke: Vec<String>,
}

impl AccessArgs {
    pub(crate) fn entries(&self) -> Vec<Access> {
        let reads = self.read.iter().map(|prefix| (prefix, AccessLevel::Read));
        let writes = self.write.iter().map(|prefix| (prefix, AccessLevel::Write));
        let entry = |(prefix, level): (&String, AccessLevel)| Access {
            mount: self.mount.clone().unwrap_or_default(),
            prefix: prefix.clone(),
            level,
        };
        reads.chain(writes).map(entry).collect()
    }
}

impl AccessChange {
    /// The access after this change. A prefix that is named again gets the new level.
    pub(crate) async fn apply(
        &self,
        session: &VaultSession,
        mut access: Vec<Access>,
    ) -> Result<Vec<Access>, CliError> {
        let mount = match &self.grants.mount {
            Some(mount) => as_directory(mount.trim_start_matches('/')),
            None => default_mount(session).await,
        };
        let is_named =
            |entry: &Access, prefix: &str| entry.mount == mount && entry.prefix == as_directory(prefix);
        let revoked: Vec<bool> = self
            .revoke
            .iter()
            .map(|prefix| access.iter().any(|entry| is_named(entry, prefix)))
            .collect();
        let new_entries = self.grants.entries();
        for prefix in self
            .revoke
            .iter()
            .chain(new_entries.iter().map(|entry| &entry.prefix))
        {
            access.retain(|entry| !is_named(entry, prefix));
        }
        let is_above = |entry: &Access, prefix: &str| {
            entry.mount == mount && as_directory(prefix).starts_with(entry.prefix.trim_start_matches('/'))
        };
        for (prefix, was_granted) in self.revoke.iter().zip(revoked) {
            match access.iter().find(|entry| is_above(entry, prefix)) {
                Some(outer) if !was_granted => {
                    return Err(CliError::Invalid(format!(
                        "{prefix} is part of {}, so it cannot be revoked alone; nothing was changed",
                        outer.prefix
                    )));
                }
                Some(outer) => session.warn(&format!("{prefix} remains accessible: {}", describe(outer))),
                None if !was_granted => session.warn(&format!("{mount}{prefix} is not one of its prefixes")),
                None => {}
            }
        }
        for prefix in &self.grants.read {
            if let Some(outer) = access
                .iter()
                .find(|entry| is_above(entry, prefix) && entry.level == AccessLevel::Write)
            {
                session.warn(&format!("{prefix} remains writable: {}", describe(outer)));
            }
        }
        Ok([access, new_entries].concat())
    }
}

/// For example `read secret/payments/`.
pub(crate) fn describe(access: &Access) -> String {
    format!(
        "{} {}{}",
        access.level.as_str(),
        access.mount,
        access.prefix.trim_start_matches('/')
    )
}

pub(crate) fn describe_all(access: &[Access]) -> Vec<String> {
    access.iter().map(describe).collect()
}

/// An empty path stays empty, so that an unset shell variable never means the whole mount.
fn as_directory(path: &str) -> String {
    if path.is_empty() || path.ends_with('/') {
        path.to_owned()
    } else {
        format!("{path}/")
    }
}

async fn default_mount(session: &VaultSession) -> String {
    let location = Location::new(session.namespace(), None);
    let mounts = kv_mounts(session.client(), &location).await;
    let mount = mounts.into_iter().find(|mount| selects(&location, mount));
    mount.map_or_else(|| "secret/".to_owned(), |mount| mount.path)
}
