//! The audit files in a state's directory: loads them at startup, links them into snapshots and reports their
//! sizes. [`conclave_audit_segments`] has the invariants.

#[cfg(test)]
mod tests;

use super::{database::Database, digest::DigestTerm, key_range::KeyRange, table::Table};
use crate::{
    audit::segments::{
        AuditDirectory, Block, Extent, Jobs, RetiredFiles, SEGMENTS_KEY, Scheduling, Segment, SegmentRecord,
        SegmentSet, SegmentsMeta,
    },
    metric_definitions::{AUDIT_FILE_BYTES, AUDIT_FILES},
};
use conclave_audit_files::{
    FileId, FileKind, FileRecord, is_audit_file_name, is_corrupt_file_error, verify_file,
};
use conclave_raft::storage::database_metrics::report_file_storage;
use metrics::gauge;
use std::{collections::BTreeSet, fs, io, path::Path, sync::Arc};

/// Ends every error about a file that could not be repaired.
pub const REPAIR_REMEDY: &str = "stop this node and run `conclave cluster repair`, which fetches the file from \
                                 another member, or with --from from a backup. If no copy is left, its \
                                 --record-lost brings the secrets back without those audit entries";

/// The audit files of a writable state.
pub(crate) struct AuditFiles {
    pub directory: Arc<AuditDirectory>,
    pub jobs: Jobs,
    pub retired: RetiredFiles,
}

impl AuditFiles {
    /// Loads the segments of a database that was just opened, deletes the files that it does not name, and
    /// starts its pending jobs. Nothing is repaired, and nothing is deleted if a named file is missing.
    pub(crate) fn open(database: &Arc<Database>, scheduling: Scheduling) -> io::Result<(Self, SegmentSet)> {
        let directory = AuditDirectory::new(database.directory());
        let set = load_segments(database, &directory)?;
        delete_unnamed_files(directory.path(), &set)?;
        let jobs = Jobs::new(directory.path(), database.clone(), scheduling);
        jobs.update(&set, None);
        let files = Self {
            directory,
            jobs,
            retired: RetiredFiles::default(),
        };
        Ok((files, set))
    }

    /// Exports the number and sizes of the files.
    pub(crate) fn show_metrics(&self, set: &SegmentSet) {
        let files = set.files();
        let mut total_bytes = 0;
        for (kind, label) in [
            (FileKind::Segment, "segment"),
            (FileKind::Heads, "heads"),
            (FileKind::Pruned, "pruned"),
        ] {
            let matching_files = files.iter().filter(|file| file.record().id.kind == kind);
            let size_bytes: u64 = matching_files.map(|file| file.record().size_bytes).sum();
            gauge!(AUDIT_FILE_BYTES, "kind" => label).set(size_bytes as f64);
            total_bytes += size_bytes;
        }
        let retired_bytes = self.retired.size_bytes();
        gauge!(AUDIT_FILE_BYTES, "kind" => "retired").set(retired_bytes as f64);
        gauge!(AUDIT_FILES).set(files.len() as f64);
        report_file_storage("audit", total_bytes + retired_bytes);
    }
}

/// Loads the segments of a database that is not being written, and checks the sizes of their files.
pub(super) fn load_segments(database: &Database, directory: &Arc<AuditDirectory>) -> io::Result<SegmentSet> {
    let Some((meta, adopted_records)) = stored_records(database)? else {
        return Ok(SegmentSet::default());
    };
    let unadopted_extents = [meta.closed.map(|(extent, _)| extent), meta.open];
    let extents = adopted_records.iter().map(|record| record.extent);
    let extents: Vec<Extent> = extents.chain(unadopted_extents.into_iter().flatten()).collect();
    if extents
        .windows(2)
        .any(|pair| pair[0].end_leaf != pair[1].first_leaf)
    {
        return Err(database.corruption_error(Table::AuditSegment, "a segment is missing"));
    }
    let [closed_segment, open] =
        unadopted_extents.map(|extent| extent.map(|extent| load_blocks(database, extent)));
    SegmentSet::load(
        directory,
        meta,
        &adopted_records,
        closed_segment.transpose()?,
        open.transpose()?,
    )
}

/// The files that a database names. It must not be written meanwhile.
pub(super) fn named_files(database: &Database) -> io::Result<Vec<FileId>> {
    let Some((meta, adopted_records)) = stored_records(database)? else {
        return Ok(Vec::new());
    };
    Ok(file_records(&meta, &adopted_records)
        .map(|file| file.id)
        .collect())
}

/// The files that these rows name: the segments in order, then the heads file, then the pruned file.
pub(super) fn file_records(
    meta: &SegmentsMeta,
    adopted_records: &[SegmentRecord],
) -> impl Iterator<Item = FileRecord> {
    let tables = meta.heads.into_iter().chain(meta.pruned).map(|table| table.file);
    adopted_records
        .iter()
        .filter_map(SegmentRecord::stored_file)
        .chain(tables)
}

/// Hashes the heads file and the pruned file. Their predecessors often have the same size and valid checksums, and
/// apply would continue the wrong hash chains.
pub(super) fn verify_tables(directory: &Path, set: &SegmentSet) -> io::Result<()> {
    let tables = set.meta().into_iter().flat_map(|meta| [meta.heads, meta.pruned]);
    for table in tables.flatten() {
        verify_file(directory, &table.file, &mut |_| true)?;
    }
    Ok(())
}

/// Adds the remedy to an error about a corrupt or missing audit file.
pub(super) fn with_remedy(error: io::Error) -> io::Error {
    if !is_corrupt_file_error(&error) {
        return error;
    }
    io::Error::new(error.kind(), format!("{error}; {REPAIR_REMEDY}"))
}

/// Hard-links files of the state in `from` into a snapshot's directory, which the caller syncs.
pub(super) fn link_files(files: &[FileId], from: &Path, to: &Path) -> io::Result<()> {
    for file in files {
        let name = file.name();
        let path = from.join(&name);
        fs::hard_link(&path, to.join(&name)).map_err(|error| {
            // A file that the state names must exist, unless the whole state was removed.
            let kind = match error.kind() {
                io::ErrorKind::NotFound if from.exists() && !path.exists() => io::ErrorKind::InvalidData,
                kind => kind,
            };
            io::Error::new(
                kind,
                format!("cannot link {} into a snapshot: {error}", path.display()),
            )
        })?;
    }
    Ok(())
}

/// The description of the segments and the records of the adopted ones; `None` before they have begun.
pub(super) fn stored_records(database: &Database) -> io::Result<Option<(SegmentsMeta, Vec<SegmentRecord>)>> {
    let Some(row) = database.get(Table::Meta, SEGMENTS_KEY)? else {
        return Ok(None);
    };
    let meta = database.decode(Table::Meta, &row)?;
    if !database.has(Table::AuditSegment) {
        return Err(database.corruption_error(Table::AuditSegment, "it is missing"));
    }
    let mut cursor = database.scan_uncached(Table::AuditSegment, &KeyRange::default());
    let mut adopted_records = Vec::new();
    while let Some((_, row)) = cursor.next()? {
        adopted_records.push(database.decode(Table::AuditSegment, row)?);
    }
    Ok(Some((meta, adopted_records)))
}

/// Loads a segment that is not adopted from its block rows.
pub(super) fn load_blocks(database: &Database, extent: Extent) -> io::Result<Segment> {
    let corrupt = |reason: &str| database.corruption_error(Table::AuditBlock, reason);
    if !database.has(Table::AuditBlock) {
        return Err(corrupt("it is missing"));
    }
    let range = KeyRange {
        start: extent.first_index.to_be_bytes().to_vec(),
        end: Some(extent.last_index.saturating_add(1).to_be_bytes().to_vec()),
    };
    let mut cursor = database.scan_uncached(Table::AuditBlock, &range);
    let mut segment: Option<Segment> = None;
    while let Some((key, row)) = cursor.next()? {
        let block = Block::parse(row.into()).map_err(|error| corrupt(&error.to_string()))?;
        let term = DigestTerm::of(Table::AuditBlock, key, row);
        match &mut segment {
            Some(segment) => segment.push(block, term),
            None => segment = Some(Segment::starting_with(block, term)),
        }
    }
    let segment = segment.filter(|segment| *segment.extent() == extent);
    segment.ok_or_else(|| corrupt("the blocks do not match their segment"))
}

/// Deletes retired files, and the output of jobs whose adoption was not flushed.
fn delete_unnamed_files(directory: &Path, set: &SegmentSet) -> io::Result<()> {
    let live_names: BTreeSet<String> = set.files().iter().map(|file| file.record().id.name()).collect();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if let Some(name) = entry.file_name().to_str()
            && is_audit_file_name(name)
            && !live_names.contains(name)
            // A reader of the state that was open before may be deleting it too.
            && let Err(error) = fs::remove_file(entry.path())
            && error.kind() != io::ErrorKind::NotFound
        {
            let message = format!("cannot delete {}: {error}", entry.path().display());
            return Err(io::Error::new(error.kind(), message));
        }
    }
    Ok(())
}
