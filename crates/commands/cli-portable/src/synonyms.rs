//! Other words for commands: those that work, and those that an error suggests.

use clap::{
    Command,
    error::{ContextKind, ContextValue},
};

/// A verb, and the words that run it. None leads to `destroy`, which a user must spell out.
const ACCEPTED: &[(&str, &[&str])] = &[
    ("create", &["add", "new"]),
    ("list", &["ls"]),
    ("show", &["info", "lookup"]),
    ("update", &["change"]),
    ("delete", &["remove", "rm"]),
];

/// Words with similar meanings, separated by spaces. Each is suggested for the others in its row.
const RELATED: &[&str] = &[
    "create add new put setup set write issue register connect",
    "enable setup create",
    "list ls inventory",
    "show info lookup get read describe inspect view status",
    "update change edit modify tune configure set write metadata",
    "delete remove rm del disable soft-delete destroy purge revoke",
    "delete-version destroy-version",
    "restore undelete recover",
    "move mv rename",
    "copy cp",
    "diff compare",
    "history log changes",
    "undo revert",
    "secret kv",
    "app application",
    "user people",
    "database db",
    "cert certs certificate certificates pki tls",
];

/// The subcommand that `word` runs: by its name, a released spelling, a synonym or its plural.
pub(crate) fn resolve<'c>(parent: &'c Command, word: &str) -> Option<&'c Command> {
    let exact = parent.find_subcommand(word);
    // For `backup ls`, the word is the name of a file.
    if exact.is_some() || parent.get_positionals().next().is_some() {
        return exact;
    }
    if let Some((verb, _)) = ACCEPTED.iter().find(|(_, words)| words.contains(&word)) {
        // The released `keys delete` needs no --yes, and `delete NAME` is permanent. No new spelling may inherit that.
        if (parent.is_hide_set() || parent.get_name() == "conclave") && *verb == "delete" {
            return None;
        }
        return visible_subcommands(parent).find(|command| command.get_name() == *verb);
    }
    let singular = match word.strip_suffix("ies") {
        Some(stem) => format!("{stem}y"),
        None => word.strip_suffix('s')?.to_owned(),
    };
    visible_subcommands(parent).find(|command| command.has_subcommands() && command.get_name() == singular)
}

pub(crate) fn visible_subcommands(parent: &Command) -> impl Iterator<Item = &Command> {
    parent.get_subcommands().filter(|command| !command.is_hide_set())
}

/// Replaces clap's suggestions for an unknown subcommand of `parent`, which go only by spelling and include hidden names.
pub(crate) fn suggest(error: &mut clap::Error, parent: &Command) {
    let Some(ContextValue::String(word)) = error.get(ContextKind::InvalidSubcommand) else {
        return;
    };
    let mut names = related(parent, word);
    let similar = error.remove(ContextKind::SuggestedSubcommand);
    // clap puts the best match last.
    if names.is_empty()
        && let Some(ContextValue::Strings(similar)) = similar
        && let Some(best) = similar.last()
    {
        names = match parent
            .find_subcommand(best)
            .filter(|command| !command.is_hide_set())
        {
            Some(command) => vec![command.get_name().to_owned()],
            None => related(parent, best),
        };
    }
    if !names.is_empty() {
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(names));
        return;
    }
    let tip = if parent.get_name() == "conclave" {
        "`conclave help --all` lists every command".to_owned()
    } else {
        let names: Vec<&str> = visible_subcommands(parent).map(Command::get_name).collect();
        format!("the subcommands are {}", names.join(", "))
    };
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
}

/// The visible subcommands with a meaning like that of `word`. A verb without a noun is taken to be about secrets.
fn related(parent: &Command, word: &str) -> Vec<String> {
    let is_related = |name: &&str| {
        let has_both = |row: &&str| {
            [word, *name]
                .iter()
                .all(|one| row.split(' ').any(|other| other == *one))
        };
        *name == word || word.strip_suffix('s') == Some(*name) || RELATED.iter().any(has_both)
    };
    let names = visible_subcommands(parent)
        .map(Command::get_name)
        .filter(is_related);
    let for_secrets = parent
        .find_subcommand("secret")
        .map(|secret| related(secret, word));
    match for_secrets.filter(|verbs| !verbs.is_empty()) {
        Some(verbs) => verbs.iter().map(|verb| format!("secret {verb}")).collect(),
        None => names.map(str::to_owned).collect(),
    }
}
