//! Sources that show only a part, fail in mid-run, redirect, or limit the rate of requests.

use super::{
    company::Company,
    requests::{assert_no_wider_access, assert_same_access},
    server::Api,
};
use crate::commands::import_all::command::{Import, printed};
use conclave_testkit::stand_in::{MockProviderServer, ProviderRequest, Reply};
use serde_json::{Value, json};
use std::{
    future::{pending, ready},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
};
use tokio::sync::Notify;

#[tokio::test]
async fn what_the_token_cannot_see_is_named_and_activates_nothing() {
    let Some(company) = Company::start().await else {
        return;
    };
    let credentials = company.credentials(&[]);
    let run = async |name: &str, denied: &[&str]| {
        let rules = denied
            .iter()
            .map(|path| format!(r#"path "{path}" {{ capabilities = ["deny"] }}"#));
        let token = company
            .source_token(name, &rules.collect::<Vec<_>>().join("\n"))
            .await;
        company
            .import_with(&token)
            .report(&["--credentials", &credentials], 4)
            .await
    };

    let report = run("no-groups", &["identity/group/id/*", "apps/data/billing/*"]).await;
    assert_eq!(report.status("apps/billing/db"), "unreadable");
    assert_eq!(company.conclave.status("apps/data/shop/db").await, 200);
    assert_eq!(assert_no_wider_access(&company).await, [""; 0]);

    let report = run("no-policy", &["sys/policies/acl/no-billing"]).await;
    assert_eq!(report.status("sys/policies/acl/no-billing"), "unreadable");
    let admitted = assert_no_wider_access(&company).await;
    assert!(
        admitted.contains(&"shop/web") && !admitted.contains(&"batch"),
        "{admitted:?}"
    );

    company.import().report(&["--credentials", &credentials], 0).await;
    assert_same_access(&company).await;
}

#[tokio::test]
async fn a_source_that_is_sealed_or_cut_off_widens_nothing_and_the_next_run_resumes() {
    let Some(company) = Company::start().await else {
        return;
    };
    let credentials = company.credentials(&[]);
    // While the configuration is read, while values are copied, and while they are compared.
    for (trigger, seals) in [
        ("/identity/group/id/", true),
        ("/payments/data/", false),
        ("/teams/people/data/", true),
        ("/apps/data/", false),
    ] {
        let reached = Arc::new(Notify::new());
        let proxy = failing_proxy(company.vault.root.clone(), trigger, seals, reached.clone()).await;
        let import = Import::new(&company.cluster, &proxy.url, &company.import_token);
        let mut options = vec!["--credentials", &credentials, "--timeout", "2s"];
        // An earlier round has verified that mount.
        options.extend((trigger == "/apps/data/").then_some("--compare-all"));
        let output = import.output(&options);
        tokio::pin!(output);
        tokio::select! {
            output = &mut output => panic!("it ended before {trigger}: {}", printed(&output)),
            () = reached.notified() => {}
        }
        let _proxy = seals.then_some(proxy);
        let output = output.await;
        assert_eq!(output.status.code(), Some(6), "{trigger}: {}", printed(&output));
        if seals {
            company.vault.unseal().await;
        }
        assert_no_wider_access(&company).await;
    }
    let report = company.import().report(&["--credentials", &credentials], 0).await;
    assert!(
        report.json["counts"]["secret"]["unchanged"].as_u64() > Some(0),
        "{}",
        report.json
    );
    assert_same_access(&company).await;
}

#[tokio::test]
async fn redirects_passing_errors_and_a_rate_limit_only_slow_the_import_down() {
    let Some(company) = Company::start().await else {
        return;
    };
    company
        .vault
        .root
        .write("sys/quotas/rate-limit/apps", json!({"path": "apps/", "rate": 8}))
        .await;
    let (active, requests) = (company.vault.root.url.clone(), Arc::new(AtomicUsize::new(0)));
    let standby = MockProviderServer::start(move |request: ProviderRequest| {
        ready(match requests.fetch_add(1, SeqCst) % 50 {
            10 => Reply::with(
                500,
                json!({"errors": ["local node not active but active cluster node not found"]}),
            ),
            30 => Reply::with(412, json!({"errors": ["required index state not present"]})),
            _ => Reply {
                location: Some(format!("{active}{}", request.path)),
                ..Reply::with(307, "")
            },
        })
    })
    .await;
    let import = Import::new(&company.cluster, &standby.url, &company.import_token);
    let report = import.report(&[], 0).await;
    assert_eq!(report.json["values"]["secrets"], 11);
    assert!(standby.request_count() > 50);
}

/// Forwards requests to Vault until one has `trigger` in its path. It then seals Vault, or else never responds.
async fn failing_proxy(
    root: Api,
    trigger: &'static str,
    seals: bool,
    reached: Arc<Notify>,
) -> MockProviderServer {
    MockProviderServer::start(move |request: ProviderRequest| {
        let (root, reached) = (root.clone(), reached.clone());
        async move {
            if request.path.contains(trigger) {
                reached.notify_one();
                match seals {
                    true => drop(root.call("POST", "sys/seal", Value::Null).await),
                    false => pending().await,
                }
            }
            let token = request
                .headers
                .get("x-vault-token")
                .map(|token| token.to_str().expect("ASCII"));
            let caller = root.with_token(token.unwrap_or_default());
            let body = serde_json::from_str(&request.body).unwrap_or_default();
            let response = caller
                .call(&request.method, &request.path["/v1/".len()..], body)
                .await;
            Reply::with(response.status, response.text())
        }
    })
    .await
}
