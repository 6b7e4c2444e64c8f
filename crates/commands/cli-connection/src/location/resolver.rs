//! Decides which secret a name means. A name is literal, unless it is `MOUNT//NAME` and no secret has that literal name. Vault's
//! full path is recognized, but never followed.
//!
//! Every lookup is an ordinary request of the caller, so it reveals only what they may see. None reads a value.

use super::{command_line, full_path, list_mounts};
use crate::{CliError, connection::is_invalid_token, output::Format};
use conclave_client::{
    Client, ClientError,
    store::{ListSecrets, Location},
    views::MountDescription,
};
use conclave_proto::{
    mount_query::MountQuery,
    printed_name,
    views::{DEFAULT_ACCESSOR, SPLIT_NOTICE},
};
use conclave_types::shell::shell_word;
use conclave_vault_client::Phrase;
use std::{collections::BTreeSet, sync::OnceLock};

/// After this many queries for a few mounts, a command with many names lists all mounts once.
const MOUNT_QUERIES_MAX: usize = 4;

/// Resolves the names of one command. It sends requests only when it needs them.
pub struct Resolver {
    client: Client,
    /// Where a literal name is.
    base: Location,
    /// Whether `--literal` rules out other meanings.
    is_literal: bool,
    /// Whether `--namespace` rules out the mounts outside the namespace of `base`.
    is_namespace_explicit: bool,
    /// The responses to the first queries.
    selections: Box<[OnceLock<MountSelection>; MOUNT_QUERIES_MAX]>,
    /// All KV mounts that the caller sees.
    all_mounts: OnceLock<Vec<MountDescription>>,
    credential: OnceLock<CredentialKind>,
}

/// A query, and the KV mounts in its response.
struct MountSelection {
    query: MountQuery,
    mounts: Vec<MountDescription>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum CredentialKind {
    /// A certificate or a tailnet address.
    Connection,
    Token,
    /// A token with a use limit.
    LimitedToken,
}

/// Whether a name is that of one secret, or the start of several.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum NameKind {
    Secret,
    Prefix,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Presence {
    Exists,
    Missing,
    /// The caller may do nothing with the name.
    Forbidden,
    /// The caller may use the name, but cannot look it up.
    Unknown,
}

/// A name read as a mount and a name in it.
struct PathMeaning<'a> {
    mount: &'a MountDescription,
    name: &'a str,
}

impl Resolver {
    /// `base` is the mount of literal names.
    pub fn new(client: Client, base: Location, is_literal: bool) -> Self {
        Self {
            client,
            is_literal,
            is_namespace_explicit: false,
            base,
            selections: Box::default(),
            all_mounts: OnceLock::new(),
            credential: OnceLock::new(),
        }
    }

    /// Sets whether the namespace is from `--namespace`, and not from a context or a project.
    pub fn with_explicit_namespace(mut self, is_explicit: bool) -> Self {
        self.is_namespace_explicit = is_explicit;
        self
    }

    /// The mount that `text` means, and the name in it. Only a name with `//` costs requests.
    pub async fn locate<'t>(&self, text: &'t str, kind: NameKind) -> Result<(Location, &'t str), CliError> {
        let literal = (self.base.clone(), text);
        let Some((location, name)) = self.printed_meaning(text).await? else {
            return Ok(literal);
        };
        let presence = self.presence(&self.base, text, kind).await?;
        if presence != Presence::Exists {
            self.check_namespace(text, &location, name).await?;
        }
        match presence {
            Presence::Exists => Ok(literal),
            Presence::Missing | Presence::Forbidden => Ok((location, name)),
            Presence::Unknown => Err(CliError::Invalid(format!(
                "nothing was done, because this credential cannot check whether a secret is literally named {text:?}.{}",
                self.both_commands(text, &location, name, &self.missing_options(&location))
            ))),
        }
    }

    /// Like [`Self::locate`], but fails if a literal name hides a mount.
    pub async fn locate_unambiguous<'t>(
        &self,
        text: &'t str,
        kind: NameKind,
    ) -> Result<(Location, &'t str), CliError> {
        let (location, name) = self.locate(text, kind).await?;
        if name == text
            && let Some(ambiguity) = self.ambiguity(text).await?
        {
            return Err(CliError::Invalid(format!(
                "nothing was done, because {ambiguity}"
            )));
        }
        Ok((location, name))
    }

    /// Like [`Self::locate`], but warns if a literal name hides a mount. It is for the commands that took every name literally
    /// in 0.4, whose scripts must keep working. The warning costs no request.
    pub async fn locate_and_warn<'t>(
        &self,
        text: &'t str,
        kind: NameKind,
        format: Format,
    ) -> Result<(Location, &'t str), CliError> {
        let (location, name) = self.locate(text, kind).await?;
        if name == text {
            self.warn_if_ambiguous(text, format).await;
        }
        Ok((location, name))
    }

    /// For a name that [`Self::locate`] took literally: warns if it hides a mount.
    pub async fn warn_if_ambiguous(&self, text: &str, format: Format) {
        if let Ok(Some(ambiguity)) = self.ambiguity(text).await {
            format.warn(&format!("the name is taken literally, but {ambiguity}"));
        }
    }

    /// For a name that [`Self::locate`] took literally: a clause that says how to select each meaning, if it has two.
    async fn ambiguity(&self, text: &str) -> Result<Option<String>, ClientError> {
        let Some((location, name)) = self.printed_meaning(text).await? else {
            return Ok(None);
        };
        let options: Vec<_> = self.options_for(&location).into_iter().map(shell_word).collect();
        let name = match name {
            "" => "no name or prefix".to_owned(),
            name => format!("{name:?}"),
        };
        Ok(Some(format!(
            "{text:?} has two meanings. For the literal name, add --literal; for the mount {location}, use `{}` with {name}",
            options.join(" ")
        )))
    }

    /// `text` read as `MOUNT//NAME`, if the caller sees that mount and the options allow it.
    async fn printed_meaning<'t>(&self, text: &'t str) -> Result<Option<(Location, &'t str)>, ClientError> {
        let Some((path, name)) = printed_name::split(text).filter(|_| self.may_have_mount(text)) else {
            return Ok(None);
        };
        let accessor = path.rsplit('/').next().unwrap_or(path);
        // A lookup of the literal name follows, which may need the default mount.
        let query = self
            .query_for(text)
            .with_accessor(accessor)
            .with_accessor(DEFAULT_ACCESSOR);
        let location = match printed_mount(self.mounts(query).await?, path) {
            Some(mount) => location_of(mount),
            None if text.starts_with(Location::YAML_STORE) => Location::new(None, Some(Location::YAML_STORE)),
            None => return Ok(None),
        };
        let is_allowed = self.base.mount.is_none() || location.to_string() == self.base.to_string();
        Ok(is_allowed.then_some((location, name)))
    }

    /// The options that a command needs in addition to select the result of [`Self::printed_meaning`].
    fn missing_options<'l>(&self, location: &'l Location) -> Vec<&'l str> {
        match self.base.mount {
            None => self.options_for(location),
            Some(_) => Vec::new(),
        }
    }

    /// Fails if `text` leads out of the selected namespace, and that is explicit or has a mount at the same path.
    async fn check_namespace(&self, text: &str, location: &Location, name: &str) -> Result<(), CliError> {
        let Some(namespace) = &self.base.namespace else {
            return Ok(());
        };
        let path = location.to_string();
        if path.starts_with(&format!("{namespace}/")) {
            return Ok(());
        }
        let inner_path = format!("{namespace}/{path}");
        let has_namesake = self
            .mounts(MountQuery::default().with_path(&inner_path))
            .await?
            .iter()
            .any(|mount| full_path(mount) == inner_path);
        if !has_namesake && !self.is_namespace_explicit {
            return Ok(());
        }
        let mut message = format!(
            "nothing was done, because {text:?} is outside the namespace {namespace}. For the mount {path}, use `--namespace root`"
        );
        if has_namesake {
            let inner_name = printed_name::with_mount(&inner_path, name);
            message = format!(
                "{message}; for the mount {inner_path}, write {}",
                shell_word(&inner_name)
            );
        }
        Err(CliError::Usage(message))
    }

    /// Before a change to the literal name `text`: why it must stop, if only its reading as Vault's path exists. Warns if both
    /// may exist.
    pub(super) async fn check_change(
        &self,
        text: &str,
        format: Format,
    ) -> Result<Option<String>, ClientError> {
        let Some(meaning) = self.existing_meaning(text, NameKind::Secret).await? else {
            return Ok(None);
        };
        match self.presence(&self.base, text, NameKind::Secret).await? {
            Presence::Missing => return Ok(Some(self.stop_message(text, &meaning))),
            Presence::Forbidden => {}
            Presence::Exists | Presence::Unknown => format.warn(&format!(
                "this changes the secret that is literally named {text:?}, and not {:?} in {}. For that one, use `{}`; \
                 --literal hides this warning",
                meaning.name,
                full_path(meaning.mount),
                self.arguments_for(&meaning)
            )),
        }
        Ok(None)
    }

    /// Fails if any of these new names below `prefix` is Vault's path of an existing secret.
    pub async fn check_new_names(&self, prefix: &str, names: &BTreeSet<&str>) -> Result<(), CliError> {
        let Some(meaning) = self.path_meaning(prefix).await? else {
            return Ok(());
        };
        let location = location_of(meaning.mount);
        for rest in names.iter().filter_map(|name| name.strip_prefix(prefix)) {
            let name = format!("{}{rest}", meaning.name);
            if self.presence(&location, &name, NameKind::Secret).await? == Presence::Exists {
                return Err(CliError::Invalid(self.stop_message(prefix, &meaning)));
            }
        }
        Ok(())
    }

    /// Adds the other meaning of a literal name that was not found. It also adds it to a denial, which is what a caller gets
    /// whose permissions are in the other mount, unless the credential is no longer valid. Other errors are unchanged.
    pub async fn explain(&self, text: &str, kind: NameKind, mut error: ClientError) -> ClientError {
        let message = match &mut error {
            ClientError::NotFound(message) => {
                // setec's API does not name the secret.
                let quoted_name = format!("{text:?}");
                if self.base.is_default() && !message.contains(&quoted_name) {
                    *message = format!("{message}: {quoted_name}");
                }
                message
            }
            // A token that expires or is revoked during a request is denied as if it lacked a permission.
            ClientError::Denied(message) if Phrase::AccessDenied.is_in(message) => {
                match self.client.whoami().await {
                    Err(ClientError::Denied(cause)) if is_invalid_token(&cause) => {
                        return ClientError::Denied(cause);
                    }
                    _ => message,
                }
            }
            _ => return error,
        };
        if self.is_split().await {
            *message = format!("{message}; {SPLIT_NOTICE}");
        }
        if let Ok(Some(meaning)) = self.existing_meaning(text, kind).await {
            *message = format!("{message}; {}", self.stop_message(text, &meaning));
        } else if let Some(hint) = self.hint(text).await {
            *message = format!("{message}; {hint}");
        }
        error
    }

    /// If a literal name or prefix looks as if it had a mount: a clause that says how to address that.
    pub async fn hint(&self, text: &str) -> Option<String> {
        let Some(meaning) = self.path_meaning(text).await.ok()? else {
            // A URL is a common name.
            let (path, _) =
                printed_name::split(text).filter(|(path, _)| !self.is_literal && !path.ends_with(':'))?;
            return Some(match self.base.mount {
                Some(_) => "the name is literal, because another mount is selected".to_owned(),
                None => format!("the name is literal, because you can see no KV mount at {path:?}"),
            });
        };
        Some(format!(
            "{text:?} starts like the mount {}, but is a literal name: for that mount, use `{}`",
            full_path(meaning.mount),
            self.arguments_for(&meaning)
        ))
    }

    /// Like [`Self::hint`], unless the other meaning is known not to exist.
    pub(super) async fn hint_unless_missing(&self, text: &str) -> Option<String> {
        if let Ok(Some(meaning)) = self.path_meaning(text).await
            && let Ok(Presence::Missing) = self
                .presence(&location_of(meaning.mount), meaning.name, NameKind::Secret)
                .await
        {
            return None;
        }
        self.hint(text).await
    }

    /// Warns if the default mount is selected, and is not the one that Vault's clients reach at `secret/`.
    pub async fn warn_if_split(&self, format: Format) {
        if self.is_split().await {
            format.warn(SPLIT_NOTICE);
        }
    }

    /// The resolver for names that [`Self::locate`] has stripped of their mount.
    pub fn within(&self, location: &Location) -> Self {
        Self::new(self.client.clone(), location.clone(), true)
    }

    async fn is_split(&self) -> bool {
        self.base.is_default()
            && self
                .mounts(MountQuery::default().with_path(&self.base.to_string()))
                .await
                .is_ok_and(|mounts| mounts.iter().any(MountDescription::displaces_default))
    }

    /// Selects the mounts that `text` may start with, and the one at the path of `base`, which later checks need.
    fn query_for(&self, text: &str) -> MountQuery {
        let query = MountQuery::default()
            .with_path(&self.base.to_string())
            .with_path(text);
        match &self.base.namespace {
            Some(namespace) => query.with_path(&format!("{namespace}/{text}")),
            None => query,
        }
    }

    /// The KV mounts that the caller sees: those that `query` selects, and possibly others.
    async fn mounts(&self, query: MountQuery) -> Result<&[MountDescription], ClientError> {
        for slot in self.selections.iter() {
            let selection = match slot.get() {
                Some(selection) => selection,
                None => {
                    let mounts = kv_mounts_in(list_mounts(&self.client, &query).await)?;
                    slot.get_or_init(|| MountSelection {
                        query: query.clone(),
                        mounts,
                    })
                }
            };
            // A concurrent call may have filled the slot with another query.
            if selection.query.covers(&query) {
                return Ok(&selection.mounts);
            }
        }
        if let Some(mounts) = self.all_mounts.get() {
            return Ok(mounts);
        }
        let mounts = kv_mounts_in(self.client.mounts(None).await)?;
        Ok(self.all_mounts.get_or_init(|| mounts))
    }

    async fn credential(&self) -> Result<CredentialKind, ClientError> {
        if let Some(credential) = self.credential.get() {
            return Ok(*credential);
        }
        let credential = match self.client.whoami().await?.token {
            None => CredentialKind::Connection,
            Some(token) if token.uses_left.is_some() => CredentialKind::LimitedToken,
            Some(_) => CredentialKind::Token,
        };
        Ok(*self.credential.get_or_init(|| credential))
    }

    /// With `--mount`, a name can only repeat that mount.
    fn may_have_mount(&self, text: &str) -> bool {
        let is_repeated = |mount: &String| {
            text.starts_with(&format!("{mount}/")) || text.starts_with(&self.base.to_string())
        };
        !self.is_literal && text.contains('/') && self.base.mount.as_ref().is_none_or(is_repeated)
    }

    /// What exists at `text` as Vault's path, also in the form that KV v2's API and policies use.
    async fn existing_meaning<'a>(
        &'a self,
        text: &'a str,
        kind: NameKind,
    ) -> Result<Option<PathMeaning<'a>>, ClientError> {
        let Some(PathMeaning { mount, name }) = self.path_meaning(text).await? else {
            return Ok(None);
        };
        let api_name = name.strip_prefix("data/").or(name.strip_prefix("metadata/"));
        for name in [name]
            .into_iter()
            .chain(api_name.filter(|_| mount.kv_version == Some(2)))
        {
            if self.presence(&location_of(mount), name, kind).await? == Presence::Exists {
                return Ok(Some(PathMeaning { mount, name }));
            }
        }
        Ok(None)
    }

    async fn path_meaning<'a>(&'a self, text: &'a str) -> Result<Option<PathMeaning<'a>>, ClientError> {
        if !self.may_have_mount(text) {
            return Ok(None);
        }
        let mounts = self.mounts(self.query_for(text)).await?;
        Ok(meaning_among(mounts, &self.base, text))
    }

    /// Looks a name up. It sends no request that would be denied, or would spend a use of a limited token.
    async fn presence(
        &self,
        location: &Location,
        name: &str,
        kind: NameKind,
    ) -> Result<Presence, ClientError> {
        match self.look_up(location, name, kind).await {
            Err(ClientError::NotFound(message)) if Phrase::NoSuchVersion.is_in(&message) => {
                Ok(Presence::Exists)
            }
            Err(ClientError::NotFound(_)) => Ok(Presence::Missing),
            Err(ClientError::Denied(_)) => Ok(Presence::Forbidden),
            // For example, a KV v1 mount has no numbered versions.
            Err(ClientError::Invalid(_)) => Ok(Presence::Unknown),
            Err(error) if error.needs_newer_node() => Ok(Presence::Unknown),
            presence => presence,
        }
    }

    async fn look_up(
        &self,
        location: &Location,
        name: &str,
        kind: NameKind,
    ) -> Result<Presence, ClientError> {
        let credential = self.credential().await?;
        let query = MountQuery::for_location(location);
        let is_visible = self
            .mounts(query)
            .await?
            .iter()
            .any(|mount| super::selects(location, mount));
        // Only grants reach a default mount that is not mounted.
        if !is_visible && (credential != CredentialKind::Connection || !location.is_default()) {
            return Ok(Presence::Forbidden);
        }
        let is_limited = credential == CredentialKind::LimitedToken;
        if kind == NameKind::Prefix {
            if is_limited {
                return Ok(Presence::Unknown);
            }
            let mut request = ListSecrets::default();
            (request.location, request.prefix, request.limit) = (location.clone(), name.to_owned(), Some(1));
            let page = self.client.list_secrets(&request).await?;
            let is_empty =
                page.secrets.is_empty() && page.denied_directories.is_empty() && page.next.is_none();
            return Ok(if is_empty {
                Presence::Missing
            } else {
                Presence::Exists
            });
        }
        let store = self.client.store(location);
        let actions = store.permissions(name).await?;
        let can = |action: &str| !is_limited && actions.iter().any(|allowed| allowed == action);
        if actions.is_empty() {
            Ok(Presence::Forbidden)
        } else if can("info") {
            store.info(name).await.map(|_| Presence::Exists)
        } else if can("get") {
            // The error tells a missing version from a missing secret.
            store.get(name, Some(u32::MAX)).await.map(|_| Presence::Exists)
        } else {
            Ok(Presence::Unknown)
        }
    }

    fn stop_message(&self, text: &str, meaning: &PathMeaning<'_>) -> String {
        let PathMeaning { mount, name } = meaning;
        let can_be_bare =
            mount.is_default && self.base.is_default() && !name.is_empty() && !name.starts_with('-');
        let printed = printed_name::format(&full_path(mount), can_be_bare, name);
        let commands = self.both_commands(text, &location_of(mount), &printed, &[]);
        format!("{text:?} has two meanings, so nothing was done.{commands}")
    }

    fn both_commands(&self, text: &str, location: &Location, name: &str, options: &[&str]) -> String {
        let as_path = command_line::with(text, name, options);
        let as_path = as_path.unwrap_or_else(|| [&["write", name], options].concat().join(" "));
        let as_literal =
            command_line::with(text, text, &["--literal"]).unwrap_or_else(|| "add --literal".to_owned());
        let base = match self.base.is_default() {
            true => "the default mount".to_owned(),
            false => self.base.to_string(),
        };
        format!(
            "\nAs a path into the mount {location}:\n  {as_path}\nAs a literal name in {base}:\n  {as_literal}"
        )
    }

    fn options_for<'l>(&self, location: &'l Location) -> Vec<&'l str> {
        let mut words = Vec::new();
        if location.namespace != self.base.namespace {
            words.extend(["--namespace", location.namespace.as_deref().unwrap_or("root")]);
        }
        words.extend(["--mount", location.mount.as_deref().unwrap_or("secret")]);
        words
    }

    fn arguments_for(&self, meaning: &PathMeaning<'_>) -> String {
        let location = location_of(meaning.mount);
        let mut words = self.options_for(&location);
        words.extend(Some(meaning.name).filter(|name| !name.is_empty()));
        words.into_iter().map(shell_word).collect::<Vec<_>>().join(" ")
    }
}

fn kv_mounts_in(
    response: Result<Vec<MountDescription>, ClientError>,
) -> Result<Vec<MountDescription>, ClientError> {
    let mut mounts = match response {
        // The command's own request reports a denial better, and an old node serves only the default mount.
        Err(ClientError::Denied(_) | ClientError::NotFound(_)) => Vec::new(),
        Err(error) if error.needs_newer_node() => Vec::new(),
        mounts => mounts?,
    };
    mounts.retain(|mount| mount.kv_version.is_some());
    Ok(mounts)
}

fn location_of(mount: &MountDescription) -> Location {
    Location::new(Some(&mount.namespace), Some(&mount.path))
}

/// The mount before the `//` of a printed name. Streams know it only by its store, which ends in its accessor.
fn printed_mount<'m>(mounts: &'m [MountDescription], path: &str) -> Option<&'m MountDescription> {
    let by_path = mounts
        .iter()
        .find(|mount| full_path(mount).trim_end_matches('/') == path);
    by_path.or_else(|| {
        mounts
            .iter()
            .find(|mount| path.rsplit('/').next() == Some(mount.accessor.as_str()))
    })
}

fn meaning_among<'a>(
    mounts: &'a [MountDescription],
    base: &Location,
    text: &'a str,
) -> Option<PathMeaning<'a>> {
    // As in Vault, a path can start at the current namespace or at the root.
    let namespace = base.namespace.as_ref().map(|namespace| format!("{namespace}/"));
    let mut starts = namespace.as_deref().into_iter().chain([""]);
    starts.find_map(|start| {
        mounts.iter().find_map(|mount| {
            let name = text.strip_prefix(full_path(mount).strip_prefix(start)?)?;
            Some(PathMeaning {
                mount,
                name: name.strip_prefix('/').unwrap_or(name),
            })
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_starts_at_the_namespace_or_the_root() {
        let mounts = [("", "secret/"), ("", "team/kv/"), ("eu", "apps/")].map(|(namespace, path)| {
            let mut mount = MountDescription::default();
            (mount.namespace, mount.path) = (namespace.to_owned(), path.to_owned());
            mount
        });
        for (namespace, text, expected) in [
            (None, "secret/app/db", Some("secret//app/db")),
            (None, "team/kv/", Some("team/kv//")),
            (None, "eu/apps/db", Some("eu/apps//db")),
            (Some("eu"), "apps/db", Some("eu/apps//db")),
            (Some("eu"), "apps//db", Some("eu/apps//db")),
            (Some("eu"), "eu/apps/db", Some("eu/apps//db")),
            (None, "team/kv2/db", None),
            (None, "apps/db", None),
        ] {
            let meaning = meaning_among(&mounts, &Location::new(namespace, None), text);
            let printed =
                meaning.map(|meaning| printed_name::with_mount(&full_path(meaning.mount), meaning.name));
            assert_eq!(printed.as_deref(), expected, "{text}");
        }
    }
}
