//! Asks the node's evaluator for effective access. A failure makes the result unknown, and never fails the task.

use crate::{Api, TaskError, api::typed};
pub use conclave_proto::tasks::effective::role_query;
use conclave_proto::tasks::effective::{
    ACCESS_PATH, AccessChanges, AccessQuery, CHANGES_PATH, ChangeQuery, EffectiveAccess, TokenQuery,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The access of a member who has nothing else.
pub(crate) async fn of_group(api: &Api, name: &str) -> EffectiveAccess {
    access(
        api,
        &AccessQuery {
            group: Some(name.to_owned()),
            ..AccessQuery::default()
        },
    )
    .await
}

/// What a person can do with any of their logins and tokens.
pub(crate) async fn of_person(
    api: &Api,
    entity_id: Option<&str>,
    tokens: BTreeSet<TokenQuery>,
) -> EffectiveAccess {
    access(
        api,
        &AccessQuery {
            entity: entity_id.map(str::to_owned),
            tokens,
            ..AccessQuery::default()
        },
    )
    .await
}

/// What an application can do with its role, entities and tokens.
pub(crate) async fn of_role(api: &Api, path: &str, tokens: BTreeSet<TokenQuery>) -> EffectiveAccess {
    match api.read(path).await {
        Ok(role) => {
            let role = Some(role_query(path, role.as_ref()));
            access(
                api,
                &AccessQuery {
                    role,
                    tokens,
                    ..AccessQuery::default()
                },
            )
            .await
        }
        Err(error) => unknown_access(error),
    }
}

pub async fn access(api: &Api, query: &AccessQuery) -> EffectiveAccess {
    try_access(api, query).await.unwrap_or_else(unknown_access)
}

pub(crate) async fn try_access(api: &Api, query: &AccessQuery) -> Result<EffectiveAccess, TaskError> {
    send(api, ACCESS_PATH, json!(query)).await
}

/// Call it before making the change.
pub async fn changes(api: &Api, query: &ChangeQuery) -> AccessChanges {
    let result = send(api, CHANGES_PATH, json!(query)).await;
    result.unwrap_or_else(|error| AccessChanges::unknown_because(&error.message))
}

async fn send<T: DeserializeOwned>(api: &Api, path: &str, query: Value) -> Result<T, TaskError> {
    let reply = api.write(path, &json!({ "query": query })).await?;
    typed(path, reply.data()?.unwrap_or_default())
}

fn unknown_access(error: TaskError) -> EffectiveAccess {
    EffectiveAccess {
        unknown: [format!("The effective access: {}", error.message)].into(),
        ..EffectiveAccess::default()
    }
}
