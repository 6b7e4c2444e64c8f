//! The `tracing` span of a request. It adds the request's ID to every line that is logged for the request, which ties
//! those lines to its audit entries.
//!
//! The ID is the span's only field. A path or a query can contain a secret's name, so neither may be added.

use std::{fmt::Debug, marker::PhantomData};
use tracing::{
    Span, Subscriber,
    field::{Field, Visit},
    span::{Attributes, Id},
};
use tracing_subscriber::{
    Layer,
    filter::Directive,
    fmt::{
        FormattedFields,
        format::{DefaultFields, JsonFields},
    },
    layer::Context,
    registry::LookupSpan,
};

/// No event has this target, so enabling the span selects no additional line.
const SPAN_TARGET: &str = "conclave::request";

/// Creates the span of the request with this ID.
pub fn request_span(id: &str) -> Span {
    // Any other level would raise the subscriber's maximum level, which slows down every disabled log call.
    tracing::error_span!(target: SPAN_TARGET, parent: None, "request", id)
}

/// Makes `work` run in the current span on whichever thread calls it. For `spawn_blocking`; a spawned future uses
/// [`tracing::Instrument::in_current_span`].
pub fn in_current_span<T>(work: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let span = Span::current();
    move || span.in_scope(work)
}

/// The filter directive that enables request spans, whatever `log.level` selects.
pub(super) fn directive() -> Directive {
    let directive = format!("{SPAN_TARGET}=error").parse();
    directive.expect("a target and a level are a directive")
}

/// Formats the field of a request span by concatenation, for the field formatter `N`.
///
/// The `fmt` layer formats each span when it is created, although most requests log nothing, and its general
/// formatters are slow (the JSON one builds a map). It skips a span that is already formatted, so this layer goes first.
pub(super) struct RequestIdLayer<N> {
    prefix: &'static str,
    suffix: &'static str,
    formatter: PhantomData<fn() -> N>,
}

impl RequestIdLayer<JsonFields> {
    pub(super) const JSON: Self = Self {
        prefix: r#"{"id":""#,
        suffix: r#""}"#,
        formatter: PhantomData,
    };
}

impl RequestIdLayer<DefaultFields> {
    pub(super) const HUMAN: Self = Self {
        prefix: "id=",
        suffix: "",
        formatter: PhantomData,
    };
}

impl<S, N> Layer<S> for RequestIdLayer<N>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: 'static,
{
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        if attributes.metadata().target() != SPAN_TARGET {
            return;
        }
        let mut visitor = IdVisitor {
            prefix: self.prefix,
            suffix: self.suffix,
            formatted_id: None,
        };
        attributes.record(&mut visitor);
        if let (Some(formatted_id), Some(span)) = (visitor.formatted_id, context.span(id)) {
            span.extensions_mut()
                .insert(FormattedFields::<N>::new(formatted_id));
        }
    }
}

struct IdVisitor {
    prefix: &'static str,
    suffix: &'static str,
    formatted_id: Option<String>,
}

impl Visit for IdVisitor {
    fn record_str(&mut self, _: &Field, id: &str) {
        // Anything that might need escaping is left to the general formatter.
        if id.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
            self.formatted_id = Some([self.prefix, id, self.suffix].concat());
        }
    }

    fn record_debug(&mut self, _: &Field, _: &dyn Debug) {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::subscriber;
    use conclave_config::{LogFormat, LogSection};
    use serde_json::{Value, json};
    use std::{
        io::{self, Write},
        sync::{Arc, Mutex},
    };
    use tracing::level_filters::LevelFilter;

    const ID: &str = "00ff00ff00ff00ff00ff00ff00ff00ff";

    #[derive(Clone, Default)]
    struct CapturedLog(Arc<Mutex<Vec<u8>>>);

    impl Write for CapturedLog {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn logged(level: &str, format: LogFormat, work: impl FnOnce()) -> Vec<String> {
        let level = level.to_owned();
        let captured = CapturedLog::default();
        let writer = captured.clone();
        let dispatch = subscriber(&LogSection { level, format }, false, move || writer.clone());
        tracing::dispatcher::with_default(&dispatch.unwrap(), work);
        let text = String::from_utf8(captured.0.lock().unwrap().clone()).unwrap();
        text.lines().map(str::to_owned).collect()
    }

    fn logged_json(level: &str, work: impl FnOnce()) -> Vec<Value> {
        let lines = logged(level, LogFormat::Json, work);
        let parsed = lines.iter().map(|line| serde_json::from_str(line).unwrap());
        parsed.collect()
    }

    fn three_lines() {
        tracing::trace!(target: "conclave::seal::keep", "seal-trace");
        tracing::info!(target: "conclave::server", "server-info");
        tracing::warn!(target: "conclave_raft::transport", "raft-warn");
    }

    #[test]
    fn every_selected_line_has_the_id_and_no_other_line_is_selected() {
        for (level, expected) in [
            ("info", &["server-info", "raft-warn"][..]),
            ("warn", &["raft-warn"]),
            ("conclave::seal=trace", &["seal-trace"]),
            ("conclave=off,conclave_raft=warn", &["raft-warn"]),
            ("conclave=debug", &["server-info", "raft-warn"]),
            ("[{request_id}]=trace", &[]),
            ("off", &[]),
        ] {
            for format in [LogFormat::Json, LogFormat::Human] {
                let lines = logged(level, format, || request_span(ID).in_scope(three_lines));
                assert_eq!(lines.len(), expected.len(), "{level}: {lines:?}");
                for (line, message) in lines.iter().zip(expected) {
                    assert!(line.contains(message) && line.contains(ID), "{level}: {line}");
                }
            }
        }
    }

    #[test]
    fn a_json_line_keeps_its_fields_and_gains_the_span() {
        let log = || tracing::warn!(target: "conclave::server", reason = "why", "what");
        let mut lines = logged_json("info", || {
            log();
            request_span(ID).in_scope(log);
        });
        for line in &mut lines {
            assert!(line.as_object_mut().unwrap().remove("timestamp").is_some());
        }
        let mut expected =
            json!({"level": "WARN", "message": "what", "reason": "why", "target": "conclave::server"});
        assert_eq!(lines[0], expected);
        expected["span"] = json!({"id": ID, "name": "request"});
        expected["spans"] = json!([{"id": ID, "name": "request"}]);
        assert_eq!(lines[1], expected);
    }

    #[test]
    fn a_human_line_names_the_request() {
        let lines = logged("warn", LogFormat::Human, || {
            request_span(ID).in_scope(three_lines)
        });
        let expected = format!("WARN request{{id={ID}}}: conclave_raft::transport: raft-warn");
        assert!(lines[0].ends_with(&expected), "{lines:?}");
    }

    #[test]
    fn an_id_that_needs_escaping_is_escaped() {
        let lines = logged_json("warn", || request_span("a\"b").in_scope(three_lines));
        assert_eq!(lines[0]["span"]["id"], "a\"b");
    }

    #[test]
    fn deferred_work_keeps_the_span() {
        let lines = logged_json("warn", || {
            let work = request_span(ID).in_scope(|| in_current_span(three_lines));
            three_lines();
            work();
        });
        assert_eq!(lines[0]["span"], Value::Null);
        assert_eq!(lines[1]["span"]["id"], ID);
    }

    #[test]
    fn the_span_does_not_raise_the_maximum_level() {
        let log = LogSection {
            level: "error".to_owned(),
            format: LogFormat::Json,
        };
        let filter = crate::telemetry::filter(&log).unwrap();
        assert_eq!(filter.max_level_hint(), Some(LevelFilter::ERROR));
    }
}
