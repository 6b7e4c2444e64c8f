//! Over a random history with restores, mount moves, bursts of denials, wrapping and secret IDs, each request that was
//! made is in a result, or the result names the gap that hides it. The requests are known from sending them, not from the log.

use super::{
    all_pages,
    gaps::{back_up, restore, start},
    request,
};
use conclave_proto::{
    audit_gap::GapKind,
    audit_search::AuditCoverage,
    reports::{ExposureRow, ReportLine, ReportRequest},
};
use conclave_testkit::{TestCluster, setec::send, vault::Vault};
use serde_json::{Value, json};

const POLICY: &str = r#"
    path "+/open/*" { capabilities = ["read"] }
    path "auth/token/create" { capabilities = ["update"] }
    path "auth/approle/role/app/secret-id" { capabilities = ["update"] }"#;
const STEPS_PER_PHASE: usize = 12;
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
        let mut steps: Vec<usize> = (0..STEPS_PER_PHASE).collect();
        while !steps.is_empty() {
            let (step, mut token) = (self.below(steps.len()), self.below(self.state.tokens.len()));
            match steps.swap_remove(step) % 6 {
                0 | 1 => self.move_mount().await,
                2 => self.send_burst(token).await,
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

    /// Uses a token to create a child, to log in with a new secret ID, or to unwrap a token of the administrator's.
    async fn obtain_token(&self, token: usize, kind: usize) -> Value {
        let token = &self.state.tokens[token];
        let response = match kind {
            3 => token.post("auth/token/create", json!({})).await,
            4 => {
                let created = token.post("auth/approle/role/app/secret-id", json!({})).await;
                let secret_id = &created.expect(200).json()["data"]["secret_id"];
                let login = json!({"role_id": self.role_id, "secret_id": secret_id});
                token.with("").post("auth/approle/login", login).await
            }
            _ => {
                let create = self.root.request("POST", "auth/token/create");
                let create = create
                    .header("X-Vault-Wrap-TTL", "1h")
                    .body(r#"{"policies":["app"]}"#);
                let wrapping = &send(create).await.expect(200).json()["wrap_info"]["token"];
                token
                    .post("sys/wrapping/unwrap", json!({"token": wrapping}))
                    .await
            }
        };
        response.expect(200).json()["auth"]["client_token"].clone()
    }

    async fn read(&mut self, token: usize, is_denied: bool) {
        let position = self.below(self.state.mounts.len());
        let mount = self.state.mounts[position].clone();
        let name = self.new_name(if is_denied { "closed/" } else { "open/" });
        let path = format!("{mount}/{name}");
        if !is_denied {
            self.root.post(&path, json!({"a": "1"})).await.expect(204);
        }
        self.state.tokens[token]
            .get(&path)
            .await
            .expect(if is_denied { 403 } else { 200 });
        self.facts.push(Fact {
            mount,
            name,
            is_denied,
            is_direct: token == 0,
            may_be_lost: false,
        });
    }

    async fn check(&self) {
        let selection = json!({"identity": self.accessor, "actions": ["get"]});
        let by_identity = all_pages(&self.cluster, request(selection))
            .await
            .expect("a search");
        let (exposed, exposure_coverage) = self.exposure().await;
        for (position, fact) in self.facts.iter().enumerate() {
            fact.check(&by_identity.all_paths(), &by_identity.coverage, true);
            if !fact.is_denied {
                fact.check(&exposed, &exposure_coverage, true);
            } else if position % SEARCHED_DENIALS_STEP != 0 {
                continue;
            }
            let selection = json!({"mount": fact.mount, "secret": fact.name, "actions": ["get"]});
            match all_pages(&self.cluster, request(selection)).await {
                Ok(result) => fact.check(&result.all_paths(), &result.coverage, false),
                // The restore also discarded the move to this path.
                Err(error) => assert!(
                    fact.may_be_lost && error.to_string().contains("mount:"),
                    "{fact:?}: {error}"
                ),
            }
        }
    }

    /// The paths in the leaked token's exposure report, and its coverage.
    async fn exposure(&self) -> (Vec<String>, AuditCoverage) {
        let mut request = ReportRequest::default();
        request.selection.identity = Some(self.accessor.clone());
        let mut report = self
            .cluster
            .client()
            .report::<ExposureRow>(&request)
            .await
            .expect("the report starts");
        let (mut paths, mut coverage) = (Vec::new(), None);
        while let Some(line) = report.next().await.expect("the report completes") {
            match line {
                ReportLine::Row(row) => paths.extend(row.path),
                ReportLine::Summary(summary) => coverage = summary.coverage,
                _ => {}
            }
        }
        (paths, coverage.expect("a coverage"))
    }
}

impl Fact {
    /// Checks that the fact is among the paths, or that the coverage has a gap of a kind that can hide it.
    #[track_caller]
    fn check(&self, paths: &[String], coverage: &AuditCoverage, is_by_identity: bool) {
        let is_listed = paths
            .iter()
            .any(|path| path.ends_with(&format!("/{}", self.name)));
        let is_hidden = coverage.gaps.iter().any(|gap| match gap.kind {
            GapKind::Restore => self.may_be_lost,
            GapKind::Aggregated => self.is_denied,
            GapKind::CredentialNotFollowed => is_by_identity && !self.is_direct,
            _ => false,
        });
        assert!(
            is_listed || is_hidden,
            "{self:?} is not in {paths:?}: {coverage:?}"
        );
    }
}
