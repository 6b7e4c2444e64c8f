//! The options that give access to teams and applications, and `--revoke`. One secret is handled as an entry whose prefix has
//! no final slash.

mod missing_mounts;
mod policies;
mod repair;

pub(crate) use missing_mounts::Setup;
pub(crate) use policies::UpdatedSetup;
pub(crate) use repair::Repair;

use crate::removal::OnAbsent;
use clap::{ArgGroup, Args, builder::NonEmptyStringValueParser};
use conclave_cli_connection::{
    location::{self, selects, shell_word},
    vault::VaultSession,
};
use conclave_cli_io::CliError;
use conclave_client::{store::Location, views::MountDescription};
use conclave_proto::{
    kinds::EngineKind,
    mount_query::MountQuery,
    printed_name,
    tasks::{Access, AccessLevel, Grant, as_directory},
    views::DEFAULT_ACCESSOR,
};

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
pub(crate) struct AccessArgs {
    /// Allow listing and reading the secrets in this directory and below it; "/" is the whole mount, and MOUNT//PREFIX is in
    /// another mount. Can be repeated
    #[arg(long, value_name = "PREFIX")]
    read: Vec<String>,
    /// Also allow creating, changing and destroying them. Can be repeated
    #[arg(long, value_name = "PREFIX")]
    write: Vec<String>,
    /// Allow reading one secret. Can be repeated
    #[arg(long, value_name = "NAME")]
    read_secret: Vec<String>,
    /// Also allow changing and destroying it. Can be repeated
    #[arg(long, value_name = "NAME")]
    write_secret: Vec<String>,
    /// Allow one operation of a key or role. Can be repeated
    ///
    /// For example transit/encrypt/KEY, ssh/sign/ROLE, pki/issue/ROLE, database/creds/ROLE, aws/sts/ROLE or
    /// identity/oidc/token/ROLE.
    #[arg(long = "use", value_name = "PATH")]
    uses: Vec<String>,
    /// Allow reading the audit log and its reports
    #[arg(long)]
    auditor: bool,
    /// Give it this policy too. Can be repeated
    ///
    /// Changing an application's policies revokes its tokens.
    #[arg(long, value_name = "NAME")]
    policy: Vec<String>,
    /// The mount of these prefixes and secrets. Default: the default mount, secret/
    #[arg(long, value_name = "PATH", value_parser = NonEmptyStringValueParser::new())]
    mount: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct AccessChange {
    #[command(flatten)]
    grants: AccessArgs,
    /// Take away a prefix, or any line of its access as `show` prints it. Can be repeated
    #[arg(long, value_name = "ACCESS")]
    pub(crate) revoke: Vec<String>,
    /// Confirm its access to the mounts that are at its paths now, even replaced ones
    #[arg(long)]
    pub(crate) accept_mounts: bool,
}

/// Prints and reads the prefixes of one namespace.
pub(crate) struct PrefixNames {
    namespace: String,
    default_mount: String,
    /// The routes that give a role's credentials in the mounts that the caller sees, from the root namespace: `pki/issue`.
    credential_routes: Vec<String>,
    /// The node runs 0.4, which has no grants, and ignores a read prefix inside a write prefix.
    pub(crate) is_old_node: bool,
}

/// The `access` and the `grants` of a request.
pub(crate) type RequestedAccess = (Vec<Access>, Option<Vec<Grant>>);

impl AccessArgs {
    /// The options of which `create` needs one.
    pub(crate) fn required() -> ArgGroup {
        let options = [
            "read",
            "write",
            "read_secret",
            "write_secret",
            "uses",
            "auditor",
            "policy",
        ];
        ArgGroup::new("prefixes")
            .args(options)
            .required(true)
            .multiple(true)
    }

    pub(crate) fn entries(&self, names: &PrefixNames) -> Result<RequestedAccess, CliError> {
        let (prefixes, grants) = (self.prefixes(names)?, self.grants(names)?);
        let directories: Vec<Access> = prefixes.iter().map(|entry| names.directory(entry)).collect();
        names.require_narrowing(&directories, &[])?;
        Ok((prefixes, (!grants.is_empty()).then_some(grants)))
    }

    fn grants(&self, names: &PrefixNames) -> Result<Vec<Grant>, CliError> {
        let mut grants = Vec::from_iter(self.auditor.then_some(Grant::Auditor {}));
        for (texts, level) in [
            (&self.read_secret, AccessLevel::Read),
            (&self.write_secret, AccessLevel::Write),
        ] {
            for text in texts {
                grants.push(Grant::secret(self.entry(names, text, level)?));
            }
        }
        // A lost `--mount` would give the key of that name in another mount.
        if self.mount.is_some() && !self.uses.is_empty() {
            return Err(CliError::Usage(
                "--use takes a path with its mount, so it excludes --mount; name prefixes as MOUNT//PREFIX"
                    .into(),
            ));
        }
        grants.extend(self.uses.iter().map(|path| Grant::Use { path: path.clone() }));
        grants.extend(self.policy.iter().map(|name| Grant::Policy {
            name: name.to_lowercase(),
        }));
        match grants.first() {
            Some(_) if names.is_old_node => Err(CliError::Invalid(
                "this node can give only --read and --write; upgrade the cluster first".into(),
            )),
            _ => Ok(grants),
        }
    }

    /// The prefixes as they were typed, so that the node can tell if a secret was meant. It also fills in the default mount.
    fn prefixes(&self, names: &PrefixNames) -> Result<Vec<Access>, CliError> {
        let reads = self.read.iter().map(|text| (text, AccessLevel::Read));
        let writes = self.write.iter().map(|text| (text, AccessLevel::Write));
        let grant = |(text, level): (&String, AccessLevel)| {
            let entry = self.entry(names, text, level)?;
            // `payments/$STAGE/` with an unset variable must not grant a whole mount.
            if entry.prefix == "/" && text != "/" && self.mount.is_none() {
                return Err(CliError::Invalid(format!(
                    "{text} is a whole mount; to confirm that, add `--mount {}`",
                    shell_word(&entry.mount)
                )));
            }
            Ok(entry)
        };
        reads.chain(writes).map(grant).collect()
    }

    /// No prefix contains `//`, so the printed form has only one meaning.
    fn entry(&self, names: &PrefixNames, text: &str, level: AccessLevel) -> Result<Access, CliError> {
        let option = self
            .mount
            .as_deref()
            .map(|mount| format!("{}/", mount.trim_matches('/')));
        let Some((path, prefix)) = printed_name::split(text) else {
            return Ok(Access {
                mount: option.unwrap_or_default(),
                prefix: text.to_owned(),
                level,
            });
        };
        let Some(mount) = path
            .strip_prefix(&as_directory(&names.namespace))
            .map(as_directory)
        else {
            return Err(CliError::Invalid(format!(
                "{text} is not in the namespace {}: before `//` comes the mount's path from the root namespace",
                names.namespace
            )));
        };
        if option.is_some_and(|option| option != mount) {
            return Err(CliError::Invalid(format!(
                "{text} names another mount than --mount"
            )));
        }
        let prefix = if prefix.is_empty() {
            "/".to_owned()
        } else {
            prefix.to_owned()
        };
        Ok(Access { mount, prefix, level })
    }
}

impl AccessChange {
    /// The access after this change. A prefix that is named again gets the new level.
    pub(crate) fn apply(
        &self,
        session: &VaultSession,
        names: &PrefixNames,
        old_access: &[Access],
        old_grants: &[Grant],
        on_absent: OnAbsent,
    ) -> Result<RequestedAccess, CliError> {
        if self.accept_mounts && names.is_old_node {
            return Err(CliError::Invalid(
                "this node does not support --accept-mounts; upgrade the cluster first".into(),
            ));
        }
        let (new_entries, new_grants) = (self.grants.prefixes(names)?, self.grants.grants(names)?);
        let mut granted: Vec<Access> = new_entries.iter().map(|entry| names.directory(entry)).collect();
        granted.extend(
            new_grants
                .iter()
                .filter_map(Grant::as_entry)
                .map(|entry| names.with_mount(&entry)),
        );
        let (mut old, mut grants) = (old_access.to_vec(), old_grants.to_vec());
        old.extend(old_grants.iter().filter_map(Grant::as_entry));
        let is_revoked = |grant: &Grant| self.revoke.contains(&names.describe_grant(grant));
        if let Some(grant) = new_grants.iter().find(|grant| is_revoked(grant)) {
            return Err(CliError::Usage(format!(
                "{} is both revoked and granted",
                names.describe_grant(grant)
            )));
        }
        grants.retain(|grant| grant.as_entry().is_none() && !is_revoked(grant));
        let (mut revoked, mut absent) = (Vec::new(), Vec::new());
        for text in &self.revoke {
            if old_grants
                .iter()
                .any(|grant| grant.as_entry().is_none() && names.describe_grant(grant) == *text)
            {
                continue;
            }
            match self.find(names, &old, text)? {
                Some(entry) if on_absent != OnAbsent::SucceedIfRepeated && granted.contains(entry) => {
                    return Err(CliError::Usage(format!("{text} is both revoked and granted")));
                }
                Some(entry) => revoked.push(entry),
                None => absent.push(text),
            }
        }
        // What the command grants again remains on purpose, so only the others are checked.
        let mut others = old.clone();
        others.retain(|entry| {
            !revoked
                .iter()
                .copied()
                .chain(&granted)
                .any(|named| is_same(named, entry))
        });
        names.require_narrowing(&granted, &others)?;
        for entry in revoked
            .iter()
            .filter(|entry| !granted.iter().any(|new| is_same(new, entry)))
        {
            let outers = others.iter().chain(&granted).filter(|outer| covers(outer, entry));
            let deciding =
                outers.max_by_key(|outer| (names.is_old_node.then_some(outer.level), outer.prefix.len()));
            if let Some(outer) = deciding.filter(|outer| outer.level >= entry.level && others.contains(outer))
            {
                return Err(CliError::Invalid(format!(
                    "{} would remain through {}; nothing was changed. Add `--revoke {2}` to take that away too, or `--{3} {2}` to keep it",
                    names.describe(entry),
                    names.describe(outer),
                    shell_word(&names.print(outer)),
                    outer.level.as_str()
                )));
            }
        }
        // 0.4 printed full paths, so in its spelling one that is also a granted prefix can mean either.
        for text in self.revoke.iter().filter(|text| !absent.contains(text)) {
            if on_absent == OnAbsent::SucceedIfRepeated
                && self.grants.mount.is_none()
                && let Some(other) = others.iter().find(|entry| full_path(entry) == as_directory(text))
            {
                return Err(CliError::Invalid(format!(
                    "{text:?} is a prefix, and also the full path of {}; nothing was changed. Name the mount with --mount",
                    names.describe(other)
                )));
            }
        }
        for text in absent {
            Self::require_no_grant(names, &others, &grants, text)?;
            self.require_no_access(session, names, &others, text, on_absent)?;
            let may_be_repeated =
                text == "/" || !(text.is_empty() || text.starts_with('/') || text.contains(['*', '+']));
            let message = format!(
                "{text:?} is not one of its prefixes ({})",
                names.describe_all(old_access, old_grants).join(", ")
            );
            on_absent.report(session, &message, may_be_repeated)?;
        }
        for other in &others {
            for entry in revoked
                .iter()
                .filter(|entry| covers(other, entry) || covers(entry, other))
            {
                session.warn(&format!(
                    "{} is revoked, but {} remains",
                    names.describe(entry),
                    names.describe(other)
                ));
            }
        }
        let (prefixes, secrets): (Vec<Access>, Vec<Access>) =
            others.into_iter().partition(|entry| entry.prefix.ends_with('/'));
        grants.extend(secrets.into_iter().map(Grant::secret).chain(new_grants));
        let has_grants = !(grants.is_empty() && old_grants.is_empty());
        Ok(([prefixes, new_entries].concat(), has_grants.then_some(grants)))
    }

    /// The entry that a `--revoke` names. Vault's path is not accepted: it is also a valid prefix, so repeating
    /// the command could revoke a second entry.
    fn find<'a>(
        &self,
        names: &PrefixNames,
        access: &'a [Access],
        text: &str,
    ) -> Result<Option<&'a Access>, CliError> {
        // The node stores `--use database/creds/ROLE` as a prefix.
        let used_path = text.strip_prefix("use ").map(as_directory);
        let is_named =
            |entry: &&Access| names.describe_as_stored(entry) == text || used_path == Some(full_path(entry));
        let entry = access.iter().find(is_named);
        if entry.is_some() || (without_level(text).is_some() && text.contains("//")) {
            return Ok(entry);
        }
        let named = self.grants.entry(names, text, AccessLevel::Read)?;
        let named = names.directory(&named);
        Ok(access.iter().find(|entry| is_same(entry, &named)))
    }

    /// Fails if `text`, which names no entry, is an inexact spelling of one that remains.
    fn require_no_grant(
        names: &PrefixNames,
        access: &[Access],
        grants: &[Grant],
        text: &str,
    ) -> Result<(), CliError> {
        let value = |line: &str| {
            line.split_once(' ')
                .map_or(line, |(_, value)| value)
                .to_lowercase()
        };
        let lines = names.describe_all(access, grants);
        let is_meant =
            |line: &&String| value(line) == value(text) && (text.contains(' ') || !line.ends_with('/'));
        match lines.iter().find(is_meant) {
            Some(line) => Err(CliError::Invalid(format!(
                "{text:?} is not how its access is printed; nothing was changed. `--revoke {}` takes that away",
                shell_word(line)
            ))),
            None => Ok(()),
        }
    }

    /// Fails if `text`, which names no entry, can mean secrets that remain accessible.
    fn require_no_access(
        &self,
        session: &VaultSession,
        names: &PrefixNames,
        access: &[Access],
        text: &str,
        on_absent: OnAbsent,
    ) -> Result<(), CliError> {
        let name = without_level(text).unwrap_or(text);
        let named = self.grants.entry(names, name, AccessLevel::Read)?;
        let paths = [full_path(&names.directory(&named)), as_directory(name)];
        for entry in access
            .iter()
            .filter(|entry| named.mount.is_empty() || named.mount == entry.mount)
        {
            let own_path = as_directory(&full_path(entry));
            let problem = if paths.contains(&own_path) {
                "is not one of its prefixes, but the full path of"
            } else if paths.iter().any(|path| path.starts_with(&own_path)) {
                "cannot be revoked alone, because it is part of"
            } else if paths.iter().any(|path| own_path.starts_with(path)) {
                "is not one of its prefixes, but includes"
            } else if named.mount.is_empty() && as_directory(&named.prefix) == entry.prefix {
                "means the default mount, but its access is"
            } else {
                continue;
            };
            // A revocation that worked can leave any of the other cases behind.
            if on_absent == OnAbsent::SucceedIfRepeated
                && paths[1] != own_path
                && !paths[0].starts_with(&own_path)
            {
                session.warn(&format!("{} remains", names.describe(entry)));
                continue;
            }
            return Err(CliError::Invalid(format!(
                "{text:?} {problem} {}; nothing was changed. `--revoke {}` takes that away",
                names.describe(entry),
                shell_word(&names.revocation(entry))
            )));
        }
        Ok(())
    }
}

/// Whether the node runs 0.4.
pub(crate) async fn is_old_node(session: &VaultSession) -> bool {
    let result = session.client().describe_cluster().await;
    result.is_err_and(|error| error.needs_newer_node())
}

/// At least the mount that `location` selects, and the mounts at or below its namespace that issue credentials.
async fn default_and_credential_mounts(
    session: &VaultSession,
    location: &Location,
) -> Option<Vec<MountDescription>> {
    let query = MountQuery::default()
        .with_path(&location.to_string())
        .with_accessor(DEFAULT_ACCESSOR);
    let (client, namespace) = (session.client(), location.namespace.as_deref());
    let mut mounts = location::list_mounts(client, &query).await.ok()?;
    let has_credentials = |kind: EngineKind| !kind.traits().credential_routes.is_empty();
    mounts.extend(
        location::engine_mounts(client, namespace, has_credentials)
            .await
            .ok()?,
    );
    Some(mounts)
}

impl PrefixNames {
    pub(crate) async fn of(session: &VaultSession) -> Self {
        let location = Location::new(session.namespace(), None);
        let mounts = default_and_credential_mounts(session, &location).await;
        let mounts = mounts.unwrap_or_default();
        let mut credential_routes = Vec::new();
        for mount in &mounts {
            if let Some(kind) = EngineKind::parse(&mount.kind) {
                let (path, routes) = (location::full_path(mount), kind.traits().credential_routes);
                credential_routes.extend(routes.iter().map(|known| format!("{path}{}", known.route)));
            }
        }
        let mount = mounts
            .into_iter()
            .find(|mount| mount.kv_version.is_some() && selects(&location, mount));
        Self {
            namespace: session
                .namespace()
                .unwrap_or_default()
                .trim_matches('/')
                .to_owned(),
            default_mount: mount.map_or_else(|| "secret/".to_owned(), |mount| mount.path),
            credential_routes,
            is_old_node: is_old_node(session).await,
        }
    }

    pub(crate) fn print(&self, access: &Access) -> String {
        access.printed(&self.namespace, &self.default_mount)
    }

    /// For example `use pki/issue/web`, if the entry is a role, which the node stores as a prefix.
    pub(crate) fn describe_role(&self, access: &Access) -> Option<String> {
        let prefix = access.prefix.strip_suffix('/')?;
        let (route, _) = prefix.split_once('/')?;
        let route = format!("{}{}{route}", as_directory(&self.namespace), access.mount);
        let path = format!("{}{prefix}", access.mount);
        self.credential_routes
            .contains(&route)
            .then(|| self.describe_grant(&Grant::Use { path }))
    }

    /// For example `read payments/`.
    fn describe(&self, access: &Access) -> String {
        self.describe_role(access)
            .unwrap_or_else(|| self.describe_as_stored(access))
    }

    /// Unlike [`Self::describe`], it prints a role as a prefix.
    fn describe_as_stored(&self, access: &Access) -> String {
        match access.prefix.ends_with('/') {
            true => format!("{} {}", access.level.as_str(), self.print(access)),
            false => self.describe_grant(&Grant::secret(access.clone())),
        }
    }

    pub(crate) fn describe_grant(&self, grant: &Grant) -> String {
        grant.printed(&self.namespace, &self.default_mount)
    }

    pub(crate) fn describe_all(&self, access: &[Access], grants: &[Grant]) -> Vec<String> {
        let prefixes = access.iter().map(|entry| self.describe(entry));
        prefixes
            .chain(grants.iter().map(|grant| self.describe_grant(grant)))
            .collect()
    }

    /// The shortest value of `--revoke` for an entry.
    fn revocation(&self, access: &Access) -> String {
        match access.prefix.ends_with('/') {
            true => self.print(access),
            false => self.describe(access),
        }
    }

    /// Fails if the node would show a new prefix as read-only, and leave it writable.
    fn require_narrowing(&self, new: &[Access], others: &[Access]) -> Result<(), CliError> {
        for entry in new.iter().filter(|_| self.is_old_node) {
            let is_wider =
                |outer: &&Access| covers(outer, entry) && !is_same(outer, entry) && outer.level > entry.level;
            if let Some(outer) = new.iter().chain(others).find(is_wider) {
                return Err(CliError::Invalid(format!(
                    "this node would leave {} writable through {}; nothing was changed. Upgrade the cluster first",
                    self.print(entry),
                    self.describe(outer)
                )));
            }
        }
        Ok(())
    }

    /// A prefix as the node stores it.
    fn directory(&self, access: &Access) -> Access {
        Access {
            prefix: as_directory(&access.prefix),
            ..self.with_mount(access)
        }
    }

    fn with_mount(&self, access: &Access) -> Access {
        let mut access = access.clone();
        if access.mount.is_empty() {
            access.mount.clone_from(&self.default_mount);
        }
        access
    }
}

/// The prefix or secret in a line that `show` prints.
fn without_level(line: &str) -> Option<&str> {
    let (level, name) = line.split_once(' ')?;
    matches!(level, "read" | "write" | "read-secret" | "write-secret").then_some(name)
}

fn full_path(access: &Access) -> String {
    format!("{}{}", access.mount, access.prefix.trim_start_matches('/'))
}

fn is_same(access: &Access, other: &Access) -> bool {
    access.mount == other.mount && access.prefix == other.prefix
}

fn covers(outer: &Access, inner: &Access) -> bool {
    outer.mount == inner.mount
        && outer.prefix.ends_with('/')
        && full_path(inner).starts_with(&full_path(outer))
}
