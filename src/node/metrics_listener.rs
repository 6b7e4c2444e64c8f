//! The plain HTTP listener that serves `GET /metrics` to Prometheus, on loopback by default.

use bytes::Bytes;
use conclave_api::AppState;
use conclave_server::RequestGuard;
use http_body_util::Full;
use hyper::{
    Method, Request, Response, StatusCode, body::Incoming, header, http::request::Parts, service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use std::{convert::Infallible, net::IpAddr, sync::Arc, time::Duration};
use tokio::{
    net::TcpListener,
    sync::Semaphore,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

/// The maximum number of open connections. Further ones wait in the kernel's accept queue.
const CONNECTIONS_MAX: usize = 16;
/// The maximum lifetime of a connection.
const CONNECTION_LIFETIME: Duration = Duration::from_secs(60);
/// The timeout for reading a request's headers.
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves until `stop` is cancelled.
pub(super) async fn serve(
    socket: Arc<TcpListener>,
    app: Arc<AppState>,
    guard: RequestGuard,
    stop: CancellationToken,
) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let guard = Arc::new(guard);
    loop {
        let next_connection = async {
            let slot = slots
                .clone()
                .acquire_owned()
                .await
                .expect("the semaphore is never closed");
            (slot, socket.accept().await)
        };
        let (slot, accept_result) = tokio::select! {
            () = stop.cancelled() => return,
            connection = next_connection => connection,
        };
        let Ok((stream, _)) = accept_result else {
            sleep(Duration::from_millis(50)).await;
            continue;
        };
        let Ok(local) = stream.local_addr() else { continue };
        let (app, guard, stop) = (app.clone(), guard.clone(), stop.clone());
        tokio::spawn(async move {
            let service = service_fn(move |request: Request<Incoming>| {
                let (app, guard) = (app.clone(), guard.clone());
                // A scrape has no body.
                let (request, _) = request.into_parts();
                async move { Ok::<_, Infallible>(handle_request(&request, &app, &guard, local.ip()).await) }
            });
            let connection = hyper::server::conn::http1::Builder::new()
                .timer(TokioTimer::new())
                .header_read_timeout(HEADER_TIMEOUT)
                .serve_connection(TokioIo::new(stream), service);
            tokio::select! {
                _ = timeout(CONNECTION_LIFETIME, connection) => {}
                () = stop.cancelled() => {}
            }
            drop(slot);
        });
    }
}

async fn handle_request(
    request: &Parts,
    app: &Arc<AppState>,
    guard: &RequestGuard,
    local: IpAddr,
) -> Response<Full<Bytes>> {
    let text = |status: StatusCode, text: String| {
        let mut response = Response::new(Full::new(Bytes::from(text)));
        *response.status_mut() = status;
        let content_type = header::HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
        response.headers_mut().insert(header::CONTENT_TYPE, content_type);
        response
    };
    if let Err(rejection) = guard.check(
        &request.uri,
        &request.headers,
        local,
        &app.exposition.certificate_names(),
    ) {
        return text(rejection.status(), format!("{}\n", rejection.message()));
    }
    match (&request.method, request.uri.path()) {
        (&Method::GET, "/metrics") => match app.metrics().await {
            Some(metrics) => text(StatusCode::OK, metrics),
            None => text(StatusCode::INTERNAL_SERVER_ERROR, "internal error\n".to_owned()),
        },
        (_, "/metrics") => {
            let mut response = text(StatusCode::METHOD_NOT_ALLOWED, "only GET\n".to_owned());
            let get = header::HeaderValue::from_static("GET");
            response.headers_mut().insert(header::ALLOW, get);
            response
        }
        _ => text(StatusCode::NOT_FOUND, "the metrics are at /metrics\n".to_owned()),
    }
}
