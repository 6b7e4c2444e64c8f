//! Interrupts each task after every one of its requests, with a token that has just that many uses.

use super::{Fixture, assert_contains, assert_unchanged, issuer::Issuer, readable};
use conclave_testkit::{
    TestCluster,
    setec::{TestResponse, send},
    vault::Vault,
};
use serde_json::{Value, json};

/// On a fast host, the revoked tokens of these tests would exceed the default rate of unknown tokens.
async fn start() -> Fixture {
    let builder = TestCluster::builder().nodes(1).production();
    let builder = builder.setting("limits.unknown_keys_per_s_per_source", "10000");
    Fixture::with_cluster(builder.start().await).await
}

/// One run of a task in a namespace.
struct Attempt<'a> {
    fixture: &'a Fixture,
    namespace: String,
    uses: u32,
}

impl Attempt<'_> {
    async fn send(&self, caller: &Vault, route: &str, body: &Value) -> TestResponse {
        let request = self
            .fixture
            .task_request(route, body)
            .header("x-vault-token", caller.token());
        send(request.header("x-vault-namespace", &self.namespace)).await
    }

    /// Runs the task with too few uses. Returns the response if they were enough after all.
    async fn interrupt(&self, route: &str, body: &Value) -> Option<Value> {
        let (limited, _) = self
            .fixture
            .root
            .create_token(json!({"policies": ["root"], "num_uses": self.uses}))
            .await;
        let response = self.send(&limited, route, body).await;
        if response.status == 200 {
            return Some(response.json());
        }
        let failure = response.expect(403).json();
        if !failure["steps"].is_null() {
            assert_contains(&failure.to_string(), "Repeat the task to finish it");
        }
        None
    }

    async fn finish(&self, route: &str, body: &Value) -> Value {
        self.send(&self.fixture.root, route, body)
            .await
            .expect(200)
            .json()
    }
}

/// Calls `round` with 1, 2, 3… uses, until it reports that no task was interrupted.
async fn for_every_step(fixture: &Fixture, round: impl AsyncFn(Attempt<'_>) -> bool) {
    for uses in 1..40 {
        let namespace = String::new();
        if round(Attempt {
            fixture,
            namespace,
            uses,
        })
        .await
        {
            return assert!(uses > 4, "{uses} uses cannot be enough");
        }
    }
    panic!("the task never finishes");
}

fn access(prefix: &str) -> Value {
    json!([{"prefix": prefix, "level": "read"}])
}

#[tokio::test]
async fn a_team_never_mixes_its_old_and_new_settings() {
    let fixture = start().await;
    let issuer = Issuer::set_up(&fixture).await;
    for_every_step(&fixture, async |attempt| {
        let [name, old_group, new_group] =
            ["team", "old", "new"].map(|word| format!("{word}-{}", attempt.uses));
        let old_member = issuer.log_in(&fixture, "ada", &[&old_group]).await;
        let new_member = issuer.log_in(&fixture, "bob", &[&new_group]).await;
        let both = async || (readable(&old_member).await, readable(&new_member).await);
        let add = json!({"name": name, "access": access("shared"), "sso_groups": [old_group]});
        let is_added = attempt.interrupt("teams/add", &add).await.is_some();
        attempt.finish("teams/add", &add).await;
        assert_eq!(both().await, (vec!["shared/key"], vec![]));

        let change = json!({"name": name, "access": access("payments/prod"), "sso_groups": [new_group]});
        let is_changed = attempt.interrupt("teams/change", &change).await.is_some();
        let (old, new) = both().await;
        assert!(
            !old.contains(&"payments/prod/db") && !new.contains(&"shared/key"),
            "{old:?} {new:?}"
        );
        attempt.finish("teams/change", &change).await;
        assert_unchanged(&attempt.finish("teams/change", &change).await);
        assert_eq!(both().await, (vec![], vec!["payments/prod/db"]));

        let remove = json!({ "name": name });
        let is_removed = attempt.interrupt("teams/remove", &remove).await.is_some();
        attempt.finish("teams/remove", &remove).await;
        for path in ["sys/policies/acl", "identity/group/name"] {
            fixture.root.get(&format!("{path}/team-{name}")).await.expect(404);
        }
        is_added && is_changed && is_removed
    })
    .await;
}

#[tokio::test]
async fn an_application_ends_with_one_login_and_one_secret_id() {
    let (fixture, issuer) = (start().await, Issuer::start().await);
    for_every_step(&fixture, async |attempt| {
        let (name, mount) = (format!("app-{}", attempt.uses), format!("ci-{}", attempt.uses));
        let login = json!({"method": "github", "repository": "acme/shop", "any_branch": true, "audience": "a"});
        let add = json!({"name": name, "access": access("shared"), "login": login, "auth_path": mount, "provider": {"url": issuer.url()}});
        let is_added = attempt.interrupt("apps/add", &add).await.is_some();
        attempt.finish("apps/add", &add).await;
        let jwt = issuer.sign(json!({"aud": "a", "repository": "acme/shop", "event_name": "push"}));
        let old_login = async || fixture.log_in(&mount, json!({"role": name, "jwt": jwt})).await;
        let old_job = old_login().await.expect("a login");
        assert_eq!(readable(&old_job).await, ["shared/key"]);

        let change = json!({"name": name, "access": access("payments/prod"), "login": {"method": "approle"}});
        let first = attempt.interrupt("apps/change", &change).await;
        assert!(!readable(&old_job).await.contains(&"payments/prod/db"));
        if let Some(job) = old_login().await {
            assert!(!readable(&job).await.contains(&"payments/prod/db"));
        }
        let second = attempt.finish("apps/change", &change).await;
        assert!(old_login().await.is_none());
        old_job.get("auth/token/lookup-self").await.expect(403);
        let results = first.iter().chain([&second]);
        let secret_ids: Vec<&Value> = results.map(|result| &result["secret_id"]["secret_id"]).filter(|id| !id.is_null()).collect();
        assert_eq!(secret_ids.len(), 1, "with {} uses: {second}", attempt.uses);
        let app = fixture.log_in("approle", json!({"role_id": second["role_id"], "secret_id": secret_ids[0]})).await;
        let app = app.expect("a login");
        assert_eq!(readable(&app).await, ["payments/prod/db"]);

        let remove = json!({ "name": name });
        let is_removed = attempt.interrupt("apps/remove", &remove).await.is_some();
        attempt.finish("apps/remove", &remove).await;
        app.get("auth/token/lookup-self").await.expect(403);
        for path in [format!("sys/policies/acl/app-{name}"), format!("auth/approle/role/{name}")] {
            fixture.root.get(&path).await.expect(404);
        }
        is_added && first.is_some() && is_removed
    })
    .await;
}

#[tokio::test]
async fn single_sign_on_is_finished_by_repeating_it() {
    let (fixture, issuer) = (start().await, Issuer::start().await);
    for_every_step(&fixture, async |mut attempt| {
        attempt.namespace = format!("n{}", attempt.uses);
        let namespace = &attempt.namespace;
        fixture
            .root
            .post(&format!("sys/namespaces/{namespace}"), json!({}))
            .await
            .expect(200);
        let is_set_up = attempt
            .interrupt("sso/setup", &issuer.setup_request())
            .await
            .is_some();
        attempt.finish("sso/setup", &issuer.setup_request()).await;
        assert_eq!(attempt.finish("sso/show", &json!({})).await["state"], "complete");
        let claims = json!({"sub": "1", "groups": ["platform"]});
        let login = issuer
            .try_login(&fixture, &format!("{namespace}/auth/oidc"), claims)
            .await;
        assert_eq!(
            login.expect(200).json()["auth"]["identity_policies"],
            json!(["sso-admin"])
        );

        let is_removed = attempt.interrupt("sso/remove", &json!({})).await.is_some();
        attempt.finish("sso/remove", &json!({})).await;
        for path in [
            "sys/policies/acl/sso-admin",
            "identity/group/name/sso-admin",
            "auth/oidc/config",
        ] {
            fixture.root.get(&format!("{namespace}/{path}")).await.expect(404);
        }
        is_set_up && is_removed
    })
    .await;
}
