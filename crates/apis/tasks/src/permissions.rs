//! Collects the permissions that a task needs, and checks them all before its first change.

use crate::{Api, TaskError, api::strings};
use conclave_proto::tasks::{MissingPermission, as_directory};
use conclave_vault_client::Reason;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The capabilities that a task needs, by path.
#[derive(Default)]
pub struct Permissions {
    required: BTreeMap<String, BTreeSet<&'static str>>,
    /// The first denied request. The plan rests on a guess from then on, so it must not be applied.
    denial: Option<TaskError>,
}

/// The limit of `sys/capabilities-self` is 4,096.
const PATHS_PER_REQUEST: usize = 1_000;

impl Permissions {
    /// Notes that a later request needs these capabilities. The path of a list ends in a slash.
    pub fn require(&mut self, path: &str, capabilities: &[&'static str]) {
        self.required
            .entry(path.to_owned())
            .or_default()
            .extend(capabilities);
    }

    /// Reads an object for the plan. A denied read counts as a missing object, so that planning continues and [`Self::check`]
    /// can name everything that is missing.
    pub async fn read(&mut self, api: &Api, path: &str) -> Result<Option<Value>, TaskError> {
        let result = api.read(path).await;
        self.tolerate(path, "read", result)
    }

    /// Like [`Self::read`], for an object that has a type.
    pub(crate) async fn read_as<T: DeserializeOwned>(
        &mut self,
        api: &Api,
        path: &str,
    ) -> Result<Option<T>, TaskError> {
        let result = api.read_as(path).await;
        self.tolerate(path, "read", result)
    }

    /// Like [`Self::read`], for the result of any request that changes nothing.
    pub fn tolerate<T: Default>(
        &mut self,
        path: &str,
        capability: &'static str,
        result: Result<T, TaskError>,
    ) -> Result<T, TaskError> {
        match result {
            Err(error) if error.is_denied() => {
                self.require(path, &[capability]);
                self.denial.get_or_insert(error);
                Ok(T::default())
            }
            result => result,
        }
    }

    /// Whether a request for the plan was denied.
    pub fn has_denial(&self) -> bool {
        self.denial.is_some()
    }

    /// Fails with all missing permissions. A policy can still deny a request for its parameters.
    pub async fn check(&self, api: &Api) -> Result<(), TaskError> {
        let missing = self.missing(api).await?;
        if !missing.is_empty() {
            return Err(TaskError::lacking(missing));
        }
        self.denial.clone().map_or(Ok(()), Err)
    }

    /// The required capabilities that the caller lacks.
    pub async fn missing(&self, api: &Api) -> Result<Vec<MissingPermission>, TaskError> {
        // The `default` policy allows this request only in the token's own namespace.
        let token_namespace = api.facts().token_namespace.as_str();
        let own_api = api.in_namespace(token_namespace);
        let prefix = relative_namespace(token_namespace, api.namespace());
        let required: Vec<(&String, &BTreeSet<&'static str>)> = self.required.iter().collect();
        let mut missing = Vec::new();
        for chunk in required.chunks(PATHS_PER_REQUEST) {
            let mut granted = Value::Null;
            if let Some(prefix) = &prefix {
                let paths: Vec<String> = chunk.iter().map(|(path, _)| format!("{prefix}{path}")).collect();
                let reply = own_api
                    .write("sys/capabilities-self", &json!({ "paths": paths }))
                    .await?;
                granted = reply.data()?.unwrap_or_default();
            }
            for (path, capabilities) in chunk {
                let granted = strings(&granted[format!("{}{path}", prefix.as_deref().unwrap_or_default())]);
                let mut capabilities: Vec<String> =
                    capabilities.iter().map(|name| (*name).to_owned()).collect();
                capabilities
                    .retain(|name| !granted.iter().any(|granted| granted == name || granted == "root"));
                if !capabilities.is_empty() {
                    missing.push(MissingPermission {
                        path: (*path).clone(),
                        capabilities,
                    });
                }
            }
        }
        Ok(missing)
    }
}

/// The result of a read that the task can do without. `None` if it was denied.
pub fn unless_denied<T>(result: Result<T, TaskError>) -> Result<Option<T>, TaskError> {
    match result {
        Err(error) if error.is_denied() && error.reason != Reason::InvalidToken => Ok(None),
        result => result.map(Some),
    }
}

/// The path from a namespace to another, with a trailing slash unless it is empty. `None` unless that is it or below it.
fn relative_namespace(from: &str, to: &str) -> Option<String> {
    as_directory(to)
        .strip_prefix(&as_directory(from))
        .map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_reaches_only_its_namespace_and_those_below() {
        for (from, to, expected) in [
            ("", "", Some("")),
            ("", "a/b", Some("a/b/")),
            ("a", "a", Some("")),
            ("a", "a/b", Some("b/")),
            ("a", "ab", None),
            ("a", "", None),
        ] {
            assert_eq!(
                relative_namespace(from, to).as_deref(),
                expected,
                "{from} to {to}"
            );
        }
    }
}
