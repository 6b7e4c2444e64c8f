//! Helpers that the routes for single leases and for prefixes share.

use conclave_api::ApiResponse;
use conclave_effects::{FoundCredential, RevocationMode};
use conclave_service::{
    leases::{Lease, LeaseSelector},
    operations::OperationError,
};
use conclave_vault::{
    call::Call,
    engine_leases::{self, EngineLease},
    envelope,
    errors::{VaultError, invalid},
    lease_id::{parse, split_lease_path},
    tokens::{AnyToken, revoke_lease},
};
use hyper::StatusCode;

/// What to do about leases whose mount cannot revoke what they cover.
const DISABLED_MOUNT_ADVICE: &str =
    "Restore the mount and revoke again, or remove only the leases with sys/leases/revoke-force";

/// The leases of secrets engines whose certificates or accounts a request has not revoked.
#[derive(Default)]
pub(super) struct Unrevoked {
    /// How many remain because their mount is disabled.
    remaining: usize,
    /// How many `revoke-force` has removed although their mount rejected the revocation.
    removed: usize,
    /// The reason for the last rejection.
    reason: String,
    /// The warnings about database and AWS credentials.
    pub(super) credential_warnings: Vec<String>,
}

impl Unrevoked {
    /// Counts leases that their mount has failed to revoke, so that they can be removed. Returns the error instead if the
    /// request is not forced, or if a retry could succeed.
    fn force(&mut self, is_forced: bool, error: VaultError, count: usize) -> Result<(), VaultError> {
        match error {
            VaultError::Operation(OperationError::PreconditionFailed(reason)) if is_forced => {
                self.removed += count;
                self.reason = reason;
                Ok(())
            }
            other => Err(other),
        }
    }

    fn warnings(&self) -> Vec<String> {
        let Self {
            remaining,
            removed,
            reason,
            credential_warnings,
        } = self;
        let mut warnings = credential_warnings.clone();
        if *remaining > 0 {
            warnings.push(format!(
                "Leases of disabled mounts were not revoked: {remaining}. {DISABLED_MOUNT_ADVICE}"
            ));
        }
        if *removed > 0 {
            warnings.push(format!(
                "Leases were removed, but their certificates were not revoked: {removed}. Reason: {reason}"
            ));
        }
        warnings
    }

    /// The response to the revocation, with any warnings.
    pub(super) fn response(&self, call: &Call, sync: Option<bool>) -> ApiResponse {
        let warnings = self.warnings();
        if warnings.is_empty() {
            revocation_response(sync)
        } else {
            envelope::no_content(&call.caller, &warnings)
        }
    }
}

/// A lease that has an ID.
pub(super) enum FoundLease {
    Token(AnyToken),
    Engine(Lease<EngineLease>),
    Credential(Box<FoundCredential>),
}

impl FoundLease {
    /// Revokes the lease, and its children or what it covers.
    pub(super) async fn revoke(self, call: &Call, sync: Option<bool>) -> Result<Unrevoked, VaultError> {
        let mut unrevoked = Unrevoked::default();
        match self {
            Self::Token(token) => token.revoke(&call.app, &call.caller).await?,
            Self::Engine(lease) => revoke_engine_leases(call, &[lease], &mut unrevoked).await?,
            Self::Credential(credential) => {
                unrevoked.credential_warnings = credential.revoke(call, revocation_mode(call, sync)).await?;
            }
        }
        if unrevoked.remaining > 0 {
            return Err(invalid(format!(
                "the lease's mount is disabled. {DISABLED_MOUNT_ADVICE}"
            )));
        }
        Ok(unrevoked)
    }
}

/// Finds the lease with this ID in the request's namespace, after a read barrier.
pub(super) async fn find(call: &Call, id: &str) -> Result<Option<FoundLease>, VaultError> {
    let Some((path, lease)) = parse(id) else {
        return Ok(None);
    };
    if let Some(token) = AnyToken::find(&call.app, &call.address, LeaseSelector::Id(lease)).await? {
        let has_path = token.describe().content.path == path;
        return Ok(has_path.then_some(FoundLease::Token(token)));
    }
    let (leases, selector) = (&call.app.leases, LeaseSelector::Id(lease));
    let lookup = leases.find_now::<EngineLease>(call.namespace_path(), selector, call.deadline());
    if let Some(engine_lease) = lookup.await?.filter(|lease| lease.content.path == path) {
        return Ok(Some(FoundLease::Engine(engine_lease)));
    }
    let credential = FoundCredential::find(call, path, lease).await?;
    Ok(credential.map(|credential| FoundLease::Credential(Box::new(credential))))
}

fn is_forced(call: &Call) -> bool {
    split_lease_path(call.address.rest()).0 == "revoke-force"
}

pub(super) fn revocation_mode(call: &Call, sync: Option<bool>) -> RevocationMode {
    match sync {
        _ if is_forced(call) => RevocationMode::Forced,
        Some(false) => RevocationMode::Queued,
        _ => RevocationMode::Synchronous,
    }
}

/// Revokes leases of secrets engines, and counts the exceptions in `unrevoked`.
pub(super) async fn revoke_engine_leases(
    call: &Call,
    leases: &[Lease<EngineLease>],
    unrevoked: &mut Unrevoked,
) -> Result<(), VaultError> {
    let is_forced = is_forced(call);
    for leases in leases.chunk_by(|a, b| a.content.accessor == b.content.accessor) {
        match engine_leases::mount_of(call, &leases[0].content).await? {
            Some(mount) => match engine_leases::revoke(&call.app, &call.caller, &mount, leases).await {
                Ok(()) => continue,
                Err(error) => unrevoked.force(is_forced, error, leases.len())?,
            },
            None if is_forced => {}
            None => {
                unrevoked.remaining += leases.len();
                continue;
            }
        }
        for lease in leases {
            revoke_lease(&call.app, &call.caller, lease, false).await?;
        }
    }
    Ok(())
}

/// Normalizes a prefix to a directory: empty, or with one trailing slash.
pub(super) fn normalize_prefix(prefix: Option<&str>) -> String {
    match prefix.unwrap_or_default().trim_end_matches('/') {
        "" => String::new(),
        prefix => format!("{prefix}/"),
    }
}

/// The response to a revocation. A caller that sent `sync=false` expects a 202, even if it is complete.
fn revocation_response(sync: Option<bool>) -> ApiResponse {
    ApiResponse::empty(match sync {
        Some(false) => StatusCode::ACCEPTED,
        _ => StatusCode::NO_CONTENT,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn force_overrides_only_a_rejection_and_warns() {
        let rejection = || VaultError::from(OperationError::PreconditionFailed("it is full".to_owned()));
        let mut unrevoked = Unrevoked::default();
        assert!(unrevoked.force(false, rejection(), 1).is_err());
        assert!(
            unrevoked
                .force(true, OperationError::NoMajority.into(), 1)
                .is_err()
        );
        assert!(unrevoked.warnings().is_empty());
        unrevoked.force(true, rejection(), 2).unwrap();
        assert_eq!(
            unrevoked.warnings(),
            ["Leases were removed, but their certificates were not revoked: 2. Reason: it is full"]
        );
    }
}
