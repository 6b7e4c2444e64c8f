//! Finds the version to which `secret rollback` returns.
//!
//! Activations form a stack. Activating a version that is already in it removes those above, which count as rolled back.

use crate::pages::read_page;
use conclave_client::{Client, ClientError};
use conclave_proto::{
    history::{HistoryQuery, SecretAction, SecretEvent, SecretFilter},
    store::{Location, SecretDescription, VersionStatus},
};
use std::cmp::Reverse;

/// A rollback is urgent, so it reads no more of a long history.
const PAGES_MAX: usize = 200;

/// What history knows about the version that was active before.
#[derive(PartialEq, Eq, Debug)]
pub enum PreviousVersion {
    /// `from` is active, and `to` is the last readable version that was.
    Known {
        from: u32,
        to: u32,
    },
    /// No such version is readable.
    None,
    Unknown,
}

impl PreviousVersion {
    pub async fn find(
        client: &Client,
        location: &Location,
        secret: &SecretDescription,
    ) -> Result<Self, ClientError> {
        let Some(active) = secret.active else {
            return Ok(Self::None);
        };
        let versions = secret
            .versions
            .iter()
            .filter(|version| version.state == VersionStatus::Enabled);
        let readable: Vec<u32> = versions.map(|version| version.version).collect();
        let query_for = |name: &str, until_ms| HistoryQuery {
            until_ms,
            secrets: Some(SecretFilter {
                location: location.clone(),
                name: Some(name.to_owned()),
                prefix: String::new(),
            }),
            ..HistoryQuery::default()
        };
        let (mut query, mut name) = (query_for(&secret.name, None), secret.name.clone());
        // Newest first.
        let mut events: Vec<SecretEvent> = Vec::new();
        for _ in 0..PAGES_MAX {
            let page = match read_page(client, &query).await {
                Err(error) if error.needs_newer_node() || matches!(error, ClientError::Denied(_)) => break,
                page => page?,
            };
            query.after = page.next;
            let mut has_more = query.after.is_some();
            let mut page: Vec<_> = page
                .changes
                .into_iter()
                .flat_map(|mut change| {
                    forget_imported_activations(
                        change.events.iter_mut().filter_map(|event| event.secret.as_mut()),
                    );
                    change.events
                })
                .collect();
            page.sort_by_key(|event| Reverse(event.time_ms));
            for (time_ms, event) in page
                .into_iter()
                .filter_map(|event| Some((event.time_ms, event.secret?)))
            {
                // Other secrets have had the name too.
                if event.name != name || events.first().is_some_and(|newest| newest.id != event.id) {
                    continue;
                }
                // A name that the caller may not read appears as the present one.
                let previous_name = (event.action == SecretAction::Move)
                    .then(|| event.previous_name.as_ref().unwrap_or(&secret.name).clone())
                    .filter(|previous_name| *previous_name != name);
                events.push(event);
                if let Some(previous_name) = previous_name {
                    (query, name, has_more) =
                        (query_for(&previous_name, Some(time_ms + 1)), previous_name, true);
                    break;
                }
            }
            // Nothing older can change what is below a version that was activated when it was written.
            let was_put_active = |event: &SecretEvent| {
                event.action == SecretAction::Put
                    && event.active_before != Some(active)
                    && event.active_after == Some(active)
            };
            let is_settled = events.iter().any(was_put_active)
                && matches!(Self::from_events(&events, active, &readable), Self::Known { .. });
            if !has_more || is_settled || events.iter().any(|event| event.is_new) {
                break;
            }
        }
        Ok(Self::from_events(&events, active, &readable))
    }

    fn from_events(newest_first: &[SecretEvent], active: u32, readable: &[u32]) -> Self {
        let (mut stack, mut current, mut is_complete) = (Vec::new(), None, false);
        // The version that was left for an older one which history does not know.
        let mut guessed_from = None;
        for event in newest_first.iter().rev() {
            if event.is_new || event.active_before != current {
                (stack, is_complete) = (Vec::from_iter(event.active_before), event.is_new);
            }
            current = event.active_after;
            let Some(version) = current else { continue };
            match stack.iter().position(|&earlier| earlier == version) {
                Some(position) => stack.truncate(position),
                // It is probably in the part of the stack that history lacks.
                None if !is_complete && stack.first().is_some_and(|&oldest| version < oldest) => {
                    guessed_from = stack.pop();
                    stack.clear()
                }
                // Returning to it rejects the guess.
                None if !is_complete && stack.len() == 1 && guessed_from == Some(version) => stack.clear(),
                None => {}
            }
            stack.push(version);
        }
        if current != Some(active) {
            return Self::Unknown;
        }
        stack.pop();
        match stack.iter().rfind(|version| readable.contains(version)) {
            Some(&to) => Self::Known { from: active, to },
            None if is_complete => Self::None,
            None => Self::Unknown,
        }
    }
}

/// An import puts several versions in one change. Those that it stages may have been active at the source, so what was
/// active before it counts as unknown.
fn forget_imported_activations<'a>(change: impl Iterator<Item = &'a mut SecretEvent>) {
    let puts: Vec<_> = change.filter(|event| event.action == SecretAction::Put).collect();
    if puts.len() < 2 {
        return;
    }
    for put in puts {
        if put.active_after == put.active_before {
            put.active_after = None;
        }
        (put.active_before, put.is_new) = (None, false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `actives` has the active version before the first event, or 0 for a new secret, and then after each event.
    fn events(action: SecretAction, actives: &[u32]) -> Vec<SecretEvent> {
        let event = |pair: &[u32]| SecretEvent {
            id: String::new(),
            location: None,
            name: String::new(),
            previous_name: None,
            action,
            is_new: pair[0] == 0,
            versions: Vec::new(),
            active_before: Some(pair[0]).filter(|&version| version > 0),
            active_after: Some(pair[1]),
        };
        actives.windows(2).rev().map(event).collect()
    }

    fn previous(actives: &[u32], readable: &[u32]) -> PreviousVersion {
        let events = events(SecretAction::Activate, actives);
        PreviousVersion::from_events(&events, actives[actives.len() - 1], readable)
    }

    #[test]
    fn a_version_that_an_import_staged_may_have_been_active() {
        let mut import = events(SecretAction::Put, &[1, 1, 3]);
        forget_imported_activations(import.iter_mut());
        import.extend(events(SecretAction::Put, &[0, 1]));
        assert_eq!(
            PreviousVersion::from_events(&import, 3, &[1, 2, 3]),
            PreviousVersion::Unknown
        );
    }

    #[test]
    fn activations_form_a_stack() {
        let known = |from, to| PreviousVersion::Known { from, to };
        for (actives, expected) in [
            (&[0, 1, 1, 3][..], known(3, 1)),
            (&[0, 1, 2, 1, 3], known(3, 1)),
            (&[0, 1, 2, 3, 2], known(2, 1)),
            (&[0, 1, 3, 2], known(2, 3)),
            (&[0, 1, 2, 1], PreviousVersion::None),
            (&[2, 3], known(3, 2)),
            (&[2, 3, 2], PreviousVersion::Unknown),
            (&[3, 2], PreviousVersion::Unknown),
            (&[3, 2, 3], PreviousVersion::Unknown),
            (&[3], PreviousVersion::Unknown),
        ] {
            assert_eq!(previous(actives, &[1, 2, 3]), expected, "{actives:?}");
        }
        assert_eq!(previous(&[0, 1, 2, 3], &[1, 3]), known(3, 1));
    }
}
