//! Reads the selected secrets, and remembers their versions so that later reads return only what changed.

use super::{
    launch::Program,
    values::{Selection, Values},
};
use crate::{
    CliError,
    connection::Connection,
    location::{self, LocationArgs},
    omissions,
};
use conclave_client::{
    Client, ClientError, KeyedClient, Omission, OmissionReason, StoreClient,
    store::{Location, NamedValue, SecretSelector},
};
use serde::Deserialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// The selected secrets as they were last read. They are kept only in memory.
pub(super) struct Fetcher<'a> {
    connection: &'a Connection,
    /// The context in use at the start, if any.
    context: Option<String>,
    has_token: bool,
    client: Client,
    location: Location,
    selection: Selection,
    program: &'a Program,
    secrets: BTreeMap<String, NamedValue>,
    /// What the last listing of the prefixes left out.
    omissions: BTreeSet<Omission>,
    /// The omissions that [`Self::new_omissions`] has returned, and that still hold.
    reported_omissions: BTreeSet<Omission>,
}

impl<'a> Fetcher<'a> {
    pub(super) fn new(
        connection: &'a Connection,
        location: &LocationArgs,
        selection: Selection,
        program: &'a Program,
    ) -> Result<Self, CliError> {
        let resolved_connection = connection.resolve()?;
        Ok(Self {
            connection,
            context: resolved_connection.context.clone(),
            has_token: resolved_connection.token.is_some(),
            client: resolved_connection.client()?,
            location: location.resolve(connection)?,
            selection,
            program,
            secrets: BTreeMap::new(),
            omissions: BTreeSet::new(),
            reported_omissions: BTreeSet::new(),
        })
    }

    /// Lists the prefixes, and reads every secret that is new or has changed. Returns whether any was added, changed or
    /// removed. After an error, nothing has changed.
    ///
    /// A listing also lacks what the caller may no longer see, so a known secret is removed only if a read finds it deleted.
    pub(super) async fn fetch(&mut self) -> Result<bool, ClientError> {
        let mut required_names = self.selection.named_secrets();
        let (mut listed_names, mut omissions) = (BTreeSet::new(), BTreeSet::new());
        for prefix in &self.selection.prefixes {
            let listing = self.store().listing(prefix).await?;
            omissions.extend(Omission::in_listing(prefix, &listing));
            for secret in listing.secrets {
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
        let (store, selectors) = (self.store(), self.selectors(names.iter()));
        let read = store.get_available(&selectors, &may_omit).await?;
        for omission in &read.omissions {
            names.remove(&omission.name);
            listed_names.remove(&omission.name);
        }
        omissions
            .retain(|omission| omission.reason != OmissionReason::NoValue || !names.contains(&omission.name));
        omissions.extend(read.omissions);
        self.require_secrets_under_prefixes(&listed_names, &omissions)?;
        let has_changed = !read.values.is_empty() || !names.iter().eq(self.secrets.keys());
        self.secrets.retain(|name, _| names.contains(name));
        self.remember(read.values);
        self.omissions = omissions;
        Ok(has_changed)
    }

    /// Reads the known secrets that have changed, and returns whether there were any. If not, nothing is audited.
    pub(super) async fn poll(&mut self) -> Result<bool, ClientError> {
        let selectors = self.selectors(self.secrets.keys());
        let changed_values = self.store().get_many(&selectors).await?;
        let has_changed = !changed_values.is_empty();
        self.remember(changed_values);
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

    /// The program's variables and files.
    pub(super) fn values(&self) -> Result<Values, CliError> {
        let secrets = self.secrets.iter();
        let secrets = secrets.map(|(name, secret)| (name.as_str(), secret.bytes()));
        let values = self
            .selection
            .resolve(&secrets.collect(), &self.program.inherited)?;
        self.program.check_size(&values.variables)?;
        Ok(values)
    }

    /// Reads the credential again, which a new `conclave login` may have replaced. Keeps the old one after a logout, and if
    /// another context or cluster has become the current one.
    pub(super) fn reload_credential(&mut self) {
        if let Ok(resolved_connection) = self.connection.resolve()
            && resolved_connection.context == self.context
            && resolved_connection.token.is_some() == self.has_token
            && let Ok(client) = resolved_connection.client()
            && client.addresses().eq(self.client.addresses())
        {
            self.client = client;
        }
    }

    /// Renews the token, and returns its new TTL. `None`: there is no token, or it does not expire.
    pub(super) async fn renew_token(&self) -> Result<Option<Duration>, ClientError> {
        #[derive(Deserialize)]
        struct Response {
            auth: Auth,
        }
        #[derive(Deserialize)]
        struct Auth {
            lease_duration: u64,
        }
        if !self.has_token {
            return Ok(None);
        }
        let (vault, body) = (KeyedClient::of_cluster(&self.client), serde_json::json!({}));
        let Response { auth } = vault.post("/v1/auth/token/renew-self", &body).await?.expect()?;
        Ok((auth.lease_duration > 0).then(|| Duration::from_secs(auth.lease_duration)))
    }

    /// If the secret or prefix that failed starts like the path of another mount, says so.
    pub(super) async fn explain(&self, error: ClientError) -> ClientError {
        let message = error.to_string();
        let prefixes = self.selection.prefixes.iter().cloned();
        let mut names = self.selection.named_secrets().into_iter().chain(prefixes);
        match names.find(|name| message.contains(&format!("{name:?}"))) {
            Some(name) => location::explain_not_found(&self.client, &self.location, &name, error).await,
            None => error,
        }
    }

    fn store(&self) -> StoreClient {
        self.client.store(&self.location)
    }

    fn selectors<'n>(&self, names: impl Iterator<Item = &'n String>) -> Vec<SecretSelector> {
        let select = |name: &String| match self.secrets.get(name) {
            Some(cached_secret) => SecretSelector::if_changed(name, cached_secret.version),
            None => SecretSelector::new(name, None),
        };
        names.map(select).collect()
    }

    fn remember(&mut self, values: Vec<NamedValue>) {
        let values = values.into_iter().map(|secret| (secret.name.clone(), secret));
        self.secrets.extend(values);
    }

    /// A prefix without any value is an error, because a typo or a missing permission looks the same.
    fn require_secrets_under_prefixes(
        &self,
        names: &BTreeSet<String>,
        omissions: &BTreeSet<Omission>,
    ) -> Result<(), ClientError> {
        let is_empty = |prefix: &&String| !names.iter().any(|name| name.starts_with(prefix.as_str()));
        let Some(prefix) = self.selection.prefixes.iter().find(is_empty) else {
            return Ok(());
        };
        let message = format!(
            "no secrets under {prefix:?} in the mount {}: check the prefix, --mount, and that you have `info` on them \
             (for a token, `list` on their metadata/ paths); for the fields of one secret, use --fields-of",
            self.location
        );
        Err(omissions::empty_prefix_error(message, prefix, omissions))
    }
}
