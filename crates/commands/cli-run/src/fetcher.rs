//! Reads the selected secrets, and remembers their versions so that later reads return only what changed.

use crate::{
    CliError,
    fallback::RunFallback,
    launch::Program,
    location::{LocationArgs, NameKind, Resolver},
    omissions,
    output::Format,
    reference::SCHEME,
    selection::{Secrets, Selection},
    session::Session,
    values::Values,
};
use conclave_client::{
    ClientError, Omission, OmissionReason, Snapshot, Start,
    store::{NamedValue, SecretSelector, VersionLimits},
};
use conclave_env::names::Variable;
use futures::FutureExt;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// The selected secrets as they were last read. Without a fallback, they are kept only in memory.
pub(super) struct Fetcher<'a> {
    pub session: Session<'a>,
    location: &'a LocationArgs,
    resolver: Resolver,
    selection: Selection,
    format: Format,
    fallback: Option<RunFallback>,
    /// Why the secrets are from the fallback file, and its age at the start. `None` once a read has succeeded.
    offline_start: Option<(&'static str, Duration)>,
    secrets: BTreeMap<String, NamedValue>,
    /// What the last listing of the prefixes left out.
    omissions: BTreeSet<Omission>,
    /// The omissions that [`Self::new_omissions`] has returned, and that still hold.
    reported_omissions: BTreeSet<Omission>,
}

impl<'a> Fetcher<'a> {
    pub(super) fn new(
        session: Session<'a>,
        location: &'a LocationArgs,
        selection: Selection,
        format: Format,
    ) -> Self {
        Self {
            resolver: location.resolver(session.client(), &selection.stores.base),
            session,
            location,
            selection,
            format,
            fallback: None,
            offline_start: None,
            secrets: BTreeMap::new(),
            omissions: BTreeSet::new(),
            reported_omissions: BTreeSet::new(),
        }
    }

    pub(super) fn namespace(&self) -> Option<&str> {
        self.selection.stores.base.namespace.as_deref()
    }

    /// Whether only dynamic credentials are selected, so that there is nothing to read.
    pub(super) fn is_idle(&self) -> bool {
        self.selection.has_credentials && !self.selection.has_secrets()
    }

    pub(super) fn is_offline(&self) -> bool {
        self.offline_start.is_some()
    }

    /// Logs in, if there is a login and it has not succeeded yet.
    pub(super) async fn log_in_first(&mut self) -> Result<(), CliError> {
        self.session.log_in_first().await?;
        let base = &self.selection.stores.base;
        self.resolver = self.location.resolver(self.session.client(), base);
        Ok(())
    }

    /// Does [`Session::maintain`]. A rejected login deletes the fallback file.
    pub(super) async fn maintain_session(&mut self) -> bool {
        let has_new_token = self.session.maintain().await;
        if let Some(fallback) = &mut self.fallback {
            if has_new_token {
                fallback.needs_login = false;
            } else if let Some(error) = self.session.take_login_error()
                && fallback.file.is_revoked_by(self.session.client(), &error).await
            {
                fallback.needs_login = true;
                fallback.delete(&error.to_string());
            }
        }
        has_new_token
    }

    /// Logs in and reads the secrets, or during an outage takes all of them from the fallback file.
    pub(super) async fn start_with(
        &mut self,
        mut fallback: RunFallback,
        format: Format,
    ) -> Result<(), CliError> {
        let client = self.session.client().clone();
        let start = fallback
            .file
            .read_or_load(&client, self.connect().boxed(), CliError::client_error);
        match start.await {
            Ok(Start::Fresh(_)) => {}
            Ok(Start::Stored(snapshot, reason)) => {
                self.offline_start = Some((reason, snapshot.age()));
                self.omissions = snapshot.omissions;
                self.selection.stores.qualified = snapshot.mounts;
                self.remember(snapshot.secrets);
            }
            Err((mut error, clause)) => {
                if let CliError::Client(cause) | CliError::Rejected(_, cause) = &mut error {
                    *cause = self.explain(cause.clone().of_reading()).await;
                    if let Some(clause) = clause {
                        cause.append(&clause);
                    }
                }
                self.session.close(format).await;
                return Err(error);
            }
        }
        self.fallback = Some(fallback);
        Ok(())
    }

    /// Reads the secrets for the first time, unless [`Self::start_with`] has, and tells the user what was left out.
    pub(super) async fn fetch_first(&mut self, format: Format) -> Result<(), CliError> {
        if self.fallback.is_none() {
            self.resolve_names().await?;
            if !self.is_idle()
                && let Err(error) = self.read_changes().await
            {
                return Err(self.explain(error).await.into());
            }
        }
        omissions::report(&self.new_omissions(), format);
        Ok(())
    }

    /// Lists the prefixes, and reads every secret that is new or has changed. Returns whether any was added, changed or
    /// removed.
    pub(super) async fn fetch(&mut self) -> Result<bool, CliError> {
        let result = match self.is_offline() {
            true => self.connect().await,
            false => self.read_changes().await.map_err(CliError::from),
        };
        match result.as_ref().map_err(CliError::client_error) {
            Ok(_) => self.offline_start = None,
            Err(Some(error)) => self.handle_error(error).await,
            Err(None) => {}
        }
        result
    }

    /// The first contact with the cluster. It forgets the file's values, so that each is read and audited.
    async fn connect(&mut self) -> Result<bool, CliError> {
        self.secrets.clear();
        self.log_in_first().await?;
        self.resolve_names().await?;
        Ok(self.read_changes().await?)
    }

    async fn resolve_names(&mut self) -> Result<(), CliError> {
        let names = self.selected_names();
        self.selection
            .stores
            .resolve(&self.resolver, &names, self.format)
            .await
    }

    /// Call it once the program's values have been checked. Only usable ones are saved, because nobody can correct a secret
    /// during an outage. After a start from the file, this reports that instead.
    pub(super) async fn update_fallback(&mut self, is_usable: bool) {
        let Some(fallback) = &mut self.fallback else {
            return;
        };
        if let Some((reason, age)) = self.offline_start {
            fallback.report_use(reason, age, is_usable);
        } else if !is_usable {
            let (client, stores) = (self.session.client(), &self.selection.stores);
            fallback.keep_previous(client, stores, &self.secrets).await;
        } else {
            // A token outlives its role, so only a login shows whether another start's denial applies here too.
            if fallback.was_deleted_elsewhere() && self.session.repeat_login() {
                fallback.await_login();
            }
            let mut snapshot = Snapshot::new(self.secrets.values().collect());
            snapshot.omissions.clone_from(&self.omissions);
            snapshot.mounts.clone_from(&self.selection.stores.qualified);
            fallback.save(&snapshot);
        }
    }

    /// Deletes the file after a denial. If the token has only expired, the next login decides.
    async fn handle_error(&mut self, error: &ClientError) {
        if let Some(fallback) = &mut self.fallback
            && fallback.file.is_revoked_by(self.session.client(), error).await
            && !self.session.is_token_expiry(error).await
        {
            fallback.delete(&error.to_string());
        }
    }

    /// The reads of [`Self::fetch`]. After an error, nothing has changed.
    ///
    /// A listing also lacks what the caller may no longer see, so a known secret is removed only if a read finds it deleted.
    async fn read_changes(&mut self) -> Result<bool, ClientError> {
        let mut required_names = self.selection.named_secrets();
        let (mut listed_names, mut omissions) = (BTreeSet::new(), BTreeSet::new());
        let mut excluded_names = BTreeSet::new();
        for (prefix, objects) in self.selection.prefixes() {
            let listing = self
                .selection
                .stores
                .listing(self.session.client(), prefix)
                .await?;
            let is_skipped = |name: &str| self.selection.skips(prefix, objects, name);
            let listing_omissions = Omission::in_listing(prefix, &listing).into_iter();
            omissions.extend(listing_omissions.filter(|omission| !is_skipped(&omission.name)));
            for secret in listing.secrets {
                if is_skipped(&secret.name) {
                    excluded_names.insert(secret.name);
                    continue;
                }
                if secret.active.is_some() {
                    required_names.insert(secret.name.clone());
                }
                if secret.active.is_some() || secret.is_metadata_hidden {
                    listed_names.insert(secret.name);
                }
            }
        }
        listed_names.extend(self.secrets.keys().cloned());
        let mut names = &required_names | &listed_names;
        let cached_secrets = &self.secrets;
        let may_omit = |Omission { name, reason, .. }: &Omission| {
            !required_names.contains(name)
                && (*reason == OmissionReason::NoValue || !cached_secrets.contains_key(name))
        };
        let (stores, selectors) = (&self.selection.stores, self.selectors(names.iter()));
        let read = stores
            .get_available(self.session.client(), selectors, &may_omit)
            .await?;
        for omission in &read.omissions {
            names.remove(&omission.name);
            listed_names.remove(&omission.name);
        }
        omissions
            .retain(|omission| omission.reason != OmissionReason::NoValue || !names.contains(&omission.name));
        omissions.extend(read.omissions);
        self.require_secrets_under_prefixes(&(&listed_names | &excluded_names), &omissions)?;
        let has_changed = !read.values.is_empty() || !names.iter().eq(self.secrets.keys());
        self.secrets.retain(|name, _| names.contains(name));
        self.remember(read.values);
        self.update_limits(read.unchanged);
        self.omissions = omissions;
        Ok(has_changed)
    }

    /// Reads the known secrets that have changed, and returns whether there were any. If not, nothing is audited.
    pub(super) async fn poll(&mut self) -> Result<bool, ClientError> {
        // The file's values may differ in any way, which only a fetch finds out.
        if self.is_offline() {
            return Ok(true);
        }
        let (stores, selectors) = (&self.selection.stores, self.selectors(self.secrets.keys()));
        let may_omit = |_: &Omission| false;
        let read = match stores
            .get_available(self.session.client(), selectors, &may_omit)
            .await
        {
            Ok(read) => read,
            // A secret below a prefix may be deleted, so the fetch that follows decides about the file.
            Err(error @ ClientError::NotFound(_)) => return Err(error),
            Err(error) => {
                self.handle_error(&error).await;
                return Err(error);
            }
        };
        let has_changed = !read.values.is_empty();
        self.remember(read.values);
        self.update_limits(read.unchanged);
        Ok(has_changed)
    }

    /// What the last fetch left out, except what an earlier call has returned.
    pub(super) fn new_omissions(&mut self) -> Vec<Omission> {
        let new = self
            .omissions
            .difference(&self.reported_omissions)
            .cloned()
            .collect();
        self.reported_omissions.clone_from(&self.omissions);
        new
    }

    /// The variables of the layers.
    pub(super) fn variables(&self) -> Result<Vec<Variable>, CliError> {
        self.selection
            .layered_variables(&self.secret_values(), &self.omissions)
    }

    /// The program's variables and files.
    pub(super) fn values(&self, program: &Program) -> Result<Values, CliError> {
        let values = Values::new(
            &self.selection,
            &self.secret_values(),
            self.variables()?,
            &program.inherited,
        )?;
        program.check_size(&values.variables)?;
        program.check_mask(&values)?;
        Ok(values)
    }

    fn secret_values(&self) -> Secrets<'_> {
        let secrets = self.secrets.iter();
        secrets
            .map(|(name, secret)| (name.as_str(), secret.bytes()))
            .collect()
    }

    /// If the secret or prefix that failed has an unexpanded variable, or starts like the path of another mount, says so.
    async fn explain(&self, error: ClientError) -> ClientError {
        let message = error.to_string();
        let names = self.selected_names();
        let mut literal_names = names
            .iter()
            .filter(|(name, _)| self.selection.stores.mount_of(name).0.is_empty());
        let Some((name, kind)) = literal_names.find(|(name, _)| message.contains(&format!("{name:?}")))
        else {
            return error;
        };
        let with_hint = |message: String| match name.contains("${") {
            true => format!(
                "{message}; ${{NAME}} is expanded only in a references file, in a path without {SCHEME}"
            ),
            false => message,
        };
        match self.resolver.explain(name, *kind, error).await {
            ClientError::NotFound(message) => ClientError::NotFound(with_hint(message)),
            ClientError::Denied(message) => ClientError::Denied(with_hint(message)),
            error => error,
        }
    }

    fn selected_names(&self) -> Vec<(String, NameKind)> {
        let secrets = self.selection.named_secrets().into_iter();
        let prefixes = self.selection.prefixes().into_iter();
        let prefixes = prefixes.map(|(prefix, _)| (prefix.to_owned(), NameKind::Prefix));
        secrets
            .map(|name| (name, NameKind::Secret))
            .chain(prefixes)
            .collect()
    }

    fn selectors<'n>(&self, names: impl Iterator<Item = &'n String>) -> Vec<SecretSelector> {
        let select = |name: &String| match self.secrets.get(name) {
            Some(cached_secret) => SecretSelector::unless_current(cached_secret),
            None => SecretSelector::new(name, None),
        };
        names.map(select).collect()
    }

    fn remember(&mut self, values: Vec<NamedValue>) {
        let values = values.into_iter().map(|secret| (secret.name.clone(), secret));
        self.secrets.extend(values);
    }

    /// A version's limits can change after it was read, and the fallback file must have the current ones.
    fn update_limits(&mut self, unchanged: BTreeMap<String, VersionLimits>) {
        for (name, limits) in unchanged {
            if let Some(secret) = self.secrets.get_mut(&name) {
                secret.limits = Some(limits);
            }
        }
    }

    /// A prefix without any value is an error, because a typo or a missing permission looks the same.
    fn require_secrets_under_prefixes(
        &self,
        names: &BTreeSet<String>,
        omissions: &BTreeSet<Omission>,
    ) -> Result<(), ClientError> {
        let mut prefixes = self.selection.prefixes().into_iter().map(|(prefix, _)| prefix);
        let Some(prefix) = prefixes.find(|prefix| {
            !names
                .iter()
                .any(|name| self.selection.stores.is_below(prefix, name))
        }) else {
            return Ok(());
        };
        let (qualifier, location) = self.selection.stores.mount_of(prefix);
        let path = format!("{location}{}", &prefix[qualifier.len()..]);
        let mut known_names = self.secrets.keys();
        let message = match known_names.any(|name| self.selection.stores.is_below(prefix, name)) {
            true => format!("the last secret under {path} was deleted"),
            false => format!(
                "no secrets that you can see under {path}: check the prefix {prefix:?}, --mount, and that you have \
                 `info` on them (for a token, `list` on their metadata/ paths); for the fields of one secret, use --fields-of"
            ),
        };
        Err(omissions::empty_prefix_error(message, prefix, omissions))
    }
}
