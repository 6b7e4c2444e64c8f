//! Clients of Scaleway's API. They address secrets by ID, as Scaleway's own clients do.

use super::Conclave;
use crate::BenchmarkError;
use bytes::Bytes;
use conclave_load::{Connection, Driver, Secrets, Target};
use hyper::Request;
use serde::Deserialize;
use serde_json::Value;
use std::{collections::HashMap, sync::Arc};

/// A client that lists secrets with an API key.
pub(crate) struct ScalewayLister {
    connection: Connection,
    key: String,
    project: String,
}

/// An API key, and the IDs of the secrets that it reads.
#[derive(Clone)]
pub(crate) struct ScalewayCredentials {
    key: Arc<str>,
    ids: Arc<[String]>,
}

/// One client of one node.
pub(crate) struct ScalewayCaller {
    connection: Connection,
    holder: ScalewayCredentials,
    secrets: Secrets,
}

const REGION: &str = "/secret-manager/v1beta1/regions/fr-par";
const PAGE_SIZE: usize = 100;

#[derive(Deserialize)]
struct Page {
    secrets: Vec<ListedSecret>,
}

#[derive(Deserialize)]
struct ListedSecret {
    id: String,
    name: String,
    path: String,
}

impl ScalewayLister {
    /// Creates a read-only API key and a client of this node.
    ///
    /// # Errors
    /// Fails if the key cannot be created.
    pub(crate) async fn create(cluster: &Conclave, target: &Target) -> Result<Self, BenchmarkError> {
        let arguments = ["--json", "keys", "create-scaleway", "--permission", "read"];
        let key: Value = serde_json::from_str(&cluster.command(&arguments).await?)?;
        let key_field = |field: &str| match key[field].as_str() {
            Some(text) => Ok(text.to_owned()),
            None => Err(format!("the new key has no {field}")),
        };
        Ok(Self {
            connection: Connection::new(target.clone()),
            key: key_field("secret_key")?,
            project: key_field("project_id")?,
        })
    }

    /// Fetches a page of up to 100 secrets and returns its length.
    ///
    /// # Errors
    /// Fails if the request does.
    pub(crate) async fn count_page(&mut self, query: &str) -> Result<usize, BenchmarkError> {
        Ok(self.page(query).await?.secrets.len())
    }

    async fn page(&mut self, query: &str) -> Result<Page, BenchmarkError> {
        let path = format!(
            "/secrets?project_id={}&page_size={PAGE_SIZE}&{query}",
            self.project
        );
        Ok(serde_json::from_slice(
            &send_request(&mut self.connection, &self.key, &path).await?,
        )?)
    }
}

impl ScalewayCredentials {
    /// Creates a read-only API key and looks up the secrets' IDs.
    ///
    /// # Errors
    /// Fails if a request does, or a secret is missing.
    pub(crate) async fn create(
        cluster: &Conclave,
        leader: &Target,
        secrets: &Secrets,
    ) -> Result<Self, BenchmarkError> {
        let mut lister = ScalewayLister::create(cluster, leader).await?;
        let mut ids = HashMap::new();
        for page in 1..=secrets.count().div_ceil(PAGE_SIZE) {
            let named = lister.page(&format!("page={page}")).await?.secrets.into_iter();
            ids.extend(named.map(|secret| (format!("{}/{}", &secret.path[1..], secret.name), secret.id)));
        }
        let ids = (0..secrets.count()).map(|index| {
            let name = secrets.name(index);
            ids.remove(&name).ok_or_else(|| format!("{name} was not listed"))
        });
        Ok(Self {
            key: lister.key.into(),
            ids: ids.collect::<Result<_, _>>()?,
        })
    }

    /// Returns a client of one node that reads the secrets with this key.
    pub(crate) fn caller(&self, target: &Target, secrets: &Secrets) -> ScalewayCaller {
        ScalewayCaller {
            connection: Connection::new(target.clone()),
            holder: self.clone(),
            secrets: secrets.clone(),
        }
    }
}

impl Driver for ScalewayCaller {
    async fn perform(&mut self, number: u64) -> Result<(), String> {
        let id = &self.holder.ids[self.secrets.scattered(number)];
        let path = format!("/secrets/{id}/versions/latest_enabled/access");
        send_request(&mut self.connection, &self.holder.key, &path)
            .await
            .map(drop)
    }
}

async fn send_request(connection: &mut Connection, key: &str, path: &str) -> Result<Bytes, String> {
    let request = Request::builder()
        .uri(format!("{REGION}{path}"))
        .header("x-auth-token", key);
    let (status, response) = connection.send(request, Bytes::new()).await?;
    if status.is_success() {
        return Ok(response);
    }
    let text = String::from_utf8_lossy(&response);
    Err(format!("{path}: {}: {}", status.as_u16(), text.trim()))
}
