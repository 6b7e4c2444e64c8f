//! Sends the same requests to Vault and Conclave as each of the company's callers, and compares the decisions.

use super::{
    company::{CALLERS, Company},
    server::Api,
};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The writes are to a secret that does not exist, with a wrong check-and-set version: 400 means that they are allowed.
const REQUESTS: [&str; 17] = [
    "GET apps/data/shop/db",
    "GET apps/data/shop/db?version=2",
    "GET apps/data/blog/db",
    "GET apps/data/blog/public",
    "GET apps/data/billing/db",
    "GET payments/data/billing/worker/key",
    "GET payments/data/billing/worker/audit",
    "GET secret/data/roles/batch",
    "GET secret/data/roles/reports",
    "GET teams/people/data/$ADA/notes",
    "GET teams/people/data/engineering/wifi",
    "GET legacy/gateway",
    "LIST apps/metadata/",
    "LIST apps/metadata/billing/",
    "LIST legacy/",
    "POST apps/data/shop/new",
    "POST apps/data/blog/new",
];

/// Asserts that the same callers log in at both servers, with the same policies, and get the same responses.
pub(super) async fn assert_same_access(company: &Company) {
    let mut decisions = BTreeMap::<u16, usize>::new();
    for caller in CALLERS {
        let old = responses(company, &company.vault.root, caller).await;
        let new = responses(company, &company.conclave, caller).await;
        assert_eq!(new.is_some(), old.is_some(), "the login of {caller}");
        for (old, new) in old.into_iter().flatten().zip(new.into_iter().flatten()) {
            assert_eq!(new, old, "{caller}");
            *decisions.entry(old.1).or_default() += 1;
        }
    }
    assert!(decisions[&200] > 40 && decisions[&403] > 100, "{decisions:?}");
}

/// Asserts that Conclave denies every login and request that Vault denies. Returns the callers who can log in.
pub(super) async fn assert_no_wider_access(company: &Company) -> Vec<&'static str> {
    let mut admitted = Vec::new();
    for caller in CALLERS {
        let Some(new) = responses(company, &company.conclave, caller).await else {
            continue;
        };
        let old = responses(company, &company.vault.root, caller).await;
        let old = old.unwrap_or_else(|| panic!("{caller} logs in only at Conclave"));
        for (old, new) in old.iter().zip(&new) {
            assert!(old.1 != 403 || new.1 == 403, "{caller}: {new:?}");
        }
        admitted.push(caller);
    }
    admitted
}

/// Each request with its status and data, after those of the login. `None` if the caller cannot log in.
async fn responses(company: &Company, server: &Api, caller: &str) -> Option<Vec<(&'static str, u16, Value)>> {
    let auth = company.log_in(server, caller).await?;
    let session = server.with_token(auth["client_token"].as_str().expect("a token"));
    let login = ["policies", "entity_id", "lease_duration"].map(|field| &auth[field]);
    let mut responses = vec![("login", 200, json!(login))];
    for request in REQUESTS {
        let (method, path) = request.split_once(' ').expect("a method");
        let body = match method {
            "POST" => json!({"data": {"a": "b"}, "options": {"cas": 7}}),
            _ => Value::Null,
        };
        let response = session.call(method, &company.expand(path), body).await;
        let data = response.json()["data"].take();
        responses.push((
            request,
            response.status,
            data.get("data").unwrap_or(&data).clone(),
        ));
    }
    Some(responses)
}
