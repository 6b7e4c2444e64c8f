//! Divides SQL into code, quoted text and comments, as the server would.

use crate::InvalidInput;

/// The lexical rules of a server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SqlDialect {
    Postgres,
    MySql,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SpanKind {
    Code,
    Semicolon,
    Comment,
    /// A string or an identifier, with its quotes.
    Quoted,
    /// PostgreSQL's `$tag$...$tag$`, with its delimiters.
    DollarQuoted {
        delimiter_bytes: usize,
    },
}

pub(super) fn spans(dialect: SqlDialect, sql: &str) -> Result<Vec<(SpanKind, &str)>, InvalidInput> {
    let (mut spans, mut code_start, mut position) = (Vec::new(), 0, 0);
    while position < sql.len() {
        let Some((kind, length)) = span_at(dialect, sql.as_bytes(), position)? else {
            position += 1;
            continue;
        };
        if code_start < position {
            spans.push((SpanKind::Code, &sql[code_start..position]));
        }
        spans.push((kind, &sql[position..position + length]));
        position += length;
        code_start = position;
    }
    if code_start < sql.len() {
        spans.push((SpanKind::Code, &sql[code_start..]));
    }
    Ok(spans)
}

/// The kind and length of the span that starts here, unless this byte is code.
fn span_at(
    dialect: SqlDialect,
    sql: &[u8],
    position: usize,
) -> Result<Option<(SpanKind, usize)>, InvalidInput> {
    let (before, rest) = sql.split_at(position);
    let is_postgres = dialect == SqlDialect::Postgres;
    let line_length = || {
        let is_line_end = |byte: &u8| *byte == b'\n' || is_postgres && *byte == b'\r';
        Some(rest.iter().position(is_line_end).unwrap_or(rest.len()))
    };
    let (kind, length) = match rest {
        [b';', ..] => (SpanKind::Semicolon, Some(1)),
        [b'-', b'-', after @ ..] if is_postgres || after.first().is_none_or(u8::is_ascii_whitespace) => {
            (SpanKind::Comment, line_length())
        }
        [b'#', ..] if !is_postgres => (SpanKind::Comment, line_length()),
        // MySQL runs the text of these comments.
        [b'/', b'*', b'!', ..] | [b'/', b'*', b'M', b'!', ..] if !is_postgres => return Ok(None),
        [b'/', b'*', ..] => (SpanKind::Comment, comment_length(rest, is_postgres)),
        [b'\'', ..] => {
            let has_escapes = !is_postgres
                || matches!(before, [start @ .., b'e' | b'E'] if !start.last().is_some_and(is_word_byte));
            (SpanKind::Quoted, quoted_length(rest, has_escapes))
        }
        [b'"', ..] => (SpanKind::Quoted, quoted_length(rest, !is_postgres)),
        [b'`', ..] if !is_postgres => (SpanKind::Quoted, quoted_length(rest, false)),
        [b'$', after @ ..] if is_postgres && !before.last().is_some_and(is_word_byte) => {
            let tag_bytes = after
                .iter()
                .take_while(|byte| is_word_byte(byte) && **byte != b'$')
                .count();
            if after.get(tag_bytes) != Some(&b'$') || after[0].is_ascii_digit() {
                return Ok(None);
            }
            let delimiter_bytes = tag_bytes + 2;
            let (delimiter, body) = rest.split_at(delimiter_bytes);
            let body_bytes = body
                .windows(delimiter_bytes)
                .position(|window| window == delimiter);
            let length = body_bytes.map(|body_bytes| body_bytes + 2 * delimiter_bytes);
            (SpanKind::DollarQuoted { delimiter_bytes }, length)
        }
        _ => return Ok(None),
    };
    let length = length.ok_or_else(|| InvalidInput::new("a statement has an unclosed quote or comment"))?;
    Ok(Some((kind, length)))
}

fn is_word_byte(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || !byte.is_ascii() || b"_$".contains(byte)
}

fn quoted_length(text: &[u8], has_escapes: bool) -> Option<usize> {
    let (quote, mut position) = (text[0], 1);
    loop {
        match *text.get(position)? {
            b'\\' if has_escapes => position += 2,
            byte if byte == quote && text.get(position + 1) == Some(&quote) => position += 2,
            byte if byte == quote => return Some(position + 1),
            _ => position += 1,
        }
    }
}

fn comment_length(text: &[u8], can_nest: bool) -> Option<usize> {
    let (mut depth, mut position) = (1, 2);
    while depth > 0 {
        match text.get(position..position + 2)? {
            b"*/" => (depth, position) = (depth - 1, position + 2),
            b"/*" if can_nest => (depth, position) = (depth + 1, position + 2),
            _ => position += 1,
        }
    }
    Some(position)
}
