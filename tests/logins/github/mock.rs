//! A mock of the four operations of GitHub's REST API that a login uses, at GitHub Enterprise Server's path `/api/v3/`.
//!
//! It follows GitHub's OpenAPI description (`users/get-authenticated`, `orgs/list-for-authenticated-user`,
//! `teams/list-for-authenticated-user` and `orgs/get`), and its pages on pagination and rate limits. Objects have only some of
//! their properties.

use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    io::{self, BufRead, BufReader, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::{Arc, Mutex, MutexGuard},
    thread,
};

const PREFIX: &str = "/api/v3/";
const PER_PAGE_DEFAULT: usize = 30;
const PER_PAGE_MAX: usize = 100;
const RATE_LIMIT: u32 = 5_000;

/// The mock. It runs on threads of its own, and stops when it is dropped.
pub(crate) struct GitHub {
    state: Arc<Mutex<MockState>>,
    address: SocketAddr,
}

/// A user, as one personal access token shows them.
#[derive(Clone)]
pub(crate) struct User {
    pub(crate) id: u64,
    pub(crate) login: String,
    pub(crate) organization_ids: Vec<u64>,
    /// The organization's ID, and the team's name.
    pub(crate) teams: Vec<(u64, String)>,
    pub(crate) has_org_scope: bool,
    /// The requests left of the primary rate limit.
    pub(crate) requests_left: u32,
}

impl User {
    /// A member of one organization and of these of its teams. A team's slug is derived from its name: `Site Ops` has `site-ops`.
    pub(crate) fn new(id: u64, login: &str, organization_id: u64, teams: &[&str]) -> Self {
        Self {
            id,
            login: login.to_owned(),
            organization_ids: vec![organization_id],
            teams: teams
                .iter()
                .map(|&name| (organization_id, name.to_owned()))
                .collect(),
            has_org_scope: true,
            requests_left: RATE_LIMIT,
        }
    }
}

/// A way in which responses are wrong.
#[derive(Clone)]
pub(crate) enum Fault {
    /// No response.
    Hang,
    /// This status, with an HTML body.
    Html(u16),
    /// A 429 with `retry-after`.
    SecondaryRateLimit,
    /// A 301 to this URL.
    Redirect(String),
    /// Every page links to this URL as the next one.
    NextPage(String),
    /// The token is not authorized for the SAML single sign-on of the organization with this ID, so its teams are left out.
    SsoHidesTeams(u64),
    /// A 404 for the list of teams only.
    TeamsNotFound,
}

#[derive(Default)]
struct MockState {
    base_url: String,
    organizations: BTreeMap<u64, String>,
    users_by_token: BTreeMap<String, User>,
    fault: Option<Fault>,
    requests: Vec<String>,
    is_stopped: bool,
}

struct Request {
    path: String,
    query: String,
    /// By their names in lowercase.
    headers: BTreeMap<String, String>,
}

struct Response {
    status: u16,
    /// Whole lines.
    headers: String,
    body: String,
}

impl GitHub {
    pub(crate) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("an address");
        let state = Arc::new(Mutex::new(MockState {
            base_url: format!("http://{address}{PREFIX}"),
            ..MockState::default()
        }));
        let server_state = state.clone();
        thread::spawn(move || {
            let is_running = |_: &TcpStream| !server_state.lock().expect("no handler panicked").is_stopped;
            for stream in listener.incoming().flatten().take_while(is_running) {
                let state = server_state.clone();
                thread::spawn(move || serve(&state, &stream));
            }
        });
        Self { state, address }
    }

    /// The value for a mount's `base_url`. It ends in a slash.
    pub(crate) fn base_url(&self) -> String {
        self.state().base_url.clone()
    }

    /// Creates or renames an organization.
    pub(crate) fn set_organization(&self, id: u64, login: &str) {
        self.state().organizations.insert(id, login.to_owned());
    }

    /// Makes `token` a valid token of this user.
    pub(crate) fn set_user(&self, token: &str, user: User) {
        self.state().users_by_token.insert(token.to_owned(), user);
    }

    pub(crate) fn revoke(&self, token: &str) {
        self.state().users_by_token.remove(token);
    }

    pub(crate) fn set_fault(&self, fault: Option<Fault>) {
        self.state().fault = fault;
    }

    /// The paths and queries of all requests so far.
    pub(crate) fn requests(&self) -> Vec<String> {
        self.state().requests.clone()
    }

    fn state(&self) -> MutexGuard<'_, MockState> {
        self.state.lock().expect("no handler panicked")
    }
}

impl Drop for GitHub {
    fn drop(&mut self) {
        self.state().is_stopped = true;
        // Wakes the thread that accepts connections.
        let _ = TcpStream::connect(self.address);
    }
}

/// Serves one `GET`.
fn serve(state: &Mutex<MockState>, mut stream: &TcpStream) -> io::Result<()> {
    let mut lines = BufReader::new(stream)
        .lines()
        .map_while(Result::ok)
        .take_while(|line| !line.is_empty());
    let request_line = lines.next().unwrap_or_default();
    let target = request_line.split(' ').nth(1).unwrap_or_default();
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let headers = lines.filter_map(|line| {
        line.split_once(':')
            .map(|(name, value)| (name.to_lowercase(), value.trim().to_owned()))
    });
    let request = Request {
        path: path.to_owned(),
        query: query.to_owned(),
        headers: headers.collect(),
    };
    let response = {
        let mut state = state.lock().expect("no handler panicked");
        state.requests.push(target.to_owned());
        state.respond(&request)
    };
    let Some(Response {
        status,
        headers,
        body,
    }) = response
    else {
        return io::copy(&mut stream, &mut io::sink()).map(drop);
    };
    let length = body.len();
    stream.write_all(
        format!(
            "HTTP/1.1 {status} Status\r\n{headers}content-length: {length}\r\nconnection: close\r\n\r\n{body}"
        )
        .as_bytes(),
    )
}

impl MockState {
    /// `None`: the request gets no response.
    fn respond(&mut self, request: &Request) -> Option<Response> {
        Some(match &self.fault {
            Some(Fault::Hang) => return None,
            Some(Fault::Html(status)) => Response {
                status: *status,
                headers: "content-type: text/html\r\n".to_owned(),
                body: "<html>Unicorn!</html>".to_owned(),
            },
            Some(Fault::SecondaryRateLimit) => with_header(
                error(429, "You have exceeded a secondary rate limit."),
                "retry-after",
                60,
            ),
            Some(Fault::Redirect(url)) => with_header(error(301, "Moved Permanently"), "location", url),
            Some(Fault::NextPage(_) | Fault::SsoHidesTeams(_) | Fault::TeamsNotFound) | None => {
                self.authenticate(request)
            }
        })
    }

    fn authenticate(&mut self, request: &Request) -> Response {
        if !request.headers.contains_key("user-agent") {
            return error(403, "Please make sure your request has a User-Agent header.");
        }
        let Some(authorization) = request.headers.get("authorization") else {
            return self.route(request, None);
        };
        let token = authorization
            .strip_prefix("Bearer ")
            .or(authorization.strip_prefix("token "));
        let Some(user) = token.and_then(|token| self.users_by_token.get_mut(token)) else {
            return error(401, "Bad credentials");
        };
        let is_limited = user.requests_left == 0;
        user.requests_left = user.requests_left.saturating_sub(1);
        let user = user.clone();
        let response = match is_limited {
            true => error(403, &format!("API rate limit exceeded for user ID {}.", user.id)),
            false => self.route(request, Some(&user)),
        };
        let response = with_header(response, "x-ratelimit-limit", RATE_LIMIT);
        let response = with_header(response, "x-ratelimit-remaining", user.requests_left);
        with_header(
            response,
            "x-ratelimit-reset",
            jiff::Timestamp::now().as_second() + 1_800,
        )
    }

    fn route(&self, request: &Request, user: Option<&User>) -> Response {
        let path = request.path.strip_prefix(PREFIX).unwrap_or_default();
        if let Some(login) = path.strip_prefix("orgs/") {
            let mut organizations = self.organizations.iter();
            return match organizations.find(|(_, other)| other.eq_ignore_ascii_case(login)) {
                Some((id, _)) => json_response(200, &self.organization(*id)),
                None => error(404, "Not Found"),
            };
        }
        match (path, user) {
            ("user" | "user/orgs" | "user/teams", None) => error(401, "Requires authentication"),
            ("user", Some(user)) => json_response(
                200,
                &json!({"id": user.id, "login": user.login, "type": "User", "name": null}),
            ),
            ("user/orgs" | "user/teams", Some(user)) if !user.has_org_scope => error(
                403,
                "You need at least read:org scope or user scope to list your organizations.",
            ),
            ("user/orgs", Some(user)) => {
                let organizations = user.organization_ids.iter().map(|id| self.organization(*id));
                self.page(request, path, organizations.collect())
            }
            ("user/teams", Some(user)) => {
                let teams = user.teams.iter().enumerate().map(|(index, (organization_id, name))| {
                    let slug = name.to_lowercase().replace(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_', "-");
                    json!({
                        "id": index + 1, "name": name, "slug": slug, "description": null, "parent": null, "permission": "pull",
                        "organization": self.organization(*organization_id),
                    })
                });
                match self.fault {
                    Some(Fault::SsoHidesTeams(id)) => with_header(
                        self.page(
                            request,
                            path,
                            teams.filter(|team| team["organization"]["id"] != id).collect(),
                        ),
                        "x-github-sso",
                        format!("partial-results; organizations=21955855,{id}"),
                    ),
                    Some(Fault::TeamsNotFound) => error(404, "Not Found"),
                    _ => self.page(request, path, teams.collect()),
                }
            }
            _ => error(404, "Not Found"),
        }
    }

    fn organization(&self, id: u64) -> Value {
        let login = self
            .organizations
            .get(&id)
            .cloned()
            .unwrap_or_else(|| format!("organization-{id}"));
        json!({"id": id, "login": login, "description": null})
    }

    fn page(&self, request: &Request, path: &str, items: Vec<Value>) -> Response {
        let number = |name: &str| {
            let mut pairs = form_urlencoded::parse(request.query.as_bytes());
            pairs
                .find(|(key, _)| key == name)?
                .1
                .parse::<usize>()
                .ok()
                .filter(|number| *number > 0)
        };
        let per_page = number("per_page").unwrap_or(PER_PAGE_DEFAULT).min(PER_PAGE_MAX);
        let (page, last) = (number("page").unwrap_or(1), items.len().div_ceil(per_page));
        let link = |page, relation| {
            format!(
                "<{}{path}?per_page={per_page}&page={page}>; rel=\"{relation}\"",
                self.base_url
            )
        };
        let mut links = Vec::new();
        if page > 1 {
            links.extend([link(page - 1, "prev"), link(1, "first")]);
        }
        if let Some(Fault::NextPage(url)) = &self.fault {
            links.push(format!("<{url}>; rel=\"next\""));
        } else if page < last {
            links.extend([link(page + 1, "next"), link(last, "last")]);
        }
        let response = json_response(
            200,
            &items
                .into_iter()
                .skip((page - 1) * per_page)
                .take(per_page)
                .collect(),
        );
        match links.is_empty() {
            true => response,
            false => with_header(response, "link", links.join(", ")),
        }
    }
}

fn json_response(status: u16, body: &Value) -> Response {
    let response = Response {
        status,
        headers: String::new(),
        body: body.to_string(),
    };
    with_header(response, "content-type", "application/json; charset=utf-8")
}

fn error(status: u16, message: &str) -> Response {
    json_response(
        status,
        &json!({"message": message, "documentation_url": "https://docs.github.com/rest"}),
    )
}

fn with_header(mut response: Response, name: &str, value: impl std::fmt::Display) -> Response {
    response.headers += &format!("{name}: {value}\r\n");
    response
}
