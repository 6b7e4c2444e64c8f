//! Whose read of which secrets a fallback file holds. A file is used only for the same read.

use crate::{Client, SettingsError, connector::Trust, tls_diagnosis::own_certificate};
use conclave_files::{
    certificate::{AltName, CertificateInfo},
    fingerprint::Fingerprint,
    pem,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;

#[derive(Clone, Deserialize, Serialize)]
pub(super) struct Scope {
    /// The fingerprints of the nodes' CAs. The system's CAs identify no cluster, so with them these are the addresses.
    cluster: BTreeSet<String>,
    /// It has no token and no certificate's serial number, because those change between starts.
    caller: String,
    selection: Value,
}

impl Scope {
    /// `role` is that of a login, and replaces the client's own credential.
    pub(super) fn new(
        client: &Client,
        role: Option<String>,
        selection: Value,
    ) -> Result<Self, SettingsError> {
        let cluster = match client.trust.as_deref() {
            Some(Trust::File(path)) => pem::certificates(path)?
                .iter()
                .map(|certificate| Fingerprint::of(certificate).to_string())
                .collect(),
            Some(Trust::Fingerprint(ca)) => BTreeSet::from([ca.to_string()]),
            Some(Trust::System) | None => client.addresses().map(ToString::to_string).collect(),
        };
        Ok(Self {
            cluster,
            caller: role.unwrap_or_else(|| describe_credential(client)),
            selection,
        })
    }

    pub(super) fn has_same_caller(&self, other: &Self) -> bool {
        self.caller == other.caller
    }

    pub(super) fn has_same_selection(&self, other: &Self) -> bool {
        self.selection == other.selection
    }

    /// The part in which the scopes differ. One common CA is enough, because a rotation adds and removes CAs.
    pub(super) fn difference(&self, other: &Self) -> Option<&'static str> {
        if self.cluster.is_disjoint(&other.cluster) {
            Some("cluster")
        } else if self.caller != other.caller {
            Some("role or client certificate")
        } else if self.selection != other.selection {
            Some("selection of secrets")
        } else {
            None
        }
    }
}

fn describe_credential(client: &Client) -> String {
    if client.http.token.is_some() {
        return "token".to_owned();
    }
    let certificate = client.tls.as_deref().and_then(own_certificate);
    let Some(certificate) = certificate.and_then(|der| CertificateInfo::from_der(&der)) else {
        return "none".to_owned();
    };
    let alt_names = certificate.alt_names.unwrap_or_default();
    let alt_names: Vec<String> = alt_names.into_iter().map(AltName::into_text).collect();
    format!("certificate {} {}", certificate.subject, alt_names.join(","))
}
