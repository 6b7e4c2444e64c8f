//! Reads what is readable of many secrets, and reports what was left out.

use super::{ClientError, StoreClient};
use conclave_proto::store::{GetSecrets, NamedValue, SecretPage, SecretSelector, VersionLimits};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

/// How a node's error ends if the active version is disabled. For a deleted one, it ends with the quoted name.
const IS_DISABLED: &str = " is disabled";

/// The values that could be read, and what was left out.
#[derive(Default)]
#[non_exhaustive]
pub struct PartialValues {
    /// In the order of the request, without the secrets that are unchanged.
    pub values: Vec<NamedValue>,
    /// The secrets and directories that were left out.
    pub omissions: BTreeSet<Omission>,
    /// The current limits of the secrets that are unchanged, if the node reports them.
    pub unchanged: BTreeMap<String, VersionLimits>,
}

/// A secret or directory that a read left out.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Omission {
    /// The secret's name, or the directory with its trailing slash. Empty for the top of the mount.
    pub name: String,
    /// Why it was left out.
    pub reason: OmissionReason,
}

/// Why a read left something out.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Deserialize, Serialize)]
#[non_exhaustive]
pub enum OmissionReason {
    /// The secret or its active version is deleted, or it has none.
    NoValue,
    /// The active version is disabled, by a user or by its expiry.
    Disabled,
    /// The caller may not read the secret.
    ReadDenied,
    /// The token may not list the directory.
    ListDenied,
}

impl Omission {
    /// What a listing of `prefix` shows to be missing: directories that the token may not list, and secrets without an active
    /// version.
    pub fn in_listing(prefix: &str, listing: &SecretPage) -> Vec<Self> {
        let start = &prefix[..prefix.rfind('/').map_or(0, |slash| slash + 1)];
        let directories = listing.denied_directories.iter().map(String::as_str);
        let directories = directories.chain(listing.is_list_denied.then_some(start));
        let deleted_secrets = listing
            .secrets
            .iter()
            .filter(|secret| secret.active.is_none() && !secret.is_metadata_hidden);
        let deleted_secrets = deleted_secrets.map(|secret| Self::new(&secret.name, OmissionReason::NoValue));
        let directories = directories.map(|directory| Self::new(directory, OmissionReason::ListDenied));
        directories.chain(deleted_secrets).collect()
    }

    fn new(name: &str, reason: OmissionReason) -> Self {
        let name = name.to_owned();
        Self { name, reason }
    }
}

impl fmt::Display for Omission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = &self.name;
        match self.reason {
            OmissionReason::NoValue => write!(f, "{name:?}: it has no readable active version"),
            OmissionReason::Disabled => write!(f, "{name:?}: its active version is disabled"),
            OmissionReason::ReadDenied => write!(f, "{name:?}: you may not read it"),
            OmissionReason::ListDenied if name.is_empty() => {
                f.write_str("the top directory of the mount: you may not list it")
            }
            OmissionReason::ListDenied => write!(f, "{name:?}: you may not list this directory"),
        }
    }
}

impl StoreClient {
    /// Like [`Self::get_prefix`], and also returns what was left out.
    ///
    /// A secret whose metadata shows an active version must be readable. If only its name is visible, the read finds out.
    pub async fn read_prefix(&self, prefix: &str) -> Result<PartialValues, ClientError> {
        let listing = self.listing(prefix).await?;
        let (mut selectors, mut uncertain) = (Vec::new(), BTreeSet::new());
        for secret in &listing.secrets {
            if secret.is_metadata_hidden {
                uncertain.insert(secret.name.as_str());
            }
            if secret.is_metadata_hidden || secret.active.is_some() {
                selectors.push(SecretSelector::new(&secret.name, None));
            }
        }
        let may_omit = |omission: &Omission| uncertain.contains(omission.name.as_str());
        let mut read = self.get_available(&selectors, &may_omit).await?;
        read.omissions.extend(Omission::in_listing(prefix, &listing));
        Ok(read)
    }

    /// Like [`Self::get_many`], but continues without a secret that is denied or has no value, if `may_omit` agrees. Each
    /// omission takes one more request.
    pub async fn get_available(
        &self,
        secrets: &[SecretSelector],
        may_omit: &(dyn Fn(&Omission) -> bool + Sync),
    ) -> Result<PartialValues, ClientError> {
        let mut read = PartialValues::default();
        for batch in secrets.chunks(GetSecrets::SECRETS_MAX) {
            let mut batch = batch.to_vec();
            let values = loop {
                let error = match self.read_many(&batch).await {
                    Ok(values) => break values,
                    Err(error) => error,
                };
                let Some(omission) = self.omission_of(&error, &batch).filter(may_omit) else {
                    return Err(error);
                };
                batch.retain(|selector| selector.name != omission.name);
                read.omissions.insert(omission);
            };
            read.values.extend(values.secrets);
            read.unchanged.extend(values.unchanged);
        }
        Ok(read)
    }

    /// The secret that made a batch fail. `None` if the error is about the token, the mount or the cluster.
    fn omission_of(&self, error: &ClientError, batch: &[SecretSelector]) -> Option<Omission> {
        let (message, reason) = match error {
            ClientError::NotFound(message) if message.ends_with(IS_DISABLED) => {
                (message, OmissionReason::Disabled)
            }
            ClientError::NotFound(message) => (message, OmissionReason::NoValue),
            ClientError::Denied(message) => (message, OmissionReason::ReadDenied),
            _ => return None,
        };
        let mount = match self.location().is_default() {
            true => String::new(),
            false => self.location().to_string(),
        };
        // Quotation marks within a name are escaped, so no other name can contain this text.
        let is_named = |name: &str| message.contains(&format!(" {:?}", format!("{mount}{name}")));
        let selector = batch.iter().find(|selector| is_named(&selector.name))?;
        Some(Omission::new(&selector.name, reason))
    }
}
