//! Finds the context or secret names that complete a command line.
//!
//! The line is parsed with the real definition, so its connection options, `--mount` and `--namespace` apply. Every
//! failure means no names: an error message would garble the line that the user is editing.

use crate::{connection::Connection, context, output::is_terminal_control, words::PreparedLine};
use clap::{Arg, ArgMatches, Command, FromArgMatches};
use conclave_client::{
    Client, ClientError,
    store::{ListSecrets, Location},
};
use std::{collections::BTreeSet, env, ffi::OsString, time::Duration};

/// Replaces the incomplete word, so that the argument that receives it can be found.
const CURSOR: &str = "completion-cursor";
/// How long the shell may be blocked.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of listing requests for one completion.
const PAGES_MAX: usize = 16;

/// What an argument names.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum NameKind {
    Context,
    Secret,
}

/// The words that can replace `word`, which follows the arguments `before`.
pub(super) fn complete(definition: Command, before: &[String], word: &str) -> Vec<String> {
    let (mut option, mut prefix) = match word.find('=') {
        Some(position) if word.starts_with("--") => word.split_at(position + 1),
        _ if word.starts_with('-') => return Vec::new(),
        _ => ("", word),
    };
    let mut completion = parse(definition.clone(), before, option);
    // `run --env VARIABLE=NAME` has the secret's name after the variable.
    if let (None, Some(position)) = (&completion, prefix.find('=')) {
        (option, prefix) = word.split_at(option.len() + position + 1);
        completion = parse(definition, before, option);
    }
    let mut names = match completion {
        Some((NameKind::Context, _)) => context::names(),
        Some((NameKind::Secret, matches)) => secret_names(&matches, prefix).unwrap_or_default(),
        None => Vec::new(),
    };
    let is_unprintable = |character: char| character.is_control() || is_terminal_control(character);
    names.retain(|name| name.starts_with(prefix) && !name.contains(is_unprintable));
    names.iter().map(|name| format!("{option}{name}")).collect()
}

/// Returns what the next argument names, and the arguments of its subcommand. `option` is the part of
/// that argument before the name, such as `--context=`.
fn parse(definition: Command, before: &[String], option: &str) -> Option<(NameKind, ArgMatches)> {
    let mut line = vec![definition.get_name().to_owned()];
    line.extend(before.iter().map(|word| expand(word)));
    line.push(format!("{option}{CURSOR}"));
    let line: Vec<OsString> = line.into_iter().map(OsString::from).collect();
    let line = PreparedLine::new(&definition, &line);
    // Before a command's name, the definition has no such option.
    if line.path.is_empty()
        && (option == "--context=" || before.last().is_some_and(|word| word == "--context"))
    {
        return Some((NameKind::Context, ArgMatches::default()));
    }
    let mut definition = definition.ignore_errors(true);
    let root_matches = definition.try_get_matches_from_mut(line.words).ok()?;
    let first = definition.find_subcommand(root_matches.subcommand_name()?)?;
    // The hidden verbs at the top level are the released spellings of `secret`.
    let takes_secrets = matches!(
        first.get_name(),
        "get" | "put" | "secret" | "edit" | "move" | "copy" | "diff" | "delete"
    ) || (first.is_hide_set() && !first.has_subcommands());
    let (mut command, mut matches) = (&definition, &root_matches);
    while let Some((name, inner)) = matches.subcommand() {
        (command, matches) = (command.find_subcommand(name)?, inner);
    }
    let has_cursor = |argument: &&Arg| {
        text_of(matches, argument.get_id().as_str()).is_some_and(|text| text.ends_with(CURSOR))
    };
    let argument = command.get_arguments().find(has_cursor)?;
    let kind = match argument.get_long().unwrap_or(argument.get_id().as_str()) {
        "context" | "context_name" => NameKind::Context,
        "secret" | "prefix" | "fields-of" => NameKind::Secret,
        "env" | "file" if command.get_name() == "run" && !option.is_empty() => NameKind::Secret,
        "name" | "source" | "destination" if takes_secrets && argument.is_positional() => NameKind::Secret,
        _ => return None,
    };
    Some((kind, matches.clone()))
}

/// Removes surrounding quotes or expands `~/`, because shells pass the words as they were typed.
fn expand(word: &str) -> String {
    let unquote = |quote: char| word.strip_prefix(quote)?.strip_suffix(quote);
    if let Some(inner) = unquote('"').or_else(|| unquote('\'')) {
        return inner.to_owned();
    }
    match (word.strip_prefix("~/"), env::var("HOME")) {
        (Some(rest), Ok(home)) => format!("{home}/{rest}"),
        _ => word.to_owned(),
    }
}

/// The last value of an argument, whatever its type.
fn text_of<'m>(matches: &'m ArgMatches, id: &str) -> Option<&'m str> {
    matches.try_get_raw(id).ok()??.next_back()?.to_str()
}

fn secret_names(matches: &ArgMatches, prefix: &str) -> Option<Vec<String>> {
    let connection = Connection::from_arg_matches(matches).ok()?;
    let context_namespace = connection.namespace().ok()?;
    let namespace = text_of(matches, "namespace").or(context_namespace.as_deref());
    let location = Location::new(namespace, text_of(matches, "mount"));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .ok()?;
    let names = runtime.block_on(async {
        let client = connection.client().ok()?.with_timeout(TIMEOUT);
        tokio::time::timeout(TIMEOUT, list_level(&client, &location, prefix))
            .await
            .ok()?
            .ok()
    });
    // Dropping the runtime would wait for a DNS lookup that hangs.
    runtime.shutdown_background();
    names.map(Vec::from_iter)
}

/// Lists the secrets and directories that start with `prefix`, up to the next slash.
async fn list_level(
    client: &Client,
    location: &Location,
    prefix: &str,
) -> Result<BTreeSet<String>, ClientError> {
    let mut request = ListSecrets::default();
    (request.location, request.prefix) = (location.clone(), prefix.to_owned());
    let mut names = BTreeSet::new();
    for _ in 0..PAGES_MAX {
        let (secrets, next) = match client.list_secrets(&request).await {
            Ok(page) => (page.secrets, page.next),
            Err(error) if error.needs_newer_node() => (client.store(location).list(prefix).await?, None),
            Err(error) => return Err(error),
        };
        names.extend(
            secrets
                .iter()
                .map(|secret| up_to_slash(&secret.name, prefix).to_owned()),
        );
        let Some(next) = next else { break };
        // Skip the rest of a directory that is already known, however large it is.
        let entry = up_to_slash(&next, prefix);
        request.after = if entry.len() < next.len() && names.contains(entry) {
            format!("{entry}{}", char::MAX)
        } else {
            next.clone()
        };
    }
    Ok(names)
}

/// `name` up to and including the first slash after `prefix`.
fn up_to_slash<'n>(name: &'n str, prefix: &str) -> &'n str {
    let slash = name.strip_prefix(prefix).and_then(|rest| rest.find('/'));
    slash.map_or(name, |slash| &name[..=prefix.len() + slash])
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Subcommand;

    fn kind_after(line: &str, option: &str) -> Option<NameKind> {
        let definition = crate::Command::augment_subcommands(Command::new("conclave"));
        let before: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        parse(definition, &before, option).map(|(kind, _)| kind)
    }

    #[test]
    fn the_argument_at_the_cursor_decides_what_is_completed() {
        for line in [
            "get",
            "activate --mount team",
            "--context prod secrets info",
            "list",
            "audit list --secret",
            "report access",
        ] {
            assert_eq!(kind_after(line, ""), Some(NameKind::Secret), "{line}");
        }
        assert_eq!(kind_after("run --env", "DB="), Some(NameKind::Secret));
        assert_eq!(kind_after("run --env", ""), None);
        for (line, option) in [
            ("context use", ""),
            ("get --context", ""),
            ("--context", ""),
            ("status", "--context="),
        ] {
            assert_eq!(kind_after(line, option), Some(NameKind::Context), "{line}");
        }
        for line in [
            "",
            "audit",
            "get app/db",
            "put app/db --file",
            "cluster add",
            "tls node",
            "join --name",
        ] {
            assert_eq!(kind_after(line, ""), None, "{line}");
        }
    }

    #[test]
    fn names_are_completed_one_directory_at_a_time() {
        assert_eq!(up_to_slash("app/prod/db", "a"), "app/");
        assert_eq!(up_to_slash("app/prod/db", "app/"), "app/prod/");
        assert_eq!(up_to_slash("app/prod/db", "app/prod/"), "app/prod/db");
    }
}
