//! Reads the selected secrets, and remembers their versions so that later reads return only what changed.

use super::{
    launch::Program,
    values::{Selection, Values},
};
use crate::{
    CliError,
    connection::Connection,
    location::{self, LocationArgs},
};
use conclave_client::{
    Client, ClientError, KeyedClient, StoreClient,
    store::{Location, NamedValue, SecretSelector},
};
use serde::Deserialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// The selected secrets as they were last read. They are kept only in memory.
pub struct Fetcher<'a> {
    connection: &'a Connection,
    /// The context in use at the start, if any.
    context: Option<String>,
    has_token: bool,
    client: Client,
    location: Location,
    selection: Selection,
    program: &'a Program,
    secrets: BTreeMap<String, NamedValue>,
}

impl<'a> Fetcher<'a> {
    pub fn new(
        connection: &'a Connection,
        location: &LocationArgs,
        selection: Selection,
        program: &'a Program,
    ) -> Result<Self, CliError> {
        let resolved = connection.resolve()?;
        Ok(Self {
            connection,
            context: resolved.context.clone(),
            has_token: resolved.token.is_some(),
            client: resolved.client()?,
            location: location.resolve(connection)?,
            selection,
            program,
            secrets: BTreeMap::new(),
        })
    }

    /// Lists the prefixes, and reads every secret that is new or has changed. Returns whether any was added, changed or
    /// removed.
    pub async fn fetch(&mut self) -> Result<bool, ClientError> {
        let mut names = self.selection.named_secrets();
        for prefix in &self.selection.prefixes {
            names.extend(self.list(prefix).await?);
        }
        self.read(names).await
    }

    /// Reads the known secrets that have changed, and returns whether there were any. If not, nothing is audited.
    pub async fn poll(&mut self) -> Result<bool, ClientError> {
        let names = self.secrets.keys().cloned().collect();
        self.read(names).await
    }

    /// The program's variables and files.
    pub fn values(&self) -> Result<Values, CliError> {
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
    pub fn reload_credential(&mut self) {
        if let Ok(resolved) = self.connection.resolve()
            && resolved.context == self.context
            && resolved.token.is_some() == self.has_token
            && let Ok(client) = resolved.client()
            && client.addresses().eq(self.client.addresses())
        {
            self.client = client;
        }
    }

    /// Renews the token, and returns its new TTL. `None`: there is no token, or it does not expire.
    pub async fn renew_token(&self) -> Result<Option<Duration>, ClientError> {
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
    pub async fn explain(&self, error: ClientError) -> ClientError {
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

    /// The names under a prefix. An empty listing is an error, because a typo or a missing permission looks the same.
    async fn list(&self, prefix: &str) -> Result<Vec<String>, ClientError> {
        let listed = self.store().list(prefix).await?.into_iter();
        let active = listed.filter(|secret| secret.active.is_some());
        let names: Vec<String> = active.map(|secret| secret.name).collect();
        if names.is_empty() {
            return Err(ClientError::NotFound(format!(
                "no secrets under {prefix:?} in the mount {}: check the prefix, --mount, and that you have `info` on \
                 them (for a token, `list` and `read` on their metadata/ paths); for the fields of one secret, use --fields-of",
                self.location
            )));
        }
        Ok(names)
    }

    /// Makes these the known secrets. After an error, nothing has changed.
    async fn read(&mut self, names: BTreeSet<String>) -> Result<bool, ClientError> {
        let select = |name: &String| match self.secrets.get(name) {
            Some(known) => SecretSelector::if_changed(name, known.version),
            None => SecretSelector::new(name, None),
        };
        let selectors: Vec<SecretSelector> = names.iter().map(select).collect();
        let changed = self.store().get_many(&selectors).await?;
        let has_changed = !changed.is_empty() || !names.iter().eq(self.secrets.keys());
        self.secrets.retain(|name, _| names.contains(name));
        let changed = changed.into_iter().map(|secret| (secret.name.clone(), secret));
        self.secrets.extend(changed);
        Ok(has_changed)
    }
}
