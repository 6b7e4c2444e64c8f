//! The format of Elasticsearch's bulk API, which reports failed documents with status 200.
//!
//! Each event is created under its unique ID, so that the index rejects a redelivery as a conflict.

use super::{Rejection, excerpt, queue::Event};
use crate::output::print_stderr;
use serde::Deserialize;
use serde_json::Value;
use std::fmt::Write as _;

/// The status of a document whose ID exists.
const CONFLICT: u16 = 409;

#[derive(Deserialize)]
struct BulkResponse {
    errors: bool,
    /// One for each document, in the request's order.
    #[serde(default)]
    items: Vec<BulkItem>,
}

#[derive(Deserialize)]
struct BulkItem {
    #[serde(alias = "index")]
    create: ItemResult,
}

#[derive(Deserialize)]
struct ItemResult {
    status: u16,
    error: Option<Value>,
    /// `used` if the document went to the data stream's failure store, although its status is 201.
    failure_store: Option<String>,
}

/// Encodes a batch. It uses `create` and adds `@timestamp`, because data streams require both.
pub(super) fn encode(events: &[&Event]) -> String {
    let mut body = String::new();
    for event in events {
        let (id, time) = (Value::from(event.unique_id()), Value::from(event.time.as_str()));
        let fields = event.json.strip_prefix('{').unwrap_or(&event.json);
        writeln!(
            body,
            "{{\"create\":{{\"_id\":{id}}}}}\n{{\"@timestamp\":{time},{fields}"
        )
        .expect("writing to a string never fails");
    }
    body
}

/// Checks the body of a 2xx response to a batch, and warns about documents that are not searchable.
pub(super) fn check_response(body: &[u8], events: &[&Event]) -> Result<(), Rejection> {
    let unexpected = || {
        Rejection::from(format!(
            "the response is not a result of the bulk API: {}",
            excerpt(body)
        ))
    };
    let response: BulkResponse = serde_json::from_slice(body).map_err(|_| unexpected())?;
    // Some compatible receivers omit the items if all succeeded.
    if response.items.len() != events.len() && (response.errors || !response.items.is_empty()) {
        return Err(unexpected());
    }
    warn_about_failure_store(&response.items, events);
    for (index, BulkItem { create: result }) in response.items.into_iter().enumerate() {
        if !matches!(result.status, 200..300 | CONFLICT) {
            let error = result.error.unwrap_or_default().to_string();
            return Err(Rejection {
                accepted_count: index,
                ..Rejection::from(format!(
                    "its document has status {}: {}",
                    result.status,
                    excerpt(error.as_bytes())
                ))
            });
        }
    }
    Ok(())
}

/// Such a document counts as delivered, because sending it again would only store it there again.
fn warn_about_failure_store(items: &[BulkItem], events: &[&Event]) {
    let ids: Vec<&str> = (items.iter().zip(events))
        .filter(|(item, _)| item.create.failure_store.as_deref() == Some("used"))
        .map(|(_, event)| event.id.as_str())
        .collect();
    if !ids.is_empty() {
        print_stderr(&format!(
            "Elasticsearch put these events into the failure store instead of the data stream: {}. \
             Check its mappings and ingest pipeline.",
            ids.join(", ")
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::{super::queue::tests::event, *};
    use serde_json::json;

    #[test]
    fn events_are_created_under_their_ids() {
        let expected = concat!(
            r#"{"create":{"_id":"conclave/0f/audit/7"}}"#,
            "\n",
            r#"{"@timestamp":"2026-01-31T12:00:00.050Z","id":"7"}"#,
            "\n"
        );
        assert_eq!(encode(&[&event(7)]), expected);
    }

    #[test]
    fn only_the_events_before_the_first_failure_are_accepted() {
        let events = [&event(1), &event(2), &event(3)];
        let check = |errors: bool, statuses: &[u16]| {
            let items: Vec<Value> = statuses
                .iter()
                .map(|status| json!({"create": {"status": status}}))
                .collect();
            let body = json!({"errors": errors, "items": items}).to_string();
            check_response(body.as_bytes(), &events).map_err(|rejection| rejection.accepted_count)
        };
        assert_eq!(check(false, &[201, 201, 201]), Ok(()));
        assert_eq!(check(false, &[]), Ok(()));
        assert_eq!(check(true, &[409, 409, 201]), Ok(()));
        assert_eq!(check(true, &[201, 429, 201]), Err(1));
        assert_eq!(check(true, &[409, 201, 400]), Err(2));
        assert_eq!(check(true, &[]), Err(0));
        assert_eq!(check(false, &[201, 201]), Err(0));
        for body in ["", "{}", "<html>Log in</html>"] {
            assert!(check_response(body.as_bytes(), &events).is_err(), "{body}");
        }
    }
}
