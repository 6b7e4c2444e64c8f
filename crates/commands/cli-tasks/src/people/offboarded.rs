//! Names the offboarded people of an auth method before its deletion, and at a new one.

use crate::report::query;
use conclave_cli_connection::vault::VaultSession;
use conclave_cli_io::CliError;
use conclave_proto::tasks::{
    TaskReport,
    people::{Person, SearchPage, SearchRequest},
    sso::BlockOffboardedRequest,
};

/// The text for the confirmation. `mount` is a path such as `auth/github/`. `None` if no offboarded person has a login there.
pub async fn offboarded_warning(session: &VaultSession, mount: &str) -> Option<String> {
    let (mut request, mut names, mut is_complete) = (SearchRequest::default(), Vec::new(), true);
    let mut route = "people/disabled";
    loop {
        let Ok(page) = query::<SearchPage<Person>>(session, route, &request).await else {
            // A 0.4 node lacks the route.
            if route == "people/disabled" && request.after.is_none() {
                route = "people/list";
                continue;
            }
            is_complete = false;
            break;
        };
        is_complete &= page.unknown.is_empty();
        for person in page.items {
            if person.is_disabled && person.logins.iter().any(|login| login.mount == mount) {
                names.push(person.name);
            }
        }
        request.after = page.next;
        if request.after.is_none() {
            break;
        }
    }
    let has_people = !names.is_empty();
    if !is_complete {
        names.push("not everyone could be listed".to_owned());
    }
    if names.is_empty() {
        return None;
    }
    let mut sentences = vec![format!(
        "An auth method that replaces {mount} may let offboarded people in again ({}), so disable their accounts at \
         the provider",
        names.join(", ")
    )];
    if has_people {
        match report_on(session, "sso/offboarded-namesakes", mount).await {
            Ok(report) => sentences.extend(report.warnings),
            Err(_) => sentences.push("It is unknown whether they have logged in as someone new".to_owned()),
        }
    }
    Some(format!("{}.", sentences.join(". ")))
}

async fn report_on(session: &VaultSession, route: &str, mount: &str) -> Result<TaskReport, CliError> {
    let request = BlockOffboardedRequest {
        auth_path: mount.strip_prefix("auth/").unwrap_or(mount).to_owned(),
    };
    query(session, route, &request).await
}

/// Reports who is blocked at a new auth method, such as `auth/github/`. That exists by then, so a failure is a warning.
pub async fn report_offboarded(session: &VaultSession, mount: &str) {
    match report_on(session, "sso/block-offboarded", mount).await {
        Ok(report) => {
            for warning in &report.warnings {
                session.warn(warning);
            }
        }
        Err(error) => session.warn(&format!(
            "people who were offboarded at an earlier auth method may be able to log in at {mount}: {error}"
        )),
    }
}
