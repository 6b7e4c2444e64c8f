//! The version that this API reports.

/// Which server this is to clients that ask: the one whose behaviour this API has. Some of them stop where this is no
/// plain `MAJOR.MINOR.PATCH`.
pub const VERSION: &str = "2.6.2";
