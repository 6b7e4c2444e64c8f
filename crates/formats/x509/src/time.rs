//! Times as Unix seconds, in RFC 3339 and in DER.

use crate::{
    Result,
    der::{self, Malformed, Parsed, Reader},
    invalid, quote,
};
use jiff::{
    SignedDuration,
    civil::{self, DateTime},
    fmt::temporal::Pieces,
};

/// 9999-12-31T23:59:59Z, which in a certificate means that it does not expire (RFC 5280, section 4.1.2.5).
pub const LATEST_TIME: i64 = 253_402_300_799;
/// 0000-01-01T00:00:00Z.
const EARLIEST_TIME: i64 = -62_167_219_200;
const EPOCH: DateTime = civil::datetime(1970, 1, 1, 0, 0, 0, 0);

/// Parses RFC 3339, and drops a fraction of a second.
pub fn parse_time(text: &str) -> Result<i64> {
    let parse = || {
        let pieces = Pieces::parse(text).ok()?;
        let time = pieces.time()?;
        let local = pieces.date().at(time.hour(), time.minute(), time.second(), 0);
        let seconds =
            local.duration_since(EPOCH).as_secs() - i64::from(pieces.to_numeric_offset()?.seconds());
        (EARLIEST_TIME..=LATEST_TIME)
            .contains(&seconds)
            .then_some(seconds)
    };
    parse().ok_or_else(|| {
        invalid(format!(
            "{} is not a time in the form 2006-01-02T15:04:05Z",
            quote(text)
        ))
    })
}

/// RFC 3339 in UTC. A time outside the years 0 to 9999 is written as the nearest one within them.
pub fn format_time(seconds: i64) -> String {
    format!("{}Z", to_civil(seconds))
}

/// UTCTime from 1950 to 2049, and otherwise GeneralizedTime, as RFC 5280 requires.
pub(crate) fn encode(seconds: i64) -> Result<Vec<u8>> {
    let digits = digits(seconds)?;
    Ok(match ("1950".."2050").contains(&&digits[..4]) {
        true => der::encode(der::UTC_TIME, &[&digits.as_bytes()[2..]]),
        false => der::encode(der::GENERALIZED_TIME, &[digits.as_bytes()]),
    })
}

pub(crate) fn encode_generalized(seconds: i64) -> Result<Vec<u8>> {
    Ok(der::encode(der::GENERALIZED_TIME, &[digits(seconds)?.as_bytes()]))
}

pub(crate) fn is_next(reader: &Reader<'_>) -> bool {
    matches!(reader.next_tag(), Some(der::UTC_TIME | der::GENERALIZED_TIME))
}

pub(crate) fn read(reader: &mut Reader<'_>) -> Parsed<i64> {
    let element = reader.any()?;
    decode(element.tag, element.content).ok_or(Malformed("a time is not valid"))
}

fn decode(tag: u8, content: &[u8]) -> Option<i64> {
    let pair = |digits: &[u8]| match *digits {
        [tens @ b'0'..=b'9', ones @ b'0'..=b'9'] => Some((10 * (tens - b'0') + (ones - b'0')) as i8),
        _ => None,
    };
    let mut pairs = content.strip_suffix(b"Z")?.chunks(2).map(pair);
    let mut next = || pairs.next().flatten();
    let year = match (tag, content.len(), i16::from(next()?)) {
        (der::UTC_TIME, 13, year @ 50..) => 1900 + year,
        (der::UTC_TIME, 13, year) => 2000 + year,
        (der::GENERALIZED_TIME, 15, century) => 100 * century + i16::from(next()?),
        _ => return None,
    };
    let time = DateTime::new(year, next()?, next()?, next()?, next()?, next()?, 0).ok()?;
    Some(time.duration_since(EPOCH).as_secs())
}

/// The content of a GeneralizedTime.
fn digits(seconds: i64) -> Result<String> {
    if !(EARLIEST_TIME..=LATEST_TIME).contains(&seconds) {
        return Err(invalid("a time must be in the years 0 to 9999"));
    }
    let time = to_civil(seconds);
    Ok(format!(
        "{:04}{:02}{:02}{:02}{:02}{:02}Z",
        time.year(),
        time.month(),
        time.day(),
        time.hour(),
        time.minute(),
        time.second()
    ))
}

fn to_civil(seconds: i64) -> DateTime {
    EPOCH.saturating_add(SignedDuration::from_secs(
        seconds.clamp(EARLIEST_TIME, LATEST_TIME),
    ))
}
