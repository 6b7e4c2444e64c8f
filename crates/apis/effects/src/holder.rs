//! The token that obtained a credential, and how long it keeps the access that produced it.

use crate::Credential;
use conclave_service::{
    leases::{Lease, LeaseSelector, Token},
    mounts::Namespace,
};
use conclave_vault::{call::Call, errors::VaultError, policies};

pub(crate) const END_DATE_WARNING: &str =
    "the lease expires at the end date of the membership that allows it";

/// The token of a credential.
pub struct Holder {
    pub token: Lease<Token>,
    /// The namespace that issued the token.
    pub namespace: Namespace,
    /// When a membership's end date takes the credential's route from the token.
    pub access_end_ms: Option<u64>,
}

impl Holder {
    /// Searches the namespaces whose tokens can use the request's: itself and its ancestors.
    pub async fn find(call: &Call, lease: &Lease<Credential>) -> Result<Option<Self>, VaultError> {
        let Some(id) = lease.content.token else {
            return Ok(None);
        };
        let (app, target) = (&call.app, &call.address.namespace.path);
        let (directory, mut next) = (format!("{}/", target.as_str()), Some(Namespace::root()));
        while let Some(namespace) = next {
            let lookup = app.leases.find::<Token>(
                &namespace.home,
                LeaseSelector::Id(id),
                lease.seen_ms,
                call.deadline(),
            );
            let token = lookup.await?;
            if let Some(token) = token {
                let route = (target, lease.content.path.as_str());
                let access_end_ms =
                    policies::access_end_ms(app, &namespace, &token.content, route, lease.made_ms).await?;
                return Ok(Some(Self {
                    token,
                    namespace,
                    access_end_ms,
                }));
            }
            let children = app.mounts.namespaces_in(&namespace, call.deadline()).await?;
            next = children
                .into_iter()
                .find(|child| directory.starts_with(&format!("{}/", child.path.as_str())));
        }
        Ok(None)
    }
}
