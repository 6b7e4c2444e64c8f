//! The client of a policy decision point, using the AuthZEN [Authorization API
//! 1.0](https://openid.net/specs/authorization-api-1_0.html).
//!
//! Decisions are never cached, so obligations that limit a decision's lifetime or uses are met automatically.
//! Only `"decision": true` permits.

use super::jwt::{ProviderClients, ProviderError, ProviderResponse, ProviderUrl};
use conclave_types::random::random_bytes;
use hyper::{Method, StatusCode};
use serde::Serialize;
use serde_json::{Map, Value};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, timeout_at};
use zeroize::Zeroizing;

/// The configuration of a policy decision point.
#[derive(Clone)]
pub struct PolicyDecisionPoint {
    /// The base URL of its API.
    pub site: ProviderUrl,
    /// The bearer token to present, if any.
    pub token: Option<Arc<Zeroizing<String>>>,
    /// The timeout of a decision, including retries.
    pub timeout: Duration,
    /// How often a request without a response is retried.
    pub retries: u32,
    /// The obligations that may be ignored.
    pub advisory: Vec<String>,
}

/// An AuthZEN evaluation request.
#[derive(Clone, Serialize)]
pub struct EvaluationRequest {
    /// The caller.
    pub subject: Entity,
    /// The requested operation.
    pub action: ActionName,
    /// The target of the operation.
    pub resource: Entity,
    /// Further facts about the request.
    #[serde(skip_serializing_if = "Map::is_empty")]
    pub context: Map<String, Value>,
}

/// An AuthZEN subject or resource.
#[derive(Clone, Serialize)]
pub struct Entity {
    /// The entity's type.
    #[serde(rename = "type")]
    pub kind: String,
    /// The entity's ID.
    pub id: String,
    /// The entity's attributes.
    #[serde(skip_serializing_if = "Map::is_empty")]
    pub properties: Map<String, Value>,
}

/// An AuthZEN action.
#[derive(Clone, Serialize)]
pub struct ActionName {
    /// The action's name.
    pub name: String,
}

/// The decision point's verdict.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Verdict {
    /// Whether the operation is permitted.
    pub is_permitted: bool,
    /// The decision point's ID for this decision, or a random one if it gave none.
    pub id: String,
    /// The names of the attached obligations.
    pub obligations: Vec<String>,
}

/// Why no decision was obtained. No message quotes the request.
#[derive(Clone, Debug, thiserror::Error)]
pub enum DecisionPointError {
    /// The HTTP request failed.
    #[error("the policy decision point {0}")]
    Unanswered(#[from] ProviderError),
    /// The response's status was not 200.
    #[error("the policy decision point responded with {0}")]
    Refused(StatusCode),
    /// The request timed out.
    #[error("the policy decision point did not respond in time")]
    Late,
    /// The response is not a valid decision.
    #[error("the policy decision point's response is not a valid decision")]
    Unusable,
}

/// The obligations that are met automatically, because decisions are never cached.
const ALWAYS_MET_OBLIGATIONS: [&str; 6] = [
    "lifetime",
    "max_uses",
    "must_revalidate_on",
    "ttl",
    "ttl_s",
    "uses",
];
const EVALUATION_PATH: &str = "access/v1/evaluation";
const EVALUATIONS_PATH: &str = "access/v1/evaluations";

impl PolicyDecisionPoint {
    /// The decision point's name in audit entries.
    pub fn name(&self) -> String {
        self.site.host()
    }

    /// Requests one decision.
    pub async fn ask(
        &self,
        calls: &ProviderClients,
        question: &EvaluationRequest,
        request_id: &str,
        deadline: Instant,
    ) -> Result<Verdict, DecisionPointError> {
        let response = self
            .post(calls, EVALUATION_PATH, question, request_id, deadline)
            .await?;
        self.parse_verdict(&response)
    }

    /// Requests several decisions in one batch. An invalid one does not affect the others.
    pub async fn ask_all(
        &self,
        calls: &ProviderClients,
        questions: &[EvaluationRequest],
        request_id: &str,
        deadline: Instant,
    ) -> Result<Vec<Result<Verdict, DecisionPointError>>, DecisionPointError> {
        #[derive(Serialize)]
        struct BatchRequest<'a> {
            evaluations: &'a [EvaluationRequest],
        }
        let batch = BatchRequest {
            evaluations: questions,
        };
        let response = self
            .post(calls, EVALUATIONS_PATH, &batch, request_id, deadline)
            .await?;
        let evaluations = response.get("evaluations").and_then(Value::as_array);
        let evaluations = evaluations.filter(|evaluations| evaluations.len() == questions.len());
        let evaluations = evaluations.ok_or(DecisionPointError::Unusable)?;
        Ok(evaluations
            .iter()
            .map(|evaluation| self.parse_verdict(evaluation))
            .collect())
    }

    async fn post(
        &self,
        calls: &ProviderClients,
        path: &str,
        payload: &impl Serialize,
        request_id: &str,
        deadline: Instant,
    ) -> Result<Value, DecisionPointError> {
        let site = self.site.below(path);
        let until = deadline.min(Instant::now() + self.timeout);
        let mut retries = 0;
        loop {
            let call = calls.ask(
                &site,
                Method::POST,
                |request| {
                    let request = request.json(payload).header("x-request-id", request_id);
                    match &self.token {
                        Some(token) => request.bearer_auth(token.as_str()),
                        None => request,
                    }
                },
                until,
            );
            let response = match timeout_at(until, call).await {
                Err(_) => return Err(DecisionPointError::Late),
                Ok(response) => response,
            };
            match response {
                Ok(ProviderResponse {
                    status: StatusCode::OK,
                    body,
                }) => {
                    return serde_json::from_slice(&body).map_err(|_| DecisionPointError::Unusable);
                }
                Ok(ProviderResponse { status, .. }) => return Err(DecisionPointError::Refused(status)),
                Err(_) if retries < self.retries && Instant::now() < until => retries += 1,
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Parses a decision. An obligation that is neither met nor advisory turns a permit into a denial.
    fn parse_verdict(&self, evaluation: &Value) -> Result<Verdict, DecisionPointError> {
        let decision = evaluation.get("decision").and_then(Value::as_bool);
        let decision = decision.ok_or(DecisionPointError::Unusable)?;
        let context = evaluation.get("context");
        let context_field = |name: &str| context.and_then(|context| context.get(name));
        let id = context_field("decision_id")
            .or_else(|| context_field("id"))
            .and_then(bounded_text);
        let obligations = context_field("obligations").map_or(Some(Vec::new()), obligation_names);
        let obligations = obligations.ok_or(DecisionPointError::Unusable)?;
        let is_met_or_advisory = |obligation: &String| {
            ALWAYS_MET_OBLIGATIONS.contains(&obligation.as_str()) || self.advisory.contains(obligation)
        };
        Ok(Verdict {
            is_permitted: decision && obligations.iter().all(is_met_or_advisory),
            id: id.unwrap_or_else(|| format!("{:032x}", u128::from_be_bytes(random_bytes()))),
            obligations,
        })
    }
}

/// The maximum length of an ID or name from a response. They are stored in the audit log.
const TEXT_BYTES_MAX: usize = 256;
/// The maximum number of obligations in a decision.
const OBLIGATIONS_MAX: usize = 32;

fn bounded_text(value: &Value) -> Option<String> {
    let text = match value {
        Value::String(text) => text.clone(),
        Value::Number(number) => number.to_string(),
        _ => return None,
    };
    let is_short = !text.is_empty() && text.len() <= TEXT_BYTES_MAX;
    (is_short && !text.chars().any(char::is_control)).then_some(text)
}

/// The names of a decision's obligations. They may be a list of strings, a list of objects with an `id`,
/// `type` or `name`, or the keys of one object. `None` for any other form.
fn obligation_names(obligations: &Value) -> Option<Vec<String>> {
    let names: Option<Vec<String>> = match obligations {
        Value::Null => Some(Vec::new()),
        Value::Object(fields) => fields
            .keys()
            .map(|name| bounded_text(&Value::from(name.as_str())))
            .collect(),
        Value::Array(elements) => {
            let name = |obligation: &Value| match obligation {
                Value::Object(fields) => {
                    let mut names = ["id", "type", "name"].into_iter();
                    names.find_map(|name| fields.get(name).and_then(bounded_text))
                }
                other => bounded_text(other),
            };
            elements.iter().map(name).collect()
        }
        _ => None,
    };
    names.filter(|names| names.len() <= OBLIGATIONS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn point(advisory: &[&str]) -> PolicyDecisionPoint {
        PolicyDecisionPoint {
            site: ProviderUrl::new("http://127.0.0.1:1", "").expect("the URI is valid"),
            token: None,
            timeout: Duration::from_secs(2),
            retries: 0,
            advisory: advisory.iter().map(|name| (*name).to_owned()).collect(),
        }
    }

    #[test]
    fn only_a_plain_true_permits() {
        let point = point(&[]);
        let permits = |response: Value| {
            point
                .parse_verdict(&response)
                .ok()
                .map(|verdict| verdict.is_permitted)
        };
        assert_eq!(permits(json!({"decision": true})), Some(true));
        assert_eq!(permits(json!({"decision": false})), Some(false));
        for garbage in [
            json!({"decision": "true"}),
            json!({"decision": 1}),
            json!({}),
            json!([true]),
            json!(true),
        ] {
            assert_eq!(permits(garbage.clone()), None, "{garbage}");
        }
    }

    #[test]
    fn a_verdict_has_the_decision_points_id_or_a_random_one() {
        let id = |context: Value| {
            let verdict = point(&[]).parse_verdict(&json!({"decision": true, "context": context}));
            verdict.expect("the decision is valid").id
        };
        assert_eq!(id(json!({"decision_id": "d-1", "id": "0"})), "d-1");
        assert_eq!(id(json!({"id": 7})), "7");
        for none in [
            json!({}),
            json!({"id": ""}),
            json!({"id": "a\nb"}),
            json!({"id": "a".repeat(1000)}),
            json!(null),
        ] {
            assert_eq!(id(none).len(), 32);
        }
    }

    #[test]
    fn an_unknown_obligation_denies() {
        let permits = |advisory: &[&str], obligations: Value| {
            let response = json!({"decision": true, "context": {"obligations": obligations}});
            point(advisory)
                .parse_verdict(&response)
                .ok()
                .map(|verdict| verdict.is_permitted)
        };
        assert_eq!(
            permits(&[], json!([{"id": "ttl", "value": 300}, "max_uses"])),
            Some(true)
        );
        assert_eq!(permits(&[], json!({"ttl_s": 300})), Some(true));
        assert_eq!(permits(&[], json!(["redact"])), Some(false));
        assert_eq!(permits(&["redact"], json!([{"type": "redact"}])), Some(true));
        for garbage in [json!([{}]), json!("redact"), json!([[]]), json!(vec!["ttl"; 33])] {
            assert_eq!(permits(&[], garbage.clone()), None, "{garbage}");
        }
    }
}
