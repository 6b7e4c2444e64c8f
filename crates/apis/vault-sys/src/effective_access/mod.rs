//! Effective access: what a group, role or entity may do, and who gains and loses what by a change.
//!
//! The ACLs come from the code that authorizes requests. Any token may ask, but a result is unknown unless the caller could
//! read every record that it depends on. A request writes one audit entry, however many records there are.
//!
//! | module | purpose |
//! |---|---|
//! | `evaluator` | finds the logins of entities and roles, and builds their ACLs |
//! | `rows` | describes and compares what ACLs allow |
//! | `changes` | whom a change affects |
//! | `overlaps` | the policies that narrow each other |

mod changes;
mod evaluator;
mod overlaps;
mod rows;

use conclave_api::ApiResponse;
use conclave_cluster::model::Action;
use conclave_proto::tasks::effective::{AccessChanges, AccessQuery, ChangeQuery, EffectiveAccess};
use conclave_service::operations::OperationError;
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::VaultError,
    fields::Fields,
    routes::{Field, Kind, RouteOptions, RouteSpec, field},
};
use evaluator::{Evaluator, Login};
use futures::FutureExt;
use serde::de::DeserializeOwned;

const PATHS_MAX: usize = 4_096;
/// The logins of one query, and the entities of one change.
const HOLDERS_MAX: usize = 1_000;

/// Why something cannot be evaluated.
struct Unknown(String);

impl From<OperationError> for Unknown {
    fn from(error: OperationError) -> Self {
        Self(error.to_string())
    }
}

fn require(condition: bool, reason: &str) -> Result<(), Unknown> {
    condition.then_some(()).ok_or_else(|| Unknown(reason.to_owned()))
}

pub(super) fn routes() -> Vec<(&'static str, RouteSpec)> {
    const QUERY: Field = field("query", Kind::Object, "What to evaluate.");
    vec![
        (
            "/sys/internal/ui/effective-access",
            RouteSpec::new("What a group, role or entity may do, if the token may read it and its policies.")
                .write(Action::Info, show)
                .fields(&[QUERY])
                .with_options(RouteOptions::ANY_TOKEN_SPENDING_A_USE),
        ),
        (
            "/sys/internal/ui/access-changes",
            RouteSpec::new(
                "Who would gain and lose access by a change, among those whom the token may read.",
            )
            .write(Action::Info, preview)
            .fields(&[QUERY])
            .with_options(RouteOptions::ANY_TOKEN),
        ),
    ]
}

fn parse_query<Q: DeserializeOwned>(fields: &Fields) -> Result<Q, VaultError> {
    let entry = fields.entries().find(|(name, _)| name.as_str() == "query");
    // serde's message is dropped, because it can quote a value.
    let query = entry.and_then(|(_, json)| serde_json::from_str(json).ok());
    query.ok_or_else(|| {
        VaultError::field(
            "query",
            "it is missing, or has an unknown field or one of the wrong type",
        )
    })
}

async fn show(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let query: AccessQuery = parse_query(&Fields::read(&body)?)?;
    if query.paths.len() > PATHS_MAX {
        return Err(VaultError::field(
            "query",
            format!("it has more than {PATHS_MAX} paths"),
        ));
    }
    call.audit_lookup("effective access").await?;
    let (mut evaluator, mut result) = (Evaluator::new(&call).boxed().await?, EffectiveAccess::default());
    let outcome = evaluate(&mut evaluator, query, &mut result).boxed().await;
    evaluator.tolerate("The effective access", outcome);
    result.unknown = evaluator.unknown;
    Ok(envelope::ok(&call.caller, &result))
}

async fn preview(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let query: ChangeQuery = parse_query(&Fields::read(&body)?)?;
    // Spending a use here would take it from the change itself.
    if call.bearer.has_use_limit() {
        return Ok(envelope::ok(
            &call.caller,
            &AccessChanges::unknown_because("the token has a limited number of uses"),
        ));
    }
    call.audit_lookup("the effect of a change on access").await?;
    let (mut evaluator, mut result) = (Evaluator::new(&call).boxed().await?, AccessChanges::default());
    let outcome = changes::evaluate(&mut evaluator, &query, &mut result)
        .boxed()
        .await;
    evaluator.tolerate("Who gains or loses access", outcome);
    result.changes.sort_by_key(|change| !change.widens);
    result.unknown = evaluator.unknown;
    Ok(envelope::ok(&call.caller, &result))
}

async fn evaluate(
    evaluator: &mut Evaluator<'_>,
    query: AccessQuery,
    result: &mut EffectiveAccess,
) -> Result<(), Unknown> {
    let (mut logins, mut groups) = (Vec::new(), Vec::new());
    if let Some(name) = &query.group
        && let Some(group) = evaluator.group(name)?
    {
        logins.push(Login::of_member(&group.id));
        groups.push(group);
    }
    if let Some(id) = &query.entity
        && let Some(entity) = evaluator.entity(id).await?
    {
        logins.extend(evaluator.entity_logins(&entity).await?);
    }
    if let Some(role) = &query.role {
        logins.extend(evaluator.role_logins(role).await);
    }
    require(
        logins.len() + query.tokens.len() <= HOLDERS_MAX,
        "there are too many different logins",
    )?;
    for token in query.tokens {
        let entity = match &token.entity {
            Some(id) => evaluator.entity(id).await?,
            None => None,
        };
        // The tokens of a deleted entity are denied everything.
        if entity.is_some() == token.entity.is_some() {
            logins.push(Login {
                policies: token.policies,
                entity,
            });
        }
    }
    let groups = evaluator.groups_around(&logins, groups);
    let access = evaluator.access(&logins, &evaluator.index(&groups), None).await?;
    let namespace = &evaluator.call.address.namespace.path;
    for path in query.paths {
        evaluator.check_time().await?;
        let lists = access.acls.iter().map(|acl| acl.capabilities(namespace, &path));
        let common = lists.reduce(|lhs, rhs| lhs.into_iter().filter(|name| rhs.contains(name)).collect());
        result
            .capabilities
            .insert(path, common.into_iter().flatten().map(str::to_owned).collect());
    }
    for (name, policy) in &access.policies {
        if query.group.is_some()
            && name != "default"
            && policy.to_granted_policy(namespace)?.policy.is_templated()
        {
            evaluator.unknown.insert(format!(
                "What the templates of policy {name} allow or deny: it depends on the member"
            ));
        }
    }
    result.policies = access.policies.keys().cloned().collect();
    result.rows = Some(rows::describe(evaluator, &access).await?);
    Ok(())
}
