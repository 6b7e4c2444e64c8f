//! The reports of a mount's users and leftovers.

use crate::{
    mount::Mount,
    view::{self, cell},
};
use conclave_cli_connection::{
    location::shell_word,
    vault::{Lookup, VaultRequest, VaultSession},
};
use conclave_cli_io::{
    CliError,
    input::Confirmation,
    output::{Format, one_line, table},
};
use conclave_client::ClientError;
use conclave_vault_client::Reason;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

/// The most that the report of users returns.
const USERS_MAX: &str = "10000";

#[derive(Deserialize, Serialize)]
pub(crate) struct UserReport {
    pub users: Vec<Value>,
    pub total: u64,
    pub failing: u64,
    pub truncated: bool,
}

#[derive(Deserialize, Serialize)]
struct LeftoverReport {
    connections: Vec<ConnectionLeftovers>,
}

#[derive(Deserialize, Serialize)]
struct ConnectionLeftovers {
    connection: String,
    status: String,
    error: Option<String>,
    prefix: Option<String>,
    /// `None` if the database could not be checked.
    leftovers: Option<Vec<Leftover>>,
    /// The accounts that are named like the mount's users, but are not known to be Conclave's.
    #[serde(skip_serializing_if = "Option::is_none")]
    other_users: Option<Vec<Leftover>>,
    #[serde(skip_serializing)]
    partial: Option<PartialLeftovers>,
}

/// What an AWS mount found before it ran out of time or was throttled.
#[derive(Default, Deserialize)]
struct PartialLeftovers {
    leftovers: Vec<Leftover>,
    other_users: Vec<Leftover>,
    last_username: String,
}

#[derive(Clone, Deserialize, Serialize)]
struct Leftover {
    username: String,
    /// Whether the account has Conclave's mark. `None` if the database has no marks.
    marked: Option<bool>,
    /// Whether its mark or the cluster's records show that Conclave created it. AWS mounts and release 0.4 omit it.
    #[serde(skip_serializing_if = "Option::is_none")]
    own: Option<bool>,
    #[serde(flatten)]
    details: Map<String, Value>,
}

#[derive(Default, Deserialize, Serialize)]
struct Dropped {
    dropped: Vec<String>,
    absent: Vec<String>,
    /// What `--drop-all` left alone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    remaining: Vec<String>,
}

/// Reads the report, and warns if it is incomplete.
pub(crate) async fn read_users(
    session: &VaultSession,
    mount: &str,
    filters: &[(&str, &str)],
) -> Result<UserReport, CliError> {
    let mut request = VaultRequest::read(&format!("{mount}/reports/users")).query("limit", USERS_MAX);
    for (name, value) in filters {
        request = request.query(name, value);
    }
    let report: UserReport = session.send(request.long_running()).await?.data()?;
    if report.truncated {
        session.warn(&format!(
            "only {} of the {} accounts of {mount}/ are listed",
            report.users.len(),
            report.total
        ));
    }
    Ok(report)
}

pub(crate) async fn print_users(
    mount: &Mount<'_>,
    connection: Option<&str>,
    role: Option<&str>,
    only_failing: bool,
    format: Format,
) -> Result<(), CliError> {
    let mut filters = Vec::from_iter(connection.map(|name| ("connection", name)));
    filters.extend(role.map(|name| ("role", name)));
    filters.extend(only_failing.then_some(("failing", "true")));
    let report = read_users(mount.session, mount.path, &filters).await?;
    // Not an error, because a script may be waiting for the last users of a deleted connection to be dropped.
    if let Some(name) = connection.filter(|_| report.users.is_empty()) {
        let request = VaultRequest::read(&mount.object_route("config", name)?);
        if matches!(mount.session.look_up::<Value>(request).await, Ok(Lookup::Missing)) {
            format.warn(&format!("there is no connection {}", mount.printed(name)));
        }
    }
    format.print(&report, || {
        let fields = [
            "username",
            "connection",
            "role",
            "obtained_by",
            "expire_time",
            "state",
            "last_error",
        ];
        let row = |user: &Value| {
            // The tokens of all applications of one auth method have the same name.
            fields.map(|field| match &user["identity"]["role"] {
                role if field == "obtained_by" && role.is_string() => {
                    format!("{} (role {})", cell(&user[field]), cell(role))
                }
                _ => cell(&user[field]),
            })
        };
        let rows: Vec<_> = report.users.iter().map(row).collect();
        table(
            [
                "USER",
                "CONNECTION",
                "ROLE",
                "OBTAINED BY",
                "EXPIRES",
                "STATE",
                "ERROR",
            ],
            &rows,
        )
    })
}

pub(crate) async fn print_history(mount: &Mount<'_>, username: &str, format: Format) -> Result<(), CliError> {
    let request = VaultRequest::read(&format!("{}/reports/users/{username}", mount.path));
    let history: Value = mount.session.send(request.long_running()).await?.data()?;
    if history["complete"] == false {
        format.warn("the search of the audit log is incomplete, so events may be missing");
    }
    format.print(&history, || {
        let labels = [
            ("User", "username"),
            ("Connection", "user/connection"),
            ("Role", "user/role"),
            ("Obtained by", "user/obtained_by"),
            ("Lease", "user/lease_id"),
            ("Expires", "user/expire_time"),
            ("State", "user/state"),
            ("Last error", "user/last_error"),
        ];
        let row = |event: &Value| ["time", "action", "principal", "detail"].map(|field| cell(&event[field]));
        let rows: Vec<_> = history["events"]
            .as_array()
            .into_iter()
            .flatten()
            .map(row)
            .collect();
        let events = table(["TIME", "ACTION", "PRINCIPAL", "DETAIL"], &rows);
        format!("{}\n\n{events}", view::fields(&history, &labels))
    })
}

async fn read_leftovers(mount: &Mount<'_>, connection: Option<&str>) -> Result<LeftoverReport, CliError> {
    let path = match connection {
        Some(connection) => mount.object_route("reports/leftovers", connection)?,
        None => format!("{}/reports/leftovers", mount.path),
    };
    let (mut request, mut earlier) = (VaultRequest::read(&path), PartialLeftovers::default());
    loop {
        // The warning only points to `other_users`, which this command lists.
        let response = mount.session.send_quietly(request.long_running()).await;
        let mut report: LeftoverReport = match (response, connection) {
            (Err(error), Some(name)) if error.reason() == Reason::NotFound => {
                return Err(mount.missing_object("connection", name));
            }
            (response, _) => response?.data()?,
        };
        let [entry] = report.connections.as_mut_slice() else {
            return Ok(report);
        };
        let Some(partial) = entry.partial.take() else {
            if let (Some(leftovers), Some(other_users)) = (&mut entry.leftovers, &mut entry.other_users) {
                leftovers.splice(..0, earlier.leftovers);
                other_users.splice(..0, earlier.other_users);
            }
            return Ok(report);
        };
        // Without progress, the report stays unknown.
        if partial.last_username == earlier.last_username {
            return Ok(report);
        }
        earlier.leftovers.extend(partial.leftovers);
        earlier.other_users.extend(partial.other_users);
        request = VaultRequest::read(&path).query("after", &partial.last_username);
        earlier.last_username = partial.last_username;
    }
}

/// Fails after printing if a connection could not be checked.
pub(crate) async fn print_leftovers(
    mount: &Mount<'_>,
    connection: Option<&str>,
    format: Format,
) -> Result<(), CliError> {
    let report = read_leftovers(mount, connection).await?;
    format.print(&report, || {
        let paragraphs = report.connections.iter().filter_map(|entry| {
            entry.leftovers.as_ref()?;
            let (name, (own, others)) = (one_line(&entry.connection), entry.own_and_others());
            let command = mount.command(&format!("leftovers {} --drop-all", shell_word(&name)));
            let mut text = match (own.is_empty(), others.is_empty()) {
                (true, true) => format!("The connection {name} has no leftovers."),
                (true, false) => {
                    format!("The connection {name} has no leftovers that are known to be its own.")
                }
                (false, _) => format!(
                    "The connection {name} has leftovers, unless another cluster uses these accounts. `{command}` drops them.\n{}",
                    leftover_table(&own)
                ),
            };
            text += &describe_others(mount, &entry.connection, &others);
            Some(text)
        });
        paragraphs.collect::<Vec<_>>().join("\n\n")
    })?;
    report.require_checked()
}

/// Drops these leftovers, or without any names all that are Conclave's own.
pub(crate) async fn drop_leftovers(
    mount: &Mount<'_>,
    connection: &str,
    names: &[String],
    drops_max: usize,
    confirmation: &Confirmation,
    format: Format,
) -> Result<(), CliError> {
    let path = mount.object_route("drop-leftovers", connection)?;
    let (mut usernames, mut others, mut body) = (names.to_vec(), Vec::new(), json!({}));
    if names.is_empty() {
        let report = read_leftovers(mount, Some(connection)).await?;
        report.require_checked()?;
        for (own, rest) in report.connections.iter().map(ConnectionLeftovers::own_and_others) {
            // An account can be replaced while the prompt waits, so a node that is able to checks again.
            if own.iter().any(|leftover| leftover.own.is_some()) {
                body["only_own"] = true.into();
            }
            usernames.extend(own.into_iter().map(|leftover| leftover.username));
            others.extend(rest);
        }
    }
    if !usernames.is_empty() {
        let list = Vec::from_iter(usernames.iter().map(|name| one_line(name))).join("\n");
        confirmation.require(&format!(
            "{list}\nThe users of another Conclave cluster at the same server look like leftovers too.\nDrop these accounts of the connection {}? This cannot be undone.",
            mount.printed(connection)
        ))?;
    }
    let mut result = Dropped::default();
    for usernames in usernames.chunks(drops_max) {
        body["usernames"] = json!(usernames);
        let request = VaultRequest::write(&path, &body);
        let response = mount.session.send(request.idempotent().long_running()).await;
        if response.is_err() && !result.dropped.is_empty() {
            format.warn(&format!(
                "dropped before the error: {}",
                result.dropped.join(", ")
            ));
        }
        let Dropped { dropped, absent, .. } = response?.data()?;
        result.dropped.extend(dropped);
        result.absent.extend(absent);
    }
    result
        .remaining
        .extend(others.iter().map(|other| other.username.clone()));
    format.print(&result, || {
        let dropped = result
            .dropped
            .iter()
            .map(|name| format!("Dropped {}.", one_line(name)));
        let absent = result
            .absent
            .iter()
            .map(|name| format!("{} does not exist.", one_line(name)));
        let text = match dropped.chain(absent).collect::<Vec<_>>() {
            lines if !lines.is_empty() => lines.join("\n"),
            _ if others.is_empty() => "There are no leftovers.".to_owned(),
            _ => "Nothing was dropped.".to_owned(),
        };
        text + &describe_others(mount, connection, &others)
    })
}

/// A further paragraph about the accounts that are dropped only by name. Empty if there are none.
fn describe_others(mount: &Mount<'_>, connection: &str, others: &[Leftover]) -> String {
    if others.is_empty() {
        return String::new();
    }
    format!(
        "\n\nThese accounts can belong to another system, so they remain unless you drop them by name: `{}`\n{}",
        mount.command(&format!("leftovers {} --drop USER", shell_word(connection))),
        leftover_table(others)
    )
}

impl ConnectionLeftovers {
    fn own_and_others(&self) -> (Vec<Leftover>, Vec<Leftover>) {
        let leftovers = self.leftovers.iter().flatten().cloned();
        let (own, mut others): (Vec<_>, Vec<_>) =
            leftovers.partition(|leftover| leftover.own.or(leftover.marked) == Some(true));
        others.extend(self.other_users.iter().flatten().cloned());
        (own, others)
    }
}

impl LeftoverReport {
    /// A database that could not be checked must not pass for one without leftovers.
    fn require_checked(&self) -> Result<(), CliError> {
        let unchecked = self.connections.iter().filter(|entry| entry.leftovers.is_none());
        let describe = |entry: &ConnectionLeftovers| {
            let reason = entry.error.as_deref().unwrap_or(&entry.status);
            format!("the leftovers of {} are unknown: {reason}", entry.connection)
        };
        match unchecked.map(describe).collect::<Vec<_>>() {
            reasons if reasons.is_empty() => Ok(()),
            reasons => Err(ClientError::Unavailable(reasons.join("; ")).into()),
        }
    }
}

fn leftover_table(leftovers: &[Leftover]) -> String {
    let row = |leftover: &Leftover| {
        let has_tags = leftover
            .details
            .get("mount_accessor")
            .is_some_and(Value::is_string);
        let mark = match leftover.marked {
            Some(true) => "yes",
            Some(false) if has_tags => "of a lost or another mount",
            Some(false) => "no",
            None => "unknown",
        };
        [one_line(&leftover.username), mark.to_owned()]
    };
    table(
        ["USER", "CONCLAVE'S MARK"],
        &leftovers.iter().map(row).collect::<Vec<_>>(),
    )
}
