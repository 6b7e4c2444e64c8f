//! `sys/metrics`: this node's metrics, for callers with a token. Prometheus should scrape `metrics.listen`
//! instead, which is not audited.

use conclave_api::ApiResponse;
use conclave_vault::{
    call::Call,
    errors::{self, VaultError, invalid},
    query, wrapping,
};
use hyper::{
    HeaderMap, StatusCode,
    header::{ACCEPT, CONTENT_TYPE, HeaderValue},
};
use jiff::Timestamp;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

pub(super) async fn show(headers: HeaderMap, call: Call) -> Result<ApiResponse, VaultError> {
    let wants_text = match query::parameter(call.query(), "format").as_deref() {
        None | Some("") => accepts_text(&headers),
        Some("prometheus") => true,
        Some(other) => return Err(invalid(format!("metric response format {other:?} unknown"))),
    };
    if wants_text && wrapping::requested_ttl(&headers)?.is_some() {
        return Err(invalid("only metrics in JSON format can be wrapped"));
    }
    call.audit_lookup("metrics").await?;
    let Some(text) = call.app.metrics().await else {
        return Ok(errors::error_response(
            StatusCode::INTERNAL_SERVER_ERROR,
            "the metrics cannot be read",
        ));
    };
    if wants_text {
        let content_type = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
        return Ok(ApiResponse::bytes(text.into_bytes()).with_header(CONTENT_TYPE, content_type));
    }
    Ok(ApiResponse::json(StatusCode::OK, &to_vault_json(&text)))
}

/// Scrapers that send no `format` select the text format with `Accept`.
fn accepts_text(headers: &HeaderMap) -> bool {
    let mut accept_headers = headers
        .get_all(ACCEPT)
        .iter()
        .filter_map(|media_types| media_types.to_str().ok());
    accept_headers.any(|media_types| {
        media_types.starts_with("application/openmetrics-text")
            || media_types.contains("prometheus/telemetry")
    })
}

/// Converts Prometheus text to Vault's JSON format. Counters and samples are totals since the node started.
fn to_vault_json(text: &str) -> Value {
    let mut kinds: BTreeMap<&str, &str> = BTreeMap::new();
    let (mut gauges, mut counters) = (Vec::new(), Vec::new());
    let mut samples: BTreeMap<(&str, String), Sample> = BTreeMap::new();
    for line in text.lines() {
        if let Some(declaration) = line.strip_prefix("# TYPE ") {
            kinds.extend(declaration.split_once(' '));
            continue;
        }
        let Some((name, labels, value)) = parse_sample(line) else {
            continue;
        };
        let (family, part) = match name.rsplit_once('_') {
            Some((family, part)) if kinds.get(family) == Some(&"histogram") => (family, part),
            _ => (name, ""),
        };
        match (kinds.get(family), part) {
            (Some(&"gauge"), _) => gauges.push(json!({ "Name": name, "Value": value, "Labels": labels })),
            (Some(&"counter"), _) => {
                counters.push(json!({ "Name": name, "Count": value, "Sum": value, "Labels": labels }));
            }
            (Some(&"histogram"), "sum" | "count") => {
                let key = (family, Value::from(labels.clone()).to_string());
                let sample = samples.entry(key).or_default();
                sample.labels = labels;
                match part {
                    "sum" => sample.sum = value,
                    _ => sample.count = value,
                }
            }
            _ => {}
        }
    }
    let samples = samples.into_iter().map(|((name, _), sample)| {
        let Sample { labels, count, sum } = sample;
        json!({ "Name": name, "Count": count, "Sum": sum, "Mean": sum / count.max(1.0), "Labels": labels })
    });
    json!({
        "Timestamp": Timestamp::now().strftime("%Y-%m-%d %H:%M:%S +0000 UTC").to_string(),
        "Gauges": gauges,
        "Points": [],
        "Counters": counters,
        "Samples": samples.collect::<Vec<Value>>(),
    })
}

/// The count and sum of a histogram.
#[derive(Default)]
struct Sample {
    labels: Map<String, Value>,
    count: f64,
    sum: f64,
}

/// Parses a sample line: `name{label="text",…} value`.
fn parse_sample(line: &str) -> Option<(&str, Map<String, Value>, f64)> {
    let end = line.find(['{', ' '])?;
    let (name, mut rest) = line.split_at(end);
    let mut labels = Map::new();
    if let Some(inside) = rest.strip_prefix('{') {
        rest = inside;
        while !rest.starts_with('}') {
            let (label, escaped_text) = rest.trim_start_matches(',').split_once("=\"")?;
            let (text, after) = unescape_label(escaped_text)?;
            labels.insert(label.to_owned(), text.into());
            rest = after;
        }
        rest = &rest[1..];
    }
    Some((name, labels, rest.trim().parse().ok()?))
}

/// Unescapes a label value up to its closing quotation mark, and returns the rest too.
fn unescape_label(escaped_text: &str) -> Option<(String, &str)> {
    let (mut text, mut is_escaped) = (String::new(), false);
    for (offset, character) in escaped_text.char_indices() {
        match (is_escaped, character) {
            (false, '"') => return Some((text, &escaped_text[offset + 1..])),
            (false, '\\') => {}
            (true, 'n') => text.push('\n'),
            (_, character) => text.push(character),
        }
        is_escaped = !is_escaped && character == '\\';
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prometheus_text_is_converted_to_json() {
        let text = r#"# HELP conclave_term The present term
# TYPE conclave_term gauge
conclave_term 7

# TYPE conclave_requests_total counter
conclave_requests_total{api="vault",action="a \"b\", \\ c}"} 3
# TYPE conclave_request_seconds histogram
conclave_request_seconds_bucket{api="vault",le="0.005"} 1
conclave_request_seconds_bucket{api="vault",le="+Inf"} 4
conclave_request_seconds_sum{api="vault"} 6
conclave_request_seconds_count{api="vault"} 4
"#;
        let summary = to_vault_json(text);
        assert_eq!(
            summary["Gauges"],
            json!([{ "Name": "conclave_term", "Value": 7.0, "Labels": {} }])
        );
        let labels = json!({ "api": "vault", "action": "a \"b\", \\ c}" });
        assert_eq!(
            summary["Counters"],
            json!([{ "Name": "conclave_requests_total", "Count": 3.0, "Sum": 3.0, "Labels": labels }])
        );
        let sample = &summary["Samples"][0];
        assert_eq!(
            (&sample["Count"], &sample["Mean"], &sample["Labels"]),
            (&json!(4.0), &json!(1.5), &json!({ "api": "vault" }))
        );
        assert_eq!(summary["Samples"].as_array().map(Vec::len), Some(1));
    }
}
