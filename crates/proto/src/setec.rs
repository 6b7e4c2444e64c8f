//! The header that setec's API requires on every request.

use http::HeaderName;

/// A header that no browser sends to another site unasked.
pub const NO_BROWSERS: HeaderName = HeaderName::from_static("sec-x-tailscale-no-browsers");
/// What it must say.
pub const NO_BROWSERS_VALUE: &str = "setec";
