//! The version that this API reports.

/// The OpenBao version whose behaviour this API follows. Some clients fail unless it is a plain
/// `MAJOR.MINOR.PATCH`.
pub const VERSION: &str = "2.6.2";
