//! The secret or directory that an argument names, and its current state.

use crate::CONCURRENCY;
use clap::{Args, builder::NonEmptyStringValueParser};
use conclave_cli_connection::{
    connection::{Connection, is_invalid_token},
    location::{LocationArgs, NameKind, Resolver, printed, selected_kv_mount, selects},
};
use conclave_cli_io::{CliError, output::Format, progress::Progress};
use conclave_client::{
    Client, ClientError, Omission, OmissionReason, StoreClient,
    store::{
        DescribedState, GetSecrets, ListSecrets, NamedValue, SecretSelector, VersionDescription,
        VersionStatus,
    },
};
use conclave_env::names::directory;
use conclave_types::name::FullName;
use conclave_vault_client::Phrase;
use futures::stream::{self, StreamExt};
use std::collections::{BTreeMap, BTreeSet};

/// The most secrets, and the most bytes of their values, that a command holds for one directory.
const SECRETS_MAX: usize = 100_000;
const VALUE_BYTES_MAX: usize = 256 << 20;

/// Secrets by their names in a scope. The name of a scope's single secret is empty.
pub(crate) type Secrets = BTreeMap<String, Secret>;

pub(crate) struct Secret {
    pub(crate) info: DescribedState,
    /// Set by [`Scope::read_values`].
    value: Option<NamedValue>,
}

impl Secret {
    /// The active version, if it can be read.
    pub(crate) fn active(&self) -> Option<&VersionDescription> {
        let description = &self.info.description;
        let mut versions = description.versions.iter();
        versions.find(|version| {
            Some(version.version) == description.active && version.state == VersionStatus::Enabled
        })
    }

    /// Whether a soft deletion would change anything.
    pub(crate) fn has_undeleted_active_version(&self) -> bool {
        self.info.description.versions.iter().any(|version| {
            version.version == self.cas()
                && matches!(version.state, VersionStatus::Enabled | VersionStatus::Disabled)
        })
    }

    /// What a put's check-and-set names: the active version, even if it is deleted.
    pub(crate) fn cas(&self) -> u32 {
        self.info.description.active.unwrap_or(0)
    }

    pub(crate) fn is_read_limited(&self) -> bool {
        self.active().is_some_and(|version| version.reads_left.is_some())
    }

    pub(crate) fn value(&self) -> Option<&[u8]> {
        self.value.as_ref().map(NamedValue::bytes)
    }

    /// The number of versions that are not destroyed, in words.
    pub(crate) fn version_count(&self) -> String {
        let versions = self.info.description.versions.iter();
        match versions
            .filter(|version| version.state != VersionStatus::Destroyed)
            .count()
        {
            1 => "1 version".to_owned(),
            count => format!("{count} versions"),
        }
    }
}

/// A directory with its subdirectories, or one secret.
pub(crate) struct Scope {
    pub(crate) client: Client,
    pub(crate) store: StoreClient,
    /// The secret's name in the mount, or the directory with its trailing slash. Empty for the whole mount.
    pub(crate) path: String,
    resolver: Resolver,
    format: Format,
}

impl Scope {
    /// Text that ends in a slash names a directory.
    pub(crate) async fn locate(
        text: &str,
        options: &LocationArgs,
        connection: &Connection,
        format: Format,
    ) -> Result<Self, CliError> {
        let client = connection.client()?;
        let mut resolver = options.resolver(&client, &options.resolve(connection)?);
        let (location, path) = resolver.locate_unambiguous(text, kind_of(text)).await?;
        if path != text {
            resolver = resolver.within(&location);
        }
        resolver.warn_if_split(format).await;
        Ok(Self {
            store: client.store(&location),
            path: path.to_owned(),
            client,
            resolver,
            format,
        })
    }

    pub(crate) fn is_directory(&self) -> bool {
        kind_of(&self.path) == NameKind::Prefix
    }

    /// The name in the mount.
    pub(crate) fn name(&self, relative: &str) -> String {
        format!("{}{relative}", self.path)
    }

    /// The name as every command takes it.
    pub(crate) fn printed(&self, relative: &str) -> String {
        printed(self.store.location(), &self.name(relative))
    }

    pub(crate) async fn shares_mount(&self, other: &Self) -> bool {
        let (own, other) = (self.store.location(), other.store.location());
        own == other
            || selected_kv_mount(&self.client, own)
                .await
                .is_some_and(|mount| selects(other, &mount))
    }

    /// A token that runs out while a request waits is denied like one without permission. This tells the two apart.
    pub(crate) async fn explain_denial(&self, error: ClientError) -> ClientError {
        if matches!(error, ClientError::Denied(_))
            && let Err(ClientError::Denied(denial)) = self.client.whoami().await
            && is_invalid_token(&denial)
        {
            let message = "the token has no uses left, or is expired or revoked; this command takes several uses for each secret";
            return ClientError::Denied(message.to_owned());
        }
        error
    }

    /// Whether its mount is known to be KV v1, where a deletion is final.
    pub(crate) async fn lacks_versions(&self) -> bool {
        let mount = selected_kv_mount(&self.client, self.store.location()).await;
        mount.is_some_and(|mount| mount.kv_version == Some(1) && !mount.is_default)
    }

    /// Describes all secrets. A directory that is only partly visible is an error, because the command would miss some.
    pub(crate) async fn describe_all(&self) -> Result<Secrets, CliError> {
        if !self.is_directory() {
            return self.describe(vec![String::new()]).await;
        }
        let listing = match self.store.listing(&self.path).await {
            Ok(listing) => listing,
            Err(error) => return Err(self.explain(error).await),
        };
        let omissions = Omission::in_listing(&self.path, &listing);
        if let Some(omission) = omissions
            .iter()
            .find(|omission| omission.reason == OmissionReason::ListDenied)
        {
            let error = ClientError::Denied(format!("nothing was done, because of {omission}"));
            return Err(self.explain(error).await);
        }
        let names = listing
            .secrets
            .iter()
            .filter_map(|secret| secret.name.strip_prefix(&self.path));
        self.describe(names.map(str::to_owned).collect()).await
    }

    /// Describes those of these secrets that exist.
    pub(crate) async fn describe(&self, names: Vec<String>) -> Result<Secrets, CliError> {
        let total = names.len();
        if total > SECRETS_MAX {
            return Err(self.too_large(&format!("{SECRETS_MAX} secrets")));
        }
        let progress = Progress::start(self.format, format!("reading {}", self.printed("")));
        let lookups = names.into_iter().map(|relative| async move {
            let info = self.store.info_with_state(&self.name(&relative)).await;
            (relative, info)
        });
        let mut lookups = stream::iter(lookups).buffer_unordered(CONCURRENCY).enumerate();
        let mut secrets = Secrets::new();
        while let Some((position, (relative, info))) = lookups.next().await {
            match info {
                Ok(info) => drop(secrets.insert(relative, Secret { info, value: None })),
                Err(ClientError::NotFound(message)) if !Phrase::NoKvMount.is_in(&message) => {}
                Err(error) => return Err(self.explain(error).await),
            }
            progress.set_position(position as u64 + 1, total as u64);
        }
        Ok(secrets)
    }

    /// Checks the names that a command may create here, and describes those that exist.
    pub(crate) async fn describe_destinations(&self, names: Vec<String>) -> Result<Secrets, CliError> {
        let full_names: Vec<String> = names.iter().map(|relative| self.name(relative)).collect();
        for name in &full_names {
            let check = FullName::setec(name.as_str()).and_then(|name| name.check_new());
            check.map_err(|error| CliError::Invalid(format!("{name:?}: {error}")))?;
        }
        // One listing spares a lookup of each missing name. Check-and-set protects a secret that it does not show.
        let mut names = names;
        if names.len() > CONCURRENCY
            && let Ok(listing) = self.store.listing(&self.path).await
            && !listing.is_list_denied
            && listing.denied_directories.is_empty()
        {
            let listed: BTreeSet<String> = listing.secrets.into_iter().map(|secret| secret.name).collect();
            names.retain(|relative| listed.contains(&self.name(relative)));
        }
        let secrets = self.describe(names).await?;
        // A directory that exists keeps its meaning.
        if secrets.is_empty() && !self.has_below(&self.path).await {
            let full_names = full_names.iter().map(String::as_str).collect();
            self.resolver.check_new_names(&self.path, &full_names).await?;
            if let Some(hint) = self.resolver.hint(&self.path).await {
                self.format.warn(&hint);
            }
        }
        Ok(secrets)
    }

    /// Reads the active values, except those with a read limit, of which that would spend a read.
    pub(crate) async fn read_values<'s>(
        &self,
        secrets: impl Iterator<Item = (&'s String, &'s mut Secret)>,
    ) -> Result<(), CliError> {
        let readable = secrets.filter(|(_, secret)| secret.active().is_some() && !secret.is_read_limited());
        let (mut readable, mut bytes): (Vec<_>, usize) = (readable.collect(), 0);
        for batch in readable.chunks_mut(GetSecrets::SECRETS_MAX) {
            let selectors = batch
                .iter()
                .map(|(relative, _)| SecretSelector::new(&self.name(relative), None));
            let values = self.store.get_many(&selectors.collect::<Vec<_>>()).await?;
            for ((relative, secret), value) in batch.iter_mut().zip(values) {
                if value.version != secret.cas() {
                    let name = self.printed(relative);
                    return Err(CliError::Invalid(format!(
                        "nothing was done, because {name:?} changed while it was read"
                    )));
                }
                bytes += value.bytes().len();
                secret.value = Some(value);
            }
            if bytes > VALUE_BYTES_MAX {
                return Err(self.too_large(&format!("{} MiB of values", VALUE_BYTES_MAX >> 20)));
            }
        }
        Ok(())
    }

    /// Whether this names one secret, and a directory has the same name.
    pub(crate) async fn lacks_slash(&self) -> bool {
        !self.is_directory() && self.has_below(&directory(&self.path)).await
    }

    async fn has_below(&self, prefix: &str) -> bool {
        let mut request = ListSecrets::default();
        (request.location, request.prefix, request.limit) =
            (self.store.location().clone(), prefix.to_owned(), Some(1));
        self.client
            .list_secrets(&request)
            .await
            .is_ok_and(|page| !page.secrets.is_empty())
    }

    /// Whether the name looks like Vault's path into a mount, where secrets may exist although this scope has none.
    pub(crate) async fn is_ambiguous(&self) -> bool {
        self.resolver.hint(&self.path).await.is_some()
    }

    /// The error for a scope without secrets.
    pub(crate) async fn missing(&self) -> CliError {
        let name = self.printed("");
        let message = if self.is_directory() {
            format!("there is no secret below {name:?}")
        } else if self.lacks_slash().await {
            format!("no such secret: {name:?}; for the directory, end the name with a slash")
        } else {
            format!("no such secret: {name:?}")
        };
        self.explain(ClientError::NotFound(message)).await
    }

    async fn explain(&self, error: ClientError) -> CliError {
        self.resolver
            .explain(&self.path, kind_of(&self.path), error)
            .await
            .into()
    }

    fn too_large(&self, limit: &str) -> CliError {
        CliError::Invalid(format!(
            "{:?} has more than {limit}; work on its subdirectories",
            self.printed("")
        ))
    }
}

fn kind_of(path: &str) -> NameKind {
    if path.is_empty() || path.ends_with('/') {
        NameKind::Prefix
    } else {
        NameKind::Secret
    }
}

// The arguments of the commands that take two names. No doc comment: clap would make it their description.
#[derive(Args, Debug)]
pub(crate) struct ScopePair {
    /// A secret, or a directory with its trailing slash: NAME, or MOUNT//NAME
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    source: String,
    /// The other secret or directory. For one secret, a trailing slash means the same name in that directory
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    destination: String,
    #[command(flatten)]
    location: LocationArgs,
    #[command(flatten)]
    connection: Connection,
}

impl ScopePair {
    /// Returns two directories, or two secrets.
    pub(crate) async fn locate(&self, format: Format) -> Result<(Scope, Scope), CliError> {
        let source = Scope::locate(&self.source, &self.location, &self.connection, format).await?;
        let destination = match (source.is_directory(), self.destination.ends_with('/')) {
            (true, _) => directory(&self.destination),
            (false, true) => format!(
                "{}{}",
                self.destination,
                source.path.rsplit('/').next().unwrap_or_default()
            ),
            (false, false) => self.destination.clone(),
        };
        let destination = Scope::locate(&destination, &self.location, &self.connection, format).await?;
        Ok((source, destination))
    }

    /// Also describes the source's secrets, and those at their new names.
    pub(crate) async fn describe_transfer(&self, format: Format) -> Result<[(Scope, Secrets); 2], CliError> {
        let (source, destination) = self.locate(format).await?;
        let secrets = source.describe_all().await?;
        if secrets.is_empty() {
            return Err(source.missing().await);
        }
        let is_in_source = |relative: &String| match source.is_directory() {
            true => destination.name(relative).starts_with(&source.path),
            false => destination.path == source.path,
        };
        // A second run would take the results of the first for sources.
        if secrets.keys().any(is_in_source) && source.shares_mount(&destination).await {
            return Err(CliError::Invalid(
                "the destination is the source, or inside it".to_owned(),
            ));
        }
        let existing = destination
            .describe_destinations(secrets.keys().cloned().collect())
            .await?;
        Ok([(source, secrets), (destination, existing)])
    }
}
