//! The failing and late rotations that `status`, `doctor` and the console show.

use super::{progress::Progress, role};
use crate::{connections::Connection, scope::Scope};
use conclave_api::AppState;
use conclave_effects::pause::StatusSource;
use conclave_proto::external_effects::{ExternalEffectsStatus, Failure};
use conclave_service::operations::OperationError;
use conclave_vault::errors::VaultError;
use futures::FutureExt;
use std::sync::Arc;

/// A rotation that is this late is reported even without an error.
const LATE_MS: u64 = 60_000;

pub static STATUS_SOURCE: StatusSource = StatusSource {
    report: |app, status| report(app, status).boxed(),
};

async fn report(app: &Arc<AppState>, status: &mut ExternalEffectsStatus) -> Result<(), OperationError> {
    let (caller, now_ms) = (app.operations.job_caller(), app.cluster.view().time_ms());
    for mount in app
        .mounts_of_type(|engine| engine == crate::BACKEND.engine)
        .await?
    {
        let mut add = |name: String, progress: &Progress, due_ms: Option<u64>| {
            let late_ms = due_ms.filter(|due_ms| now_ms.saturating_sub(*due_ms) >= LATE_MS);
            let failure = progress.failure.as_ref();
            if let Some(since_ms) = failure
                .map(|failure| failure.since_ms)
                .into_iter()
                .chain(late_ms)
                .min()
            {
                let error = failure.map(|failure| failure.message.clone());
                status.failing_rotations.add(Failure {
                    mount: mount.namespace.path_of(&mount.path),
                    name,
                    since_ms,
                    error,
                });
            }
        };
        let roles = role::list(&app.operations, &mount.store(), app.deadline()).await?;
        for (name, role) in roles.iter().filter(|(_, role)| !role.settings.is_held) {
            add(
                format!("static-roles/{name}"),
                &role.progress,
                role.due_ms(now_ms),
            );
        }
        let connections = Connection::list(Scope {
            app,
            caller: &caller,
            mount: &mount,
        })
        .await;
        let connections = connections.map_err(|error| match error {
            VaultError::Operation(error) => error,
            error => OperationError::Invalid(error.message()),
        })?;
        for Connection { name, settings, .. } in connections
            .iter()
            .filter(|connection| !connection.settings.rotation.is_held)
        {
            add(
                format!("config/{name}"),
                &settings.rotation.progress,
                settings.rotation.due_ms(now_ms),
            );
        }
        status.in_use |= !connections.is_empty();
    }
    Ok(())
}
