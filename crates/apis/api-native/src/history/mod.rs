//! The handlers of the `history/` routes.
//!
//! | module | purpose |
//! |---|---|
//! | `filter` | checks a query, and decides which events it selects and the caller may see |
//! | `lookup` | chooses the keys by which the index finds those events |
//! | `describe` | converts an event to its wire form, with today's paths |
//! | `page` | groups events into the changes of one page |
//! | `replacement` | tells a restricted caller that a mount or namespace may have been replaced |

mod describe;
mod filter;
mod lookup;
mod page;
mod replacement;

use crate::{
    call::{Call, Json},
    errors::NativeError,
};
use conclave_api::past::unreadable_gap;
use conclave_proto::history::{HistoryPage, HistoryQuery, HistoryRetention};
use describe::Locations;
use filter::EventFilter;
use page::PageBuilder;

/// One request examines at most this many records, or this many bytes of notes. Neither depends on which hidden events are
/// selected, so where a page ends reveals no name that the caller may not see.
const EXAMINED_RECORDS_MAX: usize = 50_000;
const EXAMINED_BYTES_MAX: usize = 16 * 1024 * 1024;
/// A restricted caller who sets no limit does not wait for a full page. It ends once it has a change, and the latest stretches
/// had this many records and added nothing. That depends only on visible events and on the number of records.
const UNLISTED_RECORDS_MAX: usize = 3_000;
/// After this many records in a row that add nothing, the index finds the others.
const RECORDS_BEFORE_LOOKUP: usize = 256;
/// Stretches double in size between these numbers of records, so that a short page decrypts little.
const STRETCH_RECORDS_MIN: usize = 128;
const STRETCH_RECORDS_MAX: usize = 4096;

pub(super) async fn list(call: Call) -> Result<Json<HistoryPage>, NativeError> {
    let query: HistoryQuery = call.parse_body()?;
    let (mut builder, mut cursor) = (PageBuilder::new(&query)?, page::parse_cursor(&query)?);
    filter::validate(&query)?;
    let app = &call.app;
    let reader = app
        .operations
        .begin_history(&call.caller, call.credential.is_token(), app.deadline())
        .await?;
    let locations = Locations::read(app).await?;
    let mut filter = EventFilter::new(&call, &query, &locations, reader.is_restricted).await?;
    let mut gaps = reader.gaps(&filter.selection, app.deadline()).await?;
    let (mut record_count, mut note_bytes, mut stretch_records) = (0, 0, STRETCH_RECORDS_MIN);
    let may_end_early = reader.is_restricted && query.limit.is_none() && query.secrets.is_none();
    let mut unlisted_records = 0;
    // Fewer events matter once the page is known to have hidden ones, so that leads to another lookup.
    let mut looked_up_with = None;
    'page: loop {
        if unlisted_records >= RECORDS_BEFORE_LOOKUP && looked_up_with != Some(filter.has_hidden_events) {
            looked_up_with = Some(filter.has_hidden_events);
            if let Some(lookup) = filter.lookup().await?
                && let Some(rows) = reader.look_up(lookup, app.deadline()).await?
            {
                filter.selection.rows = rows;
            }
        }
        let is_skipped = filter.skipped_objects();
        let stretch = reader.read(
            &filter.selection,
            cursor,
            stretch_records,
            is_skipped,
            app.deadline(),
        );
        let stretch = stretch.await?;
        gaps.extend(stretch.unreadable_ms.map(unreadable_gap));
        unlisted_records += stretch.record_count;
        for mut event in stretch.events {
            if !filter.admits(&mut event).await? {
                continue;
            }
            unlisted_records = 0;
            let has_author =
                !reader.is_restricted || event.details.principal == call.caller.principal.as_str();
            if let Err(last_cursor) = builder.add(event, has_author, &locations) {
                cursor = last_cursor;
                break 'page;
            }
        }
        cursor = stretch.next;
        (record_count, note_bytes) = (
            record_count + stretch.record_count,
            note_bytes + stretch.note_bytes,
        );
        if cursor.is_none() || record_count >= EXAMINED_RECORDS_MAX || note_bytes >= EXAMINED_BYTES_MAX {
            break;
        }
        if may_end_early && !builder.is_empty() && unlisted_records >= UNLISTED_RECORDS_MAX {
            break;
        }
        stretch_records = STRETCH_RECORDS_MAX.min(2 * stretch_records);
    }
    Ok(Json(HistoryPage {
        changes: builder.into_changes(),
        next: cursor.map(page::format_cursor),
        gaps,
        is_restricted: reader.is_restricted,
        has_hidden_events: filter.has_hidden_events,
        hidden_parents: filter.hidden_parents,
    }))
}

pub(super) async fn retention(call: Call) -> Result<Json<HistoryRetention>, NativeError> {
    let (request, app) = (call.parse_body()?, &call.app);
    let retention = app
        .operations
        .history_retention(&call.caller, request, app.deadline());
    Ok(Json(retention.await?))
}
