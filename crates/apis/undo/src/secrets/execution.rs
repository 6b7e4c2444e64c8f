//! Executes the steps for secrets concurrently, and verifies their result. Secrets are independent, so one that is rejected
//! does not stop the others.

use super::{
    CONCURRENCY, SecretStep,
    goal::Action,
    observation::{describe, observe},
};
use crate::{is_done, record_failure};
use conclave_proto::{
    messages::ErrorCode,
    store::STATE_CHANGED,
    tasks::undo::{UndoStep, UndoStepState},
};
use conclave_tasks::{Api, TaskError};
use futures::{StreamExt, stream::FuturesUnordered};
use serde::de::IgnoredAny;
use serde_json::json;
use std::time::{Duration, Instant};

/// No step begins later than this, which leaves a task's remaining time to the plan and the verification.
const DURATION_MAX: Duration = Duration::from_secs(30);

/// Begins the steps in order, and sets the state of each that it began.
pub(crate) async fn execute(api: &Api, steps: &[SecretStep], results: &mut [UndoStep]) {
    let (start, mut running) = (Instant::now(), FuturesUnordered::new());
    let (mut begun_count, mut is_stopped) = (0, false);
    loop {
        while running.len() < CONCURRENCY && begun_count < steps.len() && !is_stopped {
            let (index, step) = (begun_count, &steps[begun_count]);
            running.push(async move { (index, execute_step(api, step).await) });
            begun_count += 1;
        }
        let Some((index, result)) = running.next().await else {
            break;
        };
        is_stopped |= start.elapsed() > DURATION_MAX;
        match result {
            Ok(()) => results[index].state = UndoStepState::Done,
            Err(error) => {
                is_stopped |= !matches!(
                    error.code,
                    ErrorCode::InvalidRequest | ErrorCode::Conflict | ErrorCode::NotFound | ErrorCode::Denied
                );
                record_failure(&mut results[index], &error.message);
            }
        }
    }
    let mut position = 0;
    while let Some(step) = steps[..begun_count].get(position) {
        let count = steps[position..begun_count]
            .iter()
            .take_while(|other| other.location == step.location)
            .count();
        let mount = position..position + count;
        verify(api, &steps[mount.clone()], &mut results[mount]).await;
        position += count;
    }
}

async fn execute_step(api: &Api, step: &SecretStep) -> Result<(), TaskError> {
    for action in &step.actions {
        let mut body = json!({ "location": step.location, "secret": step.name });
        let route = match action {
            Action::Restore => {
                body["deleted_id"] = json!(step.id);
                "store/undelete"
            }
            Action::Undelete { versions, active } => {
                (body["versions"], body["cas"]) = (json!(versions), json!(active.unwrap_or(0)));
                "store/undelete"
            }
            Action::Activate { version, active } => {
                (body["version"], body["cas"]) = (json!(version), json!(active.unwrap_or(0)));
                "store/activate"
            }
            Action::SoftDelete { versions, active } => {
                body["cas"] = json!(active.unwrap_or(0));
                if !action.deletes_active_version() {
                    body["versions"] = json!(versions);
                }
                "store/soft-delete"
            }
            Action::Move { to, active } => {
                body["if_state"] = require_active(api, step, *active).await?.into();
                body["to"] = json!(to);
                "store/move"
            }
        };
        if let Err(error) = api.native_post::<IgnoredAny>(route, &body).await {
            // A version that the Scaleway API deleted becomes active again when it is undeleted.
            let Action::Activate { version, .. } = action else {
                return Err(error);
            };
            require_active(api, step, Some(*version))
                .await
                .map_err(|_| error)?;
        }
    }
    Ok(())
}

/// Returns the secret's state, for a check-and-set.
async fn require_active(api: &Api, step: &SecretStep, active: Option<u32>) -> Result<String, TaskError> {
    let secret = describe(api, &step.location, &step.name).await?;
    let secret = secret.filter(|secret| secret.description.active == active);
    secret
        .map(|secret| secret.state)
        .ok_or_else(|| TaskError::conflict(STATE_CHANGED))
}

/// Reads the secrets of one mount again.
async fn verify(api: &Api, steps: &[SecretStep], results: &mut [UndoStep]) {
    let wanted: Vec<_> = steps
        .iter()
        .map(|step| (step.goal.name.as_str(), &step.goal))
        .collect();
    let observations = observe(api, &steps[0].location, &wanted).await;
    for (SecretStep { goal, .. }, result) in steps.iter().zip(results).filter(|(_, result)| is_done(result)) {
        match observations
            .as_ref()
            .map(|observations| observations.get(&goal.name))
        {
            Ok(Some(secret)) if goal.actions(&goal.name, secret).is_empty() => {}
            Ok(_) => record_failure(result, "it was changed, but is not as planned"),
            Err(error) => record_failure(
                result,
                &format!("it was changed, but not verified: {}", error.message),
            ),
        }
    }
}
