//! Whether a call may do something: first by its token's scope, then by the policy decision point, or where there is none by
//! the caller's grants. What was decided goes into the record of what is done, or that it was not.

use super::{
    caller::Call, errors::Refusal, foreseen::Foreseen, place::Place, purpose::Purpose, uri::SecretUri,
};
use conclave_audit::Subject;
use conclave_cluster::command::Precondition;
use conclave_identity::{
    By, Decision, Effect, Undecided, Verdict,
    policy_point::{Entity, Named, Question},
};
use conclave_raft::transport::strangers::Reports;
use conclave_service::operations::{Caller, OperationError, SecretMetadata};
use conclave_types::name::{FullName, StorePath};
use hyper::StatusCode;
use serde_json::{Map, Value, json};
use std::sync::Arc;
use tokio::time::Instant;

const LOG_TARGET: &str = "conclave::api::crud::decide";

/// A call that may do one thing to one secret.
pub(super) struct Allowed {
    /// With the decision that records name.
    pub(super) caller: Caller,
    /// The secret.
    pub(super) name: FullName,
    place: Place,
}

/// Who made a secret, and whose it is: pairs that Vault's API shows too.
pub(super) const CREATED_BY: &str = SecretMetadata::CREATED_BY;
pub(super) const CREATED_AT: &str = SecretMetadata::CREATED_AT;
pub(super) const OWNER: &str = SecretMetadata::OWNER;
/// What a policy decision point calls what it decides about.
const SECRET: &str = "secret";

impl Allowed {
    /// The same, as long as what the other one may do is where it was as well.
    pub(super) fn beside(self, call: &Call, other: &Self) -> Self {
        let place = self.place.beside(&other.place);
        Self {
            caller: place.bind(&call.edge, self.caller),
            name: self.name,
            place,
        }
    }
}

impl Call {
    /// Lets the call do this to the secret that a URI names.
    pub(super) async fn allow(&self, purpose: Purpose, uri: &SecretUri) -> Result<Allowed, Refusal> {
        let place = Place::of(&self.edge, uri).await?;
        let name = place.secret(uri)?;
        let standing = match &self.edge.crud.decision_point {
            Some(_) => Some(self.edge.operations.standing(&name, self.edge.deadline()).await?),
            None => None,
        };
        let decision = self.decide(purpose, uri, Some(&name), standing).await;
        let caller = self.follow(purpose, Subject::Secret(&name), decision).await?;
        let place = place.decided_about(standing);
        Ok(Allowed {
            caller: place.bind(&self.edge, caller),
            name,
            place,
        })
    }

    /// Lets the call look through a store, or what lies below a part of a name in it.
    pub(super) async fn allow_listing(&self, uri: &SecretUri) -> Result<(Caller, StorePath), Refusal> {
        let place = Place::of(&self.edge, uri).await?;
        let decision = self.decide(Purpose::ReadMetadata, uri, None, None).await;
        let subject = Subject::Store(&place.store);
        let caller = self.follow(Purpose::ReadMetadata, subject, decision).await?;
        Ok((place.bind(&self.edge, caller), place.store))
    }

    /// Goes on as was decided, or records that it does not.
    async fn follow(
        &self,
        purpose: Purpose,
        subject: Subject<'_>,
        decided: Result<Decision, Refused>,
    ) -> Result<Caller, Refusal> {
        let caller = |decision| Caller {
            decision: Some(Arc::new(decision)),
            ..self.caller.clone()
        };
        let Refused { decision, refusal } = match decided {
            Ok(decision) => return Ok(caller(decision)),
            Err(refused) => refused,
        };
        let recorded = self
            .edge
            .operations
            .deny(&caller(decision), purpose.action(), subject, self.edge.deadline())
            .await;
        match recorded {
            OperationError::Denied => Err(refusal),
            // It could not be recorded.
            error => Err(error.into()),
        }
    }

    async fn decide(
        &self,
        purpose: Purpose,
        uri: &SecretUri,
        name: Option<&FullName>,
        standing: Option<Precondition>,
    ) -> Result<Decision, Refused> {
        let decision = |effect, decided_by: String, verdict: Option<&Verdict>| Decision {
            decided_by,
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
            return Err(Refused {
                decision: decision(Effect::Deny, Decision::SCOPE.to_owned(), None),
                refusal: Refusal::ScopeMissing(purpose.scope()),
            });
        }
        let Some(point) = &self.edge.crud.decision_point else {
            let is_allowed = self.is_granted(purpose, uri, name) || {
                // Another node may have given the right just now. Where nobody can say, neither can the refusal be recorded.
                let judging = self.caller.basis.judge_again(By::Records, self.edge.deadline());
                judging.await.is_ok() && self.is_granted(purpose, uri, name)
            };
            let effect = if is_allowed { Effect::Permit } else { Effect::Deny };
            let decision = decision(effect, Decision::GRANTS.to_owned(), None);
            return if is_allowed {
                Ok(decision)
            } else {
                Err(Refused {
                    decision,
                    refusal: Refusal::Denied,
                })
            };
        };
        let asked = async {
            let is_this = |foreseen: &&Arc<Foreseen>| {
                let is_same = foreseen.purpose == purpose && foreseen.resource == *uri;
                is_same && Some(foreseen.standing) == standing
            };
            let verdict = match self.foreseen.as_ref().filter(is_this) {
                Some(foreseen) => foreseen.verdict.clone(),
                None => {
                    let question = self.question(purpose, uri, name).await?;
                    let (calls, id) = (self.edge.identifier.providers().calls(), &self.caller.request_id);
                    point.ask(calls, &question, id, self.edge.deadline()).await
                }
            };
            verdict.map_err(|error| {
                report_undecided(&error);
                Refusal::Undecided
            })
        };
        match asked.await {
            Ok(verdict) if verdict.is_permitted => Ok(decision(Effect::Permit, point.name(), Some(&verdict))),
            Ok(verdict) => Err(Refused {
                decision: decision(Effect::Deny, point.name(), Some(&verdict)),
                refusal: Refusal::Denied,
            }),
            Err(refusal) => Err(Refused {
                decision: decision(Effect::Indeterminate, point.name(), None),
                refusal,
            }),
        }
    }

    fn is_granted(&self, purpose: Purpose, uri: &SecretUri, name: Option<&FullName>) -> bool {
        let grants = self.caller.rights();
        let rights = purpose.rights(uri.fragment.is_some());
        let allows = |name| rights.iter().all(|right| grants.allows(*right, name));
        // Of a listing each name is looked at by itself.
        name.map_or(!grants.is_empty(), allows)
    }

    /// The same call for each of several things that one request wants done. A policy decision point is asked about all of them
    /// at once, if it can be; what is `None` is none of its business.
    pub(super) async fn foreseeing(&self, wanted: &[Option<(Purpose, SecretUri)>]) -> Vec<Self> {
        let mut calls = vec![self.clone(); wanted.len()];
        let Some(point) = &self.edge.crud.decision_point else {
            return calls;
        };
        let (mut asked, mut questions) = (Vec::new(), Vec::new());
        // For all of them together.
        let deadline = self.edge.deadline();
        for (position, wanted) in wanted.iter().enumerate() {
            let Some((purpose, uri)) = wanted
                .as_ref()
                .filter(|(purpose, _)| self.has_scope(purpose.scope()))
            else {
                continue;
            };
            // What cannot be asked is told when its turn comes.
            let Ok(name) = Place::of(&self.edge, uri)
                .await
                .and_then(|place| place.secret(uri))
            else {
                continue;
            };
            let Ok(standing) = self.edge.operations.standing(&name, deadline).await else {
                continue;
            };
            if let Ok(question) = self.question(*purpose, uri, Some(&name)).await {
                asked.push((position, *purpose, uri, standing));
                questions.push(question);
            }
        }
        if questions.len() < 2 {
            return calls;
        }
        let (providers, id) = (self.edge.identifier.providers(), &self.caller.request_id);
        let answered = point.ask_all(providers.calls(), &questions, id, self.edge.deadline());
        let verdicts = match answered.await {
            Ok(verdicts) => verdicts,
            // It need not know this question: then it is asked about one after the other.
            Err(Undecided::Refused(
                StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED | StatusCode::NOT_IMPLEMENTED,
            )) => return calls,
            Err(error) => vec![Err(error); asked.len()],
        };
        for ((position, purpose, uri, standing), verdict) in asked.into_iter().zip(verdicts) {
            calls[position].foreseen = Some(Arc::new(Foreseen {
                purpose,
                resource: uri.clone(),
                standing,
                verdict,
            }));
        }
        calls
    }

    /// What the decision point is asked: never a value, nor a token.
    async fn question(
        &self,
        purpose: Purpose,
        uri: &SecretUri,
        name: Option<&FullName>,
    ) -> Result<Question, OperationError> {
        let said = match name {
            Some(name) => self.edge.operations.said_of(name, self.edge.deadline()).await?,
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
            Purpose::Read => &self.edge.crud.read_purpose,
            purpose => purpose.as_str(),
        };
        Ok(Question {
            subject: Entity {
                kind: if is_client { "client" } else { "user" }.to_owned(),
                id: self.subject(),
                properties: Map::new(),
            },
            action: Named {
                name: action.to_owned(),
            },
            resource: Entity {
                kind: SECRET.to_owned(),
                id: uri.resource(),
                properties: said.as_ref().map(properties).unwrap_or_default(),
            },
            context,
        })
    }

    fn client_id(&self) -> Option<Value> {
        let claims = self.claims.as_ref()?;
        claims.named("client_id").or_else(|| claims.named("azp")).cloned()
    }
}

/// While it does not answer, each request comes here.
fn report_undecided(error: &Undecided) {
    static REPORTS: Reports = Reports::new();
    if let Some(undecided) = REPORTS.count(Instant::now()) {
        tracing::warn!(target: LOG_TARGET, %error, undecided, "nothing is done that was not decided");
    }
}

/// What is not done, and what its record says.
struct Refused {
    decision: Decision,
    refusal: Refusal,
}

/// The properties of an existing secret. `exists` lets a policy tell one without an owner from a new one.
fn properties(said: &SecretMetadata) -> Map<String, Value> {
    let pairs = [OWNER, CREATED_BY, CREATED_AT].into_iter();
    let known = pairs.filter_map(|name| Some((name.to_owned(), said.custom.get(name)?.as_str().into())));
    known.chain([("exists".to_owned(), Value::Bool(true))]).collect()
}
