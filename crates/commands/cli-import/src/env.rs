//! `conclave import env`, `json` and `yaml`: store the entries of a file as secrets.

use crate::{
    CliError,
    connection::Connection,
    location::{LocationArgs, NameKind},
    output::{Format, table},
    progress::Progress,
};
use clap::{Args, builder::NonEmptyStringValueParser};
use conclave_cli_io::exit::with_context;
use conclave_client::{ClientError, PutOptions, StoreClient};
use conclave_env::{
    dotenv::Entry,
    names::{self, Objects},
    reserved::is_reserved_variable,
};
use conclave_files::FileContentError;
use conclave_types::name::FullName;
use conclave_vault_client::Phrase;
use futures::stream::{self, StreamExt};
use serde::Serialize;
use std::{
    cell::RefCell,
    cmp::Reverse,
    collections::BTreeSet,
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};

// No doc comment: each format has its own description.
#[derive(Args, Debug)]
pub(super) struct Env {
    /// The file, in UTF-8 or UTF-16 ("-" is standard input)
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The directory for the secrets, such as app/dev/ or MOUNT//app/dev/. Default: the top of the mount
    #[arg(long, value_name = "PREFIX", value_parser = NonEmptyStringValueParser::new())]
    prefix: Option<String>,
    /// Only report which secrets are new, changed and unchanged
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    location: LocationArgs,
    #[command(flatten)]
    connection: Connection,
}

/// The parser of a file format.
pub(super) type Reader = fn(Box<dyn Read>) -> Result<Vec<Entry>, FileContentError>;

/// The number of concurrent requests, well below a node's limit per caller.
const CONCURRENCY: usize = 8;

/// One variable's line in the report.
#[derive(Serialize)]
struct ImportedVariable<'a> {
    /// The secret's name.
    name: String,
    outcome: Change,
    /// The active version: the one that was written, or otherwise the one that was compared.
    version: Option<u32>,
    #[serde(skip)]
    value: &'a [u8],
}

/// How a variable compares with its secret.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Change {
    /// The secret does not exist, or has no readable active version.
    New,
    Changed,
    Unchanged,
    /// It is new or changed, but the import failed before its write was confirmed.
    Unfinished,
}

#[derive(Serialize)]
struct EnvSummary {
    dry_run: bool,
    new: usize,
    changed: usize,
    unchanged: usize,
    unfinished: usize,
    /// The number of other secrets below the prefix that the caller can list.
    not_in_file: usize,
}

impl Env {
    pub(super) async fn run(self, read: Reader, format: Format) -> Result<(), CliError> {
        let typed_prefix = names::directory(self.prefix.as_deref().unwrap_or_default());
        let entries = read_entries(&self.file, read)?;
        check_names(&typed_prefix, &entries)?;
        let client = self.connection.client()?;
        let mut resolver = self
            .location
            .resolver(&client, &self.location.resolve(&self.connection)?);
        let (location, prefix) = resolver
            .locate_and_warn(&typed_prefix, NameKind::Prefix, format)
            .await?;
        let qualifier = typed_prefix.strip_suffix(prefix).unwrap_or_default();
        if !qualifier.is_empty() {
            resolver = resolver.within(&location);
        }
        if prefix
            .split_terminator('/')
            .any(|segment| matches!(segment, "" | "." | ".."))
        {
            format.warn(&format!(
                "the prefix {prefix:?} starts with a slash, or has an empty, `.` or `..` segment, so Vault's and \
                 Scaleway's APIs do not list these secrets; write it like app/dev/"
            ));
        }
        for entry in &entries {
            for warning in warnings(entry) {
                let message = format!("line {}, {}: {warning}", entry.line, entry.name);
                format.warn(&message);
            }
        }
        let store = client.store(&location);

        // The listing also tells a missing mount from missing secrets.
        let secrets = match store.list(prefix).await {
            Err(ClientError::Denied(_)) => Vec::new(),
            secrets => secrets?,
        };
        let mut variables = compare_all(&store, prefix, &entries, format).await?;
        // A directory that exists keeps its meaning.
        if secrets.is_empty() && variables.iter().all(|variable| variable.outcome == Change::New) {
            let names = variables.iter().map(|variable| variable.name.as_str());
            resolver.check_new_names(prefix, &names.collect()).await?;
            if let Some(hint) = resolver.hint(prefix).await {
                format.warn(&hint);
            }
        }
        resolver.warn_if_split(format).await;
        let write_result = if self.dry_run {
            Ok(())
        } else {
            write_all(&store, &mut variables, format).await
        };

        let imported_names: BTreeSet<&str> =
            variables.iter().map(|variable| variable.name.as_str()).collect();
        let others = secrets
            .iter()
            .filter(|secret| !imported_names.contains(secret.name.as_str()));
        let count = |change: Change| {
            variables
                .iter()
                .filter(|variable| variable.outcome == change)
                .count()
        };
        let summary = EnvSummary {
            dry_run: self.dry_run,
            new: count(Change::New),
            changed: count(Change::Changed),
            unchanged: count(Change::Unchanged),
            unfinished: count(Change::Unfinished),
            not_in_file: others.count(),
        };
        for variable in &variables {
            format.print(variable, String::new)?;
        }
        format.print(&summary, || {
            let rows: Vec<[String; 3]> = variables.iter().map(|variable| variable.row(qualifier)).collect();
            format!(
                "{}\n\n{}",
                table(["SECRET", "VERSION", "OUTCOME"], &rows),
                summary.text()
            )
        })?;
        Ok(write_result?)
    }
}

fn read_entries(file: &Path, read: Reader) -> Result<Vec<Entry>, CliError> {
    let (entries, file) = if file == Path::new("-") {
        (read(Box::new(io::stdin().lock())), Path::new("standard input"))
    } else {
        let content = File::open(file).map_err(|error| FileContentError::of_all(error.to_string()));
        (content.and_then(|content| read(Box::new(content))), file)
    };
    let entries = entries.map_err(|error| CliError::Invalid(error.of(file).to_string()))?;
    if entries.is_empty() {
        return Err(CliError::Invalid(format!("{} has no variables", file.display())));
    }
    Ok(entries)
}

/// Rejects names that the cluster would reject, or that `run` and `export` could not tell apart.
fn check_names(prefix: &str, entries: &[Entry]) -> Result<(), CliError> {
    let mut variables = Vec::new();
    for entry in entries {
        let invalid = |reason: String| CliError::Invalid(format!("line {}: {reason}", entry.line));
        if entry.name.contains('/') && names::has_unlistable_segment(&entry.name) {
            return Err(invalid("the name has an empty, `.` or `..` segment".to_owned()));
        }
        let name = format!("{prefix}{}", entry.name);
        let valid = FullName::setec(name.as_str()).and_then(|name| name.check_new());
        valid.map_err(|error| invalid(error.to_string()))?;
        let entry_variables = names::variables(prefix, &name, b"", Objects::Whole);
        variables.extend(entry_variables.map_err(|error| invalid(error.to_string()))?);
    }
    names::check_collisions(&variables).map_err(|error| CliError::Invalid(error.to_string()))
}

/// The reasons why a program may not get this variable as the file's author expects.
fn warnings(entry: &Entry) -> Vec<String> {
    let mut warnings: Vec<String> = entry.warning.map(str::to_owned).into_iter().collect();
    let variable = names::variable_name(&entry.name).unwrap_or_default();
    if variable != entry.name {
        warnings.push(format!(
            "`conclave run` and `conclave export` will call this variable {variable}"
        ));
    }
    if is_reserved_variable(&variable) {
        warnings.push(
            "this variable controls how programs run, so `conclave run` and `conclave export` set it only with \
             --allow"
                .to_owned(),
        );
    }
    warnings
}

/// Reads each secret separately, because a listing omits those on which the caller lacks `info`.
async fn compare_all<'a>(
    store: &StoreClient,
    prefix: &str,
    entries: &'a [Entry],
    format: Format,
) -> Result<Vec<ImportedVariable<'a>>, ClientError> {
    let progress = Progress::start(format, "comparing".to_owned());
    let comparisons = entries.iter().map(|entry| compare(store, prefix, entry));
    let mut comparisons = stream::iter(comparisons).buffered(CONCURRENCY);
    let mut variables = Vec::with_capacity(entries.len());
    while let Some(variable) = comparisons.next().await {
        variables.push(variable?);
        progress.set_position(variables.len() as u64, entries.len() as u64);
    }
    Ok(variables)
}

async fn compare<'a>(
    store: &StoreClient,
    prefix: &str,
    entry: &'a Entry,
) -> Result<ImportedVariable<'a>, ClientError> {
    let (name, value) = (format!("{prefix}{}", entry.name), entry.value.as_bytes());
    let (outcome, version) = match store.get(&name, None).await {
        Ok(active) if active.bytes() == value => (Change::Unchanged, Some(active.version)),
        Ok(active) => (Change::Changed, Some(active.version)),
        Err(ClientError::NotFound(_)) => (Change::New, None),
        Err(error) => {
            let context = format!("nothing was written, because {name:?} cannot be read for comparison");
            return Err(with_context(&context, error));
        }
    };
    Ok(ImportedVariable {
        name,
        outcome,
        version,
        value,
    })
}

/// Writes the new and changed values. After a failure no further write starts, and those in flight finish.
async fn write_all(
    store: &StoreClient,
    variables: &mut [ImportedVariable<'_>],
    format: Format,
) -> Result<(), ClientError> {
    let mut pending: Vec<_> = variables
        .iter_mut()
        .filter(|variable| variable.outcome != Change::Unchanged)
        .collect();
    // The largest value goes first and alone, so that the size limit or a missing permission usually leaves nothing written.
    pending.sort_by_key(|variable| Reverse(variable.value.len()));
    let (total, mut written_count) = (pending.len(), 0);
    let (first, rest) = pending.split_at_mut(total.min(1));
    let progress = Progress::start(format, "importing".to_owned());
    let failure = RefCell::new(None);
    for batch in [first, rest] {
        let writes = batch
            .iter_mut()
            .map(|variable| write_unless_failed(store, variable, &failure));
        let mut writes = stream::iter(writes).buffer_unordered(CONCURRENCY);
        while writes.next().await.is_some() {
            written_count += 1;
            progress.set_position(written_count, total as u64);
        }
    }
    failure.into_inner().map_or(Ok(()), Err)
}

async fn write_unless_failed(
    store: &StoreClient,
    variable: &mut ImportedVariable<'_>,
    failure: &RefCell<Option<ClientError>>,
) {
    let has_failed = failure.borrow().is_some();
    if has_failed {
        variable.outcome = Change::Unfinished;
        return;
    }
    match write(store, variable).await {
        Ok(version) => variable.version = Some(version),
        Err(error) => {
            variable.outcome = Change::Unfinished;
            let context = format!(
                "the import stopped at {:?}, and is safe to run again",
                variable.name
            );
            failure.borrow_mut().get_or_insert(with_context(&context, error));
        }
    }
}

/// Uses check-and-set only where it is required, because a write without it can be retried after a failover.
async fn write(store: &StoreClient, variable: &ImportedVariable<'_>) -> Result<u32, ClientError> {
    let (name, value) = (variable.name.as_str(), variable.value);
    let write_result = match store.put(name, value, PutOptions::activating()).await {
        Err(ClientError::Invalid(reason)) if Phrase::CasRequired.is_in(&reason) => {
            // A check-and-set names the active version even if it is deleted or expired.
            let cas_version = match variable.version {
                Some(version) => version,
                None => match store.info(name).await {
                    Ok(secret) => secret.active.unwrap_or(0),
                    Err(ClientError::NotFound(_) | ClientError::Denied(_)) => 0,
                    Err(error) => return Err(error),
                },
            };
            store
                .put(name, value, PutOptions::new(true, Some(cas_version)))
                .await
        }
        write_result => write_result,
    };
    Ok(write_result?.version)
}

impl ImportedVariable<'_> {
    fn row(&self, qualifier: &str) -> [String; 3] {
        let outcome = match self.outcome {
            Change::New => "new",
            Change::Changed => "changed",
            Change::Unchanged => "unchanged",
            Change::Unfinished => "unfinished",
        };
        let version = self
            .version
            .map_or_else(|| "-".to_owned(), |version| version.to_string());
        [format!("{qualifier}{}", self.name), version, outcome.to_owned()]
    }
}

impl EnvSummary {
    fn text(&self) -> String {
        let mut text = format!(
            "{} new, {} changed, {} unchanged",
            self.new, self.changed, self.unchanged
        );
        if self.unfinished > 0 {
            text += &format!(", {} unfinished", self.unfinished);
        }
        if self.not_in_file > 0 {
            text += &format!("; {} not in the file (kept)", self.not_in_file);
        }
        if self.dry_run {
            text += " (dry run: nothing was written)";
        }
        text
    }
}
