//! The names of audit actions and outcomes, as used in output and filters.

use conclave_cluster::model::{Action, OutcomeKind};

const ACTIONS: [(Action, &str); Action::ALL.len() + 1] = [
    (Action::Get, "get"),
    (Action::Info, "info"),
    (Action::List, "list"),
    (Action::Put, "put"),
    (Action::CreateVersion, "create-version"),
    (Action::Activate, "activate"),
    (Action::DeleteVersion, "delete-version"),
    (Action::Delete, "delete"),
    (Action::Restore, "restore"),
    (Action::Move, "move"),
    (Action::Configure, "configure"),
    (Action::Reseal, "reseal"),
    (Action::AuditRead, "audit-read"),
    (Action::Operate, "operate"),
    (Action::Login, "login"),
    (Action::Prune, "prune"),
    (Action::Grant, "grant"),
    (Action::Redeem, "redeem"),
    (Action::Renew, "renew"),
    (Action::Refill, "refill"),
    (Action::Revoke, "revoke"),
    (Action::Use, "use"),
];

const OUTCOMES: [(OutcomeKind, &str); OutcomeKind::ALL.len()] = [
    (OutcomeKind::Done, "done"),
    (OutcomeKind::NotFound, "not-found"),
    (OutcomeKind::Denied, "denied"),
    (OutcomeKind::Refused, "refused"),
    (OutcomeKind::Abandoned, "abandoned"),
];

/// Returns the name of an action.
pub fn action_name(action: Action) -> &'static str {
    name_of(&ACTIONS, action)
}

/// Returns the name of an outcome.
pub fn outcome_name(outcome: OutcomeKind) -> &'static str {
    name_of(&OUTCOMES, outcome)
}

/// Parses the name of an action.
pub fn parse_action(word: &str) -> Option<Action> {
    find_by_name(&ACTIONS, word)
}

/// Parses the name of an outcome.
pub fn parse_outcome(word: &str) -> Option<OutcomeKind> {
    find_by_name(&OUTCOMES, word)
}

fn find_by_name<T: Copy>(words: &[(T, &'static str)], word: &str) -> Option<T> {
    let pair = words.iter().find(|(_, candidate)| *candidate == word);
    pair.map(|(value, _)| *value)
}

fn name_of<T: Copy + PartialEq>(words: &[(T, &'static str)], value: T) -> &'static str {
    let pair = words.iter().find(|(candidate, _)| *candidate == value);
    pair.map_or("unknown", |(_, word)| word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn action_and_outcome_names_are_unique() {
        for action in Action::every() {
            assert_eq!(parse_action(action_name(action)), Some(action));
        }
        for outcome in OutcomeKind::ALL {
            assert_eq!(parse_outcome(outcome_name(outcome)), Some(outcome));
        }
        assert_eq!(parse_action("unknown"), None);
    }
}
