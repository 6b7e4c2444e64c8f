//! `conclave audit show`: prints the entries of an export or an archive, offline.

use super::{
    coverage::{gap_sentence, print_notice},
    entry_row::{self, cells, headings, hidden_notice, is_hidden},
    pruning::{pruned_export_warning, pruned_until_ms},
    rows::{RowFormat, RowFormatArgs, RowWriter},
};
use crate::{
    CliError,
    backup::{StorageOptions, is_directory, storage_error},
    output::Format,
};
use clap::Args;
use conclave_audit::{
    Archive, AuditEntry, BundleGaps, BundleLine, BundleReader, Checkpoint, KEY_COUNTS_NOTICE, KeyUseDetails,
    PlainRecord, READ_COUNTS_NOTICE, format_time_ms, redact_tokens,
};
use conclave_object_storage::Storage;
use conclave_proto::{
    audit_gap::AuditGap,
    audit_search::AuditSearchEntry,
    bundle::{BundleHeader, ExportReceipt, ProvenRecord},
};
use conclave_types::name::StorePath;
use std::{fmt::Display, path::PathBuf};

/// Print the entries of an audit export or archive
///
/// Works offline, and verifies nothing: use `conclave audit verify` for that. An export of several secrets is
/// printed secret by secret, each in the order of the log.
#[derive(Args, Debug)]
pub(super) struct Show {
    /// A file from `conclave audit export`, or an archive: a directory or s3://BUCKET/PREFIX
    bundle: PathBuf,
    /// Also show internal bookkeeping entries in the table. CSV and JSON always have them
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    rows: RowFormatArgs,
    #[command(flatten)]
    storage: StorageOptions,
}

/// Prints the entries of bundles, and remembers what to say about them.
struct BundlePrinter {
    writer: RowWriter,
    format: RowFormat,
    shows_all: bool,
    hidden_count: u64,
    /// The times of the earliest and the latest selected entry.
    period_ms: Option<(u64, u64)>,
    is_partial: bool,
    /// Whether a bundle selects only some actions or one outcome.
    is_narrowed: bool,
    /// Whether an entry is about the window of a key.
    has_key_counts: bool,
    /// Whether one is about a window for repeated reads.
    has_read_counts: bool,
    pruned_until_ms: Option<u64>,
    gaps: Vec<AuditGap>,
}

impl Show {
    pub(super) fn run(self, format: Format) -> Result<(), CliError> {
        let row_format = self.rows.resolve(format)?;
        let storage = self.storage.open(&self.bundle)?;
        let files = if is_directory(&storage, &["bundle"])? {
            let files = Archive::in_storage(storage.clone(), false).bundle_files();
            files.map_err(|error| storage_error(&storage, &error))?
        } else {
            vec![storage]
        };
        if files.is_empty() {
            return Err(CliError::Invalid(
                "the directory contains no audit bundle".to_owned(),
            ));
        }
        let mut printer = BundlePrinter {
            writer: RowWriter::new(row_format, headings(row_format)),
            format: row_format,
            shows_all: self.all,
            hidden_count: 0,
            period_ms: None,
            is_partial: false,
            is_narrowed: false,
            has_key_counts: false,
            has_read_counts: false,
            pruned_until_ms: None,
            gaps: Vec::new(),
        };
        for file in &files {
            if !printer.print_file(file)? {
                return Ok(());
            }
        }
        printer.writer.finish()?;
        let mut notices = Vec::from_iter(hidden_notice(printer.hidden_count));
        notices.extend(printer.period_ms.map(|(first_ms, last_ms)| {
            let (first, last) = (format_time_ms(first_ms), format_time_ms(last_ms));
            format!("The entries are from {first} to {last}.")
        }));
        if printer.is_narrowed {
            notices.push("The export selects only some actions or outcomes.".to_owned());
        }
        notices.extend(printer.has_key_counts.then(|| KEY_COUNTS_NOTICE.to_owned()));
        notices.extend(printer.has_read_counts.then(|| READ_COUNTS_NOTICE.to_owned()));
        notices.extend(printer.gaps.iter().map(gap_sentence));
        notices.extend(printer.pruned_until_ms.map(pruned_export_warning));
        if printer.is_partial {
            notices.push("WARNING: this export was filtered, and cannot be proven complete.".to_owned());
        }
        notices
            .push("Not verified: `conclave audit verify` shows what is complete and unaltered.".to_owned());
        print_notice(format, &notices.join("\n"));
        Ok(())
    }
}

impl BundlePrinter {
    /// Returns false if standard output is closed.
    fn print_file(&mut self, file: &Storage) -> Result<bool, CliError> {
        let invalid = |error: &dyn Display| CliError::Invalid(format!("{}: {error}", file.address()));
        let mut reader = BundleReader::new(file.open().map_err(|error| invalid(&error))?);
        let (mut current, mut is_empty) = (None, true);
        while let Some(line) = reader.read().map_err(|error| invalid(&error))? {
            is_empty = false;
            match (line, &mut current) {
                (BundleLine::Header(header), None) => {
                    self.is_partial |= header.scope.partial.is_some();
                    self.is_narrowed |= !header.scope.actions.is_empty() || header.scope.outcome.is_some();
                    let checkpoint = Checkpoint::read_unverified(&header.checkpoint);
                    let checkpoint = checkpoint.map_err(|error| invalid(&error))?;
                    // Pruning does not affect an archive.
                    if header.leaves.is_none() {
                        let pruned_ms = pruned_until_ms(&checkpoint, header.since_ms);
                        self.pruned_until_ms = self.pruned_until_ms.max(pruned_ms);
                    }
                    current = Some((
                        receipt_path(&header),
                        header,
                        BundleGaps::new(&checkpoint),
                        checkpoint.calendar,
                    ));
                }
                (BundleLine::Trailer, Some(_)) => {
                    let gaps = current.take().map(|(_, header, gaps, _)| gaps.finish(&header));
                    gaps.into_iter()
                        .flatten()
                        .for_each(|gap| gap.add_to(&mut self.gaps));
                }
                (BundleLine::Entry(record), Some((secret_path, header, gaps, calendar))) => {
                    gaps.add_entry(record.leaf, record.time_ms);
                    if !is_selected(header, &record) {
                        continue;
                    }
                    let entry = AuditEntry::from_bundle(&record).map(|entry| entry.dated(calendar));
                    let entry =
                        entry.ok_or_else(|| invalid(&format!("record {} is malformed", record.leaf)))?;
                    self.has_key_counts |= entry.key_use().is_some_and(KeyUseDetails::is_windowed);
                    self.has_read_counts |= entry.repeated_reads().is_some();
                    if !self.print(&to_search_entry(&entry, secret_path.as_ref()))? {
                        return Ok(false);
                    }
                }
                _ => return Err(invalid(&"a header or trailer is missing")),
            }
        }
        if is_empty || current.is_some() {
            return Err(invalid(&"the bundle is truncated"));
        }
        Ok(true)
    }

    fn print(&mut self, search_entry: &AuditSearchEntry) -> Result<bool, CliError> {
        let (format, time_ms) = (self.format, search_entry.entry.time_ms);
        let (first_ms, last_ms) = self.period_ms.unwrap_or((time_ms, time_ms));
        self.period_ms = Some((first_ms.min(time_ms), last_ms.max(time_ms)));
        if is_hidden(format, self.shows_all, search_entry) {
            self.hidden_count += 1;
            return Ok(true);
        }
        self.writer.write(search_entry, || cells(format, search_entry))
    }
}

/// Whether an entry was selected, and is not only there to prove that none is missing.
fn is_selected(header: &BundleHeader, record: &ProvenRecord) -> bool {
    header.since_ms.is_none_or(|since_ms| since_ms <= record.time_ms)
        && header.until_ms.is_none_or(|until_ms| record.time_ms < until_ms)
        && header.scope.selects(&record.action, &record.outcome)
}

/// The path of the bundle's secret, according to its first receipt.
fn receipt_path(header: &BundleHeader) -> Option<String> {
    let opening = header.scope.receipts.first()?.opening.as_ref()?;
    let plain_record: PlainRecord = serde_json::from_str(&opening.plain).ok()?;
    Some(ExportReceipt::from_detail(plain_record.detail.as_deref()?)?.path)
}

/// Converts an entry. Without the cluster, only a receipt tells the path of a mount other than the default one.
fn to_search_entry(entry: &AuditEntry, secret_path: Option<&String>) -> AuditSearchEntry {
    let plain_record = entry.plain.as_ref().ok().and_then(Option::as_ref);
    let mut search_entry = AuditSearchEntry::from(conclave_proto::messages::AuditEntry::from(entry));
    let path = secret_path.map(|path| redact_tokens(path).into_owned());
    search_entry.path = path.or_else(|| entry_row::path(&search_entry));
    let mount_path = |store: &StorePath| store.store_field().unwrap_or_else(|| "secret".to_owned()) + "/";
    search_entry.paths = plain_record
        .map(|plain_record| plain_record.subject_paths(mount_path))
        .unwrap_or_default();
    search_entry.identity = plain_record.and_then(|plain_record| plain_record.identity.as_deref().cloned());
    search_entry.is_internal = entry.is_internal();
    search_entry.last_read_ms = entry
        .repeated_reads()
        .and_then(|reads| Some(entry.date_of(reads.counted?.last_ms)));
    search_entry
}
