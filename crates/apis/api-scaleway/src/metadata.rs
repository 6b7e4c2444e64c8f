//! The `/metadata` route, which describes the platform. The Go SDK requests it with every call until it
//! succeeds.

use conclave_api::ApiResponse;
use hyper::StatusCode;
use serde::Serialize;

#[derive(Serialize)]
struct Metadata {
    platform: &'static str,
    partition: &'static str,
    domain: &'static str,
}

/// The domain is the same for every cluster, because clients embed it in resource names
/// (`srn://secret-manager.conclave/…`).
pub(super) async fn show() -> ApiResponse {
    let metadata = Metadata {
        platform: "conclave",
        partition: "conclave",
        domain: "conclave",
    };
    ApiResponse::json(StatusCode::OK, &metadata)
}
