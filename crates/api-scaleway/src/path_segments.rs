//! Reads the segments of a request's path, such as the region and the secret's ID.

use hyper::http::request::Parts;
use percent_encoding::percent_decode_str;
use std::borrow::Cow;

/// What stands in a path after a word. The router's own parameters are all gone where one of them is no UTF-8, and nobody
/// could say which.
pub(super) fn part<'p>(path: &'p str, word: &str) -> Option<&'p str> {
    let (_, region_on) = path.split_once(&format!("/{REGIONS}/"))?;
    let mut parts = region_on.split('/');
    let region = parts.next();
    if word == REGIONS {
        return region;
    }
    parts.find(|part| *part == word)?;
    parts.next()
}

/// The same, decoded. Nothing, where it is no UTF-8: nobody takes that for what it has to be.
pub(super) fn decoded(parts: &Parts, word: &str) -> String {
    let part = part(parts.uri.path(), word).unwrap_or_default();
    let decoded = percent_decode_str(part).decode_utf8();
    decoded.map(Cow::into_owned).unwrap_or_default()
}

/// Behind it a path names its region.
pub(super) const REGIONS: &str = "regions";
