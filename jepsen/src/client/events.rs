//! Reads the audit stream (server-sent events), independently of Conclave's own client.

use crate::history::{DeliveredEntry, NodeResponse};
use conclave_proto::messages::AuditEntry;
use reqwest::Response;
use serde::Deserialize;
use serde_json::Value;

/// An event's envelope.
#[derive(Deserialize)]
struct Event {
    #[serde(rename = "type")]
    kind: String,
    data: Value,
}

/// What a stream has delivered so far.
struct StreamProgress<'a> {
    records: Vec<DeliveredEntry>,
    position: u64,
    /// The ID of the request that opened the stream.
    request_id: Option<&'a str>,
    is_caught_up: bool,
}

/// Reads until the stream ends, the node disconnects or the request times out.
pub(super) async fn read_stream(
    mut response: Response,
    after: u64,
    request_id: Option<&str>,
) -> NodeResponse {
    let mut progress = StreamProgress {
        records: Vec::new(),
        position: after,
        request_id,
        is_caught_up: false,
    };
    let mut unread = Vec::new();
    while let Ok(Some(chunk)) = response.chunk().await {
        unread.extend_from_slice(&chunk);
        let Some(end) = unread.windows(2).rposition(|pair| pair == b"\n\n") else {
            continue;
        };
        let rest = unread.split_off(end + 2);
        let whole = String::from_utf8_lossy(&unread);
        for block in whole.split_terminator("\n\n") {
            if progress.process_block(block).is_none() {
                let text = block.chars().take(200).collect();
                return NodeResponse::Foreign { text };
            }
        }
        unread = rest;
    }
    NodeResponse::Told {
        records: progress.records,
        position: progress.position,
        is_caught_up: progress.is_caught_up,
    }
}

impl StreamProgress<'_> {
    /// Processes one event block. Returns `None` if it is malformed.
    fn process_block(&mut self, block: &str) -> Option<()> {
        let field = |name: &str| block.lines().find_map(|line| line.strip_prefix(name));
        // A reader resumes after the last ID, even one that came without data.
        if let Some(id) = field("id: ") {
            self.position = id.parse().ok()?;
        }
        let Some(data) = field("data: ") else {
            return Some(());
        };
        let event: Event = serde_json::from_str(data).ok()?;
        if event.kind.starts_with("dev.conclave.audit.") {
            let record: AuditEntry = serde_json::from_value(event.data).ok()?;
            self.is_caught_up |=
                record.request_id.is_some() && record.request_id.as_deref() == self.request_id;
            self.records.push(DeliveredEntry::new(self.position, &record));
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn entries_are_identified_by_number_and_content() {
        let record = json!({
            "id": "7-0-0", "time_ms": 5, "action": "audit-read", "outcome": "done", "node_id": 1, "attempts": 1,
            "request_id": "own",
        });
        let mut progress = StreamProgress {
            records: Vec::new(),
            position: 3,
            request_id: Some("own"),
            is_caught_up: false,
        };
        let mut event = json!({ "type": "dev.conclave.audit.audit-read", "data": record });
        event["data"]["leaf"] = 4.into();
        assert_eq!(progress.process_block("retry: 1000\n: \nid: 4"), Some(()));
        assert_eq!((progress.position, progress.is_caught_up), (4, false));
        assert_eq!(progress.process_block(&format!("id: 5\ndata: {event}")), Some(()));
        let record: AuditEntry = serde_json::from_value(record).expect("a record");
        assert_eq!(progress.records, [DeliveredEntry::new(5, &record)]);
        assert!(progress.is_caught_up);
        let closing = json!({ "type": "dev.conclave.stream.closing", "data": { "reason": "stopping" } });
        assert_eq!(progress.process_block(&format!("data: {closing}")), Some(()));
        assert_eq!((progress.position, progress.records.len()), (5, 1));
        for foreign in [
            "id: x",
            "id: 6\ndata: {",
            "id: 6\ndata: {\"type\":\"dev.conclave.audit.get\",\"data\":1}",
        ] {
            assert_eq!(progress.process_block(foreign), None, "{foreign}");
        }
    }
}
