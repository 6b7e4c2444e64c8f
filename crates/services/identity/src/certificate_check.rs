//! Checks of a client certificate against what the cluster stores.

use super::{AuthzPreconditions, CallerAuthError, ConnectionIdentity};
use conclave_cluster::{command::Precondition, model::SecretId};
use futures::future::BoxFuture;
use tokio::time::Instant;

/// The precondition of a check that could not decide. It never holds, so the authorizer runs before the request has any effect.
pub const UNCHECKED: Precondition = Precondition::Unchanged {
    secret: SecretId([0; 16]),
    revision: 0,
};

/// Runs for each request, and periodically for each stream, of a client certificate that is not a device's. Operators recover
/// a cluster with such certificates, so a check must accept a valid one on a sealed node and without a quorum.
pub trait CertificateCheck: Send + Sync {
    /// Returns `basis` with the preconditions of the result, if it has any.
    fn check<'a>(
        &'a self,
        connection: &'a ConnectionIdentity,
        basis: AuthzPreconditions,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<AuthzPreconditions, CallerAuthError>>;
}
