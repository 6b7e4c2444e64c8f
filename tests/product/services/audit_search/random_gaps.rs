//! Over a random history with restores, mount moves, bursts of denials, wrapping and secret IDs, each request that was
//! made is in a result, or the result names the gap that hides it. The requests are known from sending them, not from the log.

use super::{
    all_pages,
    gaps::{back_up, file, restore, start},
    request,
};
use conclave_proto::{
    audit_gap::{AuditGap, GapKind},
    reports::{ConsumerRow, ExposureRow, ReportLine, ReportRequest, ReportRow},
};
use conclave_testkit::{
    TestCluster,
    setec::{TestResponse, send},
    vault::Vault,
};
use serde_json::{Value, json};

const POLICY: &str = r#"
    path "+/open/*" { capabilities = ["read"] }
    path "auth/token/create" { capabilities = ["update"] }
    path "auth/approle/role/app/secret-id" { capabilities = ["update"] }"#;
const STEP_KINDS: usize = 8;
/// Of the many denials, every fifth is also searched for by its name.
const SEARCHED_DENIALS_STEP: usize = 5;

/// A read of a secret whose name is used only once.
#[derive(Debug)]
struct Fact {
    /// The mount's path at the time.
    mount: String,
    name: String,
    is_denied: bool,
    /// Whether it was sent with the leaked token itself, and not with a credential that was obtained with it.
    is_direct: bool,
    /// Whether a restore discarded its entry, or the count that was to become one.
    may_be_lost: bool,
}

/// What a restore resets.
#[derive(Clone)]
struct State {
    /// The current paths of the KV mounts.
    mounts: Vec<String>,
    /// The leaked token, and then those that were obtained with it.
    tokens: Vec<Vault>,
}

struct History {
    cluster: TestCluster,
    root: Vault,
    accessor: String,
    role_id: Value,
    state: State,
    facts: Vec<Fact>,
    names: usize,
    random_state: u64,
}

#[tokio::test]
async fn each_request_is_in_the_result_or_in_a_named_gap() {
    for seed in [1, 2] {
        eprintln!("seed {seed}");
        let mut history = History::start(seed).await;
        history.run_phase().await;
        history.check().await;

        let (backup, state, retained) = (
            back_up(&history.cluster),
            history.state.clone(),
            history.facts.len(),
        );
        history.run_phase().await;
        restore(&mut history.cluster, &backup).await;
        history.state = state;
        for (position, fact) in history.facts.iter_mut().enumerate() {
            fact.may_be_lost = position >= retained || fact.is_denied;
        }
        history.run_phase().await;
        history.check().await;

        // Stopping writes the pending aggregated entries, so that their gap excuses nothing.
        history.cluster.stop(0).await;
        history.cluster.restart(0).await;
        history.check().await;
    }
}

impl History {
    async fn start(seed: u64) -> Self {
        let (cluster, root) = start().await;
        root.write_policy("app", POLICY).await;
        root.post("sys/auth/approle", json!({"type": "approle"}))
            .await
            .expect(204);
        root.post("auth/approle/role/app", json!({"token_policies": ["app"]}))
            .await
            .expect(204);
        let role_id =
            root.get("auth/approle/role/app/role-id").await.expect(200).json()["data"]["role_id"].clone();
        root.post("sys/mounts/team", json!({"type": "kv"}))
            .await
            .expect(204);
        let (leaked, accessor) = root.create_token(json!({"policies": ["app"]})).await;
        Self {
            cluster,
            root,
            accessor,
            role_id,
            state: State {
                mounts: vec!["team".to_owned()],
                tokens: vec![leaked],
            },
            facts: Vec::new(),
            names: 0,
            random_state: seed,
        }
    }

    /// A random number below `bound`, from a linear congruential generator.
    fn below(&mut self, bound: usize) -> usize {
        self.random_state = self
            .random_state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (self.random_state >> 33) as usize % bound
    }

    fn new_name(&mut self, prefix: &str) -> String {
        self.names += 1;
        format!("{prefix}{}", self.names)
    }

    /// Takes every kind of step twice, in a random order. Each is followed by a read.
    async fn run_phase(&mut self) {
        let mut steps: Vec<usize> = (0..2 * STEP_KINDS).collect();
        while !steps.is_empty() {
            let (step, mut token) = (self.below(steps.len()), self.below(self.state.tokens.len()));
            match steps.swap_remove(step) % STEP_KINDS {
                0 | 1 => self.move_mount().await,
                2 => self.send_burst(token).await,
                3 => self.unwrap_secret(token).await,
                kind => {
                    let obtained = self.obtain_token(token, kind).await;
                    token = self.state.tokens.len();
                    self.state
                        .tokens
                        .push(self.root.with(obtained.as_str().expect("a token")));
                }
            }
            self.read(token, false).await;
        }
    }

    /// Moves a mount, and sometimes enables another at its former path.
    async fn move_mount(&mut self) {
        let (position, to) = (self.below(self.state.mounts.len()), self.new_name("m"));
        let from = std::mem::replace(&mut self.state.mounts[position], to.clone());
        self.root
            .post("sys/remount", json!({"from": from, "to": to}))
            .await
            .expect(200);
        if self.below(2) == 0 {
            self.root
                .post(&format!("sys/mounts/{from}"), json!({"type": "kv"}))
                .await
                .expect(204);
            self.state.mounts.push(from);
        }
    }

    async fn send_burst(&mut self, token: usize) {
        for _ in 0..12 + self.below(36) {
            self.read(token, true).await;
        }
    }

    /// Uses a token to create a child, to log in with a new or an unwrapped secret ID, or to unwrap a token.
    async fn obtain_token(&self, token: usize, kind: usize) -> Value {
        const SECRET_ID: &str = "auth/approle/role/app/secret-id";
        let token = &self.state.tokens[token];
        let response = match kind {
            4 => token.post("auth/token/create", json!({})).await,
            5 | 6 => {
                let created = match kind {
                    5 => token.post(SECRET_ID, json!({})).await,
                    _ => self.unwrap(token, "POST", SECRET_ID, "{}").await,
                };
                let secret_id = &created.expect(200).json()["data"]["secret_id"];
                let login = json!({"role_id": self.role_id, "secret_id": secret_id});
                token.with("").post("auth/approle/login", login).await
            }
            _ => {
                self.unwrap(token, "POST", "auth/token/create", r#"{"policies":["app"]}"#)
                    .await
            }
        };
        response.expect(200).json()["auth"]["client_token"].clone()
    }

    /// Has the administrator wrap the response to a request, and `token` unwrap it.
    async fn unwrap(&self, token: &Vault, method: &str, path: &str, body: &'static str) -> TestResponse {
        let request = self.root.request(method, path).header("X-Vault-Wrap-TTL", "1h");
        let wrapping_token = &send(request.body(body)).await.expect(200).json()["wrap_info"]["token"];
        token
            .post("sys/wrapping/unwrap", json!({"token": wrapping_token}))
            .await
    }

    async fn unwrap_secret(&mut self, token: usize) {
        let path = self.add_fact(token, false).await;
        self.unwrap(&self.state.tokens[token], "GET", &path, "")
            .await
            .expect(200);
    }

    async fn read(&mut self, token: usize, is_denied: bool) {
        let path = self.add_fact(token, is_denied).await;
        self.state.tokens[token]
            .get(&path)
            .await
            .expect(if is_denied { 403 } else { 200 });
    }

    /// Returns the path of a new secret, which the caller must then request with `token`.
    async fn add_fact(&mut self, token: usize, is_denied: bool) -> String {
        let position = self.below(self.state.mounts.len());
        let mount = self.state.mounts[position].clone();
        let name = self.new_name(if is_denied { "closed/" } else { "open/" });
        let path = format!("{mount}/{name}");
        if !is_denied {
            self.root.post(&path, json!({"a": "1"})).await.expect(204);
        }
        self.facts.push(Fact {
            mount,
            name,
            is_denied,
            is_direct: token == 0,
            may_be_lost: false,
        });
        path
    }

    async fn check(&self) {
        let selection = json!({"identity": self.accessor, "actions": ["get"]});
        let by_identity = all_pages(&self.cluster, request(selection))
            .await
            .expect("a search");
        let exposure = self.report(json!({"identity": self.accessor}), |row: ExposureRow| row.path);
        let all_secrets = json!({"secret": "*", "all_mounts": true});
        let consumers = self.report(all_secrets, |row: ConsumerRow| Some(row.path));
        // No gap excuses a credential here: the exposure report must follow every one of this history.
        let results_of_reads = [exposure.await, consumers.await, self.export()];
        for (position, fact) in self.facts.iter().enumerate() {
            fact.check(&by_identity.all_paths(), &by_identity.coverage.gaps, true);
            if !fact.is_denied {
                for (paths, gaps) in &results_of_reads {
                    fact.check(paths, gaps, false);
                }
            } else if position % SEARCHED_DENIALS_STEP != 0 {
                continue;
            }
            let selection = json!({"mount": fact.mount, "secret": fact.name, "actions": ["get"]});
            match all_pages(&self.cluster, request(selection)).await {
                Ok(result) => fact.check(&result.all_paths(), &result.coverage.gaps, false),
                // The restore also discarded the move to this path.
                Err(error) => assert!(
                    fact.may_be_lost && error.to_string().contains("mount:"),
                    "{fact:?}: {error}"
                ),
            }
        }
    }

    /// The paths in a report, and its gaps.
    async fn report<Row: ReportRow>(
        &self,
        selection: Value,
        path_of: fn(Row) -> Option<String>,
    ) -> (Vec<String>, Vec<AuditGap>) {
        let mut request = ReportRequest::default();
        request.selection = serde_json::from_value(selection).expect("a selection");
        let mut report = self
            .cluster
            .client()
            .report::<Row>(&request)
            .await
            .expect("the report starts");
        let (mut paths, mut coverage) = (Vec::new(), None);
        while let Some(line) = report.next().await.expect("the report completes") {
            match line {
                ReportLine::Row(row) => paths.extend(path_of(row)),
                ReportLine::Summary(summary) => coverage = summary.coverage,
                _ => {}
            }
        }
        (paths, coverage.expect("a coverage").gaps)
    }

    /// The names that were read in an export of the whole log, each after a slash, and the gaps that its verifier finds.
    fn export(&self) -> (Vec<String>, Vec<AuditGap>) {
        let bundle = file(&self.cluster, "bundle");
        let _ = std::fs::remove_file(&bundle);
        self.cluster.succeed(&["audit", "export", "-o", &bundle]);
        let keys = self.cluster.succeed(&["audit", "key"]);
        let verdict = self
            .cluster
            .succeed(&["--json", "audit", "verify", &bundle, "--key", &keys]);
        let mut verdict: Value = serde_json::from_str(&verdict).expect("JSON");
        let entries = self.cluster.succeed(&["--json", "audit", "show", &bundle]);
        let entries = entries
            .lines()
            .map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
        let reads = entries.filter(|entry| entry["action"] == "get");
        let names = reads.filter_map(|entry| Some(format!("/{}", entry["secret"].as_str()?)));
        (
            names.collect(),
            serde_json::from_value(verdict["gaps"].take()).expect("gaps"),
        )
    }
}

impl Fact {
    /// Checks that the fact is among the paths, or that a gap is of a kind that can hide it.
    #[track_caller]
    fn check(&self, paths: &[String], gaps: &[AuditGap], is_by_identity: bool) {
        let is_listed = paths
            .iter()
            .any(|path| path.ends_with(&format!("/{}", self.name)));
        let is_hidden = gaps.iter().any(|gap| match gap.kind {
            GapKind::Restore => self.may_be_lost,
            GapKind::Aggregated => self.is_denied,
            GapKind::CredentialNotFollowed => is_by_identity && !self.is_direct,
            _ => false,
        });
        assert!(is_listed || is_hidden, "{self:?} is not in {paths:?}: {gaps:?}");
    }
}
