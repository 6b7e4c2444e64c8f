//! The list and details of people, as text.

use crate::report::query;
use conclave_cli_connection::vault::VaultSession;
use conclave_cli_io::{
    CliError,
    output::{Format, one_line, table},
};
use conclave_proto::{
    reports::time_cell,
    tasks::people::{
        Credential, HeldPolicy, LastUse, LiveView, Membership, Person, PersonDetails, PersonRequest,
        SearchPage, SearchRequest,
    },
};
use serde::de::DeserializeOwned;

pub(super) async fn list_people(
    session: &VaultSession,
    search: Option<&str>,
    format: Format,
) -> Result<(), CliError> {
    let mut all: SearchPage<Person> = all_pages(session, "people/list", search, format).await?;
    all.items
        .sort_by_cached_key(|person| (person.name.to_lowercase(), person.id.clone()));
    let row = |person: &Person| {
        let state = if person.is_disabled { "disabled" } else { "enabled" };
        [
            one_line(&person.name),
            state.to_owned(),
            logins(person),
            one_line(&person.id),
        ]
    };
    let rows: Vec<_> = all.items.iter().map(row).collect();
    format.print(&all, || table(["NAME", "STATE", "LOGINS", "ID"], &rows))
}

pub(super) async fn show_person(
    session: &VaultSession,
    person: &str,
    format: Format,
) -> Result<(), CliError> {
    let request = PersonRequest {
        person: person.to_owned(),
    };
    let details: PersonDetails = query(session, "people/show", &request).await?;
    format.print(&details, || {
        let group = |group: &Membership| {
            let name = one_line(group.name.as_ref().unwrap_or(&group.id));
            if group.is_inherited {
                format!("{name} (inherited)")
            } else {
                name
            }
        };
        let groups: Vec<String> = details.groups.iter().map(group).collect();
        let groups = if groups.is_empty() {
            "none".to_owned()
        } else {
            groups.join(", ")
        };
        format!(
            "{}\nGroups:         {groups}\n{}",
            identity(&details.person),
            live_view(&details.live)
        )
    })
}

/// Every page of a search, as one. It warns if that may be incomplete.
pub(super) async fn all_pages<T: DeserializeOwned>(
    session: &VaultSession,
    route: &str,
    search: Option<&str>,
    format: Format,
) -> Result<SearchPage<T>, CliError> {
    let mut request = SearchRequest {
        search: search.unwrap_or_default().to_owned(),
        ..SearchRequest::default()
    };
    let (mut items, mut unknown) = (Vec::new(), Vec::new());
    loop {
        let mut page: SearchPage<T> = query(session, route, &request).await?;
        items.append(&mut page.items);
        page.unknown.retain(|sentence| !unknown.contains(sentence));
        for sentence in &page.unknown {
            format.warn(&format!("the list may be incomplete. {sentence}"));
        }
        unknown.append(&mut page.unknown);
        if page.next.is_none() {
            return Ok(SearchPage {
                items,
                unknown,
                next: None,
            });
        }
        request.after = page.next;
    }
}

/// The lines that tell a person from their namesakes.
pub(super) fn identity(person: &Person) -> String {
    let state = if person.is_disabled { " (disabled)" } else { "" };
    let (name, id, logins) = (one_line(&person.name), one_line(&person.id), logins(person));
    format!("Name:           {name}{state}\nID:             {id}\nLogins:         {logins}")
}

fn logins(person: &Person) -> String {
    let mut logins = Vec::new();
    for login in &person.logins {
        let mount = if login.mount.is_empty() {
            "a removed auth method"
        } else {
            &login.mount
        };
        logins.push(format!("{} at {mount}", one_line(&login.name)));
    }
    if logins.is_empty() {
        "none".to_owned()
    } else {
        logins.join(", ")
    }
}

/// The last activity, access and credentials of a person or application.
pub(super) fn live_view(live: &LiveView) -> String {
    let mut sections = vec![format!("Last activity:  {}", last_use(live.last_activity))];
    let rows: Vec<[String; 4]> = live.policies.iter().flat_map(policy_rows).collect();
    if !rows.is_empty() {
        sections.push(table(["POLICY", "VIA", "PATH", "CAN"], &rows));
    }
    sections.push(match live.credentials.as_deref() {
        None => "Valid credentials: unknown".to_owned(),
        Some([]) if live.unknown.is_empty() => "Valid credentials: none".to_owned(),
        Some([]) => "Valid credentials: none found".to_owned(),
        Some(credentials) if credentials.len() < live.credential_count => {
            let (shown, all) = (credentials.len(), live.credential_count);
            format!(
                "Valid credentials ({shown} of {all}):\n{}",
                credential_table(credentials)
            )
        }
        Some(credentials) => format!("Valid credentials:\n{}", credential_table(credentials)),
    });
    sections.extend(bullets("Unknown:", &live.unknown));
    sections.join("\n\n")
}

fn policy_rows(policy: &HeldPolicy) -> Vec<[String; 4]> {
    let row = |path: &str, can: String| {
        [
            one_line(&policy.name),
            one_line(&policy.via.join(", ")),
            one_line(path),
            can,
        ]
    };
    match policy.rules.as_deref() {
        None => vec![row("unknown", String::new())],
        Some([]) if policy.name == "root" => vec![row("*", "everything".to_owned())],
        Some([]) if policy.name == "default" => vec![row("", String::new())],
        Some([]) => vec![row("(no rules)", String::new())],
        Some(rules) => rules
            .iter()
            .map(|rule| row(&rule.path, rule.capabilities.join(",")))
            .collect(),
    }
}

pub(super) fn credential_table(credentials: &[Credential]) -> String {
    let row = |credential: &Credential| {
        let mut description = credential.description.clone();
        if !credential.namespace.is_empty() {
            description += &format!(" in namespace {}", credential.namespace);
        }
        if let Some(caution) = &credential.caution {
            description += &format!("; {caution}");
        }
        let time = |time_ms: Option<u64>| time_ms.map_or_else(|| "-".to_owned(), time_cell);
        let (created, expires) = (time(credential.created_ms), time(credential.expires_ms));
        [
            one_line(&credential.id),
            created,
            expires,
            last_use(credential.last_use),
            one_line(&description),
        ]
    };
    let rows: Vec<_> = credentials.iter().map(row).collect();
    table(["ID", "CREATED", "EXPIRES", "LAST USE", "DESCRIPTION"], &rows)
}

fn last_use(last_use: LastUse) -> String {
    match last_use {
        LastUse::At { time_ms } => time_cell(time_ms),
        LastUse::Never => "never".to_owned(),
        LastUse::Unknown => "unknown".to_owned(),
    }
}

/// A heading and one line for each sentence. `None` if there are none.
pub(super) fn bullets(heading: &str, sentences: &[String]) -> Option<String> {
    let lines: Vec<String> = sentences
        .iter()
        .map(|sentence| format!("- {}", one_line(sentence)))
        .collect();
    (!lines.is_empty()).then(|| format!("{heading}\n{}", lines.join("\n")))
}
