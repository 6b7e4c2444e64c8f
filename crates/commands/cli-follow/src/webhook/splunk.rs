//! The format of Splunk's HTTP Event Collector (HEC), and its indexer acknowledgment.

use super::{excerpt, queue::Event};
use conclave_types::{name::Uuid, random::random_bytes};
use jiff::Timestamp;
use reqwest::Url;
use serde::Deserialize;
use serde_json::Value;
use std::{collections::BTreeMap, fmt::Write as _};

/// Identifies a client to HEC. A token with indexer acknowledgment requires it, and other tokens ignore it.
pub(super) const CHANNEL_HEADER: &str = "x-splunk-request-channel";

/// The codes of an accepted request: success, and two warnings that a queue is nearly full.
const ACCEPTED_CODES: [u64; 3] = [0, 24, 25];

#[derive(Deserialize)]
struct EventResponse {
    code: Option<u64>,
    #[serde(rename = "ackId", alias = "ackID")]
    ack_id: Option<AckId>,
}

/// Splunk sends a number, and its documentation also shows a string.
#[derive(Deserialize)]
#[serde(untagged)]
enum AckId {
    Number(u64),
    Text(String),
}

#[derive(Deserialize)]
struct AckResponse {
    acks: BTreeMap<String, bool>,
}

/// Generates a channel ID.
pub(super) fn new_channel() -> String {
    Uuid::of_random(random_bytes()).to_string()
}

/// Encodes a batch. The index, source type and host are left to the token's settings.
pub(super) fn encode(events: &[&Event]) -> String {
    let mut body = String::new();
    for event in events {
        body.push('{');
        // Without a time, Splunk uses the time of arrival.
        if let Ok(time) = event.time.parse::<Timestamp>() {
            let (seconds, ms) = (time.as_second(), time.subsec_millisecond());
            write!(body, r#""time":{seconds}.{ms:03},"#).expect("writing to a string never fails");
        }
        let source = Value::from(event.source.as_str());
        writeln!(body, r#""source":{source},"event":{}}}"#, event.json)
            .expect("writing to a string never fails");
    }
    body
}

/// Checks the body of a 2xx response. Returns the acknowledgment ID to wait for, if the token uses them.
pub(super) fn check_response(body: &[u8]) -> Result<Option<u64>, String> {
    let unexpected = || {
        format!(
            "the response is not a confirmation from Splunk HEC: {}",
            excerpt(body)
        )
    };
    let response: EventResponse = serde_json::from_slice(body).map_err(|_| unexpected())?;
    match (response.code, response.ack_id) {
        (Some(code), _) if !ACCEPTED_CODES.contains(&code) => Err(unexpected()),
        (_, Some(AckId::Number(id))) => Ok(Some(id)),
        (_, Some(AckId::Text(id))) => id.parse().map(Some).map_err(|_| unexpected()),
        (Some(_), None) => Ok(None),
        (None, None) => Err(unexpected()),
    }
}

/// The acknowledgment endpoint that belongs to an event endpoint. It keeps any path prefix of a proxy.
pub(super) fn ack_address(address: &Url) -> Url {
    let prefix = address.path().rsplit_once("/services/collector");
    let mut ack = address.clone();
    ack.set_path(&format!(
        "{}/services/collector/ack",
        prefix.map_or("", |(prefix, _)| prefix)
    ));
    ack
}

/// The body of an acknowledgment query.
pub(super) fn encode_ack_query(id: u64) -> String {
    format!(r#"{{"acks":[{id}]}}"#)
}

/// Whether the response to an acknowledgment query confirms this ID.
pub(super) fn is_acknowledged(body: &[u8], id: u64) -> Result<bool, String> {
    let response: AckResponse = serde_json::from_slice(body)
        .map_err(|_| format!("the response is not an acknowledgment status: {}", excerpt(body)))?;
    Ok(response.acks.get(&id.to_string()) == Some(&true))
}

#[cfg(test)]
mod tests {
    use super::{super::queue::tests::event, *};

    #[test]
    fn events_are_wrapped_with_their_time_in_seconds() {
        let line =
            |id| format!(r#"{{"time":1769860800.050,"source":"conclave/0f/audit","event":{{"id":"{id}"}}}}"#);
        assert_eq!(
            encode(&[&event(1), &event(2)]),
            format!("{}\n{}\n", line(1), line(2))
        );
    }

    #[test]
    fn only_a_confirmation_counts_as_accepted() {
        for (body, ack_id) in [
            (r#"{"text":"Success","code":0}"#, None),
            (r#"{"code":24}"#, None),
            (r#"{"text":"Success","code":0,"ackId":7}"#, Some(7)),
            (r#"{"ackID":"2"}"#, Some(2)),
        ] {
            assert_eq!(check_response(body.as_bytes()), Ok(ack_id), "{body}");
        }
        for body in [
            "",
            "{}",
            "<html>Log in</html>",
            r#"{"text":"HEC is healthy","code":17}"#,
        ] {
            assert!(check_response(body.as_bytes()).is_err(), "{body}");
        }
    }

    #[test]
    fn ack_endpoint_is_next_to_the_event_endpoint() {
        for (path, expected) in [
            ("/services/collector", "/services/collector/ack"),
            ("/services/collector/event/1.0", "/services/collector/ack"),
            ("/hec/services/collector/event", "/hec/services/collector/ack"),
            ("/", "/services/collector/ack"),
        ] {
            let address = Url::parse(&format!("https://splunk.example:8088{path}")).unwrap();
            assert_eq!(
                ack_address(&address).as_str(),
                format!("https://splunk.example:8088{expected}")
            );
        }
    }
}
