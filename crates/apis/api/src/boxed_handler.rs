//! [`BoxedHandler`], a handler whose type is erased.

use super::AppState;
use axum::{extract::Request, handler::Handler, response::Response};
use futures::future::BoxFuture;
use std::sync::Arc;

type ResponseFuture = BoxFuture<'static, Response>;

/// Wrap a handler in this before axum or a middleware sees it. Otherwise they are compiled again for each handler,
/// and each of them makes the compiler prove again that the handler's large future is `Send`. It costs an allocation per
/// request.
#[derive(Clone)]
pub struct BoxedHandler(Arc<dyn Fn(Request, Arc<AppState>) -> ResponseFuture + Send + Sync>);

impl BoxedHandler {
    pub fn new<H: Handler<T, Arc<AppState>>, T>(handler: H) -> Self {
        Self(Arc::new(move |request, app| {
            Box::pin(handler.clone().call(request, app))
        }))
    }

    /// Handles a request.
    pub fn handle(&self, request: Request, app: Arc<AppState>) -> ResponseFuture {
        (self.0)(request, app)
    }
}

impl Handler<(), Arc<AppState>> for BoxedHandler {
    type Future = ResponseFuture;

    fn call(self, request: Request, app: Arc<AppState>) -> ResponseFuture {
        self.handle(request, app)
    }
}
