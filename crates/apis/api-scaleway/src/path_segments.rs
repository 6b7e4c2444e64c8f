//! Reads the segments of a request's path, such as the region and the secret's ID.

use hyper::http::request::Parts;
use percent_encoding::percent_decode_str;
use std::borrow::Cow;

/// The path segment that follows `word`. The router's path parameters are not used, because if one is invalid
/// UTF-8 all are lost, and the error could not say which.
pub(super) fn segment_after<'p>(path: &'p str, word: &str) -> Option<&'p str> {
    let (_, rest) = path.split_once(&format!("/{REGIONS}/"))?;
    let mut parts = rest.split('/');
    let region = parts.next();
    if word == REGIONS {
        return region;
    }
    parts.find(|part| *part == word)?;
    parts.next()
}

/// Like [`segment_after`], percent-decoded. Invalid UTF-8 gives an empty string, which every parser rejects.
pub(super) fn decoded_segment_after(parts: &Parts, word: &str) -> String {
    let part = segment_after(parts.uri.path(), word).unwrap_or_default();
    let segment = percent_decode_str(part).decode_utf8();
    segment.map(Cow::into_owned).unwrap_or_default()
}

/// The path segment that precedes the region.
pub(super) const REGIONS: &str = "regions";
