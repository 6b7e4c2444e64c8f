//! [`SegmentSet`]: the segments and files of one state, as its rows describe them.
//!
//! Each view has a set, and a transaction changes a clone of it together with the rows.

use super::{
    AuditDirectory, Block, Extent, HeadsFile, PendingJob, PrunedFile, Segment, SegmentRecord, SegmentsMeta,
    TableRecord,
};
use conclave_audit_files::{AuditFile, SortedTable};
use conclave_state_database::digest::DigestTerm;
use std::{collections::VecDeque, io, sync::Arc};

/// The audit segments of a state, oldest first: the adopted ones, the closed one and the open one. It is
/// empty before state machine version 12. Cloning takes constant time.
///
/// Pruned segments stay in the set until they are dropped, so readers must hide pruned blocks.
#[derive(Clone, Default)]
pub struct SegmentSet {
    meta: Option<SegmentsMeta>,
    adopted_segments: Arc<VecDeque<Segment>>,
    closed_segment: Option<Segment>,
    open: Option<Segment>,
    heads: Option<Arc<HeadsFile>>,
    pruned_file: Option<Arc<PrunedFile>>,
}

impl SegmentSet {
    /// Builds the set of a stored state, and checks that its files exist and have the right sizes. The caller
    /// has checked that the segments match `meta`.
    pub fn load(
        directory: &Arc<AuditDirectory>,
        meta: SegmentsMeta,
        records: &[SegmentRecord],
        closed_segment: Option<Segment>,
        open: Option<Segment>,
    ) -> io::Result<Self> {
        let segments = records.iter().map(|record| Segment::adopted(directory, record));
        let segments: VecDeque<Segment> = segments.collect();
        for file in segments.iter().filter_map(Segment::file) {
            file.check_size()?;
        }
        Ok(Self {
            meta: Some(meta),
            adopted_segments: Arc::new(segments),
            closed_segment,
            open,
            heads: meta.heads.map(|table| open_table(directory, table)).transpose()?,
            pruned_file: meta
                .pruned
                .map(|table| open_table(directory, table))
                .transpose()?,
        })
    }

    /// The stored description; `None` before state machine version 12.
    #[inline]
    pub fn meta(&self) -> Option<&SegmentsMeta> {
        self.meta.as_ref()
    }

    /// Number of segments.
    #[expect(
        clippy::len_without_is_empty,
        reason = "callers only need the range of positions"
    )]
    #[inline]
    pub fn len(&self) -> usize {
        self.adopted_segments.len() + self.in_memory().count()
    }

    /// The segment at a position below [`Self::len`].
    pub fn get(&self, position: usize) -> Segment {
        let segment = self.at(position);
        segment.expect("the position is below the length").clone()
    }

    /// The number of leading segments for which `is_before` holds, by binary search.
    pub fn partition_point(&self, is_before: impl Fn(&Extent) -> bool) -> usize {
        let adopted_count = self
            .adopted_segments
            .partition_point(|segment| is_before(segment.extent()));
        if adopted_count < self.adopted_segments.len() {
            return adopted_count;
        }
        let memory_segments = self.in_memory();
        adopted_count
            + memory_segments
                .take_while(|segment| is_before(segment.extent()))
                .count()
    }

    /// The extent of the lost segment that includes the Raft entry at `index`, if there is one.
    pub fn lost_extent_at(&self, index: u64) -> Option<Extent> {
        let segment = self.segment_at(index).filter(|segment| segment.is_lost());
        segment.map(|segment| *segment.extent())
    }

    /// The block of the Raft entry at `index`, if it has one that is not lost.
    pub fn block_at(&self, index: u64) -> io::Result<Option<Arc<Block>>> {
        let Some(segment) = self.segment_at(index).filter(|segment| !segment.is_lost()) else {
            return Ok(None);
        };
        let number = segment.partition_point(|summary| summary.index < index)?;
        if segment.summary(number)?.index != index {
            return Ok(None);
        }
        segment.block(number).map(Some)
    }

    /// The heads file; `None` until the first one is adopted.
    #[inline]
    pub fn heads_file(&self) -> Option<&Arc<HeadsFile>> {
        self.heads.as_ref()
    }

    /// The pruned file; `None` until the first one is adopted.
    pub fn pruned_file(&self) -> Option<&Arc<PrunedFile>> {
        self.pruned_file.as_ref()
    }

    /// The files that the state names: the segments in order, then the heads file, then the pruned file.
    pub fn files(&self) -> Vec<Arc<AuditFile>> {
        let segments = self.adopted_segments.iter().filter_map(Segment::file);
        let heads = self.heads.iter().map(|table| table.file());
        let pruned_file = self.pruned_file.iter().map(|table| table.file());
        segments.chain(heads).chain(pruned_file).cloned().collect()
    }

    /// The segment whose file is being written.
    pub fn closed(&self) -> Option<&Segment> {
        self.closed_segment.as_ref()
    }

    /// The adopted segments from `first_leaf` to `end_leaf`; `None` unless they cover exactly that range.
    pub(super) fn adopted_between(&self, first_leaf: u64, end_leaf: u64) -> Option<Vec<Segment>> {
        let adopted_segments = self.adopted_segments.iter();
        let segments: Vec<Segment> = adopted_segments
            .skip_while(|segment| segment.extent().first_leaf < first_leaf)
            .take_while(|segment| segment.extent().end_leaf <= end_leaf)
            .cloned()
            .collect();
        let leaf_range = segments.first()?.extent().first_leaf..segments.last()?.extent().end_leaf;
        (leaf_range == (first_leaf..end_leaf)).then_some(segments)
    }

    fn segment_at(&self, index: u64) -> Option<&Segment> {
        let segment = self.at(self.partition_point(|extent| extent.last_index < index));
        segment.filter(|segment| segment.extent().first_index <= index)
    }

    fn at(&self, position: usize) -> Option<&Segment> {
        match position.checked_sub(self.adopted_segments.len()) {
            None => self.adopted_segments.get(position),
            Some(rest) => self.in_memory().nth(rest),
        }
    }

    fn in_memory(&self) -> impl Iterator<Item = &Segment> {
        self.closed_segment.iter().chain(&self.open)
    }
}

/// Changes, which a transaction mirrors in the rows. All but the first require that segments have begun.
impl SegmentSet {
    /// Begins the segments, with a pending import of the chain heads.
    pub fn begin(&mut self, first_leaf: u64, first_index: u64, due_ms: u64) {
        assert!(self.meta.is_none(), "segments begin only once");
        self.meta = Some(SegmentsMeta {
            first_leaf,
            first_index,
            open: None,
            closed: None,
            heads: None,
            heads_job: Some(PendingJob {
                end_leaf: first_leaf,
                due_ms,
            }),
            pruned: None,
            pruned_job: None,
            pruned_waiting_since_ms: None,
            legacy_map_cursor: Default::default(),
        });
    }

    /// The description, for changes to the fields that describe no segment or file.
    pub fn meta_mut(&mut self) -> &mut SegmentsMeta {
        self.meta.as_mut().expect("segments have begun")
    }

    /// Appends a block to the open segment, or opens one.
    pub fn push_block(&mut self, block: Block, term: DigestTerm) {
        match &mut self.open {
            Some(open) => open.push(block, term),
            None => self.open = Some(Segment::starting_with(block, term)),
        }
        self.meta_mut().open = self.open.as_ref().map(|open| *open.extent());
    }

    /// Closes the open segment.
    pub fn close_open(&mut self, due_ms: u64) {
        assert!(
            self.closed_segment.is_none(),
            "the previous segment is adopted first"
        );
        let open = self.open.take().expect("a segment is open");
        let meta = self.meta_mut();
        (meta.open, meta.closed) = (None, Some((*open.extent(), due_ms)));
        self.closed_segment = Some(open);
    }

    /// Replaces the closed segment with its file.
    pub fn adopt_closed(&mut self, directory: &Arc<AuditDirectory>, record: &SegmentRecord) {
        self.closed_segment = None;
        self.meta_mut().closed = None;
        Arc::make_mut(&mut self.adopted_segments).push_back(Segment::adopted(directory, record));
    }

    /// Ends the heads job with its result, and returns the file that this replaces.
    pub fn adopt_heads(
        &mut self,
        directory: &AuditDirectory,
        table: TableRecord,
    ) -> io::Result<Option<Arc<AuditFile>>> {
        let old_table = self.heads.replace(open_table(directory, table)?);
        let meta = self.meta_mut();
        (meta.heads, meta.heads_job) = (Some(table), None);
        Ok(old_table.map(|table| table.file().clone()))
    }

    /// Like [`Self::adopt_heads`], for the pruned file.
    pub fn adopt_pruned(
        &mut self,
        directory: &AuditDirectory,
        table: TableRecord,
    ) -> io::Result<Option<Arc<AuditFile>>> {
        let old_table = self.pruned_file.replace(open_table(directory, table)?);
        let meta = self.meta_mut();
        (meta.pruned, meta.pruned_job) = (Some(table), None);
        Ok(old_table.map(|table| table.file().clone()))
    }

    /// Removes the oldest adopted segment and returns it.
    pub fn drop_oldest(&mut self) -> Segment {
        let oldest = Arc::make_mut(&mut self.adopted_segments).pop_front();
        oldest.expect("a segment is adopted")
    }
}

/// Opens a heads file or a pruned file.
pub fn open_table<const ROW: usize>(
    directory: &AuditDirectory,
    table: TableRecord,
) -> io::Result<Arc<SortedTable<ROW>>> {
    SortedTable::open(directory.file(table.file)).map(Arc::new)
}
