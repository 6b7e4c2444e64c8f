//! Go's time layouts, which spell out the reference time `Mon Jan 2 15:04:05 MST 2006`.

use jiff::Timestamp;

/// Each element of a layout, with its `strftime` form in UTC. An element comes before those that are its prefixes.
const ELEMENTS: &[(&str, &str)] = &[
    ("January", "%B"),
    ("Jan", "%b"),
    ("Monday", "%A"),
    ("Mon", "%a"),
    ("MST", "UTC"),
    ("2006", "%Y"),
    ("_2006", "_%Y"),
    ("002", "%j"),
    ("__2", "%_j"),
    ("_2", "%e"),
    ("01", "%m"),
    ("02", "%d"),
    ("03", "%I"),
    ("04", "%M"),
    ("05", "%S"),
    ("06", "%y"),
    ("15", "%H"),
    ("1", "%-m"),
    ("2", "%-d"),
    ("3", "%-I"),
    ("4", "%-M"),
    ("5", "%-S"),
    ("PM", "%p"),
    ("pm", "%P"),
    ("-07:00:00", "+00:00:00"),
    ("-070000", "+000000"),
    ("-07:00", "+00:00"),
    ("-0700", "+0000"),
    ("-07", "+00"),
    ("Z07:00:00", "Z"),
    ("Z070000", "Z"),
    ("Z07:00", "Z"),
    ("Z0700", "Z"),
    ("Z07", "Z"),
];

/// Formats a time in UTC, so that all nodes agree.
pub(crate) fn format(time: Timestamp, mut layout: &str) -> String {
    let mut output = String::new();
    while let Some(character) = layout.chars().next() {
        let (length, text) = element(time, layout)
            .or_else(|| fraction(time, layout))
            .unwrap_or_else(|| (character.len_utf8(), character.to_string()));
        output.push_str(&text);
        layout = &layout[length..];
    }
    output
}

/// The length and value of the element at the start of `layout`.
fn element(time: Timestamp, layout: &str) -> Option<(usize, String)> {
    let (name, directive) = ELEMENTS.iter().find(|(name, _)| layout.starts_with(name))?;
    // Go leaves words such as "Month" alone.
    let is_word = matches!(*name, "Jan" | "Mon") && layout[3..].starts_with(|c: char| c.is_ascii_lowercase());
    (!is_word).then(|| (name.len(), time.strftime(directive).to_string()))
}

/// The length and value of `.000` (a fixed number of digits) or `.999` (without trailing zeros).
fn fraction(time: Timestamp, layout: &str) -> Option<(usize, String)> {
    let rest = layout.strip_prefix(['.', ','])?;
    let digit = rest.chars().next().filter(|digit| matches!(digit, '0' | '9'))?;
    let after = rest.trim_start_matches(digit);
    if after.starts_with(|c: char| c.is_ascii_digit()) {
        return None;
    }
    let count = rest.len() - after.len();
    let nanoseconds = format!("{:09}", time.subsec_nanosecond());
    let mut digits = &nanoseconds[..count.min(9)];
    if digit == '9' {
        digits = digits.trim_end_matches('0');
    }
    let separator = if digits.is_empty() { "" } else { &layout[..1] };
    Some((count + 1, format!("{separator}{digits}")))
}
