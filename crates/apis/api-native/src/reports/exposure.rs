//! The handler of the `exposure` report.

use crate::{
    ExternalEffects,
    call::{Call, query_flag},
    errors::NativeError,
};
use conclave_api::{ApiResponse, AppState, token_auth::SecretAccess};
use conclave_certificates::{ChainCheck, revoked_ssh_issuers};
use conclave_cluster::model::Version;
use conclave_proto::reconciliation::Reconciliation;
use conclave_reports::{EngineState, ExposureOptions, ValueAccess, prepare_exposure_with};
use conclave_service::{
    mounts::LocatedMount,
    operations::{ComparisonPermit, OperationError},
};
use conclave_types::{grants::Action as Right, name::FullName};
use futures::future::BoxFuture;
use hyper::Uri;
use std::{collections::HashSet, sync::Arc};

pub(crate) async fn run(
    effects: Option<ExternalEffects>,
    uri: Uri,
    call: Call,
) -> Result<ApiResponse, NativeError> {
    let assesses_writes = query_flag(&uri, "assess_writes")?;
    let (request, permit) = super::begin(&call, "exposure").await?;
    let (app, caller) = (call.app.clone(), call.caller.clone());
    let chains = ChainCheck::new(&app).await?.for_verifiers();
    let options = ExposureOptions {
        access: Some(Box::new(CallerAccess(call))),
        chains: Some(chains),
        assesses_writes,
        engines: Some(Box::new(Engines {
            app: app.clone(),
            effects,
        })),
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

struct Engines {
    app: Arc<AppState>,
    effects: Option<ExternalEffects>,
}

impl EngineState for Engines {
    fn revoked_ssh_issuers<'a>(&'a self, mount: &'a Arc<LocatedMount>) -> BoxFuture<'a, HashSet<String>> {
        Box::pin(revoked_ssh_issuers(&self.app, mount))
    }

    fn reconciliations(&self) -> BoxFuture<'_, Vec<Reconciliation>> {
        Box::pin(async {
            // Without a result, the summary says that it is unknown.
            let status = match self.effects {
                Some(effects) => (effects.status)(&self.app).await.ok(),
                None => None,
            };
            status.and_then(|status| status.connections).unwrap_or_default()
        })
    }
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
