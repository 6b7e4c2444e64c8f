//! Notices about a secret that was renamed, was deleted or never existed. Entries are found by the name that a secret had
//! at the time, so without these a result could look complete.

use crate::{
    exact_names::{ExactNames, UsedName},
    scan::LogSnapshot,
    selector::Selector,
};
use conclave_audit::format_time_ms;
use conclave_cluster::{
    model::{Action, OutcomeKind, SecretId},
    state::AuditFilter,
};
use conclave_types::name::FullName;
use std::io;

/// The maximum number of renames that are examined for one name.
const RENAMES_MAX: usize = 2000;
/// The maximum number of mounts in which a name is examined.
const NAMES_MAX: usize = 16;

/// The notices about the secret that a selector names exactly.
pub(crate) fn notices(
    log: &LogSnapshot,
    selector: &Selector,
    names: Option<&ExactNames>,
) -> io::Result<Vec<String>> {
    let Some(names) = names else {
        return Ok(Vec::new());
    };
    let mut notices = Vec::new();
    // The CLI looks up both meanings of a name with a mount, so the other one has entries without ever being a secret.
    let has_existing_meaning =
        selector.has_secret_path() && names.used.iter().any(|name| name.secret.is_some());
    for UsedName { name, secret, .. } in names.used.iter().take(NAMES_MAX) {
        let path = selector.mounts.printed_name_of(name);
        notices.extend(later_names(log, selector, name)?);
        match secret {
            Some(secret) => notices.extend(earlier_names(log, selector, name, *secret)?),
            None if has_existing_meaning => {}
            None => notices.push(format!("no secret exists at {path} now")),
        }
    }
    let Some(name) = &names.first else {
        return Ok(notices);
    };
    if name.name.as_str().ends_with('/') {
        notices.push("the secrets in this directory are not included; add * to select them".to_owned());
    } else if names.used.is_empty() {
        notices.push(format!(
            "no secret named {:?} has ever been used in the selected mounts",
            name.name.as_str()
        ));
    }
    Ok(notices)
}

fn renames() -> AuditFilter {
    AuditFilter {
        actions: vec![Action::Move],
        outcome: Some(OutcomeKind::Done),
        ..AuditFilter::default()
    }
}

/// Names the secrets that were renamed from `name`. The entry of a rename has the old name.
fn later_names(log: &LogSnapshot, selector: &Selector, name: &FullName) -> io::Result<Vec<String>> {
    let filter = AuditFilter {
        place: Some(log.keyring.name_key(name)),
        ..renames()
    };
    let mut notices = Vec::new();
    for (_, record) in log.view.audit(&filter, None, NAMES_MAX, true)?.records {
        let Some(secret) = record.secret else { continue };
        let description = log.view.secret_description(&secret)?;
        let now =
            description.and_then(|description| log.keyring.decrypt_name(secret, &description.name).ok());
        let now = now.map_or_else(
            || "deleted".to_owned(),
            |now| selector.mounts.printed_name_of(&now),
        );
        let (path, time) = (
            selector.mounts.printed_name_of(name),
            format_time_ms(log.view.calendar().date_ms(record.time_ms)),
        );
        notices.push(format!(
            "{path} was renamed at {time} and is now {now}; entries under other names are not included"
        ));
    }
    Ok(notices)
}

/// Lists the earlier names of the secret that is at `name`.
fn earlier_names(
    log: &LogSnapshot,
    selector: &Selector,
    name: &FullName,
    secret: SecretId,
) -> io::Result<Vec<String>> {
    let filter = AuditFilter {
        since_ms: log
            .view
            .secret_description(&secret)?
            .map(|description| description.made_ms),
        ..renames()
    };
    let mut records = log.view.audit(&filter, None, RENAMES_MAX, true)?.records;
    records.retain(|(_, record)| record.secret == Some(secret));
    records.truncate(NAMES_MAX);
    let notices = log.decrypt(&records)?.into_iter().filter_map(|entry| {
        let earlier = entry.plain.as_ref().ok()?.as_ref()?.full_name()?;
        let (path, time) = (
            selector.mounts.printed_name_of(name),
            format_time_ms(entry.date_ms()),
        );
        let earlier_path = selector.mounts.printed_name_of(&earlier);
        (earlier != *name).then(|| {
            format!("{path} was named {earlier_path} until {time}; entries under that name are not included")
        })
    });
    Ok(notices.collect())
}
