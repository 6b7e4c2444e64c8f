//! Groups events into the changes of one page, and formats the cursor of the next.

use super::describe::{self, Locations};
use crate::{audit::invalid_field, errors::NativeError};
use conclave_cluster::state::HistoryPosition;
use conclave_proto::history::{HistoryChange, HistoryQuery};
use conclave_service::operations::history::{DecryptedEvent, HistoryCursor};
use conclave_types::calendar::to_date_ms;
use std::collections::HashMap;

/// The most events that a page lists.
const LISTED_EVENTS_MAX: usize = 10_000;

pub(super) struct PageBuilder {
    changes_max: usize,
    events_per_change: usize,
    changes: Vec<HistoryChange>,
    /// Change ID → its position in `changes`.
    positions: HashMap<u64, usize>,
    listed_count: usize,
    last_cursor: Option<HistoryCursor>,
}

impl PageBuilder {
    pub(super) fn new(query: &HistoryQuery) -> Result<Self, NativeError> {
        let changes_max = query.limit.unwrap_or(HistoryQuery::LIMIT_DEFAULT);
        if !(1..=HistoryQuery::LIMIT_MAX).contains(&changes_max) {
            return Err(invalid_field(
                "limit",
                &format!("must be 1 to {}", HistoryQuery::LIMIT_MAX),
            ));
        }
        Ok(Self {
            changes_max,
            events_per_change: query.events_per_change.unwrap_or(usize::MAX),
            changes: Vec::new(),
            positions: HashMap::new(),
            listed_count: 0,
            last_cursor: None,
        })
    }

    /// Adds the next older event. If the page is full, fails with the cursor of its last event.
    pub(super) fn add(
        &mut self,
        event: DecryptedEvent,
        has_author: bool,
        locations: &Locations,
    ) -> Result<(), Option<HistoryCursor>> {
        let is_new = !self.positions.contains_key(&event.change);
        if is_new && self.changes.len() >= self.changes_max || self.listed_count >= LISTED_EVENTS_MAX {
            return Err(self.last_cursor);
        }
        if is_new {
            self.positions.insert(event.change, self.changes.len());
            self.changes.push(HistoryChange {
                id: format!("{:016x}", event.change),
                time_ms: to_date_ms(event.cursor.row.time_ms),
                title: event.title.clone(),
                author: has_author.then(|| describe::author(&event.details)),
                ..HistoryChange::default()
            });
        }
        self.last_cursor = Some(event.cursor);
        let change = &mut self.changes[self.positions[&event.change]];
        change.event_count += 1;
        if change.events.len() < self.events_per_change {
            change.events.push(locations.describe(event));
            self.listed_count += 1;
        }
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    pub(super) fn into_changes(self) -> Vec<HistoryChange> {
        self.changes
    }
}

pub(super) fn format_cursor(HistoryCursor { row, record }: HistoryCursor) -> String {
    format!("{}-{}-{record}", row.time_ms, row.sequence)
}

pub(super) fn parse_cursor(query: &HistoryQuery) -> Result<Option<HistoryCursor>, NativeError> {
    let parse = |text: &str| {
        let (time_ms, rest) = text.split_once('-')?;
        let (sequence, record) = rest.split_once('-')?;
        let row = HistoryPosition {
            time_ms: time_ms.parse().ok()?,
            sequence: sequence.parse().ok()?,
        };
        let record = record.parse().ok()?;
        Some(HistoryCursor { row, record })
    };
    let invalid = || invalid_field("after", "must be the `next` of a page");
    query
        .after
        .as_deref()
        .map(|text| parse(text).ok_or_else(invalid))
        .transpose()
}
