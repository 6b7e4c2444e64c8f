//! What the API is a part of. The Go SDK asks for it with every call until it is told.

use conclave_api::Answer;
use hyper::StatusCode;
use serde::Serialize;

#[derive(Serialize)]
struct Metadata {
    platform: &'static str,
    partition: &'static str,
    domain: &'static str,
}

/// Clients write the domain into the names of resources (`srn://secret-manager.conclave/…`): it is the same everywhere.
pub(super) async fn show() -> Answer {
    let metadata = Metadata {
        platform: "conclave",
        partition: "conclave",
        domain: "conclave",
    };
    Answer::json(StatusCode::OK, &metadata)
}
