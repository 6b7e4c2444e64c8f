//! The demo's payments team and its applications, which the tasks create.

use super::{DEMO_PASSWORD, log_in};
use crate::{
    DevClusterInfo, DevError,
    token_client::{TokenClient, text_at},
};
use serde_json::{Value, json};

const MEMBERS: [&str; 2] = ["barbara", "ken"];

/// Adds the team. One member then reads and shares secrets, so that offboarding her has something to show.
pub(super) async fn add_team(ada: &TokenClient) -> Result<(), DevError> {
    for name in MEMBERS {
        run_task(ada, "users/add", json!({"name": name, "password": DEMO_PASSWORD})).await?;
    }
    let access = json!([
        {"mount": "payments", "prefix": "/", "level": "write"},
        {"prefix": "staging/checkout/", "level": "read"},
    ]);
    let team = json!({"name": "payments", "access": access, "users": MEMBERS});
    run_task(ada, "teams/add", team).await?;
    let barbara = log_in(ada, MEMBERS[0]).await?;
    barbara.get("v1/payments/data/prod/webhook").await?;
    let secret = json!({"mount": "payments", "name": "sandbox/gateway", "field": "api_key"});
    run_task(&barbara, "share/create", json!({ "secret": secret }))
        .await
        .map(drop)
}

/// Connects one application by AppRole, which then reads a secret, and one by Kubernetes.
pub(super) async fn connect_applications(
    ada: &TokenClient,
    cluster: &DevClusterInfo,
) -> Result<(), DevError> {
    let access = json!([{"mount": "payments", "prefix": "prod/", "level": "read"}]);
    let invoicing = json!({"name": "invoicing", "access": access, "login": {"method": "approle"}});
    let response = run_task(ada, "apps/add", invoicing).await?;
    let credentials = json!({
        "role_id": text_at(&response, "/role_id")?,
        "secret_id": text_at(&response, "/secret_id/secret_id")?,
    });
    let login = ada
        .with_token("")
        .post("v1/auth/approle/login", credentials)
        .await?;
    let application = ada.with_token(text_at(&login, "/auth/client_token")?);
    application.get("v1/payments/data/prod/webhook").await?;

    let ca = std::fs::read_to_string(&cluster.ca)
        .map_err(|error| DevError(format!("cannot read the cluster's CA: {error}")))?;
    let storefront = json!({
        "name": "storefront",
        "access": [{"prefix": "prod/search/", "level": "read"}],
        "login": {"method": "kubernetes", "namespace": "shop", "service_account": "storefront"},
        // The demo has no Kubernetes. With the node as its API server, a login fails without contacting another host.
        "provider": {"url": ada.address, "ca": ca},
    });
    run_task(ada, "apps/add", storefront).await.map(drop)
}

async fn run_task(client: &TokenClient, route: &str, request: Value) -> Result<Value, DevError> {
    client.post(&format!("conclave/v1/tasks/{route}"), request).await
}
