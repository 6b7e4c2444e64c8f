//! Authorizes and audits reports and their comparisons of values, and limits how many run concurrently.

use super::{
    Caller, FairPermit, OperationError, Operations, PreconditionGranularity,
    call::{Call, by_name_key},
};
use conclave_audit::Subject;
use conclave_cluster::{
    command::{MetadataRead, Operation},
    model::{Action, SecretId, Version},
    state::StateView,
};
use conclave_seal::{DecryptError, Keyring};
use conclave_types::{audit_details, grants::Action as Right, name::FullName, plaintext::Plaintext};
use futures::future::BoxFuture;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// Proof that a report was authorized and audited. Dropping it lets the next report run.
pub struct ReportPermit {
    operations: Arc<Operations>,
    caller: Caller,
    _permit: FairPermit,
}

/// Proof that a quorum has logged who compares the values of the secret with this name.
pub struct ComparisonPermit(FullName);

/// How long it may take to authorize the caller of a running report again.
const RECHECK_TIMEOUT: Duration = Duration::from_secs(5);

impl Operations {
    /// The maximum number of concurrent reports. Each uses a thread, and one caller gets at most half.
    pub(super) const REPORTS_MAX: usize = 4;

    /// Authorizes and audits the report with this name. Requires `audit`. Once this returns, this node has
    /// applied everything that was committed before.
    pub fn begin_report<'a>(
        self: &'a Arc<Self>,
        caller: &'a Caller,
        report: &'a str,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<ReportPermit, OperationError>> {
        Box::pin(async move {
            let detail = format!("report {report}");
            let call =
                Call::begin(self, caller, Action::AuditRead, Subject::Other(&detail), deadline).await?;
            call.require(Right::Audit, None).await?;
            let permit = self.reports.acquire(caller.account(), deadline).await?;
            call.audit_read(MetadataRead::Other).await?;
            Ok(ReportPermit {
                operations: self.clone(),
                caller: caller.clone(),
                _permit: permit,
            })
        })
    }

    /// Authorizes and audits a comparison of a secret's values. Requires `get`. The caller receives no value, so this is
    /// audited as `audit-read` of the secret, and is no use of it.
    pub fn begin_comparison<'a>(
        &'a self,
        caller: &'a Caller,
        name: &'a FullName,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<ComparisonPermit, OperationError>> {
        Box::pin(async move {
            let mut call =
                Call::begin(self, caller, Action::AuditRead, Subject::Secret(name), deadline).await?;
            call.detail = Some(audit_details::FIELD_COMPARISON.to_owned());
            call.require(Right::Get, None).await?;
            let secret = by_name_key(call.keyring.name_key(name));
            call.execute(Operation::Look(MetadataRead::Secret(secret)))
                .await?;
            Ok(ComparisonPermit(name.clone()))
        })
    }
}

impl ComparisonPermit {
    /// The name that was audited.
    pub fn name(&self) -> &FullName {
        &self.0
    }

    /// Decrypts a version of a secret that has the audited name, or had it when it was deleted. The value must not
    /// be returned to the caller. Blocks.
    pub fn decrypt(
        &self,
        view: &StateView,
        keyring: &Keyring,
        secret: SecretId,
        version: Version,
    ) -> Result<Plaintext, OperationError> {
        let corrupt = |error: DecryptError| OperationError::Damaged(error.to_string());
        let record = view.secret(&secret)?.ok_or(OperationError::NotFound)?;
        if keyring.decrypt_name(secret, &record.name).map_err(corrupt)? != self.0 {
            return Err(OperationError::Denied);
        }
        let digest = view.version(&secret, version)?.and_then(|record| record.digest);
        let value = view.encrypted_value(&secret, version)?.zip(digest);
        let (value, digest) = value.ok_or(OperationError::VersionNotFound)?;
        keyring.decrypt_value(secret, &value, &digest).map_err(corrupt)
    }
}

impl ReportPermit {
    /// Fails if this node was sealed, or if the caller's credential or its `audit` permission was revoked in
    /// the replicated state.
    pub async fn check(&self) -> Result<(), OperationError> {
        self.operations.sealer.keyring()?;
        if !self.operations.is_still_authorized(&self.caller) {
            let deadline = Instant::now() + RECHECK_TIMEOUT;
            let basis = &self.caller.basis;
            if !basis
                .reauthorize(PreconditionGranularity::Records, deadline)
                .await?
            {
                return Err(OperationError::Denied);
            }
        }
        if self.caller.current_grants().allows_cluster(Right::Audit) {
            Ok(())
        } else {
            Err(OperationError::Denied)
        }
    }
}
