//! `conclave edit`: changes a directory or a secret in the user's editor.
//!
//! Only what the user changed is written, so the work of others on other secrets stays.

use crate::{
    delete,
    editor::{Editor, FILE_BYTES_MAX},
    plan::{Operation, Plan, ReviewArgs},
    scope::{Scope, Secret, Secrets},
    yaml,
};
use clap::{Args, builder::NonEmptyStringValueParser};
use conclave_cli_connection::{connection::Connection, location::LocationArgs};
use conclave_cli_io::{
    CliError,
    output::{Format, one_line, print_error},
};
use conclave_env::{document::read_yaml, names::has_unlistable_segment};
use futures::future::LocalBoxFuture;
use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, IsTerminal},
};
use zeroize::Zeroizing;

const INSTRUCTIONS: &str = "\
# Each entry is one secret. Add or change entries; removing one soft-deletes it. You will see the plan first.
# Values stay as typed. Quote one that has ` #` or `: `, or starts with punctuation. An empty file cancels.
";

/// Edit a directory or a secret in your editor
///
/// Opens the active values in $VISUAL or $EDITOR: a directory as YAML, or one secret as it is. Afterwards it shows the
/// plan, and asks. Removing an entry soft-deletes its secret. After an error or a conflict you can return to your edits.
/// The file is in memory, and is removed however the command ends. Requires `info`, `get`, `put` and `activate`, and
/// `delete` to remove entries.
#[derive(Args, Debug)]
pub struct Edit {
    /// A secret, or a directory with its trailing slash: NAME, or MOUNT//NAME
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    name: String,
    #[command(flatten)]
    review: ReviewArgs,
    #[command(flatten)]
    location: LocationArgs,
    #[command(flatten)]
    connection: Connection,
}

/// Values by their names in the scope.
type Values = BTreeMap<String, Zeroizing<Vec<u8>>>;

struct Session {
    scope: Scope,
    /// The secrets when the editor was first opened.
    original: Secrets,
    /// Those of them that are in the file.
    shown: BTreeSet<String>,
    /// The names that any attempt has changed. One that failed may have written some.
    edited: BTreeSet<String>,
    format: Format,
}

impl Edit {
    /// The future is boxed, so that it is compiled in this crate.
    pub fn run(self, format: Format) -> LocalBoxFuture<'static, Result<(), CliError>> {
        Box::pin(async move {
            let is_terminal = io::stdin().is_terminal();
            if !is_terminal && !self.review.yes && !self.review.dry_run {
                let message =
                    "standard input is not a terminal, so add --yes to confirm the edits in advance";
                return Err(CliError::Usage(message.to_owned()));
            }
            let scope = Scope::locate(&self.name, &self.location, &self.connection, format).await?;
            let mut original = scope.describe_all().await?;
            if original.is_empty() && (scope.lacks_slash().await || scope.is_ambiguous().await) {
                return Err(scope.missing().await);
            }
            scope.read_values(original.iter_mut()).await?;
            let (shown, edited) = (BTreeSet::new(), BTreeSet::new());
            let mut session = Session {
                scope,
                original,
                shown,
                edited,
                format,
            };
            let editor = session.open()?;
            loop {
                let result = match editor.run() {
                    Ok(content) => session.save(&content, self.review).await,
                    Err(error) => Err(error),
                };
                match result {
                    Err(error) if is_terminal => {
                        print_error(&error);
                        if !wants_to_continue()? {
                            return Err(error);
                        }
                    }
                    result => return result,
                }
            }
        })
    }
}

fn wants_to_continue() -> io::Result<bool> {
    eprint!("Press Enter to return to your edits, or type \"discard\": ");
    let mut reply = String::new();
    Ok(io::stdin().read_line(&mut reply)? > 0 && reply.trim() != "discard")
}

impl Session {
    fn open(&mut self) -> Result<Editor, CliError> {
        let is_directory = self.scope.is_directory();
        let (mut header, mut entries) = (String::new(), Vec::new());
        if is_directory {
            header = format!("# {}\n{INSTRUCTIONS}", one_line(&self.scope.printed("")));
        }
        for (relative, secret) in self
            .original
            .iter()
            .filter(|(_, secret)| secret.active().is_some())
        {
            let entry = match secret.value().map(str::from_utf8) {
                None => Err("it has a read limit"),
                Some(Err(_)) => Err("it is binary"),
                Some(Ok(text)) if is_directory => yaml::entry(relative, text).ok_or("YAML cannot hold it"),
                Some(Ok(text)) => Ok(Zeroizing::new(text.to_owned())),
            };
            match entry {
                Ok(entry) => {
                    entries.push(entry);
                    self.shown.insert(relative.clone());
                }
                Err(reason) if is_directory => {
                    header += &format!(
                        "# {} is not shown and stays, because {reason}.\n",
                        one_line(relative)
                    )
                }
                Err(reason) => {
                    let name = self.scope.printed("");
                    return Err(CliError::Invalid(format!(
                        "{name:?} cannot be edited, because {reason}; replace it with `conclave put`"
                    )));
                }
            }
        }
        let parts: Vec<&str> = [header.as_str()]
            .into_iter()
            .chain(entries.iter().map(|entry| entry.as_str()))
            .collect();
        let content = Zeroizing::new(parts.concat());
        if content.len() > FILE_BYTES_MAX {
            return Err(CliError::Invalid(format!(
                "the file would have more than {FILE_BYTES_MAX} bytes; edit a subdirectory"
            )));
        }
        Editor::new(
            if is_directory { "secrets.yaml" } else { "secret" },
            content.as_bytes(),
            self.format,
        )
    }

    fn original_value(&self, relative: &str) -> Option<&[u8]> {
        self.original
            .get(relative)
            .filter(|_| self.shown.contains(relative))?
            .value()
    }

    fn parse(&self, content: &[u8]) -> Result<Values, CliError> {
        if !self.scope.is_directory() {
            // Most editors end a file with a line feed.
            let had_line_feed = self
                .original_value("")
                .is_some_and(|value| value.ends_with(b"\n"));
            let value = content
                .strip_suffix(b"\n")
                .filter(|_| !had_line_feed)
                .unwrap_or(content);
            return Ok(Values::from([(String::new(), Zeroizing::new(value.to_vec()))]));
        }
        let mut values = Values::new();
        for entry in
            read_yaml(content).map_err(|error| CliError::Invalid(format!("the edited file: {error}")))?
        {
            if let Some(warning) = entry.warning {
                self.format
                    .warn(&format!("line {}, {}: {warning}", entry.line, entry.name));
            }
            if has_unlistable_segment(&entry.name) && !self.original.contains_key(&entry.name) {
                return Err(CliError::Invalid(format!(
                    "line {}: the name has an empty, `.` or `..` segment",
                    entry.line
                )));
            }
            values.insert(entry.name, Zeroizing::new(entry.value.as_bytes().to_vec()));
        }
        Ok(values)
    }

    /// Reviews and writes the edits.
    async fn save(&mut self, content: &[u8], mut review: ReviewArgs) -> Result<(), CliError> {
        if content.trim_ascii().is_empty() && self.original_value("") != Some(content) {
            return Err(CliError::Other(
                "nothing was written, because the file is empty".to_owned(),
            ));
        }
        let values = self.parse(content)?;
        let wanted = |relative: &str| values.get(relative).map(|value| value.as_slice());
        let mut edited = self.edited.clone();
        let names = values.keys().chain(&self.shown);
        edited.extend(
            names
                .filter(|name| wanted(name) != self.original_value(name))
                .cloned(),
        );
        let mut current = self
            .scope
            .describe_destinations(edited.iter().cloned().collect())
            .await?;
        self.scope.read_values(current.iter_mut()).await?;
        self.edited = edited;

        let (mut plan, lacks_versions) = (Plan::new(&self.scope), self.scope.lacks_versions().await);
        for relative in &self.edited {
            let (original, secret) = (self.original.get(relative), current.get(relative));
            let (operation, note) = match (wanted(relative), secret) {
                (Some(value), _) if secret.and_then(Secret::value) == Some(value) => {
                    (Operation::Unchanged, String::new())
                }
                (Some(value), _) => (Operation::Put(value, secret), String::new()),
                // A secret that was left out of the file cannot be removed from it.
                (None, Some(secret))
                    if self.shown.contains(relative) || original.and_then(Secret::active).is_none() =>
                {
                    delete::step(secret, false, lacks_versions)
                }
                (None, _) => (Operation::Unchanged, String::new()),
            };
            match conflict(original, secret)
                .filter(|_| !matches!(operation, Operation::Unchanged | Operation::Blocked))
            {
                None => plan.add(relative, operation, note),
                // `--yes` was given before anyone knew of the conflict.
                Some(note) if io::stdin().is_terminal() => {
                    review.yes = false;
                    plan.add(relative, operation, format!("CONFLICT: {note}"));
                }
                Some(note) => plan.add(relative, Operation::Blocked, note),
            }
        }
        plan.run(review, self.format).await
    }
}

/// What happened to a secret's active value since the editor was opened, if anything.
fn conflict(original: Option<&Secret>, current: Option<&Secret>) -> Option<String> {
    let [before, now] = [original, current].map(|secret| secret.and_then(Secret::active));
    if before.map(|version| version.version) == now.map(|version| version.version) {
        return None;
    }
    Some(match now {
        None => "it was deleted or moved while you edited".to_owned(),
        Some(version) => {
            let author = version.author_identity.as_ref().or(version.author.as_ref());
            let author = author.map_or_else(String::new, |author| format!(" by {author}"));
            format!(
                "version {}{author} became active while you edited",
                version.version
            )
        }
    })
}
