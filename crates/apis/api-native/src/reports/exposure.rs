//! The handler of the `exposure` report.

use crate::{
    ExternalEffects,
    call::{Call, query_flag},
    errors::NativeError,
};
use conclave_api::{ApiResponse, token_auth::SecretAccess};
use conclave_certificates::ChainCheck;
use conclave_cluster::model::Version;
use conclave_reports::{ExposureOptions, ValueAccess, prepare_exposure_with};
use conclave_service::operations::{ComparisonPermit, OperationError};
use conclave_types::{grants::Action as Right, name::FullName};
use futures::future::BoxFuture;
use hyper::Uri;

pub(crate) async fn run(
    effects: Option<ExternalEffects>,
    uri: Uri,
    call: Call,
) -> Result<ApiResponse, NativeError> {
    let assesses_writes = query_flag(&uri, "assess_writes")?;
    let (request, permit) = super::begin(&call, "exposure").await?;
    let (app, caller) = (call.app.clone(), call.caller.clone());
    let chains = ChainCheck::new(&app).await?.for_verifiers();
    let chains = chains.with_ssh_issuers(&app).await?;
    // Without a result, the summary says that it is unknown.
    let status = match effects {
        Some(effects) => (effects.status)(&app).await.unwrap_or_default(),
        None => Default::default(),
    };
    let options = ExposureOptions {
        access: Some(Box::new(CallerAccess(call))),
        chains: Some(chains),
        assesses_writes,
        reconciliations: status.connections.unwrap_or_default(),
    };
    let job = prepare_exposure_with(
        &app.audit_search,
        &caller,
        request.selection,
        options,
        app.deadline(),
    );
    Ok(super::respond(permit, job.await?))
}

/// The permissions of the report's caller on secrets: its policies if it has a token, and otherwise its grants.
struct CallerAccess(Call);

impl ValueAccess for CallerAccess {
    fn may_read<'a>(
        &'a self,
        name: &'a FullName,
        version: Option<Version>,
    ) -> BoxFuture<'a, Result<bool, OperationError>> {
        Box::pin(async move {
            let Some(token) = self.0.credential.token() else {
                return Ok(self.0.caller.current_grants().allows(Right::Get, name));
            };
            // A report spends one use of a limited token, which must not pay for any number of secrets.
            if token
                .leases()
                .is_some_and(|leases| leases.token.uses_left.is_some())
            {
                return Ok(false);
            }
            token.would_allow(name, SecretAccess::Read(version), false).await
        })
    }

    fn begin_comparison<'a>(
        &'a self,
        name: &'a FullName,
    ) -> BoxFuture<'a, Result<ComparisonPermit, OperationError>> {
        Box::pin(async move {
            let Call {
                app,
                caller,
                credential,
                ..
            } = &self.0;
            let caller = credential
                .authorize(caller, name, SecretAccess::Read(None))
                .await?;
            app.operations
                .begin_comparison(&caller, name, app.deadline())
                .await
        })
    }
}
