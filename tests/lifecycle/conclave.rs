//! The cluster under test, behind its CLI and its HTTP APIs. Responses stay JSON, so that any release can be tested.

use conclave_testkit::{
    BINARY, TIMEOUT, TestCluster,
    setec::{Setec, send},
};
use jiff::Timestamp;
use serde_json::{Value, json};
use std::{
    cell::RefCell,
    fs,
    os::unix::fs::PermissionsExt,
    path::Path,
    process::{Command, Stdio},
    sync::LazyLock,
    thread,
    time::{Duration, Instant},
};
use tokio::runtime::{Builder, Runtime};

pub(crate) struct Conclave {
    pub cluster: TestCluster,
    /// Calls the nodes in turn, without a certificate.
    pub http: Setec,
    pub root_token: String,
    pub clock_offset_s: u32,
    /// What the steps did, as commands and comments.
    pub transcript: RefCell<Vec<String>>,
}

/// The result of a command or request.
#[derive(Clone, Default)]
pub(crate) struct Response {
    pub is_success: bool,
    /// The body, or standard output and standard error.
    pub text: String,
    pub json: Value,
    /// The body, or standard output.
    pub bytes: Vec<u8>,
}

impl Conclave {
    pub(crate) fn start(nodes: usize, certificate_names: &[&str]) -> Self {
        Self::start_program(Path::new(*BINARY), nodes, certificate_names)
    }

    pub(crate) fn start_program(program: &Path, nodes: usize, certificate_names: &[&str]) -> Self {
        let mut builder = TestCluster::builder()
            .program(program)
            .nodes(nodes)
            .setting("limits.unknown_keys_per_s_per_source", "10000");
        if nodes > 1 {
            // A busy host must not cause an election.
            builder = builder.setting("cluster.election_timeout_ms", "1000");
        }
        for name in certificate_names {
            builder = builder.grant(&format!("cn:{name}"), &["get"], &["hr/*"]);
        }
        let cluster = block_on(builder.start());
        Self {
            http: Setec::new(&cluster, None),
            root_token: cluster.layout().root_token().expect("a root token").to_string(),
            cluster,
            clock_offset_s: 0,
            transcript: RefCell::default(),
        }
    }

    pub(crate) fn now_s(&self) -> i64 {
        Timestamp::now().as_second() + i64::from(self.clock_offset_s)
    }

    pub(crate) fn note(&self, comment: String) {
        self.transcript.borrow_mut().push(format!("# {comment}"));
    }

    pub(crate) fn write_file(&self, name: &str, content: &(impl AsRef<[u8]> + ?Sized)) {
        let path = self.cluster.path().join(name);
        fs::write(&path, content).expect("a file");
        fs::set_permissions(path, fs::Permissions::from_mode(0o600)).expect("a file");
    }

    /// The administrator's CLI. Single quotes group words.
    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = self.cluster.command_as(None);
        for (index, part) in line.split('\'').enumerate() {
            if index % 2 == 0 {
                command.args(part.split_whitespace());
            } else {
                command.arg(part);
            }
        }
        command
            .env("CONCLAVE_TOKEN", &self.root_token)
            .env("HOME", self.cluster.path());
        command.current_dir(self.cluster.path()).stdin(Stdio::null());
        command
    }

    pub(crate) fn run(&self, line: &str) -> Response {
        let response = Response::of(self.command(line).arg("--json"));
        let error = if response.is_success {
            String::new()
        } else {
            format!("  # fails: {:.300}", response.text.trim())
        };
        self.transcript
            .borrow_mut()
            .push(format!("conclave {line}{error}"));
        response
    }

    /// Runs a program in the cluster's directory. Two spaces enclose an empty argument.
    pub(crate) fn tool(&self, program: &str, arguments: &str) -> Response {
        let mut command = Command::new(program);
        command
            .args(arguments.split(' '))
            .env("no_proxy", "127.0.0.1,localhost");
        Response::of(command.current_dir(self.cluster.path()))
    }

    pub(crate) fn read_file(&self, name: &str) -> String {
        fs::read_to_string(self.cluster.path().join(name)).expect("a file")
    }

    /// A request with a token, or without one if that is empty. Without a body, it is a `GET`.
    pub(crate) fn request(&self, token: &str, path: &str, body: Value) -> Response {
        let method = if body.is_null() { "GET" } else { "POST" };
        let response = block_on(send(build_request(&self.http, token, method, path, &body)));

        Response {
            is_success: response.status < 300,
            json: serde_json::from_slice(&response.body).unwrap_or_default(),
            text: response.text(),
            bytes: response.body.clone(),
        }
    }

    pub(crate) fn vault(&self, token: &str, path: &str, body: Value) -> Response {
        self.request(token, &format!("/v1/{path}"), body)
    }

    pub(crate) fn read(&self, path: &str) -> Response {
        self.vault(&self.root_token, path, Value::Null)
    }

    pub(crate) fn write(&self, path: &str, body: Value) -> Response {
        self.vault(&self.root_token, path, body)
    }

    /// What the CLI's `show` and `list` commands print, without the cost of a process.
    pub(crate) fn task(&self, name: &str, body: Value) -> Response {
        self.request(&self.root_token, &format!("/conclave/v1/tasks/{name}"), body)
    }

    /// The teams, applications or people.
    pub(crate) fn list(&self, noun: &str) -> Vec<Value> {
        items(&self.task(&format!("{noun}/list"), json!({})).expect()["items"]).to_vec()
    }

    /// The rows of a complete report.
    pub(crate) fn report(&self, name: &str, selection: Value) -> Vec<Value> {
        let path = format!("/conclave/v1/reports/{name}");
        let response = self.request(&self.root_token, &path, json!({"selection": selection}));
        let lines: Vec<Value> = response.text.lines().flat_map(serde_json::from_str).collect();
        assert!(
            lines.last().is_some_and(|line| line["summary"].is_object()),
            "{}",
            response.text
        );
        lines
            .into_iter()
            .filter_map(|mut line| line.get_mut("row").map(Value::take))
            .collect()
    }

    /// Waits for the nodes after a restart, and drops the connections from before it.
    pub(crate) fn reconnect(&mut self) {
        block_on(self.cluster.wait_until_serving());
        self.http = Setec::new(&self.cluster, None);
        let serves = || (0..self.cluster.len()).all(|_| self.read("sys/policies/acl/default").is_success);
        assert!(happens_within(TIMEOUT, serves), "the cluster serves again");
    }
}

impl Response {
    pub(crate) fn of(command: &mut Command) -> Self {
        let output = command.output().expect("the program runs");
        Self {
            is_success: output.status.success(),
            text: String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned(),
            json: serde_json::from_slice(&output.stdout).unwrap_or_default(),
            bytes: output.stdout,
        }
    }

    #[track_caller]
    pub(crate) fn expect(self) -> Value {
        assert!(self.is_success, "{}", self.text);
        self.json
    }

    pub(crate) fn ok(self) -> Option<Value> {
        self.is_success.then_some(self.json)
    }
}

pub(crate) fn build_request(
    http: &Setec,
    token: &str,
    method: &str,
    path: &str,
    body: &Value,
) -> reqwest::RequestBuilder {
    let mut request = match path.strip_prefix("/api/") {
        Some(setec_method) => http.request(setec_method),
        None => http.bare_request(method.parse().expect("a method"), path),
    };
    if !token.is_empty() {
        request = request.header("x-vault-token", token);
    }
    if body.is_null() {
        request
    } else {
        request.body(body.to_string())
    }
}

/// Steps and checks are synchronous. The runtime's own thread serves the mocks while a command runs.
pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
        Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .expect("a runtime")
    });
    RUNTIME.block_on(future)
}

pub(crate) fn happens_within(timeout: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let start = Instant::now();
    while !condition() {
        if start.elapsed() > timeout {
            return false;
        }
        thread::sleep(Duration::from_millis(5) + start.elapsed() / 10);
    }
    true
}

pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
