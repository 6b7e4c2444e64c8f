//! `conclave user history`.

use super::find_people;
use conclave_cli_connection::vault::{Lookup, VaultRequest, VaultSession};
use conclave_cli_history::ObjectHistory;
use conclave_cli_io::{CliError, output::Format};
use conclave_proto::{kinds::AuthKind, tasks::people::Person};
use serde::Deserialize;
use std::collections::BTreeSet;

#[derive(Deserialize)]
struct Entity {
    name: String,
}

/// History has the names of entities and users, which need not be the name that commands print for the person.
pub(super) async fn print(
    session: &VaultSession,
    history: &ObjectHistory,
    format: Format,
) -> Result<(), CliError> {
    let name = Person::bare_name(&history.name);
    let mut objects = BTreeSet::from([("person", name.to_owned()), ("user", name.to_owned())]);
    let people = match find_people(session, &history.name).await {
        // An auditor with a certificate gets no token.
        Err(error) if error.is_denied() => None,
        people => people?,
    };
    if people.is_none() {
        session.warn(
            "you may not look up people, so this has only the entities and users with exactly that name",
        );
    }
    for person in people.into_iter().flatten() {
        let request = VaultRequest::read(&format!("identity/entity/id/{}", person.id));
        if !person.id.contains('/')
            && let Lookup::Found(Entity { name }) = session.look_up(request).await?
        {
            objects.insert(("person", name));
        }
        let users = person
            .logins
            .into_iter()
            .filter(|login| login.method == AuthKind::Userpass.name());
        objects.extend(users.map(|login| ("user", login.name)));
    }
    // Names match without regard to case, so two spellings would list an event twice.
    let objects: BTreeSet<_> = objects
        .iter()
        .map(|(kind, name)| (*kind, name.to_ascii_lowercase()))
        .collect();
    let objects: Vec<(&str, &str)> = objects
        .iter()
        .map(|(kind, name)| (*kind, name.as_str()))
        .collect();
    history.print(&objects, format).await
}
