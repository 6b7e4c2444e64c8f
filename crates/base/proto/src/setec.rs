//! The header that setec's API requires on every request.

use http::HeaderName;

/// A header that web pages cannot set, which prevents cross-site requests.
pub const NO_BROWSERS: HeaderName = HeaderName::from_static("sec-x-tailscale-no-browsers");
/// Its required value.
pub const NO_BROWSERS_VALUE: &str = "setec";
