//! Authorization of CRUD API requests. The token's scope is checked first. Then the policy decision point
//! decides or, if there is none, the caller's grants. The decision is added to the audit entry, whether it
//! permits or denies.

use super::{
    caller::Call, crud_operation::CrudOperation, errors::CrudError, location::Location,
    prefetched::PrefetchedDecision, uri::SecretUri,
};
use conclave_audit::Subject;
use conclave_cluster::command::Precondition;
use conclave_identity::{
    Decision, DecisionPointError, Effect, PreconditionGranularity, Verdict,
    policy_point::{ActionName, Entity, EvaluationRequest},
};
use conclave_raft::transport::log_throttle::LogThrottle;
use conclave_service::operations::{Caller, OperationError, SecretMetadata};
use conclave_types::name::{FullName, StorePath};
use hyper::StatusCode;
use serde_json::{Map, Value, json};
use std::sync::Arc;
use tokio::time::Instant;

const LOG_TARGET: &str = "conclave::api::crud::decide";

/// The authorization to perform one operation on one secret.
pub(super) struct Authorization {
    /// The caller, with the decision for the audit entry.
    pub(super) caller: Caller,
    pub(super) name: FullName,
    location: Location,
}

/// The custom metadata keys for a secret's creator and owner. The Vault API shows them too.
pub(super) const CREATED_BY: &str = SecretMetadata::CREATED_BY;
pub(super) const CREATED_AT: &str = SecretMetadata::CREATED_AT;
pub(super) const OWNER: &str = SecretMetadata::OWNER;
/// The resource type in requests to the policy decision point.
const RESOURCE_TYPE: &str = "secret";

impl Authorization {
    /// Adds the preconditions of `other`, so that the operation fails if either secret or mount changes.
    pub(super) fn merge_preconditions(self, call: &Call, other: &Self) -> Self {
        let location = self.location.merge_preconditions(&other.location);
        Self {
            caller: location.bind(&call.app, self.caller),
            name: self.name,
            location,
        }
    }
}

impl Call {
    /// Authorizes `purpose` on the secret that the URI names.
    pub(super) async fn authorize(
        &self,
        purpose: CrudOperation,
        uri: &SecretUri,
    ) -> Result<Authorization, CrudError> {
        let location = Location::resolve(&self.app, uri).await?;
        let name = location.secret(uri)?;
        let precondition = match &self.app.crud.decision_point {
            Some(_) => Some(
                self.app
                    .operations
                    .same_secret_precondition(&name, self.app.deadline())
                    .await?,
            ),
            None => None,
        };
        let decision = self.decide(purpose, uri, Some(&name), precondition).await;
        let caller = self
            .enforce_decision(purpose, Subject::Secret(&name), decision)
            .await?;
        let location = location.with_precondition(precondition);
        Ok(Authorization {
            caller: location.bind(&self.app, caller),
            name,
            location,
        })
    }

    /// Authorizes listing a mount, or a directory in it.
    pub(super) async fn authorize_listing(&self, uri: &SecretUri) -> Result<(Caller, StorePath), CrudError> {
        let location = Location::resolve(&self.app, uri).await?;
        let decision = self.decide(CrudOperation::ReadMetadata, uri, None, None).await;
        let subject = Subject::Store(&location.store);
        let caller = self
            .enforce_decision(CrudOperation::ReadMetadata, subject, decision)
            .await?;
        Ok((location.bind(&self.app, caller), location.store))
    }

    /// Returns the caller with the decision attached if it permits. Otherwise audits the denial.
    async fn enforce_decision(
        &self,
        purpose: CrudOperation,
        subject: Subject<'_>,
        outcome: Result<Decision, Denial>,
    ) -> Result<Caller, CrudError> {
        let caller = |decision| Caller {
            decision: Some(Arc::new(decision)),
            ..self.caller.clone()
        };
        let Denial { decision, error } = match outcome {
            Ok(decision) => return Ok(caller(decision)),
            Err(denial) => denial,
        };
        let deny_error = self
            .app
            .operations
            .deny(&caller(decision), purpose.action(), subject, self.app.deadline())
            .await;
        match deny_error {
            OperationError::Denied => Err(error),
            // The denial could not be audited.
            error => Err(error.into()),
        }
    }

    async fn decide(
        &self,
        purpose: CrudOperation,
        uri: &SecretUri,
        name: Option<&FullName>,
        precondition: Option<Precondition>,
    ) -> Result<Decision, Denial> {
        let decision = |effect, decider: String, verdict: Option<&Verdict>| Decision {
            decided_by: decider,
            decision_id: verdict.map_or_else(
                || self.caller.request_id.to_string(),
                |verdict| verdict.id.clone(),
            ),
            effect,
            obligations: verdict.map_or_else(Vec::new, |verdict| verdict.obligations.clone()),
            purpose: purpose.as_str().to_owned(),
            resource_ref: uri.resource(),
            subject: self.subject(),
        };
        if !self.has_scope(purpose.scope()) {
            return Err(Denial {
                decision: decision(Effect::Deny, Decision::SCOPE.to_owned(), None),
                error: CrudError::ScopeMissing(purpose.scope()),
            });
        }
        let Some(point) = &self.app.crud.decision_point else {
            let is_allowed = self.is_granted(purpose, uri, name) || {
                // Another node may have just granted the permission. If that cannot be checked, the denial
                // cannot be audited either.
                let reauthorization = self
                    .caller
                    .basis
                    .reauthorize(PreconditionGranularity::Records, self.app.deadline());
                reauthorization.await.is_ok() && self.is_granted(purpose, uri, name)
            };
            let effect = if is_allowed { Effect::Permit } else { Effect::Deny };
            let decision = decision(effect, Decision::GRANTS.to_owned(), None);
            return if is_allowed {
                Ok(decision)
            } else {
                Err(Denial {
                    decision,
                    error: CrudError::Denied,
                })
            };
        };
        let evaluation = async {
            let is_this = |prefetch: &&Arc<PrefetchedDecision>| {
                let is_same = prefetch.purpose == purpose && prefetch.resource == *uri;
                is_same && Some(prefetch.precondition) == precondition
            };
            let verdict = match self.prefetched_decision.as_ref().filter(is_this) {
                Some(prefetch) => prefetch.verdict.clone(),
                None => {
                    let question = self.evaluation_request(purpose, uri, name).await?;
                    let (calls, id) = (self.app.identifier.providers().calls(), &self.caller.request_id);
                    point.ask(calls, &question, id, self.app.deadline()).await
                }
            };
            verdict.map_err(|error| {
                log_decision_point_error(&error);
                CrudError::Undecided
            })
        };
        match evaluation.await {
            Ok(verdict) if verdict.is_permitted => Ok(decision(Effect::Permit, point.name(), Some(&verdict))),
            Ok(verdict) => Err(Denial {
                decision: decision(Effect::Deny, point.name(), Some(&verdict)),
                error: CrudError::Denied,
            }),
            Err(error) => Err(Denial {
                decision: decision(Effect::Indeterminate, point.name(), None),
                error,
            }),
        }
    }

    fn is_granted(&self, purpose: CrudOperation, uri: &SecretUri, name: Option<&FullName>) -> bool {
        let grants = self.caller.current_grants();
        let permissions = purpose.required_permissions(uri.fragment.is_some());
        let allows = |name| permissions.iter().all(|right| grants.allows(*right, name));
        // A listing authorizes each name separately later.
        name.map_or(!grants.is_empty(), allows)
    }

    /// Returns a copy of this call for each operation of a bulk request. If the policy decision point
    /// supports batches, all decisions are fetched in one request. `None` entries are skipped.
    pub(super) async fn prefetch_decisions(
        &self,
        targets: &[Option<(CrudOperation, SecretUri)>],
    ) -> Vec<Self> {
        let mut calls = vec![self.clone(); targets.len()];
        let Some(point) = &self.app.crud.decision_point else {
            return calls;
        };
        let (mut batch, mut questions) = (Vec::new(), Vec::new());
        // One deadline for all operations.
        let deadline = self.app.deadline();
        for (position, target) in targets.iter().enumerate() {
            let Some((purpose, uri)) = target
                .as_ref()
                .filter(|(purpose, _)| self.has_scope(purpose.scope()))
            else {
                continue;
            };
            // Skip on error; the operation reports it when it runs.
            let Ok(name) = Location::resolve(&self.app, uri)
                .await
                .and_then(|location| location.secret(uri))
            else {
                continue;
            };
            let Ok(precondition) = self
                .app
                .operations
                .same_secret_precondition(&name, deadline)
                .await
            else {
                continue;
            };
            if let Ok(question) = self.evaluation_request(*purpose, uri, Some(&name)).await {
                batch.push((position, *purpose, uri, precondition));
                questions.push(question);
            }
        }
        if questions.len() < 2 {
            return calls;
        }
        let (providers, id) = (self.app.identifier.providers(), &self.caller.request_id);
        let batch_response = point.ask_all(providers.calls(), &questions, id, self.app.deadline());
        let verdicts = match batch_response.await {
            Ok(verdicts) => verdicts,
            // The batch endpoint is optional. Without it, each operation is authorized separately.
            Err(DecisionPointError::Refused(
                StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED | StatusCode::NOT_IMPLEMENTED,
            )) => return calls,
            Err(error) => vec![Err(error); batch.len()],
        };
        for ((position, purpose, uri, precondition), verdict) in batch.into_iter().zip(verdicts) {
            calls[position].prefetched_decision = Some(Arc::new(PrefetchedDecision {
                purpose,
                resource: uri.clone(),
                precondition,
                verdict,
            }));
        }
        calls
    }

    /// Builds the request to the policy decision point. It never contains a secret's value or a token.
    async fn evaluation_request(
        &self,
        purpose: CrudOperation,
        uri: &SecretUri,
        name: Option<&FullName>,
    ) -> Result<EvaluationRequest, OperationError> {
        let metadata = match name {
            Some(name) => {
                self.app
                    .operations
                    .metadata_for_authorization(name, self.app.deadline())
                    .await?
            }
            None => None,
        };
        let claim = |name: &str| {
            self.claims
                .as_ref()
                .and_then(|claims| claims.named(name))
                .cloned()
        };
        let is_client = claim("sub").is_some_and(|subject| Some(subject) == self.client_id());
        let mut context = Map::new();
        for (field, value) in [
            ("issuer", claim("iss")),
            ("client_id", self.client_id()),
            ("aud", claim("aud")),
            ("token_jti", claim("jti")),
            ("request_id", Some(json!(&*self.caller.request_id))),
        ] {
            context.extend(value.map(|value| (field.to_owned(), value)));
        }
        let action = match purpose {
            CrudOperation::Read => &self.app.crud.read_purpose,
            purpose => purpose.as_str(),
        };
        Ok(EvaluationRequest {
            subject: Entity {
                kind: if is_client { "client" } else { "user" }.to_owned(),
                id: self.subject(),
                properties: Map::new(),
            },
            action: ActionName {
                name: action.to_owned(),
            },
            resource: Entity {
                kind: RESOURCE_TYPE.to_owned(),
                id: uri.resource(),
                properties: metadata.as_ref().map(secret_properties).unwrap_or_default(),
            },
            context,
        })
    }

    fn client_id(&self) -> Option<Value> {
        let claims = self.claims.as_ref()?;
        claims.named("client_id").or_else(|| claims.named("azp")).cloned()
    }
}

/// Logs that the decision point failed. Throttled, because every request fails during an outage.
fn log_decision_point_error(error: &DecisionPointError) {
    static LOG_THROTTLE: LogThrottle = LogThrottle::new();
    if let Some(rejection_count) = LOG_THROTTLE.count(Instant::now()) {
        tracing::warn!(target: LOG_TARGET, %error, undecided = rejection_count, "rejected a request: no policy decision");
    }
}

/// A denied request: the decision for the audit entry, and the error for the client.
struct Denial {
    decision: Decision,
    error: CrudError,
}

/// The properties of an existing secret. `exists` lets a policy tell one without an owner from a new one.
fn secret_properties(metadata: &SecretMetadata) -> Map<String, Value> {
    let pairs = [OWNER, CREATED_BY, CREATED_AT].into_iter();
    let properties =
        pairs.filter_map(|name| Some((name.to_owned(), metadata.custom.get(name)?.as_str().into())));
    properties
        .chain([("exists".to_owned(), Value::Bool(true))])
        .collect()
}
