//! The list and details of people, as text.

use crate::{
    effective,
    report::{command_line, query},
};
use conclave_cli_connection::vault::VaultSession;
use conclave_cli_io::{
    CliError,
    output::{Format, one_line, table},
};
use conclave_proto::{
    kinds::AuthKind,
    reports::time_cell,
    tasks::people::{
        Credential, HeldPolicy, LastUse, LiveView, Membership, MembershipState, Person, PersonDetails,
        PersonRequest, Question, QuestionKind, SearchPage, SearchRequest,
    },
};
use serde::de::DeserializeOwned;

const CREDENTIAL_COLUMNS: [&str; 5] = ["ID", "CREATED", "EXPIRES", "LAST USE", "DESCRIPTION"];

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
        let mut text = format!(
            "{}\nGroups:         {}\n{}",
            identity(&details.person),
            groups(&details),
            live_view(&details.live)
        );
        if !details.suggested_links.is_empty() {
            text += &format!(
                "\n\nPossibly the same person:\n{}\nTo link one, which shares access: {}",
                question_table(session, &details.suggested_links),
                command_line(session, &["user", "link", &details.person.id, "ID"])
            );
        }
        text
    })
}

fn groups(details: &PersonDetails) -> String {
    let lines: Vec<String> = details
        .groups
        .iter()
        .chain(&details.inactive_groups)
        .map(membership)
        .collect();
    let mut kinds = details
        .person
        .logins
        .iter()
        .filter_map(|login| AuthKind::parse(&login.method));
    match lines.is_empty() {
        true if kinds.any(|kind| kind.traits().has_external_groups) => {
            "unknown until their next login; the last one gave them no group".to_owned()
        }
        true => "none".to_owned(),
        false => lines.join("\n                "),
    }
}

fn membership(group: &Membership) -> String {
    let mut notes = Vec::from_iter(group.is_inherited.then(|| "inherited".to_owned()));
    if let Some(provider) = &group.provider {
        notes.push(match (group.state, group.confirmed_ms) {
            (MembershipState::Pending, _) => format!("from {provider}"),
            (_, Some(time_ms)) => format!("from {provider}, confirmed {}", time_cell(time_ms)),
            (_, None) => format!("from {provider}, confirmed at an unknown time"),
        });
    }
    notes.extend(
        group
            .ends_ms
            .map(|time_ms| format!("until {}", time_cell(time_ms))),
    );
    let state = match group.state {
        MembershipState::Active => None,
        MembershipState::Stale => Some("stale: it only restricts"),
        MembershipState::Ended => Some("ended"),
        MembershipState::Pending => Some("applies from their next login"),
    };
    notes.extend(state.map(str::to_owned));
    let name = group.name.as_ref().unwrap_or(&group.id);
    match notes.is_empty() {
        true => one_line(name),
        false => one_line(&format!("{name} ({})", notes.join(", "))),
    }
}

pub(super) fn question_table(session: &VaultSession, questions: &[Question]) -> String {
    let row = |question: &Question| {
        let has_namespace = matches!(question.kind, QuestionKind::Person | QuestionKind::AuthMethod);
        let description = match question.namespace.as_str() {
            "" if has_namespace && session.namespace().is_some() => {
                format!("in the root namespace: {}", question.description)
            }
            "" => question.description.clone(),
            namespace => format!("in namespace {namespace}: {}", question.description),
        };
        [one_line(&question.id), one_line(&description)]
    };
    table(["ID", "DESCRIPTION"], &Vec::from_iter(questions.iter().map(row)))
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
    logins.extend(
        person
            .certificate_principals
            .iter()
            .map(|principal| one_line(principal)),
    );
    if logins.is_empty() {
        "none".to_owned()
    } else {
        logins.join(", ")
    }
}

/// The last activity, access and credentials of a person or application.
pub(super) fn live_view(live: &LiveView) -> String {
    let mut sections = vec![format!("Last activity:  {}", last_use(live.last_activity))];
    sections.push(effective::access_text(live.effective_access.as_ref()));
    let rows: Vec<[String; 4]> = live.policies.iter().flat_map(policy_rows).collect();
    if !rows.is_empty() {
        sections.push(table(["POLICY", "VIA", "PATH", "CAN"], &rows));
    }
    let mut rows: Vec<_> = live.credentials.iter().flatten().map(credential_row).collect();
    let hidden_count = live.credential_count.saturating_sub(rows.len());
    rows.extend(live.leases.iter().flatten().map(|lease| {
        [
            one_line(&lease.id),
            optional_time(None),
            optional_time(lease.expires_ms),
            last_use(LastUse::Unknown),
            one_line(&lease.description),
        ]
    }));
    sections.push(match rows.len() {
        0 if live.credentials.is_none() => "Valid credentials: unknown".to_owned(),
        0 if live.unknown.is_empty() => "Valid credentials: none".to_owned(),
        0 => "Valid credentials: none found".to_owned(),
        shown if hidden_count > 0 => format!(
            "Valid credentials ({shown} of {}):\n{}",
            shown + hidden_count,
            table(CREDENTIAL_COLUMNS, &rows)
        ),
        _ => format!("Valid credentials:\n{}", table(CREDENTIAL_COLUMNS, &rows)),
    });
    sections.retain(|section| !section.is_empty());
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
            .map(|rule| match rule.capabilities.is_empty() {
                true => row(&rule.path, "nothing".to_owned()),
                false => row(&rule.path, rule.capabilities.join(",")),
            })
            .collect(),
    }
}

pub(super) fn credential_table(credentials: &[Credential]) -> String {
    table(
        CREDENTIAL_COLUMNS,
        &Vec::from_iter(credentials.iter().map(credential_row)),
    )
}

fn credential_row(credential: &Credential) -> [String; 5] {
    let mut description = credential.description.clone();
    if !credential.namespace.is_empty() {
        description += &format!(" in namespace {}", credential.namespace);
    }
    if let Some(caution) = &credential.caution {
        description += &format!("; {caution}");
    }
    let (created, expires) = (
        optional_time(credential.created_ms),
        optional_time(credential.expires_ms),
    );
    [
        one_line(&credential.id),
        created,
        expires,
        last_use(credential.last_use),
        one_line(&description),
    ]
}

fn optional_time(time_ms: Option<u64>) -> String {
    time_ms.map_or_else(|| "-".to_owned(), time_cell)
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
